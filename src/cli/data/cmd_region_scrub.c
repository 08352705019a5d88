/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp region scrub. */
#include <stdio.h>

#include "base/name.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/maintenance.h"

struct scrub_settings {
    const char *name;
};

static const struct arg_spec operands[] = {
    {.name = "NAME",
     .kind = ARG_REGION,
     .offset = offsetof(struct scrub_settings, name),
     .help = "dict/NAME, jobs/NAME or log/NAME"},
};

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct scrub_settings *settings = opaque;
    Mcomp__V1__Maintenance request = MCOMP__V1__MAINTENANCE__INIT;
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    char name[MCOMP_REGION_NAME_BYTES];
    request.scrub = true;
    if (!region_is_structure_name(settings->name))
        return cli_quit(cli, CLI_FAILED, "%s is not a structure's region: write dict/NAME, jobs/NAME or log/NAME",
                        settings->name);
    if (maintain_parts(&call, region_parse_part_name(settings->name, name) ? name : settings->name, &request) !=
        MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:s}", "scrubbed", NAME_SHOWN(settings->name))));
    printf("%s is scrubbed\n", OUTPUT_NAME(settings->name));
    return CLI_DONE;
}

const struct command command_region_scrub = {
    .name = "region scrub",
    .summary = "erase removed data from a structure",
    .description = "Overwrite what remains of deleted, replaced, expired and cleared entries in a\n"
                   "dictionary, job queue or event log with zeros. Programs keep using it meanwhile.\n"
                   "Run this before another user gets the right to read it. Existing snapshots and\n"
                   "journals keep the data.",
    .examples = "  mcomp region scrub dict/sessions",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct scrub_settings),
    .run_on_grid = run,
};
