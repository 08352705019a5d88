#!/usr/bin/env python3
# SPDX-License-Identifier: Apache-2.0
"""What keeps state, and what changes the memory or the settings under it: each pair has a test, or a reason why it cannot fail. A new feature that keeps state
gets a row here, and a new event a column."""
from __future__ import annotations

import os
import re
import sys
import unittest

HERE = os.path.dirname(os.path.abspath(__file__))
sys.path.insert(0, os.path.join(HERE, "..", "..", "lib"))
import case  # noqa: E402

TOP = os.path.join(HERE, "..", "..", "..")
EVENTS = ("restore", "power cut", "takeover", "restart", "recover", "region dropped", "copies on and off", "settings read again")
LOCKS, OPEN = "test/integration/locks/test_lock_changes.py:", "test/integration/regions/test_open_regions.py:"
RIGHTS, SECOND, LOST = "test/integration/security/test_rights.py:", "test/integration/replication/test_second.py:", "test/integration/recovery/test_lost.py:"
DISK, READER, TXN = "test/platform/nbdkit/test_nbdkit_disk.py:", "test/unit/storage/segment/test_reader.c:", "test/integration/txn/test_transactions.py:"
SWITCHING = "test/integration/replication/test_switching.py:test_on_and_off_in_a_grid_with_data"
DICTS = "clients/python/tests/test_dicts.py:"
JOBS = "clients/python/tests/test_jobs.py:"
SINGLE, TWOFOLD = OPEN + "test_of_single_nodes", OPEN + "test_with_two_copies"

LOCK_TESTS = (LOCKS + "test_restore", LOCKS + "test_power_cut", LOCKS + "test_killed_primary", LOCKS + "test_rolling_restart_with_one_copy",
              LOCKS + "test_names_are_lost", LOCKS + "test_region_is_dropped", LOCKS + "test_two_copies_are_switched_on_and_off",
              LOCKS + "test_configuration_is_read_again")
OPEN_TESTS = (SINGLE, SINGLE, TWOFOLD, SINGLE, SINGLE, SINGLE, TWOFOLD, SINGLE)
FILE_ALONE = "rights are in mcomp.cfg, and none of them is in the memory"

# Each row has the events in the order above. What is no FILE:TEST is a reason.
TABLE: dict[str, tuple[str, ...]] = {
    "locks": LOCK_TESTS,
    "waiting requests": LOCK_TESTS,
    "watches": (
        SINGLE, SINGLE, TWOFOLD, SINGLE,
        "test/integration/data/test_watch.py:test_versions_of_other_memory_are_not_believed",
        "clients/python/tests/test_regions_gone.py:test_dropped_restarted_and_restored",
        TWOFOLD, SINGLE),
    "open regions": OPEN_TESTS,
    "sessions": (
        "test/integration/recovery/test_restore_running.py:test_transactions_from_before_change_nothing",
        LOST + "test_money_is_neither_made_nor_lost",
        "test/faults/bank/test_tellers.py:test_sum_is_exact_whichever_machine_fails",
        TXN + "test_prepared_transactions_outlive_the_server",
        "a recovery ends with a restore, and memory that began anew has no sessions",
        "transactions name addresses, and those of an open region compare its entry in the directory",
        SWITCHING,
        RIGHTS + "test_what_waits_is_not_done_for_who_has_lost_the_right"),
    "rights": (
        FILE_ALONE,
        RIGHTS + "test_they_bring_back_lost_memory",
        SECOND + "test_withdrawn_rights_do_not_return",
        "a server reads mcomp.cfg when it starts",
        FILE_ALONE,
        RIGHTS + "test_a_region_is_dropped_only_by_those_that_may_clear_it",
        "both processes of a node read the same file, and each checks the rights of its own connections",
        RIGHTS + "test_rights_change_at_once"),
    "disks": (
        DISK + "test_disk_writes_into_no_other_region",
        DISK + "test_lost_memory_is_no_zeros",
        DISK + "test_with_two_copies_a_process_dies_with_its_memory",
        DISK + "test_servers_that_are_killed_are_waited_for",
        DISK + "test_lost_memory_is_no_zeros",
        DISK + "test_dropped_region_is_no_disk",
        DISK + "test_with_two_copies_a_process_dies_with_its_memory",
        "the plugin is a client: it reads mcomp.cfg once, when nbdkit starts"),
    "dictionaries": (
        DICTS + "test_a_snapshot_has_it",
        "test/integration/journal/test_journal.py:test_dictionaries_and_queues_outlive_a_power_cut",
        DICTS + "test_the_second_copy_has_it",
        DICTS + "test_no_count_is_wrong_though_servers_are_killed",
        "a recovery ends with a restore, and after that clients look dictionaries up again",
        DICTS + "test_changes_go_on_where_the_dictionary_is_now",
        "a second copy gets the bytes of dictionaries as it gets all others",
        "a dictionary has no settings, and rights are checked in each request"),
    "queues of jobs": (
        JOBS + "test_a_snapshot_has_it",
        "test/integration/journal/test_journal.py:test_dictionaries_and_queues_outlive_a_power_cut",
        JOBS + "test_each_job_is_done_though_a_machine_is_lost",
        JOBS + "test_each_job_is_done_though_workers_and_servers_are_killed",
        "a recovery ends with a restore, and after that clients look queues up again",
        JOBS + "test_a_worker_waits_on_when_the_queue_is_dropped",
        "a second copy gets the bytes of queues as it gets all others",
        "a queue has no settings in mcomp.cfg, and rights are checked in each request"),
    "direct reads": (
        READER + "restart_restore_and_removal_are_noticed",
        READER + "reader_takes_no_memory_after_a_removal",
        "test/integration/data/test_local.py:test_a_copy_of_the_memory_is_not_taken_for_it",
        "test/integration/data/test_local.py:test_a_dead_server_answers_nobody_and_the_next_one_is_found",
        READER + "restart_restore_and_removal_are_noticed",
        SINGLE,
        "servers with copies = 2 allow no direct reads, and the switch restarts each server",
        "test/integration/data/test_local.py:test_on_a_secured_grid_only_who_may_read_everything_reads_itself"),
}
REFERENCE = re.compile(r"^((?:test|clients)/\S+\.(?:py|c)):(\w+)$")


class ChangesBelow(unittest.TestCase):
    def test_each_pair_has_a_test_or_a_reason(self) -> None:
        for feature, cells in TABLE.items():
            self.assertEqual(len(cells), len(EVENTS), feature)
            for event, cell in zip(EVENTS, cells):
                with self.subTest(feature=feature, event=event):
                    reference = REFERENCE.match(cell)
                    if not reference:
                        self.assertGreater(len(cell.split()), 5, "this is neither FILE:TEST nor a reason")
                        continue
                    with open(os.path.join(TOP, reference[1]), encoding="utf-8") as file:
                        self.assertRegex(file.read(), rf"(?m)^(    def|static void) {reference[2]}\(")


if __name__ == "__main__":
    case.main()
