# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(snapshot_freeze test_freeze.c LINK mcomp_snapshot)
mcomp_unit_test(snapshot_round test_round.c LINK mcomp_snapshot)
mcomp_unit_test(snapshot_leader test_leader.c LINK mcomp_snapshot)
mcomp_unit_test(snapshot_schedule test_schedule.c LINK mcomp_snapshot)
mcomp_unit_test(snapshot_full_policy test_full_policy.c LINK mcomp_snapshot)
mcomp_unit_test(snapshot_pace test_pace.c LINK mcomp_snapshot)
