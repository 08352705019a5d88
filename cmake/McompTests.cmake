# SPDX-License-Identifier: Apache-2.0
# scripts/install-deps puts the tests' libraries there.
find_program(MCOMP_PYTHON python3 HINTS ${PROJECT_SOURCE_DIR}/build/python/bin)
if(NOT MCOMP_PYTHON)
  message(FATAL_ERROR "the tests need Python, which was not found. Run scripts/install-deps test, or pass -DMCOMP_TESTS=OFF")
endif()

# Sets wall_seconds_NAME for each test in test/costs. The longest tests start first, so that none runs alone at the end.
set(steps "quick|rest")
if(MCOMP_SANITIZE STREQUAL thread)
  set(steps tsan)
elseif(MCOMP_SANITIZE)
  set(steps asan)
endif()
file(STRINGS ${PROJECT_SOURCE_DIR}/test/costs rows REGEX "^(${steps}) ")
foreach(row ${rows})
  string(REGEX MATCH " ([^ ]+) +[0-9.]+ +([0-9]+)$" row ${row})
  set(wall_seconds_${CMAKE_MATCH_1} ${CMAKE_MATCH_2})
endforeach()

# mcomp_add_test(NAME PROGRAM ARGUMENT...): like add_test(), but runs the program or target through test/launch.py.
function(mcomp_add_test name program)
  if(TARGET ${program})
    set(program ${CMAKE_CROSSCOMPILING_EMULATOR} $<TARGET_FILE:${program}>)
  endif()
  add_test(NAME ${name}
    COMMAND ${MCOMP_PYTHON} -S ${PROJECT_SOURCE_DIR}/test/launch.py ${CMAKE_BINARY_DIR} ${name} ${program} ${ARGN})
  set(cost 30) # for a new test, or one of `scripts/test long`
  if(DEFINED wall_seconds_${name})
    set(cost ${wall_seconds_${name}})
  endif()
  set_tests_properties(${name} PROPERTIES COST ${cost})
endfunction()
