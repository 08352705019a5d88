#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp array show and table show, and the same values in the API of mcomp web, compared with NumPy."""

import json
import os
import subprocess
import sys
import time
import unittest
import warnings

import numpy as np

from lib import case
from lib.grid import Grid, program, sanitized
from lib.journaled import Journaled
from lib.page import load_array
from lib.python_client import mcomp
from lib.waiting import PATIENCE, PATIENCE_S, idle
from lib.web import Web

SEED = int(os.environ.get("MCOMP_TEST_SEED", "1"))
UNITS = ["Y", "M", "W", "D", "h", "m", "s", "25s", "ms", "us", "ns", "ps", "fs", "as"]
POINT = [("x", "<f4"), ("y", ">i2")]
TYPES = [
    *"? i1 i2 i4 i8 u1 u2 u4 u8 f2 f4 f8 g c8 c16 G >i2 >u8 >f2 >f4 >f8 >c8 S5 U3 >U3 V3 >M8[s]".split(),
    *(f"M8[{unit}]" for unit in UNITS),
    "m8[Y]",
    "m8[25s]",
    "m8[ns]",
    [("id", "<u8"), ("pts", POINT, (3,)), ("at", [("when", "<M8[us]"), ("name", "<U2")]), ("w", "<f8", (2, 2))],
    np.dtype([("flag", "?"), ("size", "<f8")], align=True),
    [("only", "<i4")],
]


def fill(rng: np.random.Generator, array: np.ndarray) -> None:
    """Sets random values, among them the extremes of the type."""
    kind, shape = array.dtype.kind, array.shape
    if array.dtype.names:
        for name in array.dtype.names:
            fill(rng, array[name])
    elif kind == "c":
        fill(rng, array.real)
        fill(rng, array.imag)
    elif kind == "f":
        values = rng.normal(size=shape).round(rng.choice([1, 4, 20])) * 10.0 ** rng.choice([0, 0, 0, 2, -5, 4])
        if array.itemsize > 2 and rng.random() < 0.3:
            values *= 10.0 ** rng.integers(-20, 20, shape)
        special = rng.choice([np.nan, np.inf, -np.inf, 0.0, -0.0], shape)
        array[...] = np.where(rng.random(shape) < 0.15, special, values)
    elif kind in "iu":
        info = np.iinfo(array.dtype)
        edges = np.array([info.min, info.max, info.max - 1, 0, 1], array.dtype.newbyteorder("="))
        values = rng.integers(info.min, info.max, shape, edges.dtype)
        array[...] = np.where(rng.random(shape) < 0.3, rng.choice(edges, shape), values)
    elif kind in "mM":
        limit = 2**62 if np.datetime_data(array.dtype)[0] in ("ns", "ps") else 10**9
        edges = rng.choice([-(2**63), -1, 0, 672], shape)
        ticks = np.where(rng.random(shape) < 0.3, edges, rng.integers(-limit, limit, shape))
        array[...] = ticks.view(array.dtype.newbyteorder("="))
    elif kind == "U":
        array[...] = rng.choice(["", "a", "ä'", "東京", "🚀\"'", "a b"], shape)
    else:
        alphabet = np.frombuffer(b"\0\xff\xc3a'\"\\\n\x1b", "u1")
        data = rng.integers(0, 2, shape) if kind == "b" else rng.choice(alphabet, (*shape, array.itemsize))
        array[...] = data.astype("u1").view(array.dtype).reshape(shape)


def to_texts(value):
    """Converts an array or a scalar as --json does."""
    if isinstance(value, np.ndarray):
        return [to_texts(item) for item in value]
    return {name: to_texts(value[name]) for name in value.dtype.names} if value.dtype.names else str(value)


def list_fields(array: np.ndarray, name: str = "") -> list[tuple[str, np.ndarray]]:
    if not array.dtype.names:
        return [(name, array)]
    return [field for key in array.dtype.names for field in list_fields(array[key], f"{name}.{key}".lstrip("."))]


def random_index(rng: np.random.Generator, shape: tuple[int, ...]) -> tuple[str, tuple]:
    items = []
    for length in shape[: rng.integers(1, len(shape) + 1)]:
        start, stop = (None if rng.random() < 0.6 else int(rng.integers(-length - 2, length + 2)) for _ in range(2))
        is_integer = rng.random() < 0.3
        items.append(
            int(rng.integers(-length, length)) if is_integer else slice(start, stop, rng.choice([1, 1, 2, -1]))
        )
    texts = [f"{i.start}:{i.stop}:{i.step}".replace("None", "") if isinstance(i, slice) else str(i) for i in items]
    return ", ".join(texts), tuple(items)


def tally(mask: np.ndarray) -> tuple[int, list[int] | None]:
    return int(mask.sum()), [int(i) for i in np.unravel_index(mask.argmax(), mask.shape)] if mask.any() else None


class ShowCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(Grid(nodes=2, segment_size="16MiB", snapd=True))
        cls.web = cls.enterClassContext(Web(cls.grid))
        cls.enterClassContext(warnings.catch_warnings(action="ignore"))

    def tearDown(self):
        for region in json.loads(self.grid.mcomp("--json", "region", "list").stdout)["regions"]:
            self.grid.mcomp("region", "drop", region["name"], check=False)

    def check_statistics(self, found: dict, values: np.ndarray, ids: np.ndarray | None = None) -> None:
        kind = values.dtype.kind
        self.assertEqual(found["shape"], list(values.shape))
        if kind in "SUV":
            return
        is_nan = np.isnan(values)
        is_finite = np.isfinite(values)
        is_zero = values.astype("i8") == 0 if kind in "mM" else values == 0
        masks = {"zeros": is_zero}
        masks |= {"nans": is_nan} if kind in "fcmM" else {}
        masks |= {"infinities": np.isinf(values)} if kind in "fc" else {}
        masks |= {"zero_rows": is_zero.reshape(len(values), -1).all(axis=1)} if values.ndim > 1 else {}
        for name, mask in masks.items():
            count, first = tally(mask)
            first = [str(ids[first[0]]), *first[1:]] if first and ids is not None else first
            self.assertEqual((found[name]["count"], found[name]["first"]), (count, first), name)
        finite = np.abs(values[is_finite]) if kind == "c" else values[is_finite]
        for name, function in (("minimum", np.min), ("maximum", np.max)):
            if finite.size == 0:
                self.assertIsNone(found[name])
            elif kind == "c" or (kind == "f" and function(finite) == 0):  # either zero may be the extreme
                np.testing.assert_allclose(float(found[name]), float(function(finite)), rtol=1e-6)
            else:
                self.assertEqual(found[name], str(function(finite)))
        if finite.size and kind not in "mM":
            real = finite.astype("f8")
            self.assertAlmostEqual(float(found["mean"]), real.mean(), delta=1e-6 * np.abs(real).mean())

    def check_picture(self, found: dict, values: np.ndarray) -> None:
        if values.dtype.kind not in "fiu":
            return
        picture, table = found["picture"], values.astype("f8").reshape(len(values), -1)
        is_finite = np.isfinite(table)

        def by_cell(cells: np.ndarray) -> np.ndarray:
            bands = np.add.reduceat(cells, range(0, cells.shape[0], picture["cell_rows"]))
            return np.add.reduceat(bands, range(0, cells.shape[1], picture["cell_columns"]), axis=1).ravel()

        means = by_cell(np.where(is_finite, table, 0)) / by_cell(is_finite.astype(int))
        spread = np.nanmax(means) - np.nanmin(means)
        if spread > 0:
            shades = np.nan_to_num((means - np.nanmin(means)) / spread * 239, nan=-1)
            np.testing.assert_allclose(picture["shades"], shades, atol=0.51)
        special = by_cell((~is_finite).astype(int))
        self.assertEqual(
            {cell: nans + infinities for cell, nans, infinities, _ in picture["marks"]},
            {cell: special[cell] for cell in special.nonzero()[0]},
        )
        if is_finite.any():
            counts, _ = np.histogram(table[is_finite], found["histogram"]["edges"])
            self.assertEqual(found["histogram"]["counts"], counts.tolist())
            self.assertEqual(counts.sum(), is_finite.sum())


class Arrays(ShowCase):
    def load(self, array, name="a"):
        self.grid.mcomp("region", "drop", name, check=False)
        load_array(self.grid, name, array)

    def show(self, *arguments):
        return self.grid.mcomp("array", "show", *arguments).stdout.decode()

    def check_summary(self, array: np.ndarray, *options: str) -> dict:
        summary = json.loads(self.show("--json", "a", *options))
        fields = list_fields(array)
        self.assertEqual([found["field"] for found in summary["fields"]], [name for name, _ in fields])
        for number, (_, values) in enumerate(fields):
            self.check_statistics(summary["fields"][number], values)
            if not options:
                found = self.web.json("summary", name="a", field=number)["fields"][number]
                self.check_statistics(found, values)
                self.check_picture(found, values)
        return summary

    def check_page(self, array: np.ndarray) -> None:
        if array.dtype.names:
            fields = [values.reshape(array.size, -1) for _, values in list_fields(array)]
            table = [[str(value) for values in fields for value in values[row]] for row in range(min(16, array.size))]
        else:
            table = to_texts(array.reshape(-1, array.shape[-1] if array.ndim > 1 else 1)[:16, :16])
        for column in range(0, len(table[0]), 8):
            index = ", ".join(["0"] * (array.ndim - (not array.dtype.names)) + [str(column)])
            rows = self.web.json("elements", name="a", index=index)["rows"]
            self.assertEqual([row["cells"] for row in rows], [row[column : column + 8] for row in table])

    def test_every_type_is_shown_as_numpy_shows_it(self):
        rng = np.random.default_rng(SEED)
        for dtype in TYPES * case.scale(4):
            array = np.zeros([(30,), (7, 11), (3, 2, 5), (130, 9)][rng.integers(4)], dtype)
            fill(rng, array)
            text, index = random_index(rng, array.shape)
            with self.subTest(dtype=dtype, shape=array.shape, index=text):
                self.load(array)
                self.assertEqual(self.show("a[...]"), f"{array}\n")
                self.assertEqual(self.show(f"a[{text}]"), f"{array[index]!s}\n")
                elements = json.loads(self.show("--json", f"a[{text}]"))["elements"]
                self.assertEqual(elements, to_texts(array[index]) if array[index].size else [])
                self.check_summary(array)
                self.check_page(array)

    def test_nodes_compute_the_summary_of_any_shape(self):
        """Each array spans both nodes. Few blocks have anything special, so that the nodes reduce the others."""
        rng = np.random.default_rng(SEED)
        cases = [
            ("f4", (35001, 130)),
            ("i8", (3, 750001)),
            ("f8", (2250001,)),
            ("f2", (1100, 8201)),
            ("u2", (3000001, 3)),
        ]
        for dtype, shape in cases[: case.scale(len(cases), 3)]:
            with self.subTest(dtype=dtype, shape=shape):
                array = (rng.random(shape, "f4") * 1000 + 1).astype(dtype)
                array[len(array) // 3 : len(array) // 2] = 0
                array[rng.integers(len(array), size=1 + len(array) // 50)] = 0
                places = rng.integers(array.size, size=6)
                array.flat[places] = (
                    [np.nan, np.nan, np.inf, -np.inf, -0.0, -5] if dtype[0] == "f" else np.iinfo(dtype).max
                )
                self.load(array)
                self.assertEqual(self.check_summary(array)["nodes"], [0, 1])

    def test_a_plain_array_is_not_read(self):
        def count_sent_bytes() -> int:
            with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as client:
                return sum(client.status(node).bytes_out for node in range(2))

        self.load(np.ones((30000, 128), "f4"))
        before = count_sent_bytes()
        self.assertEqual(self.web.json("summary", name="a")["fields"][0]["mean"], "1.0")
        self.assertIn("mean        1.0\n", self.show("a"))
        self.assertLess(count_sent_bytes() - before, 30000 * 128 * 4 // 4)

    def test_the_notation_changes_where_numpy_changes_it(self):
        for dtype in ("f2", "f4", "f8"):
            array = np.array([[999, 999], [1e3, 1e3], [1e6, 1e6], [1e-4, 1e-4], [0.01, 10], [0.3, 300]], dtype)
            self.load(array)
            self.assertEqual([self.show(f"a[{row}]") for row in range(6)], [f"{row}\n" for row in array])
            self.assertEqual(json.loads(self.show("--json", "a[:]"))["elements"], to_texts(array))

    def test_the_mean_has_no_false_digits(self):
        for array, mean in (
            (np.arange(1799406690123, 1799406690126), "1799406690124.0"),
            (np.array([1, 1799406690123 * 2]), "1.79940669e+12"),
            (np.array([1, 3598813380]), "1799406690"),
            (np.array([0, 0, 1.0]), "0.3333333333"),
            (np.array([1.5e308, 1.7e308]), "1.6e+308"),
            (np.array([1, "1e4000"], "g"), "5e+3999"),
            (np.tile(np.array([2, 1, 255, 3], "u1"), 100000).view("?"), "1.0"),
        ):
            self.load(array)
            self.assertIn(f"mean        {mean}\n", self.show("a"))
            (found,) = self.web.json("summary", name="a")["fields"]
            self.assertEqual(found["mean"], mean)
        self.assertEqual(found["histogram"]["counts"], [400000])

    def test_one_column_has_zero_rows_and_a_nan_may_be_infinite(self):
        for array in (np.arange(-50000, 50000).reshape(-1, 1), np.array([1, complex(np.nan, np.inf)])):
            self.load(array)
            self.check_summary(array)

    def test_bfloat16(self):
        self.grid.mcomp("region", "create", "brain", "--type", "<V2", "--shape", "3")
        self.grid.mcomp("write", "brain", "--hex", "c03f 0080 c07f")
        self.assertEqual(self.show("brain[:]"), "[ 1.5 -0.   nan]\n")
        self.assertRegex(self.show("brain"), r"bfloat16\n(.*\n)*NaNs +1, the first at \[2\]\n")

    def test_snapshots_have_the_old_elements(self):
        array = np.zeros((40, 3), [("id", "<i8"), ("w", "<f4", (2,))])
        fill(np.random.default_rng(SEED), array)
        self.load(array)
        name = json.loads(self.grid.mcomp("--json", "snapshot", "now", "--label", "best").stdout)["file"]
        self.grid.mcomp("snapshot", "fetch", name, self.grid.path("copy.mcsnap"))
        self.load(np.zeros(3))
        for snapshot in (name, "best", "newest", self.grid.path("copy.mcsnap")):
            self.check_summary(array, "--snapshot", snapshot)
            self.assertEqual(self.show("-s", snapshot, "a[3:5]"), f"{array[3:5]}\n")
        self.assertIn(name, self.grid.mcomp("array", "show", "-s", "newest", "a").stderr.decode())
        self.assertEqual(json.loads(self.show("--json", "-s", "best", "a"))["snapshot"], name)
        self.check_statistics(self.web.json("summary", name="a", at=name)["fields"][0], array["id"])

    def test_a_time_that_the_journal_covers(self):
        with Journaled(segment_size="4MiB", snapd=True) as grid:
            load_array(grid, "a", np.array([1.5, np.nan]))
            idle(0.3)
            then = time.time()
            idle(0.3)
            load_array(grid, "a", np.zeros(2))
            self.assertEqual(grid.mcomp("array", "show", "-s", f"@{then:.3f}", "a[:]").stdout, b"[1.5 nan]\n")

    def test_mistakes_are_explained(self):
        self.load(np.zeros((2000, 600), "u1"))
        self.load(np.ones(2), "layer[0]")
        self.grid.mcomp("region", "create", "plain", "4KiB")
        self.assertIn("shape       (2,)\n", self.show("layer[0][]"))
        for argument, text in (
            ("a[1,000]", "without separators"),
            ("a[2000]", "use 0 to 1999"),
            ("a[99999999999999999999999]", "use 0 to 1999"),
            ("a[1, 2, 3]", "at most 2"),
            ("a[::0]", "cannot be 0"),
            ("a[1:2:3:4]", "not a valid index"),
            ("a[..., ...]", "not a valid index"),
            ("a[1][2]", "write [1, 2] instead"),
            ("a[[1,2]]", "not a valid index"),
            ("a[:]", "mcomp save --npy"),
            ("plain", "is no array"),
            ("nothing[1]", "no region"),
        ):
            done = self.grid.mcomp("--json", "array", "show", argument, check=False)
            self.assertEqual(done.returncode, 1, argument)
            self.assertIn(text, json.loads(done.stdout)["error"]["text"])


class Tables(ShowCase):
    def setUp(self):
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S))

    def show(self, *arguments):
        return self.grid.mcomp("table", "show", *arguments).stdout.decode()

    def check_table(self, name: str, ids: np.ndarray, rows: np.ndarray, snapshot: str | None = None) -> None:
        """Compares the command and the page with the rows of the sorted ids."""
        options = ["-s", snapshot] if snapshot else []
        source = {"name": f"dict/{name}", "table": 1} | ({"at": snapshot} if snapshot else {})
        summary = json.loads(self.show("--json", name, *options))
        self.assertEqual((summary["name"], summary["nodes"]), (name, [0, 1]))
        self.check_statistics(summary["fields"][0], rows, ids)
        (found,) = self.web.json("summary", **source)["fields"]
        self.check_statistics(found, rows, ids)
        self.check_picture(found, rows)
        size = found["picture"]["cell_rows"]
        self.assertEqual(
            found["picture"]["ranges"], [[str(ids[i]), len(ids[i : i + size])] for i in range(0, len(ids), size)]
        )
        for band, count, (first, _) in found["picture"]["bands"]:
            zeros = ids[band * size :][:size][~rows[band * size :][:size].any(axis=1)]
            self.assertEqual((count, first), (len(zeros), str(zeros[0])))
        for row in (0, len(ids) // 2, len(ids) - 1):
            index = json.dumps(ids[row].item())
            self.assertEqual(self.show(f"{name}[{index}]", *options), f"{rows[row]}\n")
            page = self.web.json("elements", index=f"{index}, -2", **source)["rows"]
            self.assertEqual([one["index"] for one in page], to_texts(ids[row : row + 16]))
            self.assertEqual([one["cells"] for one in page], to_texts(rows[row : row + 16, -2:]))
        self.assertEqual(self.show(f"{name}[:, :2]", *options).split("\n", 1)[1], f"{rows[:, :2]}\n")

    def test_tables_are_shown_by_id_now_and_in_the_past(self):
        rng, tables = np.random.default_rng(SEED), []
        texts = np.array(["7", "a", "a b", "a, b[0]", 'a"', "ab", "z:", "é", "🚀"])
        for name, ids, width, options in (
            ("signed", np.arange(-15000, 15000) * 2**40, 64, {}),
            ("wide", np.array([0, 5, 2**63, 2**64 - 1], "u8"), 1500, {"ids": "uint64", "optimizer": mcomp.Adam()}),
            ("köln users", np.sort(texts), 3, {"ids": str, "dtype": "float16"}),
            ("brain", np.arange(40), 2100, {"dtype": "bfloat16"}),
        ):
            table, rows = self.client.table(name, width, **options), rng.standard_normal((len(ids), width), "f4")
            rows[len(ids) // 3 : len(ids) // 2] = rows[0, 1] = 0
            table[ids] = rows
            tables.append((table, name, ids, table[ids]))
        snapshot = json.loads(self.grid.mcomp("--json", "snapshot", "now").stdout)["file"]
        for table, name, ids, rows in tables:
            with self.subTest(name):
                self.check_table(name, ids, rows)
                table.drop()
                self.check_table(name, ids, rows, snapshot)

    def test_a_large_table_has_bands_of_about_equal_size(self):
        ids = np.array([f"{number:05}" for number in range(30000)])
        table = self.client.table("t", 1, ids=str)
        self.addCleanup(table.drop)
        table[ids] = np.arange(30000).reshape(-1, 1)
        picture = self.web.json("summary", name="dict/t", table=1)["fields"][0]["picture"]
        starts, counts = zip(*picture["ranges"])
        self.assertEqual(np.diff([*map(int, starts), 30000]).tolist(), list(counts))
        self.assertLess(max(counts), 3 * picture["cell_rows"])
        self.assertEqual(picture["shades"], sorted(picture["shades"]))

    def test_ranges_and_missing_ids(self):
        table = self.client.table("t", 2)
        self.client.dict("d")["key"] = 1
        self.assertIn("shape       (0, 2)\n", self.show("t"))
        self.assertNotIn("picture", self.web.json("summary", name="dict/t", table=1)["fields"][0])
        self.assertEqual(self.web.json("elements", name="dict/t", table=1)["problem"], "no row is stored")
        table[np.arange(0, 200000, 100)] = np.arange(4000).reshape(-1, 2)
        self.assertRegex(self.show("t"), r"zeros +1, the first at \[0, 0\]\n")
        self.assertEqual(self.show("t[50:300, 1]"), "ids [100 200]\n[3. 5.]\n")
        self.assertRegex(self.show("t[1:]"), r"^ids \[100 200 300 \.\.\. 199700 199800 199900\]\n")
        found = json.loads(self.show("--json", "t[:101]"))
        self.assertEqual((found["row_ids"], found["elements"]), (["0", "100"], [["0.0", "1.0"], ["2.0", "3.0"]]))
        page = self.web.json("elements", name="dict/t", table=1, index="149950")
        self.assertEqual((page["problem"], page["next_id"], "rows" in page), ("this id is not stored", "150000", False))
        page = self.web.json("elements", name="dict/t", table=1, index="149950:")
        self.assertEqual(page["row_ids"], {"1484": "148400", "1500": "150000", "1516": "151600"})
        self.grid.mcomp("snapshot", "now")
        for options in ([], ["-s", "newest"]):
            self.assertIn(b"mcomp table show", self.grid.mcomp("array", "show", "t", *options, check=False).stderr)
            for argument, text in (
                ("t[1]", "no row with this id"),
                ("t[ana]", "id of type int64"),
                ("t[9223372036854775808]", "id of type int64"),
                ("t[0, 2]", "from 0 to 1"),
                ("d", "table" if options else "dictionary"),
                ("nothing", "no table"),
            ):
                done = self.grid.mcomp("--json", "table", "show", argument, *options, check=False)
                self.assertEqual(done.returncode, 1, argument)
                self.assertIn(text, json.loads(done.stdout)["error"]["text"])


class Memory(unittest.TestCase):
    def summarize(self, grid: Grid, kind: str, *options: str) -> str:
        return self.run_measured(grid, kind, "show", "a", *options)

    def run_measured(self, grid: Grid, *arguments: str) -> str:
        """Returns a command's output, and checks its peak memory."""
        # A child inherits the peak of the process that forks it, so a small one must do that.
        script = "import os, sys; print(os.wait4(os.spawnv(os.P_NOWAIT, sys.argv[1], sys.argv[1:]), 0)[2].ru_maxrss)"
        command = [program("mcomp"), "-c", grid.config, "--timeout", PATIENCE, *arguments]
        output = subprocess.check_output([sys.executable, "-c", script, *command], text=True)
        peak_kib = int(output.split()[-1])
        print(*arguments, f"took {peak_kib} KiB")
        if not sanitized():
            self.assertLess(peak_kib, 64 << 10)
        return output

    @case.only_in_full_runs
    def test_a_narrow_table_needs_little_memory(self):
        """Its ids alone have more than 64 MiB."""
        count = 80000
        with Grid(nodes=2, segment_size="128MiB", snapd=True) as grid:
            with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
                client.table("a", 1, ids=str)[[f"{number:01000}" for number in range(count)]] = 1
            self.assertIn(f"shape       ({count}, 1)\n", self.summarize(grid, "table"))
            self.run_measured(grid, "table", "show", "a[:]")

    @case.only_in_full_runs
    def test_a_table_of_1_gib_needs_little_memory(self):
        with Grid(nodes=2, segment_size="2GiB", snapd=True) as grid:
            with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
                table = client.table("a", 128)
                for ids in np.arange(1 << 21).reshape(64, -1):
                    table[ids] = np.ones((len(ids), 128), "f4")
            grid.mcomp("snapshot", "now")
            for options in ([], ["-s", "newest"]):  # the table has been split many times
                self.assertIn("shape       (2097152, 128)\n", self.summarize(grid, "table", *options))

    def test_a_large_array_of_nans_needs_little_memory(self):
        """1 GiB in a full run. No node can reduce such an array, so the command reads all of it."""
        mebibytes = 96 if case.is_short_run() else 1024
        with Grid(nodes=2, segment_size=f"{mebibytes // 2 + 16}MiB") as grid:
            with mcomp.Grid(grid.config, timeout=PATIENCE_S) as client:
                array = client.create_region("a", shape=(mebibytes * 2048, 128), dtype="f4").array()
                for row in range(0, len(array), 32768):
                    array[row : row + 32768] = np.nan
            output = self.summarize(grid, "array")
        self.assertIn(f"NaNs        {mebibytes << 18}, the first at [0, 0]\n", output)


if __name__ == "__main__":
    case.main()
