/* SPDX-License-Identifier: Apache-2.0 */
/** The parts of member.c, each in the file of its name: they ask the council, answer for it, and vote in it. docs/replication.md
 *
 *  All is on the member's loop, but for what council_voter_open() says. */
#ifndef SERVER_COUNCIL_INTERNAL_H
#define SERVER_COUNCIL_INTERNAL_H

#include <ev.h>
#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "core/council/leader.h"
#include "net/link/dialler.h"
#include "net/tls/channel.h"
#include "server/council/raft/consensus.h"

/* ---- council_poll: asks the leader for the row of a node again and again, and finds out who leads ----
 *
 *  Each question is answered when there is a newer row, or after 100 ms; then comes the next. When the leader is silent, or gone, all voters are asked: the one
 *  that leads answers with a row, and the others name it. */

struct council_poll {
    /* set by the owner */
    const struct config *config; /* borrowed */
    uint32_t node;
    enum council_side side;
    struct ev_loop *loop;        /* borrowed */
    /** What to ask; `word` is the asker's. */
    void (*fill)(void *arg, struct council_ask *ask);
    /** The leader's answer. */
    void (*row)(void *arg, const struct council_row *row);
    void *arg;
    /* its own */
    struct dialler dialler;
    uint32_t voters;
    struct {
        uint64_t id; /* of the question that it has not answered; 0: none */
        uint64_t asked_ns;
    } voter[CONSENSUS_VOTERS_MAX];
    uint32_t leader;   /* has answered with a row; UINT32_MAX: nobody */
    uint64_t last_id, word;
    bool rests;
    ev_timer tick;
    char waits[ERR_TEXT_BYTES]; /* why there is no answer */
};

/** Errors: those of dialler_open(). */
MUST_CHECK enum mcomp_status council_poll_open(struct council_poll *poll, struct err *err);

/** Safe on a zeroed one. */
void council_poll_close(struct council_poll *poll);

/** There is something new to say: do not wait for the answer. */
void council_poll_hurry(struct council_poll *poll);

/** This process leads itself, and needs no answers. */
void council_poll_rest(struct council_poll *poll, bool rests);

/** A voter leads, as this process knows from elsewhere. */
void council_poll_name(struct council_poll *poll, uint32_t leader);

/* ---- council_service: answers what other processes ask ---- */

struct council_service {
    const struct config *config;  /* borrowed */
    struct ev_loop *loop;         /* borrowed */
    struct council_voter *voter;  /* borrowed; NULL: this process is none */
    uint32_t leader;              /* node; UINT32_MAX: none is known. For voters: as consensus says */
    struct council_caller *callers; /* owned; at most one for each process */
};

/** Take a connection over, and what has been received of it: first, a Request with `ask`. */
void council_service_take(struct council_service *desk, struct channel *channel, const uint8_t *bytes, size_t count);

/** Something has changed: answer those for whom it is time, or all that wait. */
void council_service_review(struct council_service *desk, bool all);

void council_service_close(struct council_service *desk);

/* ---- council_voter: the table that the list of entries makes, and, while this process leads, the judgement of which processes are silent ---- */

#define VOTER_TURN_NS UINT64_C(100000000)

struct council_voter;

/** node: a voter. changed: the table or the leader is another one; called on any thread. Errors: those of consensus_open(); where this node is the council
 *  alone, those of its file. */
MUST_CHECK enum mcomp_status council_voter_open(struct council_voter **voter, const struct config *config, uint32_t node, void (*changed)(void *arg), void *arg,
                                                struct err *err);

/** Names a process, a reign or a term: not 0, and unlike all others. Any thread. */
uint64_t council_voter_random(void);

/** NULL is allowed. */
void council_voter_close(struct council_voter *voter);

/** Take note of who leads: after `changed`, and before all others. Returns the node; UINT32_MAX: nobody is known to. */
uint32_t council_voter_look(struct council_voter *voter);

struct council_row council_voter_row(struct council_voter *voter, uint32_t node);

/** Why nobody leads. */
void council_voter_explain(struct council_voter *voter, char text[ERR_TEXT_BYTES]);

/** A connection of another voter; see consensus_take(). */
void council_voter_take(struct council_voter *voter, struct channel *channel, const uint8_t *join, size_t count);

/** The judgement of this process, if it leads; else NULL, also if `voter` is. */
struct council_leader *council_voter_leader(const struct council_voter *voter);

/** council_leader_hear(), while this process leads. */
bool council_voter_hear(struct council_voter *voter, const struct council_ask *ask);

/** Request all entries for which it is time, while this process leads. */
void council_voter_decide(struct council_voter *voter);

#endif
