# SPDX-License-Identifier: Apache-2.0
# Orders of loads and stores against the memory model of C11.
mcomp_add_test(litmus ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_litmus.py)
set_tests_properties(litmus PROPERTIES TIMEOUT 900 LABELS faults/litmus)
