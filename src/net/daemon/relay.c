/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/relay.h"

#include <stdint.h>
#include <stdlib.h>
#include <unistd.h>

#include "base/minmax.h"

#define BUFFER_BYTES 16384u
#define LINGER_S 2. /* how long to wait for the peer to close after we have sent everything */

/** One direction of a relay. Bytes [at, end) have been received but not yet forwarded. */
struct relay_direction {
    uint8_t bytes[BUFFER_BYTES];
    size_t at, end;
    bool eof;      /* the source has reached EOF */
    bool eof_sent; /* the EOF has been forwarded to the destination */
};

struct relay {
    struct relay *next, *prev;
    struct relays *relays;          /* borrowed */
    struct ev_loop *loop;           /* borrowed */
    struct channel remote, local;   /* owned; `local` is our end of the socket pair */
    struct relay_direction in, out; /* `in` flows from remote to local, `out` from local to remote */
    ev_io remote_io, local_io;
    ev_timer linger;
};

static void close_relay(struct relay *relay)
{
    ev_io_stop(relay->loop, &relay->remote_io);
    ev_io_stop(relay->loop, &relay->local_io);
    ev_timer_stop(relay->loop, &relay->linger);
    channel_close(&relay->remote);
    channel_close(&relay->local);
    *(relay->prev ? &relay->prev->next : &relay->relays->first) = relay->next;
    if (relay->next)
        relay->next->prev = relay->prev;
    free(relay);
}

/** Forwards available data in one direction. Returns false if either channel has failed. */
static bool forward_data(struct relay_direction *direction, struct channel *from, struct channel *to)
{
    ssize_t n;
    if (direction->at == direction->end && !direction->eof) {
        n = channel_recv(from, direction->bytes, sizeof direction->bytes);
        if (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK)
            return false;
        direction->at = 0;
        direction->end = (size_t)MAX(n, 0);
        direction->eof = n == 0;
    }
    if (direction->at < direction->end) {
        const struct iovec part = {direction->bytes + direction->at, direction->end - direction->at};
        n = channel_send(to, &part, 1);
        if (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK)
            return false;
        direction->at += (size_t)MAX(n, 0);
    }
    if (direction->at == direction->end && direction->eof && !direction->eof_sent) {
        direction->eof_sent = true;
        return channel_shutdown(to) == 0;
    }
    return true;
}

static void update_watcher(struct relay *relay, ev_io *watcher, int fd, const struct relay_direction *from,
                           const struct relay_direction *to)
{
    int events = (from->at == from->end && !from->eof ? EV_READ : 0) | (to->at < to->end ? EV_WRITE : 0);
    ev_io_stop(relay->loop, watcher);
    ev_io_set(watcher, fd, events);
    if (events)
        ev_io_start(relay->loop, watcher);
}

static void relay_cb(struct ev_loop *loop, ev_io *watcher, int events UNUSED)
{
    struct relay *relay = watcher->data;
    if (!forward_data(&relay->in, &relay->remote, &relay->local) ||
        !forward_data(&relay->out, &relay->local, &relay->remote) || (relay->in.eof_sent && relay->out.eof_sent)) {
        close_relay(relay);
        return;
    }
    update_watcher(relay, &relay->remote_io, relay->remote.fd, &relay->in, &relay->out);
    update_watcher(relay, &relay->local_io, relay->local.fd, &relay->out, &relay->in);
    if (channel_has_buffered_input(&relay->remote) && relay->in.at == relay->in.end)
        ev_feed_event(loop, &relay->remote_io, EV_READ);
    if (relay->out.eof_sent && !ev_is_active(&relay->linger))
        ev_timer_start(loop, &relay->linger);
}

static void linger_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    close_relay(watcher->data);
}

enum mcomp_status relay_open(struct relays *relays, struct channel *channel, struct ev_loop *loop, int *fd,
                             struct err *err)
{
    int pair[2];
    struct relay *relay = calloc(1, sizeof *relay);
    if (!relay)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a connection");
    if (socketpair(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0, pair) < 0) {
        free(relay);
        return err_sys(err, errno, "cannot create a socket pair");
    }
    relay->relays = relays;
    relay->loop = loop;
    relay->remote = *channel;
    relay->local = channel_plain(pair[0]);
    relay->next = relays->first;
    if (relay->next)
        relay->next->prev = relay;
    relays->first = relay;
    ev_io_init(&relay->remote_io, relay_cb, relay->remote.fd, EV_READ);
    ev_io_init(&relay->local_io, relay_cb, relay->local.fd, EV_READ);
    ev_timer_init(&relay->linger, linger_cb, LINGER_S, 0.);
    relay->remote_io.data = relay->local_io.data = relay->linger.data = relay;
    ev_io_start(loop, &relay->remote_io);
    ev_io_start(loop, &relay->local_io);
    ev_feed_event(loop, &relay->remote_io, EV_READ);
    *fd = pair[1];
    return MCOMP_OK;
}

void relays_close(struct relays *relays, bool (*may_stay)(struct channel *channel))
{
    for (struct relay *relay = relays->first, *next; relay; relay = next) {
        next = relay->next;
        if (!may_stay || !may_stay(&relay->remote))
            close_relay(relay);
    }
}
