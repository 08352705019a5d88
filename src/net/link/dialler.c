/* SPDX-License-Identifier: Apache-2.0 */
#include "net/link/dialler.h"

#include <stdlib.h>

#include "base/clock.h"
#include "base/keep_alive.h"
#include "base/minmax.h"
#include "config/addresses.h"
#include "net/link/connector.h"
#include "net/link/resolver.h"

#define ADDRESS_TIMEOUT_S 3. /* time for one address to connect and answer the greeting before the next is tried */
/* shorter limit if another process may serve the node; grows by a quarter per failure, for slow machines */
#define FAILOVER_TIMEOUT_S .4
/* time for the rest of a handshake in which the peer has responded; doubles with each timeout */
#define HANDSHAKE_TIMEOUT_S 3.
#define DOUBLINGS_MAX 3u
#define KEEPALIVE_S 10 /* a peer that acknowledges nothing for this long is considered dead */
#define BACKOFF_MIN_NS 50000000ull
#define BACKOFF_MAX_NS 2000000000ull
/* maximum backoff for a node with two processes, since failover is quick */
#define BACKOFF_MAX_FAILOVER_NS 200000000ull
#define FAILOVER_ATTEMPTS 25u /* after this many failures, it is an outage or overload rather than a failover */
#define BACKOFF_MAX_OUTAGE_NS 1000000000ull

/* ---- failures ---- */

void dialler_discard_queued(struct dialler *dialler, uint32_t node)
{
    struct dialler_conn *dial = &dialler->dial[node];
    while (dial->queued) {
        struct outgoing *out = dial->queued;
        dial->queued = out->next;
        free(out);
    }
    dial->queued_last = NULL;
}

/** Closes the connection or attempt to the current address. */
static void disconnect(struct dialler_conn *dial)
{
    struct ev_loop *loop = dial->dialler->loop;
    ev_timer_stop(loop, &dial->failure_timer);
    ev_clear_pending(loop, &dial->failure_timer);
    ev_io_stop(loop, &dial->connecting);
    channel_close(&dial->channel);
    stream_close(&dial->stream);
}

static void report_lost(struct dialler_conn *dial, const struct err *err)
{
    struct dialler *dialler = dial->dialler;
    struct err reported = *err;
    uint64_t max_ns = !dial->resolved.twofold              ? BACKOFF_MAX_NS
                      : dial->failures < FAILOVER_ATTEMPTS ? BACKOFF_MAX_FAILOVER_NS
                                                           : BACKOFF_MAX_OUTAGE_NS;
    disconnect(dial);
    dialler_discard_queued(dialler, dial->node);
    dial->state = DIAL_CLOSED;
    dial->failures++;
    dial->backoff_until_ns = clock_mono_ns() + dial->backoff_ns;
    dial->backoff_ns = MIN(2 * dial->backoff_ns, max_ns);
    dialler->callbacks.lost(dialler->callbacks.arg, dial->node, &reported);
}

/** Defers the handling of dial->err to the next loop iteration, outside the caller's stack. */
static void fail_later(struct dialler_conn *dial)
{
    ev_feed_event(dial->dialler->loop, &dial->failure_timer, EV_CUSTOM);
}

static void connect_next_address(struct dialler_conn *dial);

/** Handles the failure in dial->err: tries the next address, or reports the node as lost. */
static void handle_failure(struct dialler_conn *dial)
{
    if (dial->state == DIAL_OPEN || dial->next_address >= dial->resolved.count) {
        report_lost(dial, &dial->err);
        return;
    }
    disconnect(dial);
    connect_next_address(dial);
}

static void failure_timer_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events)
{
    struct dialler_conn *dial = watcher->data;
    if (!(events & EV_CUSTOM) && dial->state == DIAL_LOOKING_UP) {
        connect_next_address(dial);
        return;
    }
    if (!(events & EV_CUSTOM) && dial->has_responded && dial->timeouts < DOUBLINGS_MAX)
        dial->timeouts++;
    if (!(events & EV_CUSTOM))
        err_set(&dial->err, MCOMP_UNAVAILABLE, "it does not answer%s",
                dial->connect_ns ? ", although it accepts connections" : "");
    handle_failure(dial);
}

/* ---- stream callbacks ---- */

static void frame_cb(void *arg, const uint8_t *body, size_t bytes)
{
    struct dialler_conn *dial = arg;
    if (dial->state == DIAL_OPEN)
        dial->timeouts = 0;
    if (!ev_is_pending(&dial->failure_timer)) /* ignore frames once a failure is pending */
        dial->dialler->callbacks.frame(dial->dialler->callbacks.arg, dial->node, body, bytes);
}

static void stream_closed_cb(void *arg, const struct err *err)
{
    struct dialler_conn *dial = arg;
    if (!ev_is_pending(&dial->failure_timer)) /* if a failure is already pending, keep its more specific reason */
        dial->err = *err;
    handle_failure(dial);
}

static const struct stream_calls stream_calls = {.frame = frame_cb, .ended = stream_closed_cb};

/* ---- connecting ---- */

static double address_timeout_s(const struct dialler_conn *dial)
{
    if (dial->dialler->address_timeout_s > 0)
        return dial->dialler->address_timeout_s;
    double seconds = FAILOVER_TIMEOUT_S * (1 + dial->failures / 4.);
    return dial->resolved.twofold && seconds < ADDRESS_TIMEOUT_S ? seconds : ADDRESS_TIMEOUT_S;
}

static void connect_next_address(struct dialler_conn *dial)
{
    struct resolved *resolved = &dial->resolved;
    struct ev_loop *loop = dial->dialler->loop;
    dial->state = DIAL_CONNECTING;
    while (dial->next_address < resolved->count) {
        size_t i = (dial->first_address + dial->next_address++) % resolved->count;
        dial->started_ns = clock_mono_ns();
        dial->connect_ns = 0;
        dial->has_responded = false;
        if (connector_start(&dial->channel, &resolved->address[i], resolved->bytes[i], &dial->err) != MCOMP_OK)
            continue;
        ev_io_set(&dial->connecting, dial->channel.fd, EV_WRITE);
        ev_io_start(loop, &dial->connecting);
        ev_now_update(loop);
        ev_timer_set(&dial->failure_timer, address_timeout_s(dial), 0.);
        ev_timer_start(loop, &dial->failure_timer);
        return;
    }
    fail_later(dial);
}

static void send_greeting(struct dialler_conn *dial)
{
    struct dialler *dialler = dial->dialler;
    struct outgoing *greeting = dialler->callbacks.build_greeting(dialler->callbacks.arg, dial->node);
    int fd = dial->channel.fd;
    if (!greeting ||
        !stream_open(&dial->stream, &stream_calls, dial, dialler->loop, &dial->channel, dialler->frame_limit)) {
        free(greeting);
        err_set(&dial->err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a connection");
        fail_later(dial);
        return;
    }
    (void)enable_tcp_keepalive(fd, KEEPALIVE_S);
    dial->channel = channel_plain(-1);
    dial->state = DIAL_GREETING;
    stream_send(&dial->stream, greeting);
}

/** Gives a peer that has responded in the TLS handshake more time. It is only slow, and starting over would cost both
 *  sides another handshake. A TCP connection proves nothing, since the kernel accepts it for a frozen process, too. */
static void extend_handshake(struct dialler_conn *dial)
{
    if (dial->has_responded || dial->dialler->address_timeout_s > 0)
        return;
    dial->has_responded = true;
    ev_timer_stop(dial->dialler->loop, &dial->failure_timer);
    ev_timer_set(&dial->failure_timer, HANDSHAKE_TIMEOUT_S * (1u << dial->timeouts), 0.);
    ev_timer_start(dial->dialler->loop, &dial->failure_timer);
}

static void connecting_cb(struct ev_loop *loop, ev_io *watcher, int events)
{
    struct dialler_conn *dial = watcher->data;
    ev_io_stop(loop, watcher);
    if (!dial->connect_ns)
        dial->connect_ns = clock_mono_ns() - dial->started_ns + 1;
    if (events & EV_READ)
        extend_handshake(dial);
    enum channel_step step = connector_step(&dial->channel, tls_context_get_default(), dial->node, &dial->err);
    if (step == CHANNEL_READY) {
        send_greeting(dial);
    } else if (step == CHANNEL_FAILED) {
        handle_failure(dial);
    } else {
        ev_io_set(watcher, dial->channel.fd, step == CHANNEL_WANTS_READ ? EV_READ : EV_WRITE);
        ev_io_start(loop, watcher);
    }
}

static void resolved_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct dialler *dialler = watcher->data;
    uint32_t node;
    struct resolved resolved;
    while (lookup_take(dialler->lookup, &node, &resolved)) {
        struct dialler_conn *dial = &dialler->dial[node];
        bool is_cached = resolved.twofold && dial->resolved.count > 0;
        if (is_cached && resolved.code == MCOMP_OK) /* a result that comes too late serves the next attempt */
            dial->resolved = resolved;
        if (dial->state != DIAL_LOOKING_UP)
            continue;
        ev_timer_stop(dialler->loop, &dial->failure_timer);
        if (!is_cached) {
            dial->resolved = resolved;
            dial->first_address = 0;
        }
        if (dial->resolved.code == MCOMP_OK) {
            connect_next_address(dial);
            continue;
        }
        dial->resolved.count = 0;
        dial->err = resolved.err;
        fail_later(dial);
    }
}

/** Initializes the connections to the first `count` nodes, skipping those that are already initialized. */
static void init_conns(struct dialler *dialler, uint32_t count)
{
    for (; dialler->count < count; dialler->count++) {
        struct dialler_conn *dial = &dialler->dial[dialler->count];
        dial->dialler = dialler;
        dial->node = dialler->count;
        dial->channel.fd = dial->stream.channel.fd = -1;
        dial->backoff_ns = BACKOFF_MIN_NS;
        ev_init(&dial->connecting, connecting_cb);
        ev_init(&dial->failure_timer, failure_timer_cb);
        dial->connecting.data = dial->failure_timer.data = dial;
    }
}

void dialler_send(struct dialler *dialler, uint32_t node, struct outgoing *out)
{
    struct dialler_conn *dial = &dialler->dial[node];
    if (dial->state == DIAL_OPEN) {
        stream_send(&dial->stream, out);
        return;
    }
    out->next = NULL;
    *(dial->queued_last ? &dial->queued_last->next : &dial->queued) = out;
    dial->queued_last = out;
    dialler_connect(dialler, node);
}

void dialler_connect(struct dialler *dialler, uint32_t node)
{
    struct dialler_conn *dial = &dialler->dial[node];
    if (dial->state != DIAL_CLOSED)
        return;
    init_conns(dialler, node + 1);
    dial->addresses = config_addresses(dialler->config, node);
    dial->next_address = 0;
    if (dial->resolved.twofold && dial->resolved.count > 0) { /* a DNS outage must not block a failover */
        ev_now_update(dialler->loop);
        ev_timer_set(&dial->failure_timer, RESOLVER_REFRESH_MS / 1000., 0.);
        ev_timer_start(dialler->loop, &dial->failure_timer);
    }
    dial->state = DIAL_LOOKING_UP;
    lookup_ask(dialler->lookup, node);
}

/* ---- accepting or rejecting the peer ---- */

void dialler_accept(struct dialler *dialler, uint32_t node)
{
    struct dialler_conn *dial = &dialler->dial[node];
    MC_ASSERT(dial->state == DIAL_GREETING);
    ev_timer_stop(dialler->loop, &dial->failure_timer);
    dial->state = DIAL_OPEN;
    dial->backoff_ns = BACKOFF_MIN_NS;
    dial->failures = 0;
    dial->reported = 0;
    dial->first_address = (dial->first_address + dial->next_address - 1) % dial->resolved.count;
    dial->next_address = dial->resolved.count;
    for (struct outgoing *out = dial->queued, *next; out; out = next) {
        next = out->next;
        stream_send(&dial->stream, out);
    }
    dial->queued = dial->queued_last = NULL;
}

void dialler_refuse(struct dialler *dialler, uint32_t node, const struct err *err)
{
    struct dialler_conn *dial = &dialler->dial[node];
    dial->err = *err;
    fail_later(dial);
}

void dialler_drop(struct dialler *dialler, uint32_t node, const struct err *err)
{
    if (dialler->dial[node].state != DIAL_CLOSED)
        report_lost(&dialler->dial[node], err);
}

void dialler_drop_if_overdue(struct dialler *dialler, uint32_t node, uint64_t waited_ns, uint64_t timeout_ns)
{
    struct dialler_conn *dial = &dialler->dial[node];
    struct err err;
    if (dial->state != DIAL_OPEN || waited_ns < timeout_ns << dial->timeouts)
        return;
    dial->timeouts += dial->timeouts < DOUBLINGS_MAX;
    err_set(&err, MCOMP_UNAVAILABLE, "it does not answer");
    report_lost(dial, &err);
}

bool dialler_should_log(struct dialler *dialler, uint32_t node, const struct err *err)
{
    uint32_t reported = dialler->dial[node].reported;
    dialler->dial[node].reported |= UINT32_C(1) << err->code;
    return dialler->dial[node].reported != reported;
}

/* ---- queries and maintenance ---- */

bool dialler_is_backing_off(const struct dialler *dialler, uint32_t node, uint64_t now_ns)
{
    const struct dialler_conn *dial = &dialler->dial[node];
    return dial->state == DIAL_CLOSED && now_ns < dial->backoff_until_ns;
}

bool dialler_has_moved(const struct dialler *dialler, uint32_t node)
{
    const struct dialler_conn *dial = &dialler->dial[node];
    return dial->state != DIAL_CLOSED && dial->addresses != config_addresses(dialler->config, node);
}

bool dialler_is_drained(const struct dialler *dialler)
{
    for (uint32_t i = 0; i < dialler->count; i++)
        if (dialler->dial[i].state == DIAL_OPEN && dialler->dial[i].stream.unsent)
            return false;
    return true;
}

void dialler_trim(struct dialler *dialler)
{
    for (uint32_t i = 0; i < dialler->count; i++)
        stream_trim(&dialler->dial[i].stream);
}

/* ---- setup and teardown ---- */

enum mcomp_status dialler_open(struct dialler *dialler, const struct config *config, enum lookup_of of,
                               struct ev_loop *loop, size_t frame_limit, const struct dialler_callbacks *callbacks,
                               struct err *err)
{
    *dialler = (struct dialler){.config = config, .loop = loop, .callbacks = *callbacks, .frame_limit = frame_limit};
    dialler->dial = calloc(GRID_NODES_MAX, sizeof *dialler->dial);
    if (!dialler->dial)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for connections to %u nodes", config->nodes);
    init_conns(dialler, config->nodes);
    enum mcomp_status code = lookup_start(&dialler->lookup, config, of, loop, resolved_cb, dialler, err);
    if (code != MCOMP_OK) {
        free(dialler->dial);
        dialler->dial = NULL;
    }
    return code;
}

void dialler_close(struct dialler *dialler)
{
    if (!dialler->dial)
        return;
    for (uint32_t i = 0; i < dialler->count; i++) {
        disconnect(&dialler->dial[i]);
        dialler_discard_queued(dialler, i);
    }
    lookup_stop(dialler->lookup);
    free(dialler->dial);
    dialler->dial = NULL;
}
