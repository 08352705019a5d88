#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Some nodes of a grid with rights by name are recovered. Each user fills its regions with its own marker, and no
marker may reach the other user. test/unit/restore checks the same rules in many more histories."""

import json
import os
import signal
import subprocess
import unittest
from pathlib import Path

from lib import case
from lib.durable import DurableGrid
from lib.grid import SHARED_MEMORY, program
from lib.journaled import Journaled
from lib.memory_loss import lose_memory
from lib.names import NamesGrid
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.snapshots import take
from lib.waiting import wait_until

KIB = 1 << 10
K = 8 << 20
DIRECTORY_NODE = 1
USERS = {"shop": 'names = "shop:*"  quota = "6MiB"', "pay": 'names = "pay:*"  quota = "6MiB"'}
MARKERS = {"shop": b"<shop's>", "pay": b"<pay's!>"}
WAITS_FOR_A_TIMEOUT = unittest.skipIf(
    case.scale(10) < 10, "waits for a node's timeout of 20 s, so it runs only at full scale"
)


def owner(name):
    return name.rpartition("/")[2].partition(":")[0]


class EmptyOnLoss(NamesGrid):
    def config_files(self, text):
        return super().config_files(f'on_loss = "empty"\n{text}')


class NamesJournaled(NamesGrid, Journaled):
    pass


class NamesDurable(NamesGrid, DurableGrid):
    pass


class NamesReplicated(NamesGrid, ReplicatedGrid):
    pass


class RecoveryTestCase(unittest.TestCase):
    def open_grid(self, kind=NamesGrid, snapd=True, **options):
        self.grid = self.enterContext(kind(USERS, nodes=2, segment_size=K, snapd=snapd, **options))

    def regions(self):
        return {
            region["name"]: region
            for region in json.loads(self.grid.mcomp("--json", "region", "list").stdout)["regions"]
        }

    def create(self, name, length, node=0):
        """Lets the region's owner create it and fill it with its marker. Returns its address."""
        done = self.grid.mcomp_as(owner(name), "--json", "region", "create", name, length, "--node", node)
        self.grid.mcomp_as(owner(name), "write", name, stdin=self.marked(name, length))
        return json.loads(done.stdout)["address"]

    def marked(self, name, length):
        return MARKERS[owner(name)] * (length // 8)

    def drop(self, name):
        self.grid.mcomp_as(owner(name), "region", "drop", name)

    def read(self, name):
        return self.grid.mcomp_as(owner(name), "read", name, "all").stdout

    def assert_denied(self, user, *arguments):
        """Returns the error message."""
        done = self.grid.mcomp_as(user, *arguments, check=False)
        self.assertNotEqual(done.returncode, 0, arguments)
        self.assertEqual(done.stdout, b"")
        return done.stderr.decode()

    def snapshot(self):
        self.assertEqual(take(self.grid)["status"], "OK")

    def lose(self, node):
        lose_memory(self.grid, node)
        self.grid.start(node)
        if self.grid.snapd:
            self.grid.start_snapd(node)

    def recover(self, choice="snapshot"):
        """Returns the command's warnings."""
        done = self.grid.mcomp("recover", "--yes", choice)
        self.assertIn("2 of 2 nodes serve", done.stdout.decode())
        return done.stderr.decode()


class DataNode(RecoveryTestCase):
    def test_memory_that_has_changed_its_owner_is_zeroed(self):
        self.open_grid()
        self.create("shop:grows", 64 * KIB)
        address = self.create("pay:dropped", 512 * KIB)
        self.create("pay:stays", 64 * KIB)
        self.grid.mcomp_as("shop", "region", "create", "dict/shop:cart", "1MiB", "--node", 0, "--align", 64 * KIB)
        self.grid.mcomp_as("shop", "dict", "put", "shop:cart", "apples", "3")
        self.snapshot()
        self.drop("pay:dropped")
        self.grid.mcomp_as("shop", "region", "grow", "shop:grows", 128 * KIB)
        for name, length in (("shop:new", 64 * KIB), ("shop:lock", 64)):
            self.assertIn(
                self.create(name, length),
                range(address, address + 512 * KIB),
                "the memory is not reused, so the test shows nothing",
            )
        self.lose(0)
        self.assertEqual(self.recover(), "")
        self.assertEqual(self.read("shop:grows"), self.marked("shop:grows", 64 * KIB) + bytes(64 * KIB))
        self.assertEqual(self.read("shop:new") + self.read("shop:lock"), bytes(64 * KIB + 64))
        self.assertEqual(self.read("pay:stays"), self.marked("pay:stays", 64 * KIB))
        self.assertEqual(self.grid.mcomp_as("shop", "dict", "get", "shop:cart", "apples").stdout.strip(), b"3")
        self.assertEqual(
            self.grid.mcomp("read", 0, K).stdout.count(MARKERS["pay"]),
            64 * KIB // 8,
            "the dropped region's bytes are back",
        )

    @WAITS_FOR_A_TIMEOUT
    def test_it_waits_for_the_directory_even_without_migration(self):
        self.open_grid(migration="off")
        address = self.create("pay:dropped", 64 * KIB)
        self.snapshot()
        self.drop("pay:dropped")
        self.assertEqual(self.create("shop:new", 64 * KIB), address)
        self.grid.kill(DIRECTORY_NODE)
        self.lose(0)
        done = self.grid.mcomp("recover", "--yes", "snapshot", "--timeout", "3s", check=False)
        self.assertIn(f"node {DIRECTORY_NODE} must serve its data", done.stderr.decode())
        self.grid.start(DIRECTORY_NODE)
        self.recover()
        self.assertEqual(self.read("shop:new"), bytes(64 * KIB))

    def test_salvaged_journal_is_refused(self):
        self.open_grid(NamesJournaled, snapd=False)
        address = self.create("pay:dropped", 4 * KIB)
        self.grid.mcomp("write", K // 2, "--text", "FIRST LOST CHANGE")
        self.drop("pay:dropped")
        self.assertEqual(self.create("shop:new", 4 * KIB), address)
        self.grid.cut_power(0)
        with open(self.grid.journal(0), "rb") as file:
            os.truncate(file.name, file.read(1 << 20).index(b"FIRST LOST"))
        self.assertEqual(self.grid.run("--salvage-journal").returncode, 0)
        self.grid.start(0)
        done = self.grid.mcomp("recover", "--yes", "journal", check=False)
        self.assertIn(
            "the salvaged journal may have one user's data where another user has a region now", done.stderr.decode()
        )
        self.recover("empty")
        self.assertEqual(self.read("shop:new"), bytes(4 * KIB))


class TwoCopies(unittest.TestCase):
    def test_salvage_is_refused_until_the_patterns_are_removed(self):
        with NamesDurable(USERS, nodes=3, segment_size="1MiB") as grid:
            grid.mcomp("write", 0, "--text", "FIRST LOST CHANGE")
            grid.mcomp("write", 0, "--text", "later change")
            grid.cut_power(0, 1, 2)
            with open(grid.journal(0, HOME), "rb") as file:
                length = file.read(16 << 20).index(b"FIRST LOST")
            os.truncate(file.name, length)
            salvage = [program("mcompd"), "--config", grid.config_of(0, HOME), "--node", "0", "--salvage-journal"]
            done = subprocess.run(salvage, capture_output=True, text=True, check=False)
            self.assertEqual(done.returncode, 1, done.stdout)
            self.assertIn("may have one user's data where another user has a region now", done.stderr)
            self.assertEqual(os.path.getsize(file.name), length)
            grid.set_users({})
            self.assertIn("kept:", subprocess.run(salvage, capture_output=True, text=True, check=True).stdout)


class TwoCopiesWithoutDirectory(RecoveryTestCase):
    def test_the_table_outlasts_takeovers_and_restarts(self):
        grid = self.grid = self.enterContext(NamesReplicated(USERS, nodes=3, segment_size=K, snapd=True))
        address = self.create("shop:old", 64 * KIB)
        self.create("shop:stays", 64 * KIB, 1)
        grid.mcomp("snapshot", "now")
        self.drop("shop:old")
        self.assertEqual(self.create("pay:new", 64 * KIB), address)
        machines = [grid.machine_of(2, side) for side in (HOME, SECOND)]  # One of them also has node 0's primary.
        grid.cut_power(*machines)
        processes = [process for machine in machines for process in grid.processes_of(machine)]
        grid.start_processes(*processes)
        grid.start_snapshot_processes(*processes)
        grid.kill_process(1, HOME, signal.SIGTERM)
        grid.processes[1, HOME].wait()
        grid.start_processes((1, HOME))
        wait_until(lambda: b"the data of the snapshot" in grid.mcomp("recover", check=False).stdout)
        self.assertNotIn(b"could not report", grid.mcomp("recover", "--yes", "snapshot").stderr)
        self.assertEqual(
            {name: region["suspect"] for name, region in self.regions().items()},
            {"pay:new": False, "shop:stays": False},
        )
        self.assertEqual(self.read("pay:new"), self.marked("pay:new", 64 * KIB))
        self.assert_denied("shop", "read", address, 8)


class DirectoryNode(RecoveryTestCase):
    def reuse_after_snapshot(self):
        """Leaves a snapshot whose directory has shop:old where pay:new is now. Returns that address."""
        address = self.create("shop:old", 64 * KIB)
        self.create("shop:stays", 64 * KIB)
        self.create("shop:restored", 64 * KIB, DIRECTORY_NODE)
        self.snapshot()
        self.drop("shop:old")
        self.assertEqual(self.create("pay:new", 64 * KIB), address)
        return address

    def test_survivors_table_overrules_the_snapshot_and_forged_copies(self):
        self.open_grid()
        address = self.reuse_after_snapshot()
        self.forge_dictionary("shop:forged", "dict/pay:planted")
        self.lose(DIRECTORY_NODE)
        explanation = self.explanation()
        self.assertIn("regions keep their names if it can report", explanation)
        self.assertNotRegex(explanation, "keep their names only if|warning: node 0 cannot report its regions, probably")
        self.assertEqual(self.recover(), "")
        regions = self.regions()
        self.assertEqual(set(regions), {"pay:new", "shop:stays", "shop:restored", "shop:forged"})
        self.assertFalse(any(region["suspect"] for region in regions.values()))
        for name in ("pay:new", "shop:stays", "shop:restored"):
            self.assertEqual(self.read(name), self.marked(name, 64 * KIB))
        self.assert_denied("shop", "read", address, 8)

    def forge_dictionary(self, host, name):
        """Lets a user make its region `host` look like a part of the dictionary `name` that has migrated there."""
        model = "dict/shop:model"
        self.grid.mcomp_as("shop", "region", "create", model, "1MiB", "--node", 0, "--align", 64 * KIB)
        self.grid.mcomp_as("shop", "dict", "put", "shop:model", "key", "value")
        page = bytearray(self.grid.mcomp_as("shop", "read", model, 4 * KIB).stdout)
        self.drop(model)
        self.grid.mcomp_as("shop", "region", "create", host, "1MiB", "--node", 0, "--align", 64 * KIB)
        entries = self.grid.mcomp("read", 2 * K - 8 * KIB, 4 * KIB).stdout
        start = entries.index(host.replace(":", ".-").encode()) - 80
        page[1024:1280] = (
            entries[start : start + 80]
            + name.replace(":", ".-").encode().ljust(64, b"\0")
            + entries[start + 144 : start + 256]
        )
        self.grid.mcomp_as("shop", "write", host, stdin=bytes(page))

    def saved_table(self):
        return Path(f"{SHARED_MEMORY}/mcomp.{self.grid.name}.0.names")

    def lose_directory_and_table(self, replacement=b""):
        lose_memory(self.grid, DIRECTORY_NODE)
        self.grid.kill(0)
        self.saved_table().write_bytes(replacement)
        self.grid.restart(0)
        self.grid.start(DIRECTORY_NODE)
        if self.grid.snapd:
            self.grid.start_snapd(DIRECTORY_NODE)

    def explanation(self):
        """Returns what `mcomp recover` prints before a choice."""
        return self.grid.mcomp("recover", check=False).stdout.decode()

    def test_empty_without_a_table_warns_before_and_after(self):
        self.open_grid(snapd=False)
        address = self.create("pay:plain", 64 * KIB)
        self.grid.mcomp_as("shop", "region", "create", "dict/shop:cart", "1MiB", "--node", 0, "--align", 64 * KIB)
        self.grid.mcomp_as("shop", "dict", "put", "shop:cart", "apples", "3")
        self.grid.mcomp_as("shop", "region", "grow", "dict/shop:cart", "2MiB")  # writes the entry copy
        self.lose_directory_and_table()
        self.assertRegex(
            self.explanation(),
            "warning: node 0 cannot report its regions.*\nAfter 'empty', the regions of such a node lose their names",
        )
        self.assertRegex(
            self.recover("empty"), "node 0 could not report its regions.*lost their names.*1 region is suspect"
        )
        self.assertEqual({name: region["suspect"] for name, region in self.regions().items()}, {"dict/shop:cart": True})
        self.grid.mcomp("region", "trust", "dict/shop:cart")
        self.assertEqual(self.grid.mcomp_as("shop", "dict", "get", "shop:cart", "apples").stdout.strip(), b"3")
        self.assertEqual(self.grid.mcomp("read", address, 64 * KIB).stdout, self.marked("pay:plain", 64 * KIB))
        with self.grid.connect_as("root", DIRECTORY_NODE) as node:  # an operator may ask only for a node's own table
            self.assertEqual(node.call("list_regions")["status"], "PERMISSION_DENIED")

    def test_the_table_outlasts_restarts_and_crashes(self):
        self.open_grid()
        address = self.reuse_after_snapshot()
        self.lose(DIRECTORY_NODE)
        for number in (signal.SIGKILL, signal.SIGTERM, signal.SIGKILL):
            self.grid.kill(0, number)
            self.grid.start(0)
        self.assertEqual(self.recover(), "")
        self.assertEqual(
            {name: region["suspect"] for name, region in self.regions().items()},
            {"pay:new": False, "shop:stays": False, "shop:restored": False},
        )
        self.assertEqual(self.read("pay:new"), self.marked("pay:new", 64 * KIB))
        self.assert_denied("shop", "read", address, 8)

    def test_an_outdated_saved_table_is_ignored(self):
        self.open_grid()
        self.create("shop:first", 64 * KIB)
        stale = self.saved_table().read_bytes()
        self.reuse_after_snapshot()
        self.lose_directory_and_table(stale)
        self.assertIn("node 0 could not report its regions", self.recover())

    def test_without_a_table_the_regions_are_suspect(self):
        self.open_grid()
        address = self.reuse_after_snapshot()
        self.lose_directory_and_table()
        self.assertRegex(self.recover(), "node 0 could not report its regions.*2 regions are suspect")
        self.assertEqual(
            {name: region["suspect"] for name, region in self.regions().items()},
            {"shop:old": True, "shop:stays": True, "shop:restored": False},
        )
        self.assertIn("mcomp region trust NAME", self.grid.mcomp("region", "list").stderr.decode())
        self.assertIn("mcomp region trust shop:old", self.assert_denied("shop", "read", "shop:old", 8))
        self.assert_denied("shop", "read", address, 8)
        self.assertIn("ask an administrator", self.assert_denied("shop", "region", "trust", "shop:old"))
        self.assertRegex(
            self.grid.mcomp_as("shop", "region", "list").stdout.decode(), r"(?m)^shop:old .* SUSPECT .* none$"
        )
        self.assert_denied("shop", "region", "drop", "shop:old")
        self.assertEqual(self.read("shop:restored"), self.marked("shop:restored", 64 * KIB))

        self.assertEqual(
            json.loads(self.grid.mcomp("--json", "region", "trust", "shop:stays").stdout),
            {"trusted": "shop:stays", "was_suspect": True},
        )
        self.assertEqual(self.read("shop:stays"), self.marked("shop:stays", 64 * KIB))

        self.assertIn(
            "run 'mcomp region drop shop:old' first",
            self.assert_denied("root", "snapshot", "restore", "--yes", "newest", "shop:old"),
        )
        self.grid.mcomp("region", "drop", "shop:old")
        self.grid.mcomp("snapshot", "restore", "--yes", "newest", "shop:old")
        self.assertEqual(self.read("shop:old"), self.marked("shop:old", 64 * KIB))

    def test_empty_start_keeps_the_survivors_names_even_without_migration(self):
        self.open_grid(EmptyOnLoss, snapd=False, migration="off")
        self.create("pay:stays", 64 * KIB)
        self.create("pay:lost", 64 * KIB, DIRECTORY_NODE)
        self.lose(DIRECTORY_NODE)
        wait_until(lambda: "op=done" in self.grid.servers[DIRECTORY_NODE].log(), what="the recovery")
        self.assertEqual(set(self.regions()), {"pay:stays"})
        self.assertEqual(self.read("pay:stays"), self.marked("pay:stays", 64 * KIB))


class RestoreByName(RecoveryTestCase):
    def test_user_gets_its_dropped_structures_back(self):
        self.open_grid()
        self.grid.mcomp_as("shop", "dict", "put", "shop:cart", "apples", "3")
        self.grid.mcomp_as("shop", "log", "append", "shop:events", "opened")
        self.snapshot()
        for name in ("dict/shop:cart", "log/shop:events"):
            self.drop(name)
        self.create("pay:new", 64 * KIB)
        for name in ("dict/shop:cart", "log/shop:events"):
            self.grid.mcomp("snapshot", "restore", "--yes", "newest", name)
        self.assertEqual(self.grid.mcomp_as("shop", "dict", "get", "shop:cart", "apples").stdout.strip(), b"3")
        self.assertIn(b"opened", self.grid.mcomp_as("shop", "log", "read", "shop:events").stdout)
        self.assertEqual(self.read("pay:new"), self.marked("pay:new", 64 * KIB))

    def test_without_patterns_a_user_with_ranges_restores_into_them(self):
        self.grid = self.enterContext(
            NamesGrid(
                {"app": f'read = "all"  write = "{K}..{2 * K}"  snapshots = true'}, nodes=2, segment_size=K, snapd=True
            )
        )
        self.grid.mcomp_as("app", "dict", "put", "cart", "apples", "3")
        self.snapshot()
        self.grid.mcomp_as("app", "region", "drop", "dict/cart")
        self.grid.mcomp_as("app", "snapshot", "restore", "--yes", "newest", "dict/cart")
        self.assertEqual(self.grid.mcomp_as("app", "dict", "add", "cart", "pears", 2).stdout.strip(), b"2")
        self.assertEqual(self.grid.mcomp_as("app", "dict", "get", "cart", "apples").stdout.strip(), b"3")


class RestoreByAddress(RecoveryTestCase):
    def assert_refused(self, address, length, reason):
        self.assertIn(reason, self.assert_denied("root", "snapshot", "restore", "--yes", "newest", address, length))

    def test_range_is_refused_where_the_owner_has_changed(self):
        self.open_grid()
        grown, reused, stays, freed = (
            self.create(name, 64 * KIB) for name in ("shop:grows", "pay:old", "pay:stays", "pay:freed")
        )
        self.snapshot()
        self.drop("pay:old")
        self.grid.mcomp_as("shop", "region", "grow", "shop:grows", 96 * KIB)
        self.assertEqual(
            (grown + 64 * KIB, self.create("shop:new", 32 * KIB)),
            (reused, reused + 32 * KIB),
            "the memory is not reused",
        )
        self.drop("pay:freed")
        self.assert_refused(reused + 32 * KIB, 8, "overlaps region shop:new, which did not have those bytes")
        self.assert_refused(grown, 64 * KIB + 1, "overlaps region shop:grows, which did not have those bytes")
        self.assert_refused(freed, 8, "overlaps region pay:freed, which no longer has those bytes")
        self.assert_refused(2 * K - 8 * KIB, 4 * KIB, "includes the region directory")
        self.assertEqual(
            self.grid.mcomp("read", 0, K).stdout.count(MARKERS["pay"]), 64 * KIB // 8, "a refused restore has written"
        )

        for name, address in (("pay:stays", stays), ("shop:grows", grown)):
            self.grid.mcomp("write", address, "--text", "a mistake")
            self.grid.mcomp("snapshot", "restore", "--yes", "newest", address, 64 * KIB)
            self.assertEqual(self.read(name)[: 64 * KIB], self.marked(name, 64 * KIB))
        self.grid.mcomp("snapshot", "restore", "--yes", "newest", K // 2, 64 * KIB)


if __name__ == "__main__":
    case.main()
