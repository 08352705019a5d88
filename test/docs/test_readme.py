#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs the shell sessions and Python programs of README.md, docs/start/guide.md and docs/use, and compares their output with the pages.

The commands run in bash on a terminal, against `mcomp dev` on free ports."""
import contextlib
import importlib.util
import itertools
import json
import os
import re
import shlex
import subprocess
import sys
import tempfile
import termios
import threading
import tty
import unittest

from lib import case
from lib.grid import Port, program, random_digits
from lib.snapshots import assert_in_time, repeat_if_late
from lib.stalls import assert_answered, repeat_if_stalled
from lib.waiting import PATIENCE, PATIENCE_S

HERE = os.path.dirname(os.path.abspath(__file__))
TOP = os.path.join(HERE, "..", "..")
ACROSS = os.path.abspath(os.path.join(os.environ.get("MCOMP_BUILD", "build/release"), "test", "docs", "docs_across"))
SETUP = ("scripts/install-deps", "build/release/bin/mcomp dev", "export PATH=", "python3 -m venv", "pip install")  # the test has its own setup
# Lines that vary between runs: the log of a reset, the shell's job messages, reports with a speed, a time or a snapshot's name,
# and the warning that journal marks were late.
NOTICE = re.compile(r" op=reset |^(?:bash|environment): line \d+: +\d+ Killed |^\[\d+\][-+ ]"
                    r"|^[\d.]+ \w+ (?:written at|from \w+ saved to) |^restored |^saved the restored data | fetched to |^dictionary \w+ is as of "
                    r"| older than the requested time: ")
PROGRESS = re.compile(r"(?:\r?[^\r\n]*\033\[K\r?)+")  # is shown where the machine is slow, and deleted
STEP = "\036"  # ends the output of each
# Where the page leaves the time-out to mcomp, a slow machine may need more; and a server that was started comes before the next command.
PATIENT = f'mcomp() {{ case " $* " in *" --timeout "*) command mcomp "$@";; *) command mcomp --timeout {PATIENCE} "$@";; esac; }}'
STARTED = "mcomp status >/dev/null 2>&1"
needs_protobuf = unittest.skipUnless(importlib.util.find_spec("google"), "needs the Python library of protobuf")
needs_python_extras = unittest.skipUnless(all(map(importlib.util.find_spec, ("google", "numpy", "crc32c"))),
                                          "needs the Python client with its extras")


def blocks(page, *headings):
    """Returns (language, text) for each shell and Python block in these sections, or in the whole page."""
    with open(os.path.join(TOP, page), encoding="utf-8") as file:
        text = file.read()
    if headings:
        text = "".join(re.search(rf"^##? {heading}$(.*?)(?:^## |\Z)", text, re.S | re.M).group(1) for heading in headings)
    return re.findall(r"^```(console|python)\n(.*?)^```$", text, re.S | re.M)


def session(page, *headings):
    """Returns (command, expected output) for each shell command. Consecutive Python blocks become one command, whose output is not compared."""
    steps = []
    for language, group in itertools.groupby(blocks(page, *headings), key=lambda block: block[0]):
        text = "".join(block for _, block in group)
        if language == "python":
            steps.append((f"{shlex.quote(sys.executable)} -c {shlex.quote(text)} >>python.log", ""))
        else:
            steps += re.findall(r"^\$ (.*)\n((?:(?!\$ ).*\n)*)", text, re.M)
    return [(command, output) for command, output in steps if not command.startswith(SETUP)]


def printed(page, *headings):
    """Returns a step that checks that the Python blocks have printed what the comments after print() show."""
    code = "".join(text for language, text in blocks(page, *headings) if language == "python")
    return "cat python.log", "".join(re.findall(r"print\(.*\) +# (.*\n)", code))


@contextlib.contextmanager
def dev_grid(*options):
    """Runs `mcomp dev`, and yields its connection string, with timeouts for a slow machine."""
    command = [program("mcomp"), "dev", "--free-ports", "--size", "64MiB", "--no-web", "--json", *options]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
        try:
            yield json.loads(process.stdout.readline())["url"] + f"?timeout={PATIENCE}&connect_timeout={PATIENCE}"
        finally:
            process.terminate()
            process.wait(PATIENCE_S)


def plain(text):
    """Masks the numbers in a connection error, and collapses spaces."""
    if "attempts:" in text:
        text = re.sub(r"\d+", "N", text)
    return re.sub(r" +", " ", text)


class Readme(unittest.TestCase):
    def setUp(self):
        self.folder = self.enterContext(tempfile.TemporaryDirectory())
        self.name = f"test-readme-{random_digits()}"

    def write_config(self):
        """Saves the guide's tour.cfg, with a unique grid name and free ports."""
        with open(os.path.join(TOP, "docs/start/guide.md"), encoding="utf-8") as file:
            text = re.search(r"^```text\n(.*?)^```$", file.read(), re.S | re.M)[1].replace('"demo"', f'"{self.name}"')
        for number in (7100, 7101, 7102, 7200, 7201, 7202):
            port = Port()
            self.addCleanup(port.close)
            text = text.replace(f":{number}\"", f":{port.number}\"")
        with open(self.path("tour.cfg"), "w", encoding="utf-8") as file:
            file.write(text)

    def path(self, name):
        return os.path.join(self.folder, name)

    def read(self, name):
        with open(self.path(name), encoding="utf-8", errors="replace") as file:
            return file.read()

    def script(self, steps, has_servers):
        """Returns a script that sends each step's output to the terminal on descriptor 3. If it starts servers, it always stops and resets them."""
        lines = ["set -m", PATIENT]
        if has_servers:
            lines.append("trap 'kill $(jobs -p) 2>/dev/null; wait; for i in 0 1 2; do mcompd --node $i --reset; done' EXIT")
        for command, _ in steps:
            if command == "mcomp snapshot now":
                lines.append(f"{command} >snapshot.log 2>&1; printf '{STEP}' >&3")
                continue
            lines.append(f"{{ {command}\n}} >&3 2>&1 </dev/null 3>&-; printf '{STEP}' >&3")
            if command.startswith(("mcompd ", "for ")) and "&" in command:
                lines.append(STARTED)
        return "\n".join(lines) + "\n"

    def check_on_dev_grid(self, steps, steps_min):
        self.assertGreaterEqual(len(steps), steps_min)
        with dev_grid() as url:
            self.run_session(steps, url)

    @needs_python_extras
    def test_readme(self):
        with open(self.path("share.py"), "w", encoding="utf-8") as file:
            file.write(next(text for language, text in blocks("README.md", "NumPy arrays") if language == "python"))
        # If a stall makes the snapshot fail, the next attempt needs a new array.
        share = f"{shlex.quote(sys.executable)} share.py 2>snapshot.log || mcomp region drop counts >>python.log"
        write, note_time, *undo = session("README.md", "Dictionaries, queues and locks")
        # The README says "a few seconds later": the current second must already show the program's last write.
        in_past = 'mcomp snapshot read --raw "@$(date -Is)" dict/runs 2>>past.log | grep -qa epoch'
        wait = f"SECONDS=0; until {in_past} || ((SECONDS > {PATIENCE_S:.0f})); do sleep 0.2; done"
        undo.insert(1, ("mcomp dict list runs | grep -c best", "0\n"))
        on_disk = self.enterContext(tempfile.TemporaryDirectory(dir="/var/tmp"))
        with dev_grid("--data", on_disk) as url:
            first_steps = [*session("README.md", "Try it"), ("mcomp snapshot read --raw grid.mcsnap 0x3fffffb 10", "hello grid\n")]
            repeat_if_late(lambda: self.run_session(first_steps, url))
            repeat_if_late(lambda: self.run_session([(share, "4.0 81920.0\n")], url))
            self.run_session([write, (wait, ""), note_time, *undo, ("mcomp jobs take reviews", "best\n")], url)

    @needs_protobuf
    def test_guide(self):
        steps = session("docs/start/guide.md", "Start a grid", "Dictionaries, queues and logs", "From a program", "Bytes and addresses")
        self.check_on_dev_grid([*steps, ("mcomp dict get sessions visits", "2\n"), ("mcomp jobs take mails", "welcome bo\n")], 20)

    @needs_protobuf
    def test_dictionaries(self):
        self.check_on_dev_grid([*session("docs/use/dictionaries.md"), ("mcomp dict get sessions visits", "2\n")], 4)

    @needs_protobuf
    def test_near_cache(self):
        self.check_on_dev_grid([*session("docs/reference/near-cache.md"), ("cat python.log", "4\n")], 2)

    def test_jobs(self):
        """The Python workers never return, so the Python client's tests run them."""
        first_job = [("mcomp jobs put mails ana", "1\n"), ("mcomp jobs take mails", "ana\n")]
        self.check_on_dev_grid(first_job + session("docs/use/jobs.md", "Shell"), 5)

    def test_logs(self):
        """The Python readers never return, so the Python client's tests run them."""
        self.check_on_dev_grid([("mcomp log append orders ana", "1\n"), *session("docs/use/logs.md", "Shell")], 3)

    @needs_protobuf
    def test_locks(self):
        self.check_on_dev_grid([*session("docs/use/locks.md"), ("mcomp add counter 0", "1\n")], 2)

    @needs_protobuf
    def test_regions(self):
        self.check_on_dev_grid([*session("docs/use/regions.md"), ("mcomp add accounts 0", "60\n")], 6)

    @needs_python_extras
    def test_arrays(self):
        page = "docs/use/arrays.md"
        with open(self.path("train.py"), "w", encoding="utf-8") as file:
            file.write(blocks(page, "Train with several processes")[0][1])
        train = f"{shlex.quote(sys.executable)} train.py 2>snapshot.log"
        headings = "Arrays", "Read and write", "Append rows", "Use other libraries", "Types and files"
        steps = session(page, *headings)
        self.assertGreaterEqual(len(steps), 2)
        with dev_grid() as url:
            repeat_if_late(lambda: self.run_session([(train, "True\n")], url))
            self.run_session([*steps, printed(page, *headings), ("mcomp save --npy experiment - | cmp - weights.npy", "")], url)

    @needs_protobuf
    def test_transactions(self):
        results = [printed("docs/use/transactions.md"), ("mcomp dict get mails count", "1\n"), ("mcomp add ana 0", "60\n"), ("mcomp add bo 0", "40\n")]
        self.check_on_dev_grid(session("docs/use/transactions.md") + results, 4)

    def test_guide_with_own_servers(self, has_c_library=True):
        self.write_config()
        steps = [("rm -f ops.log", "")]
        headings = "Run the servers yourself", "From C", "The operation log", "Crash a server", "Snapshots"
        for command, shown in session("docs/start/guide.md", *headings):
            if command.startswith("cc "):  # the build has compiled it, with the library's options
                steps.append((f"ln -sf {shlex.quote(ACROSS)} across", ""))
            elif command.endswith("./across") and not has_c_library:  # the guide's alternative for the tarball
                steps.append(("mcomp write 0x3fffffd --text across", ""))
            elif command.endswith(" ops.log"):  # lines arrive late and in any order, and their time and client vary
                wait = f"SECONDS=0; until (($({command} | wc -l) > 1 || SECONDS > {PATIENCE_S:.0f})); do sleep 0.1; done"
                steps.append((f"{wait}; {command} | cut -d' ' -f3- | sort", re.sub(r"(?m)^\S+ \S+ ", "", shown)))
            elif command == "mcomp snapshot now":
                place = re.search(r"\(in .*\)", shown)[0].replace("/home/ana/mcomp", os.path.realpath(self.folder))
                steps += [(command, ""), ("grep -o '(in .*)' snapshot.log", place + "\n")]
            else:
                steps.append((command, shown))
        self.assertGreaterEqual(len(steps), 20)
        repeat_if_stalled(self, 0.5, lambda _: self.run_session(steps))  # one command has --timeout 500ms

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

    def run_session(self, steps, url=None):
        """Runs the steps against the grid at `url`. Without a URL, the steps start their own servers."""
        folders = ":".join(os.path.dirname(program(name)) for name in ("mcompd", "mcomp-snapd", "mcomp"))
        environment = dict(os.environ, PATH=f"{folders}:{os.environ['PATH']}", NO_COLOR="1", PYTHONPATH=os.path.join(TOP, "clients", "python"))
        environment.pop("MCOMP_CONFIG", None)
        if url:
            environment["MCOMP_URL"] = url
        shown_there, done = self.on_terminal(self.script(steps, has_servers=not url), environment)
        if os.path.exists(self.path("snapshot.log")):
            assert_in_time(self.read("snapshot.log"))
        logs = "".join(self.read(name) for name in sorted(os.listdir(self.folder)) if name.endswith(".log"))
        for (command, shown), output in zip(steps, shown_there, strict=True):
            got = "".join(line for line in PROGRESS.sub("", output).splitlines(keepends=True) if not NOTICE.search(line)).replace(self.name, "demo")
            if shown and not got.endswith("\n"):
                got += "\n"  # as a terminal shows bytes without a line's end before the next prompt
            if "--timeout" in command and plain(got) != plain(shown):
                assert_answered(got)
            self.assertEqual(plain(got), plain(shown), f"of: {command}\n{done.stderr}\n{logs}")
        left = [name for name in os.listdir("/dev/shm") if self.name in name]
        self.assertEqual(left, [])


if __name__ == "__main__":
    case.main()
