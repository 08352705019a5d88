/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp save: a range of the grid into a file. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "base/text.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/data/array_region.h"
#include "cli/data/local_file.h"
#include "cli/data/transfer.h"
#include "cli/file_format.h"
#include "cli/output/out.h"
#include "cli/output/output.h"
#include "cli/place.h"
#include "cli/structures/structure.h"
#include "client/regions/directory_access.h"
#include "core/regions/move.h"

struct save_settings {
    struct arg_place at;
    uint64_t length;
    const char *file;
    bool npy, raw;
};

static const struct arg_spec options[] = {
    {.name = "npy", .kind = ARG_FLAG, .offset = offsetof(struct save_settings, npy), .help = "save a region's array as a NumPy file, with its type\nand shape"},
    {.name = "raw", .kind = ARG_FLAG, .offset = offsetof(struct save_settings, raw),
     .help = "write raw bytes, even if FILE is, or is named like, a\n.npy file, a .npz archive or a snapshot"},
};

static const struct arg_spec operands[] = {
    {.name = "ADDR", .kind = ARG_PLACE, .offset = offsetof(struct save_settings, at),
     .help = "address, or NAME or NAME+OFFSET of a region"},
    {.name = "LEN", .kind = ARG_LENGTH, .offset = offsetof(struct save_settings, length),
     .help = "number of bytes, or 'all'; a region needs none"},
    {.name = "FILE", .kind = ARG_FILE, .offset = offsetof(struct save_settings, file), .help = "the file to write, or - for standard output"},
};

struct saver {
    struct output_file file;
    char name[TEXT_QUOTE_BYTES]; /* for messages */
    /* When a whole grid with added nodes is saved, `move` relocates the region directory to the end of the file, where `mcomp load` expects it. */
    struct region_move move;
    struct region_source source;
    bool has_directory;
    uint8_t directory_header[REGION_HEADER_BYTES]; /* the header before the first piece was read */
    uint64_t address; /* grid address of the next piece */
    struct mcomp_region *region; /* owned; NULL for plain addresses */
    struct region_directory regions; /* owned; the directory before the first piece was read, if the range is exactly the initial nodes */
    const uint8_t *header; /* written before the first piece */
    size_t header_bytes;
};

static enum mcomp_status take_bytes(void *self, uint8_t *bytes, size_t *length, struct err *err)
{
    struct saver *saver = self;
    enum mcomp_status status = saver->move.end ? region_move_apply(&saver->move, &saver->source, saver->address, *length, bytes, err) : MCOMP_OK;
    if (status != MCOMP_OK)
        return status;
    saver->address += *length;
    int reason = saver->header_bytes ? out_write_all(saver->file.fd, saver->header, saver->header_bytes) : 0;
    saver->header_bytes = 0;
    if (reason == 0)
        reason = out_write_all(saver->file.fd, bytes, *length);
    return reason == 0 ? MCOMP_OK : err_sys(err, reason, "cannot write to %s", saver->name);
}

static enum mcomp_status report_migration(const char *name, struct mcomp_error *error)
{
    *error = (struct mcomp_error){.status = MCOMP_ABORTED, .node = MCOMP_NO_NODE};
    snprintf(error->text, sizeof error->text, "%s has migrated meanwhile: run the same command again", name);
    return MCOMP_ABORTED;
}

/** Fails the transfer if the structure has left its region, which is then zeroed. */
static void check_structure_stayed(const struct cli *cli, struct mcomp *grid, const struct saver *saver, struct transfer_result *result)
{
    const struct mcomp_region_info *before = mcomp_region_info(saver->region);
    struct mcomp_region *now = NULL;
    enum mcomp_status status = mcomp_region_open(grid, before->name, &now, cli_timeout_ms(cli), &result->error);
    if (status == MCOMP_OK && mcomp_region_info(now)->id == before->id && mcomp_region_info(now)->address != before->address)
        status = report_migration(before->name, &result->error);
    result->end = status == MCOMP_OK ? result->end : TRANSFER_GRID_FAILED;
    mcomp_region_close(now);
}

/** Reads the region directory. Yields an empty one if the grid has none that is valid, since such a grid can be saved, and nothing migrates in it. */
static enum mcomp_status load_regions(const struct cli *cli, struct mcomp *grid, struct region_directory *regions, struct mcomp_error *error)
{
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = error};
    enum mcomp_status status = region_load_directory(&call, regions);
    if (status != MCOMP_OK)
        *regions = (struct region_directory){0};
    return status == MCOMP_NOT_FOUND || status == MCOMP_DATA_LOSS || status == MCOMP_FAILED_PRECONDITION ? MCOMP_OK : status;
}

/** Fails the transfer if a part has migrated or was split. That can happen after all writers have stopped, and the file would then have the part's new
 *  entry, but not its data. Regions that were created, grown in place or dropped do not count. */
static void check_parts_stayed(const struct cli *cli, struct mcomp *grid, const struct saver *saver, struct transfer_result *result)
{
    struct region_directory regions;
    enum mcomp_status status = load_regions(cli, grid, &regions, &result->error);
    for (size_t i = 0; i < saver->regions.count && status == MCOMP_OK; i++) {
        const struct region_entry *before = &saver->regions.entries[i], *now = region_find(&regions, before->info.name);
        if (now && now->info.id == before->info.id && region_is_structure_name(now->info.name) &&
            (now->info.address != before->info.address || !hash_range_equals(now->range, before->range)))
            status = report_migration(now->info.name, &result->error);
    }
    result->end = status == MCOMP_OK ? result->end : TRANSFER_GRID_FAILED;
    region_directory_free(&regions);
}

/** Fails the transfer if the directory has changed. Servers migrate parts to added nodes even if no client writes, and the file could lack such a part. */
static void check_directory_stayed(const struct cli *cli, struct mcomp *grid, const struct saver *saver, struct transfer_result *result)
{
    uint8_t header[REGION_HEADER_BYTES];
    enum mcomp_status status = mcomp_read(grid, region_header_address(mcomp_size(grid)), header, sizeof header, cli_timeout_ms(cli), &result->error);
    if (status == MCOMP_OK && memcmp(header, saver->directory_header, sizeof header) != 0)
        result->error = (struct mcomp_error){.status = status = MCOMP_ABORTED, .node = MCOMP_NO_NODE,
                                             .text = "regions were changed or migrated meanwhile: run the same command again, or take a snapshot"};
    result->end = status == MCOMP_OK ? result->end : TRANSFER_GRID_FAILED;
}

/** The file is open: fill it and put it in place. */
static enum cli_exit fill_file(const struct cli *cli, struct mcomp *grid, const struct transfer_plan *plan, struct saver *saver)
{
    struct transfer_result result;
    struct err err;
    char what[TEXT_QUOTE_BYTES + 48];
    bool to_stdout = saver->file.fd == STDOUT_FILENO;
    enum mcomp_status status = transfer_run(cli, grid, plan, &result);
    if (status == MCOMP_OK && (result.end == TRANSFER_DONE || result.error.status == MCOMP_NOT_FOUND) && saver->region &&
        region_is_structure_name(mcomp_region_info(saver->region)->name))
        check_structure_stayed(cli, grid, saver, &result);
    if (status == MCOMP_OK && result.end == TRANSFER_DONE && saver->regions.count > 0)
        check_parts_stayed(cli, grid, saver, &result);
    if (status == MCOMP_OK && result.end == TRANSFER_DONE && saver->has_directory)
        check_directory_stayed(cli, grid, saver, &result);
    if (status == MCOMP_OK && result.end == TRANSFER_DONE) {
        status = output_file_sync(&saver->file, &err);
        if (status != MCOMP_OK) {
            (void)cli_fail_err(cli, &err);
        } else if (interrupt_take(plan->interrupt)) { /* syncing may take long */
            result.end = TRANSFER_INTERRUPTED;
            result.error = (struct mcomp_error){.status = MCOMP_CANCELLED, .node = MCOMP_NO_NODE, .text = "interrupted"};
        }
    }
    if (status != MCOMP_OK || result.end != TRANSFER_DONE)
        output_file_discard(&saver->file);
    if (status != MCOMP_OK)
        return CLI_FAILED;
    if (result.end != TRANSFER_DONE)
        return transfer_fail(cli, plan, &result);
    if (output_file_commit(&saver->file, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    snprintf(what, sizeof what, "from 0x%" PRIx64 " saved to %s", plan->address, saver->name);
    return to_stdout ? CLI_DONE : transfer_done(cli, plan, &result, what);
}

/** The bytes of one part would be of no use: its keys are those that the number of parts gives it. */
static enum cli_exit refuse_spread(const struct cli *cli, struct mcomp *grid, const char *name)
{
    struct mcomp_region *region;
    struct structure found = {0};
    struct mcomp_error error;
    if (mcomp_region_open(grid, name, &region, cli_timeout_ms(cli), &error) != MCOMP_OK)
        return CLI_DONE; /* place_open() says why */
    bool is_spread = structure_inspect(grid, mcomp_region_info(region), &found, cli_timeout_ms(cli), &error) == MCOMP_OK && found.is_part;
    mcomp_region_close(region);
    if (!is_spread)
        return CLI_DONE;
    return cli_quit(cli, CLI_FAILED, "%s is only a part of a dictionary on several nodes: save its entries with 'mcomp dict save %s FILE'", name,
                    strchr(name, '/') + 1);
}

static enum cli_exit open_and_fill(const struct cli *cli, struct mcomp *grid, const struct transfer_plan *plan, const char *path, struct saver *saver)
{
    struct err err;
    return output_file_open(&saver->file, path, plan->length, 0600, &err) == MCOMP_OK ? fill_file(cli, grid, plan, saver) : cli_fail_err(cli, &err);
}

/** Saves a grid with added nodes as if it had started with all of them. */
static enum cli_exit save_grown_grid(const struct cli *cli, struct mcomp *grid, const struct transfer_plan *plan, const char *path, struct saver *saver)
{
    struct mcomp_error error;
    struct err err;
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    saver->source = region_grid_source(&call);
    if (mcomp_read(grid, region_header_address(mcomp_size(grid)), saver->directory_header, REGION_HEADER_BYTES, call.timeout_ms, &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    enum mcomp_status status = region_move_plan(&saver->move, &saver->source, plan->length, mcomp_segment_size(grid), 0, &err);
    if (status == MCOMP_OK && (status = region_move_check_target(&saver->move, &saver->source, &err)) != MCOMP_OK)
        region_move_free(&saver->move);
    if (status == MCOMP_ALREADY_EXISTS || status == MCOMP_DATA_LOSS || status == MCOMP_FAILED_PRECONDITION)
        cli_message(cli, "warning: the names of regions will work only in a grid with the same segment_size and nodes: %s", err.text);
    else if (status != MCOMP_OK && status != MCOMP_NOT_FOUND)
        return cli_fail_err(cli, &err);
    saver->has_directory = status != MCOMP_NOT_FOUND;
    enum cli_exit code = open_and_fill(cli, grid, plan, path, saver);
    region_move_free(&saver->move);
    return code;
}

static enum cli_exit prepare_npy_header(const struct cli *cli, struct mcomp *grid, struct saver *saver)
{
    static struct npy_array array;
    static uint8_t header[NPY_HEADER_BYTES_MAX];
    enum cli_exit code = array_region_describe(cli, grid, mcomp_region_info(saver->region), &array);
    saver->header = header;
    saver->header_bytes = code == CLI_DONE ? npy_header_format(&array, header) : 0;
    return code;
}

/** Refuses to write a file whose readers expect a format that the range does not have. */
static enum cli_exit check_format(const struct cli *cli, struct mcomp *grid, const char *path, const struct saver *saver, uint64_t address, uint64_t length)
{
    uint8_t head[FILE_FORMAT_HEAD_BYTES];
    struct mcomp_error error;
    const size_t bytes = length < sizeof head ? length : sizeof head;
    const struct file_format *expected = file_format_from_output(path);
    if (!expected)
        return CLI_DONE;
    enum mcomp_status status =
        saver->region ? mcomp_region_read(saver->region, address - mcomp_region_info(saver->region)->address, head, bytes, cli_timeout_ms(cli), &error)
                      : mcomp_read(grid, address, head, bytes, cli_timeout_ms(cli), &error);
    if (status != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (file_format_from_head(head, bytes) == expected)
        return CLI_DONE;
    struct err err;
    (void)err_set(&err, MCOMP_INVALID_ARGUMENT, "%s would get raw bytes, and could not be read as %s: %s, or add --raw", saver->name, expected->description,
                  expected->save_remedy);
    return cli_fail_err(cli, &err);
}

static enum cli_exit save_grid(const struct cli *cli, struct mcomp *grid, const struct save_settings *settings, struct saver *saver)
{
    struct interrupt interrupt;
    struct arg_place at = settings->at;
    uint64_t length = settings->length;
    enum cli_exit placed = at.region ? refuse_spread(cli, grid, at.region) : CLI_DONE;
    if (placed == CLI_DONE)
        placed = place_open(cli, grid, &at, &length, &saver->region);
    if (placed == CLI_DONE && settings->npy)
        placed = prepare_npy_header(cli, grid, saver);
    else if (placed == CLI_DONE && !settings->raw)
        placed = check_format(cli, grid, settings->file, saver, at.address, length);
    if (placed != CLI_DONE)
        return placed;
    struct transfer_plan plan = {
        .direction = TRANSFER_FROM_GRID,
        .region = saver->region,
        .address = at.address,
        .length = length,
        .piece = transfer_piece_bulk(grid),
        .title = "save",
        .interrupt = &interrupt,
        .move = take_bytes,
        .self = saver,
    };
    struct mcomp_error error;
    struct err err;
    if (plan.address == 0 && plan.length == mcomp_size(grid) && load_regions(cli, grid, &saver->regions, &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (interrupt_open(&interrupt, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    bool is_grown_grid = plan.address == 0 && plan.length == mcomp_total_size(grid) && plan.length > mcomp_size(grid);
    enum cli_exit code = (is_grown_grid ? save_grown_grid : open_and_fill)(cli, grid, &plan, settings->file, saver);
    interrupt_close(&interrupt);
    return code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct save_settings *settings = opaque;
    struct saver saver = {0};
    struct mcomp *grid;
    bool to_stdout = strcmp(settings->file, "-") == 0;
    if (settings->npy && settings->raw)
        return cli_quit(cli, CLI_USAGE, "--npy and --raw cannot be combined: use one of them");
    if (settings->npy && (!settings->at.region || strchr(settings->at.region, '+') || settings->length != ARG_ALL))
        return cli_quit(cli, CLI_USAGE, "--npy saves an entire region: give its name, without an offset or length");
    const struct file_format *expected = settings->npy ? file_format_from_output(settings->file) : NULL;
    if (expected && strcmp(expected->suffix, ".npy") != 0)
        return cli_quit(cli, CLI_USAGE, "--npy writes a .npy file, but FILE is, or is named like, %s: choose another name", expected->description);
    if (to_stdout && cli->json)
        return cli_quit(cli, CLI_USAGE, "FILE - and --json both use standard output: choose one");
    if (to_stdout && cli->out_terminal)
        return cli_quit(cli, CLI_USAGE, "standard output is a terminal: name a file, use a pipe, or look at the bytes with 'mcomp read'");
    if (to_stdout)
        snprintf(saver.name, sizeof saver.name, "standard output");
    else
        (void)text_quote(settings->file, saver.name);
    if (cli_open(cli, 0, &grid) != MCOMP_OK)
        return CLI_FAILED;
    enum cli_exit code = save_grid(cli, grid, settings, &saver);
    mcomp_region_close(saver.region);
    region_directory_free(&saver.regions);
    mcomp_close(grid);
    return code;
}

const struct command command_save = {
    .name = "save",
    .summary = "copy a range of the grid into a file",
    .description = "Copy LEN bytes, starting at address ADDR, into FILE, in many pieces at once.\n"
                   "Each piece is read at a single instant, the range as a whole is not. FILE is\n"
                   "created or replaced only when all of its data is on disk.\n"
                   "Ctrl-C stops the copy and leaves no file behind. --timeout applies to each\n"
                   "piece.",
    .examples = "  mcomp save 0 64MiB node-0.bin\n"
                "  mcomp save 0 all grid.bin\n"
                "  mcomp save 0 all - | zstd > grid.zst",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct save_settings),
    .run = run,
};
