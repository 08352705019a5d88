#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Changes and locks by address are refused inside structures, and nowhere else."""

import contextlib
import os
import random
import subprocess
import sys
import unittest

from lib import case, releases
from lib.grid import Grid
from lib.names import NamesGrid
from lib.pairs import Pairs
from lib.python_client import mcomp
from lib.splitting import wait_for_migration_thread
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import Connection

KIB, MIB = 1 << 10, 1 << 20
SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
KINDS = {"dict": "dictionary", "jobs": "job queue", "log": "event log"}
RETRY_PAUSE_S = 0.25  # see src/server/migration/shared.c
VALUE = b"v" * 3000
RAW_CALLS = (
    lambda client, at: client.write(at, bytes(8)),
    lambda client, at: client.write_atomic(at, bytes(8)),
    lambda client, at: client.fetch_add(at, 0),
    lambda client, at: client.compare_and_swap(at, 0, 0),
    lambda client, at: client.multi(writes=[(at, bytes(8))]),
    lambda client, at: client.transaction().read(0, 1).read(client.size - 1, 1).add(at, 0).commit(),
    lambda client, at: client.lock_at(at, timeout=PATIENCE_S).release(),
)


class ProtectionTestCase(unittest.TestCase):
    def start(self, kind=Grid, **options):
        defaults = {"nodes": 2, "segment_size": 16 * MIB, "migration": "full"}
        self.grid = self.enterContext(kind(**{**defaults, **options}))
        self.client = self.connect()
        self.random = random.Random(SEED)

    def connect(self, **options):
        return self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, **options))

    def info(self, name):
        return self.client.region(name).info

    def create_structures(self):
        self.values = self.client.dict("values")
        self.values["kept"] = 1
        self.client.jobs("mails").put("mail")
        self.client.log("events", size=MIB).append("event")

    def fill(self, mib):
        for first in range(0, mib * MIB // len(VALUE), 50):
            self.values.put_many({f"key:{first + i}": VALUE for i in range(50)})

    def wait_for_growth(self):
        """Puts queue growth in the background, which shows in the directory only once it has started."""

        def is_unchanged():
            before = self.client.regions()
            idle(RETRY_PAUSE_S)  # The thread ignores a repeated demand for that long.
            for node in range(self.grid.nodes):
                wait_for_migration_thread(self.grid, node)
            return self.client.regions() == before

        wait_until(is_unchanged, what="the dictionary to stop growing")

    def sample_words(self, address, length):
        return address, address + length - 8, address + 8 * self.random.randrange(length // 8)

    def assert_refused(self, address, length, text):
        for at in self.sample_words(address, length):
            for call in self.random.sample(RAW_CALLS, 3):
                with self.assertRaisesRegex(mcomp.FailedPrecondition, f"address {at:#x} is inside the {text}"):
                    call(self.client, at)

    def assert_allowed(self, address, length):
        for at in self.sample_words(address, length):
            for call in self.random.sample(RAW_CALLS[:-1], 3):
                call(self.client, at)

    def check_all_memory(self):
        """Aims raw calls at each structure, plain region and gap. Opens no structure, which would tell the node of it."""
        wait_until(lambda: b"migration/" not in self.grid.mcomp("region", "list").stdout)
        end, directory = 0, self.client.size - 256 * KIB
        for info in sorted(self.client.regions(), key=lambda info: info.address):
            if info.address > end:
                self.assert_allowed(end, info.address - end)
            if kind := KINDS.get(info.name.split("/")[0].split("-")[0]):
                self.assert_refused(info.address, info.length, kind)
            else:
                self.assert_allowed(info.address, info.length)
            end = info.address + info.length
        if directory > end:
            self.assert_allowed(end, directory - end)
        self.assert_refused(directory, 256 * KIB, "region directory")


class Lifetime(ProtectionTestCase):
    def test_growth_moves_shrinking_and_restores(self):
        self.start(snapd=True, server="shrink_after = 0")
        self.create_structures()
        self.client.create_region("plain", 100 * KIB)
        self.check_all_memory()
        for mib in 2, 5, 16:
            self.fill(mib)
            self.wait_for_growth()
            self.check_all_memory()
        logs = "".join(server.log() for server in self.grid.servers.values())
        self.assertRegex(logs, "has moved to")
        self.assertRegex(logs, "was split")
        self.grid.mcomp("snapshot", "now")

        self.values.clear()
        self.grid.mcomp("region", "shrink")
        self.assertLess(self.info("dict/values").length, 2 * MIB)
        self.client.create_region("reused", 4 * MIB)
        self.check_all_memory()
        self.client.drop_region("jobs/mails")
        self.check_all_memory()

        self.grid.mcomp("snapshot", "restore", "--yes", "newest")
        self.check_all_memory()
        for node in range(2):
            self.grid.kill(node)
        self.grid.start(0, 1)
        self.check_all_memory()
        self.assertEqual(self.client.dict("values")["kept"], 1)

    def test_growth_by_command(self):
        self.start(nodes=1)
        self.client.dict("values", size=MIB)["kept"] = 1
        self.check_all_memory()
        self.grid.mcomp("region", "grow", "dict/values", "3MiB")
        self.check_all_memory()

    def test_failover(self):
        self.start(kind=Pairs, nodes=3, segment_size=8 * MIB)
        self.grid.wait_for_copies()
        self.create_structures()
        self.fill(2)
        node = self.info("dict/values").address // (8 * MIB)
        self.grid.wait_for_copies(node)  # a slow backup may have been left behind
        self.grid.kill(node)
        wait_until(lambda: self.grid.serves(node, second=True))
        self.check_all_memory()
        self.assertEqual(self.values["kept"], 1)

    def test_unaligned_segments(self):
        self.start(segment_size=8 * MIB + 12 * KIB)
        self.client.dict("values", nodes="all")["kept"] = 1
        self.client.create_region("plain", 4 * KIB, node=1)
        self.check_all_memory()
        self.grid.kill(1)
        self.grid.start(1)
        self.check_all_memory()


class DeliberateUses(ProtectionTestCase):
    def setUp(self):
        self.start(nodes=1, snapd=True, server="max_connections = 24")
        self.create_structures()
        self.region = self.info("dict/values")

    def test_commands_need_force(self):
        at, file = str(self.region.address + self.region.length - 8), self.grid.path("word")
        with open(file, "wb") as word:
            word.write(bytes(8))
        for command, *arguments in (
            ("write", at, "--hex", "00"),
            ("add", at, "0"),
            ("cas", at, "0", "0"),
            ("txn", f"write {at} 00"),
            ("load", file, at),
            ("bench", "--op", "add", "--address", at, "--span", "8", "--seconds", "0.05"),
        ):
            with self.subTest(command):
                refused = self.grid.mcomp(command, *arguments, check=False)
                self.assertEqual(refused.returncode, 1)
                self.assertRegex((refused.stdout + refused.stderr).decode(), "dictionary dict/values at .*--force")
                self.grid.mcomp(command, "--force", *arguments)

    def test_by_name_and_with_the_option(self):
        saved = self.client.read(self.region.address, self.region.length)
        self.values["kept"] = 2
        self.client.region("dict/values").write(0, saved)
        self.assertEqual(self.values["kept"], 1)
        self.values["kept"] = 2
        unprotected = self.connect(protect_structures=False, strict_names=False)
        unprotected.write(self.region.address, saved)
        self.assertEqual(self.values["kept"], 1)
        for take, where in (unprotected.lock_at, self.region.address + 8), (unprotected.lock, "dict/values+8"):
            with self.assertRaisesRegex(mcomp.FailedPrecondition, "give the lock a name"):
                take(where)
        self.client.lock_at(self.client.create_region("words", 64).address(8)).release()
        self.client.lock("order:8").release()

    def test_copy_is_plain_data(self):
        copy = self.connect(strict_names=False).create_region("log/copy", self.region.length, alignment=64 * KIB).info
        self.client.write(copy.address, self.client.read(self.region.address, self.region.length))
        self.grid.kill(0)
        self.grid.start(0)
        self.assert_allowed(copy.address + 8 * KIB, 8 * KIB)

    def test_load_of_a_whole_grid(self):
        self.grid.mcomp("save", "0", "all", self.grid.path("all"))
        self.client.drop_region("dict/values")
        self.check_all_memory()
        self.grid.mcomp("load", self.grid.path("all"), "0")
        self.check_all_memory()
        self.assertEqual(self.client.dict("values")["kept"], 1)

    def test_partial_restores(self):
        self.grid.mcomp("snapshot", "now")
        self.values["kept"] = 2
        self.client.drop_region("jobs/mails")
        self.client.drop_region("log/events")
        for name in "dict/values", "jobs/mails", "log/events":
            self.grid.mcomp("snapshot", "restore", "--yes", "newest", name)
        self.check_all_memory()
        self.assertEqual(self.client.dict("values")["kept"], 1)

    def test_drop_by_a_released_client(self):
        program = "import mcomp, sys; mcomp.Grid(sys.argv[1], timeout=240).drop_region('dict/values')"
        environment = {
            **os.environ,
            "PYTHONPATH": f"{releases.sources(releases.COMMITS[releases.LAST])}/clients/python",
        }
        subprocess.run([sys.executable, "-c", program, self.grid.config], env=environment, check=True)
        self.assertEqual(self.client.read(self.region.address, 64), bytes(64))
        self.check_all_memory()

    def test_drop_by_the_client_of_a_node_without_free_connections(self):
        with contextlib.suppress(Exception):
            for _ in range(24):
                self.enterContext(Connection(self.grid.port()))
        self.client.drop_region("dict/values")
        self.assertEqual(self.client.read(self.region.address, 64), bytes(64))


class Settings(ProtectionTestCase):
    def test_the_retired_setting_does_not_turn_it_off(self):
        self.start(nodes=1, settings="protect_structures = false")
        self.create_structures()
        self.check_all_memory()

    def test_rights_come_first(self):
        self.start(
            kind=NamesGrid, nodes=1, users={user: f'names = "{user}:*" quota = "all"' for user in ("shop", "blog")}
        )
        with self.grid.acting_as("shop"):
            shop = self.connect()
            shop.dict("shop:carts")["ana"] = 1
            address = self.info("dict/shop:carts").address
            with self.assertRaisesRegex(mcomp.FailedPrecondition, "dict/shop:carts"):
                shop.write(address, b"hello")
        with self.grid.acting_as("blog"), self.assertRaises(mcomp.PermissionDenied) as refusal:
            self.connect().write(address, b"hello")
        self.assertNotIn("carts", str(refusal.exception))


if __name__ == "__main__":
    case.main()
