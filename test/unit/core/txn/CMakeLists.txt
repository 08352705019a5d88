# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(txn_participant test_participant.c LINK mcomp_txn)
mcomp_unit_test(txn_resolver test_resolver.c LINK mcomp_txn)
mcomp_unit_test(txn_collector test_collector.c LINK mcomp_txn)
mcomp_unit_test(txn_coordinator test_coordinator.c LINK mcomp_txn)
