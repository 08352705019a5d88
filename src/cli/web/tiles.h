/* SPDX-License-Identifier: Apache-2.0 */
/** The map's colours: what nodes know of the writes to each square of memory, for all pages at once.
 *
 *  Squares of one size that follow each other come in tiles of 256, which are squares, too: an address in hexadecimal has two more digits for a square than for
 *  its tile. They are counted from the beginning of their node. */
#ifndef CLI_WEB_TILES_H
#define CLI_WEB_TILES_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "mcomp_look.h"

#define TILE_CELLS 256u
#define TILES_KEPT 1536u
#define TILES_MAX 512u /* in one question */
#define TILES_PAGE_BYTES MCOMP_PAGE_BYTES

enum tile_by {
    TILE_BY_TIME,   /* how long ago the last write was: 1 s to 6 h */
    TILE_BY_WRITES, /* how many there are in a second: 0.001 to 1000 for a page, 0.1 to 100,000 for more */
    TILE_BY_CHANGED /* which share of the pages was written since a snapshot */
};

/* What is answered for a cell: 0 to TILE_MOST, from little to much, or one of these. */
#define TILE_MOST 239u
#define TILE_OUTSIDE 253u /* of the node */
#define TILE_NEVER 254u   /* written, or not in this time */
#define TILE_UNKNOWN 255u /* the node does not answer, or the user may not read all of the tile */

/** A number of tiles that follow each other on a node. */
struct tile_run {
    uint32_t node;
    uint64_t first, count;
};

struct tile;

struct tile_node {
    uint64_t rest_ns;   /* ask again from then on */
    bool is_silent;     /* it did not answer the last time */
};

/** Owner: struct web. */
struct tiles {
    struct mcomp *grid; /* borrowed */
    uint32_t nodes;
    uint64_t segment_bytes;
    pthread_mutex_t lock;
    uint64_t round;     /* of questions */
    struct tile *tile[TILES_KEPT]; /* owned */
    struct tile_node *node;        /* owned */
};

/** False: out of memory. */
bool tiles_open(struct tiles *tiles, struct mcomp *grid);
void tiles_close(struct tiles *tiles);

/** The colour of a square with so many changed pages. */
uint8_t tile_share(uint64_t pages, uint64_t cell_bytes);

/** What to show. cell_bytes: a multiple of a page. since_round: of the snapshot, for CHANGED. */
struct tile_question {
    enum tile_by by;
    uint64_t cell_bytes;
    uint32_t since_round;
    uint32_t since_s; /* for TILE_BY_TIME: squares whose last write is older count as never written; seconds since 1970 */
    const struct tile_run *run;
    unsigned runs;
};

/** Write TILE_CELLS bytes for each tile, in order. There are at most TILES_MAX. Tiles are asked for once a second, and so seldom that it takes a node no more
 *  than 1 % of its time. */
void tiles_get(struct tiles *tiles, const struct tile_question *question, uint8_t *shades);

#endif
