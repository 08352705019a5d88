/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/replace.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "client/call.h"
#include "client/regions/epochs.h"
#include "client/regions/remote.h"
#include "core/regions/entry_copy.h"
#include "core/structures/dict_layout.h"

/** The changes of one attempt. The parts of the old structure come first. */
struct renaming {
    struct region_entry *entry[2 * REGION_DICT_PARTS_MAX];
    struct region_header_swap swap[2 * REGION_DICT_PARTS_MAX];
    size_t count, old_count;
};

void region_format_temporary_name(char name[MCOMP_REGION_NAME_BYTES], const char *prefix, const char *purpose,
                                  uint64_t id)
{
    snprintf(name, MCOMP_REGION_NAME_BYTES, "%s%s-%016" PRIx64, prefix, purpose, id);
}

/** Renames the region `from`, and any additional parts of its dictionary, in the local copy of the directory. */
static enum mcomp_status rename_entries(struct region_directory *directory, const char *from, const char *to,
                                        struct renaming *renaming, struct err *err)
{
    char base_name[MCOMP_REGION_NAME_BYTES], name[MCOMP_REGION_NAME_BYTES];
    for (size_t i = 0, found = 0; i < directory->count && found < REGION_DICT_PARTS_MAX; i++) {
        struct region_entry *entry = &directory->entries[i];
        uint32_t part = region_part_number(&entry->info, base_name);
        if (entry->state != REGION_IN_USE || strcmp(part ? base_name : entry->info.name, from) != 0)
            continue;
        if (region_format_part_name(to, part, name, err) != MCOMP_OK)
            return err->code;
        if (region_find(directory, name))
            return err_set(err, MCOMP_ALREADY_EXISTS, "region %s is in the way: drop it", name);
        snprintf(entry->info.name, sizeof entry->info.name, "%s", name);
        renaming->entry[renaming->count++] = entry;
        found++;
    }
    return MCOMP_OK;
}

static enum mcomp_status rename_structures(struct region_directory *directory, const struct region_replacement *request,
                                           struct renaming *renaming, struct err *err)
{
    const struct region_entry *entry;
    if (request->mode == REGION_REFUSE_OLD && region_find(directory, request->name))
        return err_set(err, MCOMP_ALREADY_EXISTS, "region %s has just been created", request->name);
    if (region_lookup(directory, request->replacement, &entry, err) != MCOMP_OK ||
        (request->mode != REGION_REFUSE_OLD &&
         rename_entries(directory, request->name, request->retired, renaming, err) != MCOMP_OK))
        return err->code;
    renaming->old_count = renaming->count;
    return rename_entries(directory, request->replacement, request->name, renaming, err);
}

/** Marks an old part as dropped, and plans its tombstone. */
static void plan_drop(struct region_entry *entry, struct region_header_swap *swap)
{
    entry->state = REGION_DROPPED;
    entry->info.in_place = false;
    swap->is_set = swap->is_unconditional = entry->info.bytes >= DICT_HEADER_BYTES;
    dict_init_tombstone(swap->after);
}

/** Plans the entry copy of a new part, if its first page has space for one. */
static enum mcomp_status plan_entry_copy(const struct region_call *call, const struct region_entry *entry,
                                         struct region_header_swap *swap)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct err ignored;
    if (entry->info.bytes < DICT_BLOCK_BYTES)
        return MCOMP_OK;
    const enum mcomp_status status =
        mcomp_read(call->grid, entry->info.address, header, sizeof header, call->timeout_ms, call->error);
    swap->writes_entry_copy = status == MCOMP_OK &&
                              dict_parse_header(header, DICT_ANY_LENGTH, &dict, &ignored) == MCOMP_OK &&
                              dict.first >= REGION_ENTRY_COPY_AT + REGION_ENTRY_BYTES;
    return status;
}

/** Updates the name tables of the new parts' nodes, and frees the old parts. The nodes and later clients catch up on
 *  whatever fails here. */
static void finish_replacement(const struct region_call *call, const struct renaming *renaming)
{
    struct mcomp_error ignored;
    struct region_call quiet = *call;
    enum mcomp_status status = MCOMP_OK;
    uint64_t old_bytes = 0;
    quiet.error = &ignored;
    for (size_t i = renaming->old_count; i < renaming->count && status == MCOMP_OK; i++)
        status = region_renew_epochs(&quiet, renaming->entry[i]->info.address, renaming->entry[i]->info.bytes);
    for (size_t i = 0; i < renaming->old_count; i++)
        old_bytes += renaming->entry[i]->info.bytes;
    for (size_t i = 0; i < renaming->old_count && status == MCOMP_OK; i++) {
        const struct region_entry *old = renaming->entry[i];
        if (old->state == REGION_DROPPED && region_parse_part_name(old->info.name, NULL) == 0)
            status = region_remote_drop(&quiet, &old->info, old_bytes, REGION_DROP_ANY);
    }
}

/** Tries once. Sets *raced if the directory has changed since it was read. */
static enum mcomp_status try_replace(const struct region_call *call, struct region_directory *directory,
                                     struct region_replacement *request, struct renaming *renaming, bool *raced)
{
    struct err err;
    enum mcomp_status status = request->approve ? request->approve(request->arg, directory, call->error) : MCOMP_OK;
    if (status == MCOMP_OK && rename_structures(directory, request, renaming, &err) != MCOMP_OK)
        return region_set_error(call, &err);
    for (size_t i = 0; i < renaming->count && status == MCOMP_OK; i++) {
        status = region_check_reachable(call, renaming->entry[i]);
        if (status == MCOMP_OK && i >= renaming->old_count)
            status = plan_entry_copy(call, renaming->entry[i], &renaming->swap[i]);
        else if (request->mode == REGION_DROP_OLD)
            plan_drop(renaming->entry[i], &renaming->swap[i]);
    }
    if (status != MCOMP_OK)
        return status;
    status = region_store_entries_and_swap(call, directory, (const struct region_entry *const *)renaming->entry,
                                           renaming->swap, renaming->count, raced);
    request->is_in_doubt = status != MCOMP_OK && status != MCOMP_PERMISSION_DENIED && status != MCOMP_INVALID_ARGUMENT;
    if (status == MCOMP_OK && !*raced)
        finish_replacement(call, renaming);
    return status;
}

enum mcomp_status region_replace(const struct region_call *call, struct region_replacement *replacement)
{
    enum mcomp_status status = MCOMP_OK;
    for (bool raced = true; raced && status == MCOMP_OK;) {
        struct region_directory directory;
        status = region_load_directory(call, &directory);
        if (status != MCOMP_OK)
            break;
        struct renaming *renaming = calloc(1, sizeof *renaming);
        status = renaming ? try_replace(call, &directory, replacement, renaming, &raced) : error_memory(call->error);
        free(renaming);
        region_directory_free(&directory);
    }
    return status;
}

enum mcomp_status region_drain(struct mcomp *grid, const struct mcomp_region_info *region, uint32_t timeout_ms,
                               struct mcomp_error *error)
{
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error};
    return region_renew_epochs(&call, region->address, region->bytes);
}
