/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp map: which memory is in use, and how. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/name.h"
#include "base/units.h"
#include "cli/commands.h"
#include "cli/inspect/heat.h"
#include "cli/inspect/map_screen.h"
#include "cli/output/output.h"
#include "cli/place.h"

#define SESSIONS 256u      /* all nodes side by side */
#define ADDRESS_COLUMNS 14u
#define TEXT_ROWS 48u      /* of all nodes together */
#define PNG_ROWS 96u
#define PNG_COLUMNS 128u

struct map_settings {
    struct arg_place at;
    uint64_t length;
    uint64_t cell_bytes; /* 0: as fits */
    unsigned by;         /* enum heat_by */
    const char *png;     /* NULL: none */
    bool live;
};

static const struct arg_spec options[] = {
    {.name = "by", .kind = ARG_CHOICE, .value = "time|writes|changes", .offset = offsetof(struct map_settings, by),
     .help = "colour by time of the last write (default), number of\n"
             "writes, or changes since the last snapshot"},
    {.name = "live", .letter = 'l', .kind = ARG_FLAG, .offset = offsetof(struct map_settings, live),
     .help = "full screen, updated every second, with zoom"},
    {.name = "png", .kind = ARG_FILE, .value = "FILE", .offset = offsetof(struct map_settings, png), .help = "write a PNG image to FILE"},
    {.name = "cell", .kind = ARG_BYTES, .value = "SIZE", .offset = offsetof(struct map_settings, cell_bytes),
     .help = "bytes per cell, a multiple of 4KiB; default: to fit"},
};

static const struct arg_spec operands[] = {
    {.name = "ADDR", .kind = ARG_PLACE, .optional = true, .offset = offsetof(struct map_settings, at),
     .help = "address, or NAME or NAME+OFFSET of a region; default 0"},
    {.name = "LEN", .kind = ARG_LENGTH, .optional = true, .offset = offsetof(struct map_settings, length),
     .help = "number of bytes; default 'all': to the end of the grid\nor region"},
};

/* ---- text ---- */

/** What each character of the map means. One stands for a step or two: its label is that of the colder one, or of the hotter one if it is an upper limit. */
static void print_legend(const struct heat *heat, enum heat_by by)
{
    char text[HEAT_LABEL_BYTES];
    bool used[UINT8_MAX + 1] = {false};
    for (uint32_t i = 0; i < heat->cell_count; i++)
        used[(uint8_t)heat_letter(heat_of(heat, i, by))] = true;
    printf("blank: %s", by == HEAT_BY_CHANGED ? "as in the last snapshot" : "never written to");
    for (unsigned hottest = HEAT_STEPS, coldest; hottest-- > 0; hottest = coldest) {
        char letter = heat_letter((uint8_t)hottest);
        for (coldest = hottest; coldest > 0 && heat_letter((uint8_t)(coldest - 1)) == letter;)
            coldest--;
        if (used[(uint8_t)letter])
            printf("; %c: %s", letter, heat_label(heat, by == HEAT_BY_CHANGED ? hottest : coldest, by, text));
    }
    bool is_denied = false, is_down = false;
    for (uint32_t i = 0; i < heat->part_count; i++) {
        if (!heat->parts[i].known)
            *(heat->parts[i].error.status == MCOMP_PERMISSION_DENIED ? &is_denied : &is_down) = true;
    }
    if (used['?'])
        printf("; ?: not known, since %s%s%s", is_down ? "the node does not answer" : "", is_down && is_denied ? ", or " : "",
               is_denied ? "you may not read all of it: 'mcomp map NAME' shows one region" : "");
    putchar('\n');
}

static void print_text(const struct cli *cli, const struct mcomp *grid, const struct heat *heat, enum heat_by by, uint32_t columns)
{
    char all[UNITS_TEXT_BYTES], cell[UNITS_TEXT_BYTES], names[256];
    printf("grid %s: %s from 0x%" PRIx64 ", %s per character\n", mcomp_name(grid), units_format_bytes(heat->length, all), heat->address,
           units_format_bytes(heat->cell_bytes, cell));
    for (uint32_t i = 0; i < heat->part_count; i++) {
        const struct heat_part *part = &heat->parts[i];
        printf("%s-------- node %" PRIu32 " --------%s\n", cli->out_colour ? COLOUR_DIM : "", part->node, cli->out_colour ? COLOUR_OFF : "");
        for (uint32_t row = 0; row < part->count; row += columns) {
            printf("0x%010" PRIx64 "  ", part->address + row * heat->cell_bytes);
            for (uint32_t at = row; at < row + columns && at < part->count; at++)
                putchar(heat_letter(heat_of(heat, part->first + at, by)));
            putchar('\n');
            if (heat_format_row_labels(heat, part, row, columns, names, sizeof names))
                printf("%*s%s\n", (int)ADDRESS_COLUMNS, "", names);
        }
    }
    print_legend(heat, by);
}

/* ---- JSON ---- */

static json_t *part_json(const struct heat *heat, const struct heat_part *part)
{
    json_t *cells = json_array();
    for (uint32_t i = 0; cells && part->known && i < part->count; i++) {
        const struct mcomp_map_cell *cell = &heat->cells[part->first + i];
        uint64_t length, address = heat_cell(heat, part->first + i, &length);
        json_array_append_new(cells, json_pack("{s:o, s:o, s:o, s:o, s:o, s:o}", "address", output_json_number(address), "length",
                                               output_json_number(length), "writes", output_json_number(cell->writes), "last_write_s",
                                               json_integer(cell->last_write_s), "pages_written", json_integer(cell->pages_written),
                                               "pages_changed", json_integer(cell->pages_changed)));
    }
    json_t *document = json_pack("{s:o, s:o, s:o, s:o}", "node", json_integer(part->node), "address", output_json_number(part->address), "length",
                                 output_json_number(part->length), "cells", cells);
    if (document && !part->known)
        json_object_set_new(document, "error", cli_error_json(&part->error));
    return document;
}

static bool print_json(const struct heat *heat)
{
    json_t *parts = json_array(), *regions = json_array();
    for (uint32_t i = 0; parts && i < heat->part_count; i++)
        json_array_append_new(parts, part_json(heat, &heat->parts[i]));
    for (size_t i = 0; regions && i < heat->region_count; i++) {
        const struct mcomp_region_info *region = &heat->regions[i];
        if (region->address < heat->address + heat->length && region->address + region->bytes > heat->address)
            json_array_append_new(regions, json_pack("{s:s, s:o, s:o}", "name", NAME_SHOWN(region->name),
                                                 "address", output_json_number(region->address), "length",
                                                     output_json_number(region->bytes)));
    }
    return output_json(json_pack("{s:o, s:o, s:o, s:o, s:o, s:o, s:o}", "address", output_json_number(heat->address), "length",
                                 output_json_number(heat->length), "cell_bytes", output_json_number(heat->cell_bytes), "now_s",
                                 json_integer(heat->now_s), "since_round", json_integer(heat->since_round), "nodes", parts, "regions", regions));
}

/* ---- the command ---- */

static enum cli_exit judge(const struct cli *cli, const struct heat *heat)
{
    enum cli_exit code = CLI_DONE;
    for (uint32_t i = 0; i < heat->part_count; i++) {
        if (heat->parts[i].known)
            continue;
        cli_message(cli, "%s", heat->parts[i].error.text);
        code = heat->parts[i].error.status == MCOMP_PERMISSION_DENIED && code != CLI_UNREACHABLE ? CLI_FAILED : CLI_UNREACHABLE;
    }
    return code;
}

static uint32_t columns_of(const struct cli *cli)
{
    unsigned width = cli->out_terminal ? output_width(STDOUT_FILENO) : 80;
    uint32_t columns = 16;
    while (ADDRESS_COLUMNS + columns * 2 <= width && columns < 128)
        columns *= 2;
    return columns;
}

static enum cli_exit show(const struct cli *cli, struct mcomp *grid, const struct map_settings *settings, uint64_t length)
{
    struct heat heat;
    struct err err;
    uint32_t nodes = (uint32_t)((settings->at.address + length - 1) / mcomp_segment_size(grid) - settings->at.address / mcomp_segment_size(grid) + 1);
    uint32_t columns = settings->png ? PNG_COLUMNS : columns_of(cli), rows = (settings->png ? PNG_ROWS : TEXT_ROWS) / nodes;
    uint32_t since = settings->by == HEAT_BY_CHANGED || cli->json ? heat_last_snapshot(cli) : 0;
    if (heat_load(&heat, grid, settings->at.address, length, settings->cell_bytes, columns * (rows ? rows : 1), since, cli_timeout_ms(cli), &err) !=
        MCOMP_OK)
        return cli_fail_err(cli, &err);
    heat_load_names(&heat, grid, cli_timeout_ms(cli));
    enum cli_exit code = judge(cli, &heat);
    bool printed = true;
    if (settings->png && heat_write_png(&heat, settings->by, mcomp_name(grid), settings->png, &err) != MCOMP_OK)
        code = cli_fail_err(cli, &err);
    else if (cli->json)
        printed = print_json(&heat);
    else if (!settings->png)
        print_text(cli, grid, &heat, settings->by, columns);
    heat_free(&heat);
    return printed ? code : cli_json_done(cli, false);
}

/** Cells must be whole pages, and not more than a node tells of at once. */
static bool check_cell(const struct cli *cli, const struct mcomp *grid, uint64_t cell_bytes)
{
    char text[UNITS_TEXT_BYTES];
    uint64_t least = mcomp_segment_size(grid) / MCOMP_MAP_CELLS_MAX;
    if (cell_bytes % MCOMP_PAGE_BYTES == 0 && (cell_bytes == 0 || cell_bytes >= least))
        return true;
    cli_message(cli, "--cell %" PRIu64 ": must be a multiple of 4096, and at least %s in this grid", cell_bytes,
                units_format_bytes(least > MCOMP_PAGE_BYTES ? least : MCOMP_PAGE_BYTES, text));
    return false;
}

static enum cli_exit run(const struct cli *cli, const void *opaque)
{
    const struct map_settings *settings = opaque;
    struct mcomp *grid;
    struct map_settings found = *(const struct map_settings *)opaque;
    uint64_t length = settings->length;
    if (settings->live && (settings->png || cli->json || settings->cell_bytes))
        return cli_quit(cli, CLI_USAGE, "--live cannot be combined with --png, --cell or --json");
    if (cli_open(cli, SESSIONS, &grid) != MCOMP_OK)
        return CLI_FAILED;
    enum cli_exit code = check_cell(cli, grid, settings->cell_bytes) ? place_resolve(cli, grid, &found.at, &length) : CLI_USAGE;
    if (code == CLI_DONE && length == 0)
        code = cli_quit(cli, CLI_FAILED, "the range is empty: LEN must be greater than 0");
    else if (code == CLI_DONE)
        code = settings->live ? map_screen(cli, grid, found.at.address, length, settings->by) : show(cli, grid, &found, length);
    mcomp_close(grid);
    return code;
}

const struct command command_map = {
    .name = "map",
    .timeout_ms = 2000,
    .summary = "show which memory is written to, and how often",
    .description = "Show the grid, or LEN bytes from ADDR on, as a map of cells: when each was last\n"
                   "written to, how often, or how much of it has changed since the last snapshot.\n"
                   "Regions are shown with their borders and names.\n"
                   "Blank cells were never written to. Nodes record this for each page and keep it\n"
                   "when their servers restart.\n"
                   "Exits 4 if a node did not answer; the others are still shown.",
    .examples = "  mcomp map                             # the whole grid\n"
                "  mcomp map 64MiB 1MiB --by writes      # where in this part most is written\n"
                "  mcomp map --live                      # with zoom, every second anew\n"
                "  mcomp map --png map.png --by changes  # a picture\n"
                "  mcomp --json map --cell 1MiB | jq '.nodes[].cells[] | select(.writes > 0)'",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct map_settings),
    .run = run,
};
