# SPDX-License-Identifier: Apache-2.0
# The tarball and the wheel, packed from this build. `run` tests the real ones.
mcomp_add_test(release-packing ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_packing.py)
set_tests_properties(release-packing PROPERTIES TIMEOUT 1800 LABELS platform/release
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=1770;${python_environment}")
