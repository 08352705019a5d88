/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/regions.h"

#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "client/regions/full_name.h"
#include "mcomp_look.h"

#define TIMEOUT_MS 20000u
/* memory covered by one request; bounds the delay for other clients */
#define MAP_REQUEST_BYTES_MAX (UINT64_C(1) << 30)

enum mcomp_status regions_list_all(struct mcomp *grid, struct mcomp_region_info **list, size_t *count, struct err *err)
{
    struct mcomp_error error;
    size_t total = 0;
    *list = NULL;
    enum mcomp_status code = mcomp_region_list(grid, NULL, 0, &total, TIMEOUT_MS, &error);
    const size_t capacity = total;
    if (code == MCOMP_OK) {
        *list = calloc(capacity + 1, sizeof **list);
        if (!*list)
            return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        code = mcomp_region_list(grid, *list, capacity, &total, TIMEOUT_MS, &error);
    }
    *count = total < capacity ? total : capacity; /* regions may have been created between the two calls */
    if (code == MCOMP_OK) {
        region_learn_names(grid, *list, *count, TIMEOUT_MS);
        return code;
    }
    free(*list);
    *list = NULL;
    return err_set(err, error.status, "%s", error.text);
}

/** Adds to *pages the number of pages in [from, end) written since the snapshot `since_round`. The range must be
 *  page-aligned. */
static enum mcomp_status count_written(struct mcomp *grid, uint64_t from, uint64_t end, uint32_t since_round,
                                       uint64_t *pages, struct err *err)
{
    const uint64_t node_bytes = mcomp_segment_size(grid);
    struct mcomp_error error;
    while (from < end) {
        struct mcomp_map_cell cell;
        uint64_t length = node_bytes - from % node_bytes;
        length = length < end - from ? length : end - from;
        length = length < MAP_REQUEST_BYTES_MAX ? length : MAP_REQUEST_BYTES_MAX;
        if (mcomp_map(grid, from, length, length, since_round, &cell, NULL, TIMEOUT_MS, &error) != MCOMP_OK)
            return err_set(err, error.status, "%s", error.text);
        *pages += cell.pages_changed;
        from += length;
    }
    return MCOMP_OK;
}

static enum mcomp_status list_written(struct mcomp *grid, uint32_t since_round, json_t *list, uint64_t *named,
                                      struct err *err)
{
    struct mcomp_region_info *region;
    size_t count;
    enum mcomp_status code = regions_list_all(grid, &region, &count, err);
    for (size_t i = 0; code == MCOMP_OK && i < count; i++) {
        uint64_t from = region[i].address / MCOMP_PAGE_BYTES * MCOMP_PAGE_BYTES, pages = 0;
        uint64_t end =
            (region[i].address + region[i].bytes + MCOMP_PAGE_BYTES - 1) / MCOMP_PAGE_BYTES * MCOMP_PAGE_BYTES;
        code = count_written(grid, from, end, since_round, &pages, err);
        if (pages)
            json_array_append_new(
                list, json_pack("{s:s, s:I}", "name", NAME_SHOWN(region[i].name), "pages", (json_int_t)pages));
        *named += pages;
    }
    free(region);
    return code;
}

enum mcomp_status regions_count_written(struct mcomp *grid, uint32_t since_round, struct web_response *response,
                                        struct err *err)
{
    uint64_t all = 0, named = 0;
    json_t *list = json_array();
    enum mcomp_status code = list_written(grid, since_round, list, &named, err);
    if (code == MCOMP_OK)
        code = count_written(grid, 0, mcomp_total_size(grid), since_round, &all, err);
    json_t *json =
        json_pack("{s:o, s:I}", "regions", list, "unnamed_pages", (json_int_t)(all > named ? all - named : 0));
    *response =
        (struct web_response){.code = 200, .text = code == MCOMP_OK && json ? json_dumps(json, JSON_COMPACT) : NULL};
    response->bytes = response->text ? strlen(response->text) : 0;
    json_decref(json);
    return code == MCOMP_OK && !response->text ? err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory") : code;
}
