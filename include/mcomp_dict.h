/* SPDX-License-Identifier: Apache-2.0 */
/** Dictionaries, caches and limiters: values under keys, which programs in all languages share.
 *
 *      struct mcomp_dict *sessions;
 *      struct mcomp_value value = {0};   // in C++: = {}
 *      mcomp_dict_open(grid, "sessions", NULL, &sessions, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_dict_put(sessions, "ana", 3, mcomp_text("hello"), 0, MCOMP_PUT_ALWAYS, NULL, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_dict_get(sessions, "ana", 3, &value, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_value_free(&value);
 *      mcomp_dict_close(sessions);
 *
 *  The node executes each call on a key at one instant, and once, however often it is sent and also when its server is killed. After DEADLINE_EXCEEDED,
 *  UNAVAILABLE and CANCELLED, a change may have happened, or may happen yet, unless the spans of the error say MCOMP_NOT_DONE.
 *
 *  Keys have 1 to 1024 bytes. Python and JavaScript see keys that are not UTF-8 as bytes. Values have up to 1 MiB. Text must be UTF-8 and JSON must be valid,
 *  or the call fails with INVALID_ARGUMENT. Values that clients up to 0.3 stored without this check are returned as they are.
 *
 *  A full dictionary is made longer, and one whose region is gone or has moved is opened again, by the calls themselves. docs/dictionaries.md tells more. */
#ifndef MCOMP_DICT_H
#define MCOMP_DICT_H

#include <string.h>

#include "mcomp.h"

#ifdef __cplusplus
extern "C" {
#endif

#define MCOMP_DICT_NAME_MAX 59u        /* characters; */
#define MCOMP_DICT_SPREAD_NAME_MAX 55u /* of a dictionary on several nodes */

/* ---- values ---- */

enum mcomp_value_type {
    MCOMP_VALUE_NONE = 0,
    MCOMP_VALUE_DATA = 1,    /* bytes */
    MCOMP_VALUE_TEXT = 2,    /* UTF-8 */
    MCOMP_VALUE_INTEGER = 3,
    MCOMP_VALUE_REAL = 4,
    MCOMP_VALUE_JSON = 5,    /* anything else, as a JSON text */
    MCOMP_VALUE_LIMIT = 6    /* of a limiter, only read: integer is when the whole limit is available again, microseconds since 1970 */
};

/** To be given: only type, and what belongs to it. To be filled by a call: initialise with = {0}, or = {} in C++, use it as often as you like, and
 *  give it back with mcomp_value_free(). */
struct mcomp_value {
    enum mcomp_value_type type;
    int64_t integer;
    double real;
    const void *data; /* DATA, TEXT, JSON; a call puts a NUL behind it */
    size_t bytes;
    size_t room;      /* the library's: not 0 where data is memory that it has allocated */
};

static inline struct mcomp_value mcomp_bytes(enum mcomp_value_type type, const void *data, size_t bytes)
{
    struct mcomp_value value;
    memset(&value, 0, sizeof value);
    value.type = type;
    value.data = data;
    value.bytes = bytes;
    return value;
}

static inline struct mcomp_value mcomp_text(const char *text)
{
    return mcomp_bytes(MCOMP_VALUE_TEXT, text, strlen(text));
}

static inline struct mcomp_value mcomp_json(const char *json)
{
    return mcomp_bytes(MCOMP_VALUE_JSON, json, strlen(json));
}

static inline struct mcomp_value mcomp_integer(int64_t integer)
{
    struct mcomp_value value = mcomp_bytes(MCOMP_VALUE_INTEGER, NULL, 0);
    value.integer = integer;
    return value;
}

static inline struct mcomp_value mcomp_real(double real)
{
    struct mcomp_value value = mcomp_bytes(MCOMP_VALUE_REAL, NULL, 0);
    value.real = real;
    return value;
}

/** Free what calls have allocated for it, and make it all zero. */
MCOMP_API void mcomp_value_free(struct mcomp_value *value);

/* ---- opening ---- */

#define MCOMP_ALL_NODES UINT32_MAX

/** Set what differs from the defaults; zero = default. Initialise with = {0}. */
struct mcomp_dict_options {
    int cache;      /* 1: when it is full, it drops entries that are seldom read */
    int must_exist; /* 1: NOT_FOUND if there is none. Default: it is made */
    uint64_t bytes; /* of a new one, on all its nodes together. Default: a sixteenth of the free memory of each, from 1 to 256 MiB */
    uint32_t nodes; /* a new one is on so many nodes, for more room and speed; MCOMP_ALL_NODES: on all. Default: on one */
};

struct mcomp_dict; /* any number of threads use it at once */

/** Open a dictionary or a cache. options NULL: all defaults.
 *  Owns:   on OK, the caller gives *dict back with mcomp_dict_close(), before mcomp_close().
 *  Errors: INVALID_ARGUMENT     the name: 1 to 59 of A-Z a-z 0-9 . _ - /
 *          FAILED_PRECONDITION  it is a cache and not a dictionary, or the reverse; its region holds something else
 *          RESOURCE_EXHAUSTED   there is no room for it
 *          NOT_FOUND, PERMISSION_DENIED, and those of the connection */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_open(struct mcomp *grid, const char *name, const struct mcomp_dict_options *options,
                                                             struct mcomp_dict **dict, uint32_t timeout_ms, struct mcomp_error *error);

/** No call on it may be running. NULL is allowed. */
MCOMP_API void mcomp_dict_close(struct mcomp_dict *dict);

struct mcomp_dict_state {
    int cache;
    uint64_t entries; /* without expired ones, except on servers of version 0.3 */
    uint64_t used_bytes, room_bytes;
    uint64_t dropped; /* entries that the cache dropped before their end */
    uint32_t parts;   /* each a region on one node; 1: it is on one */
};

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_status(struct mcomp_dict *dict, struct mcomp_dict_state *state, uint32_t timeout_ms,
                                                               struct mcomp_error *error);

/* ---- calls on one key ----
 *
 * expire_ms: milliseconds from now on, after which the entry is gone; 0: it has no end. Places for results may be NULL.
 * Errors besides: INVALID_ARGUMENT    the key, the value or a number is out of bounds
 *                 RESOURCE_EXHAUSTED  the dictionary is full, and cannot grow; the text says why
 *                 DATA_LOSS           a program wrote over the entries */

/** Errors: NOT_FOUND: there is no such key. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_get(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value *value,
                                                            uint32_t timeout_ms, struct mcomp_error *error);

enum mcomp_put_condition {
    MCOMP_PUT_ALWAYS = 0,
    MCOMP_PUT_IF_ABSENT = 1, /* else ALREADY_EXISTS */
    MCOMP_PUT_IF_PRESENT = 2 /* else NOT_FOUND */
};

/** *before is what was there, of type NONE if there was no such key. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_put(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value value,
                                                            uint64_t expire_ms, enum mcomp_put_condition condition, struct mcomp_value *before,
                                                            uint32_t timeout_ms, struct mcomp_error *error);

/** *before is what was there. Errors: NOT_FOUND: there is no such key. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_remove(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value *before,
                                                               uint32_t timeout_ms, struct mcomp_error *error);

/** Add an INTEGER to one, or a REAL to one; *sum is the result. An absent key counts as 0, and only then expire_ms means something.
 *  Errors: FAILED_PRECONDITION: the value is no number, or one of the other type; INVALID_ARGUMENT: the sum does not fit into 64 bits. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_add(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value delta,
                                                            uint64_t expire_ms, struct mcomp_value *sum, uint32_t timeout_ms, struct mcomp_error *error);

/** Give an entry a new end. *value is what it has. Errors: NOT_FOUND: there is no such key. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_renew(struct mcomp_dict *dict, const void *key, size_t key_bytes, uint64_t expire_ms,
                                                              struct mcomp_value *value, uint32_t timeout_ms, struct mcomp_error *error);

struct mcomp_limit {
    uint32_t count;     /* of things at once, from 1 to most */
    uint32_t most;      /* in each period */
    uint64_t period_ms;
};

struct mcomp_allowance {
    int allowed;             /* 0: nothing was counted */
    uint32_t left;           /* so many more are allowed now */
    uint64_t retry_after_ms; /* then it will be allowed, unless others are faster */
};

/** Counts things if a token bucket allows it. The bucket holds limit.most and refills evenly in one period. So that is the average rate, but up to twice as
 *  many may be allowed within one period. Errors: FAILED_PRECONDITION: the value under this key is not a limiter's. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_allow(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_limit limit,
                                                              struct mcomp_allowance *allowance, uint32_t timeout_ms, struct mcomp_error *error);

/** Like mcomp_dict_allow(), but allows at most limit.most in any period (a sliding window). All callers of a key must use this function for that to hold.
 *  Errors: also UNIMPLEMENTED, from servers of version 0.3. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_allow_strict(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_limit limit,
                                                                     struct mcomp_allowance *allowance, uint32_t timeout_ms, struct mcomp_error *error);

/* ---- all entries ---- */

struct mcomp_dict_entry {
    const void *key;          /* with a NUL behind it */
    size_t key_bytes;
    struct mcomp_value value; /* of type NONE if only keys are wanted */
    uint64_t left_ms;         /* until its end; 0: it has none */
};

/** Return 0 to go on, anything else to stop. It may call everything but mcomp_dict_close(); entry lives until it returns. */
typedef int (*mcomp_dict_visitor)(void *arg, const struct mcomp_dict_entry *entry);

/** Visit all entries. Each key that is there all the time comes exactly once, even while others change the dictionary. timeout_ms is that of each request,
 *  which brings about 64 KB. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_scan(struct mcomp_dict *dict, int only_keys, mcomp_dict_visitor visitor, void *arg,
                                                             uint32_t timeout_ms, struct mcomp_error *error);

/* ---- the same on a queue ----
 *
 * Keys and values are copied; places for results must live until the callback, which gets the statuses above. One is new: ABORTED, with nothing done. The
 * dictionary is full, has grown, or was dropped. Call mcomp_dict_refresh() in any thread, and submit that again. */

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_refresh(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error);

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_get(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                                  struct mcomp_value *value, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                                  struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_put(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                                  struct mcomp_value value, uint64_t expire_ms, enum mcomp_put_condition condition,
                                                                  struct mcomp_value *before, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                                  struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_remove(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                                     struct mcomp_value *before, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                                     struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_add(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                                  struct mcomp_value delta, uint64_t expire_ms, struct mcomp_value *sum,
                                                                  uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_renew(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                                    uint64_t expire_ms, struct mcomp_value *value, uint32_t timeout_ms,
                                                                    mcomp_callback callback, void *arg, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_allow(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                                    struct mcomp_limit limit, struct mcomp_allowance *allowance, uint32_t timeout_ms,
                                                                    mcomp_callback callback, void *arg, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_allow_strict(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key,
                                                                           size_t key_bytes, struct mcomp_limit limit, struct mcomp_allowance *allowance,
                                                                           uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error);

/* ---- as a part of a transaction ----
 *
 * These add a change to a transaction of mcomp_txn.h, together with whose other items it takes effect, or not at all. They send nothing, and copy keys and
 * values. Up to 100 changes of dictionaries and queues may be in one transaction, and each sees those before it on
 * the same node.
 *
 * mcomp_txn_commit() finds a dictionary that has moved, and makes a full one longer. mcomp_queue_txn() does not: if it fails with NOT_FOUND, or a change was
 * refused with RESOURCE_EXHAUSTED, use mcomp_txn_commit() once. Dictionaries must stay open until the commit is at its end.
 * They may have been opened with another handle that has the same grid name and node addresses.
 * Errors: INVALID_ARGUMENT, as above, or the dictionary is in another grid; RESOURCE_EXHAUSTED. */

struct mcomp_txn;

/** If the condition does not hold, nothing of the transaction happens. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_put(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                                struct mcomp_value value, uint64_t expire_ms, enum mcomp_put_condition condition,
                                                                struct mcomp_error *error);
/** *sum, which may be NULL, is the result when the transaction is committed. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_add(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                                struct mcomp_value delta, uint64_t expire_ms, struct mcomp_value *sum,
                                                                struct mcomp_error *error);
/** The key may be absent. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_remove(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                                   struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
