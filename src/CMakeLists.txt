# SPDX-License-Identifier: Apache-2.0
# A directory includes only from those before it (scripts/tidy).
foreach(part base config net core storage client restore server snapd cli nbdkit)
  add_subdirectory(${part})
endforeach()
