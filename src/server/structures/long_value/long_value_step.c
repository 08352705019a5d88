/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/long_value/long_value_step.h"

#include <inttypes.h>

#include "server/structures/long_value/long_value.h"
#include "server/structures/long_value/long_value_claims.h"

enum segment_outcome long_reply_room(struct reply *reply, uint64_t bytes, struct err *err)
{
    if ((uint64_t)(reply->limit - reply->at) >= bytes)
        return SEGMENT_DONE;
    if (!reply->grow)
        return SEGMENT_BUSY;
    const char *why = reply->grow(reply, bytes);
    if (!why)
        return SEGMENT_DONE;
    (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, "%s", why);
    return SEGMENT_UNDONE;
}

/* ---- answers ---- */

static enum segment_outcome fail_memory(struct err *err)
{
    (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    return SEGMENT_UNDONE;
}

/* Read the value that the step wants, and make room for it in the answer and in the reply. */
static enum segment_outcome prepare_answer(const struct executor *with, struct reply *reply, const struct long_steps *steps, struct dictionary_txn *txn,
                                           struct err *err)
{
    struct long_refs *meeting = txn->meeting;
    struct multi_step *several = steps->several;
    const struct dict_long wanted = meeting->wanted;
    struct dict dict;
    bool is_whole;
    if (long_value_check(with->node, &wanted, err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    uint32_t more = wanted.bytes - (meeting->known.id ? meeting->known.bytes : 0); /* perhaps fewer, modulo 2^32 */
    txn->answer_bytes += more;
    uint32_t all = several ? several->answer_bytes += more : txn->answer_bytes;
    if (several && all > with->node->max_message) {
        (void)err_set(err, MCOMP_INVALID_ARGUMENT, "the transaction would return more than max_message = %" PRIu64 " bytes: make it smaller",
                      with->node->max_message);
        return SEGMENT_UNDONE;
    }
    uint8_t *bytes = arena_alloc(with->arena, wanted.bytes), *answer = arena_alloc(with->arena, all);
    *(several ? &several->answer : &txn->answer) = answer;
    meeting->known = wanted;
    meeting->bytes = bytes;
    if (!bytes || !answer)
        return fail_memory(err);
    enum segment_outcome outcome = long_reply_room(reply, REPLY_SMALL_BYTES + (uint64_t)all, err);
    if (outcome == SEGMENT_DONE)
        outcome = dictionary_read(with, &txn->at, &dict, err);
    if (outcome == SEGMENT_DONE)
        outcome = long_value_read(with, &txn->at, &dict, meeting->owner, &wanted, bytes, &is_whole, err);
    if (outcome != SEGMENT_DONE || is_whole)
        return outcome;
    if (meeting->missing == wanted.id) {
        long_value_set_missing(err);
        return SEGMENT_UNDONE;
    }
    meeting->missing = wanted.id; /* the entry has another value by now. If it has not, that is damaged */
    meeting->known.id = 0;
    txn->answer_bytes -= wanted.bytes;
    if (several)
        several->answer_bytes -= wanted.bytes;
    return outcome;
}

static enum segment_outcome do_once(const struct executor *with, const struct long_steps *steps, struct err *err)
{
    if (steps->several)
        return multi_step_do(with, steps->several, err);
    return steps->step->step.kind ? job_queue_do(with, steps->step, err) : dictionary_do(with, &steps->step->txn, err);
}

/* Until all values that the answer needs are known. */
static enum segment_outcome do_steps(const struct executor *with, struct reply *reply, const struct long_steps *steps, struct err *err)
{
    for (;;) {
        enum segment_outcome outcome = do_once(with, steps, err);
        struct dictionary_txn *wants = NULL;
        if (outcome != SEGMENT_UNDONE || err->code != MCOMP_OK)
            return outcome;
        for (uint32_t i = 0; i < steps->count && !wants; i++) {
            struct long_refs *meeting = steps->step[i].txn.meeting;
            if (meeting->is_for_worker)
                return SEGMENT_BUSY;
            wants = meeting->wanted.id ? &steps->step[i].txn : NULL;
        }
        if (!wants)
            return outcome;
        outcome = prepare_answer(with, reply, steps, wants, err);
        wants->meeting->wanted.id = 0;
        if (outcome != SEGMENT_DONE)
            return outcome;
    }
}

/* ---- long values that are stored ---- */

static struct dict_value *value_of(struct job_queue_txn *step)
{
    return step->step.kind ? &step->step.value : &step->txn.step.value;
}

static bool is_long(struct job_queue_txn *step)
{
    return value_of(step)->bytes > DICT_VALUE_BYTES_MAX && step->txn.step.kind != DICT_APPEND; /* logs have long entries as they are */
}

/* The hash of the key that gets the value. A job gets its number now, since the pieces have to say whose they are. */
static enum segment_outcome choose_owner(const struct executor *with, struct job_queue_txn *step, uint64_t *owner, struct err *err)
{
    const struct dictionary *at = &step->txn.at;
    uint8_t key[JOBS_KEY_BYTES];
    struct dict dict;
    uint64_t last;
    enum segment_outcome outcome = dictionary_read(with, at, &dict, err);
    if (outcome != SEGMENT_DONE || !step->step.kind) {
        *owner = outcome == SEGMENT_DONE ? dict_hash(&dict, step->txn.step.key, step->txn.step.key_bytes) : 0;
        return outcome;
    }
    outcome = segment_add(with->node->segment, with->writer, job_queue_place(at) + offsetof(struct jobs_head, last), 1, &last, with->may_sleep);
    step->step.number = last + 1;
    jobs_key(step->step.number, key);
    *owner = dict_hash(&dict, key, sizeof key);
    return outcome;
}

/* Store the pieces of the step's value, which becomes its name. */
static enum segment_outcome begin_value(const struct executor *with, struct job_queue_txn *step, uint64_t id, struct long_value *stored, struct err *err)
{
    struct dict_value *value = value_of(step);
    uint64_t owner;
    enum segment_outcome outcome = choose_owner(with, step, &owner, err);
    if (outcome == SEGMENT_DONE)
        outcome = long_value_store(with, &step->txn.at, id, owner, value, stored, &step->txn.is_full, err);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (step->txn.is_full)
        value->bytes = DICT_BLOCK_BYTES; /* no block has room for it, so the step is refused unless a condition refuses it before */
    else
        *value = (struct dict_value){(enum dict_type)(value->type | DICT_LONG), sizeof stored->named, (const uint8_t *)&stored->named};
    return outcome;
}

/* Has the transaction just got this outcome? */
static bool is_now(enum txn_says says, const struct long_steps *steps, enum segment_outcome outcome)
{
    const struct txn_said *said = steps->several ? &steps->several->said : &steps->step->txn.said;
    return outcome == SEGMENT_DONE && said->fresh && said->answer.says == says;
}

/* Does an entry name the values that were stored for it, or will it if the transaction is committed? If that is aborted, their pieces stay until room is made
 * in their blocks. So do those of values that a prepared transaction replaces. */
static bool is_stored(const struct long_steps *steps, enum segment_outcome outcome)
{
    return is_now(TXN_COMMITTED, steps, outcome) || is_now(TXN_PREPARED, steps, outcome);
}

_Static_assert(MULTI_STEP_MAX <= LONG_CLAIM_IDS, "each step may have a long value");

static enum segment_outcome do_with_long_values(const struct executor *with, struct reply *reply, const struct long_steps *steps, struct err *err)
{
    enum segment_outcome outcome = SEGMENT_DONE;
    struct long_value *stored = arena_alloc(with->arena, steps->count * sizeof *stored);
    if (!stored)
        return fail_memory(err);
    struct long_claim claim = long_claim_begin();
    uint32_t begun = 0;
    for (; begun < steps->count && outcome == SEGMENT_DONE; begun++) {
        stored[begun].named.id = 0;
        if (is_long(&steps->step[begun]))
            outcome = begin_value(with, &steps->step[begun], long_claim_id(&claim, begun), &stored[begun], err);
    }
    if (outcome == SEGMENT_DONE)
        outcome = do_steps(with, reply, steps, err);
    for (uint32_t i = 0; i < begun && !is_stored(steps, outcome); i++)
        if (stored[i].named.id)
            long_value_remove(with, &steps->step[i].txn.at, stored[i].owner, &stored[i].named);
    long_claim_end(&claim);
    return outcome;
}

enum segment_outcome long_steps_do(const struct executor *with, struct reply *reply, const struct long_steps *steps, struct err *err)
{
    bool has_long = false;
    for (uint32_t i = 0; i < steps->count; i++) {
        struct long_refs *meeting = steps->step[i].txn.meeting;
        meeting->is_for_worker = false;
        meeting->known.id = meeting->wanted.id = meeting->gone.id = meeting->missing = 0;
        has_long |= is_long(&steps->step[i]);
    }
    if (has_long && !with->may_sleep)
        return SEGMENT_BUSY;
    enum segment_outcome outcome = has_long ? do_with_long_values(with, reply, steps, err) : do_steps(with, reply, steps, err);
    for (uint32_t i = 0; i < steps->count; i++) {
        const struct long_refs *meeting = steps->step[i].txn.meeting;
        if (meeting->gone.id && is_now(TXN_COMMITTED, steps, outcome))
            long_value_remove(with, &steps->step[i].txn.at, meeting->owner, &meeting->gone);
    }
    return outcome;
}
