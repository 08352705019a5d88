# SPDX-License-Identifier: Apache-2.0
# The test has its own build of the planner, in which it can switch on bugs.
set(planner gaps.c name_tables.c overlay.c parts.c placement.c rearrange.c rebuild.c scrub.c survivors.c)
list(TRANSFORM planner PREPEND ${PROJECT_SOURCE_DIR}/src/restore/)
mcomp_unit_test(placement test_placement.c model_grid.c ${planner} LINK mcomp_config mcomp_regions mcomp_structures)
target_compile_definitions(test_placement PRIVATE MCOMP_TEST_DEFECTS)
mcomp_unit_test(placement_owners test_owners.c model_grid.c ${planner} LINK mcomp_config mcomp_regions mcomp_structures)
target_compile_definitions(test_placement_owners PRIVATE MCOMP_TEST_DEFECTS)
mcomp_long_under(address unit placement)
