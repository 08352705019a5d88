/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/table/restore_table.h"

#include <inttypes.h>
#include <stdlib.h>

#include "cli/output/output.h"
#include "cli/snapshot/serve/structures.h"
#include "cli/snapshot/snapshot.h"
#include "cli/table/staging.h"
#include "core/structures/dict_layout.h"

/* The parts take turns in so many steps, since a growing table should get rows from all hash ranges evenly. */
#define SLICES 64u
#define BATCH_BYTES (8u << 20)

/** An entry of the snapshot. */
struct segment {
    struct table_id id; /* Must be first. */
    uint32_t number;
    const uint8_t *value;
};

struct table_restore {
    const struct cli *cli;
    const struct restore_part *request;
    const char *name;
    struct table_format format;
    uint32_t row_segments;
    struct table_staging staging;
    uint64_t rows;
    struct arena arena; /* Holds the ids and values of `segments`. */
    struct segment *segments;
    size_t count, capacity;
    const char *problem;
};

static const char damaged[] = "the table is damaged in the snapshot: use an earlier one";

static void collect_segment(void *arg, uint64_t hash UNUSED, const struct dict_entry *entry)
{
    struct table_restore *restore = arg;
    bool is_wide = restore->row_segments > 1;
    const struct table_id id = {entry->key, (uint32_t)entry->key_bytes - is_wide};
    uint32_t number = is_wide ? id.data[id.bytes] : 0;
    if (number >= restore->row_segments || !table_id_is_valid(&restore->format, id) || entry->value.type != DICT_DATA ||
        entry->value.bytes != table_segment_bytes(table_row_bytes(&restore->format), number)) {
        restore->problem = damaged;
        return;
    }
    if (restore->count == restore->capacity) {
        struct segment *grown = realloc(restore->segments, (2 * restore->capacity + 1) * sizeof *grown);
        restore->segments = grown ? grown : restore->segments;
        restore->capacity = grown ? 2 * restore->capacity + 1 : restore->capacity;
    }
    size_t value_bytes = entry->value.bytes;
    uint8_t *copy = restore->count < restore->capacity ? arena_alloc(&restore->arena, id.bytes + value_bytes) : NULL;
    if (!copy) {
        restore->problem = "out of memory";
        return;
    }
    memcpy(mempcpy(copy, id.data, id.bytes), entry->value.data, value_bytes);
    restore->segments[restore->count++] = (struct segment){{copy, id.bytes}, number, copy + id.bytes};
}

/** Adds the entries in one of `slices` shares of a part's blocks. */
static enum cli_exit collect(struct table_restore *restore, const struct old_table_part *part, uint64_t slice,
                             uint32_t slices)
{
    uint64_t block[DICT_BLOCK_BYTES / sizeof(uint64_t)];
    struct err err;
    for (uint64_t i = slice * part->dict.used / slices; i < (slice + 1) * part->dict.used / slices; i++) {
        if (snapshot_view_read(restore->request->reader, part->address + dict_block_offset(&part->dict, (uint32_t)i),
                               sizeof block, block, &err) != MCOMP_OK)
            return cli_fail_err(restore->cli, &err);
        if (dict_for_each(&part->dict, (const uint8_t *)block, 0, collect_segment, restore) != DICT_DONE)
            restore->problem = damaged;
        if (restore->problem)
            return cli_quit(restore->cli, CLI_FAILED, "%s", restore->problem);
    }
    return CLI_DONE;
}

static int compare_segments(const void *a, const void *b)
{
    int order = table_compare_ids(a, b);
    return order ? order : (int)((const struct segment *)a)->number - (int)((const struct segment *)b)->number;
}

/** Sorts the segments, and checks that they make whole rows. */
static enum cli_exit sort_segments(struct table_restore *restore)
{
    const struct segment *segments = restore->segments;
    if (restore->count > 0)
        qsort(restore->segments, restore->count, sizeof *segments, compare_segments);
    bool is_whole = restore->count % restore->row_segments == 0;
    for (size_t i = 0; i < restore->count && is_whole; i++)
        is_whole = segments[i].number == i % restore->row_segments &&
                   table_compare_ids(&segments[i], &segments[i - segments[i].number]) == 0;
    return is_whole ? CLI_DONE : cli_quit(restore->cli, CLI_FAILED, "%s", damaged);
}

static enum cli_exit report_failure(const struct table_restore *restore, const struct mcomp_error *error)
{
    /* Dropping the present table is no safe advice: one that has filled the grid may not fit when it grows again. */
    cli_message(restore->cli, "table %s was not changed%s", restore->name,
                error->status == MCOMP_RESOURCE_EXHAUSTED
                    ? ". The grid needs space for the restored table, next to any present one: free some, add a "
                      "node, or restore the whole snapshot, which needs none"
                    : "");
    return cli_fail(restore->cli, error, false);
}

/** Writes the rows of the sorted segments to the temporary table. */
static enum cli_exit store_rows(struct table_restore *restore)
{
    const struct table_format *format = &restore->format;
    size_t floats = table_row_floats(format), batch = BATCH_BYTES / (floats * sizeof(float) + sizeof(struct table_id));
    struct table_id *ids = calloc(batch, sizeof *ids);
    float *rows = malloc(batch * floats * sizeof *rows);
    struct mcomp_error error;
    enum mcomp_status status = ids && rows ? MCOMP_OK : table_report_no_memory(&error);
    for (size_t i = 0, count = 0; ids && rows && i < restore->count && status == MCOMP_OK; i++) {
        const struct segment *segment = &restore->segments[i];
        size_t unit = table_float_bytes(format), first = (size_t)segment->number * TABLE_SEGMENT_BYTES / unit;
        table_decode(format->weight_type, segment->value,
                     table_segment_bytes(table_row_bytes(format), segment->number) / unit,
                     rows + count * floats + first);
        if (segment->number + 1 < restore->row_segments)
            continue;
        ids[count++] = segment->id;
        if (count == batch || i + 1 == restore->count) {
            status = table_staging_write(&restore->staging, TABLE_LOAD, ids, count, rows, &error);
            restore->rows += count;
            count = 0;
        }
    }
    free(ids);
    free(rows);
    return status == MCOMP_OK ? CLI_DONE : report_failure(restore, &error);
}

static enum cli_exit store_all_rows(struct table_restore *restore, const struct old_table_part *parts, uint32_t count)
{
    /* The segments of a row may be in any blocks of its part. */
    uint32_t slices = restore->row_segments > 1 ? 1 : SLICES;
    enum cli_exit code = CLI_DONE;
    for (uint32_t i = 0; i < slices * count && code == CLI_DONE; i++) {
        arena_reset(&restore->arena);
        restore->count = 0;
        code = collect(restore, &parts[i % count], i / count, slices);
        code = code == CLI_DONE ? sort_segments(restore) : code;
        code = code == CLI_DONE ? store_rows(restore) : code;
    }
    return code;
}

/** Refuses to replace anything but a table with the same options, or a damaged one. */
static enum cli_exit check_live_table(const struct table_restore *restore)
{
    const struct cli *cli = restore->cli;
    struct mcomp_table *table = NULL;
    struct mcomp_error error;
    enum mcomp_status status =
        mcomp_table_open(restore->request->grid, restore->name, &table, cli_timeout_ms(cli), &error);
    const bool differs = status == MCOMP_OK && !table_formats_match(&restore->format, &table->format);
    mcomp_table_close(table);
    if (differs)
        return cli_quit(cli, CLI_FAILED,
                        "table %s has other options than in the snapshot: drop it, and repeat the restore",
                        restore->name);
    if (status == MCOMP_FAILED_PRECONDITION)
        return cli_quit(cli, CLI_FAILED,
                        "%s was overwritten, or is no table now; nothing was changed: drop it, and repeat the restore",
                        restore->name);
    return status == MCOMP_OK || status == MCOMP_NOT_FOUND || status == MCOMP_DATA_LOSS ? CLI_DONE
                                                                                        : cli_fail(cli, &error, false);
}

static enum cli_exit replace_table(struct table_restore *restore, const struct old_table_part *parts, uint32_t count)
{
    const struct cli *cli = restore->cli;
    const struct restore_part *request = restore->request;
    uint64_t cut_utc_ns = snapshot_reader_header(request->reader)->cut_utc_ns;
    char when[SNAPSHOT_TIME_BYTES];
    struct mcomp_error error;
    snapshot_format_time(cut_utc_ns, when);
    if (!request->yes) {
        fprintf(stderr, "This replaces all rows of table %s with those of %s.\nAre you sure? [y/N] ", restore->name,
                when);
        if (!cli_is_agreed())
            return cli_quit(cli, CLI_FAILED, "nothing was changed");
    }
    if (table_staging_open(&restore->staging, request->grid, restore->name, &restore->format, cli_timeout_ms(cli),
                           &error) != MCOMP_OK)
        return report_failure(restore, &error);
    enum cli_exit code = store_all_rows(restore, parts, count);
    code = code == CLI_DONE ? check_live_table(restore) : code; /* The name may have a new owner by now. */
    if (code != CLI_DONE)
        return code;
    if (table_staging_commit(&restore->staging, true, &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (cli->json)
        return cli_json_done(
            cli, output_json(json_pack("{s:o, s:o, s:o, s:o}", "file", output_json_text(request->name), "cut_utc_ns",
                                       output_json_number(cut_utc_ns), "table", output_json_text(restore->name), "rows",
                                       output_json_number(restore->rows))));
    printf("table %s is as of %s: %" PRIu64 " rows\n", OUTPUT_ESCAPED(restore->name), when, restore->rows);
    return CLI_DONE;
}

enum cli_exit restore_table(const struct cli *cli, const struct restore_part *request, const char *name,
                            const struct old_table_part *parts, uint32_t count)
{
    struct table_restore restore = {.cli = cli, .request = request, .name = name, .row_segments = parts->dict.segments};
    uint8_t header[TABLE_FORMAT_END];
    struct err err;
    if (snapshot_view_read(request->reader, parts->address, sizeof header, header, &err) != MCOMP_OK ||
        table_format_parse(&parts->dict, header, &restore.format, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    arena_init(&restore.arena);
    enum cli_exit code = check_live_table(&restore);
    code = code == CLI_DONE ? replace_table(&restore, parts, count) : code;
    table_staging_close(&restore.staging);
    arena_close(&restore.arena);
    free(restore.segments);
    return code;
}
