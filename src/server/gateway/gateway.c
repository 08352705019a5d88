/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/gateway.h"

#include <stdlib.h>
#include <string.h>
#include <sys/queue.h>

#include "base/lock_guard.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/signals.h"
#include "base/unix_socket.h"
#include "net/daemon/listener.h"
#include "net/daemon/rights.h"
#include "server/gateway/blocking.h"
#include "server/gateway/dispatch.h"
#include "server/gateway/methods/jobs/job_watch.h"

#define BUFFERS_DIVISOR 4u
#define BUFFERS_MIN (16u << 20)
#define SPARE_CLIENTS 8u /* extra per-user clients: for administrators, and those that a reload has replaced */
#define INBOX_BYTES_MAX (64u << 20) /* bounds the connections that wait for a busy gateway */
#define ARRIVAL_BYTES 16384u        /* what each of them counts, besides its input */

#define STARTING_TEXT "the node is starting: connect to another node"
#define JOINING_TEXT \
    "this process is waiting to join the grid: connect to another node, and see 'mcomp status' for the reason"
#define DISABLED_TEXT \
    "gRPC is turned off on this node: remove grpc = false from the section server of mcomp.cfg, and restart the server"
#define STOPPED_TEXT "the node is shutting down: connect to another node"

enum phase { PHASE_STARTING, PHASE_OPEN, PHASE_STOPPING, PHASE_STOPPED };

/** A connection on its way to the gateway's thread. */
struct arrival {
    STAILQ_ENTRY(arrival) link;
    struct channel channel;
    struct err refusal; /* OK if it is to be served */
    size_t bytes;
    uint8_t input[];
};

STAILQ_HEAD(arrival_list, arrival);

static struct {
    /* set by gateway_start() */
    const struct config *config;
    uint32_t node;
    /* NULL before gateway_start(). Never destroyed, since a worker thread may wake it until the process exits */
    struct ev_loop *loop;
    pthread_t thread;
    bool is_joinable;
    ev_async wake;

    pthread_mutex_t lock; /* guards the fields up to `stopped_arg` */
    enum phase phase;
    bool is_joining;
    bool has_served; /* a connection has been queued */
    struct arrival_list inbox;
    size_t inbox_bytes;
    void (*stopped)(void *arg);
    void *stopped_arg;

    /* the gateway's thread only */
    struct http2_server *http2;    /* created for the first connection */
    struct dispatcher *dispatcher; /* created for the first one that is served */
    uint32_t rights_version;
    bool has_busy_workers;
    ev_timer stop_timer;
    struct http2_stats stats;
} gateway = {.lock = PTHREAD_MUTEX_INITIALIZER, .inbox = STAILQ_HEAD_INITIALIZER(gateway.inbox)};

static void refuse(struct channel *channel, enum mcomp_status code, const char *reason)
{
    uint8_t unread[4096];
    http2_send_refusal(channel, code, reason);
    /* closing with unread input would reset the connection */
    (void)!recv(channel->fd, unread, sizeof unread, MSG_DONTWAIT);
    channel_close(channel);
}

/* ---- the gateway's thread ---- */

static enum mcomp_status create_transport(struct err *err)
{
    const struct config *config = gateway.config;
    uint64_t buffers = config->server.max_buffers / BUFFERS_DIVISOR;
    const struct http2_options options = {.max_connections = config->server.grpc ? config->server.max_connections : 0,
                                          .max_buffers = MAX(buffers, BUFFERS_MIN),
                                          .stall_timeout_ns = config->server.stall_timeout_ns,
                                          .idle_timeout_ns = config->server.idle_timeout_ns,
                                          .stats = &gateway.stats};
    gateway.http2 = http2_server_create(gateway.loop, &options);
    return gateway.http2 ? MCOMP_OK
                         : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "the gateway is out of memory: try again later");
}

/** Creates what this connection needs, unless it exists. A refusal needs no dispatcher. */
static enum mcomp_status prepare_for(const struct arrival *arrival, struct err *err)
{
    enum mcomp_status code = gateway.http2 ? MCOMP_OK : create_transport(err);
    if (code != MCOMP_OK || gateway.dispatcher || arrival->refusal.code != MCOMP_OK)
        return code;
    gateway.dispatcher = dispatcher_create(gateway.loop, gateway.config, gateway.node, err);
    if (!gateway.dispatcher)
        return err->code;
    http2_server_set_service(gateway.http2, dispatcher_service(gateway.dispatcher));
    return MCOMP_OK;
}

/** Serves the connections in the inbox, and returns the phase in which they were taken. */
static enum phase adopt_arrivals(void)
{
    struct arrival_list arrivals = STAILQ_HEAD_INITIALIZER(arrivals);
    struct err err;
    pthread_mutex_lock(&gateway.lock);
    enum phase phase = gateway.phase;
    STAILQ_CONCAT(&arrivals, &gateway.inbox);
    gateway.inbox_bytes = 0;
    pthread_mutex_unlock(&gateway.lock);
    for (struct arrival *arrival = STAILQ_FIRST(&arrivals), *next; arrival; arrival = next) {
        next = STAILQ_NEXT(arrival, link);
        if (phase == PHASE_STOPPED)
            refuse(&arrival->channel, MCOMP_UNAVAILABLE, STOPPED_TEXT);
        else if (prepare_for(arrival, &err) != MCOMP_OK)
            refuse(&arrival->channel, err.code, err.text);
        else if (arrival->refusal.code != MCOMP_OK)
            http2_server_refuse(gateway.http2, arrival->channel, &arrival->refusal, arrival->input, arrival->bytes);
        else
            http2_server_adopt(gateway.http2, arrival->channel, arrival->input, arrival->bytes);
        free(arrival);
    }
    return phase;
}

static void drained_cb(void *arg UNUSED)
{
    ev_break(gateway.loop, EVBREAK_ALL);
}

static void stop_timer_cb(struct ev_loop *loop, ev_timer *watcher UNUSED, int events UNUSED)
{
    ev_break(loop, EVBREAK_ALL);
}

static void wake_cb(struct ev_loop *loop, ev_async *watcher UNUSED, int events UNUSED)
{
    enum phase phase = adopt_arrivals();
    uint32_t version = atomic_load(&rights_version);
    if (gateway.dispatcher && version != gateway.rights_version) {
        dispatcher_reload(gateway.dispatcher);
        job_watch_wake_all();
    }
    gateway.rights_version = version;
    if (gateway.http2)
        http2_server_check_access(gateway.http2);
    if (phase == PHASE_STOPPED || (phase == PHASE_STOPPING && !gateway.http2)) {
        ev_break(loop, EVBREAK_ALL);
    } else if (phase == PHASE_STOPPING && !ev_is_active(&gateway.stop_timer)) {
        ev_timer_start(loop, &gateway.stop_timer);
        if (gateway.dispatcher)
            dispatcher_begin_shutdown(gateway.dispatcher);
        http2_server_drain(gateway.http2, drained_cb, NULL);
    }
}

static void *gateway_main(void *arg UNUSED)
{
    (void)pthread_setname_np(pthread_self(), "gateway");
    ev_run(gateway.loop, 0);
    pthread_mutex_lock(&gateway.lock);
    gateway.phase = PHASE_STOPPED;
    pthread_mutex_unlock(&gateway.lock);
    (void)adopt_arrivals();
    if (gateway.dispatcher)
        dispatcher_fail_calls(gateway.dispatcher);
    if (gateway.http2) {
        http2_server_close_all(gateway.http2);
        http2_server_free(gateway.http2);
    }
    if (gateway.dispatcher)
        gateway.has_busy_workers = !dispatcher_destroy(gateway.dispatcher);
    LOCK_GUARD(&gateway.lock);
    if (gateway.stopped)
        gateway.stopped(gateway.stopped_arg);
    return NULL;
}

/* ---- other threads ---- */

enum mcomp_status gateway_start(const struct config *config, uint32_t node, struct err *err)
{
    sigset_t before;
    gateway.config = config;
    gateway.node = node;
    gateway.loop = ev_loop_new(EVFLAG_AUTO);
    if (!gateway.loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot create the event loop of the gateway");
    ev_async_init(&gateway.wake, wake_cb);
    ev_async_start(gateway.loop, &gateway.wake);
    ev_timer_init(&gateway.stop_timer, stop_timer_cb, GATEWAY_STOP_S, GATEWAY_STOP_S);
    signals_block(&before);
    int rc = pthread_create(&gateway.thread, NULL, gateway_main, NULL);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    gateway.is_joinable = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the gateway's thread");
}

void gateway_set_joining(bool is_joining)
{
    LOCK_GUARD(&gateway.lock);
    gateway.is_joining = is_joining;
}

void gateway_open(void)
{
    LOCK_GUARD(&gateway.lock);
    if (gateway.loop)
        gateway.phase = PHASE_OPEN;
}

uint32_t gateway_descriptors_max(const struct config *config)
{
    /* A per-user client has a queue for the loop and one for each worker thread, and each of them connects to each
     * node. */
    uint32_t clients = (uint32_t)config->users + SPARE_CLIENTS,
             per_client = 4 + (1 + BLOCKING_GROUP_THREADS_MAX) * config_listed_nodes(config);
    uint32_t extra = HTTP2_RESERVED_CONNECTIONS + HTTP2_CLOSING_CONNECTIONS + LISTENER_UNDECIDED_MAX;
    return config->server.grpc ? config->server.max_connections + extra + clients * per_client : extra;
}

bool gateway_is_started(void)
{
    return gateway.loop != NULL;
}

bool gateway_is_enabled(void)
{
    return gateway_is_started() && gateway.config->server.grpc;
}

/** Queues a connection for the gateway's thread, which refuses it unless `code` is OK. Returns NULL, or the reason why
 *  it cannot be queued. */
static const char *queue_arrival(struct channel channel, enum mcomp_status code, const char *reason, const void *input,
                                 size_t bytes)
{
    LOCK_GUARD(&gateway.lock);
    /* this is brief, so make clients try another address, and fail no call */
    if (gateway.phase == PHASE_STARTING && !gateway.is_joining)
        return STARTING_TEXT;
    if (gateway.phase == PHASE_STOPPED)
        return STOPPED_TEXT;
    struct arrival *arrival = gateway.inbox_bytes < INBOX_BYTES_MAX ? malloc(sizeof *arrival + bytes) : NULL;
    if (!arrival)
        return "the gateway cannot keep up with new connections: try again later";
    *arrival = (struct arrival){.channel = channel, .bytes = bytes};
    if (!gateway.config->server.grpc)
        err_set(&arrival->refusal, MCOMP_UNIMPLEMENTED, DISABLED_TEXT);
    else if (code != MCOMP_OK)
        err_set(&arrival->refusal, code, "%s", reason);
    else if (gateway.phase == PHASE_STARTING)
        err_set(&arrival->refusal, MCOMP_UNAVAILABLE, JOINING_TEXT);
    if (bytes > 0)
        memcpy(arrival->input, input, bytes);
    STAILQ_INSERT_TAIL(&gateway.inbox, arrival, link);
    gateway.inbox_bytes += ARRIVAL_BYTES + bytes;
    gateway.has_served = true;
    return NULL;
}

void gateway_adopt(struct channel channel, const uint8_t *input, size_t bytes)
{
    const char *reason = queue_arrival(channel, MCOMP_OK, NULL, input, bytes);
    if (reason)
        refuse(&channel, MCOMP_UNAVAILABLE, reason);
    else
        gateway_wake();
}

void gateway_refuse(struct channel *channel, enum mcomp_status code, const char *reason)
{
    /* Other refusals mean that the process lacks descriptors or memory, so the connection must go at once. */
    const bool is_denial = code == MCOMP_UNAUTHENTICATED || code == MCOMP_PERMISSION_DENIED;
    if (!is_denial || queue_arrival(*channel, code, reason, NULL, 0) != NULL) {
        http2_send_refusal(channel, code, reason);
        return;
    }
    *channel = channel_plain(-1);
    gateway_wake();
}

void gateway_divert_stream(struct stream *stream)
{
    struct channel channel;
    if (!gateway_is_started() || !is_http2_preface(stream->in, stream->in_used) || is_unix_socket(stream->channel.fd))
        return;
    stream_release(stream, &channel);
    gateway_adopt(channel, stream->in, stream->in_used);
}

void gateway_wake(void)
{
    if (gateway.loop)
        ev_async_send(gateway.loop, &gateway.wake);
}

bool gateway_begin_stop(void (*done)(void *arg), void *arg)
{
    LOCK_GUARD(&gateway.lock);
    bool must_wait = gateway.phase == PHASE_OPEN && gateway.has_served;
    gateway.phase = must_wait ? PHASE_STOPPING : PHASE_STOPPED;
    gateway.stopped = must_wait ? done : NULL;
    gateway.stopped_arg = arg;
    gateway_wake();
    return must_wait;
}

void gateway_stop(void)
{
    pthread_mutex_lock(&gateway.lock);
    gateway.phase = PHASE_STOPPED;
    gateway.stopped = NULL;
    pthread_mutex_unlock(&gateway.lock);
    gateway_wake();
    if (gateway.is_joinable)
        pthread_join(gateway.thread, NULL);
    gateway.is_joinable = false;
}

bool gateway_has_busy_workers(void)
{
    return gateway.has_busy_workers;
}

const struct http2_stats *gateway_stats(void)
{
    return &gateway.stats;
}
