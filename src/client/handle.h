/* SPDX-License-Identifier: Apache-2.0 */
/** The handle: configuration, options, and the pool of queues for synchronous calls. */
#ifndef CLIENT_HANDLE_H
#define CLIENT_HANDLE_H

#include <stdatomic.h>
#include <stdint.h>

#include "base/lock_guard.h"
#include "client/split.h"
#include "client/txn/txn_queueing.h"
#include "config/config.h"
#include "mcomp.h"

#define GRID_CLIENT_NAME_BYTES 64u /* bound of Hello.client and Hello.program */
#define GRID_LIBRARY "libmcomp/" MCOMP_VERSION
#define WARM_BUFFERS 64u           /* more processors than that share them */

struct conn;
struct wire_response;

struct mcomp {
    struct reader *_Atomic only_reader; /* of the one node that is here, so that a read need not find out where it goes; reader_none: none or several are */
    /* By node: who reads its memory. reader_none: its server has to be asked. They live as long as the handle. Here, a local read needs no sum to find them. */
    struct reader *_Atomic reader[GRID_NODES_MAX + 1];
    struct config config; /* does not change after mcomp_open() */
    uint64_t bytes;       /* of the whole grid */
    struct split_size segment; /* the same for split.h */
    char client_name[GRID_CLIENT_NAME_BYTES + 1]; /* for logs */
    char program[GRID_CLIENT_NAME_BYTES + 1];     /* the name that the user gave, or that of the running program */
    uint32_t timeout_ms, connect_timeout_ms, max_sessions;
    bool retry_writes;
    uint8_t end_use;      /* enum end_use */
    _Atomic uint64_t *segment_ids; /* owned; by node, 0: not reached yet. NULL: of no interest */

    _Atomic uint64_t region_epochs[GRID_NODES_MAX]; /* by node, as last told (region_io.h); 0: not reached yet */
    struct local *local;           /* owned; NULL: all reads ask the nodes */
    bool unix_sockets;             /* use those of nodes on this machine */
    _Atomic bool by_unix[GRID_NODES_MAX]; /* the last connection to a node did */
    struct context *security;      /* owned; NULL: the grid has no section security */
    uint64_t tick_ns;              /* how far the coarse clock may be behind */
    struct places *places;         /* owned; where the two processes of each node are (route.h). NULL: nodes have one */
    bool asks_processes;           /* opened by mcomp_open_processes(): there is no Hello, which only the process that serves a node accepts */
    struct discovery *discovery;   /* borrowed; NULL except in a handle that only learns where the nodes are. That also has: */
    enum mcomp_status (*learn)(const struct conn *conn, const struct wire_response *response, struct err *err); /* from a response to Hello or a read */
    struct txn_queueing turns;     /* of transactions that touch the same words */
    _Atomic(struct locker *) locker; /* owned; NULL until a lock is taken */
    _Atomic(struct receive_buffers *) warm[WARM_BUFFERS]; /* owned; by processor, NULL: not used yet */

    pthread_mutex_t lock;          /* guards what follows; held for a few instructions, never while waiting for anything */
    pthread_cond_t came_back;      /* monotonic clock */
    struct mcomp_queue *idle;      /* owned; last used first, since its connections are the most likely to be alive */
    uint32_t pooled;               /* queues, idle and in use */
};

/* ---- grid.c, and end_use.h ---- */

/** Where a configuration comes from. */
struct grid_source {
    const char *path; /* NULL: the usual file */
    const char *text; /* of the file, which then has this path in messages only; NULL: it is read */
    const struct url *url; /* names the files of certificates; NULL: it does not */
};

/** As mcomp_open() with a file. */
enum mcomp_status grid_open(struct mcomp **grid, const struct grid_source *source, const struct mcomp_options *options, struct mcomp_error *error);

/* ---- error.c ---- */

/** Set all of *error but the spans, of which there are none then. Returns status. error may be NULL. */
enum mcomp_status error_set(struct mcomp_error *error, enum mcomp_status status, int sys_errno, uint32_t node, const char *format, ...)
    PRINTF_LIKE(5, 6);
enum mcomp_status error_from(struct mcomp_error *error, uint32_t node, const struct err *err);

/** "out of memory". */
enum mcomp_status error_memory(struct mcomp_error *error);

#endif
