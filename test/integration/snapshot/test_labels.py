#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Requested and labeled snapshots stay, whatever happens to the snapshot processes and their files."""

import asyncio
import contextlib
import json
import shutil
import socket
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from integration.snapshot.test_copies import machines
from lib import case
from lib.grid import Grid
from lib.python_client import mcomp
from lib.replicated import HOME, ReplicatedGrid
from lib.snapshots import Exchange, assert_in_time, directory, files, repeat_if_late, status
from lib.waiting import PATIENCE_S, wait_until

LABELS_PER_USER = 32


def call(grid, op, node=0, who=None, **fields):
    """Returns the response. Repeats the request if a stall made a round or a node miss a time limit."""

    def attempt():
        with Exchange(grid, node, who=who) as exchange:
            return assert_in_time(exchange.call(op, **fields))

    return repeat_if_late(attempt)


def take(grid, label=None, who=None):
    answer = call(grid, "take_labeled", who=who, name=label) if label else call(grid, "take_snapshot", who=who)
    assert answer["status"] == "OK", answer
    return answer["take_snapshot"]["file"]


def resolve(grid, label, node=0, who=None):
    """Returns the label's file, or the status of the failure."""
    answer = call(grid, "resolve_label", node, who, name=label)
    return answer["label"]["file"] if answer["status"] == "OK" else answer["status"]


def listed_labels(grid, node=0, who=None):
    return {label: file["name"] for file in call(grid, "list", node, who)["list"]["file"] for label in file["label"]}


def label_file(grid, node):
    return Path(grid.snapshot_directory(node), f"{grid.name}@{node}.labels")


@contextlib.contextmanager
def ignoring_connections(port):
    """Leaves connection attempts unanswered, like a machine that is off. Linux does so while a listener's queue is full."""
    with socket.create_server(("127.0.0.1", port), backlog=0), socket.socket() as filler:
        filler.setblocking(False)
        filler.connect_ex(("127.0.0.1", port))
        yield


def wait_for_files(grid, nodes, names):
    wait_until(lambda: all(grid.snapshot_names(node) == sorted(names) for node in nodes), what="retention and copies")


def wait_for_rounds(grid, count):
    end = status(grid)["rounds_done"] + count
    wait_until(lambda: status(grid)["rounds_done"] >= end, what="periodic snapshots")


class SeparateDisks(unittest.TestCase):
    def test_a_label_keeps_its_file_and_copy_until_it_moves_or_is_deleted(self):
        with machines(3, "interval = 0 keep = 1") as grid:
            first = take(grid, "best")
            self.assertEqual([grid.snapshot_names(node) for node in range(3)], [[first], [first], []])
            wait_for_files(grid, (0, 1), [first, [take(grid) for _ in range(3)][-1]])
            self.assertEqual([resolve(grid, "best", node) for node in range(3)], 3 * [first])
            second = take(grid, "best")
            wait_for_files(grid, (0, 1), [second])
            last = take(grid)
            self.assertEqual(call(grid, "delete_label", 2, name="best")["label"]["file"], second)
            wait_for_files(grid, (0, 1), [last])
            self.assertEqual(resolve(grid, "best"), "NOT_FOUND")

    def test_concurrent_requests_all_get_their_labels(self):
        with machines(2, "interval = 0 keep = 1") as grid, ThreadPoolExecutor(8) as pool:
            labels = [f"run-{i}" for i in range(LABELS_PER_USER)]
            taken = dict(zip(labels, pool.map(lambda label: take(grid, label), labels)))
            self.assertEqual([listed_labels(grid, node) for node in range(2)], [taken, taken])
            rounds = status(grid)["rounds_done"]
            self.assertEqual(call(grid, "take_labeled", name="more")["status"], "RESOURCE_EXHAUSTED")
            self.assertEqual(call(grid, "take_labeled", name="newest")["status"], "INVALID_ARGUMENT")
            self.assertEqual(status(grid)["rounds_done"], rounds)
            self.assertLess(taken["run-0"], take(grid, "run-0"))

    def test_a_label_stays_on_its_old_file_while_no_copy_can_be_made(self):
        with machines(2) as grid:
            first = take(grid, "best")
            grid.kill_snapd(1)
            grid.config, common = grid.path("machine1/mcomp.cfg"), grid.config
            grid.fill(b"too large for the limit")
            grid.snapds[1] = grid.launch_snapd(1, launcher=("prlimit", "--fsize=100000"))
            grid.snapds[1].wait_notice("READY=1")
            grid.config = common
            answer = call(grid, "take_labeled", name="best")
            self.assertIn("the label has not moved, because node 1 has no copy", answer["message"])
            self.assertEqual(resolve(grid, "best"), first)

    def test_labels_survive_the_loss_of_the_leader_and_its_disk(self):
        with machines(2, "interval = 0 keep = 1") as grid:
            first, last = take(grid, "best"), take(grid)
            wait_for_files(grid, (0, 1), [first, last])
            grid.kill_snapd(0)
            shutil.rmtree(grid.snapshot_directory(0))
            grid.mcomp("snapshot", "verify", "best")
            self.assertEqual(resolve(grid, "other", 1), "UNAVAILABLE")
            self.assertEqual(call(grid, "delete_label", 1, name="best")["status"], "UNAVAILABLE")
            grid.start_machine(0)
            self.assertEqual(resolve(grid, "best"), first)
            self.assertEqual(listed_labels(grid, 1), {"best": first})
            self.assertTrue(label_file(grid, 0).exists())

    def test_a_new_disk_gets_the_labels_and_their_files_by_itself(self):
        with machines(2, "interval = 0 keep = 1") as grid:
            names = [take(grid, "best"), take(grid)]
            wait_for_files(grid, (0, 1), names)
            grid.kill_snapd(1)
            shutil.rmtree(grid.snapshot_directory(1))
            grid.start_machine(1)
            wait_for_files(grid, (1,), names)

    def test_an_outdated_or_missing_table_deletes_nothing_and_catches_up(self):
        with machines(2, "interval = 0 keep = 1") as grid:
            take(grid, "best")
            take(grid, "deleted")
            outdated = label_file(grid, 0).read_bytes()
            call(grid, "delete_label", name="deleted")
            best = take(grid, "best")
            for spoil in (lambda path: path.write_bytes(outdated), Path.unlink):
                grid.kill_snapd(0)
                spoil(label_file(grid, 0))
                grid.start_machine(0)
                wait_for_files(grid, (0, 1), [best, take(grid)])
                wait_until(lambda: listed_labels(grid) == {"best": best}, what="the synchronization")
                self.assertEqual(resolve(grid, "deleted"), "NOT_FOUND")
            label_file(grid, 0).unlink()
            wait_for_files(grid, (0, 1), [best, take(grid)])
            wait_until(label_file(grid, 0).exists, what="the file to be written again")

    def test_a_damaged_table_stays_and_deletes_nothing(self):
        with machines(2, "interval = 0 keep = 1") as grid:
            best, path = take(grid, "best"), label_file(grid, 0)
            grid.kill_snapd(0)
            damaged = path.read_bytes().replace(b"best", b"pest")
            path.write_bytes(damaged)
            grid.start_machine(0)
            later = [take(grid) for _ in range(3)]
            self.assertIn(b"is damaged: move it away", grid.mcomp("snapshot", "list").stderr)
            self.assertEqual(grid.snapshot_names(0), [best, *later])
            self.assertEqual(call(grid, "take_labeled", name="best")["status"], "DATA_LOSS")
            self.assertEqual((resolve(grid, "best"), path.read_bytes()), (best, damaged))
            path.unlink()
            self.assertEqual(resolve(grid, "best"), best)
            wait_for_files(grid, (0, 1), [best, later[-1]])


class OneMachine(unittest.TestCase):
    def test_periodic_snapshots_push_out_neither_requested_nor_labeled_ones(self):
        with Grid(nodes=2, snapd=True, snapshot='interval = "50ms" full_interval = "1h" keep = 2') as grid:
            kept = [take(grid, "best"), *[take(grid) for _ in range(3)][1:]]
            wait_for_rounds(grid, 20)
            for node in range(2):
                grid.kill_snapd(node)
            grid.start_snapd()
            wait_for_rounds(grid, 5)
            listed = call(grid, "list")["list"]["file"]
            self.assertEqual([file["name"] for file in listed if file["requested"]], kept[::-1])
            self.assertLessEqual(len(listed), len(kept) + 4)  # `keep` periodic ones, and two full files

    def test_labels_belong_to_their_user_and_grant_no_right(self):
        with Grid(nodes=2, snapd=True, tls=True, start=False, snapshot='interval = "50ms" keep = 1') as grid:
            users = {"ana": "snapshots = true", "bo": "snapshots = true", "cy": 'read = "all"'}
            grid.write_config(**{f'user "{name}"': rights for name, rights in users.items()})
            grid.start()
            grid.start_snapd()
            ana, bo, cy = (grid.authorities[grid.name].user(name).environment() for name in users)
            hers, his, plain = take(grid, "best", ana), take(grid, "best", bo), take(grid, who=ana)
            wait_for_rounds(grid, 5)
            self.assertLessEqual({hers, his, plain}, set(files(directory(grid))[0]))
            self.assertEqual([listed_labels(grid, who=who) for who in (ana, bo)], [{"best": hers}, {"best": his}])
            self.assertEqual(listed_labels(grid), {"ana:best": hers, "bo:best": his})
            for who, op, fields in (
                (bo, "resolve_label", {"name": "ana:best"}),
                (bo, "delete_label", {"name": "ana:best"}),
                (ana, "pull_file", {"name": hers}),
                (ana, "sync_labels", {}),
                *((cy, op, {"name": "best"}) for op in ("take_labeled", "resolve_label", "delete_label")),
            ):
                self.assertEqual(call(grid, op, who=who, **fields)["status"], "PERMISSION_DENIED", op)
            grid.mcomp("snapshot", "unlabel", "ana:best")
            self.assertEqual([resolve(grid, "best", who=who) for who in (ana, bo)], ["NOT_FOUND", his])

    def test_a_standby_that_was_down_learns_of_the_changes(self):
        with ReplicatedGrid(snapd=True, segment_size=1 << 20, own_disks=True) as grid:
            for label in ("best", "deleted"):
                grid.mcomp("snapshot", "now", "--label", label)
            self.assertEqual(len(listed_labels(grid)), 2)
            grid.wait_for_two_copies()
            grid.kill_process(0, HOME)
            grid.kill_snapshot_process(0, HOME)
            grid.mcomp("write", 0, stdin=b"later")
            with ignoring_connections(grid.snapshot_port(0)):
                grid.mcomp("snapshot", "now", "--label", "best")
                grid.mcomp("snapshot", "unlabel", "deleted")
            grid.start_snapshot_processes((0, HOME))
            wait_until(lambda: not listed_labels(grid), what="the standby's old files to lose their labels")
            self.assertEqual(grid.mcomp("snapshot", "read", "best", 0, 5).stdout, b"later")
            self.assertEqual(resolve(grid, "deleted"), "NOT_FOUND")


class Clients(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.real = cls.enterClassContext(Grid(nodes=2, segment_size="4MiB", snapd=True))
        cls.grid = cls.enterClassContext(mcomp.Grid(cls.real.config, timeout=PATIENCE_S))

    def test_one_command_restores_several_names_or_none(self):
        regions = [self.grid.create_region(name, 1 << 20) for name in ("a", "b", "c")]

        def fill(text):
            for region in regions:
                region.write(0, text)
            self.real.mcomp("dict", "put", "runs", "key", text.decode())

        def contents():
            entry = self.real.mcomp("dict", "get", "runs", "key").stdout.strip()
            return [*(region.read(0, 3) for region in regions), entry]

        fill(b"old")
        taken = json.loads(self.real.mcomp("--json", "snapshot", "now", "--label", "names").stdout)
        fill(b"new")
        self.assertIn(f"label names is {taken['file']}\n", self.real.mcomp("snapshot", "list").stdout.decode())
        self.assertEqual(json.loads(self.real.mcomp("--json", "snapshot", "list").stdout)[0]["labels"], ["names"])
        for wrong, code in ((("names", "a", "missing"), 1), (("names", "a", "b", "8"), 2), (("other", "a"), 1)):
            self.assertEqual(self.real.mcomp("snapshot", "restore", "--yes", *wrong, check=False).returncode, code)
        self.assertEqual(contents(), 4 * [b"new"])
        self.real.mcomp("snapshot", "restore", "--yes", "names", "a", "dict/runs", "c")
        self.assertEqual(contents(), [b"old", b"new", b"old", b"old"])

    def test_python(self):
        array = self.grid.create_region("array", shape=3, dtype="i8").array()

        async def use_asyncio():
            async with mcomp.aio.Grid(self.real.config, timeout=PATIENCE_S) as grid:
                name = (await grid.take_snapshot(label="python")).name
                self.assertEqual(await grid.resolve_label("python"), name)
                array[:] = 3
                await grid.restore_snapshot("python")
                self.assertEqual((await (await grid.snapshot_array("python", "array")).read()).tolist(), [1, 1, 1])
                await grid.delete_label("python")

        array[:] = 1
        taken = repeat_if_late(lambda: self.grid.take_snapshot(label="python"))
        array[:] = 2
        self.assertEqual([file.name for file in self.grid.snapshots() if file.labels == ("python",)], [taken.name])
        self.assertEqual(self.grid.snapshot_array("python", "array").tolist(), [1, 1, 1])
        self.assertEqual(self.grid.fetch_snapshot("python", self.real.path("")), self.real.path(taken.name))
        with contextlib.chdir(self.real.path("")):
            self.grid.fetch_snapshot("python", "python")
            self.assertRaisesRegex(mcomp.InvalidArgument, "both a local file", self.grid.restore_snapshot, "python")
            for name in "python", "newest", "@now":
                shutil.copy(taken.name, name)
                done = self.real.mcomp("snapshot", "restore", "--yes", name, "array", check=False)
                self.assertEqual((done.returncode, b"both a local file" in done.stderr), (1, True), done.stderr)
                self.real.mcomp("snapshot", "show", f"./{name}")
            self.assertRaisesRegex(mcomp.InvalidArgument, "both a local file", self.grid.restore_snapshot, "newest")
        self.grid.restore_snapshot("python")
        self.assertEqual(array.tolist(), [1, 1, 1])
        repeat_if_late(lambda: asyncio.run(use_asyncio()))
        self.assertEqual(array.tolist(), [1, 1, 1])
        self.assertRaises(mcomp.NotFound, self.grid.resolve_label, "python")
        self.assertRaises(mcomp.NotFound, self.grid.delete_label, "python")
        self.assertRaises(mcomp.InvalidArgument, self.grid.take_snapshot, label="")
        self.assertRaises(mcomp.InvalidArgument, self.grid.take_snapshot, label="python\0other")
        self.assertRaises(mcomp.InvalidArgument, self.grid.delete_label, "python\0other")


if __name__ == "__main__":
    case.main()
