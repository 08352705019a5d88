/* SPDX-License-Identifier: Apache-2.0 */
/** Dictionaries, caches and rate limiters: key-value stores that programs in all supported languages can share.
 *
 *      struct mcomp_dict *sessions;
 *      struct mcomp_value value = {0};   // in C++: = {}
 *      mcomp_dict_open(grid, "sessions", NULL, &sessions, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_dict_put(sessions, "ana", 3, mcomp_text("hello"), 0, MCOMP_PUT_ALWAYS, NULL, MCOMP_TIMEOUT_DEFAULT,
 *                     &error);
 *      mcomp_dict_get(sessions, "ana", 3, &value, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_value_free(&value);
 *      mcomp_dict_close(sessions);
 *
 *  Each call on a key is atomic and executes only once, even if it is resent or the server is killed. After
 *  DEADLINE_EXCEEDED, UNAVAILABLE or CANCELLED, a change may have been applied, or may still be, unless the error's
 *  spans say MCOMP_NOT_DONE.
 *
 *  Keys are 1 to 1024 bytes long. Python and JavaScript see keys that are not UTF-8 as bytes. Values have up to
 *  mcomp_max_message() - 4096 bytes, and at most 16 MiB.
 *  Text must be UTF-8, and JSON valid. Both are stored and returned unchanged; see mcomp_set_strict_values().
 *
 *  An operation that the servers do not know yet fails with UNIMPLEMENTED.
 *
 *  Calls automatically grow a full dictionary, and reopen one whose region was dropped or moved. See
 *  docs/use/dictionaries.md. */
#ifndef MCOMP_DICT_H
#define MCOMP_DICT_H

#include <string.h>

#include "mcomp.h"

#ifdef __cplusplus
extern "C" {
#endif

#define MCOMP_DICT_NAME_MAX 59u        /* longest name that the directory holds unchanged */
#define MCOMP_DICT_SPREAD_NAME_MAX 55u /* the same for a multi-node dictionary */

/* ---- values ---- */

enum mcomp_value_type {
    MCOMP_VALUE_NONE = 0,
    MCOMP_VALUE_DATA = 1, /* bytes */
    MCOMP_VALUE_TEXT = 2, /* UTF-8 */
    MCOMP_VALUE_INTEGER = 3,
    MCOMP_VALUE_REAL = 4,
    MCOMP_VALUE_JSON = 5, /* any other value, as JSON text */
    /* read-only state of a rate limiter: `integer` is when the full limit is available again, in microseconds since
     * 1970 */
    MCOMP_VALUE_LIMIT = 6
};

/** A typed value. As an input, only `type` and the matching field are used. As an output, initialize it with = {0} (=
 *  {} in C++), reuse it as often as you like, and free it with mcomp_value_free(). */
struct mcomp_value {
    enum mcomp_value_type type;
    int64_t integer;
    double real;
    const void *data; /* for DATA, TEXT and JSON; NUL-terminated when filled by the library */
    size_t bytes;
    size_t room; /* internal: nonzero if the library allocated `data` */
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

/** Frees any memory that the library allocated for a value, and zeroes it. */
MCOMP_API void mcomp_value_free(struct mcomp_value *value);

/* ---- opening ---- */

#define MCOMP_ALL_NODES UINT32_MAX

/** Options for mcomp_dict_open(). Initialize with = {0}; zero selects the default. */
struct mcomp_dict_options {
    int cache;      /* 1: when full, evict entries that are rarely read */
    int must_exist; /* 1: fail with NOT_FOUND instead of creating the dictionary */
    /* total size of a new dictionary. Default: small, and it grows. For a cache, or if migration is off: per node, 1/16
     * of its free memory, between 1 and 256 MiB */
    uint64_t bytes;
    /* number of nodes to spread a new dictionary over, for capacity and speed, or MCOMP_ALL_NODES. Default: 1 */
    uint32_t nodes;
};

struct mcomp_dict; /* thread-safe */

/** Dictionaries, job queues and logs refuse text that is not UTF-8, invalid JSON, and a Unix time in milliseconds as
 *  an expiry or delay, with INVALID_ARGUMENT. Pass 0 to accept these through this handle, and 1 to restore the default.
 *  Other languages may read such values as bytes. Call it before other threads use the grid. */
MCOMP_API void mcomp_set_strict_values(mcomp_t *grid, int strict);

/** Opens a dictionary or cache. `options` may be NULL.
 *  Owns:   on OK, the caller closes *dict with mcomp_dict_close(), before mcomp_close().
 *  Errors: INVALID_ARGUMENT     the name is not UTF-8, has over 255 bytes, or contains a control character
 *          FAILED_PRECONDITION  the `cache` option does not match, or the region holds something else
 *          RESOURCE_EXHAUSTED   there is no space or quota for it
 *          NOT_FOUND, PERMISSION_DENIED, and connection errors */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_open(mcomp_t *grid, const char *name,
                                                             const struct mcomp_dict_options *options,
                                                             struct mcomp_dict **dict, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Returns a warning for the program's log if the dictionary already existed with other options than the given ones.
 *  Otherwise returns NULL. The text lives as long as the handle. */
MCOMP_API const char *mcomp_dict_ignored_options(const struct mcomp_dict *dict);

/** Closes the handle. No call on it may be in progress. Accepts NULL. */
MCOMP_API void mcomp_dict_close(struct mcomp_dict *dict);

/** Deletes the dictionary, if it exists, and frees its memory. The handle must still be closed. A later call on any
 *  handle creates an empty dictionary, unless that handle has the option `must_exist`.
 *  Errors: FAILED_PRECONDITION if the handle is a cache's, and a plain dictionary has its name. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_drop(struct mcomp_dict *dict, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

struct mcomp_dict_state {
    int cache;
    uint64_t entries; /* excludes expired entries */
    uint64_t used_bytes, room_bytes;
    uint64_t dropped; /* entries that the cache evicted before they expired */
    uint32_t parts;   /* number of parts; each is a region on one node */
};

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_status(struct mcomp_dict *dict, struct mcomp_dict_state *state,
                                                               uint32_t timeout_ms, struct mcomp_error *error);

/* ---- operations on one key ----
 *
 * `expire_ms` is the entry's time to live in milliseconds, or 0 for no expiry. Output pointers may be NULL.
 * Common errors: INVALID_ARGUMENT    the key, the value or a number is out of range
 *                RESOURCE_EXHAUSTED  the dictionary is full and cannot grow; the message says why
 *                DATA_LOSS           a program has overwritten the entries */

/** Reads the value of a key. Errors: NOT_FOUND if the key does not exist. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_get(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                            struct mcomp_value *value, uint32_t timeout_ms,
                                                            struct mcomp_error *error);

enum mcomp_put_condition {
    MCOMP_PUT_ALWAYS = 0,
    MCOMP_PUT_IF_ABSENT = 1, /* fails with ALREADY_EXISTS if the key exists */
    MCOMP_PUT_IF_PRESENT = 2 /* fails with NOT_FOUND if the key does not exist */
};

/** Stores a value. *before receives the previous value, which has type NONE if the key did not exist. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_put(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                            struct mcomp_value value, uint64_t expire_ms,
                                                            enum mcomp_put_condition condition,
                                                            struct mcomp_value *before, uint32_t timeout_ms,
                                                            struct mcomp_error *error);

/** Removes a key. *before receives its value. Errors: NOT_FOUND if the key does not exist. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_remove(struct mcomp_dict *dict, const void *key,
                                                               size_t key_bytes, struct mcomp_value *before,
                                                               uint32_t timeout_ms, struct mcomp_error *error);

/** Atomically adds to a number, and returns the result in *sum, which is a REAL if either number is one. A missing key
 *  counts as 0; `expire_ms` applies only in that case.
 *  Errors: FAILED_PRECONDITION if the value is not a number, or an INTEGER beyond 2^53 would have to become a REAL;
 * INVALID_ARGUMENT if the sum overflows 64 bits. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_add(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                            struct mcomp_value delta, uint64_t expire_ms,
                                                            struct mcomp_value *sum, uint32_t timeout_ms,
                                                            struct mcomp_error *error);

/** Resets an entry's time to live. *value receives its value. Errors: NOT_FOUND if the key does not exist. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_renew(struct mcomp_dict *dict, const void *key,
                                                              size_t key_bytes, uint64_t expire_ms,
                                                              struct mcomp_value *value, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/** Returns an entry's remaining time to live in *left_ms, or 0 if it never expires. Errors: NOT_FOUND if the key does
 *  not exist. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_ttl(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                            uint64_t *left_ms, uint32_t timeout_ms,
                                                            struct mcomp_error *error);

/** Removes an entry's expiry. Errors: NOT_FOUND if the key does not exist. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_persist(struct mcomp_dict *dict, const void *key,
                                                                size_t key_bytes, uint32_t timeout_ms,
                                                                struct mcomp_error *error);

/** Like mcomp_dict_add(), but never creates the key. Errors: also NOT_FOUND if the key does not exist. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_add_if_present(struct mcomp_dict *dict, const void *key,
                                                                       size_t key_bytes, struct mcomp_value delta,
                                                                       struct mcomp_value *sum, uint32_t timeout_ms,
                                                                       struct mcomp_error *error);

/* ---- versions ----
 *
 * An entry gets a new version whenever its value is written. A version is never 0; as a condition, 0 means that the key
 * must not exist. */

/** Reads a key's value, version and remaining time to live (0 if it never expires). Errors: NOT_FOUND, with *version
 *  set to 0. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_get_entry(struct mcomp_dict *dict, const void *key,
                                                                  size_t key_bytes, struct mcomp_value *value,
                                                                  uint64_t *version, uint64_t *left_ms,
                                                                  uint32_t timeout_ms, struct mcomp_error *error);

/** Options for mcomp_dict_put_with(). Initialize with = {0}. */
struct mcomp_put_options {
    uint64_t expire_ms;
    int keep_expiry; /* 1: an existing entry keeps its expiry, and `expire_ms` applies only to a new one */
    enum mcomp_put_condition condition;
    int check_version; /* 1: store only if the entry has `version`. `condition` must then be MCOMP_PUT_ALWAYS */
    uint64_t version;
};

/** Like mcomp_dict_put(), with more options. `options` may be NULL. Errors: also ABORTED if the version differs;
 *  nothing was changed. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_put_with(struct mcomp_dict *dict, const void *key,
                                                                 size_t key_bytes, struct mcomp_value value,
                                                                 const struct mcomp_put_options *options,
                                                                 struct mcomp_value *before, uint32_t timeout_ms,
                                                                 struct mcomp_error *error);

/** Removes a key if it has this version. Errors: ABORTED if the version differs, as it does for a missing key unless
 *  `version` is 0. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_remove_if_version(struct mcomp_dict *dict, const void *key,
                                                                          size_t key_bytes, uint64_t version,
                                                                          uint32_t timeout_ms,
                                                                          struct mcomp_error *error);

/** Computes a key's new value from `current`, which has type NONE if the key does not exist. The data of *updated may
 *  point into `current`, or to memory of the caller that stays valid until the next call. Returns OK to store it; any
 *  other status cancels the update. */
typedef enum mcomp_status (*mcomp_dict_updater)(void *arg, const struct mcomp_value *current,
                                                struct mcomp_value *updated);

/** Atomically replaces a value with one computed from it. If another client changes the key meanwhile, calls `updater`
 *  again, until the timeout. If `expire_ms` is 0, the entry keeps its expiry. *result receives the value that was
 *  stored.
 *  Errors: the status that `updater` returned; ABORTED if other clients kept changing the key until the timeout. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_update(struct mcomp_dict *dict, const void *key,
                                                               size_t key_bytes, mcomp_dict_updater updater, void *arg,
                                                               uint64_t expire_ms, struct mcomp_value *result,
                                                               uint32_t timeout_ms, struct mcomp_error *error);

/* ---- operations on many keys ----
 *
 * These calls accept any number of keys, and take one round trip to each node for up to 1024 keys. All keys and values
 * are validated before anything is sent. Each key is read or changed atomically, and equal keys in the given order, but
 * the call as a whole is not atomic: after an error, some keys may have been changed. A change whose response is lost
 * fails with UNAVAILABLE, unless mcomp_options.retry_writes is set. `timeout_ms` applies to the whole call. */

struct mcomp_key {
    const void *data;
    size_t bytes;
};

/** Reads keys[i] into values[i], which gets type NONE if the key does not exist. Reusing `values` avoids
 *  allocations. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_get_many(struct mcomp_dict *dict, const struct mcomp_key *keys,
                                                                 struct mcomp_value *values, size_t count,
                                                                 uint32_t timeout_ms, struct mcomp_error *error);

/** Stores values[i] under keys[i]. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_put_many(struct mcomp_dict *dict, const struct mcomp_key *keys,
                                                                 const struct mcomp_value *values, size_t count,
                                                                 uint64_t expire_ms, uint32_t timeout_ms,
                                                                 struct mcomp_error *error);

/** Removes keys. *removed, which may be NULL, receives how many of them existed. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_remove_many(struct mcomp_dict *dict,
                                                                    const struct mcomp_key *keys, size_t count,
                                                                    size_t *removed, uint32_t timeout_ms,
                                                                    struct mcomp_error *error);

/** Removes all entries. Each part is cleared atomically. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_clear(struct mcomp_dict *dict, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/* ---- rate limiters ---- */

struct mcomp_limit {
    uint32_t count; /* number of events to admit now, from 1 to `most` */
    uint32_t most;  /* events allowed per period */
    uint64_t period_ms;
};

struct mcomp_allowance {
    int allowed;             /* 0: denied, and nothing was counted */
    uint32_t left;           /* number of further events allowed right now */
    uint64_t retry_after_ms; /* time until the request would be allowed, unless other callers come first */
};

/** Admits and counts limit.count events, unless some period would then have more than limit.most (a sliding window).
 *  Errors: FAILED_PRECONDITION if the key holds another type of value, or is also used with another period. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_allow(struct mcomp_dict *dict, const void *key,
                                                              size_t key_bytes, struct mcomp_limit limit,
                                                              struct mcomp_allowance *allowance, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/** Like mcomp_dict_allow(), but with a token bucket, which allows bursts and needs less memory. The bucket holds
 *  limit.most tokens and refills evenly over one period. That is the average rate, but a burst may reach twice as many
 *  within one period. If some callers of a key use this function, only its guarantee holds. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_allow_bursts(struct mcomp_dict *dict, const void *key,
                                                                     size_t key_bytes, struct mcomp_limit limit,
                                                                     struct mcomp_allowance *allowance,
                                                                     uint32_t timeout_ms, struct mcomp_error *error);

/** Another name for mcomp_dict_allow(). */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_allow_strict(struct mcomp_dict *dict, const void *key,
                                                                     size_t key_bytes, struct mcomp_limit limit,
                                                                     struct mcomp_allowance *allowance,
                                                                     uint32_t timeout_ms, struct mcomp_error *error);

/** Returns what mcomp_dict_allow(), or if `strict` is 0 mcomp_dict_allow_bursts(), would decide, without counting
 *  anything. So allowance->left includes limit.count. Requires only the right to read. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_peek(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                                             struct mcomp_limit limit, int strict,
                                                             struct mcomp_allowance *allowance, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Makes the full limit available again, by removing the key. The key need not exist.
 *  Errors: FAILED_PRECONDITION if the key holds another type of value. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_reset(struct mcomp_dict *dict, const void *key,
                                                              size_t key_bytes, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/* ---- scanning ---- */

struct mcomp_dict_entry {
    const void *key; /* NUL-terminated */
    size_t key_bytes;
    struct mcomp_value value; /* has type NONE if only keys were requested */
    uint64_t left_ms;         /* remaining time to live, or 0 if the entry never expires */
};

/** Scan callback. Returns 0 to continue, nonzero to stop. It may call any function except mcomp_dict_close(). `entry`
 *  is valid only during the call. */
typedef int (*mcomp_dict_visitor)(void *arg, const struct mcomp_dict_entry *entry);

/** Visits all entries. A key that exists throughout the scan is visited exactly once, even under concurrent changes.
 *  `timeout_ms` applies to each request, which fetches about 64 KB. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_scan(struct mcomp_dict *dict, int only_keys,
                                                             mcomp_dict_visitor visitor, void *arg, uint32_t timeout_ms,
                                                             struct mcomp_error *error);

/** Like mcomp_dict_scan(), but visits only the keys that start with `prefix`, which may be empty. The nodes do the
 *  filtering. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_scan_prefix(struct mcomp_dict *dict, const void *prefix,
                                                                    size_t prefix_bytes, int only_keys,
                                                                    mcomp_dict_visitor visitor, void *arg,
                                                                    uint32_t timeout_ms, struct mcomp_error *error);

/* ---- asynchronous operations ----
 *
 * Keys and values are copied. Outputs must stay valid until the callback, which receives the statuses above.
 *
 * Like blocking calls, these follow a dictionary that has moved, and grow a full one, within their timeout. A
 * short-lived thread does that, so the queue never blocks; mcomp_dict_close() waits for it. */

/** Reopens the dictionary if a call has found it full or moved. Blocks. Optional, since calls do this themselves. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_dict_refresh(struct mcomp_dict *dict, uint32_t timeout_ms,
                                                                struct mcomp_error *error);

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_get(struct mcomp_queue *queue, struct mcomp_dict *dict,
                                                                  const void *key, size_t key_bytes,
                                                                  struct mcomp_value *value, uint32_t timeout_ms,
                                                                  mcomp_callback callback, void *arg,
                                                                  struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_put(
    struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value value,
    uint64_t expire_ms, enum mcomp_put_condition condition, struct mcomp_value *before, uint32_t timeout_ms,
    mcomp_callback callback, void *arg, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_remove(struct mcomp_queue *queue, struct mcomp_dict *dict,
                                                                     const void *key, size_t key_bytes,
                                                                     struct mcomp_value *before, uint32_t timeout_ms,
                                                                     mcomp_callback callback, void *arg,
                                                                     struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_add(struct mcomp_queue *queue, struct mcomp_dict *dict,
                                                                  const void *key, size_t key_bytes,
                                                                  struct mcomp_value delta, uint64_t expire_ms,
                                                                  struct mcomp_value *sum, uint32_t timeout_ms,
                                                                  mcomp_callback callback, void *arg,
                                                                  struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_renew(struct mcomp_queue *queue, struct mcomp_dict *dict,
                                                                    const void *key, size_t key_bytes,
                                                                    uint64_t expire_ms, struct mcomp_value *value,
                                                                    uint32_t timeout_ms, mcomp_callback callback,
                                                                    void *arg, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_allow(struct mcomp_queue *queue, struct mcomp_dict *dict,
                                                                    const void *key, size_t key_bytes,
                                                                    struct mcomp_limit limit,
                                                                    struct mcomp_allowance *allowance,
                                                                    uint32_t timeout_ms, mcomp_callback callback,
                                                                    void *arg, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_allow_bursts(struct mcomp_queue *queue,
                                                                           struct mcomp_dict *dict, const void *key,
                                                                           size_t key_bytes, struct mcomp_limit limit,
                                                                           struct mcomp_allowance *allowance,
                                                                           uint32_t timeout_ms, mcomp_callback callback,
                                                                           void *arg, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_queue_dict_allow_strict(struct mcomp_queue *queue,
                                                                           struct mcomp_dict *dict, const void *key,
                                                                           size_t key_bytes, struct mcomp_limit limit,
                                                                           struct mcomp_allowance *allowance,
                                                                           uint32_t timeout_ms, mcomp_callback callback,
                                                                           void *arg, struct mcomp_error *error);

/* ---- operations within a transaction ----
 *
 * These functions add a change to a transaction (mcomp_txn.h), which applies it atomically with its other items. They
 * send nothing, and copy keys and values. A transaction may have up to 100 changes to dictionaries and job queues; each
 * sees the earlier ones on the same node.
 *
 * mcomp_txn_commit() and mcomp_queue_txn() follow a dictionary that has moved, and grow a full one.
 * Dictionaries must stay
 * open until the commit completes. They may have been opened through another handle with the same grid name and node
 * addresses.
 * Errors: INVALID_ARGUMENT as above, or if the dictionary is in another grid; RESOURCE_EXHAUSTED. */

struct mcomp_txn;

/** Adds a put to the transaction. If the condition does not hold, the whole transaction has no effect. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_put(struct mcomp_txn *txn, struct mcomp_dict *dict,
                                                                const void *key, size_t key_bytes,
                                                                struct mcomp_value value, uint64_t expire_ms,
                                                                enum mcomp_put_condition condition,
                                                                struct mcomp_error *error);
/** Adds an increment to the transaction. *sum, which may be NULL, receives the result on commit. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_add(struct mcomp_txn *txn, struct mcomp_dict *dict,
                                                                const void *key, size_t key_bytes,
                                                                struct mcomp_value delta, uint64_t expire_ms,
                                                                struct mcomp_value *sum, struct mcomp_error *error);
/** Adds a removal to the transaction. The key need not exist. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_remove(struct mcomp_txn *txn, struct mcomp_dict *dict,
                                                                   const void *key, size_t key_bytes,
                                                                   struct mcomp_error *error);

/* If a condition of the next four functions does not hold, the whole transaction has no effect. mcomp_txn_refused()
 * then returns ABORTED for a version that differs, and NOT_FOUND for a missing key. */

MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_put_with(struct mcomp_txn *txn, struct mcomp_dict *dict,
                                                                     const void *key, size_t key_bytes,
                                                                     struct mcomp_value value,
                                                                     const struct mcomp_put_options *options,
                                                                     struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_add_if_present(struct mcomp_txn *txn,
                                                                           struct mcomp_dict *dict, const void *key,
                                                                           size_t key_bytes, struct mcomp_value delta,
                                                                           struct mcomp_value *sum,
                                                                           struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_remove_if_version(struct mcomp_txn *txn,
                                                                              struct mcomp_dict *dict, const void *key,
                                                                              size_t key_bytes, uint64_t version,
                                                                              struct mcomp_error *error);
/** Requires a key to have this version, and changes nothing. */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_txn_dict_check(struct mcomp_txn *txn, struct mcomp_dict *dict,
                                                                  const void *key, size_t key_bytes, uint64_t version,
                                                                  struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
