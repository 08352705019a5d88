/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/reserve.h"

#include <string.h>

#include "core/regions/place.h"

bool region_is_part_of(const struct region_entry *entry, const char *base_name)
{
    char base_of_entry[MCOMP_REGION_NAME_BYTES];
    return entry->state == REGION_IN_USE &&
           strcmp(region_part_number(&entry->info, base_of_entry) ? base_of_entry : entry->info.name, base_name) == 0;
}

uint64_t region_growth_allowance(const struct region_directory *directory, const struct region_entry *entry,
                                 uint32_t nodes)
{
    char buffer[MCOMP_REGION_NAME_BYTES];
    const char *base_name = region_part_number(&entry->info, buffer) ? buffer : entry->info.name;
    uint64_t own_bytes = 0, free_bytes = 0;
    FOR_EACH_CANDIDATE (i, directory, base_name)
        own_bytes += region_is_part_of(&directory->entries[i], base_name) ? directory->entries[i].info.bytes : 0;
    for (uint32_t node = 0; node < nodes; node++)
        free_bytes += region_free_bytes(directory, node);
    uint64_t reserve = (own_bytes + free_bytes) / REGION_RESERVE_DIVISOR;
    return free_bytes > reserve ? free_bytes - reserve : 0;
}
