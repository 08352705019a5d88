/* SPDX-License-Identifier: Apache-2.0 */
/** The map's colours, computed from the nodes' write statistics and cached for all browser tabs.
 *
 *  A cell is one square of the map. A tile is 256 consecutive cells of the same size, so it spans two more hexadecimal
 *  digits of the address. Tiles are numbered from the start of their node. */
#ifndef CLI_WEB_TILES_H
#define CLI_WEB_TILES_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "mcomp_look.h"
#include "mcomp_region.h"

#define TILE_CELLS 256u
#define TILES_CACHED 1536u
#define TILES_MAX 512u /* maximum tiles per request */
#define TILES_PAGE_BYTES MCOMP_PAGE_BYTES

enum tile_colouring {
    TILE_BY_TIME,   /* age of the last write, from 1 s to 6 h */
    TILE_BY_WRITES, /* writes per second: 0.001 to 1000 for one page, 0.1 to 100,000 for larger cells */
    TILE_BY_CHANGED /* fraction of the pages written since a snapshot */
};

/* A cell's shade is an intensity from 0 to TILE_SHADE_MAX, or one of the special values below. */
#define TILE_SHADE_MAX 239u
#define TILE_OUTSIDE 253u /* the cell is past the end of the node */
#define TILE_NEVER 254u   /* the cell was not written in the period shown */
#define TILE_UNKNOWN 255u /* the node is unreachable, or the user may not read the cell */

/** A range of consecutive tiles on one node. */
struct tile_run {
    uint32_t node;
    uint64_t first, count;
};

struct tile;

struct tile_node {
    uint64_t next_poll_ns; /* earliest time for the next poll */
    bool is_unreachable;   /* the node did not respond to the last poll */
};

/** The tile cache. Owned by struct web. */
struct tile_cache {
    struct mcomp *grid; /* borrowed */
    uint64_t segment_bytes;
    pthread_mutex_t lock;
    uint64_t lru_clock;              /* number of queries so far; the LRU clock */
    struct tile *tile[TILES_CACHED]; /* owned */
    struct tile_node *node;          /* owned */
    /* For tiles that the user may read only in part: */
    struct mcomp_region_info *region; /* owned; the regions that the user may see */
    size_t regions;
    uint64_t listed_ns;       /* when the regions were listed, or 0 */
    uint64_t next_partial_ns; /* earliest time to refresh such tiles again */
};

/** Initializes the tile cache. Returns false if out of memory. */
bool tile_cache_open(struct tile_cache *tiles, struct mcomp *grid);
void tile_cache_close(struct tile_cache *tiles);

/** Returns the shade of a cell that has `pages` changed pages. */
uint8_t tile_shade_changed(uint64_t pages, uint64_t cell_bytes);

/** Selects tiles and their colouring. `cell_bytes` is a multiple of the page size; `since_round` is the snapshot for
 *  TILE_BY_CHANGED. */
struct tile_query {
    enum tile_colouring colouring;
    uint64_t cell_bytes;
    uint32_t since_round;
    uint32_t since_s; /* for TILE_BY_TIME: writes before this Unix time are ignored */
    const struct tile_run *run;
    unsigned runs;
};

/** Writes TILE_CELLS shades for each requested tile, in order. The query may have up to TILES_MAX tiles. A tile is
 *  refreshed at most about once a second, and less often if that would use more than 1 % of a node's time. */
void tile_cache_get_shades(struct tile_cache *tiles, const struct tile_query *query, uint8_t *shades);

#endif
