/* SPDX-License-Identifier: Apache-2.0 */
#include "core/structures/job_records.h"

#include "base/minmax.h"
#include "base/time_units.h"
#include "core/structures/dict_block.h"
#include "core/structures/dict_long.h"
#include "core/structures/siphash.h"

/* A periodic key's record outlasts its period by one more, but by no more than this. A put that read the clock just
 * before the end of the period still finds it, and so does a put after a reboot that has set the clock back a
 * little. */
#define RECORD_MARGIN_MS 60000u

/* The value of a details record is its header, the key's length in two bytes, the key, and the error text. */
#define DETAILS_KEY_AT (sizeof(struct job_record_header) + sizeof(uint16_t))

_Static_assert(sizeof(struct job_record_header) == 16 && sizeof(struct job_key_record) == 32, "format");
_Static_assert(DICT_ENTRY_HEADER_BYTES + sizeof(struct dict_piece) + sizeof(struct job_key_record) + UNIT <=
                   JOB_RECORD_BYTES,
               "includes the padding");

/** Returns the piece id for which dict_piece_hash() selects the slot of `hash`, however often the slots are doubled
 *  later. It selects the next chain, so that a change of a job's entry never overlaps a change of its details. */
static uint64_t id_in_slot_of(const struct dict *dict, uint64_t hash)
{
    uint32_t half = (uint32_t)(hash >> 32), bits = (uint32_t)__builtin_ctz(dict->slots >> dict->doublings);
    return (uint64_t)(half >> bits | half << (-bits & 31)) << 32 | (uint32_t)(hash + 1);
}

static struct dict_piece details_name(const struct dict *dict, uint64_t number)
{
    uint8_t key[sizeof number];
    le64_put(key, number);
    return (struct dict_piece){
        .id = id_in_slot_of(dict, dict_hash(dict, key, sizeof key)), .owner = number, .kind = JOB_RECORD_DETAILS};
}

/** A piece's name is too short for a key, so it has two independent 64-bit hashes of the key instead. */
static struct dict_piece key_name(const struct dict *dict, const void *key, uint32_t key_bytes)
{
    return (struct dict_piece){.id = id_in_slot_of(dict, dict_hash(dict, key, key_bytes)),
                               .owner = siphash_1_3(dict->seed, 1, key, key_bytes),
                               .kind = JOB_RECORD_KEY};
}

static struct dict_step record_step(const struct dict *dict, enum dict_step_kind kind, const struct dict_piece *name,
                                    const void *value, size_t bytes)
{
    return (struct dict_step){.kind = kind,
                              .key = (const uint8_t *)name,
                              .key_bytes = sizeof *name,
                              .hash = dict_piece_hash(dict, name),
                              .is_piece = true,
                              .value = {DICT_DATA, (uint32_t)bytes, value}};
}

/* ---- details ---- */

enum dict_status job_details_get(const struct dict *dict, const uint8_t *block, uint64_t number,
                                 struct job_details *details)
{
    const struct dict_piece name = details_name(dict, number);
    struct dict_value value;
    uint16_t key_bytes;
    *details = (struct job_details){0};
    enum dict_status status = dict_get_piece(block, dict_piece_hash(dict, &name), &name, &value);
    if (status != DICT_DONE)
        return status;
    if (value.bytes < DETAILS_KEY_AT)
        return DICT_DAMAGED;
    memcpy(&key_bytes, value.data + sizeof(struct job_record_header), sizeof key_bytes);
    uint32_t text_bytes = value.bytes - (uint32_t)DETAILS_KEY_AT;
    if (key_bytes > JOB_UNIQUE_KEY_BYTES_MAX || key_bytes > text_bytes || text_bytes - key_bytes > JOB_ERROR_BYTES_MAX)
        return DICT_DAMAGED;
    *details = (struct job_details){value.data + DETAILS_KEY_AT, value.data + DETAILS_KEY_AT + key_bytes, key_bytes,
                                    text_bytes - key_bytes};
    return DICT_DONE;
}

enum dict_status job_details_eval(const struct dict *dict, const uint8_t *block, const struct dict_change *first,
                                  uint64_t number, const struct job_details *details, uint64_t now_us,
                                  struct dict_change *change)
{
    const struct dict_piece name = details_name(dict, number);
    uint8_t value[DETAILS_KEY_AT + JOB_UNIQUE_KEY_BYTES_MAX + JOB_ERROR_BYTES_MAX];
    struct dict_step step = record_step(dict, DICT_REMOVE, &name, NULL, 0);
    if (details) {
        const struct job_record_header header = {.job = number};
        const uint16_t key_bytes = (uint16_t)details->key_bytes;
        MC_ASSERT(details->key_bytes <= JOB_UNIQUE_KEY_BYTES_MAX && details->error_bytes <= JOB_ERROR_BYTES_MAX);
        memcpy(value, &header, sizeof header);
        memcpy(value + sizeof header, &key_bytes, sizeof key_bytes);
        if (key_bytes > 0) /* An empty text may be NULL. */
            memcpy(value + DETAILS_KEY_AT, details->key, key_bytes);
        if (details->error_bytes > 0)
            memcpy(value + DETAILS_KEY_AT + key_bytes, details->error, details->error_bytes);
        step = record_step(dict, DICT_PUT, &name, value, DETAILS_KEY_AT + key_bytes + details->error_bytes);
    }
    return dict_eval_second_step(block, first, &step, now_us, change);
}

/* ---- keys ---- */

enum dict_status job_key_get(const struct dict *dict, const uint8_t *block, const void *key, uint32_t key_bytes,
                             struct job_key_record *record)
{
    const struct dict_piece name = key_name(dict, key, key_bytes);
    struct dict_value value;
    *record = (struct job_key_record){0};
    enum dict_status status = dict_get_piece(block, dict_piece_hash(dict, &name), &name, &value);
    if (status != DICT_DONE)
        return status;
    if (value.bytes != sizeof *record)
        return DICT_DAMAGED;
    memcpy(record, value.data, sizeof *record);
    return DICT_DONE;
}

enum dict_status job_key_eval_assign(const struct dict *dict, const uint8_t *block, const void *key, uint32_t key_bytes,
                                     uint64_t number, uint64_t period_ms, uint64_t now_us, struct dict_change *change)
{
    const struct dict_piece name = key_name(dict, key, key_bytes);
    uint64_t now_ms = now_us / US_PER_MS;
    uint64_t end_ms = period_ms ? job_period_end_ms(now_ms, period_ms) : 0;
    struct job_key_record before;
    struct job_key_record record = {{number, end_ms + MIN(period_ms, RECORD_MARGIN_MS)}, now_ms, end_ms};
    /* A job without a period must not let the current period have a second periodic job. */
    if (period_ms == 0 && job_key_get(dict, block, key, key_bytes, &before) == DICT_DONE &&
        now_ms < before.header.until_ms) {
        record = before;
        record.header.job = number;
    }
    const struct dict_step step = record_step(dict, DICT_PUT, &name, &record, sizeof record);
    struct dict_step_result result;
    return dict_eval_step(block, 0, &step, now_us, change, &result);
}

bool job_key_is_in_use(const struct job_key_record *record, bool job_is_active, uint64_t period_ms, uint64_t now_us)
{
    uint64_t now_ms = now_us / US_PER_MS;
    if (record->end_ms == 0 || period_ms == 0)
        return job_is_active;
    /* A schedule that was changed to a shorter period does not wait for the end of the longer one. */
    return now_ms < record->end_ms && now_ms < job_period_end_ms(record->put_ms, period_ms);
}

/* ---- garbage ---- */

struct record_list {
    const struct dict *dict;
    const uint8_t *block;
    uint64_t now_ms;
    uint64_t *numbers;
    uint32_t count;
    bool is_damaged;
};

static void list_record(void *arg, const struct dict_piece *name)
{
    struct record_list *list = arg;
    struct job_record_header header;
    struct dict_value value;
    if (name->kind != JOB_RECORD_DETAILS && name->kind != JOB_RECORD_KEY)
        return;
    if (dict_get_piece(list->block, dict_piece_hash(list->dict, name), name, &value) != DICT_DONE ||
        value.bytes < sizeof header || list->count == DICT_BLOCK_PIECES_MAX) {
        list->is_damaged = true;
        return;
    }
    memcpy(&header, value.data, sizeof header);
    if (header.until_ms <= list->now_ms)
        list->numbers[list->count++] = header.job;
}

bool job_records_list(const struct dict *dict, const uint8_t *block, uint64_t now_ms,
                      uint64_t numbers[DICT_BLOCK_PIECES_MAX], uint32_t *count)
{
    struct record_list list = {.dict = dict, .block = block, .now_ms = now_ms, .numbers = numbers};
    bool is_valid = dict_for_each_piece(block, list_record, &list) == DICT_DONE && !list.is_damaged;
    *count = list.count;
    return is_valid;
}
