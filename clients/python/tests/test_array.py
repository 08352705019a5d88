# SPDX-License-Identifier: Apache-2.0
"""grid.array() does what numpy does, and touches no byte that is not meant."""
import asyncio
import copy
import pickle
import random
import subprocess
import sys
import unittest
import warnings

import support
from lib import grid as real
from lib.waiting import PATIENCE_S

import numpy as np

import mcomp

K = 1 << 16
SHAPES = [((7, 11, 13), "<i4"), ((50,), "u1"), ((3000,), "f8"), ((40, 300), "f4"), ((), "i8"), ((5, 0, 3), "i2"), ((3, 1, 5), ">i2"),
          ((30, 30), [("a", "u1"), ("b", ">f8")]), ((4, 4), "M8[s]"), ((9, 1000), "S3"), ((3, 2, 5000), "u1")]


def random_key(rng, shape):
    """Integers, slices with any step, new axes, dots."""
    def end(length):
        return rng.choice([None, rng.randint(-length - 2, length + 2)])
    key = [rng.randrange(-length, length) if length and rng.random() < 0.2 else slice(end(length), end(length), rng.choice([None, 1, 2, 3, -1, -2, 40, -40]))
           for length in shape]
    key = key[:rng.randint(0, len(key))]
    for more in (None, ...):
        if rng.random() < 0.3:
            key.insert(rng.randint(0, len(key)), more)
    return tuple(key)


class Arrays(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(real.Grid(nodes=3, segment_size="64KiB"))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))

    def test_memory_is_the_bytes_themselves_and_cannot_be_written_to(self):
        for shape, dtype, address in (((100, 7), "f8", K), ((33,), "<i4", 2 * K + 1), ((), "i8", 3 * K - 8), ((0, 3), "u1", 3 * K)):
            there = self.grid.array(address, shape, dtype)
            memory = there.memory()
            there[...] = 7
            self.assertEqual((memory.shape, memory.dtype), (there.shape, there.dtype))
            self.assertTrue((memory == there[...]).all() and (memory == 7).all())
            self.assertFalse(memory.flags.writeable)
            with self.assertRaises(ValueError):
                memory[...] = 1
        with self.assertRaisesRegex(mcomp.FailedPrecondition, "several nodes"):
            self.grid.array(K - 1, 2).memory()
        with real.Grid(snapd=True) as restored, mcomp.Grid(restored.config, timeout=PATIENCE_S) as grid:
            grid.write(0, b"before")
            restored.mcomp("snapshot", "now")
            grid.write(0, b"behind")
            restored.mcomp("snapshot", "restore", "newest", "--yes")
            self.assertEqual(bytes(grid.array(0, 6).memory()), b"before")
        with real.Grid(oplog='file = "ops.log"  reads = true') as logged, mcomp.Grid(logged.config, timeout=PATIENCE_S) as grid:
            with self.assertRaisesRegex(mcomp.FailedPrecondition, "oplog.reads"):
                grid.array(0, 8).memory()

    def test_as_numpy_does(self):
        rng = random.Random(1)
        for shape, dtype in SHAPES:
            with self.subTest(shape=shape, dtype=dtype):
                self.compare(rng, shape, np.dtype(dtype))

    def test_a_record_of_a_view_writes_to_the_grid(self):
        person = np.dtype([("age", "u1"), ("at", [("x", "<f8"), ("y", ">i4")]), ("marks", "<i2", 3)])
        there, here = self.grid.array(K - 20, 4, person, views=True), np.zeros(4, person)
        there[...] = here
        for people in there, here:
            people[3]["age"] = 9
            people[2]["at"]["y"] = 7
            people[1]["marks"][2] = 5
            record = people[0]
            record[0] += 2
            self.assertEqual(record["age"], 2)
            for record in people:
                record["at"]["x"] = 0.5
                record["age"] += 1
        self.assertEqual(there.read().tobytes(), here.tobytes())
        self.assertEqual((there[3], there[3].dtype, pickle.loads(pickle.dumps(there[3].read()))), (here[3], person, here[3]))
        there[3].copy()["age"] = 0
        there[0] = there[3]
        self.assertEqual(there[0], here[3])

    def test_fields_of_records(self):
        """By the names of fields, with and without other indices, only these bytes are read and written."""
        person = np.dtype([("name", "S10"), ("age", "u1"), ("at", [("x", "<f8"), ("y", ">i4")]), ("marks", "<i2", (2, 3))])
        memory = np.frombuffer(random.Random(2).randbytes(3 * K), "u1").copy()
        address, shape = K - 333, (40, 5)
        there, here = self.grid.array(address, shape, person), np.ndarray(shape, person, memory, address)
        views = self.grid.array(address, shape, person, views=True)
        self.grid.write(0, memory)
        keys = (("age",), ("marks",), (3, "name"), (3, 2, "age"), (3, 2, "marks"), (slice(None, None, -7), 1, "at", "y"), (..., slice(1, 3), "at"),
                (None, -1, "at", "x"))
        for key in keys:
            with self.subTest(key):
                column = here
                for name in key:
                    column = column[name] if isinstance(name, str) else column
                indices = tuple(one for one in key if not isinstance(one, str))
                found, wanted = there[key if len(key) > 1 else key[0]], column[indices]
                self.assertEqual((found.shape, found.dtype, found.tobytes()), (wanted.shape, wanted.dtype, wanted.tobytes()))
                there[key] = column[indices] = np.frombuffer(random.Random(3).randbytes(wanted.nbytes), wanted.dtype).reshape(wanted.shape)
                self.assertEqual(self.grid.read(0, 3 * K), memory.tobytes())
        there["age"] += 1
        views["at"]["x"][7] = 1.5
        here["age"] += 1
        here["at"]["x"][7] = 1.5
        self.assertEqual(self.grid.read(0, 3 * K), memory.tobytes())
        with self.assertRaisesRegex(ValueError, "no field of name 'agee': the elements have name, age, at, marks"):
            there["agee"]
        with self.assertRaisesRegex(TypeError, "no field of name 'age': an array of uint8 takes"):
            self.grid.array(0, 3)["age"]
        gaps = self.grid.array(0, 3, np.dtype([("age", "u1"), ("size", "<i4")], align=True))
        gaps[...] = (1, 2)  # and nothing of this process's memory
        self.assertEqual(self.grid.read(0, gaps.nbytes), bytes((1, 0, 0, 0, 2, 0, 0, 0)) * 3)

    def compare(self, rng, shape, dtype):
        """Random keys, on the grid and on an array in memory. All of the grid must be as it should."""
        memory = np.frombuffer(rng.randbytes(3 * K), "u1").copy()
        address = K - 333
        there, here = self.grid.array(address, shape, dtype), np.ndarray(shape, dtype, memory, address)
        self.grid.write(0, memory)
        for _ in range(40):
            key = random_key(rng, shape)
            found, wanted = there[key], here[key]
            self.assertEqual((type(found), found.shape, found.dtype, found.tobytes()), (type(wanted), wanted.shape, wanted.dtype, wanted.tobytes()), key)
            given = np.frombuffer(rng.randbytes(wanted.nbytes), dtype).reshape(wanted.shape)
            there[key] = given
            here[key] = given
            self.assertEqual(self.grid.read(0, 3 * K), memory.tobytes(), key)

    def test_like_a_sequence(self):
        squares = self.grid.array(0, 10, "<i8")
        squares[:] = np.arange(10) ** 2
        squares[0] += 5
        self.assertEqual((list(squares), len(squares), squares[-1]), ([5, 1, 4, 9, 16, 25, 36, 49, 64, 81], 10, 81))
        self.assertEqual(np.asarray(squares).sum(), 290)
        squares[::2] = 7
        self.assertEqual(self.grid.read(0, 24), np.array([7, 1, 7], "<i8").tobytes())

    def test_operators(self):
        """They do what they do to an array in memory, and in-place ones change the grid."""
        there, here = self.grid.array(K - 100, (10, 10), "f8"), np.arange(100.0).reshape(10, 10)
        there[...] = here
        for text in ("a == 5", "a != 5", "a < 5", "5 >= a", "a + 1", "1 - a", "b * a", "-a", "a @ a", "abs(a)", "divmod(a, 7)[1]",
                     "np.sin(a)", "np.sum(a)", "np.mean(a, axis=0)", "np.add.reduce(a)", "np.concatenate([a, a])", "np.array(a, dtype='f4')",
                     "np.asarray(list(a))", "5 in a", "-1 in a"):
            found, wanted = eval(text, {"a": there, "b": here, "np": np}), eval(text, {"a": here, "b": here, "np": np})
            self.assertEqual((type(found), found.tolist()) if hasattr(found, "tolist") else found,
                             (type(wanted), wanted.tolist()) if hasattr(wanted, "tolist") else wanted, text)
        for text in ("a += 1", "a *= a", "a[3] += 1", "a[2:5, ::2] -= 1.5", "np.add(a, 1, out=a)", "np.negative(a, out=a, where=b > 9)",
                     "a[0] = a[1]", "row = a[3].copy(); row[5] = 7; a[3] = row", "for row in a: row + 1"):
            exec(text, {"a": there, "b": here, "np": np})
            exec(text, {"a": here, "b": here.copy(), "np": np})
            self.assertEqual(there[...].tolist(), here.tolist(), text)
        self.assertRaisesRegex(TypeError, "cast", exec, "a += 1.5", {"a": self.grid.array(0, 3, "i4")})

    def test_no_change_of_a_copy_is_lost(self):
        made = self.grid.array(0, (4, 4), "u1")
        made[...] = 0
        for text in ("a[3][2] = 1", "a[3][2] += 1", "a[1:3][0] = 1", "a[3][1:2] = 1", "a[3][1:2] += 1", "a[3][:] = 1", "a[i][i + 1] = 1",
                     "a[i][int(i)] = 1", "a[3].fill(1)", "a[:].T[2] = 1", "a[:].flat[5] = 1", "a[:][1:][0] = 1", "a[3].sort()",
                     "row = a[3]; row[2] = 1", "for row in a: row += 1", "np.ravel(a)[0] = 1"):
            names = {"a": made, "i": 1, "np": np}
            for program in (text, f"def f(a, i):\n    {text}\nf(a, i)"):
                with self.assertRaisesRegex(ValueError, "read-only", msg=program):
                    exec(program, names)
        for text in ("x = a[3][2]", "b[0] = a[3]", "b[a[3, 2]] = 1", "b[0:4] = a[3]", "f(a[3])[1] = 1", "x = [a[3], a[2]]", "x = a[3].sum()",
                     "x = a[3].T + 1", "x = a[3] if i else 1", "b[i] += a[3][1]", "b[int(a[3][1])] = 2"):
            exec(text, {"a": made, "b": np.zeros((4, 4), "u1"), "f": np.array, "i": 1})
        self.assertFalse(made[...].any())

    def test_views(self):
        """Programs do to the grid what they do to an array in memory, however often parts are taken of parts."""
        there, here = self.grid.array(K - 100, (10, 10), "f8", views=True), np.arange(100.0).reshape(10, 10)
        there[...] = here
        for text in ("a[3][5] = 1", "row = a[3]; row[5] = 2", "row = a[3]; row += a[4]", "a[3][2:5] *= 2", "a[::-1, ::3][2:4][::-1][0, 1:] = -5",
                     "for row in a: row[2] = row[1]", "a[2:][None][0, 1][...] = 7", "a[1:] += a[:-1]", "np.copyto(a[5], a[6])", "np.fill_diagonal(a[:, 3:], 0)",
                     "np.concatenate([a[:2], a[:2]], 0, a[4:8])", "np.sum(a, axis=0, out=a[1])", "np.clip(a, 0, 50, out=a)", "np.take(a, [1, 2], 0, a[8:])",
                     "np.nan_to_num(a, copy=False)", "a[2, 3, ...][...] = 4", "np.put(a, [1, 12], 3)", "a.T[2] = a[3]", "a[1:].T[::-2, 3:5] += 1",
                     "a.T[5].sort()", "a[2].fill(a.max())", "a[4] = a.mean(axis=0)", "a[:, 1] = a[2:4].T.sum(axis=1)", "x = a[3] @ a; a[4] = x"):
            exec(text, {"a": there, "np": np})
            exec(text, {"a": here, "np": np})
            self.assertEqual(there.read().tolist(), here.tolist(), text)
        self.assertEqual((there[3, 4], type(there[3, 4]), [float(one) for one in there[3]]), (here[3, 4], np.float64, here[3].tolist()))
        there = self.grid.array(K, (10, 10), "f8", views=True)
        there[...] = here
        self.assertEqual(there[::-2, 1].memory().tolist(), here[::-2, 1].tolist())
        self.assertEqual((str(there[3]), there.tolist(), there.T.shape), (str(here[3]), here.tolist(), (10, 10)))
        self.assertRaisesRegex(AttributeError, "no nonsense", getattr, there, "nonsense")

    def test_copies_are_independent(self):
        there = self.grid.array(0, (2, 2), "u1", views=True)
        there[...] = 7
        for duplicate in (copy.copy, copy.deepcopy, np.copy, np.array, np.sort, lambda a: a.copy()):
            mine = duplicate(there)
            mine[...] = 0
        self.assertEqual(np.median(there, 0, None, True).tolist(), [7, 7])  # overwrites its input
        self.assertEqual(there.tolist(), [[7, 7], [7, 7]])

    def test_writes_through_numpy_arrive_or_are_refused(self):
        for views in (False, True):
            there, here = self.grid.array(0, (10, 4), "f8", views=views), np.arange(40.0).reshape(10, 4)
            there[...] = here
            self.assertRaisesRegex(ValueError, "its shape", setattr, there, "shape", (40,))
            for text in ("np.array_split(a, 2)[1][:] = 0", "np.reshape(a, -1)[5] = 0", "np.transpose(a)[0] += 1", "np.add.at(np.ravel(a), [0], 1)"):
                exec(text, {"a": there.live(), "np": np})
                exec(text, {"a": here, "np": np})
                self.assertEqual(there.read().tolist(), here.tolist(), text)
            for text in ("np.random.default_rng(1).shuffle(a)", "np.random.RandomState(1).shuffle(a)", "np.copyto(src=3, dst=a)", "a.flat = 1, 2"):
                with warnings.catch_warnings(action="ignore"):  # shuffle() distrusts all that is not a Sequence
                    exec(text, {"a": there, "np": np})
                exec(text, {"a": here, "np": np})
                self.assertEqual(there.read().tolist(), here.tolist(), text)
        self.assertFalse(np.einsum("ij->ji", there).flags.writeable or there.view(np.recarray).flags.writeable)
        self.grid.write(K, there.ravel())
        self.assertEqual((self.grid.read(K, there.nbytes), f"{there[0, 1, ...]:.2f}"), (here.tobytes(), "2.00"))
        with self.assertWarnsRegex(RuntimeWarning, "no masks"):
            there[0] = np.ma.masked_equal([1, 2, 3, 4], 2)

    def test_functions_return_local_arrays_unless_live(self):
        there, here = self.grid.array(0, (3, 4), "f8", views=True), np.arange(12.0).reshape(3, 4)
        frozen = there[...]
        frozen.setflags(write=False)
        for text in ("np.ravel(a)", "np.reshape(a, -1)", "np.transpose(a)", "np.atleast_2d(a, a)[1]", "np.array_split(a, 2)[1]", "np.real(a)", "a.ravel()",
                     "a.reshape(2, 6)", "a.view()", "np.einsum('ij->ji', a)", "np.ravel(a.real)"):
            for array in there, frozen:
                there[...] = here
                found = eval(text, {"a": array, "np": np})
                there += 1
                self.assertEqual((type(found), found.flags.writeable), (np.ndarray, array is frozen), text)
                self.assertEqual(found.tolist(), eval(text, {"a": here, "np": np}).tolist(), text)
        self.assertTrue(np.ravel(there.T).flags.writeable)  # NumPy copies, too
        for found in there.T.view("u1"), there.T.ravel("K"), np.copy(there.T), there.T.take(range(3), 1):
            self.assertEqual(b"".join([found]), bytes(there.T))
        there.real.fill(0)
        self.assertFalse(there.any())

    def test_swaps_lose_no_row(self):
        there = self.grid.array(0, (9, 1), "u1", views=True)
        there[:, 0] = range(9)
        random.Random(1).shuffle(there)
        self.assertCountEqual(there[:, 0], range(9))
        there[:, 0] = range(9)
        there[0], there[1] = there[1], there[0]
        self.assertEqual(there[:2, 0].tolist(), [1, 0])
        source, backup = there[2], there[3]
        there[3] = source
        source += 5
        there[2] = backup  # this is no swap
        self.assertEqual(there[2:4, 0].tolist(), [2, 2])

    def test_writes_to_single_records_are_not_lost(self):
        there, here = self.grid.array(0, (2, 2), "i4,f4", views=True), np.zeros((2, 2), "i4,f4")
        there[...] = here
        for text in ("for i, v in enumerate(a.T.flat): v['f0'] = i", "a.flat[-1]['f1'] = 7", "v = a[0, 1]; a['f0'] = 8; v['f0'] += 1",
                     "a.take(0)['f0'] = 5"):
            for array in there, here:
                exec(text, {"a": array})
            self.assertEqual((bytes(there), bytes(there[0, 1])), (bytes(here), bytes(here[0, 1])), text)

    def test_a_small_array_is_indexed_in_one_request(self):
        there, here = self.grid.array(0, 6000, "i4", views=True), np.zeros(6000, "i4")
        there[...] = here
        names = {"np": np, "odd": np.arange(1, 6000, 2), "mask": np.arange(6000) % 3 == 0}
        for text in ("np.put(a, odd, odd)", "a.put(odd, [1, 2])", "np.take(a, odd)", "a.take(odd, 0)", "np.copyto(a, 7, where=mask)", "a.flat[::2]",
                     "np.put_along_axis(a, odd, 3, 0)", "np.take_along_axis(a, odd, 0)"):
            before = self.grid.status(0)
            np.testing.assert_array_equal(eval(text, names, {"a": there}), eval(text, names, {"a": here}))
            after = self.grid.status(0)
            self.assertLessEqual(after.write.count + after.multi.count, before.write.count + before.multi.count + 1, text)
            np.testing.assert_array_equal(there.read(), here)

    def test_read_into_an_array(self):
        there = self.grid.array(5, (4, 3), "<i2", views=True)
        there[...] = np.arange(12).reshape(4, 3)
        for out in (np.empty((4, 3), "<i2"), np.empty((4, 3), ">i4"), np.empty((3, 4), "<i2").T, np.empty((8, 3), "f8")[::2]):
            self.assertIs(there.read(out=out), out)
            self.assertEqual(out.tolist(), np.arange(12).reshape(4, 3).tolist())
        self.assertEqual(there[::-1, 1].read(out=np.empty(4)).tolist(), [10, 7, 4, 1])
        for out in (np.empty((3, 4), "<i2"), [0] * 12, np.broadcast_to(np.empty((), "<i2"), (4, 3))):
            self.assertRaisesRegex(ValueError, "shape", there.read, out=out)
        self.assertRaisesRegex(TypeError, "cast", there.read, out=np.empty((4, 3), "u1"))

    def test_with_asyncio(self):
        async def use():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                there, here = grid.array(K - 10, (6, 5), "<i2"), np.arange(30, dtype="<i2").reshape(6, 5)
                await there.write(here)
                await there[3].write(7)
                await there[::-2, 1:][0].write([1, 2, 3, 4])
                here[3], here[::-2, 1:][0] = 7, [1, 2, 3, 4]
                self.assertEqual((await there.read()).tolist(), here.tolist())
                self.assertEqual((await there[3, 4].read(), (await there[:, 2].read(out=np.empty(6))).tolist()), (7, here[:, 2].tolist()))
                for text in ("a[3] = 1", "a == 0", "a + 1", "np.sum(a)", "np.asarray(a)", "if a: pass", "0 in a", "a[3] += 1"):
                    self.assertRaisesRegex(TypeError, "await a", exec, text, {"a": there, "np": np})
                for text in ("a.sort()", "a += 1", "a[[0]] += 1", "np.add.at(a, 0, 1)", "np.copyto(a, 1)", "np.copyto(src=1, dst=a)", "a[[0]].fill(1)"):
                    self.assertRaisesRegex((TypeError, AttributeError), "write.*add_at", exec, text, {"a": there, "np": np})
                await there.fill(2)
                self.assertEqual((await there[0, 0], await there[[0, 1]].sum(), await there[[0], 0]), (2, 20, [2]))
                self.assertRaisesRegex(AttributeError, "await a", getattr, there, "cumsum")
                for duplicate in (copy.copy, copy.deepcopy):
                    self.assertRaisesRegex(TypeError, "await a", duplicate, there)
        asyncio.run(use())

    def test_names_and_an_array_of_the_whole_grid_keep_out_of_each_other(self):
        with real.Grid(nodes=2, segment_size="64KiB") as servers, mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid:
            whole = grid.array(0, (2 * K // 8, 8), "u1")
            whole[...] = 0  # which makes room
            jobs = grid.create_region("jobs", 64)
            before = grid.read(K, K)
            for change in (lambda: whole.__setitem__(..., 1), lambda: whole.__setitem__(-1, 0)):
                self.assertRaisesRegex(mcomp.FailedPrecondition, "would overwrite them", change)
            self.assertEqual(grid.read(K, K), before)
            whole[9, 1:3] = 2
            jobs.write(0, b"job")
            self.assertEqual(grid.region("jobs").read(0, 3), b"job")

        with real.Grid(nodes=3, segment_size="64KiB") as servers, mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid:
            whole = grid.array(0, 3 * K)
            for value in 1, 2:
                whole[...] = value
            grid.restore_snapshot(support.ROOT / "test" / "compat" / "golden" / "snapshot-regions.mcsnap")  # which has names
            self.assertRaisesRegex(mcomp.FailedPrecondition, "would overwrite them", whole.__setitem__, ..., 3)
            self.assertEqual(grid.region("last").read(0, 4), b"last")

        async def use():
            async with mcomp.aio.Grid(servers.config, timeout=PATIENCE_S) as grid:
                await grid.array(0, 2 * K)[5:7].write(3)
        for way in ("plain", "asyncio"):
            with self.subTest(way), real.Grid(nodes=2, segment_size="64KiB") as servers, mcomp.Grid(servers.config, timeout=PATIENCE_S) as grid:
                grid.array(0, K)[:4] = 1  # which leaves room
                grid.create_region("jobs", 64)
                with mcomp.Grid(servers.config, timeout=PATIENCE_S, protect_structures=False) as unprotected:
                    unprotected.write(0, bytes(2 * K))
                if way == "plain":
                    grid.array(0, 2 * K)[5:7] = 3
                else:
                    asyncio.run(use())
                before = grid.read(0, 2 * K)
                with self.assertRaisesRegex(mcomp.FailedPrecondition, "array of a program"):
                    grid.lock("backup").release()
                self.assertIn(b"array of a program", servers.mcomp("lock", "backup", "--", "true", check=False).stderr)
                self.assertEqual(grid.read(0, 2 * K), before)
                servers.mcomp("region", "create", "jobs", 64, "--over-disk")

    def test_in_snapshots(self):
        with mcomp.Snapshot(support.VECTORS / "snapshot" / "three_nodes.mcsnap") as snapshot:
            k = snapshot.header.segment_size
            there = snapshot.array(k - 50, (20, 10), "<i2")
            here = np.frombuffer(snapshot.read(k - 50, 400), "<i2").reshape(20, 10)
            self.assertEqual((there.tolist(), there[::3, 2].sum(), (there == here).all()), (here.tolist(), here[::3, 2].sum(), True))
            for text in ("a[3] = 1", "a[3][2] = 1", "a += 1", "a[2].sort()"):
                self.assertRaisesRegex(ValueError, "read-only", exec, text, {"a": there})
            self.assertRaises(mcomp.OutOfRange, snapshot.array, snapshot.size - 1, 2)
            self.assertRaises(mcomp.NotFound, snapshot.array, "prices")

    def test_the_form_alone_reads_nothing(self):
        with support.without_direct_reads():
            grid = self.enterContext(mcomp.Grid(self.grid.config))
        large, before = grid.array(0, 3 * K), self.grid.status(0).read.count
        self.assertEqual((np.shape(large), np.size(large), np.zeros_like(large[:1]).tolist()), ((3 * K,), 3 * K, [0]))
        self.assertEqual(np.empty_like(large).dtype, "u1")
        self.assertEqual(self.grid.status(0).read.count, before + 1)

    def test_one_element_or_none(self):
        word, nothing = self.grid.array(0, (), "i8"), self.grid.array(0, (2, 2), "i8")
        word[...] = 5
        word += 1
        self.assertTrue(word == 6 and word)
        self.assertEqual({nothing: 1}[nothing], 1)
        self.assertRaisesRegex(ValueError, "ambiguous", bool, nothing)
        self.assertRaisesRegex(TypeError, "without dimensions", iter, word)
        self.assertRaisesRegex(TypeError, "without dimensions", len, word)
        self.assertRaisesRegex(AttributeError, r"a\[\.\.\.\]\.sum", getattr, nothing, "sum")
        self.assertRaises(ValueError, nothing.__array__, copy=False)

    def test_a_loop_reads_many_at_a_time(self):
        numbers = self.grid.array(0, 10000, "u1")
        numbers[:] = np.arange(10000) % 251
        before = self.grid.status(0).read.count
        self.assertEqual(sum(map(int, numbers)), sum(i % 251 for i in range(10000)))
        self.assertLess(self.grid.status(0).read.count, before + 100)

    def test_a_slice_moves_little_more_than_it_needs(self):
        column = self.grid.array(0, (60, 1000), "u1")
        before = self.grid.status(0).bytes_out
        column[:, 5]
        self.assertLess(self.grid.status(0).bytes_out - before, 2000)

    def test_what_is_refused(self):
        made = self.grid.array(0, (4, 4), "u1")
        for key in ("a", 1.5):
            with self.assertRaisesRegex(TypeError, "integers, slices"):
                made[key]
        for key in (4, (0, -5), (0, 0, 0), (..., ...), [4], [0.5], [True]):
            with self.assertRaises(IndexError):
                made[key]
        with self.assertRaises(ValueError):
            made[0] = [1, 2, 3]
        self.assertRaises(mcomp.OutOfRange, self.grid.array, 3 * K - 7, 1, "i8")
        self.assertRaises(TypeError, self.grid.array, 0, 1, object)
        self.assertRaises(ValueError, self.grid.array, 0, -1)

    def test_without_numpy(self):
        program = ("import sys; sys.modules['numpy'] = None; import mcomp\n"
                   "try: mcomp.Grid(mcomp.Config('g', 4096, ['a:1'])).array(0, 1)\n"
                   "except ImportError as error: print(error)")
        done = subprocess.run([sys.executable, "-c", program], cwd=support.PACKAGE, capture_output=True, text=True, check=True)
        self.assertIn("arrays need numpy", done.stdout)

    def test_an_old_numpy_is_refused(self):
        program = "import numpy; numpy.__version__ = '2.5.3'; import mcomp; mcomp.GridArray"
        done = subprocess.run([sys.executable, "-c", program], cwd=support.PACKAGE, capture_output=True, text=True, check=False)
        self.assertIn("ImportError: arrays need numpy 2.6 or later, not 2.5.3", done.stderr)


if __name__ == "__main__":
    unittest.main()
