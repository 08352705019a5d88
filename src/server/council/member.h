/* SPDX-License-Identifier: Apache-2.0 */
/** This process's link to the council, the Raft group whose table assigns each node's primary and backup. It polls the
 *  leader for its node's row of that table, and forwards proposals. On a voter, it also holds the table and the leader
 *  state. It has its own thread and event loop, and serves neither memory nor clients. See
 *  docs/internals/replication.md. */
#ifndef SERVER_COUNCIL_MEMBER_H
#define SERVER_COUNCIL_MEMBER_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "core/council/table.h"
#include "net/tls/channel.h"

struct council_member;

/** What a process reports about its data when it proposes START. */
struct council_copy {
    bool exists;                   /* Its memory exists and is not lost. */
    bool replayed;                 /* The memory was just rebuilt from the journal. */
    uint64_t lsn;                  /* Log sequence number at the end of its journal, or 0. */
    uint64_t history, predecessor; /* As in struct journal_stamp. */
};

struct council_member_options {
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side;
    struct council_copy copy;
    bool predates_incarnations; /* See struct persistent_state. */
    /** Borrowed counter that grows as the process replays its journal. If it is not NULL, the member only votes until
     *  council_member_restart(), and the leader treats the process as unresponsive. An early START, without a copy,
     *  could give the node to a dead partner. */
    const _Atomic uint64_t *loading;
    /** Called on the member's thread when the row or the status changes. It should only wake another thread, and must
     *  not read the row. */
    void (*changed)(void *arg);
    void *arg;
};

/** Starts the member's thread, which first proposes START. Errors: those of incarnation_file_open(),
 *  pthread_create(3) and, on a voter, consensus_open(). */
MUST_CHECK enum mcomp_status council_member_open(struct council_member **member,
                                                 const struct council_member_options *options, struct err *err);

/** Proposes START again, as if this were a new process. The process gives up its previous role, and
 *  council_member_row() returns false until the START is applied. Thread-safe. */
void council_member_restart(struct council_member *member, struct council_copy copy);

/** Gets this node's newest row of the council's table, once the council has applied this process's START proposal.
 *  Otherwise returns false and writes the reason to `text`. Thread-safe. */
bool council_member_row(struct council_member *member, struct council_row *row, char text[ERR_TEXT_BYTES]);

/** Returns true if another process has started in this one's place, so that this one must not serve. Thread-safe. */
bool council_member_is_evicted(struct council_member *member);

/** Fails with FAILED_PRECONDITION once the process is known to be superseded (core/council/incarnation.h). It must then
 *  exit. Thread-safe. */
MUST_CHECK enum mcomp_status council_member_check_incarnation(struct council_member *member, struct err *err);

/** Proposes a change of this node's roles to the council: BACKUP, SWITCH, or OUT for the partner. It is resent until
 *  the node's table row changes. NOTHING withdraws a proposal unless the leader has already acted on it. `entry` is the
 *  log entry of the row that it is based on. Thread-safe. */
void council_member_propose(struct council_member *member, enum council_kind proposal, uint64_t entry);

/** Tells the voters where the journal of a primary without a backup ends, so that they notice if it returns with less.
 *  Pass zeros in any other role. Thread-safe. */
void council_member_report_journal(struct council_member *member, uint64_t history, uint64_t lsn);

/** Tells the leader that this process is shutting down, so that it neither gets the node nor is left alone with it.
 *  Thread-safe. */
void council_member_announce_stop(struct council_member *member);

/** Returns true if the leader has reported that the partner is in sync, and has announced its shutdown too.
 *  Thread-safe. */
bool council_member_partner_is_stopping(struct council_member *member);

/** Takes ownership of a connection whose first frame is an `ask` or `join` Request (proto/copies.proto). `bytes` is all
 *  input received so far, including that frame. Thread-safe. */
void council_member_accept(struct council_member *member, struct channel *channel, const uint8_t *bytes, size_t count);

/** Returns the number of connections reserved for the council on top of max_connections, so that clients cannot lock
 *  out other servers. */
static inline uint32_t council_member_connections_max(const struct config *config)
{
    return config->copies > 1 ? 2 * config_listed_nodes(config) + 8 : 0;
}

void council_member_close(struct council_member *member);

#endif
