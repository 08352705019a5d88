#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Authorization on a secured grid: every operation of both protocols, and indirect ways to reach protected data."""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import pathlib
import re
import signal
import subprocess
import time
import unittest
from collections.abc import Iterable, Iterator
from typing import Any

from lib import case, wire
from lib.grid import Daemon, Grid, program
from lib.pairs import Pairs
from lib.snapshots import SCHEMA, Exchange, take
from lib.stalls import Late, with_short_timeout
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

PROTO = pathlib.Path(__file__).resolve().parents[3] / "proto"
MIB = 1 << 20
USERS = {
    "ana": 'read = "all"  write = "0..4KiB"',
    "bo": 'read = "0..4KiB, 8KiB..8200"  write = "4096..8192"',
    "keeper": 'read = "all"  write = "all"  snapshots = true',
    "taker": "snapshots = true",
    "watcher": "monitor = true",
    "clerk": 'read = "0..4KiB, 1984KiB..2MiB"  write = "1984KiB..2MiB"',  # the region directory
    "nobody": "",
}
EVERYBODY = {"root", "node", *USERS}
READERS, WRITERS, MONITORS = (
    {"root", "node", "ana", "keeper"},
    {"root", "node", "keeper"},
    {"root", "node", "ana", "keeper", "watcher"},
)
RESTORERS, TAKERS, NODES = {"root", "node", "keeper"}, {"root", "node", "keeper", "taker"}, {"node"}

FAR = 512 * 1024  # an address outside all narrow grants
WORD = {"address": FAR, "length": 8}
DATA = {"address": FAR, "data": b"12345678"}
NUMBERS = {"operation": 1, "type": 4, "length": 8}
PART = {"address": FAR, "length": 1 << 18}
TABLE_IDS = {"parts": [{**PART, "id": 1}], "counts": [1], "ids": b"12345678"}
NAME = {"session": 0, "lane": 0, "generation": 1 << 60, "sequence": 1}
PARTICIPANTS = [{"node": 0, "id": NAME}]
# For each operation of mcomp.proto: a request to node 0, and the users who may send it.
SERVER: dict[str, tuple[dict[str, Any], set[str]]] = {
    "hello": ({"protocol_version": 1}, EVERYBODY),
    "status": ({}, EVERYBODY),
    "read": (WORD, READERS),
    "write": (DATA, WRITERS),
    "fetch_add": ({"address": FAR, "delta": 1}, WRITERS),
    "compare_and_swap": ({"address": FAR, "expected": 1, "desired": 1}, WRITERS),
    "multi": ({"reads": [WORD]}, READERS),
    "write_shared": (WORD, EVERYBODY),  # a connection with TLS has no buffer, so this is invalid for all
    "rows": ({"length": 8, "addresses": FAR.to_bytes(8, "little")}, READERS),
    "update": (
        {"rows": {**NUMBERS, "operand_type": 4, "addresses": FAR.to_bytes(8, "little"), "operands": bytes(8)}},
        WRITERS,
    ),
    "reduce": ({**NUMBERS, "address": FAR}, READERS),
    "map": ({"address": FAR, "length": 4096, "cell_bytes": 4096}, READERS),
    "watch": ({"address": FAR, "length": 8}, READERS),
    "take": ({"address": FAR, "owner": b"0123456789abcdef", "ticket": 1}, WRITERS),
    "release": ({"address": FAR, "owner": b"0123456789abcdef", "ticket": 1}, WRITERS),
    "keep_owner": ({"owner": b"0123456789abcdef", "end": True}, EVERYBODY),
    "holders": ({"address": FAR}, READERS),
    "open_part": ({"part": PART}, READERS),
    "dict_get": ({"part": PART, "key": b"x"}, READERS),
    "dict_get_many": ({"part": PART, "keys": [b"x"]}, READERS),
    "dict_put_many": ({"part": PART, "items": [{"key": b"x", "value": {"integer": 1}}]}, WRITERS),
    "dict_remove_many": ({"part": PART, "keys": [b"x"]}, WRITERS),
    "dict_peek": ({"part": PART, "allow": {"key": b"x", "count": 1, "limit": 1, "period_ms": 1}}, READERS),
    "dict_scan": ({"part": PART}, READERS),
    "job_scan": ({"part": PART}, READERS),
    "job_get": ({"part": PART, "number": 1}, READERS),
    "job_wait": ({"part": PART}, READERS),
    "job_select": ({"parts": [PART]}, WRITERS),
    "log_read": ({"part": PART}, READERS),
    "table_gather": ({"ids": TABLE_IDS}, READERS),
    "table_step": ({"change": {"ids": TABLE_IDS, "operation": 5}}, WRITERS),
    "table_search": ({"slice": {"part": {**PART, "id": 1}}, "queries": bytes(4), "k": 1}, READERS),
    "table_search_extended": ({"slice": {"part": {**PART, "id": 1}}, "queries": bytes(4), "k": 1}, READERS),
    "table_scan": ({"slice": {"part": {**PART, "id": 1}}}, READERS),
    "execute_steps": ({"items": {"steps": [{"part": PART, "dict_check": {"key": b"x"}}]}}, WRITERS),
    "prepare_steps": (
        {"id": NAME, "items": {"steps": [{"part": PART, "dict_check": {"key": b"x"}}]}, "participants": PARTICIPANTS},
        WRITERS,
    ),
    "open_session": ({"client": b"0123456789abcdef"}, EVERYBODY),
    "close_session": ({"session": 0, "generation": 1 << 60}, EVERYBODY),
    "execute": ({"items": {"compares": [{"address": FAR, "expected": b"x"}]}}, READERS),
    "prepare": ({"id": NAME, "items": {"writes": [DATA]}, "participants": PARTICIPANTS}, WRITERS),
    "decide": ({"id": NAME}, EVERYBODY),
    "resolve": ({"id": NAME}, EVERYBODY),
    "list_transactions": ({}, EVERYBODY),
    "stats": ({}, MONITORS),
    "diagnose": ({}, MONITORS),
    "recover": ({"choice": 1, "saved_file": 1}, RESTORERS),
    "reclaim": ({"ticket": 1}, RESTORERS),
    "restore": ({"run": 1}, EVERYBODY),  # a job has its own rights, which test_table_restore.py tests
    "end_copies": ({}, {"root", "node"}),
    "compare_copies": ({}, {"root", "node"}),
    "clients": ({}, MONITORS),
    "end_clients": ({"user": "user eve"}, {"root", "node"}),
    "new_region_epoch": ({}, WRITERS | {"clerk"}),
    # there is no such node
    "create_region": ({"name": "x", "created_ns": 1, "node_plus_one": 3, "length": 1}, WRITERS | {"clerk"}),
    "create_table": ({"name": "dict/x", "created_ns": 1, "structure": True, "length": 1 << 40}, WRITERS | {"clerk"}),
    "create_tracking_table": ({"name": "x", "created_ns": 1, "node_plus_one": 3, "length": 1}, WRITERS | {"clerk"}),
    "grow_region": ({"region": {"name": "x"}, "length": 1}, WRITERS | {"clerk"}),
    "drop_region": ({"region": {"name": "x"}}, WRITERS | {"clerk"}),
    "look_up": ({"name": "x"}, READERS | {"clerk"}),
    "check_name": ({"name": "x"}, READERS | {"clerk"}),
    "quotas": ({"user": "eve"}, MONITORS),
    "list_regions": ({"cached": True}, RESTORERS),
    "restore_lost": ({"restore_id": 1}, RESTORERS),
    "restore_data": ({"restore_id": 1, "zeros": 4096}, RESTORERS),
    "restore_end": ({"restore_id": 1, "phase": 2}, RESTORERS),
    "restore_begin": ({"restore_id": 1}, RESTORERS),
}
NOT_VIA_GATEWAY = {
    "hello",
    "list_regions",
    "offer",
    "recover",
    "end_copies",
    "compare_copies",
    "end_clients",
    "restore_lost",
    "restore_data",
    "restore_end",
    "restore_begin",
}
# For each operation of snapshot.proto: a request to the snapshot process, and the users who may send it.
SNAPSHOTS: dict[str, tuple[dict[str, Any], set[str]]] = {
    "freeze": ({}, NODES),
    "cut": ({"round": 1}, NODES),
    "unfreeze": ({"round": 1}, NODES),
    "pull": ({"round": 1}, NODES),
    "end": ({"round": 1}, NODES),
    "copy": ({}, NODES),
    "pull_file": ({"name": "x"}, {"root", "node", "keeper"}),
    "offer": ({"name": "x"}, {"root", "node", "keeper"}),
    "mark": ({}, NODES),
    "round_query": ({}, MONITORS | TAKERS),
    "list": ({}, TAKERS),
    "take_snapshot": ({}, TAKERS),
    "take_labeled": ({"name": "no label"}, TAKERS),
    "resolve_label": ({"name": "x"}, TAKERS),
    "delete_label": ({"name": "x"}, TAKERS),
    "sync_labels": ({}, NODES),
}


def operations_in(file: str) -> set[str]:
    """Returns the names of all operations in a .proto file."""
    text = re.sub(r"//.*", "", (PROTO / file).read_text(encoding="utf-8"))
    request = re.search(r"message Request \{.*?oneof op \{(.*?)\}", text, re.S)
    assert request
    return set(re.findall(r"\w+ (\w+) = \d+;", request[1]))


class Rights(unittest.TestCase):
    grid: Grid
    certificates: dict[str, dict[str, str]]

    @classmethod
    def setUpClass(cls) -> None:
        cls.grid = cls.enterClassContext(Grid(nodes=2, snapd=True, tls=True, start=False))
        authority = cls.grid.authorities[cls.grid.name]
        cls.certificates = {name: authority.user(name).environment() for name in (*USERS, "eve")}
        cls.certificates["root"] = authority.admin("root").environment()
        cls.certificates["node"] = authority.certificate("node-1").environment()
        cls.write_users(USERS)
        cls.grid.start()
        cls.grid.start_snapd()

    @classmethod
    def write_users(cls, users: dict[str, str], extra: str = "") -> None:
        cls.grid.write_config(
            oplog='file = "operations.log"',
            **{f'user "{name}"': text or "snapshots = false" for name, text in users.items()},
        )
        with open(cls.grid.config, "a", encoding="utf-8") as file:
            file.write(extra)

    def reload(self, users: dict[str, str], message: str, extra: str = "", daemons: Iterable[Daemon] = ()) -> None:
        """Writes new rights, sends SIGHUP to the daemons (by default all), and waits until each logs `message`."""
        self.write_users(users, extra)
        for daemon in daemons or (*self.grid.servers.values(), *self.grid.snapds.values()):
            before = daemon.log().count(message)
            daemon.kill(signal.SIGHUP)
            wait_until(lambda daemon=daemon, before=before: daemon.log().count(message) > before)

    @contextlib.contextmanager
    def acting_as(self, who: str) -> Iterator[None]:
        before = dict(os.environ)
        os.environ.update(self.certificates[who])
        try:
            yield
        finally:
            os.environ.clear()
            os.environ.update(before)

    def connect(self, who: str, node: int = 0) -> wire.Connection:
        with self.acting_as(who):
            return self.enterContext(wire.Connection(self.grid.port(node), tls=True))

    def mcomp(self, who: str | None, *arguments: str, stdin: bytes = b"") -> subprocess.CompletedProcess[bytes]:
        environment = {name: value for name, value in os.environ.items() if name not in ("MCOMP_CERT", "MCOMP_KEY")}
        environment |= self.certificates[who] if who else {"HOME": self.grid.directory, "XDG_CONFIG_HOME": ""}
        return subprocess.run(
            [program("mcomp"), "-c", self.grid.config, "--timeout", PATIENCE, *arguments],
            input=stdin,
            capture_output=True,
            env=environment,
            timeout=2 * PATIENCE_S,
            check=False,
        )

    def assert_denied(self, response: dict[str, Any], *words: str) -> None:
        self.assertEqual(response["status"], "PERMISSION_DENIED", response)
        for word in words:
            self.assertIn(word, response["message"])

    # ---- each operation ----

    def test_each_operation_has_a_row(self) -> None:
        self.assertEqual(operations_in("mcomp.proto"), {*SERVER, "impersonate"})
        self.assertEqual(operations_in("snapshot.proto"), {*SNAPSHOTS, "impersonate"})

    def test_operations_of_the_server(self) -> None:
        for who in sorted(EVERYBODY):
            with self.acting_as(who), wire.Connection(self.grid.port(), tls=True) as node:
                for operation, (fields, allowed) in SERVER.items():
                    with self.subTest(f"{operation} by {who}"):
                        response = node.call(operation, **fields)
                        self.assertEqual(response["status"] != "PERMISSION_DENIED", who in allowed, response)
        # the last restore is aborted when its connection closes
        with self.acting_as("root"), wire.Connection(self.grid.port(), tls=True) as node:
            wait_until(lambda: node.call("read", **WORD)["status"] == "OK")

    def test_an_update_needs_the_rights_to_read_and_to_write_each_row(self) -> None:
        for who, addresses, action in ("bo", [4096], "read"), ("bo", [0], "write"), ("ana", [0, 4092], "write"):
            rows = SERVER["update"][0]["rows"] | {"addresses": b"".join(one.to_bytes(8, "little") for one in addresses)}
            self.assert_denied(self.connect(who).call("update", rows=rows), f"may not {action}")
        self.assert_denied(self.connect("bo").call("reduce", **NUMBERS, address=4092), "may not read")

    def test_rights_hold_for_the_whole_extent_of_axes(self) -> None:
        def words(*numbers: int) -> bytes:
            return b"".join(number.to_bytes(8, "little") for number in numbers)

        node, reduce = self.connect("bo"), NUMBERS | {"length": 0}
        self.assertEqual(node.call("reduce", **reduce, axes=words(2, 4088))["status"], "OK")
        self.assert_denied(node.call("reduce", **reduce, axes=words(2, 8192)), "may not read")  # only the gap
        self.assert_denied(node.call("rows", length=8, addresses=words(0, 4096)), "may not read")
        self.assert_denied(node.call("rows", length=1, addresses=words(4096, 0), data=b"12"), "may not write")
        assign = SERVER["update"][0]["rows"] | {"operation": 7, "length": 0, "addresses": words(4096)}
        self.assertEqual(node.call("update", rows=assign | {"axes": words(2, 4088)})["status"], "OK")
        self.assert_denied(node.call("update", rows=assign | {"axes": words(2, 4089)}), "may not write")

    def test_operations_of_the_snapshot_process(self) -> None:
        for who in sorted(EVERYBODY):
            with Exchange(self.grid, who=self.certificates[who]) as process:
                for operation, (fields, allowed) in SNAPSHOTS.items():
                    with self.subTest(f"{operation} by {who}"):
                        response = process.call(operation, **fields)
                        self.assertEqual(response["status"] != "PERMISSION_DENIED", who in allowed, response)

    # ---- a gateway that acts for a user ----

    def user_fields(self, who: str, **changes: Any) -> dict[str, Any]:
        """Returns the fields of an Impersonate request."""
        return {
            "identity": f"mcomp://{self.grid.name}/{'admin' if who == 'root' else 'user'}/{who}",
            "serial": "1f",
            "expiry_s": 1 << 40,
        } | changes

    def connect_to_both(self, who: str) -> list[wire.Connection | Exchange]:
        """Connects to the server and the snapshot process of node 0."""
        return [self.connect(who), self.enterContext(Exchange(self.grid, who=self.certificates[who]))]

    def impersonate(self, who: str, sender: str = "node", **changes: Any) -> list[wire.Connection | Exchange]:
        connections = self.connect_to_both(sender)
        for connection in connections:
            self.assertEqual(connection.call("impersonate", **self.user_fields(who, **changes))["status"], "OK")
        return connections

    def assert_closed(self, *connections: wire.Connection | Exchange) -> None:
        for connection in connections:
            with self.assertRaises(wire.Closed):
                connection.receive()

    def test_a_gateway_has_the_rights_of_its_user_but_cannot_administer(self) -> None:
        self.addCleanup(lambda: self.connect("root").call("write", address=FAR, data=bytes(8)))
        for who in sorted(EVERYBODY - NODES):
            for connection, table in zip(self.impersonate(who), (SERVER, SNAPSHOTS)):
                for operation, (fields, allowed) in table.items():
                    with self.subTest(f"{operation} by {who}"):
                        response = connection.call(operation, **fields)
                        self.assertEqual(
                            response["status"] != "PERMISSION_DENIED",
                            who in allowed and operation not in NOT_VIA_GATEWAY,
                            response,
                        )

    def test_a_refused_impersonation_closes_the_connection(self) -> None:
        """The request behind it, which would run with the sender's rights, is not answered."""
        ana = self.user_fields("ana")
        cases = [(who, ana, "PERMISSION_DENIED") for who in ("root", "keeper", "ana")]
        cases += [
            ("node", ana | changes, status)
            for changes, status in (
                ({"identity": f"mcomp://{self.grid.name}/node/0"}, "PERMISSION_DENIED"),
                ({"identity": "mcomp://other/admin/root"}, "UNAUTHENTICATED"),
                (self.user_fields("eve"), "UNAUTHENTICATED"),
                ({"expiry_s": 1}, "UNAUTHENTICATED"),
                ({"expiry_s": 1 << 63}, "INVALID_ARGUMENT"),
                ({"identity": "", "serial": "", "expiry_s": 0}, "INVALID_ARGUMENT"),
                ({"identity": "ana"}, "INVALID_ARGUMENT"),
                *(({"serial": serial}, "INVALID_ARGUMENT") for serial in ("", "01f", "1F", "1f ", "1" * 41)),
            )
        ]
        for sender, fields, status in cases:
            to_server = wire.request("impersonate", 8, **fields) + wire.request("status", 9)
            to_process = b"".join(
                wire.frame(wire.encode("Request", {"grid": self.grid.name, **op}, SCHEMA))
                for op in ({"impersonate": fields}, {"list": {}})
            )
            for connection, requests in zip(self.connect_to_both(sender), (to_server, to_process)):
                with self.subTest(f"{fields} by {sender}, to {type(connection).__name__}"):
                    connection.raw(requests)
                    self.assertEqual(connection.receive()["status"], status)
                    self.assert_closed(connection)

    def test_impersonation_comes_first_and_once(self) -> None:
        used = self.connect_to_both("node")
        self.assertEqual([used[0].call("read", **WORD)["status"], used[1].call("list")["status"]], ["OK", "OK"])
        before_hello = self.enterContext(
            wire.Connection(self.grid.port(), hello=False, tls=True, environment=self.certificates["node"])
        )
        for connection in (*used, before_hello, *self.impersonate("nobody")):
            self.assertIn(
                connection.call("impersonate", **self.user_fields("root"))["status"],
                ("FAILED_PRECONDITION", "PERMISSION_DENIED"),
            )
            self.assert_closed(connection)

    def test_a_gateway_cannot_decide_for_other_users(self) -> None:
        """A node may, by naming the owner."""
        _, name = self.prepare("keeper", os.urandom(16), {"writes": [{"address": FAR, "data": bytes(8)}]})
        owner = int.from_bytes(hashlib.sha256(b"user keeper").digest()[:8], "little") | 1
        # no such session
        self.assertEqual(self.impersonate("ana")[0].call("decide", id=name, owner=owner)["transaction"]["outcome"], 4)
        self.assertEqual(
            self.impersonate("keeper")[0].call("decide", id=name, commit=True)["transaction"]["outcome"], 1
        )

    def test_a_reload_checks_the_user_and_the_node_of_a_gateway(self) -> None:
        authority = self.grid.authorities[self.grid.name]
        lost = authority.issue("lost-node", "node/1")
        self.certificates["lost"] = lost.environment()
        self.addCleanup(self.reload, USERS, "users have rights")
        closed = [
            *self.impersonate("keeper", sender="lost"),
            *self.impersonate("root", serial="dead"),
            *self.impersonate("ana"),
            *self.impersonate("taker"),
        ]
        server, process = self.impersonate("keeper")
        self.grid.options["security"] = f'{self.grid.security(self.grid.name)}  revoked = "dead, {lost.serial()}"'
        self.addCleanup(self.grid.options.pop, "security")
        self.reload({"keeper": 'read = "all"', "taker": 'serial = "1234"'}, "users have rights")
        self.assert_closed(*closed)
        self.assertEqual(server.call("read", **WORD)["status"], "OK")
        self.assert_denied(server.call("write", **DATA), "user keeper may not write")
        self.assert_denied(process.call("list"), "user keeper may not list")
        for connection in self.connect_to_both("node"):
            self.assertIn(
                "was revoked", connection.call("impersonate", **self.user_fields("root", serial="dead"))["message"]
            )

    def test_a_gateway_is_disconnected_when_either_certificate_expires(self) -> None:
        authority = self.grid.authorities[self.grid.name]

        def check(seconds: float) -> None:
            valid_until = int(time.time()) + seconds - 1  # certificates count whole seconds
            self.certificates["brief"] = authority.issue("brief-node", "node/1", last_day=seconds / 86400).environment()
            end_s = int(time.time() + seconds)
            try:
                connections = [*self.impersonate("ana", sender="brief"), *self.impersonate("ana", expiry_s=end_s)]
            except (AssertionError, OSError, wire.Closed, wire.Malformed) as error:
                if time.time() < valid_until:
                    raise
                raise Late(f"a certificate expired before the connections were made: {error}") from error
            self.assert_closed(*connections)

        with_short_timeout(self, check, 2)

    def test_a_gateway_is_listed_and_logged_with_its_user(self) -> None:
        path = pathlib.Path(self.grid.path("operations.log"))
        server, process = self.impersonate("bo")
        server.call("write", address=4096, data=b"via")
        process.call("list")
        for line in (
            "op=log-in addr=0x0 len=0 status=OK",
            "op=write addr=0x1000 len=3 status=OK",
            "op=list-snapshots addr=0x0 len=0 status=PERMISSION_DENIED",
        ):
            wait_until(
                lambda line=line: f"{line} who=user/bo via=node/1\n" in path.read_text(encoding="utf-8"), what=line
            )
        address = f"127.0.0.1:{server.socket.getsockname()[1]}"
        listed = [
            one
            for one in json.loads(self.mcomp("root", "clients", "--json").stdout)
            if one["address"] == address and one["node"] == 0
        ]
        self.assertEqual(
            [(one["user"], one["via"], one["grpc"], one["total"]["writes"]) for one in listed],
            [("user bo", "node 1", False, 1)],
        )
        self.assertRegex(self.mcomp("root", "clients").stdout, rb"(?m)^user bo via node 1 ")
        self.assertEqual(self.mcomp("root", "clients", "end", "bo").returncode, 0)
        self.assert_closed(server)

    # ---- ranges ----

    def test_every_item_of_a_request_is_checked(self) -> None:
        bo = self.connect("bo")
        inside, outside = {"address": 4088, "length": 8}, {"address": 4089, "length": 8}
        self.assertEqual(bo.call("read", **inside)["status"], "OK")
        self.assertEqual(bo.call("read", address=8192, length=8)["status"], "OK")
        self.assert_denied(bo.call("read", **outside), "user bo may not read 0x1000..0x1001", 'user "bo"', "mcomp.cfg:")
        self.assert_denied(bo.call("read", address=4088, length=5000), "0x1000..0x2000")
        self.assert_denied(bo.call("multi", reads=[inside, outside]))
        self.assert_denied(
            bo.call("multi", reads=[inside], writes=[{"address": 8190, "data": b"1234"}]), "write 0x2000..0x2002"
        )
        self.assertEqual(bo.call("multi", reads=[inside], writes=[{"address": 4096, "data": b"1234"}])["status"], "OK")
        for items in (
            {"compares": [{"address": 4090, "expected": b"12345678"}]},
            {"adds": [{"address": 4096, "delta": 1}]},
            {"adds": [{"address": 0, "delta": 1}]},
            {"reads": [inside], "writes": [{"address": 0, "data": b"x"}]},
        ):
            self.assert_denied(bo.call("execute", items=items))
        # bo may write this range, but not read it
        check = {"part": {"address": 4096, "length": 4096}, "dict_check": {"key": b"x"}}
        self.assert_denied(self.connect("ana").call("execute_steps", items={"steps": [check] * 2}), "may not write")
        for steps, items in (([check], {"reads": [inside]}), ([check] * 2, {})):
            self.assert_denied(bo.call("execute_steps", items={"steps": steps, **items}))
        check["part"] = {"address": FAR, "length": 1 << 18}
        self.assertEqual(
            self.connect("keeper").call("execute_steps", items={"steps": [check] * 2})["status"], "NOT_FOUND"
        )
        # the result would reveal the old value
        self.assert_denied(bo.call("fetch_add", address=4096, delta=0), "may not read")
        self.assert_denied(bo.call("compare_and_swap", address=4096, expected=0, desired=0), "may not read")
        self.assertEqual(bo.call("read", address=FAR, length=0)["status"], "OK")

    def test_dropping_a_region_needs_the_right_to_clear_it(self) -> None:
        """Dropping a region needs the right to write it, or the next client that needs the space would clear it on that
        user's behalf."""
        self.assertEqual(self.mcomp("root", "region", "create", "ledger", "8KiB").returncode, 0)
        self.mcomp("root", "write", "ledger+5000", stdin=b"precious")
        done = self.mcomp("clerk", "region", "drop", "ledger")
        self.assertEqual(done.returncode, 1)
        self.assertRegex(
            done.stderr, rb"region ledger stays, because its bytes would be cleared: user clerk may not write"
        )
        self.assertEqual(self.mcomp("root", "read", "ledger+5000", "8").stdout, b"precious")
        self.assertEqual(self.mcomp("root", "region", "drop", "ledger").returncode, 0)

    def test_denial_names_the_whole_region_directory(self) -> None:
        """A denial names the whole directory, so that one change of mcomp.cfg is enough, whichever part a request reads
        first."""
        bo = self.connect("bo", node=1)
        self.assert_denied(
            bo.call("read", address=0x1FF000, length=40), "may not read 0x1ff000..0x1ff028", "0x1f0000..0x200000"
        )
        self.assert_denied(bo.call("write", address=0x1FEF00, data=b"entry"), "may not write", "0x1f0000..0x200000")
        self.assert_denied(bo.call("read", address=0x1EFFFF, length=1), "0x1effff..0x1f0000")

    def test_page_activity_needs_the_right_to_read_the_whole_page(self) -> None:
        """How often a page changes reveals information about all its bytes."""
        bo = self.connect("bo")
        self.assertEqual(bo.call("watch", address=8, length=8)["status"], "OK")
        self.assert_denied(bo.call("watch", address=8192, length=8), "0x2008..0x3000")
        self.assert_denied(bo.call("map", address=0, length=8192, cell_bytes=4096), "0x1000..0x2000")

    def test_statistics_need_the_monitor_right(self) -> None:
        with self.connect("ana") as ana:
            ana.call("read", address=0, length=8)
            seen, hidden = (self.connect(who).call("status")["node_status"] for who in ("watcher", "bo"))
        self.assertGreater(seen["read"]["count"], 0)
        self.assertIn("user ana", [one["user"] for one in seen["users"]])
        self.assertFalse(seen["partial"])
        self.assertTrue(hidden["partial"])
        kept = {
            "grid",
            "node",
            "nodes",
            "segment_size",
            "segment_id",
            "server",
            "uptime_ms",
            "partial",
            "secure",
            "certificate_end_s",
            "ca_end_s",
            "node_count",
            "has_tables",
            "has_idle_tracking",
        }
        self.assertEqual(
            {name for name, value in hidden.items() if value and not isinstance(value, dict)} - kept, set()
        )
        self.assertEqual(hidden["read"], {"count": 0, "errors": 0, "bytes": 0})

    # ---- other users' transactions ----

    def prepare(self, who: str, client: bytes, items: dict[str, Any]) -> tuple[wire.Connection, dict[str, Any]]:
        """Prepares a transaction on node 0. It stays in doubt, because node 1 is suspended."""
        self.grid.servers[1].kill(signal.SIGSTOP)
        self.addCleanup(self.grid.servers[1].kill, signal.SIGCONT)
        node = self.connect(who)
        opened = node.call("open_session", client=client)["open_session"]
        name = {"session": opened["session"], "lane": 0, "generation": opened["generation"], "sequence": 1}
        response = node.call(
            "prepare", id=name, items=items, participants=[{"node": 0, "id": name}, {"node": 1, "id": NAME}]
        )
        self.assertEqual(response["transaction"]["outcome"], 2, response)
        return node, name

    def test_transactions_are_private_to_their_user(self) -> None:
        ana, name = self.prepare("ana", b"a" * 16, {"reads": [{"address": 0, "length": 8}]})
        bo = self.connect("bo")
        later = {**name, "lane": 1}
        for call, fields in (
            ("resolve", {"id": name, "want_answer": True}),
            ("decide", {"id": name, "commit": True}),
            ("decide", {"id": name}),
            ("decide", {"id": later, "more": [name]}),
            ("resolve", {"id": later}),
            ("execute", {"id": later, "items": {"reads": [{"address": 0, "length": 8}]}}),
        ):
            response = bo.call(call, **fields)
            self.assertEqual(
                (response["status"], response["transaction"]["outcome"], response["transaction"]["answer"]),
                ("OK", 4, b""),
                call,
            )
        self.assertEqual(
            bo.call("close_session", session=name["session"], generation=name["generation"])["status"], "OK"
        )
        self.assertNotEqual(bo.call("open_session", client=b"a" * 16)["open_session"]["session"], name["session"])
        self.assertEqual(bo.call("list_transactions")["list_transactions"]["total"], 0)
        self.assertEqual(self.connect("watcher").call("list_transactions")["list_transactions"]["total"], 1)
        # A node resolves on behalf of a given owner, and cannot reach another owner's transaction.
        node = self.connect("node")
        for owner in (0, 1):
            self.assertEqual(node.call("resolve", id=name, owner=owner)["transaction"]["outcome"], 4)
        self.assertEqual(ana.call("decide", id=name, commit=True)["transaction"]["outcome"], 1)

    def test_partial_prepare_of_another_user_does_not_delay_resolution(self) -> None:
        """A user must not be able to block others' transactions with a Prepare that never completes."""
        ana, node, watcher = self.connect("ana"), self.connect("node"), self.connect("watcher")
        opened = ana.call("open_session", client=b"another client..")["open_session"]
        ana.close()  # without its client, the first Resolve aborts a transaction, unless its Prepare is still arriving
        owner = int.from_bytes(hashlib.sha256(b"user ana").digest()[:8], "little") | 1
        for lane, (who, status) in enumerate((("bo", "OK"), ("ana", "UNAVAILABLE"))):
            name = {"session": opened["session"], "lane": lane, "generation": opened["generation"], "sequence": 1}
            prepare = wire.request(
                "prepare",
                99,
                id=name,
                participants=[{"node": 0, "id": name}],
                items={"writes": [{"address": 0, "data": b"l" * 4096}]},
            )
            before = watcher.call("status")["node_status"]["buffered_in"]
            self.connect(who).raw(prepare[:2048])
            wait_until(lambda before=before: watcher.call("status")["node_status"]["buffered_in"] > before)
            wait_until(lambda name=name, status=status: node.call("resolve", id=name, owner=owner)["status"] == status)

    # ---- commands ----

    def test_unknown_users_get_nothing(self) -> None:
        for arguments in (("status",), ("read", "0", "8"), ("snapshot", "list")):
            done = self.mcomp(None, *arguments)
            self.assertNotEqual(done.returncode, 0)
            self.assertEqual(done.stdout, b"")
            done = self.mcomp("eve", *arguments)
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(
                b'user "eve" has no rights: add  user "eve" { names = "eve:*"  quota = ', done.stdout + done.stderr
            )
        with wire.Connection(self.grid.port(), hello=False, tls=False) as plain:
            plain.send("status")
            self.assertEqual([response["status"] for response in plain.until_closed()], ["UNAUTHENTICATED"])

    def test_commands(self) -> None:
        self.assertEqual(self.mcomp("ana", "write", "0", stdin=b"hello").returncode, 0)
        self.assertEqual(self.mcomp("ana", "read", "0", "5").stdout, b"hello")
        self.assertEqual(self.mcomp("ana", "read", str(MIB + 5), "5").returncode, 0)
        done = self.mcomp("ana", "write", "4094", stdin=b"hello")
        self.assertEqual(done.returncode, 1)
        self.assertIn(b'write = "0..4KiB, 0x1000..0x1003"', done.stderr)

    def test_a_missing_right_is_not_reported_as_a_fault(self) -> None:
        self.assertEqual(self.mcomp("root", "region", "create", "--node", "1", "dict/secret", "64KiB").returncode, 0)
        self.addCleanup(self.mcomp, "root", "region", "drop", "dict/secret")
        done = self.mcomp("clerk", "--json", "doctor")
        hints = {one["check"]: one["text"] for one in json.loads(done.stdout) if one["state"] == "hint"}
        self.assertEqual(done.returncode, 0, done.stdout)
        self.assertRegex(hints["rights"], "not checked: .*monitor = true")
        self.assertRegex(hints["snapshots"], "^not checked: .*snapshots = true")
        self.assertIn("1 not checked", hints["dictionaries"])
        self.assertIn(b"not checked, nor queues and logs", self.mcomp("nobody", "doctor").stdout)
        top = self.mcomp("clerk", "top", "-n", "1").stdout
        self.assertRegex(top, rb"2 of 2 +not shown: needs the right monitor +not shown: needs the right snapshots")
        self.assertTrue(json.loads(self.mcomp("clerk", "--json", "top", "-n", "1").stdout)["nodes"][0]["partial"])
        self.assertEqual(json.loads(self.mcomp("clerk", "--json", "status").stdout)[0]["snapshot"]["state"], "up")
        self.assertRegex(self.mcomp("clerk", "region", "list").stdout, rb"dict/secret .* unknown: no right to read")
        self.assertIn(b"other users' transactions are not shown", self.mcomp("clerk", "txn", "list").stderr)
        self.assertEqual(self.mcomp("watcher", "txn", "list").stderr, b"")
        self.assertIn(b"may not take snapshots", self.mcomp("clerk", "snapshot", "now").stderr)
        for command in ("stats", "map"):
            self.assertEqual(self.mcomp("clerk", command).returncode, 1, "4 would mean that a node is unreachable")

    def test_connecting_by_address_needs_no_configuration(self) -> None:
        arguments = [
            program("mcomp"),
            "--connect",
            f"127.0.0.1:{self.grid.port(1)}",
            "--timeout",
            PATIENCE,
            "read",
            "0",
            "8",
        ]
        environment = os.environ | self.certificates["bo"]
        done = subprocess.run(arguments, capture_output=True, env=environment, timeout=2 * PATIENCE_S, check=False)
        self.assertEqual((done.returncode, len(done.stdout)), (0, 8), done.stderr)
        del environment["MCOMP_CA"]
        done = subprocess.run(arguments, capture_output=True, env=environment, timeout=2 * PATIENCE_S, check=False)
        self.assertEqual(done.returncode, 1)
        self.assertIn(b"name the CA certificate in MCOMP_CA", done.stderr)

    def test_watch_exits_when_it_is_denied(self) -> None:
        done = self.mcomp("watcher", "watch", str(MIB - 8), "16")
        self.assertEqual((done.returncode, done.stdout), (1, b""))
        self.assertRegex(done.stderr, rb"user watcher may not read")

    def test_status_lists_connected_users(self) -> None:
        with self.acting_as("bo"), wire.Connection(self.grid.port(), tls=True):
            status = json.loads(self.mcomp("ana", "status", "--node", "0", "--json").stdout)[0]
            table = self.mcomp("watcher", "status").stdout.decode()
            hidden = self.mcomp("taker", "status").stdout.decode()
        self.assertTrue(status["secure"] and not status["exposed"] and not status["partial"])
        self.assertTrue({"user ana", "user bo"} <= {one["user"] for one in status["users"]})
        self.assertRegex(table, r"(?m)^user bo +1 +127\.0\.0\.1$")
        self.assertNotIn("user bo", hidden)
        self.assertRegex(hidden, r"(?m)^ +0 +up +127\.0\.0\.1:\d+ +1 MiB +- +- ")

    def test_operation_log_has_the_user(self) -> None:
        path = pathlib.Path(self.grid.path("operations.log"))
        self.mcomp("bo", "write", "4096", stdin=b"x")
        self.mcomp("bo", "write", "0", stdin=b"x")
        for status in ("OK", "PERMISSION_DENIED"):
            wait_until(
                lambda status=status: re.search(
                    rf"op=write addr=0x\w+ len=1 status={status} who=user/bo\n", path.read_text(encoding="utf-8")
                )
            )

    def test_operation_log_records_logins_denials_and_fetches(self) -> None:
        """Logins, denials and fetches are logged even though ordinary reads are not."""
        path = pathlib.Path(self.grid.path("operations.log"))
        self.assertEqual(take(self.grid)["status"], "OK")
        for who, arguments in (
            ("bo", ["read", "0x4000", "8"]),
            ("eve", ["read", "0", "8"]),
            ("keeper", ["snapshot", "fetch", "newest", self.grid.path("copy")]),
            ("watcher", ["snapshot", "fetch", "newest", self.grid.path("stolen")]),
        ):
            self.mcomp(who, *arguments)
        for line in (
            "op=log-in addr=0x0 len=0 status=OK who=user/bo",
            "op=read addr=0x4000 len=8 status=PERMISSION_DENIED who=user/bo",
            r"op=refuse addr=0x0 len=0 status=\w+ who=user/eve",
            r"op=fetch-snapshot addr=0x0 len=2097152 status=OK file=\S+\.mcsnap who=user/keeper",
            "op=(fetch|list)-snapshots? addr=0x0 len=0 status=PERMISSION_DENIED who=user/watcher",
        ):
            wait_until(
                lambda line=line: re.search(rf"client=127\.0\.0\.1:\d+ {line}\n", path.read_text(encoding="utf-8")),
                what=line,
            )
        # One line, although the file was sent in many parts
        self.assertEqual(len(re.findall("op=fetch-snapshot .* who=user/keeper", path.read_text(encoding="utf-8"))), 1)

    def test_doctor_warns_of_certificates(self) -> None:
        authority = self.grid.authorities[self.grid.name]
        authority.user("short", last_day=20)
        self.certificates["short"] = authority.certificate("user-short").environment()
        self.addCleanup(self.reload, USERS, "users have rights")
        self.reload({"short": "monitor = true  snapshots = true"}, "users have rights")
        os.chmod(self.certificates["short"]["MCOMP_KEY"], 0o604)
        message = self.mcomp("short", "doctor").stdout.decode()
        self.assertRegex(message, r"hint +security +every user of this machine can read .*user-short\.key")
        self.assertRegex(message, r"hint +security +the certificate of this client expires at")
        self.assertNotIn("certificate of node", message)
        self.assertIn("is the same on all nodes", message)  # the comparison includes reloaded rights

    # ---- reloading rights ----

    def test_rights_change_at_once(self) -> None:
        self.addCleanup(self.reload, USERS, "users have rights")
        ana, bo, nobody = (self.connect(who) for who in ("ana", "bo", "nobody"))
        watch = bo.send("watch", address=0, length=8, seen=[1 << 60], wait_ms=60000)
        with self.acting_as("bo"):
            watching = self.enterContext(
                subprocess.Popen(
                    [program("mcomp"), "-c", self.grid.config, "watch", "--json", "0", "8"],
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                )
            )
        self.addCleanup(watching.kill)
        assert watching.stdout
        self.assertEqual(json.loads(watching.stdout.readline())["event"], "begin")
        wait_until(lambda: self.connect("root").call("status")["node_status"]["connections"] >= 3)
        self.reload({"bo": 'read = "4096..8192"', "nobody": 'serial = "1234"'}, "users have rights")
        self.assertEqual(ana.until_closed(), [])
        self.assertEqual(nobody.until_closed(), [])
        response = bo.receive()
        self.assertEqual((response["id"], response["status"]), (watch, "OK"))
        self.assert_denied(bo.call("read", address=0, length=8))
        self.assertEqual(bo.call("read", address=4096, length=8)["status"], "OK")
        self.assertIn(b"user bo may not read", watching.communicate(timeout=PATIENCE_S)[1])
        self.assertEqual(watching.returncode, 1)
        for who, word in (("ana", "no rights"), ("nobody", "lets in only 1234")):
            self.assertIn(word, self.mcomp(who, "read", "0", "8").stderr.decode())

    def test_snapshot_processes_notice_new_rights_without_sighup(self) -> None:
        """Operators may send SIGHUP only to the servers."""
        self.assertEqual(take(self.grid)["status"], "OK")
        self.addCleanup(self.reload, USERS, "users have rights")
        with Exchange(self.grid, who=self.certificates["keeper"]) as process:
            self.assertEqual(process.call("list")["status"], "OK")
            self.reload(
                {name: text for name, text in USERS.items() if name != "keeper"},
                "users have rights",
                daemons=self.grid.servers.values(),
            )
            done = self.mcomp("keeper", "snapshot", "fetch", "newest", self.grid.path("stolen"))
            self.assertNotEqual(done.returncode, 0)
            self.assertRegex(done.stderr, b'user "keeper" has no rights')
            with self.assertRaises(wire.Closed):
                process.call("list")

    def test_an_administrator_can_be_revoked(self) -> None:
        authority = self.grid.authorities[self.grid.name]
        authority.admin("lost")
        certificate = authority.certificate("admin-lost")
        self.certificates["lost"] = certificate.environment()
        serial = subprocess.run(
            ["openssl", "x509", "-noout", "-serial", "-in", certificate.cert],
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        self.addCleanup(self.reload, USERS, "users have rights")
        lost, root = self.connect("lost"), self.connect("root")
        self.assertEqual(lost.call("read", address=0, length=8)["status"], "OK")
        self.grid.options["security"] = (
            f'{self.grid.security(self.grid.name)}  revoked = "1, {serial.strip().partition("=")[2]}"'
        )
        self.addCleanup(self.grid.options.pop, "security")
        self.reload(USERS, "users have rights")
        self.assertEqual(lost.until_closed(), [])
        self.assertEqual(root.call("read", address=0, length=8)["status"], "OK")
        self.assertIn("was revoked", self.mcomp("lost", "--json", "read", "0", "8").stderr.decode())
        self.assertNotEqual(self.mcomp("lost", "snapshot", "now").returncode, 0)

    def test_waiting_write_is_dropped_when_its_right_is_revoked(self) -> None:
        extra = {name: text for name, text in USERS.items() if name != "bo"}
        for users, responses in (
            (extra, []),
            (extra | {"bo": 'read = "0..4KiB"'}, ["UNAVAILABLE", "PERMISSION_DENIED"]),
        ):
            with self.subTest(users.get("bo", "gone")):
                self.revoke_during_waiting_write(users, responses)

    def revoke_during_waiting_write(self, users: dict[str, str], responses: list[str]) -> None:
        """Reloads `users` while a write of bo waits for a prepared transaction, and checks bo's responses."""
        self.reload(USERS, "users have rights", daemons=(self.grid.servers[0],))
        self.addCleanup(self.reload, USERS, "users have rights")
        before = self.connect("root").call("read", address=4096, length=1)["read"]["data"]
        keeper, name = self.prepare("keeper", os.urandom(16), {"writes": [{"address": 4096, "data": b"k"}]})
        bo, watcher = self.connect("bo"), self.connect("watcher")
        bo.send("write", address=4096, data=b"b")
        wait_until(lambda: watcher.call("status")["node_status"]["jobs_waiting"] > 0)
        self.reload(users, "users have rights", daemons=(self.grid.servers[0],))
        if not responses:
            self.assertEqual(bo.until_closed(), [])
        keeper.call("decide", id=name)
        wait_until(lambda: watcher.call("status")["node_status"]["jobs_waiting"] == 0)
        if responses:
            self.assertEqual([bo.receive()["status"], bo.call("write", address=4096, data=b"b")["status"]], responses)
        self.assertEqual(self.connect("root").call("read", address=4096, length=1)["read"]["data"], before)

    def lock_as_ana(self, address: int) -> tuple[wire.Connection, dict[str, Any]]:
        """Takes the lock as ana. Returns the connection and the fields that identify the ticket."""
        self.addCleanup(self.reload, USERS, "users have rights")
        ana, ticket = self.connect("ana"), {"address": address, "owner": os.urandom(16), "ticket": 1}
        self.assertTrue(ana.call("take", **ticket, lease_ms=30000, wait_ms=0xFFFFFFFF)["take"]["taken"])
        return ana, ticket

    def test_a_lock_is_lost_with_the_right_to_it(self) -> None:
        ana, ticket = self.lock_as_ana(2048)
        self.assertTrue(ana.call("take", **ticket | {"address": 8, "ticket": 2})["take"]["taken"])
        root = self.connect("root")
        self.reload(USERS | {"ana": 'read = "all"  write = "0..1KiB"'}, "users have rights")
        self.assertEqual(
            wait_until(lambda: ana.call("keep_owner", owner=ticket["owner"])["keep_owner"].get("lost")), [1]
        )
        self.assertTrue(
            root.call("take", address=2048, owner=os.urandom(16), ticket=1, wait_ms=0xFFFFFFFF)["take"]["taken"]
        )
        self.assertTrue(ana.call("release", **ticket | {"address": 8, "ticket": 2})["release"]["held"])

    def test_other_requests_do_not_keep_a_forbidden_lock(self) -> None:
        ana, ticket = self.lock_as_ana(2056)
        self.reload(USERS | {"ana": 'read = "all"  write = "0..1KiB"'}, "users have rights")
        root, owner = self.connect("root"), os.urandom(16)

        def is_free() -> bool:
            nonlocal ana
            ana = self.connect("ana")
            ana.call("take", **ticket | {"address": 16, "ticket": 2}, lease_ms=1000)
            return bool(root.call("take", address=2056, owner=owner, ticket=1)["take"].get("taken"))

        wait_until(is_free, what="the lock to be revoked")

    def test_a_waiting_request_for_a_forbidden_lock_is_dropped(self) -> None:
        self.addCleanup(self.reload, USERS, "users have rights")
        root, ana, ticket = (
            self.connect("root"),
            self.connect("ana"),
            {"address": 2064, "owner": os.urandom(16), "ticket": 1},
        )
        self.assertTrue(root.call("take", **ticket, lease_ms=30000)["take"]["taken"])
        ana.send("take", **ticket, lease_ms=30000, wait_ms=0xFFFFFFFF)
        wait_until(lambda: root.call("holders", address=2064)["holders"].get("waiting"))
        self.reload(USERS | {"ana": 'read = "all"'}, "users have rights", daemons=(self.grid.servers[0],))
        self.assertEqual(ana.receive()["status"], "UNAVAILABLE")
        root.call("release", **ticket)
        self.assertTrue(root.call("take", **ticket | {"ticket": 2})["take"].get("taken"))

    def test_invalid_file_leaves_the_rights_unchanged(self) -> None:
        self.addCleanup(self.reload, USERS, "users have rights")
        ana = self.connect("ana")
        self.reload({}, "All rights stay as they were", "user ana { read = none }\nuser ana { }\n")
        self.reload({}, "All rights stay as they were", "segment_size = 8KiB\n")
        self.assertEqual(ana.call("read", address=0, length=8)["status"], "OK")


class Gateways(unittest.TestCase):
    def test_an_administrator_sees_that_users_are_refused(self) -> None:
        with Grid(tls=True, server="max_connections = 2", migration="off", start=False) as grid:
            grid.write_config(**{'user "ana"': 'read = "all"'})
            grid.start()
            ana = grid.authorities[grid.name].user("ana").environment()

            def is_reported() -> bool:
                with contextlib.suppress(OSError, wire.Closed, wire.Malformed):  # a refusal has the id 0
                    self.enterContext(wire.Connection(grid.port(), tls=True, environment=ana))
                return b"has reached max_connections" in grid.mcomp("doctor", check=False).stdout

            self.assertFalse(is_reported())
            wait_until(is_reported, what="the report")

    def test_a_gateway_shares_connections_as_its_user(self) -> None:
        """It gets none of those that are reserved for nodes and administrators, and yields to other users."""
        with Grid(tls=True, server="max_connections = 4", migration="off", start=False) as grid:
            grid.write_config(**{'user "ana"': 'read = "all"', 'user "bo"': 'read = "all"'})
            grid.start()
            node = grid.authorities[grid.name].certificate("node-0").environment()

            def impersonate(user: str) -> tuple[wire.Connection, str]:
                connection = self.enterContext(wire.Connection(grid.port(), tls=True, environment=node))
                return connection, connection.call(
                    "impersonate", identity=f"mcomp://{grid.name}/{user}", serial="1", expiry_s=1 << 40
                )["status"]

            admitted = [impersonate("user/ana") for _ in range(4)]
            self.assertEqual([status for _, status in admitted], ["OK"] * 4)
            refused, status = impersonate("user/ana")
            self.assertEqual((status, refused.until_closed()), ("RESOURCE_EXHAUSTED", []))
            refused.close()
            wait_until(lambda: admitted[-1][0].call("status")["node_status"]["connections"] == 4)
            self.assertEqual(impersonate("user/bo")[1], "OK")
            self.assertIn("another user needs this connection", admitted[0][0].until_closed()[0]["message"])
            self.assertEqual(impersonate("admin/root")[1], "OK")

    def test_without_security_a_gateway_cannot_administer(self) -> None:
        with (
            Grid(snapd=True, tls=False, oplog='file = "operations.log"') as grid,
            wire.Connection(grid.port(), tls=False) as server,
            Exchange(grid) as process,
        ):
            self.assertEqual(
                [server.call("impersonate")["status"], process.call("impersonate")["status"]], ["OK", "OK"]
            )
            self.assertEqual([server.call("write", **DATA)["status"], process.call("list")["status"]], ["OK", "OK"])
            self.assertEqual(
                [server.call("restore_begin", restore_id=1)["status"], process.call("cut", round=1)["status"]],
                ["PERMISSION_DENIED"] * 2,
            )
            wait_until(
                lambda: (
                    "len=8 status=OK via=gateway\n"
                    in pathlib.Path(grid.path("operations.log")).read_text(encoding="utf-8")
                )
            )


class WaitingReaders(unittest.TestCase):
    @case.only_in_full_runs
    def test_a_reader_of_a_log_fails_when_its_right_is_withdrawn(self) -> None:
        """The reader fails immediately, not at the next entry."""
        with Grid(segment_size="8MiB", tls=True, start=False) as grid:
            grid.write_config(**{'user "bo"': 'read = "all"'})
            grid.start()
            grid.mcomp("log", "append", "events", "first")
            environment = os.environ | grid.authorities[grid.name].user("bo").environment()
            reader = self.enterContext(
                subprocess.Popen(
                    [program("mcomp"), "-c", grid.config, "--timeout", PATIENCE, "log", "read", "events", "--follow"],
                    stdout=subprocess.PIPE,
                    stderr=subprocess.PIPE,
                    env=environment,
                )
            )
            self.addCleanup(reader.kill)
            assert reader.stdout
            self.assertEqual(reader.stdout.readline(), b"first\n")
            grid.write_config(**{'user "bo"': "monitor = true"})
            grid.servers[0].kill(signal.SIGHUP)
            self.assertIn(b"user bo may not read", reader.communicate(timeout=PATIENCE_S)[1])


class Nodes(unittest.TestCase):
    def test_a_backup_closes_the_connection_of_a_revoked_certificate(self) -> None:
        with Pairs(nodes=1, tls=True) as grid, wire.Connection(grid.second_port(), hello=False, tls=True) as connection:
            self.assertEqual(connection.call("status")["status"], "OK")
            serial = (
                subprocess.run(
                    ["openssl", "x509", "-noout", "-serial", "-in", os.environ["MCOMP_CERT"]],
                    capture_output=True,
                    text=True,
                    check=True,
                )
                .stdout.strip()
                .partition("=")[2]
            )
            grid.write_config(security=f'{grid.security(grid.name)}  revoked = "{serial}"')
            grid.seconds[0].kill(signal.SIGHUP)
            wait_until(lambda: "mod=secure op=reload" in grid.seconds[0].log())
            with self.assertRaises(wire.Closed):
                connection.call("status")

    def test_nodes_recover_lost_memory_with_their_own_certificates(self) -> None:
        """Each node queries the others, and one restores them all."""
        with Grid(nodes=2, snapd=True, tls=True) as grid:
            grid.mcomp("write", "0", stdin=b"hello")
            self.assertEqual(take(grid)["status"], "OK")
            for node in range(2):
                grid.kill(node)
                grid.kill_snapd(node)
                for path in pathlib.Path("/dev/shm").glob(f"mcomp.{grid.name}.{node}*"):
                    path.unlink()
            grid.start()
            self.assertEqual(grid.mcomp("read", "0", "5", "--raw").stdout, b"hello")


if __name__ == "__main__":
    case.main()
