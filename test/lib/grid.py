# SPDX-License-Identifier: Apache-2.0
"""A grid of real processes on this machine for the length of a test.

    with Grid(nodes=3) as grid:
        grid.mcomp("write", "0", "--text", "hello")

With tls=True, or MCOMP_TEST_TLS=1 in the environment, the grid has a section security, and this process and those that it starts are its administrator.
MCOMP_TEST_IO_THREADS sets server.io_threads in grids that do not set it themselves.
With snapd=True each node has a snapshot process too. Ports are chosen by the kernel and held for the grid's life, readiness is waited for, and
leaving the block checks that every daemon ended in order, that no sanitizer found anything, and that nothing is left in /dev/shm.
"""
import ctypes
import glob
import os
import secrets
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import traceback
import unittest

from lib import case
from lib.certificates import Authority
from lib.requirements import explain_small_shm
from lib.snapshots import assert_in_time, repeat_if_late
from lib.waiting import PATIENCE, PATIENCE_S, wait_for_end, wait_until
from lib.wire import Closed, Connection, Malformed

READY_S = END_S = PATIENCE_S
NO_TAKEOVER = ' takeover = "1h"'  # a slow machine is no reason to let another node lead
SANITIZER_MARKS = ("ERROR: AddressSanitizer", "WARNING: ThreadSanitizer", "ERROR: LeakSanitizer", "runtime error:", "FATAL: ThreadSanitizer",
                   "Sanitizer: CHECK failed", "Sanitizer:DEADLYSIGNAL", "assertion failed")
REPORT_LINES = 60
SHARED_MEMORY = "/dev/shm"
PROGRAMS = {"mcompd": "src/server/mcompd", "mcomp-snapd": "src/snapd/mcomp-snapd", "mcomp": "src/cli/mcomp",
            "hammer": "test/integration/hammer", "transfers": "test/integration/transfers", "outage": "test/integration/outage",
            "region_user": "test/integration/region_user", "region_steps": "test/integration/region_steps", "lock_steps": "test/integration/lock_steps",
            "dict_reader": "test/integration/dict_reader", "dict_user": "test/integration/dict_user", "jobs_user": "test/integration/jobs_user",
            "log_user": "test/integration/log_user", "batch_user": "test/integration/batch_user", "worker_user": "test/integration/worker_user",
            "scenario_runner": "test/clients/scenario_runner", "under_faults": "test/clients/under_faults", "across_nodes": "test/clients/across_nodes",
            "together_user": "test/integration/together_user", "default_grid": "test/clients/default_grid",
            "migrating_user": "test/integration/migrating_user", "shutdown": "test/clients/shutdown_worker",
            "council_steps": "test/integration/council_steps", "addresses_runner": "test/clients/addresses_runner", "any_name": "test/clients/any_name_runner",
            "distinct_names": "test/clients/distinct_names_runner", "burst_user": "test/integration/burst_user",
            "calls": "test/compat/vectors/calls", "parts": "test/compat/vectors/parts", "voter": "test/faults/consensus/voter",
            "weak_disk": "test/integration/libweak_disk.so"}


def program(name):
    """Path of a program of the build under test: $MCOMP_BUILD, else build/release of this tree."""
    here = os.path.dirname(os.path.abspath(__file__))
    build = os.environ.get("MCOMP_BUILD") or os.path.join(here, "..", "..", "build", "release")
    has_defect = name in ("mcompd", "mcomp-snapd") and os.environ.get("MCOMP_TEST_DEFECT")  # see src/base/test_defects.h
    path = os.path.abspath(os.path.join(build, f"test/faults/defects/{name}_with_defects" if has_defect else PROGRAMS[name]))
    if name.startswith("mcomp") and "MCOMP_TEST_PROGRAMS" in os.environ:  # such as the directory bin of the tarball
        path = os.path.join(os.environ["MCOMP_TEST_PROGRAMS"], name)
    if not os.access(path, os.X_OK):
        raise FileNotFoundError(f"{path} is missing: build it, or set MCOMP_BUILD to the build folder")
    return path


def sanitized():
    """Is the build under test an instrumented one? Its memory and speed say nothing then."""
    return bool(os.environ.get("MCOMP_SANITIZE"))


def random_digits(count=9):
    """Returns digits that make a grid's name unique. A process id would not do: a killed test leaves its segments behind, and ids are reused."""
    return f"{secrets.randbelow(10**count):0{count}}"


class Port:
    """A port of 127.0.0.1 that is ours until close(): bound and never listening, so that only a server that is told it can listen there.

    A server that listens on 0.0.0.0 needs a port of that `host`: another test's connection from 127.0.0.2 may be using one that is free on 127.0.0.1."""

    def __init__(self, host="127.0.0.1"):
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
        self.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.socket.bind((host, 0))
        self.number = self.socket.getsockname()[1]

    def close(self):
        self.socket.close()


def neighbours(count):
    """Ports of this machine with consecutive numbers, held as Port holds one."""
    while True:
        first = Port()
        held = [first]
        try:
            for i in range(1, count):
                port = Port.__new__(Port)
                port.socket = socket.socket(socket.AF_INET, socket.SOCK_STREAM)
                held.append(port)
                port.number = first.number + i
                port.socket.bind(("127.0.0.1", port.number))  # with SO_REUSEADDR, this would succeed on a Port of another test
                port.socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            return held
        except (OSError, OverflowError):
            for port in held:
                port.close()


def open_pidfd(pid: int) -> int:
    """Like os.pidfd_open(), which conda-forge's Python lacks."""
    fd = ctypes.CDLL(None, use_errno=True).syscall(434, pid, 0)  # SYS_pidfd_open
    if fd < 0:
        raise OSError(ctypes.get_errno(), f"cannot watch process {pid}")
    return fd


class Daemon:
    """One mcompd or mcomp-snapd process and what it said."""

    def __init__(self, name, arguments, error_path, notify_path, environment=None, launcher=(), pass_fds=()):
        self.name = name
        self.error_path = error_path
        self.killed = False
        self.notify = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        if os.path.exists(notify_path):
            os.unlink(notify_path)
        self.notify.bind(notify_path)
        not_ours = dict.fromkeys(("MCOMP_CA", "MCOMP_CERT", "MCOMP_KEY"), "")  # a daemon has its own certificate
        env = {**os.environ, **not_ours, "NOTIFY_SOCKET": notify_path, **(environment or {})}
        if "LD_PRELOAD" in env:  # AddressSanitizer otherwise refuses to start unless it is the first library.
            env["ASAN_OPTIONS"] = env.get("ASAN_OPTIONS", "") + ":verify_asan_link_order=0"
        with open(error_path, "ab") as error_file:
            self.error_start = error_file.tell()
            self.process = subprocess.Popen([*launcher, program(name), *arguments], stdin=subprocess.DEVNULL, stdout=error_file,
                                            stderr=error_file, env=env, pass_fds=pass_fds)

    @property
    def pid(self):
        return self.process.pid

    def log(self):
        """What this process wrote to standard error so far."""
        with open(self.error_path, "rb") as file:
            file.seek(self.error_start)
            return file.read().decode("utf-8", "replace")

    def wait_notice(self, notice, seconds=READY_S):
        """Wait until the daemon tells its manager so ("READY=1"); fails when it ends before."""
        end = open_pidfd(self.pid)
        try:
            poller = select.poll()
            poller.register(self.notify, select.POLLIN)
            poller.register(end, select.POLLIN)
            while True:
                events = dict(poller.poll(seconds * 1000))
                if not events:
                    raise AssertionError(f"{self.name} did not say {notice} within {seconds} s")
                if self.notify.fileno() in events:
                    if notice in self.notify.recv(4096).decode().split("\n"):
                        return
                elif end in events:
                    if reason := explain_small_shm(self.log()):
                        raise unittest.SkipTest(reason)
                    raise AssertionError(f"{self.name} ended with {self.process.wait()} before it said {notice}:\n{self.log()}")
        finally:
            os.close(end)

    def kill(self, number):
        """Send a signal; SIGKILL makes the end of the process an expected one. After SIGSTOP all of its threads stand still."""
        if number == signal.SIGKILL:
            self.killed = True
        self.process.send_signal(number)
        if number == signal.SIGSTOP:  # a thread that runs on another processor may go on for a moment
            wait_until(self.stands_still, what=f"{self.name} to stand still")

    def stands_still(self):
        for task in os.listdir(f"/proc/{self.pid}/task"):
            with open(f"/proc/{self.pid}/task/{task}/stat", encoding="latin-1") as file:
                if file.read().rpartition(") ")[2][0] not in "Tt":
                    return False
        return True

    def wait(self, seconds=END_S):
        """Wait for the end and return the exit code (negative: the signal)."""
        try:
            return wait_for_end(self.process, seconds)
        except AssertionError as error:
            raise AssertionError("\n".join([str(error), *self.log().splitlines()[-4:]])) from None

    def bug_reports(self):
        """Returns the first sanitizer report or failed assertion in the log, as a list with at most one item."""
        lines = self.log().splitlines()
        for number, line in enumerate(lines):
            if any(mark in line for mark in SANITIZER_MARKS):
                return [f"{self.name} wrote to standard error: " + "\n".join(lines[number:number + REPORT_LINES])]
        return []

    def faults(self):
        """What is wrong with the way this process ended; empty when nothing is."""
        found = self.bug_reports()
        code = self.process.returncode
        if code != 0 and not (self.killed and code == -signal.SIGKILL) and not explain_small_shm(self.log()):
            found.append(f"{self.name} (pid {self.pid}) ended with {code}")
        return found

    def dispose(self):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        self.notify.close()


class Grid:
    """Options: server, snapshot and oplog are the insides of these sections of mcomp.cfg; arguments, environment and launcher (a prefix of the
    command line) go to every mcompd; snapd=True: snapshot processes too, which take snapshots on request unless `snapshot` says otherwise, and of which
    the first leads, however late its answers are, unless `snapshot` has a takeover; start=False leaves starting to the test;
    migration, max_regions, read_lease and trusted_network are those settings, and `settings` has further lines outside sections."""

    administrators = {}  # {file of the certificate: what makes a client use it} of all grids of this process

    def __init__(self, nodes=1, segment_size="1MiB", server="", oplog="", name=None, arguments=(), environment=None, launcher=(), start=True,
                 snapd=False, snapshot="interval = 0", tls=None, migration=None, max_regions=None, read_lease=False, trusted_network=False,
                 settings=""):
        self.settings = settings
        self.trusted_network = trusted_network
        self.read_lease = read_lease
        self.max_regions = max_regions
        self.migration = migration
        self.nodes = nodes  # including added ones
        self.added = 0
        self.name = name or f"test-{random_digits()}"
        self.segment_size = segment_size
        self.snapd = snapd
        self.options = {"server": server, "oplog": oplog, "snapshot": snapshot + ("" if "takeover" in snapshot else NO_TAKEOVER) if snapd else ""}
        self.arguments, self.environment, self.launcher = list(arguments), environment, list(launcher)
        self.autostart = start
        self.tls = os.environ.get("MCOMP_TEST_TLS") == "1" if tls is None else tls
        self.authorities = {}
        self.become = {}
        self.servers = {}
        self.snapds = {}
        self.past = []
        self.ports = []
        self.snapshot_ports = []
        self.names = {self.name}

    def __enter__(self):
        self.directory = tempfile.mkdtemp(prefix="mcomp-test-")
        try:
            self.ports = [Port() for _ in range(self.nodes)]
            self.snapshot_ports = [Port() for _ in range(self.nodes if self.snapd else 0)]
            self.config = self.path("mcomp.cfg")
            self.write_config()
            if self.autostart:
                self.start()
                if self.snapd:
                    self.start_snapd()
        except BaseException:
            self._clean(failed=True)
            raise
        return self

    def __exit__(self, kind, error=None, trace=None):
        failed = kind is not None
        if error and not isinstance(error, unittest.SkipTest):  # It is printed again after the logs, so it survives if either end of the output is cut off.
            traceback.print_exception(kind, error, trace)
        faults = []
        try:
            faults = self._end_all()
        finally:
            faults += self._clean(failed or bool(faults))
        if faults and not failed:
            raise AssertionError("\n".join(faults))
        if faults:
            print("\n".join(faults), file=sys.stderr)

    @property
    def initial_nodes(self):
        return self.nodes - self.added

    def list_node(self, **options):
        """Appends an added_node section to mcomp.cfg, and issues the node's certificate. Starts nothing. options: as in write_config(). Returns its number."""
        self.ports.append(Port())
        self.snapshot_ports += [Port()] if self.snapd else []
        for authority in self.authorities.values():
            authority.node(self.nodes)
        self.nodes += 1
        self.added += 1
        self.write_config(**options)
        return self.nodes - 1

    def start_added(self, node):
        """Starts all processes of a listed node, without waiting for it to join."""
        self.servers[node] = self.launch(node)
        if self.snapd:
            self.start_snapd(node)

    def wait_until_joined(self, node):
        def has_joined():
            try:
                with Connection(self.port(node), hello=False, tls=self.tls) as connection:
                    return connection.call("status").get("node_status", {}).get("segment_id")
            except (OSError, Closed, Malformed):  # Malformed: a farewell
                return False
        wait_until(has_joined, what=f"node {node} to join")

    def add_node(self, **options):
        """Adds a node to the running grid, and waits until it serves. options: as in write_config(). Returns its number."""
        node = self.list_node(**options)
        self.start_added(node)
        self.wait_until_joined(node)
        return node

    def path(self, name):
        return os.path.join(self.directory, name)

    def port(self, node=0):
        return self.ports[node].number

    def snapshot_port(self, node=0):
        return self.snapshot_ports[node].number

    def snapshot_host(self, node=0):
        """Where its snapshot process listens."""
        return "127.0.0.1"

    def write_config(self, name=None, segment_size=None, **options):
        """Write mcomp.cfg, with other values than the grid's own where given. Each file is replaced atomically, since running processes may read it."""
        if name:
            self.names.add(name)
        for path, text in self.config_files(self.config_text(name, segment_size, **options)).items():
            os.makedirs(os.path.dirname(path), exist_ok=True)
            with open(f"{path}.next", "w", encoding="utf-8") as file:
                file.write(text)
            os.replace(file.name, path)

    def config_files(self, text):
        """Returns {path: contents} for all copies of mcomp.cfg."""
        return {self.config: text}

    def config_text(self, name, segment_size, **options):
        options = {**self.options, **options}
        if (io_threads := os.environ.get("MCOMP_TEST_IO_THREADS")) and "io_threads" not in options["server"]:
            options["server"] += f" io_threads = {io_threads}"
        if self.tls:
            options.setdefault("security", self.security(name or self.name))
        lines = [f'grid = "{name or self.name}"', f'segment_size = "{segment_size or self.segment_size}"', f"nodes = {self.initial_nodes}"]
        lines += [f'migration = "{self.migration}"'] if self.migration else []
        lines += [f"max_regions = {self.max_regions}"] if self.max_regions else []
        lines += ["read_lease = true"] if self.read_lease else []
        lines += ["trusted_network = true"] if self.trusted_network else []
        lines += [self.settings] if self.settings else []
        for i in range(self.nodes):
            snapshot = f'  snapshot_address = "{self.snapshot_host(i)}:{self.snapshot_port(i)}"' if self.snapd else ""
            lines.append(f'{"node" if i < self.initial_nodes else "added_node"} {i} {{ address = "127.0.0.1:{self.port(i)}"{snapshot} }}')
        lines += [f"{section} {{ {text} }}" for section, text in options.items() if text]
        return "\n".join(lines) + "\n"

    def security(self, name):
        """The inside of the section for a grid of that name, whose certificates are made the first time."""
        folder = self.path(f"tls-{name}")
        if name not in self.authorities:
            self.authorities[name] = authority = Authority(folder, name)
            for node in range(self.nodes):
                authority.node(node)
            authority.admin("test")
        certificate = self.authorities[name].certificate("admin-test")
        self.become = Grid.administrators[certificate.cert] = certificate.environment()
        os.environ.update(self.become)
        return f'ca = "{folder}/ca.crt"  cert = "{folder}/node-%n.crt"  key = "{folder}/node-%n.key"'

    def launch(self, node=0, arguments=(), launcher=None, pass_fds=(), environment=None):
        """Start mcompd for a node without waiting for anything; the caller waits, or expects it to fail."""
        server = Daemon("mcompd", ["--config", self.config, "--node", str(node), *self.arguments, *arguments], self.path(f"node-{node}.err"),
                        self.path(f"notify-{node}-{len(self.past)}"), {**(self.environment or {}), **(environment or {})},
                        self.launcher if launcher is None else launcher, pass_fds)
        self.past.append(server)
        return server

    def start(self, *nodes):
        """Start some nodes, or all, and wait until they serve."""
        started = []
        for node in nodes or range(self.nodes):
            self.servers[node] = self.launch(node)
            started.append(self.servers[node])
        for server in started:
            server.wait_notice("READY=1")

    def launch_snapd(self, node=0, arguments=(), launcher=(), pass_fds=(), environment=None):
        """Start mcomp-snapd for a node without waiting for anything."""
        snapd = Daemon("mcomp-snapd", ["--config", self.config, "--node", str(node), *arguments], self.path(f"snapd-{node}.err"),
                       self.path(f"notify-snapd-{node}-{len(self.past)}"), environment, launcher, pass_fds)
        self.past.append(snapd)
        return snapd

    def start_snapd(self, *nodes, arguments=()):
        """Start the snapshot processes of some nodes, or of all, and wait until they serve."""
        started = []
        for node in nodes or range(self.nodes):
            self.snapds[node] = self.launch_snapd(node, arguments)
            started.append(self.snapds[node])
        for snapd in started:
            snapd.wait_notice("READY=1")

    def kill_snapd(self, node=0, number=signal.SIGKILL):
        """Send a signal to a node's snapshot process and wait for its end. Returns the exit code."""
        self.snapds[node].kill(number)
        return self.snapds[node].wait()

    def kill(self, node=0, number=signal.SIGKILL):
        """Send a signal to a node's server and wait for its end. Returns the exit code."""
        self.servers[node].kill(number)
        return self.servers[node].wait()

    def restart(self, node=0):
        """Start a node whose server has ended."""
        self.start(node)

    def stop(self):
        """End all servers in order; fails unless each ends with 0."""
        for server in self.servers.values():
            if server.process.poll() is None:
                server.kill(signal.SIGTERM)
        for node, server in self.servers.items():
            code = server.wait()
            if code != 0 and not server.killed:
                raise AssertionError(f"mcompd of node {node} ended with {code} after SIGTERM:\n{server.log()}")

    def run(self, *arguments, node=0, launcher=(), name="mcompd"):
        """Run a daemon to its end, as for a start that must fail. Returns the finished process with its output as text."""
        return subprocess.run([*launcher, program(name), "--config", self.config, "--node", str(node), *arguments], text=True,
                              capture_output=True, timeout=READY_S, stdin=subprocess.DEVNULL, errors="replace", check=False)

    def mcomp(self, *arguments, stdin=b"", check=True):
        """Run the command line tool, patiently unless the arguments have a --timeout. Returns the finished process with its output as bytes; check: it must
        exit with 0, and `snapshot now` is requested again if a stall made its round late."""
        foreign = os.environ.get("MCOMP_CERT") in Grid.administrators  # this grid's, or that of one beside it
        timeout = [] if "--timeout" in arguments else ["--timeout", PATIENCE]
        takes_snapshot = check and ("snapshot", "now") in zip(arguments, arguments[1:])

        def attempt():
            done = subprocess.run([program("mcomp"), "-c", self.config, *timeout, *[str(a) for a in arguments]], input=stdin, capture_output=True,
                                  timeout=2 * PATIENCE_S, check=False, env={**os.environ, **self.become} if foreign else None)
            if takes_snapshot and done.returncode:
                assert_in_time((done.stdout + done.stderr).decode("utf-8", "replace"))
            return done

        done = repeat_if_late(attempt) if takes_snapshot else attempt()
        if check and done.returncode != 0:
            raise AssertionError(f"mcomp {arguments} ended with {done.returncode}: {done.stderr.decode('utf-8', 'replace')}")
        return done

    def _end_all(self):
        faults = []
        for server in self.past:
            if server.process.poll() is None:
                server.kill(signal.SIGTERM)
        for server in self.past:
            try:
                server.wait()
            except AssertionError as error:
                faults.append(str(error))
                server.dispose()
        for daemon in [*self.servers.values(), *self.snapds.values()]:
            faults += daemon.faults()
        for daemon in self.past:  # including second processes, and those that were killed and replaced
            faults += daemon.bug_reports()
        return list(dict.fromkeys(faults))

    def _clean(self, failed):
        faults = []
        for server in self.past:
            server.dispose()
        if case.is_short_run():  # saves one process for each server; full runs also check that --reset leaves nothing behind
            for name in self.names:
                for path in glob.glob(f"{SHARED_MEMORY}/*mcomp.{glob.escape(name)}.*"):
                    os.unlink(path)
        elif self.ports:
            faults = self._remove_segments()
        for port in [*self.ports, *self.snapshot_ports]:
            port.close()
        if failed or faults:
            self._show_logs()
        shutil.rmtree(self.directory, ignore_errors=True)
        return faults

    def _remove_segments(self):
        faults = []
        for name in sorted(self.names):
            self.write_config(name)
            for node in range(self.nodes):
                done = self.run("--reset", node=node)
                if done.returncode != 0:
                    faults.append(f"mcompd --reset ended with {done.returncode}: {done.stderr}")
            faults += [f"{SHARED_MEMORY}/{left} was left behind" for left in os.listdir(SHARED_MEMORY) if name in left]
        return faults

    def _show_logs(self):
        for name in sorted(os.listdir(self.directory)):
            if not name.endswith((".err", ".log", ".cfg")):
                continue
            with open(self.path(name), "rb") as file:
                lines = file.read().decode("utf-8", "replace").splitlines()
            print(f"---- {name} ({len(lines)} lines, the last of them)", *lines[-100:], sep="\n", file=sys.stderr)


class JournaledGrid(Grid):
    """A grid with one copy and a journal."""

    def config_text(self, *arguments, **options):
        journal = 'journal = "always"\njournal_directory = "journal"\njournal_reserve = false\n'
        return super().config_text(*arguments, **options) + journal
