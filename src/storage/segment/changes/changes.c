/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/changes/changes.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/clock.h"
#include "storage/segment/changes/recording.h"
#include "storage/segment/copy.h"
#include "storage/segment/internal.h"
#include "storage/segment/redo.h"
#include "storage/segment/txn/transaction.h"

#define SMALL_BYTES 8192u                  /* upper bound for a session, header or single-page write record */
#define TINY_BYTES 512u                    /* upper bound for the record of a write of a few lines */
#define SLACK_BYTES (UINT64_C(8) << 20)    /* extra ring space for small records and for evicted replies (sessions_make_room) */
#define FILL_BYTES (UINT64_C(8) << 20)     /* backlog at which a resync pauses; more would fall out of the CPU cache before being sent */
#define FILL_PAUSE_NS UINT64_C(20000000)   /* maximum pause; the resync then competes with writers, so that they cannot starve it */
#define PIECE_BYTES (UINT64_C(256) << 10)  /* large lane bodies are recorded in pieces; they take effect only with the lane's state word */

const struct change_field change_fields[CHANGE_FIELDS] = {
    [CHANGE_CUT] = {offsetof(struct layout_header, cap_word), 8},
    [CHANGE_ROUND] = {offsetof(struct layout_header, max_round), 4},
    [CHANGE_RESTORE] = {offsetof(struct layout_header, restoring), offsetof(struct layout_header, unused_c) - offsetof(struct layout_header, restoring)},
    [CHANGE_OWNER] = {offsetof(struct layout_header, owner_number), 8},
    [CHANGE_FILLING] = {offsetof(struct layout_header, copy.filling), 4},
    [CHANGE_BYTES_ID] = {offsetof(struct layout_header, copy.bytes_id), 8},
    [CHANGE_GENERATION] = {offsetof(struct layout_header, copy.generation), 8},
};

static inline uint64_t round_up(uint64_t value, uint64_t unit)
{
    return (value + unit - 1) / unit * unit;
}

/* ---- log space ---- */

uint64_t changes_record_max(uint64_t redo_bytes)
{
    return redo_bytes + redo_bytes / PAGE_BYTES * sizeof(struct layout_writes) + RECORDING_EXTRA_BYTES;
}

uint64_t changes_min_capacity(uint64_t redo_bytes)
{
    return 4 * changes_record_max(redo_bytes);
}

/* Operations append their records before releasing their reservation, so this may overestimate usage but never underestimates it. */
static bool has_space(const struct changes *changes, uint64_t max_bytes, uint64_t limit)
{
    uint64_t taken = atomic_load(&changes->taken), end = atomic_load(&changes->end);
    return end + taken + max_bytes - atomic_load(&changes->begin) <= limit;
}

/* Returns true if a reservation must wait. `writes` is set for writers, which segment_changes_hold() also blocks. */
static bool must_wait(const struct changes *changes, uint64_t max_bytes, uint64_t limit, bool writes)
{
    enum recording_state state = atomic_load(&changes->state);
    return (state == RECORDING_ON || state == RECORDING_STARTING) && (!has_space(changes, max_bytes, limit) || (writes && atomic_load(&changes->held)));
}

static void wait_for_space(struct changes *changes, uint64_t max_bytes, uint64_t limit, bool writes)
{
    bool is_resync = limit < changes->room;
    uint64_t until_ns = is_resync ? clock_mono_ns() + FILL_PAUSE_NS : 0;
    atomic_fetch_add(&changes->waiting, 1); /* then recheck: a thread that frees space after this sees the waiter */
    atomic_fetch_add(&changes->held_up, !is_resync);
    while (must_wait(changes, max_bytes, limit, writes)) {
        pthread_cond_wait(&changes->changed, &changes->lock); /* every drop of records wakes all waiters */
        limit = is_resync && clock_mono_ns() > until_ns ? changes->room : limit;
    }
    atomic_fetch_sub(&changes->held_up, !is_resync);
    atomic_fetch_sub(&changes->waiting, 1);
}

/* Tiny records need no reservation: each thread writes one at a time, and the slack holds one per thread. This saves each write two atomic instructions on a
 * shared cache line. */
static inline bool is_tiny(uint64_t max_bytes)
{
    return max_bytes <= TINY_BYTES;
}

static bool reserve_locked(struct changes **from, uint64_t max_bytes, uint64_t limit, bool writes, bool wait)
{
    struct changes *changes = *from;
    MC_ASSERT(max_bytes <= limit);
    pthread_mutex_lock(&changes->lock);
    if (wait)
        wait_for_space(changes, max_bytes, limit, writes);
    bool room = wait || !must_wait(changes, max_bytes, limit, writes);
    if (atomic_load(&changes->state) == RECORDING_OFF)
        *from = NULL;
    else if (room && !is_tiny(max_bytes))
        atomic_fetch_add(&changes->taken, max_bytes);
    pthread_mutex_unlock(&changes->lock);
    return room;
}

/* Small reservations skip the lock while a quarter of the log is free. Concurrent threads may overcommit, but by no more than the slack. */
bool recording_reserve(struct changes **changes, uint64_t max_bytes, bool wait)
{
    if (max_bytes > SMALL_BYTES || !has_space(*changes, max_bytes, (*changes)->room / 4 * 3) || atomic_load_explicit(&(*changes)->held, memory_order_relaxed))
        return reserve_locked(changes, max_bytes, (*changes)->room, true, wait);
    if (!is_tiny(max_bytes))
        atomic_fetch_add(&(*changes)->taken, max_bytes);
    return true;
}

struct changes *recording_reserve_for_fill(struct changes *changes, uint64_t max_bytes)
{
    uint64_t limit = changes->room / 2 < FILL_BYTES ? changes->room / 2 : FILL_BYTES;
    (void)reserve_locked(&changes, max_bytes, limit, false, true);
    return changes;
}

/* Reserves space for a few small records, using the slack so that it rarely blocks: the caller may be a thread that others depend on.
 * Returns `changes`, or NULL if recording is off. */
static struct changes *reserve_small(struct changes *changes)
{
    if (changes)
        (void)reserve_locked(&changes, SMALL_BYTES, changes->room + SLACK_BYTES / 2, false, true);
    return changes;
}

static void wake_waiters(struct changes *changes)
{
    if (atomic_load(&changes->waiting) == 0)
        return;
    pthread_mutex_lock(&changes->lock);
    pthread_cond_broadcast(&changes->changed);
    pthread_mutex_unlock(&changes->lock);
}

/* While the log has records, waiters are woken only when those are dropped. Waking them here would cost every operation a lock during a long wait. */
void recording_release(struct changes *changes, uint64_t max_bytes)
{
    if (is_tiny(max_bytes))
        return;
    atomic_fetch_sub(&changes->taken, max_bytes);
    if (atomic_load(&changes->end) == atomic_load(&changes->begin))
        wake_waiters(changes);
}

/* ---- appending ---- */

/* A record under construction, with cursors for its next range and data. */
struct record_builder {
    struct changes *changes;
    struct change_record *record; /* NULL if recording is off */
    struct change_range *range;
    uint8_t *data;
    uint64_t bytes;
    uint64_t end; /* position after the record, or LAYOUT_LACKING if it has none */
};

/* Returns the ring address of a log position. The cached lap avoids a division, which would dominate the cost. */
static ALWAYS_INLINE uint8_t *ring_address(struct changes *changes, uint64_t position)
{
    uint64_t place = position - atomic_load_explicit(&changes->lap, memory_order_relaxed);
    if (__builtin_expect(place >= changes->ring_bytes, 0)) {
        place = position % changes->ring_bytes;
        atomic_store_explicit(&changes->lap, position - place, memory_order_relaxed);
    }
    return changes->ring + place;
}

/* Allocates a record at the end of the log, which fixes its position in the global order. */
static ALWAYS_INLINE struct record_builder put_begin(struct changes *changes, uint32_t ranges, uint64_t data_bytes)
{
    struct record_builder put = {.changes = changes,
                      .bytes = round_up(sizeof(struct change_record) + ranges * sizeof(struct change_range) + data_bytes, 8),
                      .end = LAYOUT_LACKING};
    enum recording_state state = atomic_load(&changes->state);
    if (state != RECORDING_ON) {
        atomic_fetch_add(&changes->end, state == RECORDING_COUNTED ? put.bytes : 0);
        return put;
    }
    uint64_t at = atomic_fetch_add(&changes->end, put.bytes);
    put.end = at + put.bytes;
    MC_ASSERT(put.bytes <= UINT32_MAX && at + put.bytes - atomic_load(&changes->begin) <= changes->ring_bytes);
    put.record = (void *)ring_address(changes, at);
    put.record->range_count = ranges;
    put.range = put.record->range;
    put.data = (uint8_t *)(put.range + ranges);
    return put;
}

static ALWAYS_INLINE void put_at(struct record_builder *put, uint64_t place, const void *from, uint64_t bytes)
{
    if (!put->record)
        return;
    *put->range++ = (struct change_range){place, bytes};
    copy_out(put->data, from, bytes);
    put->data += bytes;
}

static ALWAYS_INLINE void put_in_segment(struct record_builder *put, uint64_t place, uint64_t bytes)
{
    put_at(put, place, put->changes->segment->object.base + place, bytes);
}

/* Adds a range from the mapped segment or the overflow area. */
static void put_bytes(struct record_builder *put, const void *from, uint64_t bytes)
{
    const struct segment *segment = put->changes->segment;
    const uint8_t *at = from, *base = segment->object.base;
    bool in_segment = at >= base && at < base + segment->object.mapped_bytes;
    put_at(put, in_segment ? (uint64_t)(at - base) : CHANGE_OVERFLOW | (uint64_t)(at - segment->sessions.overflow.base), from, bytes);
}

/* Publishes the record. The release store ensures that a reader who sees the length sees the contents. */
static ALWAYS_INLINE void put_end(const struct record_builder *put)
{
    if (put->record)
        atomic_store_explicit(&put->record->bytes, (uint32_t)put->bytes, memory_order_release);
}

/* ---- data ranges ---- */

static inline uint64_t counters_bytes(uint64_t offset, uint64_t length)
{
    return length ? ((offset + length - 1) / PAGE_BYTES - offset / PAGE_BYTES + 1) * sizeof(struct layout_writes) : 0;
}

/* Stores the record's end position in each stripe of the range; their sequences must be odd. A stripe missing from the journal stays marked as missing. */
static ALWAYS_INLINE void set_recorded_position(const struct record_builder *put, uint64_t offset, uint64_t length)
{
    struct stripe *stripes = put->changes->segment->stripes;
    for (uint64_t i = offset >> STRIPE_SHIFT; length > 0 && i <= (offset + length - 1) >> STRIPE_SHIFT; i++)
        if (atomic_load_explicit(&stripes[i].recorded, memory_order_relaxed) != LAYOUT_LACKING)
            atomic_store_explicit(&stripes[i].recorded, put->end, memory_order_relaxed);
}

static ALWAYS_INLINE void put_range(struct record_builder *put, uint64_t offset, uint64_t length, uint64_t counters)
{
    if (put->changes->journaled)
        set_recorded_position(put, offset, length);
    put_in_segment(put, put->changes->data_place + offset, length);
    put_in_segment(put, put->changes->writes_place + offset / PAGE_BYTES * sizeof(struct layout_writes), counters);
}

static ALWAYS_INLINE void record_range(struct changes *changes, uint64_t offset, uint64_t length, uint64_t counters)
{
    struct record_builder put = put_begin(changes, 2, length + counters);
    put_range(&put, offset, length, counters);
    put_end(&put);
}

void recording_put_range(struct changes *changes, uint64_t offset, uint64_t length)
{
    uint64_t counters = counters_bytes(offset, length);
    if (counters == sizeof(struct layout_writes)) /* common case: a constant length generates shorter code */
        record_range(changes, offset, length, sizeof(struct layout_writes));
    else
        record_range(changes, offset, length, counters);
}

/* ---- transactions ---- */

void recording_bytes(struct changes *changes, const void *bytes, uint64_t count)
{
    for (uint64_t at = 0; changes && at < count; at += PIECE_BYTES) {
        uint64_t piece = count - at < PIECE_BYTES ? count - at : PIECE_BYTES;
        struct record_builder put = put_begin(changes, 1, piece);
        put_bytes(&put, (const uint8_t *)bytes + at, piece);
        put_end(&put);
    }
}

void recording_put_lane(struct changes *changes, const struct redo_record *redo, struct layout_lane *lane, uint64_t lane_bytes, const struct lane_body *body)
{
    struct lane_place near_part, far_part;
    uint32_t ranges = redo ? redo->range_count : 0;
    uint64_t bytes = 0;
    if (body) {
        lane_body_places(&changes->segment->sessions, lane, body, &near_part, &far_part);
        recording_bytes(changes, far_part.at, far_part.bytes);
        if (body->first_unit == LAYOUT_INLINE)
            lane_bytes += near_part.bytes; /* an inline body directly follows the lane header */
        else
            recording_bytes(changes, near_part.at, near_part.bytes);
    }
    for (uint32_t i = 0; i < ranges; i++)
        bytes += redo->range[i].length + counters_bytes(redo->range[i].offset, redo->range[i].length);
    struct record_builder put = put_begin(changes, 2 * ranges + (lane != NULL), bytes + (lane ? lane_bytes : 0));
    for (uint32_t i = 0; i < ranges; i++)
        put_range(&put, redo->range[i].offset, redo->range[i].length, counters_bytes(redo->range[i].offset, redo->range[i].length));
    if (lane)
        put_bytes(&put, lane, lane_bytes);
    put_end(&put);
}

void recording_checksum(struct changes *changes, uint32_t stripe, const struct stripe_sum *sum)
{
    struct record_builder put = put_begin(changes, 1, sizeof *sum);
    put_at(&put, CHANGE_COMPARE | stripe, sum, sizeof *sum);
    put_end(&put);
}

void recording_overflow_freed(struct changes *changes, uint64_t offset, uint64_t bytes)
{
    if (!changes)
        return;
    struct record_builder put = put_begin(changes, 1, 0);
    if (put.record)
        *put.range = (struct change_range){CHANGE_OVERFLOW | CHANGE_ZEROS | offset, bytes};
    put_end(&put);
}

void recording_session(struct changes *changes, const struct layout_session *session)
{
    changes = reserve_small(changes);
    if (!changes)
        return;
    const struct layout_header *header = changes->segment->header;
    struct record_builder put = put_begin(changes, 2 + LANES, 8 + offsetof(struct layout_session, lane) + LANES * RECORDING_WORD);
    put_bytes(&put, &header->transaction_generation, 8);
    put_bytes(&put, session, offsetof(struct layout_session, lane));
    for (uint32_t i = 0; i < LANES; i++)
        put_bytes(&put, &session->lane[i], RECORDING_WORD);
    put_end(&put);
    recording_release(changes, SMALL_BYTES);
}

/* ---- the header ---- */

/* Two threads may change different fields and get here in either order. Each reads the fields after allocating its record, so the later record has both
 * changes. */
static void put_header(struct changes *changes)
{
    const struct layout_header *header = changes->segment->header;
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < CHANGE_FIELDS; i++)
        bytes += change_fields[i].bytes;
    struct record_builder put = put_begin(changes, CHANGE_FIELDS, bytes);
    const uint64_t cut = atomic_load(&header->cap_word) & ~UINT64_C(1), id = atomic_load(&header->copy.bytes_id); /* clear the capture bit for the copy */
    const uint64_t bytes_id = id ? id : header->fixed.id;
    const uint32_t filling = atomic_load(&changes->filling);
    const uint64_t served = atomic_load(&header->copy.generation), generation = served > 0 ? served - 1 : 0; /* see segment_bump_generation() */
    const void *others[CHANGE_FIELDS] = {[CHANGE_CUT] = &cut, [CHANGE_FILLING] = &filling, [CHANGE_BYTES_ID] = &bytes_id, [CHANGE_GENERATION] = &generation};
    for (uint32_t i = 0; i < CHANGE_FIELDS; i++)
        put_at(&put, change_fields[i].offset, others[i] ? others[i] : (const uint8_t *)header + change_fields[i].offset, change_fields[i].bytes);
    put_end(&put);
}

void recording_header(struct changes *changes)
{
    changes = reserve_small(changes);
    if (!changes)
        return;
    put_header(changes);
    recording_release(changes, SMALL_BYTES);
}

/* ---- lifecycle ---- */

static uint64_t ring_bytes(uint64_t room)
{
    return round_up(room + SLACK_BYTES, LAYOUT_HUGE_BYTES);
}

enum mcomp_status changes_ring_open(struct changes_ring *out, uint64_t room, struct err *err)
{
    uint64_t bytes = ring_bytes(room);
    int fd = memfd_create("mcomp-changes", MFD_CLOEXEC), failed = fd < 0 ? errno : 0;
    while (fd >= 0 && (failed = posix_fallocate(fd, 0, (off_t)bytes)) == EINTR) /* otherwise a later store could raise SIGBUS */
        continue;
    if (failed) {
        enum mcomp_status code = err_sys(err, failed, "get memory for %" PRIu64 " bytes of records", bytes);
        if (fd >= 0)
            close(fd);
        return code;
    }
    uint8_t *ring = mmap(NULL, 2 * bytes, PROT_NONE, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1, 0);
    bool mapped = ring != MAP_FAILED && mmap(ring, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd, 0) != MAP_FAILED &&
                  mmap(ring + bytes, bytes, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_FIXED, fd, 0) != MAP_FAILED;
    failed = errno;
    close(fd);
    if (!mapped) {
        if (ring != MAP_FAILED)
            munmap(ring, 2 * bytes);
        return err_sys(err, failed, "map %" PRIu64 " bytes of records", bytes);
    }
    madvise(ring, 2 * bytes, MADV_DONTDUMP);
    *out = (struct changes_ring){ring, bytes};
    return MCOMP_OK;
}

void changes_ring_close(struct changes_ring *ring)
{
    if (ring->memory)
        munmap(ring->memory, 2 * ring->bytes);
    *ring = (struct changes_ring){0};
}

/* Returns the extra capacity needed for the largest prepared transaction, in case an earlier server allowed larger redo records. */
static uint64_t prepared_capacity(const struct segment *segment)
{
    uint64_t max_bytes = 0;
    for (uint32_t session = 0, lane = 0; segment_next_prepared(segment, &session, &lane); lane++) {
        struct layout_lane *record = lane_at(&segment->sessions, (uint64_t)session * LANES + lane);
        struct lane_body body;
        lane_body_get(&segment->sessions, record, lane_get(record), &body);
        max_bytes = body.redo_bytes > max_bytes ? body.redo_bytes : max_bytes;
    }
    return max_bytes > segment->redo_bytes ? changes_record_max(max_bytes) : 0;
}

enum mcomp_status segment_changes_open(struct segment *segment, uint64_t room, struct changes_ring *ring, struct err *err)
{
    MC_ASSERT(!segment->recorder && room >= changes_min_capacity(segment->redo_bytes));
    struct changes *changes = aligned_alloc(_Alignof(struct changes), sizeof *changes);
    if (!changes)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for records of changes");
    memset(changes, 0, sizeof *changes);
    changes->segment = segment;
    changes->data_place = (uint64_t)(segment->bytes - segment->object.base);
    changes->writes_place = (uint64_t)((const uint8_t *)segment->preserve.writes - segment->object.base);
    changes->room = room + prepared_capacity(segment);
    changes->followed = calloc(segment_stripes(segment), sizeof *changes->followed);
    enum mcomp_status code = changes->followed ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for records of changes");
    if (code == MCOMP_OK && (!ring || ring->bytes < ring_bytes(changes->room)))
        code = changes_ring_open(ring = &changes->own, changes->room, err);
    if (code != MCOMP_OK) {
        free(changes->followed);
        free(changes);
        return code;
    }
    changes->ring = ring->memory;
    changes->ring_bytes = ring->bytes;
    pthread_mutex_init(&changes->lock, NULL);
    pthread_cond_init(&changes->changed, NULL);
    segment->recorder = changes;
    layout_stop_reading(segment->header); /* direct readers would not notice a failover to another copy */
    return MCOMP_OK;
}

/* ---- starting and stopping ----
 * While recording is off, operations only test a pointer: they reserve no space and append no records. Starting takes three steps, none of which blocks
 * them:
 *
 *   1. Set the pointer. New operations now reserve space, but append nothing yet.
 *   2. Wait for operations that may have read the old pointer. A writer without a session is inside the gate from before its stores until it is done, or is
 *      refused there and retries (gate_begin_recording, has_to_record). An operation with a session reads the pointer under the session lock, so taking that
 *      lock waits for it. A restore rereads the pointer once it holds the permits (operations.c). Header fields are stored before the pointer is read.
 *   3. Start appending. The resync picks up earlier, unrecorded stores: it reads stripes under their permits, sessions under their locks, and the header
 *      after step 3.
 *
 * An operation in progress at step 3 may record only its tail. This is harmless: the copy is not in sync yet, and the resync reads the affected data under
 * the same permits and locks after the operation completes.
 * Stopping reverses the steps. Operations release their reservations when done, and waiters continue without one (recording_reserve). A thread delayed in
 * put_begin may still append its record. That record is correct at its position, even if recording has restarted since. */

/* Drops the records left over from the previous recording, waiting for any that are still being written. */
static void drop_leftovers(struct segment *segment)
{
    const uint8_t *records;
    uint64_t at = atomic_load(&segment->recorder->begin), end = segment_changes_end(segment);
    while (at < end) {
        size_t bytes = segment_changes_get(segment, at, SIZE_MAX, &records);
        if (bytes == 0)
            sched_yield();
        at += bytes;
        segment_changes_drop(segment, at);
    }
}

uint64_t segment_changes_start(struct segment *segment, bool equal)
{
    struct changes *changes = segment->recorder;
    if (atomic_load(&changes->state) == RECORDING_ON) {
        if (!equal) /* set first, so that every later header record carries the flag */
            atomic_store(&changes->filling, true);
        return segment_changes_end(segment);
    }
    MC_ASSERT(atomic_load(&changes->state) == RECORDING_OFF);
    drop_leftovers(segment);
    uint64_t first = atomic_load(&changes->begin);
    atomic_store(&changes->filling, !equal);
    atomic_store(&changes->state, RECORDING_STARTING);
    segment->changes = segment->sessions.changes = changes;
    gate_begin_recording(&segment->gate);
    for (uint32_t number = 0; number < segment->sessions.count; number++) {
        segment_session_lock(segment, number);
        segment_session_unlock(segment, number);
    }
    atomic_store(&changes->state, RECORDING_ON);
    recording_header(changes);
    return first;
}

void segment_changes_record_all(struct segment *segment, bool all)
{
    atomic_store(&segment->recorder->all, all);
}

void segment_bump_generation(struct segment *segment)
{
    atomic_fetch_add(&segment->header->copy.generation, 2);
}

static void set_state_and_wake(struct changes *changes, enum recording_state state)
{
    pthread_mutex_lock(&changes->lock);
    atomic_store(&changes->state, state);
    pthread_cond_broadcast(&changes->changed);
    pthread_mutex_unlock(&changes->lock);
}

void segment_changes_stop(struct segment *segment)
{
    gate_end_recording(&segment->gate); /* first, so that the gate admits writers that see recording off */
    set_state_and_wake(segment->recorder, RECORDING_OFF);
    segment->changes = segment->sessions.changes = NULL;
}

void segment_changes_abandon(struct segment *segment)
{
    set_state_and_wake(segment->recorder, RECORDING_COUNTED);
}

void segment_mark_replicated(struct segment *segment)
{
    atomic_fetch_or(&segment->header->needs, LAYOUT_NEEDS_COPY);
}

void segment_unmark_replicated(struct segment *segment)
{
    atomic_fetch_and(&segment->header->needs, ~(uint64_t)LAYOUT_NEEDS_COPY);
}

void recording_free(struct changes *changes)
{
    if (!changes)
        return;
    uint64_t begin = atomic_load(&changes->begin), left = atomic_load(&changes->end) - begin;
    if (!changes->own.memory) /* a borrowed ring must be returned zeroed */
        memset(changes->ring + begin % changes->ring_bytes, 0, left < changes->ring_bytes ? left : changes->ring_bytes);
    changes_ring_close(&changes->own);
    pthread_cond_destroy(&changes->changed);
    pthread_mutex_destroy(&changes->lock);
    free(changes->followed);
    free(changes);
}

/* ---- consuming ---- */

uint32_t segment_stripes(const struct segment *segment)
{
    return (uint32_t)((segment->size - 1) / STRIPE_BYTES + 1);
}

uint64_t segment_changes_end(const struct segment *segment)
{
    return atomic_load(&segment->recorder->end);
}

size_t segment_changes_get(struct segment *segment, uint64_t from, size_t max_bytes, const uint8_t **records)
{
    const struct changes *changes = segment->recorder;
    uint64_t end = atomic_load(&changes->end);
    uint8_t *first = changes->ring + from % changes->ring_bytes;
    size_t bytes = 0;
    MC_ASSERT(from >= atomic_load(&changes->begin) && from <= end);
    while (from + bytes < end) { /* in a full ring, the oldest record follows the newest */
        const struct change_record *record = (void *)(first + bytes);
        uint32_t length = atomic_load_explicit(&record->bytes, memory_order_acquire);
        if (length == 0 || (bytes > 0 && bytes + length > max_bytes) || bytes + length > changes->ring_bytes)
            break;
        bytes += length;
    }
    *records = first;
    return bytes;
}

void segment_changes_prefault(struct segment *segment)
{
    const struct changes *changes = segment->recorder;
    for (uint64_t at = 0; at < changes->ring_bytes; at += LAYOUT_HUGE_BYTES) /* in steps, since each call may block other threads */
        (void)madvise(changes->ring + at, LAYOUT_HUGE_BYTES, MADV_POPULATE_WRITE);
}

void segment_changes_drop(struct segment *segment, uint64_t until)
{
    struct changes *changes = segment->recorder;
    uint64_t begin = atomic_load(&changes->begin);
    MC_ASSERT(until >= begin && until <= atomic_load(&changes->end));
    memset(changes->ring + begin % changes->ring_bytes, 0, until - begin);
    atomic_store(&changes->begin, until);
    wake_waiters(changes);
}

bool segment_changes_has_waiters(const struct segment *segment)
{
    return atomic_load(&segment->recorder->held_up) > 0;
}

void segment_changes_hold(struct segment *segment, bool hold)
{
    struct changes *changes = segment->recorder;
    if (atomic_exchange(&changes->held, hold) && !hold)
        wake_waiters(changes);
}
