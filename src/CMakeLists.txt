# SPDX-License-Identifier: Apache-2.0
# A directory includes only from those before it (scripts/tidy).
foreach(part base config net core storage client restore snapclient server snapd cli nbdkit)
  add_subdirectory(${part})
endforeach()

# One directory to put on the PATH.
file(MAKE_DIRECTORY ${CMAKE_BINARY_DIR}/bin)
foreach(program server/mcompd snapd/mcomp-snapd cli/mcomp)
  get_filename_component(name ${program} NAME)
  file(CREATE_LINK ../src/${program} ${CMAKE_BINARY_DIR}/bin/${name} SYMBOLIC)
endforeach()

# Tests start these programs thousands of times. Loading gcc's shared sanitizer runtimes, and searching their data for leaks, nearly doubles the cost of that.
if(MCOMP_SANITIZE MATCHES address AND CMAKE_C_COMPILER_ID STREQUAL GNU)
  set_property(TARGET mcomp_command mcompd mcomp-snapd APPEND PROPERTY LINK_OPTIONS -static-libasan -static-libubsan)
endif()
if(MCOMP_SANITIZE) # Tests spend less time in this code than the optimizer would.
  target_compile_options(mcomp_cli PRIVATE -O0)
endif()
