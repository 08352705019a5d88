/* SPDX-License-Identifier: Apache-2.0 */
/** One voter: the library's algorithm, the store that it relies on, and what becomes of both. Does no networking, and knows the time only when it is called.
 *
 *  A disk that fails is like a crash: the voter stops, says nothing to anybody, and begins again from what the disk has, as soon as that can be written. */
#ifndef SERVER_COUNCIL_RAFT_ENGINE_H
#define SERVER_COUNCIL_RAFT_ENGINE_H

#include <raft.h>

#include "server/council/raft/consensus.h"
#include "server/council/raft/message.h"
#include "server/council/raft/store.h"

#define ENGINE_NODES_MAX CONSENSUS_VOTERS_MAX

/** Owner: one thread. */
struct engine {
    const struct consensus_options *options; /* borrowed */
    /** Send a frame to the home process of a node, or drop it. */
    void (*send)(void *arg, uint32_t node, struct outgoing *out);
    void *arg;
    struct store store;
    struct raft raft; /* while it runs */
    bool runs;
    uint64_t applied; /* last entry that `entry` or `load` has told */
    struct err err;   /* why it does not run */
    /** Set by another thread, which waits no longer for a disk that does not answer: if it ever does, the engine's thread ends there and then, for all that it
     *  would use may be gone. */
    _Atomic bool abandoned;
};

/** Read what the folder has. Errors: those of store_open(). */
MUST_CHECK enum mcomp_status engine_open(struct engine *engine, struct err *err);
/** Begin with it. */
void engine_start(struct engine *engine);
/** Safe on one that does not run. */
void engine_stop(struct engine *engine);

/** Has it never been part of a council? */
bool engine_is_new(const struct engine *engine);
/** Begin a council of the voters with these ids, one for each node; ours is not looked at. Its first leader needs a majority of them. */
void engine_found(struct engine *engine, const uint64_t *ids, uint32_t voters);

/** A message from another voter, which the engine takes over. */
void engine_hear(struct engine *engine, uint32_t node, uint64_t id, struct message_in *in);
/** Time has passed. */
void engine_tick(struct engine *engine);
/** Milliseconds until the next engine_tick(). */
uint64_t engine_rest_ms(const struct engine *engine);

/** Does it lead, and has it been told all entries of its predecessors? */
bool engine_leads(const struct engine *engine);
/** The node that leads. UINT32_MAX: nobody is known to. */
uint32_t engine_leader(const struct engine *engine);
/** Does it lead, ready or not? */
bool engine_rules(const struct engine *engine);
/** Have the voter of a node lead from now on, if it has all entries. False: it has not, or we do not lead. */
bool engine_hand_over(struct engine *engine, uint32_t node);
/** Request an entry; the leader only. */
void engine_request(struct engine *engine, const void *bytes, size_t count);

/** The voter of a node, 0 if there is none; and how many there are. */
uint64_t engine_voter(const struct engine *engine, uint32_t node);
uint32_t engine_voters(const struct engine *engine);
/** Request that the voter of a node is replaced by this one; id 0: by none. False: not now. The leader only; one at a time. */
bool engine_replace(struct engine *engine, uint32_t node, uint64_t id);

#endif
