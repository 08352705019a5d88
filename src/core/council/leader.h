/* SPDX-License-Identifier: Apache-2.0 */
/** Decision logic of the council's leader: detects unresponsive processes, decides which proposals to grant, and picks
 *  the next entry to append. It does no I/O. The caller supplies the time, which affects only when something is tried,
 *  never whether it is safe (docs/internals/council.md).
 *
 *  Each reply to a process carries a token (the protocol's `word`), which the process echoes in its next poll. Tokens
 *  let the leader order polls however late they arrive, and tell which processes have polled since a given event. */
#ifndef CORE_COUNCIL_LEADER_H
#define CORE_COUNCIL_LEADER_H

#include "core/council/table.h"

/* Special values of council_poll_request.generation. 0 means unknown. */
#define COUNCIL_GENERATION_NONE UINT64_C(1) /* The process has no complete copy. */
#define COUNCIL_GENERATION_ONLY UINT64_MAX  /* No other process can have newer data. */

/** The poll that each process sends to the leader periodically. */
struct council_poll_request {
    uint32_t node;
    enum council_side side;
    uint64_t seen_entry; /* Number of the last log entry for its node that the process has read. */
    /* The change that the process requests: NOTHING, START, BACKUP, SWITCH, or OUT to remove the node's other process.
     * It requests START until it reads a table row with its own `start_id`. */
    enum council_kind proposal;
    uint64_t start_id; /* Random nonzero ID of this run of the process. */
    bool has_copy;     /* For START: the process's memory exists and is not lost. */
    /* Current generation of its memory. Of two copies, the one with the higher generation is newer. */
    uint64_t generation;
    uint64_t lsn;         /* For START: log sequence number at the end of its journal, or 0 if it has none. */
    uint64_t history;     /* For START: random ID of the sequence of changes to which `lsn` belongs, or 0. */
    uint64_t predecessor; /* For START: the history that this one has replaced, or 0 if that is unknown. */
    bool replayed;        /* For START: its memory was rebuilt from its journal. */
    bool stopping;        /* The process is shutting down, so it must not get the node or be left alone with it. */
    /* Nonzero while the process is still loading its journal, and growing as the replay advances. Such a poll is not a
     * heartbeat, and has no proposal. */
    uint64_t loading;
    bool partner_unreachable;          /* Neither this backup nor the leader can connect to the primary's port. */
    uint64_t alone_history, alone_lsn; /* End of the journal of a primary without a backup, or 0. */
    uint64_t token;                    /* Token from the last reply that the process got from any voter, or 0. */
};

/** A reason why the leader leaves a node's row unchanged. The values are those of AskResult.obstacle. */
enum council_obstacle {
    COUNCIL_NO_OBSTACLE = 0,
    /* Either process could get the node, but their histories cannot be ordered. An operator must reset one. */
    COUNCIL_UNRELATED_COPIES = 1,
    COUNCIL_BOTH_STOPPING = 2,  /* Both processes are shutting down, and stay in sync. */
    COUNCIL_PARTNER_MISSING = 3 /* See council_leader_is_missing(). */
};

struct council_leader;

/** Creates the state of a newly elected leader. Returns NULL if out of memory.
 *
 *  `tick_ns` is the interval between calls to council_leader_tick(). Timeouts are counted in these ticks, so a leader
 *  that was stalled does not declare processes dead. `random` must differ on each call, so that an earlier leader's
 *  tokens are not mistaken for this one's. */
struct council_leader *council_leader_create(uint32_t nodes, uint64_t tick_ns, uint64_t timeout_ns, uint64_t random);
void council_leader_free(struct council_leader *leader);

/** Raises the number of nodes that the leader decides for. The timeouts of the new ones start now. */
void council_leader_add_nodes(struct council_leader *leader, uint32_t count);

/** Tells the leader that its table may lack the latest entries, because the council has lost a majority of its logs.
 *  Before it decides anything else for a node, it then hears both processes, and gives the node to the newer copy. */
void council_leader_distrust_table(struct council_leader *leader);

/** Returns true if a distrusted row cannot be verified because this process is unresponsive. */
bool council_leader_is_missing(const struct council_leader *leader, uint32_t node, enum council_side side);

/** Returns a new, unique token for the next reply. */
uint64_t council_leader_next_token(struct council_leader *leader);

/** Records a poll. Returns false and ignores the poll if its token is stale or from another leader: reply at once, and
 *  the process will poll again. The poll of a superseded process (incarnation.h) is ignored too, but returns true. */
bool council_leader_record_poll(struct council_leader *leader, const struct council_table *table,
                                const struct council_poll_request *poll);

/** Returns true if a decision is waiting for this process's next poll. Any reply that is being held back for it should
 *  be sent now. */
bool council_leader_is_waiting_for(const struct council_leader *leader, uint32_t node, enum council_side side);

/** Returns the reason why the node's processes should not expect a new row, if there is one. */
enum council_obstacle council_leader_get_obstacle(const struct council_leader *leader, uint32_t node,
                                                  const struct council_row *row);

/** Advances the timeouts by one tick. */
void council_leader_tick(struct council_leader *leader);

/** Gets the next entry to append. Returns false if there is none. `random` becomes the entry's primary epoch. Call this
 *  after each council_leader_record_poll(), council_leader_tick() and council_table_apply().
 *
 *  At most one entry per node is in flight. The next one follows once the table has applied or rejected it, after a
 *  timeout, or after council_leader_cancel_entry(). */
bool council_leader_next_entry(struct council_leader *leader, const struct council_table *table, uint64_t random,
                               struct council_entry *entry);

/** Reports that appending the node's entry failed, so that it may be retried. */
void council_leader_cancel_entry(struct council_leader *leader, uint32_t node);

#endif
