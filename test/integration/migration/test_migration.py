#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The rules of migration, one at a time, at the level of the protocol."""

import json
import os
import signal
import struct
import unittest

from lib import case, txn, wire
from lib.grid import Grid
from lib.names import RELOADED
from lib.python_client import mcomp
from lib.relay import Relay
from lib.snapshots import crc32c, directory, files, take
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S, idle, wait_until

KIB, MIB = 1 << 10, 1 << 20
SIZE = 16 * MIB
COMMITTED, PREPARED, ABORTED, BUSY, FULL = 1, 2, 3, 1, 4
SEAL_AT, ENTRY_COPY_AT = 56, 1024
ENTRY_BYTES, STATE_AT, DROPPED = 256, 8, 2  # in the region directory
INT64, FLOAT32, ASSIGN = 1, 1, 3  # in TableFormat and TableChange
LOOK_AGAIN = ("NOT_FOUND", "ABORTED")
VALUE = {"data": bytes(range(250)) * 12}
UNSPLIT = "dict/" + "d" * 58  # its name is too long for further parts, so it can only migrate
LONG_VALUE = {"data": bytes(range(250)) * 80}


class MigrationTestCase(unittest.TestCase):
    """Structures start on node 0. The directory is on the last node."""

    def start(self, nodes=3, size=SIZE, **options):
        self.size = size
        self.grid = self.enterContext(Grid(nodes=nodes, segment_size=size, **options))
        self.connections = {}

    def connect(self, node):
        return self.enterContext(wire.Connection(self.grid.port(node), tls=self.grid.tls))

    def call(self, node, operation, **fields):
        if node not in self.connections:
            self.connections[node] = self.connect(node)
        return self.connections[node].call(operation, **fields)

    def status(self, node=0):
        return self.call(node, "status")["node_status"]

    def regions(self):
        return {
            region["name"]: region
            for region in json.loads(self.grid.mcomp("region", "list", "--json").stdout)["regions"]
        }

    def open(self, name, **options):
        """Returns the Part of a structure. It may be migrating just now, because of earlier puts."""

        def try_open():
            region = self.regions()[name]
            part = {"address": region["address"], "length": region["length"]}
            response = self.call(part["address"] // self.size, "open_part", part=part, **options)
            self.assertIn(response["status"], ("OK", *LOOK_AGAIN), response)
            return response["status"] == "OK" and {**part, "id": response["open_part"]["id"]}

        return wait_until(try_open, what=f"{name} to open")

    def create(self, name, length=MIB, blocked=True):
        """Creates a structure on node 0. If it is blocked, it cannot grow in place."""
        self.grid.mcomp("region", "create", name, str(length), "--node", "0", "--align", "64KiB")
        part = self.open(name, **{name.split("/")[0]: {}})
        if blocked:
            self.grid.mcomp("region", "create", f"behind-{name[:20]}", "64", "--at", str(part["address"] + length))
        return part

    def fill_node(self, node, start):
        """Occupies a node from this offset on."""
        end = self.size - (256 * KIB if node == self.grid.nodes - 1 else 0)
        self.grid.mcomp("region", "create", f"filler-{node}", str(end - start), "--at", str(node * self.size + start))

    def step(self, part, kind, **fields):
        return self.call(part["address"] // self.size, "execute_steps", items={"steps": [{"part": part, kind: fields}]})

    def put(self, name, part, key, value=VALUE, **fields):
        """Puts a key as a client would, and returns the current Part, or None if the dictionary is full."""
        while True:
            response = self.step(part, "dict_put", key=key, value=value, **fields)
            if txn.said(response) == "COMMITTED":
                return part
            self.assertTrue(response["status"] == "NOT_FOUND" or response["transaction"]["refusal"] == FULL, response)
            before, part = part, self.open(name)
            if part == before:
                return None

    def put_keys(self, name, part, numbers, **options):
        for number in numbers:
            part = self.put(name, part, b"%d" % number, **options)
            self.assertIsNotNone(part, number)
        return part

    def fill(self, name, part):
        """Puts keys until the dictionary is full, and returns their number."""
        count = 0
        while part := self.put(name, part, b"%d" % count):
            count += 1
        return count

    def scan(self, name, part, cursor=0, pages=None):
        """Returns the keys and the next cursor. Follows a migration, as a client would."""
        keys = []
        while pages != 0:
            response = self.call(part["address"] // self.size, "dict_scan", part=part, **{"from": cursor})
            if response["status"] != "OK":
                before, part = part, self.open(name)
                self.assertNotEqual(part, before, response)
                continue
            page = response["dict_scan"]
            keys += [entry["key"] for entry in page["entries"]]
            cursor = page["next"]
            pages = 0 if not cursor else pages and pages - 1
        return keys, cursor

    def assert_keys(self, name, numbers):
        self.assertEqual(sorted(self.scan(name, self.open(name))[0]), sorted(b"%d" % number for number in numbers))

    def read(self, address, length):
        return self.call(address // self.size, "read", address=address, length=length)["read"]["data"]

    def prepare_in_doubt(self, operation, items):
        """Prepares a transaction on node 0 that stays undecided, because node 1 is suspended. Returns the function that
        ends it."""
        session = txn.Session(self.connect(0))
        self.grid.servers[1].kill(signal.SIGSTOP)
        self.addCleanup(self.grid.servers[1].kill, signal.SIGCONT)
        fields = session.prepare_fields(1, [(0, session.id(1)), (1, session.id(1))], **items)
        self.assertEqual(txn.said(session.connection.call(operation, **fields)), "PREPARED")
        return lambda: self.assertEqual(txn.said(session.decide(1, True)), "COMMITTED")

    def start_stalled_migration(self, part):
        """Starts a migration that cannot end while a transaction has read one block. Returns the connection that waits
        for it, and the function that ends the transaction."""
        decide = self.prepare_in_doubt("prepare_steps", {"steps": [{"part": part, "dict_check": {"key": b"absent"}}]})
        waiting = self.connect(0)
        waiting.send("open_part", part={**part, "id": 0}, min_bytes=2 * part["length"])
        wait_until(lambda: self.status()["migration"]["sealed_ns_max"], what="the end of the first seal")
        return waiting, decide

    def put_where_possible(self, part, numbers):
        """Puts keys, and returns the numbers of those that were not in the block that a transaction has locked."""
        session, stored = txn.Session(self.connect(0)), []
        for sequence, number in enumerate(numbers, 1):
            items = {"steps": [{"part": part, "dict_put": {"key": b"%d" % number, "value": VALUE}}]}
            response = session.connection.call("execute_steps", 300, id=session.id(sequence), items=items)
            stored += [number] if txn.said(response) == "COMMITTED" else []
        return stored

    def wait_for_clean_up(self):
        wait_until(lambda: "migration/0" not in self.regions(), what="the drop of the migration's region")


class Seal(MigrationTestCase):
    def test_nothing_is_stored_into_a_sealed_part(self):
        self.start(nodes=2, migration="off")
        parts = {kind: {"address": i * MIB, "length": MIB} for i, kind in enumerate(("dict", "jobs", "log"))}
        for kind, part in parts.items():
            part["id"] = self.call(0, "open_part", part=part, **{kind: {}})["open_part"]["id"]
        table = parts["table"] = {"address": 3 * MIB, "length": MIB}
        options = {"format": {"width": 1, "id_type": INT64, "weight_type": FLOAT32}}
        table["id"] = self.call(0, "open_part", part=table, table=options)["open_part"]["id"]
        steps = [
            ("dict", "dict_put", {"key": b"a", "value": LONG_VALUE}),
            ("dict", "dict_put", {"key": b"b", "value": VALUE}),
            ("dict", "dict_add", {"key": b"c", "integer": 1}),
            ("dict", "dict_put", {"key": b"d", "value": VALUE, "expire_ms": 10**7}),
            ("dict", "dict_allow_strict", {"key": b"e", "count": 1, "limit": 5, "period_ms": 1000}),
            ("dict", "dict_remove", {"key": b"z"}),
            ("jobs", "job_put", {"value": VALUE}),
            ("jobs", "job_put", {"value": LONG_VALUE}),
            ("jobs", "job_take", {}),
            ("log", "log_append", {"value": VALUE}),
        ]
        self.step(parts["dict"], "dict_put", key=b"z", value=LONG_VALUE)
        self.step(parts["jobs"], "job_put", value=LONG_VALUE)
        # No thread owns these seals, so the first writer removes them. A transaction that has read them delays that.
        for part in parts.values():
            self.call(0, "write", address=part["address"] + SEAL_AT, data=b"foreign!")
        before = self.read(0, 4 * MIB)
        decide = self.prepare_in_doubt(
            "prepare", {"reads": [txn.read(part["address"] + SEAL_AT) for part in parts.values()]}
        )
        writers, session = self.connect(0), txn.Session(self.connect(0))
        for kind, step, fields in steps:
            writers.send("execute_steps", items={"steps": [{"part": parts[kind], step: fields}]})
        ids = {"parts": [table], "counts": [1], "ids": bytes(8)}
        writers.send("table_step", change={"ids": ids, "operation": ASSIGN, "values": struct.pack("<f", 1)})
        add = {"part": parts["dict"], "dict_add": {"key": b"f", "integer": 1}}
        writers.send("execute_steps", items={"steps": [add, add]})
        prepared = session.connection.call(
            "prepare_steps", **session.prepare_fields(1, [(0, session.id(1)), (1, session.id(1))], steps=[add])
        )
        self.assertEqual(txn.said(prepared), "ABORTED BUSY")
        session.connection.send("execute_steps", id=session.id(2), items={"steps": [add]})  # the fast path
        wait_until(
            lambda: self.status()["jobs_waiting"] == len(steps) + 3 or self.read(0, 4 * MIB) != before,
            what="all writers to wait",
        )
        idle(0.1)
        self.assertTrue(self.read(0, 4 * MIB) == before, "a step has passed the seal")
        self.assertEqual(
            self.call(0, "dict_get", part=parts["dict"], key=b"z")["dict_get"]["entry"]["value"], LONG_VALUE
        )
        decide()
        self.assertEqual(
            {txn.said(writers.receive()) for _ in range(len(steps) + 2)} | {txn.said(session.connection.receive())},
            {"COMMITTED"},
        )

    def test_the_cutover_waits_for_a_prepared_transaction_and_has_later_writes(self):
        self.start()
        part = self.put_keys("dict/d", self.create("dict/d"), range(50))
        waiting, decide = self.start_stalled_migration(part)
        stored = self.put_where_possible(part, range(50, 60))
        migration = self.status()["migration"]
        self.assertEqual((migration["region"], migration["target_node"], migration["completed"]), ("dict/d", 0, 0))
        self.assertGreaterEqual(migration["total_bytes"], migration["copied_bytes"])
        self.assertGreater(migration["copied_bytes"], 0)
        decide()
        self.assertIn(waiting.receive()["status"], LOOK_AGAIN)
        self.assert_keys("dict/d", [*range(50), *stored])
        wait_until(lambda: "op=cutover region=dict/d" in self.grid.servers[0].log(), what="the log line")

    def test_a_stalled_cutover_blocks_no_writer_and_loses_no_write(self):
        # Otherwise the thread reads the directory from the memory of the suspended node.
        self.start(environment={"MCOMP_LOCAL": "no"})
        part = self.put_keys("dict/d", self.create("dict/d"), range(50))
        waiting, decide = self.start_stalled_migration(part)
        self.grid.servers[2].kill(signal.SIGSTOP)
        self.addCleanup(self.grid.servers[2].kill, signal.SIGCONT)
        decide()
        idle(0.5)  # The thread has copied everything, and waits for the directory.
        self.put_keys("dict/d", part, range(50, 60))
        self.grid.servers[2].kill(signal.SIGCONT)
        self.assertIn(waiting.receive()["status"], LOOK_AGAIN)
        self.assert_keys("dict/d", range(60))


class Interruptions(MigrationTestCase):
    def test_a_killed_source_drops_its_target(self):
        self.start()
        self.start_stalled_migration(self.put_keys("dict/d", self.create("dict/d"), range(50)))
        target = self.regions()["migration/0"]
        self.grid.kill(0)
        self.grid.servers[1].kill(signal.SIGCONT)
        self.grid.start(0)
        self.connections = {}
        self.wait_for_clean_up()
        wait_until(lambda: not any(self.read(target["address"], target["length"])), what="zeros in the target")
        self.put_keys("dict/d", self.open("dict/d"), range(50, 60))
        self.assert_keys("dict/d", range(60))

    def test_a_killed_target_does_not_keep_a_part_from_other_nodes(self):
        self.start(nodes=4)
        part = self.put_keys("dict/d", self.create("dict/d"), range(50))
        self.fill_node(0, 2 * MIB)
        self.fill_node(1, 0)
        self.fill_node(3, 0)  # Otherwise the thread would choose it at once if node 2 is slow to respond.
        _, decide = self.start_stalled_migration(part)
        self.grid.mcomp("region", "drop", "filler-3")
        self.grid.kill(2)
        stored = []
        wait_until(
            lambda: stored.extend(self.put_where_possible(part, range(50, 60))) or stored,
            what="a change that the thread must copy",
        )
        decide()
        wait_until(lambda: "has moved to 2 MiB on node 3" in self.grid.servers[0].log(), what="the cutover")
        self.assertGreater(self.status()["migration"]["failed"], 0)  # On a slow machine, timeouts add to it.
        self.grid.servers[1].kill(signal.SIGCONT)
        self.grid.start(2)
        self.assert_keys("dict/d", [*range(50), *stored])
        wait_until(lambda: not any(self.read(2 * self.size, 64 * KIB)), what="zeros in the first target")

    def test_a_dropped_target_is_not_cut_over_to(self):
        self.start()
        waiting, decide = self.start_stalled_migration(self.put_keys("dict/d", self.create("dict/d"), range(50)))
        self.grid.mcomp("region", "drop", "migration/0")
        decide()
        self.assertIn(waiting.receive()["status"], LOOK_AGAIN)
        self.assertEqual(wait_until(lambda: self.status()["migration"]["completed"], what="the second migration"), 1)
        self.assertGreater(self.status()["migration"]["failed"], 0)
        self.assert_keys("dict/d", range(50))

    def test_a_restore_takes_a_migration_back(self):
        self.start(snapd=True)
        old = self.put_keys(UNSPLIT, self.create(UNSPLIT), range(50))
        take(self.grid)
        file = os.path.join(directory(self.grid), files(directory(self.grid))[0][0])
        new = self.put_keys(UNSPLIT, old, range(50, 500))
        self.assertNotEqual(new["address"], old["address"])
        self.wait_for_clean_up()
        self.grid.mcomp("snapshot", "restore", "--yes", file)
        self.assertEqual(self.step(new, "dict_remove", key=b"0")["status"], "NOT_FOUND")
        self.assert_keys(UNSPLIT, range(50))
        self.put_keys(UNSPLIT, old, range(50, 500))
        self.assert_keys(UNSPLIT, range(500))

    def test_a_refusal_does_not_outlast_a_restore(self):
        """The node remembers a refusal for a second, which is enough for a restore."""
        self.start(nodes=1, size=4 * MIB, snapd=True)
        part = self.create("dict/d")
        self.fill_node(0, 2 * MIB - 1)
        count = self.fill("dict/d", part)
        self.grid.stop()  # so that no earlier put makes it grow
        self.grid.start()
        self.connections = {}
        self.grid.mcomp("region", "drop", "filler-0")
        file = os.path.join(directory(self.grid), take(self.grid)["take_snapshot"]["file"])
        self.fill_node(0, 2 * MIB - 1)
        self.assertIsNone(self.put("dict/d", part, b"%d" % count))
        self.grid.mcomp("snapshot", "restore", "--yes", file)
        self.put_keys("dict/d", part, [count])

    def test_a_restore_in_the_middle_ends_the_migration(self):
        # The thread must wait for the directory's server.
        self.start(nodes=4, size=4 * MIB, environment={"MCOMP_LOCAL": "no"})
        part = self.put_keys("dict/d", self.create("dict/d"), range(50))
        self.fill_node(0, 2 * MIB)
        self.fill_node(1, 0)
        image = bytearray(self.read(0, MIB))
        waiting, decide = self.start_stalled_migration(self.put_keys("dict/d", part, range(50, 60)))
        self.grid.servers[3].kill(signal.SIGSTOP)
        self.addCleanup(self.grid.servers[3].kill, signal.SIGCONT)
        decide()
        idle(0.5)  # The thread has copied all 60 keys to node 2, and waits for the directory.
        # The cutover finds the header that it expects, with the seal, in front of other data.
        image[: SEAL_AT + 8] = self.read(0, SEAL_AT + 8)
        self.restore_node_0(bytes(image))
        self.grid.servers[1].kill(signal.SIGCONT)
        self.grid.servers[3].kill(signal.SIGCONT)
        waiting.receive()
        wait_until(lambda: not self.status()["migration"]["region"], what="the end of the migration")
        self.wait_for_clean_up()
        self.assert_keys("dict/d", range(50))
        self.put_keys("dict/d", self.open("dict/d"), range(50, 500))
        self.assert_keys("dict/d", range(500))

    def restore_node_0(self, data):
        """Replaces the node's memory with the data, followed by zeros."""
        fields = {"address": 0, "zeros": self.size - len(data), "data": data}
        checksum = crc32c(struct.pack("<QQ", fields["address"], fields["zeros"]) + data)
        for operation, more in (
            ("restore_begin", {}),
            ("restore_data", {**fields, "crc32c": checksum}),
            ("restore_end", {"phase": 1}),
            ("restore_end", {"phase": 2}),
        ):
            response = self.call(0, operation, restore_id=7, **more)
            self.assertEqual(response["status"], "OK", response)


class SlowNode(unittest.TestCase):
    def test_a_node_that_always_responds_late_becomes_a_target(self):
        def delay_probes(body):
            if any(wire.SCHEMA["Request"][number][0] == "status" for number, _, _ in wire.fields_of(body)):
                idle(0.3)
            return body

        with Grid(nodes=2, segment_size=4 * MIB, tls=False) as grid:
            client = self.enterContext(mcomp.Grid(grid.config, timeout=PATIENCE_S, strict_names=False))
            client.create_region("dict/values", 256 * KIB, node=1, alignment=64 * KIB)
            client.create_region("ballast", 3 * MIB + 384 * KIB, node=1)
            with Relay(grid, delay_probes):
                grid.kill(1, signal.SIGTERM)
                grid.start(1)
                values = client.dict("values")
                for key in range(100):
                    values[str(key)] = VALUE["data"]
                self.assertEqual(len(values), 100)
            self.assertIn("on node 0", grid.servers[1].log())
            client.close()


class Following(MigrationTestCase):
    def test_the_old_address_never_leads_to_other_data(self):
        self.start()
        old, session = self.create("dict/d"), txn.Session(self.connect(0))
        add = {"id": session.id(1), "items": {"steps": [{"part": old, "dict_add": {"key": b"n", "integer": 1}}]}}
        first = session.connection.call("execute_steps", **add)["transaction"]
        self.fill_node(0, 2 * MIB)
        self.grid.mcomp("region", "grow", "dict/d", "2MiB")
        self.wait_for_clean_up()
        new = self.open("dict/d")
        self.assertEqual((new["id"], new["length"]), (old["id"], 2 * MIB))
        self.assertGreaterEqual(new["address"], SIZE)
        self.assertIn(b"dict/d\0", self.read(new["address"] + ENTRY_COPY_AT, 256))
        wait_until(lambda: not any(self.read(old["address"], MIB)), what="zeros in the old region")
        for header in (bytes(64), b"other data" * 6, b"mcompold" + bytes(56)):
            self.call(0, "write", address=old["address"], data=header)
            self.assertEqual(self.call(0, "dict_get", part=old, key=b"n")["status"], "NOT_FOUND")
            self.assertEqual(self.step(old, "dict_add", key=b"n", integer=1)["status"], "NOT_FOUND")
            self.assertEqual(session.connection.call("execute_steps", **add)["transaction"], first)
        # on the tombstone
        self.assertEqual(self.call(0, "open_part", part={**old, "id": 0}, dict={})["status"], "ABORTED")
        self.assertEqual(
            self.step(new, "dict_add", key=b"n", integer=0)["transaction"]["steps"][0]["sum"], {"integer": 1}
        )

    def test_waiting_readers_and_workers_are_woken(self):
        self.start()
        log, jobs, waiting = self.create("log/l"), self.create("jobs/q"), self.connect(0)
        waiting.send("log_read", part=log, wait_ms=60000)
        for _ in range(3):
            waiting.send("execute_steps", items={"steps": [{"part": jobs, "job_take": {}}]}, wait_ms=60000)
        waiting.send("job_wait", part=jobs, wait_ms=60000)
        self.assertEqual(waiting.call("status")["status"], "OK")
        self.grid.mcomp("region", "grow", "log/l", "2MiB")
        self.grid.mcomp("region", "grow", "jobs/q", "2MiB")
        # A request whose wait had run out would get NOT_FOUND too, but it would be late.
        waiting.socket.settimeout(45)
        self.assertEqual([waiting.receive()["status"] for _ in range(5)], ["NOT_FOUND"] * 5)

    def test_a_scan_continues_after_the_slot_table_has_grown(self):
        self.start(nodes=1, size=96 * MIB)
        parts = {name: self.create(name, 2 * MIB) for name in ("dict/short", "dict/long")}
        for name, value in (("dict/short", VALUE), ("dict/long", {"data": bytes(4500)})):
            old = self.put_keys(name, parts[name], range(200), value=value)
            keys, cursor = self.scan(name, old, pages=3)
            self.grid.mcomp("region", "grow", name, "40MiB")
            new = self.open(name)
            self.assertGreater(int.from_bytes(self.read(new["address"] + 36, 4), "little"), 8192)
            self.assertEqual(
                sorted(keys + self.scan(name, new, cursor)[0]), sorted(b"%d" % number for number in range(200))
            )
            self.put_keys(name, new, range(200, 600), value=value)
            self.assert_keys(name, range(600))
            self.assertEqual(self.call(0, "dict_get", part=new, key=b"7")["dict_get"]["entry"]["value"], value)

    def test_a_queue_keeps_its_order_after_the_slot_table_has_grown(self):
        self.start(nodes=1, size=48 * MIB)
        old = self.create("jobs/q", 2 * MIB)
        for _ in range(200):
            self.step(old, "job_put", value=VALUE)
        self.grid.mcomp("region", "grow", "jobs/q", "40MiB")
        new = self.open("jobs/q")
        taken = [self.step(new, "job_take", lease_ms=10**7)["transaction"]["steps"][0]["jobs"][0] for _ in range(200)]
        self.assertEqual([job["number"] for job in taken], list(range(1, 201)))
        self.assertEqual(
            {txn.said(self.step(new, "job_done", number=job["number"], token=job["token"])) for job in taken},
            {"COMMITTED"},
        )

    def test_a_queue_grows_for_error_texts_and_keeps_its_keys(self):
        """The texts fill the queue, before and after a migration that doubles its slots."""
        self.start(nodes=1, size=48 * MIB)
        self.grid.mcomp("region", "create", "jobs/q", "320KiB", "--align", "64KiB")
        part, error = self.open("jobs/q", jobs={"attempts": 1}), b"e" * 1000

        def commit(kind, **fields):
            nonlocal part
            while (response := self.step(part, kind, **fields))["status"] in LOOK_AGAIN or (
                kind == "job_put_unique" and txn.said(response) == "ABORTED"
            ):
                part = self.open("jobs/q")
            self.assertEqual(txn.said(response), "COMMITTED")
            return response["transaction"]["steps"][0]

        for number in range(600):
            commit("job_put_unique", key=b"%d" % number, value={"integer": number})
        for number in range(600):
            if number == 400:
                self.grid.mcomp("region", "create", "obstacle", "64", "--at", str(6 * MIB))
                self.grid.mcomp("region", "grow", "jobs/q", "40MiB")
            job = commit("job_take", lease_ms=10**7)["jobs"][0]
            commit("job_retry", number=job["number"], token=job["token"], error=error)
        self.assertGreater(int.from_bytes(self.read(part["address"] + 36, 4), "little"), 8192)
        jobs = [self.call(0, "job_get", part=part, key=b"%d" % number)["job_get"]["job"] for number in range(600)]
        self.assertEqual(
            [(job["value"]["integer"], len(job["error"])) for job in jobs],
            [(number, len(error)) for number in range(600)],
        )


class Policy(MigrationTestCase):
    def test_a_full_grid_says_so_and_loses_nothing(self):
        self.start(nodes=2, size=8 * MIB)
        self.create("dict/d")
        with mcomp.Grid(self.grid.config, timeout=PATIENCE_S) as client:
            values, count = client.dict("d"), 0
            with self.assertRaisesRegex(mcomp.ResourceExhausted, "add a node"):
                while True:
                    values[str(count)] = VALUE["data"]
                    count += 1
            self.assertGreater(count * len(VALUE["data"]), 5 * MIB)
            self.assertEqual(sorted(map(int, values)), list(range(count)))
            for number in range(count // 2):
                del values[str(number)]
            for number in range(count // 4):
                values[str(number)] = VALUE["data"]

    def test_nothing_migrates_if_it_is_off(self):
        self.start(migration="off")
        part = self.create("dict/d")
        self.fill("dict/d", part)
        self.assertNotEqual(self.grid.mcomp("region", "grow", "dict/d", "2MiB", check=False).returncode, 0)
        self.assertEqual(self.open("dict/d"), part)

    def test_a_value_that_is_longer_than_a_small_queue_fits(self):
        self.start()
        part = self.create("jobs/q")
        while txn.said(self.step(part, "job_put", value={"data": bytes(MIB)})) != "COMMITTED":
            before, part = part, self.open("jobs/q")
            self.assertNotEqual(part, before)
        self.assertEqual(
            self.step(self.open("jobs/q"), "job_take")["transaction"]["steps"][0]["jobs"][0]["value"],
            {"data": bytes(MIB)},
        )

    def test_expiring_keys_do_not_make_a_dictionary_grow(self):
        self.start()
        part = self.create("dict/d", blocked=False)
        for batch in range(30):  # four times its size, but never more than an eighth at once
            self.assertEqual(self.put_keys("dict/d", part, range(45 * batch, 45 * batch + 45), expire_ms=1), part)
            wait_until(lambda: not self.scan("dict/d", part)[0])
        self.assertEqual(self.open("dict/d"), part)

    def test_a_node_with_raw_data_is_no_target(self):
        def grow(_scale):
            self.start(size=8 * MIB)
            part = self.create("dict/d")
            for node in (0, 1):
                self.call(node, "write", address=(node + 1) * self.size - 1, data=b"!")
            self.grid.mcomp("region", "grow", "dict/d", "2MiB")
            if self.open("dict/d")["address"] // self.size != 2:
                raise Late("the part has moved next to the raw data, the last resort if node 2 responds late")
            return part

        part = repeat_if_stalled(self, 0.5, grow)
        self.fill_node(2, 2 * MIB)
        # more than four times the default length
        refused = self.grid.mcomp("region", "grow", "dict/d", "5MiB", check=False)
        self.assertIn(b"has data outside regions", refused.stderr)
        self.assertEqual(self.open("dict/d")["id"], part["id"])

    def test_raw_data_on_all_nodes_leaves_structures_their_default_length(self):
        self.start(nodes=2, size=24 * MIB)
        raw = [node * self.size + offset for node in (0, 1) for offset in (0, 3 * MIB + 1, 5 * MIB - 1)]
        for address in raw:
            self.call(address // self.size, "write", address=address, data=b"!")
        self.grid.mcomp("dict", "put", "d", "0", "first")
        # right after the dictionary, which therefore cannot grow in place
        self.grid.mcomp("jobs", "put", "d", "first")
        self.assertLess(self.regions()["dict/d"]["length"], 2 * MIB)
        for _ in range(13):
            self.grid.mcomp("jobs", "put", "d", "x" * 120000)
        count = self.fill("dict/d", self.open("dict/d"))
        self.assertEqual(self.regions()["dict/d"]["length"], 4 * self.size // 16)
        self.assert_keys("dict/d", range(count))
        self.assertEqual({self.read(address, 1) for address in raw}, {b"!"})
        self.assertFalse(
            [
                region
                for region in self.regions().values()
                for address in raw
                if 0 <= address - region["address"] < region["length"]
            ]
        )

    def test_a_target_has_the_same_rights(self):
        self.start(nodes=2, tls=True)
        part = self.create("dict/d", blocked=False)  # before there are users, whose ranges a new region would avoid
        users = {
            'user "ana"': 'read = "0..1536KiB, 8MiB..12MiB, 20MiB..24MiB"  write = "0..1536KiB, 10MiB..12MiB, 20MiB..24MiB"',
            'user "bo"': 'read = "11MiB..12MiB"',
        }
        self.grid.write_config(**users)
        for server in self.grid.servers.values():
            server.kill(signal.SIGHUP)
        wait_until(
            lambda: all(RELOADED in server.log() for server in self.grid.servers.values()),
            what="the servers to reload mcomp.cfg",
        )
        number, refusals = self.fill("dict/d", part), 0
        # One refusal does not prove that the whole part is full, and only then does the doctor report it.
        while refusals < 50:
            number += 1
            refusals += self.put("dict/d", self.open("dict/d"), b"%d" % number) is None
        part = self.open("dict/d")
        self.assertEqual((part["address"], part["length"]), (20 * MIB, 4 * MIB))
        self.assertIn("same rights", self.status(1)["migration"]["problem"])
        findings = json.loads(self.grid.mcomp("doctor", "--json", check=False).stdout)
        ((state, text),) = (
            (finding["state"], finding["text"]) for finding in findings if finding["check"] == "dictionaries"
        )
        self.assertEqual(state, "bad", findings)
        self.assertRegex(text, "^dict/d is .* new keys are refused: .* give its users more addresses")
        self.grid.mcomp("region", "drop", "dict/d")
        wait_until(
            lambda: not self.status(1)["migration"].get("problem"), what="the problem to go away with its dictionary"
        )

    def test_the_parts_of_a_dictionary_stay_on_their_nodes(self):
        self.start(nodes=3, size=8 * MIB)
        self.grid.mcomp("dict", "create", "d", "--nodes", "2")
        before = self.regions()["dict/d"]
        node = before["address"] // self.size
        self.fill_node(node, before["address"] % self.size + before["length"])
        self.assertNotEqual(self.grid.mcomp("region", "grow", "dict/d", "3MiB", check=False).returncode, 0)
        self.assertEqual(self.regions()["dict/d"], before)

    def test_many_tenants_fit(self):
        size, tenants = (1024 * MIB, 450) if os.environ.get("MCOMP_TEST_LARGE") else (64 * MIB, 80)
        self.start(size=size)
        for i in range(tenants):
            self.grid.mcomp("dict", "put", f"tenant{i}", "a", "1")
            self.grid.mcomp("jobs", "put", f"tenant{i}", "1")
        self.assertEqual(len(self.regions()), 2 * tenants)

    def test_memory_that_is_still_being_zeroed_counts_as_space(self):
        self.start(nodes=2)
        part = self.create(UNSPLIT)
        self.fill_node(0, MIB + 64)
        self.fill_node(1, 0)
        self.call(1, "write", address=self.size, data=b"old data")
        directory_end = 2 * self.size - 4 * KIB
        entries = [directory_end - slot * ENTRY_BYTES for slot in range(1, 9)]
        entry = next(address for address in entries if b"filler-1" in self.read(address, ENTRY_BYTES))
        self.assertEqual(
            self.call(1, "write", address=entry + STATE_AT, data=struct.pack("<I", DROPPED))["status"], "OK"
        )
        self.assertEqual(self.put_keys(UNSPLIT, part, range(500))["address"] // self.size, 1)
        self.assert_keys(UNSPLIT, range(500))


if __name__ == "__main__":
    case.main()
