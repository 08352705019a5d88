#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The released tests of the Python client, with today's package in place of theirs."""

from __future__ import annotations

import shutil
import sys
import unittest
from pathlib import Path

from released_tests import TOP, ReleasedTests, checkout, excluded, run, upgrade_source

from lib import case

NO_DIRECT_READS = (
    '        from unittest import mock; self.enterContext(mock.patch.dict("os.environ", MCOMP_LOCAL="no"))'
)
UPGRADE_STEPS = [
    ("(?!test_bursts)", r"\.lock(\(|, )(?=\d|K\b|place\b|address\b)", r".lock_at\1"),
    ("", r'lock, "some\+4"\)', 'lock, "some+08")'),  # the first is a name now
    ("", r'"x" \* \(\(1 << 20\) \+ 1\)\)', '"x" * (4 << 20))'),  # the first is not too long now
    # These create the regions of structures themselves.
    ("test_workers", r"(self\.grid = .*\*\*self\.options)\)", r"\1, strict_names=False)"),
    ("test_regions", r'(?=\) as grid,?\s*\)?:\s+grid\.create_region\("dict/own")', ", strict_names=False"),
    # This overwrites the region directory.
    ("test_snapshots", r"(self\.grid = .*timeout=PATIENCE_S)\)", r"\1, protect_structures=False)"),
    # Only shared arrays can be pickled.
    ("test_array|test_snapshot_arrays", r"pickle\.dumps\((array|saved|saved\[9000:])\)", r"pickle.dumps(\1.shared())"),
    ("test_array", r"pickle\.dumps\(there\[3]\)", "pickle.dumps(there[3].read())"),
    ("test_processes", r'array\(K - 8, 2, "i8"\)', r"\g<0>.shared()"),
    # Slices without views are read-only, and a.real is writable.
    ("test_array", r"row = a\[3]; row\[5] = 7", "row = a[3].copy(); row[5] = 7"),
    ("test_array", r'TypeError, (r"a\\\[i, j\\] = value"|"a copy")', 'ValueError, "read-only"'),
    ("test_array", r"(there\.live\(\)|here) if views else (there|here\.copy\(\))", r"\1"),
    ("test_array", r".*there\.real\.fill.*\n", ""),
    # The nodes compute more.
    ("test_array_offload", r".*lambda a: (a\.sum\(0\)|a\[:, 1:]\.sum\(\)),\n", ""),
    ("test_array_offload", ", not is_copied", ""),
    ("test_array_offload", r"(?<=a\[:, 1:], )False", "True"),
    # These expect a read to wait for a server.
    (
        r"test_(grid|aio|processes)\.",
        r"class (Failures|Asyncio|Handles)\(.*\n.*setUp.*\n",
        rf"\g<0>{NO_DIRECT_READS}\n",
    ),
    ("test_array", r"read\.count, before \+ 1\)(?=\n\n    def test_one_element_or)", "read.count, before)"),
    # See is_interrupt_point() in today's tests.
    ("test_job_processes|test_interrupts", r'event in \("call", "c_return"\)', r'\g<0> and "__enter__" not in repr(_)'),
    # Private names.
    ("test_takeover", r".*\b_memory\b.*\n", ""),
    ("test_array_offload", "offload_ranges, (?=reductions)", ""),
]


class Python(ReleasedTests, unittest.TestCase):
    sample = "test_dicts test_locks test_regions test_workers"

    def prepare(self) -> Path:
        """Returns a checkout with today's package, and without the excluded tests."""
        tree, names = checkout(self), excluded("python")
        client = tree / "clients" / "python"
        shutil.rmtree(client / "mcomp")
        shutil.copytree(TOP / "clients" / "python" / "mcomp", client / "mcomp")
        for path in client.glob("tests/test_*.py"):
            source = path.read_text(encoding="utf-8")
            source = upgrade_source(path, source, UPGRADE_STEPS)
            source += "".join(
                f"{name.partition('.')[2]} = None\n" for name in names if name.startswith(f"{path.stem}.")
            )
            path.write_text("" if path.stem in names else source, encoding="utf-8")
        return tree

    def check(self, *files: str) -> None:
        run(self.prepare(), "clients/python", sys.executable, "tests", *files)


if __name__ == "__main__":
    case.main()
