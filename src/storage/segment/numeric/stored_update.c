/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/numeric/stored_update.h"

#include <string.h>

#include "storage/segment/numeric/kernels.h"

void stored_update_save(struct stored_update *stored, uint8_t *data, const struct numeric_update *update)
{
    stored->op = update->op;
    stored->type = update->type;
    stored->operand_type = update->operand_type;
    stored->axis_count = update->axes ? (uint16_t)update->axes->count : 0;
    stored->operand_axes = 0;
    for (size_t i = 0; i < stored->axis_count; i++) {
        stored->axes[2 * i] = update->axes->axis[i].count;
        stored->axes[2 * i + 1] = update->axes->axis[i].stride;
        stored->operand_axes |= (uint16_t)(update->axes->axis[i].is_marked << i);
    }
    stored->operand_bytes = update->operand_bytes;
    stored->mask_bytes = update_mask_bytes(update);
    memcpy(data, update->operands, stored->operand_bytes);
    if (update->mask)
        memcpy(data + stored->operand_bytes, update->mask, stored->mask_bytes);
}

bool stored_update_load(const struct stored_update *stored, const uint8_t *data, struct numeric_update *update,
                        struct axes *axes)
{
    *update = (struct numeric_update){.op = stored->op,
                                      .type = stored->type,
                                      .operand_type = stored->operand_type,
                                      .operands = data,
                                      .operand_bytes = stored->operand_bytes};
    if (stored->axis_count == 0)
        return true;
    update->axes = axes;
    update->mask = stored->mask_bytes ? data + stored->operand_bytes : NULL;
    return !axes_parse(axes, (const uint8_t *)stored->axes, UINT64_C(2) * stored->axis_count, stored->operand_axes,
                       number_bytes(update->type));
}

bool stored_update_check(const struct stored_update *stored, const uint8_t *data, uint64_t data_bytes, uint64_t length,
                         struct numeric_update *update, struct axes *axes)
{
    if (stored->operand_bytes > data_bytes || stored->mask_bytes > data_bytes - stored->operand_bytes ||
        !stored_update_load(stored, data, update, axes) || !kernels_can_update(update))
        return false;
    uint64_t operand_size = number_bytes(update->operand_type);
    bool has_shape = update->axes
                         ? length == axes->extent && update->operand_bytes / operand_size == axes->marked_elements
                         : length % number_bytes(update->type) == 0;
    return has_shape && length > 0 && length <= UINT32_MAX && update->operand_bytes > 0 &&
           update->operand_bytes % operand_size == 0 && stored->mask_bytes == update_mask_bytes(update);
}
