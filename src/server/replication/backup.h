/* SPDX-License-Identifier: Apache-2.0 */
/** What a process of a node with copies = 2 does while it does not serve the node: it answers clients that another one does, and applies the records of the
 *  node's primary to its own memory, once it has opened that. docs/replication.md */
#ifndef SERVER_REPLICATION_BACKUP_H
#define SERVER_REPLICATION_BACKUP_H

#include <ev.h>
#include <pthread.h>
#include <sys/queue.h>

#include "base/spin.h"
#include "config/config.h"
#include "core/council/table.h"
#include "mcomp.pb-c.h"
#include "net/daemon/listener.h"
#include "net/link/stream.h"

#define BACKUP_QUESTIONS_MAX 8u

/** About lost memory. To read the folder of snapshots may take long, and the main loop must not wait for it, since it applies the records of the node's
 *  primary. So each question has its own thread. */
struct backup_question {
    struct backup *backup; /* borrowed; NULL: there is no question */
    uint64_t caller, id;
    Mcomp__V1__Recover wanted;
    struct outgoing *out;  /* owned: the answer; NULL: out of memory */
    _Atomic bool is_answered;
    pthread_t thread;
};

/** Owner: failover_run(); all on the main loop. The first members are set before anything else, the rest is zero. */
struct backup {
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side;
    struct ev_loop *loop;        /* borrowed */
    struct council_member *council;           /* borrowed */
    struct lost_memory *lost;    /* borrowed */
    uint64_t started_ns;         /* monotonic; of the process */

    struct segment *segment;     /* owned; NULL: it follows nobody */
    struct council_row row;      /* while it follows */
    char waits[ERR_TEXT_BYTES];  /* why nobody can be followed; empty: somebody is */
    LIST_HEAD(, backup_caller) callers; /* owned */
    uint32_t count;              /* of them */
    struct backup_caller *partner; /* has said that it is the node's primary; NULL: none */
    uint64_t accepted;
    ev_timer sweep;              /* frees callers that are gone */
    uint32_t forsaken;           /* sweeps since the primary was there, or this one began to follow it */
    ev_idle look;                /* runs while the next message of the primary is expected soon */
    struct spin spin;
    struct backup_question question[BACKUP_QUESTIONS_MAX];
    ev_async answered;
};

void backup_open(struct backup *backup);
void backup_close(struct backup *backup);

/** It neither serves nor follows: tell clients why. */
void backup_wait(struct backup *backup, const char *why);

/** Follow the primary that the row names. is_equal: this memory has the same bytes as the primary had when its reign began. Errors: those of segment_open(). */
MUST_CHECK enum mcomp_status backup_begin(struct backup *backup, const struct council_row *row, bool is_equal, struct err *err);

/** The process is about to serve, or to end: nothing more is confirmed, all connections are closed, and the memory is free for its next user. */
void backup_end(struct backup *backup);

/** Whether it has all bytes, and not in part older ones. */
bool backup_is_whole(const struct backup *backup);

/** For struct listener_calls. */
const struct listener_refusal *backup_serve(struct backup *backup, struct channel *channel);

#endif
