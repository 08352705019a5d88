/* SPDX-License-Identifier: Apache-2.0 */
/** Decides how far to replay a journal that may lack its last second, on a node that lost its memory.
 *
 *  A mark is a point in time that the journals of all nodes record. If all nodes lost their memory, they replay up to
 *  the newest mark that all have. If other nodes kept running, this one replays everything, or nothing. So the server
 *  first starts without the journal, leaving it unchanged, and consults the others (server/recovery/decide.h). After
 *  the decision, the process restarts the server and replays the journal. */
#ifndef SERVER_JOURNAL_COMMON_MARK_H
#define SERVER_JOURNAL_COMMON_MARK_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "config/config.h"
#include "storage/journal/journal.h"

/** Position of the mark that stands for the time before an added node joined. No record precedes it. */
#define JOURNAL_POSITION_BEFORE_JOIN 0u

enum journal_recovery_end {
    JOURNAL_RECOVERY_UNDECIDED,
    JOURNAL_RECOVERY_ALL, /* replay the whole journal */
    JOURNAL_RECOVERY_MARK
};

/** Part of struct lost_memory. Initially zero, except for the callback. */
struct journal_recovery {
    /* asks the process to restart the server; any thread. NULL if this process never waits */
    void (*request_restart)(void *arg);
    void *arg;
    /* Set only while no server is running. */
    bool is_waiting;  /* the server runs without its journal, pending a decision */
    bool is_salvaged; /* that journal was salvaged, so it may lack far more than a second */
    struct journal_mark_entry marks[JOURNAL_LISTED_MARKS]; /* marks in the journal, newest first */
    uint32_t count;
    uint64_t age_ns; /* period that the changes in the journal cover */
    /* The decision. */
    pthread_mutex_t lock;
    enum journal_recovery_end end;
    struct journal_mark mark;
};

/** Loads the marks and starts waiting for a decision. No server may be running. Errors: those of
 *  journal_get_marks(). */
MUST_CHECK enum mcomp_status journal_recovery_wait(struct journal_recovery *recovery, const struct config *config,
                                                   uint32_t node, struct err *err);

/** Returns and clears the decision, and sets *mark for JOURNAL_RECOVERY_MARK. No server may be running. */
enum journal_recovery_end journal_recovery_consume(struct journal_recovery *recovery, struct journal_mark *mark);

/** Decides to replay up to the mark at `time_ns`, or everything if that is 0, and triggers the restart. Any thread.
 *  Errors: FAILED_PRECONDITION if the node is not waiting, has no such mark, or has decided differently. */
MUST_CHECK enum mcomp_status journal_recovery_decide(struct journal_recovery *recovery, uint64_t time_ns,
                                                     struct err *err);

/** Marks the journal as outdated, because the node is about to serve other data. The next server creates a new one.
 *  Errors: those of the disk. */
MUST_CHECK enum mcomp_status journal_recovery_discard(struct journal_recovery *recovery, const struct config *config,
                                                      uint32_t node, struct err *err);

#endif
