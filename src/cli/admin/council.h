/* SPDX-License-Identifier: Apache-2.0 */
/** Queries and recovers the council of a grid with two copies, for `mcomp recover`. See docs/internals/council.md. */
#ifndef CLI_ADMIN_COUNCIL_H
#define CLI_ADMIN_COUNCIL_H

#include <stdbool.h>

#include "base/err.h"
#include "mcomp.h"

/* Explains council_report.missing. */
#define COUNCIL_MISSING_FORMAT                                                                                     \
    "the recovered council waits for %s, which may have newer data: start each missing process, on a new machine " \
    "if its own is gone"

struct council_report {
    bool is_working;   /* A majority of the members name the same leader, or the grid has no council. */
    bool is_uncertain; /* Only a minority names a leader, as it does for a while after the others were lost. */
    bool can_recover;  /* A majority of the members have lost their directories, and all members are running. */
    uint32_t survivor; /* With `can_recover`: the node of the member with the newest log. */
    char problem[ERR_TEXT_BYTES]; /* Why there is no leader. Empty if there is one, or if no member has answered. */
    char missing[ERR_TEXT_BYTES]; /* The processes that a recovered council waits for, or empty. */
};

/** Queries the members. `timeout_ms` applies to each. */
void council_query(const struct mcomp *grid, uint32_t timeout_ms, struct council_report *report);

/** Has the council continue with the log of `survivor`. Does not wait for the election. Errors: UNAVAILABLE,
 *  DEADLINE_EXCEEDED; FAILED_PRECONDITION if the member refuses. */
MUST_CHECK enum mcomp_status council_recover(const struct mcomp *grid, uint32_t survivor, uint32_t timeout_ms,
                                             struct err *err);

#endif
