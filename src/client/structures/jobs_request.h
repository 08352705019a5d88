/* SPDX-License-Identifier: Apache-2.0 */
/** Sends job queue requests; the counterpart of dict_request.h. */
#ifndef CLIENT_STRUCTURES_JOBS_REQUEST_H
#define CLIENT_STRUCTURES_JOBS_REQUEST_H

#include "client/structures/dict_request.h"
#include "mcomp.pb-c.h"
#include "mcomp_jobs.h"

enum jobs_step_kind { /* field numbers in message Step */
                      JOBS_PUT = 8,
                      JOBS_TAKE = 9,
                      JOBS_KEEP = 10,
                      JOBS_DONE = 11,
                      JOBS_RETRY = 12,
                      JOBS_PUT_UNIQUE = 18,
                      JOBS_CANCEL = 19,
                      JOBS_CLEAR = 20 /* `number` is the cursor */
};

/** Where to store the results of a step. Each pointer may be NULL. */
struct jobs_results {
    uint64_t *number;      /* receives the number of the job that a PUT created */
    struct mcomp_job *job; /* receives the job that a TAKE returned */
    int *added;            /* PUT_UNIQUE: receives whether the key was free */
    uint64_t *next_ms;     /* PUT_UNIQUE: receives the time until the next period */
    bool *none;            /* TAKE: set if no job was available */
    bool *is_taken;        /* CANCEL: set if a worker has the job */
};

/** An operation on a job queue. Fields that do not apply to its kind are 0. */
struct jobs_step {
    enum jobs_step_kind kind;
    struct wire_part part;   /* set when the step is sent */
    uint64_t queue_id;       /* if not 0, the step is refused as stale unless the queue has this part id */
    struct wire_value value; /* PUT, PUT_UNIQUE */
    uint64_t number, token;  /* KEEP, DONE, RETRY: identify the job. CANCEL uses the number, unless it has a key */
    struct mcomp_key key;    /* PUT_UNIQUE, CANCEL */
    uint64_t delay_ms;       /* PUT, PUT_UNIQUE, RETRY */
    uint64_t period_ms;      /* PUT_UNIQUE */
    struct mcomp_key reason; /* RETRY: error text of any length and encoding */
    uint32_t lease_ms;       /* TAKE, KEEP */
    bool refund_attempt;     /* RETRY: do not count this attempt */
    uint32_t wait_ms;        /* TAKE: how long the node waits for a job */
    struct jobs_results results;
};

/** Executes a step and waits for it. `timeout_ms` must include the step's wait.
 *  Errors: those of the queue calls in mcomp_jobs.h. After ABORTED, location_is_stale() tells whether the job queue
 *  must be looked up again. */
MUST_CHECK enum mcomp_status jobs_execute_sync(struct mcomp *grid, struct structure_location *location,
                                               struct jobs_step *step, uint32_t timeout_ms, struct mcomp_error *error);

struct jobs_outcome {
    enum mcomp_status status;
    struct mcomp_error error; /* unless the status is OK */
    bool done;
};

/** Sends independent steps together, and waits for all of them. */
void jobs_execute_all(struct mcomp *grid, struct structure_location *location, struct jobs_step *steps,
                      struct jobs_outcome *outcomes, size_t count, uint32_t timeout_ms);

MUST_CHECK enum mcomp_status jobs_execute_async(struct mcomp_queue *queue, struct structure_location *location,
                                                struct jobs_step *step, uint32_t timeout_ms, mcomp_callback callback,
                                                void *arg, struct mcomp_error *error);

/** Encodes a step for use in a transaction. The caller frees the result. Returns NULL if out of memory. */
uint8_t *jobs_pack_step(const struct jobs_step *step, size_t *bytes);

/** Adds a job queue step to a transaction, like dict_add_to_txn(). */
MUST_CHECK enum mcomp_status jobs_add_to_txn(struct mcomp_txn *txn, struct structure_location *location,
                                             const struct jobs_step *step, struct mcomp_error *error);

/** Returns true if the call queue has repeatedly failed to connect to the node of this job queue. */
bool jobs_node_is_unreachable(const struct mcomp_queue *queue, const struct wire_part *part);

/** Copies all fields of a job except its value. */
void jobs_copy_fields(struct mcomp_job *to, const Mcomp__V1__Job *job);

#endif
