# SPDX-License-Identifier: Apache-2.0
# A whole grid in virtual time: its rounds, and with transactions at the same time; and nodes with two copies. The long run (scripts/test long) takes
# 100000 seeds of each.
add_library(simulation STATIC main.c grid.c world.c events.c network.c memory.c server.c snapd.c leading.c client.c faults.c ghost.c
  bank.c bank_client.c bank_collect.c bank_judge.c bank_life.c bank_locks.c bank_server.c
  pairs.c pairs_server.c pairs_client.c pairs_council.c pairs_faults.c)
target_link_libraries(simulation PUBLIC mcomp_snapshot mcomp_txn mcomp_council mcomp_flags)
target_include_directories(simulation PUBLIC ${PROJECT_SOURCE_DIR}/test)
foreach(program sim_rounds sim_txn sim_copies)
  add_executable(${program} ${program}.c)
  target_link_libraries(${program} PRIVATE simulation)
endforeach()

mcomp_add_test(simulation-rounds sim_rounds)
mcomp_add_test(simulation-transactions sim_txn)
mcomp_add_test(simulation-copies sim_copies)
set_tests_properties(simulation-rounds simulation-transactions simulation-copies PROPERTIES TIMEOUT 1800 LABELS faults/simulation)
mcomp_long_under(address simulation transactions rounds)

# A simulation that finds nothing proves nothing: each mistake that can be built in must be found, most of them within a few hundred seeds. The seeds are
# the same in every build.
if(MCOMP_SANITIZE)
  return()
endif()
set(mistakes REFREEZE MAXR_VOLATILE CUT_AFTER_LEASE NO_DRAIN CUT_EARLY NO_PRESERVE NO_FINAL TRUST_EPOCH NO_REDO QUEUE_LOST NO_LEASE
  DEAF PATIENT CAPTURE_STAYS STUBBORN CUT_ANY_ROUND ROUND_REUSE)
set(mistakes_in_transactions UNILATERAL_ABORT PARTICIPANT_TIMEOUT FORGET NO_FORCED_ABORT ABORT_NOT_RECORDED NO_WAIT_ACKS NOSESSION_IS_ABORT
  NOSESSION_NO_ABORT ACK_IN_DOUBT ACK_COMMITTING VOTE_FROZEN LOCKS_LOST RELEASE_EARLY READ_UNLOCKED READ_THROUGH VOTE_BEFORE_RECORD RESOLVE_PARTIAL
  RETRY_NOT_RECORDED EXECUTE_UNRECORDED REDO_WITHOUT_LANE GENERATION_REUSED)
set(mistakes_with_copies START_UNCOUNTED LATE_WISH START_ANY_ROW HEARD_BEFORE HEARD_EMPTY HEARD_LATE PARTNER_BELIEVED OLD_ROLE START_ALONE LAST_COPY_GIVEN
  SILENCE_BY_CLOCK START_REFUSED KEEP_CONFIRMING FILL_STALE KEEP_ANSWERS WISH_EARLY OLD_COPY HOLD_LATE
  LEASE_IGNORED LEASE_FORGOTTEN LEASE_AFTER_START LEASE_FROM_ANSWER LEASE_UNCONFIRMED)

function(finds program)
  foreach(mistake ${ARGN})
    mcomp_add_test(simulation-finds-${mistake} ${program} --break ${mistake} --caught --seeds 60000)
    set_tests_properties(simulation-finds-${mistake} PROPERTIES TIMEOUT 1800 LABELS "faults/simulation;long")
  endforeach()
endfunction()
finds(sim_rounds ${mistakes})
finds(sim_txn ${mistakes_in_transactions})
finds(sim_copies ${mistakes_with_copies})
