#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp config check, and how other commands read the configuration."""

import json
import os
import re
import shutil
import tempfile
import unittest

from cli import run
from lib import case
from lib.grid import Grid

GOOD = 'grid = g\nsegment_size = 1MiB\nnodes = 1\nnode 0 { address = "a:1" } trusted_network = true\n'


class Check(unittest.TestCase):
    def setUp(self):
        self.folder = tempfile.mkdtemp(prefix="mcomp-test-")
        self.addCleanup(shutil.rmtree, self.folder)

    def write(self, text, name="mcomp.cfg"):
        path = os.path.join(self.folder, name)
        with open(path, "w", encoding="utf-8") as file:
            file.write(text)
        return path

    def test_json_has_every_setting_of_the_text_output(self):
        path = self.write(
            GOOD + "snapshot { compression = zstd takeover = 90s } oplog { reads = on } server { inline_max = 512 }"
        )
        settings = json.loads(run("--json", "config", "check", path).stdout)
        text = run("config", "check", path).stdout
        self.assertRegex(text, r"(?m)^server\.inline_max +512 B$")
        names = re.findall(r"(?m)^([a-z_]+(?:\.[a-z_]+)?) {2}", text.split("\n\n")[0])
        self.assertIn("snapshot.preserve_limit", names)
        for name in names:
            section, _, key = name.rpartition(".")
            inside = settings[section] if section else settings
            self.assertTrue({key, key + "_ns"} & inside.keys(), name)
        self.assertEqual(
            (settings["snapshot"]["compression"], settings["snapshot"]["takeover_ns"], settings["oplog"]["reads"]),
            ("zstd", 90 * 10**9, True),
        )

    def test_retired_settings_have_no_effect(self):
        plain = run("config", "check", self.write(GOOD)).stdout
        for line in 'defaults = "0.8"', "strict_names = false", "large_values = true", 'migration = "compatible"':
            done = run("config", "check", self.write(f"{GOOD}\n{line}"))
            self.assertEqual((done.returncode, done.stdout), (0, plain))
            self.assertRegex(done.stderr, f"warning: {line.split()[0]} .*has no effect")

    def test_warnings(self):
        path = self.write(GOOD.replace('"a:1"', '"10.0.0.4:1" snapshot_address = "10.0.0.1:2"'))
        done = run("config", "check", path)
        self.assertEqual(done.returncode, 0)
        self.assertIn("warning: node 0 has address = 10.0.0.4:1 and snapshot_address = 10.0.0.1:2", done.stderr)
        (warning,) = json.loads(run("--json", "config", "check", path).stdout)["warnings"]
        self.assertIn(warning, done.stderr)
        self.assertEqual(json.loads(run("--json", "config", "check", self.write(GOOD)).stdout)["warnings"], [])

    def test_error_lists_the_searched_locations(self):
        if os.path.exists("/etc/mcomp/mcomp.cfg"):
            self.skipTest("there is an /etc/mcomp/mcomp.cfg")
        for command in (("config", "check"), ("cert", "list")):
            done = run(*command, cwd=self.folder, env={"MCOMP_CONFIG": None})
            self.assertRegex(done.stderr, r"\$MCOMP_CONFIG.* \./mcomp\.cfg and /etc/mcomp/mcomp\.cfg", command)


class OnAGrid(unittest.TestCase):
    def test_invalid_server_settings_do_not_affect_commands(self):
        with Grid() as grid:
            path = grid.path("other.cfg")
            with open(grid.config, encoding="utf-8") as file:
                text = file.read()
            with open(path, "w", encoding="utf-8") as file:
                file.write(text + '\nnew = 1 oplog { reads = maybe colour = red } user "ana b" { read = all }\n')
            self.assertEqual(run("status", config=path).returncode, 0)
            self.assertEqual(run("config", "check", config=path).returncode, 1)
            done = run("doctor", config=path)
            self.assertRegex(done.stdout, r"(?m)^BAD +configuration +no server would start with this: .*user")

    def test_path_that_only_version_0_1_accepted(self):
        """With such a path, servers still start and log the path that they use. `config check` rejects it, so that it
        gets corrected."""
        with Grid(snapd=True, snapshot='interval = 0 directory = "~/snapshots"') as grid:
            for daemon in (grid.servers[0], grid.snapds[0]):
                self.assertIn("snapshot.directory is " + grid.path("~/snapshots"), daemon.log())
            os.mkdir(grid.path("~"))
            grid.mcomp("snapshot", "now")
            self.assertEqual(len(os.listdir(grid.path("~/snapshots"))), 1)
            self.assertEqual(len(json.loads(grid.mcomp("--json", "snapshot", "list").stdout)), 1)
            done = run("config", "check", config=grid.config)
            self.assertEqual(done.returncode, 1)
            self.assertIn('snapshot.directory = "~/snapshots" is not replaced by a home folder', done.stderr)

    def test_a_fifo_without_a_writer(self):
        with tempfile.TemporaryDirectory() as directory:
            os.mkfifo(fifo := f"{directory}/mcomp.cfg")
            self.assertIn("is a FIFO", run("status", config=fifo).stderr)

    def test_from_a_pipe(self):
        with Grid() as grid:
            with open(grid.config, "rb") as file:
                text = file.read()
            for command in ("status", "stats", "doctor"):
                done = run(command, config="/dev/stdin", stdin=text)
                self.assertIn(done.returncode, (0, 1) if command == "doctor" else (0,), done.stderr)
                self.assertNotIn("empty", done.stdout + done.stderr)

    def test_same_file_in_another_directory(self):
        with Grid() as grid:
            os.mkdir(grid.path("client"))
            copy = shutil.copy(grid.config, grid.path("client"))
            self.assertRegex(run("doctor", config=copy).stdout, r"(?m)^ok +configuration ")


if __name__ == "__main__":
    case.main()
