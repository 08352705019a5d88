# SPDX-License-Identifier: Apache-2.0
# The last release with this one: its servers, its programs and its client tests.
mcomp_add_test(releases-rolling_upgrade ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_rolling_upgrade.py)
set_tests_properties(releases-rolling_upgrade PROPERTIES TIMEOUT 3600 LABELS "compat/releases;long" SKIP_RETURN_CODE 77
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=3570;${python_environment}")

# These build the programs of the last release.
foreach(length short long)
  mcomp_add_test(releases-upgrade_steps-${length} ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_upgrade_steps.py -k test_${length})
  set_tests_properties(releases-upgrade_steps-${length} PROPERTIES TIMEOUT 3600 LABELS compat/releases SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=3570;${python_environment}")
endforeach()
set_property(TEST releases-upgrade_steps-long APPEND PROPERTY LABELS long)

mcomp_add_test(releases-downgrade ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_downgrade.py)
set_tests_properties(releases-downgrade PROPERTIES TIMEOUT 3600 LABELS compat/releases SKIP_RETURN_CODE 77
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=3570;${python_environment}")

# The client tests of the last release, for each language that has a module here: see released_tests.py.
file(GLOB modules CONFIGURE_DEPENDS test_released_*.py)
foreach(module ${modules})
  string(REGEX REPLACE ".*test_released_(.*)\\.py$" "\\1" language ${module})
  mcomp_add_test(released-sample-${language} ${MCOMP_PYTHON} ${module} -k test_sample)
  mcomp_add_test(released-tests-${language} ${MCOMP_PYTHON} ${module} -k test_all)
  set_tests_properties(released-sample-${language} released-tests-${language} PROPERTIES TIMEOUT 3600 LABELS compat/releases SKIP_RETURN_CODE 77
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=3570;${python_environment}")
  set_property(TEST released-tests-${language} APPEND PROPERTY LABELS released-tests long)
  if(NOT language STREQUAL python) # the others compile the tests or the whole client again
    set_property(TEST released-sample-${language} APPEND PROPERTY LABELS long)
  endif()
endforeach()

mcomp_add_test(releases-stale_handles ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_stale_handles.py)
set_tests_properties(releases-stale_handles PROPERTIES TIMEOUT 1800 LABELS compat/releases SKIP_RETURN_CODE 77
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=1770;${python_environment}")

mcomp_add_test(releases-lock_rivals ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_lock_rivals.py)
set_tests_properties(releases-lock_rivals PROPERTIES TIMEOUT 3600 LABELS "compat/releases;long" SKIP_RETURN_CODE 77
  ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};MCOMP_TEST_TIMEOUT=3570;${python_environment}")

mcomp_add_test(releases-removed ${MCOMP_PYTHON} ${CMAKE_CURRENT_SOURCE_DIR}/test_removed.py)
set_tests_properties(releases-removed PROPERTIES LABELS compat/releases ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};${python_environment}")
