/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/pull.h"

#include <stdlib.h>
#include <string.h>

#include "snapd/exchange.h"
#include "snapd/past/journal_source.h"
#include "snapd/past/rebuild.h"
#include "storage/journal/journal.h"
#include "storage/snapshot/file.h"

#define IDLE_NS UINT64_C(60000000000)  /* idle time after which the cached data is dropped */
#define CONTENDED_IDLE_NS UINT64_C(5000000000) /* shorter idle limit while a request for another time is waiting */
#define PROGRESS_NS UINT64_C(1000000000) /* delay before a waiting client gets a progress response */
#define WRITTEN_BY "mcomp-snapd " MCOMP_VERSION

struct past {
    struct snapd *snapd;   /* borrowed */
    struct inbox *inbox;   /* borrowed */
    struct rebuild *rebuild; /* owned; the cached or running rebuild, or NULL */
    bool fully_read;             /* a client has read the data to its end */
    uint64_t used_ns;
    struct task_list waiting; /* requests waiting for this rebuild or a later one */
    uint64_t progress_ns;       /* when waiting requests get a progress response; UINT64_MAX if none are waiting */
    struct chunk_builder builder;
};

uint64_t past_since_ns(const struct snapd *snapd)
{
    struct journal_source source;
    uint64_t since_ns;
    struct err ignored;
    if (journal_source_find(&source, snapd->config, snapd->node, &ignored) != MCOMP_OK)
        return 0;
    return journal_get_history_start(source.directory, source.name, snapd->config->nodes > 1, snapd_grid_utc_ns(snapd), &since_ns, &ignored) == MCOMP_OK ?
           since_ns : 0;
}

/* ---- replies ---- */

static void drop_cache(struct past *past)
{
    rebuild_free(past->rebuild);
    past->rebuild = NULL;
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

static struct outgoing *build_header_reply(const struct past *past, uint64_t time_ns, uint64_t id)
{
    Mcomp__Snapshot__V1__Header header = MCOMP__SNAPSHOT__V1__HEADER__INIT;
    Mcomp__Snapshot__V1__PullResult pull = MCOMP__SNAPSHOT__V1__PULL_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    header.grid = (char *)past->snapd->config->grid;
    header.segment_size = past->snapd->config->segment_size;
    header.nodes = past->snapd->config->nodes;
    header.page_bytes = SNAPSHOT_PAGE_BYTES;
    header.chunk_bytes = SNAPSHOT_CHUNK_BYTES;
    header.cut_utc_ns = rebuild_time_ns(past->rebuild, time_ns);
    header.pages_stored = rebuild_pages(past->rebuild);
    header.written_by = (char *)WRITTEN_BY;
    pull.header = &header;
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL;
    response.pull = &pull;
    return exchange_result(id, &response);
}

/** Appends the chunk of the window at `address`, unless all its pages are zero. */
static void put_window(struct past *past, const uint8_t *window, uint64_t address, struct outgoing *reply, uint32_t *chunks)
{
    Mcomp__Snapshot__V1__Chunk chunk;
    uint32_t bytes = chunk_window_bytes(past->snapd->config->segment_size, address);
    chunk_begin(&past->builder, address, exchange_pull_room(reply));
    for (uint32_t page = 0; page < bytes / SNAPSHOT_PAGE_BYTES; page++) {
        memcpy(chunk_page(&past->builder), window + (uint64_t)page * SNAPSHOT_PAGE_BYTES, SNAPSHOT_PAGE_BYTES);
        (void)chunk_keep(&past->builder, page);
    }
    if (chunk_end(&past->builder, &chunk)) {
        exchange_pull_add(reply, &chunk);
        ++*chunks;
    }
}

static struct outgoing *build_data_reply(struct past *past, const struct window_store *store, const struct snapshot_ranges *ranges, uint64_t address,
                                         uint64_t id)
{
    struct outgoing *reply = exchange_pull_begin(EXCHANGE_PULL_CHUNKS);
    uint64_t size = past->snapd->config->segment_size, base = size * past->snapd->node, offset = address > base ? address - base : 0;
    uint32_t chunks = 0;
    if (!reply)
        return NULL;
    for (offset -= offset % SNAPSHOT_CHUNK_BYTES; offset < size && chunks < EXCHANGE_PULL_CHUNKS; offset += SNAPSHOT_CHUNK_BYTES) {
        const uint8_t *window = window_store_find(store, offset / SNAPSHOT_CHUNK_BYTES);
        if (window && snapshot_ranges_overlap(ranges, base + offset, base + offset + chunk_window_bytes(size, offset)))
            put_window(past, window, base + offset, reply, &chunks);
    }
    bool complete = offset >= size || !snapshot_ranges_overlap(ranges, base + offset, base + size);
    if (snapshot_ranges_contain_all(ranges, rebuild_ranges(past->rebuild))) /* otherwise the rebuild was started for another client */
        past->fully_read = complete;
    exchange_pull_end(reply, id, &(struct exchange_pull){.next_offset = base + (complete ? size : offset), .complete = complete});
    return reply;
}

/** Replies to the task with the result of the finished rebuild, or with its error. */
static void reply_with_result(struct past *past, struct task *task, uint64_t time_ns, const struct snapshot_ranges *ranges)
{
    const Mcomp__Snapshot__V1__PullFile *params = task->request->pull_file;
    const struct window_store *store;
    struct err err;
    if (rebuild_result(past->rebuild, &store, &err) == MCOMP_OK) {
        task->reply = params->header ? build_header_reply(past, time_ns, task->id) : build_data_reply(past, store, ranges, params->address, task->id);
    } else {
        task_answer(task, err.code, err.text);
        drop_cache(past); /* do not cache a failure */
    }
    snapd_return(past->snapd, task);
}

/* ---- cache ---- */

static void ended_cb(void *arg)
{
    inbox_wake(((struct past *)arg)->inbox);
}

/** Starts a rebuild for the query if needed and possible. Returns true if it has finished or could not be started, and false if the request must wait. */
static bool ensure_rebuild(struct past *past, struct timeline_query query, const struct snapshot_ranges *ranges, uint64_t now_ns, uint32_t *percent,
                           struct err *err)
{
    *percent = 1;
    if (past->rebuild && !(rebuild_matches(past->rebuild, query) && snapshot_ranges_contain_all(rebuild_ranges(past->rebuild), ranges))) {
        bool is_ready = rebuild_is_done(past->rebuild, percent);
        if (now_ns < past->used_ns + CONTENDED_IDLE_NS && !(is_ready && past->fully_read))
            return false;
        drop_cache(past);
    }
    past->used_ns = now_ns;
    if (past->rebuild)
        return rebuild_is_done(past->rebuild, percent);
    past->fully_read = false;
    return rebuild_start(&past->rebuild, past->snapd, query, ranges, ended_cb, past, err) != MCOMP_OK;
}

/** Replies to the task if its data is ready, or with the progress if `must_reply` is set. Returns false if the task must keep waiting. */
static bool try_reply(struct past *past, struct task *task, uint64_t now_ns, bool must_reply)
{
    uint64_t time_ns;
    uint32_t percent;
    struct snapshot_ranges ranges;
    struct err err;
    (void)snapshot_is_time(task->request->pull_file->name, &time_ns);
    (void)snapshot_ranges_from_request(task->request->pull_file, &ranges);
    const struct timeline_query query = {.utc_ns = time_ns, .relative = task->request->pull_file->relative};
    bool ready = ensure_rebuild(past, query, &ranges, now_ns, &percent, &err);
    if (ready && past->rebuild) {
        reply_with_result(past, task, time_ns, &ranges);
        return true;
    }
    if (!ready && !must_reply)
        return false;
    if (ready)
        task_answer(task, err.code, err.text);
    else
        task->reply = build_progress_reply(task->id, percent);
    snapd_return(past->snapd, task);
    return true;
}

void past_on_pull(struct past *past, struct task *task, uint64_t now_ns)
{
    if (!try_reply(past, task, now_ns, false)) {
        past->progress_ns = past->waiting.first ? past->progress_ns : now_ns + PROGRESS_NS;
        task_list_put(&past->waiting, task);
    }
}

/* ---- timers ---- */

void past_on_timer(struct past *past, uint64_t now_ns)
{
    struct task_list waiting = past->waiting;
    bool must_reply = now_ns >= past->progress_ns;
    past->waiting = (struct task_list){0};
    for (struct task *task; (task = task_list_take(&waiting));)
        if (!try_reply(past, task, now_ns, must_reply))
            task_list_put(&past->waiting, task);
    if (!past->waiting.first)
        past->progress_ns = UINT64_MAX;
    if (past->rebuild && now_ns >= past->used_ns + IDLE_NS)
        drop_cache(past);
}

uint64_t past_next_ns(const struct past *past)
{
    uint64_t idle_ns = past->rebuild ? past->used_ns + IDLE_NS : UINT64_MAX;
    return past->progress_ns < idle_ns ? past->progress_ns : idle_ns;
}

/* ---- lifecycle ---- */

struct past *past_create(struct snapd *snapd, struct inbox *inbox)
{
    struct past *past = calloc(1, sizeof *past);
    struct err ignored; /* cannot fail without compression */
    if (!past)
        return NULL;
    past->snapd = snapd;
    past->inbox = inbox;
    past->progress_ns = UINT64_MAX;
    (void)!chunk_builder_init(&past->builder, false, &ignored);
    return past;
}

void past_free(struct past *past)
{
    if (!past)
        return;
    drop_cache(past);
    for (struct task *task; (task = task_list_take(&past->waiting));)
        task_free(task);
    chunk_builder_close(&past->builder);
    free(past);
}
