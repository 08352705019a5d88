/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/stored_table.h"

#include "base/crc32.h"
#include "base/name.h"
#include "cli/place.h"
#include "core/regions/format.h"

static enum mcomp_status report_damage(struct err *err)
{
    return err_set(err, MCOMP_DATA_LOSS, "the table is damaged in the snapshot: use an earlier one");
}

/* ---- opening ---- */

static enum mcomp_status add_part(struct stored_table *table, const struct mcomp_region_info *region, struct err *err)
{
    struct stored_table_part *part = &table->parts[table->part_count];
    uint8_t header[TABLE_FORMAT_END];
    if (snapshot_reader_read(table->reader, region->address, sizeof header, header, err) != MCOMP_OK)
        return err->code;
    const enum mcomp_status status = dict_parse_header(header, region->bytes, &part->dict, err);
    if (status != MCOMP_OK) /* a part without a header was still being created */
        return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    if (dict_kind(&part->dict) != DICTIONARY_TABLE)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "%s is no table in the snapshot", region->name);
    part->address = region->address;
    return table->part_count++ == 0 ? table_format_parse(&part->dict, header, &table->format, err) : MCOMP_OK;
}

enum mcomp_status stored_table_open(struct stored_table *table, struct snapshot_reader *reader, const char *region,
                                    struct err *err)
{
    struct region_directory directory;
    struct region_parts parts;
    *table = (struct stored_table){.reader = reader};
    if (place_read_snapshot_directory(reader, &directory, err) != MCOMP_OK)
        return err->code;
    enum mcomp_status status = region_list_parts(&directory, region, &parts, err);
    for (uint32_t i = 0; status == MCOMP_OK && i < parts.count; i++)
        status = add_part(table, &parts.entry[i]->info, err);
    region_directory_free(&directory);
    if (status == MCOMP_NOT_FOUND || (status == MCOMP_OK && table->part_count == 0))
        return err_set(err, MCOMP_NOT_FOUND, "the snapshot has no table %s",
                       NAME_SHOWN(region) + strlen(REGION_DICT_PREFIX));
    return status;
}

/* ---- rows ---- */

/** Copies the weights in one segment of a row to their position in `weights`. Returns false if it is damaged. */
static bool decode_segment(const struct table_format *format, const struct dict_value *value, uint32_t segment,
                           float *weights)
{
    const uint32_t unit = table_float_bytes(format);
    if (value->type != DICT_DATA || value->bytes != table_segment_bytes(table_row_bytes(format), segment))
        return false;
    table_decode(format->weight_type, value->data, table_segment_bytes(format->width * unit, segment) / unit,
                 weights + segment * TABLE_SEGMENT_BYTES / unit);
    return true;
}

/** Looks up the segments from `first` on that hold weights. Errors: also NOT_FOUND if segment 0 is missing. */
static enum mcomp_status read_segments(const struct stored_table *table, const struct stored_table_part *part,
                                       struct table_id id, uint32_t first, float *weights, struct err *err)
{
    const struct dict *dict = &part->dict;
    const uint32_t end = table_count_segments(table->format.width * table_float_bytes(&table->format));
    uint64_t block[DICT_BLOCK_BYTES / sizeof(uint64_t)];
    uint8_t buffer[TABLE_TEXT_BYTES_MAX + 1], word[DICT_WORD_BYTES];
    for (uint32_t segment = first; segment < end; segment++) {
        const struct table_id key = table_segment_key(dict->segments, id, segment, buffer);
        const uint64_t hash = dict_hash(dict, key.data, key.bytes);
        const uint32_t slot = dict_slot(dict, hash);
        struct dict_entry entry;
        if (snapshot_reader_read(table->reader, part->address + dict_slot_offset(slot), sizeof word, word, err) !=
            MCOMP_OK)
            return err->code;
        const uint32_t number = dict_block_of_slot(dict, slot, le32_get(word));
        if (number >= dict->used)
            return report_damage(err);
        if (snapshot_reader_read(table->reader, part->address + dict_block_offset(dict, number), sizeof block, block,
                                 err) != MCOMP_OK)
            return err->code;
        const enum dict_status status =
            dict_get((const uint8_t *)block, dict->generation, hash, key.data, key.bytes, 0, &entry);
        if (status == DICT_REFUSED && segment == 0)
            return MCOMP_NOT_FOUND;
        if (status != DICT_DONE || !decode_segment(&table->format, &entry.value, segment, weights))
            return report_damage(err);
    }
    return MCOMP_OK;
}

enum mcomp_status stored_table_get(const struct stored_table *table, struct table_id id, float *weights,
                                   struct err *err)
{
    for (const struct stored_table_part *part = table->parts; part < table->parts + table->part_count; part++) {
        const struct hash_range range = part->dict.range;
        if (hash_range_is_set(range) && !hash_range_contains(range, crc32_compute(id.data, id.bytes)))
            continue;
        const enum mcomp_status status = read_segments(table, part, id, 0, weights, err);
        if (status != MCOMP_NOT_FOUND)
            return status;
    }
    return err_set(err, MCOMP_NOT_FOUND, "the snapshot has no row with this id");
}

struct walk {
    const struct stored_table *table;
    const struct stored_table_part *part;
    float *weights; /* NULL if the visitor needs none */
    struct hash_range range;
    table_row_visitor *visit;
    void *arg;
    enum mcomp_status status;
    struct err *err;
};

static void visit_entry(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    struct walk *walk = arg;
    const struct table_format *format = &walk->table->format;
    const bool is_wide = walk->part->dict.segments > 1;
    const struct table_id id = {entry->key, (uint32_t)entry->key_bytes - is_wide};
    if (walk->status != MCOMP_OK || (is_wide && id.data[id.bytes] != 0) ||
        !hash_range_contains(walk->range, crc32_compute(id.data, id.bytes)))
        return;
    if (!table_id_is_valid(format, id) || (walk->weights && !decode_segment(format, &entry->value, 0, walk->weights)))
        walk->status = report_damage(walk->err);
    else if (walk->weights && is_wide)
        walk->status = read_segments(walk->table, walk->part, id, 1, walk->weights, walk->err);
    if (walk->status == MCOMP_OK)
        walk->visit(walk->arg, id, walk->weights);
}

enum mcomp_status stored_table_visit(const struct stored_table *table, struct hash_range range, bool needs_weights,
                                     table_row_visitor *visit, void *arg, struct err *err)
{
    uint64_t block[DICT_BLOCK_BYTES / sizeof(uint64_t)];
    float weights[TABLE_WIDTH_MAX];
    struct walk walk = {.table = table,
                        .weights = needs_weights ? weights : NULL,
                        .range = range,
                        .visit = visit,
                        .arg = arg,
                        .err = err};
    for (walk.part = table->parts; walk.part < table->parts + table->part_count; walk.part++) {
        const struct dict *dict = &walk.part->dict;
        if (hash_range_is_set(dict->range) && (dict->range.last < range.first || dict->range.first > range.last))
            continue;
        for (uint32_t i = 0; i < dict->used && walk.status == MCOMP_OK; i++) {
            if (snapshot_reader_read(table->reader, walk.part->address + dict_block_offset(dict, i), sizeof block,
                                     block, err) != MCOMP_OK)
                return err->code;
            if (dict_for_each(dict, (const uint8_t *)block, 0, visit_entry, &walk) != DICT_DONE)
                return report_damage(err);
        }
    }
    return walk.status;
}
