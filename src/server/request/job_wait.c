/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/job_wait.h"

#include "base/clock.h"
#include "base/time_units.h"

void job_wait_set_condition(struct wait_condition *wait, uint64_t location, const struct job_wakeup *wakeup)
{
    uint64_t delay_us = wakeup->due_us > wakeup->now_us ? wakeup->due_us - wakeup->now_us : 0;
    wait->kind = WAIT_JOB;
    wait->job = (struct job_wait){.location = location,
                                  .page_writes = wakeup->page_writes,
                                  .due_ns = wakeup->due_us == 0 ? 0 : clock_mono_ns() + delay_us * NS_PER_US};
}

/** Handles a take whose session has ended. Its client is told so only if a job is ready, so that idle workers do not
 *  open new sessions. A take that has waited ends with NO_JOB even then: after that, clients ask again with the rest of
 *  their time, whereas after NO_SESSION they would wait for all of it again. */
static enum segment_outcome take_without_session(const struct executor *executor, struct step_txn *txn,
                                                 struct reply *reply, struct err *err)
{
    enum segment_outcome outcome = job_queue_peek(executor, &txn->steps->structure, &txn->wakeup, err);
    if (outcome != SEGMENT_DONE)
        return outcome;
    bool has_job = job_wakeup_is_due(&txn->wakeup);
    job_wait_set_condition(&reply->wait, job_queue_header_offset(&txn->steps->structure), &txn->wakeup);
    reply->wait.job.is_offer = has_job;
    txn->must_wait = txn->may_wait && !has_job;
    if (!has_job || job_wait_was_woken(reply))
        txn->result.answer = (struct txn_answer){
            .says = TXN_ABORTED, .reason = LANE_COMPARE, .failed_compare = STEP_REFUSAL | DICT_NO_JOB};
    return SEGMENT_DONE;
}

enum segment_outcome job_wait_after_take(const struct executor *executor, struct step_txn *txn,
                                         enum segment_outcome outcome, struct reply *reply, struct err *err)
{
    uint64_t location = job_queue_header_offset(&txn->steps->structure);
    bool is_fresh = outcome == SEGMENT_DONE && txn->result.fresh;
    if (outcome == SEGMENT_DONE && txn->result.answer.says == TXN_NO_SESSION)
        return take_without_session(executor, txn, reply, err);
    if (is_fresh && txn->result.answer.says == TXN_COMMITTED)
        waiting_notify_take(executor->node->waiting, location);
    if (txn->must_wait || (is_fresh && job_wait_was_woken(reply)))
        job_wait_set_condition(&reply->wait, location, &txn->wakeup);
    if (txn->must_wait && txn->id)
        txn_sessions_mark_waiting(executor->node->sessions, txn->id->session);
    return outcome;
}
