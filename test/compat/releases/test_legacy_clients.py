#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Programs of earlier releases keep running while a grid grows, on the same mcomp.cfg. What is out of their reach gives
them an error, and never other data."""

import contextlib
import json
import os
import shutil
import subprocess
import threading
import unittest

from lib import case, growth, releases
from lib.grid import Grid
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.snapshots import directory, take
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from python_program import PythonProgram, Refused

WITHOUT_STRUCTURES, WITH_STRUCTURES = "4d9c154", "5ace7b0"
K = 8 << 20
F = 3


class CommandLineProgram:
    """The same methods, each as a run of `mcomp`."""

    def __init__(self, release, where):
        self.command = [
            releases.command_line(release),
            *(["-c", where] if where.endswith(".cfg") else ["--connect", where]),
            "--timeout",
            PATIENCE,
        ]

    def close(self):
        pass

    def run(self, *arguments):
        done = subprocess.run(
            [*self.command, *map(str, arguments)],
            capture_output=True,
            stdin=subprocess.DEVNULL,
            timeout=2 * PATIENCE_S,
            check=False,
        )
        if done.returncode < 0 or done.returncode == 2:
            raise AssertionError(f"mcomp {arguments} ended with {done.returncode}: {done.stderr!r}")
        if done.returncode:
            raise Refused(done.stderr.decode())
        return done.stdout

    def size(self):
        return sum(node["segment_size"] for node in json.loads(self.run("status", "--json")))

    def names(self):
        return [region["name"] for region in json.loads(self.run("region", "list", "--json"))["regions"]]

    def create(self, name):
        self.run("region", "create", name, 4096)

    def grow(self, name, length):
        self.run("region", "grow", name, length)

    def drop(self, name):
        self.run("region", "drop", name)

    def read(self, name):
        return self.run("read", name, 1, "--raw").hex()

    def write(self, name):
        self.run("write", name, "--text", "x")

    def transfer(self, source, target):
        self.run("txn", f"add {source} -1, add {target} 1")

    def try_lock(self, name):
        self.run("lock", "--wait", 0, name, "--", "true")

    def count(self, name, key):
        return int(self.run("dict", "add", name, key, 1))

    def restore(self, path):
        self.run("snapshot", "restore", "--yes", path)

    def read_snapshot(self, path, place):
        return self.run("snapshot", "read", path, place, 1, "--raw").hex()


class Repeater(threading.Thread):
    """Repeats a call until the block ends. No call may fail."""

    def __init__(self, call):
        super().__init__()
        self.call, self.done, self.error, self.stopping = call, 0, None, False

    def run(self):
        try:
            while not self.stopping:
                self.call()
                self.done += 1
        except Exception as error:  # pylint: disable=broad-exception-caught
            self.error = error

    def wait_for_a_call(self):
        wanted = self.done + 2
        wait_until(lambda: self.error or self.done >= wanted, what="a call of the legacy program")

    def __enter__(self):
        self.start()
        return self

    def __exit__(self, *_):
        self.stopping = True
        self.join()
        if self.error:
            raise self.error


class LegacyTests:
    """The tests for both kinds of program."""

    kind = None

    def open_grid(self):
        for release in (WITHOUT_STRUCTURES, WITH_STRUCTURES):
            releases.sources(release)
        self.grid = self.enterContext(
            Grid(nodes=F, segment_size=K, snapd=True, snapshot="interval = 0 keep = 10", tls=False)
        )
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S))

    def start(self, release, where=None):
        return self.enterContext(contextlib.closing(self.kind(release, where or self.grid.config)))  # pylint: disable=not-callable

    def snapshot(self):
        return os.path.join(directory(self.grid), take(self.grid)["take_snapshot"]["file"])

    def fill(self, name, keys):
        values = self.client.dict(name)
        for key in (f"ballast-{number}" for number in keys):
            values[key] = growth.ballast(key)

    def word(self, name):
        return int.from_bytes(self.client.region(name).read(0, 8), "little", signed=True)

    def test_rights_by_range_work_next_to_rights_by_name(self):
        for release in (WITHOUT_STRUCTURES, WITH_STRUCTURES):
            releases.sources(release)
        ranges = f"0..{K // 2}, {2 * K - (256 << 10)}..{2 * K}"  # the second is the region directory
        users = {"shop": 'names = "shop:*"  quota = "1MiB"', "app": f'read = "{ranges}"  write = "{ranges}"'}
        self.grid = self.enterContext(NamesGrid(users, nodes=2, segment_size=K))
        for release in (WITHOUT_STRUCTURES, WITH_STRUCTURES):
            with self.grid.acting_as("app"):
                program = self.start(release)
                program.create("mine")  # the first one also creates the directory
                program.grow("mine", 8192)
                program.write("mine")
                self.assertRaisesRegex(Refused, "another user", program.create, "shop.-planted")
                self.grid.mcomp_as("shop", "region", "create", f"shop:{release}", 4096)
                self.assertRaises(Refused, program.drop, f"shop.-{release}")
                program.drop("mine")
                self.assertNotIn("mine", program.names())
            with self.grid.acting_as("root"):
                self.assertRaisesRegex(Refused, "newer mcomp", self.start(release).drop, f"shop.-{release}")
                self.grid.mcomp("region", "create", f"payroll-{release}", 4096)
            with self.grid.acting_as("shop"):
                program = self.start(release)
                program.write(f"shop.-{release}")
                self.assertEqual(program.read(f"shop.-{release}"), b"x".hex())
                self.assertEqual({name[:6] for name in program.names()}, {"shop.-"})

    def test_names_with_colons(self):
        self.open_grid()
        self.grid.mcomp("region", "create", "tenant:42", 4096)
        self.grid.mcomp("dict", "create", "tenant:42:carts", "--nodes", "all")
        for release in (WITHOUT_STRUCTURES, WITH_STRUCTURES):
            program = self.start(release)
            self.assertLessEqual({"tenant.-42", "dict/tenant.-42.-carts"}, set(program.names()))
            program.write("tenant.-42")
            program.create(f"old.-{release}")
            self.assertEqual(self.grid.mcomp("read", f"old:{release}", 1, "--raw").stdout, b"\0")
        self.assertEqual(self.grid.mcomp("read", "tenant:42", 1, "--raw").stdout, b"x")
        for key in "abcdef":
            self.grid.mcomp("dict", "add", "tenant:42:carts", key, 1)
            self.assertEqual(program.count("tenant.-42.-carts", key), 2)

    def test_programs_keep_running_while_the_grid_grows(self):
        self.open_grid()
        old_file = shutil.copy(self.grid.config, self.grid.path("old.cfg"))
        self.client.create_region("source", 8, node=0)
        self.client.create_region("target", 8, node=F - 1)
        self.fill("shared", range(1))
        programs = [self.start(WITHOUT_STRUCTURES), self.start(WITH_STRUCTURES)]
        counting = self.start(WITH_STRUCTURES)
        with (
            Repeater(lambda: [program.transfer("source", "target") for program in programs]) as transfers,
            Repeater(lambda: counting.count("shared", "counter")) as counts,
        ):
            for step in range(3):
                part = self.client.region("dict/shared").info
                self.client.create_region(f"obstacle-{step}", 4096, at=part.end)
                self.grid.add_node()
                self.grid.mcomp("region", "grow", "dict/shared", part.length + (1 << 19))
                self.assertNotEqual(self.client.region("dict/shared").info.address, part.address)
                self.fill("shared", range(step * 200, step * 200 + 200))
                transfers.wait_for_a_call()
                counts.wait_for_a_call()
        self.assertEqual(self.client.dict("shared")["counter"], counts.done)
        self.assertEqual((self.word("source"), self.word("target")), (-2 * transfers.done, 2 * transfers.done))
        self.client.create_region("far", 4096, node=5)
        programs.append(
            self.start(WITH_STRUCTURES, f"mcomp://127.0.0.1:{self.grid.port(4)},127.0.0.1:{self.grid.port(1)}")
        )
        for release in (WITHOUT_STRUCTURES, WITH_STRUCTURES):
            programs += [
                self.start(release, where) for where in (self.grid.config, old_file, f"127.0.0.1:{self.grid.port(0)}")
            ]
        for number, program in enumerate(programs):
            self.assertEqual(program.size(), F * K)
            program.create(f"new-{number}")
            program.write(f"new-{number}")
            self.assertEqual(self.client.region(f"new-{number}").read(0, 1), b"x")
            with self.client.lock("turn"):
                self.assertRaises(Refused, program.try_lock, "turn")
            program.try_lock("turn")

    def test_what_is_out_of_reach_gives_an_error(self):
        self.open_grid()
        running = self.start(WITH_STRUCTURES)
        self.assertEqual(running.count("split", "counter"), 1)
        self.fill("split", range(1000))
        self.assertEqual(self.start(WITH_STRUCTURES).count("split", "pinned"), 1)
        del self.client.dict("split")["pinned"]
        self.grid.mcomp("region", "unpin", "dict/split")
        self.fill("split", range(1000, 3000))
        self.assertGreater(len(growth.parts_of(self.client, "split")), 1)
        self.grid.add_node()
        self.client.create_region("far", 4096, node=F).write(0, b"f")
        for program in (running, self.start(WITH_STRUCTURES)):
            with self.assertRaisesRegex(Refused, "newer mcomp"):
                program.count("split", "counter")
        for program in (running, self.start(WITHOUT_STRUCTURES)):
            self.assertLessEqual({"far", "dict/split"}, set(program.names()))
            self.assertRaises(Refused, program.create, "far")
            for method in (program.read, program.write, program.drop):
                with self.assertRaisesRegex(Refused, "newer mcomp"):
                    method("far")
            self.assertRaises(Refused, program.grow, "far", 8192)
            self.assertRaises(Refused, program.drop, "dict/split")
            self.assertRaises(Refused, program.drop, "mcomp/placeholder")
        self.assertEqual((self.client.region("far").read(0, 1), self.client.region("far").info.length), (b"f", 4096))
        self.assertEqual((self.client.dict("split")["counter"], len(self.client.dict("split"))), (1, 3001))

    def test_a_cleared_dictionary_stays_usable(self):
        self.open_grid()
        running = self.start(WITH_STRUCTURES)
        for program in (running, running, self.start(WITH_STRUCTURES)):
            self.assertEqual([program.count("shared", "counter") for _ in range(2)], [1, 2])
            self.client.dict("shared").clear()

    def test_snapshots(self):
        self.open_grid()
        self.client.create_region("near", 4096).write(0, b"1")
        before = self.snapshot()
        self.grid.add_node()
        self.client.region("near").write(0, b"2")
        far = self.client.create_region("far", 4096, node=F)
        far.write(0, b"f")
        after = self.snapshot()
        for release in (WITHOUT_STRUCTURES, WITH_STRUCTURES):
            program = self.start(release)
            self.assertRaises(Refused, program.restore, before)
            self.assertRaises(Refused, program.restore, after)
            self.assertEqual(program.read("near"), b"2".hex())
            self.assertEqual(program.read_snapshot(after, far.address()), b"f".hex())
            self.assertEqual(program.read_snapshot(before, "near"), b"1".hex())
            self.assertRaises(Refused, program.read_snapshot, after, "near")


class Python(LegacyTests, unittest.TestCase):
    kind = PythonProgram


class CommandLine(LegacyTests, unittest.TestCase):
    kind = CommandLineProgram

    def test_saving_the_whole_grid(self):
        self.open_grid()
        self.grid.add_node()
        programs = [self.start(WITHOUT_STRUCTURES), self.start(WITH_STRUCTURES)]
        for program in programs:
            self.assertEqual(len(program.run("save", 0, "all", "-")), F * K)
        self.client.create_region("far", 4096, node=F)
        for program in programs:
            with self.assertRaisesRegex(Refused, "newer mcomp"):
                program.run("save", 0, "all", self.grid.path("grid.bin"))
            self.assertFalse(os.path.exists(self.grid.path("grid.bin")))


if __name__ == "__main__":
    case.main()
