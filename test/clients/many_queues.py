#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the worker of each language on many queues, and counts its requests on the nodes. Uses the programs of
shutdown.py.

usage: many_queues.py [-k LANGUAGE]"""

import asyncio
import contextlib
import os
import pathlib
import random
import signal
import statistics
import subprocess
import tempfile
import unittest
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from languages import environment
from shutdown import LANGUAGES, SEED, command

from lib import case
from lib.gateway import Client
from lib.grid import Grid
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import Connection

NODES, QUEUES, FEW, MIB = 3, 200, 12, 1 << 20
NEW_THREADS_MAX = 16
OPTIONS = {"segment_size": "64MiB"}
JOB_REQUESTS = {"steps", "job-select", "job-wait", "open-part", "look-up"}


def count_creations(servers: Grid) -> int:
    """Returns how many CreateRegion requests node 0 has answered."""
    with Connection(servers.port(0)) as node:
        rows = node.call("stats")["stats"]["operations"]
    return sum(row["count"]["count"] for row in rows if row["operation"] == "create-region")


class Base(unittest.TestCase):
    """The value of each job is the rank of its queue."""

    servers: Grid

    @classmethod
    def open_queues(cls, count: int) -> None:
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.servers.config, timeout=PATIENCE_S))
        cls.names = [f"shop:{rank}" for rank in range(count)]
        cls.queues = [cls.grid.jobs(name) for name in cls.names]
        for queue in cls.queues:
            queue.counts()

    @contextlib.contextmanager
    def run_worker(self, language: str, names: list[str], **variables: str) -> Iterator[None]:
        with tempfile.NamedTemporaryFile() as output:
            self.output, self.seen = pathlib.Path(output.name), 0
            variables = {**environment(self.servers.config), **variables}
            with subprocess.Popen(
                command(language, "work", *names), env=variables, stdout=output, stderr=output
            ) as self.worker:
                try:
                    yield
                finally:
                    self.worker.kill()

    def list_jobs(self) -> list[int]:
        text = self.output.read_text()
        self.assertIsNone(self.worker.poll(), text)
        return [int(line[4:]) for line in text.split("\n")[:-1] if line.startswith("end ")][self.seen :]

    def expect(self, ranks: list[int]) -> None:
        wait_until(lambda: len(self.list_jobs()) >= len(ranks), what=f"the jobs {ranks}")
        self.assertEqual(self.list_jobs(), ranks)
        self.seen += len(ranks)

    def run_job(self, rank: int, delay: float = 0) -> None:
        self.queues[rank].put(rank, delay=delay)
        self.expect([rank])

    def follow_queue(self, rank: int) -> None:
        """Moves a queue, and then drops it."""
        self.grid.grow_region(f"jobs/{self.names[rank]}", 4 * MIB)
        self.run_job(rank)
        self.run_job(0)
        self.queues[rank].drop()
        self.run_job(rank)


class ManyQueues(Base):
    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = cls.enterClassContext(Grid(nodes=NODES, **OPTIONS))
        cls.open_queues(QUEUES)

    def count_requests(self) -> int:
        rows = [row for node in self.nodes for row in node.call("stats")["stats"]["operations"]]
        return sum(row["count"]["count"] for row in rows if row["operation"] in JOB_REQUESTS)

    def count_threads(self) -> int:
        return len(os.listdir(f"/proc/{self.worker.pid}/task"))

    def check_idle_worker(self, rng: random.Random) -> None:
        counts = []
        for rank in rng.sample(range(QUEUES), 15):
            before = self.count_requests()
            self.run_job(rank)
            idle(0.03)
            counts.append(self.count_requests() - before - 1)  # without the put
        # a worker that is slow to wake up asks one node twice
        self.assertLessEqual(min(counts), NODES + 2, counts)
        self.assertLessEqual(statistics.median(counts), NODES + 3, counts)

    def check_backlog(self, ranks: list[int]) -> None:
        self.worker.send_signal(signal.SIGSTOP)
        os.waitid(os.P_PID, self.worker.pid, os.WSTOPPED)
        for rank in ranks:
            self.queues[rank].put(rank)
        idle(0.05)  # the answers to the worker's waits become too old
        before = self.count_requests()
        self.worker.send_signal(signal.SIGCONT)
        self.expect(sorted(ranks))
        self.assertLessEqual(self.count_requests() - before, (NODES + 2) * len(ranks) + 3 * NODES)

    def check(self, language: str) -> None:
        rng = random.Random(SEED)
        self.nodes = [self.enterContext(Connection(self.servers.port(node))) for node in range(NODES)]
        with self.run_worker(language, self.names):
            self.run_job(QUEUES - 1)
            threads = self.count_threads()
            self.assertLess(threads, QUEUES / 2)
            self.check_idle_worker(rng)
            self.check_backlog(rng.sample(range(QUEUES), 50))
            self.check_backlog([QUEUES - 2] * 40)
            self.assertLessEqual(self.count_threads(), threads + NEW_THREADS_MAX)
            self.run_job(150, delay=0.1)
            self.follow_queue(100)


class Rights(Base):
    USERS = {"shop": 'names = "shop:*, extra"  quota = "all"'}

    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = cls.enterClassContext(NamesGrid(cls.USERS, nodes=1, **OPTIONS))
        cls.open_queues(FEW)

    def check(self, language: str) -> None:
        self.addCleanup(self.servers.set_users, self.USERS)
        with self.run_worker(language, [*self.names, "extra"], **self.servers.credentials("shop")):
            self.run_job(FEW - 1)
            self.follow_queue(5)
            self.servers.set_users({"shop": 'names = "shop:*"  read_names = "extra"  quota = "all"'})
            self.assertNotEqual(self.worker.wait(PATIENCE_S), 0)
            self.assertIn("jobs/extra", self.output.read_text())


class Outage(Base):
    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = cls.enterClassContext(Grid(nodes=2, **OPTIONS))
        cls.open_queues(FEW)

    def check(self, language: str) -> None:
        nodes = [self.grid.region(f"jobs/{name}").address() // (64 * MIB) for name in self.names]
        down, up = nodes.index(0), FEW - 1 - nodes[::-1].index(1)
        self.assertLess(down, up)
        with self.run_worker(language, self.names, CONNECT_TIMEOUT_S="1"):
            for rank in FEW - 1, up:
                self.run_job(rank)
            self.servers.kill(0)
            for _ in range(3):
                self.run_job(up)
            self.servers.start(0)
            self.run_job(down)


class FrozenNode(Base):
    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = cls.enterClassContext(Grid(nodes=2, **OPTIONS))
        cls.open_queues(QUEUES)

    def check(self, language: str) -> None:
        """If each queue of node 0 held up the worker in turn, the job would take longer than any wait."""
        nodes = [self.grid.region(f"jobs/{name}").address() // (64 * MIB) for name in self.names]
        down, up = nodes.index(0), QUEUES - 1 - nodes[::-1].index(1)
        names = [self.names[down], self.names[up]] if language == "shell" else self.names
        server = self.servers.servers[0]
        server.kill(signal.SIGSTOP)
        self.addCleanup(server.kill, signal.SIGCONT)
        with self.run_worker(language, names, CONNECT_TIMEOUT_S="3"):
            self.run_job(up)
            server.kill(signal.SIGCONT)
            self.run_job(down)
            wait_until(lambda: not self.queues[down].counts().taken)


class SmallGrid(Base):
    """The worker's empty queues would need more memory than the grid has."""

    @classmethod
    def setUpClass(cls) -> None:
        options = {**OPTIONS, "segment_size": "8MiB"}
        cls.servers = cls.enterClassContext(Grid(nodes=1, tls=False, **options))
        cls.open_queues(0)
        cls.names = [f"shop:{rank}" for rank in range(40)]
        cls.queues = [cls.grid.jobs(name) for name in cls.names]

    def check(self, language: str) -> None:
        self.grid.dict("values").drop()
        for queue in self.queues:
            queue.drop()
        self.queues[30].put(30)
        with self.run_worker(language, self.names):
            self.expect([30])
            wait_until(lambda: sum(info.length for info in self.grid.regions()) > 7 * MIB, what="a full grid")
            self.run_job(len(self.names) - 1)
            self.grid.dict("values").put_many({str(key): bytes(3000) for key in range(500)})
            self.run_job(0)


class FullGrid(Base):
    """There is no space to create the queue of rank 0."""

    @classmethod
    def setUpClass(cls) -> None:
        cls.servers = cls.enterClassContext(Grid(nodes=1, tls=False, **{**OPTIONS, "segment_size": "8MiB"}))
        cls.open_queues(6)
        for queue in cls.queues:  # queues that were never written might give way
            queue.put(0)
            queue.clear()

    @contextlib.contextmanager
    def fill_grid(self) -> Iterator[None]:
        self.queues[0].drop()
        with contextlib.ExitStack() as regions:
            for shift in range(22, 11, -1):
                with contextlib.suppress(mcomp.ResourceExhausted):
                    for number in range(100):
                        name = f"filler-{shift}-{number}"
                        self.grid.create_region(name, 1 << shift)
                        regions.callback(self.grid.drop_region, name)
            self.assertRaises(mcomp.ResourceExhausted, self.queues[0].put, 0)
            yield

    def check(self, language: str) -> None:
        self.check_one_queue(language)
        for count in 2, len(self.names):
            with contextlib.ExitStack() as stack:
                worker = self.run_worker(language, self.names[:count])
                if language == "c":  # the program opens its queues itself
                    stack.enter_context(worker)
                    self.run_job(0)
                    self.wait_until_empty()
                    self.worker.send_signal(signal.SIGSTOP)
                    os.waitid(os.P_PID, self.worker.pid, os.WSTOPPED)
                with self.fill_grid():
                    if language == "c":
                        self.worker.send_signal(signal.SIGCONT)
                    else:
                        stack.enter_context(worker)
                    for _ in range(3):
                        self.run_job(count - 1)
                    if language == "python":  # its program has not configured logging
                        wait_until(lambda: "waiting for space" in self.output.read_text(), what="a warning")
                self.run_job(0)
                self.wait_until_empty()

    def check_one_queue(self, language: str) -> None:
        """The worker waits for its only queue: from its start, or in C after a drop."""
        with contextlib.ExitStack() as stack:
            if language == "c":
                stack.enter_context(self.run_worker(language, self.names[:1]))
                self.run_job(0)
                self.wait_until_empty()
                self.worker.send_signal(signal.SIGSTOP)
                os.waitid(os.P_PID, self.worker.pid, os.WSTOPPED)
            with self.fill_grid():
                before = count_creations(self.servers)
                if language != "c":
                    stack.enter_context(self.run_worker(language, self.names[:1]))
                self.worker.send_signal(signal.SIGCONT)
                wait_until(lambda: self.list_jobs() or count_creations(self.servers) >= before + 2, what="a retry")
            self.run_job(0)
            self.wait_until_empty()

    def test_readers_wait_for_their_log(self) -> None:
        async def read_async() -> int:
            async with mcomp.aio.Grid(self.servers.config, timeout=PATIENCE_S) as grid:
                async for entry in grid.log("late").read():
                    return int(entry.data)
            return 0

        with ThreadPoolExecutor() as pool:
            with self.fill_grid():
                before = count_creations(self.servers)
                readers = (
                    pool.submit(lambda: next(self.grid.log("late").read()).data),
                    pool.submit(asyncio.run, read_async()),
                )
                wait_until(lambda: count_creations(self.servers) >= before + 4 or any(one.done() for one in readers))
            self.grid.log("late").append(7)
            self.assertEqual([one.result(PATIENCE_S) for one in readers], [7, 7])
        self.grid.log("late").drop()

    def wait_until_empty(self) -> None:
        wait_until(lambda: not any(queue.counts().taken for queue in self.queues))

    def test_grpc(self) -> None:
        request = {"queue": self.names[0], "fallback_queues": self.names[1:2]}
        with Client(self.servers) as client:
            with self.fill_grid():
                self.assertFalse(client.TakeJob(queue=self.names[0]).HasField("job"))
                self.queues[1].put(1, delay=1.2)  # after the call's next attempt to create the queue
                self.assertEqual(client.TakeJob(**request, wait_ms=20000).job.value.integer, 1)
                self.queues[1].clear()
            self.queues[0].put(0)
            self.assertEqual(client.TakeJob(**request).job.queue, self.names[0])
            self.queues[0].clear()


for suite in ManyQueues, Rights, Outage, FrozenNode, SmallGrid, FullGrid:
    for name in LANGUAGES:
        if name != "c" or suite not in (FrozenNode, SmallGrid):  # that program opens its queues itself
            setattr(suite, f"test_{name}", lambda self, language=name: self.check(language))
del suite

if __name__ == "__main__":
    case.main()
