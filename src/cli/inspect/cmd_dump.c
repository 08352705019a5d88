/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp dump: bytes to look at and walk through. */
#include <stdlib.h>
#include <unistd.h>

#include "cli/commands.h"
#include "cli/inspect/dump_screen.h"
#include "cli/output/hexdump.h"
#include "cli/output/out.h"
#include "cli/output/screen.h"
#include "cli/place.h"

#define PIECE_BYTES (1u << 20)

struct dump_settings {
    struct arg_place at;
    uint64_t length;
    const char *snapshot, *beside;
};

static const struct arg_spec options[] = {
    {.name = "snapshot", .kind = ARG_FILE, .value = "FILE", .offset = offsetof(struct dump_settings, snapshot),
     .help = "show a snapshot file instead of the grid"},
    {.name = "beside", .kind = ARG_FILE, .value = "FILE", .offset = offsetof(struct dump_settings, beside),
     .help = "show a snapshot file next to it and mark differences"},
};

static const struct arg_spec operands[] = {
    {.name = "ADDR", .kind = ARG_PLACE, .optional = true, .offset = offsetof(struct dump_settings, at),
     .help = "address, or NAME or NAME+OFFSET of a region; default 0"},
    {.name = "LEN", .kind = ARG_LENGTH, .optional = true, .offset = offsetof(struct dump_settings, length),
     .help = "number of bytes; default 'all': to the end of the grid\nor region"},
};

/** Without a terminal: a hex dump as mcomp read prints it. */
static enum cli_exit print(const struct cli *cli, const struct byte_view *view, uint64_t address, uint64_t length)
{
    struct out *out = malloc(sizeof *out);
    uint8_t *piece = malloc(PIECE_BYTES);
    struct hexdump dump;
    struct err err = {.code = MCOMP_OK}, write_err;
    if (!out || !piece) {
        free(out);
        free(piece);
        return cli_quit(cli, CLI_FAILED, "out of memory");
    }
    out_open(out, STDOUT_FILENO);
    hexdump_open(&dump, out, address, address + length, view->segment_size, cli->out_colour);
    for (uint64_t at = 0; at < length && err.code == MCOMP_OK && out_flush(out, "standard output", &write_err) == MCOMP_OK;) {
        uint64_t here = length - at < PIECE_BYTES ? length - at : PIECE_BYTES;
        if (byte_view_read(view, address + at, piece, here, &err) == MCOMP_OK)
            hexdump_feed(&dump, piece, here);
        at += here;
    }
    hexdump_close(&dump);
    enum cli_exit code = err.code == MCOMP_OK ? CLI_DONE : cli_fail_err(cli, &err);
    if (out_flush(out, "standard output", &write_err) != MCOMP_OK)
        code = out_says_gone(write_err.sys_errno) ? cli_end_by_sigpipe() : cli_fail_err(cli, &write_err);
    free(out);
    free(piece);
    return code;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct dump_settings *settings = opaque;
    struct byte_view left, right = {0};
    struct arg_place at = settings->at;
    uint64_t length = settings->length;
    bool screen = screen_possible(cli);
    if (cli->json || (settings->beside && !screen))
        return cli_quit(cli, CLI_USAGE, "%s",
                        cli->json ? "dump has no JSON output: use 'mcomp --json read'"
                                  : "--beside needs a terminal: without one, use 'mcomp snapshot diff'");
    enum cli_exit code = byte_view_open(&left, cli, settings->snapshot);
    if (code != CLI_DONE)
        return code;
    if (settings->beside)
        code = byte_view_open(&right, cli, settings->beside);
    if (code == CLI_DONE)
        code = left.reader ? place_resolve_in_snapshot(cli, left.reader, &at, &length) : place_open(cli, left.grid, &at, &length, &left.region);
    if (code == CLI_DONE && length > 0)
        code = screen ? dump_screen(cli, &left, settings->beside ? &right : NULL, at.address, length) : print(cli, &left, at.address, length);
    byte_view_close(&right);
    byte_view_close(&left);
    return code;
}

const struct command command_dump = {
    .name = "dump",
    .timeout_ms = 2000,
    .timeout_note = "10s to fetch a snapshot",
    .summary = "browse the bytes as in a hex editor",
    .description = "Show bytes in full screen: move around, search for text and bytes, follow\n"
                   "pointers, see the bytes under the cursor as numbers and times, watch them\n"
                   "change, and edit them after confirmation. Also shows a snapshot, or compares\n"
                   "with one. In a pipe it prints a plain hex dump.",
    .examples = "  mcomp dump\n"
                "  mcomp dump 64MiB 1MiB                 # only this part\n"
                "  mcomp dump --snapshot snapshots/demo-00000100-20260203T101112Z.mcsnap 0x1000\n"
                "  mcomp dump --beside yesterday.mcsnap    # what has changed since a snapshot",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct dump_settings),
    .run = run,
    .without_grid = true,
};
