#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""What the shared scenarios cannot show of the C library: batches while a dictionary splits, concurrent updates, lost
connections."""

from lib import case, wire
from lib.grid import Grid
from lib.relay import Relay
from library_case import LibraryCase

BATCHES = ("dict_get_many", "dict_put_many", "dict_remove_many")
NEW_REQUESTS = {*BATCHES, "dict_peek", "job_get", "job_wait"}
NEW_STEPS = {"dict_put_keep_expiry", "dict_add_if_present", "dict_clear", "job_put_unique", "job_cancel"}
NEW_FIELDS = {"dict_scan": ("prefix",), "job_scan": ("only_failed", "limit")}


class Batches(LibraryCase):
    def test_a_batch_grows_and_splits_the_dictionary(self):
        for local in ("yes", "no"):
            with self.subTest(local=local), Grid(nodes=4, segment_size="16MiB", migration="full") as grid:
                self.run_group(grid, "batch_user", "growth", MCOMP_LOCAL=local)

    def test_queued_calls_follow_growth_and_splits(self):
        with Grid(nodes=4, segment_size="16MiB", migration="full") as grid:
            self.run_group(grid, "batch_user", "queued")

    def test_transaction_follows_a_structure_whose_memory_was_reused(self):
        with Grid(segment_size="16MiB") as grid:
            self.run_group(grid, "batch_user", "reused")

    def test_updates(self):
        with Grid(segment_size="8MiB") as grid:
            self.run_group(grid, "batch_user", "updates")

    def test_only_reads_are_resent_unless_the_program_allows_more(self):
        seen = set()

        def cut_at_first_batch(body):
            request = wire.decode("Request", body)
            batches = {(name, b"plain" in body) for name in BATCHES if name in request}
            if batches - seen:
                seen.update(batches)
                relay.cut()
            return body

        with Grid(segment_size="8MiB", tls=False) as grid, Relay(grid, cut_at_first_batch) as relay:
            self.run_group(grid, "batch_user", "lost", MCOMP_LOCAL="no")
        self.assertEqual(len(seen), 4)

    def test_long_values_share_a_transaction_and_outlast_a_lost_connection(self):
        puts = []

        def cut_at_first_put(body):
            if len(body) > 4000:
                puts.append(wire.decode("Request", body))
                if len(puts) == 1:
                    relay.cut()
            return body

        with Grid(segment_size="16MiB", tls=False) as grid, Relay(grid, cut_at_first_put) as relay:
            self.run_group(grid, "batch_user", "long", MCOMP_LOCAL="no")
        self.assertEqual({len(request["execute_steps"]["items"]["steps"]) for request in puts}, {18})


if __name__ == "__main__":
    case.main()
