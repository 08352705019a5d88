/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/changes/logged_update.h"

#include <string.h>

#include "base/test_defects.h"
#include "storage/segment/numeric/stored_update.h"

struct encoded_update {
    uint64_t length;
    struct stored_update arithmetic;
    uint8_t data[];
};
_Static_assert(sizeof(struct encoded_update) == 168, "format");

/** These operations are part of the journal's format, so their results can never change. The later ones are slow,
 *  and whether a minimum or maximum quiets a signalling NaN depends on the compiler. */
static bool is_logged_operation(uint32_t op)
{
    return op >= UPDATE_ADD && op <= UPDATE_SHIFT_RIGHT && op != UPDATE_MINIMUM && op != UPDATE_MAXIMUM;
}

static bool is_aligned(const struct numeric_update *update, uint64_t offset)
{
    for (uint32_t i = 0; update->axes && i < update->axes->count; i++)
        offset |= update->axes->axis[i].stride;
    return offset % number_bytes(update->type) == 0 || DEFECT(LOGS_UNALIGNED_UPDATE);
}

static bool has_nan_operand(const struct numeric_update *update)
{
    static const uint64_t infinities[NUMBER_TYPE_END] = {[NUMBER_FLOAT16] = 0x7c00,
                                                         [NUMBER_BFLOAT16] = 0x7f80,
                                                         [NUMBER_FLOAT32] = 0x7f800000,
                                                         [NUMBER_FLOAT64] = UINT64_C(0x7ff0000000000000)};
    const uint32_t size = number_bytes(update->operand_type);
    const uint64_t infinity = infinities[update->operand_type], magnitude = UINT64_MAX >> (65 - 8 * size);
    for (uint64_t at = 0; infinity && at < update->operand_bytes; at += size) {
        uint64_t bits = 0;
        memcpy(&bits, update->operands + at, size);
        if ((bits & magnitude) > infinity)
            return true;
    }
    return false;
}

bool logged_update_is_possible(const struct numeric_update *update, uint64_t offset, uint64_t exceptions)
{
    /* IEEE 754 leaves two things to the CPU: the bits of a new NaN, and which of two NaNs is passed on. */
    return is_logged_operation(update->op) && is_aligned(update, offset) &&
           (!(exceptions & NUMERIC_INVALID) || DEFECT(LOGS_NEW_NAN)) &&
           (!has_nan_operand(update) || DEFECT(LOGS_NAN_OPERAND));
}

uint64_t logged_update_bytes(const struct numeric_update *update)
{
    return sizeof(struct encoded_update) + update_data_bytes(update);
}

void logged_update_encode(uint8_t *to, const struct numeric_update *update, uint64_t length)
{
    struct encoded_update *encoded = (void *)to;
    encoded->length = length;
    stored_update_save(&encoded->arithmetic, encoded->data, update);
}

bool logged_update_decode(struct logged_update *update, uint64_t offset, const uint8_t *from, uint64_t bytes)
{
    const struct encoded_update *encoded = (const void *)from;
    if (bytes < sizeof *encoded)
        return false;
    update->length = encoded->length;
    return stored_update_check(&encoded->arithmetic, encoded->data, bytes - sizeof *encoded, encoded->length,
                               &update->arithmetic, &update->axes) &&
           is_logged_operation(update->arithmetic.op) && is_aligned(&update->arithmetic, offset);
}
