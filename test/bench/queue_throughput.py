# SPDX-License-Identifier: Apache-2.0
"""usage: queue_throughput.py mcomp PROCESSES SECONDS
       queue_throughput.py redis PORT PROCESSES SECONDS

The Python version of queue_throughput.c. It compares mcomp with redis-py."""

from __future__ import annotations

import json
import os
import sys
import time
from collections.abc import Callable

from measure import TOP, tool

Cycle = Callable[[], None]  # enqueues, fetches and acknowledges one job
sys.path += [tool("redis-py"), os.path.join(TOP, "clients", "python")]


def use_mcomp() -> Cycle:
    import mcomp

    jobs = mcomp.Grid().jobs("jobs")

    def cycle() -> None:
        jobs.put(1)
        job = jobs.take()
        assert job is not None and job.done()

    return cycle


def use_redis(port: int) -> Cycle:
    import redis

    client, processing = redis.Redis(port=port), f"doing.{os.getpid()}"

    def cycle() -> None:
        client.lpush("jobs", 1)
        assert client.lrem(processing, 1, client.lmove("jobs", processing, "RIGHT", "LEFT")) == 1

    return cycle


def work(cycle: Cycle, seconds: float) -> str:
    """Returns the number of jobs and the CPU time that they took."""
    end, used, jobs = time.monotonic() + seconds, time.process_time(), 0
    while time.monotonic() < end:
        cycle()
        jobs += 1
    return f"{jobs} {time.process_time() - used}"


def main() -> None:
    kind, *where, processes, seconds = sys.argv[1:]
    connect: Callable[..., Cycle] = {"mcomp": use_mcomp, "redis": use_redis}[kind]
    __import__(kind)  # import before forking, so that the children share the module
    pipes, (gate, closed) = [], os.pipe()
    for _ in range(int(processes)):
        reader, writer = os.pipe()
        if os.fork() == 0:
            os.close(closed)
            cycle = connect(*map(int, where))
            cycle()
            os.write(writer, b"ready")
            os.read(gate, 1)  # blocks until all children are ready
            os.write(writer, work(cycle, float(seconds)).encode())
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
