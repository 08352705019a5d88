/* SPDX-License-Identifier: Apache-2.0 */
/** A thread that records what a node's journal needs beside the changes: the contents of the whole segment, from which a replay can begin, or what the journal
 *  lacks after the server was killed. Clients go on meanwhile. */
#ifndef SERVER_JOURNAL_BASE_H
#define SERVER_JOURNAL_BASE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

struct journal_base;
struct segment;

enum journal_job {
    JOURNAL_JOB_NONE,
    JOURNAL_JOB_GAP, /* what the journal lacks */
    JOURNAL_JOB_BASE /* all that was ever written */
};

/** The segment is borrowed. recorded: the job is done; on the thread. Errors: RESOURCE_EXHAUSTED, those of pthread_create(3). */
MUST_CHECK enum mcomp_status journal_base_start(struct journal_base **base, struct segment *segment, void (*recorded)(void *arg), void *arg, struct err *err);

/** Ends a new base; a gap is filled first, unless changes are not recorded any more. NULL is allowed. */
void journal_base_stop(struct journal_base *base);

/** Changes are being recorded, and the last job is done. */
void journal_base_begin(struct journal_base *base, enum journal_job job);

/** Is the job done? Then *end is the position behind its last record. */
bool journal_base_is_recorded(struct journal_base *base, uint64_t *end);

/** How much of the segment it has looked at, in percent. Any thread. */
uint32_t journal_base_percent(const struct journal_base *base);

#endif
