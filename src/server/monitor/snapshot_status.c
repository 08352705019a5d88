/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/snapshot_status.h"

#include <inttypes.h>
#include <stdlib.h>

#include "net/link/dialler.h"

#define TIMEOUT_S 3. /* Prometheus times out after 10 s. */
#define FRAME_BYTES_MAX (64u << 10)

typedef Mcomp__Snapshot__V1__Response Response;

enum { ID_HANDSHAKE = 1, ID_STATUS, ID_NEWEST, IDS };

struct snapshot_status_client {
    const struct config *config; /* borrowed */
    uint32_t node;
    struct ev_loop *loop; /* owned; runs only during a query */
    ev_timer timeout;
    struct dialler dialler;
    Response *responses[IDS]; /* owned; the last response to each request ID */
    bool awaited[IDS];
    bool is_standby; /* During this query, the process replied that it does not act for the node. */
};

static struct outgoing *build_query(const struct snapshot_status_client *client, uint64_t id)
{
    Mcomp__Snapshot__V1__Request request = MCOMP__SNAPSHOT__V1__REQUEST__INIT;
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    query.newest = id == ID_NEWEST;
    request.id = id;
    request.grid = (char *)client->config->grid;
    request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY;
    request.round_query = &query;
    return outgoing_message(&request.base);
}

static void free_response(struct snapshot_status_client *client, int id)
{
    mcomp__snapshot__v1__response__free_unpacked(client->responses[id], NULL);
    client->responses[id] = NULL;
}

/* ---- dialler callbacks ---- */

static struct outgoing *build_handshake(void *arg, uint32_t node UNUSED)
{
    return build_query(arg, ID_HANDSHAKE);
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct snapshot_status_client *client = arg;
    struct err err;
    Response *response = mcomp__snapshot__v1__response__unpack(NULL, bytes, body);
    bool valid = response && response->id >= ID_HANDSHAKE && response->id < IDS &&
                 response->result_case == MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_ROUND_STATUS &&
                 response->round_status->node == node;
    if (!valid) {
        client->is_standby = response && response->status == MCOMP__SNAPSHOT__V1__STATUS__STATUS_UNAVAILABLE;
        err_set(&err, MCOMP_UNAVAILABLE, "it is not the snapshot process of node %" PRIu32, node);
        mcomp__snapshot__v1__response__free_unpacked(response, NULL);
        dialler_refuse(&client->dialler, node, &err);
        return;
    }
    free_response(client, (int)response->id);
    client->responses[response->id] = response;
    client->awaited[response->id] = false;
    if (dialler_is_greeting(&client->dialler, node))
        dialler_accept(&client->dialler, node);
    if (!client->awaited[ID_STATUS] && !client->awaited[ID_NEWEST])
        ev_break(client->loop, EVBREAK_ALL);
}

static void lost_cb(void *arg, uint32_t node UNUSED, const struct err *err UNUSED)
{
    ev_break(((struct snapshot_status_client *)arg)->loop, EVBREAK_ALL);
}

static void timeout_cb(struct ev_loop *loop, ev_timer *watcher UNUSED, int events UNUSED)
{
    ev_break(loop, EVBREAK_ALL);
}

/* ---- queries ---- */

/** Sends one of the queries, unless it is still unanswered on this connection. */
static void send_query(struct snapshot_status_client *client, int id)
{
    struct outgoing *out = client->awaited[id] ? NULL : build_query(client, (uint64_t)id);
    if (!out)
        return;
    client->awaited[id] = true;
    dialler_send(&client->dialler, client->node, out);
}

bool snapshot_status_query(struct snapshot_status_client *client, const Mcomp__Snapshot__V1__RoundStatus **status,
                           const Mcomp__Snapshot__V1__RoundStatus **newest)
{
    struct ev_loop *loop = client->loop;
    ev_run(loop, EVRUN_NOWAIT); /* notice a closed connection before using it */
    if (dialler_state(&client->dialler, client->node) == DIAL_CLOSED)
        client->awaited[ID_STATUS] = client->awaited[ID_NEWEST] = false;
    free_response(client, ID_STATUS);
    client->is_standby = false;
    send_query(client, ID_STATUS);
    send_query(client, ID_NEWEST); /* this query may be slow, because it reads the disk */
    ev_now_update(loop);
    ev_timer_set(&client->timeout, TIMEOUT_S, 0.);
    ev_timer_start(loop, &client->timeout);
    ev_run(loop, 0);
    ev_timer_stop(loop, &client->timeout);
    *status = client->responses[ID_STATUS] ? client->responses[ID_STATUS]->round_status : NULL;
    *newest = client->responses[ID_NEWEST] ? client->responses[ID_NEWEST]->round_status : NULL;
    return *status || client->is_standby;
}

/* ---- startup and shutdown ---- */

enum mcomp_status snapshot_status_open(struct snapshot_status_client **out, const struct config *config, uint32_t node,
                                       enum lookup_of process, struct err *err)
{
    *out = NULL;
    if (!config->node[node].snapshot_address.host[0] ||
        (process == LOOKUP_SECOND_SNAPSHOT_PROCESSES && !config->node[node].second_snapshot_address.host[0]))
        return MCOMP_OK;
    struct snapshot_status_client *client = calloc(1, sizeof *client);
    struct ev_loop *loop = client ? ev_loop_new(EVFLAG_AUTO) : NULL;
    if (!loop) {
        free(client);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for metrics of snapshots");
    }
    client->config = config;
    client->node = node;
    client->loop = loop;
    ev_init(&client->timeout, timeout_cb);
    const struct dialler_callbacks calls = {
        .build_greeting = build_handshake, .frame = frame_cb, .lost = lost_cb, .arg = client};
    enum mcomp_status code = dialler_open(&client->dialler, config, process, loop, FRAME_BYTES_MAX, &calls, err);
    if (code == MCOMP_OK)
        *out = client;
    else
        snapshot_status_close(client);
    return code;
}

void snapshot_status_close(struct snapshot_status_client *client)
{
    if (!client)
        return;
    dialler_close(&client->dialler);
    for (int id = 0; id < IDS; id++)
        free_response(client, id);
    ev_loop_destroy(client->loop);
    free(client);
}
