#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The wheels in $MCOMP_TEST_DIST, in a new virtual environment that is not activated."""

import json
import os
import subprocess
import tempfile
import unittest
import venv
from pathlib import Path

from lib import case
from lib.waiting import PATIENCE
from test_readme import blocks


def find_program(page: str) -> str:
    return next(text for language, text in blocks(page) if language == "python")


class Wheel(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.top = Path(cls.enterClassContext(tempfile.TemporaryDirectory(dir="/var/tmp")))
        cls.bin = cls.top / "venv/bin"
        venv.create(cls.top / "venv", with_pip=True)
        wheels = Path(os.environ["MCOMP_TEST_DIST"]).glob("*.whl")
        subprocess.run([cls.bin / "pip", "install", "--quiet", *wheels, "pytest", "numpy", "crc32c", "uv"], check=True)

    def python(self, *arguments: str, **variables: str) -> str:
        environment = {"PATH": str(self.top), **variables}
        return subprocess.check_output([self.bin / "python", *arguments], cwd=self.top, env=environment, text=True)

    def test_program_of_the_readme(self) -> None:
        command = [self.bin / "mcomp", "dev", "--free-ports", "--json", "--data", self.top / "grid"]
        grid = self.enterContext(subprocess.Popen(command, stdout=subprocess.PIPE, env={}))
        self.addCleanup(grid.terminate)
        url = f"{json.loads(grid.stdout.readline())['url']}?timeout={PATIENCE}"
        (self.top / "share.py").write_text(find_program("README.md"))
        self.assertEqual(self.python("share.py", MCOMP_URL=url), "4.0 81920.0\n")
        self.assertIn(f"{self.top}/venv/libexec/mcomp/libcrypto", Path(f"/proc/{grid.pid}/maps").read_text())

    def test_programs_that_uv_links_to_find_their_libraries(self) -> None:
        (wheel,) = Path(os.environ["MCOMP_TEST_DIST"]).glob("mcomp_server-*.whl")
        options = "--quiet", "--no-deps", "--link-mode=symlink", "--cache-dir=cache", "--prefix=linked"
        self.python("-m", "uv", "pip", "install", *options, str(wheel))
        loaded = subprocess.check_output(
            [self.top / "linked/bin/mcomp"], env={"LD_TRACE_LOADED_OBJECTS": "1"}, text=True
        )
        self.assertRegex(loaded, f"libprotobuf-c.* => {self.top}/cache/")

    def test_pytest_fixture(self) -> None:
        (self.top / "test_grid.py").write_text(find_program("docs/use/local-grid.md"))
        self.assertIn("1 passed", self.python("-m", "pytest", "test_grid.py"))


if __name__ == "__main__":
    case.main()
