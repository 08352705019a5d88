/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp dict drop, jobs drop and log drop. They do not open the structure, which may be damaged. */
#include <stdio.h>
#include <stdlib.h>

#include "cli/commands.h"
#include "cli/output/output.h"
#include "mcomp_region.h"

struct drop_settings {
    const char *name, *prefix;
};

static const struct arg_spec operands[] = {
    {.name = "NAME", .kind = ARG_TEXT, .offset = offsetof(struct drop_settings, name), .help = "what to delete"},
};

static enum cli_exit run_drop(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct drop_settings *settings = opaque;
    struct mcomp_error error;
    char *region;
    if (asprintf(&region, "%s%s", settings->prefix, settings->name) < 0)
        return cli_quit(cli, CLI_FAILED, "out of memory");
    enum mcomp_status status = mcomp_region_drop(grid, region, cli_timeout_ms(cli), &error);
    free(region);
    if (status != MCOMP_OK)
        return cli_fail(cli, &error, false);
    return cli->json ? cli_json_done(cli, output_json(json_pack("{s:o}", "dropped", output_json_text(settings->name))))
                     : CLI_DONE;
}

#define DROP_COMMAND(group, noun, region_prefix, example)                                                              \
    {.name = group " drop",                                                                                            \
     .summary = "delete a " noun " and free its memory",                                                               \
     .description = "Delete " noun                                                                                     \
                    " NAME with its contents, without asking. A program that goes on\nusing it creates an empty one.", \
     .examples = "  mcomp " group " drop " example,                                                                    \
     .operands = ARG_TABLE(operands),                                                                                  \
     .defaults = &(const struct drop_settings){.prefix = (region_prefix)},                                             \
     .settings_bytes = sizeof(struct drop_settings),                                                                   \
     .run_on_grid = run_drop,                                                                                          \
     .sessions = 1}

const struct command command_dict_drop = DROP_COMMAND("dict", "dictionary", "dict/", "sessions");
const struct command command_jobs_drop = DROP_COMMAND("jobs", "queue", "jobs/", "mails");
const struct command command_log_drop = DROP_COMMAND("log", "log", "log/", "orders");
