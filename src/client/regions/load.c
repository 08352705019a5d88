/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/directory_access.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/units.h"
#include "client/regions/policy.h"
#include "client/regions/region_io.h"
#include "core/regions/entry_copy.h"
#include "mcomp_txn.h"

enum mcomp_status region_set_error(const struct region_call *call, const struct err *err)
{
    struct mcomp_error *error = call->error;
    error->status = err->code;
    error->sys_errno = err->sys_errno;
    error->node = MCOMP_NO_NODE;
    error->span_count = 0;
    snprintf(error->text, sizeof error->text, "%s", err->text);
    return err->code;
}

/* ---- added nodes ---- */

static uint32_t known_added_nodes(const struct mcomp *grid)
{
    return mcomp_total_nodes(grid) - mcomp_nodes(grid);
}

bool region_has_node(const struct region_call *call, struct region_directory *directory, uint32_t node)
{
    if (node >= mcomp_total_nodes(call->grid) && mcomp_refresh_nodes(call->grid, call->timeout_ms, NULL) != MCOMP_OK)
        return false;
    directory->added_nodes = known_added_nodes(call->grid);
    return node < mcomp_nodes(call->grid) + directory->added_nodes;
}

enum mcomp_status region_check_reachable(const struct region_call *call, const struct region_entry *entry)
{
    uint64_t end = entry->info.address + entry->info.bytes;
    struct err err;
    if (!entry->is_extended || end <= mcomp_total_size(call->grid))
        return MCOMP_OK;
    enum mcomp_status status = mcomp_refresh_nodes(call->grid, call->timeout_ms, call->error);
    if (status != MCOMP_OK || end <= mcomp_total_size(call->grid))
        return status;
    (void)err_set(&err, MCOMP_FAILED_PRECONDITION,
                  "region %s is on node %" PRIu64
                  ", which has not joined the grid: add that node to mcomp.cfg and start it",
                  entry->info.name, (end - 1) / mcomp_segment_size(call->grid));
    return region_set_error(call, &err);
}

/* ---- reading ---- */

/** All reads of a directory share one deadline, since they are repeated for as long as it changes. */
struct directory_reader {
    const struct region_call *call;
    uint64_t deadline_ns;
};

/** Read callback for struct region_source. The full error is left in call->error. */
static enum mcomp_status read_grid(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    const struct directory_reader *reader = self;
    const struct region_call *call = reader->call;
    enum mcomp_status status = region_io_check_retry(reader->deadline_ns, "reading the region directory", call->error);
    if (status == MCOMP_OK)
        status =
            mcomp_read(call->grid, address, bytes, length, region_io_remaining_ms(reader->deadline_ns), call->error);
    if (status == MCOMP_OK)
        return status;
    if (status == MCOMP_PERMISSION_DENIED)
        return err_set(err, status, "you may not read the region directory, which has the names: %s",
                       call->error->text);
    return err_set(err, status, "%s", call->error->text);
}

enum mcomp_status region_borrow_directory(const struct region_call *call, struct region_directory *directory)
{
    struct directory_reader reader = {call, region_io_deadline_ns(call->grid, call->timeout_ms)};
    struct region_source source = {
        .grid_bytes = mcomp_size(call->grid),
        .segment_bytes = mcomp_segment_size(call->grid),
        .atomic_bytes = mcomp_max_message(call->grid),
        .read = read_grid,
        .self = &reader,
    };
    struct err err;
    call->error->status = MCOMP_OK;
    *directory = (struct region_directory){0};
    /* The header is read by a request even with a cache, since only the reply shows that it is current and durable. */
    uint8_t header[REGION_HEADER_BYTES];
    enum mcomp_status status =
        call->cache ? read_grid(&reader, region_header_address(source.grid_bytes), header, sizeof header, &err)
                    : MCOMP_OK;
    if (status == MCOMP_OK && !(call->cache && call->cache->lend(call->cache->arg, header, directory)))
        status = region_directory_read(directory, &source, &err);
    if (status == MCOMP_OK && !directory->index)
        region_directory_index(directory);
    directory->added_nodes = known_added_nodes(call->grid);
    if (status == MCOMP_OK)
        return status;
    struct mcomp_error *error = call->error;
    if (error->status != status) /* the reads succeeded, but the contents are invalid */
        return region_set_error(call, &err);
    snprintf(error->text, sizeof error->text, "%s", err.text);
    return status;
}

static enum mcomp_status unshare_directory(const struct region_call *call, struct region_directory *directory)
{
    struct err err;
    if (region_directory_unshare(directory))
        return MCOMP_OK;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    return region_set_error(call, &err);
}

enum mcomp_status region_load_directory(const struct region_call *call, struct region_directory *directory)
{
    enum mcomp_status status = region_borrow_directory(call, directory);
    return status == MCOMP_OK ? unshare_directory(call, directory) : status;
}

/* ---- changing ---- */

/** Encodes entries into a buffer, which the caller frees. Returns NULL if out of memory. */
static uint8_t *encode_entries(const struct region_entry *const *entries, size_t count)
{
    uint8_t *bytes = calloc(count + 1, REGION_ENTRY_BYTES);
    for (size_t i = 0; bytes && i < count; i++)
        if (entries[i]->state != REGION_FREE)
            region_entry_encode(entries[i], bytes + i * REGION_ENTRY_BYTES);
    return bytes;
}

/** Writes the header and entries in one transaction, provided that the header still equals `expected`. */
static enum mcomp_status commit_update(const struct region_call *call, const uint8_t expected[REGION_HEADER_BYTES],
                                       const uint8_t header[REGION_HEADER_BYTES],
                                       const struct region_entry *const *entries,
                                       const struct region_header_swap *swaps, size_t count, bool *raced)
{
    struct mcomp_txn *txn;
    struct mcomp_txn_result result = {0};
    struct mcomp_error *error = call->error;
    uint64_t header_address = region_header_address(mcomp_size(call->grid));
    uint8_t *bytes = encode_entries(entries, count); /* must outlive the transaction */
    struct err err;
    if (!bytes) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return region_set_error(call, &err);
    }
    enum mcomp_status status = region_check_progress(call, header_address, REGION_HEADER_BYTES);
    if (status == MCOMP_OK)
        status = mcomp_txn_begin(call->grid, &txn, error);
    if (status != MCOMP_OK) {
        free(bytes);
        return status;
    }
    status = mcomp_txn_compare(txn, header_address, expected, REGION_HEADER_BYTES, error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, header_address, header, REGION_HEADER_BYTES, error);
    for (size_t i = 0; i < count && status == MCOMP_OK; i++)
        status = mcomp_txn_write(txn, region_entry_address(mcomp_size(call->grid), entries[i]->slot),
                                 bytes + i * REGION_ENTRY_BYTES, REGION_ENTRY_BYTES, error);
    for (size_t i = 0; swaps && i < count && status == MCOMP_OK; i++) {
        if (swaps[i].writes_entry_copy)
            status = mcomp_txn_write(txn, entries[i]->info.address + REGION_ENTRY_COPY_AT,
                                     bytes + i * REGION_ENTRY_BYTES, REGION_ENTRY_BYTES, error);
        if (!swaps[i].is_set || status != MCOMP_OK)
            continue;
        if (!swaps[i].is_unconditional)
            status = mcomp_txn_compare(txn, entries[i]->info.address, swaps[i].before, DICT_HEADER_BYTES, error);
        if (status == MCOMP_OK)
            status = mcomp_txn_write(txn, entries[i]->info.address, swaps[i].after, DICT_HEADER_BYTES, error);
    }
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, call->timeout_ms, &result, error);
    mcomp_txn_end(txn);
    free(bytes);
    *raced = result.outcome == MCOMP_TXN_COMPARE_FAILED;
    return *raced ? MCOMP_OK : status;
}

enum mcomp_status region_store_entries(const struct region_call *call, const struct region_directory *directory,
                                       const struct region_entry *const *entries, size_t count, bool *raced)
{
    return region_store_entries_and_swap(call, directory, entries, NULL, count, raced);
}

enum mcomp_status region_store_entries_and_swap(const struct region_call *call,
                                                const struct region_directory *directory,
                                                const struct region_entry *const *entries,
                                                const struct region_header_swap *swaps, size_t count, bool *raced)
{
    uint8_t before[REGION_HEADER_BYTES], after[REGION_HEADER_BYTES];
    struct region_header header = directory->header;
    region_header_encode(&header, before);
    header.generation++;
    for (size_t i = 0; i < count; i++) {
        const struct region_entry *entry = entries[i];
        header.used = entry->slot < header.used ? header.used : entry->slot + 1;
        header.next_id = entry->info.id < header.next_id ? header.next_id : entry->info.id + 1;
    }
    region_header_encode(&header, after);
    return commit_update(call, before, after, entries, swaps, count, raced);
}

enum mcomp_status region_store_entry(const struct region_call *call, const struct region_directory *directory,
                                     const struct region_entry *entry, bool *raced)
{
    return region_store_entries(call, directory, &entry, 1, raced);
}

enum mcomp_status region_store_slots(const struct region_call *call, const struct region_directory *directory,
                                     uint32_t slots)
{
    uint8_t before[REGION_HEADER_BYTES], after[REGION_HEADER_BYTES];
    struct region_header header = directory->header;
    bool raced;
    region_header_encode(&header, before);
    header.generation++;
    header.slots = slots;
    region_header_encode(&header, after);
    return commit_update(call, before, after, NULL, NULL, 0, &raced);
}

static enum mcomp_status report_directory_range_in_use(const struct region_call *call, uint64_t begin, uint64_t used)
{
    char size[UNITS_TEXT_BYTES];
    struct err err;
    (void)err_set(&err, MCOMP_FAILED_PRECONDITION,
                  "the region directory needs the last %s of the grid, from 0x%" PRIx64
                  " on, and the byte at 0x%" PRIx64
                  " there is not zero: move what is in use, and overwrite it with zeros",
                  units_format_bytes(mcomp_size(call->grid) - begin, size), begin, used);
    return region_set_error(call, &err);
}

/** Creates an empty directory. It is harmless if another client does so at the same time. */
static enum mcomp_status create_directory(const struct region_call *call)
{
    uint64_t segment_bytes = mcomp_segment_size(call->grid), grid_bytes = mcomp_size(call->grid), used;
    struct region_directory directory = {
        .grid_bytes = grid_bytes,
        .segment_bytes = segment_bytes,
        .header = {.slots = region_default_slots(segment_bytes), .generation = 1, .next_id = 1}};
    uint8_t zeros[REGION_HEADER_BYTES] = {0}, header[REGION_HEADER_BYTES];
    bool raced;
    struct err err;
    if (directory.header.slots == 0) {
        (void)err_set(&err, MCOMP_FAILED_PRECONDITION,
                      "the grid has no space for a region directory: its nodes need a segment_size of 8 KiB or more");
        return region_set_error(call, &err);
    }
    uint64_t begin = region_directory_start(&directory);
    enum mcomp_status status = region_find_used(call, begin, grid_bytes, &used);
    if (status != MCOMP_OK)
        return status;
    if (used < grid_bytes) {
        struct region_directory existing;
        status = region_load_directory(call, &existing);
        if (status == MCOMP_OK)
            region_directory_free(&existing);
        return status == MCOMP_NOT_FOUND ? report_directory_range_in_use(call, begin, used) : status;
    }
    region_header_encode(&directory.header, header);
    return commit_update(call, zeros, header, NULL, NULL, 0, &raced);
}

enum mcomp_status region_borrow_or_create_directory(const struct region_call *call, struct region_directory *directory)
{
    enum mcomp_status status = region_borrow_directory(call, directory);
    if (status != MCOMP_NOT_FOUND)
        return status;
    status = create_directory(call);
    return status == MCOMP_OK ? region_borrow_directory(call, directory) : status;
}

enum mcomp_status region_load_or_create_directory(const struct region_call *call, struct region_directory *directory)
{
    enum mcomp_status status = region_borrow_or_create_directory(call, directory);
    return status == MCOMP_OK ? unshare_directory(call, directory) : status;
}
