/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp add: fetch-and-add. */
#include <inttypes.h>
#include <stdio.h>

#include "cli/commands.h"
#include "cli/grid_nodes.h"
#include "cli/output/output.h"
#include "cli/overwrite.h"
#include "cli/place.h"
#include "cli/protection.h"

struct add_settings {
    struct arg_place at;
    uint64_t delta;
    bool force;
};

static const struct arg_spec options[] = {PROTECTION_FORCE_OPTION(struct add_settings)};

static const struct arg_spec operands[] = {
    {.name = "ADDR", .kind = ARG_PLACE, .offset = offsetof(struct add_settings, at), .help = "address, or NAME or NAME+OFFSET of a region"},
    {.name = "DELTA", .kind = ARG_INTEGER, .offset = offsetof(struct add_settings, delta), .help = "what to add: 1, -5, 0x10"},
};

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct add_settings *settings = opaque;
    struct mcomp_error error = {0};
    struct arg_place at = settings->at;
    uint64_t before = 0;
    struct mcomp_region *region = NULL;
    mcomp_set_protect_structures(grid, !settings->force);
    enum cli_exit placed = at.region ? place_open(cli, grid, &at, &(uint64_t){8}, &region) : CLI_DONE;
    if (placed != CLI_DONE)
        return placed;
    if (!overwrite_check_integer(cli, region, at.address) || (settings->delta != 0 && !overwrite_check(cli, region))) {
        mcomp_region_close(region);
        return CLI_FAILED;
    }
    grid_nodes_cover(cli, grid, at.address + 8);
    uint32_t timeout_ms = cli_timeout_ms(cli);
    enum mcomp_status status =
        region ? mcomp_region_fetch_add(region, settings->at.address, settings->delta, &before, timeout_ms, &error)
               : mcomp_fetch_add(grid, at.address, settings->delta, &before, timeout_ms, &error);
    mcomp_region_close(region);
    if (status != MCOMP_OK)
        return cli_fail(cli, &error, true);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o, s:o, s:o}", "address", output_json_number(at.address), "before",
                                                        output_json_value(before), "after", output_json_value(before + settings->delta))));
    printf("%" PRIu64 "\n", before);
    return CLI_DONE;
}

const struct command command_add = {
    .name = "add",
    .summary = "add to a 64-bit number atomically",
    .description = "Add DELTA to the 64-bit little-endian number in the 8 bytes at ADDR, atomically\n"
                   "and modulo 2^64, and print the previous value. All 8 bytes must be on one node;\n"
                   "they need not be aligned.",
    .examples = "  mcomp add 4096 1                   # take a ticket\n"
                "  mcomp add 4096 -5\n"
                "  mcomp add 4096 0                   # print the number",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct add_settings),
    .run_on_grid = run,
    .sessions = 1,
};
