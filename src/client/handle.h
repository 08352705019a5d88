/* SPDX-License-Identifier: Apache-2.0 */
/** The grid handle: configuration, options, and the pool of queues for synchronous calls. */
#ifndef CLIENT_HANDLE_H
#define CLIENT_HANDLE_H

#include <stdatomic.h>
#include <stdint.h>

#include "base/lock_guard.h"
#include "client/split.h"
#include "client/txn/txn_throttle.h"
#include "config/config.h"
#include "mcomp.h"

#define GRID_CLIENT_NAME_BYTES 64u /* maximum length of Hello.client and Hello.program */
#define GRID_LIBRARY "libmcomp/" MCOMP_VERSION
#define RECEIVE_BUFFER_SETS 64u /* per-CPU receive buffers; additional CPUs share them */

struct conn;
struct impersonation;
struct wire_response;

/** Counts synchronous calls of one kind, of which up to max_sessions run at a time. */
struct pool_budget {
    uint32_t used;
    pthread_cond_t released; /* uses the monotonic clock */
};

struct mcomp {
    /* shortcut if exactly one node is local, which saves the node lookup; otherwise reader_none */
    struct reader *_Atomic only_reader;
    /* Direct reader of each node, or reader_none if it is not local. Readers live as long as the handle. Placed near
     * the start, for cheap addressing. */
    struct reader *_Atomic reader[GRID_NODES_MAX + 1];
    struct config config;   /* constant after mcomp_open(), except for added nodes, which are appended under `lock` */
    _Atomic uint64_t bytes; /* end of the valid addresses: the size of all listed nodes */
    struct split_size segment;                    /* segment size, in the form that split.h needs */
    char client_name[GRID_CLIENT_NAME_BYTES + 1]; /* for logs */
    char program[GRID_CLIENT_NAME_BYTES + 1];     /* the name given by the user, or else the program's name */
    uint32_t timeout_ms, connect_timeout_ms, max_sessions;
    bool has_poll_budget; /* long polls count apart from other calls, which they could otherwise block */
    bool retry_writes;
    bool strict_values;            /* see mcomp_set_strict_values() */
    bool protect_structures;       /* see mcomp_set_protect_structures() */
    bool skips_name_checks;        /* see mcomp_set_strict_names() */
    bool is_observer;              /* see Hello.observer; set it before the first call */
    uint8_t end_use;               /* enum grid_end_usage */
    _Atomic uint64_t *segment_ids; /* owned; memory id of each node, 0 until contacted. NULL if not tracked */

    /* last epoch reported by each node (region_io.h), 0 until contacted */
    _Atomic uint64_t region_epochs[GRID_NODES_MAX];
    struct direct_reads *local;            /* owned; NULL if direct reads are disabled */
    bool unix_sockets;                     /* use Unix sockets for nodes on this machine */
    _Atomic bool by_unix[GRID_NODES_MAX];  /* the last connection to each node used a Unix socket */
    _Atomic bool migrates[GRID_NODES_MAX]; /* per node: its last HelloResult reported that it migrates structures */
    _Atomic uint32_t
        connect_reasons[GRID_NODES_MAX]; /* per node: enum reason of the last failed attempt or lost connection */
    struct tls_context *security; /* NULL if the grid does not use TLS; owned, unless the handle has an impersonation */
    struct impersonation *impersonation; /* owned; NULL unless opened by grid_open_as() */
    uint64_t tick_ns;                    /* maximum lag of the coarse clock */
    /* owned; address cache for failover (route.h). NULL until a node has two processes */
    struct address_cache *_Atomic address_cache;
    struct locator *locator;       /* owned; finds nodes that have moved (locator.h) */
    struct grid_check *grid_check; /* owned; refuses nodes of other grids (grid_check.h) */
    const _Atomic bool *cancel;    /* borrowed; see grid_set_cancel_flag(). Usually NULL */
    bool follows_server;           /* the handle is a server's, whose reloads update its addresses */
    /* opened by mcomp_open_processes(): skips Hello, which only a node's serving process accepts */
    bool targets_processes;
    bool targets_second; /* with targets_processes: connects to the second processes */
    /* borrowed; like the next field, set only in the temporary handle that discovers the grid */
    struct discovery *discovery;
    /* Called for responses to Hello and to reads. */
    enum mcomp_status (*on_discovery_response)(const struct conn *conn, const struct wire_response *response,
                                               struct err *err);
    struct txn_throttles throttles;           /* limit this handle's conflicting transactions */
    _Atomic(struct lock_dispatcher *) locker; /* owned; NULL until the first lock is taken */
    _Atomic(struct receive_buffers *) receive_buffers[RECEIVE_BUFFER_SETS]; /* owned; per CPU, NULL until first used */

    pthread_mutex_t lock; /* guards the fields below; held only briefly, never while blocking */
    /* owned; most recently used first, since its connections are the most likely to be alive */
    struct mcomp_queue *idle;
    struct pool_budget calls, long_polls;
};

/* ---- grid.c ---- */

/** The source of a configuration. */
struct grid_source {
    const char *path; /* NULL for the default file */
    const char *text; /* the file's contents, in which case `path` is used only in messages; NULL to read the file */
    const struct url *url; /* provides certificate paths; may be NULL */
};

/** Opens a grid from a configuration file or text, like mcomp_open(). */
enum mcomp_status grid_open(struct mcomp **grid, const struct grid_source *source, const struct mcomp_options *options,
                            struct mcomp_error *error);

/** Reduces a node's addresses to the one process that a handle from mcomp_open_processes() connects to. */
void grid_select_process(const struct mcomp *grid, struct config_node *node);

/* ---- error.c ---- */

/** Fills *error, which may be NULL, and clears its spans. Returns `status`. */
enum mcomp_status error_set(struct mcomp_error *error, enum mcomp_status status, int sys_errno, uint32_t node,
                            const char *format, ...) PRINTF_LIKE(5, 6);
enum mcomp_status error_from(struct mcomp_error *error, uint32_t node, const struct err *err);

/** Sets an "out of memory" error, and returns its status. */
enum mcomp_status error_memory(struct mcomp_error *error);

/** Sets the error for a required argument that is NULL. Returns INVALID_ARGUMENT. */
enum mcomp_status error_null(struct mcomp_error *error, const char *argument);

#endif
