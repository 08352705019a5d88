/* SPDX-License-Identifier: Apache-2.0 */
/** How a grid comes back from lost memory: each server process has a thread that asks the other nodes what they have, acts as decide.h says, and carries out
 *  what people choose.
 *
 *  While the node serves its bytes, the thread sleeps. So it does in a process that does not serve its node, where it only restores the snapshots in its own
 *  machine's folder if the node's other process asks for that. It talks to all nodes as a client does, its own server included. */
#ifndef SERVER_RECOVERY_RECOVERY_H
#define SERVER_RECOVERY_RECOVERY_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "config/config.h"
#include "mcomp_recover.h"
#include "server/recovery/local_snapshots.h"

struct recovery; /* opaque; any thread */

struct recovery_options {
    const struct config *config;             /* borrowed */
    uint32_t node;
    bool second;                             /* this is the node's second process */
    const struct config_endpoint *listen_at; /* borrowed; where this node's server can be reached, whatever others call it */
    /** There is a snapshot in the folder: keep in the note that there was. Returns whether there ever was one; look: there is one now. */
    bool (*had_snapshot)(void *arg, bool now);
    /** What somebody has taken the node back to, by the note. */
    struct note_back (*back)(void *arg);
    /** Another node was taken back, and that may have been later. */
    void (*learn_back)(void *arg, const struct note_back *back);
    /** The node waits for a decision about its journal: it is to come back with all that is in it. Errors: FAILED_PRECONDITION it does not wait. NULL: it never
     *  does. */
    enum mcomp_status (*come_back)(void *arg, struct err *err);
    /** The node may have begun with zeros that stand for lost bytes: look, while it serves. Returns after how many nanoseconds to look again; 0: never. */
    uint64_t (*settle)(void *arg);
    void *arg;
};

struct restore_gate;

/** The server of this process, while it serves the node. */
struct recovery_server {
    /** Whether the node does not serve its bytes now. Never waits. */
    bool (*is_closed)(const struct restore_gate *gate);
    /** What the node does about lost memory, or waits for; for people. */
    void (*say)(struct restore_gate *gate, const char *text);
    /** As restore_gate_lose(). */
    bool (*lose)(struct restore_gate *gate, bool *lost);
    struct restore_gate *gate; /* borrowed; only the server knows what it is */
};

/** Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status recovery_start(struct recovery **recovery, const struct recovery_options *options, struct err *err);
/** Ends what is under way, and the thread: within about a second, or ten while a node looks for its snapshots. The other calls go on working. NULL is
 *  allowed. */
void recovery_stop(struct recovery *recovery);
/** After recovery_stop(). No other call may be running. NULL is allowed. */
void recovery_free(struct recovery *recovery);

/** This process serves the node from now on. NULL: not any more; then none of the functions is running, or called again. */
void recovery_serve(struct recovery *recovery, const struct recovery_server *server);

/** The node turns out to have lost its memory: as restore_gate_lose(). False also if this process does not serve the node. */
MUST_CHECK bool recovery_lose(struct recovery *recovery, bool *lost);

/** The node may have been closed: look. */
void recovery_wake(struct recovery *recovery);

/** Begin to carry out a choice, with the newest snapshot of recovery_find(). OK also if it is being carried out already.
 *  Errors: FAILED_PRECONDITION that snapshot is not saved_file, or another choice is being carried out. Blocks like recovery_find(). */
MUST_CHECK enum mcomp_status recovery_order(struct recovery *recovery, enum mcomp_recover_choice choice, uint64_t saved_file, struct err *err);

#define RECOVERY_TEXT_BYTES 256u

struct recovery_work {
    bool working;                      /* a choice is being carried out */
    char doing[RECOVERY_TEXT_BYTES];   /* what the thread does, or waits for */
    char failure[RECOVERY_TEXT_BYTES]; /* why the last choice was not carried out; empty: it was, or there was none */
};
void recovery_get_work(struct recovery *recovery, struct recovery_work *work);

/** The newest snapshot to come back with, without those that turned out to be damaged. */
struct recovery_found {
    struct saved saved;
    bool elsewhere;    /* it is in the folder of the node's other process: saved.path is empty */
    char missing[160]; /* that process, if it does not answer */
};

/** Of a process that serves the node: in the folders of both. Of another one: in its own. Blocks on file I/O, and for some seconds if the other process is slow
 *  to answer. */
void recovery_find(struct recovery *recovery, struct recovery_found *found);

#endif
