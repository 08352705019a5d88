/* SPDX-License-Identifier: Apache-2.0 */
/** Queues of jobs: dictionaries whose keys are the numbers of jobs. All that dict.h says of functions and damaged bytes holds here, too.
 *
 *  A job has a time from which it can be taken. The job with the earliest time is next, if that has come. When a job is taken, its time becomes the end of the
 *  worker's lease. So one rule covers order, delays, retries and dead workers.
 *
 *  The version of an entry is the job's token, and its value begins with what is known of the job. Entries never expire. */
#ifndef CORE_STRUCTURES_JOBS_H
#define CORE_STRUCTURES_JOBS_H

#include "core/structures/dict.h"

#define JOBS_ATTEMPTS 5u           /* unless the queue was made with another number */
#define JOBS_ATTEMPTS_MAX 10000u
#define JOBS_LEASE_MS 30000u       /* unless the worker wants another one */
#define JOBS_LEASE_MS_MIN 1000u
#define JOBS_LEASE_MS_MAX 86400000u
#define JOBS_GRACE_US UINT64_C(15000000) /* after a start, workers have so long to extend their leases */
#define JOBS_KEY_BYTES 8u          /* the number, little-endian */

/** Stands in the region at JOBS_HEAD_AT. Whatever lets a job be taken earlier stores it, so that waiting requests need to look only there. */
#define JOBS_HEAD_AT DICT_HEAD_BYTES
struct jobs_head {
    uint64_t last;    /* number of the newest job; 0: there never was one */
    uint64_t time_us; /* the queue's clock does not go back behind this */
};

/** Numbers as in the protocol. */
enum job_phase { JOB_WAITING = 1, JOB_TAKEN, JOB_FAILED };

struct job {
    uint64_t number, token;
    uint32_t attempts;
    enum job_phase phase;
    uint64_t due_us;         /* when it can be taken. FAILED: 0 */
    struct dict_value value; /* borrowed from the block */
};

/** Numbers as in the protocol's Step. */
enum job_step_kind { JOB_PUT = 8, JOB_TAKE, JOB_KEEP, JOB_DONE, JOB_RETRY };

struct job_step {
    enum job_step_kind kind; /* 0: none */
    uint64_t number, token;  /* KEEP, DONE, RETRY: which job. PUT: `number` is of the new one, and up to `last` of the head; 0: the next */
    uint64_t after_ms;       /* PUT, RETRY: delay; TAKE, KEEP: lease. At most DICT_EXPIRE_MS_MAX */
    bool unused;             /* RETRY: this attempt does not count */
    struct dict_value value; /* PUT */
};

/** What a step looks at, all of which stands still. */
struct jobs_view {
    const struct dict *dict;
    const uint8_t *block;  /* PUT: of the number after head.last; KEEP, DONE, RETRY: of the job; TAKE: the one whose word is the earliest */
    struct jobs_head head;
    uint64_t due_us;       /* the block's word (dict_due_at) */
    uint64_t now_us;
    uint64_t started_us;   /* when the node began to serve the queue */
};

/** What is to be stored, all of it at the same instant. */
struct jobs_change {
    struct dict_change block;
    bool has_head;         /* store `head` */
    struct jobs_head head;
    uint64_t due_us;       /* to be stored as the block's word */
    struct job job;        /* out: PUT: its number; TAKE: the job */
    struct dict_long gone; /* out: DONE: the long value that the job had */
    uint8_t value[DICT_STORED_BYTES_MAX];
};

/** The queue's time. */
static inline uint64_t jobs_now_us(const struct jobs_head *head, uint64_t now_us)
{
    return now_us > head->time_us ? now_us : head->time_us;
}

/** The key of a job. */
void jobs_key(uint64_t number, uint8_t key[JOBS_KEY_BYTES]);

/** The job of an entry. False: it is damaged. */
MUST_CHECK bool jobs_of_entry(const struct dict_entry *entry, struct job *job);

/** When it can be taken. Leases from before the start hold until workers had time to extend them. */
uint64_t jobs_due_us(const struct job *job, uint64_t started_us);

/** Brings a job that was read from a block up to date. If the lease of its last attempt has ended, it has failed and has a new token, whether or not
 *  jobs_tidy() has stored that yet. Otherwise due_us becomes jobs_due_us(). */
void jobs_update_phase(struct job *job, const struct dict *dict, uint64_t now_us, uint64_t started_us);

struct job_counts {
    uint64_t waiting, delayed, taken, failed;
};

/** Adds the jobs of a block to *counts. Returns false if the block is damaged. */
MUST_CHECK bool jobs_count_block(const struct dict *dict, const uint8_t *block, uint64_t now_us, uint64_t started_us, struct job_counts *counts);

/** Work a step out. DICT_TIDY: only of TAKE; the block's word says too early a time. */
MUST_CHECK enum dict_says jobs_do(const struct jobs_view *view, const struct job_step *step, struct jobs_change *change);

/** Correct the block's word. A job that was taken as often as allowed, and whose lease has ended, has failed. */
MUST_CHECK enum dict_says jobs_tidy(const struct jobs_view *view, struct jobs_change *change);

#endif
