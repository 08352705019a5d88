/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/protection.h"

#include "base/limits.h"
#include "base/minmax.h"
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
    return MAX(to, from);
}

bool protection_allows_ranges(const struct cli *cli, struct mcomp *grid, const struct protection_range *ranges,
                              size_t count, bool *is_plain, struct mcomp_error *error)
{
    uint32_t timeout_ms = MIN(cli_timeout_ms(cli), CHECK_TIMEOUT_MS);
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = error};
    struct region_directory directory;
    enum mcomp_status status = region_load_directory(&call, &directory);
    if (is_plain)
        *is_plain = status == MCOMP_OK || status == MCOMP_NOT_FOUND;
    if (status != MCOMP_OK)
        return true;
    bool is_allowed = true;
    for (const struct protection_range *range = ranges; range < ranges + count && is_allowed; range++) {
        uint64_t end = range->length < UINT64_MAX - range->address ? range->address + range->length : UINT64_MAX;
        uint64_t first = find_structure(&directory, range->address, end), unused;
        if (is_plain && first != end)
            *is_plain = false;
        /* Adding 0 changes nothing, and leaves the decision and the message to the node. */
        is_allowed = first == end || end == UINT64_MAX ||
                     mcomp_fetch_add(grid, first - first % ATOMIC_WORD_BYTES, 0, &unused, timeout_ms, error) !=
                         MCOMP_FAILED_PRECONDITION;
    }
    region_directory_free(&directory);
    return is_allowed;
}

bool protection_check_ranges(const struct cli *cli, struct mcomp *grid, const struct protection_range *ranges,
                             size_t count, bool *is_plain)
{
    struct mcomp_error error = {0};
    bool is_allowed = protection_allows_ranges(cli, grid, ranges, count, is_plain, &error);
    if (!is_allowed)
        (void)cli_fail(cli, &error, false);
    return is_allowed;
}

bool protection_check_range(const struct cli *cli, struct mcomp *grid, uint64_t address, uint64_t length,
                            bool *is_plain)
{
    return protection_check_ranges(cli, grid, &(struct protection_range){address, length}, 1, is_plain);
}
