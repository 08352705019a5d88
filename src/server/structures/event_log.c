/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/event_log.h"

#include <inttypes.h>
#include <string.h>

#include "base/system_time.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/structure_table.h"
#include "storage/segment/changes/journaled.h"

#define US_PER_MS 1000u
#define READ_BYTES 65536u /* Maximum bytes per read. */
#define READ_ENTRIES 4096u /* Maximum entries per read, so that an I/O thread can build the reply. */
#define ROUNDS_MAX 1000u  /* Attempts to read a log that keeps changing, before it is considered damaged. */
#define ROUNDS_AT_ONCE 4u /* Attempts on an I/O thread before a worker takes over. */

static uint64_t place_of(const struct dict_lookup *spot, uint32_t block)
{
    return spot->at->offset + dict_block_at(&spot->dict, block);
}

static enum segment_outcome say_damaged(const struct dict_lookup *spot, uint32_t block)
{
    dict_lookup_damaged(spot->with, place_of(spot, block), spot->err);
    return SEGMENT_UNDONE;
}

static enum segment_outcome say_longer(const struct dict_lookup *spot)
{
    (void)err_set(spot->err, MCOMP_NOT_FOUND, "the region may be longer by now: look its name up, and open it again");
    return SEGMENT_UNDONE;
}

/** A log never becomes full, so its clients would never notice that the region has grown. Therefore a request with an outdated length is refused. */
enum segment_outcome event_log_find(struct dict_lookup *spot)
{
    const struct executor *with = spot->with;
    enum segment_outcome outcome = segment_read(with->node->segment, spot->at->offset, sizeof spot->head, spot->head, with->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (dict_lookup_take_head(spot->at, spot->head, &spot->dict, spot->err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    struct structure_table *table = with->node->structures;
    if (spot->at->id == 0)
        structure_table_open_one(table, spot->dict.id, spot->at->offset, spot->at->length, segment_region_epoch(with->node->segment));
    else if (!structure_table_note(table, spot->dict.id, spot->at->offset, spot->at->length))
        return say_longer(spot);
    spot->block = spot->dict.current;
    return SEGMENT_DONE;
}

bool event_log_stands(struct dict_lookup *spot, const uint8_t *bytes)
{
    spot->moved = memcmp(bytes + spot->at->offset, spot->head, sizeof spot->head) != 0;
    return !spot->moved;
}

/* ---- appending ---- */

struct appending {
    struct dict_lookup spot;
    struct step_txn *txn;
    uint64_t now_ms;
    bool is_full;
    struct events_change change;
};

static enum step_says run_append(struct segment_step *step, const uint8_t *bytes)
{
    struct appending *appending = step->arg;
    struct events_change *change = &appending->change;
    uint64_t place = place_of(&appending->spot, appending->spot.dict.current);
    if (!event_log_stands(&appending->spot, bytes))
        return STEP_NOTHING;
    enum dict_says says = events_append(bytes + place, &appending->txn->steps->dict.value, appending->now_ms, change);
    appending->is_full = says == DICT_NO_ROOM;
    if (says == DICT_DAMAGED || says == DICT_REFUSED) /* The current block must not be closed. */
        (void)say_damaged(&appending->spot, appending->spot.dict.current);
    if (says != DICT_DONE)
        return STEP_NOTHING;
    for (uint32_t i = 0; i < EVENTS_STORES && change->store[i].bytes > 0; i++)
        step->store[step->store_count++] = (struct step_store){place + change->store[i].at, change->store[i].bytes, change->store[i].data};
    appending->txn->steps->encode(appending->txn->steps, &(struct dict_answer){.number = change->number}, NULL);
    return STEP_DONE;
}
_Static_assert(EVENTS_STORES <= STEP_STORES_MAX, "all stores of an append fit");

static enum segment_outcome attempt_append(void *arg, enum step_retry *retry)
{
    struct appending *appending = arg;
    const struct dict_lookup *spot = &appending->spot;
    struct step_txn *txn = appending->txn;
    struct segment_step step = {.span = {{spot->at->offset, DICT_HEAD_BYTES, false}, {place_of(spot, spot->dict.current), DICT_BLOCK_BYTES, true}},
                                .span_count = 2, .answer_bytes = txn->answer_bytes, .store_bytes = sizeof appending->change + txn->steps->dict.value.bytes,
                                .run = run_append, .arg = appending};
    struct segment_items items = {.step = &step, .answer = txn->answer};
    appending->is_full = appending->spot.moved = false;
    enum segment_outcome outcome = step_txn_submit(spot->with, txn, &items);
    *retry = appending->is_full ? STEP_RETRY_CLEANUP : spot->moved ? STEP_RETRY_LOOKUP : STEP_RETRY_NO;
    return outcome;
}

/** State of the transaction that advances a log to its next block. */
struct turning {
    struct dict_lookup *spot;
    struct events_ring ring;
    struct events_block closed, opened;
};

static enum step_says run_turn(struct segment_step *step, const uint8_t *bytes)
{
    struct turning *turning = step->arg;
    struct dict_lookup *spot = turning->spot;
    uint64_t full = place_of(spot, spot->dict.current);
    if (!event_log_stands(spot, bytes))
        return STEP_NOTHING;
    enum dict_says says = events_go_on(bytes + full, &turning->closed, &turning->opened);
    if (says != DICT_DONE) {
        (void)say_damaged(spot, spot->dict.current);
        return STEP_NOTHING;
    }
    step->store[step->store_count++] = (struct step_store){spot->at->offset + EVENTS_RING_AT, sizeof turning->ring, &turning->ring};
    step->store[step->store_count++] = (struct step_store){full, sizeof turning->closed, &turning->closed};
    step->store[step->store_count++] = (struct step_store){place_of(spot, turning->ring.current), sizeof turning->opened, &turning->opened};
    return STEP_DONE;
}

/** If any region has changed, a client must look up this region's length again before entries are overwritten. */
enum segment_outcome event_log_go_on(struct dict_lookup *spot)
{
    const struct executor *with = spot->with;
    struct turning turning = {.spot = spot, .ring = events_next_block(&spot->dict)};
    if (turning.ring.used == spot->dict.used &&
        !structure_table_is_certain(with->node->structures, spot->dict.id, spot->at->offset, segment_region_epoch(with->node->segment)))
        return say_longer(spot);
    struct segment_step step = {.span = {{spot->at->offset, DICT_HEAD_BYTES, true},
                                         {place_of(spot, spot->dict.current), sizeof turning.closed, true},
                                         {place_of(spot, turning.ring.current), sizeof turning.opened, true}},
                                .span_count = 3, .store_bytes = sizeof turning, .run = run_turn, .arg = &turning};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    enum segment_outcome outcome = segment_execute(with->node->segment, with->writer, NULL, &items, &view, with->may_sleep);
    return outcome == SEGMENT_UNDONE && spot->moved ? SEGMENT_DONE : outcome;
}

static enum segment_outcome find_current_block(void *arg)
{
    struct appending *appending = arg;
    return event_log_find(&appending->spot);
}

static enum segment_outcome start_next_block(void *arg)
{
    struct appending *appending = arg;
    return event_log_go_on(&appending->spot);
}

enum segment_outcome event_log_append(const struct executor *with, struct step_txn *txn, struct err *err)
{
    struct appending appending;
    dict_lookup_init(&appending.spot, with, txn->steps, err);
    appending.txn = txn;
    appending.now_ms = system_wall_us() / US_PER_MS;
    txn->steps->answer = txn->answer;
    return step_retry_loop(with, (struct step_callbacks){find_current_block, attempt_append, start_next_block}, &appending);
}

/* ---- reading ---- */

static bool look_at_block(void *arg, uint32_t block, uint8_t head[DICT_BLOCK_HEAD_BYTES])
{
    const struct dict_lookup *spot = arg;
    return segment_read(spot->with->node->segment, place_of(spot, block), DICT_BLOCK_HEAD_BYTES, head, spot->with->may_sleep) == SEGMENT_DONE;
}

/** Reads the header of the current block. Returns UNDONE without an error if the log has advanced meanwhile. */
static enum segment_outcome read_newest(struct dict_lookup *spot, struct events_block *newest)
{
    struct copy_source source = {spot->with, spot->at->offset, SEGMENT_DONE};
    enum structure_status status = structure_read_log_block((struct structure_source){copy_source_read, &source}, &spot->dict, spot->dict.current, newest);
    if (status == STRUCTURE_UNREADABLE)
        return source.outcome;
    if (status == STRUCTURE_DAMAGED)
        return say_damaged(spot, spot->dict.current);
    return newest->is_closed ? SEGMENT_UNDONE : SEGMENT_DONE;
}

static enum segment_outcome no_memory(const struct dict_lookup *spot)
{
    (void)err_set(spot->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    return SEGMENT_UNDONE;
}

/** Returns the later of `position` and the journal position of the block's last change. */
static uint64_t last_record(const struct dict_lookup *spot, uint32_t block, uint64_t position)
{
    uint64_t seen = spot->with->node->journal ? segment_journal_seen(spot->with->node->segment, place_of(spot, block), DICT_BLOCK_BYTES) : 0;
    return seen > position ? seen : position;
}

/** Copies entries of a block optimistically, which nearly always works. Returns false if the caller must read with permits. */
static bool select_at_a_glance(const struct dict_lookup *spot, uint32_t block, uint64_t number, uint32_t entries, struct events_run *run, uint8_t **copy)
{
    const struct segment *segment = spot->with->node->segment;
    struct segment_glance glance = {0};
    const uint8_t *bytes = segment_look(segment, &glance, place_of(spot, block), DICT_BLOCK_BYTES);
    if (!bytes || !events_select(bytes, number, entries, READ_BYTES, run) || !(*copy = arena_alloc(spot->with->arena, run->end - run->at + 1)))
        return false;
    memcpy(*copy, bytes + run->at, run->end - run->at);
    return segment_stood_still(segment, &glance);
}

static enum segment_outcome select_entries(const struct dict_lookup *spot, uint32_t block, uint64_t number, uint32_t entries, struct events_run *run,
                                           uint8_t **copy)
{
    const struct executor *with = spot->with;
    if (select_at_a_glance(spot, block, number, entries, run, copy))
        return SEGMENT_DONE;
    uint8_t *whole = arena_alloc(with->arena, DICT_BLOCK_BYTES);
    if (!whole)
        return no_memory(spot);
    enum segment_outcome outcome = segment_read(with->node->segment, place_of(spot, block), DICT_BLOCK_BYTES, whole, with->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    *copy = whole;
    if (!events_select(whole, number, entries, READ_BYTES, run))
        return say_damaged(spot, block);
    *copy = whole + run->at;
    return SEGMENT_DONE;
}

/** Makes one attempt to read the entries. Returns UNDONE without an error if concurrent appends invalidated it. */
static enum segment_outcome try_to_read(struct dict_lookup *spot, struct event_log_reading *reading)
{
    uint64_t number = reading->after + 1;
    struct events_run run;
    uint8_t *copy = NULL;
    uint32_t block = spot->dict.current;
    if (number < reading->newest.first)
        block = events_find(&spot->dict, number, look_at_block, spot);
    if (block == DICT_NO_BLOCK)
        return SEGMENT_BUSY;
    enum segment_outcome outcome = select_entries(spot, block, number, reading->most, &run, &copy);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (run.entries == 0)
        return SEGMENT_UNDONE;
    if (run.number != number) { /* The entry was overwritten. The run starts at the oldest entry only if the log has not advanced meanwhile. */
        struct dict_lookup now = *spot;
        outcome = event_log_find(&now);
        if (outcome != SEGMENT_DONE || memcmp(now.head, spot->head, sizeof now.head) != 0)
            return outcome == SEGMENT_DONE ? SEGMENT_UNDONE : outcome;
    }
    reading->number = run.number;
    reading->entries = run.entries;
    reading->bytes = copy;
    reading->end = copy + (run.end - run.at);
    reading->next = run.number + run.entries > reading->next ? run.number + run.entries : reading->next;
    reading->position = last_record(spot, block, reading->position);
    return SEGMENT_DONE;
}

/* Verifies that the reader's last entry is still in the log. After a drop, a restore or a loss of recent writes, another entry may have its number, but not its
 * time. An entry that was overwritten cannot be verified. Call this after the read, so that entries of a log that replaced the old one meanwhile are refused.
 * Returns UNDONE without an error if the log has moved on to another block. */
static enum segment_outcome verify_position(struct dict_lookup *spot, struct event_log_reading *reading)
{
    struct events_run run;
    struct event event;
    uint8_t *copy = NULL;
    if (reading->after == 0 || (reading->after_ms == 0 && (reading->entries > 0 || !reading->wants_after_ms)))
        return SEGMENT_DONE;
    uint32_t block = reading->after < reading->newest.first ? events_find(&spot->dict, reading->after, look_at_block, spot) : spot->dict.current;
    if (block == DICT_NO_BLOCK)
        return SEGMENT_BUSY;
    enum segment_outcome outcome = select_entries(spot, block, reading->after, 1, &run, &copy);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (run.entries == 0)
        return SEGMENT_UNDONE;
    bool is_there = run.number == reading->after && events_take(copy, copy + (run.end - run.at), &event);
    if (!is_there || reading->after_ms == 0 || reading->after_ms == event.time_ms) {
        reading->after_ms = is_there ? event.time_ms : 0;
        return SEGMENT_DONE;
    }
    (void)err_set(spot->err, MCOMP_OUT_OF_RANGE, "entry %" PRIu64 " is not the one that was read: the log was dropped or restored since. Read it again from "
                  "the start, or from an entry that it still has", reading->after);
    return SEGMENT_UNDONE;
}

/** Makes one attempt to read and verify the entries after reading->after, of which there may be none. */
static enum segment_outcome look_for_entries(struct dict_lookup *spot, void *arg)
{
    struct event_log_reading *reading = arg;
    reading->place = place_of(spot, spot->dict.current);
    reading->seen = segment_page_writes(spot->with->node->segment, reading->place);
    enum segment_outcome outcome = read_newest(spot, &reading->newest);
    if (outcome != SEGMENT_DONE)
        return outcome;
    reading->next = reading->newest.first + reading->newest.entries;
    reading->entries = 0;
    reading->position = last_record(spot, spot->dict.current, 0);
    if (reading->after < reading->next) {
        outcome = reading->after + 1 < reading->next ? try_to_read(spot, reading) : SEGMENT_DONE;
        return outcome == SEGMENT_DONE ? verify_position(spot, reading) : outcome;
    }
    (void)err_set(spot->err, MCOMP_OUT_OF_RANGE, "the log has no entry %" PRIu64 " yet: the last is %" PRIu64 ". If it was restored, read on from there",
                  reading->after, reading->next - 1);
    return SEGMENT_UNDONE;
}

static enum segment_outcome look_at_ends(struct dict_lookup *spot, void *arg)
{
    struct copy_source source = {spot->with, spot->at->offset, SEGMENT_DONE};
    struct events_block newest;
    struct dict_lookup now = *spot;
    enum segment_outcome outcome = read_newest(spot, &newest);
    if (outcome != SEGMENT_DONE)
        return outcome;
    enum structure_status status = structure_count_log((struct structure_source){copy_source_read, &source}, &spot->dict, &newest, arg);
    outcome = status == STRUCTURE_UNREADABLE ? source.outcome : event_log_find(&now);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (memcmp(now.head, spot->head, sizeof now.head) != 0)
        return SEGMENT_UNDONE;
    return status == STRUCTURE_OK ? SEGMENT_DONE : say_damaged(spot, events_oldest_block(&spot->dict));
}

/** Repeats an attempt until it sees a consistent log. The attempt returns UNDONE without an error if the log has advanced meanwhile. */
static enum segment_outcome look_again_and_again(struct dict_lookup *spot, enum segment_outcome (*look)(struct dict_lookup *spot, void *arg), void *arg)
{
    spot->err->code = MCOMP_OK;
    for (uint32_t rounds = 0; rounds < ROUNDS_MAX; rounds++) {
        if (!spot->with->may_sleep && rounds == ROUNDS_AT_ONCE)
            return SEGMENT_BUSY;
        enum segment_outcome outcome = event_log_find(spot);
        if (outcome == SEGMENT_DONE)
            outcome = look(spot, arg);
        if (outcome != SEGMENT_UNDONE || spot->err->code != MCOMP_OK)
            return outcome;
    }
    return say_damaged(spot, spot->dict.current);
}

enum segment_outcome event_log_state(const struct executor *with, const struct dictionary *at, struct structure_usage *usage, struct err *err)
{
    return look_again_and_again(&(struct dict_lookup){.with = with, .at = at, .err = err}, look_at_ends, usage);
}

enum segment_outcome event_log_read(const struct executor *with, const struct dictionary *at, struct event_log_reading *reading, struct err *err)
{
    reading->most = reading->most && reading->most < READ_ENTRIES ? reading->most : READ_ENTRIES;
    return look_again_and_again(&(struct dict_lookup){.with = with, .at = at, .err = err}, look_for_entries, reading);
}
