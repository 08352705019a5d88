#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""usage: test/clients/pair_host.py

Simulates a node with two server processes (copies = 2), and provides failover test cases for clients. The first line of
standard output is JSON: "config", the path of an mcomp.cfg, and "cases". Each line of standard input is then a command,
answered by one line: {"ok": RESULT} or {"error": TEXT}. Process 0 is the home process, and 1 is the second.

    ["reset"]              home serves, the bytes are zero, and all connections are closed: before each case
    ["serve", P]           P becomes the primary. The other process closes its connections as soon as it can respond
    ["kill", P]            P exits, and its connections are reset
    ["start", P]           P restarts
    ["freeze", P]          P stops executing requests and replying; its connections stay open
    ["thaw", P]            P resumes
    ["vanish", P]          P's machine disappears: no replies, and new connections hang
    ["hold", P]            P executes requests but does not reply
    ["refuse", P]          P replies UNAVAILABLE to requests that access the node's data
    ["slow", P]            P delays its replies to those requests, and answers all others at once
    ["await", P, OP, N]    wait until P has received N requests of type OP ("hello", "status", "execute" ...)
    ["count", P, OP]       RESULT is the number of OP requests that P has received

A case has a "name", a description in "about", "margin_ms" and "steps":

    {"open": true}                     create a client, which is closed at the end of the case
    {"connect": P}                     create a client that knows only P's address, from "addresses" in the first line
    {"host": COMMAND, "ok": RESULT}    send the command; "ok" is present if the result matters
    {"call": "add", "before": VALUE}   add 1 to the number at address 0, whose previous value must be VALUE
    {"call": "write"}                  write a byte to address 64
    {"call": "read"}                   read that byte

A call succeeds, or has an "error": a list of acceptable statuses, "unknown": true if it may have taken effect, and
words that its message "contains". Commands in "meanwhile" are sent while the call is in flight. "timeout_ms" sets its
timeout, which is otherwise several minutes.

If "margin_ms" is not 0, a stall of that length can make the case fail in two ways: a count is too high, or a call ends
with a status that its step lists in "late". Only then may stall_host.py repeat the case.
"""

import contextlib
import json
import os
import socket
import sys
import tempfile
import threading

sys.path.insert(0, os.path.join(os.path.dirname(os.path.abspath(__file__)), ".."))
from lib.waiting import PATIENCE_S  # noqa: E402
from lib.wire import STATUS, decode, encode, frame, take_varint  # noqa: E402

K = 65536
LANES, COMMITTED, NO_SESSION = 16, 1, 4
SLOW_S = 2
HEAD_START_MS = 100  # a client that connects tries the other process after this time
ADD = {"call": "add"}


def host(*command, **result):
    return {"host": list(command), **result}


def add(before, *meanwhile):
    return {**ADD, "before": str(before), "meanwhile": [list(command) for command in meanwhile]}


CASES = [
    (
        "home_serves",
        "The other process is left alone as long as all is well.",
        [{"open": True}, add(0), add(1), {"call": "write"}, {"call": "read"}, host("count", 1, "hello", ok=0)],
    ),
    (
        "second_serves",
        "The client comes when the second process has taken over.",
        [host("serve", 1), {"open": True}, add(0), add(1)],
    ),
    (
        "second_serves_alone",
        "The same while the home process is gone.",
        [host("serve", 1), host("kill", 0), {"open": True}, add(0)],
    ),
    (
        "second_serves_home_frozen",
        "The same while the home process is silent.",
        [host("serve", 1), host("freeze", 0), {"open": True}, add(0)],
    ),
    (
        "connected",
        "The client knows one address, learns the other, and needs that.",
        [{"connect": 0}, add(0), host("kill", 0), host("serve", 1), add(1)],
    ),
    (
        "connected_to_the_other",
        "The client knows the address of the process that does not serve.",
        [{"connect": 1}, add(0), host("kill", 0), host("serve", 1), add(1)],
    ),
    (
        "killed",
        "The process that serves is killed, and the other takes over a while later.",
        [
            {"open": True},
            add(0),
            host("hold", 0),
            add(1, ("await", 0, "execute", 2), ("kill", 0), ("await", 1, "hello", 3), ("serve", 1)),
            add(2),
        ],
    ),
    (
        "killed_and_back",
        "Each takes over from the other.",
        [
            {"open": True},
            add(0),
            host("kill", 0),
            host("serve", 1),
            add(1),
            host("start", 0),
            add(2),
            host("kill", 1),
            host("serve", 0),
            add(3),
        ],
    ),
    (
        "frozen",
        "The process that serves falls silent, and the other takes over. The silent one then continues as the other's backup.",
        [
            {"open": True},
            add(0),
            host("freeze", 0),
            add(1, ("await", 1, "hello", 2), ("serve", 1)),
            host("thaw", 0),
            add(2),
        ],
    ),
    (
        "frozen_read",
        "The same for a read, and for what follows.",
        [
            {"open": True},
            {"call": "read"},
            host("freeze", 0),
            {"call": "read", "meanwhile": [["await", 1, "hello", 1], ["serve", 1]]},
            {"call": "write"},
        ],
    ),
    (
        "vanished",
        "The machine of the process that serves is gone, and closes no connection.",
        [{"open": True}, add(0), host("vanish", 0), add(1, ("await", 1, "hello", 2), ("serve", 1)), add(2)],
    ),
    (
        "second_serves_home_vanished",
        "The client comes when that has happened.",
        [host("serve", 1), host("vanish", 0), {"open": True}, add(0), {"call": "write"}],
    ),
    (
        "frozen_for_a_moment",
        "A silent process speaks again: nothing has happened, and the connection is the same.",
        [
            {"open": True},
            add(0),
            host("freeze", 0),
            add(1, ("await", 1, "hello", 2), ("thaw", 0)),
            add(2),
            host("count", 0, "hello", ok=1),
        ],
    ),
    (
        "frozen_short_time_outs",
        "Calls that end sooner than anybody looks for the other process find it together.",
        [
            {"open": True},
            add(0),
            host("freeze", 0),
            host("serve", 1),
            {"call": "read", "timeout_ms": 100, "error": ["DEADLINE_EXCEEDED", "UNAVAILABLE"], "late": ["OK"]},
            add(1),
        ],
    ),
    (
        "slow",
        "An answer that takes its time, while the process gives signs of life: the other one is not asked.",
        [
            {"open": True},
            add(0),
            host("slow", 0),
            add(1),
            host("count", 1, "hello", ok=0),
            host("count", 0, "hello", ok=1),
        ],
    ),
    (
        "changed_in_order",
        "The process that serves refuses to begin anything, as its partner is to take over.",
        [{"open": True}, add(0), host("refuse", 0), add(1, ("await", 1, "hello", 1), ("serve", 1)), {"call": "write"}],
    ),
    (
        "write_unanswered",
        "The silent process may have obeyed. What became of a plain write is unknown.",
        [
            {"open": True},
            {"call": "write"},
            host("hold", 0),
            {
                "call": "write",
                "meanwhile": [["await", 0, "write", 2], ["serve", 1]],
                "error": ["UNAVAILABLE"],
                "unknown": True,
            },
            {"call": "write"},
        ],
    ),
    (
        "add_unanswered",
        "The same for an addition, which takes effect once.",
        [{"open": True}, add(0), host("hold", 0), add(1, ("await", 0, "execute", 2), ("serve", 1)), add(2)],
    ),
    (
        "neither",
        "None of the two serves: the error says why of both.",
        [
            {"open": True},
            add(0),
            host("kill", 0),
            {
                "call": "read",
                "timeout_ms": 1500,
                "error": ["UNAVAILABLE"],
                "contains": ["ADDRESS0", "ADDRESS1", "the other process"],
                "late": ["UNAVAILABLE", "DEADLINE_EXCEEDED"],
            },
            host("serve", 1),
            add(1),
        ],
    ),
]


def describe_case(name, about, steps):
    """A stall of the machine rightly makes a client open more connections, and lets a short timeout expire."""
    depends_on_time = any("timeout_ms" in step or step.get("host", [""])[0] == "count" for step in steps)
    return {"name": name, "about": about, "margin_ms": HEAD_START_MS if depends_on_time else 0, "steps": steps}


class Node:
    """State shared by both processes."""

    def __init__(self):
        self.changed = threading.Condition()
        self.addresses = {}  # both addresses, keyed by their field names in the protocol
        self.clear()

    def clear(self):
        """Reset the state for a new case."""
        self.serving = 0
        self.memory = bytearray(K)
        self.sessions = {}  # client ID -> session number
        self.answers = {}  # (session, lane) -> the last sequence number and its result

    def execute(self, op, arguments):
        """Execute a request and return (status, result)."""
        name, result = f"do_{op}", None
        if hasattr(self, name):
            result = getattr(self, name)(arguments)
        return (STATUS["OK"], result) if result is not None else (STATUS["UNIMPLEMENTED"], {})

    def do_read(self, arguments):
        return {"read": {"data": bytes(self.memory[arguments["address"] : arguments["address"] + arguments["length"]])}}

    def do_write(self, arguments):
        self.memory[arguments["address"] : arguments["address"] + len(arguments["data"])] = arguments["data"]
        return {"write": {}}

    def do_multi(self, arguments):  # the Go client uses multi even for a single range
        data = [self.do_read(one)["read"]["data"] for one in arguments["reads"]]
        for one in arguments["writes"]:
            self.do_write(one)
        return {"multi": {"data": data}}

    def do_open_session(self, arguments):
        number = self.sessions.setdefault(arguments["client"], len(self.sessions))
        return {"open_session": {"session": number, "generation": number + 1, "lanes": LANES}}

    def do_close_session(self, _given):
        return {"close_session": {}}

    def do_execute(self, arguments):
        name = arguments["id"]
        if name["session"] >= len(self.sessions) or name["generation"] != name["session"] + 1:
            return {"transaction": {"outcome": NO_SESSION}}
        sequence, answer = self.answers.get((name["session"], name["lane"]), (0, b""))
        if sequence != name["sequence"]:
            items, answer = arguments["items"], b""
            for one in items["reads"]:
                answer += self.memory[one["address"] : one["address"] + one["length"]]
            for one in items["adds"]:
                span = slice(one["address"], one["address"] + 8)
                answer += self.memory[span]
                self.memory[span] = ((int.from_bytes(self.memory[span], "little") + one["delta"]) % 2**64).to_bytes(
                    8, "little"
                )
            self.answers[name["session"], name["lane"]] = name["sequence"], answer
        return {"transaction": {"outcome": COMMITTED, "answer": bytes(answer)}}


class Process:
    """One of the node's two processes."""

    def __init__(self, node, number):
        self.node, self.number = node, number
        self.listener = None
        self.connections = set()
        self.backlog_fillers = []  # connections that fill the listen backlog, so that further connects hang
        self.mode = ""  # "freeze", "hold", "refuse", "slow", or "" for normal behaviour
        self.received = {}
        self.reservation = socket.socket()  # keeps other tests off the port while this server is down
        self.reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reservation.bind(("127.0.0.1", 0))
        self.port = self.reservation.getsockname()[1]

    def listen(self, backlog):
        self.listener = socket.socket()
        self.listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.listener.bind(("127.0.0.1", self.port))
        self.listener.listen(backlog)

    def start(self):
        self.listen(128)
        threading.Thread(target=self.accept, args=(self.listener,), daemon=True).start()

    def vanish(self):
        self.mode = "freeze"
        self.stop_listening()
        self.listen(0)
        while len(self.backlog_fillers) < 4:
            self.backlog_fillers.append(socket.socket())
            self.backlog_fillers[-1].setblocking(False)
            self.backlog_fillers[-1].connect_ex(("127.0.0.1", self.port))

    def accept(self, listener):
        while True:
            try:
                connection, _ = listener.accept()
            except OSError:
                return
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            with self.node.changed:
                if listener is not self.listener:
                    connection.close()
                    return
                self.connections.add(connection)
            threading.Thread(target=self.serve_connection, args=(connection,), daemon=True).start()

    def end(self, reset):
        """Close all connections, with a TCP reset if `reset` is set."""
        for connection in self.connections:
            with contextlib.suppress(OSError):
                if reset:
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
                connection.shutdown(socket.SHUT_RDWR)
        self.connections = set()

    def stop_listening(self):
        if self.listener is not None:
            listener, self.listener = self.listener, None
            listener.shutdown(socket.SHUT_RDWR)  # wakes the thread in accept()
            listener.close()
        for filler in self.backlog_fillers:
            filler.close()
        self.backlog_fillers = []

    def kill(self):
        self.stop_listening()
        self.end(True)

    def serve_connection(self, connection):
        data = bytearray()
        with connection, contextlib.suppress(OSError):
            while True:
                size, at = take_varint(data, 0)
                if size is None or len(data) < at + size:
                    more = connection.recv(1 << 16)
                    if not more:
                        return
                    data += more
                    continue
                request = decode("Request", memoryview(bytes(data[at : at + size])))
                del data[: at + size]
                op = next(name for name in request if name not in ("id", "timeout_ms", "region_epoch"))
                if self.mode == "slow" and op not in ("hello", "status"):
                    threading.Timer(SLOW_S, self.answer, (connection, op, request)).start()
                else:
                    self.answer(connection, op, request)

    def answer(self, connection, op, request):
        """Send the reply to a request, unless it is to be withheld."""
        answer = self.compute_reply(connection, op, request)
        if answer is not None:
            with contextlib.suppress(OSError):  # the client has disconnected
                connection.sendall(frame(encode("Response", {"id": request["id"], **answer})))

    def compute_reply(self, connection, op, request):
        """Return the reply, or None to send nothing."""
        node = self.node
        with node.changed:
            self.received[op] = self.received.get(op, 0) + 1
            node.changed.notify_all()
            node.changed.wait_for(lambda: self.mode != "freeze" or connection not in self.connections)
            if connection not in self.connections:
                return None
            if op == "status":
                status, result = STATUS["OK"], {"node_status": {"grid": "pair", "nodes": 1, "segment_size": K}}
            elif node.serving != self.number:
                return {
                    "status": STATUS["UNAVAILABLE"],
                    "message": "the other process of this node serves it",
                    "wrong_node": {**node.addresses},
                }
            elif op == "hello":
                status, result = (
                    STATUS["OK"],
                    {
                        "hello": {
                            "protocol_version": 1,
                            "grid": "pair",
                            "segment_size": K,
                            "nodes": 1,
                            "max_message": K,
                            "max_in_flight": 64,
                            "segment_id": 1,
                            "server": "pair",
                            **node.addresses,
                        }
                    },
                )
            elif self.mode == "refuse":
                return {"status": STATUS["UNAVAILABLE"], "message": "the node's other process is about to take over"}
            else:
                status, result = node.execute(op, request[op])
            return None if self.mode == "hold" else {"status": status, **result}


class Pair:
    """Executes the commands from standard input."""

    def __init__(self):
        self.node = Node()
        self.processes = [Process(self.node, number) for number in (0, 1)]
        self.addresses = [f"127.0.0.1:{process.port}" for process in self.processes]
        self.node.addresses = dict(zip(("address", "second_address"), self.addresses))

    def reset(self):
        self.node.clear()
        for process in self.processes:
            process.end(True)
            process.mode, process.received = "", {}
            if process.backlog_fillers:
                process.stop_listening()
            if process.listener is None:
                process.start()

    def execute(self, verb, *arguments):
        with self.node.changed:
            self.node.changed.notify_all()
            if verb == "reset":
                return self.reset()
            process = self.processes[arguments[0]]
            if verb == "serve":
                self.node.serving = process.number
                other = self.processes[1 - process.number]
                if not other.mode:
                    other.end(False)
            elif verb in ("kill", "start", "vanish"):
                getattr(process, verb)()
            elif verb == "thaw":
                process.mode = ""
                if self.node.serving != process.number:
                    process.end(False)
            elif verb in ("freeze", "hold", "refuse", "slow"):
                process.mode = verb
            elif verb == "await":
                _, op, count = arguments
                if not self.node.changed.wait_for(lambda: process.received.get(op, 0) >= count, PATIENCE_S):
                    raise ValueError(f"process {process.number} has received {process.received}")
            elif verb == "count":
                return process.received.get(arguments[1], 0)
            else:
                raise ValueError(f"{verb} is no command")
            return None


def print_json(message):
    print(json.dumps(message), flush=True)


def main():
    pair = Pair()
    home, second = pair.addresses
    steps = json.dumps(CASES).replace("ADDRESS0", home).replace("ADDRESS1", second)
    with tempfile.NamedTemporaryFile("w", suffix=".cfg") as config:
        config.write(
            f'grid = "pair"\nsegment_size = {K}\nnodes = 1\ncopies = 2\n'
            f'node 0 {{ address = "{home}"  second_address = "{second}" }}\n'
        )
        config.flush()
        print_json(
            {
                "config": config.name,
                "addresses": pair.addresses,
                "cases": [describe_case(*case) for case in json.loads(steps)],
            }
        )
        for line in sys.stdin:
            try:
                print_json({"ok": pair.execute(*json.loads(line))})
            except (OSError, ValueError, LookupError, TypeError) as error:
                print_json({"error": f"{type(error).__name__}: {error}"})


if __name__ == "__main__":
    main()
