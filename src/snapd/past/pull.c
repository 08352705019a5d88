/* SPDX-License-Identifier: Apache-2.0 */
#include "snapd/past/pull.h"

#include <stdlib.h>
#include <string.h>

#include "snapd/exchange.h"
#include "snapd/past/journal_source.h"
#include "snapd/past/rebuild.h"
#include "storage/journal/journal.h"
#include "storage/snapshot/file.h"

#define IDLE_NS UINT64_C(60000000000)  /* data that no client reads any more is dropped */
#define PATIENCE_NS UINT64_C(5000000000) /* the same if a request waits for that of another time */
#define ANSWER_NS UINT64_C(1000000000) /* so long a client waits for an answer */
#define WRITTEN_BY "mcomp-snapd " MCOMP_VERSION

struct past {
    struct snapd *snapd;   /* borrowed */
    struct inbox *inbox;   /* borrowed */
    struct replay *replay; /* owned; NULL: none */
    bool read;             /* to its end */
    uint64_t used_ns;
    struct task_list waiting; /* for it, or for another one */
    uint64_t answer_ns;       /* when they are to get an answer; UINT64_MAX: no request waits */
    struct chunk_builder builder;
};

uint64_t past_since_ns(const struct snapd *snapd)
{
    struct journal_source source;
    uint64_t since_ns;
    struct err ignored;
    if (journal_source_find(&source, snapd->config, snapd->node, &ignored) != MCOMP_OK)
        return 0;
    return journal_get_past(source.directory, source.name, snapd->config->nodes > 1, snapd_grid_utc_ns(snapd), &since_ns, &ignored) == MCOMP_OK ? since_ns : 0;
}

/* ---- answers ---- */

static void drop(struct past *past)
{
    replay_free(past->replay);
    past->replay = NULL;
}

static struct outgoing *answer_percent(uint64_t id, uint32_t percent)
{
    Mcomp__Snapshot__V1__PullResult pull = MCOMP__SNAPSHOT__V1__PULL_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    pull.made_percent = percent;
    response.result_case = MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_PULL;
    response.pull = &pull;
    return exchange_result(id, &response);
}

static struct outgoing *answer_header(const struct past *past, uint64_t time_ns, uint64_t id)
{
    Mcomp__Snapshot__V1__Header header = MCOMP__SNAPSHOT__V1__HEADER__INIT;
    Mcomp__Snapshot__V1__PullResult pull = MCOMP__SNAPSHOT__V1__PULL_RESULT__INIT;
    Mcomp__Snapshot__V1__Response response = MCOMP__SNAPSHOT__V1__RESPONSE__INIT;
    header.grid = (char *)past->snapd->config->grid;
    header.segment_size = past->snapd->config->segment_size;
    header.nodes = past->snapd->config->nodes;
    header.page_bytes = SNAPSHOT_PAGE_BYTES;
    header.chunk_bytes = SNAPSHOT_CHUNK_BYTES;
    header.cut_utc_ns = replay_time_ns(past->replay, time_ns);
    header.pages_stored = replay_pages(past->replay);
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

static struct outgoing *answer_part(struct past *past, const struct window_store *store, const struct snapshot_ranges *ranges, uint64_t address, uint64_t id)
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
    if (snapshot_ranges_contain_all(ranges, replay_ranges(past->replay))) /* otherwise the replay was started for another client */
        past->read = complete;
    exchange_pull_end(reply, id, &(struct exchange_pull){.next_offset = base + (complete ? size : offset), .complete = complete});
    return reply;
}

/** The time that the task wants is at hand, or cannot be had. */
static void answer(struct past *past, struct task *task, uint64_t time_ns, const struct snapshot_ranges *ranges)
{
    const Mcomp__Snapshot__V1__PullFile *ask = task->request->pull_file;
    const struct window_store *store;
    struct err err;
    if (replay_result(past->replay, &store, &err) == MCOMP_OK) {
        task->reply = ask->header ? answer_header(past, time_ns, task->id) : answer_part(past, store, ranges, ask->address, task->id);
    } else {
        task_answer(task, err.code, err.text);
        drop(past); /* it may work the next time */
    }
    snapd_return(past->snapd, task);
}

/* ---- which time ---- */

static void ended_cb(void *arg)
{
    inbox_wake(((struct past *)arg)->inbox);
}

/** Returns whether the data of this time is at hand, or is known to be impossible. Otherwise it is being made, or will be. */
static bool have(struct past *past, struct timeline_query query, const struct snapshot_ranges *ranges, uint64_t now_ns, uint32_t *percent, struct err *err)
{
    *percent = 1;
    if (past->replay && !(replay_is_for(past->replay, query) && snapshot_ranges_contain_all(replay_ranges(past->replay), ranges))) {
        bool is_ready = replay_has_ended(past->replay, percent);
        if (now_ns < past->used_ns + PATIENCE_NS && !(is_ready && past->read))
            return false;
        drop(past);
    }
    past->used_ns = now_ns;
    if (past->replay)
        return replay_has_ended(past->replay, percent);
    past->read = false;
    return replay_start(&past->replay, past->snapd, query, ranges, ended_cb, past, err) != MCOMP_OK;
}

/** Answer the task, or return false. */
static bool serve(struct past *past, struct task *task, uint64_t now_ns, bool now)
{
    uint64_t time_ns;
    uint32_t percent;
    struct snapshot_ranges ranges;
    struct err err;
    (void)snapshot_is_time(task->request->pull_file->name, &time_ns);
    (void)snapshot_ranges_of_pull(task->request->pull_file, &ranges);
    const struct timeline_query query = {.utc_ns = time_ns, .relative = task->request->pull_file->relative};
    bool ready = have(past, query, &ranges, now_ns, &percent, &err);
    if (ready && past->replay) {
        answer(past, task, time_ns, &ranges);
        return true;
    }
    if (!ready && !now)
        return false;
    if (ready)
        task_answer(task, err.code, err.text);
    else
        task->reply = answer_percent(task->id, percent);
    snapd_return(past->snapd, task);
    return true;
}

void past_on_pull(struct past *past, struct task *task, uint64_t now_ns)
{
    if (!serve(past, task, now_ns, false)) {
        past->answer_ns = past->waiting.first ? past->answer_ns : now_ns + ANSWER_NS;
        task_list_put(&past->waiting, task);
    }
}

/* ---- time ---- */

void past_on_time(struct past *past, uint64_t now_ns)
{
    struct task_list waiting = past->waiting;
    bool now = now_ns >= past->answer_ns;
    past->waiting = (struct task_list){0};
    for (struct task *task; (task = task_list_take(&waiting));)
        if (!serve(past, task, now_ns, now))
            task_list_put(&past->waiting, task);
    if (!past->waiting.first)
        past->answer_ns = UINT64_MAX;
    if (past->replay && now_ns >= past->used_ns + IDLE_NS)
        drop(past);
}

uint64_t past_next_ns(const struct past *past)
{
    uint64_t idle_ns = past->replay ? past->used_ns + IDLE_NS : UINT64_MAX;
    return past->answer_ns < idle_ns ? past->answer_ns : idle_ns;
}

/* ---- life ---- */

struct past *past_make(struct snapd *snapd, struct inbox *inbox)
{
    struct past *past = calloc(1, sizeof *past);
    struct err ignored; /* a builder that does not compress needs nothing */
    if (!past)
        return NULL;
    past->snapd = snapd;
    past->inbox = inbox;
    past->answer_ns = UINT64_MAX;
    (void)!chunk_builder_init(&past->builder, false, &ignored);
    return past;
}

void past_free(struct past *past)
{
    if (!past)
        return;
    drop(past);
    for (struct task *task; (task = task_list_take(&past->waiting));)
        task_free(task);
    chunk_builder_close(&past->builder);
    free(past);
}
