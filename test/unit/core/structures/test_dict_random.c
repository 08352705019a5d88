/* SPDX-License-Identifier: Apache-2.0 */
/** Compares seeded random steps with an array as the model. A dictionary must match it exactly; a cache may lose
 *  entries once it has been full. A key never gets the same version twice, even if the dictionary is cleared while its
 *  clock stands still, or its blocks are emptied into each other. */
#include <inttypes.h>
#include <stdio.h>

#include "region.h"
#include "core/structures/dict_layout.h"
#include "faults/simulation/rng.h"

#define SEEDS 40u
#define STEPS 20000u
#define KEYS 4096u
#define REGION_BYTES (1u << 20)
#define FULL_BYTES (REGION_BYTES / 4 * 3) /* The dictionary must not refuse entries until they total this size. */

struct value {
    bool there;
    enum dict_type type;
    uint32_t bytes;
    uint8_t fill; /* Fill byte of a DATA value. Numbers are in `number`. */
    int64_t number;
    uint64_t end_ms;
    uint64_t version; /* Latest version, kept even after removal. */
};

struct model {
    struct region region;
    struct rng rng;
    struct value value[KEYS];
    uint64_t now_us;
    bool cache;
    uint32_t refused;
};

static void fail_at(uint64_t seed, const char *what)
{
    (void)fprintf(stderr, "seed %" PRIu64 ": %s\n", seed, what);
    abort();
}

#define CHECK(condition) ((condition) ? (void)0 : fail_at(seed, #condition))

/** Builds the key with this number and returns its length. Lengths vary, to mix entries of all sizes. */
static uint32_t make_key(uint32_t number, uint8_t key[DICT_KEY_BYTES_MAX])
{
    uint32_t bytes = number % 64 == 0 ? DICT_KEY_BYTES_MAX : 4 + number % 30;
    memset(key, (int)(number % 251), bytes);
    memcpy(key, &number, sizeof number);
    return bytes;
}

static bool is_live(const struct model *model, const struct value *value)
{
    return value->there && (!value->end_ms || value->end_ms > model->now_us / 1000);
}

static bool is_same(const struct value *value, const struct dict_value *found)
{
    if (found->type != value->type || found->bytes != value->bytes)
        return false;
    if (value->type == DICT_INTEGER)
        return memcmp(found->data, &value->number, sizeof value->number) == 0;
    for (uint32_t i = 0; i < found->bytes; i++)
        if (found->data[i] != value->fill)
            return false;
    return true;
}

static void check_key(struct model *model, uint64_t seed, uint32_t number)
{
    uint8_t key[DICT_KEY_BYTES_MAX];
    struct value *value = &model->value[number];
    struct dict_entry entry;
    enum dict_status status = region_get(&model->region, key, make_key(number, key), model->now_us, &entry);
    CHECK(status == DICT_DONE || status == DICT_REFUSED);
    if (status == DICT_REFUSED && model->cache && model->region.compactions > 0)
        value->there = false;
    CHECK((status == DICT_DONE) == is_live(model, value));
    CHECK(status != DICT_DONE ||
          (is_same(value, &entry.value) && entry.version == value->version && entry.expiry_ms == value->end_ms));
}

static void change(struct model *model, uint64_t seed, uint32_t number, uint32_t long_values)
{
    static uint8_t data[DICT_VALUE_BYTES_MAX];
    uint8_t key[DICT_KEY_BYTES_MAX];
    struct rng *rng = &model->rng;
    struct value *value = &model->value[number];
    int64_t delta = (int64_t)rng_below(rng, 1000) - 500;
    check_key(model, seed, number); /* Lets the model learn whether the cache has evicted the key. */
    bool there = is_live(model, value);
    struct dict_step step = {.kind = DICT_PUT + rng_below(rng, 3), .key = key, .key_bytes = make_key(number, key)};
    step.expire_ms = rng_chance(rng, 200) ? 1 + rng_below(rng, 5000) : 0;
    struct value next = {.there = true,
                         .type = DICT_DATA,
                         .bytes = rng_below(rng, rng_chance(rng, long_values) ? DICT_VALUE_BYTES_MAX + 1 : 200),
                         .fill = (uint8_t)rng_next(rng),
                         .end_ms = step.expire_ms ? model->now_us / 1000 + step.expire_ms : 0};
    if (step.kind == DICT_PUT) {
        memset(data, next.fill, next.bytes);
        step.value = (struct dict_value){DICT_DATA, next.bytes, data};
    } else if (step.kind == DICT_ADD) {
        step.value = (struct dict_value){DICT_INTEGER, sizeof delta, (const uint8_t *)&delta};
        next = (struct value){
            .there = true, .type = DICT_INTEGER, .bytes = sizeof delta, .number = delta, .end_ms = next.end_ms};
    } else {
        next = (struct value){0};
    }
    uint32_t compactions = model->region.compactions;
    enum dict_status status = region_execute(&model->region, &step, model->now_us);
    if (status == DICT_REFUSED) {
        enum dict_refusal refusal = model->region.change.refusal;
        CHECK(refusal == DICT_FULL
                  ? !model->cache
                  : refusal == DICT_TYPE && step.kind == DICT_ADD && there && value->type != DICT_INTEGER);
        model->refused += refusal == DICT_FULL;
        return;
    }
    /* The cache may have just evicted the key. */
    there &= !(model->cache && model->region.compactions > compactions && !model->region.answer.found);
    CHECK(status == DICT_DONE && model->region.answer.found == there);
    if (step.kind == DICT_ADD && there) {
        next.number += value->number;
        next.end_ms = value->end_ms;
    }
    next.version = next.there ? model->region.answer.version : value->version;
    CHECK(!next.there || next.version > value->version);
    CHECK(step.kind != DICT_ADD || memcmp(model->region.value, &next.number, sizeof next.number) == 0);
    *value = next;
}

struct counter {
    struct model *model;
    uint64_t seed;
    uint32_t block, entries;
    uint64_t bytes;
};

static void count(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    struct counter *counter = arg;
    uint64_t seed = counter->seed;
    uint32_t number;
    memcpy(&number, entry->key, sizeof number);
    CHECK(number < KEYS && is_live(counter->model, &counter->model->value[number]));
    CHECK(region_find(&counter->model->region, hash) == counter->block);
    counter->entries++;
    counter->bytes += DICT_ENTRY_HEADER_BYTES + entry->key_bytes + entry->value.bytes;
}

/** Checks that each key occurs exactly once. Returns the total size of the entries. */
static uint64_t check_all_keys(struct model *model, uint64_t seed)
{
    struct counter counter = {.model = model, .seed = seed};
    uint32_t there = 0;
    for (uint32_t i = 0; i < KEYS; i++) {
        check_key(model, seed, i);
        there += is_live(model, &model->value[i]);
    }
    for (; counter.block < model->region.dict.used; counter.block++)
        CHECK(dict_for_each(&model->region.dict, region_block(&model->region, counter.block), model->now_us / 1000,
                            count, &counter) == DICT_DONE);
    CHECK(counter.entries == there);
    return counter.bytes;
}

static void clear(struct model *model, uint64_t seed)
{
    region_clear(&model->region);
    for (uint32_t i = 0; i < KEYS; i++)
        model->value[i].there = false;
    CHECK(check_all_keys(model, seed) == 0);
}

/** Moves what fits of the last block into random others, and gives it up if that was everything. */
static void empty_last_block(struct model *model, uint64_t seed)
{
    struct region *region = &model->region;
    struct dict *dict = &region->dict;
    const struct dict_compaction *moved = region->compaction;
    for (uint32_t slot = 0; slot < dict->slots; slot += moved->words ? moved->words : 64) {
        uint32_t from = dict_block_of_slot(dict, slot, le32_get(region->bytes + dict_slot_offset(slot)));
        uint32_t to = from == dict->used - 1 ? rng_below(&model->rng, dict->used) : from;
        const struct dict_full_block blocks = {.from = from,
                                               .from_block = region_block(region, from),
                                               .to = to,
                                               .to_block = region_block(region, to),
                                               .table = region->bytes + DICT_TABLE_AT};
        const struct dict_slot_move move = {slot, slot + 1 + rng_below(&model->rng, 2000),
                                            50 + rng_below(&model->rng, 51), false};
        CHECK(dict_move_slots(dict, &blocks, &move, model->now_us / 1000, region->compaction) == DICT_DONE);
        CHECK(moved->words > 0 || moved->was_full);
        memcpy(region_block(region, from), moved->from, moved->from_bytes);
        memcpy(region_block(region, to), moved->to, moved->to_bytes);
        memcpy(region->bytes + dict_slot_offset(slot), moved->word, moved->words * sizeof *moved->word);
    }
    dict_drop_unmapped_blocks(dict, region->bytes + DICT_TABLE_AT);
    dict_set_block_counts(region->bytes, dict);
    region_reload(region);
}

static void run(uint64_t seed, bool cache)
{
    struct model *model = calloc(1, sizeof *model);
    MC_ASSERT(model);
    model->rng = (struct rng){seed};
    model->cache = cache;
    model->now_us = UINT64_C(1700000000000000);
    region_open(&model->region, REGION_BYTES, cache);
    uint32_t long_values = rng_below(&model->rng, 300), keys = 64u << rng_below(&model->rng, 7);
    for (uint32_t i = 0; i < STEPS; i++) {
        if (seed % 8 != 0 && rng_chance(&model->rng, 900)) /* Otherwise two steps share a microsecond. */
            model->now_us += rng_below(&model->rng, 3000);
        if (seed % 4 == 0 && rng_below(&model->rng, 2000) == 0)
            clear(model, seed);
        if (seed % 3 == 0 && !cache && rng_below(&model->rng, 200) == 0)
            empty_last_block(model, seed);
        uint32_t refused = model->refused;
        change(model, seed, rng_below(&model->rng, keys), long_values);
        if (model->refused > refused && refused == 0)
            CHECK(check_all_keys(model, seed) >= FULL_BYTES);
    }
    (void)check_all_keys(model, seed);
    region_close(&model->region);
    free(model);
}

int main(int count_of_arguments, char **argument)
{
    if (count_of_arguments > 1) {
        run(strtoull(argument[1], NULL, 10), false);
        run(strtoull(argument[1], NULL, 10), true);
        return 0;
    }
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        run(seed, false);
        run(seed, true);
    }
    return 0;
}
