/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/undo.h"

#include "storage/segment/numeric/kernels.h"
#include "storage/segment/test_defects.h"

#define UNDO_BYTES_MIN 1024u

/* A valid record has its length in two fields, which must agree after a kill at any instruction. So all fields of a
 * record with one range are stored by one instruction. ThreadSanitizer would report the kernels' plain stores. */
#if defined(__x86_64__) && !COPY_ATOMICALLY

bool undo_is_possible(uint64_t length)
{
    return length >= UNDO_BYTES_MIN && __builtin_cpu_supports("avx");
}

static __attribute__((target("avx"))) void put_fields(struct redo_record *redo, enum redo_valid valid,
                                                      struct redo_range range)
{
    typedef uint64_t fields __attribute__((vector_size(32), aligned(1), may_alias));
    const uint64_t one_range = UINT64_C(1) << 32;
    __asm__ __volatile__("vmovdqu %1, %0"
                         : "=m"(*(fields *)(void *)redo)
                         : "x"((fields){valid | one_range, range.length, range.offset, range.length})
                         : "memory");
}

#else

bool undo_is_possible(uint64_t length UNUSED)
{
    return false;
}

static void put_fields(struct redo_record *redo UNUSED, enum redo_valid valid UNUSED, struct redo_range range UNUSED)
{
    MC_ASSERT(undo_is_possible(UNDO_BYTES_MIN));
}

#endif

/** Implements kernels_saved. */
static void extend_record(void *record, uint64_t saved_bytes)
{
    struct redo_record *redo = record;
    put_fields(redo, REDO_VALID, (struct redo_range){redo->range[0].offset, saved_bytes - SEGMENT_BROKEN_LATE_UNDO});
}

uint32_t undo_update_locked(struct preserve *preserve, struct redo_record *redo, uint64_t offset, uint64_t length,
                            const struct numeric_update *update)
{
    put_fields(redo, REDO_INVALID, (struct redo_range){offset, length});
    preserve_before_record(preserve, redo, true, offset, length);
    copy_fence_before_stores();
    return kernels_update_in_place(update, preserve->bytes + offset, length, redo_data(redo), extend_record, redo);
}

void undo_commit_locked(struct redo_record *redo, struct layout_lane *lane, uint64_t word)
{
    const struct redo_range changed = redo->range[0];
    if (lane) {
        /* Replaying this record only commits the lane. preserve_record() needs an empty range to be inside a page. */
        put_fields(redo, REDO_VALID_LANE, (struct redo_range){changed.offset | 1, 0});
        atomic_store_explicit(&lane->word, word, memory_order_release);
    }
    put_fields(redo, REDO_INVALID, changed);
}
