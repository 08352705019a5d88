/* SPDX-License-Identifier: Apache-2.0 */
/** Journals hold updates, so every later version must decode them alike, and compute the same bits on every CPU. Never
 *  change the numbers in this file. */
#include "base/crc32c.h"
#include "fixture.h"
#include "storage/segment/changes/logged_update.h"
#include "storage/segment/numeric/kernels.h"

#define ELEMENTS 4003u

/** The checksum of the results of all logged operations, for each pair of types. */
static const struct {
    enum number_type type, operand_type;
    uint32_t checksum;
} vectors[] = {
    {NUMBER_FLOAT32, NUMBER_FLOAT32, 0xe4a3a20a},  {NUMBER_FLOAT32, NUMBER_FLOAT64, 0x0554e9ec},
    {NUMBER_FLOAT64, NUMBER_FLOAT64, 0x40cb8303},  {NUMBER_FLOAT16, NUMBER_FLOAT16, 0x020b21a9},
    {NUMBER_FLOAT16, NUMBER_FLOAT32, 0x89f6873e},  {NUMBER_BFLOAT16, NUMBER_BFLOAT16, 0xa2f0822b},
    {NUMBER_BFLOAT16, NUMBER_FLOAT32, 0x4a96829e}, {NUMBER_INT8, NUMBER_INT8, 0x5b4cf2c3},
    {NUMBER_INT16, NUMBER_INT16, 0xfcae7fca},      {NUMBER_INT32, NUMBER_INT32, 0x334f7401},
    {NUMBER_INT64, NUMBER_INT64, 0x0a251e94},      {NUMBER_UINT8, NUMBER_UINT8, 0xdd8880f2},
    {NUMBER_UINT16, NUMBER_UINT16, 0x7538b7ee},    {NUMBER_UINT32, NUMBER_UINT32, 0xba6d668c},
    {NUMBER_UINT64, NUMBER_UINT64, 0xc5d04c9e},
};

/** Draws a number. Floats are often zeros, subnormal, near 1, huge, infinite or NaNs, with either sign. */
static uint64_t draw_number(enum number_type type, uint64_t *random)
{
    static const uint32_t fraction_bits[NUMBER_TYPE_END] = {
        [NUMBER_FLOAT16] = 10, [NUMBER_BFLOAT16] = 7, [NUMBER_FLOAT32] = 23, [NUMBER_FLOAT64] = 52};
    const uint64_t bits = fixture_random(random), choice = fixture_random(random) >> 32;
    const uint32_t shift = fraction_bits[type], sign_shift = 8 * number_bytes(type) - 1;
    if (!shift || choice % 8 == 7)
        return bits;
    const uint64_t top = (UINT64_C(1) << (sign_shift - shift)) - 1;
    const uint64_t exponents[] = {0, 1, top / 2 - 1, top / 2, top / 2 + 1, top - 1, top};
    const uint64_t fraction = choice / 8 % 4 ? bits & ((UINT64_C(1) << shift) - 1) : 0;
    return bits >> 63 << sign_shift | exponents[choice % 8] << shift | fraction;
}

/** Draws pairs of an element and an operand that could be logged, and returns the checksum of their results. */
static uint32_t compute_checksum(uint32_t checksum, struct numeric_update update, uint64_t *random)
{
    static uint8_t elements[ELEMENTS * 8], operands[ELEMENTS * 8];
    const uint64_t size = number_bytes(update.type), operand_size = number_bytes(update.operand_type);
    for (uint64_t count = 0; count < ELEMENTS;) {
        struct update_progress progress;
        uint64_t element = draw_number(update.type, random), operand = draw_number(update.operand_type, random);
        if (update.op >= UPDATE_SHIFT_LEFT && operand % 8) /* most counts should be below the width, or near it */
            operand = (operand >> 8) % (8 * size + 2);
        memcpy(elements + count * size, &element, size);
        update.operands = memcpy(operands + count * operand_size, &operand, operand_size);
        update.operand_bytes = operand_size;
        atomic_init(&progress.window, 0);
        progress.exceptions = 0;
        uint32_t exceptions = kernels_update_in_place(&update, (uint8_t *)&element, size, &progress);
        count += logged_update_is_possible(&update, 0, exceptions);
    }
    update.operands = operands;
    update.operand_bytes = ELEMENTS * operand_size;
    kernels_update_part(&update, ELEMENTS * size, elements, 0, ELEMENTS * size);
    return crc32c(checksum, elements, ELEMENTS * size);
}

static void results_have_the_frozen_bits(void **state UNUSED)
{
    bool are_equal = true;
    for (size_t i = 0; i < sizeof vectors / sizeof *vectors; i++) {
        struct numeric_update update = {.type = vectors[i].type, .operand_type = vectors[i].operand_type};
        uint64_t random = i + 1;
        uint32_t checksum = 0;
        for (update.op = UPDATE_ADD; update.op <= UPDATE_SHIFT_RIGHT; update.op++)
            if (kernels_can_update(&update) && update.op != UPDATE_MINIMUM && update.op != UPDATE_MAXIMUM)
                checksum = compute_checksum(checksum, update, &random);
        if (checksum != vectors[i].checksum)
            print_error("vector %zu has the checksum 0x%08x\n", i, checksum);
        are_equal &= checksum == vectors[i].checksum;
    }
    assert_true(are_equal);
}

static void frozen_encoding_is_decoded(void **state UNUSED)
{
    /* In two rows of three uint16 that start 8 bytes apart, subtracts 1, 2 and 3 where the mask 0b101101 says so. */
    static const uint64_t encoded[22] = {
        14, UINT64_C(0x0000000c00000002),     UINT64_C(0x000200020000000c), 6, 1, 2, 8, 3,
        2,  [21] = UINT64_C(0x2d000300020001)};
    uint16_t row[] = {10, 20, 30, 40, 50, 60, 70};
    const uint16_t expected[] = {9, 20, 27, 40, 49, 60, 67};
    uint64_t again[22] = {0};
    struct logged_update update;
    assert_true(logged_update_decode(&update, 0, (const uint8_t *)encoded, 175));
    kernels_update_part(&update.arithmetic, update.length, (uint8_t *)row, 0, update.length);
    assert_memory_equal(row, expected, sizeof row);
    assert_int_equal(logged_update_bytes(&update.arithmetic), 175);
    logged_update_encode((uint8_t *)again, &update.arithmetic, update.length);
    assert_memory_equal(again, encoded, sizeof again);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(results_have_the_frozen_bits),
                                       cmocka_unit_test(frozen_encoding_is_decoded)};
    return cmocka_run_group_tests_name("segment-update-vectors", tests, NULL, NULL);
}
