/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes a dictionary whose memory is overwritten between steps. Every step must terminate and stay inside the blocks.
 * Input: a list of 6-byte commands, each with an operation, a key and two 16-bit numbers. */
#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "unit/core/structures/region.h"

#define REGION_BYTES (4u * DICT_BLOCK_BYTES) /* one block for the table and three for data */
#define COMMAND_BYTES 6u
#define OVERWRITE 0 /* overwrites two bytes of a block */
#define OVERWRITE_TABLE 1
#define CLEAR 255
#define NOW_US UINT64_C(1700000000000000)

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

static void visit(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    uint64_t *sum = arg;
    *sum +=
        hash + entry->key[entry->key_bytes - 1] + (entry->value.bytes ? entry->value.data[entry->value.bytes - 1] : 0);
}

static void visit_piece(void *arg, const struct dict_piece *piece)
{
    uint64_t *sum = arg;
    *sum += piece->id + piece->number;
}

/** Treats the step's key as the ID of a piece of a long value, and looks up the piece and its owner. */
static void probe_long_value(const struct dict *dict, const uint8_t *block, const struct dict_step *step,
                             uint64_t now_ms, struct dict_change *change)
{
    struct dict_piece piece = {0};
    struct dict_value value;
    uint64_t end_ms;
    memcpy(&piece, step->key, step->key_bytes < sizeof piece ? step->key_bytes : sizeof piece);
    if (dict_get_piece(block, step->hash, &piece, &value) == DICT_DONE)
        MC_ASSERT(value.data + value.bytes <= block + DICT_BLOCK_BYTES);
    piece.owner = step->hash;
    if (dict_find_owner(dict, block, &piece, &end_ms) == DICT_DONE &&
        dict_drop_owner(block, &piece, now_ms, change, &(struct dict_long_ref){0}) == DICT_DONE)
        MC_ASSERT(change->store_count > 0);
    struct dict_step on_piece = {.kind = step->value.bytes - 1 < DICT_PIECE_BYTES ? DICT_PUT : DICT_REMOVE,
                                 .key = (const uint8_t *)&piece,
                                 .hash = step->hash,
                                 .value = step->value};
    if (dict_eval_piece_step(block, dict->generation, &on_piece, now_ms * 1000, change) == DICT_DONE)
        MC_ASSERT(on_piece.kind != DICT_PUT ||
                  dict_piece_data_write(&on_piece, change).at + step->value.bytes <= DICT_BLOCK_BYTES);
}

/** Runs the step on a separately allocated block, so that AddressSanitizer catches out-of-bounds access. */
static void run_on_block_copy(const struct region *region, const struct dict_step *step, uint64_t now_us)
{
    static struct dict_change change;
    struct dict_step_result result;
    struct dict_entry entry;
    uint64_t sum = 0;
    uint32_t number = region_find(region, dict_hash(&region->dict, step->key, step->key_bytes));
    uint8_t *block = malloc(DICT_BLOCK_BYTES);
    MC_ASSERT(block);
    memcpy(block, region_block(region, number < region->dict.used ? number : 0), DICT_BLOCK_BYTES);
    if (dict_get(block, region->dict.generation, step->hash, step->key, step->key_bytes, now_us / 1000, &entry) ==
        DICT_DONE)
        visit(&sum, 0, &entry);
    (void)!dict_for_each(&region->dict, block, now_us / 1000, visit, &sum);
    (void)!dict_count_expired(&region->dict, block, now_us / 1000, &(struct dict_expired_counts){0});
    (void)!dict_for_each_piece(block, visit_piece, &sum);
    probe_long_value(&region->dict, block, step, now_us / 1000, &change);
    if (dict_eval_step(block, region->dict.generation, step, now_us, &change, &result) == DICT_DONE &&
        result.has_value && result.value.bytes)
        sum += result.value.data[result.value.bytes - 1];
    free(block);
}

static void run_step(struct region *region, const uint8_t *command, uint64_t now_us)
{
    static uint8_t value[DICT_VALUE_BYTES_MAX];
    uint8_t key[DICT_KEY_BYTES_MAX] = {command[1]};
    uint32_t a = le32_get(command + 2) & 0xffff, b = le32_get(command + 2) >> 16;
    struct dict_step step = {.kind = DICT_PUT + command[0] % 6,
                             .key = key,
                             .key_bytes = 1 + b % DICT_KEY_BYTES_MAX,
                             .expire_ms = command[1] % 4,
                             .count = 1,
                             .limit = 1 + a,
                             .period_ms = 1 + b,
                             .want_before = command[0] & 64};
    step.value = step.kind == DICT_ADD ? (struct dict_value){DICT_INTEGER, DICT_NUMBER_BYTES, value}
                                       : (struct dict_value){DICT_DATA, a % (DICT_VALUE_BYTES_MAX + 1), value};
    if (step.kind == DICT_ALLOW && b % 2 == 1)
        step.kind = DICT_ALLOW_STRICT;
    step.want_before &= step.kind == DICT_PUT || step.kind == DICT_REMOVE;
    step.is_piece = (command[0] & 128) && (step.kind == DICT_PUT || step.kind == DICT_REMOVE);
    if (step.is_piece) {
        step.key_bytes = sizeof(struct dict_piece);
        step.value.bytes = 1 + a % DICT_PIECE_BYTES;
    } else if (step.kind == DICT_PUT && a % 4 == 1 && step.value.bytes >= sizeof(struct dict_long_ref)) {
        step.value.type = (enum dict_type)(DICT_DATA | DICT_LONG);
        step.value.bytes = sizeof(struct dict_long_ref);
    }
    step.hash = region_hash(region, &step);
    if (a % 8 == 0) /* only occasionally, because this dominates the run time */
        run_on_block_copy(region, &step, now_us);
    (void)!region_execute(region, &step, now_us);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    struct region region;
    if (count == 0)
        return 0;
    region_open(&region, REGION_BYTES, bytes[0] & 1);
    uint64_t now_us = NOW_US;
    for (size_t at = 1; at + COMMAND_BYTES <= count; at += COMMAND_BYTES, now_us += 500) {
        const uint8_t *command = bytes + at;
        uint16_t offset;
        memcpy(&offset, command + 2, sizeof offset);
        if (command[0] == OVERWRITE)
            memcpy(region_block(&region, command[1] % region.dict.blocks) + offset % (DICT_BLOCK_BYTES - 1),
                   command + 4, 2);
        else if (command[0] == OVERWRITE_TABLE)
            memcpy(region.bytes + dict_slot_offset(offset % region.dict.slots), command + 4, 2);
        else if (command[0] == CLEAR)
            region_clear(&region);
        else
            run_step(&region, command, now_us);
    }
    region_close(&region);
    return 0;
}
