/* SPDX-License-Identifier: Apache-2.0 */
#include <inttypes.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/name.h"
#include "client/handle.h"
#include "client/regions/epochs.h"
#include "client/regions/grow_structure.h"
#include "client/regions/policy.h"
#include "client/regions/region_io.h"
#include "client/regions/remote.h"
#include "core/regions/entry_copy.h"
#include "core/structures/dict.h"
#include "core/structures/stored_length.h"
#include "mcomp_txn.h"

#define SCAN_BYTES_MAX (UINT64_C(64) << 20)

/** Sets a region's new length, and adjusts the first dimension of an array to match. */
static enum mcomp_status set_region_size(struct mcomp_region_info *info, uint64_t bytes, struct err *err)
{
    if (bytes < info->bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "region %s has %" PRIu64 " bytes already: give its new length, which must be larger", info->name,
                       info->bytes);
    if (info->type[0]) {
        uint64_t row = info->dimensions > 0 ? info->bytes / info->shape[0] : 0;
        if (row == 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "region %s holds a single value of type %s, and cannot grow",
                           info->name, info->type);
        if (bytes % row != 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "region %s holds an array whose rows have %" PRIu64
                           " bytes: its length must be a multiple of that",
                           info->name, row);
        info->shape[0] = bytes / row;
    }
    info->bytes = bytes;
    return MCOMP_OK;
}

/** Returns true if the region holds a dictionary, job queue or event log, or cannot be read. The name alone is not
 *  enough, since an application may use it for its own data. */
static bool holds_structure(const struct region_call *call, const struct mcomp_region_info *info)
{
    struct mcomp_error ignored;
    char magic[5];
    return region_is_structure_name(info->name) && !info->type[0] && info->bytes >= sizeof magic &&
           (mcomp_read(call->grid, info->address, magic, sizeof magic, call->timeout_ms, &ignored) != MCOMP_OK ||
            memcmp(magic, "mcomp", sizeof magic) == 0);
}

/** Returns the address up to which the region may extend: the next region, the end of its area, or the end of its
 *  node. */
static uint64_t growth_limit(const struct region_call *call, const struct region_directory *directory,
                             const struct region_entry *entry)
{
    const struct mcomp_region_info *info = &entry->info;
    uint64_t limit = region_area(directory, entry->is_extended).to,
             node_end = (info->address / directory->segment_bytes + 1) * directory->segment_bytes;
    if (limit < info->address + info->bytes || region_is_placeholder(entry))
        return info->address + info->bytes;
    const struct region_entry *next = region_find_overlap(directory, info->address + info->bytes, limit, entry);
    if (next)
        limit = next->info.address > info->address ? next->info.address
                                                   : info->address + info->bytes; /* an alias cannot grow */
    return node_end < limit &&
                   (info->one_node || (info->address + info->bytes <= node_end && holds_structure(call, info)))
               ? node_end
               : limit;
}

/** Lowers the result of growth_limit() to what a policy allows. */
static uint64_t apply_limits(const struct region_limits *limits, uint64_t old_end, uint64_t limit)
{
    for (const struct region_span *span = limits->excluded; span && span < limits->excluded + limits->excluded_count;
         span++) {
        if (span->to > old_end && span->from < limit)
            limit = span->from;
    }
    limit -= limits->whole_pages ? limit % REGION_PAGE_BYTES : 0;
    return MAX(limit, old_end);
}

static enum mcomp_status report_no_space(const struct region_call *call, const struct mcomp_region_info *info,
                                         uint64_t limit)
{
    struct err err;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED,
                  "region %s cannot have more than %" PRIu64
                  " bytes where it is, since the bytes after it are in use or on another node: create a larger one "
                  "and copy",
                  info->name, limit - info->address);
    return region_set_error(call, &err);
}

enum mcomp_status region_find_limit(const struct region_call *call, const struct region_directory *directory,
                                    const struct region_entry *entry, uint64_t requested, uint64_t *max_bytes)
{
    const struct mcomp_region_info *info = &entry->info;
    uint64_t end = info->address + info->bytes, limit = growth_limit(call, directory, entry), used;
    limit = requested < limit - info->address ? info->address + requested : limit;
    uint64_t read_end = limit - end < SCAN_BYTES_MAX ? limit : end + SCAN_BYTES_MAX;
    enum mcomp_status status = region_find_used(call, end, read_end, &used);
    *max_bytes = (status == MCOMP_OK && used < read_end ? used : limit) - info->address;
    return status;
}

/** Completes a resize. An event log never reports that it is full, so its clients would not notice the new size.
 *  Starting a new region epoch makes them look it up again. */
static enum mcomp_status finish_grow(const struct region_call *call, const struct mcomp_region_info *info)
{
    bool is_log = strncmp(info->name, REGION_LOG_PREFIX, sizeof REGION_LOG_PREFIX - 1) == 0;
    return is_log ? region_renew_epochs(call, info->address, 1) : MCOMP_OK;
}

/** Adds a write of a structure's stored length to `txn`. Only this makes the clients of a cache notice the new size,
 * and the node guard the added bytes. The write requires that the directory still has the entry, which a restore may
 * undo. */
static enum mcomp_status write_stored_length(struct mcomp_txn *txn, const struct mcomp *grid,
                                             const struct region_entry *entry,
                                             const uint8_t encoded[REGION_ENTRY_BYTES],
                                             const struct stored_length *length)
{
    enum mcomp_status status =
        mcomp_txn_compare(txn, region_entry_address(mcomp_size(grid), entry->slot), encoded, REGION_ENTRY_BYTES, NULL);
    return status == MCOMP_OK ? mcomp_txn_write(txn, length->address + STORED_LENGTH_AT, length, sizeof *length, NULL)
                              : status;
}

/** Updates the entry copy of a structure, so that its new length survives the loss of the directory, and its stored
 *  length. This is optional: errors are ignored. */
static void update_entry_copy_after_growth(const struct region_call *call, const struct region_entry *entry)
{
    const struct mcomp_region_info *info = &entry->info;
    const struct stored_length length = {info->address, info->bytes};
    uint8_t header[DICT_HEADER_BYTES], copy[REGION_ENTRY_BYTES];
    struct mcomp_txn *txn;
    struct dict dict;
    struct err ignored;
    if (!region_is_structure_name(info->name) || info->type[0] || info->bytes < DICT_BLOCK_BYTES ||
        mcomp_read(call->grid, info->address, header, sizeof header, call->timeout_ms, NULL) != MCOMP_OK ||
        dict_parse_header(header, info->bytes, &dict, &ignored) != MCOMP_OK ||
        dict.first < REGION_ENTRY_COPY_AT + sizeof copy || mcomp_txn_begin(call->grid, &txn, NULL) != MCOMP_OK)
        return;
    region_entry_encode(entry, copy);
    /* it may have migrated by now */
    if (mcomp_txn_compare(txn, info->address, header, DICT_RANGE_FIELDS_BYTES, NULL) == MCOMP_OK &&
        (!stored_length_fits(&dict) || write_stored_length(txn, call->grid, entry, copy, &length) == MCOMP_OK) &&
        mcomp_txn_write(txn, info->address + REGION_ENTRY_COPY_AT, copy, sizeof copy, NULL) == MCOMP_OK)
        (void)!mcomp_txn_commit(txn, call->timeout_ms, NULL, NULL);
    mcomp_txn_end(txn);
}

/** Tries once to grow the region. Sets *again if the directory changed concurrently, or if space was freed. */
static enum mcomp_status try_grow(const struct region_call *call, struct region_directory *directory, const char *name,
                                  uint64_t bytes, bool *again)
{
    const struct region_entry *found;
    struct err err;
    if (region_lookup(directory, name, &found, &err) != MCOMP_OK)
        return region_set_error(call, &err);
    struct region_entry entry = *found;
    if (set_region_size(&entry.info, bytes, &err) != MCOMP_OK)
        return region_set_error(call, &err);
    if (bytes == found->info.bytes)
        return finish_grow(call, &found->info);
    struct region_limits limits;
    enum mcomp_status status = region_admit(call, directory, found, &entry, &limits);
    if (status != MCOMP_OK)
        return status;
    if (found->is_extended) /* The end of the area depends on whether a later node has joined. */
        (void)region_has_node(call, directory,
                              (uint32_t)((found->info.address + found->info.bytes - 1) / directory->segment_bytes) + 1);
    uint64_t old_end = found->info.address + found->info.bytes,
             limit = apply_limits(&limits, old_end, growth_limit(call, directory, found)), used;
    if (bytes > limit - entry.info.address) {
        const struct region_entry *next = region_find_overlap(directory, old_end, limit + 1, found);
        *again = next && next->state == REGION_DROPPED && !call->policy;
        return *again ? region_clear_dropped(call, directory, next->info.id)
                      : report_no_space(call, &found->info, limit);
    }
    uint64_t end = region_occupied_bytes(&limits, entry.info.address + bytes);
    status = region_renew_epochs(call, old_end, end - old_end);
    if (status == MCOMP_OK)
        status = region_find_used(call, old_end, end, &used);
    if (status == MCOMP_OK && used < end)
        return report_no_space(call, &found->info, used);
    if (status == MCOMP_OK)
        status = region_store_entry(call, directory, &entry, again);
    if (status != MCOMP_OK || *again)
        return status;
    update_entry_copy_after_growth(call, &entry);
    return finish_grow(call, &entry.info);
}

enum mcomp_status region_grow_for_user(const struct region_call *call, const struct region_key *key, uint64_t bytes)
{
    enum mcomp_status status = MCOMP_OK;
    for (bool again = true; again && status == MCOMP_OK;) {
        struct region_directory directory;
        struct err err;
        again = false;
        status = region_load_directory(call, &directory);
        if (status != MCOMP_OK)
            break;
        const struct region_entry *entry = region_find_by_key(&directory, key);
        if (entry && entry->state == REGION_IN_USE) {
            status = try_grow(call, &directory, key->name, bytes, &again);
        } else {
            (void)err_set(&err, MCOMP_NOT_FOUND, "region %s was dropped", key->name);
            status = region_set_error(call, &err);
        }
        region_directory_free(&directory);
    }
    return status;
}

/** Like try_grow(), but has the directory's node do it. */
static enum mcomp_status try_grow_remotely(const struct region_call *call, const struct mcomp_region_info *info,
                                           uint64_t bytes, uint64_t deadline_ns, bool *again)
{
    enum mcomp_status status = region_remote_grow(call, info, bytes);
    *again = status == MCOMP_NOT_FOUND && clock_mono_ns() < deadline_ns; /* another region may have the name by now */
    return *again ? MCOMP_OK : status;
}

/** Returns true if the region now has another address. Keeps the call's error. */
static bool has_moved(const struct region_call *call, const struct mcomp_region_info *info)
{
    struct mcomp_error ignored;
    struct region_call lookup = {.grid = call->grid, .timeout_ms = call->timeout_ms, .error = &ignored};
    struct region_entry now;
    return region_read_entry(&lookup, info->name, &now) == MCOMP_OK && now.info.address != info->address;
}

/** Lets the node migrate a structure that has no space where it is. Keeps the error if the region holds other data, or
 *  if the node does not migrate. */
static enum mcomp_status migrate_structure(const struct region_call *call, const struct region_entry *entry,
                                           uint64_t bytes, uint64_t deadline_ns, bool *again)
{
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    if (clock_mono_ns() >= deadline_ns)
        return status;
    if (holds_structure(call, &entry->info))
        status = region_request_length(call, &entry->info, bytes);
    else if (region_is_structure_name(entry->info.name) && has_moved(call, &entry->info))
        status = MCOMP_OK;
    *again = status == MCOMP_OK;
    return status;
}

enum mcomp_status mcomp_region_grow(struct mcomp *grid, const char *name, uint64_t bytes, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    if (!name)
        return error_null(error, "the name");
    char stored[MCOMP_REGION_NAME_BYTES];
    name = name_encode_if_valid(name, stored);
    struct mcomp_error local_error;
    struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error};
    uint64_t deadline_ns = region_io_deadline_ns(grid, timeout_ms);
    enum mcomp_status status = MCOMP_OK;
    bool has_migrated = false;
    for (bool again = true; again && status == MCOMP_OK;) {
        struct region_entry entry;
        again = false;
        status = region_read_entry(&call, name, &entry);
        if (status != MCOMP_OK || (has_migrated && entry.info.bytes >= bytes))
            break;
        status = try_grow_remotely(&call, &entry.info, bytes, deadline_ns, &again);
        if (status == MCOMP_RESOURCE_EXHAUSTED) {
            status = migrate_structure(&call, &entry, bytes, deadline_ns, &again);
            has_migrated = true;
        }
    }
    return status == MCOMP_NOT_FOUND ? region_explain_missing(&call, name) : status;
}
