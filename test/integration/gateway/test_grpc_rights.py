#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Every gRPC call runs with its caller's rights, never with those of the node that serves it."""

import hashlib
import json
import os
import pathlib
import re
import signal
from unittest import mock

from lib import case
from lib.gateway import SERVICE, Client, GatewayCase, Status, api, grpc, is_not_applied
from lib.grid import Grid
from lib.python_client import mcomp
from lib.snapshots import Exchange, take
from lib.waiting import PATIENCE_S, wait_until

MIB = 1 << 20
NODE_BYTES = 8 * MIB
VALUE = api.Value(text="changed")
USERS = {
    "nobody": "snapshots = false",
    "clerk": 'read = "15MiB..16MiB"',  # the region directory: it finds each name, and is refused only at the data
    "reader": 'read = "all"',
}
OPEN_TO_ALL = {"GetGrid"}  # tells no more than the response to Hello
READ_ONLY = {"Read", "Get", "Scan", "GetJob", "ListJobs", "ReadLog", "WatchLock", "DescribeResource", *OPEN_TO_ALL}
READ_ONLY |= {"GetRows", "SearchRows"}


def requests(address, job_token, lock_token):
    """Returns, for each method, requests that an administrator could make on the data of RightsCase. `address` is in
    the region r."""
    key, put = {"dictionary": "d", "key": "k"}, api.PutRequest(dictionary="d", key="k", value=VALUE)
    write = api.WriteRequest(address=address, data=b"changed")
    operations = [
        [api.Operation(put=put)],
        [api.Operation(write=write)],
        [api.Operation(finish_job=api.FinishJobRequest(job_token=job_token))],
    ]
    return {
        "Read": [{"address": address, "length": 8}, {"region": "r", "length": 8}],
        "Write": [
            {"address": address, "data": b"changed"},
            {"address": NODE_BYTES - 4, "data": b"two nodes"},
            {"region": "r", "data": b"changed"},
        ],
        "GetGrid": [{}],
        "TakeSnapshot": [{}],
        "TakeLabeledSnapshot": [{"label": "best"}],
        "DeleteLabel": [{"label": "best"}],
        "ListSnapshots": [{}],
        "FetchSnapshot": [{}],
        "RestoreSnapshot": [{"name": "best", "tables": [{"source": "t"}]}, {"name": "best", "whole_grid": True}],
        "Get": [key],
        "Put": [{**key, "value": VALUE}, {**key, "dictionary": "new", "value": VALUE}],
        "Delete": [key],
        "Increment": [{**key, "integer": 1}],
        "SetTtl": [{**key, "ttl_ms": 1}],
        "Scan": [{"dictionary": "d"}],
        "Clear": [{"dictionary": "d"}],
        "RateLimit": [{**key, "key": "limited", "limit": 1, "period_ms": 1000}],
        "PutJob": [{"queue": "q", "value": VALUE}, {"queue": "new", "value": VALUE}],
        "TakeJob": [{"queue": "q"}, {"queue": "q", "wait_ms": 30000}],
        "RenewJob": [{"job_token": job_token}],
        "FinishJob": [{"job_token": job_token}],
        "RetryJob": [{"job_token": job_token}],
        "GetJob": [{"queue": "q", "id": 3}],
        "CancelJob": [{"queue": "q", "id": 3}],
        "ListJobs": [{"queue": "q"}],
        "RetryFailedJobs": [{"queue": "q"}],
        "DeleteFailedJobs": [{"queue": "q"}],
        "AppendLog": [{"log": "l", "value": VALUE}, {"log": "new", "value": VALUE}],
        "ReadLog": [{"log": "l"}],
        "GetRows": [{"table": "t", "ids": [1, 2]}],
        "SearchRows": [{"table": "t", "query": [1], "limit": 1}],
        "Transact": [
            *({"operations": some} for some in operations),
            {"operations": operations[1], "idempotency_key": api.IdempotencyKey(dictionary="d", key="once")},
        ],
        "Batch": [{"operations": some} for some in operations],
        "AcquireLock": [{"lock": "r+64"}, {"lock": "new"}],
        "RenewLock": [{"lock_token": lock_token}],
        "ReleaseLock": [{"lock_token": lock_token}],
        "WatchLock": [{"lock": "r+64"}],
        "CreateResource": [
            {"name": "new", "size_bytes": 4096, "region": api.RegionOptions(node=0)},
            {"name": "new", "log": api.LogOptions()},
        ],
        "DescribeResource": [{"dictionary": "d"}, {"queue": "q"}, {"log": "l"}],
        "DropResource": [{"region": "r"}, {"dictionary": "d"}, {"queue": "q"}, {"log": "l"}],
    }


def attempt(client, method, **fields):
    """Makes a call. Returns its status, its message, and whether it is reported as not applied; for Batch, those of its
    one operation."""
    try:
        response = getattr(client, method)(**fields)
        if isinstance(response, grpc.Call):
            list(response)
    except grpc.RpcError as error:
        return error.code(), error.details(), is_not_applied(error)
    if method == "Batch" and response.results[0].HasField("error"):
        error = response.results[0].error
        return next(status for status in Status if status.value[0] == error.code), error.message, error.not_applied
    return Status.OK, "", False


class RightsCase(GatewayCase):
    """A secured grid with the region directory on node 1, and a resource of each kind on node 0."""

    @classmethod
    def setUpClass(cls):
        cls.grid = cls.enterClassContext(
            Grid(nodes=2, segment_size="8MiB", snapd=True, tls=True, oplog='file = "operations.log"', start=False)
        )
        cls.authority = cls.grid.authorities[cls.grid.name]
        cls.certificates = {name: cls.authority.user(name) for name in USERS}
        cls.write_users(USERS)
        cls.grid.start()
        cls.grid.start_snapd()
        with Client(cls.grid) as admin:
            admin.CreateResource(name="filler", size_bytes=NODE_BYTES - MIB, region=api.RegionOptions(node=1))
            admin.CreateResource(name="r", size_bytes=MIB, region=api.RegionOptions(node=0))
            cls.address = admin.DescribeResource(region="r").region.address + 4096
            for name, kind in (
                ("d", {"dictionary": api.DictionaryOptions()}),
                ("q", {"queue": api.QueueOptions(max_attempts=1)}),
                ("l", {"log": api.LogOptions()}),
            ):
                admin.CreateResource(name=name, size_bytes=MIB + 4096, **kind)
            admin.Put(dictionary="d", key="k", value=api.Value(integer=7))
            admin.AppendLog(log="l", value=VALUE)
            for _ in range(3):  # a failed job, a leased one and a ready one
                admin.PutJob(queue="q", value=VALUE)
            tokens = [admin.TakeJob(queue="q", lease_ms=86400000).job.job_token for _ in range(2)]
            admin.RetryJob(job_token=tokens[0])
            lock_token = admin.AcquireLock(lock="r+64").lock_token
            admin.ReleaseLock(lock_token=lock_token)  # the end of its lease would change the grid during a test
        with mock.patch.dict(os.environ, cls.grid.become), mcomp.Grid(cls.grid.config, timeout=PATIENCE_S) as client:
            client.table("t", 1, size=MIB + 4096, nodes=1)[1] = 1
        cls.requests = requests(cls.address, tokens[1], lock_token)
        assert take(cls.grid)["status"] == "OK"

    @classmethod
    def write_users(cls, users, revoked=""):
        security = cls.grid.security(cls.grid.name) + (f'  revoked = "{revoked}"' if revoked else "")
        cls.grid.write_config(security=security, **{f'user "{name}"': text for name, text in users.items()})

    def connect(self, who=None, node=0):
        """Connects as a user, or by default as the administrator."""
        return self.enterContext(Client(self.grid, node, self.certificates[who] if who else None))

    def fingerprint(self):
        """Returns a hash of all bytes of the grid, and the names of its snapshots."""
        with Exchange(self.grid) as process:
            names = [file["name"] for file in process.call("list")["list"]["file"]]
        return hashlib.sha256(self.grid.mcomp("read", 0, 2 * NODE_BYTES, "--raw").stdout).hexdigest(), names

    def assert_all_refused(self, client, refusals, allowed=frozenset(OPEN_TO_ALL)):
        """Calls each method. Those in `allowed` must succeed. The others must fail with one of `refusals`, {status:
        message}. Nothing may change."""
        before = self.fingerprint()
        for method in SERVICE.methods_by_name:
            for fields in self.requests[method]:
                with self.subTest(f"{method} {fields}"):
                    status, message, not_applied = attempt(client, method, **fields)
                    self.assertIn(status, [Status.OK] if method in allowed else refusals, message)
                    if status != Status.OK:
                        self.assertRegex(message, refusals[status])
                        self.assertTrue(not_applied, message)
        self.assertEqual(self.fingerprint(), before)


class Users(RightsCase):
    def reload(self, users, revoked="", nodes=(0, 1)):
        self.write_users(users, revoked)
        for server in (self.grid.servers[node] for node in nodes):
            before = server.log().count("users have rights")
            server.kill(signal.SIGHUP)
            wait_until(lambda server=server, before=before: server.log().count("users have rights") > before)

    def list_clients(self, user):
        return [one for one in json.loads(self.grid.mcomp("clients", "--json").stdout) if one["user"] == user]

    def test_each_method_has_requests(self):
        self.assertEqual({method for method, some in self.requests.items() if some}, set(SERVICE.methods_by_name))

    def test_a_user_without_rights_can_do_nothing(self):
        for who, node in (("nobody", 0), ("clerk", 1)):
            self.assert_all_refused(self.connect(who, node), {Status.PERMISSION_DENIED: f"user {who} may not"})

    def test_a_reader_can_only_read(self):
        self.assert_all_refused(self.connect("reader"), {Status.PERMISSION_DENIED: "user reader may not"}, READ_ONLY)

    def test_a_node_can_only_check_health(self):
        node = self.enterContext(Client(self.grid, 0, self.authority.certificate("node-1")))
        self.assert_all_refused(node, {Status.PERMISSION_DENIED: "a node's certificate"}, allowed=())
        # SERVING
        self.assertEqual(node.channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=PATIENCE_S), b"\x08\x01")

    def test_names_that_another_user_has_opened_stay_hidden(self):
        admin, nobody = self.connect(), self.connect("nobody")
        for method, field, name, others in (
            ("Get", "dictionary", "d", {"key": "k"}),
            ("Read", "region", "r", {"offset": 1 << 40, "length": 1}),
            ("DescribeResource", "region", "r", {}),
            ("ListJobs", "queue", "q", {}),
            ("ReadLog", "log", "l", {}),
        ):
            with self.subTest(method):
                self.assertIn(attempt(admin, method, **{field: name}, **others)[0], (Status.OK, Status.OUT_OF_RANGE))
                existing, missing = (attempt(nobody, method, **{field: one}, **others) for one in (name, "x"))
                self.assertEqual(existing[0], Status.PERMISSION_DENIED)
                self.assertEqual(existing, missing)

    def test_rights_hold_after_reconnecting(self):
        nobody, reader = self.connect("nobody"), self.connect("reader")
        for _ in range(2):
            self.assert_refused(
                Status.PERMISSION_DENIED, "user nobody may not read", nobody.Read, address=NODE_BYTES, length=8
            )
            self.assertEqual(len(reader.Read(address=NODE_BYTES, length=8).data), 8)
            self.grid.kill(1)
            self.grid.restart(1)

    def test_a_reload_changes_the_rights_of_open_connections_and_waiting_calls(self):
        self.addCleanup(self.reload, USERS)
        nobody, reader = self.connect("nobody"), self.connect("reader")
        self.assertEqual(reader.Get(dictionary="d", key="k").entry.value.integer, 7)
        waiting = reader.start("ReadLog", log="l", after=1, wait_ms=30000)
        self.reload({"nobody": USERS["reader"], "reader": USERS["nobody"]})
        if waiting.code() != Status.OK:  # a long poll may return empty at any time
            self.assertEqual(waiting.code(), Status.PERMISSION_DENIED, waiting.details())
        self.assert_refused(Status.PERMISSION_DENIED, "user reader may not read", reader.Get, dictionary="d", key="k")
        self.assert_refused(Status.PERMISSION_DENIED, "user reader may not read", reader.DescribeResource, region="r")
        self.assertEqual(nobody.Get(dictionary="d", key="k").entry.value.integer, 7)

    def test_a_waiting_acquisition_is_refused_when_its_right_is_withdrawn(self):
        self.addCleanup(self.reload, USERS)
        self.reload(USERS | {"clerk": 'read = "all"  write = "all"'})
        admin, clerk = self.connect(), self.connect("clerk")
        held = admin.AcquireLock(lock="r+128")
        waiting = clerk.start("AcquireLock", lock="r+128", wait_ms=30000)
        wait_until(lambda: waiting.done() or admin.WatchLock(lock="r+128").waiter_count, what="the call to wait")
        self.reload(USERS)
        if waiting.code() != Status.OK:  # the administrator's lease may have expired
            self.assertEqual(
                (waiting.code(), is_not_applied(waiting)), (Status.PERMISSION_DENIED, True), waiting.details()
            )
        admin.ReleaseLock(lock_token=held.lock_token)
        wait_until(
            lambda: not (state := admin.WatchLock(lock="r+128")).waiter_count + state.holder_count,
            what="the lock to be free",
        )

    def test_revoked_and_removed_users_are_disconnected(self):
        self.addCleanup(self.reload, USERS)
        lost = self.authority.admin("lost")
        clients = {"admin lost": self.enterContext(Client(self.grid, 0, lost)), "user reader": self.connect("reader")}
        for user, client in clients.items():
            client.Read(address=NODE_BYTES, length=8)
            self.assertTrue(self.list_clients(user))
        self.reload({}, revoked=lost.serial())
        for user, client in clients.items():
            wait_until(lambda user=user: not self.list_clients(user), what=f"the connections of {user} to close")
            with self.assertRaises(grpc.RpcError) as caught:
                client.stub("Read")(api.ReadRequest(address=self.address, length=8), timeout=PATIENCE_S)
            self.assertIn(caught.exception.code(), (Status.UNAUTHENTICATED, Status.UNAVAILABLE))

    def test_the_node_with_the_data_checks_both_certificates_itself(self):
        """The gateway's node has not been reloaded."""
        self.addCleanup(self.reload, USERS)
        for revoked, name in (
            (self.certificates["reader"], "user reader"),
            (self.authority.certificate("node-0"), "node 0"),
        ):
            reader = self.connect("reader")
            wait_until(lambda reader=reader: attempt(reader, "Read", address=NODE_BYTES, length=8)[0] == Status.OK)
            self.reload(USERS, revoked=revoked.serial(), nodes=(1,))
            self.assert_refused(
                Status.UNAUTHENTICATED, f"of {name} was revoked", reader.Read, address=NODE_BYTES, length=8
            )
            self.reload(USERS, nodes=(1,))

    def test_operators_see_the_caller_and_can_disconnect_it(self):
        self.certificates["seen"] = self.authority.admin("seen")
        client = self.connect("seen", node=1)
        client.Write(address=self.address, data=b"abc")
        log = pathlib.Path(self.grid.path("operations.log"))
        wait_until(
            lambda: (
                f"addr={self.address:#x} len=3 status=OK who=admin/seen via=node/1\n" in log.read_text(encoding="utf-8")
            )
        )
        listed = self.list_clients("admin seen")
        callers = [one for one in listed if one["grpc"]]
        self.assertEqual([(one["node"], one["program"], one["via"]) for one in callers], [(1, "gRPC", None)])
        self.assertIn("grpc-python", callers[0]["library"])
        self.assertEqual({(one["node"], one["via"]) for one in listed if not one["grpc"]}, {(0, "node 1")})
        self.grid.mcomp("clients", "end", "admin/seen")
        ended = {(one["node"], one["connection"]) for one in listed}
        wait_until(
            lambda: not ended & {(one["node"], one["connection"]) for one in self.list_clients("admin seen")},
            what="the connections to close",
        )
        wait_until(lambda: attempt(client, "Read", address=self.address, length=3)[0] == Status.OK)


class WithoutUsers(GatewayCase):
    def test_the_gateway_announces_itself_without_security(self):
        """Also after it has moved to a node's Unix socket, which is a new connection."""
        with Grid(nodes=2, tls=False, oplog='file = "operations.log"') as grid, Client(grid) as client:
            client.Write(address=MIB - 1, data=b"ab")
            log = pathlib.Path(grid.path("operations.log"))
            lines = wait_until(
                lambda: len(found := re.findall("op=txn-write .*", log.read_text(encoding="utf-8"))) >= 2 and found
            )
            self.assertEqual({line.split()[-1] for line in lines}, {"via=gateway"})
            self.assertRegex(grid.mcomp("clients").stdout.decode(), r"(?m)^via gateway +gRPC gateway +\d+ +unix ")


if __name__ == "__main__":
    case.main()
