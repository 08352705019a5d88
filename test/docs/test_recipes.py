#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs recipes of the manual. Those that could lose data by continuing after a failure, such as rolling restarts, must
stop or retry."""

import glob
import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import unittest

from lib import case
from lib.grid import program
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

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
        subprocess.run(
            ["bash", "-c", command],
            env={"PATH": f"{folder}:/usr/bin:/bin", "CALLS": log, "FAILS": str(fails)},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            check=False,
        )
        with open(log, encoding="utf-8") as file:
            return file.read().splitlines()

    def test_loops_over_nodes_do_not_go_on_after_a_failure(self):
        loops = [
            (page, re.sub(r" <\S+\.sh\b", "", command))  # the stubs read no script
            for page, command in commands()
            if command.startswith("for ") and re.search(r"\b(kubectl|docker)\b", command)
        ]
        self.assertTrue(loops)
        with tempfile.TemporaryDirectory(prefix="mcomp-test-") as folder:
            for name in ("kubectl", "docker", "sleep"):
                path = os.path.join(folder, name)
                with open(path, "w", encoding="utf-8") as file:
                    file.write(STUB if name != "sleep" else "#!/bin/sh\n")
                os.chmod(path, 0o755)
            for page, command in loops:
                well = self.calls(folder, command, 0)
                self.assertGreaterEqual(
                    len(well), 3 if "exec" in command and page == "upgrade.md" else 6, (page, command)
                )
                for fails in range(1, len(well) + 1):
                    calls = self.calls(folder, command, fails)
                    self.assertIn(
                        calls[fails : fails + 1],
                        ([], calls[fails - 1 : fails]),
                        f"{page}: after a failed `{calls[fails - 1]}`",
                    )

    def test_each_wait_names_its_time(self):
        for page, command in commands():
            for wait in re.findall(r"kubectl wait [^;&|]*", command):
                self.assertIn("--timeout", wait, page)

    def test_one_line_for_shared_memory_has_all_options(self):
        """Only the first line for a directory applies, and `defaults` would remove its protection."""
        lines = [
            (page, line)
            for page, command in commands()
            for line in re.findall(r"tmpfs /dev/shm tmpfs [\w,=.]+ 0 0", command)
        ]
        self.assertEqual(len(lines), 1, lines)
        self.assertIn("nosuid,nodev", lines[0][1])


class Sessions(unittest.TestCase):
    """Commands that run against the real programs."""

    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-"))
        self.environment = dict(os.environ, PATH=f"{os.path.dirname(program('mcomp'))}:{os.environ['PATH']}")
        self.environment.pop("MCOMP_URL", None)

    def shell(self, script):
        done = subprocess.run(
            ["bash", "-ec", script],
            cwd=self.folder,
            env=self.environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE_S,
            check=False,
        )
        self.assertEqual(done.returncode, 0, script + done.stdout + done.stderr)
        return done.stdout

    def test_init_prints_the_commands_of_the_guide(self):
        shown = [command.strip().removeprefix("sudo ") for page, command in commands() if page == "install.md"]
        (init,) = [command for command in shown if command.startswith("mcomp init ")]
        steps = self.shell(f"XDG_CONFIG_HOME=$PWD {init}")
        starts = [command for command in shown if command.startswith(("scp ", "ssh ", "mcomp --config "))]
        self.assertTrue(starts)
        for command in starts:
            self.assertIn(command, steps)

    @unittest.skipUnless(shutil.which("jq"), "needs jq")
    def test_failover_on_one_machine(self):
        page = pathlib.Path(DOCS, "run", "two-copies.md").read_text(encoding="utf-8")
        start, *steps = re.findall(
            r"^\$ (.*)", re.search(r"^## Trying it on one machine$(.*?)^## ", page, re.S | re.M).group(1), re.M
        )
        ready = pathlib.Path(self.folder, "grid.json")
        with subprocess.Popen(
            ["bash", "-c", f"exec {start} --free-ports --size 8MiB"], cwd=self.folder, env=self.environment
        ) as grid:
            try:
                wait_until(
                    lambda: ready.exists() and ready.read_text(encoding="utf-8").endswith("\n"),
                    what="the grid's description",
                )
                prelude = ["trap 'kill -CONT $pid' EXIT", f'mcomp() {{ command mcomp --timeout {PATIENCE} "$@"; }}']
                self.assertRegex(self.shell("\n".join(prelude + steps)), r"hello\Z")
            finally:
                grid.terminate()


if __name__ == "__main__":
    case.main()
