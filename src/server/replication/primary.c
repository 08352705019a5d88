/* SPDX-License-Identifier: Apache-2.0 */
/* State machine (docs/replication.md has the rules):
 *
 *              handshake            copy complete            caught up
 *    ALONE ──────────────▶ FILLING ──────────────▶ HOLDING ──────────────▶ HOLDING, BACKUP proposed ── row with a backup ──▶ PAIRED
 *      ▲                      │                       │                                │                                        │
 *      └──────────────────────┴─ lost, or too slow ───┘                                └─────────── row without one ────────────┘
 *
 * Once BACKUP is proposed, only a newer row may change the state: the council may have granted it, and the partner may even be the primary.
 * So replies wait and unconfirmed records are retained, even if the connection is lost. */
#include "server/replication/primary.h"

#include <ev.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/priority.h"
#include "server/replication/record_sender.h"
#include "server/replication/resync.h"
#include "server/request/feed.h"
#include "storage/segment/changes/changes.h"
#include "storage/segment/segment.h"

#define MORE_S 0.001   /* Polling interval for new records when no writer notifies us. */
#define PAUSE_FIRST_NS UINT64_C(50000000)  /* Initial reconnect delay. It doubles until something is confirmed. */
#define PAUSE_LAST_NS UINT64_C(2000000000) /* Maximum reconnect delay. */
#define PAUSE_HELD_NS UINT64_C(100000000)  /* Maximum reconnect delay while replies are waiting. */
#define PAUSE_NOTED_NS UINT64_C(400000000) /* Failures are not logged below this delay: the partner may still be reading the table. */
#define LOST_S 1.      /* Interval for checking whether lost memory has been recovered. */
#define LOOK_S .1                          /* Interval between health checks of the partner. */
#define LOOKS_LOST 20u                     /* Checks without a response before the backup's removal is proposed. */
#define LOOKS_SLOW 10u                     /* Checks in which writers or replies were delayed before a resync is postponed. */
#define LOOKS_SILENT 100u                  /* Checks without a response before a resync that delays no one is postponed. */
#define SLOW_BYTES (UINT64_C(8) << 20)     /* A partner that consumes this much during those checks is not slow. */
#define SLOW_PAUSE_NS UINT64_C(5000000000)

struct primary {
    struct receiver receiver; /* Must be first, for casts. The partner has all records before `taken`. */
    struct primary_options options;
    struct resync *resync;   /* owned */
    pthread_mutex_t awake;   /* Held by the thread except while it sleeps. Another thread that acquires it may use the fields below. */
    /* Owned by the replication thread until it exits. */
    struct ev_loop *loop;    /* owned */
    ev_async wake;
    ev_timer look_again, look;
    struct record_sender sender;
    pthread_t thread;
    bool started;
    enum { ABOUT_NOTHING, ABOUT_COPY, ABOUT_WAITING } complained;
    bool records;            /* Changes are being recorded. */
    uint64_t hold_at;        /* HOLDING: the partner can become the backup once it reaches this position. */
    uint64_t entry;          /* Entry of the last row that was acted on. */
    bool out;                /* OUT has been proposed. */
    uint64_t rest_until_ns, pause_ns; /* Reconnect backoff. */
    uint64_t answers;        /* Acknowledgements that made progress. Repeated handshakes alone do not count. */
    uint64_t looked_answers, looked_at, looked_taken_ns; /* Values at the last health check. */
    uint32_t quiet, slow;    /* Consecutive health checks that found the partner unresponsive, or slow. */
    bool follows;            /* The handshake on this connection has succeeded. */
    bool refuses;            /* The partner rejected records after the handshake, and must be removed as backup. */
    bool soon;               /* The retry timer was started while the thread was asleep, so it must be woken. */

    pthread_mutex_t lock;    /* Guards `row`, `proposed` and changes of `mode`. */
    struct council_row row;  /* Newest row. */
    bool wished;             /* HOLDING: BACKUP has been proposed to the council. */
    _Atomic enum primary_mode mode;
    _Atomic bool stopping, stopped;
    _Atomic bool news;       /* Waiters must recheck their tickets. */
    _Atomic bool ends, ended; /* Switching two copies off was requested, and has completed. */
};

/* ---- queries and wakeups ---- */

static bool is_over(const struct primary *primary)
{
    return feed_is_over(primary->options.feed);
}

/** Returns the position before which the partner has all records. */
static uint64_t applied(const struct primary *primary)
{
    return atomic_load(&primary->receiver.taken);
}

static bool can_send(const struct primary *primary)
{
    return primary->records && record_sender_state(&primary->sender) == DIAL_OPEN && !is_over(primary);
}

/** Feed callback. If the replication thread is asleep, sends on the calling thread, which is faster than waking it. */
static void hurry_cb(struct receiver *receiver, bool looks)
{
    struct primary *primary = (struct primary *)receiver;
    bool wake = true;
    if (pthread_mutex_trylock(&primary->awake) == 0) {
        if (can_send(primary))
            wake = record_sender_send_at_once(&primary->sender, feed_questions(primary->options.feed), looks);
        pthread_mutex_unlock(&primary->awake);
    }
    if (wake)
        ev_async_send(primary->loop, &primary->wake);
}

void primary_look(struct primary *primary)
{
    if (pthread_mutex_trylock(&primary->awake) != 0) /* another thread is already reading */
        return;
    bool wake = false;
    primary->soon = false;
    if (can_send(primary) && atomic_load(&primary->mode) == PARTNER_PAIRED)
        wake = record_sender_look(&primary->sender) || primary->soon;
    pthread_mutex_unlock(&primary->awake);
    if (wake)
        ev_async_send(primary->loop, &primary->wake);
}

void primary_look_no_more(struct primary *primary)
{
    hurry_cb(&primary->receiver, false);
}

enum primary_mode primary_mode(const struct primary *primary)
{
    return atomic_load(&primary->mode);
}

void primary_end(struct primary *primary)
{
    atomic_store(&primary->ends, true);
    ev_async_send(primary->loop, &primary->wake);
}

bool primary_has_ended(const struct primary *primary)
{
    return atomic_load(&primary->ended);
}

uint64_t primary_filled(const struct primary *primary)
{
    return primary_mode(primary) == PARTNER_FILLING ? resync_filled(primary->resync) : 0;
}

/* ---- state changes; the lock is held ---- */

/** Switches to ALONE, which releases all waiting replies. */
static void be_alone(struct primary *primary)
{
    atomic_store(&primary->mode, PARTNER_ALONE);
    primary->wished = false;
    feed_await_no_more(&primary->receiver);
    atomic_store(&primary->news, true);
}

static bool can_be_left(const struct primary *primary)
{
    enum primary_mode mode = atomic_load(&primary->mode);
    return !is_over(primary) && (mode == PARTNER_FILLING || (mode == PARTNER_HOLDING && !primary->wished));
}

static bool is_deposed_by(const struct primary *primary, const struct council_row *row)
{
    return row->side != primary->options.side || (primary->row.reign != 0 && row->reign != primary->row.reign);
}

void primary_set_row(struct primary *primary, const struct council_row *row)
{
    LOCK_GUARD(&primary->lock);
    if (row->entry > primary->row.entry && !is_over(primary)) {
        bool expected = primary->wished || atomic_load(&primary->mode) == PARTNER_PAIRED; /* otherwise its copy is in an unknown state */
        if (is_deposed_by(primary, row) || (row->has_backup && !expected))
            feed_set_over(primary->options.feed);
        else if (row->has_backup)
            atomic_store(&primary->mode, PARTNER_PAIRED);
        else
            be_alone(primary);
        primary->row = *row;
    }
    ev_async_send(primary->loop, &primary->wake);
}

/* ---- the thread ---- */

static void look_soon(struct primary *primary, double seconds)
{
    ev_timer_stop(primary->loop, &primary->look_again);
    ev_timer_set(&primary->look_again, seconds, 0.);
    ev_timer_start(primary->loop, &primary->look_again);
    primary->soon = true;
}

/** Sends all pending records. Writers do not notify this thread, but a reply normally requests their records soon. That is not so during a
 *  resync or shutdown, so poll then. */
static void send_all(struct primary *primary)
{
    if (primary->records && (record_sender_send(&primary->sender, feed_questions(primary->options.feed)) || atomic_load(&primary->mode) == PARTNER_FILLING ||
                             atomic_load(&primary->stopping)))
        look_soon(primary, MORE_S);
}

static void record_no_more(struct primary *primary)
{
    if (!primary->records)
        return;
    primary->records = false;
    resync_cancel(primary->resync);
    feed_end(primary->options.feed, &primary->receiver);
}

/** Drops a partner that is not the backup yet. Returns false if it is, or may already be. */
static bool leave(struct primary *primary)
{
    LOCK_GUARD(&primary->lock);
    bool can = can_be_left(primary);
    if (can)
        be_alone(primary);
    return can;
}

/** Connects to the partner, unless that must be postponed. There must be no connection. */
static void connect_to_partner(struct primary *primary, const struct council_row *row)
{
    uint64_t now_ns = clock_mono_ns();
    bool alone = atomic_load(&primary->mode) == PARTNER_ALONE;
    if (row->reign == 0 || (alone && (atomic_load(&primary->stopping) || atomic_load(&primary->ends))))
        return;
    if (alone && segment_lost_s(primary->options.segment)) /* the partner's copy may be more valuable than ours */
        look_soon(primary, LOST_S);
    else if (now_ns < primary->rest_until_ns)
        look_soon(primary, (double)(primary->rest_until_ns - now_ns) / 1e9);
    else if (!record_sender_connect(&primary->sender, row))
        look_soon(primary, MORE_S);
}

/** Resets the backoff once the partner has accepted records. A handshake or a partial resync is not enough. */
static void note_success(struct primary *primary)
{
    primary->pause_ns = PAUSE_FIRST_NS;
    primary->refuses = false;
    if (primary->complained != ABOUT_NOTHING)
        log_line(LOG_INFO, "copies", "partner", "", "the node's other process at %s follows again", record_sender_partner(&primary->sender));
    primary->complained = ABOUT_NOTHING;
}

/** Switches to HOLDING after the resync has completed. Replies wait for the partner from now on. */
static void hold(struct primary *primary)
{
    LOCK_GUARD(&primary->lock);
    if (atomic_load(&primary->mode) == PARTNER_FILLING) {
        atomic_store(&primary->mode, PARTNER_HOLDING);
        primary->hold_at = feed_await(primary->options.feed, &primary->receiver);
    }
}

/** Proposes the partner as backup, now that it has all records of the replies that did not wait for it. */
static void wish_for_backup(struct primary *primary)
{
    LOCK_GUARD(&primary->lock);
    if (atomic_load(&primary->mode) != PARTNER_HOLDING || primary->wished)
        return;
    primary->wished = true;
    segment_mark(primary->options.segment); /* mark first: from now on, only the table decides whether this copy is served */
    primary->options.wish(primary->options.arg, COUNCIL_BACKUP, primary->row.entry);
}

/** Advances the state machine after the resync or the partner has made progress. */
static void look_how_far(struct primary *primary)
{
    if (atomic_load(&primary->mode) == PARTNER_FILLING && resync_applied(primary->resync, applied(primary))) {
        hold(primary);
        note_success(primary);
    }
    if (atomic_load(&primary->mode) == PARTNER_HOLDING && applied(primary) >= primary->hold_at)
        wish_for_backup(primary);
}

/** Returns true if the thread may exit. A responsive backup first gets all remaining records. */
static bool is_done(const struct primary *primary)
{
    return atomic_load(&primary->stopped) &&
           (atomic_load(&primary->mode) != PARTNER_PAIRED || is_over(primary) || record_sender_state(&primary->sender) != DIAL_OPEN ||
            primary->quiet >= LOOKS_SLOW || applied(primary) == feed_position(primary->options.feed));
}

/** Turns the segment into an unreplicated one. The partner has no copy, and only this thread could start one. */
static void end_copies(struct primary *primary)
{
    if (atomic_load(&primary->ended))
        return;
    segment_unmark(primary->options.segment);
    atomic_store(&primary->ended, true);
    log_line(LOG_INFO, "copies", "off", "", "this process has the only copy of the node's bytes, until it is started again with copies = 2");
}

/** Takes the next action for the current state, row and connection. Must not be called from a sender callback. */
static void act(struct primary *primary)
{
    bool ends = atomic_load(&primary->ends);
    if (ends)
        (void)leave(primary);
    pthread_mutex_lock(&primary->lock);
    const struct council_row row = primary->row;
    pthread_mutex_unlock(&primary->lock);
    bool over = is_over(primary), alone = atomic_load(&primary->mode) == PARTNER_ALONE;
    if (row.entry != primary->entry) { /* a partner that rejected us may accept now */
        primary->entry = row.entry;
        primary->out = false;
        primary->refuses = false;
        primary->quiet = 0;
        primary->rest_until_ns = 0;
        primary->pause_ns = PAUSE_FIRST_NS;
    }
    if (atomic_exchange(&primary->news, false) || over)
        feed_tell(primary->options.feed);
    if (over || (alone && (primary->records || ends)))
        record_sender_hang_up(&primary->sender, "the council's table has changed");
    if (is_done(primary))
        ev_break(primary->loop, EVBREAK_ALL);
    if (over)
        return;
    if (alone)
        record_no_more(primary);
    if (alone && ends)
        end_copies(primary);
    if (record_sender_state(&primary->sender) == DIAL_OPEN) {
        look_how_far(primary);
        record_sender_listen(&primary->sender);
        send_all(primary);
    } else if (record_sender_state(&primary->sender) == DIAL_CLOSED) {
        connect_to_partner(primary, &row);
    }
}

static void wake_cb(struct ev_loop *loop UNUSED, ev_async *watcher, int events UNUSED)
{
    act(watcher->data);
}

static void look_again_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    act(watcher->data);
}

/* ---- responses from the partner ---- */

/** Returns true if `position` is the boundary of a record that is still in the ring. */
static bool is_a_place(const struct primary *primary, uint64_t position)
{
    struct segment *segment = primary->options.segment;
    const uint8_t *records;
    uint64_t at = applied(primary);
    if (position > segment_changes_end(segment))
        return false;
    for (size_t bytes = 1; at < position && bytes > 0; at += bytes)
        bytes = segment_changes_get(segment, at, position - at, &records);
    return at == position;
}

static enum mcomp_status go_on(struct primary *primary, bool follows, uint64_t next, struct err *err)
{
    if (!follows || next < applied(primary) || !is_a_place(primary, next))
        return err_set(err, MCOMP_FAILED_PRECONDITION, "it is the backup, but does not have the records that it has confirmed");
    record_sender_begin(&primary->sender, next, false);
    return MCOMP_OK;
}

static enum mcomp_status begin_to_fill(struct primary *primary, struct err *err)
{
    pthread_mutex_lock(&primary->lock);
    bool can = atomic_load(&primary->mode) == PARTNER_ALONE && primary->row.entry == primary->sender.row && !is_over(primary) &&
               !primary->records && !resync_is_busy(primary->resync) && !atomic_load(&primary->ends);
    if (can)
        atomic_store(&primary->mode, PARTNER_FILLING);
    pthread_mutex_unlock(&primary->lock);
    if (!can)
        return err_set(err, MCOMP_UNAVAILABLE, "this process is not ready yet to fill its copy");
    primary->records = true;
    primary->quiet = primary->slow = 0;
    record_sender_begin(&primary->sender, feed_begin(primary->options.feed, &primary->receiver, false), true);
    resync_begin(primary->resync);
    return MCOMP_OK;
}

static enum mcomp_status greeted_cb(void *arg, bool follows, uint64_t next, struct err *err)
{
    struct primary *primary = arg;
    bool alone = atomic_load(&primary->mode) == PARTNER_ALONE;
    enum mcomp_status code = alone ? begin_to_fill(primary, err) : go_on(primary, follows, next, err);
    primary->follows = code == MCOMP_OK;
    return code;
}

static void answered_cb(void *arg, uint64_t position, uint64_t question)
{
    struct primary *primary = arg;
    struct receiver *receiver = &primary->receiver;
    bool more = primary->records && position > applied(primary); /* may be lower in the reply to the message that was queued before connecting */
    bool answers = question > atomic_load(&receiver->answered);
    primary->answers += more || answers;
    if (more) {
        atomic_store(&receiver->taken, position);
        atomic_store(&receiver->has, position);
        if (atomic_load(&primary->mode) >= PARTNER_HOLDING)
            note_success(primary);
    }
    if (answers)
        atomic_store(&receiver->answered, question);
    if (more || answers)
        feed_advance(primary->options.feed, receiver);
    look_how_far(primary);
    if (atomic_load(&primary->mode) == PARTNER_FILLING && !record_sender_has_much(&primary->sender))
        look_soon(primary, MORE_S); /* no reply is waiting, and fewer messages slow writers less */
    else
        send_all(primary);
}

static void differ_cb(void *arg, const uint32_t *stripes, size_t count)
{
    struct primary *primary = arg;
    resync_note(primary->resync, stripes, count);
}

static void lost_cb(void *arg, const struct err *err)
{
    struct primary *primary = arg;
    primary->refuses |= primary->follows && err->code == MCOMP_FAILED_PRECONDITION;
    primary->follows = false;
    if (leave(primary) || atomic_load(&primary->mode) == PARTNER_ALONE)
        record_no_more(primary);
    bool alone = atomic_load(&primary->mode) == PARTNER_ALONE, soon = alone && primary->pause_ns < PAUSE_NOTED_NS;
    if (!soon && primary->complained != (alone ? ABOUT_COPY : ABOUT_WAITING) && !is_over(primary)) {
        log_line(LOG_WARN, "copies", "partner", "", "%s the node's other process at %s: %s", alone ? "there is no second copy in" : "all answers wait for",
                 record_sender_partner(&primary->sender), err->text);
        primary->complained = alone ? ABOUT_COPY : ABOUT_WAITING;
    }
    if (!alone && primary->pause_ns > PAUSE_HELD_NS)
        primary->pause_ns = PAUSE_HELD_NS;
    primary->rest_until_ns = clock_mono_ns() + primary->pause_ns;
    primary->pause_ns = 2 * primary->pause_ns < PAUSE_LAST_NS ? 2 * primary->pause_ns : PAUSE_LAST_NS;
    ev_async_send(primary->loop, &primary->wake);
}

/* ---- health checks ---- */

static bool is_asked(const struct primary *primary)
{
    return atomic_load(&primary->mode) >= PARTNER_HOLDING && atomic_load(&primary->receiver.answered) < feed_questions(primary->options.feed);
}

/** Postpones the resync if the partner is delaying clients or not responding, and is not the backup yet. */
static void look_whether_slow(struct primary *primary, uint64_t moved)
{
    bool writers = segment_changes_hold_up(primary->options.segment) && moved < SLOW_BYTES / LOOKS_SLOW;
    primary->slow = writers || (primary->quiet > 0 && is_asked(primary)) ? primary->slow + 1 : 0;
    if ((primary->slow < LOOKS_SLOW && primary->quiet < LOOKS_SILENT) || !leave(primary))
        return;
    const char *why = primary->slow < LOOKS_SLOW ? "it does not answer" : "it receives the records too slowly, and delays clients";
    primary->slow = 0;
    primary->pause_ns = SLOW_PAUSE_NS;
    record_sender_hang_up(&primary->sender, why);
}

/** Proposes removing the backup if we cannot reach it (even if the leader can), if it rejects records, or if copies are being switched off.
 *  Withdraws the proposal if it recovers. */
static void look_whether_lost(struct primary *primary)
{
    bool lost = primary->quiet >= LOOKS_LOST || primary->refuses || atomic_load(&primary->ends);
    if (lost == primary->out || atomic_load(&primary->mode) != PARTNER_PAIRED)
        return;
    primary->out = lost;
    primary->options.wish(primary->options.arg, lost ? COUNCIL_OUT : COUNCIL_NOTHING, primary->entry);
}

static void give_up(struct primary *primary)
{
    feed_set_over(primary->options.feed);
    feed_abandon(primary->options.feed, &primary->receiver);
    feed_tell(primary->options.feed);
}

static void look_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct primary *primary = watcher->data;
    bool waited_for = record_sender_state(&primary->sender) != DIAL_OPEN || primary->sender.in_flight > 0;
    uint64_t moved = applied(primary) - primary->looked_at, taken_ns = record_sender_taken_ns(&primary->sender);
    bool takes = taken_ns > primary->looked_taken_ns; /* a single large record may take long to send */
    primary->quiet = waited_for && !takes && primary->answers == primary->looked_answers ? primary->quiet + 1 : 0;
    primary->looked_taken_ns = taken_ns;
    primary->looked_answers = primary->answers;
    primary->looked_at = applied(primary);
    if (primary->quiet > 0 && record_sender_state(&primary->sender) == DIAL_OPEN)
        record_sender_listen(&primary->sender); /* the thread that was polling for the response may have stopped */
    if (atomic_load(&primary->stopped))
        act(primary);
    if (!primary->records)
        return;
    pthread_mutex_lock(&primary->lock);
    bool can = can_be_left(primary);
    pthread_mutex_unlock(&primary->lock);
    if (can)
        look_whether_slow(primary, moved);
    else
        look_whether_lost(primary);
    bool in_vain = is_over(primary) || (atomic_load(&primary->stopping) && primary->quiet >= LOOKS_SLOW);
    if (in_vain && (segment_changes_hold_up(primary->options.segment) || is_asked(primary)))
        give_up(primary);
}

/* ---- startup and shutdown ---- */

/** Starts in the PAIRED state, because the row already names a backup. */
static void begin_with_backup(struct primary *primary)
{
    atomic_store(&primary->mode, PARTNER_PAIRED);
    primary->records = true;
    segment_mark(primary->options.segment);
    (void)feed_begin(primary->options.feed, &primary->receiver, true);
    (void)feed_await(primary->options.feed, &primary->receiver);
}

/** libev calls this and awake_cb() just before and after it blocks. */
static void sleep_cb(struct ev_loop *loop)
{
    pthread_mutex_unlock(ev_userdata(loop));
}

static void awake_cb(struct ev_loop *loop)
{
    pthread_mutex_lock(ev_userdata(loop));
}

enum mcomp_status primary_open(struct primary **out, const struct primary_options *options, struct err *err)
{
    struct primary *primary = aligned_alloc(_Alignof(struct primary), sizeof *primary);
    if (!primary)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the connection to the node's other process");
    *primary = (struct primary){.receiver.hurry = hurry_cb, .options = *options, .row = options->row, .entry = options->row.entry, .ends = options->ended,
                                .pause_ns = PAUSE_FIRST_NS};
    primary->sender = (struct record_sender){.config = options->config, .node = options->node, .side = options->side, .segment = options->segment,
                                             .greeted = greeted_cb, .answered = answered_cb, .differ = differ_cb, .lost = lost_cb, .arg = primary};
    primary->loop = ev_loop_new(EVFLAG_AUTO);
    pthread_mutex_init(&primary->awake, NULL);
    pthread_mutex_init(&primary->lock, NULL);
    enum mcomp_status code = primary->loop ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot make an event loop");
    if (code == MCOMP_OK)
        code = record_sender_open(&primary->sender, primary->loop, err);
    if (code != MCOMP_OK) {
        primary_free(primary);
        return code;
    }
    feed_add(options->feed, &primary->receiver);
    if (options->row.has_backup)
        begin_with_backup(primary);
    ev_set_userdata(primary->loop, &primary->awake);
    ev_set_loop_release_cb(primary->loop, sleep_cb, awake_cb);
    ev_async_init(&primary->wake, wake_cb);
    ev_timer_init(&primary->look_again, look_again_cb, 0., 0.);
    ev_timer_init(&primary->look, look_cb, LOOK_S, LOOK_S);
    primary->wake.data = primary->look_again.data = primary->look.data = primary;
    ev_async_start(primary->loop, &primary->wake);
    ev_timer_start(primary->loop, &primary->look);
    *out = primary;
    return MCOMP_OK;
}

static void *primary_main(void *arg)
{
    struct primary *primary = arg;
    (void)pthread_setname_np(pthread_self(), "partner");
    priority_prompt(); /* clients wait for this thread */
    LOCK_GUARD(&primary->awake);
    act(primary);
    ev_run(primary->loop, 0);
    return NULL;
}

static void recorded_cb(void *arg)
{
    struct primary *primary = arg;
    ev_async_send(primary->loop, &primary->wake);
}

enum mcomp_status primary_start(struct primary *primary, struct err *err)
{
    enum mcomp_status code = resync_start(&primary->resync, primary->options.segment, recorded_cb, primary, err);
    if (code != MCOMP_OK)
        return code;
    int rc = pthread_create(&primary->thread, NULL, primary_main, primary);
    primary->started = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread for the node's other process");
}

void primary_begin_stop(struct primary *primary)
{
    if (!primary)
        return;
    atomic_store(&primary->stopping, true);
    ev_async_send(primary->loop, &primary->wake);
}

void primary_stop(struct primary *primary)
{
    if (!primary || !primary->started)
        return;
    atomic_store(&primary->stopped, true);
    ev_async_send(primary->loop, &primary->wake);
    pthread_join(primary->thread, NULL);
    primary->started = false;
    feed_abandon(primary->options.feed, &primary->receiver); /* keep counting changes, for primary_is_equal() */
    resync_stop(primary->resync);
    primary->resync = NULL;
}

bool primary_is_equal(const struct primary *primary)
{
    return primary->records && atomic_load(&primary->mode) == PARTNER_PAIRED && applied(primary) == feed_position(primary->options.feed);
}

void primary_free(struct primary *primary)
{
    if (!primary)
        return;
    MC_ASSERT(!primary->started);
    resync_stop(primary->resync);
    record_sender_close(&primary->sender);
    if (primary->loop)
        ev_loop_destroy(primary->loop);
    pthread_mutex_destroy(&primary->lock);
    pthread_mutex_destroy(&primary->awake);
    free(primary);
}
