/* SPDX-License-Identifier: Apache-2.0 */
/** The interface through which operations append to the change log (changes.h). Private to segment/. While recording is
 *  off, each call costs one pointer test.
 *
 *      recording_begin  before entering the gate or acquiring any permit
 *      recording_...    after all stores, with the permits and the session lock held
 *      recording_end
 *
 *  All of these accept NULL, which means that recording is off.
 *
 *  Free a reusable resource (units, overflow pages, a session) only after appending the record that marks it unused. */
#ifndef STORAGE_SEGMENT_CHANGES_RECORDING_H
#define STORAGE_SEGMENT_CHANGES_RECORDING_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>

#include "storage/segment/changes/changes.h"
#include "storage/segment/layout.h"

struct segment;
struct sessions;
struct lane_body;
struct numeric_update;

/** A modified range of the segment. The data of all ranges follows the record's range array, in order. */
struct change_range {
    /* offset in the segment object, or in the overflow area with CHANGE_OVERFLOW. With CHANGE_ZEROS, the range is
     * zeroed and has no data */
    uint64_t offset;
    uint64_t length;
};
#define CHANGE_OVERFLOW (UINT64_C(1) << 63)
#define CHANGE_ZEROS (UINT64_C(1) << 62)
/* `offset` is a stripe number and the data is a struct stripe_checksum; modifies nothing */
#define CHANGE_COMPARE (UINT64_C(1) << 61)
/* the data is an update of the bytes from `offset` on (logged_update.h); only in a record's first range */
#define CHANGE_UPDATE (UINT64_C(1) << 60)

/** Keyed checksum of a stripe's data and page counters. Since the key is random, different stripes collide with
 *  probability 2^-64, even for adversarial data. */
struct stripe_checksum {
    uint64_t key;
    uint64_t sum[2];
};

struct change_record {
    _Atomic uint32_t bytes; /* record size, a multiple of 8; stored last, so 0 means incomplete */
    uint32_t range_count;
    struct change_range range[];
};
_Static_assert(sizeof(struct change_record) == 8 && sizeof(struct change_range) == 16,
               "format: records go to other processes as they are");

static inline bool change_record_has_update(const struct change_record *record)
{
    return record->range_count > 0 && record->range[0].offset & CHANGE_UPDATE;
}

/** A header field that records may modify. These fields describe the data, not the process that serves it. */
struct change_field {
    uint32_t offset, bytes;
};
enum {
    CHANGE_CUT,
    CHANGE_ROUND,
    CHANGE_RESTORE,
    CHANGE_OWNER,
    CHANGE_FILLING,
    CHANGE_BYTES_ID,
    CHANGE_GENERATION,
    CHANGE_FIELDS
};
extern const struct change_field change_fields[CHANGE_FIELDS];

enum recording_state {
    RECORDING_OFF,      /* no records are appended, and no operation waits for space */
    RECORDING_STARTING, /* new operations reserve space, but append nothing yet */
    RECORDING_ON,
    RECORDING_COUNTED /* permanently off, but changes still advance the log position */
};

/** The change log: a ring of records, mapped twice back to back so that every record is contiguous. Free space is
 *  zeroed. */
struct change_log {
    struct segment *segment;               /* borrowed */
    uint64_t data_offset, counters_offset; /* offsets of the data and of the page counters in the segment object */
    uint8_t *ring;                         /* mapping of 2 * ring_bytes, owned or borrowed */
    uint64_t ring_bytes;
    struct changes_ring own; /* the ring if owned; zeroed if borrowed */
    uint64_t capacity;       /* capacity in bytes available to operations */
    pthread_mutex_t lock;    /* held to reserve space or wait for it; last in the lock order */
    pthread_cond_t changed;
    _Alignas(64) _Atomic uint64_t end;      /* position of the next record; its ring offset is end % ring_bytes */
    _Alignas(64) _Atomic uint64_t reserved; /* bytes reserved by operations in progress */
    _Atomic uint64_t begin;                 /* position of the oldest retained record */
    _Atomic uint64_t lap;                   /* cached multiple of ring_bytes, usually the last one before `end` */
    _Atomic uint64_t updates_end;           /* see segment_changes_updates_end() */
    _Atomic uint32_t waiting;
    _Atomic uint32_t waiting_writers; /* number of waiters other than the resync thread */
    _Atomic enum recording_state state;
    _Atomic bool resyncing;       /* the copy is being resynced */
    _Atomic bool all;             /* record every change, even during a resync; set by segment_changes_record_all() */
    _Atomic bool writers_blocked; /* set by segment_changes_block_writers() */
    _Atomic bool allows_updates;  /* set by segment_changes_allow_updates() */
    bool journaled;               /* stripes store the end position of their last record (journaled.h) */
    bool has_notes;               /* set by segment_notes_enable() */
    bool relays;                  /* the records come from segment_apply() (relay.h) */
    /* owned; per stripe during a resync: 1 if the copy has its data or checksum; set under its permits */
    _Atomic uint8_t *stripe_synced;
};

void recording_free(struct change_log *changes);

/** Upper bound on what an operation records besides its data: ranges, counters, a lane, locks and participants. */
#define RECORDING_EXTRA_BYTES (256u << 10)

/** Operations that record at most this many bytes check for space, but reserve none, which saves two atomic
 *  instructions on a shared cache line. Each thread runs one operation at a time, and the ring has that much slack for
 *  every thread. */
#define RECORDING_SMALL_BYTES 8192u

/** Returns true if `max_bytes` more bytes keep the log within `limit`. Operations append their records before they
 *  release their reservation, so this may count them twice. */
static inline bool recording_has_space(const struct change_log *changes, uint64_t max_bytes, uint64_t limit)
{
    uint64_t taken = atomic_load(&changes->reserved), end = atomic_load(&changes->end);
    return end + taken + max_bytes - atomic_load(&changes->begin) <= limit;
}

/** Returns true if an operation needs neither recording_begin() nor recording_end(): it is small, and a quarter of the
 *  log is free. */
static inline bool recording_may_skip_reserve(const struct change_log *changes, uint64_t max_bytes)
{
    return max_bytes <= RECORDING_SMALL_BYTES && recording_has_space(changes, max_bytes, changes->capacity / 4 * 3) &&
           !atomic_load_explicit(&changes->writers_blocked, memory_order_relaxed);
}

/** The part of recording_begin() that takes the log's lock. */
bool recording_reserve(struct change_log **changes, uint64_t max_bytes, bool wait);

/** Reserves log space for up to `max_bytes` bytes. Returns false if the log is full and `wait` is false. May set
 *  *changes to NULL if recording has stopped. */
static inline bool recording_begin(struct change_log **changes, uint64_t max_bytes, bool wait)
{
    return !*changes || recording_may_skip_reserve(*changes, max_bytes) || recording_reserve(changes, max_bytes, wait);
}

/** Reserves log space for a resync, blocking if necessary. Briefly leaves at least half of the log to writers. Returns
 *  `changes`, or NULL if recording is off. */
struct change_log *recording_reserve_for_resync(struct change_log *changes, uint64_t max_bytes);

void recording_release(struct change_log *changes, uint64_t max_bytes);
static inline void recording_end(struct change_log *changes, uint64_t max_bytes)
{
    if (changes && max_bytes > RECORDING_SMALL_BYTES)
        recording_release(changes, max_bytes);
}

/** Returns the log space needed to record a write of `length` bytes. */
static inline uint64_t recording_range_bytes(uint64_t length)
{
    return length + length / PAGE_BYTES * sizeof(struct layout_writes) + 128;
}

/** Returns true if a change to this range must be recorded, or false if the resync will send its stripes later. The
 *  caller must hold their permits. */
static inline bool recording_is_needed(const struct change_log *changes, uint64_t offset, uint64_t length)
{
    bool due = !atomic_load_explicit(&changes->resyncing, memory_order_relaxed) ||
               atomic_load_explicit(&changes->all, memory_order_relaxed);
    for (uint64_t stripe = offset >> STRIPE_SHIFT; !due && stripe <= (offset + length - 1) >> STRIPE_SHIFT; stripe++)
        due = atomic_load_explicit(&changes->stripe_synced[stripe], memory_order_relaxed);
    return due;
}

/** Records the data of a range and its page counters. */
void recording_put_range(struct change_log *changes, uint64_t offset, uint64_t length);
static inline void recording_put_range_if_on(struct change_log *changes, uint64_t offset, uint64_t length)
{
    if (__builtin_expect(changes != NULL, 0) && recording_is_needed(changes, offset, length))
        recording_put_range(changes, offset, length);
}

/** Appends one record with all ranges of `redo` and the first `lane_bytes` bytes of `lane`. Either may be NULL. */
void recording_put_redo(struct change_log *changes, const struct redo_record *redo, const struct layout_lane *lane,
                        uint64_t lane_bytes);

/** Like recording_put_redo(). If the lane has a new body, pass it as `body` and it is recorded too; otherwise pass
 *  NULL. */
void recording_put_lane(struct change_log *changes, const struct redo_record *redo, struct layout_lane *lane,
                        uint64_t lane_bytes, const struct lane_body *body);
static inline void recording_put_lane_if_on(struct change_log *changes, const struct redo_record *redo,
                                            struct layout_lane *lane, uint64_t lane_bytes, const struct lane_body *body)
{
    if (__builtin_expect(changes != NULL, 0))
        recording_put_lane(changes, redo, lane, lane_bytes, body);
}

/** Call this before an update in place of `length` bytes. Returns the argument `started_ns` for the next function. */
uint64_t recording_start_update(const struct change_log *changes, uint64_t length);

/** Like recording_put_lane_if_on(), after an update in place. If that is possible and much shorter, the record holds
 * the update instead of its result. */
void recording_put_update(struct change_log *changes, const struct redo_record *redo,
                          const struct numeric_update *update, uint64_t started_ns, struct layout_lane *lane,
                          const struct lane_body *body);

#define RECORDING_LANE_STATE_BYTES 8u   /* size of a lane's state word */
#define RECORDING_LANE_HEADER_BYTES 40u /* size of a lane's header, up to the body */

/** Returns the log space needed to execute a transaction that has up to `ranges` stores, and whose stores and reply
 *  total `bytes`. Each store has two ranges in the record, and counters for up to two partial pages. The constant
 *  covers the lane, and the records that free its former body. */
static inline uint64_t recording_execute_bytes(uint64_t ranges, uint64_t bytes)
{
    return bytes + bytes / PAGE_BYTES * sizeof(struct layout_writes) +
           ranges * 2 * (sizeof(struct change_range) + sizeof(struct layout_writes)) + 512;
}

/** Records bytes in the transaction section or the overflow area. */
void recording_put_bytes(struct change_log *changes, const void *bytes, uint64_t count);

/** Records a stripe's checksum. The caller must hold its permits. */
void recording_put_checksum(struct change_log *changes, uint32_t stripe, const struct stripe_checksum *sum);

/** Records that a range of the overflow area was freed. */
void recording_put_overflow_freed(struct change_log *changes, uint64_t offset, uint64_t bytes);

/** Records that a session was opened or closed. Reserves its own log space. */
void recording_put_session(struct change_log *changes, const struct layout_session *session);

/** Records the header fields after one has changed. Reserves its own log space. */
void recording_put_header(struct change_log *changes);

/** Appends a record without ranges that holds `note` (notes.h). Reserves its own log space. */
void recording_put_note(struct change_log *changes, const void *note, uint32_t bytes);

/** Relays valid records that a follower has received (relay.h). There must be space for them. Call the first function
 *  before they are applied, so that after a kill the stripes show what the journal lacks. Call the second one
 *  afterwards, so that the journal is never ahead of the memory. */
void recording_relay_begin(struct change_log *changes, const uint8_t *records, size_t bytes);
void recording_relay_end(struct change_log *changes, const uint8_t *records, size_t bytes);

/** Returns true if segment_apply() must relay its records. Accepts NULL. */
static inline bool recording_relays(const struct change_log *changes)
{
    return changes && changes->relays;
}

#endif
