# SPDX-License-Identifier: Apache-2.0
# The floor that a round trip on this machine has; used by test/bench/compare.
add_executable(pingpong pingpong.c)
target_link_libraries(pingpong PRIVATE mcomp_base mcomp_flags)
# What the sockets of this machine carry; used by test/bench/compare.
add_executable(limit limit.c)
target_link_libraries(limit PRIVATE mcomp_wire mcomp_base mcomp_flags)
# What the segment's operations cost without a server.
add_executable(segment_bench segment_bench.c)
target_link_libraries(segment_bench PRIVATE mcomp_segment mcomp_flags)
# The codec against generated code.
add_executable(wire_bench wire_bench.c)
target_link_libraries(wire_bench PRIVATE mcomp_wire mcomp_flags)
# Records of TLS, with our cipher and OpenSSL's.
add_executable(records_bench records_bench.c)
target_link_libraries(records_bench PRIVATE mcomp_tls mcomp_flags)
# Writes that are timed one by one while something else goes on; used by test/bench/snapshot.
add_executable(writer writer.c)
target_link_libraries(writer PRIVATE mcomp_client mcomp_base mcomp_flags)
# Compare and set of two keys with Redis's WATCH; used by test/bench/transactions.
add_executable(watcher watcher.c)
target_link_libraries(watcher PRIVATE mcomp_base mcomp_flags)
# Hands a lock from one client to another; used by test/bench/locks.
add_executable(locker locker.c)
target_link_libraries(locker PRIVATE mcomp_client mcomp_base mcomp_flags)
# Gets, puts and adds in a dictionary, and entries of a log; used by test/bench/dict.
add_executable(dict_bench dict_bench.c)
target_link_libraries(dict_bench PRIVATE mcomp_client mcomp_base mcomp_flags)
# Bursts of puts; used by test/bench/bursts.
add_executable(burst clients/burst.c)
target_link_libraries(burst PRIVATE mcomp_shared mcomp_flags)
# Thousands of workers that wait for jobs; used by test/bench/scaling.
add_executable(idle_workers idle_workers.c)
target_link_libraries(idle_workers PRIVATE mcomp_shared Threads::Threads mcomp_flags)
# Puts to etcd; used by test/bench/copies --journal.
add_executable(etcd_puts etcd_puts.c)
target_link_libraries(etcd_puts PRIVATE mcomp_base mcomp_flags)
# Reads from the memory of a node on this machine; used by test/bench/local.
add_executable(local_bench local_bench.c)
target_include_directories(local_bench PRIVATE ${PROJECT_SOURCE_DIR}/src)
target_link_libraries(local_bench PRIVATE mcomp_shared mcomp_flags)
# Delays the packets of a network; used by test/bench/goals/run and journal_costs.
add_executable(delay_line goals/delay_line.c)
target_link_libraries(delay_line PRIVATE mcomp_base mcomp_flags)
add_subdirectory(replay)
add_subdirectory(workloads)

pkg_check_modules(HIREDIS QUIET IMPORTED_TARGET hiredis) # from `scripts/install-deps bench`
if(HIREDIS_FOUND)
  # Writes that wait for a replica of Redis; used by test/bench/copies.
  add_executable(replicated replicated.c)
  target_link_libraries(replicated PRIVATE mcomp_base mcomp_flags PkgConfig::HIREDIS)
endif()
