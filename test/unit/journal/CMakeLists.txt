# SPDX-License-Identifier: Apache-2.0
mcomp_unit_test(journal_file test_file.c journal_fixture.c LINK mcomp_journal)
mcomp_unit_test(journal_past test_past.c journal_fixture.c LINK mcomp_journal)
mcomp_unit_test(journal_cuts test_cuts.c journal_fixture.c LINK mcomp_journal)
mcomp_unit_test(journal_damage test_damage.c journal_fixture.c LINK mcomp_journal)
mcomp_unit_test(journal_faults test_faults.c journal_fixture.c LINK mcomp_journal)
foreach(call pwritev pread fdatasync posix_fallocate)
  target_link_options(test_journal_faults PRIVATE -Wl,--wrap=${call})
endforeach()
