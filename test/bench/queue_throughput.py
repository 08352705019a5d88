# SPDX-License-Identifier: Apache-2.0
"""usage: queue_throughput.py mcomp PROCESSES SECONDS
       queue_throughput.py redis PORT PROCESSES SECONDS

queue_throughput.c in Python, with redis-py beside mcomp."""
from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable

from measure import TOP, tool

Turn = Callable[[], None]  # enqueues, fetches and acknowledges one job
sys.path += [tool("redis-py"), os.path.join(TOP, "clients", "python")]


def use_mcomp() -> Turn:
    import mcomp
    jobs = mcomp.Grid().jobs("jobs")

    def turn() -> None:
        jobs.put(1)
        job = jobs.take()
        assert job is not None and job.done()
    return turn


def use_redis(port: int) -> Turn:
    import redis
    client, mine = redis.Redis(port=port), f"doing.{os.getpid()}"

    def turn() -> None:
        client.lpush("jobs", 1)
        assert client.lrem(mine, 1, client.lmove("jobs", mine, "RIGHT", "LEFT")) == 1
    return turn


def work(turn: Turn, seconds: float) -> str:
    """Returns the number of jobs and the CPU time that they took."""
    end, used, jobs = time.monotonic() + seconds, time.process_time(), 0
    while time.monotonic() < end:
        turn()
        jobs += 1
    return f"{jobs} {time.process_time() - used}"


def main() -> None:
    kind, *where, processes, seconds = sys.argv[1:]
    connect: Callable[..., Turn] = {"mcomp": use_mcomp, "redis": use_redis}[kind]
    __import__(kind)  # once for all
    pipes, (gate, closed) = [], os.pipe()
    for _ in range(int(processes)):
        reader, writer = os.pipe()
        if os.fork() == 0:
            os.close(closed)
            turn = connect(*map(int, where))
            turn()
            os.write(writer, b"ready")
            os.read(gate, 1)  # ends when all are ready
            os.write(writer, work(turn, float(seconds)).encode())
            os._exit(0)  # the nodes detect the disconnect on their own
        os.close(writer)
        pipes.append(reader)
    for reader in pipes:
        os.read(reader, 5)
    os.close(closed)
    jobs, used = (sum(figures) for figures in zip(*(map(float, os.read(reader, 64).split()) for reader in pipes)))
    for _ in pipes:
        os.wait()
    print(json.dumps({"jobs": jobs, "jobs_per_second": jobs / float(seconds), "client_us": used * 1e6 / jobs}))


if __name__ == "__main__":
    main()
