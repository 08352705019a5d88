# SPDX-License-Identifier: Apache-2.0
"""A model of a grid's bytes, for comparing its periodic snapshots with what clients have written."""

import json
import random
import time
from pathlib import Path

from lib.grid import Grid
from lib.snapshots import CHUNK, PAGE, File
from lib.waiting import wait_until

K = 3 * CHUNK + 5 * PAGE  # each node's last window is short
SETTINGS = 'interval = "200ms" full_interval = "1h" keep = 100'


def flip_byte(path: Path, offset: int) -> None:
    with open(path, "r+b") as file:
        file.seek(offset)
        byte = file.read(1)[0]
        file.seek(offset)
        file.write(bytes([byte ^ 1]))


def list_snapshots(grid: Grid) -> list[dict]:
    """Returns the entries of `mcomp snapshot list`, or none while no leader answers."""
    done = grid.mcomp("--json", "snapshot", "list", check=False)
    return json.loads(done.stdout) if done.returncode == 0 else []


def next_snapshot(grid: Grid, differential: bool = False) -> dict:
    """Returns the entry of the first intact snapshot, or differential, that is cut after this call."""
    now_ns = time.time_ns()

    def find() -> list[dict]:
        entries = [entry for entry in list_snapshots(grid) if entry["sound"] and ("base" in entry or not differential)]
        return [entry for entry in entries if int(entry["header"]["cut_utc_ns"]) > now_ns]

    return wait_until(find, what="the next snapshot")[-1]


class Model:
    """Starts with random data everywhere."""

    def __init__(self, grid: Grid, seed: int) -> None:
        self.grid, self.rng = grid, random.Random(seed)
        self.data = bytearray(K * grid.nodes)
        self.write(0, self.rng.randbytes(len(self.data)))

    def write(self, address: int, data: bytes) -> None:
        self.grid.mcomp("load", "-", address, stdin=data)
        self.data[address : address + len(data)] = data

    def change(self) -> None:
        """Writes a few bytes anywhere and at the end of a node, and zeroes a page."""
        self.write(self.rng.randrange(len(self.data) - 2 * PAGE), self.rng.randbytes(self.rng.randrange(1, 2 * PAGE)))
        self.write(self.rng.randrange(K, len(self.data) + 1, K) - 8, self.rng.randbytes(8))
        self.write(self.rng.randrange(0, len(self.data), PAGE), bytes(PAGE))

    def fetch(self, name: str) -> str:
        path = self.grid.path("fetched.mcsnap")
        self.grid.mcomp("snapshot", "fetch", name, path)
        return path

    def assert_equals(self, image: bytes, what: str) -> None:
        pages = range(0, max(len(image), len(self.data)), PAGE)
        wrong = [hex(at) for at in pages if image[at : at + PAGE] != self.data[at : at + PAGE]]
        assert not wrong, f"{what} differs from the model in the pages at {wrong[:8]}"

    def check_next(self, differential: bool = True) -> dict:
        """Fetches the next snapshot, and compares it through a reader that knows only full files."""
        entry = next_snapshot(self.grid, differential)
        self.assert_equals(File(self.fetch(entry["file"])).image(), entry["file"])
        return entry

    def check_grid(self) -> None:
        self.assert_equals(self.grid.mcomp("read", 0, len(self.data)).stdout, "the grid")
