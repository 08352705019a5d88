# SPDX-License-Identifier: Apache-2.0
"""Measures what a grid uses, and finds the quantities that keep growing."""

from __future__ import annotations

import contextlib
import glob
import os
import statistics
from collections.abc import Iterable

from lib.grid import SHARED_MEMORY
from lib.replicated import SECOND, ReplicatedGrid
from lib.waiting import own_memory_bytes

Sample = dict[tuple[str, str], int]  # by quantity and by the process or directory that uses it

# How much each quantity may rise without counting as a leak.
TOLERANCES = {
    "region KiB": 4096,
    "directory entries": 3,
    "sessions": 3,
    "process KiB": 8192,  # what one more arena of malloc() may keep
    "descriptors": 4,
    "threads": 2,
    "shared KiB": 4096,
    "disk KiB": 2048,
    "files": 6,
}


def list_file_sizes(paths: Iterable[str]) -> list[int]:
    """Returns the allocated KiB of each file that still exists."""
    sizes = []
    for path in paths:
        with contextlib.suppress(FileNotFoundError):
            sizes.append(os.stat(path).st_blocks // 2)
    return sizes


def measure(grid: ReplicatedGrid, region_lengths: list[int]) -> Sample:
    sample = {
        ("region KiB", "the grid"): sum(region_lengths) >> 10,
        ("directory entries", "the grid"): len(region_lengths),
        ("shared KiB", "the grid"): sum(list_file_sizes(glob.glob(f"{SHARED_MEMORY}/*mcomp.{grid.name}.*"))),
    }
    for (node, side), daemon in [*grid.processes.items(), *grid.snapshot_processes.items()]:
        owner = f"{daemon.name} {node}{' --second' if side == SECOND else ''} (pid {daemon.pid})"
        sample["process KiB", owner] = own_memory_bytes(daemon.pid) >> 10
        sample["descriptors", owner] = len(os.listdir(f"/proc/{daemon.pid}/fd"))
        sample["threads", owner] = len(os.listdir(f"/proc/{daemon.pid}/task"))
    for node in range(grid.nodes):
        sample["sessions", f"node {node}"] = grid.status(node, grid.primary(node)).get("sessions", 0)
    for directory in ("journal", "snapshots", "state"):
        sizes = list_file_sizes(
            os.path.join(parent, name)
            for machine in range(grid.nodes)
            for parent, _, names in os.walk(grid.disk(machine, directory))
            for name in names
        )
        sample["disk KiB", directory], sample["files", directory] = sum(sizes), len(sizes)
    return sample


def total(sample: Sample, quantity: str) -> int:
    return sum(value for (name, _), value in sample.items() if name == quantity)


def find_leaks(earlier: list[Sample], later: list[Sample]) -> list[str]:
    """Describes each quantity whose minimum in the later period exceeds its median in the earlier one. Background work
    raises single samples, but a leak raises all. Omits processes that were restarted."""
    leaks = []
    for key in sorted(earlier[0].keys() & later[-1].keys()):
        before, after = statistics.median_low(sample[key] for sample in earlier), min(sample[key] for sample in later)
        if after > before + TOLERANCES[key[0]]:
            leaks.append(f"{key[0]} of {key[1]} rose from {before} to {after}")
    return leaks
