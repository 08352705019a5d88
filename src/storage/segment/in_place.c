/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/in_place.h"

#include "base/le.h"
#include "storage/segment/numeric/kernels.h"
#include "storage/segment/numeric/stored_update.h"

#define RANGE_BYTES_MIN 1024u

/** Follows the only range of a record that is marked REDO_VALID_UPDATE. */
struct redo_update {
    struct stored_update arithmetic;
    struct update_progress progress;
    uint8_t data[];
};
_Static_assert(sizeof(struct redo_update) == 4272, "format");

#define DATA_AT (sizeof(struct redo_record) + sizeof(struct redo_range) + sizeof(struct redo_update))

static struct redo_update *get_stored(struct redo_record *redo)
{
    return (struct redo_update *)(void *)&redo->range[1];
}

bool in_place_is_possible(const struct numeric_update *update, uint64_t length, uint64_t record_bytes)
{
    return length >= RANGE_BYTES_MIN && length <= UINT32_MAX &&
           DATA_AT + update_data_bytes(update) <= record_bytes - sizeof(struct redo_lane);
}

void in_place_begin_locked(struct redo_record *redo, struct redo_range range, const struct numeric_update *update)
{
    struct redo_update *stored = get_stored(redo);
    copy_compiler_barrier(); /* The previous record must be invalid before it is overwritten. */
    redo->range_count = 1;
    redo->data_bytes = range.length;
    redo->range[0] = range;
    stored_update_save(&stored->arithmetic, stored->data, update);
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
    struct redo_update *stored = get_stored(redo);
    struct numeric_update update;
    struct axes axes;
    bool is_valid = stored_update_load(&stored->arithmetic, stored->data, &update, &axes);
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
    const struct redo_update *stored = get_stored(redo);
    struct numeric_update update;
    struct axes axes;
    return redo->range_count == 1 && range.offset <= segment_bytes && range.length <= segment_bytes - range.offset &&
           stored_update_check(&stored->arithmetic, stored->data, record_bytes - DATA_AT, range.length, &update,
                               &axes) &&
           kernels_can_resume(&update, range.length, &stored->progress);
}
