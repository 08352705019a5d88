#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Nodes join a running grid despite kills, late files, wrong addresses, power cuts and replaced machines. No snapshot
or restore omits them."""

import os
import random
import signal
import subprocess
import unittest

from lib import case, snapshots
from lib.durable import DurableGrid
from lib.grid import PROGRAMS, Grid, Port, program
from lib.growing import (
    K,
    SeparateGrid,
    Staircase,
    call,
    counts,
    hold_in_restore,
    status,
    wait_for_reason,
    wait_until_served,
)
from lib.journaled import Journaled
from lib.memory_loss import lose_memory
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.snapshots import FROZEN, GROWN, Exchange
from lib.txn import Session, add, prepare_on_all, said, word
from lib.waiting import wait_until
from lib.wire import Connection, frame, varint

PROGRAMS["join_user"] = "test/integration/join_user"
HOLD, RELEASE = 1, 3  # Mark.step


def write(grid, node, data):
    grid.mcomp("write", node * K, "--text", data)


def read(grid, node, length):
    wait_until_served(grid, node)
    return call(grid, node, "read", address=node * K, length=length)["read"]["data"]


def take_snapshot(grid):
    """Returns the header of a new snapshot."""
    return wait_until(lambda: snapshots.take(grid).get("take_snapshot", {}).get("header"), what="a snapshot")


def commit_request(grid, node):
    """Returns the frame with which this node makes a server count it: JoinNode of copies.proto."""
    sender = b"\x0a" + frame(grid.name.encode()) + bytes([0x10, node, 0x18, grid.initial_nodes, 0x20]) + varint(K)
    return frame(b"\x08\x01" + varint(43 << 3 | 2) + frame(b"\x0a" + frame(sender) + bytes([0x10, 3, 0x18, node + 1])))


def reboot(grid, *nodes):
    """Cuts the power of these nodes and starts them again, without waiting."""
    lose_memory(grid, *nodes)
    for node in nodes:
        grid.start_added(node)


class Joining(unittest.TestCase):
    def check_snapshots(self, grid, stairs):
        folder = snapshots.directory(grid)
        for name in snapshots.files(folder)[0]:
            stairs.check_image(snapshots.File(f"{folder}/{name}").image())

    def test_one_by_one_and_several_at_once_under_load(self):
        for initial, groups in (3, (1, 2)), (1, (1, 1)), (2, (4,)):
            with (
                self.subTest(initial=initial),
                Grid(nodes=initial, snapd=True, snapshot='interval = "50ms"  keep = 100000') as grid,
                Staircase(grid) as stairs,
            ):
                for group in groups:
                    added = [grid.list_node() for _ in range(group)]
                    for node in reversed(added):
                        grid.start_added(node)
                    stairs.wait_for_all_nodes()
                    header = take_snapshot(grid)
                    self.assertEqual((header["nodes"], header["initial_nodes"]), (grid.nodes, initial))
                self.assertEqual(counts(grid, grid.nodes), [grid.nodes] * grid.nodes)
                self.assertEqual({status(grid, node)["nodes"] for node in range(grid.nodes)}, {initial})
                self.assertEqual(
                    [status(grid, node)["joined_ns"] > 0 for node in range(grid.nodes)],
                    [node >= initial for node in range(grid.nodes)],
                )
                self.check_snapshots(grid, stairs)

    def test_servers_are_killed_at_each_stage(self):
        rng = random.Random(1)

        def kill_some(grid, node, spared=None):
            for victim in node, rng.choice([other for other in range(node) if other != spared]):
                grid.kill(victim)
                grid.servers[victim] = grid.launch(victim)

        with (
            SeparateGrid(nodes=3, snapd=True, snapshot='interval = "100ms"  keep = 100000') as grid,
            Staircase(grid) as stairs,
        ):
            for _ in range(3):
                node = grid.list_node()
                late = rng.randrange(1, node)
                grid.publish(*(other for other in range(node + 1) if other != late))
                grid.start_added(node)
                wait_for_reason(grid, node, f"node {late} has no added_node {node}")
                kill_some(grid, node)  # nobody has counted it
                wait_until_served(grid, *range(node))
                with hold_in_restore(grid, late):
                    grid.publish(late)
                    wait_until(lambda node=node: counts(grid, node).count(node + 1) == node - 1)
                    kill_some(grid, node, spared=late)  # all but one have
                    wait_for_reason(grid, node, f"node {late} is busy")
                    grid.kill(late)
                grid.start(late)
                wait_until(lambda node=node: counts(grid, node) == [node + 1] * node)
                kill_some(grid, node)  # all have, and it may not know yet
                stairs.wait_for_all_nodes()
                self.assertEqual(take_snapshot(grid)["nodes"], node + 1)
            for name in snapshots.files(f"{grid.home(0)}/snapshots")[0]:
                stairs.check_image(snapshots.File(f"{grid.home(0)}/snapshots/{name}").image())

    def test_no_count_rises_until_every_node_has_the_file(self):
        with SeparateGrid(nodes=3, snapd=True) as grid:
            grid.list_node()
            grid.publish(0, 1)
            grid.start_added(3)
            reason = wait_for_reason(grid, 3, f"node 2 has no added_node 3 in {grid.config_of(2)}")
            self.assertEqual(counts(grid, 3), [3, 3, 3])
            self.assertTrue(status(grid, 3)["joining"])
            wait_until(lambda: status(grid, 0)["join_text"] == reason and reason in grid.servers[3].log())
            self.assertEqual(call(grid, 3, "read", address=3 * K, length=1)["status"], "UNAVAILABLE")
            self.assertEqual(call(grid, 0, "read", address=3 * K, length=1)["status"], "OUT_OF_RANGE")
            self.assertEqual(take_snapshot(grid)["nodes"], 3)
            self.assertEqual(grid.kill(3, signal.SIGTERM), 0)
            grid.start(3)
            grid.publish(2)
            grid.wait_until_joined(3)
            self.assertEqual(status(grid, 0)["join_text"], "")

    def test_wrong_addresses_are_reported_and_can_be_corrected(self):
        unused = Port()
        self.addCleanup(unused.close)
        with SeparateGrid(nodes=2, snapd=True) as grid:
            grid.list_node()
            grid.list_node()
            server, snapd, other = (f':{port}"' for port in (grid.port(2), grid.snapshot_port(2), grid.port(3)))
            grid.publish()
            grid.publish(1, text=grid.text().replace(server, f':{unused.number}"'))
            grid.start_added(2)
            grid.start_added(3)
            wait_for_reason(grid, 2, f"node 1 cannot reach node 2 at 127.0.0.1:{unused.number}")
            wait_for_reason(grid, 3, "node 2 must join first")
            for text, reason in (
                (grid.text().replace(other, f':{unused.number}"').replace(server, other), "node 3 listens there"),
                (grid.text().replace(snapd, f':{unused.number}"'), "cannot reach the mcomp-snapd of node 2"),
                (grid.text() + "}", "node 1 cannot use its configuration"),
                (
                    grid.text().replace("added_node 2", "node 2").replace("nodes = 2", "nodes = 3"),
                    "only append added_node sections",
                ),
            ):
                grid.publish(1, text=text)
                wait_for_reason(grid, 2, reason)
            self.assertEqual(take_snapshot(grid)["nodes"], 2)
            grid.publish(1)
            wait_until_served(grid)
            self.assertEqual(take_snapshot(grid)["nodes"], 4)

    def test_a_snapshot_process_that_has_not_attached_yet_counts(self):
        with Grid(nodes=1, snapd=True, snapshot="interval = 0", start=False) as grid:
            grid.start_snapd(0)
            grid.start(0)
            node = grid.list_node()
            grid.servers[node] = grid.launch(node)
            wait_for_reason(grid, node, "cannot reach the mcomp-snapd of node 1")
            grid.start_snapd(node)
            grid.wait_until_joined(node)

    def test_the_node_waits_until_all_have_counted_it(self):
        with Grid(nodes=3) as grid:
            with hold_in_restore(grid, 1):
                grid.start_added(grid.list_node())
                wait_for_reason(grid, 3, "node 1 is busy with a snapshot or a restore")
                wait_until(lambda: counts(grid, 3)[::2] == [4, 4], what="the others to count the node")
                self.assertEqual(counts(grid, 3), [4, 3, 4])
            wait_until_served(grid)

    def test_structures_migrate_while_a_counted_node_waits(self):
        with Grid(nodes=3, segment_size="8MiB") as grid:
            grid.mcomp("region", "create", "dict/d", K, "--node", 0, "--align", "64KiB")
            grid.mcomp("region", "create", "obstacle", 64, "--at", K)
            grid.mcomp("dict", "put", "d", "key", "value")
            with hold_in_restore(grid, 1):
                grid.start_added(grid.list_node())
                wait_for_reason(grid, 3, "node 1 is busy")
                wait_until(lambda: counts(grid, 1) == [4])
                grid.mcomp("region", "grow", "dict/d", 2 * K)

    def test_the_count_does_not_rise_during_a_freeze(self):
        with Grid(nodes=1, snapd=True) as grid, Exchange(grid) as leader:
            grid.list_node()
            self.assertEqual(
                leader.call("freeze", round=256, lease_ms=10000, segment_size=K, nodes=1)["freeze"]["outcome"], FROZEN
            )
            grid.start_added(1)
            wait_until(lambda: counts(grid, 1) == [2] or "busy" in status(grid, 1).get("join_text", ""))
            count = counts(grid, 1)
            if leader.call("cut", round=256)["cut"]["done"]:  # else the machine is so slow that the lease ran out
                self.assertEqual(count, [1])
            grid.wait_until_joined(1)

    def test_a_snapshot_that_is_being_collected_completes(self):
        def attempt():
            with (
                Grid(nodes=2, segment_size="4MiB", snapd=True, snapshot='interval = 0  rate_limit = "2MiB"') as grid,
                Exchange(grid) as client,
            ):
                wait_until(lambda: snapshots.begin_collection(grid, client))
                grid.add_node()
                grid.kill_snapd(2)
                answer = snapshots.assert_in_time(client.receive())
                self.assertEqual(answer["take_snapshot"]["header"]["nodes"], 2)
                self.assertIn("node 2", snapshots.take(grid)["message"])

        snapshots.repeat_if_late(attempt)

    def test_a_round_or_mark_that_omits_a_node_is_refused(self):
        with Journaled(nodes=2, snapd=True) as grid:
            grid.add_node()
            grid.kill_snapd(0)  # the test leads
            with Exchange(grid, 1) as leader:

                def hold(**count):
                    done = leader.call("mark", number=5, step=HOLD, lease_ms=1000, **count).get("mark", {}).get("done")
                    leader.call("mark", number=5, step=RELEASE)
                    return done

                wait_until(lambda: hold(node_count=3))
                for count in {}, {"node_count": 2}:
                    result = wait_until(
                        lambda count=count: leader.call(
                            "freeze", round=256, lease_ms=1000, segment_size=K, nodes=2, **count
                        ).get("freeze")
                    )
                    self.assertEqual((result["outcome"], result["node_count"]), (GROWN, 3))
                    self.assertFalse(hold(**count))

    def test_a_restore_that_omits_a_node_is_refused(self):
        with Grid(nodes=2) as grid:
            grid.add_node()
            for count in 0, 2:
                answer = call(grid, 0, "restore_begin", restore_id=1, node_count=count)
                self.assertEqual(answer["status"], "FAILED_PRECONDITION")
                self.assertIn("the grid has grown to 3 nodes", answer["message"])
            self.assertEqual(call(grid, 0, "restore_begin", restore_id=1, node_count=3)["status"], "OK")

    def test_a_transaction_with_an_added_node_is_resolved_after_a_kill(self):
        with Grid(nodes=1) as grid:
            grid.add_node()
            with Connection(grid.port(0)) as first, Connection(grid.port(1)) as second:
                sessions = {0: Session(first), 1: Session(second)}
                self.assertEqual(
                    prepare_on_all(sessions, {node: {"adds": [add(node * K, 5)]} for node in sessions}),
                    ["PREPARED"] * 2,
                )
                beyond = [(0, sessions[0].id(1, lane=1)), (2, sessions[1].id(1))]
                self.assertEqual(said(sessions[0].prepare(1, beyond, lane=1, adds=[add(64, 5)])), "INVALID_ARGUMENT")
                grid.kill(0)
            grid.start(0)
            self.assertEqual([read(grid, 0, 8), read(grid, 1, 8)], [word(5), word(5)])


class Machines(unittest.TestCase):
    def test_the_count_survives_a_reboot_and_a_file_without_the_node_is_refused(self):
        with SeparateGrid(nodes=2) as grid:
            before = grid.text()
            grid.add_node()
            grid.kill(2)
            grid.kill(0)
            lose_memory(grid, 1)
            for node in 0, 1:
                grid.publish(node, text=before)
                server = grid.launch(node)
                wait_until(lambda node=node, server=server: server.process.poll() is not None or status(grid, node))
                self.assertEqual(server.process.poll(), 1)
                self.assertIn("has no added_node 2", server.log())
            grid.publish()
            grid.start(1)
            self.assertEqual(status(grid, 1)["node_count"], 3)

    def test_a_replaced_machine_learns_the_count(self):
        with SeparateGrid(nodes=2, snapd=True) as grid:
            before = grid.text()
            grid.add_node()
            grid.kill(2)
            grid.replace_machines(0)
            grid.publish(0, text=before)
            with grid.on_machine(0):
                self.assertIn("the grid has grown to 3 nodes", grid.run(node=0).stderr)
            grid.publish(0)
            grid.kill(1)
            grid.start(0)
            wait_for_reason(grid, 0, "must learn the node count from the others: node 1")
            grid.start(1)
            wait_until(lambda: status(grid, 0).get("segment_id"))
            self.assertEqual(status(grid, 0)["node_count"], 3)

    def test_a_machine_that_is_replaced_during_the_join_catches_up(self):
        with SeparateGrid(nodes=3) as grid:
            grid.list_node()
            grid.publish()
            with hold_in_restore(grid, 1):
                grid.start_added(3)
                wait_for_reason(grid, 3, "node 1 is busy")
                grid.kill(3)
                grid.kill(2)
                grid.replace_machines(0)
                grid.start(0)
                wait_until_served(grid, 0)
                self.assertEqual(counts(grid, 2), [3, 3])
            grid.start(2, 3)
            wait_until_served(grid)
            self.assertEqual(counts(grid, 4), [4] * 4)

    def test_an_added_node_on_a_new_machine_had_data_if_a_snapshot_includes_it(self):
        with SeparateGrid(nodes=2, snapd=True) as grid:
            take_snapshot(grid)
            grid.add_node()
            write(grid, 2, "added")
            take_snapshot(grid)
            grid.replace_machines(2)
            grid.start_added(2)
            self.assertEqual(read(grid, 2, 5), b"added")

    def test_the_newest_snapshot_decides_when_no_process_knows_the_count(self):
        with Grid(nodes=2, snapd=True) as grid:
            grid.add_node()
            write(grid, 2, "added")
            take_snapshot(grid)
            grid.list_node()
            lose_memory(grid, 0, 1, 2)
            for name in os.listdir(grid.path("state")):
                os.unlink(grid.path(f"state/{name}"))
            grid.start(0, 1)
            wait_until(lambda: status(grid, 0).get("segment_id") and status(grid, 1).get("segment_id"))
            self.assertEqual(counts(grid, 2), [3, 3])
            grid.start(2)
            self.assertEqual(read(grid, 2, 5), b"added")

    def test_an_older_snapshot_is_not_served_in_place_of_one_with_more_nodes(self):
        for is_listed, reason in (True, "node 2 has not joined: start it"), (False, "mcomp.cfg has no added_node 2"):
            with (
                self.subTest(is_listed=is_listed),
                SeparateGrid(nodes=2, snapd=True, snapshot="interval = 0  keep = 10") as grid,
            ):
                before = grid.text()
                write(grid, 0, "older")
                take_snapshot(grid)
                grid.add_node()
                write(grid, 0, "newer")
                write(grid, 2, "added")
                take_snapshot(grid)
                lose_memory(grid, 0, 1, 2)
                for node in range(3):
                    os.unlink(f"{grid.home(node)}/state/{grid.name}.{node}.nodes")
                grid.publish(0, 1, text=grid.text() if is_listed else before)
                grid.start(0, 1)
                wait_until(
                    lambda reason=reason: any(
                        reason in grid.servers[node].log() or "op=serve" in grid.servers[node].log() for node in (0, 1)
                    )
                )
                self.assertEqual(call(grid, 0, "read", address=0, length=5)["status"], "UNAVAILABLE")
                grid.publish()
                grid.start_added(2)
                self.assertEqual((read(grid, 0, 5), read(grid, 2, 5)), (b"newer", b"added"))

    def test_a_new_or_reset_grid_may_start_with_added_nodes(self):
        with Grid(nodes=2, start=False) as grid:
            grid.list_node()
            grid.list_node()
            for _ in range(2):
                grid.start()
                self.assertEqual(read(grid, 3, 5), bytes(5))
                write(grid, 3, "added")
                grid.stop()
                for node in range(4):
                    self.assertEqual(grid.run("--reset", node=node).returncode, 0)

    def test_a_damaged_count_file_is_not_believed(self):
        with SeparateGrid(nodes=2) as grid:
            grid.add_node()
            grid.kill(2)
            lose_memory(grid, 0)
            with open(f"{grid.home(0)}/state/{grid.name}.0.nodes", "r+", encoding="utf-8") as file:
                text = file.read().replace("count 3", "count 2")
                file.seek(0)
                file.write(text)
            grid.start(0)
            wait_until(lambda: status(grid, 0).get("segment_id"))
            self.assertEqual(status(grid, 0)["node_count"], 3)

    def test_a_power_cut_during_the_join_recovers_by_itself(self):
        for kind in Grid, Journaled:
            with self.subTest(kind=kind.__name__), kind(nodes=3, snapd=True) as grid:
                write(grid, 1, "kept")
                take_snapshot(grid)
                with hold_in_restore(grid, 2):
                    grid.start_added(grid.list_node())
                    wait_for_reason(grid, 3, "node 2 is busy")
                    lose_memory(grid, 3)
                    reboot(grid, 0, 1, 2)
                grid.start_added(3)
                wait_until_served(grid)
                self.assertEqual(read(grid, 1, 4), b"kept")
                self.assertEqual(take_snapshot(grid)["nodes"], 4)

    def test_a_power_cut_during_the_first_start_with_a_journal_is_no_loss(self):
        with Journaled(nodes=1, longer_ms=100) as grid:
            grid.start_added(grid.list_node())
            wait_until(lambda: os.path.exists(grid.path(f"state/{grid.name}.1.memory")), what="the state file")
            grid.cut_power(1)
            grid.start(1)
            grid.wait_until_joined(1)
            self.assertEqual(call(grid, 1, "read", address=K, length=1)["status"], "OK")

    def test_a_journal_alone_brings_back_the_count_and_the_data(self):
        with Journaled(nodes=1, snapd=True) as grid:
            grid.add_node()
            joined_ms = status(grid, 1)["uptime_ms"]
            write(grid, 1, "added")
            wait_until(
                lambda: (now := status(grid, 1))["uptime_ms"] - now["journal_unmarked_ms"] > joined_ms + 500,
                what="a mark with the added node",
            )
            grid.cut_power(0, 1)
            for name in os.listdir(grid.path("state")):
                os.unlink(grid.path(f"state/{name}"))
            grid.start(0)
            self.assertEqual(counts(grid, 1), [2])
            grid.start(1)
            self.assertEqual(read(grid, 1, 5), b"added")

    def test_raising_nodes_by_mistake_suggests_added_node(self):
        with Grid(nodes=2) as grid:
            grid.stop()
            grid.list_node()
            grid.added = 0
            grid.write_config()
            error = grid.run(node=0).stderr
            self.assertLess(error.index("added_node"), error.index("--reset"))


class TwoCopies(unittest.TestCase):
    def test_added_nodes_have_two_copies_and_fail_over(self):
        with ReplicatedGrid(nodes=3, own_disks=True, snapd=True) as grid:
            added = [grid.list_node(), grid.list_node()]
            grid.start_processes((3, HOME))
            wait_until(lambda: "cannot reach the second process of node 3" in grid.status(3, HOME).get("join_text", ""))
            grid.kill_process(3, HOME)
            for node in added:
                grid.start_added(node)
            grid.wait_for_two_copies()
            self.assertEqual({grid.status(*process)["node_count"] for process in grid.all_processes()}, {5})
            for node in added:
                write(grid, node, f"node {node}")
            grid.wait_for_two_copies()
            grid.cut_power(3)
            self.assertEqual(grid.mcomp("read", 3 * K, 6, "--raw").stdout, b"node 3")
            self.assertEqual(take_snapshot(grid)["nodes"], 5)
            grid.start_processes((3, HOME))
            grid.wait_for_two_copies()
            for process in grid.processes_of(1):  # a voter, and the second processes of nodes 0 and 4
                grid.kill_process(*process)
            grid.start_processes(*grid.processes_of(1))
            grid.wait_for_two_copies()
            grid.cut_power(4)
            self.assertEqual(grid.mcomp("read", 4 * K, 6, "--raw").stdout, b"node 4")

    def test_with_journals_a_join_survives_a_power_cut_and_a_lost_disk(self):
        with DurableGrid(nodes=3) as grid:
            write(grid, 0, "first")
            with Connection(grid.address(1, grid.primary(1))) as restorer:
                wait_until(lambda: restorer.call("restore_begin", restore_id=7)["status"] == "OK")
                grid.start_added(grid.list_node())
                wait_until(lambda: grid.status(0, HOME).get("node_count") == 4)
                grid.cut_power(0, 1, 2, 3)
            grid.start_machines(0, 1, 2, 3)
            grid.wait_for_two_copies()
            write(grid, 3, "added")
            grid.wait_for_two_copies()
            grid.cut_power(0, 1, 2, 3)
            grid.lose_disk(3)
            grid.start_machines(0, 1, 2, 3)
            grid.wait_for_two_copies()
            self.assertEqual([grid.mcomp("read", node * K, 5, "--raw").stdout for node in (0, 3)], [b"first", b"added"])
            self.assertEqual({grid.status(*process)["node_count"] for process in grid.all_processes()}, {4})

    def test_a_single_voter_remembers_the_rows_of_added_nodes(self):
        with ReplicatedGrid(nodes=2, own_disks=True) as grid:
            grid.add_node()
            grid.kill_process(2, HOME)
            write(grid, 2, "newer")
            grid.kill_process(2, SECOND)
            grid.kill_process(0, HOME)
            grid.start_processes((0, HOME), (2, HOME), (2, SECOND))
            self.assertEqual(grid.mcomp("read", 2 * K, 5, "--raw").stdout, b"newer")


class Clients(unittest.TestCase):
    def test_a_running_program_learns_of_added_nodes(self):
        for kind in Grid, ReplicatedGrid:
            with self.subTest(kind=kind.__name__), kind(nodes=2) as grid:
                with subprocess.Popen(
                    [program("join_user"), grid.config], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
                ) as user:
                    for total in 2, 3, 4:
                        if total > grid.nodes:
                            grid.add_node()
                        print(file=user.stdin, flush=True)
                        self.assertEqual(user.stdout.readline(), f"2 {2 * K} {total} {total * K} OUT_OF_RANGE\n")
                done = subprocess.run(
                    [program("join_user"), f"mcomp://127.0.0.1:{grid.port(3)}"],
                    input="\n",
                    capture_output=True,
                    text=True,
                    check=False,
                )
                self.assertEqual(done.stdout, f"2 {2 * K} 4 {4 * K} OUT_OF_RANGE\n", done.stderr)
                self.assertEqual(
                    [grid.mcomp("read", node * K + 64, 8, "--raw").stdout for node in range(4)],
                    [word(4), word(1), word(1), word(2)],
                )

    def test_a_client_is_referred_to_an_added_node(self):
        with Grid(nodes=2) as grid:
            grid.add_node()
            self.assertEqual(
                call(grid, 0, "read", address=2 * K, length=1)["wrong_node"]["address"], f"127.0.0.1:{grid.port(2)}"
            )

    def test_doctor_finds_the_same_configuration_everywhere(self):
        with Grid(nodes=2) as grid:
            grid.add_node()
            results = [call(grid, node, "diagnose")["diagnose"] for node in range(3)]
            self.assertEqual(len({result["config_hash"] for result in results}), 1)
            self.assertEqual([len(result["peers"]) for result in results], [2, 2, 2])

    def test_only_the_certificate_of_the_added_node_raises_the_count(self):
        with Grid(nodes=1, tls=True) as grid:
            grid.list_node()
            for name, count in ("admin-test", 1), ("node-0", 1), ("node-1", 2):
                with Connection(
                    grid.port(0),
                    hello=False,
                    tls=True,
                    environment=grid.authorities[grid.name].certificate(name).environment(),
                ) as connection:
                    connection.raw(commit_request(grid, 1))
                    self.assertEqual(b"may speak for itself" in connection.socket.recv(4096), count == 1)
                self.assertEqual(counts(grid, 1), [count])

    def test_rights_follow_the_count(self):
        users = {'user "all"': 'read = "all"  snapshots = true', 'user "old"': 'read = "0..2MiB"  snapshots = true'}
        with Grid(nodes=2, snapd=True, tls=True, start=False) as grid:
            grid.write_config(**users)
            grid.start()
            grid.start_snapd()
            authority = grid.authorities[grid.name]
            who = {name: authority.user(name).environment() for name in ("all", "old")}

            def fetch(name):
                with Exchange(grid, 1, who=who[name]) as exchange:
                    return exchange.call(
                        "pull_file", name=snapshots.files(snapshots.directory(grid))[0][-1], header=True
                    )["status"]

            take_snapshot(grid)
            self.assertEqual([fetch("all"), fetch("old")], ["OK", "OK"])
            grid.add_node(**users)
            take_snapshot(grid)
            self.assertEqual([fetch("all"), fetch("old")], ["OK", "PERMISSION_DENIED"])
            for name, expected in ("all", "OK"), ("old", "PERMISSION_DENIED"):
                with Connection(grid.port(2), tls=True, environment=who[name]) as connection:
                    self.assertEqual(connection.call("read", address=2 * K, length=1)["status"], expected)


if __name__ == "__main__":
    case.main()
