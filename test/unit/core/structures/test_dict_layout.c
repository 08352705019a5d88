/* SPDX-License-Identifier: Apache-2.0 */
/** The sizes of slot tables, and what stays the same when one is enlarged. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "core/structures/dict_layout.h"

#define MIB (UINT64_C(1) << 20)

static struct dict parse(const uint8_t header[DICT_HEADER_BYTES], uint64_t bytes)
{
    struct dict dict;
    struct err err;
    assert_int_equal(dict_parse_header(header, bytes, &dict, &err), MCOMP_OK);
    return dict;
}

static void a_small_structure_has_the_table_of_the_expected_length(void **state UNUSED)
{
    for (uint64_t expected = MIB; expected <= 256 * MIB; expected *= 2) {
        uint8_t header[DICT_HEADER_BYTES];
        uint64_t bytes = dict_small_length(expected, true);
        assert_true(dict_init_queue_header(header, bytes, 0, 1, 5));
        dict_expect_length(header, bytes, expected);
        assert_int_equal(parse(header, bytes).slots, dict_default_slots(expected));
        assert_int_equal(parse(header, bytes).blocks, 16);
        bytes = dict_small_length(expected, false);
        assert_true(dict_init_header(header, bytes, 0, 1, &(struct dict_options){.parts = 1}));
        dict_expect_length(header, bytes, UINT64_MAX); /* Too much is cut to what fits. */
        assert_int_equal(parse(header, bytes).slots, dict_default_slots(expected));
        assert_int_equal(parse(header, bytes).blocks, 16);
    }
}

static void doubling_keeps_keys_and_pieces_within_their_slots(void **state UNUSED)
{
    uint8_t header[DICT_HEADER_BYTES];
    assert_true(dict_init_header(header, MIB, 0, 41, &(struct dict_options){.parts = 1}));
    struct dict old = parse(header, MIB);
    assert_int_equal(dict_layout_of_copy(&old, 32 * MIB).slots, old.slots);
    for (uint64_t bytes = 64 * MIB; bytes <= 1024 * 1024 * MIB; bytes *= 16) {
        const struct dict layout = dict_layout_of_copy(&old, bytes);
        dict_set_layout(header, &layout);
        const struct dict new = parse(header, bytes);
        uint32_t factor = new.slots / old.slots;
        assert_true(factor > 1 && !dict_table_is_too_small(&new, bytes));
        for (uint32_t key = 0; key < 10000; key++) {
            uint64_t hash = dict_hash(&new, &key, sizeof key), position = dict_scan_position(&old, hash);
            const struct dict_piece piece = {.id = hash, .number = key % 300};
            assert_int_equal(dict_slot(&new, hash) / factor, dict_slot(&old, hash));
            assert_int_equal(dict_slot(&new, dict_piece_hash(&new, &piece)) / factor,
                             dict_slot(&old, dict_piece_hash(&old, &piece)));
            assert_int_equal(dict_scan_position(&new, hash), position);
            assert_int_equal(dict_slot_of_position(&new, position), dict_slot(&new, hash));
        }
        old = new;
    }
}

static void the_headers_of_a_migration_are_no_structures(void **state UNUSED)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct err err;
    dict_init_target_header(header, 1, 2);
    assert_int_equal(dict_parse_header(header, MIB, &dict, &err), MCOMP_FAILED_PRECONDITION);
    assert_false(dict_is_tombstone(header));
    dict_init_tombstone(header);
    assert_int_equal(dict_parse_header(header, MIB, &dict, &err), MCOMP_FAILED_PRECONDITION);
    assert_true(dict_is_tombstone(header));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_small_structure_has_the_table_of_the_expected_length),
                                       cmocka_unit_test(doubling_keeps_keys_and_pieces_within_their_slots),
                                       cmocka_unit_test(the_headers_of_a_migration_are_no_structures)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
