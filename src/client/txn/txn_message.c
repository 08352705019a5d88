/* SPDX-License-Identifier: Apache-2.0 */
/** Messages of transactions, and what their answers mean. */
#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/txn/txn_internal.h"
#include "client/txn/txn_steps.h"

/** NULL: its caller has been told. */
static struct txn_run *run_of(const struct op *op)
{
    return op->role == &role_run ? op->run : op->attempt->run;
}

static struct lane_id id_of(const struct piece *piece)
{
    const struct op *op = piece->op;
    return op->role == &role_run ? lane_id(op->run->lane) : op->attempt->part[piece->txn.part].who.id;
}

/* ---- requests ---- */

static bool fill_participants(struct wire_txn *to, const struct txn_attempt *attempt, struct arena *arena)
{
    to->participant_count = attempt->count;
    to->participants = arena_alloc(arena, attempt->count * sizeof *to->participants);
    for (uint32_t i = 0; to->participants && i < attempt->count; i++)
        to->participants[i] = attempt->part[i].who;
    return to->participants;
}

/** Bring the longest write of an Execute to its end, where its data may be sent from the caller's memory. Other items keep their order, and of writes it has
 *  no meaning. NULL: there is no long one. */
static struct txn_item *end_with_long_data(struct txn_share *share)
{
    struct txn_item *items = share_items(share), *last = &items[share->item_count - 1], *longest = last;
    for (uint32_t i = 0; i < share->item_count; i++)
        if (items[i].kind == TXN_ITEM_WRITE && (longest->kind != TXN_ITEM_WRITE || items[i].length > longest->length))
            longest = &items[i];
    if (longest->kind != TXN_ITEM_WRITE || longest->length <= INLINE_BYTES)
        return NULL;
    struct txn_item found = *longest;
    memmove(longest, longest + 1, (size_t)(last - longest) * sizeof *last);
    *last = found;
    return last;
}

/** Where there is room, else in memory of its own, but for long data at its end. Returns the end of what stands in `out`; NULL: no memory. */
static uint8_t *put_frame(uint8_t *out, struct piece *piece, uint32_t timeout_ms, const struct wire_txn *request,
                          struct txn_share *share)
{
    enum wire_op op = (enum wire_op)piece->kind;
    size_t most = wire_txn_bytes_most(request);
    if (most <= REST_BYTES)
        return wire_put_txn(out, piece->id, timeout_ms, op, request);
    struct txn_item *last = op == WIRE_OP_EXECUTE && !request->steps ? end_with_long_data(share) : NULL;
    if (last && most - last->length <= REST_BYTES) {
        const uint8_t *data = last->data;
        piece->behind = data;
        piece->behind_bytes = (uint32_t)last->length;
        last->data = NULL;
        out = wire_put_txn(out, piece->id, timeout_ms, op, request);
        last->data = data;
        return out;
    }
    uint8_t *frame = malloc(most);
    if (!frame)
        return NULL;
    piece->behind = frame;
    piece->behind_bytes = (uint32_t)(wire_put_txn(frame, piece->id, timeout_ms, op, request) - frame);
    piece->owned = true;
    return out;
}

static __attribute__((noinline)) uint8_t *encode_update(uint8_t *out, struct piece *piece, uint32_t timeout_ms, const struct mcomp_txn *txn)
{
    Mcomp__V1__TransactionId id = MCOMP__V1__TRANSACTION_ID__INIT;
    Mcomp__V1__Update update = MCOMP__V1__UPDATE__INIT;
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    struct lane_id lane = id_of(piece);
    id.session = lane.session;
    id.lane = lane.lane;
    id.generation = lane.generation;
    id.sequence = lane.sequence;
    update.id = &id;
    update.rows = txn->update;
    request.region_epoch = region_io_epoch_to_send(txn, txn->shares[0].node);
    request.op_case = MCOMP__V1__REQUEST__OP_UPDATE;
    request.update = &update;
    return piece_put_request(out, piece, timeout_ms, &request);
}

uint8_t *txn_encode_vote(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    const struct op *op = piece->op;
    const struct txn_run *run = run_of(op);
    struct arena *arena = &op->queue->send_arena;
    struct txn_share *share = &run->txn->shares[piece->txn.part];
    struct lane_id id = id_of(piece);
    if (run->txn->step)
        return dict_encode_step(out, piece, timeout_ms, &id, run->txn->step);
    if (run->txn->update)
        return encode_update(out, piece, timeout_ms, run->txn);
    struct wire_txn request = {.has_id = true, .id = id, .items = share_items(share), .item_count = share->item_count,
                               .wait_ms = run->txn->wait_ms, .region_epoch = region_io_epoch_to_send(run->txn, share->node)};
    if (piece->kind == WIRE_OP_PREPARE && !fill_participants(&request, op->attempt, arena))
        return NULL;
    if (run->txn->steps && !txn_steps_add_to_request(run->txn->steps, share, &request, arena))
        return NULL;
    uint8_t *end = put_frame(out, piece, timeout_ms, &request, share);
    if (request.participant_count > 0 || request.steps)
        arena_reset(arena);
    return end;
}

/** Is this RESOLVE or DECIDE to bring the read data? */
static bool wants_answer(const struct piece *piece)
{
    const struct txn_attempt *attempt = piece->op->attempt;
    return attempt->run && !attempt->part[piece->txn.part].answered && (piece->txn.commit || piece->kind != WIRE_OP_DECIDE);
}

bool txn_can_batch(const struct piece *first, const struct piece *second)
{
    return second->kind == WIRE_OP_DECIDE && second->txn.commit == first->txn.commit && !wants_answer(first) && !wants_answer(second);
}

uint8_t *txn_encode_other(uint8_t *out, struct piece *piece, uint32_t timeout_ms)
{
    struct lane_id more[JOINED_MAX];
    struct wire_txn request = {.has_id = true, .want_answer = wants_answer(piece), .id = id_of(piece), .commit = piece->txn.commit, .more = more};
    for (const struct piece *other = piece->txn.joined; other; other = other->next)
        more[request.more_count++] = id_of(other);
    MC_ASSERT(wire_txn_bytes_most(&request) <= REST_BYTES);
    return wire_put_txn(out, piece->id, timeout_ms, (enum wire_op)piece->kind, &request);
}

/* ---- answers ---- */

/** What the node says. false: it makes no sense. */
static bool answer_of(const struct wire_txn_result *result, struct txn_answer *answer)
{
    if (!txn_says_is_known(result->outcome))
        return false;
    *answer = (struct txn_answer){.says = (enum txn_says)result->outcome};
    if (answer->says == TXN_NO_SESSION && result->reason == (int)LANE_TOLD)
        answer->reason = LANE_TOLD;
    if (answer->says == TXN_ABORTED) {
        answer->reason = (unsigned)result->reason <= LANE_FORCED ? (enum lane_reason)result->reason : LANE_REASON_NONE; /* they travel as they are */
        answer->failed_compare = result->failed_count ? result->failed[0] : 0;
    }
    return true;
}

static bool take_failed(struct mcomp_txn *txn, struct txn_share *share, const struct wire_txn_result *result)
{
    const struct txn_item *items = share_items(share);
    uint32_t at = 0, number = 0; /* items looked at, and compares among them */
    for (size_t i = 0; i < result->failed_count; i++) {
        if (result->failed[i] < number)
            at = number = 0; /* in no order */
        for (; at < share->item_count; at++) {
            if (items[at].kind == TXN_ITEM_COMPARE && number++ == result->failed[i])
                break;
        }
        if (at == share->item_count)
            return false;
        const struct txn_item *compare = &items[at++];
        const struct wire_blob *found = i < result->found_count && result->found[i].bytes > 0 ? &result->found[i] : NULL;
        if (found && (found->bytes != compare->length || compare->length > TXN_FOUND_BYTES_MAX))
            return false;
        txn_differs(txn, compare, found ? found->data : NULL);
    }
    return true;
}

/** The bytes of the reads, in their order, and then the words that the adds found. */
static bool take_data(const struct mcomp_txn *txn, struct txn_share *share, const struct wire_blob *answer)
{
    const struct txn_item *items = share_items(share), *end = items + share->item_count;
    const uint8_t *at = answer->data;
    if (answer->bytes != share->answer_bytes)
        return false;
    for (const struct txn_item *item = items; item < end; item++) {
        if (item->kind != TXN_ITEM_READ)
            continue;
        memcpy(item->buffer, at, item->length);
        at += item->length;
    }
    for (const struct txn_item *item = items; txn->count[TXN_ITEM_ADD] > 0 && item < end; item++) {
        if (item->kind != TXN_ITEM_ADD)
            continue;
        if (txn->befores[item->number])
            *txn->befores[item->number] = le64_get(at);
        at += ATOMIC_WORD_BYTES;
    }
    return true;
}

bool txn_handle_response(struct piece *piece, const struct wire_response *response)
{
    const struct op *op = piece->op;
    const struct wire_txn_result *result = response->txn;
    struct txn_run *run = run_of(op);
    struct txn_attempt *attempt = op->role == &role_run ? NULL : op->attempt;
    struct txn_answer *answer = attempt ? &attempt->participants[piece->txn.part].answer : &run->answer;
    if (!answer_of(result, answer))
        return false;
    lane_record_contact(attempt ? attempt->participants[piece->txn.part].lane : run->lane);
    if (!run || (attempt && attempt->part[piece->txn.part].answered))
        return true;
    struct txn_share *share = &run->txn->shares[piece->txn.part];
    if (run->txn->step && (answer->says == TXN_COMMITTED || (answer->says == TXN_ABORTED && answer->reason == LANE_COMPARE)))
        return dict_handle_step_result(run->txn->step, result, answer->says == TXN_COMMITTED);
    if (run->txn->steps && answer->says == TXN_ABORTED && answer->reason == LANE_COMPARE && result->refusal)
        return txn_steps_handle_refusal(run->txn->steps, share, result);
    if (answer->says == TXN_ABORTED)
        return answer->reason != LANE_COMPARE || take_failed(run->txn, share, result);
    if (answer->says != TXN_COMMITTED && answer->says != TXN_PREPARED)
        return true;
    share->voted = true;
    struct wire_blob data = result->answer;
    bool has_steps = run->txn->steps && txn_steps_in_share(run->txn->steps, share);
    return (!has_steps || txn_steps_handle_result(run->txn, share, result, &data)) && take_data(run->txn, share, &data);
}
