/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/relay.h"

#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

#define WAY_BYTES 16384u
#define FAREWELL_S 2. /* for the other side to close, once all has been said */

/** What goes in one direction: [at, end) was received and is not sent yet. */
struct way {
    uint8_t bytes[WAY_BYTES];
    size_t at, end;
    bool over; /* the source has closed … */
    bool told; /* … and the sink knows */
};

struct relay {
    struct relay *next, *prev;
    struct relays *relays;     /* borrowed */
    struct ev_loop *loop;      /* borrowed */
    struct channel far, near;  /* owned; near is our end of the pair */
    struct way in, out;        /* from far to near, and back */
    ev_io far_io, near_io;
    ev_timer farewell;
};

static void close_relay(struct relay *relay)
{
    ev_io_stop(relay->loop, &relay->far_io);
    ev_io_stop(relay->loop, &relay->near_io);
    ev_timer_stop(relay->loop, &relay->farewell);
    channel_close(&relay->far);
    channel_close(&relay->near);
    *(relay->prev ? &relay->prev->next : &relay->relays->first) = relay->next;
    if (relay->next)
        relay->next->prev = relay->prev;
    free(relay);
}

/** Move what there is. false: one of the two is broken. */
static bool carry(struct way *way, struct channel *from, struct channel *to)
{
    ssize_t n;
    if (way->at == way->end && !way->over) {
        n = channel_recv(from, way->bytes, sizeof way->bytes);
        if (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK)
            return false;
        way->at = 0;
        way->end = n > 0 ? (size_t)n : 0;
        way->over = n == 0;
    }
    if (way->at < way->end) {
        const struct iovec part = {way->bytes + way->at, way->end - way->at};
        n = channel_send(to, &part, 1);
        if (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK)
            return false;
        way->at += n > 0 ? (size_t)n : 0;
    }
    if (way->at == way->end && way->over && !way->told) {
        way->told = true;
        return channel_finish(to) == 0;
    }
    return true;
}

static void watch(struct relay *relay, ev_io *watcher, int fd, const struct way *from, const struct way *to)
{
    int events = (from->at == from->end && !from->over ? EV_READ : 0) | (to->at < to->end ? EV_WRITE : 0);
    ev_io_stop(relay->loop, watcher);
    ev_io_set(watcher, fd, events);
    if (events)
        ev_io_start(relay->loop, watcher);
}

static void relay_cb(struct ev_loop *loop, ev_io *watcher, int events UNUSED)
{
    struct relay *relay = watcher->data;
    if (!carry(&relay->in, &relay->far, &relay->near) || !carry(&relay->out, &relay->near, &relay->far) || (relay->in.told && relay->out.told)) {
        close_relay(relay);
        return;
    }
    watch(relay, &relay->far_io, relay->far.fd, &relay->in, &relay->out);
    watch(relay, &relay->near_io, relay->near.fd, &relay->out, &relay->in);
    if (channel_has_more(&relay->far) && relay->in.at == relay->in.end)
        ev_feed_event(loop, &relay->far_io, EV_READ);
    if (relay->out.told && !ev_is_active(&relay->farewell))
        ev_timer_start(loop, &relay->farewell);
}

static void farewell_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    close_relay(watcher->data);
}

enum mcomp_status relay_open(struct relays *relays, struct channel *channel, struct ev_loop *loop, int *fd, struct err *err)
{
    int pair[2];
    struct relay *relay = calloc(1, sizeof *relay);
    if (!relay)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a connection");
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, pair) < 0) {
        free(relay);
        return err_sys(err, errno, "cannot make a pair of sockets");
    }
    relay->relays = relays;
    relay->loop = loop;
    relay->far = *channel;
    relay->near = channel_plain(pair[0]);
    relay->next = relays->first;
    if (relay->next)
        relay->next->prev = relay;
    relays->first = relay;
    ev_io_init(&relay->far_io, relay_cb, relay->far.fd, EV_READ);
    ev_io_init(&relay->near_io, relay_cb, relay->near.fd, EV_READ);
    ev_timer_init(&relay->farewell, farewell_cb, FAREWELL_S, 0.);
    relay->far_io.data = relay->near_io.data = relay->farewell.data = relay;
    ev_io_start(loop, &relay->far_io);
    ev_io_start(loop, &relay->near_io);
    ev_feed_event(loop, &relay->far_io, EV_READ);
    *fd = pair[1];
    return MCOMP_OK;
}

void relays_close(struct relays *relays)
{
    for (struct relay *relay = relays->first, *next; relay; relay = next) {
        next = relay->next;
        close_relay(relay);
    }
}
