/* SPDX-License-Identifier: Apache-2.0 */
/** What commands say about a node's journal. */
#ifndef CLI_INSPECT_JOURNAL_STATE_H
#define CLI_INSPECT_JOURNAL_STATE_H

#include <stdbool.h>

#include <jansson.h>

#include "mcomp_look.h"

/** "always", "1s", "late", "first copy", "failed"; "-": there is none. lax: with journal = "1s". */
const char *journal_state_text(const struct mcomp_journal *journal, bool lax);

/** Nothing is added for a node without a journal. */
void journal_state_add_json(json_t *object, const struct mcomp_journal *journal);

#endif
