# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(dict test_dict.c LINK mcomp_structures)
mcomp_unit_test(dict_random test_dict_random.c LINK mcomp_structures)
mcomp_unit_test(cache test_cache.c LINK mcomp_structures m)
mcomp_unit_test(dict_long test_dict_long.c LINK mcomp_structures)
mcomp_unit_test(events test_event_log.c LINK mcomp_structures)
mcomp_unit_test(jobs test_jobs.c LINK mcomp_structures)
mcomp_unit_test(dict_clock test_dict_clock.c LINK mcomp_structures)
mcomp_unit_test(limiter test_limiter.c LINK mcomp_structures)
