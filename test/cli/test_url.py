#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""How a command selects its grid: the precedence of options, MCOMP_URL and configuration files."""

import os
import unittest
from unittest import mock

from cli import run
from lib import case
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
