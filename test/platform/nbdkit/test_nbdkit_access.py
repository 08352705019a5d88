#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Who may use a disk. The other machine is a network namespace."""

import os
import shlex
import shutil
import subprocess
import unittest
from pathlib import Path

from lib import case, network
from lib.grid import Grid
from lib.nbd import PLUGIN, missing, plain_environment
from lib.waiting import PATIENCE_S

PROBLEM = missing() or network.enter()


@unittest.skipIf(PROBLEM, PROBLEM)
class Access(unittest.TestCase):
    grid: Grid
    network: network.Network

    @classmethod
    def setUpClass(cls) -> None:
        cls.network = network.Network(1)
        cls.addClassCleanup(cls.network.close)
        cls.grid = cls.enterClassContext(Grid(nodes=1))
        cls.grid.mcomp("region", "create", "disk", 4096)
        cls.grid.mcomp("write", "disk", "--text", "secret")

    def read(self, uri: str, *options: str, is_remote: bool = True, user: int | None = None) -> tuple[bool, str]:
        """Starts nbdkit on all addresses. Returns whether a client can read the disk, and the messages of both."""
        launcher = self.network.launcher(0) if is_remote else []
        if user is not None:
            launcher = ["setpriv", f"--reuid={user}", f"--regid={user}", "--clear-groups"]
        client = shlex.join([*launcher, "nbdcopy", uri.format(host=self.network.test_host(0)), "-"])
        done = subprocess.run(
            ["nbdkit", PLUGIN, self.grid.config, "region=disk", *options, "--run", client],
            capture_output=True,
            text=True,
            env=plain_environment(),
            timeout=PATIENCE_S,
            check=False,
        )
        return "secret" in done.stdout, done.stderr

    def assert_served(self, uri: str, *options: str, is_remote: bool = True) -> None:
        self.assertEqual(self.read(uri, *options, is_remote=is_remote), (True, ""))

    def assert_refused(self, uri: str, *options: str, message: str = "trusted_network=true") -> None:
        is_served, messages = self.read(uri, *options)
        self.assertFalse(is_served)
        self.assertIn(message, messages)

    def test_this_machine_is_served_at_all_its_addresses(self) -> None:
        for host in "127.0.0.1", "127.0.0.2", "{host}":
            self.assert_served(f"nbd://{host}", is_remote=False)

    def test_other_users_need_the_parameter(self) -> None:
        if subprocess.run(["setpriv", "--reuid=1234", "true"], capture_output=True, check=False).returncode:
            self.skipTest("needs root")
        for uri in "nbd://127.0.0.1", "nbd://{host}":
            is_served, messages = self.read(uri, user=1234)
            self.assertEqual((is_served, "trusted_users=true" in messages), (False, True))
        for option in "trusted_users=true", "trusted_network=true":
            self.assertEqual(self.read("nbd://127.0.0.1", option, user=1234), (True, ""))

    def test_other_machines_need_the_parameter(self) -> None:
        self.assert_refused("nbd://{host}")
        self.assert_refused("nbd://{host}", "-r", "trusted_network=false", "trusted_users=true")
        self.assert_served("nbd://{host}", "trusted_network=true")

    @unittest.skipUnless(os.path.exists("/proc/net/if_inet6"), "needs IPv6")
    def test_ipv6(self) -> None:
        network.ip("addr", "add", "fd00::1/64", "dev", "test0", "nodad")
        network.ip("addr", "add", "fd00::2/64", "dev", "test", "nodad", holder=self.network.holders[0])
        self.assert_refused("nbd://[fd00::1]")
        for host in "[::1]", "[fd00::1]":
            self.assert_served(f"nbd://{host}", is_remote=False)

    def test_shared_key(self) -> None:
        keys = Path(self.grid.path("keys.psk"))
        keys.write_text(f"ana:{'5a' * 32}\n")
        self.assert_served(f"nbds://ana@{{host}}?tls-psk-file={keys}", "--tls=on", f"--tls-psk={keys}")
        self.assert_refused("nbd://{host}", "--tls=on", f"--tls-psk={keys}")

    @unittest.skipUnless(shutil.which("openssl"), "needs openssl")
    def test_certificates_count_only_if_they_are_verified(self) -> None:
        full, anonymous = Path(self.grid.path("full")), Path(self.grid.path("anonymous"))
        for directory in full, anonymous:
            directory.mkdir()
        request = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=disk -keyout key"
        names = f"-out cert -addext subjectAltName=IP:{self.network.test_host(0)}"
        subprocess.run(f"{request} {names}".split(), cwd=full, capture_output=True, check=True)
        for name in "ca-cert", "server-cert", "server-key", "client-cert", "client-key":
            shutil.copy(full / name.split("-")[1], full / f"{name}.pem")
        shutil.copy(full / "cert", anonymous / "ca-cert.pem")
        tls, uri = ("--tls=require", f"--tls-certificates={full}"), "nbds://{host}?tls-certificates="
        self.assert_served(f"{uri}{full}", *tls, "--tls-verify-peer")
        self.assert_refused(f"{uri}{anonymous}", *tls, "--tls-verify-peer", message="gnutls")
        self.assert_refused(f"{uri}{anonymous}", *tls)


if __name__ == "__main__":
    case.main()
