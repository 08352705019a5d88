# SPDX-License-Identifier: Apache-2.0
"""Runs replay.c against a new server. Each function returns the totals of the last phase of its requests."""

from __future__ import annotations

import getpass
import json
import os
import socket
import subprocess
import sys
import tempfile

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
from measure import READY_S, BuildGrid, Redis, build_of, find_server, tool
from lib.grid import Port
from lib.waiting import wait_until

MIB = 1 << 20
END_OF_PHASE = "m - 0\n"
Totals = dict[str, int]


def replay(store: str, port: int, pid: int, mib: int, requests: str) -> Totals:
    command = [tool("replay/replay"), store, str(port), str(pid), str(mib * MIB)]
    start, *_, last = map(
        json.loads, subprocess.check_output(command, input=END_OF_PHASE + requests, text=True).split()
    )
    return {**last, "growth_kib": last["resident_kib"] - start["resident_kib"]}


def replay_on_mcomp(structure: str, mib: int, requests: str, build: str | None = None, journal: bool = False) -> Totals:
    with (
        tempfile.TemporaryDirectory(prefix="mcomp-bench-", dir="/var/tmp") as disk,
        BuildGrid(build, segment_size=f"{mib + 16}MiB", start=False) as grid,
    ):
        if journal:
            with open(grid.config, "a", encoding="utf-8") as file:
                file.write(f'journal = "always"\njournal_directory = "{disk}"\n')
        with build_of(build):
            grid.start(0)
        return replay(structure, grid.port(0), grid.past[0].process.pid, mib, requests)


def replay_on_redis(policy: str, mib: int, requests: str) -> Totals:
    """Redis gets the cache's size on top of what it uses when empty."""
    with Redis("--maxmemory-policy", f"allkeys-{policy}", program=find_server("redis")) as redis:
        empty = int(redis.say("INFO", "memory").split("used_memory:")[1].split()[0])
        redis.say("CONFIG", "SET", "maxmemory", str(empty + mib * MIB))
        return replay("redis", redis.port.number, redis.process.pid, mib, requests)


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def replay_on_memcached(mib: int, requests: str) -> Totals:
    port = Port()
    options = f"-l 127.0.0.1 -p {port.number} -U 0 -t 1 -R 64 -m {mib} -u {getpass.getuser()}"
    with subprocess.Popen(["memcached", *options.split()]) as server:
        try:
            wait_until(lambda: is_listening(port.number), READY_S, "memcached")
            return replay("memcached", port.number, server.pid, mib, requests)
        finally:
            server.terminate()
            port.close()
