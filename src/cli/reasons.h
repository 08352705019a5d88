/* SPDX-License-Identifier: Apache-2.0 */
/** Determines why a server reports a problem. Diagnoses must use these codes, so that messages can be reworded. */
#ifndef CLI_REASONS_H
#define CLI_REASONS_H

#include <stdbool.h>

#include "base/err.h"
#include "mcomp.h"

/** Returns the reason for `error`, with which a call to `node` has just failed, if no connection could be opened. */
enum reason reason_of_error(const struct mcomp *grid, uint32_t node, const struct mcomp_error *error);

#define REASON_MARKED_BYTES (ERR_TEXT_BYTES + 1)

/** Copies a message. If messages with this reason end with a remedy, puts REMEDY (findings.h) before it. */
const char *reason_mark_remedy(enum reason reason, const char *text, char marked[REASON_MARKED_BYTES]);

/** The same with a buffer that lives until the end of the enclosing block. */
#define MARK_REMEDY(reason, text) reason_mark_remedy(reason, text, (char[REASON_MARKED_BYTES]){0})

#endif
