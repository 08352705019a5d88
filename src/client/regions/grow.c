/* SPDX-License-Identifier: Apache-2.0 */
#include <inttypes.h>
#include <string.h>

#include "client/regions/epochs.h"

#define LOOK_BYTES (UINT64_C(64) << 20)

/** The new length, and the shape that goes with it. */
static enum mcomp_status resize(struct mcomp_region_info *info, uint64_t bytes, struct err *err)
{
    if (bytes < info->bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "region %s has %" PRIu64 " bytes already: give its new length, which must be larger", info->name,
                       info->bytes);
    if (info->type[0]) {
        uint64_t row = info->dimensions > 0 ? info->bytes / info->shape[0] : 0;
        if (row == 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT, "region %s holds a single value of type %s, and cannot grow", info->name, info->type);
        if (bytes % row != 0)
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "region %s holds an array whose rows have %" PRIu64 " bytes: its length must be a multiple of that", info->name, row);
        info->shape[0] = bytes / row;
    }
    info->bytes = bytes;
    return MCOMP_OK;
}

/** Does it hold a dictionary, a queue or a log? Programs may have chosen such a name for data of their own. If it cannot be read, it counts as one. */
static bool holds_structure(const struct region_call *call, const struct mcomp_region_info *info)
{
    struct mcomp_error ignored;
    char head[5];
    return region_is_for_structure(info->name) && !info->type[0] && info->bytes >= sizeof head &&
           (mcomp_read(call->grid, info->address, head, sizeof head, call->timeout_ms, &ignored) != MCOMP_OK || memcmp(head, "mcomp", sizeof head) == 0);
}

/** Where the bytes end that the region could have. */
static uint64_t limit_of(const struct region_call *call, const struct region_directory *directory, const struct region_entry *entry)
{
    const struct mcomp_region_info *info = &entry->info;
    uint64_t limit = region_directory_begin(directory), border = (info->address / directory->segment_bytes + 1) * directory->segment_bytes;
    const struct region_entry *next = region_meets(directory, info->address + info->bytes, limit, entry);
    if (next)
        limit = next->info.address;
    return border < limit && (info->one_node || (info->address + info->bytes <= border && holds_structure(call, info))) ? border : limit;
}

static enum mcomp_status fail_room(const struct region_call *call, const struct mcomp_region_info *info, uint64_t limit)
{
    struct err err;
    (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED,
                  "region %s cannot have more than %" PRIu64 " bytes where it is, since those behind it are in use or on another node: create a larger one "
                  "and copy", info->name, limit - info->address);
    return region_fail(call, &err);
}

enum mcomp_status region_find_limit(const struct region_call *call, const struct region_directory *directory, const struct region_entry *entry,
                                    uint64_t wanted, uint64_t *most)
{
    const struct mcomp_region_info *info = &entry->info;
    uint64_t end = info->address + info->bytes, limit = limit_of(call, directory, entry), used;
    limit = wanted < limit - info->address ? info->address + wanted : limit;
    uint64_t read_end = limit - end < LOOK_BYTES ? limit : end + LOOK_BYTES;
    enum mcomp_status status = region_find_used(call, end, read_end, &used);
    *most = (status == MCOMP_OK && used < read_end ? used : limit) - info->address;
    return status;
}

/** It has its new length. A log of events is never full, so no program would look how long it is, but its node has this done when it has a new epoch. */
static enum mcomp_status finish(const struct region_call *call, const struct mcomp_region_info *info)
{
    bool is_log = strncmp(info->name, REGION_LOG_PREFIX, sizeof REGION_LOG_PREFIX - 1) == 0;
    return is_log ? region_renew_epochs(call, info->address, 1) : MCOMP_OK;
}

/** One attempt with the directory as it is. *again: somebody changed it, or room was made. */
static enum mcomp_status attempt(const struct region_call *call, const struct region_directory *directory, const char *name, uint64_t bytes, bool *again)
{
    const struct region_entry *found;
    struct err err;
    if (region_look_up(directory, name, &found, &err) != MCOMP_OK)
        return region_fail(call, &err);
    struct region_entry entry = *found;
    if (resize(&entry.info, bytes, &err) != MCOMP_OK)
        return region_fail(call, &err);
    if (bytes == found->info.bytes)
        return finish(call, &found->info);
    uint64_t old_end = found->info.address + found->info.bytes, limit = limit_of(call, directory, found), used;
    if (bytes > limit - entry.info.address) {
        const struct region_entry *next = region_meets(directory, old_end, limit + 1, found);
        *again = next && next->state == REGION_DROPPED;
        return *again ? region_clear_dropped(call, directory, next->info.id) : fail_room(call, &found->info, limit);
    }
    uint64_t end = entry.info.address + bytes;
    enum mcomp_status status = region_renew_epochs(call, old_end, end - old_end);
    if (status == MCOMP_OK)
        status = region_find_used(call, old_end, end, &used);
    if (status == MCOMP_OK && used < end)
        return fail_room(call, &found->info, used);
    if (status == MCOMP_OK)
        status = region_store(call, directory, &entry, again);
    return status == MCOMP_OK && !*again ? finish(call, &entry.info) : status;
}

enum mcomp_status mcomp_region_grow(struct mcomp *grid, const char *name, uint64_t bytes, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error own;
    struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &own};
    enum mcomp_status status = MCOMP_OK;
    for (bool again = true; again && status == MCOMP_OK;) {
        struct region_directory directory;
        again = false;
        status = region_load(&call, &directory);
        if (status == MCOMP_OK) {
            status = attempt(&call, &directory, name, bytes, &again);
            region_directory_free(&directory);
        }
    }
    return status;
}
