#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp run keeps a machine's processes running. test_init.py uses it for grids of several machines."""

import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import unittest
import urllib.request

from cli import environment, run
from lib import case
from lib.grid import SANITIZER_MARKS, Port, neighbours, program, random_digits
from lib.waiting import PATIENCE_S, wait_for_end, wait_until

# Node 0 never finishes starting, node 1 announces long work, and node 2 hangs once the others have done so.
FAKE_SERVER = """#!/bin/bash
notify() { printf "$1" >&"$MCOMP_NOTIFY_FD"; }
case $4 in
    1) notify 'WATCHDOG=1\\nWATCHDOG_USEC=86400000000'; notify READY=1; : >"$2.announced" ;;
    2) [ -e "$2.announced" ] || exit 1; notify READY=1 ;;
esac
exec tail -f /dev/null
"""

SUSPENDING_SERVER = """#!/usr/bin/env python3
import signal, sys
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGTERM])
sys.stderr.write("waiting for SIGTERM\\n")
signal.sigwait([signal.SIGTERM])
signal.raise_signal(signal.SIGSTOP)
sys.stderr.write("resumed\\n")
"""


def has_exited(pid: int) -> bool:
    try:
        return pathlib.Path(f"/proc/{pid}/stat").read_bytes().rpartition(b") ")[2].startswith(b"Z")
    except (FileNotFoundError, ProcessLookupError):
        return True


class Run(unittest.TestCase):
    def setUp(self) -> None:
        self.directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-")))
        self.config = self.directory / "mcomp.cfg"
        self.log = self.directory / "log"
        self.log.touch()
        self.name = f"run-test-{random_digits()}"
        self.addCleanup(self.remove_memory)

    def remove_memory(self) -> None:
        wait_until(lambda: all(map(has_exited, self.pids(".*"))), what="the exit of all children")
        for path in pathlib.Path("/dev/shm").glob(f"mcomp.{self.name}.*"):
            path.unlink()
        self.assertFalse([mark for mark in SANITIZER_MARKS if mark in self.log.read_text()], self.log.read_text())

    def section(self, title: str, host: str = "127.0.0.1") -> str:
        server, snapd = Port(), Port()
        self.addCleanup(server.close)
        self.addCleanup(snapd.close)
        return f'{title} {{ address = "{host}:{server.number}" snapshot_address = "{host}:{snapd.number}" }}\n'

    def write(self, text: str) -> None:
        self.config.with_suffix(".new").write_text(text)
        self.config.with_suffix(".new").replace(self.config)

    def configure(self, *hosts: str, size: str = "1MiB", more: str = "") -> str:
        text = (
            f'grid = "{self.name}" segment_size = "{size}" nodes = {len(hosts)}\nsnapshot {{ interval = 0 }}\n{more}\n'
        )
        text += "".join(self.section(f"node {i}", host) for i, host in enumerate(hosts))
        self.write(text)
        return text

    def start(
        self, *options: str, executable: str = "", launcher: tuple[str, ...] = (), **variables: str
    ) -> subprocess.Popen[bytes]:
        with self.log.open("ab") as log:
            command = [*launcher, executable or program("mcomp"), "-c", str(self.config), "run", *options]
            service = self.enterContext(subprocess.Popen(command, stderr=log, env=environment(**variables)))
        self.addCleanup(service.kill)
        return service

    def install_fakes(self, script: str = FAKE_SERVER) -> str:
        """Returns the path of an mcomp whose children are scripts."""
        for name in ("mcompd", "mcomp-snapd"):
            (self.directory / name).write_text(script)
            (self.directory / name).chmod(0o755)
        return str(shutil.copy(program("mcomp"), self.directory))

    def mcomp(self, *arguments: object) -> subprocess.CompletedProcess[str]:
        return run(*arguments, config=str(self.config))

    def pids(self, name: str) -> list[int]:
        """Returns the process IDs that a child has had."""
        return [int(pid) for pid in re.findall(rf'pid=(\d+) msg="started {name}"', self.log.read_text())]

    def wait_for_log(self, text: str, count: int = 1) -> None:
        wait_until(lambda: self.log.read_text().count(text) >= count, what=f"{text!r} in the log")

    def wait_until_ready(self) -> None:
        wait_until(lambda: self.mcomp("run", "--check", "ready").stdout == "ready\n", what="readiness")

    def test_no_kill_or_stop_loses_data(self) -> None:
        self.configure("127.0.0.1")
        service = self.start()
        self.mcomp("write", 0, "--text", "kept")
        for name in ("mcompd-0", "mcomp-snapd-0"):
            self.wait_until_ready()
            os.kill(self.pids(name)[0], signal.SIGKILL)
            self.wait_for_log(f"started {name}", 2)
            self.assertEqual(self.mcomp("read", 0, 4).stdout, "kept")
        self.assertEqual(len(self.pids(".*")), 4)
        self.assertIn("already runs", self.mcomp("run").stderr)
        for number, status in ((signal.SIGTERM, 0), (signal.SIGKILL, -signal.SIGKILL)):
            service.send_signal(number)
            self.assertEqual(wait_for_end(service), status)
            wait_until(lambda: all(map(has_exited, self.pids(".*"))), what="the exit of all children")
            self.assertEqual(self.mcomp("run", "--check", "alive").returncode, 1)
            service = self.start()
            self.wait_until_ready()
            self.assertEqual(self.mcomp("read", 0, 4).stdout, "kept")
        self.assertEqual(self.log.read_text().count("shut down cleanly; the segment stays"), 1)

    def test_a_broken_file_stops_nothing_and_an_added_node_starts(self) -> None:
        text = self.configure("127.0.0.1")
        service = self.start()
        self.wait_until_ready()
        self.write(text + "added_node 1 {")
        service.send_signal(signal.SIGHUP)
        self.wait_for_log("received SIGHUP", 2)
        self.assertEqual([self.mcomp("run", "--check", probe).returncode for probe in ("alive", "ready")], [0, 1])
        self.write(text + self.section("added_node 1"))
        self.wait_for_log("started mcomp-snapd-1")
        self.wait_until_ready()
        self.assertIn("2 of 2 nodes up", self.mcomp("status").stdout)
        self.assertEqual(len(self.pids(".*-0")), 2)

    def test_a_changed_config_map_reloads_the_processes(self) -> None:
        text = self.configure("127.0.0.1")
        self.config.unlink()
        for version in "..1", "..2":
            (self.config / version).mkdir(parents=True)
            (self.config / version / "mcomp.cfg").write_text(text)
        for link, target in ("..data", "..1"), ("..next", "..2"), ("mcomp.cfg", "..data/mcomp.cfg"):
            (self.config / link).symlink_to(target)
        self.start()
        self.wait_until_ready()
        (self.config / "..next").replace(self.config / "..data")
        self.wait_for_log("received SIGHUP", 2)

    def test_a_crashed_process_restarts_with_the_last_usable_file(self) -> None:
        text = self.configure("127.0.0.1")
        usable = shutil.copy(self.config, self.directory / "usable.cfg")
        self.start()
        self.wait_until_ready()
        self.mcomp("write", 0, "--text", "kept")
        for starts, mistake in enumerate((text + "server { metrics_prot = 1 }", text.replace("1MiB", "2MiB")), 2):
            self.write(mistake)
            for name in ("mcompd-0", "mcomp-snapd-0"):
                os.kill(self.pids(name)[-1], signal.SIGKILL)
                self.wait_for_log(f"started {name}", starts)
            self.assertEqual(run("read", 0, 4, config=usable).stdout, "kept")
            wait_until(lambda: run("snapshot", "status", config=usable).returncode == 0, what="the snapshot process")

    def test_a_name_on_loopback_is_bypassed_only_with_tls(self) -> None:
        if subprocess.run(["unshare", "-m", "true"], capture_output=True, check=False).returncode:
            self.skipTest("needs root, to replace /etc/hosts")
        (self.directory / "hosts").write_text("127.0.0.1 here\n::1 here\n")
        mcomp = self.install_fakes('#!/bin/sh\necho "arguments: $3 $4" >&2\nexec tail -f /dev/null\n')
        launcher = ("unshare", "-m", "sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', f"{self.directory}/hosts")
        for more, arguments in ("trusted_network = true", "--node 0"), ("security { }", "--listen 0.0.0.0:"):
            self.configure("here", "192.0.2.1", more=more)
            service = self.start(executable=mcomp, launcher=launcher)
            self.wait_for_log(f"arguments: {arguments}", 2)
            service.terminate()
            wait_for_end(service)
        self.assertEqual(self.log.read_text().count("correct /etc/hosts"), 1)

    def test_servers_of_one_host_get_their_own_metrics_ports(self) -> None:
        ports = neighbours(2)
        for port in ports:
            self.addCleanup(port.close)
        self.configure("127.0.0.1", "127.0.0.1", more=f"server {{ metrics_port = {ports[0].number} }}")
        self.start("--listen", "127.0.0.1")
        self.wait_until_ready()
        for port in ports:
            opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
            with opener.open(f"http://127.0.0.1:{port.number}/metrics") as response:
                self.assertIn(b"mcomp_", response.read())

    @case.only_in_full_runs
    def test_it_never_gives_up(self) -> None:
        text = self.configure("127.0.0.1")
        self.write(text + "security { }\n")  # without certificates
        self.start()
        self.wait_for_log("mcompd-0 failed; starting it again in 8000 ms")
        self.assertIn("mcompd-0 is not ready", self.mcomp("run", "--check", "ready").stderr)
        self.assertEqual(self.mcomp("run", "--check", "alive").returncode, 0)
        self.write(text)
        self.wait_until_ready()

    def test_the_watchdog_kills_only_a_process_that_hangs(self) -> None:
        self.configure(*["127.0.0.1"] * 3)
        service = self.start(executable=self.install_fakes(), WATCHDOG_USEC="100000")
        self.wait_for_log("started mcomp-snapd-2")
        service.send_signal(signal.SIGHUP)  # no child has a handler
        self.wait_for_log("mcompd-2 was killed by signal 9", 2)
        self.wait_for_log("mcomp-snapd-2 was killed by signal 9")
        self.assertEqual([len(self.pids(name)) for name in ("mcompd-0", "mcompd-1", "mcomp-snapd-0")], [1, 1, 1])

    def test_a_snapshot_process_pings_the_watchdog(self) -> None:
        self.configure("127.0.0.1")
        ours, theirs = map(self.enterContext, socket.socketpair(type=socket.SOCK_DGRAM))
        ours.settimeout(PATIENCE_S)
        env = environment(MCOMP_NOTIFY_FD=str(theirs.fileno()), WATCHDOG_USEC="100000")
        command = [program("mcomp-snapd"), "--config", str(self.config), "--node", "0"]
        self.addCleanup(self.enterContext(subprocess.Popen(command, env=env, pass_fds=[theirs.fileno()])).kill)
        self.assertEqual([ours.recv(64) for _ in range(3)], [b"READY=1", b"WATCHDOG=1", b"WATCHDOG=1"])

    def test_servers_do_not_start_together_beyond_the_memory(self) -> None:
        self.configure("127.0.0.1", "127.0.0.1", size="64TiB")
        self.start(executable=self.install_fakes())
        self.wait_for_log("cannot start mcompd-1: creating this machine's segments needs 128")

    def test_a_host_selects_its_processes(self) -> None:
        self.configure("pod-1.grid.invalid", "pod-10.grid.invalid", "192.0.2.1", more="trusted_network = true")
        for host, node in (("pod-1", 0), ("POD-10.grid.invalid", 1), ("192.0.2.1", 2)):
            listed = json.loads(self.mcomp("--json", "run", "--host", host, "--list").stdout)
            self.assertEqual([daemon["name"] for daemon in listed], [f"mcompd-{node}", f"mcomp-snapd-{node}"])
        self.assertIn("correct --host", self.mcomp("run", "--host", "192.0.2", "--list").stderr)
        self.assertEqual(self.mcomp("run", "--listen", "127.0.0.1:7100").returncode, 2)
        self.start(MCOMP_HOST="pod-3")
        self.wait_for_log("Waiting for it")
        probes = [self.mcomp("run", "--host", "pod-3", "--check", probe).returncode for probe in ("alive", "ready")]
        self.assertEqual(probes, [0, 1])

    def test_a_child_that_is_suspended_during_shutdown_is_resumed(self) -> None:
        self.configure("127.0.0.1")
        service = self.start(executable=self.install_fakes(SUSPENDING_SERVER))
        wait_until(lambda: self.log.read_text().count("waiting for SIGTERM") == 2, what="both children")
        service.terminate()
        self.assertEqual(service.wait(PATIENCE_S), 0)
        self.assertEqual(self.log.read_text().count("resumed"), 2)


if __name__ == "__main__":
    case.main()
