/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/pull.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "snapd/exchange.h"
#include "snapd/past/block_keys.h"
#include "snapd/past/journal_source.h"
#include "snapd/past/rebuild.h"
#include "storage/journal/journal.h"
#include "storage/snapshot/file.h"

#define IDLE_NS UINT64_C(60000000000)          /* idle time after which the cached data is dropped */
#define CONTENDED_IDLE_NS UINT64_C(5000000000) /* shorter idle limit while a request for another time is waiting */
#define PROGRESS_NS UINT64_C(1000000000)       /* delay before a waiting client gets a progress response */
#define CANCEL_POLL_NS UINT64_C(1000000000)    /* interval for checking whether an abandoned rebuild has stopped */
#define CHUNK_OVERHEAD_BYTES 44u               /* typical size of a chunk's fields and index entry in a file */
#define WRITTEN_BY "mcomp-snapd " MCOMP_VERSION

struct past_cache {
    struct snapd *snapd;         /* borrowed */
    struct inbox *inbox;         /* borrowed */
    struct rebuild *rebuild;     /* owned; the cached or running rebuild, or NULL */
    struct journal_index *index; /* owned; used by one rebuild after another */
    bool fully_read;             /* a client has read the data to its end, or needs none */
    uint64_t used_ns;
    struct task_list waiting; /* requests waiting for this rebuild or a later one */
    uint64_t progress_ns;     /* when waiting requests get a progress response; UINT64_MAX if none are waiting */
    struct chunk_builder builder;
};

/** Like journal_get_history_start(), but returns the time, or 0. */
static uint64_t find_history_start(const struct snapd *snapd, const struct journal_source *source, bool by_marks)
{
    uint64_t since_ns;
    struct err ignored;
    return journal_get_history_start(source->directory, source->name, by_marks, snapd_grid_utc_ns(snapd), &since_ns,
                                     &ignored) == MCOMP_OK
               ? since_ns
               : 0;
}

uint64_t past_earliest_time_ns(const struct snapd *snapd)
{
    struct journal_source source;
    struct journal_growth growth;
    struct err ignored;
    if (journal_source_find(&source, snapd->config, snapd_memory(snapd), &ignored) != MCOMP_OK ||
        journal_growth_find(&growth, snapd, &ignored) != MCOMP_OK)
        return 0;
    uint64_t since_ns = find_history_start(snapd, &source, growth.nodes > 1);
    if (since_ns && growth.joined_ns && since_ns <= growth.joined_ns + JOURNAL_JOIN_LAG_NS)
        return 1; /* All earlier times are known, too. */
    if (since_ns && growth.nodes > 1 && growth.marks_from_ns && since_ns <= growth.marks_from_ns + JOURNAL_JOIN_LAG_NS)
        return find_history_start(snapd, &source, false);
    return since_ns;
}

uint64_t past_unbroken_time_ns(const struct snapd *snapd)
{
    struct journal_source source;
    struct err ignored;
    if (!segment_is_served(snapd->config->grid, snapd_memory(snapd)) ||
        journal_source_find(&source, snapd->config, snapd_memory(snapd), &ignored) != MCOMP_OK)
        return 0;
    return journal_get_unbroken_start(source.directory, source.name, snapd_grid_utc_ns(snapd));
}

/* ---- replies ---- */

static void drop_cache(struct past_cache *cache)
{
    rebuild_free(cache->rebuild);
    cache->rebuild = NULL;
}

static struct outgoing *build_progress_reply(uint64_t id, uint32_t percent)
{
    Mcomp__Snapshot__V1__PullResult pull = MCOMP__SNAPSHOT__V1__PULL_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    pull.made_percent = percent;
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL;
    response.pull = &pull;
    return exchange_result(id, &response);
}

static struct outgoing *build_header_reply(struct past_cache *cache, uint64_t time_ns, bool with_summary, uint64_t id)
{
    uint64_t chunks;
    Mcomp__Snapshot__V1__Header header = MCOMP__SNAPSHOT__V1__HEADER__INIT;
    Mcomp__Snapshot__V1__PullResult pull = MCOMP__SNAPSHOT__V1__PULL_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    header.grid = (char *)cache->snapd->config->grid;
    header.segment_size = cache->snapd->config->segment_size;
    header.nodes = config_node_count(cache->snapd->config);
    header.initial_nodes = header.nodes > cache->snapd->config->nodes ? cache->snapd->config->nodes : 0;
    header.page_bytes = SNAPSHOT_PAGE_BYTES;
    header.chunk_bytes = SNAPSHOT_CHUNK_BYTES;
    header.cut_utc_ns = rebuild_time_ns(cache->rebuild, time_ns);
    header.pages_stored = rebuild_page_count(cache->rebuild, &chunks);
    header.written_by = (char *)WRITTEN_BY;
    pull.header = &header;
    if (with_summary) {
        pull.file_chunks = chunks;
        pull.file_bytes = header.pages_stored * SNAPSHOT_PAGE_BYTES + chunks * CHUNK_OVERHEAD_BYTES +
                          (SNAPSHOT_HEADER_BYTES + SNAPSHOT_TRAILER_BYTES) / header.nodes;
        cache->fully_read = true;
    }
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL;
    response.pull = &pull;
    return exchange_result(id, &response);
}

/** Appends the chunk of the window at `address`, unless all its pages are zero. */
static void put_window(struct past_cache *cache, const uint8_t *window, uint64_t address, struct outgoing *reply,
                       uint32_t *chunks)
{
    Mcomp__Snapshot__V1__Chunk chunk;
    uint32_t bytes = chunk_window_bytes(cache->snapd->config->segment_size, address);
    chunk_begin(&cache->builder, address, exchange_pull_room(reply));
    for (uint32_t page = 0; page < bytes / SNAPSHOT_PAGE_BYTES; page++) {
        memcpy(chunk_page(&cache->builder), window + (uint64_t)page * SNAPSHOT_PAGE_BYTES, SNAPSHOT_PAGE_BYTES);
        (void)chunk_keep(&cache->builder, page);
    }
    if (chunk_end(&cache->builder, &chunk)) {
        exchange_pull_add(reply, &chunk);
        ++*chunks;
    }
}

/** Builds a reply with the next chunks. It names their time, because a rebuild since the client's last request may have
 *  found a later mark. */
static struct outgoing *build_data_reply(struct past_cache *cache, const struct window_store *store,
                                         const struct snapshot_ranges *ranges, uint64_t address, uint64_t time_ns,
                                         uint64_t id)
{
    struct outgoing *reply = exchange_pull_begin(EXCHANGE_PULL_CHUNKS);
    uint64_t size = cache->snapd->config->segment_size, base = size * cache->snapd->node,
             offset = address > base ? address - base : 0;
    uint32_t chunks = 0;
    if (!reply)
        return NULL;
    for (offset -= offset % SNAPSHOT_CHUNK_BYTES; offset < size && chunks < EXCHANGE_PULL_CHUNKS;
         offset += SNAPSHOT_CHUNK_BYTES) {
        const uint8_t *window = window_store_find(store, offset / SNAPSHOT_CHUNK_BYTES);
        if (window && snapshot_ranges_overlap(ranges, base + offset, base + offset + chunk_window_bytes(size, offset)))
            put_window(cache, window, base + offset, reply, &chunks);
    }
    bool complete = offset >= size || !snapshot_ranges_overlap(ranges, base + offset, base + size);
    /* otherwise the rebuild covers other ranges, because another client started it */
    if (snapshot_ranges_contain_all(ranges, rebuild_ranges(cache->rebuild)))
        cache->fully_read = complete;
    const struct exchange_pull pull = {.next_offset = base + (complete ? size : offset),
                                       .complete = complete,
                                       .cut_utc_ns = rebuild_time_ns(cache->rebuild, time_ns)};
    exchange_pull_end(reply, id, &pull);
    return reply;
}

/** Replies to the task with the result of the finished rebuild, or with its error. */
static void reply_with_result(struct past_cache *cache, struct task *task, uint64_t time_ns,
                              const struct snapshot_ranges *ranges)
{
    const Mcomp__Snapshot__V1__PullFile *params = task->request->pull_file;
    const struct window_store *store;
    struct err err;
    if (rebuild_result(cache->rebuild, &store, &err) == MCOMP_OK) {
        task->reply = params->header ? build_header_reply(cache, time_ns, params->summary, task->id)
                                     : build_data_reply(cache, store, ranges, params->address, time_ns, task->id);
    } else {
        task_answer(task, err.code, err.text);
        drop_cache(cache); /* do not cache a failure */
    }
    snapd_return(cache->snapd, task);
}

/* ---- cache ---- */

static void ended_cb(void *arg)
{
    inbox_wake(((struct past_cache *)arg)->inbox);
}

/** Starts a rebuild for the query if needed and possible. Returns true if it has finished or could not be started, and
 *  false if the request must wait. */
static bool ensure_rebuild(struct past_cache *cache, struct timeline_query query, const struct snapshot_ranges *ranges,
                           uint64_t now_ns, uint32_t *percent, struct err *err)
{
    *percent = 1;
    if (cache->rebuild && !(rebuild_matches(cache->rebuild, query) &&
                            snapshot_ranges_contain_all(rebuild_ranges(cache->rebuild), ranges))) {
        bool is_ready = rebuild_is_done(cache->rebuild, percent);
        if (now_ns < cache->used_ns + CONTENDED_IDLE_NS && !(is_ready && cache->fully_read))
            return false;
        if (!rebuild_cancel(cache->rebuild))
            return false;
        drop_cache(cache);
    }
    cache->used_ns = now_ns;
    if (cache->rebuild)
        return rebuild_is_done(cache->rebuild, percent);
    cache->fully_read = false;
    return rebuild_start(&cache->rebuild, cache->snapd, cache->index, query, ranges, ended_cb, cache, err) != MCOMP_OK;
}

/** Replies to the task if its data is ready, or with the progress if `must_reply` is set. Returns false if the task
 *  must keep waiting. */
static bool try_reply(struct past_cache *cache, struct task *task, uint64_t now_ns, bool must_reply)
{
    uint64_t time_ns;
    uint32_t percent;
    struct snapshot_ranges ranges;
    struct err err;
    (void)snapshot_is_time(task->request->pull_file->name, &time_ns);
    (void)snapshot_ranges_from_request(task->request->pull_file, &ranges);
    const struct timeline_query query = {.utc_ns = time_ns, .relative = task->request->pull_file->relative};
    bool ready = ensure_rebuild(cache, query, &ranges, now_ns, &percent, &err);
    if (ready && cache->rebuild) {
        reply_with_result(cache, task, time_ns, &ranges);
        return true;
    }
    /* Progress responses restart the client's timeout, so they must end if the rebuild hangs. */
    bool has_failed = ready || rebuild_check_progress(cache->rebuild, now_ns, &err) != MCOMP_OK;
    if (!has_failed && !must_reply)
        return false;
    if (has_failed)
        task_answer(task, err.code, err.text);
    else
        task->reply = build_progress_reply(task->id, percent);
    snapd_return(cache->snapd, task);
    return true;
}

void past_cache_handle_pull(struct past_cache *cache, struct task *task, uint64_t now_ns)
{
    if (!try_reply(cache, task, now_ns, false)) {
        cache->progress_ns = cache->waiting.first ? cache->progress_ns : now_ns + PROGRESS_NS;
        task_list_put(&cache->waiting, task);
    }
}

/* ---- timers ---- */

void past_cache_on_timer(struct past_cache *cache, uint64_t now_ns)
{
    struct task_list waiting = cache->waiting;
    bool must_reply = now_ns >= cache->progress_ns;
    cache->waiting = (struct task_list){0};
    for (struct task *task; (task = task_list_take(&waiting));)
        if (!try_reply(cache, task, now_ns, must_reply))
            task_list_put(&cache->waiting, task);
    if (!cache->waiting.first)
        cache->progress_ns = UINT64_MAX;
    if (!cache->rebuild || now_ns < cache->used_ns + IDLE_NS)
        return;
    if (rebuild_cancel(cache->rebuild))
        drop_cache(cache);
    else
        cache->used_ns = now_ns - IDLE_NS + CANCEL_POLL_NS;
}

uint64_t past_cache_next_ns(const struct past_cache *cache)
{
    uint64_t idle_ns = cache->rebuild ? cache->used_ns + IDLE_NS : UINT64_MAX;
    return MIN(cache->progress_ns, idle_ns);
}

/* ---- lifecycle ---- */

struct past_cache *past_cache_create(struct snapd *snapd, struct inbox *inbox)
{
    struct past_cache *cache = calloc(1, sizeof *cache);
    struct err ignored; /* initializing the builder cannot fail without compression */
    if (!cache || !(cache->index = journal_index_create(block_keys_find))) {
        free(cache);
        return NULL;
    }
    cache->snapd = snapd;
    cache->inbox = inbox;
    cache->progress_ns = UINT64_MAX;
    (void)!chunk_builder_init(&cache->builder, false, &ignored);
    return cache;
}

void past_cache_free(struct past_cache *cache)
{
    if (!cache)
        return;
    drop_cache(cache);
    for (struct task *task; (task = task_list_take(&cache->waiting));)
        task_free(task);
    journal_index_free(cache->index);
    chunk_builder_close(&cache->builder);
    free(cache);
}
