/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/table_best.h"

#include <math.h>
#include <stdlib.h>

bool table_best_init(struct table_best *best, const struct table_format *format, uint32_t queries, uint32_t k)
{
    size_t places = (size_t)queries * k, id_bytes = table_listed_bytes_max(format);
    *best = (struct table_best){.queries = queries,
                                .k = k,
                                .count = calloc(queries, sizeof *best->count),
                                .match = calloc(places, sizeof *best->match),
                                .floor = calloc(queries + TABLE_BEST_PADDING, sizeof *best->floor),
                                .ids = malloc(places * id_bytes)};
    if (!best->count || !best->match || !best->floor || !best->ids)
        return false;
    for (size_t i = 0; i < places; i++)
        best->match[i].id = best->ids + i * id_bytes;
    for (uint32_t query = 0; query < queries + TABLE_BEST_PADDING; query++)
        best->floor[query] = query < queries ? NAN : INFINITY;
    return true;
}

void table_best_free(struct table_best *best)
{
    free(best->count);
    free(best->match);
    free(best->floor);
    free(best->ids);
}

/** Replaces the root of a heap of `count` matches. */
static void replace_lowest(struct table_match *heap, uint32_t count, struct table_match match)
{
    uint32_t at = 0;
    for (uint32_t child; (child = 2 * at + 1) < count; at = child) {
        child += child + 1 < count && heap[child + 1].score < heap[child].score;
        if (heap[child].score >= match.score)
            break;
        heap[at] = heap[child];
    }
    heap[at] = match;
}

void table_best_add(struct table_best *best, uint32_t query, float score, struct table_id id)
{
    struct table_match *heap = best->match + (size_t)query * best->k;
    uint32_t at = best->count[query];
    score = isnan(score) ? -INFINITY : score;
    if (score <= best->floor[query])
        return;
    const struct table_match match = {score, id.bytes, memcpy(heap[at < best->k ? at : 0].id, id.data, id.bytes)};
    if (at < best->k) {
        for (; at > 0 && heap[(at - 1) / 2].score > score; at = (at - 1) / 2)
            heap[at] = heap[(at - 1) / 2];
        heap[at] = match;
        best->count[query]++;
    } else {
        replace_lowest(heap, best->k, match);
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
            replace_lowest(heap, count - 1, last);
        }
    }
}
