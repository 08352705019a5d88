/* SPDX-License-Identifier: Apache-2.0 */
#include "client/table/table_search.h"

#include <stdlib.h>

#include "client/handle.h"
#include "client/submit.h"
#include "client/table/table_filter.h"
#include "client/table/table_walk.h"

#define QUERIES_MAX 65536u
#define ATTEMPTS_MAX 8u /* A search starts again if the table is replaced. */

/** A search in progress. Its queries are sent in groups. */
struct searcher {
    const struct table_search *search;
    struct table_filter filter;
    struct table_best best;
    uint32_t first_query, query_count; /* Of the current group. */
};

static bool take_matches(const struct query *query, const Mcomp__V1__Response *response)
{
    struct walk_request *request = query->arg;
    struct searcher *searcher = request->walk->arg;
    const struct table_format *format = &request->walk->table->format;
    const Mcomp__V1__TableSearchResult *result = response->table_search;
    const uint8_t *at = result->ids.data;
    struct err ignored;
    size_t count;
    if (table_count_ids(format, at, result->ids.len, &count, &ignored) != MCOMP_OK || count % searcher->query_count ||
        result->scores.len != count * sizeof(float))
        return false;
    for (size_t i = 0; i < count; i++)
        table_best_add(&searcher->best, searcher->first_query + (uint32_t)(i / (count / searcher->query_count)),
                       ((const table_float *)result->scores.data)[i], table_next_id(format, &at));
    walk_advance(request, result->cursor ? request->first_id + result->cursor : 0);
    return true;
}

/** With `among`, a slice's cursor is an index into the filter, so that it stays valid if the slice is split. */
static bool build_search_request(struct walk_request *request)
{
    const struct searcher *searcher = request->walk->arg;
    const struct table_filter *filter = &searcher->filter;
    const struct table_search *search = searcher->search;
    size_t first = table_filter_find(filter, request->slice.hash_first);
    size_t end = table_filter_find(filter, (uint64_t)request->slice.hash_last + 1);
    size_t query_bytes = request->walk->table->format.width * sizeof(float);
    if (filter->is_among) {
        first = request->first_id = MAX(first, request->slice.cursor);
        request->slice.cursor = 0;
        if (first >= end)
            return false;
    }
    Mcomp__V1__TableSearch *message = &request->search;
    *message = (Mcomp__V1__TableSearch)MCOMP__V1__TABLE_SEARCH__INIT;
    message->slice = &request->slice;
    message->queries = (ProtobufCBinaryData){searcher->query_count * query_bytes,
                                             (uint8_t *)search->queries + searcher->first_query * query_bytes};
    message->k = search->k;
    message->cosine = search->metric == MCOMP_METRIC_COSINE;
    message->euclidean = search->metric == MCOMP_METRIC_EUCLIDEAN;
    *(filter->is_among ? &message->among : &message->exclude) =
        (ProtobufCBinaryData){filter->offsets[end] - filter->offsets[first], filter->list + filter->offsets[first]};
    request->query = query_create(WIRE_OP_TABLE_SEARCH, message, take_matches, request);
    if (filter->count > 0 || message->euclidean || message->k > TABLE_K_MAX) /* A node of 0.9 must refuse these. */
        request->query.request.op_case = MCOMP__V1__REQUEST__OP_TABLE_SEARCH_EXTENDED;
    return true;
}

/** Searches for each group of queries in each range of hashes whose listed ids fit into a request. */
static enum mcomp_status search_once(struct mcomp_table *table, struct searcher *searcher, uint32_t timeout_ms,
                                     struct mcomp_error *error)
{
    const struct table_best *best = &searcher->best;
    size_t bytes = table->dict.grid->config.server.max_message / 2; /* For the queries, and again for the ids. */
    size_t group = MIN(MIN(TABLE_QUERIES_MAX, table_results_max(&table->format) / best->k),
                       bytes / (table->format.width * sizeof(float)));
    struct walk walk = {
        .table = table, .kind = WIRE_OP_TABLE_SEARCH, .build_request = build_search_request, .arg = searcher};
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t hash = 0; hash <= UINT32_MAX && status == MCOMP_OK;) {
        const struct hash_range range =
            table_filter_fit_range(&searcher->filter, (uint32_t)hash, MIN(bytes, TABLE_REQUEST_BYTES));
        for (searcher->first_query = 0; searcher->first_query < best->queries && status == MCOMP_OK;) {
            searcher->query_count = (uint32_t)MIN(MAX(group, 1u), best->queries - searcher->first_query);
            status = walk_run(&walk, range, timeout_ms, error);
            searcher->first_query += searcher->query_count;
        }
        hash = (uint64_t)range.last + 1;
    }
    return status;
}

/** Copies the matches into one allocation. Returns NULL if memory runs out. */
static struct mcomp_match *copy_matches(struct table_best *best, enum mcomp_metric metric, size_t *per_query)
{
    size_t each = best->k, text_bytes = 0;
    table_best_sort(best);
    for (uint32_t query = 0; query < best->queries; query++) {
        each = MIN(each, best->count[query]); /* They differ if rows came or went between groups of queries. */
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
        matches[i].score = metric == MCOMP_METRIC_EUCLIDEAN ? 0 - match->score : match->score;
        if (best->id_type == TABLE_TEXT) {
            matches[i].text_id = text;
            text = (char *)mempcpy(text, match->id, match->id_bytes) + 1;
        } else {
            memcpy(&matches[i].id, match->id, sizeof matches[i].id);
        }
    }
    *per_query = each;
    return matches;
}

/** Returns what is wrong with the arguments of a search, apart from its ids, or NULL. */
static const char *find_problem(const struct table_format *format, const struct table_search *search)
{
    if (search->k == 0 || search->k > table_results_max(format))
        return "a search finds 1 to 16384 rows, or 1 to 1000 if the ids are text";
    if (search->query_count == 0 || search->query_count > QUERIES_MAX)
        return "a search has 1 to 65536 queries";
    if ((unsigned)search->metric > MCOMP_METRIC_EUCLIDEAN)
        return "the metric is unknown";
    return table_is_finite(search->queries, search->query_count * format->width) ? NULL : "a query is not finite";
}

enum mcomp_status table_search_run(struct mcomp_table *table, const struct table_search *search,
                                   struct mcomp_match **matches, size_t *per_query, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    const char *problem = find_problem(&table->format, search);
    if (problem)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "%s", problem);
    struct searcher searcher = {.search = search};
    enum mcomp_status status = table_filter_init(&searcher.filter, &table->format, search, error);
    if (status == MCOMP_OK &&
        !table_best_init(&searcher.best, &table->format, (uint32_t)search->query_count, search->k))
        status = table_report_no_memory(error);
    if (status == MCOMP_OK)
        status = search_once(table, &searcher, timeout_ms, error);
    for (uint32_t attempts = 1; status == MCOMP_ABORTED && attempts < ATTEMPTS_MAX; attempts++) {
        table_best_clear(&searcher.best);
        status = search_once(table, &searcher, timeout_ms, error);
    }
    if (status == MCOMP_OK && !(*matches = copy_matches(&searcher.best, search->metric, per_query)))
        status = table_report_no_memory(error);
    table_best_free(&searcher.best);
    table_filter_free(&searcher.filter);
    return status;
}

/** Sets *ids to an array that the caller frees, also after an error. `list` may be NULL. */
static enum mcomp_status convert_list(const struct table_format *format, const struct mcomp_id_list *list,
                                      struct table_id **ids, struct mcomp_error *error)
{
    bool is_text = format->id_type == TABLE_TEXT;
    if (!list || list->count == 0)
        return MCOMP_OK;
    if (is_text ? !list->text_ids : !list->ids)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "the ids of this table are %s: set %s",
                         is_text ? "text" : "integers", is_text ? "text_ids" : "ids");
    if (!(*ids = calloc(list->count, sizeof **ids)))
        return table_report_no_memory(error);
    for (size_t i = 0; i < list->count; i++) {
        const char *text = is_text && list->text_ids[i] ? list->text_ids[i] : "";
        (*ids)[i] = is_text
                        ? (struct table_id){(const uint8_t *)text, (uint32_t)strnlen(text, TABLE_TEXT_BYTES_MAX + 1)}
                        : (struct table_id){(const uint8_t *)&list->ids[i], TABLE_INTEGER_BYTES};
    }
    return MCOMP_OK;
}

enum mcomp_status mcomp_table_top_k_filtered(struct mcomp_table *table, const float *queries, size_t query_count,
                                             uint32_t k, enum mcomp_metric metric, const struct mcomp_id_list *exclude,
                                             const struct mcomp_id_list *among, struct mcomp_match **matches,
                                             size_t *per_query, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error ignored;
    struct table_id *exclude_ids = NULL, *among_ids = NULL;
    error = error ? error : &ignored;
    if (!queries || !matches || !per_query)
        return error_null(error, queries ? "the place for the result" : "the array of queries");
    enum mcomp_status status = convert_list(&table->format, exclude, &exclude_ids, error);
    if (status == MCOMP_OK)
        status = convert_list(&table->format, among, &among_ids, error);
    const struct table_search search = {.queries = queries,
                                        .query_count = query_count,
                                        .k = k,
                                        .metric = metric,
                                        .exclude = exclude_ids,
                                        .among = among_ids,
                                        .exclude_count = exclude ? exclude->count : 0,
                                        .among_count = among ? among->count : 0,
                                        .has_among = among != NULL};
    if (status == MCOMP_OK)
        status = table_search_run(table, &search, matches, per_query, timeout_ms, error);
    free(exclude_ids);
    free(among_ids);
    return status;
}

enum mcomp_status mcomp_table_top_k(struct mcomp_table *table, const float *queries, size_t query_count, uint32_t k,
                                    enum mcomp_metric metric, struct mcomp_match **matches, size_t *per_query,
                                    uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_table_top_k_filtered(table, queries, query_count, k, metric, NULL, NULL, matches, per_query,
                                      timeout_ms, error);
}
