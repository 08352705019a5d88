# SPDX-License-Identifier: Apache-2.0
mcomp_part(server
  backup.c conn_admit.c conn_read.c conn_request.c conn_state.c conn_write.c connected_users.c execute.c failover.c first_start.c io_thread.c
  journal_recovery.c listeners.c load_snapshot.c lock_service.c lost_memory.c metrics.c node_journal.c op_check.c op_check_txn.c op_clients.c
  op_data.c op_diagnose.c op_map.c op_node.c op_recover.c op_restore.c op_stats.c op_txn.c operations.c oplog.c process.c reply.c request.c
  restore_gate.c scheduling_delay.c server.c snapshot_agent.c snapshot_status.c spin_for_backup.c standalone.c state_note.c stats.c tenants.c
  throttle.c traffic.c turns.c txn_cleanup.c txn_peers.c txn_sessions.c waiting.c watch.c workers.c
  journal_progress.c journal_salvage.c
  # Dictionaries, queues of jobs and logs. These files know no connection or thread.
  dict_fast_path.c dict_lookup.c dictionary.c event_log.c job_queue.c long_value.c long_value_block.c long_value_claims.c
  long_value_garbage.c long_value_scan.c long_value_step.c multi_step.c op_dict.c op_event_log.c op_jobs.c op_multi_step.c op_steps.c
  structure_clock.c structure_count.c structure_metrics.c structure_table.c
  LINK mcomp_base mcomp_config mcomp_daemon mcomp_wire mcomp_link mcomp_segment mcomp_journal mcomp_structures mcomp_txn mcomp_locks mcomp_snapshot
    mcomp_recover mcomp_council mcomp_consensus mcomp_copies mcomp_static libev PkgConfig::MICROHTTPD Threads::Threads)
add_executable(mcompd main.c)
target_link_libraries(mcompd PRIVATE mcomp_server mcomp_flags)
install(TARGETS mcompd RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
