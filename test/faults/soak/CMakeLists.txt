# SPDX-License-Identifier: Apache-2.0
# The bank and the history checker on each kind of grid, with new seeds for a fixed time.

# soak_test(CHECKER NAME OPTION...): run by ctest as soak-CHECKER-NAME.
function(soak_test checker name)
  mcomp_add_test(soak-${checker}-${name} ${CMAKE_CURRENT_SOURCE_DIR}/repeat
    ${MCOMP_PYTHON} ${PROJECT_SOURCE_DIR}/test/faults/${checker}/${checker}.py --rounds 24 ${ARGN})
  set_tests_properties(soak-${checker}-${name} PROPERTIES LABELS "faults/soak;long"
    ENVIRONMENT "MCOMP_BUILD=${CMAKE_BINARY_DIR};${python_environment}")
endfunction()

soak_test(history memory)
foreach(checker history bank)
  soak_test(${checker} copies --copies 2)
  soak_test(${checker} copies-journal --copies 2 --journal)
  soak_test(${checker} grow --grow)
  soak_test(${checker} grow-journal --grow --journal)
  soak_test(${checker} grow-copies --grow --copies 2)
  soak_test(${checker} grow-copies-journal --grow --copies 2 --journal)
endforeach()
