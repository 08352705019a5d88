#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Quotas and rights by name while structures grow, move and split."""

import itertools
import random
import re
import struct
import unittest

from lib import case, txn
from lib.names import NamesGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE_S, wait_until

KIB, MIB = 1 << 10, 1 << 20
BLOCK = 64 * KIB
VALUE = bytes(range(250)) * 12
OTHER = 'names = "other:*"  quota = "8MiB"'
# fields of a structure's header
NEEDS_AT, RANGE_AT, OPTIONS_AT, SLOTS_AT, INITIAL_AT, USED_AT, FIRST_AT = 12, 24, 32, 36, 40, 44, 48
CLOCK_AT = 80
NEEDS_RANGE, FOREIGN_KEYS = 4, 2
STEPS = (
    ("dict", {"dict_put": {"key": b"k", "value": {"data": VALUE}}}),
    ("jobs", {"job_put": {"value": {"data": VALUE}}}),
    ("log", {"log_append": {"value": {"data": VALUE}}}),
)


def users(quota, more=""):
    return {"shop": f'names = "shop:*"  quota = "{quota}"  {more}', "other": OTHER}


def used_bytes(client):
    return sum(info.length for info in client.regions())


class Case(unittest.TestCase):
    def start(self, sections, **options):
        self.grid = self.enterContext(NamesGrid(sections, **options))
        return self.open_as("shop")

    def open_as(self, user):
        with self.grid.acting_as(user):
            return self.enterContext(
                mcomp.Grid(self.grid.config, timeout=PATIENCE_S, connect_timeout=PATIENCE_S, strict_names=False)
            )


class Quotas(Case):
    def fill(self, put, first=0):
        """Calls put(number) until the quota refuses it, while another user works. Returns the number that was
        refused."""
        other = self.open_as("other").dict("other:counts")
        with self.assertRaisesRegex(
            mcomp.ResourceExhausted, r"user shop uses .* of its quota of .*raise `quota`"
        ) as refused:
            for number in itertools.count(first):
                put(number)
                if number % 100 == 0:
                    other[str(number)] = VALUE
        self.assertNotIn("other:", str(refused.exception))
        return number

    def check_full(self, shop, quota, count, least_percent):
        self.assertIn(used_bytes(shop), range(quota - 2 * BLOCK, quota + 1))
        self.assertGreater(count * len(VALUE), quota * least_percent // 100)
        other = self.open_as("other").dict("other:more")
        other.put_many({str(number): VALUE for number in range(600)})  # more than it starts with
        self.assertEqual(len(other), 600)

    def fill_dictionary(self, shop, quota, least_percent):
        cart = shop.dict("shop:cart")
        count = self.fill(lambda number: cart.put(str(number), VALUE))
        self.assertEqual(len(cart), count)
        self.check_full(shop, quota, count, least_percent)
        return cart, count

    def test_a_dictionary_that_must_move(self):
        shop = self.start(users("7MiB"))
        cart, root, fenced = shop.dict("shop:cart"), self.open_as("root"), set()

        def put(number):
            cart.put(str(number), VALUE)
            if number % 20 == 0 and (info := shop.region("dict/shop:cart").info).address not in fenced:
                fenced.add(info.address)
                try:
                    root.create_region(f"fence{number}", 8, at=info.end)
                except mcomp.AlreadyExists:
                    pass

        count = self.fill(put)
        self.assertGreater(len(fenced), 2)
        self.check_full(shop, 7 * MIB, count, 60)
        self.assertEqual(cart.copy(), {str(number): VALUE for number in range(count)})
        with self.grid.connect_as("shop") as raw:
            parts = shop.regions()  # a second part may lie where the first one was
            vacated = [at for at in fenced if not any(part.address <= at < part.end for part in parts)]
            self.assertTrue(vacated)
            wait_until(
                lambda: all(raw.call("read", address=at, length=8)["status"] == "PERMISSION_DENIED" for at in vacated),
                what="the old rights to end",
            )
        refused = self.grid.mcomp_as("shop", "dict", "put", "shop:cart", str(count), VALUE.hex()[:3900], check=False)
        self.assertRegex(refused.stderr.decode(), "user shop uses .* of its quota of 7 ?MiB")

    def test_a_queue(self):
        shop = self.start(users("5MiB"))
        orders = shop.jobs("shop:orders")
        self.check_full(shop, 5 * MIB, self.fill(lambda _: orders.put(VALUE)), 50)
        self.assertEqual(orders.take().data, VALUE)

    def test_a_split_dictionary(self):
        shop = self.start(users("13MiB"), nodes=2, migration="full")
        self.fill_dictionary(shop, 13 * MIB, 50)
        self.assertGreater(len(shop.regions()), 3)

    def test_parts_grow_when_names_run_out(self):
        for names in 1, 3:
            with self.subTest(names):
                shop = self.start(users("9MiB", f"max_names = {names}"), nodes=2, migration="full")
                self.fill_dictionary(shop, 9 * MIB, 45)
                self.assertIn(len(shop.regions()), range(min(names, 2), names + 1))

    def test_more_quota_is_used_at_once(self):
        shop = self.start(users("3MiB"))
        shop.create_region("shop:spare", 256 * KIB)
        cart, count = self.fill_dictionary(shop, 3 * MIB, 45)
        # less than clients ask for
        for change in lambda: shop.drop_region("shop:spare"), lambda: self.grid.set_users(users("3328KiB")):
            change()
            cart.put(str(count), VALUE)
            count = self.fill(lambda number: cart.put(str(number), VALUE), count)
        self.assertEqual(used_bytes(shop), 3328 * KIB)

    def test_requested_lengths(self):
        shop = self.start({**users("16MiB"), "partner": 'names = "shop:events"  quota = "4MiB"'})
        root = self.open_as("root")
        shop.log("shop:events", MIB).append("first")
        for number, (client, length) in enumerate(((shop, 4 * MIB), (root, 6 * MIB))):
            root.create_region(f"fence{number}", 8, at=shop.region("log/shop:events").info.end)
            self.assertRaisesRegex(
                mcomp.ResourceExhausted,
                "^(?!.*partner).*several users share this name.*`quota`",
                shop.grow_region,
                "log/shop:events",
                5 * MIB,
            )
            self.assertEqual(len(client.grow_region("log/shop:events", length)), length)
        self.assertEqual([entry.data for entry in shop.log("shop:events").read(wait=0)], ["first"])


class Ranges(Case):
    def test_a_part_leaves_its_own_users_range_and_enters_no_other(self):
        own = 'read = "0..2MiB"  write = "0..2MiB"'
        shop = self.start(users("16MiB"))
        self.open_as("root").dict("shop:cart", MIB)["key"] = 1
        self.grid.set_users({**users("16MiB", own), "stranger": 'read = "2MiB..12MiB"'})
        self.assertEqual(shop.region("dict/shop:cart").info.address, 0)
        self.assertGreaterEqual(shop.grow_region("dict/shop:cart", 4 * MIB).info.address, 12 * MIB)
        self.assertEqual(shop.dict("shop:cart")["key"], 1)


class ForgedHeaders(Case):
    def test_a_split_takes_no_other_users_name(self):
        eve = self.start({"shop": 'names = "xother:*"  quota = "16MiB"', "other": OTHER}, migration="full")
        disguised = eve.dict("xother:cart")
        disguised._entries.region = "log/xother:cart"  # "log/x" is as long as "dict/"
        disguised.put_many({str(number): VALUE for number in range(2000)})
        self.assertEqual(
            [info.name for info in self.open_as("root").regions() if "cart" in info.name], ["log/xother:cart"]
        )

    def test_compaction_stays_in_the_region(self):
        shop = self.start({"shop": 'names = "shop:*"  read_names = "prices"  quota = "16MiB"'})
        root = self.open_as("root")
        front = shop.create_region("shop:front", BLOCK, alignment=BLOCK)
        root.dict("prices", MIB).put_many({str(number): number for number in range(1000)})
        shop.dict("shop:own", MIB)["key"] = 1
        prices, own = root.region("dict/prices"), shop.region("dict/shop:own")
        self.assertEqual(prices.info.address, front.info.end)

        def split_off(region, header, first, length):
            """Writes a header that says that nearly all keys belong to another part, and makes the node notice it."""
            header = bytearray(header)
            struct.pack_into("<I", header, NEEDS_AT, NEEDS_RANGE)
            struct.pack_into("<III", header, RANGE_AT, 0, 1, FOREIGN_KEYS)
            struct.pack_into("<Q", header, FIRST_AT, first)
            region.write(0, header)
            with self.grid.connect_as("shop") as raw:
                self.assertIn(
                    "open_part", raw.call("open_part", part={"address": region.info.address, "length": length})
                )

        split_off(front, prices.read(0, 64), 2 * BLOCK, BLOCK + MIB)
        for _ in range(2):  # then the node has looked at all its parts at least once
            split_off(own, own.read(0, 64), BLOCK, MIB)
            wait_until(lambda: own.read(OPTIONS_AT, 4) == bytes(4), what="the compaction of the user's own dictionary")
        self.assertEqual(len(root.dict("prices").copy()), 1000)

    def test_steps_and_copies_stay_in_the_region(self):
        shop = self.start(users("all"), migration="full", segment_size="16MiB")
        root, rng, marker = self.open_as("root"), random.Random(45), b"payroll!" * (BLOCK // 8)
        numbers = [
            0,
            1,
            2,
            14,
            15,
            16,
            17,
            1024,
            1 << 14,
            1 << 18,
            1 << 31,
            (1 << 32) - 1,
            4096,
            BLOCK + 4096,
            MIB - BLOCK,
            MIB,
            2 * MIB,
        ]
        # around source and target
        fences = [
            root.create_region(f"fence{number}", BLOCK, at=at) for number, at in enumerate((0, MIB + BLOCK, 3 * MIB))
        ]
        for fence in fences:
            fence.write(0, marker)
        raw = self.enterContext(self.grid.connect_as("shop"))
        moves = 0
        for _ in range(case.scale(150, 30)):
            kind, step = rng.choice(STEPS)
            name = f"{kind}/shop:x"
            region = shop.create_region(name, MIB, alignment=BLOCK)
            part = {"address": region.info.address, "length": MIB}
            part["id"] = raw.call("open_part", part=part, **{kind: {}})["open_part"]["id"]
            raw.call("execute_steps", items={"steps": [{"part": part, **step}]})
            for _ in range(rng.randint(1, 2)):
                at = rng.choice(
                    (
                        NEEDS_AT,
                        RANGE_AT + 4,
                        OPTIONS_AT,
                        SLOTS_AT,
                        INITIAL_AT,
                        USED_AT,
                        FIRST_AT,
                        FIRST_AT + 4,
                        4096,
                        BLOCK + 4 * rng.randrange(8),
                    )
                )
                # at 4096: the whole slot table
                region.write(at, struct.pack("<I", rng.choice(numbers)) * (8192 if at == 4096 else 1))
            responses = [raw.call("execute_steps", 2000, items={"steps": [{"part": part, **step}]})]
            responses += [raw.call(op, 2000, part=part) for op in ("dict_scan", "job_scan", "log_read")]
            responses += [
                raw.call("open_part", 2000, part=part, count=True),
                raw.call("open_part", part=part, min_bytes=2 * MIB - 2 * BLOCK),
            ]
            now = shop.region(name)
            moves += now.info.address != region.info.address
            self.assertNotIn("payroll!", repr(responses))
            self.assertNotIn(b"payroll!", now.read())
            self.assertTrue(all(fence.read() == marker for fence in fences))
            shop.drop_region(name)
        self.assertGreater(moves, 0)


class Maintenance(Case):
    def test_a_reader_gets_only_current_entries(self) -> None:
        sections = {**users("24MiB"), "blog": 'read_names = "shop:*"'}
        shop, secret = self.start(sections, nodes=1, segment_size=16 * MIB), b"SECRET.."
        values, jobs, log = shop.dict("shop:d"), shop.jobs("shop:q"), shop.log("shop:l", MIB)
        values["deleted"], values["stays"] = secret * 10, 1
        del values["deleted"]
        jobs.put(secret * 10)
        jobs.take().done()
        log.append(secret * 10)
        blog = self.enterContext(self.grid.connect_as("blog"))
        session, sequence = txn.Session(blog), itertools.count(1)
        for name in "dict/shop:d", "jobs/shop:q", "log/shop:l":
            region = shop.region(name)
            start = region.address(0)
            address = (start + region.read().rindex(secret)) // 8 * 8
            span = {"address": address, "length": 8}
            compare = txn.compare(address, secret)
            answers = [
                blog.call("read", **span),
                blog.call("read", address=start, length=address + 8 - start),
                blog.call("read", address=address // BLOCK * BLOCK, length=33),
                blog.call("multi", reads=[txn.read(start), span]),
                blog.call("reduce", operation=1, type=1, **span),
                blog.call("watch", **span),
                blog.call("holders", address=address),
                session.execute(next(sequence), reads=[span]),
                session.execute(next(sequence), compares=[compare]),
                session.prepare(next(sequence), compares=[compare]),
            ]
            for number, answer in enumerate(answers):
                with self.subTest(name=name, number=number):
                    self.assertEqual(answer["status"], "PERMISSION_DENIED")
                    self.assertIn("keeps removed entries", answer["message"])
            self.assertEqual(blog.call("read", address=start, length=4096)["status"], "OK")
        for command in (
            ("region", "list"),
            ("region", "show", "dict/shop:d"),
            ("dict", "list", "shop:d"),
            ("jobs", "list", "shop:q"),
            ("dict", "status", "shop:d"),
            ("jobs", "status", "shop:q"),
            ("log", "status", "shop:l"),
        ):
            with self.subTest(command):
                shown = [self.grid.mcomp_as(user, "--json", *command).stdout for user in ("blog", "shop")]
                self.assertEqual(*(re.findall(rb'"entries": ?\d+', one) for one in shown))
        reader = self.open_as("blog")
        self.assertEqual(dict(reader.dict("shop:d").items()), {"stays": 1})
        self.assertEqual(len(list(reader.log("shop:l").read(wait=0))), 1)

        self.grid.set_users({**sections, "blog": 'read_names = "shop:*"  read = "all"'})
        self.assertIn(secret, self.grid.mcomp_as("blog", "read", "dict/shop:d").stdout)

    def test_scrubbing_leaves_only_live_data(self) -> None:
        shop = self.start({**users("24MiB"), "blog": 'read_names = "shop:*"'}, nodes=2, segment_size=16 * MIB)
        secret, live = b"SECRET", {}
        values, jobs, log = shop.dict("shop:d", nodes=2), shop.jobs("shop:q"), shop.log("shop:l", MIB)
        cache = shop.cache("shop:c", 4 * MIB)
        for entries in values, cache:
            entries.put_many({f"SECRET{i}": secret * i * 20 for i in range(50)})
            entries.clear()
            for count in 100, 2000:
                entries["deleted"] = entries[f"replaced{count}"] = secret * count
                entries.put(f"expired{count}", secret * count, expire=0.001)
                del entries["deleted"]
                entries[f"replaced{count}"] = live[f"replaced{count}"] = b"new" * count
        wait_until(lambda: len(values) == len(cache) == len(live), what="expiry")
        for count in 100, 2000:
            jobs.put(secret * count, key="SECRET")
            jobs.take().done()
        jobs.put(VALUE * 3, key="stays")
        for value in secret * 10000, *[VALUE * 11] * 20:
            log.append(value)

        def find_leaks() -> set[str]:
            return {info.name for info in shop.regions() if secret in shop.region(info.name).read()}

        names, events = (
            ("dict/shop:d", "dict/shop:c", "jobs/shop:q", "log/shop:l"),
            self.grid.mcomp("log", "read", "shop:l").stdout,
        )
        self.assertIn(b"right to write", self.grid.mcomp_as("blog", "region", "scrub", names[0], check=False).stderr)
        self.assertEqual(find_leaks(), {*names, "dict-1/shop:d"})
        for name in names:
            self.grid.mcomp_as("shop", "region", "scrub", name)
        self.assertEqual(find_leaks(), set())
        self.assertEqual((dict(values.items()), dict(cache.items()), jobs.take().data), (live, live, VALUE * 3))
        self.assertFalse(jobs.put_unique("stays", 1)[1])
        self.assertEqual(self.grid.mcomp("log", "read", "shop:l").stdout, events)

    def test_a_dictionary_that_an_earlier_release_pinned_is_split(self) -> None:
        shop = self.start(users("all"), nodes=3, segment_size=8 * MIB, migration="full")
        values = shop.dict("shop:d")
        values["first"] = 1
        shop.region("dict/shop:d").write(CLOCK_AT, bytes(32) + b"\1")  # no clock, as from 0.3, and the pin
        count = 0
        while len(shop.regions()) == 1:
            values[str(count)] = VALUE
            count += 1
        self.assertEqual((len(values), values["first"]), (count + 1, 1))


if __name__ == "__main__":
    case.main()
