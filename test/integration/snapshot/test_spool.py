#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A node captures to its own disk when writers outrun the leader. The test is the leader, and pulls when it likes."""

import contextlib
import itertools
import os
import random
import signal
import subprocess
import unittest
from pathlib import Path

from lib import case
from lib.grid import Grid
from lib.replicated import HOME, ReplicatedGrid
from lib.snapshots import BUSY, CHUNK, FROZEN, PAGE, Exchange, File, begin_collection, directory, status, take
from lib.stalls import Late, repeat_if_stalled
from lib.waiting import wait_until
from lib.wire import Connection

MIB = 1 << 20
K = 16 * MIB + 3 * PAGE  # twice the spool's buffers, and a short last window
RESERVE_MIB = 64  # of disk space that a spool leaves free


class Spool(unittest.TestCase):
    def start(self, mount_options: str = "") -> None:
        """With `mount_options`, the snapshot process has a tmpfs as its state directory."""
        settings = "interval = 0 preserve_limit = 1MiB"
        self.grid = grid = self.enterContext(Grid(segment_size=K, snapd=True, snapshot=settings, start=False))
        grid.start()
        launcher = []
        if mount_options:
            script = f'mount -t tmpfs -o {mount_options} none "$0" && exec "$@"'
            launcher = ["unshare", "-m", "sh", "-c", script, grid.path("state")]
            if subprocess.run([*launcher, "true"], capture_output=True, check=False).returncode:
                self.skipTest("may not mount file systems")
        grid.snapds[0] = grid.launch_snapd(launcher=launcher)
        grid.snapds[0].wait_notice("READY=1")
        self.leader = self.enterContext(Exchange(grid))
        self.counters, self.random, self.memory = itertools.count(1), random.Random(1), bytearray(K)
        self.write(0, 12 * MIB + PAGE)
        self.write(13 * MIB, K - 13 * MIB)

    def write(self, address: int, length: int) -> None:
        with Connection(self.grid.port()) as connection:
            for at in range(address, address + length, MIB):
                data = self.random.randbytes(min(MIB, address + length - at))
                self.assertEqual(connection.call("write", address=at, data=data)["status"], "OK")
                self.memory[at : at + len(data)] = data

    def freeze(self, number: int) -> dict:
        return self.leader.call("freeze", round=number, lease_ms=10000, segment_size=K, nodes=1).get("freeze", {})

    def cut(self) -> bool:
        self.round = next(self.counters) << 8
        frozen = self.freeze(self.round)
        self.token = frozen.get("stamp_token")
        return frozen.get("outcome") == FROZEN and self.leader.call("cut", round=self.round).get("cut", {}).get("done")

    def stall_round(self, **options: int) -> None:
        """Starts a round, pulls once, and changes enough pages to start the spool."""
        wait_until(self.cut, what="a cut")
        self.options, self.offset, self.expected = options, 0, bytes(self.memory)
        self.image = self.image if options.get("differential") else bytearray(K)
        self.unchanged: set[int] = set()
        self.assertEqual(self.pull()["status"], "OK")
        self.write(5 * MIB, 3 * CHUNK)

    def wait_for_capture(self) -> None:
        wait_until(lambda: status(self.grid)["part"]["complete"], what="the capture")

    def pull(self) -> dict:
        answer = self.leader.call("pull", round=self.round, offset=self.offset, max_bytes=MIB, **self.options)
        if result := answer.get("pull"):
            self.unchanged |= {self.offset + i * CHUNK for i in range(4) if result["unchanged_windows"] >> i & 1}
            self.offset = result["next_offset"]
            for chunk in result["chunk"]:
                addresses = [chunk["address"] + page * PAGE for page in range(64) if chunk["pages"] >> page & 1]
                for i, address in enumerate(addresses):
                    self.image[address : address + PAGE] = chunk["data"][i * PAGE : (i + 1) * PAGE]
        return answer

    def pull_rest(self) -> dict:
        while (answer := self.pull())["status"] == "OK" and not answer["pull"]["complete"]:
            pass
        return answer

    def assert_round_completes(self) -> None:
        answer = self.pull_rest()
        self.assertEqual(answer["status"], "OK", answer["message"])
        self.assertEqual(answer["pull"]["stamp_token"], self.token)
        self.assertTrue(self.image == self.expected, "the data differs from that at the cut")
        self.assertEqual(self.leader.call("end", round=self.round)["status"], "OK")
        wait_until(lambda: not self.find_file(), what="the file to be freed")

    def find_file(self) -> Path | None:
        for path in Path(f"/proc/{self.grid.snapds[0].pid}/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                if ".capture-" in os.readlink(path):
                    return path
        return None

    def assert_snapshot_works(self) -> None:
        path = os.path.join(directory(self.grid), take(self.grid)["take_snapshot"]["file"])
        self.assertTrue(File(path).image() == self.memory)

    def test_full_rounds_and_differentials_keep_the_data_of_their_cut(self) -> None:
        self.start()
        self.stall_round()
        self.wait_for_capture()
        self.write(0, 11 * MIB)  # far more than preserve_limit
        self.write(14 * MIB + PAGE, 1)
        self.assert_round_completes()
        base = self.round
        for differential in True, False:
            self.stall_round(base_round=base, differential=differential)
            self.wait_for_capture()
            self.write(0, 11 * MIB)
            self.assert_round_completes()
        self.assertEqual(self.unchanged, set(range(11 * MIB, K, CHUNK)) - {14 * MIB})

    def test_kills_between_capture_and_pull(self) -> None:
        self.start()
        self.stall_round()
        self.wait_for_capture()
        self.grid.kill()
        self.grid.restart()
        self.write(0, K)
        self.assert_round_completes()
        token = self.token
        self.stall_round()
        self.assertNotEqual(self.token, token, "the next round must not be a differential")
        self.wait_for_capture()
        self.grid.kill_snapd()
        self.assertEqual(list(Path(self.grid.path("state")).glob(".capture*")), [])
        self.grid.start_snapd()
        self.assert_snapshot_works()

    def test_other_leaders_wait_until_the_first_has_gone(self) -> None:
        def attempt(_scale: int) -> None:
            self.stall_round()
            self.wait_for_capture()
            self.pull()
            if self.freeze(self.round + 1).get("outcome") != BUSY:
                raise Late("the first leader counts as idle")

        self.start()
        repeat_if_stalled(self, 5, attempt)
        self.assertTrue(self.find_file())
        self.leader.close()
        wait_until(lambda: not self.find_file(), what="the file to be freed")
        self.assert_snapshot_works()

    def test_disk_that_fills_midway_or_is_read_only(self) -> None:
        for options, reason in (f"size={RESERVE_MIB + 4}m", "No space left"), ("ro", "Read-only"):
            self.start(options)
            self.stall_round()
            wait_until(lambda: "op=spool" in self.grid.snapds[0].log(), what="the warning")
            self.assert_round_completes()
            self.stall_round()
            wait_until(lambda: self.grid.snapds[0].log().count("op=spool") == 2, what="the second warning")
            self.write(MIB, 2 * MIB)
            self.assertRegex(self.pull_rest()["message"], f"preserve_limit.*/state: {reason}")

    def test_damaged_file_fails_the_round(self) -> None:
        self.start()
        self.stall_round()
        self.wait_for_capture()
        with open(wait_until(self.find_file), "r+b") as file:
            file.write(bytes(PAGE))
        self.assertIn("cannot read back", self.pull_rest()["message"])
        self.assert_snapshot_works()


@case.only_in_full_runs
class Failover(unittest.TestCase):
    def test_between_capture_and_pull(self) -> None:
        settings = "interval = 0 preserve_limit = 1MiB rate_limit = 2MiB"
        with ReplicatedGrid(segment_size=K, snapd=True, snapshot=settings) as grid, Exchange(grid) as exchange:
            address, old, new = K + 14 * MIB, b"o" * 3 * CHUNK, b"n" * 3 * CHUNK
            grid.mcomp("load", "-", address, stdin=old)
            self.assertTrue(begin_collection(grid, exchange))
            wait_until(lambda: status(grid, 1)["part"]["bytes_captured"], what="the first Pull")
            grid.snapshot_processes[0, HOME].kill(signal.SIGSTOP)
            grid.mcomp("load", "-", address, stdin=new)
            wait_until(lambda: status(grid, 1)["part"]["complete"], what="the capture")
            grid.kill_process(1, HOME)
            grid.mcomp("write", K, "--text", "x")
            grid.snapshot_processes[0, HOME].kill(signal.SIGCONT)
            answer = exchange.receive()
            image = File(os.path.join(directory(grid), answer["take_snapshot"]["file"])).image()
            # The leader repeats the round with the new primary.
            self.assertTrue((image[K : K + 1], image[address : address + len(new)]) == (b"x", new))


if __name__ == "__main__":
    case.main()
