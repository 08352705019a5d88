/* SPDX-License-Identifier: Apache-2.0 */
#include <string.h>

#include "config/internal.h"

const struct retired_setting retired_settings[RETIRED_SETTINGS] = {
    {"defaults", NULL, "every setting defaults to its safe value"},
    {"strict_names", NULL, "ambiguous names are always refused"},
    {"protect_structures", NULL, "structures are always protected"},
    {"small_structures", NULL, "structures always start small"},
    {"large_values", NULL, "large values are always accepted"},
    {"migration", "compatible", "dictionaries split, and move to added nodes"},
};

uint32_t retired_find(const char *name, const char *value)
{
    for (uint32_t i = 0; i < RETIRED_SETTINGS; i++) {
        const struct retired_setting *retired = &retired_settings[i];
        if (strcmp(name, retired->name) == 0 && (!retired->value || strcmp(value, retired->value) == 0))
            return 1u << i;
    }
    return 0;
}
