# SPDX-License-Identifier: Apache-2.0
# Clients that write down what they do, and a checker of that in Go.
add_executable(history main.c client.c operation.c places.c log.c)
target_link_libraries(history PRIVATE mcomp_client mcomp_snapshot mcomp_flags Threads::Threads)
add_executable(dict_history dict_history.c places.c log.c)
target_include_directories(dict_history PRIVATE ${PROJECT_SOURCE_DIR}/test)
target_link_libraries(dict_history PRIVATE mcomp_client mcomp_flags Threads::Threads)
if(NOT MCOMP_SANITIZE) # the order of things is the same there, and it takes long
  mcomp_integration_test(history 1800)
  mcomp_integration_test(growing_history 1800)
  mcomp_integration_test(lease_hazards 1800)
  set_property(TEST integration-lease_hazards APPEND PROPERTY LABELS long)
endif()
