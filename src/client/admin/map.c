/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp_map(): which memory was written to. */
#include <inttypes.h>

#include "client/call.h"
#include "client/operation_functions.h"
#include "mcomp_look.h"

struct answer {
    struct mcomp_map_cell *cells; /* caller's */
    uint64_t count;
    uint32_t now_s;
};

static bool take(const struct query *query, const Mcomp__V1__Response *response)
{
    struct answer *answer = query->arg;
    const Mcomp__V1__MapResult *map = response->map;
    if (map->n_writes != answer->count || map->n_last_write_s != answer->count || map->n_pages_written != answer->count ||
        map->n_pages_changed != answer->count)
        return false;
    for (uint64_t i = 0; i < answer->count; i++)
        answer->cells[i] = (struct mcomp_map_cell){map->writes[i], map->last_write_s[i], map->pages_written[i], map->pages_changed[i]};
    answer->now_s = map->now_s;
    return true;
}

static enum mcomp_status check(const struct mcomp *grid, uint64_t address, uint64_t length, uint64_t cell_bytes, struct mcomp_error *error)
{
    struct submission range = {.kind = WIRE_OP_MAP, .address = address, .length = length};
    if ((address | length | cell_bytes) % MCOMP_PAGE_BYTES || length == 0 || cell_bytes == 0)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "address, length and cell size must be multiples of %u, and the last two greater than 0", MCOMP_PAGE_BYTES);
    enum mcomp_status status = plan_check_range(grid, &range, error);
    if (status != MCOMP_OK)
        return status;
    if (split_on_node(&grid->segment, address, length) != length)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "the range spans several nodes: request the part on each node separately");
    if ((length - 1) / cell_bytes >= MCOMP_MAP_CELLS_MAX)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "too many cells: %" PRIu64 "; the maximum is %u", (length - 1) / cell_bytes + 1,
                         MCOMP_MAP_CELLS_MAX);
    return MCOMP_OK;
}

enum mcomp_status mcomp_map(struct mcomp *grid, uint64_t address, uint64_t length, uint64_t cell_bytes, uint32_t since_round, struct mcomp_map_cell *cells,
                            uint32_t *now_s, uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = check(grid, address, length, cell_bytes, error);
    if (status != MCOMP_OK)
        return status;
    Mcomp__V1__MapQuery wanted = MCOMP__V1__MAP_QUERY__INIT;
    wanted.address = address;
    wanted.length = length;
    wanted.cell_bytes = cell_bytes;
    wanted.since_round = since_round;
    struct answer answer = {.cells = cells, .count = (length - 1) / cell_bytes + 1};
    status = call_node(grid, WIRE_OP_MAP, split_node(&grid->segment, address), &wanted, take, &answer, timeout_ms, error);
    if (now_s)
        *now_s = answer.now_s;
    return status;
}
