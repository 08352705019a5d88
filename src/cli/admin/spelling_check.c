/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/spelling_check.h"

#include <stdio.h>

#include "base/name.h"
#include "client/regions/directory_access.h"

void spelling_check(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes, uint32_t count,
                    uint32_t timeout_ms)
{
    struct mcomp_error ignored;
    const struct region_call call = {.grid = grid, .timeout_ms = timeout_ms, .error = &ignored};
    struct region_directory directory;
    char example[2 * MCOMP_REGION_NAME_BYTES] = "", text[ERR_TEXT_BYTES];
    bool has_structures = false;
    for (uint32_t i = 0; i < count; i++)
        if (!nodes[i].has_lenient_names)
            return;
    if (region_load_directory(&call, &directory) != MCOMP_OK) /* names_check() reports that */
        return;
    for (size_t i = 0; i < directory.count && !example[0]; i++) {
        const char *name = directory.entries[i].info.name;
        if (directory.entries[i].state != REGION_IN_USE)
            continue;
        has_structures |= region_is_structure_name(name);
        if (name_is_alias(name))
            (void)snprintf(example, sizeof example, " or the one in 'mcomp region show %s'", name);
    }
    region_directory_free(&directory);
    if (!has_structures && !example[0])
        return;
    (void)snprintf(
        text, sizeof text,
        "two names can reach the same data: set strict_names = true in mcomp.cfg, and restart the servers "
        "one at a time. Libraries then refuse stored spellings, such as a.-b for a:b%s, locks and new "
        "regions named like jobs/a, new regions like a.dtype, and locks like a+0, a+0x8 or, in C and Go, 4096",
        example);
    findings_add(findings, MCOMP_NO_NODE, GRADE_HINT, "spellings", text);
}
