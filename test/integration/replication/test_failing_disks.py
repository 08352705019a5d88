#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""With two copies and a journal, a disk that fails or hangs costs one copy and no data. Only an operator gives up
acknowledged writes."""

import contextlib
import json
import os
import pathlib
import random
import shutil
import signal
import unittest
import urllib.request

from lib import case
from lib.durable import DurableGrid
from lib.grid import Port
from lib.lock_holder import LockHolder
from lib.pairs import segment_data
from lib.replicated import HOME, PRIMARY, SECOND
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import idle, wait_for_end, wait_until
from lib.wire import Closed, Connection

MIB = 1 << 20


def write(grid: DurableGrid, text: str, address: int = 100) -> None:
    """Writes to node 0, and repeats the write if its outcome is unknown."""
    wait_until(
        lambda: grid.mcomp("write", address, "--text", text, "--timeout", "10s", check=False).returncode == 0,
        what="a write",
    )


def read(grid: DurableGrid) -> bytes:
    return grid.mcomp("read", 100, 5, "--raw").stdout


def findings(grid: DurableGrid) -> str:
    return "\n".join(
        finding["text"]
        for finding in json.loads(grid.mcomp("--json", "doctor", "--timeout", "10s", check=False).stdout)
    )


def segment_id(grid: DurableGrid) -> int:
    """Returns the id that clients get from the process that serves node 0."""

    def ask(side: int) -> int:
        try:
            with Connection(grid.address(0, side), hello=False) as node:
                return node.call("hello", protocol_version=1).get("hello", {}).get("segment_id", 0)
        except (OSError, Closed):
            return 0

    return wait_until(lambda: ask(HOME) or ask(SECOND), what="node 0 to be served")


def wait_until_alone(grid: DurableGrid, side: int) -> None:
    wait_until(
        lambda: (status := grid.status(0, side)).get("copy_role") == PRIMARY and status.get("copies") == 1,
        what="node 0 to be served alone",
    )


def stop_second(grid: DurableGrid) -> None:
    """Leaves the home process alone with node 0."""
    wait_until(lambda: grid.primary(0) == HOME)
    grid.kill_process(0, SECOND)
    wait_until_alone(grid, HOME)


def read_after_power_cut(grid: DurableGrid, *machines: int) -> bytes:
    """Cuts all power, and starts only these machines again."""
    grid.cut_power(0, 1, 2)
    grid.start_machines(*machines)
    return read(grid)


class MonitoredGrid(DurableGrid):
    """Each process has a port for metrics."""

    def __init__(self) -> None:
        super().__init__()
        self.metrics_ports = {process: Port() for process in self.all_processes()}

    def write_config(self, name: str | None = None, segment_size: str | None = None, **options: str) -> None:
        super().write_config(name, segment_size, **options)
        for machine in range(self.nodes):
            home, second = (self.metrics_ports[process].number for process in self.processes_of(machine))
            with open(self.disk(machine, "mcomp.cfg"), "a", encoding="utf-8") as file:
                file.write(f"server {{ metrics_port = {home} second_metrics_port = {second} }}\n")

    def metrics(self, side: int) -> dict[str, str]:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.metrics_ports[0, side].number}/metrics") as response:
            return dict(line.rsplit(" ", 1) for line in response.read().decode().splitlines() if line[0] != "#")

    def _clean(self, failed: bool) -> list[str]:
        for port in self.metrics_ports.values():
            port.close()
        return super()._clean(failed)


class FailingDisks(unittest.TestCase):
    def test_broken_disk_is_replaced_by_the_other_and_reported(self) -> None:
        """Machine 1 has node 0's backup and node 1's primary."""
        with MonitoredGrid() as grid:
            wait_until(
                lambda: (
                    "3 of 3 nodes have all their data on two disks" in findings(grid)
                    and grid.primary(0) == grid.primary(1) == HOME
                )
            )
            self.assertRegex(grid.mcomp("status").stdout.decode(), r"COPIES +JOURNAL\n.* 2/2 +always\n")
            self.assertRegex(grid.mcomp("copies").stdout.decode(), r"JOURNAL +SYNC\n.* always +[\d.]+ .?s\n")
            self.assertEqual(grid.metrics(HOME)["mcomp_disks"], "2")
            self.assertLessEqual(
                {"mcomp_journal_replayed_bytes", "mcomp_journal_syncs_total"}, set(grid.metrics(SECOND))
            )
            with grid.disk_fault(1, "broken"):
                write(grid, "first")
                write(grid, "other", MIB)
                self.assertEqual(grid.status(1, SECOND).get("copy_role"), PRIMARY)
                wait_until(
                    lambda: (
                        "node 0 has its data on one disk only: the node's other process refuses to follow: its journal fails"
                        in findings(grid)
                    )
                )
                self.assertEqual(json.loads(grid.mcomp("--json", "status").stdout)[0]["disks"], 1)
                self.assertEqual(
                    (grid.metrics(HOME)["mcomp_disks"], grid.metrics(SECOND)["mcomp_journal_failed"]), ("1", "1")
                )
                self.assertEqual(grid.processes[1, HOME].log().count("op=resign"), 1)
            wait_until(lambda: "must first work for 10 s" in grid.status(0, HOME).get("copy_text", ""))
            grid.wait_for_two_copies()
            grid.assert_journals_match_memory()

    def test_hung_disk_does_not_block_its_nodes(self) -> None:
        """A reader keeps the backup answering, so it does not count as unresponsive."""
        grid = self.enterContext(DurableGrid())
        wait_until(lambda: grid.primary(0) == HOME)
        with grid.disk_fault(1, "stuck"), Connection(grid.port(0)) as writer, Connection(grid.port(0)) as reader:
            writer.send("write", address=100, data=b"first")
            wait_until(
                lambda: reader.call("read", address=MIB - 8, length=8) and grid.status(0, HOME).get("copies") == 1,
                what="the backup's removal",
            )
            self.assertEqual(writer.receive()["status"], "OK")
            write(grid, "other", MIB + 100)
            self.assertEqual(read_after_power_cut(grid, 0, 2), b"first")
            self.assertEqual(grid.mcomp("read", MIB + 100, 5, "--raw").stdout, b"other")

    def test_primary_that_hangs_while_stopping_gives_way(self) -> None:
        """Its backup takes over before it ends, which a second signal hastens."""
        grid = self.enterContext(DurableGrid())
        wait_until(lambda: grid.primary(0) == HOME)
        server = grid.processes[0, HOME]
        with grid.disk_fault(0, "stuck"), Connection(grid.port(0)) as writer:
            writer.send("write", address=100, data=b"first")
            wait_until(lambda: b"first" in segment_data(grid.memory(0, HOME)))
            server.process.terminate()
            wait_until_alone(grid, SECOND)
            self.assertIsNone(server.process.poll())
            wait_until(lambda: "op=deadline" in server.log())
            server.process.send_signal(signal.SIGINT)
            self.assertEqual(wait_for_end(server.process), 1)
        self.assertRegex(server.log(), "no progress in .*journal.*: the process ends")
        grid.start_processes((0, HOME))
        grid.wait_for_two_copies()

    @case.only_in_full_runs
    def test_process_that_hangs_ends_only_once_its_partner_serves(self) -> None:
        grid = self.enterContext(DurableGrid())
        wait_until(lambda: grid.primary(0) == HOME)
        server = grid.processes[0, HOME]
        for node in (1, 2):
            grid.kill_process(node, HOME, signal.SIGSTOP)
        wait_until(lambda: grid.status(0, HOME).get("copies") == 2 and "until the council has a leader" in server.log())
        with grid.disk_fault(0, "stuck"), Connection(grid.port(0)) as writer:
            writer.send("write", address=100, data=b"first")
            wait_until(lambda: "op=resign" in server.log())
            self.assertIsNone(server.process.poll())
            for node in (1, 2):
                grid.kill_process(node, HOME, signal.SIGCONT)
            wait_until_alone(grid, SECOND)
            self.assertEqual(wait_for_end(server.process), 1)
        self.assertIn(b"first", segment_data(grid.memory(0, HOME)))
        grid.start_processes((0, HOME))
        grid.wait_for_two_copies()

    def test_primary_with_the_slower_disk_serves_until_it_is_replaced(self) -> None:
        """The council has no majority at first, so the backup cannot take over."""
        grid = self.enterContext(DurableGrid())
        wait_until(lambda: grid.primary(0) == HOME)
        server = grid.processes[0, HOME]
        for node in (1, 2):
            grid.kill_process(node, HOME, signal.SIGSTOP)
        with Connection(grid.port(0)) as writer:
            with grid.disk_fault(0, "stuck"):
                writer.send("write", address=100, data=b"first")
                wait_until(lambda: "op=resign" in server.log())
                self.assertEqual(grid.mcomp("read", MIB - 8, 8, "--raw").stdout, bytes(8))
            self.assertEqual(writer.receive()["status"], "OK")
        write(grid, "later")
        for node in (1, 2):
            grid.kill_process(node, HOME, signal.SIGCONT)
        wait_until_alone(grid, SECOND)
        self.assertEqual(read_after_power_cut(grid, 1, 2), b"later")

    @case.only_in_full_runs
    def test_process_that_hangs_stays_if_it_has_the_only_copy(self) -> None:
        grid = self.enterContext(DurableGrid())
        wait_until(lambda: grid.primary(0) == HOME)
        server = grid.processes[0, HOME]
        for node in (1, 2):
            grid.kill_process(node, HOME, signal.SIGSTOP)
        with grid.disk_fault(0, "stuck"), Connection(grid.port(0)) as writer:
            writer.send("write", address=100, data=b"first")
            wait_until(lambda: "op=resign" in server.log())
            grid.kill_process(0, SECOND)
            for node in (1, 2):
                grid.kill_process(node, HOME, signal.SIGCONT)
            wait_until(lambda: "the process stays" in server.log() or server.process.poll())
            self.assertIsNone(server.process.poll())
        self.assertEqual(read(grid), b"first")

    def test_idle_node_gets_its_backup_if_the_primary_has_the_slower_disk(self) -> None:
        """The primary completes its checkpoint after the partner's last message, and no client sends a request."""
        grid = DurableGrid()
        grid.set_disk_fault(0, "slow", True)
        with grid:
            wait_until(lambda: grid.status(0, HOME).get("disks") == 2, what="node 0 to have its data on two disks")

    def test_stall_of_both_disks_removes_neither(self) -> None:
        """Each node gets a write, since only a write shows a primary that its partner's disk hangs too."""

        def attempt(_scale: int) -> None:
            wait_until(lambda: all(grid.primary(node) == HOME for node in nodes))
            changes = grid.count_role_changes(*nodes)
            with contextlib.ExitStack() as stack:
                writers = [stack.enter_context(Connection(grid.port(node))) for node in nodes]
                with grid.disk_fault(0, "stuck"), grid.disk_fault(1, "stuck"), grid.disk_fault(2, "stuck"):
                    for node, writer in enumerate(writers):
                        writer.send("write", address=node * MIB + 100, data=b"first")
                    idle(4)
                    has_two = all(grid.status(node, HOME).get("copies") == 2 for node in nodes)
                    if not has_two or grid.count_role_changes(*nodes) != changes:
                        raise Late("a process was removed")  # A stall of the machine also causes that.
                self.assertEqual([writer.receive()["status"] for writer in writers], ["OK"] * 3)

        nodes = range(3)
        with DurableGrid() as grid:
            repeat_if_stalled(self, 0.25, attempt)

    def test_primary_that_resigns_keeps_the_node_if_its_partner_dies(self) -> None:
        """The council has no majority meanwhile, so the primary must also not resign again and again."""
        with DurableGrid() as grid:
            write(grid, "first")
            wait_until(lambda: grid.primary(0) == HOME)
            logged = len(grid.processes[0, HOME].log())
            for node in (1, 2):
                grid.kill_process(node, HOME, signal.SIGSTOP)
            wait_until(lambda: "until the council has a leader" in grid.processes[0, HOME].log()[logged:])
            with grid.disk_fault(0, "broken"):

                def has_resigned() -> bool:  # A write may time out before the server gets it.
                    self.assertNotEqual(
                        grid.mcomp("write", 200, "--text", "other", "--timeout", "2s", check=False).returncode, 0
                    )
                    return "op=resign" in grid.processes[0, HOME].log()

                wait_until(has_resigned)
                grid.kill_process(0, SECOND)
            self.assertEqual(grid.processes[0, HOME].log().count("op=resign"), 1)
            for node in (1, 2):
                grid.kill_process(node, HOME, signal.SIGCONT)
            wait_until(
                lambda: (
                    grid.status(0, HOME).get("copy_role") == PRIMARY
                    or "op=follow" in grid.processes[0, HOME].log().partition("op=resign")[2]
                )
            )
            self.assertEqual(grid.status(0, HOME).get("copy_role"), PRIMARY, "the node went to a dead process")
            self.assertEqual(read(grid), b"first")

    def test_primary_that_is_alone_hands_over_despite_its_disk(self) -> None:
        """The partner needs all data, which is more than the ring of records holds."""
        data = random.Random(1).randbytes(72 * MIB)
        with DurableGrid(segment_size="72MiB") as grid:
            stop_second(grid)
            grid.reset_process(0, SECOND)
            grid.mcomp("write", 0, stdin=data)
            with grid.disk_fault(0, "broken"):
                wait_until(
                    lambda: (
                        b"cannot write its journal"
                        in grid.mcomp("write", 0, "--timeout", "1s", stdin=data[:8], check=False).stderr
                    )
                )
                grid.start_processes((0, SECOND))
                wait_until_alone(grid, SECOND)
                grid.cut_power(0, 1, 2)
            grid.start_machines(1, 2)
            self.assertTrue(
                grid.mcomp("read", 0, len(data), "--raw").stdout == data, "the partner's journal has other data"
            )

    def test_detached_journal_is_continued_when_its_disk_recovers(self) -> None:
        with DurableGrid() as grid:
            stop_second(grid)
            with grid.disk_fault(0, "broken"), grid.disk_fault(1, "slow"):
                wait_until(
                    lambda: (
                        b"cannot write its journal"
                        in grid.mcomp("write", 100, "--text", "first", "--timeout", "1s", check=False).stderr
                    )
                )
                grid.start_processes((0, SECOND))
                wait_until(lambda: "op=detach" in grid.processes[0, HOME].log())
                grid.kill_process(0, SECOND)
            grid.start_processes((0, SECOND))
            write(grid, "other", 200000)
            grid.wait_for_two_copies()
            grid.assert_journals_match_memory()


class Advice(unittest.TestCase):
    def test_hung_disk_is_reported_and_no_running_process_is_called_missing(self) -> None:
        """Machine 0 has node 0's primary and node 2's backup."""
        with MonitoredGrid() as grid:
            wait_until(lambda: grid.primary(0) == HOME)
            with grid.disk_fault(0, "stuck"):
                write(grid, "other", 2 * MIB)
                write(grid, "first")
                wait_until(
                    lambda: grid.metrics(HOME).get("mcomp_journal_failed") == "1",
                    what="the former primary to report its disk",
                )
                self.assertNotIn(b"replace its machine", grid.mcomp("copies", "--timeout", "1s", check=False).stderr)
                wait_until(lambda: "is served by its home process" in grid.status(2, SECOND).get("copy_text", ""))

    def test_damaged_journal_names_the_remedy(self) -> None:
        with DurableGrid() as grid:
            write(grid, "first")
            grid.wait_for_two_copies()
            grid.cut_power(1)
            os.truncate(grid.journal(0, SECOND), MIB)
            grid.start_machines(1)
            ending = b"'mcomp copies' has the remedy. Otherwise see docs/run/recovery.md\n"
            remedy = b"run 'mcompd --node 0 --second --reset', and start it\n"

            def has_whole_remedy() -> bool:
                messages = grid.mcomp("copies", check=False).stderr
                return messages.count(ending) == 2 and remedy in messages

            wait_until(has_whole_remedy, what="both processes to show the whole remedy")
            grid.kill_process(0, HOME)
            shown = grid.mcomp("copies", "--timeout", "3s", check=False)
            self.assertNotIn(b"--reset", shown.stdout + shown.stderr)

    def test_doctor_suspects_the_disks_if_only_the_backup_answers(self) -> None:
        """Two voters are suspended, so the backup cannot take over."""
        with DurableGrid() as grid:
            wait_until(lambda: grid.primary(0) == HOME)
            for node in (1, 0):
                grid.kill_process(node, HOME, signal.SIGSTOP)
            wait_until(lambda: b"disks that hang" in grid.mcomp("doctor", "--timeout", "3s", check=False).stdout)
            for node in (1, 0):
                grid.kill_process(node, HOME, signal.SIGCONT)


class LostDisk(unittest.TestCase):
    def test_only_an_operator_gives_up_writes(self) -> None:
        """The home process serves alone, and loses its disk. The second process has an older copy."""
        with DurableGrid(root='journal = "always" on_loss = "empty"') as grid:
            write(grid, "older")
            with LockHolder(grid) as holder:
                old_id = segment_id(grid)
                self.assertEqual(holder.call("take 64 1h")[:6], "taken ")
                stop_second(grid)
                write(grid, "newer")
                grid.cut_power(0)
                grid.lose_disk(0)
                grid.start_processes((0, SECOND))
                wait_until(
                    lambda: (
                        "which served it alone. This one has the data up to"
                        in grid.status(0, SECOND).get("copy_text", "")
                    )
                )
                grid.kill_process(0, SECOND, signal.SIGSTOP)
                grid.start_machines(0)
                wait_until(lambda: "may have an older copy" in grid.processes[0, HOME].log())
                grid.kill_process(0, SECOND, signal.SIGCONT)
                wait_until(lambda: "has an older copy" in (log := grid.processes[0, HOME].log()) or "with zeros" in log)
                self.assertNotIn("with zeros", grid.processes[0, HOME].log())
                self.assertRegex(
                    grid.mcomp("copies", check=False).stderr,
                    rb"node 0, home process: it lost its memory.*\n.*node 0, second process: it keeps",
                )
                self.assertNotIn("'mcompd --node 0 --second' runs", findings(grid))
                self.assertIn(
                    b"journal   node 0 continues with the copy of its other process, last changed at",
                    grid.mcomp("recover", check=False).stdout,
                )
                with grid.disk_fault(1, "broken"):
                    self.assertNotEqual(grid.mcomp("recover", "--yes", "journal", check=False).returncode, 0)
                    self.assertTrue(grid.status(0, HOME).get("lost_ns"))
                wait_until(lambda: grid.mcomp("recover", "--yes", "journal", check=False).returncode == 0)
                self.assertEqual(read(grid), b"older")
                new_id = segment_id(grid)
                self.assertNotEqual(new_id, old_id, "clients take it for the same data, although some is missing")
                wait_until(lambda: holder.call("held") == "0", what="the lock to be lost")
            grid.wait_for_two_copies()
            self.assertEqual(read_after_power_cut(grid, 0, 1, 2), b"older")
            self.assertEqual(segment_id(grid), new_id, "the copy still counts as stale")

    def test_disk_that_was_given_up_does_not_overwrite_later_writes(self) -> None:
        """Its journal is longer than the one that replaced it."""
        with DurableGrid() as grid:
            stop_second(grid)
            for _ in range(8):
                grid.mcomp("write", 0, stdin=b"x" * MIB)
            grid.cut_power(0)
            directories = [
                f"{grid.controls(0)}/journal",
                *(entry.path for entry in os.scandir(grid.disk(0, "")) if entry.is_dir()),
            ]
            for i, directory in enumerate(directories):
                shutil.move(directory, f"{grid.journal_root}/old{i}")
            grid.start_processes((0, SECOND))
            grid.start_machines(0)
            wait_until(lambda: "has an older copy" in grid.processes[0, HOME].log())
            wait_until(lambda: grid.mcomp("recover", "--yes", "journal", check=False).returncode == 0)
            write(grid, "later")
            grid.wait_for_two_copies()
            grid.cut_power(0, 1, 2)
            grid.lose_disk(0)
            for i, directory in enumerate(directories):
                shutil.move(f"{grid.journal_root}/old{i}", directory)
            for number in pathlib.Path(grid.disk(0, "state")).glob("*.incarnation"):  # or the disk would be refused
                number.unlink()
            grid.start_machines(0, 1, 2)
            self.assertEqual(read(grid), b"later")
            grid.wait_for_two_copies()
            grid.assert_copies_are_equal()

    def test_replaced_machine_does_not_offer_an_abandoned_snapshot(self) -> None:
        with DurableGrid(snapd=True) as grid:

            def take_snapshot(text: str) -> str:
                write(grid, text)
                wait_until(lambda: grid.mcomp("snapshot", "now", check=False).returncode == 0, what="a snapshot")
                return json.loads(grid.mcomp("--json", "snapshot", "list").stdout)[0]["file"]

            wanted, abandoned = take_snapshot("right"), take_snapshot("wrong")
            grid.mcomp("snapshot", "restore", "--yes", wanted)
            stop_second(grid)
            write(grid, "newer")
            grid.cut_power(0)
            kept = {path: path.read_bytes() for path in pathlib.Path(grid.disk(0, "")).rglob("*.mcsnap")}
            self.assertIn(abandoned, [path.name for path in kept])
            grid.lose_disk(0)
            for path, data in kept.items():  # as its snapshot process would fetch them from the others
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(data)
            grid.start_processes((0, SECOND))
            grid.start_machines(0)
            wait_until(lambda: "has an older copy" in grid.processes[0, HOME].log())
            wait_until(lambda: grid.mcomp("recover", "--yes", "rewind", check=False).returncode == 0)
            self.assertEqual(read(grid), b"right")


if __name__ == "__main__":
    case.main()
