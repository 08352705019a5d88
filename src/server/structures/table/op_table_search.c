/* SPDX-License-Identifier: Apache-2.0 */
/** The requests TableSearch and TableScan. */
#include <inttypes.h>
#include <math.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "core/structures/table_block.h"
#include "core/tables/score.h"
#include "server/structures/dict_message.h"
#include "server/structures/structure_clock.h"
#include "server/structures/table/table_walk.h"

#define SEARCH_BLOCKS 4096u  /* For one query. A request then takes some tens of milliseconds. */
#define QUERIES_PER_READ 32u /* Scoring this many costs about as much as reading the rows. */
#define SCAN_BLOCKS_MAX 256u
#define STREAMS 4u /* See interleave(). */
/* Some numbers, such as subnormal ones, cost many times the usual. So a search is also limited by its CPU time. */
#define SEARCH_TARGET_NS (80 * NS_PER_MS)
#define SEARCH_LIMIT_NS (2 * SEARCH_TARGET_NS)
#define CLOCK_INTERVAL_NS (8 * NS_PER_MS) /* Between two readings of the CPU time, which take a system call. */

static enum mcomp_status check_slice(const struct node *node, const Mcomp__V1__TableSlice *slice, struct err *err)
{
    if (!slice || slice->hash_first > slice->hash_last)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the request needs a slice with hash_first <= hash_last");
    return dict_check_part(node, slice->part, err);
}

enum mcomp_status check_table_scan(const struct node *node, const struct wire_request *request, struct err *err)
{
    return check_slice(node, request->full->table_scan->slice, err);
}

enum mcomp_status check_table_search(const struct node *node, const struct wire_request *request, struct err *err)
{
    const Mcomp__V1__TableSearch *search = request->full->table_search;
    if (search->k == 0 || search->k > TABLE_INTEGER_RESULTS_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a search finds 1 to %u rows", TABLE_INTEGER_RESULTS_MAX);
    if (request->full->op_case == MCOMP__V1__REQUEST__OP_TABLE_SEARCH &&
        (search->euclidean || search->exclude.len || search->among.len))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "euclidean, exclude and among need table_search_extended");
    if ((search->cosine && search->euclidean) || (search->exclude.len && search->among.len))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a search has one metric, and only one of exclude and among");
    return check_slice(node, search->slice, err);
}

static bool must_wait(const struct node *node, const Mcomp__V1__TableSlice *slice, struct reply *reply)
{
    const struct structure_ref structure = structure_ref_from_part(node, slice->part);
    return dict_reader_must_wait(node, &structure, reply);
}

/** The ids that were collected from one or more blocks. */
struct id_list {
    uint8_t *start, *end, *limit;
    bool has_overflowed;
};

static void collect_ids(struct table_walk *walk, struct id_list *list)
{
    for (uint32_t i = 0; i < walk->count; i++) {
        struct table_id id;
        if (!table_walk_accepts(walk, i, &id))
            continue;
        list->has_overflowed |= id.bytes >= list->limit - list->end;
        if (!list->has_overflowed)
            list->end = table_put_id(&walk->format, list->end, id);
    }
}

/* ---- TableScan ---- */

struct scan {
    struct id_list ids;
    bool lists_idle_rows;
    uint64_t idle_before_us, skipped;
};

/** Drops the entries of the current block that are not idle, and counts the rows among them. */
static void skip_fresh_rows(struct table_walk *walk, struct scan *scan)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < walk->count; i++) {
        struct table_id id;
        if (table_entry_time(walk->value[i], walk->key_bytes[i]) >= scan->idle_before_us) {
            scan->skipped += table_walk_accepts(walk, i, &id);
            continue;
        }
        walk->value[count] = walk->value[i];
        walk->key_bytes[count++] = walk->key_bytes[i];
    }
    walk->count = count;
}

static void scan_block(struct table_walk *walk)
{
    struct scan *scan = walk->visitor.arg;
    if (scan->lists_idle_rows)
        skip_fresh_rows(walk, scan);
    collect_ids(walk, &scan->ids);
}

/** Limits the scan to the rows that were not changed for `idle_ms`. */
static enum segment_outcome select_idle_rows(const struct table_walk *walk, uint64_t idle_ms, struct scan *scan)
{
    struct structure_time time = {0};
    if (!walk->format.track_idle)
        return table_fail(walk->err, MCOMP_FAILED_PRECONDITION, TABLE_NOT_TRACKING_TEXT);
    enum segment_outcome outcome = structure_clock_read(walk->executor, &walk->part.structure, &time);
    scan->lists_idle_rows = true;
    scan->idle_before_us = table_idle_before(time.now_us, idle_ms);
    return outcome;
}

/** Collects the ids of as many blocks as fit. */
static enum segment_outcome scan_slice(struct table_walk *walk, struct scan *scan, uint64_t *cursor)
{
    struct id_list *list = &scan->ids;
    const struct table_format *format = &walk->format;
    /* Ids take at most this part of a block. */
    uint32_t longest = table_listed_bytes_max(format);
    uint64_t bytes =
        (uint64_t)DICT_BLOCK_BYTES * longest / (longest + table_row_bytes(format) + DICT_ENTRY_HEADER_BYTES);
    uint64_t blocks = (uint64_t)(list->limit - list->start) / (bytes + 1);
    enum segment_outcome outcome;
    blocks = MIN(blocks, SCAN_BLOCKS_MAX);
    do { /* Rows that are added meanwhile may exceed that bound. */
        list->end = list->start;
        list->has_overflowed = false;
        scan->skipped = 0;
        outcome = table_walk_run(walk, (uint32_t)blocks, (struct table_visitor){scan_block, NULL, scan}, cursor);
        blocks = (blocks + 1) / 2;
    } while (outcome == SEGMENT_DONE && list->has_overflowed);
    return outcome;
}

enum execute_result run_table_scan(const struct executor *executor, const struct wire_request *request,
                                   struct reply *reply)
{
    const Mcomp__V1__TableSlice *slice = request->full->table_scan->slice;
    Mcomp__V1__TableScanResult result = MCOMP__V1__TABLE_SCAN_RESULT__INIT;
    struct err err;
    if (must_wait(executor->node, slice, reply))
        return EXECUTED_WAIT;
    struct table_walk *walk = arena_alloc(executor->arena, sizeof *walk);
    struct scan scan = {.ids.start = arena_alloc(executor->arena, DICT_SCAN_REPLY_BYTES)};
    if (!walk || !scan.ids.start)
        return reply_fail_memory(executor->node, request, reply);
    scan.ids.limit = scan.ids.start + DICT_SCAN_REPLY_BYTES;
    enum segment_outcome outcome = table_walk_open(walk, executor, slice, &err);
    if (outcome == SEGMENT_DONE && request->full->table_scan->idle_ms)
        outcome = select_idle_rows(walk, request->full->table_scan->idle_ms, &scan);
    if (outcome == SEGMENT_DONE)
        outcome = scan_slice(walk, &scan, &result.cursor);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    result.ids = (ProtobufCBinaryData){(size_t)(scan.ids.end - scan.ids.start), scan.ids.start};
    result.skipped = scan.skipped;
    return dict_reply_scan(executor->node, request, reply, MCOMP__V1__RESPONSE__RESULT_TABLE_SCAN, &result);
}

/* ---- TableSearch ---- */

struct search {
    struct table_walk walk;
    struct scorer scorer;
    struct table_best best;
    struct table_id *excluded; /* Sorted. */
    size_t excluded_count;
    uint64_t started_cpu_ns, spent_cpu_ns, next_reading_ns;
    uint32_t blocks;                             /* The size of the walk, or after it was abandoned, of the next one. */
    struct id_list ids;                          /* Of the current block, if rows have several segments. */
    const uint8_t *rows[DICT_BLOCK_ENTRIES_MAX]; /* Of the current block, in the order of scoring. */
    uint8_t id_bytes[DICT_BLOCK_BYTES], stored[TABLE_WIDTH_MAX * sizeof(float)];
    float decoded[DICT_BLOCK_BYTES / sizeof(uint16_t)];
};

static void start_clock(struct search *search)
{
    search->started_cpu_ns = clock_ns(CLOCK_THREAD_CPUTIME_ID);
    search->spent_cpu_ns = 0;
    search->next_reading_ns = clock_mono_ns() + CLOCK_INTERVAL_NS;
}

/** Updates search->spent_cpu_ns, and returns true, if that is due. */
static bool read_clock(struct search *search)
{
    uint64_t now_ns = clock_mono_ns();
    if (now_ns < search->next_reading_ns)
        return false;
    search->next_reading_ns = now_ns + CLOCK_INTERVAL_NS;
    search->spent_cpu_ns = clock_ns(CLOCK_THREAD_CPUTIME_ID) - search->started_cpu_ns;
    return true;
}

/** Abandons the walk if it would exceed the time limit at its present pace, and chooses a smaller size. A walk cannot
 *  simply stop early: it visits the blocks in the order of their addresses, but the cursor counts slots. */
static enum segment_outcome check_pace(struct table_walk *walk)
{
    struct search *search = walk->visitor.arg;
    if (search->blocks == 1 || walk->visited_runs >= walk->listed_runs || !read_clock(search) ||
        search->spent_cpu_ns < CLOCK_INTERVAL_NS ||
        search->spent_cpu_ns * walk->listed_runs <= SEARCH_LIMIT_NS * walk->visited_runs)
        return SEGMENT_DONE;
    uint64_t affordable = walk->visited_runs * SEARCH_TARGET_NS / search->spent_cpu_ns;
    search->blocks = (uint32_t)MAX(MIN(affordable, MIN(search->blocks, walk->part.dict.used) / 2), 1u);
    walk->is_abandoned = true;
    return SEGMENT_DONE;
}

static int compare_ids(const void *a, const void *b)
{
    const struct table_id *left = a, *right = b;
    return left->bytes != right->bytes ? (int)left->bytes - (int)right->bytes
                                       : memcmp(left->data, right->data, left->bytes);
}

static bool is_excluded(const struct search *search, struct table_id id)
{
    return search->excluded && bsearch(&id, search->excluded, search->excluded_count, sizeof id, compare_ids);
}

/** Offers a row to each query. `index` is its position among the `rows` of the last scorer_run(). */
static void add_matches(struct search *search, const uint8_t *const *rows, uint32_t index, struct table_id id)
{
    const float *scores = search->scorer.scores + index * search->scorer.stride;
    for (uint32_t query = 0; query < search->best.queries; query++) {
        if (scores[query] < search->best.floor[query])
            continue;
        float score = isnan(scores[query]) ? scorer_compute_slowly(&search->scorer, rows[index], query) : scores[query];
        table_best_add(&search->best, query, score, id);
    }
}

/** Drops the entries outside the slice. That costs a hash for each, but spares their scores. */
static void filter_entries(struct table_walk *walk)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < walk->count; i++) {
        struct table_id id;
        if (table_walk_accepts(walk, i, &id)) {
            walk->value[count] = walk->value[i];
            walk->key_bytes[count++] = walk->key_bytes[i];
        }
    }
    walk->count = count;
}

/** Returns which of a block's `count` entries is scored at this position. The order reads four quarters of the block
 *  side by side, because the CPU's prefetchers can fetch several streams twice as fast as one. */
static uint32_t interleave(uint32_t position, uint32_t count)
{
    return position < count / STREAMS * STREAMS ? position % STREAMS * (count / STREAMS) + position / STREAMS
                                                : position;
}

/** Scores the rows of one segment in place. Only those that score well are checked for being in the slice. */
static void search_block(struct table_walk *walk)
{
    struct search *search = walk->visitor.arg;
    const struct table_format *format = &walk->format;
    bool is_in_place = format->weight_type == TABLE_FLOAT32;
    uint32_t most = sizeof search->decoded / sizeof(float) / format->width;
    most = MIN(most, SCORER_ROWS);
    if (walk->is_partial)
        filter_entries(walk);
    const uint32_t total = walk->count;
    for (uint32_t i = 0; i < total; i++)
        search->rows[i] = walk->value[interleave(i, total)];
    for (uint32_t first = 0, count; first < total; first += count) {
        const uint8_t **rows = search->rows + first;
        count = MIN(total - first, most);
        for (uint32_t i = 0; !is_in_place && i < count; i++) {
            table_decode(format->weight_type, rows[i], format->width, search->decoded + i * format->width);
            rows[i] = (const uint8_t *)(search->decoded + i * format->width);
        }
        uint64_t hits = scorer_run(&search->scorer, rows, count, is_in_place ? total - first : 0, &search->best);
        for (; hits; hits &= hits - 1) {
            uint32_t index = (uint32_t)__builtin_ctzll(hits);
            struct table_id id;
            if (table_walk_accepts(walk, interleave(first + index, total), &id) && !is_excluded(search, id))
                add_matches(search, rows, index, id);
        }
    }
}

/** Reads and scores one row, if it is stored. No block may be locked. */
static enum segment_outcome search_row(struct search *search, struct table_part *part, struct table_id id)
{
    const struct table_walk *walk = &search->walk;
    const struct table_format *format = &walk->format;
    const uint8_t *row = (const uint8_t *)search->decoded;
    bool found;
    enum segment_outcome outcome = table_read_row(
        walk->executor, part, format, id, format->width * table_float_bytes(format), search->stored, &found, walk->err);
    if (outcome != SEGMENT_DONE || !found)
        return outcome;
    table_decode(format->weight_type, search->stored, format->width, search->decoded);
    if (scorer_run(&search->scorer, &row, 1, 0, &search->best))
        add_matches(search, &row, 0, id);
    return SEGMENT_DONE;
}

static void list_wide_rows(struct table_walk *walk)
{
    struct search *search = walk->visitor.arg;
    search->ids =
        (struct id_list){search->id_bytes, search->id_bytes, search->id_bytes + sizeof search->id_bytes, false};
    collect_ids(walk, &search->ids);
}

/** Scores the rows that list_wide_rows() has found. Their segments are in other blocks. */
static enum segment_outcome search_wide_rows(struct table_walk *walk)
{
    struct search *search = walk->visitor.arg;
    struct table_part part = walk->part; /* The walk must notice a new layout itself. */
    enum segment_outcome outcome = SEGMENT_DONE;
    for (const uint8_t *at = search->ids.start; at < search->ids.end && outcome == SEGMENT_DONE;) {
        const struct table_id id = table_next_id(&walk->format, &at);
        if (!is_excluded(search, id))
            outcome = search_row(search, &part, id);
    }
    return outcome == SEGMENT_DONE ? check_pace(walk) : outcome;
}

/** Searches as much of the slice as time allows, and sets *cursor for the rest. */
static enum segment_outcome search_slice(struct search *search, uint64_t *cursor)
{
    struct table_walk *walk = &search->walk;
    const struct table_visitor visitor = walk->part.dict.segments > 1
                                             ? (struct table_visitor){list_wide_rows, search_wide_rows, search}
                                             : (struct table_visitor){search_block, check_pace, search};
    search->blocks = SEARCH_BLOCKS / (1 + search->best.queries / QUERIES_PER_READ);
    for (;; table_best_clear(&search->best)) {
        start_clock(search);
        enum segment_outcome outcome = table_walk_run(walk, search->blocks, visitor, cursor);
        if (outcome != SEGMENT_DONE || !walk->is_abandoned)
            return outcome;
    }
}

/** Searches the rows of a valid list of ids. If time runs out, sets *done to the number of ids that it has searched. */
static enum segment_outcome search_listed_rows(struct search *search, ProtobufCBinaryData list, uint64_t *done)
{
    const uint8_t *at = list.data, *end = list.data + list.len;
    enum segment_outcome outcome = SEGMENT_DONE;
    uint64_t count = 0;
    start_clock(search);
    for (; at < end && outcome == SEGMENT_DONE && search->spent_cpu_ns < SEARCH_TARGET_NS; count++) {
        outcome = search_row(search, &search->walk.part, table_next_id(&search->walk.format, &at));
        (void)read_clock(search);
    }
    *done = at < end ? count : 0;
    return outcome;
}

/** Validates the list in `exclude` or `among`, and sets search->excluded. */
static enum segment_outcome parse_filter(struct search *search, const Mcomp__V1__TableSearch *message)
{
    const struct table_walk *walk = &search->walk;
    const ProtobufCBinaryData list = message->among.len ? message->among : message->exclude;
    size_t count;
    if (table_count_ids(&walk->format, list.data, list.len, &count, walk->err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    if (count > TABLE_FILTER_IDS_MAX)
        return table_fail(walk->err, MCOMP_INVALID_ARGUMENT, "a request lists up to %u ids", TABLE_FILTER_IDS_MAX);
    if (message->exclude.len == 0)
        return SEGMENT_DONE;
    if (!(search->excluded = calloc(count, sizeof *search->excluded)))
        return table_fail(walk->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    for (const uint8_t *at = list.data; search->excluded_count < count;)
        search->excluded[search->excluded_count++] = table_next_id(&walk->format, &at);
    /* A hash set would be faster, but a client could choose ids that collide. */
    qsort(search->excluded, count, sizeof *search->excluded, compare_ids);
    return SEGMENT_DONE;
}

/** Checks the request against the table's format, and prepares the search. */
static enum segment_outcome prepare_search(struct search *search, const Mcomp__V1__TableSearch *message)
{
    struct table_walk *walk = &search->walk;
    const struct table_format *format = &walk->format;
    const table_float *queries = (const table_float *)message->queries.data;
    size_t query_bytes = format->width * sizeof(float), count = message->queries.len / query_bytes;
    if (message->queries.len % query_bytes || count == 0 || count > TABLE_QUERIES_MAX ||
        count * message->k > table_results_max(format) || !table_is_finite(queries, count * format->width))
        return table_fail(walk->err, MCOMP_INVALID_ARGUMENT,
                          "a search has 1 to %u queries of %" PRIu32 " finite floats, and up to %" PRIu32 " results",
                          TABLE_QUERIES_MAX, format->width, table_results_max(format));
    enum table_metric metric = message->euclidean ? TABLE_EUCLIDEAN : message->cosine ? TABLE_COSINE : TABLE_DOT;
    if (!scorer_init(&search->scorer, format->width, queries, (uint32_t)count, metric) ||
        !table_best_init(&search->best, format, (uint32_t)count, message->k))
        return table_fail(walk->err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    return parse_filter(search, message);
}

/** Fills in the ids and scores, in memory of the arena. */
static enum segment_outcome list_matches(struct search *search, Mcomp__V1__TableSearchResult *result)
{
    const struct executor *executor = search->walk.executor;
    struct table_best *best = &search->best;
    size_t count = (size_t)best->queries * best->count[0];
    uint8_t *ids = arena_alloc(executor->arena, count * table_listed_bytes_max(&search->walk.format) + 1), *end = ids;
    float *scores = arena_alloc(executor->arena, count * sizeof *scores + 1);
    if (!ids || !scores)
        return table_fail(search->walk.err, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    table_best_sort(best);
    for (size_t i = 0; i < count; i++) {
        const struct table_match *match = &best->match[i / best->count[0] * best->k + i % best->count[0]];
        end = table_put_id(&search->walk.format, end, (struct table_id){match->id, match->id_bytes});
        scores[i] = match->score;
    }
    result->ids = (ProtobufCBinaryData){(size_t)(end - ids), ids};
    result->scores = (ProtobufCBinaryData){count * sizeof *scores, (uint8_t *)scores};
    return result->ids.len + result->scores.len <= executor->node->max_message
               ? SEGMENT_DONE
               : table_fail(search->walk.err, MCOMP_INVALID_ARGUMENT, "the ids exceed max_message: ask for fewer");
}

enum execute_result run_table_search(const struct executor *executor, const struct wire_request *request,
                                     struct reply *reply)
{
    const Mcomp__V1__TableSearch *message = request->full->table_search;
    Mcomp__V1__TableSearchResult result = MCOMP__V1__TABLE_SEARCH_RESULT__INIT;
    struct err err;
    if (must_wait(executor->node, message->slice, reply))
        return EXECUTED_WAIT;
    struct search *search = malloc(sizeof *search);
    if (!search)
        return reply_fail_memory(executor->node, request, reply);
    search->scorer = (struct scorer){0};
    search->best = (struct table_best){0};
    search->excluded = NULL;
    search->excluded_count = 0;
    enum segment_outcome outcome = table_walk_open(&search->walk, executor, message->slice, &err);
    if (outcome == SEGMENT_DONE)
        outcome = prepare_search(search, message);
    if (outcome == SEGMENT_DONE)
        outcome = message->among.len ? search_listed_rows(search, message->among, &result.cursor)
                                     : search_slice(search, &result.cursor);
    if (outcome == SEGMENT_DONE)
        outcome = list_matches(search, &result);
    scorer_free(&search->scorer);
    table_best_free(&search->best);
    free(search->excluded);
    free(search);
    /* Both kinds of search have the same number in the request as in the response. */
    auto kind = (Mcomp__V1__Response__ResultCase)request->full->op_case;
    return outcome == SEGMENT_DONE ? dict_reply_scan(executor->node, request, reply, kind, &result)
                                   : dict_reply_not_executed(executor->node, request, reply, outcome, &err);
}
