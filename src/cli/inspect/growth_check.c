/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/growth_check.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>


enum config_migration growth_common_mode(const struct node_growth *nodes, uint32_t count)
{
    enum config_migration mode = CONFIG_MIGRATION_FULL;
    for (uint32_t i = 0; i < count; i++)
        mode = nodes[i].mode < mode ? nodes[i].mode : mode;
    return mode;
}

static void check_pending(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes,
                          uint32_t count, uint32_t timeout_ms)
{
    char text[2 * GROWTH_TEXT_BYTES];
    const char *join_text = "";
    uint32_t found;
    for (uint32_t i = 0; i < count && !join_text[0]; i++)
        join_text = nodes[i].join_text;
    struct pending_node *pending =
        growth_find_pending(grid, findings->config, count, join_text, findings->runner, timeout_ms, &found);
    for (uint32_t i = 0; i < found; i++) {
        snprintf(text, sizeof text, "node %" PRIu32 " has not joined: %s", pending[i].node, pending[i].reason);
        findings_add(findings, MCOMP_NO_NODE, GRADE_HINT, "added nodes", text);
    }
    free(pending);
}

static void check_migrations(struct findings *findings, const struct node_growth *nodes, uint32_t count)
{
    char text[2 * GROWTH_TEXT_BYTES];
    for (uint32_t i = 0; i < count; i++) {
        if (growth_format_migration(&nodes[i], i, text))
            findings_add(findings, MCOMP_NO_NODE, GRADE_OK, "migration", text);
        if (!nodes[i].problem[0])
            continue;
        const char *problem = nodes[i].problem;
        const bool is_full = nodes[i].reason == REASON_GRID_FULL;
        const char *remedy = is_full && strchr(problem, ':') ? strrchr(problem, ':') : strchr(problem, 0);
        findings_add_effect(findings, is_full ? CAUSED_BY_MEMORY : 0, i, GRADE_HINT, "migration",
                            "node %" PRIu32 ", at its last attempt: %.*s" REMEDY "%s", i, (int)(remedy - problem),
                            problem, remedy);
    }
}

void growth_check(struct findings *findings, struct mcomp *grid, const struct node_growth *nodes, uint32_t count,
                  uint32_t timeout_ms)
{
    check_pending(findings, grid, nodes, count, timeout_ms);
    check_migrations(findings, nodes, count);
}
