# SPDX-License-Identifier: Apache-2.0
# Tests of the command line as users run it: in pipes and on terminals, with and without a real grid.

# mcomp_cli_test(NAME SECONDS): runs test_NAME.py as cli-NAME. The test cleans up shortly before its timeout.
function(mcomp_cli_test name seconds)
  math(EXPR own_seconds "${seconds} - 30")
  mcomp_add_test(cli-${name} ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_${name}.py)
  set_tests_properties(cli-${name} PROPERTIES TIMEOUT ${seconds} LABELS cli SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_SANITIZE=${MCOMP_SANITIZE};MCOMP_TEST_TIMEOUT=${own_seconds};${python_environment}")
endfunction()

set(names transfer bench watch lock map top dict dict_files jobs log structures)
if(NOT MCOMP_SANITIZE STREQUAL thread) # these commands have one thread, and test/integration stresses the servers more
  list(APPEND names dev run usage url unreachable output snapshot stats doctor dump json config init cert terminal dict_round_trip array growth named_regions)
endif()
if(NOT MCOMP_SANITIZE STREQUAL thread) # ThreadSanitizer defers signals, whose order this test relies on
  list(APPEND names jobs_work)
endif()
if(NOT MCOMP_SANITIZE) # man pages and shell completion use commands that the tests above already run
  list(APPEND names manuals completion examples exit_status setup rebuild container_hosts machine_change)
endif()
foreach(name ${names})
  mcomp_cli_test(${name} 1800)
endforeach()
mcomp_needs_shared_memory(cli-transfer)
if(TEST cli-examples)
  mcomp_needs_shared_memory(cli-examples)
endif()
mcomp_expect_all_tests(cli)
mcomp_long_under(address cli dev run jobs usage growth map init json cert structures doctor output bench unreachable dict_files snapshot array)
mcomp_long_under(thread cli transfer bench map dict dict_files jobs structures)
