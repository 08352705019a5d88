/* SPDX-License-Identifier: Apache-2.0 */
/** A minitransaction as its caller builds it: each item goes at once to the nodes that it lies on, in the form in which it will be sent. */
#ifndef CLIENT_TXN_TXN_H
#define CLIENT_TXN_TXN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "client/handle.h"
#include "mcomp_txn.h"
#include "net/wire/txn.h"

#define TXN_SHARES_INLINE 2u    /* nodes whose shares need no memory of their own */
#define TXN_ITEMS_INLINE 4u     /* the same of the items of one node */

/** What goes to one node. Of a READ, data is the place for what is read, in the caller's memory. `tag` is the number among the call's items of that kind:
 *  parts of one item on several nodes have the same. */
struct txn_share {
    uint64_t base;   /* grid address of the node's first byte */
    uint32_t node;
    uint32_t item_count, item_capacity;
    uint32_t changes; /* items that write or add */
    uint64_t bytes;  /* of all items */
    uint64_t step_bytes; /* of its steps; valid after txn_steps_locate() if the transaction has steps */
    uint64_t answer_bytes; /* of the reads and adds */
    struct txn_item *more; /* owned; NULL: they are the ones below */
    bool voted;      /* the node has said that all compares hold; of this attempt */
    struct txn_item few[TXN_ITEMS_INLINE];
};

/** What became of a compare, by its number. */
struct txn_verdict {
    enum mcomp_txn_compare_result result;
    uint32_t parts, parts_held; /* on how many nodes; of these, where it held */
    bool known; /* found is set */
    _Alignas(8) uint8_t found[TXN_FOUND_BYTES_MAX];
};

struct mcomp_txn {
    struct mcomp *grid;
    struct txn_share *shares; /* by node, ascending; owned, unless they are the ones below */
    uint32_t share_count, share_capacity;
    uint32_t count[TXN_ITEM_KINDS]; /* items as the calls gave them */
    uint32_t attempts;               /* at most; 0: without bound */
    uint32_t wait_ms;                /* at the node, until the compares succeed */
    const struct region_epoch *epochs; /* by node; NULL: it is for no region (region_io.h) */
    const struct region_txn_context *region; /* items get offsets into this one; NULL: addresses (region_io.h) */
    uint64_t region_bytes;             /* up to the last byte there that an item has */
    struct dict_request *step; /* what it consists of, instead of items; NULL: of items (dict_operation.h) */
    struct txn_steps *steps;   /* owned; beside items; NULL: there are none (txn_steps.h) */
    struct Mcomp__V1__RowUpdate *update; /* borrowed; if not NULL, it is sent as an Update, and the only item just selects the node */
    bool under_way;
    bool judged; /* verdicts are those of the last attempt. Else all compares held, if it was committed, and nothing is known, if not */
    uint32_t verdict_capacity, before_capacity;
    struct txn_verdict *verdicts; /* owned; room for one of each compare */
    uint64_t **befores;           /* owned; of each add the caller's place for the value before, or NULL */
    struct mcomp_txn_result result;
    struct txn_share few[TXN_SHARES_INLINE];
};

static inline struct txn_item *share_items(struct txn_share *share)
{
    return share->more ? share->more : share->few;
}

/** Returns a hash of the set of nodes that the transaction uses. */
static inline uint64_t txn_hash_nodes(const struct mcomp_txn *txn)
{
    uint64_t hash = 0;
    for (uint32_t i = 0; i < txn->share_count; i++)
        hash = hash * (GRID_NODES_MAX + 1) + txn->shares[i].node + 1;
    return hash;
}

/** An empty transaction in memory of the caller, to be given back with txn_clear(). */
void txn_init(struct mcomp_txn *txn, struct mcomp *grid);
void txn_clear(struct mcomp_txn *txn);

/** A transaction that consists of one step on the region at address. bytes: of the message. */
void txn_init_step(struct mcomp_txn *txn, struct mcomp *grid, struct dict_request *step, uint64_t address, uint64_t length, uint64_t bytes);

/** The region of a step belongs to the transaction, though no item is sent for it: its node takes part, errors tell about it, and no item may change it. false:
 *  no memory. */
MUST_CHECK bool txn_mark_region(struct mcomp_txn *txn, uint64_t address, uint64_t length);
void txn_unmark_regions(struct mcomp_txn *txn);
static inline bool txn_is_mark(const struct txn_item *item)
{
    return item->number == UINT32_MAX;
}

/** Forget what the last attempt found. */
static inline void txn_forget(struct mcomp_txn *txn)
{
    txn->result = (struct mcomp_txn_result){0};
    txn->judged = false;
    for (uint32_t i = 0; i < txn->share_count; i++)
        txn->shares[i].voted = false;
}

/** A node says that this compare of its share differs; found: what it found, or NULL when it does not tell. */
void txn_differs(struct mcomp_txn *txn, const struct txn_item *compare, const uint8_t *found);

/** The attempt has failed: find out which compares held. */
void txn_judge(struct mcomp_txn *txn);

/** One outcome for all its writes and adds. */
void txn_spans(const struct mcomp_txn *txn, enum mcomp_outcome outcome, struct mcomp_error *error);

#endif
