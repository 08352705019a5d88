# SPDX-License-Identifier: Apache-2.0
set(raft_links mcomp_link mcomp_proto Threads::Threads)
if(TARGET libraft)
  mcomp_part(consensus council/raft EXCEPT council/raft/absent.c LINK ${raft_links} libraft)
else()
  mcomp_part(consensus council/raft/absent.c council/raft/voters.c LINK ${raft_links})
endif()

# The part of recovery that is a client of the other nodes. Its tests link it without the server.
set(recovery_client decide.c describe.c local_snapshots.c other_process.c partial_restore.c recovery.c relocate.c saved_names.c state_file.c survey.c)
list(TRANSFORM recovery_client PREPEND recovery/)
mcomp_part(recovery ${recovery_client} LINK mcomp_restore mcomp_daemon)

mcomp_part(server . conn council gateway gateway/http2 gateway/methods gateway/methods/jobs gateway/methods/locks join journal locks migration
    migration/reclaim monitor names names/directory pacing recovery replication request restore_jobs structures structures/long_value structures/table txn
  EXCEPT main.c ${recovery_client}
  LINK mcomp_daemon mcomp_link mcomp_segment mcomp_journal mcomp_structures mcomp_tables mcomp_txn mcomp_locks mcomp_snapshot mcomp_recovery mcomp_council
    mcomp_consensus mcomp_proof mcomp_client mcomp_restore_tables mcomp_snapclient mcomp_services PkgConfig::MICROHTTPD PkgConfig::NGHTTP2)
# protoc-c initializes a oneof whose first field is bytes with {0}.
file(GLOB_RECURSE gateway_sources CONFIGURE_DEPENDS gateway/*.c)
set_source_files_properties(${gateway_sources} PROPERTIES COMPILE_OPTIONS -Wno-missing-braces)
set_property(SOURCE gateway/methods/reflection.c APPEND PROPERTY COMPILE_OPTIONS --embed-dir=${PROJECT_BINARY_DIR}/proto)
add_executable(mcompd main.c)
target_link_libraries(mcompd PRIVATE mcomp_server mcomp_flags)
install(TARGETS mcompd RUNTIME DESTINATION ${CMAKE_INSTALL_BINDIR})
