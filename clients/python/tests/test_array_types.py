# SPDX-License-Identifier: Apache-2.0
"""Element types in regions, and their conversion from and to .npy files by `mcomp load` and `mcomp save`."""

from __future__ import annotations

import asyncio
import importlib.util
import io
import pathlib
import random
import unittest
from typing import Any
from unittest import mock

import support  # noqa: F401
from lib import case
from lib import grid as real
from lib.waiting import PATIENCE_S

import numpy as np

import mcomp
import mcomp.aio
from mcomp._data import record_types, regions

PERSON = np.dtype([("größe", "u1"), ("it's \"]", "U2"), (("title", "at"), [("x", ">f8")], (2,))], align=True)


def to_npy(array: Any, version: int = 1) -> bytes:
    file = io.BytesIO()
    np.lib.format.write_array(file, array, (version, 0))
    return file.getvalue()


class Types(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(real.Grid(nodes=2, snapd=True))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))

    def tearDown(self) -> None:
        if self.grid.regions():
            self.grid.drop_region("a")
        self.assertEqual(self.grid.regions(), [])

    def load(self, data: bytes) -> Any:
        return self.real.mcomp("load", "--npy", "-", "a", stdin=data, check=False)

    def test_records(self) -> None:
        async def read() -> Any:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                return await (await grid.region("a")).array()[[1], "größe"].read()

        for _ in range(2):
            self.grid.create_region("a", shape=3, dtype=PERSON, exist_ok=True).array()["größe"].add_at(1, 4)
        self.assertEqual(repr(self.grid.region("a").array().dtype), repr(PERSON))  # includes align=True
        self.assertEqual(self.load(self.real.mcomp("save", "--npy", "a", "-").stdout).stderr, b"")
        self.assertEqual(asyncio.run(read()), [8])
        with self.assertRaisesRegex(mcomp.AlreadyExists, "other fields"):
            self.grid.create_region("a", shape=3, dtype=[("b", "u1", PERSON.itemsize)], exist_ok=True)
        self.assertEqual(self.grid.grow_region("a", 4 * PERSON.itemsize).array().dtype, PERSON)
        self.real.mcomp("snapshot", "now")
        self.grid.fetch_snapshot(self.grid.snapshots()[0], self.real.path("fetched"))
        with mcomp.Snapshot(self.real.path("fetched")) as snapshot:
            self.assertEqual(snapshot.array("a")[[1, 0]]["größe"].tolist(), [8, 0])

    def test_a_losing_creator_leaves_the_fields(self) -> None:
        store = record_types._store_fields

        def lose(*arguments: Any) -> Any:
            self.load(to_npy(np.zeros(3, "i4,f4")))
            return store(*arguments)

        with mock.patch.object(record_types, "_store_fields", lose):
            self.assertRaises(mcomp.AlreadyExists, self.grid.create_region, "a", shape=3, dtype="f4,i4", exist_ok=True)
        self.assertEqual(self.grid.region("a").array().dtype, "i4,f4")

    def test_stale_damaged_and_missing_fields(self) -> None:
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S, strict_names=False) as lenient:
            lenient.create_region("a.dtype", shape=(), dtype=">S14").write(0, b"[('b', '<f8')]")
        for dtype in "i4,f4", [("c", "f8")]:
            with self.assertRaisesRegex(mcomp.AlreadyExists, "a.dtype .* drop that region"):
                self.grid.create_region("a", shape=3, dtype=dtype)
            self.assertIn(b"drop that region", self.load(to_npy(np.zeros(3, dtype))).stderr)
        self.assertEqual(self.grid.create_region("a", shape=3, dtype=[("b", "f8")]).array().dtype.names, ("b",))
        self.grid.region("a.dtype").write(0, b"?")
        self.assertRaises(mcomp.DataLoss, self.grid.region("a").array)
        self.assertIn(b"damaged", self.real.mcomp("save", "--npy", "a", "-", check=False).stderr)
        self.grid.drop_region("a.dtype")
        self.assertWarnsRegex(RuntimeWarning, "a.dtype is missing", self.grid.region("a").array)
        self.assertRaises(mcomp.ResourceExhausted, self.grid.create_region, "b", shape=1 << 20, dtype=PERSON)

    def test_types_that_numpy_lacks_are_refused(self) -> None:
        for dtype in "<f1", "<i3", "<c4", "<M8[days]":
            self.assertRaises(mcomp.InvalidArgument, self.grid.create_region, "a", shape=4, dtype=dtype)
            done = self.real.mcomp("region", "create", "a", "--type", dtype, "--shape", 4, check=False)
            self.assertIn(b"is not the type", done.stderr)
        for dtype in "u1", [("weight", "u1")]:
            self.assertIn(b"astype()", self.load(to_npy(np.zeros(4, dtype)).replace(b"|u1", b"<f1")).stderr)
        self.assertEqual(self.grid.regions(), [])

    def test_a_stored_type_that_numpy_lacks_keeps_its_bytes(self) -> None:
        with mock.patch.object(regions, "is_numpy_type", return_value=True):
            self.grid.create_region("a", shape=4, dtype="<f1").write(0, b"1234")
        self.real.mcomp("snapshot", "now")
        self.grid.drop_region("a")
        self.real.mcomp("snapshot", "restore", "--yes", "newest", "a")
        region = self.grid.region("a")
        self.assertEqual((region.info.dtype, region.read(0, 4)), ("<f1", b"1234"))
        self.assertRaisesRegex(mcomp.FailedPrecondition, "<f1, which NumPy lacks", region.array)

    def test_bfloat16(self) -> None:
        self.grid.create_region("a", shape=2, dtype="bfloat16").write(0, b"\xc0\x3f")
        self.assertEqual(self.load(self.real.mcomp("save", "--npy", "a", "-").stdout).stderr, b"")
        if importlib.util.find_spec("ml_dtypes") is None:  # Debian has no package
            self.assertWarnsRegex(RuntimeWarning, "pip install ml_dtypes", self.grid.region("a").array)
            return
        array = self.grid.region("a").array()
        array.add_at([0, 1, 1], np.ones(3, "f4"))
        self.assertEqual((array.dtype.name, array[[0, 1]].tolist()), ("bfloat16", [2.5, 2]))
        self.grid.create_region("a", shape=2, dtype=array.dtype, exist_ok=True)
        self.assertEqual(self.load(to_npy(array.read())).stderr, b"")

    def test_npy_round_trips(self) -> None:
        cube, path = np.arange(24).reshape(2, 3, 4), pathlib.Path(self.real.path("a.npy"))
        large = np.frombuffer(random.Random(1).randbytes(1_200_000), "S3").reshape(800, 500).T
        arrays = cube, cube.T, cube.astype(">f4"), np.array(1j), cube.ravel().astype("M8[s]"), large
        for number, array in enumerate((*arrays, *[cube.astype(PERSON)] * 3)):
            with self.subTest(number):
                path.write_bytes(to_npy(array, number % 3 + 1))
                self.real.mcomp("load", "--npy", path, "a")
                loaded = self.grid.region("a").array().read()
                self.assertEqual(self.load(path.read_bytes()).stderr, b"")
                self.real.mcomp("save", "--npy", "a", path)
                self.real.mcomp("region", "drop", "a")
                for found in loaded, np.load(path):
                    np.testing.assert_array_equal(found, array, strict=True)

    def test_bad_files_change_nothing(self) -> None:
        good, archive = to_npy(np.ones(4)), io.BytesIO()
        np.savez(archive, np.ones(4))
        region = self.grid.create_region("a", shape=4, dtype="f8")
        for data, message in (
            (b"", "empty"),
            (b"1,2,3\n" * 9, "not a .npy file"),
            (good[:30], "truncated"),
            (good[:-1], "truncated"),
            (good * 2, "its own file"),
            (good.replace(b"Y\1", b"Y\4"), "version 4"),
            (archive.getvalue(), "unzip"),
            (to_npy(np.array([{}])), "pickled"),
            (to_npy(np.ones((0, 3))), "empty array"),
            (to_npy(np.ones((1,) * 9)), "8 dimensions"),
            (to_npy(np.ones((2, 2))), "another shape"),
            (to_npy(np.ones(4, "i8")), "another element type"),
        ):
            done = self.load(data)
            self.assertEqual((done.returncode, region.read()), (1, bytes(32)), message)
            self.assertIn(message, done.stderr.decode())
        for arguments in ("load", "-", "0"), ("load", "-", "a+8"), ("save", "a", "8", "-"):
            self.assertEqual(self.real.mcomp(*arguments, "--npy", check=False).returncode, 2)

    def test_mutated_headers(self) -> None:
        rng, good = random.Random(1), to_npy(np.ones((2, 2), PERSON))
        for _ in range(case.scale(300)):
            data = bytearray(good)
            data[rng.randrange(6, good.index(b"}") + 2)] = rng.choice(b"\0\xff\\'\"()[]{},: 09")
            code = self.load(data).returncode
            self.assertEqual((code, len(self.grid.regions())), (1, 0) if code else (0, 2), data)
            self.tearDown()


if __name__ == "__main__":
    unittest.main()
