/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/id_heap.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/le.h"
#include "base/minmax.h"

struct ordered_id id_order(const struct table_format *format, struct table_id id)
{
    const uint64_t sign = format->id_type == TABLE_INT64 ? UINT64_C(1) << 63 : 0;
    return (struct ordered_id){format->id_type == TABLE_TEXT ? 0 : le64_get(id.data) ^ sign, id};
}

int id_compare(struct ordered_id a, struct ordered_id b)
{
    if (a.key != b.key)
        return a.key < b.key ? -1 : 1;
    const int order = memcmp(a.id.data, b.id.data, MIN(a.id.bytes, b.id.bytes));
    return order ? order : (int)a.id.bytes - (int)b.id.bytes;
}

bool id_copy(struct ordered_id *copy, struct ordered_id id)
{
    uint8_t *data = realloc((void *)copy->id.data, id.id.bytes);
    if (data)
        *copy = (struct ordered_id){id.key, {memcpy(data, id.id.data, id.id.bytes), id.id.bytes}};
    return data != NULL;
}

void id_free(struct ordered_id copy)
{
    free((void *)copy.id.data);
}

json_t *id_json(const struct table_format *format, struct table_id id)
{
    return format->id_type == TABLE_TEXT    ? json_stringn((const char *)id.data, id.bytes)
           : format->id_type == TABLE_INT64 ? json_sprintf("%" PRId64, (int64_t)le64_get(id.data))
                                            : json_sprintf("%" PRIu64, le64_get(id.data));
}

/* ---- the heap. Its root is the next id to be evicted. ---- */

static bool is_evicted_before(const struct id_heap *heap, struct ordered_id a, struct ordered_id b)
{
    return heap->keeps_greatest ? id_compare(a, b) < 0 : id_compare(a, b) > 0;
}

static bool push(struct id_heap *heap, struct ordered_id id)
{
    struct ordered_id copy = {0};
    if (heap->count == heap->capacity) {
        struct ordered_id *grown = reallocarray(heap->ids, 2 * heap->capacity + 1, sizeof *grown);
        if (!grown)
            return false;
        heap->ids = grown;
        heap->capacity = 2 * heap->capacity + 1;
    }
    if (!id_copy(&copy, id))
        return false;
    size_t at = heap->count++;
    for (; at > 0 && is_evicted_before(heap, copy, heap->ids[(at - 1) / 2]); at = (at - 1) / 2)
        heap->ids[at] = heap->ids[(at - 1) / 2];
    heap->ids[at] = copy;
    return true;
}

static bool replace_root(struct id_heap *heap, struct ordered_id id)
{
    struct ordered_id copy = heap->ids[0];
    size_t at = 0;
    if (!id_copy(&copy, id))
        return false;
    for (size_t child; (child = 2 * at + 1) < heap->count; at = child) {
        child += child + 1 < heap->count && is_evicted_before(heap, heap->ids[child + 1], heap->ids[child]);
        if (!is_evicted_before(heap, heap->ids[child], copy))
            break;
        heap->ids[at] = heap->ids[child];
    }
    heap->ids[at] = copy;
    return true;
}

void id_heap_add(struct id_heap *heap, struct ordered_id id)
{
    if (heap->count < heap->limit)
        heap->lacks_memory |= !push(heap, id);
    else if (heap->count > 0 && is_evicted_before(heap, heap->ids[0], id))
        heap->lacks_memory |= !replace_root(heap, id);
}

static int compare_items(const void *a, const void *b)
{
    return id_compare(*(const struct ordered_id *)a, *(const struct ordered_id *)b);
}

enum mcomp_status id_heap_sort(struct id_heap *heap, struct err *err)
{
    if (heap->count > 0)
        qsort(heap->ids, heap->count, sizeof *heap->ids, compare_items);
    return heap->lacks_memory ? err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory") : MCOMP_OK;
}

void id_heap_free(struct id_heap *heap)
{
    for (size_t i = 0; i < heap->count; i++)
        id_free(heap->ids[i]);
    free(heap->ids);
}
