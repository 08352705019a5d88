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
#include "server/conn/buffer_cache.h"
#include "server/conn/fair_queue.h"
#include "server/conn/group_commit.h"
#include "server/monitor/scheduling_delay.h"
#include "server/replication/spin_for_backup.h"
#include "server/server.h"

#define IO_IN_BYTES (256u << 10)  /* Receive buffer. Frames up to half this size are executed in place. */
#define IO_OUT_BYTES (256u << 10) /* Buffer for one batch of responses. */
#define IO_SPARE_BYTES (1u << 20) /* Follows that buffer, for one response with long values. */

/** Owned by the server. Fields are private to the thread unless noted otherwise. */
struct io_thread {
    struct server *server; /* borrowed */
    uint32_t index;        /* Thread number; also selects the thread's redo record and operation log ring. */
    struct ev_loop *loop;  /* owned */
    pthread_t thread;
    ev_async wake;              /* Signalled by other threads after they queue a connection or a completed request. */
    ev_timer tick;              /* Checks timeouts once a second. */
    _Atomic uint64_t ticked_ns; /* Monotonic time of the last tick. Readable by any thread. */
    struct delay delay;         /* Scheduling delay, sampled by `tick` and `delay_timer`. */
    ev_timer delay_timer;       /* Samples the delay more often while requests are arriving. */
    uint64_t tick_due_ns, delay_due_ns;
    uint64_t seen_bytes; /* stats.bytes_in at the last tick */
    uint32_t next_clock; /* for structure_clock_sync_next() */

    pthread_mutex_t inbox_lock;                    /* Guards new_conns, completed_first and completed_last. */
    TAILQ_HEAD(conn_list, conn) new_conns;         /* Accepted connections that have not been opened yet. */
    struct task *completed_first, *completed_last; /* Retained requests handed back by request_return(). */
    _Atomic bool stop;                             /* Set by io_thread_drain(). */
    /* With two copies, held except while the thread sleeps. Another thread that acquires it may send its replies. */
    pthread_mutex_t awake_lock;

    struct conn_list conns;               /* all connections */
    TAILQ_HEAD(, conn) large_frame_conns; /* Connections that are receiving a large frame, oldest first. */
    TAILQ_HEAD(, conn) parked;            /* Parked connections (throttle.h), oldest first. */
    /* Number of parked connections, and of those with a request awaiting admission (0 if nothing is in flight). */
    uint32_t parked_count, parked_requests;
    LIST_HEAD(, conn) awaiting;             /* Connections whose output awaits confirmation by the backup or journal. */
    struct spin_for_backup spin_for_backup; /* State for busy-polling the backup's confirmation. */
    struct group_commit group_commit;
    struct task *name_waiters, *last_name_waiter; /* Retained requests that wait for the name table, oldest first. */
    struct conn *resuming;                        /* The parked connection that is currently being resumed. */
    uint32_t retained, in_flight;                 /* Retained and in-flight requests of all connections. */
    struct fair_queue slice_queue;                /* Connections waiting for a time slice (time_slices.h). */
    void (*serve_queued)(struct conn *conn);
    ev_prepare queue_watcher; /* Serves slice_queue while it is not empty. */
    ev_idle stay_awake;       /* Keeps the loop from blocking while slice_queue is not empty. */
    uint64_t slice_end;       /* Value of time_slice_bytes_moved() at which the current time slice ends. */
    unsigned slice_iteration; /* ev_iteration() at the start of the slice. */
    ev_timer reclaim_timer;   /* Reclaims buffers and retries while connections are parked. */
    ev_timer watch_timer;     /* Runs while there are watches (watch.h). */
    uint32_t watched_pages;   /* Pages watched by all connections of the thread. */
    uint64_t watch_polls;
    _Atomic uint32_t open_conns[2]; /* Number of TCP and of Unix connections. The main thread counts new ones. */
    _Atomic bool has_surplus;       /* Set by io_thread_request_eviction(). */
    uint32_t close_requests_seen;   /* Last value of connected_users_close_requests that was handled. */
    uint32_t rights_version;        /* Version from which the connections' rights were computed. */
    bool draining;                  /* The server is stopping. */
    uint64_t drain_end_ns;          /* Deadline after which the remaining connections are aborted. */

    uint8_t *in;  /* owned; IO_IN_BYTES, plus WIRE_SHORT_REQUEST_BYTES of padding for over-reads */
    uint8_t *out; /* owned, IO_OUT_BYTES: responses to the connection that is being served */
    size_t out_used;
    struct arena arena; /* Allocations of the current batch. */
    struct executor executor;
    struct log_limit log_limit; /* Rate limit for log lines about individual connections. */
    struct stats stats;
    struct buffer_cache buffer_cache; /* Cleared by `tick`. */
};

MUST_CHECK enum mcomp_status io_thread_start(struct io_thread **io, struct server *server, uint32_t index,
                                             struct err *err);

/** Transfers an accepted connection to the thread. Its channel, tenant and is_unix must be set, and all other fields
 * zero. Thread-safe. */
void io_thread_adopt(struct io_thread *io, struct conn *conn);

/** Makes the thread evict the surplus connections of its tenants. Thread-safe. */
void io_thread_request_eviction(struct io_thread *io);

/** Wakes the thread after rights_reload(), a fetch of the name table, or a change of connected_users_close_requests.
 *  Thread-safe. */
void io_thread_wake(struct io_thread *io);

/** Notifies the thread that the backup or journal has confirmed more records (feed.h). Thread-safe. */
void io_thread_notify_confirmed(struct io_thread *io);

/** Asks the thread to finish its requests, close its connections and exit. Thread-safe; does not block. */
void io_thread_drain(struct io_thread *io);

/** Waits for the thread to exit. Accepts NULL. */
void io_thread_join(struct io_thread *io);

/** Frees the thread's state. Call it after io_thread_join(), and after the workers have stopped, since they wake its
 *  loop. Accepts NULL. */
void io_thread_free(struct io_thread *io);

#endif
