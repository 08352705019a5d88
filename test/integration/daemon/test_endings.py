#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A daemon ends in order on SIGTERM, whatever it is about to do: each timer and thread ends before what it uses."""
import contextlib
import os
import random
import signal
import unittest

from lib import case
from lib.grid import Daemon
from lib.twofold import HOME, SECOND, Twofold
from lib.waiting import idle, wait_until
from lib.wire import Closed, Connection, Malformed

K = 1 << 20
SEED = int(os.environ.get("MCOMP_TEST_SEED") or random.SystemRandom().randrange(1, 1 << 40))
HOME_S = 10  # a node that its second process serves goes home so long after it has two copies
DRAIN_S = 5  # a server that ends waits so long for clients that do not read their responses


def end(grid: Twofold, daemon: Daemon) -> int:
    """SIGTERM, and how the daemon ends."""
    daemon.kill(signal.SIGTERM)
    code = daemon.wait()
    if code == -signal.SIGTERM and "op=" not in daemon.log():  # it had not begun yet
        grid.past.remove(daemon)
        daemon.dispose()
        return 0
    return code


def end_slowly(grid: Twofold, node: int, side: int) -> int:
    """The same for a server with a client that does not read its responses, so that the end takes a while."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(OSError, Closed, Malformed):  # it may serve nobody
            client = stack.enter_context(Connection(grid.address(node, side)))
            for _ in range(40):
                client.send("read", address=node * K, length=K)
        return end(grid, grid.processes[node, side])


class Endings(unittest.TestCase):
    def test_on_the_way_home(self) -> None:
        """The second process is about to give its node back while it ends."""
        with Twofold() as grid:
            node, serves = grid.nodes - 1, f"serving node {grid.nodes - 1} "

            def is_in_time() -> bool:
                grid.kill_process(node, HOME)
                wait_until(lambda: serves in grid.processes[node, SECOND].log(), what="the second process to serve")
                grid.start_processes((node, HOME))
                grid.wait_for_two_copies()
                idle(HOME_S - DRAIN_S / 2)
                second = grid.processes[node, SECOND]
                self.assertEqual(end_slowly(grid, node, SECOND), 0, second.log())
                grid.start_processes((node, SECOND))
                grid.wait_for_two_copies()
                return "takes over" not in second.log()

            wait_until(is_in_time, what="SIGTERM before the node goes home")

    def test_while_the_other_process_takes_over(self) -> None:
        """The server that does not answer any more is told to end, at some moment of the takeover or after it. The other one serves what was written."""
        with Twofold() as grid:
            for turn, moment_s in enumerate((0, 0.1, 0.3, 0.6, 1, 1.5, 2, 4)):
                with self.subTest(moment_s):
                    side = grid.primary(0)
                    late, other = grid.processes[0, side], grid.processes[0, 1 - side]
                    grid.mcomp("write", 0, "--text", f"turn {turn}")
                    late.kill(signal.SIGSTOP)
                    idle(moment_s)
                    late.kill(signal.SIGTERM)
                    late.kill(signal.SIGCONT)
                    self.assertEqual(late.wait(), 0, late.log())
                    self.assertEqual(grid.mcomp("read", 0, 6, "--raw").stdout.decode(), f"turn {turn}")
                    self.assertIsNone(other.process.poll(), other.log())
                    grid.start_processes((0, side))

    def test_of_the_process_that_takes_over(self) -> None:
        """The one that takes over is told to end, and the one before goes on. Whichever has the newest bytes serves them once both are there."""
        with Twofold() as grid:
            for turn, moment_s in enumerate((0.1, 0.3, 0.6, 1, 1.5, 2, 4)):
                with self.subTest(moment_s):
                    side = grid.primary(0)
                    before, heir = grid.processes[0, side], grid.processes[0, 1 - side]
                    grid.mcomp("write", 0, "--text", f"turn {turn}")
                    before.kill(signal.SIGSTOP)
                    idle(moment_s)
                    heir.kill(signal.SIGTERM)
                    before.kill(signal.SIGCONT)
                    self.assertEqual(heir.wait(), 0, heir.log())
                    self.assertIsNone(before.process.poll(), before.log())
                    grid.start_processes((0, 1 - side))
                    self.assertEqual(grid.mcomp("read", 0, 6, "--raw").stdout.decode(), f"turn {turn}")

    def test_at_any_moment(self) -> None:
        print(f"MCOMP_TEST_SEED={SEED}", flush=True)
        chance = random.Random(SEED)
        with Twofold(snapd=True, snapshot='interval = "300ms" keep = 2') as grid:
            for _ in range(case.scale(60, least=6)):
                node, side = which = chance.randrange(grid.nodes), chance.choice((HOME, SECOND))
                idle(chance.random() * chance.choice((0.02, 0.2, 2, HOME_S)))
                if chance.random() < 0.3:
                    self.assertEqual(end(grid, grid.snapshot_processes[which]), 0, grid.snapshot_processes[which].log())
                    grid.start_snapshot_processes(which)
                else:
                    code = end_slowly(grid, node, side) if chance.random() < 0.5 else end(grid, grid.processes[which])
                    self.assertEqual(code, 0, grid.processes[which].log())
                    grid.start_processes(which)
            grid.wait_for_two_copies()
            grid.assert_copies_are_equal()


if __name__ == "__main__":
    case.main()
