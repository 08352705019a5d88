/* SPDX-License-Identifier: Apache-2.0 */
/** The transaction locks the blocks of all rows, and computes their new bytes into one redo record. That record has a
 *  limited number of ranges, so the transaction may stop before the last row. If blocks lack space for new rows, it
 *  stores nothing: they are split by separate transactions, which change no row, and it starts over. */
#include "server/structures/table/table_change.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdlib.h>

#include "base/minmax.h"
#include "base/test_defects.h"
#include "core/structures/table_block.h"
#include "core/tables/optimizer.h"
#include "server/structures/multi_step.h"
#include "server/structures/structure_clock.h"
#include "server/structures/table/table_parts.h"
#include "storage/segment/stripe_stamp.h"

/* Each entry may have a block of its own, and each part has a header to lock. */
#define ENTRIES_MAX (MULTI_RANGES_MAX - TABLE_PARTS_MAX)
#define ENTRY_RANGES_MAX 3u /* A new entry stores itself, a link, and its block's header. */
#define STORED_BYTES_MAX (2u << 20)
#define ENTRY_OVERHEAD_BYTES (DICT_ENTRY_HEADER_BYTES + DICT_BLOCK_HEADER_BYTES + sizeof(uint16_t))
#define SET_SLOTS 4096u
#define SPLIT_ROUNDS 8u  /* After this many, the rows that fit are stored. */
#define LAST_ATTEMPT 15u /* The value of dict_lookup.attempts from which a failure means that the part is full. */
#define LOOKAHEAD 8u     /* Distance of prefetches, in entries. */
#define LINE_BYTES 64u

/** A distinct id. Its entries are those from index * segments on. */
struct row {
    struct table_id id;
    uint32_t first, count; /* Its occurrences in the request. */
    uint32_t part;
};

struct block {
    struct table_block edit; /* `bytes` is NULL unless entries are added or removed. */
    uint64_t offset;
    uint32_t added_bytes, added_count;
    bool is_full;
};

struct table_step {
    const struct executor *executor;
    const Mcomp__V1__TableChange *message;
    struct table_answer *answer;
    struct err *err;
    struct table_format format;
    struct row_change change;
    uint32_t row_bytes, segments;
    uint32_t row_count, block_count;
    uint32_t planned_rows; /* The first rows that fit into a redo record. */
    uint32_t fitting_rows; /* The first of those that also fit into their blocks. */
    uint32_t ranges;       /* An upper bound of the stores of the planned rows, which is usually exact. */
    uint32_t rounds;       /* How often blocks were split. */
    uint32_t refusal;      /* If not 0, the transaction only records it. */
    bool is_stale;         /* Slots have moved since they were looked up. */
    struct table_part part[TABLE_PARTS_MAX];
    uint64_t now_us[TABLE_PARTS_MAX]; /* With track_idle, the time by each part's clock. */
    struct row row[ENTRIES_MAX];
    struct table_entry entry[ENTRIES_MAX];
    uint16_t block_of_entry[ENTRIES_MAX];
    struct table_link link[ENTRIES_MAX];
    struct block block[ENTRIES_MAX];
    uint16_t set[SET_SLOTS]; /* A hash set of rows or blocks: index + 1, or 0. */
    struct step_span span[MULTI_RANGES_MAX];
    struct step_store store[MULTI_RANGES_MAX];
    uint32_t store_count;
    uint8_t *stored_end; /* Where the next entry is computed, in the redo record. */
    float sum[TABLE_WIDTH_MAX], old_row[TABLE_FLOATS_MAX], new_row[TABLE_FLOATS_MAX];
    uint8_t keys[ENTRIES_MAX * (TABLE_TEXT_BYTES_MAX + 1)]; /* Only for rows of several segments. */
};

static uint32_t segment_bytes_of(const struct table_step *step, uint32_t entry)
{
    return step->segments == 1 ? step->row_bytes : table_segment_bytes(step->row_bytes, entry % step->segments);
}

static const struct row *row_of(const struct table_step *step, uint32_t entry)
{
    return &step->row[step->segments == 1 ? entry : entry / step->segments];
}

/** Returns an upper bound of the bytes that a row stores. */
static uint32_t stored_bytes_of(const struct table_step *step, struct table_id id)
{
    return step->row_bytes + step->segments * (id.bytes + 1 + (uint32_t)ENTRY_OVERHEAD_BYTES);
}

static bool ids_are_equal(struct table_id a, struct table_id b)
{
    return a.bytes == b.bytes && (a.bytes == TABLE_INTEGER_BYTES ? le64_get(a.data) == le64_get(b.data)
                                                                 : memcmp(a.data, b.data, a.bytes) == 0);
}

struct table_change_limits table_change_get_limits(const struct node *node, const struct table_format *format)
{
    uint32_t row_bytes = table_row_bytes(format), segments = table_count_segments(row_bytes);
    uint64_t stored_bytes = row_bytes + segments * (TABLE_INTEGER_BYTES + 1 + ENTRY_OVERHEAD_BYTES);
    uint32_t fitting = (uint32_t)MAX(MIN(node->max_message, STORED_BYTES_MAX) / stored_bytes, 1);
    return (struct table_change_limits){MIN(ENTRIES_MAX / segments, fitting),
                                        MIN(MULTI_RANGES_MAX / (ENTRY_RANGES_MAX * segments), fitting)};
}

/* ---- before the locks ---- */

/** Appends a row and its entries. Returns false if an earlier row has the same id. */
static bool add_row(struct table_step *step, struct row row, uint8_t **keys)
{
    const struct table_part *part = &step->part[row.part];
    const uint8_t *region = segment_get_mapping(step->executor->node->segment).bytes + part->structure.offset;
    struct table_entry *entries = &step->entry[step->row_count * step->segments];
    for (uint32_t i = 0; i < step->segments; i++) {
        entries[i].key = table_segment_key(step->segments, row.id, i, *keys);
        entries[i].hash = dict_hash(&part->dict, entries[i].key.data, entries[i].key.bytes);
        *keys += step->segments > 1 ? entries[i].key.bytes : 0;
        __builtin_prefetch(region + dict_slot_offset(dict_slot(&part->dict, entries[i].hash)));
    }
    uint32_t at = entries->hash % SET_SLOTS;
    for (; step->set[at]; at = (at + 1) % SET_SLOTS)
        if (ids_are_equal(step->row[step->set[at] - 1].id, row.id))
            return false;
    step->row[step->row_count++] = row;
    step->set[at] = (uint16_t)step->row_count;
    return true;
}

/** Lists as many distinct ids as a transaction might change, and sets *store_bytes for them. */
static enum segment_outcome list_rows(struct table_step *step, uint64_t *store_bytes)
{
    const Mcomp__V1__TableIds *ids = step->message->ids;
    const uint8_t *at = ids->ids.data;
    uint64_t max_message = step->executor->node->max_message;
    uint64_t limit = MIN(max_message, STORED_BYTES_MAX);
    uint8_t *keys = step->keys;
    memset(step->set, 0, sizeof step->set);
    step->row_count = 0;
    *store_bytes = 0;
    for (uint32_t part = 0, index = 0; part < ids->n_parts; part++) {
        for (uint32_t end = index + ids->counts[part]; index < end; index++) {
            const struct table_id id = table_next_id(&step->format, &at);
            if (step->row_count > 0 && ids_are_equal(step->row[step->row_count - 1].id, id)) {
                step->row[step->row_count - 1].count++;
                continue;
            }
            if ((step->row_count + 1) * step->segments > ENTRIES_MAX ||
                *store_bytes + stored_bytes_of(step, id) > limit)
                return SEGMENT_DONE;
            *store_bytes += stored_bytes_of(step, id);
            if (!add_row(step, (struct row){id, index, 1, part}, &keys))
                return table_fail(step->err, MCOMP_INVALID_ARGUMENT, "id %" PRIu32 " is not next to its equals", index);
        }
    }
    return SEGMENT_DONE;
}

/** Sets now_us for the parts that have rows. */
static enum segment_outcome read_clocks(struct table_step *step)
{
    for (uint32_t i = 0; i <= step->row[step->row_count - 1].part; i++) {
        struct structure_time time;
        enum segment_outcome outcome = structure_clock_read_for_change(
            step->executor, &step->part[i].structure, step->change.operation != TABLE_REMOVE, &time, step->err);
        if (outcome != SEGMENT_DONE)
            return outcome;
        step->now_us[i] = time.now_us;
    }
    return SEGMENT_DONE;
}

/** Looks up the entries' blocks, and lists what must be locked. Returns the number of spans. */
static uint32_t list_spans(struct table_step *step)
{
    uint32_t parts = step->row[step->row_count - 1].part + 1;
    for (uint32_t i = 0; i < parts; i++)
        step->span[i] = (struct step_span){step->part[i].structure.offset, DICT_HEADER_BYTES, false};
    memset(step->set, 0, sizeof step->set);
    step->block_count = 0;
    for (uint32_t i = 0; i < step->row_count * step->segments; i++) {
        const struct table_part *part = &step->part[row_of(step, i)->part];
        table_entry_guess_block(step->executor, part, &step->entry[i]);
        uint64_t offset = table_part_block_offset(part, step->entry[i].block);
        uint32_t at = (uint32_t)(offset / DICT_BLOCK_BYTES * UINT64_C(2654435761) >> 16) % SET_SLOTS;
        while (step->set[at] && step->block[step->set[at] - 1].offset != offset)
            at = (at + 1) % SET_SLOTS;
        if (!step->set[at]) {
            segment_prefetch_write(step->executor->node->segment, offset);
            step->span[parts + step->block_count] = (struct step_span){offset, DICT_BLOCK_BYTES, true};
            step->block[step->block_count++] = (struct block){.offset = offset};
            step->set[at] = (uint16_t)step->block_count;
        }
        step->block_of_entry[i] = step->set[at] - 1;
    }
    return parts + step->block_count;
}

/* ---- under the locks ---- */

static struct block *block_of(struct table_step *step, uint32_t entry)
{
    return &step->block[step->block_of_entry[entry]];
}

static bool find_entries(struct table_step *step, const uint8_t *bytes)
{
    uint32_t count = step->row_count * step->segments;
    for (uint32_t i = 0; i < count + 2 * LOOKAHEAD; i++) {
        if (i < count) {
            __builtin_prefetch(bytes + block_of(step, i)->offset);
            dict_prefetch_chain(bytes + block_of(step, i)->offset, step->entry[i].hash);
        }
        if (i >= LOOKAHEAD && i - LOOKAHEAD < count)
            (void)dict_prefetch_entry(bytes + block_of(step, i - LOOKAHEAD)->offset, step->entry[i - LOOKAHEAD].hash);
        if (i < 2 * LOOKAHEAD)
            continue;
        uint32_t index = i - 2 * LOOKAHEAD;
        if (!table_entry_find_locked(step->executor, &step->part[row_of(step, index)->part], bytes,
                                     segment_bytes_of(step, index), &step->entry[index], step->err))
            return false;
    }
    return true;
}

/** Makes the rows that were changed within idle_ms count as missing, so that the removal skips them. */
static void hide_fresh_rows(struct table_step *step)
{
    for (uint32_t row = 0; row < step->row_count; row++) {
        struct table_entry *entries = &step->entry[row * step->segments];
        uint64_t idle_before = table_idle_before(step->now_us[step->row[row].part], step->message->idle_ms);
        if (!entries->value || table_entry_time(entries->value, entries->key.bytes) < idle_before)
            continue;
        for (uint32_t i = 0; i < step->segments; i++)
            entries[i].value = NULL;
    }
}

static bool report_damage(struct table_step *step, const struct block *block)
{
    dict_lookup_set_damaged(step->executor, block->offset, step->err);
    return false;
}

/** Adds the ranges that an entry stores to step->ranges, and reserves its space. Returns false if its block is damaged.
 */
static bool plan_entry(struct table_step *step, const uint8_t *bytes, uint32_t index)
{
    const struct table_entry *entry = &step->entry[index];
    struct block *block = block_of(step, index);
    bool removes = step->change.operation == TABLE_REMOVE;
    if (removes == !entry->value) { /* The block's header and links stay as they are. */
        step->ranges += !removes;
        return true;
    }
    step->ranges += (removes ? 1 : 2) + !block->edit.bytes;
    if (!block->edit.bytes && !table_block_open(&block->edit, bytes + block->offset))
        return report_damage(step, block);
    if (!removes) {
        block->added_bytes += table_entry_space(entry->key.bytes, segment_bytes_of(step, index));
        block->added_count++;
        block->is_full = block->added_bytes > block->edit.free_bytes;
    }
    return true;
}

/** Sets planned_rows, fitting_rows and ranges. Returns false if a block is damaged. */
static bool plan_rows(struct table_step *step, const uint8_t *bytes)
{
    bool fits = true;
    step->planned_rows = step->fitting_rows = step->ranges = 0;
    for (uint32_t row = 0;
         row < step->row_count && step->ranges + ENTRY_RANGES_MAX * step->segments <= MULTI_RANGES_MAX; row++) {
        uint32_t first = row * step->segments, end = first + step->segments;
        for (uint32_t i = first; i < end; i++) /* Splitting a block could not take more into account. */
            if (block_of(step, i)->added_count + step->segments > DICT_PLANNED_MAX)
                return true;
        for (uint32_t i = first; i < end; i++) {
            if (!step->entry[i].value != !step->entry[first].value)
                return report_damage(step, block_of(step, i));
            if (!plan_entry(step, bytes, i))
                return false;
            fits &= !block_of(step, i)->is_full;
        }
        step->planned_rows++;
        step->fitting_rows += fits;
    }
    return true;
}

static void add_store(struct table_step *step, uint64_t offset, uint32_t length, const void *data)
{
    step->store[step->store_count++] = (struct step_store){offset, length, data};
}

/** Adds the store of an entry, and returns where its value must be put. */
static uint8_t *store_entry(struct table_step *step, const uint8_t *bytes, uint32_t index)
{
    const struct table_entry *entry = &step->entry[index];
    struct block *block = block_of(step, index);
    uint32_t value_bytes = segment_bytes_of(step, index);
    uint32_t timed_bytes = step->format.track_idle ? TABLE_TIME_BYTES + entry->key.bytes : 0;
    uint32_t prefix_bytes = entry->value ? timed_bytes : DICT_ENTRY_HEADER_BYTES + entry->key.bytes;
    uint8_t *start = step->stored_end;
    uint64_t offset = entry->value ? (uint64_t)(entry->value - bytes) - prefix_bytes
                                   : block->offset + table_block_add(&block->edit, entry->hash, entry->key, value_bytes,
                                                                     start, &step->link[index]);
    if (timed_bytes) { /* The key is stored again, so that the time and the value are one range. */
        le64_put(start + prefix_bytes - timed_bytes, step->now_us[row_of(step, index)->part]);
        memcpy(start + prefix_bytes - entry->key.bytes, entry->key.data, entry->key.bytes);
    }
    add_store(step, offset, prefix_bytes + value_bytes, start);
    step->stored_end += prefix_bytes + value_bytes;
    return start + prefix_bytes;
}

/** Returns the row before the change, or NULL if the change does not depend on it. */
static const table_float *load_old_row(struct table_step *step, uint32_t row)
{
    const struct table_entry *entries = &step->entry[row * step->segments];
    uint32_t floats = table_row_floats(&step->format);
    if (step->change.operation >= TABLE_ASSIGN && row_change_floats(&step->change) == floats)
        return NULL;
    if (entries->value && step->segments == 1)
        return (const table_float *)entries->value;
    if (!entries->value)
        table_init_row(&step->format, step->row[row].id, floats, step->old_row);
    for (uint32_t i = 0; entries->value && i < step->segments; i++)
        memcpy((uint8_t *)step->old_row + i * TABLE_SEGMENT_BYTES, entries[i].value, segment_bytes_of(step, i));
    return step->old_row;
}

static bool report_overflow(struct table_step *step, struct table_id id)
{
    char text[TEXT_QUOTE_BYTES];
    if (step->format.id_type == TABLE_TEXT)
        text_escape(text, sizeof text, (const char *)id.data, id.bytes);
    else if (step->format.id_type == TABLE_INT64)
        (void)snprintf(text, sizeof text, "%" PRId64, (int64_t)le64_get(id.data));
    else
        (void)snprintf(text, sizeof text, "%" PRIu64, le64_get(id.data));
    (void)err_set(step->err, MCOMP_INVALID_ARGUMENT,
                  "the row of id %s would not be finite, so it was not changed: clip the gradients or values", text);
    return false;
}

static bool store_row(struct table_step *step, const uint8_t *bytes, uint32_t index)
{
    const struct row *row = &step->row[index];
    const table_float *values =
        (const table_float *)step->message->values.data + (size_t)row->first * row_change_floats(&step->change);
    uint8_t *to = step->segments == 1 ? store_entry(step, bytes, index) : (uint8_t *)step->new_row;
    uint32_t count = DEFECT(TABLE_DROPS_REPEATED_IDS) ? 1 : row->count;
    if (!row_change_apply(&step->change, load_old_row(step, index), values, count, step->sum, to) &&
        !DEFECT(TABLE_STORES_OVERFLOW))
        return report_overflow(step, row->id);
    for (uint32_t i = 0; step->segments > 1 && i < step->segments; i++)
        memcpy(store_entry(step, bytes, index * step->segments + i), to + i * TABLE_SEGMENT_BYTES,
               segment_bytes_of(step, i));
    return true;
}

static bool remove_row(struct table_step *step, uint32_t row)
{
    for (uint32_t i = row * step->segments; i < (row + 1) * step->segments && step->entry[i].value; i++) {
        const struct table_entry *entry = &step->entry[i];
        if (!table_block_remove(&block_of(step, i)->edit, entry->hash, entry->value - entry->key.bytes, &step->link[i]))
            return report_damage(step, block_of(step, i));
    }
    return true;
}

/** Computes the stores and the answer for the rows that fit. Returns false if *err was set. */
static bool change_rows(struct table_step *step, const uint8_t *bytes)
{
    const struct row *last = &step->row[step->fitting_rows - 1];
    bool removes = step->change.operation == TABLE_REMOVE;
    *step->answer = (struct table_answer){.done = last->first + last->count};
    step->store_count = 0;
    step->stored_end = segment_get_step_buffer(step->executor->node->segment, step->executor->writer, step->ranges);
    for (uint32_t row = 0; row < step->fitting_rows; row++) {
        const uint8_t *later = step->segments == 1 && row + 2 < step->fitting_rows ? step->entry[row + 2].value : NULL;
        for (uint32_t at = 0; later && !removes && at < step->row_bytes + LINE_BYTES; at += LINE_BYTES)
            __builtin_prefetch(later + at, 1);
        step->answer->found += step->entry[row * step->segments].value != NULL;
        if (!(removes ? remove_row(step, row) : store_row(step, bytes, row)))
            return false;
    }
    for (const struct block *block = step->block; block < step->block + step->block_count; block++) {
        if (block->edit.links)
            add_store(step, block->offset, sizeof block->edit.header, block->edit.header);
        for (const struct table_link *link = block->edit.links; link; link = link->next)
            add_store(step, block->offset + link->at, sizeof link->value, &link->value);
    }
    return true;
}

static enum step_result run_change(struct segment_step *transaction, const uint8_t *bytes)
{
    struct table_step *step = transaction->arg;
    transaction->refusal = step->refusal;
    if (step->refusal)
        return STEP_REFUSED;
    step->is_stale = true;
    for (struct table_part *part = step->part; part <= step->part + step->row[step->row_count - 1].part; part++) {
        if (!table_part_refresh_locked(part, bytes, step->err))
            return STEP_NOTHING;
        if (structure_is_sealed(&part->structure, bytes) && !DEFECT(TABLE_PASSES_SEAL))
            return STEP_SEALED;
    }
    if (!find_entries(step, bytes))
        return STEP_NOTHING;
    step->is_stale = false;
    if (step->message->idle_ms)
        hide_fresh_rows(step);
    if (!plan_rows(step, bytes) || step->fitting_rows == 0 ||
        (step->fitting_rows < step->planned_rows && step->rounds < SPLIT_ROUNDS) || !change_rows(step, bytes))
        return STEP_NOTHING;
    transaction->store_count = step->store_count;
    return STEP_DONE;
}

/* ---- making space ---- */

/** Splits the block of a new entry, with regard to all others that it is to get. Sets step->refusal if its part is
 *  full. */
static enum segment_outcome split_block(struct table_step *step, uint32_t index)
{
    struct dict_planned_entry others[DICT_PLANNED_MAX];
    uint32_t count = 0, part = row_of(step, index)->part;
    for (uint32_t i = index + 1; i < step->planned_rows * step->segments; i++)
        if (step->block_of_entry[i] == step->block_of_entry[index] && !step->entry[i].value)
            others[count++] = (struct dict_planned_entry){
                step->entry[i].hash, table_entry_space(step->entry[i].key.bytes, segment_bytes_of(step, i))};
    uint32_t attempts = step->rounds > SPLIT_ROUNDS ? step->rounds - SPLIT_ROUNDS : 0;
    struct dict_lookup lookup = {.executor = step->executor,
                                 .structure = &step->part[part].structure,
                                 .err = step->err,
                                 .key = step->entry[index].key.data,
                                 .key_bytes = step->entry[index].key.bytes,
                                 .entry_bytes = step->entry[index].key.bytes + segment_bytes_of(step, index),
                                 .attempts = MIN(attempts, LAST_ATTEMPT)};
    enum segment_outcome outcome = dict_lookup_find(&lookup);
    if (outcome == SEGMENT_DONE && lookup.block == step->entry[index].block)
        outcome = dict_lookup_free_space_for(&lookup, others, count);
    if (outcome == SEGMENT_DONE && lookup.is_out_of_space)
        step->refusal = multi_step_pack_refusal(part, DICT_FULL);
    return outcome;
}

/** Splits each block that lacks space. *budget counts down the splits that an I/O thread may make. */
static enum segment_outcome split_blocks(struct table_step *step, uint32_t *budget)
{
    enum segment_outcome outcome = SEGMENT_DONE;
    for (uint32_t i = 0; i < step->planned_rows * step->segments && outcome == SEGMENT_DONE && !step->refusal; i++) {
        if (step->entry[i].value || !block_of(step, i)->is_full)
            continue;
        if (!step->executor->may_sleep && (*budget)-- == 0)
            return SEGMENT_BUSY;
        block_of(step, i)->is_full = false;
        outcome = split_block(step, i);
    }
    /* Blocks of a nearly full part may pass slots back and forth, so in the end only the first row counts. */
    step->row_count = ++step->rounds > SPLIT_ROUNDS ? 1 : step->planned_rows;
    return outcome;
}

/* ---- the request ---- */

static pthread_key_t scratch_key;
static bool has_scratch_key;

static void create_scratch_key(void)
{
    has_scratch_key = pthread_key_create(&scratch_key, free) == 0;
}

/** Returns this thread's scratch space, or NULL. It is kept, because fresh memory would cost more than the step. */
static struct table_step *get_scratch(void)
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    if (pthread_once(&once, create_scratch_key) != 0 || !has_scratch_key)
        return NULL;
    struct table_step *step = pthread_getspecific(scratch_key);
    if (!step && (step = malloc(sizeof *step)) && pthread_setspecific(scratch_key, step) != 0) {
        free(step);
        return NULL;
    }
    return step;
}

/** Opens the parts, and checks the request against the table's format. */
static enum segment_outcome open_step(struct table_step *step)
{
    const Mcomp__V1__TableChange *message = step->message;
    size_t count;
    enum segment_outcome outcome =
        table_parts_open(step->executor, message->ids, step->part, &step->format, &count, step->err);
    if (outcome != SEGMENT_DONE)
        return outcome;
    step->change =
        (struct row_change){.format = &step->format,
                            .operation = message->idle_ms ? TABLE_REMOVE : (enum table_operation)message->operation,
                            .learning_rate = message->learning_rate,
                            .step_number = message->step_number};
    step->row_bytes = table_row_bytes(&step->format);
    step->segments = table_count_segments(step->row_bytes);
    step->rounds = step->refusal = 0;
    if (step->change.operation == TABLE_OPTIMIZE && !step->format.optimizer)
        return table_fail(step->err, MCOMP_FAILED_PRECONDITION,
                          "the table has no optimizer: copy its rows to a table that is created with one");
    if (step->change.operation == TABLE_ADD && step->format.weight_type != TABLE_FLOAT32)
        return table_fail(step->err, MCOMP_FAILED_PRECONDITION,
                          "16-bit weights would lose small additions: assign whole rows, or use float32");
    if (message->idle_ms && !step->format.track_idle)
        return table_fail(step->err, MCOMP_FAILED_PRECONDITION, TABLE_NOT_TRACKING_TEXT);
    if (message->values.len != count * row_change_floats(&step->change) * sizeof(float))
        return table_fail(step->err, MCOMP_INVALID_ARGUMENT, "each id needs %" PRIu32 " floats",
                          row_change_floats(&step->change));
    return SEGMENT_DONE;
}

enum segment_outcome table_change_execute(const struct executor *executor, const Mcomp__V1__TableChange *message,
                                          struct step_txn *txn, struct err *err)
{
    struct table_step *step = get_scratch();
    uint64_t store_bytes = 0;
    uint32_t budget = 2 * STEP_INLINE_ATTEMPTS;
    if (!step)
        return table_fail(err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    step->executor = executor;
    step->message = message;
    step->answer = (struct table_answer *)(void *)txn->answer;
    step->err = err;
    enum segment_outcome outcome = open_step(step);
    if (outcome == SEGMENT_DONE)
        outcome = list_rows(step, &store_bytes);
    for (uint32_t attempts = 0; outcome == SEGMENT_DONE; attempts++) {
        if (attempts == STEP_INLINE_ATTEMPTS && !executor->may_sleep)
            return SEGMENT_BUSY;
        if (step->format.track_idle && (outcome = read_clocks(step)) != SEGMENT_DONE)
            return outcome;
        struct segment_step transaction = {.span_count = list_spans(step),
                                           .answer_bytes = txn->answer_bytes,
                                           .store_bytes = store_bytes,
                                           .run = run_change,
                                           .arg = step};
        const struct step_arrays arrays = {.span = step->span, .store = step->store};
        struct segment_items items = {.step = &transaction, .wide = &arrays, .answer = txn->answer};
        err->code = MCOMP_OK;
        outcome = step_txn_submit(executor, txn, &items);
        if (outcome != SEGMENT_UNDONE || err->code != MCOMP_OK)
            return outcome;
        outcome = step->is_stale ? SEGMENT_DONE : split_blocks(step, &budget);
    }
    return outcome;
}
