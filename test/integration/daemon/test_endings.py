#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Daemons shut down cleanly on SIGTERM in any state: each timer and thread stops before the resources that it uses are
freed."""

import contextlib
import os
import random
import signal
import unittest

from lib import case
from lib.grid import Daemon
from lib.replicated import HOME, SECOND, ReplicatedGrid
from lib.waiting import idle, wait_until
from lib.wire import Closed, Connection, Malformed

K = 1 << 20
SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
FAILBACK_S = 10  # a node fails back to its home process this long after it has two copies again
DRAIN_S = 5  # at shutdown, a server waits this long for clients that do not read their responses


def terminate(grid: ReplicatedGrid, daemon: Daemon) -> int:
    """Sends SIGTERM and returns the daemon's exit code."""
    daemon.kill(signal.SIGTERM)
    code = daemon.wait()
    # A daemon handles signals only after it has checked its configuration and limits, which logs at most warnings.
    if code == -signal.SIGTERM and " info " not in daemon.log():
        grid.past.remove(daemon)
        daemon.dispose()
        return 0
    return code


def terminate_slowly(grid: ReplicatedGrid, node: int, side: int) -> int:
    """Like terminate(), but with a client that does not read its responses, which prolongs the shutdown."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError, Closed, Malformed):  # the process may not be serving
            client = stack.enter_context(Connection(grid.address(node, side)))
            for _ in range(40):
                client.send("read", address=node * K, length=K)
        return terminate(grid, grid.processes[node, side])


class Shutdown(unittest.TestCase):
    def test_sigterm_just_before_failback(self) -> None:
        """The failback falls due while the second process is shutting down."""
        with ReplicatedGrid() as grid:
            node, serves = grid.nodes - 1, f"serving node {grid.nodes - 1} "

            def is_in_time() -> bool:
                grid.kill_process(node, HOME)
                wait_until(lambda: serves in grid.processes[node, SECOND].log(), what="the second process to serve")
                grid.start_processes((node, HOME))
                grid.wait_for_two_copies()
                idle(FAILBACK_S - DRAIN_S / 2)
                second = grid.processes[node, SECOND]
                self.assertEqual(terminate_slowly(grid, node, SECOND), 0, second.log())
                grid.start_processes((node, SECOND))
                grid.wait_for_two_copies()
                return "takes over" not in second.log()

            wait_until(is_in_time, what="SIGTERM before the node goes home")

    def test_sigterm_to_the_old_primary_during_takeover(self) -> None:
        """A stalled primary gets SIGTERM during or after the takeover. The new primary serves all that was written."""
        with ReplicatedGrid() as grid:
            for turn, delay_s in enumerate((0, 0.1, 0.3, 0.6, 1, 1.5, 2, 4)):
                with self.subTest(delay_s):
                    side = grid.primary(0)
                    stalled, other = grid.processes[0, side], grid.processes[0, 1 - side]
                    grid.mcomp("write", 0, "--text", f"turn {turn}")
                    stalled.kill(signal.SIGSTOP)
                    idle(delay_s)
                    stalled.kill(signal.SIGTERM)
                    stalled.kill(signal.SIGCONT)
                    self.assertEqual(stalled.wait(), 0, stalled.log())
                    self.assertEqual(grid.mcomp("read", 0, 6, "--raw").stdout.decode(), f"turn {turn}")
                    self.assertIsNone(other.process.poll(), other.log())
                    grid.start_processes((0, side))

    def test_sigterm_to_the_new_primary_during_takeover(self) -> None:
        """The backup gets SIGTERM while it takes over, and the old primary resumes. Once both run again, the newest
        data is served."""
        with ReplicatedGrid() as grid:
            for turn, delay_s in enumerate((0.1, 0.3, 0.6, 1, 1.5, 2, 4)):
                with self.subTest(delay_s):
                    side = grid.primary(0)
                    old_primary, successor = grid.processes[0, side], grid.processes[0, 1 - side]
                    grid.mcomp("write", 0, "--text", f"turn {turn}")
                    old_primary.kill(signal.SIGSTOP)
                    idle(delay_s)
                    successor.kill(signal.SIGTERM)
                    old_primary.kill(signal.SIGCONT)
                    self.assertEqual(successor.wait(), 0, successor.log())
                    self.assertIsNone(old_primary.process.poll(), old_primary.log())
                    grid.start_processes((0, 1 - side))
                    self.assertEqual(grid.mcomp("read", 0, 6, "--raw").stdout.decode(), f"turn {turn}")

    def test_sigterm_at_random_times(self) -> None:
        print(f"MCOMP_TEST_SEED={SEED}", flush=True)
        rng = random.Random(SEED)
        with ReplicatedGrid(snapd=True, snapshot='interval = "300ms" keep = 2') as grid:
            for _ in range(case.scale(60, least=6)):
                node, side = which = rng.randrange(grid.nodes), rng.choice((HOME, SECOND))
                idle(rng.random() * rng.choice((0.02, 0.2, 2, FAILBACK_S)))
                if rng.random() < 0.3:
                    self.assertEqual(
                        terminate(grid, grid.snapshot_processes[which]), 0, grid.snapshot_processes[which].log()
                    )
                    grid.start_snapshot_processes(which)
                else:
                    code = (
                        terminate_slowly(grid, node, side)
                        if rng.random() < 0.5
                        else terminate(grid, grid.processes[which])
                    )
                    self.assertEqual(code, 0, grid.processes[which].log())
                    grid.start_processes(which)
            grid.wait_for_two_copies()
            grid.assert_copies_are_equal()


if __name__ == "__main__":
    case.main()
