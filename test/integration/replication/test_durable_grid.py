#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Three machines with two copies and a journal, under load: power cuts, rolling restarts, added nodes, and switching
either setting.

MCOMP_TEST_SEGMENT_MIB sets the segment size of the rolling restart."""

import contextlib
import glob
import os
import random
import re
import shutil
import signal
import subprocess
import threading
import unittest
from concurrent.futures import ThreadPoolExecutor

from lib import case, txn
from lib.durable import DurableGrid
from lib.grid import Port, program
from lib.outage import Clients
from lib.replicated import HOME, PRIMARY, SECOND
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE, idle, wait_until
from lib.wire import Closed, Connection

MIB, STRIPE = 1 << 20, 1 << 16
MACHINES = (0, 1, 2)
WHOLE = 2  # StatusResult.journal_state


class Writer(threading.Thread):
    """Writes random bytes to one node until its connection breaks. `image` has all acknowledged writes, and `last` is
    the one in flight."""

    def __init__(self, grid, node, size):
        super().__init__()
        self.connection = Connection(grid.address(node, grid.primary(node)))
        self.base, self.rng, self.count = node * size, random.Random(node), 0
        self.image, self.last = bytearray(grid.mcomp("read", self.base, size, "--raw").stdout), (0, b"")
        self.start()

    def run(self):
        with self.connection, contextlib.suppress(Closed, OSError):
            while True:
                data = self.rng.randbytes(self.rng.choice((8, 100, 5000, 100000)))
                self.last = at, _ = self.rng.randrange(len(self.image) - len(data)), data
                if self.connection.call("write", address=self.base + at, data=data)["status"] != "OK":
                    return
                self.image[at : at + len(data)] = data
                self.count += 1

    def accepts(self, found):
        at, data = self.last
        return found in (self.image, self.image[:at] + data + self.image[at + len(data) :])


class PowerCuts(unittest.TestCase):
    def cut_all_under_load(self, grid):
        writers = [Writer(grid, node, MIB) for node in range(grid.nodes)]
        wait_until(lambda: all(writer.count >= 30 or not writer.is_alive() for writer in writers), what="writes")
        grid.cut_power(*range(grid.nodes))
        for writer in writers:
            writer.join()
        return writers

    def assert_nothing_is_lost(self, grid, writers):
        for node, writer in enumerate(writers):
            self.assertTrue(
                writer.accepts(grid.mcomp("read", node * MIB, MIB, "--raw").stdout),
                f"node {node} has lost an acknowledged write",
            )

    def cut_all_with_two_copies(self, grid):
        """Cuts all power while each node has a backup. A stall may cost a node its backup at any time."""

        def attempt(_scale):
            grid.wait_for_two_copies()
            changes = grid.count_role_changes(*range(grid.nodes))
            grid.wait_for_two_copies()
            writers = self.cut_all_under_load(grid)
            if grid.count_role_changes(*range(grid.nodes)) == changes:
                return writers
            grid.start_machines(*range(grid.nodes))
            raise Late("a role has changed")

        return repeat_if_stalled(self, 0.25, attempt)

    def test_all_lose_power_and_one_never_returns(self):
        with DurableGrid(longer_ms=2) as grid:
            for _ in range(case.scale(10, least=2)):
                writers = self.cut_all_under_load(grid)
                grid.start_machines(*grid.rng.sample(MACHINES, 3))
                self.assert_nothing_is_lost(grid, writers)
            writers = self.cut_all_with_two_copies(grid)
            grid.lose_disk(1)
            grid.start_machines(0, 2)
            self.assert_nothing_is_lost(grid, writers)
            grid.mcomp("write", MIB, "--text", "served")

            grid.start_machines(1)  # a new machine in its place
            grid.wait_for_two_copies()
            grid.assert_journals_match_memory()

    def test_clean_stop_of_all_machines_needs_no_particular_disk(self):
        def stop_in_sync(_scale):
            """A stall may deliver the signals too far apart, or cost a node its backup."""
            grid.wait_for_two_copies()
            writers[:] = [Writer(grid, node, MIB) for node in MACHINES]
            wait_until(lambda: all(writer.count >= 10 or not writer.is_alive() for writer in writers), what="writes")
            processes = [grid.processes[process] for process in grid.all_processes()]
            for process in processes:
                process.kill(signal.SIGTERM)
            self.assertEqual({process.wait() for process in processes}, {0})
            for writer in writers:
                writer.join()
            grid.cut_power(*MACHINES)
            if not all("both stay in sync" in process.log() for process in processes):
                grid.start_machines(*MACHINES)
                raise Late("a node did not stop in sync")

        with DurableGrid() as grid:
            writers = []
            for machine in MACHINES[: case.scale(3, least=1)]:
                repeat_if_stalled(self, 0.25, stop_in_sync)
                grid.lose_disk(machine)
                grid.start_machines(*MACHINES)
                self.assert_nothing_is_lost(grid, writers)

    def test_added_node(self):
        with DurableGrid() as grid:
            node = grid.add_node()
            writers = self.cut_all_with_two_copies(grid)
            grid.lose_disk(node)
            grid.start_machines(*range(grid.nodes))
            self.assert_nothing_is_lost(grid, writers)
            with Connection(grid.address(node, grid.primary(node))) as connection:
                vote = txn.Session(connection).prepare(1, node=node, writes=[txn.write(node * MIB, b"voted" * 40000)])
                grid.cut_power(*range(grid.nodes))
            self.assertEqual(txn.said(vote), "PREPARED")
            grid.start_machines(*range(grid.nodes))
            wait_until(
                lambda: grid.mcomp("read", node * MIB, 5, "--raw").stdout == b"voted",
                what="the node to commit what all participants have voted for",
            )
            grid.wait_for_two_copies()
            grid.assert_journals_match_memory()


class ClosedPortGrid(DurableGrid):
    """The home process of node 3 opens connections, but does not accept any at its address."""

    def __init__(self, elsewhere: Port) -> None:
        super().__init__(nodes=4)
        self.elsewhere = elsewhere

    def launcher_of(self, node: int, side: int) -> list[str]:
        if (node, side) != (3, HOME):
            return self.launcher
        return ["sh", "-c", f'exec "$@" --listen 127.0.0.1:{self.elsewhere.number}', "sh"]

    def wait_for_two_copies(self) -> None:
        """Node 3 cannot keep two copies."""


class CouncilFaults(unittest.TestCase):
    def test_lost_majority_then_reset_of_all(self) -> None:
        with DurableGrid() as grid:
            grid.mcomp("write", 0, "--text", "kept")
            grid.mcomp("recover", "--yes", "council", check=False)  # harmless while there is a majority
            grid.wait_for_two_copies()
            grid.cut_power(1, 2)
            for machine in (1, 2):
                grid.lose_disk(machine)
            grid.start_machines(1, 2)
            wait_until(
                lambda: b"--yes council" in grid.mcomp("recover", "--timeout", "1s", check=False).stderr,
                what="the offer to recover the council",
            )
            self.assertIn(b"the council works again", grid.mcomp("recover", "--yes", "council").stdout)
            grid.mcomp("recover", "--yes", "journal", check=False)  # a slow machine may have cost node 0 its backup
            self.assertEqual(grid.mcomp("read", 0, 4, "--raw").stdout, b"kept")

            grid.cut_power(*MACHINES)
            for process in grid.all_processes():
                grid.reset_process(*process)
            self.assertEqual(glob.glob(grid.path("**/*.council"), recursive=True), [])
            grid.start_machines(*MACHINES)
            self.assertEqual(grid.mcomp("read", 0, 4, "--raw").stdout, bytes(4))

    def test_recovery_just_after_the_loss_of_the_majority(self) -> None:
        """The survivor still names a leader, and the new members have not started yet."""
        with DurableGrid() as grid, ThreadPoolExecutor() as pool:
            grid.cut_power(1, 2)
            recovery = pool.submit(grid.mcomp, "recover", "--yes", "council")
            for machine in (1, 2):
                grid.lose_disk(machine)
            grid.start_machines(1, 2)
            self.assertIn(b"the council works again", recovery.result().stdout)

    @case.only_in_full_runs
    def test_recovery_of_a_stopped_council_fails(self) -> None:
        with DurableGrid() as grid:
            grid.cut_power(*MACHINES)
            done = grid.mcomp("recover", "--yes", "council", "--timeout", "1s", check=False)
            self.assertEqual(done.returncode, 1, done.stdout)

    @case.only_in_full_runs
    def test_recovered_council_names_a_missing_process(self) -> None:
        def wait_for_output(text: bytes, *command: str) -> None:
            def is_printed() -> bool:
                done = grid.mcomp(*command, "--timeout", "1s", check=False)
                return text in done.stdout + done.stderr

            wait_until(is_printed, what=text.decode())

        with DurableGrid() as grid:
            grid.mcomp("write", 0, "--text", "kept")
            grid.wait_for_two_copies()
            grid.cut_power(1, 2)
            wait_for_output(b"node 0's home process is running, but does not serve", "doctor")
            for machine in (1, 2):
                grid.lose_disk(machine)
            grid.start_machines(1, 2)
            grid.kill_process(0, SECOND)
            wait_for_output(b"waits for node 0's second process, which", "recover", "--yes", "council")
            wait_for_output(b"waits for node 0's second process, which", "doctor")
            self.assertIn("waits for the node's other process", grid.processes[0, HOME].log())
            grid.start_processes((0, SECOND))
            self.assertEqual(grid.mcomp("read", 0, 4, "--raw").stdout, b"kept")

    @case.only_in_full_runs
    def test_old_disk_of_a_lone_primary_is_reported(self) -> None:
        """Machine 3 has no voter, so only its journal shows the rollback."""
        with DurableGrid(nodes=4) as grid:
            wait_until(lambda: grid.primary(3) == HOME, what="the home process to serve")
            grid.kill_process(3, SECOND)
            grid.mcomp("write", 3 * MIB, "--text", "image")
            grid.cut_power(3)
            disks = {grid.disk(3, ""): grid.path("image"), grid.controls(3): grid.path("journal-image")}
            for disk, image in disks.items():
                shutil.copytree(disk, image)
            grid.start_machines(3)
            grid.mcomp("write", 3 * MIB, stdin=b"x" * MIB)
            idle(5)  # the voters learn of the write within a second
            self.assertFalse(grid.status(3, HOME).get("old_disk_marker"))
            grid.cut_power(3)
            shutil.rmtree(grid.disk(3, ""))
            for disk, image in disks.items():  # overwrites the journals in place, since an image keeps their identity
                shutil.copytree(image, disk, dirs_exist_ok=True)
            grid.start_machines(3)
            marker = wait_until(lambda: grid.status(3, HOME).get("old_disk_marker"), what="the warning")
            grid.start_processes((3, SECOND))
            self.assertIn(b"old disk", grid.mcomp("doctor", "--timeout", "20s", check=False).stdout)
            os.unlink(marker)
            wait_until(lambda: not grid.status(3, HOME).get("old_disk_marker"), what="the end of the warning")

    @case.only_in_full_runs
    def test_unreachable_primary_loses_its_node(self) -> None:
        with contextlib.closing(Port()) as elsewhere, ClosedPortGrid(elsewhere) as grid:
            wait_until(lambda: grid.status(3, SECOND).get("copy_role") == PRIMARY, what="the takeover")
            grid.mcomp("write", 3 * MIB, "--text", "served")


def stop_machine(grid, machine):
    processes = [grid.processes[process] for process in grid.processes_of(machine)]
    for process in processes:
        process.kill(signal.SIGTERM)
    return [process.wait() for process in processes]


def resynced_stripes(grid):
    """Returns the number of stripes that all resyncs so far have sent."""
    total = 0
    for path in glob.glob(grid.path("*.err")):
        with open(path, encoding="utf-8") as log:
            total += sum(map(int, re.findall(r"op=fill stripes=\d+ sent=(\d+)", log.read())))
    return total


class LargeGrid(DurableGrid):
    """Nobody cuts the power here, and the undo log of the weak disk would double each write."""

    def daemon_environment(self, node, side):
        return {}


class RollingRestart(unittest.TestCase):
    def restart_in_turn(self, grid, part_bytes):
        """Returns False if outcomes are unknown because a primary has stalled and was replaced."""
        grid.wait_for_two_copies()
        before, takeovers = resynced_stripes(grid), grid.count_takeovers()
        with Clients(grid) as clients:  # they write only to the first stripe of each node
            for machine in MACHINES:
                clients.wait_until_all_are_served()
                grid.wait_for_two_copies()
                self.assertEqual(stop_machine(grid, machine), [0, 0])
                if machine == 1:
                    grid.cut_power(machine)
                clients.wait_until_all_are_served()
                grid.start_machines(machine)
                grid.mcomp("copies", "--wait", PATIENCE)
            clients.wait_until_all_are_served()
        self.assertIn(
            resynced_stripes(grid) - before,
            range(1, part_bytes // STRIPE),
            "the resyncs have sent stripes that did not change",
        )
        if grid.count_takeovers() == takeovers:
            self.assertEqual(clients.unknown, 0)
        return clients.unknown == 0

    def test_rolling_restart_under_load(self):
        size = int(os.environ.get("MCOMP_TEST_SEGMENT_MIB") or 8) * MIB
        part = random.Random(1).randbytes(4 * MIB)
        addresses = [
            node * size + at
            for node in MACHINES
            for at in range(MIB, size - len(part), 4 * len(part) if size > 64 * MIB else len(part))
        ]
        with LargeGrid(segment_size=size) as grid:
            for address in addresses:
                grid.mcomp("write", address, stdin=part)
            wait_until(
                lambda: self.restart_in_turn(grid, len(part)),
                what="a rolling restart without a write whose outcome is unknown",
            )
            for address in addresses:
                self.assertTrue(grid.mcomp("read", address, len(part), "--raw").stdout == part)

    def test_resync_that_is_longer_than_the_ring(self):
        size = 80 * MIB
        with LargeGrid(nodes=1, segment_size=size) as grid:
            grid.kill_process(0, SECOND)
            grid.mcomp("write", 0, stdin=random.Random(1).randbytes(MIB) * (size // MIB))
            grid.start_processes((0, SECOND))
            grid.wait_for_two_copies()
            self.assertNotIn("op=resync", grid.processes[0, SECOND].log(), "the resync was not incremental")
            grid.assert_copies_are_equal()


class Checkpoints(unittest.TestCase):
    def test_resyncs_finish_between_checkpoints(self):
        """A client writes as fast as it can, so that one checkpoint follows the other while processes are stopped,
        killed and lose power."""
        with DurableGrid(segment_size=16 * MIB) as grid:
            load = [
                "bench",
                "--op",
                "write",
                "--size",
                "60KiB",
                "--depth",
                "8",
                "--span",
                "15MiB",
                "--seconds",
                "3600",
                "--timeout",
                PATIENCE,
            ]
            with subprocess.Popen(
                [program("mcomp"), "--config", grid.config, *load], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
            ) as bench:
                try:
                    for _ in range(case.scale(20, least=5)):
                        side, syncs = (
                            grid.rng.choice((HOME, SECOND)),
                            grid.status(0, grid.primary(0)).get("journal_syncs", 0),
                        )
                        wait_until(
                            lambda syncs=syncs: (
                                abs(grid.status(0, grid.primary(0)).get("journal_syncs", syncs) - syncs) > 50
                            ),
                            what="writes",
                        )
                        grid.kill_process(0, side, grid.rng.choice((signal.SIGTERM, signal.SIGKILL)))
                        grid.processes[0, side].wait()
                        if grid.rng.random() < 0.5:
                            grid.cut_power(side)
                            grid.start_machines(side)
                        else:
                            grid.start_processes((0, side))
                        grid.wait_for_two_copies()
                finally:
                    bench.kill()
            grid.assert_journals_match_memory()


class SwitchingGrid(DurableGrid):
    copies = 2
    server = None  # path of another mcompd than the one under test

    def launcher_of(self, node, side):
        return (
            ["/bin/sh", "-c", 'shift; exec "$0" "$@"', self.server] if self.server else super().launcher_of(node, side)
        )

    def write_config(self, name=None, segment_size=None, **options):
        super().write_config(name, segment_size, **options)
        for path in (
            [self.config, *(self.disk(machine, "mcomp.cfg") for machine in MACHINES)] if self.copies == 1 else []
        ):
            with open(path, encoding="utf-8") as file:
                text = re.sub(r'copies = 2\n|second_address = "[^"]*"', "", file.read())
            with open(path, "w", encoding="utf-8") as file:
                file.write(text)

    def processes_of(self, machine):
        return super().processes_of(machine)[: self.copies]

    def _remove_segments(self):
        self.copies = 2
        return super()._remove_segments()


class Switching(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(SwitchingGrid(root='journal = "off"'))
        self.number = 0
        self.write()

    def write(self):
        self.number += 1
        for node in MACHINES:
            self.grid.mcomp("write", node * MIB + self.number * 8, stdin=txn.word(self.number))

    def check(self):
        expected = b"".join(map(txn.word, range(self.number + 1)))
        for node in MACHINES:
            self.assertEqual(self.grid.mcomp("read", node * MIB, len(expected), "--raw").stdout, expected)

    def roll(self, *ways):
        """Restarts one machine at a time with the new mcomp.cfg, each in its own way, and writes in between."""
        grid = self.grid
        grid.write_config()
        for machine, way in zip(MACHINES, ways):
            if grid.copies == 2:
                grid.wait_for_two_copies()  # A backup that stalled during the last write may have been removed.
            if way == "power cut":
                grid.cut_power(machine)
            elif way == "kill":
                for process in grid.processes_of(machine):
                    grid.kill_process(*process)
            else:
                stop_machine(grid, machine)
            grid.start_machines(machine)
            if grid.copies == 2:
                grid.wait_for_two_copies()
            self.write()
        self.check()

    def cut_all(self):
        grid = self.grid
        processes = [process for machine in MACHINES for process in grid.processes_of(machine)]
        wait_until(
            lambda: all(grid.status(*process).get("journal_state") == WHOLE for process in processes),
            what="all journals to be complete",
        )
        if grid.copies == 2:
            grid.wait_for_two_copies()
        grid.cut_power(*MACHINES)
        grid.start_machines(*MACHINES)
        self.check()
        self.write()

    def test_journal_on_and_off(self):
        grid = self.grid
        for _ in range(2):  # the second time, outdated journals are in the way
            grid.root = 'journal = "always"'
            self.roll("stop", "power cut", "kill")
            self.cut_all()
            grid.wait_for_two_copies()
            grid.root = 'journal = "off"'
            self.roll("kill", "stop", "power cut")
            self.assertFalse(any(grid.status(*process)["journal_state"] for process in grid.all_processes()))

    def test_reboot_of_all_machines_switches_the_journal_off(self):
        grid = self.grid
        grid.root = 'journal = "always"'
        self.roll("kill", "kill", "kill")
        grid.root = 'journal = "off"'
        grid.write_config()
        self.cut_all()

    def end_copies(self):
        grid = self.grid
        grid.root = 'journal = "always"'
        self.roll("stop", "stop", "stop")
        self.cut_all()
        grid.mcomp("copies", "1")
        for node in MACHINES:
            grid.kill_process(node, SECOND)
        self.write()
        grid.copies = 1
        self.roll("power cut", "kill", "stop")
        self.cut_all()

    def test_copies_off_and_on(self):
        grid = self.grid
        self.end_copies()
        grid.copies = 2  # the second processes still have their old memory and journals
        grid.write_config()
        for node in MACHINES:
            grid.kill_process(node, HOME)
            if node == 1:
                grid.cut_power(node)
            grid.start_processes((node, HOME))
            wait_until(
                lambda node=node: grid.status(node, HOME).get("copy_role") == PRIMARY,
                what="the only copy to be served without a council",
            )
            self.write()
        grid.start_processes(*((node, SECOND) for node in MACHINES))
        self.cut_all()
        grid.wait_for_two_copies()
        grid.assert_journals_match_memory()


if __name__ == "__main__":
    case.main()
