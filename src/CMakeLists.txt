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
