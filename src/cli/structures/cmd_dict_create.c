/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp dict create: creates a cache or a multi-node dictionary. Other dictionaries are created on first use. */
#include <string.h>

#include "base/units.h"
#include "cli/commands.h"
#include "cli/structures/dictionary.h"
#include "client/structures/open.h"

struct create_settings {
    const char *name, *nodes;
    uint64_t bytes;
    bool cache;
};

static const struct arg_spec options[] = {
    {.name = "nodes",
     .kind = ARG_TEXT,
     .value = "N|all",
     .offset = offsetof(struct create_settings, nodes),
     .help = "spread it over this many nodes from the start;\ndefault 1"},
    {.name = "cache",
     .kind = ARG_FLAG,
     .offset = offsetof(struct create_settings, cache),
     .help = "when it is full, drop entries that are seldom read"},
};
static const struct arg_spec operands[] = {
    {.name = "NAME",
     .kind = ARG_TEXT,
     .offset = offsetof(struct create_settings, name),
     .help = "name of the dictionary"},
    {.name = "SIZE",
     .kind = ARG_BYTES,
     .optional = true,
     .offset = offsetof(struct create_settings, bytes),
     .help =
         "of all its nodes together; by default, it starts small\nand grows, and a cache gets a sixteenth of their\nfree memory, up to 256 MiB on each"},
};
static const struct create_settings defaults = {0};

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct create_settings *settings = opaque;
    struct mcomp_dict_options params = {
        .cache = settings->cache, .bytes = settings->bytes, .nodes = settings->nodes ? MCOMP_ALL_NODES : 0};
    struct mcomp_dict *dict = NULL;
    struct mcomp_error error;
    struct err err;
    uint64_t nodes;
    if (settings->nodes && strcmp(settings->nodes, "all") != 0) {
        if (units_parse_integer(settings->nodes, &nodes, &err) != MCOMP_OK || nodes == 0 || nodes >= MCOMP_ALL_NODES)
            return cli_quit(cli, CLI_USAGE, "--nodes %s: write a number from 1 on, or all", settings->nodes);
        params.nodes = (uint32_t)nodes;
    }
    if (mcomp_dict_open(grid, settings->name, &params, &dict, cli_timeout_ms(cli), &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (mcomp_dict_ignored_options(dict))
        cli_message(cli, "warning: %s", mcomp_dict_ignored_options(dict));
    dict->keep = true; /* Reading the state opens the dictionary again. */
    enum cli_exit code = dictionary_print_state(cli, dict);
    mcomp_dict_close(dict);
    return code;
}

const struct command command_dict_create = {
    .name = "dict create",
    .summary = "create a cache, or a dictionary on several nodes",
    .description = "Create dictionary NAME and show how full it is. If it exists, it stays as it\n"
                   "is. Programs that open it find out by themselves on how many nodes it is. On one\n"
                   "node, 'mcomp dict put' creates a dictionary, too.",
    .examples = "  mcomp dict create sessions --nodes all\n"
                "  mcomp dict create pages 1MiB --cache",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run_on_grid = run,
    .sessions = 1,
};
