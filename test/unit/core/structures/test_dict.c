/* SPDX-License-Identifier: Apache-2.0 */
/** Tests each kind of dictionary step, and the handling of damaged bytes. */
#include <math.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <cmocka.h>

#include "region.h"
#include "core/structures/siphash.h"

#define NOW_US UINT64_C(1700000000000000)
#define SECOND_US UINT64_C(1000000)
#define SMALL_REGION (512u << 10)

static struct region region;

static int open_small(void **state)
{
    (void)state;
    region_open(&region, SMALL_REGION, false);
    return 0;
}

static int close_small(void **state)
{
    (void)state;
    region_close(&region);
    return 0;
}

static struct dict_step step_of(enum dict_step_kind kind, const char *key)
{
    return (struct dict_step){.kind = kind, .key = (const uint8_t *)key, .key_bytes = (uint32_t)strlen(key)};
}

static struct dict_step put_of(const char *key, const char *text)
{
    struct dict_step step = step_of(DICT_PUT, key);
    step.value = (struct dict_value){DICT_TEXT, (uint32_t)strlen(text), (const uint8_t *)text};
    return step;
}

static enum dict_status put(const char *key, const char *text, uint64_t expire_ms, uint64_t now_us)
{
    struct dict_step step = put_of(key, text);
    step.expire_ms = expire_ms;
    return region_execute(&region, &step, now_us);
}

static bool has(const char *key, const char *text, uint64_t now_us)
{
    struct dict_entry entry;
    return region_get(&region, key, (uint32_t)strlen(key), now_us, &entry) == DICT_DONE &&
           entry.value.bytes == strlen(text) && memcmp(entry.value.data, text, entry.value.bytes) == 0;
}

/** Executes an add that must succeed, and returns the sum. */
static int64_t add(const char *key, int64_t delta, uint64_t expire_ms, uint64_t now_us)
{
    struct dict_step step = step_of(DICT_ADD, key);
    int64_t sum;
    step.value = (struct dict_value){DICT_INTEGER, sizeof delta, (const uint8_t *)&delta};
    step.expire_ms = expire_ms;
    assert_int_equal(region_execute(&region, &step, now_us), DICT_DONE);
    memcpy(&sum, region.value, sizeof sum);
    return sum;
}

static void test_siphash(void **state)
{
    static const struct {
        size_t bytes;
        uint64_t hash;
    } known[] = {{1, UINT64_C(0x68a914128e01e473)},
                 {7, UINT64_C(0x2f098ab0c751325a)},
                 {8, UINT64_C(0xead411e67ebe2eea)},
                 /* Hashes of the bytes 0, 1, 2 …, from CPython with PYTHONHASHSEED=0. */
                 {15, UINT64_C(0xf30eb725bb91c9ea)},
                 {63, UINT64_C(0x385d3e39e5f37359)}};
    uint8_t bytes[64];
    (void)state;
    for (size_t i = 0; i < sizeof bytes; i++)
        bytes[i] = (uint8_t)i;
    for (size_t i = 0; i < sizeof known / sizeof *known; i++)
        assert_int_equal(siphash_1_3(0, 0, bytes, known[i].bytes), known[i].hash);
}

static void test_conditions(void **state)
{
    struct dict_step step = put_of("ana", "2");
    (void)state;
    step.if_present = true;
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_REFUSED);
    assert_int_equal(region.change.refusal, DICT_ABSENT);
    assert_int_equal(put("ana", "1", 0, NOW_US), DICT_DONE);
    uint64_t version = region.answer.version;
    step = put_of("ana", "2");
    step.if_absent = true;
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_REFUSED);
    assert_int_equal(region.change.refusal, DICT_PRESENT);
    step = put_of("ana", "2");
    step.if_version = version + 1;
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_REFUSED);
    assert_int_equal(region.change.refusal, DICT_VERSION);
    assert_true(has("ana", "1", NOW_US));
    step.if_version = version;
    step.want_before = true;
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    assert_memory_equal(region.value, "1", 1);
    assert_int_equal(region.answer.value_version, version);
    assert_true(region.answer.version > version);
    assert_true(has("ana", "2", NOW_US));
}

static void test_empty_value(void **state)
{
    struct dict_step step = step_of(DICT_PUT, "ana");
    (void)state;
    step.value = (struct dict_value){.type = DICT_DATA};
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    assert_true(has("ana", "", NOW_US));
}

static void test_version_after_removal(void **state)
{
    (void)state;
    assert_int_equal(put("ana", "1", 0, NOW_US), DICT_DONE);
    uint64_t version = region.answer.version;
    struct dict_step step = step_of(DICT_REMOVE, "ana");
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    assert_true(region.answer.found);
    assert_int_equal(put("ana", "1", 0, NOW_US - SECOND_US), DICT_DONE); /* The clock was set back. */
    assert_true(region.answer.version > version);
}

static void test_expiry(void **state)
{
    (void)state;
    assert_int_equal(put("ana", "1", 1000, NOW_US), DICT_DONE);
    assert_true(has("ana", "1", NOW_US + SECOND_US - 1000));
    assert_false(has("ana", "1", NOW_US + SECOND_US));
    struct dict_step step = step_of(DICT_RENEW, "ana");
    step.expire_ms = 5000;
    assert_int_equal(region_execute(&region, &step, NOW_US + SECOND_US / 2), DICT_DONE);
    assert_int_equal(region.answer.value_left_ms, 5000);
    assert_true(has("ana", "1", NOW_US + 5 * SECOND_US));
    assert_int_equal(region_execute(&region, &step, NOW_US + 6 * SECOND_US), DICT_DONE);
    assert_false(region.answer.found);
}

/** An add never changes the expiry time, and restarts at 0 after expiry. */
static void test_add(void **state)
{
    (void)state;
    assert_int_equal(add("visits", 5, 1000, NOW_US), 5);
    assert_int_equal(add("visits", -2, 60000, NOW_US + SECOND_US / 2), 3);
    assert_int_equal(add("visits", 7, 1000, NOW_US + SECOND_US), 7);
    assert_int_equal(add("most", INT64_MAX, 0, NOW_US), INT64_MAX);
    int64_t one = 1;
    double half = 0.5;
    struct dict_step step = step_of(DICT_ADD, "most");
    step.value = (struct dict_value){DICT_INTEGER, sizeof one, (const uint8_t *)&one};
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_REFUSED);
    assert_int_equal(region.change.refusal, DICT_RANGE);
    step.value = (struct dict_value){DICT_REAL, sizeof half, (const uint8_t *)&half};
    assert_int_equal(region_execute(&region, &step, NOW_US), DICT_REFUSED);
    assert_int_equal(region.change.refusal, DICT_TYPE);
}

static enum dict_status apply_real(bool is_add, double real)
{
    struct dict_step step = step_of(is_add ? DICT_ADD : DICT_PUT, "total");
    step.value = (struct dict_value){DICT_REAL, sizeof real, (const uint8_t *)&real};
    return region_execute(&region, &step, NOW_US);
}

static void test_sum_stays_finite(void **state)
{
    const double deltas[] = {NAN, INFINITY, -INFINITY, 1e308};
    (void)state;
    assert_int_equal(apply_real(true, NAN), DICT_REFUSED); /* a missing key counts as 0 */
    assert_int_equal(apply_real(true, 1e308), DICT_DONE);
    for (size_t i = 0; i < sizeof deltas / sizeof *deltas; i++) {
        assert_int_equal(apply_real(true, deltas[i]), DICT_REFUSED);
        assert_int_equal(region.change.refusal, DICT_RANGE);
    }
    assert_int_equal(apply_real(false, INFINITY), DICT_DONE); /* such as an unlimited budget */
    assert_int_equal(apply_real(true, -1), DICT_DONE);
}

static bool allow(uint32_t count, uint64_t now_us)
{
    struct dict_step step = step_of(DICT_ALLOW, "192.0.2.7");
    step.count = count;
    step.limit = 10;
    step.period_ms = 60000;
    assert_int_equal(region_execute(&region, &step, now_us), DICT_DONE);
    return region.answer.allowed;
}

static void test_allow(void **state)
{
    (void)state;
    for (uint32_t left = 10; left-- > 0;) {
        assert_true(allow(1, NOW_US));
        assert_int_equal(region.answer.remaining, left);
    }
    assert_false(allow(1, NOW_US));
    assert_int_equal(region.answer.retry_ms, 6000);
    assert_false(allow(1, NOW_US + 6 * SECOND_US - 1));
    assert_true(allow(1, NOW_US + 6 * SECOND_US));
    assert_false(allow(2, NOW_US + 12 * SECOND_US));
    assert_int_equal(region.answer.remaining, 1);
    assert_true(allow(10, NOW_US + 70 * SECOND_US));
}

/** A cache can always store a limiter, however full its blocks are. */
static void test_allow_in_a_full_cache(void **state)
{
    char key[40];
    (void)state;
    region_close(&region);
    region_open(&region, SMALL_REGION, true);
    for (unsigned i = 0; i < 40000; i++) {
        struct dict_step step = step_of(DICT_ALLOW, key);
        step.key_bytes =
            (uint32_t)snprintf(key, sizeof key, "%u%.*s", i, (int)(i % 30), "                              ");
        step.count = step.limit = 1;
        step.period_ms = 1000000;
        assert_int_equal(region_execute(&region, &step, NOW_US), DICT_DONE);
    }
    assert_true(region.compactions > 0);
}

/** A grown region holds more entries, and clients that use the old length are told to look it up again. */
/* An entry moves within its block only to fill the hole of one that has left. */
static void test_equal_entries_stay_in_place(void **state)
{
    static const char text[1001] = {[0 ... 999] = 'x'};
    static const uint8_t *positions[SMALL_REGION / 1000];
    const uint8_t *blocks = region_block(&region, 0);
    char key[16];
    unsigned left = 0, shifted = 0;
    (void)state;
    for (unsigned count = 0; snprintf(key, sizeof key, "%04u", count) > 0 && put(key, text, 0, NOW_US) == DICT_DONE;
         count++) {
        for (unsigned i = 0; i <= count; i++) {
            struct dict_entry entry;
            assert_int_equal(snprintf(key, sizeof key, "%04u", i), 4);
            assert_int_equal(region_get(&region, key, 4, NOW_US, &entry), DICT_DONE);
            if (i < count && (entry.key - blocks) / DICT_BLOCK_BYTES != (positions[i] - blocks) / DICT_BLOCK_BYTES)
                left++;
            else if (i < count && entry.key != positions[i])
                shifted++;
            positions[i] = entry.key;
        }
    }
    assert_in_range(shifted, 1, left);
}

static void test_grown_region(void **state)
{
    static const char text[1001] = {[0 ... 999] = 'x'};
    char key[16];
    struct err err;
    unsigned count = 0, first_count;
    (void)state;
    for (; snprintf(key, sizeof key, "%u", count) > 0 && put(key, text, 0, NOW_US) == DICT_DONE;)
        count++;
    assert_int_equal(region.change.refusal, DICT_FULL);
    first_count = count;
    region.bytes = realloc(region.bytes, 4 * SMALL_REGION);
    assert_non_null(region.bytes);
    memset(region.bytes + SMALL_REGION, 0, 3 * SMALL_REGION);
    region.length = 4 * SMALL_REGION;
    region_reload(&region);
    for (; snprintf(key, sizeof key, "%u", count) > 0 && put(key, text, 0, NOW_US) == DICT_DONE;)
        count++;
    assert_true(count > 4 * first_count);
    for (unsigned i = 0; i < count; i++) {
        assert_true(snprintf(key, sizeof key, "%u", i) > 0);
        assert_true(has(key, text, NOW_US));
    }
    assert_int_equal(dict_parse_header(region.bytes, SMALL_REGION, &region.dict, &err), MCOMP_NOT_FOUND);
}

/** A chain with a cycle is reported as damage, and does not loop forever. */
static void test_chain_with_a_cycle(void **state)
{
    struct dict_entry entry;
    (void)state;
    assert_int_equal(put("ana", "1", 0, NOW_US), DICT_DONE);
    uint64_t hash = dict_hash(&region.dict, "ana", 3);
    uint8_t *block = region_block(&region, region_find(&region, hash));
    uint16_t at;
    memcpy(&at, block + 64 + 2 * (hash % 1024), sizeof at);
    memcpy(block + at * 16, &at, sizeof at);
    /* Changes the key, which would otherwise be found before the cycle. */
    block[at * 16 + DICT_ENTRY_HEADER_BYTES] = 'b';
    assert_int_equal(region_get(&region, "ana", 3, NOW_US, &entry), DICT_DAMAGED);
    assert_int_equal(put("ana", "2", 0, NOW_US), DICT_DAMAGED);
}

static void test_headers(void **state)
{
    uint8_t header[DICT_HEADER_BYTES] = {0};
    struct dict dict;
    struct err err;
    (void)state;
    assert_int_equal(dict_parse_header(header, SMALL_REGION, &dict, &err), MCOMP_NOT_FOUND);
    memcpy(header, region.bytes, sizeof header);
    header[12] = 128; /* An unknown feature bit. */
    assert_int_equal(dict_parse_header(header, SMALL_REGION, &dict, &err), MCOMP_FAILED_PRECONDITION);
    memcpy(header, "something", 9);
    assert_int_equal(dict_parse_header(header, SMALL_REGION, &dict, &err), MCOMP_FAILED_PRECONDITION);
    memcpy(header, region.bytes, sizeof header);
    header[36]++; /* The number of slots. */
    assert_int_equal(dict_parse_header(header, SMALL_REGION, &dict, &err), MCOMP_DATA_LOSS);
    assert_false(
        dict_init_header(header, 2 * DICT_BLOCK_BYTES, 0, 1, &(struct dict_options){.cache = false, .parts = 1}));
    /* Blocks are aligned to the segment's stripes, wherever the region starts. */
    assert_true(dict_init_header(header, SMALL_REGION, 12288, 1,
                                 &(struct dict_options){.cache = false, .parts = DICT_PARTS_MAX}));
    assert_int_equal(dict_parse_header(header, SMALL_REGION, &dict, &err), MCOMP_OK);
    assert_int_equal(dict.parts, DICT_PARTS_MAX);
    assert_int_equal((12288 + dict_block_offset(&dict, 0)) % DICT_BLOCK_BYTES, 0);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, open_small, close_small)
    const struct CMUnitTest tests[] = {cmocka_unit_test(test_siphash),
                                       TEST(test_conditions),
                                       TEST(test_empty_value),
                                       TEST(test_version_after_removal),
                                       TEST(test_expiry),
                                       TEST(test_add),
                                       TEST(test_sum_stays_finite),
                                       TEST(test_allow),
                                       TEST(test_allow_in_a_full_cache),
                                       TEST(test_equal_entries_stay_in_place),
                                       TEST(test_grown_region),
                                       TEST(test_chain_with_a_cycle),
                                       TEST(test_headers)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
