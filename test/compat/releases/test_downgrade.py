#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Release 0.9 cannot read a journal that holds updates. These tests follow docs/run/upgrade.md with its servers: a
grid that is half upgraded writes no such journal, and one that has goes back, one machine at a time."""

import contextlib
import os
import signal
import unittest
from collections.abc import Iterator
from unittest import mock

from lib import case, releases
from lib.durable import DurableGrid
from lib.journaled import Journaled
from lib.logged_updates import Updates, has_updates, request_downgrade
from lib.replicated import HOME
from lib.waiting import idle, wait_until

NODES = 3
PROBE_S = 0.3  # for a server to ask the others what they accept


@contextlib.contextmanager
def old_servers() -> Iterator[None]:
    """Servers that are started inside the block are those of 0.9."""
    with mock.patch.dict(os.environ, MCOMP_TEST_PROGRAMS=os.path.dirname(releases.server(releases.COMMITS["0.9"]))):
        yield


def replace_machine(grid: DurableGrid, machine: int, *, is_old: bool) -> None:
    for process in grid.processes_of(machine):
        grid.kill_process(*process, signal.SIGTERM)
        grid.processes[process].wait()
    with old_servers() if is_old else contextlib.nullcontext():
        grid.start_machines(machine)
    grid.wait_for_two_copies()


class Downgrade(unittest.TestCase):
    def test_one_copy(self) -> None:
        with Journaled(nodes=2, segment_size="4MiB", start=False) as grid:
            journals = [grid.journal(0), grid.journal(1)]
            grid.start(0)
            with old_servers():
                grid.start(1)
            updates = self.enterContext(contextlib.closing(Updates(grid.config, 2)))
            for _ in range(3):
                updates.change()
                idle(PROBE_S)
            self.assertFalse(has_updates(journals[0]), "a grid that is half upgraded has logged an update")
            grid.kill(1, signal.SIGTERM)
            grid.start(1)
            updates.change_until_logged(journals)

            grid.cut_power(0)  # Without the step, 0.9 refuses the journal.
            with old_servers():
                refused = grid.run()
            self.assertIn("written by a later version", refused.stderr)

            request_downgrade(grid.config)
            grid.start(0)
            wait_until(lambda: not any(map(has_updates, journals)), what="journals without updates")
            for node in range(2):
                updates.change()
                grid.cut_power(node)
                with old_servers():
                    grid.start(node)
                updates.verify()

    @case.only_in_full_runs
    def test_two_copies(self) -> None:
        with DurableGrid(segment_size="4MiB") as grid, contextlib.closing(Updates(grid.config, NODES)) as updates:
            journals = [grid.journal(*process) for process in grid.all_processes()]
            updates.change_until_logged(journals)
            for machine in range(NODES):
                request_downgrade(grid.config_of(machine, HOME))
            grid.cut_power(1)
            updates.change()
            grid.start_machines(1)
            grid.wait_for_two_copies()
            wait_until(lambda: not any(map(has_updates, journals)), what="journals without updates")
            for machine in range(NODES):
                updates.change()
                replace_machine(grid, machine, is_old=True)
                updates.verify()
            updates.change()
            with old_servers():
                grid.assert_journals_match_memory()
                grid.start_machines(*range(NODES))
            updates.verify()


if __name__ == "__main__":
    case.main()
