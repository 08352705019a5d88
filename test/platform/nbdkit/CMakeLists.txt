# SPDX-License-Identifier: Apache-2.0
# The grid as a disk, through nbdkit and the tools that people use with it. nbdkit itself has no sanitizer, and a plugin with one does not load there.
if(NOT MCOMP_SANITIZE)
  foreach(part access disk tools)
    mcomp_integration_test(nbdkit_${part} 1800)
  endforeach()
endif()
