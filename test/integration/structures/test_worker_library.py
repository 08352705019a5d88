#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""Workers in the C library: priorities, outages, graceful stops, backoff and failed jobs."""

import subprocess
import zlib

from lib import case
from lib.grid import Grid, program
from lib.waiting import PROGRAM_S
from library_case import LibraryCase


class Workers(LibraryCase):
    def test_calls(self):
        self.run_groups("worker_user", "backoff", "priority", "stop", "grace", "failures", nodes=2)

    def test_a_node_that_is_down_does_not_stop_other_queues(self):
        node = zlib.crc32(b"a") % 2
        self.assertNotEqual(node, zlib.crc32(b"d") % 2)
        grid = self.enterContext(Grid(nodes=2, segment_size="8MiB"))
        user = self.enterContext(
            subprocess.Popen(
                [program("worker_user"), grid.config, "outage"],
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                text=True,
            )
        )
        self.addCleanup(user.kill)
        for request, act in (("kill the node of the first queue\n", grid.kill), ("start it\n", grid.start)):
            self.assertEqual(user.stdout.readline(), request)
            act(node)
            print(file=user.stdin, flush=True)
        self.assertEqual(user.wait(PROGRAM_S), 0)


if __name__ == "__main__":
    case.main()
