#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The scenarios for "Finding nodes" in docs/reference/writing-a-client.md. All clients run each one concurrently, in a
private network in which only the servers can resolve the host name "inside".

Each program in addresses/ reads lines of the form "COMMAND TIMEOUT_MS ARGUMENT", and prints "ok" or an error. The
commands are `open` with a file or connection string, `add` with a node whose first word it increments, and `close`.
All but C also have `snapshot`, which takes one, and `holders`, which prints the nodes of the newest in place of "ok".
"""

from __future__ import annotations

import collections
import contextlib
import functools
import itertools
import os
import pathlib
import re
import signal
import socket
import socketserver
import ssl
import subprocess
import tempfile
import threading
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any
from unittest import mock

from languages import environment, programs

from lib import case, network
from lib.forwarder import Forwarder
from lib.grid import Daemon, Grid, program
from lib.replicated import HOME, PRIMARY, SECOND, LoopbackHosts, ReplicatedGrid
from lib.snapshots import assert_in_time, is_late, repeat_if_late, status
from lib.stalls import repeat_if_stalled, timing
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

OFFSET = 1000  # outside_port_offset
NOT_IN_C = "snapshot", "holders"
FIXED_PORTS = itertools.count(7000)


class FixedPort:
    """Replaces lib.grid.Port with a number that the kernel never assigns, so that its outside port is free too."""

    def __init__(self) -> None:
        self.number = next(FIXED_PORTS)

    def close(self) -> None:
        pass


def with_hosts(directory: pathlib.Path, hosts: str) -> list[str]:
    """Returns a command prefix under which only the names in directory/hosts resolve."""
    directory.mkdir()
    (directory / "hosts").write_text(hosts)
    (directory / "nsswitch.conf").write_text("hosts: files\n")
    (directory / "resolv.conf").write_text("nameserver 127.0.0.1\noptions timeout:30\n")
    script = (
        'for name in hosts nsswitch.conf resolv.conf; do mount --bind "$0/$name" /etc/$name || exit; done; exec "$@"'
    )
    return ["env", "RESOLV_MULTI=on", "unshare", "--mount", "sh", "-c", script, str(directory)]


def url(*addresses: str) -> str:
    return "mcomp://" + ",".join(addresses)


def patient_url(*addresses: str) -> str:
    """Like url(), with a long connect timeout. If that expires, clients skip their check for a tunnel or another grid,
    and end their search for a node whose address leads to another one."""
    return f"{url(*addresses)}?connect_timeout={PATIENCE}"


def reload(*daemons: Daemon) -> None:
    for daemon in daemons:
        before = daemon.log().count("received SIGHUP")
        daemon.kill(signal.SIGHUP)
        wait_until(lambda one=daemon, count=before: one.log().count("received SIGHUP") > count, what="the reload")


class Scenario(unittest.TestCase):
    """The steps from which scenarios are built."""

    commands: dict[str, list[str]] = {}
    grid: Any

    def setUp(self) -> None:
        self.directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.inside = with_hosts(self.directory / "servers", "127.0.0.1 inside\n")
        self.outside = with_hosts(self.directory / "clients", "127.0.0.1 alias\n127.0.0.2 moving\n")
        self.clients: dict[str, Any] = {}
        self.counts: collections.Counter[int] = collections.Counter()
        self.published: dict[int, Forwarder] = {}

    def start(self, kind: type[Grid] = Grid, *, hidden: bool = False, published: bool = False, **options: Any) -> Any:
        """Starts a grid, and the clients. A hidden grid has the host "inside"; a published one has outside addresses."""

        def edit_address(match: re.Match[str]) -> str:
            key, port = match[1], int(match[2])
            if published and port not in self.published:
                self.published[port] = self.forward(port + OFFSET)
            outside = f'  outside_{key} = "{self.published[port].address}"' if published else ""
            return f'{key} = "{"inside" if hidden else "127.0.0.1"}:{port}"{outside}'

        def config_files(text: str) -> dict[str, str]:
            header = f"outside_port_offset = {OFFSET}\n" if published else ""
            files = kind.config_files(grid, header + text)
            return {path: re.sub(r'(\w+) = "127.0.0.1:(\d+)"', edit_address, one) for path, one in files.items()}

        grid = self.grid = kind(**{"nodes": 3, "tls": False, "launcher": self.inside, **options})
        self.enterContext(mock.patch.object(grid, "config_files", config_files))
        if kind is Grid:
            grid.launch_snapd = functools.partial(grid.launch_snapd, launcher=self.inside)
        self.enterContext(mock.patch.dict(os.environ))
        self.enterContext(grid)
        for name, command in self.commands.items():
            self.clients[name] = self.enterContext(
                subprocess.Popen(
                    [*self.outside, *command],
                    env=environment(""),
                    text=True,
                    stdin=subprocess.PIPE,
                    stdout=subprocess.PIPE,
                )
            )
        return grid

    def forward(self, *targets: int, **options: Any) -> Forwarder:
        return self.enterContext(contextlib.closing(Forwarder(*targets, **options)))

    def write_client_file(self, text: str) -> str:
        path = self.directory / "client.cfg"
        path.write_text(text)
        return str(path)

    def send(self, command: str, argument: object, timeout_s: float = PATIENCE_S) -> dict[str, str]:
        clients = {name: client for name, client in self.clients.items() if name != "c" or command not in NOT_IN_C}
        for client in clients.values():
            print(command, int(timeout_s * 1000), argument, file=client.stdin, flush=True)
        return {name: client.stdout.readline().strip() for name, client in clients.items()}

    def succeed(self, command: str, argument: object = "-") -> None:
        replies = self.send(command, argument)
        self.assertEqual(replies, dict.fromkeys(replies, "ok"), (command, argument))

    def add(self, *nodes: int) -> None:
        """Has each client increment a word on each of these nodes, or on all."""
        for node in nodes or range(self.grid.nodes):
            self.succeed("add", node)
            self.counts[node] += len(self.clients)

    def assert_fails(self, node: int, text: str, timeout_s: float = PATIENCE_S) -> None:
        self.assert_replies(self.send("add", node, timeout_s), text)

    def assert_replies(self, replies: dict[str, str], text: str) -> None:
        for name, reply in replies.items():
            self.assertRegex(reply, text, name)

    def mcomp(self, prefix: list[str], *arguments: str) -> bytes:
        return subprocess.check_output([*prefix, program("mcomp"), "--timeout", PATIENCE, *arguments])

    def close(self) -> None:
        """Closes the clients' handles, and checks that each increment happened once, on the right node."""
        self.succeed("close")
        for node, count in self.counts.items():
            word = self.mcomp(self.inside, "-c", self.grid.config, "read", f"{node}MiB", "8", "--raw")
            self.assertEqual(int.from_bytes(word, "little"), count, f"node {node}")

    def visit(self, source: str) -> None:
        self.succeed("open", source)
        self.add()
        self.close()

    def move(self, ports: dict[int, int]) -> None:
        """Restarts nodes with one copy on other ports, and reloads the other nodes."""
        for node, port in ports.items():
            self.grid.kill(node, signal.SIGTERM)
            self.grid.ports[node].number = port
        self.grid.write_config()
        reload(*(server for node, server in self.grid.servers.items() if node not in ports))
        self.grid.start(*ports)

    def fail_over(self, node: int) -> None:
        """Kills the node's home process once it has a partner in sync."""
        self.grid.primary(node)
        self.grid.kill_process(node, HOME)


class OneCopy(Scenario):
    def check_ways_in_and_moves(self, tls: bool) -> None:
        grid = self.start(tls=tls)
        ports = [grid.port(node) for node in range(3)]
        shared = self.forward(*ports)
        self.visit(url(f"alias:{ports[1]}"))
        self.visit(url(*(f"127.0.0.1:{ports[node]}" for node in (0, 2, 1))))
        self.mcomp(self.outside, "--connect", url(shared.address), "status")
        self.succeed("open", patient_url(shared.address))
        self.add()
        self.move({1: ports[2], 2: ports[1]})  # each old address leads to the wrong node
        self.add()
        self.move({node: next(FIXED_PORTS) for node in range(3)})  # only the shared address is left
        shared.targets = tuple(grid.port(node) for node in range(3))
        self.add(1)
        self.close()
        self.visit(url(*(f"127.0.0.1:{port}" for port in (grid.port(0), grid.port(1), ports[2]))))  # an outdated list

    def test_ways_in_and_moves(self) -> None:
        self.check_ways_in_and_moves(tls=True)

    @case.only_in_full_runs
    def test_ways_in_and_moves_without_tls(self) -> None:
        self.check_ways_in_and_moves(tls=False)

    @case.only_in_full_runs
    def test_file_overrides_the_grid_until_a_node_moves(self) -> None:
        grid = self.start()
        text = pathlib.Path(grid.config).read_text(encoding="utf-8")
        self.succeed("open", self.write_client_file(text.replace(f':{grid.port(2)}"', ':1"')))
        self.add(0)
        self.assert_fails(2, "check its address in this client's mcomp.cfg", 3)
        self.move({1: next(FIXED_PORTS)})
        self.add(1)
        self.close()

    @case.only_in_full_runs
    def test_another_grid_at_the_old_address_is_refused(self) -> None:
        grid = self.start()
        self.succeed("open", url(f"127.0.0.1:{grid.port(0)}"))
        self.add()
        grid.kill(1, signal.SIGTERM)
        with Grid(nodes=3, tls=False) as other, contextlib.closing(Forwarder(other.port(1), port=grid.port(1))):
            self.assert_fails(1, other.name)
        grid.start(1)
        self.add()
        self.close()

    def test_tunnels(self) -> None:
        grid = self.start(hidden=True, nodes=2)
        tunnels = [self.forward(grid.port(node)).address for node in range(2)]
        self.visit(patient_url(*tunnels))
        self.visit(patient_url(*reversed(tunnels)))
        self.succeed("open", patient_url(tunnels[1]))
        self.add(1)
        self.assert_fails(0, "inside:.*needs its outside_address", 1)
        self.close()

        def write_file() -> str:
            return self.write_client_file(
                pathlib.Path(grid.config).read_text(encoding="utf-8").replace("inside", "alias")
            )

        self.succeed("open", write_file())
        grid.add_node()
        write_file()
        self.add()
        self.close()


class TwoGrids(Scenario):
    """A second grid has the same name and size."""

    def setUp(self) -> None:
        super().setUp()
        self.twins = self.enterContext(contextlib.ExitStack())  # closed last, since that deletes memory by name

    def start_twin(self) -> Any:
        own_memory = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs shm /dev/shm && exec "$@"', "sh"]
        twin = type(self.grid)(nodes=self.grid.nodes, name=self.grid.name, tls=False, launcher=own_memory)
        return self.twins.enter_context(twin)

    def assert_command_fails(self, text: str, *arguments: str) -> None:
        done = subprocess.run(
            [*self.outside, program("mcomp"), "--timeout", PATIENCE, *arguments], capture_output=True, text=True
        )
        self.assertIn(text, " ".join((done.stdout + done.stderr).split()))
        self.assertNotEqual(done.returncode, 0, done.stdout)

    def test_reported_addresses_lead_to_the_twin(self) -> None:
        (self.directory / "clients" / "hosts").write_text("127.0.0.2 inside\n")
        grid, twin = self.start(hidden=True, nodes=2, snapd=True), self.start_twin()
        for node in range(2):
            self.forward(twin.port(node), host="127.0.0.2", port=grid.port(node))
        tunnels, text = [f"127.0.0.1:{grid.port(node)}" for node in range(2)], "where another grid responds"
        self.assert_replies(self.send("open", patient_url(tunnels[0])), text)
        for command in ("status", "doctor"):
            self.assert_command_fails(text, "--connect", patient_url(tunnels[0]), command)
        self.succeed("open", patient_url(*tunnels))
        self.add()

        def request_snapshot(_scale: int) -> None:
            replies = self.send("snapshot", "-")
            self.assert_replies(replies, f"(?i){text}|refused")
            with timing():  # JavaScript skips this check after 0.5 s, and Python after 1 s
                self.assert_replies(replies, text)

        repeat_if_stalled(self, 0.5, request_snapshot)
        self.assert_command_fails(text, "--connect", patient_url(*tunnels), "snapshot", "list")
        self.close()

    @case.only_in_full_runs
    def test_backup_redirects_to_the_twin(self) -> None:
        (self.directory / "clients" / "hosts").write_text("127.0.0.2 inside\n")
        grid, twin = self.start(ReplicatedGrid, hidden=True), self.start_twin()
        for side in (HOME, SECOND):
            self.forward(twin.address(0, side)[1], host="127.0.0.2", port=grid.address(0, side)[1])
        self.assert_replies(
            self.send("open", patient_url(f"127.0.0.1:{grid.address(0, SECOND)[1]}")), "where another grid responds"
        )

    def test_given_addresses_mix_the_grids(self) -> None:
        grid, twin = self.start(nodes=2), self.start_twin()
        wrong = self.forward(twin.port(1))
        text = pathlib.Path(grid.config).read_text(encoding="utf-8")
        file = self.write_client_file(text.replace(f"127.0.0.1:{grid.port(1)}", wrong.address))
        for command in ("status", "doctor"):
            self.assert_command_fails("is not in the same grid", "--config", file, command)
        wrong.targets = (next(FIXED_PORTS),)  # some clients connect to any node when they open a grid
        self.succeed("open", file)
        self.add(0)
        wrong.targets = (twin.port(1),)
        self.assert_fails(1, "is not in the same grid as node 0")
        wrong.targets = (grid.port(1),)
        self.add()
        self.close()

    @case.only_in_full_runs
    def test_outdated_server_is_no_other_grid(self) -> None:
        grid = self.start(nodes=2)
        grid.kill(1, signal.SIGTERM)
        grid.ports[1].number = next(FIXED_PORTS)
        grid.write_config()
        grid.start(1)
        self.visit(grid.config)


class NamesAndCertificates(Scenario):
    def test_timeouts_cover_name_resolution(self) -> None:
        name_server = self.enterContext(socket.socket(type=socket.SOCK_DGRAM))
        name_server.bind(("127.0.0.1", 53))
        (self.directory / "clients" / "nsswitch.conf").write_text("hosts: files dns\n")
        grid = self.start(hidden=True, nodes=2, snapd=True)
        for client in self.clients.values():
            self.addCleanup(client.kill)  # Node waits for its lookups before it exits
        # the client's own timeout, and not the resolver's
        own_timeout = "^(?!.*(Temporary failure|EAI_AGAIN)).*(within|deadline|time|still waiting)"
        self.assert_replies(self.send("open", url(f"inside:{grid.port(0)}"), 0.2), own_timeout)
        text = pathlib.Path(grid.config).read_text(encoding="utf-8")
        self.succeed(
            "open", self.write_client_file(text.replace(f"inside:{grid.port(0)}", f"127.0.0.1:{grid.port(0)}"))
        )
        self.assert_fails(1, own_timeout, 0.2)
        self.assert_replies(self.send("snapshot", "-", 0.2), own_timeout)
        self.add(0)
        self.close()

    def test_all_addresses_of_a_name_are_tried(self) -> None:
        (self.directory / "clients" / "hosts").write_text("127.0.0.2 inside\n127.0.0.3 inside\n")
        grid = self.start(hidden=True, nodes=1, snapd=True)
        for port in (grid.port(), grid.snapshot_port()):
            self.enterContext(socket.create_server(("127.0.0.2", port), backlog=0))
            self.enterContext(socket.create_connection(("127.0.0.2", port)))  # with a full backlog, it ignores others
            self.forward(port, host="127.0.0.3", port=port)
        self.succeed("open", grid.config)
        self.add()

        def take_snapshots() -> None:
            errors = {name: reply for name, reply in self.send("snapshot", "-").items() if reply != "ok"}
            self.assertTrue(all(map(is_late, errors.values())), errors)
            assert_in_time(str(errors))

        repeat_if_late(take_snapshots)
        self.close()

    def test_revoked_node_is_refused(self) -> None:
        grid = self.start(tls=True, nodes=2, snapd=True)
        serial = grid.authorities[grid.name].certificate("node-0").serial().upper()
        text = pathlib.Path(grid.config).read_text(encoding="utf-8")
        self.succeed("open", self.write_client_file(text.replace('ca = "', f'revoked = "1f, 00:{serial}"  ca = "')))
        self.add(1)
        self.assert_fails(0, "was revoked")
        self.assert_replies(self.send("snapshot", "-"), "was revoked")
        self.close()


class TwoCopies(Scenario):
    def test_outside_addresses(self) -> None:
        grid = self.start(ReplicatedGrid, hidden=True, published=True, snapd=True)
        self.visit(url(self.published[grid.address(1, SECOND)[1]].address))
        way_in = url(self.published[grid.port(0)].address)
        self.mcomp(self.outside, "--connect", way_in, "snapshot", "list")
        self.succeed("open", way_in)
        self.add()
        grid.add_node()
        self.add(3)
        self.fail_over(0)
        self.add()
        self.close()

    @case.only_in_full_runs
    def test_tunnels(self) -> None:
        grid = self.start(ReplicatedGrid, hidden=True)
        tunnels = [self.forward(grid.address(node, side)[1]).address for side in (HOME, SECOND) for node in range(3)]
        self.visit(url(*reversed(tunnels)))
        self.succeed("open", url(*tunnels))
        self.add()
        self.fail_over(1)
        self.add()
        self.close()

    @case.only_in_full_runs
    def test_replaced_machine(self) -> None:
        """The other servers are only reloaded."""
        grid = self.start(ReplicatedGrid, tls=True)
        self.succeed("open", url(f"127.0.0.1:{grid.port(1)}"))
        self.add()
        grid.wait_for_two_copies()
        grid.cut_power(1)
        self.add()
        grid.ports[1].number, grid.second_ports[0].number = next(FIXED_PORTS), next(FIXED_PORTS)
        grid.write_config()
        reload(*(grid.processes[process] for machine in (0, 2) for process in grid.processes_of(machine)))
        grid.start_processes(*grid.processes_of(1))
        grid.wait_for_two_copies()
        grid.kill_process(1, SECOND)
        self.add(1)
        self.fail_over(0)
        self.add()
        self.close()

    def test_a_new_client_avoids_a_revoked_home_process(self) -> None:
        grid = self.start(ReplicatedGrid, tls=True)
        old = grid.authorities[grid.name].issue("old", "node/0")
        self.fail_over(0)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(old.cert, old.key)

        class Handshake(socketserver.BaseRequestHandler):
            def handle(self) -> None:
                with contextlib.suppress(OSError), context.wrap_socket(self.request, server_side=True) as peer:
                    peer.recv(1)

        port = next(FIXED_PORTS)
        home = self.enterContext(socketserver.ThreadingTCPServer(("127.0.0.1", port), Handshake))
        home.daemon_threads = True
        threading.Thread(target=home.serve_forever).start()
        self.addCleanup(home.shutdown)
        text = pathlib.Path(grid.config).read_text(encoding="utf-8").replace(f':{grid.port(0)}"', f':{port}"')
        self.succeed("open", self.write_client_file(text.replace('ca = "', f'revoked = "{old.serial()}"  ca = "')))
        self.add(0)
        self.close()

    @case.only_in_full_runs
    def test_name_moves_while_the_backup_responds(self) -> None:
        grid = self.start(ReplicatedGrid)
        old = self.forward(grid.port(1), host="127.0.0.2", port=next(FIXED_PORTS))
        text = pathlib.Path(grid.config).read_text(encoding="utf-8")
        self.succeed("open", self.write_client_file(text.replace(f"127.0.0.1:{grid.port(1)}", f"moving:{old.port}")))
        self.add()
        old.close()
        self.forward(grid.port(1), host="127.0.0.3", port=old.port)
        (self.directory / "clients" / "hosts").write_text("127.0.0.3 moving\n")
        self.add()
        self.close()

    @case.only_in_full_runs
    def test_two_nodes_on_one_disk_list_one_copy(self) -> None:
        grid = self.start(LoopbackHosts, own_disks=True, snapd=True, snapshot="interval = 0 copies = 1")
        self.succeed("open", grid.config)
        self.fail_over(0)
        wait_until(lambda: grid.mcomp("snapshot", "now", check=False).returncode == 0, what="a snapshot")
        self.assertEqual(set(self.send("holders", "-").values()), {"1"})

    def check_snapshot_outlasts(self, stop: Callable[[], None]) -> None:
        """Calls `stop` while the leader repeats the clients' rounds, which fail until node 1 can take part."""
        grid = self.start(ReplicatedGrid, snapd=True, snapshot="interval = 0")
        self.succeed("open", grid.config)
        grid.wait_for_two_copies()
        grid.snapshot_processes[1, HOME].kill(signal.SIGKILL)
        with ThreadPoolExecutor(1) as pool:
            replies = pool.submit(self.send, "snapshot", "-")
            wait_until(lambda: status(grid)["rounds_failed"] > 1, what="failed rounds")
            stop()
            wait_until(lambda: grid.status(0, SECOND).get("copy_role") == PRIMARY, what="the takeover")
            grid.start_snapshot_processes((1, HOME))
        for name, reply in replies.result().items():  # On a slow machine, the rounds may run out first.
            self.assertTrue(reply == "ok" or "node 1" in reply or is_late(reply), f"{name}: {reply}")

    def test_snapshot_outlasts_the_leaders_server(self) -> None:
        self.check_snapshot_outlasts(lambda: self.grid.processes[0, HOME].kill(signal.SIGTERM))

    @case.only_in_full_runs
    def test_snapshot_outlasts_the_leaders_shutdown(self) -> None:
        def stop() -> None:
            self.grid.snapshot_processes[0, HOME].kill(signal.SIGTERM)
            self.grid.processes[0, HOME].kill(signal.SIGTERM)

        self.check_snapshot_outlasts(stop)

    @case.only_in_full_runs
    def test_snapshot_outlasts_the_leaders_machine(self) -> None:
        self.check_snapshot_outlasts(lambda: self.grid.cut_power(0))

    @case.only_in_full_runs
    def test_unknown_second_process(self) -> None:
        """The home process freezes, so only a client that already knows the second one notices."""
        grid = self.start(ReplicatedGrid)
        text = pathlib.Path(grid.config).read_text(encoding="utf-8")
        self.succeed("open", self.write_client_file(re.sub(r'second_address = "\S+"|copies = 2', "", text)))
        self.add()
        grid.primary(1)
        grid.processes[1, HOME].kill(signal.SIGSTOP)
        self.addCleanup(grid.kill_process, 1, HOME)
        self.add()
        self.close()


def setUpModule() -> None:  # pylint: disable=invalid-name
    commands = programs("addresses")  # building may need the real network
    Scenario.commands = {**commands, "asyncio": [*commands["python"], "asyncio"], "c": [program("addresses_runner")]}
    if reason := network.enter():
        raise unittest.SkipTest(reason)
    for module in ("grid", "replicated"):
        unittest.enterModuleContext(mock.patch(f"lib.{module}.Port", FixedPort))


if __name__ == "__main__":
    case.main()
