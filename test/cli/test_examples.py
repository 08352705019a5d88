#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Every example in the help and in the man pages can be run as it stands."""
import fcntl
import json
import os
import pty
import re
import select
import shutil
import signal
import subprocess
import termios
import unittest

from cli import TOP, commands, environment, run
from lib import case
from lib.grid import Grid, neighbours, program
from lib.waiting import wait_for_end

GOLDEN = os.path.join(TOP, "test", "compat", "golden", "snapshot-v1.mcsnap")
PAGES = os.path.join(TOP, "docs", "man")
TEXTS = {"sessions.jsonl": '{"key": "ana", "value": {"cart": [3, 7]}}\n', "prices.csv": "product,price\napple,0.3\n", "users.json": '{"id": "ana"}\n'}
SNAPSHOTS = ("snapshots/demo-00000100-20260203T101112Z.mcsnap", "backup/demo-00000100-20260203T101112Z.mcsnap", "yesterday.mcsnap", "today.mcsnap")
SCREENS = r"\bless\b|mcomp (dump|top(?!.* -n| .*\|)|map --live)"  # they end at q
INTERRUPTED = (0, 130, -signal.SIGINT)
NOTHING_THERE = r"mcomp clients end"  # 1: there is no such client
ENDLESS = r"mcomp (--json )?(watch|web|top(?!.* -n)|log .*--follow)"  # they end at Ctrl-C, if not before


def in_help(command: str) -> list[str]:
    """Examples of a command."""
    text = run(*command.split(), "--help").stdout
    return [line.strip() for line in text.split("\nExamples:\n")[1].splitlines()]


def in_page(name: str) -> list[str]:
    """Those of a page: what stands behind a prompt."""
    with open(os.path.join(PAGES, name), encoding="utf-8") as file:
        lines = re.findall(r"^(?:\.Dl )?\$ (.*)$", file.read(), re.M)
    for roff, plain in ((r"\(dq", '"'), (r"\(rs", "\\"), (r"\-", "-"), (r"\e", "\\")):
        lines = [line.replace(roff, plain) for line in lines]
    return lines


class Terminal:
    """A command line for bash on a terminal of its own."""

    def __init__(self, line: str, folder: str) -> None:
        """In the folder, where mcomp.cfg is, too."""
        self.master, slave = pty.openpty()
        path = os.pathsep.join([os.path.dirname(program("mcomp")), os.environ["PATH"]])
        env = environment(PATH=path, HOME=folder, MCOMP_CONFIG=os.path.join(folder, "mcomp.cfg"), MCOMP_NODE="0", LC_ALL="C.UTF-8", LESS="")
        self.process = subprocess.Popen(["bash", "-c", f"set -o pipefail; {line}"], stdin=slave, stdout=slave, stderr=slave, cwd=folder, env=env,
                                        start_new_session=True, preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0))
        os.close(slave)
        self.seen = ""

    def take(self) -> bool:
        """Take what it has written. False: nothing within a second, or it has ended."""
        if not select.select([self.master], [], [], 1)[0]:
            return False
        try:
            self.seen += os.read(self.master, 65536).decode("utf-8", "replace")
        except OSError:  # Linux says EIO when the other side is closed
            return False
        return True

    def press(self, keys: str) -> None:
        os.write(self.master, keys.encode())

    def end(self) -> int:
        while self.process.poll() is None:
            self.take()
        while self.take():
            pass
        os.close(self.master)
        return wait_for_end(self.process)


class OfDaemons(unittest.TestCase):
    def test_in_their_help(self) -> None:
        grid = self.enterContext(Grid(start=False, snapd=True))
        running = []
        for name in ("mcompd", "mcomp-snapd"):
            text = subprocess.run([program(name), "--help"], capture_output=True, text=True, check=True).stdout
            (example,) = re.findall(r"^Example: (.*)$", text, re.M)
            path = os.pathsep.join([os.path.dirname(program(name)), os.environ["PATH"]])
            process = subprocess.Popen(["bash", "-c", f"exec {example}"], stderr=subprocess.PIPE, text=True, cwd=grid.directory, env=environment(PATH=path))
            running.append(process)
            assert process.stderr
            seen = ""
            while "op=ready" not in seen:
                line = process.stderr.readline()
                self.assertTrue(line, seen)
                seen += line
        for process in reversed(running):
            process.send_signal(signal.SIGTERM)
            process.communicate()
            self.assertEqual(process.returncode, 0)


class Examples(unittest.TestCase):
    def setUp(self) -> None:
        self.grid = self.enterContext(Grid(nodes=3, segment_size="27MiB", snapd=True))  # 64MiB + 16MiB are in it
        self.ports = neighbours(3)
        for port in self.ports:
            self.addCleanup(port.close)
        for name in SNAPSHOTS:
            os.makedirs(os.path.dirname(self.grid.path(name)) or ".", exist_ok=True)
            shutil.copy(GOLDEN, self.grid.path(name))
        for name in ("data.bin", "table.bin"):
            with open(self.grid.path(name), "wb") as file:
                file.write(os.urandom(100000))
        for name, text in TEXTS.items():
            with open(self.grid.path(name), "w", encoding="utf-8") as file:
                file.write(text)
        shutil.copy(self.grid.config, self.grid.path("new.cfg"))
        os.mkdir(self.grid.path(".zfunc"))
        if shutil.which("zstd"):
            subprocess.run(["zstd", "-q", self.grid.path("data.bin"), "-o", self.grid.path("data.zst")], check=True)

    def attempt(self, line: str) -> None:
        """Run it to its end, which some reach only when somebody presses keys, or writes to the grid."""
        terminal = Terminal(line, self.grid.directory)
        while terminal.process.poll() is None:
            fresh = terminal.take()
            if "[y/N]" in terminal.seen:
                terminal.press("y\n")
                terminal.seen = ""
            elif re.search(SCREENS, line) and terminal.seen:
                terminal.press("q")
            elif re.search(ENDLESS, line) and terminal.seen:
                terminal.press("\x03")
            elif "watch" in line and not fresh:
                self.grid.mcomp("add", 0x1000, 1)
                self.grid.mcomp("write", 64, "--hex", "01000000")
                self.grid.mcomp("add", 0, 1)
        code = terminal.end()
        ended = INTERRUPTED if re.search(ENDLESS, line) else (0, 128 + signal.SIGPIPE) if "| less" in line else (0,)
        if re.search(NOTHING_THERE, line):
            ended = (0, 1)
        self.assertIn(code, ended, f"{line}\n{terminal.seen}")

    def name_memory(self, where: str) -> None:
        """The regions that examples speak of, and no others; on a node whose memory no example writes to."""
        there = json.loads(self.grid.mcomp("--json", "region", "list").stdout)["regions"]
        for region in there:
            if not region["part_of"]:  # those go with the first part
                self.grid.mcomp("region", "drop", region["name"])
        if where in ("region show", "region grow", "region drop"):
            self.grid.mcomp("region", "create", "jobs", "1MiB", "--node", 1)
        elif where in ("lock", "lock list"):
            self.grid.mcomp("region", "create", "backup" if where == "lock list" else "jobs", "1KiB", "--node", 1)
        elif where.startswith("dict "):
            self.grid.mcomp("region", "create", "dict/sessions", "1MiB", "--node", 1)
            self.grid.mcomp("dict", "put", "sessions", "ana", "x")
        elif where.startswith("jobs "):
            self.grid.mcomp("region", "create", "jobs/mails", "1MiB", "--node", 1)
            self.grid.mcomp("jobs", "put", "mails", "x")
        elif where.startswith("log "):
            self.grid.mcomp("region", "create", "log/orders", "1MiB", "--node", 1)
            self.grid.mcomp("log", "append", "orders", "x")
        elif where == "bench":
            self.grid.mcomp("region", "create", "scratch", "1MiB", "--node", 1)

    def make_certificates(self, where: str) -> None:
        """Those that examples speak of."""
        if not where.startswith("cert ") or where == "cert init":
            return
        for folder in ("tls", ".config"):
            shutil.rmtree(self.grid.path(folder), ignore_errors=True)
        os.makedirs(self.grid.path(".config/mcomp"))
        self.grid.mcomp("cert", "init")
        if where in ("cert renew", "cert list", "cert show"):
            self.grid.mcomp("cert", "user", "ana")
            shutil.copy(self.grid.path("tls/user-ana.crt"), self.grid.path(".config/mcomp/demo.crt"))

    def all_of(self, where: str, lines: list[str]) -> None:
        """In their order: one may use what another has made."""
        self.assertTrue(lines, where)
        self.grid.mcomp("write", 4096, "--hex", "00" * 8)
        self.grid.mcomp("write", "64MiB", "--hex", "00" * 8)
        self.name_memory(where)
        self.make_certificates(where)
        serving: Terminal | None = None
        for line in lines:
            tools = re.findall(r"\b(jq|zstd|less|sha256sum)\b", line)
            if not all(shutil.which(tool) for tool in tools):
                continue
            line = re.sub(r"(serve \S+)( --listen \S+)?", rf"\1 --listen 127.0.0.1:{self.ports[0].number}", line)
            line = re.sub(r"(mcomp web(?: --write)?)(?: --listen \S+)?", rf"\1 --listen 127.0.0.1:{self.ports[1].number}", line)
            with self.subTest(where=where, example=line):
                if "serve" not in line:
                    self.attempt(line)
                    continue
                self.stop(serving)
                serving = Terminal(line, self.grid.directory)
                while "Ctrl-C" not in serving.seen and serving.process.poll() is None:
                    serving.take()
        self.stop(serving)

    def stop(self, serving: Terminal | None) -> None:
        if serving:
            serving.press("\x03")
            self.assertIn(serving.end(), INTERRUPTED, serving.seen)

    def test_in_help_and_pages(self) -> None:
        told: set[str] = set()
        for name in commands():
            lines = in_help(name)
            self.all_of(name, lines)
            told |= {line.partition(" #")[0].strip() for line in lines}
        for name in sorted(os.listdir(PAGES)):
            lines = in_page(name) if name.endswith(".1") and name.startswith("mcomp") else []
            if set(lines) - told:
                self.all_of(name, lines)


if __name__ == "__main__":
    case.main()
