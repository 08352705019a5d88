/* SPDX-License-Identifier: Apache-2.0 */
#include "server/council/raft/engine.h"

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/crc32c.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/time_units.h"

#define HEARTBEAT_MS 100u
#define ELECTION_MS 500u      /* Randomized up to twice this value. */
#define SLOW_SYNC_MS 200u     /* Shorter syncs fit into ELECTION_MS. */
#define SYNC_MAX_MS 2800u     /* Limits the election timeout, so that a partitioned leader steps down within 5 s. */
#define SYNC_CAP_MS 10000u    /* Longer syncs are recorded as this. */
#define SYNC_LIFETIME 10u     /* A slow sync counts for this many times its duration. */
#define INSTALL_MS 2000u      /* Timeout for installing a snapshot, which is small. */
#define SNAPSHOT_ENTRIES 512u /* Entries between log compactions. */
#define TICK_MIN_MS 10u
#define TICK_MAX_MS 1000u
#define FIRST_TERM 1u
#define FORCED_TERM_GAP (1u << 20) /* Exceeds the terms that lost voters may have used without this one. */
#define NAME_BYTES 16u             /* A voter's address in libraft is its node number as text. */

static void handle_event(struct engine *engine, struct raft_event *event);

/* ---- stopping ---- */

void engine_stop(struct engine *engine)
{
    if (engine->running)
        raft_close(&engine->raft, NULL);
    engine->running = false;
    store_close(&engine->store);
}

/** Stops the engine after a fatal error. Changes that were not persisted are dropped; no peer has seen them. */
static void fail_engine(struct engine *engine, const struct err *err)
{
    engine->err = *err;
    engine_stop(engine);
}

static void fail_with_raft_error(struct engine *engine, int error)
{
    struct err err;
    err_set(&err, error == RAFT_NOMEM ? MCOMP_RESOURCE_EXHAUSTED : MCOMP_INTERNAL, "the council's library: %s",
            raft_strerror(error));
    fail_engine(engine, &err);
}

/* ---- timeouts ---- */

static uint64_t raft_clock_ms(const struct engine *engine)
{
    return (clock_mono_ns() - engine->synced_ns) / NS_PER_MS;
}

void engine_record_sync(struct engine *engine, uint32_t node, uint64_t ms)
{
    ms = ms < SLOW_SYNC_MS ? 0 : MIN(ms, SYNC_CAP_MS);
    engine->slow_sync[node] = (struct slow_sync){(uint32_t)ms, clock_mono_ns() + SYNC_LIFETIME * ms * NS_PER_MS};
}

uint32_t engine_sync_ms(const struct engine *engine, uint32_t node)
{
    return clock_mono_ns() < engine->slow_sync[node].expires_ns ? engine->slow_sync[node].ms : 0;
}

/** Extends the election timeout by the time for which other voters block on their disks. A follower allows for no more
 *  than its own disk needs, so that a voter with a fast disk replaces a leader with a slow one. */
static void adapt_election_timeout(struct engine *engine)
{
    const uint32_t self = engine->options->self, own_ms = engine_sync_ms(engine, self);
    uint32_t sync_ms = 0;
    for (uint32_t node = 0; node < ENGINE_NODES_MAX; node++)
        if (node != self && engine_sync_ms(engine, node) > sync_ms)
            sync_ms = engine_sync_ms(engine, node);
    if (sync_ms > SYNC_MAX_MS)
        sync_ms = SYNC_MAX_MS;
    if (engine->raft.state == RAFT_FOLLOWER && own_ms < sync_ms)
        sync_ms = own_ms;
    if (engine->raft.state == RAFT_CANDIDATE && engine->raft.candidate_state.in_pre_vote) /* a retry costs no write */
        sync_ms = 0;
    const unsigned timeout_ms = ELECTION_MS + sync_ms + sync_ms / 2;
    if (timeout_ms != engine->raft.election_timeout) /* each call draws a new random timeout */
        raft_set_election_timeout(&engine->raft, timeout_ms);
}

/* ---- disk ---- */

void engine_halt_if_abandoned(const struct engine *engine)
{
    while (atomic_load(&engine->abandoned))
        pause(); /* pthread_exit() aborts the process on a system without libgcc_s */
}

/** Tells the other voters to expect a slow sync, since any may be one. Otherwise they would close our connections or
 *  start another election meanwhile. Our next message has the real duration. */
static void announce_sync(struct engine *engine)
{
    const uint32_t last_ms = engine_sync_ms(engine, engine->options->self);
    const uint32_t ms = MAX(last_ms, SYNC_MAX_MS);
    for (uint32_t node = 0; node < ENGINE_NODES_MAX; node++)
        engine->send(engine->arg, node, raft_message_encode_heartbeat(0, engine->store.version, ms, NULL));
}

static enum mcomp_status sync_store(struct engine *engine, struct err *err)
{
    const uint64_t start_ns = clock_mono_ns(), version = engine->store.version;
    if (engine->store.out.count)
        announce_sync(engine);
    enum mcomp_status code = store_sync(&engine->store, err);
    engine_halt_if_abandoned(engine);
    if (engine->store.version != version) {
        const uint64_t took_ns = clock_mono_ns() - start_ns;
        engine->synced_ns += took_ns;
        engine_record_sync(engine, engine->options->self, took_ns / NS_PER_MS);
    }
    return code;
}

enum mcomp_status engine_open(struct engine *engine, struct err *err)
{
    const struct consensus_options *options = engine->options;
    enum mcomp_status code = store_open(&engine->store, options->directory, options->config->grid, options->self, err);
    engine_halt_if_abandoned(engine);
    if (code != MCOMP_OK)
        engine->err = *err;
    return code;
}

/* ---- processing updates ---- */

/** Persists an update, which must happen before its messages are sent. Stops the engine and returns false on
 *  failure. */
static bool persist_update(struct engine *engine, const struct raft_update *update)
{
    struct store *store = &engine->store;
    struct err err;
    bool ok = true;
    if (update->flags & (RAFT_UPDATE_CURRENT_TERM | RAFT_UPDATE_VOTED_FOR))
        ok = store_set_vote(store, raft_current_term(&engine->raft), raft_voted_for(&engine->raft));
    if (update->flags & RAFT_UPDATE_ENTRIES) {
        const struct raft_entry *entry = update->entries.batch;
        for (unsigned i = 0; ok && i < update->entries.n; i++)
            ok = store_put(store, update->entries.index + i, entry[i].term, entry[i].type, entry[i].buf.base,
                           entry[i].buf.len);
        raft_free(entry[0].batch);
    }
    if (update->flags & RAFT_UPDATE_SNAPSHOT) {
        const struct raft_snapshot_metadata *meta = &update->snapshot.metadata;
        struct raft_buffer voters = {0};
        ok = ok && raft_configuration_encode(&meta->configuration, &voters) == 0;
        const struct store_snapshot snapshot = {.index = meta->index,
                                                .term = meta->term,
                                                .voters_index = meta->configuration_index,
                                                .voters = {voters.base, voters.len},
                                                .bytes = {update->snapshot.chunk.base, update->snapshot.chunk.len}};
        ok = ok && store_put_snapshot(store, &snapshot);
        raft_free(voters.base);
        raft_free(update->snapshot.chunk.base);
    }
    if (!ok)
        err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the council's list");
    if (ok && sync_store(engine, &err) == MCOMP_OK)
        return true;
    if (update->flags & RAFT_UPDATE_SNAPSHOT)
        raft_configuration_close((struct raft_configuration *)&update->snapshot.metadata.configuration);
    fail_engine(engine, &err);
    return false;
}

static bool is_from_deposed_leader(const struct engine *engine, const struct raft_event *event)
{
    if (event->type != RAFT_RECEIVE)
        return false;
    const struct raft_message *message = event->receive.message;
    return (message->type == RAFT_APPEND_ENTRIES && message->append_entries.term < engine->store.term) ||
           (message->type == RAFT_INSTALL_SNAPSHOT && message->install_snapshot.term < engine->store.term);
}

static void send_messages(struct engine *engine, const struct raft_event *event, const struct raft_update *update)
{
    for (unsigned i = 0; i < update->messages.n; i++) {
        struct raft_message *message = &update->messages.batch[i];
        if (message->type == RAFT_APPEND_ENTRIES_RESULT && is_from_deposed_leader(engine, event))
            message->append_entries_result.last_log_index = 0; /* libraft 0.22.1 leaves it uninitialized */
        struct outgoing *out =
            raft_message_encode(message, &engine->store, engine_sync_ms(engine, engine->options->self));
        if (out)
            engine->send(engine->arg, (uint32_t)strtoul(message->server_address, NULL, 10), out);
    }
}

/** Applies a committed configuration change. */
static void apply_configuration(struct engine *engine, uint64_t index, const struct store_bytes *voters)
{
    const struct raft_buffer encoded = {.base = voters->data, .len = voters->count};
    struct raft_event event = {.type = RAFT_CONFIGURATION, .configuration.index = index};
    int rc = raft_configuration_decode(&encoded, &event.configuration.conf);
    if (rc != 0)
        fail_with_raft_error(engine, rc);
    else
        handle_event(engine, &event);
}

static void load_snapshot(struct engine *engine)
{
    const struct consensus_options *options = engine->options;
    const struct store_snapshot *snapshot = &engine->store.snapshot;
    struct err err;
    engine->applied = snapshot->index;
    if (options->load(options->arg, snapshot->bytes.data, snapshot->bytes.count))
        return;
    err_set(&err, MCOMP_FAILED_PRECONDITION,
            "the council's table is unreadable for this version of mcomp: use the same version on all nodes");
    fail_engine(engine, &err);
}

/** Applies newly committed entries and snapshots to the state machine. */
static void apply_committed(struct engine *engine)
{
    const struct consensus_options *options = engine->options;
    if (engine->running && engine->store.snapshot.index > engine->applied)
        load_snapshot(engine);
    while (engine->running && engine->applied < raft_commit_index(&engine->raft)) {
        const struct store_entry *entry = store_get(&engine->store, engine->applied + 1);
        if (!entry)
            break;
        engine->applied++;
        engine->progress_ns = clock_mono_ns();
        if (entry->type == RAFT_COMMAND)
            options->entry(options->arg, entry->bytes.data, entry->bytes.count);
        else if (entry->type == RAFT_CHANGE)
            apply_configuration(engine, engine->applied, &entry->bytes);
    }
}

/** Runs one step of libraft and processes the resulting update. Returns libraft's error code, or 0. */
static int run_step(struct engine *engine, struct raft_event *event)
{
    struct raft_update update;
    event->time = raft_clock_ms(engine);
    int rc = raft_step(&engine->raft, event, &update);
    if (rc != 0)
        return rc;
    if (!persist_update(engine, &update))
        return 0;
    if (update.flags & RAFT_UPDATE_MESSAGES)
        send_messages(engine, event, &update);
    if (update.flags & RAFT_UPDATE_ENTRIES) {
        struct raft_event persisted = {.type = RAFT_PERSISTED_ENTRIES,
                                       .persisted_entries.index = update.entries.index + update.entries.n - 1};
        handle_event(engine, &persisted);
    } else if (update.flags & RAFT_UPDATE_SNAPSHOT) {
        struct raft_event persisted = {.type = RAFT_PERSISTED_SNAPSHOT,
                                       .persisted_snapshot = {.metadata = update.snapshot.metadata, .last = true}};
        handle_event(engine, &persisted);
    }
    apply_committed(engine);
    return 0;
}

static void handle_event(struct engine *engine, struct raft_event *event)
{
    if (!engine->running)
        return;
    int rc = run_step(engine, event);
    if (rc != 0)
        fail_with_raft_error(engine, rc);
}

/* ---- leadership ---- */

static bool submit_entry(struct engine *engine, enum raft_entry_type type, const void *bytes, size_t count)
{
    struct raft_entry entry = {.term = raft_current_term(&engine->raft), .type = type};
    entry.buf = (struct raft_buffer){.base = raft_malloc(count + 1), .len = count};
    entry.batch = entry.buf.base;
    if (!entry.batch)
        return false;
    if (count)
        memcpy(entry.batch, bytes, count);
    struct raft_event event = {.type = RAFT_SUBMIT, .submit = {.entries = &entry, .n = 1}};
    if (run_step(engine, &event) == 0)
        return true;
    raft_free(entry.batch);
    return false;
}

/** Appends a barrier entry in a new leader's term. Committing it also commits the entries of earlier leaders. */
static void submit_barrier(struct engine *engine)
{
    if (engine_is_leader(engine) &&
        store_term_of(&engine->store, store_last_index(&engine->store)) != raft_current_term(&engine->raft))
        (void)submit_entry(engine, RAFT_BARRIER, NULL, 0); /* if out of memory, the next tick retries */
}

bool engine_is_leader(const struct engine *engine)
{
    return engine->running && engine->raft.state == RAFT_LEADER;
}

bool engine_is_ready_leader(const struct engine *engine)
{
    return engine_is_leader(engine) &&
           store_term_of(&engine->store, engine->applied) == raft_current_term(&engine->raft);
}

uint32_t engine_leader(const struct engine *engine)
{
    raft_id id = 0;
    const char *name = NULL;
    if (!engine->running)
        return UINT32_MAX;
    if (engine_is_leader(engine))
        return engine_is_ready_leader(engine) ? engine->options->self : UINT32_MAX;
    raft_leader((struct raft *)&engine->raft, &id, &name);
    return id && name ? (uint32_t)strtoul(name, NULL, 10) : UINT32_MAX;
}

void engine_propose(struct engine *engine, const void *bytes, size_t count)
{
    if (engine->applied == store_last_index(&engine->store))
        engine->progress_ns = clock_mono_ns();
    /* Proposals are repeated until they take effect, and each repetition would delay slow disks further. */
    if (engine_is_ready_leader(engine) && clock_mono_ns() < engine->progress_ns + ELECTION_MS * NS_PER_MS)
        (void)submit_entry(engine, RAFT_COMMAND, bytes, count);
}

/* ---- membership ---- */

uint64_t engine_voter_id(const struct engine *engine, uint32_t node)
{
    const struct raft_configuration *voters = &engine->raft.configuration;
    for (unsigned i = 0; engine->running && i < voters->n; i++)
        if (strtoul(voters->servers[i].address, NULL, 10) == node)
            return voters->servers[i].id;
    return 0;
}

uint32_t engine_voter_count(const struct engine *engine)
{
    return engine->running ? engine->raft.configuration.n : 0;
}

bool engine_transfer_leadership(struct engine *engine, uint32_t node)
{
    uint64_t id = engine_voter_id(engine, node);
    raft_index match_index = 0;
    if (!engine_is_ready_leader(engine) || id == 0 || raft_match_index(&engine->raft, id, &match_index) != 0 ||
        match_index != store_last_index(&engine->store))
        return false;
    struct raft_event event = {.type = RAFT_TRANSFER, .transfer.server_id = id};
    return run_step(engine, &event) == 0;
}

static int add_voter(struct raft_configuration *voters, uint32_t node, uint64_t id)
{
    char name[NAME_BYTES];
    snprintf(name, sizeof name, "%u", node);
    return raft_configuration_add(voters, id, name, RAFT_VOTER);
}

/** Encodes the configuration `from` with the voter of `node` replaced by `id`, or removed if `id` is 0. */
static int encode_configuration(const struct raft_configuration *from, uint32_t node, uint64_t id,
                                struct raft_buffer *encoded)
{
    struct raft_configuration to;
    int rc = 0;
    raft_configuration_init(&to);
    for (unsigned i = 0; rc == 0 && i < from->n; i++)
        if (strtoul(from->servers[i].address, NULL, 10) != node)
            rc = raft_configuration_add(&to, from->servers[i].id, from->servers[i].address, RAFT_VOTER);
    if (rc == 0 && id)
        rc = add_voter(&to, node, id);
    if (rc == 0)
        rc = raft_configuration_encode(&to, encoded);
    raft_configuration_close(&to);
    return rc;
}

bool engine_replace_voter(struct engine *engine, uint32_t node, uint64_t id)
{
    struct raft_buffer voters;
    if (!engine_is_ready_leader(engine) || engine->raft.configuration_uncommitted_index != 0 ||
        node == engine->options->self)
        return false;
    if (encode_configuration(&engine->raft.configuration, node, id, &voters) != 0)
        return false;
    bool submitted = submit_entry(engine, RAFT_CHANGE, voters.base, voters.len);
    raft_free(voters.base);
    return submitted;
}

/* ---- snapshots ---- */

/** Replaces the applied entries with a snapshot once there are enough. If out of memory, a later call retries. */
static void compact_log(struct engine *engine)
{
    const struct consensus_options *options = engine->options;
    struct raft *raft = &engine->raft;
    struct store_snapshot snapshot = {.index = engine->applied, .term = store_term_of(&engine->store, engine->applied)};
    void *bytes = NULL;
    struct raft_buffer voters;
    if (!engine->running || engine->applied < engine->store.snapshot.index + SNAPSHOT_ENTRIES ||
        !options->save(options->arg, &bytes, &snapshot.bytes.count))
        return;
    snapshot.bytes.data = bytes;
    snapshot.voters_index = raft->configuration_committed_index;
    struct raft_event event = {.type = RAFT_SNAPSHOT, .snapshot.trailing = STORE_TRAILING};
    struct raft_snapshot_metadata *meta = &event.snapshot.metadata;
    *meta = (struct raft_snapshot_metadata){
        .index = snapshot.index, .term = snapshot.term, .configuration_index = snapshot.voters_index};
    if (raft_configuration_encode(&raft->configuration_committed, &voters) == 0) {
        snapshot.voters = (struct store_bytes){voters.base, voters.len};
        int rc = raft_configuration_decode(&voters, &meta->configuration);
        struct err err;
        if (rc != 0)
            fail_with_raft_error(engine, rc);
        else if (!store_put_snapshot(&engine->store, &snapshot))
            fail_with_raft_error(engine, RAFT_NOMEM);
        else if (sync_store(engine, &err) != MCOMP_OK)
            fail_engine(engine, &err);
        else
            handle_event(engine, &event);
        raft_free(voters.base);
    }
    free(bytes);
}

/* ---- external events ---- */

static void run_maintenance(struct engine *engine)
{
    submit_barrier(engine);
    compact_log(engine);
    if (engine->running)
        adapt_election_timeout(engine);
}

/** Returns how many entries libraft can accept at once. Version 0.22.1 mistakes the first entry of a batch for a
 *  configuration change that comes later in it. */
static unsigned max_batch_entries(const struct raft_append_entries *append)
{
    unsigned count = append->n_entries ? 1 : 0;
    while (count < append->n_entries && append->entries[count].type != RAFT_CHANGE)
        count++;
    return count;
}

/** Passes an AppendEntries message to libraft in batches, as if each had arrived separately. */
static void receive_entries(struct engine *engine, const struct raft_message *message)
{
    const struct raft_append_entries *all = &message->append_entries;
    struct raft_message part = *message;
    struct raft_append_entries *append = &part.append_entries;
    const struct store_snapshot *snapshot = &engine->store.snapshot;
    unsigned left = all->n_entries;
    /* libraft takes entries from the very start of the log for new ones if a snapshot has replaced them. */
    if (append->prev_log_index == 0 && snapshot->index > 0) {
        left = left > snapshot->index ? left - (unsigned)snapshot->index : 0;
        append->prev_log_index = snapshot->index;
        append->prev_log_term = snapshot->term;
    }
    for (; engine->running; left -= append->n_entries) {
        append->entries = all->entries ? all->entries + (all->n_entries - left) : NULL;
        append->n_entries = left;
        append->n_entries = max_batch_entries(append);
        void *batch = raft_malloc(1); /* a dummy that libraft frees or has us free; the entries are not stored in it */
        if (!batch) {
            fail_with_raft_error(engine, RAFT_NOMEM);
            return;
        }
        for (unsigned i = 0; i < append->n_entries; i++)
            append->entries[i].batch = batch;
        if (append->n_entries == 0)
            raft_free(batch);
        const uint64_t last_term = append->n_entries ? append->entries[append->n_entries - 1].term : 0;
        struct raft_event event = {.type = RAFT_RECEIVE, .receive.message = &part};
        handle_event(engine, &event);
        if (append->n_entries == left)
            return;
        append->prev_log_index += append->n_entries;
        append->prev_log_term = last_term;
    }
}

/** Handles a vote request. libraft refuses to vote unless its own log lists it as a voter, but the candidate may have a
 *  newer log that does. Refusing could deadlock, since only a leader can send us that log. So pretend to be a voter for
 *  this request. */
static void receive_vote_request(struct engine *engine, struct raft_event *event)
{
    struct raft_configuration *voters = &engine->raft.configuration, saved = *voters;
    if (!engine->running || engine_voter_id(engine, engine->options->self) == engine->store.id) {
        handle_event(engine, event);
        return;
    }
    raft_configuration_init(voters);
    int rc = add_voter(voters, engine->options->self, engine->store.id);
    if (rc == 0)
        handle_event(engine, event);
    if (engine->running) {
        raft_configuration_close(voters);
        *voters = saved;
    } else {
        raft_configuration_close(&saved);
    }
}

/** Returns true if both this voter and the sender lead the current term. This can happen if a voter votes twice after
 *  its disk was rolled back. Given such a message, libraft fails an assertion or corrupts its state. */
static bool is_from_rival_leader(const struct engine *engine, const struct raft_message *message)
{
    return engine_is_leader(engine) &&
           ((message->type == RAFT_APPEND_ENTRIES && message->append_entries.term == engine->store.term) ||
            (message->type == RAFT_INSTALL_SNAPSHOT && message->install_snapshot.term == engine->store.term));
}

void engine_receive(struct engine *engine, uint32_t node, uint64_t id, struct message_in *in)
{
    char name[NAME_BYTES];
    if (is_from_rival_leader(engine, &in->message)) {
        message_discard(in);
        return;
    }
    snprintf(name, sizeof name, "%u", node);
    in->message.server_id = id;
    in->message.server_address = name;
    if (in->message.type == RAFT_REQUEST_VOTE)
        in->message.request_vote.candidate_id = id;
    struct raft_event event = {.type = RAFT_RECEIVE, .receive.message = &in->message};
    if (in->message.type == RAFT_APPEND_ENTRIES)
        receive_entries(engine, &in->message);
    else if (in->message.type == RAFT_REQUEST_VOTE)
        receive_vote_request(engine, &event);
    else
        handle_event(engine, &event);
    message_free(in);
    run_maintenance(engine);
}

void engine_tick(struct engine *engine)
{
    struct raft_event event = {.type = RAFT_TIMEOUT};
    if (engine->running) /* heartbeats may have reported slow disks */
        adapt_election_timeout(engine);
    /* libraft repeats a failed election without a pre-vote. A candidate that cannot win would then start term after
     * term, each of which costs all voters a write. */
    if (engine->running && engine->raft.state == RAFT_CANDIDATE && raft_clock_ms(engine) >= raft_timeout(&engine->raft))
        engine->raft.candidate_state.in_pre_vote = true;
    /* A follower refuses to vote while it has a leader, and libraft forgets the leader only when the follower becomes a
     * candidate. A voter that its own log does not list never does, so it would wait forever for a dead leader. */
    if (engine->running && engine->raft.state == RAFT_FOLLOWER &&
        engine_voter_id(engine, engine->options->self) != engine->store.id)
        engine->raft.follower_state.current_leader.id = 0;
    handle_event(engine, &event);
    run_maintenance(engine);
}

uint64_t engine_timeout_ms(const struct engine *engine)
{
    uint64_t now = raft_clock_ms(engine), at = engine->running ? raft_timeout(&engine->raft) : now + TICK_MAX_MS;
    return at < now + TICK_MIN_MS ? TICK_MIN_MS : at > now + TICK_MAX_MS ? TICK_MAX_MS : at - now;
}

/* ---- startup ---- */

/** Sends libraft its start event, with the contents of the store. */
static int send_start_event(struct engine *engine)
{
    const struct store *store = &engine->store;
    struct raft_snapshot_metadata meta = {.index = store->snapshot.index,
                                          .term = store->snapshot.term,
                                          .configuration_index = store->snapshot.voters_index};
    const struct raft_buffer voters = {.base = store->snapshot.voters.data, .len = store->snapshot.voters.count};
    struct raft_event event = {.type = RAFT_START};
    event.start.term = store->term;
    event.start.voted_for = store->vote;
    event.start.start_index = store->first;
    int rc = meta.index ? raft_configuration_decode(&voters, &meta.configuration) : 0;
    if (rc != 0)
        return rc;
    if (meta.index)
        event.start.metadata = &meta;
    if (store->count) {
        struct raft_entry *entries = raft_calloc(store->count, sizeof *entries);
        void *batch = raft_malloc(1);
        if (!entries || !batch)
            return RAFT_NOMEM;
        for (size_t i = 0; i < store->count; i++) {
            const struct store_entry *entry = &store->entry[i];
            entries[i] = (struct raft_entry){.term = entry->term,
                                             .type = entry->type,
                                             .buf = {.base = entry->bytes.data, .len = entry->bytes.count},
                                             .batch = batch};
        }
        event.start.entries = entries;
        event.start.n_entries = (unsigned)store->count;
        rc = run_step(engine, &event); /* on failure, libraft frees the entries and the snapshot metadata */
        if (rc == 0) {
            raft_free(batch);
            raft_free(entries);
        }
        return rc;
    }
    return run_step(engine, &event);
}

void engine_start(struct engine *engine)
{
    char name[NAME_BYTES];
    unsigned seed = 0;
    snprintf(name, sizeof name, "%u", engine->options->self);
    int rc = raft_init(&engine->raft, NULL, NULL, engine->store.id, name);
    engine->running = rc == 0;
    if (rc == 0) {
        if (getrandom(&seed, sizeof seed, GRND_NONBLOCK) != (ssize_t)sizeof seed)
            seed = (unsigned)(engine->store.id ^ clock_mono_ns());
        raft_seed(&engine->raft, seed);
        raft_set_heartbeat_timeout(&engine->raft, HEARTBEAT_MS);
        raft_set_election_timeout(&engine->raft, ELECTION_MS);
        raft_set_install_snapshot_timeout(&engine->raft, INSTALL_MS);
        raft_set_pre_vote(&engine->raft, true);
        rc = send_start_event(engine);
    }
    if (rc != 0)
        fail_with_raft_error(engine, rc);
    else
        run_maintenance(engine);
}

bool engine_is_new(const struct engine *engine)
{
    return engine->running && store_last_index(&engine->store) == 0;
}

static bool append_voters(struct engine *engine, uint64_t term, const uint64_t *ids, uint32_t voters)
{
    struct store *store = &engine->store;
    struct raft_configuration all;
    struct raft_buffer encoded = {0};
    int rc = 0;
    raft_configuration_init(&all);
    for (uint32_t node = 0; rc == 0 && node < voters; node++)
        rc = add_voter(&all, node, node == engine->options->self ? store->id : ids[node]);
    if (rc == 0)
        rc = raft_configuration_encode(&all, &encoded);
    raft_configuration_close(&all);
    bool ok = rc == 0 && (store->term >= term || store_set_vote(store, term, 0)) &&
              store_put(store, store_last_index(store) + 1, term, RAFT_CHANGE, encoded.base, encoded.len);
    raft_free(encoded.base);
    return ok;
}

/** Appends a configuration to the log without any leader, and restarts Raft with it. */
static void restart_with_voters(struct engine *engine, uint64_t term, const uint64_t *ids, uint32_t voters)
{
    struct err err;
    if (!append_voters(engine, term, ids, voters)) {
        fail_with_raft_error(engine, RAFT_NOMEM);
    } else if (sync_store(engine, &err) != MCOMP_OK) {
        fail_engine(engine, &err);
    } else {
        raft_close(&engine->raft, NULL);
        engine_start(engine);
    }
}

void engine_bootstrap(struct engine *engine, const uint64_t *ids, uint32_t voters)
{
    MC_ASSERT(engine_is_new(engine));
    /* with the lowest term, a voter that has only this entry cannot win against one with a longer log */
    restart_with_voters(engine, FIRST_TERM, ids, voters);
}

/* ---- lost and rolled-back disks ---- */

void engine_force_voters(struct engine *engine, const uint64_t *ids, uint32_t voters)
{
    restart_with_voters(engine, engine->store.term + FORCED_TERM_GAP, ids, voters);
}

void engine_discard_log(struct engine *engine)
{
    const struct consensus_options *options = engine->options;
    struct err err;
    enum mcomp_status code = store_set_aside(&engine->store, &engine->err);
    engine_halt_if_abandoned(engine);
    engine_stop(engine);
    if (code != MCOMP_OK)
        return;
    engine->applied = 0;
    (void)options->load(options->arg, engine->initial_state.data, engine->initial_state.count);
    if (engine_open(engine, &err) == MCOMP_OK)
        engine_start(engine);
}

/** Computes the checksum of the state machine. Returns false if out of memory. */
static bool checksum_state(const struct engine *engine, uint32_t *checksum)
{
    void *bytes;
    size_t count;
    if (!engine->options->save(engine->options->arg, &bytes, &count))
        return false;
    *checksum = crc32c(0, bytes, count);
    free(bytes);
    return true;
}

struct log_progress engine_progress(const struct engine *engine)
{
    struct log_progress progress = {.term = engine->store.term, .last_index = store_last_index(&engine->store)};
    progress.last_term = store_term_of(&engine->store, progress.last_index);
    if (engine_is_ready_leader(engine) && checksum_state(engine, &progress.checksum))
        progress.applied = engine->applied;
    return progress;
}

bool engine_has_diverged(const struct engine *engine, const struct log_progress *leader)
{
    uint32_t checksum;
    if (!engine->running || !leader->applied || leader->term != engine->store.term || leader->applied > engine->applied)
        return false;
    return leader->applied < engine->applied || (checksum_state(engine, &checksum) && checksum != leader->checksum);
}
