#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp machine add, replace and remove: their plans and files, and grids changed by the printed commands alone."""

import concurrent.futures
import contextlib
import json
import os
import pathlib
import random
import re
import shutil
import socket
import subprocess
import tempfile
import threading
import unittest
from collections.abc import Iterator
from unittest import mock

from cli import RUN_S, environment, run
from lib import case, network
from lib.grid import random_digits
from lib.hosts import Hosts, check_support
from lib.python_client import mcomp
from lib.snapshots import assert_in_time, repeat_if_late
from lib.waiting import PATIENCE, PATIENCE_S, wait_until

NO_NETWORK = network.enter()  # the files have fixed addresses
A, B, C, D, E, F = (f"10.74.0.{i}" for i in range(1, 7))
OFFLINE = ("--force", "--timeout", "1ms")


def find_commands(output: str) -> list[str]:
    return re.findall(r"^     ((?:mcomp|scp|ssh|until) .*|MCOMP_CERT=.*)$", output, re.M)


@unittest.skipIf(NO_NETWORK, NO_NETWORK)
class ChangeCase(unittest.TestCase):
    def setUp(self) -> None:
        # journals refuse a tmpfs
        self.top = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-", dir="/var/tmp")))
        self.config = self.top / "my lab/mcomp.cfg"
        self.config.parent.mkdir()
        self.name = f"change-test-{random_digits()}"
        self.enterContext(mock.patch.dict(os.environ, XDG_CONFIG_HOME=str(self.top)))

    def mcomp(self, *arguments: object, status: int = 0) -> str:
        done = run(*arguments, cwd=self.top, env={"MCOMP_CONFIG": "my lab/mcomp.cfg"})
        self.assertEqual(done.returncode, status, done.stdout + done.stderr)
        return str(done.stderr if status else done.stdout)

    def init(self, durability: str, *hosts: str, tls: bool = False) -> str:
        target = ("--production", "my lab") if tls else ("--trusted-network", "--output", self.config)
        return self.mcomp(
            "init", "--force", *target, "--name", self.name, "--size", "8MiB", "--durability", durability, *hosts
        )

    def read_files(self) -> dict[pathlib.Path, bytes]:
        """Omits the directories that a running grid writes."""
        top = self.config.parent
        paths = (path for path in top.rglob("*") if path.relative_to(top).parts[0] not in ("state", "snapshots"))
        return {path: path.read_bytes() for path in paths if path.is_file()}

    def assert_refused(self, text: str, *arguments: str, status: int = 1) -> None:
        before = self.read_files()
        self.assertIn(text, self.mcomp("machine", *arguments, status=status))
        self.assertEqual(self.read_files(), before)

    def list_hosts(self) -> list[str]:
        """Returns the host of each server, in the order of the file."""
        return re.findall(r' (?:second_)?address = "(.*?):', self.config.read_text())


class Files(ChangeCase):
    def test_only_the_addresses_change(self) -> None:
        lines = [
            f'\ufeffgrid = g segment_size = 1MiB nodes = 2 # node 1 {{ address = "{B}:1" }}',
            'node "1" { address /* } */ =',
            "  VALUE } // größer",
            f"node 0{{address={A}:1}} /* a",
            "b */ # the last",
        ]
        for end, value in ("\n", f"{B}:1"), ("\r\n", f"'{B}:1'"), ("\r", f'"{B}:1"'):
            text = end.join(lines)
            self.config.write_bytes(text.replace("VALUE", value).encode())
            self.mcomp("machine", "replace", B, C, *OFFLINE)
            self.mcomp("machine", "add", "[fd00::1]:9", "--timeout", "1ms")
            expected = text.replace("VALUE", f'"{C}:1"') + end + 'added_node 2 { address = "[fd00::1]:9" }'
            self.assertRegex(
                self.config.read_bytes().decode(), rf"\A{re.escape(expected)}{end}# Last change .*: 2-\d+{end}\Z"
            )

    def test_refusals_and_dry_runs_change_nothing(self) -> None:
        self.init("journal-1s", A, B, C, D)
        self.assert_refused("only copy", "remove", A, *OFFLINE)
        self.init("two-copies", A, B, C, tls=True)
        self.assert_refused("three machines must remain", "remove", A, *OFFLINE)
        self.assert_refused(f"one of {A}, {B}, {C}", "remove", D)
        self.assert_refused("--new-node", "add", D, D)
        self.assert_refused("already in the grid", "replace", A, B)
        self.assert_refused("cannot reach", "add", "localhost")
        self.assert_refused("cannot check", "replace", A, D, "--timeout", "1ms", status=4)
        self.assert_refused("3 servers instead of 2", "add", D, "--dry-run", *OFFLINE, status=0)
        (self.config.parent / "tls/ca.key").unlink()
        self.assert_refused("--no-certificates", "add", D)
        self.assertIn("Issue a new key", self.mcomp("machine", "add", D, "--no-certificates", *OFFLINE))

    def test_cancelling_restores_file_directories_and_hosts(self) -> None:
        self.init("two-copies", A, B, C, tls=True)
        text = self.config.read_text()
        for change in ("replace", B, D), ("add", D):
            self.mcomp("machine", *change, *OFFLINE)
            self.assert_refused("--force", "cancel", "--timeout", "1ms", status=4)
            self.assertIn("file", json.loads(self.mcomp("--json", "machine", "cancel", *OFFLINE)))
            files = {path.parent.name: path.read_text() for path in self.config.parent.rglob("mcomp.cfg")}
            self.assertEqual(files, dict.fromkeys(["my lab", A, B, C], text))
            shown = "".join(self.mcomp("--json", "cert", "show", path) for path in self.top.rglob("node-*.crt"))
            self.assertEqual((B in shown, D in shown), (True, False))
        self.assert_refused("no change to cancel", "cancel")

    def test_cancelling_loses_no_later_edit(self) -> None:
        self.init("two-copies", A, B, C, tls=True)
        before = self.config.with_suffix(".cfg.before")
        for old, new in ("keep = ", "keep = 1"), ('user "app"', 'user "new" { read = all } user "app"'):
            self.mcomp("machine", "add", D, *OFFLINE)
            self.config.write_text(self.config.read_text().replace(old, new))
            self.assert_refused("later edits", "cancel", *OFFLINE)
            before.write_text(before.read_text().replace(old, new))
            self.mcomp("machine", "cancel", *OFFLINE)
            self.assertIn(new, self.config.read_text())

    def test_an_old_file_undoes_no_revocation(self) -> None:
        self.init("two-copies", A, B, C, tls=True)
        self.mcomp("machine", "replace", B, D, *OFFLINE)
        text = self.config.read_text()
        self.mcomp("machine", "revoke", *OFFLINE)
        self.assert_refused("lacks the revocation", "cancel", *OFFLINE)
        self.config.write_text(text)
        self.assert_refused("lacks the revocation", "add", E)

    def test_every_plan_survives_the_loss_of_a_machine(self) -> None:
        for seed in range(case.scale(40, 4)):
            chance, nodes = random.Random(seed), 3 + seed % 4
            council = 3 if nodes < 5 else 5
            self.init("two-copies", *(A, B, C, D, E, F)[:nodes])
            for step in range(8):
                before = self.list_hosts()
                if len(set(before)) > 3 and chance.random() < 0.6:
                    host = chance.choice(before)
                    if "two rounds" in self.mcomp("machine", "remove", host, *OFFLINE):
                        self.mcomp("machine", "remove", host, *OFFLINE)
                else:
                    host = f"10.74.1.{step}"
                    self.mcomp("machine", "add", host, *OFFLINE)
                after = self.list_hosts()
                self.assertEqual(set(after), set(before) ^ {host})
                self.assertEqual(len(after), max(len(before), 2 * len(set(after))))
                self.assertTrue(all(map(str.__ne__, after[::2], after[1::2])), after)
                self.assertLessEqual(max(map(after[: 2 * council : 2].count, after)), council // 2, after)

    def test_the_examples_run_and_print_json(self) -> None:
        self.init("two-copies", "10.0.0.1", "10.0.0.2", "10.0.0.3")
        for action, machines in ("add", 5), ("replace", 5), ("remove", 4), ("revoke", 5):
            examples = self.mcomp("machine", action, "--help").split("Examples:\n")[1].splitlines()
            *_, plan = (json.loads(self.mcomp("--json", *line.split()[1:], *OFFLINE)) for line in examples)
            self.assertEqual(len(plan["machines"]), machines)
            self.assertEqual(plan["machines"][0]["disk_bytes_str"], str(plan["machines"][0]["disk_bytes"]))
            self.assertTrue(plan["steps"][-1]["commands"])

    def test_outside_addresses_follow(self) -> None:
        self.init("two-copies", A, B, C)
        text = re.sub(
            r'(\w*address) = "10.74.0.(\d):(\d+)"', r'\g<0> outside_\1 = "10.75.0.\2:1\3"', self.config.read_text()
        )
        self.config.write_text(text)
        self.assert_refused("--outside", "add", D)
        self.mcomp("machine", "add", D, "--outside", "10.75.0.4", *OFFLINE)
        self.mcomp("machine", "remove", B, *OFFLINE)
        inside, outside = (
            sorted(re.findall(pattern, self.config.read_text()))
            for pattern in (r"10.74.0.(\d):(\d+)", r"10.75.0.(\d):1(\d+)")
        )
        self.assertEqual(inside, outside)

    def test_all_certificates_of_a_departed_key_are_revoked(self) -> None:
        def show(node: int) -> str:
            return self.mcomp("--json", "cert", "show", f"my lab/tls/node-{node}.crt")

        self.init("two-copies", A, B, C, tls=True)
        serials = {json.loads(show(node))["serial"] for node in (0, 1)}
        self.mcomp("cert", "node", 0, "--replace", "--name", "grid.example")
        serials.add(json.loads(show(0))["serial"])
        self.mcomp("cert", "renew", "--all")
        serials |= {json.loads(show(node))["serial"] for node in (0, 1)}
        self.mcomp("machine", "replace", B, D, *OFFLINE)
        self.assertEqual([name in show(0) for name in (A, B, D, "grid.example")], [True, False, True, True])
        self.assertEqual({path.name for path in self.config.parent.glob("machines/*")}, {A, C, D})
        self.assertNotIn("revoked", self.config.read_text())
        self.mcomp("machine", "revoke", *OFFLINE)
        (revoked,) = re.findall(r'revoked = "(.*)"', (self.config.parent / "machines" / D / "mcomp.cfg").read_text())
        self.assertEqual(set(revoked.split(",")), serials)


class RunningCase(ChangeCase):
    def setUp(self) -> None:
        super().setUp()
        self.hosts = Hosts(self.top)
        self.addCleanup(self.hosts.cut_power)

    def shell(self, line: str) -> None:
        options = {"cwd": self.top, "env": environment(**self.hosts.variables)}
        if line.endswith("&"):
            process = subprocess.Popen(["sh", "-c", f"exec {line[:-1]} 2>/dev/null"], **options)
            self.addCleanup(self.enterContext(process).kill)
            return
        line = re.sub(r"\b(1h|5min)\b", PATIENCE, line)
        if "--timeout" not in line and "--wait" not in line:
            line = line.replace("mcomp --config", f"mcomp --timeout {PATIENCE} --config")
        takes_snapshot = line.endswith("snapshot now")

        def attempt() -> None:
            done = subprocess.run(
                ["sh", "-c", line], capture_output=True, text=True, timeout=RUN_S, check=False, **options
            )
            if done.returncode and takes_snapshot:
                assert_in_time(done.stderr)
            if done.returncode:
                self.fail(f"{line}\n{done.stdout}{done.stderr}{self.hosts.read_logs(25)}")

        if takes_snapshot:
            repeat_if_late(attempt)
        else:
            attempt()

    def follow(self, output: str) -> None:
        for line in find_commands(output):
            self.shell(line)

    def plan(self, *arguments: str, expected: str = "Wrote", timeout: str = PATIENCE) -> str:
        """Repeats a change that is refused, since a slow process can drop out of sync at any time."""

        def attempt() -> str:
            done = run("machine", *arguments, "--timeout", timeout, config=self.config)
            output: str = done.stdout + done.stderr
            self.assertTrue(done.returncode > 0 or expected in output, output)
            return output if expected in output else ""

        return str(wait_until(attempt, what=repr(expected)))

    def plan_while_down(self, expected: str, *arguments: str) -> str:
        """The command waits out its timeout for a dead process."""
        return self.plan(*arguments, expected=expected, timeout="2s")

    def wait_for_copies(self) -> None:
        self.shell("mcomp -c 'my lab/mcomp.cfg' copies --wait 1h")

    @contextlib.contextmanager
    def counting(self) -> Iterator[None]:
        """Increments counters on all initial nodes meanwhile. No call may fail, get lost or count twice."""
        done = threading.Event()
        self.count = 0

        def count() -> None:
            is_last = False
            while not is_last:
                is_last = done.wait(0.02)
                for counter in counters:
                    self.assertEqual(counter.add("n", 1), self.count + 1)
                self.count += 1

        client = self.config.with_name("client.cfg")  # keeps the initial addresses
        client.write_text(self.config.read_text())
        with mcomp.Grid(str(client), timeout=PATIENCE_S) as grid, concurrent.futures.ThreadPoolExecutor() as pool:
            for node in range(3):
                self.mcomp("--timeout", PATIENCE, "region", "create", f"dict/c{node}", "1MiB", "--node", node)
            counters = [grid.dict(f"c{node}") for node in range(3)]
            self.counter = pool.submit(count)
            try:
                yield
            finally:
                done.set()
            self.counter.result()

    def wait_for_progress(self) -> None:
        goal = self.count + 2
        wait_until(lambda: self.count >= goal or (self.counter.done() and self.counter.result()), what="counting")


class OneComputer(RunningCase):
    def change_trial_grid(self, *options: str) -> None:
        self.addCleanup(lambda: [path.unlink() for path in pathlib.Path("/dev/shm").glob(f"mcomp.{self.name}.*")])
        self.init("two-copies", "127.0.0.1", "127.0.0.2", "127.0.0.3")
        for option in options:
            self.shell(f"mcomp -c 'my lab/mcomp.cfg' run {option} &")
        self.wait_for_copies()
        with self.counting():
            stale = self.config.read_text()
            # The node stays pending only in a copy, since a supervisor starts it as soon as its own file lists it.
            other = self.config.with_name("other.cfg")
            other.write_text(stale)
            self.mcomp("machine", "add", "127.0.0.4", "-c", other, "--timeout", PATIENCE)
            self.assertRegex(run("machine", "list", config=other).stdout, r"127\.0\.0\.4 +joining")
            self.assert_refused("has not joined", "remove", "127.0.0.4", "-c", str(other))
            steps = self.plan("add", "127.0.0.4")
            self.assert_refused("finish the steps", "add", "127.0.0.4")
            self.follow(steps)
            self.assert_refused("have begun", "cancel", "--timeout", PATIENCE)
            resized = re.sub(r"(?m)^segment_size.*", "segment_size = 16MiB", self.config.read_text())
            for text, error in (stale, "is outdated"), (resized, "differs from the running grid"):
                other.write_text(text)
                self.assert_refused(error, "add", "127.0.0.5", "--force", "-c", str(other), "--timeout", PATIENCE)
            self.follow(self.plan("remove", "127.0.0.2"))
        self.assertNotIn("127.0.0.2", self.list_hosts())

    @case.only_in_full_runs
    def test_steps_for_two_dead_machines(self) -> None:
        self.addCleanup(lambda: [path.unlink() for path in pathlib.Path("/dev/shm").glob(f"mcomp.{self.name}.*")])
        self.init("two-copies", "127.0.0.1", "127.0.0.2", "127.0.0.3")
        for i in 1, 2, 3:
            self.shell(f"mcomp -c 'my lab/mcomp.cfg' run --host 127.0.0.{i} &")
        self.wait_for_copies()
        for i in 2, 3:
            self.mcomp("run", "--host", f"127.0.0.{i}", "--signal", "stop")
        done = run("machine", "replace", "127.0.0.2", "127.0.0.4", "--force", "--timeout", "5s", config=self.config)
        self.assertIn("127.0.0.3 does not respond: skip its commands", done.stderr)
        self.assertIn("or the council has no majority", done.stdout)

    def test_one_supervisor(self) -> None:
        self.change_trial_grid("")

    @case.only_in_full_runs
    def test_a_supervisor_for_each_host(self) -> None:
        self.change_trial_grid(*(f"--host 127.0.0.{i}" for i in (1, 2, 3)))


class Services(RunningCase):
    def start(self, durability: str, *hosts: str) -> None:
        if reason := check_support():
            self.skipTest(reason)
        for host in A, B, C, D, E, F:
            self.hosts.boot(host)
        steps = self.init(durability, *hosts, tls=True)
        self.config.write_text(self.config.read_text().replace("keep = 2", "keep = 100"))
        self.mcomp("init", "--production", "my lab")
        self.follow(steps)

    def take_snapshots(self) -> set[str]:
        for _ in range(2):
            self.shell("until mcomp --config 'my lab/mcomp.cfg' snapshot now; do :; done")
        return {path.name for path in self.hosts.top.glob("*/lib/mcomp/snapshots/*Z.mc[sd]???")}

    def assert_two_copies(self, names: set[str]) -> None:
        self.assertTrue(names)
        for name in names:
            paths = [self.hosts.top / host / "lib/mcomp/snapshots" / name for host in set(self.list_hosts())]
            self.assertGreaterEqual(sum(path.exists() for path in paths), 2, name)

    def assert_other_rights_are_refused(self) -> None:
        """Neither a change nor a reinstalled machine has earlier files that would show a removed user."""
        shutil.copytree(self.config.parent, self.top / "stale")
        for path in (self.top / "stale").rglob("mcomp.cfg"):
            path.write_text(path.read_text() + 'user "removed" { read = all }\n')
        self.assert_refused("other users", "replace", B, E, "-c", "stale/mcomp.cfg", "--timeout", PATIENCE)
        self.assertIn("other users", self.try_setup("stale"))

    def try_setup(self, directory: str) -> str:
        """Runs mcomp-setup with B's files on a spare machine, and returns its output."""
        return self.hosts.ssh(F, f"MCOMP_HOST={B} mcomp-setup {self.top}/{directory}/machines/{B} 2>&1 || :")

    def assert_old_directories_are_refused(self) -> None:
        self.assertIn("revocation of the certificate", self.try_setup("first"))
        node = f"{self.top}/first/tls/node-0"
        revoked = {"MCOMP_CERT": f"{node}.crt", "MCOMP_KEY": f"{node}.key"}
        done = run("--timeout", PATIENCE, "read", "1GiB", 1, config=self.config, env=revoked)
        self.assertIn("was revoked", done.stderr)
        stale = self.top / "stale/machines" / B
        text = self.config.read_text()
        (stale / "mcomp.cfg").write_text(text.replace(f"{C}:", f"{E}:"))
        self.assertIn("other addresses", self.try_setup("stale"))
        (stale / "mcomp.cfg").write_text(text + 'user "removed" { read = all }\n')
        shutil.copytree(stale, self.hosts.top / F / "etc/mcomp")  # as on a former member
        self.assertIn("other users", self.try_setup("stale"))
        (stale / "mcomp.cfg").write_text(re.sub(r"(?m)^segment_size.*", "segment_size = 16MiB", text))
        self.assertIn("segment_size", self.try_setup("stale"))

    def assert_no_old_copies(self) -> None:
        for host in self.hosts.running:
            segments = re.findall(r"\.\d+(?:\.second)?$", self.hosts.ssh(host, "ls /dev/shm"), re.M)
            self.assertEqual(len(segments), self.list_hosts().count(host), host)

    def lose_each_machine(self) -> None:
        for host in sorted(set(self.list_hosts())):
            self.hosts.cut_power(host)
            self.wait_for_progress()
            self.shell("mcomp -c 'my lab/mcomp.cfg' status --timeout 1h")
            self.hosts.boot(host)
            self.wait_for_copies()

    def follow_with_power_cut(self, output: str, installed: int) -> None:
        """Cuts the power of all hosts once that many have the new files, and then starts over."""
        for line in find_commands(output):
            self.shell(line)
            installed -= "mcomp-setup" in line
            if not installed:
                break
        hosts = list(self.hosts.running)
        self.hosts.cut_power()
        for host in hosts:
            self.hosts.boot(host)
        self.follow(self.config.with_suffix(".cfg.steps").read_text())

    def test_a_machine_leaves_and_returns(self) -> None:
        self.start("two-copies", A, B, C, D)
        with self.counting():
            snapshots = self.take_snapshots()
            shutil.copytree(self.config.parent, self.top / "first")
            steps = self.plan("remove", A)
            self.assert_refused("locked out", "revoke")
            self.plan_while_down("finish the previous change", "replace", B, E)
            self.follow(steps)
            self.assert_two_copies(snapshots)
            steps = self.plan("add", A)
            self.follow(steps)
            targets = re.findall(r"([\d.]+):(\d+)", steps.partition("Prometheus's targets")[2])
            self.assertEqual(len(targets), 8)
            for host, port in targets:
                socket.create_connection((host, int(port))).close()
            self.assertEqual(sorted(self.list_hosts()), [A, A, B, B, C, C, D, D])
            self.assert_no_old_copies()
        self.assert_other_rights_are_refused()
        self.assert_old_directories_are_refused()
        self.assertIn("machine check --can-stop", find_commands(self.plan("replace", B, E))[0])
        self.hosts.cut_power(C)
        self.mcomp("machine", "check", "--can-stop", status=1)
        self.plan_while_down("Restored", "cancel")
        self.plan_while_down("only current copy", "replace", B, E)

    @case.only_in_full_runs
    def test_replacing_all_machines_keeps_the_snapshots_and_names_the_lost_past(self) -> None:
        self.start("two-copies-journal", A, B, C)
        with self.counting():
            snapshots = self.take_snapshots()
            for old, new in (A, D), (B, E), (C, F):
                steps = self.plan("replace", old, new)
                self.assertTrue(old == A or "loses the past from 2" in steps, steps)
                self.follow(steps)
                self.assert_two_copies(snapshots)

    @case.only_in_full_runs
    def test_a_removal_in_two_rounds_and_a_replacement_in_place(self) -> None:
        self.start("two-copies", A, B, C, D)
        with self.counting():
            self.follow(self.plan("remove", C))
            self.follow(self.config.with_suffix(".cfg.steps").read_text())
            self.assertNotIn(C, self.list_hosts())
            wait_until(
                lambda: not re.search("second +primary", run("copies", config=self.config).stdout), what="failback"
            )
            self.shell("mcomp --config 'my lab/mcomp.cfg' snapshot now")  # the leader must not use cached addresses
            self.hosts.destroy(B)
            self.hosts.boot(B)
            self.wait_for_progress()
            self.follow(self.plan_while_down("stays off", "replace", B, B))
            self.follow(self.plan("replace", A, C))
            self.lose_each_machine()

    @case.only_in_full_runs
    def test_a_single_copy_moves_with_its_files(self) -> None:
        self.start("snapshots", A, B)
        self.mcomp("--timeout", PATIENCE, "write", "8MiB", "--text", "kept")
        self.follow(self.plan("replace", B, C))
        self.follow(self.plan("add", D))
        self.assertEqual(self.mcomp("--timeout", PATIENCE, "read", "8MiB", 4), "kept")
        self.assertIn("3 of 3 nodes up", self.mcomp("--timeout", PATIENCE, "status"))
        self.hosts.destroy(C)
        self.plan_while_down("only current copy", "replace", C, E)

    @case.only_in_full_runs
    def test_from_three_machines_to_five_and_back(self) -> None:
        self.start("two-copies-journal", A, B, C)
        with self.counting():
            for change in ("add", D), ("add", E), ("replace", B, F), ("remove", A), ("remove", E):
                if B in change:
                    self.hosts.destroy(B)
                    self.wait_for_progress()
                self.follow(self.plan_while_down("stays off", *change) if B in change else self.plan(*change))
                self.assert_no_old_copies()
                self.lose_each_machine()
        self.assertEqual(set(self.list_hosts()), {C, D, F})
        self.mcomp("--timeout", PATIENCE, "doctor")

    @case.only_in_full_runs
    def test_power_cuts_in_the_middle(self) -> None:
        self.start("two-copies-journal", A, B, C)
        with self.counting():
            self.follow_with_power_cut(self.plan("add", D), 4)
            self.hosts.destroy(B)
            self.wait_for_progress()
            self.follow_with_power_cut(self.plan_while_down("stays off", "replace", B, E), 2)
            self.follow_with_power_cut(self.plan("remove", A), 2)
            self.follow_with_power_cut(self.plan("add", A), 1)
            self.follow_with_power_cut(self.plan("replace", C, F), 6)  # during the revocation
            self.lose_each_machine()


if __name__ == "__main__":
    case.main()
