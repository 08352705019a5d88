/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/pin.h"

#include "base/name.h"
#include "core/regions/entry_copy.h"
#include "core/structures/shrink_record.h"
#include "server/structures/dict_lookup.h"

_Static_assert(NAME_LABEL_AT + NAME_LABEL_BYTES <= REGION_ENTRY_COPY_AT, "a migration copies the label");

struct pin_context {
    const struct structure_ref *structure;
    struct err *err;
    struct step_store store;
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
    step->store[step->store_count++] = context->store;
    return STEP_DONE;
}

static enum segment_outcome store_field(const struct executor *executor, struct pin_context *context)
{
    struct segment_step step = {.span = {{context->structure->offset, REGION_ENTRY_COPY_AT, true}},
                                .span_count = 1,
                                .store_bytes = context->store.length,
                                .run = run_store,
                                .arg = context};
    struct segment_items items = {.step = &step};
    struct lane_view view;
    return segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
}

enum segment_outcome pin_store_floor(const struct executor *executor, const struct structure_ref *structure,
                                     const struct dict *dict, uint64_t floor_bytes, bool only_first, struct err *err)
{
    uint64_t offset = structure->offset + SHRINK_RECORD_AT, old_bytes;
    if (!shrink_record_applies(dict))
        return SEGMENT_DONE;
    enum segment_outcome outcome =
        segment_read(executor->node->segment, offset, sizeof old_bytes, &old_bytes, executor->may_sleep);
    if (outcome != SEGMENT_DONE || (only_first && old_bytes != SHRINK_FLOOR_UNKNOWN))
        return outcome;
    if (floor_bytes == SHRINK_FLOOR_NONE && old_bytes != SHRINK_FLOOR_NONE)
        floor_bytes = SHRINK_FLOOR_KEPT;
    return store_field(executor, &(struct pin_context){structure, err, {offset, sizeof floor_bytes, &floor_bytes}});
}

enum segment_outcome pin_keep(const struct executor *executor, const struct structure_ref *structure,
                              const struct dict *dict, struct err *err)
{
    bool is_dictionary = dict_has_keys(dict);
    uint64_t offset = structure->offset + (is_dictionary ? SHRINK_RECORD_AT : DISPOSABLE_LENGTH_AT), word;
    if (dict->first < DICT_TABLE_AT) /* An unaligned log may have entries there. */
        return SEGMENT_DONE;
    enum segment_outcome outcome =
        segment_read(executor->node->segment, offset, sizeof word, &word, executor->may_sleep);
    uint64_t kept = is_dictionary ? SHRINK_FLOOR_KEPT : 0;
    if (outcome == SEGMENT_DONE && is_dictionary && word != SHRINK_FLOOR_NONE && word != kept) {
        offset = structure->offset + DICT_KEPT_AT;
        kept = 1;
        outcome = segment_read(executor->node->segment, offset, sizeof word, &word, executor->may_sleep);
    }
    if (outcome != SEGMENT_DONE || dict->cache || word == kept)
        return outcome;
    word = kept;
    return store_field(executor, &(struct pin_context){structure, err, {offset, sizeof word, &word}});
}

enum segment_outcome pin_store_label(const struct executor *executor, const struct structure_ref *structure,
                                     const struct dict *dict, const char *name, struct err *err)
{
    char label[NAME_LABEL_BYTES] = "", old[NAME_LABEL_BYTES];
    uint64_t offset = structure->offset + NAME_LABEL_AT;
    if (dict->first < DICT_TABLE_AT) /* An unaligned log may have entries there. */
        return SEGMENT_DONE;
    memcpy(label, name, strnlen(name, NAME_LENGTH_MAX));
    enum segment_outcome outcome = segment_read(executor->node->segment, offset, sizeof old, old, executor->may_sleep);
    if (outcome != SEGMENT_DONE || memcmp(label, old, sizeof old) == 0)
        return outcome;
    return store_field(executor, &(struct pin_context){structure, err, {offset, sizeof label, label}});
}
