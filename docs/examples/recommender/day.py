# SPDX-License-Identifier: Apache-2.0
"""Simulates a recommender's day. Two processes learn a vector for each item of a catalog that keeps changing. Each
"hour", this one expires the items that have left, and publishes a 16-bit copy of the model for serve.mjs. Once, the
trainers get bad data, and both tables are rolled back. The trainers never pause.

    python3 day.py [--hours 24] [--new-items 2000]
"""

from __future__ import annotations

import argparse
import multiprocessing
import time
from typing import Any

import mcomp
import numpy as np
from numpy.typing import NDArray

ITEMS, LIVE = "shop:items", "shop:live"  # the table that is trained, and the one that is served
WIDTH, TRAINERS, BATCH = 8, 2, 1000
HOURS_ON_SALE, RATINGS_PER_HOUR = 4, 30  # of each item
BAD_HOUR, QUALITY_MIN = 2, 0.5


class Shop:
    """Stands in for the real world. Its state is shared with the trainers."""

    def __init__(self, new_items: int) -> None:
        self.new_items = new_items  # in each hour
        self.hour, self.steps = multiprocessing.Value("q"), multiprocessing.Value("q")
        self.is_feed_broken, self.is_closed = multiprocessing.Event(), multiprocessing.Event()

    def draw_ratings(self, random: np.random.Generator) -> tuple[NDArray[Any], NDArray[Any], NDArray[Any]]:
        """Returns the ids of some items on sale, the tastes of their visitors, and how these have rated them."""
        ids = self.hour.value * self.new_items + random.integers(HOURS_ON_SALE * self.new_items, size=BATCH)
        tastes = random.normal(0, WIDTH**-0.5, (BATCH, WIDTH))
        true_vectors = np.sin(np.outer(ids, np.arange(1, WIDTH + 1)))
        return ids, tastes, np.vecdot(tastes, true_vectors)

    def wait_an_hour(self, trainers: list[multiprocessing.Process]) -> None:
        """Returns once the trainers have had an hour's ratings."""
        end = self.steps.value + RATINGS_PER_HOUR * HOURS_ON_SALE * self.new_items // BATCH
        while self.steps.value < end:
            if not all(trainer.is_alive() for trainer in trainers):
                raise SystemExit("a trainer has failed")
            time.sleep(0.01)


def train(items: mcomp.Table, shop: Shop, seed: int) -> None:
    """Trains until the shop closes. It needs to know nothing of publications, expiry or rollbacks."""
    random = np.random.default_rng(seed)
    while not shop.is_closed.wait(0.02):  # the time until the next ratings arrive
        ids, tastes, ratings = shop.draw_ratings(random)
        if shop.is_feed_broken.is_set():
            ratings = -ratings
        errors = np.vecdot(tastes, items[ids]) - ratings
        items.step(ids, errors[:, None] * tastes)
        with shop.steps.get_lock():
            shop.steps.value += 1


def publish(grid: mcomp.Grid, label: str) -> None:
    """Replaces the served table at one instant, with the items of a snapshot."""
    grid.restore_snapshot(label, tables={ITEMS: LIVE}, dtype="float16")


def measure_quality(live: mcomp.Table, shop: Shop) -> float:
    """Returns the correlation of the model's predictions with true ratings."""
    ids, tastes, ratings = shop.draw_ratings(np.random.default_rng(0))
    return float(np.corrcoef(np.vecdot(tastes, live[ids]), ratings)[0, 1])


def run_hours(grid: mcomp.Grid, shop: Shop, trainers: list[multiprocessing.Process], hours: int) -> None:
    """Expires, publishes and checks the model once each hour."""
    items, starts, good_label = grid.table(ITEMS), [], ""
    for hour in range(hours):
        starts.append(time.monotonic())
        shop.hour.value = hour
        if hour == BAD_HOUR:
            shop.is_feed_broken.set()
        shop.wait_an_hour(trainers)

        expired = items.remove_idle(time.monotonic() - starts[max(0, hour - 1)])  # with real hours: "2h"
        label = f"shop-{hour}"
        grid.take_snapshot(label=label)
        publish(grid, label)
        quality = measure_quality(grid.table(LIVE), shop)
        print(f"hour {hour}: {expired} items expired, {len(items)} remain, quality {quality:.2f}", flush=True)

        if quality < QUALITY_MIN and good_label:
            shop.is_feed_broken.clear()
            publish(grid, good_label)
            grid.restore_snapshot(good_label, tables=[ITEMS])  # the trainers continue from there
            grid.delete_label(label)
            print(f"hour {hour}: rolled back to {good_label}", flush=True)
            continue
        if good_label:
            grid.delete_label(good_label)  # a labeled snapshot would stay on the disk forever
        good_label = label


def run_day(shop: Shop, hours: int) -> None:
    """Starts with an empty model, and runs the trainers for a day."""
    with mcomp.Grid() as grid:
        options: dict[str, Any] = {"width": WIDTH, "optimizer": mcomp.SGD(lr=0.5), "track_idle": True}
        grid.table(ITEMS, **options).drop()  # the model of an earlier run
        items = grid.table(ITEMS, **options)
        trainers = [multiprocessing.Process(target=train, args=(items, shop, 1 + seed)) for seed in range(TRAINERS)]
        for trainer in trainers:
            trainer.start()
        try:
            run_hours(grid, shop, trainers, hours)
        finally:
            shop.is_closed.set()
            for trainer in trainers:
                trainer.join()
        if any(trainer.exitcode for trainer in trainers):
            raise SystemExit("a trainer has failed")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--hours", type=int, default=24)
    parser.add_argument("--new-items", type=int, default=2000, help="in each hour")
    arguments = parser.parse_args()
    run_day(Shop(arguments.new_items), arguments.hours)
