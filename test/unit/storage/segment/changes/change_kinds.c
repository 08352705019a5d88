/* SPDX-License-Identifier: Apache-2.0 */
#include "change_kinds.h"

#include "base/le.h"
#include "storage/segment/txn/fast_step.h"

#define TEXT_AT (STRIPE_BYTES - 10)
#define TEXT_BYTES 24u
#define LONG_READ_BYTES (200u << 10) /* A reply of this length moves a transaction's record to the overflow area. */

static const uint8_t text[TEXT_BYTES] = "across a stripe border.";

static void write_range(const struct change_target *target)
{
    DONE(segment_write(target->segment, target->writer, TEXT_AT, TEXT_BYTES, text, true));
}

static void model_range(uint8_t *data)
{
    memcpy(data + TEXT_AT, text, TEXT_BYTES);
}

static void add_word(const struct change_target *target)
{
    uint64_t before;
    DONE(segment_add(target->segment, target->writer, CHANGE_FAR, 5, &before, true));
}

static void model_word(uint8_t *data)
{
    le64_put(data + CHANGE_FAR, le64_get(data + CHANGE_FAR) + 5);
}

static void write_ranges(const struct change_target *target)
{
    const struct write_range writes[] = {{TEXT_AT, TEXT_BYTES, text}, {CHANGE_FAR, 11, text}};
    DONE(multi(target->segment, target->writer, NULL, 0, NULL, writes, 2));
}

static void model_far_text(uint8_t *data)
{
    memcpy(data + CHANGE_FAR, text, 11);
}

static void model_ranges(uint8_t *data)
{
    model_range(data);
    model_far_text(data);
}

/* ---- transactions ---- */

static void run_transaction(const struct change_target *target, uint32_t read_bytes, bool only_prepares)
{
    static uint8_t answer[LONG_READ_BYTES + sizeof(uint64_t)];
    struct txn_item list[] = {WRITE(TEXT_AT, TEXT_BYTES, text), ADD(CHANGE_FAR, 5), READ(0, read_bytes)};
    struct segment_items items = ITEMS(list, answer);
    struct lane_view view;
    DONE((only_prepares ? txn_prepare : txn_execute)(target->segment, target->writer, &target->id, &items, &view));
    MC_ASSERT(view.state == (only_prepares ? LANE_PREPARED : LANE_COMMITTED));
}

static void execute(const struct change_target *target)
{
    run_transaction(target, 16, false);
}

static void prepare(const struct change_target *target)
{
    run_transaction(target, 16, true);
}

static void prepare_long(const struct change_target *target)
{
    run_transaction(target, LONG_READ_BYTES, true);
}

static void commit(const struct change_target *target)
{
    txn_decide(target->segment, target->writer, &target->id, true);
}

static void model_transaction(uint8_t *data)
{
    model_range(data);
    model_word(data);
}

static void commit_fast_step(const struct change_target *target)
{
    const uint8_t reply[FAST_REPLY_BYTES] = "done";
    const struct step_store store = {CHANGE_FAR, 11, text};
    struct fast_step step;
    segment_session_lock(target->segment, target->id.session);
    MC_ASSERT(fast_step_begin(&step, target->segment, target->writer, CHANGE_FAR));
    fast_step_commit(&step, &target->id, &store, 1, reply);
    fast_step_end(&step);
    segment_session_unlock(target->segment, target->id.session);
}

/* ---- updates ---- */

/** Adds 1 to each word of a range. A long range is updated in place, and a short one through a copy. */
static void increment(const struct change_target *target, uint64_t length)
{
    static const uint64_t one = 1;
    const struct numeric_update update = {UPDATE_ADD, NUMBER_INT64, NUMBER_INT64, .operands = (const uint8_t *)&one,
                                          .operand_bytes = sizeof one};
    const struct txn_item row = {.address = CHANGE_NEAR, .length = length, .repeats = 1, .kind = TXN_ITEM_UPDATE};
    uint8_t answer[UPDATE_ANSWER_BYTES];
    struct segment_items items = {.items = &row, .count = 1, .answer = answer, .update = &update};
    struct lane_view view;
    DONE(txn_execute(target->segment, target->writer, &target->id, &items, &view));
}

static void model_increment(uint8_t *data, uint64_t length)
{
    for (uint64_t at = CHANGE_NEAR; at < CHANGE_NEAR + length; at += sizeof(uint64_t))
        le64_put(data + at, le64_get(data + at) + 1);
}

static void update_short(const struct change_target *target)
{
    increment(target, 64);
}

static void model_short_update(uint8_t *data)
{
    model_increment(data, 64);
}

static void update_in_place(const struct change_target *target)
{
    increment(target, CHANGE_NEAR_BYTES);
}

static void model_update_in_place(uint8_t *data)
{
    model_increment(data, CHANGE_NEAR_BYTES);
}

const struct change_kind change_kinds[] = {
    {.name = "write", .act = write_range, .model = model_range},
    {.name = "add", .act = add_word, .model = model_word},
    {.name = "write of two ranges", .act = write_ranges, .model = model_ranges},
    {.name = "execute", .act = execute, .model = model_transaction, .has_lane = true},
    {.name = "prepare", .act = prepare, .model = model_transaction, .has_lane = true, .only_prepares = true},
    {.name = "commit", .begin = prepare, .act = commit, .model = model_transaction, .has_lane = true},
    {.name = "long commit", .begin = prepare_long, .act = commit, .model = model_transaction, .has_lane = true},
    {.name = "fast step", .act = commit_fast_step, .model = model_far_text, .has_lane = true},
    {.name = "short update", .act = update_short, .model = model_short_update, .has_lane = true},
    {.name = "update in place", .act = update_in_place, .model = model_update_in_place, .has_lane = true},
};
const size_t change_kind_count = sizeof change_kinds / sizeof *change_kinds;
