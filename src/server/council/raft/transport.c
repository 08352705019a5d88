/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/transport.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "copies.pb-c.h"
#include "net/wire/wire.h"
#include "server/council/raft/message.h"

#define UNSENT_MAX (4u << 20)             /* Frames are dropped while this many bytes are queued for a voter. */
#define SILENCE_NS UINT64_C(2000000000)   /* A live voter sends a heartbeat every TALK_TICK_MS. */
#define STATE_NEW 0u                      /* Values of the one-byte Join.state. */
#define STATE_MEMBER 1u

struct inbound {
    struct inbound *next;
    struct talk *talk; /* borrowed */
    struct stream stream;
    uint32_t node;
    uint64_t id;
    uint64_t heard_ns;
    bool refused;      /* Rejected; stays open only to deliver the error. */
};

/* ---- inbound connections ---- */

/** Detaches the connection from its peer and ignores its further messages. */
static void leave(struct inbound *inbound)
{
    if (!inbound->refused && inbound->talk->peer[inbound->node].inbound == inbound)
        inbound->talk->peer[inbound->node].inbound = NULL;
    inbound->refused = true;
}

static void drop_inbound(struct inbound *inbound)
{
    struct talk *talk = inbound->talk;
    struct inbound **at = &talk->inbounds;
    while (*at != inbound)
        at = &(*at)->next;
    *at = inbound->next;
    leave(inbound);
    stream_close(&inbound->stream);
    free(inbound);
}

static void inbound_frame(void *arg, const uint8_t *body, size_t bytes)
{
    struct inbound *inbound = arg;
    struct talk *talk = inbound->talk;
    inbound->heard_ns = clock_mono_ns();
    if (inbound->refused || talk->hear(talk->arg, inbound->node, inbound->id, body, bytes))
        return;
    log_line(LOG_WARN, "council", "receive", "", "a message of the voter of node %" PRIu32 " makes no sense: use the same version of mcomp on all machines",
             inbound->node);
    leave(inbound);
    stream_finish(&inbound->stream);
}

static void inbound_ended(void *arg, const struct err *err UNUSED)
{
    drop_inbound(arg);
}

static const struct stream_calls inbound_calls = {.frame = inbound_frame, .ended = inbound_ended};

/** Checks that a Join comes from an authenticated voter of our grid. */
static enum mcomp_status check_join(const struct talk *talk, const struct channel *channel, const Mcomp__Copies__V1__Join *join, struct err *err)
{
    const Mcomp__Copies__V1__Sender *sender = join->sender;
    const struct identity *who = channel_peer(channel);
    if (!sender || join->id == 0 || join->state.len == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "this is no voter of the council");
    if (strcmp(sender->grid, talk->config->grid) != 0 || sender->nodes != talk->config->nodes)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the grid here is \"%s\" with %" PRIu32 " nodes: use the same mcomp.cfg on all machines",
                       talk->config->grid, talk->config->nodes);
    if (sender->second || sender->node >= talk->voters || sender->node == talk->self)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the voters are the home processes of the nodes 0 to %" PRIu32 ", and this is the one of node %" PRIu32,
                       talk->voters - 1, talk->self);
    const struct talk_peer *peer = &talk->peer[sender->node];
    if (peer->inbound && peer->id != join->id) /* if the old one is dead, it times out shortly */
        return err_set(err, MCOMP_UNAVAILABLE, "another server speaks for node %" PRIu32 ": if it runs twice, stop one of them", sender->node);
    if (context_own() && (!who || who->role != IDENTITY_NODE || who->node != sender->node))
        return err_set(err, MCOMP_PERMISSION_DENIED, "only the server of node %" PRIu32 " may speak for it, with a certificate of that node", sender->node);
    return MCOMP_OK;
}

static struct outgoing *make_answer(enum mcomp_status code, const struct err *err)
{
    Mcomp__Copies__V1__Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    response.status = wire_status_put(code);
    if (code != MCOMP_OK)
        response.message = (char *)err->text;
    return outgoing_message(&response.base);
}

static void accept_inbound(struct inbound *inbound, const Mcomp__Copies__V1__Join *join)
{
    struct talk_peer *peer = &inbound->talk->peer[join->sender->node];
    inbound->node = join->sender->node;
    inbound->id = join->id;
    if (peer->inbound)
        drop_inbound(peer->inbound);
    peer->inbound = inbound;
    peer->id = join->id;
    peer->is_new = join->state.data[0] == STATE_NEW;
    peer->is_blank = false;
}

void talk_take(struct talk *talk, struct channel *channel, const uint8_t *join_bytes, size_t count)
{
    struct err err;
    Mcomp__Copies__V1__Join *join = mcomp__copies__v1__join__unpack(NULL, count, join_bytes);
    struct inbound *inbound = calloc(1, sizeof *inbound);
    enum mcomp_status code = join ? check_join(talk, channel, join, &err) : err_set(&err, MCOMP_INVALID_ARGUMENT, "this is no message");
    struct outgoing *answer = make_answer(code, &err);
    if (!inbound || !answer || !stream_open(&inbound->stream, &inbound_calls, inbound, talk->loop, channel, COUNCIL_MESSAGE_BYTES)) {
        channel_close(channel);
        free(inbound);
        free(answer);
    } else {
        inbound->talk = talk;
        inbound->refused = code != MCOMP_OK;
        inbound->heard_ns = clock_mono_ns();
        inbound->next = talk->inbounds;
        talk->inbounds = inbound;
        stream_send(&inbound->stream, answer);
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
static struct outgoing *greet(void *arg, uint32_t node UNUSED)
{
    const struct talk *talk = arg;
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    Mcomp__Copies__V1__Join join = MCOMP__COPIES__V1__JOIN__INIT;
    Mcomp__Copies__V1__Sender sender = MCOMP__COPIES__V1__SENDER__INIT;
    uint8_t state = STATE_NEW;
    bool is_new = false;
    talk->introduce(talk->arg, &join.id, &is_new);
    if (!is_new)
        state = STATE_MEMBER;
    sender.grid = (char *)talk->config->grid;
    sender.node = talk->self;
    sender.nodes = talk->config->nodes;
    sender.segment_size = talk->config->segment_size;
    join.sender = &sender;
    join.state = (ProtobufCBinaryData){1, &state};
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_JOIN;
    request.join = &join;
    return outgoing_message(&request.base);
}

/** Dialler callback: handles the response to Join, the only frame expected on an outbound connection. */
static void frame(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct talk *talk = arg;
    struct err err;
    Mcomp__Copies__V1__Response *response = mcomp__copies__v1__response__unpack(NULL, bytes, body);
    enum mcomp_status code = response ? wire_status_get(response->status) : MCOMP_INTERNAL;
    if (code == MCOMP_OK && dialler_is_greeting(&talk->dialler, node)) {
        dialler_accept(&talk->dialler, node);
    } else {
        err_set(&err, code == MCOMP_OK ? MCOMP_INTERNAL : code, "%s", response && code != MCOMP_OK ? response->message : "unexpected answer");
        dialler_refuse(&talk->dialler, node, &err);
    }
    if (response)
        mcomp__copies__v1__response__free_unpacked(response, NULL);
}

/** Dialler callback: logs a failed connection. */
static void lost(void *arg, uint32_t node, const struct err *err)
{
    struct talk *talk = arg;
    char keys[32];
    snprintf(keys, sizeof keys, "node=%" PRIu32, node);
    if (dialler_is_news(&talk->dialler, node, err))
        log_line(LOG_WARN, "council", "connect", keys, "cannot reach the voter at %s: %s", talk->config->node[node].address.text, err->text);
}

void talk_send(struct talk *talk, uint32_t node, struct outgoing *out)
{
    const struct dial *dial = node < talk->voters && node != talk->self ? &talk->dialler.dial[node] : NULL;
    if (!out || !dial || dial->state != DIAL_OPEN || dial->stream.unsent > UNSENT_MAX)
        free(out);
    else
        dialler_send(&talk->dialler, node, out);
}

/* ---- timers ---- */

/** Connects to a voter if needed. Honors the dialler's backoff unless that voter has connected to us. */
static void call(struct talk *talk, uint32_t node, uint64_t now_ns)
{
    if (dialler_state(&talk->dialler, node) != DIAL_CLOSED || (dialler_rests(&talk->dialler, node, now_ns) && !talk->peer[node].inbound))
        return;
    struct outgoing *out = message_make_empty(0);
    if (out)
        dialler_send(&talk->dialler, node, out);
}

/** Drops both connections to voters whose heartbeats have stopped. A dead or partitioned host does not close them itself. */
static void drop_silent(struct talk *talk, uint64_t now_ns)
{
    bool slept = now_ns > talk->tick_ns + SILENCE_NS / 2; /* we may have been stalled ourselves */
    struct err err;
    err_set(&err, MCOMP_UNAVAILABLE, "it is silent");
    for (struct inbound *inbound = talk->inbounds, *next; inbound; inbound = next) {
        next = inbound->next;
        if (slept)
            inbound->heard_ns = now_ns;
        if (now_ns <= inbound->heard_ns + SILENCE_NS)
            continue;
        if (!inbound->refused)
            dialler_drop(&talk->dialler, inbound->node, &err);
        drop_inbound(inbound);
    }
    talk->tick_ns = now_ns;
}

void talk_tick(struct talk *talk)
{
    uint64_t now_ns = clock_mono_ns(), id = 0;
    bool is_new = false;
    drop_silent(talk, now_ns);
    talk->introduce(talk->arg, &id, &is_new);
    for (uint32_t node = 0; node < talk->voters; node++) {
        if (node == talk->self)
            continue;
        call(talk, node, now_ns);
        talk_send(talk, node, message_make_empty(is_new && talk->peer[node].inbound ? talk->peer[node].id : 0));
    }
}

void talk_again(struct talk *talk)
{
    struct err err;
    err_set(&err, MCOMP_UNAVAILABLE, "we call again");
    for (uint32_t node = 0; node < talk->voters; node++) {
        if (node == talk->self)
            continue;
        (void)dialler_is_news(&talk->dialler, node, &err);
        dialler_drop(&talk->dialler, node, &err);
    }
}

/* ---- startup and shutdown ---- */

enum mcomp_status talk_open(struct talk *talk, struct err *err)
{
    const struct dialler_calls calls = {.greet = greet, .frame = frame, .lost = lost, .arg = talk};
    talk->voters = consensus_voters(talk->config);
    return dialler_open(&talk->dialler, talk->config, LOOKUP_HOME_PROCESSES, talk->loop, FRAME_OVERHEAD_BYTES, &calls, err);
}

void talk_close(struct talk *talk)
{
    while (talk->inbounds)
        drop_inbound(talk->inbounds);
    dialler_close(&talk->dialler);
}
