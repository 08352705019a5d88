/* SPDX-License-Identifier: Apache-2.0 */
/** Searches and lists tables, by visiting each hash range with a cursor of its own. */
#include <stdlib.h>

#include "client/call.h"
#include "client/op.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/submit.h"
#include "client/table/table.h"
#include "core/structures/table_best.h"

#define QUERIES_MAX 65536u

struct slice {
    struct hash_range range;
    uint64_t cursor;
    bool is_done;
};

struct walk {
    struct mcomp_table *table;
    struct slice *slices;
    size_t count;
    uint64_t seed; /* The table's id, once a request has been planned. */
    bool has_answer, lacks_memory;
    /* for a search */
    const Mcomp__V1__TableSearch *search;
    struct table_best *best;
    uint32_t first_query, query_count;
    /* for a scan */
    table_id_visitor *visit;
    void *arg;
    uint8_t *list; /* Owned. The ids that the current round has received. */
    size_t listed, bytes, capacity;
};

struct slice_request {
    struct query query;
    struct walk *walk;
    size_t index;
    bool is_answered;
    struct wire_part location;
    Mcomp__V1__Part part;
    Mcomp__V1__TableSlice slice;
    Mcomp__V1__TableSearch search;
    Mcomp__V1__TableScan scan;
};

static bool advance(struct slice_request *request, uint64_t cursor)
{
    struct slice *slice = &request->walk->slices[request->index];
    slice->cursor = cursor;
    slice->is_done = cursor == 0;
    request->is_answered = request->walk->has_answer = true;
    return true;
}

static bool take_matches(const struct query *query, const Mcomp__V1__Response *response)
{
    struct slice_request *request = query->arg;
    const struct walk *walk = request->walk;
    const struct table_format *format = &walk->table->format;
    const Mcomp__V1__TableSearchResult *result = response->table_search;
    const uint8_t *at = result->ids.data;
    struct err ignored;
    size_t count;
    if (table_count_ids(format, at, result->ids.len, &count, &ignored) != MCOMP_OK || count % walk->query_count ||
        result->scores.len != count * sizeof(float))
        return false;
    for (size_t i = 0; i < count; i++)
        table_best_add(walk->best, walk->first_query + (uint32_t)(i / (count / walk->query_count)),
                       ((const table_float *)result->scores.data)[i], table_next_id(format, &at));
    return advance(request, result->cursor);
}

static bool take_ids(const struct query *query, const Mcomp__V1__Response *response)
{
    struct slice_request *request = query->arg;
    struct walk *walk = request->walk;
    const ProtobufCBinaryData ids = response->table_scan->ids;
    struct err ignored;
    size_t count;
    if (table_count_ids(&walk->table->format, ids.data, ids.len, &count, &ignored) != MCOMP_OK)
        return false;
    if (walk->bytes + ids.len > walk->capacity) {
        uint8_t *grown = realloc(walk->list, 2 * (walk->bytes + ids.len));
        walk->lacks_memory |= !grown;
        if (!grown)
            return true;
        walk->list = grown;
        walk->capacity = 2 * (walk->bytes + ids.len);
    }
    if (ids.len > 0)
        memcpy(walk->list + walk->bytes, ids.data, ids.len);
    walk->bytes += ids.len;
    walk->listed += count;
    return advance(request, response->table_scan->cursor);
}

uint64_t table_get_seed(struct mcomp_table *table)
{
    const struct part_location part = location_find_part(&table->dict.location, 0);
    return part.is_ranged ? hash_range_toggle_id(part.range, part.part.id) : part.part.id;
}

enum mcomp_status table_check_seed(struct mcomp_table *table, uint64_t seed, struct mcomp_error *error)
{
    return table_get_seed(table) == seed
               ? MCOMP_OK
               : error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE, "the table was replaced during the call: try again");
}

/** Makes the next request for a slice. What extends beyond its first part becomes a new slice. */
static enum mcomp_status plan_request(struct walk *walk, size_t index, struct slice_request *request,
                                      struct mcomp_error *error)
{
    struct slice slice = walk->slices[index];
    const struct part_location part = location_find_part(&walk->table->dict.location, slice.range.first);
    if (!walk->has_answer)
        walk->seed = table_get_seed(walk->table);
    if (table_check_seed(walk->table, walk->seed, error) != MCOMP_OK)
        return MCOMP_ABORTED;
    if (part.range.last < slice.range.last) {
        struct slice *slices = realloc(walk->slices, (walk->count + 1) * sizeof *slices);
        if (!slices)
            return table_report_no_memory(error);
        walk->slices = slices;
        slices[walk->count] = slice;
        slices[walk->count++].range.first = part.range.last + 1;
        slice.range.last = part.range.last;
    }
    walk->slices[index] = slice;
    *request = (struct slice_request){.walk = walk,
                                      .index = index,
                                      .location = part.part,
                                      .part = dict_part_to_message(&part.part),
                                      .slice = MCOMP__V1__TABLE_SLICE__INIT,
                                      .scan = MCOMP__V1__TABLE_SCAN__INIT};
    request->slice.part = &request->part;
    request->slice.hash_first = slice.range.first;
    request->slice.hash_last = slice.range.last;
    request->slice.cursor = slice.cursor;
    if (walk->search)
        request->search = *walk->search;
    request->search.slice = request->scan.slice = &request->slice;
    request->query = walk->search ? query_create(WIRE_OP_TABLE_SEARCH, &request->search, take_matches, request)
                                  : query_create(WIRE_OP_TABLE_SCAN, &request->scan, take_ids, request);
    return MCOMP_OK;
}

/** Passes the ids that a round has received to the visitor. */
static enum mcomp_status visit_listed_ids(struct walk *walk, struct mcomp_error *error)
{
    struct table_id *ids = calloc(walk->listed, sizeof *ids);
    const uint8_t *at = walk->list;
    if (!ids)
        return table_report_no_memory(error);
    for (size_t i = 0; i < walk->listed; i++)
        ids[i] = table_next_id(&walk->table->format, &at);
    enum mcomp_status status = walk->visit(walk->arg, ids, walk->listed, error);
    walk->listed = walk->bytes = 0;
    free(ids);
    return status == MCOMP_OK ? table_check_seed(walk->table, walk->seed, error) : status;
}

/** Sends a request for each of the first unfinished slices, and sets *count to their number. */
static enum mcomp_status run_round(struct walk *walk, uint32_t timeout_ms, uint64_t *deadline_ns, size_t *count,
                                   struct mcomp_error *error)
{
    struct mcomp_dict *dict = &walk->table->dict;
    struct slice_request requests[TABLE_REQUESTS_MAX];
    struct submission submissions[TABLE_REQUESTS_MAX];
    *count = 0;
    for (size_t i = 0; i < walk->count && *count < TABLE_REQUESTS_MAX; i++) {
        if (walk->slices[i].is_done)
            continue;
        struct slice_request *request = &requests[*count];
        enum mcomp_status status = plan_request(walk, i, request, error);
        if (status != MCOMP_OK)
            return status;
        submissions[(*count)++] =
            (struct submission){.kind = walk->search ? WIRE_OP_TABLE_SEARCH : WIRE_OP_TABLE_SCAN,
                                .node = split_node(&dict->grid->segment, request->location.address),
                                .query = &request->query};
    }
    if (*count == 0)
        return MCOMP_OK;
    enum mcomp_status status =
        call_sync_all(dict->grid, submissions, *count, region_io_remaining_ms(*deadline_ns), error);
    if (walk->lacks_memory)
        return table_report_no_memory(error);
    for (size_t i = 0; i < *count; i++) {
        if (requests[i].is_answered)
            *deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
        else if (status == MCOMP_NOT_FOUND)
            location_mark_stale(&dict->location, &requests[i].location, false);
    }
    return status == MCOMP_NOT_FOUND ? structure_prepare_retry(dict, *deadline_ns, error) : status;
}

static enum mcomp_status run_walk(struct walk *walk, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(walk->table->dict.grid, timeout_ms);
    walk->slices = calloc(1, sizeof *walk->slices);
    if (!walk->slices)
        return table_report_no_memory(error);
    walk->slices->range.last = UINT32_MAX;
    walk->count = 1;
    walk->has_answer = false;
    enum mcomp_status status = MCOMP_OK;
    for (size_t sent = 1; sent > 0 && status == MCOMP_OK;) {
        status = run_round(walk, timeout_ms, &deadline_ns, &sent, error);
        if (status == MCOMP_OK && walk->listed > 0) {
            status = visit_listed_ids(walk, error);
            deadline_ns = region_io_deadline_ns(walk->table->dict.grid, timeout_ms);
        }
    }
    free(walk->list);
    free(walk->slices);
    return status;
}

enum mcomp_status table_scan_ids(struct mcomp_table *table, table_id_visitor *visit, void *arg, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    return run_walk(&(struct walk){.table = table, .visit = visit, .arg = arg}, timeout_ms, error);
}

/* ---- searching ---- */

/** Copies the matches into one allocation. Returns NULL if memory runs out. */
static struct mcomp_match *copy_matches(const struct table_format *format, struct table_best *best, size_t *per_query)
{
    size_t each = best->k, text_bytes = 0;
    table_best_sort(best);
    for (uint32_t query = 0; query < best->queries; query++) {
        each = earlier(each, best->count[query]); /* They differ if rows came or went between groups of queries. */
        for (uint32_t i = 0; i < best->count[query]; i++)
            text_bytes += best->match[(size_t)query * best->k + i].id_bytes + 1;
    }
    size_t count = each * best->queries;
    struct mcomp_match *matches = calloc(1, (count + 1) * sizeof *matches + text_bytes);
    if (!matches)
        return NULL;
    char *text = (char *)(matches + count);
    for (size_t i = 0; i < count; i++) {
        const struct table_match *match = &best->match[i / each * best->k + i % each];
        matches[i].score = match->score;
        if (format->id_type == TABLE_TEXT) {
            matches[i].text_id = text;
            text = (char *)mempcpy(text, match->id, match->id_bytes) + 1;
        } else {
            memcpy(&matches[i].id, match->id, sizeof matches[i].id);
        }
    }
    *per_query = each;
    return matches;
}

static enum mcomp_status search_in_groups(struct mcomp_table *table, const float *queries, bool is_cosine,
                                          struct table_best *best, uint32_t timeout_ms, struct mcomp_error *error)
{
    size_t query_bytes = table->format.width * sizeof *queries;
    uint64_t group = earlier(earlier(TABLE_QUERIES_MAX, table_results_max(&table->format) / best->k),
                             table->dict.grid->config.server.max_message / 2 / query_bytes);
    Mcomp__V1__TableSearch search = MCOMP__V1__TABLE_SEARCH__INIT;
    struct walk walk = {.table = table, .search = &search, .best = best};
    enum mcomp_status status = MCOMP_OK;
    search.k = best->k;
    search.cosine = is_cosine;
    for (; walk.first_query < best->queries && status == MCOMP_OK; walk.first_query += walk.query_count) {
        walk.query_count = (uint32_t)earlier(group ? group : 1, best->queries - walk.first_query);
        search.queries =
            (ProtobufCBinaryData){walk.query_count * query_bytes, (uint8_t *)queries + walk.first_query * query_bytes};
        status = run_walk(&walk, timeout_ms, error);
    }
    return status;
}

enum mcomp_status mcomp_table_top_k(struct mcomp_table *table, const float *queries, size_t query_count, uint32_t k,
                                    enum mcomp_metric metric, struct mcomp_match **matches, size_t *per_query,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error ignored;
    error = error ? error : &ignored;
    if (!queries || !matches || !per_query)
        return error_null(error, queries ? "the place for the result" : "the array of queries");
    const char *problem = k == 0 || k > TABLE_K_MAX                       ? "a search finds 1 to 1000 rows"
                          : query_count == 0 || query_count > QUERIES_MAX ? "a search has 1 to 65536 queries"
                          : (unsigned)metric > MCOMP_METRIC_COSINE        ? "the metric is unknown"
                          : !table_is_finite(queries, query_count * table->format.width) ? "a query is not finite"
                                                                                         : NULL;
    if (problem)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "%s", problem);
    struct table_best best;
    enum mcomp_status status =
        table_best_init(&best, &table->format, (uint32_t)query_count, k)
            ? search_in_groups(table, queries, metric == MCOMP_METRIC_COSINE, &best, timeout_ms, error)
            : table_report_no_memory(error);
    if (status == MCOMP_OK && !(*matches = copy_matches(&table->format, &best, per_query)))
        status = table_report_no_memory(error);
    table_best_free(&best);
    return status;
}
