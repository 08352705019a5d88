/* SPDX-License-Identifier: Apache-2.0 */
/** Steps on dictionaries and queues that a transaction has beside its items, or without any. A single step that is a call of its own: dict_operation.h. */
#ifndef CLIENT_TXN_TXN_STEPS_H
#define CLIENT_TXN_TXN_STEPS_H

#include "client/structures/dict_request.h"
#include "client/txn/txn.h"

/** One of them. */
struct txn_step {
    struct dict_home *home; /* borrowed */
    uint32_t hash;          /* of its key: dict_home_hash(); 0: it has none */
    struct wire_part part;  /* where it was when the transaction was committed last */
    uint32_t node;          /* of that */
    uint8_t *message;       /* owned: Step, with any part */
    size_t bytes;
    struct mcomp_value *sum; /* of an add; NULL: not wanted */
    uint64_t *number;        /* of a new job; the same */
};

struct txn_steps {
    uint32_t count, capacity, refused; /* refused: which, if there is a refusal */
    int refusal;                       /* Mcomp__V1__Refusal of the last commit */
    const char *why;                   /* the same for people */
    bool memory_short;                 /* it was committed, but there is no memory for a sum */
    struct txn_step *step;             /* owned */
};

/** Before it is sent: note where the dictionaries are by now. Errors: INVALID_ARGUMENT: it is to wait; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status txn_steps_place(struct mcomp_txn *txn, struct mcomp_error *error);

/** Are any of them on the node of this share? */
bool txn_steps_are_in(const struct txn_steps *steps, const struct txn_share *share);

/** A vote that is to be asked for. */
struct txn_vote {
    struct lane_id id;
    uint64_t request;
    uint32_t timeout_ms;
    uint32_t participant_count; /* 0: it is executed */
    const struct lane_participant *participants;
};

/** The frame of an Execute or Prepare with the steps and items of the share, in memory of its own. NULL: there is none. */
uint8_t *txn_steps_encode(const struct mcomp_txn *txn, struct txn_share *share, const struct txn_vote *vote, uint32_t *bytes);

/** Take the results of the share's steps. *answer becomes what the items have read. false: it makes no sense. */
bool txn_steps_take(struct mcomp_txn *txn, const struct txn_share *share, const struct wire_txn_result *result, struct wire_blob *answer);

/** The share's node has refused one. false: it makes no sense. */
bool txn_steps_refuse(struct txn_steps *steps, const struct txn_share *share, const struct wire_txn_result *result);

/** After a commit that was not done: has a dictionary to be found again, or made longer? */
bool txn_steps_are_stale(struct mcomp_txn *txn, enum mcomp_status status);

#endif
