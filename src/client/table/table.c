/* SPDX-License-Identifier: Apache-2.0 */
/** Opens tables, and reads and writes their rows. */
#include "client/table/table.h"

#include <stdlib.h>

#include "base/le.h"
#include "client/call.h"
#include "client/op.h"
#include "client/operation_functions.h"
#include "client/regions/region_io.h"
#include "client/structures/refresher.h"
#include "client/structures/dict_operation.h"
#include "client/submit.h"

#define WRITTEN_ROWS_MAX 320u /* The new rows that a node takes in one request. */

enum mcomp_status table_report_no_memory(struct mcomp_error *error)
{
    return error_set(error, MCOMP_RESOURCE_EXHAUSTED, 0, MCOMP_NO_NODE, "out of memory");
}

/* ---- handles ---- */

enum mcomp_status table_create(struct mcomp *grid, const char *name, const struct table_format *format, uint64_t bytes,
                               struct mcomp_table **table, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_table *opened = calloc(1, sizeof *opened);
    if (!opened)
        return table_report_no_memory(error);
    if (format)
        opened->format = *format;
    opened->dict.grid = grid;
    opened->dict.table = &opened->format;
    opened->dict.must_exist = !format;
    opened->dict.bytes = bytes;
    opened->dict.nodes = format && strlen(name) <= MCOMP_DICT_SPREAD_NAME_MAX ? mcomp_nodes(grid) : 0;
    enum mcomp_status status = structure_handle_open(&opened->dict, name, timeout_ms, error);
    opened->dict.must_exist = true;
    if (status == MCOMP_OK)
        *table = opened;
    else
        mcomp_table_close(opened);
    return status;
}

enum mcomp_status table_open(struct mcomp *grid, const char *name, const struct table_format *format,
                             struct mcomp_table **table, uint32_t timeout_ms, struct mcomp_error *error)
{
    return table_create(grid, name, format, 0, table, timeout_ms, error);
}

enum mcomp_status mcomp_table_open(struct mcomp *grid, const char *name, struct mcomp_table **table,
                                   uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_error ignored;
    return table_open(grid, name, NULL, table, timeout_ms, error ? error : &ignored);
}

void mcomp_table_close(struct mcomp_table *table)
{
    if (table)
        structure_handle_close(&table->dict);
    free(table);
}

uint32_t mcomp_table_width(const struct mcomp_table *table)
{
    return table->format.width;
}

enum mcomp_id_type mcomp_table_id_type(const struct mcomp_table *table)
{
    return (enum mcomp_id_type)table->format.id_type;
}

/* ---- batches of ids ---- */

struct batch_item {
    struct table_id id; /* Must be first. */
    size_t index;
    uint32_t hash;
    bool is_done;
};

struct batch {
    struct mcomp_table *table;
    enum table_operation operation; /* 0 for a gather. */
    size_t row_bytes;
    const uint8_t *values;
    uint8_t *rows, *found;
    struct batch_item *items; /* Sorted by hash, so those of a part are adjacent. */
    size_t count, first_undone;
};

/** A request for adjacent items of one part. */
struct batch_request {
    struct query query; /* Its `arg` is the request. */
    struct batch *batch;
    struct batch_item *items;
    uint32_t count;
    bool is_full;
    struct wire_part location;
    uint8_t *buffer; /* Owned: the values, and then the ids. */
    Mcomp__V1__Part part, *parts[1];
    Mcomp__V1__TableIds ids;
    Mcomp__V1__TableGather gather;
    Mcomp__V1__TableChange change;
    Mcomp__V1__TableStep step;
};

int table_compare_ids(const void *a, const void *b)
{
    const struct table_id *left = a, *right = b;
    if (left->bytes != right->bytes)
        return left->bytes < right->bytes ? -1 : 1;
    return memcmp(left->data, right->data, left->bytes);
}

static int compare_items(const void *a, const void *b)
{
    const struct batch_item *left = a, *right = b;
    if (left->hash != right->hash)
        return left->hash < right->hash ? -1 : 1;
    int order = table_compare_ids(a, b);
    return order ? order : (left->index > right->index) - (left->index < right->index);
}

static bool take_rows(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct batch_request *request = query->arg;
    const struct batch *batch = request->batch;
    const Mcomp__V1__TableGatherResult *result = response->table_gather;
    if (result->found.len != request->count || result->rows.len != request->count * batch->row_bytes)
        return false;
    for (uint32_t i = 0; i < request->count; i++) {
        struct batch_item *item = &request->items[i];
        memcpy(batch->rows + item->index * batch->row_bytes, result->rows.data + i * batch->row_bytes,
               batch->row_bytes);
        if (batch->found)
            batch->found[item->index] = result->found.data[i];
        item->is_done = true;
    }
    return true;
}

bool table_handle_step_response(struct piece *piece, const struct wire_response *response)
{
    struct batch_request *request = piece->op->query->arg;
    const struct wire_txn_result *result = response->txn;
    request->is_full = result->refusal == MCOMP__V1__REFUSAL__REFUSAL_FULL;
    if (result->outcome != MCOMP__V1__TRANSACTION_RESULT__OUTCOME__OUTCOME_COMMITTED)
        return true;
    uint32_t done = result->answer.bytes == 2 * sizeof done ? le32_get(result->answer.data) : 0;
    if (done == 0 || done > request->count)
        return false;
    for (uint32_t i = 0; i < done; i++)
        request->items[i].is_done = true;
    return true;
}

/** Builds the messages of a request whose items and location are set. Returns false if memory runs out. */
static bool build_request(struct batch_request *request, size_t id_bytes)
{
    const struct batch *batch = request->batch;
    size_t value_bytes = batch->values ? request->count * batch->row_bytes : 0;
    request->buffer = malloc(value_bytes + id_bytes);
    if (!request->buffer)
        return false;
    uint8_t *ids = request->buffer + value_bytes, *end = ids;
    for (uint32_t i = 0; i < request->count; i++) {
        const struct batch_item *item = &request->items[i];
        end = table_put_id(&batch->table->format, end, item->id);
        if (batch->values)
            memcpy(request->buffer + i * batch->row_bytes, batch->values + item->index * batch->row_bytes,
                   batch->row_bytes);
    }
    request->part = dict_part_to_message(&request->location);
    request->parts[0] = &request->part;
    mcomp__v1__table_ids__init(&request->ids);
    request->ids.n_parts = request->ids.n_counts = 1;
    request->ids.parts = request->parts;
    request->ids.counts = &request->count;
    request->ids.ids = (ProtobufCBinaryData){(size_t)(end - ids), ids};
    mcomp__v1__table_gather__init(&request->gather);
    mcomp__v1__table_change__init(&request->change);
    mcomp__v1__table_step__init(&request->step);
    request->gather.ids = request->change.ids = &request->ids;
    request->change.operation = (Mcomp__V1__TableChange__Operation)batch->operation;
    request->change.values = (ProtobufCBinaryData){value_bytes, request->buffer};
    request->step.change = &request->change;
    request->query = batch->operation ? query_create(WIRE_OP_TABLE_STEP, &request->step, NULL, request)
                                      : query_create(WIRE_OP_TABLE_GATHER, &request->gather, take_rows, request);
    return true;
}

/** Makes a request of the item at `first`, and those after it that fit. Returns false if memory runs out. */
static bool plan_request(struct batch *batch, size_t first, struct batch_request *request)
{
    struct batch_item *items = batch->items + first;
    struct mcomp_dict *dict = &batch->table->dict;
    const struct part_location part = location_find_part(&dict->location, items->hash);
    uint64_t limit = earlier(TABLE_REQUEST_BYTES, dict->grid->config.server.max_message / 2);
    uint64_t most = earlier(batch->count - first, batch->operation ? WRITTEN_ROWS_MAX : UINT32_MAX);
    size_t id_bytes = 0;
    uint32_t count = 0;
    do
        id_bytes += items[count++].id.bytes + 1;
    while (count < most && !items[count].is_done && items[count].hash <= part.range.last &&
           id_bytes + (count + 1) * batch->row_bytes < limit);
    *request = (struct batch_request){.batch = batch, .items = items, .count = count, .location = part.part};
    return build_request(request, id_bytes);
}

/** Sends requests for the first items that are not done. Marks the parts that took nothing as stale. */
static enum mcomp_status run_round(struct batch *batch, uint64_t deadline_ns, bool *has_progressed,
                                   struct mcomp_error *error)
{
    struct mcomp_dict *dict = &batch->table->dict;
    struct batch_request requests[TABLE_REQUESTS_MAX];
    struct submission submissions[TABLE_REQUESTS_MAX];
    enum mcomp_status status = MCOMP_OK;
    size_t count = 0;
    for (size_t i = batch->first_undone; i < batch->count && count < TABLE_REQUESTS_MAX && status == MCOMP_OK; i++) {
        if (batch->items[i].is_done)
            continue;
        struct batch_request *request = &requests[count];
        status = plan_request(batch, i, request) ? MCOMP_OK : table_report_no_memory(error);
        submissions[count++] = (struct submission){.kind = batch->operation ? WIRE_OP_TABLE_STEP : WIRE_OP_TABLE_GATHER,
                                                   .node = split_node(&dict->grid->segment, request->location.address),
                                                   .query = &request->query};
        i += request->count - 1;
    }
    if (status == MCOMP_OK)
        status = call_sync_all(dict->grid, submissions, count, region_io_remaining_ms(deadline_ns), error);
    status = status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    for (size_t i = 0; i < count; i++) {
        *has_progressed |= requests[i].items->is_done;
        if (status == MCOMP_OK && !requests[i].items->is_done)
            location_mark_stale(&dict->location, &requests[i].location, requests[i].is_full);
        free(requests[i].buffer);
    }
    while (batch->first_undone < batch->count && batch->items[batch->first_undone].is_done)
        batch->first_undone++;
    return status;
}

static enum mcomp_status run_batch(struct batch *batch, const struct table_id *ids, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    struct mcomp_dict *dict = &batch->table->dict;
    struct batch_item *items = batch->items = calloc(batch->count + 1, sizeof *items);
    if (!items)
        return table_report_no_memory(error);
    for (size_t i = 0; i < batch->count; i++)
        items[i] = (struct batch_item){ids[i], i, location_hash_key(ids[i].data, ids[i].bytes), false};
    qsort(items, batch->count, sizeof *items, compare_items);
    /* Requests run concurrently, so only the last write of an id is sent. */
    for (size_t i = 1; i < batch->count && batch->operation; i++)
        items[i - 1].is_done = table_compare_ids(&items[i - 1], &items[i]) == 0;
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    enum mcomp_status status = MCOMP_OK;
    while (status == MCOMP_OK && batch->first_undone < batch->count) {
        bool has_progressed = false;
        status = run_round(batch, deadline_ns, &has_progressed, error);
        if (has_progressed)
            deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
        if (status == MCOMP_OK && batch->first_undone < batch->count)
            status = structure_prepare_retry(dict, deadline_ns, error);
    }
    free(items);
    return status;
}

enum mcomp_status table_gather(struct mcomp_table *table, const struct table_id *ids, size_t count, float *rows,
                               uint8_t *found, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct batch batch = {.table = table, .row_bytes = table->format.width * sizeof *rows, .count = count};
    batch.rows = (uint8_t *)rows;
    batch.found = found;
    for (;;) { /* All rows must come from one table, even if a restore replaces it meanwhile. */
        const uint64_t seed = table_get_seed(table);
        batch.first_undone = 0;
        const enum mcomp_status status = run_batch(&batch, ids, timeout_ms, error);
        if (status != MCOMP_OK || table_get_seed(table) == seed)
            return status;
    }
}

enum mcomp_status table_write(struct mcomp_table *table, enum table_operation operation, const struct table_id *ids,
                              size_t count, const float *rows, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint32_t floats = operation == TABLE_LOAD ? table_row_floats(&table->format) : table->format.width;
    struct batch batch = {.table = table,
                          .operation = operation,
                          .row_bytes = rows ? floats * sizeof *rows : 0,
                          .values = (const uint8_t *)rows,
                          .count = count};
    return run_batch(&batch, ids, timeout_ms, error);
}

/** Gathers by `integers`, or by `texts` if that is NULL. */
static enum mcomp_status get_rows(struct mcomp_table *table, const int64_t *integers, const char *const *texts,
                                  size_t count, float *rows, uint8_t *found, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    struct mcomp_error ignored;
    error = error ? error : &ignored;
    if (count == 0)
        return MCOMP_OK;
    if (!rows || (!integers && !texts))
        return error_null(error, rows ? "the array of ids" : "the array of rows");
    if ((table->format.id_type == TABLE_TEXT) != !integers)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "the ids of this table are %s",
                         integers ? "text" : "integers");
    struct table_id *ids = calloc(count, sizeof *ids);
    enum mcomp_status status = ids ? MCOMP_OK : table_report_no_memory(error);
    for (size_t i = 0; ids && i < count && status == MCOMP_OK; i++) {
        const char *text = integers || !texts[i] ? "" : texts[i];
        ids[i] = integers ? (struct table_id){(const uint8_t *)&integers[i], TABLE_INTEGER_BYTES}
                          : (struct table_id){(const uint8_t *)text, (uint32_t)strnlen(text, TABLE_TEXT_BYTES_MAX + 1)};
        if (!table_id_is_valid(&table->format, ids[i]))
            status = error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "id %zu is not 1 to %u bytes of UTF-8",
                               i, TABLE_TEXT_BYTES_MAX);
    }
    if (ids && status == MCOMP_OK)
        status = table_gather(table, ids, count, rows, found, timeout_ms, error);
    free(ids);
    return status;
}

enum mcomp_status mcomp_table_get(struct mcomp_table *table, const int64_t *ids, size_t count, float *rows,
                                  uint8_t *found, uint32_t timeout_ms, struct mcomp_error *error)
{
    return get_rows(table, ids, NULL, count, rows, found, timeout_ms, error);
}

enum mcomp_status mcomp_table_get_text(struct mcomp_table *table, const char *const *ids, size_t count, float *rows,
                                       uint8_t *found, uint32_t timeout_ms, struct mcomp_error *error)
{
    return get_rows(table, NULL, ids, count, rows, found, timeout_ms, error);
}
