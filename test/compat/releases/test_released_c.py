#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The released tests of libmcomp's public API. Their programs are compiled with the release's headers and linked with
today's shared library, so they check the ABI too. The unit tests are left out: they link with private functions."""

from __future__ import annotations

import re
import sys
import unittest
from pathlib import Path

from released_tests import BUILD, ReleasedTests, checkout, excluded, run, upgrade_source

from lib import case

PROGRAMS = ("*_user.c", "dict_reader.c", "lock_steps.c", "transfers.c")
TESTS = ("test_*_library.py", "test_open_regions.py", "test_locks.py", "test_transfers.py")
WORDING_CHECK = re.compile(r'!?strstr\(error\.text, "[^"\\]*"\)(?! \+)')  # messages may change, unlike statuses
UPGRADE_STEPS: list[tuple[str, str, str]] = [
    ("worker_user", r'"d", NULL, &replacement', '"d", &(struct mcomp_jobs_options){.attempts = 2}, &replacement'),
]


def find(tree: Path, patterns: tuple[str, ...]) -> list[Path]:
    return sorted(path for pattern in patterns for path in (tree / "test" / "integration").rglob(pattern))


def build_programs(tree: Path) -> Path:
    """Returns a build directory with today's servers and the release's test programs."""
    build, library = tree / "build", BUILD / "src" / "client"
    programs = build / "test" / "integration"
    programs.mkdir(parents=True)
    for name in ("src", "proto"):
        (build / name).symlink_to(BUILD / name)
    flags = ["-D_GNU_SOURCE", "-Iinclude", "-pthread", f"-L{library}", f"-Wl,-rpath,{library}", "-lmcomp"]
    for source in find(tree, PROGRAMS):
        text = upgrade_source(source, source.read_text(encoding="utf-8"), UPGRADE_STEPS)
        source.write_text(WORDING_CHECK.sub("1", text), encoding="utf-8")
        run(tree, ".", "cc", source, "-o", programs / source.stem, *flags)
    return build


class C(ReleasedTests, unittest.TestCase):
    sample = "test_dict_library test_log_library"

    def check(self, *files: str) -> None:
        tree = checkout(self)
        build = build_programs(tree)
        for path in find(tree, tuple(f"{name}.py" for name in files) or TESTS):
            source = upgrade_source(path, path.read_text(encoding="utf-8"), UPGRADE_STEPS)
            for name in excluded("c"):
                module, test = name.split(".")
                if module == path.stem:  # a method, or one of the cases that a method passes to its program
                    source = source.replace(f"def {test}(", f"def _{test}(")
                    source = re.sub(rf'\(\d, "{test}"\),?|, "{test}"(?=\):|, nodes=)', "", source)
            path.write_text(source, encoding="utf-8")
            with self.subTest(path.stem):
                run(tree, ".", sys.executable, path, MCOMP_BUILD=str(build))


if __name__ == "__main__":
    case.main()
