/* SPDX-License-Identifier: Apache-2.0 */
/** The request JobSelect, which finds the first of many job queues that has a job. */
#include <stdlib.h>

#include "base/clock.h"
#include "base/time_units.h"
#include "server/migration/shared.h"
#include "server/request/job_wait.h"

#define INLINE_QUEUES_MAX 32u /* An I/O thread examines at most this many queues. */
/* How long a worker counts as a waiter of its queues after a request, since it may be running a job. */
#define WORKER_ABSENCE_NS NS_PER_HOUR

enum mcomp_status check_job_select(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__JobSelect *select = request->full->job_select;
    if (select->n_parts == 0 || select->n_parts > WIRE_SELECT_PARTS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the request names %zu queues: use 1 to %u", select->n_parts,
                       WIRE_SELECT_PARTS_MAX);
    enum mcomp_status code = job_wait_check_time(select->wait_ms, err);
    for (size_t i = 0; i < select->n_parts && code == MCOMP_OK; i++)
        code = dict_check_part(node, select->parts[i], err);
    return code;
}

/** Fills in the result, and describes the state of the queues in reply->wait. Returns DONE unless the request must be
 *  run again. */
static enum execute_result examine_queues(const struct executor *executor, const Mcomp__V1__JobSelect *select,
                                          struct reply *reply, Mcomp__V1__JobSelectResult *result)
{
    struct job_wait all = {.location = WAIT_QUEUE_SET};
    for (uint32_t i = 0; i < select->n_parts && !result->more; i++) {
        const struct structure_ref queue = job_queue_from_part(executor->node, select->parts[i]);
        struct wait_condition one;
        struct job_wakeup wakeup;
        struct err ignored;
        if (dict_reader_must_wait(executor->node, &queue, reply))
            return EXECUTED_WAIT;
        enum segment_outcome outcome = job_queue_peek(executor, &queue, &wakeup, &ignored);
        if (outcome == SEGMENT_BUSY)
            return EXECUTED_WORKER;
        /* A queue that has moved, is locked or is damaged must not hold up the others. Its take deals with that. */
        if (outcome != SEGMENT_DONE || job_wakeup_is_due(&wakeup)) {
            result->more = result->ready || wakeup.ready_jobs > 1;
            result->index = result->ready ? result->index : i;
            result->ready = all.is_offer = true;
        }
        job_wait_set_condition(&one, 0, &wakeup);
        all.page_writes += one.job.page_writes;
        if (one.job.due_ns && (!all.due_ns || one.job.due_ns < all.due_ns))
            all.due_ns = one.job.due_ns;
    }
    reply->wait.kind = WAIT_JOB;
    reply->wait.job = all;
    return EXECUTED_DONE;
}

/** Returns NULL if out of memory. */
static struct queue_set *create_queue_set(const struct node *node, const Mcomp__V1__JobSelect *select)
{
    struct queue_set *set = malloc(queue_set_bytes(select->n_parts));
    if (!set)
        return NULL;
    set->count = select->n_parts;
    for (size_t i = 0; i < set->count; i++) {
        const struct structure_ref queue = job_queue_from_part(node, select->parts[i]);
        set->location[i] = job_queue_header_offset(&queue);
    }
    return set;
}

enum execute_result run_job_select(const struct executor *executor, const struct wire_request *request,
                                   struct reply *reply)
{
    const struct node *node = executor->node;
    const Mcomp__V1__JobSelect *select = request->full->job_select;
    Mcomp__V1__JobSelectResult result = MCOMP__V1__JOB_SELECT_RESULT__INIT;
    if (!reply->grow && (select->wait_ms || select->n_parts > INLINE_QUEUES_MAX))
        return EXECUTED_WORKER;
    uint64_t now_ns = clock_mono_ns(), wait_ns = select->wait_ms * NS_PER_MS;
    if (!reply->wait.until_ns)
        reply->wait.until_ns = now_ns + wait_ns;
    for (size_t i = 0; i < select->n_parts; i++)
        migration_report_wait(node->migration, select->parts[i], now_ns + WORKER_ABSENCE_NS, 0, true);
    enum execute_result executed = examine_queues(executor, select, reply, &result);
    if (executed != EXECUTED_DONE)
        return executed;
    if (now_ns < reply->wait.until_ns && !result.ready) {
        struct waiter *waiter = &reply->retained->waiter;
        if (!waiter->queues)
            waiter->queues = create_queue_set(node, select);
        return waiter->queues ? EXECUTED_WAIT : reply_fail_memory(node, request, reply);
    }
    if (now_ns < reply->wait.until_ns) /* The wait list overwrites until_ns when it ends a wait early. */
        result.waited_us = (now_ns + wait_ns - reply->wait.until_ns) / NS_PER_US;
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_JOB_SELECT, &result);
}
