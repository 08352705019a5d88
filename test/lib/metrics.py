# SPDX-License-Identifier: Apache-2.0
"""Metrics that a node exports only with certain settings or data."""

CONDITIONAL_METRICS = {
    # after a gRPC call
    "mcomp_grpc_calls_total",
    # with a security section
    "mcomp_certificate_remaining_seconds",
    "mcomp_ca_remaining_seconds",
    "mcomp_user_connections",
    "mcomp_user_operations_total",
    "mcomp_user_bytes_total",
    # on the node with the region directory
    "mcomp_capacity_bytes",
    "mcomp_capacity_free_bytes",
    "mcomp_directory_entries",
    "mcomp_directory_used_entries",
    "mcomp_directory_suspect_entries",
    # there, if users have names; checked by test_names_tools.py
    "mcomp_quota_bytes",
    "mcomp_quota_used_bytes",
    "mcomp_quota_names",
    "mcomp_quota_used_names",
    # with copies = 2
    "mcomp_serves",
    "mcomp_old_disk",
    "mcomp_peers_unreachable",
    "mcomp_peers_unresolved",
    "mcomp_council_members",
    "mcomp_council_member",
    "mcomp_council_has_leader",
    "mcomp_copies",
    "mcomp_copies_differ",
    "mcomp_copy_filled_bytes",
    "mcomp_read_lease",
    "mcomp_leased_reads_total",
    # with a journal; checked by test_journal.py
    "mcomp_journal_whole",
    "mcomp_journal_failed",
    "mcomp_journal_late",
    "mcomp_journal_bytes",
    "mcomp_journal_used_bytes",
    "mcomp_journal_syncs_total",
    "mcomp_journal_sync_seconds_total",
    "mcomp_journal_slow_syncs_total",
    "mcomp_journal_unmarked_seconds",
    # with both; checked by test_failing_disks.py
    "mcomp_disks",
    "mcomp_journal_replayed_bytes",
    # with dictionaries, job queues or event logs
    "mcomp_structure_entries",
    "mcomp_structure_used_bytes",
    "mcomp_structure_room_bytes",
    "mcomp_structure_dropped_total",
    "mcomp_structure_refused_total",
    "mcomp_structure_damaged",
    "mcomp_queue_jobs",
    "mcomp_region_info",
}
