/* SPDX-License-Identifier: Apache-2.0 */
#include "client/table/table_filter.h"

#include <stdlib.h>

#include "base/crc32.h"
#include "client/handle.h"

#define EXCLUDED_MAX 1000000u /* Each request's worth of them costs another pass over a part. */

struct filter_item {
    struct table_id id; /* Must be first. */
    uint32_t hash;
    bool is_excluded;
};

/** Orders by hash and id. Of equal ids, the excluded ones come first. */
static int compare_items(const void *a, const void *b)
{
    const struct filter_item *left = a, *right = b;
    if (left->hash != right->hash)
        return left->hash < right->hash ? -1 : 1;
    int order = table_compare_ids(a, b);
    return order ? order : right->is_excluded - left->is_excluded;
}

/** Validates the ids of both lists, and puts them into `items`. Adds their length in a request to *bytes. */
static enum mcomp_status list_items(const struct table_format *format, const struct table_search *search,
                                    struct filter_item *items, size_t *bytes, struct mcomp_error *error)
{
    for (size_t i = 0; i < search->exclude_count + search->among_count; i++) {
        bool is_excluded = i < search->exclude_count;
        size_t index = is_excluded ? i : i - search->exclude_count;
        const struct table_id id = (is_excluded ? search->exclude : search->among)[index];
        if (!table_id_is_valid(format, id))
            return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                             "id %zu of %s is not 1 to %u bytes of UTF-8 without NUL", index,
                             is_excluded ? "exclude" : "among", TABLE_TEXT_BYTES_MAX);
        items[i] = (struct filter_item){id, crc32_compute(id.data, id.bytes), is_excluded};
        *bytes += id.bytes + 1;
    }
    return MCOMP_OK;
}

/** Fills the filter from sorted items. */
static void pack_items(struct table_filter *filter, const struct table_format *format, const struct filter_item *items,
                       size_t count)
{
    uint8_t *end = filter->list;
    for (size_t i = 0; i < count; i++) {
        if (items[i].is_excluded == filter->is_among || (i > 0 && table_compare_ids(&items[i - 1], &items[i]) == 0))
            continue;
        end = table_put_id(format, end, items[i].id);
        filter->hashes[filter->count++] = items[i].hash;
        filter->offsets[filter->count] = (size_t)(end - filter->list);
    }
}

enum mcomp_status table_filter_init(struct table_filter *filter, const struct table_format *format,
                                    const struct table_search *search, struct mcomp_error *error)
{
    size_t count = search->exclude_count + search->among_count, bytes = 1;
    *filter = (struct table_filter){.is_among = search->has_among};
    if (search->exclude_count > EXCLUDED_MAX)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "a search excludes up to %u ids: list the others in among instead", EXCLUDED_MAX);
    struct filter_item *items = calloc(count + 1, sizeof *items);
    if (!items)
        return table_report_no_memory(error);
    enum mcomp_status status = list_items(format, search, items, &bytes, error);
    filter->hashes = calloc(count + 1, sizeof *filter->hashes);
    filter->offsets = calloc(count + 1, sizeof *filter->offsets);
    filter->list = malloc(bytes);
    if (!filter->hashes || !filter->offsets || !filter->list) {
        status = table_report_no_memory(error);
    } else if (status == MCOMP_OK) {
        qsort(items, count, sizeof *items, compare_items);
        pack_items(filter, format, items, count);
    }
    free(items);
    return status;
}

void table_filter_free(struct table_filter *filter)
{
    free(filter->hashes);
    free(filter->offsets);
    free(filter->list);
}

size_t table_filter_find(const struct table_filter *filter, uint64_t hash)
{
    size_t low = 0, high = filter->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (filter->hashes[middle] < hash)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

struct hash_range table_filter_fit_range(const struct table_filter *filter, uint32_t first, size_t bytes)
{
    size_t start = table_filter_find(filter, first), end = start;
    while (end < filter->count && end - start < TABLE_FILTER_IDS_MAX &&
           filter->offsets[end + 1] - filter->offsets[start] <= bytes)
        end++;
    if (end == filter->count)
        return (struct hash_range){first, UINT32_MAX};
    return (struct hash_range){first, filter->hashes[end] - (filter->hashes[end] > filter->hashes[start])};
}
