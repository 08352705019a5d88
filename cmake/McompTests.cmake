# SPDX-License-Identifier: Apache-2.0
# scripts/install-deps puts the tests' libraries there.
find_program(MCOMP_PYTHON python3 HINTS ${PROJECT_SOURCE_DIR}/build/python/bin)
if(NOT MCOMP_PYTHON)
  message(FATAL_ERROR "the tests need Python, which was not found. Run scripts/install-deps test, or pass -DMCOMP_TESTS=OFF")
endif()

# mcomp_add_test(NAME PROGRAM ARGUMENT...): like add_test(), but runs the program or target through test/launch.py.
function(mcomp_add_test name program)
  if(TARGET ${program})
    set(program ${CMAKE_CROSSCOMPILING_EMULATOR} $<TARGET_FILE:${program}>)
  endif()
  add_test(NAME ${name}
    COMMAND ${MCOMP_PYTHON} -S ${PROJECT_SOURCE_DIR}/test/launch.py ${CMAKE_BINARY_DIR} ${name} ${program} ${ARGN})
endfunction()
