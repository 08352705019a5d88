# SPDX-License-Identifier: Apache-2.0
# Snapshot files read by others than us.
add_executable(make_snapshot make_snapshot.c)
target_link_libraries(make_snapshot PRIVATE mcomp_snapshot mcomp_flags)
mcomp_add_test(snapshot-read-python ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_read_snapshot.py)
set_tests_properties(snapshot-read-python PROPERTIES TIMEOUT 900 LABELS compat/snapshot SKIP_RETURN_CODE 77
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=870;${python_environment}")
