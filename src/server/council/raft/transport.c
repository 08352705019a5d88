/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/transport.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/time_units.h"
#include "config/addresses.h"
#include "copies.pb-c.h"
#include "net/wire/wire.h"
#include "server/council/raft/message.h"

#define UNSENT_MAX (4u << 20)                /* Frames are dropped while this many bytes are queued for a voter. */
#define PEER_TIMEOUT_NS UINT64_C(2000000000) /* A live voter sends a heartbeat every TRANSPORT_TICK_MS. */
#define STATE_NEW 0u                         /* Values of the one-byte Join.state. */
#define STATE_MEMBER 1u

struct inbound {
    struct inbound *next;
    struct transport *transport; /* borrowed */
    struct stream stream;
    uint32_t node;
    uint64_t id;
    char address[CONFIG_HOST_BYTES + 8]; /* Sender.address of its Join. */
    uint64_t received_ns;
    bool refused; /* Rejected; stays open only to deliver the error. */
};

/* ---- inbound connections ---- */

/** Detaches the connection from its peer and ignores its further messages. */
static void detach_inbound(struct inbound *inbound)
{
    if (!inbound->refused && inbound->transport->peer[inbound->node].inbound == inbound)
        inbound->transport->peer[inbound->node].inbound = NULL;
    inbound->refused = true;
}

static void drop_inbound(struct inbound *inbound)
{
    struct transport *transport = inbound->transport;
    struct inbound **at = &transport->inbounds;
    while (*at != inbound)
        at = &(*at)->next;
    *at = inbound->next;
    detach_inbound(inbound);
    stream_close(&inbound->stream);
    free(inbound);
}

static void inbound_frame(void *arg, const uint8_t *body, size_t bytes)
{
    struct inbound *inbound = arg;
    struct transport *transport = inbound->transport;
    inbound->received_ns = clock_mono_ns();
    if (inbound->refused || transport->receive(transport->arg, inbound->node, inbound->id, body, bytes))
        return;
    log_line(LOG_WARN, "council", "receive", "",
             "a message of the voter of node %" PRIu32 " is malformed: use the same version of mcomp on all machines",
             inbound->node);
    detach_inbound(inbound);
    stream_finish(&inbound->stream);
}

static void inbound_ended(void *arg, const struct err *err UNUSED)
{
    drop_inbound(arg);
}

static const struct stream_calls inbound_calls = {.frame = inbound_frame, .ended = inbound_ended};

/** Checks that a Join comes from an authenticated voter of our grid. */
static enum mcomp_status check_join(const struct transport *transport, const struct channel *channel,
                                    const Mcomp__Copies__V1__Join *join, struct err *err)
{
    const Mcomp__Copies__V1__Sender *sender = join->sender;
    const struct identity *identity = channel_peer(channel);
    if (!sender || join->id == 0 || join->state.len == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the sender is not a voter of the council");
    if (strcmp(sender->grid, transport->config->grid) != 0 || sender->nodes != transport->config->nodes)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the grid here is \"%s\" with %" PRIu32 " nodes: use the same mcomp.cfg on all machines",
                       transport->config->grid, transport->config->nodes);
    if (sender->second || sender->node >= transport->voters || sender->node == transport->self)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the voters are the home processes of the nodes 0 to %" PRIu32
                       ", and this is the one of node %" PRIu32,
                       transport->voters - 1, transport->self);
    const struct transport_peer *peer = &transport->peer[sender->node];
    /* A newcomer has passed council_admission_check(), so a voter at another address is no longer listed. At the same
     * address, the newcomer is rejected; if the old connection is dead, it times out shortly. But the voter that
     * our log names always gets in, or a replaced machine that connects first could prevent an election. */
    if (peer->inbound && peer->id != join->id && engine_voter_id(transport->engine, sender->node) != join->id &&
        (!sender->address[0] || strcmp(sender->address, peer->inbound->address) == 0))
        return err_set(err, MCOMP_UNAVAILABLE,
                       "another server speaks for node %" PRIu32 ": if it runs twice, stop one of them", sender->node);
    if (tls_context_get_default() && (!identity || identity->role != IDENTITY_NODE || identity->node != sender->node))
        return err_set(err, MCOMP_PERMISSION_DENIED,
                       "only the server of node %" PRIu32 " may speak for it, with a certificate of that node",
                       sender->node);
    return MCOMP_OK;
}

static struct outgoing *build_join_response(enum mcomp_status code, const struct err *err, bool rolled_back)
{
    Mcomp__Copies__V1__Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    Mcomp__Copies__V1__JoinResult result = MCOMP__COPIES__V1__JOIN_RESULT__INIT;
    response.status = wire_status_put(code);
    if (rolled_back) {
        result.rolled_back = true;
        response.result_case = MCOMP__COPIES__V1__RESPONSE__RESULT_JOIN;
        response.join = &result;
    }
    if (code != MCOMP_OK)
        response.message = (char *)err->text;
    return outgoing_message(&response.base);
}

static void accept_inbound(struct inbound *inbound, const Mcomp__Copies__V1__Join *join)
{
    struct transport_peer *peer = &inbound->transport->peer[join->sender->node];
    inbound->node = join->sender->node;
    inbound->id = join->id;
    snprintf(inbound->address, sizeof inbound->address, "%s", join->sender->address);
    if (dialler_has_moved(&inbound->transport->dialler, inbound->node)) { /* the previous voter may still be running */
        struct err err;
        err_set(&err, MCOMP_UNAVAILABLE, "its address has changed");
        dialler_drop(&inbound->transport->dialler, inbound->node, &err);
    }
    if (peer->inbound)
        drop_inbound(peer->inbound);
    peer->inbound = inbound;
    peer->id = join->id;
    peer->is_new = join->state.data[0] == STATE_NEW;
    peer->is_blank = peer->has_progress = false;
}

void transport_accept(struct transport *transport, struct channel *channel, const uint8_t *join_bytes, size_t count)
{
    struct err err;
    Mcomp__Copies__V1__Join *join = mcomp__copies__v1__join__unpack(NULL, count, join_bytes);
    struct inbound *inbound = calloc(1, sizeof *inbound);
    enum mcomp_status code = join ? check_join(transport, channel, join, &err)
                                  : err_set(&err, MCOMP_INVALID_ARGUMENT, "the message is malformed");
    bool rolled_back = join && code == MCOMP_OK &&
                       witness_record_join(&transport->witness, join->sender->node, join->run, join->version);
    struct outgoing *response = build_join_response(code, &err, rolled_back);
    if (!inbound || !response ||
        !stream_open(&inbound->stream, &inbound_calls, inbound, transport->loop, channel, COUNCIL_MESSAGE_BYTES)) {
        channel_close(channel);
        free(inbound);
        free(response);
    } else {
        inbound->transport = transport;
        inbound->refused = code != MCOMP_OK;
        inbound->received_ns = clock_mono_ns();
        inbound->next = transport->inbounds;
        transport->inbounds = inbound;
        stream_send(&inbound->stream, response);
        if (code == MCOMP_OK)
            accept_inbound(inbound, join);
        else
            stream_finish(&inbound->stream);
    }
    if (join)
        mcomp__copies__v1__join__free_unpacked(join, NULL);
}

/* ---- outbound connections ---- */

/** Dialler callback: builds the Join request. */
static struct outgoing *build_join(void *arg, uint32_t node UNUSED)
{
    const struct transport *transport = arg;
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    Mcomp__Copies__V1__Join join = MCOMP__COPIES__V1__JOIN__INIT;
    Mcomp__Copies__V1__Sender sender = MCOMP__COPIES__V1__SENDER__INIT;
    uint8_t state = (uint8_t)(engine_is_new(transport->engine) ? STATE_NEW : STATE_MEMBER);
    join.id = transport->engine->store.id;
    join.run = transport->engine->store.run;
    join.version = transport->engine->store.opened_version;
    sender.grid = (char *)transport->config->grid;
    sender.node = transport->self;
    sender.nodes = transport->config->nodes;
    sender.segment_size = transport->config->segment_size;
    sender.address = (char *)transport->config->node[transport->self].address.text;
    join.sender = &sender;
    join.state = (ProtobufCBinaryData){1, &state};
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_JOIN;
    request.join = &join;
    return outgoing_message(&request.base);
}

/** Dialler callback: handles the response to Join, the only frame expected on an outbound connection. */
static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct transport *transport = arg;
    struct err err;
    Mcomp__Copies__V1__Response *response = mcomp__copies__v1__response__unpack(NULL, bytes, body);
    enum mcomp_status code = response ? wire_status_get(response->status) : MCOMP_INTERNAL;
    if (code == MCOMP_OK && dialler_is_greeting(&transport->dialler, node)) {
        dialler_accept(&transport->dialler, node);
        if (response->result_case == MCOMP__COPIES__V1__RESPONSE__RESULT_JOIN && response->join->rolled_back)
            transport->is_rolled_back = true;
    } else {
        err_set(&err, code == MCOMP_OK ? MCOMP_INTERNAL : code, "%s",
                response && code != MCOMP_OK ? response->message : "unexpected answer");
        dialler_refuse(&transport->dialler, node, &err);
    }
    if (response)
        mcomp__copies__v1__response__free_unpacked(response, NULL);
}

/** Dialler callback: logs a failed connection. */
static void lost_cb(void *arg, uint32_t node, const struct err *err)
{
    struct transport *transport = arg;
    char keys[32];
    snprintf(keys, sizeof keys, "node=%" PRIu32, node);
    if (dialler_should_log(&transport->dialler, node, err))
        log_line(LOG_WARN, "council", "connect", keys, "cannot reach the voter at %s: %s",
                 config_addresses(transport->config, node)->address.text, err->text);
}

void transport_send(struct transport *transport, uint32_t node, struct outgoing *out)
{
    struct dialler_conn *dial =
        node < transport->voters && node != transport->self ? &transport->dialler.dial[node] : NULL;
    if (!out || !dial || dial->state != DIAL_OPEN || dial->stream.unsent > UNSENT_MAX) {
        free(out);
        return;
    }
    /* bypass the event loop, because this thread may block on its disk before it returns there */
    stream_borrow(&dial->stream);
    stream_send(&dial->stream, out);
    (void)stream_give_back(&dial->stream);
}

/* ---- timers ---- */

/** Connects to a voter if needed. Honors the dialler's backoff unless that voter has connected to us. */
static void connect_voter(struct transport *transport, uint32_t node, uint64_t now_ns)
{
    if (dialler_state(&transport->dialler, node) != DIAL_CLOSED ||
        (dialler_is_backing_off(&transport->dialler, node, now_ns) && !transport->peer[node].inbound))
        return;
    struct outgoing *out = raft_message_encode_heartbeat(0, 0, 0, NULL);
    if (out)
        dialler_send(&transport->dialler, node, out);
}

/** Drops both connections to voters whose heartbeats have stopped. A dead or partitioned host does not close them
 *  itself. */
static void drop_unresponsive(struct transport *transport, uint64_t now_ns)
{
    /* if this thread was stalled, missing heartbeats prove nothing */
    bool stalled = now_ns > transport->tick_ns + PEER_TIMEOUT_NS / 2;
    struct err err;
    err_set(&err, MCOMP_UNAVAILABLE, "it is not responding");
    for (struct inbound *inbound = transport->inbounds, *next; inbound; inbound = next) {
        next = inbound->next;
        if (stalled)
            inbound->received_ns = now_ns;
        const uint64_t sync_ns = engine_sync_ms(transport->engine, inbound->node) * NS_PER_MS;
        if (now_ns <= inbound->received_ns + PEER_TIMEOUT_NS + sync_ns)
            continue;
        if (!inbound->refused)
            dialler_drop(&transport->dialler, inbound->node, &err);
        drop_inbound(inbound);
    }
    transport->tick_ns = now_ns;
}

void transport_tick(struct transport *transport)
{
    uint64_t now_ns = clock_mono_ns();
    const struct engine *engine = transport->engine;
    const struct log_progress progress = engine_progress(engine);
    drop_unresponsive(transport, now_ns);
    for (uint32_t node = 0; node < transport->voters; node++) {
        if (node == transport->self)
            continue;
        connect_voter(transport, node, now_ns);
        uint64_t to = engine_is_new(engine) && transport->peer[node].inbound ? transport->peer[node].id : 0;
        transport_send(transport, node,
                       raft_message_encode_heartbeat(to, engine->store.version, engine_sync_ms(engine, transport->self),
                                                     engine->running ? &progress : NULL));
    }
}

void transport_reconnect(struct transport *transport)
{
    struct err err;
    err_set(&err, MCOMP_UNAVAILABLE, "we call again");
    for (uint32_t node = 0; node < transport->voters; node++) {
        if (node == transport->self)
            continue;
        transport->peer[node].is_blank = false; /* it may have been confirmed to our previous ID */
        (void)dialler_should_log(&transport->dialler, node, &err);
        dialler_drop(&transport->dialler, node, &err);
    }
}

/* ---- startup and shutdown ---- */

enum mcomp_status transport_open(struct transport *transport, struct err *err)
{
    const struct dialler_callbacks calls = {
        .build_greeting = build_join, .frame = frame_cb, .lost = lost_cb, .arg = transport};
    transport->voters = consensus_voters(transport->config);
    return dialler_open(&transport->dialler, transport->config, LOOKUP_HOME_PROCESSES, transport->loop,
                        FRAME_OVERHEAD_BYTES, &calls, err);
}

void transport_close(struct transport *transport)
{
    for (struct inbound *inbound = transport->inbounds, *next; inbound; inbound = next) {
        next = inbound->next;
        drop_inbound(inbound);
    }
    dialler_close(&transport->dialler);
}
