#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Tests documented recipes that could lose data by continuing after a failure. Rolling restarts must stop or retry."""
import glob
import os
import re
import subprocess
import tempfile
import unittest

from lib import case

HERE = os.path.dirname(os.path.abspath(__file__))
DOCS = os.path.join(HERE, "..", "..", "docs")
# Logs each call, and fails on call number $FAILS.
STUB = """#!/bin/sh
echo "${0##*/} $*" >>"$CALLS"
[ "$(wc -l <"$CALLS")" != "$FAILS" ]
"""


def commands():
    """Return (page, command) for all code blocks in the docs. A command extends to the next prompt."""
    for path in sorted(glob.glob(os.path.join(DOCS, "*", "*.md"))):
        with open(path, encoding="utf-8") as file:
            for block in re.findall(r"^ *```console\n(.*?)^ *```", file.read(), re.S | re.M):
                for command in re.split(r"^ *[$#] ", block, flags=re.M)[1:]:
                    yield os.path.basename(path), command


class Recipes(unittest.TestCase):
    def calls(self, folder, command, fails):
        log = os.path.join(folder, "calls")
        with open(log, "w", encoding="utf-8"):
            pass
        subprocess.run(["bash", "-c", command], env={"PATH": f"{folder}:/usr/bin:/bin", "CALLS": log, "FAILS": str(fails)}, stdin=subprocess.DEVNULL,
                       capture_output=True, check=False)
        with open(log, encoding="utf-8") as file:
            return file.read().splitlines()

    def test_loops_over_nodes_do_not_go_on_after_a_failure(self):
        loops = [(page, command) for page, command in commands() if command.startswith("for ") and re.search(r"\b(kubectl|docker)\b", command)]
        self.assertGreaterEqual(len(loops), 6)
        with tempfile.TemporaryDirectory(prefix="mcomp-test-") as folder:
            for name in ("kubectl", "docker", "sleep"):
                path = os.path.join(folder, name)
                with open(path, "w", encoding="utf-8") as file:
                    file.write(STUB if name != "sleep" else "#!/bin/sh\n")
                os.chmod(path, 0o755)
            for page, command in loops:
                well = self.calls(folder, command, 0)
                self.assertGreaterEqual(len(well), 6, (page, command))
                for fails in range(1, len(well) + 1):
                    calls = self.calls(folder, command, fails)
                    self.assertIn(calls[fails:fails + 1], ([], calls[fails - 1:fails]), f"{page}: after a failed `{calls[fails - 1]}`")

    def test_each_wait_names_its_time(self):
        for page, command in commands():
            for wait in re.findall(r"kubectl wait [^;&|]*", command):
                self.assertIn("--timeout", wait, page)

    def test_one_line_for_shared_memory_has_all_options(self):
        """Only the first line for a directory applies, and `defaults` would remove its protection."""
        lines = [(page, line) for page, command in commands() for line in re.findall(r"tmpfs /dev/shm tmpfs [\w,=.]+ 0 0", command)]
        self.assertEqual(len(lines), 1, lines)
        self.assertIn("nosuid,nodev", lines[0][1])


if __name__ == "__main__":
    case.main()
