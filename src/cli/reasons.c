/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/reasons.h"

#include <stdio.h>
#include <string.h>

#include "cli/inspect/findings.h"
#include "client/handle.h"

enum reason reason_of_error(const struct mcomp *grid, uint32_t node, const struct mcomp_error *error)
{
    return error->status == MCOMP_OK ? REASON_NONE : (enum reason)grid->connect_reasons[node];
}

const char *reason_mark_remedy(enum reason reason, const char *text, char marked[REASON_MARKED_BYTES])
{
    const char *colon = reason == REASON_GRID_FULL || (reason >= REASON_CA_EXPIRED && reason != REASON_CONNECTIONS_FULL)
                            ? strrchr(text, ':')
                            : NULL;
    const char *remedy = colon && colon[1] == ' ' ? colon : strchr(text, 0);
    snprintf(marked, REASON_MARKED_BYTES, "%.*s%s%s", (int)(remedy - text), text, *remedy ? REMEDY : "", remedy);
    return marked;
}
