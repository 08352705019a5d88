# SPDX-License-Identifier: Apache-2.0
"""A grid with copies = 2 on this machine: each node has a home process and a second process. See
docs/internals/replication.md."""

import contextlib
import os
import signal
import socket
import struct
import threading

from lib.grid import Daemon, Grid, Port
from lib.waiting import idle, wait_until
from lib.wire import SCHEMA, Closed, Connection, Malformed

os.environ["MCOMP_FEW_NODES"] = "1"

WAITING, PRIMARY, BACKUP, FILLING = range(1, 5)  # StatusResult.copy_role

SCHEMA["Request"][40] = ("records", "Records")  # proto/copies.proto
SCHEMA["Response"][40] = ("records", "RecordsResult")
SCHEMA["Records"] = {
    1: ("sender", "Sender"),
    2: ("reign", "fixed64"),
    3: ("first", "uint"),
    4: ("records", "bytes"),
    5: ("anew", "bool"),
}
SCHEMA["Request"][42] = ("join", "Join")
SCHEMA["Join"] = {1: ("sender", "Sender"), 2: ("id", "uint"), 3: ("state", "bytes")}
SCHEMA["Sender"] = {
    1: ("grid", "string"),
    2: ("node", "uint"),
    3: ("nodes", "uint"),
    4: ("segment_size", "uint"),
    6: ("second", "bool"),
}
SCHEMA["RecordsResult"] = {1: ("applied", "uint"), 2: ("follows", "bool"), 3: ("differ", "*uint")}


def segment_data(path: str) -> bytes:
    """Returns the data and counter sections of a segment file (docs/internals/segment.md#layout)."""
    with open(path, "rb") as file:
        header = file.read(512)
        found = b""
        for at in range(128, 128 + 32 * 10, 32):
            kind, _, offset, length, _ = struct.unpack_from("<IIQQQ", header, at)
            if kind in (5, 7):
                file.seek(offset)
                found += file.read(length)
        return found


class Pairs(Grid):
    """A Grid with second processes, and a proxy on the replication link of each node."""

    def __init__(self, **options) -> None:
        super().__init__(**options)
        self.second_ports: list[Port] = []
        self.cables: list[Cable] = []  # each home process reaches its partner through one of these
        self.seconds: dict[int, Daemon] = {}

    def second_port(self, node: int = 0) -> int:
        return self.second_ports[node].number

    def write_config(
        self, name: str | None = None, segment_size: str | None = None, *, copies: int = 2, **options: str
    ) -> None:
        super().write_config(name, segment_size, **options)
        while len(self.second_ports) < self.nodes:
            self.second_ports.append(Port())
            self.cables.append(Cable(self.second_ports[-1].number))
        if copies < 2:
            return
        with open(self.config, encoding="utf-8") as file:
            text = file.read()
        for node in range(self.nodes):
            text = text.replace(
                f"node {node} {{ ", f'node {node} {{ second_address = "127.0.0.1:{self.cables[node].number}"  '
            )
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(f"copies = {copies}\n{text}")

    def launch_second(self, node: int = 0) -> Daemon:
        """Starts a node's second process without waiting for it."""
        second = Daemon(
            "mcompd",
            [
                "--config",
                self.config,
                "--node",
                str(node),
                "--second",
                "--listen",
                f"127.0.0.1:{self.second_port(node)}",
            ],
            self.path(f"second-{node}.err"),
            self.path(f"notify-second-{node}-{len(self.past)}"),
            self.environment,
        )
        self.past.append(second)
        return second

    def start_second(self, *nodes: int) -> None:
        for node in nodes or range(self.nodes):
            self.seconds[node] = self.launch_second(node)
            self.seconds[node].wait_notice("READY=1")

    def start(self, *nodes: int) -> None:
        """Starts home processes, and second processes that were never started. Without arguments, starts all nodes and
        waits until each has two copies."""
        for node in set(nodes or range(self.nodes)) - set(self.seconds):
            self.start_second(node)
        super().start(*nodes)
        if not nodes:
            self.wait_for_copies()

    def status(self, node: int = 0, *, second: bool = False) -> dict:
        """Returns a process's status, or {} if it does not respond."""
        try:
            with Connection(
                self.second_port(node) if second else self.port(node), hello=False, tls=self.tls
            ) as connection:
                return connection.call("status")["node_status"]
        except (Closed, OSError, Malformed):  # Malformed: a farewell
            return {}

    def serves(self, node: int = 0, *, second: bool = False) -> bool:
        return self.status(node, second=second).get("copy_role") == PRIMARY

    def wait_for_copies(self, *nodes: int) -> None:
        """Waits until these nodes (by default all) have a primary and a backup that is in sync."""
        for node in nodes or range(self.nodes):
            wait_until(
                lambda node=node: (
                    {self.status(node, second=second).get("copy_role") for second in (False, True)} == {PRIMARY, BACKUP}
                ),
                what=f"two copies of node {node}",
            )

    def kill_second(self, node: int = 0, number: int = signal.SIGKILL) -> int:
        """Like kill(), but for the second process."""
        self.seconds[node].kill(number)
        return self.seconds[node].wait()

    def lose(self, node: int = 0, *, second: bool = False) -> None:
        """Kills a process and deletes its memory."""
        (self.kill_second if second else self.kill)(node)
        done = self.run(*(["--second"] if second else []), "--reset", node=node)
        if done.returncode != 0:
            raise AssertionError(done.stderr)

    def assert_copies_are_equal(self) -> None:
        """Waits until each second process has the same bytes as its home process. No client may be writing."""
        for node in range(self.nodes):
            home, second = (f"/dev/shm/mcomp.{self.name}.{node}{end}" for end in ("", ".second"))
            wait_until(
                lambda home=home, second=second: segment_data(home) == segment_data(second),
                what=f"the copies of node {node} to be equal",
            )

    def _end_all(self) -> list[str]:
        for second in self.seconds.values():
            if second.process.poll() is None:
                second.kill(signal.SIGCONT)
        return super()._end_all() + [fault for second in self.seconds.values() for fault in second.faults()]

    def _remove_segments(self) -> list[str]:
        self.write_config()
        faults = []
        for node in range(self.nodes):
            done = self.run("--second", "--reset", node=node)
            faults += [done.stderr] if done.returncode else []
        return faults + super()._remove_segments()

    def _clean(self, failed: bool) -> list[str]:
        faults = super()._clean(failed)
        for port in [*self.second_ports, *self.cables]:
            port.close()
        return faults


class Cable:
    """A TCP proxy between a node's processes. It can cut, stall or slow down its connections."""

    def __init__(self, target: int) -> None:
        self.target = target
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.number: int = self.listener.getsockname()[1]
        self.lock = threading.Lock()
        self.ends: list[socket.socket] = []
        self.passes = threading.Event()
        self.passes.set()
        self.first_s = 0.0  # delay of each connection's first bytes, to simulate a slow handshake
        self.each_s = 0.0  # delay for each 64 KiB
        threading.Thread(target=self._accept, daemon=True).start()

    def _accept(self) -> None:
        while True:
            try:
                near, _ = self.listener.accept()
                far = socket.create_connection(("127.0.0.1", self.target))
            except ConnectionError:  # refused, or reset because the target was killed before connect() returned
                near.close()
                continue
            except OSError:
                return
            with self.lock:
                self.ends += [near, far]
            for source, sink in ((near, far), (far, near)):
                threading.Thread(target=self._forward, args=(source, sink), daemon=True).start()

    def _forward(self, source: socket.socket, sink: socket.socket) -> None:
        late_s = self.first_s
        try:
            # Nagle's algorithm would delay a backup's report of its sync by 40 ms.
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(1 << 16):
                idle(late_s + self.each_s * len(data) / (1 << 16))
                late_s = 0
                self.passes.wait()
                sink.sendall(data)
        except OSError:
            pass
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_RDWR)
        source.close()

    def cut(self) -> None:
        """Closes all connections, even in the middle of a message."""
        with self.lock:
            ends, self.ends = self.ends, []
        for end in ends:
            with contextlib.suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def close(self) -> None:
        self.passes.set()
        self.listener.close()
        self.cut()
