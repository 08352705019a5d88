#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""What the name table allows, how it refuses, and that nothing which an old table allowed reaches the next owner of the
memory."""

import os
import struct
import time

from lib import case, txn
from lib.name_table import MARKER, PAGE, USERS, NameTableCase, settled
from lib.names import NamesGrid
from lib.waiting import wait_until
from lib.wire import encode, frame

MIB = 1 << 20
SEGMENT = 16 * MIB
FAR = 12 * MIB  # placement does not get this far, so the tests name this memory in place
FOREVER = 2**32 - 1
LONG_WAIT_MS = 60000


def receive_all(connection, count):
    """Returns the next responses by their ids."""
    return {answer["id"]: answer for answer in (connection.receive() for _ in range(count))}


class UndecidedWrite:
    """A write on node 0 that stays prepared for as long as the test likes. Node 1 cannot abort the transaction while
    its own Prepare is still arriving."""

    def __init__(self, connections, address, data, address_on_node_1):
        self.sessions = [txn.Session(connection) for connection in connections]
        participants = [(node, session.id(1)) for node, session in enumerate(self.sessions)]
        fields = self.sessions[1].prepare_fields(1, participants, reads=[txn.read(address_on_node_1)])
        self.second_prepare = frame(encode("Request", {"id": 1, "prepare": fields}) + txn.PADDING)
        connections[1].raw(self.second_prepare[:-1])
        self.vote = txn.said(self.sessions[0].prepare(1, participants, writes=[txn.write(address, data)]))

    def commit(self):
        """Returns the outcome on node 0."""
        self.sessions[1].connection.raw(self.second_prepare[-1:])
        commits = txn.said(self.sessions[1].connection.receive()) == "PREPARED"
        outcomes = [txn.said(session.decide(1, commits)) for session in self.sessions]
        return outcomes[0]


class NameTable(NameTableCase):
    @classmethod
    def setUpClass(cls):
        users = {**USERS, "auditor": 'names = "audit:*"  quota = "4MiB"  read = "all"'}
        cls.grid = cls.enterClassContext(NamesGrid(users, nodes=2, segment_size=str(SEGMENT)))

    def setUp(self):
        self.shop, self.bank, self.root = (self.connect(user) for user in ("shop", "bank", "root"))

    def create_structure(self, user, name, **kind):
        region = self.create(user, name, MIB, alignment=64 << 10)
        part = {"address": region.address, "length": MIB}
        with self.grid.connect_as(user) as connection:
            part["id"] = self.ok(connection, "open_part", part=part, **(kind or {"dict": {}}))["open_part"]["id"]
        self.addCleanup(self.drop, region)
        return region, part

    def hand_over(self, region, name):
        """Gives a region's memory to the bank without clearing it."""
        self.drop(region)
        successor = self.create("root", name, in_place=True, address=region.address)
        self.addCleanup(self.drop, successor)

    def relocate(self, region, address, length):
        """Overwrites the range in a region's entry."""
        self.overwrite_entry(region, 16, struct.pack("<QQ", address, length))

    def overwrite_entry(self, region, offset, data):
        self.at_directory("root", "write", address=self.entry_address(region) + offset, data=data)
        self.at_directory("root", "new_region_epoch")
        self.ok(self.root, "new_region_epoch")

    # ---- what is allowed ----

    def test_a_new_or_grown_region_works_at_once_and_to_its_last_byte(self):
        for number in range(3):
            region = self.create("shop", f"shop:new-{number}", 100)
            self.ok(self.shop, "write", address=region.address, data=bytes(range(100)))
            self.assertEqual(self.status_of_read(self.shop, region.address, 101), "PERMISSION_DENIED")
            self.at_directory("shop", "grow_region", region=region.key, length=200)
            self.assertEqual(self.status_of_read(self.shop, region.address, 200), "OK")
            self.assertEqual(self.status_of_read(self.bank, region.address), "PERMISSION_DENIED")

    def test_a_first_lock_and_a_first_watch_wait_for_the_table(self):
        owner = os.urandom(16)
        lock = {"address": self.create("shop", "shop:first-lock", 64).address, "owner": owner, "ticket": 1}
        self.shop.raw(
            b"".join(frame(encode("Request", {"id": 100 + i, op: lock})) for i, op in enumerate(("take", "release")))
        )
        answers = receive_all(self.shop, 2)
        if answers[100]["status"] == answers[101]["status"] == "OK":  # the Release must not overtake
            self.assertTrue(answers[100]["take"]["taken"] and answers[101]["release"]["held"], answers)
        self.assertLessEqual({answer["status"] for answer in answers.values()}, {"OK", "UNAVAILABLE"})
        region = self.create("shop", "shop:first-watch", 64)
        self.assertEqual(
            self.ok(self.shop, "watch", address=region.address, length=64)["watch"]["pages"][0]["data"], bytes(64)
        )

    def test_a_user_who_may_read_all_can_create_its_structures(self):
        _, part = self.create_structure("auditor", "dict/audit:log")
        self.ok(self.connect("auditor"), "dict_put_many", part=part, items=[{"key": b"k", "value": {"integer": 1}}])

    def test_the_rest_of_a_page_can_be_mapped_only_while_nobody_else_uses_it(self):
        page = FAR + 16 * PAGE
        self.addCleanup(self.drop, self.create("root", "shop:small", 64, in_place=True, address=page + 64))
        requests = {
            "map": {"address": page, "length": PAGE, "cell_bytes": PAGE},
            "watch": {"address": page + 64, "length": 64},
        }
        for op, fields in requests.items():
            self.ok(self.shop, op, **fields)
        self.assertEqual(settled(self.shop, "watch", address=page, length=PAGE)["status"], "PERMISSION_DENIED")
        self.assertEqual(
            settled(self.shop, "map", address=page, length=2 * PAGE, cell_bytes=PAGE)["status"], "PERMISSION_DENIED"
        )
        neighbour = self.create("root", "bank:neighbour", 64, in_place=True, address=page + PAGE)
        self.addCleanup(self.drop, neighbour)
        self.relocate(neighbour, page + 1024, 64)  # as stored directories may have it
        self.ok(self.bank, "read", address=page + 1024, length=64)
        self.ok(self.shop, "read", address=page + 64, length=64)
        for op, fields in requests.items():
            self.assertEqual(settled(self.shop, op, **fields)["status"], "PERMISSION_DENIED", op)

    # ---- refusals ----

    def test_another_users_region_looks_like_free_memory(self):
        region, part = self.create_structure("bank", "dict/bank:accounts")
        self.ok(self.bank, "dict_put_many", part=part, items=[{"key": b"k", "value": {"data": MARKER}}])

        def try_everything(address):
            there, word = {**part, "address": address}, {"address": address, "length": 8}
            lock = {"address": address, "owner": bytes(16), "ticket": 1}
            denied = [
                ("read", word),
                ("write", {"address": address, "data": b"x"}),
                ("fetch_add", {"address": address}),
                ("multi", {"reads": [word]}),
                ("execute", {"items": {"compares": [{"address": address, "expected": b"x"}]}}),
                ("watch", word),
                ("holders", {"address": address}),
                ("map", {"address": address, "length": PAGE, "cell_bytes": PAGE}),
                ("release", lock),
                ("open_part", {"part": {**there, "id": 0}}),
            ]
            not_found = [
                ("take", lock),
                ("dict_get", {"part": there, "key": b"k"}),
                ("dict_scan", {"part": there}),
                ("open_part", {"part": there}),
                ("execute_steps", {"items": {"steps": [{"part": there, "dict_remove": {"key": b"k"}}]}}),
            ]
            answers = [settled(self.shop, op, **fields) for op, fields in denied + not_found]
            self.assertEqual(
                [answer["status"] for answer in answers],
                ["PERMISSION_DENIED"] * len(denied) + ["NOT_FOUND"] * len(not_found),
            )
            return [answer["message"].split("0x")[0] + answer["message"].rpartition(":")[2] for answer in answers]

        messages = try_everything(region.address)
        self.assertEqual(messages, try_everything(FAR + MIB))
        self.assertNotRegex("".join(messages), "bank|read =|write =")
        self.assertEqual(self.shop.hello["local_reads"], 0)
        self.assertIn("upgrade this program", self.shop.call("new_region_epoch")["message"])
        self.assertEqual(self.shop.call("list_regions", cached=True)["status"], "PERMISSION_DENIED")

    def test_a_reader_who_writes_learns_the_missing_setting(self):
        region, part = self.create_structure("bank", "dict/bank:rates")
        self.ok(self.shop, "dict_get", part=part, key=b"k")
        put = {"items": {"steps": [{"part": part, "dict_put": {"key": b"k", "value": {"integer": 1}}}]}}
        for op, fields in (
            ("execute_steps", put),
            ("write", {"address": region.address, "data": b"x"}),
            ("take", {"address": region.address + PAGE, "owner": bytes(16), "ticket": 1}),
        ):
            answer = settled(self.shop, op, **fields)
            self.assertEqual(answer["status"], "PERMISSION_DENIED", op)
            self.assertRegex(answer["message"], r'dict/bank:rates: it takes  "bank:rates" in names ')
        # the handle of a structure that was there before
        put["items"]["steps"][0]["part"] = {**part, "id": part["id"] ^ 1}
        self.assertEqual(settled(self.shop, "execute_steps", **put)["status"], "NOT_FOUND")

    def test_steps_with_an_id_need_the_right_to_write_the_queue(self):
        """Such steps take the fast path, which checks rights itself."""
        _, part = self.create_structure("bank", "jobs/bank:orders", jobs={})
        items = {"steps": [{"part": part, "job_put": {"value": {"integer": 1}}}]}
        for connection, expected in (
            (self.bank, "OK"),
            (self.connect("auditor"), "PERMISSION_DENIED"),
            (self.shop, "NOT_FOUND"),
        ):
            session = txn.Session(connection)
            for sequence in (1, 2):
                self.assertEqual(
                    settled(connection, "execute_steps", id=session.id(sequence), items=items)["status"], expected
                )

    def test_after_a_drop_a_repeated_step_gets_its_result_and_an_old_epoch_is_aborted(self):
        region, part = self.create_structure("shop", "dict/shop:counts")
        epoch = self.ok(self.root, "new_region_epoch")["new_region_epoch"]["region_epoch"]
        session = txn.Session(self.shop)
        items = {"steps": [{"part": part, "dict_add": {"key": b"k", "integer": 5}}]}
        first = self.ok(self.shop, "execute_steps", id=session.id(1), items=items)["transaction"]
        self.assertEqual(txn.said(session.execute(1, lane=1, reads=[txn.read(region.address)])), "COMMITTED")
        self.drop(region)
        self.assertEqual(self.ok(self.shop, "execute_steps", id=session.id(1), items=items)["transaction"], first)
        self.assertEqual(
            txn.said(settled(self.shop, "execute", id=session.id(1, 1), items={"reads": [txn.read(region.address)]})),
            "COMMITTED",
        )
        self.assertEqual(settled(self.shop, "execute_steps", id=session.id(2), items=items)["status"], "NOT_FOUND")
        self.shop.raw(
            frame(
                encode("Request", {"id": 99, "region_epoch": epoch, "read": {"address": region.address, "length": 8}})
            )
        )
        self.assertEqual(self.shop.receive()["status"], "ABORTED")

    def test_entries_that_overlap_or_are_damaged_grant_nothing(self):
        region = self.create("root", "shop:forged", in_place=True, address=FAR + 32 * PAGE)
        victim = self.create("root", "bank:victim", in_place=True, address=FAR + 33 * PAGE)
        for length, expected in ((2 * PAGE, "PERMISSION_DENIED"), (2 * SEGMENT, "PERMISSION_DENIED"), (PAGE, "OK")):
            self.relocate(region, region.address, length)
            self.assertEqual(self.status_of_read(self.shop, region.address), expected)
            self.assertEqual(self.status_of_read(self.shop, victim.address), "PERMISSION_DENIED")
        for dimensions, expected in ((99, "PERMISSION_DENIED"), (0, "OK")):
            self.overwrite_entry(region, 72, struct.pack("<I", dimensions))
            self.assertEqual(self.status_of_read(self.shop, region.address), expected)

    def test_an_entry_that_reaches_into_the_directory_grants_nothing(self):
        region = self.create("root", "shop:greedy", in_place=True, address=SEGMENT + FAR)
        shop = self.connect("shop", 1)
        for length, expected in ((SEGMENT - FAR - PAGE, "PERMISSION_DENIED"), (PAGE, "OK")):
            self.relocate(region, region.address, length)
            self.assertEqual(self.status_of_read(shop, region.address), expected)

    def test_probing_causes_a_limited_number_of_fetches(self):
        def count_fetches():
            operations = self.at_directory("root", "stats")["operations"]
            return sum(
                operation["count"]["count"] for operation in operations if operation["operation"] == "list-regions"
            )

        start, before = time.monotonic(), count_fetches()
        for _ in range(100):
            self.shop.call("read", address=FAR + 2 * MIB, length=8)
        fetches = count_fetches() - before
        self.assertLessEqual(fetches, 25 + 105 * (time.monotonic() - start))

    # ---- memory that gets a new owner ----

    def test_a_stalled_request_does_not_reach_the_next_owner(self):
        region = self.create("root", "shop:stalled", in_place=True, address=FAR + 64 * PAGE)
        self.ok(self.shop, "read", address=region.address, length=8)
        obstacle = UndecidedWrite([self.connect("root", node) for node in (0, 1)], region.address, MARKER, SEGMENT)
        self.assertEqual(obstacle.vote, "PREPARED")
        self.shop.send("read", address=region.address, length=8)
        self.shop.send("write", address=region.address + 8, data=b"shop's! ")
        self.assertEqual(self.shop.call("status")["status"], "OK")
        self.hand_over(region, "bank:stalled")
        self.assertEqual(obstacle.commit(), "COMMITTED")
        self.assertLessEqual(
            {answer["status"] for answer in receive_all(self.shop, 2).values()}, {"PERMISSION_DENIED", "UNAVAILABLE"}
        )
        self.assertEqual(
            self.ok(self.bank, "read", address=region.address, length=16)["read"]["data"], MARKER + bytes(8)
        )

    def test_a_prepared_write_does_not_reach_the_next_owner(self):
        region = self.create("shop", "shop:prepared")
        other = self.create("shop", "shop:on-node-1", node_plus_one=2)
        connections = [self.connect("shop", node) for node in (0, 1)]
        for connection, address in zip(connections, (region.address, other.address)):
            self.ok(connection, "read", address=address, length=8)
        write = UndecidedWrite(connections, region.address, b"shop's! ", other.address)
        self.assertEqual(write.vote, "PREPARED")
        dropper = self.connect("shop", 1)
        dropper.send("drop_region", region=region.key)
        wait_until(
            lambda: self.status_of_read(self.shop, region.address + PAGE - 8) != "OK", what="the name to be freed"
        )
        early = self.create("bank", "bank:early")
        self.assertNotEqual(early.address, region.address)
        self.assertEqual(write.commit(), "COMMITTED")
        self.drop(region)
        successor = self.create("bank", "bank:late")
        self.assertEqual(successor.address, region.address)
        self.assertEqual(self.ok(self.bank, "read", address=region.address, length=8)["read"]["data"], bytes(8))

    def test_waits_end_with_their_region_and_others_go_on(self):
        lost = self.create("root", "shop:lost", in_place=True, address=FAR + 48 * PAGE)
        kept = self.create("root", "shop:kept", in_place=True, address=FAR + 49 * PAGE)
        waits = {}
        for region in (lost, kept):
            seen = self.ok(self.shop, "watch", address=region.address, length=8)["watch"]["pages"][0]["version"]
            waits[region.address] = [
                ("watch", {"address": region.address, "length": 8, "seen": [seen]}),
                (
                    "execute",
                    {"items": {"compares": [txn.compare(region.address, MARKER)], "reads": [txn.read(region.address)]}},
                ),
            ]
        ids = {
            address: [self.shop.send(op, wait_ms=LONG_WAIT_MS, **fields) for op, fields in requests]
            for address, requests in waits.items()
        }
        self.assertEqual(self.shop.call("status")["status"], "OK")
        self.hand_over(lost, "bank:found")
        self.ok(self.bank, "write", address=lost.address, data=MARKER)
        ended = receive_all(self.shop, 2)
        self.assertEqual(list(ended.keys() - ids[lost.address]), [])
        self.assertNotIn("bank's", str(ended))
        self.assertIn(ended[ids[lost.address][1]]["status"], ("PERMISSION_DENIED", "UNAVAILABLE"))
        self.ok(self.root, "write", address=kept.address, data=MARKER)
        answers = receive_all(self.shop, 2)
        watch, execute = (answers[number] for number in ids[kept.address])
        self.assertEqual((watch["watch"]["pages"][0]["data"], execute["transaction"]["answer"]), (MARKER, MARKER))

    def test_locks_end_with_their_region(self):
        region = self.create("root", "shop:mutex", in_place=True, address=FAR + 56 * PAGE)
        held = {"address": region.address, "owner": os.urandom(16), "ticket": 1}
        self.assertTrue(self.ok(self.shop, "take", name="shop's", lease_ms=30000, **held)["take"]["taken"])
        abandoned = {"address": region.address + 8, "owner": os.urandom(16), "ticket": 1}
        word = self.ok(self.shop, "take", lease_ms=30000, **abandoned)["take"]["value"]
        waiter = self.connect("shop")
        waiter.send("take", address=region.address, owner=os.urandom(16), ticket=1, wait_ms=FOREVER, lease_ms=30000)
        wait_until(
            lambda: self.ok(self.root, "holders", address=region.address)["holders"]["waiting"] == 1,
            what="the second owner to wait",
        )
        self.hand_over(region, "bank:mutex")
        self.assertEqual(waiter.receive()["status"], "NOT_FOUND")
        holders = self.ok(self.bank, "holders", address=region.address)["holders"]
        self.assertEqual((holders["total"], holders["waiting"]), (0, 0))
        # The node closes the idle connections of former holders to notify them, so each request gets a new one.
        renewal = self.ok(self.connect("shop"), "keep_owner", owner=held["owner"])["keep_owner"]
        self.assertTrue(renewal["lost"] == [1] or not renewal["known"], renewal)
        # denied if the node has forgotten the disconnected owner
        release = settled(self.connect("shop"), "release", **held)
        self.assertTrue(release["status"] == "PERMISSION_DENIED" or not release["release"]["held"], release)
        # frees the owner's locks, as its expiry would
        self.ok(self.connect("shop"), "keep_owner", owner=abandoned["owner"], end=True)
        self.assertEqual(
            self.ok(self.bank, "read", address=region.address, length=16)["read"]["data"],
            struct.pack("<QQ", holders["value"], word),
        )
        self.assertEqual(settled(self.connect("shop"), "release", **abandoned)["status"], "PERMISSION_DENIED")


if __name__ == "__main__":
    case.main()
