/* SPDX-License-Identifier: Apache-2.0 */
/** Region epochs keep a stale handle from accessing memory that now belongs to another region. See "Epochs" in
 *  docs/internals/regions.md for the rules and their proof. */
#include "client/regions/epochs.h"

#include <string.h>

#include "base/limits.h"
#include "client/regions/handle.h"
#include "client/regions/look_up.h"
#include "client/regions/policy.h"
#include "client/regions/range.h"
#include "client/regions/remote.h"
#include "client/span.h"
#include "mcomp_txn.h"

/* ---- invalidating handles ---- */

enum mcomp_status region_renew_epochs_for_drop(const struct region_call *call, uint64_t address, uint64_t bytes,
                                               bool *is_viewed)
{
    uint64_t segment = mcomp_segment_size(call->grid);
    enum mcomp_status status = region_check_progress(call, address, bytes);
    for (uint64_t node = address / segment; status == MCOMP_OK && node <= (address + bytes - 1) / segment; node++)
        status =
            region_io_renew_epoch(call->grid, (uint32_t)node, address, bytes, is_viewed, call->timeout_ms, call->error);
    return status;
}

enum mcomp_status region_renew_epochs(const struct region_call *call, uint64_t address, uint64_t bytes)
{
    return region_renew_epochs_for_drop(call, address, bytes, NULL);
}

/* ---- validating handles ---- */

bool region_is_same(const struct mcomp_region_info *a, const struct mcomp_region_info *b)
{
    return a->id == b->id && a->address == b->address && a->created_ns == b->created_ns &&
           strcmp(a->name, b->name) == 0;
}

/** Lowers the handle's size if the region is now smaller, which happens when an older snapshot is restored. */
static void shrink_known_size(struct mcomp_region *region, uint64_t bytes)
{
    uint64_t known = atomic_load(&region->bytes);
    while (bytes < known && !atomic_compare_exchange_weak(&region->bytes, &known, bytes)) {
    }
}

static enum mcomp_status report_dropped(const struct region_call *call, const char *name, bool is_reused)
{
    struct err err;
    (void)err_set(&err, MCOMP_NOT_FOUND, "region %s was dropped, or an older snapshot was restored%s", name,
                  is_reused ? "; there is another region of that name: open it" : "");
    (void)region_set_error(call, &err);
    return is_reused ? MCOMP_NOT_FOUND : region_remote_confirm_missing(call, name);
}

/** Checks that the region still exists. While the directory's node is down, each of the nodes from `node` to `last`
 *  can vouch for its own memory. Only the directory can say that the region is gone or shorter. */
static enum mcomp_status check_entry(struct mcomp_region *region, const struct region_call *call, uint32_t node,
                                     uint32_t last)
{
    for (;;) {
        struct region_matches matches;
        enum mcomp_status status = region_look_up(call, region->info.name, node, &matches);
        if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
            return status;
        const struct region_entry *entry = region_find(&matches.directory, region->info.name);
        uint64_t bytes = entry && region_is_same(&entry->info, &region->info) ? entry->info.bytes : 0;
        bool has_name = entry;
        region_directory_free(&matches.directory);
        if (!matches.is_cached && bytes == 0)
            return report_dropped(call, region->info.name, has_name);
        if (!matches.is_cached) {
            shrink_known_size(region, bytes);
            return MCOMP_OK;
        }
        if (bytes < atomic_load(&region->bytes))
            node = MCOMP_NO_NODE;
        else if (node++ == last)
            return MCOMP_OK;
    }
}

/** Fetches the epochs of nodes `first` to `last`, then verifies that the region still exists. */
static enum mcomp_status verify_region(struct mcomp_region *region, const struct region_call *call, uint32_t first,
                                       uint32_t last)
{
    struct region_epoch known[GRID_NODES_MAX];
    for (uint32_t node = first; node <= last; node++) {
        region_io_get_epoch(call->grid, node, &known[node]);
        enum mcomp_status status =
            known[node].remote ? MCOMP_OK : region_io_fetch_epoch(call->grid, node, call->timeout_ms, call->error);
        if (status != MCOMP_OK)
            return status;
        region_io_get_epoch(call->grid, node, &known[node]);
    }
    enum mcomp_status status =
        region->range ? region_range_check(region->range, call, &region->info) : check_entry(region, call, first, last);
    if (status != MCOMP_OK)
        return status;
    for (uint32_t node = first; node <= last; node++) {
        atomic_store(&region->epochs[node].remote, known[node].remote);
        atomic_store(&region->epochs[node].local, known[node].local);
    }
    return MCOMP_OK;
}

enum mcomp_status region_confirm_node(struct mcomp_region *region, uint32_t node, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    struct mcomp_error local_error;
    const struct region_call call = {
        .grid = region->grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error};
    return verify_region(region, &call, node, node);
}

static uint32_t node_of(const struct mcomp_region *region, uint64_t address)
{
    return (uint32_t)(address / mcomp_segment_size(region->grid));
}

enum mcomp_status region_check_part(struct mcomp_region *region, uint64_t offset, uint64_t length, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    struct region_call call = {.grid = region->grid, .timeout_ms = timeout_ms, .error = error};
    uint64_t address = region->info.address + offset;
    return verify_region(region, &call, node_of(region, address), node_of(region, address + length - 1));
}

enum mcomp_status mcomp_region_check(struct mcomp_region *region, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error local_error;
    return region_check_part(region, 0, region->info.bytes, timeout_ms, error ? error : &local_error);
}

enum mcomp_status region_open_verified(struct mcomp *grid, const char *name, struct mcomp_region **region,
                                       uint32_t timeout_ms, struct mcomp_error *error)
{
    struct region_epoch known[GRID_NODES_MAX];
    uint32_t nodes = mcomp_total_nodes(grid);
    for (uint32_t node = 0; node < nodes; node++) /* epochs count only if they were known before the entry is read */
        region_io_get_epoch(grid, node, &known[node]);
    enum mcomp_status status = mcomp_region_open(grid, name, region, timeout_ms, error);
    if (status == MCOMP_OK && (*region)->is_cached) {
        status = mcomp_region_check(*region, timeout_ms, error);
        if (status != MCOMP_OK) {
            mcomp_region_close(*region);
            *region = NULL;
        }
        return status;
    }
    for (uint32_t node = 0; status == MCOMP_OK && node < nodes; node++) {
        atomic_store(&(*region)->epochs[node].remote, known[node].remote);
        atomic_store(&(*region)->epochs[node].local, known[node].local);
    }
    return status;
}

/** A read or write with a deadline. */
struct transfer_params {
    bool write;
    bool is_repeated; /* an unanswered attempt may have written some bytes */
    uint64_t deadline_ns;
    struct mcomp_error *error; /* never NULL */
};

static enum mcomp_status transfer(struct mcomp_region *region, struct transfer_params *params, uint64_t address,
                                  uint8_t *data, uint64_t length);

/** Retries the parts of a transfer that nodes rejected because their epoch had changed. Repeats unanswered
 *  writes only with retry_writes. */
static enum mcomp_status retry_rejected_spans(struct mcomp_region *region, struct transfer_params *params,
                                              uint64_t address, uint8_t *data)
{
    const struct mcomp_error failed = *params->error;
    const bool may_repeat = region_io_retries_writes(region->grid);
    for (uint32_t i = 0; i < failed.span_count; i++)
        params->is_repeated |= failed.spans[i].outcome == MCOMP_MAYBE && may_repeat;
    if (region_io_check_retry(params->deadline_ns, REGIONS_KEPT_CHANGING, params->error) != MCOMP_OK) {
        params->error->span_count = failed.span_count;
        return params->error->status;
    }
    for (uint32_t i = 0; i < failed.span_count; i++) {
        const struct mcomp_span *span = &failed.spans[i];
        if (span->outcome == MCOMP_MAYBE && !may_repeat) {
            *params->error = failed;
            return params->error->status = MCOMP_UNAVAILABLE;
        }
        enum mcomp_status status =
            span->outcome == MCOMP_DONE
                ? MCOMP_OK
                : transfer(region, params, span->address, data + (span->address - address), span->length);
        if (status != MCOMP_OK)
            return status;
    }
    return MCOMP_OK;
}

static enum mcomp_status transfer(struct mcomp_region *region, struct transfer_params *params, uint64_t address,
                                  uint8_t *data, uint64_t length)
{
    uint32_t first = node_of(region, address), last = node_of(region, address + length - 1);
    bool current = params->write || !region_io_has_lost_direct_reads(region->grid, first, &region->epochs[first]);
    for (uint32_t node = first; node <= last; node++)
        current &= region_io_is_current(region->grid, node, &region->epochs[node]);
    if (!current) {
        const struct region_call call = {
            .grid = region->grid, .timeout_ms = region_io_remaining_ms(params->deadline_ns), .error = params->error};
        enum mcomp_status status = verify_region(region, &call, first, last);
        if (status == MCOMP_OK)
            status = mcomp_region_address(region, address - region->info.address, length, &address, params->error);
        if (status != MCOMP_OK)
            return status;
    }
    enum mcomp_status status = region_io_transfer(region->grid, params->write, address, data, length, region->epochs,
                                                  region_io_remaining_ms(params->deadline_ns), params->error);
    return status == MCOMP_ABORTED ? retry_rejected_spans(region, params, address, data) : status;
}

static enum mcomp_status transfer_with_timeout(struct mcomp_region *region, bool write, uint64_t address, void *data,
                                               uint64_t length, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error local_error;
    struct transfer_params params = {.write = write,
                                     .deadline_ns = region_io_deadline_ns(region->grid, timeout_ms),
                                     .error = error ? error : &local_error};
    enum mcomp_status status = length == 0 ? MCOMP_OK : transfer(region, &params, address, data, length);
    if (status != MCOMP_OK && params.is_repeated)
        span_build_all(params.error, &(struct span_range){address, length}, 1, MCOMP_MAYBE);
    return status;
}

static bool try_direct_read(const struct mcomp_region *region, uint64_t address, void *buffer, uint64_t length)
{
    return length > 0 &&
           region_io_read_direct(region->grid, address, buffer, length, &region->epochs[node_of(region, address)]);
}

enum mcomp_status mcomp_region_read(struct mcomp_region *region, uint64_t offset, void *buffer, size_t length,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t address;
    enum mcomp_status status = mcomp_region_address(region, offset, length, &address, error);
    if (status != MCOMP_OK || try_direct_read(region, address, buffer, length))
        return status;
    return transfer_with_timeout(region, false, address, buffer, length, timeout_ms, error);
}

enum mcomp_status mcomp_region_write(struct mcomp_region *region, uint64_t offset, const void *data, size_t length,
                                     uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t address;
    enum mcomp_status status = mcomp_region_address(region, offset, length, &address, error);
    return status == MCOMP_OK ? transfer_with_timeout(region, true, address, (void *)data, length, timeout_ms, error)
                              : status;
}

enum mcomp_status mcomp_queue_region_read(struct mcomp_queue *queue, struct mcomp_region *region, uint64_t offset,
                                          void *buffer, size_t length, uint32_t timeout_ms, mcomp_callback callback,
                                          void *arg, struct mcomp_error *error)
{
    uint64_t address;
    enum mcomp_status status = mcomp_region_address(region, offset, length, &address, error);
    if (status != MCOMP_OK)
        return status;
    /* after a direct read, submit an empty one just to run the callback */
    length = try_direct_read(region, address, buffer, length) ? 0 : length;
    uint32_t node = node_of(region, address);
    /* The node refuses an unknown epoch, so the caller checks the region, and direct reads resume. */
    if (length > 0 && region_io_has_lost_direct_reads(region->grid, node, &region->epochs[node]))
        atomic_store(&region->epochs[node].remote, 0);
    return region_io_transfer_async(queue, false, address, buffer, length, region->epochs, timeout_ms, callback, arg,
                                    error);
}

enum mcomp_status mcomp_queue_region_write(struct mcomp_queue *queue, struct mcomp_region *region, uint64_t offset,
                                           const void *data, size_t length, uint32_t timeout_ms,
                                           mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    uint64_t address;
    enum mcomp_status status = mcomp_region_address(region, offset, length, &address, error);
    return status == MCOMP_OK ? region_io_transfer_async(queue, true, address, (void *)data, length, region->epochs,
                                                         timeout_ms, callback, arg, error)
                              : status;
}

void region_guard(const struct mcomp_region *region, struct mcomp_txn *txn)
{
    region_io_guard(txn, region->epochs);
}

enum mcomp_status mcomp_region_fence(const struct mcomp_region *region, struct mcomp_txn *txn,
                                     struct mcomp_error *error)
{
    uint64_t address = region_entry_address(mcomp_size(region->grid), region->slot);
    enum mcomp_status status = txn_compare_address(txn, address, region->entry, REGION_ADDRESS_PREFIX_BYTES, error);
    /* The prefix of an extended entry has the placeholder's address. */
    if (status == MCOMP_OK && region->info.address >= mcomp_size(region->grid))
        status = txn_compare_address(txn, address + REGION_EXTENDED_ADDRESS_AT,
                                     region->entry + REGION_EXTENDED_ADDRESS_AT, sizeof(uint64_t), error);
    /* Also compare the creation time, since ids may be reused after a restore. */
    return status == MCOMP_OK ? txn_compare_address(txn, address + REGION_CREATED_AT, region->entry + REGION_CREATED_AT,
                                                    sizeof(uint64_t), error)
                              : status;
}
