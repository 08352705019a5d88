# SPDX-License-Identifier: Apache-2.0
"""The grid of `mcomp init --production` on three simulated machines, whose disks, links and DNS can fail.

Each machine runs `mcomp run` with its own network, /dev/shm and /var/lib. Needs root and loop devices. Call enter()
first, so that no mount or address is visible outside the test."""

import contextlib
import ctypes
import fcntl
import json
import os
import pathlib
import shutil
import signal
import socket
import socketserver
import struct
import subprocess
import tempfile
import threading
import unittest
from collections.abc import Iterator
from typing import Any, Self
from unittest import mock

from lib import network
from lib.grid import program
from lib.stall_meter import EXITED, read_stat
from lib.waiting import PATIENCE_S, PROGRAM_S, wait_for_end, wait_until

HOSTS = ("m0.test", "m1.test", "m2.test")
DIRECTORIES = ("state", "journal", "snapshots")
CLONE_NEWNS = 0x20000
EXT4_IOC_SHUTDOWN, EXT4_FLUSH_LOG = 0x8004587D, 1
DNS_HEADER_BYTES, DNS_TYPE_A = 12, b"\0\1"
BOOT = """mount --bind shm /dev/shm; mount --bind resolv.conf /etc/resolv.conf; mount -t tmpfs none /var/lib
mkdir /var/lib/mcomp; mount --bind state /var/lib/mcomp
for name in journal snapshots; do mount --bind $name /var/lib/mcomp/$name; done
exec "$@"
"""


def run(*command: object) -> None:
    subprocess.run([str(word) for word in command], check=True)


def enter() -> str | None:
    """Gives this process its own network and mounts. Returns None, or why that is not possible."""
    if os.getuid() != 0:
        return "needs root"
    if ctypes.CDLL(None).unshare(CLONE_NEWNS) != 0:
        return "needs a mount namespace"
    run("mount", "--make-rprivate", "/")
    return network.enter()


class Disk:
    """An ext4 file system in a sparse file."""

    def __init__(self, path: pathlib.Path) -> None:
        if not shutil.which("mkfs.ext4") or subprocess.call(["losetup", "--find"], stdout=subprocess.DEVNULL):
            raise unittest.SkipTest("needs loop devices and mkfs.ext4")
        self.path, self.image = path, path.with_suffix(".image")
        path.mkdir()
        run("truncate", "--size=2G", self.image)
        run("mkfs.ext4", "-q", "-m0", "-Elazy_journal_init", self.image)
        self.mount()

    def mount(self) -> None:
        run("mount", "-o", "loop,noinit_itable", self.image, self.path)

    def unmount(self) -> None:
        run("umount", "--lazy", self.path)

    def _own_path(self) -> pathlib.Path:
        assert self.path.is_mount(), "the fault would hit the real disk"
        return self.path

    def fail(self) -> None:
        """Makes all I/O fail with EIO, until the disk is mounted again."""
        fd = os.open(self._own_path(), os.O_RDONLY)
        fcntl.ioctl(fd, EXT4_IOC_SHUTDOWN, struct.pack("I", EXT4_FLUSH_LOG))
        os.close(fd)

    @contextlib.contextmanager
    def frozen(self) -> Iterator[None]:
        """Blocks all writes. A detached process thaws the disk when its input closes, even if the test is killed."""
        script = "fsfreeze --freeze . && { trap '' PIPE; echo frozen; read -r end; fsfreeze --unfreeze .; }"
        command = ["setsid", "--fork", "sh", "-c", script]
        with subprocess.Popen(command, cwd=self._own_path(), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as freezer:
            try:
                assert freezer.stdout
                assert freezer.stdout.readline() == b"frozen\n"
                yield
            finally:
                freezer.communicate()

    @contextlib.contextmanager
    def filled(self) -> Iterator[None]:
        with tempfile.TemporaryFile(dir=self._own_path()) as filler:
            for shift in range(30, 11, -1):
                with contextlib.suppress(OSError):
                    while True:
                        os.posix_fallocate(filler.fileno(), os.fstat(filler.fileno()).st_size, 1 << shift)
            yield


class NameServer(socketserver.UDPServer):
    """Resolves HOSTS, and ignores the queries from the subnet `ignored`."""

    def __init__(self, addresses: dict[str, str]) -> None:
        super().__init__(("", 53), socketserver.BaseRequestHandler)
        self.addresses, self.ignored = addresses, ""
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, request: Any, client_address: Any) -> None:
        if client_address[0].rpartition(".")[0] == self.ignored:
            return
        query = request[0]
        question = query[DNS_HEADER_BYTES : query.index(0, DNS_HEADER_BYTES) + 5]
        address = self.addresses.get(question[1 : 1 + question[0]].decode() + ".test")
        record = b""
        if address and question[-4:-2] == DNS_TYPE_A:
            record = struct.pack("!HHHIH", 0xC000 | DNS_HEADER_BYTES, 1, 1, 0, 4) + socket.inet_aton(address)
        header = query[:2] + struct.pack("!5H", 0x8180, 1, bool(record), 0, 0)
        self.socket.sendto(header + question + record, client_address)


class ProductionGrid:
    """Machine `faulty` has the DIRECTORIES in `on_disk` on the file system `disk`. disks_slow() needs `can_be_slow`."""

    def __init__(self, faulty: int, on_disk: tuple[str, ...], can_be_slow: bool = False) -> None:
        self.faulty, self.on_disk, self.can_be_slow = faulty, on_disk, can_be_slow
        self.services: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> Self:
        with contextlib.ExitStack() as stack:
            top = stack.enter_context(tempfile.TemporaryDirectory(prefix="mcomp-test-", dir="/var/tmp"))
            stack.enter_context(mock.patch.dict(os.environ, XDG_CONFIG_HOME=top))
            self.top = pathlib.Path(top)
            self.config = self.top / "lab/mcomp.cfg"
            self.network = stack.enter_context(contextlib.closing(network.Network(len(HOSTS))))
            self.dns = stack.enter_context(NameServer({host: self.network.host(i) for i, host in enumerate(HOSTS)}))
            stack.callback(self.dns.shutdown)
            for name, text in ("resolv.conf", "nameserver 127.0.0.1\n"), ("nsswitch.conf", "hosts: files dns\n"):
                (self.top / name).write_text(text)
                run("mount", "--bind", self.top / name, f"/etc/{name}")
                stack.callback(run, "umount", "--lazy", f"/etc/{name}")
            if self.on_disk:
                self.disk = Disk(self.top / "disk")
                stack.callback(self.disk.unmount)
            init = [program("mcomp"), "init", "--production", "lab", "--name", "lab", "--size", "16MiB", *HOSTS]
            subprocess.run(init, cwd=top, stdout=subprocess.DEVNULL, check=True)
            for machine in range(len(HOSTS)):
                self._install(machine)
                stack.callback(run, "umount", "--lazy", self._home(machine) / "shm")
                self.start(machine)
                stack.callback(self.kill, machine)
            self._cleanup = stack.pop_all()
        return self

    def __exit__(self, kind: type | None, *_: object) -> None:
        with self._cleanup:
            for machine, host in enumerate(HOSTS if kind else ()):
                print(f"---- {host}", *self.read_log(machine).splitlines()[-80:], sep="\n", flush=True)

    def _home(self, machine: int) -> pathlib.Path:
        return self.top / "lab/machines" / HOSTS[machine]

    def _install(self, machine: int) -> None:
        home = self._home(machine)
        for name in DIRECTORIES:
            if machine == self.faulty and name in self.on_disk:
                (home / name).symlink_to(self.disk.path / name)
            (home / name).resolve().mkdir(mode=0o700)
        for name in "shm", "weak-disk", "state/journal", "state/snapshots":
            (home / name).mkdir()
        (home / "resolv.conf").write_text(f"nameserver {self.network.test_host(machine)}\noptions timeout:30\n")
        run("mount", "-t", "tmpfs", "none", home / "shm")

    def read_log(self, machine: int) -> str:
        return (self._home(machine) / "log").read_text()

    def mcomp(self, *arguments: object, timeout_s: int = PATIENCE_S, kill_after_s: int = PROGRAM_S) -> Any:
        """Returns the JSON output of a command, or None."""
        command = [program("mcomp"), "--json", f"--config={self.config}", f"--timeout={timeout_s}s"]
        done = subprocess.run([*command, *map(str, arguments)], capture_output=True, timeout=kill_after_s, check=False)
        return json.loads(done.stdout or "null")

    # ---- services ----

    def start(self, machine: int) -> None:
        home = self._home(machine)
        # Another machine's mount would keep a failed file system alive.
        script = BOOT if machine == self.faulty or not self.on_disk else f"umount --lazy {self.disk.path}; {BOOT}"
        boot = [*self.network.launcher(machine), "unshare", "--mount", "sh", "-ec", script, "boot"]
        if self.can_be_slow:
            boot += ["env", f"LD_PRELOAD={program('weak_disk')}", f"MCOMP_TEST_DISK={home}/weak-disk"]
        with (home / "log").open("ab") as log:
            command = [*boot, program("mcomp"), f"--config={home}/mcomp.cfg", "run"]
            self.services[machine] = subprocess.Popen(command, cwd=home, stdout=log, stderr=log, start_new_session=True)

    def list_daemons(self, machine: int) -> list[int]:
        """Omits processes that have exited, but of which the kernel keeps a thread inside a frozen file system."""
        pids = []
        for pid in filter(str.isdigit, os.listdir("/proc")):
            with contextlib.suppress(*EXITED):
                if os.getsid(int(pid)) == self.services[machine].pid != int(pid) and not has_exited(pid):
                    pids.append(int(pid))
        return pids

    def kill(self, machine: int) -> None:
        self.services[machine].send_signal(signal.SIGSTOP)
        for pid in self.list_daemons(machine):
            with contextlib.suppress(*EXITED):
                os.kill(pid, signal.SIGKILL)
        self.services[machine].kill()
        wait_for_end(self.services[machine])

    # ---- faults ----

    @contextlib.contextmanager
    def machine_lost(self, machine: int) -> Iterator[None]:
        """Cuts a machine off, and kills its processes and memory. The caller starts it again."""
        self.network.unplug(machine)
        self.kill(machine)
        wait_until(lambda: not self.list_daemons(machine), what="the end of the killed processes")
        for path in (self._home(machine) / "shm").iterdir():
            path.unlink()
        yield
        self.network.plug(machine)

    @contextlib.contextmanager
    def disk_failed(self) -> Iterator[None]:
        """The repair stops the service, to mount the disk again. The caller starts it again."""
        self.disk.fail()
        yield
        self.services[self.faulty].terminate()
        wait_for_end(self.services[self.faulty])
        self.disk.unmount()
        self.disk.mount()

    @contextlib.contextmanager
    def disks_slow(self, sync_ms: int, *machines: int) -> Iterator[None]:
        """Delays each sync on these machines."""
        for machine in machines:
            (self._home(machine) / "weak-disk/shared").touch()
            (self._home(machine) / "weak-disk/slow").write_text(str(sync_ms))
        yield
        for machine in machines:
            (self._home(machine) / "weak-disk/slow").unlink()

    @contextlib.contextmanager
    def link_cut(self, *, outbound: bool, inbound: bool) -> Iterator[None]:
        """Drops packets between the faulty machine and the next one."""
        other = (self.faulty + 1) % len(HOSTS)
        directions = [(self.faulty, other)] * outbound + [(other, self.faulty)] * inbound
        for sender, receiver in directions:
            self.network.lose_all(sender, self.network.host(receiver))
        yield
        for sender, receiver in directions:
            self.network.lose_no_more(sender, self.network.host(receiver))

    @contextlib.contextmanager
    def large_packets_lost(self) -> Iterator[None]:
        """Gives the faulty machine's port on the switch too small an MTU, of which no sender learns."""
        for holder in self.network.holders:  # offloaded packets would pass in spite of it
            network.ip("link", "set", "grid", "gso_max_segs", 1, holder=holder)
            network.ip("route", "flush", "cache", holder=holder)
        network.ip("link", "set", f"plug{self.faulty}", "mtu", 1400)
        yield
        network.ip("link", "set", f"plug{self.faulty}", "mtu", 1500)

    @contextlib.contextmanager
    def file_damaged(self, name: str) -> Iterator[None]:
        """Cuts a file on the faulty machine short, in the middle of a PEM block or a section."""
        path = self._home(self.faulty) / name
        text = path.read_text()
        path.write_text(text[: max(text.rfind("}"), text.rfind("-----END"))])
        yield
        path.write_text(text)

    @contextlib.contextmanager
    def dns_hung(self) -> Iterator[None]:
        self.dns.ignored = self.network.test_host(self.faulty).rpartition(".")[0]
        yield
        self.dns.ignored = ""


def has_exited(pid: str) -> bool:
    """Returns True if the main thread has ended, or will as soon as the kernel releases it."""
    pending = pathlib.Path(f"/proc/{pid}/status").read_text().partition("SigPnd:")[2].split()[0]
    return read_stat(f"/proc/{pid}")[0] == b"Z" or bool(int(pending, 16) >> (signal.SIGKILL - 1) & 1)
