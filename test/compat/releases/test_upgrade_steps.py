#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A grid of the last release, on three hosts, is upgraded by the steps of docs/run/upgrade.md while that release's
programs use it. Its servers were killed in long changes before, so they hold redo records."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import unittest
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from running_programs import COMMIT, LANGUAGES, RunningPrograms

from lib import case, network, releases
from lib.grid import SHARED_MEMORY, Daemon, program, random_digits
from lib.pairs import segment_data
from lib.python_client import mcomp
from lib.redo_records import UPDATE, WRITE, list_valid_records, read_attach_count, read_server_pid, try_to_suspend
from lib.replicated import BACKUP, PRIMARY
from lib.requirements import has_libraft
from lib.waiting import PATIENCE, PATIENCE_S, wait_until
from lib.wire import Closed, Connection, Malformed

MACHINES = (0, 1, 2)
PREPARE_SCRIPT = Path(releases.TOP, "src/cli/run/prepare-upgrade.sh")
CHANGE_BYTES = 2 << 20  # fits into one request
WRITER = f"""
import itertools, sys, mcomp
grid = mcomp.Grid(sys.argv[1], timeout={PATIENCE_S})
for data in itertools.cycle([b"a" * {CHANGE_BYTES}, b"b" * {CHANGE_BYTES}]):
    grid.write(0, data)
"""
WRITER_ENVIRONMENT = {**os.environ, "PYTHONPATH": f"{releases.TOP}/clients/python"}


class Machine:
    """A host with its own network, shared memory and mcomp.cfg, on which `mcomp run` starts the processes."""

    def __init__(self, directory: Path, memory: Path, launcher: list[str], config: str) -> None:
        directory.mkdir()
        memory.mkdir()
        self.directory, self.memory, self.config = directory, memory, directory / "mcomp.cfg"
        mount = f'mount --bind "$0" {SHARED_MEMORY} && exec "$@"'
        self.launcher = [*launcher, "unshare", "--mount", "sh", "-c", mount, str(memory)]
        self.config.write_text(config)
        self.installed = releases.command_line(COMMIT)
        self.services: list[Daemon] = []

    def start(self) -> None:
        launcher = [*self.launcher, "sh", "-c", 'shift; exec "$0" "$@"', self.installed]
        log, notify = f"{self.directory}/log", f"{self.directory}/notify"
        self.services.append(Daemon("mcomp", ["--config", str(self.config), "run"], log, notify, launcher=launcher))

    def stop(self, number: signal.Signals = signal.SIGTERM) -> None:
        """With SIGKILL, the servers die with the service. Their memory stays."""
        service = self.services[-1]
        service.kill(number)
        service.wait()
        if faults := service.faults():
            raise AssertionError("\n".join(faults))

    def close(self) -> None:
        for service in self.services:
            service.dispose()
        shutil.rmtree(self.memory)

    def run(self, *command: str | Path, stdin: str = "") -> subprocess.CompletedProcess[str]:
        options = {"capture_output": True, "text": True, "timeout": 2 * PATIENCE_S}
        return subprocess.run([*self.launcher, *command], input=stdin, check=False, **options)

    def mcomp(self, *arguments: str) -> str:
        done = self.run(self.installed, "--config", self.config, "--timeout", PATIENCE, *arguments)
        if done.returncode:
            raise AssertionError(f"mcomp {arguments} exited with {done.returncode}: {done.stdout}{done.stderr}")
        return done.stdout


class Server:
    """The home process or the second process of a node."""

    def __init__(self, address: tuple[str, int], segment: Path) -> None:
        self.address, self.segment = address, segment

    def read_role(self) -> int | None:
        with contextlib.suppress(OSError, Closed, Malformed), Connection(self.address, hello=False, tls=False) as link:
            return link.call("status").get("node_status", {}).get("copy_role")
        return None

    def wait_for_role(self, *roles: int) -> None:
        wait_until(lambda: self.read_role() in roles, what=f"{self.segment.name} to have a role in {roles}")

    def restart(self, number: signal.Signals) -> None:
        """Sends a signal, and waits until `mcomp run` has replaced the process, and the new one is in sync."""
        pid = read_server_pid(self.segment)
        os.kill(pid, number)
        wait_until(lambda: read_server_pid(self.segment) != pid, what=f"a new server for {self.segment.name}")
        self.wait_for_role(BACKUP, PRIMARY)


@contextlib.contextmanager
def repeat(change: Callable[[], object]) -> Iterator[None]:
    """Makes a change again and again during the block. Each call must succeed."""
    is_done = threading.Event()

    def run() -> None:
        while not is_done.is_set():
            change()

    with ThreadPoolExecutor(1) as pool:
        changes = pool.submit(run)
        try:
            yield
        finally:
            is_done.set()
    changes.result()


class UpgradeTestCase(unittest.TestCase):
    def install(self, durability: str) -> None:
        """Starts a grid from the old `mcomp init`."""
        self.has_copies = durability.startswith("two-copies")
        if self.has_copies and not has_libraft(program("mcompd")):
            self.skipTest("two copies need libraft 0.22, which this build lacks")
        releases.server(COMMIT)
        releases.snapshot_process(COMMIT)
        self.top = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-upgrade-", dir="/var/tmp")))
        hosts = network.Network(len(MACHINES))
        self.addCleanup(hosts.close)
        self.config, name = self.top / "mcomp.cfg", f"test-{random_digits()}"
        options = ["--durability", durability, "--size", "32MiB", "--name", name, "--trusted-network"]
        init = [releases.command_line(COMMIT), "init", *options, "-o", self.config, *map(hosts.host, MACHINES)]
        subprocess.run(init, stdout=subprocess.DEVNULL, check=True)
        self.machines = []
        for i in MACHINES:
            memory = Path(SHARED_MEMORY, f"mcomp.{name}.machine-{i}")
            self.machines.append(Machine(self.top / str(i), memory, hosts.launcher(i), self.config.read_text()))
            self.addCleanup(self.machines[i].close)
            self.machines[i].start()
        self.attach_counts: dict[Path, int] = {}  # of the segments with an old record
        self.homes, self.seconds = [], []
        for node, other in zip(MACHINES, (1, 2, 0)):
            file = f"mcomp.{name}.{node}"
            self.homes.append(Server((hosts.host(node), 7100), self.machines[node].memory / file))
            self.seconds.append(Server((hosts.host(other), 7110), self.machines[other].memory / f"{file}.second"))
        self.wait_for_grid(self.machines[0])

    def wait_for_grid(self, machine: Machine) -> None:
        machine.mcomp(*(("copies", "--wait", PATIENCE) if self.has_copies else ("status",)))

    def connect(self, **options: object) -> mcomp.Grid:
        return self.enterContext(mcomp.Grid(self.config, timeout=PATIENCE_S, **options))

    def kill_second_in_change(self, node: int, kind: int, change: Callable[[], object]) -> None:
        """Kills a node's second process while it is the primary, and has a valid redo record. It resyncs, and then
        remains a backup that holds the record."""
        home, second = self.homes[node], self.seconds[node]

        def try_to_suspend_primary() -> bool:
            home.restart(signal.SIGTERM)  # the second process serves until the failback
            wait_until(lambda: try_to_suspend(second.segment, kind) or home.read_role() == PRIMARY, what="a change")
            role = wait_until(lambda: (role := home.read_role()) != BACKUP and role, what="a takeover")
            if role == PRIMARY and list_valid_records(second.segment):
                return True
            os.kill(read_server_pid(second.segment), signal.SIGCONT)  # it has failed back, or was serving alone
            return False

        with repeat(change):
            wait_until(try_to_suspend_primary, what="a primary that is suspended in a change")
        second.restart(signal.SIGKILL)
        self.attach_counts[second.segment] = read_attach_count(second.segment)
        self.assertEqual(list_valid_records(second.segment), [kind])

    def leave_old_write(self, node: int) -> Callable[[], None]:
        """Gives a node's backup the record of a write that was overwritten. Returns a function that checks the data."""
        client = self.connect(retry_writes=True)
        address = client.create_region("written", CHANGE_BYTES, node=node).info.address
        self.kill_second_in_change(node, WRITE, lambda: client.write(address, b"o" * CHANGE_BYTES))
        client.write(address, b"n" * CHANGE_BYTES)
        return lambda: self.assertEqual(set(client.read(address, CHANGE_BYTES)), set(b"n"))

    def leave_old_update(self, node: int) -> Callable[[], None]:
        """Like leave_old_write(), for `+=`."""
        client = self.connect()
        address = client.create_region("updated", CHANGE_BYTES, node=node).info.address
        array, calls = client.array(address, (CHANGE_BYTES // 4,), "i4"), []
        self.kill_second_in_change(node, UPDATE, lambda: calls.append(array.__iadd__(1)))
        return lambda: self.assertEqual(set(array.read().tolist()), {len(calls)})


class UpgradeSteps(UpgradeTestCase):
    def list_refused_machines(self) -> list[int]:
        """Runs the new version's check on each machine."""
        results = [machine.run(program("mcomp"), "config", "check", machine.config) for machine in self.machines]
        for done in results:
            self.assertEqual(done.returncode, "prepare-upgrade.sh" in done.stderr, done.stderr)
        return [number for number, done in enumerate(results) if done.returncode]

    def prepare(self, machine: Machine) -> None:
        done = machine.run("sh", stdin=PREPARE_SCRIPT.read_text())  # as in a container
        self.assertEqual((done.returncode, done.stderr), (0, ""))

    def upgrade(self, machine: Machine) -> None:
        machine.installed = program("mcomp")
        machine.mcomp("config", "check")
        machine.stop()
        machine.start()
        self.wait_for_grid(machine)

    def start_and_prepare(self, durability: str) -> list[Callable[[], None]]:
        """Starts a grid, gives its backups old records, and prepares it. Returns the functions that check its data."""
        while True:
            self.install(durability)
            # The upgrades of machines 0 and 1 hand these nodes to backups that still run the old version.
            checks = [self.leave_old_write(0), self.leave_old_update(1)] if self.has_copies else []
            self.wait_for_grid(self.machines[0])
            refused = self.list_refused_machines()
            for machine in self.machines:
                self.prepare(machine)
            if all(read_attach_count(segment) == count for segment, count in self.attach_counts.items()):
                break
            self.doCleanups()  # a stall has made an old backup take over, and apply its record, before the upgrade began
        self.assertEqual(refused, [1, 2] if self.has_copies else [])
        self.assertEqual(self.list_refused_machines(), [])
        return checks

    def check_upgrade(self, durability: str, languages: tuple[str, ...] = LANGUAGES) -> None:
        checks = self.start_and_prepare(durability)
        programs = RunningPrograms(self, self.top, languages)
        with programs.run(self.config):
            for machine in self.machines:
                self.upgrade(machine)
                programs.wait_for_calls()
                for check in checks:
                    check()
        programs.assert_data(self.config)
        for home, second in zip(self.homes, self.seconds) if self.has_copies else ():
            wait_until(
                lambda home=home, second=second: segment_data(str(home.segment)) == segment_data(str(second.segment)),
                what=f"the copies in {home.segment.name} to be equal",
            )

    def test_short(self) -> None:
        self.check_upgrade("two-copies-journal", languages=("python", "c"))

    def test_long_two_copies(self) -> None:
        self.check_upgrade("two-copies")

    def test_long_one_copy(self) -> None:
        self.check_upgrade("snapshots")

    def test_long_one_copy_with_a_journal(self) -> None:
        self.check_upgrade("journal-always")


class DeadPartner(UpgradeTestCase):
    """The new version starts on old memory without prepare-upgrade.sh, and serves it without a resync. Machines are
    killed in an order in which the council has lost its majority before it could change the roles of that node."""

    def start_new_version(self, *numbers: int) -> None:
        for number in numbers:
            self.machines[number].installed = program("mcomp")
            self.machines[number].start()

    def check_backup_discards_record(self, durability: str, leave_record: Callable[[int], Callable[[], None]]) -> None:
        self.install(durability)
        check = leave_record(0)
        self.wait_for_grid(self.machines[0])
        for number in 2, 1, 0:
            self.machines[number].stop(signal.SIGKILL)
        self.start_new_version(1, 2)
        self.seconds[0].wait_for_role(PRIMARY)
        check()

    def test_long_backup_discards_an_old_write(self) -> None:
        self.check_backup_discards_record("two-copies", self.leave_old_write)

    def test_long_backup_discards_an_old_update(self) -> None:
        self.check_backup_discards_record("two-copies-journal", self.leave_old_update)

    def check_primary_finishes_record(self, durability: str) -> None:
        self.install(durability)
        home = self.homes[0]

        def is_partly_written() -> bool:
            if not try_to_suspend(home.segment, WRITE):
                return False
            if b"a" * 64 in (data := segment_data(str(home.segment))) and b"b" * 64 in data:
                return True
            os.kill(read_server_pid(home.segment), signal.SIGCONT)
            return False

        self.machines[2].stop(signal.SIGKILL)
        with subprocess.Popen([sys.executable, "-c", WRITER, self.config], env=WRITER_ENVIRONMENT) as writer:
            try:
                wait_until(is_partly_written, what="half a write")
            finally:
                writer.kill()
        for number in 1, 0:
            self.machines[number].stop(signal.SIGKILL)
        self.start_new_version(0, 2)
        self.assertEqual(len(set(self.connect().read(0, CHANGE_BYTES))), 1)

    def test_long_primary_finishes_its_write(self) -> None:
        self.check_primary_finishes_record("two-copies")

    def test_long_primary_with_a_journal_finishes_its_write(self) -> None:
        self.check_primary_finishes_record("two-copies-journal")


if __name__ == "__main__":
    if reason := network.enter():
        print(f"skipped: {reason}")
        sys.exit(case.EXIT_SKIPPED)
    case.main()
