/* SPDX-License-Identifier: Apache-2.0 */
/** The components of a council member: poll.c queries the council, service.c answers queries, and voter.c votes. See
 *  docs/internals/replication.md.
 *
 *  Everything runs on the member's event loop, except the `changed` callback of council_voter_open(). */
#ifndef SERVER_COUNCIL_INTERNAL_H
#define SERVER_COUNCIL_INTERNAL_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "core/council/leader.h"
#include "net/link/dialler.h"
#include "net/tls/channel.h"
#include "server/council/probe.h"
#include "server/council/raft/consensus.h"

/* ---- council_poll: long-polls the council's leader for this node's row of the role table, and discovers the leader
 * ----
 *
 * The leader replies when there is a newer row or after 100 ms, and the next poll follows at once. If the leader is
 * unresponsive or unknown, all voters are polled: the leader replies with a row, and the others with the leader's node
 * number. */

struct council_poll {
    /* Set by the owner. */
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side;
    struct ev_loop *loop; /* borrowed */
    /** Fills in the next poll request, except for its token. */
    void (*fill)(void *arg, struct council_poll_request *request);
    /** Called with this node's row of the council's table, as sent by the leader. */
    void (*row)(void *arg, const struct council_row *row, enum council_obstacle obstacle);
    void *arg;
    /* Private. */
    struct dialler dialler;
    uint32_t voters;
    struct {
        uint64_t id; /* ID of the poll that this voter has not answered yet, or 0. */
        uint64_t sent_ns;
    } voter[CONSENSUS_VOTERS_MAX];
    uint32_t leader; /* The voter that last replied with a row, or UINT32_MAX. */
    uint64_t last_id, token;
    bool paused;
    bool was_rolled_back; /* A voter has reported that this process started with an old journal. */
    bool is_superseded;   /* A voter has reported that this process's machine was replaced. */
    ev_timer tick;
    char wait_reason[ERR_TEXT_BYTES]; /* Human-readable reason why the leader has not sent a row. */
};

/** Errors: those of dialler_open(). */
MUST_CHECK enum mcomp_status council_poll_open(struct council_poll *poll, struct err *err);

/** Closes the poller. Safe on a zeroed struct. */
void council_poll_close(struct council_poll *poll);

/** Polls the leader now, without waiting for the pending reply. Call it when there is something new to report. */
void council_poll_now(struct council_poll *poll);

/** Polls each voter that has no poll pending, even while polling is paused. */
void council_poll_all(struct council_poll *poll);

/** Pauses or resumes polling. A process that is the leader itself does not need to poll. */
void council_poll_set_paused(struct council_poll *poll, bool paused);

/** Suggests a voter that is believed to be the leader, so that it is polled next. */
void council_poll_suggest_leader(struct council_poll *poll, uint32_t leader);

/* ---- council_service: answers polls from other processes ---- */

/** What a process has last reported about a journal that it wrote alone. */
struct reported_journal {
    uint64_t start_id, history, lsn;
    bool was_rolled_back; /* The run `start_id` has replayed less than the previous run had reported. */
};

struct council_service {
    const struct config *config;    /* borrowed */
    struct ev_loop *loop;           /* borrowed */
    struct council_voter *voter;    /* borrowed; NULL if this process is not a voter */
    uint32_t leader;                /* The leader's node, or UINT32_MAX if unknown. Voters get it from Raft. */
    struct council_poller *pollers; /* owned; at most one for each process */
    struct port_probe *probe;       /* borrowed */
    struct reported_journal journal[GRID_NODES_MAX][2];
};

/** Takes ownership of a connection. `bytes` is the input received so far, which starts with an `request` Request. */
void council_service_accept(struct council_service *service, struct channel *channel, const uint8_t *bytes,
                            size_t count);

/** Replies to the pending polls that have an update, or to all of them if `all` is set. Frees closed connections. */
void council_service_send_replies(struct council_service *service, bool all);

void council_service_close(struct council_service *service);

/* ---- council_voter: holds the replicated table and, on the leader, detects unresponsive processes ---- */

#define VOTER_TICK_NS UINT64_C(100000000)

struct council_voter;

/** Starts the voter of `node`. `changed` is called, on any thread, when the table or the leader changes. Errors: those
 *  of consensus_open() or, in a single-voter council, those of reading the table file. */
MUST_CHECK enum mcomp_status council_voter_open(struct council_voter **voter, const struct config *config,
                                                uint32_t node, void (*changed)(void *arg), void *arg, struct err *err);

/** Stops and frees the voter. Accepts NULL. */
void council_voter_close(struct council_voter *voter);

/** Checks that the Raft thread runs. While that hangs, as on its disk, it cannot learn of a new leader, so the voter
 *  does not act as one. Call it every VOTER_TICK_NS. Accepts NULL. */
void council_voter_tick(struct council_voter *voter);

/** Picks up a change of leader. Call it after `changed`, before any other voter function. Returns the leader's node, or
 *  UINT32_MAX if unknown. */
uint32_t council_voter_update_leader(struct council_voter *voter);

struct council_row council_voter_row(struct council_voter *voter, uint32_t node);

/** Writes the reason why there is no leader to `text`, and returns its code. */
enum reason council_voter_explain_no_leader(struct council_voter *voter, char text[ERR_TEXT_BYTES]);

/** Returns consensus_can_recover(). If that is true and `start` is set, also starts the recovery. Accepts NULL. */
bool council_voter_recover(struct council_voter *voter, bool start);

/** Returns consensus_was_rolled_back(). Accepts NULL. */
bool council_voter_was_rolled_back(const struct council_voter *voter);

/** Takes ownership of a connection from another voter. See consensus_accept(). */
void council_voter_accept(struct council_voter *voter, struct channel *channel, const uint8_t *join, size_t count);

/** Returns the leader state if this process is the leader. Returns NULL otherwise, or if `voter` is NULL. */
struct council_leader *council_voter_leader(const struct council_voter *voter);

/** Passes a poll to council_leader_record_poll(). This process must be the leader. */
bool council_voter_record_poll(struct council_voter *voter, const struct council_poll_request *request);

/** Proposes all entries that are due. This process must be the leader. */
void council_voter_propose_due(struct council_voter *voter);

#endif
