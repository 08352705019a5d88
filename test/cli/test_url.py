#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""How a command selects its grid: the precedence of options, MCOMP_URL and configuration files."""

import contextlib
import os
import shutil
import subprocess
import unittest
from unittest import mock

from cli import run
from lib import case
from lib.forwarder import Forwarder
from lib.grid import Grid
from lib.waiting import PATIENCE, PATIENCE_S

NOWHERE = "/nowhere/mcomp.cfg"


class ConnectionStrings(unittest.TestCase):
    def setUp(self):
        # a secured grid puts its administrator's certificate into the environment
        self.enterContext(mock.patch.dict(os.environ))

    def start(self, **options):
        return self.enterContext(Grid(nodes=2, **options))

    def read(self, *options, **environment):
        done = run(*options, "read", 0, 1, env=environment)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def test_option_overrides_url_variable_which_overrides_files(self):
        grids = [self.start() for _ in range(3)]
        urls = [
            f"mcomp://127.0.0.1:{grid.port(1)}/{grid.name}?timeout={PATIENCE}&connect_timeout={PATIENCE}"
            for grid in grids
        ]
        for letter, grid in zip("abc", grids):
            grid.mcomp("write", 0, "--text", letter)
        files = {"MCOMP_CONFIG": grids[2].config}
        self.assertEqual(self.read(**files), "c")
        self.assertEqual(self.read(**files, MCOMP_URL=urls[1]), "b")
        for first in (("--connect", urls[0]), ("--config", urls[0]), ("--config", grids[0].config)):
            self.assertEqual(self.read("--timeout", PATIENCE, *first, **files, MCOMP_URL=urls[1]), "a")

    def test_copies_waits_for_the_first_server(self):
        grid = self.start(start=False)
        done = run("copies", "--wait", "3100ms", env={"MCOMP_URL": f"mcomp://127.0.0.1:{grid.port()}"})
        self.assertEqual(done.returncode, 4)
        self.assertIn("within 3100 ms", done.stderr)

    def test_snapshot_commands_ignore_the_file_of_a_grid_with_the_same_name(self) -> None:
        production = self.start(snapd=True)
        staging = self.start(snapd=True, name=production.name, start=False)
        production.mcomp("snapshot", "now")
        for path in "", f"/{production.name}":
            env = {
                "MCOMP_URL": f"mcomp://127.0.0.1:{production.port()}{path}?timeout={PATIENCE}&connect_timeout={PATIENCE}"
            }
            for command in ["list"], ["status"], ["fetch", "newest", "-"], ["restore", "--yes", "newest"]:
                done = run("snapshot", *command, env={**production.become, **env}, cwd=staging.directory)
                self.assertEqual(done.returncode, 0, done.stderr)
        production.stop()  # both grids remove the same segments
        for node in range(production.nodes):
            production.kill_snapd(node)

    def test_snapshot_commands_do_not_leave_a_tunnel_for_a_local_grid(self) -> None:
        launcher = ["unshare", "-m", "sh", "-c", 'mount -t tmpfs shm /dev/shm && exec "$@"', "sh"]
        if subprocess.run([*launcher, "true"], capture_output=True, check=False).returncode:
            self.skipTest("needs root, for a second /dev/shm")
        local = self.enterContext(Grid(snapd=True, tls=False))
        local.mcomp("snapshot", "now")
        remote = self.enterContext(Grid(start=False, tls=False))
        shutil.copy(local.config, remote.config)
        address = f"127.0.0.1:{remote.port()}"
        remote.launch(arguments=["--listen", address], launcher=launcher).wait_notice("READY=1")
        tunnel = self.enterContext(contextlib.closing(Forwarder(local.port())))
        for target, status in (address, 1), (tunnel.address, 0):
            url = f"mcomp://{target}?timeout={PATIENCE}&connect_timeout={PATIENCE}"
            done = run("--connect", url, "snapshot", "restore", "--yes", "newest")
            self.assertEqual((done.returncode, "another grid" in done.stderr), (status, bool(status)), done.stderr)

    def test_secured(self):
        grid = self.start(tls=True)
        ca, cert, key = (os.environ.pop(name) for name in ("MCOMP_CA", "MCOMP_CERT", "MCOMP_KEY"))
        url = f"mcomp://127.0.0.1:{grid.port()}/{grid.name}?timeout={PATIENCE}&connect_timeout={PATIENCE}&ca={ca}&cert={cert}&key={key}"
        self.assertEqual(self.read("--connect", url), "\0")
        self.assertIn("keeps one copy", run("copies", env={"MCOMP_URL": url}).stdout)

    def test_commands_that_need_the_file_read_it(self):
        grid = self.start()
        url = f"mcomp://127.0.0.1:{grid.port()}"
        checked = run("config", "check", "--json", env={"MCOMP_URL": url, "MCOMP_CONFIG": grid.config})
        self.assertEqual((checked.returncode, checked.stderr), (0, ""))
        self.assertIn(grid.name, checked.stdout)

    def test_without_a_grid(self):
        """A command that needs no grid does not connect to one."""
        done = run("completion", "bash", env={"MCOMP_URL": "mcomp://127.0.0.1:1"})
        self.assertEqual((done.returncode, done.stderr), (0, ""))

    def test_errors(self):
        def assert_fails(code, text, *arguments, **environment):
            done = run(*arguments, env={"MCOMP_CONFIG": NOWHERE, **environment})
            self.assertEqual((done.returncode, done.stdout), (code, ""))
            self.assertIn(text, done.stderr)
            self.assertNotIn("secret", done.stderr)

        assert_fails(
            2,
            'connection string: unknown option "timout": did you mean timeout?',
            "--connect",
            "mcomp://a:1?timout=secret",
            "status",
        )
        assert_fails(2, "MCOMP_URL: it has a user or a password", "status", MCOMP_URL="mcomp://ana:secret@a:1")
        assert_fails(2, "MCOMP_URL: write mcomp://HOST:PORT", "status", MCOMP_URL="a:1")
        assert_fails(2, "needs the file mcomp.cfg", "--connect", "mcomp://a:1", "config", "check")
        grid = self.start()
        assert_fails(
            1,
            f'names grid "other", and the nodes belong to grid "{grid.name}"',
            "--timeout",
            PATIENCE,
            "status",
            MCOMP_URL=f"mcomp://127.0.0.1:{grid.port()}/other?connect_timeout={PATIENCE_S}s",
        )


if __name__ == "__main__":
    case.main()
