/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/internal.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "copies.pb-c.h"
#include "net/link/stream.h"
#include "net/wire/wire.h"

typedef Mcomp__Copies__V1__Request Request;
typedef Mcomp__Copies__V1__Response Response;

/** A connection from a polling process. */
struct council_caller {
    struct council_caller *next;
    struct council_service *service; /* borrowed */
    struct stream stream;      /* Once it is closed, the caller is due to be freed. */
    bool is_known;             /* The process has identified itself. */
    bool waits;                /* The poll in `id` and `ask` has not been answered yet. */
    uint64_t id;
    struct council_poll_request ask;
};

/* ---- authentication ---- */

static enum mcomp_status check_sender(const struct config *config, const struct identity *identity, const Mcomp__Copies__V1__Sender *sender, struct err *err)
{
    if (!sender)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the first message of a connection must say who asks");
    if (strcmp(sender->grid, config->grid) != 0 || sender->nodes != config->nodes || sender->segment_size != config->segment_size ||
        sender->node >= config->nodes)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "this is grid \"%s\", with %" PRIu32 " nodes of %" PRIu64 " bytes: give all processes the same mcomp.cfg", config->grid,
                       config->nodes, config->segment_size);
    if (identity && (identity->role != IDENTITY_NODE || identity->node != sender->node))
        return err_set(err, MCOMP_PERMISSION_DENIED, "only the processes of node %" PRIu32 " may ask for it: give this one the node's own certificate",
                       sender->node);
    return MCOMP_OK;
}

/* ---- replies ---- */

static struct outgoing *build_reply(const struct council_service *service, uint64_t id, const struct council_poll_request *ask)
{
    Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    Mcomp__Copies__V1__AskResult result = MCOMP__COPIES__V1__ASK_RESULT__INIT;
    Mcomp__Copies__V1__Row row = MCOMP__COPIES__V1__ROW__INIT;
    struct council_leader *leader = council_voter_leader(service->voter);
    char waits[ERR_TEXT_BYTES] = "";
    if (leader) {
        const struct council_row from = council_voter_row(service->voter, ask->node);
        row.entry = from.entry;
        row.reign = from.reign;
        row.second = from.side == COUNCIL_SECOND;
        row.has_backup = from.has_backup;
        row.had_backup = from.had_backup;
        row.home_start = from.start[COUNCIL_HOME];
        row.second_start = from.start[COUNCIL_SECOND];
        result.row = &row;
        result.word = council_leader_next_token(leader);
    } else {
        if (service->voter && service->leader == UINT32_MAX)
            council_voter_explain(service->voter, waits);
        result.leader = service->leader + 1;
        result.waits = waits;
    }
    response.id = id;
    response.status = wire_status_put(MCOMP_OK);
    response.result_case = MCOMP__COPIES__V1__RESPONSE__RESULT_ASK;
    response.ask = &result;
    return outgoing_message(&response.base);
}

static void send_reply(struct council_caller *caller)
{
    struct outgoing *out = build_reply(caller->service, caller->id, &caller->ask);
    caller->waits = false;
    if (out)
        stream_send(&caller->stream, out);
    else
        stream_close(&caller->stream); /* the process reconnects and polls again */
}

/** Returns true if there is an update for the process that sent this poll. */
static bool has_update(const struct council_service *service, const struct council_poll_request *ask)
{
    const struct council_leader *leader = council_voter_leader(service->voter);
    if (!leader)
        return !service->voter || service->leader != UINT32_MAX;
    return council_voter_row(service->voter, ask->node).entry > ask->seen || council_leader_is_waiting_for(leader, ask->node, ask->side);
}

/** Sends an error, as far as the socket accepts it, and closes the connection. */
static void reject_caller(struct council_caller *caller, uint64_t id, const struct err *err)
{
    Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    response.id = id;
    response.status = wire_status_put(err->code);
    response.message = (char *)err->text;
    struct outgoing *out = outgoing_message(&response.base);
    if (out)
        (void)channel_send(&caller->stream.channel, out->part, 1);
    free(out);
    stream_close(&caller->stream);
}

/* ---- connections ---- */

static void handle_poll(struct council_caller *caller, uint64_t id, const Mcomp__Copies__V1__Ask *from)
{
    const struct council_service *service = caller->service;
    struct council_poll_request *ask = &caller->ask;
    if (caller->waits) /* a new poll supersedes the pending one */
        send_reply(caller);
    *ask = (struct council_poll_request){.node = ask->node, .side = ask->side, .seen = from->seen, .start = from->start, .has_copy = from->has_copy,
                                .generation = from->generation, .word = from->word};
    ask->wish = from->wish <= COUNCIL_SWITCH ? (enum council_kind)from->wish : COUNCIL_NOTHING;
    caller->id = id;
    caller->waits = true;
    bool can_wait = council_voter_leader(service->voter) ? council_voter_record_poll(service->voter, ask) : service->voter && service->leader == UINT32_MAX;
    if (!can_wait || from->sender) /* otherwise hold the reply until something changes */
        send_reply(caller);
}

/** Validates the sender in a connection's first message, and closes older connections from the same side of that node. */
static enum mcomp_status admit_caller(struct council_caller *caller, const Mcomp__Copies__V1__Sender *sender, struct err *err)
{
    if (caller->is_known)
        return MCOMP_OK;
    enum mcomp_status code = check_sender(caller->service->config, channel_peer(&caller->stream.channel), sender, err);
    if (code != MCOMP_OK)
        return code;
    caller->ask.node = sender->node;
    caller->ask.side = sender->second ? COUNCIL_SECOND : COUNCIL_HOME;
    for (struct council_caller *older = caller->service->callers; older; older = older->next) /* from this process or its predecessor */
        if (older->is_known && older->ask.node == caller->ask.node && older->ask.side == caller->ask.side)
            stream_close(&older->stream);
    caller->is_known = true;
    return MCOMP_OK;
}

static void frame_cb(void *arg, const uint8_t *body, size_t bytes)
{
    struct council_caller *caller = arg;
    struct err err;
    Request *request = mcomp__copies__v1__request__unpack(NULL, bytes, body);
    enum mcomp_status code = request && request->op_case == MCOMP__COPIES__V1__REQUEST__OP_ASK
                                 ? admit_caller(caller, request->ask->sender, &err)
                                 : err_set(&err, MCOMP_INVALID_ARGUMENT, "the frame is not a valid Request to the council");
    if (code == MCOMP_OK)
        handle_poll(caller, request->id, request->ask);
    else
        reject_caller(caller, request ? request->id : 0, &err);
    mcomp__copies__v1__request__free_unpacked(request, NULL);
}

/** Nothing to do: council_service_send_replies() frees closed connections. */
static void ended_cb(void *arg UNUSED, const struct err *err UNUSED)
{
}

void council_service_accept(struct council_service *service, struct channel *channel, const uint8_t *bytes, size_t count)
{
    static const struct stream_calls calls = {.frame = frame_cb, .ended = ended_cb};
    struct council_caller *caller = calloc(1, sizeof *caller);
    if (!caller || !stream_open(&caller->stream, &calls, caller, service->loop, channel, FRAME_OVERHEAD_BYTES)) {
        free(caller);
        channel_close(channel); /* the process reconnects and polls again */
        return;
    }
    caller->service = service;
    caller->next = service->callers;
    service->callers = caller;
    if (!stream_put_back(&caller->stream, bytes, count))
        stream_close(&caller->stream);
}

void council_service_send_replies(struct council_service *service, bool all)
{
    for (struct council_caller **at = &service->callers, *caller; (caller = *at) != NULL;) {
        if (caller->waits && stream_is_open(&caller->stream) && (all || has_update(service, &caller->ask)))
            send_reply(caller);
        if (stream_is_open(&caller->stream)) {
            at = &caller->next;
            continue;
        }
        *at = caller->next;
        free(caller);
    }
}

void council_service_close(struct council_service *service)
{
    while (service->callers) {
        struct council_caller *caller = service->callers;
        service->callers = caller->next;
        stream_close(&caller->stream);
        free(caller);
    }
}
