/* SPDX-License-Identifier: Apache-2.0 */
/** Watching a range: one Watch is under way for each part of it, of at most 1024 pages on one node. Its answer waits until all that it changes has been
 *  told; then the next one is sent, with the versions seen by then. So nothing piles up, and a lost connection loses nothing. */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "client/operation_functions.h"
#include "client/regions/handle.h"
#include "client/regions/range.h"
#include "client/submit.h"
#include "mcomp_look.h"

#define PART_PAGES 1024u
#define NODE_WAITS_MS 1000u /* then it answers that nothing has changed, so that we know it is there */
#define LOST_AFTER_MS 3000u /* without an answer */
#define GAP_BYTES 8u        /* that are equal do not end a difference, */
#define DIFFERENCES_MAX 4u  /* unless a page has more of them: then the last is all the rest */

enum part_news { NEWS_NONE, NEWS_BEGIN, NEWS_LOST, NEWS_BACK };

/** A page that has come and is not told yet. */
struct fresh {
    uint32_t index;
    uint64_t version;
    const uint8_t *data; /* in part.data */
    uint64_t bytes;
};

struct part {
    struct mcomp_watch *watch;
    uint32_t node;
    uint64_t address, length;
    Mcomp__V1__Watch wanted; /* seen[] owned: one version for each page */
    struct query query;
    bool asked;   /* a request is under way */
    bool begun;   /* all bytes had come once */
    bool lost;
    bool refused; /* for a reason that does not pass by itself: the watch is over */
    enum part_news news;
    struct mcomp_error error; /* why it is lost or refused */
    struct fresh *fresh;      /* owned, [fresh_at, fresh_count) */
    size_t fresh_count, fresh_at;
    uint64_t told;            /* bytes of the first one that are done, */
    uint32_t differences;     /* in so many changes */
    uint8_t *data;            /* owned */
};

struct mcomp_watch {
    struct mcomp *grid;        /* borrowed */
    struct mcomp_queue *queue; /* owned */
    const struct region_epoch *epochs; /* borrowed; indexed by node, or NULL without a region */
    uint64_t address, length;
    uint8_t *bytes;            /* owned copy of the range */
    struct part *parts;        /* owned */
    size_t part_count, turn;   /* which part is looked at first */
    struct { uint8_t *to; const uint8_t *from; uint64_t bytes; } told; /* the change told last: the copy gets it with the next call */
};

/* ---- answers ---- */

/** Where a page's share of the part begins, counted from the part's first byte, and its bytes. */
static uint64_t share_of(const struct part *part, uint64_t index, uint64_t *bytes)
{
    uint64_t first = part->address / MCOMP_PAGE_BYTES + index, end = part->address + part->length;
    uint64_t from = index ? first * MCOMP_PAGE_BYTES : part->address;
    uint64_t to = (first + 1) * MCOMP_PAGE_BYTES < end ? (first + 1) * MCOMP_PAGE_BYTES : end;
    *bytes = to - from;
    return from - part->address;
}

/** The pages make sense: each is of the part, and as long as its share. Sets the sum of their bytes. */
static bool fits(const struct part *part, const Mcomp__V1__WatchResult *result, uint64_t *total)
{
    *total = 0;
    for (size_t i = 0; i < result->n_pages; i++) {
        const Mcomp__V1__WatchedPage *page = result->pages[i];
        uint64_t bytes;
        if (page->index >= part->wanted.n_seen || page->version == 0)
            return false;
        (void)share_of(part, page->index, &bytes);
        if (page->data.len != bytes)
            return false;
        *total += bytes;
    }
    return result->n_pages <= part->wanted.n_seen;
}

static bool take(const struct query *query, const Mcomp__V1__Response *response)
{
    struct part *part = query->arg;
    const Mcomp__V1__WatchResult *result = response->watch;
    uint64_t total;
    if (!fits(part, result, &total))
        return false;
    if (result->segment_id != part->wanted.segment_id) /* other memory: what was seen of the former says nothing */
        memset(part->wanted.seen, 0, part->wanted.n_seen * sizeof part->wanted.seen[0]);
    part->wanted.segment_id = result->segment_id;
    if (result->n_pages == 0)
        return true;
    part->fresh = malloc(result->n_pages * sizeof *part->fresh);
    part->data = malloc(total);
    if (!part->fresh || !part->data)
        return true; /* nothing is taken, so the node will say it again */
    uint8_t *at = part->data;
    for (size_t i = 0; i < result->n_pages; i++) {
        const Mcomp__V1__WatchedPage *page = result->pages[i];
        memcpy(at, page->data.data, page->data.len);
        part->fresh[i] = (struct fresh){page->index, page->version, at, page->data.len};
        at += page->data.len;
    }
    part->fresh_count = result->n_pages;
    return true;
}

static void drop_fresh(struct part *part)
{
    free(part->fresh);
    free(part->data);
    part->fresh = NULL;
    part->data = NULL;
    part->fresh_count = part->fresh_at = 0;
    part->told = 0;
}

/** Time alone may mend it. For all else somebody has to do something. */
static bool passes(enum mcomp_status status)
{
    return status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED || status == MCOMP_RESOURCE_EXHAUSTED;
}

static void complete(void *arg, const struct mcomp_completion *completion)
{
    struct part *part = arg;
    part->asked = false;
    if (completion->status != MCOMP_OK && !passes(completion->status)) {
        part->refused = true;
        part->error = *completion->error;
    } else if (completion->status != MCOMP_OK && !part->lost) {
        part->lost = true;
        part->news = NEWS_LOST;
        part->error = *completion->error;
    } else if (completion->status == MCOMP_OK && part->lost) {
        part->lost = false;
        part->news = part->news == NEWS_LOST ? NEWS_NONE : NEWS_BACK;
    }
}

/** Send the next request, unless one is under way, or the last one was refused. */
static enum mcomp_status ask(struct part *part, struct mcomp_error *error)
{
    if (part->asked)
        return MCOMP_OK;
    if (part->refused) {
        if (error)
            *error = part->error;
        part->refused = !part->watch->epochs || part->error.status != MCOMP_ABORTED;
        return part->error.status;
    }
    if (part->watch->epochs)
        part->query.request.region_epoch = region_io_request_epoch(&part->watch->epochs[part->node]);
    struct submission wanted = {.kind = WIRE_OP_WATCH, .node = part->node, .query = &part->query};
    enum mcomp_status status = submit_async(part->watch->queue, &wanted, LOST_AFTER_MS, complete, part, error);
    part->asked = status == MCOMP_OK;
    return status;
}

/* ---- telling ---- */

static bool tell_news(struct part *part, struct mcomp_change *change)
{
    static const enum mcomp_change_kind kinds[] = {[NEWS_BEGIN] = MCOMP_CHANGE_BEGIN, [NEWS_LOST] = MCOMP_CHANGE_LOST, [NEWS_BACK] = MCOMP_CHANGE_BACK};
    if (part->news == NEWS_NONE)
        return false;
    *change = (struct mcomp_change){.kind = kinds[part->news], .node = part->node, .address = part->address, .length = part->length};
    if (part->news == NEWS_LOST)
        change->error = &part->error;
    part->news = NEWS_NONE;
    return true;
}

/** The next stretch of bytes from *at on that differ, or false. Bytes that are equal belong to it when there are no more than `gap` between others. */
static bool next_difference(const uint8_t *before, const uint8_t *after, uint64_t bytes, uint64_t gap, uint64_t *at, uint64_t *length)
{
    while (*at < bytes && before[*at] == after[*at])
        ++*at;
    if (*at == bytes)
        return false;
    uint64_t end = *at + 1;
    for (uint64_t i = end; i < bytes && i - end <= gap; i++)
        if (before[i] != after[i])
            end = i + 1;
    *length = end - *at;
    return true;
}

/** Have all pages come once? */
static bool knows_all(const struct part *part)
{
    for (size_t i = 0; i < part->wanted.n_seen; i++)
        if (part->wanted.seen[i] == 0)
            return false;
    return true;
}

/** Tell the next difference of what has come. false: there is none (left). */
static bool tell_fresh(struct part *part, struct mcomp_change *change)
{
    struct mcomp_watch *watch = part->watch;
    for (; part->fresh_at < part->fresh_count; part->fresh_at++, part->told = part->differences = 0) {
        const struct fresh *fresh = &part->fresh[part->fresh_at];
        uint64_t *seen = &part->wanted.seen[fresh->index], share, length;
        uint64_t at = share_of(part, fresh->index, &share);
        uint8_t *copy = watch->bytes + (part->address - watch->address) + at;
        if (!part->begun) {
            memcpy(copy, fresh->data, share);
        } else if (next_difference(copy, fresh->data, share, part->differences + 1 < DIFFERENCES_MAX ? GAP_BYTES : share, &part->told, &length)) {
            part->differences++;
            *change = (struct mcomp_change){.kind = MCOMP_CHANGE_BYTES,
                                            .node = part->node,
                                            .address = part->address + at + part->told,
                                            .length = length,
                                            .before = copy + part->told,
                                            .after = fresh->data + part->told,
                                            .writes = *seen ? fresh->version - *seen : 0};
            watch->told.to = copy + part->told;
            watch->told.from = change->after;
            watch->told.bytes = length;
            part->told += length;
            return true;
        }
        *seen = fresh->version;
    }
    drop_fresh(part);
    if (!part->begun && knows_all(part)) {
        part->begun = true;
        part->news = NEWS_BEGIN;
        return tell_news(part, change);
    }
    return false;
}

/** The bytes of the last change are old now. */
static void settle_told(struct mcomp_watch *watch)
{
    if (watch->told.bytes)
        memcpy(watch->told.to, watch->told.from, watch->told.bytes);
    watch->told.bytes = 0;
}

enum mcomp_status mcomp_watch_next(struct mcomp_watch *watch, int wait_ms, struct mcomp_change *change, struct mcomp_error *error)
{
    uint64_t end_ns = wait_ms < 0 ? NEVER : clock_mono_ns() + (uint64_t)wait_ms * 1000000u;
    settle_told(watch);
    for (bool last = wait_ms == 0;;) {
        for (size_t i = 0; i < watch->part_count; i++) {
            struct part *part = &watch->parts[(watch->turn + i) % watch->part_count];
            bool told = tell_news(part, change) || (!part->asked && tell_fresh(part, change));
            enum mcomp_status status = told ? MCOMP_OK : ask(part, error);
            if (told || status != MCOMP_OK) {
                watch->turn = (watch->turn + i) % watch->part_count;
                return status;
            }
        }
        watch->turn++; /* a part that changes all the time does not hide others */
        uint64_t now_ns = clock_mono_ns();
        int left_ms = end_ns == NEVER ? -1 : now_ns >= end_ns ? 0 : (int)((end_ns - now_ns + 999999u) / 1000000u);
        size_t completed = mcomp_queue_run(watch->queue, last ? 0 : left_ms);
        if (completed == 0 && (last || left_ms != 0))
            return error_set(error, MCOMP_DEADLINE_EXCEEDED, 0, MCOMP_NO_NODE, "no changes within %d ms", wait_ms);
        last = left_ms == 0;
    }
}

/* ---- life ---- */

void mcomp_watch_close(struct mcomp_watch *watch)
{
    if (!watch)
        return;
    mcomp_queue_close(watch->queue);
    for (size_t i = 0; watch->parts && i < watch->part_count; i++) {
        drop_fresh(&watch->parts[i]);
        free(watch->parts[i].wanted.seen);
    }
    free(watch->parts);
    free(watch->bytes);
    free(watch);
}

static bool init_part(struct mcomp_watch *watch, struct part *part, uint64_t address, uint64_t length)
{
    size_t pages = (size_t)((address + length - 1) / MCOMP_PAGE_BYTES - address / MCOMP_PAGE_BYTES + 1);
    part->watch = watch;
    part->node = split_node(&watch->grid->segment, address);
    part->address = address;
    part->length = length;
    part->wanted = (Mcomp__V1__Watch)MCOMP__V1__WATCH__INIT;
    part->wanted.address = address;
    part->wanted.length = length;
    part->wanted.wait_ms = NODE_WAITS_MS;
    part->wanted.seen = calloc(pages, sizeof part->wanted.seen[0]);
    part->wanted.n_seen = pages;
    part->query = query_create(WIRE_OP_WATCH, &part->wanted, take, part);
    return part->wanted.seen;
}

/** Cut the range at the borders of nodes, and of every PART_PAGES pages. parts NULL: only count. false: no memory. */
static bool make_parts(struct mcomp_watch *watch, struct part *parts, size_t *count)
{
    uint64_t address = watch->address, left = watch->length;
    for (*count = 0; left > 0; ++*count) {
        uint64_t here = split_on_node(&watch->grid->segment, address, left);
        uint64_t whole = PART_PAGES * (uint64_t)MCOMP_PAGE_BYTES - address % MCOMP_PAGE_BYTES;
        here = here < whole ? here : whole;
        if (parts && !init_part(watch, &parts[*count], address, here))
            return false;
        address += here;
        left -= here;
    }
    return true;
}

enum mcomp_status mcomp_watch_open(struct mcomp *grid, uint64_t address, uint64_t length, struct mcomp_watch **out, struct mcomp_error *error)
{
    struct submission range = {.kind = WIRE_OP_WATCH, .address = address, .length = length};
    enum mcomp_status status = plan_check_range(grid, &range, error);
    if (status != MCOMP_OK)
        return status;
    if (length == 0 || length > MCOMP_WATCH_BYTES_MAX)
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "cannot watch %" PRIu64 " bytes: the length must be at least 1 and at most %" PRIu64,
                         length, MCOMP_WATCH_BYTES_MAX);
    struct mcomp_watch *watch = calloc(1, sizeof *watch);
    if (!watch)
        return error_memory(error);
    watch->grid = grid;
    watch->address = address;
    watch->length = length;
    watch->bytes = calloc(1, length);
    (void)make_parts(watch, NULL, &watch->part_count);
    watch->parts = calloc(watch->part_count, sizeof *watch->parts);
    if (!watch->bytes || !watch->parts || !make_parts(watch, watch->parts, &watch->part_count))
        status = error_memory(error);
    else
        status = mcomp_queue_open(grid, &watch->queue, error);
    if (status != MCOMP_OK) {
        mcomp_watch_close(watch);
        return status;
    }
    *out = watch;
    return MCOMP_OK;
}

void region_guard_watch(const struct mcomp_region *region, struct mcomp_watch *watch)
{
    watch->epochs = region->epochs;
}

int mcomp_watch_fd(const struct mcomp_watch *watch)
{
    return mcomp_queue_fd(watch->queue);
}

const uint8_t *mcomp_watch_bytes(const struct mcomp_watch *watch)
{
    return watch->bytes;
}
