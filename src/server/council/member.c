/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/member.h"

#include <ev.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/lock_guard.h"
#include "base/log.h"
#include "copies.pb-c.h"
#include "net/wire/wire.h"
#include "server/council/internal.h"
#include "storage/segment/segment.h"

#define COMPLAIN_TURNS 30u /* Ticks without a leader before a warning is logged. */
#define FORGOTTEN_TURNS 50u /* Ticks of stale rows before we assume a new council. A partitioned leader steps down sooner. */

/** A connection queued for the member's thread. */
struct taken {
    struct taken *next;
    struct channel channel;
    size_t count;
    uint8_t bytes[]; /* Input received so far. Includes the complete first frame. */
};

struct council_member {
    struct council_member_options options;
    struct ev_loop *loop;  /* owned */
    pthread_t thread;
    bool started;
    ev_async wake;
    ev_timer turn;
    ev_prepare settling;
    struct council_poll poll;
    struct council_service desk;
    struct council_voter *voter;   /* owned; NULL if this process is not a voter */
    uint32_t turns;        /* Ticks without a leader. */
    uint32_t forgotten;    /* Consecutive ticks in which the leader's row was older than ours. */
    _Atomic bool stops;

    pthread_mutex_t lock;  /* Guards the fields below. */
    uint64_t start;         /* Random ID of this run of the process. */
    uint64_t generation;    /* council_ask.generation */
    struct council_row row; /* Newest row seen. */
    bool has_told;          /* The leader has sent a row since the last tick. */
    bool has_forgotten;     /* The leader's last row was older than `row`. */
    bool has_started;       /* A row with our own START has been seen. */
    enum council_kind wish;
    uint64_t wish_seen;     /* Entry of the row that the proposal is based on. */
    struct taken *taken;    /* owned */
    char waits[ERR_TEXT_BYTES]; /* Why there is no usable row. */
};

static bool is_own_locked(const struct council_member *member)
{
    return member->row.start[member->options.side] == member->start;
}

/** Picks a new start ID, so that the council sees a new process. */
static void start_again_locked(struct council_member *member)
{
    member->start = council_voter_random();
    member->has_started = false;
    member->wish = COUNCIL_NOTHING;
}

/** Reads the current generation from this process's segment, regardless of which thread has it open. */
static void look_at_memory(struct council_member *member)
{
    const struct council_member_options *options = &member->options;
    struct segment_found found;
    struct err err;
    if (segment_find(options->config->grid, options->node | (options->side == COUNCIL_SECOND ? SEGMENT_SECOND : 0), &found, &err) != MCOMP_OK)
        return;
    LOCK_GUARD(&member->lock);
    if (found.exists && !found.marked)
        member->generation = JUDGE_ONLY;
    else if (!found.whole)
        member->generation = JUDGE_NONE;
    else
        member->generation = found.generation == 0 ? 0 : JUDGE_NONE + found.generation;
}

/* ---- rows and proposals ---- */

/** Records a row from the leader, or from this voter's own table, which may lag. */
static void note_row(struct council_member *member, const struct council_row *row, bool of_leader)
{
    LOCK_GUARD(&member->lock);
    member->has_told = member->has_told || of_leader;
    member->has_forgotten = of_leader ? row->entry < member->row.entry : member->has_forgotten;
    if (row->entry > member->row.entry) {
        member->row = *row;
        member->options.changed(member->options.arg);
    }
    member->has_started = member->has_started || is_own_locked(member);
}

static void take_row(void *arg, const struct council_row *row)
{
    note_row(arg, row, true);
}

/** Detects that all voters lost their directories and formed a new council, whose table is older than ours. Rejoins as a newly started
 *  server would. */
static void look_for_new_council(struct council_member *member)
{
    LOCK_GUARD(&member->lock);
    if (member->has_told)
        member->forgotten = member->has_forgotten ? member->forgotten + 1 : 0;
    member->has_told = false;
    if (member->forgotten < FORGOTTEN_TURNS)
        return;
    member->forgotten = 0;
    member->row = (struct council_row){0};
    member->options.has_copy = member->generation != JUDGE_NONE; /* a resync may have completed or started since the process started */
    start_again_locked(member);
    log_line(LOG_WARN, "copies", "council", "",
             "the council has begun anew, and forgotten which process of each node has the newest bytes: this one joins again");
    member->options.changed(member->options.arg);
}

static void fill_ask(void *arg, struct council_ask *ask)
{
    struct council_member *member = arg;
    LOCK_GUARD(&member->lock);
    *ask = (struct council_ask){.node = member->options.node, .side = member->options.side, .seen = member->row.entry, .start = member->start,
                                .has_copy = member->options.has_copy, .generation = member->generation};
    if (!member->has_started)
        ask->wish = COUNCIL_START;
    else if (member->wish_seen == member->row.entry)
        ask->wish = member->wish;
}

bool council_member_row(struct council_member *member, struct council_row *row, char text[ERR_TEXT_BYTES])
{
    LOCK_GUARD(&member->lock);
    bool is_own = is_own_locked(member);
    *row = is_own ? member->row : (struct council_row){0};
    if (is_own)
        text[0] = '\0';
    else if (member->has_started)
        snprintf(text, ERR_TEXT_BYTES, "another process has started in its place: stop one of the two");
    else
        memcpy(text, member->waits, ERR_TEXT_BYTES);
    return is_own;
}

void council_member_start_again(struct council_member *member, bool has_copy)
{
    LOCK_GUARD(&member->lock);
    member->options.has_copy = has_copy;
    start_again_locked(member);
    ev_async_send(member->loop, &member->wake);
}

void council_member_wish(struct council_member *member, enum council_kind wish, uint64_t seen)
{
    LOCK_GUARD(&member->lock);
    member->wish = wish;
    member->wish_seen = seen;
    ev_async_send(member->loop, &member->wake);
}

/* ---- the loop ---- */

/** Feeds the leader its own poll and proposes entries. Repeats once if a decision is waiting for a newer poll. */
static void decide(struct council_member *member)
{
    struct council_leader *leader = council_voter_leader(member->voter);
    struct council_ask ask;
    for (int i = 0; i < 2; i++) {
        fill_ask(member, &ask);
        ask.word = council_leader_word(leader);
        (void)council_voter_hear(member->voter, &ask);
        council_voter_decide(member->voter);
        if (!council_leader_is_waiting_for(leader, ask.node, ask.side))
            return;
    }
}

static bool is_replaced(struct council_member *member)
{
    LOCK_GUARD(&member->lock);
    return member->has_started && !is_own_locked(member);
}

/** Applies changes of leader or table, and replies to the polls that wait for them. */
static void settle(struct council_member *member)
{
    struct council_voter *voter = member->voter;
    uint32_t before = member->desk.leader;
    if (!voter) {
        member->desk.leader = member->poll.leader;
        council_poll_rest(&member->poll, is_replaced(member));
        return;
    }
    bool led = council_voter_leader(voter);
    member->desk.leader = council_voter_look(voter);
    bool leads = council_voter_leader(voter);
    council_poll_rest(&member->poll, leads || is_replaced(member));
    council_poll_name(&member->poll, member->desk.leader);
    if (leads)
        decide(member);
    const struct council_row row = council_voter_row(voter, member->options.node);
    note_row(member, &row, leads);
    council_service_review(&member->desk, leads != led || member->desk.leader != before);
}

/** Runs before the event loop blocks. */
static void settling_cb(struct ev_loop *loop UNUSED, ev_prepare *watcher, int events UNUSED)
{
    settle(watcher->data);
}

static void explain(struct council_member *member)
{
    char why[ERR_TEXT_BYTES], waits[ERR_TEXT_BYTES];
    bool has_leader = member->desk.leader != UINT32_MAX;
    if (member->voter && !has_leader)
        council_voter_explain(member->voter, why);
    else
        memcpy(why, member->poll.waits, sizeof why);
    if (has_leader)
        snprintf(waits, sizeof waits, "the council has not decided yet which process serves this node. It may have to hear the node's other process first: "
                                      "start that, or a new one if its machine is gone");
    else
        snprintf(waits, sizeof waits, "the council cannot say which process serves this node: %.400s", why);
    pthread_mutex_lock(&member->lock);
    bool is_news = strcmp(member->waits, waits) != 0;
    memcpy(member->waits, waits, sizeof waits);
    pthread_mutex_unlock(&member->lock);
    if (is_news) /* refresh the process's status */
        member->options.changed(member->options.arg);
    if (has_leader && member->turns >= COMPLAIN_TURNS)
        log_line(LOG_INFO, "copies", "council", "", "the council has a leader again, on node %u", member->desk.leader);
    member->turns = has_leader ? 0 : member->turns + 1;
    if (member->turns == COMPLAIN_TURNS)
        log_line(LOG_WARN, "copies", "council", "", "no process can take over until the council has a leader: %s", why);
}

static void turn_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct council_member *member = watcher->data;
    look_at_memory(member);
    if (council_voter_leader(member->voter))
        council_leader_turn(council_voter_leader(member->voter));
    settle(member);
    council_service_review(&member->desk, true);
    look_for_new_council(member);
    explain(member);
}

/** Dispatches a connection that started with `ask` or `join`. */
static void take(struct council_member *member, struct taken *taken)
{
    size_t header;
    uint64_t body;
    (void)wire_frame_peek(taken->bytes, taken->count, FRAME_OVERHEAD_BYTES, &header, &body);
    Mcomp__Copies__V1__Request *request = mcomp__copies__v1__request__unpack(NULL, body, taken->bytes + header);
    if (request && request->op_case == MCOMP__COPIES__V1__REQUEST__OP_JOIN) {
        uint8_t *join = malloc(mcomp__copies__v1__join__get_packed_size(request->join));
        if (join && member->voter && taken->count == header + body) /* a voter sends nothing more before our reply */
            council_voter_take(member->voter, &taken->channel, join, mcomp__copies__v1__join__pack(request->join, join));
        else
            channel_close(&taken->channel);
        free(join);
    } else {
        council_service_take(&member->desk, &taken->channel, taken->bytes, taken->count);
    }
    mcomp__copies__v1__request__free_unpacked(request, NULL);
}

static void wake_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct council_member *member = watcher->data;
    pthread_mutex_lock(&member->lock);
    struct taken *taken = member->taken;
    member->taken = NULL;
    pthread_mutex_unlock(&member->lock);
    while (taken) {
        struct taken *next = taken->next;
        take(member, taken);
        free(taken);
        taken = next;
    }
    council_poll_hurry(&member->poll); /* the proposal may have changed */
    if (atomic_load(&member->stops))
        ev_break(loop, EVBREAK_ALL);
}

void council_member_take(struct council_member *member, struct channel *channel, const uint8_t *bytes, size_t count)
{
    struct taken *taken = malloc(sizeof *taken + count);
    if (!taken) {
        channel_close(channel);
        return;
    }
    *taken = (struct taken){.channel = *channel, .count = count};
    memcpy(taken->bytes, bytes, count);
    LOCK_GUARD(&member->lock);
    taken->next = member->taken;
    member->taken = taken;
    ev_async_send(member->loop, &member->wake);
}

/* ---- startup and shutdown ---- */

static void changed_cb(void *arg)
{
    struct council_member *member = arg;
    ev_async_send(member->loop, &member->wake);
}

static void *council_member_main(void *arg)
{
    struct council_member *member = arg;
    (void)pthread_setname_np(pthread_self(), "seat");
    ev_run(member->loop, 0);
    return NULL;
}

static void init_loop(struct council_member *member)
{
    ev_async_init(&member->wake, wake_cb);
    ev_timer_init(&member->turn, turn_cb, 0., VOTER_TURN_NS / 1e9);
    ev_prepare_init(&member->settling, settling_cb);
    member->wake.data = member->turn.data = member->settling.data = member;
    ev_async_start(member->loop, &member->wake);
    ev_timer_start(member->loop, &member->turn);
    ev_prepare_start(member->loop, &member->settling);
}

static enum mcomp_status start(struct council_member *member, struct err *err)
{
    const struct config *config = member->options.config;
    uint32_t node = member->options.node;
    enum council_side side = member->options.side;
    member->start = council_voter_random();
    look_at_memory(member);
    member->loop = ev_loop_new(EVFLAG_AUTO);
    if (!member->loop)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "cannot make an event loop");
    init_loop(member);
    member->poll = (struct council_poll){.config = config, .node = node, .side = side, .loop = member->loop, .fill = fill_ask, .row = take_row, .arg = member};
    enum mcomp_status code = council_poll_open(&member->poll, err);
    if (code == MCOMP_OK && side == COUNCIL_HOME && node < consensus_voters(config))
        code = council_voter_open(&member->voter, config, node, changed_cb, member, err);
    if (code != MCOMP_OK)
        return code;
    member->desk = (struct council_service){.config = config, .loop = member->loop, .voter = member->voter, .leader = UINT32_MAX};
    int rc = pthread_create(&member->thread, NULL, council_member_main, member);
    member->started = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread for the council");
}

enum mcomp_status council_member_open(struct council_member **out, const struct council_member_options *options, struct err *err)
{
    struct council_member *member = calloc(1, sizeof *member);
    if (!member)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the connection to the council");
    member->options = *options;
    pthread_mutex_init(&member->lock, NULL);
    snprintf(member->waits, sizeof member->waits, "the council has not been asked yet which process serves this node");
    enum mcomp_status code = start(member, err);
    if (code == MCOMP_OK)
        *out = member;
    else
        council_member_close(member);
    return code;
}

void council_member_close(struct council_member *member)
{
    if (!member)
        return;
    if (member->started) {
        atomic_store(&member->stops, true);
        ev_async_send(member->loop, &member->wake);
        pthread_join(member->thread, NULL);
    }
    council_voter_close(member->voter);
    council_service_close(&member->desk);
    council_poll_close(&member->poll);
    while (member->taken) {
        struct taken *taken = member->taken;
        member->taken = taken->next;
        channel_close(&taken->channel);
        free(taken);
    }
    if (member->loop)
        ev_loop_destroy(member->loop);
    pthread_mutex_destroy(&member->lock);
    free(member);
}
