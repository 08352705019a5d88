/* SPDX-License-Identifier: Apache-2.0 */
/** What a process keeps of the segment's sessions beside the table in shared memory: locks, who has which session, which lanes are prepared, and which
 *  units hold records. All of it is made anew from the table when a segment is attached. */
#ifndef STORAGE_SEGMENT_TXN_SESSIONS_H
#define STORAGE_SEGMENT_TXN_SESSIONS_H

#include <pthread.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdint.h>
#include <string.h>

#include "storage/segment/layout.h"
#include "storage/segment/txn/overflow.h"

struct session {
    pthread_mutex_t lock; /* guards the session's part of the table in shared memory, too; before sessions.lock */
    uint64_t generation;  /* as in the table. Read with either lock, changed with both */
    uint8_t client[16];   /* as in the table; guarded by sessions.lock */
    /* Of the last one that ended here since the segment was opened; guarded by `lock`: */
    uint64_t ended;              /* its generation; 0: there was none */
    uint64_t ended_words[LANES]; /* what its lanes said */
};

struct change_log;

struct sessions {
    struct layout_session *table; /* in the mapping */
    uint8_t *units;               /* in the mapping */
    uint32_t count;               /* of sessions */
    uint32_t unit_count;
    struct session *session;      /* owned */
    uint64_t *prepared_ns;        /* owned; of each lane; guarded by its session's lock */
    _Atomic uint64_t *is_prepared; /* owned; a bit for each lane that is PREPARED or COMMITTING */
    _Alignas(64) _Atomic uint32_t prepared; /* how many bits are set, and not yet carried out */
    _Alignas(64) pthread_mutex_t lock; /* guards next, open and what says so above. Under a session's lock, or else sessions are only tried */
    uint32_t next; /* where to look for a free session first */
    uint32_t open;
    _Atomic(struct change_log *) changes; /* borrowed; as segment.changes */
    struct overflow_area overflow;      /* owned; for records that are too long for the units */
    pthread_mutex_t unit_lock;    /* guards the rest; last of all */
    uint64_t *unit_used;          /* owned; a bit for each unit */
    uint32_t unit_next;           /* where to look for free ones first */
    uint32_t units_used;
};

/** Of a section of transactions with so many bytes. table and units are set by sessions_place. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status sessions_init(struct sessions *sessions, uint64_t section_bytes, struct err *err);
/** Where the section is mapped. */
void sessions_place(struct sessions *sessions, uint8_t *section, uint64_t section_bytes);
/** Also of one that is all zero. */
void sessions_free(struct sessions *sessions);

/** Nobody has a session, in shared memory either; no operation runs. May be interrupted by a crash, and is repeated then. */
void sessions_clear(struct sessions *sessions);

/** Note that a lane is prepared since now, or that its decision was carried out. The session's lock is held. Returns how many are left. */
void sessions_note_prepared(struct sessions *sessions, uint64_t lane);
uint32_t sessions_note_decided(struct sessions *sessions, uint64_t lane);

/* ---- records ---- */

static inline uint64_t lane_word(uint64_t sequence, enum lane_state state, enum lane_reason reason)
{
    return sequence << 8 | (uint64_t)reason << 4 | (uint64_t)state;
}
static inline uint64_t lane_sequence(uint64_t word)
{
    return word >> 8;
}
#define LANE_IN_ANNEX UINT64_C(8) /* with PREPARED and COMMITTING: locks and writes are in the annex. Older servers take it for damage */
static inline uint32_t lane_state(uint64_t word)
{
    return word & 7u;
}
static inline uint32_t lane_reason(uint64_t word)
{
    return word >> 4 & 15u;
}
/** Does a record with this word have a body? */
static inline bool lane_has_body(uint64_t word)
{
    return lane_state(word) >= LANE_PREPARED && lane_state(word) <= LANE_COMMITTED;
}

/** By number: session * LANES + lane. */
static inline struct layout_lane *lane_at(const struct sessions *sessions, uint64_t lane)
{
    return &sessions->table[lane / LANES].lane[lane % LANES];
}

/** Sizes of a body, and its parts. */
struct lane_body {
    uint32_t participant_count;
    uint32_t lock_count;
    uint64_t redo_bytes; /* a multiple of 8; 0: no writes */
    uint64_t answer_bytes;
    uint32_t first_unit; /* or LAYOUT_INLINE */
    uint32_t page;       /* in the annex, of all but the participants; or OVERFLOW_NONE */
    struct lane_participant *participants;
    struct layout_lock *locks;
    struct redo_record *redo; /* NULL: no writes */
    uint8_t *answer;
};

/** Bytes of a body whose counts and sizes are set. They are sane: no overflow. */
uint64_t lane_body_bytes(const struct lane_body *body);
/** Find room for a body of the given sizes: sets first_unit and page. False: there is none. */
bool lane_body_reserve(struct sessions *sessions, struct lane_body *body);
/** Give the room back. */
void lane_body_free(struct sessions *sessions, const struct lane_body *body);
/** Mark the room of a body that a record says it has. False: there is no such, or it is another's. */
bool lane_body_claim(struct sessions *sessions, const struct lane_body *body);
/** Sizes and parts of the body of a record that has one, by its word. */
void lane_body_get(const struct sessions *sessions, struct layout_lane *lane, uint64_t word, struct lane_body *body);
/** The same for a record that an earlier server left; the sizes may be anything. */
void lane_body_find(const struct sessions *sessions, struct layout_lane *lane, uint64_t word, struct lane_body *body);
/** Find the parts of a body whose sizes and place are set, and claimed. */
void lane_set_parts(const struct sessions *sessions, struct layout_lane *lane, struct lane_body *body);
/** Where the parts of a body lie: beside the lane, or in it; and in the annex. */
struct lane_place {
    const void *at;
    uint64_t bytes;
};
void lane_body_places(const struct sessions *sessions, const struct layout_lane *lane, const struct lane_body *body, struct lane_place *near_part,
                      struct lane_place *far_part);
/** Of a transaction that was just committed nothing is needed but participants and answer: give the other room back that it has in the annex. */
void lane_body_shrink(struct sessions *sessions, struct layout_lane *lane, const struct lane_body *body);
/** Have transactions that were committed a while ago forget what they read, if that is in the annex. The session `own` is locked. False: there were none. */
bool sessions_make_room(struct sessions *sessions, uint32_t own);

/** After lane_begin: give it a body with reserved room, and set the body's parts, to be filled. */
void lane_put_body(struct sessions *sessions, struct layout_lane *lane, struct lane_body *body);
/** Change its word, after all that was stored. */
static inline void lane_set(struct layout_lane *lane, uint64_t sequence, enum lane_state state, enum lane_reason reason)
{
    atomic_store_explicit(&lane->word, lane_word(sequence, state, reason), memory_order_release);
}
/** The same for a lane that is PREPARED, or COMMITTING, with this body. */
static inline void lane_set_body(struct layout_lane *lane, uint64_t sequence, enum lane_state state, const struct lane_body *body)
{
    uint64_t overflow = body->page == OVERFLOW_NONE ? 0 : LANE_IN_ANNEX;
    atomic_store_explicit(&lane->word, lane_word(sequence, state, LANE_REASON_NONE) | overflow, memory_order_release);
}
static inline uint64_t lane_get(const struct layout_lane *lane)
{
    return atomic_load_explicit(&lane->word, memory_order_acquire);
}

/** Frees the units and overflow pages of the lane's former transaction. Only for lane_begin(). */
void lane_free_former_body(struct sessions *sessions, struct layout_lane *lane, uint64_t former_word);

/** Starts the record of a new transaction, which counts as aborted without a reason if the process dies now. The session must be locked. The caller must
 *  record the lane afterwards: until then, a copy may still have the former transaction. */
static inline void lane_begin(struct sessions *sessions, struct layout_lane *lane, uint64_t sequence)
{
    uint64_t old = lane_get(lane);
    MC_ASSERT(sequence > lane_sequence(old) && sequence <= LANE_SEQUENCE_MAX);
    MC_ASSERT(lane_state(old) != LANE_PREPARED && lane_state(old) != LANE_COMMITTING);
    lane_set(lane, sequence, LANE_ABORTED, LANE_REASON_NONE);
    atomic_signal_fence(memory_order_seq_cst); /* later stores must not move before this one, in case the process is killed in between */
    if (lane_has_body(old) && (lane->first_unit != LAYOUT_INLINE || lane->failed_compare != OVERFLOW_NONE))
        lane_free_former_body(sessions, lane, old);
}

/** Like lane_put_body(), for a body that is only a reply of up to LAYOUT_INLINE_BYTES. Also stores the reply. */
static inline void lane_put_inline_reply(struct layout_lane *lane, const uint8_t *reply, uint32_t bytes)
{
    lane->failed_compare = OVERFLOW_NONE;
    lane->participant_count = lane->lock_count = 0;
    lane->first_unit = LAYOUT_INLINE;
    lane->redo_bytes = 0;
    lane->answer_bytes = bytes;
    memcpy(lane->body, reply, bytes);
}

#endif
