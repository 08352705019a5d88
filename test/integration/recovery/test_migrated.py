#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Some nodes are recovered from a snapshot after dictionaries have grown, migrated or split. Only what was written to
these nodes since the snapshot is lost. test/unit/restore checks the same rules in many more histories."""

import itertools
import os
import random
import struct
import threading
import unittest
import zlib

from lib import case, growth, splitting, txn
from lib.grid import Grid
from lib.memory_loss import lose_memory
from lib.python_client import mcomp
from lib.snapshots import take
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import Connection

MIB = 1 << 20
K = 8 * MIB
F = 3
DIRECTORY_NODE = F - 1
ENTRY_BYTES, ENTRY_COPY_AT = 256, 1024
SEED = int(os.environ.get("MCOMP_TEST_SEED") or "1")
WAITS_FOR_A_TIMEOUT = unittest.skipIf(
    case.scale(10) < 10, "waits for a node's timeout of 20 s, so it runs only at full scale"
)


class RecoveryTestCase(unittest.TestCase):
    def open_grid(self, **options):
        self.grid = self.enterContext(Grid(nodes=F, segment_size=K, snapd=True, **options))
        self.client = self.enterContext(mcomp.Grid(self.grid.config, timeout=PATIENCE_S, strict_names=False))

    def snapshot(self):
        self.assertEqual(take(self.grid)["status"], "OK")

    def lose(self, *nodes):
        lose_memory(self.grid, *nodes)
        self.grid.start(*nodes)
        self.grid.start_snapd(*nodes)

    def recover(self):
        """Returns the command's messages."""
        done = self.grid.mcomp("recover", "--yes", "snapshot")
        self.assertIn(f"{self.grid.nodes} of {self.grid.nodes} nodes serve", done.stdout.decode())
        return done.stderr.decode()

    def fill(self, values, numbers):
        for key in (f"ballast-{number}" for number in numbers):
            values[key] = growth.ballast(key)

    def part(self, name):
        return self.client.region(name).info

    def move_to(self, name, node):
        """Makes a structure migrate to a node, by leaving it no other space to grow."""
        part = self.part(name)
        taken = []
        for other in set(range(self.grid.nodes)) - {node}:
            for length in (MIB, 1 << 16):
                try:
                    while True:
                        taken.append(self.client.create_region(f"obstacle-{len(taken)}", length, node=other).info.name)
                except mcomp.ResourceExhausted:
                    pass
        self.grid.mcomp("region", "grow", name, part.length + (1 << 18))
        for obstacle in taken:
            self.client.drop_region(obstacle)
        self.assertEqual(self.part(name).address // K, node)
        wait_until(
            lambda: not any(info.name.startswith("migration/") for info in self.client.regions()),
            what="the drop of the old region",
        )


class OneStructure(RecoveryTestCase):
    def test_dictionary_that_has_grown_in_place_opens_after_the_directory_is_recovered(self):
        self.open_grid(migration="off")
        self.client.create_region("dict/people", MIB, node=0, alignment=1 << 16)
        people = self.client.dict("people")
        self.fill(people, range(10))
        self.snapshot()
        self.fill(people, range(10, 700))
        self.assertGreater(self.part("dict/people").length, 2 * MIB)
        self.lose(DIRECTORY_NODE)
        self.assertEqual(self.recover(), "")
        self.assertEqual(self.grid.mcomp("dict", "get", "people", "ballast-699").returncode, 0)
        self.fill(people, range(700, 900))
        self.assertEqual(len(people), 900)

    def test_length_that_was_given_explicitly_survives_the_directory(self):
        self.open_grid(migration="off")
        self.client.create_region("dict/people", MIB, node=0, alignment=1 << 16)
        self.client.dict("people")["ana"] = 1
        self.snapshot()
        self.grid.mcomp("region", "grow", "dict/people", 5 * MIB)
        self.lose(DIRECTORY_NODE)
        self.assertEqual(self.recover(), "")
        self.assertEqual(self.part("dict/people").length, 5 * MIB)

    def test_queue_and_log_get_their_snapshot_data_where_they_are_now(self):
        self.open_grid()
        for name in ("jobs/mail", "log/events"):
            self.client.create_region(name, MIB, node=0, alignment=1 << 16)
        jobs, log = self.client.jobs("mail"), self.client.log("events")
        jobs.put("old")
        log.append("old")
        self.snapshot()
        for name in ("jobs/mail", "log/events"):
            self.move_to(name, 1)
        jobs.put("new")
        log.append("new")
        self.lose(1)
        self.assertEqual(self.recover(), "")
        self.assertEqual(self.grid.mcomp("jobs", "list", "mail").stdout.count(b"old"), 1)
        self.assertNotIn(b"new", self.grid.mcomp("jobs", "list", "mail").stdout)
        self.assertEqual(self.grid.mcomp("log", "read", "events").stdout.count(b"old"), 1)
        self.assertEqual(log.append("next"), 2)

    @WAITS_FOR_A_TIMEOUT
    def test_recovery_needs_the_directory(self):
        self.open_grid()
        self.client.dict("people")["ana"] = 1
        self.snapshot()
        self.client.create_region("change", 64, node=DIRECTORY_NODE)
        self.lose(0)
        self.grid.kill(DIRECTORY_NODE)
        done = self.grid.mcomp("--timeout", "5s", "recover", "--yes", "snapshot", check=False)
        self.assertIn(f"node {DIRECTORY_NODE} must serve its data, or be recovered too", done.stderr.decode())
        self.grid.restart(DIRECTORY_NODE)
        self.recover()
        self.assertEqual(self.client.dict("people")["ana"], 1)

    @WAITS_FOR_A_TIMEOUT
    def test_after_a_total_loss_nodes_continue_without_a_machine_that_stays_off(self):
        self.open_grid()
        self.client.create_region("dict/people", MIB, node=0, alignment=1 << 16)
        self.client.dict("people")["ana"] = 1
        self.snapshot()
        self.move_to("dict/people", 1)
        lose_memory(self.grid, *range(F))
        self.grid.start(0, 1)
        done = self.grid.mcomp("--timeout", "5s", "recover", "--yes", "snapshot")
        self.assertIn(f"warning: node {DIRECTORY_NODE} did not respond", done.stderr.decode())
        self.grid.start(DIRECTORY_NODE)
        self.assertEqual(self.client.dict("people")["ana"], 1)

    def test_automatic_recovery_follows_an_earlier_one(self):
        """Recovered nodes count as unchanged, although their directory names another address than the snapshot's."""
        self.open_grid()
        self.client.create_region("dict/people", MIB, node=0, alignment=1 << 16)
        self.client.dict("people")["ana"] = 1
        self.snapshot()
        self.move_to("dict/people", 1)
        self.lose(0, DIRECTORY_NODE)
        self.assertEqual(self.recover(), "")
        self.lose(1)
        self.assertEqual(self.client.dict("people")["ana"], 1)

    def check_cutover_in_doubt(self, lost, survivor, locked):
        """A survivor has voted on a transaction with the lost node, and keeps a line locked that the recovery has to
        read."""
        lose_memory(self.grid, lost)
        with Connection(self.grid.port(survivor)) as connection:
            session = txn.Session(connection)
            participants = sorted(
                [(survivor, session.id(1)), (lost, {"session": 0, "lane": 0, "generation": 1, "sequence": 1})],
                key=lambda one: one[0],
            )
            self.assertEqual(
                txn.said(session.prepare(1, participants, writes=[txn.write(locked, b"mcompold")])), "PREPARED"
            )
        self.grid.start(lost)
        self.grid.start_snapd(lost)
        self.assertEqual(self.recover(), "")

    def test_cutover_in_doubt_does_not_block_the_recovery(self):
        self.open_grid()
        self.client.create_region("dict/people", MIB, node=0, alignment=1 << 16)
        people = self.client.dict("people")
        people["ana"] = "old"
        self.snapshot()
        people["ana"] = "new"
        self.check_cutover_in_doubt(DIRECTORY_NODE, 0, self.part("dict/people").address)
        self.assertEqual(people["ana"], "new")
        self.client.create_region("change", 64, node=1).write(0, b"x")
        self.check_cutover_in_doubt(0, DIRECTORY_NODE, F * K - 4096)
        self.assertEqual(people["ana"], "old")

    def test_forged_entry_copy_is_ignored(self):
        self.open_grid(tls=True)
        self.grid.options['user "mallory"'] = f'read = "{K}..{K + 4 * MIB}"  write = "{K}..{K + 4 * MIB}"'
        self.grid.write_config()
        self.grid.stop()
        self.grid.start()
        for name, node in (("dict/payroll", DIRECTORY_NODE), ("dict/honest", 0)):
            self.client.create_region(name, MIB, node=node, alignment=1 << 16)
            self.client.dict(name[5:])["ana"] = "old"
        self.snapshot()
        self.move_to("dict/honest", 1)
        self.assertGreaterEqual(self.part("dict/honest").address, K + 4 * MIB)
        self.client.dict("honest")["ana"] = "new"
        payroll = self.part("dict/payroll")
        entry = bytearray(self.client.read(F * K - 4096 - (payroll.place + 1) * ENTRY_BYTES, ENTRY_BYTES))
        struct.pack_into("<Q", entry, 16, K)
        forgery = self.client.read(payroll.address, 64).ljust(ENTRY_COPY_AT, b"\0") + entry
        with Connection(
            self.grid.port(1), tls=True, environment=self.grid.authorities[self.grid.name].user("mallory").environment()
        ) as connection:
            self.assertEqual(connection.call("write", address=K, data=bytes(forgery))["status"], "OK")
        self.lose(DIRECTORY_NODE)
        self.assertRegex(self.recover(), "warning: .* claims to be dict/payroll, which is ignored")
        self.assertEqual(self.part("dict/payroll").address, payroll.address)
        self.assertEqual((self.client.dict("payroll")["ana"], self.client.dict("honest")["ana"]), ("old", "new"))


class SplitDictionary(RecoveryTestCase):
    COUNTERS = [f"counter-{number}" for number in range(64)]

    def setUp(self):
        self.rng = random.Random(SEED)
        self.open_grid()

    def subsets(self, count):
        """Returns sets of nodes to lose: all but the whole grid, or a sample that has sets with and without the
        directory's node."""
        nodes = range(self.grid.nodes)
        subsets = [subset for size in nodes[1:] for subset in itertools.combinations(nodes, size)]
        self.rng.shuffle(subsets)
        groups = [
            [subset for subset in subsets if (DIRECTORY_NODE in subset) == with_directory]
            for with_directory in (True, False)
        ]
        return [subset for pair in zip(*groups) for subset in pair][:count]

    def placement(self):
        """Returns a function that tells the node of a key."""
        parts = splitting.parts_of(self.grid, "values")
        return lambda key: [part for part in parts if part.hashes[0] <= zlib.crc32(key.encode())][-1].address // K

    def lose_at_a_known_placement(self, lost):
        """Kills the nodes, and returns the placement at that instant, or None if a part has moved just then."""
        cutovers = len(growth.cutovers(self.grid))
        wait_until(lambda: not splitting.is_migrating(self.grid), what="the end of the migrations")
        before = self.client.read(F * K - 4096, 40)
        node_of = self.placement()
        is_quiet = not splitting.is_migrating(self.grid) and before == self.client.read(F * K - 4096, 40)
        self.lose(*lost)
        return node_of if is_quiet and cutovers == len(growth.cutovers(self.grid)) else None

    def start_dictionary(self, keys):
        values = self.client.dict("values")
        values.update(dict.fromkeys(self.COUNTERS, "old"))
        self.fill(values, range(keys))
        self.snapshot()
        values.update(dict.fromkeys(self.COUNTERS, "new"))
        for node in range(self.grid.nodes):  # Otherwise the lost nodes might be recovered without a command.
            self.client.create_region(f"change-{node}", 64, node=node, exist_ok=True).fetch_add(0, 1)
        return values

    def check_contents(self, values, old_keys, all_keys, survives):
        """survives(key) is True or False, or None if it is unknown on which node the key was."""
        found = list(values.items())
        self.assertEqual(len(found), len(dict(found)))
        found = dict(found)
        expected = {key: ("old", "new") for key in self.COUNTERS}
        expected.update(
            {
                key: (growth.ballast(key) if number < old_keys else None, growth.ballast(key))
                for number in range(all_keys)
                for key in [f"ballast-{number}"]
            }
        )
        self.assertLessEqual(set(found), set(expected))
        for key, (old, new) in expected.items():
            self.assertTrue(
                found.get(key) in {True: [new], False: [old], None: [old, new]}[survives(key)],
                f"{key} is {str(found.get(key))[:20]}",
            )
        for key in self.COUNTERS:
            self.assertEqual(values[key], found[key])

    def test_any_subset_of_nodes_loses_only_its_writes_since_the_snapshot(self):
        """The first snapshot is older than the added node."""
        for number in range(case.scale(14, 4)):
            old_keys, all_keys = self.rng.randrange(0, 1000), 1600
            values = self.start_dictionary(old_keys)
            if number == 0:
                self.grid.add_node()
                subsets = self.subsets(14)
            self.fill(values, range(old_keys, all_keys))
            wait_until(
                lambda: any(part.address // K == F for part in splitting.parts_of(self.grid, "values")),
                what="a part on the added node",
            )
            lost = subsets[number]
            node_of = self.lose_at_a_known_placement(lost)
            print(f"lost={lost} placement={'known' if node_of else 'unknown'}", flush=True)
            with self.subTest(lost=lost):
                self.assertEqual(self.recover(), "")
                self.check_contents(
                    values,
                    old_keys,
                    all_keys,
                    lambda key, node_of=node_of, lost=lost: node_of and node_of(key) not in lost,
                )
                self.fill(values, range(all_keys - 100, all_keys + 100))
            self.client.drop_region("dict/values")

    def test_directory_that_starts_empty_names_the_surviving_parts(self):
        values = self.start_dictionary(1200)
        node_of = self.lose_at_a_known_placement([DIRECTORY_NODE])
        self.grid.mcomp("recover", "--yes", "empty")
        kept = [key for key in self.COUNTERS if values.get(key) == "new"]
        self.assertTrue(kept)
        if node_of:
            self.assertEqual(kept, [key for key in self.COUNTERS if node_of(key) != DIRECTORY_NODE])

    def test_nodes_are_lost_in_the_middle_of_migrations(self):
        self.grid.add_node()
        for lost in self.subsets(case.scale(14, 2)):
            values, keys = self.start_dictionary(300), 1200
            filler = threading.Thread(target=self.fill, args=(values, range(300, keys)))
            filler.start()
            wait_until(lambda filler=filler: not filler.is_alive() or splitting.is_migrating(self.grid))
            idle(self.rng.random() ** 2 / 50)
            self.lose(*lost)
            with self.subTest(lost=lost):
                self.assertEqual(self.recover(), "")
                filler.join()
                self.check_contents(values, 300, keys, lambda key: None)
            self.client.drop_region("dict/values")


if __name__ == "__main__":
    case.main()
