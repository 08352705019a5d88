# SPDX-License-Identifier: Apache-2.0
# scripts/install-deps puts the tests' libraries into one of these.
find_program(MCOMP_PYTHON python3 PATHS ${PROJECT_SOURCE_DIR}/build/python/bin /usr/bin NO_DEFAULT_PATH)
find_program(MCOMP_PYTHON python3)
if(NOT MCOMP_PYTHON)
  message(FATAL_ERROR
    "the tests need Python, which was not found. On Debian: apt-get install python3 (or -DMCOMP_TESTS=OFF)")
endif()

# mcomp_add_test(NAME PROGRAM ARGUMENT...): like add_test(), but runs the program or target through test/launch.py.
function(mcomp_add_test name program)
  if(TARGET ${program})
    set(program ${CMAKE_CROSSCOMPILING_EMULATOR} $<TARGET_FILE:${program}>)
  endif()
  add_test(NAME ${name}
    COMMAND ${MCOMP_PYTHON} -S ${PROJECT_SOURCE_DIR}/test/launch.py ${CMAKE_BINARY_DIR} ${name} ${program} ${ARGN})
endfunction()
