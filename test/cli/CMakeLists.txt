# SPDX-License-Identifier: Apache-2.0
# The command line as its users see it: as a process, in pipes, on terminals, alone and on real grids.
find_program(MCOMP_PYTHON python3 PATHS /usr/bin NO_DEFAULT_PATH)
find_program(MCOMP_PYTHON python3)
if(NOT MCOMP_PYTHON)
  message(FATAL_ERROR "the tests of the command line need Python, which was not found. On Debian: apt-get install python3 (or -DMCOMP_TESTS=OFF)")
endif()

# mcomp_cli_test(NAME SECONDS): test_NAME.py, run by ctest as cli-NAME. It cleans up shortly before its time is over.
function(mcomp_cli_test name seconds)
  math(EXPR own_seconds "${seconds} - 30")
  add_test(NAME cli-${name} COMMAND ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_${name}.py)
  set_tests_properties(cli-${name} PROPERTIES TIMEOUT ${seconds} LABELS cli SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_SANITIZE=${MCOMP_SANITIZE};MCOMP_TEST_TIMEOUT=${own_seconds};${python_environment}")
endfunction()

set(names transfer bench watch lock map top dict dict_files jobs log structures)
if(NOT MCOMP_SANITIZE STREQUAL thread) # the others are about a program with one thread, and servers that the tests of test/integration try harder
  list(APPEND names usage url unreachable output snapshot stats doctor dump json config cert terminal dict_round_trip)
endif()
if(NOT MCOMP_SANITIZE) # the pages and the shells' completion, about commands that the tests above run, too
  list(APPEND names manuals completion examples)
endif()
foreach(name ${names})
  mcomp_cli_test(${name} 1800)
endforeach()
mcomp_needs_shared_memory(cli-transfer)
if(TEST cli-examples)
  mcomp_needs_shared_memory(cli-examples)
  set_tests_properties(cli-examples PROPERTIES COST 40)
endif()
mcomp_expect_all_tests(cli)
