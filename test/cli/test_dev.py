#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""mcomp dev: the grid works, keeps its data if asked to, and leaves nothing behind however it stops."""

import contextlib
import fcntl
import glob
import itertools
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import unittest
import urllib.error
import urllib.request

from cli import environment, run, start
from lib import case, network
from lib.grid import program
from lib.production import Disk
from lib.waiting import PATIENCE, PATIENCE_S, wait_for_end, wait_until

SMALL = ("--nodes", "2", "--size", "4MiB")
# The preface of HTTP/2, empty settings, and the headers of a POST to /.
GRPC_REQUEST = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes.fromhex("000000040000000000 000003010500000001 838684")


def list_unix_sockets(pid):
    """Returns the abstract addresses on which a server accepts local clients."""
    links = set()
    for path in glob.glob(f"/proc/{pid}/fd/*"):
        with contextlib.suppress(FileNotFoundError):
            links.add(os.readlink(path))
    rows = [line.split() for line in pathlib.Path("/proc/net/unix").read_text(encoding="latin-1").splitlines()]
    return {row[7].replace("@", "\0") for row in rows if f"socket:[{row[6]}]" in links and "@mcomp." in row[-1]}


def exchange_as_other_user(address, request):
    """Sends the request on a socket of another user. Returns the response, up to a refusal or its end."""
    os.seteuid(1234)
    try:
        client = socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET)
        client.connect(address)
    finally:
        os.seteuid(0)
    response = b""
    with client, contextlib.suppress(ConnectionError):
        client.settimeout(PATIENCE_S)
        client.sendall(request)
        while b"--trusted-users" not in response and (data := client.recv(4096)):
            response += data
    return response


def read_stat(pid):
    """Returns the state and the parent of a process, or None if it has exited."""
    try:
        state, parent = pathlib.Path(f"/proc/{pid}/stat").read_text(encoding="utf-8").rpartition(")")[2].split()[:2]
    except (FileNotFoundError, ProcessLookupError):
        return None
    return None if state == "Z" else (state, int(parent))


class Dev:
    """A running `mcomp dev`, in its own process group."""

    def __init__(self, test, *options, launcher=(), executable=None):
        self.errors = test.enterContext(tempfile.NamedTemporaryFile())  # noqa: SIM115
        self.process = subprocess.Popen(
            [*launcher, executable or program("mcomp"), "dev", *map(str, options)],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=self.errors,
            text=True,
            env=environment(TMPDIR=test.temporary),
            start_new_session=True,
        )
        test.addCleanup(self.process.stdout.close)
        test.addCleanup(self.stop)
        if "--json" in options:
            self.ready = json.loads(self.process.stdout.readline() or "{}")
            test.assertIn("url", self.ready, self.read_errors())
            self.pids = {name: process["pid"] for name, process in self.ready["processes"].items()}
            self.supervisor = read_stat(self.pids["mcompd-0"])[1]

    def read_errors(self):
        return pathlib.Path(self.errors.name).read_text(encoding="utf-8")

    def call(self, *arguments):
        """Runs a command with nothing but the connection string."""
        return run(
            *arguments, env={"MCOMP_URL": f"{self.ready['url']}?timeout={PATIENCE}&connect_timeout={PATIENCE}"}, cwd="/"
        )

    def stop(self, number=signal.SIGTERM):
        self.process.send_signal(number)
        return wait_for_end(self.process)

    def kill_all(self):
        """Kills all processes so that none can clean up."""
        os.kill(self.process.pid, signal.SIGSTOP)
        wait_until(lambda: read_stat(self.process.pid)[0] == "T", what="a suspended command")
        os.kill(self.supervisor, signal.SIGKILL)
        self.stop(signal.SIGKILL)

    def find_leftovers(self):
        files = glob.glob(f"/dev/shm/mcomp.{self.ready['grid']}.*") + glob.glob(glob.escape(self.ready["logs"]))
        return files + [pid for pid in (self.supervisor, *self.pids.values()) if read_stat(pid)]


class DevCase(unittest.TestCase):
    def setUp(self):
        self.directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-")))
        self.temporary = str(self.directory / "a temporary directory with a long name")
        os.mkdir(self.temporary)

    def start(self, *options, **more):
        return Dev(self, "--json", "--free-ports", *options, **more)

    def output(self, dev, *arguments):
        done = dev.call(*arguments)
        self.assertEqual(done.returncode, 0, done)
        return done.stdout

    def check_health(self, dev):
        """Returns the report of `mcomp doctor`. A stall costs a node its second copy for a while, which the command
        reports as a problem."""
        if dev.ready["copies"] == 1:
            return self.output(dev, "doctor")
        return wait_until(lambda: (done := dev.call("doctor")).returncode == 0 and done.stdout, what="a healthy grid")

    def assert_refused(self, code, text, *options, **variables):
        done = run("dev", *options, env={"TMPDIR": self.temporary, **variables})
        self.assertEqual(done.returncode, code, done)
        self.assertIn(text, done.stderr)


class Running(DevCase):
    def test_commands_need_only_the_connection_string(self):
        for options in (SMALL, ("--copies", 2, "--size", "4MiB")):
            with self.subTest(options=options):
                dev = self.start(*options)
                self.assertRegex(self.check_health(dev), r"snapshots +(node \d, the leader, has none|the last one is)")
                self.assertIn("nodes up", self.output(dev, "status"))
                self.output(dev, "dict", "put", "greetings", "hello", "world")
                self.assertEqual(self.output(dev, "dict", "get", "greetings", "hello"), "world\n")
                wait_until(lambda dev=dev: dev.call("snapshot", "now").returncode == 0, what="a snapshot")
                self.assertIn(dev.ready["grid"], self.output(dev, "snapshot", "list"))
                self.output(dev, "snapshot", "verify", "newest")
                self.assertEqual((dev.stop(), dev.find_leftovers(), dev.read_errors()), (0, [], ""))

    def test_the_printed_commands_work(self):
        dev = Dev(self, "--free-ports", *SMALL)
        banner = "".join(itertools.takewhile(lambda line: "Ctrl-C" not in line, dev.process.stdout))
        url = re.search(r"export MCOMP_URL=(\S+)", banner).group(1)
        commands = [shlex.split(line) for line in re.findall(r"^  mcomp (.*)", banner, re.M)]
        self.assertEqual(
            [run("--timeout", PATIENCE, *words, env={"MCOMP_URL": url}).returncode for words in commands], [0, 0, 0]
        )

    def test_the_web_page_needs_its_token(self):
        dev = self.start(*SMALL)
        page, token = dev.ready["web"].split("#token=")
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(
            urllib.request.Request(page + "api/grid", headers={"X-Mcomp-Token": token}), timeout=PATIENCE_S
        ) as response:
            self.assertIn(dev.ready["grid"], response.read().decode())
        with self.assertRaisesRegex(urllib.error.HTTPError, "401"):
            opener.open(page + "api/grid", timeout=PATIENCE_S)
        self.assertIsNone(self.start(*SMALL, "--no-web").ready["web"])

    def test_clients_that_have_left_cost_no_search_for_their_user(self):
        """Such searches read /proc/net/tcp, and made a busy server fall behind its clients for good."""
        dev = self.start(*SMALL, "--no-web")
        server, clients = dev.ready["processes"]["mcompd-0"], 100
        counters = pathlib.Path(f"/proc/{server['pid']}/io")
        if not counters.exists():
            self.skipTest("this kernel does not count the bytes that a process reads")

        def count_read_bytes():
            return int(re.search(r"rchar: (\d+)", counters.read_text(encoding="ascii"))[1])

        os.kill(server["pid"], signal.SIGSTOP)
        try:
            before = count_read_bytes()
            for _ in range(clients):
                socket.create_connection(("127.0.0.1", server["port"])).close()
        finally:
            os.kill(server["pid"], signal.SIGCONT)
        with socket.create_connection(("127.0.0.1", server["port"]), PATIENCE_S) as last:
            last.sendall(GRPC_REQUEST)
            self.assertTrue(last.recv(1))
        self.assertLess(count_read_bytes() - before, clients * clients * 50)  # each socket has a line of 150 bytes

    def test_other_users_need_the_option(self):
        if subprocess.run(["setpriv", "--reuid=1234", "true"], capture_output=True, check=False).returncode:
            self.skipTest("needs root")
        refusal = b"--trusted-users"
        dev = self.start(*SMALL, "--no-web")
        for process in dev.ready["processes"].values():
            self.assertIn(refusal, exchange_as_other_user(("127.0.0.1", process["port"]), b""))
        server = "127.0.0.1", dev.ready["processes"]["mcompd-0"]["port"]
        self.assertIn(refusal, exchange_as_other_user(server, GRPC_REQUEST))
        names = list_unix_sockets(dev.pids["mcompd-0"])
        self.assertEqual([refusal in exchange_as_other_user(name, b"") for name in names], [True, True])
        command = ["setpriv", "--reuid=1234", shutil.copy(program("mcomp"), self.directory), "--timeout", PATIENCE]
        self.directory.chmod(0o755)
        for grid, status in (dev, 1), (self.start(*SMALL, "--no-web", "--trusted-users"), 0):
            done = subprocess.run(
                [*command, "--connect", grid.ready["url"], "add", "0", "1"], capture_output=True, cwd="/", check=False
            )
            self.assertEqual((done.returncode, refusal in done.stderr), (status, status == 1), done.stderr)
        self.assertEqual(self.output(dev, "add", 0, 0), "0\n")

    def test_killed_processes_are_restarted_with_their_data(self):
        dev = self.start(*SMALL)
        self.output(dev, "add", 0, 7)
        for name, pid in dev.pids.items():
            os.kill(pid, signal.SIGKILL)
            wait_until(
                lambda name=name: f"{name} was killed by signal 9 (Killed); restarting it" in dev.read_errors(),
                what="the report",
            )
        self.assertEqual(self.output(dev, "add", 0, 0), "7\n")
        wait_until(lambda: dev.call("snapshot", "status", "--node", 1).returncode == 0, what="the snapshot process")
        self.assertEqual((dev.stop(), dev.find_leftovers()), (0, []))

    def test_temporary_directory_is_locked_against_cleaning(self):
        directory = os.open(self.start(*SMALL).ready["logs"], os.O_RDONLY)
        self.addCleanup(os.close, directory)
        with self.assertRaises(BlockingIOError):
            fcntl.flock(directory, fcntl.LOCK_EX | fcntl.LOCK_NB)  # as systemd-tmpfiles does

    def test_a_process_that_keeps_failing_stops_the_grid(self):
        dev = self.start(*SMALL)
        os.unlink(dev.ready["config"])
        os.kill(dev.pids["mcompd-1"], signal.SIGKILL)
        self.assertEqual((wait_for_end(dev.process), dev.find_leftovers()), (1, []))
        self.assertRegex(dev.read_errors(), r"after 5 failures in a row: mcompd-1 failed: .*mcomp\.cfg")

    def test_programs_are_found_next_to_the_command(self):
        executable = shutil.copy(program("mcomp"), self.directory)
        done = subprocess.run(
            [executable, "dev", "--free-ports"],
            env=environment(PATH="/nonexistent"),
            capture_output=True,
            text=True,
            check=False,
        )
        self.assertIn("mcompd is neither next to mcomp nor in PATH", done.stderr)
        for name in ("mcompd", "mcomp-snapd"):
            os.symlink(program(name), self.directory / name)
        self.output(self.start(*SMALL, executable=executable), "status")

    def test_a_client_of_another_grid_is_told_what_to_do(self):
        dev = self.start(*SMALL)
        other = self.directory / "other.cfg"
        other.write_text(
            pathlib.Path(dev.ready["config"]).read_text(encoding="utf-8").replace(dev.ready["grid"], "demo"),
            encoding="utf-8",
        )
        done = run("--config", other, "--timeout", PATIENCE, "dict", "get", "x", "k")
        self.assertRegex(done.stderr, 'grid: yours is "demo", .*Check MCOMP_URL and mcomp.cfg, and open the grid again')

    def test_a_size_without_space_for_a_dictionary_is_reported(self):
        self.assertIn("no space for a dictionary", self.start("--nodes", 1, "--size", "1MiB").read_errors())
        self.output(self.start("--nodes", 1, "--size", "2MiB"), "dict", "put", "greetings", "hello", "world")

    def test_bad_options_are_refused(self):
        self.assert_refused(2, "multiple of 4096", "--free-ports", "--size", "5000")
        self.assert_refused(2, "at least 3 nodes", "--free-ports", "--copies", 2, "--nodes", 2)
        self.assert_refused(2, "cannot be combined", "--free-ports", "--port", 9)
        self.assert_refused(1, "without a port", "--free-ports", "--listen", "127.0.0.1:80")
        self.assert_refused(1, "write at most 65529", "--port", 65535)
        self.assert_refused(1, "/dev/shm", "--free-ports", "--nodes", 1, "--no-web", "--size", "1024TiB")
        with socket.create_server(("127.0.0.1", 0)) as taken:
            self.assert_refused(1, "use another --port", "--nodes", 1, "--port", taken.getsockname()[1])
        self.assertEqual(os.listdir(self.temporary), [])


class Stopping(DevCase):
    def test_signals(self):
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
            with self.subTest(signal=number.name):
                dev = self.start(*SMALL, launcher=("env", "--default-signal=HUP"))
                os.killpg(dev.process.pid, number)
                self.assertEqual((wait_for_end(dev.process), dev.find_leftovers(), dev.read_errors()), (0, [], ""))

    def test_sigkill_to_the_process_group(self):
        dev = self.start(*SMALL)
        os.killpg(dev.process.pid, signal.SIGKILL)
        wait_until(lambda: not dev.find_leftovers(), what="the cleanup")

    def test_sigkill_to_the_supervisor(self):
        dev = self.start(*SMALL)
        os.kill(dev.supervisor, signal.SIGKILL)
        self.assertEqual(wait_for_end(dev.process), 1)
        wait_until(lambda: not dev.find_leftovers(), what="the cleanup")

    def test_closed_output(self):
        dev = self.start(*SMALL)
        dev.process.stdout.close()
        self.assertEqual((wait_for_end(dev.process), dev.find_leftovers()), (0, []))
        self.assertIn("standard output was closed", dev.read_errors())

    def test_the_next_start_removes_only_abandoned_grids(self):
        live, killed = self.start(*SMALL), self.start(*SMALL)
        self.output(live, "add", 0, 7)
        other = self.enterContext(
            tempfile.NamedTemporaryFile(dir="/dev/shm", prefix=f"mcomp.{killed.ready['grid']}-other.0")
        )  # noqa: SIM115
        files = sorted(map(str, live.find_leftovers()))
        killed.kill_all()
        self.start(*SMALL)
        wait_until(lambda: not killed.find_leftovers(), what="the cleanup")
        self.assertTrue(os.path.exists(other.name))
        self.assertEqual(sorted(map(str, live.find_leftovers())), files)
        self.assertEqual(self.output(live, "add", 0, 0), "7\n")


class Data(DevCase):
    def setUp(self):
        super().setUp()
        # journals refuse a tmpfs
        disk = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-", dir="/var/tmp"))
        self.data = pathlib.Path(disk) / "a \"b\" $c\\ 'd'\n#é"

    def test_data_survives_every_way_of_stopping(self):
        dev = self.start(*SMALL, "--data", self.data)
        self.assertEqual(dev.ready["data"], str(self.data))
        for count, stop in enumerate((Dev.stop, lambda dev: dev.stop(signal.SIGKILL), Dev.kill_all), 1):
            self.output(dev, "dict", "put", "runs", "count", count)
            stop(dev)
            dev = self.start("--data", self.data)
            self.assertEqual(self.output(dev, "dict", "get", "runs", "count"), f"{count}\n")
        self.assertEqual((dev.stop(), dev.find_leftovers(), os.listdir(self.temporary)), (0, [], []))

    def test_a_stored_grid_loses_its_retired_settings(self):
        config = self.data / "mcomp.cfg"
        self.start(*SMALL, "--data", self.data).stop()
        config.write_text(config.read_text() + 'defaults = "0.8"\nstrict_names = false\n')
        self.start("--data", self.data).stop()
        self.assertNotRegex(config.read_text(), "defaults|strict_names|trusted_network")

    def test_journals_are_sparse_unless_reserved(self):
        def count_mib():
            return sum(path.stat().st_blocks for path in self.data.rglob("*")) // 2048

        self.start("--nodes", 1, "--size", "4MiB", "--data", self.data).stop()
        self.assertLess(count_mib(), 50)
        config = self.data / "mcomp.cfg"
        self.assertIn('io_threads = "auto"', config.read_text())
        config.write_text(
            config.read_text().replace("journal_reserve = false\n", "").replace('io_threads = "auto"', "")
        )
        self.start("--data", self.data).stop()
        self.assertGreater(count_mib(), 512)
        self.assertNotIn("io_threads", config.read_text())

    def test_a_full_disk_refuses_changes_and_loses_none(self):
        if os.geteuid() != 0:
            self.skipTest("needs root, to mount a disk")
        disk = Disk(self.data.with_name("disk"))
        self.addCleanup(disk.unmount)
        dev = self.start("--nodes", 1, "--size", "16MiB", "--data", disk.path)
        self.output(dev, "dict", "put", "values", "before", 1)
        stored, value = [], "v" * 100000
        with disk.filled():
            for key in range(100):  # The first ones can fit into space that the journal already has.
                done = dev.call("--timeout", "2s", "dict", "put", "values", key, value)
                if done.returncode == 0:
                    stored.append(key)
                elif "No space left" in done.stderr:
                    break
            self.assertIn("No space left", done.stderr)
            self.assertIn("No space left", dev.call("status").stderr)
            wait_until(lambda: "is full: free some space" in dev.read_errors())
        wait_until(lambda: dev.call("dict", "put", "values", "after", 2).returncode == 0, what="an accepted change")
        self.assertEqual((dev.stop(), dev.find_leftovers()), (0, []))
        dev = self.start("--data", disk.path)
        found = self.output(dev, "dict", "get", "values", "before", "after", *stored)
        self.assertEqual((found.count(value), len(found.splitlines())), (len(stored), len(stored) + 2))

    def test_doctor_names_a_journal_that_cannot_fit(self):
        if os.geteuid() != 0:
            self.skipTest("needs root, to mount a disk")
        disk = Disk(self.data.with_name("disk"))
        self.addCleanup(disk.unmount)
        with tempfile.TemporaryFile(dir=disk.path) as filler:
            os.posix_fallocate(filler.fileno(), 0, shutil.disk_usage(disk.path).free - (40 << 20))
            dev = self.start("--nodes", 1, "--size", "16MiB", "--data", disk.path)
            self.assertIn("the journal will outgrow its disk", dev.call("doctor").stdout)

    def test_doctor_does_not_vouch_for_a_journal_on_a_bad_disk(self):
        if os.geteuid() != 0:
            self.skipTest("needs root, to mount a disk")
        disk = Disk(self.data.with_name("disk"))
        self.addCleanup(disk.unmount)
        dev = self.start("--nodes", 1, "--size", "16MiB", "--data", disk.path)
        wait_until(lambda: re.search("ok +journal", dev.call("doctor").stdout))
        with disk.filled():
            report = wait_until(lambda: re.search("(?s).*BAD +disk.*", dev.call("doctor").stdout))
            self.assertNotRegex(report[0], "ok +journal")

    def test_two_copies_keep_their_data(self):
        dev = self.start("--copies", 2, "--size", "4MiB", "--data", self.data)
        self.output(dev, "dict", "put", "runs", "count", 1)
        self.assertEqual((dev.stop(), dev.find_leftovers()), (0, []))
        (self.data / "mcomp.cfg").unlink()
        self.assert_refused(1, "holds a grid with --copies 2", "--free-ports", "--copies", 1, "--data", self.data)
        dev = self.start("--data", self.data)
        self.assertEqual((dev.ready["copies"], self.output(dev, "dict", "get", "runs", "count")), (2, "1\n"))

    def test_data_is_protected(self):
        options = ("--free-ports", "--data", self.data)
        with tempfile.TemporaryDirectory(dir="/dev/shm") as volatile:
            self.assert_refused(1, "name a directory on a disk", "--free-ports", "--data", volatile)
        failing = Dev(self, *options, *SMALL, executable=self.wrap_server("exit 1"))
        # a failed first start does not fix the shape
        self.assertEqual((wait_for_end(failing.process), os.listdir(self.data)), (1, []))
        dev = self.start("--nodes", 1, "--size", "4MiB", "--data", self.data)
        self.output(dev, "add", 0, 7)
        self.assert_refused(1, "another mcomp dev is using", *options)
        copy = self.data.with_name("copy")
        copy.mkdir()
        shutil.copy(self.data / "mcomp.cfg", copy)
        self.assert_refused(1, "is already running", "--free-ports", "--data", copy)
        dev.stop()
        self.assert_refused(1, "holds a grid with --nodes 1 and --size 4 MiB", *options, "--nodes", 2)
        self.assert_refused(1, "holds a grid with --nodes 1 and --size 4 MiB", *options, "--size", "8MiB")
        os.rename(self.data / "journal", copy / "moved")
        self.assert_refused(1, "journal", *options)
        shutil.rmtree(self.data / "journal", ignore_errors=True)
        os.rename(copy / "moved", self.data / "journal")
        self.assert_refused(1, "is not empty", "--free-ports", "--data", self.data.parent)
        (self.data / "mcomp.cfg").unlink()
        self.assert_refused(1, "holds a grid with --nodes 1 and --size 4 MiB", *options, "--nodes", 2)
        self.assertEqual(self.output(self.start("--data", self.data), "add", 0, 0), "7\n")

    def start_with_data(self, options=SMALL):
        dev = self.start(*options, "--data", self.data)
        self.addCleanup(lambda: [os.unlink(path) for path in glob.glob(f"/dev/shm/mcomp.{dev.ready['grid']}.*")])
        self.output(dev, "add", 0, 7)
        return dev

    def delete(self, pattern):
        for path in list(self.data.glob(pattern)):
            path.unlink()

    def refuse_start(self):
        done = run("dev", "--free-ports", "--data", self.data, env={"TMPDIR": self.temporary})
        self.assertEqual(done.returncode, 1, done)
        return done.stderr

    def accept_zeros(self):
        """Starts a grid that must ask for a decision, and lets the nodes that lost their data start empty."""
        dev = Dev(self, "--free-ports", "--data", self.data)
        wait_until(lambda: re.search(r"^  mcomp --config .* recover$", dev.read_errors(), re.M), what="the advice")
        done = run("--config", self.data / "mcomp.cfg", "--timeout", PATIENCE, "recover", "--yes", "empty")
        self.assertEqual(done.returncode, 0, done)
        self.assertIn("is ready", dev.process.stdout.readline())
        return dev

    def follow_advice(self, errors, value, must_decide=False):
        """Runs the printed server commands in a shell, and checks the first word of the grid that starts then."""
        commands = re.findall(r"^  (.* --node .*)", errors, re.M)
        self.assertTrue(commands, errors)
        for command in commands:
            done = subprocess.run(
                ["bash", "-c", command], env=environment(), capture_output=True, text=True, check=False
            )
            self.assertEqual(done.returncode, 0, done)
        if must_decide:
            self.assertEqual(self.accept_zeros().stop(), 0)
        for _ in range(2):  # the second start has only the new journal
            dev = self.start("--data", self.data)
            self.assertEqual(self.output(dev, "add", 0, 0), f"{value}\n")
            self.assertEqual((dev.stop(), dev.find_leftovers()), (0, []))

    def test_the_only_copy_is_reported_and_kept(self):
        dev = self.start_with_data()
        self.assertRegex(self.output(dev, "doctor"), "2 of 2 nodes have a complete journal")
        self.delete("journal/*")
        # The doctor queries each node more than once, so it must not run while the nodes are noticing the loss.
        wait_until(lambda: dev.call("status").stdout.count("failed") >= 2, what="two failed journals")
        done = dev.call("doctor")
        self.assertEqual((done.returncode, done.stdout.count("cannot write its journal")), (1, 2), done)
        self.assertEqual(dev.stop(), 1)
        self.assertIn("the only copy of the data", dev.read_errors())
        self.start(*SMALL).stop()
        self.follow_advice(dev.read_errors(), 7)

    def test_the_cleanup_keeps_the_only_copy(self):
        dev = self.start_with_data()
        os.truncate(next(self.data.glob("journal/*.0.*")), 8192)
        dev.kill_all()
        self.start(*SMALL).stop()
        self.follow_advice(self.refuse_start(), 7)

    def test_the_memory_outlives_its_directory(self):
        dev = self.start_with_data()
        os.rename(self.data, self.data.with_name("moved"))
        self.assertEqual(dev.stop(), 1)
        self.follow_advice(dev.read_errors(), 7)

    def test_a_node_without_files_does_not_start_empty(self):
        self.start_with_data().stop()
        self.delete("*/*.0.m*")
        self.refuse_start()
        errors = self.refuse_start()
        self.assertIn("the state file of node 0 are missing", errors)
        self.follow_advice(errors, 0)

    def wrap_server(self, command):
        """Returns a copy of mcomp that runs a shell command in place of the server of node 1."""
        executable = shutil.copy(program("mcomp"), self.directory)
        os.symlink(program("mcomp-snapd"), self.directory / "mcomp-snapd")
        server = self.directory / "mcompd"
        server.write_text(
            f'#!/bin/sh\n[ "$4" = 1 ] && {command}\nexec {shlex.quote(str(program("mcompd")))} "$@"\n', encoding="utf-8"
        )
        server.chmod(0o700)
        return executable

    def test_an_interrupted_first_start_is_resumed(self):
        dev = Dev(self, "--free-ports", *SMALL, "--data", self.data, executable=self.wrap_server("exec sleep infinity"))
        wait_until(lambda: list(self.data.glob("state/*.0.memory")), what="the first node")
        dev.stop(signal.SIGKILL)
        self.assertEqual(self.output(self.start("--data", self.data), "add", 0, 0), "0\n")

    def test_the_advice_for_lost_journals_works(self):
        self.start_with_data().stop()
        self.delete("journal/*")
        errors = self.refuse_start()
        self.assertNotIn("'mcompd --salvage-journal'", errors)
        self.follow_advice(errors, 0, must_decide=True)

    def test_two_copies_survive_a_lost_journal(self):
        dev = self.start("--copies", 2, "--size", "4MiB", "--data", self.data)
        self.output(dev, "add", 0, 7)
        dev.stop()
        self.delete("journal/*.0.mcjournal")
        (reset,) = re.findall(r"^  (.* --node .*)$", self.refuse_start(), re.M)
        self.assertRegex(reset, "--node 0 --reset$")
        subprocess.run(["bash", "-c", reset], env=environment(), capture_output=True, check=True)
        dev = Dev(self, "--free-ports", "--data", self.data)
        options = ("--config", self.data / "mcomp.cfg")

        def is_served():  # the node waits for a decision only if its home process was the last to stop
            run(*options, "recover", "--yes", "journal")
            return run(*options, "add", 0, 0, "--timeout", "2s").stdout == "7\n"

        wait_until(is_served, what="the second copy to be served")
        self.assertIn("is ready", dev.process.stdout.readline())

    def test_a_grid_that_waits_for_a_decision_says_so(self):
        self.start_with_data().stop()
        self.delete("journal/*.1.*")
        salvage = re.search(r"^  (.* --salvage-journal)$", self.refuse_start(), re.M).group(1)
        subprocess.run(["bash", "-c", salvage], env=environment(), capture_output=True, check=True)
        self.accept_zeros()
        self.assertEqual(run("--config", self.data / "mcomp.cfg", "--timeout", PATIENCE, "add", 0, 0).stdout, "7\n")


class Isolated(DevCase):
    """Tests in their own namespaces, which leave the machine's port 7100 and /dev/shm alone."""

    def setUp(self):
        if NO_NETWORK:
            self.skipTest(NO_NETWORK)
        super().setUp()

    def test_a_second_grid_takes_the_next_ports(self):
        first, second = Dev(self, "--json", *SMALL), Dev(self, "--json", *SMALL)
        self.assertEqual(
            (first.ready["url"], second.ready["url"]), ("mcomp://127.0.0.1:7100", "mcomp://127.0.0.1:7110")
        )
        self.assertIn("MCOMP_URL=mcomp://127.0.0.1:7110", second.read_errors())
        self.output(first, "add", 0, 7)
        if not os.path.exists("/etc/mcomp/mcomp.cfg"):  # the health check of the image
            done = run(
                "--timeout", PATIENCE, "status", "--node", "self", env={"MCOMP_CONFIG": None}, cwd=self.temporary
            )
            self.assertIn("2 of 2 nodes up", done.stdout)
        self.assertEqual(self.output(second, "add", 0, 0), "0\n")
        first.stop(signal.SIGKILL)
        self.assertEqual(Dev(self, "--json", *SMALL).ready["url"], "mcomp://127.0.0.1:7100")

    def test_only_loopback_unless_asked(self):
        self.assert_refused(1, "--trusted-network", "--free-ports", *SMALL, "--listen", "0.0.0.0")
        self.assert_refused(
            1, "--trusted-network", "--free-ports", *SMALL, MCOMP_DEV_LISTEN="0.0.0.0"
        )  # as in the image
        for options, is_public in (((), False), (("--listen", "0.0.0.0", "--trusted-network"), True)):
            dev = self.start(*SMALL, *options)
            self.assertRegex(dev.ready["url"], r"^mcomp://127\.0\.0\.1:")
            self.assertEqual("not limited to loopback" in dev.read_errors(), is_public)
            for process in dev.ready["processes"].values():
                with socket.socket() as probe:
                    self.assertEqual(probe.connect_ex(("127.0.0.2", process["port"])) == 0, is_public)

    def test_the_size_fits_small_shared_memory(self):
        launcher = ("unshare", "--mount", "sh", "-ec", 'mount -t tmpfs -o size=64m shm /dev/shm; exec "$@"', "sh")
        if subprocess.run([*launcher, "true"], check=False).returncode != 0:
            self.skipTest("cannot mount a tmpfs")
        for copies, size in ((1, 8), (2, 4)):
            dev = self.start("--copies", copies, launcher=launcher)
            self.assertIn(f"each node has {size} MiB instead of 64 MiB", dev.read_errors())
            self.output(dev, "dict", "put", "greetings", "hello", "world")
            self.check_health(dev)

    def test_the_advised_shared_memory_suffices(self):
        def limit(mib):
            return ("unshare", "--mount", "sh", "-ec", f'mount -t tmpfs -o size={mib}m shm /dev/shm; exec "$@"', "sh")

        if subprocess.run([*limit(64), "true"], check=False).returncode != 0:
            self.skipTest("cannot mount a tmpfs")
        for options in (("--size", "64MiB"), ()):
            dev = Dev(self, "--free-ports", *options, launcher=limit(64))
            advice = wait_until(lambda dev=dev: re.search(r"--shm-size=(\d+)m", dev.read_errors()), what="the advice")
            dev.stop()
            dev = self.start(*options, launcher=limit(advice.group(1)))
            self.assertEqual((dev.ready["segment_size"], dev.read_errors(), dev.stop()), (64 << 20, "", 0))


NO_NETWORK = "run this file as a program"


class Advice(DevCase):
    def test_a_hung_server_is_to_be_killed_and_keeps_its_data(self):
        dev = self.start(*SMALL)
        self.output(dev, "write", "4MiB", "--text", "precious")
        os.kill(dev.pids["mcompd-1"], signal.SIGSTOP)
        try:
            done = run("--json", "--timeout", "1s", "machine", "list", env={"MCOMP_URL": dev.ready["url"]}, cwd="/")
        finally:
            os.kill(dev.pids["mcompd-1"], signal.SIGKILL)
        self.assertIn("kill -KILL", json.loads(done.stdout)["health"]["causes"][0]["remedy"])
        self.assertEqual(self.output(dev, "read", "4MiB", 8), "precious")

    def test_its_own_connections_are_no_old_clients(self):
        dev = self.start("--nodes", 3, "--size", "4MiB", "--copies", 2, "--data", self.directory / "data")
        with start("--json", "--connect", dev.ready["url"], "top") as top:
            try:
                for _ in range(3):  # it opens the connections for its probes after the first survey
                    wait_until(lambda: json.loads(top.stdout.readline())["grid"], what="a survey of all processes")
                findings = json.loads(dev.call("--json", "doctor").stdout)
            finally:
                top.terminate()
        self.assertEqual([one for one in findings if one["state"] != "ok" and "client" in one["check"]], [])


if __name__ == "__main__":
    NO_NETWORK = network.enter()
    case.main()
