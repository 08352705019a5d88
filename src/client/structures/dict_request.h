/* SPDX-License-Identifier: Apache-2.0 */
/** Requests about dictionaries, for src/client/structures: to the node that has one, once it is known where that is. Those about queues of jobs:
 *  jobs_request.h. */
#ifndef CLIENT_STRUCTURES_DICT_REQUEST_H
#define CLIENT_STRUCTURES_DICT_REQUEST_H

#include <pthread.h>

#include "base/err.h"
#include "mcomp_jobs.h"
#include "mcomp_log.h"
#include "net/wire/dict.h"

enum home_kind { HOME_DICT, HOME_JOBS, HOME_LOG };

/** A region, as far as a program knows. */
struct home_part {
    struct wire_part part;
    bool full; /* it had no room at this length */
};

/** Where a dictionary, a queue of jobs or a log is, as far as a program knows. All zero but for the lock: nowhere yet. */
struct dict_home {
    enum home_kind kind;      /* constant */
    const struct mcomp *grid; /* constant; the handle that opened it */
    enum mcomp_status (*follow)(struct dict_home *home, uint32_t timeout_ms, struct mcomp_error *error); /* constant; if it is stale, find it again */
    pthread_mutex_t lock;     /* guards the rest */
    struct home_part first;
    struct home_part *later;  /* owned; the other parts of a dictionary on several nodes */
    uint32_t later_count;
    uint32_t troubles, solved; /* so often was a part full, or not where it was thought; so many of them before it was found last */
};

/** Checks that the structure may be used in a transaction or queue of `grid`: the handle that opened it must have the same grid name and node addresses.
 *  Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status dict_home_check_grid(const struct dict_home *home, const struct mcomp *grid, struct mcomp_error *error);

/** Numbers of parts begin with 0. All zero: there is no such part any more. */
struct wire_part dict_home_part(struct dict_home *home, uint32_t number);

/** The part that has a key, also by its dict_home_hash(). */
struct wire_part dict_home_part_of_key(struct dict_home *home, const void *key, size_t key_bytes);
struct wire_part dict_home_part_of(struct dict_home *home, uint32_t hash);
uint32_t dict_home_hash(const void *key, size_t key_bytes);

/** This part was full, or is not there any more. Nothing happens if that is known. */
void dict_home_note(struct dict_home *home, const struct wire_part *part, bool full);

/** Does it have to be found anew, or has it been since this was one of its parts? part may be NULL. */
bool dict_home_is_stale(struct dict_home *home, const struct wire_part *part);

/** A part that was full, which it does not count as any more. False: there is none. */
bool dict_home_take_full(struct dict_home *home, uint32_t *number, uint64_t *length);

/** Before it is looked for, and after it was found. later is taken over; solved: what the first said. */
uint32_t dict_home_troubles(struct dict_home *home);
void dict_home_set(struct dict_home *home, const struct wire_part *first, struct home_part *later, uint32_t later_count, uint32_t solved);

/** What a call wants besides its step. */
struct dict_wish {
    struct mcomp_value *value; /* of the entry, or the sum; NULL: not wanted */
    struct mcomp_allowance *allowance;
    uint64_t *number; /* of the new entry of a log */
    bool must_find; /* else NOT_FOUND */
};

struct dict_request;

/** Execute a step, or a get, whose kind is WIRE_STEP_GET. step->part is set here. Errors: as mcomp_dict.h says of calls on a queue; after ABORTED,
 *  dict_home_is_stale() tells whether the dictionary has to be opened again. */
MUST_CHECK enum mcomp_status dict_now(struct mcomp *grid, struct dict_home *home, struct wire_step *step, const struct dict_wish *wish, uint32_t timeout_ms,
                                      struct mcomp_error *error);
MUST_CHECK enum mcomp_status dict_later(struct mcomp_queue *queue, struct dict_home *home, struct wire_step *step, const struct dict_wish *wish,
                                        uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error);

/** Add a step to a transaction. The key and the value are copied; wish has the places for the sum of an add and the number of a log entry.
 *  The home is borrowed until the transaction has no steps any more. */
MUST_CHECK enum mcomp_status dict_add_to(struct mcomp_txn *txn, struct dict_home *home, const struct wire_step *step, const struct dict_wish *wish,
                                         struct mcomp_error *error);

struct dict_opening {
    bool make;         /* make one if the region is empty */
    enum home_kind kind;
    bool cache;        /* of a new dictionary, */
    uint32_t parts;    /* and the next; 0: 1 */
    uint32_t attempts; /* of a new queue */
    bool count;        /* fill all of state or jobs */
    uint64_t region_epoch; /* of the request; 0: any */
    enum home_kind found; /* out: what the region holds */
    struct mcomp_dict_state state;
    struct mcomp_jobs_counts jobs;
    struct mcomp_log_state log; /* also without count */
};

/** Sets part->id, which is 0 before, but for later parts that of the first one. Errors: NOT_FOUND: the region is empty;
 *  FAILED_PRECONDITION: it holds no structure; ABORTED: the node has another epoch. */
MUST_CHECK enum mcomp_status dict_open_part(struct mcomp *grid, struct wire_part *part, struct dict_opening *opening, uint32_t timeout_ms,
                                            struct mcomp_error *error);

/** Length of a region whose dictionary or queue was full at this one: half as much more, in whole blocks. All clients do so. */
static inline uint64_t dict_longer(uint64_t length)
{
    const uint64_t block = 65536;
    return (length + length / 2 + block - 1) / block * block;
}

struct dict_page {
    uint64_t next; /* where the next page begins; 0: this was the last */
    size_t count;
    struct mcomp_dict_entry entries[]; /* what they point to is behind them */
};

/** Owns: on OK the caller frees *page, else it is NULL. Errors: NOT_FOUND: the dictionary is elsewhere. */
MUST_CHECK enum mcomp_status dict_read_page(struct mcomp *grid, const struct wire_part *part, uint64_t from, bool only_keys, struct dict_page **page,
                                            uint32_t timeout_ms, struct mcomp_error *error);

/** The entry that a reader has seen last. The node compares its time, to detect a log that was replaced or restored. */
struct log_position {
    uint64_t number;
    uint64_t time_ms; /* 0: unknown */
};

struct log_page {
    uint64_t after_time_ms; /* of a page without entries that was not waited for: the time of the entry at the position, or 0 */
    size_t count;
    struct mcomp_log_entry entries[]; /* what they point to is behind them */
};

/** The entries of a log after this position. If there is none, the node waits for so long, which timeout_ms includes. The rest as above. In log_request.c. */
MUST_CHECK enum mcomp_status log_read_page(struct mcomp *grid, const struct wire_part *part, struct log_position after, uint32_t wait_ms,
                                           struct log_page **page, uint32_t timeout_ms, struct mcomp_error *error);

#endif
