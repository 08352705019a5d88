/* SPDX-License-Identifier: Apache-2.0 */
/** A client's connection.
 *
 *  Input: what a receive brings is executed in place, frame by frame; what is left over (the beginning of a frame, or frames that must wait) is
 *  kept in `pending`. A large frame is received straight into a buffer of its own. Output: responses gather in io->out while a batch is executed and
 *  leave in one send; what the socket does not take is kept in `out`, and until it is taken no further request of this connection is
 *  executed (back-pressure), so that a connection holds the rest of one batch at most.
 *
 *  Every event ends in conn_settle(), the one place that decides what happens next: which events to wait for, and whether to close. */
#ifndef SERVER_CONN_CONN_H
#define SERVER_CONN_CONN_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>
#include <sys/queue.h>

#include "core/locks/lockmgr.h"
#include "net/tls/channel.h"
#include "server/conn/connected_users.h"
#include "server/conn/latency.h"
#include "server/conn/tenants.h"
#include "server/request/execute.h"
#include "server/request/feed.h"
#include "server/request/workers.h"

struct io_thread;
struct watch;

enum conn_state {
    CONN_OPEN,
    CONN_CLOSING, /* no further requests; replies are still sent */
    CONN_LINGER,  /* the server sends nothing more, and discards input until the client closes, too, so that it can read the last replies */
    CONN_DEAD,    /* socket closed; freed when the last request is back */
    CONN_LEAVING  /* another server, which wants to talk to the council (council/member.h), or a gRPC client. What it has sent is pending */
};

/** Why the input of a connection waits. */
enum conn_held {
    HELD_PARKED = 1 << 0, /* for room in the server's buffers; linked in io->parked … */
    HELD_QUEUED = 1 << 1  /* for its turn, see time_slices.h */
};

/** Output that waits until the receivers of records have what it tells (feed.h). */
struct awaiting {
    LIST_ENTRY(conn) link;        /* io->awaiting */
    bool waits;                   /* linked there */
    struct feed_ticket ticket;    /* of the first `asked` bytes */
    size_t asked;
    size_t confirmed;             /* so many may be sent */
    size_t known;                 /* so many of the others tell only of records before this position: */
    uint64_t position;
    size_t read_bytes;            /* unconfirmed bytes that a read lease may cover */
    uint32_t reads;               /* number of replies in those bytes */
    bool binds;                   /* other nodes act on something of the rest: a vote, or the end of a transaction on several nodes */
};

/** Owner: its I/O thread, or the thread that has io->awake while that one sleeps. */
struct conn {
    TAILQ_ENTRY(conn) link;               /* io->conns; before that, io->arrivals */
    TAILQ_ENTRY(conn) large_link, parked_link;
    struct io_thread *io;                        /* borrowed */
    struct channel channel;               /* owned; closed once DEAD */
    struct rights *rights;                /* owned; NULL: without TLS, where all clients may do everything */
    struct caller caller;                 /* its client */
    struct fair_item turn;                /* io->turns */
    enum conn_state state;
    bool broken;     /* the socket failed: conn_settle closes it */
    uint8_t held;    /* input waits: enum conn_held */
    bool has_input;  /* HELD_QUEUED, and the socket is readable */
    bool displaced;  /* it has to close, as another tenant needs a connection */
    bool parked_request; /* HELD_PARKED, and what waits is a request that wants to be in flight */
    bool large;      /* pending holds the beginning of a large frame; linked in io->large */
    bool had_large;  /* the last frame was large */
    bool excess;     /* above max_connections: only a server may stay */
    bool is_unix;    /* on a Unix socket; the index into io->open_conns */
    bool unproven;   /* on a Unix socket: the client has not sent the key yet */
    bool is_fresh;   /* it may be for the gateway: it is TCP, and its input so far is the start of the HTTP/2 preface */
    bool has_sessions; /* it has named sessions as their client */
    bool takes_farewell; /* the client supports farewells: it knows that unanswered requests were not started */
    bool has_parted;   /* the client was told why the connection ends */
    bool stopping;     /* the server stops, or the connection is displaced: only what had arrived before is executed */
    bool refusing;     /* so requests that arrive now are refused */
    bool unusual;      /* it is not greeted yet, or unproven, excess, stopping, discard_left, vote or waiting_lock_changes is set */
    struct lane_id vote; /* of a Prepare that is half here; generation 0: there is none */
    uint32_t waiting_lock_changes; /* Take and Release requests that wait for the name table */
    uint32_t kept, in_flight; /* requests that are kept; of these, those that count against IN_FLIGHT_MAX */
    uint64_t active_ns; /* monotonic: last byte in or out */
    uint64_t received_ns; /* the last byte in */
    struct conn_latency latency;
    struct pace_call paced_call;
    uint64_t refused_ns;  /* the same, of the last request that was refused because the server stops */
    uint32_t refusals;    /* how many, not counting those that were in flight together */
    _Atomic uint32_t revocations; /* how often the client has lost rights; workers look at it */
    struct connected_user user;
    struct restore_gate_claim claim;
    ev_io reader, writer;

    uint8_t *pending; /* owned: input not executed yet, with WIRE_SHORT_REQUEST_BYTES of room behind it */
    size_t pending_used, pending_capacity;
    uint64_t discard_left; /* bytes of a frame that was given up: thrown away as they come, then the request is refused */
    uint64_t discard_id;   /* that request's */

    uint8_t *out; /* owned: [out_at, out_end) is not sent yet */
    size_t out_at, out_end, out_capacity;
    struct awaiting awaiting; /* whether it may leave */
    size_t tls_bytes; /* what the channel works with, as counted in server->buffers.tls */
    size_t unsent; /* as counted in server->buffers.out: of `out`, and encrypted bytes that the channel holds for a client that does not take them */

    struct lockmgr_conn contact; /* of lock_service.h; number 0: there is none */
    struct watch *watches; /* owned list, see watch.h */
    uint32_t watch_count, watched_pages;
};

/** Serve a connection that io_thread_adopt() gave to the thread. May free conn. */
void conn_open(struct io_thread *io, struct conn *conn);

/** Moves a connection that has no requests in progress to another tenant, and takes over the reference to it. Returns false if max_connections leaves no room
 *  for it there: the caller must then close it. */
MUST_CHECK bool conn_change_tenant(struct conn *conn, struct tenant *tenant);

/** Close as many connections as other tenants need, of each tenant those that have been silent for longest. */
void conn_displace_surplus(struct io_thread *io);

/** It waited in the queue of time_slices.h: go on. May free conn. */
void conn_run_slice(struct conn *conn);

/** A kept request is back: take its reply, or let it wait. */
void conn_complete_request(struct conn *conn, struct retained_request *kept);

/** mcomp.cfg was read again: the client has to repeat what it has waiting, and is cut off if it has no rights any more. May free conn. */
void conn_renew_rights(struct conn *conn);

/** An administrator has told some connections to end: do so if it is one of them. May free conn. */
void conn_close_if_requested(struct conn *conn);

/** Decide what happens next. May free conn. */
void conn_settle(struct conn *conn);

/** Once a second: time-outs. May free conn. */
void conn_tick(struct conn *conn);

/** The server stops: execute what has arrived, refuse what comes now, and close when the client knows, or is silent. May free conn. */
void conn_drain(struct conn *conn);

/** It is this parked connection's turn: go on, if there is room now. If it cannot finish, it goes to the end of the queue. May free conn. */
void conn_try_unpark(struct conn *conn);

/** Close at once, even if replies are missing. May free conn. */
void conn_cut(struct conn *conn);

/** More is confirmed: send what may be sent by now. May free conn. */
void conn_flush_confirmed(struct conn *conn);

/** The same on a thread that has io->awake. Returns whether the connection's own thread has nothing left to do. */
bool conn_send_confirmed(struct conn *conn);

/* ---- conn_read.c ---- */

/** Whether the next request of this connection may be executed now. */
bool conn_may_execute(const struct conn *conn);

/** Receive once and execute what came. */
void conn_receive(struct conn *conn);

/** Execute pending input after whatever it waited for is over. */
void conn_resume(struct conn *conn);

static inline void conn_note_unusual(struct conn *conn)
{
    conn->unusual = !conn->caller.hello_done || conn->unproven || conn->excess || conn->stopping || conn->discard_left || conn->vote.generation ||
                    conn->waiting_lock_changes;
}

/** Others need the room that half a frame takes. If its client is silent, give the frame up: its rest is thrown away, and the request refused. Returns whether
 *  conn_settle() is to follow. */
bool conn_reclaim_buffer(struct conn *conn);

/** Forget pending input and free its memory. */
void conn_drop_pending(struct conn *conn);

/* ---- conn_write.c ---- */

static inline bool conn_has_unsent(const struct conn *conn)
{
    return conn->out_end > conn->out_at;
}

/** Room for `bytes` ≤ IO_OUT_BYTES more bytes of output; NULL when memory is short (conn is then broken). */
uint8_t *conn_reserve(struct conn *conn, size_t bytes);

/** The output now ends here, inside what conn_reserve gave. */
void conn_commit(struct conn *conn, const uint8_t *end);

/** The reply to this operation is about to be part of the output. */
static inline void conn_note_reply(struct conn *conn, enum wire_op op, bool needs_disk)
{
    conn->awaiting.binds |= needs_disk || (op >= WIRE_OP_PREPARE && op <= WIRE_OP_RESOLVE) || op == WIRE_OP_PREPARE_STEPS;
}

/** Records that the last `bytes` of output are `count` replies that a read lease may cover. */
static inline void conn_note_data_reads(struct conn *conn, size_t bytes, uint32_t count)
{
    conn->awaiting.read_bytes += bytes;
    conn->awaiting.reads += count;
}

/** The last `bytes` of output tell only of records before this position; UINT64_MAX: of any. What is not said so tells of all up to when it is to leave. */
void conn_set_reply_position(struct conn *conn, size_t bytes, uint64_t position);

/** Send what has gathered, as far as the socket takes it. */
void conn_flush(struct conn *conn);

/** Send what has gathered, then data, which need only live for the call. */
void conn_send_direct(struct conn *conn, const void *data, size_t bytes);

/** Append a buffer from malloc, which is owned from here on. */
void conn_append(struct conn *conn, uint8_t *bytes, size_t count);

/** Its output waits to be confirmed: conn_flush_confirmed() will be called. */
void conn_start_awaiting(struct conn *conn);

/** Free the output buffer. */
void conn_drop_out(struct conn *conn);

/** Reply to a request that is not executed. */
void conn_answer_error(struct conn *conn, const struct wire_request *request, enum mcomp_status status, const char *text);

/** Count a request that was answered without execute(), and write it to the operation log. */
void conn_count(struct conn *conn, const struct wire_request *request, enum mcomp_status status, uint64_t payload_bytes);

/** Log one line about this connection, within the thread's allowance. */
void conn_log(struct conn *conn, enum mcomp_status code, const char *op, const char *what);

/* ---- conn_admit.c ---- */

/** Something about the connection is unusual: may the request be executed? Otherwise it was answered, or the connection is LEAVING. */
bool conn_admit(struct conn *conn, const struct request *request);

/** Why the connection executes nothing more, once it is stopping. */
const char *conn_stopping_text(const struct conn *conn);

/** NULL: there are none to check. */
void conn_set_rights(struct conn *conn, struct rights *rights);

/** Of a connection with rights: if mcomp.cfg was read again, they are those that it gives now. false: there are none any more, and conn is broken. */
bool conn_refresh_rights(struct conn *conn);

/* ---- conn_names.c ---- */

/** Keeps a request until the fetch of the name table in waiter.wait has finished. */
void conn_wait_for_names(struct conn *conn, struct retained_request *retained);

/** Returns the fetch that a Take or Release must wait for, so that it does not overtake an earlier one for the same lock. Returns 0 if there is none. */
uint64_t conn_find_earlier_lock_change(const struct conn *conn, const struct wire_request *request);

/** Passes each request whose fetch has finished to `resume`, oldest first. */
void conn_resume_name_waiters(struct io_thread *io, void (*resume)(struct io_thread *io, struct retained_request *retained));

/* ---- conn_request.c ---- */

/** Whether a Prepare of this transaction counts before it is executed: those of others would keep them from learning what became of it. */
bool conn_may_announce(const struct conn *conn, const struct lane_id *vote);

/** A Prepare of this transaction is on its way, others are told; NULL: none is any more. */
void conn_expect_vote(struct conn *conn, const struct lane_id *vote);

/** Execute one request, or keep it. False: it must wait, and come again. frame: the buffer from malloc() that holds the request, which it may take over
 *  (then *frame is set to NULL). NULL: it is in a buffer of the thread. */
bool conn_execute(struct conn *conn, const struct request *request, uint8_t **frame);

/** Let a kept request wait for waiter.wait. */
void conn_wait(struct conn *conn, struct retained_request *kept);

#endif
