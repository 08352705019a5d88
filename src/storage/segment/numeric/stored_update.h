/* SPDX-License-Identifier: Apache-2.0 */
/** The stored form of an update's arithmetic, in redo records and in change records. */
#ifndef STORAGE_SEGMENT_NUMERIC_STORED_UPDATE_H
#define STORAGE_SEGMENT_NUMERIC_STORED_UPDATE_H

#include "base/numeric.h"

/** The fields are those of RowUpdate. The update's data is stored apart: first the operands, and then the mask. */
struct stored_update {
    uint32_t op, type, operand_type;
    uint16_t axis_count, operand_axes;
    uint64_t operand_bytes, mask_bytes;
    uint64_t axes[2 * AXES_MAX];
};
_Static_assert(sizeof(struct stored_update) == 160, "format");

static inline uint64_t update_mask_bytes(const struct numeric_update *update)
{
    return update->mask ? (update->axes->elements + 7) / 8 : 0;
}

static inline uint64_t update_data_bytes(const struct numeric_update *update)
{
    return update->operand_bytes + update_mask_bytes(update);
}

/** Fills *stored, and writes update_data_bytes() to `data`. */
void stored_update_save(struct stored_update *stored, uint8_t *data, const struct numeric_update *update);

/** Sets *update, which points to `data` and `axes`. Returns false if the axes are invalid. */
bool stored_update_load(const struct stored_update *stored, const uint8_t *data, struct numeric_update *update,
                        struct axes *axes);

/** Like stored_update_load(), for bytes that may be damaged. Returns true only if the update's data has at most
 *  `data_bytes`, and the kernels can apply it to a row of `length` bytes. */
bool stored_update_check(const struct stored_update *stored, const uint8_t *data, uint64_t data_bytes, uint64_t length,
                         struct numeric_update *update, struct axes *axes);

#endif
