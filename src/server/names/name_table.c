/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/name_table.h"

#include <stdlib.h>

#include "client/regions/handle.h"
#include "config/patterns.h"

static int compare_grants(const void *a, const void *b)
{
    uint64_t left = ((const struct name_grant *)a)->from, right = ((const struct name_grant *)b)->from;
    return left < right ? -1 : left > right;
}

struct name_table *name_table_create(struct region_listing *listing)
{
    struct name_table *table = malloc(sizeof *table + listing->count * sizeof *table->grant);
    if (!table) {
        region_listing_free(listing);
        return NULL;
    }
    *table = (struct name_table){.listing = *listing};
    for (size_t i = 0; i < listing->count; i++) {
        const struct mcomp_region_info *info = &listing->region[i].entry.info;
        const char *name = patterns_strip_prefix(info->name);
        if (name && listing->region[i].grants_rights)
            table->grant[table->grant_count++] = (struct name_grant){info->address, info->address + info->bytes, name,
                                                                     name != info->name && !info->type[0]};
    }
    qsort(table->grant, table->grant_count, sizeof *table->grant, compare_grants);
    return table;
}

void name_table_free(struct name_table *table)
{
    if (table) {
        region_listing_free(&table->listing);
        region_listing_free(&table->with_parts);
    }
    free(table);
}

size_t name_table_find_grant(const struct name_table *table, uint64_t address)
{
    if (!table)
        return 0;
    const struct name_grant *grant = table->grant;
    for (size_t count = table->grant_count; count > 1; count -= count / 2)
        grant += grant[count / 2].from <= address ? count / 2 : 0;
    return (size_t)(grant - table->grant);
}

struct name_access name_table_get_access(const struct name_table *table, const struct config_user *user,
                                         uint64_t address)
{
    if (!table || table->grant_count == 0)
        return (struct name_access){0};
    const struct name_grant *grant = &table->grant[name_table_find_grant(table, address)];
    if (address < grant->from || address >= grant->to)
        return (struct name_access){0};
    bool may_write = patterns_match_stripped(&user->names, grant->name);
    return may_write || patterns_match_stripped(&user->read_names, grant->name)
               ? (struct name_access){grant->from, grant->to, may_write, grant->is_structure && !may_write}
               : (struct name_access){0};
}

uint64_t name_table_find_denied(const struct name_table *table, const struct config_user *user, bool write,
                                uint64_t from, uint64_t to)
{
    while (from < to) {
        const struct name_access access = name_table_get_access(table, user, from);
        if (!name_access_covers(&access, write, from, from + 1))
            return from;
        from = access.to;
    }
    return to;
}

const struct listed_region *name_table_find_region(const struct name_table *table, uint64_t from, uint64_t to)
{
    const struct listed_region *found = NULL;
    for (size_t i = 0; i < table->listing.count && !(found && found->entry.state == REGION_IN_USE); i++) {
        const struct mcomp_region_info *info = &table->listing.region[i].entry.info;
        if (info->address < to && from < info->address + info->bytes)
            found = &table->listing.region[i];
    }
    return found;
}

static int compare_slot(const void *slot, const void *region)
{
    uint32_t left = *(const uint32_t *)slot, right = ((const struct listed_region *)region)->entry.slot;
    return left < right ? -1 : left > right;
}

const struct listed_region *name_table_find_successor(const struct name_table *table, const struct region_entry *old)
{
    const struct region_listing *listing = &table->listing;
    const struct listed_region *now =
        listing->count ? bsearch(&old->slot, listing->region, listing->count, sizeof *now, compare_slot) : NULL;
    return now && now->entry.state == REGION_IN_USE && region_is_same(&now->entry.info, &old->info) &&
                   now->entry.info.bytes >= old->info.bytes
               ? now
               : NULL;
}
