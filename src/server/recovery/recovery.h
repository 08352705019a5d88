/* SPDX-License-Identifier: Apache-2.0 */
/** The recovery thread. Each server process has one. After a memory loss it polls the other nodes, follows the policy
 *  in decide.h, and executes the operator's choices. It talks to all nodes as a client, including its own server.
 *
 *  The thread sleeps while the node is serving. In a backup process it only restores local snapshots at the request of
 *  the node's other process. */
#ifndef SERVER_RECOVERY_RECOVERY_H
#define SERVER_RECOVERY_RECOVERY_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "config/config.h"
#include "mcomp_recover.h"
#include "server/recovery/local_snapshots.h"

struct recovery; /* opaque; thread-safe */

struct recovery_options {
    const struct config *config; /* borrowed */
    uint32_t node;
    bool second; /* this is the node's second process */
    /* borrowed; the local listen address, which may differ from the advertised one */
    const struct config_endpoint *listen_at;
    /** Returns true if the snapshot directory ever held a snapshot. If `now` is set, records that it holds one. */
    bool (*had_snapshot)(void *arg, bool now);
    /** Returns the last rollback recorded in the state file. */
    struct rollback (*get_rollback)(void *arg);
    /** Records a rollback reported by another node, if it is later than the known one. */
    void (*merge_rollback)(void *arg, const struct rollback *rollback);
    /** Tells a node that awaits a decision about its journal to replay all of it, or with two copies to hand the node
     *  to its other process.
     *  Errors: FAILED_PRECONDITION if it is not waiting. May be NULL if it never
     *  waits. */
    enum mcomp_status (*replay_journal)(void *arg, struct err *err);
    /** Returns false if an order to replay the whole journal would be refused. May be NULL if the node never waits. */
    bool (*may_replay_journal)(void *arg);
    /** Checks, while the node is serving, whether an empty start hid lost data. Returns the delay until the next check
     *  in ns, or 0 for none. */
    uint64_t (*recheck_empty_start)(void *arg);
    void *arg;
};

struct restore_gate;

/** Callbacks into this process's server, valid while it serves the node. */
struct recovery_server {
    /** Returns true if the node currently refuses data requests. Never blocks. */
    bool (*is_closed)(const struct restore_gate *gate);
    /** Publishes a human-readable recovery status. */
    void (*set_status)(struct restore_gate *gate, const char *text);
    /** See restore_gate_report_loss(). */
    bool (*report_loss)(struct restore_gate *gate, bool *lost);
    struct restore_gate *gate; /* borrowed; opaque to this module */
};

/** Starts the recovery thread. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status recovery_start(struct recovery **recovery, const struct recovery_options *options,
                                            struct err *err);
/** Cancels any work and stops the thread. Takes about a second, or ten if a node is scanning its snapshots. The other
 *  functions remain usable. Accepts NULL. */
void recovery_stop(struct recovery *recovery);
/** Frees the recovery state. Call recovery_stop() first; no other call may be in progress. Accepts NULL. */
void recovery_free(struct recovery *recovery);

/** Attaches the server when this process starts serving the node. Pass NULL to detach it; on return, no callback is
 *  running or will run. */
void recovery_set_server(struct recovery *recovery, const struct recovery_server *server);

/** Reports a late discovery of lost memory; see restore_gate_report_loss(). Also returns false if this process does not
 *  serve the node. */
MUST_CHECK bool recovery_report_loss(struct recovery *recovery, bool *lost);

/** Wakes the thread to check whether the node has been closed. */
void recovery_wake(struct recovery *recovery);

/** Starts executing a recovery choice with the snapshot from recovery_find_snapshot(), and blocks like that function.
 *  Succeeds if the same choice is already running. Errors: FAILED_PRECONDITION if that snapshot is not `snapshot_id`,
 *  or another choice is running. */
MUST_CHECK enum mcomp_status recovery_submit(struct recovery *recovery, enum mcomp_recover_choice choice,
                                             uint64_t snapshot_id, struct err *err);

#define RECOVERY_TEXT_BYTES 256u

struct recovery_status {
    bool working;                       /* a recovery choice is being executed */
    char activity[RECOVERY_TEXT_BYTES]; /* human-readable status of the thread */
    enum reason reason;                 /* the code for `activity` */
    char failure[RECOVERY_TEXT_BYTES];  /* why the last choice failed, or empty */
};
void recovery_get_status(struct recovery *recovery, struct recovery_status *status);

/** The newest snapshot available for recovery, excluding files found to be damaged. */
struct recovery_source {
    struct local_snapshot snapshot;
    bool on_other_process; /* the node's other process has the file; saved.path is empty */
    /* With two copies and a journal: the other process has a copy or may have one; the node can continue with it; the
     * time of its last change. */
    bool has_other_copy, can_use_other_copy;
    uint64_t other_copy_ns;
    enum data_record other_record; /* of the node's other process; WRITTEN if it does not respond, NONE with one copy */
    char missing[160];             /* describes the other process if it does not respond; else empty */
};

/** Finds the newest usable snapshot. The process that serves the node also queries the other process. Blocks on file
 *  I/O, and for several seconds if the other process is slow. */
void recovery_find_snapshot(struct recovery *recovery, struct recovery_source *source);

#endif
