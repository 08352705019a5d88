#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Rebuilding a lost grid: the commands of docs/run/backup.md, and `mcomp init` with the files of an earlier grid."""

import glob
import json
import os
import pathlib
import re
import shutil
import subprocess
import tempfile
import unittest

from cli import RUN_S, TOP, environment, run
from lib import case, network
from lib.grid import program, random_digits
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

NO_NETWORK = network.enter()  # the page has fixed addresses
OLD, NEW = [f"10.0.0.{i}" for i in (1, 2, 3)], [f"10.0.0.{i}" for i in (4, 5, 6)]


class RebuildCase(unittest.TestCase):
    def setUp(self):
        # journals refuse a tmpfs
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-", dir="/var/tmp")))
        self.name = f"rebuild-test-{random_digits()}"
        self.config = self.top / "lab/mcomp.cfg"
        self.env = {"XDG_CONFIG_HOME": str(self.top / "home"), "MCOMP_CONFIG": "lab/mcomp.cfg"}
        self.init("--name", self.name, "--size", "1MiB", *OLD)

    def mcomp(self, *arguments, status=0, **env):
        done = run(*arguments, cwd=self.top, env={**self.env, **env})
        self.assertEqual(done.returncode, status, done.stdout + done.stderr)
        return done

    def init(self, *arguments, status=0):
        return self.mcomp("init", "--production", "lab", *arguments, status=status)

    def edit(self, old, new):
        self.assertIn(old, self.config.read_text())
        self.config.write_text(self.config.read_text().replace(old, new))

    def steal(self, name):
        """Copies a certificate and its key, and returns the variables that select the copy."""
        copy = tempfile.mkdtemp(dir=self.top)
        cert, key = (shutil.copy(self.top / f"lab/tls/{name}.{kind}", copy) for kind in ("crt", "key"))
        return {"MCOMP_CERT": cert, "MCOMP_KEY": key}

    def is_revoked(self, identity):
        done = run("cert", "show", identity["MCOMP_CERT"], cwd=self.top, env=self.env)
        return "revoked" in done.stdout + done.stderr

    def read_files(self):
        return {path: path.read_bytes() for path in self.top.glob("lab/**/*") if path.is_file()}


class Files(RebuildCase):
    def test_rebuild_changes_only_hosts_and_node_keys(self):
        self.edit("security { }", 'security { revoked = "3f" }  # a comment\nuser "bo" { read = all serial = "4f" }')
        added = 'address = "d:1" snapshot_address = "d:2" second_address = "10.0.0.1:1" second_snapshot_address'
        self.config.write_text(f'{self.config.read_text()}added_node 3 {{ {added} = "10.0.0.1:2" }}\n')
        self.init()
        before, old_keys = self.config.read_text(), [self.steal(f"node-{node}") for node in range(4)]
        user = (self.top / "lab/users/app/user.crt").read_text()
        self.init("--rebuild", OLD[1], OLD[0], OLD[2], "fd00::1")
        hosts = {f'"{OLD[0]}:': f'"{OLD[1]}:', f'"{OLD[1]}:': f'"{OLD[0]}:', '"d:': '"[fd00::1]:'}
        expected = re.sub("|".join(hosts), lambda found: hosts[found[0]], before)
        self.assertEqual(re.sub(r'(?<="3f),[^"]*|\n# Last change.*\n', "", self.config.read_text()), expected)
        self.assertEqual((self.top / "lab/mcomp.cfg.old").read_text(), before)
        self.assertEqual(set(os.listdir(self.top / "lab/machines")), {*OLD, "fd00::1"})
        self.assertTrue(all(map(self.is_revoked, old_keys)))
        self.assertFalse(self.is_revoked(self.steal("node-3")))
        self.assertEqual((self.top / "lab/users/app/user.crt").read_text(), user)

    def test_a_refused_rebuild_changes_nothing(self):
        os.unlink(self.top / "lab/tls/ca.key")
        before = self.read_files()
        for arguments, status, text in (
            ([], 2, ", ".join(OLD)),
            (["a", "b", "A"], 2, "name each host once"),
            (["a", "b", "c:7000"], 2, "keeps the grid's ports"),
            (["--size", "2MiB", *NEW], 2, "omit the other options"),
            (NEW, 1, "Put the grid's tls directory back"),
        ):
            self.assertIn(text, self.init("--rebuild", *arguments, status=status).stderr)
            self.assertEqual(self.read_files(), before)
        self.assertIn("--production DIR", self.mcomp("init", "--rebuild", *NEW, status=2).stderr)
        self.config.unlink()
        self.assertIn("from the backup", self.init("--rebuild", *NEW, status=2).stderr)

    def test_a_new_file_for_an_old_ca_revokes_replaced_keys(self):
        self.mcomp("cert", "admin", "ana")
        stolen = [self.steal(name) for name in ("admin-ana", "user-app", "node-1")]
        self.mcomp("cert", "renew", "admin-ana")
        self.mcomp("cert", "renew", "user-prometheus")
        stolen.append(self.steal("admin-ana"))
        for name in "admin ana", "user app", "node 1":
            self.mcomp("cert", *name.split(), "--replace")
        self.config.unlink()
        self.assertIn("would admit again", self.init("--name", self.name, *NEW, status=1).stderr)
        self.assertFalse(self.config.exists())
        self.assertIn("users, rights and revocations", self.init("--force", "--name", self.name, *NEW).stderr)
        self.assertEqual([self.is_revoked(identity) for identity in stolen], [True] * 4)
        for name in "admin-ana", "user-app", "user-prometheus", "node-1":
            self.assertFalse(self.is_revoked(self.steal(name)), name)

    def test_own_certificate_of_an_earlier_grid_is_reported(self):
        shutil.rmtree(self.top / "lab")
        (remedy,) = re.findall(r"run 'mcomp (.*?)'", self.init("--name", self.name, *NEW).stderr)
        self.mcomp(*remedy.split())
        self.assertNotIn("your own certificate", self.init("--rebuild", *OLD).stderr)

    def test_a_revoked_administrator_is_reported(self):
        serial = json.loads(self.mcomp("--json", "cert", "show", "lab/tls/admin-root.crt").stdout)["serial"]
        self.edit("security { }", f'security {{ revoked = "{serial}" }}')
        (remedy,) = re.findall(r"first run 'mcomp (.*?)'", self.init("--rebuild", *NEW).stderr)
        self.mcomp(*remedy.split())
        self.assertFalse(self.is_revoked(self.steal("admin-root")))

    def test_certificates_of_a_replaced_ca_are_reported(self):
        self.mcomp("cert", "init", "--replace")
        self.mcomp("cert", "node", "--replace")
        warnings = self.init().stderr
        for expected in "your own certificate", "user-app.crt", "user-prometheus.crt":
            self.assertIn(expected, warnings)
        for name in "admin root --mine", "user app", "user prometheus":
            self.mcomp("cert", *name.split(), "--replace")
        self.assertEqual(self.init().stderr, "")
        shutil.rmtree(self.top / "home")
        self.assertEqual(self.init().stderr, "")
        self.assertFalse((self.top / "home").exists())


@unittest.skipIf(NO_NETWORK, NO_NETWORK)
class Page(RebuildCase):
    @classmethod
    def setUpClass(cls):
        for address in OLD + NEW:
            network.ip("addr", "add", address, "dev", "lo")

    def setUp(self):
        super().setUp()
        self.services = []
        self.addCleanup(self.lose_machines)
        programs = [os.path.dirname(program(name)) for name in ("mcomp", "mcompd", "mcomp-snapd")]
        self.env["PATH"] = os.pathsep.join([*programs, os.environ["PATH"]])
        self.edit('"/var/lib/mcomp', '"data')
        self.edit("copies       = 2", "copies = 2  journal_reserve = false")

    def start_machine(self, directory, host):
        """Stands in for mcomp-setup and the service, which test_setup.py and test/platform/package cover."""
        command = [program("mcomp"), "--config", f"{directory}/mcomp.cfg", "run", "--host", host]
        self.services.append(subprocess.Popen(command, env=environment(**self.env), stdout=subprocess.PIPE))

    def lose_machines(self):
        for service in self.services:
            service.kill()
            service.communicate(timeout=PATIENCE_S)  # its children have the pipe too
        self.services = []
        for path in glob.glob(f"/dev/shm/mcomp.{self.name}.*"):
            os.unlink(path)

    def follow(self, commands, **env):
        for command in commands:
            if found := re.fullmatch(r"scp -r (\S+) (\S+):", command):
                shutil.copytree(self.top / found[1], self.top / found[2] / os.path.basename(found[1]))
            elif found := re.fullmatch(r"ssh -t (\S+) sudo mcomp-setup (\S+)", command):
                self.start_machine(self.top / found[1] / found[2], found[1])
            else:
                self.run_command(command.replace("/backup/", "backup/").replace("FILE", "*"), env)

    def run_command(self, command, env):
        script = f'aws() {{ :; }}; mcomp() {{ command mcomp --timeout {PATIENCE} "$@"; }}; {command}'
        options = {"cwd": self.top, "env": environment(**self.env, **env), "timeout": RUN_S}

        def succeeds():
            done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, check=False, **options)
            # A stall of this machine can fail a round, or cost a node its backup for a moment.
            if done.returncode and not command.endswith(("snapshot now", "doctor")):
                self.fail(f"{command}: {done.stdout}{done.stderr}")
            return done.returncode == 0

        wait_until(succeeds, what=command)

    def test_rebuilt_grid_has_the_data_users_rights_and_revocations(self):
        blocks = re.findall(r"```console\n(.*?)```", pathlib.Path(TOP, "docs/run/backup.md").read_text(), re.S)
        fetch, archive, rebuild = (re.findall(r"(?m)^\$ (.*)", block) for block in blocks)
        self.mcomp("cert", "admin", "ana")
        thief = self.steal("admin-ana")
        (replaced,) = json.loads(self.mcomp("--json", "cert", "admin", "ana", "--replace").stdout)
        users = 'user "backup" { read = "all" snapshots = true } user "bo" { read_names = "accounts" }'
        self.edit("security { }", f'security {{ revoked = "{replaced["serials_to_revoke"]}" }} {users}')
        self.init()
        old_node, reader = self.steal("node-0"), self.steal("user-bo")
        for host in OLD:
            self.start_machine(shutil.copytree(self.top / "lab/machines" / host, self.top / host), host)
        self.follow(["mcomp copies --wait 1h", "mcomp dict put accounts ana 7", "mcomp snapshot now", "mkdir backup"])
        self.follow(fetch, **self.steal("user-backup"))
        self.follow(archive)
        self.lose_machines()
        for name in "lab", "home", *OLD:
            shutil.rmtree(self.top / name)

        self.follow(rebuild)
        self.assertEqual(self.mcomp("--timeout", PATIENCE, "dict", "get", "accounts", "ana", **reader).stdout, "7\n")
        put = "--timeout", PATIENCE, "dict", "put", "accounts", "ana", "0"
        for identity, text in (reader, "may not"), (thief, "revoked"), (old_node, "revoked"):
            self.assertIn(text, run(*put, cwd=self.top, env={**self.env, **identity}).stderr)
        refusal = run("--timeout", PATIENCE, "copies", "--wait", PATIENCE, cwd=self.top, env={**self.env, **thief})
        self.assertIn("revoked", refusal.stderr)
        self.assertNotIn("still", refusal.stderr)  # as it says when the time is up


if __name__ == "__main__":
    case.main()
