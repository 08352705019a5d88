#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: bench.py [--rounds N] [--seconds S] [SIZE ...]

How fast this client is beside the one in C (`mcomp bench`), on a grid of its own: one connection, one call after the other, at random addresses. Both
take turns, S seconds each, N times. Bandwidth is the size by the median time of a call. The table has the best turn of each, which other programs on
the machine disturb least. Sizes are bytes. Needs build/release.
"""
import argparse
import json
import pathlib
import random
import statistics
import sys
import time

HERE = pathlib.Path(__file__).resolve().parent
sys.path[:0] = [str(HERE), str(HERE.parents[1] / "test")]

from lib import grid as real  # noqa: E402

import mcomp  # noqa: E402

SEGMENT = 64 << 20


def in_c(server, operation, size, seconds):
    """Bytes a second."""
    while True:
        done = json.loads(server.mcomp("bench", "--op", operation, "--size", size, "--seconds", f"{seconds:g}", "--json").stdout)
        if done["operations"]:  # else the machine stood still
            return size / done["latency_ns"]["p50"] * 1e9


def in_python(call, size, seconds):
    """The same."""
    places, times = SEGMENT // size, []
    now = time.perf_counter()
    end = now + seconds
    while now < end:
        address = random.randrange(places) * size
        begin = time.perf_counter()
        call(address)
        now = time.perf_counter()
        times.append(now - begin)
    return size / statistics.median(times)


def main():
    parser = argparse.ArgumentParser(description="Bandwidth of the Python client beside the one in C.")
    parser.add_argument("sizes", metavar="SIZE", type=int, nargs="*", default=[1 << 16, 1 << 18, 1 << 20, 4 << 20])
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--seconds", type=float, default=0.3)
    options = parser.parse_args()
    with real.Grid(segment_size=str(SEGMENT)) as server, mcomp.Grid(server.config) as grid:
        print(f"{'call':10} {'bytes':>8} {'C, MB/s':>9} {'Python':>9} {'quotient':>9}")
        for size in options.sizes:
            buffer = bytearray(random.randbytes(size))
            calls = {"read": ("read", lambda at: grid.read(at, size)), "readinto": ("read", lambda at: grid.readinto(at, buffer)),
                     "write": ("write", lambda at: grid.write(at, buffer))}
            for name, (operation, call) in calls.items():
                call(0)
                pairs = [(in_c(server, operation, size, options.seconds), in_python(call, size, options.seconds)) for _ in range(options.rounds)]
                c, python = (max(column) / 1e6 for column in zip(*pairs))
                print(f"{name:10} {size:8} {c:9.0f} {python:9.0f} {python / c:9.2f}", flush=True)


if __name__ == "__main__":
    main()
