# SPDX-License-Identifier: Apache-2.0
"""Training and searching a table. Its weights are small integers, so all results are exact."""

from __future__ import annotations

import numpy
from cluster import Cluster
from data_actions import drop
from lib.tables import check_search
from model import TABLE, TABLE_OPTIONS, TABLE_WIDTH, Atomicity, Entries, expect, strip_kind
from numpy.typing import NDArray
from scenario import Scenario, action

IDS = 6000  # enough rows for the table to migrate and split


def supports_tables(cluster: Cluster) -> bool:
    """The last release has no tables, and such a grid may go back to it."""
    return not cluster.setup.starts_old


def read_weights(entries: Entries, ids: list[int]) -> NDArray[numpy.float32]:
    rows = b"".join(entries.get(one, bytes(4 * TABLE_WIDTH)) for one in ids)
    return numpy.frombuffer(rows, "f4").reshape(-1, TABLE_WIDTH)


def draw_rows(run: Scenario, count: int) -> NDArray[numpy.float32]:
    return numpy.random.default_rng(run.rng.getrandbits(32)).integers(1, 10, (count, TABLE_WIDTH)).astype("f4")


def create_table(run: Scenario) -> bool:
    """Creating a table needs all servers."""
    return not run.failure and run.change(
        "create a table", {TABLE: {}}, lambda: run.client.table(strip_kind(TABLE), **TABLE_OPTIONS)
    )


@action(8, is_data=True, when=supports_tables)
def update_table(run: Scenario) -> None:
    rng, old = run.rng, run.model[TABLE]
    if not old and not create_table(run):
        return
    if old and rng.random() < 0.05:
        drop(run, TABLE)
        return
    table, ids = run.open(TABLE), rng.sample(range(-IDS // 2, IDS // 2), rng.choice([1, 100, 2500]))
    weights, values = read_weights(old, ids), draw_rows(run, len(ids))
    what, rows, call = rng.choice(
        [
            ("step", weights - 2 * values, lambda: table.step(ids * 2, numpy.tile(values, (2, 1)))),
            ("add_at", weights + values, lambda: table.add_at(ids, values)),
            ("put", values, lambda: table.put(ids, values)),
            ("remove", None, lambda: table.remove(ids)),
        ]
    )
    changes = dict.fromkeys(ids) if rows is None else {one: row.tobytes() for one, row in zip(ids, rows)}
    run.change(f"table.{what}", {TABLE: changes}, call, atomicity=Atomicity.BY_KEY)
    run.counts["table updates"] += 1


@action(3, is_data=True, when=supports_tables)
def read_table(run: Scenario) -> None:
    if not (entries := run.model[TABLE]):
        return
    run.log("read", TABLE)
    table, ids, stored = run.open(TABLE), run.rng.sample(range(-IDS // 2, IDS // 2), 300), sorted(entries)
    rows, found = table.lookup(ids)
    expect(found.tolist(), [one in entries for one in ids], "which rows of the table are stored")
    numpy.testing.assert_array_equal(rows, read_weights(entries, ids))
    expect(len(table), len(entries), "the length of the table")
    check_search(table, numpy.array(stored), read_weights(entries, stored), draw_rows(run, 2), 10, "dot")
    if not run.failure:
        (summary,) = run.cluster.query("table", "show", strip_kind(TABLE))["fields"]
        expected = [len(stored), TABLE_WIDTH], read_weights(entries, stored).max()
        expect((summary["shape"], float(summary["maximum"])), expected, "the summary of the table")
    run.counts["table reads"] += 1
