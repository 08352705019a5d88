/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/spelling_check.h"

#include <stdio.h>
#include <string.h>

#include "base/name.h"
#include "client/regions/directory_access.h"
#include "core/regions/lock_table.h"

#define LISTED_MAX 5u

/** Returns true for a program's own region or lock that is named like a structure, or like the fields of an array. */
static bool has_reserved_name(const struct region_directory *directory, const struct mcomp_region_info *info)
{
    char array_name[MCOMP_REGION_NAME_BYTES];
    if (name_has_prefix(info->name))
        return !info->one_node || info->type[0] || info->bytes < DICT_BLOCK_BYTES;
    if (!name_has_suffix(info->name))
        return false;
    (void)snprintf(array_name, sizeof array_name, "%.*s", (int)(strrchr(info->name, '.') - info->name), info->name);
    const struct region_entry *array = region_find(directory, array_name);
    return !array || !strchr(array->info.type, 'V');
}

/** Libraries before 0.7 create such a region for a lock if the directory node has no space. */
static bool is_unmarked_lock(const struct region_directory *directory UNUSED, const struct mcomp_region_info *info)
{
    return region_may_be_lock(info) && !region_is_named_lock(info) && !info->in_place;
}

/** Reports all regions that match, LISTED_MAX in each finding. */
static void list_names(struct findings *findings, const struct region_directory *directory,
                       bool (*matches)(const struct region_directory *, const struct mcomp_region_info *),
                       const char *problem)
{
    char names[LISTED_MAX * (MCOMP_REGION_NAME_BYTES + 2)], stored[MCOMP_REGION_NAME_BYTES];
    for (size_t i = 0; i < directory->count;) {
        char *end = names;
        for (size_t count = 0; i < directory->count && count < LISTED_MAX; i++) {
            const struct region_entry *entry = &directory->entries[i];
            if (entry->state == REGION_IN_USE && matches(directory, &entry->info))
                end = stpcpy(stpcpy(end, count++ ? ", " : ""), region_stored_name(entry->info.name, stored));
        }
        if (end != names)
            findings_addf(findings, MCOMP_NO_NODE, GRADE_HINT, "spellings", "strict_names would refuse %s: %s", problem,
                          names);
    }
}

/** Counts the names with a colon. The directory does not record whether a program wrote the colon or ".-". */
static void count_colons(struct findings *findings, const struct region_directory *directory)
{
    size_t count = 0;
    for (size_t i = 0; i < directory->count; i++)
        count += directory->entries[i].state == REGION_IN_USE && strchr(directory->entries[i].info.name, ':');
    if (count > 0)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_HINT, "spellings",
                      "names with a colon (%zu in all) keep working with strict_names, unless a program writes "
                      "\".-\" for it, as in a.-1 for a:1; 'mcomp region list | grep :' lists them",
                      count);
}

void spelling_check(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes, uint32_t count,
                    uint32_t timeout_ms)
{
    struct mcomp_error ignored;
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = &ignored};
    struct region_directory directory;
    char example[2 * MCOMP_REGION_NAME_BYTES] = "", text[ERR_TEXT_BYTES];
    bool has_structures = false;
    for (uint32_t i = 0; i < count; i++)
        if (!nodes[i].has_lenient_names)
            return;
    if (region_load_directory(&call, &directory) != MCOMP_OK) /* names_check() reports that */
        return;
    for (size_t i = 0; i < directory.count && !example[0]; i++) {
        const char *name = directory.entries[i].info.name;
        if (directory.entries[i].state != REGION_IN_USE)
            continue;
        has_structures |= region_is_structure_name(name);
        if (name_is_alias(name))
            (void)snprintf(example, sizeof example, " or the one in 'mcomp region show %s'", name);
    }
    (void)snprintf(
        text, sizeof text,
        "two names can reach the same data: set strict_names = true in mcomp.cfg, and restart the servers "
        "one at a time. Libraries then refuse stored spellings, such as a.-b for a:b%s, locks and new "
        "regions named like jobs/a, new regions like a.dtype, and locks like a+0, a+0x8 or, in C and Go, 4096",
        example);
    if (has_structures || example[0])
        findings_add(findings, MCOMP_NO_NODE, GRADE_HINT, "spellings", text);
    count_colons(findings, &directory);
    list_names(findings, &directory, has_reserved_name, "to create these regions, also with exist_ok, so rename them");
    list_names(findings, &directory, is_unmarked_lock,
               "these regions as locks, so programs that lock one must write NAME+0");
    region_directory_free(&directory);
}
