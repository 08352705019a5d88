# SPDX-License-Identifier: Apache-2.0
"""Dictionaries and queues with lost responses and at their limits, on both interfaces."""

from __future__ import annotations

import asyncio
import itertools
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

import support  # noqa: F401
from lib import grid as real
from lib import wire
from lib.relay import Relay
from lib.waiting import PATIENCE_S

import mcomp
from mcomp import aio

MIB = 1 << 20


class Threads(unittest.TestCase):
    def setUp(self) -> None:
        self.real = self.enterContext(
            real.Grid(nodes=1, segment_size=16 * MIB, server='max_message = "1MiB"', tls=False)
        )

    def connect(self, config: Any = None) -> Any:
        return self.enterContext(mcomp.Grid(config or self.real.config, timeout=PATIENCE_S))

    def result(self, found: Any) -> Any:
        """Returns the result of a call. The asyncio subclass awaits it."""
        return found

    def test_numbers_that_the_protocol_cannot_hold_are_refused(self) -> None:
        grid, seconds = self.connect(), 2**64 / 1000
        for call in (
            lambda: grid.dict("d").put("a", 1, expire=seconds),
            lambda: grid.jobs("q").put(1, delay=seconds),
            lambda: grid.jobs("q", attempts=2**32).put(1),
            lambda: grid.jobs("q", lease=2**32 / 1000).take(),
            lambda: grid.limiter("l", 1, per=seconds).allow("a"),
            lambda: grid.limiter("l", 2**32).allow("a"),
            lambda: grid.limiter("l", 1).allow("a", -1),
        ):
            with self.assertRaises(mcomp.InvalidArgument):
                self.result(call())

    def lose_response(self, change: Any) -> None:
        """Drops a step's response. Before the client resends the step, the node closes the session and the dictionary
        is dropped."""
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
        self.lose_response(lambda _, visits: visits.add("n"))

    def test_a_transaction_of_unknown_outcome_is_not_repeated(self) -> None:
        self.lose_response(lambda grid, visits: grid.transaction().add(visits, "n").add(visits, "all").commit())

    def test_clear_applies_the_timeout_to_each_key(self) -> None:
        grid = self.connect()
        one = grid.dict("one")
        for number in range(30):
            self.result(one.put(str(number), number))
        # each request appears to take a tenth of the timeout
        clock = mock.Mock(monotonic=itertools.count(0, PATIENCE_S / 10).__next__)
        with mock.patch("mcomp._data.driver.time", clock), mock.patch.object(grid, "_run", wraps=grid._run) as run:
            self.result(one.clear())
        self.assertGreater(min(call.args[1] for call in run.call_args_list), PATIENCE_S / 2)
        self.assertEqual([self.result(one.get(str(number))) for number in range(30)], [None] * 30)

    def with_max_message(self, size: str) -> mcomp.Config:
        return mcomp.Config(self.real.name, 16 * MIB, [f"127.0.0.1:{self.real.port(0)}"], max_message=size)

    def test_oversized_requests_are_rejected(self) -> None:
        for size in ("1MiB", "4MiB"):  # the node's limit is 1 MiB
            grid = self.connect(self.with_max_message(size))
            one = grid.dict("one", 8 * MIB)
            self.result(one.put("k" * 1024, 1))
            long, many = grid.transaction(), grid.transaction()
            for number in range(3):
                long.put(one, str(number), bytes(MIB // 2))
            for number in range(101):
                many.add(one, "0")
            for transaction, text in (
                (long, "max_message"),
                (grid.transaction().write(0, bytes(2 * MIB)), "max_message"),
                (many, "the maximum is 100"),
            ):
                with self.assertRaisesRegex(mcomp.InvalidArgument, text) as caught:
                    self.result(transaction.commit())
                self.assertFalse(caught.exception.unknown)
            for call in (one.get, one.add, one.pop):
                with self.assertRaisesRegex(mcomp.InvalidArgument, "keys have 1 to 1024"):
                    self.result(call("k" * 2 * MIB))
            self.assertIsNone(self.result(one.get("0")))

    def test_value_may_exceed_the_readers_max_message(self) -> None:
        self.result(self.connect().dict("one", 8 * MIB).put("x", bytes(MIB // 2)))
        self.assertEqual(
            self.result(self.connect(self.with_max_message("256KiB")).dict("one").get("x")), bytes(MIB // 2)
        )

    def test_structure_of_another_grid_is_rejected(self) -> None:
        elsewhere = self.enterContext(real.Grid(nodes=1, segment_size=16 * MIB, tls=False))
        with self.assertRaisesRegex(mcomp.InvalidArgument, "dict/one was opened with another Grid"):
            self.connect().transaction().add(self.connect(elsewhere.config).dict("one"), "n")

    def test_structure_of_another_object_for_the_same_grid_is_accepted(self) -> None:
        grid, one = self.connect(), self.connect().dict("one")
        self.assertEqual(self.result(grid.transaction().add(one, "n").commit()).steps, [1])
        self.assertEqual(self.result(one.get("n")), 1)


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


class Workers(unittest.TestCase):
    def test_idle_worker_does_not_occupy_a_session(self) -> None:
        waits = threading.Event()

        def observe(body: bytes) -> bytes:
            if wire.decode("Request", body).get("execute_steps", {}).get("wait_ms"):
                waits.set()
            return body

        with real.Grid(nodes=1, segment_size=16 * MIB, tls=False) as nodes:
            with (
                Relay(nodes, observe),
                mcomp.Grid(nodes.config, timeout=PATIENCE_S, max_sessions=1) as grid,
                ThreadPoolExecutor(1) as pool,
            ):
                mails = grid.jobs("mails")
                worker = pool.submit(mails.take, PATIENCE_S)
                self.assertTrue(waits.wait(PATIENCE_S))
                free = len(grid._idle)
                mails.put("ana")
                job = worker.result()
                assert job is not None
                self.assertEqual((free, job.data, job.done()), (1, "ana", True))
            nodes.write_config()


if __name__ == "__main__":
    unittest.main()
