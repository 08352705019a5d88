/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp region trust: gives a suspect region back to the users whose patterns match its name. */
#include <stdio.h>
#include <string.h>

#include "base/name.h"
#include "cli/commands.h"
#include "cli/data/suspects.h"
#include "cli/output/output.h"
#include "client/regions/directory_access.h"

struct trust_settings {
    const char *name;
};

static const struct arg_spec operands[] = {
    {.name = "NAME", .kind = ARG_REGION, .offset = offsetof(struct trust_settings, name), .help = "name of the region"},
};

/** The result of one attempt to change the directory. */
struct trust_result {
    char name[MCOMP_REGION_NAME_BYTES]; /* as the directory spells it */
    size_t count;                       /* number of entries that were suspect */
    bool raced;                         /* the directory has changed meanwhile, and nothing was stored */
};

static enum mcomp_status clear_flags(const struct region_call *call, struct region_directory *directory,
                                     const char *name, struct trust_result *result)
{
    const struct region_entry *found, *changed[REGION_DICT_PARTS_MAX];
    struct err err;
    *result = (struct trust_result){0};
    if (region_lookup(directory, name, &found, &err) != MCOMP_OK)
        return region_set_error(call, &err);
    memcpy(result->name, found->info.name, sizeof result->name);
    for (size_t i = 0; i < directory->count && result->count < REGION_DICT_PARTS_MAX; i++) {
        struct region_entry *entry = &directory->entries[i];
        if (!suspects_match(entry, result->name))
            continue;
        /* encoding protects it again if it has a hash range or is extended */
        entry->is_suspect = entry->is_protected = false;
        changed[result->count++] = entry;
    }
    enum mcomp_status status =
        result->count ? region_store_entries(call, directory, changed, result->count, &result->raced) : MCOMP_OK;
    if (status != MCOMP_PERMISSION_DENIED)
        return status;
    /* The node's message is about changes of the directory in general. */
    (void)err_set(
        &err, status,
        "this user may not trust a suspect region: ask an administrator to check its data, and to run 'mcomp region trust %s'",
        result->name);
    return region_set_error(call, &err);
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const struct trust_settings *settings = opaque;
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    struct trust_result result;
    do {
        struct region_directory directory;
        if (region_load_directory(&call, &directory) != MCOMP_OK)
            return cli_fail(cli, &error, false);
        enum mcomp_status status = clear_flags(&call, &directory, settings->name, &result);
        region_directory_free(&directory);
        if (status != MCOMP_OK)
            return cli_fail(cli, &error, false);
    } while (result.raced);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:s, s:b}", "trusted", NAME_SHOWN(result.name), "was_suspect",
                                                        result.count > 0)));
    printf(result.count ? "%s is trusted: users whose patterns match it can use it again\n"
                        : "%s is not suspect: nothing was changed\n",
           OUTPUT_NAME(result.name));
    return CLI_DONE;
}

const struct command command_region_trust = {
    .name = "region trust",
    .summary = "give a suspect region back to its users",
    .description = "After the region directory was recovered, a region is suspect if its node could\n"
                   "not confirm its name. It may hold another user's data, so 'names' and\n"
                   "'read_names' do not apply to it. Look at its data as an administrator. If that\n"
                   "belongs to NAME, this command clears the mark, for a dictionary in all parts.\n"
                   "If not, drop the region. 'mcomp region list' shows which regions are suspect.",
    .examples = "  mcomp region trust jobs",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct trust_settings),
    .run_on_grid = run,
    .sessions = 1,
};
