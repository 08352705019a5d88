# SPDX-License-Identifier: Apache-2.0
"""A full-screen command on a terminal that can be looked at."""
import fcntl
import os
import pty
import re
import select
import struct
import subprocess
import termios
import time
import unittest

from cli import command_line, environment
from lib.waiting import PATIENCE_S, wait_for_end

try:
    import pyte
except ImportError:
    pyte = None

KEYS = {"UP": "\033OA", "DOWN": "\033OB", "RIGHT": "\033OC", "LEFT": "\033OD", "PAGE_UP": "\033[5~", "PAGE_DOWN": "\033[6~", "HOME": "\033OH", "END": "\033OF",
        "ENTER": "\r", "ESCAPE": "\033", "BACKSPACE": "\177", "TAB": "\t"}


class Screen:
    """mcomp ARGUMENTS on a terminal of its own. Every wait is for something to be seen."""

    def __init__(self, *arguments, config=None, columns=80, lines=24, env=None):
        if not pyte:
            raise unittest.SkipTest("the Python library pyte is missing (scripts/install-deps test)")
        try:
            self.master, slave = pty.openpty()
        except OSError as error:
            raise unittest.SkipTest(f"no pseudo-terminals here: {error}") from None
        self.screen = pyte.Screen(columns, lines)
        self.stream = pyte.ByteStream(self.screen)
        self._set_size(columns, lines)
        # Plain text, unless a test asks for colours. A session of its own: the terminal's, so that SIGWINCH arrives.
        env = {"NO_COLOR": "1", "TERM": "xterm", "LC_ALL": "C.UTF-8", **(env or {})}
        self.process = subprocess.Popen(command_line(arguments, config), stdin=slave, stdout=slave, stderr=slave, env=environment(**env),
                                        start_new_session=True, preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0))
        os.close(slave)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        if self.process.poll() is None:
            self.process.kill()
            self.process.wait()
        os.close(self.master)

    def _set_size(self, columns, lines):
        fcntl.ioctl(self.master, termios.TIOCSWINSZ, struct.pack("HHHH", lines, columns, 0, 0))

    def resize(self, columns, lines):
        self.screen.resize(lines, columns)
        self.screen.reset()
        self._set_size(columns, lines)

    def press(self, *keys):
        for key in keys:
            os.write(self.master, KEYS.get(key, key).encode())

    def _take(self, seconds):
        """Take what the command has drawn; false: nothing within that time, or never again."""
        if not select.select([self.master], [], [], seconds)[0]:
            return False
        try:
            self.stream.feed(os.read(self.master, 65536))
        except OSError:  # Linux says EIO when the other side is closed
            return False
        return True

    @property
    def lines(self):
        return [line.rstrip() for line in self.screen.display]

    def wait_for(self, pattern):
        """Wait until a line matches, and return it."""
        end = time.monotonic() + PATIENCE_S
        while True:
            for line in self.lines:
                if re.search(pattern, line):
                    return line
            if not self._take(1) and (self.process.poll() is not None or time.monotonic() > end):
                shown = "\n".join(self.lines)
                raise AssertionError(f"{pattern!r} was not seen; the screen:\n{shown}")

    def end(self):
        """Wait until the command ends; its exit code."""
        while self.process.poll() is None and self._take(PATIENCE_S):
            pass
        return wait_for_end(self.process)
