/* SPDX-License-Identifier: Apache-2.0 */
#include "lib/fake_txn.h"

#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "core/txn/participant.h"

#define SESSIONS_MAX 64u
#define LINE_BYTES 64u
#define CLIENT_BYTES 16u

struct change {
    uint64_t address, length;
    uint8_t *data; /* owned */
};

struct fake_lane {
    struct lane_view view;
    struct change *changes; /* PREPARED: owned; to be stored at the commit */
    uint32_t change_count;
    struct txn_item *locked; /* PREPARED: owned; their addresses and lengths count */
    uint32_t locked_count;
    uint8_t *answer; /* owned */
    uint64_t answer_bytes;
};

struct fake_session {
    bool used;
    uint8_t client[CLIENT_BYTES];
    uint64_t generation;
    struct fake_lane lanes[LANES];
};

struct fake_sessions {
    struct fake_session sessions[SESSIONS_MAX];
    uint64_t generation;
};

struct fake_sessions *fake_sessions_open(void)
{
    struct fake_sessions *sessions = calloc(1, sizeof *sessions);
    sessions->generation = 4000000000u;
    return sessions;
}

static void drop_prepared(struct fake_lane *lane)
{
    for (uint32_t i = 0; i < lane->change_count; i++)
        free(lane->changes[i].data);
    free(lane->changes);
    free(lane->locked);
    lane->changes = NULL;
    lane->locked = NULL;
    lane->change_count = lane->locked_count = 0;
}

static void forget(struct fake_session *session)
{
    for (uint32_t i = 0; i < LANES; i++) {
        drop_prepared(&session->lanes[i]);
        free(session->lanes[i].answer);
    }
    *session = (struct fake_session){0};
}

void fake_sessions_close(struct fake_sessions *sessions)
{
    for (uint32_t i = 0; i < SESSIONS_MAX; i++)
        forget(&sessions->sessions[i]);
    free(sessions);
}

unsigned fake_sessions_count(const struct fake_sessions *sessions)
{
    unsigned count = 0;
    for (uint32_t i = 0; i < SESSIONS_MAX; i++)
        count += sessions->sessions[i].used;
    return count;
}

unsigned fake_sessions_prepared(const struct fake_sessions *sessions)
{
    unsigned count = 0;
    for (uint32_t i = 0; i < SESSIONS_MAX * LANES; i++)
        count += sessions->sessions[i / LANES].lanes[i % LANES].view.state == LANE_PREPARED;
    return count;
}

/* ---- answers ---- */

static void pack(struct fake_answer *answer, Mcomp__V1__Response *response, uint64_t id)
{
    response->id = id;
    response->status = MCOMP__V1__STATUS__STATUS_OK;
    answer->count = wire_message_frame_bytes(&response->base);
    answer->bytes = malloc(answer->count);
    wire_put_message(answer->bytes, &response->base);
}

static void pack_result(struct fake_answer *answer, enum fake_action action, uint64_t id, struct wire_txn_result *result)
{
    if (action == FAKE_WRONG_KIND) {
        answer->bytes = malloc(WIRE_HEADER_BYTES);
        answer->count = (size_t)(wire_put_fetch_add_result(answer->bytes, id, 1) - answer->bytes);
        return;
    }
    if (action == FAKE_WRONG_LENGTH && result->answer.bytes > 0)
        result->answer.bytes--;
    answer->bytes = malloc(wire_txn_result_frame_bytes(id, result));
    uint8_t *end = wire_put_txn_result_header(answer->bytes, id, result);
    if (result->answer.bytes > 0)
        memcpy(end, result->answer.data, result->answer.bytes);
    answer->count = (size_t)(end - answer->bytes) + result->answer.bytes;
}

/* ---- sessions ---- */

static void open_session(struct fake_answer *answer, struct fake_sessions *sessions, const struct wire_request *request)
{
    const Mcomp__V1__OpenSession *open = request->full->open_session;
    Mcomp__V1__OpenSessionResult result = MCOMP__V1__OPEN_SESSION_RESULT__INIT;
    Mcomp__V1__Response response = MCOMP__V1__RESPONSE__INIT;
    uint32_t free_one = SESSIONS_MAX, number = SESSIONS_MAX;
    for (uint32_t i = SESSIONS_MAX; i-- > 0;) {
        if (!sessions->sessions[i].used)
            free_one = i;
        else if (memcmp(sessions->sessions[i].client, open->client.data, CLIENT_BYTES) == 0)
            number = i;
    }
    if (number == SESSIONS_MAX) {
        number = free_one;
        if (number == SESSIONS_MAX) {
            fake_answer_status(answer, request->id, MCOMP_RESOURCE_EXHAUSTED);
            return;
        }
        struct fake_session *session = &sessions->sessions[number];
        session->used = true;
        session->generation = ++sessions->generation;
        memcpy(session->client, open->client.data, CLIENT_BYTES);
    }
    result.session = number;
    result.generation = sessions->sessions[number].generation;
    result.lanes = LANES;
    response.result_case = MCOMP__V1__RESPONSE__RESULT_OPEN_SESSION;
    response.open_session = &result;
    pack(answer, &response, request->id);
}

/** false: the client must not close a session in which something is prepared. */
static bool close_session(struct fake_answer *answer, struct fake_sessions *sessions, const struct wire_request *request)
{
    const Mcomp__V1__CloseSession *close = request->full->close_session;
    Mcomp__V1__CloseSessionResult result = MCOMP__V1__CLOSE_SESSION_RESULT__INIT;
    Mcomp__V1__Response response = MCOMP__V1__RESPONSE__INIT;
    bool ok = true;
    if (close->session < SESSIONS_MAX && sessions->sessions[close->session].generation == close->generation) {
        for (uint32_t i = 0; i < LANES; i++)
            ok = ok && sessions->sessions[close->session].lanes[i].view.state != LANE_PREPARED;
        if (ok)
            forget(&sessions->sessions[close->session]);
    }
    response.result_case = MCOMP__V1__RESPONSE__RESULT_CLOSE_SESSION;
    response.close_session = &result;
    pack(answer, &response, request->id);
    return ok;
}

/* ---- transactions ---- */

static bool is_mine(const struct fake_node *node, uint64_t address, uint64_t length)
{
    return address / node->segment_size == node->number && length > 0 && (address + length - 1) / node->segment_size == node->number;
}

static uint8_t *place(const struct fake_node *node, uint64_t address)
{
    return node->memory + (address - node->number * node->segment_size);
}

static bool share_a_line(const struct txn_item *a, const struct txn_item *b)
{
    uint64_t a_last = (a->address + a->length - 1) / LINE_BYTES, b_last = (b->address + b->length - 1) / LINE_BYTES;
    return a->address / LINE_BYTES <= b_last && b->address / LINE_BYTES <= a_last;
}

static bool is_locked(const struct fake_sessions *sessions, const struct wire_txn *txn)
{
    for (uint32_t s = 0; s < SESSIONS_MAX * LANES; s++) {
        const struct fake_lane *lane = &sessions->sessions[s / LANES].lanes[s % LANES];
        for (uint32_t i = 0; i < lane->locked_count; i++) {
            for (uint32_t j = 0; j < txn->item_count; j++) {
                if (share_a_line(&lane->locked[i], &txn->items[j]))
                    return true;
            }
        }
    }
    return false;
}

static void lock(struct fake_lane *lane, const struct wire_txn *txn)
{
    lane->locked = calloc((size_t)txn->item_count + 1, sizeof *lane->locked);
    memcpy(lane->locked, txn->items, txn->item_count * sizeof *lane->locked);
    lane->locked_count = txn->item_count;
}

static bool compares(const struct fake_node *node, const struct wire_txn *txn, uint32_t *failed, struct wire_blob *found, uint32_t *count)
{
    uint32_t number = 0;
    *count = 0;
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++) {
        if (item->kind != TXN_ITEM_COMPARE)
            continue;
        const uint8_t *at = place(node, item->address);
        if (memcmp(at, item->data, item->length) != 0) {
            failed[*count] = number;
            found[(*count)++] = (struct wire_blob){item->length <= 64 ? item->length : 0, at};
        }
        number++;
    }
    return *count == 0;
}

/** What is there now at all items of a kind; returns the end. */
static uint8_t *copy_kind(uint8_t *to, const struct fake_node *node, const struct wire_txn *txn, enum txn_item_kind kind)
{
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++) {
        if (item->kind != kind)
            continue;
        memcpy(to, place(node, item->address), item->length);
        to += item->length;
    }
    return to;
}

/** Stores the result of a step, which is the sum after its only item. */
static void store_step_result(struct fake_lane *lane, const struct fake_node *node, const struct txn_item *add)
{
    Mcomp__V1__StepResult result = MCOMP__V1__STEP_RESULT__INIT;
    Mcomp__V1__Value sum = MCOMP__V1__VALUE__INIT;
    sum.value_case = MCOMP__V1__VALUE__VALUE_INTEGER;
    sum.integer = (int64_t)(le64_get(place(node, add->address)) + add->delta);
    result.sum = &sum;
    lane->answer = malloc(WIRE_STEP_ANSWER_BYTES);
    lane->answer_bytes = (uint64_t)(wire_put_step_record(lane->answer, &result) - lane->answer);
}

static void take_answer(struct fake_lane *lane, const struct fake_node *node, const struct wire_txn *txn)
{
    free(lane->answer);
    if (txn->has_steps) {
        store_step_result(lane, node, txn->items);
        return;
    }
    lane->answer_bytes = wire_txn_answer_bytes(txn);
    lane->answer = malloc(lane->answer_bytes + 1);
    copy_kind(copy_kind(lane->answer, node, txn, TXN_ITEM_READ), node, txn, TXN_ITEM_ADD);
}

static void take_changes(struct fake_lane *lane, const struct fake_node *node, const struct wire_txn *txn)
{
    lane->changes = calloc((size_t)txn->item_count + 1, sizeof *lane->changes);
    lane->change_count = 0;
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++) {
        struct change *change = &lane->changes[lane->change_count];
        if (item->kind != TXN_ITEM_WRITE && item->kind != TXN_ITEM_ADD)
            continue;
        *change = (struct change){item->address, item->length, malloc(item->length + 1)};
        if (item->kind == TXN_ITEM_WRITE)
            memcpy(change->data, item->data, item->length);
        else
            le64_put(change->data, le64_get(place(node, item->address)) + item->delta);
        lane->change_count++;
    }
}

static void store(struct fake_lane *lane, const struct fake_node *node)
{
    for (uint32_t i = 0; i < lane->change_count; i++)
        memcpy(place(node, lane->changes[i].address), lane->changes[i].data, lane->changes[i].length);
    drop_prepared(lane);
}

struct findings {
    uint32_t failed[MULTI_RANGES_MAX], count;
    struct wire_blob found[MULTI_RANGES_MAX];
};

static void vote(struct fake_lane *lane, const struct fake_node *node, enum fake_action action, const struct wire_request *request,
                 struct findings *findings)
{
    const struct wire_txn *txn = request->txn;
    lane->view.sequence = txn->id.sequence;
    lane->view.state = LANE_ABORTED;
    lane->view.reason = LANE_BUSY;
    if (action == FAKE_FROZEN) {
        lane->view.reason = LANE_FROZEN;
    } else if (action != FAKE_BUSY && !is_locked(node->sessions, txn)) {
        lane->view.reason = LANE_COMPARE;
        if (compares(node, txn, findings->failed, findings->found, &findings->count)) {
            take_answer(lane, node, txn);
            take_changes(lane, node, txn);
            lane->view.state = request->op == WIRE_OP_EXECUTE ? LANE_COMMITTED : LANE_PREPARED;
            lock(lane, txn);
            if (request->op == WIRE_OP_EXECUTE)
                store(lane, node);
        } else {
            lane->view.failed_compare = findings->failed[0];
        }
    }
}

static bool is_sane(const struct fake_node *node, const struct wire_request *request)
{
    uint32_t self, count = request->txn->item_count;
    bool ok = request->txn->has_id && count <= MULTI_RANGES_MAX && request->txn->more_count <= MULTI_RANGES_MAX;
    for (uint32_t i = 0; i < count; i++)
        ok = ok && is_mine(node, request->txn->items[i].address, request->txn->items[i].length);
    if (!ok || request->op != WIRE_OP_PREPARE)
        return ok;
    const struct wire_txn *txn = request->txn;
    struct err err;
    return participant_check(txn->participants, txn->participant_count, node->number, node->nodes, &txn->id, &self, &err) == MCOMP_OK;
}

static enum txn_message message_of(const struct wire_request *request)
{
    switch (request->op) {
    case WIRE_OP_EXECUTE:
        return TXN_EXECUTE;
    case WIRE_OP_PREPARE:
        return TXN_PREPARE;
    case WIRE_OP_DECIDE:
        return request->txn->commit ? TXN_COMMIT : TXN_ABORT;
    default:
        return TXN_RESOLVE;
    }
}

static struct fake_lane *find_lane(const struct fake_node *node, const struct lane_id *id)
{
    struct fake_session *session = id->session < SESSIONS_MAX ? &node->sessions->sessions[id->session] : NULL;
    struct fake_lane *lane = session && session->used && id->lane < LANES ? &session->lanes[id->lane] : NULL;
    if (lane)
        lane->view.generation = session->generation;
    return lane;
}

static struct txn_answer obey(const struct fake_node *node, enum fake_action action, const struct wire_request *request, const struct lane_id *id,
                              struct findings *findings)
{
    struct fake_lane *lane = find_lane(node, id);
    struct lane_view view = {0};
    if (lane)
        view = lane->view;
    struct participant_decision decision = participant_decide(&view, id, message_of(request));
    switch (decision.action) {
    case PARTICIPANT_PREPARE:
    case PARTICIPANT_EXECUTE:
        vote(lane, node, action, request, findings);
        break;
    case PARTICIPANT_COMMIT:
        store(lane, node);
        lane->view.state = LANE_COMMITTED;
        break;
    case PARTICIPANT_ABORT:
    case PARTICIPANT_FORCE:
        drop_prepared(lane);
        lane->view.sequence = id->sequence;
        lane->view.state = LANE_ABORTED;
        lane->view.reason = decision.reason;
        break;
    default:
        return decision.answer;
    }
    return participant_answer(&lane->view);
}

static bool transact(struct fake_answer *answer, const struct fake_node *node, enum fake_action action, const struct wire_request *request)
{
    const struct wire_txn *txn = request->txn;
    struct findings findings = {.count = 0};
    bool sane = is_sane(node, request);
    if (!sane) {
        fake_answer_status(answer, request->id, MCOMP_INVALID_ARGUMENT);
        return false;
    }
    struct txn_answer says = obey(node, action, request, &txn->id, &findings);
    uint8_t more[MULTI_RANGES_MAX];
    uint32_t more_count = txn->more_count;
    for (uint32_t i = 0; i < more_count; i++) {
        bool left = action == FAKE_NOT_LAST && i + 1 == more_count;
        more[i] = left ? TXN_PREPARED : (uint8_t)obey(node, action, request, &txn->more[i], &findings).says;
        sane = sane && more[i] != TXN_MISUSE;
    }
    struct wire_txn_result result = {.outcome = (int)says.says,
                                     .reason = (int)says.reason,
                                     .failed = findings.failed,
                                     .failed_count = findings.count,
                                     .found = findings.found,
                                     .found_count = findings.count,
                                     .more = {more_count, more}};
    struct wire_blob unknown = {0};
    if (says.says == TXN_ABORTED && says.reason == LANE_COMPARE && findings.count == 0) { /* repeated */
        result.failed = &says.failed_compare;
        result.found = &unknown;
        result.failed_count = result.found_count = 1;
    }
    bool vote_asked = request->op == WIRE_OP_EXECUTE || request->op == WIRE_OP_PREPARE;
    if ((says.says == TXN_COMMITTED || says.says == TXN_PREPARED) && (vote_asked || txn->want_answer))
        result.answer = (struct wire_blob){find_lane(node, &txn->id)->answer_bytes, find_lane(node, &txn->id)->answer};
    if (txn->has_steps && result.answer.data) {
        answer->bytes = malloc(WIRE_HEADER_BYTES + WIRE_STEP_ANSWER_BYTES);
        const uint8_t *end = wire_put_step_result(answer->bytes, request->id, result.outcome, result.answer.data + 1, result.answer.bytes - 1);
        answer->count = (size_t)(end - answer->bytes);
        return true;
    }
    pack_result(answer, action, action == FAKE_WRONG_ID ? request->id + 16000 : request->id, &result);
    return sane && says.says != TXN_MISUSE;
}

/** Executes any single step as an add of 1 to the first word of its part. */
static bool execute_step(struct fake_answer *answer, const struct fake_node *node, enum fake_action action, const struct wire_request *request)
{
    const Mcomp__V1__Execute *execute = request->full->execute_steps;
    struct txn_item add = {.kind = TXN_ITEM_ADD, .address = request->address, .length = ATOMIC_WORD_BYTES, .delta = 1};
    struct wire_txn txn = {.id = {execute->id->session, execute->id->lane, execute->id->generation, execute->id->sequence},
                           .has_id = true, .has_steps = true, .items = &add, .item_count = 1};
    return transact(answer, node, action, &(struct wire_request){.id = request->id, .op = WIRE_OP_EXECUTE, .txn = &txn});
}

bool fake_txn_make(struct fake_answer *answer, const struct fake_node *node, enum fake_action action, const struct wire_request *request)
{
    if (action == FAKE_FORGET) {
        for (uint32_t i = 0; i < SESSIONS_MAX; i++)
            forget(&node->sessions->sessions[i]);
    }
    switch (request->op) {
    case WIRE_OP_OPEN_SESSION:
        open_session(answer, node->sessions, request);
        return request->full->open_session->client.len == CLIENT_BYTES;
    case WIRE_OP_CLOSE_SESSION:
        return close_session(answer, node->sessions, request);
    case WIRE_OP_EXECUTE_STEPS:
        return execute_step(answer, node, action, request);
    default:
        return transact(answer, node, action, request);
    }
}
