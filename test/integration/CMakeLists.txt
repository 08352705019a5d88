# SPDX-License-Identifier: Apache-2.0
# Tests with real processes on this machine. They need only Python and its standard library.
add_executable(hammer data/hammer.c data/hammer_records.c data/hammer_concurrent.c)
target_link_libraries(hammer PRIVATE mcomp_client mcomp_flags Threads::Threads)

add_executable(transfers txn/transfers.c)
target_link_libraries(transfers PRIVATE mcomp_client mcomp_flags Threads::Threads)

add_executable(outage replication/outage.c)
target_link_libraries(outage PRIVATE mcomp_client mcomp_flags Threads::Threads)

add_executable(region_steps regions/region_steps.c)
target_link_libraries(region_steps PRIVATE mcomp_client mcomp_flags)
target_link_options(region_steps PRIVATE -Wl,--wrap=mcomp_txn_commit)

add_executable(region_user regions/region_user.c)
target_link_libraries(region_user PRIVATE mcomp_client mcomp_flags)

add_executable(dict_reader structures/dict_reader.c)
target_link_libraries(dict_reader PRIVATE mcomp_client mcomp_flags Threads::Threads)
add_executable(dict_user structures/dict_user.c)
target_link_libraries(dict_user PRIVATE mcomp_client mcomp_flags Threads::Threads)

add_executable(jobs_user structures/jobs_user.c)
target_link_libraries(jobs_user PRIVATE mcomp_client mcomp_flags Threads::Threads)

foreach(name batch_user worker_user)
  add_executable(${name} structures/${name}.c)
  target_link_libraries(${name} PRIVATE mcomp_client mcomp_flags Threads::Threads)
endforeach()

add_executable(log_user structures/log_user.c)
target_link_libraries(log_user PRIVATE mcomp_client mcomp_flags Threads::Threads)

add_executable(together_user structures/together_user.c)
target_link_libraries(together_user PRIVATE mcomp_client mcomp_flags Threads::Threads)

add_executable(grower growth/grower.c)
target_link_libraries(grower PRIVATE mcomp_client mcomp_flags Threads::Threads)
add_executable(clearer structures/clearer.c)
target_link_libraries(clearer PRIVATE mcomp_client mcomp_flags Threads::Threads)

add_executable(lock_steps locks/lock_steps.c)
target_link_libraries(lock_steps PRIVATE mcomp_client mcomp_flags)

add_executable(council_steps replication/council_steps.c)
target_link_libraries(council_steps PRIVATE mcomp_server mcomp_flags)

add_executable(join_user growth/join_user.c)
target_link_libraries(join_user PRIVATE mcomp_client mcomp_flags)

# These are preloaded into daemons before any sanitizer runtime, so they are never instrumented.
foreach(preloaded clock_shift weak_disk)
  add_library(${preloaded} MODULE ../lib/${preloaded}.c)
  target_link_libraries(${preloaded} PRIVATE mcomp_flags)
  target_compile_options(${preloaded} PRIVATE -fno-sanitize=all)
  target_link_options(${preloaded} PRIVATE -fno-sanitize=all)
endforeach()

# mcomp_integration_test(NAME SECONDS [address] [thread]): test_NAME.py below this directory, run by ctest as integration-NAME. It cleans up shortly before its
# timeout. It runs in the release build, and under the listed sanitizers. List one if the test exercises code for it that no other test does:
#   address  AddressSanitizer and UBSan: unusual requests, responses, files, settings and errors
#   thread   ThreadSanitizer: many clients at once, connections that close at any time, and each thread of docs/internals/server.md
# Tests of stalls, partitions and clock steps need neither: they reach the same code as the errors above.
function(mcomp_integration_test name seconds)
  set(sanitizer address)
  if(MCOMP_SANITIZE STREQUAL thread)
    set(sanitizer thread)
  endif()
  if(MCOMP_SANITIZE AND NOT sanitizer IN_LIST ARGN)
    return()
  endif()
  math(EXPR own_seconds "${seconds} - 30")
  file(GLOB_RECURSE script test_${name}.py)
  add_test(NAME integration-${name} COMMAND ${MCOMP_PYTHON} ${script})
  mcomp_label_by_directory(integration-${name} ${script})
  set_tests_properties(integration-${name} PROPERTIES TIMEOUT ${seconds} COST 10 SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_SANITIZE=${MCOMP_SANITIZE};MCOMP_TEST_TIMEOUT=${own_seconds};${python_environment}")
endfunction()

mcomp_integration_test(basics 1800 address)
mcomp_integration_test(oplog 1800 address thread)
mcomp_integration_test(concurrency 1800 thread)
mcomp_integration_test(local 1800)
mcomp_integration_test(restart 1800 thread)
mcomp_integration_test(journal 1800 thread)
mcomp_integration_test(checkpoints 1800)
mcomp_integration_test(damaged_files 1800 thread)
mcomp_integration_test(past 1800)
mcomp_integration_test(past_incidents 1800)
mcomp_integration_test(one_instant 1800)
mcomp_integration_test(upgrade 1800 address)
mcomp_integration_test(hostile 1800 address)
mcomp_integration_test(rights 1800 address)
mcomp_integration_test(fairness 1800 address thread)
mcomp_integration_test(snapd 3600)
mcomp_integration_test(copies 1800 address)
mcomp_integration_test(second 1800)
mcomp_integration_test(council 1800 thread)
mcomp_integration_test(failover 1800)
mcomp_integration_test(endings 1800 address)
mcomp_integration_test(copies_snapshots 1800)
mcomp_integration_test(copies_lost 1800)
mcomp_integration_test(copies_restore 1800)
mcomp_integration_test(power_cut 1800)
mcomp_integration_test(failing_disks 1800)
mcomp_integration_test(copies_past 1800)
mcomp_integration_test(switching 1800)
mcomp_integration_test(join 1800)
mcomp_integration_test(durable_pair 1800)
mcomp_integration_test(watch 1800 address thread)
mcomp_integration_test(locks 1800 address thread)
mcomp_integration_test(lock_changes 1800)
mcomp_integration_test(regions 1800 address)
mcomp_integration_test(reshaped 1800 address)
mcomp_integration_test(open_regions 1800)
mcomp_integration_test(added_regions 1800)
mcomp_integration_test(split 1800)
mcomp_integration_test(reserve 1800)
mcomp_integration_test(dictionaries 1800 address thread)
mcomp_integration_test(dict_batches 1800 address)
mcomp_integration_test(dict_clear 1800)
mcomp_integration_test(several_steps 1800 address thread)
mcomp_integration_test(prepared_steps 1800 address thread)
mcomp_integration_test(long_values 1800 address thread)
mcomp_integration_test(dict_library 1800 address thread)
mcomp_integration_test(log_library 1800 address thread)
mcomp_integration_test(logs 1800 address thread)
mcomp_integration_test(jobs 1800 address thread)
mcomp_integration_test(job_control 1800 address)
mcomp_integration_test(job_model 1800)
mcomp_integration_test(jobs_library 1800 address thread)
mcomp_integration_test(batch_library 1800 address)
mcomp_integration_test(worker_library 1800 thread)
mcomp_integration_test(metrics 1800 address thread)
mcomp_integration_test(web 1800 address thread)
mcomp_integration_test(clients 1800 address thread)
mcomp_integration_test(tls 1800 address thread)
mcomp_integration_test(transactions 1800 address)
mcomp_integration_test(transactions_hostile 1800 address)
mcomp_integration_test(transfers 1800 thread)
mcomp_integration_test(restore 1800 address)
mcomp_integration_test(serve 1800 address)
mcomp_integration_test(restore_running 1800)
mcomp_integration_test(restore_part 1800 address)
mcomp_integration_test(damaged_snapshots 1800)

add_executable(migrating_user migration/migrating_user.c)
target_link_libraries(migrating_user PRIVATE mcomp_client mcomp_flags Threads::Threads)
mcomp_integration_test(migration 1800 address)
mcomp_integration_test(migration_load 1800 thread)

mcomp_integration_test(partition 1800)
mcomp_integration_test(clock 1800)
mcomp_integration_test(structure_clock 1800)
mcomp_integration_test(lost 1800)
mcomp_integration_test(before_snapshot 1800)
mcomp_integration_test(migrated 1800)
mcomp_integration_test(grown_images 1800)
mcomp_integration_test(stopped 1800)
mcomp_integration_test(disk 1800 address)
mcomp_integration_test(stock_protobuf 1800 address)
mcomp_integration_test(startup 1800 address)
mcomp_integration_test(surroundings 1800 address)
mcomp_integration_test(limits 1800)
mcomp_integration_test(names 1800 address)

# The gateway's tests also need the Python library of gRPC.
mcomp_integration_test(grpc_transport 1800)

mcomp_integration_test(grpc_bytes 1800 address)

mcomp_integration_test(grpc_snapshots 1800)

mcomp_integration_test(grpc_dictionaries 1800)
mcomp_integration_test(grpc_logs 1800)

mcomp_integration_test(grpc_jobs 1800 address)
mcomp_integration_test(grpc_balancer 1800)

mcomp_integration_test(grpc_locks 1800)
mcomp_integration_test(grpc_standard 1800)

mcomp_integration_test(grpc_transact 1800 address)
mcomp_integration_test(grpc_bank 1800)

# mcomp_some_integration_tests(NAME FILE TLS WORDS...): runs the tests of test_FILE.py whose names contain one of the words, as integration-NAME.
function(mcomp_some_integration_tests name file tls)
  list(TRANSFORM ARGN PREPEND "-k")
  file(GLOB_RECURSE script test_${file}.py)
  add_test(NAME integration-${name} COMMAND ${MCOMP_PYTHON} ${script} ${ARGN})
  mcomp_label_by_directory(integration-${name} ${script})
  set_tests_properties(integration-${name} PROPERTIES TIMEOUT 1800 COST 10
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_SANITIZE=${MCOMP_SANITIZE};MCOMP_TEST_TIMEOUT=1770;MCOMP_TEST_TLS=${tls};${python_environment}")
endfunction()

mcomp_some_integration_tests(grpc_rights grpc_rights 0 Users)
set_tests_properties(integration-grpc_rights PROPERTIES SKIP_RETURN_CODE 77)
if(NOT MCOMP_SANITIZE) # it builds the previous release
  mcomp_some_integration_tests(grpc_rights_previous grpc_rights 0 PreviousRelease)
  set_tests_properties(integration-grpc_rights_previous PROPERTIES SKIP_RETURN_CODE 77)
  set_property(TEST integration-grpc_rights_previous APPEND PROPERTY LABELS long)
endif()

# Tests that fill buffers and sockets also run over TLS. MCOMP_TEST_TLS=1 works with any file, except for tests that impersonate a node.
mcomp_some_integration_tests(basics_tls basics 1 in_flight largest_message very_long end_of_sending)
if(MCOMP_SANITIZE STREQUAL thread)
  # The recovery thread, restores concurrent with reads, and tests with many clients or interrupted operations. Sequential tests are left to AddressSanitizer.
  mcomp_some_integration_tests(join join 0 under_load running_program)
  mcomp_some_integration_tests(split split 0 began_on_several_nodes)
  mcomp_some_integration_tests(lost lost 0 the_newest_snapshot_comes_back)
  mcomp_some_integration_tests(restore_running restore_running 0 Others)
  mcomp_some_integration_tests(basics basics 0 bench in_flight come_together leaves_its_range very_long end_of_sending status)
  mcomp_some_integration_tests(hostile hostile 0 resets Slow Many)
  mcomp_some_integration_tests(transactions transactions 0 Waiting Deaths Abandoned Storm one_client_more Frozen)
  mcomp_some_integration_tests(copies copies 0 .Copies. Interrupted)
  mcomp_some_integration_tests(snapd snapd 0 shows_what_was request_is_answered progress gives_way writers killed stopped takes_over ending_within many_requests
    more_connections clients_that_leave)
elseif(MCOMP_SANITIZE) # AddressSanitizer: damaged, rejected or malformed input. The other tests of these files mostly kill and start processes.
  mcomp_some_integration_tests(grpc_dictionaries grpc_dictionaries 0 random_calls page_token)
  mcomp_some_integration_tests(join join 0 wrong_addresses rights_follow)
  mcomp_some_integration_tests(lost lost 0 damaged cannot_be_read each_choice upgrade wrong_use StateDirectory)
  mcomp_some_integration_tests(restore_running restore_running 0 compressed damaged refused ways_out Hostile)
  mcomp_some_integration_tests(snapd snapd 0 compressed list progress Failures.test_a_ crash Nonsense Requests Process)
endif()

if(NOT MCOMP_SANITIZE)
  mcomp_some_integration_tests(split_large split 0 Large)
  mcomp_some_integration_tests(migration_large migration 0 many_tenants)
  mcomp_some_integration_tests(grpc_bank_large grpc_bank 0 Long)
  set_property(TEST integration-split_large integration-migration_large integration-grpc_bank_large APPEND PROPERTY ENVIRONMENT MCOMP_TEST_LARGE=1)
  set_property(TEST integration-split_large integration-migration_large integration-grpc_bank_large APPEND PROPERTY LABELS long)
endif()

if(NOT MCOMP_SANITIZE)
  mcomp_some_integration_tests(durable_grid durable_grid 0 PowerCuts rolling_restart journal_on_and_off copies_off_and_on)
  # The rolling restart needs 12 GiB of shared memory and 62 GiB on the disk of /var/tmp.
  mcomp_some_integration_tests(durable_grid_large durable_grid 0 RollingRestart Checkpoints reboot_of_all previous_release)
  set_property(TEST integration-durable_grid_large APPEND PROPERTY LABELS long)
  set_property(TEST integration-durable_grid_large APPEND PROPERTY ENVIRONMENT MCOMP_TEST_SEGMENT_MIB=2048)
  set_tests_properties(integration-durable_grid_large PROPERTIES RUN_SERIAL ON)
elseif(MCOMP_SANITIZE STREQUAL thread)
  mcomp_some_integration_tests(durable_grid durable_grid 0 rolling_restart)
endif()

foreach(name snapd restart transactions_hostile split split_large migration migration_large)
  if(TEST integration-${name})
    mcomp_needs_shared_memory(integration-${name})
  endif()
endforeach()
set(costs snapd:200 past_incidents:180 past:160 durable_grid:160 restore_running:140 dict_library:130 split:120 journal:100 fairness:100 restart:80 lost:80
  transactions:70 stopped:70 power_cut:60 hostile:60 basics:60 restore_part:60 switching:60 local:60 copies:55 tls:50 jobs_library:50 migration_load:50
  metrics:45 startup:40 join:40 migration:40 web:40 rights:35 regions:35 partition:30 disk:30)
list(TRANSFORM costs PREPEND integration-)
mcomp_test_costs(${costs})
mcomp_expect_all_tests(integration)
