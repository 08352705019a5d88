/* SPDX-License-Identifier: Apache-2.0 */
#include "server/txn/txn_peers.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"
#include "config/addresses.h"
#include "net/wire/wire.h"
#include "server/request/feed.h"
#include "server/request/node.h"

#define HELLO_ID UINT64_MAX
#define RESPONSE_TIMEOUT_NS 5000000000ull /* Time without a response after which the connection is dropped. */
#define FAILOVER_TIMEOUT_NS 1000000000ull /* Shorter timeout for nodes that may have failed over. */

static void lost_cb(void *arg, uint32_t node, const struct err *err)
{
    struct txn_peers *peers = arg;
    struct peer *peer = &peers->peer[node];
    if (dialler_should_log(&peers->dialler, node, err)) {
        const struct config_node *at = config_addresses(peers->config, node);
        bool replicated = at->second_address.port != 0;
        char keys[32];
        snprintf(keys, sizeof keys, "node=%u", node);
        log_line(LOG_WARN, "txn", "peer", keys, "transactions wait for the server at %s%s%s: %s", at->address.text,
                 replicated ? " or " : "", replicated ? at->second_address.text : "", err->text);
    }
    if (peer->call)
        memset(peer->call, 0, PEER_CALLS_MAX * sizeof *peer->call);
    peer->calls = 0;
}

/* ---- responses ---- */

static enum mcomp_status handle_hello(struct txn_peers *peers, uint32_t node, const struct wire_response *response,
                                      struct err *err)
{
    if (response->status != MCOMP_OK || response->result != WIRE_OP_HELLO)
        return err_set(err, response->status == MCOMP_UNAVAILABLE ? MCOMP_UNAVAILABLE : MCOMP_FAILED_PRECONDITION,
                       "it refuses connections from this node: %.*s", (int)response->message_bytes,
                       response->message ? response->message : "");
    dialler_accept(&peers->dialler, node);
    return MCOMP_OK;
}

static enum mcomp_status handle_response(struct txn_peers *peers, uint32_t node, const struct wire_response *response,
                                         struct err *err)
{
    struct peer *peer = &peers->peer[node];
    struct peer_call *slot = peer->call ? &peer->call[response->id % PEER_CALLS_MAX] : NULL;
    if (!slot || slot->id == 0 || slot->id != response->id)
        return err_set(err, MCOMP_INTERNAL, "unexpected response");
    struct peer_call call = *slot;
    *slot = (struct peer_call){0};
    peer->calls--;
    if (response->status == MCOMP_OK && response->txn && txn_says_is_known(response->txn->outcome))
        peers->answer(peers->arg, &call, (enum txn_says)response->txn->outcome);
    return MCOMP_OK;
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct txn_peers *peers = arg;
    struct wire_response response;
    struct err err;
    enum mcomp_status code;
    peers->peer[node].active_ns = clock_mono_ns();
    if (!wire_response_decode(&response, body, bytes, &peers->arena))
        code = err_set(&err, MCOMP_INTERNAL, "invalid response");
    else if (response.id == 0) /* an error without a request id explains why the peer is about to close */
        code = err_set(&err, response.status == MCOMP_OK ? MCOMP_UNKNOWN : response.status, "%.*s",
                       (int)response.message_bytes, response.message ? response.message : "");
    else
        code =
            (dialler_is_greeting(&peers->dialler, node) ? handle_hello : handle_response)(peers, node, &response, &err);
    if (code != MCOMP_OK)
        dialler_refuse(&peers->dialler, node, &err);
    arena_reset(&peers->arena);
}

struct outgoing *txn_peers_build_hello(const struct config *config, uint32_t node)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    Mcomp__V1__Hello hello = MCOMP__V1__HELLO__INIT;
    hello.protocol_version = 1;
    hello.grid = (char *)config->grid;
    hello.segment_size = config->segment_size;
    hello.nodes = config->nodes;
    hello.supports_growth = true;
    hello.node_plus_one = node + 1;
    hello.client = hello.program = (char *)"mcompd";
    hello.library = (char *)SERVER_NAME;
    hello.process_id = (uint64_t)getpid();
    request.id = HELLO_ID;
    request.op_case = MCOMP__V1__REQUEST__OP_HELLO;
    request.hello = &hello;
    return outgoing_message(&request.base);
}

static struct outgoing *build_hello(void *arg, uint32_t node)
{
    return txn_peers_build_hello(((const struct txn_peers *)arg)->config, node);
}

/* ---- requests ---- */

static struct outgoing *build_request(const struct peer_call *call, const struct lane_id *remote_id)
{
    enum wire_op op = call->message == TXN_RESOLVE ? WIRE_OP_RESOLVE : WIRE_OP_DECIDE;
    struct wire_txn txn = {.has_id = true, .id = *remote_id, .commit = op == WIRE_OP_DECIDE, .owner = call->owner};
    struct outgoing *out = outgoing_make(wire_txn_bytes_most(&txn));
    if (!out)
        return NULL;
    outgoing_add(out, out->memory, (size_t)(wire_put_txn(out->memory, call->id, 0, op, &txn) - out->memory));
    return out;
}

void txn_peers_send(struct txn_peers *peers, uint32_t node, const struct peer_call *call,
                    const struct lane_id *remote_id, uint64_t now_ns)
{
    MC_ASSERT(node < config_node_count(peers->config) && node != peers->self &&
              (call->message == TXN_RESOLVE || call->message == TXN_COMMIT));
    struct peer *peer = &peers->peer[node];
    struct peer_call numbered = *call;
    if (dialler_is_backing_off(&peers->dialler, node, now_ns) ||
        (!peer->call && !(peer->call = calloc(PEER_CALLS_MAX, sizeof *peer->call))))
        return;
    numbered.id = peer->last_id + 1;
    struct peer_call *slot = &peer->call[numbered.id % PEER_CALLS_MAX];
    /* a decision must be durable or replicated here before other nodes apply it */
    if (slot->id != 0 || !feed_wait(peers->feed))
        return;
    struct outgoing *out = build_request(&numbered, remote_id);
    if (!out)
        return;
    *slot = numbered;
    peer->last_id = numbered.id;
    if (peer->calls++ == 0)
        peer->active_ns = now_ns;
    dialler_send(&peers->dialler, node, out);
}

void txn_peers_tick(struct txn_peers *peers, uint64_t now_ns)
{
    for (uint32_t i = 0; i < config_node_count(peers->config); i++) {
        struct peer *peer = &peers->peer[i];
        uint64_t timeout_ns = peers->config->node[i].second_address.port ? FAILOVER_TIMEOUT_NS : RESPONSE_TIMEOUT_NS;
        if (peer->calls > 0 && now_ns > peer->active_ns)
            dialler_drop_if_overdue(&peers->dialler, i, now_ns - peer->active_ns, timeout_ns);
    }
}

/* ---- startup and shutdown ---- */

enum mcomp_status txn_peers_open(struct txn_peers *peers, const struct config *config, uint32_t self,
                                 struct ev_loop *loop, peer_response_cb *answer, void *arg, struct feed *feed,
                                 struct err *err)
{
    const struct dialler_callbacks calls = {
        .build_greeting = build_hello, .frame = frame_cb, .lost = lost_cb, .arg = peers};
    *peers = (struct txn_peers){.config = config, .self = self, .answer = answer, .arg = arg, .feed = feed};
    peers->peer = calloc(GRID_NODES_MAX, sizeof *peers->peer);
    if (!peers->peer)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for connections to %u nodes", config->nodes);
    arena_init(&peers->arena);
    return dialler_open(&peers->dialler, config, LOOKUP_SERVERS, loop, FRAME_OVERHEAD_BYTES, &calls, err);
}

void txn_peers_close(struct txn_peers *peers)
{
    if (!peers->peer)
        return;
    dialler_close(&peers->dialler);
    for (uint32_t i = 0; i < GRID_NODES_MAX; i++)
        free(peers->peer[i].call);
    arena_close(&peers->arena);
    free(peers->peer);
    peers->peer = NULL;
}
