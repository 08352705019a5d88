/* SPDX-License-Identifier: Apache-2.0 */
/** Requests that wait for a change. When it comes, they go to the workers, and execute() decides again.
 *
 *  Nothing is known here of operations: one that has to wait returns EXECUTED_WAIT, with what it waits for in reply->wait. No thread waits with a request, and
 *  no request waits for another that waits for something else. While none waits, this costs one look at a counter in each batch and each decision.
 *
 *  Each user may fill a part of the memory for waiting requests: as much as is still free. So a single one gets half, and there is always room for the next. */
#ifndef SERVER_REQUEST_WAITING_H
#define SERVER_REQUEST_WAITING_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "base/timers.h"
#include "server/request/workers.h"

struct conn;
struct kept;
struct layout_lock;
struct segment;


#define NODE_STOPPING_TEXT "the node is stopping"

enum wait_kind {
    WAIT_THAW, /* a snapshot has frozen the segment. That is short, so the request still counts as in flight. The others do not */
    WAIT_LINE, /* a prepared transaction has locked a line */
    WAIT_PAGE, /* a page has to change, because the request wants to find something else there */
    WAIT_LOCK, /* a lock is taken. The lock service has the order, and answers the request */
    WAIT_JOB,  /* a queue has no job that can be taken. Those that wait for the same queue stand in a row */
    WAIT_KINDS
};

struct wait_for {
    enum wait_kind kind;
    bool writes;        /* LINE: shared locks are in the way, too */
    uint8_t bytes;      /* PAGE: not 0: the request need not be executed before so many bytes at `place`, all in one page, … */
    uint8_t wanted[8];  /* … are these */
    uint64_t place;     /* LINE: its number; PAGE: offset of a byte in the segment; JOB: the same, of one that changes when there is a job earlier */
    uint64_t seen;      /* PAGE, JOB: segment_page_writes(), called before the bytes were read */
    uint64_t until_ns;  /* PAGE, JOB: monotonic; then it is executed for the last time, and waits no more. 0: at its deadline, when it is refused */
    uint64_t region_epoch; /* PAGE: not 0: the request is also to be executed, and refused, when the node has another one */
    uint64_t due_ns;    /* JOB: monotonic; when the next job that is known can be taken. 0: none is known */
};

struct row;

static inline bool waiting_is_watching(enum wait_kind kind)
{
    return kind == WAIT_PAGE || kind == WAIT_JOB;
}

/** What a tenant has waiting. Zeroed: nothing. */
struct share {
    struct kept *oldest, *newest;
    uint64_t bytes;
};

/** The part of a kept request that is waiting's while it waits. */
struct waiter {
    struct wait_for wait;
    struct share *share;
    struct kept *older, *newer;            /* of the share */
    struct kept *next_there, **link_there; /* LINE: in the same bucket */
    struct kept *before, *behind;          /* JOB: in the row */
    struct row *row;                       /* JOB: where it waits, or whose turn it has */
    uint32_t index;                        /* among all that wait */
    struct timer timer;
};

/** A task that a worker gets at a certain time. */
struct alarm {
    struct task task;
    struct timer timer;
    _Atomic bool rang; /* the task clears it when it runs */
};

struct waiting {
    _Atomic uint32_t count[WAIT_KINDS];
    _Atomic uint32_t watching; /* those for pages and jobs */
    _Atomic uint32_t rows;     /* of those for jobs */
    struct waiting_rest *rest; /* owned */
};

/** Starts a thread, which looks after deadlines and pages. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status waiting_start(struct waiting *waiting, struct segment *segment, struct workers *workers, uint64_t bytes_max, struct err *err);

/** The server stops: all that wait, or would, are refused. */
void waiting_refuse_all(struct waiting *waiting);
/** When nothing waits any more, and nothing can. Safe on a zeroed one. */
void waiting_stop(struct waiting *waiting);

/** Takes the request over, whose waiter.wait and waiter.share are set. Looks at the place again after it has entered it, so that no change is missed. */
void waiting_put(struct waiting *waiting, struct kept *kept);

/** The same for WAIT_LOCK, which only counts: the caller answers the request, after waiting_release(). False: its user's share is full. */
bool waiting_hold(struct waiting *waiting, struct kept *kept);
void waiting_release(struct waiting *waiting, struct kept *kept);

/* Requests that wait for jobs are served in the order of arrival, and one job wakes one of them. The first in a row is called when its queue has changed,
 * or the next job is due. Until it has its answer, or waits again, it has the turn, and no other in the row is called. */

/** Does a row wait for this queue? Then a new request joins it, with due_ns 1. */
bool waiting_has_row(struct waiting *waiting, uint64_t place);

/** A request that had the turn has its answer. Its waiter.wait says what is known of the queue: the next is called when that is out of date. */
void waiting_end_turn(struct waiting *waiting, struct kept *kept);

/** Set the alarm, or set it anew; UINT64_MAX: stop it. Has no effect between its ringing and the task. One thread at a time; there is one alarm. */
void waiting_set_alarm(struct waiting *waiting, struct alarm *alarm, uint64_t at_ns);

/** The connection closes: refuse what it has waiting for pages and jobs. What waits for a line or a thaw was sent to be executed as soon as possible, and
 *  will be. */
void waiting_end(struct waiting *waiting, const struct conn *conn, struct share *share);

/** Like waiting_end(), but refuses only the requests that were checked before the client last lost rights. The client repeats them.
 *  `revocations` is the connection's current count. */
void waiting_revoke(struct waiting *waiting, const struct conn *conn, struct share *share, uint32_t revocations);

/* Any thread. */

/** The segment takes writes again. */
void waiting_thawed(struct waiting *waiting);
/** These lines are unlocked. waiting: struct waiting; for segment_set_unlocked(). */
void waiting_unlocked(void *waiting, const struct layout_lock *locks, uint32_t count);
/** All lines are. */
void waiting_unlocked_all(struct waiting *waiting);
/** Look at the pages soon. The thread does so at most 10,000 times a second, and every 100 ms without being called, since not all that writes calls this. */
void waiting_look(struct waiting *waiting);

/** Bytes may have changed. To be called once for each batch, and for each request of a worker. */
static inline void waiting_changed(struct waiting *waiting)
{
    if (__builtin_expect(atomic_load_explicit(&waiting->watching, memory_order_relaxed) > 0, 0))
        waiting_look(waiting);
}

#endif
