/* SPDX-License-Identifier: Apache-2.0 */
#include "net/link/dialler.h"

#include <stdlib.h>

#include "base/clock.h"
#include "base/keep_alive.h"
#include "net/link/connector.h"

#define ADDRESS_S 3.              /* for one address to connect and to greet back; then it is the next one's turn */
#define PROCESS_S .4              /* the same where another process may serve the node; each failure adds a quarter, for slow machines */
#define SILENT_S 10               /* a machine that acknowledges nothing for so long is gone */
#define PAUSE_FIRST_NS 50000000ull
#define PAUSE_LAST_NS 2000000000ull
#define PAUSE_TWOFOLD_NS 200000000ull /* the last, where another process takes over soon */

/* ---- losing ---- */

void dialler_forget(struct dialler *dialler, uint32_t node)
{
    struct dial *dial = &dialler->dial[node];
    while (dial->held) {
        struct outgoing *out = dial->held;
        dial->held = out->next;
        free(out);
    }
    dial->held_last = NULL;
}

/** Leave the present address, connected or not. */
static void hang_up(struct dial *dial)
{
    struct ev_loop *loop = dial->dialler->loop;
    ev_timer_stop(loop, &dial->failing);
    ev_clear_pending(loop, &dial->failing);
    ev_io_stop(loop, &dial->connecting);
    channel_close(&dial->channel);
    stream_close(&dial->stream);
}

static void lose(struct dial *dial, const struct err *err)
{
    struct dialler *dialler = dial->dialler;
    struct err told = *err;
    uint64_t last_ns = dial->resolved.twofold ? PAUSE_TWOFOLD_NS : PAUSE_LAST_NS;
    hang_up(dial);
    dialler_forget(dialler, dial->node);
    dial->keeps = dial->resolved.twofold && dial->resolved.count > 0 && (dial->state == DIAL_OPEN || dial->answered);
    dial->state = DIAL_CLOSED;
    dial->failures++;
    dial->rest_until_ns = clock_mono_ns() + dial->pause_ns;
    dial->pause_ns = 2 * dial->pause_ns < last_ns ? 2 * dial->pause_ns : last_ns;
    dialler->calls.lost(dialler->calls.arg, dial->node, &told);
}

/** Have `failing` report err, outside of whatever found it. */
static void fail_later(struct dial *dial)
{
    ev_feed_event(dial->dialler->loop, &dial->failing, EV_CUSTOM);
}

static void connect_next(struct dial *dial);

/** The present address is of no use, or the connection is lost; err says why. */
static void give_up(struct dial *dial)
{
    if (dial->state == DIAL_OPEN || dial->next_address >= dial->resolved.count) {
        lose(dial, &dial->err);
        return;
    }
    hang_up(dial);
    connect_next(dial);
}

static void failing_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events)
{
    struct dial *dial = watcher->data;
    if (!(events & EV_CUSTOM))
        err_set(&dial->err, MCOMP_UNAVAILABLE, "it does not answer%s", dial->connect_ns ? ", although it accepts connections" : "");
    give_up(dial);
}

/* ---- the stream's calls ---- */

static void frame_cb(void *arg, const uint8_t *body, size_t bytes)
{
    struct dial *dial = arg;
    if (!ev_is_pending(&dial->failing)) /* else it is given up already */
        dial->dialler->calls.frame(dial->dialler->calls.arg, dial->node, body, bytes);
}

static void ended_cb(void *arg, const struct err *err)
{
    struct dial *dial = arg;
    if (!ev_is_pending(&dial->failing)) /* else there is a better reason */
        dial->err = *err;
    give_up(dial);
}

static const struct stream_calls stream_calls = {.frame = frame_cb, .ended = ended_cb};

/* ---- connecting ---- */

static double patience_s(const struct dial *dial)
{
    if (dial->dialler->address_timeout_s > 0)
        return dial->dialler->address_timeout_s;
    double seconds = PROCESS_S * (1 + dial->failures / 4.);
    return dial->resolved.twofold && seconds < ADDRESS_S ? seconds : ADDRESS_S;
}

static void connect_next(struct dial *dial)
{
    struct resolved *resolved = &dial->resolved;
    struct ev_loop *loop = dial->dialler->loop;
    dial->state = DIAL_CONNECTING;
    while (dial->next_address < resolved->count) {
        size_t i = (dial->first_address + dial->next_address++) % resolved->count;
        dial->started_ns = clock_mono_ns();
        dial->connect_ns = 0;
        if (connector_start(&dial->channel, &resolved->address[i], resolved->bytes[i], &dial->err) != MCOMP_OK)
            continue;
        ev_io_set(&dial->connecting, dial->channel.fd, EV_WRITE);
        ev_io_start(loop, &dial->connecting);
        ev_now_update(loop);
        ev_timer_set(&dial->failing, patience_s(dial), 0.);
        ev_timer_start(loop, &dial->failing);
        return;
    }
    fail_later(dial);
}

static void greet(struct dial *dial)
{
    struct dialler *dialler = dial->dialler;
    struct outgoing *greeting = dialler->calls.greet(dialler->calls.arg, dial->node);
    int fd = dial->channel.fd;
    if (!greeting || !stream_open(&dial->stream, &stream_calls, dial, dialler->loop, &dial->channel, dialler->frame_limit)) {
        free(greeting);
        err_set(&dial->err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a connection");
        fail_later(dial);
        return;
    }
    (void)keep_alive(fd, SILENT_S);
    dial->channel = channel_plain(-1);
    dial->state = DIAL_GREETING;
    stream_send(&dial->stream, greeting);
}

static void connecting_cb(struct ev_loop *loop, ev_io *watcher, int events UNUSED)
{
    struct dial *dial = watcher->data;
    ev_io_stop(loop, watcher);
    if (!dial->connect_ns)
        dial->connect_ns = clock_mono_ns() - dial->started_ns + 1;
    enum channel_step step = connector_step(&dial->channel, context_own(), dial->node, &dial->err);
    if (step == CHANNEL_READY) {
        greet(dial);
    } else if (step == CHANNEL_FAILED) {
        give_up(dial);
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
        struct dial *dial = &dialler->dial[node];
        if (dial->state != DIAL_LOOKING_UP)
            continue;
        if (resolved.code == MCOMP_OK || !resolved.twofold || dial->resolved.count == 0) { /* else what was known may still be right */
            dial->resolved = resolved;
            dial->first_address = 0;
        }
        if (dial->resolved.code == MCOMP_OK) {
            connect_next(dial);
            continue;
        }
        dial->resolved.count = 0;
        dial->err = resolved.err;
        fail_later(dial);
    }
}

void dialler_send(struct dialler *dialler, uint32_t node, struct outgoing *out)
{
    struct dial *dial = &dialler->dial[node];
    if (dial->state == DIAL_OPEN) {
        stream_send(&dial->stream, out);
        return;
    }
    out->next = NULL;
    *(dial->held_last ? &dial->held_last->next : &dial->held) = out;
    dial->held_last = out;
    dialler_connect(dialler, node);
}

void dialler_connect(struct dialler *dialler, uint32_t node)
{
    struct dial *dial = &dialler->dial[node];
    if (dial->state != DIAL_CLOSED)
        return;
    dial->next_address = 0;
    dial->answered = false;
    if (dial->keeps) {
        connect_next(dial);
        return;
    }
    dial->state = DIAL_LOOKING_UP;
    lookup_ask(dialler->lookup, node);
}

/* ---- what the node's answers lead to ---- */

void dialler_accept(struct dialler *dialler, uint32_t node)
{
    struct dial *dial = &dialler->dial[node];
    MC_ASSERT(dial->state == DIAL_GREETING);
    ev_timer_stop(dialler->loop, &dial->failing);
    dial->state = DIAL_OPEN;
    dial->pause_ns = PAUSE_FIRST_NS;
    dial->failures = 0;
    dial->told = 0;
    dial->first_address = (dial->first_address + dial->next_address - 1) % dial->resolved.count;
    dial->next_address = dial->resolved.count;
    for (struct outgoing *out = dial->held, *next; out; out = next) {
        next = out->next;
        stream_send(&dial->stream, out);
    }
    dial->held = dial->held_last = NULL;
}

void dialler_refuse(struct dialler *dialler, uint32_t node, const struct err *err)
{
    struct dial *dial = &dialler->dial[node];
    dial->answered |= dial->state == DIAL_GREETING && err->code == MCOMP_UNAVAILABLE;
    dial->err = *err;
    fail_later(dial);
}

void dialler_drop(struct dialler *dialler, uint32_t node, const struct err *err)
{
    if (dialler->dial[node].state != DIAL_CLOSED)
        lose(&dialler->dial[node], err);
}

bool dialler_is_news(struct dialler *dialler, uint32_t node, const struct err *err)
{
    uint32_t told = dialler->dial[node].told;
    dialler->dial[node].told |= UINT32_C(1) << err->code;
    return dialler->dial[node].told != told;
}

/* ---- about all ---- */

bool dialler_rests(const struct dialler *dialler, uint32_t node, uint64_t now_ns)
{
    const struct dial *dial = &dialler->dial[node];
    return dial->state == DIAL_CLOSED && now_ns < dial->rest_until_ns;
}

bool dialler_is_drained(const struct dialler *dialler)
{
    for (uint32_t i = 0; i < dialler->config->nodes; i++)
        if (dialler->dial[i].state == DIAL_OPEN && dialler->dial[i].stream.unsent)
            return false;
    return true;
}

void dialler_trim(struct dialler *dialler)
{
    for (uint32_t i = 0; i < dialler->config->nodes; i++)
        stream_trim(&dialler->dial[i].stream);
}

/* ---- life ---- */

enum mcomp_status dialler_open(struct dialler *dialler, const struct config *config, enum lookup_of of, struct ev_loop *loop, size_t frame_limit,
                               const struct dialler_calls *calls, struct err *err)
{
    *dialler = (struct dialler){.config = config, .loop = loop, .calls = *calls, .frame_limit = frame_limit};
    dialler->dial = calloc(config->nodes, sizeof *dialler->dial);
    if (!dialler->dial)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for connections to %u nodes", config->nodes);
    for (uint32_t i = 0; i < config->nodes; i++) {
        struct dial *dial = &dialler->dial[i];
        dial->dialler = dialler;
        dial->node = i;
        dial->channel.fd = dial->stream.channel.fd = -1;
        dial->pause_ns = PAUSE_FIRST_NS;
        ev_init(&dial->connecting, connecting_cb);
        ev_init(&dial->failing, failing_cb);
        dial->connecting.data = dial->failing.data = dial;
    }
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
    for (uint32_t i = 0; i < dialler->config->nodes; i++) {
        hang_up(&dialler->dial[i]);
        dialler_forget(dialler, i);
    }
    lookup_stop(dialler->lookup);
    free(dialler->dial);
    dialler->dial = NULL;
}
