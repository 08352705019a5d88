/* SPDX-License-Identifier: Apache-2.0 */
/** One Raft voter: drives libraft's state machine and persists its updates in the store. It does no networking and has
 *  no timers of its own.
 *
 *  A disk error is treated like a crash: the voter stops, sends nothing, and restarts from the store once the disk is
 *  writable. */
#ifndef SERVER_COUNCIL_RAFT_ENGINE_H
#define SERVER_COUNCIL_RAFT_ENGINE_H

#include <raft.h>

#include "server/council/raft/consensus.h"
#include "server/council/raft/message.h"
#include "server/council/raft/store.h"

#define ENGINE_NODES_MAX CONSENSUS_VOTERS_MAX

/** A slow write to a voter's log, during which that voter sent nothing. */
struct slow_sync {
    uint32_t ms;
    uint64_t expires_ns; /* monotonic */
};

/** State of a Raft voter. Not thread-safe. */
struct engine {
    const struct consensus_options *options; /* borrowed */
    /** Sends a frame to a node's home process at once. May drop it. Accepts NULL. */
    void (*send)(void *arg, uint32_t node, struct outgoing *out);
    void *arg;
    struct store store;
    struct raft raft; /* Valid while the engine is running. */
    bool running;
    uint64_t applied;                 /* Index of the last entry passed to the `entry` or `load` callback. */
    struct store_bytes initial_state; /* The state machine before any entry. Set and freed by the engine's owner. */
    struct err err;                   /* Why the engine stopped. */
    struct slow_sync slow_sync[ENGINE_NODES_MAX]; /* Indexed by node, including our own. */
    uint64_t
        synced_ns; /* Total time spent in syncs. Raft's clock omits it, since no message could be read meanwhile. */
    uint64_t progress_ns; /* When an entry was last applied, or none was pending; monotonic. */
    /** Set by a thread that has given up waiting for a hung disk. If the disk call ever returns, the engine's thread
     *  halts immediately, since the data that it uses may have been freed. */
    _Atomic bool abandoned;
};

/** Opens and reads the store. Errors: those of store_open(). */
MUST_CHECK enum mcomp_status engine_open(struct engine *engine, struct err *err);
/** Starts Raft from the contents of the store. */
void engine_start(struct engine *engine);
/** Stops Raft and closes the store. Safe if the engine is not running. */
void engine_stop(struct engine *engine);
/** Never returns if the engine is abandoned. Call it on the engine's thread after each access to the disk. */
void engine_halt_if_abandoned(const struct engine *engine);

/** Returns true if the voter's log is empty, so it has never been part of a council. */
bool engine_is_new(const struct engine *engine);
/** Bootstraps a council from the voter IDs in `ids`, indexed by node. Our own element is ignored. The first leader
 *  needs a majority of these voters. */
void engine_bootstrap(struct engine *engine, const uint64_t *ids, uint32_t voters);

/** Forces the voters in `ids` on a council that can never have a majority again, and keeps this voter's log. */
void engine_force_voters(struct engine *engine, const uint64_t *ids, uint32_t voters);
/** Sets the log aside, and restarts as a new voter with an empty state machine. */
void engine_discard_log(struct engine *engine);

/** Describes the log of a running engine, for a heartbeat. */
struct log_progress engine_progress(const struct engine *engine);
/** Returns true if `leader` is the progress of the current leader, and contradicts the entries applied here. Raft rules
 *  that out, unless a voter has forgotten what it had stored. */
bool engine_has_diverged(const struct engine *engine, const struct log_progress *leader);

/** Records how long the voter of `node` took for its last write. Raft's timeouts grow with it for a while. */
void engine_record_sync(struct engine *engine, uint32_t node, uint64_t ms);
/** Returns the recorded time in milliseconds, or 0 if it was short or has expired. */
uint32_t engine_sync_ms(const struct engine *engine, uint32_t node);

/** Processes a message from another voter, and frees it. */
void engine_receive(struct engine *engine, uint32_t node, uint64_t id, struct message_in *in);
/** Processes Raft's timeouts. */
void engine_tick(struct engine *engine);
/** Returns the milliseconds until engine_tick() is due. */
uint64_t engine_timeout_ms(const struct engine *engine);

/** Returns true if this voter is the leader and has applied all entries of earlier leaders. */
bool engine_is_ready_leader(const struct engine *engine);
/** Returns the leader's node, or UINT32_MAX if unknown. */
uint32_t engine_leader(const struct engine *engine);
/** Returns true if this voter is the Raft leader, even if it has not applied all earlier entries yet. */
bool engine_is_leader(const struct engine *engine);
/** Transfers leadership to a node's voter. Returns false if that voter lacks entries, or if we are not the leader. */
bool engine_transfer_leadership(struct engine *engine, uint32_t node);
/** Proposes an entry. Does nothing unless this voter is the leader, or while earlier entries are overdue. */
void engine_propose(struct engine *engine, const void *bytes, size_t count);

/** Return the ID of a node's voter (0 if it has none), and the number of voters. */
uint64_t engine_voter_id(const struct engine *engine, uint32_t node);
uint32_t engine_voter_count(const struct engine *engine);
/** Proposes replacing a node's voter with `id`, or removing it if `id` is 0. Returns false if we are not the leader or
 *  another change is in progress. */
bool engine_replace_voter(struct engine *engine, uint32_t node, uint64_t id);

#endif
