#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp-setup, with a directory in place of /etc. test/platform/package runs it under systemd."""

import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import unittest

from cli import RUN_S, TOP, environment, run
from lib import case, network
from lib.grid import program

NO_NETWORK = network.enter()  # `mcomp machine` connects to the hosts in the file
FAKES = """
id() { echo 0; }
systemctl() { :; }
mcomp() { case $* in *--access) ;; *) command mcomp "$@" ;; esac; }
df() { printf '\\nshm 0 0\\n'; }
install() { shift 3; command install -D "$@"; }
getent() { echo "$ADDRESS STREAM $2"; }
"""


class Setup(unittest.TestCase):
    def setUp(self) -> None:
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-")))
        for name in "etc/default", "etc/systemd/system", "checkout":
            (self.top / name).mkdir(parents=True)
        self.assertNotIn("new CA", self.mcomp("init", "--production", "lab", *"abc"))

    def mcomp(self, *arguments: str, status: int = 0) -> str:
        done = run(*arguments, cwd=self.top, env={"XDG_CONFIG_HOME": str(self.top)})
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr

    def install(self, *arguments: str, status: int = 0, address: str = "192.0.2.1") -> str:
        script = pathlib.Path(TOP, "src/cli/run/mcomp-setup").read_text().replace("/etc/", f"{self.top}/etc/")
        path = os.pathsep.join([os.path.dirname(program("mcomp")), os.environ["PATH"]])
        env = environment(PATH=path, MCOMP_HOST="a", ADDRESS=address)
        command = ["sh", "-c", FAKES + script, "mcomp-setup", *arguments]
        done = subprocess.run(
            command, cwd=self.top, env=env, capture_output=True, text=True, timeout=RUN_S, check=False
        )
        self.assertEqual(done.returncode, status, done.stderr)
        return done.stderr

    def assert_has_ca_of(self, name: str) -> None:
        self.assertEqual((self.top / "etc/mcomp/tls/ca.crt").read_text(), (self.top / name / "tls/ca.crt").read_text())

    def test_another_ca_needs_confirmation(self) -> None:
        self.install("lab/machines/a")
        shutil.copy(self.top / "lab/mcomp.cfg", self.top / "checkout")
        self.assertIn("created a new CA", self.mcomp("init", "--production", "checkout"))
        self.assertIn("--replace-ca", self.install("checkout/machines/a", status=1))
        self.assert_has_ca_of("lab")
        self.install("--replace-ca", "checkout/machines/a")
        self.assert_has_ca_of("checkout")

    def test_old_files_undo_nothing_without_confirmation(self) -> None:
        config = self.top / "lab/mcomp.cfg"
        base = re.sub(r"(?ms)^security \{.*?\}", "", config.read_text())

        def install(settings: str, *options: str, status: int = 0) -> str:
            config.write_text(base + settings + ("" if "security" in settings else " security { }"))
            self.mcomp("init", "--production", "lab")
            return self.install(*options, "lab/machines/a", status=status)

        for old, new, error in (
            ('user "a" { read = all }', "", "removed user a"),
            ('user "b" { read = all }', 'user "b" { read = all serial = "1f" }', "old keys"),
            ('user "c" { read = all serial = "1f" }', 'user "c" { read = all serial = "2f" }', "old keys"),
            ('user "d" { read_names = "*" }', 'user "d" { read_names = "shop:*" }', "withdrawn"),
            ('user "e" { read = all write = all }', 'user "e" { read = all }', "withdrawn"),
            ("", 'security { revoked = "3f" }', "certificate 3f"),
        ):
            with self.subTest(old):
                install(old)
                install(new)
                self.assertIn(error, install(old, status=1))
                self.assertIn(new, (self.top / "etc/mcomp/mcomp.cfg").read_text())
        (self.top / "lab/tls/old-serials").write_text("replaced 0 3f 1000\n")
        install('user "a" { read = all serial = "4f" }')  # a new key, and no revocation of an expired one

    def test_a_user_who_was_removed_on_the_machine_stays_out(self) -> None:
        self.install("lab/machines/a")
        installed = self.top / "etc/mcomp/mcomp.cfg"
        installed.write_text(re.sub(r'(?m)^user "app".*', "", installed.read_text()))
        self.assertIn("removed user app", self.install("lab/machines/a", status=1))

    def test_old_files_undo_no_renewal(self) -> None:
        for name, days in ("node-0", "700"), ("ca", "4000"):
            shutil.copytree(self.top / "lab/machines/a", self.top / name)
            self.mcomp("-c", "lab/mcomp.cfg", "cert", "renew", name, "--days", days)
            self.mcomp("init", "--production", "lab")
            self.install("lab/machines/a")
            self.assertIn(f"{name}.crt is older", self.install(name, status=1))

    @unittest.skipIf(NO_NETWORK, NO_NETWORK)
    def test_old_files_undo_no_change_of_machines(self) -> None:
        for change, error in (("replace", "b", "d"), "last change"), (("add", "e"), "added node 3"):
            shutil.copytree(self.top / "lab/machines/a", self.top / change[0])
            self.mcomp("-c", "lab/mcomp.cfg", "machine", *change, "--force", "--timeout", "1ms")
            self.install("lab/machines/a")
            self.assertIn(error, self.install(change[0], status=1))
            self.install("--undo", change[0])
        self.install("lab/machines/a")
        self.mcomp("-c", "lab/mcomp.cfg", "machine", "cancel", "--force", "--timeout", "1ms")
        self.mcomp("-c", "lab/mcomp.cfg", "machine", "add", "f", "--timeout", "1ms")
        self.assertIn("last change", self.install("lab/machines/a", status=1))

    def test_the_service_may_write_to_shared_snapshots(self) -> None:
        shared = f"{self.top}/unmounted"
        self.mcomp("init", "--production", "lab", "--force", "--shared-snapshots", shared, *"abc")
        self.assertIn(f"mount {shared},", self.install("lab/machines/a"))
        override = self.top / "etc/systemd/system/mcomp.service.d/shared-snapshots.conf"
        self.assertIn(f"\nReadWritePaths=-{shared}\n", override.read_text())

    def test_a_file_that_the_servers_would_refuse_is_not_installed(self) -> None:
        self.install("lab/machines/a")
        installed, config = self.top / "etc/mcomp/mcomp.cfg", self.top / "lab/machines/a/mcomp.cfg"
        before = installed.read_text()
        config.write_text(re.sub(r"(?ms)^(security|user \S+) +\{.*?\}", "", before))
        self.assertIn("trusted_network = true", self.install("--undo", "lab/machines/a", status=1))
        self.assertEqual(installed.read_text(), before)

        installed.write_text(config.read_text())  # as a grid of 0.8 without TLS has it
        config.write_text(before)
        self.install("lab/machines/a")

    def test_separate_services_are_refused(self) -> None:
        link = self.top / "etc/systemd/system/multi-user.target.wants/mcompd@1.service"
        link.parent.mkdir()
        link.touch()
        self.assertIn("replaces mcompd@1.service", self.install("lab/machines/a", status=1))
        self.assertFalse((self.top / "etc/mcomp").exists())
        link.unlink()
        self.install("lab/machines/a")

    def test_a_renewed_ca_needs_none(self) -> None:
        self.install("lab/machines/a")
        self.mcomp("-c", "lab/mcomp.cfg", "cert", "renew", "--all")
        (self.top / "lab/machines/web").mkdir()  # as in docker/production
        self.assertEqual(self.mcomp("init", "--production", "lab"), "")
        self.install("lab/machines/a")
        self.assert_has_ca_of("lab")

    def test_a_lost_ca_is_replaced_only_on_request(self) -> None:
        for name in "tls", "machines":
            shutil.rmtree(self.top / "lab" / name)
            self.assertIn("put it back", self.mcomp("init", "--production", "lab", status=1))
            self.assertIn("put it back", self.mcomp("-c", "lab/mcomp.cfg", "cert", "init", status=1))
        self.mcomp("-c", "lab/mcomp.cfg", "cert", "init", "--replace")
        self.mcomp("init", "--production", "lab")

    def test_a_name_on_loopback_makes_the_servers_listen_everywhere(self) -> None:
        defaults = self.top / "etc/default/mcomp"
        for address in "127.0.1.1", "127.0.0.1", "::1", "192.0.2.1":
            defaults.write_text("")
            self.install("lab/machines/a", address=address)
            self.assertEqual("MCOMP_LISTEN=0.0.0.0" in defaults.read_text(), address != "192.0.2.1")


if __name__ == "__main__":
    case.main()
