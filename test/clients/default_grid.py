#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Clients without any configuration try 127.0.0.1:7100. Runs in a private network, so that it never meets a real grid
there.

Each program in default_grid/ prints five bytes of node 1, or "missing: TEXT" for the error class of a missing
mcomp.cfg, or "error: TEXT".
"""

import contextlib
import os
import pathlib
import subprocess
import tempfile
import unittest

from languages import environment, programs
from lib import case, nbd, network
from lib.grid import Grid, program
from lib.waiting import PATIENCE, PATIENCE_S

NO_CONFIGURATION = {"MCOMP_CONFIG": "", "MCOMP_URL": ""}
SUGGESTION = r"nothing answers at 127\.0\.0\.1:7100: .*'mcomp dev'.*MCOMP_URL"


@contextlib.contextmanager
def start_default_grid(tls=False):
    with Grid(nodes=2, start=False, tls=tls) as grid:
        grid.ports[0].number = 7100
        grid.write_config()
        grid.start()
        grid.mcomp("write", "1MiB", "--text", "hello")
        yield


class DefaultGrid(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        if os.path.lexists("/etc/mcomp/mcomp.cfg"):
            raise unittest.SkipTest("there is an /etc/mcomp/mcomp.cfg")
        cls.clients = programs("default_grid")  # building may need the real network
        cls.clients |= {"asyncio": [*cls.clients["python"], "asyncio"], "c": [program("default_grid")]}
        if reason := network.enter():
            raise unittest.SkipTest(reason)

    def setUp(self):
        self.directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))

    def run_program(self, command, **env):
        return subprocess.run(
            command,
            cwd=self.directory,
            env={**environment(""), **NO_CONFIGURATION, **env},
            capture_output=True,
            text=True,
            timeout=2 * PATIENCE_S,
            check=False,
        )

    def mcomp(self, *arguments, **env):
        return self.run_program([program("mcomp"), "--timeout", PATIENCE, *arguments], **env)

    def check_failure(self, kind, pattern, **env):
        for name, command in self.clients.items():
            with self.subTest(name, pattern=pattern):
                self.assertRegex(self.run_program(command, **env).stdout, f"^({kind}): .*{pattern}")
        done = self.mcomp("read", "1MiB", "5", **env)
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, pattern)

    def test_clients_find_the_grid(self):
        with start_default_grid():
            for name, command in self.clients.items():
                self.assertEqual(self.run_program(command).stdout, "hello\n", name)
            self.assertEqual(self.mcomp("read", "1MiB", "5").stdout, "hello")
            self.assertEqual(self.mcomp("doctor").returncode, 0)

    def test_error_suggests_mcomp_dev(self):
        self.check_failure("missing", SUGGESTION)
        done = self.mcomp("snapshot", "now")
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, SUGGESTION)

    def test_refusal_explains_the_address(self):
        with start_default_grid(tls=True):
            self.check_failure("error", "default without a configuration", MCOMP_CA="", MCOMP_CERT="", MCOMP_KEY="")

    def test_unusable_file_is_never_skipped(self):
        path = self.directory / "mcomp.cfg"
        with start_default_grid():
            self.check_failure("missing", r"named\.cfg", MCOMP_CONFIG="named.cfg")
            path.write_text("nodes = {\n")
            self.check_failure("error", r"mcomp\.cfg:1")
            path.unlink()
            for target in ("dangling", "mcomp.cfg", "."):
                path.symlink_to(target)
                self.check_failure("missing|error", r"mcomp\.cfg")
                path.unlink()

    def test_servers_and_some_commands_need_a_file(self):
        with start_default_grid():
            for done in (
                self.run_program([program("mcompd")]),
                self.run_program([program("mcomp-snapd")]),
                self.mcomp("config", "check"),
                self.mcomp("cert", "list"),
            ):
                self.assertEqual(done.returncode, 1, done.args)
                self.assertIn("--config or MCOMP_CONFIG", done.stderr)

    @unittest.skipIf(nbd.missing(), nbd.missing())
    def test_nbdkit_plugin(self):
        self.assertRegex(self.run_program(["nbdkit", "-U", "-", nbd.PLUGIN, "--run", "true"]).stderr, SUGGESTION)
        with (
            start_default_grid(),
            nbd.Nbdkit(nbd.PLUGIN, environment=NO_CONFIGURATION) as nbdkit,
            nbd.Disk(nbdkit) as disk,
        ):
            self.assertEqual(disk.read(1 << 20, 5), b"hello")


if __name__ == "__main__":
    case.main()
