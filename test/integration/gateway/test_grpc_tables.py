#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The gRPC methods on tables."""

from lib import case
from lib.gateway import Client, GatewayCase, Status
from lib.grid import Grid
from lib.python_client import mcomp
from lib.snapshots import repeat_if_late
from lib.waiting import PATIENCE_S


class Tables(GatewayCase):
    def test_rows_are_read_and_searched(self) -> None:
        real = self.enterContext(Grid(nodes=2, segment_size="32MiB"))
        client, grid = (
            self.enterContext(Client(real, 0)),
            self.enterContext(mcomp.Grid(real.config, timeout=PATIENCE_S)),
        )
        self.assert_refused(Status.NOT_FOUND, "no such table", client.GetRows, table="t", ids=[1])
        table = grid.table("t", 2)
        table[[-1, 2]] = [[1, 0], [4, 3]]
        rows = client.GetRows(table="t", ids=[2, 7, -1])
        self.assertEqual((rows.width, rows.weights, rows.found), (2, [4, 3, 0, 0, 1, 0], [True, False, True]))
        best = client.SearchRows(table="t", query=[1, 0], limit=5)
        self.assertEqual((best.ids, best.scores), ([2, -1], [4, 1]))
        self.assertEqual(client.SearchRows(table="t", query=[1, 0], limit=1, cosine=True).ids, [-1])
        for options, ids, scores in (
            ({"exclude": {"ids": [2, 7, 2]}}, [-1], [1]),
            ({"among": {"ids": [2, 7]}}, [2], [4]),
            ({"among": {"ids": [2, -1]}, "exclude": {"ids": [2]}}, [-1], [1]),
            ({"among": {}}, [], []),
            ({"exclude": {"ids": range(2, 45002)}}, [-1], [1]),
            ({"exclude": {}}, [2, -1], [4, 1]),
            ({"euclidean": True, "query": [1, -1]}, [-1, 2], [1, 5]),
            ({"query": [0, 0]}, [-1, 2], [0, 0]),
        ):
            best = client.SearchRows(**{"table": "t", "query": [1, 0], "limit": 16384, **options})
            self.assertEqual((best.ids, best.scores), (ids, scores), options)
        for message, options in (
            ("use ids", {"exclude": {"text_ids": ["a"]}}),
            ("only one", {"cosine": True, "euclidean": True}),
            ("16384", {"limit": 16385}),
        ):
            request = {"table": "t", "query": [1, 0], "limit": 1, **options}
            self.assert_refused(Status.INVALID_ARGUMENT, message, client.SearchRows, **request)
        self.assert_refused(Status.INVALID_ARGUMENT, "use ids", client.GetRows, table="t", text_ids=["a"])
        for query, limit in (([1], 1), ([1, float("nan")], 1), ([1, 0], 0), ([1, 0], -1)):
            self.assert_refused(
                Status.INVALID_ARGUMENT, "query|1000|limit", client.SearchRows, table="t", query=query, limit=limit
            )
        self.assert_refused(Status.FAILED_PRECONDITION, "table", client.Get, dictionary="t", key="k")

        for width in (3, 1):  # the gateway's handle is that of the table before
            table.drop()
            table = grid.table("t", width, ids=str)
            table["é"] = 5
            self.assertEqual(client.GetRows(table="t", text_ids=["é"]).weights, [5] * width)
            self.assertEqual(client.SearchRows(table="t", query=[1] * width, limit=2).text_ids, ["é"])
        table[["a", "ab"]] = 1
        self.assertEqual(
            client.SearchRows(table="t", query=[1], limit=2, exclude={"text_ids": ["a"]}).text_ids, ["é", "ab"]
        )
        self.assert_refused(Status.INVALID_ARGUMENT, "NUL", client.GetRows, table="t", text_ids=["a\0"])
        table.drop()
        self.assert_refused(Status.NOT_FOUND, "no such table", client.SearchRows, table="t", query=[1], limit=1)

    def test_a_table_or_the_whole_grid_is_restored(self) -> None:
        real = self.enterContext(Grid(nodes=2, segment_size="16MiB", snapd=True))
        client = self.enterContext(Client(real, 0))
        grid = self.enterContext(mcomp.Grid(real.config, timeout=PATIENCE_S))
        table = grid.table("t", 1)
        table[[1, 2]] = 1
        retrained = grid.table("retrained", 1, optimizer=mcomp.SGD(1))
        name = repeat_if_late(lambda: grid.take_snapshot(label="v1")).name
        table[[1]] = 2
        for fields in ({}, {"tables": []}, {"tables": [{"source": "t"}], "whole_grid": True}):
            self.assert_refused(Status.INVALID_ARGUMENT, "whole_grid", client.RestoreSnapshot, name="v1", **fields)
        self.assert_refused(Status.INVALID_ARGUMENT, "name", client.RestoreSnapshot, whole_grid=True)
        self.assert_refused(Status.NOT_FOUND, "v2", client.RestoreSnapshot, name="v2", whole_grid=True)
        self.assert_refused(Status.INVALID_ARGUMENT, "NUL", client.RestoreSnapshot, name="v\0", whole_grid=True)
        tables = [{"source": "t", "target": "live"}]
        restored = client.RestoreSnapshot(name="v1", tables=tables, weight_type="WEIGHT_TYPE_FLOAT16")
        self.assertEqual((restored.snapshot.name, restored.rows, grid.table("live").dtype), (name, [2], "float16"))
        self.assertEqual([client.GetRows(table=one, ids=[1]).weights for one in ("t", "live")], [[2], [1]])
        tables = [{"source": "retrained", "target": "live"}]  # with another seed and scale
        client.RestoreSnapshot(name="v1", tables=tables, weight_type="WEIGHT_TYPE_FLOAT16")
        self.assertEqual(client.GetRows(table="live", ids=[1]).weights, retrained[1].tolist())
        client.RestoreSnapshot(name=name, whole_grid=True)
        self.assertEqual(client.GetRows(table="t", ids=[1]).weights, [1])
        self.assert_refused(Status.NOT_FOUND, "no such table", client.GetRows, table="live", ids=[1])


if __name__ == "__main__":
    case.main()
