/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/regions.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <jansson.h>

#include "base/minmax.h"
#include "cli/array/element.h"
#include "cli/data/npy_header.h"
#include "cli/data/quota_output.h"
#include "cli/output/output.h"
#include "cli/structures/structure.h"
#include "client/regions/full_name.h"
#include "core/regions/format.h"
#include "mcomp_look.h"

#define TIMEOUT_MS 20000u
#define PROBE_TIMEOUT_MS 1000u /* a node that takes longer for a short read is skipped */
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
    *count = MIN(total, capacity); /* regions may have been created between the two calls */
    if (code == MCOMP_OK) {
        region_learn_names(grid, *list, *count, TIMEOUT_MS);
        return code;
    }
    free(*list);
    *list = NULL;
    return err_set(err, error.status, "%s", error.text);
}

bool regions_learn_name(struct mcomp *grid, const char *name)
{
    char stored[MCOMP_REGION_NAME_BYTES], label[NAME_LABEL_BYTES] = {0};
    struct mcomp_region *region;
    if (strlen(name) > NAME_LENGTH_MAX || !name_encode(name, stored) || !name_is_hashed(stored) ||
        mcomp_region_open(grid, stored, &region, TIMEOUT_MS, NULL) != MCOMP_OK)
        return false;
    mcomp_region_close(region);
    memcpy(label, name, strlen(name) + 1);
    name_learn(label);
    return true;
}

/** Prints `prefix`, and then `text` as a JSON string. */
static void print_string(FILE *out, const char *prefix, const char *text)
{
    json_t *string = json_string(text);
    fputs(prefix, out);
    if (!string || json_dumpf(string, out, JSON_ENCODE_ANY) != 0)
        fputs("\"?\"", out);
    json_decref(string);
}

static void print_region(FILE *out, const struct mcomp_region_info *region, const struct structure *structure,
                         const char *access)
{
    static const char *const kinds[] = {[STRUCTURE_DICTIONARY] = "dictionary",
                                        [STRUCTURE_CACHE] = "cache",
                                        [STRUCTURE_QUEUE] = "queue",
                                        [STRUCTURE_LOG] = "log"};
    char base_name[MCOMP_REGION_NAME_BYTES];
    print_string(out, "{\"name\":", NAME_SHOWN(region->name));
    fprintf(out, ",\"address_str\":\"%" PRIu64 "\",\"length_str\":\"%" PRIu64 "\"", region->address, region->bytes);
    fprintf(out, ",\"id\":\"%" PRIu64 "\"", region->id);
    if (name_is_hashed(region->name) && strcmp(NAME_SHOWN(region->name), region->name) == 0)
        fputs(",\"is_hashed\":true", out);
    if (region_part_number(region, base_name))
        print_string(out, ",\"part_of\":", NAME_SHOWN(base_name));
    if (access)
        print_string(out, ",\"access\":", access);
    if (region->type[0]) {
        const struct element_type type = element_type_parse(region->type);
        const bool has_records = strncmp(region->type, NPY_RECORD_PREFIX, 2) == 0;
        print_string(out, ",\"type\":", region->type);
        print_string(
            out, ",\"type_name\":", has_records ? "records" : element_type_name(&type, (char[ELEMENT_NAME_BYTES]){0}));
        fputs(",\"shape\":[", out);
        for (uint32_t i = 0; i < region->dimensions; i++)
            fprintf(out, "%s%" PRIu64, i ? "," : "", region->shape[i]);
        fputs("]", out);
    }
    if (structure->kind != STRUCTURE_NONE)
        fprintf(out, ",\"structure\":{\"kind\":\"%s\",\"entries\":%" PRIu64 ",\"damaged\":%s}",
                structure->is_table ? "table" : kinds[structure->kind], structure->entries,
                structure->is_damaged ? "true" : "false");
    fputs("}", out);
}

/** Inspects the regions, and lists them. `quota` is NULL unless the user has rights by name. */
static struct web_response describe_regions(struct mcomp *grid, const struct mcomp_region_info *regions, size_t count,
                                            const struct user_quota *quota)
{
    struct mcomp_error ignored;
    const struct structure_inspection inspection = {
        .grid = grid, .read_timeout_ms = PROBE_TIMEOUT_MS, .scan_timeout_ms = TIMEOUT_MS, .error = &ignored};
    struct structure *structures = structure_inspect_all(&inspection, regions, count);
    struct web_response response = {.code = 200};
    FILE *out = structures ? open_memstream(&response.text, &response.bytes) : NULL;
    if (out) {
        char *quota_text = quota ? output_json_dump(quota_json(quota)) : NULL;
        fprintf(out, "{\"quota\":%s,\"regions\":[", quota_text ? quota_text : "null");
        free(quota_text);
        for (size_t i = 0; i < count; i++) {
            fputs(i ? "," : "", out);
            print_region(out, &regions[i], &structures[i], quota ? quota_get_access(quota, regions[i].name) : NULL);
        }
        fputs("]}", out);
    }
    free(structures);
    if (out && fclose(out) == 0)
        return response;
    free(response.text);
    return response_from_error(503, "out of memory");
}

struct web_response regions_build_response(void *grid)
{
    struct mcomp_region_info *regions;
    struct quota_report own;
    struct mcomp_error error;
    struct err err;
    size_t count = 0;
    if (regions_list_all(grid, &regions, &count, &err) != MCOMP_OK)
        return response_from_error(502, err.text);
    struct web_response response = quota_report_fetch_own(grid, &own, TIMEOUT_MS, &error) == MCOMP_OK
                                       ? describe_regions(grid, regions, count, own.count ? own.users : NULL)
                                       : response_from_error(502, error.text);
    quota_report_free(&own);
    free(regions);
    return response;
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
        length = MIN(length, end - from);
        length = MIN(length, MAP_REQUEST_BYTES_MAX);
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
