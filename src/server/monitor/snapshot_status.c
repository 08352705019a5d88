/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/snapshot_status.h"

#include <inttypes.h>
#include <stdlib.h>

#include "net/link/dialler.h"

#define TIMEOUT_S 3. /* Prometheus times out after 10 s. */
#define FRAME_BYTES_MAX (64u << 10)

typedef Mcomp__Snapshot__V1__Response Response;

enum { ID_HANDSHAKE = 1, ID_STATUS, ID_NEWEST, IDS };

struct snapshots {
    const struct config *config; /* borrowed */
    uint32_t node;
    struct ev_loop *loop;        /* owned; runs only during a query */
    ev_timer timeout;
    struct dialler dialler;
    Response *responses[IDS];         /* owned; the last response to each request ID */
    bool awaited[IDS];
};

static struct outgoing *build_query(const struct snapshots *snapshots, uint64_t id)
{
    Mcomp__Snapshot__V1__Request request = MCOMP__SNAPSHOT__V1__REQUEST__INIT;
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    query.newest = id == ID_NEWEST;
    request.id = id;
    request.grid = (char *)snapshots->config->grid;
    request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY;
    request.round_query = &query;
    return outgoing_message(&request.base);
}

static void free_response(struct snapshots *snapshots, int id)
{
    mcomp__snapshot__v1__response__free_unpacked(snapshots->responses[id], NULL);
    snapshots->responses[id] = NULL;
}

/* ---- dialler callbacks ---- */

static struct outgoing *build_handshake(void *arg, uint32_t node UNUSED)
{
    return build_query(arg, ID_HANDSHAKE);
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct snapshots *snapshots = arg;
    struct err err;
    Response *response = mcomp__snapshot__v1__response__unpack(NULL, bytes, body);
    bool valid = response && response->id >= ID_HANDSHAKE && response->id < IDS &&
                 response->result_case == MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS && response->round_status->node == node;
    if (!valid) {
        err_set(&err, MCOMP_UNAVAILABLE, "it is not the snapshot process of node %" PRIu32, node);
        mcomp__snapshot__v1__response__free_unpacked(response, NULL);
        dialler_refuse(&snapshots->dialler, node, &err);
        return;
    }
    free_response(snapshots, (int)response->id);
    snapshots->responses[response->id] = response;
    snapshots->awaited[response->id] = false;
    if (dialler_is_greeting(&snapshots->dialler, node))
        dialler_accept(&snapshots->dialler, node);
    if (!snapshots->awaited[ID_STATUS] && !snapshots->awaited[ID_NEWEST])
        ev_break(snapshots->loop, EVBREAK_ALL);
}

static void lost_cb(void *arg, uint32_t node UNUSED, const struct err *err UNUSED)
{
    ev_break(((struct snapshots *)arg)->loop, EVBREAK_ALL);
}

static void timeout_cb(struct ev_loop *loop, ev_timer *watcher UNUSED, int events UNUSED)
{
    ev_break(loop, EVBREAK_ALL);
}

/* ---- queries ---- */

/** Sends one of the queries, unless it is still unanswered on this connection. */
static void send_query(struct snapshots *snapshots, int id)
{
    struct outgoing *out = snapshots->awaited[id] ? NULL : build_query(snapshots, (uint64_t)id);
    if (!out)
        return;
    snapshots->awaited[id] = true;
    dialler_send(&snapshots->dialler, snapshots->node, out);
}

void snapshot_status_query(struct snapshots *snapshots, const Mcomp__Snapshot__V1__RoundStatus **status, const Mcomp__Snapshot__V1__RoundStatus **newest)
{
    struct ev_loop *loop = snapshots->loop;
    ev_run(loop, EVRUN_NOWAIT); /* notice a closed connection before using it */
    if (dialler_state(&snapshots->dialler, snapshots->node) == DIAL_CLOSED)
        snapshots->awaited[ID_STATUS] = snapshots->awaited[ID_NEWEST] = false;
    free_response(snapshots, ID_STATUS);
    send_query(snapshots, ID_STATUS);
    send_query(snapshots, ID_NEWEST); /* this one waits for the disk */
    ev_now_update(loop);
    ev_timer_set(&snapshots->timeout, TIMEOUT_S, 0.);
    ev_timer_start(loop, &snapshots->timeout);
    ev_run(loop, 0);
    ev_timer_stop(loop, &snapshots->timeout);
    *status = snapshots->responses[ID_STATUS] ? snapshots->responses[ID_STATUS]->round_status : NULL;
    *newest = snapshots->responses[ID_NEWEST] ? snapshots->responses[ID_NEWEST]->round_status : NULL;
}

/* ---- startup and shutdown ---- */

enum mcomp_status snapshot_status_open(struct snapshots **out, const struct config *config, uint32_t node, struct err *err)
{
    *out = NULL;
    if (!config->node[node].snapshot_address.host[0])
        return MCOMP_OK;
    struct snapshots *snapshots = calloc(1, sizeof *snapshots);
    struct ev_loop *loop = snapshots ? ev_loop_new(EVFLAG_AUTO) : NULL;
    if (!loop) {
        free(snapshots);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for metrics of snapshots");
    }
    snapshots->config = config;
    snapshots->node = node;
    snapshots->loop = loop;
    ev_init(&snapshots->timeout, timeout_cb);
    const struct dialler_callbacks calls = {.greet = build_handshake, .frame = frame_cb, .lost = lost_cb, .arg = snapshots};
    enum mcomp_status code = dialler_open(&snapshots->dialler, config, LOOKUP_SNAPSHOT_PROCESSES, loop, FRAME_BYTES_MAX, &calls, err);
    if (code == MCOMP_OK)
        *out = snapshots;
    else
        snapshot_status_close(snapshots);
    return code;
}

void snapshot_status_close(struct snapshots *snapshots)
{
    if (!snapshots)
        return;
    dialler_close(&snapshots->dialler);
    for (int id = 0; id < IDS; id++)
        free_response(snapshots, id);
    ev_loop_destroy(snapshots->loop);
    free(snapshots);
}
