# SPDX-License-Identifier: Apache-2.0
# The page of `mcomp web`: in a browser, and its arithmetic alone.
find_program(MCOMP_NODE node)
add_test(NAME web-layout COMMAND ${MCOMP_NODE} ${CMAKE_CURRENT_SOURCE_DIR}/layout.mjs)
add_test(NAME web-text COMMAND ${MCOMP_NODE} ${CMAKE_CURRENT_SOURCE_DIR}/text.mjs)
add_test(NAME web-page COMMAND ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_page.py)
set_tests_properties(web-layout web-text web-page PROPERTIES TIMEOUT 1800 LABELS platform/web
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=1770;${python_environment}")
mcomp_test_costs(web-page:100)
