#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Nodes lose their memory, as in a reboot: the server is killed, and its shared memory removed. Nobody ever reads zeros in place of what was there, and the
grid comes back by itself if all of it was lost, or if the other nodes have not changed since the newest snapshot."""
from __future__ import annotations

import glob
import json
import os
import shutil
import socket
import socketserver
import struct
import subprocess
import threading
import unittest
import urllib.request

from lib import case
from lib.clock import DAY_NS, ClockGrid
from lib.grid import Grid, Port, program
from lib.memory_loss import lose_memory, start_on_new_machine
from lib.snapshots import COLLECT, Exchange, directory, files, status, take
from lib.waiting import wait_until, with_growing_time_outs
from lib.wire import Connection, frame, take_varint

K = 1 << 20
NODES = 3
SERVES, LOST = 0, 4
ACCOUNTS, LINE = 64, 64


def image(grid: Grid) -> bytes:
    """All bytes; waits for as long as nodes refuse."""
    return grid.mcomp("read", 0, "all", "--raw").stdout


def state(grid: Grid, node: int) -> int:
    with Connection(grid.port(node), hello=False) as connection:
        return connection.call("status")["node_status"]["restore_state"]


def refusal(grid: Grid, node: int) -> str:
    """What a read of a lost node is answered."""
    with Connection(grid.port(node)) as connection:
        answer = connection.call("read", address=node * K, length=8)
        assert answer["status"] == "UNAVAILABLE", answer
        return answer["message"]


class FirstRelease(socketserver.ThreadingTCPServer):
    """Makes a node one of release 0.1 for those who reach it here: it knows no request `recover`."""
    daemon_threads = True
    RECOVER, UNKNOWN = b"\x9a\x02", b"\x9a\x06"  # tags of the fields 35 and 99

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), self.relay)
        self.port = port
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def relay(self, client: socket.socket, _address: object, _server: object) -> None:
        with socket.create_connection(("127.0.0.1", self.port)) as node:
            back = threading.Thread(target=self.answer, args=(node, client))
            back.start()
            data = b""
            while more := client.recv(1 << 16):
                data += more
                while (parted := take_varint(data, 0))[0] is not None and len(data) >= sum(parted):
                    length, at = parted
                    node.sendall(frame(data[at:at + length].replace(self.RECOVER, self.UNKNOWN)))
                    data = data[at + length:]
            node.shutdown(socket.SHUT_WR)
            back.join()

    @staticmethod
    def answer(node: socket.socket, client: socket.socket) -> None:
        while data := node.recv(1 << 16):
            client.sendall(data)


class Losing(unittest.TestCase):
    def snapshot(self, grid: Grid) -> str:
        answer = take(grid)
        self.assertEqual(answer["status"], "OK", answer["message"])
        return os.path.join(directory(grid), answer["take_snapshot"]["file"])

    def fill(self, grid: Grid, text: bytes) -> bytes:
        """Write to all nodes; returns the whole image."""
        for node in range(grid.nodes):
            grid.mcomp("write", node * K + 100, stdin=text)
        return (bytes(100) + text + bytes(K - 100 - len(text))) * grid.nodes


class All(Losing):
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
                    self.assertEqual(state(grid, node), LOST)
                grid.start(order[-1])
                self.assertEqual(image(grid), expected)
            grid.start_snapd()
            self.snapshot(grid)  # its round is above all that were there
            lose_memory(grid, *range(NODES))
            grid.start()
            self.assertEqual(image(grid), expected)

    def test_nodes_that_lose_their_memory_one_after_another_come_back_together(self) -> None:
        """The first ones wait for a person, who might want the newer bytes of the others. When these are gone, too, there is nothing left to decide."""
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
            self.assertEqual(image(grid), expected)

    def test_without_a_snapshot_it_begins_with_zeros_and_says_so(self) -> None:
        with Grid(nodes=2, segment_size=K) as grid:
            self.fill(grid, b"gone")
            lose_memory(grid, 0, 1)
            grid.start()
            self.assertEqual(image(grid), bytes(2 * K))
            self.assertIn("have no snapshot, and get zeros", grid.servers[0].log())
            grid.mcomp("write", 0, "--text", "again")
            grid.kill(0)
            grid.start(0)
            self.assertEqual(image(grid)[:5], b"again")

    def test_a_damaged_newest_file_is_passed_over(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"sound")
            self.snapshot(grid)
            self.fill(grid, b"later")
            file = self.snapshot(grid)
            with open(file, "r+b") as content:  # a byte of a page, which only reading finds
                content.seek(4096 + 200)
                content.write(b"\xff")
            lose_memory(grid, 0, 1)
            grid.start()
            self.assertEqual(image(grid), expected)

    def test_zeros_are_no_way_out_where_snapshots_cannot_be_read(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"there")
            file = self.snapshot(grid)
            os.rename(file, file + ".aside")
            with open(file, "wb") as content:
                content.write(b"no snapshot")
            lose_memory(grid, 0, 1)
            grid.start()
            wait_until(lambda: "no snapshot of node 0 can be used" in refusal(grid, 1))
            self.assertEqual([state(grid, 0), state(grid, 1)], [LOST, LOST])
            os.replace(file + ".aside", file)
            self.assertEqual(image(grid), expected)

    def test_zeros_are_no_way_out_where_the_disk_with_the_snapshots_is_missing(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"there")
            self.snapshot(grid)
            grid.kill(1)
            grid.start(1)  # looks for snapshots at its start, and then once a minute
            note = glob.glob(grid.path("state/*.1.memory"))[0]

            def is_noted() -> bool:
                with open(note, encoding="utf-8") as content:
                    return "snapshots 1" in content.read()
            wait_until(is_noted)
            lose_memory(grid, 0, 1)
            os.rename(directory(grid), grid.path("aside"))
            grid.start()
            wait_until(lambda: "is its disk mounted" in refusal(grid, 0))
            os.rename(grid.path("aside"), directory(grid))
            self.assertEqual(image(grid), expected)

    def test_power_goes_during_a_snapshot_and_during_the_restore(self) -> None:
        with Grid(nodes=NODES, segment_size="8MiB", snapd=True, snapshot='interval = 0 rate_limit = "1MiB"') as grid:
            grid.mcomp("write", 0, stdin=b"good" * (6 << 20))
            expected = image(grid)
            self.snapshot(grid)
            grid.mcomp("write", 0, "--text", "half")
            with Exchange(grid) as client:
                client.send("take_snapshot")
                wait_until(lambda: status(grid)["phase"] == COLLECT)
                lose_memory(grid, *range(NODES))
            for victims in ((0,), (1,), (0, 1, 2), (2, 1)):  # the one that restores, others, all
                grid.start(*[node for node in range(NODES) if grid.servers[node].process.poll() is not None])
                wait_until(lambda: "op=begin" in grid.servers[0].log() or state(grid, 0) == SERVES)
                lose_memory(grid, *victims)
                if SERVES in [state(grid, node) for node in range(NODES) if node not in victims]:
                    lose_memory(grid, *[node for node in range(NODES) if node not in victims])  # too late: others have their bytes already
            grid.start(*[node for node in range(NODES) if grid.servers[node].process.poll() is not None])
            self.assertEqual(image(grid), expected)

    def test_what_somebody_went_back_from_does_not_return(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            wanted = self.fill(grid, b"wanted")
            file = self.snapshot(grid)
            self.fill(grid, b"a mistake")
            self.snapshot(grid)
            grid.mcomp("snapshot", "restore", "--yes", file)
            for _ in range(2):
                lose_memory(grid, 0, 1)
                grid.start()
                self.assertEqual(image(grid), wanted)
            grid.start_snapd()
            later = self.fill(grid, b"later!")
            newest = self.snapshot(grid)
            lose_memory(grid, 0, 1)
            grid.start()
            self.assertEqual(image(grid), later)
            lose_memory(grid, 0, 1)
            os.unlink(newest)
            os.unlink(file)
            grid.start()
            wait_until(lambda: "replaced since by the restore" in refusal(grid, 1))

    def test_new_snapshots_count_though_all_files_from_before_are_gone(self) -> None:
        with Grid(nodes=1, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"wanted")
            file = self.snapshot(grid)
            self.snapshot(grid)
            grid.mcomp("snapshot", "restore", "--yes", file)
            lose_memory(grid, 0)
            shutil.rmtree(directory(grid))
            grid.start()
            grid.mcomp("recover", "--yes", "empty", check=False)  # unless it has begun with zeros by itself, not having seen that there were snapshots
            self.assertEqual(image(grid), bytes(K))
            grid.start_snapd()
            expected = self.fill(grid, b"later")
            self.snapshot(grid)
            lose_memory(grid, 0)
            grid.start()
            self.assertEqual(image(grid), expected)

    def test_an_old_file_of_a_disk_that_was_away_does_not_replace_newer_data(self) -> None:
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
            self.assertEqual(image(grid), expected)
            expected = self.fill(grid, b"newer")
            grid.start_snapd()
            self.snapshot(grid)
            lose_memory(grid, *range(NODES))
            shutil.move(grid.path("away"), away)
            grid.start()
            self.assertEqual(image(grid), expected)

    def test_clocks_do_not_tell_which_file_is_the_newest(self) -> None:
        with ClockGrid(nodes=2, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"old")
            self.snapshot(grid)
            grid.set_clock(-3 * DAY_NS)
            expected = self.fill(grid, b"new")
            self.snapshot(grid)
            lose_memory(grid, 0, 1)
            grid.set_clock(5 * DAY_NS)
            grid.start()
            self.assertEqual(image(grid), expected)

    def lose_all(self, grid: Grid, way: int) -> None:
        """In one of several ways; clients are at work."""
        if way == 1:  # while a snapshot is taken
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

    def test_money_is_neither_made_nor_lost(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            for seed in range(case.scale(4)):
                clients = subprocess.Popen([program("transfers"), grid.config, "4", "1000000", str(seed)], stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
                try:
                    wait_until(lambda: any(image(grid)), what="a transfer")
                    for _ in range(2):
                        self.snapshot(grid)
                    self.lose_all(grid, seed % 4)
                finally:
                    clients.kill()
                    clients.wait()
                if seed % 4 == 3:  # again, in the middle of the restore or behind it
                    grid.start()
                    lose_memory(grid, *range(NODES))
                grid.start(*[node for node in range(NODES) if grid.servers[node].process.poll() is not None])
                grid.start_snapd()
                content = image(grid)
                words = [struct.unpack_from("<Q", content, node * K + line * LINE)[0] for node in range(NODES) for line in range(1, ACCOUNTS)]
                self.assertTrue(any(words))
                self.assertEqual(sum(words) % (1 << 64), 0)


class Some(Losing):
    def lost_one(self, grid: Grid) -> None:
        """Node 1 has lost "saved" and what came behind the snapshot; all others have "later"."""
        self.fill(grid, b"saved")
        self.snapshot(grid)
        self.fill(grid, b"later")
        lose_memory(grid, 1)
        grid.start(1)

    def texts(self, grid: Grid) -> list[bytes]:
        content = image(grid)
        return [content[node * K + 100:node * K + 105] for node in range(grid.nodes)]

    def test_everything_says_so_and_nobody_reads_zeros(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            self.lost_one(grid)
            wait_until(lambda: "mcomp recover" in refusal(grid, 1))
            self.assertRegex(refusal(grid, 1), r"lost its memory .* found at \d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC.* refuses requests")

            def read_says_so(time_out: str) -> None:
                read = grid.mcomp("read", K, 5, "--timeout", time_out, check=False)
                self.assertEqual((read.returncode, read.stdout), (4, b""))
                self.assertIn(b"lost its memory", read.stderr)
            with_growing_time_outs(read_says_so)
            shown = grid.mcomp("status", check=False)
            self.assertEqual([shown.returncode, *(grid.mcomp("status", "--node", node, check=False).returncode for node in range(3))], [1, 0, 1, 0])
            self.assertRegex(shown.stdout.decode(), r"(?m)^ +1  lost ")
            self.assertIn(b"2 of 3 nodes up", shown.stdout)
            self.assertIn(b"node 1 lost its memory", shown.stderr)
            told = json.loads(grid.mcomp("status", "--json", check=False).stdout)
            self.assertEqual([node["state"] for node in told], ["up", "lost", "up"])
            self.assertEqual([node["lost_ns"] > 0 for node in told], [False, True, False])
            doctor = grid.mcomp("doctor", check=False)
            self.assertEqual(doctor.returncode, 1)
            self.assertRegex(doctor.stdout.decode(), r"(?m)^BAD +memory +node 1 lost its own")
            self.assertIn("mod=segment op=create", grid.servers[1].log())
            self.assertIn("this node lost its memory", grid.servers[1].log())
            grid.kill(1)
            grid.start(1)  # a restart does not make it forget
            self.assertEqual(state(grid, 1), LOST)

    def test_metrics_tell(self) -> None:
        with Grid(nodes=2, segment_size=K) as grid:
            port = Port()
            self.addCleanup(port.close)
            lose_memory(grid, 1)
            grid.servers[1] = grid.launch(1, arguments=[f"--metrics-port={port.number}"])
            grid.servers[1].wait_notice("READY=1")
            with urllib.request.urlopen(f"http://127.0.0.1:{port.number}/metrics") as answer:
                text = answer.read().decode()
            self.assertIn("\nmcomp_memory_lost 1\n", text)
            self.assertIn("\nmcomp_state_unsafe 0\n", text)

    def test_each_choice(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            for choice, expected in (("snapshot", [b"later", b"saved", b"later"]), ("empty", [b"later", bytes(5), b"later"]), ("rewind", [b"saved"] * 3)):
                self.lost_one(grid)
                explained = grid.mcomp("recover", check=False)
                self.assertEqual(explained.returncode, 1)
                for word in (b"node 1 lost its memory", b"nodes 0, 2 have their data", b"on node 0", b"2 pages, 8 KiB", b"rewind", b"snapshot", b"empty"):
                    self.assertIn(word, explained.stdout)
                self.assertEqual(state(grid, 1), LOST, "nothing was chosen")
                grid.mcomp("recover", "--yes", choice)
                self.assertEqual(self.texts(grid), expected)
                grid.start_snapd(1)
            self.assertIn(b"nothing to recover", grid.mcomp("recover").stdout)

    def test_choices_name_no_data_that_is_not_there(self) -> None:
        """All nodes lost their memory, and one machine does not come back."""
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, 0, 1, 2)
            grid.start(0, 1)
            explained = grid.mcomp("recover", "--timeout", "5s", check=False).stdout.decode()
            self.assertIn("  snapshot  nodes 0, 1 get the data of the snapshot\n  empty     nodes 0, 1 start with zeros\n", explained)

    def test_a_grid_in_the_middle_of_its_upgrade(self) -> None:
        """What the choices cost is told of nodes of the first release, too."""
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid, FirstRelease(grid.port(2)) as old:
            self.lost_one(grid)
            with open(grid.config, encoding="utf-8") as file:
                config = file.read()
            with open(grid.config, "w", encoding="utf-8") as file:
                file.write(config.replace(f":{grid.port(2)}", f":{old.server_address[1]}"))
            explained = grid.mcomp("recover", check=False).stdout.decode()
            self.assertIn("node 2 runs an earlier version, which does not report its snapshots", explained)
            self.assertIn("nodes 0, 2 have their data", explained)
            self.assertIn("lost on nodes 0, 2, too: 2 pages, 8 KiB", explained)
            self.assertIn(b"3 of 3 nodes serve", grid.mcomp("recover", "--yes", "snapshot").stdout)
            old.shutdown()

    def test_rotation_keeps_what_was_lost(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True, snapshot="interval = 0 keep = 2") as grid:
            kept = []
            for text in (b"first", b"other"):
                self.fill(grid, text)
                kept.append(self.snapshot(grid))
                grid.mcomp("write", 0, "--text", "later")
                lose_memory(grid, 1)
                grid.start(1)
                grid.mcomp("recover", "--yes", "empty")  # the worst choice: nothing of it is in the grid any more
                grid.start_snapd(1)
                later = [self.snapshot(grid) for _ in range(4)]
            wait_until(lambda: sorted(glob.glob(os.path.join(directory(grid), "*.mcsnap"))) == sorted(kept + later[-2:]))
            self.assertEqual(grid.mcomp("snapshot", "read", kept[0], K + 100, 5, "--raw").stdout, b"first")

    def test_wrong_use(self) -> None:
        with Grid(nodes=1, segment_size=K) as grid:
            for arguments in (["all"], ["--yes"], ["empty"]):
                self.assertEqual(grid.mcomp("recover", *arguments, check=False).returncode, 2, arguments)

    def test_a_setting_decides(self) -> None:
        for on_loss, expected in (("snapshot", b"saved"), ("empty", bytes(5))):
            with self.subTest(on_loss), Grid(nodes=NODES, segment_size=K, snapd=True, start=False) as grid:
                with open(grid.config, "a", encoding="utf-8") as config:
                    config.write(f'on_loss = "{on_loss}"\n')
                grid.start()
                grid.start_snapd()
                self.lost_one(grid)
                self.assertEqual(self.texts(grid), [b"later", expected, b"later"])


class Unchanged(Losing):
    """The others have changed nothing since the newest snapshot, so there is nothing to choose."""

    def saved(self, grid: Grid) -> bytes:
        expected = self.fill(grid, b"saved")
        self.snapshot(grid)
        return expected

    def assert_asks(self, grid: Grid, *nodes: int) -> None:
        for node in nodes:
            wait_until(lambda: "you must decide" in refusal(grid, node))  # pylint: disable=cell-var-from-loop
            self.assertEqual(state(grid, node), LOST)

    def test_lost_nodes_come_back_by_themselves_one_after_another(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            expected = self.saved(grid)
            grid.kill(2)
            grid.start(2)  # which does not make it forget
            for nodes in ((1,), (0,), (2, 1), (1,)):
                for node in nodes:
                    grid.mcomp("write", node * K, "--text", "gone")
                lose_memory(grid, *nodes)
                grid.start(*nodes)
                self.assertEqual(image(grid), expected)
                self.assertEqual(grid.mcomp("status").returncode, 0)
            self.assertIn("what was written here after it is gone", grid.servers[1].log())
            self.assertRegex(grid.mcomp("doctor", check=False).stdout.decode(),
                             r"(?m)^hint +memory +node (1 lost its own, and got its part of a snapshot at |0 lost its own, .*likewise for nodes? 1)")
            self.assertNotIn(b"no node has lost its own", grid.mcomp("doctor", check=False).stdout)
            grid.mcomp("write", 0, "--text", "later")
            lose_memory(grid, 1)
            grid.start(1)
            self.assert_asks(grid, 1)

    def test_scripts_may_still_choose(self) -> None:
        """Whether the node is lost, on its way back, or back when they do."""
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.saved(grid)
            for _ in range(case.scale(8)):
                lose_memory(grid, 1)
                grid.start(1)
                grid.mcomp("recover", "--yes", "snapshot")
                self.assertEqual(image(grid), expected)

    def test_a_region_made_meanwhile_is_a_change(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            grid.mcomp("region", "create", "old", 64)
            self.snapshot(grid)
            grid.mcomp("region", "create", "new", 64)
            lose_memory(grid, 0)
            grid.start(0)
            self.assert_asks(grid, 0)

    def test_a_snapshot_from_which_somebody_went_back_does_not_count(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            wanted = self.fill(grid, b"wanted")
            file = self.snapshot(grid)
            self.fill(grid, b"a mistake")
            self.snapshot(grid)
            grid.mcomp("snapshot", "restore", "--yes", file)
            lose_memory(grid, 1)
            grid.start(1)
            self.assert_asks(grid, 1)  # node 0 does not know that it has the same bytes
            grid.mcomp("recover", "--yes", "snapshot")
            self.assertEqual(image(grid), wanted)

    def test_a_damaged_snapshot_brings_nothing_back(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"older")
            self.snapshot(grid)
            self.fill(grid, b"saved")
            file = self.snapshot(grid)
            with open(file, "r+b") as content:  # bytes of pages, which only reading finds
                data = content.read().replace(b"saved", b"sa?ed")
                content.seek(0)
                content.write(data)
            lose_memory(grid, 1)
            grid.start(1)
            self.assert_asks(grid, 1)
            self.assertEqual(grid.mcomp("read", 100, 5).stdout, b"saved")

    def test_what_an_older_snapshot_costs_is_not_belittled(self) -> None:
        """The newest one was damaged after a node had been restored from it, so that the node has counted no changes since the older one."""
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"older")
            self.snapshot(grid)
            expected = self.fill(grid, b"saved")
            file = self.snapshot(grid)
            lose_memory(grid, 0)
            grid.start(0)
            self.assertEqual(image(grid), expected)
            os.truncate(file, os.path.getsize(file) // 2)
            lose_memory(grid, 1)
            grid.start(1)
            self.assert_asks(grid, 1)
            self.assertIn(b"lost on node 0, too: up to 256 pages, 1 MiB", grid.mcomp("recover", check=False).stdout)

    def test_a_node_that_cannot_tell_may_have_changed(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid, FirstRelease(grid.port(2)) as old:
            self.saved(grid)
            lose_memory(grid, 1)
            with open(grid.config, encoding="utf-8") as file:
                config = file.read()
            with open(grid.config, "w", encoding="utf-8") as file:
                file.write(config.replace(f":{grid.port(2)}", f":{old.server_address[1]}"))
            grid.start(1)
            self.assert_asks(grid, 1)
            old.shutdown()

    def test_one_that_cannot_bring_it_says_why(self) -> None:
        """It has an old address of the lost node, as after a machine was replaced."""
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.saved(grid)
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
            why = f"node 0 does not reach node 1 at 127.0.0.1:{port.number}"
            wait_until(lambda: why in refusal(grid, 1) and "mcomp recover" in refusal(grid, 1))
            chosen = grid.mcomp("recover", "--yes", "snapshot", check=False)
            self.assertNotEqual(chosen.returncode, 0)
            self.assertIn(why, chosen.stderr.decode())
            grid.kill(0)
            grid.start(0)
            self.assertEqual(image(grid), expected)

    def test_the_one_that_brings_it_is_killed(self) -> None:
        with Grid(nodes=NODES, segment_size="16MiB", snapd=True) as grid:
            grid.mcomp("write", 0, stdin=os.urandom(48 << 20))
            expected = image(grid)
            self.snapshot(grid)
            for victims in ((), (1,), (2,)) * case.scale(2):  # it alone, one that waits for its bytes, or one that has all
                lose_memory(grid, 1)
                grid.start(1)
                wait_until(lambda: "op=begin" in grid.servers[0].log() or state(grid, 1) == SERVES)
                lose_memory(grid, *victims)
                grid.kill(0)
                grid.start(0, *victims)
                self.assertTrue(image(grid) == expected)


class Folder(Losing):
    """The state folder is a help, and no condition."""

    def with_state(self, grid: Grid, folder: str) -> None:
        with open(grid.config, "a", encoding="utf-8") as config:
            config.write(f'state = "{folder}"\n')

    def test_one_that_cannot_be_written_keeps_nobody_from_serving(self) -> None:
        with Grid(nodes=1, segment_size=K, start=False) as grid:
            with open(grid.path("file"), "w", encoding="utf-8"):
                pass
            self.with_state(grid, grid.path("file") + "/state")
            grid.start()
            grid.mcomp("write", 0, "--text", "served")
            self.assertIn("will not notice that it lost its memory", grid.servers[0].log())
            self.assertIn(b"would not notice a loss of its memory", grid.mcomp("status").stderr)
            self.assertEqual(grid.mcomp("doctor", check=False).returncode, 1)
            grid.kill(0)
            grid.start(0)
            self.assertEqual(image(grid)[:6], b"served")

    def test_one_that_is_full_or_read_only_keeps_nobody_from_serving(self) -> None:
        with Grid(nodes=1, segment_size=K, start=False) as grid:
            os.mkdir(grid.path("state"))
            self.with_state(grid, grid.path("state"))
            full = f"-o size=4k tmpfs {grid.path('state')} && head -c 4096 /dev/zero >{grid.path('state')}/filler"
            for text, mount in ((b"served", full), (b"stays", f"-o ro tmpfs {grid.path('state')}")):
                launcher = ["unshare", "--mount", "sh", "-c", f"mount -t tmpfs {mount} && exec \"$@\"", "sh"]
                if subprocess.run([*launcher, "true"], capture_output=True, check=False).returncode:
                    self.skipTest("needs the right to mount")
                grid.servers[0] = grid.launch(0, launcher=launcher)
                grid.servers[0].wait_notice("READY=1")
                self.assertIn("will not notice that it lost its memory", grid.servers[0].log())
                grid.mcomp("write", 0, stdin=text)
                grid.kill(0)
            grid.start(0)
            self.assertEqual(image(grid)[:6], b"staysd")

    def test_one_that_is_lost_is_made_again(self) -> None:
        with Grid(nodes=1, segment_size=K, start=False) as grid:
            self.with_state(grid, grid.path("state"))
            grid.start()
            grid.mcomp("write", 0, "--text", "stays")
            grid.kill(0)
            shutil.rmtree(grid.path("state"))
            grid.start(0)
            self.assertEqual(image(grid)[:5], b"stays")
            self.assertEqual(len(os.listdir(grid.path("state"))), 1)

    def test_an_old_file_in_a_service_file_does_not_come_back_for_want_of_it(self) -> None:
        with Grid(nodes=1, segment_size=K, snapd=True, start=False) as grid:
            self.with_state(grid, grid.path("state"))
            grid.start()
            grid.start_snapd()
            self.fill(grid, b"first")
            grid.arguments = [f"--restore={self.snapshot(grid)}"]
            grid.kill(0)
            grid.start(0)
            grid.kill(0)
            shutil.rmtree(grid.path("state"))
            grid.start(0)  # which writes the note anew
            expected = self.fill(grid, b"later")
            self.snapshot(grid)
            lose_memory(grid, 0)
            grid.start(0)
            self.assertEqual(image(grid), expected)

    def test_a_damaged_note_still_says_that_there_was_something(self) -> None:
        with Grid(nodes=2, segment_size=K, start=False) as grid:
            self.with_state(grid, grid.path("state"))
            grid.start()
            lose_memory(grid, 1)
            with open(glob.glob(grid.path("state/*.1.memory"))[0], "w", encoding="utf-8") as note:
                note.write("?")
            grid.start(1)
            self.assertEqual(state(grid, 1), LOST)
            grid.kill(1)
            self.assertEqual(grid.run("--reset", node=1).returncode, 0)
            grid.start(1)  # a first start
            self.assertEqual(state(grid, 1), SERVES)


class NewMachine(Losing):
    """A machine was replaced, so that its node has neither memory nor a state folder. Snapshots on the other machines show that it had data."""

    def test_it_does_not_serve_zeros_while_others_have_data(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, 1)
            start_on_new_machine(grid, 1)
            self.assertIn("has a snapshot of", grid.servers[1].log())
            self.assertEqual(image(grid), expected)
            grid.mcomp("write", 0, "--text", "later")
            lose_memory(grid, 1)
            start_on_new_machine(grid, 1)
            wait_until(lambda: "mcomp recover" in refusal(grid, 1))
            grid.mcomp("recover", "--yes", "snapshot")
            self.assertEqual(image(grid), b"later" + expected[5:])

    def test_it_may_be_the_first_to_return(self) -> None:
        with Grid(nodes=NODES, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, *range(NODES))
            start_on_new_machine(grid, 0)
            self.assertEqual(state(grid, 0), SERVES)  # it cannot know
            grid.start(1, 2)
            wait_until(lambda: image(grid) == expected)
            lose_memory(grid, 2)
            grid.kill(0)
            grid.kill(1)
            start_on_new_machine(grid, 2)
            grid.start(0, 1)
            wait_until(lambda: image(grid) == expected)

    def test_its_clock_may_be_behind_the_snapshots(self) -> None:
        with ClockGrid(nodes=2, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, 0, 1)
            grid.set_clock(-3 * DAY_NS)
            start_on_new_machine(grid, 1)
            grid.start(0)
            wait_until(lambda: image(grid) == expected)

    def test_the_doctor_tells_if_new_data_is_in_the_way(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True) as grid:
            self.fill(grid, b"saved")
            file = self.snapshot(grid)
            grid.kill(0)
            lose_memory(grid, 1)
            start_on_new_machine(grid, 1)
            grid.mcomp("write", K, "--text", "later")
            grid.start(0)
            wait_until(lambda: b"node 1 began with zeros at" in grid.mcomp("doctor", check=False).stdout)
            self.assertEqual(image(grid)[K:K + 5], b"later")
            grid.mcomp("snapshot", "restore", "--yes", file)
            self.assertNotIn(b"began with zeros", grid.mcomp("doctor", check=False).stdout)

    def test_snapshots_of_its_own_are_enough(self) -> None:
        with Grid(nodes=1, segment_size=K, snapd=True) as grid:
            expected = self.fill(grid, b"saved")
            self.snapshot(grid)
            lose_memory(grid, 0)
            shutil.rmtree(grid.path("state"))
            grid.start()
            self.assertEqual(image(grid), expected)

    def test_zeros_are_right_after_a_reset_and_in_a_new_grid(self) -> None:
        with Grid(nodes=2, segment_size=K, snapd=True, start=False) as grid:
            for node in range(2):
                grid.start(node)  # alone at first
                self.assertEqual(state(grid, node), SERVES)
            grid.start_snapd()
            self.fill(grid, b"saved")
            self.snapshot(grid)
            grid.kill(1)
            for _ in range(2):
                self.assertEqual(grid.run("--reset", node=1).returncode, 0)
                grid.start(1)
                self.assertEqual(image(grid)[K:], bytes(K))
                self.assertNotIn(b"began with zeros", grid.mcomp("doctor", check=False).stdout)
                grid.kill(1)
            start_on_new_machine(grid, 1)
            self.assertEqual(image(grid)[K:], bytes(K), "the memory is there")


if __name__ == "__main__":
    case.main()
