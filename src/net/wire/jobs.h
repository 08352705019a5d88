/* SPDX-License-Identifier: Apache-2.0 */
/** Client-side codec for steps on job queues and their results. It is defined in dict.c, whose encoders and decoders it
 *  shares. */
#ifndef NET_WIRE_JOBS_H
#define NET_WIRE_JOBS_H

#include "net/wire/dict.h"

enum wire_job_step_kind { /* field numbers in message Step */
                          WIRE_JOB_PUT = 8,
                          WIRE_JOB_TAKE = 9,
                          WIRE_JOB_KEEP = 10,
                          WIRE_JOB_DONE = 11,
                          WIRE_JOB_RETRY = 12,
                          WIRE_JOB_PUT_UNIQUE = 18,
                          WIRE_JOB_CANCEL = 19,
                          WIRE_JOB_CLEAR = 20 /* `number` is the cursor */
};

/** An operation on a job queue. Fields that do not apply to its kind are 0. */
struct wire_job_step {
    enum wire_job_step_kind kind;
    struct wire_value value; /* PUT, PUT_UNIQUE */
    uint64_t number, token;  /* KEEP, DONE, RETRY. CANCEL uses the number, unless it has a key */
    const uint8_t *text;     /* borrowed; the key of PUT_UNIQUE or CANCEL, or the error text of RETRY */
    size_t text_bytes;
    uint64_t delay_ms;   /* PUT, PUT_UNIQUE, RETRY */
    uint64_t period_ms;  /* PUT_UNIQUE */
    uint32_t lease_ms;   /* TAKE, KEEP */
    bool refund_attempt; /* RETRY */
};

/** wire_job_step_put() encodes a Step, without a length prefix, and returns its end. `out` needs
 *  wire_job_step_max_bytes() bytes of space. */
size_t wire_job_step_max_bytes(const struct wire_job_step *step);
uint8_t *wire_job_step_put(uint8_t *out, const struct wire_part *part, const struct wire_job_step *step);

/** The fields of a Job that a take returns. */
struct wire_job {
    uint64_t number, token, due_ms;
    uint32_t attempts;
    uint32_t phase; /* a JobPhase */
    bool has_value;
    struct wire_value value;
};

/** A decoded StepResult of a step on a job queue. Points into the message. */
struct wire_job_result {
    bool found;
    uint64_t number, next_period_ms;
    size_t job_count;
    struct wire_job job; /* the first job */
};

/** Returns false if the message is malformed. */
bool wire_decode_job_result(const uint8_t *message, size_t bytes, struct wire_job_result *result);

#endif
