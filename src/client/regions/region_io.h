/* SPDX-License-Identifier: Apache-2.0 */
/** Reads, writes and transactions on regions. Each request carries the epoch that its node had when the region was
 *  looked up. If the memory may have changed owners since, the node is in a newer epoch and rejects the request. See
 *  "Epochs" in docs/internals/regions.md. */
#ifndef CLIENT_REGIONS_REGION_IO_H
#define CLIENT_REGIONS_REGION_IO_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "mcomp_txn.h"

#define REGION_EPOCH_NONE UINT64_C(1) /* the node does not support epochs, and rejects nothing */

/** A node's epoch at the time a region was looked up. */
struct region_epoch {
    _Atomic uint64_t remote; /* epoch for requests, or 0 if unknown */
    _Atomic uint64_t local;  /* epoch for direct reads, or 0 if the node is not local */
};

/** Region context for transactions whose items use offsets instead of addresses. */
struct region_txn_context {
    struct mcomp_region *region;
    /** Translates an offset to an address, as mcomp_region_address() does. */
    enum mcomp_status (*address)(const struct mcomp_region *region, uint64_t offset, uint64_t length, uint64_t *address,
                                 struct mcomp_error *error);
    /** Fetches a node's epoch, then verifies that the region still exists. Errors: NOT_FOUND; those of the
     *  connection. */
    enum mcomp_status (*confirm)(struct mcomp_region *region, uint32_t node, uint32_t timeout_ms,
                                 struct mcomp_error *error);
    const struct region_epoch *epochs; /* indexed by node */
    uint32_t first, last;              /* first and last node that the region spans */
};

/** Copies the latest epoch that the node has reported on any connection. Both values are 0 until the node has been
 *  contacted. */
void region_io_get_epoch(struct mcomp *grid, uint32_t node, struct region_epoch *epoch);

/** Returns true if `epoch` is still the node's latest known epoch. */
bool region_io_is_current(const struct mcomp *grid, uint32_t node, const struct region_epoch *epoch);

/** Returns the value of Request.region_epoch for a region that was verified in `epoch`. */
uint64_t region_io_request_epoch(const struct region_epoch *epoch);

/** Returns true if a new epoch, even one for other pages, keeps the region from being read directly until it is
 *  verified again. */
bool region_io_has_lost_direct_reads(const struct mcomp *grid, uint32_t node, const struct region_epoch *epoch);

/** Fetches a node's epoch. Errors: those of mcomp_node_status(). */
MUST_CHECK enum mcomp_status region_io_fetch_epoch(struct mcomp *grid, uint32_t node, uint32_t timeout_ms,
                                                   struct mcomp_error *error);

/** Makes a node start a new epoch for its share of a range, or for all its memory if `bytes` is 0. Sets
 *  *is_viewed, unless that is NULL, if a program has a view of the range. Errors: PERMISSION_DENIED; those of the
 * connection. */
MUST_CHECK enum mcomp_status region_io_renew_epoch(struct mcomp *grid, uint32_t node, uint64_t address, uint64_t bytes,
                                                   bool *is_viewed, uint32_t timeout_ms, struct mcomp_error *error);

/** Tries a direct read. `epoch` is that of the node with the first byte. Returns false if a request is needed. */
bool region_io_read_direct(struct mcomp *grid, uint64_t address, void *buffer, uint64_t length,
                           const struct region_epoch *epoch);

/** Like mcomp_read() or mcomp_write(), guarded by the per-node `epochs`. Errors: ABORTED if a node's epoch has changed;
 *  the spans marked MCOMP_NOT_DONE were not executed. */
MUST_CHECK enum mcomp_status region_io_transfer(struct mcomp *grid, bool write, uint64_t address, void *data,
                                                uint64_t length, const struct region_epoch *epochs, uint32_t timeout_ms,
                                                struct mcomp_error *error);

/** Returns the option retry_writes. */
bool region_io_retries_writes(const struct mcomp *grid);

/** Asynchronous version of region_io_transfer(). */
MUST_CHECK enum mcomp_status region_io_transfer_async(struct mcomp_queue *queue, bool write, uint64_t address,
                                                      void *data, uint64_t length, const struct region_epoch *epochs,
                                                      uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                      struct mcomp_error *error);

/** Guards a transaction until it is reset: a node in another epoch rejects it with ABORTED and MCOMP_TXN_NOT_DONE.
 *  `epochs` is indexed by node, and is borrowed until the reset. */
void region_io_guard(struct mcomp_txn *txn, const struct region_epoch *epochs);

/** Makes the transaction's items use offsets into a region. `items` must outlive the transaction. */
void region_io_bind(struct mcomp_txn *txn, const struct region_txn_context *items);

/** Like mcomp_txn_compare(), but always takes a grid address, even in a region transaction. */
MUST_CHECK enum mcomp_status txn_compare_address(struct mcomp_txn *txn, uint64_t address, const void *expected,
                                                 size_t length, struct mcomp_error *error);

/** Implements mcomp_txn_commit() for a transaction that is bound to a region. */
MUST_CHECK enum mcomp_status region_io_commit(struct mcomp_txn *txn, uint32_t timeout_ms, struct mcomp_error *error);

/** Returns the transaction's Request.region_epoch for a node, or 0 for no check. */
uint64_t region_io_epoch_to_send(const struct mcomp_txn *txn, uint32_t node);

/** Convert a timeout to a deadline on clock_mono_ns(), and a deadline to the remaining timeout, which is at least 1
 *  ms. */
uint64_t region_io_deadline_ns(const struct mcomp *grid, uint32_t timeout_ms);
uint32_t region_io_remaining_ms(uint64_t deadline_ns);

/** Call before each retry, since region_io_remaining_ms() always allows another request. Errors: DEADLINE_EXCEEDED,
 *  with `reason` in its text, if the deadline has passed. */
MUST_CHECK enum mcomp_status region_io_check_retry(uint64_t deadline_ns, const char *reason, struct mcomp_error *error);

#define STRUCTURE_KEPT_MOVING "the dictionary, queue or log was growing or moving"
#define REGIONS_KEPT_CHANGING "other regions were being created, resized or dropped"

#endif
