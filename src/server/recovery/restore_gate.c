/* SPDX-License-Identifier: Apache-2.0 */
/* Requests pass through a gate (storage/segment/gate.h). Once it is closed and drained, no request is touching the data
 * or can start to. One mutex protects everything else. Code inside the gate never takes that mutex, so it is safe to
 * drain the gate while holding it. */
#include "server/recovery/restore_gate.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/limits.h"
#include "base/log.h"
#include "base/test_defects.h"
#include "base/time_units.h"
#include "storage/segment/futex.h"
#include "storage/segment/gate.h"
#include "storage/segment/node_count.h"

/* idle time after which another restore may take over, even if the connection is open */
#define IDLE_TIMEOUT_NS UINT64_C(60000000000)
#define WORD_PAGES 64u

/** Advice for resolving an interrupted restore. */
#define RESTORE_ADVICE \
    "run \"mcomp snapshot restore FILE\" again, or start \"mcompd --restore=FILE\", or with one copy delete its bytes (\"mcompd --reset\")"

struct restore_gate {
    struct segment *segment;    /* borrowed */
    uint64_t pages;             /* segment size in pages */
    struct page_epochs *epochs; /* owned */
    struct gate gate;
    _Atomic uint32_t calls;         /* futex, signalled when a request leaves the closed gate */
    pthread_mutex_t lock;           /* protects the fields below, and closing, draining and opening the gate */
    pthread_cond_t idle;            /* signalled when `storing` drops to 0 */
    struct segment_restore session; /* the current restore; id 0 if none */
    bool lost;                      /* the session replaces lost memory */
    bool changed;                   /* the session may have modified data, and the segment records that */
    uint64_t used_ns;               /* monotonic time of the session's last activity */
    uint64_t *stored;               /* owned; bitmap of the pages that the session has stored */
    uint64_t stored_pages;
    uint32_t storing; /* restore_gate_store() calls that are writing without the lock */
    LIST_HEAD(, restore_gate_claim) claims;
    char status[RESTORE_STATUS_BYTES];
};

enum mcomp_status restore_gate_open(struct restore_gate **out, struct segment *segment, uint32_t writers,
                                    struct err *err)
{
    struct segment_restore last;
    struct restore_gate *gate = calloc(1, sizeof *gate);
    if (!gate || !(gate->epochs = page_epochs_open(segment))) {
        free(gate);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for restores and region epochs");
    }
    gate->segment = segment;
    gate->pages = segment_size(segment) / PAGE_BYTES;
    enum mcomp_status code = gate_init(&gate->gate, writers, &gate->calls, true, err);
    if (code != MCOMP_OK) {
        page_epochs_free(gate->epochs);
        free(gate);
        return code;
    }
    pthread_mutex_init(&gate->lock, NULL);
    pthread_cond_init(&gate->idle, NULL);
    if (segment_restore_get(segment, &last) != SEGMENT_RESTORE_NONE)
        gate_close(&gate->gate);
    segment_renew_region_epoch(segment); /* the node's other process may have served it meanwhile */
    *out = gate;
    return MCOMP_OK;
}

void restore_gate_close(struct restore_gate *gate)
{
    if (!gate)
        return;
    pthread_cond_destroy(&gate->idle);
    pthread_mutex_destroy(&gate->lock);
    gate_free(&gate->gate);
    page_epochs_free(gate->epochs);
    free(gate->stored);
    free(gate);
}

/* ---- data requests ---- */

uint32_t restore_gate_enter(struct restore_gate *gate, uint32_t writer)
{
    return gate_enter(&gate->gate, writer);
}

void restore_gate_leave(struct restore_gate *gate, uint32_t writer, uint32_t ticket)
{
    gate_leave(&gate->gate, writer, ticket);
}

bool restore_gate_is_closed(const struct restore_gate *gate)
{
    return atomic_load_explicit(&gate->gate.closed, memory_order_seq_cst);
}

void restore_gate_renew_region_epoch(struct restore_gate *gate)
{
    pthread_mutex_lock(&gate->lock);
    page_epochs_renew_all(gate->epochs);
    gate_grace(&gate->gate);
    pthread_mutex_unlock(&gate->lock);
}

void restore_gate_renew_range(struct restore_gate *gate, uint64_t offset, uint64_t length)
{
    pthread_mutex_lock(&gate->lock);
    page_epochs_renew(gate->epochs, offset, length);
    gate_grace(&gate->gate);
    pthread_mutex_unlock(&gate->lock);
}

struct page_epochs *restore_gate_epochs(const struct restore_gate *gate)
{
    return gate->epochs;
}

void restore_gate_wait_for_requests(struct restore_gate *gate)
{
    pthread_mutex_lock(&gate->lock);
    gate_grace(&gate->gate);
    pthread_mutex_unlock(&gate->lock);
}

/* ---- claims ---- */

static bool is_claimed_locked(const struct restore_gate *gate, uint64_t id)
{
    for (const struct restore_gate_claim *claim = LIST_FIRST(&gate->claims); claim; claim = LIST_NEXT(claim, link))
        if (claim->id == id)
            return true;
    return false;
}

static bool has_active_restore_locked(const struct restore_gate *gate)
{
    uint64_t now_ns = clock_mono_ns();
    return gate->session.id && is_claimed_locked(gate, gate->session.id) &&
           (now_ns < gate->used_ns || now_ns - gate->used_ns < IDLE_TIMEOUT_NS);
}

static void log_restore(const struct restore_gate *gate, const char *op, const char *what)
{
    char keys[96];
    snprintf(keys, sizeof keys, "round=%" PRIu32 " restore=%016" PRIx64, gate->session.round, gate->session.id);
    log_line(LOG_INFO, "restore", op, keys, "%s", what);
}

static void clear_session_locked(struct restore_gate *gate)
{
    gate->session = (struct segment_restore){0};
    free(gate->stored);
    gate->stored = NULL;
}

/** Ends a session that has changed nothing, returning the node to its earlier state. */
static void abandon_locked(struct restore_gate *gate)
{
    struct segment_restore last;
    log_restore(gate, "given_up", "the client disconnected before any change");
    clear_session_locked(gate);
    if (segment_restore_get(gate->segment, &last) == SEGMENT_RESTORE_NONE)
        gate_open(&gate->gate);
}

void restore_gate_claim(struct restore_gate *gate, struct restore_gate_claim *claim, uint64_t id)
{
    if (claim->id == id)
        return;
    restore_gate_unclaim(gate, claim);
    if (!id)
        return;
    pthread_mutex_lock(&gate->lock);
    claim->id = id;
    LIST_INSERT_HEAD(&gate->claims, claim, link);
    pthread_mutex_unlock(&gate->lock);
}

void restore_gate_unclaim(struct restore_gate *gate, struct restore_gate_claim *claim)
{
    if (!claim->id)
        return;
    pthread_mutex_lock(&gate->lock);
    uint64_t id = claim->id;
    claim->id = 0;
    LIST_REMOVE(claim, link);
    if (gate->session.id == id && !gate->changed && !is_claimed_locked(gate, id))
        abandon_locked(gate);
    pthread_mutex_unlock(&gate->lock);
}

/* ---- starting a restore ---- */

/** Returns an error if the restore cannot start now. */
static enum mcomp_status check_begin_locked(const struct restore_gate *gate, const struct segment_restore *params,
                                            bool lost, struct err *err)
{
    struct segment_restore last;
    bool live;
    enum segment_restore_state state = segment_restore_get(gate->segment, &last);
    if (!is_claimed_locked(gate, params->id))
        return err_set(err, MCOMP_UNAVAILABLE, "the client disconnected");
    if (params->node_count < segment_node_count(gate->segment) && !DEFECT(RESTORE_OMITS_NODE))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the grid has grown to %" PRIu32
                       " nodes, and this restore would leave some out: run it again, with a "
                       "version of mcomp that knows added nodes",
                       segment_node_count(gate->segment));
    if (lost && state == SEGMENT_RESTORE_NONE)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "the node is serving its data: it has lost nothing");
    if (last.id == params->id && state != SEGMENT_RESTORE_PART)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "restore %016" PRIx64 " is already complete here: a new one needs its own restore_id",
                       params->id);
    if (gate->session.id != params->id && has_active_restore_locked(gate))
        return err_set(err, MCOMP_UNAVAILABLE,
                       "another restore is in progress, of the snapshot of round %08" PRIx32
                       ": wait until it completes, or stop it",
                       gate->session.round);
    uint32_t round = segment_last_cut(gate->segment, &live);
    if (segment_is_frozen(gate->segment) || live)
        return err_set(err, MCOMP_UNAVAILABLE,
                       "a snapshot is being taken (the last cut is of round %08" PRIx32
                       "): a restore must wait until it completes",
                       round);
    return MCOMP_OK;
}

static void wait_drained_locked(struct restore_gate *gate)
{
    for (;;) {
        uint32_t calls = atomic_load_explicit(&gate->calls, memory_order_acquire);
        if (gate_is_drained(&gate->gate))
            return;
        futex_sleep(&gate->calls, calls, FUTEX_NO_LIMIT);
    }
}

static enum mcomp_status begin_locked(struct restore_gate *gate, const struct segment_restore *params, struct err *err)
{
    uint64_t words = (gate->pages - 1) / WORD_PAGES + 1;
    if (!gate->stored)
        gate->stored = malloc(words * sizeof *gate->stored);
    if (!gate->stored)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for a restore");
    memset(gate->stored, 0, words * sizeof *gate->stored);
    gate->session = *params;
    gate->changed = false;
    gate->stored_pages = 0;
    gate->used_ns = clock_mono_ns();
    if (!restore_gate_is_closed(gate))
        gate_close(&gate->gate);
    wait_drained_locked(gate);
    log_restore(gate, "begin", "requests for this node's data are refused from now on");
    return MCOMP_OK;
}

enum mcomp_status restore_gate_begin(struct restore_gate *gate, const struct segment_restore *params, bool lost,
                                     struct err *err)
{
    pthread_mutex_lock(&gate->lock);
    enum mcomp_status code = check_begin_locked(gate, params, lost, err);
    /* wait until the replaced restore session has finished its writes */
    while (code == MCOMP_OK && gate->session.id != params->id && gate->storing > 0) {
        pthread_cond_wait(&gate->idle, &gate->lock);
        code = check_begin_locked(gate, params, lost, err);
    }
    if (code == MCOMP_OK && gate->session.id != params->id)
        code = begin_locked(gate, params, err);
    if (code == MCOMP_OK)
        gate->lost = lost;
    pthread_mutex_unlock(&gate->lock);
    return code;
}

bool restore_gate_report_loss(struct restore_gate *gate, bool *lost)
{
    bool live;
    pthread_mutex_lock(&gate->lock);
    (void)segment_last_cut(gate->segment, &live);
    bool allowed = !restore_gate_is_closed(gate) && !live && !segment_is_frozen(gate->segment);
    if (allowed) {
        gate_close(&gate->gate);
        wait_drained_locked(gate);
        *lost = segment_lose(gate->segment);
        if (!*lost)
            gate_open(&gate->gate);
    }
    pthread_mutex_unlock(&gate->lock);
    return allowed;
}

/* ---- data ---- */

static enum mcomp_status no_such_restore(uint64_t id, struct err *err)
{
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "restore %016" PRIx64
                   " is not in progress here: it was not started, has ended, or the server has been restarted since",
                   id);
}

/** Returns true if `id` is the current session and it still accepts data. */
static bool accepts_data_locked(const struct restore_gate *gate, uint64_t id)
{
    struct segment_restore last;
    if (!id || gate->session.id != id)
        return false;
    return !(gate->changed && segment_restore_get(gate->segment, &last) != SEGMENT_RESTORE_PART);
}

static void mark_stored_locked(struct restore_gate *gate, uint64_t offset, uint64_t bytes)
{
    uint64_t end = (offset + bytes) / PAGE_BYTES;
    for (uint64_t page = offset / PAGE_BYTES; page < end;) {
        uint64_t first = page % WORD_PAGES, last = end - page > WORD_PAGES - first ? WORD_PAGES : first + (end - page);
        uint64_t mask = (last == WORD_PAGES ? UINT64_MAX : (UINT64_C(1) << last) - 1) & ~((UINT64_C(1) << first) - 1);
        uint64_t *word = &gate->stored[page / WORD_PAGES];
        gate->stored_pages += (uint64_t)__builtin_popcountll(mask & ~*word);
        *word |= mask;
        page += last - first;
    }
}

enum mcomp_status restore_gate_store(struct restore_gate *gate, uint64_t id, uint64_t offset, uint64_t length,
                                     const void *data, uint64_t zero_bytes, bool try, bool *busy, struct err *err)
{
    *busy = false;
    pthread_mutex_lock(&gate->lock);
    if (!accepts_data_locked(gate, id)) {
        pthread_mutex_unlock(&gate->lock);
        return no_such_restore(id, err);
    }
    if (!gate->changed)
        segment_restore_begin(gate->segment, &gate->session);
    gate->changed = true;
    gate->used_ns = clock_mono_ns();
    gate->storing++;
    pthread_mutex_unlock(&gate->lock);
    *busy = !segment_restore_write(gate->segment, offset, length, data, zero_bytes, try);
    pthread_mutex_lock(&gate->lock);
    if (!*busy)
        mark_stored_locked(gate, offset, length + zero_bytes); /* the session cannot be replaced while storing > 0 */
    if (--gate->storing == 0)
        pthread_cond_broadcast(&gate->idle);
    pthread_mutex_unlock(&gate->lock);
    return MCOMP_OK;
}

/* ---- finishing a restore ---- */

static enum mcomp_status complete_locked(struct restore_gate *gate, uint64_t id, struct err *err)
{
    struct segment_restore last;
    enum segment_restore_state state = segment_restore_get(gate->segment, &last);
    if (last.id == id && state != SEGMENT_RESTORE_PART) { /* a retry of a request that already succeeded */
        gate->used_ns = clock_mono_ns();
        return MCOMP_OK;
    }
    if (!accepts_data_locked(gate, id))
        return no_such_restore(id, err);
    if (gate->stored_pages != gate->pages || gate->storing > 0)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%" PRIu64 " of %" PRIu64 " pages of this node were not sent, or are still on their way",
                       gate->pages - gate->stored_pages, gate->pages);
    gate->used_ns = clock_mono_ns();
    segment_restore_complete(gate->segment);
    log_restore(gate, "complete", "all data has arrived; it is served when all nodes are complete");
    return MCOMP_OK;
}

enum mcomp_status restore_gate_complete(struct restore_gate *gate, uint64_t id, struct err *err)
{
    pthread_mutex_lock(&gate->lock);
    enum mcomp_status code = complete_locked(gate, id, err);
    pthread_mutex_unlock(&gate->lock);
    return code;
}

static enum mcomp_status serve_locked(struct restore_gate *gate, uint64_t id, bool *manual,
                                      struct segment_restore *restore, struct err *err)
{
    struct segment_restore last;
    *manual = false;
    enum segment_restore_state state = segment_restore_get(gate->segment, &last);
    bool other = gate->session.id && gate->session.id != id;
    if (last.id != id || state == SEGMENT_RESTORE_PART || other)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "restore %016" PRIx64 " is not complete here", id);
    if (state == SEGMENT_RESTORE_NONE)
        return MCOMP_OK; /* a retry of a request that already succeeded */
    /* If an earlier server process started the restore, assume that it is a recovery exactly if memory was lost. */
    *manual = gate->session.id ? !gate->lost : segment_lost_s(gate->segment) == 0;
    *restore = last;
    gate->session = last; /* the session may have been started by an earlier server process */
    segment_renew_region_epoch(gate->segment);
    segment_restored(gate->segment);
    log_restore(gate, "serve", "the data of the snapshot is served");
    clear_session_locked(gate);
    gate_open(&gate->gate);
    return MCOMP_OK;
}

enum mcomp_status restore_gate_serve(struct restore_gate *gate, uint64_t id, bool *manual,
                                     struct segment_restore *restore, struct err *err)
{
    pthread_mutex_lock(&gate->lock);
    enum mcomp_status code = serve_locked(gate, id, manual, restore, err);
    pthread_mutex_unlock(&gate->lock);
    return code;
}

/* ---- status ---- */

bool restore_gate_replaces_lost_memory(struct restore_gate *gate)
{
    pthread_mutex_lock(&gate->lock);
    bool replaces = gate->session.id && gate->lost;
    pthread_mutex_unlock(&gate->lock);
    return replaces;
}

bool restore_gate_has_active_restore(struct restore_gate *gate)
{
    pthread_mutex_lock(&gate->lock);
    bool alive = has_active_restore_locked(gate);
    pthread_mutex_unlock(&gate->lock);
    return alive;
}

void restore_gate_set_status(struct restore_gate *gate, const char *text)
{
    pthread_mutex_lock(&gate->lock);
    snprintf(gate->status, sizeof gate->status, "%s", text);
    pthread_mutex_unlock(&gate->lock);
}

const char *restore_gate_get_status(struct restore_gate *gate, char text[RESTORE_STATUS_BYTES])
{
    pthread_mutex_lock(&gate->lock);
    memcpy(text, gate->status, RESTORE_STATUS_BYTES);
    pthread_mutex_unlock(&gate->lock);
    return text;
}

/** Formats the reason for a node that lost its memory and has not been restored. */
static const char *format_lost_reason(struct restore_gate *gate, uint32_t lost_s, char text[RESTORE_REASON_BYTES])
{
    char when[CLOCK_TEXT_BYTES], status[RESTORE_STATUS_BYTES];
    restore_gate_get_status(gate, status);
    int length = snprintf(
        text, RESTORE_REASON_BYTES,
        "the node lost its memory (a reboot, or /dev/shm was emptied; found at %s) and refuses requests until its "
        "data is restored: %s",
        clock_format_utc((uint64_t)lost_s * NS_PER_S, when),
        status[0] ? status : "it will ask the other nodes what they have");
    if (length >= (int)RESTORE_STATUS_BYTES) /* Clients would cut off the remedy. */
        snprintf(text, RESTORE_REASON_BYTES, "the node lost its memory and refuses requests: %s", status);
    return text;
}

const char *restore_gate_format_reason(struct restore_gate *gate, char text[RESTORE_REASON_BYTES])
{
    struct segment_restore last;
    uint32_t lost_s = segment_lost_s(gate->segment);
    pthread_mutex_lock(&gate->lock);
    bool alive = has_active_restore_locked(gate);
    uint32_t round = gate->session.round;
    enum segment_restore_state state = segment_restore_get(gate->segment, &last);
    pthread_mutex_unlock(&gate->lock);
    if (lost_s && !alive)
        return format_lost_reason(gate, lost_s, text);
    if (alive)
        snprintf(text, RESTORE_REASON_BYTES,
                 "the node is being restored from the snapshot of round %08" PRIx32
                 ", and serves when that is done; if it is "
                 "interrupted, " RESTORE_ADVICE,
                 round);
    else if (state == SEGMENT_RESTORE_COMPLETE)
        snprintf(
            text, RESTORE_REASON_BYTES,
            "a restore was interrupted when this node had all of its bytes: run \"mcomp snapshot restore\" with the same "
            "file again, which finishes it, or start \"mcompd --restore=FILE\", or with one copy delete its bytes (\"mcompd --reset\")");
    else if (state == SEGMENT_RESTORE_PART)
        snprintf(text, RESTORE_REASON_BYTES,
                 "the restore of a snapshot was not completed, so the node refuses requests: " RESTORE_ADVICE);
    else
        snprintf(text, RESTORE_REASON_BYTES, "a restore of the node began or ended just now");
    return text;
}

void restore_gate_fill_status(struct restore_gate *gate, Mcomp__V1__StatusResult *result)
{
    struct segment_restore last;
    pthread_mutex_lock(&gate->lock);
    enum segment_restore_state state = segment_restore_get(gate->segment, &last);
    bool begun = state == SEGMENT_RESTORE_NONE && gate->session.id, alive = has_active_restore_locked(gate);
    if (begun)
        last = gate->session;
    uint32_t lost_s = segment_lost_s(
        gate->segment); /* under the lock, or a recovery that ends now looks like an interrupted restore */
    pthread_mutex_unlock(&gate->lock);
    bool lost = lost_s && state == SEGMENT_RESTORE_PART && !alive;
    result->lost_ns = (uint64_t)lost_s * NS_PER_S;
    result->restore_state = begun                               ? MCOMP__V1__RESTORE_STATE__RESTORE_STATE_BEGUN
                            : lost                              ? MCOMP__V1__RESTORE_STATE__RESTORE_STATE_LOST
                            : state == SEGMENT_RESTORE_PART     ? MCOMP__V1__RESTORE_STATE__RESTORE_STATE_PART
                            : state == SEGMENT_RESTORE_COMPLETE ? MCOMP__V1__RESTORE_STATE__RESTORE_STATE_COMPLETE
                                                                : MCOMP__V1__RESTORE_STATE__RESTORE_STATE_UNSPECIFIED;
    result->restore_id = last.id;
    result->restore_file = last.file;
    result->restore_round = last.round;
}

/* ---- snapshots ---- */

bool restore_gate_freeze_begin(struct restore_gate *gate)
{
    pthread_mutex_lock(&gate->lock);
    if (!restore_gate_is_closed(gate))
        return true;
    pthread_mutex_unlock(&gate->lock);
    return false;
}

void restore_gate_freeze_end(struct restore_gate *gate)
{
    pthread_mutex_unlock(&gate->lock);
}

/* ---- adding a node ---- */

bool restore_gate_lock_idle(struct restore_gate *gate)
{
    pthread_mutex_lock(&gate->lock);
    if (!segment_is_frozen(gate->segment) && !has_active_restore_locked(gate))
        return true;
    pthread_mutex_unlock(&gate->lock);
    return false;
}

void restore_gate_unlock(struct restore_gate *gate)
{
    pthread_mutex_unlock(&gate->lock);
}
