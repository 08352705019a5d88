/* SPDX-License-Identifier: Apache-2.0 */
/** Reads and writes of regions, for src/region. They carry the epoch that the node had when the region was looked up. A node whose bytes may belong to other
 *  regions since then has another epoch, and refuses them: docs/regions.md, "Epochs". */
#ifndef CLIENT_REGIONS_REGION_IO_H
#define CLIENT_REGIONS_REGION_IO_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "mcomp_txn.h"

#define REGION_EPOCH_NONE UINT64_C(1) /* the node knows of no epochs, and refuses nothing */

/** What a node had when a region was looked up. */
struct region_epoch {
    _Atomic uint64_t remote; /* 0: not known */
    _Atomic uint64_t local;  /* the same for direct reads of its memory; 0: there are none */
};

/** For transactions whose items have offsets into a region: what src/client/regions knows of it. */
struct region_items {
    struct mcomp_region *region;
    /** mcomp_region_address(). */
    enum mcomp_status (*address)(const struct mcomp_region *region, uint64_t offset, uint64_t length, uint64_t *address, struct mcomp_error *error);
    /** Know the epoch of this node, and then see that the region is still there. Errors: NOT_FOUND; those of the connection. */
    enum mcomp_status (*confirm)(struct mcomp_region *region, uint32_t node, uint32_t timeout_ms, struct mcomp_error *error);
    const struct region_epoch *epochs; /* by node */
    uint32_t first, last;              /* nodes that it lies on */
};

/** What the node has told last, on any connection, or earlier. Both are 0 before it was reached. */
void region_io_get_epoch(struct mcomp *grid, uint32_t node, struct region_epoch *epoch);

/** Whether that is still the same. */
bool region_io_is_current(const struct mcomp *grid, uint32_t node, const struct region_epoch *epoch);

/** Request.region_epoch for a region that was seen with this epoch. */
uint64_t region_io_request_epoch(const struct region_epoch *epoch);

/** Have the node tell its epoch; renew: have it begin another one. Errors: as mcomp_node_status(); PERMISSION_DENIED. */
MUST_CHECK enum mcomp_status region_io_ask_epoch(struct mcomp *grid, uint32_t node, bool renew, uint32_t timeout_ms, struct mcomp_error *error);

/** Read the bytes at once, without asking anybody. false: it takes a request. epoch: of the node that has the first byte. */
bool region_io_read_here(struct mcomp *grid, uint64_t address, void *buffer, uint64_t length, const struct region_epoch *epoch);

/** As mcomp_read() and mcomp_write(). epochs: by node. Errors: ABORTED: a node has another epoch by now. What the spans call MCOMP_NOT_DONE was not done. */
MUST_CHECK enum mcomp_status region_io_move(struct mcomp *grid, bool write, uint64_t address, void *data, uint64_t length, const struct region_epoch *epochs,
                                            uint32_t timeout_ms, struct mcomp_error *error);

/** The same on a queue. */
MUST_CHECK enum mcomp_status region_io_move_later(struct mcomp_queue *queue, bool write, uint64_t address, void *data, uint64_t length,
                                                  const struct region_epoch *epochs, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                  struct mcomp_error *error);

/** Until the transaction is reset, a node with another epoch refuses its part of it: ABORTED, and MCOMP_TXN_NOT_DONE. epochs: by node; they stay the caller's,
 *  and must live until then. */
void region_io_guard(struct mcomp_txn *txn, const struct region_epoch *epochs);

/** From now on, the items of this transaction get offsets. items: have to live as long as the transaction. */
void region_io_bind(struct mcomp_txn *txn, const struct region_items *items);

/** mcomp_txn_compare() with an address, whatever other items get. */
MUST_CHECK enum mcomp_status txn_compare_address(struct mcomp_txn *txn, uint64_t address, const void *expected, size_t length, struct mcomp_error *error);

/** mcomp_txn_commit() of a transaction that was bound. */
MUST_CHECK enum mcomp_status region_io_commit(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_error *error);

/** Request.region_epoch of this transaction for this node; 0: it refuses nothing. */
uint64_t region_io_epoch_to_send(const struct mcomp_txn *txn, uint32_t node);

/** When a call with this time-out is over, by clock_mono_ns(); and the time-out of a request that is made for it now, at least 1. */
uint64_t region_io_end_ns(const struct mcomp *grid, uint32_t timeout_ms);
uint32_t region_io_left_ms(uint64_t end_ns);

#endif
