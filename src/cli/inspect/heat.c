/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/heat.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/parallel.h"
#include "base/units.h"
#include "cli/snapshot/snapshot.h"


/* ---- asking ---- */

struct asked {
    struct heat *heat;
    struct heat_part *part;
    struct mcomp *grid;
    uint32_t timeout_ms, now_s;
};

static void *query_all_nodes(void *arg)
{
    struct asked *asked = arg;
    struct heat_part *part = asked->part;
    part->known = mcomp_map(asked->grid, part->address, part->length, asked->heat->cell_bytes, asked->heat->since_round, asked->heat->cells + part->first,
                            &asked->now_s, asked->timeout_ms, &part->error) == MCOMP_OK;
    return NULL;
}

static bool ask_all(struct heat *heat, struct mcomp *grid, uint32_t timeout_ms)
{
    struct asked *asked = calloc(heat->part_count, sizeof *asked);
    if (!asked)
        return false;
    for (uint32_t i = 0; i < heat->part_count; i++)
        asked[i] = (struct asked){.heat = heat, .part = &heat->parts[i], .grid = grid, .timeout_ms = timeout_ms};
    run_parallel(query_all_nodes, asked, sizeof *asked, heat->part_count);
    for (uint32_t i = 0; i < heat->part_count; i++)
        heat->now_s = asked[i].now_s > heat->now_s ? asked[i].now_s : heat->now_s;
    free(asked);
    return true;
}

/** Cut [address, address+length) at the borders of nodes. parts NULL: only count. */
static void cut(struct heat *heat, uint64_t segment_size, struct heat_part *parts)
{
    uint64_t address = heat->address, end = heat->address + heat->length;
    heat->part_count = heat->cell_count = 0;
    while (address < end) {
        uint64_t border = (address / segment_size + 1) * segment_size, here = (border < end ? border : end) - address;
        uint32_t count = (uint32_t)((here - 1) / heat->cell_bytes + 1);
        if (parts)
            parts[heat->part_count] = (struct heat_part){
                .node = (uint32_t)(address / segment_size), .address = address, .length = here, .first = heat->cell_count, .count = count};
        heat->part_count++;
        heat->cell_count += count;
        address += here;
    }
}

enum mcomp_status heat_load(struct heat *heat, struct mcomp *grid, uint64_t address, uint64_t length, uint64_t cell_bytes, uint32_t most,
                            uint32_t since_round, uint32_t timeout_ms, struct err *err)
{
    uint64_t segment_size = mcomp_segment_size(grid);
    uint64_t first = address / MCOMP_PAGE_BYTES, end = (address + length + MCOMP_PAGE_BYTES - 1) / MCOMP_PAGE_BYTES;
    *heat = (struct heat){.address = first * MCOMP_PAGE_BYTES, .length = (end - first) * MCOMP_PAGE_BYTES, .since_round = since_round};
    heat->cell_bytes = cell_bytes ? cell_bytes : MCOMP_PAGE_BYTES;
    uint64_t longest = heat->length < segment_size ? heat->length : segment_size; /* part of a node */
    while (!cell_bytes && (longest - 1) / heat->cell_bytes >= most)
        heat->cell_bytes *= 2;
    cut(heat, segment_size, NULL);
    heat->parts = calloc(heat->part_count, sizeof *heat->parts);
    heat->cells = calloc(heat->cell_count, sizeof *heat->cells);
    if (heat->parts)
        cut(heat, segment_size, heat->parts);
    if (!heat->parts || !heat->cells || !ask_all(heat, grid, timeout_ms)) {
        heat_free(heat);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for %" PRIu32 " cells", heat->cell_count);
    }
    for (uint32_t i = 0; i < heat->cell_count; i++)
        heat->most_writes = heat->cells[i].writes > heat->most_writes ? heat->cells[i].writes : heat->most_writes;
    return MCOMP_OK;
}

void heat_free(struct heat *heat)
{
    free(heat->parts);
    free(heat->cells);
    free(heat->regions);
    heat->regions = NULL;
    heat->parts = NULL;
    heat->cells = NULL;
}

uint32_t heat_last_snapshot(const struct cli *cli)
{
    struct config config;
    struct exchange exchange = {0};
    exchange_response *response = NULL;
    struct err ignored;
    uint32_t round = 0;
    if (snapshot_configure(cli, &config) != MCOMP_OK)
        return 0;
    uint64_t timeout_ns = snapshot_timeout_ns(cli);
    if (exchange_open_leader(&exchange, &config, NULL, timeout_ns, &response, &ignored) == MCOMP_OK) {
        mcomp__snapshot__v1__response__free_unpacked(response, NULL);
        Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
        exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
        if (exchange_ask(&exchange, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, exchange_deadline(timeout_ns), &response, &ignored) == MCOMP_OK) {
            for (size_t i = 0; i < response->list->n_file && round == 0; i++)
                round = response->list->file[i]->header ? response->list->file[i]->header->round : 0;
            mcomp__snapshot__v1__response__free_unpacked(response, NULL);
        }
    }
    exchange_close(&exchange);
    config_free(&config);
    return round;
}

/* ---- looking at it ---- */

uint64_t heat_cell(const struct heat *heat, uint32_t cell, uint64_t *length)
{
    const struct heat_part *part = heat_part_of(heat, cell);
    uint64_t at = (uint64_t)(cell - part->first) * heat->cell_bytes;
    *length = part->length - at < heat->cell_bytes ? part->length - at : heat->cell_bytes;
    return part->address + at;
}

const struct heat_part *heat_part_of(const struct heat *heat, uint32_t cell)
{
    uint32_t low = 0;
    for (uint32_t high = heat->part_count; high - low > 1;) {
        uint32_t middle = low + (high - low) / 2;
        *(heat->parts[middle].first <= cell ? &low : &high) = middle;
    }
    return &heat->parts[low];
}

static unsigned log2_of(uint64_t value)
{
    return 63u - (unsigned)__builtin_clzll(value);
}

/** Of the hottest step: the power of two that its writes begin at. */
static unsigned top_power(const struct heat *heat)
{
    return heat->most_writes ? log2_of(heat->most_writes) : 0;
}

uint8_t heat_of(const struct heat *heat, uint32_t index, enum heat_by by)
{
    const struct mcomp_map_cell *cell = &heat->cells[index];
    const unsigned hottest = HEAT_STEPS - 1;
    unsigned colder;
    if (!heat_part_of(heat, index)->known)
        return HEAT_UNKNOWN;
    if (cell->writes == 0)
        return HEAT_NEVER;
    if (by == HEAT_BY_CHANGED) {
        uint64_t length;
        (void)heat_cell(heat, index, &length);
        uint64_t pages = length / MCOMP_PAGE_BYTES;
        if (cell->pages_changed == 0)
            return HEAT_NEVER;
        return (uint8_t)((cell->pages_changed * (uint64_t)HEAT_STEPS - 1) / pages);
    }
    if (by == HEAT_BY_WRITES)
        colder = top_power(heat) - log2_of(cell->writes);
    else
        colder = heat->now_s > cell->last_write_s ? log2_of(heat->now_s - cell->last_write_s + UINT64_C(1)) : 0;
    return (uint8_t)(colder < hottest ? hottest - colder : 0);
}

char heat_letter(uint8_t heat)
{
    static const char ramp[] = ".:-=+*%#@";
    if (heat == HEAT_NEVER)
        return ' ';
    return heat == HEAT_UNKNOWN ? '?' : ramp[heat * (sizeof ramp - 1) / HEAT_STEPS];
}

const char *heat_label(const struct heat *heat, unsigned step, enum heat_by by, char text[HEAT_LABEL_BYTES])
{
    const unsigned colder = HEAT_STEPS - 1 - step;
    char duration[UNITS_TEXT_BYTES];
    if (by == HEAT_BY_CHANGED) {
        snprintf(text, HEAT_LABEL_BYTES, "up to %u %% changed", (step + 1) * 100 / HEAT_STEPS);
    } else if (by == HEAT_BY_WRITES) {
        unsigned power = top_power(heat) >= colder ? top_power(heat) - colder : 0;
        snprintf(text, HEAT_LABEL_BYTES, "%" PRIu64 " write%s and more", step == 0 ? UINT64_C(1) : UINT64_C(1) << power, step == 0 || power == 0 ? "" : "s");
    } else if (step == 0) {
        snprintf(text, HEAT_LABEL_BYTES, "longer ago");
    } else {
        snprintf(text, HEAT_LABEL_BYTES, "within %s", units_format_duration(((UINT64_C(2) << colder) - 1) * 1000000000u, duration));
    }
    return text;
}
