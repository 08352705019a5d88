#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The rules of a node with two copies and a journal (docs/internals/journal-copies.md), one at a time.
test/faults/defects checks that these tests fail if a rule is broken."""

import contextlib
import glob
import os
import random
import re
import select
import signal
import struct
import subprocess
import unittest

from lib import case, txn
from lib.durable import DurableGrid
from lib.grid import program
from lib.journaled import lose_unsynced
from lib.pairs import segment_data
from lib.replicated import BACKUP, HOME, PRIMARY, SECOND
from lib.waiting import idle, wait_until
from lib.wire import Closed, Connection

STRIPE = 1 << 16
COUNCIL = (0, HOME)
FAILS = 3  # StatusResult.journal_state
QUIET_S = 0.3  # time in which a response that is sent too early would arrive


class Pair(DurableGrid):
    """Node 1 of a grid whose council has only node 0's home process as a member. Each process has its own disk faults.
    Addresses are relative to node 1."""

    def __init__(self, size: int = 1 << 20) -> None:
        super().__init__(nodes=2, segment_size=size)
        self.size = size

    def all_processes(self):
        return [COUNCIL, (1, HOME), (1, SECOND)]

    def wait_for_two_copies(self):
        wait_until(lambda: self.status(*COUNCIL), what="the council's process")
        self.primary(1)

    def daemon_environment(self, node, side):
        return {**super().daemon_environment(node, side), "MCOMP_TEST_DISK": self.controls(f"{node}.{side}")}

    def fault(self, side, kind):
        return self.disk_fault(f"1.{side}", kind)

    def start_sides(self, *sides):
        self.start_processes(*((1, side) for side in sides))

    def stop_side(self, side):
        self.kill_process(1, side, signal.SIGTERM)
        self.processes[1, side].wait()

    def cut(self, *sides):
        """Cuts the power of these processes at once."""
        for side in sides:
            self.processes[1, side].kill(signal.SIGKILL)
        for side in sides:
            self.processes[1, side].wait()
            for path in glob.glob(f"{self.memory(1, side)}*"):
                if side == SECOND or ".second" not in path:
                    os.unlink(path)
            lose_unsynced(
                f"{self.controls(f'1.{side}')}/{self.processes[1, side].pid}", self.journal(1, side), self.rng
            )

    def wait_for_role(self, side, role, copies=None):
        wait_until(
            lambda: (status := self.status(1, side)).get("copy_role") == role and copies in (None, status["copies"]),
            what=f"role {role} of side {side}",
        )

    def wait_for_text(self, side, text):
        """Waits until the process gives this reason for its role, or the node is served with two copies. Returns its
        status."""
        return wait_until(
            lambda: (
                (text in (status := self.status(1, side)).get("copy_text", "") or status.get("copies") == 2) and status
            ),
            what=text,
        )

    def connect(self, side):
        return Connection(self.address(1, side))

    def write(self, offset, data):
        self.mcomp("write", self.size + offset, stdin=data)

    def read(self, offset, length):
        return self.mcomp("read", self.size + offset, length, "--raw").stdout

    def has_in_memory(self, side, data):
        return data in segment_data(self.memory(1, side))

    @contextlib.contextmanager
    def frozen(self, node, side):
        self.kill_process(node, side, signal.SIGSTOP)
        try:
            yield
        finally:
            self.kill_process(node, side, signal.SIGCONT)

    def replay(self, side):
        """Starts a process without a council, so that no resync changes its memory, and waits until it has loaded its
        journal."""
        self.kill_process(*COUNCIL)
        self.start_sides(side)
        wait_until(
            lambda: (
                "does not know yet" in (one := self.status(1, side)).get("copy_text", "")
                or one.get("copy_role") == PRIMARY
            ),
            what="the replay",
        )

    def take_image(self, side):
        """Copies the files of an idle process, and returns a function that puts them back."""
        states = glob.glob(
            self.disk(self.machine_of(1, side), f"*/{self.name}.1{'.second' if side == SECOND else ''}.memory")
        )
        assert len(states) == 1
        states.append(states[0].removesuffix("memory") + "synced")
        files = {}
        with self.frozen(1, side):
            for path in (*states, self.journal(1, side)):
                with open(path, "rb") as file:
                    files[path] = file.read(8 << 20)

        def put_back():
            for path, content in files.items():
                with open(path, "wb" if path in states else "r+b") as file:
                    file.write(content)

        return put_back


def last_stamp(path):
    """Returns the history and the LSN of a journal's last block (src/storage/journal/format.h)."""
    with open(path, "rb") as file:
        offset, _, _, checksum = struct.unpack_from("<QQQI", file.read(4096), 56)
        stamp = None
        while True:
            magic, own, previous, length, records, flags = struct.unpack("<8s5I", os.pread(file.fileno(), 28, offset))
            if magic != b"MCJBLK1\n" or previous != checksum:
                return stamp
            stamp = struct.unpack("<QQ", os.pread(file.fileno(), 16, offset + 128 + records))
            offset, checksum = 8192 if flags & 4 else offset + length, own


def succeeds(connection):
    """Waits for the next response, and returns True if it is OK."""
    try:
        return connection.receive()["status"] == "OK"
    except Closed:
        return False


def have_succeeded(connections):
    """Returns the names of the connections that get a successful response soon."""
    idle(QUIET_S)
    return [name for name, one in connections.items() if select.select([one.socket], [], [], 0)[0] and succeeds(one)]


class Responses(unittest.TestCase):
    def test_responses_wait_for_the_disk_of_the_primary(self):
        with Pair() as grid, contextlib.ExitStack() as stack:
            side = grid.primary(1)
            waiting = {name: stack.enter_context(grid.connect(side)) for name in ("write", "read", "vote")}
            session = txn.Session(waiting["vote"])
            with grid.fault(side, "stuck"):
                waiting["write"].send("write", address=grid.size, data=b"unsynced")
                wait_until(lambda: grid.has_in_memory(1 - side, b"unsynced"), what="the backup to get the write")
                waiting["read"].send("read", address=grid.size, length=8)
                waiting["vote"].send(
                    "prepare",
                    **session.prepare_fields(
                        1, [(1, session.id(1))], writes=[txn.write(grid.size + STRIPE, b"prepared")]
                    ),
                )
                self.assertEqual(have_succeeded(waiting), [])
                grid.kill_process(1, 1 - side)
                wait_until(lambda: grid.status(1, side).get("copies") != 2, what="the backup to be removed")
                self.assertEqual(have_succeeded(waiting), [])
            grid.start_sides(1 - side)
            grid.write(8, b"synced")
            self.assertEqual(grid.read(0, 14), b"unsyncedsynced")

    def test_responses_wait_for_the_backup(self):
        with Pair() as grid:
            for obstacle, operation, fields in (
                (lambda side: grid.frozen(1, side), "read", {"length": 8}),
                (lambda side: grid.fault(side, "stuck"), "write", {"data": b"unsynced"}),
            ):
                side = grid.primary(1)
                with grid.connect(side) as connection, obstacle(1 - side):
                    connection.send(operation, address=grid.size, **fields)
                    if succeeds(connection):
                        self.assertNotEqual(
                            grid.status(1, side).get("copies"), 2, f"a {operation} has not waited for the backup"
                        )

    def test_follower_becomes_the_backup_only_after_its_sync(self):
        with Pair() as grid:
            grid.stop_side(SECOND)
            grid.write(0, b"missed")
            grid.longer_ms = 400  # far longer than the council takes
            grid.start_sides(SECOND)
            grid.longer_ms = 0
            grid.wait_for_role(HOME, PRIMARY, copies=2)
            grid.cut(HOME, SECOND)
            grid.replay(SECOND)
            self.assertTrue(grid.has_in_memory(SECOND, b"missed"))

    def test_new_primary_acknowledges_nothing_inside_its_gap(self):
        part = 4 << 20
        with Pair(size=10 * part) as grid, contextlib.ExitStack() as stack:
            grid.stop_side(SECOND)
            data = random.Random(1).randbytes(part)
            connections = [stack.enter_context(grid.connect(HOME)) for _ in range(9)]
            with grid.fault(HOME, "stuck"):
                # a slow machine may reach the time after which the server refuses changes
                with contextlib.suppress(OSError):
                    for number, connection in enumerate(connections, 1):
                        connection.send("write", address=grid.size + number * part, data=data)
                wait_until(
                    lambda: (
                        segment_data(grid.memory(1, HOME)).count(data[-16:]) == 9
                        or grid.status(1, HOME).get("journal_state") == FAILS
                    ),
                    what="the writes to reach the memory",
                )
                grid.kill_process(1, HOME)
            with grid.fault(HOME, "slow"):  # the gap takes several syncs
                grid.start_sides(HOME)
                grid.wait_for_role(HOME, PRIMARY)
                with grid.connect(HOME) as connection:
                    self.assertEqual(connection.call("write", address=grid.size, data=b"acknowledged")["status"], "OK")
                    grid.cut(HOME)
            grid.start_sides(HOME)
            self.assertEqual(grid.read(0, 12), b"acknowledged")


class Roles(unittest.TestCase):
    def test_primary_switches_only_with_a_complete_journal(self):
        for number in range(case.scale(5)):  # one round does not always expose a missing sync
            with self.subTest(number):
                self.switch_with_a_stuck_disk()

    def switch_with_a_stuck_disk(self):
        with Pair() as grid:
            grid.stop_side(HOME)
            grid.start_sides(HOME)
            side = grid.primary(1)
            with grid.connect(side) as writer, grid.connect(side) as operator, grid.fault(side, "stuck"):
                writer.send("write", address=grid.size, data=b"unsynced")
                wait_until(lambda: grid.has_in_memory(1 - side, b"unsynced"), what="the backup to get the write")
                operator.send("end_copies")  # makes the second process fail back at once
                if side == SECOND:
                    # It resigns if we are 3 s late.
                    wait_until(
                        lambda: re.search("cannot write the last changes|op=resign", grid.processes[1, side].log()),
                        what="the primary to give up on its disk",
                    )
            grid.wait_for_role(HOME, PRIMARY)
            if side == HOME:
                self.skipTest("the node had failed back before the test could ask for it")
            grid.wait_for_role(SECOND, BACKUP)
            grid.write(STRIPE, b"later")
            grid.cut(HOME, SECOND)
            grid.replay(SECOND)
            self.assertTrue(grid.has_in_memory(SECOND, b"unsynced"))

    def test_both_journals_have_the_same_lsn_after_role_changes(self):
        with Pair() as grid:
            for number, (is_primary, end) in enumerate(((True, grid.stop_side), (False, grid.cut), (True, grid.cut))):
                for _ in range(2):
                    grid.write(number * STRIPE, b"before")
                side = grid.primary(1) ^ (not is_primary)
                end(side)
                grid.write(number * STRIPE, b"meanwhile")
                logged = len(grid.processes[1, 1 - side].log())
                grid.start_sides(side)
                self.assertEqual(grid.wait_for_text(1 - side, "this one lacks")["copies"], 2)
                # A stall repeats the resync.
                sent = re.findall(r"op=fill stripes=16 sent=(\d+)", grid.processes[1, 1 - side].log()[logged:])
                self.assertLessEqual(max(map(int, sent)), 1, "the resync has sent more than changed")
            grid.write(0, b"finally")
            wait_until(
                lambda: len({last_stamp(grid.journal(1, side)) for side in (HOME, SECOND)}) == 1,
                what="both journals to end at the same LSN",
            )

    def test_process_without_its_disk_keeps_its_claim_and_its_vote(self):
        with Pair() as grid:
            grid.write(0, b"data")
            wait_until(lambda: grid.primary(1) == HOME)
            wait_until(
                lambda: "op=serve" in grid.processes[COUNCIL].log(),
                what="node 0, since only a node that has served misses its journal",
            )
            grid.kill_process(*COUNCIL)
            grid.cut(HOME, SECOND)
            for process in (COUNCIL, (1, HOME)):
                os.rename(grid.journal(*process), f"{grid.journal(*process)}.away")
                grid.start_processes(process)
            self.assertIn("mount that disk", grid.wait_for_text(HOME, "is not in")["copy_text"])
            idle(2 * QUIET_S)
            os.rename(f"{grid.journal(1, HOME)}.away", grid.journal(1, HOME))
            wait_until(lambda: "has all its data again" in grid.processes[1, HOME].log(), what="the replay")
            grid.start_sides(SECOND)
            self.assertEqual(grid.read(0, 4), b"data")
            self.assertNotIn(
                "op=serve", grid.processes[1, SECOND].log(), "the node was given to a process that was down"
            )
            self.assertIn("mount that disk", grid.status(*COUNCIL)["copy_text"])

    def test_full_resync_clears_what_the_primary_never_had(self):
        """A checkpoint alone would not, because it leaves out the stripes that were never written."""
        with Pair() as grid:
            side = grid.primary(1)
            with grid.connect(side) as connection:
                grid.kill_process(*COUNCIL)
                grid.kill_process(1, 1 - side)
                connection.send("write", address=grid.size + STRIPE, data=b"unconfirmed")
                wait_until(
                    lambda: grid.has_in_memory(side, b"unconfirmed"), what="the write to reach the primary's memory"
                )
                grid.kill_process(1, side)
            os.unlink(grid.journal(1, side))
            subprocess.run(
                [
                    program("mcompd"),
                    "--config",
                    grid.config_of(1, side),
                    "--node",
                    "1",
                    "--salvage-journal",
                    *(["--second"] if side == SECOND else []),
                ],
                capture_output=True,
                check=True,
            )
            grid.start_processes(COUNCIL, (1, 1 - side))
            grid.wait_for_role(1 - side, PRIMARY)
            grid.start_sides(side)
            grid.wait_for_two_copies()
            self.assertFalse(grid.has_in_memory(side, b"unconfirmed"))

    def test_primary_without_a_successor_does_not_resign(self):
        """It would get the node back, and start one epoch after the other."""
        with Pair() as grid:
            grid.stop_side(SECOND)
            grid.wait_for_role(HOME, PRIMARY, copies=1)
            with grid.fault(HOME, "broken"), grid.connect(HOME) as connection:
                connection.send("write", address=grid.size, data=b"unsynced")
                wait_until(
                    lambda: (
                        "op=resign" in grid.processes[1, HOME].log()
                        or grid.status(1, HOME).get("journal_state") == FAILS
                    ),
                    what="the failure",
                )
                idle(2 * QUIET_S)
                self.assertNotIn("op=resign", grid.processes[1, HOME].log())

    def test_longer_journal_gets_the_node(self):
        with Pair() as grid:
            grid.write(0, b"old")
            put_back = grid.take_image(HOME)
            grid.write(0, b"new")
            grid.wait_for_two_copies()
            grid.kill_process(*COUNCIL)
            grid.cut(HOME, SECOND)
            put_back()
            grid.start_processes(COUNCIL, (1, HOME))
            wait_until(lambda: "has all its data again" in grid.processes[1, HOME].log(), what="the replay")
            grid.start_sides(SECOND)
            self.assertEqual(grid.read(0, 3), b"new")
            grid.wait_for_two_copies()

    def test_old_disk_image_does_not_overwrite_newer_data(self):
        with Pair() as grid:
            put_back = grid.take_image(HOME)
            for _ in range(3):
                grid.write(0, b"acknowledged")
            grid.wait_for_two_copies()
            grid.stop_side(SECOND)
            grid.wait_for_role(HOME, PRIMARY, copies=1)
            grid.cut(HOME)
            put_back()
            grid.start_sides(HOME)
            grid.write(STRIPE, bytes(4 * STRIPE))  # its LSN passes the partner's
            grid.cut(HOME)
            grid.start_sides(HOME, SECOND)
            self.assertIn("mcompd --reset", grid.wait_for_text(HOME, "this one lacks")["copy_text"])
            self.assertTrue(grid.has_in_memory(SECOND, b"acknowledged"))
            grid.stop_side(SECOND)
            self.assertNotIn("--reset", grid.wait_for_text(HOME, "does not follow")["copy_text"])
            grid.reset_process(1, SECOND)
            self.assertFalse(os.path.exists(grid.journal(1, SECOND)))
            grid.start_sides(SECOND)
            grid.wait_for_two_copies()

    def test_replayed_memory_waits_for_the_council(self):
        with Pair() as grid:
            grid.write(0, b"old")
            grid.wait_for_two_copies()
            grid.cut(HOME)
            grid.write(0, b"new")
            grid.replay(HOME)
            self.assertNotEqual(grid.status(1, HOME)["copy_role"], PRIMARY)
            grid.start_processes(COUNCIL)
            grid.wait_for_two_copies()
            self.assertEqual(grid.read(0, 3), b"new")

    def test_new_council_finds_the_newer_journal(self):
        with Pair() as grid:
            grid.cut(HOME)
            grid.start_sides(HOME)
            grid.wait_for_role(SECOND, PRIMARY, copies=2)
            grid.cut(HOME)
            grid.write(0, b"alone")
            grid.cut(SECOND)
            grid.kill_process(*COUNCIL)
            os.unlink(*glob.glob(grid.disk(0, "*/*.table")))
            grid.start_processes(*grid.all_processes())
            self.assertEqual(grid.read(0, 5), b"alone")

    def test_journal_ends_if_the_primary_has_none(self):
        with Pair() as grid:
            grid.write(0, b"old")
            grid.stop_side(SECOND)
            grid.root = 'journal = "off"'
            grid.write_config()
            grid.stop_side(HOME)
            grid.start_sides(HOME)
            grid.wait_for_role(HOME, PRIMARY)
            grid.root = 'journal = "always"'
            grid.write_config()
            grid.start_sides(SECOND)
            grid.wait_for_two_copies()
            grid.write(0, b"new")
            grid.cut(HOME, SECOND)
            grid.replay(SECOND)
            self.assertNotIn(
                "op=replay", grid.processes[1, SECOND].log(), "a journal that lacks acknowledged writes was replayed"
            )


class Histories(unittest.TestCase):
    """A disk returns after the node's LSNs have started over, so that its journal is the longer one."""

    def take_long_image(self, grid):
        for _ in range(3):
            grid.write(0, bytes(grid.size))
        return grid.take_image(HOME)

    def recover_empty(self, grid):
        wait_until(
            lambda: any(grid.status(1, side).get("lost_ns") for side in (HOME, SECOND)), what="the loss to be noticed"
        )
        wait_until(lambda: grid.mcomp("recover", "--yes", "empty", check=False).returncode == 0, what="the recovery")

    def assert_second_keeps_its_data(self, grid, text):
        status = grid.wait_for_text(HOME, text)
        self.assertTrue(grid.has_in_memory(SECOND, b"acknowledged"))
        self.assertIn("mcompd --reset", status["copy_text"])

    def test_council_does_not_choose_between_unrelated_copies(self):
        with Pair() as grid:
            put_back = self.take_long_image(grid)
            grid.cut(HOME, SECOND)
            for side in (HOME, SECOND):
                grid.reset_process(1, side)
            grid.start_sides(HOME, SECOND)
            self.recover_empty(grid)
            grid.write(0, b"acknowledged")
            grid.wait_for_two_copies()
            grid.kill_process(*COUNCIL)
            grid.cut(HOME, SECOND)
            put_back()
            grid.start_processes(*grid.all_processes())
            self.assert_second_keeps_its_data(grid, "runs on an old disk")
            if "unrelated data" not in grid.status(1, HOME)["copy_text"]:
                self.skipTest("the node had lost its backup before the power cut")
            grid.stop_side(HOME)
            grid.reset_process(1, HOME)
            grid.start_sides(HOME)
            self.assertEqual(grid.read(0, 12), b"acknowledged")
            grid.wait_for_two_copies()

    def test_primary_does_not_overwrite_another_history(self):
        with Pair() as grid:
            put_back = self.take_long_image(grid)
            grid.stop_side(SECOND)
            for mode in ("off", "always"):
                grid.stop_side(HOME)
                grid.root = f'journal = "{mode}"'
                grid.write_config()
                grid.start_sides(HOME)
                grid.write(0, b"acknowledged")
            grid.start_sides(SECOND)  # its journal still has the first history, which the primary may replace
            grid.wait_for_two_copies()
            grid.stop_side(SECOND)
            grid.wait_for_role(HOME, PRIMARY, copies=1)
            grid.cut(HOME)
            put_back()
            grid.start_sides(HOME, SECOND)
            self.assert_second_keeps_its_data(grid, "this one lacks")

    def test_copy_that_an_operator_gives_up_is_replaced(self):
        with Pair() as grid:
            grid.write(STRIPE, b"given up")
            grid.stop_side(SECOND)
            grid.wait_for_role(HOME, PRIMARY, copies=1)
            grid.cut(HOME)
            grid.reset_process(1, HOME)
            grid.start_sides(HOME, SECOND)
            self.recover_empty(grid)
            self.assertEqual(grid.wait_for_text(HOME, "this one lacks")["copies"], 2)
            self.assertFalse(grid.has_in_memory(SECOND, b"given up"))

    def test_new_machine_with_a_new_council_does_not_overwrite_its_partner(self):
        with Pair() as grid:
            grid.write(0, b"acknowledged")
            grid.kill_process(*COUNCIL)
            grid.cut(HOME, SECOND)
            grid.reset_process(1, HOME)
            os.unlink(*glob.glob(grid.disk(0, "*/*.table")))
            grid.start_processes(COUNCIL, (1, HOME))
            grid.wait_for_role(HOME, PRIMARY)
            grid.start_sides(SECOND)
            self.assert_second_keeps_its_data(grid, "this one lacks")


if __name__ == "__main__":
    case.main()
