/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/dict_clear.h"

#include "server/migration/shared.h"
#include "server/structures/dict_lookup.h"
#include "server/structures/job_queue.h"
#include "server/structures/long_value/long_value.h"
#include "storage/segment/layout.h"

/* ---- dictionaries ---- */

struct clear_context {
    const struct executor *executor;
    struct step *step;
    struct err *err;
    uint8_t header[DICT_HEADER_BYTES];
    bool is_locked; /* Out: a prepared transaction has locked `line`. */
    uint64_t line;
};

/** Finds a line in the part's blocks that a prepared transaction has locked. The blocks are searched only if the node
 *  has such a transaction. */
static bool find_lock(const struct segment *segment, const struct structure_ref *structure, const struct dict *dict,
                      uint64_t *line)
{
    uint32_t session = 0, lane = 0;
    return segment_next_prepared(segment, &session, &lane) &&
           segment_find_lock(segment, structure->offset + dict->first, (uint64_t)dict->used * DICT_BLOCK_BYTES, true,
                             line);
}

/* A prepared transaction has evaluated its steps on the present entries, so it must be decided first. None can be
 * prepared during the search for locks, because that needs the header's stripe, which this step holds. */
static enum step_result run_clear(struct segment_step *step, const uint8_t *bytes)
{
    struct clear_context *context = step->arg;
    const struct structure_ref *structure = &context->step->structure;
    struct dict dict;
    memcpy(context->header, bytes + structure->offset, sizeof context->header);
    if (dict_lookup_parse_header(structure, context->header, &dict, context->err) != MCOMP_OK)
        return STEP_NOTHING;
    if (structure_is_sealed(structure, bytes))
        return STEP_SEALED;
    if (dict.generation == DICT_GENERATION_MAX) {
        (void)err_set(context->err, MCOMP_OUT_OF_RANGE,
                      "the dictionary was cleared %u times, which is the maximum: drop it instead",
                      DICT_GENERATION_MAX);
        return STEP_NOTHING;
    }
    context->is_locked = find_lock(context->executor->node->segment, structure, &dict, &context->line);
    if (context->is_locked)
        return STEP_NOTHING;
    dict_next_generation(context->header);
    step->store[step->store_count++] = (struct step_store){structure->offset, DICT_RANGE_FIELDS_BYTES, context->header};
    context->step->encode(context->step, &(struct dict_step_result){0}, NULL);
    return STEP_DONE;
}

enum segment_outcome dict_clear_execute(const struct executor *executor, struct step_txn *txn, struct err *err)
{
    struct clear_context context = {.executor = executor, .step = txn->steps, .err = err};
    struct segment_step step = {.span = {{context.step->structure.offset, DICT_HEADER_BYTES, true}},
                                .span_count = 1,
                                .answer_bytes = txn->answer_bytes,
                                .store_bytes = DICT_RANGE_FIELDS_BYTES,
                                .run = run_clear,
                                .arg = &context};
    struct segment_items items = {.step = &step, .answer = txn->answer};
    if (!executor->may_sleep) /* The search for locks may take time in proportion to the part's size. */
        return SEGMENT_BUSY;
    context.step->answer = txn->answer;
    err->code = MCOMP_OK;
    for (;;) {
        context.is_locked = false;
        enum segment_outcome outcome = step_txn_submit(executor, txn, &items);
        if (!context.is_locked)
            return outcome;
        /* The segment then reports the conflict, and the request waits. */
        step.span[1] = (struct step_span){context.line << LAYOUT_LINE_SHIFT, 1, true};
        step.span_count = 2;
    }
}

/* ---- job queues ---- */

#define QUEUE_WORK_MAX 2000u /* A step visits no further block after this many jobs, pieces and runs of slots. */

struct queue_clear {
    const struct executor *executor;
    const struct step *step;
    struct err *err;
    enum segment_outcome outcome;
    uint32_t work;
    uint64_t cursor; /* A position as in a scan, which stays valid when the queue is resized. */
};

static void report_damage(struct queue_clear *clear)
{
    (void)err_set(clear->err, MCOMP_DATA_LOSS, "a job is damaged: a program wrote over it. Drop the queue");
    clear->outcome = SEGMENT_UNDONE;
}

static void remove_job(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    struct queue_clear *clear = arg;
    struct job job;
    if (!jobs_parse_entry(entry, &job))
        report_damage(clear);
    if (clear->outcome != SEGMENT_DONE)
        return;
    uint8_t answer[STEP_RESULT_BYTES];
    struct step step = {.structure = clear->step->structure,
                        .job = {.kind = JOB_CANCEL, .number = job.number, .even_if_taken = true},
                        .encode = clear->step->encode,
                        .answer_bytes = sizeof answer};
    struct step_txn txn = {.steps = &step, .step_count = 1, .answer = answer, .answer_bytes = sizeof answer};
    clear->outcome = job_queue_execute(clear->executor, &txn, clear->err);
    clear->work += 1 + dict_piece_count(step.refs.removed.bytes);
    if (clear->outcome == SEGMENT_DONE && txn.result.answer.says == TXN_COMMITTED && step.refs.removed.id)
        long_value_remove(clear->executor, &step.structure, hash, &step.refs.removed);
}

/** Empties the blocks from the cursor on, and advances it. It becomes 0 after the last block. */
static void remove_jobs(struct queue_clear *clear)
{
    const struct structure_ref *structure = &clear->step->structure;
    struct executor reader = *clear->executor;
    struct dictionary_run run;
    struct arena blocks; /* Holds one block at a time. */
    arena_init(&blocks);
    reader.arena = &blocks;
    clear->outcome = dictionary_read_header(&reader, structure, &run.dict, clear->err);
    if (clear->outcome == SEGMENT_DONE && dict_slot_of_position(&run.dict, clear->cursor) >= run.dict.slots)
        clear->cursor = 0; /* The queue was dropped, and created again with fewer slots. */
    while (clear->outcome == SEGMENT_DONE && clear->work++ < QUEUE_WORK_MAX) {
        arena_reset(&blocks);
        run.slot = (uint32_t)dict_slot_of_position(&run.dict, clear->cursor);
        clear->outcome = migration_excludes_reader(reader.node->migration, structure->offset)
                             ? SEGMENT_MIGRATING
                             : dictionary_read_run(&reader, structure, &run, clear->err);
        if (clear->outcome != SEGMENT_DONE)
            break;
        if (run.block && dict_for_each(&run.dict, run.block, 0, remove_job, clear) != DICT_DONE)
            report_damage(clear);
        clear->cursor = run.until < run.dict.slots ? dict_position_of_slot(&run.dict, run.until) : 0;
        if (clear->cursor == 0)
            break;
    }
    arena_close(&blocks);
}

static enum step_result record_cursor(struct segment_step *step, const uint8_t *bytes)
{
    const struct queue_clear *clear = step->arg;
    if (structure_is_sealed(&clear->step->structure, bytes))
        return STEP_SEALED;
    clear->step->encode(clear->step, NULL, &(struct job){.number = clear->cursor});
    return STEP_DONE;
}

/** Returns false for a request that was repeated or given up, which must not remove the jobs that were put since. */
static bool is_new_request(const struct executor *executor, const struct lane_id *id)
{
    struct lane_view view;
    if (!id)
        return true;
    segment_lane_view(executor->node->segment, id->session, id->lane, &view);
    return view.generation == id->generation && view.sequence < id->sequence;
}

enum segment_outcome job_clear_execute(const struct executor *executor, struct step_txn *txn, struct err *err)
{
    struct queue_clear clear = {.executor = executor,
                                .step = txn->steps,
                                .err = err,
                                .outcome = SEGMENT_DONE,
                                .cursor = txn->steps->job.number};
    struct segment_step step = {.span = {{clear.step->structure.offset, DICT_HEADER_BYTES, true}},
                                .span_count = 1,
                                .answer_bytes = txn->answer_bytes,
                                .run = record_cursor,
                                .arg = &clear};
    struct segment_items items = {.step = &step, .answer = txn->answer};
    if (!executor->may_sleep)
        return SEGMENT_BUSY;
    txn->steps->answer = txn->answer;
    err->code = MCOMP_OK;
    if (is_new_request(executor, txn->id))
        remove_jobs(&clear);
    return clear.outcome == SEGMENT_DONE ? step_txn_submit(executor, txn, &items) : clear.outcome;
}
