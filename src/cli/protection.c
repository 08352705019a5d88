/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/protection.h"

#include "client/regions/directory_access.h"

/* Raw access must not depend on the directory's node. Without the directory, the nodes still refuse single pieces. */
#define CHECK_TIMEOUT_MS 2000u

/** Returns the first address in [from, to) that belongs to a structure or to the directory, or `to`. */
static uint64_t find_structure(const struct region_directory *directory, uint64_t from, uint64_t to)
{
    if (from < directory->grid_bytes && region_directory_start(directory) < to)
        to = region_directory_start(directory);
    for (const struct region_entry *entry = directory->entries; entry < directory->entries + directory->count;
         entry++) {
        const struct mcomp_region_info *info = &entry->info;
        if (entry->state == REGION_IN_USE && region_is_structure_name(info->name) &&
            from < info->address + info->bytes && info->address < to)
            to = info->address;
    }
    return to > from ? to : from;
}

bool protection_check_range(const struct cli *cli, struct mcomp *grid, uint64_t address, uint64_t length,
                            bool *is_plain)
{
    struct mcomp_error error = {0};
    uint32_t timeout_ms = cli_timeout_ms(cli) < CHECK_TIMEOUT_MS ? cli_timeout_ms(cli) : CHECK_TIMEOUT_MS;
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = &error};
    struct region_directory directory;
    uint64_t end = length < UINT64_MAX - address ? address + length : UINT64_MAX, first = end, unused;
    enum mcomp_status status = region_load_directory(&call, &directory);
    if (status == MCOMP_OK) {
        first = find_structure(&directory, address, end);
        region_directory_free(&directory);
    }
    if (is_plain)
        *is_plain = first == end && (status == MCOMP_OK || status == MCOMP_NOT_FOUND);
    /* Adding 0 changes nothing, and leaves the decision and the message to the node. */
    if (first == end || end == UINT64_MAX ||
        mcomp_fetch_add(grid, first, 0, &unused, call.timeout_ms, &error) != MCOMP_FAILED_PRECONDITION)
        return true;
    (void)cli_fail(cli, &error, false);
    return false;
}
