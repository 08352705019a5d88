/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/job_queue.h"

#include <stdlib.h>
#include <string.h>

#include "base/le.h"
#include "base/minmax.h"
#include "server/migration/shared.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/structure_clock.h"
#include "server/structures/structure_table.h"
#include "storage/segment/layout.h"
#include "storage/segment/txn/stripe_version.h"

#define DUES_READ_MAX 1024u /* Number of due times read at once. */
#define HEADER_BYTES (JOBS_HEADER_AT + sizeof(struct jobs_header))

uint64_t job_queue_started_us(const struct node *node, const struct structure_time *time)
{
    if (time->is_unused) /* The queue has never had a job. */
        return 0;
    uint64_t first_us = structure_table_first_queue_use(node->structures, time->uptime_us);
    uint64_t serving_us = time->uptime_us > first_us ? time->uptime_us - first_us : 0;
    return time->now_us > serving_us ? time->now_us - serving_us : 0;
}

static enum segment_outcome read_queue_header(const struct executor *executor, const struct structure_ref *structure,
                                              struct jobs_header *header)
{
    return segment_read(executor->node->segment, job_queue_header_offset(structure), sizeof *header, (uint8_t *)header,
                        executor->may_sleep);
}

struct reserve_context {
    const struct structure_ref *structure;
    struct err *err;
    uint64_t number;
};

static enum step_result run_reserve(struct segment_step *step, const uint8_t *bytes)
{
    struct reserve_context *context = step->arg;
    uint64_t last_offset = job_queue_header_offset(context->structure) + offsetof(struct jobs_header, last);
    struct dict dict;
    if (dict_lookup_parse_header(context->structure, bytes + context->structure->offset, &dict, context->err) !=
        MCOMP_OK)
        return STEP_NOTHING;
    if (structure_is_sealed(context->structure, bytes))
        return STEP_SEALED;
    context->number = le64_get(bytes + last_offset) + 1;
    step->store[step->store_count++] = (struct step_store){last_offset, sizeof context->number, &context->number};
    return STEP_DONE;
}

enum segment_outcome job_queue_reserve_number(const struct executor *executor, const struct structure_ref *structure,
                                              uint64_t *number, struct err *err)
{
    struct reserve_context context = {.structure = structure, .err = err};
    struct segment_step step = {.span = {{structure->offset, HEADER_BYTES, true}},
                                .span_count = 1,
                                .store_bytes = sizeof context.number,
                                .run = run_reserve,
                                .arg = &context};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    enum segment_outcome outcome =
        segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
    *number = context.number;
    return outcome;
}

/* ---- shared with the fast path ---- */

/** The index of a queue's block. The write permits of the block's stripe protect it. Only single steps keep it up to
 *  date, so it is discarded after any other write to the stripe, such as a transaction, a compaction or a restore. */
struct job_block_cache {
    uint64_t version;    /* segment_stripe_version() of the block that the index describes. */
    uint64_t started_us; /* As in the steps that have used the index. */
    struct job_index index;
};

struct job_block_cache *job_queue_create_caches(uint64_t bytes)
{
    return calloc(bytes / DICT_BLOCK_BYTES + 1, sizeof(struct job_block_cache));
}

struct job_block_cache *job_queue_load_cache(const struct node *node, const struct structure_ref *structure,
                                             uint32_t block, struct jobs_step_input *view)
{
    uint64_t offset = structure->offset + dict_block_offset(view->dict, block);
    view->index = NULL;
    if (!node->job_caches || offset % DICT_BLOCK_BYTES != 0) /* A damaged header can make a block span two stripes. */
        return NULL;
    struct job_block_cache *cache = &node->job_caches[offset / DICT_BLOCK_BYTES];
    uint64_t version = segment_stripe_version(node->segment, offset);
    if (cache->version != version || cache->started_us != view->started_us)
        job_index_invalidate(&cache->index);
    cache->version = version;
    cache->started_us = view->started_us;
    view->index = &cache->index;
    return cache;
}

void job_queue_update_cache(struct job_block_cache *cache, const struct jobs_change *change)
{
    if (!cache || change->block.store_count == 0)
        return;
    jobs_update_index(&cache->index, change);
    cache->version++;
}

uint32_t job_queue_list_stores(const struct structure_ref *structure, uint32_t block,
                               const struct jobs_step_input *view, const struct jobs_change *change,
                               struct step_store stores[STEP_STORES_MAX])
{
    uint64_t block_offset = structure->offset + dict_block_offset(view->dict, block);
    uint32_t count = 0;
    for (const struct dict_block_write *one = change->block.store;
         one < change->block.store + change->block.store_count; one++)
        stores[count++] = (struct step_store){block_offset + one->at, one->bytes, one->data};
    for (const struct dict_block_write *one = change->details; one < change->details + change->details_count; one++)
        stores[count++] = (struct step_store){block_offset + one->at, one->bytes, one->data};
    if (change->due_us != view->due_us)
        stores[count++] =
            (struct step_store){structure->offset + dict_due_offset(view->dict, block), JOB_DUE_BYTES, &change->due_us};
    if (change->has_head)
        stores[count++] = (struct step_store){job_queue_header_offset(structure), sizeof change->head, &change->head};
    return count;
}
/* A step that stores an error text has one more write to the block than a put, but does not write the queue's
 * header. */
_Static_assert(DICT_STORES_MAX + 2 <= STEP_STORES_MAX, "all stores of a queue fit");

void job_queue_compare_blocks(struct earliest_blocks *found, const uint8_t *words, uint32_t first, uint32_t count)
{
    /* Subtracting 1 makes blocks without a job come last. */
    uint64_t earliest = found->due_us - 1, second = found->others_due_us - 1;
    for (uint32_t i = 0; i < count; i++) {
        uint64_t due = le64_get(words + (size_t)i * JOB_DUE_BYTES) - 1;
        if (__builtin_expect(due >= second, 1))
            continue;
        second = MAX(due, earliest);
        if (due < earliest) {
            earliest = due;
            found->block = first + i;
        }
    }
    found->due_us = earliest + 1;
    found->others_due_us = second + 1;
}

/* ---- one step ---- */

/** State of one step on a queue. */
struct job_context {
    struct dict_lookup lookup;
    struct step_txn *txn;
    struct step *step;
    uint8_t key[JOBS_KEY_BYTES];
    uint64_t number;        /* Number of the job, except for TAKE. */
    uint64_t due_us;        /* TAKE: due time of the chosen block, or 0 if no job is due. */
    uint64_t others_due_us; /* TAKE: earliest due time of the other blocks, or 0 if they have no jobs. */
    uint32_t answer_bytes;  /* Size of the recorded answer. The segment reserves it before a take knows its job. */
    bool needs_tidying;
    struct job_block_cache *cache;
    struct jobs_change change;
};

static bool is_take(const struct job_context *context)
{
    return context->step->job.kind == JOB_TAKE;
}

/** Fills in the view from the locked bytes and returns the block. Returns NULL if the lookup is out of date or an error
 *  was set. */
static const uint8_t *load_view(struct job_context *context, const uint8_t *bytes, struct jobs_step_input *view)
{
    struct dict_lookup *lookup = &context->lookup;
    const uint8_t *region = bytes + lookup->structure->offset;
    if (!is_take(context)) {
        view->block = dict_lookup_locked_block(lookup, bytes);
    } else {
        struct dict dict;
        if (dict_lookup_parse_header(lookup->structure, region, &dict, lookup->err) != MCOMP_OK)
            return NULL;
        lookup->moved = dict.slots != lookup->dict.slots ||
                        le64_get(region + dict_due_offset(&dict, lookup->block)) != context->due_us;
        view->block = lookup->moved ? NULL : region + dict_block_offset(&dict, lookup->block);
    }
    if (!view->block)
        return NULL;
    view->dict = &lookup->dict;
    memcpy(&view->head, region + JOBS_HEADER_AT, sizeof view->head);
    view->due_us = le64_get(region + dict_due_offset(&lookup->dict, lookup->block));
    view->now_us = lookup->now_us;
    view->hash = is_take(context) ? 0 : lookup->hash;
    view->started_us = job_queue_started_us(lookup->executor->node, &context->step->time);
    view->is_full = lookup->is_out_of_space;
    context->cache = job_queue_load_cache(lookup->executor->node, lookup->structure, lookup->block, view);
    /* A concurrent put may have used this job number. */
    lookup->moved =
        context->step->job.kind == JOB_PUT && !context->step->job.number && view->head.last + 1 != context->number;
    return lookup->moved ? NULL : view->block;
}

/** Hands the change to the segment. The step must then return STEP_DONE. */
static void add_stores(const struct job_context *context, const struct jobs_step_input *view, struct segment_step *step)
{
    step->store_count =
        job_queue_list_stores(context->lookup.structure, context->lookup.block, view, &context->change, step->store);
    job_queue_update_cache(context->cache, &context->change);
}

/** Records the long values that the step involves. Returns false if the step cannot proceed yet. */
static bool record_long_values(struct job_context *context)
{
    struct jobs_change *change = &context->change;
    uint8_t key[JOBS_KEY_BYTES];
    jobs_encode_key(is_take(context) ? change->job.number : context->number, key);
    return long_refs_record(&context->step->refs, context->lookup.executor->may_sleep,
                            dict_hash(&context->lookup.dict, key, sizeof key),
                            is_take(context) ? &change->job.value : NULL, &change->released);
}

/** Returns the size of the answer to record for a step that returns so many bytes of a job. */
static uint32_t size_answer(const struct job_context *context, uint32_t value_bytes)
{
    uint32_t bytes = job_take_answer_bytes(value_bytes);
    return is_take(context) && bytes < context->txn->answer_bytes ? bytes : context->txn->answer_bytes;
}
_Static_assert(JOB_TAKE_INLINE_BYTES == LAYOUT_INLINE_BYTES,
               "the answer of a short job needs no space outside its lane");

/** Returns true if the reserved answer has the right size for the job that is being taken. Otherwise requests another
 *  attempt with that size. */
static bool has_reserved_answer(struct job_context *context)
{
    uint32_t bytes = size_answer(context, context->change.job.value.bytes);
    context->lookup.moved = bytes != context->answer_bytes;
    context->answer_bytes = bytes;
    return !context->lookup.moved;
}

static enum step_result run_step(struct segment_step *step, const uint8_t *bytes)
{
    struct job_context *context = step->arg;
    struct jobs_step_input view;
    const uint8_t *block = load_view(context, bytes, &view);
    if (!block)
        return STEP_NOTHING;
    if (structure_is_sealed(context->lookup.structure, bytes))
        return STEP_SEALED;
    enum dict_status status = jobs_eval_step(&view, &context->step->job, &context->change);
    context->needs_tidying = status == DICT_STALE_DUE_TIME;
    context->lookup.is_full = status == DICT_NO_SPACE;
    if (status == DICT_DAMAGED)
        dict_lookup_set_damaged(context->lookup.executor, (uint64_t)(block - bytes), context->lookup.err);
    if (status == DICT_REFUSED || (context->lookup.is_full && context->lookup.is_out_of_space)) {
        step->refusal = status == DICT_REFUSED ? context->change.block.refusal : DICT_FULL;
        return STEP_REFUSED;
    }
    if (status != DICT_DONE || (__builtin_expect(context->lookup.dict.has_pieces, 0) && !record_long_values(context)))
        return STEP_NOTHING;
    if (is_take(context) && !has_reserved_answer(context))
        return STEP_NOTHING;
    add_stores(context, &view, step);
    context->step->encode(context->step, NULL, &context->change.job);
    return STEP_DONE;
}

static enum step_result run_tidy(struct segment_step *step, const uint8_t *bytes)
{
    struct job_context *context = step->arg;
    struct jobs_step_input view;
    const uint8_t *block = load_view(context, bytes, &view);
    if (!block)
        return STEP_NOTHING;
    if (structure_is_sealed(context->lookup.structure, bytes))
        return STEP_SEALED;
    if (jobs_correct_due_time(&view, &context->change) != DICT_DONE) {
        dict_lookup_set_damaged(context->lookup.executor, (uint64_t)(block - bytes), context->lookup.err);
        return STEP_NOTHING;
    }
    add_stores(context, &view, step);
    return STEP_DONE;
}

static enum step_result run_without_job(struct segment_step *step, const uint8_t *bytes)
{
    (void)bytes;
    step->refusal = DICT_NO_JOB;
    return STEP_REFUSED;
}

static struct segment_step build_segment_step(struct job_context *context)
{
    const struct dict_lookup *lookup = &context->lookup;
    uint64_t offset = lookup->structure->offset;
    struct segment_step step = {.span = {{offset, HEADER_BYTES, true}},
                                .span_count = 1,
                                .store_bytes = lookup->entry_bytes + JOB_STORED_OVERHEAD_BYTES,
                                .arg = context};
    if (is_take(context) && context->due_us == 0) {
        step.run = run_without_job;
        return step;
    }
    step.run = run_step;
    step.span[step.span_count++] =
        (struct step_span){offset + dict_due_offset(&lookup->dict, lookup->block), JOB_DUE_BYTES, true};
    if (is_take(context))
        step.span[step.span_count++] =
            (struct step_span){offset + dict_block_offset(&lookup->dict, lookup->block), DICT_BLOCK_BYTES, true};
    else
        step.span_count += dict_lookup_spans(lookup, step.span + step.span_count, true);
    return step;
}

/* ---- finding the block ---- */

/** Finds the block with the earliest due time. */
static enum segment_outcome find_earliest(struct job_context *context)
{
    struct dict_lookup *lookup = &context->lookup;
    const struct executor *executor = lookup->executor;
    uint8_t words[DUES_READ_MAX * JOB_DUE_BYTES];
    struct job_wakeup *wakeup = &context->txn->wakeup;
    struct structure_time *time = &context->step->time;
    if (migration_excludes_reader(executor->node->migration, lookup->structure->offset))
        return SEGMENT_MIGRATING;
    wakeup->page_writes = segment_page_writes(executor->node->segment, job_queue_header_offset(lookup->structure));
    enum segment_outcome outcome = dictionary_read_header(executor, lookup->structure, &lookup->dict, lookup->err);
    struct earliest_blocks found = {0};
    for (uint32_t first = 0, count; outcome == SEGMENT_DONE && first < lookup->dict.used; first += count) {
        count = MIN(lookup->dict.used - first, DUES_READ_MAX);
        outcome =
            segment_read(executor->node->segment, lookup->structure->offset + dict_due_offset(&lookup->dict, first),
                         count * JOB_DUE_BYTES, words, executor->may_sleep);
        if (outcome == SEGMENT_DONE)
            job_queue_compare_blocks(&found, words, first, count);
    }
    /* Read the clock last, or a job that was put meanwhile would not seem due, and the take would wait needlessly. */
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read(executor, lookup->structure, time);
    lookup->block = found.block;
    context->due_us = found.due_us;
    context->others_due_us = found.others_due_us;
    wakeup->due_us = context->due_us;
    if (context->due_us > time->now_us)
        context->due_us = 0; /* No job is due yet. */
    /* A take that finds no due job does not change the queue. */
    if (outcome == SEGMENT_DONE && context->due_us != 0 && time->is_stale)
        outcome = structure_clock_save(executor, lookup->structure, time, lookup->err);
    /* The step must use the same time, or the retries might never end. */
    lookup->now_us = wakeup->now_us = time->now_us;
    return outcome;
}

static enum segment_outcome find_block(void *arg)
{
    struct job_context *context = arg;
    const struct job_step *step = &context->step->job;
    struct jobs_header header;
    if (step->kind == JOB_TAKE)
        return find_earliest(context);
    enum segment_outcome outcome = structure_clock_read_for_change(context->lookup.executor, context->lookup.structure,
                                                                   true, &context->step->time, context->lookup.err);
    if (outcome != SEGMENT_DONE)
        return outcome;
    context->lookup.now_us = context->step->time.now_us;
    context->number = step->number;
    if (step->kind == JOB_PUT && !step->number) {
        outcome = read_queue_header(context->lookup.executor, context->lookup.structure, &header);
        if (outcome != SEGMENT_DONE)
            return outcome;
        context->number = header.last + 1;
    }
    jobs_encode_key(context->number, context->key);
    return dict_lookup_find(&context->lookup);
}

/* ---- waiting without taking ---- */

/** Replaces a block's stored due time, which may be too early, with the exact one, and adds to *ready_jobs. `copy` is
 * scratch space. */
static enum segment_outcome read_exact_due_time(const struct executor *executor, const struct structure_ref *structure,
                                                const struct dict *dict, uint32_t block,
                                                const struct structure_time *time, uint8_t copy[DICT_BLOCK_BYTES],
                                                uint64_t *due_us, uint32_t *ready_jobs, struct err *err)
{
    uint64_t offset = structure->offset + dict_block_offset(dict, block);
    enum segment_outcome outcome =
        segment_read(executor->node->segment, offset, DICT_BLOCK_BYTES, copy, executor->may_sleep);
    if (outcome != SEGMENT_DONE ||
        jobs_earliest_due_time(dict, copy, time->now_us, job_queue_started_us(executor->node, time), due_us,
                               ready_jobs))
        return outcome;
    dict_lookup_set_damaged(executor, offset, err);
    return SEGMENT_UNDONE;
}

enum segment_outcome job_queue_peek(const struct executor *executor, const struct structure_ref *structure,
                                    struct job_wakeup *wakeup, struct err *err)
{
    uint8_t words[DUES_READ_MAX * JOB_DUE_BYTES], copy[DICT_BLOCK_BYTES];
    struct structure_time time = {0};
    struct dict dict = {0};
    uint32_t blocks_read = 0;
    *wakeup = (struct job_wakeup){.page_writes =
                                      segment_page_writes(executor->node->segment, job_queue_header_offset(structure))};
    enum segment_outcome outcome = dictionary_read_header(executor, structure, &dict, err);
    if (outcome == SEGMENT_DONE)
        outcome = structure_clock_read(executor, structure, &time);
    wakeup->now_us = time.now_us;
    for (uint32_t block = 0; outcome == SEGMENT_DONE && block < dict.used && wakeup->ready_jobs < 2; block++) {
        uint32_t count = MIN(dict.used - block, DUES_READ_MAX);
        if (block % DUES_READ_MAX == 0)
            outcome = segment_read(executor->node->segment, structure->offset + dict_due_offset(&dict, block),
                                   count * JOB_DUE_BYTES, words, executor->may_sleep);
        uint64_t due_us = outcome == SEGMENT_DONE ? le64_get(words + block % DUES_READ_MAX * JOB_DUE_BYTES) : 0;
        if (due_us != 0 && due_us <= time.now_us && ++blocks_read > STEP_INLINE_ATTEMPTS && !executor->may_sleep)
            return SEGMENT_BUSY;
        if (due_us != 0 && due_us <= time.now_us)
            outcome =
                read_exact_due_time(executor, structure, &dict, block, &time, copy, &due_us, &wakeup->ready_jobs, err);
        if (due_us != 0 && (wakeup->due_us == 0 || due_us < wakeup->due_us))
            wakeup->due_us = due_us;
    }
    return outcome;
}

/* ---- transactions ---- */

/** Runs jobs_correct_due_time() on the block, in a separate transaction that no session records. */
static enum segment_outcome tidy_block(struct job_context *context)
{
    const struct executor *executor = context->lookup.executor;
    struct segment_step step = build_segment_step(context);
    struct segment_items items = {.step = &step};
    struct lane_view view;
    step.run = run_tidy;
    enum segment_outcome outcome =
        segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
    return outcome == SEGMENT_UNDONE && context->lookup.err->code == MCOMP_OK ? SEGMENT_DONE : outcome;
}

static enum segment_outcome attempt_step(void *arg, enum step_retry *retry)
{
    struct job_context *context = arg;
    struct step_txn *txn = context->txn;
    struct segment_step step = build_segment_step(context);
    bool has_no_job = step.run == run_without_job;
    step.answer_bytes = context->answer_bytes;
    struct segment_items items = {.step = &step, .answer = txn->answer, .waits = txn->may_wait && has_no_job};
    context->lookup.moved = context->lookup.is_full = context->needs_tidying = false;
    enum segment_outcome outcome = step_txn_submit(context->lookup.executor, txn, &items);
    if (outcome == SEGMENT_DONE && is_take(context) && !has_no_job && txn->result.fresh) {
        uint64_t next_us = context->change.due_us, others_us = context->others_due_us;
        txn->wakeup.due_us = next_us == 0 || (others_us != 0 && others_us < next_us) ? others_us : next_us;
    }
    txn->must_wait = outcome == SEGMENT_UNDONE && has_no_job;
    *retry = context->lookup.moved                               ? STEP_RETRY_LOOKUP
             : context->lookup.is_full || context->needs_tidying ? STEP_RETRY_CLEANUP
                                                                 : STEP_RETRY_NO;
    return outcome;
}

static enum segment_outcome clean_up_block(void *arg)
{
    struct job_context *context = arg;
    return context->needs_tidying ? tidy_block(context) : dict_lookup_free_space(&context->lookup);
}

enum segment_outcome job_queue_execute(const struct executor *executor, struct step_txn *txn, struct err *err)
{
    struct job_context context;
    context.txn = txn;
    context.step = txn->steps;
    context.step->answer = txn->answer;
    context.step->time = (struct structure_time){0};
    dict_lookup_init(&context.lookup, executor, context.step, err);
    context.lookup.key = context.key;
    context.lookup.key_bytes = sizeof context.key;
    context.answer_bytes = size_answer(&context, 0);
    txn->must_wait = false;
    return step_retry_loop(executor, (struct step_callbacks){find_block, attempt_step, clean_up_block}, &context);
}
