# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(config_problems test_problems.c LINK mcomp_config)
mcomp_unit_test(config_values test_values.c LINK mcomp_config)
mcomp_unit_test(config_files test_files.c LINK mcomp_config)
mcomp_unit_test(config_any test_any.c LINK mcomp_config)
mcomp_unit_test(config_users test_users.c LINK mcomp_config)
mcomp_unit_test(config_endpoint test_endpoint.c LINK mcomp_config)
mcomp_unit_test(config_resolve test_resolve.c LINK mcomp_config)
mcomp_unit_test(config_patterns test_patterns.c LINK mcomp_config)
