/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/name_tables.h"

#include <stdlib.h>

#include "restore/parts.h"

#define FIRST_CAPACITY 64u

const struct region_entry *name_tables_find_overlap(const struct name_tables *tables, uint64_t from, uint64_t to)
{
    for (size_t i = 0; i < tables->count; i++) {
        const struct region_span span = entry_span(&tables->entries[i]);
        if (span.from < to && from < span.to)
            return &tables->entries[i];
    }
    return NULL;
}

enum mcomp_status name_tables_add(struct name_tables *tables, const struct region_entry *entry, struct err *err)
{
    bool overlaps = false;
    for (size_t i = 0; i < tables->count; i++) {
        struct region_entry *other = &tables->entries[i];
        if (entry_span(other).from < entry_span(entry).to && entry_span(entry).from < entry_span(other).to) {
            other->is_suspect |= !entry_is_same_region(other, entry);
            overlaps = true;
        }
    }
    if (overlaps)
        return MCOMP_OK;
    if (tables->count == tables->capacity) {
        size_t capacity = tables->capacity ? 2 * tables->capacity : FIRST_CAPACITY;
        struct region_entry *larger = realloc(tables->entries, capacity * sizeof *larger);
        if (!larger)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the other nodes' regions");
        tables->entries = larger;
        tables->capacity = capacity;
    }
    tables->entries[tables->count++] = *entry;
    return MCOMP_OK;
}

void name_tables_free(struct name_tables *tables)
{
    free(tables->entries);
    *tables = (struct name_tables){0};
}
