/* SPDX-License-Identifier: Apache-2.0 */
/** MapQuery: reports which memory was written, when, and how often. */
#include "server/request/execute.h"

#include <inttypes.h>
#include <time.h>

#include "base/minmax.h"

#define MAP_CELLS_MAX 65536u
#define CELL_REPLY_BYTES 25u    /* One 64-bit and three 32-bit varints. */
#define PAGE_METADATA_BYTES 16u /* Metadata read from the segment per page. */

static uint64_t count_cells(const Mcomp__V1__MapQuery *query)
{
    return (query->length - 1) / query->cell_bytes + 1;
}

enum mcomp_status check_map(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__MapQuery *query = request->full->map;
    if ((query->address | query->length | query->cell_bytes) % PAGE_BYTES || query->length == 0 ||
        query->cell_bytes == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "address, length and cell_bytes must be multiples of %u, and the last two greater than 0",
                       PAGE_BYTES);
    if (count_cells(query) > MAP_CELLS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%" PRIu64 " cells; the maximum is %u: request larger cells or a shorter range",
                       count_cells(query), MAP_CELLS_MAX);
    return node_check_range(node, query->address, query->length, err);
}

uint64_t map_payload_size(const struct wire_request *request)
{
    return request->length / PAGE_BYTES * PAGE_METADATA_BYTES;
}

uint64_t map_reply_size(const struct wire_request *request)
{
    return WIRE_HEADER_BYTES + count_cells(request->full->map) * CELL_REPLY_BYTES;
}

enum execute_result run_map(const struct executor *executor, const struct wire_request *request, struct reply *reply)
{
    const struct node *node = executor->node;
    const Mcomp__V1__MapQuery *query = request->full->map;
    uint64_t cells = count_cells(query), left = query->length, offset = query->address - node->base;
    uint64_t *writes = arena_alloc(executor->arena, cells * sizeof *writes);
    uint32_t *page_stats = arena_alloc(executor->arena, cells * 3 * sizeof *page_stats);
    if (!writes || !page_stats)
        return reply_fail_memory(node, request, reply);
    for (uint64_t i = 0; i < cells; i++) {
        uint64_t bytes = MIN(left, query->cell_bytes);
        struct segment_writes cell;
        bool has_prepared_write = segment_may_be_written(node->segment, offset, bytes);
        segment_get_writes(node->segment, offset, bytes, query->since_round, &cell);
        /* Count a prepared write as a write. Tools that search for unused memory then read the cell, and so wait for
         * the transaction's outcome. */
        cell.written += has_prepared_write && cell.written == 0;
        writes[i] = cell.count;
        page_stats[i] = cell.last_s;
        page_stats[cells + i] = cell.written;
        page_stats[2 * cells + i] = cell.changed;
        offset += bytes;
        left -= bytes;
    }
    Mcomp__V1__MapResult result = MCOMP__V1__MAP_RESULT__INIT;
    result.n_writes = result.n_last_write_s = result.n_pages_written = result.n_pages_changed = cells;
    result.writes = writes;
    result.last_write_s = page_stats;
    result.pages_written = page_stats + cells;
    result.pages_changed = page_stats + 2 * cells;
    result.now_s = (uint32_t)time(NULL);
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_MAP, &result);
}
