/* SPDX-License-Identifier: Apache-2.0 */
/** Opens a node's journal at startup: decides whether the memory or the journal has the newest data, and replays the
 *  journal if the memory is gone. */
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
struct sync_recorder;

/** Lets another thread watch and cancel a replay. */
struct journal_replay_progress {
    /* length of the records that were applied; never decreases, even if the replay starts again */
    _Atomic uint64_t bytes;
    _Atomic uint64_t total; /* upper bound for `bytes`, or 0 if no replay has started */
    _Atomic bool is_cancelled;
};

/** A process's journal. All zero if it has none. The caller may set the first five fields before
 *  node_journal_prepare(). */
struct node_journal {
    bool follows;      /* the process follows the node's primary (follower.h) */
    bool is_only_copy; /* two copies were switched off while this process ran */
    bool has_backup;   /* the process starts as a primary whose partner is in sync */
    bool is_loaded;    /* node_journal_load() has rebuilt the memory from the journal, earlier in this process */
    struct journal_replay_progress *replay; /* borrowed; may be NULL */
    /* stamp of the journal when it was opened or closed; a primary starts a new history if it is zero */
    struct journal_stamp stamp;
    struct journal *file;              /* owned until it is passed to the writer */
    struct journal_writer *writer;     /* owned */
    struct journal_progress *progress; /* owned */
    struct sync_recorder *recorder;    /* owned */
    const char *warning;               /* from journal_filesystem_warning() */
    bool is_new;                       /* the journal is empty */
    /* the journal replaces one that was in use, so its first base (checkpoint) must be durable before the node
     * serves */
    bool is_urgent;
    bool was_replayed;    /* the memory was rebuilt from the journal */
    bool is_switched_off; /* the segment had a journal, which is now switched off */
};

/** Opens or creates the journal. Call it before segment_open(), with the same options. If the memory is gone and the
 *  journal is complete, rebuilds the segment, which may take long; segment_open() then treats it like that of a killed
 *  server. If `recovery` is waiting afterwards, the server must run without a journal, with its memory counted as lost.
 *  `recovery` is not used with two copies.
 *  Errors, each with a remedy: FAILED_PRECONDITION if memory, journal and state file disagree; DATA_LOSS; ABORTED on a
 *  shutdown signal; those of the disk. */
MUST_CHECK enum mcomp_status node_journal_prepare(struct node_journal *self, const struct config *config,
                                                  const struct segment_options *options, struct persistent_state *state,
                                                  struct journal_recovery *recovery, struct err *err);

/** The first step of a process with one copy and a journal. Loads the evidence of evidence.h. If `may_replay` is set,
 *  also rebuilds lost memory from a journal that should have all changes, and requires a comparison (comparison.h). It
 *  appends nothing to the journal. Errors: as node_journal_prepare(). */
MUST_CHECK enum mcomp_status node_journal_preload(const struct config *config, const struct segment_options *options,
                                                  struct persistent_state *state, struct journal_recovery *recovery,
                                                  bool may_replay, bool *was_replayed, struct err *err);

/** The first step of a process in a grid with two copies. Sets *must_load if node_journal_load() must follow. Otherwise
 *  the process has no journal, and a leftover one is marked as outdated. Errors: FAILED_PRECONDITION or DATA_LOSS, the
 *  journal's directory is unfit, or the memory is gone and a journal that is switched off may have the node's data. */
MUST_CHECK enum mcomp_status node_journal_check(const struct config *config, const struct segment_options *options,
                                                struct persistent_state *state, bool *must_load, struct err *err);

/** Replays the journal if the memory is gone or its resync was interrupted, syncs one write, and closes the journal
 *  again. Each of the process's roles then finds the memory when it calls node_journal_prepare(). Errors: as that
 *  function. */
MUST_CHECK enum mcomp_status node_journal_load(struct node_journal *self, const struct config *config,
                                               const struct segment_options *options, struct persistent_state *state,
                                               struct err *err);

/** Starts recording all changes to the segment, which must be open and not yet in use. Errors: RESOURCE_EXHAUSTED;
 *  those of the disk. */
MUST_CHECK enum mcomp_status node_journal_open(struct node_journal *self, const struct config *config,
                                               struct segment *segment, struct feed *feed,
                                               struct persistent_state *state, struct err *err);

/** Releases the journal. Safe on a zeroed or partly initialised one. */
void node_journal_close(struct node_journal *self);

/** Records that the closed journal has proved to be old, so that later starts refuse it too, and replay the file that
 *  an operator puts in its place. The segment must be closed. Logs a failure. */
void node_journal_mark_old(const struct config *config, const struct segment_options *options);

/** Deletes the journal. `node` may include JOURNAL_SECOND. Errors: those of unlink(2). */
MUST_CHECK enum mcomp_status node_journal_remove(const struct config *config, uint32_t node, struct err *err);

#endif
