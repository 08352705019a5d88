/* SPDX-License-Identifier: Apache-2.0 */
/** Connections begin and end here. To begin: resolve, connect, send Hello; each address of a name in turn, then pause and start again. */
#include "client/conn/connect.h"

#include <errno.h>
#include <inttypes.h>
#include <sys/epoll.h>

#include "client/conn/failover_probe.h"
#include "client/conn/locator.h"
#include "client/conn/send.h"
#include "client/direct/direct_read.h"
#include "client/regions/region_io.h"
#include "net/link/resolver.h"

#define BACKOFF_FIRST_NS 10000000u   /* 10 ms: a restarted server is there again soon */
#define BACKOFF_LAST_NS 1000000000u  /* 1 s: thousands of clients of a dead node must not be a load */
#define TAKEOVER_PAUSE_NS 100000000u /* but as long as the node's other process may be taking over, which it does within seconds */
#define TAKEOVER_ATTEMPTS 64u
#define REFUSED_USER_ATTEMPTS 4u     /* limits the pause after a refused Impersonate to 80 ms, since the next call waits that long for its error */
#define SCOUT_ATTEMPT_NS 500000000u  /* a scout's patience grows by so much with each attempt: one that is lost on the way must not cost seconds */

#define HANDSHAKE_TIMEOUTS_MAX 5u /* each attempt allows a step of the TLS handshake one more connect timeout, up to this many */
#define PAUSE_PER_REFUSAL 8u      /* the pause after a refusal is up to this multiple of the time that the refusal took */
#define PARKED_NS UINT64_C(10000000000) /* a parked socket is not reused after this time, since its peer may have vanished */

/* ---- pauses ---- */

uint64_t conn_backoff_ns(struct conn *conn, uint32_t failures)
{
    uint64_t full = BACKOFF_LAST_NS;
    if (failures <= 7)
        full = (uint64_t)BACKOFF_FIRST_NS << (failures > 0 ? failures - 1 : 0);
    full = full < BACKOFF_LAST_NS ? full : BACKOFF_LAST_NS;
    return full / 2 + queue_random(conn->queue) % (full / 2);
}

/** Returns true if the last attempt reached no process, while the main or probe connection next to this one is in a TLS handshake. */
static bool waits_for_sibling(const struct conn *conn)
{
    const struct conn *sibling = conn_sibling(conn);
    return sibling && sibling->socket.tls && sibling->state != CONN_READY && !conn->connecting.refusal_ns;
}

static uint64_t pause_ns(struct conn *conn)
{
    uint64_t pause = conn_backoff_ns(conn, conn->connecting.attempts);
    if (conn->queue->grid->address_cache && conn->connecting.attempts <= TAKEOVER_ATTEMPTS && pause > TAKEOVER_PAUSE_NS && !waits_for_sibling(conn))
        pause = TAKEOVER_PAUSE_NS / 2 + queue_random(conn->queue) % (TAKEOVER_PAUSE_NS / 2);
    /* A slow refusal shows that the node is busy, and needs the time to take over. */
    uint64_t busy = earlier(conn->connecting.refusal_ns * PAUSE_PER_REFUSAL, BACKOFF_LAST_NS);
    return busy / 2 > pause ? busy / 2 + queue_random(conn->queue) % (busy / 2) : pause;
}

/** Set retry_ns: at once after a connection that was useful, else after a pause. */
static void plan_retry(struct conn *conn)
{
    conn->connecting.route.count = conn->connecting.route.at = 0; /* the name may lead elsewhere by then */
    bool was_good = conn->answered;
    conn->answered = false;
    if (was_good) {
        conn->connecting.attempts = 0;
        conn->connecting.retry_ns = 0;
    } else {
        conn->connecting.retry_ns = conn->queue->now_ns + pause_ns(conn);
    }
}

/* ---- attempts ---- */

static uint64_t attempt_ns(const struct conn *conn)
{
    uint64_t most = (uint64_t)conn->queue->grid->connect_timeout_ms * 1000000u;
    return conn->main ? earlier(most, (uint64_t)conn->connecting.attempts * SCOUT_ATTEMPT_NS) : most;
}

/** Returns the timeout for one step of a TLS handshake, or for the Hello after it. An abandoned handshake loses its place in the node's backlog. With two
 *  processes, a short timeout gains nothing, because the other process is tried concurrently. */
static uint64_t handshake_step_ns(const struct conn *conn)
{
    const struct mcomp *grid = conn->queue->grid;
    uint64_t timeouts = grid->address_cache ? HANDSHAKE_TIMEOUTS_MAX : earlier(conn->connecting.attempts, HANDSHAKE_TIMEOUTS_MAX);
    return (timeouts ? timeouts : 1) * grid->connect_timeout_ms * 1000000u;
}

/** Moves the connection's socket aside, for the next attempt to reach the same process. */
static void park_socket(struct conn *conn)
{
    struct parked_socket *parked = conn_parked_slot(conn);
    conn_watch(conn, 0);
    channel_close(&parked->socket);
    *parked = (struct parked_socket){.socket = conn->socket, .expires_ns = conn->queue->now_ns + PARKED_NS};
    conn->socket = channel_plain(-1);
}

/** Gives the connection the parked socket of its current process. Returns false if there is no usable one. */
static bool unpark_socket(struct conn *conn)
{
    struct parked_socket *parked = conn_parked_slot(conn);
    if (parked->socket.fd < 0 || conn->queue->now_ns > parked->expires_ns || !socket_is_idle(&parked->socket)) {
        channel_close(&parked->socket);
        return false;
    }
    conn->socket = parked->socket;
    parked->socket = channel_plain(-1);
    return true;
}

/** Returns true if the failover probe is setting up a TLS connection to the process at the current address. */
static bool is_probed(const struct conn *conn)
{
    const struct conn *probe = conn->main ? NULL : conn_sibling(conn);
    return probe && probe->state != CONN_DOWN && conn->queue->grid->security && probe->connecting.process == route_process(&conn->connecting.route);
}

static void greet(struct conn *conn);

/** Begin to connect to the current address. false: it failed at once, and last_error says why. */
static bool try_address(struct conn *conn)
{
    const struct route *route = &conn->connecting.route;
    const char *step;
    conn->connecting.process = (uint8_t)route_process(route);
    bool is_reused = unpark_socket(conn);
    enum socket_progress progress =
        is_reused ? SOCKET_CONNECTED : socket_connect(&conn->socket, (const struct sockaddr *)&route->address[route->at], route->bytes[route->at], &step);
    if (progress == SOCKET_FAILED)
        goto failed;
    step = "epoll_ctl";
    if (!conn_watch(conn, is_reused ? EPOLLIN : EPOLLOUT))
        goto failed;
    conn->state = CONN_CONNECTING;
    conn->connecting.started_ns = conn->queue->now_ns;
    conn_set_timer(conn, conn->queue->now_ns + (is_reused ? handshake_step_ns(conn) : attempt_ns(conn)));
    if (conn->queue->grid->address_cache && !conn->main)
        conn_schedule_probe(conn, conn->queue->now_ns + HEAD_START_NS);
    if (progress == SOCKET_CONNECTED && !conn->queue->grid->security) /* a handshake may end in a refusal, which calls back: that is for runs */
        conn_connected(conn);
    else if (is_reused)
        greet(conn);
    return true;
failed:
    err_sys(&conn->connecting.last_error, errno, "%s", step);
    conn_disconnect(conn);
    return false;
}

/** Try the addresses from the current one on; when all have failed, plan the next attempt. */
static void try_addresses(struct conn *conn)
{
    for (; conn->connecting.route.at < conn->connecting.route.count; conn->connecting.route.at++) {
        if (is_probed(conn))
            conn->connecting.reached |= conn_sibling(conn)->state != CONN_CONNECTING;
        else if (try_address(conn))
            return;
    }
    if (!conn->main)
        route_record_failure(conn->queue->grid, conn->node, conn->connecting.reached);
    locator_record_failure(conn->queue->grid->locator, conn->node);
    plan_retry(conn);
    if (!TAILQ_EMPTY(&conn->line) || conn->main)
        conn_set_timer(conn, conn->connecting.retry_ns);
}

void conn_start(struct conn *conn, bool anew)
{
    MC_ASSERT(conn->state == CONN_DOWN);
    struct connecting *own = &conn->connecting;
    own->attempts = anew ? 1 : own->attempts + 1;
    own->reached = false;
    own->refusal_ns = 0;
    enum mcomp_status status = route_find(conn->queue->grid, conn->node, conn->main ? !conn->main->connecting.process : -1, &own->route, &own->last_error);
    conn->queue->now_ns = clock_mono_ns(); /* a name service may have taken longer than an attempt has */
    bool is_resolving = status == MCOMP_DEADLINE_EXCEEDED;
    own->lookup_polls = is_resolving ? own->lookup_polls + 1 : 0;
    if (is_resolving && own->lookup_polls < conn->queue->grid->connect_timeout_ms / RESOLVER_POLL_MS) { /* this attempt has not failed yet */
        own->attempts--;
        own->retry_ns = conn->queue->now_ns + RESOLVER_POLL_MS * UINT64_C(1000000);
        conn_set_timer(conn, own->retry_ns);
        return;
    }
    try_addresses(conn);
}

void conn_schedule_connect(struct conn *conn)
{
    if (conn->queue->now_ns < conn->connecting.retry_ns) {
        conn_set_timer(conn, conn->connecting.retry_ns);
        return;
    }
    TRACE(conn->queue, "node %u: connecting", (unsigned)conn->node);
    conn_start(conn, false);
}

static void set_last_error(struct conn *conn, const struct err *err)
{
    /* The standby only points to the server that has just refused this client, which is the real cause. */
    if (err->reason == REASON_STANDBY && conn->connecting.last_error.reason == REASON_CONNECTIONS_FULL)
        return;
    conn->connecting.last_error = *err;
    conn->queue->grid->connect_reasons[conn->node] = err->reason;
}

void conn_attempt_failed(struct conn *conn, const struct err *why)
{
    struct err copy = *why;
    bool moving = conn->connecting.moving;
    conn_disconnect(conn);
    set_last_error(conn, &copy);
    conn->connecting.route.at += !moving; /* it was good over TCP */
    try_addresses(conn);
}

/** The handshake has failed. If one of the two sides does not accept the other's certificate, only another address can help. */
static void refuse_handshake(struct conn *conn, const struct err *why)
{
    if (why->code == MCOMP_UNAUTHENTICATED && conn->connecting.route.at + 1 >= conn->connecting.route.count &&
        !locator_record_mismatch(conn->queue->grid->locator, conn->node))
        conn_refused(conn, why);
    else
        conn_attempt_failed(conn, why);
}

const char *conn_address(const struct conn *conn)
{
    return route_address_text(conn->queue->grid, conn->node, (enum process)conn->connecting.process);
}

bool conn_is_to_second_process(const struct conn *conn)
{
    return conn->connecting.process == PROCESS_SECOND;
}

void conn_record_activity(const struct conn *conn)
{
    route_record_activity(conn->queue->grid, conn->node, (enum process)conn->connecting.process, conn->queue->now_ns);
}

uint64_t conn_last_activity_ns(const struct conn *conn)
{
    return route_last_activity_ns(conn->queue->grid, conn->node, (enum process)conn->connecting.process);
}

bool conn_expects_switch(const struct conn *conn)
{
    return conn->connecting.expects_switch && (conn->state == CONN_SHAKING || conn->state == CONN_HELLO);
}

void conn_cancel_backoff(struct conn *conn)
{
    conn->connecting.retry_ns = 0;
    conn_set_timer(conn, 0);
}

bool conn_is_unreachable(const struct conn *conn)
{
    return conn->state != CONN_READY && conn->connecting.attempts >= 2;
}

void conn_describe_timeout(const struct piece *piece, uint32_t timeout_ms, struct err *why)
{
    const struct conn *conn = piece->conn;
    if (piece->state != PIECE_WAITING) {
        err_set(why, MCOMP_DEADLINE_EXCEEDED, "no answer within %" PRIu32 " ms", timeout_ms);
    } else if (conn->state != CONN_READY) {
        const struct err *last = &conn->connecting.last_error;
        bool tried = last->code != MCOMP_OK;
        err_set(why, MCOMP_UNAVAILABLE, "cannot be reached within %" PRIu32 " ms; attempts: %" PRIu32 ", last error: %s", timeout_ms,
                conn->connecting.attempts, tried ? last->text : "still waiting for an answer");
        why->sys_errno = tried ? last->sys_errno : 0;
        if (!conn->connecting.reached)
            locator_append_remedy(conn->queue->grid->locator, conn->node, why);
    } else if (conn->refusals > 0) {
        err_set(why, conn->refusal.code, "%s (retried for %" PRIu32 " ms)", conn->refusal.text, timeout_ms);
    } else {
        err_set(why, MCOMP_DEADLINE_EXCEEDED, "accepted no requests for %" PRIu32 " ms", timeout_ms);
    }
}

static void greet(struct conn *conn)
{
    conn->state = CONN_HELLO;
    const struct mcomp *grid = conn->queue->grid;
    if (grid->targets_processes) {
        conn->max_message = conn->max_response = grid->config.server.max_message;
        conn_ready(conn);
        return;
    }
    hello_send(conn, 0);
}

void conn_advance_handshake(struct conn *conn)
{
    struct err why;
    enum channel_step step = channel_handshake(&conn->socket, &why);
    if (step == CHANNEL_REFUSED || step == CHANNEL_FAILED) {
        refuse_handshake(conn, &why);
        return;
    }
    conn->blocked = step == CHANNEL_WANTS_WRITE;
    if (!conn_watch(conn, conn->blocked ? EPOLLIN | EPOLLOUT : EPOLLIN)) {
        err_sys(&why, errno, "epoll_ctl");
        conn_attempt_failed(conn, &why);
        return;
    }
    conn_set_timer(conn, clock_mono_ns() + handshake_step_ns(conn));
    if (step != CHANNEL_READY)
        return;
    greet(conn);
}

/** Certificates may have been renewed since the last connection. If the new files are of no use, the old ones still are. */
static void begin_tls(struct conn *conn)
{
    struct tls_context *context = conn->queue->grid->security;
    struct err why;
    if (context != tls_context_get_default()) /* a node reloads its own certificate */
        (void)!tls_context_refresh(context, &why);
    if (tls_context_check_dates(context, &why) != MCOMP_OK) {
        conn_refused(conn, &why);
        return;
    }
    if (!channel_connect(&conn->socket, context, conn->queue->grid->discovery ? CHANNEL_ANY_NODE : conn->node)) {
        err_set(&why, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a handshake");
        conn_attempt_failed(conn, &why);
        return;
    }
    conn->state = CONN_SHAKING;
    conn_advance_handshake(conn);
}

void conn_connected(struct conn *conn)
{
    struct err why;
    int error = socket_connect_error(&conn->socket);
    if (error == 0 && !conn_watch(conn, EPOLLIN))
        error = errno;
    if (error != 0) {
        err_sys(&why, error, "connect");
        conn_attempt_failed(conn, &why);
        return;
    }
    if (conn->queue->grid->security) {
        begin_tls(conn);
        return;
    }
    greet(conn);
}

void conn_ready(struct conn *conn)
{
    conn->state = CONN_READY;
    conn->queue->grid->connect_reasons[conn->node] = REASON_NONE;
    conn->touched_ns = conn->queue->now_ns;
    conn->timer_ns = NEVER;
    conn_end_probe(conn);
    if (conn->main)
        conn_set_timer(conn, 0); /* failover_probe_advance() */
    conn_mark_dirty(conn);
}

/** What the node offers with its answer to Hello. */
static void take_offers(struct conn *conn, const Mcomp__V1__HelloResult *result)
{
    struct mcomp *grid = conn->queue->grid;
    route_record_success(grid, conn->node, (enum process)conn->connecting.process);
    locator_record_success(grid->locator, conn->node, result);
    direct_reads_update_node(grid, conn->node, result->segment_id, result->local_reads);
    atomic_store(&grid->region_epochs[conn->node], result->region_epoch ? result->region_epoch : REGION_EPOCH_NONE);
    atomic_store_explicit(&grid->by_unix[conn->node], conn->connecting.moving, memory_order_relaxed);
    bool offered = result->unix_socket && grid->unix_sockets && !conn->connecting.moving && result->client_port == socket_port(&conn->socket);
    conn->connecting.unix_offer = offered ? result->unix_socket : 0;
    conn->connecting.unix_key = result->unix_key;
    conn->connecting.unix_tried = conn->connecting.moving ? 0 : conn->connecting.unix_tried;
    conn->near = conn->connecting.moving;
    conn->connecting.moving = false;
}

bool conn_handle_hello(struct conn *conn, const struct wire_response *response)
{
    const struct mcomp *grid = conn->queue->grid;
    bool is_hello = !conn->connecting.impersonating;
    switch (is_hello ? hello_validate(conn, response) : hello_validate_impersonate(conn, response)) {
    case HELLO_ACCEPTED:
        if (is_hello && !grid->discovery)
            take_offers(conn, response->full->hello);
        conn->connecting.impersonating = is_hello && grid->impersonation;
        if (conn->connecting.impersonating)
            hello_send_impersonate(conn);
        else
            conn_ready(conn);
        return true;
    case HELLO_REFUSED:
        if (response->status != MCOMP_FAILED_PRECONDITION || !locator_record_mismatch(grid->locator, conn->node))
            conn_refused(conn, &conn->fault);
        return false;
    case HELLO_RETRY_LATER:
        conn->connecting.reached = true;
        if (grid->security)
            conn->connecting.refusal_ns = clock_mono_ns() - conn->connecting.started_ns;
        if (grid->security && grid->address_cache && !grid->discovery && response->full &&
            response->full->result_case == MCOMP__V1__RESPONSE__RESULT_WRONG_NODE)
            park_socket(conn);
        return false;
    default:
        return false;
    }
}

/* ---- to the node's Unix socket ---- */

void conn_switch_to_unix(struct conn *conn)
{
    struct channel near;
    uint64_t number = conn->connecting.unix_offer;
    if (conn->state != CONN_READY) /* the offer stays until Impersonate has been answered */
        return;
    conn->connecting.unix_offer = 0;
    if (number == 0 || number == conn->connecting.unix_tried || !socket_connect_unix(&near, number))
        return;
    if (!socket_is_idle(&conn->socket)) { /* the node may have ended, and another process may have taken the name of its socket */
        channel_close(&near);
        return;
    }
    conn->connecting.unix_tried = number;
    conn_watch(conn, 0);
    channel_close(&conn->socket);
    conn->socket = near;
    conn->state = CONN_HELLO;
    conn->connecting.moving = true;
    bool watched = conn_watch(conn, EPOLLIN);
    conn_set_timer(conn, conn->queue->now_ns + (watched ? (uint64_t)conn->queue->grid->connect_timeout_ms * 1000000u : 0));
    hello_send(conn, conn->connecting.unix_key);
}

/* ---- to the node's other process ---- */

void conn_replace_socket(struct conn *conn, struct conn *from)
{
    conn_watch(from, 0);
    conn->socket = from->socket;
    from->socket = channel_plain(-1);
    conn->connecting = from->connecting;
    conn->connecting.attempts = 0;
    if (!conn_watch(conn, EPOLLIN)) {
        struct err why;
        err_sys(&why, errno, "epoll_ctl");
        conn_attempt_failed(conn, &why);
        return;
    }
    conn->max_message = from->max_message;
    conn->max_response = from->max_response;
    conn_ready(conn);
    conn_switch_to_unix(conn);
}

/* ---- ends ---- */

/** The node may have executed it, and may do so again: that changes nothing, or the user has allowed it. */
static bool may_repeat(const struct conn *conn, const struct piece *piece)
{
    bool writes = piece_has_wire_op(piece, WIRE_OP_WRITE) || piece->kind == WIRE_OP_MULTI || piece->kind == WIRE_OP_DICT_PUT_MANY ||
                  piece->kind == WIRE_OP_DICT_REMOVE_MANY;
    return (operations[piece->kind].may_repeat && !piece->changes) || (writes && conn->queue->grid->retry_writes);
}

/** One piece that was in flight on a lost connection. unbegun: the node cannot have executed it. */
static void sort_out(struct conn *conn, struct piece *piece, bool unbegun, const struct err *why, bool faulty)
{
    conn->under_way--;
    conn->under_way_bytes -= piece->length;
    piece->was_lost |= !unbegun;
    if (piece->state == PIECE_GHOST)
        piece_free(&conn->queue->slots, piece);
    else if (piece->op->role->lost)
        piece->op->role->lost(piece, unbegun, why);
    else if (unbegun || (!faulty && may_repeat(conn, piece)))
        conn_prepend(conn, piece);
    else
        piece->op->role->failed(piece, MCOMP_MAYBE, why);
}

void conn_lost(struct conn *conn, const struct err *why, bool faulty)
{
    struct mcomp_queue *queue = conn->queue;
    if (conn->state != CONN_READY) {
        conn_attempt_failed(conn, why);
        return;
    }
    TRACE(queue, "node %u: connection lost", (unsigned)conn->node);
    struct err copy = *why; /* it may be one of conn's, which the next attempt overwrites */
    const struct piece *partly = conn_partly_sent(conn); /* no node executes half a frame */
    bool farewell = conn->farewell;
    conn_disconnect(conn);
    set_last_error(conn, &copy);
    conn->connecting.expects_switch = farewell && queue->grid->security && queue->grid->address_cache;
    if (conn->connecting.expects_switch)
        route_record_success(queue->grid, conn->node, (enum process)!conn->connecting.process);
    plan_retry(conn);
    conn_mark_dirty(conn);
    if (queue->alarm)
        op_set_deadline(queue->alarm, 0);
    /* From the back, so that what is prepended is in its old order. Callbacks may submit more; that is not under way yet. */
    for (uint32_t i = queue->slots.chunks.count * SLOTS_CHUNK; i-- > 0 && conn->under_way > 0;) {
        struct piece *piece = slots_at(&queue->slots, i);
        if (piece->state >= PIECE_SENT && piece->conn == conn)
            sort_out(conn, piece, piece == partly || farewell, &copy, faulty);
    }
    MC_ASSERT(conn->under_way == 0 && conn->under_way_bytes == 0);
}

void conn_close_if_unavailable(struct conn *conn)
{
    uint32_t refusals = conn->refusals;
    if (conn->state != CONN_READY || refusals == 0 || conn->refusal.code != MCOMP_UNAVAILABLE || conn->under_way > 0)
        return;
    conn_lost(conn, &conn->refusal, false); /* nothing is under way: nothing calls back */
    conn->refusals = refusals; /* if the same process refuses again, the next pause is longer */
}

static void close_if_idle(struct conn *conn, const struct err *why)
{
    if (conn && conn->state == CONN_READY && conn->under_way == 0 && TAILQ_EMPTY(&conn->line) && conn->queue->internal == 0)
        conn_lost(conn, why, false); /* no request is in flight, so no callback runs */
}

void conn_close_spare(const struct conn *refused, const struct err *why)
{
    const struct mcomp_queue *queue = refused->queue;
    for (uint32_t i = 0; queue->polls && i < queue->used_count; i++) /* or two blocking calls could wait for each other's connection */
        close_if_idle(queue->conns[queue->used_nodes[i]], why);
    LOCK_GUARD(&queue->grid->lock);
    for (const struct mcomp_queue *idle = queue->grid->idle; idle; idle = idle->next_idle)
        close_if_idle(idle->conns[refused->node], why);
}

void conn_refused(struct conn *conn, const struct err *why)
{
    if (conn->connecting.moving) { /* only at its Unix socket */
        conn_attempt_failed(conn, why);
        return;
    }
    /* A cached address may have come to another node since, unless the node has just identified itself in its response to Hello. */
    if (conn->connecting.route.cached && !conn->connecting.impersonating) {
        route_record_failure(conn->queue->grid, conn->node, false);
        conn_attempt_failed(conn, why);
        return;
    }
    struct err copy = *why;
    MC_ASSERT(conn->under_way == 0);
    if (conn->connecting.impersonating && conn->connecting.attempts > REFUSED_USER_ATTEMPTS)
        conn->connecting.attempts = REFUSED_USER_ATTEMPTS;
    conn_disconnect(conn);
    set_last_error(conn, &copy);
    plan_retry(conn);
    struct piece *piece;
    uint32_t left = 0; /* not what the callbacks add */
    TAILQ_FOREACH(piece, &conn->line, line)
        left++;
    for (; left > 0 && (piece = TAILQ_FIRST(&conn->line)); left--) {
        TAILQ_REMOVE(&conn->line, piece, line);
        piece->op->role->failed(piece, MCOMP_NOT_DONE, &copy);
    }
}

void conn_pause(struct conn *conn, const struct err *why)
{
    uint64_t now = conn->queue->now_ns;
    conn->refusal = *why;
    if (conn->refusals == 0 || conn->resume_ns <= now) {
        conn->refusals++;
        conn->resume_ns = now + conn_backoff_ns(conn, conn->refusals);
        conn_set_timer(conn, conn->resume_ns);
    }
}
