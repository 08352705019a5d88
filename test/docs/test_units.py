#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that systemd understands every line of the service files and ignores none."""

import configparser
import os
import re
import shutil
import subprocess
import tempfile
import unittest

FOLDER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "..", "..", "docs")
UNITS = ("mcomp", "mcompd@", "mcomp-snapd@")


def text_of(unit):
    with open(os.path.join(FOLDER, f"{unit}.service"), encoding="utf-8") as file:
        return file.read()


class Units(unittest.TestCase):
    def test_a_start_that_fails_is_tried_again_for_as_long_as_it_takes(self):
        for unit in UNITS:
            parser = configparser.ConfigParser(interpolation=None, strict=False)
            parser.optionxform = str
            parser.read_string(text_of(unit))
            self.assertEqual(
                (parser["Unit"]["StartLimitIntervalSec"], parser["Service"]["Restart"]), ("0", "on-failure")
            )

    def test_servers_get_enough_file_descriptors(self):
        """The formula is that of docs/reference/machines.md, for the default max_connections, TLS, and 256 nodes with
        two copies."""
        gateway = 4096 + 104 + 8 * (4 + 5 * 256)
        for unit in ("mcomp", "mcompd@", "mcompd-second@"):
            limit = re.search(r"^LimitNOFILE=(\d+)$", text_of(unit), re.M).group(1)
            self.assertGreaterEqual(int(limit), 4096 + 136 + 1024 + 2 * 256 + 8 + gateway, unit)

    @unittest.skipUnless(shutil.which("systemd-analyze"), "needs systemd")
    def test_systemd_has_nothing_to_say_against_them(self):
        with tempfile.TemporaryDirectory(prefix="mcomp-units-") as folder:
            for unit in UNITS:
                with open(os.path.join(folder, f"{unit}.service"), "w", encoding="utf-8") as file:
                    file.write(
                        text_of(unit).replace(f"ExecStart=/usr/local/bin/{unit.rstrip('@')}", "ExecStart=/bin/true")
                    )
            done = subprocess.run(
                [
                    "systemd-analyze",
                    "verify",
                    "--man=no",
                    *(os.path.join(folder, unit.replace("@", "@0") + ".service") for unit in UNITS),
                ],
                capture_output=True,
                text=True,
                check=False,
            )
            self.assertEqual([line for line in done.stderr.splitlines() if folder in line or "mcomp" in line], [])


if __name__ == "__main__":
    unittest.main()
