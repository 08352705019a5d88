/* SPDX-License-Identifier: Apache-2.0 */
/** Opens a node's journal at startup: decides whether the memory or the journal has the newest data, and replays the journal if the memory is gone. */
#ifndef SERVER_JOURNAL_STARTUP_H
#define SERVER_JOURNAL_STARTUP_H

#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "server/journal/writer.h"
#include "storage/segment/segment.h"

struct feed;
struct journal_progress;
struct journal_recovery;
struct persistent_state;

/** A server's journal. All zero if it has none. */
struct node_journal {
    struct journal *file;          /* owned until it is passed to the writer */
    struct journal_writer *writer; /* owned */
    struct journal_progress *progress; /* owned */
    const char *warning;           /* from journal_filesystem_warning() */
    bool is_new;                   /* the journal is empty */
    bool is_urgent;                /* the journal replaces one that was in use, so its first base (checkpoint) must be durable before the node serves */
    bool was_replayed;             /* the memory was rebuilt from the journal */
    bool is_switched_off;          /* the segment had a journal, which is now switched off */
};

/** Opens or creates the journal. Call it before segment_open(), with the same options. If the memory is gone and the journal is complete, rebuilds the
 *  segment, which may take long; segment_open() then treats it like that of a killed server. If `recovery` is waiting afterwards, the server must run without a
 *  journal, with its memory counted as lost.
 *  Errors, each with a remedy: FAILED_PRECONDITION if memory, journal and state file disagree; DATA_LOSS; ABORTED on a shutdown signal; those of the disk. */
MUST_CHECK enum mcomp_status node_journal_prepare(struct node_journal *self, const struct config *config, const struct segment_options *options,
                                               struct persistent_state *state, struct journal_recovery *recovery, struct err *err);

/** For the home process of a grid with two copies, which runs without a journal. Marks a leftover journal as outdated.
 *  Errors: FAILED_PRECONDITION or DATA_LOSS, the memory is gone and the journal may have the node's data. */
MUST_CHECK enum mcomp_status node_journal_mark_outdated(const struct config *config, uint32_t node, struct persistent_state *state, struct err *err);

/** Starts recording all changes to the segment, which must be open and not yet in use. Errors: RESOURCE_EXHAUSTED; those of the disk. */
MUST_CHECK enum mcomp_status node_journal_open(struct node_journal *self, const struct config *config, struct segment *segment, struct feed *feed,
                                               struct persistent_state *state, struct err *err);

/** Releases the journal. Safe on a zeroed or partly initialised one. */
void node_journal_close(struct node_journal *self);

/** Deletes the node's journal. Errors: those of unlink(2). */
MUST_CHECK enum mcomp_status node_journal_remove(const struct config *config, uint32_t node, struct err *err);

#endif
