/* SPDX-License-Identifier: Apache-2.0 */
/* A region is dropped in three steps: its entry becomes one of a dropped region; its bytes are overwritten with zeros; the entry goes. Anybody may do the last
 * two, and several at once. Each transaction that stores zeros compares the entry's id, which no other region ever gets: so one that comes late changes
 * nothing. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/regions/epochs.h"
#include "mcomp_txn.h"

#define CLEAR_BYTES (UINT64_C(1) << 20) /* at once, at most */

/** Zeros into a range on one node, as long as the entry is there. *gone: it is not. */
static enum mcomp_status clear_part(const struct region_call *call, const uint8_t *entry, uint64_t entry_address, uint64_t at, const void *zeros,
                                    uint64_t length, bool *gone)
{
    struct mcomp_txn *txn;
    struct mcomp_txn_result result = {0};
    enum mcomp_status status = mcomp_txn_begin(call->grid, &txn, call->error);
    if (status != MCOMP_OK)
        return status;
    status = mcomp_txn_compare(txn, entry_address, entry, REGION_ID_BYTES, call->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, at, zeros, length, call->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, call->timeout_ms, &result, call->error);
    mcomp_txn_end(txn);
    *gone = result.outcome == MCOMP_TXN_COMPARE_FAILED;
    return *gone ? MCOMP_OK : status;
}

static enum mcomp_status clear_bytes(const struct region_call *call, const struct region_directory *directory, const struct region_entry *entry, bool *gone)
{
    uint8_t bytes[REGION_ENTRY_BYTES];
    uint64_t entry_address = region_entry_address(directory->grid_bytes, entry->place), segment = directory->segment_bytes;
    uint64_t at = entry->info.address, end = at + entry->info.bytes, most = mcomp_max_message(call->grid) / 2;
    most = most < CLEAR_BYTES ? most : CLEAR_BYTES;
    void *zeros = calloc(1, most);
    struct err err;
    if (!zeros) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory while the bytes of a dropped region are cleared");
        return region_fail(call, &err);
    }
    region_entry_encode(entry, bytes);
    enum mcomp_status status = region_find_used(call, at, end, &at);
    while (status == MCOMP_OK && at < end && !*gone) {
        uint64_t border = (at / segment + 1) * segment, length = (end < border ? end : border) - at;
        length = length < most ? length : most;
        status = clear_part(call, bytes, entry_address, at, zeros, length, gone);
        if (status == MCOMP_OK && !*gone)
            status = region_find_used(call, at + length, end, &at);
    }
    free(zeros);
    return status;
}

/** Free the places of dropped regions whose bytes are zero. */
static enum mcomp_status remove_entry(const struct region_call *call, uint64_t id)
{
    for (bool raced = true; raced;) {
        struct region_directory directory;
        enum mcomp_status status = region_load(call, &directory);
        if (status != MCOMP_OK)
            return status;
        raced = false;
        for (size_t i = 0; i < directory.count && status == MCOMP_OK && !raced; i++) {
            struct region_entry entry = directory.entries[i];
            if (entry.info.id != id)
                continue;
            entry.state = REGION_FREE;
            status = region_store(call, &directory, &entry, &raced);
        }
        region_directory_free(&directory);
        if (status != MCOMP_OK)
            return status;
    }
    return MCOMP_OK;
}

enum mcomp_status region_clear_dropped(const struct region_call *call, const struct region_directory *directory, uint64_t id)
{
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < directory->count && status == MCOMP_OK; i++) {
        const struct region_entry *entry = &directory->entries[i];
        bool gone = false;
        if (entry->state != REGION_DROPPED || (id != 0 && entry->info.id != id))
            continue;
        status = region_renew_epochs(call, entry->info.address, entry->info.bytes);
        if (status == MCOMP_OK)
            status = clear_bytes(call, directory, entry, &gone);
        if (status == MCOMP_OK && !gone)
            status = remove_entry(call, entry->info.id);
    }
    return status;
}

static void tell_unfinished(struct mcomp_error *error)
{
    char text[MCOMP_ERROR_TEXT_BYTES];
    snprintf(text, sizeof text, "%s", error->text);
    snprintf(error->text, sizeof error->text, "the region is dropped, but its bytes are not all zero yet; the next client that needs the room clears "
             "them. %.400s",
             text);
}

/** Which entries go, and what becomes of them: that of this name and, if it is a dictionary, those of its other parts. Errors: NOT_FOUND; FAILED_PRECONDITION:
 *  it is a part itself. */
static enum mcomp_status select_entries(struct region_directory *directory, const char *name, const struct region_entry **selected, size_t *count,
                                        struct err *err)
{
    char whole[MCOMP_REGION_NAME_BYTES];
    const struct region_entry *found = region_find(directory, name);
    *count = 0;
    if (found && region_part_of(&found->info, whole) && region_find(directory, whole))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "region %s is a part of the dictionary in %s: drop that", name, whole);
    for (size_t i = 0; i < directory->count && *count < REGION_DICT_PARTS_MAX; i++) {
        struct region_entry *entry = &directory->entries[i];
        const char *own = entry->info.name;
        if (entry->state != REGION_IN_USE || (strcmp(own, name) != 0 && !(region_part_of(&entry->info, whole) && strcmp(whole, name) == 0)))
            continue;
        selected[(*count)++] = entry;
        entry->state = entry->info.in_place ? REGION_FREE : REGION_DROPPED;
    }
    return *count ? MCOMP_OK : region_look_up(directory, name, &found, err);
}

/** Clear what they had. */
static enum mcomp_status finish(const struct region_call *call, const struct region_directory *directory, const struct region_entry *const *dropped,
                                size_t count)
{
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < count && status == MCOMP_OK; i++) {
        const struct mcomp_region_info *info = &dropped[i]->info;
        if (info->in_place) {
            status = region_renew_epochs(call, info->address, info->bytes);
            continue;
        }
        status = region_clear_dropped(call, directory, info->id);
        if (status != MCOMP_OK)
            tell_unfinished(call->error);
    }
    return status;
}

enum mcomp_status mcomp_region_drop(struct mcomp *grid, const char *name, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error own;
    struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &own};
    for (;;) {
        struct region_directory directory;
        const struct region_entry *dropped[REGION_DICT_PARTS_MAX];
        size_t count;
        struct err err;
        bool raced = false;
        enum mcomp_status status = region_load(&call, &directory);
        if (status != MCOMP_OK)
            return status;
        if (select_entries(&directory, name, dropped, &count, &err) != MCOMP_OK) {
            region_directory_free(&directory);
            return region_fail(&call, &err);
        }
        status = region_store_all(&call, &directory, dropped, count, &raced);
        if (status == MCOMP_OK && !raced)
            status = finish(&call, &directory, dropped, count);
        region_directory_free(&directory);
        if (status != MCOMP_OK || !raced)
            return status;
    }
}
