/* SPDX-License-Identifier: Apache-2.0 */
#include "storage/segment/txn/sessions.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "storage/segment/changes/recording.h"
#include "storage/segment/copy.h"
#include "storage/segment/internal.h"
#include "storage/segment/txn/transaction.h"

#define BITS 64u
#define LONG_PART 8u                 /* a body that takes more than this part of all units lies in the annex */
#define ANSWER_KEPT_NS 2000000000u   /* so long after its end a transaction's answer may make room in the annex: whoever asked has it, or has gone */

static uint64_t words_for(uint64_t bits)
{
    return (bits + BITS - 1) / BITS;
}

void sessions_place(struct sessions *sessions, uint8_t *section, uint64_t section_bytes)
{
    sessions->table = (void *)section;
    sessions->units = section + section_bytes / 2;
}

enum mcomp_status sessions_init(struct sessions *sessions, uint64_t section_bytes, struct err *err)
{
    sessions->count = layout_sessions(section_bytes);
    sessions->unit_count = layout_units(section_bytes);
    uint64_t lanes = (uint64_t)sessions->count * LANES;
    sessions->session = calloc(sessions->count, sizeof *sessions->session);
    sessions->prepared_ns = calloc(lanes, sizeof *sessions->prepared_ns);
    sessions->is_prepared = calloc(words_for(lanes), sizeof *sessions->is_prepared);
    sessions->unit_used = calloc(words_for(sessions->unit_count), sizeof *sessions->unit_used);
    if (!sessions->session || !sessions->prepared_ns || !sessions->is_prepared || !sessions->unit_used) {
        sessions_free(sessions);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for %" PRIu32 " sessions", sessions->count);
    }
    for (uint32_t i = 0; i < sessions->count; i++)
        pthread_mutex_init(&sessions->session[i].lock, NULL);
    pthread_mutex_init(&sessions->lock, NULL);
    pthread_mutex_init(&sessions->unit_lock, NULL);
    return MCOMP_OK;
}

void sessions_free(struct sessions *sessions)
{
    free(sessions->session);
    free(sessions->prepared_ns);
    free(sessions->is_prepared);
    free(sessions->unit_used);
    overflow_close(&sessions->overflow);
    memset(sessions, 0, sizeof *sessions);
}

/** Keep in mind which transactions were never done in a session that ends. */
static void note_end(struct session *session, const struct layout_session *shared)
{
    if (session->generation == 0)
        return;
    session->ended = session->generation;
    for (uint32_t i = 0; i < LANES; i++)
        session->ended_words[i] = lane_get(&shared->lane[i]);
}

/** Adds a session that was just closed to its slot's list. If the process dies in between, the list is empty. */
static void remember_closed(struct layout_session *shared, uint64_t generation)
{
    uint64_t previous = atomic_exchange(&shared->closed_generation, 0);
    struct layout_closed_session entry = {.distance = previous && generation - previous <= UINT16_MAX ? (uint16_t)(generation - previous) : 0};
    for (uint32_t i = 0; i < LANES; i++)
        entry.parities |= (uint16_t)((lane_sequence(lane_get(&shared->lane[i])) & 1u) << i);
    memmove(shared->closed + 1, shared->closed, sizeof shared->closed - sizeof entry);
    shared->closed[0] = entry;
    atomic_store(&shared->closed_generation, generation);
}

/** Returns true if the list shows that the transaction was not the last one of its lane. Clients repeat only their latest, so it is a later one. */
static bool was_closed_before(const struct layout_session *shared, const struct lane_id *id)
{
    uint64_t generation = atomic_load(&shared->closed_generation);
    for (uint32_t i = 0; i < LAYOUT_CLOSED_SESSIONS && generation; i++) {
        if (generation == id->generation)
            return (id->sequence ^ ((uint64_t)shared->closed[i].parities >> id->lane)) & 1u;
        generation = shared->closed[i].distance ? generation - shared->closed[i].distance : 0;
    }
    return false;
}

void sessions_clear(struct sessions *sessions)
{
    for (uint32_t i = 0; i < sessions->count; i++) {
        note_end(&sessions->session[i], &sessions->table[i]);
        atomic_store_explicit(&sessions->table[i].generation, 0, memory_order_release);
        if (sessions->session[i].generation) {
            remember_closed(&sessions->table[i], sessions->session[i].generation);
            recording_put_session(sessions->changes, &sessions->table[i]);
        }
        sessions->session[i].generation = 0;
    }
    for (uint64_t i = 0; i < words_for((uint64_t)sessions->count * LANES); i++)
        atomic_store(&sessions->is_prepared[i], 0);
    overflow_clear(&sessions->overflow);
    recording_put_overflow_freed(sessions->changes, 0, (uint64_t)sessions->overflow.pages * PAGE_BYTES);
    memset(sessions->unit_used, 0, words_for(sessions->unit_count) * sizeof *sessions->unit_used);
    atomic_store(&sessions->prepared, 0);
    sessions->open = sessions->units_used = 0;
}

void sessions_note_prepared(struct sessions *sessions, uint64_t lane)
{
    sessions->prepared_ns[lane] = clock_mono_ns();
    atomic_fetch_or_explicit(&sessions->is_prepared[lane / BITS], UINT64_C(1) << lane % BITS, memory_order_relaxed);
    atomic_fetch_add_explicit(&sessions->prepared, 1, memory_order_seq_cst);
}

uint32_t sessions_note_decided(struct sessions *sessions, uint64_t lane)
{
    atomic_fetch_and_explicit(&sessions->is_prepared[lane / BITS], ~(UINT64_C(1) << lane % BITS), memory_order_relaxed);
    return atomic_fetch_sub_explicit(&sessions->prepared, 1, memory_order_seq_cst) - 1;
}

/* ---- units ---- */

static bool is_used(const struct sessions *sessions, uint32_t unit)
{
    return sessions->unit_used[unit / BITS] >> unit % BITS & 1u;
}

static void mark(struct sessions *sessions, uint32_t first, uint32_t count, bool used)
{
    for (uint32_t unit = first; unit < first + count; unit++) {
        uint64_t bit = UINT64_C(1) << unit % BITS;
        sessions->unit_used[unit / BITS] = used ? sessions->unit_used[unit / BITS] | bit : sessions->unit_used[unit / BITS] & ~bit;
    }
    sessions->units_used += used ? count : 0 - count;
}

/* First of `count` free units one behind the other in [from, until); LAYOUT_INLINE: there are none. */
static uint32_t find_units(const struct sessions *sessions, uint32_t from, uint32_t until, uint32_t count)
{
    uint32_t run = 0;
    for (uint32_t unit = from; unit < until;) {
        if (unit % BITS == 0 && sessions->unit_used[unit / BITS] == UINT64_MAX) {
            run = 0;
            unit += BITS;
            continue;
        }
        run = is_used(sessions, unit) ? 0 : run + 1;
        unit++;
        if (run == count)
            return unit - count;
    }
    return LAYOUT_INLINE;
}

/* Parts of a body in the annex are multiples of this long. */
static uint64_t round_up(uint64_t bytes)
{
    return (bytes + 7) / 8 * 8;
}

static uint64_t annex_bytes(const struct lane_body *body)
{
    return sizeof(struct overflow_record) + round_up(body->answer_bytes) + body->lock_count * sizeof(struct layout_lock) + body->redo_bytes;
}

/* What of a body lies in the lane or in units. */
static uint64_t near_bytes(const struct lane_body *body)
{
    return body->page == OVERFLOW_NONE ? lane_body_bytes(body) : body->participant_count * sizeof(struct lane_participant);
}

static uint32_t units_of(const struct lane_body *body)
{
    return (uint32_t)((near_bytes(body) + LAYOUT_UNIT_BYTES - 1) / LAYOUT_UNIT_BYTES);
}

/* Reserve what does not fit into the lane. */
static bool take_units(struct sessions *sessions, struct lane_body *body)
{
    uint32_t count, all = sessions->unit_count;
    body->first_unit = LAYOUT_INLINE;
    if (near_bytes(body) <= LAYOUT_INLINE_BYTES)
        return true;
    if (near_bytes(body) > (uint64_t)all * LAYOUT_UNIT_BYTES)
        return false;
    count = units_of(body);
    pthread_mutex_lock(&sessions->unit_lock);
    if (count <= all - sessions->units_used) {
        body->first_unit = find_units(sessions, sessions->unit_next, all, count);
        if (body->first_unit == LAYOUT_INLINE)
            body->first_unit = find_units(sessions, 0, all, count);
    }
    if (body->first_unit != LAYOUT_INLINE) {
        mark(sessions, body->first_unit, count, true);
        sessions->unit_next = (body->first_unit + count) % all;
    }
    pthread_mutex_unlock(&sessions->unit_lock);
    return body->first_unit != LAYOUT_INLINE;
}

static void give_units(struct sessions *sessions, const struct lane_body *body)
{
    if (body->first_unit == LAYOUT_INLINE)
        return;
    pthread_mutex_lock(&sessions->unit_lock);
    mark(sessions, body->first_unit, units_of(body), false);
    pthread_mutex_unlock(&sessions->unit_lock);
}

bool lane_body_reserve(struct sessions *sessions, struct lane_body *body)
{
    body->page = OVERFLOW_NONE;
    /* What committed keeps its room for a while, so a few long ones would leave none for others. */
    bool long_one = lane_body_bytes(body) > (uint64_t)sessions->unit_count * LAYOUT_UNIT_BYTES / LONG_PART;
    if (!long_one && take_units(sessions, body))
        return true;
    body->page = overflow_alloc(&sessions->overflow, annex_bytes(body));
    if (body->page == OVERFLOW_NONE)
        return long_one && take_units(sessions, body);
    if (take_units(sessions, body))
        return true;
    overflow_free(&sessions->overflow, body->page, annex_bytes(body), 0);
    return false;
}

/* Of a body's bytes in the annex, `keep` are needed on. */
static void give_annex(struct sessions *sessions, const struct lane_body *body, uint64_t keep)
{
    uint64_t kept = (keep + PAGE_BYTES - 1) / PAGE_BYTES * PAGE_BYTES, bytes = annex_bytes(body);
    if (bytes > kept)
        recording_put_overflow_freed(sessions->changes, (uint64_t)body->page * PAGE_BYTES + kept, bytes - kept);
    overflow_free(&sessions->overflow, body->page, bytes, keep);
}

void lane_body_free(struct sessions *sessions, const struct lane_body *body)
{
    give_units(sessions, body);
    if (body->page != OVERFLOW_NONE)
        give_annex(sessions, body, 0);
}

void lane_body_places(const struct sessions *sessions, const struct layout_lane *lane, const struct lane_body *body, struct lane_place *near_part,
                      struct lane_place *far_part)
{
    bool inside = body->first_unit == LAYOUT_INLINE, annexed = body->page != OVERFLOW_NONE;
    *near_part = (struct lane_place){inside ? lane->body : sessions->units + (uint64_t)body->first_unit * LAYOUT_UNIT_BYTES, near_bytes(body)};
    *far_part = (struct lane_place){annexed ? overflow_at(&sessions->overflow, body->page) : NULL, annexed ? annex_bytes(body) : 0};
}

static bool claim_units(struct sessions *sessions, const struct lane_body *body)
{
    uint64_t bytes = near_bytes(body);
    if (body->first_unit == LAYOUT_INLINE)
        return bytes <= LAYOUT_INLINE_BYTES;
    if (body->first_unit >= sessions->unit_count || bytes > (uint64_t)(sessions->unit_count - body->first_unit) * LAYOUT_UNIT_BYTES)
        return false;
    for (uint32_t i = 0; i < units_of(body); i++)
        if (is_used(sessions, body->first_unit + i))
            return false;
    mark(sessions, body->first_unit, units_of(body), true);
    return true;
}

bool lane_body_claim(struct sessions *sessions, const struct lane_body *body)
{
    return claim_units(sessions, body) && (body->page == OVERFLOW_NONE || overflow_claim(&sessions->overflow, body->page, annex_bytes(body)));
}

/* ---- records ---- */

uint64_t lane_body_bytes(const struct lane_body *body)
{
    return body->participant_count * sizeof(struct lane_participant) + body->lock_count * sizeof(struct layout_lock) + body->redo_bytes +
           body->answer_bytes;
}

void lane_set_parts(const struct sessions *sessions, struct layout_lane *lane, struct lane_body *body)
{
    uint8_t *at = body->first_unit == LAYOUT_INLINE ? lane->body : sessions->units + (uint64_t)body->first_unit * LAYOUT_UNIT_BYTES;
    body->participants = (void *)at;
    at += body->participant_count * sizeof *body->participants;
    if (body->page != OVERFLOW_NONE) {
        body->answer = (uint8_t *)(overflow_at(&sessions->overflow, body->page) + 1);
        at = body->answer + round_up(body->answer_bytes);
    }
    body->locks = (void *)at;
    at += body->lock_count * sizeof *body->locks;
    body->redo = body->redo_bytes ? (void *)at : NULL;
    if (body->page == OVERFLOW_NONE)
        body->answer = at + body->redo_bytes;
}

/* The lane and its transaction as a record in the annex names them. */
static struct overflow_record name_of(const struct sessions *sessions, const struct layout_lane *lane, uint64_t word)
{
    size_t at = (size_t)((const uint8_t *)lane - (const uint8_t *)sessions->table), session = at / sizeof *sessions->table;
    return (struct overflow_record){.lane = session * LANES + (size_t)(lane - sessions->table[session].lane),
                                 .generation = atomic_load_explicit(&sessions->table[session].generation, memory_order_relaxed),
                                 .sequence = lane_sequence(word)};
}

static void get_sizes(const struct layout_lane *lane, const struct overflow_record *record, struct lane_body *body)
{
    *body = (struct lane_body){.participant_count = lane->participant_count,
                               .lock_count = record ? record->lock_count : lane->lock_count,
                               .redo_bytes = record ? record->redo_bytes : lane->redo_bytes,
                               .answer_bytes = record ? record->reply_bytes : lane->answer_bytes,
                               .first_unit = lane->first_unit,
                               .page = record ? lane->failed_compare : OVERFLOW_NONE};
}

void lane_body_get(const struct sessions *sessions, struct layout_lane *lane, uint64_t word, struct lane_body *body)
{
    MC_ASSERT(lane_has_body(word));
    get_sizes(lane, lane->failed_compare == OVERFLOW_NONE ? NULL : overflow_at(&sessions->overflow, lane->failed_compare), body);
    lane_set_parts(sessions, lane, body);
}

void lane_body_find(const struct sessions *sessions, struct layout_lane *lane, uint64_t word, struct lane_body *body)
{
    struct overflow_record record, name = name_of(sessions, lane, word);
    bool there = overflow_peek(&sessions->overflow, lane->failed_compare, &record) && record.lane == name.lane && record.generation == name.generation &&
                 record.sequence == name.sequence;
    get_sizes(lane, there ? &record : NULL, body);
}

void lane_free_former_body(struct sessions *sessions, struct layout_lane *lane, uint64_t former_word)
{
    struct lane_body body;
    lane_body_get(sessions, lane, former_word, &body);
    recording_put_lane_if_on(sessions->changes, NULL, lane, RECORDING_LANE_STATE_BYTES, NULL); /* a copy must stop using the space before it is reused */
    lane_body_free(sessions, &body);
}

void lane_put_body(struct sessions *sessions, struct layout_lane *lane, struct lane_body *body)
{
    bool near = body->page == OVERFLOW_NONE;
    lane->failed_compare = body->page;
    lane->participant_count = body->participant_count;
    lane->lock_count = near ? body->lock_count : 0;
    lane->first_unit = body->first_unit;
    lane->redo_bytes = near ? body->redo_bytes : 0;
    lane->answer_bytes = near ? body->answer_bytes : 0;
    lane_set_parts(sessions, lane, body);
    if (near)
        return;
    struct overflow_record record = name_of(sessions, lane, lane_get(lane));
    record.redo_bytes = body->redo_bytes;
    record.reply_bytes = body->answer_bytes;
    record.lock_count = body->lock_count;
    *overflow_at(&sessions->overflow, body->page) = record;
    sessions->prepared_ns[record.lane] = clock_mono_ns();
}

void lane_body_shrink(struct sessions *sessions, struct layout_lane *lane, const struct lane_body *body)
{
    if (body->page == OVERFLOW_NONE)
        return;
    struct overflow_record *record = overflow_at(&sessions->overflow, body->page);
    struct lane_body kept = *body;
    if (record->reply_evicted)
        return;
    if (body->answer_bytes == 0) {
        lane->failed_compare = OVERFLOW_NONE;
        copy_compiler_barrier(); /* nobody looks for what is gone */
        recording_put_lane_if_on(sessions->changes, NULL, lane, RECORDING_LANE_HEADER_BYTES, NULL);
        give_annex(sessions, body, 0);
        return;
    }
    record->redo_bytes = kept.redo_bytes = 0;
    copy_compiler_barrier(); /* the writes lie behind the locks: without these they would be looked for in the wrong place */
    record->lock_count = kept.lock_count = 0;
    recording_put_bytes(sessions->changes, record, sizeof *record);
    give_annex(sessions, body, annex_bytes(&kept));
}

/* Of one lane, whose session is locked. */
static bool forget_answer(struct sessions *sessions, uint64_t number, uint64_t now_ns)
{
    struct layout_lane *lane = lane_at(sessions, number);
    uint64_t word = lane_get(lane);
    struct lane_body body;
    if (lane_state(word) != LANE_COMMITTED || lane->failed_compare == OVERFLOW_NONE || now_ns < sessions->prepared_ns[number] + ANSWER_KEPT_NS)
        return false;
    lane_body_get(sessions, lane, word, &body);
    struct overflow_record *record = overflow_at(&sessions->overflow, body.page);
    if (record->reply_evicted)
        return false;
    record->reply_evicted = 1;
    copy_compiler_barrier();
    record->reply_bytes = 0;
    recording_put_bytes(sessions->changes, record, sizeof *record);
    give_annex(sessions, &body, sizeof *record);
    return true;
}

bool sessions_make_room(struct sessions *sessions, uint32_t own)
{
    uint64_t now_ns = clock_mono_ns();
    bool any = false;
    for (uint32_t i = 0; i < sessions->count; i++) {
        if (i != own && pthread_mutex_trylock(&sessions->session[i].lock) != 0)
            continue;
        for (uint64_t lane = (uint64_t)i * LANES; sessions->session[i].generation && lane < (i + UINT64_C(1)) * LANES; lane++)
            any |= forget_answer(sessions, lane, now_ns);
        if (i != own)
            pthread_mutex_unlock(&sessions->session[i].lock);
    }
    return any;
}

/* ---- what transaction.h says of sessions ---- */

uint32_t segment_session_limit(const struct segment *segment)
{
    return segment->sessions.count;
}

static struct session *session_of(const struct segment *segment, uint32_t session)
{
    MC_ASSERT(session < segment->sessions.count);
    return &segment->sessions.session[session];
}

void segment_session_lock(struct segment *segment, uint32_t session)
{
    pthread_mutex_lock(&session_of(segment, session)->lock);
}

bool segment_session_lock_try(struct segment *segment, uint32_t session)
{
    return pthread_mutex_trylock(&session_of(segment, session)->lock) == 0;
}

void segment_session_unlock(struct segment *segment, uint32_t session)
{
    pthread_mutex_unlock(&session_of(segment, session)->lock);
}

/* Give a free session, whose lock is held, as is that of the table, to a client. Killed before the last store, it is still free. */
static void give_session(struct segment *segment, uint32_t number, const uint8_t *client)
{
    struct sessions *sessions = &segment->sessions;
    struct session *session = &sessions->session[number];
    struct layout_session *shared = &sessions->table[number];
    uint64_t generation = atomic_fetch_add_explicit(&segment->header->transaction_generation, 1, memory_order_seq_cst) + 1;
    memcpy(shared->client, client, SEGMENT_CLIENT_BYTES);
    for (uint32_t i = 0; i < LANES; i++)
        atomic_store_explicit(&shared->lane[i].word, 0, memory_order_relaxed);
    atomic_store_explicit(&shared->generation, generation, memory_order_release);
    recording_put_session(sessions->changes, shared);
    memcpy(session->client, client, SEGMENT_CLIENT_BYTES);
    session->generation = generation;
    sessions->open++;
    sessions->next = number + 1;
}

/* The session that a client has, or else a free one, which is locked then; the limit if there is neither. */
static uint32_t find_session(struct segment *segment, const uint8_t *client)
{
    struct sessions *sessions = &segment->sessions;
    for (uint32_t i = 0; i < sessions->count; i++)
        if (sessions->session[i].generation && memcmp(sessions->session[i].client, client, SEGMENT_CLIENT_BYTES) == 0)
            return i;
    for (uint32_t i = 0; i < sessions->count && sessions->open < sessions->count; i++) {
        uint32_t number = (sessions->next + i) % sessions->count;
        /* Who has the lock of a free session has just learnt from it that it is free: another will do. */
        if (sessions->session[number].generation == 0 && segment_session_lock_try(segment, number))
            return number;
    }
    return sessions->count;
}

enum mcomp_status segment_session_open(struct segment *segment, const uint8_t client[SEGMENT_CLIENT_BYTES], uint32_t *session, uint64_t *generation,
                                       struct err *err)
{
    struct sessions *sessions = &segment->sessions;
    pthread_mutex_lock(&sessions->lock);
    uint32_t number = find_session(segment, client);
    if (number < sessions->count && sessions->session[number].generation == 0) {
        give_session(segment, number, client);
        segment_session_unlock(segment, number);
    }
    if (number < sessions->count)
        *generation = sessions->session[number].generation;
    pthread_mutex_unlock(&sessions->lock);
    *session = number;
    if (number == sessions->count)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                       "all %" PRIu32 " sessions for transactions are in use; try again when a client has been silent for some seconds, or use a larger "
                       "segment, which has more", number);
    return MCOMP_OK;
}

void segment_session_close(struct segment *segment, uint32_t number)
{
    struct sessions *sessions = &segment->sessions;
    struct session *session = session_of(segment, number);
    struct layout_session *shared = &sessions->table[number];
    if (session->generation == 0)
        return;
    for (uint32_t i = 0; i < LANES; i++) {
        uint64_t word = lane_get(&shared->lane[i]);
        MC_ASSERT(lane_state(word) != LANE_PREPARED && lane_state(word) != LANE_COMMITTING);
    }
    note_end(session, shared);
    atomic_store_explicit(&shared->generation, 0, memory_order_release);
    remember_closed(shared, session->generation);
    recording_put_session(sessions->changes, shared);
    for (uint32_t i = 0; i < LANES; i++) {
        struct lane_body body;
        uint64_t word = lane_get(&shared->lane[i]);
        if (!lane_has_body(word))
            continue;
        lane_body_get(sessions, &shared->lane[i], word, &body);
        lane_body_free(sessions, &body);
    }
    pthread_mutex_lock(&sessions->lock);
    session->generation = 0;
    sessions->open--;
    pthread_mutex_unlock(&sessions->lock);
}

bool segment_session_ended_before(const struct segment *segment, const struct lane_id *id)
{
    const struct session *session = session_of(segment, id->session);
    if (id->generation == 0 || id->lane >= LANES)
        return false;
    if (session->ended != id->generation)
        return was_closed_before(&segment->sessions.table[id->session], id);
    uint64_t word = session->ended_words[id->lane];
    return id->sequence > lane_sequence(word) || (id->sequence == lane_sequence(word) && lane_state(word) == LANE_ABORTED);
}

bool segment_session_client(const struct segment *segment, uint32_t session, uint8_t client[SEGMENT_CLIENT_BYTES])
{
    memcpy(client, segment->sessions.table[session].client, SEGMENT_CLIENT_BYTES);
    return session_of(segment, session)->generation != 0;
}

static struct layout_lane *lane_of(const struct segment *segment, uint32_t session, uint32_t lane)
{
    MC_ASSERT(session < segment->sessions.count && lane < LANES);
    return &segment->sessions.table[session].lane[lane];
}

void segment_lane_view(const struct segment *segment, uint32_t session, uint32_t lane, struct lane_view *view)
{
    const struct layout_lane *record = lane_of(segment, session, lane);
    *view = (struct lane_view){.generation = segment->sessions.session[session].generation};
    if (view->generation == 0)
        return;
    uint64_t word = lane_get(record);
    view->sequence = lane_sequence(word);
    view->state = (enum lane_state)lane_state(word);
    view->reason = (enum lane_reason)lane_reason(word);
    if (view->reason == LANE_COMPARE)
        view->failed_compare = record->failed_compare;
}

const uint8_t *segment_lane_answer(const struct segment *segment, uint32_t session, uint32_t lane, uint64_t *bytes)
{
    struct layout_lane *record = lane_of(segment, session, lane);
    struct lane_body body;
    lane_body_get(&segment->sessions, record, lane_get(record), &body);
    *bytes = body.answer_bytes;
    return body.page != OVERFLOW_NONE && overflow_at(&segment->sessions.overflow, body.page)->reply_evicted ? NULL : body.answer;
}

const struct lane_participant *segment_lane_participants(const struct segment *segment, uint32_t session, uint32_t lane, uint32_t *count)
{
    struct layout_lane *record = lane_of(segment, session, lane);
    struct lane_body body;
    lane_body_get(&segment->sessions, record, lane_get(record), &body);
    *count = body.participant_count;
    return body.participants;
}

uint64_t segment_lane_prepared_ns(const struct segment *segment, uint32_t session, uint32_t lane)
{
    MC_ASSERT(session < segment->sessions.count && lane < LANES);
    return segment->sessions.prepared_ns[(uint64_t)session * LANES + lane];
}

bool segment_next_prepared(const struct segment *segment, uint32_t *session, uint32_t *lane)
{
    const struct sessions *sessions = &segment->sessions;
    uint64_t at = (uint64_t)*session * LANES + *lane, end = (uint64_t)sessions->count * LANES;
    while (at < end) {
        uint64_t bits = atomic_load_explicit(&sessions->is_prepared[at / BITS], memory_order_relaxed) >> at % BITS;
        if (bits == 0) {
            at = (at / BITS + 1) * BITS;
            continue;
        }
        at += (uint64_t)__builtin_ctzll(bits);
        *session = (uint32_t)(at / LANES);
        *lane = (uint32_t)(at % LANES);
        return true;
    }
    return false;
}

bool segment_has_long_prepared(const struct segment *segment)
{
    uint32_t session = 0, lane = 0;
    for (; segment_next_prepared(segment, &session, &lane); lane++) {
        if (lane_get(lane_of(segment, session, lane)) & LANE_IN_ANNEX)
            return true;
    }
    return false;
}

void segment_count_transactions(struct segment *segment, struct segment_transaction_counts *counts)
{
    struct sessions *sessions = &segment->sessions;
    pthread_mutex_lock(&sessions->lock);
    counts->sessions = sessions->open;
    pthread_mutex_unlock(&sessions->lock);
    counts->prepared = atomic_load_explicit(&sessions->prepared, memory_order_relaxed);
    counts->record_bytes = (uint64_t)sessions->unit_count * LAYOUT_UNIT_BYTES;
    pthread_mutex_lock(&sessions->unit_lock);
    counts->record_bytes_used = (uint64_t)sessions->units_used * LAYOUT_UNIT_BYTES;
    pthread_mutex_unlock(&sessions->unit_lock);
}
