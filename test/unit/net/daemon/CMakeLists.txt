# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(daemon_rights test_rights.c LINK mcomp_daemon)
if(NOT MCOMP_SANITIZE) # its processes exit while other threads run
  mcomp_unit_test(deadline test_deadline.c LINK mcomp_daemon -Wl,--wrap=poll)
endif()
