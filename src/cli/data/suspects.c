/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/data/suspects.h"

#include <string.h>

#include "base/minmax.h"
#include "client/regions/directory_access.h"

#define PROBE_TIMEOUT_MS 1000u /* A listing waits this long for a node. */

bool suspects_match(const struct region_entry *entry, const char *name)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    return entry->is_suspect && entry->state == REGION_IN_USE &&
           (strcmp(entry->info.name, name) == 0 ||
            (region_part_number(&entry->info, base_name) && strcmp(base_name, name) == 0));
}

bool suspects_include(const struct region_directory *directory, const char *name)
{
    for (size_t i = 0; i < directory->count; i++)
        if (suspects_match(&directory->entries[i], name))
            return true;
    return false;
}

struct structure *suspects_inspect_regions(const struct cli *cli, struct mcomp *grid,
                                           const struct mcomp_region_info *regions, size_t count)
{
    struct mcomp_error error;
    const struct region_call call = {.grid = grid, .timeout_ms = cli_timeout_ms(cli), .error = &error};
    struct region_directory directory = {0};
    enum mcomp_status status = count ? region_load_directory(&call, &directory) : MCOMP_OK;
    if (status != MCOMP_OK && status != MCOMP_NOT_FOUND) {
        (void)cli_fail(cli, &error, false);
        return NULL;
    }
    const struct structure_inspection inspection = {.grid = grid,
                                                    .read_timeout_ms = MIN(call.timeout_ms, PROBE_TIMEOUT_MS),
                                                    .scan_timeout_ms = call.timeout_ms,
                                                    .error = &error};
    struct structure *structures = structure_inspect_all(&inspection, regions, count);
    for (size_t at = 0; structures && at < directory.count; at++)
        for (size_t i = 0; directory.entries[at].is_suspect && i < count; i++)
            structures[i].is_suspect |= suspects_match(&directory.entries[at], regions[i].name);
    region_directory_free(&directory);
    if (!structures)
        (void)cli_quit(cli, CLI_FAILED, "out of memory");
    return structures;
}

void suspects_print_advice(const struct cli *cli, const struct structure *structures, size_t count)
{
    size_t i = 0;
    while (i < count && !structures[i].is_suspect)
        i++;
    if (i < count && !cli->json)
        cli_message(
            cli,
            "a SUSPECT region may hold another user's data since a recovery, and is closed to users with names: an administrator must check it, "
            "and run 'mcomp region trust NAME' or 'mcomp region drop NAME'");
}
