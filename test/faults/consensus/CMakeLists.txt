# SPDX-License-Identifier: Apache-2.0
# Voters as processes of their own, without servers: only where the build has the library.
if(TARGET libraft)
  add_executable(voter voter.c)
  target_link_libraries(voter PRIVATE mcomp_consensus mcomp_flags)
  mcomp_integration_test(consensus 1800 address)
  mcomp_long_under(address integration consensus)
endif()
