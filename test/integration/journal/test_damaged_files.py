#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Journals and state files that are damaged, missing or outdated: a node serves the right data, or refuses and leaves
the file untouched.

MCOMP_TEST_SEED changes the damage; MCOMP_TEST_SCALE sets the number of rounds."""

import glob
import json
import os
import pathlib
import random
import re
import shutil
import signal
import subprocess
import unittest
import urllib.request
import zlib
from pathlib import Path

from lib import case
from lib.grid import Grid, Port
from lib.journaled import Journaled
from lib.snapshots import take
from lib.stalls import assert_answered, with_timeout_option
from lib.waiting import wait_until
from lib.wire import Connection

SEED = int(os.environ.get("MCOMP_TEST_SEED") or 1)
ROUNDS = case.scale(40, least=10)
SECTOR = 512
SALVAGED_AT = 92  # offset of journal_header.salvaged
PREFIX_BYTES = 1 << 20  # the part of a journal that these tests write to


def damage(content, rng):
    """Returns the content with a flipped bit, a lost sector, a zeroed end or a missing end."""
    content = bytearray(content)
    at = rng.randrange(len(content.rstrip(b"\0")))
    kind = rng.randrange(4)
    if kind == 0:
        content[at] ^= 1 << rng.randrange(8)
    elif kind == 1:
        at -= at % SECTOR
        content[at : at + SECTOR] = bytes(len(content[at : at + SECTOR]))
    else:
        content[at:] = bytes(len(content) - at) if kind == 2 else b""
    return bytes(content)


def read_prefix(path):
    with open(path, "rb") as file:
        return file.read(PREFIX_BYTES)


def write_prefix(path, head, size):
    """Creates a sparse journal of `size` bytes, or a truncated one if `head` is incomplete."""
    with open(path, "wb") as file:
        file.write(head)
        file.truncate(size if len(head) == PREFIX_BYTES else len(head))


def fingerprint(path):
    return os.path.getsize(path), zlib.crc32(read_prefix(path))


def try_start(grid, node=0):
    """Starts a server. Returns None if it serves, or its log if it refuses to."""
    server = grid.servers[node] = grid.launch(node)
    try:
        server.wait_notice("READY=1")
        return None
    except AssertionError:
        if server.wait() != 1:
            raise
        grid.past.remove(server)
        del grid.servers[node]
        server.dispose()
        return server.log()


def state_file(grid, node=0):
    return grid.path(f"state/{grid.name}.{node}.memory")


def roll_back_state(grid, node=0):
    """Puts the saved state file back, and deletes the newer record of the journal's last sync."""
    shutil.copy(grid.path("state.saved"), state_file(grid, node))
    pathlib.Path(state_file(grid, node)).with_suffix(".synced").unlink(missing_ok=True)


def count(grid, times=0, node=0):
    """Increments two counters atomically, `times` times, and returns their value."""
    addresses = [(node << 20) + offset for offset in (0, 500000)]
    with Connection(grid.port(node)) as connection:
        values = {
            int.from_bytes(connection.call("read", address=address, length=8)["read"]["data"], "little")
            for address in addresses
        }
        assert len(values) == 1, f"half of a change is there: {values}"
        value = values.pop()
        for value in range(value + 1, value + 1 + times):  # noqa: B020
            writes = [{"address": address, "data": value.to_bytes(8, "little")} for address in addresses]
            assert connection.call("multi", writes=writes)["status"] == "OK"
    return value


def reboot(grid):
    grid.stop()
    grid.forget_memory()


def set_journal(grid, mode):
    grid.root = f'journal = "{mode}"'
    grid.write_config()


class Journals(unittest.TestCase):
    def salvage(self, grid, node=0):
        done = grid.run("--salvage-journal", node=node)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def test_random_damage_gives_all_data_or_a_refusal(self):
        rng, outcomes = random.Random(SEED), {"exact": 0, "salvaged": 0, "lost": 0}
        with Journaled() as grid:
            count(grid, 30)
            reboot(grid)
            intact, size = read_prefix(grid.journal()), os.path.getsize(grid.journal())
            shutil.copy(state_file(grid), grid.path("state.saved"))
            for _ in range(ROUNDS):
                write_prefix(grid.journal(), damage(intact, rng), size)
                roll_back_state(grid)
                before = fingerprint(grid.journal())
                refusal = try_start(grid)
                if refusal is None:
                    self.assertEqual(count(grid), 30)
                    outcomes["exact"] += 1
                else:
                    self.assertIn("--salvage-journal", refusal)
                    self.assertEqual(fingerprint(grid.journal()), before)
                    outcomes[self.check_salvage(grid, before)] += 1
                reboot(grid)
        print(outcomes)
        self.assertGreater(outcomes["salvaged"], 0)

    def check_salvage(self, grid, before):
        report = self.salvage(grid)
        kept = re.search(r"unchanged in (\S+)\. ", report)[1]
        self.assertEqual(fingerprint(kept), before)
        os.unlink(kept)
        if "no part of the journal is usable" in report:
            return "lost"
        grid.start()
        if count(grid) < 30:
            self.assertIn("all later changes, at least", report)
        return "salvaged"

    def test_salvage_keeps_exactly_the_changes_before_the_damage(self):
        with Journaled() as grid:
            count(grid, 5)
            grid.mcomp("write", 1000, "--text", "FIRST LOST CHANGE")
            count(grid, 5)
            with Connection(grid.port()) as connection:
                segment_id = connection.hello["segment_id"]
            self.assertIn("is running", grid.run("--salvage-journal").stderr)
            reboot(grid)
            self.assertIn("is intact", self.salvage(grid))
            write_prefix(
                grid.journal(),
                read_prefix(grid.journal()).replace(b"FIRST LOST", b"FIRST L0ST"),
                os.path.getsize(grid.journal()),
            )
            set_journal(grid, "off")
            self.assertIn("its data is in the journal", try_start(grid))
            set_journal(grid, "always")
            self.salvage(grid)
            grid.start()
            with Connection(grid.port()) as connection:
                self.assertNotEqual(connection.hello["segment_id"], segment_id, "clients would not notice the loss")
            self.assertEqual(count(grid, 2), 7)
            grid.cut_power(0)
            grid.start()
            self.assertEqual(count(grid), 7)
            self.assertIn(b"its journal was salvaged", grid.mcomp("doctor", check=False).stdout)

    def test_journal_counts_as_salvaged_until_it_is_continued(self) -> None:
        """Without the flag, the next server would extend an idle mark across the lost changes."""
        for mode in ("always", "1s"):
            with self.subTest(mode), Journaled(root=f'journal = "{mode}"') as grid:
                grid.mcomp("write", 1000, "--text", "FIRST LOST CHANGE")
                reboot(grid)
                os.truncate(grid.journal(), read_prefix(grid.journal()).index(b"FIRST LOST"))
                self.salvage(grid)
                fault = Path(grid.disk, "fatal")
                fault.touch()
                self.assertEqual(grid.launch().wait(), 1)
                self.assertEqual(read_prefix(grid.journal())[SALVAGED_AT], 1)
                fault.unlink()
                grid.start()
                count(grid, 1)  # the reply waits until the journal is continued
                self.assertEqual(read_prefix(grid.journal())[SALVAGED_AT], 0)

    def test_disk_that_is_older_than_a_snapshot_is_reported(self):
        with Journaled(nodes=2, snapd=True, snapshot="interval = 0") as grid:
            self.assertEqual(take(grid)["status"], "OK")
            grid.cut_power(1)
            image, size = read_prefix(grid.journal(1)), os.path.getsize(grid.journal(1))
            shutil.copy(state_file(grid, 1), grid.path("state.saved"))
            grid.start(1)
            count(grid, 1, node=1)
            self.assertEqual(take(grid)["status"], "OK")
            self.assertNotIn("rolled back", grid.servers[1].log())
            grid.cut_power(1)
            write_prefix(grid.journal(1), image, size)
            roll_back_state(grid, 1)
            grid.kill(0)  # after a mark, it could prove that the journal is old, and node 1 would refuse to serve
            grid.start(1)
            grid.start(0)
            wait_until(lambda: b"node 1: its disk was rolled back" in grid.mcomp("doctor", check=False).stdout)
            grid.mcomp("snapshot", "restore", "--yes", "newest")
            self.assertEqual(count(grid, node=1), 1)
            self.assertNotIn(b"rolled back", grid.mcomp("doctor", check=False).stdout)

    def test_salvaged_node_waits_for_a_decision_if_others_have_newer_data(self):
        with Journaled(nodes=2) as grid:
            count(grid, 3, node=1)
            grid.mcomp("write", (1 << 20) + 1000, "--text", "FIRST LOST CHANGE")
            count(grid, 3, node=1)
            grid.kill(1, signal.SIGTERM)
            grid.forget_memory(1)
            os.truncate(grid.journal(1), read_prefix(grid.journal(1)).index(b"FIRST LOST"))
            self.assertIn("truncated", try_start(grid, 1))
            self.assertIn("mcomp recover", self.salvage(grid, 1))
            grid.start(1)
            self.assertNotEqual(grid.mcomp("read", 1 << 20, 8, "--timeout", "200ms", check=False).returncode, 0)
            grid.mcomp("recover", "--yes", "journal")
            self.assertEqual(count(grid, node=1), 3)

    def test_old_copy_is_refused(self):
        for has_memory in (False, True):
            with self.subTest(has_memory=has_memory), Journaled() as grid:
                count(grid, 3)
                old, size = read_prefix(grid.journal()), os.path.getsize(grid.journal())
                count(grid, 3)
                grid.stop()
                if not has_memory:
                    grid.forget_memory()
                write_prefix(grid.journal(), old, size)
                self.assertIn("is an old copy", try_start(grid))
                self.salvage(grid)
                grid.start()
                self.assertEqual(count(grid), 6 if has_memory else 3)

    def test_journal_that_the_node_ran_without_is_refused(self):
        with Journaled() as grid:
            count(grid, 3)
            grid.stop()
            os.rename(grid.journal(), f"{grid.disk}/away")
            set_journal(grid, "off")
            grid.start()
            count(grid, 3)
            reboot(grid)
            os.rename(f"{grid.disk}/away", grid.journal())
            set_journal(grid, "always")
            self.assertIn("has run without it", try_start(grid))
            self.assertIn("is outdated", self.salvage(grid))
            grid.start()
            self.assertEqual(count(grid), 3)

    def test_two_copies_do_not_bypass_the_journal(self):
        with Journaled(nodes=3, start=False) as grid:
            grid.start(0)
            count(grid, 3)
            reboot(grid)
            grid.root = "copies = 2"
            grid.write_config()
            with open(grid.config, "r+", encoding="utf-8") as file:
                text = re.sub(r'address = "127.0.0.1:(\d+)"', r'\g<0> second_address = "127.0.0.2:\1"', file.read())
                file.seek(0)
                file.write(text)
            refusal = try_start(grid)
            set_journal(grid, "always")
            self.assertIn("its data is in the journal", refusal)

    def test_deleted_journal_blocks_changes_without_losing_data(self):
        def findings():
            """A slow disk adds a hint of its own."""
            return " ".join(
                one["text"]
                for one in json.loads(grid.mcomp("--json", "doctor", check=False).stdout)
                if one["check"] == "journal"
            )

        def check_refusal(timeout):
            done = grid.mcomp("add", 8, 1, "--timeout", timeout, check=False)
            self.assertNotEqual(done.returncode, 0)
            assert_answered(done.stderr)
            self.assertIn(b"cannot write its journal", done.stderr)

        with Journaled() as grid:
            count(grid, 3)
            os.rename(grid.journal(), f"{grid.disk}/away")
            wait_until(lambda: "deleted, moved or replaced" in findings())
            with_timeout_option(self, check_refusal)
            os.rename(f"{grid.disk}/away", grid.journal())
            wait_until(lambda: "deleted" not in findings())
            count(grid, 1)
            os.unlink(grid.journal())
            wait_until(lambda: "--salvage-journal" in findings())
            grid.stop()
            self.assertIn("no data", self.salvage(grid))
            grid.start()
            wait_until(lambda: "has all data" in grid.servers[0].log())
            grid.cut_power(0)
            grid.start()
            self.assertEqual(count(grid), 4)

    def test_damage_under_a_running_server_is_repaired_from_memory(self):
        for restarts in (False, True):
            with self.subTest(restarts=restarts), Journaled() as grid:
                count(grid, 3)
                grid.mcomp("write", 1000, "--text", "DAMAGED ON DISK")
                count(grid, 3)
                if restarts:
                    grid.stop()
                with open(grid.journal(), "r+b") as file:
                    file.seek(read_prefix(grid.journal()).index(b"DAMAGED ON DISK"))
                    file.write(b"?")
                if restarts:
                    grid.start()
                wait_until(
                    lambda grid=grid: re.search(
                        "(?s)is damaged at offset.*has all data of the node", grid.servers[0].log()
                    )
                )
                self.assertEqual(count(grid, 1), 7)
                self.assertEqual(grid.servers[0].log().count("is damaged at offset"), 1)
                grid.cut_power(0)
                grid.start()
                self.assertEqual((count(grid), grid.mcomp("read", 1000, 15, "--raw").stdout), (7, b"DAMAGED ON DISK"))

    def test_old_state_file_does_not_cost_a_newer_journal(self):
        with Journaled() as grid:
            count(grid, 3)
            grid.stop()
            shutil.copy(state_file(grid), grid.path("state.saved"))
            for mode in ("off", "always"):
                set_journal(grid, mode)
                grid.start()
                count(grid, 1)
                wait_until(lambda mode=mode: mode == "off" or "has all data" in grid.servers[0].log())
                grid.stop()
            grid.forget_memory()
            shutil.copy(grid.path("state.saved"), state_file(grid))
            self.assertIn("--salvage-journal", try_start(grid))
            self.salvage(grid)
            grid.start()
            self.assertEqual(count(grid), 5)

    def test_directory_in_memory_is_refused_before_it_is_filled(self):
        with Grid(start=False) as grid:
            directory = f"/dev/shm/{grid.name}-journal"
            with open(grid.config, "a", encoding="utf-8") as file:
                file.write(f'journal = "always"\njournal_directory = "{directory}/below"\n')
            self.assertIn("is in memory (tmpfs)", try_start(grid))
            self.assertFalse(os.path.exists(directory))

    def test_doctor_warns_of_overlayfs(self):
        with Journaled(start=False) as grid:
            for name in ("lower", "upper", "work", "journal"):
                os.mkdir(f"{grid.disk}/{name}")
            mount = f'cd {grid.disk} && mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work none journal && exec "$@"'
            if subprocess.run(
                ["unshare", "-m", "sh", "-c", mount, "sh", "true"], capture_output=True, check=False
            ).returncode:
                self.skipTest("cannot mount overlayfs")
            grid.launcher = ["unshare", "-m", "sh", "-c", mount, "sh"]
            grid.start()
            findings = [
                finding
                for finding in json.loads(grid.mcomp("--json", "doctor", check=False).stdout)
                if finding["check"] == "journal"
            ]
            self.assertIn("overlayfs", str(findings))  # A slow disk adds a hint of its own.
            self.assertNotIn("survive a power cut", str(findings))

    def test_alive_answers_while_the_journal_is_read(self):
        port = Port()
        self.addCleanup(port.close)

        def alive():
            try:
                with urllib.request.urlopen(f"http://127.0.0.1:{port.number}/alive") as response:
                    return response.status == 200
            except OSError:
                return False

        with Journaled(server=f"metrics_port = {port.number}") as grid:
            count(grid, 3)
            reboot(grid)
            with open(f"{grid.disk}/stuck", "wb"):
                grid.servers[0] = grid.launch(0)
            try:
                wait_until(alive)
                self.assertNotIn("serving node", grid.servers[0].log())
            finally:
                os.unlink(f"{grid.disk}/stuck")
            grid.servers[0].wait_notice("READY=1")
            self.assertEqual(count(grid), 3)


class StateFiles(unittest.TestCase):
    def damage_state_file(self, grid, rng):
        with open(state_file(grid), "r+b") as file:
            content = damage(file.read(), rng)
            file.seek(0)
            file.write(content)
            file.truncate()
        return content

    def test_damaged_state_file_is_rebuilt_from_memory_or_journal(self):
        rng = random.Random(SEED)
        with Journaled() as grid:
            for number in range(1, ROUNDS // 2):
                self.assertEqual(count(grid, 1), number)
                grid.stop()
                if rng.random() < 0.5:
                    grid.forget_memory()
                content = self.damage_state_file(grid, rng)
                grid.start()
                self.assertEqual(read_prefix(state_file(grid) + ".damaged"), content)

    def test_abandoned_snapshot_is_not_restored(self):
        rng = random.Random(SEED)
        with Journaled(root="", snapd=True) as grid:
            for _ in range(2):
                count(grid, 1)
                self.assertEqual(take(grid)["status"], "OK")
            grid.mcomp("snapshot", "restore", "--yes", min(glob.glob(grid.path("snapshots/*.mcsnap"))))
            reboot(grid)
            shutil.copy(state_file(grid), grid.path("state.saved"))
            for _ in range(ROUNDS):
                content = self.damage_state_file(grid, rng)
                self.assertIn("is damaged or unreadable", try_start(grid))
                self.assertEqual(read_prefix(state_file(grid)), content)
                shutil.copy(grid.path("state.saved"), state_file(grid))
            grid.start()
            grid.mcomp("read", 0, 8)
            self.assertEqual(count(grid), 1)


if __name__ == "__main__":
    case.main()
