# SPDX-License-Identifier: Apache-2.0
# The conformance vectors, and what the C library makes of them.
add_executable(calls calls.c)
target_link_libraries(calls PRIVATE mcomp_client mcomp_flags)
add_executable(parts parts.c)
target_link_libraries(parts PRIVATE mcomp_client mcomp_config mcomp_wire mcomp_snapshot mcomp_flags)
target_include_directories(parts PRIVATE ${PROJECT_SOURCE_DIR}/test)

# mcomp_vectors_test(NAME SCRIPT ARGUMENTS...): run by ctest as vectors-NAME.
function(mcomp_vectors_test name script)
  mcomp_add_test(vectors-${name} ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/${script} ${ARGN})
  set_tests_properties(vectors-${name} PROPERTIES TIMEOUT 1800 LABELS compat/vectors SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_SANITIZE=${MCOMP_SANITIZE};MCOMP_TEST_TIMEOUT=1770;${python_environment}")
endfunction()

if(NOT MCOMP_SANITIZE) # it runs no code in C
  mcomp_vectors_test(generated generate --check)
endif()
mcomp_vectors_test(plays test_plays.py)
mcomp_vectors_test(parts test_parts.py)
mcomp_vectors_test(server test_server.py)
mcomp_long_under(address vectors plays parts)
