/* SPDX-License-Identifier: Apache-2.0 */
/** The journal of a node, from the start of its server to the end: which data is the newest, and how memory is made anew. */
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
struct state_note;

/** Zeroed: there is none. */
struct node_journal {
    struct journal *file;          /* owned, until the writer has it */
    struct journal_writer *writer; /* owned */
    struct journal_progress *progress; /* owned */
    const char *warning;           /* from journal_filesystem_warning() */
    bool is_new;                   /* nothing is in it yet */
    bool is_urgent;                /* it was in use until now, so it must protect the memory before the node serves */
    bool came_back;                /* the memory was made from it */
    bool ends;                     /* there was one, and is to be none any more */
};

/** Before the node's memory is opened. If the memory is gone, and a complete journal is there, the memory is made anew from it, which may take long. Then
 *  segment_open() finds what a killed server could have left. options: how the server opens it. back: of this process; if it waits afterwards, the server runs
 *  without a journal, and the memory counts as lost.
 *  Errors: FAILED_PRECONDITION what is there does not fit together, and only a person can tell what counts; ABORTED the process was asked to end; those of the
 *  disk, DATA_LOSS. All name the remedy. */
MUST_CHECK enum mcomp_status node_journal_find(struct node_journal *own, const struct config *config, const struct segment_options *options,
                                               struct state_note *note, struct journal_recovery *back, struct err *err);

/** For the home process of a grid with two copies, which runs without a journal. Marks a leftover journal as outdated.
 *  Errors: FAILED_PRECONDITION or DATA_LOSS, the memory is gone and the journal may have the node's data. */
MUST_CHECK enum mcomp_status node_journal_retire(const struct config *config, uint32_t node, struct state_note *note, struct err *err);

/** The segment is open, and not in use yet: record all changes from now on. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status node_journal_open(struct node_journal *own, const struct config *config, struct segment *segment, struct feed *feed,
                                               struct state_note *note, struct err *err);

/** Safe on a half-started one, and on a zeroed one. */
void node_journal_close(struct node_journal *own);

/** Delete it, with all data. Errors: those of unlink(2). */
MUST_CHECK enum mcomp_status node_journal_remove(const struct config *config, uint32_t node, struct err *err);

#endif
