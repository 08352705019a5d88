# SPDX-License-Identifier: Apache-2.0
"""Disks over NBD: an nbdkit of a test's own, and a client that says exactly what it is told to."""
import os
import shutil
import signal
import socket
import struct
import subprocess
import tempfile

from lib.grid import SANITIZER_MARKS, program
from lib.waiting import PATIENCE_S, wait_for_end, wait_until

PLUGIN = os.path.abspath(os.path.join(os.path.dirname(program("mcomp")), "..", "nbdkit", "nbdkit-mcomp-plugin.so"))
READ_ONLY, FLUSH, FUA, TRIM, WRITE_ZEROES, MULTI_CONN, FAST_ZERO = 1 << 1, 1 << 2, 1 << 3, 1 << 5, 1 << 6, 1 << 8, 1 << 11
OPTION_MAGIC, REQUEST_MAGIC, REPLY_MAGIC = b"IHAVEOPT", 0x25609513, 0x67446698
EXPORT_NAME, READ, WRITE, DISCONNECT, FLUSH_ALL, DISCARD, ZERO = 1, 0, 1, 2, 3, 4, 6
WITH_FUA, WITH_FAST_ZERO = 1 << 0, 1 << 4


def missing():
    """Why no disk can be tested here; None: it can."""
    if not shutil.which("nbdkit"):
        return "nbdkit is missing: scripts/install-deps clients"
    if not os.path.exists(PLUGIN):
        return "the plugin was not built: scripts/install-deps clients, and configure again"
    return None


def plain_environment():
    """Without a configuration of the user's. Names the file, so that the plugin never contacts the default address."""
    return {**{name: value for name, value in os.environ.items() if name != "MCOMP_URL"}, "MCOMP_CONFIG": "mcomp.cfg"}


def is_alive(pid):
    """Also of a process that is nobody's child any more, and that nobody waits for."""
    try:
        with open(f"/proc/{pid}/stat", encoding="utf-8") as file:
            return file.read().rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


class Nbdkit:
    """nbdkit with a plugin and its words, for the length of a block, at `uri`: on a socket of its own, or on a port of 127.0.0.1."""

    def __init__(self, *arguments, port=None, cwd="/", environment=None, foreground=True):
        self.arguments, self.port, self.cwd, self.environment = arguments, port, cwd, {**plain_environment(), **(environment or {})}
        self.foreground = foreground

    def __enter__(self):
        self.directory = tempfile.mkdtemp(prefix="mcomp-nbd-")
        self.socket, self.error_path, self.pid_path = (os.path.join(self.directory, name) for name in ("socket", "error", "pid"))
        where = ["-i", "127.0.0.1", "-p", str(self.port)] if self.port else ["-U", self.socket]
        self.uri = f"nbd://127.0.0.1:{self.port}" if self.port else f"nbd+unix:///?socket={self.socket}"
        with open(self.error_path, "wb") as error:
            self.process = subprocess.Popen(["nbdkit", "-f" if self.foreground else "-n", "-P", self.pid_path, *where, *self.arguments],
                                            stdin=subprocess.DEVNULL, stdout=error, stderr=error, cwd=self.cwd, env=self.environment)
        try:
            wait_until(lambda: self._pid() or self.process.poll(), what="nbdkit")
            if self.process.poll():
                raise AssertionError(f"nbdkit ended with {self.process.returncode}:\n{self.log()}")
        except BaseException:
            self._clean()
            raise
        return self

    def __exit__(self, kind, *_):
        try:
            code = self.end()
            log = self.log()
        finally:
            self._clean()
        if kind is None and (code != 0 or any(mark in log for mark in SANITIZER_MARKS)):
            raise AssertionError(f"nbdkit ended with {code}:\n{log}")

    def _pid(self):
        """0 until it serves."""
        if not os.path.exists(self.pid_path):
            return 0
        with open(self.pid_path, encoding="ascii") as file:
            return int(file.read() or "0")

    def end(self):
        """Ask it to end, and return its exit code."""
        if not self.foreground and is_alive(self._pid()):
            os.kill(self._pid(), signal.SIGTERM)
            wait_until(lambda: not is_alive(self._pid()), what="the end of nbdkit")
        self.process.terminate()
        return wait_for_end(self.process)

    def log(self):
        with open(self.error_path, encoding="utf-8", errors="replace") as file:
            return file.read()

    def _clean(self):
        if not self.foreground and is_alive(self._pid()):
            os.kill(self._pid(), signal.SIGKILL)
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        shutil.rmtree(self.directory, ignore_errors=True)


class Disk:
    """One connection. Requests may be sent ahead: send() returns a ticket, with which take() gives the answer. Errors are OSError with the number that the
    server gave."""

    def __init__(self, nbdkit):
        self.socket = socket.socket(socket.AF_UNIX)
        self.socket.settimeout(2 * PATIENCE_S)
        self.socket.connect(nbdkit.socket)
        self.answers, self.lengths, self.last = {}, {}, 0
        magic, option, _ = struct.unpack(">8s8sH", self._receive(18))
        if (magic, option) != (b"NBDMAGIC", OPTION_MAGIC):
            raise AssertionError(f"no NBD server: {magic} {option}")
        self.socket.sendall(struct.pack(">I8sII", 3, OPTION_MAGIC, EXPORT_NAME, 0))
        self.size, self.flags = struct.unpack(">QH", self._receive(10))

    def __enter__(self):
        return self

    def __exit__(self, *_):
        try:
            self.send(DISCONNECT)
        except OSError:
            pass  # the server was quicker
        self.socket.close()

    def _receive(self, count):
        data = bytearray()
        while len(data) < count:
            part = self.socket.recv(min(count - len(data), 1 << 20))
            if not part:
                raise ConnectionResetError("the server has closed the connection")
            data += part
        return bytes(data)

    def send(self, kind, offset=0, length=0, data=b"", flags=0):
        self.last += 1
        self.lengths[self.last] = length if kind == READ else 0
        self.socket.sendall(struct.pack(">IHHQQI", REQUEST_MAGIC, flags, kind, self.last, offset, length or len(data)) + data)
        return self.last

    def take(self, ticket):
        while ticket not in self.answers:
            magic, error, other = struct.unpack(">IIQ", self._receive(16))
            if magic != REPLY_MAGIC:
                raise AssertionError(f"no answer: {magic:#x}")
            length = self.lengths.pop(other)
            self.answers[other] = (error, b"" if error else self._receive(length))
        error, data = self.answers.pop(ticket)
        if error:
            raise OSError(error, os.strerror(error))
        return data

    def read(self, offset, length):
        return self.take(self.send(READ, offset, length))

    def write(self, offset, data, flags=0):
        self.take(self.send(WRITE, offset, data=data, flags=flags))

    def zero(self, offset, length, flags=0):
        self.take(self.send(ZERO, offset, length, flags=flags))

    def trim(self, offset, length):
        self.take(self.send(DISCARD, offset, length))

    def flush(self):
        self.take(self.send(FLUSH_ALL))
