/* SPDX-License-Identifier: Apache-2.0 */
/** Orders the ids of a table, and selects the least or greatest of any number of them in bounded memory. */
#ifndef CLI_TABLE_ID_HEAP_H
#define CLI_TABLE_ID_HEAP_H

#include <jansson.h>

#include "core/structures/table.h"

/** An id with its sort key. Ids with equal keys are ordered by their bytes. */
struct ordered_id {
    uint64_t key;
    struct table_id id;
};

/** Adds the key that orders integers by value, and text by its code points. The result borrows the id's bytes. */
struct ordered_id id_order(const struct table_format *format, struct table_id id);

int id_compare(struct ordered_id a, struct ordered_id b);

/** Replaces *copy, which is zeroed or an earlier copy, with a copy of `id`. Returns false if out of memory. */
MUST_CHECK bool id_copy(struct ordered_id *copy, struct ordered_id id);
void id_free(struct ordered_id copy);

/** Returns an id as a string, or NULL if out of memory. */
json_t *id_json(const struct table_format *format, struct table_id id);

/** Retains copies of the least `limit` ids that were added, or of the greatest. Initialize it with these two members.
 */
struct id_heap {
    size_t limit;
    bool keeps_greatest;
    bool lacks_memory; /* An id may have been lost. */
    struct ordered_id *ids;
    size_t count, capacity;
};

void id_heap_add(struct id_heap *heap, struct ordered_id id);

/** Sorts heap->ids in ascending order. No id may be added afterwards. Errors: RESOURCE_EXHAUSTED if one was lost. */
MUST_CHECK enum mcomp_status id_heap_sort(struct id_heap *heap, struct err *err);

void id_heap_free(struct id_heap *heap);

#endif
