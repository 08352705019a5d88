#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Four writers grow a table while servers are killed, machines lose power and a node is added. Every row ends up
exact, and so is every row of each snapshot. With MCOMP_TEST_LARGE=1, there are a million rows."""

from __future__ import annotations

import json
import multiprocessing
import os
import unittest
from typing import Any

import numpy as np
from numpy.testing import assert_allclose, assert_array_equal

from lib import case
from lib.durable import DurableGrid
from lib.python_client import mcomp
from lib.tables import Array, check_search, export_sorted
from lib.waiting import PATIENCE_S, wait_until

ROWS, BATCH = (1_000_000, 2000) if os.environ.get("MCOMP_TEST_LARGE") == "1" else (120_000, 1000)
WRITERS, WIDTH, LR = 4, 4, 0.5
OPTIONS = {"optimizer": mcomp.Adagrad(LR), "scale": 0}


def gradients_of(ids: Array) -> Array:
    """Returns small integers, so that the sum of their squares counts a row's steps exactly."""
    return (ids[:, None] // 10 ** np.arange(WIDTH) % 10 + 1).astype("f4")


def count_steps(ids: Array, rows: Array) -> Array:
    """Returns the steps that each row has had. Asserts that its weights and state agree on that."""
    gradients = gradients_of(ids)
    steps: Array = (rows[:, WIDTH] / gradients[:, 0] ** 2).astype(int)
    assert_array_equal(rows[:, WIDTH:], steps[:, None] * gradients**2)
    assert steps.min(initial=1) >= 1, "a row lacks its state"
    weights = -LR * np.cumsum(np.arange(1.0, steps.max(initial=1) + 1) ** -0.5)
    assert_allclose(rows[:, :WIDTH], weights[steps - 1, None].repeat(WIDTH, 1), rtol=1e-5)
    return steps


def write(config: str, number: int, permits: Any, progress: Any, unknown: Any) -> None:
    """Steps each row once, in an order of its own. Like an application, it never repeats an id that may be done."""
    with mcomp.Grid(config, timeout=PATIENCE_S) as grid:
        table = grid.table("model", WIDTH, **OPTIONS)
        for first in range(0, ROWS, 4 * BATCH):
            for ids in np.split(np.random.default_rng([number, first]).permutation(4 * BATCH) + first, 4):
                permits.acquire()
                while len(ids):
                    try:
                        table.step(ids, gradients_of(ids))
                        break
                    except (mcomp.Unavailable, mcomp.TimedOut) as error:
                        print(f"writer {number}: {error}", flush=True)
                        np.frombuffer(unknown, "u1")[error.unknown_ids + number * ROWS] = 1
                        ids = error.not_done_ids
                progress[number] += 1


class Faults(unittest.TestCase):
    def test_every_row_is_exact(self) -> None:
        real = self.enterContext(DurableGrid(segment_size="128MiB", snapd=True))
        context = multiprocessing.get_context("fork")
        permits, progress = context.Semaphore(0), context.RawArray("q", WRITERS)
        unknown = context.RawArray("B", WRITERS * ROWS)
        writers = [
            context.Process(target=write, args=(real.config, number, permits, progress, unknown), daemon=True)
            for number in range(WRITERS)
        ]
        for writer in writers:
            writer.start()

        files: list[str] = []

        def kill_primary(node: int) -> None:
            side = real.primary(node)
            real.kill_process(node, side)
            real.start_processes((node, side))

        def cut_power(*machines: int) -> None:
            real.cut_power(*machines)
            real.start_machines(*machines)

        def take_snapshot() -> None:
            files.append(json.loads(real.mcomp("snapshot", "now", "--json").stdout)["file"])

        faults = (
            lambda: kill_primary(0),
            take_snapshot,
            lambda: cut_power(1),
            lambda: kill_primary(2),
            lambda: cut_power(0, 1, 2),
            real.add_node,
            take_snapshot,
            lambda: None,
        )
        share = WRITERS * ROWS // BATCH // len(faults)
        for number, fault in enumerate(faults):
            for _ in range(share):
                permits.release()
            begun = number * share + share // 4
            wait_until(lambda begun=begun: sum(progress) >= begun or any(one.exitcode for one in writers))
            fault()
            real.wait_for_two_copies()
        for writer in writers:
            writer.join(PATIENCE_S)
            self.assertEqual(writer.exitcode, 0)

        table = self.enterContext(mcomp.Grid(real.config, timeout=PATIENCE_S)).table("model")
        ids, rows = export_sorted(table)
        assert_array_equal(ids, np.arange(ROWS))
        missing = WRITERS - count_steps(ids, rows)
        doubtful = np.frombuffer(unknown, "u1").reshape(WRITERS, ROWS).sum(0)
        print(f"{np.count_nonzero(doubtful)} rows had a step with an unknown outcome")
        self.assertTrue(((missing >= 0) & (missing <= doubtful)).all())
        self.assertEqual(len(table), ROWS)
        check_search(table, ids, rows[:, :WIDTH], np.ones((1, WIDTH), "f4"), 1000, "dot")
        for file in reversed(files):
            real.mcomp("snapshot", "restore", "--yes", file, "dict/model")
            self.assertTrue(0 < len(count_steps(*export_sorted(table))) <= ROWS)


if __name__ == "__main__":
    case.main()
