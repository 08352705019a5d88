/* SPDX-License-Identifier: Apache-2.0 */
/** Each name has an entry, with at most one lookup in progress. A call whose name has no usable resource waits in the
 *  entry.
 *
 *  A resource that a lookup finds serves all waiting calls, since the nodes refuse a stale one. Any other result could
 *  be out of date for a call that arrived after the lookup began, so such a call waits for the next lookup. */
#include "server/gateway/resources.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/crc32c.h"
#include "base/name.h"
#include "base/text.h"
#include "base/time_units.h"
#include "client/regions/range.h"
#include "client/regions/strict_names.h"
#include "client/structures/open.h"
#include "client/structures/jobs.h"
#include "core/regions/format.h"
#include "server/gateway/rpc_internal.h"

#define CACHED_MAX 1024u /* resources of each user, besides those that calls are using */
#define BUCKETS 1024u
/* A lookup that times out gives up its thread, and is repeated as a slow task with twice the time. So a dead node
 * cannot hold up other names for long. */
#define FIRST_TIMEOUT_MS 500u
#define TIMEOUT_MS_MAX 4000u
#define GROWTH_TIMEOUT_MS 10000u
#define PAUSE_MS_MAX 100u
/* Once lookups have timed out so often that they get this timeout, their node counts as unresponsive. A call that
 * tolerates an outage then waits only briefly. */
#define OUTAGE_TIMEOUT_MS (4 * FIRST_TIMEOUT_MS)
#define OUTAGE_WAIT_MS 10u

struct handle {
    struct resource resource; /* first, so that the two convert */
    unsigned references;
    uint64_t lookup_ns; /* when the last lookup that found it began */
    char name[RESOURCE_NAME_BYTES];
};

/** A call's reference to a resource. */
struct resource_hold {
    struct resource_hold *next;
    struct handle *handle;
    unsigned refusals; /* number of refusals that this call has had for this name */
};

struct waiter {
    struct rpc *rpc;
    struct entry *entry; /* NULL during a pause */
    TAILQ_ENTRY(waiter) link;
    ev_timer timer;
    enum resource_kind kind;
    const char *name;
    const struct handle *refused; /* NULL unless this is a refresh */
    unsigned refusals;
    bool create;
    bool is_brief; /* it gets NULL when its timer expires */
    uint64_t since_ns;
    resource_callback *ready;
    void *arg;
};

/** The worker thread owns this while the task runs. */
struct lookup {
    struct blocking_task task; /* first, so that its callbacks find the rest */
    struct entry *entry;
    struct mcomp *grid;
    struct handle *stale, *found; /* either may be NULL; they are the same if a structure was refreshed in place */
    bool create, is_for_wait;
    uint32_t timeout_ms;
    uint64_t start_ns;
    bool has_timed_out, keeps_stale;
    enum mcomp_status status;
    struct mcomp_error error;
};

struct entry {
    struct resource_cache *cache;
    LIST_ENTRY(entry) bucket_link;
    TAILQ_ENTRY(entry) age_link;
    enum resource_kind kind;
    char name[RESOURCE_NAME_BYTES];
    struct handle *handle; /* NULL if it is not open */
    struct lookup *lookup; /* NULL if none is in progress */
    uint32_t timeout_ms;   /* timeout of the next lookup */
    struct err timeout;    /* why the last lookup timed out; its code is OK if it did not */
    TAILQ_HEAD(, waiter) waiters;
};

struct resource_cache {
    struct user_client *client;
    struct blocking_pool *pool;
    size_t count;
    TAILQ_HEAD(, entry) by_age; /* the least recently used first */
    LIST_HEAD(bucket, entry) buckets[BUCKETS];
};

static const char *const kind_names[] = {[RESOURCE_REGION] = "region",
                                         [RESOURCE_DICTIONARY] = "dictionary",
                                         [RESOURCE_QUEUE] = "queue",
                                         [RESOURCE_LOG] = "log",
                                         [RESOURCE_TABLE] = "table"};

/* ---- names ---- */

static const char *const prefixes[] = {[RESOURCE_REGION] = "",
                                       [RESOURCE_DICTIONARY] = REGION_DICT_PREFIX,
                                       [RESOURCE_QUEUE] = REGION_JOBS_PREFIX,
                                       [RESOURCE_LOG] = REGION_LOG_PREFIX,
                                       [RESOURCE_TABLE] = REGION_DICT_PREFIX};

/** Copies the name's region to `stored`. Returns false if the name is invalid. */
static bool encode_name(const char *prefix, ProtobufCBinaryData name, char stored[MCOMP_REGION_NAME_BYTES])
{
    char text[MCOMP_FULL_NAME_BYTES];
    if (name.len == 0 || strlen(prefix) + name.len >= sizeof text || memchr(name.data, 0, name.len))
        return false;
    *(char *)mempcpy(stpcpy(text, prefix), name.data, name.len) = 0;
    return name_encode(text, stored);
}

bool resource_names_are_equal(enum resource_kind kind, ProtobufCBinaryData a, ProtobufCBinaryData b)
{
    char stored_a[MCOMP_REGION_NAME_BYTES], stored_b[MCOMP_REGION_NAME_BYTES];
    if (a.len == b.len && (a.len == 0 || memcmp(a.data, b.data, a.len) == 0))
        return true;
    return encode_name(prefixes[kind], a, stored_a) && encode_name(prefixes[kind], b, stored_b) &&
           region_names_are_equal(stored_a, stored_b);
}

enum mcomp_status resource_check_name(enum resource_kind kind, ProtobufCBinaryData name, char text[RESOURCE_NAME_BYTES],
                                      struct err *err)
{
    char stored[MCOMP_REGION_NAME_BYTES], shown[TEXT_QUOTE_BYTES];
    if (name.len == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the name of the %s is required", kind_names[kind]);
    if (!encode_name(prefixes[kind], name, stored)) {
        text_escape(shown, sizeof shown, (const char *)name.data, name.len);
        return err_set(err, MCOMP_INVALID_ARGUMENT, "\"%s\" is not a valid name for a %s: " NAME_RULE_TEXT, shown,
                       kind_names[kind]);
    }
    *(char *)mempcpy(text, name.data, name.len) = 0;
    bool is_plain = strcmp(text, stored + strlen(prefixes[kind])) == 0;
    const char *refusal =
        is_plain && kind != RESOURCE_REGION ? strict_names_find_refusal(stored, NAME_OF_STRUCTURE) : NULL;
    if (refusal)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s", refusal);
    for (char *at = text; is_plain && (at = strstr(at, ".-")); *at = ':')
        memmove(at, at + 1, strlen(at));
    return MCOMP_OK;
}

enum mcomp_status resource_check_unreserved(const char *name, struct err *err)
{
    if (!region_is_structure_name(name))
        return MCOMP_OK;
    return err_set(
        err, MCOMP_INVALID_ARGUMENT,
        "names that begin with %.*s are reserved for the regions of dictionaries, queues and logs: choose another name",
        (int)strcspn(name, "/") + 1, name);
}

/* ---- lookups, on a worker thread ---- */

/** Returns the part that dictionaries, queues and logs share: their handles all begin with it. */
static struct mcomp_dict *structure_of(const struct resource *resource)
{
    return resource->kind == RESOURCE_DICTIONARY ? resource->dict
           : resource->kind == RESOURCE_QUEUE    ? (void *)resource->jobs
           : resource->kind == RESOURCE_TABLE    ? (void *)resource->table
                                                 : (void *)resource->log;
}

enum mcomp_status resource_open_dictionary(struct mcomp *grid, const char *name, bool create, struct mcomp_dict **dict,
                                           uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status =
        mcomp_dict_open(grid, name, &(struct mcomp_dict_options){.must_exist = !create}, dict, timeout_ms, error);
    if (status != MCOMP_FAILED_PRECONDITION)
        return status;
    return mcomp_dict_open(grid, name, &(struct mcomp_dict_options){.must_exist = 1, .cache = 1}, dict, timeout_ms,
                           error);
}

static enum mcomp_status open_resource(struct lookup *lookup, struct resource *resource)
{
    const struct mcomp_jobs_options queue_options = {.must_exist = !lookup->create};
    const struct mcomp_log_options log_options = {.must_exist = !lookup->create};
    switch (resource->kind) {
    case RESOURCE_REGION:
        return region_open_verified(lookup->grid, resource->name, &resource->region, lookup->timeout_ms,
                                    &lookup->error);
    case RESOURCE_DICTIONARY:
        return resource_open_dictionary(lookup->grid, resource->name, lookup->create, &resource->dict,
                                        lookup->timeout_ms, &lookup->error);
    case RESOURCE_QUEUE:
        return jobs_open(lookup->grid, resource->name, &queue_options,
                         lookup->is_for_wait ? JOBS_FOR_WAIT : JOBS_FOR_WRITE, &resource->jobs, lookup->timeout_ms,
                         &lookup->error);
    case RESOURCE_TABLE:
        return mcomp_table_open(lookup->grid, resource->name, &resource->table, lookup->timeout_ms, &lookup->error);
    default:
        return mcomp_log_open(lookup->grid, resource->name, &log_options, &resource->log, lookup->timeout_ms,
                              &lookup->error);
    }
}

static enum mcomp_status open_handle(struct lookup *lookup)
{
    struct handle *handle = calloc(1, sizeof *handle);
    if (!handle) {
        snprintf(lookup->error.text, sizeof lookup->error.text, "out of memory");
        return MCOMP_RESOURCE_EXHAUSTED;
    }
    memcpy(handle->name, lookup->entry->name, sizeof handle->name);
    handle->resource = (struct resource){.kind = lookup->entry->kind, .name = handle->name};
    enum mcomp_status status = open_resource(lookup, &handle->resource);
    if (status != MCOMP_OK) {
        free(handle);
        return status;
    }
    if (handle->resource.kind != RESOURCE_REGION)
        /* the calls that share it differ in whether they may create it */
        structure_of(&handle->resource)->must_exist = true;
    lookup->found = handle;
    return MCOMP_OK;
}

static void run_lookup(struct blocking_task *task)
{
    struct lookup *lookup = (struct lookup *)task;
    lookup->start_ns = clock_mono_ns();
    if (lookup->stale) {
        lookup->status = mcomp_dict_refresh(structure_of(&lookup->stale->resource), GROWTH_TIMEOUT_MS, &lookup->error);
        lookup->found = lookup->status == MCOMP_OK ? lookup->stale : NULL;
        /* FAILED_PRECONDITION means that a cache has replaced a dictionary, or the reverse. */
        lookup->keeps_stale = lookup->status != MCOMP_NOT_FOUND && lookup->status != MCOMP_FAILED_PRECONDITION;
    }
    if (!lookup->keeps_stale)
        lookup->status = open_handle(lookup);
    /* After a timeout, libmcomp returns the status of whatever was in its way. */
    bool may_be_late = lookup->keeps_stale ? lookup->status == MCOMP_UNAVAILABLE
                                           : lookup->status != MCOMP_OK && lookup->status != MCOMP_NOT_FOUND;
    lookup->has_timed_out = may_be_late && clock_mono_ns() - lookup->start_ns >= lookup->timeout_ms * NS_PER_MS / 2;
    lookup->has_timed_out |= lookup->status == MCOMP_DEADLINE_EXCEEDED;
}

/* ---- handles and entries ---- */

static void release_handle(struct handle *handle)
{
    if (!handle || --handle->references > 0)
        return;
    if (handle->resource.kind == RESOURCE_REGION)
        mcomp_region_close(handle->resource.region);
    else if (handle->resource.kind == RESOURCE_DICTIONARY)
        mcomp_dict_close(handle->resource.dict);
    else if (handle->resource.kind == RESOURCE_QUEUE)
        mcomp_jobs_close(handle->resource.jobs);
    else if (handle->resource.kind == RESOURCE_TABLE)
        mcomp_table_close(handle->resource.table);
    else
        mcomp_log_close(handle->resource.log);
    free(handle);
}

static struct handle *retain_handle(struct handle *handle)
{
    if (handle)
        handle->references++;
    return handle;
}

static void set_handle(struct entry *entry, struct handle *handle)
{
    struct handle *old = entry->handle;
    entry->handle = retain_handle(handle);
    release_handle(old);
}

static void free_entry(struct entry *entry)
{
    LIST_REMOVE(entry, bucket_link);
    TAILQ_REMOVE(&entry->cache->by_age, entry, age_link);
    entry->cache->count--;
    release_handle(entry->handle);
    free(entry);
}

static bool is_idle(const struct entry *entry)
{
    return !entry->lookup && TAILQ_EMPTY(&entry->waiters);
}

/** Frees the oldest idle entries if the cache is full. Busy ones move to the back, so they are not visited again and
 *  again. */
static void evict_entries(struct resource_cache *cache)
{
    for (unsigned i = 0; i < 4 && cache->count >= CACHED_MAX; i++) {
        struct entry *entry = TAILQ_FIRST(&cache->by_age);
        TAILQ_REMOVE(&cache->by_age, entry, age_link);
        TAILQ_INSERT_TAIL(&cache->by_age, entry, age_link);
        if (is_idle(entry))
            free_entry(entry);
    }
}

static struct resource_cache *get_cache(const struct rpc *rpc)
{
    struct user_client *client = rpc->client;
    if (!client->resources && (client->resources = calloc(1, sizeof *client->resources))) {
        client->resources->client = client;
        client->resources->pool = &rpc->dispatcher->pool;
        TAILQ_INIT(&client->resources->by_age);
    }
    return client->resources;
}

/** Finds or adds an entry. Returns NULL if there is no memory. */
static struct entry *get_entry(const struct rpc *rpc, enum resource_kind kind, const char *name)
{
    struct resource_cache *cache = get_cache(rpc);
    if (!cache)
        return NULL;
    size_t bytes = strlen(name);
    struct bucket *bucket = &cache->buckets[crc32c(kind, name, bytes) % BUCKETS];
    struct entry *entry = LIST_FIRST(bucket);
    while (entry && (entry->kind != kind || strcmp(entry->name, name) != 0))
        entry = LIST_NEXT(entry, bucket_link);
    if (entry) {
        TAILQ_REMOVE(&cache->by_age, entry, age_link);
    } else {
        evict_entries(cache);
        entry = malloc(sizeof *entry);
        if (!entry)
            return NULL;
        *entry = (struct entry){.cache = cache, .kind = kind, .timeout_ms = FIRST_TIMEOUT_MS};
        memcpy(entry->name, name, bytes);
        TAILQ_INIT(&entry->waiters);
        LIST_INSERT_HEAD(bucket, entry, bucket_link);
        cache->count++;
    }
    TAILQ_INSERT_TAIL(&cache->by_age, entry, age_link);
    return entry;
}

void resource_cache_free(struct resource_cache *cache)
{
    if (!cache)
        return;
    for (struct entry *entry = TAILQ_FIRST(&cache->by_age), *next; entry; entry = next) {
        next = TAILQ_NEXT(entry, age_link);
        free_entry(entry);
    }
    free(cache);
}

/* ---- giving a call its resource ---- */

static void release_holds(void *arg)
{
    const struct rpc *rpc = arg;
    for (const struct resource_hold *hold = rpc->holds; hold; hold = hold->next)
        release_handle(hold->handle);
}

static void deliver(struct rpc *rpc, struct handle *handle, unsigned refusals, resource_callback *ready, void *arg)
{
    struct resource_hold *hold = rpc_alloc_buffer(rpc, sizeof *hold);
    if (!hold || (!rpc->holds && !rpc_defer(rpc, release_holds, rpc))) {
        rpc_fail_no_memory(rpc);
        return;
    }
    *hold = (struct resource_hold){.next = rpc->holds, .handle = retain_handle(handle), .refusals = refusals};
    rpc->holds = hold;
    ready(arg, &handle->resource);
}

/** Takes the waiter out of its entry, and stops its timer. */
static void stop_waiting(struct waiter *waiter)
{
    if (waiter->entry)
        TAILQ_REMOVE(&waiter->entry->waiters, waiter, link);
    waiter->entry = NULL;
    ev_timer_stop(rpc_loop(waiter->rpc), &waiter->timer);
    waiter->rpc->abandon = NULL;
    waiter->rpc->is_awaiting_lookup = false;
}

/* ---- lookups, on the gateway's thread ---- */

static void on_lookup_done(struct blocking_task *task);

static void free_lookup(struct lookup *lookup)
{
    struct user_client *client = lookup->entry->cache->client;
    lookup->entry->lookup = NULL;
    release_handle(lookup->stale);
    release_handle(lookup->found);
    free(lookup);
    user_client_release(client);
}

static bool start_lookup(struct entry *entry)
{
    struct resource_cache *cache = entry->cache;
    struct lookup *lookup = malloc(sizeof *lookup);
    if (!lookup)
        return false;
    struct handle *stale = entry->kind != RESOURCE_REGION ? entry->handle : NULL;
    bool is_slow = entry->timeout.code != MCOMP_OK;
    *lookup = (struct lookup){
        .task = {.work = run_lookup, .done = on_lookup_done, .speed = is_slow ? BLOCKING_SLOW : BLOCKING_QUICK},
        .entry = entry,
        .grid = cache->client->grid,
        .stale = retain_handle(stale),
        .timeout_ms = entry->timeout_ms};
    lookup->create = TAILQ_FIRST(&entry->waiters)->create;
    lookup->is_for_wait = TAILQ_FIRST(&entry->waiters)->rpc->tolerates_no_space;
    entry->lookup = lookup;
    user_client_retain(cache->client);
    if (blocking_submit(cache->pool, &cache->client->tasks, &lookup->task, NULL) == MCOMP_OK)
        return true;
    free_lookup(lookup);
    return false;
}

/** Starts a lookup if calls are waiting, and otherwise drops what is no longer needed. The entry may be freed. */
static void advance_entry(struct entry *entry)
{
    if (TAILQ_EMPTY(&entry->waiters) && entry->lookup && entry->lookup->task.is_waiting) {
        blocking_withdraw(entry->cache->pool, &entry->lookup->task);
        free_lookup(entry->lookup);
    }
    if (!TAILQ_EMPTY(&entry->waiters) && !entry->lookup && !start_lookup(entry)) {
        struct waiter *waiter;
        err_set(&entry->timeout, MCOMP_RESOURCE_EXHAUSTED, "the gateway is out of memory or threads: try again");
        TAILQ_FOREACH (waiter, &entry->waiters, link)
            rpc_start_timer(waiter->rpc, &waiter->timer, 0);
    }
    if (is_idle(entry) && !entry->handle && entry->timeout_ms == FIRST_TIMEOUT_MS)
        free_entry(entry);
}

static bool skips_entry(const struct waiter *waiter)
{
    return waiter->rpc->tolerates_outage && waiter->entry->timeout_ms >= OUTAGE_TIMEOUT_MS;
}

/** Returns true if the lookup has the answer for this call. */
static bool answers_waiter(const struct lookup *lookup, const struct waiter *waiter)
{
    if (lookup->found)
        return true;
    if (lookup->has_timed_out || waiter->since_ns > lookup->start_ns)
        return false;
    if (lookup->status == MCOMP_NOT_FOUND && !waiter->create)
        return true;
    /* A failure to create does not concern a call that only reads, and the reverse. The oldest call decides what the
     * next lookup does. */
    return waiter->create == lookup->create && (waiter->rpc->tolerates_no_space || !lookup->is_for_wait);
}

static void answer_waiter(const struct lookup *lookup, struct waiter *waiter)
{
    stop_waiting(waiter);
    if (lookup->found)
        deliver(waiter->rpc, lookup->found, waiter->refusals, waiter->ready, waiter->arg);
    else if (waiter->create ? lookup->status == MCOMP_RESOURCE_EXHAUSTED && waiter->rpc->tolerates_no_space
                            : lookup->status == MCOMP_NOT_FOUND)
        waiter->ready(waiter->arg, NULL);
    else
        rpc_fail(waiter->rpc, lookup->status, "%s", lookup->error.text);
}

static void record_result(struct entry *entry, struct lookup *lookup)
{
    if (lookup->has_timed_out) {
        err_set(&entry->timeout, lookup->status, "%s", lookup->error.text);
        entry->timeout_ms = entry->timeout_ms < TIMEOUT_MS_MAX ? 2 * entry->timeout_ms : TIMEOUT_MS_MAX;
        return;
    }
    entry->timeout.code = MCOMP_OK;
    entry->timeout_ms = FIRST_TIMEOUT_MS;
    if (lookup->found)
        retain_handle(lookup->found)->lookup_ns = lookup->start_ns;
    if (!lookup->keeps_stale)
        set_handle(entry, lookup->found);
}

/** Makes a waiter that skips its entry give up soon. That leaves time for a lookup to find the node responding again.
 */
static void shorten_wait(struct waiter *waiter)
{
    ev_timer_stop(rpc_loop(waiter->rpc), &waiter->timer);
    rpc_start_timer(waiter->rpc, &waiter->timer, OUTAGE_WAIT_MS * NS_PER_MS);
    waiter->is_brief = true;
}

static void on_lookup_done(struct blocking_task *task)
{
    struct lookup *lookup = (struct lookup *)task;
    struct entry *entry = lookup->entry;
    uint64_t end_ns = clock_mono_ns();
    record_result(entry, lookup);
    /* A callback may add waiters, which are at the end of the list. It removes none but its own. */
    for (struct waiter *waiter = TAILQ_FIRST(&entry->waiters), *next; waiter && waiter->since_ns <= end_ns;
         waiter = next) {
        next = TAILQ_NEXT(waiter, link);
        if (answers_waiter(lookup, waiter))
            answer_waiter(lookup, waiter);
        else if (skips_entry(waiter))
            shorten_wait(waiter);
    }
    free_lookup(lookup);
    advance_entry(entry);
}

/* ---- waiting ---- */

static void fail_waiter(struct waiter *waiter, enum mcomp_status status, const char *cause)
{
    struct entry *entry = waiter->entry;
    struct err err;
    err_set(&err, status, "cannot open the %s %s: %s", kind_names[waiter->kind], waiter->name, cause);
    stop_waiting(waiter);
    if (entry)
        advance_entry(entry);
    rpc_fail(waiter->rpc, status, "%s", err.text);
}

static void on_abandoned(void *arg)
{
    fail_waiter(arg, MCOMP_CANCELLED, "the call was cancelled");
}

static void on_deadline(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    struct waiter *waiter = watcher->data;
    struct entry *entry = waiter->entry;
    if (waiter->is_brief) {
        stop_waiting(waiter); /* The lookup goes on, for later calls. */
        waiter->ready(waiter->arg, NULL);
    } else if (entry->timeout.code != MCOMP_OK) {
        fail_waiter(waiter, entry->timeout.code, entry->timeout.text);
    } else {
        fail_waiter(waiter, MCOMP_DEADLINE_EXCEEDED,
                    "the deadline has passed: allow more time, and check that all nodes are up");
    }
}

/** Serves the call from the cache, or makes it wait for a lookup. */
static void serve_waiter(struct waiter *waiter)
{
    struct rpc *rpc = waiter->rpc;
    struct entry *entry = get_entry(rpc, waiter->kind, waiter->name);
    stop_waiting(waiter);
    if (!entry) {
        rpc_fail_no_memory(rpc);
        return;
    }
    if (entry->handle && entry->handle != waiter->refused) {
        deliver(rpc, entry->handle, waiter->refusals, waiter->ready, waiter->arg);
        return;
    }
    if (entry->kind == RESOURCE_REGION)
        set_handle(entry, NULL);
    waiter->entry = entry;
    waiter->since_ns = clock_mono_ns();
    TAILQ_INSERT_TAIL(&entry->waiters, waiter, link);
    rpc->is_awaiting_lookup = true;
    /* A cancelled call may need a refresh, to give back what it has won. Such a call has a deadline. */
    if (!waiter->refused || rpc->deadline_ns == RPC_NO_DEADLINE) {
        rpc->abandon = on_abandoned;
        rpc->abandon_arg = waiter;
    }
    ev_set_cb(&waiter->timer, on_deadline);
    if (skips_entry(waiter))
        shorten_wait(waiter);
    else if (rpc->deadline_ns != RPC_NO_DEADLINE)
        rpc_start_timer(rpc, &waiter->timer, rpc_time_left_ms(rpc) * NS_PER_MS);
    advance_entry(entry);
}

static void on_pause_over(struct ev_loop *loop UNUSED, ev_timer *watcher, int events UNUSED)
{
    serve_waiter(watcher->data);
}

/** Returns NULL if it has failed the call. */
static struct waiter *create_waiter(struct rpc *rpc, enum resource_kind kind, const char *name, bool create,
                                    resource_callback *ready, void *arg)
{
    size_t name_bytes = strlen(name) + 1;
    struct waiter *waiter = rpc_alloc_buffer(rpc, sizeof *waiter + name_bytes);
    if (!waiter) {
        rpc_fail_no_memory(rpc);
        return NULL;
    }
    *waiter = (struct waiter){
        .rpc = rpc, .kind = kind, .create = create && kind != RESOURCE_REGION, .ready = ready, .arg = arg};
    waiter->name = memcpy(waiter + 1, name, name_bytes);
    ev_init(&waiter->timer, on_pause_over);
    waiter->timer.data = waiter;
    return waiter;
}

void resource_open(struct rpc *rpc, enum resource_kind kind, ProtobufCBinaryData name, bool create,
                   resource_callback *ready, void *arg)
{
    char text[RESOURCE_NAME_BYTES];
    struct err err;
    if (resource_check_name(kind, name, text, &err) != MCOMP_OK) {
        rpc_fail(rpc, err.code, "%s", err.text);
        return;
    }
    struct entry *entry = get_entry(rpc, kind, text);
    if (entry && entry->handle) {
        deliver(rpc, entry->handle, 0, ready, arg);
        return;
    }
    struct waiter *waiter = create_waiter(rpc, kind, text, create, ready, arg);
    if (waiter)
        serve_waiter(waiter);
}

static unsigned count_refusals(const struct rpc *rpc, const struct resource *resource)
{
    const struct resource_hold *hold = rpc->holds;
    while (hold && (hold->handle->resource.kind != resource->kind || strcmp(hold->handle->name, resource->name) != 0))
        hold = hold->next;
    return hold ? hold->refusals : 0;
}

void resource_refresh(struct rpc *rpc, struct resource *resource, bool create, resource_callback *ready, void *arg)
{
    unsigned refusals = count_refusals(rpc, resource) + 1;
    uint32_t pause_ms = refusals <= 3 ? 0 : refusals <= 10 ? 1u << (refusals - 4) : PAUSE_MS_MAX;
    if (rpc_time_left_ms(rpc) <= pause_ms + 1) {
        rpc_fail(rpc, MCOMP_DEADLINE_EXCEEDED, "the %s %s was growing or moving until the deadline: try again",
                 kind_names[resource->kind], resource->name);
        return;
    }
    struct entry *entry = get_entry(rpc, resource->kind, resource->name);
    if (entry && entry->handle && &entry->handle->resource != resource) {
        deliver(rpc, entry->handle, refusals - 1, ready, arg);
        return;
    }
    struct waiter *waiter = create_waiter(rpc, resource->kind, resource->name, create, ready, arg);
    if (!waiter)
        return;
    waiter->refused = (struct handle *)resource;
    waiter->refusals = refusals;
    rpc->is_awaiting_lookup = true;
    if (pause_ms)
        rpc_start_timer(rpc, &waiter->timer, pause_ms * NS_PER_MS);
    else
        serve_waiter(waiter);
}

void resource_tolerate_no_space(struct rpc *rpc)
{
    rpc->tolerates_no_space = true;
}

void resource_tolerate_outage(struct rpc *rpc, bool tolerates)
{
    rpc->tolerates_outage = tolerates;
}

bool resource_is_fresh(const struct rpc *rpc, const struct resource *resource)
{
    return ((const struct handle *)resource)->lookup_ns >= rpc->start_ns;
}
