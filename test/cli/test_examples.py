#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Every example in the help and in the man pages runs as written."""

import fcntl
import json
import os
import pty
import re
import select
import shutil
import signal
import subprocess
import tempfile
import termios
import unittest

from cli import TOP, commands, environment, run, write_table_files
from lib import case
from lib.grid import Grid, neighbours, program
from lib.snapshots import assert_in_time, repeat_if_late
from lib.waiting import PATIENCE, wait_for_end

GOLDEN = os.path.join(TOP, "test", "compat", "golden", "snapshot-v1.mcsnap")
PAGES = os.path.join(TOP, "docs", "man")
TEXTS = {
    "sessions.jsonl": '{"key": "ana", "value": {"cart": [3, 7]}}\n',
    "prices.csv": "product,price\napple,0.3\n",
    "users.json": '{"id": "ana"}\n',
}
SNAPSHOTS = (
    "snapshots/demo-00000100-20260203T101112Z.mcsnap",
    "backup/demo-00000100-20260203T101112Z.mcsnap",
    "yesterday.mcsnap",
    "today.mcsnap",
)
SCREENS = r"\bless\b|mcomp (dump|top(?!.* -n| .*\|)|map --live)"  # full-screen commands, which quit on q
INTERRUPTED = (0, 130, -signal.SIGINT)
MAY_FIND_NOTHING = r"mcomp (clients end|snapshot unlabel ana:)"  # these exit with 1, since the grid has no users
# commands whose default timeout of 2 or 3 s can expire on a slow machine
SHORT_TIMEOUT = (
    r"\bmcomp(?= (--json )?(status|snapshot status|machine list|txn list|copies|recover|map|clients|top|dump|stats)\b)"
)
# may run until Ctrl-C
ENDLESS = r"mcomp (--json |--timeout \S+ )?(dev|run$|watch|web|top(?!.* -n)|log .*--follow|jobs schedule|jobs work(?!.* --wait))"


def help_examples(command: str) -> list[str]:
    """Returns the examples in a command's help."""
    text = run(*command.split(), "--help").stdout
    return [line.strip() for line in text.split("\nExamples:\n")[1].splitlines()]


def man_page_examples(name: str) -> list[str]:
    """Returns the commands that follow a prompt in a man page."""
    with open(os.path.join(PAGES, name), encoding="utf-8") as file:
        lines = re.findall(r"^(?:\.Dl )?\$ (.*)$", file.read(), re.M)
    for roff, plain in ((r"\(dq", '"'), (r"\(rs", "\\"), (r"\-", "-"), (r"\e", "\\")):
        lines = [line.replace(roff, plain) for line in lines]
    return lines


class Terminal:
    """Runs a bash command line on its own pseudo-terminal."""

    def __init__(self, line: str, directory: str) -> None:
        """Runs the line in `directory`, which contains mcomp.cfg."""
        self.master, slave = pty.openpty()
        path = os.pathsep.join([os.path.dirname(program("mcomp")), os.environ["PATH"]])
        env = environment(
            PATH=path,
            HOME=directory,
            MCOMP_CONFIG=os.path.join(directory, "mcomp.cfg"),
            MCOMP_NODE="0",
            LC_ALL="C.UTF-8",
            LESS="",
        )
        self.process = subprocess.Popen(
            ["bash", "-c", f"set -o pipefail; {line}"],
            stdin=slave,
            stdout=slave,
            stderr=slave,
            cwd=directory,
            env=env,
            start_new_session=True,
            preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
        )
        os.close(slave)
        self.seen = ""

    def read_output(self) -> bool:
        """Appends pending output to `seen`. Returns false if there is none within a second, or the terminal is
        closed."""
        if not select.select([self.master], [], [], 1)[0]:
            return False
        try:
            self.seen += os.read(self.master, 65536).decode("utf-8", "replace")
        except OSError:  # Linux returns EIO once the other side is closed
            return False
        return True

    def press(self, keys: str) -> None:
        os.write(self.master, keys.encode())

    def wait(self) -> int:
        while self.process.poll() is None:
            self.read_output()
        while self.read_output():
            pass
        os.close(self.master)
        return wait_for_end(self.process)


class DaemonExamples(unittest.TestCase):
    def test_examples_in_help(self) -> None:
        grid = self.enterContext(Grid(start=False, snapd=True))
        running = []
        for name in ("mcompd", "mcomp-snapd"):
            text = subprocess.run([program(name), "--help"], capture_output=True, text=True, check=True).stdout
            (example,) = re.findall(r"^Example: (.*)$", text, re.M)
            path = os.pathsep.join([os.path.dirname(program(name)), os.environ["PATH"]])
            process = subprocess.Popen(
                ["bash", "-c", f"exec {example}"],
                stderr=subprocess.PIPE,
                text=True,
                cwd=grid.directory,
                env=environment(PATH=path),
            )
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
        # large enough for 16 MiB at address 64 MiB
        self.grid = self.enterContext(Grid(nodes=3, segment_size="27MiB", snapd=True))
        # journals refuse a tmpfs
        self.disk = self.enterContext(tempfile.TemporaryDirectory(prefix="mcomp-test-", dir="/var/tmp"))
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

    def run_example(self, line: str) -> None:
        if "snapshot now" in line:
            repeat_if_late(lambda: self.try_example(line))
        else:
            self.try_example(line)

    def try_example(self, line: str) -> None:
        """Runs an example until it exits, pressing keys or writing to the grid if it waits for that."""
        if "--timeout" in line:
            command = re.sub(r"(?<=status --timeout )\w+", PATIENCE, line)
        else:
            command = re.sub(SHORT_TIMEOUT, f"mcomp --timeout {PATIENCE}", line)
        terminal = Terminal(command, self.grid.directory)
        while terminal.process.poll() is None:
            fresh = terminal.read_output()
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
        code = terminal.wait()
        if code and "snapshot now" in line:
            assert_in_time(terminal.seen)
        ended = INTERRUPTED if re.search(ENDLESS, line) else (0, 128 + signal.SIGPIPE) if "| less" in line else (0,)
        if re.search(MAY_FIND_NOTHING, line):
            ended = (0, 1)
        if "copies --node" in line:  # this grid has one copy; test_compare_copies.py covers the repair
            self.assertIn("no second copy in sync", terminal.seen)
            ended = (1,)
        self.assertIn(code, ended, f"{line}\n{terminal.seen}")

    def create_regions(self, where: str) -> None:
        """Drops all regions, and creates those that the examples of `where` use, on a node that no example writes
        to."""
        self.grid.mcomp("table", "drop", "users", check=False)
        there = json.loads(self.grid.mcomp("--json", "region", "list").stdout)["regions"]
        for region in there:
            if not region["part_of"]:  # the other parts are dropped with the first
                self.grid.mcomp("region", "drop", region["name"])
        if where == "region repair":
            self.grid.mcomp("region", "create", "dict/sessions", "1MiB")
        if where in ("region show", "region grow", "region drop", "region trust"):
            self.grid.mcomp("region", "create", "jobs", "1MiB", "--node", 1)
        elif where in ("lock", "lock list"):
            self.grid.mcomp("region", "create", "backup" if where == "lock list" else "jobs", "1KiB", "--node", 1)
        elif where.startswith(("dict ", "region scrub", "region shrink")):
            self.grid.mcomp("region", "create", "dict/sessions", "1MiB", "--node", 1)
            self.grid.mcomp("dict", "put", "sessions", "ana", "x")
        elif where.startswith("limiter "):
            self.grid.mcomp("limiter", "allow", "logins", "ana", 10, "60s")
        elif where.startswith("jobs "):
            self.grid.mcomp("region", "create", "jobs/mails", "1MiB", "--node", 1)
            self.grid.mcomp("jobs", "put", "mails", "x")
        elif where.startswith("log "):
            self.grid.mcomp("region", "create", "log/orders", "1MiB", "--node", 1)
            self.grid.mcomp("log", "append", "orders", "x")
        elif where == "array show":
            self.grid.mcomp("region", "create", "weights", "--type", "f4", "--shape", "20x8", "--node", 1)
        elif where.startswith(("table ", "mcomp-table", "snapshot diff")):
            write_table_files(self.grid.directory)
            self.grid.mcomp("table", "load", "users", self.grid.path("ids.npy"), self.grid.path("rows.npy"))
            if where in ("table save", "mcomp-table.1", "snapshot diff"):
                self.grid.mcomp("snapshot", "now", "--label", "best")
        elif where in ("snapshot unlabel", "snapshot restore", "mcomp-snapshot.1"):
            for name in ("weights", "bias"):
                self.grid.mcomp("region", "create", name, "4KiB", "--node", 1)
            self.grid.mcomp("region", "create", "dict/runs", "1MiB", "--node", 1)
            self.grid.mcomp("dict", "put", "runs", "step", 1)
            self.grid.mcomp("snapshot", "now", "--label", "best")
        elif where == "bench":
            self.grid.mcomp("region", "create", "scratch", "1MiB", "--node", 1)

    def create_certificates(self, where: str) -> None:
        """Creates the certificates that the examples of `where` use."""
        if not where.startswith("cert ") or where == "cert init":
            return
        for directory in ("tls", ".config"):
            shutil.rmtree(self.grid.path(directory), ignore_errors=True)
        os.makedirs(self.grid.path(".config/mcomp"))
        self.grid.mcomp("cert", "init")
        if where in ("cert renew", "cert list", "cert show"):
            self.grid.mcomp("cert", "user", "ana")
            shutil.copy(self.grid.path("tls/user-ana.crt"), self.grid.path(".config/mcomp/demo.crt"))

    def run_examples(self, where: str, lines: list[str]) -> None:
        """Runs the examples in order, since one may use what an earlier one created."""
        self.assertTrue(lines, where)
        self.grid.mcomp("write", 4096, "--hex", "00" * 8)
        self.grid.mcomp("write", "64MiB", "--hex", "00" * 8)
        self.create_regions(where)
        self.create_certificates(where)
        if any("newest" in line for line in lines):  # an earlier example may have abandoned it
            self.grid.mcomp("snapshot", "now")
        serving: Terminal | None = None
        for line in lines:
            tools = re.findall(r"\b(jq|zstd|less|sha256sum)\b", line)
            if not all(shutil.which(tool) for tool in tools):
                continue
            line = re.sub(r"(serve \S+)( --listen \S+)?", rf"\1 --listen 127.0.0.1:{self.ports[0].number}", line)
            line = re.sub(
                r"(mcomp web(?: --write)?)(?: --listen \S+)?", rf"\1 --listen 127.0.0.1:{self.ports[1].number}", line
            )
            # else a slow stop exits with 4
            line = line.replace("mcomp jobs work", f"mcomp --timeout {PATIENCE} jobs work")
            line = re.sub(r"mcomp dev(?! --free-ports)", "mcomp dev --free-ports", line)
            line = re.sub(r"(mcomp dev .*--data) \S+", rf"\1 {self.disk} --nodes 1", line)
            if case.is_short_run() and "--seconds" not in line:
                line = line.replace("mcomp bench", "mcomp bench --seconds 0.1")
            with self.subTest(where=where, example=line):
                if "serve" not in line:
                    self.run_example(line)
                    continue
                self.stop(serving)
                serving = Terminal(line, self.grid.directory)
                while "Ctrl-C" not in serving.seen and serving.process.poll() is None:
                    serving.read_output()
        self.stop(serving)

    def stop(self, serving: Terminal | None) -> None:
        if serving:
            serving.press("\x03")
            self.assertIn(serving.wait(), INTERRUPTED, serving.seen)

    def test_examples_in_help_and_man_pages(self) -> None:
        in_help_text: set[str] = set()
        for name in commands():
            lines = help_examples(name)
            if not re.match(
                "machine (add|re|cancel)", name
            ):  # test_machine_change.py runs these in a network of its own
                self.run_examples(name, lines)
            in_help_text |= {line.partition(" #")[0].strip() for line in lines}
        for name in sorted(os.listdir(PAGES)):
            lines = man_page_examples(name) if name.endswith(".1") and name.startswith("mcomp") else []
            if set(lines) - in_help_text:
                self.run_examples(name, lines)


if __name__ == "__main__":
    case.main()
