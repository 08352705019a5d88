/* SPDX-License-Identifier: Apache-2.0 */
/** Copies the journal's durable position to the node's state file, so that the next server can recognise an outdated
 *  copy of the journal. Also scrubs the journal up to that position continuously, and reports damage to the writer.
 *  And it looks for the file that asks for a downgrade.
 *
 *  This runs on its own thread, because clients wait for the journal's thread, and the state file may be on a slower
 *  disk. */
#ifndef SERVER_JOURNAL_PROGRESS_H
#define SERVER_JOURNAL_PROGRESS_H

#include "server/journal/writer.h"
#include "server/recovery/node_state.h"

struct journal_progress;

/** Starts the thread. `writer`, `config` and `state` must outlive it. Errors: RESOURCE_EXHAUSTED; those of
 *  pthread_create(3). */
MUST_CHECK enum mcomp_status journal_progress_start(struct journal_progress **progress, struct journal_writer *writer,
                                                    const struct config *config, uint32_t node,
                                                    struct persistent_state *state, struct err *err);

/** Records the final position, stops the thread and frees `progress`. NULL is allowed. */
void journal_progress_stop(struct journal_progress *progress);

#endif
