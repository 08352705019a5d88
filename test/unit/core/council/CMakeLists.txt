# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(council_table test_table.c LINK mcomp_council)
mcomp_unit_test(council_leader test_leader.c LINK mcomp_council)
