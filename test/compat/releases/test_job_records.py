#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""A queue with keys and error texts passes to the server and the command line of the previous release, and back."""

import json
import subprocess

from lib import case, releases
from lib.job_queues import FAILED, HOUR_MS, MIB, JobQueueTestCase

PREVIOUS = "5ace7b0"


class Rollback(JobQueueTestCase):
    def switch_to(self, server):
        """Restarts the node with this program, or with the current one if it is None."""
        self.grid.launcher = ["/bin/sh", "-c", 'shift; exec "$0" "$@"', server] if server else []
        self.restart()

    def test_previous_server_serves_the_jobs_and_keeps_their_records(self):
        self.open(attempts=1, length=3 * MIB)
        for number in range(1, 301):
            self.put_unique(b"%d" % number, b"%d" % number, delay_ms=HOUR_MS * (number > 100))
        for _ in range(2):
            self.commit("job_retry", **self.job_ref(self.take()), error=b"new")
        self.switch_to(releases.server(PREVIOUS))
        self.assertEqual(
            (self.connection.call("job_get", part=self.part, key=b"1")["status"], self.counts()),
            ("UNIMPLEMENTED", (98, 200, 0, 2)),
        )
        jobs = self.scan()
        self.assertEqual([job["value"]["data"] for job in jobs], [b"%d" % number for number in range(1, 301)])
        for _ in range(98):
            self.commit("job_done", **self.job_ref(self.take()))
        self.commit("job_retry", **self.job_ref(jobs[1]))
        self.commit("job_retry", **self.job_ref(self.take()), error=b"ignored")
        for _ in range(300):  # splits the blocks
            self.put("x" * 3000, delay_ms=HOUR_MS)
        self.switch_to(None)
        self.assertEqual(
            [(job["phase"], job["key"], job["error"], job["failed_at_ms"] > 0) for job in self.scan(only_failed=True)],
            [(FAILED, b"1", b"new", True), (FAILED, b"2", b"", False)],
        )
        self.assertEqual([self.put_unique(b"%d" % number)[1] for number in range(1, 301)], [True] * 100 + [False] * 200)

    def test_previous_command_line_reads_the_queue(self):
        self.open()
        self.grid.mcomp("region", "create", "jobs/mails", "1MiB", "--at", 2 * MIB)
        self.part = {"address": 2 * MIB, "length": MIB}
        self.call_ok("open_part", part=self.part, jobs={"attempts": 1})
        for key in b"a", b"b":
            self.put_unique(key, key)
        self.commit("job_retry", **self.job_ref(self.take()), error=b"new")

        def previous(*arguments):
            return subprocess.run(
                [releases.command_line(PREVIOUS), "-c", self.grid.config, *arguments],
                capture_output=True,
                text=True,
                check=False,
            ).stdout

        self.assertEqual(
            {json.loads(line)["number"] for line in previous("--json", "jobs", "list", "mails").splitlines()}, {1, 2}
        )
        self.assertIn("1 waiting, 0 delayed, 0 taken, 1 failed", previous("jobs", "status", "mails"))
        # it reads the queue's header and blocks itself
        self.assertIn("jobs/mails has 1 failed jobs", previous("doctor"))
        self.assertEqual(previous("jobs", "take", "mails").strip(), "b")
        self.assertTrue(self.put_unique(b"b")[1])


if __name__ == "__main__":
    case.main()
