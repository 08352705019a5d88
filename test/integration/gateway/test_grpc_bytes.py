#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Read, Write, GetGrid and the methods on resources, and what all calls share: validation, outcomes, the cache of
names, and metrics."""

import random
import signal
import urllib.request
from concurrent.futures import ThreadPoolExecutor

from lib import case
from lib.gateway import SERVICE, Client, GatewayCase, Status, api, grpc, is_not_applied
from lib.grid import Grid, Port
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE_S, wait_until

MIB = 1 << 20
NODE = 8 * MIB
LIMIT = 3 * MIB


def call_encoded(client, method, request):
    return client.channel.unary_unary(f"/{SERVICE.full_name}/{method}")(
        request, timeout=PATIENCE_S, wait_for_ready=True
    )


def await_own_error(test, call, **fields):
    """Returns the error with which the gateway answers shortly before the deadline."""

    def attempt(scale):
        with test.assertRaises(grpc.RpcError) as raised:
            call(timeout=1.6 * scale, **fields)
        if raised.exception.code() == Status.DEADLINE_EXCEEDED:
            raise Late("the client gave up before the gateway")
        return raised.exception

    return repeat_if_stalled(test, 0.1, attempt)


class SharedGrid(GatewayCase):
    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(Grid(nodes=2, segment_size="8MiB"))
        cls.client, cls.other = (cls.enterClassContext(Client(cls.grid, node)) for node in range(2))

    def create_region(self, name, size_bytes, **options):
        """Creates a region through the second gateway, and returns its address."""
        self.other.CreateResource(name=name, size_bytes=size_bytes, region=api.RegionOptions(**options))
        self.addCleanup(self.other.DropResource, region=name)
        return self.other.DescribeResource(region=name).region.address


class Addresses(SharedGrid):
    def test_get_grid(self):
        found = self.client.GetGrid()
        self.assertEqual(
            (found.name, found.size_bytes, found.node_count, found.node_size_bytes, found.max_transfer_bytes),
            (self.grid.name, 2 * NODE, 2, NODE, LIMIT),
        )
        self.assertIn(found.server_version, self.grid.mcomp("--version").stdout.decode())

    def test_ranges_of_all_sizes_on_one_node_and_on_two(self):
        generator = random.Random(1)
        for address, length in (
            (0, 1),
            (2 * NODE - 5, 5),
            (NODE - 1, 2),
            (4096, 70000),
            (NODE, LIMIT),
            (NODE - MIB, LIMIT),
        ):
            data = generator.randbytes(length)
            self.client.Write(address=address // 2, offset=address - address // 2, data=data)
            self.assertTrue(self.other.Read(address=address, length=length).data == data, (address, length))
        self.assertEqual(self.grid.mcomp("read", NODE - 4, 8).stdout, data[MIB - 4 : MIB + 4])
        self.client.Write(address=2 * NODE)
        self.assertEqual(self.client.Read(address=2 * NODE).data, b"")

    def test_a_range_on_two_nodes_is_atomic(self):
        address, length = NODE - 100000, 200000
        self.client.Write(address=address, data=bytes(length))

        def write(client, values):
            for value in values:
                client.Write(address=address, data=bytes([value % 256]) * length)

        rounds = case.scale(500, least=100)
        with ThreadPoolExecutor() as pool:
            writers = [
                pool.submit(write, client, range(i, 2 * rounds, 2))
                for i, client in enumerate((self.client, self.other))
            ]
            while True:
                data = self.client.Read(address=address, length=length).data
                self.assertEqual(data.count(data[:1]), length)
                if all(writer.done() for writer in writers):
                    break
            for writer in writers:
                writer.result()

    def test_invalid_ranges(self):
        self.assert_refused(Status.INVALID_ARGUMENT, "set either region or address", self.client.Write, data=b"x")
        self.assert_refused(
            Status.INVALID_ARGUMENT, "name of the region is required", self.client.Write, region="", data=b"x"
        )
        self.assert_refused(Status.INVALID_ARGUMENT, "at most 3145728", self.client.Read, address=0, length=LIMIT + 1)
        self.assert_refused(
            Status.INVALID_ARGUMENT, "at most 3145728", self.client.Write, address=0, data=bytes(LIMIT + 1)
        )
        self.assert_refused(
            Status.INVALID_ARGUMENT,
            "ReadRequest.offset must not be negative",
            self.client.Read,
            address=8,
            offset=-8,
            length=1,
        )
        self.assert_refused(
            Status.OUT_OF_RANGE, "not within the grid", self.client.Write, address=2 * NODE - 1, data=b"xy"
        )
        self.assert_refused(
            Status.OUT_OF_RANGE, "not within the grid", self.client.Read, address=2**63 - 1, offset=2**63 - 1, length=2
        )

    def test_an_unknown_field_or_method_is_refused(self):
        self.client.Write(address=64, data=b"old")
        request = api.WriteRequest(address=64, data=b"new").SerializeToString() + b"\x78\x01"
        self.assert_refused(
            Status.UNIMPLEMENTED,
            "field 15 of WriteRequest: upgrade the servers first",
            lambda: call_encoded(self.client, "Write", request),
        )
        self.assert_refused(
            Status.UNIMPLEMENTED, "does not know the method", lambda: call_encoded(self.client, "Wrote", b"")
        )
        self.assert_refused(Status.INTERNAL, "not a valid", lambda: call_encoded(self.client, "Write", request[:-4]))
        self.assertEqual(self.client.Read(address=64, length=3).data, b"old")

    def test_exactly_the_strings_of_the_proto_must_be_utf8(self):
        fields = [
            (method.name, field)
            for method in SERVICE.methods
            for field in method.input_type.fields
            if field.type in (field.TYPE_STRING, field.TYPE_BYTES)
        ]
        self.assertGreater(len(fields), 50)
        for method, field in fields:
            # field 127 is unknown, so the call never runs
            request = bytes([field.number << 3 | 2, 1, 0xFF]) + b"\xf8\x07\x00"
            expected = (
                (Status.INVALID_ARGUMENT, f"{field.name} is a string")
                if field.type == field.TYPE_STRING
                else (Status.UNIMPLEMENTED, "field 127")
            )
            with self.subTest(field.full_name):
                self.assert_refused(
                    *expected, lambda method=method, request=request: call_encoded(self.client, method, request)
                )


class Regions(SharedGrid):
    def test_offsets_count_from_the_start_of_the_region(self):
        address = self.create_region("wide", NODE + MIB)
        offset = NODE - address - 2
        self.client.Write(region="wide", offset=offset, data=b"span")
        self.assertEqual(self.other.Read(region="wide", offset=offset, length=4).data, b"span")
        self.assertEqual(self.client.Read(address=NODE - 2, length=4).data, b"span")
        self.assert_refused(
            Status.OUT_OF_RANGE,
            "not within the region wide",
            self.client.Write,
            region="wide",
            offset=NODE + MIB - 1,
            data=b"xy",
        )

    def test_invalid_names(self):
        for name in ("a\0b", "a\tb", "a" * 256, "a" * 100000):
            self.assert_refused(
                Status.INVALID_ARGUMENT, "not a valid name for a region", self.client.Read, region=name, length=1
            )

    def test_a_missing_region_is_not_cached(self):
        for i in range(case.scale(50)):
            name = f"late-{i}"
            earlier = [self.client.start("Read", region=name, length=1) for _ in range(4)]
            self.assert_refused(Status.NOT_FOUND, f"there is no region {name}", self.client.Read, region=name, length=1)
            self.create_region(name, 64)
            self.assertEqual(self.client.Read(region=name, length=1).data, b"\0")
            for call in earlier:
                self.assertIn(call.code(), (Status.OK, Status.NOT_FOUND))

    def test_the_memory_of_a_dropped_region_is_never_used(self):
        attempts = (
            ("Write", {"data": b"stale"}),
            ("Read", {"length": 5}),
            ("Read", {"offset": NODE - 1, "length": 2}),
            ("Read", {}),
            ("Write", {}),
        )
        for method, fields in attempts:
            address = self.create_region("first", NODE + MIB)
            getattr(self.client, method)(region="first", **fields)
            self.assertTrue(self.other.DropResource(region="first").dropped)
            self.assertEqual(self.create_region("second", NODE + MIB), address)
            self.other.Write(region="second", data=b"fresh")
            self.assert_refused(
                Status.NOT_FOUND, "there is no region first", getattr(self.client, method), region="first", **fields
            )
            self.assertEqual(self.client.Read(region="second", length=5).data, b"fresh")
            self.other.DropResource(region="second")

    def test_a_recreated_or_grown_region_is_followed(self):
        old = self.create_region("moved", 4096, node=0)
        self.client.Write(region="moved", data=b"old")
        self.other.DropResource(region="moved")
        new = self.create_region("moved", 4096, node=1)
        self.client.Write(region="moved", data=b"new")
        self.assertEqual(
            [self.other.Read(address=address, length=3).data for address in (old, new)], [bytes(3), b"new"]
        )
        self.grid.mcomp("region", "grow", "moved", "8KiB")
        self.assertEqual(self.client.Read(region="moved", offset=8000, length=2).data, bytes(2))

    def test_many_lookups_at_once(self):
        self.create_region("kept", 64)
        self.client.Write(region="kept", data=b"here")
        for call in [self.client.start("Read", region=f"absent-{i}", length=1) for i in range(case.scale(1000))]:
            self.assertEqual(call.code(), Status.NOT_FOUND)
        self.assertEqual(self.client.Read(region="kept", length=4).data, b"here")


class Resources(SharedGrid):
    def create(self, name, kind, size_bytes=0, **options):
        self.client.CreateResource(name=name, size_bytes=size_bytes, **{kind: options})
        self.addCleanup(self.client.DropResource, **{kind: name})
        return self.other.DescribeResource(**{kind: name})

    def test_array(self):
        found = self.create("grid", "region", node=1, element_type="float64", shape=[2, 3])
        self.assertEqual(
            (found.size_bytes, found.region.address // NODE, found.region.element_type, found.region.shape),
            (48, 1, "<f8", [2, 3]),
        )
        self.assertEqual(self.create("grid", "region", element_type="<f8", shape=[2, 3]), found)
        self.assert_refused(
            Status.ALREADY_EXISTS,
            "another size, type or shape",
            self.create,
            name="grid",
            kind="region",
            element_type="<f8",
            shape=[3, 2],
        )

    def test_dictionary_and_cache(self):
        self.assertEqual(self.create("d", "dictionary", 2 * MIB, node_count=2).size_bytes, 2 * MIB)
        for i in range(10):
            self.client.Put(dictionary="d", key=str(i), value={"integer": i})
        found = self.create("d", "dictionary", 4 * MIB)
        self.assertEqual((found.size_bytes, found.dictionary.cache, found.dictionary.entry_count), (2 * MIB, False, 10))
        self.assertGreater(found.dictionary.used_bytes, 0)
        self.assert_refused(
            Status.ALREADY_EXISTS, "is not a cache", self.create, name="d", kind="dictionary", cache=True
        )
        self.other.DropResource(dictionary="d")
        self.assertTrue(self.create("d", "dictionary", cache=True).dictionary.cache)
        self.assert_refused(Status.ALREADY_EXISTS, "is a cache", self.create, name="d", kind="dictionary")
        self.client.Put(dictionary="d", key="k", value={"integer": 1})
        self.assertEqual(self.other.DescribeResource(dictionary="d").dictionary.entry_count, 1)

    def test_reading_does_not_recreate_a_dropped_dictionary(self):
        self.client.Put(dictionary="gone", key="k", value={"integer": 1})
        self.other.DropResource(dictionary="gone")
        self.assertFalse(self.client.Get(dictionary="gone", key="k").HasField("entry"))
        self.assertFalse(self.other.DropResource(dictionary="gone").dropped)

    def test_queue_and_log(self):
        self.create("work", "queue", max_attempts=7)
        for delay_ms in (0, 0, 10**9):
            self.client.PutJob(queue="work", value={"text": "x"}, delay_ms=delay_ms)
        self.assertEqual(
            self.create("work", "queue").queue, api.QueueInfo(max_attempts=7, ready_count=2, delayed_count=1)
        )
        self.assertEqual(
            self.create("work", "log", MIB),
            api.DescribeResourceResponse(size_bytes=MIB, log={"first_number": 1, "next_number": 1}),
        )
        self.client.AppendLog(log="work", value={"text": "x"})
        self.assertEqual(self.other.DescribeResource(log="work").log.next_number, 2)

    def test_settings_that_an_existing_resource_lacks_are_reported(self):
        for kind, options, other, warning in (
            ("region", {"node": 1}, {"region": {"node": 0}}, "on node 1"),
            ("dictionary", {"node_count": 2}, {"dictionary": {"node_count": 1}}, "with nodes 2"),
            ("dictionary", {}, {"size_bytes": 3 * MIB}, "with size"),
            ("dictionary", {"cache": True, "node_count": 2}, {"size_bytes": 3 * MIB}, "with size"),
            ("log", {}, {"size_bytes": MIB}, "with size"),
        ):
            with self.subTest(kind=kind, other=other):
                request = {"name": "kept", "size_bytes": 2 * MIB + 3, kind: options}
                for _ in range(2):
                    self.assertEqual(self.client.CreateResource(**request).warnings, [])
                (text,) = self.client.CreateResource(**{**request, **other}).warnings
                self.assertIn(f"kept exists {warning}", text)
                self.client.DropResource(**{kind: "kept"})

    def test_a_queue_with_other_attempts_is_refused(self):
        for attempts in 7, 7, 0:
            self.client.CreateResource(name="seven", queue={"max_attempts": attempts})
        self.assert_refused(
            Status.ALREADY_EXISTS,
            "attempts 7, not 3",
            self.client.CreateResource,
            name="seven",
            queue={"max_attempts": 3},
        )
        self.client.DropResource(queue="seven")

    def test_drop(self):
        for kind in ("region", "dictionary", "queue", "log"):
            self.create("doomed", kind, MIB)
            self.assertEqual([self.other.DropResource(**{kind: "doomed"}).dropped for _ in range(2)], [True, False])
            self.assert_refused(
                Status.NOT_FOUND, f"there is no {kind} doomed", self.client.DescribeResource, **{kind: "doomed"}
            )

    def test_the_names_of_structures_are_reserved(self):
        for name in ("dict/x", "jobs/x", "log/x", "dict-1/x"):
            self.assert_refused(
                Status.INVALID_ARGUMENT,
                "are reserved",
                self.client.CreateResource,
                name=name,
                size_bytes=64,
                region={},
            )
            self.assertFalse(self.client.DropResource(region=name).dropped)
        for name, kind in (("dict-x/x", "region"), ("logs/x", "region"), ("log/x", "dictionary")):
            self.create(name, kind, MIB)

    def test_a_structure_that_fits_nowhere_has_a_remedy(self):
        for kind in ("dictionary", "queue", "log"):
            self.assert_refused(
                Status.RESOURCE_EXHAUSTED,
                "not needed, or add a node;",
                self.create,
                name="huge",
                kind=kind,
                size_bytes=3 * NODE,
            )

    def test_refused_requests_leave_nothing_behind(self):
        for method in (self.client.CreateResource, self.client.DescribeResource, self.client.DropResource):
            self.assert_refused(Status.INVALID_ARGUMENT, "set one of region, dictionary, queue and log", method)
        invalid = (
            ("size_bytes is required", {"region": {}}),
            ("there is no node 2", {"region": {"node": 2}, "size_bytes": 1}),
            ("both element_type and shape", {"region": {"shape": [1]}}),
            ("dimensions", {"region": {"element_type": "<f8", "shape": [1] * 9}}),
            ("element_type is not", {"region": {"element_type": "<f8\0", "shape": [1]}}),
            ("max_attempts", {"queue": {"max_attempts": 10001}}),
            ("1 MiB or more", {"log": {}, "size_bytes": 1}),
            ("cannot be on 3 nodes", {"dictionary": {"node_count": 3}}),
        )
        for text, fields in invalid:
            self.assert_refused(Status.INVALID_ARGUMENT, text, self.client.CreateResource, name="bad", **fields)
        for kind in ("region", "dictionary", "queue", "log"):
            for size_bytes in (3 * NODE, 2**63 - 1):
                self.assert_refused(
                    Status.RESOURCE_EXHAUSTED,
                    "free",
                    self.client.CreateResource,
                    name="bad",
                    size_bytes=size_bytes,
                    **{kind: {}},
                )
            self.assertFalse(self.client.DropResource(**{kind: "bad"}).dropped)


class Faults(GatewayCase):
    def test_a_dead_node_holds_up_only_its_own_data(self):
        with Grid(nodes=2, segment_size="8MiB") as grid, Client(grid, 1) as client:
            for i in range(5):
                grid.mcomp("region", "create", f"dict/lost-{i}", 4096, "--node", 0)
            client.CreateResource(name="wide", size_bytes=NODE + MIB, region={})
            boundary = NODE - client.DescribeResource(region="wide").region.address
            grid.kill(0)
            lookups = [client.start("Get", dictionary=f"lost-{i}", key="k") for i in range(5)]
            client.Write(region="wide", offset=boundary, data=b"alive")
            self.assertFalse(any(lookup.done() for lookup in lookups))
            for error in (
                await_own_error(self, client.Read, address=0, length=1),
                await_own_error(self, client.Write, address=NODE - 1, data=b"xy"),
            ):
                self.assertEqual((error.code(), is_not_applied(error)), (Status.UNAVAILABLE, True), error.details())
            pending = client.start("Write", region="wide", offset=boundary - 1, data=b"_")
            grid.restart(0)
            pending.result()
            self.assertEqual(client.Read(region="wide", offset=boundary - 1, length=6).data, b"_alive")

    def test_a_write_without_an_answer_is_never_reported_as_not_applied(self):
        with Grid(nodes=2) as grid, Client(grid, 0) as client:

            def send_to_suspended_node():
                client.Write(address=MIB, data=b"first")
                grid.servers[1].kill(signal.SIGSTOP)
                try:
                    client.Write(address=MIB, data=b"later", timeout=1)
                except grpc.RpcError as error:
                    # else the client gave up first, or nothing was sent
                    return error if "may have been applied" in error.details() else None
                finally:
                    grid.servers[1].kill(signal.SIGCONT)
                raise AssertionError("a suspended node has answered")

            error = wait_until(send_to_suspended_node)
            self.assertEqual((error.code(), is_not_applied(error)), (Status.DEADLINE_EXCEEDED, False))

    def test_a_repeated_drop_completes_an_interrupted_one(self):
        with Grid(nodes=2) as grid, Client(grid, 1) as client:
            client.CreateResource(name="r", size_bytes=64, region={"node": 0})
            client.Write(region="r", data=b"secret")
            address = client.DescribeResource(region="r").region.address
            grid.kill(0)

            def has_lost_its_name():
                self.assertRaises(grpc.RpcError, client.DropResource, region="r", timeout=0.5)
                return client.start("DescribeResource", region="r").code() == Status.NOT_FOUND

            wait_until(has_lost_its_name)
            grid.restart(0)
            self.assertFalse(client.DropResource(region="r").dropped)
            self.assertEqual(client.Read(address=address, length=6).data, bytes(6))

    def test_shutdown_does_not_wait_for_worker_threads(self):
        with Grid(nodes=2, tls=True) as grid, Client(grid, 0) as client:
            client.Write(address=MIB, data=b"first")
            grid.servers[1].kill(signal.SIGSTOP)
            try:
                calls = [
                    client.start("DescribeResource", region="r", timeout=10 * PATIENCE_S),
                    client.start("Write", region="r", data=b"x"),
                    client.start("Write", address=MIB, data=b"later"),
                ]
                client.GetGrid()  # the earlier calls on this connection have started
                self.assertEqual(grid.kill(0, signal.SIGTERM), 0)
            finally:
                grid.servers[1].kill(signal.SIGCONT)
            self.assertEqual(
                [(call.code(), is_not_applied(call)) for call in calls],
                [(Status.UNAVAILABLE, True), (Status.UNAVAILABLE, True), (Status.UNKNOWN, False)],
            )


class Settings(GatewayCase):
    def test_an_added_node(self):
        with Grid(nodes=1) as grid, Client(grid, 0) as client:
            self.assert_refused(Status.OUT_OF_RANGE, "not within the grid", client.Write, address=MIB - 1, data=b"xy")
            node = grid.add_node()
            client.Write(address=MIB - 1, data=b"xy")
            self.assertEqual((client.GetGrid().node_count, client.GetGrid().size_bytes), (2, 2 * MIB))
            with Client(grid, node) as added:
                self.assertEqual(added.Read(address=MIB - 1, length=2).data, b"xy")

    def test_a_small_max_message_and_the_metrics(self):
        port = Port()
        self.addCleanup(port.close)
        with (
            Grid(server=f'max_message = "64KiB"  metrics_port = {port.number}', tls=False) as grid,
            Client(grid) as client,
        ):
            self.assertEqual(client.GetGrid().max_transfer_bytes, 65536)
            client.Write(address=1, data=b"x" * 65536)
            for _ in range(2):
                self.assertEqual(client.Read(address=1, length=65536).data, b"x" * 65536)
            self.assert_refused(Status.INVALID_ARGUMENT, "at most 65536", client.Read, address=0, length=65537)
            self.assert_refused(Status.UNIMPLEMENTED, "method", lambda: call_encoded(client, "Other", b""))
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with opener.open(f"http://127.0.0.1:{port.number}/metrics", timeout=PATIENCE_S) as response:
                lines = response.read().decode().splitlines()
            for method, status, count in (
                (f"{SERVICE.full_name}/Read", "OK", 2),
                (f"{SERVICE.full_name}/Read", "INVALID_ARGUMENT", 1),
                ("unknown", "UNIMPLEMENTED", 1),
            ):
                self.assertIn(f'mcomp_grpc_calls_total{{method="{method}",status="{status}"}} {count}', lines)
            self.assertIn("mcomp_grpc_connections 1", lines)

    def test_each_certificate_has_its_own_rights(self):
        with Grid(nodes=2, tls=True, start=False) as grid:
            authority = grid.authorities[grid.name]
            certificate = authority.user("bo")
            grid.write_config(**{'user "bo"': 'read = "0..1025KiB"  write = "0..1MiB"'})
            grid.start()
            with (
                Client(grid) as admin,
                Client(grid, certificate=certificate) as bo,
                Client(grid, certificate=authority.certificate("node-1")) as node,
            ):
                admin.CreateResource(name="secret", size_bytes=64, region={"node": 1})
                admin.Write(region="secret", data=b"cached")
                self.assert_refused(Status.PERMISSION_DENIED, "directory", bo.Read, region="secret", length=6)
                self.assert_refused(Status.PERMISSION_DENIED, "bo", bo.Write, address=MIB - 1, data=b"xy")
                self.assert_refused(Status.PERMISSION_DENIED, "directory", bo.DropResource, region="secret")
                self.assertEqual(bo.Read(address=MIB - 1, length=2).data, bytes(2))
                self.assert_refused(Status.PERMISSION_DENIED, "only the health service", node.GetGrid)

                grid.write_config(**{'user "bo"': 'read = "all"'})
                for server in grid.servers.values():
                    server.kill(signal.SIGHUP)
                wait_until(lambda: bo.start("Read", region="secret", length=6).code() == Status.OK)
                wait_until(lambda: bo.start("Write", address=MIB - 1, data=b"x").code() == Status.PERMISSION_DENIED)
                self.assertEqual(admin.Read(region="secret", length=6).data, b"cached")


if __name__ == "__main__":
    case.main()
