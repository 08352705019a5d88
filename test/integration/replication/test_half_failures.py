#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""One machine of the production setup half works: a disk, a link, DNS or a file fails. Each of ROWS is one test.

The faulty machine is $MCOMP_TEST_SEED modulo 3. The default is machine 0, which first leads the council and snapshots."""

import contextlib
import multiprocessing.pool
import os
import re
import subprocess
import sys
import threading
import time
import unittest
from collections.abc import Callable, Iterable
from typing import Any, NamedTuple

from lib import case, production
from lib.production import DIRECTORIES, HOSTS, ProductionGrid
from lib.python_client import mcomp
from lib.waiting import PATIENCE, PATIENCE_S, idle, wait_for_end, wait_until

NODES = range(len(HOSTS))
FAULTY = int(os.environ.get("MCOMP_TEST_SEED") or 0) % len(HOSTS)
SEGMENT_BYTES = 16 << 20
# Short runs share their machine with compilers, so only full runs hold the grid to the promised times.
SERVE_S, VERDICT_S, TAKEOVER_S = (PATIENCE_S,) * 3 if case.is_short_run() else (30, 60, 10)


class Row(NamedTuple):
    fault: Callable[[ProductionGrid], contextlib.AbstractContextManager[None]]
    cause: str  # regular expression for the kind and text of a cause in the verdict
    on_disk: tuple[str, ...] = ()
    can_lose_machine: bool = False  # even if the verdict does not promise it
    is_slow: bool = False  # the promised times assume disks of normal speed


DISK_FAULTS = {
    "fails": Row(ProductionGrid.disk_failed, "^disk_failed"),
    "hangs": Row(lambda grid: grid.disk.frozen(), "^disk_(hung|failed)"),
    "is_full": Row(lambda grid: grid.disk.filled(), "^disk_full"),
}
ROWS = {
    **{
        f"{directory}_disk_{name}": row._replace(on_disk=(directory,))
        for directory in DIRECTORIES
        for name, row in DISK_FAULTS.items()
    },
    "only_disk_hangs": DISK_FAULTS["hangs"]._replace(on_disk=DIRECTORIES),
    "slow_disk": Row(lambda grid: grid.disks_slow(800, FAULTY), "^disk_slow", can_lose_machine=True, is_slow=True),
    "slow_disks_everywhere": Row(lambda grid: grid.disks_slow(1500, *NODES), "^disk_slow", is_slow=True),
    "link_is_cut_outbound": Row(lambda grid: grid.link_cut(outbound=True, inbound=False), "^link_down"),
    "link_is_cut_inbound": Row(lambda grid: grid.link_cut(outbound=False, inbound=True), "^link_down"),
    "link_is_cut_both_ways": Row(lambda grid: grid.link_cut(outbound=True, inbound=True), "^link_down"),
    "link_passes_only_small_packets": Row(ProductionGrid.large_packets_lost, "^link_down .*large messages"),
    "file_of_a_certificate_is_bad": Row(
        lambda grid: grid.file_damaged(f"tls/node-{FAULTY}.crt"), "^certificate_file", can_lose_machine=True
    ),
    "file_of_the_settings_is_bad": Row(
        lambda grid: grid.file_damaged("mcomp.cfg"), "^config_file", can_lose_machine=True
    ),
    "dns_hangs": Row(ProductionGrid.dns_hung, "^dns_failed", can_lose_machine=True),
}


class Counters:
    """Keeps incrementing one counter on each node. No call may fail, get lost or count twice."""

    def __init__(self, grid: ProductionGrid) -> None:
        self.grid, self.counts, self.done = grid, [0 for _ in NODES], threading.Event()
        for node in NODES:
            grid.mcomp("region", "create", f"dict/c{node}", "1MiB", "--node", node)
        self.pool = multiprocessing.pool.ThreadPool(len(NODES))  # a failed test does not wait for its threads
        self.results = [self.pool.apply_async(self._count, [node]) for node in NODES]

    def _count(self, node: int) -> None:
        with mcomp.Grid(str(self.grid.config), timeout=PATIENCE_S) as client:
            counter = client.dict(f"c{node}")
            while not self.done.wait(0.2):
                count = counter.add("n", 1)
                assert count == self.counts[node] + 1, f"node {node} has counted from {self.counts[node]} to {count}"
                self.counts[node] += 1

    def wait_for_progress(self, seconds: float, nodes: Iterable[int] = NODES) -> None:
        goals = {node: self.counts[node] + 2 for node in nodes}  # the first reply may already be on its way

        def have_counted() -> bool:
            for result in self.results:
                if result.ready():
                    result.get()
            return all(self.counts[node] >= goal for node, goal in goals.items())

        wait_until(have_counted, seconds, f"counting on the nodes {list(goals)}")

    def close(self) -> None:
        self.done.set()
        self.pool.close()


class HalfFailures(unittest.TestCase):
    def check_row(self, row: Row) -> None:
        self.noted_at, self.verdict = time.monotonic(), ""
        self.serve_s, self.verdict_s = (PATIENCE_S, PATIENCE_S) if row.is_slow else (SERVE_S, VERDICT_S)
        with ProductionGrid(FAULTY, row.on_disk, row.is_slow) as self.grid:
            self.wait_until_healthy()
            with contextlib.closing(Counters(self.grid)) as self.counters:
                self.counters.wait_for_progress(PATIENCE_S)
                checks = [self.check_verdict] if row.is_slow else [self.check_verdict, self.check_late_stop]
                if row.on_disk:  # a cut link makes a copy stale at an unknown moment
                    checks.append(self.check_early_stop)
                for check in [self.check_verdict_and_stop] if case.is_short_run() else checks:
                    self.is_stopped = False
                    with row.fault(self.grid):
                        self.note(f"{check.__name__}: the fault starts")
                        check(row)
                    if self.is_stopped or self.grid.services[FAULTY].poll() is not None:
                        wait_for_end(self.grid.services[FAULTY])
                        self.grid.start(FAULTY)
                    self.note("the fault is gone")
                    self.wait_until_healthy()
                    self.counters.wait_for_progress(self.serve_s)
            self.counters.pool.join()

    def test_snapshots_disk_that_hangs_blocks_no_restart(self) -> None:
        """A server tests its disks when it starts, so the second stop finds that test stuck."""
        with ProductionGrid(FAULTY, ("snapshots",)) as grid:

            def has_two_copies() -> bool:
                idle(1)
                return [node.get("copies") for node in grid.mcomp("status", timeout_s=3)] == [2] * len(HOSTS)

            wait_until(has_two_copies)
            with grid.disk.frozen():
                for _ in range(2):
                    grid.services[FAULTY].terminate()
                    wait_for_end(grid.services[FAULTY])
                    grid.start(FAULTY)
                    wait_until(has_two_copies)

    def test_link_to_a_snapshot_port_is_blocked(self) -> None:
        with ProductionGrid(FAULTY, ()) as self.grid:
            self.noted_at, self.verdict = time.monotonic(), ""
            self.wait_until_healthy()
            sender = (FAULTY + 1) % len(HOSTS)
            port = re.findall(rf'snapshot_address *= "{HOSTS[FAULTY]}:(\d+)"', self.grid.config.read_text())[-1]
            self.grid.network.lose(sender, FAULTY, port)
            text = rf"machine {HOSTS[sender]} cannot reach the snapshot process of node \d on machine {HOSTS[FAULTY]}"
            wait_until(lambda: re.search(text, str(self.read_view()["health"]["causes"])), what="the cause")
            self.grid.network.lose_nothing(sender, FAULTY, port)
            self.wait_until_healthy()

    def note(self, text: str) -> None:
        before, self.noted_at = self.noted_at, time.monotonic()
        print(f"{time.strftime('%T')} +{self.noted_at - before:.1f} s: {text}", file=sys.stderr, flush=True)

    def read_view(self) -> Any:
        idle(1)  # each view costs a dozen TLS handshakes
        view = self.grid.mcomp("machine", "list", timeout_s=3)
        if view["health"]["text"] != self.verdict:
            self.verdict = view["health"]["text"]
            self.note(self.verdict)
        return view

    def wait_until_healthy(self) -> None:
        def is_healthy() -> bool:
            view = self.read_view()
            is_at_home = all(machine["serves"] == [HOSTS.index(machine["host"])] for machine in view["machines"])
            kinds = {cause["kind"] for cause in view["health"]["causes"]} - {"disk_slow"}  # other tests share the disk
            return is_at_home and not kinds and bool(view["health"]["can_lose_machine"])

        wait_until(is_healthy, what="a healthy grid")

    def check_serving(self) -> None:
        """Also takes locks, since a server records their numbers on its state disk."""
        deadline = time.monotonic() + self.serve_s
        self.counters.wait_for_progress(self.serve_s)
        with mcomp.Grid(str(self.grid.config), timeout=self.serve_s) as client:
            for node in NODES:
                with client.lock_at(node * SEGMENT_BYTES + SEGMENT_BYTES // 2):
                    pass
        self.counters.wait_for_progress(deadline - time.monotonic())
        self.note("all nodes serve")

    def check_verdict(self, row: Row) -> None:
        deadline = time.monotonic() + self.verdict_s
        self.check_serving()
        while True:
            health = self.read_view()["health"]
            causes = [f"{cause['kind']} {cause['text']}" for cause in health["causes"]]
            is_named = any(re.search(row.cause, cause) and HOSTS[FAULTY] in cause for cause in causes)
            if is_named or time.monotonic() > deadline:
                break
        self.counters.wait_for_progress(self.serve_s)
        self.assertTrue(is_named or health["can_lose_machine"], f"the verdict does not name the cause: {causes}")
        if not is_named or row.can_lose_machine:
            self.lose_each_machine()

    def lose_each_machine(self) -> None:
        """The faulty machine is the last, because it may be unable to start."""
        for machine in sorted(NODES, key=lambda machine: machine == FAULTY):
            self.grid.mcomp("copies", "--wait", PATIENCE)
            with self.grid.machine_lost(machine):
                self.counters.wait_for_progress(self.serve_s)
                self.note(f"all nodes serve without machine {machine}")
            if machine != FAULTY:
                self.grid.start(machine)

    def check_late_stop(self, _: Row) -> None:
        """Stops the service after the grid has adapted, and while a snapshot may be stuck."""
        self.check_serving()
        with contextlib.suppress(subprocess.TimeoutExpired):
            self.grid.mcomp("snapshot", "now", kill_after_s=3)
        self.check_stop(self.find_sole_copies())

    def check_early_stop(self, _: Row) -> None:
        """Stops the service after writes have met the fault, but before the grid has reacted."""
        idle(0.5)
        self.check_stop([])

    def check_verdict_and_stop(self, row: Row) -> None:
        """The short form. A busy machine can drop a backup at any time, so it asks the partners after the signal."""

        def have_backups_taken_over() -> bool:
            others = [machine for machine in self.read_view()["machines"] if machine["host"] != HOSTS[FAULTY]]
            served, copied = ({node for other in others for node in other[key]} for key in ("serves", "copies"))
            return bool(served) and copied <= served

        self.check_verdict(row)
        self.grid.services[FAULTY].terminate()
        self.is_stopped = True
        wait_until(have_backups_taken_over, what="the takeover")
        wait_until(lambda: idle(1) or not self.grid.list_daemons(FAULTY), what="the end of all processes")

    def find_sole_copies(self) -> list[int]:
        """Returns the nodes whose only current copy is on the faulty machine."""
        machine = next(machine for machine in self.read_view()["machines"] if machine["host"] == HOSTS[FAULTY])
        return [node for node in machine["serves"] if self.grid.mcomp("status", "--node", node)[0]["copies"] < 2]

    def check_stop(self, sole_copies: list[int]) -> None:
        self.grid.services[FAULTY].terminate()
        self.is_stopped = True
        self.note(f"SIGTERM, with the only copy of the nodes {sole_copies}")
        nodes = [node for node in NODES if node not in sole_copies]
        deadline = time.monotonic() + TAKEOVER_S
        idle(1)  # a stopping primary still serves for half a second
        self.counters.wait_for_progress(deadline - time.monotonic(), nodes)
        self.note("the partners serve")
        while self.grid.list_daemons(FAULTY):
            self.assertLess(time.monotonic(), deadline + PATIENCE_S, "a process does not end")
            self.counters.wait_for_progress(TAKEOVER_S, nodes)
        self.counters.wait_for_progress(TAKEOVER_S, nodes)
        self.note("all processes have ended")
        for _ in range(3 if sole_copies else 0):  # a takeover would need a second or two
            served = {node for machine in self.read_view()["machines"] for node in machine["serves"]}
            self.assertFalse(served.intersection(sole_copies), "a stale copy has taken over")


for row_name, table_row in ROWS.items():
    setattr(HalfFailures, f"test_{row_name}", lambda self, row=table_row: self.check_row(row))

if __name__ == "__main__":
    if obstacle := production.enter():
        print(f"skipped: {obstacle}")
        sys.exit(case.EXIT_SKIPPED)
    case.main()
