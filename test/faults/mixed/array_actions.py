# SPDX-License-Identifier: Apache-2.0
"""Arithmetic that the nodes do on arrays, and snapshots that have to slow it down."""

from __future__ import annotations

import operator
import time
from unittest import mock

import numpy
from admin_actions import verify_past
from data_actions import BATCH
from lib.python_client import mcomp
from mcomp._arrays import reductions
from model import ARRAYS, PAGE, Atomicity, Entries, expect
from numpy.typing import NDArray
from scenario import Scenario, action

WORDS = PAGE // 8  # A row is one page.


def pick_array(run: Scenario) -> str | None:
    """Creates the array if it is missing. Returns None if there is no space for it."""
    name, pages = run.rng.choice(ARRAYS), run.rng.choice([40, 400])
    if not run.model[name]:
        options = {"shape": (pages, WORDS), "dtype": "i8", "alignment": PAGE}
        run.change("create an array", {name: {"pages": pages}}, lambda: run.client.create_region(name, **options))
    return name if run.model[name] else None


def read_rows(entries: Entries, rows: range | list[int]) -> NDArray[numpy.int64]:
    return numpy.frombuffer(b"".join(entries.get(row, bytes(PAGE)) for row in rows), "i8").reshape(-1, WORDS)


def list_pages(rows: range | list[int], values: NDArray[numpy.int64]) -> Entries:
    return {row: words.tobytes() if words.any() else None for row, words in zip(rows, values)}


def add_to_range(run: Scenario, name: str) -> None:
    pages, number = run.model[name]["pages"], run.rng.randint(1, 1000)
    first = run.rng.randrange(pages)
    rows = range(first, min(pages, first + 600))
    view = run.open(name).array()[rows.start : rows.stop]
    updates = {name: list_pages(rows, read_rows(run.model[name], rows) + number)}
    run.change("+=", updates, lambda: operator.iadd(view, number), **BATCH)


@action(5, is_data=True)
def update_array(run: Scenario) -> None:
    if not (name := pick_array(run)):
        return
    run.counts["updates"] += 1
    if run.rng.random() < 0.3:
        add_to_range(run, name)
        return
    pages = run.model[name]["pages"]
    rows = run.rng.sample(range(pages), min(pages, run.rng.choice([1, 30, 300])))
    function = run.rng.choice([numpy.add, numpy.subtract, numpy.multiply, numpy.minimum, numpy.maximum])
    values = numpy.frombuffer(run.rng.randbytes(len(rows) * PAGE), "i8").reshape(-1, WORDS)
    array = run.open(name).array()
    updates = {name: list_pages(rows, function(read_rows(run.model[name], rows), values))}
    run.change(f"{function.__name__}.at", updates, lambda: function.at(array, rows, values), atomicity=Atomicity.BY_KEY)


@action(2, is_data=True)
def reduce_array(run: Scenario) -> None:
    if not (name := pick_array(run)):
        return
    function = run.rng.choice([numpy.sum, numpy.min, numpy.max, numpy.count_nonzero])
    run.log(function.__name__, name)
    with mock.patch.object(reductions, "AT_ONCE_BYTES", 0):  # The nodes would reduce only arrays larger than this grid.
        actual = function(run.open(name).array())
    expect(actual, function(read_rows(run.model[name], range(run.model[name]["pages"]))), f"{function} of {name}")
    run.counts["reductions"] += 1


def take_snapshot(admin: mcomp.Grid) -> mcomp.Error | None:
    try:
        admin.take_snapshot()
    except mcomp.Error as error:
        return error
    return None


@action(3, when=lambda cluster: not cluster.setup.starts_old)
def pace_writer(run: Scenario) -> None:
    """The first attempt at a snapshot must succeed, although a writer changes more than preserve_limit meanwhile."""
    if not (name := pick_array(run)):
        return
    run.cluster.heal()
    with run.cluster.connect(None) as admin:
        array = run.open(name).array()
        start, taking = time.time(), run.background.submit(take_snapshot, admin)
        while not taking.done():
            add_to_range(run, name)
            # The model's bookkeeping is slow, so most writes add nothing.
            run.change("+= 0", {name: {}}, lambda: [operator.iadd(array, 0) for _ in range(20)], **BATCH)
    if error := taking.result():
        if "preserve_limit" in str(error) and not run.was_disturbed(start):
            run.report(f"a snapshot failed beside a writer: {error!r}")
        run.log("  failed:", repr(error))
        return
    run.counts["paced snapshots"] += int(run.cluster.query("snapshot", "status").get("paced_ns", 0)) > 0
    verify_past(run, "newest")
