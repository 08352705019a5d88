# SPDX-License-Identifier: Apache-2.0
"""Arithmetic that the nodes do on arrays, and snapshots that have to slow it down."""

from __future__ import annotations

import operator
import os
import time
from typing import IO, Any
from unittest import mock

import numpy
from admin_actions import verify_past
from data_actions import BATCH
from lib.python_client import mcomp
from mcomp._arrays import reductions
from mcomp._conn import local_memory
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


def add_to_range(run: Scenario, name: str, first: int | None = None) -> None:
    pages, number = run.model[name]["pages"], run.rng.randint(1, 1000)
    first = run.rng.randrange(pages) if first is None else first
    rows = range(first, min(pages, first + 600))
    view = run.open(name).array()[rows.start : rows.stop]
    updates = {name: list_pages(rows, read_rows(run.model[name], rows) + number)}
    run.change("+=", updates, lambda: operator.iadd(view, number), **BATCH)


def add_zeros(run: Scenario, name: str) -> None:
    """Keeps the servers busy with long changes. They add nothing, because the model's bookkeeping is slow."""
    array = run.open(name).array()
    run.change("+= 0", {name: {}}, lambda: [operator.iadd(array, 0) for _ in range(20)], **BATCH)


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


def pick_index(run: Scenario, pages: int) -> tuple[Any, ...]:
    """Returns an index of a column, a tile, a strided box or single rows."""
    rng, first = run.rng, run.rng.randrange(pages)
    rows = slice(first, first + rng.choice([1, 20, 600]), rng.choice([1, 1, 2, 7]))
    left, column = rng.randrange(WORDS // 2), rng.randrange(WORDS)
    columns = slice(left, left + rng.choice([1, 8, WORDS]), rng.choice([1, 1, 3]))
    listed = rng.sample(range(pages), min(pages, 30))
    return rng.choice([(rows, columns), (rows, columns), (slice(None), column), (first, column), (rows,), (listed,)])


@action(6, is_data=True)
def update_strided(run: Scenario) -> None:
    """Runs `a[index] = x`, or an in-place operator such as `a[index] ^= x`."""
    if not (name := pick_array(run)):
        return
    rng, pages = run.rng, run.model[name]["pages"]
    index, expected = pick_index(run, pages), read_rows(run.model[name], range(pages)).copy()
    function = rng.choice(
        [None, operator.iadd, operator.isub, operator.imul, operator.iand, operator.ior, operator.ixor]
    )
    shape = rng.choice([(), numpy.shape(expected[index])])
    operand = numpy.random.default_rng(rng.getrandbits(32)).integers(-(2**40), 2**40, shape or None)

    def update(array: Any) -> None:
        with numpy.errstate(over="ignore"):
            array[index] = function(array[index], operand) if function else operand

    update(expected)
    rows, array = numpy.atleast_1d(numpy.arange(pages)[index[0]]).tolist(), run.open(name).array()
    what = f"{function.__name__ if function else 'assign'} {shape} at {index!r:.80}"
    run.change(what, {name: list_pages(rows, expected[rows])}, lambda: update(array), **BATCH)
    numpy.testing.assert_array_equal(array[index], read_rows(run.model[name], range(pages))[index], what)
    run.counts["strided updates"] += 1


def count_served_reads(run: Scenario) -> int:
    return sum(run.client.status(node).read.count for node in range(run.cluster.setup.nodes))


@action(5, is_data=True, when=lambda cluster: not cluster.setup.has_copies)
def read_directly(run: Scenario) -> None:
    """One client lasts for the whole run, so its mappings outlive servers, machines and restores."""
    if not (name := pick_array(run)):
        return

    def open_segment(path: str, *arguments: Any) -> IO[bytes]:
        """Each machine has its own /dev/shm."""
        paths = [f"/proc/{init.pid}/root{path}" for init in list(run.cluster.machines.running.values())]
        return open(next(filter(os.path.exists, paths), path), *arguments)

    run.log("read directly", name)
    pages = run.model[name]["pages"]
    expected = read_rows(run.model[name], range(pages))
    with mock.patch.object(local_memory, "open", open_segment, create=True):
        run.local_client = run.local_client or run.cluster.connect(None)
        array = run.local_client.region(name).array()
        for index in [..., *(pick_index(run, pages) for _ in range(5))]:
            numpy.testing.assert_array_equal(array[index], expected[index], f"a direct read of {name}{index!r:.80}")
        served = 0 if run.failure else count_served_reads(run)
        for row in run.rng.choices(range(pages), k=20):
            expect(array[row].read().tobytes(), expected[row].tobytes(), f"a direct read of row {row} of {name}")
    run.counts["direct reads"] += not run.failure and count_served_reads(run) - served < 10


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
        start, taking = time.time(), run.background.submit(take_snapshot, admin)
        while not taking.done():
            add_to_range(run, name)
            add_zeros(run, name)
    if error := taking.result():
        if "preserve_limit" in str(error) and not run.was_disturbed(start):
            run.report(f"a snapshot failed beside a writer: {error!r}")
        run.log("  failed:", repr(error))
        return
    run.counts["paced snapshots"] += int(run.cluster.query("snapshot", "status").get("paced_ns", 0)) > 0
    verify_past(run, "newest")
