#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The clients in Python, Go and JavaScript follow migrations, splits and added nodes.

Each program in the directory `growth` has two handles of the grid, a busy and an idle one. It reads commands, answers
each with a line of JSON, and exits if a call fails or returns wrong data. The dictionary "d" and the log "l" are
shared, and each program has a queue with its own name.

    touch                    use the idle dictionary, queue and log; the number of the log's last entry
    fill COUNT               store keys, with counters, transactions and a limiter. All of it happens in the middle of
                             scans
    check                    through the idle handle: [stored keys, length, three counters, requests that the limiter
                             has counted]
    clear, overflow          remove all keys; store keys until that fails, and answer with the error
    follow COUNT, followed   start a worker and a log reader; wait for the values that they got
    hold                     take a job and answer, block until the next line, finish the job and answer again
    refuse NODE              try to create a region on a node; answer with the error
    create NODE, read NAME   create, write and grow the region PROGRAM-NODE; watch and read a region through the idle
                             handle
    nodes                    [initial nodes, their size, all nodes, their size]
    grow NAME LENGTH, drop NAME, fetch SNAPSHOT PATH, restore PATH"""

from __future__ import annotations

import contextlib
import json
import os
import re
import shutil
import subprocess
import sys
import unittest
import uuid
from typing import Any
from unittest import mock

from languages import TOP, environment, programs

from lib import case
from lib.grid import Grid
from lib.memory_loss import lose_memory
from lib.replicated import ReplicatedGrid
from lib.snapshots import take
from lib.waiting import PATIENCE_S, wait_until

sys.path.insert(0, f"{TOP}/clients/python")
import mcomp  # noqa: E402  # pylint: disable=wrong-import-position,wrong-import-order
from mcomp._base import wire  # noqa: E402  # pylint: disable=wrong-import-position,wrong-import-order

MIB = 1 << 20
K = 16 * MIB


class Program:
    def __init__(self, name: str, process: subprocess.Popen[str]) -> None:
        self.name, self.process = name, process

    def send(self, *words: object) -> None:
        print(*words, file=self.process.stdin, flush=True)

    def receive(self) -> Any:
        assert self.process.stdout
        line = self.process.stdout.readline()
        assert line, f"the program in {self.name} has failed"
        return json.loads(line)

    def run(self, *words: object) -> Any:
        self.send(" ".join(map(str, words)))
        return self.receive()


class Growth(unittest.TestCase):
    commands: dict[str, list[str]]

    @classmethod
    def setUpClass(cls) -> None:
        found = programs("growth")
        cls.commands = {**found, "python": [*found["python"], "blocking"], "asyncio": [*found["python"], "asyncio"]}

    def start(self, grid: Grid, config: str | None = None) -> None:
        """Starts the grid and the programs. These get a copy of mcomp.cfg that is never updated, unless `config` is
        "url"."""
        self.enterContext(mock.patch.dict(os.environ))  # a secured grid exports its certificate
        self.grid = self.enterContext(grid)
        self.admin = self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S))
        self.programs = self.start_programs(
            f"mcomp://127.0.0.1:{grid.port(0)}" if config == "url" else shutil.copy(grid.config, grid.path("old.cfg"))
        )

    def start_programs(self, config: str) -> list[Program]:
        started = []
        for name, command in self.commands.items():
            process = subprocess.Popen(
                [*command, name, config],
                env=environment(config),
                text=True,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
            started.append(Program(name, self.enterContext(process)))
            self.addCleanup(process.kill)
        return started

    def run_all(self, *words: object) -> list[Any]:
        """Runs a command in all programs at once."""
        for program in self.programs:
            program.send(" ".join(map(str, words)))
        return [program.receive() for program in self.programs]

    def parts(self) -> list[mcomp.RegionInfo]:
        return [info for info in self.admin.regions() if re.fullmatch(r"dict(-\d+)?/d", info.name)]

    def nodes_of_parts(self) -> set[int]:
        return {info.address // K for info in self.parts()}

    def check_contents(self, count: int) -> None:
        """Checks in each language what all have stored with `fill`. Each check counts against the limiter."""
        keys = count * len(self.programs)
        for checks, program in enumerate(self.programs, 1):
            self.assertEqual(
                program.run("check"), [keys, keys + 4, keys, -keys // 10, keys // 10, keys // 10 + checks], program.name
            )

    def move(self, name: str, length: int, mover: Program) -> None:
        """Has a program grow a structure that has no space where it is."""
        info = self.admin.region(name).info
        with contextlib.suppress(mcomp.AlreadyExists):
            self.admin.create_region(f"after-{info.end}", 64, at=info.end)
        self.assertNotEqual(mover.run("grow", name, length), info.address)
        self.wait_for_cleanup()

    def wait_for_cleanup(self) -> None:
        wait_until(
            lambda: not any(info.name.startswith("migration/") for info in self.admin.regions()),
            what="the old region to be dropped",
        )

    def occupy(self, node: int) -> None:
        """Leaves no gap of a MiB on the node."""
        with contextlib.suppress(mcomp.ResourceExhausted):
            while True:
                self.admin.create_region(f"filler-{uuid.uuid4()}", MIB, node=node)

    def test_dictionary_grows_over_all_nodes(self) -> None:
        """It is split under load. Then a part moves to a node that the idle handles have never heard of."""
        self.start(Grid(nodes=3, segment_size=K))
        self.run_all("touch")
        self.assertLess(self.parts()[0].length, 2 * MIB)
        self.run_all("fill", 700)
        self.assertGreater(len(self.parts()), 3)
        self.assertGreater(len(self.nodes_of_parts()), 1)
        added = self.grid.add_node()
        wait_until(lambda: added in self.nodes_of_parts(), what="a part to move to the added node")
        self.check_contents(700)
        self.programs[0].run("clear")
        self.assertEqual(len(self.admin.dict("d")), 0)

    @case.only_in_full_runs
    def test_each_client_creates_and_drops_a_split_dictionary(self) -> None:
        self.start(Grid(nodes=2, segment_size=K))
        lengths = set()
        for program, other in zip(self.programs, self.programs[1:] + self.programs):
            program.run("touch")
            lengths.add(self.parts()[0].length)
            program.run("fill", 700)
            wait_until(lambda: len(self.parts()) > 1, what="a split")
            other.run("drop", "dict/d")
            self.assertEqual(self.parts(), [])
            for name in (f"jobs/{program.name}", "log/l"):
                program.run("drop", name)
        self.assertEqual(lengths, {256 << 10})

    @case.only_in_full_runs
    def test_lost_parts_are_created_again(self) -> None:
        """The first part is among them. The keys of the other parts stay."""
        self.start(Grid(nodes=3, segment_size=K))
        self.admin.dict("d", nodes=3).get("absent")
        self.run_all("fill", 600)
        wait_until(lambda: len(self.parts()) > 3, what="a split")
        stored = {key: value for key, value in self.admin.dict("d").items() if "/" in key}
        for program in self.programs:
            self.assertEqual(program.run("check")[0], len(stored))
            lose_memory(self.grid, 0, 1)
            self.grid.start(0, 1)
            self.grid.mcomp("recover", "empty", "--yes")
            self.assertIn(program.run("check")[0], range(1, len(stored)))
            self.admin.dict("d").update(stored)

    def test_full_grid(self) -> None:
        self.start(Grid(nodes=1, segment_size=4 * MIB))
        for program in self.programs:
            self.assertRegex(program.run("overflow"), "d is full.*add a node")
        self.programs[-1].run("clear")
        self.assertEqual(len(self.admin.dict("d")), 0)

    def test_no_space_for_the_placeholder(self) -> None:
        self.start(Grid(nodes=1, segment_size=K))
        for bits in range(23, 5, -1):
            with contextlib.suppress(mcomp.ResourceExhausted):
                self.admin.create_region(f"filler-{bits}", 1 << bits, alignment=64)
        for error in self.run_all("refuse", self.grid.add_node()):
            self.assertIn("until node 0 has 64 free bytes for the region mcomp/placeholder: save one of", error)

    def test_waiting_workers_and_readers_follow(self) -> None:
        self.start(Grid(nodes=1, segment_size=K))
        self.run_all("touch")
        self.run_all("follow", 2)
        self.publish(1)
        for program in self.programs:
            self.move(f"jobs/{program.name}", 3 * MIB // 2, program)
        self.move("log/l", 2 * MIB, self.programs[0])
        self.publish(2)
        self.assertEqual(self.run_all("followed"), [[[1, 2], [1, 2]]] * len(self.programs))
        self.assertEqual(self.run_all("touch"), [2] * len(self.programs))

    def publish(self, value: int) -> None:
        self.admin.log("l").append(value)
        for program in self.programs:
            self.admin.jobs(program.name).put(value)

    def test_leases_follow(self) -> None:
        """Each worker holds a job and blocks its event loop, while its queue moves to a node that it has never heard
        of."""
        self.start(Grid(nodes=1, segment_size=K))
        self.publish(1)
        self.run_all("hold")
        self.grid.add_node()
        for program in self.programs:
            # The servers rebalance meanwhile. That may move this queue, or free the space after it.
            while (info := self.admin.region(f"jobs/{program.name}").info).address < K:
                self.wait_for_cleanup()
                self.occupy(0)
                self.admin.grow_region(info.name, info.length + MIB)
        for program in self.programs:
            self.wait_for_renewal(program.name)
        self.assertEqual(self.run_all("continue"), [True] * len(self.programs))

    def wait_for_renewal(self, name: str) -> None:
        queue, remaining = self.admin.jobs(name)._steps, [float("inf")]

        def was_renewed() -> bool:
            (job,) = self.admin._steps_within(queue.query(wire.JOB_SCAN, {}), None).jobs
            remaining.append(job.due_ms)
            return remaining[-1] > remaining[-2]

        wait_until(was_renewed, what=f"the worker in {name} to renew its lease")

    def check_added_node(self) -> None:
        initial = self.grid.nodes
        self.run_all("touch")
        self.assertEqual(self.run_all("nodes"), [[initial, initial * K] * 2] * len(self.programs))
        node = self.grid.add_node()
        addresses = self.run_all("create", node)
        self.assertEqual({address // K for address in addresses}, {node})
        for creator, address in zip(self.programs, addresses):
            self.assertEqual(
                self.run_all("read", f"{creator.name}-{node}"),
                [[creator.name, 7, [4, 4], address]] * len(self.programs),
            )
            self.assertEqual(self.grid.mcomp("read", f"{creator.name}-{node}", 2).stdout.decode(), creator.name[:2])
        totals = [[initial, initial * K, initial + 1, (initial + 1) * K]] * len(self.programs)
        self.assertEqual(self.run_all("nodes"), totals)
        self.programs = self.start_programs(f"mcomp://127.0.0.1:{self.grid.port(node)}")
        self.assertEqual(self.run_all("nodes"), totals)
        self.admin.refresh_nodes()
        for program, address in zip(self.programs, addresses):
            program.run("drop", f"{program.name}-{node}")
            self.assertEqual(self.admin.read(address, 128), bytes(128))

    @case.only_in_full_runs
    def test_added_node_with_tls_and_a_connection_string(self) -> None:
        self.start(Grid(nodes=2, segment_size=K, tls=True), "url")
        self.check_added_node()

    def test_added_node_with_two_copies(self) -> None:
        self.start(ReplicatedGrid(segment_size=K, tls=False), "url")
        self.check_added_node()

    @case.only_in_full_runs
    def test_snapshots(self) -> None:
        """Each client restores a snapshot from before the join and the splits, and one from after them."""
        self.start(Grid(nodes=2, segment_size=K, snapd=True))
        self.run_all("touch")
        early, late = self.grid.path("early.mcsnap"), self.grid.path("late.mcsnap")
        self.programs[0].run("fetch", take(self.grid)["take_snapshot"]["file"], early)
        node = self.grid.add_node()
        self.run_all("fill", 300)
        wait_until(lambda: len(self.parts()) > 1, what="a split")
        address = self.programs[0].run("create", node)
        self.admin.refresh_nodes()
        for program in self.programs:
            program.run("fetch", take(self.grid)["take_snapshot"]["file"], late)
            with mcomp.Snapshot(late) as snapshot:
                self.assertEqual((snapshot.size, snapshot.region(f"python-{node}")[:6]), (3 * K, b"python"))
                self.assertIn("dict-1/d", [info.name for info in snapshot.regions()])
            program.run("restore", early)
            # zeros, until the servers send a structure to the empty node
            self.assertNotEqual(self.admin.read(address, 6), b"python")
            self.assertEqual(program.run("check")[0], 0)
            program.run("restore", late)
        self.check_contents(300)


if __name__ == "__main__":
    case.main()
