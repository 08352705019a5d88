/* SPDX-License-Identifier: Apache-2.0 */
/** Checks the entries of an event log after random appends, and reads logs with random damage. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "event_log.h"
#include "faults/simulation/rng.h"

#define BEGIN_MS UINT64_C(1700000000000)
#define MIB (UINT64_C(1) << 20)

/** Returns the length of the entry with this number. */
static uint32_t bytes_of(uint64_t number, uint32_t max_bytes)
{
    struct rng rng = {number * 77 + 1};
    return rng_below(&rng, rng_below(&rng, 8) ? 100 : max_bytes + 1);
}

static void append(struct event_log *log, uint64_t number, uint32_t max_bytes)
{
    static uint8_t data[EVENTS_VALUE_BYTES_MAX];
    uint32_t bytes = bytes_of(number, max_bytes);
    memset(data, (int)(number % 251), bytes);
    const struct dict_value value = {number % 2 ? DICT_TEXT : DICT_DATA, bytes, data};
    assert_int_equal(event_log_append(log, &value, BEGIN_MS + number), DICT_DONE);
    assert_int_equal(log->number, number);
}

/** Reads and checks all entries after this number. Returns the first number found; the others must be consecutive. */
static uint64_t read_all(struct event_log *log, uint64_t after, uint32_t entries, uint32_t max_bytes)
{
    uint64_t first = 0;
    while (after < log->number) {
        struct events_range run;
        struct event event;
        const uint8_t *block =
            event_log_block(log, events_find_block(&log->dict, after + 1, event_log_read_header, log));
        assert_true(events_select(block, after + 1, entries, 65536, &run));
        assert_true(run.entries >= 1 && run.entries <= entries && (run.number == after + 1 || !first));
        const uint8_t *at = block + run.at;
        for (uint32_t i = 0; i < run.entries; i++) {
            uint64_t number = run.number + i;
            at = events_parse_entry(at, block + run.end, &event);
            assert_non_null(at);
            assert_int_equal(event.time_ms, BEGIN_MS + number);
            assert_int_equal(event.value.type, number % 2 ? DICT_TEXT : DICT_DATA);
            assert_int_equal(event.value.bytes, bytes_of(number, max_bytes));
            assert_true(event.value.bytes == 0 || (event.value.data[0] == number % 251 &&
                                                   event.value.data[event.value.bytes - 1] == number % 251));
        }
        assert_ptr_equal(at, block + run.end);
        first = first ? first : run.number;
        after = run.number + run.entries - 1;
    }
    return first;
}

static void test_a_ring_keeps_the_newest(void **state)
{
    (void)state;
    static const uint32_t max_bytes[] = {0, 40, 4000, EVENTS_VALUE_BYTES_MAX};
    for (uint32_t i = 0; i < sizeof max_bytes / sizeof *max_bytes; i++) {
        struct event_log log;
        struct rng rng = {i + 1};
        event_log_open(&log, MIB, MIB);
        assert_int_equal(log.dict.blocks, 15);
        uint64_t number = 0;
        while (log.block_switches < 40) {
            append(&log, ++number, max_bytes[i]);
            if (rng_below(&rng, 500))
                continue;
            uint64_t first = read_all(&log, 0, UINT32_MAX, max_bytes[i]);
            assert_true(log.block_switches < 15 ? first == 1 : first > 1);
            uint64_t after = first - 1 + rng_below(&rng, (uint32_t)(number - first + 1));
            assert_int_equal(read_all(&log, after, 1 + rng_below(&rng, 9), max_bytes[i]), after + 1);
        }
        assert_true(read_all(&log, 0, UINT32_MAX, max_bytes[i]) > 1);
        free(log.bytes);
    }
}

/** After the region grows, no entry is overwritten until the new blocks are full, whichever block was current. */
static void test_grown_region(void **state)
{
    (void)state;
    for (uint32_t before = 1; before < 40; before += 3) {
        struct event_log log;
        uint64_t number = 0;
        event_log_open(&log, MIB, 2 * MIB);
        while (log.block_switches < before)
            append(&log, ++number, 4000);
        uint64_t first = read_all(&log, 0, UINT32_MAX, 4000);
        uint32_t to_the_end = log.dict.blocks - log.dict.current;
        log.length = log.capacity;
        assert_true(event_log_reload(&log) && log.dict.blocks == 31);
        while (log.block_switches < before + to_the_end + 15) /* Append until the log reaches the last new block. */
            append(&log, ++number, 4000);
        assert_int_equal(log.dict.used, 31);
        uint64_t now = read_all(&log, 0, UINT32_MAX, 4000);
        assert_true(before < 15 ? now == first : now > first);
        while (log.block_switches < before + 100)
            append(&log, ++number, 4000);
        read_all(&log, 0, UINT32_MAX, 4000);
        free(log.bytes);
    }
}

static void test_client_with_outdated_length(void **state)
{
    (void)state;
    struct event_log log;
    struct dict dict;
    struct err err;
    event_log_open(&log, 2 * MIB, 2 * MIB);
    /* No block past the old length is in use yet. */
    assert_int_equal(dict_parse_header(log.bytes, MIB, &dict, &err), MCOMP_OK);
    for (uint64_t number = 1; log.block_switches < 20; number++)
        append(&log, number, 4000);
    assert_int_equal(dict_parse_header(log.bytes, MIB, &dict, &err), MCOMP_NOT_FOUND);
    free(log.bytes);
    uint8_t header[DICT_HEADER_BYTES];
    assert_false(dict_init_log_header(header, 65536, 4096, 7));
}

/** With arbitrary bytes, each function terminates and stays within bounds. AddressSanitizer checks the latter. */
static void test_damage(void **state)
{
    (void)state;
    struct rng rng = {5};
    struct event_log log;
    event_log_open(&log, MIB, MIB);
    for (uint64_t number = 1; log.block_switches < 1; number++)
        append(&log, number, 40);
    uint8_t *block = malloc(DICT_BLOCK_BYTES);
    uint32_t damaged = 0;
    assert_non_null(block);
    for (uint32_t round = 0; round < 5000; round++) {
        struct events_change change;
        struct events_range run;
        struct event event;
        memcpy(block, event_log_block(&log, round % 2), DICT_BLOCK_BYTES);
        for (uint32_t i = 1 + rng_below(&rng, 8); i > 0; i--)
            block[rng_below(&rng, rng_below(&rng, 2) ? 24 : DICT_BLOCK_BYTES)] = (uint8_t)rng_below(&rng, 256);
        const struct dict_value value = {DICT_DATA, rng_below(&rng, EVENTS_VALUE_BYTES_MAX + 1), block};
        if (events_append(block, &value, BEGIN_MS, &change) == DICT_DONE)
            assert_true(change.store[2].at + change.store[2].bytes <= DICT_BLOCK_BYTES);
        if (!events_select(block, rng_below(&rng, 4000), 1 + rng_below(&rng, 4000), 65536, &run)) {
            damaged++;
            continue;
        }
        assert_true(run.at <= run.end && run.end <= DICT_BLOCK_BYTES);
        const uint8_t *at = block + run.at;
        for (uint32_t i = 0; at && i < run.entries; i++)
            at = events_parse_entry(at, block + run.end, &event);
        damaged += !at;
    }
    assert_true(damaged > 100);
    free(block);
    free(log.bytes);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_a_ring_keeps_the_newest), cmocka_unit_test(test_grown_region),
        cmocka_unit_test(test_client_with_outdated_length), cmocka_unit_test(test_damage)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
