#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp cert: creating, renewing and checking a grid's certificates."""

from __future__ import annotations

import json
import os
import pathlib
import shutil
import subprocess
import tempfile
import unittest

from cli import run
from lib import case
from lib.grid import Grid

CONFIG = """grid = g
segment_size = 1MiB
nodes = 3
node 0 { address = "a.example:1" }
node 1 { address = "192.0.2.1:1" }
node 2 { address = "[2001:db8::1]:1" }
security { }
user "ana" { read = all }
"""


class Certificates(unittest.TestCase):
    def setUp(self) -> None:
        self.folder = pathlib.Path(tempfile.mkdtemp(prefix="mcomp-test-")).resolve()
        self.addCleanup(shutil.rmtree, self.folder)
        self.write(CONFIG)

    def write(self, text: str) -> None:
        (self.folder / "mcomp.cfg").write_text(text, encoding="utf-8")

    def cert(self, *arguments: str, code: int = 0) -> subprocess.CompletedProcess[str]:
        done = run(
            "cert", *arguments, cwd=self.folder, env={"HOME": str(self.folder / "home"), "XDG_CONFIG_HOME": None}
        )
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done

    def list(self) -> dict[str, dict[str, object]]:
        return {one["who"]: one for one in json.loads(self.cert("list", "--json").stdout)}

    def files(self) -> dict[str, bytes]:
        return {
            str(path.relative_to(self.folder)): path.read_bytes() for path in self.folder.rglob("*") if path.is_file()
        }

    def test_init_node_and_admin_create_all_files(self) -> None:
        self.cert("init")
        self.cert("node")
        self.cert("admin", "root", "--mine")
        found = self.list()
        self.assertEqual(list(found), ["authority", "node 0", "node 1", "node 2", "admin root"])
        self.assertEqual([one["problem"] for one in found.values()], [""] * 5)
        self.assertEqual(
            [one["names"] for one in found.values()],
            ["", "g.mcomp,a.example", "g.mcomp,192.0.2.1", "g.mcomp,2001:db8::1", ""],
        )
        self.assertEqual(found["admin root"]["file"], str(self.folder / "home/.config/mcomp/g.crt"))
        for name in self.files():
            if name.endswith(".key"):
                self.assertEqual(os.stat(self.folder / name).st_mode & 0o777, 0o600, name)
            if name.endswith((".crt", ".key")):
                self.assertEqual(self.files()[name].count(b"-----BEGIN"), 1, name)
        self.assertEqual(len(self.files()), 11)  # five pairs of certificate and key, and mcomp.cfg

    @unittest.skipUnless(shutil.which("openssl"), "the command openssl is not installed")
    def test_openssl_accepts_the_certificates(self) -> None:
        self.cert("init")
        self.cert("node", "1", "--name", "b.example,10.0.0.1,::1")
        self.cert("user", "ana")
        for name, purpose in (("node-1", "sslserver"), ("node-1", "sslclient"), ("user-ana", "sslclient")):
            done = subprocess.run(
                ["openssl", "verify", "-x509_strict", "-purpose", purpose, "-CAfile", "tls/ca.crt", f"tls/{name}.crt"],
                cwd=self.folder,
                capture_output=True,
                text=True,
                check=False,
            )
            self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        text = subprocess.run(
            ["openssl", "x509", "-in", "tls/node-1.crt", "-noout", "-ext", "subjectAltName"],
            cwd=self.folder,
            capture_output=True,
            text=True,
            check=True,
        ).stdout
        for word in (
            "URI:mcomp://g/node/1",
            "DNS:g.mcomp",
            "IP Address:192.0.2.1",
            "DNS:b.example",
            "IP Address:10.0.0.1",
            "IP Address:0:0:0:0:0:0:0:1",
        ):
            self.assertIn(word, text)

    def test_nothing_is_overwritten_without_replace(self) -> None:
        self.cert("init")
        self.cert("node")
        self.cert("user", "ana")
        before = self.files()
        for arguments in (("init",), ("node", "0"), ("user", "ana")):
            done = self.cert(*arguments, code=1)
            self.assertIn("is there already", done.stderr)
            self.assertIn("--replace", done.stderr)
        self.cert("node")
        self.assertEqual(self.files(), before)
        os.unlink(self.folder / "tls/user-ana.crt")  # a leftover key is not overwritten either
        self.cert("user", "ana", code=1)
        self.assertEqual(self.files(), {name: text for name, text in before.items() if name != "tls/user-ana.crt"})
        self.cert("user", "ana", "--replace")
        self.assertEqual(
            {name for name, text in self.files().items() if before.get(name) != text} - {"tls/old-serials"},
            {"tls/user-ana.crt", "tls/user-ana.key"},
        )
        self.assertEqual(self.list()["user ana"]["problem"], "")

    def test_replace_reports_the_old_serial_number(self) -> None:
        self.cert("init")
        for who in ("node 0", "admin root", "user ana"):
            self.assertNotIn("revoked", self.cert(*who.split(), "--replace").stdout)  # there is nothing to replace yet
            old = self.list()[who]["serial"]
            self.assertIn(f'security {{ revoked = "{old}" }}', self.cert(*who.split(), "--replace").stdout)
            old = self.list()[who]["serial"]
            (issued,) = json.loads(self.cert(*who.split(), "--replace", "--json").stdout)
            self.assertEqual((issued["replaced_serial"], issued["serial"]), (old, self.list()[who]["serial"]))

    def test_replace_reports_all_certificates_of_the_key(self) -> None:
        self.cert("init")
        for role, name in ("node", "0"), ("admin", "root"), ("user", "ana"):
            issued = json.loads(self.cert(role, name, "--json").stdout)
            for _ in range(2):
                issued += json.loads(self.cert("renew", f"{role}-{name}", "--json").stdout)
            (new,) = json.loads(self.cert(role, name, "--replace", "--json").stdout)
            self.assertCountEqual(new["serials_to_revoke"].split(","), [one["serial"] for one in issued])
            (renewed,) = json.loads(self.cert("renew", f"{role}-{name}", "--json").stdout)
            self.assertIn(f'"{renewed["serial"]},{new["serial"]}"', self.cert(role, name, "--replace").stdout)

    def test_renewal_keeps_keys(self) -> None:
        self.cert("init")
        self.cert("node")
        self.cert("user", "ana", "--days", "10")
        old, before = self.list(), self.files()
        os.rename(self.folder / "tls/user-ana.key", self.folder / "elsewhere")
        self.cert("renew")
        self.assertEqual(
            [user for user, one in self.list().items() if one["serial"] != old[user]["serial"]], ["user ana"]
        )
        os.rename(self.folder / "elsewhere", self.folder / "tls/user-ana.key")
        self.assertGreater(self.list()["user ana"]["not_after"], old["user ana"]["not_after"])
        self.cert("renew", "node-1")
        self.cert("renew", "ca")
        new = self.list()
        self.assertEqual([one["problem"] for one in new.values()], [""] * 5)
        self.assertEqual(
            [user for user, one in new.items() if one["serial"] != old[user]["serial"]],
            ["authority", "node 1", "user ana"],
        )
        self.assertEqual(
            {name for name, text in self.files().items() if before.get(name) != text} - {"tls/old-serials"},
            {"tls/ca.crt", "tls/node-1.crt", "tls/user-ana.crt"},
        )
        self.cert("renew", "user-bo", code=1)
        self.cert("renew", "--all")
        self.assertFalse({one["serial"] for one in self.list().values()} & {one["serial"] for one in new.values()})

    def test_renewal_keeps_a_users_serial(self) -> None:
        self.cert("init")
        self.cert("user", "ana")
        self.write(CONFIG.replace("read = all", f'read = all serial = "{self.list()["user ana"]["serial"]}"'))
        before = self.list()["user ana"]
        self.assertIn("user's serial", self.cert("renew", "--all", "--days", "400").stderr)
        after = self.list()["user ana"]
        self.assertEqual(after["serial"], before["serial"])
        self.assertNotEqual(after["not_after"], before["not_after"])

    def test_revoked_certificates_are_not_renewed(self) -> None:
        self.cert("init")
        self.cert("admin", "ana")
        serial = self.list()["admin ana"]["serial"]
        self.write(CONFIG.replace("security { }", f'security {{ revoked = "{serial}" }}'))
        self.assertIn("revoked", self.cert("renew", "admin-ana", code=1).stderr)
        self.cert("renew", "--all")
        self.assertIn("revoked", self.list()["admin ana"]["problem"])
        self.assertIn("revoked", self.cert("show", "tls/admin-ana.crt", code=1).stdout)

    def test_certificates_of_another_ca_are_not_renewed(self) -> None:
        self.cert("init")
        self.cert("user", "ana")
        self.cert("init", "--replace")
        self.assertIn("not issued by the authority", self.list()["user ana"]["problem"])
        self.assertEqual(self.cert("show", "tls/user-ana.crt", code=1).stdout.count("the grid refuses it"), 1)
        before = self.files()
        self.assertIn("not issued by this authority", self.cert("renew", "user-ana", code=1).stderr)
        self.assertIn("not issued by this authority", self.cert("renew", "--all").stdout)
        self.assertEqual(self.files()["tls/user-ana.crt"], before["tls/user-ana.crt"])

    def test_certificate_of_another_grid_is_reported(self) -> None:
        self.cert("init")
        self.write(CONFIG.replace("grid = g", "grid = other"))
        self.cert("init", "--replace")
        self.cert("user", "ana")
        self.write(CONFIG)
        self.cert("init", "--replace")
        self.assertIn("make one for this grid with 'mcomp cert user ana'", str(self.list()["user ana"]["problem"]))

    def test_no_certificate_outlives_the_ca(self) -> None:
        self.cert("init", "--days", "100")
        self.cert("user", "ana")
        found = self.list()
        self.assertEqual(found["user ana"]["not_after"], found["authority"]["not_after"])
        self.cert("renew")  # renews the CA, which expires within a year
        self.cert("renew", "user-ana")
        self.assertGreater(self.list()["user ana"]["not_after"], found["authority"]["not_after"])

    def test_invalid_names(self) -> None:
        self.assertIn("mcomp cert init", self.cert("node", code=1).stderr)
        self.cert("init")
        for arguments in (
            ("node", "3"),
            ("node", "-1"),
            ("node", "x"),
            ("user", "a/b"),
            ("user", ".a"),
            ("user", "a" * 65),
            ("admin", ""),
            ("user", "a b"),
            ("node", "0", "--name", "a,,b"),
            ("node", "0", "--name", "a b"),
            ("node", "0", "--name", ""),
        ):
            self.cert(*arguments, code=1)
        self.assertEqual(set(self.files()), {"mcomp.cfg", "tls/ca.crt", "tls/ca.key"})

    def test_paths_of_the_configuration(self) -> None:
        self.write(
            CONFIG.replace(
                "security { }", f'security {{ ca = "new/folder/our ca.pem" cert = c/%n.pem key = "{self.folder}/k%n" }}'
            )
        )
        self.cert("init")
        self.cert("node")
        self.assertEqual(
            set(self.files()),
            {
                "mcomp.cfg",
                "new/folder/our ca.pem",
                "new/folder/our ca.key",
                *(f"c/{i}.pem" for i in range(3)),
                *(f"k{i}" for i in range(3)),
            },
        )
        self.assertEqual(list(self.list()), ["authority", "node 0", "node 1", "node 2"])

    def test_a_node_certificate_is_for_both_machines(self) -> None:
        self.write(
            "copies = 2\n"
            + CONFIG.replace('"a.example:1"', '"a.example:1" second_address = "b.example:2"')
            .replace('.1:1"', '.1:1" second_address = "c:2"')
            .replace(']:1"', ']:1" second_address = "d:2"')
        )
        self.cert("init")
        self.assertIn("on a.example and, for its second process, on b.example", self.cert("node").stdout)
        self.assertIn("b.example", self.cert("show", "tls/node-0.crt").stdout)
        with (self.folder / "mcomp.cfg").open("a", encoding="utf-8") as file:
            file.write('added_node 3 { address = "e:1" second_address = "a.example:3" }\n')
        self.assertIn("start the new one", self.cert("node").stdout)

    def test_output_suggests_the_next_step(self) -> None:
        self.assertIn("Next: mcomp cert node", self.cert("init").stdout)
        self.assertNotIn("may do nothing yet", self.cert("user", "ana").stdout)
        self.assertIn('user "bo" { names = "bo:*"  quota = "1GiB" }', self.cert("user", "bo").stdout)
        self.write(CONFIG.replace("security { }", "").replace("user", "#"))
        self.assertIn("add the line 'security { }'", self.cert("node", "0").stdout)


class OnAGrid(unittest.TestCase):
    def test_three_commands_secure_a_grid(self) -> None:
        with Grid(nodes=3, tls=False, start=False) as grid:
            grid.write_config(security=" ", **{'user "ana"': 'read = all  write = "0..4KiB"'})
            home = {
                "HOME": grid.path("home"),
                "XDG_CONFIG_HOME": None,
                "MCOMP_CERT": None,
                "MCOMP_KEY": None,
                "MCOMP_CA": None,
            }
            for command in (("init",), ("node",), ("admin", "root", "--mine")):
                self.assertEqual(run("cert", *command, config=grid.config, env=home).returncode, 0)
            grid.start()
            done = run("status", config=grid.config, env=home)
            self.assertIn("3 of 3 nodes up", done.stdout)
            # the count includes connections that are still closing
            self.assertRegex(done.stdout, r"(?m)^admin root +[1-9]\d* +127\.0\.0\.1$")
            self.assertEqual(run("cert", "user", "ana", config=grid.config, env=home).returncode, 0)
            ana = {**home, "MCOMP_CERT": grid.path("tls/user-ana.crt"), "MCOMP_KEY": grid.path("tls/user-ana.key")}
            for address, code in ((0, 0), (4096, 1)):
                self.assertEqual(run("write", str(address), config=grid.config, env=ana, stdin=b"x").returncode, code)
            self.assertEqual(run("read", "4096", "1", config=grid.config, env=ana).returncode, 0)
            stranger = run("status", config=grid.config, env={**home, "HOME": grid.path("nowhere")})
            self.assertEqual((stranger.returncode, stranger.stdout), (1, ""))


if __name__ == "__main__":
    case.main()
