/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/dict_clear.h"

#include "server/structures/dict_lookup.h"
#include "storage/segment/layout.h"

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
