# SPDX-License-Identifier: Apache-2.0
"""Runs the client tests of the last release against today's libraries and servers.

Each language has a module test_released_LANGUAGE.py, and a list excluded/LANGUAGE.txt of the tests that cannot pass.
A line of that list has the test's name and the reason, separated by two or more spaces.
A test may be excluded for its wording, a private name or a race of its own. Behaviour that programs rely on is a
reason only if the changelog lists it as a break.

CI runs a sample of the test files. $MCOMP_SAMPLE chooses others:

    MCOMP_SAMPLE="test_array test_logs" PYTHONPATH=test python3 test/compat/releases/test_released_python.py -k sample
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

from lib import releases
from lib.releases import COMMITS, LAST

TOP = Path(releases.TOP)
BUILD = Path(os.environ.get("MCOMP_BUILD") or TOP / "build" / "release").resolve()


class ReleasedTests:
    """The cases of each language's TestCase."""

    sample: str  # names of test files, separated by spaces

    def check(self, *files: str) -> None:
        """Runs these test files, or all of them."""
        raise NotImplementedError

    def test_sample(self) -> None:
        self.check(*(os.environ.get("MCOMP_SAMPLE") or self.sample).split())

    def test_all(self) -> None:
        self.check()


def upgrade_source(path: Path, source: str, steps: list[tuple[str, str, str]]) -> str:
    """Adapts a test file to the changelog's breaks, so that the rest of each test still runs. A step has regular
    expressions for the start of the file's name and for the text, and the replacement."""
    for files, old, new in steps:
        if re.match(files, path.name):
            source = re.sub(old, new, source)
    return source


def excluded(language: str) -> list[str]:
    """Returns the names of the excluded tests."""
    path = Path(__file__).parent / "excluded" / f"{language}.txt"
    names = []
    for line in path.read_text(encoding="utf-8").splitlines():
        if not line or line.startswith("#"):
            continue
        fields = re.split(r" {2,}", line.strip(), maxsplit=1)
        if len(fields) != 2:
            raise ValueError(f"{path}: expected a name and a reason: {line}")
        names.append(fields[0])
    return names


def checkout(test: unittest.TestCase) -> Path:
    """Returns a copy of the release's sources, in which the test can replace the library. It lasts until the test ends."""
    tree = Path(test.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-released-"))) / LAST
    shutil.copytree(releases.sources(COMMITS[LAST]), tree, symlinks=True, ignore=_build_directory)
    wire = tree / "test" / "lib" / "wire.py"  # its decoder must skip newer fields, as the release's programs do
    refusal = 'raise Malformed(f"{message} has no field {number}")'
    wire.write_text(wire.read_text(encoding="utf-8").replace(refusal, "continue"), encoding="utf-8")
    for file, name in (line.split("/") for line in excluded("vectors")):
        (path,) = tree.glob(f"test/**/vectors/{file}")
        vectors = json.loads(path.read_text(encoding="utf-8"))
        vectors["cases"] = [case for case in vectors["cases"] if case["name"] != name]
        path.write_text(json.dumps(vectors), encoding="utf-8")
    return tree


def _build_directory(_directory: str, names: list[str]) -> list[str]:
    return ["build"] if "CMakePresets.json" in names else []


def run(tree: Path, directory: str, *command: str | Path, **environment: str) -> None:
    """Runs a command in a directory of a checkout, with the release's test/lib and today's servers. It must succeed."""
    defaults = {"MCOMP_BUILD": str(BUILD), "PYTHONPATH": str(tree / "test")}
    subprocess.run(command, cwd=tree / directory, env={**os.environ, **defaults, **environment}, check=True)
