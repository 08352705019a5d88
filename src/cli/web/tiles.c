/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/tiles.h"

#include <math.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/err.h"
#include "base/parallel.h"

#define FRESH_NS UINT64_C(900000000)
#define SILENT_NS UINT64_C(3000000000) /* before a node that did not answer is asked again */
#define DENIED_NS UINT64_C(15000000000) /* before a tile that the user may not read is requested again */
#define REQUEST_MAX_NS UINT64_C(5000000) /* a request that takes longer has waited, for the network or a stalled node, and is charged this much */
#define REST 100u                      /* a node rests for so many times as long as an answer took */
#define TIMEOUT_MS 1000u
#define ASK_BYTES_MAX (UINT64_C(1) << 30) /* of memory, so that short reads of others do not wait */
#define AGE_MOST_S 21600.
#define DECADES 6.

struct tile_key { /* has no padding */
    uint64_t cell_bytes, number;
    uint32_t node, since_round;
};

struct tile {
    struct tile_key key;
    uint64_t round;              /* of the last question about it */
    uint64_t asked_ns;           /* 0: nothing is known yet */
    bool is_denied;              /* the last request failed with PERMISSION_DENIED */
    uint32_t now_s;              /* the node's clock then */
    uint64_t writes[TILE_CELLS];
    float rate[TILE_CELLS];      /* writes per second, since the time before */
    uint32_t last_write_s[TILE_CELLS], pages_changed[TILE_CELLS];
};

bool tiles_open(struct tiles *tiles, struct mcomp *grid)
{
    *tiles = (struct tiles){.grid = grid, .nodes = mcomp_nodes(grid), .segment_bytes = mcomp_segment_size(grid)};
    tiles->node = calloc(tiles->nodes, sizeof *tiles->node);
    pthread_mutex_init(&tiles->lock, NULL);
    return tiles->node != NULL;
}

void tiles_close(struct tiles *tiles)
{
    for (unsigned i = 0; i < TILES_KEPT; i++)
        free(tiles->tile[i]);
    free(tiles->node);
    pthread_mutex_destroy(&tiles->lock);
}

/* ---- finding tiles ---- */

/** The tile, or a new one in the place of the one that has not been asked for the longest time. *hint: where the one before it was. NULL: out of memory. */
static struct tile *find(struct tiles *tiles, const struct tile_key *wanted, unsigned *hint)
{
    unsigned oldest = 0;
    for (unsigned n = 1; n <= TILES_KEPT; n++) {
        unsigned i = (*hint + n) % TILES_KEPT;
        if (tiles->tile[i] && memcmp(&tiles->tile[i]->key, wanted, sizeof *wanted) == 0) {
            *hint = i;
            return tiles->tile[i];
        }
        if (tiles->tile[oldest] && (!tiles->tile[i] || tiles->tile[i]->round < tiles->tile[oldest]->round))
            oldest = i;
    }
    struct tile *tile = tiles->tile[oldest] ? tiles->tile[oldest] : malloc(sizeof *tile);
    if (!tile)
        return NULL;
    memset(tile, 0, sizeof *tile);
    tile->key = *wanted;
    tiles->tile[oldest] = tile;
    *hint = oldest;
    return tile;
}

/* ---- asking ---- */

/** Tiles of one node, in the order of the question. */
struct asking {
    struct tiles *tiles;
    uint32_t node;
    struct tile **tile;
    unsigned count;
    uint64_t cost_ns; /* the node's time for the requests so far */
};

static void take(struct tile *tile, const struct mcomp_map_cell *cells, uint32_t count, uint32_t now_s, uint64_t now_ns)
{
    float seconds = tile->asked_ns && !tile->is_denied ? (float)(now_ns - tile->asked_ns) / 1e9f : 0;
    for (uint32_t i = 0; i < count; i++) {
        tile->rate[i] = seconds > 0 && cells[i].writes >= tile->writes[i] ? (float)(cells[i].writes - tile->writes[i]) / seconds : 0;
        tile->writes[i] = cells[i].writes;
        tile->last_write_s[i] = cells[i].last_write_s;
        tile->pages_changed[i] = cells[i].pages_changed;
    }
    tile->is_denied = false;
    tile->now_s = now_s;
    tile->asked_ns = now_ns;
}

/** Requests adjacent tiles. Errors: those of mcomp_map(). */
static enum mcomp_status request_run(struct asking *asking, unsigned first, unsigned count)
{
    struct tiles *tiles = asking->tiles;
    const struct tile_key *key = &asking->tile[first]->key;
    uint64_t tile_bytes = key->cell_bytes * TILE_CELLS, at = key->number * tile_bytes, length = count * tile_bytes;
    length = at + length > tiles->segment_bytes ? tiles->segment_bytes - at : length;
    uint32_t cells = (uint32_t)((length + key->cell_bytes - 1) / key->cell_bytes), now_s = 0;
    struct mcomp_map_cell *cell = calloc(cells, sizeof *cell);
    uint32_t most = key->cell_bytes < ASK_BYTES_MAX ? (uint32_t)(ASK_BYTES_MAX / key->cell_bytes) : 1;
    enum mcomp_status code = cell ? MCOMP_OK : MCOMP_RESOURCE_EXHAUSTED;
    for (uint32_t i = 0, n; code == MCOMP_OK && i < cells; i += n) { /* tiles of large cells are larger than what is asked for at a time */
        n = cells - i < most ? cells - i : most;
        uint64_t from = i * key->cell_bytes, part = n * key->cell_bytes < length - from ? n * key->cell_bytes : length - from;
        uint64_t begin_ns = clock_mono_ns();
        code = mcomp_map(tiles->grid, asking->node * tiles->segment_bytes + at + from, part, key->cell_bytes, key->since_round, cell + i, &now_s, TIMEOUT_MS,
                         NULL);
        uint64_t took_ns = clock_mono_ns() - begin_ns;
        asking->cost_ns += took_ns < REQUEST_MAX_NS ? took_ns : REQUEST_MAX_NS;
    }
    for (unsigned i = 0; code == MCOMP_OK && i < count; i++) {
        uint32_t from = i * TILE_CELLS;
        take(asking->tile[first + i], cell + from, cells - from < TILE_CELLS ? cells - from : TILE_CELLS, now_s, clock_mono_ns());
    }
    free(cell);
    return code;
}

/** Updates adjacent tiles. If the user may not read all of them, it updates those that are permitted. Returns false if the node does not answer. */
static bool ask_run(struct asking *asking, unsigned first, unsigned count)
{
    enum mcomp_status code = request_run(asking, first, count);
    if (code != MCOMP_PERMISSION_DENIED)
        return code == MCOMP_OK;
    for (unsigned i = first; i < first + count; i++) {
        code = count > 1 ? request_run(asking, i, 1) : code;
        if (code != MCOMP_OK && code != MCOMP_PERMISSION_DENIED)
            return false;
        asking->tile[i]->is_denied = code == MCOMP_PERMISSION_DENIED;
        asking->tile[i]->asked_ns = clock_mono_ns();
    }
    return true;
}

static bool is_due(const struct tile *tile, const struct tile_node *node, uint64_t now_ns)
{
    if (!tile || node->is_silent)
        return tile && now_ns >= node->rest_ns;
    return !tile->asked_ns || (now_ns >= tile->asked_ns + (tile->is_denied ? DENIED_NS : FRESH_NS) && now_ns >= node->rest_ns);
}

/** For run_parallel(): ask a node for all of its tiles that are due. */
static void *ask_node(void *arg)
{
    struct asking *asking = arg;
    struct tile_node *node = &asking->tiles->node[asking->node];
    uint64_t begin_ns = clock_mono_ns();
    bool has_asked = false, is_known = true;
    for (unsigned i = 0, count; is_known && i < asking->count; i += count) {
        struct tile *const *tile = asking->tile + i;
        count = 1;
        if (!is_due(tile[0], node, begin_ns))
            continue;
        const uint64_t most = ASK_BYTES_MAX / (tile[0]->key.cell_bytes * TILE_CELLS);
        while (i + count < asking->count && count < most && count < MCOMP_MAP_CELLS_MAX / TILE_CELLS && is_due(tile[count], node, begin_ns) &&
               tile[count]->key.number == tile[0]->key.number + count)
            count++;
        is_known = ask_run(asking, i, count);
        has_asked = true;
    }
    uint64_t end_ns = clock_mono_ns();
    if (has_asked) {
        node->is_silent = !is_known;
        node->rest_ns = end_ns + (is_known ? REST * asking->cost_ns : SILENT_NS);
    }
    return NULL;
}

/** The tiles stand in the order of their runs. */
static void ask_all(struct tiles *tiles, const struct tile_question *question, struct tile **tile)
{
    struct asking *asking = calloc(question->runs, sizeof *asking);
    unsigned nodes = 0, at = 0;
    for (unsigned i = 0; asking && i < question->runs; i++) {
        const struct tile_run *run = &question->run[i];
        if (nodes == 0 || asking[nodes - 1].node != run->node)
            asking[nodes++] = (struct asking){.tiles = tiles, .node = run->node, .tile = tile + at};
        asking[nodes - 1].count += (unsigned)run->count;
        at += (unsigned)run->count;
    }
    if (nodes == 1)
        (void)ask_node(asking);
    else if (nodes)
        run_parallel(ask_node, asking, sizeof *asking, nodes);
    free(asking);
}

/* ---- colours ---- */

static uint8_t shade(double share)
{
    return (uint8_t)lround(TILE_MOST * (share < 0 ? 0 : share > 1 ? 1 : share));
}

uint8_t tile_share(uint64_t pages, uint64_t cell_bytes)
{
    return pages == 0 ? TILE_NEVER : shade((double)pages * TILES_PAGE_BYTES / (double)cell_bytes);
}

static uint8_t shade_of(const struct tile *tile, unsigned cell, const struct tile_question *question)
{
    enum tile_by by = question->by;
    if (by == TILE_BY_WRITES) {
        double least = tile->key.cell_bytes == TILES_PAGE_BYTES ? 0.001 : 0.1, rate = tile->rate[cell];
        return rate < least ? TILE_NEVER : shade(log10(rate / least) / DECADES);
    }
    if (by == TILE_BY_CHANGED)
        return tile_share(tile->pages_changed[cell], tile->key.cell_bytes);
    uint32_t last_s = tile->last_write_s[cell];
    double age_s = tile->now_s > last_s ? tile->now_s - last_s : 1;
    return last_s == 0 || last_s < question->since_s ? TILE_NEVER : shade(1 - log(age_s) / log(AGE_MOST_S));
}

static void put_shades(const struct tiles *tiles, const struct tile *tile, const struct tile_question *question, uint8_t *shades)
{
    if (!tile || !tile->asked_ns || tile->is_denied || tiles->node[tile->key.node].is_silent) {
        memset(shades, TILE_UNKNOWN, TILE_CELLS);
        return;
    }
    uint64_t at = tile->key.number * TILE_CELLS * tile->key.cell_bytes;
    for (unsigned i = 0; i < TILE_CELLS; i++, at += tile->key.cell_bytes)
        shades[i] = at < tiles->segment_bytes ? shade_of(tile, i, question) : TILE_OUTSIDE;
}

void tiles_get(struct tiles *tiles, const struct tile_question *question, uint8_t *shades)
{
    struct tile *tile[TILES_MAX];
    unsigned count = 0, hint = 0;
    pthread_mutex_lock(&tiles->lock);
    tiles->round++;
    for (unsigned i = 0; i < question->runs; i++) {
        const struct tile_run *run = &question->run[i];
        for (uint64_t n = 0; n < run->count; n++, count++) {
            MC_ASSERT(count < TILES_MAX);
            const struct tile_key wanted = {question->cell_bytes, run->first + n, run->node, question->since_round};
            tile[count] = find(tiles, &wanted, &hint);
            if (tile[count])
                tile[count]->round = tiles->round;
        }
    }
    ask_all(tiles, question, tile);
    for (unsigned i = 0; i < count; i++)
        put_shades(tiles, tile[i], question, shades + i * TILE_CELLS);
    pthread_mutex_unlock(&tiles->lock);
}
