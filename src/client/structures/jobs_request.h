/* SPDX-License-Identifier: Apache-2.0 */
/** Requests about queues of jobs, for src/client/structures: as those about dictionaries. */
#ifndef CLIENT_STRUCTURES_JOBS_REQUEST_H
#define CLIENT_STRUCTURES_JOBS_REQUEST_H

#include "client/structures/dict_request.h"
#include "mcomp_jobs.h"

enum jobs_step_kind { /* fields of message Step */
    JOBS_PUT = 8,
    JOBS_TAKE = 9,
    JOBS_KEEP = 10,
    JOBS_DONE = 11,
    JOBS_RETRY = 12
};

/** Where the results of a step go; NULL: they are not wanted. */
struct jobs_results {
    uint64_t *number;      /* PUT */
    struct mcomp_job *job; /* TAKE */
    bool *none;            /* TAKE: set if it was refused because there is no job */
};

/** What a kind does not have is 0. */
struct jobs_step {
    enum jobs_step_kind kind;
    struct wire_part part;   /* set here */
    struct wire_value value; /* PUT */
    uint64_t number, token;  /* KEEP, DONE, RETRY: which job */
    uint64_t delay_ms;       /* PUT, RETRY */
    uint32_t lease_ms;       /* TAKE, KEEP */
    bool unused;             /* RETRY */
    uint32_t wait_ms;        /* TAKE: at the node */
    struct jobs_results results;
};

/** Execute a step. timeout_ms includes the wait. Errors: as mcomp_jobs.h says of calls on a queue; after ABORTED, dict_home_is_stale() tells whether
 *  the queue of jobs has to be opened again. */
MUST_CHECK enum mcomp_status jobs_now(struct mcomp *grid, struct dict_home *home, struct jobs_step *step, uint32_t timeout_ms, struct mcomp_error *error);
/** Two steps that are sent together, and wait for each other's answers; neither depends on the other. status and error are those of each. */
void jobs_both_now(struct mcomp *grid, struct dict_home *home, struct jobs_step step[2], uint32_t timeout_ms, enum mcomp_status status[2],
                   struct mcomp_error error[2]);
MUST_CHECK enum mcomp_status jobs_later(struct mcomp_queue *queue, struct dict_home *home, struct jobs_step *step, uint32_t timeout_ms,
                                        mcomp_callback callback, void *arg, struct mcomp_error *error);

/** The message of a step, for a transaction. Owns: the caller frees it. NULL: no memory. */
uint8_t *jobs_pack_step(const struct jobs_step *step, size_t *bytes);

/** As dict_add_to(). */
MUST_CHECK enum mcomp_status jobs_add_to(struct mcomp_txn *txn, struct dict_home *home, const struct jobs_step *step, struct mcomp_error *error);

struct jobs_page {
    uint64_t next; /* where the next page begins; 0: this was the last */
    size_t count;
    struct mcomp_job jobs[]; /* what they point to is behind them */
};

/** As dict_read_page(). */
MUST_CHECK enum mcomp_status jobs_read_page(struct mcomp *grid, const struct wire_part *part, uint64_t from, struct jobs_page **page, uint32_t timeout_ms,
                                            struct mcomp_error *error);

#endif
