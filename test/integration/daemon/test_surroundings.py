#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Servers in difficult environments: ports in use, names with several addresses, resource limits, and files owned by
other users."""

import contextlib
import os
import signal
import socket
import subprocess
import sys
import unittest

from lib import case
from lib.grid import SHARED_MEMORY, Grid, program
from lib.stalls import assert_answered, with_timeout_option
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Connection

LOW_PORTS = iter(range(20000 + os.getpid() % 1000 * 10, 32768))  # two runs at once start at different ports
NOBODY = 65534
AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
HOSTS = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n"
# Runs "$@" in its own network namespace, with $0 as /etc/hosts. IPV6=0 disables IPv6.
OWN_NETWORK = 'mount --bind "$0" /etc/hosts && ip link set lo up && echo $((1 - IPV6)) >/proc/sys/net/ipv6/conf/all/disable_ipv6 && exec "$@"'


def free_port():
    """Returns an unbound port. The grid's own ports will not do: the socket that reserves them lets other processes
    bind them too. This one lies below Linux's default ephemeral range, from which other tests get their ports."""
    for port in LOW_PORTS:
        with contextlib.suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            return port
    raise AssertionError("no port is free")


def accepts_connections(port):
    try:
        socket.create_connection(("127.0.0.1", port)).close()
        return True
    except ConnectionRefusedError:
        return False


def shared_memory_objects(grid):
    return [name for name in os.listdir(SHARED_MEMORY) if f".{grid.name}." in name]


class ConfigFile(unittest.TestCase):
    def test_reload_does_not_block_on_a_fifo(self):
        with Grid(tls=True) as grid:
            os.rename(grid.config, grid.path("moved.cfg"))
            os.mkfifo(grid.config)
            grid.servers[0].kill(signal.SIGHUP)
            wait_until(lambda: "not a regular file" in grid.servers[0].log(), what="the refused reload")
            os.replace(grid.path("moved.cfg"), grid.config)


class Ports(unittest.TestCase):
    def test_port_is_bound_early_but_opens_after_startup(self):
        with Grid(oplog='file = "ops"', start=False) as grid, Grid(start=False) as other:
            port, metrics = free_port(), free_port()
            os.mkfifo(grid.path("ops"))  # startup blocks on this FIFO until it has a reader
            server = grid.launch(arguments=[f"--listen=127.0.0.1:{port}", f"--metrics-port={metrics}"])
            wait_until(lambda: shared_memory_objects(grid), what="the segment")
            for taken in (port, metrics):
                self.assertFalse(accepts_connections(taken), "nobody listens yet")
                done = other.run(f"--listen=127.0.0.1:{taken}")
                self.assertEqual(done.returncode, 1)
                self.assertIn("the port is in use", done.stderr)
            done = other.run(f"--metrics-port={metrics}")
            self.assertIn(f"port {metrics}", done.stderr)
            self.assertEqual(shared_memory_objects(other), [], "who finds a port taken has made no segment")
            with open(grid.path("ops"), "rb"):
                server.wait_notice("READY=1")
                self.assertTrue(accepts_connections(port) and accepts_connections(metrics))
                server.kill(signal.SIGTERM)
                self.assertEqual(server.wait(), 0)

    def test_port_is_reusable_immediately(self):
        with Grid(start=False) as grid:
            port = free_port()
            for _ in range(3):  # each round leaves a connection in TIME_WAIT
                server = grid.launch(arguments=[f"--listen=127.0.0.1:{port}"])
                server.wait_notice("READY=1")
                with Connection(port) as client:
                    client.call("status")
                    server.kill(signal.SIGKILL)
                    server.wait()


@unittest.skipUnless(os.geteuid() == 0, "needs root, for a network of its own")
class Names(unittest.TestCase):
    def run_inside(self, ipv6, script, nodes=2, options=""):
        """Runs a shell script next to a grid whose nodes are at localhost, which resolves to an IPv4 and an IPv6
        address."""
        with Grid(nodes=nodes, start=False, trusted_network=True) as grid:
            with open(grid.config, encoding="utf-8") as file:
                text = file.read().replace("127.0.0.1:", "localhost:")
            with open(grid.config, "w", encoding="utf-8") as file:
                file.write(text)
            with open(grid.path("hosts"), "w", encoding="utf-8") as file:
                file.write(HOSTS)
            own = ["unshare", "--mount", "--net", "sh", "-c", OWN_NETWORK, grid.path("hosts")]
            env = dict(
                os.environ,
                IPV6=str(int(ipv6)),
                MCOMP_CONFIG=grid.config,
                mcompd=program("mcompd"),
                mcomp=program("mcomp"),
                patience=PATIENCE,
            )
            if subprocess.run([*own, "true"], env=env, capture_output=True, check=False).returncode:
                self.skipTest("needs name spaces for networks and mounts")
            start = "".join(
                f"$mcompd --node {i} --metrics-port {9100 + i} {options.format(port=grid.port(i))} & "
                for i in range(nodes)
            )
            there = "".join(f"$mcomp --timeout $patience read {i}MiB 1 >/dev/null; " for i in range(nodes))
            script = f"{start}{there}{script}; status=$?; kill $(jobs -p); wait; exit $status"
            return subprocess.run(
                [*own, "bash", "-c", script], env=env, capture_output=True, text=True, timeout=PATIENCE_S, check=False
            )

    def test_name_with_an_address_that_is_not_configured(self):
        for ipv6 in (False, True):
            with self.subTest(ipv6=ipv6):
                done = self.run_inside(ipv6, "$mcomp --timeout $patience doctor")
                self.assertIn("all nodes can reach each other", done.stdout, done.stderr)

                def check(time_out, ipv6=ipv6):
                    done = self.run_inside(ipv6, f"kill %2; wait %2; $mcomp --timeout {time_out} read 1MiB 1")
                    if "Connection refused" not in done.stderr:
                        assert_answered(done.stderr)
                    self.assertIn("Connection refused", done.stderr, "why the address that there is does not answer")
                    self.assertEqual("2 addresses, of which this machine has 1" in done.stderr, not ipv6, done.stderr)

                with_timeout_option(self, check)

    def test_metrics_are_served_on_every_address(self):
        ask = "import sys, urllib.request as u; [u.urlopen('http://' + at + ':9100/metrics').read() for at in sys.argv[1:]]"
        for options in "", "--listen '*:{port}'":
            done = self.run_inside(True, f'{sys.executable} -c "{ask}" 127.0.0.1 [::1]', nodes=1, options=options)
            self.assertEqual(done.returncode, 0, done.stderr)


class Limits(unittest.TestCase):
    def refusal(self, grid):
        """Connects more clients than the server accepts, and returns the error message that the last one gets."""
        with contextlib.ExitStack() as stack:
            for _ in range(100):
                client = stack.enter_context(Connection(grid.port(), hello=False))
            response = client.receive()
            self.assertEqual(response["status"], "RESOURCE_EXHAUSTED")
            return response["message"]

    def test_rejected_clients_learn_which_limit_was_reached(self):
        with Grid(launcher=("prlimit", "--nofile=64:64")) as grid:
            self.assertIn("ulimit -n", self.refusal(grid))
        with Grid(server="max_connections = 10") as grid:
            self.assertIn("max_connections", self.refusal(grid))

    def test_startup_error_names_the_limit(self):
        with Grid(start=False) as grid:
            done = grid.run(launcher=("prlimit", "--fsize=1000000"))
            self.assertIn("ulimit -f", done.stderr)
            self.assertIn("RESOURCE_EXHAUSTED", done.stderr)
            done = grid.run(launcher=("prlimit", "--nofile=8:8"))
            self.assertIn("ulimit -n", done.stderr)


@unittest.skipUnless(os.geteuid() == 0, "needs root, to be another user")
class Owners(unittest.TestCase):
    def setUp(self):
        self.grid = self.enterContext(Grid(start=False))
        os.chmod(self.grid.directory, 0o755)
        if subprocess.run([*AS_NOBODY, program("mcompd"), "--version"], capture_output=True, check=False).returncode:
            self.skipTest("other users cannot reach the programs")

    def as_nobody(self, *arguments, name="mcompd"):
        return self.grid.run(*arguments, launcher=AS_NOBODY, name=name).stderr

    def test_segment_of_another_user_can_be_handed_over(self):
        grid = self.grid
        grid.start()
        grid.mcomp("write", 0, stdin=b"stays")
        grid.stop()
        for arguments in ((), ("--reset",)):
            stderr = self.as_nobody(*arguments)
            self.assertRegex(
                stderr,
                rf"belongs to user root \(0\), this process runs as user \S+ \({NOBODY}\).*chown {NOBODY} {SHARED_MEMORY}/mcomp",
            )
        subprocess.run(["sh", "-c", stderr[stderr.index("chown ") :].split('"')[0]], check=True)
        self.assertIn("run it as that user", grid.run().stderr, "nor has root a use for those of others")
        try:
            server = grid.launch(launcher=AS_NOBODY)
            self.assertEqual(grid.mcomp("read", 0, 5).stdout, b"stays")
            server.kill(signal.SIGTERM)
            server.wait()
        finally:
            for name in shared_memory_objects(grid):
                os.chown(os.path.join(SHARED_MEMORY, name), 0, 0)

    def test_log_path_owned_by_another_user(self):
        os.mkdir(self.grid.path("closed"), 0o700)
        for path in ("closed/log", "log"):
            stderr = self.as_nobody("--log", self.grid.path(path))
            directory = self.grid.path("closed") if "/" in path else self.grid.directory
            self.assertIn(f"folder {directory} belongs to user root (0)", stderr)

    def test_configuration_and_keys_owned_by_another_user(self):
        """Files get another owner when root copies them to a node whose service runs as its own user."""
        with Grid(start=False, tls=True) as grid:
            os.chmod(grid.directory, 0o755)
            directory = grid.path(f"tls-{grid.name}")
            os.chmod(directory, 0o755)
            for file in ("node-0.key", "node-0.crt", "ca.crt"):
                os.chmod(f"{directory}/{file}", 0o600)
            for path in (grid.config, f"{directory}/ca.crt", f"{directory}/node-0.crt", f"{directory}/node-0.key"):
                os.chmod(path, 0o600)
                for name in ("mcompd", "mcomp-snapd"):
                    stderr = grid.run(launcher=AS_NOBODY, name=name).stderr
                    self.assertIn(f"file {path} belongs to user root (0), this process runs as", stderr)
                    self.assertIn("give the file to this one (chown)", stderr)
                os.chmod(path, 0o644)


if __name__ == "__main__":
    case.main()
