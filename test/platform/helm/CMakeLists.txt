# SPDX-License-Identifier: Apache-2.0
# The Helm chart, without a cluster.
mcomp_add_test(helm-chart ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_chart.py)
set_tests_properties(helm-chart PROPERTIES TIMEOUT 1800 LABELS platform/helm
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=1770;${python_environment}")
