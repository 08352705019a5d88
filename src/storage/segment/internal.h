/* SPDX-License-Identifier: Apache-2.0 */
/** What the files of this folder share about an open segment. */
#ifndef STORAGE_SEGMENT_INTERNAL_H
#define STORAGE_SEGMENT_INTERNAL_H

#include "storage/segment/capture/preserve.h"
#include "storage/segment/gate.h"
#include "storage/segment/layout.h"
#include "storage/segment/object.h"
#include "storage/segment/ranges.h"
#include "storage/segment/segment.h"
#include "storage/segment/txn/lines.h"
#include "storage/segment/txn/sessions.h"
#include "storage/segment/txn/transaction.h"

#define SEGMENT_LOCKS_OF_WRITER (2 * LAYOUT_LOCKS_MAX) /* a step has two lists: what it looks at, and what stays locked */

/** An open segment. All fields but the bytes that they point to are constant after segment_open, except those that say so. Any thread. */
struct segment {
    uint8_t *bytes;         /* the k bytes; in the mapping */
    struct stripe *stripes; /* in the mapping */
    uint64_t size;          /* k */
    uint8_t *redo;          /* record of writer 0; in the mapping */
    uint64_t redo_stride;   /* bytes from one record to the next */
    uint64_t redo_bytes;    /* of data that a record must hold */
    uint32_t writers;
    struct range_item *items;    /* owned; MULTI_RANGES_MAX for each writer */
    struct layout_lock *locks; /* owned; SEGMENT_LOCKS_OF_WRITER for each writer */
    struct lines lines;          /* owned */
    struct sessions sessions;    /* owned */
    struct object object;        /* owned */
    struct prefault *prefault; /* owned; NULL: no thread maps its pages */
    struct layout_header *header; /* in the mapping */
    struct preserve preserve;    /* owned */
    struct gate gate;            /* owned */
    struct change_log *recorder; /* owned; NULL: changes are never recorded */
    _Atomic(struct change_log *) changes; /* the same, or NULL: they are not recorded now */
    struct resync_receiver *fill_copy; /* owned; NULL: no copy, or nothing was compared yet */
    segment_unlocked unlocked; /* NULL: nobody wants to know */
    void *unlocked_arg;
    bool opens_again;            /* segment_options.opens_again */
    bool second;                 /* segment_options.second */
    bool drained;                /* agent: the closed gate was found drained */
    bool was_live;               /* agent: the capture was live at the last look */
    uint32_t served;             /* agent: sequence of the last command taken from the mailbox */
    _Atomic bool interrupted;    /* the agent's wait returns */
    uint32_t skipped_round;      /* replay to a mark: the highest snapshot round in the records after the mark */
    struct segment_info info;
};

/** The record of a writer. */
static inline struct redo_record *redo_of(const struct segment *segment, uint32_t writer)
{
    MC_ASSERT(writer < segment->writers);
    return (struct redo_record *)(void *)(segment->redo + writer * segment->redo_stride);
}

/** All bytes are those of the snapshot of this round (0: of none), and from the cut `since` on writes are changes to it. */
static inline void note_saved(struct layout_header *header, uint32_t round, uint32_t since)
{
    atomic_store(&header->saved_as, round ? (uint64_t)since << 32 | round : 0);
}

/** The journal, if there is one, lacks changes to the stripes of this range. */
void journaled_mark_missing(struct segment *segment, uint64_t offset, uint64_t length);
/** It lacks those that a killed server was about to make. Before they are finished. */
void journaled_mark_unfinished(struct segment *segment);

/** Was an operation turned back at an open gate, for changes are recorded since it began? Then it has to begin again. */
static inline bool has_to_record(const struct segment *segment, enum segment_outcome outcome)
{
    return __builtin_expect(outcome == SEGMENT_FROZEN, 0) && !gate_is_closed(&segment->gate);
}

#endif
