/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/memory.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "core/regions/format.h"

#define RUNS_MAX 512u
#define TIMEOUT_MS 1000u

/* ---- parsing numbers ---- */

/** Parses a decimal number, and stores the following character in *end. Returns false unless that is NUL or one of
 *  `ends`. Advances *text. */
static bool parse_number(const char **text, uint64_t *number, const char *ends, char *end)
{
    char *stop;
    if (**text < '0' || **text > '9')
        return false;
    *number = strtoull(*text, &stop, 10);
    *end = *stop;
    *text = stop + (*stop != '\0');
    return *end == '\0' || strchr(ends, *end);
}

/** Parses "FIRST-LAST" or "FIRST". Sets *more if a comma follows. */
static bool parse_range(const char **text, uint64_t *first, uint64_t *count, bool *more)
{
    char end;
    uint64_t last;
    if (!parse_number(text, first, "-,", &end))
        return false;
    last = *first;
    if (end == '-' && !parse_number(text, &last, ",", &end))
        return false;
    *count = last - *first + 1;
    *more = end == ',';
    return last >= *first && *count != 0;
}

/* ---- the map ---- */

static bool parse_runs(const struct tile_cache *tiles, const char *text, uint64_t cell_bytes,
                       struct tile_run run[RUNS_MAX], struct tile_query *query, unsigned *count)
{
    uint64_t tile_bytes = cell_bytes * TILE_CELLS, all = (tiles->segment_bytes + tile_bytes - 1) / tile_bytes, node,
             next = 0;
    char end;
    *count = 0;
    query->run = run;
    for (bool more = true; more; query->runs++) {
        struct tile_run *current = &run[query->runs];
        if (query->runs == RUNS_MAX || !parse_number(&text, &node, ":", &end) || end != ':' ||
            node >= mcomp_total_nodes(tiles->grid) || !parse_range(&text, &current->first, &current->count, &more) ||
            current->first >= all || current->count > all - current->first || current->count > TILES_MAX - *count)
            return false;
        if (query->runs && (node < current[-1].node || (node == current[-1].node && current->first < next)))
            return false;
        current->node = (uint32_t)node;
        next = current->first + current->count;
        *count += (unsigned)current->count;
    }
    return true;
}

static bool parse_colouring(const char *text, enum tile_colouring *colouring)
{
    static const char *const names[] = {"time", "writes", "changed"};
    for (unsigned i = 0; i < sizeof names / sizeof *names; i++) {
        *colouring = (enum tile_colouring)i;
        if (strcmp(text, names[i]) == 0)
            return true;
    }
    return false;
}

static bool parse_bounded(const char *text, uint64_t min, uint64_t max, uint64_t *number)
{
    char end;
    return parse_number(&text, number, "", &end) && *number >= min && *number <= max;
}

/** Shades each cell by the fraction of its pages that differ. */
static void shade_changes(const struct tile_cache *tiles, const struct changes *changes, const struct tile_query *query,
                          uint8_t *shades)
{
    size_t hint = 0;
    for (unsigned i = 0; i < query->runs; i++) {
        const struct tile_run *run = &query->run[i];
        uint64_t base = run->node * tiles->segment_bytes, at = run->first * TILE_CELLS * query->cell_bytes;
        for (uint64_t n = 0; n < run->count * TILE_CELLS; n++, at += query->cell_bytes) {
            uint64_t end = MIN(at + query->cell_bytes, tiles->segment_bytes);
            *shades++ = at < end ? tile_shade_changed(changes_count_pages(changes, base + at, base + end, &hint),
                                                      query->cell_bytes)
                                 : TILE_OUTSIDE;
        }
    }
}

enum mcomp_status memory_get_map(struct tile_cache *tiles, const struct map_params *params,
                                 struct web_response *response, struct err *err)
{
    const char *cell = params->cell, *runs = params->tiles, *by = params->changes ? "changed" : params->by,
               *since = params->since;
    struct tile_run run[RUNS_MAX];
    struct tile_query query = {0};
    unsigned count;
    uint64_t round = 0, after_s = 0;
    if (!cell || !parse_bounded(cell, TILES_PAGE_BYTES, UINT64_C(1) << 48, &query.cell_bytes) ||
        (query.cell_bytes & (query.cell_bytes - 1)) != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "cell: use a power of 2 from 4096 on");
    if (!by || !parse_colouring(by, &query.colouring))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "by: use time, writes or changed");
    if (since && !parse_bounded(since, 0, UINT32_MAX, &round))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "since: use the number of a snapshot");
    if (params->after && !parse_bounded(params->after, 0, UINT32_MAX, &after_s))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "after: use seconds since 1970");
    if (!runs || !parse_runs(tiles, runs, query.cell_bytes, run, &query, &count))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "tiles: use NODE:FIRST-LAST,... in their order, with at most %u tiles of the grid", TILES_MAX);
    query.since_round = (uint32_t)round;
    query.since_s = (uint32_t)after_s;
    *response = (struct web_response){
        .code = 200, .text = malloc((size_t)count * TILE_CELLS), .bytes = (size_t)count * TILE_CELLS};
    if (!response->text)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    if (params->changes)
        shade_changes(tiles, params->changes, &query, (uint8_t *)response->text);
    else
        tile_cache_get_shades(tiles, &query, (uint8_t *)response->text);
    return MCOMP_OK;
}

/* ---- bytes ---- */

/** The state of one request for pages. */
struct page_reader {
    struct mcomp *grid;
    uint32_t unreachable;             /* a node that did not respond, and is skipped */
    struct mcomp_region_info *region; /* owned; listed when the first page is denied */
    size_t regions;
};

/** Reads the parts of a page that are inside regions, and zeroes the rest. Rights by name stop at a region's last byte,
 *  which may be within a page. Errors: PERMISSION_DENIED if the page has no region that the user may see; those of
 *  mcomp_read(). */
static enum mcomp_status read_regions_in_page(struct page_reader *reader, uint64_t address, uint8_t *page)
{
    enum mcomp_status code = MCOMP_PERMISSION_DENIED;
    if (!reader->region) {
        reader->region = calloc(REGION_SLOTS_MAX, sizeof *reader->region);
        if (!reader->region || mcomp_region_list(reader->grid, reader->region, REGION_SLOTS_MAX, &reader->regions,
                                                 TIMEOUT_MS, NULL) != MCOMP_OK)
            reader->regions = 0;
    }
    memset(page, 0, MCOMP_PAGE_BYTES);
    for (size_t i = 0; i < reader->regions && i < REGION_SLOTS_MAX; i++) {
        const struct mcomp_region_info *region = &reader->region[i];
        uint64_t from = MAX(region->address, address), end = region->address + region->bytes;
        end = MIN(end, address + MCOMP_PAGE_BYTES);
        if (from < end &&
            (code = mcomp_read(reader->grid, from, page + (from - address), end - from, TIMEOUT_MS, NULL)) != MCOMP_OK)
            break;
    }
    return code;
}

/** Reads pages of one node in one request, or one by one if the user may not read all of them. */
static void read_pages(struct page_reader *reader, uint64_t first, uint64_t count, uint32_t node, uint8_t *to)
{
    struct mcomp *grid = reader->grid;
    MC_ASSERT(count > 0);
    uint8_t *bytes = malloc(count * MCOMP_PAGE_BYTES);
    enum mcomp_status code = MCOMP_UNAVAILABLE;
    if (bytes && node != reader->unreachable)
        code = mcomp_read(grid, first * MCOMP_PAGE_BYTES, bytes, count * MCOMP_PAGE_BYTES, TIMEOUT_MS, NULL);
    const bool is_denied = code == MCOMP_PERMISSION_DENIED && count > 1;
    for (uint64_t i = 0; i < count; i++, to += 1 + MCOMP_PAGE_BYTES) {
        if (is_denied && node != reader->unreachable)
            code = mcomp_read(grid, (first + i) * MCOMP_PAGE_BYTES, bytes + i * MCOMP_PAGE_BYTES, MCOMP_PAGE_BYTES,
                              TIMEOUT_MS, NULL);
        const bool is_partial = code == MCOMP_PERMISSION_DENIED;
        if (is_partial)
            code = read_regions_in_page(reader, (first + i) * MCOMP_PAGE_BYTES, bytes + i * MCOMP_PAGE_BYTES);
        if (code == MCOMP_UNAVAILABLE || code == MCOMP_DEADLINE_EXCEEDED)
            reader->unreachable = node;
        to[0] = code != MCOMP_OK ? PAGE_UNKNOWN : is_partial ? PAGE_REGIONS_READ : PAGE_READ;
        if (code == MCOMP_OK)
            memcpy(to + 1, bytes + i * MCOMP_PAGE_BYTES, MCOMP_PAGE_BYTES);
        else
            memset(to + 1, 0, MCOMP_PAGE_BYTES);
    }
    free(bytes);
}

enum mcomp_status memory_get_bytes(struct mcomp *grid, const char *pages, struct web_response *response,
                                   struct err *err)
{
    uint64_t all = mcomp_total_size(grid) / MCOMP_PAGE_BYTES, node_pages = mcomp_segment_size(grid) / MCOMP_PAGE_BYTES,
             first, count;
    const size_t capacity = (size_t)MEMORY_PAGES_MAX * (1 + MCOMP_PAGE_BYTES);
    struct page_reader reader = {.grid = grid, .unreachable = UINT32_MAX};
    *response = (struct web_response){.code = 200, .text = malloc(capacity)};
    if (!response->text)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    for (bool more = true; more;) {
        if (!pages || !parse_range(&pages, &first, &count, &more) || first >= all || count > all - first ||
            count > (capacity - response->bytes) / (1 + MCOMP_PAGE_BYTES)) {
            free(response->text);
            free(reader.region);
            return err_set(err, MCOMP_INVALID_ARGUMENT, "pages: use FIRST-LAST,... with at most %u pages of the grid",
                           MEMORY_PAGES_MAX);
        }
        for (uint64_t part; count; first += part, count -= part) {
            part = MIN(node_pages - first % node_pages, count);
            read_pages(&reader, first, part, (uint32_t)(first / node_pages),
                       (uint8_t *)response->text + response->bytes);
            response->bytes += part * (1 + MCOMP_PAGE_BYTES);
        }
    }
    free(reader.region);
    return MCOMP_OK;
}
