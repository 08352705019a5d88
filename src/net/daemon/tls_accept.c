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

#define PATIENCE_NS UINT64_C(10000000000) /* for a handshake */
#define FAREWELL_NS UINT64_C(2000000000)  /* how long we wait for somebody to read why he is refused */
#define TICK_S 1.0

/** Somebody who has just connected. Where he comes from is asked at once: of a connection that he has reset, nobody can say it any more. */
struct caller {
    int fd;
    socklen_t bytes; /* 0: unknown */
    struct sockaddr_storage from;
};

/** Guests from one address; of IPv6, from one network of 64 bits, since whoever has one address there has all. */
struct crowd {
    struct in6_addr from;
    uint32_t count; /* 0: free */
};

/** Owner: the door's thread, alone. */
struct handshake {
    struct handshake *next, *prev;
    struct tls_accept *acceptor;
    struct crowd *crowd; /* the door's */
    struct channel channel;
    struct caller caller;
    ev_io io;
    uint64_t until_ns; /* he is sent away then */
    bool leaving;      /* he was refused or answered; what he still sends is thrown away, so that he can read why */
};

struct handshakes {
    struct handshake *first, *last; /* the oldest first */
    uint32_t count;
};

struct tls_accept {
    struct context *context;  /* borrowed */
    struct tls_accept_calls calls;
    struct ev_loop *main_loop; /* borrowed */
    struct ev_loop *loop;      /* owned; the thread's */
    pthread_t thread;
    ev_async wake;    /* of the thread */
    ev_async entered; /* of the main loop */
    ev_timer tick;    /* while somebody is there */

    pthread_mutex_t lock; /* guards the next three */
    struct caller knocking[DOOR_GUESTS_MAX]; /* a ring; their sockets are owned */
    uint32_t first, count;
    struct handshakes in; /* on their way to the main loop */
    bool stop;

    struct handshakes handshakes; /* the thread's, as the rest */
    struct crowd crowds[DOOR_GUESTS_MAX + 1]; /* one comes before another goes */
    uint64_t ticked_ns; /* the last tick */
    struct log_limit log_limit;
};

/* ---- lists ---- */

static void append(struct handshakes *handshakes, struct handshake *handshake)
{
    handshake->next = NULL;
    handshake->prev = handshakes->last;
    *(handshakes->last ? &handshakes->last->next : &handshakes->first) = handshake;
    handshakes->last = handshake;
    handshakes->count++;
}

static void take_out(struct handshakes *handshakes, struct handshake *handshake)
{
    *(handshake->prev ? &handshake->prev->next : &handshakes->first) = handshake->next;
    *(handshake->next ? &handshake->next->prev : &handshakes->last) = handshake->prev;
    handshakes->count--;
}

static void drop_all(struct handshakes *handshakes)
{
    for (struct handshake *handshake = handshakes->first, *next; handshake; handshake = next) {
        next = handshake->next;
        channel_close(&handshake->channel);
        free(handshake);
    }
    *handshakes = (struct handshakes){0};
}

/* ---- crowds ---- */

static struct in6_addr address_of(const struct caller *caller)
{
    struct in6_addr from = {0};
    if (caller->from.ss_family == AF_INET) { /* as a socket for both families would say it */
        from.s6_addr[10] = from.s6_addr[11] = 0xff;
        memcpy(from.s6_addr + 12, &((const struct sockaddr_in *)&caller->from)->sin_addr, 4);
    } else if (caller->from.ss_family == AF_INET6) {
        from = ((const struct sockaddr_in6 *)&caller->from)->sin6_addr;
        if (!IN6_IS_ADDR_V4MAPPED(&from))
            memset(from.s6_addr + 8, 0, 8);
    }
    return from;
}

static struct crowd *join_crowd(struct tls_accept *acceptor, const struct caller *caller)
{
    struct in6_addr from = address_of(caller);
    struct crowd *found = NULL;
    for (struct crowd *crowd = acceptor->crowds; crowd < acceptor->crowds + DOOR_GUESTS_MAX + 1; crowd++) {
        if (crowd->count > 0 && memcmp(&crowd->from, &from, sizeof from) == 0) {
            found = crowd;
            break;
        }
        if (crowd->count == 0 && !found)
            found = crowd;
    }
    MC_ASSERT(found);
    found->from = from;
    found->count++;
    return found;
}

/** The oldest handshake of the largest crowd: nobody can push out others by coming often. */
static struct handshake *who_must_go(const struct tls_accept *acceptor)
{
    struct handshake *found = acceptor->handshakes.first;
    for (struct handshake *handshake = found; handshake; handshake = handshake->next)
        if (handshake->crowd->count > found->crowd->count)
            found = handshake;
    return found;
}

/* ---- handshakes ---- */

static void log_handshake(struct tls_accept *acceptor, const struct handshake *handshake, const struct err *why)
{
    const struct caller *caller = &handshake->caller;
    char host[64] = "?", port[16] = "?", keys[128];
    if (!log_limit_take(&acceptor->log_limit, "door"))
        return;
    if (caller->bytes > 0)
        (void)getnameinfo((const struct sockaddr *)&caller->from, caller->bytes, host, sizeof host, port, sizeof port, NI_NUMERICHOST | NI_NUMERICSERV);
    snprintf(keys, sizeof keys, "client=%s:%s", host, port);
    log_err(LOG_WARN, "door", "refuse", keys, why);
}

static void leave_door(struct handshake *handshake)
{
    ev_io_stop(handshake->acceptor->loop, &handshake->io);
    take_out(&handshake->acceptor->handshakes, handshake);
    handshake->crowd->count--;
}

static void send_away(struct handshake *handshake)
{
    leave_door(handshake);
    channel_close(&handshake->channel);
    free(handshake);
}

static void let_in(struct handshake *handshake)
{
    struct tls_accept *acceptor = handshake->acceptor;
    leave_door(handshake);
    pthread_mutex_lock(&acceptor->lock);
    append(&acceptor->in, handshake);
    pthread_mutex_unlock(&acceptor->lock);
    ev_async_send(acceptor->main_loop, &acceptor->entered);
}

static void wait_for(struct handshake *handshake, int events)
{
    if (handshake->io.events & events)
        return;
    ev_io_stop(handshake->acceptor->loop, &handshake->io);
    ev_io_set(&handshake->io, handshake->channel.fd, events);
    ev_io_start(handshake->acceptor->loop, &handshake->io);
}

/** He has been told all that he will be told. */
static void see_off(struct handshake *handshake)
{
    (void)channel_finish(&handshake->channel); /* if this fails, so does the next receive */
    handshake->leaving = true;
    handshake->until_ns = clock_mono_ns() + FAREWELL_NS;
    wait_for(handshake, EV_READ);
}

static void refuse(struct handshake *handshake, const struct err *why)
{
    struct tls_accept *acceptor = handshake->acceptor;
    log_handshake(acceptor, handshake, why);
    acceptor->calls.refuse(acceptor->calls.arg, &handshake->channel, why->code, why->text);
    see_off(handshake);
}

static void discard(struct handshake *handshake)
{
    char unread[4096];
    ssize_t n = recv(handshake->channel.fd, unread, sizeof unread, MSG_DONTWAIT);
    if (n == 0 || (n < 0 && errno != EAGAIN && errno != EWOULDBLOCK && errno != EINTR))
        send_away(handshake);
}

/** Has he hung up? Then the handshake would only cost those who still wait. */
static bool is_gone(const struct handshake *handshake)
{
    struct pollfd look = {.fd = handshake->channel.fd, .events = POLLRDHUP};
    return poll(&look, 1, 0) > 0;
}

/** Look at the first byte: does he speak TLS? false: not yet known, or he is gone. */
static bool greet(struct handshake *handshake)
{
    struct err why;
    uint8_t first;
    ssize_t n = recv(handshake->channel.fd, &first, 1, MSG_PEEK | MSG_DONTWAIT);
    if (n < 0 && (errno == EAGAIN || errno == EWOULDBLOCK || errno == EINTR))
        return false;
    if (n <= 0) { /* somebody looked whether the port is open */
        send_away(handshake);
        return false;
    }
    if (first != CHANNEL_TLS_BYTE && handshake->acceptor->calls.answer(handshake->acceptor->calls.arg, &handshake->channel)) {
        see_off(handshake);
        return false;
    }
    if (first != CHANNEL_TLS_BYTE) {
        err_set(&why, MCOMP_UNAUTHENTICATED, "this grid accepts only connections with TLS. Copy the section security of the servers' mcomp.cfg to the "
                "client's, or add ca= to its connection string, and make a certificate with 'mcomp cert user NAME'. Clients of version 0.1 know no TLS");
        refuse(handshake, &why);
        return false;
    }
    if (is_gone(handshake)) {
        send_away(handshake);
        return false;
    }
    if (channel_accept(&handshake->channel, handshake->acceptor->context))
        return true;
    err_set(&why, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a handshake");
    log_handshake(handshake->acceptor, handshake, &why);
    send_away(handshake);
    return false;
}

/** He has sent something. May free him. */
static void attend(struct handshake *handshake)
{
    struct err why;
    if (handshake->leaving) {
        discard(handshake);
        return;
    }
    if (!handshake->channel.tls && !greet(handshake))
        return;
    switch (channel_handshake(&handshake->channel, &why)) {
    case CHANNEL_READY:
        if (handshake->acceptor->calls.admit(handshake->acceptor->calls.arg, channel_peer(&handshake->channel), &why))
            let_in(handshake);
        else
            refuse(handshake, &why);
        break;
    case CHANNEL_WANTS_READ: wait_for(handshake, EV_READ); break;
    case CHANNEL_WANTS_WRITE: wait_for(handshake, EV_WRITE); break;
    case CHANNEL_REFUSED: refuse(handshake, &why); break;
    case CHANNEL_FAILED:
        log_handshake(handshake->acceptor, handshake, &why);
        send_away(handshake);
        break;
    }
}

static void take_knocking(struct tls_accept *acceptor);

static void handshake_cb(struct ev_loop *loop UNUSED, ev_io *watcher, int events UNUSED)
{
    struct handshake *handshake = watcher->data;
    struct tls_accept *acceptor = handshake->acceptor;
    attend(handshake);
    take_knocking(acceptor); /* many handshakes in a row take long enough for the ring to fill */
}

static void start_ticking(struct tls_accept *acceptor)
{
    acceptor->ticked_ns = clock_mono_ns();
    ev_timer_again(acceptor->loop, &acceptor->tick);
}

static void admit(struct tls_accept *acceptor, const struct caller *caller)
{
    int on = 1, fd = caller->fd;
    struct handshake *handshake = calloc(1, sizeof *handshake);
    if (!handshake) {
        close(fd);
        return;
    }
    handshake->crowd = join_crowd(acceptor, caller);
    if (acceptor->handshakes.count >= DOOR_GUESTS_MAX)
        send_away(who_must_go(acceptor));
    (void)setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on);
    handshake->acceptor = acceptor;
    handshake->caller = *caller;
    handshake->channel = channel_plain(fd);
    handshake->until_ns = clock_mono_ns() + PATIENCE_NS;
    append(&acceptor->handshakes, handshake);
    ev_io_init(&handshake->io, handshake_cb, fd, EV_READ);
    handshake->io.data = handshake;
    ev_io_start(acceptor->loop, &handshake->io);
    if (!ev_is_active(&acceptor->tick))
        start_ticking(acceptor);
}

/* ---- the thread ---- */

static void tick_cb(struct ev_loop *loop, ev_timer *watcher, int events UNUSED)
{
    struct tls_accept *acceptor = watcher->data;
    struct err why;
    uint64_t now_ns = clock_mono_ns();
    bool has_more_to_log = log_limit_tick(&acceptor->log_limit, "door");
    uint64_t passed_ns = now_ns - acceptor->ticked_ns, tick_ns = (uint64_t)(TICK_S * 1e9), late_ns = passed_ns > tick_ns ? passed_ns - tick_ns : 0;
    acceptor->ticked_ns = now_ns;
    for (struct handshake *handshake = acceptor->handshakes.first, *next; handshake; handshake = next) {
        next = handshake->next;
        handshake->until_ns += late_ns; /* while this thread had no processor, nobody could finish */
        if (now_ns < handshake->until_ns)
            continue;
        if (!handshake->leaving) {
            err_set(&why, MCOMP_DEADLINE_EXCEEDED, "connected, but did not finish the TLS handshake within %" PRIu64 " s", PATIENCE_NS / 1000000000u);
            log_handshake(acceptor, handshake, &why);
        }
        send_away(handshake);
    }
    if (acceptor->handshakes.count == 0 && !has_more_to_log)
        ev_timer_stop(loop, watcher);
}

static void take_knocking(struct tls_accept *acceptor)
{
    for (;;) {
        pthread_mutex_lock(&acceptor->lock);
        struct caller caller;
        bool any = acceptor->count > 0;
        if (any) {
            caller = acceptor->knocking[acceptor->first];
            acceptor->first = (acceptor->first + 1) % DOOR_GUESTS_MAX;
            acceptor->count--;
        }
        pthread_mutex_unlock(&acceptor->lock);
        if (!any)
            return;
        admit(acceptor, &caller);
    }
}

static void wake_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct tls_accept *acceptor = watcher->data;
    pthread_mutex_lock(&acceptor->lock);
    bool stop = acceptor->stop;
    pthread_mutex_unlock(&acceptor->lock);
    if (stop)
        ev_break(loop, EVBREAK_ALL);
    take_knocking(acceptor);
}

static void *tls_accept_main(void *arg)
{
    struct tls_accept *acceptor = arg;
    (void)pthread_setname_np(pthread_self(), "door");
    if (!acceptor->calls.urgent)
        priority_low();
    ev_run(acceptor->loop, 0);
    return NULL;
}

/* ---- the main loop's side ---- */

static void entered_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    struct tls_accept *acceptor = watcher->data;
    pthread_mutex_lock(&acceptor->lock);
    struct handshakes in = acceptor->in;
    acceptor->in = (struct handshakes){0};
    pthread_mutex_unlock(&acceptor->lock);
    for (struct handshake *handshake = in.first, *next; handshake; handshake = next) {
        next = handshake->next;
        acceptor->calls.enter(acceptor->calls.arg, handshake->channel);
        free(handshake);
    }
}

void tls_accept_knock(struct tls_accept *acceptor, int fd)
{
    int oldest = -1;
    struct caller caller = {.fd = fd, .bytes = sizeof caller.from};
    if (getpeername(fd, (struct sockaddr *)&caller.from, &caller.bytes) != 0)
        caller.bytes = 0;
    pthread_mutex_lock(&acceptor->lock);
    if (acceptor->count == DOOR_GUESTS_MAX) {
        oldest = acceptor->knocking[acceptor->first].fd;
        acceptor->first = (acceptor->first + 1) % DOOR_GUESTS_MAX;
        acceptor->count--;
    }
    acceptor->knocking[(acceptor->first + acceptor->count++) % DOOR_GUESTS_MAX] = caller;
    pthread_mutex_unlock(&acceptor->lock);
    if (oldest >= 0)
        close(oldest);
    ev_async_send(acceptor->loop, &acceptor->wake);
}

/* ---- life ---- */

static void free_door(struct tls_accept *acceptor)
{
    drop_all(&acceptor->handshakes);
    drop_all(&acceptor->in);
    for (; acceptor->count > 0; acceptor->count--)
        close(acceptor->knocking[(acceptor->first + acceptor->count - 1) % DOOR_GUESTS_MAX].fd);
    if (acceptor->loop)
        ev_loop_destroy(acceptor->loop);
    pthread_mutex_destroy(&acceptor->lock);
    free(acceptor);
}

enum mcomp_status tls_accept_open(struct tls_accept **out, struct context *context, const struct tls_accept_calls *calls, struct ev_loop *loop, struct err *err)
{
    struct tls_accept *acceptor = calloc(1, sizeof *acceptor);
    if (!acceptor)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for handshakes");
    acceptor->context = context;
    acceptor->calls = *calls;
    acceptor->main_loop = loop;
    pthread_mutex_init(&acceptor->lock, NULL);
    acceptor->loop = ev_loop_new(EVBACKEND_POLL); /* epoll would go on reporting sockets that have become another thread's */
    if (!acceptor->loop) {
        free_door(acceptor);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot make the event loop for handshakes");
    }
    ev_async_init(&acceptor->wake, wake_cb);
    ev_async_init(&acceptor->entered, entered_cb);
    ev_timer_init(&acceptor->tick, tick_cb, 0., TICK_S);
    acceptor->wake.data = acceptor->entered.data = acceptor->tick.data = acceptor;
    ev_async_start(acceptor->loop, &acceptor->wake);
    ev_async_start(loop, &acceptor->entered);
    int rc = pthread_create(&acceptor->thread, NULL, tls_accept_main, acceptor);
    if (rc != 0) {
        ev_async_stop(loop, &acceptor->entered);
        free_door(acceptor);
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
    ev_async_stop(acceptor->main_loop, &acceptor->entered);
    free_door(acceptor);
}
