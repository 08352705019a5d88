/* SPDX-License-Identifier: Apache-2.0 */
/** A segment whose changes all go to a journal on disk, from which it can be made again.
 *
 *  The records (changes.h) of a killed server that were not in the journal yet are lost, but the changes are in the segment. So each stripe has the position
 *  behind its last record. The next server finds by it which stripes the journal lacks, and records them as they are then. */
#ifndef STORAGE_SEGMENT_CHANGES_JOURNALED_H
#define STORAGE_SEGMENT_CHANGES_JOURNALED_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

struct segment;

/** Kept in the segment for the next server. Any thread. */
struct segment_journal {
    uint64_t id;   /* of the journal that has all changes; 0: there is none */
    uint64_t last; /* offset of its last block that is on the disk; 0: there is none */
};

struct segment_journal segment_journal_get(const struct segment *segment);
void segment_journal_set_last(struct segment *segment, uint64_t last);

/** Whoever has read this range has seen nothing of the records from the returned position on. UINT64_MAX: perhaps something that has no record yet. After the
 *  read; any thread. The segment has a journal. */
uint64_t segment_journal_seen(const struct segment *segment, uint64_t offset, uint64_t length);

/* For the next two the segment is not in use yet, and segment_changes_open() was called: records begin at this position. */

/** This journal is new: it is to get all changes from now on. It has nothing yet, so it needs a base. */
void segment_journal_begin(struct segment *segment, uint64_t id);

/** The journal has all records before `position`. Returns how many stripes it lacks. */
uint32_t segment_journal_resume(struct segment *segment, uint64_t position);

/** All is about to be written without records. If there is a journal, it lacks that. */
void segment_journal_lacks_all(struct segment *segment);

/** There is no journal any more. */
void segment_journal_end(struct segment *segment);

/* ---- filling the journal ----
 * One thread, while others change the segment and all changes are recorded. As in changes.h, segment_fill_sessions() is to follow. */

/** Record the stripe if the journal lacks it. Until then, writes to it do not hide that. Returns whether it did. */
bool segment_journal_fill(struct segment *segment, uint32_t stripe);

/** Record the stripe for a new base, if it was ever written to. Returns whether it was. */
bool segment_journal_fill_base(struct segment *segment, uint32_t stripe);

/** Record what the header says of the data. */
void segment_journal_fill_header(struct segment *segment);

/* ---- making a segment from a journal ----
 * Open a new one with segment_options.follow and `replay`, apply all records from the base on (segment_apply() with this reign), end, close, and open it like
 * any segment that a killed server has left. Until the end it can only be removed: segment_found.replaying. */

#define SEGMENT_REPLAY_REIGN 1u
void segment_replay_begin(struct segment *segment, uint64_t position);
/** The journal lacks something that clients were told. So this is other data for them, and no session gets a generation that one may have had. */
void segment_replay_lacks(struct segment *segment);
/** The memory is to stay as it was at this mark (a time, not 0), while the journal has more. Call it for all records behind the last one that was applied, at a
 *  multiple of 8 bytes: the stripes that they change are to be recorded again. Records from before do no harm. Errors: DATA_LOSS, one makes no sense. */
MUST_CHECK enum mcomp_status segment_replay_skip(struct segment *segment, const uint8_t *records, size_t bytes, struct err *err);
/** Then, before segment_replay_end(): the segment is like one that a restore has completed, so it waits until the whole grid is there. The restore's id is the
 *  time of the mark. Its round is the last snapshot round before the mark, and segment_max_round() is the last one in the whole journal. */
void segment_replay_wait(struct segment *segment, uint64_t time_ns);
#define SEGMENT_RESTORE_JOURNAL 1u /* segment_restore.file of such a restore */
/** All is there: from now on, the segment has this journal. */
void segment_replay_end(struct segment *segment, const struct segment_journal *journal);

/** The fixed part of a segment's header, which tells what places in records mean. */
#define SEGMENT_SHAPE_BYTES 512u
void segment_get_shape(const struct segment *segment, uint8_t shape[SEGMENT_SHAPE_BYTES]);

/** Do records that were made for a segment of this shape fit this one? Errors: FAILED_PRECONDITION, which tells the difference. */
MUST_CHECK enum mcomp_status segment_check_shape(const struct segment *segment, const uint8_t shape[SEGMENT_SHAPE_BYTES], struct err *err);

#endif
