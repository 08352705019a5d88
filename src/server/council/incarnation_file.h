/* SPDX-License-Identifier: Apache-2.0 */
/** Keeps a process's incarnation number (core/council/incarnation.h) in STATE/GRID.NODE[.second].incarnation.
 *
 *  A process that learns that it is superseded creates the marker file STATE/GRID.NODE[.second].replaced, and gives up
 *  its number. It does not start while the marker exists. If an operator deletes the marker, the directory therefore
 *  counts as a new one. Use a struct on one thread only. */
#ifndef SERVER_COUNCIL_INCARNATION_FILE_H
#define SERVER_COUNCIL_INCARNATION_FILE_H

#include <pthread.h>
#include <stdatomic.h>

#include "config/config.h"
#include "core/council/table.h"

enum incarnation_state {
    INCARNATION_MISSING,   /* There is no file. */
    INCARNATION_VOID,      /* The file has no valid number. */
    INCARNATION_WRITING,   /* A thread is storing `number`. */
    INCARNATION_STORED,    /* `number` is on disk. */
    INCARNATION_UNWRITABLE /* The number could not be stored, so the process runs without one. */
};

struct incarnation_file {
    /* Set by the owner. */
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side;
    void (*written)(void *arg); /* Called on any thread when the state is no longer INCARNATION_WRITING. */
    void *arg;
    /* Read-only for the owner. */
    _Atomic enum incarnation_state state;
    uint8_t number;
    bool has_thread;
    pthread_t thread;
};

/** Reads the number. Errors: FAILED_PRECONDITION if the marker exists. */
MUST_CHECK enum mcomp_status incarnation_file_open(struct incarnation_file *file, struct err *err);

/** Starts to store a number in the background. Call it at most once. */
void incarnation_file_store(struct incarnation_file *file, uint8_t number);

/** Waits for the background write. Safe on a zeroed struct, and if it was called before. */
void incarnation_file_wait(struct incarnation_file *file);

/** Creates the marker, and gives up the number. Blocks on the disk, and only logs errors. */
void incarnation_file_mark_replaced(struct incarnation_file *file);

/** Fills `err` with the cause and remedy for a superseded process. Returns FAILED_PRECONDITION. Thread-safe. */
enum mcomp_status incarnation_file_report_replaced(const struct incarnation_file *file, struct err *err);

/** Deletes the number and the marker, for `mcompd --reset`. Errors: those of unlink(2). */
MUST_CHECK enum mcomp_status incarnation_file_remove(const struct incarnation_file *file, struct err *err);

#endif
