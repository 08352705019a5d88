/* SPDX-License-Identifier: Apache-2.0 */
/** A node that lost its memory, and whose journal may lack the last second: up to where does the journal count? If all nodes lost theirs, up to the newest mark
 *  that all have. If others went on, up to its end, or not at all. So the server starts without the journal, which stays as it is, and asks the others
 *  (server/recovery/decide.h). When that is decided, the process starts the server anew, with memory made from the journal. */
#ifndef SERVER_JOURNAL_COMMON_MARK_H
#define SERVER_JOURNAL_COMMON_MARK_H

#include <pthread.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "config/config.h"
#include "storage/journal/journal.h"

enum journal_recovery_end {
    JOURNAL_RECOVERY_UNDECIDED,
    JOURNAL_RECOVERY_ALL, /* all that is in it */
    JOURNAL_RECOVERY_MARK
};

/** Owner: lost_memory.h. Zeroed, but for the first two. */
struct journal_recovery {
    void (*begin)(void *arg); /* the server is to be started anew. Any thread. NULL: this process never waits */
    void *arg;
    /* Set while no server runs: */
    bool waits; /* there is such a journal, and this server runs without it */
    struct journal_marked marks[JOURNAL_MARKED]; /* that it has, the newest first */
    uint32_t count;
    uint64_t age_ns; /* for so long, there are changes in it */
    /* The decision. */
    pthread_mutex_t lock;
    enum journal_recovery_end end;
    struct journal_mark mark;
};

/** While no server runs: the journal waits from now on. Errors: those of journal_get_marks(). */
MUST_CHECK enum mcomp_status journal_recovery_wait(struct journal_recovery *back, const struct config *config, uint32_t node, struct err *err);

/** While no server runs: what was decided, once. *mark: with MARK. */
enum journal_recovery_end journal_recovery_take(struct journal_recovery *back, struct journal_mark *mark);

/** Decide. time_ns: of the mark; 0: all that the journal has. It has begun when this returns. Any thread. Errors: FAILED_PRECONDITION the node does not wait,
 *  has no such mark, or something else was decided. */
MUST_CHECK enum mcomp_status journal_recovery_decide(struct journal_recovery *back, uint64_t time_ns, struct err *err);

/** The node is about to serve other data, so the journal does not count any more, and the next server makes a new one. Errors: those of the disk. */
MUST_CHECK enum mcomp_status journal_recovery_give_up(struct journal_recovery *back, const struct config *config, uint32_t node, struct err *err);

#endif
