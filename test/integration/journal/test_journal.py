#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Nodes with a journal lose power at random times, on disks that drop unsynced writes, and recover every acknowledged
change automatically. Their clocks step forward and back meanwhile.

MCOMP_TEST_SEED repeats a run. MCOMP_TEST_SCALE sets its length."""

from __future__ import annotations

import glob
import json
import os
import random
import re
import signal
import subprocess
import unittest
import urllib.request

from lib import case, txn
from lib.accounts import balances, operation_count, prepared_transactions
from lib.grid import SHARED_MEMORY, Port, program, sanitized
from lib.hammer import LANE_BYTES, NEVER, Hammer
from lib.journaled import Journaled
from lib.lock_holder import LockHolder
from lib.metrics import CONDITIONAL_METRICS
from lib.pairs import segment_data
from lib.snapshots import take, take_after_fault
from lib.stalls import assert_answered, repeat_if_stalled, timing, with_timeout_option
from lib.waiting import idle, wait_until
from lib.wire import Closed, Connection, request

SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
ROUNDS = case.scale(12, least=3)
CUTS = case.scale(10, least=3)
OPERATIONS = case.scale(3000 if not sanitized() else 300, least=100)
WRITERS = 4
NODES = 3
CHOICE_MARK, RESTORE_COMPLETE = 7, 3  # values of Recover.Choice and RestoreState


class PowerCuts(unittest.TestCase):
    def setUp(self) -> None:
        self.rng = random.Random(SEED)
        print(f"MCOMP_TEST_SEED={SEED}", flush=True)

    def test_acknowledged_writes_survive_and_none_is_torn(self) -> None:
        total = {"acknowledged": 0, "open": 0, "maybe": 0, "there": 0}
        again = 0
        with (
            Journaled(segment_size="64MiB", seed=SEED, step_clocks=True) as grid,
            Hammer(grid, 12345, WRITERS, SEED) as first,
            Hammer(grid, 12345 + WRITERS * LANE_BYTES, WRITERS, SEED + 1) as second,
        ):
            for number in range(ROUNDS):
                grid.servers[0].killed = True
                second.send(f"round {NEVER} 0")
                first.send(f"round {self.rng.randrange(1, 300)} {grid.servers[0].pid}")
                responses = [first.receive()]
                if number % 4 == 3:
                    grid.kill(0)  # the memory survives, and the journal catches up from it
                    grid.start(0)
                    idle(self.rng.random() * 0.05)
                grid.cut_power(0)
                responses.append(second.receive())
                again += grid.restart_with_power_cuts(0)
                for hammer in (first, second):
                    hammer.send("verify")
                    responses.append(hammer.receive())
                for counts in responses:
                    for key, value in counts.items():
                        total[key] += value
            for hammer in (first, second):
                hammer.finish()
        print(f"rounds={ROUNDS} cuts_while_coming_back={again} {total}", flush=True)
        self.assertGreater(total["acknowledged"], ROUNDS)

    def test_sums_are_exact_whichever_nodes_lose_power(self) -> None:
        with Journaled(nodes=NODES, segment_size="1MiB", seed=SEED, step_clocks=True) as grid:
            with subprocess.Popen(
                [program("transfers"), grid.config, "8", str(OPERATIONS), str(SEED)],
                stdout=subprocess.PIPE,
                stderr=subprocess.PIPE,
                text=True,
            ) as clients:
                cuts = 0
                try:
                    while cuts < CUTS and clients.poll() is None:
                        which = self.rng.sample(range(NODES), self.rng.randrange(1, NODES + 1))
                        seen = operation_count(grid, which[0])
                        wait_until(lambda: clients.poll() is not None or operation_count(grid, which[0]) > seen + 50)  # pylint: disable=cell-var-from-loop
                        grid.cut_power(*which)
                        grid.restart_with_power_cuts(*which)
                        cuts += 1
                    out, err = clients.communicate()
                finally:
                    clients.kill()
            self.assertEqual(clients.returncode, 0, err)
            done = {key: int(value) for key, value in re.findall(r"(\w+)=(\d+)", out)}
            print(f"{cuts} cuts: {out.strip()}", flush=True)
            self.assertGreater(done["transfers"], 0)
            wait_until(lambda: prepared_transactions(grid) == [])
            accounts = [balances(grid, node) for node in range(NODES)]
            self.assertEqual(sum(sum(node[1:]) for node in accounts) % (1 << 64), 0, "money was made or lost")
            adds = sum(node[0] for node in accounts)
            self.assertGreaterEqual(adds, done["adds"], "an add that was acknowledged is lost")
            self.assertLessEqual(adds, done["adds"] + done["unknown"], "an add happened twice")


class OtherState(unittest.TestCase):
    """Locks, structures and restores survive power cuts too."""

    def test_lock_outlives_a_power_cut(self) -> None:
        with Journaled(nodes=2) as grid, LockHolder(grid) as holder, LockHolder(grid) as other:
            holder.call("take 64")
            grid.cut_power(0, 1)
            grid.start()
            # the holder has reconnected
            wait_until(lambda: json.loads(grid.mcomp("--json", "lock", "list", "64").stdout)["total"] == 1)
            other.send("take 64")
            self.assertEqual(
                (holder.call("write 0xa000 after"), holder.call("held"), holder.call("release")),
                ("OK", "1", "released"),
            )
            self.assertEqual(other.receive()[:6], "taken ")

    def test_dictionaries_and_queues_outlive_a_power_cut(self) -> None:
        with Journaled(nodes=2, segment_size="8MiB") as grid:
            for number in range(1, 4):
                self.assertEqual(grid.mcomp("dict", "add", "seen", "visits").stdout.split(), [b"%d" % number])
                grid.mcomp("dict", "put", "seen", "page", f"{number}" * 50000)
                grid.mcomp("jobs", "put", "mails", f"mail {number}")
                grid.cut_power(0, 1)
                grid.start()
            self.assertEqual(grid.mcomp("dict", "get", "seen", "visits").stdout.split(), [b"3"])
            self.assertEqual(grid.mcomp("dict", "get", "seen", "page").stdout.split(), [b"3" * 50000])
            self.assertEqual(json.loads(grid.mcomp("--json", "jobs", "status", "mails").stdout)["waiting"], 3)

    def test_a_get_does_not_reveal_an_unsynced_put(self) -> None:
        with (
            Journaled(segment_size="2MiB") as grid,
            Connection(grid.port()) as writer,
            Connection(grid.port()) as reader,
        ):
            part = {"address": 0, "length": 1 << 20}
            part["id"] = writer.call("open_part", part=part, dict={"parts": 1})["open_part"]["id"]
            session = txn.Session(writer)

            def put(sequence: int, value: bytes) -> dict:
                return {
                    "id": session.id(sequence),
                    "items": {"steps": [{"part": part, "dict_put": {"key": b"key", "value": {"data": value}}}]},
                }

            def is_applied() -> bool:
                with open(f"{SHARED_MEMORY}/mcomp.{grid.name}.0", "rb") as file:
                    return b"unsynced" in file.read()

            def count_gets() -> int:
                operations = json.loads(grid.mcomp("--json", "stats").stdout)[0]["operations"]
                return sum(one["count"] for one in operations if one["operation"] == "dict-get")

            writer.call("execute_steps", **put(1, b"synced"))
            self.assertEqual(
                reader.call("dict_get", part=part, key=b"key")["dict_get"]["entry"]["value"], {"data": b"synced"}
            )
            with open(f"{grid.disk}/stuck", "wb"):
                pass
            writer.raw(request("execute_steps", 100, **put(2, b"unsynced")))
            wait_until(is_applied)
            reader.send("dict_get", 101, part=part, key=b"key")
            wait_until(lambda: count_gets() == 2)
            grid.kill(0, signal.SIGKILL)
            self.assertEqual([response for response in reader.until_closed() if response["status"] == "OK"], [])
            os.unlink(f"{grid.disk}/stuck")

    def test_snapshots_and_restores_are_journaled(self) -> None:
        # slow syncs expose a response that does not wait for the disk
        with Journaled(nodes=2, snapd=True, longer_ms=100) as grid:

            def read() -> list[bytes]:
                return [grid.mcomp("read", node << 20, 5, "--raw").stdout for node in range(2)]

            def write(text: str) -> list[bytes]:
                for node in range(2):
                    grid.mcomp("write", node << 20, "--text", text)
                return [text.encode()] * 2

            def snapshot() -> str:
                take_after_fault(grid)  # The slow syncs use up most of a round's time limit.
                return max(glob.glob(grid.path("snapshots/*.mcsnap")))

            first = write("first")
            file = snapshot()
            write("other")
            grid.mcomp("snapshot", "restore", "--yes", file)
            grid.cut_power(0, 1)
            grid.start()
            self.assertEqual(read(), first, "the restore is not in the journals")
            for node in range(2):
                grid.kill_snapd(node)
            grid.start_snapd()
            later = write("later")
            file = snapshot()
            grid.cut_power(1)
            grid.start(1)
            self.assertEqual(read(), later)
            write("other")
            grid.stop()
            for node in range(2):
                grid.servers[node] = grid.launch(node, [f"--restore={file}"])
                grid.servers[node].wait_notice("READY=1")
            self.assertEqual(read(), later)
            grid.cut_power(0, 1)
            grid.start()
            self.assertEqual(read(), later, "a restore at the start is not in the journals")


class AsyncJournal(unittest.TestCase):
    """With journal = "1s", a power cut leaves a prefix of all changes, and loses at most one second of acknowledged
    ones."""

    FIRST, SECOND, SLOTS, SLOT = 0, 300000, 7, 70000  # addresses far apart from each other

    def setUp(self) -> None:
        self.rng = random.Random(SEED)
        print(f"MCOMP_TEST_SEED={SEED}", flush=True)
        self.port = Port()
        self.addCleanup(self.port.close)

    def grid(self) -> Journaled:
        return Journaled(
            root='journal = "1s"',
            seed=SEED,
            segment_size="1MiB",
            server=f"metrics_port = {self.port.number}",
            step_clocks=True,
        )

    def metric(self, name: str) -> int:
        with urllib.request.urlopen(f"http://127.0.0.1:{self.port.number}/metrics") as response:
            return int(re.findall(rf"^mcomp_journal_{name} (\d+)$", response.read().decode(), re.MULTILINE)[0])

    def request_fields(self, number: int) -> dict[str, object]:
        """Returns a request that writes this number to three addresses: two fixed ones, and one of the slots."""
        data = number.to_bytes(8, "little")
        locations = (self.FIRST, self.SECOND, self.SLOT * (1 + number % self.SLOTS) + 8)
        return {"writes": [{"address": location, "data": data} for location in locations]}

    def count_changes(self, node: Connection) -> int:
        """Returns the number of the last stored change, and asserts that it and all earlier ones are complete."""

        def value(address: int) -> int:
            return int.from_bytes(node.call("read", address=address, length=8)["read"]["data"], "little")

        last = value(self.FIRST)
        self.assertEqual(value(self.SECOND), last, "half of a request is there")
        for slot in range(self.SLOTS):
            newest = last - (last - slot) % self.SLOTS
            self.assertEqual(
                value(self.SLOT * (1 + slot) + 8),
                max(newest, 0),
                f"a change before number {last} is missing, or a later one is there",
            )
        return last

    def write_change(self, node: Connection, number: int) -> None:
        self.assertEqual(node.call("multi", **self.request_fields(number))["status"], "OK")

    def test_power_cuts_leave_a_prefix(self) -> None:
        number, lost, ids = 0, 0, set()
        with self.grid() as grid:
            for _ in range(CUTS):
                with Connection(grid.port()) as node:
                    ids.add(node.hello["segment_id"])
                    for _ in range(self.rng.randrange(1, 200)):
                        number += 1
                        self.write_change(node, number)
                    kept, syncs = number, self.metric("syncs_total")
                    while self.metric("syncs_total") < syncs + 2:  # the second sync started after this change
                        number += 1
                        self.write_change(node, number)
                    for _ in range(self.rng.randrange(200)):
                        number += 1
                        self.write_change(node, number)
                if self.rng.random() < 0.3:
                    grid.kill(0)  # the memory survives, and the journal catches up from it
                    grid.start(0)
                    with Connection(grid.port()) as node:
                        self.assertEqual(self.count_changes(node), number)
                        self.write_change(node, number := number + 1)
                grid.cut_power(0)
                grid.restart_with_power_cuts(0)
                with Connection(grid.port()) as node:
                    last = self.count_changes(node)
                self.assertTrue(
                    kept <= last <= number, f"{last} changes are left of {number}, and {kept} were on the disk"
                )
                lost += number - last
                number = last
            print(f"cuts={CUTS} lost={lost}", flush=True)
            self.assertEqual(len(ids), CUTS, "clients take it for the same data, although some is missing")
            with Connection(grid.port()) as node:
                before = node.hello["segment_id"]
            grid.stop()
            grid.forget_memory()
            grid.start()
            with Connection(grid.port()) as node:
                self.assertEqual(
                    (self.count_changes(node), node.hello["segment_id"]),
                    (number, before),
                    "a planned reboot costs nothing",
                )

    def test_finished_restore_outlives_a_power_cut(self) -> None:
        with Journaled(root='journal = "1s"', seed=SEED, snapd=True) as grid:
            grid.mcomp("write", 0, "--text", "old")
            self.assertEqual(take(grid)["status"], "OK")
            for _ in range(3):
                grid.mcomp("write", 0, "--text", "new")
                grid.mcomp("snapshot", "restore", "--yes", "newest")
                grid.cut_power(0)
                grid.start(0)
                with Connection(grid.port()) as node:
                    self.assertEqual(node.call("read", address=0, length=3).get("read"), {"data": b"old"})

    def test_a_node_at_a_mark_needs_no_restore(self) -> None:
        """Node 0 has rolled back, and waits for node 1, as it does briefly in each automatic recovery."""
        with Journaled(nodes=2, root='journal = "1s"  on_loss = "ask"', seed=SEED, snapd=True) as grid:
            grid.mcomp("write", 0, "--text", "old")
            self.assertEqual(take(grid)["status"], "OK")
            wait_until(lambda: grid.mcomp("snapshot", "read", "@now", 0, 3, check=False).stdout == b"old")
            grid.cut_power(0, 1)
            grid.servers[0] = grid.launch(0)

            def ask(**fields: int) -> dict:
                try:
                    with Connection(grid.port(0)) as node:
                        return node.call("recover", **fields).get("recover", {})
                except (OSError, Closed):
                    return {}

            marks = wait_until(lambda: ask().get("mark"), what="the journal to be read")
            ask(choice=CHOICE_MARK, saved_file=marks[0]["first_ns"])
            wait_until(lambda: ask().get("restore_state") == RESTORE_COMPLETE, what="the rollback")
            for command in "status", "doctor":

                def report(command: str = command) -> str | None:
                    done = grid.mcomp("--timeout", "300ms", command, check=False)
                    text = " ".join((done.stdout + done.stderr).decode().split())
                    return text if "node 0 lost its" in text or "interrupted" in text else None

                self.assertNotRegex(wait_until(report, what=command), "interrupted|1970-")

    def test_clients_wait_for_a_slow_disk(self) -> None:
        repeat_if_stalled(self, 1, lambda _: self.write_to_a_stuck_disk())

    def write_to_a_stuck_disk(self) -> None:
        """The first write must be acknowledged. After a stall of a second, the disk is already late for it."""
        with self.grid() as grid:
            stuck = f"{grid.disk}/stuck"
            with Connection(grid.port()) as node:
                self.write_change(node, 1)
                with open(stuck, "wb"):
                    pass
                sent = 1

                def is_late() -> bool:
                    nonlocal sent
                    sent += 1
                    node.send("multi", sent + 1000, **self.request_fields(sent))
                    return self.metric("late") == 1

                wait_until(is_late)
                node.send("multi", 5000, **self.request_fields(sent + 1))
                self.assertIn("is late, and clients wait", grid.mcomp("status").stderr.decode())
                grid.servers[0].killed = True
                grid.servers[0].kill(signal.SIGKILL)
                acknowledged = [response["id"] for response in node.until_closed() if response["status"] == "OK"]
            self.assertNotIn(5000, acknowledged, "more than a second can be lost")
            os.unlink(stuck)
            grid.cut_power(0)
            grid.start()
            with Connection(grid.port()) as node:
                self.assertLessEqual(self.count_changes(node), sent + 1)
        with timing():
            self.assertIn(1002, acknowledged, "replies wait for a disk that was not late yet")

    def test_nothing_is_lost_after_switching_to_always(self) -> None:
        with self.grid() as grid:
            with Connection(grid.port()) as node:
                self.write_change(node, 1)
            grid.kill(0)
            grid.root = 'journal = "always"'
            grid.write_config()
            grid.start(0)
            with Connection(grid.port()) as node:
                before = node.hello["segment_id"]
                self.write_change(node, 2)
            grid.cut_power(0)
            grid.start()
            with Connection(grid.port()) as node:
                self.assertEqual((self.count_changes(node), node.hello["segment_id"]), (2, before))

    def test_broken_disk_refuses_changes(self) -> None:
        with self.grid() as grid, Connection(grid.port()) as node:
            self.write_change(node, 1)
            with open(f"{grid.disk}/broken", "wb"):
                pass
            number = 1

            def is_refused() -> bool:
                nonlocal number
                response = node.call("multi", **self.request_fields(number + 1))
                number += response["status"] == "OK"
                return response["status"] == "RESOURCE_EXHAUSTED"

            wait_until(is_refused)
            os.unlink(f"{grid.disk}/broken")
            wait_until(lambda: not is_refused())
            self.assertEqual(self.count_changes(node), number)

    def test_snapshots_wait_for_the_disk(self) -> None:
        """A snapshot waits for the journal's sync, or the node could recover to a state older than its newest
        snapshot."""
        with Journaled(root='journal = "1s"', snapd=True) as grid:
            for text in ("first", "other"):
                grid.mcomp("write", 100, "--text", text)
                self.assertEqual(take(grid)["status"], "OK")
                grid.cut_power(0)
                grid.start()
                self.assertEqual(grid.mcomp("read", 100, 5, "--raw").stdout, text.encode())


class Startup(unittest.TestCase):
    """At startup a server picks the newest data, or explains why it cannot."""

    def read(self, grid: Journaled, address: int = 100) -> bytes:
        return grid.mcomp("read", address, 5, "--raw").stdout

    def assert_start_refused(self, grid: Journaled, *words: str) -> None:
        done = grid.run()
        self.assertEqual(done.returncode, 1, done.stderr)
        for word in words:
            self.assertIn(word, done.stderr)

    def test_planned_reboot_loses_nothing(self) -> None:
        with Journaled() as grid:
            with Connection(grid.port()) as node:
                before = node.hello["segment_id"]
            grid.mcomp("write", 100, "--text", "first")
            for text in ("again", "third"):
                grid.stop()
                grid.forget_memory()
                grid.start()
                with Connection(grid.port()) as node:
                    self.assertEqual(node.hello["segment_id"], before, "clients would take it for other data")
                grid.mcomp("write", 200, "--text", text)
                self.assertEqual(self.read(grid), b"first")

    def test_error_names_the_missing_disk(self) -> None:
        with Journaled() as grid:
            grid.mcomp("write", 100, "--text", "saved")
            grid.stop()
            os.rename(grid.journal(), grid.path("elsewhere"))
            self.assert_start_refused(grid, "mount that disk", 'journal = \\"off\\"')
            grid.forget_memory()
            self.assert_start_refused(grid, "lost its memory", "mount that disk", "mcomp recover")
            os.rename(grid.path("elsewhere"), grid.journal())
            grid.start()
            self.assertEqual(self.read(grid), b"saved")

    def test_journal_can_be_switched_on_and_off(self) -> None:
        with Journaled(root="") as grid:
            grid.mcomp("write", 100, "--text", "older")
            grid.stop()
            self.assertFalse(os.path.exists(grid.journal()))
            grid.root = 'journal = "always"'
            grid.write_config()
            grid.start()
            wait_until(lambda: "has all data" in grid.servers[0].log())
            grid.cut_power(0)
            grid.root = ""
            grid.write_config()
            self.assert_start_refused(grid, "its data is in the journal", "set journal as it was before")
            grid.root = 'journal = "always"'
            grid.write_config()
            grid.start()
            self.assertEqual(self.read(grid), b"older")
            grid.stop()
            grid.root = ""
            grid.write_config()
            grid.start()
            grid.mcomp("write", 100, "--text", "newer")
            grid.stop()
            grid.root = 'journal = "always"'
            grid.write_config()
            grid.start()
            wait_until(lambda: "has all data" in grid.servers[0].log())
            grid.cut_power(0)
            grid.start()
            self.assertEqual(self.read(grid), b"newer", "it came back from a journal that was not up to date")

    def test_status_metrics_and_doctor_report_the_journal(self) -> None:
        port = Port()
        self.addCleanup(port.close)
        with Journaled(server=f"metrics_port = {port.number}") as grid:
            grid.mcomp("write", 100, "--text", "saved")
            status = json.loads(grid.mcomp("--json", "status").stdout)[0]
            self.assertEqual((status["journal"], status["journal_text"]), ("whole", ""))
            self.assertGreater(status["journal_syncs"], 0)
            with urllib.request.urlopen(f"http://127.0.0.1:{port.number}/metrics") as response:
                figures = dict(line.rsplit(" ", 1) for line in response.read().decode().splitlines() if line[0] != "#")
            named = {name for name in CONDITIONAL_METRICS if "journal" in name} - {"mcomp_journal_replayed_bytes"}
            self.assertEqual({name for name in figures if "journal" in name}, named)
            self.assertEqual((figures["mcomp_journal_whole"], figures["mcomp_journal_failed"]), ("1", "0"))
            with open(f"{grid.disk}/broken", "wb"):
                pass
            wait_until(
                lambda: (
                    b"cannot write its journal"
                    in grid.mcomp("write", 100, "--text", "later", "--timeout", "1s", check=False).stderr
                )
            )
            reported = grid.mcomp("status")
            self.assertIn(b"failed", reported.stdout)
            self.assertIn(b"the journal of node 0 takes no changes", reported.stderr)
            findings = json.loads(grid.mcomp("--json", "doctor", check=False).stdout)
            self.assertIn(
                "takes no changes", " ".join(finding["text"] for finding in findings if finding["check"] == "journal")
            )
            os.unlink(f"{grid.disk}/broken")

    def test_reset_deletes_the_journal(self) -> None:
        with Journaled() as grid:
            grid.mcomp("write", 100, "--text", "gone!")
            grid.stop()
            self.assertEqual(grid.run("--reset").returncode, 0)
            grid.start()
            self.assertEqual(self.read(grid), b"\0" * 5)

    def test_broken_disk_refuses_changes_and_loses_none(self) -> None:
        with Journaled() as grid:
            grid.mcomp("write", 100, "--text", "saved")
            broken = f"{grid.disk}/broken"
            with open(broken, "wb"):
                pass
            wait_until(
                lambda: (
                    b"nothing was done"
                    in grid.mcomp("write", 100, "--text", "wrong", "--timeout", "1s", check=False).stderr
                )
            )
            os.unlink(broken)
            wait_until(
                lambda: grid.mcomp("write", 200, "--text", "works", "--timeout", "1s", check=False).returncode == 0
            )
            before = self.read(grid)
            # the first write may have been applied before the disk failure was noticed
            self.assertIn(before, (b"saved", b"wrong"))
            grid.cut_power(0)
            grid.start()
            self.assertEqual((self.read(grid), self.read(grid, 200)), (before, b"works"))
            with open(broken, "wb"):
                pass
            # applied, but never confirmed: the node closes the connection
            grid.mcomp("write", 100, "--text", "later", check=False)
            self.assertEqual(grid.kill(0, 15), 0, "a broken disk must not keep a server from its end")
            os.unlink(broken)
            grid.start()
            self.assertEqual(self.read(grid), b"later")
            grid.cut_power(0)
            grid.start()
            self.assertEqual(self.read(grid), b"later", "the journal did not get what the last server could not write")

    def test_nodes_can_be_discovered_while_the_disk_fails(self) -> None:
        with (
            Journaled(nodes=2, segment_size="1MiB") as grid,
            Connection(grid.port()) as writer,
            Connection(grid.port()) as reader,
        ):
            with open(f"{grid.disk}/broken", "wb"):
                writer.send("write", address=0, data=b"unstored")
            wait_until(lambda: "changes are refused" in grid.servers[0].log())
            self.assertEqual(reader.call("read", address=1 << 20, length=1)["status"], "WRONG_NODE")
            os.unlink(f"{grid.disk}/broken")

    def test_a_long_response_is_replaced_by_the_disk_error(self) -> None:
        """The response has outgrown its first buffer when the server finds that it reveals an unstored change."""
        with Journaled(segment_size="2MiB") as grid:
            for number in range(20):
                grid.mcomp("region", "create", f"region{number}", 4096)
            with Connection(grid.port()) as writer, Connection(grid.port()) as reader:
                directory_end = (2 << 20) - 8
                with open(f"{grid.disk}/broken", "wb"):
                    writer.send("fetch_add", address=directory_end, delta=0)
                wait_until(lambda: "changes are refused" in grid.servers[0].log())
                # The change is refused instead if the server has noticed the failure first.
                expected = reader.call("read", address=directory_end, length=8)["status"]
                for _ in range(100):
                    self.assertEqual(reader.call("look_up")["status"], expected)
            os.unlink(f"{grid.disk}/broken")

    def test_clients_are_told_that_the_disk_is_broken(self) -> None:
        """Covers every kind of change, and requests that were already waiting. Durable data stays readable, and locks
        stay held."""
        with Journaled(segment_size="2MiB") as grid, LockHolder(grid) as holder, Connection(grid.port()) as waiting:

            def is_refused(*command: str | int) -> None:
                def check(time_out: str) -> None:
                    done = grid.mcomp(*command, "--timeout", time_out, check=False)
                    assert_answered(done.stderr)
                    self.assertEqual(
                        (done.returncode, b"cannot write its journal" in done.stderr), (1, True), (command, done.stderr)
                    )

                with_timeout_option(self, check)

            def renewals() -> int:
                operations = json.loads(grid.mcomp("--json", "stats").stdout)[0]["operations"]
                return sum(one["count"] for one in operations if one["operation"] == "keep-owner")

            grid.mcomp("write", 100, "--text", "saved")
            grid.mcomp("region", "create", "dict/one", "1MiB")
            grid.mcomp("dict", "put", "one", "key", "value")
            self.assertEqual(holder.call("take 64 12s")[:6], "taken ")
            broken = f"{grid.disk}/broken"
            with open(broken, "wb"):
                pass
            waiting.send("write", address=1800 << 10, data=b"later")
            wait_until(
                lambda: b"later" in segment_data(f"{SHARED_MEMORY}/mcomp.{grid.name}.0"),
                what="the write to reach the memory",
            )
            # Until the server notices the failure, these writes are applied too.
            wait_until(
                lambda: (
                    b"cannot write its journal"
                    in grid.mcomp("write", 1800 << 10, "--text", "later", "--timeout", "1s", check=False).stderr
                )
            )
            is_refused("add", 8, 1)
            is_refused("region", "create", "two", 64)
            is_refused("dict", "put", "one", "key", "other")
            is_refused("read", 1800 << 10, 5)
            is_refused("read", 1800 << 10, 50000)
            is_refused("lock", "list", hex(1800 << 10))
            self.assertEqual((self.read(grid), grid.mcomp("dict", "get", "one", "key").stdout), (b"saved", b"value\n"))
            with Connection(grid.port()) as reader:
                saved, later = {"address": 100, "length": 5}, {"address": 1800 << 10, "length": 5}
                self.assertIn("cannot write its journal", reader.call("watch", **saved)["message"])
                self.assertEqual(reader.call("multi", reads=[saved])["multi"]["data"], [b"saved"])
                self.assertIn("cannot write its journal", reader.call("multi", reads=[saved, later])["message"])
                self.assertIn(
                    "cannot write its journal",
                    reader.call("multi", reads=[saved], writes=[{"address": 8, "data": b"x"}])["message"],
                )
            self.assertRaises(Closed, waiting.receive)  # the node closes the connection, so that the client can retry
            lock = ("lock", "new", "--wait", "1s", "--timeout", "1s", "--", "true")
            wait_until(lambda: b"cannot write its journal" in grid.mcomp(*lock, check=False).stderr)
            before = renewals()
            wait_until(lambda: renewals() > before + 3)  # three renewals per lease
            self.assertEqual(
                (json.loads(grid.mcomp("--json", "lock", "list", "64").stdout)["total"], holder.call("held")), (1, "1")
            )
            os.unlink(broken)
            wait_until(lambda: grid.mcomp("add", 8, 1, "--timeout", "1s", check=False).returncode == 0)
            self.assertEqual((self.read(grid, 1800 << 10), holder.call("release")), (b"later", "released"))


if __name__ == "__main__":
    case.main()
