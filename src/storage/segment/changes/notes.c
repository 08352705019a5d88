/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/changes/notes.h"

#include <string.h>

#include "storage/segment/changes/recording.h"
#include "storage/segment/internal.h"

_Static_assert(sizeof(struct segment_note) == 8, "format");

void segment_notes_enable(struct segment *segment)
{
    segment->recorder->has_notes = true;
}

void segment_note_record(struct segment *segment, enum segment_note_kind kind, uint32_t stripe)
{
    const struct segment_note note = {.kind = kind, .stripe = stripe};
    if (segment->recorder->has_notes)
        recording_put_note(segment->recorder, &note, sizeof note);
}

bool segment_note_next(const uint8_t *records, size_t bytes, size_t *at, struct segment_note *note)
{
    while (*at < bytes) {
        const struct change_record *record = (const void *)(records + *at);
        uint32_t length = atomic_load_explicit(&record->bytes, memory_order_relaxed);
        *at += length;
        if (record->range_count == 0 && length >= sizeof *record + sizeof *note) {
            memcpy(note, record + 1, sizeof *note);
            return true;
        }
    }
    return false;
}
