/* SPDX-License-Identifier: Apache-2.0 */
#include "server/structures/table/table_parts.h"

#include <stdarg.h>
#include <stdio.h>

#include "server/structures/dict_message.h"
#include "server/structures/structure_table.h"
#include "storage/segment/stripe_stamp.h"

enum segment_outcome table_fail(struct err *err, enum mcomp_status status, const char *format, ...)
{
    va_list arguments;
    *err = (struct err){.code = status};
    va_start(arguments, format);
    (void)vsnprintf(err->text, sizeof err->text, format, arguments);
    va_end(arguments);
    return SEGMENT_UNDONE;
}

/* ---- parts ---- */

enum segment_outcome table_part_open(const struct executor *executor, const struct structure_ref *structure,
                                     struct table_part *part, struct table_format *format, struct err *err)
{
    uint8_t front[TABLE_FORMAT_END];
    part->structure = *structure;
    part->structure.kind = DICTIONARY_TABLE;
    if (structure->length < sizeof front)
        return table_fail(err, MCOMP_INVALID_ARGUMENT, "the region is too small for a table");
    enum segment_outcome outcome =
        segment_read(executor->node->segment, structure->offset, sizeof front, front, executor->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (dict_lookup_parse_header(&part->structure, front, &part->dict, err) != MCOMP_OK ||
        table_format_parse(&part->dict, front, format, err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    part->structure.id = part->dict.id;
    structure_table_register(executor->node->structures, part->dict.id, structure->offset, structure->length);
    return SEGMENT_DONE;
}

enum segment_outcome table_parts_open(const struct executor *executor, const Mcomp__V1__TableIds *ids,
                                      struct table_part *parts, struct table_format *format, size_t *count,
                                      struct err *err)
{
    uint64_t total = 0;
    for (size_t i = 0; i < ids->n_parts; total += ids->counts[i++]) {
        const Mcomp__V1__Part *part = ids->parts[i];
        const struct structure_ref structure = {
            .offset = part->address - executor->node->base, .length = part->length, .id = part->id};
        struct table_format other;
        enum segment_outcome outcome = table_part_open(executor, &structure, &parts[i], i ? &other : format, err);
        if (outcome != SEGMENT_DONE)
            return outcome;
        if (i > 0 && (parts[i].dict.seed != parts->dict.seed || !table_formats_match(format, &other)))
            return table_fail(err, MCOMP_INVALID_ARGUMENT, "parts 0 and %zu belong to different tables", i);
    }
    if (table_count_ids(format, ids->ids.data, ids->ids.len, count, err) != MCOMP_OK)
        return SEGMENT_UNDONE;
    return *count == total ? SEGMENT_DONE : table_fail(err, MCOMP_INVALID_ARGUMENT, "the counts do not match the ids");
}

bool table_part_refresh_locked(struct table_part *part, const uint8_t *bytes, struct err *err)
{
    const struct dict before = part->dict;
    if (dict_lookup_parse_header(&part->structure, bytes + part->structure.offset, &part->dict, err) != MCOMP_OK)
        return false;
    return part->dict.slots == before.slots && part->dict.doublings == before.doublings &&
           part->dict.first == before.first;
}

/* ---- entries ---- */

void table_entry_guess_block(const struct executor *executor, const struct table_part *part, struct table_entry *entry)
{
    const uint8_t *bytes = segment_get_mapping(executor->node->segment).bytes;
    optimistic_loads_begin();
    uint32_t block = table_part_block_locked(part, bytes, dict_slot(&part->dict, entry->hash));
    optimistic_loads_end();
    atomic_signal_fence(memory_order_seq_cst); /* The compiler must not load the word again after the check. */
    entry->block = block < part->dict.blocks ? block : 0;
}

bool table_entry_find_locked(const struct executor *executor, const struct table_part *part, const uint8_t *bytes,
                             uint32_t value_bytes, struct table_entry *entry, struct err *err)
{
    uint32_t block = table_part_block_locked(part, bytes, dict_slot(&part->dict, entry->hash));
    uint64_t offset = table_part_block_offset(part, entry->block);
    struct dict_entry found;
    if (block != entry->block && block < part->dict.used)
        return false;
    enum dict_status status =
        block < part->dict.used ? dict_get(bytes + offset, 0, entry->hash, entry->key.data, entry->key.bytes, 0, &found)
                                : DICT_DAMAGED;
    entry->value = status == DICT_DONE ? found.value.data : NULL;
    if (status == DICT_REFUSED || (status == DICT_DONE && found.value.bytes == value_bytes))
        return true;
    dict_lookup_set_damaged(executor, offset, err);
    return false;
}

/* ---- reading one row ---- */

struct row_read {
    const struct executor *executor;
    struct table_part *part;
    struct err *err;
    uint32_t row_bytes, length, count;
    uint8_t *out;
    struct table_entry entry[TABLE_SEGMENTS_MAX];
};

static enum step_result copy_segments(struct segment_step *step, const uint8_t *bytes)
{
    struct row_read *read = step->arg;
    if (!table_part_refresh_locked(read->part, bytes, read->err))
        return STEP_NOTHING;
    for (uint32_t i = 0; i < read->count; i++) {
        struct table_entry *entry = &read->entry[i];
        if (!table_entry_find_locked(read->executor, read->part, bytes, table_segment_bytes(read->row_bytes, i), entry,
                                     read->err))
            return STEP_NOTHING;
        if (!read->entry->value)
            break;
        if (!entry->value) {
            dict_lookup_set_damaged(read->executor, table_part_block_offset(read->part, entry->block), read->err);
            return STEP_NOTHING;
        }
        memcpy(read->out + i * TABLE_SEGMENT_BYTES, entry->value, table_segment_bytes(read->length, i));
    }
    return STEP_DONE;
}

enum segment_outcome table_read_row(const struct executor *executor, struct table_part *part,
                                    const struct table_format *format, struct table_id id, uint32_t length,
                                    uint8_t *out, bool *found, struct err *err)
{
    uint8_t keys[TABLE_SEGMENTS_MAX][TABLE_TEXT_BYTES_MAX + 1];
    struct step_span spans[1 + TABLE_SEGMENTS_MAX] = {{part->structure.offset, DICT_HEADER_BYTES, false}};
    struct row_read read = {.executor = executor,
                            .part = part,
                            .err = err,
                            .row_bytes = table_row_bytes(format),
                            .length = length,
                            .count = table_count_segments(length),
                            .out = out};
    enum segment_outcome outcome;
    err->code = MCOMP_OK;
    do {
        for (uint32_t i = 0; i < read.count; i++) {
            struct table_entry *entry = &read.entry[i];
            entry->key = table_segment_key(table_count_segments(read.row_bytes), id, i, keys[i]);
            entry->hash = dict_hash(&part->dict, entry->key.data, entry->key.bytes);
            table_entry_guess_block(executor, part, entry);
            spans[1 + i] = (struct step_span){table_part_block_offset(part, entry->block), DICT_BLOCK_BYTES, false};
        }
        struct segment_step step = {.span_count = 1 + read.count, .run = copy_segments, .arg = &read};
        struct segment_items items = {.step = &step, .wide = &(const struct step_arrays){.span = spans}};
        struct lane_view view;
        outcome = segment_execute(executor->node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
    } while (outcome == SEGMENT_UNDONE && err->code == MCOMP_OK);
    *found = read.entry->value != NULL;
    return outcome;
}
