/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/in_place.h"

#include "base/le.h"
#include "storage/segment/numeric/kernels.h"

#define RANGE_BYTES_MIN 1024u

/** Follows the only range of a record that is marked REDO_VALID_UPDATE. The fields are those of RowUpdate. */
struct stored_update {
    uint32_t op, type, operand_type;
    uint16_t axis_count, operand_axes;
    uint64_t operand_bytes, mask_bytes;
    uint64_t axes[2 * AXES_MAX];
    struct update_progress progress;
    uint8_t operands[]; /* The mask follows them. */
};
_Static_assert(sizeof(struct stored_update) == 4272, "format");

#define OPERANDS_AT (sizeof(struct redo_record) + sizeof(struct redo_range) + sizeof(struct stored_update))

static struct stored_update *get_stored(struct redo_record *redo)
{
    return (struct stored_update *)(void *)&redo->range[1];
}

static uint64_t count_mask_bytes(const struct numeric_update *update)
{
    return update->mask ? (update->axes->elements + 7) / 8 : 0;
}

/** Sets *update, which points into `stored` and to `axes`. Returns false if the axes are invalid. */
static bool load_update(const struct stored_update *stored, struct numeric_update *update, struct axes *axes)
{
    *update = (struct numeric_update){.op = stored->op,
                                      .type = stored->type,
                                      .operand_type = stored->operand_type,
                                      .operands = stored->operands,
                                      .operand_bytes = stored->operand_bytes};
    if (stored->axis_count == 0)
        return true;
    update->axes = axes;
    update->mask = stored->mask_bytes ? stored->operands + stored->operand_bytes : NULL;
    return !axes_parse(axes, (const uint8_t *)stored->axes, UINT64_C(2) * stored->axis_count, stored->operand_axes,
                       number_bytes(update->type));
}

bool in_place_is_possible(const struct numeric_update *update, uint64_t length, uint64_t record_bytes)
{
    return length >= RANGE_BYTES_MIN && length <= UINT32_MAX &&
           OPERANDS_AT + update->operand_bytes + count_mask_bytes(update) <= record_bytes - sizeof(struct redo_lane);
}

void in_place_begin_locked(struct redo_record *redo, struct redo_range range, const struct numeric_update *update)
{
    struct stored_update *stored = get_stored(redo);
    copy_compiler_barrier(); /* The previous record must be invalid before it is overwritten. */
    redo->range_count = 1;
    redo->data_bytes = range.length;
    redo->range[0] = range;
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
    stored->mask_bytes = count_mask_bytes(update);
    memcpy(stored->operands, update->operands, stored->operand_bytes);
    if (update->mask)
        memcpy(stored->operands + stored->operand_bytes, update->mask, stored->mask_bytes);
    atomic_store_explicit(&stored->progress.window, 0, memory_order_relaxed);
    stored->progress.exceptions = 0;
    atomic_store_explicit(&redo->valid, REDO_VALID_UPDATE, memory_order_release);
}

#if COPY_ATOMICALLY /* ThreadSanitizer's runtime defines these, but has no header for them. */
void AnnotateIgnoreWritesBegin(const char *file, int line);
void AnnotateIgnoreWritesEnd(const char *file, int line);
#endif

/** The kernels use plain stores, which race with optimistic readers by design. So ThreadSanitizer ignores them, and
 *  checks only the code around them. */
static uint32_t run_kernel(const struct numeric_update *update, uint8_t *bytes, uint64_t length,
                           struct update_progress *progress)
{
#if COPY_ATOMICALLY
    AnnotateIgnoreWritesBegin(__FILE__, __LINE__);
#endif
    uint32_t exceptions = kernels_update_in_place(update, bytes, length, progress);
#if COPY_ATOMICALLY
    AnnotateIgnoreWritesEnd(__FILE__, __LINE__);
#endif
    return exceptions;
}

void in_place_finish_locked(struct preserve *preserve, struct redo_record *redo, uint8_t answer[UPDATE_ANSWER_BYTES],
                            struct layout_lane *lane, uint64_t word)
{
    const struct redo_range range = redo->range[0];
    struct stored_update *stored = get_stored(redo);
    struct numeric_update update;
    struct axes axes;
    bool is_valid = load_update(stored, &update, &axes);
    MC_ASSERT(is_valid);
    preserve_before_record(preserve, redo, true, range.offset, range.length);
    copy_fence_before_stores();
    copy_compiler_barrier();
    le64_put(answer, run_kernel(&update, preserve->bytes + range.offset, range.length, &stored->progress));
    atomic_store_explicit(&lane->word, word, memory_order_release);
    atomic_store_explicit(&redo->valid, REDO_INVALID, memory_order_release);
}

bool in_place_is_sane(struct redo_record *redo, uint64_t record_bytes, uint64_t segment_bytes)
{
    const struct redo_range range = redo->range[0];
    const struct stored_update *stored = get_stored(redo);
    uint64_t space = record_bytes - OPERANDS_AT;
    struct numeric_update update;
    struct axes axes;
    if (redo->range_count != 1 || range.offset > segment_bytes || range.length > segment_bytes - range.offset ||
        stored->operand_bytes > space || stored->mask_bytes > space - stored->operand_bytes ||
        !load_update(stored, &update, &axes) || !kernels_can_update(&update))
        return false;
    uint64_t operand_size = number_bytes(update.operand_type);
    bool has_shape = update.axes
                         ? range.length == axes.extent && update.operand_bytes / operand_size == axes.marked_elements
                         : range.length % number_bytes(update.type) == 0;
    return has_shape && range.length > 0 && range.length <= UINT32_MAX && update.operand_bytes > 0 &&
           update.operand_bytes % operand_size == 0 && stored->mask_bytes == count_mask_bytes(&update) &&
           kernels_can_resume(&update, range.length, &stored->progress);
}
