#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Exit status 0 means that the thing was done: every command, in each situation that may keep it from that."""

import concurrent.futures
import contextlib
import os
import pathlib
import re
import shlex
import subprocess
import unittest
from unittest import mock

from cli import RUN_S, TOP, command_line, environment, write_table_files
from lib import case
from lib.grid import Grid, Port
from lib.replicated import ReplicatedGrid
from lib.snapshots import ROUND_MARGIN_S, assert_in_time
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import PATIENCE, wait_until

# Each row has a command, and its result in each situation:
HEALTHY = 0  # the user has no certificate, but can read a node's key, like root on a grid's machine
NO_CERTIFICATE = 1
UNREACHABLE = 2
DEAD_MACHINE = 3  # the one that has the data and the directory
FAILED_OVER = 4  # the same with two copies
# A result is an exit status, "x" for 1 or 4, or "s" for a service that starts. Later rows use what earlier ones create.
# Commands that wait out their timeout for a dead node, and then go on, have a short one.
TABLE = """
01440 status
01xxx doctor
01440 machine list
01440 recover
01444 copies
01441 copies --wait 1ms
01xxx copies 1
01440 region create r 4KiB --node 2
01440 region grow r 8KiB
01440 region list
01440 region show r
01440 region trust r
01440 cas r 0 1
01440 add r 1
01440 write r --text abcd
01440 read r 8
01440 read 0 all
01440 dump r 8
01440 txn 'add r+8 1'
01440 txn list
01440 watch r 1 --until 61
01440 lock r.lock -- true
01440 lock list r.lock
01440 save r saved.bin
01440 save 0 all /dev/null
01440 load entries.jsonl r
01xx0 bench --seconds 0.01 --address r
01400 top -n 1 --interval 100ms --timeout 2s
01440 map
01440 stats
01440 clients
x1xxx clients end nobody
s1sss web --listen 127.0.0.1:{port}
01440 region create a --type f4 --shape 4 --node 2
01440 array show a
01440 table load t ids.npy rows.npy
01440 table list
01440 table show t
01440 table save t saved-ids.npy saved-rows.npy
01440 table drop t
01440 dict create d
01440 dict put d k v
01440 dict add d n
01440 dict get d k
01440 dict entry d k
01440 dict renew d k 1h
01440 dict ttl d k
01440 dict persist d k
01440 dict list d
01440 dict save d -
01440 dict load d entries.jsonl
01440 dict status d
01440 dict check d
01440 dict remove d k
01440 dict clear d
01440 region repair dict/d
01440 region scrub dict/d
01440 region shrink dict/d
01440 limiter allow limits ana 10 1h
01440 limiter peek limits ana 10 1h
01440 limiter reset limits ana
01440 jobs put q first
01440 jobs put q second
01440 jobs get q 1
01440 jobs cancel q 1
01440 jobs take q
01440 jobs work q --wait 0 -- true
s1sss jobs schedule q digest --key digest --every 1h --timeout 2s
01440 jobs list q
01440 jobs failed q
01440 jobs retry q
01440 jobs remove q --all
01440 jobs status q
01440 log append l event
01440 log read l
01440 log list l
01440 log status l
01440 jobs clear q
01440 jobs drop q
01440 log drop l
01440 limiter drop limits
01440 dict put gone k v
01440 dict drop gone
01xx0 snapshot now
01xx0 snapshot now --label best
01xx0 snapshot unlabel best
01400 snapshot status
01400 snapshot list
01400 snapshot fetch newest backup.mcsnap
01400 snapshot show newest
01400 snapshot verify newest
01400 snapshot read newest 0 8
01400 snapshot diff newest newest
s14ss serve newest --listen {directory}:7300
01440 snapshot restore --yes newest r
01440 snapshot restore --yes newest
01440 region drop r
11111 run --check ready
00000 run --list
00000 config check
00000 completion bash
00000 init --force --output other/mcomp.cfg localhost
00000 machine add --dry-run 127.0.0.2 -c other/mcomp.cfg --timeout 1ms
11111 machine replace 127.0.0.1 127.0.0.2
11111 machine remove 127.0.0.1
04400 machine check --timeout 2s
11111 machine cancel
00000 machine revoke -c other/mcomp.cfg
00000 cert init --replace -c other/mcomp.cfg
00000 cert node --replace -c other/mcomp.cfg
00000 cert user ana --replace -c other/mcomp.cfg
00000 cert admin bo --replace -c other/mcomp.cfg
00000 cert renew --all -c other/mcomp.cfg
00000 cert list -c other/mcomp.cfg
00000 cert show other/tls/user-ana.crt -c other/mcomp.cfg
sssss dev --nodes 1 --size 1MiB --free-ports --no-web
"""
ROWS = [line.split(" ", 1) for line in TABLE.strip().splitlines()]
STARTED = re.compile(rb"Ctrl-C|http://|trying again|^\d+$")  # what the services print once they run
GRID = {"nodes": 3, "segment_size": "8MiB", "snapd": True, "tls": True}


def run_row(grid: Grid, port: int, line: str, expected: str) -> str:
    """Returns what is wrong with the command's result, or "" if it is the expected one."""
    words = shlex.split(line.format(directory=grid.directory, port=port))
    timeout = [] if "--timeout" in words else ["--timeout", PATIENCE if expected in "0s" else "300ms"]
    command = command_line([*timeout, *words])
    env = environment(MCOMP_CA=None, MCOMP_CERT=None, MCOMP_KEY=None, XDG_CONFIG_HOME=grid.directory)
    pipes = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with subprocess.Popen(command, cwd=grid.directory, env=env, **pipes) as process:
        try:
            if expected == "s" and any(map(STARTED.search, process.stdout)):
                process.terminate()
            output = process.communicate(timeout=RUN_S)[0].decode(errors="replace")
        except subprocess.TimeoutExpired:
            return f"{line}: does not exit\n"
        finally:
            process.kill()
    if words[:2] == ["snapshot", "now"] and expected == "0":
        assert_in_time(output)
    if not timeout and expected == "0" and process.returncode == 4:
        raise Late(output)
    allowed = {"x": (1, 4), "s": (0, 130)}.get(expected) or (int(expected),)
    if process.returncode in allowed and (output or process.returncode == 0):
        return ""
    return f"{line}: status {process.returncode} instead of {expected}: {output[-400:]}\n"


class ExitStatus(unittest.TestCase):
    def start(self, grid: Grid) -> pathlib.Path:
        """Starts the grid, and returns the directory with its certificates."""
        self.enterContext(mock.patch.dict(os.environ))
        self.enterContext(grid)
        os.mkdir(grid.path("other"))
        pathlib.Path(grid.path("entries.jsonl")).write_text('{"key": "a", "value": "b"}\n')
        write_table_files(grid.directory)
        os.unlink(grid.authorities[grid.name].ca_key)
        return grid.authorities[grid.name].folder

    def run_until_in_time(self, grid: Grid, port: int, line: str, expected: str) -> str:
        margin_s = ROUND_MARGIN_S if line.startswith("snapshot now") else 2
        return repeat_if_stalled(self, margin_s, lambda _: run_row(grid, port, line, expected))

    def check(self, grid: Grid, situation: int) -> None:
        port = self.enterContext(contextlib.closing(Port())).number
        rows = [(line, results[situation]) for results, line in ROWS]
        problems = [self.run_until_in_time(grid, port, *row) for row in rows if row[1] in "0s"]
        with concurrent.futures.ThreadPoolExecutor(8) as pool:  # most of these wait for their timeout
            problems += pool.map(lambda row: run_row(grid, port, *row), [row for row in rows if row[1] not in "0s"])
        with self.subTest(situation=situation):
            if any(problems):
                self.fail("\n" + "".join(problems))

    def test_the_table_has_every_command(self) -> None:
        sources = "".join(path.read_text() for path in pathlib.Path(TOP, "src/cli").rglob("*.c"))
        names = re.findall(r'struct command command_\w+ = \{\s*\.name = "(.*?)"', sources)
        names += [f"{group} drop" for group in re.findall(r'= DROP_COMMAND\("(\w+)"', sources)]
        self.assertEqual(len(names), pathlib.Path(TOP, "src/cli/commands.c").read_text().count("&command_"))
        tested = {max((name for name in names if f"{line} ".startswith(f"{name} ")), key=len) for _, line in ROWS}
        self.assertEqual(tested, set(names))

    @case.only_in_full_runs
    def test_one_copy(self) -> None:
        grid = Grid(**GRID)
        certificates = self.start(grid)
        self.check(grid, HEALTHY)
        keys = [key.rename(key.with_suffix(".away")) for key in list(certificates.glob("node-*.key"))]
        self.check(grid, NO_CERTIFICATE)
        for key in keys:
            key.rename(key.with_suffix(".key"))
        for situation, nodes in (DEAD_MACHINE, [2]), (UNREACHABLE, [0, 1]):
            for node in nodes:
                grid.kill(node)
                grid.kill_snapd(node)
            self.check(grid, situation)

    def test_two_copies(self) -> None:
        grid = ReplicatedGrid(**GRID)
        self.start(grid)
        grid.mcomp("copies", "--wait", PATIENCE)
        grid.cut_power(2)
        wait_until(lambda: grid.mcomp("snapshot", "now", check=False).returncode == 0, what="the failover")
        self.check(grid, FAILED_OVER)


if __name__ == "__main__":
    case.main()
