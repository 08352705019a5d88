/* SPDX-License-Identifier: Apache-2.0 */
#include "backup_peer.h"

#include <arpa/inet.h>
#include <netinet/in.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/log.h"
#include "copies.pb-c.h"
#include "storage/segment/changes/changes.h"
#include "net/wire/wire.h"
#include "server/recovery/saved_table.h"

#define STRIPES_MAX 64u

static void handle_request(struct peer *peer, const Mcomp__Copies__V1__Request *request)
{
    Mcomp__Copies__V1__Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    Mcomp__Copies__V1__RecordsResult result = MCOMP__COPIES__V1__RECORDS_RESULT__INIT;
    const Mcomp__Copies__V1__Records *records = request->records;
    uint32_t differ[STRIPES_MAX];
    uint64_t reign;
    struct err err;
    response.id = request->id;
    if (records->reign == 0)
        atomic_store(&peer->saw_no_epoch, true);
    peer->rejecting |= atomic_load(&peer->out_of_memory) && records->records.len > 0;
    if (peer->rejecting) {
        response.status = wire_status_put(MCOMP_RESOURCE_EXHAUSTED);
        response.message = (char *)"no memory";
        stream_send(&peer->stream, outgoing_message(&response.base));
        return;
    }
    if (records->sender) {
        atomic_store(&peer->reign, records->reign);
        atomic_store(&peer->row, records->sender->row);
        atomic_store(&peer->second, records->sender->second);
    }
    if (records->anew) {
        segment_follow(peer->copy, records->reign, records->first);
        atomic_fetch_add(&peer->resyncs, 1);
    }
    const Mcomp__Copies__V1__NameTablePiece *piece = records->name_table;
    if (piece)
        saved_table_write_bytes(peer->copy, piece->version, piece->offset, piece->data.data, piece->data.len);
    if (records->records.len > 0)
        MC_ASSERT(segment_apply(peer->copy, records->reign, records->first, records->records.data, records->records.len,
                                &err) == MCOMP_OK);
    result.applied = segment_applied_position(peer->copy, &reign);
    result.follows = reign == records->reign;
    result.applied = result.follows ? result.applied : 0;
    result.grants_lease = records->wants_lease && !peer->lacks_leases;
    result.differ = differ;
    result.n_differ = segment_pop_mismatches(peer->copy, differ, STRIPES_MAX);
    response.result_case = MCOMP__COPIES__V1__RESPONSE__RESULT_RECORDS;
    response.records = &result;
    stream_send(&peer->stream, outgoing_message(&response.base));
}

static void frame_cb(void *arg, const uint8_t *body, size_t bytes)
{
    struct peer *peer = arg;
    Mcomp__Copies__V1__Request *request = mcomp__copies__v1__request__unpack(NULL, bytes, body);
    MC_ASSERT(request && request->op_case == MCOMP__COPIES__V1__REQUEST__OP_RECORDS);
    if (atomic_load(&peer->paused) || (request->records->anew && atomic_load(&peer->pause_on_resync))) {
        atomic_fetch_add(&peer->stalls, 1);
        sem_wait(&peer->resume);
    }
    handle_request(peer, request);
    mcomp__copies__v1__request__free_unpacked(request, NULL);
}

static void ended_cb(void *arg, const struct err *err)
{
    struct peer *peer = arg;
    (void)err;
    atomic_fetch_add(&peer->ended, 1);
}

static void accept_cb(struct ev_loop *loop, ev_io *watcher, int events)
{
    static const struct stream_calls calls = {.frame = frame_cb, .ended = ended_cb};
    struct peer *peer = watcher->data;
    (void)events;
    int fd = accept4(peer->listener, NULL, NULL, SOCK_NONBLOCK | SOCK_CLOEXEC);
    if (fd < 0)
        return;
    struct channel channel = channel_plain(fd);
    stream_close(&peer->stream);
    peer->rejecting = false;
    MC_ASSERT(stream_open(&peer->stream, &calls, peer, loop, &channel, 16u << 20));
    atomic_fetch_add(&peer->connections, 1);
}

static void watch_cb(struct ev_loop *loop, ev_timer *watcher, int events)
{
    struct peer *peer = watcher->data;
    (void)events;
    if (atomic_exchange(&peer->disconnect, false))
        stream_close(&peer->stream);
    if (atomic_load(&peer->stop))
        ev_break(loop, EVBREAK_ALL);
}

static void *peer_main(void *arg)
{
    struct peer *peer = arg;
    ev_run(peer->loop, 0);
    return NULL;
}

void peer_open(struct peer *peer, struct segment *copy)
{
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    socklen_t bytes = sizeof address;
    *peer = (struct peer){.copy = copy, .stream.channel.fd = -1};
    peer->listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
    MC_ASSERT(peer->listener >= 0 && bind(peer->listener, (struct sockaddr *)&address, bytes) == 0);
    MC_ASSERT(getsockname(peer->listener, (struct sockaddr *)&address, &bytes) == 0);
    sem_init(&peer->resume, 0, 0);
    peer->port = ntohs(address.sin_port);
}

void peer_start(struct peer *peer)
{
    MC_ASSERT(!peer->running && listen(peer->listener, 8) == 0);
    atomic_store(&peer->stop, false);
    peer->loop = ev_loop_new(EVFLAG_AUTO);
    ev_io_init(&peer->accepting, accept_cb, peer->listener, EV_READ);
    ev_timer_init(&peer->watch, watch_cb, .005, .005);
    peer->accepting.data = peer->watch.data = peer;
    ev_io_start(peer->loop, &peer->accepting);
    ev_timer_start(peer->loop, &peer->watch);
    peer->running = pthread_create(&peer->thread, NULL, peer_main, peer) == 0;
    MC_ASSERT(peer->running);
}

void peer_resume(struct peer *peer)
{
    atomic_store(&peer->paused, false);
    sem_post(&peer->resume);
}

void peer_stop(struct peer *peer)
{
    if (!peer->running)
        return;
    atomic_store(&peer->stop, true);
    peer_resume(peer);
    pthread_join(peer->thread, NULL);
    stream_close(&peer->stream);
    ev_loop_destroy(peer->loop);
    peer->running = false;
}

void peer_close(struct peer *peer)
{
    peer_stop(peer);
    close(peer->listener);
    sem_destroy(&peer->resume);
}
