#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs docs/examples/recommender while visitors search without a pause. Each response must be the exact result on one
of the models that were published while its request was in flight."""

from __future__ import annotations

import contextlib
import functools
import http.client
import io
import json
import os
import shutil
import subprocess
import sys
import threading
import unittest
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any, NamedTuple
from unittest import mock

import numpy as np
from numpy.testing import assert_array_equal

from lib import case
from lib.grid import Grid, JournaledGrid, program
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.replicated import ReplicatedGrid
from lib.snapshots import assert_in_time, repeat_if_late
from lib.tables import Array, export_sorted
from lib.waiting import PATIENCE_S

TOP = Path(__file__).resolve().parents[2]
EXAMPLE = TOP / "docs/examples/recommender"
sys.path.insert(0, str(EXAMPLE))

import day  # noqa: E402

HOURS, NEW_ITEMS = (5, 250) if case.is_short_run() else (24, 2000)
VISITORS, LIMIT = 2, 10
ROWS_MAX = (day.HOURS_ON_SALE + 3) * NEW_ITEMS  # after a rollback, the old items count as fresh for two more hours
take_snapshot = mcomp.Grid.take_snapshot


class Search(NamedTuple):
    taste: Array
    seen: list[int]
    ids: list[int]
    scores: list[float]
    models: slice  # those that it may have seen


class SecureGrid(JournaledGrid, NamesGrid, ReplicatedGrid):
    """Two copies, a journal, TLS and users."""


@functools.cache
def install_server() -> Path:
    """Installs the example's dependencies in the build directory, and returns the path of serve.mjs there."""
    if not shutil.which("npm"):
        raise unittest.SkipTest("needs Node.js")
    directory = Path(program("mcomp")).parents[2] / "test/docs/recommender"
    shutil.copytree(EXAMPLE, directory, dirs_exist_ok=True)
    npm = ["npm", "ci", "--prefer-offline", "--ignore-scripts", "--no-audit", "--no-fund", "--loglevel=error"]
    subprocess.run(npm, cwd=directory, stdout=subprocess.DEVNULL, check=True)
    return directory / "serve.mjs"


@contextlib.contextmanager
def serve(real: Grid, environment: dict[str, str]) -> Iterator[int]:
    """Runs serve.mjs, and yields its port."""
    command = ["node", install_server(), TOP / "proto/mcomp/api/v1/api.proto", f"127.0.0.1:{real.port(1)}", "0"]
    command += [real.name] if real.tls else []
    with subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, text=True) as server:
        try:
            yield int(server.stdout.readline().rpartition(":")[2])
        finally:
            server.kill()


def take_snapshot_in_time(grid: Any, **options: Any) -> Any:
    """Repeats the snapshot if a stall of the machine has made its round late."""

    def attempt() -> Any:
        try:
            return take_snapshot(grid, **options)
        except mcomp.Error as error:
            assert_in_time(str(error))
            raise

    return repeat_if_late(attempt)


def matches(search: Search, ids: Array, rows: Array) -> bool:
    """Returns true if the search has the result that this model gives. Near ties may go either way."""
    scores = np.where(np.isin(ids, search.seen), -np.inf, rows @ search.taste)
    places = ids.searchsorted(search.ids).clip(max=len(ids) - 1)
    return (
        len(set(search.ids)) == LIMIT
        and (ids[places] == search.ids).all()
        and np.allclose([scores[places], -np.sort(-scores)[:LIMIT]], search.scores, rtol=0, atol=1e-5)
    )


class Observer:
    """Records each publication, and lets visitors search from the first one on."""

    def __init__(self, port: int, shop: day.Shop) -> None:
        self.port, self.shop, self.publish = port, shop, day.publish
        self.models: list[tuple[Array, Array]] = []
        self.bytes: list[int] = []  # of all regions, after each publication
        self.started = self.finished = self.steps_during_publications = 0
        self.pool, self.is_over = ThreadPoolExecutor(VISITORS), threading.Event()
        self.visitors: list[Future[list[Search]]] = []

    def record_publication(self, grid: Any, label: str) -> None:
        self.started += 1
        steps = self.shop.steps.value
        self.publish(grid, label)
        self.finished += 1
        self.steps_during_publications += self.shop.steps.value - steps
        self.visitors = self.visitors or [self.pool.submit(self.visit, seed) for seed in range(VISITORS)]
        self.models.append(export_sorted(grid.table(day.LIVE), False))
        self.bytes.append(sum(info.length for info in grid.regions()))

    def visit(self, seed: int) -> list[Search]:
        """Asks for three pages of recommendations for one taste after another."""
        random, searches = np.random.default_rng(seed), []
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=PATIENCE_S)) as web:
            while not self.is_over.wait(0.04):
                taste, seen = random.normal(size=day.WIDTH).round(3), []
                for _ in range(3):
                    first = self.finished - 1
                    web.request("GET", f"/?taste={','.join(map(str, taste))}&seen={','.join(map(str, seen))}")
                    found = json.load(web.getresponse())
                    assert "error" not in found, found
                    ids = [int(one) for one in found["ids"]]
                    searches.append(Search(taste, seen, ids, found["scores"], slice(first, self.started)))
                    seen = seen + ids
        return searches

    def stop(self) -> list[Search]:
        """Returns all searches, or raises the error of one."""
        self.is_over.set()
        self.pool.shutdown()
        return [search for visitor in self.visitors for search in visitor.result()]


class Day(unittest.TestCase):
    def test_one_copy(self) -> None:
        real = self.enterContext(Grid(nodes=2, segment_size="32MiB", snapd=True, tls=False))
        self.check_day(real, {}, {})

    @case.only_in_full_runs
    def test_two_copies_a_journal_tls_and_users_with_names(self) -> None:
        users = {"shop": 'names = "shop:*"  quota = "24MiB"  snapshots = true', "web": 'read_names = "shop:live"'}
        real = self.enterContext(SecureGrid(users, nodes=3, segment_size="16MiB", snapd=True, server="io_threads = 2"))
        self.check_day(real, real.credentials("shop"), real.credentials("web"))

    def check_day(self, real: Grid, trainer_credentials: dict[str, str], server_credentials: dict[str, str]) -> None:
        plain = {name: value for name, value in os.environ.items() if not name.endswith(("_CA", "_CERT", "_KEY"))}
        self.enterContext(mock.patch.dict(os.environ, plain | trainer_credentials, clear=True))
        grid = functools.partial(mcomp.Grid, real.config, timeout=PATIENCE_S)
        shop, output = day.Shop(NEW_ITEMS), io.StringIO()
        observer = Observer(self.enterContext(serve(real, plain | server_credentials)), shop)
        try:
            with (
                mock.patch.object(mcomp.Grid, "take_snapshot", take_snapshot_in_time),
                mock.patch.object(day, "mcomp", mock.Mock(Grid=grid, SGD=mcomp.SGD)),
                mock.patch.object(day, "publish", observer.record_publication),
                contextlib.redirect_stdout(output),
            ):
                day.run_day(shop, HOURS)  # fails unless each call of each trainer has succeeded
        finally:
            print(output.getvalue(), f"bytes of the regions: {observer.bytes}", sep="")
            searches = observer.stop()

        models = observer.models
        overlapping = sum(len(models[search.models]) > 1 for search in searches)
        print(f"{len(searches)} searches, {overlapping} during a publication; {shop.steps.value} steps, ", end="")
        print(f"{observer.steps_during_publications} during a publication")
        self.assertTrue(searches)
        if not case.is_short_run():  # a few quick publications may all fall between two calls
            self.assertTrue(overlapping and observer.steps_during_publications)
        for search in searches:
            self.assertTrue(any(matches(search, *model) for model in models[search.models]), search)

        rollbacks = [line for line in output.getvalue().splitlines() if "rolled back" in line]
        self.assertEqual(rollbacks, [f"hour {day.BAD_HOUR}: rolled back to shop-{day.BAD_HOUR - 1}"])
        for restored, good in zip(models[day.BAD_HOUR + 1], models[day.BAD_HOUR - 1]):
            assert_array_equal(restored, good)

        self.assertLessEqual(max(len(ids) for ids, _ in models), ROWS_MAX)
        # A step that is in flight at the start of an hour keeps some items for one hour more.
        self.assertGreaterEqual(models[-1][0].min() // NEW_ITEMS, HOURS - 3)
        self.assertLessEqual(max(observer.bytes), 2 * max(observer.bytes[: day.BAD_HOUR + 4]))
        with grid() as client:
            self.assertEqual({info.name.partition("/")[2] for info in client.regions()}, {day.ITEMS, day.LIVE})


if __name__ == "__main__":
    case.main()
