#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The released tests of the JavaScript client, run in a copy of today's package."""

from __future__ import annotations

import re
import shutil
import unittest

from released_tests import BUILD, TOP, ReleasedTests, checkout, excluded, run, upgrade_source

from lib import case

BUILT = BUILD / "clients" / "node" / "clients" / "node"
UPGRADE_STEPS: list[tuple[str, str, str]] = [
    ("idioms", r".*exists with attempts.*\n", ""),
    ("jobs", r'"work", \{leaseMs', '"work", {attempts: 10000, leaseMs'),
    (
        "snapshots",
        r"assert\.match\(\(await (restoreToFakeGrid\(file, 1, 64\))\)\.regionsLost!",
        r"await assert.rejects(\1",
    ),
]


class JavaScript(ReleasedTests, unittest.TestCase):
    sample = "dictionary locks regions worker"

    def check(self, *files: str) -> None:
        tree = checkout(self)
        run(TOP, ".", "clients/node/test/run", "--build")
        package = tree / "clients" / "node"
        shutil.copytree(BUILT / "dist", package / "dist", ignore=shutil.ignore_patterns("test"))
        shutil.copy(BUILT / "package.json", package)
        (package / "node_modules").symlink_to(BUILT / "node_modules")
        names = excluded("javascript")
        sources = [path for path in package.glob("test/*.ts") if path.name not in names]
        for path in sources:
            source = upgrade_source(path, path.read_text(encoding="utf-8"), UPGRADE_STEPS)
            for name in names:
                source = re.sub(rf'\b(t\.)?test\((?=\s*["`]{re.escape(name)})', "test.skip(", source)
            path.write_text(source, encoding="utf-8")
        # esbuild checks no types, so a private name that is gone fails only the tests that use it.
        options = ["--format=cjs", "--target=es2022", "--log-level=error", "--outdir=dist/test"]
        run(tree, "clients/node", "node_modules/.bin/esbuild", *options, *sources)
        tests = [f"dist/test/{name}.test.js" for name in files] or sorted(package.glob("dist/test/*.test.js"))
        run(tree, "clients/node", "node", "--test", "--test-concurrency=4", *tests, MCOMP_SOURCE=str(tree))


if __name__ == "__main__":
    case.main()
