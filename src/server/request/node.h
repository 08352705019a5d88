/* SPDX-License-Identifier: Apache-2.0 */
/** The state of a node that requests need. */
#ifndef SERVER_REQUEST_NODE_H
#define SERVER_REQUEST_NODE_H

#include <stdint.h>

#include "base/minmax.h"
#include "config/config.h"
#include "net/wire/check.h"

struct buffers;
struct dict_read_bitmap;
struct directory_cache;
struct job_block_cache;
struct journal_writer;
struct migration_shared;
struct pacing;
struct region_service;
struct restore_service;
struct name_fetcher;
struct structure_map;
struct structure_table;
struct waiting;

#define SERVER_NAME "mcompd/" MCOMP_VERSION

/** Filled in at startup and constant afterwards, so any thread may read it. The server owns the components. */
struct node {
    const struct config *config;
    uint32_t number;
    struct segment *segment;
    struct restore_gate *gate;
    struct txn_sessions *sessions;
    struct lock_service *locks;
    struct lock_cells *lock_cells;  /* Owned by `locks`. NULL on nodes that do not hold the region directory. */
    struct lost_memory *lost;       /* borrowed */
    struct feed *feed;              /* NULL if changes are never recorded. */
    struct primary *primary;        /* NULL in a grid with one copy. */
    struct journal_writer *journal; /* NULL without a journal. */
    struct oplog *oplog;            /* NULL without an operation log. */
    /** Fails back to the home process, which must be the backup. Thread-safe. NULL in the home process and in a grid
     *  with one copy. */
    void (*fail_back)(void *arg);
    void *fail_back_arg;
    /** Asks the process to swap roles with its backup, whose copy an operator has chosen. NULL with one copy. */
    void (*switch_over)(void *arg);
    void *switch_over_arg;
    uint64_t base;        /* Grid address of the segment's first byte. */
    uint64_t size;        /* Segment size in bytes. */
    uint64_t max_message; /* Maximum payload in bytes: the configured limit, capped at the segment size. */
    uint64_t inline_max;  /* Largest payload in bytes that I/O threads handle themselves. */
    struct buffers *buffers;
    struct waiting *waiting;
    struct pacing *pacing;                /* NULL without snapshot.pace_writers. */
    struct structure_table *structures;   /* NULL if structures are not tracked. */
    struct structure_map *structure_map;  /* The addresses of structures and of the region directory. */
    struct structure_map *directory_map;  /* Has only the directory. NULL unless that is here, and may be enlarged. */
    struct migration_shared *migration;   /* NULL if structures never migrate. */
    struct region_service *regions;       /* NULL on nodes that do not hold the region directory. */
    struct restore_service *restores;     /* NULL on nodes that do not hold the region directory. */
    struct directory_cache *directory;    /* Used only on the node that holds the region directory. */
    struct name_fetcher *names;           /* Keeps the name table. */
    struct dict_read_bitmap *cache_reads; /* See cache_reads.h. NULL if reads are not tracked. */
    struct job_block_cache *job_caches;   /* One per stripe; see job_queue.h. NULL if jobs are not indexed. */
    struct count_cache *count_cache;      /* See structure_count.h. NULL if counts are not cached. */
    uint64_t unix_socket, unix_key;       /* See listeners.h. 0 without a Unix socket. */
};

/** Returns how many bytes of an address range are on this node. Sets *offset to the first one's offset in the
 *  segment. */
static inline uint64_t node_clip_range(const struct node *node, uint64_t address, uint64_t length, uint64_t *offset)
{
    uint64_t skipped = address < node->base ? node->base - address : 0;
    *offset = address + skipped - node->base;
    if (*offset >= node->size || length <= skipped)
        return 0;
    return MIN(length - skipped, node->size - *offset);
}

/** Checks that an address range is within this node. */
static inline enum mcomp_status node_check_range(const struct node *node, uint64_t address, uint64_t length,
                                                 struct err *err)
{
    return wire_check_range(node->config, node->number, address, length, err);
}

#endif
