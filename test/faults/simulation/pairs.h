/* SPDX-License-Identifier: Apache-2.0 */
/** sim_copies: simulates nodes with two processes each, in one thread and in virtual time.
 *
 *  The council's table and the leader's decisions are the real code from src/council. The log is assumed to be correct.
 *  Everything else is a model: primaries and backups (docs/internals/replication.md), clients that write and read,
 *  delayed, lost or duplicated messages, and failures. */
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
#define WRITES_MAX 48u /* total number of writes per pair */
#define OPERATIONS 4u  /* concurrent client requests per pair */
#define ENTRIES_MAX 4096u
#define QUEUE_MAX 64u
#define TICKS(ms) ((ms) / 10u) /* time is counted in steps of 10 ms */

/* ---- injected bugs that the simulation must detect; X(NAME, verdict, text) ---- */

#define PAIR_MISTAKES(X)                                                                                  \
    X(START_UNCOUNTED, WRONG, "T1: START counts as an entry only if the row changes")                     \
    X(LATE_WISH, WRONG, "T1: a wish counts although there is a newer entry")                              \
    X(START_ANY_ROW, WRONG, "T2: a START counts in another row than the leader judged by")                \
    X(HEARD_BEFORE, WRONG, "T2: the leader relies on what it heard before there was a reason")            \
    X(HEARD_EMPTY, WRONG, "T2: a process that starts without a copy counts as heard")                     \
    X(HEARD_LATE, WRONG, "T2: a message that was under way for long counts as a sign of life")            \
    X(PARTNER_BELIEVED, WRONG, "T3: a backup that misses the primary is believed")                        \
    X(OLD_ROLE, WRONG, "T4: a server that starts goes on with the role that it finds in the table")       \
    X(START_ALONE, WRONG, "T4: a primary that starts removes its backup and goes on alone")               \
    X(LAST_COPY_GIVEN, WRONG, "a last copy that starts loses the node to its partner")                    \
    X(SILENCE_BY_CLOCK, WRONG, "a leader that was frozen takes others for dead")                          \
    X(START_REFUSED, STUCK, "a START that had to wait is forgotten")                                      \
    X(KEEP_CONFIRMING, WRONG, "rule 2: a new primary goes on confirming to the old one")                  \
    X(FILL_STALE, WRONG, "rule 8: a process is filled by another primary than that of its newest row")    \
    X(KEEP_ANSWERS, WRONG, "rule 3: a replaced primary keeps answers that wait")                          \
    X(WISH_EARLY, WRONG, "rule 9: BACKUP is wished before the copy has the earlier records")              \
    X(OLD_COPY, WRONG, "a new council gives a node to its home process without a look at the other copy") \
    X(HOLD_LATE, WRONG, "rule 9: answers wait for the partner only when the row names it")                \
    X(LEASE_IGNORED, WRONG, "a backup takes over while its read lease is valid")                          \
    X(LEASE_FORGOTTEN, WRONG, "a restarted process ignores the read leases that it may have granted")     \
    X(LEASE_AFTER_START, WRONG, "a backup assumes that a primary stops serving before its START")         \
    X(LEASE_FROM_ANSWER, WRONG, "a read lease counts from the arrival of the answer")                     \
    X(LEASE_UNCONFIRMED, WRONG, "a leased read returns a write that the backup lacks")

enum pair_mistake {
    PAIR_SOUND,
#define PAIR_ENUM(name, verdict, text) PAIR_##name,
    PAIR_MISTAKES(PAIR_ENUM)
#undef PAIR_ENUM
};

/* ---- processes ---- */

/** The contents of a copy: its writes, in the order applied. */
struct history {
    uint64_t set; /* bit mask of the writes applied */
    uint32_t count;
    uint8_t write[WRITES_MAX];
};

/** A reply that the primary holds back until its partner has acknowledged the changes. */
struct held_reply {
    bool waits;
    uint32_t operation;
    uint32_t length;   /* history length that the partner must have */
    uint64_t sequence; /* number of the message that the partner must have acknowledged */
    uint64_t seen;     /* bit mask of the writes that the operation observed */
    bool is_leased;    /* a read that needs no acknowledgement */
};

struct server {
    /* state of the machine */
    bool up, dead;               /* `dead` is permanent */
    uint32_t incarnation;        /* incremented at each start */
    uint32_t back, awake, heard; /* when the process restarts, unfreezes, and reconnects to the council */
    /* state in shared memory, which survives a restart */
    bool has_copy;
    struct history copy;
    uint64_t generation;
    /* state of the running process */
    uint64_t start, word;
    uint32_t next_poll;
    struct council_row row; /* the newest version that the process has read */
    bool knows;             /* true once the process's START entry has taken effect */
    bool has_resigned;      /* a primary with a hung disk, which serves until its new START has taken effect */
    enum council_kind wish;
    uint64_t follows; /* epoch of the primary that this process follows, or 0 */
    bool lost, filling, holding, shut;
    uint32_t needed; /* while `holding`: the history length that the partner needs before BACKUP is proposed */
    uint64_t sequence, answered, resync_sequence;
    /* `silence` is how long the partner has been unresponsive while this process was running */
    uint32_t confirmed, silence;
    uint32_t lease_end;            /* as primary: when its read lease expires */
    uint32_t grant_end, start_end; /* until when its last grant, and its start, delay a takeover */
    uint32_t serves_from;          /* as primary: when that delay is over */
    struct held_reply held[OPERATIONS];
};

struct operation {
    bool open, is_write;
    uint32_t number, write;
    uint64_t need; /* bit mask of the writes that a read must observe */
};

struct pair {
    struct server server[2];
    uint32_t cut[2]; /* when messages from this side reach the other side again */
    struct operation operation[OPERATIONS];
    uint32_t writes, operations, reigns;
    uint64_t known;                /* bit mask of the writes that any client has had acknowledged or has read */
    uint64_t seen[WRITES_MAX + 1]; /* read results, indexed by number of writes */
    bool has_last_read;            /* true once the final read, after the last fault, has started */
};

/* ---- messages ---- */

enum message_kind { MESSAGE_ASK, MESSAGE_ROW, MESSAGE_RECORDS, MESSAGE_CONFIRM, MESSAGE_REPLY };

struct message {
    enum message_kind kind;
    uint32_t due, sent;
    uint32_t pair;
    enum council_side side; /* the sender for ASK, unused for REPLY, otherwise the receiver */
    /* the receiver's incarnation, since a restart drops connections; for ASK, the leader's number */
    uint32_t incarnation;
    union {
        struct council_poll_request ask;
        struct {
            struct council_row row;
            uint64_t word;
        } answer;
        struct {
            uint64_t reign, row, sequence;
            bool anew;
            uint64_t generation;
            struct history history; /* the full history; the receiver applies what it lacks */
        } records;
        struct {
            uint64_t reign, sequence;
            uint32_t applied, records_sent;
        } confirm;
        struct {
            uint32_t slot, operation;
            uint64_t seen;
        } reply;
    };
};

/* ---- the council ---- */

struct leader {
    uint32_t number; /* identifies the leader; 0 if this slot is unused */
    struct council_leader *council_leader;
    struct council_table table;
    uint32_t applied, awake, end, next_tick;
    struct poll {
        bool waits, at_once;
        uint32_t since;
        struct council_poll_request ask;
        uint32_t wanted; /* when the leader started waiting for the process, or 0 */
    } poll[PAIRS_MAX][2];
};

struct council {
    uint8_t entry[ENTRIES_MAX][COUNCIL_ENTRY_BYTES];
    uint32_t entries;
    struct council_table table; /* the table with all committed entries applied */
    struct queued {
        uint8_t bytes[COUNCIL_ENTRY_BYTES];
        uint32_t node, due;
    } queue[QUEUE_MAX]; /* proposed but not yet in the log */
    uint32_t queued, stalled;
    uint32_t leaders;
    struct leader leader[2]; /* the leader, and a deposed leader that does not know it yet */
};

/** The fault model. ONE: machines lose their memory one at a time. SICK: one process of each pair fails repeatedly, the
 *  other never.
 *  MANY: any faults; data may be lost, but no reply may be wrong. */
enum failures { FAILURES_ONE, FAILURES_SICK, FAILURES_MANY };

struct pairs {
    struct rng rng;
    uint64_t seed;
    enum pair_mistake mistake;
    uint32_t now, pairs;
    struct pair pair[PAIRS_MAX];
    struct council council;
    struct message *messages; /* messages in flight, unordered; owned */
    uint32_t message_count, message_capacity;
    /* fault parameters chosen by the seed */
    enum failures failures;
    enum council_side sick;
    /* rates in permille, except fault_kinds (a bit mask) and slow_ticks */
    uint32_t fault_kinds, faults, loss, repeats, slow, slow_ticks, fills, switches;
    bool leases; /* the setting read_lease */
    bool steady; /* no message is late or lost */
    bool calm;   /* no more faults are injected */
    enum verdict verdict;
    char finding[300];
    FILE *trace;
};

/* pairs.c */
int pairs_main(int argc, char **argv);
/** Records a violation. Only the first one is kept. */
void pairs_report(struct pairs *world, enum verdict verdict, const char *format, ...)
    __attribute__((format(printf, 3, 4)));
void pairs_trace(struct pairs *world, uint32_t pair, const char *format, ...) __attribute__((format(printf, 3, 4)));
#define PAIRS_TRACE(world, ...) ((world)->trace ? pairs_trace(world, __VA_ARGS__) : (void)0)
/** Sends the message, which may be delayed, duplicated or dropped depending on the seed. */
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
/** Returns true if the process is serving and replies without consulting its partner. */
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
/** Called when the process's machine dies. Discards its replies to the leader's current query, because a machine that
 *  dies between its reply and the log entry that relies on it is a known limitation. */
void council_drop_replies(struct pairs *world, uint32_t pair, enum council_side side);

/** Simulates the loss of all voters' directories: their processes have exited, and a new council starts. */
void council_wipe_state(struct pairs *world);

/* pairs_faults.c */
void pairs_inject_faults(struct pairs *world);
/** Recovers everything that can recover, and stops injecting faults. */
void pairs_heal(struct pairs *world);

#endif
