/* SPDX-License-Identifier: Apache-2.0 */
/** Queues of jobs in the segment: carries out what src/core/structures/jobs.h works out. Knows no message. */
#ifndef SERVER_STRUCTURES_JOB_QUEUE_H
#define SERVER_STRUCTURES_JOB_QUEUE_H

#include "core/structures/jobs.h"
#include "server/structures/dictionary.h"

/** When the next job can be taken, for requests that wait for one. */
struct job_queue_news {
    uint64_t seen;   /* segment_page_writes() at job_queue_place(), before anything was looked at: jobs that came later change it */
    uint64_t due_us; /* of the jobs that were there, by the queue's clock; 0: there is none */
    uint64_t now_us; /* by that clock */
};

/** A transaction that consists of one step on a queue. */
struct job_queue_txn {
    struct dictionary_txn txn; /* first; without step and encode() */
    struct job_step step;
    /** As in struct dictionary_txn. job: PUT: its number; TAKE: the whole; else nothing. */
    void (*encode)(const struct job_queue_txn *txn, const struct job *job);
    bool waits;                /* TAKE: if there is no job, do nothing, return UNDONE, and set has_to_wait */
    bool has_to_wait;          /* out */
    struct job_queue_news news; /* out, of TAKE that was done or has to wait */
};
MUST_CHECK enum segment_outcome job_queue_do(const struct executor *with, struct job_queue_txn *txn, struct err *err);

/** Where something is stored whenever a job can be taken earlier than before: an offset in the segment. */
static inline uint64_t job_queue_place(const struct dictionary *at)
{
    return at->offset + JOBS_HEAD_AT;
}

/** Returns when this server began to serve queues, by the clock that `time` was read from. For jobs_due_us(). Any thread. */
uint64_t job_queue_started_us(const struct node *node, const struct structure_time *time);

#endif
