/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp load: a file into the grid. */
#include <string.h>

#include "cli/commands.h"
#include "cli/data/larger_file.h"
#include "cli/data/npy_load.h"
#include "cli/data/source.h"
#include "cli/grid_nodes.h"
#include "cli/place.h"
#include "cli/protection.h"
#include "cli/snapshot/dict_image.h"
#include "client/regions/directory_access.h"
#include "mcomp_dict.h"

struct load_settings {
    const char *file;
    struct arg_place at;
    bool npy, raw;
    bool force;
};

static const struct arg_spec options[] = {
    {.name = "npy", .kind = ARG_FLAG, .offset = offsetof(struct load_settings, npy),
     .help = "FILE is a NumPy array: load it into a region of its\ntype and shape, which is created if needed"},
    SOURCE_RAW_OPTION(struct load_settings),
    PROTECTION_FORCE_OPTION(struct load_settings),
};

static const struct arg_spec operands[] = {
    {.name = "FILE", .kind = ARG_FILE, .offset = offsetof(struct load_settings, file), .help = "the file to load, or - for standard input"},
    {.name = "ADDR", .kind = ARG_PLACE, .offset = offsetof(struct load_settings, at),
     .help = "address, or NAME or NAME+OFFSET of a region"},
};

/** The file may be that of a whole grid of another size, whose regions are to be found in this one, too. */
static enum cli_exit adopt_regions(const struct cli *cli, struct mcomp *grid, uint64_t bytes)
{
    struct mcomp_error error = {0};
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    enum mcomp_status status = region_adopt_directory(&call, bytes);
    if (status == MCOMP_OK || status == MCOMP_PERMISSION_DENIED) /* who may not see names has loaded bytes */
        return CLI_DONE;
    return cli_quit(cli, CLI_FAILED, "the data is in the grid, but its named regions are not: %s", error.text);
}

/** Applies protect_structures to a load by address, unless the file is a whole grid. Returns false after reporting a refusal. */
static bool check_structures(const struct cli *cli, struct mcomp *grid, struct source *source, uint64_t address)
{
    bool is_allowed = address == 0 && (source->length == mcomp_size(grid) || larger_file_has_directory(source));
    source->trusts_address = is_allowed;
    if (!is_allowed && !protection_check_range(cli, grid, address, source->length, &is_allowed))
        return false;
    mcomp_set_protect_structures(grid, !is_allowed); /* structures in the file must not stop its later pieces */
    return true;
}

/** Loads a file at address 0, where it may hold a whole grid. */
static enum cli_exit load_grid(const struct cli *cli, struct mcomp *grid, struct source *source, struct arg_place at)
{
    struct larger_file larger = {0};
    struct err err;
    grid_nodes_cover(cli, grid, source->length);
    if (larger_file_fit(&larger, source, grid, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    enum cli_exit code = source_to_grid(cli, grid, source, at, transfer_piece_bulk(grid), "load");
    if (code == CLI_DONE && larger.move.plain_count)
        cli_message(cli, REGION_MOVE_WARNING, larger.move.plain_count);
    region_move_free(&larger.move);
    return code == CLI_DONE && !source->filter ? adopt_regions(cli, grid, source->stored) : code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct load_settings *settings = opaque;
    struct source source;
    struct err err;
    struct mcomp *grid;
    if (settings->npy && settings->raw)
        return cli_quit(cli, CLI_USAGE, "--npy and --raw cannot be combined: use one of them");
    if (settings->npy && (!settings->at.region || strchr(settings->at.region, '+')))
        return cli_quit(cli, CLI_USAGE, "--npy loads an entire region: give its name, without an offset");
    if (source_open_file(&source, settings->file, &err) != MCOMP_OK)
        return cli_fail_err(cli, &err);
    source.is_raw = settings->raw;
    source.trusts_address = settings->force && settings->at.address == 0; /* a whole grid, which may have arrays */
    enum cli_exit code = CLI_FAILED;
    if (cli_open(cli, settings->npy ? 1 : 0, &grid) == MCOMP_OK) {
        mcomp_set_protect_structures(grid, !settings->force);
        mcomp_set_strict_values(grid, false); /* a dictionary's saved values come back unchanged */
        if (settings->npy)
            code = npy_load(cli, grid, &source, settings->at);
        else if (!settings->at.region && !settings->force && !check_structures(cli, grid, &source, settings->at.address))
            code = CLI_FAILED;
        else if (!settings->at.region && settings->at.address == 0)
            code = load_grid(cli, grid, &source, settings->at);
        else if (!settings->at.region || settings->force || !dict_image_load(cli, grid, &source, settings->at.region, &code))
            code = source_to_grid(cli, grid, &source, settings->at, transfer_piece_bulk(grid), "load");
        mcomp_close(grid);
    }
    source_close(&source);
    return code;
}

const struct command command_load = {
    .name = "load",
    .summary = "copy a file into the grid",
    .description = "Copy FILE into the grid, starting at address ADDR, in many pieces at once. Each\n"
                   "piece is written atomically on its node, the file as a whole is not. A file that\n"
                   "does not fit is rejected before anything is written. If FILE has all bytes of a\n"
                   "grid of any size, and ADDR is 0, this grid also gets its named regions.\n"
                   "Ctrl-C stops the copy and reports what was written. --timeout applies to each\n"
                   "piece.",
    .examples = "  mcomp load data.bin 0\n"
                "  zstd -dc data.zst | mcomp load - 64MiB",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct load_settings),
    .run = run,
};
