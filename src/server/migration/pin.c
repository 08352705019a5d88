/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/pin.h"

#include "core/structures/dict_pin.h"
#include "server/structures/dict_lookup.h"

struct pin_context {
    const struct structure_ref *structure;
    struct err *err;
    uint32_t pin;
};

static enum step_result run_store(struct segment_step *step, const uint8_t *bytes)
{
    struct pin_context *context = step->arg;
    const struct structure_ref *structure = context->structure;
    struct dict dict;
    if (dict_lookup_parse_header(structure, bytes + structure->offset, &dict, context->err) != MCOMP_OK)
        return STEP_NOTHING;
    if (structure_is_sealed(structure, bytes))
        return STEP_SEALED;
    step->store[step->store_count++] =
        (struct step_store){structure->offset + DICT_PIN_AT, sizeof context->pin, &context->pin};
    return STEP_DONE;
}

enum segment_outcome pin_store(const struct executor *executor, const struct structure_ref *structure,
                               const struct dict *dict, bool is_pinned, struct err *err)
{
    struct segment *segment = executor->node->segment;
    uint8_t start[DICT_PIN_END];
    if (!dict_can_be_pinned(dict))
        return SEGMENT_DONE;
    enum segment_outcome outcome = segment_read(segment, structure->offset, sizeof start, start, executor->may_sleep);
    if (outcome != SEGMENT_DONE || dict_is_pinned(dict, start) == is_pinned)
        return outcome;
    struct pin_context context = {structure, err, is_pinned ? DICT_PIN_SET : DICT_PIN_REMOVED};
    struct segment_step step = {.span = {{structure->offset, DICT_PIN_END, true}},
                                .span_count = 1,
                                .store_bytes = sizeof context.pin,
                                .run = run_store,
                                .arg = &context};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    return segment_execute(segment, executor->writer, NULL, &items, &view, executor->may_sleep);
}
