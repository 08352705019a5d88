# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(snapd_collect round/test_collect.c LINK mcomp_snapd)
mcomp_unit_test(snapd_exchange test_exchange.c LINK mcomp_snapd)
mcomp_unit_test(snapd_member round/test_member.c LINK mcomp_snapd)
mcomp_unit_test(snapd_marker past/test_marker.c LINK mcomp_snapd)
mcomp_unit_test(snapd_pace round/test_pace.c LINK mcomp_snapd)
mcomp_unit_test(snapd_yield round/test_yield.c LINK mcomp_snapd)
