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

# Private names and expectations of 0.3, and what they are today. This saves excluding whole tests or modules.
RENAMED = {
    "from mcomp import _wire as wire": "from mcomp._base import wire",
    "from mcomp._dicts import Entries": "",
    "from mcomp._parts import encode": "",
    "from mcomp._parts import Place": "",
    "from mcomp import _grid": "from mcomp._client import grid as _grid",
    "mcomp._turns import Turn, Turns": "mcomp._conn.line_locks import LineLockRequest as Turn, LineLocks as Turns",
    "from mcomp import _watched": "from mcomp._data import watch_state as _watched",
    "from mcomp import _memory": "from mcomp._arrays import mapped_segment as _memory",
    "from mcomp import _exchange, _regions, _restore, _snapshot_writer, _wire as wire": (
        "from mcomp._snapshots import exchange as _exchange, restore as _restore, writer as _snapshot_writer; "
        "from mcomp._data import regions as _regions; from mcomp._base import wire"
    ),
    "from mcomp import _calls, _regions, _url, _wire as wire": (
        "from mcomp._data import calls as _calls, regions as _regions; from mcomp._base import url as _url, wire"
    ),
    "mcomp._connection": "mcomp._conn.connection",
    "mcomp._engine": "mcomp._conn.engine",
    "mcomp._ops": "mcomp._conn.ops",
    "mcomp._regions": "mcomp._data.regions",
    "mcomp._secure": "mcomp._conn.tls",
    "NODE_WAITS_MS": "NODE_WAIT_MS",
    "_restore.moved_regions": "_restore.directory_patches",
    "_ticket.post": "_ticket.node_state",
    "_regions.type_bytes": "_regions.element_size",
    "_regions._type_of": "_regions._type_string",
    ".has_come(": ".is_granted(",
    "directory.choose(": "directory.find_space(",
    "room for only": "space for only",
    ": upgrade it": ": upgrade",
    "(0, [], True, False)": "(0, [], False, True)",  # programs of 0.4 rely on an empty dictionary being false
}

RENAMED_SINCE_0_4 = {"from mcomp._structures.batches import pack_items, parse_entries": ""}

# Assertions that demand an error for an operation that now works. The rest of their tests still runs.
NOW_ACCEPTED = {
    'self.assertRaisesRegex(mcomp.InvalidArgument, "in their order")': "self.subTest()",
    'self.assertRaisesRegex(TypeError, "add.at", np.add.at, nothing, 0, 1)': "",
    'getattr, there, "sum"': 'getattr, there, "cumsum"',
    '(True, [1, 2], np.array([1]), "a", 1.5)': '("a", 1.5)',
    '"mixed", shape=3, dtype=[("a", "u1"), ("b", "f8")]': '"mixed", shape=3, dtype=[("a", "u1"), ("b", "O")]',
}

# A snapshot round can miss its time limits on a busy machine.
RETRIED = {
    "file = self.grid.take_snapshot(timeout=PATIENCE_S)": "from test_snapshots import retry_if_late; "
    "file = retry_if_late(lambda: self.grid.take_snapshot(timeout=PATIENCE_S))",
}

# A kept record warns where its values differ from those of 0.5.
WARNED = {"for one in caught], [])": 'for one in caught if "shows the new values" not in str(one.message)], [])'}

# The clock that one test of every release replaces.
MOVED_IN_0_8 = {"mcomp._data.regions.time": "mcomp._data.driver.time"}

UPGRADE_STEPS = [
    ("", r"\.lock(\(|, )(?=\d|K\b|place\b|address\b)", r".lock_at\1"),
    ("", r'lock, "some\+4"\)', 'lock, "some+08")'),  # the first is a name now
    ("", r'"x" \* \(\(1 << 20\) \+ 1\)\)', '"x" * (4 << 20))'),  # the first is not too long now
    # These create the regions of structures themselves.
    ("test_workers", r"(self\.grid = .*\*\*self\.options)\)", r"\1, strict_names=False)"),
    ("test_regions", r'(?=\) as grid,?\s*\)?:\s+grid\.create_region\("dict/own")', ", strict_names=False"),
]

REPLACEMENTS = {
    "0.3": NOW_ACCEPTED | RENAMED,
    "0.4": NOW_ACCEPTED | RENAMED_SINCE_0_4,
    "0.5": RETRIED,
    "0.6": WARNED,
    "0.7": {},
    "0.8": {},
}


class Python(ReleasedTests, unittest.TestCase):
    sample = "test_dicts test_locks test_regions test_workers"

    def prepare(self, release: str) -> Path:
        """Returns a checkout with today's package, and without the excluded tests."""
        tree, names = checkout(self, release), excluded("python", release)
        client = tree / "clients" / "python"
        shutil.rmtree(client / "mcomp")
        shutil.copytree(TOP / "clients" / "python" / "mcomp", client / "mcomp")
        for path in client.glob("tests/test_*.py"):
            source = path.read_text(encoding="utf-8")
            for old, new in (REPLACEMENTS[release] | MOVED_IN_0_8).items():
                source = source.replace(old, new)
            source = upgrade_source(path, source, UPGRADE_STEPS)
            source += "".join(
                f"{name.partition('.')[2]} = None\n" for name in names if name.startswith(f"{path.stem}.")
            )
            path.write_text("" if path.stem in names else source, encoding="utf-8")
        return tree

    def check(self, release: str, *files: str) -> None:
        run(self.prepare(release), "clients/python", sys.executable, "tests", *files)


if __name__ == "__main__":
    case.main()
