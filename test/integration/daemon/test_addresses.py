#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Outside ports, and addresses that change on SIGHUP. test/clients/addresses.py tests how clients use them."""

import os
import pathlib
import re
import signal
import subprocess
import unittest.mock

from lib import case
from lib.grid import Grid, Port, program
from lib.waiting import PATIENCE, wait_until
from lib.wire import Connection


def edit(grid: Grid, old: str, new: str) -> None:
    path = pathlib.Path(grid.config)
    path.write_text(path.read_text(encoding="utf-8").replace(old, new), encoding="utf-8")


def set_outside(grid: Grid, node: int, address: str) -> None:
    edit(grid, f"node {node} {{", f'node {node} {{ outside_address = "{address}"')


def locate(connection: Connection, node: int) -> dict:
    return connection.call("status", locate_plus_one=node + 1)["node_status"]["location"]


class Addresses(unittest.TestCase):
    def reserve_port(self) -> int:
        port = Port("0.0.0.0")
        self.addCleanup(port.close)
        return port.number

    def test_port_or_interface_selects_the_addresses(self) -> None:
        with Grid(nodes=2, start=False, tls=False) as grid:
            forwarded, grid.ports[1].number = self.reserve_port(), self.reserve_port()
            grid.write_config()
            inside = [f"127.0.0.1:{grid.port(node)}" for node in range(2)]
            outside = [f"192.0.2.1:{forwarded}", f"127.0.0.2:{grid.port(1)}"]
            for node, address in enumerate(outside):
                set_outside(grid, node, address)
            grid.start()
            for node, way_in, expected in (
                (0, forwarded, outside),
                (1, ("127.0.0.2", grid.port(1)), outside),
                (1, grid.port(1), inside),
            ):
                with Connection(way_in) as connection:
                    self.assertEqual(connection.hello["address"], expected[node])
                    self.assertEqual(bool(connection.hello["unix_socket"]), expected is inside)
                    redirect = connection.call("read", address=(1 - node) << 20, length=1)["wrong_node"]
                    self.assertEqual(redirect["address"], expected[1 - node])
                    self.assertEqual(locate(connection, 1 - node)["addresses"]["address"], expected[1 - node])
                    self.assertNotIn("addresses", locate(connection, 2**32 - 2))
            self.assertIn(outside[0], grid.mcomp("--json", "config", "check").stdout.decode())

    def test_commands_name_the_outside_address_if_only_that_responds(self) -> None:
        """The client has the servers' file but is not in their network, as on the host of docker/production."""
        self.enterContext(unittest.mock.patch.dict(os.environ))
        with Grid(start=False, tls=True, snapd=True) as grid:
            outside = f"127.0.0.1:{self.reserve_port()}"
            set_outside(grid, 0, outside)
            grid.start()
            edit(grid, f":{grid.port()}", f":{self.reserve_port()}")
            credentials = {key: value for key, value in os.environ.items() if key != "MCOMP_CA"}

            def run(*arguments: str, timeout: str = "200ms", **variables: str) -> str:
                command = [program("mcomp"), "--timeout", timeout, *arguments]
                options = {"cwd": grid.path(""), "env": credentials | variables, "stderr": subprocess.STDOUT}
                done = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=False, **options)
                return " ".join(done.stdout.split())

            for command in "status", "doctor", "top -n 1", "dict get d key", "snapshot list", "machine list":
                with self.subTest(command):
                    text = run(*command.split())
                    self.assertIn(f"set MCOMP_URL=mcomp://{outside} and MCOMP_CA=", text)
                    self.assertNotRegex(text, r"\bdown\b")
            remedy = dict(re.findall(r"(MCOMP_\w+)=(\S+)", run("read", "0", "1")))
            self.assertIn("1 of 1 nodes up", run("status", timeout=PATIENCE, **remedy))
            grid.stop()
            self.assertRegex(run("status"), "^(?!.*MCOMP_URL).*The grid is down")

    def test_outside_port_must_differ(self) -> None:
        with Grid(start=False, tls=False) as grid:
            set_outside(grid, 0, f"192.0.2.1:{grid.port()}")
            self.assertRegex(grid.run().stderr, "outside_address = 192.0.2.1:.*set outside_port_offset")
            edit(grid, "nodes = 1", "nodes = 1  outside_port_offset = 65000")
            self.assertIn("lower outside_port_offset", grid.run().stderr)

    def test_certificate_has_the_outside_name(self) -> None:
        with Grid(start=False, tls=False) as grid:
            set_outside(grid, 0, "grid.example:7100")
            edit(grid, "nodes = 1", "nodes = 1  security { }")
            grid.mcomp("cert", "init")
            grid.mcomp("cert", "node")
            shown = subprocess.check_output(["openssl", "x509", "-text", "-in", grid.path("tls/node-0.crt")])
            self.assertIn(b"DNS:grid.example", shown)

    def test_reload_moves_other_processes(self) -> None:
        with Grid(nodes=2) as grid, Connection(grid.port(0)) as connection:
            grid.ports[1].number = self.reserve_port()
            grid.write_config()
            for server in grid.servers.values():
                server.kill(signal.SIGHUP)
            wait_until(lambda: all("received SIGHUP" in one.log() for one in grid.servers.values()), what="the reloads")
            location = locate(connection, 1)
            self.assertEqual(location["addresses"]["address"], f"127.0.0.1:{grid.port(1)}")
            self.assertNotEqual(location["addresses_hash"], connection.hello["addresses_hash"])
            self.assertEqual(["restarted: node.address" in one.log() for one in grid.servers.values()], [False, True])
            grid.kill(1, signal.SIGTERM)
            grid.start(1)
            with Connection(grid.port(1)) as moved:
                self.assertEqual(*(one.call("diagnose")["diagnose"]["config_hash"] for one in (connection, moved)))


if __name__ == "__main__":
    case.main()
