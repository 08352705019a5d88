# SPDX-License-Identifier: Apache-2.0
"""Dictionaries and queues when answers are lost and limits are reached, with threads and with asyncio."""
from __future__ import annotations

import asyncio
import itertools
import unittest
from typing import Any
from unittest import mock

import support  # noqa: F401
import grid as real
import wire
from relay import Relay
from waiting import PATIENCE_S

import mcomp
from mcomp import aio

MIB = 1 << 20


class Threads(unittest.TestCase):
    def setUp(self) -> None:
        self.real = self.enterContext(real.Grid(nodes=1, segment_size=16 * MIB, server='max_message = "1MiB"', tls=False))

    def connect(self, config: Any = None) -> Any:
        return self.enterContext(mcomp.Grid(config or self.real.config, timeout=PATIENCE_S))

    def result(self, found: Any) -> Any:
        """Of a call of either interface."""
        return found

    def lose_answer(self, change: Any) -> None:
        """Before the client sends the step again, the node has forgotten the session, and the dictionary is gone."""
        other, lost = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S)), []
        other.dict("visits").add("n")

        def lose(body: bytes) -> bytes:
            step = wire.decode("Request", body).get("execute_steps")
            if step and not lost:
                lost.append(node.call("execute_steps", **step))
                node.call("close_session", session=step["id"]["session"], generation=step["id"]["generation"])
                other.drop_region("dict/visits")
                relay.cut()
            return body
        with wire.Connection(self.real.port(0)) as node, Relay(self.real, lose) as relay:
            grid = self.connect()
            with self.assertRaisesRegex(mcomp.Unavailable, "it may have been done") as caught:
                self.result(change(grid, grid.dict("visits")))
        self.real.write_config()
        self.assertTrue(caught.exception.unknown)
        self.assertNotIn("n", other.dict("visits"))

    def test_a_step_of_unknown_outcome_is_not_repeated(self) -> None:
        self.lose_answer(lambda _, visits: visits.add("n"))

    def test_a_transaction_of_unknown_outcome_is_not_repeated(self) -> None:
        self.lose_answer(lambda grid, visits: grid.transaction().add(visits, "n").add(visits, "all").commit())

    def test_the_time_out_of_clear_counts_for_each_key(self) -> None:
        grid = self.connect()
        one = grid.dict("one")
        for number in range(30):
            self.result(one.put(str(number), number))
        clock = mock.Mock(monotonic=itertools.count(0, PATIENCE_S / 10).__next__)  # each request seems to take a tenth of the time-out
        with mock.patch("mcomp._regions.time", clock), mock.patch.object(grid, "_run", wraps=grid._run) as run:
            self.result(one.clear())
        self.assertGreater(min(call.args[1] for call in run.call_args_list), PATIENCE_S / 2)
        self.assertEqual([self.result(one.get(str(number))) for number in range(30)], [None] * 30)


class Asyncio(Threads):
    def setUp(self) -> None:
        super().setUp()
        self.loop = asyncio.new_event_loop()
        self.addCleanup(self.loop.close)

    def connect(self, config: Any = None) -> Any:
        grid = aio.Grid(config or self.real.config, timeout=PATIENCE_S)
        self.addCleanup(lambda: self.result(grid.close()))
        return grid

    def result(self, found: Any) -> Any:
        return self.loop.run_until_complete(found)


if __name__ == "__main__":
    unittest.main()
