#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Periodic snapshots with full_interval, compared byte for byte with a model while the grid and its files are
disturbed. MCOMP_TEST_SEED changes the writes and the order of the disturbances."""

import fcntl
import os
import shutil
import subprocess
import unittest
from pathlib import Path

from lib import case
from lib.differentials import SETTINGS, K, Model, flip_byte, list_snapshots, next_snapshot
from lib.durable import DurableGrid
from lib.grid import SHARED_MEMORY, Grid
from lib.journaled import Journaled
from lib.memory_loss import lose_memory
from lib.replicated import HOME
from lib.snapshots import CHUNK, HEADER_BYTES, PAGE, Exchange, directory, status, take
from lib.waiting import wait_until

SEED = int(os.environ.get("MCOMP_TEST_SEED", "1"))
IN_FIRST_CHUNK = HEADER_BYTES + 1000


class ModelTest(unittest.TestCase):
    def start(self, kind=Grid, snapshot=SETTINGS, nodes=2, **options):
        self.grid = self.enterContext(kind(nodes=nodes, segment_size=K, snapd=True, snapshot=snapshot, **options))
        self.model = Model(self.grid, SEED)
        self.directory = Path(directory(self.grid))

    def take_full(self):
        answer = take(self.grid)
        self.assertEqual(answer["status"], "OK", answer["message"])
        return answer["take_snapshot"]["file"]

    def change_and_check(self):
        self.model.change()
        return self.model.check_next()

    def assert_new_base(self, before):
        self.model.check_next(differential=False)
        self.assertGreater(self.change_and_check()["base"], before["file"])

    def find_entry(self, name):
        return next(entry for entry in list_snapshots(self.grid) if entry["file"] == name)

    def change_memory_directly(self, node):
        """Changes a byte in the node's segment without stamping its page."""
        segment = Path(f"{SHARED_MEMORY}/mcomp.{self.grid.name}.{node}")
        offset = segment.read_bytes().index(self.model.data[node * K : (node + 1) * K])
        flip_byte(segment, offset)
        self.model.data[node * K] ^= 1

    def restart_all(self):
        self.grid.start()
        self.grid.start_snapd()

    def doctor(self):
        return self.grid.mcomp("doctor", check=False).stdout.decode()


class Hazards(ModelTest):
    """Each hazard gets the list entry of a differential that has the current data."""

    def zero_a_window(self, _):
        self.take_full()
        self.model.write(CHUNK, bytes(CHUNK))
        self.model.check_next()
        self.model.write(CHUNK + PAGE, self.model.rng.randbytes(CHUNK - PAGE))

    def restart_a_server(self, before):
        self.grid.kill(1)
        self.change_memory_directly(1)
        self.grid.start(1)
        self.assert_new_base(before)

    def fail_rounds(self, _):
        self.take_full()
        self.grid.kill_snapd(1)
        self.model.change()
        wait_until(lambda: status(self.grid)["last_error"], what="a failed round")
        self.grid.start_snapd(1)

    def restart_the_leader(self, before):
        self.grid.kill_snapd(0)
        self.model.change()
        self.grid.start_snapd(0)
        self.assert_new_base(before)

    def restore_a_differential(self, before):
        saved = self.model.data[:]
        later = self.change_and_check()
        self.grid.kill_snapd(0)  # a restore is refused during a round
        restore = ("snapshot", "restore", "--yes", (self.directory / before["file"]).with_suffix(".mcdiff"))
        wait_until(lambda: self.grid.mcomp(*restore, check=False).returncode == 0, what="the restore")
        self.model.data = saved
        self.cut_power(later)  # the restore has abandoned all other snapshots, including the base

    def cut_power(self, before):
        lose_memory(self.grid, *range(self.grid.nodes))
        self.restart_all()
        self.model.check_grid()
        self.assert_new_base(before)

    def assert_orphaned(self, before, reason):
        self.assertIn(reason, self.find_entry(before["file"])["problem"])
        done = self.grid.mcomp("snapshot", "read", self.directory / before["file"], 0, 8, check=False)
        self.assertEqual((done.returncode, done.stdout), (1, b""))
        self.assertIn(reason, done.stderr.decode())
        self.assert_new_base(before)

    def delete_the_base(self, before):
        (self.directory / before["base"]).unlink()
        self.assert_orphaned(before, "which is missing")

    def replace_the_base(self, before):
        os.replace(self.model.fetch(before["file"]), self.directory / before["base"])
        self.assert_orphaned(before, "replaced by another snapshot")

    def add_a_node(self, before):
        self.grid.add_node()
        self.model.data += bytes(K)
        self.assert_new_base(before)

    def test_merged_snapshots_match_the_model(self):
        self.start()
        hazards = case.scale(3) * [
            self.zero_a_window,
            self.restart_a_server,
            self.fail_rounds,
            self.restart_the_leader,
            self.restore_a_differential,
            self.cut_power,
            self.delete_the_base,
            self.replace_the_base,
        ]
        self.model.rng.shuffle(hazards)
        for hazard in [*hazards, self.add_a_node]:
            hazard(self.change_and_check())


class Rounds(ModelTest):
    def test_files_follow_the_changes(self):
        self.start()
        base = self.take_full()
        for _ in range(2):
            idle = next_snapshot(self.grid)
            self.assertEqual(idle["base"], base)
            self.assertLess(idle["differential_bytes"], HEADER_BYTES + 256)
        self.model.write(K + 1, b"x")
        self.assertAlmostEqual(
            self.model.check_next()["differential_bytes"], idle["differential_bytes"] + PAGE, delta=128
        )
        with Exchange(self.grid) as exchange:
            estimate = exchange.call("round_query", newest=True)["round_status"]["newest_bytes"]
        self.assertAlmostEqual(estimate, (self.directory / base).stat().st_size, delta=PAGE)
        self.assertAlmostEqual(idle["bytes"], estimate, delta=PAGE)
        self.assertNotIn("base", self.find_entry(self.take_full()))

    def test_doctor_suggests_the_setting(self):
        self.start(snapshot='interval = "60s"')
        self.take_full()
        self.assertRegex(" ".join(self.doctor().split()), r"they write 2\.\d+ GiB a day .* full_interval")

    def test_change_without_a_stamp_turns_differentials_off(self):
        self.start()
        self.take_full()
        self.change_memory_directly(1)
        self.take_full()
        self.assertNotIn("base", self.model.check_next(differential=False))
        self.assertIn("changed without a write", " ".join(self.doctor().split()))

    def test_concurrent_retention_leaves_no_orphan(self):
        self.start()
        base = self.take_full()
        lock = os.open(self.directory, os.O_RDONLY)
        try:
            fcntl.flock(lock, fcntl.LOCK_SH)  # as another process's retention does
            published = set(self.directory.glob("*.mcdiff"))
            wait_until(lambda: "flock" in status(self.grid)["last_error"], what="a refused commit")
            (self.directory / base).unlink()
        finally:
            os.close(lock)
        self.assertGreater(self.model.check_next()["base"], base)
        orphans = {Path(entry["file"]).stem for entry in list_snapshots(self.grid) if not entry["sound"]}
        self.assertLessEqual(orphans, {path.stem for path in published})

    def test_fetch_outlasts_retention(self):
        self.start(snapshot=SETTINGS.replace("keep = 100", "keep = 1"))
        self.take_full()
        with Exchange(self.grid) as exchange:

            def start_transfer():
                name = next_snapshot(self.grid, differential=True)["file"]
                return (name, answer) if (answer := exchange.call("pull_file", name=name).get("pull")) else None

            name, first = wait_until(start_transfer, what="a transfer")
            exchange.call("pull_file", name=self.take_full(), header=True)
            wait_until(lambda: all(entry["file"] > name for entry in list_snapshots(self.grid)), what="retention")
            second = exchange.call("pull_file", name=name, address=first["next_offset"])["pull"]
        self.model.assert_equals(b"".join(chunk["data"] for chunk in first["chunk"] + second["chunk"]), name)

    @case.only_in_full_runs
    def test_differentials_continue_while_full_files_do_not_fit(self):
        self.start(snapshot=SETTINGS.replace("1h", "1s"))
        self.take_full()
        subprocess.run(["prlimit", f"--pid={self.grid.snapds[0].pid}", f"--fsize={K}:"], check=True)
        self.model.change()
        wait_until(lambda: status(self.grid)["full_overdue"], what="an overdue full file")
        self.change_and_check()
        self.assertIn("overdue", self.doctor())
        subprocess.run(["prlimit", f"--pid={self.grid.snapds[0].pid}", "--fsize=unlimited:"], check=True)
        wait_until(lambda: not status(self.grid)["full_overdue"], what="a full file")

    @case.only_in_full_runs
    def test_server_restarts_during_captures(self):
        self.start(snapshot=SETTINGS + ' rate_limit = "1MiB"')

        def is_capturing():
            return not status(self.grid, 1)["part"]["complete"]

        for _ in range(2):
            self.take_full()
            self.model.write(K + PAGE, self.model.rng.randbytes(K // 2))  # so that the differential takes long, too
            before = self.model.check_next()
            for _ in ("a differential", "the full file after it"):
                wait_until(is_capturing, what="a capture")
                self.grid.kill(1)
                self.change_memory_directly(1)
                self.grid.start(1)
                wait_until(lambda: not is_capturing(), what="the end of the capture")
            self.assert_new_base(before)


class Damage(ModelTest):
    def test_periodic_check_finds_a_damaged_base_and_replaces_it(self):
        self.start(snapshot=SETTINGS.replace("1h", "500ms"))
        base = self.take_full()
        before = self.model.check_next()
        wait_until(lambda: "verified" in status(self.grid), what="a verification")
        self.assertIn(b"node 0 last verified", self.grid.mcomp("snapshot", "list").stdout)
        flip_byte(self.directory / base, IN_FIRST_CHUNK)
        wait_until(lambda: not self.find_entry(base)["sound"], what="the next verification")
        self.assertIn("are lost", self.find_entry(before["file"])["problem"])
        self.assertIn("damaged", self.doctor())
        self.assertGreater(self.model.check_next()["base"], base)

    def test_differential_that_lacks_a_change_is_refused_and_ends_its_base(self):
        self.start()
        self.take_full()
        self.change_memory_directly(1)
        self.model.write(K + PAGE, b"in the same window")
        entry = next_snapshot(self.grid, differential=True)
        with Exchange(self.grid) as exchange:
            answer = exchange.call("pull_file", name=entry["file"], address=K)
        self.assertIn("differ from what was in memory", answer["message"])
        next_snapshot(self.grid)  # this round may have begun before the read
        self.assert_new_base(entry)

    def test_stale_differential_does_not_outrank_recovered_data(self):
        self.start()
        base = self.take_full()
        saved = self.model.data[:]
        self.model.write(0, b"only on the disk that is away")
        self.model.check_next()
        lose_memory(self.grid, 0, 1)
        away = shutil.move(self.directory, self.grid.path("away"))
        self.directory.mkdir()
        shutil.copy(f"{away}/{base}", self.directory)
        self.restart_all()
        self.model.data = saved
        self.change_and_check()
        lose_memory(self.grid, 0, 1)
        shutil.copytree(away, self.directory, dirs_exist_ok=True)
        self.restart_all()
        self.model.check_grid()

    def test_recovery_reports_a_fallback(self):
        self.start()
        self.model.check_next()
        saved = self.model.data[:]
        self.grid.kill_snapd(0)  # so that the next change first appears in a full file
        self.model.write(K, b"lost")
        self.grid.start_snapd(0)
        newest = self.model.check_next()
        lose_memory(self.grid, 0, 1)
        flip_byte(self.directory / newest["base"], IN_FIRST_CHUNK)
        self.restart_all()
        self.model.data = saved
        self.model.check_grid()
        logs = "".join(server.log() for server in self.grid.servers.values())
        self.assertIn(f"a newer snapshot cannot be used: {newest['base']} is damaged", logs)
        self.assertFalse(self.find_entry(newest["base"])["sound"])
        self.assert_new_base(newest)
        self.assertIn("fallen back to older data", " ".join(self.doctor().split()))


class Machines(ModelTest):
    def wait_for_copy(self, first):
        """Returns a differential, not older than `first`, that node 1 has."""

        def find_copies():
            entries = [entry for entry in list_snapshots(self.grid) if entry["sound"] and "base" in entry]
            return [entry for entry in entries if entry["file"] >= first["file"] and 1 in entry["nodes"]]

        return wait_until(find_copies, what="a copy")[0]

    def test_copies(self):
        self.start()
        self.grid.kill_snapd(1)
        machine = Path(self.grid.path("machine1"))
        machine.mkdir()
        self.grid.config = shutil.copy(self.grid.config, machine)  # the snapshot directory is next to this file
        self.grid.start_snapd(1)
        self.grid.kill_snapd(0)  # it has learned that both nodes share a directory
        self.grid.config = self.grid.path("mcomp.cfg")
        self.grid.start_snapd(0)
        self.take_full()
        self.model.write(5, b"copied")
        entry = self.wait_for_copy(self.model.check_next())

        # A node that loses the base gets it again with the next differential.
        copy = machine / "snapshots" / entry["base"]
        copy.unlink()
        wait_until(copy.exists, what="another copy of the base")
        self.assertTrue(list(copy.parent.glob("*.mcdiff")))

        flip_byte(self.directory / entry["base"], IN_FIRST_CHUNK)
        self.model.assert_equals(self.grid.mcomp("snapshot", "read", entry["file"], 0, "all").stdout, "the copy")

        # A damaged copy of the base is left alone, and the node gets a new base.
        self.take_full()
        entry = self.wait_for_copy(self.model.check_next())
        flip_byte(copy.with_name(entry["base"]), 0)
        self.assertGreater(self.wait_for_copy(next_snapshot(self.grid))["base"], entry["base"])

    def fail_over(self, node):
        before = self.change_and_check()
        # A stall may have moved the node, or left its backup behind.
        wait_until(lambda: self.grid.primary(node) == HOME, what="the home process to serve with a backup")
        self.grid.kill_process(node, HOME)
        self.assert_new_base(before)
        before = self.change_and_check()
        self.grid.start_processes((node, HOME))
        wait_until(lambda: self.grid.primary(node) == HOME, what="the failback")
        self.assert_new_base(before)

    @case.only_in_full_runs
    def test_production_grid(self):
        self.start(DurableGrid, nodes=3, tls=True)
        self.fail_over(0)
        self.fail_over(2)
        before = self.change_and_check()
        self.model.change()
        self.grid.cut_power(0, 1, 2)
        self.grid.start_machines(0, 1, 2)
        self.grid.wait_for_two_copies()
        self.assert_new_base(before)

    @case.only_in_full_runs
    def test_journals_roll_back(self):
        self.start(Journaled, root='journal = "1s"\non_loss = "ask"')
        before = self.change_and_check()
        self.model.change()
        self.grid.cut_power(0, 1)
        self.grid.start()
        self.model.data = bytearray(self.grid.mcomp("read", 0, 2 * K).stdout)
        self.assert_new_base(before)


class Release(ModelTest):
    def assert_full_rounds(self):
        for _ in range(2):
            self.model.change()
            self.assertNotIn("base", self.model.check_next(differential=False))


if __name__ == "__main__":
    case.main()
