/* SPDX-License-Identifier: Apache-2.0 */
/** How operations record what they change (changes.h). Private to segment/; all of it costs nothing but the look at a pointer where nobody records.
 *
 *      recording_begin  before the gate, and before any permit is taken
 *      … recording_…    when all is stored, with the permits and the session's lock held
 *      recording_end
 *
 *  All of them may be given NULL: nobody records.
 *
 *  What another may reuse once it is given back (units, pages of the annex, a session) is given back after the record that says that it is not in use. */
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

/** Bytes of the segment that are now so. They follow one behind the other after the ranges. */
struct change_range {
    uint64_t place; /* offset in the segment's object, or in the annex: with CHANGE_IN_ANNEX; with CHANGE_ZEROS all are zero and do not follow */
    uint64_t length;
};
#define CHANGE_IN_ANNEX (UINT64_C(1) << 63)
#define CHANGE_ZEROS (UINT64_C(1) << 62)
#define CHANGE_COMPARE (UINT64_C(1) << 61) /* place is the number of a stripe, and what follows a struct stripe_sum: nothing changes */

/** What a stripe of the data and its pages' counters look like. Stripes that differ have the same sum once in 2^64 times, whoever chose their bytes, since the
 *  key is random. */
struct stripe_sum {
    uint64_t key;
    uint64_t sum[2];
};

struct change_record {
    _Atomic uint32_t bytes; /* of the record, a multiple of 8; stored last: 0, it is not there yet */
    uint32_t range_count;
    struct change_range range[];
};
_Static_assert(sizeof(struct change_record) == 8 && sizeof(struct change_range) == 16, "format: records go to other processes as they are");

/** Parts of the header page that records may change: what belongs to the bytes, and not to the process that serves them. */
struct change_field {
    uint32_t offset, bytes;
};
enum { CHANGE_CUT, CHANGE_ROUND, CHANGE_RESTORE, CHANGE_OWNER, CHANGE_FILLING, CHANGE_BYTES_ID, CHANGE_GENERATION, CHANGE_FIELDS };
extern const struct change_field change_fields[CHANGE_FIELDS];

enum recording_state {
    RECORDING_OFF,     /* there is no record, and nobody waits for room */
    RECORDING_BEGINS,  /* there is none yet, but who begins an operation takes room for some */
    RECORDING_ON,
    RECORDING_COUNTED  /* for good: as OFF, but they still have positions */
};

/** A ring of records. It is mapped twice, one behind the other, so that each record is in one piece. What is free is zero. */
struct changes {
    struct segment *segment; /* borrowed */
    uint64_t data_place, writes_place; /* of the bytes, and of the pages' counters */
    uint8_t *ring;           /* mapping of 2 * ring_bytes: own, or borrowed */
    uint64_t ring_bytes;
    struct changes_ring own; /* owned; none: it is borrowed */
    uint64_t room;           /* what operations may take of it, all together */
    pthread_mutex_t lock;    /* held by those who take room, or wait for it; last of all */
    pthread_cond_t changed;
    _Alignas(64) _Atomic uint64_t end;   /* where the next record begins; modulo ring_bytes that is its place */
    _Alignas(64) _Atomic uint64_t taken; /* room of operations under way */
    _Atomic uint64_t begin;              /* records before it were dropped */
    _Atomic uint64_t lap;                /* a multiple of ring_bytes, as a rule the last one before `end` */
    _Atomic uint32_t waiting;
    _Atomic uint32_t held_up;            /* of these, who does not fill the copy */
    _Atomic enum recording_state state;
    _Atomic bool filling;                /* the copy is not whole yet */
    _Atomic bool all;                    /* segment_changes_need_all() */
    _Atomic bool held;                   /* segment_changes_hold() */
    bool journaled;                      /* stripes tell where their records end: journaled.h */
    _Atomic uint8_t *followed;           /* owned; of each stripe, while `filling`: 1, the copy has its bytes or its checksum. Set with its permits held */
};

void recording_free(struct changes *changes);

/** More than an operation records beside its bytes: ranges, counters, a lane, locks and participants. */
#define RECORDING_BESIDE_BYTES (256u << 10)

/** Take room for up to `most` bytes of records. False: there is none, and the caller does not wait. *changes is NULL afterwards if nobody records any more. */
bool recording_take(struct changes **changes, uint64_t most, bool wait);
static inline bool recording_begin(struct changes **changes, uint64_t most, bool wait)
{
    return __builtin_expect(!*changes, 1) || recording_take(changes, most, wait);
}

/** The same for who fills a copy: writers have at least half of the room for themselves, but not for long. Waits. Returns changes, or NULL. */
struct changes *recording_take_rest(struct changes *changes, uint64_t most);

void recording_give(struct changes *changes, uint64_t most);
static inline void recording_end(struct changes *changes, uint64_t most)
{
    if (__builtin_expect(changes != NULL, 0))
        recording_give(changes, most);
}

/** Room for the record of a write of one range. */
static inline uint64_t recording_range_bytes(uint64_t length)
{
    return length + length / PAGE_BYTES * sizeof(struct layout_writes) + 128;
}

/** Does a receiver have to know of a change there? Else the copy gets these stripes later, as they are then. All their permits are held. */
static inline bool recording_is_due(const struct changes *changes, uint64_t offset, uint64_t length)
{
    bool due = !atomic_load_explicit(&changes->filling, memory_order_relaxed) || atomic_load_explicit(&changes->all, memory_order_relaxed);
    for (uint64_t stripe = offset >> STRIPE_SHIFT; !due && stripe <= (offset + length - 1) >> STRIPE_SHIFT; stripe++)
        due = atomic_load_explicit(&changes->followed[stripe], memory_order_relaxed);
    return due;
}

/** The bytes of a range, and its pages' counters. */
void recording_put_range(struct changes *changes, uint64_t offset, uint64_t length);
static inline void recording_range(struct changes *changes, uint64_t offset, uint64_t length)
{
    if (__builtin_expect(changes != NULL, 0) && recording_is_due(changes, offset, length))
        recording_put_range(changes, offset, length);
}

/** The same for all ranges of a filled redo record (NULL: none), together with the first lane_bytes bytes of a lane. body: it is new, and comes first; NULL: it
 *  is not, or there is none. */
void recording_put_lane(struct changes *changes, const struct redo_record *redo, struct layout_lane *lane, uint64_t lane_bytes, const struct lane_body *body);
static inline void recording_lane(struct changes *changes, const struct redo_record *redo, struct layout_lane *lane, uint64_t lane_bytes,
                                  const struct lane_body *body)
{
    if (__builtin_expect(changes != NULL, 0))
        recording_put_lane(changes, redo, lane, lane_bytes, body);
}
#define RECORDING_WORD 8u  /* of a lane: its word */
#define RECORDING_HEAD 40u /* all before the body */

/** A few bytes anywhere in the section of transactions, or in the annex. */
void recording_bytes(struct changes *changes, const void *bytes, uint64_t count);

/** What a stripe looks like. Its permits are held. */
void recording_sum(struct changes *changes, uint32_t stripe, const struct stripe_sum *sum);

/** The annex has these bytes no more. */
void recording_annex_given(struct changes *changes, uint64_t offset, uint64_t bytes);

/** A session has another client, or none. Takes its room itself. */
void recording_session(struct changes *changes, const struct layout_session *session);

/** Something of the header page has changed. Takes its room itself. */
void recording_header(struct changes *changes);

#endif
