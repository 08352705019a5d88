/* SPDX-License-Identifier: Apache-2.0 */
#include "server/names/name_fetcher.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/lock_guard.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/random.h"
#include "net/daemon/rights.h"
#include "server/migration/engine.h"
#include "server/names/drop_fence.h"
#include "server/names/local_directory.h"
#include "server/recovery/restore_gate.h"
#include "server/recovery/saved_table.h"
#include "server/recovery/survey.h"
#include "server/request/waiting.h"
#include "server/structures/structure_table.h"

#define POLL_NS UINT64_C(1000000000)
#define OVERDUE_NS (2 * POLL_NS) /* changes of structures wait for a fetch if the last one started this long ago */
#define TIMEOUT_MS 2000u         /* Timeout of a fetch's first attempt. The second gets twice as long. */
#define CONNECT_TIMEOUT_MS 5000u
/* average interval between fetches that find no change, when requests keep asking for more */
#define PACE_NS UINT64_C(10000000)
#define BURST 16u                     /* this many such fetches may run without a pause */
#define OUTAGE_NS UINT64_C(400000000) /* the directory's node counts as down after this long without a response */
/* without patterns, polling may take this fraction of the directory node's connections */
#define CONNECTIONS_DIVISOR 4u
#define REASON_BYTES 240u

struct name_fetcher {
    /* `table`, or NULL while that must grant nothing; stored under the lock */
    _Atomic(const struct name_table *) published;
    _Atomic uint64_t finished; /* number of the last finished fetch; stored under the lock */
    /* Monotonic time from which changes of structures wait for a fetch. UINT64_MAX on the directory's node, which
     * misses no drop, and while that node is down. Stored under the lock. */
    _Atomic uint64_t overdue_ns;
    _Atomic bool stopping;
    struct name_fetcher_options options;
    pthread_t thread;
    bool has_thread;

    /* private to the thread */
    struct mcomp *grid;
    uint32_t node_count;       /* when `grid` was opened */
    uint64_t first_epoch;      /* the region epoch at startup; any new region changes it */
    bool may_have_old_regions; /* the node may have started with data, and no fetch has found the directory missing */
    uint64_t poll_ns;          /* monotonic time of the next poll */
    uint64_t paced_ns; /* grows by PACE_NS with each fruitless fetch, and may run BURST intervals ahead of the clock */

    pthread_mutex_t lock; /* guards the fields below */
    pthread_cond_t changed;
    struct name_table *table; /* owned; only the thread replaces it */
    /* The previous server's table, until a fetch succeeds or the node is restored. It serves only recoveries, since the
     * settings that gave its rights are unknown. Its version is 0 if there is none. Owned. */
    struct region_listing inherited;
    bool is_discarded;      /* `table` is from before a restore */
    bool is_active;         /* a table for patterns exists or is being fetched */
    bool is_for_patterns;   /* `table` was fetched while users had patterns, so each reuse of memory updates it */
    uint64_t table_epoch;   /* the region epoch at the start of the last successful fetch */
    uint64_t unanswered_ns; /* monotonic start of the first fetch since the last successful one, or 0 */
    bool is_unreachable;    /* the last fetch found the directory's node unavailable */
    uint64_t hold_until_ns; /* when changes stop waiting for the overdue fetch; 0 if none has waited */
    uint64_t memory_id;
    uint64_t started, requested, requested_for_reuse; /* numbers of fetches */
    uint64_t succeeded;                               /* the last fetch that got the current entries */
    uint64_t revoked;                                 /* the last fetch after which no older table granted rights */
    char reason[REASON_BYTES];                        /* why the last fetch failed; empty if it did not */
};

/** The state of the node at the start of a fetch. */
struct fetch_start {
    uint64_t memory_id, region_epoch;
    bool has_patterns;
};

/* ---- replacing the table ---- */

/** Returns the listing that tells a recovery who owns the node's memory, or NULL if there is none. */
static const struct region_listing *get_listing_locked(const struct name_fetcher *fetcher)
{
    bool has_table = fetcher->table && !fetcher->is_discarded && fetcher->is_for_patterns;
    const struct region_listing *listing = has_table ? &fetcher->table->listing : &fetcher->inherited;
    return listing->version ? listing : NULL;
}

static void save_listing_locked(const struct name_fetcher *fetcher)
{
    saved_table_update(fetcher->options.node, get_listing_locked(fetcher));
}

/** Returns true if the region's memory no longer belongs to it. Data that was merely named stays as it is, unless users
 *  had rights to it by that name. */
static bool is_vacated(const struct listed_region *region, const struct name_table *after)
{
    return region->entry.state == REGION_IN_USE && (region->grants_rights || !region->entry.info.in_place) &&
           !name_table_find_successor(after, &region->entry);
}

/** Ends the locks in a vacated region, whose waiters would write to it, and stops background work on its structure. */
static void vacate(const struct name_fetcher_options *options, const struct mcomp_region_info *info)
{
    const struct node *node = options->node;
    struct structure_record record;
    options->revoke_locks(options->arg, info->address, info->address + info->bytes);
    for (uint32_t i = 0; i < STRUCTURES_MAX; i++) {
        if (structure_table_get(node->structures, i, &record) &&
            node->base + record.offset - info->address < info->bytes)
            structure_table_remove(node->structures, i, record.id);
    }
}

/** Ends what the old table allowed and the new one does not. No request may still be using the old table. */
static void end_lost_rights(const struct name_fetcher_options *options, const struct name_table *before,
                            const struct name_table *after)
{
    const struct node *node = options->node;
    for (size_t i = 0; i < before->listing.count; i++) {
        const struct listed_region *region = &before->listing.region[i],
                                   *successor = name_table_find_successor(after, &region->entry);
        uint64_t offset, length = node_clip_range(node, region->entry.info.address, region->entry.info.bytes, &offset);
        if (!successor && is_vacated(region, after))
            vacate(options, &region->entry.info);
        if (region->grants_rights && !(successor && successor->grants_rights)) {
            /* waiting requests and watches are checked again, and clients verify their handles */
            restore_gate_renew_range(node->gate, offset, length);
            waiting_notify_change(node->waiting);
        }
    }
}

/** Publishes a table, which may be NULL or the current one. Returns false if the node was restored since the fetch
 *  began. */
static bool publish(struct name_fetcher *fetcher, struct name_table *table, const struct fetch_start *start)
{
    const struct node *node = fetcher->options.node;
    pthread_mutex_lock(&fetcher->lock);
    struct name_table *old = fetcher->table;
    bool is_current = start->memory_id == fetcher->memory_id, was_discarded = fetcher->is_discarded,
         was_for_patterns = fetcher->is_for_patterns;
    if (is_current) {
        region_listing_free(&fetcher->inherited);
        fetcher->table = table;
        fetcher->is_discarded = false;
        fetcher->is_for_patterns = start->has_patterns;
        fetcher->table_epoch = start->region_epoch;
        fetcher->unanswered_ns = 0;
        atomic_store(&fetcher->published, start->has_patterns ? table : NULL);
        save_listing_locked(fetcher);
    }
    pthread_mutex_unlock(&fetcher->lock);
    if (table == old)
        return is_current;
    if (is_current && old && was_for_patterns) {
        restore_gate_wait_for_requests(node->gate);
        if (table && start->has_patterns && !was_discarded) /* otherwise a reload or the restore has ended the rights */
            end_lost_rights(&fetcher->options, old, table);
    }
    name_table_free(is_current ? old : table);
    return is_current;
}

/** Makes the table grant nothing until the next successful fetch. */
static void suspend(struct name_fetcher *fetcher)
{
    pthread_mutex_lock(&fetcher->lock);
    atomic_store(&fetcher->published, NULL);
    pthread_mutex_unlock(&fetcher->lock);
    restore_gate_wait_for_requests(fetcher->options.node->gate);
}

/* ---- the thread ---- */

static void disconnect(struct name_fetcher *fetcher)
{
    mcomp_close(fetcher->grid);
    fetcher->grid = NULL;
}

/** Tries twice, because it may have been this machine that stalled, or the handle may have an expired certificate. */
static enum mcomp_status fetch_listing(struct name_fetcher *fetcher, uint64_t known_version,
                                       struct region_listing *listing, struct mcomp_error *error)
{
    const struct name_fetcher_options *options = &fetcher->options;
    const struct config *config = options->node->config;
    const struct region_listing_query query = {.node = options->node->number,
                                               .known_version = known_version,
                                               .cancel = &fetcher->stopping,
                                               .with_parts = !node_holds_directory(options->node)};
    uint32_t node_count = config_node_count(config);
    enum mcomp_status status = MCOMP_OK;
    if (node_count != fetcher->node_count)
        disconnect(fetcher);
    fetcher->node_count = node_count;
    for (uint32_t attempt = 1; attempt <= 2; attempt++) {
        if (!fetcher->grid)
            status = survey_connect_with_timeout(&fetcher->grid, CONNECT_TIMEOUT_MS, config, query.node,
                                                 options->is_second, options->listen_at, error);
        if (fetcher->grid)
            status = region_listing_fetch(fetcher->grid, &query, listing, attempt * TIMEOUT_MS, error);
        if (status == MCOMP_OK || status == MCOMP_FAILED_PRECONDITION || status == MCOMP_CANCELLED)
            break;
        /* let a slow handshake finish */
        if (attempt == 2 || (status != MCOMP_DEADLINE_EXCEEDED && status != MCOMP_UNAVAILABLE))
            disconnect(fetcher);
    }
    return status;
}

/** Like name_table_create(), for a listing that may have parts on other nodes. */
static struct name_table *build_table(const struct node *node, struct region_listing *listing)
{
    struct region_listing local = {.version = listing->version, .directory_slots = listing->directory_slots};
    if (!listing->has_parts)
        return name_table_create(listing);
    local.region = calloc(listing->count + 1, sizeof *local.region);
    for (size_t i = 0; local.region && i < listing->count; i++) {
        const struct mcomp_region_info *info = &listing->region[i].entry.info;
        uint64_t offset;
        if (node_clip_range(node, info->address, info->bytes, &offset))
            local.region[local.count++] = listing->region[i];
    }
    struct name_table *table = local.region ? name_table_create(&local) : NULL;
    if (table)
        table->with_parts = *listing;
    else
        region_listing_free(listing);
    return table;
}

/** Fetches the entries, and sets *table to a new table, or to the current one if they have not changed. */
static enum mcomp_status fetch_table(struct name_fetcher *fetcher, bool is_discarded, struct name_table **table,
                                     struct mcomp_error *error)
{
    struct region_listing listing;
    enum mcomp_status status =
        fetch_listing(fetcher, fetcher->table && !is_discarded ? fetcher->table->listing.version : 0, &listing, error);
    if (status != MCOMP_OK)
        return status;
    fetcher->may_have_old_regions &= listing.directory_slots > 0 || listing.version == 0;
    *table = listing.is_unchanged ? fetcher->table : build_table(fetcher->options.node, &listing);
    if (listing.is_unchanged)
        region_listing_free(&listing);
    snprintf(error->text, sizeof error->text, "out of memory");
    return *table ? MCOMP_OK : MCOMP_RESOURCE_EXHAUSTED;
}

static void record_result_locked(struct name_fetcher *fetcher, enum mcomp_status status,
                                 const struct mcomp_error *error)
{
    if (status != MCOMP_OK && status != MCOMP_CANCELLED && !fetcher->reason[0])
        log_line(LOG_INFO, "names", "fetch", "",
                 "cannot read the region directory, so users with names can use only the regions known so far: %s",
                 error->text);
    else if (status == MCOMP_OK && fetcher->reason[0])
        log_line(LOG_INFO, "names", "fetch", "", "the region directory can be read again");
    snprintf(fetcher->reason, sizeof fetcher->reason, "%.*s", (int)sizeof fetcher->reason - 1,
             status == MCOMP_OK ? "" : error->text);
}

bool name_fetcher_may_poll(const struct node *node)
{
    return config_node_count(node->config) - 1 <= node->config->server.max_connections / CONNECTIONS_DIVISOR;
}

/** Returns true if the node needs a table. One that was fetched for patterns is freed as soon as they are gone, which
 *  must not depend on the directory's node. */
static bool needs_table_locked(const struct name_fetcher *fetcher, const struct fetch_start *start)
{
    return start->has_patterns || (!fetcher->is_active && name_fetcher_may_poll(fetcher->options.node) &&
                                   !node_holds_directory(fetcher->options.node) &&
                                   (fetcher->may_have_old_regions || start->region_epoch != fetcher->first_epoch));
}

/** Fences the dropped parts in a table that has just been fetched, which may be NULL. Returns false if any are left. */
static bool fence_drops(struct name_fetcher *fetcher, const struct name_table *table, const struct fetch_start *start)
{
    const struct node *node = fetcher->options.node;
    if (!table || node_holds_directory(node))
        return true;
    uint64_t restore_id = migration_restore_id(node);
    /* In this order, these checks show that no restore has begun between the start of the fetch and `restore_id`. */
    return !restore_gate_is_closed(node->gate) && name_fetcher_get_memory_id(fetcher) == start->memory_id &&
           drop_fence_parts(node, *fetcher->options.workers, &table->listing, start->region_epoch, restore_id);
}

static void set_overdue_locked(struct name_fetcher *fetcher, uint64_t overdue_ns)
{
    atomic_store(&fetcher->overdue_ns, node_holds_directory(fetcher->options.node) ? UINT64_MAX : overdue_ns);
    if (overdue_ns > clock_mono_ns())
        fetcher->hold_until_ns = 0;
}

/** Runs one fetch, or frees the table if it is not needed. Called with the lock held, which it releases meanwhile. */
static void run_fetch(struct name_fetcher *fetcher)
{
    const struct fetch_start start = {fetcher->memory_id, segment_region_epoch(fetcher->options.node->segment),
                                      rights_use_patterns()};
    uint64_t number = ++fetcher->started, start_ns = clock_mono_ns();
    bool is_needed = needs_table_locked(fetcher, &start), is_discarded = fetcher->is_discarded,
         is_for_reuse = fetcher->requested_for_reuse > fetcher->finished;
    struct name_table *table = NULL;
    struct mcomp_error error;
    fetcher->is_active |= start.has_patterns;
    if (!fetcher->unanswered_ns)
        fetcher->unanswered_ns = start_ns;
    pthread_mutex_unlock(&fetcher->lock);

    if (!is_needed)
        disconnect(fetcher);
    enum mcomp_status status = is_needed ? fetch_table(fetcher, is_discarded, &table, &error) : MCOMP_OK;
    bool is_fruitless = status != MCOMP_OK || table == fetcher->table;
    bool has_fenced = status == MCOMP_OK && fence_drops(fetcher, table, &start);
    bool is_outdated = status == MCOMP_OK && !publish(fetcher, table, &start);
    /* A recovery renews epochs while it restores the directory. No entries can be fetched then, so the old ones must
     * stop counting. */
    bool suspends = status == MCOMP_FAILED_PRECONDITION && is_for_reuse;
    if (suspends)
        suspend(fetcher);
    uint64_t now_ns = clock_mono_ns();
    fetcher->poll_ns = is_outdated ? now_ns : now_ns + POLL_NS;
    if (is_fruitless)
        fetcher->paced_ns = MAX(fetcher->paced_ns, now_ns) + PACE_NS;

    pthread_mutex_lock(&fetcher->lock);
    if (is_outdated)
        return;
    bool has_held_changes = fetcher->hold_until_ns != 0;
    if (start.memory_id == fetcher->memory_id && (has_fenced || status != MCOMP_OK))
        set_overdue_locked(fetcher, has_fenced ? start_ns + OVERDUE_NS : UINT64_MAX);
    if (has_held_changes)
        waiting_notify_drops(fetcher->options.node->waiting);
    if (fetcher->is_active)
        record_result_locked(fetcher, status, &error);
    fetcher->is_active = start.has_patterns;
    fetcher->is_unreachable = start.has_patterns && status == MCOMP_UNAVAILABLE;
    fetcher->succeeded = status == MCOMP_OK ? number : fetcher->succeeded;
    fetcher->revoked = status == MCOMP_OK || suspends ? number : fetcher->revoked;
    /* do not make them wait as long again */
    if ((status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED) && fetcher->requested > number)
        number = fetcher->started = fetcher->requested;
    bool is_awaited = fetcher->requested > fetcher->finished;
    atomic_store(&fetcher->finished, number);
    if (is_awaited)
        fetcher->options.on_finished(fetcher->options.arg);
}

static uint64_t next_fetch_ns_locked(const struct name_fetcher *fetcher)
{
    if (fetcher->requested_for_reuse > fetcher->finished)
        return 0;
    if (fetcher->requested <= fetcher->finished)
        return fetcher->poll_ns;
    return fetcher->paced_ns > BURST * PACE_NS ? fetcher->paced_ns - BURST * PACE_NS : 0;
}

static void *fetcher_main(void *arg)
{
    struct name_fetcher *fetcher = arg;
    (void)pthread_setname_np(pthread_self(), "names");
    pthread_mutex_lock(&fetcher->lock);
    while (!atomic_load(&fetcher->stopping)) {
        uint64_t due_ns = next_fetch_ns_locked(fetcher);
        if (clock_mono_ns() >= due_ns)
            run_fetch(fetcher);
        else
            (void)clock_cond_wait(&fetcher->changed, &fetcher->lock, due_ns);
    }
    pthread_mutex_unlock(&fetcher->lock);
    disconnect(fetcher);
    return NULL;
}

/* ---- for other threads ---- */

const struct name_table *name_fetcher_get_table(const struct name_fetcher *fetcher)
{
    return atomic_load(&fetcher->published);
}

const struct name_table *name_fetcher_lock_table(struct name_fetcher *fetcher)
{
    pthread_mutex_lock(&fetcher->lock);
    return fetcher->is_discarded || !fetcher->is_for_patterns ? NULL : fetcher->table;
}

const struct region_listing *name_fetcher_lock_listing(struct name_fetcher *fetcher)
{
    pthread_mutex_lock(&fetcher->lock);
    return get_listing_locked(fetcher);
}

const struct name_table *name_fetcher_lock_any_table(struct name_fetcher *fetcher)
{
    pthread_mutex_lock(&fetcher->lock);
    return fetcher->is_discarded ? NULL : fetcher->table;
}

static bool is_down_locked(const struct name_fetcher *fetcher)
{
    return fetcher->unanswered_ns && clock_mono_ns() - fetcher->unanswered_ns >= OUTAGE_NS;
}

bool name_fetcher_is_directory_down(struct name_fetcher *fetcher)
{
    if (node_holds_directory(fetcher->options.node))
        return false;
    (void)name_fetcher_request(fetcher, NAME_FETCH_FOR_ACCESS);
    LOCK_GUARD(&fetcher->lock);
    return is_down_locked(fetcher);
}

const struct name_table *name_fetcher_lock_fallback(struct name_fetcher *fetcher, uint64_t *region_epoch)
{
    (void)name_fetcher_request(fetcher, NAME_FETCH_FOR_ACCESS);
    pthread_mutex_lock(&fetcher->lock);
    *region_epoch = fetcher->table_epoch;
    return is_down_locked(fetcher) && !fetcher->is_discarded ? fetcher->table : NULL;
}

void name_fetcher_unlock_table(struct name_fetcher *fetcher)
{
    pthread_mutex_unlock(&fetcher->lock);
}

bool name_fetcher_find_entry(struct name_fetcher *fetcher, uint64_t address, struct region_entry *entry)
{
    LOCK_GUARD(&fetcher->lock);
    const struct listed_region *region =
        fetcher->table && !fetcher->is_discarded ? name_table_find_region(fetcher->table, address, address + 1) : NULL;
    if (region)
        *entry = region->entry;
    return region && entry->state == REGION_IN_USE && entry->info.address == address;
}

bool name_fetcher_is_needed(struct name_fetcher *fetcher)
{
    if (!fetcher)
        return false;
    LOCK_GUARD(&fetcher->lock);
    return fetcher->is_active || rights_use_patterns();
}

uint64_t name_fetcher_request(struct name_fetcher *fetcher, enum name_fetch_purpose purpose)
{
    LOCK_GUARD(&fetcher->lock);
    fetcher->requested = fetcher->started + 1;
    if (purpose == NAME_FETCH_FOR_REUSE)
        fetcher->requested_for_reuse = fetcher->requested;
    pthread_cond_signal(&fetcher->changed);
    return fetcher->requested;
}

bool name_fetcher_is_overdue(const struct name_fetcher *fetcher, uint64_t now_ns)
{
    return now_ns >= atomic_load(&fetcher->overdue_ns);
}

uint64_t name_fetcher_hold_changes(struct name_fetcher *fetcher)
{
    LOCK_GUARD(&fetcher->lock);
    uint64_t now_ns = clock_mono_ns();
    if (!name_fetcher_is_overdue(fetcher, now_ns) || atomic_load(&fetcher->stopping))
        return 0;
    if (!fetcher->hold_until_ns)
        fetcher->hold_until_ns = now_ns + OUTAGE_NS;
    if (now_ns >= fetcher->hold_until_ns) {
        set_overdue_locked(fetcher, UINT64_MAX);
        return 0;
    }
    fetcher->requested = fetcher->started + 1;
    pthread_cond_signal(&fetcher->changed);
    return fetcher->hold_until_ns;
}

bool name_fetcher_has_finished(const struct name_fetcher *fetcher, uint64_t fetch)
{
    return atomic_load(&fetcher->finished) >= fetch;
}

static enum mcomp_status describe_failure_locked(const struct name_fetcher *fetcher, struct err *err)
{
    return err_set(err, MCOMP_UNAVAILABLE,
                   "rights by name cannot be checked until node %" PRIu32
                   ", which holds the region directory, serves again: %s",
                   fetcher->options.node->config->nodes - 1, fetcher->reason);
}

enum mcomp_status name_fetcher_get_result(struct name_fetcher *fetcher, uint64_t fetch, enum name_fetch_purpose purpose,
                                          struct err *err)
{
    LOCK_GUARD(&fetcher->lock);
    if ((purpose == NAME_FETCH_FOR_REUSE ? fetcher->revoked : fetcher->succeeded) >= fetch)
        return MCOMP_OK;
    if (atomic_load(&fetcher->stopping))
        return err_set(err, MCOMP_UNAVAILABLE, NODE_STOPPING_TEXT);
    return describe_failure_locked(fetcher, err);
}

enum mcomp_status name_fetcher_check_cut_off(struct name_fetcher *fetcher, struct err *err)
{
    LOCK_GUARD(&fetcher->lock);
    return fetcher->is_unreachable && !fetcher->is_for_patterns ? describe_failure_locked(fetcher, err) : MCOMP_OK;
}

void name_fetcher_discard(struct name_fetcher *fetcher)
{
    if (!fetcher)
        return;
    LOCK_GUARD(&fetcher->lock);
    atomic_store(&fetcher->published, NULL);
    region_listing_free(&fetcher->inherited);
    fetcher->is_discarded = true;
    save_listing_locked(fetcher);
    fetcher->is_unreachable = false;
    fetcher->memory_id++;
    set_overdue_locked(fetcher, 0);
    fetcher->requested = fetcher->started + 1;
    pthread_cond_signal(&fetcher->changed);
}

uint64_t name_fetcher_get_memory_id(struct name_fetcher *fetcher)
{
    LOCK_GUARD(&fetcher->lock);
    return fetcher->memory_id;
}

/* ---- startup and shutdown ---- */

struct name_fetcher *name_fetcher_open(const struct name_fetcher_options *options)
{
    struct name_fetcher *fetcher = calloc(1, sizeof *fetcher);
    if (!fetcher)
        return NULL;
    fetcher->options = *options;
    const struct node *node = options->node;
    const struct segment_info segment = segment_info(node->segment);
    set_overdue_locked(fetcher, 0);
    fetcher->first_epoch = segment_region_epoch(node->segment);
    fetcher->may_have_old_regions = !segment.created || segment.restoring || node->journal || node->config->copies > 1;
    random_fill(&fetcher->memory_id, sizeof fetcher->memory_id);
    /* Only with patterns does each reuse of memory wait for a fetch, which replaces the inherited table. */
    fetcher->is_active = rights_use_patterns() && saved_table_load(node, &fetcher->inherited);
    if (!fetcher->is_active)
        saved_table_remove(node->segment);
    pthread_mutex_init(&fetcher->lock, NULL);
    clock_cond_init(&fetcher->changed);
    return fetcher;
}

enum mcomp_status name_fetcher_start(struct name_fetcher *fetcher, struct err *err)
{
    int rc = pthread_create(&fetcher->thread, NULL, fetcher_main, fetcher);
    fetcher->has_thread = rc == 0;
    return rc == 0 ? MCOMP_OK : err_thread(err, rc, "start the thread of the name table");
}

void name_fetcher_stop(struct name_fetcher *fetcher)
{
    if (!fetcher)
        return;
    pthread_mutex_lock(&fetcher->lock);
    atomic_store(&fetcher->stopping, true);
    pthread_cond_signal(&fetcher->changed);
    pthread_mutex_unlock(&fetcher->lock);
    if (!fetcher->has_thread)
        return;
    pthread_join(fetcher->thread, NULL);
    atomic_store(&fetcher->finished, UINT64_MAX);
    fetcher->options.on_finished(fetcher->options.arg);
}

void name_fetcher_free(struct name_fetcher *fetcher)
{
    if (!fetcher)
        return;
    save_listing_locked(fetcher); /* The server may be stopping because its files in /dev/shm were deleted. */
    region_listing_free(&fetcher->inherited);
    name_table_free(fetcher->table);
    pthread_cond_destroy(&fetcher->changed);
    pthread_mutex_destroy(&fetcher->lock);
    free(fetcher);
}
