/* SPDX-License-Identifier: Apache-2.0 */
/** No handle uses bytes that belong to another region by now. docs/regions.md, "Epochs", has the rules, and why they are enough. */
#include "client/regions/epochs.h"

#include <string.h>

#include "base/limits.h"
#include "client/regions/handle.h"
#include "client/regions/range.h"
#include "mcomp_txn.h"

/* ---- those who change the directory ---- */

enum mcomp_status region_renew_epochs(const struct region_call *call, uint64_t address, uint64_t bytes)
{
    uint64_t segment = mcomp_segment_size(call->grid);
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t node = address / segment; status == MCOMP_OK && node <= (address + bytes - 1) / segment; node++)
        status = region_io_ask_epoch(call->grid, (uint32_t)node, true, call->timeout_ms, call->error);
    return status;
}

/* ---- those who use a region ---- */

bool region_is_same(const struct mcomp_region_info *a, const struct mcomp_region_info *b)
{
    return a->id == b->id && a->address == b->address && a->created_ns == b->created_ns && strcmp(a->name, b->name) == 0;
}

/** An older snapshot may have been restored, in which it is shorter. */
static void know_bytes(struct mcomp_region *region, uint64_t bytes)
{
    uint64_t known = atomic_load(&region->bytes);
    while (bytes < known && !atomic_compare_exchange_weak(&region->bytes, &known, bytes)) {
    }
}

/** Is its entry still in its place? *there false: the whole directory tells what has become of it. */
static enum mcomp_status look_at_entry(struct mcomp_region *region, const struct region_call *call, bool *there)
{
    uint8_t header[REGION_HEADER_BYTES], bytes[REGION_ENTRY_BYTES];
    uint64_t size = mcomp_size(call->grid), segment = mcomp_segment_size(call->grid), entry_address = region_entry_address(size, region->place);
    struct mcomp_range ranges[] = {{MCOMP_RANGE_READ, region_header_address(size), sizeof header, header},
                                   {MCOMP_RANGE_READ, entry_address, sizeof bytes, bytes}};
    struct region_header found;
    struct region_entry entry;
    struct err err;
    enum mcomp_status status = mcomp_multi(call->grid, ranges, sizeof ranges / sizeof *ranges, call->timeout_ms, call->error);
    *there = status == MCOMP_OK && region_header_decode(header, segment, &found, &err) == MCOMP_OK && region->place < found.used &&
             region_entry_decode(bytes, entry_address, &entry, &err) == MCOMP_OK && entry.state == REGION_IN_USE && region_is_same(&entry.info, &region->info);
    if (*there)
        know_bytes(region, entry.info.bytes);
    return status;
}

static enum mcomp_status tell_gone(const struct region_call *call, const struct mcomp_region_info *info)
{
    struct region_directory directory;
    struct err err;
    bool has_heir = false;
    enum mcomp_status status = region_load(call, &directory);
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
        return status;
    if (status == MCOMP_OK) {
        has_heir = region_find(&directory, info->name);
        region_directory_free(&directory);
    }
    (void)err_set(&err, MCOMP_NOT_FOUND, "region %s was dropped, or an older snapshot was restored%s", info->name,
                  has_heir ? "; there is another region of that name: open it" : "");
    return region_fail(call, &err);
}

/** Know the epochs of these nodes, and then see that the region is still there. */
static enum mcomp_status confirm(struct mcomp_region *region, const struct region_call *call, uint32_t first, uint32_t last)
{
    struct region_epoch known[GRID_NODES_MAX];
    bool there = false;
    for (uint32_t node = first; node <= last; node++) {
        region_io_get_epoch(call->grid, node, &known[node]);
        enum mcomp_status status = known[node].remote ? MCOMP_OK : region_io_ask_epoch(call->grid, node, false, call->timeout_ms, call->error);
        if (status != MCOMP_OK)
            return status;
        region_io_get_epoch(call->grid, node, &known[node]);
    }
    enum mcomp_status status = region->range ? region_range_look(region->range, call, &region->info) : look_at_entry(region, call, &there);
    if (status != MCOMP_OK)
        return status;
    if (!there && !region->range)
        return tell_gone(call, &region->info);
    for (uint32_t node = first; node <= last; node++) {
        atomic_store(&region->epochs[node].remote, known[node].remote);
        atomic_store(&region->epochs[node].local, known[node].local);
    }
    return MCOMP_OK;
}

enum mcomp_status region_confirm_node(struct mcomp_region *region, uint32_t node, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error own;
    const struct region_call call = {.grid = region->grid, .timeout_ms = timeout_ms, .error = error ? error : &own};
    return confirm(region, &call, node, node);
}

static uint32_t node_of(const struct mcomp_region *region, uint64_t address)
{
    return (uint32_t)(address / mcomp_segment_size(region->grid));
}

enum mcomp_status region_check_part(struct mcomp_region *region, uint64_t offset, uint64_t length, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct region_call call = {.grid = region->grid, .timeout_ms = timeout_ms, .error = error};
    uint64_t address = region->info.address + offset;
    return confirm(region, &call, node_of(region, address), node_of(region, address + length - 1));
}

enum mcomp_status mcomp_region_check(struct mcomp_region *region, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error own;
    return region_check_part(region, 0, region->info.bytes, timeout_ms, error ? error : &own);
}

/** One that is over by a certain time. */
struct move {
    bool write;
    uint64_t end_ns;
    struct mcomp_error *error; /* never NULL */
};

static enum mcomp_status move(struct mcomp_region *region, const struct move *how, uint64_t address, uint8_t *data, uint64_t length);

/** Some nodes have refused, since they have other epochs by now: do again what was not done. */
static enum mcomp_status move_rest(struct mcomp_region *region, const struct move *how, uint64_t address, uint8_t *data)
{
    const struct mcomp_error failed = *how->error;
    for (uint32_t i = 0; i < failed.span_count; i++) {
        const struct mcomp_span *span = &failed.spans[i];
        if (span->outcome == MCOMP_MAYBE) { /* of a write whose connection was lost: nobody may do that again */
            *how->error = failed;
            return how->error->status = MCOMP_UNAVAILABLE;
        }
        enum mcomp_status status = span->outcome == MCOMP_DONE ? MCOMP_OK : move(region, how, span->address, data + (span->address - address), span->length);
        if (status != MCOMP_OK)
            return status;
    }
    return MCOMP_OK;
}

static enum mcomp_status move(struct mcomp_region *region, const struct move *how, uint64_t address, uint8_t *data, uint64_t length)
{
    uint32_t first = node_of(region, address), last = node_of(region, address + length - 1);
    bool current = true;
    for (uint32_t node = first; node <= last; node++)
        current &= region_io_is_current(region->grid, node, &region->epochs[node]);
    if (!current) {
        const struct region_call call = {.grid = region->grid, .timeout_ms = region_io_left_ms(how->end_ns), .error = how->error};
        enum mcomp_status status = confirm(region, &call, first, last);
        if (status == MCOMP_OK)
            status = mcomp_region_address(region, address - region->info.address, length, &address, how->error);
        if (status != MCOMP_OK)
            return status;
    }
    enum mcomp_status status =
        region_io_move(region->grid, how->write, address, data, length, region->epochs, region_io_left_ms(how->end_ns), how->error);
    return status == MCOMP_ABORTED ? move_rest(region, how, address, data) : status;
}

static enum mcomp_status move_bytes(struct mcomp_region *region, bool write, uint64_t address, void *data, uint64_t length, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    struct mcomp_error own;
    const struct move how = {.write = write, .end_ns = region_io_end_ns(region->grid, timeout_ms), .error = error ? error : &own};
    return length == 0 ? MCOMP_OK : move(region, &how, address, data, length);
}

static bool read_here(const struct mcomp_region *region, uint64_t address, void *buffer, uint64_t length)
{
    return length > 0 && region_io_read_here(region->grid, address, buffer, length, &region->epochs[node_of(region, address)]);
}

enum mcomp_status mcomp_region_read(struct mcomp_region *region, uint64_t offset, void *buffer, size_t length, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t address;
    enum mcomp_status status = mcomp_region_address(region, offset, length, &address, error);
    if (status != MCOMP_OK || read_here(region, address, buffer, length))
        return status;
    return move_bytes(region, false, address, buffer, length, timeout_ms, error);
}

enum mcomp_status mcomp_region_write(struct mcomp_region *region, uint64_t offset, const void *data, size_t length, uint32_t timeout_ms,
                                     struct mcomp_error *error)
{
    uint64_t address;
    enum mcomp_status status = mcomp_region_address(region, offset, length, &address, error);
    return status == MCOMP_OK ? move_bytes(region, true, address, (void *)data, length, timeout_ms, error) : status;
}

enum mcomp_status mcomp_queue_region_read(struct mcomp_queue *queue, struct mcomp_region *region, uint64_t offset, void *buffer, size_t length,
                                          uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    uint64_t address;
    enum mcomp_status status = mcomp_region_address(region, offset, length, &address, error);
    if (status != MCOMP_OK)
        return status;
    length = read_here(region, address, buffer, length) ? 0 : length; /* then nothing is left to do but to call back */
    return region_io_move_later(queue, false, address, buffer, length, region->epochs, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_region_write(struct mcomp_queue *queue, struct mcomp_region *region, uint64_t offset, const void *data, size_t length,
                                           uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    uint64_t address;
    enum mcomp_status status = mcomp_region_address(region, offset, length, &address, error);
    return status == MCOMP_OK ? region_io_move_later(queue, true, address, (void *)data, length, region->epochs, timeout_ms, callback, arg, error) : status;
}

void region_guard(const struct mcomp_region *region, struct mcomp_txn *txn)
{
    region_io_guard(txn, region->epochs);
}

enum mcomp_status mcomp_region_fence(const struct mcomp_region *region, struct mcomp_txn *txn, struct mcomp_error *error)
{
    uint64_t address = region_entry_address(mcomp_size(region->grid), region->place);
    enum mcomp_status status = txn_compare_address(txn, address, region->entry, REGION_PLACE_BYTES, error);
    /* After a restore, another region may have got the same id. */
    return status == MCOMP_OK ? txn_compare_address(txn, address + REGION_CREATED_AT, region->entry + REGION_CREATED_AT, sizeof(uint64_t), error) : status;
}
