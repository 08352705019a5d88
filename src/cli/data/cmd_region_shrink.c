/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp region shrink: lets dictionaries and queues shrink that would keep their size, and waits for that. */
#include <stdio.h>
#include <string.h>

#include "base/units.h"
#include "cli/commands.h"
#include "cli/output/output.h"
#include "cli/structures/maintenance.h"
#include "client/regions/reclaim.h"
#include "core/regions/reserve.h"
#include "core/structures/shrink_record.h"

#define ROUNDS 3u /* A round skips a part that is busy or on the move. */

struct shrink_settings {
    const char *name; /* NULL for all */
};

static const struct arg_spec operands[] = {
    {.name = "NAME",
     .optional = true,
     .kind = ARG_REGION,
     .offset = offsetof(struct shrink_settings, name),
     .help = "dict/NAME or jobs/NAME"},
};

static bool is_dict_or_queue(const char *name)
{
    return region_is_structure_name(name) && strncmp(name, REGION_LOG_PREFIX, sizeof REGION_LOG_PREFIX - 1) != 0;
}

static bool is_selected(const struct region_entry *entry, const char *name)
{
    return name ? region_is_part_of(entry, name)
                : entry->state == REGION_IN_USE && !entry->info.type[0] && is_dict_or_queue(entry->info.name);
}

static enum mcomp_status sum_lengths(const struct region_call *call, const char *name, uint64_t *bytes)
{
    struct region_directory directory;
    enum mcomp_status status = region_load_directory(call, &directory);
    *bytes = 0;
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    const struct region_entry *first = name ? region_find(&directory, name) : NULL;
    for (size_t i = 0; i < directory.count; i++)
        *bytes +=
            is_selected(&directory.entries[i], first ? first->info.name : name) ? directory.entries[i].info.bytes : 0;
    region_directory_free(&directory);
    return MCOMP_OK;
}

static enum mcomp_status remove_floors(const struct region_call *call, const char *name)
{
    Mcomp__V1__Maintenance request = MCOMP__V1__MAINTENANCE__INIT;
    struct region_directory directory;
    request.floor_bytes = SHRINK_FLOOR_NONE;
    request.only_first_floor = !name;
    if (name)
        return maintain_parts(call, name, &request);
    enum mcomp_status status = region_load_directory(call, &directory);
    if (status != MCOMP_OK)
        return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    for (size_t i = 0; i < directory.count && status == MCOMP_OK; i++) {
        const struct region_entry *entry = &directory.entries[i];
        if (is_selected(entry, NULL) && !entry->is_suspect && region_part_number(&entry->info, NULL) == 0)
            status = maintain_parts(call, entry->info.name, &request);
        /* The region was dropped, is only named like a structure, or is another user's. */
        if (status == MCOMP_NOT_FOUND || status == MCOMP_FAILED_PRECONDITION || status == MCOMP_INVALID_ARGUMENT ||
            status == MCOMP_PERMISSION_DENIED)
            status = MCOMP_OK;
    }
    region_directory_free(&directory);
    return status;
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    const char *name = ((const struct shrink_settings *)opaque)->name;
    char base_name[MCOMP_REGION_NAME_BYTES], sizes[2][UNITS_TEXT_BYTES];
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    uint64_t before, after;
    if (name && !is_dict_or_queue(name))
        return cli_quit(cli, CLI_FAILED, "only dictionaries and job queues shrink: write dict/NAME or jobs/NAME");
    name = name && region_parse_part_name(name, base_name) ? base_name : name;
    if (sum_lengths(&call, name, &before) != MCOMP_OK || remove_floors(&call, name) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    struct reclaim reclaim = {.grid = grid, .nodes = mcomp_total_nodes(grid)};
    for (uint32_t round = 0; round < ROUNDS; round++) {
        reclaim_start(&reclaim, (struct reclaim_options){.node = MCOMP_NO_NODE});
        (void)reclaim_wait(&reclaim, UINT64_MAX);
    }
    bool is_deferred = reclaim.error.status == MCOMP_PERMISSION_DENIED; /* Only administrators can hurry the nodes. */
    if (reclaim.error.status != MCOMP_OK && !is_deferred)
        return cli_fail(cli, &reclaim.error, false);
    if (sum_lengths(&call, name, &after) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:o, s:o, s:b}", "previous_bytes", output_json_number(before),
                                                        "bytes", output_json_number(after), "deferred", is_deferred)));
    printf("%s: %s", name ? name : "dictionaries and queues", units_format_bytes(after, sizes[0]));
    if (after < before)
        printf(", down from %s\n", units_format_bytes(before, sizes[1]));
    else
        puts(is_deferred ? "; the servers will free what stays unused" : "; nothing can be freed now");
    return CLI_DONE;
}

const struct command command_region_shrink = {
    .name = "region shrink",
    .summary = "return a structure's unused memory to the grid",
    .description = "Dictionaries and job queues shrink by themselves, except below a size that was\n"
                   "chosen for them, or if they are from before version 0.5. Let structure NAME\n"
                   "shrink anyway, now and in future; without NAME, all those from before 0.5.\n"
                   "Programs keep using them meanwhile. Caches keep their size.",
    .examples = "  mcomp region shrink dict/sessions",
    .operands = ARG_TABLE(operands),
    .settings_bytes = sizeof(struct shrink_settings),
    .run_on_grid = run,
};
