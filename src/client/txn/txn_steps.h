/* SPDX-License-Identifier: Apache-2.0 */
/** Steps on dictionaries, job queues and event logs within a transaction, with or without ordinary items. For a
 *  standalone step, see dict_operation.h. */
#ifndef CLIENT_TXN_TXN_STEPS_H
#define CLIENT_TXN_TXN_STEPS_H

#include "client/structures/dict_request.h"
#include "client/txn/txn.h"
#include "net/wire/arena.h"

#define TXN_STEPS_MAX 100u

/** One step of a transaction. */
struct txn_step {
    struct structure_location *location; /* borrowed */
    uint32_t hash;                       /* location_hash_key() of its key, or 0 if it has none */
    struct wire_part part;               /* location used in the last commit */
    /* if not 0, the id that the part must have. For asynchronous commits only: a blocking one would look for it
     * forever */
    uint64_t part_id;
    uint32_t node;    /* node of that part */
    uint8_t *message; /* owned; encoded Step, whose `part` is replaced when it is sent */
    size_t bytes;
    struct mcomp_value *sum;         /* receives the result of an add; may be NULL */
    uint64_t *number;                /* receives the number of a new job or log entry; may be NULL */
    struct wire_dict_result *result; /* receives `found`, `stored_version`, `number` and the sum; may be NULL */
    int *added;                      /* receives whether a job with a key was added; may be NULL */
    bool has_version;                /* its condition is a version */
};

/** A commit on a queue that follows structures (refresher.h). */
struct queued_commit {
    struct mcomp_queue *queue;
    mcomp_callback callback;
    void *arg;
    uint64_t deadline_ns;
    uint32_t next_step; /* the locations of earlier steps have been refreshed */
    bool has_default_timeout;
};

struct txn_steps {
    struct queued_commit queued;
    uint32_t count, capacity, refused; /* `refused` is the index of the refused step, if any */
    int refusal;                       /* Mcomp__V1__Refusal of the last commit */
    const char *refusal_text;          /* human-readable form of `refusal` */
    bool out_of_memory;                /* committed, but there was no memory to return a sum */
    struct txn_step *step;             /* owned */
};

/** Assigns each step to the current location of its structure, before sending. Errors: INVALID_ARGUMENT if the
 *  transaction is set to wait, or is too large; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status txn_steps_locate(struct mcomp_txn *txn, struct mcomp_error *error);

/** Returns true if any step is on the node of `share`, which is one node's part of the transaction. */
bool txn_steps_in_share(const struct txn_steps *steps, const struct txn_share *share);

/** Adds the steps on the share's node to a request that has the share's items, and removes the items that only mark
 * their regions. Returns false if out of memory. */
bool txn_steps_add_to_request(struct txn_steps *steps, const struct txn_share *share, struct wire_txn *request,
                              struct arena *arena);

/** Stores the results of one node's steps, and sets *answer to the data that its items read. Returns false if the
 *  response is malformed. */
bool txn_steps_handle_result(struct mcomp_txn *txn, const struct txn_share *share, const struct wire_txn_result *result,
                             struct wire_blob *answer);

/** Records that the share's node refused a step. Returns false if the response is malformed. */
bool txn_steps_handle_refusal(struct txn_steps *steps, const struct txn_share *share,
                              const struct wire_txn_result *result);

/** Call after a failed commit. Returns true, and marks the structures as stale, if one of them must be looked up again
 *  or grown. */
bool txn_steps_are_stale(struct mcomp_txn *txn, enum mcomp_status status);

#endif
