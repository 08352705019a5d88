#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A grid of 0.8 without TLS, on three hosts, is upgraded by the steps of the changelog while programs of 0.8 use it."""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from running_programs import COMMIT, LANGUAGES, RunningPrograms

from lib import case, network, releases
from lib.grid import SHARED_MEMORY, Daemon, program, random_digits
from lib.requirements import has_libraft
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

MACHINES = (0, 1, 2)
KEY = "trusted_network"


class Machine:
    """A host with its own network and mcomp.cfg, on which `mcomp run` starts the processes."""

    def __init__(self, directory: Path, launcher: list[str], config: str) -> None:
        directory.mkdir()
        self.directory, self.launcher = directory, launcher
        self.config, self.old_config = directory / "mcomp.cfg", directory / "old.cfg"
        self.config.write_text(config)
        self.old_config.write_text(config)
        self.installed = releases.command_line(COMMIT)
        self.services: list[Daemon] = []

    def start(self) -> None:
        launcher = [*self.launcher, "sh", "-c", 'shift; exec "$0" "$@"', self.installed]
        log, notify = f"{self.directory}/log", f"{self.directory}/notify"
        self.services.append(Daemon("mcomp", ["--config", str(self.config), "run"], log, notify, launcher=launcher))

    def stop(self) -> None:
        service = self.services[-1]
        service.kill(signal.SIGTERM)
        service.wait()
        if faults := service.faults():
            raise AssertionError("\n".join(faults))

    def close(self) -> None:
        for service in self.services:
            service.dispose()

    def run(self, path: str, *arguments: str, config: Path | None = None) -> subprocess.CompletedProcess[str]:
        command = [*self.launcher, path, "--config", config or self.config, *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=2 * PATIENCE_S, check=False)

    def mcomp(self, *arguments: str) -> str:
        done = self.run(self.installed, "--timeout", PATIENCE, *arguments)
        if done.returncode:
            raise AssertionError(f"mcomp {arguments} exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout

    def add_key(self) -> None:
        self.config.write_text(f"{self.old_config.read_text()}{KEY} = true\n")

    def list_causes(self) -> list[str]:
        """Returns the kinds of the problems in the health."""
        machines = self.run(self.installed, "--timeout", PATIENCE, "--json", "machine", "list").stdout
        return [cause["kind"] for cause in json.loads(machines)["health"]["causes"]]


class UpgradeSteps(unittest.TestCase):
    def install(self, durability: str, defaults: bool, languages: tuple[str, ...] = LANGUAGES) -> None:
        """Starts a grid from the old `mcomp init`."""
        self.has_copies = durability.startswith("two-copies")
        if self.has_copies and not has_libraft(program("mcompd")):
            self.skipTest("two copies need libraft 0.22, which this build lacks")
        releases.server(COMMIT)
        releases.snapshot_process(COMMIT)
        top = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-upgrade-", dir="/var/tmp")))
        self.programs = RunningPrograms(self, top, languages)
        hosts = network.Network(len(MACHINES))
        self.addCleanup(hosts.close)
        self.config, name = top / "mcomp.cfg", f"test-{random_digits()}"
        self.addCleanup(lambda: [os.unlink(path) for path in Path(SHARED_MEMORY).glob(f"mcomp.{name}.*")])
        options = ["--durability", durability, "--size", "32MiB", "--name", name, "-o", self.config]
        init = [releases.command_line(COMMIT), "init", *options, *map(hosts.host, MACHINES)]
        subprocess.run(init, stdout=subprocess.DEVNULL, check=True)
        text, count = re.subn(r"(?m)^defaults .*", r"\g<0>" if defaults else "", self.config.read_text())
        self.assertEqual(count, 1)
        self.config.write_text(text)
        self.machines = [Machine(top / str(i), hosts.launcher(i), text) for i in MACHINES]
        for machine in self.machines:
            self.addCleanup(machine.close)
            machine.start()
        self.wait_for_grid(self.machines[0])

    def wait_for_grid(self, machine: Machine) -> None:
        machine.mcomp(*(("copies", "--wait", PATIENCE) if self.has_copies else ("status",)))

    def upgrade(self, node: int) -> None:
        """Follows the steps, and checks on the way that each new program refuses the old file."""
        machine = self.machines[node]
        self.assert_refuses_old_file(machine, "mcomp", "config", "check")
        machine.add_key()
        machine.installed = program("mcomp")
        machine.mcomp("config", "check")
        machine.stop()
        for name in "mcompd", "mcomp-snapd":
            self.assert_refuses_old_file(machine, name, "--node", str(node))
        machine.start()
        self.wait_for_grid(machine)

    def assert_refuses_old_file(self, machine: Machine, name: str, *arguments: str) -> None:
        done = machine.run(program(name), *arguments, config=machine.old_config)
        self.assertNotEqual(done.returncode, 0, name)
        self.assertIn(KEY, done.stderr, name)

    def assert_configurations_agree(self) -> None:
        """Asks all machines for the health, and the upgraded ones for a diagnosis, as docs/run/upgrade.md says. The old
        doctor takes a new server's hash of a file with `defaults` for that of another file."""
        for machine in self.machines:
            with self.subTest(machine.installed):
                self.assertFalse({"rights_differ", "config_file"} & set(machine.list_causes()))
                if machine.installed != program("mcomp"):
                    continue
                findings = json.loads(machine.run(machine.installed, "--timeout", PATIENCE, "--json", "doctor").stdout)
                findings = [one for one in findings if one["check"] == "configuration"]
                self.assertIn({one["state"] for one in findings}, [{"ok"}, {"hint"}], findings)  # hint: not compared

    def check_upgrade(self) -> None:
        with self.programs.run(self.config):
            for node in MACHINES:
                self.upgrade(node)
                self.programs.wait_for_calls()
                self.assert_configurations_agree()
        with self.programs.run(self.machines[0].config):  # old programs also start with a file that has the key
            pass
        self.programs.assert_data(self.config)

    def test_short(self) -> None:
        self.install("two-copies-journal", defaults=False, languages=("python", "c"))
        self.check_upgrade()

    def test_long_two_copies_with_defaults(self) -> None:
        self.install("two-copies-journal", defaults=True)
        self.check_upgrade()

    def test_long_two_copies_without_defaults(self) -> None:
        self.install("two-copies", defaults=False)
        self.check_upgrade()

    def test_long_one_copy_with_defaults(self) -> None:
        self.install("snapshots", defaults=True)
        self.check_upgrade()

    def test_long_one_copy_without_defaults(self) -> None:
        self.install("journal-always", defaults=False)
        self.check_upgrade()

    def test_long_old_servers_keep_serving_if_the_key_is_added_early(self) -> None:
        self.install("two-copies-journal", defaults=True, languages=("python",))
        early, other = self.machines[:2]
        with self.programs.run(self.config):
            early.add_key()
            wait_until(lambda: "config_file" in other.list_causes(), what="the report of the unknown key")
            early.services[-1].kill(signal.SIGHUP)
            self.programs.wait_for_calls()
            self.upgrade(0)
            self.assert_configurations_agree()
        self.programs.assert_data(self.config)


if __name__ == "__main__":
    if reason := network.enter():
        print(f"skipped: {reason}")
        sys.exit(case.EXIT_SKIPPED)
    case.main()
