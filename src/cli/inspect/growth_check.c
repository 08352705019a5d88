/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/growth_check.h"

#include <inttypes.h>
#include <stdlib.h>

#include "cli/reasons.h"

void growth_check(struct findings *findings, const struct process_survey *survey, uint32_t timeout_ms)
{
    char text[GROWTH_TEXT_BYTES];
    uint32_t found;
    struct pending_node *pending = growth_find_pending(survey, timeout_ms, &found);
    for (uint32_t i = 0; i < found; i++)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_HINT, "added nodes", "node %" PRIu32 " has not joined: %s",
                      pending[i].node, pending[i].reason);
    free(pending);
    for (uint32_t i = 0; i < survey->nodes; i++) {
        const struct node_growth *growth = &process_survey_get_serving(survey, i)->growth;
        if (growth_format_migration(growth, i, text))
            findings_add(findings, MCOMP_NO_NODE, GRADE_OK, "migration", text);
        if (growth->problem[0])
            findings_add_effect(findings, growth->reason == REASON_GRID_FULL ? CAUSED_BY_MEMORY : 0, i, GRADE_HINT,
                                "migration", "node %" PRIu32 ", at its last attempt: %s", i,
                                MARK_REMEDY(growth->reason, growth->problem));
    }
}
