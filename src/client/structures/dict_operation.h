/* SPDX-License-Identifier: Apache-2.0 */
/** A get, or a step that is a transaction of its own, while it is under way. */
#ifndef CLIENT_STRUCTURES_DICT_OPERATION_H
#define CLIENT_STRUCTURES_DICT_OPERATION_H

#include "client/structures/jobs_request.h"
#include "client/txn/txn.h"
#include "mcomp.pb-c.h"

struct piece;
struct submission;

struct dict_request {
    struct mcomp_txn txn; /* of a step */
    struct dict_home *home;
    struct wire_part part;
    struct dict_wish wish;
    bool found;
    bool memory_short;       /* it was answered, but there is no memory for the value */
    bool is_job;             /* a step on a queue of jobs, which has these instead of wish */
    struct jobs_results jobs;
    int refusal;             /* Mcomp__V1__Refusal; 0: the step was not refused */
    mcomp_callback callback; /* NULL: the caller waits */
    void *arg;
    size_t bytes;
    uint8_t message[]; /* Step or DictGet */
};

/** Encode an Execute with the step: as operation.encode. */
uint8_t *dict_encode_step(uint8_t *out, struct piece *piece, uint32_t timeout_ms, const struct lane_id *lane, const struct dict_request *request);

/** Take the StepResult of a committed step, or why it was refused. false: it makes no sense. */
bool dict_take_step(struct dict_request *request, const struct wire_txn_result *result, bool committed);
/** The same for the StepResult of a job. */
bool jobs_take_step(struct dict_request *request, const uint8_t *message, size_t bytes);

/** Send a request, wait for its end, and free it; or call back then. A step is sent as txn_init_step() has prepared it. */
MUST_CHECK enum mcomp_status dict_send_now(struct mcomp *grid, struct dict_request *request, struct submission *wanted, uint32_t timeout_ms,
                                           struct mcomp_error *error);
MUST_CHECK enum mcomp_status dict_send_later(struct mcomp_queue *queue, struct dict_request *request, struct submission *wanted, uint32_t timeout_ms,
                                             mcomp_callback callback, void *arg, struct mcomp_error *error);

/* ---- values ---- */

/** Copy it to the caller's, which keeps its memory. false: there is too little. */
bool dict_keep_value(const struct wire_value *from, struct mcomp_value *to);

/** The value of a message, which it borrows from there. NULL: of type NONE. */
struct wire_value dict_value_of(const Mcomp__V1__Value *value);

/** Make *to a value whose bytes are at *at, where there is room for them and a NUL. Sets *at to their end. */
void dict_put_value(struct mcomp_value *to, const struct wire_value *value, char **at);

/** For requests of generated code. */
Mcomp__V1__Part dict_part_message(const struct wire_part *part);

#endif
