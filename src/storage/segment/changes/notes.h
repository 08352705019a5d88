/* SPDX-License-Identifier: Apache-2.0 */
/** Notes: records that change nothing, but tell a follower's journal the progress of a checkpoint or resync. Since they
 *  are in the stream of records, they need no ordering of their own. A note is a record without ranges, so every
 *  version applies and replays it as a no-op. */
#ifndef STORAGE_SEGMENT_CHANGES_NOTES_H
#define STORAGE_SEGMENT_CHANGES_NOTES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct segment;

enum segment_note_kind : uint32_t {
    /* a checkpoint starts at `stripe`, which is nonzero if it resumes an interrupted one */
    SEGMENT_NOTE_CHECKPOINT_START = 1,
    SEGMENT_NOTE_CHECKPOINT_PROGRESS = 2, /* the checkpoint's records for all stripes below `stripe` precede the note */
    SEGMENT_NOTE_CHECKPOINT_END = 3,      /* all records of the checkpoint precede the note */
    SEGMENT_NOTE_RESYNC_END = 4           /* all records of the resync precede the note */
};

struct segment_note {
    enum segment_note_kind kind; /* readers skip unknown kinds */
    uint32_t stripe;
};

/** Appends a note if the segment has both a journal and a second copy (segment_notes_enable()). May block while the
 *  change log is full. Thread-safe. */
void segment_note_record(struct segment *segment, enum segment_note_kind kind, uint32_t stripe);

/** Makes segment_note_record() take effect. Call it after segment_changes_open(), before the segment is in use. */
void segment_notes_enable(struct segment *segment);

/** Finds the next note in complete, valid records, starting at offset *at. Advances *at past the note, or to `bytes` if
 *  it returns false. */
bool segment_note_next(const uint8_t *records, size_t bytes, size_t *at, struct segment_note *note);

#endif
