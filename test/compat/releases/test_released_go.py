#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The released tests of the Go client, compiled into today's package. Those of installation are left out, since they
read the release's README and repository layout."""

from __future__ import annotations

import re
import shutil
import unittest

from released_tests import TOP, ReleasedTests, checkout, excluded, run, upgrade_source

from lib import case

GO_TEST = ("go", "test", "-v", "-count=1", "-vet=off", "-timeout=1700s")

UPGRADE_STEPS: list[tuple[str, str, str]] = []


def without_functions(source: str, names: list[str]) -> str:
    """Removes functions, and the imports that only they use. Skipping them would not do, since they may not compile."""
    for name in names:
        source = re.sub(rf"(?ms)^func (\([^)]*\) )?{name}\(.*?^}}\n", "", source)
    for line, package in re.findall(r'(?m)^(\t"(?:[\w./]+/)?(\w+)"\n)', source):
        if not re.search(rf"(?<![\w.]){package}\.[A-Z]", source):
            source = source.replace(line, "")
    return source


class Go(ReleasedTests, unittest.TestCase):
    sample = "dict lock regions worker"

    def check(self, *files: str) -> None:
        tree = checkout(self)
        package = tree / "clients" / "go"
        tests = {path: path.read_text(encoding="utf-8") for path in package.rglob("*_test.go")}
        shutil.rmtree(package)
        shutil.copytree(TOP / "clients" / "go", package, symlinks=True, ignore=shutil.ignore_patterns("*_test.go"))
        for path, source in tests.items():
            upgraded = upgrade_source(path, source, UPGRADE_STEPS)
            path.write_text(without_functions(upgraded, excluded("go")), encoding="utf-8")
        selection = [".", "./examples", "./otelmcomp"]
        if files:
            names = re.findall(r"(?m)^func (Test\w+)", "".join(tests[package / f"{name}_test.go"] for name in files))
            selection = ["-run", f"^({'|'.join(names)})$", "."]
        run(tree, "clients/go", *GO_TEST, *selection, MCOMP_TEST_INSTALL="0")


if __name__ == "__main__":
    case.main()
