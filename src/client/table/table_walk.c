/* SPDX-License-Identifier: Apache-2.0 */
#include "client/table/table_walk.h"

#include <stdlib.h>

#include "client/call.h"
#include "client/op.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/submit.h"

static uint64_t seed_of_part(const struct part_location *part)
{
    return part->is_ranged ? hash_range_toggle_id(part->range, part->part.id) : part->part.id;
}

uint64_t table_get_seed(struct mcomp_table *table)
{
    const struct part_location part = location_find_part(&table->dict.location, 0);
    return seed_of_part(&part);
}

static enum mcomp_status report_replaced(struct mcomp_error *error)
{
    return error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE, "the table was replaced during the call: try again");
}

enum mcomp_status table_check_seed(struct mcomp_table *table, uint64_t seed, struct mcomp_error *error)
{
    return table_get_seed(table) == seed ? MCOMP_OK : report_replaced(error);
}

void walk_advance(struct walk_request *request, uint64_t cursor)
{
    struct walk_slice *slice = &request->walk->slices[request->index];
    slice->cursor = cursor;
    slice->is_done = cursor == 0;
    request->is_answered = request->walk->has_answer = true;
}

/** Addresses the next request for a slice. What extends beyond its first part becomes a new slice. */
static enum mcomp_status plan_request(struct walk *walk, size_t index, bool is_first, struct walk_request *request,
                                      struct mcomp_error *error)
{
    struct walk_slice slice = walk->slices[index];
    const struct part_location part = location_find_part(&walk->table->dict.location, slice.range.first);
    uint64_t seed = table_get_seed(walk->table);
    if (is_first && !walk->has_answer)
        walk->seed = seed;
    /* Another thread may have found a new table between the two lookups. */
    if (seed != walk->seed || (part.is_ranged && seed_of_part(&part) != seed))
        return report_replaced(error);
    if (part.range.last < slice.range.last) {
        struct walk_slice *slices = realloc(walk->slices, (walk->slice_count + 1) * sizeof *slices);
        if (!slices)
            return table_report_no_memory(error);
        walk->slices = slices;
        slices[walk->slice_count] = slice;
        slices[walk->slice_count++].range.first = part.range.last + 1;
        slice.range.last = part.range.last;
    }
    walk->slices[index] = slice;
    *request = (struct walk_request){.walk = walk,
                                     .index = index,
                                     .location = part.part,
                                     .part = dict_part_to_message(&part.part),
                                     .slice = MCOMP__V1__TABLE_SLICE__INIT};
    request->slice.part = &request->part;
    request->slice.hash_first = slice.range.first;
    request->slice.hash_last = slice.range.last;
    request->slice.cursor = slice.cursor;
    return MCOMP_OK;
}

/** Sends a request for each of the first unfinished slices, and sets *count to their number. */
static enum mcomp_status run_round(struct walk *walk, uint32_t timeout_ms, uint64_t *deadline_ns, size_t *count,
                                   struct mcomp_error *error)
{
    struct mcomp_dict *dict = &walk->table->dict;
    struct walk_request requests[TABLE_REQUESTS_MAX];
    struct submission submissions[TABLE_REQUESTS_MAX];
    *count = 0;
    for (size_t i = 0; i < walk->slice_count && *count < TABLE_REQUESTS_MAX; i++) {
        if (walk->slices[i].is_done)
            continue;
        struct walk_request *request = &requests[*count];
        enum mcomp_status status = plan_request(walk, i, *count == 0, request, error);
        if (status != MCOMP_OK)
            return status;
        walk->slices[i].is_done = !walk->build_request(request);
        if (!walk->slices[i].is_done)
            submissions[(*count)++] =
                (struct submission){.kind = walk->kind,
                                    .node = split_node(&dict->grid->segment, request->location.address),
                                    .query = &request->query};
    }
    if (*count == 0)
        return MCOMP_OK;
    enum mcomp_status status =
        call_sync_all(dict->grid, submissions, *count, region_io_remaining_ms(*deadline_ns), error);
    for (size_t i = 0; i < *count; i++) {
        if (requests[i].is_answered)
            *deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
        else if (status == MCOMP_NOT_FOUND)
            location_mark_stale(&dict->location, &requests[i].location, false);
    }
    return status == MCOMP_NOT_FOUND ? structure_prepare_retry(dict, *deadline_ns, error) : status;
}

enum mcomp_status walk_run(struct walk *walk, struct hash_range range, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(walk->table->dict.grid, timeout_ms);
    walk->slices = calloc(1, sizeof *walk->slices);
    if (!walk->slices)
        return table_report_no_memory(error);
    walk->slices->range = range;
    walk->slice_count = 1;
    enum mcomp_status status = MCOMP_OK;
    for (size_t sent = 1; sent > 0 && status == MCOMP_OK;) {
        status = run_round(walk, timeout_ms, &deadline_ns, &sent, error);
        if (status == MCOMP_OK && walk->finish_round) {
            uint64_t started_ns = clock_mono_ns();
            status = walk->finish_round(walk, error);
            deadline_ns += MIN(clock_mono_ns() - started_ns, UINT64_MAX - deadline_ns);
        }
    }
    free(walk->slices);
    return status;
}

/* ---- listing the ids ---- */

struct scan {
    table_id_visitor *visit;
    void *arg;
    uint8_t *list; /* Owned. The ids that the current round has received. */
    size_t listed, bytes, capacity;
    bool lacks_memory;
};

static bool take_ids(const struct query *query, const Mcomp__V1__Response *response)
{
    struct walk_request *request = query->arg;
    struct scan *scan = request->walk->arg;
    const ProtobufCBinaryData ids = response->table_scan->ids;
    struct err ignored;
    size_t count;
    if (table_count_ids(&request->walk->table->format, ids.data, ids.len, &count, &ignored) != MCOMP_OK)
        return false;
    if (scan->bytes + ids.len > scan->capacity) {
        uint8_t *grown = realloc(scan->list, 2 * (scan->bytes + ids.len));
        scan->lacks_memory |= !grown;
        if (!grown)
            return true;
        scan->list = grown;
        scan->capacity = 2 * (scan->bytes + ids.len);
    }
    if (ids.len > 0)
        memcpy(scan->list + scan->bytes, ids.data, ids.len);
    scan->bytes += ids.len;
    scan->listed += count;
    walk_advance(request, response->table_scan->cursor);
    return true;
}

static bool build_scan_request(struct walk_request *request)
{
    request->scan = (Mcomp__V1__TableScan)MCOMP__V1__TABLE_SCAN__INIT;
    request->scan.slice = &request->slice;
    request->query = query_create(WIRE_OP_TABLE_SCAN, &request->scan, take_ids, request);
    return true;
}

/** Passes the ids that a round has received to the visitor. */
static enum mcomp_status visit_listed_ids(struct walk *walk, struct mcomp_error *error)
{
    struct scan *scan = walk->arg;
    if (scan->listed == 0 && !scan->lacks_memory)
        return MCOMP_OK;
    struct table_id *ids = scan->lacks_memory ? NULL : calloc(scan->listed, sizeof *ids);
    const uint8_t *at = scan->list;
    if (!ids)
        return table_report_no_memory(error);
    for (size_t i = 0; i < scan->listed; i++)
        ids[i] = table_next_id(&walk->table->format, &at);
    enum mcomp_status status = scan->visit(scan->arg, ids, scan->listed, error);
    scan->listed = scan->bytes = 0;
    free(ids);
    return status == MCOMP_OK ? table_check_seed(walk->table, walk->seed, error) : status;
}

enum mcomp_status table_scan_ids(struct mcomp_table *table, table_id_visitor *visit, void *arg, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    struct scan scan = {.visit = visit, .arg = arg};
    struct walk walk = {.table = table,
                        .kind = WIRE_OP_TABLE_SCAN,
                        .build_request = build_scan_request,
                        .finish_round = visit_listed_ids,
                        .arg = &scan};
    enum mcomp_status status = walk_run(&walk, (struct hash_range){0, UINT32_MAX}, timeout_ms, error);
    free(scan.list);
    return status;
}
