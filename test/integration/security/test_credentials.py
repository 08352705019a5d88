#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Changes of a running grid's certificates, CA and revocations."""

import contextlib
import json
import os
import pathlib
import signal
import socket
import ssl
import unittest
from unittest import mock

from lib import case
from lib.certificates import Authority, Certificate
from lib.grid import Daemon, Grid, Port
from lib.pairs import Pairs
from lib.stalls import repeat_if_stalled, timing
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import Connection, tls_context

HTTP2_START = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes([0, 0, 0, 4, 0, 0, 0, 0, 0])  # with empty SETTINGS


def reload(*daemons: Daemon) -> None:
    for daemon in daemons:
        before = len(daemon.log())
        daemon.kill(signal.SIGHUP)
        wait_until(lambda daemon=daemon, before=before: "received SIGHUP" in daemon.log()[before:], what="the reload")


def read_causes(grid: Grid) -> dict[str, str]:
    idle(0.5)  # each view costs several TLS handshakes
    health = json.loads(grid.mcomp("--json", "machine", "list", check=False).stdout)["health"]
    return {cause["kind"]: cause["text"] for cause in health["causes"]}


def is_closed(connection: ssl.SSLSocket) -> bool:
    connection.setblocking(False)
    try:
        while connection.recv(4096):
            pass
    except ssl.SSLWantReadError:
        return False
    except OSError:
        pass
    finally:
        connection.settimeout(PATIENCE_S)
    return True


class Reloads(unittest.TestCase):
    def connect_everywhere(self, grid: Pairs, metrics: int, certificate: Certificate) -> dict[str, ssl.SSLSocket]:
        """Opens a connection to each kind of listener."""
        environment, sockets = certificate.environment(), {}
        for name, port in ("primary", grid.port()), ("backup", grid.second_port()):
            connection = self.enterContext(Connection(port, hello=False, tls=True, environment=environment))
            self.assertEqual(connection.call("status")["status"], "OK")
            sockets[name] = connection.socket
        for name, port in ("metrics", metrics), ("snapd", grid.snapshot_port(0)), ("grpc", grid.port()):
            plain = socket.create_connection(("127.0.0.1", port), PATIENCE_S)
            sockets[name] = self.enterContext(tls_context(environment).wrap_socket(plain))
        sockets["grpc"].sendall(HTTP2_START)
        self.assertTrue(sockets["grpc"].recv(4096))
        return sockets

    def assert_closed(self, sockets: dict[str, ssl.SSLSocket]) -> None:
        for name, connection in sockets.items():
            wait_until(lambda connection=connection: is_closed(connection), what=f"the close by {name}")

    def assert_open(self, sockets: dict[str, ssl.SSLSocket]) -> None:
        with timing():  # the metrics port closes idle connections
            self.assertEqual([name for name, connection in sockets.items() if is_closed(connection)], [])

    def test_only_the_connections_of_a_removed_ca_close(self) -> None:
        repeat_if_stalled(self, 4, lambda _: self.change_ca())

    def change_ca(self) -> None:
        metrics = self.enterContext(contextlib.closing(Port())).number
        with Pairs(nodes=1, tls=True, snapd=True, server=f"metrics_port = {metrics}", start=False) as grid:
            ours = grid.authorities[grid.name]
            ca = pathlib.Path(ours.ca)
            own_ca = ca.read_text()
            others = [Authority(grid.path(name), grid.name) for name in ("first", "second")]
            first, second = (other.admin("eve") for other in others)
            texts = [pathlib.Path(other.ca).read_text() for other in others]
            ca.write_text(own_ca + texts[0] + texts[1])
            grid.start()
            grid.start_snapd()
            daemons = grid.servers[0], grid.seconds[0], grid.snapds[0]

            def connect(holder: Certificate) -> dict[str, ssl.SSLSocket]:
                return self.connect_everywhere(grid, metrics, Certificate(holder.cert, holder.key, ours.ca))

            of_first, of_second = connect(first), connect(second)
            ca.write_text(own_ca + texts[1])  # without a signal
            self.assert_closed(of_first)
            self.assert_open(of_second)

            with open(grid.config, "a", encoding="utf-8") as file:  # the CA applies even if the rights do not
                file.write("typo {\n")
            ca.write_text(own_ca)
            reload(*daemons)
            self.assert_closed(of_second)

            grid.write_config()
            of_ours = connect(ours.certificate("admin-test"))
            grid.mcomp("cert", "renew", "ca")
            self.assertNotEqual(ca.read_text(), own_ca)
            reload(*daemons)
            grid.mcomp("write", 0, "--text", "x")
            self.assert_open(of_ours)

    def test_a_revocation_applies_although_the_certificate_files_are_refused(self) -> None:
        with Pairs(nodes=1, tls=True) as grid:
            authority = grid.authorities[grid.name]
            grid.write_config(
                security=f'{grid.security(grid.name)}  revoked = "{authority.certificate("node-0").serial()}"'
            )
            pathlib.Path(authority.certificate("node-0").key).unlink()
            reload(grid.servers[0])  # the primary opens this link, so only the TLS context checks the backup
            wait_until(lambda: "was revoked" in grid.servers[0].log(), what="the end of the link to the backup")


class RefusedFiles(unittest.TestCase):
    def test_a_server_keeps_its_credentials_and_the_health_names_the_file(self) -> None:
        with Grid(nodes=2, tls=True, start=False) as grid:
            grid.write_config(**{'user "app"': 'names = "app:*"  quota = "all"'})
            grid.start()
            authority = grid.authorities[grid.name]
            app = authority.user("app").environment()
            authority.node(1, first_day=-9, last_day=-2)
            wait_until(
                lambda: "node-1.crt" in read_causes(grid).get("certificate_file", ""), what="the refused certificate"
            )
            with mock.patch.dict(os.environ, app):
                grid.mcomp("dict", "put", "app:d", "key", "value")  # node 1 acts as a client for this
            doctor = grid.mcomp("doctor", check=False)
            self.assertEqual((doctor.returncode != 0, b"node-1.crt" in doctor.stdout), (True, True), doctor.stdout)
            authority.node(1)
            with open(grid.config, "a", encoding="utf-8") as file:
                file.write("server { wrokers = 1 }\n")  # clients ignore it
            wait_until(lambda: "wrokers" in read_causes(grid).get("config_file", ""), what="the typo")
            grid.write_config(**{'user "app"': 'names = "app:*"  quota = "all"'})
            wait_until(lambda: not {"certificate_file", "config_file"} & set(read_causes(grid)), what="the repair")

    def test_a_reload_keeps_a_ca_that_is_replaced_without_the_certificate(self) -> None:
        with Grid(nodes=1, tls=True) as grid, Connection(grid.port(), tls=True) as early:
            ca = pathlib.Path(grid.authorities[grid.name].ca)
            other = pathlib.Path(Authority(grid.path("other"), grid.name).ca)
            ca.write_text(other.read_text())
            reload(grid.servers[0])  # as logrotate does
            self.assertIn("stays in use", grid.servers[0].log())
            self.assertEqual(early.call("read", address=0, length=1)["status"], "OK")

    def test_the_health_names_a_new_directory_that_is_unusable(self) -> None:
        with Grid(nodes=1) as grid:
            with open(grid.config, "a", encoding="utf-8") as file:
                file.write(f'journal = "always"  journal_directory = "{grid.config}/journal"\n')
            wait_until(lambda: "not writable" in read_causes(grid).get("config_file", ""), what="the directory")

    def test_the_health_names_a_new_address_that_the_machine_lacks(self) -> None:
        with Grid(nodes=1) as grid:
            text = pathlib.Path(grid.config).read_text()
            with Connection(grid.port()) as connection:
                # an address that is reserved for documentation. The server only tries to bind it
                pathlib.Path(grid.config).write_text(text.replace("127.0.0.1", "203.0.113.1"))
                wait_until(
                    lambda: (
                        "not have that address" in connection.call("status")["node_status"].get("config_problem", "")
                    ),
                    what="the address",
                )

    def test_an_extra_ca_changes_what_machines_compare_and_a_renewal_does_not(self) -> None:
        def read_hash() -> int:
            reload(grid.servers[0])
            return connection.call("status", access=True)["node_status"]["file_access_hash"]

        with Grid(nodes=1, tls=True) as grid, Connection(grid.port(), tls=True) as connection:
            first = read_hash()
            grid.mcomp("cert", "renew", "ca")
            self.assertEqual(read_hash(), first)
            with open(grid.authorities[grid.name].ca, "a", encoding="utf-8") as file:
                file.write(pathlib.Path(Authority(grid.path("other"), grid.name).ca).read_text())
            self.assertNotEqual(read_hash(), first)

    @case.only_in_full_runs
    def test_a_missed_revocation_is_named(self) -> None:
        with Grid(nodes=2, tls=True) as grid:
            grid.write_config(security=f'{grid.security(grid.name)}  revoked = "3f"')
            reload(grid.servers[0])
            wait_until(lambda: "fewer revocations" in read_causes(grid).get("rights_differ", ""), what="the alarm")
            reload(grid.servers[1])
            self.assertNotIn("rights_differ", read_causes(grid))


if __name__ == "__main__":
    case.main()
