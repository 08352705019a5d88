/* SPDX-License-Identifier: Apache-2.0 */
#include "client/regions/replace.h"

#include <stdio.h>
#include <string.h>

#include "client/call.h"
#include "client/regions/epochs.h"

/** The directory entries that region_replace() changes. */
struct renamed_entries {
    const struct region_entry *entry[2 * REGION_DICT_PARTS_MAX];
    size_t count;
};

/** Renames the region `from`, and any additional parts of its dictionary, in the local copy of the directory. */
static enum mcomp_status rename_entries(struct region_directory *directory, const char *from, const char *to,
                                        struct renamed_entries *renaming, struct err *err)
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

enum mcomp_status region_replace(struct mcomp *grid, const char *name, const char *replacement, const char *retired,
                                 int *has_retired, uint32_t timeout_ms, struct mcomp_error *error)
{
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error};
    enum mcomp_status status = MCOMP_OK;
    for (bool raced = true; raced && status == MCOMP_OK;) {
        struct region_directory directory;
        struct renamed_entries renaming = {0};
        const struct region_entry *entry;
        struct err err;
        status = region_load_directory(&call, &directory);
        if (status != MCOMP_OK)
            break;
        *has_retired = region_find(&directory, name) != NULL;
        if (*has_retired && !retired)
            status = error_set(error, MCOMP_ALREADY_EXISTS, 0, MCOMP_NO_NODE, "region %s has just been created", name);
        else if (region_lookup(&directory, replacement, &entry, &err) == MCOMP_OK &&
                 (!retired || rename_entries(&directory, name, retired, &renaming, &err) == MCOMP_OK) &&
                 rename_entries(&directory, replacement, name, &renaming, &err) == MCOMP_OK)
            status = region_store_entries(&call, &directory, renaming.entry, renaming.count, &raced);
        else
            status = region_set_error(&call, &err);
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
