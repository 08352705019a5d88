# SPDX-License-Identifier: Apache-2.0
# How the scripts adapt to a machine. The script `run` tests them in complete systems.
mcomp_add_test(trial-machines ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_machines.py)
set_tests_properties(trial-machines PROPERTIES TIMEOUT 1800 LABELS platform/trial
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=1770;${python_environment}")
