# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(wire test_wire.c LINK mcomp_wire)
mcomp_unit_test(arena test_arena.c LINK mcomp_wire)
mcomp_unit_test(wire_txn test_txn.c LINK mcomp_wire)
mcomp_unit_test(wire_dict test_dict.c LINK mcomp_wire)
mcomp_unit_test(wire_lock test_lock.c LINK mcomp_wire)
mcomp_unit_test(wire_batch test_batch.c LINK mcomp_wire)
mcomp_unit_test(wire_jobs test_jobs.c LINK mcomp_wire)
