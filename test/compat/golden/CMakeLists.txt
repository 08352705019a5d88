# SPDX-License-Identifier: Apache-2.0
# One test for the files of each release.
file(GLOB archives CONFIGURE_DEPENDS RELATIVE ${CMAKE_CURRENT_SOURCE_DIR} *.tar.xz)
foreach(archive ${archives})
  string(REPLACE .tar.xz "" release ${archive})
  string(REPLACE . _ class Release_${release})
  mcomp_add_test(golden-${release} ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_golden.py ${class})
  set_tests_properties(golden-${release} PROPERTIES TIMEOUT 1800 LABELS compat/golden SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=1770;${python_environment}")
endforeach()
