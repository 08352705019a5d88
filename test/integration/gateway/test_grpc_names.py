#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Rights by name, quotas and names with colons, through the gRPC gateway."""

import signal
import struct
from concurrent.futures import ThreadPoolExecutor

from lib import case
from lib.gateway import Client, GatewayCase, Status, api, grpc, is_not_applied
from lib.name_table import NameTableCase
from lib.names import NamesGrid
from lib.waiting import wait_until

MIB = 1 << 20
ONE, SECRET = api.Value(integer=1), api.Value(text="secret")
USERS = {
    "shop": 'names = "shop:*"  read_names = "prices"  quota = "all"',
    "other": 'names = "other:*"  quota = "all"',
    "small": 'names = "small:*"  quota = "2MiB"  max_names = 3',
    "single": 'names = "single:*"  quota = "all"  max_names = 1',
}
KINDS = {
    "region": api.RegionOptions(),
    "dictionary": api.DictionaryOptions(),
    "queue": api.QueueOptions(),
    "log": api.LogOptions(),
}


def reads(name):
    return [
        ("Get", {"dictionary": name, "key": "k"}),
        ("Scan", {"dictionary": name}),
        ("ListJobs", {"queue": name}),
        ("GetJob", {"queue": name, "id": 1}),
        ("ReadLog", {"log": name}),
        ("Read", {"region": name, "length": 8}),
        *(("DescribeResource", {kind: name}) for kind in KINDS),
    ]


def changes(name):
    key = {"dictionary": name, "key": "k"}
    return [
        ("Put", {**key, "value": ONE}),
        ("Delete", key),
        ("Clear", {"dictionary": name}),
        ("PutJob", {"queue": name, "value": ONE}),
        ("TakeJob", {"queue": name}),
        ("AppendLog", {"log": name, "value": ONE}),
        ("Write", {"region": name, "data": b"x"}),
        ("AcquireLock", {"lock": f"{name}+8"}),
        ("Transact", {"operations": [api.Operation(put=api.PutRequest(**key, value=ONE))]}),
        *(("DropResource", {kind: name}) for kind in KINDS),
    ]


def creations(name):
    return [("CreateResource", {"name": name, "size_bytes": MIB, kind: options}) for kind, options in KINDS.items()]


class Names(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(NamesGrid(USERS, nodes=2, segment_size="64MiB"))

    def connect(self, user, node=0):
        self.grid.credentials(user)
        return self.enterContext(
            Client(
                self.grid,
                node,
                None if user == "root" else self.grid.authorities[self.grid.name].certificate(f"user-{user}"),
            )
        )

    def call_all(self, client, calls):
        for method, fields in calls:
            getattr(client, method)(**fields)

    def failure(self, client, method, fields):
        with self.assertRaises(grpc.RpcError, msg=f"{method} {fields}") as caught:
            getattr(client, method)(**fields)
        return caught.exception.code(), is_not_applied(caught.exception), caught.exception.details()

    def test_a_user_creates_uses_and_drops_each_kind(self):
        shop = self.connect("shop")
        self.call_all(
            shop,
            creations("shop:all")
            + reads("shop:all")
            + [call for call in changes("shop:all") if call[0] != "DropResource"],
        )
        for kind in KINDS:
            self.assertEqual([shop.DropResource(**{kind: "shop:all"}).dropped for _ in range(2)], [True, False])
            self.assert_refused(Status.NOT_FOUND, "shop:all", shop.DescribeResource, **{kind: "shop:all"})
        self.assertFalse(shop.Get(dictionary="shop:all", key="k").HasField("entry"))

    def test_a_stored_spelling_is_refused(self):
        shop, colon, stored = self.connect("shop"), "shop:a:b", "shop.-a.-b"
        operations = [
            api.Operation(increment=api.IncrementRequest(dictionary=name, key="k", integer=1))
            for name in (colon, stored)
        ]
        self.assert_refused(Status.INVALID_ARGUMENT, "stored spelling", shop.Transact, operations=operations)
        self.assertEqual(shop.Increment(dictionary=colon, key="k", integer=1).value.integer, 1)
        shop.PutJob(queue=colon, value=ONE)
        job = shop.TakeJob(queue=colon, lease_ms=3600000).job
        self.assertEqual(job.queue, colon)
        self.connect("shop", 1).FinishJob(job_token=job.job_token)
        self.assertFalse(shop.ListJobs(queue=colon).jobs)
        longest = "shop:" + "x" * 250
        shop.Put(dictionary=longest, key="k", value=ONE)
        self.assert_refused(
            Status.INVALID_ARGUMENT, "255 bytes", shop.Put, dictionary=longest + "x", key="k", value=ONE
        )

    def test_a_hidden_name_looks_like_a_missing_one(self):
        shop = self.connect("shop")
        self.call_all(self.connect("other"), creations("other:a") + reads("other:a"))
        for hidden, missing in zip(
            *(reads(name) + changes(name) + creations(name) for name in ("other:a", "other:b")), strict=True
        ):
            with self.subTest(str(hidden)):
                status, not_applied, message = self.failure(shop, *hidden)
                self.assertEqual((status, not_applied), (Status.PERMISSION_DENIED, True), message)
                self.assertRegex(message, "user shop may not.*names")
                self.assertEqual(self.failure(shop, *missing), (status, True, message.replace("other:a", "other:b")))

    def test_read_names_only_read(self):
        shop, root = self.connect("shop"), self.connect("root")
        self.call_all(root, creations("prices"))
        root.Put(dictionary="prices", key="k", value=SECRET)
        self.call_all(shop, reads("prices"))
        raw = [
            ("Read", {"region": f"{kind}/prices", "offset": 65536, "length": 4096}) for kind in ("dict", "jobs", "log")
        ]
        for call in changes("prices") + raw:
            with self.subTest(str(call)):
                status, not_applied, message = self.failure(shop, *call)
                self.assertEqual((status, not_applied), (Status.PERMISSION_DENIED, True), message)
        self.assertEqual(shop.Get(dictionary="prices", key="k").entry.value, SECRET)

    def test_a_cached_name_never_leads_to_the_next_owner_of_its_memory(self):
        shop, dropper, other = self.connect("shop"), self.connect("shop", 1), self.connect("other")
        self.call_all(shop, creations("shop:old") + reads("shop:old"))
        address = shop.DescribeResource(region="shop:old").region.address
        for kind in KINDS:
            dropper.DropResource(**{kind: "shop:old"})
        other.CreateResource(name="other:new", size_bytes=MIB, region=api.RegionOptions(node=address // (64 * MIB)))
        other.Write(region="other:new", data=b"secret")
        other.Put(dictionary="other:new", key="k", value=SECRET)
        self.assert_refused(Status.NOT_FOUND, "shop:old", shop.Read, region="shop:old", length=6)
        self.assert_refused(Status.PERMISSION_DENIED, "user shop may not", shop.Read, address=address, length=6)
        self.assertFalse(shop.Get(dictionary="shop:old", key="k").HasField("entry"))
        self.assertFalse(shop.ReadLog(log="shop:old").entries)
        shop.PutJob(queue="shop:old", value=ONE)
        self.assertEqual(dropper.TakeJob(queue="shop:old").job.value, ONE)

    def test_a_lock_is_lost_with_its_region(self):
        shop = self.connect("shop")
        held = shop.AcquireLock(lock="shop:lock")
        self.assertTrue(held.lock_token)
        self.assertTrue(shop.DropResource(region="shop.-lock").dropped)
        self.assertFalse(shop.RenewLock(lock_token=held.lock_token).renewed)
        for _ in range(2):  # the node has forgotten the lock by the second time
            shop.ReleaseLock(lock_token=held.lock_token)
        again = shop.AcquireLock(lock="shop:lock", wait_ms=30000)
        self.assertTrue(again.lock_token)
        shop.ReleaseLock(lock_token=again.lock_token)

    def test_quotas(self):
        small = self.connect("small")
        self.assert_refused(
            Status.RESOURCE_EXHAUSTED,
            "quota",
            small.CreateResource,
            name="small:r",
            size_bytes=3 * MIB,
            region=api.RegionOptions(),
        )
        self.assert_refused(
            Status.RESOURCE_EXHAUSTED,
            "quota",
            small.CreateResource,
            name="small:wide",
            size_bytes=3 * MIB,
            dictionary=api.DictionaryOptions(node_count=2),
        )
        self.assert_refused(Status.NOT_FOUND, "small:wide", small.DescribeResource, dictionary="small:wide")
        with self.assertRaises(grpc.RpcError) as caught:
            for number in range(1000):
                small.Put(dictionary="small:d", key=str(number), value=api.Value(data=bytes(8000)))
        self.assertEqual(
            (caught.exception.code(), is_not_applied(caught.exception)),
            (Status.RESOURCE_EXHAUSTED, True),
            caught.exception.details(),
        )
        self.assertIn("quota", caught.exception.details())
        self.connect("other").Put(dictionary="other:d", key="k", value=ONE)
        small.DropResource(dictionary="small:d")
        for number in range(3):
            small.CreateResource(name=f"small:{number}", size_bytes=8, region=api.RegionOptions())
        self.assertTrue(small.AcquireLock(lock="small:lock").acquired)
        self.assert_refused(Status.RESOURCE_EXHAUSTED, "max_names", small.AppendLog, log="small:log", value=ONE)

    def test_unwritten_dictionaries_give_way(self) -> None:
        self.grid = self.enterContext(NamesGrid(USERS, nodes=2, segment_size="8MiB"))
        single = self.connect("single")
        for name in "single:first", "single:second":
            single.CreateResource(name=name, dictionary=api.DictionaryOptions())
            single.Get(dictionary=name, key="k")
        single.Put(dictionary="single:first", key="k", value=ONE)
        self.assertFalse(single.Get(dictionary="single:second", key="k").HasField("entry"))
        self.assert_refused(
            Status.RESOURCE_EXHAUSTED, "max_names", single.Put, dictionary="single:second", key="k", value=ONE
        )
        self.assertEqual(single.Get(dictionary="single:first", key="k").entry.value, ONE)
        single.DropResource(dictionary="single:first")
        single.TakeJob(queue="single:polled")
        single.CreateResource(name="single:created", queue=api.QueueOptions())
        self.assertFalse(single.TakeJob(queue="single:polled").HasField("job"))
        self.assert_refused(Status.RESOURCE_EXHAUSTED, "max_names", single.PutJob, queue="single:polled", value=ONE)

    def test_a_reload_takes_rights_from_cached_names(self):
        self.addCleanup(self.grid.set_users, USERS)
        shop = self.connect("shop")
        shop.Put(dictionary="shop:kept", key="k", value=ONE)
        self.grid.set_users(USERS | {"shop": 'read_names = "shop:*"'})
        self.assertEqual(shop.Get(dictionary="shop:kept", key="k").entry.value, ONE)
        self.assert_refused(
            Status.PERMISSION_DENIED, "user shop may not", shop.Put, dictionary="shop:kept", key="k", value=ONE
        )
        self.grid.set_users(USERS | {"shop": 'read_names = "prices"'})
        self.assert_refused(Status.PERMISSION_DENIED, "user shop may not", shop.Get, dictionary="shop:kept", key="k")


class Shrinking(NameTableCase):
    def create_dictionary(self, name):
        region = self.create("shop", f"dict/{name}", MIB, alignment=64 << 10)
        self.ok(self.connect("shop"), "open_part", part={"address": region.address, "length": MIB}, dict={})
        return region

    def set_length(self, region, length):
        """Changes only the directory entry, as a shrinking part does before its node starts a new epoch."""
        self.at_directory("root", "write", address=self.entry_address(region) + 24, data=struct.pack("<Q", length))

    def count_lookups(self):
        operations = self.at_directory("root", "stats")["operations"]
        return sum(sum(each["latency_count"]) for each in operations if each["operation"] == "look-up")

    def test_a_dictionary_shrinks_between_its_lookup_and_its_opening(self):
        self.grid = self.enterContext(NamesGrid(USERS, nodes=2, segment_size=str(16 * MIB)))
        self.create_dictionary("shop:first")
        region = self.create_dictionary("shop:shrinking")
        client = self.enterContext(Client(self.grid, 1, self.grid.authorities[self.grid.name].certificate("user-shop")))
        client.Put(dictionary="shop:first", key="k", value=ONE)  # The gateway learns the epoch of node 0.
        server = self.grid.servers[0]
        with ThreadPoolExecutor() as pool:
            server.kill(signal.SIGSTOP)
            try:
                self.set_length(region, 2 * MIB)
                lookups = self.count_lookups()
                put = pool.submit(client.Put, dictionary="shop:shrinking", key="k", value=ONE)
                wait_until(lambda: self.count_lookups() > lookups, what="the gateway's lookup")
                self.set_length(region, MIB)
            finally:
                server.kill(signal.SIGCONT)
            put.result()
        self.assertEqual(client.Get(dictionary="shop:shrinking", key="k").entry.value, ONE)


class OneNode(GatewayCase):
    def test_a_waiting_take_ends_when_only_reading_is_left(self):
        with NamesGrid(USERS) as grid:
            shop = self.enterContext(Client(grid, 0, grid.authorities[grid.name].user("shop")))
            shop.TakeJob(queue="shop:q")

            def is_refused():
                """The call may come too late to wait, or its wait may end first on a slow machine."""
                grid.set_users(USERS)
                waiting = shop.start("TakeJob", queue="shop:q", wait_ms=30000)
                shop.TakeJob(queue="shop:q")  # gives the first call time to start waiting
                grid.set_users({"shop": 'read_names = "shop:*"'})
                return waiting.code() == Status.PERMISSION_DENIED

            wait_until(is_refused, what="a waiting TakeJob to be refused")

    def test_no_region_is_placed_in_a_users_range(self):
        with NamesGrid({"app": 'read = "0..31MiB"'}) as grid, Client(grid) as root:
            self.assert_refused(
                Status.RESOURCE_EXHAUSTED,
                "another user's",
                root.CreateResource,
                name="large",
                size_bytes=4 * MIB,
                region=api.RegionOptions(),
            )


if __name__ == "__main__":
    case.main()
