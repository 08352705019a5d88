/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp snapshot read, diff: the bytes of the array that a snapshot file holds. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/name.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/byte_output.h"
#include "cli/output/output.h"
#include "cli/place.h"
#include "cli/snapshot/snapshot_argument.h"
#include "cli/table/table_comparison.h"
#include "core/regions/format.h"
#include "storage/snapshot/file.h"

#define PIECE_BYTES (1u << 20)

/* ---- read ---- */

struct read_settings {
    const char *file;
    struct arg_place at;
    uint64_t length;
    bool hex, raw;
};

static const struct arg_spec read_options[] = {
    {.name = "hex", .kind = ARG_FLAG, .offset = offsetof(struct read_settings, hex), .help = "print a hex dump, even in a pipe"},
    {.name = "raw", .kind = ARG_FLAG, .offset = offsetof(struct read_settings, raw), .help = "print raw bytes, even on a terminal"},
};

static const struct arg_spec read_operands[] = {
    {.name = "FILE", .kind = ARG_FILE, .offset = offsetof(struct read_settings, file), .help = SNAPSHOT_ARGUMENT_HELP},
    {.name = "ADDR", .kind = ARG_PLACE, .offset = offsetof(struct read_settings, at),
     .help = "address, or NAME or NAME+OFFSET of a region"},
    {.name = "LEN", .kind = ARG_LENGTH, .offset = offsetof(struct read_settings, length),
     .help = "number of bytes, or 'all'; a region needs none"},
};

/** Output and a piece of the array. */
struct reading {
    struct byte_output output;
    uint8_t piece[PIECE_BYTES];
};

static enum cli_exit copy_range(const struct cli *cli, struct snapshot_reader *reader, uint64_t address, uint64_t length, struct reading *reading)
{
    struct byte_output *output = &reading->output;
    struct err err, write_err;
    while (length > 0) {
        uint64_t n = length < PIECE_BYTES ? length : PIECE_BYTES;
        if (snapshot_reader_read(reader, address, n, reading->piece, &err) != MCOMP_OK) {
            struct mcomp_error error = {.status = err.code, .sys_errno = err.sys_errno, .node = MCOMP_NO_NODE};
            snprintf(error.text, sizeof error.text, "%s", err.text);
            (void)(byte_output_end(output, &error, &write_err) == MCOMP_OK); /* the first failure is the one to tell */
            return byte_output_fail(output, cli, &err);
        }
        if (byte_output_put(output, reading->piece, (size_t)n, &err) != MCOMP_OK)
            return byte_output_fail(output, cli, &err);
        address += n;
        length -= n;
    }
    return byte_output_end(output, NULL, &err) == MCOMP_OK ? CLI_DONE : byte_output_fail(output, cli, &err);
}

static enum cli_exit run_read(const struct cli *cli, const void *opaque)
{
    const struct read_settings *settings = opaque;
    struct snapshot_reader *reader = NULL;
    struct snapshot_argument argument;
    enum byte_form form;
    if (!byte_output_choose(cli, settings->hex, settings->raw, &form))
        return CLI_USAGE;
    const struct snapshot_part part = {.location = settings->at, .length = settings->length};
    enum cli_exit code = snapshot_argument_open_reader(cli, settings->file, &part, &argument, &reader);
    if (code != CLI_DONE)
        return code;
    code = CLI_FAILED;
    struct reading *reading = malloc(sizeof *reading);
    struct arg_place at = settings->at;
    uint64_t length = settings->length;
    if (!reading) {
        cli_message(cli, "out of memory");
    } else if ((code = place_resolve_in_snapshot(cli, reader, &at, &length)) == CLI_DONE) {
        byte_output_begin(&reading->output, cli, form, at.address, length, snapshot_reader_header(reader)->segment_size);
        code = copy_range(cli, reader, at.address, length, reading);
    }
    free(reading);
    snapshot_reader_close(reader);
    snapshot_argument_close(&argument);
    return code;
}

const struct command command_snapshot_read = {
    .name = "snapshot read",
    .summary = "print bytes of the grid from a snapshot",
    .description = "Print LEN bytes, starting at address ADDR, as they were when the snapshot was\n"
                   "taken: as a hex dump on a terminal, as raw bytes in a pipe. Every chunk that is\n"
                   "read is verified, and damaged data is never printed. A file needs no grid and no\n"
                   "configuration. Of a name that 'snapshot list' shows, or of a time, only these\n"
                   "bytes are fetched from the nodes.",
    .examples = "  mcomp snapshot read yesterday.mcsnap 0 256\n"
                "  mcomp snapshot read yesterday.mcsnap 0 all | sha256sum\n"
                "  mcomp snapshot read yesterday.mcsnap 0x1000 4KiB --hex | less",
    .options = ARG_TABLE(read_options),
    .operands = ARG_TABLE(read_operands),
    .settings_bytes = sizeof(struct read_settings),
    .run = run_read,
    .without_grid = true,
};

/* ---- diff ---- */

struct diff_settings {
    const char *left, *right;
    const char *table; /* NULL to compare bytes */
};

static const struct arg_spec diff_options[] = {
    {.name = "table", .kind = ARG_TEXT, .value = "NAME", .offset = offsetof(struct diff_settings, table),
     .help = "list the ids of this table's rows that differ,\ninstead of addresses"},
};

static const struct arg_spec diff_operands[] = {
    {.name = "A", .kind = ARG_FILE, .offset = offsetof(struct diff_settings, left), .help = SNAPSHOT_ARGUMENT_HELP},
    {.name = "B", .kind = ARG_FILE, .offset = offsetof(struct diff_settings, right), .help = "another one; k and N may differ"},
};

struct difference {
    const struct cli *cli;
    uint64_t ranges, bytes;
    struct region_directory directory[2]; /* of B and of A; empty if unreadable */
    size_t next[2];                       /* for each, the first entry that a later range can overlap */
};

/** Returns the region that has this address in B, or else in A, or NULL. Addresses must ascend from call to call. */
static const struct mcomp_region_info *find_region(struct difference *difference, uint64_t address)
{
    for (size_t i = 0; i < 2; i++) {
        const struct region_directory *directory = &difference->directory[i];
        size_t *next = &difference->next[i];
        while (*next < directory->count && region_get_extent(directory, *next).to <= address)
            ++*next;
        if (*next < directory->count && region_get_extent(directory, *next).from <= address)
            return &directory->entries[*next].info;
    }
    return NULL;
}

/** Prints a range, and where it starts in `region`, which may be NULL. For an array, that is the rows that it touches. */
static void print_range(const struct cli *cli, uint64_t address, uint64_t length, const struct mcomp_region_info *region)
{
    char size[UNITS_TEXT_BYTES], where[64];
    const uint64_t offset = region ? address - region->address : 0, end = region ? MIN(offset + length, region->bytes) : 0;
    const uint64_t row_bytes = region && region->dimensions && region->shape[0] ? region->bytes / region->shape[0] : 0;
    const uint64_t first_row = row_bytes ? offset / row_bytes : 0, last_row = row_bytes ? (end - 1) / row_bytes : 0;
    if (cli->json) {
        json_t *line = json_pack("{s:o, s:o}", "address", output_json_number(address), "length", output_json_number(length));
        if (region)
            json_object_update_new(line, json_pack("{s:o, s:o}", "region", output_json_text(NAME_SHOWN(region->name)), "offset", output_json_number(offset)));
        if (row_bytes)
            json_object_update_new(line, json_pack("{s:o, s:o}", "first_row", output_json_number(first_row), "last_row", output_json_number(last_row)));
        (void)output_json_line(line, stdout);
        return;
    }
    printf("0x%016" PRIx64 "  0x%016" PRIx64 "  %-*s", address, address + length - 1, region ? 10 : 0, units_format_bytes(length, size));
    if (!row_bytes)
        snprintf(where, sizeof where, "+%" PRIu64, offset);
    else if (first_row == last_row)
        snprintf(where, sizeof where, "[%" PRIu64 "]", first_row);
    else
        snprintf(where, sizeof where, "[%" PRIu64 ":%" PRIu64 "]", first_row, last_row + 1);
    if (region)
        printf("  %s%s%s", OUTPUT_ESCAPED(NAME_SHOWN(region->name)), where, offset + length > end ? " and beyond" : "");
    putchar('\n');
}

static void take_range(void *arg, uint64_t address, uint64_t length)
{
    struct difference *difference = arg;
    if (!difference->cli->json && difference->ranges == 0)
        printf("%-18s  %-18s  %-10s  %s\n", "FIRST", "LAST", "LENGTH", "REGION");
    print_range(difference->cli, address, length, find_region(difference, address));
    if (ferror(stdout))
        exit(cli_finish_output(difference->cli, CLI_FAILED)); /* the files may be large: nobody needs the rest */
    difference->ranges++;
    difference->bytes += length;
}

static enum cli_exit conclude(const struct difference *difference, uint64_t left, uint64_t right)
{
    const struct cli *cli = difference->cli;
    char bytes[UNITS_TEXT_BYTES], a[UNITS_TEXT_BYTES], b[UNITS_TEXT_BYTES];
    bool same = difference->ranges == 0 && left == right;
    if (cli->json) {
        json_t *sum = json_pack("{s:b, s:o, s:o, s:o, s:o}", "same", same, "ranges", output_json_number(difference->ranges), "bytes",
                                output_json_number(difference->bytes), "left_bytes", output_json_number(left), "right_bytes", output_json_number(right));
        enum cli_exit code = cli_json_done(cli, output_json_line(sum, stdout));
        return same || code != CLI_DONE ? code : CLI_COMPARE_FAILED;
    }
    if (difference->ranges > 0)
        printf("%" PRIu64 " range%s, %s differ\n", difference->ranges, difference->ranges == 1 ? "" : "s", units_format_bytes(difference->bytes, bytes));
    else
        printf("no byte differs\n");
    if (left != right)
        printf("the arrays have %s and %s: only what both have was compared\n", units_format_bytes(left, a), units_format_bytes(right, b));
    return same ? CLI_DONE : CLI_COMPARE_FAILED;
}

static enum cli_exit compare(const struct cli *cli, struct snapshot_reader *left, struct snapshot_reader *right)
{
    struct difference difference = {.cli = cli};
    struct err err;
    for (size_t i = 0; i < 2; i++)
        if (place_read_snapshot_directory(i ? left : right, &difference.directory[i], &err) != MCOMP_OK)
            difference.directory[i] = (struct region_directory){0}; /* the bytes can be compared without it */
    enum mcomp_status status = snapshot_diff(left, right, take_range, &difference, &err);
    for (size_t i = 0; i < 2; i++)
        region_directory_free(&difference.directory[i]);
    if (status != MCOMP_OK)
        return cli_fail_err(cli, &err);
    return conclude(&difference, snapshot_reader_grid_bytes(left), snapshot_reader_grid_bytes(right));
}

struct row_printer {
    const struct cli *cli;
    const char *name; /* the table's name */
    const struct table_format *format;
    bool has_failed;
};

/** Implements row_change_visitor. */
static void print_row(void *arg, struct table_id id, enum row_state state)
{
    struct row_printer *printer = arg;
    json_t *text = id_json(printer->format, id);
    if (!text) {
        printer->has_failed = true;
    } else if (printer->cli->json) {
        printer->has_failed |= !output_json_line(json_pack("{s:o, s:s}", "id", text, "state", row_state_names[state]), stdout);
    } else if (printer->format->id_type == TABLE_TEXT) {
        printf("%-7s  %s", row_state_names[state], OUTPUT_ESCAPED(printer->name));
        printer->has_failed |= !output_json_line(json_pack("[o]", text), stdout);
    } else {
        printf("%-7s  %s[%s]\n", row_state_names[state], OUTPUT_ESCAPED(printer->name), json_string_value(text));
        json_decref(text);
    }
    if (ferror(stdout))
        exit(cli_finish_output(printer->cli, CLI_FAILED)); /* the table may be large, and no reader is left */
}

static enum cli_exit list_changed_rows(const struct cli *cli, struct table_comparison *table, const char *name)
{
    struct row_printer printer = {.cli = cli, .name = name, .format = table->format};
    struct err err;
    if (!table->before.fields && !table->after.fields)
        return cli_quit(cli, CLI_FAILED, "neither snapshot has a table %s", OUTPUT_ESCAPED(name));
    if (!table->format)
        return cli_quit(cli, CLI_FAILED, "table %s has another width or type of ids in B, so its rows cannot be compared", OUTPUT_ESCAPED(name));
    if (table_comparison_run(table, print_row, &printer, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    const uint64_t *rows = table->rows;
    const char *missing_in = !table->before.fields ? "A" : !table->after.fields ? "B" : NULL;
    if (missing_in)
        cli_message(cli, "%s has no table %s", missing_in, OUTPUT_ESCAPED(name));
    if (cli->json) {
        json_t *counts = json_object();
        for (enum row_state state = 0; state < ROW_STATES; state++)
            json_object_set_new(counts, row_state_names[state], json_integer((json_int_t)rows[state]));
        printer.has_failed |= !output_json_line(json_pack("{s:o}", "rows", counts), stdout);
    } else {
        printf("rows: %" PRIu64 " changed, %" PRIu64 " new, %" PRIu64 " gone, %" PRIu64 " the same\n", rows[ROW_CHANGED], rows[ROW_NEW], rows[ROW_GONE],
               rows[ROW_SAME]);
    }
    if (printer.has_failed)
        return cli_json_done(cli, false);
    return missing_in || rows[ROW_CHANGED] || rows[ROW_NEW] || rows[ROW_GONE] ? CLI_COMPARE_FAILED : CLI_DONE;
}

static enum cli_exit compare_table(const struct cli *cli, struct snapshot_reader *left, struct snapshot_reader *right, const char *name)
{
    char region[MCOMP_FULL_NAME_BYTES], stored[MCOMP_REGION_NAME_BYTES];
    struct table_comparison table;
    struct err err;
    snprintf(region, sizeof region, REGION_DICT_PREFIX "%s", name);
    if (strlen(name) > NAME_LENGTH_MAX || !name[0] || !name_encode(region, stored))
        return cli_quit(cli, CLI_USAGE, "--table: " NAME_RULE_TEXT);
    const enum cli_exit code =
        table_comparison_open(&table, left, right, stored, &err) == MCOMP_OK ? list_changed_rows(cli, &table, name) : cli_fail_err(cli, &err);
    table_comparison_close(&table);
    return code;
}

static enum cli_exit run_diff(const struct cli *cli, const void *opaque)
{
    const struct diff_settings *settings = opaque;
    struct snapshot_reader *left = NULL, *right = NULL;
    struct snapshot_argument a, b;
    enum cli_exit code = snapshot_argument_open_reader(cli, settings->left, NULL, &a, &left);
    if (code != CLI_DONE)
        return code;
    code = snapshot_argument_open_reader(cli, settings->right, NULL, &b, &right);
    if (code == CLI_DONE) {
        code = settings->table ? compare_table(cli, left, right, settings->table) : compare(cli, left, right);
        snapshot_reader_close(right);
        snapshot_argument_close(&b);
    }
    snapshot_reader_close(left);
    snapshot_argument_close(&a);
    return code;
}

const struct command command_snapshot_diff = {
    .name = "snapshot diff",
    .summary = "list the addresses at which two snapshots differ",
    .description = "Compare the data of two snapshot files byte by byte, and print the ranges that\n"
                   "differ, with their regions and an array's rows, and their total size. With\n"
                   "--json, each range is printed as a line of its own, followed by the total. Exits\n"
                   "0 if they are equal, 3 if they differ (also in size), 1 if a file cannot be\n"
                   "read. Files need no grid and no configuration; names that 'snapshot list' shows\n"
                   "are fetched from a node that has them.",
    .examples = "  mcomp snapshot diff yesterday.mcsnap today.mcsnap\n"
                "  mcomp --json snapshot diff yesterday.mcsnap today.mcsnap | jq .length\n"
                "  mcomp snapshot diff best newest --table users",
    .options = ARG_TABLE(diff_options),
    .operands = ARG_TABLE(diff_operands),
    .settings_bytes = sizeof(struct diff_settings),
    .run = run_diff,
    .without_grid = true,
};
