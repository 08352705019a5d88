#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Searches of tables through Python, libmcomp and the protocol. MCOMP_TEST_SEED repeats a run."""

import asyncio
import ctypes
import os
import unittest
from unittest import mock

import numpy as np
from numpy.testing import assert_allclose, assert_array_equal

from lib import c_client, case
from lib.grid import Grid, sanitized
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S
from lib.wire import Connection

SEED = int(os.environ.get("MCOMP_TEST_SEED") or 1)
METRICS = "dot", "cosine", "euclidean"  # in the order of enum mcomp_metric
POOLS = {
    "int64": np.array([-(2**63), 2**63 - 1, *range(-1500, 1500)]),
    "uint64": np.array([0, 2**64 - 1, *range(2**63 - 1500, 2**63 + 1500)], "u8"),
    "str": np.array(["é" * 500, " ", "\uffff", "\U00010000", *(f"w{number}" for number in range(2998))], object),
}


class Match(ctypes.Structure):
    _fields_ = ("id", ctypes.c_int64), ("text_id", ctypes.c_char_p), ("score", ctypes.c_float)


class IdList(ctypes.Structure):
    _fields_ = ("ids", ctypes.c_void_p), ("text_ids", ctypes.c_void_p), ("count", ctypes.c_size_t)


def compute_scores(weights, queries, metric):
    weights, queries = np.asarray(weights, "f8"), np.asarray(queries, "f8")
    if metric == "euclidean":
        return np.array([np.linalg.norm(weights - query, axis=1) for query in queries])
    if metric == "cosine":
        weights, queries = (
            one / np.maximum(np.linalg.norm(one, axis=1), 1e-300)[:, None] for one in (weights, queries)
        )
    return queries @ weights.T


class SearchCase(unittest.TestCase):
    NODES, SERVER = 2, ""

    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(Grid(nodes=cls.NODES, segment_size="64MiB", server=cls.SERVER))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))

    def setUp(self):
        self.random = np.random.default_rng(SEED)

    def create(self, ids, weights, /, **options):
        table = self.grid.table("t", np.shape(weights)[-1], **options)
        self.addCleanup(table.drop)
        table[ids] = weights
        return table

    def list_searches(self, table):
        """Returns the table's top_k(), and if possible a function that does the same through libmcomp."""
        if sanitized():  # Python cannot load a library that was built with a sanitizer
            return [table.top_k]
        client, handle, end = c_client.Client(self.real), ctypes.c_void_p(), (c_client.LONG_TIMEOUT_MS, None)
        self.addCleanup(client.library.mcomp_close, client.handle)
        self.assertEqual(client.library.mcomp_table_open(client.handle, b"t", ctypes.byref(handle), *end), 0)
        self.addCleanup(client.library.mcomp_table_close, handle)

        def convert(ids):
            if ids is None:
                return None
            array = (
                (ctypes.c_char_p * len(ids))(*(one.encode() for one in ids))
                if table.id_type == "str"
                else (ctypes.c_uint64 * len(ids)).from_buffer_copy(np.array(ids, table.id_type))
            )
            listed = IdList(*[ctypes.cast(array, ctypes.c_void_p)] * 2, len(ids))
            return ctypes.byref(listed)

        def search_in_c(queries, k, metric="dot", exclude=None, among=None):
            queries, matches, count = np.array(queries, "f4"), ctypes.POINTER(Match)(), ctypes.c_size_t()
            arguments = queries.ctypes, ctypes.c_size_t(len(queries)), k, METRICS.index(metric)
            status = client.library.mcomp_table_top_k_filtered(
                handle, *arguments, convert(exclude), convert(among), ctypes.byref(matches), ctypes.byref(count), *end
            )
            if status == c_client.INVALID_ARGUMENT:
                raise mcomp.InvalidArgument("from libmcomp")
            self.assertEqual(status, 0)
            found = matches[: len(queries) * count.value]
            if table.id_type == "str":
                ids = np.array([match.text_id.decode() for match in found], object)
            else:
                ids = np.array([match.id for match in found], "i8").view(table.id_type)
            scores = np.array([match.score for match in found], "f4")
            ctypes.CDLL(None).free(matches)
            return ids.reshape(len(queries), count.value), scores.reshape(len(queries), count.value)

        return [table.top_k, search_in_c]

    def check(self, search, ids, weights, queries, k, **options):
        """Compares a search with NumPy's. `ids` are sorted. Dot products and squares must be exact in float32."""
        found, scores = search(queries, k, **options)
        metric, exclude, among = options.get("metric", "dot"), options.get("exclude"), options.get("among")
        allowed = {*(ids if among is None else np.asarray(among)).tolist()}
        allowed -= {*([] if exclude is None else np.asarray(exclude).tolist())}
        kept = np.array([one in allowed for one in ids.tolist()], bool)
        ids, expected = ids[kept], compute_scores(weights[kept], queries, metric)
        ranks = np.argsort(expected if metric == "euclidean" else -expected, 1, kind="stable")[:, :k]
        assert_allclose(scores, np.take_along_axis(expected, ranks, 1), rtol=1e-5, atol=1e-6)
        if metric != "cosine":
            assert_array_equal(found, ids[ranks])
            return
        # Rounding may separate equal cosines of different rows.
        self.assertLessEqual({*found.ravel().tolist()}, allowed)
        assert_allclose(np.take_along_axis(expected, ids.searchsorted(found), 1), scores, atol=1e-5)
        self.assertTrue(((scores[:, 1:] < scores[:, :-1]) | (found[:, 1:] > found[:, :-1])).all())

    def draw(self, *shape):
        """Returns small integers, which give many equal scores."""
        return self.random.integers(-2, 3, shape).astype("f4")

    def check_random_searches(self, id_type, width, dtype, k_choices):
        pool = POOLS[id_type]
        ids = np.sort(self.random.permutation(pool)[: 2000 if width < 100 else 150])
        weights = self.draw(len(ids), width)
        searches = self.list_searches(self.create(ids, weights, ids=id_type, dtype=dtype))
        for _ in range(case.scale(40, 6)):
            queries, k = self.draw(self.random.choice([1, 3, 9, 40]), width), int(self.random.choice(k_choices))
            options = {"metric": METRICS[self.random.integers(3)]}
            for name in "exclude", "among":
                if self.random.random() < 0.6:  # with repeated ids, and ids that have no row
                    options[name] = self.random.choice(pool, self.random.choice([0, 1, 40, 4000]))
            for search in searches:
                with self.subTest(seed=SEED, ids=id_type, width=width, search=search.__name__, k=k, options=options):
                    self.check(search, ids, weights, queries, k, **options)
        self.doCleanups()


class Results(SearchCase):
    def test_random_searches_match_numpy(self):
        for width, dtype in (1, "float32"), (19, "float16"), (40, "float32"), (1030, "float32"), (2050, "bfloat16"):
            for id_type in self.random.permutation([*POOLS]).tolist()[: 3 if width == 40 else 1]:
                self.check_random_searches(id_type, width, dtype, [1, 7, 100, 1000 if id_type == "str" else 1500])

    def test_the_most_results_and_long_lists(self):
        ids, weights, queries = np.arange(-10000, 10000), self.draw(20000, 2), self.draw(2, 2)
        odd = np.arange(-150_001, 150_000, 2)  # more than one request lists
        for search in self.list_searches(self.create(ids, weights)):
            self.check(search, ids, weights, queries, 16384)
            self.check(search, ids, weights, queries, 16384, exclude=odd)
            self.check(search, ids, weights, queries, 16384, among=odd)
            self.assertRaises(mcomp.InvalidArgument, search, queries, 16385)
            self.assertRaises(mcomp.InvalidArgument, search, queries, 1, exclude=np.arange(1_000_001))

    def test_pages_of_equal_rows_do_not_overlap(self):
        weights = np.tile(self.random.standard_normal((400, 33)), (3, 1))
        table, queries = self.create(np.arange(1200), weights), self.random.standard_normal((9, 33))
        for metric in METRICS:
            for some in queries[:1], queries:
                ids = table.top_k(some, 9, metric=metric)[0]
                assert_array_equal(ids, (ids[:, ::3, None] % 400 + [0, 400, 800]).reshape(-1, 9))
                assert_array_equal(table.top_k(some, 4, metric=metric)[0], ids[:, :4])

    def test_distances_in_a_cluster_far_from_zero(self):
        weights = (1e4 + self.random.standard_normal((500, 32))).astype("f4")
        table = self.create(np.arange(500), weights)
        for queries in weights[:1], weights[:9]:
            ids, distances = table.top_k(queries, 20, metric="euclidean")
            expected = compute_scores(weights, queries, "euclidean")
            assert_allclose(distances, np.sort(expected)[:, :20], rtol=1e-5)
            assert_array_equal(ids[:, 0], range(len(queries)))
            self.assertFalse(np.signbit(distances).any())

    def test_sums_that_leave_the_range_of_float32(self):
        big = 2.0**127
        weights = np.zeros((5, 64), "f4")
        weights[0], weights[1], weights[2, 0], weights[3] = np.repeat([-big, big], 32), 2.0**-140, -1, 2.0**-80
        weights[0, 0] /= 2
        table = self.create(np.arange(5), weights)
        for metric in METRICS:
            for count, value in (1, 1), (9, 1), (1, 0), (9, 2.0**-82):
                with self.subTest(metric=metric, count=count, value=value), np.errstate(over="ignore"):
                    queries = np.full((count, 64), value, "f4")
                    ids, scores = table.top_k(queries, 5, metric=metric)
                    expected = compute_scores(weights, queries, metric).astype("f4")
                    assert_allclose(scores, np.take_along_axis(expected, ids, 1), rtol=1e-5)
        self.assertEqual(table.top_k(np.ones(64), 1)[0], [0])

    def test_kinds_of_lists(self):
        table = self.create([1, 2, 3], [[1], [2], [3]])
        for seen in {3, 9}, [3], (3,), 3, np.array([3], "u1"), {3: "clicked"}, iter([3]), range(3, 5):
            self.assertEqual(table.top_k([1], 5, exclude=seen)[0].tolist(), [2, 1])
        self.assertEqual([one.shape for one in table.top_k([[1], [2]], 5, among=set())], [(2, 0)] * 2)
        self.assertRaisesRegex(mcomp.InvalidArgument, "share one list", table.top_k, [[1], [2]], 1, exclude=[[1], [2]])
        self.assertRaises(TypeError, table.top_k, [1], 1, among=np.array([True, False, True]))

        async def search():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                return await (await grid.table("t")).top_k([0], 5, metric="euclidean", exclude=[1], among=[1, 3])

        self.assertEqual([one.tolist() for one in asyncio.run(search())], [[3], [3]])

    def test_text_ids_have_fewer_results(self):
        table = self.create(["ab", "a", "b"], [[1], [1], [1]], ids=str)
        self.assertEqual(table.top_k([1], 1000, exclude="ab")[0].tolist(), ["a", "b"])
        for search in self.list_searches(table):
            self.assertRaises(mcomp.InvalidArgument, search, [[1]], 1001)
            self.assertRaises(mcomp.InvalidArgument, search, [[1]], 1, among=[""])

    def test_a_search_starts_again_in_a_table_that_replaces_it(self):
        table, results = self.create(np.arange(100), np.ones((100, 1))), []
        ask = table._parts.ask

        def ask_and_replace(*arguments):
            results.append((yield from ask(*arguments)))
            if len(results) == 1:  # between two groups of queries
                self.grid.table("t").drop()
                self.grid.table("t", 1)[np.arange(100)] = 2
            return results[-1]

        with mock.patch.object(table._parts, "ask", ask_and_replace):
            assert_array_equal(table.top_k(np.ones((300, 1)), 5)[1], np.full((300, 5), 2))


class SmallMessages(SearchCase):
    SERVER = 'max_message = "256KiB"'

    def test_lists_are_divided_among_requests(self):
        self.check_random_searches("str", 3, "float32", [1, 10])


class Requests(SearchCase):
    NODES = 1

    def send(self, table, kind, **fields):
        """Sends a search to the only part of a table, and returns the response."""
        part = table._parts.layout.parts[0]
        whole = {"part": {"address": part.address, "length": part.length, "id": part.id}, "hash_last": 2**32 - 1}
        with Connection(self.real.port()) as node:
            return node.call(kind, slice=whole, k=1, **fields)

    def test_costly_values_are_searched_in_short_requests(self):
        # Every sum overflows midway, so each score is computed again in double precision.
        ids, weights = np.arange(2400), np.tile(np.repeat([4, -4], 500).astype("f4"), (2400, 1))
        weights[:, -1] += self.random.permutation(2400) / 4096
        queries = np.full((256, 1000), 2.0**127, "f4")
        table = self.create(ids, weights, size="24MiB")
        for fields in {}, {"among": ids.tobytes()}:
            response = self.send(table, "table_search_extended", queries=queries.tobytes(), **fields)
            self.assertGreater(response["table_search_extended"].get("cursor", 0), 0)
        for search, among in zip(self.list_searches(table) * 2, (None, ids, ids, None)[: case.scale(4, 2)]):
            self.check(search, ids, weights, queries[: 64 if sanitized() else 128], 128, among=among)

    def test_invalid_requests(self):
        table, one = self.create([1], [[1]]), bytes(8)
        for kind, fields, message in (
            ("table_search", {"euclidean": True}, "need table_search_extended"),
            ("table_search", {"exclude": one}, "need table_search_extended"),
            ("table_search_extended", {"euclidean": True, "cosine": True}, "one metric"),
            ("table_search_extended", {"exclude": one, "among": one}, "only one of"),
            ("table_search_extended", {"among": bytes(9)}, "8 bytes each"),
            ("table_search_extended", {"exclude": one * 65537}, "up to 65536"),
        ):
            self.assertIn(message, self.send(table, kind, queries=bytes(4), **fields)["message"])

    def test_only_plain_searches_use_the_request_of_earlier_releases(self):
        table = self.create([1, 2], [[1], [2]])
        for k, options, kind in (
            (1000, {"metric": "cosine", "exclude": []}, 92),
            (1001, {}, 89),
            (1, {"metric": "euclidean"}, 89),
            (1, {"exclude": [1]}, 89),
            (1, {"among": [1]}, 89),
        ):
            with mock.patch.object(table._parts, "ask", wraps=table._parts.ask) as ask:
                table.top_k([1], k, **options)
            self.assertEqual({question.kind for call in ask.call_args_list for question in call.args[0]}, {kind})


if __name__ == "__main__":
    case.main()
