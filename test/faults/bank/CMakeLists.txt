# SPDX-License-Identifier: Apache-2.0
# Clients whose every write can be foretold, and a checker of the snapshots taken meanwhile.
add_executable(bank main.c plan.c clients.c check.c splice.c)
target_link_libraries(bank PRIVATE mcomp_client mcomp_snapshot mcomp_flags Threads::Threads)
mcomp_integration_test(bank 3600)
if(MCOMP_SANITIZE STREQUAL thread) # killed processes leave no other races than these
  mcomp_some_integration_tests(bank bank 0 transfers_between_nodes stamped_pages)
endif()
if(TEST integration-bank)
  set_tests_properties(integration-bank PROPERTIES COST 180)
endif()

# Clients that transfer by transactions, and an auditor.
add_executable(teller teller.c audit.c)
target_link_libraries(teller PRIVATE mcomp_client mcomp_snapshot mcomp_flags Threads::Threads)
mcomp_integration_test(tellers 3600 thread)

# The same with accounts in dictionaries, on a grid that grows.
add_executable(dict_teller dict_teller.c)
target_include_directories(dict_teller PRIVATE ${PROJECT_SOURCE_DIR}/test)
target_link_libraries(dict_teller PRIVATE mcomp_client mcomp_snapshot mcomp_flags Threads::Threads)
mcomp_integration_test(growing_bank 3600)
