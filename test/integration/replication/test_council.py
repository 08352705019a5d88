#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""The council's choice of each node's primary, tested mostly with members that have no memory or clients. See
docs/internals/replication.md."""

import collections.abc
import contextlib
import os
import pathlib
import random
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import typing
import unittest
import unittest.mock

from lib import case
from lib.certificates import Authority
from lib.grid import SANITIZER_MARKS, Port, program
from lib.pairs import Cable
from lib.replicated import PRIMARY, ReplicatedGrid
from lib.snapshots import crc32c
from lib.waiting import PATIENCE_S, idle, wait_until
from lib.wire import SCHEMA, Closed, Connection, request

SCHEMA["Request"][41] = ("ask", "Ask")  # proto/copies.proto
SCHEMA["Response"][41] = ("ask", "AskResult")
SCHEMA["Ask"] = {
    1: ("sender", "Sender"),
    2: ("seen", "uint"),
    3: ("wish", "uint"),
    4: ("start", "fixed64"),
    5: ("has_copy", "bool"),
    6: ("word", "fixed64"),
}
SCHEMA["AskResult"] = {1: ("row", "Row"), 2: ("leader", "uint"), 3: ("waits", "string"), 4: ("word", "fixed64")}
SCHEMA["Row"] = {
    1: ("entry", "uint"),
    2: ("reign", "fixed64"),
    3: ("second", "bool"),
    4: ("has_backup", "bool"),
    5: ("had_backup", "bool"),
    6: ("home_start", "fixed64"),
    7: ("second_start", "fixed64"),
}

HOME, SECOND = "home", "second"


class Row(typing.NamedTuple):
    entry: int
    reign: str
    primary: str
    backup: str

    @property
    def state(self) -> tuple[str, str]:
        return self.primary, self.backup


class Member:
    """A council_steps process, and the rows that it has reported for its node."""

    def __init__(self, config: str, node: int, side: str, memory: str, listen: int) -> None:
        self.process = subprocess.Popen(
            [program("council_steps"), config, str(node), side, memory, f"127.0.0.1:{listen}"],
            text=True,
            bufsize=1,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
        )
        self.rows: list[Row] = []
        self.row: Row | None = None
        self.answers: list[str] = []
        self.log: list[str] = []
        self.readers = [threading.Thread(target=read, daemon=True) for read in (self._read, self._read_log)]
        for reader in self.readers:
            reader.start()

    def _read(self) -> None:
        for line in self.process.stdout or ():
            what, _, text = line.rstrip("\n").partition(" ")
            if what == "why":
                self.answers.append(text)
            elif what == "row":
                entry, *words = text.split()
                self.row = Row(int(entry), *words)
                self.rows.append(self.row)
            else:
                self.row = None

    def _read_log(self) -> None:
        self.log.extend(self.process.stderr or ())

    def send(self, word: str) -> None:
        assert self.process.stdin
        self.process.stdin.write(word + "\n")

    def reason_for_no_row(self) -> str:
        """Returns the member's explanation of why it has no row."""
        count = len(self.answers)
        self.send("why")
        wait_until(lambda: len(self.answers) > count, what="an answer")
        return self.answers[-1]

    def kill(self, number: int = signal.SIGKILL) -> None:
        self.process.send_signal(number)
        if number == signal.SIGKILL:
            self.process.wait()

    def stop(self) -> None:
        """Stops the process cleanly, and asserts that its log has no sanitizer report."""
        if self.process.poll() is None:
            self.kill(signal.SIGCONT)
            assert self.process.stdin
            self.process.stdin.close()
            self.process.wait(PATIENCE_S)
        for reader in self.readers:
            reader.join()
        for pipe in (self.process.stdin, self.process.stdout, self.process.stderr):
            assert pipe
            pipe.close()
        text = "".join(self.log)
        assert not any(mark in text for mark in SANITIZER_MARKS), text


class Council:
    """The members of a grid. They reach each other through proxies."""

    def __init__(self, nodes: int = 3, security: str = "") -> None:
        self.nodes = nodes
        self.folder = tempfile.mkdtemp(prefix="mcomp-test-")
        self.config = os.path.join(self.folder, "mcomp.cfg")
        self.keys = [(node, side) for side in (HOME, SECOND) for node in range(nodes)]
        self.ports = {key: Port() for key in self.keys}
        self.cables = {key: Cable(port.number) for key, port in self.ports.items()}
        self.process: dict[tuple[int, str], Member] = {}
        with open(self.config, "w", encoding="utf-8") as file:
            file.write(f'grid = "council"\nsegment_size = "1MiB"\nnodes = {nodes}\ncopies = 2\n{security}\n')
            for node in range(nodes):
                file.write(
                    f'node {node} {{ address = "127.0.0.1:{self.cables[node, HOME].number}"  '
                    f'second_address = "127.0.0.1:{self.cables[node, SECOND].number}" }}\n'
                )

    def __enter__(self) -> "Council":
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        for (node, side), process in self.process.items() if kind else ():
            print(
                f"---- {side} process of node {node}: {process.row}, log:",
                *process.log[-50:],
                sep="\n",
                file=sys.stderr,
            )
        with contextlib.ExitStack() as stack:
            stack.callback(shutil.rmtree, self.folder)
            for ends in (*self.ports.values(), *self.cables.values()):
                stack.callback(ends.close)
            for process in self.process.values():
                stack.callback(process.stop)

    def start(self, *keys: tuple[int, str], memory: str = "whole") -> None:
        for key in keys or self.keys:
            if key in self.process:
                self.process[key].stop()
            self.process[key] = Member(self.config, *key, memory, self.ports[key].number)

    def row(self, node: int, side: str = HOME) -> Row | None:
        return self.process[node, side].row

    def wait(self, node: int, *state: str, of: collections.abc.Iterable[str] = (HOME, SECOND), after: int = 0) -> Row:
        """Waits until the node's processes report this state, in a row whose entry is greater than `after`."""

        def agreed() -> Row | None:
            rows = {self.row(node, side) for side in of}
            row = rows.pop()
            return row if not rows and row and row.state == state and row.entry > after else None

        return wait_until(agreed, what=f"node {node} to be {state}")

    def start_paired(self) -> None:
        """Starts all members, and waits until each node has its home process as primary, and a backup."""
        self.start()
        for node in range(self.nodes):
            self.wait(node, HOME, "alone")
        for node in range(self.nodes):
            self.propose_until(node, HOME, "backup", (HOME, "backup"))

    def propose_until(self, node: int, side: str, wish: str, state: tuple[str, str]) -> Row:
        """Repeats a proposal until both processes report `state`. A proposal is void if the row has changed since it
        was read. It can also be undone at once, if the council had not yet learned of the other process's restart."""

        def agreed() -> Row | None:
            row, other = self.row(node, side), self.row(node, SECOND if side == HOME else HOME)
            if row and row.state != state:
                self.process[node, side].send(wish)
            return row if row and row.state == state and row == other else None

        return wait_until(agreed, what=f"{wish} of node {node}")

    def leader(self) -> int:
        """Returns the node whose home process is the leader, found by sending each an Ask request."""
        for node in range(self.nodes):
            try:
                with Connection(self.ports[node, HOME].number, hello=False, tls=False) as connection:
                    if "row" in connection.call("ask", sender=SENDER)["ask"]:
                        return node
            except OSError:
                pass
        raise AssertionError("nobody leads")


SENDER = {"grid": "council", "node": 0, "nodes": 3, "segment_size": 1 << 20, "second": True}


class ThreeNodes(unittest.TestCase):
    def test_partner_of_a_dead_process_takes_over(self) -> None:
        """The takeover works whichever node leads, and does not affect other nodes."""
        with Council() as grid:
            grid.start_paired()
            for machine in range(3):  # includes the leader's machine at least once
                before = [grid.row(node) for node in range(3)]
                # the machine runs the home process of the first node, and the second process of the other
                lost = machine, (machine + 2) % 3
                grid.process[lost[0], HOME].kill()
                grid.process[lost[1], SECOND].kill()
                grid.wait(lost[0], SECOND, "alone", of=[SECOND])
                grid.wait(lost[1], HOME, "alone", of=[HOME])
                untouched = 3 - sum(lost)
                self.assertEqual(grid.row(untouched), before[untouched])
                grid.start((lost[0], HOME), (lost[1], SECOND))
                grid.wait(lost[0], SECOND, "alone")  # a restarted process is not a backup until the primary proposes it
                grid.propose_until(lost[0], SECOND, "backup", (SECOND, "backup"))
                grid.propose_until(lost[0], SECOND, "switch", (HOME, "backup"))
                grid.propose_until(lost[1], HOME, "backup", (HOME, "backup"))

    def test_frozen_leader_evicts_no_other_process(self) -> None:
        """The leader itself is evicted. When it resumes, all the others appear unresponsive to it."""
        with Council() as grid:
            grid.start_paired()
            leader = grid.leader()
            others = [node for node in range(3) if node != leader]
            before = [grid.row(node) for node in others]
            grid.process[leader, HOME].kill(signal.SIGSTOP)
            row = grid.wait(leader, SECOND, "alone", of=[SECOND])
            idle(2)
            grid.process[leader, HOME].kill(signal.SIGCONT)
            grid.wait(leader, SECOND, "alone")
            idle(3)  # time for a wrong eviction to happen
            self.assertEqual([grid.row(node) for node in others], before)
            self.assertEqual(grid.row(leader), row)

    def test_slow_handshakes_with_the_leader(self) -> None:
        """A member without a connection must not keep restarting a slow handshake."""
        with Council() as grid:
            grid.start_paired()
            leader = grid.leader()
            other = (leader + 1) % grid.nodes
            grid.cables[leader, HOME].first_s = 0.8  # the delay applies in each direction
            grid.start((other, HOME))
            wait_until(lambda: grid.row(other), what="a row")

    def test_lost_requests_change_nothing(self) -> None:
        with Council() as grid:
            grid.start_paired()
            before = [grid.row(node) for node in range(3)]
            for _ in range(30):
                for cable in grid.cables.values():
                    cable.cut()
                idle(0.1)
            self.assertEqual([grid.row(node) for node in range(3)], before)
            grid.propose_until(1, HOME, "switch", (SECOND, "backup"))

    def test_restarted_primary_hands_the_node_to_its_backup(self) -> None:
        with Council() as grid:
            grid.start_paired()
            first = grid.row(1)
            grid.process[1, HOME].kill()
            grid.start((1, HOME))
            grid.wait(1, SECOND, "alone")
            rows = grid.process[1, HOME].rows
            assert first
            # rule T4: a process gets no row from before its own start
            self.assertTrue(all(row.reign != first.reign for row in rows), rows)

    def test_node_is_not_given_to_a_partner_that_has_just_died(self) -> None:
        """Rule T2. The leader has not yet noticed that the partner died."""
        with Council() as grid:
            grid.start_paired()
            grid.process[1, SECOND].kill()
            grid.process[1, HOME].kill()
            grid.start((1, HOME))
            grid.wait(1, HOME, "alone", of=[HOME])
            self.assertEqual({row.primary for row in grid.process[1, HOME].rows}, {HOME})

    def test_all_members_restart(self) -> None:
        with Council() as grid:
            grid.start_paired()
            grid.propose_until(2, HOME, "switch", (SECOND, "backup"))
            for process in grid.process.values():
                process.kill()
            grid.start((0, HOME))
            wait_until(
                lambda: "missing: the servers of the nodes 1, 2" in grid.process[0, HOME].reason_for_no_row(),
                what="the reason",
            )
            idle(1)  # time for a wrong row to appear
            self.assertIsNone(grid.row(0))
            grid.start()
            for node in range(3):
                wait_until(
                    lambda node=node: (
                        grid.row(node) and grid.row(node, SECOND) and grid.row(node) == grid.row(node, SECOND)
                    ),
                    what=f"a row of {node}",
                )
                row = grid.row(node)
                assert row
                self.assertEqual(row.backup, "alone")

    def test_loss_of_the_majority(self) -> None:
        """Without a majority no row changes, and no member forgets its row."""
        with Council() as grid:
            grid.start_paired()
            before = grid.row(2)
            for node in (0, 1):
                grid.process[node, HOME].kill()
            idle(3)
            self.assertEqual((grid.row(2), grid.row(2, SECOND)), (before, before))
            grid.start((0, HOME), (1, HOME))
            for node in (0, 1):
                grid.wait(node, SECOND, "alone")
            self.assertEqual((grid.row(2), grid.row(2, SECOND)), (before, before))


class FewNodes(unittest.TestCase):
    """With fewer than three nodes, node 0 is the only voter."""

    def test_table_survives_a_restart(self) -> None:
        with Council(nodes=2) as grid:
            grid.start_paired()
            grid.propose_until(0, HOME, "switch", (SECOND, "backup"))
            row = grid.propose_until(1, HOME, "switch", (SECOND, "backup"))
            grid.process[0, HOME].kill()
            idle(1)
            grid.start((0, HOME))
            grid.wait(0, SECOND, "alone")
            self.assertEqual((grid.row(1), grid.row(1, SECOND)), (row, row))

    def test_frozen_voter_evicts_no_process(self) -> None:
        with Council(nodes=2) as grid:
            grid.start_paired()
            before = [grid.row(node) for node in range(2)]
            grid.process[0, HOME].kill(signal.SIGSTOP)
            idle(4)
            grid.process[0, HOME].kill(signal.SIGCONT)
            idle(3)
            self.assertEqual([grid.row(node) for node in range(2)], before)

    def test_unresponsive_second_process_is_evicted(self) -> None:
        with Council(nodes=1) as grid:
            grid.start_paired()
            grid.cables[0, HOME].passes.clear()  # the process runs, but its messages are held back
            grid.wait(0, HOME, "alone", of=[HOME])
            grid.cables[0, HOME].passes.set()
            grid.wait(0, HOME, "alone")

    def test_council_that_has_lost_its_table(self) -> None:
        """A member whose row is newer than the table rejoins as if it had just started."""
        with Council(nodes=1) as grid:
            grid.start_paired()
            for wish, state in (("switch", (SECOND, "backup")), ("switch", (HOME, "backup"))):
                grid.propose_until(0, HOME if wish == "switch" and state[0] == SECOND else SECOND, wish, state)
            grid.process[0, HOME].kill()
            shutil.rmtree(os.path.join(grid.folder, "state"))
            grid.start((0, HOME))
            grid.wait(0, HOME, "alone")
            self.assertIn("the council was reset", "".join(grid.process[0, SECOND].log))

    def test_damaged_table(self) -> None:
        rng = random.Random(1)
        with Council(nodes=1) as grid:
            grid.start_paired()
            grid.process[0, HOME].kill()
            path = pathlib.Path(grid.folder, "state", "council.table")
            intact = path.read_bytes()
            for number in range(12):
                at = rng.randrange(len(intact))
                damaged = (
                    intact[:at]
                    if number % 2
                    else intact[:at] + bytes([intact[at] ^ 1 << rng.randrange(8)]) + intact[at + 1 :]
                )
                path.write_bytes(damaged)
                grid.start((0, HOME))
                self.assertEqual(grid.process[0, HOME].process.wait(PATIENCE_S), 1)
                wait_until(
                    lambda: "council.table is damaged" in "".join(grid.process[0, HOME].log), what="an explanation"
                )
                self.assertEqual(path.read_bytes(), damaged)


class ForeignRequests(unittest.TestCase):
    def test_invalid_requests(self) -> None:
        with Council() as grid:
            grid.start_paired()
            port = grid.ports[grid.leader(), HOME].number
            before = grid.row(1)
            for fields in (
                {},
                {"sender": {**SENDER, "grid": "other"}},
                {"sender": {**SENDER, "node": 3}},
                {"sender": {**SENDER, "segment_size": 4096}},
            ):
                with Connection(port, hello=False, tls=False) as connection:
                    response = connection.call("ask", **fields)
                    self.assertEqual(response["status"], "FAILED_PRECONDITION", fields)
                    self.assertEqual(connection.until_closed(), [])

            def is_answered(wish: int) -> bool:
                try:
                    with Connection(port, hello=False, tls=False) as connection:
                        return (
                            connection.call(
                                "ask", sender={**SENDER, "node": 1}, seen=1 << 60, wish=wish, start=5, word=1 << 60
                            )["status"]
                            == "OK"
                        )
                except Closed:  # the impersonated process has reconnected, and its newer connection replaced ours
                    return False

            for wish in (0, 1, 3, 4, 5, 1 << 31):  # invalid tokens and proposals
                wait_until(lambda wish=wish: is_answered(wish), what=f"an answer to wish {wish}")
            idle(0.5)
            self.assertEqual(grid.row(1), before)

    def test_pipelined_and_fragmented_requests(self) -> None:
        """The first request hands the connection to the council. Requests that arrived with it, or arrive in pieces,
        are not lost."""
        with Council() as grid:
            grid.start_paired()
            grid.process[0, SECOND].kill()  # kill the real process, since each process may have only one connection
            with Connection(grid.ports[grid.leader(), HOME].number, hello=False, tls=False) as connection:
                requests = b"".join(request("ask", number, sender=SENDER) for number in range(1, 200))
                connection.raw(requests[:-3])
                self.assertEqual([connection.receive()["id"] for _ in range(198)], list(range(1, 199)))
                connection.raw(requests[-3:])
                self.assertEqual(connection.receive()["id"], 199)

    def test_node_may_only_send_requests_in_its_own_name(self) -> None:
        with Council(security="security { }") as grid:
            authority = Authority(os.path.join(grid.folder, "tls"), "council")
            certificates = [authority.node(node) for node in range(3)]
            grid.start_paired()
            for certificate, status in (
                (certificates[0], "OK"),
                (certificates[1], "PERMISSION_DENIED"),
                (authority.admin("root"), "PERMISSION_DENIED"),
            ):
                with (
                    unittest.mock.patch.dict(os.environ, certificate.environment()),
                    Connection(grid.ports[1, HOME].number, hello=False, tls=True) as connection,
                ):
                    self.assertEqual(connection.call("ask", sender=SENDER)["status"], status, certificate)


class ChangedAddresses(unittest.TestCase):
    """Real servers. The processes of a replaced machine are Members, since servers would share its successor's memory."""

    def start_old_machine(self, grid: ReplicatedGrid, ports: list[int]) -> list[Member]:
        config = grid.path("old/mcomp.cfg")
        members = [Member(config, 1, HOME, "whole", ports[0]), Member(config, 0, SECOND, "whole", ports[1])]
        for member in members:
            self.addCleanup(member.stop)
        return members

    def replace_running_machine(self, grid: ReplicatedGrid) -> None:
        """Machine 1 is replaced, but returns both before its replacement starts and afterwards."""
        ports = [grid.port(1), grid.second_ports[0].number]
        grid.cut_power(1)
        os.rename(grid.path("machine1"), grid.path("old"))
        old = self.start_old_machine(grid, ports)
        wait_until(lambda: all(member.row for member in old), what="the old machine to rejoin")

        self.addCleanup(grid.ports[1].close)
        self.addCleanup(grid.second_ports[0].close)
        grid.ports[1], grid.second_ports[0] = Port(), Port()
        grid.write_config()
        for process in grid.processes_of(0) + grid.processes_of(2):
            grid.kill_process(*process, signal.SIGHUP)
        grid.start_processes(*grid.processes_of(1))
        grid.wait_for_two_copies()
        wait_until(lambda: any("a voter joins" in process.log() for process in grid.past), what="the new voter")

        # Once the markers are deleted, as by a reset, only the addresses show that the machine was replaced.
        for name in f"{grid.name}.1.replaced", f"{grid.name}.0.second.replaced":
            wait_until(lambda name=name: os.path.exists(grid.path(f"old/state/{name}")), what="the refusal")
        for member in old:
            member.stop()
        for marker in pathlib.Path(grid.path("old/state")).glob("*.replaced"):
            marker.unlink()
        old = self.start_old_machine(grid, ports)
        for member in old:
            wait_until(lambda one=member: one.rows or "belongs at" in "".join(one.log) + one.reason_for_no_row())
        grid.wait_for_two_copies()
        self.assertEqual([member.rows for member in old], [[], []])
        for member in old:
            member.stop()

    def test_replaced_machine_cannot_evict_its_replacement(self) -> None:
        for tls in False, True:
            with self.subTest(tls=tls), ReplicatedGrid(own_disks=True, tls=tls) as grid:
                self.replace_running_machine(grid)

    def test_files_may_name_a_host_differently(self) -> None:
        with ReplicatedGrid(own_disks=True) as grid:
            grid.cut_power(1)
            path = pathlib.Path(grid.disk(1, "mcomp.cfg"))
            path.write_text(path.read_text(encoding="utf-8").replace("127.0.0.1:", "localhost:"), encoding="utf-8")
            grid.start_processes(*grid.processes_of(1))
            grid.wait_for_two_copies()
            grid.cut_power(2)  # the takeover needs the vote of machine 1
            wait_until(lambda: grid.status(2, 1).get("copy_role") == PRIMARY, what="the takeover")


def copy_config(config: str, machine: str) -> str:
    """Copies mcomp.cfg to the directory of a new machine, which thus has an empty state directory."""
    os.makedirs(machine, exist_ok=True)
    return shutil.copy(config, machine)


def count_new_voters(grid: Council) -> int:
    return sum("a voter joins" in line for node in (0, 2) for line in grid.process[node, HOME].log)


class ReplacedMachines(unittest.TestCase):
    """The old machine and its replacement have the same mcomp.cfg."""

    def test_earlier_machines_are_refused_after_a_restart_of_the_council(self) -> None:
        voter = 1, HOME
        with Council() as grid:
            grid.start_paired()
            configs = [grid.config, *(copy_config(grid.config, f"{grid.folder}/{name}") for name in ("b", "c"))]
            for config in configs[1:]:
                grid.process[voter].stop()
                grid.process[voter] = Member(config, *voter, "lost", grid.ports[voter].number)
                grid.wait(1, SECOND, "alone")
                wait_until(lambda config=config: count_new_voters(grid) >= configs.index(config), what="the new voter")
            grid.propose_until(1, SECOND, "backup", (SECOND, "backup"))
            grid.process[2, HOME].kill()
            grid.wait(2, SECOND, "alone", of=[SECOND])  # so the two other voters have all entries
            for process in grid.process.values():
                process.kill()

            # An old voter connects first, and node 0 has a majority only with the replacement.
            grid.start((0, HOME))
            for config in configs[:2]:
                with contextlib.closing(Port()) as port:
                    old = Member(config, *voter, "whole", port.number)
                    self.addCleanup(old.stop)
                    if config == configs[0]:
                        wait_until(
                            lambda: "to elect" in grid.process[0, HOME].reason_for_no_row(), what="the old voter"
                        )
                        grid.process[voter].stop()
                        grid.process[voter] = Member(configs[2], *voter, "whole", grid.ports[voter].number)
                    marker = pathlib.Path(config).parent / "state/council.1.replaced"
                    wait_until(lambda old=old, marker=marker: old.rows or marker.exists(), what="a refusal")
                    self.assertEqual(old.rows, [])
                    old.stop()
            grid.start((1, SECOND))
            wait_until(lambda: grid.row(1) and grid.row(1) == grid.row(1, SECOND), what="the replacement's row")

    def test_servers_stop_and_say_why(self) -> None:
        process = 0, 1  # a second process, so that the council keeps its members
        with ReplicatedGrid(own_disks=True) as grid, contextlib.closing(Port()) as port:

            def start_in_its_place(config: str) -> Member:
                member = Member(config, 0, SECOND, "whole", port.number)
                self.addCleanup(member.stop)
                wait_until(lambda: member.row, what="the start of the other process")
                return member

            def assert_refused() -> None:
                server = grid.processes[process]
                server.killed = True
                self.assertEqual(server.process.wait(PATIENCE_S), 1)
                self.assertRegex(server.log(), "this machine was replaced.*'mcompd --node 0 --second --reset'")
                self.assertRegex(server.log(), r"started without its disk, delete \S+\.0\.second\.replaced")

            def restart_and_serve() -> None:
                grid.start_processes(process)
                wait_until(lambda: grid.status(*process).get("copy_role") == PRIMARY, what="the second process")

            grid.mcomp("write", 0, "--text", "data")
            grid.kill_process(0, 0)
            wait_until(lambda: grid.status(*process).get("copy_role") == PRIMARY, what="the takeover")

            # A process with the same state directory, as on a cloned disk, only evicts it.
            start_in_its_place(grid.config_of(*process)).stop()
            wait_until(lambda: grid.status(*process).get("copy_role") not in (None, PRIMARY), what="the eviction")
            grid.kill_process(*process)
            restart_and_serve()

            start_in_its_place(copy_config(grid.config_of(*process), grid.path("new"))).stop()
            assert_refused()
            grid.start_processes(process)
            assert_refused()

            # A state directory that version 0.9 has written last has no number.
            state = pathlib.Path(grid.disk(1, f"state/{grid.name}.0.second.memory"))
            text = state.read_bytes().replace(b"incarnations 1\n", b"").rpartition(b"crc32c")[0]
            state.write_bytes(text + b"crc32c %08x\n" % crc32c(text))
            state.with_suffix(".incarnation").unlink()
            state.with_suffix(".replaced").unlink()
            grid.start_processes(process)
            assert_refused()

            state.with_suffix(".replaced").unlink()  # the operator chooses this disk after all
            restart_and_serve()
            self.assertEqual(grid.mcomp("read", "--raw", 0, 4).stdout, b"data")


if __name__ == "__main__":
    case.main()
