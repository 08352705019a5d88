# SPDX-License-Identifier: Apache-2.0
"""Runs the client tests of earlier releases against today's libraries and servers.

Each language has a module test_released_LANGUAGE.py, and a list excluded/LANGUAGE.txt of the tests that cannot pass.
A line of that list has the releases (0.3 or 0.3,0.4), the test's name and the reason, separated by two or more spaces.
A test may be excluded for its wording, a private name or a race of its own. Behaviour that programs rely on is a
reason only if the changelog lists it as a break.

CI runs a sample of the last release's test files. $MCOMP_SAMPLE chooses others:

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
from lib.releases import COMMITS

TOP = Path(releases.TOP)
BUILD = Path(os.environ.get("MCOMP_BUILD") or TOP / "build" / "release").resolve()

# Released tests use these as examples of invalid names, which are valid now. Replacing them keeps the rest of each test.
INVALID_NAMES = {
    '"no names"': r'"no\tnames"',
    '"a lock": Invalid': r'"a\tlock": Invalid',
    '"some+x"': r'"some+\t"',
    '{"name": "a b"}': r'{"name": "a\tb"}',
    'Name: "0x10"': r'Name: "a\tb"',
    'createRegion("0x10"': r'createRegion("a\tb"',
    'region, "0x10"': r'region, "a\tb"',
    "beginning with a letter": "control characters",
    '"counts as two", grid.create_region, "a" * 63': '"255 bytes", grid.create_region, "a" * 255',
}


class ReleasedTests:
    """The cases of each language's TestCase."""

    sample: str  # names of test files, separated by spaces

    def check(self, release: str, *files: str) -> None:
        """Runs these test files of a release, or all of them."""
        raise NotImplementedError

    def test_sample(self) -> None:
        self.check(releases.LAST, *(os.environ.get("MCOMP_SAMPLE") or self.sample).split())

    def test_all_of_0_3(self) -> None:
        self.check("0.3")

    def test_all_of_0_4(self) -> None:
        self.check("0.4")

    def test_all_of_0_5(self) -> None:
        self.check("0.5")

    def test_all_of_0_6(self) -> None:
        self.check("0.6")

    def test_all_of_0_7(self) -> None:
        self.check("0.7")

    def test_all_of_0_8(self) -> None:
        self.check("0.8")


def upgrade_source(path: Path, source: str, steps: list[tuple[str, str, str]]) -> str:
    """Adapts a test file to the changelog's breaks, so that the rest of each test still runs. A step has regular
    expressions for the start of the file's name and for the text, and the replacement."""
    for files, old, new in steps:
        if re.match(files, path.name):
            source = re.sub(old, new, source)
    return source


def excluded(language: str, release: str) -> list[str]:
    """Returns the names of a release's excluded tests."""
    path = Path(__file__).parent / "excluded" / f"{language}.txt"
    names = []
    for line in path.read_text(encoding="utf-8").splitlines():
        if not line or line.startswith("#"):
            continue
        fields = re.split(r" {2,}", line.strip(), maxsplit=2)
        if len(fields) != 3 or not set(fields[0].split(",")) <= set(COMMITS):
            raise ValueError(f"{path}: expected releases, a name and a reason: {line}")
        if release in fields[0].split(","):
            names.append(fields[1])
    return names


def checkout(test: unittest.TestCase, release: str) -> Path:
    """Returns a copy of a release's sources, in which the test can replace the library. It lasts until the test ends."""
    tree = Path(test.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-released-"))) / release
    shutil.copytree(releases.sources(COMMITS[release]), tree, symlinks=True, ignore=_build_directory)
    wire = tree / "test" / "lib" / "wire.py"  # its decoder must skip newer fields, as the release's programs do
    refusal = 'raise Malformed(f"{message} has no field {number}")'
    wire.write_text(wire.read_text(encoding="utf-8").replace(refusal, "continue"), encoding="utf-8")
    # A relay that imitates a server without structures must also hide the region requests, which came later.
    hidden = "any(name in request for name in self.unknown)"
    later = '"open_part" in self.unknown and set(request) <= {"id", "timeout_ms", "region_epoch", "create_region"}'
    for path in (tree / "test" / "lib").glob("*.py"):
        path.write_text(path.read_text(encoding="utf-8").replace(hidden, f"{hidden} or {later}"), encoding="utf-8")
    for file, name in (line.split("/") for line in excluded("vectors", release)):
        (path,) = tree.glob(f"test/**/vectors/{file}")
        vectors = json.loads(path.read_text(encoding="utf-8"))
        vectors["cases"] = [case for case in vectors["cases"] if case["name"] != name]
        path.write_text(json.dumps(vectors), encoding="utf-8")
    if release < "0.6":
        _replace_invalid_names(tree)
    return tree


def _replace_invalid_names(tree: Path) -> None:
    for pattern in "clients/go/*_test.go", "clients/node/test/*.ts", "clients/python/tests/**/*.py", "test/**/*_user.c":
        for path in tree.glob(pattern):
            text = path.read_text(encoding="utf-8")
            for old, new in INVALID_NAMES.items():
                text = text.replace(old, new)
            path.write_text(text, encoding="utf-8")


def _build_directory(_directory: str, names: list[str]) -> list[str]:
    return ["build"] if "CMakePresets.json" in names else []


def run(tree: Path, directory: str, *command: str | Path, **environment: str) -> None:
    """Runs a command in a directory of a checkout, with the release's test/lib and today's servers. It must succeed."""
    defaults = {"MCOMP_BUILD": str(BUILD), "PYTHONPATH": str(tree / "test")}
    subprocess.run(command, cwd=tree / directory, env={**os.environ, **defaults, **environment}, check=True)
