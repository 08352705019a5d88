/* SPDX-License-Identifier: Apache-2.0 */
/** The standby role of a process in a grid with copies = 2. It redirects clients to the node's other process and, once
 *  its memory is open, applies the primary's records to it. See docs/internals/replication.md. */
#ifndef SERVER_REPLICATION_BACKUP_H
#define SERVER_REPLICATION_BACKUP_H

#include <ev.h>
#include <pthread.h>
#include <sys/queue.h>

#include "base/spin.h"
#include "config/config.h"
#include "core/council/table.h"
#include "mcomp.pb-c.h"
#include "net/daemon/listener.h"
#include "net/link/stream.h"
#include "server/monitor/scheduling_delay.h"
#include "server/replication/backup_journal.h"
#include "server/replication/standby_copy.h"

#define BACKUP_QUERIES_MAX 8u

struct server;

/** A Recover request in progress. Each runs on its own thread, because reading the snapshot directory may be slow and
 *  the main loop must keep applying records. */
struct backup_query {
    struct backup *backup; /* borrowed; NULL if this slot is free */
    uint64_t caller, id;
    Mcomp__V1__Recover params;
    struct standby_copy copy;
    struct outgoing *out; /* owned; the reply, or NULL if out of memory */
    _Atomic bool is_answered;
    pthread_t thread;
};

/** Owned by failover_run(), and used only on the main loop. Set the fields up to `started_ns`, and zero the others. */
struct backup {
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side;
    struct ev_loop *loop;           /* borrowed */
    struct council_member *council; /* borrowed */
    struct lost_memory *lost;       /* borrowed */
    struct changes_ring *ring;      /* borrowed; for the journal */
    struct metrics *metrics;        /* borrowed; may be NULL */
    uint64_t started_ns;            /* Monotonic start time of the process. */

    struct segment *segment;          /* owned; NULL while not following a primary */
    struct council_row row;           /* This node's row of the council's table. Valid while following a primary. */
    char wait_reason[ERR_TEXT_BYTES]; /* Human-readable reason why no primary is being followed, or empty. */
    enum reason wait_code;            /* The code for wait_reason. backup_set_reason() clears it. */
    LIST_HEAD(, backup_conn) callers; /* owned */
    uint32_t count;                   /* Number of connections. */
    struct backup_conn *partner;      /* The primary's connection, or NULL. */
    bool grants_lease;                /* The primary asked for read leases on that connection. */
    uint64_t granted_ns, opened_ns;   /* Times of the last grant (or 0) and of backup_open(), by read_lease_now_ns(). */
    uint64_t accepted;
    const struct journal_replay_progress *replay; /* borrowed; NULL unless the journal is being read */
    ev_timer sweep;                               /* Frees closed and idle connections. */
    uint32_t sweeps_without_primary;              /* Sweeps without a connection from the primary. */
    uint64_t sweep_due_ns;
    uint64_t checked_position; /* One more than the applied position when the state file was last checked, or 0. */
    struct delay delay;        /* How late the recent sweeps were. */
    ev_idle spin_watcher;      /* Busy-polls while the primary's next message is expected soon. */
    struct spin spin;
    struct backup_query query[BACKUP_QUERIES_MAX];
    ev_async answered;
    struct backup_journal journal;
    ev_async journal_changed;
};

void backup_open(struct backup *backup);
void backup_close(struct backup *backup);

/** Sets the reason that clients are given while this process neither serves nor follows. */
void backup_set_reason(struct backup *backup, const char *reason);

/** Starts following the row's primary. Set `is_equal` if our memory matches the primary's at the start of its epoch.
 *  Errors: those of segment_open() and of the journal. */
MUST_CHECK enum mcomp_status backup_follow(struct backup *backup, const struct council_row *row, bool is_equal,
                                           struct err *err);

/** Stops following, before the process serves or rejoins. Closes the segment, so that nothing more is confirmed, and
 *  all connections except those for backup_hand_over_clients(). Blocks until the journal has all records. */
void backup_stop_following(struct backup *backup);

/** Returns how long the process must still wait before it serves as the primary of `row`, because the previous primary
 *  may hold a read lease. Call backup_stop_following() first, so that no more are granted. */
uint64_t backup_lease_wait_ns(const struct backup *backup, const struct council_row *row);

/** Gives the new server the TLS connections whose Hello was redirected, so that their clients need no new handshake.
 *  Closes all others. */
void backup_hand_over_clients(struct backup *backup, struct server *server);

/** Returns true if the copy is complete, and not in the middle of a resync. */
bool backup_is_complete(const struct backup *backup);

/** Listener callback: takes over an accepted connection. Returns NULL, or the reason for refusing it. */
const struct listener_refusal *backup_serve(struct backup *backup, struct channel *channel);

#endif
