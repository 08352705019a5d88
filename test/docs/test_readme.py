#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The program that README.md shows works, and the sessions that it and docs/start/guide.md show go as shown: the same commands in a shell on a terminal, with a
grid's name and ports of its own. What differs from run to run, numbers in tables and messages, is left out of the comparison."""
import importlib.util
import json
import os
import re
import subprocess
import sys
import tempfile
import termios
import threading
import tty
import unittest

from lib import case
from lib.grid import Grid, Port, program
from lib.waiting import PATIENCE, PATIENCE_S

HERE = os.path.dirname(os.path.abspath(__file__))
TOP = os.path.join(HERE, "..", "..")
SETUP = ("scripts/install-deps", "export PATH=")  # the test has its own
# A reset, a shell that tells of its jobs, and the speed of what was copied.
NOTICE = re.compile(r" op=reset |^(?:bash|environment): line \d+: +\d+ Killed |^\[\d+\][-+ ]|^[\d.]+ \w+ (?:written at|from \w+ saved to) ")
PROGRESS = re.compile(r"(?:[^\r\n]*\033\[K\r?)+")  # is shown where the machine is slow, and deleted
STEP = "\036"  # ends the output of each
BIG_BYTES = 3 << 20
SESSIONS = 3  # where the machine stands still within the one command that waits for half a second, another message is shown
# Where the page leaves the time-out to mcomp, a slow machine may need more; and a server that was started comes before the next command.
PATIENT = f'mcomp() {{ case " $* " in *" --timeout "*) command mcomp "$@";; *) command mcomp --timeout {PATIENCE} "$@";; esac; }}'
STARTED = "mcomp status >/dev/null 2>&1"


def session(page, heading):
    """[(command, output as shown)]"""
    with open(os.path.join(TOP, page), encoding="utf-8") as file:
        section = re.search(rf"^## {heading}$(.*?)^## ", file.read(), re.S | re.M).group(1)
    steps = []
    for block in re.findall(r"^```console\n(.*?)^```$", section, re.S | re.M):
        for line in block.splitlines():
            if line.startswith("$ "):
                steps.append((line[2:], []))
            else:
                steps[-1][1].append(line)
    return [(command, "".join(line + "\n" for line in lines)) for command, lines in steps if not command.startswith(SETUP)]


def plain(text):
    """Without what varies."""
    if "NODE  STATE" in text or "attempts:" in text:
        text = re.sub(r"\d[\d.]* (?:[nmu]?s|min)\b", "TIME", text)
        text = re.sub(r"\d+", "N", text)
    return re.sub(r" +", " ", text)


class Readme(unittest.TestCase):
    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        self.name = f"test-readme-{os.getpid()}"
        with open(os.path.join(TOP, "mcomp.cfg"), encoding="utf-8") as file:
            text = file.read().replace('"demo"', f'"{self.name}"')
        for number in (7100, 7101, 7102):
            port = Port()
            self.addCleanup(port.close)
            text = text.replace(f":{number}\"", f":{port.number}\"")
        with open(self.path("mcomp.cfg"), "w", encoding="utf-8") as file:
            file.write(text)
        with open(self.path("big.bin"), "wb") as file:
            file.write(os.urandom(BIG_BYTES))

    def path(self, name):
        return os.path.join(self.folder, name)

    def read(self, name):
        with open(self.path(name), encoding="utf-8", errors="replace") as file:
            return file.read()

    def test_the_file_for_two_copies_on_one_machine(self):
        command = session("docs/run/two-copies.md", "Trying it on one machine")[0][0]
        subprocess.run(command.replace(" mcomp.cfg ", f" {os.path.join(TOP, 'mcomp.cfg')} "), shell=True, cwd=self.folder, check=True)
        done = subprocess.run([program("mcomp"), "-c", self.path("copies.cfg"), "config", "check"], capture_output=True, text=True, check=True)
        self.assertRegex(done.stdout, r"node +second_address")
        for node in range(3):
            self.assertIn(f"127.0.0.1:711{node}", done.stdout)

    def script(self, steps):
        """Each step's output to the terminal, which is file 3; whatever happens, the servers end and their memory is given back."""
        lines = ["set -m", "trap 'kill $(jobs -p) 2>/dev/null; wait; for i in 0 1 2; do mcompd --node $i --reset; done' EXIT"]
        lines.append(PATIENT)
        for command, _ in steps:
            lines.append(f"{{ {command}\n}} >&3 2>&1 </dev/null 3>&-; printf '{STEP}' >&3")
            if command.startswith(("mcompd ", "for ")) and "&" in command:
                lines.append(STARTED)
        return "\n".join(lines) + "\n"

    def test_the_first_steps(self):
        self.check_session("README.md", "Try it", 5)

    @unittest.skipUnless(importlib.util.find_spec("google"), "needs the Python library of protobuf")
    def test_the_program(self):
        """In Python, twice on the same grid."""
        with open(os.path.join(TOP, "README.md"), encoding="utf-8") as file:
            (shown,) = re.findall(r"^```python\n(.*?)^```$", file.read(), re.S | re.M)
        with Grid(nodes=3, segment_size="16MiB") as grid:
            environment = dict(os.environ, MCOMP_CONFIG=grid.config, PYTHONPATH=os.path.join(TOP, "clients", "python"))
            for times in (1, 2):
                done = subprocess.run([sys.executable, "-c", shown], env=environment, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
                self.assertEqual((done.returncode, done.stdout, done.stderr), (0, "mail to ana\n", ""))
                self.assertEqual(json.loads(grid.mcomp("dict", "get", "sessions", "ana").stdout), {"cart": [3, 7]})
                self.assertEqual(grid.mcomp("read", "note", 16).stdout, b"Jello\0\0\0" + times.to_bytes(8, "little"))
                self.assertIn(b"0 waiting, 0 delayed, 0 taken", grid.mcomp("jobs", "status", "mails").stdout)

    def test_the_guide(self):
        self.check_session("docs/start/guide.md", "From the shell", 15)

    def check_session(self, page, heading, steps_min):
        steps = session(page, heading)
        self.assertGreaterEqual(len(steps), steps_min)
        for _ in range(SESSIONS - 1):
            try:
                self.run_session(steps)
                return
            except AssertionError:
                pass
        self.run_session(steps)

    def on_terminal(self, script, environment):
        """What each step shows there, and how the shell ended."""
        screen, terminal = os.openpty()
        tty.setraw(terminal)  # lines end as they were written
        termios.tcsetwinsize(terminal, (50, 160))  # room for all columns
        output = []

        def look():
            try:
                while data := os.read(screen, 1 << 16):
                    output.append(data)
            except OSError:
                pass  # nobody has the terminal open any more

        reader = threading.Thread(target=look, daemon=True)
        reader.start()
        try:
            done = subprocess.run(["bash", "-c", f"exec 3>&{terminal} {terminal}>&-\n{script}"], cwd=self.folder, env=environment, pass_fds=[terminal],
                                  capture_output=True, text=True, timeout=2 * PATIENCE_S, check=False)
        finally:
            os.close(terminal)
            reader.join(PATIENCE_S)
            os.close(screen)
        return b"".join(output).decode(errors="replace").split(STEP)[:-1], done

    def run_session(self, steps):
        folders = ":".join(os.path.dirname(program(name)) for name in ("mcompd", "mcomp"))
        environment = dict(os.environ, PATH=f"{folders}:{os.environ['PATH']}", NO_COLOR="1")
        environment.pop("MCOMP_CONFIG", None)
        shown_there, done = self.on_terminal(self.script(steps), environment)
        logs = "".join(self.read(name) for name in sorted(os.listdir(self.folder)) if name.endswith(".log"))
        for (command, shown), output in zip(steps, shown_there, strict=True):
            got = "".join(line for line in PROGRESS.sub("", output).splitlines(keepends=True) if not NOTICE.search(line)).replace(self.name, "demo")
            if shown and not got.endswith("\n"):
                got += "\n"  # as a terminal shows bytes without a line's end before the next prompt
            self.assertEqual(plain(got), plain(shown), f"of: {command}\n{done.stderr}\n{logs}")
        left = [name for name in os.listdir("/dev/shm") if self.name in name]
        self.assertEqual(left, [])


if __name__ == "__main__":
    case.main()
