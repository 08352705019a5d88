/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp table save and table load: a table as two .npy files, one of ids and one of rows, and a
 *  JSON file with what determines its missing rows. */
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/crc32.h"
#include "base/crc32c.h"
#include "base/file_permissions.h"
#include "base/le.h"
#include "base/minmax.h"
#include "cli/commands.h"
#include "cli/data/local_file.h"
#include "cli/data/npy_header.h"
#include "cli/interrupt.h"
#include "cli/output/output.h"
#include "cli/snapshot/snapshot_argument.h"
#include "cli/table/restore_table.h"
#include "cli/table/seed_file.h"
#include "core/regions/format.h"
#include "restore/tables/stored_table.h"

#define BATCH_BYTES (8u << 20)
#define HEADER_BYTES 128u /* Of each file that is saved, whatever its shape. */
#define CHARACTER_BYTES 4u

/* The nodes list ids by their hashes. Loaded in that order, they would fill some parts of a table long before the
 * others, and it would need more space. So a table is saved in several passes, each with an even share of all parts. */
#define SAVE_PASSES 8u

enum { IDS, ROWS };

struct settings {
    const char *name, *files[2], *snapshot;
};

static const struct arg_spec save_options[] = {
    {.name = "snapshot",
     .letter = 's',
     .kind = ARG_FILE,
     .value = "FILE",
     .offset = offsetof(struct settings, snapshot),
     .help = SNAPSHOT_ARGUMENT_HELP},
};

static const struct arg_spec operands[] = {
    {.name = "NAME", .kind = ARG_TEXT, .offset = offsetof(struct settings, name), .help = "the table"},
    {.name = "IDS", .kind = ARG_FILE, .offset = offsetof(struct settings, files[IDS]), .help = "a .npy file of N ids"},
    {.name = "ROWS",
     .kind = ARG_FILE,
     .offset = offsetof(struct settings, files[ROWS]),
     .help = "a .npy file of N rows"},
};

static size_t batch_rows(const struct table_format *format)
{
    return BATCH_BYTES / (format->width * sizeof(float) + table_listed_bytes_max(format));
}

static enum cli_exit report(const struct cli *cli, const char *name, const char *verb, uint64_t rows)
{
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o, s:o}", "table", output_json_text(name), "rows",
                                                        output_json_number(rows))));
    cli_message(cli, "%s %" PRIu64 " row%s", verb, rows, rows == 1 ? "" : "s");
    return CLI_DONE;
}

/* ---- save ---- */

struct save {
    struct mcomp_table *table; /* The source, unless that is `stored`. */
    struct stored_table stored;
    const struct table_format *format;
    uint64_t table_id; /* See table_get_seed(). */
    uint32_t timeout_ms, pass;
    float *weights; /* This and the next hold a batch. */
    uint8_t *found;
    struct output_file files[2];
    FILE *streams[2];
    uint32_t characters; /* Of the longest text id. */
    uint32_t checksum;   /* The CRC-32C of the rows that have been written. */
    uint64_t rows;
    struct npy_array array;
    uint8_t header[NPY_HEADER_BYTES_MAX];
};

/** Converts a text id to UTF-32, and returns the number of characters. */
static uint32_t decode_text(struct table_id id, uint32_t characters[TABLE_TEXT_BYTES_MAX])
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < id.bytes; i++) {
        uint8_t byte = id.data[i];
        if (count > 0 && byte >> 6 == 2)
            characters[count - 1] = characters[count - 1] << 6 | (byte & 0x3fu);
        else
            characters[count++] = byte & (byte < 0x80 ? 0x7fu : byte < 0xe0 ? 0x1fu : byte < 0xf0 ? 0xfu : 0x7u);
    }
    return count;
}

/** Implements table_row_visitor. */
static void write_row(void *arg, struct table_id id, const float *row)
{
    struct save *save = arg;
    const struct table_format *format = save->format;
    uint32_t characters[TABLE_TEXT_BYTES_MAX];
    uint8_t halves[2 * TABLE_WIDTH_MAX];
    if (format->id_type == TABLE_TEXT) {
        memset(characters, 0, save->characters * sizeof *characters);
        if (decode_text(id, characters) > save->characters)
            return; /* The row was added after the ids were measured, so it need not be saved. */
        fwrite(characters, CHARACTER_BYTES, save->characters, save->streams[IDS]);
    } else {
        fwrite(id.data, 1, id.bytes, save->streams[IDS]);
    }
    const bool is_half = format->weight_type == TABLE_FLOAT16;
    if (is_half)
        (void)!table_encode(TABLE_FLOAT16, row, format->width, halves);
    const void *data = is_half ? (const void *)halves : row;
    const size_t bytes = format->width * (is_half ? 2 : sizeof *row);
    fwrite(data, 1, bytes, save->streams[ROWS]);
    save->checksum = crc32c(save->checksum, data, bytes);
    save->rows++;
}

/** Implements table_row_visitor. */
static void measure_id(void *arg, struct table_id id, const float *row UNUSED)
{
    struct save *save = arg;
    uint32_t characters[TABLE_TEXT_BYTES_MAX];
    const uint32_t length = decode_text(id, characters);
    save->characters = MAX(length, save->characters);
}

/** Implements table_id_visitor. */
static enum mcomp_status measure_ids(void *arg, struct table_id *ids, size_t count, struct mcomp_error *error UNUSED)
{
    for (size_t i = 0; i < count; i++)
        measure_id(arg, ids[i], NULL);
    return MCOMP_OK;
}

/** Implements table_id_visitor: writes the rows that belong to the current pass. */
static enum mcomp_status write_rows(void *arg, struct table_id *ids, size_t listed, struct mcomp_error *error)
{
    struct save *save = arg;
    const struct table_format *format = save->format;
    size_t batch = batch_rows(format), total = 0;
    for (size_t i = 0; i < listed; i++)
        if (crc32_compute(ids[i].data, ids[i].bytes) % SAVE_PASSES == save->pass)
            ids[total++] = ids[i];
    for (size_t first = 0; first < total; first += batch) {
        size_t count = MIN(total - first, batch);
        if (table_gather(save->table, ids + first, count, save->weights, save->found, save->timeout_ms, error) !=
            MCOMP_OK)
            return error->status;
        for (size_t i = 0; i < count; i++)
            if (save->found[i])
                write_row(save, ids[first + i], save->weights + i * format->width);
    }
    return MCOMP_OK;
}

/** Writes a file's header, and leaves the position after it. */
static enum mcomp_status write_header(struct save *save, unsigned which, struct err *err)
{
    const struct table_format *format = save->format;
    struct npy_array *array = &save->array;
    FILE *stream = save->streams[which];
    if (which == ROWS)
        snprintf(array->type, sizeof array->type, "<f%c", format->weight_type == TABLE_FLOAT16 ? '2' : '4');
    else if (format->id_type == TABLE_TEXT)
        snprintf(array->type, sizeof array->type, "<U%u", (uint16_t)save->characters);
    else
        snprintf(array->type, sizeof array->type, "<%c8", format->id_type == TABLE_INT64 ? 'i' : 'u');
    array->dimensions = which == ROWS ? 2 : 1;
    array->shape[0] = save->rows;
    array->shape[1] = format->width;
    size_t bytes = npy_header_format(array, save->header);
    MC_ASSERT(bytes == HEADER_BYTES);
    if (fseek(stream, 0, SEEK_SET) != 0 || fwrite(save->header, 1, bytes, stream) != bytes || fflush(stream) != 0 ||
        ferror(stream))
        return err_path(err, errno, save->files[which].path, "cannot write %s", save->files[which].path);
    return MCOMP_OK;
}

static enum mcomp_status open_output(struct save *save, unsigned which, const char *path, struct err *err)
{
    enum mcomp_status status = output_file_open(&save->files[which], path, 0, 0600, err);
    if (status != MCOMP_OK)
        return status;
    int fd = dup(save->files[which].fd);
    save->streams[which] = fd < 0 ? NULL : fdopen(fd, "w");
    if (save->streams[which])
        return write_header(save, which, err);
    status = err_path(err, errno, path, "cannot write %s", path);
    if (fd >= 0)
        close(fd);
    output_file_discard(&save->files[which]);
    return status;
}

static bool is_same_file(const char *first, const char *second)
{
    struct stat one, other;
    return stat(first, &one) == 0 && stat(second, &other) == 0 && one.st_dev == other.st_dev &&
           one.st_ino == other.st_ino;
}

/** Refuses a file for the ids that the rows or their seed would replace. A different spelling of the same path is
 *  recognized only once the file exists. */
static enum cli_exit check_files_differ(const struct cli *cli, const struct settings *settings)
{
    char seed_path[SEED_FILE_PATH_BYTES];
    const char *ids = settings->files[IDS], *rows = settings->files[ROWS];
    if (!strcmp(ids, rows) || !strcmp(ids, "-") || !strcmp(rows, "-") || is_same_file(ids, rows))
        return cli_quit(cli, CLI_USAGE, "the ids and the rows need a file each");
    if (!strcmp(ids, seed_file_format_path(rows, seed_path)) || is_same_file(ids, seed_path))
        return cli_quit(cli, CLI_USAGE, "ROWS.json gets the table's seed: give the ids another file");
    return CLI_DONE;
}

/** Passes all rows to write_row(), or without `writes` all ids to measure_id(). */
static enum cli_exit read_source(const struct cli *cli, struct save *save, bool writes)
{
    struct mcomp_error error;
    struct err err;
    if (!save->table)
        return stored_table_visit(&save->stored, (struct hash_range){0, UINT32_MAX}, writes,
                                  writes ? write_row : measure_id, save, &err) == MCOMP_OK
                   ? CLI_DONE
                   : cli_fail_err(cli, &err);
    for (save->pass = 0; save->pass < (writes ? SAVE_PASSES : 1); save->pass++)
        if (table_scan_ids(save->table, writes ? write_rows : measure_ids, save, save->timeout_ms, &error) !=
                MCOMP_OK ||
            table_check_seed(save->table, save->table_id, &error) != MCOMP_OK)
            return cli_fail(cli, &error, false);
    return CLI_DONE;
}

static enum cli_exit save_table(const struct cli *cli, const struct settings *settings, struct save *save)
{
    struct err err;
    save->characters = 1;
    enum cli_exit code = save->format->id_type == TABLE_TEXT ? read_source(cli, save, false) : CLI_DONE;
    if (code != CLI_DONE)
        return code;
    if (open_output(save, IDS, settings->files[IDS], &err) != MCOMP_OK ||
        open_output(save, ROWS, settings->files[ROWS], &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    code = read_source(cli, save, true);
    if (code != CLI_DONE)
        return code;
    for (unsigned which = IDS; which <= ROWS; which++)
        if (write_header(save, which, &err) != MCOMP_OK || output_file_sync(&save->files[which], &err) != MCOMP_OK)
            return cli_fail_err(cli, &err);
    for (unsigned which = IDS; which <= ROWS; which++) {
        if (which == ROWS && check_files_differ(cli, settings) != CLI_DONE) /* the ids' file exists only now */
            return CLI_USAGE;
        fclose(save->streams[which]);
        save->streams[which] = NULL;
        if (output_file_commit(&save->files[which], &err) != MCOMP_OK)
            return cli_fail_err(cli, &err);
    }
    if (seed_file_write(settings->files[ROWS], save->checksum, save->format, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    return report(cli, settings->name, "saved", save->rows);
}

static enum cli_exit open_and_save(const struct cli *cli, const struct settings *settings, struct save *save,
                                   struct mcomp *grid, const char *name)
{
    struct mcomp_error error;
    if (mcomp_table_open(grid, name, &save->table, save->timeout_ms, &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    save->format = &save->table->format;
    save->table_id = table_get_seed(save->table);
    save->weights = calloc(batch_rows(save->format), save->format->width * sizeof(float));
    save->found = malloc(batch_rows(save->format));
    const enum cli_exit code =
        save->weights && save->found ? save_table(cli, settings, save) : cli_quit(cli, CLI_FAILED, "out of memory");
    free(save->weights);
    free(save->found);
    mcomp_table_close(save->table);
    return code;
}

/** Saves a table of the running grid. With a snapshot, which must be a label, that is a temporary copy from it. */
static enum cli_exit save_live_table(const struct cli *cli, const struct settings *settings, struct save *save)
{
    struct mcomp *grid;
    enum cli_exit code = cli_connect(cli);
    if (code != CLI_DONE || cli_open(cli, settings->snapshot ? 0 : 1, &grid) != MCOMP_OK)
        return code != CLI_DONE ? code : CLI_FAILED;
    save->timeout_ms = cli_timeout_ms(cli);
    struct table_staging copy = {
        .grid = grid, .timeout_ms = save->timeout_ms, .name = settings->name, .owner = TEMPORARY_OF_NAMED_USER};
    if (settings->snapshot)
        code = restore_table_temporarily(cli, &copy, settings->snapshot);
    if (code == CLI_DONE)
        code = open_and_save(cli, settings, save, grid,
                             settings->snapshot ? table_staging_get_name(&copy) : settings->name);
    table_staging_close(&copy);
    mcomp_close(grid);
    return code;
}

static enum cli_exit save_stored_table(const struct cli *cli, const struct settings *settings, struct save *save)
{
    char region[MCOMP_REGION_NAME_BYTES];
    const struct snapshot_part part = {
        .location.region = region, .length = ARG_ALL, .whole_structure = true, .has_fallback = true};
    struct snapshot_argument argument;
    struct snapshot_reader *reader;
    struct err err;
    if (table_encode_name(settings->name, region, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "%s", err.text);
    if (is_same_file(settings->snapshot, settings->files[IDS]) ||
        is_same_file(settings->snapshot, settings->files[ROWS]))
        return cli_quit(cli, CLI_USAGE,
                        "that would overwrite the snapshot: give the ids and the rows files of their own");
    enum cli_exit code = snapshot_argument_open_reader(cli, settings->snapshot, &part, &argument, &reader);
    if (argument.is_denied)
        return save_live_table(cli, settings, save);
    if (code != CLI_DONE)
        return code;
    if (!cli->json && strcmp(settings->snapshot, argument.name) != 0)
        cli_message(cli, "using snapshot %s", argument.name);
    save->format = &save->stored.format;
    code = stored_table_open(&save->stored, reader, region, &err) == MCOMP_OK
               ? save_table(cli, settings, save)
               : snapshot_argument_fail(cli, &argument, &err);
    snapshot_reader_close(reader);
    snapshot_argument_close(&argument);
    return code;
}

static enum cli_exit run_save(const struct cli *cli, const void *opaque)
{
    const struct settings *settings = opaque;
    if (check_files_differ(cli, settings) != CLI_DONE)
        return CLI_USAGE;
    struct save *save = calloc(1, sizeof *save);
    if (!save)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    const enum cli_exit code = (settings->snapshot ? save_stored_table : save_live_table)(cli, settings, save);
    for (unsigned which = IDS; which <= ROWS; which++) {
        if (save->streams[which]) {
            fclose(save->streams[which]);
            output_file_discard(&save->files[which]);
        }
    }
    free(save);
    return code;
}

const struct command command_table_save = {
    .name = "table save",
    .summary = "write a table's ids and weights to .npy files",
    .description = "Write the ids of table NAME to the file IDS, and their weights to ROWS in the\n"
                   "same order. ROWS.json gets the seed and scale of its missing rows. The\n"
                   "optimizer's state is left out: a snapshot has it. With --snapshot, save the\n"
                   "table as it was at one instant, even while programs train it.",
    .examples = "  mcomp table save users ids.npy rows.npy\n"
                "  mcomp table save --snapshot best users ids.npy rows.npy",
    .options = ARG_TABLE(save_options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct settings),
    .run = run_save,
    .without_grid = true,
};

/* ---- load ---- */

struct mapped_array {
    struct npy_array array;
    uint8_t *file;
    uint64_t length;
    const uint8_t *data;
    uint64_t item_bytes;
};

struct load {
    struct mapped_array inputs[2];
    struct table_format format; /* What the files suggest, and then the table's. */
    struct mcomp_table *table;
    struct table_staging staging; /* Has a table if that is new. */
    struct interrupt interrupt;   /* Is open while a table is staged. */
    const char *rows_path;
    struct table_id *ids; /* This and the next two hold a batch. */
    uint8_t *id_bytes;
    float *rows;
};

static enum mcomp_status map_array(const char *path, struct mapped_array *input, struct err *err)
{
    int fd;
    size_t data_at;
    enum mcomp_status status = input_file_open(path, &fd, &input->length, err);
    if (status != MCOMP_OK)
        return status;
    void *file = mmap(NULL, input->length, PROT_READ, MAP_PRIVATE, fd, 0);
    input_file_close(fd);
    if (file == MAP_FAILED)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s is %s", path,
                       input->length ? "not a regular .npy file" : "empty: write it with numpy.save()");
    input->file = file;
    struct err cause;
    if (npy_header_parse(file, input->length, &input->array, &data_at, &cause) != MCOMP_OK)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s: %s", path, cause.text);
    input->data = input->file + data_at;
    input->item_bytes = region_type_bytes(input->array.type);
    return MCOMP_OK;
}

/** Checks the types and shapes, and sets the format for a new table. */
static enum mcomp_status check_arrays(struct load *load, struct err *err)
{
    const struct npy_array *ids = &load->inputs[IDS].array, *rows = &load->inputs[ROWS].array;
    bool is_integer = ids->type[1] == 'i' || ids->type[1] == 'u';
    if (ids->dimensions != 1 || ids->type[0] == '>' || !(is_integer || ids->type[1] == 'U') ||
        (is_integer && load->inputs[IDS].item_bytes > TABLE_INTEGER_BYTES))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the ids must be a list of little-endian integers or strings");
    if (rows->dimensions != 2 || strncmp(rows->type, "<f", 2) != 0 || load->inputs[ROWS].item_bytes > sizeof(double) ||
        rows->shape[1] == 0 || rows->shape[1] > TABLE_WIDTH_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the rows must be a matrix of little-endian floats, with 1 to %u columns", TABLE_WIDTH_MAX);
    if (ids->shape[0] != rows->shape[0])
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there are %" PRIu64 " ids, but %" PRIu64 " rows", ids->shape[0],
                       rows->shape[0]);
    load->format =
        (struct table_format){.width = (uint32_t)rows->shape[1],
                              .id_type = !is_integer                     ? TABLE_TEXT
                                         : strcmp(ids->type, "<u8") == 0 ? TABLE_UINT64
                                                                         : TABLE_INT64,
                              .weight_type = load->inputs[ROWS].item_bytes == 2 ? TABLE_FLOAT16 : TABLE_FLOAT32};
    return MCOMP_OK;
}

/** Converts an id of the file to `out`. The result is empty if the table cannot have it. */
static struct table_id convert_id(const struct load *load, uint64_t index, uint8_t *out)
{
    const struct mapped_array *input = &load->inputs[IDS];
    const uint8_t *item = input->data + index * input->item_bytes;
    uint64_t bytes = input->item_bytes;
    if (load->format.id_type != TABLE_TEXT) {
        bool is_signed = input->array.type[1] == 'i';
        memset(out, is_signed && item[bytes - 1] >> 7 ? 0xff : 0, TABLE_INTEGER_BYTES);
        memcpy(out, item, bytes);
        bool fits = is_signed == (load->format.id_type == TABLE_INT64) || !(out[TABLE_INTEGER_BYTES - 1] >> 7);
        return (struct table_id){out, fits ? TABLE_INTEGER_BYTES : 0};
    }
    while (bytes > 0 && le32_get(item + bytes - CHARACTER_BYTES) == 0)
        bytes -= CHARACTER_BYTES;
    uint32_t length = 0;
    for (uint64_t at = 0; at < bytes; at += CHARACTER_BYTES) {
        uint32_t code = le32_get(item + at), extra = code < 0x80 ? 0 : code < 0x800 ? 1 : code < 0x10000 ? 2 : 3;
        if (code > 0x10ffff || length + extra >= TABLE_TEXT_BYTES_MAX)
            return (struct table_id){out, 0};
        out[length++] = (uint8_t)(extra ? 0xff80u >> extra | code >> 6 * extra : code);
        while (extra-- > 0)
            out[length++] = (uint8_t)(0x80 | (code >> 6 * extra & 0x3f));
    }
    return (struct table_id){out, length};
}

/** Returns a row of the file. One in Fortran order, as pandas has them, is first gathered in `buffer`. */
static const uint8_t *get_row(const struct mapped_array *input, uint64_t index, uint8_t *buffer)
{
    uint64_t rows = input->array.shape[0], width = input->array.shape[1], size = input->item_bytes;
    if (!input->array.is_fortran_order)
        return input->data + index * width * size;
    for (uint64_t column = 0; column < width; column++)
        memcpy(buffer + column * size, input->data + (column * rows + index) * size, size);
    return buffer;
}

/** Converts and checks a range of ids and rows. */
static enum mcomp_status convert_batch(struct load *load, uint64_t first, size_t count, struct err *err)
{
    const struct mapped_array *input = &load->inputs[ROWS];
    const struct table_format *format = &load->format;
    uint8_t stored[TABLE_WIDTH_MAX * sizeof(float)], gathered[TABLE_WIDTH_MAX * sizeof(double)];
    for (size_t i = 0; i < count; i++) {
        const uint8_t *item = get_row(input, first + i, gathered);
        float *row = load->rows + i * format->width;
        load->ids[i] = convert_id(load, first + i, load->id_bytes + i * table_listed_bytes_max(format));
        if (!table_id_is_valid(format, load->ids[i]))
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "the table cannot have the id at index %" PRIu64 "; nothing was changed", first + i);
        for (uint32_t column = 0; column < format->width && input->item_bytes == sizeof(double); column++) {
            double number;
            memcpy(&number, item + column * sizeof number, sizeof number);
            row[column] = (float)number;
        }
        if (input->item_bytes != sizeof(double))
            table_decode(input->item_bytes == 2 ? TABLE_FLOAT16 : TABLE_FLOAT32, item, format->width, row);
        if (!table_is_finite(row, format->width) || !table_encode(format->weight_type, row, format->width, stored))
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "the row at index %" PRIu64 " has NaN or too large a number; nothing was changed",
                           first + i);
    }
    return MCOMP_OK;
}

/** Converts all rows, and writes them unless `only_checks` is set. */
static enum cli_exit pass_over_rows(const struct cli *cli, struct load *load, bool only_checks)
{
    uint64_t total = load->inputs[IDS].array.shape[0], batch = batch_rows(&load->format);
    struct mcomp_error error;
    struct err err;
    for (uint64_t first = 0; first < total; first += batch) {
        size_t count = MIN(total - first, batch);
        if (convert_batch(load, first, count, &err) != MCOMP_OK)
            return cli_fail_err(cli, &err);
        if (load->staging.table &&
            table_staging_write(&load->staging, TABLE_ASSIGN, load->ids, count, load->rows, &error) != MCOMP_OK) {
            cli_message(cli, "the table was not created");
            return cli_fail(cli, &error, false);
        }
        if (!only_checks && load->table &&
            table_write(load->table, TABLE_ASSIGN, load->ids, count, load->rows, cli_timeout_ms(cli), &error) !=
                MCOMP_OK) {
            cli_message(cli, "the first %" PRIu64 " rows were loaded, and perhaps some others", first);
            return cli_fail(cli, &error, false);
        }
    }
    return CLI_DONE;
}

/** Creates a missing table under its real name. */
static enum cli_exit create_visible_table(const struct cli *cli, struct load *load)
{
    struct table_staging *staging = &load->staging;
    struct mcomp_error error;
    table_staging_close(staging);
    interrupt_close(&load->interrupt);
    return table_open(staging->grid, staging->name, &load->format, &load->table, staging->timeout_ms, &error) ==
                   MCOMP_OK
               ? pass_over_rows(cli, load, false)
               : cli_fail(cli, &error, false);
}

/** Fills a missing table under a temporary name, and renames it. If the user's rights or the servers' version do not
 *  allow that, fills it under its real name. */
static enum cli_exit create_table(const struct cli *cli, struct load *load, struct mcomp *grid, const char *name)
{
    const struct mapped_array *rows = &load->inputs[ROWS];
    const uint64_t bytes = rows->array.shape[0] * rows->array.shape[1] * rows->item_bytes;
    struct mcomp_error error;
    struct err err;
    bool is_stale;
    if (seed_file_read(load->rows_path, rows->data, bytes, &load->format, &is_stale, &err) != MCOMP_OK ||
        interrupt_open(&load->interrupt, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    if (is_stale)
        cli_message(cli, "warning: %s.json was saved with other rows, so the table does not get its seed and scale",
                    OUTPUT_ESCAPED(load->rows_path));
    load->staging = (struct table_staging){.grid = grid,
                                           .timeout_ms = cli_timeout_ms(cli),
                                           .name = name,
                                           .check = restore_table_check_interrupt,
                                           .arg = &load->interrupt};
    mcomp_set_protect_structures(grid, false);
    enum mcomp_status status = table_staging_open(&load->staging, &load->format, 0, &error);
    if (status == MCOMP_PERMISSION_DENIED) {
        table_staging_close(&load->staging);
        load->staging.owner = TEMPORARY_OF_NAMED_USER;
        status = table_staging_open(&load->staging, &load->format, 0, &error);
    }
    if (status != MCOMP_OK)
        return status == MCOMP_PERMISSION_DENIED ? create_visible_table(cli, load) : cli_fail(cli, &error, false);
    const enum cli_exit code = pass_over_rows(cli, load, false);
    if (code != CLI_DONE || table_staging_commit(&load->staging, false, &error) == MCOMP_OK)
        return code;
    if (error.status == MCOMP_ALREADY_EXISTS)
        return cli_quit(cli, CLI_FAILED, "a program has just created the table, so nothing was loaded: try again");
    return error.status == MCOMP_UNIMPLEMENTED ? create_visible_table(cli, load) : cli_fail(cli, &error, false);
}

static enum cli_exit load_table(const struct cli *cli, struct mcomp *grid, const char *name, struct load *load)
{
    struct mcomp_error error;
    enum mcomp_status status = mcomp_table_open(grid, name, &load->table, cli_timeout_ms(cli), &error);
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
        return cli_fail(cli, &error, false);
    const struct table_format *format = load->table ? &load->table->format : &load->format;
    if (format->width != load->format.width || (format->id_type == TABLE_TEXT) != (load->format.id_type == TABLE_TEXT))
        return cli_quit(cli, CLI_FAILED, "the files do not suit the table, which has %s ids and %" PRIu32 " columns",
                        format->id_type == TABLE_TEXT ? "text" : "integer", format->width);
    if (load->table)
        load->format = *format;
    size_t batch = batch_rows(format);
    load->ids = calloc(batch, sizeof *load->ids);
    load->id_bytes = calloc(batch, table_listed_bytes_max(format));
    load->rows = calloc(batch, format->width * sizeof(float));
    if (!load->ids || !load->id_bytes || !load->rows)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    enum cli_exit code = pass_over_rows(cli, load, true);
    if (code == CLI_DONE)
        code = load->table ? pass_over_rows(cli, load, false) : create_table(cli, load, grid, name);
    return code == CLI_DONE ? report(cli, name, "loaded", load->inputs[IDS].array.shape[0]) : code;
}

static enum cli_exit run_load(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct settings *settings = opaque;
    struct load *load = calloc(1, sizeof *load);
    struct err err;
    if (!load)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    load->interrupt.fd = -1;
    load->rows_path = settings->files[ROWS];
    bool is_valid = map_array(settings->files[IDS], &load->inputs[IDS], &err) == MCOMP_OK &&
                    map_array(settings->files[ROWS], &load->inputs[ROWS], &err) == MCOMP_OK &&
                    check_arrays(load, &err) == MCOMP_OK;
    enum cli_exit code = is_valid ? load_table(cli, grid, settings->name, load) : cli_fail_err(cli, &err);
    for (unsigned which = IDS; which <= ROWS; which++)
        if (load->inputs[which].file)
            munmap(load->inputs[which].file, load->inputs[which].length);
    mcomp_table_close(load->table);
    table_staging_close(&load->staging);
    if (load->interrupt.fd >= 0)
        interrupt_close(&load->interrupt);
    free(load->ids);
    free(load->id_bytes);
    free(load->rows);
    free(load);
    return code;
}

const struct command command_table_load = {
    .name = "table load",
    .summary = "set a table's weights from .npy files",
    .description = "Set the weights of the ids in the file IDS to the rows in ROWS. Other rows, and\n"
                   "the optimizer's state, stay. A missing table is created without an optimizer,\n"
                   "and with the seed and scale in ROWS.json, if 'table save' wrote both files.",
    .examples = "  mcomp table load users ids.npy rows.npy",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct settings),
    .run_on_grid = run_load,
    .sessions = 1,
};
