/* SPDX-License-Identifier: Apache-2.0 */
/** The memory server: what its parts share. */
#ifndef SERVER_SERVER_H
#define SERVER_SERVER_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "core/council/table.h"
#include "net/daemon/listener.h"
#include "server/conn/buffers.h"
#include "server/conn/tenants.h"
#include "server/journal/startup.h"
#include "server/request/execute.h"
#include "server/request/waiting.h"
#include "server/request/workers.h"

struct io_thread;
struct council_member;

/** One mcompd while it serves its node. Owner: main() or, with two copies of each byte, failover_run(). The plain members are set before threads start and then
 *  only read, `row` excepted, which is the main loop's; the atomics are everybody's. */
struct server {
    struct config config;    /* what it points to is borrowed */
    enum council_side side;  /* this and the next two with copies = 2 only: which of the node's processes this is, … */
    struct council_row row;  /* … the row of the council's table when it begins to serve, which names it as primary; all zero: it knows none … */
    struct council_member *council;       /* … and who is told its wishes; borrowed */
    struct node node;
    struct workers *workers; /* owned */
    struct snapshot_agent *agent;     /* owned */
    struct txn_cleanup *cleanup; /* owned */
    struct migration_thread *migration; /* owned */
    struct name_saver *name_saver;      /* owned; may be NULL */
    struct waiting waiting;
    struct node_journal journal;
    struct changes_ring *ring; /* borrowed; for the partner */
    struct io_thread **io;          /* owned, config.server.io_threads elements */
    uint64_t started_ns;     /* monotonic */
    const char *restore_path; /* borrowed; snapshot that the segment is filled from before it is served; NULL: none */
    const struct config_endpoint *listen_at; /* borrowed */
    uint32_t next_io[2];     /* main thread's: which I/O thread gets the next TCP or Unix connection, among those with equally few */

    _Atomic bool is_deposed;           /* another process serves the node: its clients are cut off without another word */
    bool had_bytes;                    /* the node has served bytes before, though perhaps not those of this memory */
    bool primary_partner_is_identical; /* after server_stop(): the other copy has exactly the same bytes */
    bool has_stale_copy;               /* this server has taken over a copy that lacks acknowledged changes */
    void (*resign)(void *arg);         /* with two copies, before server_start(): see primary_options.resign */
    void *resign_arg;
    bool copies_ended;                 /* before server_start(), and after server_stop(): two copies were switched off in this process */
    _Atomic bool exposed;              /* there is no TLS, and other machines can connect */
    struct tenants tenants;
    _Atomic uint64_t accepted, refused;
    struct buffers buffers;
};

/** Decides what io_threads = "auto" means for this process, whose address is `own`. Call it once, before any thread starts. */
void server_choose_io_threads(const struct config *config, const struct config_endpoint *own);

/** How a process opens its node's memory, whatever it does with it: in the same way, so that changing between serving and following takes no time. */
struct segment_options server_segment_options(const struct config *config, uint32_t node, enum council_side side);

/** Attach to the segment and start the threads. server->config, server->node.number and server->node.lost are set, the rest is zero. Blocks.
 *  On failure, err tells what and what would be right, and server_stop() is to follow, too. */
MUST_CHECK enum mcomp_status server_start(struct server *server, struct err *err);

/** Finish what is in flight, end the threads, flush the log, detach. Safe on a half-started server. Once. */
void server_stop(struct server *server);

/** With copies = 2: the council's table has a newer row for this node. False: it names another primary, or another reign of this one. Then nothing more is
 *  said to anybody, and the server is to be stopped, which takes no time. On the main loop. */
MUST_CHECK bool server_set_row(struct server *server, const struct council_row *row);

/** The main loop's calls of struct listener_calls: a connection goes to the I/O thread with the fewest, unless a limit is reached. */
const struct listener_refusal *server_serve(void *server, struct channel *channel);
void server_refuse(void *server, struct channel *channel, enum mcomp_status code, const char *why);

/** The last for a process that has no server now; node: of which only the configuration and the node count. Any thread. */
void server_tell_refused(const struct node *node, struct channel *channel, enum mcomp_status code, const char *why);

/** Let all connections have the rights of the new mcomp.cfg. Any thread, while they run. */
void server_renew_rights(struct server *server);

#define SERVER_FULL_TEXT "the node has reached max_connections; try again later"
#define SERVER_STUCK_BYTES 80u

/** Does an I/O thread stand still, though each has something to do once a second? Then text says which, and for how long. Any thread, while they run. */
bool server_is_stuck(const struct server *server, char text[SERVER_STUCK_BYTES]);

/** Answer to StatusQuery; any thread. */
void server_fill_status(struct server *server, Mcomp__V1__StatusResult *result);

/** Fills in the status fields about the journal, if it has a writer. Their texts are valid until the thread's next call. */
void server_fill_journal(const struct config *config, const struct node_journal *journal, Mcomp__V1__StatusResult *result);

/** Add what all threads have counted to *all, which is zeroed; any thread. */
void server_collect_stats(const struct server *server, struct stats *all);

#endif
