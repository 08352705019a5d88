# SPDX-License-Identifier: Apache-2.0
"""Grids with migration = "full", the program that fills their dictionaries, and a reader of their region directory."""

from __future__ import annotations

import contextlib
import dataclasses
import json
import re
import struct
import subprocess
from collections.abc import Iterator
from typing import Any

from lib.grid import PROGRAMS, Grid, program
from lib.waiting import wait_until
from lib.wire import Connection

PROGRAMS["grower"] = "test/integration/grower"
MIB, GIB = 1 << 20, 1 << 30
PAGE, ENTRY_BYTES, HEADER_BYTES = 4096, 256, 40
IN_USE, DROPPED = 1, 2
PROTECTED, EXTENDED = 4, 8
PLACEHOLDER = "mcomp/placeholder"


class SplittingGrid(Grid):
    segment_size: int
    config: str

    def __init__(self, **options: Any) -> None:
        super().__init__(migration="full", **options)

    def mcomp_with(self, config: str, *arguments: Any) -> subprocess.CompletedProcess[bytes]:
        """Like mcomp(), with another configuration file."""
        own, self.config = self.config, config
        try:
            done: subprocess.CompletedProcess[bytes] = self.mcomp(*arguments)
            return done
        finally:
            self.config = own


@dataclasses.dataclass
class Entry:
    """An entry of the region directory, decoded as docs/internals/regions.md describes it."""

    slot: int
    stored: bytes
    name: str
    state: int
    flags: int
    address: int
    length: int
    hashes: tuple[int, int]


def header_address(grid: SplittingGrid) -> int:
    return grid.initial_nodes * grid.segment_size - PAGE


def slot_address(grid: SplittingGrid, slot: int) -> int:
    return header_address(grid) - (slot + 1) * ENTRY_BYTES


def read_bytes(grid: SplittingGrid, address: int, length: int) -> bytes:
    with Connection(grid.port(address // grid.segment_size)) as connection:
        return bytes(connection.call("read", address=address, length=length)["read"]["data"])


def read_directory(grid: SplittingGrid) -> list[Entry]:
    """Returns the entries that are not free, as of one instant."""
    slots = struct.unpack_from("<I", read_bytes(grid, header_address(grid), HEADER_BYTES), 12)[0]
    data = read_bytes(grid, slot_address(grid, slots - 1), slots * ENTRY_BYTES)
    entries = []
    for slot in range(slots):
        stored = data[(slots - 1 - slot) * ENTRY_BYTES :][:ENTRY_BYTES]
        state, flags = struct.unpack_from("<II", stored, 8)
        if state:
            address, length = struct.unpack_from("<QQ", stored, 208 if flags & EXTENDED else 16)
            entries.append(
                Entry(
                    slot,
                    stored,
                    stored[80:144].rstrip(b"\0").decode(),
                    state,
                    flags,
                    address,
                    length,
                    struct.unpack_from("<II", stored, 248),
                )
            )
    return entries


def find_entry(grid: SplittingGrid, name: str) -> Entry:
    (entry,) = (entry for entry in read_directory(grid) if entry.name == name and entry.state == IN_USE)
    return entry


def parts_of(grid: SplittingGrid, name: str) -> list[Entry]:
    """Returns the entries of a dictionary, in the order of their hash ranges."""
    parts = [
        entry
        for entry in read_directory(grid)
        if re.fullmatch(rf"dict(-\d+)?/{name}", entry.name) and entry.state == IN_USE
    ]
    return sorted(parts, key=lambda entry: entry.hashes)


def is_migrating(grid: SplittingGrid) -> bool:
    return any(entry.name.startswith("migration/") for entry in read_directory(grid))


def wait_for_migration_thread(grid: Grid, node: int = 0) -> None:
    """Waits until the node's migration thread has finished its current work and one more pass of its loop, by queuing
    a Reclaim that has no effect. The node's home process must be serving."""
    with Connection(grid.port(node), tls=grid.tls) as connection:
        ticket = connection.call("reclaim", drop_unwritten=True, user="nobody")["reclaim"]["ticket"]
        wait_until(
            lambda: not connection.call("reclaim", ticket=ticket)["reclaim"]["ticket"], what="the migration thread"
        )


def stop_migrations(grid: SplittingGrid) -> None:
    """Restarts the servers, which makes them forget the demands of earlier puts. Without added nodes, no part then
    moves until the next put."""
    grid.stop()
    grid.start()
    wait_until(lambda: not is_migrating(grid), what="the drop of unfinished migrations")


class Grower:
    """A running test/integration/growth/grower.c. `result` collects what it prints."""

    def __init__(self, process: subprocess.Popen[bytes]) -> None:
        self.process = process
        self.result: dict[str, Any] = {}

    def wait_for_puts(self) -> None:
        assert self.process.stdout
        assert self.process.stderr
        line = self.process.stdout.readline()
        if not line:
            raise AssertionError(f"grower has failed: {self.process.stderr.read().decode()}")
        self.result.update(json.loads(line))

    def finish(self) -> None:
        if not self.result:
            self.wait_for_puts()
        output, errors = self.process.communicate()
        if self.process.returncode != 0:
            raise AssertionError(f"grower has failed: {errors.decode()}")
        self.result.update(json.loads(output), refusal=errors.decode())


@contextlib.contextmanager
def growing(grid: Grid, name: str, **options: int) -> Iterator[Grower]:
    """Runs the grower, whose checks go on until the end of the block. The options are those of its usage."""
    arguments = [program("grower"), grid.config, name, *(f"{key}={value}" for key, value in options.items())]
    with subprocess.Popen(
        arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE, bufsize=0
    ) as process:
        try:
            grower = Grower(process)
            yield grower
            grower.finish()
        finally:
            process.kill()


def grow(grid: Grid, name: str, **options: int) -> dict[str, Any]:
    with growing(grid, name, **options) as grower:
        pass
    return grower.result
