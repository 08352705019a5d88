# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(recover_note test_note.c LINK mcomp_recovery)
mcomp_unit_test(recover_decide test_decide.c LINK mcomp_recovery)
mcomp_unit_test(recover_losses test_losses.c LINK mcomp_recovery)
mcomp_unit_test(recover_saved test_saved.c LINK snapshot_fixture mcomp_recovery)
mcomp_unit_test(recover_asking test_asking.c ${PROJECT_SOURCE_DIR}/test/lib/fake_server.c ${PROJECT_SOURCE_DIR}/test/lib/fake_answer.c
  ${PROJECT_SOURCE_DIR}/test/lib/fake_txn.c LINK mcomp_recovery mcomp_client)
target_include_directories(test_recover_asking PRIVATE ${PROJECT_SOURCE_DIR}/test)
