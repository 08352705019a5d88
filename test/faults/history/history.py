#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Is the grid one memory, whatever is killed? Clients write down all that they do while clients and servers are killed, connections are cut and snapshots are
taken; then checker/ says whether there is an order in which it can all have happened.

    history.py --rounds 1000 --seed 7      prints one line for each grid, with what was done"""
import argparse
import os
import random
import shutil
import struct
import subprocess
import sys
import time

from lib import network
from lib.disk_faults import DiskFaults
from lib.durable import DurableGrid
from lib.faults import Faults
from lib.grid import PROGRAMS, Grid, program
from lib.journaled import Journaled
from lib.machines import Machines
from lib.role_changes import RoleChanges, fail_back
from lib.snapshots import Exchange, directory
from lib.waiting import PATIENCE_S, idle, wait_for_end, wait_until

PROGRAMS["history"] = "test/faults/history/history"
CHECKER = os.path.join(os.path.dirname(os.path.abspath(__file__)), "checker")
PROCESSES, CLIENTS = 4, 5  # of each
ROUNDS = 25                # on one grid: then another one begins, so that the history stays short enough to be checked
BETWEEN = 4000             # operations from one round to the next
SHARED_BYTES = 4096
SERVER = "io_threads = 3 workers = 3"  # so that operations meet in a server, too


class Recorder:
    """A process of clients. Half of them read from the nodes' memory where they can, the others always ask the servers."""

    def __init__(self, campaign, seed):
        self.process = subprocess.Popen([program("history"), "run", campaign.grid.config, campaign.shared, campaign.log("client"), str(CLIENTS), str(seed)],
                                        stdin=subprocess.PIPE, stderr=subprocess.PIPE, text=True,
                                        env=dict(os.environ, MCOMP_LOCAL="yes" if seed % 2 else "no"))

    def kill(self):
        """By kill -9; fails when it has ended by itself."""
        if self.process.poll() is not None:
            self.stop()
        self.process.kill()
        self.process.communicate()

    def stop(self):
        """End it in order."""
        self.process.stdin.close()
        code, error = wait_for_end(self.process), self.process.stderr.read()
        self.process.stderr.close()
        if code != 0:
            raise AssertionError(f"clients ended with {code}: {error}")


class Campaign:
    """Rounds on one grid whose clients are at work and die."""

    between = BETWEEN
    has_long_writes = False

    def __init__(self, grid, seed):
        self.grid, self.chance = grid, random.Random(seed)
        self.client_kills = self.server_kills = self.snapshots = 0
        self.logs = grid.path("logs")
        os.mkdir(self.logs)
        self.shared = grid.path("shared")
        with open(self.shared, "wb") as file:
            file.write(struct.pack("<8xQ", self.has_long_writes).ljust(SHARED_BYTES, b"\0"))
        self.recorders = []

    def __enter__(self):
        self.recorders = [Recorder(self, self.seed()) for _ in range(PROCESSES)]
        return self

    def __exit__(self, *_):
        for recorder in self.recorders:
            if recorder.process.poll() is None:
                recorder.process.kill()
                recorder.process.communicate()

    def seed(self):
        return self.chance.randrange(1, 1 << 40)

    def log(self, name):
        return os.path.join(self.logs, name)

    def ended(self):
        """Operations, of all clients."""
        with open(self.shared, "rb") as file:
            return struct.unpack("<Q", file.read(8))[0]

    def wait_for_operations(self, count):
        wanted = self.ended() + count

        def arrived():
            for recorder in self.recorders:
                if recorder.process.poll() is not None:
                    recorder.stop()
            return self.ended() >= wanted
        wait_until(arrived, what="some operations")

    def fault(self):
        """Kill a server, clients, or nobody; what was killed comes back."""
        dice = self.chance.randrange(5)
        if dice < 2:
            node = self.chance.randrange(self.grid.nodes)
            self.grid.kill(node)
            self.server_kills += 1
            idle(self.chance.random() ** 3 / 2)
            self.grid.restart(node)
        elif dice < 4:
            self.kill_clients()

    def kill_clients(self):
        i = self.chance.randrange(len(self.recorders))
        self.recorders[i].kill()
        self.client_kills += CLIENTS
        self.recorders[i] = Recorder(self, self.seed())

    def round(self):
        """A snapshot, which is one more client who reads all words at one instant, and a fault at a random instant of it."""
        with Exchange(self.grid) as exchange:
            begin_ns = time.monotonic_ns()
            exchange.send("take_snapshot")
            idle(self.chance.random() ** 2 / 20)
            self.fault()
            answer = exchange.receive()
            end_ns = time.monotonic_ns()
        if answer["status"] == "OK":
            path = os.path.join(directory(self.grid), answer["take_snapshot"]["file"])
            self.run("file", self.log(f"snapshot-{self.snapshots}"), path, str(begin_ns), str(end_ns))
            os.unlink(path)
            self.snapshots += 1

    def is_through(self):
        """Has there been all that there is to be seen?"""
        return self.client_kills and self.server_kills and self.snapshots

    def run(self, command, log, *arguments):
        subprocess.run([program("history"), command, self.grid.config, self.shared, log, *arguments], check=True, timeout=2 * PATIENCE_S)

    def finish(self):
        """End the clients and read all that they have left."""
        for recorder in self.recorders:
            recorder.process.stdin.close()
        for recorder in self.recorders:
            recorder.stop()
        self.run("end", self.log("end"))


class ReplicatedCampaign(Campaign):
    """The base of campaigns with copies = 2. Some operations are long, and all words are read after each fault and failback."""

    has_long_writes = True

    def __init__(self, grid, seed):
        super().__init__(grid, seed)
        self.role_changes = RoleChanges(grid, seed, self.read_all_words)

    def read_all_words(self):
        self.run("end", self.log(f"after-fault-{self.role_changes.faults}"))

    def is_through(self):
        return True

    def finish(self):
        fail_back(self.grid)
        super().finish()


class CopyCampaign(ReplicatedCampaign):
    """The same with copies = 2, on machines that are killed, frozen and cut off, each before the next. Without snapshots."""

    between = 1000

    def __init__(self, grid, seed):
        super().__init__(grid, seed)
        self.faults = Faults(grid, self.seed())

    def round(self):
        """Clients, or a failure that they notice."""
        if self.chance.randrange(5) == 0:
            self.kill_clients()
        else:
            print(f"history: {self.faults.next()}", flush=True)
            self.role_changes.follow_fault()

    def finish(self):
        super().finish()
        self.grid.assert_copies_are_equal()


class PowerCampaign(Campaign):
    """The same with journals, on machines that lose power and some of what their disks had not synced: one, some or all of them. Without snapshots."""

    between = 1000

    def round(self):
        if self.chance.randrange(4) == 0:
            self.kill_clients()
            return
        nodes = self.chance.sample(range(self.grid.nodes), self.chance.randrange(1, self.grid.nodes + 1))
        self.grid.cut_power(*nodes)
        self.server_kills += len(nodes)
        self.grid.restart_with_power_cuts(*nodes)

    def is_through(self):
        return self.client_kills and self.server_kills


class DiskCampaign(ReplicatedCampaign):
    """The same with copies = 2 and journals, during power cuts and on disks that are lost, full, slow or hung. Without snapshots."""

    between = 300

    def __init__(self, grid, seed):
        super().__init__(grid, seed)
        self.faults = DiskFaults(grid, self.seed(), lambda: self.wait_for_operations(self.between))

    def round(self):
        print(f"history: {self.faults.next()}", flush=True)
        self.role_changes.follow_fault()

    def finish(self):
        super().finish()
        self.grid.assert_journals_match_memory()


def go(*arguments):
    """Run Go on the checker. Its modules come from a network when they are needed first."""
    done = subprocess.run(["go", *arguments], cwd=CHECKER, env=dict(os.environ, GOFLAGS="-buildvcs=false"), stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, text=True, check=False)
    if done.returncode != 0:
        raise AssertionError(f"go {' '.join(arguments)}, in {CHECKER}:\n{done.stdout}")


def build_checker():
    """Not a part of the build, which needs no Go. Returns its path."""
    path = os.path.join(os.path.dirname(program("history")), "history-checker")
    go("build", "-o", path, ".")
    return path


def check(checker, logs, pictures):
    """The verdict on a folder of logs: the checker's exit code and what it prints. pictures: the folder that is made for them if something is wrong."""
    files = sorted(os.path.join(logs, name) for name in os.listdir(logs))
    done = subprocess.run([checker, "-to", pictures, *files], capture_output=True, text=True, check=False)
    return done.returncode, done.stdout + done.stderr


def judge(checker, campaign, seed, summary):
    """Prints the summary and the verdict on a finished campaign. Fails, and keeps the history, if it is wrong."""
    kept = os.path.join(os.path.dirname(checker), f"wrong-{seed}")
    shutil.rmtree(kept, ignore_errors=True)
    code, said = check(checker, campaign.logs, kept)
    print(f"history: {summary} {said.strip()}", flush=True)
    if code != 0:
        shutil.copytree(campaign.logs, os.path.join(kept, "logs"))
        raise AssertionError(f"the grid is not one memory; the history is kept in {kept}: {summary}\n{said.strip()}")


def make_grid(nodes, copies, journal, seed, read_lease=False):
    if copies == 2 and journal:
        return DurableGrid(segment_size="1536KiB", server=SERVER, seed=seed, longer_ms=10, read_lease=read_lease)
    if copies == 2:
        return Machines(segment_size="1536KiB", server=SERVER, read_lease=read_lease)
    if journal:
        return Journaled(nodes=nodes, segment_size="1MiB", server=SERVER, seed=seed, longer_ms=10, step_clocks=True)
    return Grid(nodes=nodes, segment_size="1MiB", snapd=True, snapshot="interval = 0 keep = 1000", server=SERVER)


def run(rounds=ROUNDS, nodes=3, seed=1, after=None, copies=1, journal=False, read_lease=False):
    """One grid, from the first operation to the verdict. after(checker, folder of logs): further tests of a history that was found right. Prints one line."""
    checker = build_checker()
    begin = time.monotonic()
    with make_grid(nodes, copies, journal, seed, read_lease) as grid:
        kinds = (CopyCampaign, DiskCampaign) if copies == 2 else (Campaign, PowerCampaign)
        with kinds[journal](grid, seed) as campaign:
            while rounds > 0 or not campaign.is_through():
                campaign.wait_for_operations(campaign.between)
                campaign.round()
                rounds -= 1
            campaign.finish()
        judge(checker, campaign, seed, f"nodes={nodes} clients={PROCESSES * CLIENTS} seed={seed} client_kills={campaign.client_kills} "
              f"server_kills={campaign.server_kills} snapshots={campaign.snapshots} load_s={time.monotonic() - begin:.1f}")
        if after:
            after(checker, campaign.logs)
        return campaign


def main():
    parser = argparse.ArgumentParser(description="Check that the grid is one memory while clients and servers are killed.")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help=f"each with a snapshot and a fault; every {ROUNDS} of them a fresh grid")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--copies", type=int, default=1, choices=(1, 2), help="2: on machines that are killed, frozen and cut off")
    parser.add_argument("--journal", action="store_true", help="on machines that lose power; with --copies 2, their disks fail too")
    parser.add_argument("--read-lease", action="store_true", help="with --copies 2: set read_lease")
    parser.add_argument("--grow", action="store_true", help="from 3 to 6 nodes, with a dictionary that migrates and splits; also with --copies and --journal")
    parser.add_argument("--seed", type=int, default=int(os.environ.get("MCOMP_TEST_SEED") or time.time_ns() % 1000000))
    options = parser.parse_args()
    if options.grow:
        from faults.history import growing_history  # pylint: disable=import-outside-toplevel,cyclic-import
        growing_history.run(options.copies, options.journal, options.rounds, options.seed)
        return
    build_checker()  # before there is another network
    why_not = network.enter() if options.copies == 2 and not options.journal else None
    if why_not:
        sys.exit(f"history: {why_not}")
    while options.rounds > 0:
        run(min(options.rounds, ROUNDS), options.nodes, options.seed, copies=options.copies, journal=options.journal, read_lease=options.read_lease)
        options.rounds -= ROUNDS
        options.seed += 1


if __name__ == "__main__":
    main()
