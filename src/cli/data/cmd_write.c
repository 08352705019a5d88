/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp write: bytes from standard input, a file or the command line into the grid. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/commands.h"
#include "cli/data/local_file.h"
#include "cli/data/source.h"
#include "cli/data/transfer.h"
#include "cli/output/output.h"
#include "cli/protection.h"

struct write_settings {
    struct arg_place at;
    const char *text, *hex, *file;
    bool raw, force;
};

static const struct arg_spec options[] = {
    {.name = "text", .kind = ARG_TEXT, .value = "STRING", .offset = offsetof(struct write_settings, text), .help = "store this text, without a newline"},
    {.name = "hex", .kind = ARG_TEXT, .value = "DIGITS", .offset = offsetof(struct write_settings, hex),
     .help = "store these bytes: pairs of hexadecimal digits, with\n"
             "optional spaces between them"},
    {.name = "file", .kind = ARG_FILE, .value = "FILE", .offset = offsetof(struct write_settings, file), .help = "store the contents of FILE"},
    SOURCE_RAW_OPTION(struct write_settings),
    PROTECTION_FORCE_OPTION(struct write_settings),
};

static const struct arg_spec operands[] = {
    {.name = "ADDR", .kind = ARG_PLACE, .offset = offsetof(struct write_settings, at),
     .help = "address, or NAME or NAME+OFFSET of a region"},
};

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct write_settings *settings = opaque;
    struct source source;
    struct err err;
    struct mcomp *grid;
    if (!!settings->text + !!settings->hex + !!settings->file > 1)
        return cli_quit(cli, CLI_USAGE, "--text, --hex and --file cannot be combined: use one of them, or none to write standard input");
    if (settings->hex && source_check_hex(settings->hex, &err) != MCOMP_OK)
        return cli_quit(cli, CLI_USAGE, "--hex: %s", err.text);
    enum mcomp_status status = settings->text  ? source_open_memory(&source, settings->text, strlen(settings->text), &err)
                               : settings->hex ? source_open_hex(&source, settings->hex, &err)
                                               : source_open_file(&source, settings->file ? settings->file : "-", &err);
    if (status != MCOMP_OK)
        return cli_fail_err(cli, &err);
    source.is_raw |= settings->raw;
    source.is_text = settings->text && !settings->raw;
    source.trusts_address = !settings->file;
    enum cli_exit code = CLI_FAILED;
    if (cli_open(cli, 0, &grid) == MCOMP_OK) {
        mcomp_set_protect_structures(grid, !settings->force);
        code = source_to_grid(cli, grid, &source, settings->at, transfer_piece_atomic(grid), NULL);
        mcomp_close(grid);
    }
    source_close(&source);
    return code;
}

const struct command command_write = {
    .name = "write",
    .summary = "store bytes in the grid",
    .description = "Store bytes, starting at address ADDR. They come from standard input, unless\n"
                   "--text, --hex or --file is given.\n"
                   "Up to max_message bytes on one node are stored atomically; larger amounts are\n"
                   "stored in pieces as they arrive.",
    .examples = "  printf hello | mcomp write 67108862\n"
                "  mcomp write 0x1000 --text 'good morning'\n"
                "  mcomp write 0 --hex 'de ad be ef'\n"
                "  mcomp write 64MiB --file table.bin",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct write_settings),
    .run = run,
};
