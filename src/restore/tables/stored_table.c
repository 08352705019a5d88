/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/tables/stored_table.h"

#include <stdlib.h>

#include "base/crc32.h"
#include "base/name.h"
#include "net/wire/arena.h"
#include "restore/stored_directory.h"

#define SLICE_BLOCKS_MIN 8u /* Each slice may decompress one chunk in vain. */
#define SLICES_MAX 64u
#define PASS_BLOCKS_MIN 256u
#define PASSES_MAX 16u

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
    if (table->part_count > 0 && part->dict.seed != table->parts->dict.seed) /* left from an earlier table */
        return MCOMP_OK;
    if (dict_kind(&part->dict) != DICTIONARY_TABLE)
        return err_set(err, MCOMP_FAILED_PRECONDITION, "%s is no table in the snapshot", region->name);
    part->address = region->address;
    return table->part_count++ == 0 ? table_format_parse(&part->dict, header, &table->format, err) : MCOMP_OK;
}

enum mcomp_status stored_table_open(struct stored_table *table, struct snapshot_reader *reader, const char *region,
                                    struct err *err)
{
    struct region_directory directory = {0};
    struct region_parts parts;
    *table = (struct stored_table){.reader = reader};
    enum mcomp_status status = stored_directory_read(reader, &directory, err);
    if (status == MCOMP_OK)
        status = region_list_parts(&directory, region, &parts, err);
    for (uint32_t i = 0; status == MCOMP_OK && i < parts.count; i++) {
        table->is_suspect |= parts.entry[i]->is_suspect;
        status = add_part(table, &parts.entry[i]->info, err);
    }
    region_directory_free(&directory);
    if (status == MCOMP_NOT_FOUND || (status == MCOMP_OK && table->part_count == 0))
        return err_set(err, MCOMP_NOT_FOUND, "the snapshot has no table %s",
                       NAME_SHOWN(region) + strlen(REGION_DICT_PREFIX));
    return status;
}

static bool tracks_idle(struct snapshot_reader *reader, const struct mcomp_region_info *region)
{
    uint8_t header[TABLE_FORMAT_END];
    struct dict dict;
    struct table_format format;
    struct err ignored;
    return strncmp(region->name, REGION_DICT_PREFIX, strlen(REGION_DICT_PREFIX)) == 0 &&
           snapshot_reader_read(reader, region->address, sizeof header, header, &ignored) == MCOMP_OK &&
           dict_parse_header(header, region->bytes, &dict, &ignored) == MCOMP_OK &&
           dict_kind(&dict) == DICTIONARY_TABLE && table_format_parse(&dict, header, &format, &ignored) == MCOMP_OK &&
           format.track_idle;
}

bool stored_tables_track_idle(struct snapshot_reader *reader)
{
    struct region_directory directory = {0};
    struct err ignored;
    bool found = false;
    if (stored_directory_read(reader, &directory, &ignored) == MCOMP_OK)
        for (size_t i = 0; i < directory.count && !found; i++)
            found = directory.entries[i].state == REGION_IN_USE && tracks_idle(reader, &directory.entries[i].info);
    region_directory_free(&directory);
    return found;
}

/* ---- rows ---- */

/** Copies what one segment has of a row's first `floats` to its position in `row`. Returns false if it is damaged. */
static bool decode_segment(const struct table_format *format, const struct dict_value *value, uint32_t segment,
                           uint32_t floats, float *row)
{
    const uint32_t unit = table_float_bytes(format);
    if (value->type != DICT_DATA || value->bytes != table_segment_bytes(table_row_bytes(format), segment))
        return false;
    table_decode(format->weight_type, value->data, table_segment_bytes(floats * unit, segment) / unit,
                 row + segment * TABLE_SEGMENT_BYTES / unit);
    return true;
}

/** Looks up the segments that hold weights. Errors: also NOT_FOUND if segment 0 is missing. */
static enum mcomp_status read_segments(const struct stored_table *table, const struct stored_table_part *part,
                                       struct table_id id, float *weights, struct err *err)
{
    const struct dict *dict = &part->dict;
    const uint32_t end = table_count_segments(table->format.width * table_float_bytes(&table->format));
    uint64_t block[DICT_BLOCK_BYTES / sizeof(uint64_t)];
    uint8_t buffer[TABLE_TEXT_BYTES_MAX + 1], word[DICT_WORD_BYTES];
    for (uint32_t segment = 0; segment < end; segment++) {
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
        if (status != DICT_DONE || !decode_segment(&table->format, &entry.value, segment, table->format.width, weights))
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
        const enum mcomp_status status = read_segments(table, part, id, weights, err);
        if (status != MCOMP_NOT_FOUND)
            return status;
    }
    return err_set(err, MCOMP_NOT_FOUND, "the snapshot has no row with this id");
}

/* ---- visiting all rows ---- */

/** An entry that holds a segment of a row. */
struct segment {
    struct table_id id;
    uint32_t number;
    struct dict_value value;
};

struct walker {
    const struct stored_table *table;
    const struct stored_table_walk *walk;
    uint32_t stored_segments, needed_segments; /* Of each row. */
    uint32_t pass, passes;
    /* If a row needs several segments, they may be in any blocks of its part, so a pass collects them first. */
    struct segment *segments;
    size_t count, capacity;
    struct arena arena; /* Holds the ids and values of `segments`. */
    enum mcomp_status status;
    struct err *err;
    float row[TABLE_FLOATS_MAX];
    uint64_t block[DICT_BLOCK_BYTES / sizeof(uint64_t)];
};

static bool is_running(const struct walker *walker)
{
    return walker->status == MCOMP_OK && !(walker->walk->is_stopped && *walker->walk->is_stopped);
}

/** Visits the row that starts with this segment. */
static void visit_row(struct walker *walker, const struct segment *first)
{
    const struct stored_table_walk *walk = walker->walk;
    for (uint32_t i = 0; i < walker->needed_segments && walk->floats > 0; i++) {
        if (first[i].number != i || first[i].id.bytes != first->id.bytes ||
            memcmp(first[i].id.data, first->id.data, first->id.bytes) != 0 ||
            !decode_segment(&walker->table->format, &first[i].value, i, walk->floats, walker->row)) {
            walker->status = report_damage(walker->err);
            return;
        }
    }
    walk->visit(walk->arg, first->id, walk->floats > 0 ? walker->row : NULL);
}

/** Appends a copy of a segment. Returns false if out of memory. */
static bool collect_segment(struct walker *walker, struct segment segment)
{
    if (walker->count == walker->capacity) {
        struct segment *grown = reallocarray(walker->segments, 2 * walker->capacity + 1, sizeof *grown);
        if (!grown)
            return false;
        walker->segments = grown;
        walker->capacity = 2 * walker->capacity + 1;
    }
    uint8_t *copy = arena_alloc(&walker->arena, segment.id.bytes + segment.value.bytes);
    if (!copy)
        return false;
    segment.id.data = memcpy(copy, segment.id.data, segment.id.bytes);
    segment.value.data = memcpy(copy + segment.id.bytes, segment.value.data, segment.value.bytes);
    walker->segments[walker->count++] = segment;
    return true;
}

static void visit_entry(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    struct walker *walker = arg;
    const bool has_number = walker->stored_segments > 1 && entry->key_bytes > 0;
    const struct table_id id = {entry->key, (uint32_t)entry->key_bytes - has_number};
    const struct segment segment = {id, has_number ? id.data[id.bytes] : 0, entry->value};
    const uint32_t crc = crc32_compute(id.data, id.bytes);
    if (!is_running(walker) || !hash_range_contains(walker->walk->range, crc) || crc % walker->passes != walker->pass)
        return;
    if (!table_id_is_valid(&walker->table->format, id) || segment.number >= walker->stored_segments)
        walker->status = report_damage(walker->err);
    else if (walker->needed_segments == 1 && segment.number == 0)
        visit_row(walker, &segment);
    else if (segment.number < walker->needed_segments && !collect_segment(walker, segment))
        walker->status = err_set(walker->err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

static int compare_segments(const void *a, const void *b)
{
    const struct segment *left = a, *right = b;
    if (left->id.bytes != right->id.bytes)
        return left->id.bytes < right->id.bytes ? -1 : 1;
    const int order = memcmp(left->id.data, right->id.data, left->id.bytes);
    return order ? order : (int)left->number - (int)right->number;
}

static void visit_collected_rows(struct walker *walker)
{
    if (walker->count > 0)
        qsort(walker->segments, walker->count, sizeof *walker->segments, compare_segments);
    if (is_running(walker) && walker->count % walker->needed_segments != 0)
        walker->status = report_damage(walker->err);
    for (size_t i = 0; i < walker->count && is_running(walker); i += walker->needed_segments)
        visit_row(walker, &walker->segments[i]);
    walker->count = 0;
    arena_reset(&walker->arena);
}

/** Visits the current pass's rows in one of `slices` shares of a part's blocks. */
static void visit_slice(struct walker *walker, const struct stored_table_part *part, uint64_t slice, uint32_t slices)
{
    const struct dict *dict = &part->dict;
    const struct hash_range range = walker->walk->range;
    if (hash_range_is_set(dict->range) && (dict->range.last < range.first || dict->range.first > range.last))
        return;
    for (uint64_t i = slice * dict->used / slices; i < (slice + 1) * dict->used / slices && is_running(walker); i++) {
        walker->status =
            snapshot_reader_read(walker->table->reader, part->address + dict_block_offset(dict, (uint32_t)i),
                                 sizeof walker->block, walker->block, walker->err);
        if (walker->status == MCOMP_OK &&
            dict_for_each(dict, (const uint8_t *)walker->block, 0, visit_entry, walker) != DICT_DONE)
            walker->status = report_damage(walker->err);
    }
    visit_collected_rows(walker);
}

enum mcomp_status stored_table_walk(const struct stored_table *table, const struct stored_table_walk *walk,
                                    struct err *err)
{
    struct walker *walker = calloc(1, sizeof *walker);
    uint32_t blocks = 0; /* of the largest part */
    if (!walker)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    for (uint32_t i = 0; i < table->part_count; i++)
        blocks = MAX(blocks, table->parts[i].dict.used);
    walker->table = table;
    walker->walk = walk;
    walker->err = err;
    walker->stored_segments = table->parts->dict.segments;
    walker->needed_segments = walk->floats ? table_count_segments(walk->floats * table_float_bytes(&table->format)) : 1;
    walker->passes = walker->needed_segments > 1 ? MIN(blocks / PASS_BLOCKS_MIN + 1, PASSES_MAX) : 1;
    const uint32_t slices = walker->needed_segments > 1 ? 1 : MIN(blocks / SLICE_BLOCKS_MIN + 1, SLICES_MAX);
    arena_init(&walker->arena);
    for (; walker->pass < walker->passes; walker->pass++)
        for (uint32_t i = 0; i < slices * table->part_count; i++)
            visit_slice(walker, &table->parts[i % table->part_count], i / table->part_count, slices);
    const enum mcomp_status status = walker->status;
    arena_close(&walker->arena);
    free(walker->segments);
    free(walker);
    return status;
}

enum mcomp_status stored_table_visit(const struct stored_table *table, struct hash_range range, bool needs_weights,
                                     table_row_visitor *visit, void *arg, struct err *err)
{
    const struct stored_table_walk walk = {range, needs_weights ? table->format.width : 0, visit, arg, NULL};
    return stored_table_walk(table, &walk, err);
}
