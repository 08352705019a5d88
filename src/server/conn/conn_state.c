/* SPDX-License-Identifier: Apache-2.0 */
/** Lifecycle of a connection: opening, event handling, timeouts and closing. */
#include "net/daemon/outside_port.h"
#include "server/conn/conn.h"

#include <errno.h>
#include <linux/sockios.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/keep_alive.h"
#include "base/unix_socket.h"
#include "server/conn/io_thread.h"
#include "server/conn/shared_buffer.h"
#include "server/conn/throttle.h"
#include "server/conn/time_slices.h"
#include "server/council/member.h"
#include "server/gateway/gateway.h"
#include "server/join/responder.h"
#include "server/journal/writer.h"
#include "server/request/lock_service.h"
#include "server/request/watch.h"
#include "server/txn/txn_cleanup.h"

#define LINGER_NS 2000000000u   /* Time for the client to read the last replies. */
#define CLOSING_NS 10000000000u /* A closing connection is aborted if its client reads nothing for this long. */
#define TRIM_NS 1000000000u     /* TLS buffers are released after this much idle time. */
#define QUIET_NS 50000000u      /* A client that has sent nothing for this long is idle. */
/* Client libraries back off exponentially from about 10 ms when their requests are refused. The server closes early in
 * one of the longer pauses, and not at its end, when the client is about to send. */
#define REFUSALS 5u
#define REFUSED_NS 20000000u
#define REFUSED_ONCE_NS 250000000u /* After fewer refusals, a client that is idle this long has given up. */
/* Limit for replies waiting on a failed journal, since they block all later output. */
#define JOURNAL_STALL_NS 2000000000u
#define MID_FRAME_NS 500000000u /* Idle time required in the middle of a frame. */
#define KEEPALIVE_S 900         /* TCP keepalive timeout. Generous, because the client may just be suspended. */

/* ---- events ---- */

static void read_input(struct conn *conn)
{
    if (conn->state != CONN_LINGER) {
        conn_receive(conn);
        return;
    }
    /* discard what the client still sends after the last replies */
    ssize_t n = recv(conn->channel.fd, conn->io->in, IO_IN_BYTES, MSG_DONTWAIT);
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR))
        conn->broken = true; /* safe to close: no reply can be lost */
}

static void reader_cb(struct ev_loop *loop, ev_io *watcher, int events UNUSED)
{
    struct conn *conn = watcher->data;
    /* conn_settle() restarts the reader once the replies are confirmed */
    if (__builtin_expect(conn->awaiting.waits, 0)) {
        if (!conn->latency.readable_ns)
            conn->latency.readable_ns = clock_mono_ns();
        ev_io_stop(loop, watcher);
        return;
    }
    if (time_slice_defer(conn->io, conn))
        conn->has_input = true;
    else
        read_input(conn);
    conn_settle(conn);
}

static void writer_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    struct conn *conn = watcher->data;
    if (!time_slice_defer(conn->io, conn)) {
        conn_flush(conn);
        conn_resume(conn);
    }
    conn_settle(conn);
}

void conn_run_slice(struct conn *conn)
{
    bool has_input = conn->has_input;
    conn->held &= (uint8_t)~HELD_QUEUED;
    conn->has_input = false;
    if (conn->state != CONN_DEAD) {
        conn_flush(conn);
        conn_resume(conn);
        if (has_input && (conn_may_execute(conn) || conn->state == CONN_LINGER))
            read_input(conn);
    }
    conn_settle(conn);
}

/* ---- opening ---- */

/** Schedules another read if TLS holds decrypted bytes, which the socket does not signal. */
static void schedule_tls_read(struct conn *conn)
{
    if (__builtin_expect(channel_has_buffered_input(&conn->channel), 0) && ev_is_active(&conn->reader))
        ev_feed_event(conn->io->loop, &conn->reader, EV_READ);
}

/** Accounts for the connection's TLS buffers, and releases them if TLS is over its share. */
static void account_tls_buffers(struct conn *conn)
{
    struct buffers *buffers = &conn->io->server->buffers;
    size_t now = channel_buffer_bytes(&conn->channel);
    if (__builtin_expect(now == 0 && conn->tls_bytes == 0, 1))
        return;
    if (buffers_get(&buffers->tls) + now - conn->tls_bytes > buffers_tls_share(buffers)) {
        channel_trim(&conn->channel);
        now = channel_buffer_bytes(&conn->channel);
    }
    if (now != conn->tls_bytes)
        buffers_account(&buffers->tls, conn->tls_bytes, now);
    conn->tls_bytes = now;
}

/** Releases a tenant's connection slot. A connection that closes on its own also satisfies a pending eviction. */
static void release_slot(struct io_thread *io, struct tenant *tenant, bool evicted)
{
    struct tenant_usage *part = &tenant->usage[io->index];
    if (!evicted && atomic_load(&part->evictions_due) > 0) { /* no race: only this thread decrements the counter */
        atomic_fetch_sub(&part->evictions_due, 1);
        evicted = true;
    }
    atomic_fetch_sub(evicted ? &io->server->tenants.evicting : &part->connections, 1);
    atomic_fetch_sub(&io->server->tenants.connections, 1);
}

void conn_open(struct io_thread *io, struct conn *conn)
{
    const struct identity *identity = channel_peer(&conn->channel);
    struct rights *rights = NULL;
    int fd = conn->channel.fd, on = 1;
    /* The rights or the CA may have changed since the handshake began. */
    if (identity && (rights_create(&rights, identity, NULL) != MCOMP_OK ||
                     channel_recheck_peer(&conn->channel, NULL) != MCOMP_OK)) {
        rights_free(rights);
        channel_close(&conn->channel);
        atomic_fetch_sub(&io->open_conns[conn->is_unix], 1);
        release_slot(io, conn->caller.tenant, false);
        tenants_release(&io->server->tenants, conn->caller.tenant);
        atomic_fetch_add(&io->server->refused, 1);
        free(conn);
        return;
    }
    conn->io = io;
    conn_set_rights(conn, rights);
    conn->active_ns = conn->received_ns = conn->latency.arrived_ns = clock_mono_ns();
    conn->stopping = io->draining;
    conn->caller.conn = conn;
    conn->caller.claim = &conn->claim;
    oplog_client_set(&conn->caller.client, fd);
    conn->caller.is_outside = outside_port_has_accepted(fd);
    conn->unproven = conn->caller.client.family == AF_UNIX;
    conn->is_fresh = !conn->unproven && gateway_is_started();
    if (conn->unproven)
        unix_enlarge_send_buffer(fd);
    conn_note_unusual(conn);
    if (conn->rights) {
        conn->caller.client.who = connected_users_assign_number(&conn->rights->identity);
        if (io->server->node.oplog)
            oplog_event(io->server->node.oplog, OPLOG_LOG_IN, &conn->caller.client, MCOMP_OK);
    }
    connected_users_add(&conn->user, &conn->caller.client);
    conn->caller.connection = conn->user.connection;
    conn->caller.traffic = &conn->user.traffic;
    /* these two calls cannot fail on TCP, and do not matter on other sockets */
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    (void)enable_tcp_keepalive(fd, KEEPALIVE_S);
    TAILQ_INSERT_HEAD(&io->conns, conn, link);
    ev_io_init(&conn->reader, reader_cb, fd, EV_READ);
    ev_io_init(&conn->writer, writer_cb, fd, EV_WRITE);
    conn->reader.data = conn->writer.data = conn;
    ev_io_start(io->loop, &conn->reader);
    account_tls_buffers(conn);
    schedule_tls_read(conn);
}

bool conn_change_tenant(struct conn *conn, struct tenant *tenant)
{
    struct tenants *tenants = &conn->io->server->tenants;
    struct tenant *old = conn->caller.tenant;
    MC_ASSERT(conn->kept == 0 && !conn->held && !conn->displaced);
    buffers_account(&old->buffered, conn->pending_used + conn->unsent, 0);
    buffers_account(&tenant->buffered, 0, conn->pending_used + conn->unsent);
    release_slot(conn->io, old, false);
    tenants_release(tenants, old);
    bool is_admitted = !tenants_are_full(tenants, tenant, 0) || tenants_evict_for(tenants, tenant);
    conn->caller.tenant = tenant;
    atomic_fetch_add(&tenants->connections, 1);
    atomic_fetch_add(&tenant->usage[conn->io->index].connections, 1);
    return is_admitted;
}

/* ---- completed requests ---- */

void conn_complete_request(struct conn *conn, struct retained_request *retained)
{
    if (retained->must_wait) {
        conn_wait(conn, retained);
        return;
    }
    if (retained->paced.delays_reply) {
        pacing_delay_reply(conn->io->server->node.pacing, request_free_body(retained));
        return;
    }
    if (retained->vote.generation)
        txn_sessions_announce_prepare(conn->io->server->node.sessions, &retained->vote, false);
    if (!retained->is_counted && conn->state != CONN_DEAD) {
        conn_count(conn, &retained->request.message, retained->status, 0);
        retained->unmeasured = stats_take(&conn->io->stats, retained->request.message.op);
        if (retained->waiter.wait.kind == WAIT_LOCK)
            retained->start_ns = clock_mono_ns();
    }
    connected_users_add_traffic(&conn->user, &retained->traffic);
    if (!retained->reply) {
        conn->broken = true; /* the client must not wait forever for the missing reply */
    } else if (conn->state != CONN_DEAD && !conn->broken && retained->reply_bytes > 0) {
        /* else a lock or watch replies later */
        conn_set_reply_position(conn, retained->reply_bytes, retained->position);
        conn_note_reply(conn, retained->request.message.op, retained->needs_disk);
        if (retained->may_use_lease)
            conn_note_data_reads(conn, retained->reply_bytes, 1);
        latency_defer(conn, retained->request.message.op, retained->unmeasured, retained->start_ns);
        conn_append(conn, retained->reply, retained->reply_bytes);
        retained->reply = NULL;
    }
    request_free(retained);
}

/* ---- output that waits for the backup ---- */

void conn_flush_confirmed(struct conn *conn)
{
    const struct feed *feed = conn->io->server->node.feed;
    if (!feed_has_confirmed(feed, &conn->awaiting.ticket)) {
        if (feed_is_deposed(feed))
            conn_cut(conn);
        return;
    }
    conn_flush(conn);
    conn_resume(conn);
    conn_settle(conn);
}

bool conn_send_confirmed(struct conn *conn)
{
    /* only the I/O thread may request a new confirmation */
    bool usual = conn->state == CONN_OPEN && !conn->broken && !conn->stopping && !conn->pending && conn->kept == 0 &&
                 !conn->channel.tls && conn->out_end - conn->out_at == conn->awaiting.asked;
    if (!usual || !feed_has_confirmed(conn->io->server->node.feed, &conn->awaiting.ticket))
        return false;
    conn_flush(conn);
    if (conn->broken) { /* closing may be slow, so leave it to conn_flush_confirmed() */
        conn_start_awaiting(conn);
        return false;
    }
    bool done = !conn_has_unsent(conn) && ev_is_active(&conn->reader);
    conn_settle(conn);
    return done;
}

/* ---- state changes and closing ---- */

static void free_closed_conn(struct conn *conn)
{
    struct io_thread *io = conn->io;
    MC_ASSERT(conn->state == CONN_DEAD && conn->kept == 0 && !(conn->held & HELD_QUEUED));
    if (conn->has_sessions)
        txn_cleanup_disconnect(io->server->cleanup, conn->caller.connection);
    TAILQ_REMOVE(&io->conns, conn, link);
    rights_free(conn->rights);
    free(conn->latency.deferred);
    shared_buffer_close(conn->caller.shared_buffer);
    tenants_release(&io->server->tenants, conn->caller.tenant);
    free(conn);
    if (io->draining && TAILQ_EMPTY(&io->conns))
        ev_break(io->loop, EVBREAK_ALL);
}

/** Closes the socket and frees the buffers. The struct lives on until its retained requests have completed. */
static void close_socket(struct conn *conn)
{
    struct io_thread *io = conn->io;
    ev_io_stop(io->loop, &conn->reader);
    ev_io_stop(io->loop, &conn->writer);
    channel_close(&conn->channel);
    account_tls_buffers(conn);
    connected_users_remove(&conn->user);
    conn->state = CONN_DEAD;
    restore_gate_unclaim(io->server->node.gate, &conn->claim);
    if (conn->has_sessions)
        txn_cleanup_disconnect(io->server->cleanup, conn->caller.connection);
    conn->has_sessions &= conn->kept > 0; /* retained requests may still use the connection's transaction sessions */
    throttle_unpark(conn);
    conn_drop_pending(conn);
    conn_expect_vote(conn, NULL);
    conn_drop_out(conn);
    latency_record_deferred(conn, clock_mono_ns()); /* a client that gave up has waited at least this long */
    watch_free_all(conn);
    lock_service_disconnect(conn);
    if (conn->kept > 0)
        waiting_disconnect(&io->server->waiting, conn, &conn->caller.tenant->waiting);
    atomic_fetch_sub(&io->open_conns[conn->is_unix], 1);
    release_slot(io, conn->caller.tenant, conn->displaced);
}

/** Hands the connection over to the gateway, the council, or the threads that add nodes. For the last two, its first
 *  frame must be complete. */
static void hand_over(struct conn *conn)
{
    struct channel channel = conn->channel;
    ev_io_stop(conn->io->loop, &conn->reader);
    conn->channel = channel_plain(-1);
    size_t header = 0;
    uint64_t body = 0;
    (void)wire_frame_peek(conn->pending, conn->pending_used, conn->pending_used, &header, &body);
    if (conn->is_fresh)
        gateway_adopt(channel, conn->pending, conn->pending_used);
    else if (!conn->io->server->council || join_is_request(conn->pending + header, body))
        join_responder_accept(&channel, conn->pending + header, body);
    else
        council_member_accept(conn->io->server->council, &channel, conn->pending, conn->pending_used);
    close_socket(conn);
}

/** Returns true if a stopping server can close now, because the peer has acknowledged all output. Unix sockets deliver
 *  immediately. */
static bool can_skip_linger(const struct conn *conn)
{
    int unacknowledged;
    bool is_local = conn->caller.client.family == AF_UNIX;
    return conn->io->draining &&
           (is_local || (ioctl(conn->channel.fd, SIOCOUTQ, &unacknowledged) == 0 && unacknowledged == 0));
}

static void start_linger(struct conn *conn)
{
    conn->state = CONN_LINGER;
    conn->active_ns = clock_mono_ns();
    conn->channel.more = false; /* further input is discarded undecrypted */
    if (can_skip_linger(conn) || channel_shutdown(&conn->channel) < 0)
        conn->broken = true;
}

static uint64_t required_idle_ns(const struct conn *conn)
{
    if (conn->pending || conn->discard_left)
        return MID_FRAME_NS;
    return conn->refusals == 0 ? QUIET_NS : conn->refusals < REFUSALS ? REFUSED_ONCE_NS : REFUSED_NS;
}

/** Returns true if a stopping server may close the connection. It must have no request in transit, whose outcome the
 *  client could not know, unless the client supports the shutdown notice, which tells it the outcome. */
static bool can_close_safely(struct conn *conn)
{
    if (conn->takes_farewell)
        return true;
    /* an evicted connection's requests might wait forever */
    if (!conn_may_execute(conn) || (conn->kept > 0 && !conn->displaced))
        return false;
    uint64_t received_ns = conn->received_ns;
    if (clock_mono_ns() < received_ns + required_idle_ns(conn))
        return false;
    conn_receive(conn); /* a request may have just arrived */
    return conn->received_ns == received_ns && conn->state == CONN_OPEN && !conn->broken;
}

static void send_shutdown_notice(struct conn *conn)
{
    const struct wire_request none = {.op = WIRE_OP_NONE};
    if (conn->has_parted || !conn->stopping || !(conn->takes_farewell || conn->displaced))
        return;
    conn->has_parted = true;
    uint8_t *out = conn_reserve(conn, REPLY_SMALL_BYTES);
    if (!out)
        return;
    enum mcomp_status status = conn->takes_farewell ? MCOMP_UNAVAILABLE : MCOMP_RESOURCE_EXHAUSTED;
    conn_commit(conn, reply_put_error(&conn->io->server->node, out, &none, status, conn_stopping_text(conn)));
    conn_flush(conn);
}

/** Starts or stops a watcher. Skips the libev call in the common case that nothing changes. */
static void set_watcher(struct conn *conn, ev_io *watcher, bool active)
{
    if (active == (bool)ev_is_active(watcher))
        return;
    if (active)
        ev_io_start(conn->io->loop, watcher);
    else
        ev_io_stop(conn->io->loop, watcher);
}

void conn_settle(struct conn *conn)
{
    arena_reset(&conn->io->arena);
    conn->io->out_used = 0; /* discard anything left by a broken connection */
    if (conn->stopping && conn->state == CONN_OPEN && !conn->broken && can_close_safely(conn))
        conn->state = CONN_CLOSING;
    if (conn->state == CONN_CLOSING && !conn->broken) {
        conn_drop_pending(conn);
        throttle_unpark(conn);
        watch_finish_all(conn);
        lock_service_disconnect(conn);
        if (conn->kept > 0)
            waiting_disconnect(&conn->io->server->waiting, conn, &conn->caller.tenant->waiting);
        if (conn->kept == 0 && !conn_has_unsent(conn))
            send_shutdown_notice(conn);
        if (conn->kept == 0 && !conn_has_unsent(conn) && !conn->broken)
            start_linger(conn);
    }
    if (conn->broken && conn->state != CONN_DEAD)
        close_socket(conn);
    if (conn->state >= CONN_DEAD) {
        if (conn->state == CONN_LEAVING)
            hand_over(conn);
        if (conn->kept == 0 && !(conn->held & HELD_QUEUED))
            free_closed_conn(conn);
        return;
    }
    bool reads = conn_may_execute(conn) || conn->state == CONN_LINGER;
    /* keep the watcher running while a reply awaits confirmation, since input rarely arrives meanwhile */
    if (reads || !conn->awaiting.waits)
        set_watcher(conn, &conn->reader, reads);
    set_watcher(conn, &conn->writer, conn_has_unsent(conn) && !conn->awaiting.waits && !(conn->held & HELD_QUEUED));
    account_tls_buffers(conn);
    schedule_tls_read(conn);
}

void conn_renew_rights(struct conn *conn)
{
    if (!conn->rights || conn->state == CONN_DEAD)
        return;
    if (conn_refresh_rights(conn)) { /* the client retries its waiting requests under the new rights */
        watch_finish_all(conn);
        lock_service_renew_rights(conn);
        waiting_revoke(&conn->io->server->waiting, conn, &conn->caller.tenant->waiting,
                       atomic_load(&conn->revocations));
    }
    conn_settle(conn);
}

void conn_close_if_requested(struct conn *conn)
{
    if (!atomic_load_explicit(&conn->user.must_close, memory_order_relaxed) || conn->state == CONN_DEAD)
        return;
    conn_log(conn, MCOMP_CANCELLED, "close", "an administrator closed the connection");
    conn_cut(conn);
}

void conn_cut(struct conn *conn)
{
    conn->broken = true;
    conn_settle(conn);
}

/* ---- timeouts ---- */

void conn_try_unpark(struct conn *conn)
{
    if (!throttle_can_resume(conn))
        return;
    struct io_thread *io = conn->io;
    io->resuming = conn;
    throttle_unpark(conn);
    conn_resume(conn);
    conn_settle(conn);
    io->resuming = NULL;
}

/** Returns the reason why the connection must be closed now ("" to close it without logging), or NULL. */
static const char *timeout_reason(const struct conn *conn, uint64_t now_ns)
{
    const struct server *server = conn->io->server;
    uint64_t inactive_ns = now_ns > conn->active_ns ? now_ns - conn->active_ns : 0;
    if (conn->state == CONN_LINGER)
        return inactive_ns > LINGER_NS || can_skip_linger(conn) ? "" : NULL;
    if (conn->state == CONN_CLOSING)
        return conn->kept == 0 && inactive_ns > CLOSING_NS ? "the client did not read its last responses" : NULL;
    if (inactive_ns > TRIM_NS && channel_has_partial_record(&conn->channel) && conn_may_execute(conn) &&
        buffers_get(&server->buffers.tls) > 2 * buffers_tls_share(&server->buffers))
        return "the client sent half a record of TLS, then nothing, and the node needs its memory";
    if (inactive_ns > JOURNAL_STALL_NS && conn->awaiting.waits && !conn->contact.number &&
        journal_writer_refuses_changes(server->node.journal))
        return "the node cannot write its journal: what became of the client's last requests is unknown";
    uint64_t stall_ns = server->config.server.stall_timeout_ns;
    if (stall_ns && inactive_ns > stall_ns) {
        if ((conn->pending || conn->discard_left || channel_has_partial_record(&conn->channel)) &&
            conn_may_execute(conn))
            return "the client sent half a frame, then nothing for stall_timeout";
        if (conn_has_unsent(conn) && buffers_are_low(&server->buffers))
            return "the client does not read its responses, and the node needs their memory";
    }
    return NULL;
}

/** Returns true if the connection should be closed because it is idle, or to make its client discover lost locks. */
static bool is_idle(const struct conn *conn, uint64_t now_ns)
{
    uint64_t idle_ns = conn->io->server->config.server.idle_timeout_ns;
    if (conn->state != CONN_OPEN || conn->kept > 0 || conn->watches || conn->held ||
        now_ns < conn->active_ns + QUIET_NS)
        return false;
    enum lockmgr_conn_need need = conn->contact.number ? lock_service_conn_need(conn) : LOCKMGR_NEED_NOTHING;
    return need == LOCKMGR_NEED_CLOSE ||
           (idle_ns && now_ns - conn->active_ns > idle_ns && need == LOCKMGR_NEED_NOTHING);
}

/** Polls the socket once more before a timeout, in case it was this thread that stalled. Returns true if there was
 *  activity. */
static bool poll_once_more(struct conn *conn)
{
    uint64_t active_ns = conn->active_ns;
    if (!conn_may_execute(conn))
        return false;
    conn_receive(conn);
    return conn->active_ns != active_ns || conn->state != CONN_OPEN || conn->broken;
}

/** Closes the connection if its certificate has expired, so that the client reconnects with a new one. A busy client
 *  gets up to a minute. */
static void check_certificate_expiry(struct conn *conn)
{
    int64_t over_s = (int64_t)ev_now(conn->io->loop) - rights_expiry_s(conn->rights);
    if (over_s <= 0 || conn->state != CONN_OPEN)
        return;
    if (over_s > RIGHTS_EXPIRY_GRACE_S) {
        conn_log(conn, MCOMP_UNAUTHENTICATED, "close", "the client's certificate has expired");
        conn->broken = true;
    } else if (conn->takes_farewell && over_s > RIGHTS_EXPIRY_GRACE_S / 2) { /* the shutdown notice fails no call */
        conn->stopping = true;
        conn_note_unusual(conn);
    } else if (conn->kept == 0 && !conn->pending && !conn->watches && clock_mono_ns() > conn->active_ns + QUIET_NS) {
        conn->state = CONN_CLOSING;
    }
}

void conn_tick(struct conn *conn)
{
    uint64_t now_ns = clock_mono_ns();
    if (conn->state == CONN_DEAD)
        return;
    stat_set(&conn->user.requests, conn->kept + conn->watch_count);
    traffic_update_rates(&conn->user.meter, &conn->user.traffic, now_ns);
    if (conn->rights)
        check_certificate_expiry(conn);
    if (conn->channel.tls && now_ns > conn->active_ns + TRIM_NS)
        channel_trim(&conn->channel);
    const char *reason = timeout_reason(conn, now_ns);
    bool idle = is_idle(conn, now_ns);
    if ((reason || idle) && poll_once_more(conn)) {
        conn_settle(conn);
        return;
    }
    if (reason) {
        if (*reason) {
            conn_log(conn, MCOMP_DEADLINE_EXCEEDED, "close", reason);
            stat_add(&conn->io->stats.connections_broken, 1);
        }
        conn_cut(conn);
        return;
    }
    if (idle)
        conn->state = CONN_CLOSING;
    conn_resume(conn);
    conn_settle(conn);
}

void conn_drain(struct conn *conn)
{
    if (conn->state == CONN_OPEN) {
        conn_resume(conn);
        if (conn_may_execute(conn) && !conn->large)
            conn_receive(conn);
        watch_finish_all(conn);
        conn->stopping = true;
        conn_note_unusual(conn);
    }
    conn_settle(conn);
}

/** Returns true if `conn` should be evicted before `other`. Connections with waiting requests or locks are evicted
 *  last. */
static bool is_less_active(const struct conn *conn, const struct conn *other)
{
    bool in_use = conn->kept > 0 || conn->watches || conn->contact.number,
         other_in_use = other->kept > 0 || other->watches || other->contact.number;
    return in_use == other_in_use ? conn->active_ns < other->active_ns : other_in_use;
}

/** Returns the least active connection of a tenant that has an eviction pending, or NULL. */
static struct conn *find_eviction_victim(const struct io_thread *io)
{
    struct conn *conn, *found = NULL;
    TAILQ_FOREACH (conn, &io->conns, link) {
        if (conn->state == CONN_DEAD || conn->displaced ||
            atomic_load(&conn->caller.tenant->usage[io->index].evictions_due) == 0)
            continue;
        if (!found || (conn->caller.tenant == found->caller.tenant && is_less_active(conn, found)))
            found = conn;
    }
    return found;
}

void conn_displace_surplus(struct io_thread *io)
{
    for (struct conn *conn; (conn = find_eviction_victim(io)) != NULL;) {
        atomic_fetch_sub(&conn->caller.tenant->usage[io->index].evictions_due, 1);
        conn->displaced = true;
        conn_log(conn, MCOMP_RESOURCE_EXHAUSTED, "close",
                 "max_connections is reached, and this user has the most: another one gets this connection");
        conn_drain(conn);
    }
}
