/* SPDX-License-Identifier: Apache-2.0 */
/** Sends job queue requests; the counterpart of dict_request.h. */
#ifndef CLIENT_STRUCTURES_JOBS_REQUEST_H
#define CLIENT_STRUCTURES_JOBS_REQUEST_H

#include "client/structures/dict_request.h"
#include "mcomp_jobs.h"

enum jobs_step_kind { /* field numbers in message Step */
    JOBS_PUT = 8,
    JOBS_TAKE = 9,
    JOBS_KEEP = 10,
    JOBS_DONE = 11,
    JOBS_RETRY = 12
};

/** Where to store the results of a step. Each pointer may be NULL. */
struct jobs_results {
    uint64_t *number;      /* receives the number of the job that a PUT created */
    struct mcomp_job *job; /* receives the job that a TAKE returned */
    bool *none;            /* TAKE: set if no job was available */
};

/** An operation on a job queue. Fields that do not apply to its kind are 0. */
struct jobs_step {
    enum jobs_step_kind kind;
    struct wire_part part;   /* set when the step is sent */
    struct wire_value value; /* PUT */
    uint64_t number, token;  /* KEEP, DONE, RETRY: identify the job */
    uint64_t delay_ms;       /* PUT, RETRY */
    uint32_t lease_ms;       /* TAKE, KEEP */
    bool refund_attempt;     /* RETRY: do not count this attempt */
    uint32_t wait_ms;        /* TAKE: how long the node waits for a job */
    struct jobs_results results;
};

/** Executes a step and waits for it. `timeout_ms` must include the step's wait.
 *  Errors: those of the queue calls in mcomp_jobs.h. After ABORTED, location_is_stale() tells whether the job queue must be looked up
 *  again. */
MUST_CHECK enum mcomp_status jobs_execute_sync(struct mcomp *grid, struct structure_location *location, struct jobs_step *step, uint32_t timeout_ms,
                                               struct mcomp_error *error);
/** Sends two independent steps together, and waits for both. Each gets its own status and error. */
void jobs_execute_pair(struct mcomp *grid, struct structure_location *location, struct jobs_step step[2], uint32_t timeout_ms, enum mcomp_status status[2],
                   struct mcomp_error error[2]);
MUST_CHECK enum mcomp_status jobs_execute_async(struct mcomp_queue *queue, struct structure_location *location, struct jobs_step *step, uint32_t timeout_ms,
                                        mcomp_callback callback, void *arg, struct mcomp_error *error);

/** Encodes a step for use in a transaction. The caller frees the result. Returns NULL if out of memory. */
uint8_t *jobs_pack_step(const struct jobs_step *step, size_t *bytes);

/** Adds a job queue step to a transaction, like dict_add_to_txn(). */
MUST_CHECK enum mcomp_status jobs_add_to_txn(struct mcomp_txn *txn, struct structure_location *location, const struct jobs_step *step,
                                             struct mcomp_error *error);

struct jobs_page {
    uint64_t next;           /* cursor for the next page, or 0 if this is the last */
    size_t count;
    struct mcomp_job jobs[]; /* their values follow the array, in the same allocation */
};

/** Reads one page of a job queue scan, like dict_read_page(). */
MUST_CHECK enum mcomp_status jobs_read_page(struct mcomp *grid, const struct wire_part *part, uint64_t from, struct jobs_page **page, uint32_t timeout_ms,
                                            struct mcomp_error *error);

#endif
