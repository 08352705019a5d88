#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""What servers find around them: ports that are taken, names with several addresses, limits, and files of other users."""
import contextlib
import os
import signal
import socket
import subprocess
import sys
import unittest

from lib import case
from lib.grid import SHARED_MEMORY, Grid, Port, program
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Connection

NOBODY = 65534
AS_NOBODY = ("setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
HOSTS = "127.0.0.1 localhost\n::1 localhost ip6-localhost ip6-loopback\n"
# Runs "$@" with a network and an /etc/hosts of its own; $0 is the latter, $IPV6 is 0 where there is to be none.
OWN_NETWORK = 'mount --bind "$0" /etc/hosts && ip link set lo up && echo $((1 - IPV6)) >/proc/sys/net/ipv6/conf/all/disable_ipv6 && exec "$@"'


def free_port():
    """One that nobody holds, other than those of the grid: whoever holds a port, even without listening, lets others have it, too."""
    with contextlib.closing(Port()) as port:
        return port.number


def connects(port):
    try:
        socket.create_connection(("127.0.0.1", port)).close()
        return True
    except ConnectionRefusedError:
        return False


def objects(grid):
    return [name for name in os.listdir(SHARED_MEMORY) if f".{grid.name}." in name]


class Ports(unittest.TestCase):
    def test_opens_when_the_start_is_done_and_is_taken_before(self):
        with Grid(oplog='file = "ops"', start=False) as grid, Grid(start=False) as other:
            port, metrics = free_port(), free_port()
            os.mkfifo(grid.path("ops"))  # whoever opens it to write waits for a reader: so long the start lasts
            server = grid.launch(arguments=[f"--listen=127.0.0.1:{port}", f"--metrics-port={metrics}"])
            wait_until(lambda: objects(grid), what="the segment")
            for taken in (port, metrics):
                self.assertFalse(connects(taken), "nobody listens yet")
                done = other.run(f"--listen=127.0.0.1:{taken}")
                self.assertEqual(done.returncode, 1)
                self.assertIn("the port is in use", done.stderr)
            done = other.run(f"--metrics-port={metrics}")
            self.assertIn(f"port {metrics}", done.stderr)
            self.assertEqual(objects(other), [], "who finds a port taken has made no segment")
            with open(grid.path("ops"), "rb"):
                server.wait_notice("READY=1")
                self.assertTrue(connects(port) and connects(metrics))
                server.kill(signal.SIGTERM)
                self.assertEqual(server.wait(), 0)

    def test_is_free_at_once_for_the_next_server(self):
        with Grid(start=False) as grid:
            port = free_port()
            for _ in range(3):  # each leaves a connection that the kernel remembers
                server = grid.launch(arguments=[f"--listen=127.0.0.1:{port}"])
                server.wait_notice("READY=1")
                with Connection(port) as client:
                    client.call("status")
                    server.kill(signal.SIGKILL)
                    server.wait()


@unittest.skipUnless(os.geteuid() == 0, "needs root, for a network of its own")
class Names(unittest.TestCase):
    def run_inside(self, ipv6, script, nodes=2):
        """Run a script beside a grid whose nodes are at localhost, which has an address of each kind."""
        with Grid(nodes=nodes, start=False) as grid:
            with open(grid.config, encoding="utf-8") as file:
                text = file.read().replace("127.0.0.1:", "localhost:")
            with open(grid.config, "w", encoding="utf-8") as file:
                file.write(text)
            with open(grid.path("hosts"), "w", encoding="utf-8") as file:
                file.write(HOSTS)
            own = ["unshare", "--mount", "--net", "sh", "-c", OWN_NETWORK, grid.path("hosts")]
            env = dict(os.environ, IPV6=str(int(ipv6)), MCOMP_CONFIG=grid.config, mcompd=program("mcompd"), mcomp=program("mcomp"), patience=PATIENCE)
            if subprocess.run([*own, "true"], env=env, capture_output=True, check=False).returncode:
                self.skipTest("needs name spaces for networks and mounts")
            start = "".join(f"$mcompd --node {i} --metrics-port {9100 + i} & " for i in range(nodes))
            there = "".join(f"$mcomp --timeout $patience read {i}MiB 1 >/dev/null; " for i in range(nodes))
            script = f"{start}{there}{script}; status=$?; kill $(jobs -p); wait; exit $status"
            return subprocess.run([*own, "bash", "-c", script], env=env, capture_output=True, text=True, timeout=PATIENCE_S, check=False)

    def test_with_an_address_that_the_machine_does_not_have(self):
        for ipv6 in (False, True):
            with self.subTest(ipv6=ipv6):
                done = self.run_inside(ipv6, "$mcomp --timeout $patience doctor")
                self.assertIn("all nodes can reach each other", done.stdout, done.stderr)
                done = self.run_inside(ipv6, "kill %2; wait %2; $mcomp --timeout 100ms read 1MiB 1")
                self.assertIn("Connection refused", done.stderr, "why the address that there is does not answer")
                self.assertEqual("2 addresses, of which this machine has 1" in done.stderr, not ipv6, done.stderr)

    def test_metrics_are_at_each_address(self):
        ask = "import sys, urllib.request as u; [u.urlopen('http://' + at + ':9100/metrics').read() for at in sys.argv[1:]]"
        done = self.run_inside(True, f"{sys.executable} -c \"{ask}\" 127.0.0.1 [::1]", nodes=1)
        self.assertEqual(done.returncode, 0, done.stderr)


class Limits(unittest.TestCase):
    def refusal(self, grid):
        """What the last of many clients is told, which nobody can serve any more."""
        with contextlib.ExitStack() as stack:
            for _ in range(100):
                client = stack.enter_context(Connection(grid.port(), hello=False))
            answer = client.receive()
            self.assertEqual(answer["status"], "RESOURCE_EXHAUSTED")
            return answer["message"]

    def test_clients_are_told_the_limit_that_keeps_them_out(self):
        with Grid(launcher=("prlimit", "--nofile=64:64")) as grid:
            self.assertIn("ulimit -n", self.refusal(grid))
        with Grid(server="max_connections = 10") as grid:
            self.assertIn("max_connections", self.refusal(grid))

    def test_a_start_says_which_limit_is_too_low(self):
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
            said = self.as_nobody(*arguments)
            self.assertRegex(said, rf"belongs to user root \(0\), this process runs as user \S+ \({NOBODY}\).*chown {NOBODY} {SHARED_MEMORY}/mcomp")
        subprocess.run(["sh", "-c", said[said.index("chown "):].split('"')[0]], check=True)
        self.assertIn("run it as that user", grid.run().stderr, "nor has root a use for those of others")
        try:
            server = grid.launch(launcher=AS_NOBODY)
            self.assertEqual(grid.mcomp("read", 0, 5).stdout, b"stays")
            server.kill(signal.SIGTERM)
            server.wait()
        finally:
            for name in objects(grid):
                os.chown(os.path.join(SHARED_MEMORY, name), 0, 0)

    def test_files_and_folders_of_others(self):
        os.mkdir(self.grid.path("closed"), 0o700)
        for path in ("closed/log", "log"):
            said = self.as_nobody("--log", self.grid.path(path))
            folder = self.grid.path("closed") if "/" in path else self.grid.directory
            self.assertIn(f"folder {folder} belongs to user root (0)", said)

    def test_configuration_and_keys_of_others(self):
        """As root copies them to a node whose service has a user of its own."""
        with Grid(start=False, tls=True) as grid:
            os.chmod(grid.directory, 0o755)
            folder = grid.path(f"tls-{grid.name}")
            os.chmod(folder, 0o755)
            for file in ("node-0.key", "node-0.crt", "ca.crt"):
                os.chmod(f"{folder}/{file}", 0o600)
            for path in (grid.config, f"{folder}/ca.crt", f"{folder}/node-0.crt", f"{folder}/node-0.key"):
                os.chmod(path, 0o600)
                for name in ("mcompd", "mcomp-snapd"):
                    said = grid.run(launcher=AS_NOBODY, name=name).stderr
                    self.assertIn(f"file {path} belongs to user root (0), this process runs as", said)
                    self.assertIn("give the file to this one (chown)", said)
                os.chmod(path, 0o644)


if __name__ == "__main__":
    case.main()
