# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(locks test_owners.c LINK mcomp_locks)
mcomp_unit_test(locks_random test_random.c LINK mcomp_locks)
mcomp_unit_test(locks_detached test_detached.c LINK mcomp_locks)
