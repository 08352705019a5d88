#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Runs council voters as processes. Under any fault, all must converge on the same log and no committed entry may be
lost."""

import collections
import contextlib
import itertools
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
import unittest

from lib import case
from lib.certificates import Authority
from lib.grid import SANITIZER_MARKS, Port, program
from lib.pairs import Cable
from lib.waiting import PATIENCE_S, idle, wait_for_end, wait_until
from lib.wire import Connection, frame, request

MAY_MOUNT = subprocess.run(["unshare", "-m", "true"], capture_output=True, check=False).returncode == 0


class Voter:
    """A process of test/faults/consensus/voter.c."""

    def __init__(self, council: "Council", node: int, launcher: tuple[str, ...] = ()) -> None:
        command = [
            *launcher,
            program("voter"),
            council.config(node),
            str(node),
            council.folder(node),
            str(council.ports[node].number),
        ]
        with open(council.path(f"voter-{node}.err"), "ab") as errors:
            self.process = subprocess.Popen(
                command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True
            )
        self.leader: str | None = None
        self.answers: list[str] = []
        self.changed = threading.Condition()
        self.reader = threading.Thread(target=self._read, daemon=True)
        self.reader.start()

    def _read(self) -> None:
        for line in self.process.stdout:
            with self.changed:
                if line.startswith("leader "):
                    self.leader = line.split()[1]
                else:
                    self.answers.append(line.rstrip("\n"))
                self.changed.notify_all()

    def ask(self, command: str) -> str:
        with self.changed:
            self.process.stdin.write(command + "\n")
            self.process.stdin.flush()
            if not self.changed.wait_for(lambda: self.answers, PATIENCE_S):
                raise AssertionError(f"no answer to {command}")
            return self.answers.pop(0)

    def entries(self) -> list[str]:
        return self.ask("list").split()[1:]

    def end(self) -> int:
        """Shut the voter down cleanly."""
        with contextlib.suppress(OSError):
            self.process.stdin.close()
        code = wait_for_end(self.process)
        self.reader.join()
        self.process.stdout.close()
        return code

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()
        self.reader.join()
        with contextlib.suppress(OSError):
            self.process.stdin.close()
        self.process.stdout.close()


class Council:
    """Local voters, connected through proxies ("cables") that can be cut."""

    def __init__(self, voters: int, nodes: int | None = None, tls: bool = False, start: bool = True) -> None:
        self.nodes = nodes or voters
        self.top = tempfile.mkdtemp(prefix="mcomp-council-")
        self.ports = [Port() for _ in range(voters)]
        self.cables = {(a, b): Cable(self.ports[b].number) for a in range(voters) for b in range(voters) if a != b}
        self.voters: dict[int, Voter] = {}
        self.count = 0
        self.requests: collections.Counter[str] = collections.Counter()  # how often a leader accepted each text
        self.tls = tls
        if tls:
            self.authority = Authority(self.path("tls"), "council")
            for node in range(voters):
                self.authority.node(node)
        for node in range(voters):
            self._write_config(node)
        if start:
            self.start(*range(voters))

    def _write_config(self, node: int) -> None:
        """Write a voter's configuration. Its own address is unused; the other addresses point to its cables."""
        with open(self.config(node), "w", encoding="utf-8") as file:
            file.write(f'grid = "council"  segment_size = "1MiB"  nodes = {self.nodes}\n')
            if self.tls:
                file.write("security { }\n")
            for other in range(self.nodes):
                port = self.cables[node, other].number if (node, other) in self.cables else 1 + other
                file.write(f'node {other} {{ address = "127.0.0.1:{port}" }}\n')

    def path(self, name: str) -> str:
        return os.path.join(self.top, name)

    def config(self, node: int) -> str:
        return self.path(f"{node}.cfg")

    def folder(self, node: int) -> str:
        return self.path(f"state/{node}")

    def start(self, *nodes: int) -> None:
        for node in nodes:
            self.voters[node] = Voter(self, node)

    def kill(self, node: int) -> None:
        self.voters.pop(node).kill()

    def end(self, node: int) -> int:
        return self.voters.pop(node).end()

    def delete_state(self, node: int) -> None:
        shutil.rmtree(self.folder(node))

    def partition(self, node: int, partitioned: bool) -> None:
        """Silently drop all traffic between a voter and the others, or restore it."""
        for ends, cable in self.cables.items():
            if node in ends:
                (cable.passes.clear if partitioned else cable.passes.set)()

    def leader(self, *among: int) -> int:
        """Wait until the given voters agree on a leader among them."""

        def agreed() -> list[str]:
            reported = {self.voters[node].leader for node in among or self.voters}
            return [
                name
                for name in reported
                if len(reported) == 1 and name not in (None, "none") and int(name) in (among or self.voters)
            ]

        return int(wait_until(agreed, what="a leader")[0])

    def request(self, node: int, text: str) -> bool:
        """Return whether the voter accepts the entry. An accepted entry is lost if the voter stops leading before it is
        replicated."""
        accepted = self.voters[node].ask(f"request {text}") == "requested"
        self.requests[text] += accepted
        return accepted

    def add(self, count: int, *among: int) -> list[str]:
        """Submit the entries one at a time, retrying each until it is in the leader's log."""
        appended = []
        for _ in range(count):
            self.count += 1
            text = f"e{self.count}"

            def adopted(text: str = text) -> bool:
                leader = self.leader(*among)
                if not self.request(leader, text):
                    return False
                deadline = time.monotonic() + 2
                while time.monotonic() < deadline:
                    if text in self.voters[leader].entries():
                        return True
                return False

            wait_until(adopted, what=text)
            appended.append(text)
        return appended

    def check_converged(self, *expected: str) -> list[str]:
        """Wait until all voters have the same log, with these entries in order. No entry may appear more often than it
        was requested."""

        def same() -> list[list[str]]:
            lists = [voter.entries() for voter in self.voters.values()]
            return lists[:1] if all(entries == lists[0] for entries in lists) and set(expected) <= set(lists[0]) else []

        entries = wait_until(same, what="the same list everywhere")[0]
        first = [entries.index(text) for text in expected]
        if first != sorted(first):
            raise AssertionError(f"{expected} are in another order: {entries}")
        if extra := collections.Counter(entries) - self.requests:
            raise AssertionError(f"entries without a request: {extra}")
        return entries

    def log(self) -> str:
        text = ""
        for name in sorted(os.listdir(self.top)):
            if name.endswith(".err"):
                with open(self.path(name), encoding="utf-8", errors="replace") as file:
                    text += f"{name}:\n{file.read()}"
        return text

    def __enter__(self) -> "Council":
        return self

    def __exit__(self, kind, *_) -> None:
        for cable in self.cables.values():
            cable.passes.set()
        codes = []
        for voter in self.voters.values():
            voter.process.send_signal(signal.SIGCONT)
            codes.append(voter.end() if kind is None else voter.kill())
        for port in [*self.ports, *self.cables.values()]:
            port.close()
        log = self.log()
        shutil.rmtree(self.top)
        if kind is not None:
            print(log, file=sys.stderr)
        elif any(codes) or any(mark in log for mark in SANITIZER_MARKS):
            raise AssertionError(f"exit codes {codes}\n{log}")


def inject_faults(council: Council, rng: random.Random) -> None:
    """Inject faults for up to about a second, starting before the voters do. Afterwards all voters are running and
    connected."""
    end = time.monotonic() + rng.uniform(0.2, 1.2)
    frozen, cut = set(), set()
    may_delete = rng.random() < 0.5  # at most one voter may lose its directory
    while time.monotonic() < end:
        node = rng.randrange(len(council.ports))
        if node not in council.voters:
            council.start(node)
        elif node in frozen:
            council.voters[node].process.send_signal(signal.SIGCONT)
            frozen.remove(node)
        elif node in cut:
            council.partition(node, False)
            cut.remove(node)
        else:
            what = rng.randrange(6)
            if what == 0:
                council.kill(node)
                if may_delete and os.path.exists(council.folder(node)):
                    council.delete_state(node)
                    may_delete = False
            elif what == 1:
                council.voters[node].process.send_signal(signal.SIGSTOP)
                frozen.add(node)
            elif what == 2:
                council.partition(node, True)
                cut.add(node)
            elif what == 3:
                for ends, cable in council.cables.items():
                    if node in ends:
                        cable.cut()
        idle(rng.uniform(0, 0.15))
    for node in frozen:
        council.voters[node].process.send_signal(signal.SIGCONT)
    for node in cut:
        council.partition(node, False)
    council.start(*(node for node in range(len(council.ports)) if node not in council.voters))


class Bootstrap(unittest.TestCase):
    def test_one_voter(self) -> None:
        for nodes in (1, 2):
            with Council(1, nodes=nodes) as council:
                appended = council.add(5)
                council.kill(0)
                council.start(0)
                appended += council.add(5)
                council.check_converged(*appended)

    def test_bootstrap_needs_all_voters(self) -> None:
        with Council(3, start=False) as council:
            council.start(0, 1)
            wait_until(lambda: "missing: the server of node 2" in council.voters[0].ask("waits"), what="the text")
            self.assertEqual(council.voters[0].ask("request early"), "refused")
            council.start(2)
            appended = council.add(3)
            council.check_converged(*appended)
            wait_until(lambda: council.voters[1].ask("waits") == "formed", what="a formed council")

    def test_killed_during_bootstrap(self) -> None:
        """Node 0 has written the initial membership but not replicated it. One more voter is enough to proceed."""
        with Council(3) as council:
            wait_until(lambda: "a new council begins" in council.log(), what="the beginning")
            council.kill(1)
            council.kill(2)
            idle(1.5)  # any leader elected so far has stepped down
            council.start(1)
            appended = council.add(1)
            council.start(2)
            council.check_converged(*appended)

    def test_directory_lost_during_bootstrap(self) -> None:
        with Council(3) as council:
            wait_until(lambda: "a new council begins" in council.log(), what="the beginning")
            council.kill(0)
            council.delete_state(0)
            council.start(0)
            council.check_converged(*council.add(1))

    def test_faults_during_bootstrap(self) -> None:
        """A council forms despite any faults during bootstrap."""
        first = int(os.environ.get("MCOMP_TEST_SEED") or "1")
        for seed in range(first, first + case.scale(40, 3)):
            with self.subTest(seed=seed), Council(3 if seed % 4 else 5, start=False) as council:
                inject_faults(council, random.Random(seed))
                council.check_converged(*council.add(1))


class SlowDisks(unittest.TestCase):
    def setUp(self) -> None:
        sanitizer = f"ASAN_OPTIONS={os.environ.get('ASAN_OPTIONS', '')}:verify_asan_link_order=0"
        self.council = council = self.enterContext(Council(3, start=False))
        for node in range(3):
            os.mkdir(disk := council.path(f"disk-{node}"))
            launcher = ("env", f"LD_PRELOAD={program('weak_disk')}", f"MCOMP_TEST_DISK={disk}", sanitizer)
            council.voters[node] = Voter(council, node, launcher)
        self.appended = council.add(1)
        self.leader = council.leader()
        council.check_converged(*self.appended)

    def delay_syncs(self, *delays_ms: int) -> None:
        """Sets the delay of each voter's syncs, starting with the first leader. A write takes two syncs."""
        for offset, delay_ms in enumerate(delays_ms):
            disk = pathlib.Path(self.council.path(f"disk-{(self.leader + offset) % 3}"))
            (disk / "shared").touch()
            (disk / "slow").write_text(str(delay_ms))

    def check_election(self, *delays_ms: int) -> None:
        self.delay_syncs(*delays_ms)
        self.council.kill(self.leader)
        self.council.check_converged(*self.appended, *self.council.add(1))

    def test_one_survivor_is_slow(self) -> None:
        self.check_election(0, 800)

    def test_all_survivors_are_slow(self) -> None:
        self.check_election(0, 800, 800)

    def test_uneven_disks_with_repeated_proposals(self) -> None:
        """Servers repeat a proposal until it is applied. Each write outlasts the usual timeout of a connection."""
        self.delay_syncs(2500, 1100, 1100)
        for text in ("first", "second"):

            def is_applied(text: str = text) -> bool:
                for node in range(3):
                    self.council.request(node, text)
                idle(0.1)
                return any(text in voter.entries() for voter in self.council.voters.values())

            wait_until(is_applied, what=f"the {text} entry")
        self.delay_syncs(1, 1, 1)
        self.council.check_converged(*self.appended, "first", "second")


class Failures(unittest.TestCase):
    def test_killed_stopped_and_cut(self) -> None:
        """Kills, stops and disconnects voters, one at a time, while entries are being appended."""
        rng = random.Random(7)
        for voters in (3, 5):
            with Council(voters) as council:
                appended = council.add(3)
                for turn in range(case.scale(8, 4)):
                    node = council.leader() if turn % 2 == 0 else rng.randrange(voters)
                    others = [other for other in range(voters) if other != node]
                    if turn % 4 < 2:
                        (council.kill if turn % 4 else council.end)(node)
                        appended += council.add(2, *others)
                        council.start(node)
                    elif turn % 4 == 2:
                        council.voters[node].process.send_signal(signal.SIGSTOP)
                        appended += council.add(2, *others)
                        council.voters[node].process.send_signal(signal.SIGCONT)
                    else:
                        council.partition(node, True)
                        appended += council.add(2, *others)
                        council.partition(node, False)
                    appended += council.add(1)
                    council.check_converged(*appended)

    def test_no_majority(self) -> None:
        with Council(3) as council:
            appended = council.add(3)
            council.kill(0)
            council.kill(1)
            wait_until(
                lambda: "no majority; missing: the servers of the nodes 0, 1" in council.voters[2].ask("waits"),
                what="the reason",
            )
            wait_until(lambda: council.voters[2].leader == "none", what="the loss of the leader")
            self.assertEqual(council.voters[2].ask("request never"), "refused")
            council.start(1)
            appended += council.add(1)
            council.start(0)
            council.check_converged(*appended)

    def test_all_die_at_once(self) -> None:
        with Council(3) as council:
            appended = []
            for _ in range(3):
                appended += council.add(3)
                for node in range(3):
                    council.kill(node)
                council.start(0, 1, 2)
            council.check_converged(*appended)

    def test_long_log_is_compacted(self) -> None:
        """A voter that returns late receives a snapshot instead of the entries."""
        with Council(3) as council:
            late = next(node for node in range(3) if node != council.leader())
            council.kill(late)
            numbers = itertools.count()
            requested = []
            while len(requested) < 1500:  # an election drops the requests that are in flight
                leader = council.leader()
                batch = [f"x{next(numbers)}" for _ in range(1500 - len(requested))]
                for text in batch:
                    council.request(leader, text)
                committed = set(council.check_converged(*requested, *council.add(1)))
                requested += [text for text in batch if text in committed]
            council.check_converged(*requested)
            council.start(late)
            council.check_converged(*requested)
            for node in range(3):
                self.assertLess(os.path.getsize(os.path.join(council.folder(node), "log")), 1 << 20)
                council.kill(node)
            council.start(0, 1, 2)
            council.check_converged(*requested)


class Disks(unittest.TestCase):
    def test_voter_rejoins_after_losing_its_directory(self) -> None:
        """A voter that lost its directory has lost its votes, and joins with a new identity."""
        for voters in (3, 5):
            with Council(voters) as council:
                appended = council.add(3)
                for node in range(voters):
                    council.kill(node)
                    council.delete_state(node)
                    appended += council.add(1, *council.voters)
                    council.start(node)
                    appended += council.add(1)
                    council.check_converged(*appended)
                    others = [other for other in range(voters) if other != node]
                    wait_until(lambda node=node: "a voter joins" in council.log(), what="the new voter")
                    council.kill(others[0])  # with three voters, the majority now needs the new voter
                    appended += council.add(1)
                    council.start(others[0])
                    council.check_converged(*appended)

    def test_directory_lost_while_another_voter_is_down(self) -> None:
        """A voter that learns of a replacement late, in a batch of entries, can later lead and replace a voter
        itself."""
        with Council(5) as council:
            appended = council.add(3)
            if council.leader() == 0:
                council.end(0)
                council.leader()
                council.start(0)
            leader = council.leader()
            lost, next_lost = [node for node in range(1, 5) if node != leader][:2]
            council.kill(0)
            others = [1, 2, 3, 4]
            appended += council.add(3, *others)
            for node in (lost, next_lost):
                council.kill(node)
                council.delete_state(node)
                council.start(node)
                wait_until(lambda node=node: set(appended) <= set(council.voters[node].entries()), what="the new voter")
            appended += council.add(3, *others)
            council.start(0)
            council.check_converged(*appended)
            while council.leader() != 0:
                leader = council.leader()
                council.end(leader)
                council.leader()
                council.start(leader)
            council.kill(lost)
            council.delete_state(lost)
            council.start(lost)
            appended += council.add(1)
            council.check_converged(*appended)

    def test_majority_of_directories_lost(self) -> None:
        """If most voters lose their directories, the committed entries are unknown, and no voter may claim to know
        them."""
        with Council(3) as council:
            appended = council.add(3)
            council.check_converged(*appended)
            for node in range(3):
                council.kill(node)
            kept = council.folder(1) + ".kept"
            os.rename(council.folder(1), kept)
            council.delete_state(2)
            council.start(0, 1, 2)
            wait_until(
                lambda: (
                    "no majority: the servers of the nodes 1, 2 have lost their directories"
                    in council.voters[0].ask("waits")
                ),
                what="the reason",
            )
            wait_until(
                lambda: (
                    "was empty, and a majority of the others must let this voter in" in council.voters[1].ask("waits")
                ),
                what="the reason",
            )
            council.kill(1)
            council.delete_state(1)
            os.rename(kept, council.folder(1))
            council.start(1)
            appended += council.add(1)
            council.check_converged(*appended)

    def test_recovery_keeps_the_newest_surviving_log(self) -> None:
        with Council(5) as council:
            appended = council.add(1)
            council.check_converged(*appended)
            self.assertEqual(council.voters[0].ask("recover"), "refused")
            council.kill(0)
            appended += council.add(2)
            council.check_converged(*appended)
            for node in (1, 2, 3, 4):
                council.kill(node)
            for node in (1, 2, 4):
                council.delete_state(node)
            council.start(0, 1, 2, 3)
            wait_until(lambda: "these are missing: 4." in council.voters[3].ask("waits"), what="the reason")
            self.assertEqual(council.voters[3].ask("recover"), "refused")
            council.start(4)

            def has_recovered() -> bool:
                self.assertEqual(council.voters[0].ask("recover"), "refused")
                council.voters[3].ask("recover")
                return council.voters[3].ask("waits") == "formed"

            wait_until(has_recovered, what="the recovery")
            council.check_converged(*appended, *council.add(1))

    def test_voter_with_an_old_disk_outvotes_a_current_one(self) -> None:
        """The old disk is reported, and the outvoted voter does not keep entries that the others lack."""
        with Council(3) as council:
            appended = council.add(1)
            council.check_converged(*appended)
            council.kill(0)
            council.kill(1)
            shutil.copytree(council.folder(1), council.path("image"))
            council.start(1)
            forgotten = council.add(2)
            council.check_converged(*forgotten)
            self.assertEqual(council.voters[1].ask("disk"), "current")
            council.kill(1)
            council.delete_state(1)
            os.rename(council.path("image"), council.folder(1))
            council.partition(2, True)
            council.start(0, 1)
            appended += council.add(3, 0, 1)
            council.partition(2, False)
            wait_until(lambda: council.voters[1].ask("disk") == "old", what="the report")

            def has_converged() -> bool:
                """On a slow machine, voter 2 may have the highest term. Both others then give up their logs."""
                council.voters[2].ask("recover")
                return len({tuple(voter.entries()) for voter in council.voters.values()}) == 1

            wait_until(has_converged, what="the same list everywhere")
            council.check_converged(appended[0], *council.add(1))
            self.assertEqual([council.voters[node].ask("disk") for node in (0, 2)], ["current"] * 2)

    def test_full_disk(self) -> None:
        """The voter reports the error and stops responding. The others continue, and it rejoins once there is space."""
        if not MAY_MOUNT:
            self.skipTest("may not mount file systems")
        with Council(3, start=False) as council:
            for node in range(3):
                os.makedirs(council.folder(node))
                mount = f'mount -t tmpfs -o size=256k none "{council.folder(node)}" && exec "$@"'
                council.voters[node] = Voter(council, node, ("unshare", "-m", "sh", "-c", mount, "sh"))
            appended = council.add(3)
            full = council.leader()
            others = [node for node in range(3) if node != full]
            filler = f"/proc/{council.voters[full].process.pid}/root{council.folder(full)}/somebodys"
            with self.assertRaises(OSError), open(filler, "wb", buffering=0) as file:
                while True:
                    file.write(bytes(4096))

            def grow_log() -> bool:
                for node in range(3):  # the leader may have changed
                    council.request(node, "x" * 400)
                return "No space left on device" in council.voters[full].ask("waits")

            wait_until(grow_log, what="a full disk")
            wait_until(lambda: council.voters[full].leader == "none", what="the loss of the leader")
            self.assertFalse(council.request(full, "never"))
            appended += council.add(20, *others)
            self.assertIn("log: No space left on device", council.voters[full].ask("waits"))
            os.unlink(filler)
            appended += council.add(1)
            council.check_converged(*appended)
            self.assertIn("can be used again", council.log())

    def test_torn_and_corrupt_logs(self) -> None:
        """A torn write at the end of a file is harmless. A corrupt file is rejected and can be deleted."""
        with Council(3) as council:
            appended = council.add(5)
            council.check_converged(*appended)
            log = os.path.join(council.folder(1), "log")
            council.kill(1)
            for end in (b"\0" * 5000, b"\x40\0\0\0half a frame", b"\x05"):
                with open(log, "ab") as file:
                    file.write(end)
                council.start(1)
                appended += council.add(1)
                council.check_converged(*appended)
                council.kill(1)
            with open(log, "r+b") as file:
                file.seek(30)
                file.write(b"?")
            council.start(1)
            self.assertEqual(council.end(1), 1)
            self.assertIn("log is damaged. If the other voters work, delete this directory", council.log())
            council.delete_state(1)
            council.start(1)
            appended += council.add(1)
            council.check_converged(*appended)

    def test_unusable_directories(self) -> None:
        with Council(3) as council:
            appended = council.add(1)
            council.kill(2)
            mine, theirs = council.folder(2), council.folder(1)
            os.rename(mine, mine + ".away")
            os.symlink(theirs, mine)
            council.start(2)
            self.assertEqual(council.end(2), 1)
            self.assertIn("is in use by another server: stop that one first", council.log())
            council.kill(1)
            council.start(2)
            self.assertEqual(council.end(2), 1)
            self.assertIn('belongs to node 1 of the grid "council", and not to node 2 of "council"', council.log())
            os.unlink(mine)
            with open(mine, "w", encoding="utf-8"):
                pass
            council.start(2)
            self.assertEqual(council.end(2), 1)
            self.assertIn(f"cannot open the directory {mine}: Not a directory", council.log())
            os.unlink(mine)
            os.rename(mine + ".away", mine)
            council.start(1, 2)
            council.check_converged(*appended)


class Authentication(unittest.TestCase):
    def test_only_voters_may_join(self) -> None:
        with Council(3) as council:
            appended = council.add(2)
            sender = {"grid": "council", "node": 1, "nodes": 3}
            for join, says in (
                ({}, "the sender is not a voter"),
                (
                    {"sender": {**sender, "grid": "other"}, "id": 5, "state": b"\0"},
                    'the grid here is "council" with 3 nodes',
                ),
                (
                    {"sender": {**sender, "node": 0}, "id": 5, "state": b"\0"},
                    "the voters are the home processes of the nodes 0 to 2",
                ),
                (
                    {"sender": {**sender, "node": 77}, "id": 5, "state": b"\0"},
                    "the voters are the home processes of the nodes 0 to 2",
                ),
            ):
                with Connection(council.ports[0].number, hello=False, tls=False) as stranger:
                    stranger.raw(request("join", 1, **join))
                    self.assertIn(says, stranger.receive()["message"])

            def is_refused() -> bool:
                """Node 1 is protected only while it is connected. After a stall of two seconds, it has to connect
                again."""
                with Connection(council.ports[0].number, hello=False, tls=False) as stranger:
                    stranger.raw(request("join", 1, sender=sender, id=5, state=b"\0"))
                    return "another server speaks for node 1" in stranger.receive().get("message", "")

            wait_until(is_refused, what="a refusal")
            council.kill(1)
            for message in (b"\xff\xff", b"", os.urandom(300), b"\x10\x01\x2a\x02\x08\x01"):

                def joined(message: bytes = message) -> bool:
                    """Return whether a new connection that sends `message` is accepted as a voter's. Later traffic does
                    not matter."""
                    with Connection(council.ports[0].number, hello=False, tls=False) as stranger:
                        stranger.raw(request("join", 1, sender=sender, id=5, state=b"\0"))
                        if stranger.receive()["status"] != "OK":
                            return False
                        stranger.raw(frame(message))
                        idle(0.05)
                        return True

                wait_until(joined, what="a place")
            council.start(1)
            appended += council.add(3)
            council.check_converged(*appended)

    def test_certificates(self) -> None:
        """A peer that claims to be a node's server must present that node's certificate."""
        with Council(3, tls=True, start=False) as council:
            right, wrong = council.authority.certificate("node-2"), council.authority.certificate("node-1")
            kept = []
            for mine, other in ((right.cert, wrong.cert), (right.key, wrong.key)):
                with open(mine, "rb") as file:
                    kept.append((mine, file.read()))
                shutil.copyfile(other, mine)
            council.start(0, 1, 2)
            wait_until(lambda: "node 1 answers there, not node 2" in council.log(), what="a refusal")
            wait_until(
                lambda: council.voters[0].ask("waits").endswith("missing: the server of node 2"), what="the other one"
            )
            council.kill(2)
            for path, content in kept:
                with open(path, "wb") as file:
                    file.write(content)
            council.start(2)
            appended = council.add(5)
            council.kill(council.leader())
            appended += council.add(2)
            council.check_converged(*appended)


if __name__ == "__main__":
    case.main()
