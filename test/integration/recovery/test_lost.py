#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Nodes lose their memory as in a reboot: the server is killed and its shared memory is deleted. No client ever reads
zeros in place of lost data. The grid recovers automatically if all nodes lost their memory, or if the others have not
changed since the newest snapshot."""

from __future__ import annotations

import contextlib
import glob
import json
import os
import select
import shutil
import socket
import struct
import subprocess
import unittest
import urllib.request
from collections.abc import Iterable

from lib import case
from lib.clock import DAY_NS, ClockGrid
from lib.grid import Grid, Port, program
from lib.memory_loss import lose_memory, start_on_new_machine
from lib.replicated import HOME, ReplicatedGrid
from lib.snapshots import Exchange, begin_collection, directory, files, take
from lib.stalls import assert_answered, with_timeout_option
from lib.waiting import idle, wait_until
from lib.wire import Connection

K = 1 << 20
NODES = 3
SERVES, LOST = 0, 4
ACCOUNTS, LINE = 64, 64
NO_SNAPSHOT = "all nodes lost their memory, and there is no snapshot: run 'mcomp recover'"


def read_image(grid: Grid) -> bytes:
    """Reads the whole grid, retrying for as long as nodes refuse."""
    return grid.mcomp("read", 0, "all", "--raw").stdout


def restore_state(grid: Grid, node: int) -> int:
    with Connection(grid.port(node), hello=False) as connection:
        return connection.call("status")["node_status"]["restore_state"]


def refusal(grid: Grid, node: int) -> str:
    """Returns the error message with which a lost node refuses a read."""
    with Connection(grid.port(node)) as connection:
        response = connection.call("read", address=node * K, length=8)
        assert response["status"] == "UNAVAILABLE", response
        return response["message"]


class StalledNodes(contextlib.ExitStack):
    """Listeners that accept connections, keep them open, and never respond."""

    def __init__(self, ports: Iterable[int]) -> None:
        super().__init__()
        self.listeners = [self.enter_context(socket.create_server(("127.0.0.1", port))) for port in ports]

    def accept_within(self, seconds: float) -> bool:
        """Returns false if no connection arrives in that time."""
        ready = select.select(self.listeners, [], [], seconds)[0]
        for listener in ready:
            self.enter_context(listener.accept()[0])
        return bool(ready)


class MemoryLossTestCase(unittest.TestCase):
    def snapshot(self, grid: Grid) -> str:
        response = take(grid)
        self.assertEqual(response["status"], "OK", response["message"])
        return os.path.join(directory(grid), response["take_snapshot"]["file"])

    def fill(self, grid: Grid, text: bytes) -> bytes:
        """Writes the text to every node, and returns the expected contents of the grid."""
        for node in range(grid.nodes):
            grid.mcomp("write", node * K + 100, stdin=text)
        return (bytes(100) + text + bytes(K - 100 - len(text))) * grid.nodes


class AllNodesLost(MemoryLossTestCase):
    def test_the_newest_snapshot_comes_back_in_whatever_order_nodes_start(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"old")
            self.snapshot(grid)
            expected = self.fill(grid, b"new")
            self.snapshot(grid)
            self.fill(grid, b"behind it")
            for order in ((2, 0, 1), (1, 2, 0)):
                lose_memory(grid, *range(NODES))
                for node in order[:-1]:
                    grid.start(node)
                    wait_until(lambda: "waits for node" in refusal(grid, node))  # pylint: disable=cell-var-from-loop
                    self.assertEqual(restore_state(grid, node), LOST)
                grid.start(order[-1])
                self.assertEqual(read_image(grid), expected)
            grid.start_snapd()
            self.snapshot(grid)  # the new snapshot's round number is higher than all earlier ones
            lose_memory(grid, *range(NODES))
            grid.start()
            self.assertEqual(read_image(grid), expected)

    def test_only_the_missing_node_is_polled(self) -> None:
        with Grid(nodes=NODES, segment_size=K) as grid:
            lose_memory(grid, *range(NODES))
            grid.start(0, 1)
            wait_until(lambda: all("waits for node 2" in refusal(grid, node) for node in (0, 1)))
            with Connection(grid.port(0)) as connection:
                before = connection.call("status")["node_status"]["connections_accepted"]
                idle(1)
                self.assertEqual(connection.call("status")["node_status"]["connections_accepted"], before)

    def test_nodes_lost_one_after_another_recover_together(self) -> None:
        """The first nodes wait for an operator, who might want to keep the others' newer data. Once that is lost too,
        there is nothing to decide."""
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            self.fill(grid, b"later")
            for node in (1, 0):
                lose_memory(grid, node)
                grid.start(node)
                wait_until(lambda: "mcomp recover" in refusal(grid, node))  # pylint: disable=cell-var-from-loop
            grid.mcomp("write", 2 * K, "--text", "newest")
            lose_memory(grid, 2)
            grid.start(2)
            self.assertEqual(read_image(grid), expected)

    def test_without_a_snapshot_only_a_grid_that_never_had_data_starts_empty(self) -> None:
        with Grid(nodes=2, segment_size=K) as grid:
            for _ in range(2):
                lose_memory(grid, 0, 1)
                grid.start()
                self.assertEqual(read_image(grid), bytes(2 * K))
            for node in 1, 0:
                with Connection(grid.port(node)) as connection:
                    self.assertEqual(connection.call("write", address=node * K, data=b"gone")["status"], "OK")
                    lose_memory(grid, 0, 1)
                grid.start()
                wait_until(lambda: all(NO_SNAPSHOT in refusal(grid, lost) for lost in (0, 1)))
                grid.mcomp("recover", "--yes", "empty")
                self.assertEqual(read_image(grid), bytes(2 * K))

    def test_without_a_snapshot_on_loss_decides(self) -> None:
        for choice in "snapshot", "empty":
            with self.subTest(choice), Grid(nodes=2, segment_size=K, start=False) as grid:
                with open(grid.config, "a", encoding="utf-8") as config:
                    config.write(f'on_loss = "{choice}"\n')
                grid.start()
                self.fill(grid, b"gone")
                lose_memory(grid, 0, 1)
                grid.start()
                self.assertEqual(read_image(grid), bytes(2 * K))

    def test_two_copies_without_a_snapshot_start_empty_only_if_they_never_had_data(self) -> None:
        with ReplicatedGrid(segment_size=K) as grid:
            grid.cut_power(0, 1, 2)
            grid.start_processes(*grid.all_processes())
            self.assertEqual(read_image(grid), bytes(NODES * K))
            grid.wait_for_two_copies()
            grid.kill_process(1, HOME)  # so that only the second process sees the write
            grid.mcomp("write", K, stdin=b"gone")
            grid.cut_power(0, 1, 2)
            grid.start_processes(*grid.all_processes())
            wait_until(lambda: NO_SNAPSHOT.encode() in grid.mcomp("--timeout", "1s", "read", K, 4, check=False).stderr)

    def test_damaged_newest_file_is_skipped(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"sound")
            self.snapshot(grid)
            self.fill(grid, b"later")
            file = self.snapshot(grid)
            with open(file, "r+b") as content:  # damage page data, which is only noticed when it is read
                content.seek(4096 + 200)
                content.write(b"\xff")
            lose_memory(grid, 0, 1)
            grid.start()
            self.assertEqual(read_image(grid), expected)

    def test_grid_does_not_start_empty_if_snapshots_cannot_be_read(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"there")
            file = self.snapshot(grid)
            os.rename(file, file + ".aside")
            with open(file, "wb") as content:
                content.write(b"no snapshot")
            lose_memory(grid, 0, 1)
            grid.start()
            wait_until(lambda: "no snapshot of node 0 can be used" in refusal(grid, 1))
            self.assertEqual([restore_state(grid, 0), restore_state(grid, 1)], [LOST, LOST])
            os.replace(file + ".aside", file)
            self.assertEqual(read_image(grid), expected)

    def test_grid_does_not_start_empty_if_the_snapshot_disk_is_missing(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"there")
            self.snapshot(grid)
            grid.kill(1)
            grid.start(1)  # a server scans for snapshots at startup, then once a minute
            state_file = glob.glob(grid.path("state/*.1.memory"))[0]

            def is_recorded() -> bool:
                with open(state_file, encoding="utf-8") as content:
                    return "snapshots 1" in content.read()

            wait_until(is_recorded)
            lose_memory(grid, 0, 1)
            os.rename(directory(grid), grid.path("aside"))
            grid.start()
            wait_until(lambda: "is its disk mounted" in refusal(grid, 0))
            os.rename(grid.path("aside"), directory(grid))
            self.assertEqual(read_image(grid), expected)

    def test_power_cut_during_a_snapshot_and_during_the_restore(self) -> None:
        with Grid(nodes=NODES, segment_size="8MiB", snapd=True, snapshot='interval = 0 rate_limit = "1MiB"') as grid:
            grid.mcomp("write", 0, stdin=b"good" * (6 << 20))
            expected = read_image(grid)
            self.snapshot(grid)
            grid.mcomp("write", 0, "--text", "half")
            with Exchange(grid) as client:
                self.assertTrue(begin_collection(grid, client))
                lose_memory(grid, *range(NODES))
            # the victims are the restoring node, other nodes, or all nodes
            for victims in ((0,), (1,), (0, 1, 2), (2, 1)):
                grid.start(*[node for node in range(NODES) if grid.servers[node].process.poll() is not None])
                wait_until(lambda: "op=begin" in grid.servers[0].log() or restore_state(grid, 0) == SERVES)
                lose_memory(grid, *victims)
                if SERVES in [restore_state(grid, node) for node in range(NODES) if node not in victims]:
                    # the other nodes are already restored by now
                    lose_memory(grid, *[node for node in range(NODES) if node not in victims])
            grid.start(*[node for node in range(NODES) if grid.servers[node].process.poll() is not None])
            self.assertEqual(read_image(grid), expected)

    def test_snapshot_superseded_by_a_restore_is_not_used(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            original = self.fill(grid, b"wanted")
            file = self.snapshot(grid)
            self.fill(grid, b"a mistake")
            self.snapshot(grid)
            grid.mcomp("snapshot", "restore", "--yes", file)
            for _ in range(2):
                lose_memory(grid, 0, 1)
                grid.start()
                self.assertEqual(read_image(grid), original)
            grid.start_snapd()
            later = self.fill(grid, b"later!")
            newest = self.snapshot(grid)
            lose_memory(grid, 0, 1)
            grid.start()
            self.assertEqual(read_image(grid), later)
            lose_memory(grid, 0, 1)
            os.unlink(newest)
            os.unlink(file)
            grid.start()
            wait_until(lambda: "has abandoned the earlier snapshots" in refusal(grid, 1))

    def test_new_snapshots_are_used_after_all_older_files_are_deleted(self) -> None:
        with Grid(nodes=1, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"wanted")
            file = self.snapshot(grid)
            self.snapshot(grid)
            grid.mcomp("snapshot", "restore", "--yes", file)
            lose_memory(grid, 0)
            shutil.rmtree(directory(grid))
            grid.start()
            grid.mcomp("recover", "--yes", "empty")
            self.assertEqual(read_image(grid), bytes(K))
            grid.start_snapd()
            expected = self.fill(grid, b"later")
            self.snapshot(grid)
            lose_memory(grid, 0)
            grid.start()
            self.assertEqual(read_image(grid), expected)

    def test_old_file_on_a_returning_disk_does_not_replace_newer_data(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"older")
            self.snapshot(grid)
            for number in range(3):
                self.fill(grid, b"away %d" % number)
                away = self.snapshot(grid)
            shutil.move(away, grid.path("away"))
            for name in files(directory(grid))[0][1:]:
                os.unlink(os.path.join(directory(grid), name))
            lose_memory(grid, *range(NODES))
            grid.start()
            self.assertEqual(read_image(grid), expected)
            expected = self.fill(grid, b"newer")
            grid.start_snapd()
            self.snapshot(grid)
            lose_memory(grid, *range(NODES))
            shutil.move(grid.path("away"), away)
            grid.start()
            self.assertEqual(read_image(grid), expected)

    def test_newest_file_is_not_chosen_by_the_clock(self) -> None:
        with ClockGrid(nodes=2, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"old")
            self.snapshot(grid)
            grid.set_clock(-3 * DAY_NS)
            expected = self.fill(grid, b"new")
            self.snapshot(grid)
            lose_memory(grid, 0, 1)
            grid.set_clock(5 * DAY_NS)
            grid.start()
            self.assertEqual(read_image(grid), expected)

    def lose_all(self, grid: Grid, way: int) -> None:
        """Makes all nodes lose their memory, in the order that `way` selects, while clients are running."""
        if way == 1:  # during a snapshot
            with Exchange(grid) as client:
                client.send("take_snapshot")
                lose_memory(grid, *range(NODES))
        elif way == 2:  # one after another
            for node in range(NODES - 1):
                lose_memory(grid, node)
                grid.start(node)
            lose_memory(grid, NODES - 1)
        else:
            lose_memory(grid, *range(NODES))

    def test_sum_of_balances_is_preserved(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            for seed in range(case.scale(4)):
                clients = subprocess.Popen(
                    [program("transfers"), grid.config, "4", "1000000", str(seed)],
                    stdout=subprocess.DEVNULL,
                    stderr=subprocess.DEVNULL,
                )
                try:
                    wait_until(lambda: any(read_image(grid)), what="a transfer")
                    for _ in range(2):
                        self.snapshot(grid)
                    self.lose_all(grid, seed % 4)
                finally:
                    clients.kill()
                    clients.wait()
                if seed % 4 == 3:  # lose it again, during or after the restore
                    grid.start()
                    lose_memory(grid, *range(NODES))
                grid.start(*[node for node in range(NODES) if grid.servers[node].process.poll() is not None])
                grid.start_snapd()
                content = read_image(grid)
                words = [
                    struct.unpack_from("<Q", content, node * K + line * LINE)[0]
                    for node in range(NODES)
                    for line in range(1, ACCOUNTS)
                ]
                self.assertTrue(any(words))
                self.assertEqual(sum(words) % (1 << 64), 0)


class SomeNodesLost(MemoryLossTestCase):
    def lose_node_1(self, grid: Grid) -> None:
        """Takes a snapshot with "saved", writes "later" to all nodes, and restarts node 1 without its memory."""
        self.fill(grid, b"saved")
        self.snapshot(grid)
        self.fill(grid, b"later")
        lose_memory(grid, 1)
        grid.start(1)

    def texts(self, grid: Grid) -> list[bytes]:
        content = read_image(grid)
        return [content[node * K + 100 : node * K + 105] for node in range(grid.nodes)]

    def test_loss_is_reported_everywhere_and_reads_are_refused(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            self.lose_node_1(grid)
            wait_until(lambda: "mcomp recover" in refusal(grid, 1))
            self.assertRegex(
                refusal(grid, 1), r"lost its memory .* found at \d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC.* refuses requests"
            )

            def check_read_error(time_out: str) -> None:
                read = grid.mcomp("read", K, 5, "--timeout", time_out, check=False)
                self.assertEqual((read.returncode, read.stdout), (4, b""))
                assert_answered(read.stderr)
                self.assertIn(b"lost its memory", read.stderr)

            with_timeout_option(self, check_read_error)
            shown = grid.mcomp("status", check=False)
            self.assertEqual(
                [
                    shown.returncode,
                    *(grid.mcomp("status", "--node", node, check=False).returncode for node in range(3)),
                ],
                [1, 0, 1, 0],
            )
            self.assertRegex(shown.stdout.decode(), r"(?m)^ +1  lost ")
            self.assertIn(b"2 of 3 nodes up", shown.stdout)
            self.assertIn(b"node 1 lost its memory", shown.stderr)
            reported = json.loads(grid.mcomp("status", "--json", check=False).stdout)
            self.assertEqual([node["state"] for node in reported], ["up", "lost", "up"])
            self.assertEqual([node["lost_ns"] > 0 for node in reported], [False, True, False])
            doctor = grid.mcomp("doctor", check=False)
            self.assertEqual(doctor.returncode, 1)
            self.assertRegex(doctor.stdout.decode(), r"(?m)^BAD +memory +node 1 lost its own")
            self.assertIn("mod=segment op=create", grid.servers[1].log())
            self.assertIn("this node lost its memory", grid.servers[1].log())
            grid.kill(1)
            grid.start(1)  # the lost state survives a restart
            self.assertEqual(restore_state(grid, 1), LOST)

    def test_metrics_report_the_loss(self) -> None:
        with Grid(nodes=2, segment_size=K) as grid:
            port = Port()
            self.addCleanup(port.close)
            lose_memory(grid, 1)
            grid.servers[1] = grid.launch(1, arguments=[f"--metrics-port={port.number}"])
            grid.servers[1].wait_notice("READY=1")
            with urllib.request.urlopen(f"http://127.0.0.1:{port.number}/metrics") as response:
                text = response.read().decode()
            self.assertIn("\nmcomp_memory_lost 1\n", text)
            self.assertIn("\nmcomp_state_unsafe 0\n", text)

    def test_each_choice(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            for choice, expected in (
                ("snapshot", [b"later", b"saved", b"later"]),
                ("empty", [b"later", bytes(5), b"later"]),
                ("rewind", [b"saved"] * 3),
            ):
                self.lose_node_1(grid)
                explained = grid.mcomp("recover", check=False)
                self.assertEqual(explained.returncode, 1)
                for word in (
                    b"node 1 lost its memory",
                    b"nodes 0, 2 have their data",
                    b"on node 0",
                    b"2 pages, 8 KiB",
                    b"rewind",
                    b"snapshot",
                    b"empty",
                ):
                    self.assertIn(word, explained.stdout)
                self.assertEqual(restore_state(grid, 1), LOST, "nothing was chosen")
                grid.mcomp("recover", "--yes", choice)
                self.assertEqual(self.texts(grid), expected)
                grid.start_snapd(1)
            self.assertIn(b"nothing to recover", grid.mcomp("recover").stdout)
            for options in (), ("--json",):
                refused = grid.mcomp(*options, "recover", "--yes", "rewind", check=False)
                self.assertEqual(refused.returncode, 1)
                self.assertIn(b"snapshot restore newest", refused.stdout + refused.stderr)

    def test_choices_do_not_mention_data_that_is_gone(self) -> None:
        """All nodes lost their memory, and one machine does not come back."""
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, 0, 1, 2)
            grid.start(0, 1)
            explained = grid.mcomp("recover", "--timeout", "5s", check=False).stdout.decode()
            self.assertIn(
                "  snapshot  nodes 0, 1 get the data of the snapshot\n  empty     nodes 0, 1 start with zeros\n",
                explained,
            )

    def test_retention_keeps_the_last_snapshot_before_a_loss(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True, snapshot="interval = 0 keep = 2") as grid:
            kept = []
            for text in (b"first", b"other"):
                self.fill(grid, text)
                kept.append(self.snapshot(grid))
                grid.mcomp("write", 0, "--text", "later")
                lose_memory(grid, 1)
                grid.start(1)
                grid.mcomp("recover", "--yes", "empty")  # the worst choice: the data now exists only in the snapshot
                grid.start_snapd(1)
                later = [self.snapshot(grid) for _ in range(4)]
            wait_until(
                lambda: sorted(glob.glob(os.path.join(directory(grid), "*.mcsnap"))) == sorted(kept + later[-2:])
            )
            self.assertEqual(grid.mcomp("snapshot", "read", kept[0], K + 100, 5, "--raw").stdout, b"first")

    def test_wrong_use(self) -> None:
        with Grid(nodes=1, segment_size=K) as grid:
            for arguments in (["all"], ["--yes"], ["empty"]):
                self.assertEqual(grid.mcomp("recover", *arguments, check=False).returncode, 2, arguments)

    def test_on_loss_setting_decides(self) -> None:
        for on_loss, expected in (("snapshot", b"saved"), ("empty", bytes(5))):
            with self.subTest(on_loss), Grid(nodes=NODES, segment_size=K, snapd=True, start=False) as grid:
                with open(grid.config, "a", encoding="utf-8") as config:
                    config.write(f'on_loss = "{on_loss}"\n')
                grid.start()
                grid.start_snapd()
                self.lose_node_1(grid)
                self.assertEqual(self.texts(grid), [b"later", expected, b"later"])


class OtherNodesUnchanged(MemoryLossTestCase):
    """The other nodes have not changed since the newest snapshot, so recovery needs no decision."""

    def fill_and_snapshot(self, grid: Grid) -> bytes:
        expected = self.fill(grid, b"saved")
        self.snapshot(grid)
        return expected

    def assert_needs_decision(self, grid: Grid, *nodes: int) -> None:
        for node in nodes:
            wait_until(lambda: "you must decide" in refusal(grid, node))  # pylint: disable=cell-var-from-loop
            self.assertEqual(restore_state(grid, node), LOST)

    def test_lost_nodes_recover_automatically_one_after_another(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            expected = self.fill_and_snapshot(grid)
            grid.kill(2)
            grid.start(2)  # a restart does not count as a change
            for nodes in ((1,), (0,), (2, 1), (1,)):
                for node in nodes:
                    grid.mcomp("write", node * K, "--text", "gone")
                lose_memory(grid, *nodes)
                grid.start(*nodes)
                self.assertEqual(read_image(grid), expected)
                self.assertEqual(grid.mcomp("status").returncode, 0)
            self.assertIn("what was written here after it is gone", grid.servers[1].log())
            self.assertRegex(
                grid.mcomp("doctor", check=False).stdout.decode(),
                r"(?m)^hint +memory +node (1 lost its own, and at .* got its part of an earlier snapshot|0 lost its own, .*likewise for nodes? 1)",
            )
            self.assertNotIn(b"no node is waiting for a recovery", grid.mcomp("doctor", check=False).stdout)
            grid.mcomp("write", 0, "--text", "later")
            lose_memory(grid, 1)
            grid.start(1)
            self.assert_needs_decision(grid, 1)

    def test_explicit_choice_succeeds_during_automatic_recovery(self) -> None:
        """The command succeeds whether the node is still lost, being restored, or already serving."""
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill_and_snapshot(grid)
            for _ in range(case.scale(8)):
                lose_memory(grid, 1)
                grid.start(1)
                grid.mcomp("recover", "--yes", "snapshot")
                self.assertEqual(read_image(grid), expected)

    def test_creating_a_region_counts_as_a_change(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            grid.mcomp("region", "create", "old", 64)
            self.snapshot(grid)
            grid.mcomp("region", "create", "new", 64)
            lose_memory(grid, 0)
            grid.start(0)
            self.assert_needs_decision(grid, 0)

    def test_snapshot_superseded_by_a_restore_needs_a_decision(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            original = self.fill(grid, b"wanted")
            file = self.snapshot(grid)
            self.fill(grid, b"a mistake")
            self.snapshot(grid)
            grid.mcomp("snapshot", "restore", "--yes", file)
            lose_memory(grid, 1)
            grid.start(1)
            self.assert_needs_decision(grid, 1)  # node 0 cannot prove that it is unchanged
            grid.mcomp("recover", "--yes", "snapshot")
            self.assertEqual(read_image(grid), original)

    def test_damaged_snapshot_is_not_restored(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"older")
            self.snapshot(grid)
            self.fill(grid, b"saved")
            file = self.snapshot(grid)
            with open(file, "r+b") as content:  # damage page data, which is only noticed when it is read
                data = content.read().replace(b"saved", b"sa?ed")
                content.seek(0)
                content.write(data)
            lose_memory(grid, 1)
            grid.start(1)
            self.assert_needs_decision(grid, 1)
            self.assertEqual(grid.mcomp("read", 100, 5).stdout, b"saved")

    def test_loss_from_an_older_snapshot_is_not_understated(self) -> None:
        """The newest snapshot is truncated after a node was restored from it. That node has no count of its changes
        since the older snapshot."""
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"older")
            self.snapshot(grid)
            expected = self.fill(grid, b"saved")
            file = self.snapshot(grid)
            lose_memory(grid, 0)
            grid.start(0)
            self.assertEqual(read_image(grid), expected)
            os.truncate(file, os.path.getsize(file) // 2)
            lose_memory(grid, 1)
            grid.start(1)
            self.assert_needs_decision(grid, 1)
            self.assertIn(b"lost on node 0, too: up to 256 pages, 1 MiB", grid.mcomp("recover", check=False).stdout)

    def test_restoring_node_reports_that_it_cannot_reach_the_lost_one(self) -> None:
        """The restoring node has an outdated address for the lost one, as after a machine was replaced."""
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill_and_snapshot(grid)
            port = Port()
            self.addCleanup(port.close)
            lose_memory(grid, 1)
            grid.kill(0)
            with open(grid.config, encoding="utf-8") as file:
                config = file.read()
            with open(grid.config, "w", encoding="utf-8") as file:
                file.write(config.replace(f":{grid.port(1)}", f":{port.number}"))
            grid.start(0)
            with open(grid.config, "w", encoding="utf-8") as file:
                file.write(config)
            grid.start(1)
            reason = f"node 0 does not reach node 1 at 127.0.0.1:{port.number}"
            wait_until(lambda: reason in refusal(grid, 1) and "mcomp recover" in refusal(grid, 1))
            chosen = grid.mcomp("recover", "--yes", "snapshot", check=False)
            self.assertNotEqual(chosen.returncode, 0)
            self.assertIn(reason, chosen.stderr.decode())
            grid.kill(0)
            grid.start(0)
            self.assertEqual(read_image(grid), expected)

    def test_restoring_node_is_killed(self) -> None:
        with Grid(nodes=NODES, segment_size="16MiB", snapd=True) as grid:
            grid.mcomp("write", 0, stdin=os.urandom(48 << 20))
            expected = read_image(grid)
            self.snapshot(grid)
            # the restoring node is killed alone, with a node that awaits its data, or with an intact node
            for victims in ((), (1,), (2,)) * case.scale(2):
                lose_memory(grid, 1)
                grid.start(1)
                wait_until(lambda: "op=begin" in grid.servers[0].log() or restore_state(grid, 1) == SERVES)
                lose_memory(grid, *victims)
                grid.kill(0)
                grid.start(0, *victims)
                self.assertTrue(read_image(grid) == expected)


class StateDirectory(MemoryLossTestCase):
    """The state directory helps to detect a loss, but a node serves without it."""

    def set_state_directory(self, grid: Grid, folder: str) -> None:
        with open(grid.config, "a", encoding="utf-8") as config:
            config.write(f'state = "{folder}"\n')

    def test_node_serves_if_the_directory_cannot_be_created(self) -> None:
        with Grid(nodes=1, segment_size=K, start=False) as grid:
            with open(grid.path("file"), "w", encoding="utf-8"):
                pass
            self.set_state_directory(grid, grid.path("file") + "/state")
            grid.start()
            grid.mcomp("write", 0, "--text", "served")
            self.assertIn("will not notice that it lost its memory", grid.servers[0].log())
            self.assertIn(b"would not notice a loss of its memory", grid.mcomp("status").stderr)
            self.assertEqual(grid.mcomp("doctor", check=False).returncode, 1)
            grid.kill(0)
            grid.start(0)
            self.assertEqual(read_image(grid)[:6], b"served")

    def test_node_serves_if_the_disk_is_full_or_read_only(self) -> None:
        with Grid(nodes=1, segment_size=K, start=False) as grid:
            os.mkdir(grid.path("state"))
            self.set_state_directory(grid, grid.path("state"))
            full = f"-o size=4k tmpfs {grid.path('state')} && head -c 4096 /dev/zero >{grid.path('state')}/filler"
            for text, mount in ((b"served", full), (b"stays", f"-o ro tmpfs {grid.path('state')}")):
                launcher = ["unshare", "--mount", "sh", "-c", f'mount -t tmpfs {mount} && exec "$@"', "sh"]
                if subprocess.run([*launcher, "true"], capture_output=True, check=False).returncode:
                    self.skipTest("needs the right to mount")
                grid.servers[0] = grid.launch(0, launcher=launcher)
                grid.servers[0].wait_notice("READY=1")
                self.assertIn("will not notice that it lost its memory", grid.servers[0].log())
                grid.mcomp("write", 0, stdin=text)
                grid.kill(0)
            grid.start(0)
            self.assertEqual(read_image(grid)[:6], b"staysd")

    def test_deleted_directory_is_recreated(self) -> None:
        with Grid(nodes=1, segment_size=K, start=False) as grid:
            self.set_state_directory(grid, grid.path("state"))
            grid.start()
            grid.mcomp("write", 0, "--text", "stays")
            grid.kill(0)
            shutil.rmtree(grid.path("state"))
            grid.start(0)
            self.assertEqual(read_image(grid)[:5], b"stays")
            self.assertEqual(len(os.listdir(grid.path("state"))), 1)

    def test_stale_restore_option_is_not_reapplied_after_the_directory_is_deleted(self) -> None:
        with Grid(nodes=1, segment_size=K, snapd=True, start=False) as grid:
            self.set_state_directory(grid, grid.path("state"))
            grid.start()
            grid.start_snapd()
            self.fill(grid, b"first")
            grid.arguments = [f"--restore={self.snapshot(grid)}"]
            grid.kill(0)
            grid.start(0)
            grid.kill(0)
            shutil.rmtree(grid.path("state"))
            grid.start(0)  # recreates the state file
            expected = self.fill(grid, b"later")
            self.snapshot(grid)
            lose_memory(grid, 0)
            grid.start(0)
            self.assertEqual(read_image(grid), expected)

    def test_damaged_state_file_still_shows_that_the_node_had_data(self) -> None:
        with Grid(nodes=2, segment_size=K, start=False) as grid:
            self.set_state_directory(grid, grid.path("state"))
            grid.start()
            lose_memory(grid, 1)
            with open(glob.glob(grid.path("state/*.1.memory"))[0], "w", encoding="utf-8") as state_file:
                state_file.write("?")
            grid.start(1)
            self.assertEqual(restore_state(grid, 1), LOST)
            grid.kill(1)
            self.assertEqual(grid.run("--reset", node=1).returncode, 0)
            grid.start(1)  # counts as a first start
            self.assertEqual(restore_state(grid, 1), SERVES)


class NewMachine(MemoryLossTestCase):
    """A replaced machine has neither memory nor a state directory. Snapshots on the other machines show that its node
    had data."""

    def test_new_machine_does_not_serve_zeros_while_others_have_data(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, 1)
            start_on_new_machine(grid, 1)
            self.assertIn("has a snapshot of", grid.servers[1].log())
            self.assertEqual(read_image(grid), expected)
            grid.mcomp("write", 0, "--text", "later")
            lose_memory(grid, 1)
            start_on_new_machine(grid, 1)
            wait_until(lambda: "mcomp recover" in refusal(grid, 1))
            grid.mcomp("recover", "--yes", "snapshot")
            self.assertEqual(read_image(grid), b"later" + expected[5:])

    def test_new_machine_may_start_first(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, *range(NODES))
            start_on_new_machine(grid, 0)
            self.assertEqual(restore_state(grid, 0), SERVES)  # no peer is up to report the loss
            grid.start(1, 2)
            wait_until(lambda: read_image(grid) == expected)
            lose_memory(grid, 2)
            grid.kill(0)
            grid.kill(1)
            start_on_new_machine(grid, 2)
            grid.start(0, 1)
            wait_until(lambda: read_image(grid) == expected)

    @case.only_in_full_runs
    def test_new_machine_backs_off_while_many_nodes_stall_and_then_asks_again(self) -> None:
        with Grid(nodes=5, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, 4)
            others = range(4)
            for node in others:
                grid.kill_snapd(node)
                grid.kill(node)
            with StalledNodes(map(grid.port, others)) as stalled:
                start_on_new_machine(grid, 4)
                # Without the back-off, a query arrives every four seconds.
                wait_until(lambda: stalled.accept_within(10), what="a query")
                wait_until(lambda: not stalled.accept_within(10), what="a pause between queries")
            grid.start(*others)
            wait_until(lambda: read_image(grid) == expected)

    def test_clock_of_the_new_machine_may_be_earlier_than_the_snapshots(self) -> None:
        with ClockGrid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, 0, 1)
            grid.set_clock(-3 * DAY_NS)
            start_on_new_machine(grid, 1)
            grid.start(0)
            wait_until(lambda: read_image(grid) == expected)

    def test_doctor_reports_new_writes_that_prevent_a_restore(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"saved")
            file = self.snapshot(grid)
            grid.kill(0)
            lose_memory(grid, 1)
            start_on_new_machine(grid, 1)
            grid.mcomp("write", K, "--text", "later")
            grid.start(0)
            wait_until(lambda: b"node 1 began with zeros at" in grid.mcomp("doctor", check=False).stdout)
            self.assertEqual(read_image(grid)[K : K + 5], b"later")
            grid.mcomp("snapshot", "restore", "--yes", file)
            self.assertNotIn(b"began with zeros", grid.mcomp("doctor", check=False).stdout)

    def test_local_snapshots_are_enough_to_detect_the_loss(self) -> None:
        with Grid(nodes=1, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, 0)
            shutil.rmtree(grid.path("state"))
            grid.start()
            self.assertEqual(read_image(grid), expected)

    def test_node_starts_empty_after_a_reset_and_in_a_new_grid(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True, start=False) as grid:
            for node in range(2):
                grid.start(node)  # node 0 starts with no peer up
                self.assertEqual(restore_state(grid, node), SERVES)
            grid.start_snapd()
            self.fill(grid, b"saved")
            self.snapshot(grid)
            grid.kill(1)
            for _ in range(2):
                self.assertEqual(grid.run("--reset", node=1).returncode, 0)
                grid.start(1)
                self.assertEqual(read_image(grid)[K:], bytes(K))
                self.assertNotIn(b"began with zeros", grid.mcomp("doctor", check=False).stdout)
                grid.kill(1)
            start_on_new_machine(grid, 1)
            self.assertEqual(read_image(grid)[K:], bytes(K), "the memory is there")


if __name__ == "__main__":
    case.main()
