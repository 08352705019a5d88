/* SPDX-License-Identifier: Apache-2.0 */
/** An I/O thread: one libev loop and the connections that it serves. */
#ifndef SERVER_CONN_IO_THREAD_H
#define SERVER_CONN_IO_THREAD_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

#include "base/lock_guard.h"
#include "base/log_limit.h"
#include "server/conn/fair_queue.h"
#include "server/monitor/scheduling_delay.h"
#include "server/replication/spin_for_backup.h"
#include "server/server.h"

#define IO_IN_BYTES (256u << 10)  /* one receive; frames up to half of it are executed where they were received */
#define IO_OUT_BYTES (256u << 10) /* one batch of responses */

/** Owner: the server. Members: this thread's alone unless they say otherwise. */
struct io_thread {
    struct server *server; /* borrowed */
    uint32_t index;        /* also its redo record and log ring */
    struct ev_loop *loop;  /* owned */
    pthread_t thread;
    ev_async wake;         /* sent by other threads after they changed the inbox */
    ev_timer tick;         /* once a second: time-outs */
    _Atomic uint64_t ticked_ns; /* any thread may look: the last time, by the monotonic clock */
    struct delay delay;    /* measured by `tick`, and more often by: */
    ev_timer beat;         /* runs while there are requests */
    uint64_t tick_due_ns, beat_due_ns;
    uint64_t seen_bytes;   /* stats.bytes_in at the last tick */

    pthread_mutex_t inbox_lock; /* guards: arrivals, back_first, back_last */
    TAILQ_HEAD(conn_list, conn) arrivals; /* accepted connections */
    struct task *back_first, *back_last; /* kept requests that are back: request_return() */
    _Atomic bool stop;          /* io_thread_drain() */
    pthread_mutex_t awake;      /* with two copies: the thread has it while it does not sleep. Another thread that gets it may send replies in its place */

    struct conn_list conns; /* all connections */
    TAILQ_HEAD(, conn) large; /* with the beginning of a large frame, the oldest first */
    TAILQ_HEAD(, conn) parked; /* see throttle.h; the longest first */
    uint32_t parked_count, parked_requests; /* how many; of these, with a request that wants to be in flight. There are such only while others are in flight */
    LIST_HEAD(, conn) awaiting; /* with output that waits to be confirmed */
    struct spin_for_backup spin_for_backup; /* for the confirmation */
    struct conn *turn;     /* the parked connection that goes on right now */
    uint32_t kept, in_flight; /* of all connections */
    struct fair_queue turns; /* connections that wait for their turn, see time_slices.h */
    void (*serve_turn)(struct conn *conn);
    ev_prepare serve_turns;  /* runs while there are any, */
    ev_idle stay_awake;      /* and so does this */
    uint64_t turn_end;       /* turns_moved() at which the thread has done enough since it looked for events */
    unsigned turn_look;      /* ev_iteration() then */
    ev_timer hurry;        /* runs while connections are parked */
    ev_timer watch_timer;  /* runs while something is watched, see watch.h */
    uint32_t watched_pages; /* of all connections' watches */
    uint64_t watch_looks;
    _Atomic bool has_surplus; /* see io_thread_displace() */
    uint32_t endings;      /* connected_users_endings, as far as it has seen to them */
    uint32_t rights_version; /* that the connections' rights were worked out with */
    bool draining;         /* the server stops */
    uint64_t drain_end_ns; /* then the remaining connections are cut off */

    uint8_t *in;           /* owned, IO_IN_BYTES, and WIRE_SHORT_REQUEST_BYTES that are only ever read */
    uint8_t *out;          /* owned, IO_OUT_BYTES: responses to the connection that is being served */
    size_t out_used;
    struct arena arena;    /* of the batch that is being served */
    struct executor with;
    struct log_limit log_limit; /* of lines about single connections */
    struct stats stats;
};

MUST_CHECK enum mcomp_status io_thread_start(struct io_thread **io, struct server *server, uint32_t index, struct err *err);

/** Give the thread an accepted connection, which it owns from then on. It has its channel, and its tenant is entered; the rest is zero. Any thread. */
void io_thread_adopt(struct io_thread *io, struct conn *conn);

/** Tenants have a surplus of connections on this thread: close it. Any thread. */
void io_thread_displace(struct io_thread *io);

/** There are new rights (rights_reload()), or connections that must end (connected_users_endings): see to it at once. Any thread. */
void io_thread_wake(struct io_thread *io);

/** The second process has confirmed more (feed.h). Any thread. */
void io_thread_confirmed(struct io_thread *io);

/** Begin to stop: finish what is in flight, close connections, end the thread. Any thread; does not wait. */
void io_thread_drain(struct io_thread *io);

/** Wait for the thread's end. NULL is allowed. */
void io_thread_join(struct io_thread *io);

/** Free it after io_thread_join() and after the end of all workers, which wake its loop. NULL is allowed. */
void io_thread_free(struct io_thread *io);

#endif
