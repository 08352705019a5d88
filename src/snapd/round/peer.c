/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/round/peer.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "config/addresses.h"
#include "net/wire/wire.h"
#include "snapd/round/member.h"

typedef Mcomp__Snapshot__V1__Request Request;

const char *peers_place(const struct config *config, uint32_t node, char text[PEER_PLACE_BYTES])
{
    const struct config_node *at = config_addresses(config, node);
    bool twofold = at->second_snapshot_address.port != 0;
    snprintf(text, PEER_PLACE_BYTES, "%s%s%s", at->snapshot_address.text, twofold ? " or " : "", twofold ? at->second_snapshot_address.text : "");
    return text;
}

/* ---- answers ---- */

/** The dialler's call: the node could not be reached, or its connection is lost. */
static void lost_cb(void *arg, uint32_t node, const struct err *err)
{
    struct peers *peers = arg;
    struct err told;
    char place[PEER_PLACE_BYTES];
    err_set(&told, MCOMP_UNAVAILABLE, "the snapshot process at %s: %s", peers_place(peers->config, node, place), err->text);
    peers->peer[node].calls = 0;
    peers->callbacks.lost(peers->callbacks.arg, node, &told);
}

/** Take the call with this id out. false: there is none. */
static bool take_call(struct peer *peer, uint64_t id, struct peer_call *call)
{
    for (uint32_t i = 0; i < peer->calls; i++) {
        if (peer->call[i].id != id)
            continue;
        *call = peer->call[i];
        memmove(&peer->call[i], &peer->call[i + 1], (--peer->calls - i) * sizeof *call);
        return true;
    }
    return false;
}

/** The dialler's call. */
static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct peers *peers = arg;
    struct exchange_response response;
    struct peer_call call;
    struct err err;
    bool sound = exchange_response_decode(&response, body, bytes);
    if (sound && dialler_is_greeting(&peers->dialler, node)) {
        if (exchange_check_greeting(node, &response, &err) == MCOMP_OK)
            dialler_accept(&peers->dialler, node);
        else
            dialler_refuse(&peers->dialler, node, &err);
        return;
    }
    if (sound && take_call(&peers->peer[node], response.id, &call)) {
        peers->callbacks.answer(peers->callbacks.arg, node, &call, &response);
        return;
    }
    err_set(&err, MCOMP_INTERNAL, "unexpected response");
    dialler_refuse(&peers->dialler, node, &err);
}

/** The dialler's call. */
static struct outgoing *greet(void *arg, uint32_t node UNUSED)
{
    return exchange_greeting(((const struct peers *)arg)->config->grid);
}

/* ---- asking ---- */

static struct outgoing *make_request(const struct config *config, const struct peer_call *call)
{
    Request request = MCOMP__SNAPSHOT__V1__REQUEST__INIT;
    Mcomp__Snapshot__V1__Freeze freeze = MCOMP__SNAPSHOT__V1__FREEZE__INIT;
    Mcomp__Snapshot__V1__Cut cut = MCOMP__SNAPSHOT__V1__CUT__INIT;
    Mcomp__Snapshot__V1__Unfreeze unfreeze = MCOMP__SNAPSHOT__V1__UNFREEZE__INIT;
    Mcomp__Snapshot__V1__Pull pull = MCOMP__SNAPSHOT__V1__PULL__INIT;
    Mcomp__Snapshot__V1__End end = MCOMP__SNAPSHOT__V1__END__INIT;
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    Mcomp__Snapshot__V1__Mark mark = MCOMP__SNAPSHOT__V1__MARK__INIT;
    request.id = call->id;
    request.grid = (char *)config->grid;
    switch (call->op) {
    case PEER_PING:
        request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY;
        request.round_query = &query;
        break;
    case PEER_FREEZE:
        freeze.round = call->round;
        freeze.lease_ms = call->lease_ms;
        freeze.segment_size = config->segment_size;
        freeze.nodes = config->nodes;
        freeze.node_count = call->node_count;
        request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_FREEZE;
        request.freeze = &freeze;
        break;
    case PEER_CUT:
        cut.round = call->round;
        request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_CUT;
        request.cut = &cut;
        break;
    case PEER_UNFREEZE:
        unfreeze.round = call->round;
        request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_UNFREEZE;
        request.unfreeze = &unfreeze;
        break;
    case PEER_END:
        end.round = call->round;
        request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_END;
        request.end = &end;
        break;
    case PEER_PULL:
        pull.round = call->round;
        pull.offset = call->offset;
        pull.max_bytes = call->bytes;
        pull.base_round = call->base_round;
        pull.differential = call->differential;
        request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_PULL;
        request.pull = &pull;
        break;
    case PEER_MARK:
        mark.number = call->mark;
        mark.step = (Mcomp__Snapshot__V1__Mark__Step)call->step;
        mark.lease_ms = call->lease_ms;
        mark.node_count = call->node_count;
        mark.time_ns = call->time_ns;
        mark.shift_ns = call->shift_ns;
        mark.measured = call->measured;
        mark.idle = call->idle;
        if (call->seen)
            mark.seen = (ProtobufCBinaryData){JOURNAL_POINTS * sizeof *call->seen, (uint8_t *)call->seen};
        request.op_case = MCOMP__SNAPSHOT__V1__REQUEST__OP_MARK;
        request.mark = &mark;
        break;
    }
    return outgoing_message(&request.base);
}

/** Have this node's member answer a PULL. false: out of memory. */
static bool pull_own(struct peers *peers, const struct peer_call *call)
{
    struct task *task = calloc(1, sizeof *task);
    struct exchange_pull *own = calloc(1, sizeof *own);
    if (!task || !own) {
        free(task);
        free(own);
        return false;
    }
    *task = (struct task){.op = TASK_PULL, .id = call->id, .round = call->round, .offset = call->offset, .bytes = call->bytes, .own = own,
                          .base_round = call->base_round, .differential = call->differential};
    member_put(peers->snapd->member, task);
    return true;
}

void peers_take_own(struct peers *peers, struct task *task)
{
    static const char no_memory[] = "out of memory for an answer";
    uint32_t node = peers->snapd->node;
    struct exchange_response response = {.status = MCOMP_RESOURCE_EXHAUSTED, .text = no_memory, .text_bytes = sizeof no_memory - 1};
    struct peer_call call;
    size_t header;
    uint64_t body;
    if (task->own->next_offset) {
        response = (struct exchange_response){.result = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL, .pull = task->own};
    } else if (task->reply) { /* a message in one piece, as others get it */
        const struct iovec *frame = &task->reply->part[0];
        MC_ASSERT(wire_frame_peek(frame->iov_base, frame->iov_len, EXCHANGE_FRAME_BYTES_MAX, &header, &body) == WIRE_FRAME_WHOLE);
        MC_ASSERT(exchange_response_decode(&response, (const uint8_t *)frame->iov_base + header, (size_t)body));
    }
    if (take_call(&peers->peer[node], task->id, &call)) /* else the connection over which the round came is lost */
        peers->callbacks.answer(peers->callbacks.arg, node, &call, &response);
    task_free(task);
}

bool peers_send(struct peers *peers, uint32_t node, const struct peer_call *call)
{
    struct peer *peer = &peers->peer[node];
    if (dialler_state(&peers->dialler, node) == DIAL_CLOSED && (call->op == PEER_UNFREEZE || call->op == PEER_END))
        return false;
    if (peer->calls == PEER_CALLS_MAX)
        return false;
    struct peer_call *slot = &peer->call[peer->calls];
    *slot = *call;
    slot->id = ++peer->last_id;
    bool own = call->op == PEER_PULL && node == peers->snapd->node;
    struct outgoing *out = own ? NULL : make_request(peers->config, slot);
    if (own ? !pull_own(peers, slot) : !out)
        return false;
    peer->calls++; /* the answer cannot come before: this thread takes it */
    if (out)
        dialler_send(&peers->dialler, node, out);
    return true;
}

bool peers_await(const struct peers *peers, uint32_t node, enum peer_op op, uint32_t round)
{
    const struct peer *peer = &peers->peer[node];
    for (uint32_t i = 0; i < peer->calls; i++)
        if (peer->call[i].op == op && peer->call[i].round == round)
            return true;
    return false;
}

bool peers_are_connected(const struct peers *peers, uint32_t node)
{
    return dialler_state(&peers->dialler, node) == DIAL_OPEN;
}

void peers_reset(struct peers *peers, uint32_t node, const char *why)
{
    struct err err;
    err_set(&err, MCOMP_UNAVAILABLE, "%s", why);
    dialler_drop(&peers->dialler, node, &err);
}

void peers_forget(struct peers *peers, uint32_t node)
{
    MC_ASSERT(!peers_are_connected(peers, node));
    dialler_discard_queued(&peers->dialler, node);
    peers->peer[node].calls = 0;
}

bool peers_are_drained(const struct peers *peers)
{
    return dialler_is_drained(&peers->dialler);
}

void peers_trim(struct peers *peers)
{
    dialler_trim(&peers->dialler);
}

/* ---- life ---- */

enum mcomp_status peers_open(struct peers *peers, struct snapd *snapd, struct ev_loop *loop, const struct peers_calls *callbacks, struct err *err)
{
    const struct config *config = snapd->config;
    const struct dialler_callbacks calls = {.build_greeting = greet, .frame = frame_cb, .lost = lost_cb, .arg = peers};
    *peers = (struct peers){.snapd = snapd, .config = config, .callbacks = *callbacks};
    peers->peer = calloc(GRID_NODES_MAX, sizeof *peers->peer);
    if (!peers->peer)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for connections to %u nodes", config->nodes);
    enum mcomp_status code = dialler_open(&peers->dialler, config, LOOKUP_SNAPSHOT_PROCESSES, loop, EXCHANGE_FRAME_BYTES_MAX, &calls, err);
    if (code != MCOMP_OK) {
        free(peers->peer);
        peers->peer = NULL;
    }
    return code;
}

void peers_close(struct peers *peers)
{
    if (!peers->peer)
        return;
    dialler_close(&peers->dialler);
    free(peers->peer);
    peers->peer = NULL;
}
