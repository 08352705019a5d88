# SPDX-License-Identifier: Apache-2.0
"""Job queues on a real grid: killed workers and servers, and the examples in the manual."""

from __future__ import annotations

import contextlib
import io
import asyncio
import gc
import json
import logging
import os
import re
import subprocess
import sys
import unittest
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import support
from lib import grid as real
from lib.pairs import Pairs
from lib.snapshots import repeat_if_late
from lib.stalls import timing, with_short_timeout
from lib.waiting import PATIENCE_S, wait_until

import mcomp
from mcomp import aio

PAGE = support.ROOT / "docs" / "use" / "jobs.md"
MIB = 1 << 20

WORKER = """
import sys
import mcomp
grid = mcomp.Grid(sys.argv[1], timeout=float(sys.argv[2]))
for job in grid.jobs("work", lease=1):
    grid.dict("seen").add(str(job.data))
    if job.done():
        print(job.data, flush=True)
"""


class Queues(unittest.TestCase):
    def open(self, **options: Any) -> None:
        self.real = self.enterContext(real.Grid(**{"nodes": 2, "segment_size": 8 * MIB, **options}))
        self.grid = self.enterContext(mcomp.Grid(self.real.config, timeout=PATIENCE_S))

    def take(self, queue: mcomp.Queue) -> mcomp.Job:
        job = queue.take(PATIENCE_S)
        assert job is not None
        return job

    def test_put_take_and_done(self) -> None:
        self.open()
        mails = self.grid.jobs("mails")
        self.assertIsNone(mails.take())
        values = [{"to": "ana"}, "grün", b"\xff", 7, 0.5, None]
        self.assertEqual([mails.put(value) for value in values], [1, 2, 3, 4, 5, 6])
        mails.put("later", delay=1e6)
        self.assertEqual(mails.counts(), (6, 1, 0, 0))
        seen = []
        for job in mails:
            with job:
                seen.append(job.data)
            if len(seen) == len(values):
                break
        self.assertEqual((seen, mails.counts()), (values, (0, 1, 0, 0)))
        self.assertIsNone(mails.take())

    def test_put_wakes_a_waiting_worker(self) -> None:
        self.open()
        mails = self.grid.jobs("mails")
        with ThreadPoolExecutor(4) as pool:
            workers = [pool.submit(lambda: self.take(mails).data) for _ in range(4)]
            for number in range(4):
                mails.put(number)
            self.assertEqual({worker.result() for worker in workers}, set(range(4)))

    def test_worker_keeps_waiting_when_the_queue_is_dropped(self) -> None:
        self.open()
        mails = self.grid.jobs("mails")
        mails.put("old")
        self.assertTrue(self.take(mails).done())
        with ThreadPoolExecutor(1) as pool:
            worker = pool.submit(lambda: self.take(mails).data)
            self.grid.drop_region("jobs/mails")
            self.grid.jobs("mails").put("new")
            self.assertEqual(worker.result(), "new")

    def test_a_queue_is_dropped_while_a_worker_waits_for_its_first_job(self) -> None:
        self.open()
        self.grid.jobs("work").put("old")
        self.take(self.grid.jobs("work")).done()
        with mcomp.Grid(self.real.config, timeout=PATIENCE_S) as other, ThreadPoolExecutor() as pool:
            waiting = pool.submit(lambda: self.take(other.jobs("work")).data)
            wait_until(
                lambda: any(client["requests"] for client in json.loads(self.real.mcomp("--json", "clients").stdout))
            )
            self.grid.drop_region("jobs/work")
            self.grid.jobs("work").put("new")
            self.assertEqual(waiting.result(PATIENCE_S), "new")

    def test_exception_retries_the_job_until_it_fails(self) -> None:
        self.open()
        mails = self.grid.jobs("mails", attempts=2, pause=0)
        mails.put("x")
        for attempts in (1, 2):
            with self.assertLogs("mcomp", logging.ERROR) as logs, self.take(mails) as job:
                self.assertEqual(job.attempts, attempts)
                raise ValueError("no such mailbox")
            self.assertIn("no such mailbox", logs.output[0])
        self.assertIsNone(mails.take())
        (failed,) = mails.failed()
        self.assertEqual((failed.data, failed.attempts, mails.counts()), ("x", 2, (0, 0, 0, 1)))
        self.assertTrue(failed.retry())
        with self.assertRaises(SystemExit), self.take(mails):
            sys.exit()
        job = self.take(mails)
        self.assertEqual(job.attempts, 1)  # the attempt that ended in sys.exit() did not count
        self.assertTrue(job.retry(delay=1e6))
        self.assertFalse(job.done())
        self.assertEqual(mails.counts(), (0, 1, 0, 0))

    def test_exception_is_printed_if_logging_is_not_configured(self) -> None:
        self.open()
        mails = self.grid.jobs("mails")
        mails.put("x")
        with contextlib.redirect_stderr(io.StringIO()) as printed, self.take(mails):
            raise ValueError("no such mailbox")
        self.assertRegex(
            printed.getvalue(), r"mcomp: <mcomp job 1 of mails> failed at attempt 1\n(?s:.*)ValueError: no such mailbox"
        )

    def test_lease_is_renewed_while_the_job_is_held(self) -> None:
        def check(lease: float) -> None:
            name = f"mails-{lease}"
            mails = self.grid.jobs(name, lease=lease)
            mails.put("x")
            job = self.take(mails)
            with timing():
                self.assertIsNone(self.grid.jobs(name).take(3 * lease))
                self.assertTrue(job.done())

        self.open()
        with_short_timeout(self, check, 1)

    def test_exiting_program_returns_its_job(self) -> None:
        self.open()
        mails = self.grid.jobs("mails")
        mails.put("x")
        # the latter limits the return at exit
        options = {"config": str(self.real.config), "timeout": PATIENCE_S, "connect_timeout": PATIENCE_S}
        program = f"import mcomp; job = mcomp.Grid(**{options}).jobs('mails', lease=3600).take(); print(job.data)"
        done = subprocess.run(
            [sys.executable, "-c", program],
            env={**os.environ, "PYTHONPATH": str(support.PACKAGE)},
            capture_output=True,
            text=True,
            check=True,
        )
        self.assertEqual((done.stdout, done.stderr), ("x\n", ""))
        self.assertEqual(self.take(mails).attempts, 1)

    def test_garbage_collected_job_goes_to_the_next_worker(self) -> None:
        self.open()
        mails = self.grid.jobs("mails", lease=1)
        mails.put("x")
        self.take(mails)
        gc.collect()
        self.assertEqual(self.take(mails).attempts, 2)

    def test_a_full_queue_grows(self) -> None:
        self.open(nodes=1)
        mails = self.grid.jobs("mails", MIB)
        for number in range(2000):
            mails.put("x" * 1000)
        self.assertEqual(mails.counts().waiting, 2000)
        # the exact size depends on randomly seeded hashes
        self.assertGreater(self.grid.region("jobs/mails").info.length, 2000 * 1000)
        for number in range(2000):
            self.assertTrue(self.take(mails).done(), number)

    def test_invalid_arguments_are_rejected(self) -> None:
        self.open()
        self.grid.dict("one")["x"] = 1
        mails = self.grid.jobs("mails")
        for call in (
            lambda: mails.put("x" * (4 << 20)),
            lambda: mails.put(1, delay=-1),
            lambda: self.grid.jobs("no\tnames"),
            lambda: self.grid.jobs("short", lease=0.5).take(),
            lambda: self.grid.jobs("many", attempts=10001).put(1),
        ):
            self.assertRaises(mcomp.InvalidArgument, call)

    def test_asyncio(self) -> None:
        self.open()

        async def run() -> None:
            async with aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                mails = grid.jobs("mails", pause=0, attempts=1)
                self.assertIsNone(await mails.take())
                waiting = asyncio.create_task(mails.take(PATIENCE_S))
                await mails.put(1)
                job = await waiting
                assert job is not None
                self.assertEqual((job.data, await job.done()), (1, True))
                await mails.put(2)
                async for job in mails:
                    async with job:
                        raise ValueError("not now")
                    break
                self.assertEqual([job.data for job in await mails.failed()], [2])
                self.assertEqual(await mails.counts(), (0, 0, 0, 1))

        with self.assertLogs("mcomp", logging.ERROR):
            asyncio.run(run())

    def run_workers(self, config: str, grid: mcomp.Grid, lose: Callable[[int], None], rounds: int) -> None:
        """Runs three workers. Each round kills one of them and calls lose() to kill a server."""

        def start() -> subprocess.Popen[str]:
            return subprocess.Popen(
                [sys.executable, "-c", WORKER, config, str(PATIENCE_S)],
                stdout=subprocess.PIPE,
                text=True,
                env={**os.environ, "PYTHONPATH": str(support.PACKAGE)},
            )

        work, count = grid.jobs("work"), 100 * rounds
        workers = [start() for _ in range(3)]
        done: Counter[int] = Counter()

        def kill_worker(worker: subprocess.Popen[str]) -> None:
            worker.kill()
            done.update(map(int, worker.communicate()[0].split()))

        for number in range(count):
            work.put(number)
            if number % 100 == 50:
                kill_worker(workers.pop(0))
                workers.append(start())
                lose(number // 100)
        wait_until(lambda: work.counts() == (0, 0, 0, 0))
        for worker in workers:
            kill_worker(worker)
        self.assertEqual(set(grid.dict("seen")), {str(number) for number in range(count)})
        self.assertEqual([number for number, times in done.items() if times > 1], [])
        self.assertGreater(len(done), count - 10 * rounds)  # a killed worker may not have printed its last job

    def test_all_jobs_complete_when_workers_and_servers_are_killed(self) -> None:
        self.open(nodes=1)

        def lose(_: int) -> None:
            self.real.kill(0)
            self.real.start(0)

        self.run_workers(self.real.config, self.grid, lose, 3)

    def test_all_jobs_complete_across_failover(self) -> None:
        with Pairs(nodes=3, segment_size=4 * MIB) as pairs, mcomp.Grid(pairs.config, timeout=PATIENCE_S) as grid:
            grid.jobs("work").counts()
            node = grid.region("jobs/work").info.address // (4 * MIB)
            self.run_workers(pairs.config, grid, lambda number: pairs.lose(node) if number == 1 else None, 3)
            pairs.start(node)
            pairs.wait_for_copies()
            pairs.assert_copies_are_equal()

    def test_snapshot_and_restore(self) -> None:
        self.open(snapd=True)
        mails = self.grid.jobs("mails")
        mails.put("x")
        file = repeat_if_late(lambda: self.grid.take_snapshot(timeout=PATIENCE_S))
        self.assertTrue(self.take(mails).done())
        self.grid.restore_snapshot(file, timeout=PATIENCE_S)
        self.assertEqual(self.take(mails).data, "x")

    def test_manual_examples(self) -> None:
        self.open()
        namespace: dict[str, Any] = {"send": lambda mail: self.assertEqual(mail, {"to": "ana"})}
        blocks = re.findall(r"```python\n(.*?)```", PAGE.read_text(encoding="utf-8"), re.S)
        self.assertGreaterEqual(len(blocks), 2)
        for block in blocks:
            code = block.replace("mcomp.Grid()", f"mcomp.Grid({str(self.real.config)!r})")
            exec(re.sub(r"^(for job in .*:\n(?:    .*\n)+)", r"\1    break\n", code, flags=re.M), namespace)  # pylint: disable=exec-used
        self.assertEqual(namespace["mails"].counts()[0], 0)
        namespace["grid"].close()


if __name__ == "__main__":
    unittest.main()
