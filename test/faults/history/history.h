/* SPDX-License-Identifier: Apache-2.0 */
/** Clients that write down all that they do, so that checker/ can tell afterwards whether the grid behaved like one memory.
 *
 *  Words lie in PLACES. A place has up to PLACE_WORDS words, on which operations of one kind or another meet: one word alone, words of one node, words of
 *  several, or those on both sides of the border between two nodes. It is used for some hundred operations and then left for a fresh one, so that no part of
 *  the history grows too long to be checked. All words are 0 in the beginning, and no value is written twice.
 *
 *  A LOG is a file of lines, one client's or more, written before an operation is begun and after it has ended. What was under way when the client was killed
 *  has no end. checker/history.go has the format. */
#ifndef HISTORY_H
#define HISTORY_H

#include <stdatomic.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "mcomp_txn.h"

/* ---- places (places.c) ---- */

#define PLACE_WORDS 5u
#define PLACE_SLOTS 20u
#define PLACE_OPERATIONS 300u /* then the slot gets a fresh place; the border has none */
#define PLACE_BORDER_SLOT (PLACE_SLOTS - 1)

#define LONG_BYTES (256u << 10) /* More than inline_max, so that a worker executes the operation. */

enum place_kind { PLACE_WORD, PLACE_NODE, PLACE_GRID, PLACE_BORDER };

struct shape {
    uint64_t segment_size;
    uint32_t nodes;
    uint64_t long_bytes; /* LONG_BYTES if some operations add a long write, else 0. Nothing reads these bytes. */
};

struct place {
    uint64_t number;
    enum place_kind kind;
    uint32_t words;                /* the first `joined` of them are neighbours, in ascending order */
    uint32_t joined;
    uint64_t address[PLACE_WORDS]; /* any alignment */
};

/** What all processes of clients share, in a file. */
struct shared {
    _Atomic uint64_t ended;              /* operations */
    uint64_t has_long_writes;            /* The test sets this before the first client starts. */
    _Atomic uint64_t clients;            /* there ever were; their numbers */
    _Atomic uint64_t taken[PLACE_SLOTS]; /* operations begun */
};

/** Where the next operation in a slot takes place. */
void place_take(struct place *place, const struct shape *shape, struct shared *shared, uint32_t slot);

/** The i-th place that was ever used; false: there is none. */
bool place_used(struct place *place, const struct shape *shape, const struct shared *shared, uint64_t i);

/** Returns the address for a long write on the node of `address`. No place overlaps that range. */
uint64_t place_long_address(const struct shape *shape, uint64_t address);

/* ---- logs (log.c) ---- */

#define ITEMS_MAX (3 * PLACE_WORDS)

enum item_kind { ITEM_READ, ITEM_WRITE, ITEM_ADD, ITEM_COMPARE };
enum item_result { RESULT_NONE, RESULT_VALUE, RESULT_HELD, RESULT_DIFFERED };

struct item {
    enum item_kind kind;
    enum item_result result; /* RESULT_VALUE: found says what was read, found by the add, or found instead of what was expected */
    uint64_t address;
    uint64_t value;          /* written, added or expected */
    uint64_t found;
};

enum end {
    END_OK,     /* done */
    END_DIFFERS, /* not done: a compare found something else */
    END_FAILED, /* not done, and will not be */
    END_UNKNOWN /* done, or will be, or never */
};

struct log {
    int file; /* owned */
    size_t used;
    char text[16384]; /* not written yet */
};

/** Make the file. false: says why on standard error. */
bool log_open(struct log *log, const char *path);
/** Write what is left. */
void log_close(struct log *log);

/** An operation that is one step begins now: it is in the file when this returns. client, lane: who does it, one at a time. */
void log_call(struct log *log, uint64_t client, uint32_t lane, const struct item *items, size_t count);
/** It ended now. May reach the file only with the next call. */
void log_end(struct log *log, uint64_t client, uint32_t lane, enum end end, const struct item *items, size_t count);
/** Both at once, of reads that were done between two instants. */
void log_reads(struct log *log, uint64_t client, uint64_t from_ns, uint64_t until_ns, const struct item *items, size_t count);

/* ---- clients (client.c, operation.c) ---- */

#define LANES_MAX 4u /* operations that one client has under way */

struct operation;

struct client {
    struct mcomp *grid;          /* borrowed */
    const struct shape *shape;   /* borrowed */
    struct shared *shared;       /* borrowed */
    struct log log;
    struct mcomp_queue *queue;   /* owned; NULL: calls that wait */
    uint64_t number, values;     /* how many it has made */
    uint64_t random;
    uint32_t slot;               /* where it is at work */
    struct {
        uint64_t place, value[PLACE_WORDS];
    } seen[PLACE_SLOTS];         /* the words as it saw them last: what it expects */
    struct operation *operation; /* owned, LANES_MAX */
    bool failed;                 /* a call has ended as none may */
};

uint64_t client_random(struct client *client, uint64_t below);
/** A value that nobody else writes. */
uint64_t client_value(struct client *client);

/** Work until *stop. false: something went wrong, said on standard error. */
bool client_run(struct client *client, const atomic_bool *stop);

enum call { CALL_READ, CALL_WRITE, CALL_ADD, CALL_SWAP, CALL_MULTI, CALL_TRANSACTION, CALL_READ_ATOMIC, CALL_WRITE_ATOMIC, CALL_SWAP_MANY };

struct operation {
    struct client *client;
    uint32_t lane;
    enum call call;
    uint32_t slot, timeout_ms;
    struct place place;
    struct item item[ITEMS_MAX];
    size_t count;
    struct mcomp_txn *txn;             /* owned */
    struct mcomp_range range[ITEMS_MAX + 1];
    uint64_t bytes[ITEMS_MAX];         /* of a range of several words */
    enum mcomp_status status;          /* when it has ended */
    bool is_long;                      /* MULTI, TRANSACTION: it also has a long write, so that a worker executes it */
    bool swapped;                      /* SWAP_MANY */
    bool under_way;                    /* in a queue */
};

/** Choose what to do next, and where. */
void operation_plan(struct operation *operation);
/** How it ended, from its status and error (NULL: none), and what it found. Notes what it saw. */
void operation_end(struct operation *operation, uint64_t value, const struct mcomp_error *error);
/** Write down that it begins. */
void operation_begin(struct operation *operation);

#endif
