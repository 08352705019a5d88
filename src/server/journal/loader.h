/* SPDX-License-Identifier: Apache-2.0 */
/** A thread that checks, and if necessary replays, the journal of a process in a grid with two copies. Meanwhile the
 *  main loop keeps answering, and the process keeps its vote in the council, which could otherwise lose its majority to
 *  a long replay. */
#ifndef SERVER_JOURNAL_LOADER_H
#define SERVER_JOURNAL_LOADER_H

#include <pthread.h>

#include "server/journal/startup.h"

/** Set the fields up to `arg`, and zero the others. */
struct journal_loader {
    const struct config *config;    /* borrowed */
    struct segment_options options; /* as for the process's roles */
    struct persistent_state *state; /* borrowed */
    void (*changed)(void *arg);     /* called on the loader's thread when it has finished or failed */
    void *arg;

    struct journal_replay_progress progress;
    pthread_t thread;
    bool started;
    pthread_mutex_t lock; /* guards the fields below */
    pthread_cond_t cancelled;
    struct node_journal result; /* the journal, closed again; only `was_replayed` and `stamp` are valid */
    bool is_done;
    struct err problem;
};

/** Starts the thread. Errors: those of pthread_create(3). */
MUST_CHECK enum mcomp_status journal_loader_start(struct journal_loader *loader, struct err *err);

/** Returns true once the memory is as complete as the journal, and the disk has synced a write. Otherwise writes the
 *  reason to `status`. After an error, the thread tries again every few seconds, unless the journal is damaged. */
bool journal_loader_is_done(struct journal_loader *loader, bool *has_failed, struct err *status);

/** Cancels an unfinished replay, and joins the thread. Does nothing if it is not running. */
void journal_loader_stop(struct journal_loader *loader);

#endif
