/* SPDX-License-Identifier: Apache-2.0 */
/** Connections that others made to this process: snapshot processes and clients. All of it is the main loop's.
 *
 *  A request is answered at once (RoundQuery, and what is wrong), or becomes a task for another thread, whose answer comes back through snapd->answers. */
#ifndef SNAPD_CONN_H
#define SNAPD_CONN_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/log_limit.h"
#include "net/daemon/listener.h"
#include "net/daemon/rights.h"
#include "net/link/stream.h"
#include "snapd/snapd.h"
#include "storage/snapshot/file.h"

#define CONNECTIONS_MAX 256u         /* besides one for each node of the grid */
#define CONN_TASKS_MAX 16u           /* requests of one connection that others have in hand; then its input waits */
#define CONN_UNSENT_MAX (2u << 20)   /* bytes that the socket has not taken; then its input waits */
#define CONNS_HELD_MAX (16u << 20)   /* bytes of captured pages on their way to all connections; then Pull is refused */
#define CONNS_FILE_HELD_MAX (16u << 20) /* Bytes of responses to PullFile on all connections. Further requests wait. */

struct conn;

/** Owner: main(). */
struct conns {
    struct snapd *snapd;  /* borrowed */
    struct ev_loop *loop; /* borrowed */
    struct conn *first;
    uint32_t count, max;
    uint64_t last_number;
    uint64_t held;        /* bytes of answers to Pull that are asked for, made, or not sent */
    uint64_t file_held;   /* Like `held`, for PullFile. */
    bool lacks_file_buffers; /* A connection that holds no buffer is waiting for one. */
    struct task_list file_pulls; /* PullFile requests that wait for buffer space, oldest first */
    struct log_limit log_limit; /* of lines about single connections */
    ev_timer tick;
};

/** One connection. Owner: conns, until it has no task in flight any more. */
struct conn {
    struct conn *next, *prev;
    struct conns *conns; /* borrowed */
    uint64_t number;     /* never reused */
    struct stream stream;
    struct rights *rights; /* owned; NULL: without TLS, where everybody may do everything */
    struct task *flight[CONN_TASKS_MAX]; /* borrowed: what others have in hand, to be marked when the client goes away */
    uint32_t tasks;
    uint64_t pull_bytes; /* that tasks in flight may come back with */
    char fetched[SNAPSHOT_NAME_BYTES]; /* the last file that the client fetched from, which the operation log has */
    uint64_t held;       /* this connection's part of conns->held */
    bool holds_file;     /* `held` counts in conns->file_held instead. */
    uint16_t via;        /* a VIA_ value of oplog_line.h; not 0 once the connection has sent Impersonate */
    bool is_used;        /* it has sent a frame, so it is too late for Impersonate */
    bool froze;          /* a Freeze came over it */
    bool of_node;        /* something came over it that only the process which acts for the node answers */
    bool abandoned;      /* the stream is closed, and those who have its tasks know */
    uint64_t finish_ns;  /* when it began to be finished */
};

void conns_open(struct conns *conns, struct snapd *snapd, struct ev_loop *loop);
/** Close all. No task is in flight any more, or their threads have ended. */
void conns_close(struct conns *conns);

/** Of struct listener_calls; arg is the conns. */
const struct listener_refusal *conns_serve(void *arg, struct channel *channel);
void conns_refuse(void *arg, struct channel *channel, enum mcomp_status code, const char *why);

/** Of struct listener_calls: rights_admit() by the rights that mcomp.cfg gives now. */
bool conns_admit(void *arg, const struct identity *who, struct err *err);

/** mcomp.cfg was read again: cut off who has no rights any more. */
void conns_renew_rights(struct conns *conns);

/** Of snapd->answers: send what came back. */
void conns_take_answers(struct conns *conns, struct task_list list);

/* ---- request.c ---- */

/** If mcomp.cfg was read again, the client has the rights that it gives now. false: it has none any more. */
bool conn_refresh_rights(struct conn *conn);

/** Answer a request, or make it a task. */
void conn_request(struct conn *conn, const uint8_t *body, size_t bytes);

/** Log one line about this connection, within the allowance. */
void conn_log(struct conn *conn, enum mcomp_status code, const char *op, const char *what);

/** Appends an entry with the connection's user to the operation log. `file` names the snapshot, or is NULL. */
void conn_log_operation(const struct conn *conn, const char *op, const char *file, enum mcomp_status status);

/** Send what there is to be sent, take no more requests, and close. */
void conn_finish(struct conn *conn);

/** Send an answer; NULL (memory is short) closes the connection, since its client would wait for ever. */
void conn_answer(struct conn *conn, struct outgoing *out);

#endif
