/* SPDX-License-Identifier: Apache-2.0 */
/** The methods GetRows and SearchRows, which run libmcomp's blocking calls on worker threads. */
#include <stdlib.h>

#include "client/table/table_search.h"
#include "api.pb-c.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/resources.h"

#define WEIGHTS_BYTES_MAX (3u << 20) /* gRPC clients accept 4 MiB by default. */

struct table_call {
    struct rpc *rpc;
    const Mcomp__Api__V1__GetRowsRequest *get; /* One of these two is set. */
    const Mcomp__Api__V1__SearchRowsRequest *search;
    struct resource *resource;
    uint32_t timeout_ms;
    enum mcomp_status status;
    struct mcomp_error error;
    size_t count;
    struct table_id *ids;
    float *weights;
    uint8_t *found;
    struct table_search arguments;
    struct mcomp_match *matches;
};

/* In these functions, `list` may be NULL. */

static size_t count_ids(const Mcomp__Api__V1__RowIds *list)
{
    return list ? list->n_ids + list->n_text_ids : 0;
}

static bool has_suitable_ids(const struct table_format *format, const Mcomp__Api__V1__RowIds *list)
{
    return !list || !(format->id_type == TABLE_TEXT ? list->n_ids : list->n_text_ids);
}

/** Returns the ids of a request, in memory of the call. Returns NULL if it has failed the call, which may free all
 *  of that memory. */
static struct table_id *convert_ids(struct rpc *rpc, const struct table_format *format,
                                    const Mcomp__Api__V1__RowIds *list)
{
    bool is_text = format->id_type == TABLE_TEXT;
    size_t count = count_ids(list);
    if (!has_suitable_ids(format, list)) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "the ids of this table are %s: use %s", is_text ? "text" : "integers",
                 is_text ? "text_ids" : "ids");
        return NULL;
    }
    struct table_id *ids = rpc_alloc_buffer(rpc, (count + 1) * sizeof *ids);
    if (!ids) {
        rpc_fail_no_memory(rpc);
        return NULL;
    }
    for (size_t i = 0; i < count; i++) {
        ids[i] = is_text ? (struct table_id){list->text_ids[i].data, (uint32_t)list->text_ids[i].len}
                         : (struct table_id){(const uint8_t *)&list->ids[i], TABLE_INTEGER_BYTES};
        if (!table_id_is_valid(format, ids[i])) {
            rpc_fail(rpc, MCOMP_INVALID_ARGUMENT, "text_ids[%zu] is not 1 to %u bytes without NUL", i,
                     TABLE_TEXT_BYTES_MAX);
            return NULL;
        }
    }
    return ids;
}

static Mcomp__Api__V1__RowIds get_requested_ids(const Mcomp__Api__V1__GetRowsRequest *request)
{
    return (Mcomp__Api__V1__RowIds){
        .n_ids = request->n_ids, .ids = request->ids, .n_text_ids = request->n_text_ids, .text_ids = request->text_ids};
}

/** Allocates what the worker needs for GetRows. Returns false if it has failed the call. */
static bool prepare_get(struct table_call *call, const struct table_format *format)
{
    const Mcomp__Api__V1__RowIds list = get_requested_ids(call->get);
    size_t row_bytes = format->width * sizeof(float), count = call->count = count_ids(&list);
    struct table_id *ids = convert_ids(call->rpc, format, &list);
    if (!ids)
        return false;
    call->ids = ids;
    if (count > WEIGHTS_BYTES_MAX / row_bytes) {
        rpc_fail(call->rpc, MCOMP_INVALID_ARGUMENT, "a call reads up to %zu rows of this table: send fewer ids",
                 WEIGHTS_BYTES_MAX / row_bytes);
        return false;
    }
    call->weights = rpc_alloc_buffer(call->rpc, count * row_bytes + 1);
    call->found = rpc_alloc_buffer(call->rpc, count + 1);
    if (!call->weights || !call->found) {
        rpc_fail_no_memory(call->rpc);
        return false;
    }
    return true;
}

/** Sets call->arguments for SearchRows. Returns false if it has failed the call. */
static bool prepare_search(struct table_call *call, const struct table_format *format)
{
    const Mcomp__Api__V1__SearchRowsRequest *request = call->search;
    if (request->n_query != format->width) {
        rpc_fail(call->rpc, MCOMP_INVALID_ARGUMENT, "the query has %zu numbers, but the table's rows have %u",
                 request->n_query, format->width);
        return false;
    }
    if (request->cosine && request->euclidean) {
        rpc_fail(call->rpc, MCOMP_INVALID_ARGUMENT, "set only one of cosine and euclidean");
        return false;
    }
    const struct table_id *exclude = convert_ids(call->rpc, format, request->exclude);
    const struct table_id *among = exclude ? convert_ids(call->rpc, format, request->among) : NULL;
    if (!among)
        return false;
    call->arguments = (struct table_search){.queries = request->query,
                                            .query_count = 1,
                                            .k = (uint32_t)request->limit,
                                            .metric = request->euclidean ? MCOMP_METRIC_EUCLIDEAN
                                                      : request->cosine  ? MCOMP_METRIC_COSINE
                                                                         : MCOMP_METRIC_DOT,
                                            .exclude = exclude,
                                            .among = among,
                                            .exclude_count = count_ids(request->exclude),
                                            .among_count = count_ids(request->among),
                                            .has_among = request->among != NULL};
    return true;
}

static void run_call(void *arg)
{
    struct table_call *call = arg;
    struct mcomp_table *table = call->resource->table;
    if (call->get)
        call->status =
            table_gather(table, call->ids, call->count, call->weights, call->found, call->timeout_ms, &call->error);
    else
        call->status =
            table_search_run(table, &call->arguments, &call->matches, &call->count, call->timeout_ms, &call->error);
}

static void respond_with_rows(const struct table_call *call)
{
    Mcomp__Api__V1__GetRowsResponse response = MCOMP__API__V1__GET_ROWS_RESPONSE__INIT;
    response.width = (int32_t)mcomp_table_width(call->resource->table);
    response.weights = call->weights;
    response.n_weights = call->count * (size_t)response.width;
    response.found = rpc_alloc_buffer(call->rpc, (call->count + 1) * sizeof *response.found);
    if (!response.found) {
        rpc_fail_no_memory(call->rpc);
        return;
    }
    for (; response.n_found < call->count; response.n_found++)
        response.found[response.n_found] = call->found[response.n_found];
    rpc_respond(call->rpc, &response.base);
}

static void respond_with_matches(struct rpc *rpc, const struct mcomp_match *matches, size_t count)
{
    Mcomp__Api__V1__SearchRowsResponse response = MCOMP__API__V1__SEARCH_ROWS_RESPONSE__INIT;
    response.ids = rpc_alloc_buffer(rpc, (count + 1) * sizeof *response.ids);
    response.text_ids = rpc_alloc_buffer(rpc, (count + 1) * sizeof *response.text_ids);
    response.scores = rpc_alloc_buffer(rpc, (count + 1) * sizeof *response.scores);
    if (!response.ids || !response.text_ids || !response.scores) {
        rpc_fail_no_memory(rpc);
        return;
    }
    for (size_t i = 0; i < count; i++) {
        const char *text = matches[i].text_id;
        if (text)
            response.text_ids[response.n_text_ids++] = (ProtobufCBinaryData){strlen(text), (uint8_t *)text};
        else
            response.ids[response.n_ids++] = matches[i].id;
        response.scores[response.n_scores++] = matches[i].score;
    }
    rpc_respond(rpc, &response.base);
}

static void start_call(void *arg, struct resource *resource);

static void finish_call(void *arg)
{
    struct table_call *call = arg;
    struct mcomp_match *matches = call->matches; /* A response frees the call. */
    if (call->status == MCOMP_NOT_FOUND || call->status == MCOMP_FAILED_PRECONDITION || call->status == MCOMP_ABORTED)
        resource_refresh(call->rpc, call->resource, false, start_call, call);
    else if (call->status != MCOMP_OK)
        rpc_fail_with(call->rpc, &call->error, MCOMP_NOT_DONE);
    else if (call->get)
        respond_with_rows(call);
    else
        respond_with_matches(call->rpc, matches, call->count);
    free(matches);
}

/** Returns true if the request suits a table of this format. */
static bool is_suitable(const struct table_call *call, const struct table_format *format)
{
    if (call->search)
        return call->search->n_query == format->width && (uint32_t)call->search->limit <= table_results_max(format) &&
               has_suitable_ids(format, call->search->exclude) && has_suitable_ids(format, call->search->among);
    const Mcomp__Api__V1__RowIds list = get_requested_ids(call->get);
    return has_suitable_ids(format, &list);
}

static void start_call(void *arg, struct resource *resource)
{
    struct table_call *call = arg;
    if (!resource) {
        rpc_fail(call->rpc, MCOMP_NOT_FOUND, "there is no such table");
        return;
    }
    struct mcomp_table *table = resource->table;
    call->resource = resource;
    call->timeout_ms = rpc_time_left_ms(call->rpc);
    if (!is_suitable(call, &table->format) && !resource_is_fresh(call->rpc, resource)) {
        /* Another table may have replaced the one that was opened. */
        const struct wire_part part = dict_first_part(&table->dict);
        location_mark_stale(&table->dict.location, &part, false);
        resource_refresh(call->rpc, resource, false, start_call, call);
    } else if (call->search ? prepare_search(call, &table->format) : prepare_get(call, &table->format)) {
        rpc_run_blocking(call->rpc, run_call, finish_call, call);
    }
}

static void open_table(struct table_call request, ProtobufCBinaryData name)
{
    struct table_call *call = rpc_alloc(request.rpc, sizeof *call);
    if (!call) {
        rpc_fail_no_memory(request.rpc);
        return;
    }
    *call = request;
    resource_open(call->rpc, RESOURCE_TABLE, name, false, start_call, call);
}

void handle_get_rows(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__GetRowsRequest *request = (const void *)message;
    open_table((struct table_call){.rpc = rpc, .get = request}, request->table);
}

void handle_search_rows(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__SearchRowsRequest *request = (const void *)message;
    open_table((struct table_call){.rpc = rpc, .search = request}, request->table);
}
