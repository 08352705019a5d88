/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/internal.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "copies.pb-c.h"
#include "core/council/incarnation.h"
#include "net/link/stream.h"
#include "net/wire/wire.h"

typedef Mcomp__Copies__V1__Request Request;
typedef Mcomp__Copies__V1__Response Response;

/** A connection from a polling process. */
struct council_poller {
    struct council_poller *next;
    struct council_service *service; /* borrowed */
    struct stream stream;            /* The connection. Once it is closed, this struct is due to be freed. */
    bool is_known;                   /* The process has identified itself. */
    bool is_pending;                 /* The poll in `id` and `poll` has not been answered yet. */
    uint64_t id;
    struct council_poll_request poll;
};

/* ---- authentication ---- */

static enum mcomp_status check_sender(const struct config *config, const struct identity *identity,
                                      const Mcomp__Copies__V1__Sender *sender, struct err *err)
{
    if (!sender)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the first message of a connection must identify the sender");
    if (strcmp(sender->grid, config->grid) != 0 || sender->nodes != config->nodes ||
        sender->segment_size != config->segment_size || sender->node >= GRID_NODES_MAX)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "this is grid \"%s\", with %" PRIu32 " nodes of %" PRIu64
                       " bytes: give all processes the same mcomp.cfg",
                       config->grid, config->nodes, config->segment_size);
    if (sender->node >= config_node_count(config))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "node %" PRIu32 " has not joined this grid: give all processes the same mcomp.cfg",
                       sender->node);
    if (identity && (identity->role != IDENTITY_NODE || identity->node != sender->node))
        return err_set(err, MCOMP_PERMISSION_DENIED,
                       "only the processes of node %" PRIu32
                       " may ask for it: give this one the node's own certificate",
                       sender->node);
    return MCOMP_OK;
}

/* ---- replies ---- */

static struct outgoing *build_reply(const struct council_service *service, uint64_t id,
                                    const struct council_poll_request *request)
{
    Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    Mcomp__Copies__V1__AskResult result = MCOMP__COPIES__V1__ASK_RESULT__INIT;
    Mcomp__Copies__V1__Row row = MCOMP__COPIES__V1__ROW__INIT;
    struct council_leader *leader = council_voter_leader(service->voter);
    char waits[ERR_TEXT_BYTES] = "";
    if (leader) {
        const struct council_row from = council_voter_row(service->voter, request->node);
        row.entry = from.entry;
        row.reign = from.primary_epoch;
        row.second = from.side == COUNCIL_SECOND;
        row.has_backup = from.has_backup;
        row.had_backup = from.had_backup;
        row.home_start = from.start_id[COUNCIL_HOME];
        row.second_start = from.start_id[COUNCIL_SECOND];
        result.row = &row;
        result.word = council_leader_next_token(leader);
        result.obstacle =
            (Mcomp__Copies__V1__AskResult__Obstacle)council_leader_get_obstacle(leader, request->node, &from);
    } else {
        if (service->voter && service->leader == UINT32_MAX)
            council_voter_explain_no_leader(service->voter, waits);
        result.leader = service->leader + 1;
        result.waits = waits;
    }
    /* The table may have arrived after this connection was admitted. If the replacement leads, its predecessor has no
     * other way to find out, because a process never polls its own address. */
    if (service->voter)
        result.superseded = incarnation_is_superseded(
            request->start_id, council_voter_row(service->voter, request->node).start_id[request->side]);
    const struct reported_journal *journal = &service->journal[request->node][request->side];
    result.rolled_back = journal->was_rolled_back && journal->start_id == request->start_id;
    response.id = id;
    response.status = wire_status_put(MCOMP_OK);
    response.result_case = MCOMP__COPIES__V1__RESPONSE__RESULT_ASK;
    response.ask = &result;
    return outgoing_message(&response.base);
}

static void send_reply(struct council_poller *poller)
{
    struct outgoing *out = build_reply(poller->service, poller->id, &poller->poll);
    poller->is_pending = false;
    if (out)
        stream_send(&poller->stream, out);
    else
        stream_close(&poller->stream); /* the process reconnects and polls again */
}

/** Returns true if there is an update for the process that sent this poll. */
static bool has_update(const struct council_service *service, const struct council_poll_request *request)
{
    const struct council_leader *leader = council_voter_leader(service->voter);
    if (!leader)
        return !service->voter || service->leader != UINT32_MAX;
    return council_voter_row(service->voter, request->node).entry > request->seen_entry ||
           council_leader_is_waiting_for(leader, request->node, request->side);
}

/** Sends a response, as far as the socket accepts it, and closes the connection. */
static void send_and_close(struct council_poller *poller, const Response *response)
{
    struct outgoing *out = outgoing_message(&response->base);
    if (out)
        (void)channel_send(&poller->stream.channel, out->part, 1);
    free(out);
    stream_close(&poller->stream);
}

static void reject_poller(struct council_poller *poller, uint64_t id, const struct err *err)
{
    Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    response.id = id;
    response.status = wire_status_put(err->code);
    response.message = (char *)err->text;
    send_and_close(poller, &response);
}

/** Lists the first few processes that a recovered council waits for. The text is empty unless this member leads. */
static void list_missing(const struct council_service *service, char text[ERR_TEXT_BYTES])
{
    const struct council_leader *leader = council_voter_leader(service->voter);
    size_t used = 0;
    text[0] = '\0';
    for (uint32_t i = 0; leader && i < 2 * config_node_count(service->config) && used < ERR_TEXT_BYTES / 4; i++)
        if (council_leader_is_missing(leader, i / 2, (enum council_side)(i % 2)))
            used += (size_t)snprintf(text + used, ERR_TEXT_BYTES - used, "%snode %" PRIu32 "'s %s process",
                                     used ? ", " : "", i / 2, i % 2 == COUNCIL_SECOND ? "second" : "home");
}

/** Handles a request of `mcomp recover`. It comes here rather than to the server, because a primary sends nothing while
 *  it has neither its backup nor a council. */
static void handle_command(struct council_poller *poller, const Request *request)
{
    const struct council_service *service = poller->service;
    const struct identity *identity = channel_peer(&poller->stream.channel);
    const Mcomp__Copies__V1__Ask *ask = request->ask;
    Response response = MCOMP__COPIES__V1__RESPONSE__INIT;
    Mcomp__Copies__V1__AskResult result = MCOMP__COPIES__V1__ASK_RESULT__INIT;
    char waits[ERR_TEXT_BYTES] = "", missing[ERR_TEXT_BYTES];
    struct err err = {.code = MCOMP_OK};
    bool starts = ask->command == MCOMP__COPIES__V1__ASK__COMMAND__COMMAND_RECOVER;
    if (identity && identity->role != IDENTITY_ADMIN && identity->role != IDENTITY_NODE)
        err_set(&err, MCOMP_PERMISSION_DENIED, "recovering the council needs an administrator's certificate");
    else if (strcmp(ask->grid, service->config->grid) != 0)
        err_set(&err, MCOMP_FAILED_PRECONDITION, "this is grid \"%s\": use its mcomp.cfg", service->config->grid);
    if (err.code != MCOMP_OK) {
        reject_poller(poller, request->id, &err);
        return;
    }
    if (service->voter && service->leader == UINT32_MAX)
        council_voter_explain_no_leader(service->voter, waits);
    result.leader = service->leader + 1;
    result.waits = waits;
    list_missing(service, missing);
    result.missing = missing;
    result.can_recover = council_voter_recover(service->voter, starts);
    response.id = request->id;
    response.status = wire_status_put(MCOMP_OK);
    response.result_case = MCOMP__COPIES__V1__RESPONSE__RESULT_ASK;
    response.ask = &result;
    send_and_close(poller, &response);
}

/* ---- connections ---- */

/** Notices a process that served its node alone, and has returned with a shorter journal. */
static void check_journal(struct reported_journal *known, const struct council_poll_request *poll)
{
    if (poll->loading)
        return;
    if (poll->start_id != known->start_id)
        known->was_rolled_back = poll->replayed && poll->history == known->history && poll->lsn < known->lsn;
    known->start_id = poll->start_id;
    known->history = poll->alone_history;
    known->lsn = poll->alone_lsn;
}

static void handle_poll(struct council_poller *poller, uint64_t id, const Mcomp__Copies__V1__Ask *from)
{
    struct council_service *service = poller->service;
    struct council_poll_request *request = &poller->poll;
    if (poller->is_pending) /* a new poll supersedes the pending one */
        send_reply(poller);
    *request = (struct council_poll_request){
        .node = request->node,
        .side = request->side,
        .seen_entry = from->seen,
        .start_id = from->start,
        .has_copy = from->has_copy,
        .generation = from->generation,
        .lsn = from->lsn,
        .history = from->history,
        .predecessor = from->predecessor,
        .replayed = from->replayed,
        .stopping = from->stopping,
        .loading = from->loading,
        .alone_history = from->alone_history,
        .alone_lsn = from->alone_lsn,
        .token = from->word,
    };
    check_journal(&service->journal[request->node][request->side], request);
    /* the backup may be the faulty one, so the leader checks for itself */
    request->partner_unreachable = from->partner_unreachable && council_voter_leader(service->voter) &&
                                   port_probe_is_closed(service->probe, request->node,
                                                        request->side == COUNCIL_HOME ? COUNCIL_SECOND : COUNCIL_HOME);
    request->proposal = from->wish <= COUNCIL_SWITCH ? (enum council_kind)from->wish : COUNCIL_NOTHING;
    poller->id = id;
    poller->is_pending = true;
    bool can_wait = council_voter_leader(service->voter) ? council_voter_record_poll(service->voter, request)
                                                         : service->voter && service->leader == UINT32_MAX;
    if (!can_wait || from->sender) /* otherwise hold the reply until something changes */
        send_reply(poller);
}

/** Validates the sender in a connection's first message, and closes older connections from the same side of that
 *  node. */
static enum mcomp_status admit_poller(struct council_poller *poller, const Mcomp__Copies__V1__Sender *sender,
                                      struct err *err)
{
    if (poller->is_known)
        return MCOMP_OK;
    enum mcomp_status code = check_sender(poller->service->config, channel_peer(&poller->stream.channel), sender, err);
    if (code != MCOMP_OK)
        return code;
    poller->poll.node = sender->node;
    poller->poll.side = sender->second ? COUNCIL_SECOND : COUNCIL_HOME;
    /* close connections from the same process or its predecessor */
    for (struct council_poller *older = poller->service->pollers; older; older = older->next)
        if (older->is_known && older->poll.node == poller->poll.node && older->poll.side == poller->poll.side)
            stream_close(&older->stream);
    poller->is_known = true;
    return MCOMP_OK;
}

static void frame_cb(void *arg, const uint8_t *body, size_t bytes)
{
    struct council_poller *poller = arg;
    struct err err;
    Request *request = mcomp__copies__v1__request__unpack(NULL, bytes, body);
    if (!request || request->op_case != MCOMP__COPIES__V1__REQUEST__OP_ASK) {
        err_set(&err, MCOMP_INVALID_ARGUMENT, "the frame is not a valid Request to the council");
        reject_poller(poller, request ? request->id : 0, &err);
    } else if (request->ask->command != MCOMP__COPIES__V1__ASK__COMMAND__COMMAND_UNSPECIFIED) {
        handle_command(poller, request);
    } else if (admit_poller(poller, request->ask->sender, &err) == MCOMP_OK) {
        handle_poll(poller, request->id, request->ask);
    } else {
        reject_poller(poller, request->id, &err);
    }
    mcomp__copies__v1__request__free_unpacked(request, NULL);
}

/** Nothing to do: council_service_send_replies() frees closed connections. */
static void ended_cb(void *arg UNUSED, const struct err *err UNUSED)
{
}

void council_service_accept(struct council_service *service, struct channel *channel, const uint8_t *bytes,
                            size_t count)
{
    static const struct stream_calls calls = {.frame = frame_cb, .ended = ended_cb};
    struct council_poller *poller = calloc(1, sizeof *poller);
    if (!poller || !stream_open(&poller->stream, &calls, poller, service->loop, channel, FRAME_OVERHEAD_BYTES)) {
        free(poller);
        channel_close(channel); /* the process reconnects and polls again */
        return;
    }
    poller->service = service;
    poller->next = service->pollers;
    service->pollers = poller;
    if (!stream_put_back(&poller->stream, bytes, count))
        stream_close(&poller->stream);
}

void council_service_send_replies(struct council_service *service, bool all)
{
    for (struct council_poller **at = &service->pollers, *poller; (poller = *at) != NULL;) {
        if (poller->is_pending && stream_is_open(&poller->stream) && (all || has_update(service, &poller->poll)))
            send_reply(poller);
        if (stream_is_open(&poller->stream)) {
            at = &poller->next;
            continue;
        }
        *at = poller->next;
        free(poller);
    }
}

void council_service_close(struct council_service *service)
{
    while (service->pollers) {
        struct council_poller *poller = service->pollers;
        service->pollers = poller->next;
        stream_close(&poller->stream);
        free(poller);
    }
}
