# SPDX-License-Identifier: Apache-2.0
"""Transactions that change dictionaries, job queues and bytes atomically, including when workers and servers are
killed."""

from __future__ import annotations

import asyncio
import os
import pickle
import subprocess
import sys
import unittest
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import support
from lib import grid as real
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp import aio

MIB = 1 << 20
WORD = 7 * MIB  # an address between the regions and the directory

WORKER = """
import sys
import mcomp
grid = mcomp.Grid(sys.argv[1], timeout=float(sys.argv[2]))
done = grid.dict("done")
for job in grid.jobs("work", lease=1):
    try:
        grid.transaction().done(job).add(done, str(job.data)).add(done, "all").commit()
    except mcomp.StepRefused as error:
        assert error.reason == "job_lost", error
"""


class Steps(unittest.TestCase):
    def open(self, **options: Any) -> None:
        self.real = self.enterContext(real.Grid(**{"nodes": 1, "segment_size": 8 * MIB, **options}))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S, strict_names=False))

    def test_job_completes_atomically_with_its_changes(self) -> None:
        self.open()
        mails, sessions, counters = self.grid.jobs("mails"), self.grid.dict("sessions"), self.grid.dict("counters")
        mails.put({"to": "ana"})
        job = mails.take()
        assert job is not None
        transaction = (
            self.grid.transaction()
            .done(job)
            .put(sessions, "ana", {"sent": True})
            .add(counters, "mails")
            .add(counters, "bytes", 0.5)
            .put(mails, "next")
            .remove(sessions, "bo")
            .compare(WORD, 0)
            .add(WORD, 7)
            .read(WORD, 8)
        )
        done = transaction.commit()
        self.assertEqual((done, done.steps), (([bytes(8)], [0]), [True, True, 1, 0.5, 2, False]))
        reads, adds = done  # code written before steps existed can still unpack the result into two values
        self.assertEqual((reads, adds, pickle.loads(pickle.dumps(done)).steps), ([bytes(8)], [0], done.steps))
        self.assertEqual(
            (sessions["ana"], counters["mails"], self.grid.read(WORD, 1), mails.counts()),
            ({"sent": True}, 1, b"\7", (1, 0, 0, 0)),
        )
        with self.assertRaises(mcomp.StepRefused) as caught:
            self.grid.transaction().add(counters, "mails").done(job).add(WORD, 7).commit()
        self.assertEqual((caught.exception.step, caught.exception.reason), (1, "job_lost"))
        self.assertRegex(str(caught.exception), "step 1, job 1 of mails: it is done, or .*; nothing was changed")
        self.assertEqual(pickle.loads(pickle.dumps(caught.exception)).reason, "job_lost")
        with self.assertRaises(mcomp.CompareFailed) as failed:
            transaction.commit()
        self.assertEqual([one.compare for one in failed.exception.mismatches], [0])
        self.assertEqual((counters["mails"], self.grid.read(WORD, 1)), (1, b"\7"))

    def test_with_offsets_into_a_region(self) -> None:
        self.open()
        totals, mails, sent = self.grid.create_region("totals", 64), self.grid.jobs("mails"), self.grid.dict("sent")
        mails.put("ana")
        job = mails.take()
        assert job is not None
        done = totals.transaction().done(job).add(sent, "ana").add(8, 5).compare(0, 0).commit()
        self.assertEqual((done, done.steps, totals.fetch_add(8, 0)), (([], [0]), [True, 1], 5))
        self.grid.drop_region("totals")
        self.assertRaisesRegex(
            mcomp.NotFound, "totals was dropped", totals.transaction().add(sent, "ana").add(8, 5).commit
        )
        self.assertEqual(sent["ana"], 1)

    def test_conditions_and_types(self) -> None:
        self.open()
        one, other = self.grid.dict("one"), self.grid.dict("other")
        one["x"] = "text"
        for transaction, expected in (
            (self.grid.transaction().put(other, "y", 1).put(one, "x", 1, if_absent=True), (1, "present")),
            (self.grid.transaction().put(one, "z", 1, if_present=True), (0, "absent")),
            (self.grid.transaction().add(other, "y").add(one, "x"), (1, "type")),
            (self.grid.transaction().add(other, "y", 2**63 - 1).add(other, "y"), (1, "range")),
        ):
            with self.assertRaises(mcomp.StepRefused) as caught:
                transaction.commit()
            self.assertEqual((caught.exception.step, caught.exception.reason), expected)
        self.assertEqual((dict(one.items()), dict(other.items())), ({"x": "text"}, {}))
        for call in (
            lambda: self.grid.transaction().add(one, "x", "1"),  # type: ignore[call-overload]
            lambda: self.grid.transaction().put(one, 7, 1),
        ):
            self.assertRaises(TypeError, call)
        with self.assertRaisesRegex(mcomp.InvalidArgument, "cannot wait"):
            self.grid.transaction().add(one, "n").commit(wait=1)

    def test_full_regions_grow_and_dropped_ones_are_recreated(self) -> None:
        self.open()
        one, other = self.grid.dict("one", MIB), self.grid.dict("other", MIB)
        for turn in range(60):
            transaction = self.grid.transaction().add(other, "turns")
            for number in range(20):
                transaction.put(one, f"{turn} {number}", "x" * 1500)
            transaction.commit()
        self.assertEqual((len(one), other["turns"]), (1200, 60))
        self.grid.drop_region("dict/other")
        self.assertEqual(self.grid.transaction().add(one, "n").add(other, "turns").commit().steps, [1, 1])

    def open_two(self) -> tuple[Any, Any]:
        """Opens two dictionaries on different nodes."""
        self.open(nodes=2)
        for node, name in enumerate(("north", "south")):
            self.grid.create_region(f"dict/{name}", MIB, node=node)
        return self.grid.dict("north"), self.grid.dict("south")

    def test_structures_on_several_nodes(self) -> None:
        north, south = self.open_two()
        self.grid.create_region("jobs/mails", MIB, node=1)
        mails, log = self.grid.jobs("mails"), self.grid.log("history")
        mails.put("ana")
        job = mails.take()
        assert job is not None
        transaction = (
            self.grid.transaction()
            .put(north, "ana", "sent")
            .done(job)
            .add(south, "mails", 2)
            .append(log, 5)
            .add(WORD, 7)
            .read(8 * MIB + WORD, 8)
        )
        done = transaction.commit()
        self.assertEqual((done, done.steps), (([bytes(8)], [0]), [True, True, 2, 1]))
        with self.assertRaises(mcomp.StepRefused) as caught:
            transaction.commit()
        self.assertEqual((caught.exception.step, caught.exception.reason), (1, "job_lost"))
        with self.assertRaises(mcomp.CompareFailed) as failed:
            self.grid.transaction().add(north, "n").compare(8 * MIB + WORD, 1).compare(WORD, 7).add(south, "n").commit()
        self.assertEqual(list(failed.exception.mismatches), [mcomp.Mismatch(0, bytes(8))])
        self.assertEqual(
            (dict(north.items()), dict(south.items()), self.grid.read(WORD, 1)), ({"ana": "sent"}, {"mails": 2}, b"\7")
        )

    def test_full_regions_on_several_nodes_grow(self) -> None:
        north, south = self.open_two()
        for turn in range(60):
            transaction = self.grid.transaction().add(north, "turns")
            for number in range(20):
                transaction.put(south, f"{turn} {number}", "x" * 1500)
            transaction.commit()
        self.assertEqual((north["turns"], len(south)), (60, 1200))
        self.grid.drop_region("dict/south")
        self.assertEqual(self.grid.transaction().add(north, "turns").add(south, "n").commit().steps, [61, 1])

    def test_many_threads_change_the_same_keys_on_several_nodes(self) -> None:
        north, south = self.open_two()

        def change(number: int) -> None:
            for _ in range(25):
                one, other = (north, south) if number % 2 else (south, north)
                self.grid.transaction().add(one, "n", -1).add(other, "n", 1).add(one, "all").commit()

        with ThreadPoolExecutor(16) as pool:
            list(pool.map(change, range(16)))
        self.assertEqual((north["n"], south["n"], north["all"], south["all"]), (0, 0, 200, 200))

    def test_asyncio(self) -> None:
        self.open()

        async def run() -> None:
            async with aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                mails, counters = grid.jobs("mails"), grid.dict("counters")
                await mails.put("x")
                job = await mails.take()
                assert job is not None
                async with job:
                    self.assertEqual(
                        (await grid.transaction().done(job).add(counters, "n", 2).commit()).steps, [True, 2]
                    )
                with self.assertRaises(mcomp.StepRefused):
                    await grid.transaction().done(job).add(counters, "n", 2).commit()
                self.assertEqual((await counters.get("n"), await mails.counts()), (2, (0, 0, 0, 0)))

        asyncio.run(run())

    def test_each_job_counts_once_when_workers_and_servers_are_killed(self) -> None:
        self.open()

        def start() -> subprocess.Popen[bytes]:
            return subprocess.Popen(
                [sys.executable, "-c", WORKER, self.real.config, str(PATIENCE_S)],
                env={**os.environ, "PYTHONPATH": str(support.PACKAGE)},
            )

        work, done, count = self.grid.jobs("work"), self.grid.dict("done"), 400
        workers = [start() for _ in range(3)]
        try:
            for number in range(count):
                work.put(number)
                if number % 50 == 25:
                    workers[0].kill()
                    workers.pop(0).wait()
                    workers.append(start())
                    self.real.kill(0)
                    self.real.start(0)
            wait_until(lambda: work.counts() == (0, 0, 0, 0))
            self.assertEqual([worker.poll() for worker in workers], [None] * 3)
        finally:
            for worker in workers:
                worker.kill()
                worker.wait()
        self.assertEqual(dict(done.items()), {**{str(number): 1 for number in range(count)}, "all": count})


if __name__ == "__main__":
    unittest.main()
