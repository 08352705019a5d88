/* SPDX-License-Identifier: Apache-2.0 */
/** A request on its way between threads: main loop → member or director → main loop. One owner at a time; moves by pointer. */
#ifndef SNAPD_TASK_H
#define SNAPD_TASK_H

#include <ev.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "base/journal_point.h"
#include "net/link/outgoing.h"
#include "net/tls/identity.h"
#include "snapshot.pb-c.h"
#include "storage/snapshot/labels.h"

struct conn;
struct exchange_pull;

enum task_op {
    TASK_FREEZE,
    TASK_CUT,
    TASK_UNFREEZE,
    TASK_PULL,
    TASK_END,
    TASK_MARK,
    TASK_GONE, /* the connection is closed: a round that came over it is over. Has no answer; the member frees it */
    TASK_TAKE_SNAPSHOT,
    TASK_LIST,
    TASK_COPY, /* this and the next four are for the thread that looks after the files */
    TASK_OFFER,
    TASK_PULL_FILE,
    TASK_NEWEST,
    TASK_SYNC_LABELS,
    TASK_RESOLVE_LABEL, /* this and the next are for the labeler */
    TASK_DELETE_LABEL
};

struct task {
    struct task *next;      /* of whichever list holds it */
    struct conn *conn;      /* borrowed; the main loop's alone. It waits for its tasks before it is freed */
    uint64_t client;        /* number of the connection, never reused */
    uint64_t id;            /* of the request */
    enum task_op op;
    uint32_t round;         /* FREEZE, CUT, UNFREEZE, PULL, END */
    uint32_t lease_ms;      /* FREEZE, MARK */
    uint32_t node_count; /* FREEZE, MARK: number of nodes that take part */
    uint32_t step;          /* MARK: Mark.Step */
    uint64_t mark, time_ns, shift_ns; /* MARK */
    bool measured, idle;    /* MARK */
    struct journal_point seen[JOURNAL_POINTS]; /* MARK */
    uint32_t bytes;         /* PULL: of addresses; a multiple of a chunk's, at most EXCHANGE_PULL_BYTES. PULL_FILE: that the answer may have */
    uint64_t offset;        /* PULL */
    uint32_t base_round;    /* PULL */
    bool differential;      /* PULL */
    uint32_t failures;      /* TAKE_SNAPSHOT: rounds that were to serve it and did not come to their end */
    char user[IDENTITY_NAME_BYTES_MAX + 1]; /* who asks; empty: an administrator, or nobody knows */
    /* RESOLVE_LABEL, DELETE_LABEL, TAKE_SNAPSHOT: the label's key, or empty. A labeled TAKE_SNAPSHOT goes to the labeler before and after the director */
    char label[LABEL_KEY_BYTES];
    char file[SNAPSHOT_NAME_BYTES]; /* labeled TAKE_SNAPSHOT: the new file, once there is one; `round` and `reply` are then set */
    bool started;           /* TAKE_SNAPSHOT: the round that runs serves it */
    atomic_bool abandoned;  /* the client is gone: nobody waits for the answer */
    Mcomp__Snapshot__V1__Request *request; /* owned; COPY and later operations. NULL else */
    struct outgoing *reply; /* owned; NULL in the end: memory was short, and the connection is closed */
    struct exchange_pull *own; /* owned; PULL of this process's own director: the answer, its data in reply. next_offset 0: it failed, and reply says why.
                                  NULL: reply is the whole answer */
};

/** Tasks, first in first out. Zeroed: empty. */
struct task_list {
    struct task *first, *last;
};

void task_list_put(struct task_list *list, struct task *task);
/** NULL: empty. */
struct task *task_list_take(struct task_list *list);

/** What belongs to it, too. */
void task_free(struct task *task);

/** Answer the task without a result. */
void task_answer(struct task *task, enum mcomp_status status, const char *text);

/** Tasks for the thread of a loop, from any thread. */
struct inbox {
    struct ev_loop *loop;  /* borrowed */
    ev_async wake;         /* its callback is the owner's */
    pthread_mutex_t lock;  /* guards: list, stop */
    struct task_list list;
    bool stop;             /* the owner is asked to end */
};

void inbox_open(struct inbox *inbox, struct ev_loop *loop, void (*wake_cb)(struct ev_loop *, ev_async *, int), void *data);
/** No other thread uses it any more. What is left in it is dropped. */
void inbox_close(struct inbox *inbox);
/** Any thread. */
void inbox_put(struct inbox *inbox, struct task *task);
/** Any thread. */
void inbox_stop(struct inbox *inbox);
/** Wake the owner without giving it anything. Any thread. */
void inbox_wake(struct inbox *inbox);
/** All that is there; the owner's thread. *stop: whether inbox_stop was called. */
struct task_list inbox_take(struct inbox *inbox, bool *stop);

#endif
