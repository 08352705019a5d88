/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/conn.h"

#include <inttypes.h>
#include <netdb.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/priority.h"
#include "net/daemon/deadline.h"
#include "snapd/exchange.h"
#include "snapd/files/files.h"
#include "snapd/oplog.h"
#include "snapd/round/director.h"
#include "snapd/round/member.h"

#define STALL_NS 30000000000u /* half a frame, or answers that are not taken, are waited for so long */
#define YIELD_NS 1000000000u  /* A fetch that reads nothing for this long is closed if others wait for its buffers. */
#define FINISH_NS 2000000000u /* how long we wait for the client to read our last words */

void conn_log(struct conn *conn, enum mcomp_status code, const char *op, const char *what)
{
    struct conns *conns = conn->conns;
    if (!log_limit_allow(&conns->log_limit, "conn"))
        return;
    char client[PEER_TEXT_BYTES], keys[PEER_TEXT_BYTES + 64];
    snprintf(keys, sizeof keys, "client=%s code=%s", stream_is_open(&conn->stream) ? format_peer_address(conn->stream.channel.fd, client) : "?:?",
             status_name(code));
    log_line(LOG_WARN, "conn", op, keys, "%s", what);
}

void conn_log_operation(const struct conn *conn, const char *op, const char *file, enum mcomp_status status)
{
    const struct oplog_peer peer = {conn->stream.channel.fd, conn->rights ? &conn->rights->identity : NULL, conn->via};
    oplog_append_event(conn->conns->snapd->config, &peer, op, file, status);
}

/* ---- buffers ---- */

/** Submits waiting PullFile requests whose responses fit in the buffers. Each connection gets one response at a time. */
static void start_file_pulls(struct conns *conns)
{
    struct task_list waiting = conns->file_pulls;
    conns->file_pulls = (struct task_list){0};
    conns->lacks_file_buffers = false;
    for (struct task *task; (task = task_list_take(&waiting));) {
        struct conn *conn = task->conn;
        if (conn->abandoned) {
            snapd_return(conns->snapd, task);
        } else if (conn->held > 0 || conns->file_held + EXCHANGE_PULL_BYTES > CONNS_FILE_HELD_MAX) {
            conns->lacks_file_buffers |= conn->held == 0;
            task_list_put(&conns->file_pulls, task);
        } else {
            task->bytes = EXCHANGE_PULL_BYTES;
            conn->pull_bytes += task->bytes;
            conn->held += task->bytes;
            conn->holds_file = true;
            conns->file_held += task->bytes;
            files_submit_task(conns->snapd->files, task);
        }
    }
}

static void count_held(struct conn *conn, uint64_t held)
{
    *(conn->holds_file ? &conn->conns->file_held : &conn->conns->held) += held - conn->held;
    conn->held = held;
    conn->holds_file &= held > 0;
    start_file_pulls(conn->conns);
}

/* ---- closing ---- */

/** Tell the other threads that nobody waits any more. */
static void abandon(struct conn *conn)
{
    struct snapd *snapd = conn->conns->snapd;
    for (uint32_t i = 0; i < conn->tasks; i++)
        atomic_store(&conn->flight[i]->abandoned, true);
    if (conn->tasks)
        director_wake(snapd->director);
    struct task *gone = conn->froze ? calloc(1, sizeof *gone) : NULL;
    if (!gone)
        return; /* for want of memory: the lease does it */
    priority_background(false);
    gone->op = TASK_GONE;
    gone->client = conn->number;
    member_put(snapd->member, gone);
}

static void free_closed(struct conn *conn)
{
    struct conns *conns = conn->conns;
    *(conn->prev ? &conn->prev->next : &conns->first) = conn->next;
    if (conn->next)
        conn->next->prev = conn->prev;
    conns->count--;
    rights_free(conn->rights);
    free(conn);
}

/** The stream is closed. May free conn. */
static void bury(struct conn *conn)
{
    if (!conn->abandoned) {
        conn->abandoned = true;
        abandon(conn);
        count_held(conn, 0);
    }
    if (conn->tasks == 0)
        free_closed(conn);
}

/** Decide what happens next. May free conn when its stream is closed. */
static void settle(struct conn *conn)
{
    if (!stream_is_open(&conn->stream)) {
        bury(conn);
        return;
    }
    count_held(conn, conn->pull_bytes + (conn->stream.unsent > CONN_UNSENT_MAX / 4 ? conn->stream.unsent : 0));
    stream_pause(&conn->stream, !conn->stream.finishing && (conn->tasks == CONN_TASKS_MAX || conn->stream.unsent >= CONN_UNSENT_MAX));
}

/* ---- the stream's calls ---- */

static void frame_cb(void *arg, const uint8_t *body, size_t bytes)
{
    struct conn *conn = arg;
    conn_request(conn, body, bytes);
    conn->is_used = true;
    if (stream_is_open(&conn->stream))
        settle(conn);
    else
        ev_feed_event(conn->conns->loop, &conn->conns->tick, EV_TIMER); /* buried there: the stream is still at work here */
}

static void bad_cb(void *arg, const struct err *err)
{
    struct conn *conn = arg;
    conn_log(conn, err->code, "decode", err->text);
    conn_answer(conn, exchange_answer(0, err->code, err->text));
    conn_finish(conn);
}

static void ended_cb(void *arg, const struct err *err UNUSED)
{
    bury(arg);
}

static void sent_cb(void *arg)
{
    settle(arg);
}

static const struct stream_calls stream_calls = {.frame = frame_cb, .bad = bad_cb, .ended = ended_cb, .sent = sent_cb};

void conn_answer(struct conn *conn, struct outgoing *out)
{
    if (out) {
        stream_send(&conn->stream, out);
        return;
    }
    conn_log(conn, MCOMP_RESOURCE_EXHAUSTED, "send", "out of memory for an answer; closing");
    stream_close(&conn->stream);
}

/* ---- answers of other threads ---- */

static void take_answer(struct task *task)
{
    struct conn *conn = task->conn;
    uint32_t i = 0;
    while (i < conn->tasks && conn->flight[i] != task)
        i++;
    MC_ASSERT(i < conn->tasks);
    conn->flight[i] = conn->flight[--conn->tasks];
    conn->pull_bytes -= task->bytes;
    if (stream_is_open(&conn->stream)) {
        conn_answer(conn, task->reply);
        task->reply = NULL;
    }
    task_free(task);
    settle(conn);
}

void conns_take_answers(struct conns *conns, struct task_list list)
{
    for (struct task *task; (task = task_list_take(&list));) {
        if (task->own)
            director_put(conns->snapd->director, task);
        else
            take_answer(task);
    }
}

/* ---- connections come ---- */

const struct listener_refusal *conns_serve(void *arg, struct channel *channel)
{
    static const struct listener_refusal full = {"the snapshot process has too many connections; try again later",
                                                 "too many connections: further ones are being refused"};
    struct conns *conns = arg;
    if (conns->count >= conns->max)
        return &full;
    struct conn *conn = calloc(1, sizeof *conn);
    const struct identity *who = channel_peer(channel);
    if (!conn)
        return &listener_no_memory;
    if ((who && rights_create(&conn->rights, who, NULL) != MCOMP_OK) ||
        !stream_open(&conn->stream, &stream_calls, conn, conns->loop, channel, EXCHANGE_REQUEST_BYTES_MAX)) {
        rights_free(conn->rights);
        free(conn);
        return &listener_no_memory;
    }
    conn->conns = conns;
    conn->number = ++conns->last_number;
    conn->next = conns->first;
    if (conns->first)
        conns->first->prev = conn;
    conns->first = conn;
    conns->count++;
    if (who)
        conn_log_operation(conn, "log-in", NULL, MCOMP_OK);
    return NULL;
}

void conns_refuse(void *arg, struct channel *channel, enum mcomp_status code, const char *why)
{
    const struct conns *conns = arg;
    struct outgoing *out = exchange_answer(0, code, why);
    oplog_append_event(conns->snapd->config, &(struct oplog_peer){.fd = channel->fd, .user = channel_peer(channel)}, "refuse", NULL, code);
    if (out)
        (void)channel_send(channel, out->part, 1);
    free(out);
}

/* ---- rights ---- */

bool conns_admit(void *arg, const struct identity *who, struct err *err)
{
    rights_reload_if_changed();
    return rights_admit(arg, who, err);
}

bool conn_refresh_rights(struct conn *conn)
{
    struct rights *rights;
    struct err err;
    if (conn->rights)
        rights_reload_if_changed();
    bool is_trusted = channel_recheck_peer(&conn->stream.channel, &err) == MCOMP_OK;
    if (is_trusted && (!conn->rights || !rights_are_stale(conn->rights)))
        return true;
    if (!is_trusted || rights_renew(&rights, conn->rights, &err) != MCOMP_OK) {
        conn_log(conn, err.code, "close", err.text);
        return false;
    }
    rights_free(conn->rights);
    conn->rights = rights;
    return true;
}

void conns_renew_rights(struct conns *conns)
{
    for (struct conn *conn = conns->first, *next; conn; conn = next) {
        next = conn->next;
        if (!stream_is_open(&conn->stream) || conn_refresh_rights(conn))
            continue;
        stream_close(&conn->stream);
        bury(conn);
    }
}

/* ---- time ---- */

/** The certificate has ended since the handshake: the client comes back with a new one. It may finish what it is doing, but not begin more and more. */
static void see_end(struct conn *conn)
{
    int64_t over_s = (int64_t)ev_now(conn->conns->loop) - rights_expiry_s(conn->rights);
    bool busy = conn->tasks > 0 || conn->stream.unsent > 0;
    if (over_s <= 0 || (busy && over_s <= RIGHTS_EXPIRY_GRACE_S))
        return;
    if (busy)
        conn_log(conn, MCOMP_UNAUTHENTICATED, "close", "the client's certificate has expired");
    stream_close(&conn->stream);
}

void conn_finish(struct conn *conn)
{
    conn->finish_ns = clock_mono_ns();
    stream_finish(&conn->stream);
}

static void tick_conn(struct conn *conn, uint64_t now_ns)
{
    struct stream *stream = &conn->stream;
    uint64_t silent_ns = stream_is_open(stream) && now_ns > stream->active_ns ? now_ns - stream->active_ns : 0;
    if (stream_is_open(stream) && conn->rights)
        see_end(conn);
    if (!stream_is_open(stream)) {
        bury(conn);
    } else if (conn->holds_file && conn->conns->lacks_file_buffers && stream->unsent > 0 && silent_ns > YIELD_NS) {
        conn_log(conn, MCOMP_RESOURCE_EXHAUSTED, "close", "the client does not read its responses, and other fetches need their buffers");
        stream_close(stream);
        bury(conn);
    } else if (stream->finishing ? now_ns > conn->finish_ns + FINISH_NS : silent_ns > STALL_NS && (stream_has_part(stream) || stream->unsent > 0)) {
        if (!stream->finishing)
            conn_log(conn, MCOMP_DEADLINE_EXCEEDED, "close",
                     stream->unsent ? "the client does not read its responses" : "the client sent half a frame, then nothing");
        stream_close(stream);
        bury(conn);
    }
}

static void tick_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct conns *conns = watcher->data;
    uint64_t now_ns = clock_mono_ns();
    bool acts = snapd_acts(conns->snapd);
    (void)log_limit_tick(&conns->log_limit, "conn");
    for (struct conn *conn = conns->first, *next; conn; conn = next) {
        next = conn->next;
        if (!acts && conn->of_node && stream_is_open(&conn->stream) && !conn->stream.finishing)
            conn_finish(conn); /* so that the next thing that is asked goes to the process that acts */
        if (deadline_is_stalled()) /* answers to pings would keep the next node from leading */
            stream_close(&conn->stream);
        tick_conn(conn, now_ns);
    }
}

/* ---- life ---- */

void conns_open(struct conns *conns, struct snapd *snapd, struct ev_loop *loop)
{
    *conns = (struct conns){.snapd = snapd, .loop = loop, .max = CONNECTIONS_MAX + config_listed_nodes(snapd->config)};
    ev_timer_init(&conns->tick, tick_cb, 1., 1.);
    conns->tick.data = conns;
    ev_timer_start(loop, &conns->tick);
}

void conns_close(struct conns *conns)
{
    ev_timer_stop(conns->loop, &conns->tick);
    for (struct task *task; (task = task_list_take(&conns->file_pulls));)
        task_free(task);
    while (conns->first) {
        stream_close(&conns->first->stream);
        free_closed(conns->first);
    }
}
