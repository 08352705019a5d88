/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp cas: compare-and-swap. */
#include <inttypes.h>
#include <stdio.h>

#include "cli/commands.h"
#include "cli/grid_nodes.h"
#include "cli/output/output.h"
#include "cli/overwrite.h"
#include "cli/place.h"
#include "cli/protection.h"

struct cas_settings {
    struct arg_place at;
    uint64_t expected, desired;
    bool force;
};

static const struct arg_spec options[] = {PROTECTION_FORCE_OPTION(struct cas_settings)};

static const struct arg_spec operands[] = {
    {.name = "ADDR", .kind = ARG_PLACE, .offset = offsetof(struct cas_settings, at), .help = "address, or NAME or NAME+OFFSET of a region"},
    {.name = "OLD", .kind = ARG_INTEGER, .offset = offsetof(struct cas_settings, expected), .help = "the expected value: 42, -1, 0x2a"},
    {.name = "NEW", .kind = ARG_INTEGER, .offset = offsetof(struct cas_settings, desired), .help = "the value to store"},
};

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct cas_settings *settings = opaque;
    struct mcomp_error error = {0};
    struct arg_place at = settings->at;
    uint64_t found = 0;
    struct mcomp_region *region = NULL;
    mcomp_set_protect_structures(grid, !settings->force);
    enum cli_exit placed = at.region ? place_open(cli, grid, &at, &(uint64_t){8}, &region) : CLI_DONE;
    if (placed != CLI_DONE)
        return placed;
    if (!overwrite_check_integer(cli, region, at.address) || (settings->desired != settings->expected && !overwrite_check(cli, region))) {
        mcomp_region_close(region);
        return CLI_FAILED;
    }
    grid_nodes_cover(cli, grid, at.address + 8);
    uint32_t timeout_ms = cli_timeout_ms(cli);
    enum mcomp_status status =
        region ? mcomp_region_compare_and_swap(region, settings->at.address, settings->expected, settings->desired, &found, timeout_ms, &error)
               : mcomp_compare_and_swap(grid, at.address, settings->expected, settings->desired, &found, timeout_ms, &error);
    mcomp_region_close(region);
    if (status != MCOMP_OK)
        return cli_fail(cli, &error, true);
    enum cli_exit code = CLI_DONE;
    bool swapped = found == settings->expected;
    if (cli->json)
        code = cli_json_done(cli, output_json(json_pack("{s:o, s:b, s:o}", "address", output_json_number(at.address), "swapped", swapped,
                                                        "found", output_json_value(found))));
    else
        printf("%" PRIu64 "\n", found);
    return code == CLI_DONE && !swapped ? CLI_COMPARE_FAILED : code;
}

const struct command command_cas = {
    .name = "cas",
    .summary = "compare and swap a 64-bit number",
    .description = "If the 64-bit little-endian number in the 8 bytes at ADDR equals OLD, replace it\n"
                   "with NEW, atomically. Prints the value found, and exits 3 if that was not OLD.\n"
                   "All 8 bytes must be on one node; they need not be aligned.",
    .examples = "  mcomp cas 4096 0 1 && echo 'the lock is mine'\n"
                "  mcomp cas 4096 1 0",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct cas_settings),
    .run_on_grid = run,
    .sessions = 1,
};
