/* SPDX-License-Identifier: Apache-2.0 */
/** The executor first looks up the blocks of all steps. With these locked, it evaluates the steps in order. If several steps use one block, the later ones
 *  see a copy with the earlier changes. All changes are stored together at the end. */
#include "server/structures/multi_step.h"

#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "base/varint.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/event_log.h"
#include "server/structures/structure_clock.h"

#define HEAD_BYTES (JOBS_HEAD_AT + sizeof(struct jobs_head))
#define SPANS_OF_STEP 4u
#define STORES_OF_STEP (DICT_STORES_MAX + 2)
_Static_assert(EVENTS_STORES <= STORES_OF_STEP, "an append has no more");
_Static_assert(MULTI_STEP_MAX * STORES_OF_STEP + MULTI_STEP_ITEMS_MAX <= MULTI_RANGES_MAX, "all stores fit into a redo record");
_Static_assert(MULTI_STEP_MAX <= DICT_PLANNED_MAX, "room can be made for all steps");

/** A region that the transaction's steps use. */
struct place {
    const struct dictionary *at;
    struct jobs_head head; /* For a queue: its header after the steps so far. */
    bool is_queue, is_log, has_head;
    bool stores_time;      /* A step may store a time here. */
    struct structure_time time;
    uint64_t last;         /* Number of the newest job, including those that this transaction puts. */
};

/** A block that the transaction's steps use. */
struct block {
    const struct place *place;
    uint64_t offset, due_at; /* Segment offsets of the block and, for a queue, of its due time. */
    uint32_t steps;          /* Number of steps that use the block. */
    const uint8_t *now;      /* The block's bytes after the steps so far. */
    uint8_t *copy;           /* Private copy if several steps use the block, else NULL. */
    uint64_t due_us;         /* The block's due time after the steps so far. */
    uint64_t found_due_us;   /* The block's due time before the transaction. */
    bool is_changed;
};

/** Execution state of one step. */
struct one {
    struct dict_lookup spot;
    struct step *step;
    struct place *place;
    struct block *block;
    uint8_t key[JOBS_KEY_BYTES];
    uint64_t number;   /* Number of the job. */
    uint32_t longer;   /* Bytes by which this step has extended the block's used space. */
    union {
        struct dict_change dict;
        struct jobs_change job;
        struct events_change event;
    } change;
};

struct doing {
    const struct executor *with;
    struct step_txn *txn;
    struct err *err;
    struct one *one;       /* This array and the next three have one element per step. */
    struct place *place;
    struct block *block;
    uint8_t **copy;
    uint32_t place_count, block_count, copy_count;
    uint64_t *sum;         /* The new value of each add item. */
    struct step_span *span;
    struct step_span *kept; /* Spans that stay locked after a prepare (see struct step_wide). */
    struct step_store *store;
    uint32_t span_count, kept_count, store_count;
    bool moved;            /* A lookup is out of date and must be repeated. */
    struct one *full;      /* The step that found its block full, or NULL. */
};

static bool is_job(const struct one *one)
{
    return one->step->job.kind != 0;
}

static bool is_append(const struct one *one)
{
    return !is_job(one) && one->step->dict.kind == DICT_APPEND;
}

/* ---- finding the blocks ---- */

static struct place *place_of(struct doing *doing, const struct dictionary *at)
{
    struct place *place = doing->place, *behind = place + doing->place_count;
    while (place < behind && place->at->offset != at->offset)
        place++;
    if (place == behind) {
        *place = (struct place){.at = at};
        doing->place_count++;
    }
    place->is_queue |= at->kind == DICTIONARY_QUEUE;
    place->is_log |= at->kind == DICTIONARY_LOG;
    return place;
}

/** Returns the state of the step's block, adding it if it is new. Returns NULL if memory runs out. */
static struct block *block_of(struct doing *doing, const struct one *one)
{
    const struct dict_lookup *spot = &one->spot;
    uint64_t region = spot->at->offset, offset = region + dict_block_at(&spot->dict, spot->block);
    struct block *block = doing->block, *behind = block + doing->block_count;
    while (block < behind && block->offset != offset)
        block++;
    if (block == behind) {
        *block = (struct block){.place = one->place, .offset = offset, .due_at = region + dict_due_at(&spot->dict, spot->block)};
        doing->block_count++;
    }
    if (++block->steps != 2)
        return block;
    uint8_t **copy = &doing->copy[doing->copy_count++];
    *copy = *copy ? *copy : arena_alloc(doing->with->arena, DICT_BLOCK_BYTES);
    block->copy = *copy;
    return *copy ? block : NULL;
}

static enum segment_outcome find_one(struct doing *doing, struct one *one)
{
    const struct job_step *job = &one->step->job;
    if (is_job(one)) {
        one->number = job->kind == JOB_PUT && !job->number ? ++one->place->last : job->number;
        jobs_key(one->number, one->key);
    }
    enum segment_outcome outcome = (is_append(one) ? event_log_find : dict_lookup_find)(&one->spot);
    if (outcome != SEGMENT_DONE)
        return outcome;
    one->step->dict.hash = one->spot.hash;
    one->block = block_of(doing, one);
    if (one->block)
        return SEGMENT_DONE;
    (void)err_set(doing->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    return SEGMENT_UNDONE;
}

/** Looks up the blocks of all steps. */
static enum segment_outcome find_blocks(void *arg)
{
    struct doing *doing = arg;
    const struct executor *with = doing->with;
    enum segment_outcome outcome = SEGMENT_DONE;
    doing->block_count = doing->copy_count = 0;
    for (uint32_t i = 0; outcome == SEGMENT_DONE && i < doing->place_count; i++) {
        struct place *place = &doing->place[i];
        struct jobs_head head = {0};
        if (place->is_queue)
            outcome = segment_read(with->node->segment, job_queue_place(place->at), sizeof head, (uint8_t *)&head, with->may_sleep);
        place->last = head.last;
    }
    for (uint32_t i = 0; outcome == SEGMENT_DONE && i < doing->txn->step_count; i++)
        outcome = find_one(doing, &doing->one[i]);
    return outcome;
}

static void add_span(struct doing *doing, uint64_t offset, uint64_t length, bool write)
{
    if (length > 0)
        doing->span[doing->span_count++] = (struct step_span){offset, length, write};
}

static void make_spans(struct doing *doing)
{
    const struct step_txn *txn = doing->txn;
    doing->span_count = 0;
    for (const struct place *place = doing->place; place < doing->place + doing->place_count; place++)
        add_span(doing, place->at->offset, place->is_log ? DICT_HEAD_BYTES : HEAD_BYTES, place->is_queue);
    for (const struct one *one = doing->one; one < doing->one + txn->step_count; one++)
        add_span(doing, one->spot.at->offset + dict_slot_at(one->spot.slot), is_append(one) ? 0 : DICT_WORD_BYTES, false);
    for (const struct block *block = doing->block; block < doing->block + doing->block_count; block++) {
        add_span(doing, block->offset, DICT_BLOCK_BYTES, true);
        if (block->place->is_queue)
            add_span(doing, block->due_at, sizeof block->due_us, true);
    }
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++)
        add_span(doing, item->address - doing->with->node->base, item->length, txn_item_changes(item));
}

/* ---- addresses ---- */

static void note_difference(struct step_txn *txn, uint32_t compare, const struct txn_item *item, const uint8_t *found)
{
    struct segment_difference *difference = &txn->differences[txn->difference_count++];
    difference->compare = compare;
    difference->bytes = item->length <= TXN_FOUND_BYTES_MAX ? (uint32_t)item->length : 0;
    memcpy(difference->found, found, difference->bytes);
}

/** Evaluates all compares. Returns false if any fails, and sets *failed to the first one. */
static bool compare(struct doing *doing, const uint8_t *bytes, uint32_t *failed)
{
    struct step_txn *txn = doing->txn;
    uint32_t compares = 0;
    txn->difference_count = 0;
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++) {
        const uint8_t *found = bytes + (item->address - doing->with->node->base);
        if (item->kind == TXN_ITEM_COMPARE && item->length > 0 && memcmp(found, item->data, item->length) != 0)
            note_difference(txn, compares, item, found);
        compares += item->kind == TXN_ITEM_COMPARE;
    }
    if (txn->difference_count > 0)
        *failed = txn->differences[0].compare | STEP_REFUSAL;
    return txn->difference_count == 0;
}

static void add_store(struct doing *doing, uint64_t offset, uint64_t length, const void *data)
{
    doing->store[doing->store_count++] = (struct step_store){offset, length, data};
}

/** Evaluates the reads, writes and adds. Copies what reads and adds find into the answer, and returns the end of these bytes. */
static uint8_t *read_and_write(struct doing *doing, const uint8_t *bytes)
{
    const struct step_txn *txn = doing->txn;
    const struct txn_item *behind = txn->items + txn->item_count;
    uint8_t *answer = txn->answer;
    uint64_t *sum = doing->sum;
    for (const struct txn_item *item = txn->items; item < behind; item++) {
        if (item->kind != TXN_ITEM_READ || item->length == 0)
            continue;
        memcpy(answer, bytes + (item->address - doing->with->node->base), item->length);
        answer += item->length;
    }
    for (const struct txn_item *item = txn->items; item < behind; item++) {
        uint64_t offset = item->address - doing->with->node->base;
        if (item->kind == TXN_ITEM_WRITE && item->length > 0)
            add_store(doing, offset, item->length, item->data);
        if (item->kind != TXN_ITEM_ADD)
            continue;
        memcpy(answer, bytes + offset, ATOMIC_WORD_BYTES);
        le64_put((uint8_t *)sum, le64_get(answer) + item->delta);
        add_store(doing, offset, ATOMIC_WORD_BYTES, sum++);
        answer += ATOMIC_WORD_BYTES;
    }
    return answer;
}

/* ---- steps ---- */

/** Returns the offset after the last entry in the step's block. */
static uint32_t end_of(const struct one *one, const uint8_t *block)
{
    struct dict_counts counts;
    struct events_block events;
    if (is_append(one))
        return events_look(block, &events) ? events.end : DICT_BLOCK_BYTES;
    return dict_count(block, &counts) ? counts.end : DICT_BLOCK_BYTES; /* Damage is reported later. */
}

/** Queues a step's writes to its block, and applies them to the block's private copy if it has one. */
static void change_block(struct doing *doing, struct one *one, const struct dict_store *stores, uint32_t count)
{
    struct block *block = one->block;
    uint32_t end = end_of(one, block->now);
    block->is_changed |= count > 0;
    if (block->copy && block->now != block->copy) {
        memcpy(block->copy, block->now, end);
        block->now = block->copy;
    }
    for (const struct dict_store *store = stores; store < stores + count; store++) {
        if (block->copy && store->bytes > 0)
            memcpy(block->copy + store->at, store->data, store->bytes);
        if (store->bytes > 0)
            add_store(doing, block->offset + store->at, store->bytes, block->copy ? block->copy + store->at : store->data);
    }
    one->longer = block->copy ? end_of(one, block->copy) - end : 0;
}

/** Records the long values that the step involves. Returns false if the step cannot proceed yet. */
static bool meet_long(const struct one *one, struct dict_value *value, const struct dict_long *gone)
{
    const struct dict_lookup *spot = &one->spot;
    return !spot->dict.has_pieces || long_refs_note(&one->step->refs, spot->with->may_sleep, spot->hash, value, gone);
}

/** Evaluates a queue step. Like the next function, returns DICT_TIDY if a long value keeps the step from proceeding. */
static enum dict_says do_job(struct doing *doing, struct one *one, uint32_t *refusal)
{
    struct block *block = one->block;
    struct place *place = one->place;
    struct jobs_change *change = &one->change.job;
    const struct jobs_view view = {.dict = &one->spot.dict, .block = block->now, .head = place->head, .due_us = block->due_us, .now_us = one->spot.now_us,
                                   .started_us = job_queue_started_us(doing->with->node, &place->time)};
    enum dict_says says = jobs_do(&view, &one->step->job, change);
    *refusal = change->block.refusal;
    if (says != DICT_DONE || !meet_long(one, NULL, &change->gone))
        return says == DICT_DONE ? DICT_TIDY : says;
    one->step->encode(one->step, NULL, &change->job);
    change_block(doing, one, change->block.store, change->block.store_count);
    block->due_us = change->due_us;
    place->head = change->head;
    place->has_head |= change->has_head;
    return DICT_DONE;
}

static enum dict_says do_entry(struct doing *doing, struct one *one, uint32_t *refusal)
{
    struct dict_answer answer;
    enum dict_says says = dict_do(one->block->now, &one->step->dict, one->spot.now_us, &one->change.dict, &answer);
    *refusal = one->change.dict.refusal;
    if (says != DICT_DONE || !meet_long(one, answer.has_value ? &answer.value : NULL, &answer.gone))
        return says == DICT_DONE ? DICT_TIDY : says;
    one->step->encode(one->step, &answer, NULL);
    change_block(doing, one, one->change.dict.store, one->change.dict.store_count);
    return DICT_DONE;
}

static enum dict_says do_append(struct doing *doing, struct one *one)
{
    struct events_change *change = &one->change.event;
    enum dict_says says = events_append(one->block->now, &one->step->dict.value, one->spot.now_us / 1000, change);
    if (says != DICT_DONE)
        return says == DICT_REFUSED ? DICT_DAMAGED : says; /* The current block must not be closed. */
    one->step->encode(one->step, &(struct dict_answer){.number = change->number}, NULL);
    change_block(doing, one, change->store, EVENTS_STORES);
    return DICT_DONE;
}

/** Evaluates one step. A new kind of structure needs a case here and in find_one(). */
static enum step_says do_one(struct doing *doing, struct one *one, const uint8_t *bytes, uint32_t *refusal)
{
    struct dict_lookup *spot = &one->spot;
    bool is_next = one->step->job.kind == JOB_PUT && !one->step->job.number;
    if (!(is_append(one) ? event_log_stands(spot, bytes) : dict_lookup_look(spot, bytes) != NULL) || (is_next && one->place->head.last + 1 != one->number)) {
        doing->moved = doing->err->code == MCOMP_OK;
        return STEP_NOTHING;
    }
    enum dict_says says = is_job(one) ? do_job(doing, one, refusal) : is_append(one) ? do_append(doing, one) : do_entry(doing, one, refusal);
    if (says == DICT_NO_ROOM && spot->is_hopeless) {
        *refusal = DICT_FULL;
        return STEP_REFUSED;
    }
    if (says == DICT_NO_ROOM)
        doing->full = one;
    if (says == DICT_DAMAGED)
        dict_lookup_damaged(doing->with, one->block->offset, doing->err);
    return says == DICT_DONE ? STEP_DONE : says == DICT_REFUSED ? STEP_REFUSED : STEP_NOTHING;
}

/* ---- the whole transaction ---- */

static void look(struct doing *doing, const uint8_t *bytes)
{
    doing->store_count = 0;
    doing->moved = false;
    doing->full = NULL;
    for (struct place *place = doing->place; place < doing->place + doing->place_count; place++) {
        memcpy(&place->head, bytes + job_queue_place(place->at), sizeof place->head);
        place->has_head = false;
    }
    for (struct block *block = doing->block; block < doing->block + doing->block_count; block++) {
        block->now = bytes + block->offset;
        block->due_us = block->found_due_us = block->place->is_queue ? le64_get(bytes + block->due_at) : 0;
        block->is_changed = false;
    }
}

static int by_offset(const void *a, const void *b)
{
    uint64_t one = ((const struct step_store *)a)->offset, other = ((const struct step_store *)b)->offset;
    return one < other ? -1 : one > other;
}

/** Merges overlapping stores of steps in the same block. Their data is in the block's private copy, so it is contiguous. */
static void unite_stores(struct doing *doing)
{
    struct step_store *last = doing->store;
    if (doing->copy_count == 0 || doing->store_count == 0)
        return;
    qsort(doing->store, doing->store_count, sizeof *doing->store, by_offset);
    for (const struct step_store *store = last + 1; store < doing->store + doing->store_count; store++) {
        uint64_t end = store->offset + store->length, last_end = last->offset + last->length;
        if (store->offset >= last_end)
            *++last = *store;
        else if (end > last_end)
            last->length = end - last->offset;
    }
    doing->store_count = (uint32_t)(last - doing->store) + 1;
}

static void put_stores(struct doing *doing)
{
    unite_stores(doing);
    for (const struct place *place = doing->place; place < doing->place + doing->place_count; place++)
        if (place->has_head)
            add_store(doing, job_queue_place(place->at), sizeof place->head, &place->head);
    for (const struct block *block = doing->block; block < doing->block + doing->block_count; block++)
        if (block->due_us != block->found_due_us)
            add_store(doing, block->due_at, sizeof block->due_us, &block->due_us);
}

static void keep(struct doing *doing, uint64_t offset, uint64_t length, bool write)
{
    if (length > 0)
        doing->kept[doing->kept_count++] = (struct step_span){offset, length, write};
}

/** Lists the ranges that a prepared transaction locks until the decision. Blocks are locked entirely, because steps and reads use entire blocks. The table
 *  needs no lock: a slot cannot move without a write to its block. */
static void keep_all(struct doing *doing)
{
    const struct step_txn *txn = doing->txn;
    doing->kept_count = 0;
    for (const struct place *place = doing->place; place < doing->place + doing->place_count; place++)
        keep(doing, job_queue_place(place->at), place->has_head ? sizeof place->head : 0, true);
    for (const struct block *block = doing->block; block < doing->block + doing->block_count; block++) {
        keep(doing, block->offset, DICT_BLOCK_BYTES, block->is_changed);
        keep(doing, block->due_at, block->due_us != block->found_due_us ? sizeof block->due_us : 0, true);
    }
    for (const struct txn_item *item = txn->items; item < txn->items + txn->item_count; item++)
        keep(doing, item->address - doing->with->node->base, item->length, txn_item_changes(item));
}

static enum step_says run(struct segment_step *step, const uint8_t *bytes)
{
    struct doing *doing = step->arg;
    const struct step_txn *txn = doing->txn;
    look(doing, bytes);
    if (!compare(doing, bytes, &step->refusal))
        return STEP_REFUSED;
    uint8_t *answer = read_and_write(doing, bytes);
    for (uint32_t i = 0; i < txn->step_count; i++) {
        struct one *one = &doing->one[i];
        uint32_t refusal = 0;
        uint64_t length;
        one->step->answer = answer;
        enum step_says says = do_one(doing, one, bytes, &refusal);
        step->refusal = multi_step_refused_step(i, refusal);
        if (says != STEP_DONE)
            return says;
        struct varint_cursor made = {answer, answer + one->step->answer_bytes};
        MC_ASSERT(varint_take(&made, &length));
        answer = (uint8_t *)made.at + length;
    }
    memset(answer, 0, (size_t)(txn->answer + txn->answer_bytes - answer));
    put_stores(doing);
    step->store_count = doing->store_count;
    if (txn->participants)
        keep_all(doing);
    step->kept_count = doing->kept_count;
    return STEP_DONE;
}

static uint64_t store_bytes(const struct step_txn *txn)
{
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < txn->step_count; i++)
        if (!txn->steps[i].is_full) /* A step with is_full is refused, and its value's length is a placeholder. */
            bytes += step_entry_bytes(&txn->steps[i]) + MULTI_STEP_STORED_BYTES;
    for (uint32_t i = 0; i < txn->item_count; i++)
        bytes += txn_item_changes(&txn->items[i]) ? txn->items[i].length : 0;
    return bytes;
}

static enum segment_outcome attempt_steps(void *arg, enum step_retry *retry)
{
    struct doing *doing = arg;
    struct step_txn *txn = doing->txn;
    make_spans(doing);
    struct segment_step step = {.span_count = doing->span_count, .answer_bytes = txn->answer_bytes, .store_bytes = store_bytes(txn), .run = run,
                                .arg = doing};
    const struct step_wide wide = {doing->span, doing->store, doing->kept};
    struct segment_items items = {.step = &step, .wide = &wide, .answer = txn->answer};
    doing->moved = false;
    doing->full = NULL;
    enum segment_outcome outcome = step_txn_submit(doing->with, txn, &items);
    *retry = doing->full ? STEP_RETRY_CLEANUP : doing->moved ? STEP_RETRY_LOOKUP : STEP_RETRY_NO;
    return outcome;
}

static enum step_says give_up(struct segment_step *step, const uint8_t *bytes)
{
    (void)step;
    (void)bytes;
    return STEP_BUSY;
}

enum segment_outcome multi_step_give_up(const struct executor *with, struct step_txn *txn)
{
    struct segment_step step = {.run = give_up};
    struct segment_items items = {.step = &step, .wide = &(struct step_wide){0}};
    return step_txn_submit(with, txn, &items);
}

/** Frees space for the step that found its block full, and for the earlier steps in that block. */
static enum segment_outcome free_space(void *arg)
{
    struct doing *doing = arg;
    struct one *full = doing->full;
    struct dict_planned planned[MULTI_STEP_MAX];
    uint32_t count = 0;
    if (is_append(full))
        return event_log_go_on(&full->spot);
    for (const struct one *one = doing->one; one < full; one++)
        if (one->block == full->block && one->longer > 0)
            planned[count++] = (struct dict_planned){one->spot.hash, one->longer};
    return dict_lookup_make_room_for(&full->spot, planned, count);
}

/** Allocates and initializes the state of all steps. Returns false if memory runs out. */
static bool prepare(struct doing *doing)
{
    struct step_txn *txn = doing->txn;
    struct arena *arena = doing->with->arena;
    uint32_t steps = txn->step_count, items = txn->item_count;
    doing->one = arena_alloc(arena, steps * sizeof *doing->one);
    doing->place = arena_alloc(arena, steps * sizeof *doing->place);
    doing->block = arena_alloc(arena, steps * sizeof *doing->block);
    doing->copy = arena_alloc(arena, steps * sizeof *doing->copy);
    doing->sum = arena_alloc(arena, items * sizeof *doing->sum);
    doing->span = arena_alloc(arena, (steps * SPANS_OF_STEP + items) * sizeof *doing->span);
    doing->kept = arena_alloc(arena, (steps * SPANS_OF_STEP + items) * sizeof *doing->kept);
    doing->store = arena_alloc(arena, (steps * STORES_OF_STEP + items) * sizeof *doing->store);
    if (!doing->one || !doing->place || !doing->block || !doing->copy || !doing->sum || !doing->span || !doing->kept || !doing->store)
        return false;
    memset(doing->copy, 0, steps * sizeof *doing->copy);
    for (uint32_t i = 0; i < steps; i++) {
        struct one *one = &doing->one[i];
        struct step *step = &txn->steps[i];
        one->step = step;
        one->place = place_of(doing, &step->at);
        one->place->stores_time |= is_job(one) || dict_step_stores_time(&step->dict);
        dict_lookup_init(&one->spot, doing->with, step, doing->err);
        one->spot.hash = one->spot.slot = 0; /* Appends have neither. */
        if (is_job(one)) {
            one->spot.key = one->key;
            one->spot.key_bytes = sizeof one->key;
        }
    }
    return true;
}

/** Reads the clock of each region, so that all steps on a region see the same time. Entries of logs get the wall-clock time. */
static enum segment_outcome read_clocks(struct doing *doing)
{
    enum segment_outcome outcome = SEGMENT_DONE;
    for (struct place *place = doing->place; outcome == SEGMENT_DONE && place < doing->place + doing->place_count; place++) {
        if (place->is_log)
            place->time.now_us = system_wall_us();
        else
            outcome = structure_clock_read_for_change(doing->with, place->at, place->stores_time, &place->time, doing->err);
    }
    for (struct one *one = doing->one; one < doing->one + doing->txn->step_count; one++) {
        one->step->time = one->place->time;
        one->spot.now_us = one->place->time.now_us;
    }
    return outcome;
}

enum segment_outcome multi_step_execute(const struct executor *with, struct step_txn *txn, struct err *err)
{
    struct doing doing = {.with = with, .txn = txn, .err = err};
    if (!prepare(&doing)) {
        (void)err_set(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
        return SEGMENT_UNDONE;
    }
    enum segment_outcome outcome = read_clocks(&doing);
    for (uint32_t i = 0; outcome == SEGMENT_DONE && i < txn->step_count; i++)
        outcome = dictionary_prepare_for(with, &txn->steps[i].at, &txn->steps[i].dict, err);
    return outcome == SEGMENT_DONE ? step_retry_loop(with, (struct step_callbacks){find_blocks, attempt_steps, free_space}, &doing) : outcome;
}
