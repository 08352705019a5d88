#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the code of the sections "In your tests" with pytest, go test and node --test."""

import importlib.util
import os
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile
import tomllib
import unittest

from lib import case
from lib.grid import program
from lib.waiting import PATIENCE_S

TOP = pathlib.Path(__file__).resolve().parents[2]
PAGES = {"python": "docs/use/local-grid.md", "go": "clients/go/README.md", "js": "clients/node/README.md"}
MORE_PYTHON = """
import mcomp, mcomp.testing, os, pytest, shutil

def test_the_next_test_gets_an_empty_grid_through_the_environment(mcomp_local):
    with mcomp.Grid() as grid:
        assert "home" not in grid.dict("visits")

@pytest.mark.parametrize("mcomp_options", [["--nodes", "1", "--size", "2MiB"]])
def test_options(mcomp_grid):
    assert (mcomp_grid.config.nodes, mcomp_grid.config.segment_size) == (1, 2 << 20)

def test_program_in_an_environment_that_is_not_activated(monkeypatch, tmp_path):
    scripts = os.path.dirname(shutil.which("mcomp"))
    monkeypatch.setattr("sysconfig.get_path", {"scripts": scripts}.get)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(RuntimeError, match="status 2"):
        mcomp.testing.LocalGrid("--nodes", "0")

def test_errors(tmp_path):
    (tmp_path / "other").touch()
    with pytest.raises(RuntimeError, match="is not empty"):
        mcomp.testing.LocalGrid("--data", tmp_path)
    with pytest.raises(RuntimeError, match="status 2"):
        mcomp.testing.LocalGrid("--nodes", "0")
    with pytest.raises(FileNotFoundError, match="MCOMP_PROGRAM"):
        mcomp.testing.LocalGrid(program=tmp_path / "missing")
"""
GO_IMPORTS = 'package grid\n\nimport ("encoding/json"; "os"; "os/exec"; "testing")\n\n'
GO_TEST = """
func TestGrid(t *testing.T) {
    if out, err := exec.Command("mcomp", "--timeout", "240s", "--connect", startGrid(t), "dict", "put", "a", "b", "c").CombinedOutput(); err != nil {
        t.Fatal(string(out))
    }
}
"""
JAVASCRIPT_TEST = """
import {execFileSync} from "node:child_process";
import test from "node:test";

test("grid", async (t) => {
    execFileSync("mcomp", ["--timeout", "240s", "--connect", await startGrid(t), "dict", "put", "a", "b", "c"]);
});
"""


def find_block(language):
    section = (TOP / PAGES[language]).read_text(encoding="utf-8").partition("## In your tests")[2]
    return re.search(rf"^```{language}\n(.*?)^```$", section, re.S | re.M).group(1)


class Snippets(unittest.TestCase):
    def run_tests(self, files, *command):
        """Runs a test command among the files, checks that its grids are gone, and returns its output."""
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-")))
        (directory / "tmp").mkdir()
        for name, text in files.items():
            (directory / name).write_text(text, encoding="utf-8")
        environment = dict(
            os.environ,
            PATH=os.pathsep.join([os.path.dirname(program("mcomp")), os.environ["PATH"]]),
            TMPDIR=str(directory / "tmp"),
            PYTHONPATH=str(TOP / "clients" / "python"),
            PYTEST_DISABLE_PLUGIN_AUTOLOAD="1",
        )
        done = subprocess.run(
            command,
            cwd=directory,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            timeout=4 * PATIENCE_S,
            check=False,
        )
        self.assertEqual(done.returncode, 0, done.stdout)
        self.assertEqual(list((directory / "tmp").glob("mcomp-*")), [])
        return done.stdout

    @unittest.skipUnless(importlib.util.find_spec("pytest"), "needs pytest")
    def test_python(self):
        package = tomllib.loads((TOP / "clients" / "python" / "pyproject.toml").read_text(encoding="utf-8"))
        (plugin,) = package["project"]["entry-points"]["pytest11"].values()
        self.assertIn(
            "5 passed",
            self.run_tests(
                {"test_grid.py": find_block("python") + MORE_PYTHON}, sys.executable, "-m", "pytest", "-p", plugin
            ),
        )

    @unittest.skipUnless(shutil.which("go"), "needs Go")
    def test_go(self):
        files = {"go.mod": "module grid\ngo 1.27\n", "grid_test.go": GO_IMPORTS + find_block("go") + GO_TEST}
        self.assertIn("--- PASS: TestGrid", self.run_tests(files, "go", "test", "-v", "-count=1", "-vet=off"))

    @unittest.skipUnless(shutil.which("node"), "needs Node")
    def test_javascript(self):
        self.assertRegex(
            self.run_tests({"grid.test.mjs": find_block("js") + JAVASCRIPT_TEST}, "node", "--test", "grid.test.mjs"),
            r"\bpass 1\b",
        )


if __name__ == "__main__":
    case.main()
