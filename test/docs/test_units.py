#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Checks that systemd understands every line of the service file and ignores none."""

import configparser
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

TEXT = (Path(__file__).resolve().parents[2] / "docs/mcomp.service").read_text(encoding="utf-8")


class Unit(unittest.TestCase):
    def test_a_start_that_fails_is_tried_again_for_as_long_as_it_takes(self):
        parser = configparser.ConfigParser(interpolation=None, strict=False)
        parser.optionxform = str
        parser.read_string(TEXT)
        self.assertEqual((parser["Unit"]["StartLimitIntervalSec"], parser["Service"]["Restart"]), ("0", "on-failure"))

    def test_servers_get_enough_file_descriptors(self):
        """The formula is that of docs/reference/machines.md, for the default max_connections, TLS, and 256 nodes with
        two copies."""
        gateway = 4096 + 104 + 8 * (4 + 5 * 256)
        limit = re.search(r"^LimitNOFILE=(\d+)$", TEXT, re.M).group(1)
        self.assertGreaterEqual(int(limit), 4096 + 136 + 1024 + 2 * 256 + 8 + gateway)

    @unittest.skipUnless(shutil.which("systemd-analyze"), "needs systemd")
    def test_systemd_has_nothing_to_say_against_it(self):
        with tempfile.TemporaryDirectory(prefix="mcomp-units-") as folder:
            unit = Path(folder, "mcomp.service")
            unit.write_text(TEXT.replace("ExecStart=/usr/local/bin/mcomp", "ExecStart=/bin/true"), encoding="utf-8")
            command = ["systemd-analyze", "verify", "--man=no", unit]
            done = subprocess.run(command, capture_output=True, text=True, check=False)
            self.assertEqual([line for line in done.stderr.splitlines() if folder in line or "mcomp" in line], [])


if __name__ == "__main__":
    unittest.main()
