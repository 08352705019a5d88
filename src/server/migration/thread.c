/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/thread.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/name.h"
#include "base/time_units.h"
#include "core/structures/dict_layout.h"
#include "server/migration/balance.h"
#include "server/migration/bounds.h"
#include "server/migration/compact.h"
#include "server/migration/policy.h"
#include "server/migration/reclaim/shortage.h"
#include "server/migration/redistribute.h"
#include "server/migration/update.h"
#include "server/names/name_fetcher.h"
#include "server/recovery/restore_gate.h"
#include "server/recovery/survey.h"

#define TICK_NS NS_PER_S /* After this long without a demand, the thread does its periodic work and disconnects. */
#define STOP_GRACE_NS NS_PER_S
#define CLEAN_UP_RETRY_NS (5 * NS_PER_S)
#define REQUEST_TIMEOUT_MS 5000u
#define BALANCE_NS (10 * NS_PER_S)     /* Time between two checks that find nothing to send to added nodes. */
#define BUSY_PAUSE_NS (NS_PER_S / 500) /* Pause between two slices of background work. */

struct migration_thread {
    pthread_t thread;
    bool is_joined;
    struct migration_context context;
    struct mcomp_error error;
    bool has_seen_memory;     /* the segment was checked for structures since the start or the last restore */
    uint64_t restore_id;      /* migration_restore_id() at that check */
    uint64_t clean_up_ns;     /* no clean-up is retried before this time */
    bool has_unchecked_parts; /* finish_drops() and policy_grow_small_logs() are due */
    struct compactor compactor;
    struct shrinker *shrinker;             /* owned */
    struct redistribution *redistribution; /* owned; NULL if none is in progress */
    struct shortage_history shortages;
    uint64_t balance_ns;     /* time of the next check of the balance */
    uint32_t balanced_nodes; /* node count at the last check of the balance */
    uint32_t aborted_sends;  /* consecutive balance_send() calls that returned ABORTED */
    /* the last check found a node unavailable. The thread stays connected, so that a slow handshake can finish */
    bool awaits_node;
    bool has_problem;                   /* the status reports a problem */
    struct space_demand problem_demand; /* the demand that met that problem */
};

/* ---- the connection ---- */

static void disconnect(struct migration_context *context)
{
    mcomp_close(context->call.grid);
    context->call.grid = NULL;
}

static enum mcomp_status ensure_connected(struct migration_context *context)
{
    const struct node *node = context->node;
    uint32_t node_count = config_node_count(node->config);
    enum mcomp_status status = MCOMP_OK;
    if (node_count != context->node_count)
        disconnect(context);
    /* A TLS handshake that times out starts over, so on a busy machine short attempts might all fail, while steps wait
     * for space. */
    if (!context->call.grid)
        status = survey_connect_migration(&context->call.grid, REQUEST_TIMEOUT_MS, node->config, node->number,
                                          context->is_second, context->listen_at, context->call.error);
    context->node_count = node_count;
    return status;
}

/** Connects if necessary, drops what an earlier migration has left, and loads the directory. */
static enum mcomp_status begin_work(struct migration_context *context)
{
    enum mcomp_status status = ensure_connected(context);
    return status == MCOMP_OK ? migration_clean_up(context) : status;
}

/* ---- work ---- */

/** Returns true if a part, or the tombstone of one, starts anywhere on this node. Only such a node can have been the
 *  source of a migration. */
static bool has_structures(const struct node *node)
{
    for (uint64_t offset = 0; offset + DICT_BLOCK_BYTES <= node->size; offset += DICT_BLOCK_BYTES) {
        uint8_t header[DICT_HEADER_BYTES];
        struct dict dict;
        struct err err;
        if (segment_page_writes(node->segment, offset) == 0)
            continue;
        if (segment_read(node->segment, offset, sizeof header, header, true) != SEGMENT_DONE ||
            dict_is_tombstone(header) || dict_parse_header(header, node->size - offset, &dict, &err) == MCOMP_OK)
            return true;
    }
    return false;
}

/** After a start or a restore, forgets what was known about the segment. The directory may then have the region of an
 *  unfinished migration or drop. */
static void notice_new_memory(struct migration_thread *thread)
{
    const struct node *node = thread->context.node;
    uint64_t restore_id = migration_restore_id(node);
    if (restore_gate_is_closed(node->gate) || (thread->has_seen_memory && restore_id == thread->restore_id))
        return;
    thread->has_seen_memory = true;
    thread->restore_id = restore_id;
    memset(thread->context.zero_writes, 0, (node->size / DICT_BLOCK_BYTES + 1) * sizeof *thread->context.zero_writes);
    thread->has_unchecked_parts = has_structures(node);
    thread->context.needs_clean_up |= thread->has_unchecked_parts;
}

static void serve_claim(struct migration_context *context, const struct space_demand *demand)
{
    enum space_verdict verdict =
        ensure_connected(context) == MCOMP_OK ? bounds_verify_claim(context, demand) : SPACE_PENDING;
    if (verdict == SPACE_PENDING)
        log_line(LOG_DEBUG, "migration", "verify", "", "%s", context->call.error->text);
    (void)migration_answer_demand(context->shared, verdict, REASON_NONE, "", false);
}

/** Starts on the cache, unless another is in progress. Its writers repeat the demand for as long as it is uneven. */
static void serve_uneven_cache(struct migration_thread *thread, const struct space_demand *demand)
{
    struct migration_context *context = &thread->context;
    if (!thread->redistribution && (begin_work(context) != MCOMP_OK ||
                                    redistribution_start(context, demand->offset, &thread->redistribution) != MCOMP_OK))
        log_line(LOG_DEBUG, "migration", "redistribute", "", "%s", thread->error.text);
    (void)migration_answer_demand(context->shared, SPACE_REFUSED, REASON_NONE, "", false);
}

static void serve_demand(struct migration_thread *thread, const struct space_demand *demand)
{
    struct migration_context *context = &thread->context;
    context->has_grown = false;
    context->reason = REASON_NONE;
    context->ignores_quotas = demand->ignores_quotas;
    enum mcomp_status status = ensure_connected(context);
    if (status == MCOMP_OK)
        status = shortage_meet_demand(context, thread->shrinker, &thread->shortages, demand);
    context->ignores_quotas = false;
    bool lacks_node = status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
    bool is_transient =
        status == MCOMP_ABORTED || status == MCOMP_CANCELLED || (lacks_node && !space_demand_is_for_append(demand));
    bool is_problem =
        status != MCOMP_OK && status != MCOMP_NOT_FOUND && status != MCOMP_ABORTED && status != MCOMP_CANCELLED;
    enum space_verdict verdict = status == MCOMP_OK ? SPACE_CHANGED : is_transient ? SPACE_PENDING : SPACE_REFUSED;
    if (is_problem || context->has_grown) {
        thread->has_problem = is_problem;
        thread->problem_demand = *demand;
    }
    if (migration_answer_demand(context->shared, verdict,
                                status == MCOMP_RESOURCE_EXHAUSTED ? context->reason : REASON_NONE,
                                status == MCOMP_OK ? "" : thread->error.text, is_problem || context->has_grown))
        log_line(LOG_WARN, "migration", "grow", "", "%s", thread->error.text);
    else if (is_transient)
        log_line(LOG_DEBUG, "migration", "grow", "", "%s", thread->error.text);
}

/** Clears the problem in the status once its structure has been dropped, has moved, or has been replaced by another. */
static void clear_outdated_problem(struct migration_thread *thread)
{
    static const uint8_t zeros[DICT_HEADER_BYTES];
    const struct node *node = thread->context.node;
    const struct space_demand *demand = &thread->problem_demand;
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct err err;
    if (!thread->has_problem || demand->offset + sizeof header > node->size || restore_gate_is_closed(node->gate) ||
        segment_read(node->segment, demand->offset, sizeof header, header, true) != SEGMENT_DONE)
        return;
    if (memcmp(header, zeros, sizeof header) == 0 || dict_is_tombstone(header) ||
        (demand->id && dict_parse_header(header, node->size - demand->offset, &dict, &err) == MCOMP_OK &&
         dict.id != demand->id)) {
        migration_clear_problem(thread->context.shared);
        thread->has_problem = false;
    }
}

/** Zeroes this node's parts whose drop was interrupted. */
static enum mcomp_status finish_drops(struct migration_context *context)
{
    const struct region_directory *directory = &context->directory;
    enum mcomp_status status = MCOMP_OK;
    bool has_changed = false;
    for (size_t i = 0; i < directory->count && status == MCOMP_OK; i++) {
        const struct region_entry *entry = &directory->entries[i];
        if (entry->state != REGION_DROPPED || entry->info.address / context->node->size != context->node->number ||
            !name_has_prefix(entry->info.name))
            continue;
        status = migration_is_stopping(context->shared)
                     ? migration_fail(context, MCOMP_CANCELLED, "the node is stopping")
                     : region_clear_dropped(&context->call, directory, entry->info.id);
        has_changed = true;
    }
    return status == MCOMP_OK && has_changed ? migration_load_directory(context) : status;
}

static void clean_up_if_needed(struct migration_thread *thread)
{
    struct migration_context *context = &thread->context;
    if (!(context->needs_clean_up || thread->has_unchecked_parts) || clock_mono_ns() < thread->clean_up_ns ||
        restore_gate_is_closed(context->node->gate) || migration_is_stopping(context->shared))
        return;
    bool migrates = context->node->config->migration != CONFIG_MIGRATION_OFF;
    enum mcomp_status status = begin_work(context);
    if (status == MCOMP_OK && thread->has_unchecked_parts)
        status = finish_drops(context);
    if (thread->has_unchecked_parts)
        thread->has_unchecked_parts =
            status == MCOMP_OK ? migrates && !policy_grow_small_logs(context) : status != MCOMP_NOT_FOUND;
    if (status != MCOMP_OK)
        log_line(LOG_DEBUG, "migration", "clean-up", "", "%s", thread->error.text);
    if (context->needs_clean_up || thread->has_unchecked_parts)
        thread->clean_up_ns = clock_mono_ns() + CLEAN_UP_RETRY_NS;
}

/** Does a slice of compaction. Returns true if there may be more to do. */
static bool compact_if_needed(struct migration_thread *thread)
{
    struct migration_context *context = &thread->context;
    if (!compact_select_part(context->node, &thread->compactor))
        return false;
    if (compact_needs_check(context->node, &thread->compactor)) {
        uint64_t region_epoch = segment_region_epoch(context->node->segment);
        if (migration_is_stopping(context->shared) || begin_work(context) != MCOMP_OK ||
            !compact_check_entry(context, &thread->compactor, region_epoch))
            return false;
    }
    return compact_slice(context, &thread->compactor);
}

/** Does a slice of shrinking. Returns true if there may be more to do. */
static bool shrink_if_due(struct migration_thread *thread)
{
    if (migration_is_stopping(thread->context.shared) || !shrinker_poll(thread->shrinker))
        return false;
    if (ensure_connected(&thread->context) != MCOMP_OK)
        disconnect(&thread->context);
    shrinker_continue(thread->shrinker);
    return true;
}

/** Does a slice of a cache's redistribution. Returns true if there is more to do. */
static bool redistribute_if_started(struct migration_thread *thread)
{
    if (thread->redistribution && (ensure_connected(&thread->context) != MCOMP_OK ||
                                   !redistribution_continue(&thread->context, thread->redistribution))) {
        free(thread->redistribution);
        thread->redistribution = NULL;
    }
    return thread->redistribution != NULL;
}

/** Sends structures to added nodes. Returns true if there may be more to send. */
static bool balance_if_due(struct migration_thread *thread)
{
    struct migration_context *context = &thread->context;
    const struct config *config = context->node->config;
    uint32_t nodes = config_node_count(config);
    if (config->migration != CONFIG_MIGRATION_FULL || nodes == config->nodes ||
        restore_gate_is_closed(context->node->gate) || migration_is_stopping(context->shared) ||
        (nodes == thread->balanced_nodes && clock_mono_ns() < thread->balance_ns))
        return false;
    enum mcomp_status status = begin_work(context);
    if (status == MCOMP_OK)
        status = balance_send(context);
    thread->aborted_sends = status == MCOMP_ABORTED ? thread->aborted_sends + 1 : 0;
    bool has_more = status == MCOMP_OK || (status == MCOMP_ABORTED && thread->aborted_sends < MIGRATION_PLANS_MAX);
    thread->awaits_node = status == MCOMP_UNAVAILABLE;
    /* The count rises just before the new node serves. */
    bool retries_soon = status == MCOMP_ABORTED || thread->awaits_node || nodes != thread->balanced_nodes;
    if (!has_more && status != MCOMP_NOT_FOUND)
        log_line(LOG_DEBUG, "migration", "balance", "", "%s", thread->error.text);
    thread->balanced_nodes = nodes;
    thread->balance_ns = has_more ? 0 : clock_mono_ns() + (retries_soon ? TICK_NS : BALANCE_NS);
    return has_more;
}

static void *migration_main(void *arg)
{
    struct migration_thread *thread = arg;
    struct migration_context *context = &thread->context;
    bool migrates = context->node->config->migration != CONFIG_MIGRATION_OFF;
    (void)pthread_setname_np(pthread_self(), "migration");
    for (bool is_busy = false; !migration_is_stopping(context->shared);) {
        struct space_demand demand;
        bool was_busy = is_busy;
        bool has_demand =
            migration_take_demand(context->shared, clock_mono_ns() + (is_busy ? BUSY_PAUSE_NS : TICK_NS), &demand);
        if (migrates || !name_fetcher_may_poll(context->node))
            notice_new_memory(thread);
        thread->has_unchecked_parts |= migration_take_fenced_parts(context->shared);
        if (has_demand && demand.need == SPACE_CLAIMED)
            serve_claim(context, &demand);
        else if (has_demand && demand.need == SPACE_UNEVEN)
            serve_uneven_cache(thread, &demand);
        else if (has_demand)
            serve_demand(thread, &demand);
        bool is_shrinking = migrates && shrink_if_due(thread); /* also between demands, since other nodes may wait */
        is_busy = has_demand || is_shrinking || redistribute_if_started(thread) ||
                  (migrates && (compact_if_needed(thread) || balance_if_due(thread)));
        clean_up_if_needed(thread);
        clear_outdated_problem(thread);
        if (!is_busy && !was_busy && !thread->awaits_node)
            disconnect(context);
    }
    disconnect(context);
    return NULL;
}

/* ---- startup and shutdown ---- */

static void free_thread(struct migration_thread *thread)
{
    region_directory_free(&thread->context.directory);
    shrinker_close(thread->shrinker);
    free(thread->redistribution);
    free(thread->context.zero_writes);
    free(thread);
}

enum mcomp_status migration_thread_start(struct migration_thread **started, const struct node *node,
                                         struct workers *workers, bool is_second,
                                         const struct config_endpoint *listen_at, struct request_counter counter,
                                         struct err *err)
{
    struct migration_thread *thread = calloc(1, sizeof *thread);
    uint64_t *zero_writes = thread ? calloc(node->size / DICT_BLOCK_BYTES + 1, sizeof *zero_writes) : NULL;
    if (!zero_writes) {
        free(thread);
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the migration thread");
    }
    thread->context = (struct migration_context){.node = node,
                                                 .shared = node->migration,
                                                 .workers = workers,
                                                 .is_second = is_second,
                                                 .listen_at = listen_at,
                                                 .call = {.timeout_ms = REQUEST_TIMEOUT_MS, .error = &thread->error},
                                                 .zero_writes = zero_writes,
                                                 .pacer = {.shared = node->migration, .counter = counter}};
    thread->shrinker = shrinker_open(&thread->context);
    int rc = thread->shrinker ? pthread_create(&thread->thread, NULL, migration_main, thread) : ENOMEM;
    if (rc != 0) {
        free_thread(thread);
        return err_thread(err, rc, "start the migration thread");
    }
    *started = thread;
    return MCOMP_OK;
}

void migration_thread_begin_stop(struct migration_thread *thread)
{
    if (!thread)
        return;
    const struct timespec until = clock_timespec(clock_utc_ns() + STOP_GRACE_NS);
    migration_request_stop(thread->context.shared);
    thread->is_joined = pthread_timedjoin_np(thread->thread, NULL, &until) == 0;
}

void migration_thread_stop(struct migration_thread *thread)
{
    if (!thread)
        return;
    if (!thread->is_joined)
        pthread_join(thread->thread, NULL);
    free_thread(thread);
}
