/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/tls_accept.h"

#include <inttypes.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/log_limit.h"
#include "base/priority.h"
#include "base/time_units.h"

#define HANDSHAKE_TIMEOUT_NS UINT64_C(10000000000) /* time limit for a handshake */
#define LINGER_NS UINT64_C(2000000000)             /* time that a rejected peer gets to read the error */
#define TICK_S 1.0
#define FLOOD_PER_S 100.0 /* more new connections than this are a flood; fewer cost only a few percent of a CPU */

/** A newly accepted socket. The peer address is fetched immediately, because it is unavailable once the peer has reset
 *  the connection. */
struct accepted_socket {
    int fd;
    socklen_t bytes; /* length of `from`, or 0 if the address is unknown */
    struct sockaddr_storage from;
};

/** Counts the handshakes from one source: an IPv4 address, or an IPv6 /64 network, since one host controls all of
 *  that. */
struct source_count {
    struct in6_addr from;
    uint32_t count; /* 0 marks a free slot */
};

/** A connection whose handshake is in progress. Used only by the acceptor thread. */
struct handshake {
    struct handshake *next, *prev;
    struct tls_accept *acceptor;
    struct source_count *source; /* points into acceptor->sources */
    struct channel channel;
    struct accepted_socket peer;
    ev_io io;
    uint64_t deadline_ns; /* deadline at which the connection is closed */
    bool is_queued;       /* the peer has sent its first TLS message, which waits for start_next_cb() */
    bool has_priority;    /* the peer claims to be another process of the grid */
    bool lingering; /* the peer was rejected or answered; further input is discarded, so that it can read our reply */
};

struct handshake_list {
    struct handshake *first, *last; /* ordered oldest first */
    uint32_t count;
};

struct tls_accept {
    struct tls_context *context; /* borrowed */
    struct tls_accept_callbacks callbacks;
    struct ev_loop *main_loop; /* borrowed */
    struct ev_loop *loop;      /* owned; the acceptor thread's loop */
    pthread_t thread;
    ev_async wake;       /* wakes the acceptor thread */
    ev_async completion; /* wakes the main loop */
    ev_timer tick;       /* runs while there are handshakes, or a flood */
    ev_idle start_next;  /* runs once per loop iteration while handshakes are queued */

    pthread_mutex_t lock;                                    /* guards the fields from `incoming` to `stop` */
    struct accepted_socket incoming[TLS_ACCEPT_PENDING_MAX]; /* ring buffer of new sockets, which it owns */
    uint32_t first, count;
    struct handshake_list completed; /* authenticated, waiting for the main loop */
    bool stop;

    /* handshakes in progress; this and the fields below belong to the acceptor thread */
    struct handshake_list handshakes;
    /* one extra, since a new connection is counted before one is evicted */
    struct source_count sources[TLS_ACCEPT_PENDING_MAX + 1];
    uint64_t ticked_ns; /* time of the last tick */
    uint32_t arrivals;  /* new connections since the last tick */
    bool is_flooded;    /* the loop runs at low priority */
    bool has_skipped;   /* the last handshake was started ahead of older ones */
    struct log_limit log_limit;
};

/* ---- lists ---- */

static void list_append(struct handshake_list *handshakes, struct handshake *handshake)
{
    handshake->next = NULL;
    handshake->prev = handshakes->last;
    *(handshakes->last ? &handshakes->last->next : &handshakes->first) = handshake;
    handshakes->last = handshake;
    handshakes->count++;
}

static void list_remove(struct handshake_list *handshakes, struct handshake *handshake)
{
    *(handshake->prev ? &handshake->prev->next : &handshakes->first) = handshake->next;
    *(handshake->next ? &handshake->next->prev : &handshakes->last) = handshake->prev;
    handshakes->count--;
}

static void list_close_all(struct handshake_list *handshakes)
{
    for (struct handshake *handshake = handshakes->first, *next; handshake; handshake = next) {
        next = handshake->next;
        channel_close(&handshake->channel);
        free(handshake);
    }
    *handshakes = (struct handshake_list){0};
}

/* ---- counting by source address ---- */

static struct in6_addr source_address(const struct accepted_socket *peer)
{
    struct in6_addr from = {0};
    if (peer->from.ss_family == AF_INET) { /* convert to an IPv4-mapped IPv6 address */
        from.s6_addr[10] = from.s6_addr[11] = 0xff;
        memcpy(from.s6_addr + 12, &((const struct sockaddr_in *)&peer->from)->sin_addr, 4);
    } else if (peer->from.ss_family == AF_INET6) {
        from = ((const struct sockaddr_in6 *)&peer->from)->sin6_addr;
        if (!IN6_IS_ADDR_V4MAPPED(&from))
            memset(from.s6_addr + 8, 0, 8);
    }
    return from;
}

static struct source_count *count_source(struct tls_accept *acceptor, const struct accepted_socket *peer)
{
    struct in6_addr from = source_address(peer);
    struct source_count *found = NULL;
    for (struct source_count *source = acceptor->sources; source < acceptor->sources + TLS_ACCEPT_PENDING_MAX + 1;
         source++) {
        if (source->count > 0 && memcmp(&source->from, &from, sizeof from) == 0) {
            found = source;
            break;
        }
        if (source->count == 0 && !found)
            found = source;
    }
    MC_ASSERT(found);
    found->from = from;
    found->count++;
    return found;
}

/** Picks the handshake to evict: the oldest from the busiest source. A flood from one address therefore cannot displace
 *  others. */
static struct handshake *pick_eviction_victim(const struct tls_accept *acceptor)
{
    struct handshake *found = acceptor->handshakes.first;
    for (struct handshake *handshake = found; handshake; handshake = handshake->next)
        if (handshake->source->count > found->source->count)
            found = handshake;
    return found;
}

/* ---- handshakes ---- */

static void log_rejection(struct tls_accept *acceptor, const struct handshake *handshake, const struct err *reason)
{
    const struct accepted_socket *peer = &handshake->peer;
    char host[64] = "?", port[16] = "?", keys[128];
    if (!log_limit_allow(&acceptor->log_limit, "door"))
        return;
    if (peer->bytes > 0)
        (void)getnameinfo((const struct sockaddr *)&peer->from, peer->bytes, host, sizeof host, port, sizeof port,
                          NI_NUMERICHOST | NI_NUMERICSERV);
    snprintf(keys, sizeof keys, "client=%s:%s", host, port);
    log_err(LOG_WARN, "door", "refuse", keys, reason);
}

static void unregister_handshake(struct handshake *handshake)
{
    ev_io_stop(handshake->acceptor->loop, &handshake->io);
    list_remove(&handshake->acceptor->handshakes, handshake);
    handshake->source->count--;
}

static void close_handshake(struct handshake *handshake)
{
    unregister_handshake(handshake);
    channel_close(&handshake->channel);
    free(handshake);
}

static void hand_to_main_loop(struct handshake *handshake)
{
    struct tls_accept *acceptor = handshake->acceptor;
    unregister_handshake(handshake);
    pthread_mutex_lock(&acceptor->lock);
    list_append(&acceptor->completed, handshake);
    pthread_mutex_unlock(&acceptor->lock);
    ev_async_send(acceptor->main_loop, &acceptor->completion);
}

static void watch_events(struct handshake *handshake, int events)
{
    if (handshake->io.events & events)
        return;
    ev_io_stop(handshake->acceptor->loop, &handshake->io);
    ev_io_set(&handshake->io, handshake->channel.fd, events);
    ev_io_start(handshake->acceptor->loop, &handshake->io);
}

/** Half-closes the connection after our last message, and waits briefly for the peer to close. */
static void start_lingering(struct handshake *handshake)
{
    (void)channel_shutdown(&handshake->channel); /* a failure is ignored, because the next receive fails too */
    handshake->lingering = true;
    handshake->deadline_ns = clock_mono_ns() + LINGER_NS;
    watch_events(handshake, EV_READ);
}

static void reject_peer(struct handshake *handshake, const struct err *reason)
{
    struct tls_accept *acceptor = handshake->acceptor;
    log_rejection(acceptor, handshake, reason);
    acceptor->callbacks.refuse(acceptor->callbacks.arg, &handshake->channel, reason->code, reason->text);
    if (handshake->channel.fd < 0)
        close_handshake(handshake);
    else
        start_lingering(handshake);
}

static void discard_input(struct handshake *handshake)
{
    char unread[4096];
    ssize_t n = recv(handshake->channel.fd, unread, sizeof unread, MSG_DONTWAIT);
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR))
        close_handshake(handshake);
}

/** Returns true if the peer has hung up, in which case a handshake would only delay others. */
static bool has_peer_closed(const struct handshake *handshake)
{
    struct pollfd probe = {.fd = handshake->channel.fd, .events = POLLRDHUP};
    return poll(&probe, 1, 0) > 0;
}

/** Peeks at the first byte, and returns true if the peer speaks TLS. Returns false if no data has arrived, or if the
 * peer was answered, rejected or closed. */
static bool detect_tls(struct handshake *handshake)
{
    struct err reason;
    uint8_t first;
    ssize_t n = recv(handshake->channel.fd, &first, 1, MSG_PEEK | MSG_DONTWAIT);
    if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR))
        return false;
    if (n <= 0) { /* closed without sending anything, e.g. a port probe */
        close_handshake(handshake);
        return false;
    }
    if (first != CHANNEL_TLS_BYTE &&
        handshake->acceptor->callbacks.serve_plaintext(handshake->acceptor->callbacks.arg, &handshake->channel)) {
        start_lingering(handshake);
        return false;
    }
    if (first != CHANNEL_TLS_BYTE && channel_is_http2(&handshake->channel)) {
        err_set(
            &reason, MCOMP_UNAUTHENTICATED,
            "this grid accepts only connections with TLS. Give the gRPC client the grid's ca.crt, and a certificate and "
            "key from 'mcomp cert user NAME'");
        reject_peer(handshake, &reason);
        return false;
    }
    if (first != CHANNEL_TLS_BYTE) {
        err_set(
            &reason, MCOMP_UNAUTHENTICATED,
            "this grid accepts only connections with TLS. Copy the section security of the servers' mcomp.cfg to the "
            "client's, or add ca= to its connection string, and make a certificate with 'mcomp cert user NAME'");
        reject_peer(handshake, &reason);
        return false;
    }
    return true;
}

/** Creates the TLS session. Returns false if the connection was closed instead. */
static bool start_tls(struct handshake *handshake)
{
    struct err reason;
    if (has_peer_closed(handshake)) {
        close_handshake(handshake);
        return false;
    }
    if (channel_accept(&handshake->channel, handshake->acceptor->context)) {
        if (handshake->acceptor->callbacks.http2)
            channel_offer_http2(&handshake->channel);
        return true;
    }
    err_set(&reason, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a handshake");
    log_rejection(handshake->acceptor, handshake, &reason);
    close_handshake(handshake);
    return false;
}

static void queue_handshake(struct handshake *handshake)
{
    handshake->is_queued = true;
    handshake->has_priority = channel_requests_priority(&handshake->channel);
    ev_io_stop(handshake->acceptor->loop, &handshake->io);
    ev_idle_start(handshake->acceptor->loop, &handshake->acceptor->start_next);
}

/** Advances the handshake when its socket is ready. May free it. */
static void advance_handshake(struct handshake *handshake)
{
    struct err reason;
    if (handshake->lingering) {
        discard_input(handshake);
        return;
    }
    if (!handshake->channel.tls) {
        if (detect_tls(handshake))
            queue_handshake(handshake);
        return;
    }
    switch (channel_handshake(&handshake->channel, &reason)) {
    case CHANNEL_READY:
        if (handshake->acceptor->callbacks.admit(handshake->acceptor->callbacks.arg, channel_peer(&handshake->channel),
                                                 &reason))
            hand_to_main_loop(handshake);
        else
            reject_peer(handshake, &reason);
        break;
    case CHANNEL_WANTS_READ:
        watch_events(handshake, EV_READ);
        break;
    case CHANNEL_WANTS_WRITE:
        watch_events(handshake, EV_WRITE);
        break;
    case CHANNEL_REFUSED:
        reject_peer(handshake, &reason);
        break;
    case CHANNEL_FAILED:
        log_rejection(handshake->acceptor, handshake, &reason);
        close_handshake(handshake);
        break;
    }
}

/** Returns the queued handshake to start next, or NULL. The grid's own processes go first, since a new primary cannot
 *  respond until it has reached its backup. Anyone can claim that priority, so every second start is the oldest. */
static struct handshake *pick_next(struct tls_accept *acceptor)
{
    struct handshake *oldest = acceptor->handshakes.first;
    while (oldest && !oldest->is_queued)
        oldest = oldest->next;
    struct handshake *urgent = acceptor->has_skipped ? NULL : oldest;
    while (urgent && !(urgent->is_queued && urgent->has_priority))
        urgent = urgent->next;
    acceptor->has_skipped = urgent && urgent != oldest;
    return urgent ? urgent : oldest;
}

/** Starts a queued handshake. Only one starts per loop iteration, so that those in progress finish first.
 *  Otherwise their last step would wait for the whole backlog, and their clients would give up on work already done. */
static void start_next_cb(struct ev_loop *loop, ev_idle *watcher, int events UNUSED)
{
    struct handshake *handshake = pick_next(watcher->data);
    if (!handshake) {
        ev_idle_stop(loop, watcher);
        return;
    }
    handshake->is_queued = false;
    ev_io_start(loop, &handshake->io);
    if (start_tls(handshake))
        advance_handshake(handshake);
}

static void drain_incoming(struct tls_accept *acceptor);

static void handshake_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    struct handshake *handshake = watcher->data;
    struct tls_accept *acceptor = handshake->acceptor;
    advance_handshake(handshake);
    /* accept new sockets now, or their ring buffer could fill up during a long series of handshakes */
    drain_incoming(acceptor);
}

static void start_tick_timer(struct tls_accept *acceptor)
{
    acceptor->ticked_ns = clock_mono_ns();
    ev_timer_again(acceptor->loop, &acceptor->tick);
}

static void start_handshake(struct tls_accept *acceptor, const struct accepted_socket *peer)
{
    int on = 1, fd = peer->fd;
    struct handshake *handshake = calloc(1, sizeof *handshake);
    if (!handshake) {
        close(fd);
        return;
    }
    acceptor->arrivals++;
    handshake->source = count_source(acceptor, peer);
    if (acceptor->handshakes.count >= TLS_ACCEPT_PENDING_MAX)
        close_handshake(pick_eviction_victim(acceptor));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    handshake->acceptor = acceptor;
    handshake->peer = *peer;
    handshake->channel = channel_plain(fd);
    handshake->deadline_ns = clock_mono_ns() + HANDSHAKE_TIMEOUT_NS;
    list_append(&acceptor->handshakes, handshake);
    ev_io_init(&handshake->io, handshake_cb, fd, EV_READ);
    handshake->io.data = handshake;
    ev_io_start(acceptor->loop, &handshake->io);
    if (!ev_is_active(&acceptor->tick))
        start_tick_timer(acceptor);
}

/* ---- the thread ---- */

/** Leaves the loop when a flood begins or ends, so that it continues at the other priority. */
static void detect_flood(struct tls_accept *acceptor, uint64_t passed_ns)
{
    bool is_flooded = !acceptor->callbacks.urgent && acceptor->arrivals > FLOOD_PER_S * (double)passed_ns / 1e9;
    if (is_flooded != acceptor->is_flooded)
        ev_break(acceptor->loop, EVBREAK_ALL);
    acceptor->is_flooded = is_flooded;
    acceptor->arrivals = 0;
}

static void tick_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct tls_accept *acceptor = watcher->data;
    struct err reason;
    uint64_t now_ns = clock_mono_ns();
    bool has_more_to_log = log_limit_tick(&acceptor->log_limit, "door");
    uint64_t passed_ns = now_ns - acceptor->ticked_ns, tick_ns = (uint64_t)(TICK_S * 1e9),
             late_ns = passed_ns > tick_ns ? passed_ns - tick_ns : 0;
    acceptor->ticked_ns = now_ns;
    detect_flood(acceptor, tick_ns + late_ns); /* after a late tick, the next can follow at once */
    for (struct handshake *handshake = acceptor->handshakes.first, *next; handshake; handshake = next) {
        next = handshake->next;
        handshake->deadline_ns += late_ns; /* do not count the time in which this thread got no CPU */
        if (handshake->is_queued)          /* time in the queue is not the peer's delay */
            handshake->deadline_ns += tick_ns;
        if (now_ns < handshake->deadline_ns)
            continue;
        if (!handshake->lingering) {
            err_set(&reason, MCOMP_DEADLINE_EXCEEDED,
                    "connected, but did not finish the TLS handshake within %" PRIu64 " s",
                    HANDSHAKE_TIMEOUT_NS / NS_PER_S);
            log_rejection(acceptor, handshake, &reason);
        }
        close_handshake(handshake);
    }
    if (acceptor->handshakes.count == 0 && !has_more_to_log && !acceptor->is_flooded)
        ev_timer_stop(loop, watcher);
}

static void drain_incoming(struct tls_accept *acceptor)
{
    for (;;) {
        pthread_mutex_lock(&acceptor->lock);
        struct accepted_socket peer;
        bool any = acceptor->count > 0;
        if (any) {
            peer = acceptor->incoming[acceptor->first];
            acceptor->first = (acceptor->first + 1) % TLS_ACCEPT_PENDING_MAX;
            acceptor->count--;
        }
        pthread_mutex_unlock(&acceptor->lock);
        if (!any)
            return;
        start_handshake(acceptor, &peer);
    }
}

static bool is_stopping(struct tls_accept *acceptor)
{
    pthread_mutex_lock(&acceptor->lock);
    bool stop = acceptor->stop;
    pthread_mutex_unlock(&acceptor->lock);
    return stop;
}

static void wake_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct tls_accept *acceptor = watcher->data;
    if (is_stopping(acceptor))
        ev_break(loop, EVBREAK_ALL);
    drain_incoming(acceptor);
}

static void *flood_main(void *arg)
{
    struct tls_accept *acceptor = arg;
    priority_low();
    ev_run(acceptor->loop, 0);
    return NULL;
}

/** An unprivileged thread cannot raise its priority again, so a second thread takes over the loop for the length of a
 *  flood. */
static void *tls_accept_main(void *arg)
{
    struct tls_accept *acceptor = arg;
    (void)pthread_setname_np(pthread_self(), "door");
    while (!is_stopping(acceptor)) {
        pthread_t thread;
        if (acceptor->is_flooded && pthread_create(&thread, NULL, flood_main, acceptor) == 0)
            pthread_join(thread, NULL);
        else
            ev_run(acceptor->loop, 0);
    }
    return NULL;
}

/* ---- main loop side ---- */

static void completion_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct tls_accept *acceptor = watcher->data;
    pthread_mutex_lock(&acceptor->lock);
    struct handshake_list completed = acceptor->completed;
    acceptor->completed = (struct handshake_list){0};
    pthread_mutex_unlock(&acceptor->lock);
    for (struct handshake *handshake = completed.first, *next; handshake; handshake = next) {
        next = handshake->next;
        acceptor->callbacks.on_authenticated(acceptor->callbacks.arg, handshake->channel);
        free(handshake);
    }
}

void tls_accept_submit(struct tls_accept *acceptor, int fd)
{
    int oldest = -1;
    struct accepted_socket peer = {.fd = fd, .bytes = sizeof peer.from};
    if (getpeername(fd, (struct sockaddr *)&peer.from, &peer.bytes) != 0)
        peer.bytes = 0;
    pthread_mutex_lock(&acceptor->lock);
    if (acceptor->count == TLS_ACCEPT_PENDING_MAX) {
        oldest = acceptor->incoming[acceptor->first].fd;
        acceptor->first = (acceptor->first + 1) % TLS_ACCEPT_PENDING_MAX;
        acceptor->count--;
    }
    acceptor->incoming[(acceptor->first + acceptor->count++) % TLS_ACCEPT_PENDING_MAX] = peer;
    pthread_mutex_unlock(&acceptor->lock);
    if (oldest >= 0)
        close(oldest);
    ev_async_send(acceptor->loop, &acceptor->wake);
}

/* ---- setup and teardown ---- */

static void free_acceptor(struct tls_accept *acceptor)
{
    list_close_all(&acceptor->handshakes);
    list_close_all(&acceptor->completed);
    for (; acceptor->count > 0; acceptor->count--)
        close(acceptor->incoming[(acceptor->first + acceptor->count - 1) % TLS_ACCEPT_PENDING_MAX].fd);
    if (acceptor->loop)
        ev_loop_destroy(acceptor->loop);
    pthread_mutex_destroy(&acceptor->lock);
    free(acceptor);
}

enum mcomp_status tls_accept_open(struct tls_accept **out, struct tls_context *context,
                                  const struct tls_accept_callbacks *callbacks, struct ev_loop *loop, struct err *err)
{
    struct tls_accept *acceptor = calloc(1, sizeof *acceptor);
    if (!acceptor)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for handshakes");
    acceptor->context = context;
    acceptor->callbacks = *callbacks;
    acceptor->main_loop = loop;
    pthread_mutex_init(&acceptor->lock, NULL);
    /* epoll would keep reporting sockets that were handed to another thread */
    acceptor->loop = ev_loop_new(EVBACKEND_POLL);
    if (!acceptor->loop) {
        free_acceptor(acceptor);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create the event loop for handshakes");
    }
    ev_async_init(&acceptor->wake, wake_cb);
    ev_async_init(&acceptor->completion, completion_cb);
    ev_timer_init(&acceptor->tick, tick_cb, 0., TICK_S);
    ev_idle_init(&acceptor->start_next, start_next_cb);
    ev_set_priority(&acceptor->start_next, EV_MAXPRI); /* or it would run only while no socket is ready */
    acceptor->start_next.data = acceptor->wake.data = acceptor->completion.data = acceptor->tick.data = acceptor;
    ev_async_start(acceptor->loop, &acceptor->wake);
    ev_async_start(loop, &acceptor->completion);
    int rc = pthread_create(&acceptor->thread, NULL, tls_accept_main, acceptor);
    if (rc != 0) {
        ev_async_stop(loop, &acceptor->completion);
        free_acceptor(acceptor);
        return err_thread(err, rc, "start the thread for handshakes");
    }
    *out = acceptor;
    return MCOMP_OK;
}

void tls_accept_close(struct tls_accept *acceptor)
{
    if (!acceptor)
        return;
    pthread_mutex_lock(&acceptor->lock);
    acceptor->stop = true;
    pthread_mutex_unlock(&acceptor->lock);
    ev_async_send(acceptor->loop, &acceptor->wake);
    pthread_join(acceptor->thread, NULL);
    ev_async_stop(acceptor->main_loop, &acceptor->completion);
    free_acceptor(acceptor);
}
