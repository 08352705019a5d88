/* SPDX-License-Identifier: Apache-2.0 */
/** Region operations that are implemented as transactions, with offsets instead of addresses. */
#include <inttypes.h>

#include "base/le.h"
#include "base/minmax.h"
#include "client/regions/handle.h"

#define WAIT_MS_MAX 60000u /* longest wait that a node accepts */
/* the node's wait ends up to this much before the caller's deadline, so that its reply arrives in time */
#define MARGIN_MS 400u

enum mcomp_status mcomp_region_txn_begin(struct mcomp_region *region, struct mcomp_txn **txn, struct mcomp_error *error)
{
    enum mcomp_status status = mcomp_txn_begin(region->grid, txn, error);
    if (status == MCOMP_OK)
        region_io_bind(*txn, &region->items);
    return status;
}

enum mcomp_status mcomp_region_fetch_add(struct mcomp_region *region, uint64_t offset, uint64_t delta, uint64_t *before,
                                         uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_txn *txn;
    enum mcomp_status status = mcomp_region_txn_begin(region, &txn, error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_txn_add(txn, offset, delta, before, error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, timeout_ms, NULL, error);
    mcomp_txn_end(txn);
    return status;
}

/** Commits a compare-and-swap. If the comparison fails, sets *found to the current value, or to NULL if the node did
 *  not return it because the request was resent. */
static enum mcomp_status commit_swap(struct mcomp_txn *txn, uint32_t timeout_ms, const void **found,
                                     struct mcomp_error *error)
{
    struct mcomp_txn_result result;
    enum mcomp_status status = mcomp_txn_commit(txn, timeout_ms, &result, error);
    if (result.outcome != MCOMP_TXN_COMPARE_FAILED)
        return status;
    (void)mcomp_txn_compare_found(txn, 0, found);
    return MCOMP_OK;
}

enum mcomp_status mcomp_region_compare_and_swap(struct mcomp_region *region, uint64_t offset, uint64_t expected,
                                                uint64_t desired, uint64_t *found, uint32_t timeout_ms,
                                                struct mcomp_error *error)
{
    uint8_t words[2][sizeof expected];
    struct mcomp_txn *txn;
    uint64_t deadline_ns = region_io_deadline_ns(region->grid, timeout_ms);
    enum mcomp_status status = mcomp_region_txn_begin(region, &txn, error);
    if (status != MCOMP_OK)
        return status;
    le64_put(words[0], expected);
    le64_put(words[1], desired);
    status = mcomp_txn_add(txn, offset, 0, NULL, error); /* adding 0 only checks that the word is on a single node */
    mcomp_txn_reset(txn);
    if (status == MCOMP_OK)
        status = mcomp_txn_compare(txn, offset, words[0], sizeof words[0], error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, offset, words[1], sizeof words[1], error);
    const void *other = NULL;
    while (status == MCOMP_OK && !other) {
        other = words[0];
        status = commit_swap(txn, region_io_remaining_ms(deadline_ns), &other, error);
    }
    if (status == MCOMP_OK)
        *found = le64_get(other);
    mcomp_txn_end(txn);
    return status;
}

enum mcomp_status mcomp_region_wait(struct mcomp_region *region, uint64_t offset, const void *expected, size_t length,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error local_error;
    const struct region_call call = {
        .grid = region->grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error};
    struct mcomp_txn *txn;
    struct err err;
    uint64_t deadline_ns = region_io_deadline_ns(region->grid, timeout_ms);
    enum mcomp_status status = mcomp_region_txn_begin(region, &txn, call.error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_txn_compare(txn, offset, expected, length, call.error);
    if (status == MCOMP_OK) {
        uint32_t left_ms, wait_ms;
        do {
            left_ms = region_io_remaining_ms(deadline_ns);
            wait_ms = left_ms - MIN(left_ms / 2, MARGIN_MS);
            mcomp_txn_wait(txn, wait_ms);
            status = mcomp_txn_commit(txn, left_ms, NULL, call.error);
        } while (status == MCOMP_ABORTED && wait_ms > WAIT_MS_MAX);
    }
    mcomp_txn_end(txn);
    if (status != MCOMP_ABORTED)
        return status;
    (void)err_set(&err, MCOMP_DEADLINE_EXCEEDED,
                  "the %zu bytes from byte %" PRIu64 " of region %s on are not the expected ones yet", length, offset,
                  region->info.name);
    return region_set_error(&call, &err);
}
