/* SPDX-License-Identifier: Apache-2.0 */
/** What a server process does about lost memory, whether it serves its node or keeps a copy: it has the note in the state folder, and the thread that looks for
 *  snapshots and restores them. */
#ifndef SERVER_RECOVERY_LOST_MEMORY_H
#define SERVER_RECOVERY_LOST_MEMORY_H

#include "mcomp.pb-c.h"
#include "server/journal/common_mark.h"
#include "server/recovery/node_state.h"
#include "server/recovery/recovery.h"

/** Owner: main() or failover_run(). */
struct lost_memory {
    const struct config *config; /* borrowed */
    uint32_t node;
    struct state_note note;
    struct journal_recovery journal;
    struct recovery *recovery; /* owned */
    _Atomic uint64_t returned_ns; /* when the node got bytes of a snapshot in place of lost ones, since 1970; 0: it did not in this process */
    _Atomic uint64_t returned_moment_ns; /* with returned_ns: they came from the journals, and are of this moment; 0: they are those of a snapshot */
};

/** listen_at is borrowed, like config. Errors: as recovery_start(). */
MUST_CHECK enum mcomp_status lost_memory_open(struct lost_memory *lost, const struct config *config, uint32_t node, bool second,
                                              const struct config_endpoint *listen_at, struct err *err);
/** End the thread: before the server that it talks to. The process may go on asking about lost memory. */
void lost_memory_stop(struct lost_memory *lost);
/** After lost_memory_stop(). */
void lost_memory_close(struct lost_memory *lost);

/** Room for the texts of a RecoverResult. */
struct lost_memory_texts {
    struct recovery_work work;
    struct recovery_found found;
    char state_problem[ERR_TEXT_BYTES], saved_problem[ERR_TEXT_BYTES];
    Mcomp__V1__JournalMark marks[JOURNAL_MARKED], *mark[JOURNAL_MARKED];
};

/** Answer to Recover, but for what only a server knows that serves the node. Blocks like recovery_find(). Errors: as recovery_order(). */
MUST_CHECK enum mcomp_status lost_memory_answer(struct lost_memory *lost, const Mcomp__V1__Recover *question, Mcomp__V1__RecoverResult *result,
                                                struct lost_memory_texts *texts, struct err *err);

#endif
