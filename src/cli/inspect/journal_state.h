/* SPDX-License-Identifier: Apache-2.0 */
/** Formats a node's journal state for display. */
#ifndef CLI_INSPECT_JOURNAL_STATE_H
#define CLI_INSPECT_JOURNAL_STATE_H

#include <stdbool.h>

#include <jansson.h>

#include "mcomp_look.h"

/** Returns "always", "1s", "late", "first copy", "failed", or "-" if there is no journal. Set `is_async` for journal = "1s". */
const char *journal_state_text(const struct mcomp_journal *journal, bool is_async);

/** Adds the journal state to a node's JSON object. Adds nothing if the node has no journal. */
void journal_state_add_json(json_t *object, const struct mcomp_journal *journal);

#endif
