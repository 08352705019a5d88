# SPDX-License-Identifier: Apache-2.0
"""Long updates of an array on all nodes, which journals hold instead of their results."""

from __future__ import annotations

import struct
from collections.abc import Iterable
from pathlib import Path

import numpy as np

from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until

NEEDS_UPDATES = 256  # in the required features of a journal's header


def has_updates(journal: str) -> bool:
    """Returns true if the journal's header says that its records may hold updates."""
    with open(journal, "rb") as file:
        return bool(struct.unpack_from("<Q", file.read(24), 16)[0] & NEEDS_UPDATES)


def request_downgrade(config: str) -> None:
    """Creates the file that asks for a downgrade, in the default state directory of this mcomp.cfg."""
    Path(config).with_name("state").joinpath("downgrade").touch()


class Updates:
    """A client that updates 1 MiB on each node, and its model. The updates do not commute, and none is idempotent."""

    def __init__(self, config: str, nodes: int) -> None:
        self.client = mcomp.Grid(config, timeout=PATIENCE_S)
        self.arrays = [
            self.client.create_region(f"updated-{node}", shape=(2048, 128), dtype="f4", node=node).array()
            for node in range(nodes)
        ]
        self.rng = np.random.default_rng(1)
        self.model = self.rng.random((2048, 128), "f4")
        for array in self.arrays:
            array[...] = self.model

    def close(self) -> None:
        self.client.close()

    def change(self) -> None:
        row, column = self.rng.random(128, "f4"), self.rng.random(2048, "f4")
        for array in *self.arrays, self.model:
            array += row
            array *= 0.75
            array[:, 3] -= column

    def change_until_logged(self, journals: Iterable[str]) -> None:
        def is_logged(journal: str) -> bool:
            self.change()
            return has_updates(journal)

        for journal in journals:
            wait_until(lambda journal=journal: is_logged(journal), what=f"an update in {journal}")
        self.change()

    def verify(self) -> None:
        for array in self.arrays:
            np.testing.assert_array_equal(array.read(), self.model)
