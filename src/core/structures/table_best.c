/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/table_best.h"

#include <math.h>
#include <stdlib.h>

bool table_best_init(struct table_best *best, const struct table_format *format, uint32_t queries, uint32_t k)
{
    size_t places = (size_t)queries * k, id_bytes = table_listed_bytes_max(format);
    *best = (struct table_best){.queries = queries,
                                .k = k,
                                .id_type = format->id_type,
                                .count = calloc(queries, sizeof *best->count),
                                .match = calloc(places, sizeof *best->match),
                                .floor = calloc(queries + TABLE_BEST_PADDING, sizeof *best->floor),
                                .ids = malloc(places * id_bytes)};
    if (!best->count || !best->match || !best->floor || !best->ids)
        return false;
    for (size_t i = 0; i < places; i++)
        best->match[i].id = best->ids + i * id_bytes;
    table_best_clear(best);
    return true;
}

void table_best_clear(struct table_best *best)
{
    memset(best->count, 0, best->queries * sizeof *best->count);
    for (uint32_t query = 0; query < best->queries + TABLE_BEST_PADDING; query++)
        best->floor[query] = query < best->queries ? -INFINITY : INFINITY;
}

void table_best_free(struct table_best *best)
{
    free(best->count);
    free(best->match);
    free(best->floor);
    free(best->ids);
}

/** Returns true if `a` ranks after `b`. */
static inline bool is_worse(const struct table_best *best, const struct table_match *a, const struct table_match *b)
{
    if (a->score != b->score)
        return a->score < b->score;
    if (best->id_type == TABLE_INT64)
        return (int64_t)le64_get(a->id) > (int64_t)le64_get(b->id);
    if (best->id_type == TABLE_UINT64)
        return le64_get(a->id) > le64_get(b->id);
    int order = memcmp(a->id, b->id, MIN(a->id_bytes, b->id_bytes));
    return order ? order > 0 : a->id_bytes > b->id_bytes;
}

/** Replaces the root of a heap of `count` matches. */
static void replace_worst(const struct table_best *best, struct table_match *heap, uint32_t count,
                          struct table_match match)
{
    uint32_t at = 0;
    for (uint32_t child; (child = 2 * at + 1) < count; at = child) {
        child += child + 1 < count && is_worse(best, &heap[child + 1], &heap[child]);
        if (!is_worse(best, &heap[child], &match))
            break;
        heap[at] = heap[child];
    }
    heap[at] = match;
}

void table_best_add(struct table_best *best, uint32_t query, float score, struct table_id id)
{
    struct table_match *heap = best->match + (size_t)query * best->k;
    struct table_match match = {isnan(score) ? -INFINITY : score, id.bytes, (uint8_t *)id.data};
    uint32_t at = best->count[query];
    if (at == best->k && !is_worse(best, heap, &match))
        return;
    match.id = memcpy(heap[at < best->k ? at : 0].id, id.data, id.bytes);
    if (at < best->k) {
        for (; at > 0 && is_worse(best, &match, &heap[(at - 1) / 2]); at = (at - 1) / 2)
            heap[at] = heap[(at - 1) / 2];
        heap[at] = match;
        best->count[query]++;
    } else {
        replace_worst(best, heap, best->k, match);
    }
    if (best->count[query] == best->k)
        best->floor[query] = heap->score;
}

void table_best_sort(struct table_best *best)
{
    for (uint32_t query = 0; query < best->queries; query++) {
        struct table_match *heap = best->match + (size_t)query * best->k;
        for (uint32_t count = best->count[query]; count > 1; count--) {
            const struct table_match last = heap[count - 1];
            heap[count - 1] = heap[0];
            replace_worst(best, heap, count - 1, last);
        }
    }
}
