# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(client_split test_split.c LINK mcomp_client)
mcomp_unit_test(client_span test_span.c LINK mcomp_client)

add_library(test_client_fixture STATIC fixture.c
  ${PROJECT_SOURCE_DIR}/test/lib/fake_server.c ${PROJECT_SOURCE_DIR}/test/lib/fake_answer.c
  ${PROJECT_SOURCE_DIR}/test/lib/fake_txn.c ${PROJECT_SOURCE_DIR}/test/lib/stalls.c)
target_link_libraries(test_client_fixture PUBLIC mcomp_client PRIVATE mcomp_flags PkgConfig::CMOCKA)
target_include_directories(test_client_fixture PUBLIC ${PROJECT_SOURCE_DIR}/test)
target_link_options(test_client_fixture INTERFACE -Wl,--wrap=clock_gettime,--wrap=timerfd_settime)

foreach(part arguments calls timeouts faults processes queue threads memory trace window)
  mcomp_unit_test(client_${part} test_${part}.c LINK test_client_fixture)
endforeach()
mcomp_unit_test(client_connect conn/test_connect.c LINK test_client_fixture)
mcomp_unit_test(client_impersonation conn/test_impersonation.c LINK test_client_fixture)
mcomp_unit_test(client_restore admin/test_restore.c LINK test_client_fixture)
foreach(part txn_throttle txn txn_faults single_step)
  mcomp_unit_test(client_${part} txn/test_${part}.c LINK test_client_fixture)
endforeach()
target_link_libraries(test_client_txn_throttle PRIVATE PkgConfig::JANSSON)
target_compile_definitions(test_client_txn_throttle PRIVATE THROTTLE_VECTORS="${PROJECT_SOURCE_DIR}/test/compat/vectors/throttle.json")
target_link_options(test_client_connect PRIVATE -Wl,--wrap=config_resolve)
target_link_options(test_client_impersonation PRIVATE -Wl,--wrap=config_resolve)
target_link_options(test_client_processes PRIVATE -Wl,--wrap=config_resolve)
target_link_options(test_client_memory PRIVATE -Wl,--wrap=malloc,--wrap=calloc,--wrap=aligned_alloc,--wrap=reallocarray)

# Our programs there are built without sanitizers and for this processor, so another library is of no use to this test.
if(NOT MCOMP_SANITIZE AND NOT CMAKE_CROSSCOMPILING)
  mcomp_add_test(unit-client_install
    ${CMAKE_CURRENT_SOURCE_DIR}/install_test.sh ${PROJECT_BINARY_DIR} ${CMAKE_C_COMPILER})
  set_tests_properties(unit-client_install PROPERTIES TIMEOUT 900 LABELS unit/client)
endif()
mcomp_long_under(thread unit client_memory)
