# SPDX-License-Identifier: Apache-2.0
# test/compat/vectors has the format's cases.
mcomp_unit_test(region_place test_place.c LINK mcomp_client)
mcomp_unit_test(region_move test_move.c LINK mcomp_client)
mcomp_unit_test(region_part_names test_part_names.c LINK mcomp_client)
mcomp_unit_test(region_directory test_directory.c LINK mcomp_client)
