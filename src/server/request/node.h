/* SPDX-License-Identifier: Apache-2.0 */
/** A node, as far as its requests need it. */
#ifndef SERVER_REQUEST_NODE_H
#define SERVER_REQUEST_NODE_H

#include <stdint.h>

#include "config/config.h"
#include "net/wire/check.h"

struct buffers;
struct dict_reads;
struct journal_writer;
struct structure_table;
struct waiting;

#define SERVER_NAME "mcompd/" MCOMP_VERSION

/** Filled in while the server starts, and constant from then on: any thread. Its parts are the server's, which starts and ends them. */
struct node {
    const struct config *config;
    uint32_t number;
    struct segment *segment;
    struct restore_gate *gate;
    struct txn_sessions *sessions;
    struct lock_service *locks;
    struct lost_memory *lost;    /* borrowed */
    struct feed *feed;           /* NULL: changes are never recorded */
    struct primary *primary;     /* NULL: there is one copy of each byte */
    struct journal_writer *journal; /* NULL: there is none */
    struct oplog *oplog;         /* NULL: there is none */
    /** Let the home process serve the node, which is the backup. Any thread. NULL: this is the home process, or there is one copy. */
    void (*go_home)(void *arg);
    void *go_home_arg;
    uint64_t base;               /* grid address of the segment's first byte */
    uint64_t size;               /* k, bytes */
    uint64_t max_message;        /* bytes of payload: the smaller of the configured and k */
    uint64_t inline_max;         /* bytes of payload that I/O threads move themselves */
    struct buffers *buffers;
    struct waiting *waiting;
    struct structure_table *structures; /* NULL: nothing is noted */
    struct dict_reads *cache_reads; /* cache_reads.h; NULL: the same */
    uint64_t unix_socket, unix_key; /* see listeners.h; 0: there is none */
};

/** The range lies on this node, or why not. */
static inline enum mcomp_status node_check_range(const struct node *node, uint64_t address, uint64_t length, struct err *err)
{
    return wire_check_range(node->config, node->number, address, length, err);
}

#endif
