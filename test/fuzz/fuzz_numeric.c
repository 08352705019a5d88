/* SPDX-License-Identifier: Apache-2.0 */
/** The kernels of Update and Reduce on arbitrary bytes: they stay in bounds, and give the same results as when they get
 *  one element at a time. Input: the operation, type, operand type, repetitions and number of operands, then the data.
 */
#include <stdlib.h>
#include <string.h>

#include "base/err.h"
#include "storage/segment/numeric/kernels.h"

enum { OP, TYPE, OPERAND_TYPE, REPEATS, OPERANDS, HEADER_BYTES };

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

static bool is_nan(enum number_type type, const uint8_t *element)
{
    static const uint64_t infinity[NUMBER_TYPE_END] = {[NUMBER_FLOAT32] = 0x7f800000,
                                                       [NUMBER_FLOAT64] = UINT64_C(0x7ff) << 52,
                                                       [NUMBER_FLOAT16] = 0x7c00,
                                                       [NUMBER_BFLOAT16] = 0x7f80};
    uint64_t bits = 0;
    memcpy(&bits, element, number_bytes(type));
    return infinity[type] && (bits & ~(UINT64_C(1) << (8 * number_bytes(type) - 1))) > infinity[type];
}

static void check_update(const struct numeric_update *update, uint64_t repeats, const uint8_t *data, uint64_t length)
{
    uint64_t size = number_bytes(update->type), operand_size = number_bytes(update->operand_type);
    const struct txn_item row = {.length = length, .repeats = repeats}, element = {.length = size, .repeats = 1};
    uint8_t *found = malloc(length), expected[sizeof(uint64_t)];
    MC_ASSERT(found);
    uint32_t exceptions = kernels_update(update, &row, 1, data, 0, found), expected_exceptions = 0;
    for (uint64_t at = 0; at < length; at += size) {
        memcpy(expected, data + at, size);
        for (uint64_t i = 0; i < repeats; i++) {
            struct numeric_update single = *update;
            single.operands += (i * length + at) / size * operand_size % update->operand_bytes;
            single.operand_bytes = operand_size;
            expected_exceptions |= kernels_update(&single, &element, 1, expected, 0, expected);
        }
        MC_ASSERT(memcmp(found + at, expected, size) == 0 ||
                  (is_nan(update->type, found + at) && is_nan(update->type, expected)));
    }
    /* Whether a signalling NaN raises an exception depends on the instruction. */
    MC_ASSERT(((exceptions ^ expected_exceptions) & NUMERIC_OVERFLOW) == 0);
    free(found);
}

static void check_reduce(enum reduce_op op, enum number_type type, const uint8_t *data, uint64_t length)
{
    uint64_t size = number_bytes(type), found, part, sum = 0;
    bool is_an_element = false;
    (void)kernels_reduce(op, type, data, length, &found);
    for (uint64_t at = 0; at < length; at += size) {
        (void)kernels_reduce(op, type, data + at, size, &part);
        sum += part;
        is_an_element |= part == found;
    }
    if (op == REDUCE_MINIMUM || op == REDUCE_MAXIMUM)
        MC_ASSERT(is_an_element);
    else if (op == REDUCE_NONZERO || (op == REDUCE_SUM && number_is_integer(type)))
        MC_ASSERT(found == sum);
}

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    if (count < HEADER_BYTES + sizeof(uint64_t))
        return 0;
    uint64_t available = count - HEADER_BYTES, length = available - available % number_bytes(bytes[TYPE]);
    uint64_t operand_size = number_bytes(bytes[OPERAND_TYPE]);
    uint64_t operand_bytes =
        (1 + (uint64_t)bytes[OPERANDS] * bytes[OPERANDS] % (available / operand_size)) * operand_size;
    const uint8_t *end = bytes + count; /* both ranges end there, so that the sanitizer sees an overrun */
    const struct numeric_update update = {bytes[OP], bytes[TYPE], bytes[OPERAND_TYPE], end - operand_bytes,
                                          operand_bytes};
    if (kernels_can_update(&update))
        check_update(&update, 1 + bytes[REPEATS] % 4, end - length, length);
    if (kernels_can_reduce(bytes[OP], bytes[TYPE]))
        check_reduce(bytes[OP], bytes[TYPE], end - length, length);
    return 0;
}
