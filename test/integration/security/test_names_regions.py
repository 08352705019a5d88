#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The directory's node creates, grows and drops regions for users: who may, where the regions go, quotas, and what
happens under load and failures."""

import itertools
import json
import pathlib
import signal
import struct
import unittest

from lib import case
from lib.grid import Grid
from lib.names import NamesGrid
from lib.waiting import wait_until
from lib.wire import Connection, request

KIB, MIB, PAGE = 1 << 10, 1 << 20, 4096
SEGMENT = 16 * MIB
END = 2 * SEGMENT
HEADER, DIRECTORY = END - PAGE, f"{END - 256 * KIB}..{END}"
IN_USE, DROPPED, SUSPECT = 1, 2, 16 | 4
FULL, DENIED = "RESOURCE_EXHAUSTED", "PERMISSION_DENIED"


def by_range(start, end):
    return f'read = "{start}..{end}, {DIRECTORY}"  write = "{start}..{end}, {DIRECTORY}"'


USERS = {
    "shop": 'names = "shop:*"  read_names = "prices"  quota = "8MiB"',
    "small": 'names = "small:*, common"  quota = "40KiB"  max_names = 12',
    "bank": 'names = "bank:*, common, r*"  quota = "all"  max_names = 1000',
    "app": by_range(0, 4 * MIB),
    "both": 'names = "both:*"  quota = "1MiB"  ' + by_range(SEGMENT, SEGMENT + MIB),
    "trusted": 'read = "all"  write = "all"',
}
TIMES = itertools.count(1)


class Region:
    """A directory entry."""

    def __init__(self, entry, slot):
        self.id, self.state, self.flags, self.address, self.length, self.alignment, self.created_ns, name = (
            struct.unpack_from("<QIIQQQQ32x64s", entry)
        )
        self.name = name.rstrip(b"\0").decode().replace(".-", ":")
        self.key = {"name": self.name, "id": self.id, "created_ns": self.created_ns}
        self.end = self.address + self.length
        self.entry_address = HEADER - 256 * (slot + 1)


def creation(name, length=PAGE, **fields):
    return {"name": name, "length": length, "created_ns": next(TIMES), **fields}


def call(connection, operation, **fields):
    """Repeats a request after UNAVAILABLE, as clients do."""
    return wait_until(
        lambda: (response := connection.call(operation, **fields))["status"] != "UNAVAILABLE" and response,
        what=f"{operation} to be served",
    )


def call_at_once(requests):
    """Sends (connection, fields of CreateRegion) before it reads any response. Returns the responses in the same
    order."""
    numbers = [connection.send("create_region", **fields) for connection, fields in requests]
    responses = {}
    for connection, _ in requests:
        response = connection.receive()
        responses[connection, response["id"]] = response
    return [
        responses[connection, number]
        if responses[connection, number]["status"] != "UNAVAILABLE"
        else call(connection, "create_region", **fields)
        for number, (connection, fields) in zip(numbers, requests)
    ]


class RegionCase(unittest.TestCase):
    """Two nodes, of which the second holds the directory."""

    def setUp(self):
        self.connections = {}

    def user(self, name, node=1):
        if (name, node) not in self.connections:
            self.connections[name, node] = self.enterContext(self.grid.connect_as(name, node))
        return self.connections[name, node]

    def expect(self, response, status="OK", *words):
        self.assertEqual(response["status"], status, response)
        for word in words:
            self.assertIn(word, response["message"])
        return response

    def try_create(self, user, name, length=PAGE, **fields):
        return call(self.user(user), "create_region", **creation(name, length, **fields))

    def region_of(self, response):
        result = self.expect(response)["create_region"]
        region = Region(result["entry"], result["slot"])
        region.expected_bytes = result["expected_bytes"]
        return region

    def create(self, user, name, length=PAGE, **fields):
        return self.region_of(self.try_create(user, name, length, **fields))

    def grow(self, user, region, length):
        return call(self.user(user), "grow_region", region=region.key, length=length)

    def drop(self, user, region):
        return call(self.user(user), "drop_region", region=region.key)

    def read(self, address, length):
        return self.expect(call(self.user("root", address // SEGMENT), "read", address=address, length=length))["read"][
            "data"
        ]

    def write(self, address, data):
        self.expect(call(self.user("root", address // SEGMENT), "write", address=address, data=data))

    def regions(self):
        entries = self.read(END - 256 * KIB, 252 * KIB)
        found = (Region(entries[len(entries) - 256 * (slot + 1) :][:256], slot) for slot in range(len(entries) // 256))
        return [region for region in found if region.state]

    def set_entry(self, region, state, flags):
        """Changes an entry as a client would, with a new generation."""
        generation = struct.unpack("<Q", self.read(HEADER + 16, 8))[0]
        self.expect(
            call(
                self.user("root"),
                "multi",
                writes=[
                    {"address": region.entry_address + 8, "data": struct.pack("<II", state, flags)},
                    {"address": HEADER + 16, "data": struct.pack("<Q", generation + 1)},
                ],
            )
        )

    def usage(self, user):
        (quota,) = self.expect(call(self.user(user), "quotas"))["quotas"]["users"]
        return quota["used_bytes"], quota["used_names"]


class SharedGrid(RegionCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(
            NamesGrid(USERS, nodes=2, segment_size="16MiB", oplog='file = "operations.log"')
        )

    def tearDown(self):
        for region in self.regions():
            self.expect(self.drop("root", region))


class Names(SharedGrid):
    def test_a_user_changes_only_its_own_names(self):
        secret, mine = self.create("bank", "bank:secret"), self.create("shop", "shop.-cart")
        self.assertEqual(mine.name, "shop:cart")
        missing = Region(bytes(80) + b"bank:secreu".ljust(176, b"\0"), 0)
        for user in ("shop", "app", "both"):
            for attempt in (
                lambda region, user=user: self.try_create(user, region.name),
                lambda region, user=user: self.grow(user, region, MIB),
                lambda region, user=user: self.drop(user, region),
            ):
                existing, absent = (
                    self.expect(attempt(region), DENIED, "names")["message"] for region in (secret, missing)
                )
                self.assertEqual(existing, absent.replace("secreu", "secret"))
        self.expect(self.try_create("shop", "dict/prices"), DENIED)
        self.expect(self.try_create("shop", "shop:placed", in_place=True, address=8 * MIB), DENIED, "address")
        self.expect(self.try_create("shop", "shop:aligned", alignment=MIB), DENIED, "alignment")
        self.expect(self.grow("shop", mine, 2 * PAGE))
        self.expect(self.drop("shop", mine))
        self.expect(self.drop("trusted", secret))
        self.assertEqual(self.regions(), [])

    def test_check_name(self):
        for user, name, status in (
            ("shop", "dict/shop:x", "OK"),
            ("shop", "log/prices", "OK"),
            ("shop", "dict/bank:x", DENIED),
            ("app", "bank:x", "OK"),
            ("root", "x", "OK"),
            ("shop", "shop:\n", "INVALID_ARGUMENT"),
        ):
            self.expect(self.user(user).call("check_name", name=name), status)

    def test_the_names_of_servers_and_restores_are_reserved(self):
        for user in ("bank", "app"):
            for name in (
                "migration/0",
                "mcomp/placeholder",
                "dict/restoring-00c0ffee00c0ffee",
                "dict-1/replaced-00c0ffee00c0ffee",
            ):
                self.expect(self.try_create(user, name), DENIED)
        self.create("bank", "dict/restoring-tables")

    def test_invalid_requests(self):
        first = self.create("shop", "dict/shop:first", MIB, structure=True)
        for fields in (
            {"name": ""},
            {"name": "shop:" + "x" * 59},
            {"created_ns": 0},
            {"length": 0},
            {"alignment": 3},
            {"node_plus_one": 3},
            {"type": "x" * 30},
            {"type": "<f8", "shape": [1] * 9},
            {"type": "<f8", "shape": [7]},
            {"structure": True},
            {"name": "log/shop:x", "structure": True, "node_plus_one": 1},
            {"name": "dict-1/shop:other", "first_part": first.key},
        ):
            with self.subTest(fields):
                self.expect(call(self.user("shop"), "create_region", **creation("shop:x") | fields), "INVALID_ARGUMENT")
        self.expect(self.user("shop").call("drop_region"), "INVALID_ARGUMENT")
        for user, name in (("bank", "bank:huge"), ("root", "huge"), ("app", "vast")):
            self.expect(self.try_create(user, name, 2**64 - 1), FULL)
            self.expect(self.grow(user, self.create(user, name), 2**64 - 1), FULL)
        self.expect(self.try_create("root", "wraps", 2**64 - 1, in_place=True, address=2), "OUT_OF_RANGE")
        self.assertEqual(
            self.expect(self.user("shop", 0).call("create_region", **creation("shop:x")), "WRONG_NODE")["wrong_node"][
                "node"
            ],
            1,
        )

    def test_repeated_requests_take_effect_once(self):
        answers = call_at_once([(self.user("shop"), creation("dict/shop:cart", 0, structure=True))] * 3)
        (key,) = {json.dumps(self.region_of(response).key) for response in answers}
        first = self.region_of(answers[0])
        self.expect(self.try_create("shop", first.name, 0, structure=True), "ALREADY_EXISTS")
        self.create("shop", "dict-1/shop:cart", 0, structure=True, first_part=json.loads(key))
        for _ in range(2):
            self.expect(self.grow("shop", first, MIB))
        self.expect(self.drop("shop", first))
        self.assertEqual(self.regions(), [])
        successor = self.create("shop", first.name, 0, structure=True)
        self.expect(self.drop("shop", first))
        self.expect(self.grow("shop", first, MIB), "NOT_FOUND")
        self.expect(self.try_create("shop", "dict-1/shop:cart", 0, structure=True, first_part=first.key), "ABORTED")
        self.assertEqual(
            [(region.key, region.length) for region in self.regions()], [(successor.key, successor.length)]
        )

    def test_only_an_administrator_changes_a_suspect_region(self):
        region = self.create("shop", "shop:doubtful")
        self.set_entry(region, IN_USE, SUSPECT)
        for response in (
            self.grow("shop", region, MIB),
            self.drop("shop", region),
            self.try_create("shop", region.name),
        ):
            self.expect(response, DENIED, "mcomp region trust shop:doubtful")

    def test_a_gateway_acts_with_its_callers_rights_and_is_logged(self):
        gateway = self.user("node")
        self.expect(
            gateway.call("impersonate", identity=f"mcomp://{self.grid.name}/user/shop", serial="1", expiry_s=1 << 40)
        )
        region = self.region_of(call(gateway, "create_region", **creation("shop:logged", 100)))
        self.expect(call(gateway, "create_region", **creation("bank:logged")), DENIED)
        self.expect(call(gateway, "create_region", **creation("shop:large", 9 * MIB)), FULL, "quota")
        self.expect(self.drop("shop", region))
        log = pathlib.Path(self.grid.path("operations.log"))
        for line in (
            f"op=create-region addr={region.address:#x} len=100 status=OK region=shop:logged who=user/shop via=node/0\n",
            "status=PERMISSION_DENIED region=bank:logged who=user/shop",
            " status=OK region=shop:logged who=user/shop\n",
        ):
            wait_until(lambda line=line: line in log.read_text(encoding="utf-8"), what=line)


class Placement(SharedGrid):
    def test_regions_avoid_other_users_ranges(self):
        for user, name in (("root", "payroll"), ("trusted", "notes"), ("shop", "shop:x"), ("both", "both:x")):
            for node, free_from in enumerate((4 * MIB, SEGMENT + MIB)):
                region = self.create(user, f"{name}{node}", node_plus_one=node + 1)
                self.assertGreaterEqual(region.address, free_from)
        self.assertGreaterEqual(
            self.create("root", "dict/payroll", 0, structure=True, may_start_small=True).address % SEGMENT, MIB
        )

    def test_a_user_with_ranges_gets_room_only_inside_them(self):
        for name in ("dict/mine", "jobs/mine", "log/mine"):
            self.assertLessEqual(
                self.create("app", name, 0, structure=True, may_start_small=name != "log/mine").end, 4 * MIB
            )
        self.expect(self.try_create("app", "large", 3 * MIB), FULL, "`write`")
        region = self.create("both", "plain")
        self.assertEqual(region.address, SEGMENT)
        self.expect(self.grow("both", region, MIB))
        self.expect(self.grow("both", region, MIB + 1), FULL)
        for attempt in (
            self.grow("app", region, MIB + 1),
            self.drop("app", region),
            self.try_create("app", "foreign", in_place=True, address=8 * MIB),
            self.try_create("app", "too-long", 2 * PAGE, in_place=True, address=4 * MIB - PAGE),
        ):
            self.expect(attempt, DENIED, "user app may not write")
        self.create("app", "named", in_place=True, address=4 * MIB - PAGE)

    def test_no_region_overflows_into_another_users_range(self):
        self.create("root", "filler", 12 * MIB, node_plus_one=1)
        for name in ("shop:x", "prices", "jobs/restoring-00c0ffee00c0ffee", "payroll"):
            self.expect(self.try_create("root", name, node_plus_one=1), FULL, "another user's")
        self.expect(self.try_create("root", "shop:x", in_place=True, address=MIB), "FAILED_PRECONDITION", "user app")
        self.expect(self.try_create("root", "payroll", in_place=True, address=MIB))

    def test_growth_stops_at_another_users_range(self):
        region = self.create("bank", "bank:x")
        self.expect(self.grow("bank", region, SEGMENT - region.address))
        self.expect(self.grow("root", region, SEGMENT - region.address + 1), FULL)
        self.expect(self.drop("bank", region))
        region = self.create("root", "payroll")
        self.expect(self.grow("root", region, SEGMENT - region.address + 1), FULL, "another user's")

    def test_regions_that_match_a_pattern_get_whole_zeroed_pages(self):
        self.write(4 * MIB + PAGE + 4000, b"unnamed")
        self.addCleanup(self.write, 4 * MIB + PAGE + 4000, bytes(7))
        regions = [
            self.create(user, name, 64)
            for user, name in (("root", "a"), ("shop", "shop:a"), ("bank", "bank:a"), ("root", "prices"))
        ]
        self.assertEqual([(region.address - 4 * MIB) / PAGE for region in regions], [0, 2, 3, 4])
        for user, name, address in (("root", "c", regions[1].end), ("root", "shop:c", regions[0].end)):
            self.expect(
                self.try_create(user, name, 64, in_place=True, address=address), "ALREADY_EXISTS", "share a page"
            )
        self.expect(self.grow("shop", regions[1], PAGE))
        self.assertNotIn("bank", self.expect(self.grow("shop", regions[1], PAGE + 1), FULL)["message"])
        last = self.create("shop", "shop:last", 64, node_plus_one=2)
        follower = self.create("root", "b", 64, node_plus_one=2)
        self.assertEqual(follower.address, last.address + PAGE)
        self.expect(self.drop("root", follower))
        self.create("root", "neighbour", 64, in_place=True, address=last.address + 2 * PAGE - 64)
        self.expect(self.grow("shop", last, PAGE + 1), FULL)


class Quotas(SharedGrid):
    def test_concurrent_creations_do_not_exceed_a_quota(self):
        connections = [self.enterContext(self.grid.connect_as("small", 1)) for _ in range(4)]
        answers = call_at_once(
            [(connections[i % 4], creation(f"small:{i}", 1)) for i in range(24)]
            + [(self.user("shop"), creation("shop:x"))]
        )
        self.expect(answers.pop())
        self.assertEqual(sorted(response["status"] for response in answers), ["OK"] * 10 + [FULL] * 14)
        self.expect(
            self.try_create("small", "small:more"), FULL, "user small uses 40 KiB of its quota of 40 KiB", "`quota`"
        )
        self.expect(self.try_create("bank", "common"), FULL, "several users share this name", "`quota`")
        self.assertNotIn("small", str(self.try_create("bank", "common")))
        self.assertEqual(self.usage("small"), (40 * KIB, 10))
        for name in ("small:a", "small:b"):
            self.create("root", name)
        self.expect(self.try_create("small", "small:more"), FULL, "`max_names`")

    def test_all_parts_of_a_dictionary_must_fit(self):
        self.expect(self.try_create("shop", "dict/shop:d", 3 * MIB, structure=True, parts=3), FULL, "needs 9 MiB more")
        self.expect(
            self.try_create("shop", "dict/shop:d", MIB, structure=True, parts=257), "INVALID_ARGUMENT", "at most 256"
        )
        self.assertNotEqual(self.try_create("shop", "dict/shop:d", 1 << 62, structure=True, parts=4)["status"], "OK")
        self.assertEqual(self.usage("shop"), (0, 0))

    def test_growth_counts_in_whole_pages(self):
        region = self.create("small", "small:x", 1)
        self.expect(self.grow("small", region, 40 * KIB + 1), FULL, "quota")
        self.expect(self.grow("small", region, 39 * KIB))
        self.expect(self.grow("root", region, 47 * KIB))
        self.expect(self.grow("small", region, 48 * KIB))
        self.assertEqual(self.usage("small"), (48 * KIB, 1))

    def test_a_default_length_is_a_sixteenth_of_the_quota(self):
        for user, name in (("shop", "dict/shop:a"), ("shop", "log/shop:a"), ("root", "jobs/shop:a")):
            region = self.create(user, name, 0, structure=True, may_start_small=name != "log/shop:a")
            length = 512 * KIB if name == "log/shop:a" else 256 * KIB  # the others start small
            self.assertEqual((region.length, region.alignment, region.expected_bytes), (length, 64 * KIB, 512 * KIB))
        self.assertEqual(self.create("both", "dict/both:a", 0, structure=True).length, 256 * KIB)
        self.assertEqual(
            self.create("bank", "dict/bank:a", 0, structure=True, may_start_small=True).expected_bytes, MIB
        )

    def test_the_smallest_default_structures_work(self):
        for command in (("dict", "put", "both:a", "key"), ("jobs", "put", "both:a"), ("log", "append", "both:a")):
            self.grid.mcomp(*command, "x" * 5000)
        self.assertEqual(self.usage("both"), (768 * KIB, 3))

    def test_an_interrupted_drop_is_completed(self):
        """At once if its quota is needed, and otherwise in the background."""
        for name in ("small:a", "small:b"):
            region = self.create("small", name, 40 * KIB)
            self.assertEqual(self.read(region.address, 6), bytes(6))
            self.write(region.address, b"secret")
            self.set_entry(region, DROPPED, 0)
        wait_until(lambda: self.usage("small") == (0, 0))
        self.assertEqual(self.read(region.address, 6), bytes(6))

    def test_who_sees_which_quotas(self):
        def users(caller, **fields):
            return [
                quota["user"] for quota in self.expect(call(self.user(caller), "quotas", **fields))["quotas"]["users"]
            ]

        self.assertEqual(
            [users("root"), users("root", after="both"), users("shop"), users("app"), users("app", user="app")],
            [["bank", "both", "shop", "small"], ["shop", "small"], ["shop"], [], ["app"]],
        )
        self.assertEqual(
            call(self.user("shop"), "quotas")["quotas"]["users"],
            [
                {
                    "user": "shop",
                    "names": ["shop:*"],
                    "read_names": ["prices"],
                    "quota_bytes": 8 * MIB,
                    "used_bytes": 0,
                    "max_names": 100,
                    "used_names": 0,
                }
            ],
        )
        for caller, user, status in (("shop", "bank", DENIED), ("shop", "eve", DENIED), ("root", "eve", "NOT_FOUND")):
            self.expect(call(self.user(caller), "quotas", user=user), status)

    def test_a_reload_changes_quotas_and_reveals_overlaps(self):
        region = self.create("shop", "shop:x")
        self.addCleanup(self.grid.set_users, USERS)
        many = {f"user{i:03}": f'read_names = "{"x" * 60}, {"y" * 60}"' for i in range(300)}
        self.grid.set_users(USERS | many | {"shop": 'names = "shop:*"  quota = "4KiB"', "app": by_range(0, region.end)})
        self.expect(self.try_create("shop", "shop:y"), FULL, "quota")
        first = call(self.user("root"), "quotas")["quotas"]
        rest = call(self.user("root"), "quotas", after=first["users"][-1]["user"])["quotas"]
        self.assertEqual((first["more"], rest["more"], len(first["users"] + rest["users"])), (True, False, 304))
        self.assertEqual(
            (first["warnings"], rest["warnings"]), (["region shop:x of user shop is in a range of user app"], [])
        )
        self.assertEqual(call(self.user("shop"), "quotas")["quotas"]["warnings"], [])


class SmallGrids(unittest.TestCase):
    def test_users_leave_the_last_entries_to_administrators(self):
        with (
            NamesGrid({"app": 'read = "all"  write = "all"'}, segment_size="256KiB") as grid,
            grid.connect_as("app") as app,
            grid.connect_as("root") as root,
        ):
            answers = call_at_once([(app, creation(f"lock{i}", 64)) for i in range(48)])
            self.assertEqual(
                [response["create_region"]["directory_slots"] for response in answers if response["status"] == "OK"],
                [48] * 45,
            )
            self.assertEqual(
                [response["message"].count("administrators") for response in answers if response["status"] != "OK"],
                [1] * 3,
            )
            self.assertEqual(call(root, "create_region", **creation("nightly", 64))["status"], "OK")

    def test_users_who_share_a_range_get_no_warning(self):
        with NamesGrid(
            {"app": 'read = "all"  write = "128KiB..256KiB"', "report": 'read = "128KiB..256KiB"'},
            segment_size="256KiB",
        ) as grid:
            self.assertEqual(grid.mcomp_as("app", "region", "create", "totals", PAGE).stderr, b"")

    def test_without_tls_anyone_may_create_regions(self):
        with Grid(tls=False) as grid, Connection(grid.port(), tls=False) as node:
            self.assertEqual(
                [
                    node.call("create_region", **creation("x"))["status"],
                    node.call("check_name", name="x")["status"],
                    node.call("quotas")["quotas"]["users"],
                ],
                ["OK", "OK", []],
            )


class Failures(RegionCase):
    def setUp(self):
        super().setUp()
        self.grid = self.enterContext(
            NamesGrid(USERS, nodes=2, segment_size="16MiB", server="workers = 1  io_threads = 1")
        )
        self.addCleanup(self.grid.servers[0].kill, signal.SIGCONT)

    def hang_node_0(self, user, requests):
        """Suspends node 0, and asks for that many regions there. Returns the connection, once the server has them all,
        and the responses so far."""
        self.grid.servers[0].kill(signal.SIGSTOP)
        connection = self.enterContext(self.grid.connect_as(user, 1))
        for i in range(requests):
            connection.send("create_region", **creation(f"{user}:stuck{i}", node_plus_one=1))
        last = connection.send("status")
        return connection, list(
            itertools.takewhile(lambda response: response["id"] != last, iter(connection.receive, None))
        )

    def test_a_hanging_node_does_not_stop_creations_elsewhere(self):
        stuck, responses = self.hang_node_0("bank", 200)
        self.create("shop", "shop:x", node_plus_one=2)
        self.create("bank", "bank:x", node_plus_one=2)
        responses += [stuck.receive() for _ in range(200 - len(responses))]
        self.assertEqual({response["status"] for response in responses}, {"UNAVAILABLE"})

    def test_a_timeout_names_the_node_that_hangs(self):
        self.create("shop", "shop:first", node_plus_one=2)
        self.grid.servers[0].kill(signal.SIGSTOP)
        wait_until(
            lambda: (
                "node 0"
                in self.user("shop").call("create_region", 500, **creation("shop:x", node_plus_one=1))["message"]
            )
        )

    def test_a_queue_is_bounded_and_survives_its_connection(self):
        self.grid.servers[0].kill(signal.SIGSTOP)
        with self.grid.connect_as("shop", 1) as flood:
            flood.raw(
                b"".join(request("create_region", i + 1, **creation("shop:x", node_plus_one=1)) for i in range(1200))
            )
            self.expect(flood.receive(), "UNAVAILABLE")
            flood.reset()
        self.create("bank", "bank:x", node_plus_one=2)

    def test_the_node_stops_while_requests_wait(self):
        stuck, responses = self.hang_node_0("shop", 20)
        self.assertEqual(self.grid.kill(1, signal.SIGTERM), 0)
        self.assertEqual([response["status"] for response in responses + stuck.until_closed()], ["UNAVAILABLE"] * 20)
        self.grid.servers[0].kill(signal.SIGCONT)
        self.grid.start(1)
        self.create("shop", "shop:x", node_plus_one=1)


if __name__ == "__main__":
    case.main()
