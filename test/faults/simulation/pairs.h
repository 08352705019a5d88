/* SPDX-License-Identifier: Apache-2.0 */
/** Nodes with two processes each, in one thread and in virtual time: sim_copies.
 *
 *  The council's table and its leader's judgement are those of src/council. The list of entries is taken to be right, and everything else is a model: what
 *  primaries and backups do (docs/replication.md), clients that write and read, messages that are late, lost or repeated, and what breaks. */
#ifndef SIMULATION_PAIRS_H
#define SIMULATION_PAIRS_H

#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>

#include "core/council/leader.h"
#include "core/council/table.h"
#include "faults/simulation/rng.h"
#include "faults/simulation/seeds.h"

#define PAIRS_MAX 3u
#define WRITES_MAX 48u    /* to a pair, in all */
#define OPERATIONS 4u     /* of a pair's clients at a time */
#define ENTRIES_MAX 4096u
#define QUEUE_MAX 64u
#define TICKS(ms) ((ms) / 10u) /* time is counted in steps of 10 ms */

/* ---- mistakes that the simulation must find; X(NAME, verdict, text) ---- */

#define PAIR_MISTAKES(X)                                                                                                               \
    X(START_UNCOUNTED, WRONG, "T1: START counts as an entry only if the row changes")                                                  \
    X(LATE_WISH, WRONG, "T1: a wish counts although there is a newer entry")                                                           \
    X(START_ANY_ROW, WRONG, "T2: a START counts in another row than the leader judged by")                                             \
    X(HEARD_BEFORE, WRONG, "T2: the leader relies on what it heard before there was a reason")                                         \
    X(HEARD_EMPTY, WRONG, "T2: a process that starts without a copy counts as heard")                                                  \
    X(HEARD_LATE, WRONG, "T2: a message that was under way for long counts as a sign of life")                                         \
    X(PARTNER_BELIEVED, WRONG, "T3: a backup that misses the primary is believed")                                                     \
    X(OLD_ROLE, WRONG, "T4: a server that starts goes on with the role that it finds in the table")                                    \
    X(START_ALONE, WRONG, "T4: a primary that starts removes its backup and goes on alone")                                            \
    X(LAST_COPY_GIVEN, WRONG, "a last copy that starts loses the node to its partner")                                                 \
    X(SILENCE_BY_CLOCK, WRONG, "a leader that was frozen takes others for dead")                                                       \
    X(START_REFUSED, STUCK, "a START that had to wait is forgotten")                                                                   \
    X(KEEP_CONFIRMING, WRONG, "rule 2: a new primary goes on confirming to the old one")                                               \
    X(FILL_STALE, WRONG, "rule 8: a process is filled by another primary than that of its newest row")                                 \
    X(KEEP_ANSWERS, WRONG, "rule 3: a replaced primary keeps answers that wait")                                                       \
    X(WISH_EARLY, WRONG, "rule 9: BACKUP is wished before the copy has the earlier records")                                           \
    X(OLD_COPY, WRONG, "a new council gives a node to its home process without a look at the other copy")                             \
    X(HOLD_LATE, WRONG, "rule 9: answers wait for the partner only when the row names it")

enum pair_mistake {
    PAIR_SOUND,
#define PAIR_ENUM(name, verdict, text) PAIR_##name,
    PAIR_MISTAKES(PAIR_ENUM)
#undef PAIR_ENUM
};

/* ---- processes ---- */

/** What a copy has: writes, in the order in which they were done. */
struct history {
    uint64_t set; /* bits */
    uint32_t count;
    uint8_t write[WRITES_MAX];
};

/** An answer that is not said yet. */
struct held {
    bool waits;
    uint32_t operation;
    uint32_t length;   /* of the history, … */
    uint64_t question; /* … which the partner must have, and it must have answered this */
    uint64_t seen;     /* writes */
};

struct server {
    /* its machine */
    bool up, dead;             /* dead: for good */
    uint32_t life;             /* counts starts */
    uint32_t back, awake, heard; /* when it starts again; when it is not frozen, and not cut off from the council any more */
    /* memory */
    bool has_copy;
    struct history copy;
    uint64_t generation;
    /* of the process that runs */
    uint64_t start, word;
    uint32_t next_ask;
    struct council_row row;    /* newest that it has read */
    bool knows;                /* its START counts in it */
    enum council_kind wish;
    uint64_t follows;          /* reign; 0: none */
    bool lost, filling, holding, shut;
    uint32_t needed;           /* holding: length that the partner must have before BACKUP */
    uint64_t question, answered, fill_question;
    uint32_t confirmed, silence; /* silence: of the partner, while this one was awake */
    struct held held[OPERATIONS];
};

struct operation {
    bool open, is_write;
    uint32_t number, write;
    uint64_t need; /* what a read has to see */
};

struct pair {
    struct server server[2];
    uint32_t cut[2];     /* when messages from this side to the other one arrive again */
    struct operation operation[OPERATIONS];
    uint32_t writes, operations, reigns;
    uint64_t known;      /* acknowledged to anybody, or seen by anybody */
    uint64_t seen[WRITES_MAX + 1]; /* by number of writes: what reads returned */
    bool has_last_read;  /* one that began after all failures */
};

/* ---- messages ---- */

enum message_kind { MESSAGE_ASK, MESSAGE_ROW, MESSAGE_RECORDS, MESSAGE_CONFIRM, MESSAGE_REPLY };

struct message {
    enum message_kind kind;
    uint32_t due, sent;
    uint32_t pair;
    enum council_side side; /* ASK: who asks; REPLY: nobody; else who gets it */
    uint32_t life;          /* of the receiver: another one has other connections. ASK: number of the leader */
    union {
        struct council_ask ask;
        struct {
            struct council_row row;
            uint64_t word;
        } answer;
        struct {
            uint64_t reign, row, question;
            bool anew;
            uint64_t generation;
            struct history history; /* all of it; the receiver takes what it does not have */
        } records;
        struct {
            uint64_t reign, question;
            uint32_t applied;
        } confirm;
        struct {
            uint32_t slot, operation;
            uint64_t seen;
        } reply;
    };
};

/* ---- the council ---- */

struct leader {
    uint32_t number; /* 0: there is none */
    struct council_leader *council_leader;
    struct council_table table;
    uint32_t applied, awake, end, next_turn;
    struct poll {
        bool waits, at_once;
        uint32_t since;
        struct council_ask ask;
        uint32_t wanted; /* since when the judge has been waiting for the process; 0: it is not */
    } poll[PAIRS_MAX][2];
};

struct council {
    uint8_t entry[ENTRIES_MAX][COUNCIL_ENTRY_BYTES];
    uint32_t entries;
    struct council_table table; /* all entries */
    struct queued {
        uint8_t bytes[COUNCIL_ENTRY_BYTES];
        uint32_t node, due;
    } queue[QUEUE_MAX]; /* requested, not in the list yet */
    uint32_t queued, stalled;
    uint32_t leaders;
    struct leader leader[2]; /* the leader, and the one before, who does not know yet */
};

/** What may happen. ONE: machines lose their memory one at a time. SICK: one process of each pair fails as often as it likes, the other one never.
 *  MANY: anything, and then bytes may be lost, but no answer may be wrong. */
enum failures { FAILURES_ONE, FAILURES_SICK, FAILURES_MANY };

struct pairs {
    struct rng rng;
    uint64_t seed;
    enum pair_mistake mistake;
    uint32_t now, pairs;
    struct pair pair[PAIRS_MAX];
    struct council council;
    struct message *messages; /* owned, in no order */
    uint32_t message_count, message_room;
    /* the seed's temper */
    enum failures failures;
    enum council_side sick;
    uint32_t fault_kinds, faults, loss, repeats, slow, slow_ticks, fills, switches; /* permille, but for the bits and ticks */
    bool steady; /* no message is late or lost */
    bool calm;   /* nothing breaks any more */
    enum verdict verdict;
    char finding[300];
    FILE *trace;
};

/* pairs.c */
int pairs_main(int argc, char **argv);
/** The first finding counts. */
void pairs_find(struct pairs *world, enum verdict verdict, const char *format, ...) __attribute__((format(printf, 3, 4)));
void pairs_note(struct pairs *world, uint32_t pair, const char *format, ...) __attribute__((format(printf, 3, 4)));
#define PAIRS_NOTE(world, ...) ((world)->trace ? pairs_note(world, __VA_ARGS__) : (void)0)
/** Late, twice or never, as the seed wants it. */
void pairs_send(struct pairs *world, const struct message *message);

static inline enum council_side pairs_other(enum council_side side)
{
    return side == COUNCIL_HOME ? COUNCIL_SECOND : COUNCIL_HOME;
}

/* pairs_server.c */
void pair_start(struct pairs *world, uint32_t pair, enum council_side side);
void pair_stop(struct pairs *world, uint32_t pair, enum council_side side);
void pair_message(struct pairs *world, const struct message *message);
void pair_step(struct pairs *world, uint32_t pair, enum council_side side);
bool pair_serves(const struct pairs *world, uint32_t pair, enum council_side side);
/** It serves, and asks nobody before it answers. */
bool pair_is_alone(const struct pairs *world, uint32_t pair, enum council_side side);

/* pairs_client.c */
void pair_clients(struct pairs *world, uint32_t pair);
void pair_reply(struct pairs *world, const struct message *message);
bool pair_is_idle(const struct pairs *world, uint32_t pair);

/* pairs_council.c */
void council_begin(struct pairs *world);
void council_end(struct pairs *world);
void council_message(struct pairs *world, const struct message *message);
void council_step(struct pairs *world);
void council_elect(struct pairs *world);
bool council_has_queued(const struct pairs *world, uint32_t pair);
/** The process's machine dies. What it has said to the leader since that wants to hear it is lost: a machine that dies between its answer and the entry that
 *  relies on it is a known limit. */
void council_lose_voice(struct pairs *world, uint32_t pair, enum council_side side);

/** All voters have lost their folders: all processes of theirs have ended, and a new council begins. */
void council_forget(struct pairs *world);

/* pairs_faults.c */
void pairs_break(struct pairs *world);
/** All that can come back does, and nothing else breaks. */
void pairs_mend(struct pairs *world);

#endif
