/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/unfinished.h"

#include "base/log.h"
#include "base/test_defects.h"
#include "storage/segment/changes/follow.h"
#include "storage/segment/changes/journaled.h"
#include "storage/segment/recovery.h"
#include "storage/segment/redo.h"

/** Returns true if the memory has received another copy's data since it was last served.
 *
 *  The header does not record that. But a follower stages each batch in the first redo record, and leaves the primary's
 *  epoch there, which is a random number. A server's first writer overwrites it. */
static bool has_followed(const struct segment *segment)
{
    const struct layout_header *header = segment->header;
    const struct backup_redo_record *first = (void *)redo_at(header, segment->object.base, 0);
    const struct layout_copy *copy = &header->copy;
    if (atomic_load(&copy->filling))
        return true;
    if (atomic_load(&header->stamp_attach) == atomic_load(&header->attach_count)) /* a server opened it last */
        return false;
    uint64_t epoch = atomic_load(&copy->reign); /* briefly 0 while a follower starts another resync */
    return atomic_load(&copy->record) > 0 && (epoch == 0 || epoch == first->primary_epoch);
}

static void recover_for_follower(struct segment *segment)
{
    struct err err;
    if (recovery_run(segment, &segment->info.writes_finished, &err) == MCOMP_OK)
        return;
    segment_journal_invalidate(segment);
    atomic_store(&segment->header->copy.filling, 1);
    log_line(LOG_WARN, "segment", "attach", "",
             "the records of unfinished changes are damaged, so this copy cannot be used until it is resynced");
}

enum mcomp_status unfinished_resolve(struct segment *segment, bool follows, struct err *err)
{
    enum mcomp_status code = backup_recover_redo(segment, err);
    if (code != MCOMP_OK)
        return code;
    bool is_obsolete = has_followed(segment);
    if (is_obsolete || (follows && DEFECT(FOLLOWER_DROPS_REDO)))
        backup_discard_redo(segment);
    if (!follows)
        return recovery_run(segment, &segment->info.writes_finished, err);
    /* Received data has no unfinished changes, but may have the first pieces of a long transaction. A recovery would
     * free them, although the primary can still send the rest. */
    if (!is_obsolete && !DEFECT(REDO_OUTLIVES_RESYNC))
        recover_for_follower(segment);
    return MCOMP_OK;
}
