# SPDX-License-Identifier: Apache-2.0
# Clients whose every write can be foretold, and a checker of the snapshots taken meanwhile.
add_executable(bank main.c plan.c clients.c check.c splice.c)
target_link_libraries(bank PRIVATE mcomp_client mcomp_snapshot mcomp_flags Threads::Threads)
mcomp_integration_test(bank 3600)
if(MCOMP_SANITIZE STREQUAL thread) # killed processes leave no other races than these
  mcomp_some_integration_tests(bank bank 0 transfers_between_nodes stamped_pages)
endif()

# Clients that transfer by transactions, and an auditor.
add_executable(teller teller.c audit.c)
target_link_libraries(teller PRIVATE mcomp_client mcomp_snapshot mcomp_flags Threads::Threads)
mcomp_integration_test(tellers 3600 thread)

# The same with accounts in dictionaries, on a grid that grows.
add_executable(dict_teller dict_teller.c)
target_include_directories(dict_teller PRIVATE ${PROJECT_SOURCE_DIR}/test)
target_link_libraries(dict_teller PRIVATE mcomp_client mcomp_snapshot mcomp_flags Threads::Threads)
if(NOT MCOMP_SANITIZE)
  mcomp_some_integration_tests(growing_bank growing_bank 0 each_snapshot)
endif()
# With only a fraction of a core, TLS handshakes between its servers time out faster than they complete.
mcomp_some_integration_tests(production_bank growing_bank 0 production)
set_tests_properties(integration-production_bank PROPERTIES RUN_SERIAL ON COST 10000) # first, while no other test has to end
set_property(TEST integration-production_bank APPEND PROPERTY LABELS in-asan)
mcomp_long_under(thread integration bank tellers)
