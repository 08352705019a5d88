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

#define SMALL_BYTES 8192u                  /* more than the records of a session or of the header take, or of a write to a page */
#define TINY_BYTES 512u                    /* more than the record of a write of a few lines takes */
#define SLACK_BYTES (UINT64_C(8) << 20)    /* of the ring, beyond its room: small records, and answers that must make room for others (sessions_make_room) */
#define FILL_BYTES (UINT64_C(8) << 20)     /* of records at which who fills a copy waits: more would leave the cache before they are sent */
#define FILL_WAITS_NS UINT64_C(20000000)   /* so long; then he is served like all others, who may use up the room for ever */
#define PIECE_BYTES (UINT64_C(256) << 10)  /* long bodies of lanes are recorded in pieces: they count for nothing before the lane's word */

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

/* ---- room ---- */

uint64_t changes_record_max(uint64_t redo_bytes)
{
    return redo_bytes + redo_bytes / PAGE_BYTES * sizeof(struct layout_writes) + RECORDING_BESIDE_BYTES;
}

uint64_t changes_room_min(uint64_t redo_bytes)
{
    return 4 * changes_record_max(redo_bytes);
}

/* Operations add their records before they give their room back: so what we see as taken may be too much, never too little. */
static bool has_room(const struct changes *changes, uint64_t most, uint64_t limit)
{
    uint64_t taken = atomic_load(&changes->taken), end = atomic_load(&changes->end);
    return end + taken + most - atomic_load(&changes->begin) <= limit;
}

/* writes: it is an operation that others may have to precede (segment_changes_hold). */
static bool waits_for_room(const struct changes *changes, uint64_t most, uint64_t limit, bool writes)
{
    enum recording_state state = atomic_load(&changes->state);
    return (state == RECORDING_ON || state == RECORDING_BEGINS) && (!has_room(changes, most, limit) || (writes && atomic_load(&changes->held)));
}

static void wait_for_room(struct changes *changes, uint64_t most, uint64_t limit, bool writes)
{
    bool fills = limit < changes->room;
    uint64_t until_ns = fills ? clock_mono_ns() + FILL_WAITS_NS : 0;
    atomic_fetch_add(&changes->waiting, 1); /* and look again: whoever makes room later sees it */
    atomic_fetch_add(&changes->held_up, !fills);
    while (waits_for_room(changes, most, limit, writes)) {
        pthread_cond_wait(&changes->changed, &changes->lock); /* each time that records are dropped all are woken */
        limit = fills && clock_mono_ns() > until_ns ? changes->room : limit;
    }
    atomic_fetch_sub(&changes->held_up, !fills);
    atomic_fetch_sub(&changes->waiting, 1);
}

/* A thread records one of them at a time, and the slack has room for one of each thread. So they need not be counted, which would cost each write two locked
 * instructions on a line that all threads read. */
static inline bool is_tiny(uint64_t most)
{
    return most <= TINY_BYTES;
}

static bool take(struct changes **from, uint64_t most, uint64_t limit, bool writes, bool wait)
{
    struct changes *changes = *from;
    MC_ASSERT(most <= limit);
    pthread_mutex_lock(&changes->lock);
    if (wait)
        wait_for_room(changes, most, limit, writes);
    bool room = wait || !waits_for_room(changes, most, limit, writes);
    if (atomic_load(&changes->state) == RECORDING_OFF)
        *from = NULL;
    else if (room && !is_tiny(most))
        atomic_fetch_add(&changes->taken, most);
    pthread_mutex_unlock(&changes->lock);
    return room;
}

/* Small ones take no lock as long as a quarter of the room is free. All threads together may so take too much, but no more than there is slack. */
bool recording_take(struct changes **changes, uint64_t most, bool wait)
{
    if (most > SMALL_BYTES || !has_room(*changes, most, (*changes)->room / 4 * 3) || atomic_load_explicit(&(*changes)->held, memory_order_relaxed))
        return take(changes, most, (*changes)->room, true, wait);
    if (!is_tiny(most))
        atomic_fetch_add(&(*changes)->taken, most);
    return true;
}

struct changes *recording_take_rest(struct changes *changes, uint64_t most)
{
    uint64_t limit = changes->room / 2 < FILL_BYTES ? changes->room / 2 : FILL_BYTES;
    (void)take(&changes, most, limit, false, true);
    return changes;
}

/* For a few small ones, so that they hardly ever wait: who opens a session may be a thread that others need. Returns changes, or NULL. */
static struct changes *take_small(struct changes *changes)
{
    if (changes)
        (void)take(&changes, SMALL_BYTES, changes->room + SLACK_BYTES / 2, false, true);
    return changes;
}

static void wake(struct changes *changes)
{
    if (atomic_load(&changes->waiting) == 0)
        return;
    pthread_mutex_lock(&changes->lock);
    pthread_cond_broadcast(&changes->changed);
    pthread_mutex_unlock(&changes->lock);
}

/* As long as there are records, who waits for room is woken when they are dropped: one who waits long would cost each operation a lock. */
void recording_give(struct changes *changes, uint64_t most)
{
    if (is_tiny(most))
        return;
    atomic_fetch_sub(&changes->taken, most);
    if (atomic_load(&changes->end) == atomic_load(&changes->begin))
        wake(changes);
}

/* ---- putting ---- */

/* A record that is being filled: where the next range and its bytes go. */
struct put {
    struct changes *changes;
    struct change_record *record; /* NULL: nobody takes records */
    struct change_range *range;
    uint8_t *data;
    uint64_t bytes;
    uint64_t end; /* position behind it; LAYOUT_LACKING: it has none */
};

/* Where the ring has this position. A division would take longer than all else. */
static ALWAYS_INLINE uint8_t *place_of(struct changes *changes, uint64_t position)
{
    uint64_t place = position - atomic_load_explicit(&changes->lap, memory_order_relaxed);
    if (__builtin_expect(place >= changes->ring_bytes, 0)) {
        place = position % changes->ring_bytes;
        atomic_store_explicit(&changes->lap, position - place, memory_order_relaxed);
    }
    return changes->ring + place;
}

/* Here the record gets its place in the order of all. */
static ALWAYS_INLINE struct put put_begin(struct changes *changes, uint32_t ranges, uint64_t data_bytes)
{
    struct put put = {.changes = changes,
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
    put.record = (void *)place_of(changes, at);
    put.record->range_count = ranges;
    put.range = put.record->range;
    put.data = (uint8_t *)(put.range + ranges);
    return put;
}

static ALWAYS_INLINE void put_at(struct put *put, uint64_t place, const void *from, uint64_t bytes)
{
    if (!put->record)
        return;
    *put->range++ = (struct change_range){place, bytes};
    copy_out(put->data, from, bytes);
    put->data += bytes;
}

static ALWAYS_INLINE void put_in_segment(struct put *put, uint64_t place, uint64_t bytes)
{
    put_at(put, place, put->changes->segment->object.base + place, bytes);
}

/* Bytes of the mapped segment, or of the annex. */
static void put_bytes(struct put *put, const void *from, uint64_t bytes)
{
    const struct segment *segment = put->changes->segment;
    const uint8_t *at = from, *base = segment->object.base;
    bool in_segment = at >= base && at < base + segment->object.mapped_bytes;
    put_at(put, in_segment ? (uint64_t)(at - base) : CHANGE_IN_ANNEX | (uint64_t)(at - segment->sessions.overflow.base), from, bytes);
}

/* Release: who sees its length sees the whole record. */
static ALWAYS_INLINE void put_end(const struct put *put)
{
    if (put->record)
        atomic_store_explicit(&put->record->bytes, (uint32_t)put->bytes, memory_order_release);
}

/* ---- bytes ---- */

static inline uint64_t counters_bytes(uint64_t offset, uint64_t length)
{
    return length ? ((offset + length - 1) / PAGE_BYTES - offset / PAGE_BYTES + 1) * sizeof(struct layout_writes) : 0;
}

/* Where the journal has the stripes of a range, whose sequences are odd. What it lacks of one, another record does not bring. */
static ALWAYS_INLINE void note_recorded(const struct put *put, uint64_t offset, uint64_t length)
{
    struct stripe *stripes = put->changes->segment->stripes;
    for (uint64_t i = offset >> STRIPE_SHIFT; length > 0 && i <= (offset + length - 1) >> STRIPE_SHIFT; i++)
        if (atomic_load_explicit(&stripes[i].recorded, memory_order_relaxed) != LAYOUT_LACKING)
            atomic_store_explicit(&stripes[i].recorded, put->end, memory_order_relaxed);
}

static ALWAYS_INLINE void put_range(struct put *put, uint64_t offset, uint64_t length, uint64_t counters)
{
    if (put->changes->journaled)
        note_recorded(put, offset, length);
    put_in_segment(put, put->changes->data_place + offset, length);
    put_in_segment(put, put->changes->writes_place + offset / PAGE_BYTES * sizeof(struct layout_writes), counters);
}

static ALWAYS_INLINE void record_range(struct changes *changes, uint64_t offset, uint64_t length, uint64_t counters)
{
    struct put put = put_begin(changes, 2, length + counters);
    put_range(&put, offset, length, counters);
    put_end(&put);
}

void recording_put_range(struct changes *changes, uint64_t offset, uint64_t length)
{
    uint64_t counters = counters_bytes(offset, length);
    if (counters == sizeof(struct layout_writes)) /* most are in one page: a known length makes the code shorter */
        record_range(changes, offset, length, sizeof(struct layout_writes));
    else
        record_range(changes, offset, length, counters);
}

/* ---- transactions ---- */

void recording_bytes(struct changes *changes, const void *bytes, uint64_t count)
{
    for (uint64_t at = 0; changes && at < count; at += PIECE_BYTES) {
        uint64_t piece = count - at < PIECE_BYTES ? count - at : PIECE_BYTES;
        struct put put = put_begin(changes, 1, piece);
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
            lane_bytes += near_part.bytes; /* it begins where the head ends */
        else
            recording_bytes(changes, near_part.at, near_part.bytes);
    }
    for (uint32_t i = 0; i < ranges; i++)
        bytes += redo->range[i].length + counters_bytes(redo->range[i].offset, redo->range[i].length);
    struct put put = put_begin(changes, 2 * ranges + (lane != NULL), bytes + (lane ? lane_bytes : 0));
    for (uint32_t i = 0; i < ranges; i++)
        put_range(&put, redo->range[i].offset, redo->range[i].length, counters_bytes(redo->range[i].offset, redo->range[i].length));
    if (lane)
        put_bytes(&put, lane, lane_bytes);
    put_end(&put);
}

void recording_sum(struct changes *changes, uint32_t stripe, const struct stripe_sum *sum)
{
    struct put put = put_begin(changes, 1, sizeof *sum);
    put_at(&put, CHANGE_COMPARE | stripe, sum, sizeof *sum);
    put_end(&put);
}

void recording_annex_given(struct changes *changes, uint64_t offset, uint64_t bytes)
{
    if (!changes)
        return;
    struct put put = put_begin(changes, 1, 0);
    if (put.record)
        *put.range = (struct change_range){CHANGE_IN_ANNEX | CHANGE_ZEROS | offset, bytes};
    put_end(&put);
}

void recording_session(struct changes *changes, const struct layout_session *session)
{
    changes = take_small(changes);
    if (!changes)
        return;
    const struct layout_header *header = changes->segment->header;
    struct put put = put_begin(changes, 2 + LANES, 8 + offsetof(struct layout_session, lane) + LANES * RECORDING_WORD);
    put_bytes(&put, &header->transaction_generation, 8);
    put_bytes(&put, session, offsetof(struct layout_session, lane));
    for (uint32_t i = 0; i < LANES; i++)
        put_bytes(&put, &session->lane[i], RECORDING_WORD);
    put_end(&put);
    recording_give(changes, SMALL_BYTES);
}

/* ---- the header ---- */

/* Two threads may change different fields and come here in any order: each reads them after its record has its place, so that the later one has both. */
static void put_header(struct changes *changes)
{
    const struct layout_header *header = changes->segment->header;
    uint64_t bytes = 0;
    for (uint32_t i = 0; i < CHANGE_FIELDS; i++)
        bytes += change_fields[i].bytes;
    struct put put = put_begin(changes, CHANGE_FIELDS, bytes);
    const uint64_t cut = atomic_load(&header->cap_word) & ~UINT64_C(1), id = atomic_load(&header->copy.bytes_id); /* the copy has no capture */
    const uint64_t bytes_id = id ? id : header->fixed.id;
    const uint32_t filling = atomic_load(&changes->filling);
    const uint64_t served = atomic_load(&header->copy.generation), generation = served > 0 ? served - 1 : 0; /* see segment_renew() */
    const void *others[CHANGE_FIELDS] = {[CHANGE_CUT] = &cut, [CHANGE_FILLING] = &filling, [CHANGE_BYTES_ID] = &bytes_id, [CHANGE_GENERATION] = &generation};
    for (uint32_t i = 0; i < CHANGE_FIELDS; i++)
        put_at(&put, change_fields[i].offset, others[i] ? others[i] : (const uint8_t *)header + change_fields[i].offset, change_fields[i].bytes);
    put_end(&put);
}

void recording_header(struct changes *changes)
{
    changes = take_small(changes);
    if (!changes)
        return;
    put_header(changes);
    recording_give(changes, SMALL_BYTES);
}

/* ---- life ---- */

static uint64_t ring_bytes(uint64_t room)
{
    return round_up(room + SLACK_BYTES, LAYOUT_HUGE_BYTES);
}

enum mcomp_status changes_ring_open(struct changes_ring *out, uint64_t room, struct err *err)
{
    uint64_t bytes = ring_bytes(room);
    int fd = memfd_create("mcomp-changes", MFD_CLOEXEC), failed = fd < 0 ? errno : 0;
    while (fd >= 0 && (failed = posix_fallocate(fd, 0, (off_t)bytes)) == EINTR) /* else a store may end the process later */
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

/* Room beside that of others for the longest that is prepared, if an earlier server had longer redo records. */
static uint64_t room_for_prepared(const struct segment *segment)
{
    uint64_t most = 0;
    for (uint32_t session = 0, lane = 0; segment_next_prepared(segment, &session, &lane); lane++) {
        struct layout_lane *record = lane_at(&segment->sessions, (uint64_t)session * LANES + lane);
        struct lane_body body;
        lane_body_get(&segment->sessions, record, lane_get(record), &body);
        most = body.redo_bytes > most ? body.redo_bytes : most;
    }
    return most > segment->redo_bytes ? changes_record_max(most) : 0;
}

enum mcomp_status segment_changes_open(struct segment *segment, uint64_t room, struct changes_ring *ring, struct err *err)
{
    MC_ASSERT(!segment->recorder && room >= changes_room_min(segment->redo_bytes));
    struct changes *changes = aligned_alloc(_Alignof(struct changes), sizeof *changes);
    if (!changes)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for records of changes");
    memset(changes, 0, sizeof *changes);
    changes->segment = segment;
    changes->data_place = (uint64_t)(segment->bytes - segment->object.base);
    changes->writes_place = (uint64_t)((const uint8_t *)segment->preserve.writes - segment->object.base);
    changes->room = room + room_for_prepared(segment);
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
    layout_stop_reading(segment->header); /* who reads the memory itself asks nobody whether another copy is served by now */
    return MCOMP_OK;
}

/* ---- on and off ----
 * While nobody records, operations look at a pointer and go on: they take no room, and make no records. So it takes three steps to begin, and nobody waits:
 *
 *   1. The pointer is set. From now on whoever begins an operation takes room for its records, but none are made.
 *   2. All are waited for who may have looked before. Who changes bytes and has no session is inside the gate from before the stores until all is over, or is
 *      turned back there and begins again (gate_begin_recording, has_to_record). Who has a session looks while its lock is held, so that who gets the lock
 *      later comes after him. Who restores looks once more when he has the permits (operations.c). The header's fields are stored before the look.
 *   3. Records are made. What was stored before, and is in no record, is found by whoever fills the copy from now on: he reads stripes with their permits,
 *      sessions with their locks, and the header after step 3.
 *
 * An operation that is under way at step 3 may record a part of what it does: its end. That does no harm either, for the copy is not whole, and what the
 * operation changes is read, with the same permits and locks, when it is over.
 * To end it, the steps are taken back. Who has room returns it when he has done, and who waits for some goes on without (recording_take). One who has been in
 * put_begin for so long may still put a record of what he did into the ring. It is a true one at that place, whatever has begun since. */

/* What is left from the last time, without those that are being written: they are taken with the next ones. */
static void drop_rest(struct segment *segment)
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
        if (!equal) /* first: each header's record from there on says so */
            atomic_store(&changes->filling, true);
        return segment_changes_end(segment);
    }
    MC_ASSERT(atomic_load(&changes->state) == RECORDING_OFF);
    drop_rest(segment);
    uint64_t first = atomic_load(&changes->begin);
    atomic_store(&changes->filling, !equal);
    atomic_store(&changes->state, RECORDING_BEGINS);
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

void segment_changes_need_all(struct segment *segment, bool all)
{
    atomic_store(&segment->recorder->all, all);
}

void segment_renew(struct segment *segment)
{
    atomic_fetch_add(&segment->header->copy.generation, 2);
}

static void let_go_on(struct changes *changes, enum recording_state state)
{
    pthread_mutex_lock(&changes->lock);
    atomic_store(&changes->state, state);
    pthread_cond_broadcast(&changes->changed);
    pthread_mutex_unlock(&changes->lock);
}

void segment_changes_stop(struct segment *segment)
{
    gate_end_recording(&segment->gate); /* first: who finds that nobody records must get in */
    let_go_on(segment->recorder, RECORDING_OFF);
    segment->changes = segment->sessions.changes = NULL;
}

void segment_changes_abandon(struct segment *segment)
{
    let_go_on(segment->recorder, RECORDING_COUNTED);
}

void segment_mark(struct segment *segment)
{
    atomic_fetch_or(&segment->header->needs, LAYOUT_NEEDS_COPY);
}

void segment_unmark(struct segment *segment)
{
    atomic_fetch_and(&segment->header->needs, ~(uint64_t)LAYOUT_NEEDS_COPY);
}

void recording_free(struct changes *changes)
{
    if (!changes)
        return;
    uint64_t begin = atomic_load(&changes->begin), left = atomic_load(&changes->end) - begin;
    if (!changes->own.memory) /* the next segment needs it as it was */
        memset(changes->ring + begin % changes->ring_bytes, 0, left < changes->ring_bytes ? left : changes->ring_bytes);
    changes_ring_close(&changes->own);
    pthread_cond_destroy(&changes->changed);
    pthread_mutex_destroy(&changes->lock);
    free(changes->followed);
    free(changes);
}

/* ---- taking ---- */

uint64_t segment_changes_end(const struct segment *segment)
{
    return atomic_load(&segment->recorder->end);
}

size_t segment_changes_get(struct segment *segment, uint64_t from, size_t most, const uint8_t **records)
{
    const struct changes *changes = segment->recorder;
    uint64_t end = atomic_load(&changes->end);
    uint8_t *first = changes->ring + from % changes->ring_bytes;
    size_t bytes = 0;
    MC_ASSERT(from >= atomic_load(&changes->begin) && from <= end);
    while (from + bytes < end) { /* behind the end of a full ring is its beginning */
        const struct change_record *record = (void *)(first + bytes);
        uint32_t length = atomic_load_explicit(&record->bytes, memory_order_acquire);
        if (length == 0 || (bytes > 0 && bytes + length > most) || bytes + length > changes->ring_bytes)
            break;
        bytes += length;
    }
    *records = first;
    return bytes;
}

void segment_changes_prefault(struct segment *segment)
{
    const struct changes *changes = segment->recorder;
    for (uint64_t at = 0; at < changes->ring_bytes; at += LAYOUT_HUGE_BYTES) /* in steps: others may have to wait for each */
        (void)madvise(changes->ring + at, LAYOUT_HUGE_BYTES, MADV_POPULATE_WRITE);
}

void segment_changes_drop(struct segment *segment, uint64_t until)
{
    struct changes *changes = segment->recorder;
    uint64_t begin = atomic_load(&changes->begin);
    MC_ASSERT(until >= begin && until <= atomic_load(&changes->end));
    memset(changes->ring + begin % changes->ring_bytes, 0, until - begin);
    atomic_store(&changes->begin, until);
    wake(changes);
}

bool segment_changes_hold_up(const struct segment *segment)
{
    return atomic_load(&segment->recorder->held_up) > 0;
}

void segment_changes_hold(struct segment *segment, bool hold)
{
    struct changes *changes = segment->recorder;
    if (atomic_exchange(&changes->held, hold) && !hold)
        wake(changes);
}
