/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/first_start.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/log.h"
#include "net/link/dialler.h"
#include "server/recovery/lost_memory.h"
#include "server/txn/txn_peers.h"
#include "storage/segment/segment.h"

#define START_S 2.  /* for answers before the node starts */
#define LATER_S 1.  /* the same while it serves */
#define AGAIN_NS UINT64_C(1000000000)
#define SETTLED_NS UINT64_C(60000000000) /* until it is seen that the snapshots with the lost bytes are gone */
#define QUESTION_ID 1u

/* ---- whether other machines have snapshots with data of the node ---- */

struct history {
    uint64_t oldest_ns; /* time of the oldest snapshot of the grid in its present shape, of which each node had a part; 0: none was found */
    uint32_t round;     /* of that snapshot; 0 if its server is too old to report it */
    uint32_t node;      /* that has it */
    bool is_complete;   /* all nodes were heard */
};

struct inquiry {
    struct dialler dialler;
    struct ev_loop *loop;     /* owned */
    ev_timer limit;
    struct history *history;  /* borrowed */
    uint32_t waiting, silent; /* nodes */
    bool *is_done;            /* owned; by node */
};

static void finish(struct inquiry *inquiry, uint32_t node, bool heard)
{
    if (inquiry->is_done[node])
        return;
    inquiry->is_done[node] = true;
    inquiry->silent += !heard;
    if (--inquiry->waiting == 0)
        ev_break(inquiry->loop, EVBREAK_ALL);
}

static struct outgoing *make_question(void)
{
    Mcomp__V1__Request request = MCOMP__V1__REQUEST__INIT;
    Mcomp__V1__Recover recover = MCOMP__V1__RECOVER__INIT;
    recover.look = true;
    request.id = QUESTION_ID;
    request.op_case = MCOMP__V1__REQUEST__OP_RECOVER;
    request.recover = &recover;
    return outgoing_message(&request.base);
}

/* the dialler's calls */

static struct outgoing *greet_cb(void *arg, uint32_t node)
{
    const struct inquiry *inquiry = arg;
    return txn_peers_hello(inquiry->dialler.config, node);
}

static void lost_cb(void *arg, uint32_t node, const struct err *err UNUSED)
{
    finish(arg, node, false);
}

static void take_answer(struct inquiry *inquiry, uint32_t node, const Mcomp__V1__Response *response)
{
    struct history *history = inquiry->history;
    uint64_t oldest_ns = response->result_case == MCOMP__V1__RESPONSE__RESULT_RECOVER ? response->recover->history_ns : 0;
    if (oldest_ns && (!history->oldest_ns || response->recover->history_round < history->round)) {
        history->oldest_ns = oldest_ns;
        history->round = response->recover->history_round;
        history->node = node;
    }
    finish(inquiry, node, true); /* also one of an earlier version, which cannot tell */
}

static void frame_cb(void *arg, uint32_t node, const uint8_t *body, size_t bytes)
{
    struct inquiry *inquiry = arg;
    struct err err;
    if (dialler_is_greeting(&inquiry->dialler, node)) { /* whatever it says: it may answer though it does not serve the node */
        dialler_accept(&inquiry->dialler, node);
        return;
    }
    Mcomp__V1__Response *response = mcomp__v1__response__unpack(NULL, bytes, body);
    if (response && response->id == QUESTION_ID) {
        take_answer(inquiry, node, response);
    } else {
        err_set(&err, MCOMP_INTERNAL, "unexpected response");
        dialler_refuse(&inquiry->dialler, node, &err);
    }
    mcomp__v1__response__free_unpacked(response, NULL);
}

static void limit_cb(struct ev_loop *loop, ev_timer *watcher UNUSED, int events UNUSED)
{
    ev_break(loop, EVBREAK_ALL);
}

static void ask_all(struct inquiry *inquiry, uint32_t self, double seconds)
{
    uint32_t nodes = inquiry->dialler.config->nodes;
    inquiry->waiting = nodes - 1;
    inquiry->is_done[self] = true;
    for (uint32_t i = 0; i < nodes; i++) {
        struct outgoing *question = i == self ? NULL : make_question();
        if (question)
            dialler_send(&inquiry->dialler, i, question);
    }
    ev_timer_init(&inquiry->limit, limit_cb, seconds, 0.);
    ev_timer_start(inquiry->loop, &inquiry->limit);
    ev_run(inquiry->loop, 0);
}

/** Ask the home processes of all other nodes. Blocks for `seconds` at most, and only for a moment if each machine answers or refuses the connection. */
static void ask_others(const struct config *config, uint32_t self, double seconds, struct history *history)
{
    struct inquiry inquiry = {.history = history};
    const struct dialler_calls calls = {.greet = greet_cb, .frame = frame_cb, .lost = lost_cb, .arg = &inquiry};
    struct err ignored;
    *history = (struct history){.is_complete = config->nodes == 1};
    if (config->nodes == 1)
        return;
    inquiry.loop = ev_loop_new(EVFLAG_AUTO);
    inquiry.is_done = calloc(config->nodes, sizeof *inquiry.is_done);
    if (inquiry.loop && inquiry.is_done &&
        dialler_open(&inquiry.dialler, config, LOOKUP_HOME_PROCESSES, inquiry.loop, FRAME_OVERHEAD_BYTES, &calls, &ignored) == MCOMP_OK) {
        ask_all(&inquiry, self, seconds);
        history->is_complete = inquiry.waiting == 0 && inquiry.silent == 0;
        dialler_close(&inquiry.dialler);
    }
    free(inquiry.is_done);
    if (inquiry.loop)
        ev_loop_destroy(inquiry.loop);
}

/* ---- what follows from that ---- */

static void tell(const struct history *history, enum log_level level, const char *what)
{
    char when[CLOCK_TEXT_BYTES];
    log_line(level, "recover", "new", "", "this machine remembers no memory of the node, but node %" PRIu32 " has a snapshot of %s with data of it: %s",
             history->node, clock_format_utc(history->oldest_ns, when), what);
}

static bool has_memory(const struct lost_memory *lost, bool second)
{
    struct segment_found found;
    struct err ignored; /* opening it will report the same */
    return segment_find(lost->config->grid, lost->node | (second ? SEGMENT_SECOND : 0), &found, &ignored) != MCOMP_OK || found.exists;
}

void first_start_check(struct lost_memory *lost, bool second)
{
    const struct config *config = lost->config;
    struct state_note *note = &lost->note;
    const struct saved_bad none = {0};
    struct note_back back = state_note_back(note);
    struct saved saved;
    struct history history = {.node = lost->node};
    if (state_note_had_bytes(note) || note->was_reset || config->on_loss == CONFIG_ON_LOSS_EMPTY || has_memory(lost, second))
        return;
    saved_find(config, &none, &back, &saved);
    history.oldest_ns = saved.history_ns;
    if (!history.oldest_ns)
        ask_others(config, lost->node, START_S, &history);
    note->is_missed = history.oldest_ns != 0;
    if (note->is_missed)
        tell(&history, LOG_WARN, "that data counts as lost");
    else if (!history.is_complete)
        state_note_begin_with_zeros(note);
}

/** Returns true if the oldest snapshot was taken before this memory existed. A snapshot needs all nodes, so the rounds that the memory took part in decide.
 *  Only if an older version has left them unknown, the times are all there is. */
static bool predates_memory(const struct lost_memory *lost, const struct history *history, uint64_t zeros_ns)
{
    struct segment_found found;
    if (segment_find(lost->config->grid, lost->node | (lost->note.node & NOTE_SECOND ? SEGMENT_SECOND : 0), &found, NULL) != MCOMP_OK)
        return history->oldest_ns <= zeros_ns;
    if (found.max_round == 0 || history->round > found.max_round)
        return true;
    if (history->round && found.first_cut && lost->config->copies == 1)
        return history->round < found.first_cut;
    return history->oldest_ns <= zeros_ns;
}

uint64_t first_start_settle(struct lost_memory *lost)
{
    struct history history;
    uint64_t zeros_ns = state_note_zeros(&lost->note);
    bool is_lost;
    if (!zeros_ns)
        return 0;
    ask_others(lost->config, lost->node, LATER_S, &history);
    if (!history.oldest_ns || !predates_memory(lost, &history, zeros_ns)) {
        if (history.is_complete)
            state_note_settle_zeros(&lost->note, false);
        return history.is_complete ? 0 : AGAIN_NS;
    }
    if (lost->note.replaces_bytes)
        return SETTLED_NS;
    if (!recovery_lose(lost->recovery, &is_lost))
        return AGAIN_NS;
    tell(&history, LOG_ERROR, is_lost ? "the node, which began with zeros before it could ask, refuses requests from now on"
                                      : "the node began with zeros before it could ask, and has new data by now");
    state_note_settle_zeros(&lost->note, !is_lost);
    return is_lost ? 0 : SETTLED_NS;
}
