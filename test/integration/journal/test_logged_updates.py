#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Journals that hold updates instead of their results give exactly the same data: after a kill or a power cut, in the
middle of a checkpoint, and at a time in the past."""

from __future__ import annotations

import contextlib
import threading
import time
import unittest

import numpy as np

from lib import case
from lib.grid import Grid
from lib.journaled import Journaled
from lib.logged_updates import Updates, has_updates, request_downgrade
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until


def format_time(time_ns: int) -> str:
    return f"@{time_ns // 10**9}.{time_ns % 10**9:09}"


def read_past(grid: Grid, array: mcomp.GridArray, time_ns: int) -> np.ndarray:
    done = grid.mcomp("snapshot", "read", format_time(time_ns), str(array.address), str(array.nbytes), "--raw")
    return np.frombuffer(done.stdout, array.dtype).reshape(array.shape)


class LoggedUpdates(unittest.TestCase):
    def test_present_and_past_are_exact(self) -> None:
        with Journaled(segment_size="4MiB", snapd=True) as grid, contextlib.closing(Updates(grid.config, 1)) as updates:
            updates.change_until_logged([grid.journal()])
            moments = []
            for fault in grid.kill, lambda: grid.cut_power(0):
                moments.append((time.time_ns(), updates.model.copy()))
                updates.change()
                fault()
                grid.restart()
                updates.verify()
                updates.change()
            for time_ns, model in moments:
                np.testing.assert_array_equal(read_past(grid, updates.arrays[0], time_ns), model)

    def test_total_is_exact_through_checkpoints_and_power_cuts(self) -> None:
        with (
            Journaled(segment_size="8MiB", server='max_message = "1MiB"') as grid,  # and so a small journal
            mcomp.Grid(grid.config, timeout=PATIENCE_S) as client,
        ):
            array = client.create_region("total", shape=(6 << 17,), dtype="i8").array()
            total, stop = 0, threading.Event()

            def add() -> None:
                nonlocal total, array
                while not stop.is_set():
                    array += 1
                    total += 1

            thread = threading.Thread(target=add)
            thread.start()
            try:
                for cut in range(case.scale(30)):
                    before = total
                    wait_until(lambda before=before: total > before + 50 or not thread.is_alive(), what="updates")
                    if cut % 2:
                        grid.kill()
                    else:
                        grid.cut_power(0)
                    grid.restart()
                self.assertTrue(thread.is_alive())
            finally:
                stop.set()
                thread.join()
            self.assertTrue(has_updates(grid.journal()))
            np.testing.assert_array_equal(array.read(), total)

    def test_downgrade_file_stops_and_removes_updates(self) -> None:
        with (
            Journaled(segment_size="4MiB", snapd=True) as grid,
            contextlib.closing(Updates(grid.config, 1)) as updates,
        ):
            updates.change_until_logged([grid.journal()])
            before = format_time(time.time_ns())
            request_downgrade(grid.config)
            wait_until(lambda: not has_updates(grid.journal()), what="a journal without updates")
            updates.change()
            self.assertFalse(has_updates(grid.journal()))
            refused = grid.mcomp("snapshot", "read", before, "0", "8", check=False)  # 0.9 would skip the updates
            self.assertNotEqual(refused.returncode, 0)
            self.assertIn(b"ready for a downgrade to 0.9", grid.mcomp("doctor", check=False).stdout)
            grid.cut_power(0)
            grid.start()
            updates.verify()

    @case.only_in_full_runs
    def test_downgrade_finishes_among_frequent_checkpoints(self) -> None:
        with (
            Journaled(root='journal = "1s"', segment_size="4MiB", server='max_message = "1MiB"') as grid,
            contextlib.closing(Updates(grid.config, 1)) as updates,
        ):
            updates.change_until_logged([grid.journal()])
            request_downgrade(grid.config)
            wait_until(lambda: updates.change() or not has_updates(grid.journal()), what="a journal without updates")
            updates.verify()


if __name__ == "__main__":
    case.main()
