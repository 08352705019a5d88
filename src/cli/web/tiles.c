/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/tiles.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/err.h"
#include "base/limits.h"
#include "base/minmax.h"
#include "base/parallel.h"
#include "core/regions/format.h"

#define FRESH_NS UINT64_C(900000000)
#define RETRY_NS UINT64_C(3000000000)   /* delay before retrying an unreachable node */
#define DENIED_NS UINT64_C(15000000000) /* delay before retrying a tile that the user may not read */
#define REGIONS_FRESH_NS UINT64_C(3000000000)
/* cap on the cost charged for a request; anything longer is a network delay or a stall */
#define REQUEST_MAX_NS UINT64_C(5000000)
#define COST_FACTOR 100u /* after polling a node, wait for this multiple of the cost */
#define TIMEOUT_MS 1000u
/* memory covered by one request; bounds the delay for other clients */
#define MAP_REQUEST_BYTES_MAX (UINT64_C(1) << 30)
#define AGE_MAX_S 21600.
#define DECADES 6.

struct tile_key { /* has no padding, so memcmp() can compare keys */
    uint64_t cell_bytes, number;
    uint32_t node, since_round;
};

struct tile {
    struct tile_key key;
    uint64_t last_used;           /* value of the cache's lru_clock at the last use */
    uint64_t fetched_ns;          /* time of the last fetch, or 0 if there was none */
    bool is_denied;               /* the last request failed with PERMISSION_DENIED */
    uint64_t partial_ns;          /* with is_denied: time of the last fetch of the cells inside regions, or 0 */
    bool is_readable[TILE_CELLS]; /* with is_denied: the cells that this fetch got */
    uint32_t now_s;               /* the node's wall clock at the last fetch */
    uint64_t writes[TILE_CELLS];
    float rate[TILE_CELLS]; /* writes per second between the last two fetches */
    uint32_t last_write_s[TILE_CELLS], pages_changed[TILE_CELLS];
};

bool tile_cache_open(struct tile_cache *tiles, struct mcomp *grid)
{
    *tiles = (struct tile_cache){.grid = grid, .segment_bytes = mcomp_segment_size(grid)};
    tiles->node = calloc(GRID_NODES_MAX, sizeof *tiles->node);
    pthread_mutex_init(&tiles->lock, NULL);
    return tiles->node != NULL;
}

void tile_cache_close(struct tile_cache *tiles)
{
    for (unsigned i = 0; i < TILES_CACHED; i++)
        free(tiles->tile[i]);
    free(tiles->node);
    free(tiles->region);
    pthread_mutex_destroy(&tiles->lock);
}

/* ---- tile cache ---- */

/** Returns the cached tile, or an empty one that replaces the least recently used. The search starts after index *hint,
 *  which is updated. Returns NULL if out of memory. */
static struct tile *find_tile(struct tile_cache *tiles, const struct tile_key *key, unsigned *hint)
{
    unsigned oldest = 0;
    for (unsigned n = 1; n <= TILES_CACHED; n++) {
        unsigned i = (*hint + n) % TILES_CACHED;
        if (tiles->tile[i] && memcmp(&tiles->tile[i]->key, key, sizeof *key) == 0) {
            *hint = i;
            return tiles->tile[i];
        }
        if (tiles->tile[oldest] && (!tiles->tile[i] || tiles->tile[i]->last_used < tiles->tile[oldest]->last_used))
            oldest = i;
    }
    struct tile *tile = tiles->tile[oldest] ? tiles->tile[oldest] : malloc(sizeof *tile);
    if (!tile)
        return NULL;
    memset(tile, 0, sizeof *tile);
    tile->key = *key;
    tiles->tile[oldest] = tile;
    *hint = oldest;
    return tile;
}

/* ---- fetching from the nodes ---- */

/** The tiles to fetch from one node, in request order. */
struct node_fetch {
    struct tile_cache *tiles;
    uint32_t node;
    struct tile **tile;
    unsigned count;
    uint64_t cost_ns; /* time charged to the node for the requests so far */
};

/** `seconds` is the age of the cell's previous figures, or 0 if it has none. */
static void update_cell(struct tile *tile, uint32_t i, const struct mcomp_map_cell *cell, float seconds)
{
    tile->rate[i] =
        seconds > 0 && cell->writes >= tile->writes[i] ? (float)(cell->writes - tile->writes[i]) / seconds : 0;
    tile->writes[i] = cell->writes;
    tile->last_write_s[i] = cell->last_write_s;
    tile->pages_changed[i] = cell->pages_changed;
}

static void update_tile(struct tile *tile, const struct mcomp_map_cell *cells, uint32_t count, uint32_t now_s,
                        uint64_t now_ns)
{
    float seconds = tile->fetched_ns && !tile->is_denied ? (float)(now_ns - tile->fetched_ns) / 1e9f : 0;
    for (uint32_t i = 0; i < count; i++)
        update_cell(tile, i, &cells[i], seconds);
    tile->is_denied = false;
    tile->partial_ns = 0;
    tile->now_s = now_s;
    tile->fetched_ns = now_ns;
}

/** Fetches adjacent tiles from the node. Errors: those of mcomp_map(). */
static enum mcomp_status fetch_tile_run(struct node_fetch *fetch, unsigned first, unsigned count)
{
    struct tile_cache *tiles = fetch->tiles;
    const struct tile_key *key = &fetch->tile[first]->key;
    uint64_t tile_bytes = key->cell_bytes * TILE_CELLS, at = key->number * tile_bytes, length = count * tile_bytes;
    length = at + length > tiles->segment_bytes ? tiles->segment_bytes - at : length;
    uint32_t cells = (uint32_t)((length + key->cell_bytes - 1) / key->cell_bytes), now_s = 0;
    struct mcomp_map_cell *cell = calloc(cells, sizeof *cell);
    uint32_t max = key->cell_bytes < MAP_REQUEST_BYTES_MAX ? (uint32_t)(MAP_REQUEST_BYTES_MAX / key->cell_bytes) : 1;
    enum mcomp_status code = cell ? MCOMP_OK : MCOMP_RESOURCE_EXHAUSTED;
    /* with large cells, one tile needs several requests */
    for (uint32_t i = 0, n; code == MCOMP_OK && i < cells; i += n) {
        n = MIN(cells - i, max);
        uint64_t from = i * key->cell_bytes, part = MIN(n * key->cell_bytes, length - from);
        uint64_t start_ns = clock_mono_ns();
        code = mcomp_map(tiles->grid, fetch->node * tiles->segment_bytes + at + from, part, key->cell_bytes,
                         key->since_round, cell + i, &now_s, TIMEOUT_MS, NULL);
        uint64_t duration_ns = clock_mono_ns() - start_ns;
        fetch->cost_ns += MIN(duration_ns, REQUEST_MAX_NS);
    }
    for (unsigned i = 0; code == MCOMP_OK && i < count; i++) {
        uint32_t from = i * TILE_CELLS;
        update_tile(fetch->tile[first + i], cell + from, MIN(cells - from, TILE_CELLS), now_s, clock_mono_ns());
    }
    free(cell);
    return code;
}

/** Refreshes adjacent tiles. If the user may not read all of them, refreshes the permitted ones. Returns false if the
 *  node does not respond. */
static bool refresh_tile_run(struct node_fetch *fetch, unsigned first, unsigned count)
{
    enum mcomp_status code = fetch_tile_run(fetch, first, count);
    if (code != MCOMP_PERMISSION_DENIED)
        return code == MCOMP_OK;
    for (unsigned i = first; i < first + count; i++) {
        code = count > 1 ? fetch_tile_run(fetch, i, 1) : code;
        if (code != MCOMP_OK && code != MCOMP_PERMISSION_DENIED)
            return false;
        fetch->tile[i]->is_denied = code == MCOMP_PERMISSION_DENIED;
        fetch->tile[i]->fetched_ns = clock_mono_ns();
    }
    return true;
}

static bool is_refresh_due(const struct tile *tile, const struct tile_node *node, uint64_t now_ns)
{
    if (!tile || node->is_unreachable)
        return tile && now_ns >= node->next_poll_ns;
    return !tile->fetched_ns ||
           (now_ns >= tile->fetched_ns + (tile->is_denied ? DENIED_NS : FRESH_NS) && now_ns >= node->next_poll_ns);
}

/** run_parallel() callback: refreshes the stale tiles of one node. */
static void *refresh_node(void *arg)
{
    struct node_fetch *fetch = arg;
    struct tile_node *node = &fetch->tiles->node[fetch->node];
    uint64_t start_ns = clock_mono_ns();
    bool has_fetched = false, is_reachable = true;
    for (unsigned i = 0, count; is_reachable && i < fetch->count; i += count) {
        struct tile *const *tile = fetch->tile + i;
        count = 1;
        if (!is_refresh_due(tile[0], node, start_ns))
            continue;
        const uint64_t max = MAP_REQUEST_BYTES_MAX / (tile[0]->key.cell_bytes * TILE_CELLS);
        while (i + count < fetch->count && count < max && count < MCOMP_MAP_CELLS_MAX / TILE_CELLS &&
               is_refresh_due(tile[count], node, start_ns) && tile[count]->key.number == tile[0]->key.number + count)
            count++;
        is_reachable = refresh_tile_run(fetch, i, count);
        has_fetched = true;
    }
    uint64_t end_ns = clock_mono_ns();
    if (has_fetched) {
        node->is_unreachable = !is_reachable;
        node->next_poll_ns = end_ns + (is_reachable ? COST_FACTOR * fetch->cost_ns : RETRY_NS);
    }
    return NULL;
}

/** Refreshes the stale tiles of all nodes in parallel. `tile` is in the order of the query's runs. */
static void refresh_tiles(struct tile_cache *tiles, const struct tile_query *query, struct tile **tile)
{
    struct node_fetch *fetch = calloc(query->runs + 1, sizeof *fetch);
    unsigned nodes = 0, at = 0;
    for (unsigned i = 0; fetch && i < query->runs; i++) {
        const struct tile_run *run = &query->run[i];
        if (nodes == 0 || fetch[nodes - 1].node != run->node)
            fetch[nodes++] = (struct node_fetch){.tiles = tiles, .node = run->node, .tile = tile + at};
        fetch[nodes - 1].count += (unsigned)run->count;
        at += (unsigned)run->count;
    }
    if (nodes == 1)
        (void)refresh_node(fetch);
    else if (nodes)
        run_parallel(refresh_node, fetch, sizeof *fetch, nodes);
    free(fetch);
}

/* ---- tiles that the user may read only in part ---- */

/** Lists the regions, unless the list is recent. Keeps the old list on failure: the nodes check the rights to each cell
 *  anyway. */
static void refresh_regions(struct tile_cache *tiles)
{
    size_t count;
    if (tiles->listed_ns && clock_mono_ns() < tiles->listed_ns + REGIONS_FRESH_NS)
        return;
    struct mcomp_region_info *list = calloc(REGION_SLOTS_MAX, sizeof *list);
    if (list && mcomp_region_list(tiles->grid, list, REGION_SLOTS_MAX, &count, TIMEOUT_MS, NULL) == MCOMP_OK) {
        free(tiles->region);
        tiles->region = list;
        tiles->regions = MIN(count, REGION_SLOTS_MAX);
    } else {
        free(list);
    }
    tiles->listed_ns = clock_mono_ns();
}

/** Fetches the tile's cells that are entirely inside a region, and sets their flags in `is_fetched`. Adds the time that
 *  this takes to *cost_ns. Errors: those of mcomp_map(). */
static enum mcomp_status fetch_region_cells(struct tile_cache *tiles, struct tile *tile,
                                            const struct mcomp_region_info *region, bool is_fetched[TILE_CELLS],
                                            uint64_t *cost_ns)
{
    const uint64_t size = tile->key.cell_bytes, node_at = tile->key.node * tiles->segment_bytes,
                   tile_at = node_at + tile->key.number * TILE_CELLS * size;
    const uint64_t max = size < MAP_REQUEST_BYTES_MAX ? MAP_REQUEST_BYTES_MAX / size : 1;
    uint64_t end = (region->address + region->bytes + TILES_PAGE_BYTES - 1) / TILES_PAGE_BYTES * TILES_PAGE_BYTES;
    end = MIN(end, node_at + tiles->segment_bytes);
    uint64_t first = region->address > tile_at ? (region->address - tile_at + size - 1) / size : 0,
             limit = end > tile_at ? (end - tile_at) / size : 0;
    limit = MIN(limit, TILE_CELLS);
    struct mcomp_map_cell cells[TILE_CELLS];
    enum mcomp_status code = MCOMP_OK;
    for (uint64_t count; code == MCOMP_OK && first < limit; first += count) {
        uint64_t start_ns = clock_mono_ns();
        count = MIN(limit - first, max);
        code = mcomp_map(tiles->grid, tile_at + first * size, count * size, size, tile->key.since_round, cells,
                         &tile->now_s, TIMEOUT_MS, NULL);
        uint64_t duration_ns = clock_mono_ns() - start_ns;
        *cost_ns += MIN(duration_ns, REQUEST_MAX_NS);
        for (uint32_t i = (uint32_t)first; code == MCOMP_OK && i < first + count; i++) {
            update_cell(tile, i, &cells[i - first],
                        tile->partial_ns && tile->is_readable[i] ? (float)(start_ns - tile->partial_ns) / 1e9f : 0);
            is_fetched[i] = true;
        }
    }
    return code;
}

/** Refreshes the parts of denied tiles that are inside regions. A user with rights by name may read nothing else. */
static void refresh_partial_tiles(struct tile_cache *tiles, struct tile **tile, unsigned count)
{
    const bool is_due = clock_mono_ns() >= tiles->next_partial_ns;
    uint64_t cost_ns = 0;
    for (unsigned i = 0; i < count; i++) {
        if (!tile[i] || !tile[i]->is_denied || (tile[i]->partial_ns && !is_due))
            continue;
        struct tile_node *node = &tiles->node[tile[i]->key.node];
        bool is_fetched[TILE_CELLS] = {false};
        if (!node->is_unreachable)
            refresh_regions(tiles);
        for (size_t at = 0; at < tiles->regions && !node->is_unreachable; at++) {
            enum mcomp_status code = fetch_region_cells(tiles, tile[i], &tiles->region[at], is_fetched, &cost_ns);
            if (code == MCOMP_UNAVAILABLE || code == MCOMP_DEADLINE_EXCEEDED)
                *node = (struct tile_node){.next_poll_ns = clock_mono_ns() + RETRY_NS, .is_unreachable = true};
        }
        memcpy(tile[i]->is_readable, is_fetched, sizeof is_fetched);
        tile[i]->partial_ns = clock_mono_ns();
    }
    if (is_due)
        tiles->next_partial_ns = clock_mono_ns() + MAX(COST_FACTOR * cost_ns, FRESH_NS);
}

/* ---- colours ---- */

static uint8_t fraction_to_shade(double share)
{
    return (uint8_t)lround(TILE_SHADE_MAX * MAX(0, MIN(1, share)));
}

uint8_t tile_shade_changed(uint64_t pages, uint64_t cell_bytes)
{
    return pages == 0 ? TILE_NEVER : fraction_to_shade((double)pages * TILES_PAGE_BYTES / (double)cell_bytes);
}

static uint8_t shade_cell(const struct tile *tile, unsigned cell, const struct tile_query *query)
{
    enum tile_colouring colouring = query->colouring;
    if (colouring == TILE_BY_WRITES) {
        double min = tile->key.cell_bytes == TILES_PAGE_BYTES ? 0.001 : 0.1, rate = tile->rate[cell];
        return rate < min ? TILE_NEVER : fraction_to_shade(log10(rate / min) / DECADES);
    }
    if (colouring == TILE_BY_CHANGED)
        return tile_shade_changed(tile->pages_changed[cell], tile->key.cell_bytes);
    uint32_t last_s = tile->last_write_s[cell];
    double age_s = tile->now_s > last_s ? tile->now_s - last_s : 1;
    return last_s == 0 || last_s < query->since_s ? TILE_NEVER : fraction_to_shade(1 - log(age_s) / log(AGE_MAX_S));
}

static void shade_tile(const struct tile_cache *tiles, const struct tile *tile, const struct tile_query *query,
                       uint8_t *shades)
{
    if (!tile || !tile->fetched_ns || tiles->node[tile->key.node].is_unreachable) {
        memset(shades, TILE_UNKNOWN, TILE_CELLS);
        return;
    }
    uint64_t at = tile->key.number * TILE_CELLS * tile->key.cell_bytes;
    for (unsigned i = 0; i < TILE_CELLS; i++, at += tile->key.cell_bytes)
        shades[i] = at >= tiles->segment_bytes                 ? TILE_OUTSIDE
                    : tile->is_denied && !tile->is_readable[i] ? TILE_UNKNOWN
                                                               : shade_cell(tile, i, query);
}

void tile_cache_get_shades(struct tile_cache *tiles, const struct tile_query *query, uint8_t *shades)
{
    struct tile *tile[TILES_MAX];
    unsigned count = 0, hint = 0;
    pthread_mutex_lock(&tiles->lock);
    tiles->lru_clock++;
    for (unsigned i = 0; i < query->runs; i++) {
        const struct tile_run *run = &query->run[i];
        for (uint64_t n = 0; n < run->count; n++, count++) {
            MC_ASSERT(count < TILES_MAX);
            const struct tile_key key = {query->cell_bytes, run->first + n, run->node, query->since_round};
            tile[count] = find_tile(tiles, &key, &hint);
            if (tile[count])
                tile[count]->last_used = tiles->lru_clock;
        }
    }
    refresh_tiles(tiles, query, tile);
    refresh_partial_tiles(tiles, tile, count);
    for (unsigned i = 0; i < count; i++)
        shade_tile(tiles, tile[i], query, shades + i * TILE_CELLS);
    pthread_mutex_unlock(&tiles->lock);
}
