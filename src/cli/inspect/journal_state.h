/* SPDX-License-Identifier: Apache-2.0 */
/** Formats a node's journal state for display. */
#ifndef CLI_INSPECT_JOURNAL_STATE_H
#define CLI_INSPECT_JOURNAL_STATE_H

#include <stdbool.h>

#include <jansson.h>

#include "mcomp_look.h"

/** Returns "always", "1s", "late", "first copy", "failed", or "-" if there is no journal. Set `is_async` for journal =
 *  "1s". */
const char *journal_state_text(const struct mcomp_journal *journal, bool is_async);

/** Adds the journal state to a node's JSON object. Adds nothing if the node has no journal. */
void journal_state_add_json(json_t *object, const struct mcomp_journal *journal);

/** Returns true if the report is from the primary of a node with two copies and a journal. */
static inline bool journal_state_has_disks(const struct mcomp_disks *disks)
{
    return disks->count > 0 || disks->text[0];
}

/** Adds the number of disks to a node's JSON object, if journal_state_has_disks(). */
void journal_state_add_disks_json(json_t *object, const struct mcomp_disks *disks);

#endif
