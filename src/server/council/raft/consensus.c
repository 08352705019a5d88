/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/consensus.h"

#include <errno.h>
#include <ev.h>
#include <inttypes.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "server/council/raft/engine.h"
#include "server/council/raft/transport.h"

#define RETRY_NS UINT64_C(1000000000)               /* Delay before reopening the store after a disk error. */
#define ERROR_LOG_INTERVAL_NS UINT64_C(60000000000) /* Minimum interval between log lines about disk errors. */
#define TRANSFER_TIMEOUT_S 0.3                      /* Time allowed for transferring leadership at shutdown. */
#define DISK_TIMEOUT_S 5                            /* Time to wait for a hung disk at shutdown. */

/** A connection or proposal queued by another thread. */
struct work_item {
    struct work_item *next;
    struct channel channel; /* fd is -1 for a proposal. */
    size_t count;
    uint8_t bytes[];
};

struct consensus {
    struct consensus_options options;
    char directory[CONFIG_PATH_BYTES]; /* Copy of options.folder, needed to reopen the store after disk errors. */
    struct engine engine;
    struct transport transport;
    struct ev_loop *loop; /* owned */
    ev_async wake;
    ev_timer tick, engine_tick, transfer_timer;
    uint64_t retry_ns; /* When to retry the disk, or 0 if it works. */
    uint64_t error_logged_ns;
    bool logged_error; /* A disk error has been logged. */
    uint32_t leader;   /* Last value passed to the `leader` callback. */
    pthread_t thread;
    _Atomic bool stopping, is_leader, must_step_down;
    _Atomic bool can_recover, must_recover, was_rolled_back;
    _Atomic uint64_t events;
    pthread_mutex_t lock; /* Guards the fields below. */
    struct work_item *first, *last;
    bool formed;
    char reason[ERR_TEXT_BYTES];
    enum reason reason_code;
};

bool consensus_is_built(void)
{
    return true;
}

/* ---- status messages ---- */

static void append_text(char text[ERR_TEXT_BYTES], const char *more)
{
    size_t used = strlen(text);
    snprintf(text + used, ERR_TEXT_BYTES - used, "%s", more);
}

enum voter_condition { MISSING, WIPED }; /* Not connected; or connected with an empty directory and an unknown ID. */

static bool voter_has_condition(const struct consensus *consensus, uint32_t node, enum voter_condition condition)
{
    const struct transport_peer *peer = &consensus->transport.peer[node];
    if (condition == MISSING || !peer->inbound)
        return condition == MISSING && !peer->inbound;
    return peer->is_new && engine_voter_id(&consensus->engine, node) != peer->id;
}

/** Appends the node numbers of the voters in this condition to `text`. Returns their count. */
static uint32_t list_voters(const struct consensus *consensus, enum voter_condition condition,
                            char text[ERR_TEXT_BYTES])
{
    uint32_t count = 0;
    for (uint32_t node = 0; node < consensus->transport.voters; node++) {
        char one[32];
        if (node == consensus->options.self || !voter_has_condition(consensus, node, condition))
            continue;
        snprintf(one, sizeof one, "%s%" PRIu32, count++ ? ", " : "", node);
        append_text(text, one);
    }
    return count;
}

static bool is_formed(const struct consensus *consensus)
{
    return engine_voter_count(&consensus->engine) > consensus->transport.voters / 2;
}

/** Formats "the server of node 2" or "the servers of the nodes 0, 1" from the output of list_voters(). */
static const char *format_servers(uint32_t count, const char *nodes, char text[ERR_TEXT_BYTES])
{
    snprintf(text, ERR_TEXT_BYTES, "%s %.100s", count == 1 ? "the server of node" : "the servers of the nodes", nodes);
    return text;
}

/** Explains why a voter with an empty log has no leader. */
static enum reason explain_empty_log(const struct consensus *consensus, char text[ERR_TEXT_BYTES])
{
    char nodes[ERR_TEXT_BYTES] = "", servers[ERR_TEXT_BYTES];
    uint32_t missing = list_voters(consensus, MISSING, nodes);
    if (missing > 0)
        snprintf(text, ERR_TEXT_BYTES, "a new council starts when all its members are running; missing: %.150s",
                 format_servers(missing, nodes, servers));
    else if (list_voters(consensus, WIPED, nodes) + 1 == consensus->transport.voters)
        snprintf(text, ERR_TEXT_BYTES, "a council is about to begin");
    else {
        snprintf(
            text, ERR_TEXT_BYTES,
            "%.300s was empty, and a majority of the others must let this voter in. If there is none, run 'mcomp recover'",
            consensus->options.directory);
        return REASON_NEEDS_RECOVER;
    }
    return REASON_NONE;
}

static enum reason explain_no_leader(const struct consensus *consensus, char text[ERR_TEXT_BYTES])
{
    const struct engine *engine = &consensus->engine;
    char missing[ERR_TEXT_BYTES] = "", wiped[ERR_TEXT_BYTES] = "", servers[ERR_TEXT_BYTES];
    if (!engine->running) {
        memcpy(text, engine->err.text, ERR_TEXT_BYTES);
        return engine->err.reason;
    }
    if (engine_is_new(engine))
        return explain_empty_log(consensus, text);
    uint32_t absent = list_voters(consensus, MISSING, missing), lost = list_voters(consensus, WIPED, wiped);
    bool has_majority = absent + lost <= (consensus->transport.voters - 1) / 2;
    if (has_majority)
        snprintf(text, ERR_TEXT_BYTES, "the council is about to elect its leader");
    else if (lost == 0)
        snprintf(text, ERR_TEXT_BYTES, "the council has no majority; missing: %.150s",
                 format_servers(absent, missing, servers));
    else
        snprintf(text, ERR_TEXT_BYTES, "the council has no majority: %.150s %s%s%.100s. %s",
                 format_servers(lost, wiped, servers),
                 lost == 1 ? "has lost its directory" : "have lost their directories",
                 absent ? ", and these are missing: " : "", missing,
                 absent ? "Start or replace those, and run 'mcomp recover'" : "Run 'mcomp recover'");
    return !has_majority && lost > 0 ? REASON_NEEDS_RECOVER : REASON_NONE;
}

/** Publishes the current leader, or the reason why there is none, to other threads. */
static void publish_leader(struct consensus *consensus)
{
    uint32_t leader = is_formed(consensus) ? engine_leader(&consensus->engine) : UINT32_MAX;
    char text[ERR_TEXT_BYTES] = "";
    enum reason code = leader == UINT32_MAX ? explain_no_leader(consensus, text) : REASON_NONE;
    pthread_mutex_lock(&consensus->lock);
    consensus->reason_code = code;
    consensus->formed = leader != UINT32_MAX;
    if (!consensus->formed)
        memcpy(consensus->reason, text, sizeof text);
    pthread_mutex_unlock(&consensus->lock);
    atomic_store_explicit(&consensus->is_leader, leader == consensus->options.self, memory_order_relaxed);
    if (leader == consensus->leader)
        return;
    consensus->leader = leader;
    consensus->options.leader(consensus->options.arg, leader);
}

/* ---- bootstrapping and replacing voters ---- */

/** Bootstraps a council on node 0 once all other voters have confirmed that their logs are empty. This ensures that no
 *  voter has, or will receive, a first entry from an earlier node 0 that lost its directory. */
static void bootstrap(struct consensus *consensus)
{
    if (consensus->options.self != 0 || !engine_is_new(&consensus->engine))
        return;
    uint64_t ids[CONSENSUS_VOTERS_MAX] = {0};
    for (uint32_t node = 1; node < consensus->transport.voters; node++) {
        const struct transport_peer *peer = &consensus->transport.peer[node];
        if (!peer->inbound || !peer->is_blank)
            return;
        ids[node] = peer->id;
    }
    log_line(LOG_INFO, "council", "begin", "", "a new council begins");
    engine_bootstrap(&consensus->engine, ids, consensus->transport.voters);
}

/** Replaces a voter whose ID has changed, which means that it lost its directory and its votes. Each call makes one
 *  configuration change:
 *  first the old ID is removed, then the new one added. */
static void replace_voter(struct consensus *consensus)
{
    struct engine *engine = &consensus->engine;
    for (uint32_t node = 0; engine_is_ready_leader(engine) && node < consensus->transport.voters; node++) {
        const struct transport_peer *peer = &consensus->transport.peer[node];
        uint64_t known = engine_voter_id(engine, node);
        if (node == consensus->options.self || !peer->inbound || peer->id == known)
            continue;
        char keys[32];
        snprintf(keys, sizeof keys, "node=%" PRIu32, node);
        if (engine_replace_voter(engine, node, known ? 0 : peer->id))
            log_line(LOG_INFO, "council", "voters", keys,
                     known ? "a voter has lost its directory: its old votes no longer count" : "a voter joins");
        return;
    }
}

/* ---- lost and rolled-back disks ---- */

/** Returns true if the log of the voter of `node` is newer than ours. The lower node wins a tie. */
static bool has_newer_log(const struct consensus *consensus, uint32_t node)
{
    const struct log_progress own = engine_progress(&consensus->engine),
                              *other = &consensus->transport.peer[node].progress;
    if (other->last_term != own.last_term)
        return other->last_term > own.last_term;
    return other->last_index != own.last_index ? other->last_index > own.last_index : node < consensus->options.self;
}

/** See consensus_can_recover(). A voter that is merely unreachable could belong to a working majority, so all must be
 *  connected. */
static bool can_recover(const struct consensus *consensus)
{
    const struct engine *engine = &consensus->engine;
    if (!engine->running || engine_is_new(engine) || consensus->leader != UINT32_MAX)
        return false;
    uint32_t survivors = engine_voter_id(engine, consensus->options.self) == engine->store.id;
    for (uint32_t node = 0; node < consensus->transport.voters; node++) {
        const struct transport_peer *peer = &consensus->transport.peer[node];
        if (node == consensus->options.self)
            continue;
        if (!peer->inbound || !peer->has_progress || has_newer_log(consensus, node))
            return false;
        survivors += engine_voter_id(engine, node) == peer->id;
    }
    return survivors <= engine_voter_count(engine) / 2;
}

static void recover_if_requested(struct consensus *consensus)
{
    uint64_t ids[CONSENSUS_VOTERS_MAX] = {0};
    if (atomic_exchange(&consensus->must_recover, false) && can_recover(consensus)) {
        for (uint32_t node = 0; node < consensus->transport.voters; node++)
            ids[node] = consensus->transport.peer[node].id;
        log_line(LOG_WARN, "council", "recover", "", "as chosen, the council continues with the log of this voter");
        engine_force_voters(&consensus->engine, ids, consensus->transport.voters);
    }
    atomic_store(&consensus->can_recover, can_recover(consensus));
}

static void rejoin_as_new_voter(struct consensus *consensus, const char *reason)
{
    log_line(LOG_ERROR, "council", "rollback", "", "%s: it keeps its log as %s/log.old, and rejoins as a new voter",
             reason, consensus->options.directory);
    engine_discard_log(&consensus->engine);
    transport_reconnect(&consensus->transport);
}

/** Acts on a report that this voter has an old disk, and so has forgotten votes and entries. If it has already taken
 *  part again, the council may depend on its log. The voters that it has outvoted then rejoin instead. */
static void handle_rollback(struct consensus *consensus)
{
    const struct engine *engine = &consensus->engine;
    if (!consensus->transport.is_rolled_back)
        return;
    consensus->transport.is_rolled_back = false;
    atomic_store(&consensus->was_rolled_back, true);
    if (engine->running && engine->store.version == engine->store.opened_version)
        rejoin_as_new_voter(consensus, "this voter has started with an old disk");
}

/* ---- the thread ---- */

static void finish_event(struct consensus *consensus)
{
    ev_now_update(consensus->loop);
    consensus->engine_tick.repeat = (double)engine_timeout_ms(&consensus->engine) / 1000.;
    ev_timer_again(consensus->loop, &consensus->engine_tick);
    publish_leader(consensus);
    atomic_fetch_add(&consensus->events, 1);
    if (consensus->stopping && !engine_is_leader(&consensus->engine))
        ev_break(consensus->loop, EVBREAK_ALL);
}

static void engine_tick_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct consensus *consensus = watcher->data;
    engine_tick(&consensus->engine);
    finish_event(consensus);
}

static void log_disk_error(struct consensus *consensus, uint64_t now_ns)
{
    if (consensus->error_logged_ns && now_ns < consensus->error_logged_ns + ERROR_LOG_INTERVAL_NS)
        return;
    log_err(LOG_ERROR, "council", "write", "", &consensus->engine.err);
    consensus->error_logged_ns = now_ns;
    consensus->logged_error = true;
}

/** Restarts the engine from its store after a disk error or an allocation failure. */
static void restart_engine(struct consensus *consensus)
{
    struct engine *engine = &consensus->engine;
    uint64_t now_ns = clock_mono_ns();
    struct err err;
    if (engine->running || now_ns < consensus->retry_ns)
        return;
    log_disk_error(consensus, now_ns);
    bool again = consensus->retry_ns != 0;
    consensus->retry_ns = now_ns + RETRY_NS;
    if (!again || engine_open(engine, &err) != MCOMP_OK)
        return;
    engine_start(engine);
    if (!engine->running)
        return;
    consensus->retry_ns = 0;
    if (consensus->logged_error)
        log_line(LOG_INFO, "council", "write", "", "the council's directory %s can be used again",
                 consensus->options.directory);
    consensus->logged_error = false;
    transport_reconnect(&consensus->transport);
}

/** Starts to transfer the leadership, which saves the others a second to notice a shutdown and elect a leader. Returns
 *  false if this voter does not lead, or no other can. */
static bool transfer_leadership(struct consensus *consensus)
{
    for (uint32_t node = 0; node < consensus->transport.voters; node++)
        if (consensus->transport.peer[node].inbound && engine_transfer_leadership(&consensus->engine, node))
            return true;
    return false;
}

static void tick_cb(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct consensus *consensus = watcher->data;
    restart_engine(consensus);
    handle_rollback(consensus);
    recover_if_requested(consensus);
    witness_save(&consensus->transport.witness, consensus->engine.store.directory_fd);
    engine_halt_if_abandoned(&consensus->engine);
    transport_tick(&consensus->transport);
    bootstrap(consensus);
    replace_voter(consensus);
    if (atomic_exchange(&consensus->must_step_down, false) && !consensus->stopping)
        (void)transfer_leadership(consensus);
    finish_event(consensus);
}

static void transfer_timeout_cb(struct ev_loop *loop, ev_timer *watcher UNUSED, int events UNUSED)
{
    ev_break(loop, EVBREAK_ALL);
}

static void wake_cb(struct ev_loop *loop, ev_async *watcher, int events UNUSED)
{
    struct consensus *consensus = watcher->data;
    if (consensus->stopping) {
        if (transfer_leadership(consensus))
            ev_timer_start(loop, &consensus->transfer_timer);
        else
            ev_break(loop, EVBREAK_ALL);
        return;
    }
    pthread_mutex_lock(&consensus->lock);
    struct work_item *item = consensus->first;
    consensus->first = consensus->last = NULL;
    pthread_mutex_unlock(&consensus->lock);
    for (struct work_item *next; item; item = next) {
        next = item->next;
        if (item->channel.fd >= 0)
            transport_accept(&consensus->transport, &item->channel, item->bytes, item->count);
        else
            engine_propose(&consensus->engine, item->bytes, item->count);
        free(item);
    }
    finish_event(consensus);
}

static void *consensus_main(void *arg)
{
    struct consensus *consensus = arg;
    if (consensus->engine.store.id)
        engine_start(&consensus->engine);
    ev_run(consensus->loop, 0);
    return NULL;
}

/* ---- callbacks from the transport and the engine ---- */

static bool receive(void *arg, uint32_t node, uint64_t id, const uint8_t *body, size_t bytes)
{
    struct consensus *consensus = arg;
    struct transport_peer *peer = &consensus->transport.peer[node];
    struct message_in in;
    handle_rollback(consensus);
    if (!raft_message_decode(&in, consensus->engine.store.id, body, bytes))
        return false;
    if (in.is_blank)
        peer->is_blank = true;
    witness_record_version(&consensus->transport.witness, node, in.version);
    engine_record_sync(&consensus->engine, node, in.sync_ms);
    if (in.is_empty && in.has_progress) {
        peer->has_progress = true;
        peer->progress = in.progress;
        if (engine_has_diverged(&consensus->engine, &in.progress))
            rejoin_as_new_voter(consensus, "this voter was outvoted by one with an old disk");
    }
    if (in.is_empty || !consensus->engine.running) {
        message_discard(&in);
        return true;
    }
    engine_receive(&consensus->engine, node, id, &in);
    finish_event(consensus);
    return true;
}

static void send_frame(void *arg, uint32_t node, struct outgoing *out)
{
    struct consensus *consensus = arg;
    transport_send(&consensus->transport, node, out);
}

/* ---- other threads ---- */

static bool queue_item(struct consensus *consensus, const struct channel *channel, const void *bytes, size_t count)
{
    struct work_item *item = malloc(sizeof *item + count);
    if (!item)
        return false;
    *item = (struct work_item){.channel = *channel, .count = count};
    if (count)
        memcpy(item->bytes, bytes, count);
    pthread_mutex_lock(&consensus->lock);
    *(consensus->last ? &consensus->last->next : &consensus->first) = item;
    consensus->last = item;
    pthread_mutex_unlock(&consensus->lock);
    ev_async_send(consensus->loop, &consensus->wake);
    return true;
}

bool consensus_propose(struct consensus *consensus, const void *bytes, size_t count)
{
    const struct channel none = channel_plain(-1);
    return count <= CONSENSUS_ENTRY_BYTES_MAX && atomic_load_explicit(&consensus->is_leader, memory_order_relaxed) &&
           queue_item(consensus, &none, bytes, count);
}

void consensus_accept(struct consensus *consensus, struct channel *channel, const uint8_t *join, size_t count)
{
    if (!queue_item(consensus, channel, join, count))
        channel_close(channel);
}

bool consensus_is_formed(struct consensus *consensus, char text[ERR_TEXT_BYTES], enum reason *code)
{
    pthread_mutex_lock(&consensus->lock);
    bool formed = consensus->formed;
    if (code)
        *code = consensus->reason_code;
    memcpy(text, consensus->reason, ERR_TEXT_BYTES);
    pthread_mutex_unlock(&consensus->lock);
    return formed;
}

bool consensus_can_recover(struct consensus *consensus)
{
    return atomic_load(&consensus->can_recover);
}

void consensus_recover(struct consensus *consensus)
{
    atomic_store(&consensus->must_recover, true);
}

uint64_t consensus_count_events(struct consensus *consensus)
{
    return atomic_load(&consensus->events);
}

void consensus_step_down(struct consensus *consensus)
{
    atomic_store(&consensus->must_step_down, true);
}

bool consensus_was_rolled_back(struct consensus *consensus)
{
    return atomic_load(&consensus->was_rolled_back);
}

/* ---- startup and shutdown ---- */

/** Returns true for disk errors that may be temporary. These do not prevent the server from starting. */
static bool is_transient(const struct err *err)
{
    return err->sys_errno == ENOSPC || err->sys_errno == EDQUOT || err->sys_errno == EIO;
}

static void free_consensus(struct consensus *consensus)
{
    transport_close(&consensus->transport);
    engine_stop(&consensus->engine);
    free(consensus->engine.initial_state.data);
    while (consensus->first) {
        struct work_item *item = consensus->first;
        consensus->first = item->next;
        channel_close(&item->channel);
        free(item);
    }
    if (consensus->loop)
        ev_loop_destroy(consensus->loop);
    pthread_mutex_destroy(&consensus->lock);
    free(consensus);
}

static enum mcomp_status start_consensus(struct consensus *consensus, struct err *err)
{
    struct transport *transport = &consensus->transport;
    struct engine *engine = &consensus->engine;
    *engine = (struct engine){
        .options = &consensus->options, .send = send_frame, .arg = consensus, .store = {.directory_fd = -1, .fd = -1}};
    *transport = (struct transport){.config = consensus->options.config,
                                    .self = consensus->options.self,
                                    .engine = engine,
                                    .receive = receive,
                                    .arg = consensus};
    transport->loop = consensus->loop = ev_loop_new(EVFLAG_AUTO);
    void *state;
    if (!consensus->loop || !consensus->options.save(consensus->options.arg, &state, &engine->initial_state.count))
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the council's thread");
    engine->initial_state.data = state;
    enum mcomp_status code = transport_open(transport, err);
    if (code == MCOMP_OK)
        code = engine_open(engine, err);
    if (code != MCOMP_OK && !is_transient(err))
        return code;
    witness_load(&transport->witness, engine->store.directory_fd);
    ev_async_init(&consensus->wake, wake_cb);
    ev_timer_init(&consensus->tick, tick_cb, 0., TRANSPORT_TICK_MS / 1000.);
    ev_timer_init(&consensus->engine_tick, engine_tick_cb, 0., 1.);
    ev_timer_init(&consensus->transfer_timer, transfer_timeout_cb, TRANSFER_TIMEOUT_S, 0.);
    consensus->wake.data = consensus->tick.data = consensus->engine_tick.data = consensus;
    ev_async_start(consensus->loop, &consensus->wake);
    ev_timer_start(consensus->loop, &consensus->tick);
    ev_timer_start(consensus->loop, &consensus->engine_tick);
    int rc = pthread_create(&consensus->thread, NULL, consensus_main, consensus);
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the council's thread");
}

enum mcomp_status consensus_open(struct consensus **out, const struct consensus_options *options, struct err *err)
{
    struct consensus *consensus = calloc(1, sizeof *consensus);
    *out = NULL;
    if (!consensus)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the council");
    consensus->options = *options;
    snprintf(consensus->directory, sizeof consensus->directory, "%s", options->directory);
    consensus->options.directory = consensus->directory;
    consensus->leader = UINT32_MAX;
    pthread_mutex_init(&consensus->lock, NULL);
    enum mcomp_status code = start_consensus(consensus, err);
    if (code != MCOMP_OK)
        free_consensus(consensus);
    else
        *out = consensus;
    return code;
}

void consensus_close(struct consensus *consensus)
{
    if (!consensus)
        return;
    atomic_store(&consensus->stopping, true);
    ev_async_send(consensus->loop, &consensus->wake);
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += DISK_TIMEOUT_S;
    if (pthread_timedjoin_np(consensus->thread, NULL, &until) == 0) {
        free_consensus(consensus);
        return;
    }
    log_line(LOG_ERROR, "council", "close", "", "the disk with %s does not answer: closing without it",
             consensus->options.directory);
    atomic_store(&consensus->engine.abandoned, true);
}
