# SPDX-License-Identifier: Apache-2.0
"""CPython's own tests of the mapping protocol, run on dictionaries of a grid. Most builds of Python omit them, so
they come from Debian's package libpython3.11-testsuite."""

import itertools
import pathlib
import pickle
import runpy
import types
import unittest

import support  # noqa: F401
from lib import grid as real
from lib.waiting import PATIENCE_S

import mcomp

SUITE = pathlib.Path("/usr/lib/python3.11/test/mapping_tests.py")
mapping_tests = types.SimpleNamespace(**runpy.run_path(str(SUITE))) if SUITE.exists() else None

NOT_TEXT = "its keys are not text"
#: Tests that cannot pass, with the reason. Where BasicTestMappingProtocol has a test of the same name, that one runs.
EXCLUDED = {
    "TestMappingProtocol": {
        "test_clear": NOT_TEXT,
        "test_copy": NOT_TEXT,
        "test_items": NOT_TEXT,
        "test_update": NOT_TEXT,
        "test_values": NOT_TEXT,
        "test_fromkeys": "its keys are not text, and it expects a new instance of the class, which would need a name in the grid",
        "test_popitem": "order matters: two dictionaries must pop their entries in the same order",
        "test_setdefault": "it changes a returned list in place, but reads return copies",
    },
    "TestHashMappingProtocol": {
        "test_eq": NOT_TEXT,
        "test_getitem": NOT_TEXT,
        "test_mutatingiteration": NOT_TEXT,
        "test_pop": NOT_TEXT,
        "test_repr_deep": NOT_TEXT,
        "test_repr": "its keys are not text, and repr() shows the name instead of reading all entries",
    },
}


@unittest.skipUnless(mapping_tests, "needs CPython's test package: scripts/install-deps clients")
class MappingProtocol(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        servers = cls.enterClassContext(real.Grid(nodes=1, segment_size="64MiB"))
        cls.grid = cls.enterClassContext(mcomp.Grid(servers.config, timeout=PATIENCE_S))

    def run_suite(self, base, excluded, serializer=None, **overrides):
        names = itertools.count()

        def create(**entries):
            made = self.grid.dict(f"d{next(names)}", "1MiB", serializer=serializer)
            made.update(entries)
            return made

        adapted = type(base.__name__, (base,), {"type2test": staticmethod(create), **overrides})
        tests = unittest.defaultTestLoader.getTestCaseNames(adapted)
        self.assertLess(set(excluded), set(tests))
        for name in tests:
            with self.subTest(name):
                if name not in excluded:
                    adapted(name).debug()
                elif excluded[name] is NOT_TEXT:
                    self.assertRaisesRegex(TypeError, r"keys of d\d+ are str", adapted(name).debug)
            for region in self.grid.regions():
                self.grid.drop_region(region.name)

    def test_basic(self):
        """The suite's reference values include a tuple, which JSON would return as a list."""
        self.run_suite(
            mapping_tests.BasicTestMappingProtocol,
            {},
            _reference=lambda _: {"1": "2", "key1": "value1", "key2": [1, 2, 3]},
        )

    def test_basic_with_pickle(self):
        self.run_suite(mapping_tests.BasicTestMappingProtocol, {}, pickle)

    def test_full(self):
        self.run_suite(mapping_tests.TestMappingProtocol, EXCLUDED["TestMappingProtocol"], pickle)

    def test_hashed(self):
        self.run_suite(
            mapping_tests.TestHashMappingProtocol,
            {**EXCLUDED["TestMappingProtocol"], **EXCLUDED["TestHashMappingProtocol"]},
            pickle,
        )


if __name__ == "__main__":
    unittest.main()
