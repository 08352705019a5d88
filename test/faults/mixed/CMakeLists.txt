# SPDX-License-Identifier: Apache-2.0
mcomp_some_integration_tests(year_short year 0)
set_property(TEST integration-year_short APPEND PROPERTY ENVIRONMENT MCOMP_YEAR_DAYS=3)
set_tests_properties(integration-year_short PROPERTIES SKIP_RETURN_CODE 77 COST 100)
mcomp_needs_shared_memory(integration-year_short)

mcomp_integration_test(year 7200)
set_property(TEST integration-year APPEND PROPERTY LABELS long)
