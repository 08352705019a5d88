/* SPDX-License-Identifier: Apache-2.0 */
#include "config/addresses.h"
#include "server/council/internal.h"

#include <stdio.h>

#include "base/clock.h"
#include "copies.pb-c.h"
#include "net/wire/wire.h"

#define TICK_S 0.05
/* The leader holds replies for 100 ms. After this long, poll the other voters too. */
#define LEADER_TIMEOUT_NS UINT64_C(250000000)
#define SEARCH_INTERVAL_NS UINT64_C(100000000) /* Interval for polling other voters while the leader is unknown. */
/* Interval while the leader is known; keeps connections ready for a failover. */
#define IDLE_INTERVAL_NS UINT64_C(5000000000)
/* While seeking a leader, reconnect after this long: the voter's host may have lost the connection. */
#define RECONNECT_TIMEOUT_NS UINT64_C(1000000000)

typedef Mcomp__Copies__V1__AskResult Result;

/* ---- sending polls ---- */

static struct outgoing *build_poll(struct council_poll *poll, uint64_t id, bool is_first)
{
    const struct config *config = poll->config;
    struct council_poll_request fields = {0};
    Mcomp__Copies__V1__Request request = MCOMP__COPIES__V1__REQUEST__INIT;
    Mcomp__Copies__V1__Ask ask = MCOMP__COPIES__V1__ASK__INIT;
    Mcomp__Copies__V1__Sender sender = MCOMP__COPIES__V1__SENDER__INIT;
    poll->fill(poll->arg, &fields);
    sender.grid = (char *)config->grid;
    sender.node = poll->node;
    sender.second = poll->side == COUNCIL_SECOND;
    sender.nodes = config->nodes;
    sender.segment_size = config->segment_size;
    sender.address = (char *)config_server_address(&config->node[poll->node], sender.second);
    ask.sender = is_first ? &sender : NULL;
    ask.seen = fields.seen_entry;
    ask.wish = fields.proposal;
    ask.start = fields.start_id;
    ask.has_copy = fields.has_copy;
    ask.generation = fields.generation;
    ask.lsn = fields.lsn;
    ask.history = fields.history;
    ask.predecessor = fields.predecessor;
    ask.replayed = fields.replayed;
    ask.stopping = fields.stopping;
    ask.loading = fields.loading;
    ask.partner_unreachable = fields.partner_unreachable;
    ask.alone_history = fields.alone_history;
    ask.alone_lsn = fields.alone_lsn;
    ask.word = poll->token;
    request.id = id;
    request.op_case = MCOMP__COPIES__V1__REQUEST__OP_ASK;
    request.ask = &ask;
    return outgoing_message(&request.base);
}

/** Dialler callback: builds the first poll of a connection, which is answered immediately. */
static struct outgoing *build_first_poll(void *arg, uint32_t node UNUSED)
{
    return build_poll(arg, 0, true);
}

/** Polls a voter, connecting first if needed. If out of memory, the next tick retries. */
static void send_poll(struct council_poll *poll, uint32_t voter)
{
    struct outgoing *out = build_poll(poll, poll->last_id + 1, false);
    if (!out)
        return;
    poll->voter[voter].id = ++poll->last_id;
    poll->voter[voter].sent_ns = clock_mono_ns();
    dialler_send(&poll->dialler, voter, out);
}

/** Returns true if the voter has answered the last poll, and that poll was sent at least `pause_ns` ago. */
static bool may_poll(const struct council_poll *poll, uint32_t voter, uint64_t pause_ns)
{
    bool is_self = voter == poll->node && poll->side == COUNCIL_HOME;
    return !is_self && poll->voter[voter].id == 0 && clock_mono_ns() >= poll->voter[voter].sent_ns + pause_ns;
}

static void tick_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct council_poll *poll = watcher->data;
    uint32_t leader = poll->leader;
    if (leader != UINT32_MAX && poll->voter[leader].id != 0 &&
        clock_mono_ns() >= poll->voter[leader].sent_ns + LEADER_TIMEOUT_NS) {
        snprintf(poll->wait_reason, sizeof poll->wait_reason, "node %u, which leads it, does not answer", leader);
        poll->leader = UINT32_MAX;
    }
    for (uint32_t i = 0; i < poll->voters; i++) {
        if (poll->leader == UINT32_MAX && poll->voter[i].id != 0)
            dialler_drop_if_overdue(&poll->dialler, i, clock_mono_ns() - poll->voter[i].sent_ns, RECONNECT_TIMEOUT_NS);
        if (may_poll(poll, i,
                     i == poll->leader            ? 0
                     : poll->leader == UINT32_MAX ? SEARCH_INTERVAL_NS
                                                  : IDLE_INTERVAL_NS))
            send_poll(poll, i);
    }
}

void council_poll_now(struct council_poll *poll)
{
    if (!poll->paused && poll->leader != UINT32_MAX)
        send_poll(poll, poll->leader);
}

void council_poll_all(struct council_poll *poll)
{
    for (uint32_t i = 0; i < poll->voters; i++)
        if (may_poll(poll, i, 0))
            send_poll(poll, i);
}

void council_poll_set_paused(struct council_poll *poll, bool paused)
{
    if (paused == poll->paused)
        return;
    poll->paused = paused;
    poll->leader = UINT32_MAX;
    if (paused)
        ev_timer_stop(poll->loop, &poll->tick);
    else
        ev_timer_again(poll->loop, &poll->tick);
}

void council_poll_suggest_leader(struct council_poll *poll, uint32_t leader)
{
    if (leader < poll->voters && leader != poll->leader && !poll->paused && may_poll(poll, leader, SEARCH_INTERVAL_NS))
        send_poll(poll, leader);
}

/* ---- replies ---- */

/** Handles a reply from the leader. */
static void handle_row(struct council_poll *poll, uint32_t voter, const Result *result)
{
    const Mcomp__Copies__V1__Row *from = result->row;
    const struct council_row row = {.entry = from->entry,
                                    .primary_epoch = from->reign,
                                    .side = from->second ? COUNCIL_SECOND : COUNCIL_HOME,
                                    .has_backup = from->has_backup,
                                    .had_backup = from->had_backup,
                                    .start_id = {from->home_start, from->second_start}};
    poll->leader = voter;
    poll->token = result->word;
    poll->wait_reason[0] = '\0';
    poll->row(poll->arg, &row, (enum council_obstacle)result->obstacle);
    if (poll->voter[voter].id == 0 && !poll->paused)
        send_poll(poll, voter);
}

/** Handles a reply from a voter that is not the leader. */
static void handle_redirect(struct council_poll *poll, uint32_t voter, const Result *result)
{
    if (poll->leader == voter)
        poll->leader = UINT32_MAX;
    if (dialler_has_moved(&poll->dialler, voter)) { /* its replacement may become the leader */
        struct err err;
        err_set(&err, MCOMP_UNAVAILABLE, "its address has changed");
        dialler_refuse(&poll->dialler, voter, &err);
    }
    if (poll->leader != UINT32_MAX)
        return;
    if (result->leader > 0)
        council_poll_suggest_leader(poll, result->leader - 1);
    else
        snprintf(poll->wait_reason, sizeof poll->wait_reason, "%s", result->waits);
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct council_poll *poll = arg;
    struct err err;
    Mcomp__Copies__V1__Response *response = mcomp__copies__v1__response__unpack(NULL, bytes, body);
    bool is_first = dialler_is_greeting(&poll->dialler, node);
    const Result *result =
        response && response->result_case == MCOMP__COPIES__V1__RESPONSE__RESULT_ASK ? response->ask : NULL;
    if (!result) {
        err_set(&err, MCOMP_FAILED_PRECONDITION, "%s",
                response && response->message[0] ? response->message : "it sends an unexpected answer");
        dialler_refuse(&poll->dialler, node, &err);
    } else {
        if (is_first) { /* polls that were queued while connecting are older than this reply */
            dialler_discard_queued(&poll->dialler, node);
            dialler_accept(&poll->dialler, node);
        }
        if (is_first || response->id == poll->voter[node].id)
            poll->voter[node].id = 0;
        poll->was_rolled_back |= result->rolled_back;
        poll->is_superseded |= result->superseded;
        if (result->row)
            handle_row(poll, node, result);
        else
            handle_redirect(poll, node, result);
    }
    mcomp__copies__v1__response__free_unpacked(response, NULL);
}

static void lost_cb(void *arg, uint32_t node, const struct err *err)
{
    struct council_poll *poll = arg;
    poll->voter[node].id = 0;
    if (poll->leader == node)
        poll->leader = UINT32_MAX;
    if (poll->leader == UINT32_MAX)
        snprintf(poll->wait_reason, sizeof poll->wait_reason, "node %u cannot be reached at %s: %.200s", node,
                 config_addresses(poll->config, node)->address.text, err->text);
}

/* ---- startup and shutdown ---- */

enum mcomp_status council_poll_open(struct council_poll *poll, struct err *err)
{
    const struct dialler_callbacks calls = {
        .build_greeting = build_first_poll, .frame = frame_cb, .lost = lost_cb, .arg = poll};
    poll->leader = UINT32_MAX;
    poll->voters = consensus_voters(poll->config);
    snprintf(poll->wait_reason, sizeof poll->wait_reason, "it has not answered yet");
    ev_timer_init(&poll->tick, tick_cb, 0., TICK_S);
    poll->tick.data = poll;
    ev_timer_start(poll->loop, &poll->tick);
    return dialler_open(&poll->dialler, poll->config, LOOKUP_HOME_PROCESSES, poll->loop, FRAME_OVERHEAD_BYTES, &calls,
                        err);
}

void council_poll_close(struct council_poll *poll)
{
    if (poll->loop)
        ev_timer_stop(poll->loop, &poll->tick);
    dialler_close(&poll->dialler);
}
