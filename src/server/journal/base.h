/* SPDX-License-Identifier: Apache-2.0 */
/** A background thread that records stripes of the segment for the journal, while clients continue to write. It records
 *  either a base, which is a checkpoint of the whole segment, or a gap, which has the changes that the journal missed
 *  when the server was killed. */
#ifndef SERVER_JOURNAL_BASE_H
#define SERVER_JOURNAL_BASE_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

struct feed;
struct journal_base;
struct segment;

enum journal_job {
    JOURNAL_JOB_NONE,
    JOURNAL_JOB_GAP, /* record only the stripes whose changes are missing from the journal */
    JOURNAL_JOB_BASE /* record every stripe that was ever written */
};

/** Starts the thread, which calls `recorded` after each job. The segment and the feed are borrowed.
 *  Errors: RESOURCE_EXHAUSTED; those of pthread_create(3). */
MUST_CHECK enum mcomp_status journal_base_start(struct journal_base **base, struct segment *segment, struct feed *feed,
                                                void (*recorded)(void *arg), void *arg, struct err *err);

/** Stops and frees the thread. Abandons an unfinished base, but completes a gap while changes are still recorded.
 *  Accepts NULL. */
void journal_base_stop(struct journal_base *base);

/** Makes the thread stop as in journal_base_stop(), without waiting. journal_base_has_stopped() returns true once it
 *  records nothing more. */
void journal_base_interrupt(struct journal_base *base);
bool journal_base_has_stopped(struct journal_base *base);

/** Starts a job that runs at full speed. Recording must be on, and the previous job must be complete. `first_stripe` is
 *  nonzero to resume an interrupted base. */
void journal_base_begin(struct journal_base *base, enum journal_job job, uint32_t first_stripe);

/** Like journal_base_begin(), for a base that only frees space. It is recorded in small slices with pauses, because the
 *  response to a client's change waits for all earlier records. Call journal_base_report_growth() while it runs. */
void journal_base_begin_paced(struct journal_base *base);

/** Ends the pacing of the current job. Any thread. */
void journal_base_expedite(struct journal_base *base);

/** Reports by how many bytes the journal has grown since the base began, including the padding of blocks. Any
 *  thread. */
void journal_base_report_growth(struct journal_base *base, uint64_t bytes);

/** Returns a stripe number such that the job's records for all lower stripes are before `position`. Any thread. */
uint32_t journal_base_progress(struct journal_base *base, uint64_t position);

/** Returns true if the job is complete, and then sets *end to the position after its last record. */
bool journal_base_is_recorded(struct journal_base *base, uint64_t *end);

/** Returns true if no job is running, and then sets *end to the position after the last one's records. */
bool journal_base_is_idle(struct journal_base *base, uint64_t *end);

/** Returns the job's progress in percent of the segment. Any thread. */
uint32_t journal_base_percent(const struct journal_base *base);

#endif
