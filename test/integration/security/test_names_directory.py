#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The directory's guard: a user with names sees only its own entries, and a user with ranges cannot forge those from
which others get their rights."""

import struct
import threading
import unittest

from lib import case
from lib.names import NamesGrid
from lib.txn import Session, add, compare, read, said, word, write

KIB, MIB = 1 << 10, 1 << 20
END = 2 * MIB  # of two nodes, whose directory has 64 KiB instead of the usual 256
START, HEADER, SLOTS = END - 64 * KIB, END - 4096, 240
OWN = 512 * KIB  # where the 64 KiB of the user "ranger" start
FREE = bytes(256)
IN_USE, DROPPED, SUSPECT = 1, 2, 16 | 4
DIRECTORY = f"{START}..{END}"
RANGES = f"{OWN}..{OWN + 64 * KIB}, {DIRECTORY}"
USERS = {
    "shop": 'names = "shop-*"  read_names = "prices"  quota = "all"',
    "clerk": f'read_names = "prices"  read = "{DIRECTORY}"',
    "ranger": f'read = "{RANGES}"  write = "{RANGES}"',
    "blind": f'names = "blind-*"  quota = "all"  read = "{DIRECTORY}"  write = "{RANGES}"',
    "trusted": 'read = "all"  write = "all"',
}


def header(generation, next_id, used, slots=SLOTS):
    return struct.pack("<8sIIQQI4x", b"mcompdir", 1, slots, generation, next_id, used)


def entry(number, name, address, length=4096, state=IN_USE, flags=0):
    return struct.pack("<QIIQQQQ32x64s112x", number, state, flags, address, length, 4096, 1234, name.encode())


def slot(index):
    return HEADER - 256 * (index + 1)


ENTRIES = [
    entry(1, "shop-cart", MIB),
    entry(2, "payroll", MIB + 4096),
    FREE,
    entry(4, "dict/prices", 0),
    entry(5, "mine", OWN),
    entry(6, "shop-broken", END),
    entry(7, "dict-1/payroll", 8192),
]
SHOP, PAYROLL, GAP, PRICES, MINE, BROKEN, _ = range(len(ENTRIES))
CURRENT, CHANGED, WITH_NEW = header(9, 8, 7), header(10, 8, 7), header(10, 9, 7)


def image(visible):
    """Returns the bytes of a directory that has only these of ENTRIES."""
    entries = [stored if index in visible else FREE for index, stored in enumerate(ENTRIES)]
    return b"".join(reversed(entries)).rjust(HEADER - START, b"\0") + CURRENT.ljust(4096, b"\0")


class DirectoryCase(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(NamesGrid(USERS, nodes=2, segment_size="1MiB"))

    def setUp(self):
        self.root = self.connect("root")
        self.store(START, image(range(len(ENTRIES))))

    def connect(self, user, **options):
        return self.enterContext(self.grid.connect_as(user, 1, **options))

    def store(self, address, data):
        self.assertEqual(self.root.call("write", address=address, data=data)["status"], "OK")

    def fetch(self, connection, address=START, length=END - START):
        response = connection.call("read", address=address, length=length)
        self.assertEqual(response["status"], "OK", response)
        return response["read"]["data"]

    def assert_denied(self, response, text=".", status="PERMISSION_DENIED"):
        self.assertEqual(response["status"], status, response)
        self.assertRegex(response["message"], text)
        self.assertNotIn("payroll", response["message"])

    @staticmethod
    def change(connection, entries, after, before=CURRENT, **fields):
        """Changes {slot: entry} as a client library does."""
        writes = [write(HEADER, after), *(write(slot(index), data) for index, data in entries.items())]
        return connection.call("execute", items={"compares": [compare(HEADER, before)], "writes": writes}, **fields)


class Reading(DirectoryCase):
    def test_every_kind_of_read_shows_only_matching_entries(self):
        shop, expected = self.connect("shop"), image({SHOP, PRICES})
        self.store(HEADER + 40, b"not a part of the header")
        ranges = [
            (START, END - START),
            (slot(PAYROLL) + 80, 7),
            (slot(PAYROLL) + 83, 256),
            (slot(PRICES) + 81, 3),
            (slot(SHOP) + 250, 60),
            (END - 1, 1),
        ]
        wanted = [expected[address - START :][:length] for address, length in ranges]
        reads = [read(*one) for one in ranges]
        self.assertEqual([self.fetch(shop, *one) for one in ranges], wanted)
        self.assertEqual(shop.call("multi", reads=reads)["multi"]["data"], wanted)
        self.assertEqual(shop.call("execute", items={"reads": reads})["transaction"]["answer"], b"".join(wanted))
        session = Session(shop)
        for _ in range(2):  # the second result is the recorded one
            self.assertEqual(session.execute(1, reads=reads[1:])["transaction"]["answer"], b"".join(wanted[1:]))

    def test_arithmetic_reveals_and_changes_only_own_regions(self):
        numbers = {"operation": 1, "type": 4, "length": 8}

        def update(user, address):
            rows = {**numbers, "operand_type": 4, "addresses": word(address), "operands": word(0)}
            return self.connect(user).call("update", rows=rows)

        shop = self.connect("shop")
        self.assertEqual(shop.call("reduce", **numbers, address=MIB)["status"], "OK")
        self.assertEqual(said(update("shop", MIB)), "COMMITTED")
        for address in MIB + 4092, slot(PAYROLL) + 80, HEADER:
            self.assert_denied(shop.call("reduce", **numbers, address=address))
            self.assert_denied(update("shop", address))
        for user in "ranger", "blind", "clerk":
            self.assert_denied(update(user, slot(MINE) + 16))

    def test_a_range_over_the_directory_shows_all_of_it(self):
        self.assertEqual(self.fetch(self.connect("clerk")), image(range(len(ENTRIES))))

    def test_a_compare_cannot_tell_a_right_guess_from_a_wrong_one_or_a_free_slot(self):
        shop = self.connect("shop")
        for wait_ms in 0, 60000:
            for index, guess in (PAYROLL, b"payroll"), (PAYROLL, b"payrolx"), (PAYROLL, bytes(7)), (GAP, bytes(7)):
                compares = [compare(slot(SHOP), ENTRIES[SHOP][:24]), compare(slot(index) + 80, guess)]
                result = shop.call("execute", 30000, items={"compares": compares}, wait_ms=wait_ms)["transaction"]
                self.assertEqual((result["failed_compares"], result["found"]), ([1], [bytes(7)]))
        self.assertEqual(
            said(
                shop.call("execute", items={"compares": [compare(slot(SHOP), ENTRIES[SHOP]), compare(HEADER, CURRENT)]})
            ),
            "COMMITTED",
        )

    def test_a_slot_that_changes_its_owner_never_shows_the_other_name(self):
        shop, seen, done = self.connect("shop"), set(), threading.Event()

        def swap():
            while not done.is_set():
                for data in ENTRIES[PAYROLL], ENTRIES[SHOP]:
                    self.store(slot(SHOP), data)

        swapper = threading.Thread(target=swap)
        swapper.start()
        try:
            rounds = case.scale(2000)
            while swapper.is_alive() and (rounds > 0 or len(seen) < 2):
                seen.add(self.fetch(shop, slot(SHOP) + 80, 7))
                rounds -= 1
        finally:
            done.set()
            swapper.join()
        self.assertEqual(seen, {b"shop-ca", bytes(7)})

    def test_other_requests_are_denied(self):
        shop, page, part = self.connect("shop"), HEADER - 4096, {"address": START, "length": END - START}
        for operation, fields in (
            ("read", {"address": START - 1, "length": 2}),
            ("watch", {"address": page, "length": 4096}),
            ("map", {"address": page, "length": 4096, "cell_bytes": 4096}),
            ("holders", {"address": slot(PAYROLL)}),
            ("take", {"address": slot(SHOP), "owner": bytes(16), "ticket": 1, "lease_ms": 1000}),
            ("fetch_add", {"address": slot(PAYROLL), "delta": 0}),
            ("compare_and_swap", {"address": slot(PAYROLL)}),
            ("execute", {"items": {"adds": [add(slot(PAYROLL), 0)]}}),
            ("write", {"address": slot(SHOP), "data": ENTRIES[SHOP]}),
            ("open_part", {"part": part}),
            ("dict_get", {"part": part, "key": b"k"}),
            ("dict_scan", {"part": part}),
        ):
            with self.subTest(operation):
                # the node's fetch of its names has timed out
                while (response := shop.call(operation, **fields))["status"] == "UNAVAILABLE":
                    pass
                self.assert_denied(response)
        self.assert_denied(self.change(shop, {SHOP: entry(1, "shop-cart", MIB, 8192)}, CHANGED))

    def test_without_a_directory_the_last_bytes_read_as_zeros(self):
        self.store(START, b"a disk. " * (8 * KIB))
        self.assertEqual(self.fetch(self.connect("shop")), bytes(END - START))

    def test_a_short_directory_does_not_expose_the_bytes_before_it(self):
        shop = self.connect("shop")
        self.store(HEADER, header(9, 8, 7, slots=16))
        self.assertEqual(self.fetch(shop, HEADER - 4096, 4096), image({SHOP, PRICES})[-8192:-4096])
        self.assert_denied(shop.call("read", address=HEADER - 4097, length=1))

    def test_a_prepared_transaction_locks_only_the_users_own_entries(self):
        session = Session(self.connect("shop"))
        for items in (
            {"compares": [compare(HEADER, CURRENT)]},
            {"reads": [read(slot(GAP), 256)]},
            {"reads": [read(HEADER, 40)]},
        ):
            self.assert_denied(
                session.prepare(1, node=1, **items), "only compare the directory entries of its own regions"
            )
        self.assertEqual(said(session.prepare(1, node=1, compares=[compare(slot(GAP), FREE)])), "ABORTED COMPARE")
        self.assertEqual(
            said(session.prepare(2, node=1, compares=[compare(slot(SHOP), ENTRIES[SHOP][:24])])), "PREPARED"
        )
        self.assertEqual(said(self.change(self.root, {GAP: entry(8, "new", 16384)}, WITH_NEW)), "COMMITTED")
        session.decide(2, True)


class OwnGrid(unittest.TestCase):
    def test_a_region_on_an_added_node_needs_no_visible_placeholder(self):
        with NamesGrid({"shop": USERS["shop"]}, segment_size="1MiB") as grid:
            grid.add_node()
            grid.mcomp_as("shop", "region", "create", "shop-far", 4096, "--node", 1)
            grid.mcomp_as("shop", "write", "shop-far", "--text", "far")
            self.assertEqual(grid.mcomp_as("shop", "read", "shop-far", 3, "--raw").stdout, b"far")
            self.assertEqual(
                [b"placeholder" in grid.mcomp_as(user, "region", "list", "--json").stdout for user in ("root", "shop")],
                [True, False],
            )

    def test_items_next_to_steps_are_filtered(self):
        ranges = f"{MIB}..{MIB + 512 * KIB}"
        with (
            NamesGrid(
                {"shop": f'{USERS["shop"]}  read = "{ranges}"  write = "{ranges}"'}, nodes=2, segment_size="1MiB"
            ) as grid,
            grid.connect_as("root", 1) as root,
            grid.connect_as("shop", 1) as shop,
        ):
            root.call("write", address=START, data=image({SHOP, PAYROLL}))
            part = {"address": MIB + 64 * KIB, "length": 384 * KIB}
            part["id"] = shop.call("open_part", part=part, dict={})["open_part"]["id"]
            steps = [{"part": part, "dict_put": {"key": b"k", "value": {"integer": 1}}}]
            result = shop.call(
                "execute_steps",
                items={
                    "steps": steps,
                    "reads": [read(slot(PAYROLL), 512)],
                    "compares": [compare(slot(SHOP), ENTRIES[SHOP])],
                },
            )
            self.assertEqual(result["transaction"]["answer"], FREE + ENTRIES[SHOP])
            result = shop.call(
                "execute_steps", items={"steps": steps, "compares": [compare(slot(PAYROLL) + 80, b"payroll")]}
            )
            self.assertEqual((said(result), result["transaction"]["found"]), ("ABORTED COMPARE", [bytes(7)]))


class Changing(DirectoryCase):
    def test_a_user_creates_grows_and_drops_in_its_range(self):
        ranger, before = self.connect("ranger"), CURRENT
        for generation, data in enumerate(
            (
                entry(8, "new", OWN + 4096),
                entry(8, "new", OWN + 4096, 8192),
                entry(8, "new", OWN + 4096, 8192, DROPPED),
                FREE,
            )
        ):
            after = header(10 + generation, 9, 8)
            self.assertEqual(said(self.change(ranger, {7: data}, after, before)), "COMMITTED")
            before = after

    def test_only_transactions_of_whole_entries_are_allowed(self):
        ranger, new = self.connect("ranger"), write(slot(GAP), entry(8, "new", OWN + 4096))
        guard, next_header, part = (
            [compare(HEADER, CURRENT)],
            write(HEADER, WITH_NEW),
            {"address": START, "length": END - START},
        )
        step = {"part": part, "dict_put": {"key": b"k", "value": {"integer": 1}}}
        transactions = [
            {"writes": [next_header, new]},
            {"compares": guard, "writes": [new]},
            {"compares": guard, "writes": [write(HEADER, CHANGED)]},
            {"compares": [compare(HEADER, CURRENT[:16])], "writes": [next_header, new]},
            {"compares": guard, "writes": [next_header, new], "adds": [add(slot(MINE) + 16, 1)]},
            *(
                {"compares": guard, "writes": writes}
                for extra in (
                    write(slot(PAYROLL) + 80, b"shop-ro"),
                    write(HEADER + 64, b"x"),
                    write(slot(MINE) + 128, FREE),
                )
                for writes in ([next_header, new, extra], [extra, new, next_header])
            ),
        ]
        requests = [
            ("write", new),
            ("write", write(slot(PAYROLL) + 80, b"shop-ro")),
            ("multi", {"writes": [next_header, new]}),
            ("fetch_add", add(slot(MINE) + 16, 1)),
            ("compare_and_swap", {"address": slot(MINE), "expected": 5, "desired": 2}),
            ("take", {"address": slot(GAP), "owner": bytes(16), "ticket": 1, "lease_ms": 1000}),
            ("open_part", {"part": part, "dict": {}}),
            ("execute_steps", {"items": {"steps": [step]}}),
            ("execute_steps", {"items": {"steps": [step, step]}}),
            *(("execute", {"items": items}) for items in transactions),
        ]
        for operation, fields in requests:
            with self.subTest(f"{operation} {fields}"):
                self.assert_denied(ranger.call(operation, **fields), "only by creating, growing and dropping regions")
        self.assert_denied(Session(ranger).prepare(1, node=1, writes=[new]))
        self.assert_denied(ranger.call("restore_begin", restore_id=1))
        self.assertEqual(self.fetch(self.root), image(range(len(ENTRIES))))
        self.assertEqual(self.connect("trusted").call("write", **new)["status"], "OK")

    def test_entries_and_headers_cannot_be_forged(self):
        ranger, new = self.connect("ranger"), entry(8, "new", OWN + 4096)
        for entries, after, text in (
            ({PAYROLL: entry(2, "shop-roll", OWN + 4096)}, CHANGED, "outside"),
            ({PAYROLL: FREE}, CHANGED, "outside"),
            ({GAP: entry(8, "new", MIB + 4096)}, WITH_NEW, "may not write"),
            ({MINE: entry(5, "mine", OWN, 128 * KIB)}, CHANGED, "may not write"),
            ({GAP: entry(8, "dict/shop-new", OWN + 4096)}, WITH_NEW, "of another user"),
            ({MINE: entry(5, "shop-mine", OWN)}, CHANGED, "of another user"),
            ({GAP: entry(8, "migration/1", OWN + 4096)}, WITH_NEW, "reserved for the servers"),
            ({BROKEN: FREE}, CHANGED, "only by"),
            ({GAP: entry(8, "no name", OWN)}, WITH_NEW, "only by"),
            ({GAP: entry(1, "new", OWN + 4096)}, CHANGED, "only by"),
            ({9: new}, header(10, 9, 10), "only by"),
            *(
                ({GAP: new}, after, "only by")
                for after in (header(9, 9, 7), CHANGED, header(10, 9, 1), header(10, 9, 7, 16))
            ),
        ):
            with self.subTest(f"{entries} {after}"):
                self.assert_denied(self.change(ranger, entries, after), text)
        self.assert_denied(
            self.change(self.connect("blind"), {MINE: entry(5, "blind-spot", OWN)}, CHANGED), "may not read"
        )
        self.store(slot(MINE), entry(5, "mine", OWN, flags=SUSPECT))
        self.assert_denied(self.change(ranger, {MINE: ENTRIES[MINE]}, CHANGED), "region trust")

    def test_a_user_leaves_the_last_entries_to_administrators(self):
        ranger, reserved = self.connect("ranger"), SLOTS - SLOTS // 16
        full, after = header(9, 8, reserved), header(10, 9, reserved + 1)
        self.store(HEADER, full)
        self.assert_denied(
            self.change(ranger, {reserved: entry(8, "new", OWN + 4096)}, after, full),
            "administrators",
            "RESOURCE_EXHAUSTED",
        )
        self.assertEqual(
            said(self.change(self.root, {reserved: entry(8, "new", OWN + 4096)}, after, full)), "COMMITTED"
        )
        self.assertEqual(
            said(
                self.change(ranger, {reserved: entry(8, "new", OWN + 4096, 8192)}, header(11, 9, reserved + 1), after)
            ),
            "COMMITTED",
        )

    def test_a_change_cannot_wait_for_a_header_that_it_predicts(self):
        """It could not be checked against that directory. A client that has only lost a race gets the same result, and
        tries again."""
        response = self.change(
            self.connect("ranger"), {PAYROLL: FREE}, header(11, 8, 7), before=CHANGED, wait_ms=60000, timeout_ms=30000
        )
        self.assertEqual((said(response), response["transaction"]["found"]), ("ABORTED COMPARE", [CURRENT]))

    def test_a_new_directory_is_empty(self):
        ranger, zeros, empty = self.connect("ranger"), bytes(40), header(1, 1, 0)
        self.store(HEADER, zeros)
        self.assert_denied(self.change(ranger, {}, empty, zeros))  # the old entries are still there
        self.store(START, bytes(END - START))
        self.assert_denied(ranger.call("write", address=slot(0), data=ENTRIES[SHOP]))
        self.assert_denied(self.change(ranger, {}, header(1, 1, 0, 16), zeros))
        self.assert_denied(self.change(ranger, {0: entry(1, "new", OWN)}, header(1, 2, 1), zeros))
        self.assertEqual(said(self.change(ranger, {}, empty, zeros)), "COMMITTED")

    def test_without_patterns_ranges_work_as_before(self):
        ranger = self.connect("ranger")
        self.addCleanup(self.grid.set_users, USERS)
        self.grid.set_users({"ranger": USERS["ranger"]})
        self.assertEqual(ranger.call("write", address=slot(PAYROLL) + 80, data=b"x")["status"], "OK")
        self.grid.set_users(USERS)
        self.assert_denied(ranger.call("write", address=slot(PAYROLL) + 80, data=b"x"))


if __name__ == "__main__":
    case.main()
