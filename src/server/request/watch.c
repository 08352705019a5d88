/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/watch.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/time_units.h"
#include "server/conn/io_thread.h"
#include "server/conn/time_slices.h"
#include "server/names/name_rights.h"
#include "server/request/reader_guard.h"
#include "server/request/execute.h"

#define REPLY_BYTES (WATCH_REPLY_PAGES * (PAGE_BYTES + 32u) + WIRE_HEADER_BYTES)

/** A pending Watch request, owned by its connection. */
struct watch {
    struct watch *next;
    uint64_t id;
    uint64_t offset, length; /* Range in the segment, in bytes. */
    uint64_t from_ns;        /* Monotonic time before which changes are not reported. */
    uint64_t until_ns;       /* Monotonic time at which it is answered even without changes. */
    uint64_t region_epoch;   /* Region epoch from the request. */
    uint64_t checked_epoch;  /* Region epoch in which the client's rights by name were last checked. */
    uint32_t pages;          /* Number of pages that the range touches. */
    bool evicted;            /* Its pages are no longer counted, and the next poll answers it. */
    uint64_t seen[];         /* Version of each page that the client has seen. */
};

static uint64_t pages_of(uint64_t address, uint64_t length)
{
    return (address + length - 1) / PAGE_BYTES - address / PAGE_BYTES + 1;
}

enum mcomp_status check_watch(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__Watch *watch = request->full->watch;
    if (watch->length == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "cannot watch an empty range: watch at least one byte");
    enum mcomp_status code = node_check_range(node, watch->address, watch->length, err);
    if (code != MCOMP_OK)
        return code;
    uint64_t pages = pages_of(watch->address, watch->length);
    if (pages > WATCH_PAGES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the range touches %" PRIu64 " pages, of which one request can watch %u: split it", pages,
                       WATCH_PAGES_MAX);
    if (watch->n_seen > pages)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "seen has the versions of %zu pages, but the range touches %" PRIu64, watch->n_seen, pages);
    if (watch->wait_ms > WATCH_WAIT_MS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "wait_ms %" PRIu32 " exceeds %u: ask again in between",
                       watch->wait_ms, WATCH_WAIT_MS_MAX);
    return MCOMP_OK;
}

/* ---- replies ---- */

static void put_reply(struct conn *conn, const struct watch *watch, Mcomp__V1__WatchedPage **pages, size_t count,
                      uint64_t bytes)
{
    struct wire_request request = {.op = WIRE_OP_WATCH,
                                   .id = watch->id,
                                   .address = conn->io->server->node.base + watch->offset,
                                   .length = watch->length};
    Mcomp__V1__WatchResult result = MCOMP__V1__WATCH_RESULT__INIT;
    result.n_pages = count;
    result.pages = pages;
    result.segment_id = segment_info(conn->io->server->node.segment).id;
    const Mcomp__V1__Response response = wire_response_ok(watch->id, MCOMP__V1__RESPONSE__RESULT_WATCH, &result);
    uint8_t *out = conn_reserve(conn, REPLY_BYTES);
    if (out)
        conn_commit(conn, wire_put_message(out, &response.base));
    if (count > 0)
        conn_count(conn, &request, MCOMP_OK, bytes);
    else
        stats_count(&conn->io->stats, WIRE_OP_WATCH, MCOMP_OK, 0); /* no data was returned, so skip the operation log */
}

/** Copies the part of the range that is in one page. Returns false if it is being written or is locked by a
 *  transaction. */
static bool copy_page(struct conn *conn, const struct watch *watch, uint32_t index, uint64_t version,
                      Mcomp__V1__WatchedPage *page)
{
    uint64_t first = watch->offset / PAGE_BYTES + index, end = watch->offset + watch->length;
    uint64_t from = index ? first * PAGE_BYTES : watch->offset;
    uint64_t bytes = MIN(end, (first + 1) * PAGE_BYTES) - from;
    uint8_t *data = arena_alloc(&conn->io->arena, bytes);
    if (!data || segment_read(conn->io->server->node.segment, from, bytes, data, false) != SEGMENT_DONE)
        return false;
    *page = (Mcomp__V1__WatchedPage)MCOMP__V1__WATCHED_PAGE__INIT;
    page->index = index;
    page->version = version;
    page->data = (ProtobufCBinaryData){.data = data, .len = bytes};
    return true;
}

/** Replies with the pages whose versions have changed. Returns false if none can be read now. */
static bool reply_with_changes(struct conn *conn, const struct watch *watch)
{
    struct io_thread *io = conn->io;
    Mcomp__V1__WatchedPage page[WATCH_REPLY_PAGES], *pages[WATCH_REPLY_PAGES];
    uint64_t first = watch->offset / PAGE_BYTES, bytes = 0;
    size_t count = 0;
    /* Rotate the starting page, so that busy pages do not starve others. */
    uint32_t start = (uint32_t)(io->watch_polls * WATCH_REPLY_PAGES % watch->pages);
    for (uint32_t i = 0; i < watch->pages && count < WATCH_REPLY_PAGES; i++) {
        uint32_t index = start + i < watch->pages ? start + i : start + i - watch->pages;
        /* read the write counter before the bytes, so that no change is missed */
        uint64_t version = segment_page_writes(io->server->node.segment, (first + index) * PAGE_BYTES) + 1;
        if (version == watch->seen[index] || !copy_page(conn, watch, index, version, &page[count]))
            continue;
        bytes += page[count].data.len;
        pages[count] = &page[count];
        count++;
    }
    if (count > 0)
        put_reply(conn, watch, pages, count, bytes);
    return count > 0;
}

/* ---- creating and freeing watches ---- */

static struct watch *create_watch(const struct node *node, const struct wire_request *request)
{
    const Mcomp__V1__Watch *params = request->full->watch;
    uint32_t pages = (uint32_t)pages_of(params->address, params->length);
    struct watch *watch = calloc(1, sizeof *watch + pages * sizeof watch->seen[0]);
    if (!watch)
        return NULL;
    uint64_t now_ns = clock_mono_ns();
    *watch = (struct watch){.id = request->id,
                            .offset = params->address - node->base,
                            .length = params->length,
                            .from_ns = now_ns + WATCH_DELAY_NS,
                            .until_ns = now_ns + (uint64_t)params->wait_ms * NS_PER_MS,
                            .region_epoch = request->region_epoch,
                            .pages = pages};
    watch->checked_epoch = segment_region_epoch(node->segment);
    if (params->n_seen && (params->segment_id == 0 || params->segment_id == segment_info(node->segment).id))
        memcpy(watch->seen, params->seen, params->n_seen * sizeof watch->seen[0]);
    return watch;
}

static void adjust_watched_pages(struct conn *conn, uint32_t change)
{
    struct io_thread *io = conn->io;
    conn->watched_pages += change;
    io->watched_pages += change;
    conn->caller.tenant->usage[io->index].watched_pages += change;
}

static void free_watch(struct conn *conn, struct watch *watch)
{
    struct io_thread *io = conn->io;
    if (!watch->evicted)
        adjust_watched_pages(conn, 0u - watch->pages);
    if (io->watched_pages == 0)
        ev_timer_stop(io->loop, &io->watch_timer);
    conn->watch_count--;
    free(watch);
}

/* ---- eviction at the page limit ---- */

/** Returns the tenant that watches the most pages. */
static struct tenant *find_largest_watcher(struct io_thread *io)
{
    struct tenant *largest = NULL;
    for (const struct conn *conn = TAILQ_FIRST(&io->conns); conn; conn = TAILQ_NEXT(conn, link)) {
        time_slice_charge(io, sizeof *conn);
        if (conn->watches &&
            (!largest || conn->caller.tenant->usage[io->index].watched_pages > largest->usage[io->index].watched_pages))
            largest = conn->caller.tenant;
    }
    return largest;
}

/** Frees `pages` by evicting watches of the tenant that has the most, if the newcomer has fewer. Evicted watches are
 *  answered as if they had timed out. */
static bool evict_watches(struct conn *newcomer, uint32_t pages)
{
    struct io_thread *io = newcomer->io;
    uint64_t own = newcomer->caller.tenant->usage[io->index].watched_pages + pages;
    if (io->watched_pages < 2 * own) /* no other tenant can have more */
        return false;
    const struct tenant *largest = find_largest_watcher(io);
    if (!largest || largest->usage[io->index].watched_pages < own + pages)
        return false;
    for (struct conn *conn = TAILQ_FIRST(&io->conns); conn; conn = TAILQ_NEXT(conn, link)) {
        for (struct watch *watch = conn->caller.tenant == largest ? conn->watches : NULL; watch; watch = watch->next) {
            if (io->watched_pages + pages <= WATCH_IO_PAGES_MAX)
                return true;
            if (!watch->evicted)
                adjust_watched_pages(conn, 0u - watch->pages);
            watch->evicted = true;
            watch->until_ns = 0;
        }
    }
    return io->watched_pages + pages <= WATCH_IO_PAGES_MAX;
}

static bool has_all_versions(const struct watch *watch)
{
    for (uint32_t i = 0; i < watch->pages; i++)
        if (watch->seen[i] == 0)
            return false;
    return true;
}

enum execute_result run_watch(const struct executor *executor, const struct wire_request *request, struct reply *reply)
{
    struct conn *conn = reply->caller->conn;
    struct io_thread *io = conn->io;
    uint64_t pages = pages_of(request->address, request->length);
    if (conn->watched_pages + pages > WATCH_CONN_PAGES_MAX ||
        (io->watched_pages + pages > WATCH_IO_PAGES_MAX && !evict_watches(conn, (uint32_t)pages)))
        return reply_fail(executor->node, request, reply, MCOMP_RESOURCE_EXHAUSTED,
                          "the node cannot watch more pages; try again later, or watch a shorter range");
    struct watch *watch = create_watch(executor->node, request);
    if (!watch)
        return reply_fail_memory(executor->node, request, reply);
    if (io->watched_pages == 0)
        ev_timer_again(io->loop, &io->watch_timer);
    adjust_watched_pages(conn, watch->pages);
    conn->watch_count++;
    io->watch_polls++;
    /* pages that the client has never seen are sent at once */
    if (!has_all_versions(watch) && reply_with_changes(conn, watch)) {
        free_watch(conn, watch);
    } else {
        watch->next = conn->watches;
        conn->watches = watch;
    }
    return EXECUTED_RETAINED;
}

void watch_finish_all(struct conn *conn)
{
    for (struct watch *watch = conn->watches; watch; watch = watch->next)
        put_reply(conn, watch, NULL, 0, 0);
    if (conn->watches)
        conn_flush(conn);
    watch_free_all(conn);
}

void watch_free_all(struct conn *conn)
{
    while (conn->watches) {
        struct watch *watch = conn->watches;
        conn->watches = watch->next;
        free_watch(conn, watch);
    }
}

/** Returns true if the name table no longer allows the watch. The epoch changes whenever a table takes rights away. */
static bool has_lost_rights(const struct conn *conn, struct watch *watch)
{
    const struct node *node = &conn->io->server->node;
    if (!conn->caller.has_patterns || watch->checked_epoch == segment_region_epoch(node->segment))
        return false;
    watch->checked_epoch = segment_region_epoch(node->segment);
    uint64_t from = node->base + watch->offset, to = from + watch->length;
    return !name_rights_may_read(node, conn->rights, from, to) || reader_guard_applies(node, conn->rights, from, to);
}

void watch_poll(struct conn *conn, uint64_t now_ns, const char *closed)
{
    const struct node *node = &conn->io->server->node;
    for (struct watch **at = &conn->watches, *watch; (watch = *at) != NULL && !time_slice_is_over(conn->io);) {
        const struct wire_request request = {.op = WIRE_OP_WATCH,
                                             .id = watch->id,
                                             .region_epoch = watch->region_epoch,
                                             .address = node->base + watch->offset,
                                             .length = watch->length};
        bool expired = now_ns >= watch->until_ns;
        if (closed) {
            conn_answer_error(conn, &request, MCOMP_UNAVAILABLE, closed);
        } else if (has_stale_region_epoch(node, &request)) {
            conn_answer_error(conn, &request, MCOMP_ABORTED, OLD_EPOCH_TEXT);
        } else if (has_lost_rights(conn, watch)) {
            put_reply(conn, watch, NULL, 0, 0); /* the client's next Watch gets the reason */
        } else if ((!expired && now_ns < watch->from_ns) || !reply_with_changes(conn, watch)) {
            if (!expired) {
                at = &watch->next;
                continue;
            }
            put_reply(conn, watch, NULL, 0, 0);
        }
        *at = watch->next;
        free_watch(conn, watch);
    }
    conn_flush(conn);
}
