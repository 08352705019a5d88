# SPDX-License-Identifier: Apache-2.0
# The page of `mcomp web`: in a browser, and its arithmetic alone.
find_program(MCOMP_NODE node)
mcomp_add_test(web-layout ${MCOMP_NODE} ${CMAKE_CURRENT_SOURCE_DIR}/layout.mjs)
mcomp_add_test(web-text ${MCOMP_NODE} ${CMAKE_CURRENT_SOURCE_DIR}/text.mjs)
mcomp_add_test(web-page ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_page.py)
mcomp_add_test(web-arrays ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_arrays.py)
mcomp_add_test(web-claims ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_claims.py)
mcomp_add_test(web-tables ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_tables.py)
mcomp_add_test(web-views ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_views.py)
set_tests_properties(web-layout web-text web-page web-arrays web-claims web-tables web-views
  PROPERTIES TIMEOUT 1800 LABELS platform/web
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=1770;${python_environment}")
set_property(TEST web-claims APPEND PROPERTY LABELS long)
