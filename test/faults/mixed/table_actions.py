# SPDX-License-Identifier: Apache-2.0
"""Training, searching and publishing a table, and expiring its rows. Its weights are small integers, so all results are exact."""

from __future__ import annotations

import time

import numpy
from cluster import Cluster
from data_actions import drop
from lib.python_client import mcomp
from lib.tables import check_search
from lib.waiting import idle
from model import (
    PUBLISHED,
    TABLE,
    TABLE_OPTIONS,
    TABLE_WIDTH,
    Atomicity,
    Entries,
    expect,
    expect_state,
    read_entries,
    strip_kind,
)
from numpy.typing import NDArray
from scenario import Scenario, action

IDS = 6000  # enough rows for the table to migrate and split


def stays_new(cluster: Cluster) -> bool:
    """A grid that starts with the last release may go back to it, which can neither publish tables nor expire rows."""
    return not cluster.setup.starts_old


def read_weights(entries: Entries, ids: list[int]) -> NDArray[numpy.float32]:
    rows = b"".join(entries.get(one, bytes(4 * TABLE_WIDTH)) for one in ids)
    return numpy.frombuffer(rows, "f4").reshape(-1, TABLE_WIDTH)


def draw_rows(run: Scenario, count: int) -> NDArray[numpy.float32]:
    return numpy.random.default_rng(run.rng.getrandbits(32)).integers(1, 10, (count, TABLE_WIDTH)).astype("f4")


def create_table(run: Scenario) -> bool:
    """Creating a table needs all servers."""
    if run.failure:
        return False
    run.handles.pop(TABLE, None)  # the handle of a dropped table must not change its successor
    options = TABLE_OPTIONS | {"track_idle": stays_new(run.cluster)}
    return run.change("create a table", {TABLE: {}}, lambda: run.client.table(strip_kind(TABLE), **options))


@action(8, is_data=True)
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


@action(3, is_data=True)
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


@action(4, when=stays_new)
def remove_idle_rows(run: Scenario) -> None:
    """Renews two thirds of the rows after a pause. They must stay, unless the call is so slow that they become idle too."""
    if not (old := run.model[TABLE]):
        return
    table, renewed = run.open(TABLE), run.rng.sample(sorted(old), len(old) * 2 // 3)
    idle(1)
    renewal = time.monotonic()
    if not run.change("renew rows", {TABLE: {}}, lambda: table.add_at(renewed, 0)):
        return
    start, idle_s = time.time(), time.monotonic() - renewal + 0.8
    run.log("remove_idle", idle_s)
    removed = table.remove_idle(idle_s, max_share=1)
    is_late = time.monotonic() - renewal > idle_s - 0.1
    actual = run.read_state([TABLE])[TABLE]
    expected = {one: old[one] for one in renewed if one in actual or not is_late}
    expect_state({TABLE: actual}, {TABLE: expected}, what="after remove_idle()")
    expect(removed, len(old) - len(actual), "the number of idle rows")
    run.model.record(start, run.model.state | {TABLE: actual}, Atomicity.BY_KEY)
    run.counts["removals of idle rows"] += not is_late


@action(2, when=stays_new)
def publish_table(run: Scenario) -> None:
    """A node publishes the table from a label after the training has gone on, and sometimes rolls the table back."""
    if not (saved := run.model[TABLE]):
        return
    name, live = strip_kind(TABLE), strip_kind(PUBLISHED)
    run.cluster.heal()
    run.cluster.retry("snapshot", "now", "--label", "model")
    update_table(run)
    halves = {one: numpy.frombuffer(row, "f4").astype("f2").astype("f4").tobytes() for one, row in saved.items()}
    with run.cluster.connect(None) as admin:
        run.log("publish", TABLE)
        try:
            admin.restore_snapshot("model", tables={name: live}, dtype="float16")
        except mcomp.ResourceExhausted as error:
            run.check_refusal("publishing", run.model.state | {PUBLISHED: saved, "temporary": saved}, [], error)
            return
        expect_state({PUBLISHED: read_entries(run.client, PUBLISHED)}, {PUBLISHED: halves}, what="the published table")
        run.counts["publications"] += 1
        if run.rng.random() < 0.5:
            run.change(
                "roll back",
                {TABLE: dict.fromkeys(run.model[TABLE]) | saved},
                lambda: admin.restore_snapshot("model", tables=[name]),
            )
            expect_state(run.read_state([TABLE]), run.model.state, names=[TABLE], what="after a rollback")
