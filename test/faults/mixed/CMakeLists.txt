# SPDX-License-Identifier: Apache-2.0
mcomp_integration_test(year 7200)
set_property(TEST integration-year APPEND PROPERTY LABELS long)

# mixed_test(NAME ARGUMENT...)
function(mixed_test name)
  mcomp_add_test(${name} ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_mixed.py ${ARGN})
  set_tests_properties(${name} PROPERTIES TIMEOUT 1800 SKIP_RETURN_CODE 77 LABELS faults/mixed
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};${python_environment}")
endfunction()

mixed_test(integration-mixed_short --seed 25 --seconds 0 --steps 0 --durability journal-always --no-upgrade
  --actions change_key put_keys expire_keys put_jobs finish_jobs append transact toggle_lock
  --first update_array update_strided update_table write_concurrently put_burst reduce_array pace_writer verify_snapshot
  read_directly cut_power read_directly restore_grid read_directly)
mixed_test(integration-mixed_short_memory --seed 25 --seconds 0 --steps 0 --durability snapshots --no-upgrade
  --actions update_table update_strided read_directly
  --first read_table use_label update_table use_label read_directly publish_table remove_idle_rows)
mixed_test(integration-mixed_short_copies --seed 25 --seconds 0 --steps 0 --durability two-copies --no-upgrade
  --actions change_key --first kill_in_long_change)

mixed_test(integration-mixed)
set_tests_properties(integration-mixed PROPERTIES TIMEOUT 86400 LABELS "faults/mixed;long")

# mixed_test_finds(DEFECT PATTERN ACTION...): tries seeds until one fails; see ../defects.
function(mixed_test_finds defect pattern)
  mixed_test(finds-mixed-${defect} --seed 10 --seconds 1200 --steps 200 --durability snapshots --no-upgrade --actions put_keys clear drop ${ARGN})
  set_tests_properties(finds-mixed-${defect} PROPERTIES LABELS "faults/defects;long" PASS_REGULAR_EXPRESSION "FAULT.*(${pattern})")
  set_property(TEST finds-mixed-${defect} APPEND PROPERTY ENVIRONMENT MCOMP_TEST_DEFECT=${defect})
endfunction()

# A later part that has grown beyond its region cannot be opened, and clients take it for the remains of an earlier dictionary.
mixed_test_finds(TRUSTS_LENGTH "damaged|differ|longer by now|left from an earlier" fill change_key change_region maintain transact)
mixed_test_finds(NO_DIRTY_PAGES "damaged|differ|concurrent|count of" write_concurrently)
mixed_test_finds(MERGE_MISPLACES_PAGES "equals none|damaged|count of|differ from what was in memory" change_key verify_snapshot)
