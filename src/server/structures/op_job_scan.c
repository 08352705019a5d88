/* SPDX-License-Identifier: Apache-2.0 */
/** The request JobScan. Jobs are listed in the order of their hashes, so a cursor stays valid while jobs come and go,
 *  and while the queue grows. */
#include <stdlib.h>
#include <string.h>

#include "server/structures/dict_message.h"
#include "server/structures/job_lookup.h"
#include "server/structures/long_value/long_value.h"
#include "server/structures/structure_clock.h"

#define REPLY_BYTES (48u << 10) /* A scan stops once its reply has this size, */
#define READ_BYTES (32u << 20)  /* or once it has read this many bytes of blocks, */
#define SCAN_RUNS 4096u         /* or this many runs of slots. */
#define JOB_MESSAGE_BYTES 32u   /* Estimate for a job's numbers in the reply. */

/* A cursor is that of a DictScan, unless a page ends between two jobs with the same position. It then has this bit,
 * which no slot number has, and instead of the slot it has the next job's tie-breaker. */
#define CURSOR_IS_TIE UINT32_C(0x80000000)

/** A job's place in the order of a scan. */
struct scan_order {
    uint64_t position; /* From dict_scan_position(). */
    uint32_t tie;      /* More bits of the hash. */
};

struct listed_job {
    struct scan_order order;
    struct job job;
};

struct job_scan {
    const struct executor *executor;
    struct structure_ref structure;
    const Mcomp__V1__JobScan *request;
    struct err *err;
    struct structure_time time;
    uint64_t started_us;
    struct dictionary_run run;
    struct listed_job *listed; /* The selected jobs of the current run. */
    uint32_t count;
    bool is_damaged;
    struct scan_order from; /* Jobs before this were listed earlier. */
    struct dict_list list;
    uint64_t reply_bytes;
    bool is_full; /* The reply takes no more jobs. */
};

enum mcomp_status check_job_scan(const struct node *node, const struct wire_request *request, struct err *err)
{
    return dict_check_part(node, request->full->job_scan->part, err);
}

static enum segment_outcome fail(const struct job_scan *scan, enum mcomp_status code, const char *text)
{
    (void)err_set(scan->err, code, "%s", text);
    return SEGMENT_UNDONE;
}

/* ---- order ---- */

static int compare_order(struct scan_order a, struct scan_order b)
{
    return a.position != b.position ? (a.position < b.position ? -1 : 1) : (a.tie < b.tie ? -1 : a.tie > b.tie);
}

static int compare_jobs(const void *a, const void *b)
{
    return compare_order(((const struct listed_job *)a)->order, ((const struct listed_job *)b)->order);
}

static struct scan_order parse_cursor(const struct dict *dict, uint64_t cursor)
{
    if (cursor & CURSOR_IS_TIE)
        return (struct scan_order){dict_scan_position(dict, cursor), (uint32_t)cursor & ~CURSOR_IS_TIE};
    return (struct scan_order){dict_swap_cursor(cursor), 0};
}

static uint64_t encode_cursor(struct scan_order order)
{
    return order.tie ? order.position << 32 | CURSOR_IS_TIE | order.tie : dict_swap_cursor(order.position);
}

/* ---- one run of slots ---- */

static void select_job(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    struct job_scan *scan = arg;
    const struct dict *dict = &scan->run.dict;
    struct listed_job one = {.order = {dict_scan_position(dict, hash), (uint32_t)hash & ~CURSOR_IS_TIE}};
    if (dict_slot(dict, hash) >= scan->run.until || compare_order(one.order, scan->from) < 0)
        return;
    if (!jobs_parse_entry(entry, &one.job) || scan->count == DICT_BLOCK_ENTRIES_MAX) {
        scan->is_damaged = true;
        return;
    }
    jobs_update_phase(&one.job, dict, scan->time.now_us, scan->started_us);
    if (!scan->request->only_failed || one.job.phase == JOB_FAILED)
        scan->listed[scan->count++] = one;
}

/** Makes *text point to a copy in the request's arena, which outlives the block's. Returns false if memory runs out. */
static bool keep_text(const struct job_scan *scan, const uint8_t **text, uint32_t bytes)
{
    if (bytes == 0)
        return true;
    uint8_t *copy = arena_alloc(scan->executor->arena, bytes);
    *text = copy ? memcpy(copy, *text, bytes) : NULL;
    return copy;
}

static enum segment_outcome add_job(struct job_scan *scan, struct job *job)
{
    struct arena *arena = scan->executor->arena;
    struct job_details details;
    bool is_long = dict_value_is_long(&job->value);
    if (!jobs_get_details(&scan->run.dict, scan->run.block, job, &details))
        return fail(scan, MCOMP_DATA_LOSS, "a job is damaged: a program wrote over it");
    enum segment_outcome outcome =
        is_long ? job_lookup_long_value(scan->executor, &scan->structure, &scan->run.dict, job, scan->err)
                : SEGMENT_DONE;
    if (outcome != SEGMENT_DONE || job->number == 0)
        return outcome;
    struct job_message *message = arena_alloc(arena, sizeof *message);
    if (!message || !keep_text(scan, &details.key, details.key_bytes) ||
        !keep_text(scan, &details.error, details.error_bytes) ||
        (!is_long && !keep_text(scan, &job->value.data, job->value.bytes)) ||
        !dict_list_add(arena, &scan->list, &message->job))
        return fail(scan, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
    job_message_init(message, job, scan->time.now_us);
    job_message_add_details(message, job, &details, scan->time.wall_offset_us);
    scan->reply_bytes += JOB_MESSAGE_BYTES + job->value.bytes + message->job.key.len + message->job.error.len;
    return SEGMENT_DONE;
}

static bool reply_takes(const struct job_scan *scan, const struct job *job)
{
    uint64_t value_bytes = dict_value_is_long(&job->value) ? long_value_ref(&job->value).bytes : job->value.bytes;
    if (scan->list.count == 0)
        return true;
    return scan->list.count != scan->request->limit && scan->reply_bytes < REPLY_BYTES &&
           scan->reply_bytes + value_bytes <= long_value_max_bytes(scan->executor->node);
}

/** Adds the jobs of scan->run to the reply, as far as they fit, and advances scan->from. */
static enum segment_outcome list_run(struct job_scan *scan)
{
    scan->count = 0;
    if (scan->run.block &&
        (dict_for_each(&scan->run.dict, scan->run.block, 0, select_job, scan) != DICT_DONE || scan->is_damaged))
        return fail(scan, MCOMP_DATA_LOSS, "a job is damaged: a program wrote over it");
    qsort(scan->listed, scan->count, sizeof *scan->listed, compare_jobs);
    for (uint32_t i = 0; i < scan->count; i++) {
        struct listed_job *one = &scan->listed[i];
        if (!reply_takes(scan, &one->job)) {
            scan->from = (struct scan_order){
                one->order.position, i > 0 && one[-1].order.position == one->order.position ? one->order.tie : 0};
            scan->is_full = true;
            return SEGMENT_DONE;
        }
        enum segment_outcome outcome = add_job(scan, &one->job);
        if (outcome != SEGMENT_DONE)
            return outcome;
    }
    scan->from = (struct scan_order){dict_position_of_slot(&scan->run.dict, scan->run.until), 0};
    return SEGMENT_DONE;
}

/* ---- the request ---- */

static bool is_at_end(const struct job_scan *scan)
{
    return dict_slot_of_position(&scan->run.dict, scan->from.position) >= scan->run.dict.slots;
}

static enum segment_outcome begin_scan(struct job_scan *scan)
{
    const struct executor *executor = scan->executor;
    enum segment_outcome outcome = dictionary_read_header(executor, &scan->structure, &scan->run.dict, scan->err);
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read(executor, &scan->structure, &scan->time);
    if (outcome != SEGMENT_DONE)
        return outcome;
    scan->started_us = job_queue_started_us(executor->node, &scan->time);
    scan->from = parse_cursor(&scan->run.dict, scan->request->from);
    if (is_at_end(scan))
        return fail(scan, MCOMP_INVALID_ARGUMENT, "from is neither 0 nor the `next` of an earlier result");
    scan->listed = arena_alloc(executor->arena, DICT_BLOCK_ENTRIES_MAX * sizeof *scan->listed);
    return scan->listed ? SEGMENT_DONE : fail(scan, MCOMP_RESOURCE_EXHAUSTED, REPLY_NO_MEMORY_TEXT);
}

static enum segment_outcome list_jobs(struct job_scan *scan)
{
    struct arena blocks; /* Holds one block at a time, because a scan for failed jobs reads hundreds. */
    struct executor reader = *scan->executor;
    enum segment_outcome outcome = SEGMENT_DONE;
    uint64_t read_bytes = 0;
    arena_init(&blocks);
    reader.arena = &blocks;
    for (uint32_t runs = 0;
         outcome == SEGMENT_DONE && !scan->is_full && !is_at_end(scan) && runs < SCAN_RUNS && read_bytes < READ_BYTES;
         runs++) {
        arena_reset(&blocks);
        scan->run.slot = (uint32_t)dict_slot_of_position(&scan->run.dict, scan->from.position);
        outcome = dictionary_read_run(&reader, &scan->structure, &scan->run, scan->err);
        if (outcome != SEGMENT_DONE)
            break;
        read_bytes += scan->run.block ? scan->run.block_bytes : 0;
        outcome = list_run(scan);
    }
    arena_close(&blocks);
    return outcome;
}

enum execute_result run_job_scan(const struct executor *executor, const struct wire_request *request,
                                 struct reply *reply)
{
    struct err err;
    struct job_scan scan = {.executor = executor,
                            .structure = structure_ref_from_part(executor->node, request->full->job_scan->part),
                            .request = request->full->job_scan,
                            .err = &err};
    scan.structure.kind = DICTIONARY_QUEUE;
    if (dict_reader_must_wait(executor->node, &scan.structure, reply))
        return EXECUTED_WAIT;
    enum segment_outcome outcome = begin_scan(&scan);
    if (outcome == SEGMENT_DONE)
        outcome = list_jobs(&scan);
    if (outcome != SEGMENT_DONE)
        return dict_reply_not_executed(executor->node, request, reply, outcome, &err);
    Mcomp__V1__JobScanResult result = MCOMP__V1__JOB_SCAN_RESULT__INIT;
    result.n_jobs = scan.list.count;
    result.jobs = (Mcomp__V1__Job **)scan.list.message;
    result.next = is_at_end(&scan) ? 0 : encode_cursor(scan.from);
    return dict_reply_scan(executor->node, request, reply, MCOMP__V1__RESPONSE__RESULT_JOB_SCAN, &result);
}
