/* SPDX-License-Identifier: Apache-2.0 */
/** Connects takes, JobWait and JobSelect to the wait list. */
#ifndef SERVER_REQUEST_JOB_WAIT_H
#define SERVER_REQUEST_JOB_WAIT_H

#include "server/request/request.h"
#include "server/structures/dict_message.h"

/** Returns true if the request was woken from the FIFO of those that wait for a job. */
static inline bool job_wait_was_woken(const struct reply *reply)
{
    return reply->grow && reply->retained->waiter.fifo; /* reply->retained is valid only if reply->grow is set. */
}

/** Describes the queue's state for the FIFO at `location`. Keeps wait->until_ns. */
void job_wait_set_condition(struct wait_condition *wait, uint64_t location, const struct job_wakeup *wakeup);

/** Follows up on a take that was executed with `outcome`, and returns the final outcome. May change txn->result and
 *  txn->must_wait, and sets reply->wait if the wait list needs it. Errors: as job_queue_peek(). */
MUST_CHECK enum segment_outcome job_wait_after_take(const struct executor *executor, struct step_txn *txn,
                                                    enum segment_outcome outcome, struct reply *reply, struct err *err);

#endif
