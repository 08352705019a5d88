/* SPDX-License-Identifier: Apache-2.0 */
/* Drops regions, in three steps: mark the entry as dropped, zero the memory, free the entry. Any client may run the
 * last two steps, even several at once. Each zeroing transaction compares the entry's id, which is never reused, so a
 * late one changes nothing. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/limits.h"
#include "base/minmax.h"
#include "base/name.h"
#include "client/handle.h"
#include "client/regions/epochs.h"
#include "client/regions/look_up.h"
#include "client/regions/policy.h"
#include "client/regions/remote.h"
#include "core/regions/lock_table.h"
#include "core/structures/dict_layout.h"
#include "mcomp_txn.h"

#define CLEAR_BYTES (UINT64_C(1) << 20) /* maximum bytes zeroed per transaction */
#define PROBE_TIMEOUT_DIVISOR 4u

/** Zeroes a range on one node, provided that the directory entry is unchanged. Otherwise sets *removed. */
static enum mcomp_status clear_range(const struct region_call *call, const uint8_t *entry, uint64_t entry_address,
                                     uint64_t at, const void *zeros, uint64_t length, bool *removed)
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
    *removed = result.outcome == MCOMP_TXN_COMPARE_FAILED;
    return *removed ? MCOMP_OK : status;
}

/** Shortens [*at, *at + *length) to exclude the aliases of `table`, which outlive it as ordinary regions. */
static void skip_aliases(const struct region_directory *directory, const struct mcomp_region_info *table, uint64_t *at,
                         uint64_t *length)
{
    uint64_t end = *at + *length;
    for (size_t i = 0; i < directory->count; i++) {
        const struct mcomp_region_info *alias = &directory->entries[i].info;
        if (!region_is_alias_of(alias, table) || alias->address >= end || alias->address + alias->bytes <= *at)
            continue;
        if (alias->address > *at)
            end = alias->address;
        else
            *at = alias->address + alias->bytes;
    }
    *length = end > *at ? end - *at : 0;
}

static enum mcomp_status clear_region(const struct region_call *call, const struct region_directory *directory,
                                      const struct region_entry *entry, bool *removed)
{
    uint8_t bytes[REGION_ENTRY_BYTES];
    uint64_t entry_address = region_entry_address(directory->grid_bytes, entry->slot),
             segment = directory->segment_bytes;
    uint64_t at = entry->info.address, end = at + entry->info.bytes, chunk = mcomp_max_message(call->grid) / 2;
    chunk = MIN(chunk, CLEAR_BYTES);
    void *zeros = calloc(1, chunk);
    struct err err;
    if (!zeros) {
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory while the bytes of a dropped region are cleared");
        return region_set_error(call, &err);
    }
    region_entry_encode(entry, bytes);
    enum mcomp_status status = region_find_used(call, at, end, &at);
    while (status == MCOMP_OK && at < end && !*removed) {
        uint64_t node_end = (at / segment + 1) * segment, length = MIN(end, node_end) - at;
        length = MIN(length, chunk);
        skip_aliases(directory, &entry->info, &at, &length);
        status = clear_range(call, bytes, entry_address, at, zeros, length, removed);
        if (status == MCOMP_OK && !*removed)
            status = region_find_used(call, at + length, end, &at);
    }
    free(zeros);
    return status;
}

/** Frees the directory slot of a dropped region whose memory has been zeroed. */
static enum mcomp_status remove_entry(const struct region_call *call, uint64_t id)
{
    for (bool raced = true; raced;) {
        struct region_directory directory;
        enum mcomp_status status = region_borrow_directory(call, &directory);
        if (status != MCOMP_OK)
            return status;
        raced = false;
        for (size_t i = 0; i < directory.count && status == MCOMP_OK && !raced; i++) {
            struct region_entry entry = directory.entries[i];
            if (entry.info.id != id)
                continue;
            entry.state = REGION_FREE;
            status = region_store_entry(call, &directory, &entry, &raced);
        }
        region_directory_free(&directory);
        if (status != MCOMP_OK)
            return status;
    }
    return MCOMP_OK;
}

enum mcomp_status region_clear_dropped(const struct region_call *call, const struct region_directory *directory,
                                       uint64_t id)
{
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < directory->count && status == MCOMP_OK; i++) {
        const struct region_entry *entry = &directory->entries[i];
        bool removed = false, is_viewed = false;
        if (entry->state != REGION_DROPPED || (id != 0 && entry->info.id != id))
            continue;
        status = region_check_reachable(call, entry);
        if (status == MCOMP_OK)
            status = region_renew_epochs_for_drop(call, entry->info.address, entry->info.bytes, &is_viewed);
        if (is_viewed) /* the next client that needs the space tries again */
            continue;
        if (status == MCOMP_OK)
            status = clear_region(call, directory, entry, &removed);
        if (status == MCOMP_OK && !removed)
            status = remove_entry(call, entry->info.id);
    }
    return status;
}

static void report_incomplete_drop(struct mcomp_error *error)
{
    char text[MCOMP_ERROR_TEXT_BYTES];
    snprintf(text, sizeof text, "%s", error->text);
    snprintf(error->text, sizeof error->text,
             "the region is dropped, but its bytes are not all zero yet; the next client that needs the space clears "
             "them. %.400s",
             text);
}

/** Marks the named region, and the other parts of a dictionary, as dropped in the local copy of the directory, and
 *  lists their entries.
 *  Errors: NOT_FOUND; FAILED_PRECONDITION if the name is that of a secondary part, or of the placeholder while it is
 *  needed. */
static enum mcomp_status select_entries(struct region_directory *directory, const char *name,
                                        const struct region_entry **selected, size_t *count, struct err *err)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    const struct region_entry *found = region_find(directory, name);
    *count = 0;
    if (found && region_part_number(&found->info, base_name) && region_find(directory, base_name))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "region %s is a part of the dictionary in %s: drop that", name,
                       base_name);
    for (size_t i = 0; found && region_is_placeholder(found) && i < directory->count; i++)
        if (directory->entries[i].is_extended)
            return err_set(err, MCOMP_FAILED_PRECONDITION,
                           "region %s must stay while regions are on added nodes, such as %s", name,
                           directory->entries[i].info.name);
    for (size_t i = 0; i < directory->count && *count < REGION_DICT_PARTS_MAX; i++) {
        struct region_entry *entry = &directory->entries[i];
        const char *entry_name = entry->info.name;
        if (entry->state != REGION_IN_USE ||
            (!region_names_are_equal(entry_name, name) &&
             !(region_part_number(&entry->info, base_name) && region_names_are_equal(base_name, name))))
            continue;
        selected[(*count)++] = entry;
        entry->state = entry->info.in_place ? REGION_FREE : REGION_DROPPED;
    }
    return *count ? MCOMP_OK : region_lookup(directory, name, &found, err);
}

/** Zeroes the memory of the dropped regions. In-place regions keep their data, so for them it only starts new epochs,
 *  which invalidates open handles. */
static enum mcomp_status finish_drop(const struct region_call *call, const struct region_directory *directory,
                                     const struct region_entry *const *dropped, size_t count)
{
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < count && status == MCOMP_OK; i++) {
        const struct mcomp_region_info *info = &dropped[i]->info;
        if (info->in_place) {
            status = region_check_reachable(call, dropped[i]);
            if (status == MCOMP_OK)
                status = region_renew_epochs(call, info->address, info->bytes);
            continue;
        }
        status = region_clear_dropped(call, directory, info->id);
        if (status != MCOMP_OK)
            report_incomplete_drop(call->error);
    }
    return status;
}

/** Adds a tombstone for each part of a structure, so that old handles cannot write to it once its name is free. Skips
 *  nodes that do not respond, since they must not prevent the drop, and deducts their time from call->timeout_ms. */
static void add_tombstones(struct region_call *call, const struct region_entry *const *dropped, size_t count,
                           struct region_header_swap *swaps)
{
    bool is_down[GRID_NODES_MAX] = {0};
    struct mcomp_error ignored;
    struct region_call probe = *call;
    probe.error = &ignored;
    for (size_t i = 0; i < count; i++) {
        const struct mcomp_region_info *part = &dropped[i]->info;
        uint64_t node = part->address / mcomp_segment_size(call->grid);
        if (swaps[i].is_set || part->in_place || part->bytes < DICT_HEADER_BYTES || !name_has_prefix(part->name) ||
            node >= GRID_NODES_MAX || is_down[node])
            continue;
        probe.timeout_ms = call->timeout_ms / PROBE_TIMEOUT_DIVISOR + 1;
        is_down[node] = region_check_progress(&probe, part->address, DICT_HEADER_BYTES) != MCOMP_OK ||
                        region_check_reachable(&probe, dropped[i]) != MCOMP_OK ||
                        mcomp_read(call->grid, part->address, swaps[i].before, DICT_HEADER_BYTES, probe.timeout_ms,
                                   &ignored) != MCOMP_OK;
        if (is_down[node]) {
            call->timeout_ms -= call->timeout_ms / PROBE_TIMEOUT_DIVISOR;
        } else if (dict_has_magic(swaps[i].before)) {
            swaps[i].is_set = swaps[i].is_unconditional = true;
            dict_init_tombstone(swaps[i].after);
        }
    }
}

/** Keeps a program that means a dictionary from dropping a table of that name, and the reverse. It goes by the headers
 *  that add_tombstones() has read. */
static enum mcomp_status check_kind(const struct region_call *call, const char *name,
                                    const struct region_header_swap *swaps, size_t count, bool is_table)
{
    for (size_t i = 0; i < count; i++) {
        struct dict dict;
        struct err err;
        if (!swaps[i].is_set || dict_parse_header(swaps[i].before, DICT_ANY_LENGTH, &dict, &err) != MCOMP_OK ||
            (dict_kind(&dict) == DICTIONARY_TABLE) == is_table)
            continue;
        (void)err_set(&err, MCOMP_FAILED_PRECONDITION, "%s was not dropped, because it is %s", name,
                      is_table ? "no table: use 'mcomp dict drop'" : "a table: use 'mcomp table drop'");
        return region_set_error(call, &err);
    }
    return MCOMP_OK;
}

/** Tries once to drop the region. Sets *raced if the directory changed concurrently. */
static enum mcomp_status try_drop(const struct region_call *call, struct region_directory *directory, const char *name,
                                  region_drop_check *check, bool is_table, uint32_t attempt, bool *raced)
{
    const struct region_entry *dropped[REGION_DICT_PARTS_MAX];
    struct region_limits unused;
    size_t count;
    struct err err;
    if (select_entries(directory, name, dropped, &count, &err) != MCOMP_OK)
        return region_set_error(call, &err);
    struct region_header_swap *swaps = calloc(REGION_DICT_PARTS_MAX, sizeof *swaps);
    if (!swaps)
        return error_memory(call->error);
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < count && status == MCOMP_OK; i++)
        status = region_admit(call, directory, dropped[i], NULL, &unused);
    for (size_t i = 0; check && i < count && status == MCOMP_OK; i++) {
        status = region_check_reachable(call, dropped[i]);
        if (status == MCOMP_OK)
            status = check(call, &dropped[i]->info, attempt, &swaps[i]);
    }
    struct region_call remaining = *call;
    if (status == MCOMP_OK && call->policy) /* Clients get here only with servers that may not know tombstones. */
        add_tombstones(&remaining, dropped, count, swaps);
    if (status == MCOMP_OK)
        status = check_kind(call, name, swaps, count, is_table);
    if (status == MCOMP_OK)
        status = region_store_entries_and_swap(&remaining, directory, dropped, swaps, count, raced);
    free(swaps);
    return status == MCOMP_OK && !*raced ? finish_drop(&remaining, directory, dropped, count) : status;
}

/** Zeroes the dropped regions of this name, and the dropped parts of its dictionary. */
static enum mcomp_status resume_drop(const struct region_call *call, const struct region_directory *directory,
                                     const char *name)
{
    const struct region_entry *dropped[REGION_DICT_PARTS_MAX];
    char base_name[MCOMP_REGION_NAME_BYTES];
    struct region_limits unused;
    size_t count = 0;
    for (size_t i = 0; i < directory->count && count < REGION_DICT_PARTS_MAX; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (entry->state == REGION_DROPPED &&
            (strcmp(entry->info.name, name) == 0 ||
             (region_part_number(&entry->info, base_name) && strcmp(base_name, name) == 0)))
            dropped[count++] = entry;
    }
    for (size_t i = 0; i < count; i++) {
        if (region_admit(call, directory, dropped[i], NULL, &unused) != MCOMP_OK)
            return call->error->status;
    }
    return finish_drop(call, directory, dropped, count);
}

enum mcomp_status region_drop_for_user(const struct region_call *call, const struct region_key *key,
                                       region_drop_check *check, bool is_table)
{
    enum mcomp_status status = MCOMP_OK;
    uint32_t attempt = 0;
    for (bool raced = true; raced && status == MCOMP_OK; attempt++) {
        struct region_directory directory;
        raced = false;
        status = region_load_directory(call, &directory);
        if (status != MCOMP_OK)
            return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
        const struct region_entry *entry = region_find_by_key(&directory, key);
        status = entry && entry->state == REGION_IN_USE
                     ? try_drop(call, &directory, key->name, check, is_table, attempt, &raced)
                     : resume_drop(call, &directory, key->name);
        region_directory_free(&directory);
    }
    return status;
}

enum mcomp_status region_drop_remotely(const struct region_call *call, const char *name, enum region_drop_kind kind)
{
    const struct region_entry *selected[REGION_DICT_PARTS_MAX], *named = NULL;
    struct region_matches matches;
    size_t count = 0;
    uint64_t bytes = 0;
    struct err err;
    if (region_check_name(name, &err) != MCOMP_OK)
        return region_set_error(call, &err);
    enum mcomp_status status = region_look_up(call, name, MCOMP_NO_NODE, &matches);
    if (status == MCOMP_OK && select_entries(&matches.directory, name, selected, &count, &err) != MCOMP_OK)
        status = region_set_error(call, &err);
    for (size_t i = 0; i < count; i++) {
        named = region_names_are_equal(selected[i]->info.name, name) ? selected[i] : named;
        bytes += selected[i]->info.bytes;
    }
    if (named)
        status = region_remote_drop(call, &named->info, bytes, kind);
    for (size_t i = 0; !named && i < count && status == MCOMP_OK; i++) /* parts that have lost their part 0 */
        status = region_remote_drop(call, &selected[i]->info, selected[i]->info.bytes, kind);
    region_directory_free(&matches.directory);
    return status;
}

enum mcomp_status mcomp_region_drop(struct mcomp *grid, const char *name, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    if (!name)
        return error_null(error, "the name");
    char stored[MCOMP_REGION_NAME_BYTES];
    name = name_encode_if_valid(name, stored);
    struct mcomp_error local_error;
    struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &local_error};
    enum mcomp_status status = region_drop_remotely(&call, name, REGION_DROP_ANY);
    return status == MCOMP_NOT_FOUND ? region_explain_missing(&call, name) : status;
}
