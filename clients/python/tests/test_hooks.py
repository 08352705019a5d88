# SPDX-License-Identifier: Apache-2.0
"""Hooks and the logger observe a grid's calls and connections, and cannot disturb them."""

from __future__ import annotations

import asyncio
import pickle
import unittest
from typing import Any

import support  # noqa: F401
from lib import grid as real
from lib.stalls import assert_answered, with_short_timeout
from lib.waiting import PATIENCE_S

import mcomp

K = 1 << 16


class Recorder(mcomp.Hook):
    def __init__(self) -> None:
        self.events: list[Any] = []

    def call_started(self, call: mcomp.CallInfo) -> None:
        call.kept[self] = len(self.events)

    def call_ended(self, call: mcomp.CallInfo) -> None:
        self.events.append((call.operation, call.ranges, call.node, type(call.error).__name__ if call.error else None))
        assert call.duration > 0 and call.kept[self] <= len(self.events)

    def connection_made(self, grid: str, node: int, address: str) -> None:
        self.events.append(("made", node))

    def connection_lost(self, grid: str, node: int, address: str, reason: str) -> None:
        self.events.append(("lost", node))


class FailingHook(mcomp.Hook):
    def call_started(self, call: mcomp.CallInfo) -> None:
        raise ValueError("broken")

    def call_ended(self, call: mcomp.CallInfo) -> None:
        raise ValueError("broken")


class Hooks(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        cls.real = cls.enterClassContext(real.Grid(nodes=2, segment_size="64KiB"))

    def test_calls_and_connections(self) -> None:
        hook = Recorder()
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S, connect_timeout=PATIENCE_S, hooks=[hook]) as grid:
            grid.write(K - 1, b"ab")
            grid.read(K, 2)
            grid.fetch_add(8, 1)
            grid.multi([(0, 1)], [(K, b"x")])
            grid.transaction().add(8, 1).commit()
            self.assertRaises(mcomp.CompareFailed, grid.transaction().compare(8, 77).add(8, 1).commit)
            grid.status(1)
            self.real.kill(1)

            def fail(timeout: float) -> None:
                with self.assertLogs("mcomp", "WARNING") as logs:
                    with self.assertRaises(mcomp.Error) as caught:
                        grid.read(K, 1, timeout=timeout)
                    if not logs.output:
                        assert_answered(caught.exception)
                self.assertIsInstance(caught.exception, mcomp.Unavailable)
                self.assertIn("node 1 (127.0.0.1:", logs.output[0])

            with_short_timeout(self, fail)
            self.real.start(1)
        self.assertEqual(
            [one for one in hook.events if one[0] not in ("made", "lost")][:8],
            [
                ("write", [(K - 1, 2)], None, None),
                ("read", [(K, 2)], 1, None),
                ("fetch_add", [(8, 8)], 0, None),
                ("multi", [(K, 1)], 1, None),
                ("transaction", [(8, 8)], 0, None),
                ("transaction", [(8, 8)], 0, "CompareFailed"),
                ("status", [], None, None),
                ("read", [(K, 1)], 1, "Unavailable"),
            ],
        )
        self.assertEqual(
            {one for one in hook.events if one[0] in ("made", "lost")}, {("made", 0), ("made", 1), ("lost", 1)}
        )

    def test_global_hook_with_asyncio(self) -> None:
        async def use() -> None:
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S, connect_timeout=PATIENCE_S) as grid:
                await asyncio.gather(grid.write(0, b"x"), grid.read(K, 1))

        hook = Recorder()
        mcomp.hooks.append(hook)
        self.addCleanup(mcomp.hooks.clear)
        asyncio.run(use())
        self.assertEqual(sorted(one[0] for one in hook.events), ["made", "made", "read", "write"])

    def test_hook_exception_is_logged(self) -> None:
        with (
            mcomp.Grid(self.real.config, timeout=PATIENCE_S, hooks=[FailingHook()]) as grid,
            self.assertLogs("mcomp", "ERROR") as logs,
        ):
            grid.write(0, b"hello")
            self.assertEqual(grid.read(0, 5), b"hello")
            self.assertEqual(len(logs.output), 4)
            self.assertIn("ValueError: broken", logs.output[0])

    def test_pickled_grid_omits_hooks(self) -> None:
        hook = Recorder()
        hook.events.append(lambda: None)  # makes the hook unpicklable
        with (
            mcomp.Grid(self.real.config, timeout=PATIENCE_S, hooks=[hook]) as grid,
            pickle.loads(pickle.dumps(grid)) as other,
        ):
            self.assertEqual(other.read(0, 0), b"")
        self.assertEqual(len(hook.events), 1)


if __name__ == "__main__":
    unittest.main()
