# SPDX-License-Identifier: Apache-2.0
"""Helpers for tests in which nodes join: a grid whose machines get a new mcomp.cfg one by one, and a writer that shows
whether a snapshot left a node out."""

from __future__ import annotations

import contextlib
import os
import shutil
import threading
from collections.abc import Iterator
from typing import Any

from lib.grid import Daemon, Grid
from lib.memory_loss import lose_memory
from lib.txn import word
from lib.waiting import idle, wait_until
from lib.wire import Closed, Connection, Malformed

K = 1 << 20


class SeparateGrid(Grid):
    """Each node has its own mcomp.cfg, state directory and snapshot directory. A listed node's section reaches a
    machine only through publish()."""

    def home(self, node: int) -> str:
        return self.path(f"machine{node}")

    def config_of(self, node: int) -> str:
        """Returns the path of the machine's mcomp.cfg. A new machine gets the current file."""
        if not os.path.exists(self.home(node)):
            self.publish(node)
        return f"{self.home(node)}/mcomp.cfg"

    def publish(self, *nodes: int, text: str | None = None) -> None:
        """Replaces mcomp.cfg on these machines, or on all, with the grid's current file or with `text`."""
        for node in nodes or range(self.nodes):
            os.makedirs(self.home(node), exist_ok=True)
            with open(f"{self.home(node)}/new", "w", encoding="utf-8") as file:
                file.write(text or self.text())
            os.rename(file.name, f"{self.home(node)}/mcomp.cfg")

    def text(self) -> str:
        with open(self.config, encoding="utf-8") as file:
            return file.read()

    @contextlib.contextmanager
    def on_machine(self, node: int) -> Iterator[None]:
        """Makes the grid use this machine's mcomp.cfg for the duration of the block."""
        shared, self.config = self.config, self.config_of(node)
        try:
            yield
        finally:
            self.config = shared

    def launch(self, node: int = 0, *arguments: Any, **options: Any) -> Daemon:
        with self.on_machine(node):
            return super().launch(node, *arguments, **options)

    def launch_snapd(self, node: int = 0, *arguments: Any, **options: Any) -> Daemon:
        with self.on_machine(node):
            return super().launch_snapd(node, *arguments, **options)

    def add_node(self, **options: str) -> int:
        node = self.list_node(**options)
        self.publish()
        self.start_added(node)
        self.wait_until_joined(node)
        return node

    def replace_machines(self, *nodes: int) -> None:
        """Stops these machines, and takes away their memory and disks."""
        lose_memory(self, *nodes)
        for node in nodes:
            shutil.rmtree(self.home(node))


def call(grid: Grid, node: int, operation: str, **fields: Any) -> dict[str, Any]:
    """Sends one request on a new connection. Returns {} if the server is down."""
    try:
        with Connection(grid.port(node), hello=False, tls=grid.tls) as connection:
            connection.call("hello", protocol_version=1, supports_growth=True)
            response: dict[str, Any] = connection.call(operation, **fields)
            return response
    except (OSError, Closed, Malformed):  # Malformed: a farewell
        return {}


def status(grid: Grid, node: int) -> dict[str, Any]:
    result: dict[str, Any] = call(grid, node, "status").get("node_status", {})
    return result


def counts(grid: Grid, nodes: int) -> list[int]:
    """Returns the node count of each of the first `nodes` servers."""
    return [status(grid, node).get("node_count", 0) for node in range(nodes)]


def wait_for_reason(grid: Grid, node: int, words: str) -> str:
    """Waits until the node says that it has not joined because of `words`, and returns its text. Fails at once if it
    serves."""

    def find_reason() -> str:
        found = status(grid, node)
        assert not found.get("segment_id"), f"node {node} serves, although: {words}"
        return str(found["join_text"]) if words in found.get("join_text", "") else ""

    return str(wait_until(find_reason, what=f"node {node} to say {words!r}"))


def wait_until_served(grid: Grid, *nodes: int) -> None:
    for node in nodes or range(grid.nodes):
        wait_until(
            lambda node=node: call(grid, node, "read", address=node * K, length=1).get("status") == "OK",
            what=f"node {node} to serve",
        )


@contextlib.contextmanager
def hold_in_restore(grid: Grid, node: int) -> Iterator[None]:
    """Begins a restore on one node and sends no data. Until the block ends, the node cannot raise its count."""
    with Connection(grid.port(node), tls=grid.tls) as connection:
        count = connection.hello["node_count"]
        wait_until(lambda: connection.call("restore_begin", restore_id=7, node_count=count)["status"] == "OK")
        yield


class Staircase(threading.Thread):
    """Writes increasing numbers to the first word of each node, from the last node that has ever served down to node 0.
    So at any instant, a node that is not zero has at least the number of the node before it. Servers may be killed
    meanwhile."""

    def __init__(self, grid: Grid) -> None:
        super().__init__()
        self.grid, self.nodes, self.number, self.is_over = grid, grid.nodes, 0, False
        self.first_numbers = dict.fromkeys(range(grid.nodes), 1)  # the first number that each node got

    def __enter__(self) -> Staircase:
        self.start()
        return self

    def __exit__(self, *_: object) -> None:
        self.is_over = True
        self.join()

    def write(self, node: int, number: int) -> bool:
        idle(0.002)
        return call(self.grid, node, "write", address=node * K, data=word(number)).get("status") == "OK"

    def run(self) -> None:
        while not self.is_over:
            number = self.number + 1
            if self.nodes < self.grid.nodes and self.write(self.nodes, number):
                self.first_numbers[self.nodes] = number
                self.nodes += 1
            for node in reversed(range(self.nodes)):
                while not self.write(node, number):
                    if self.is_over:
                        return
            self.number = number

    def wait_for_all_nodes(self) -> None:
        wait_until(
            lambda: self.number >= self.first_numbers.get(self.grid.nodes - 1, 1 << 60), what="writes to all nodes"
        )

    def check_image(self, image: bytes) -> None:
        """Checks that a snapshot shows one instant, and includes every node that was written before that."""
        numbers = [int.from_bytes(image[at : at + 8], "little") for at in range(0, len(image), K)]
        needed = sum(first <= numbers[0] for first in self.first_numbers.values())
        assert len(numbers) >= needed, f"the snapshot leaves out a node: {numbers}, first numbers {self.first_numbers}"
        assert numbers[:needed] == sorted(numbers[:needed]) and max(numbers) <= numbers[0] + 1, (
            f"not one instant: {numbers}"
        )
