/* SPDX-License-Identifier: Apache-2.0 */
/** Formats a node's replication state for display. */
#ifndef CLI_INSPECT_COPIES_H
#define CLI_INSPECT_COPIES_H

#include <jansson.h>

#include "config/config.h"
#include "mcomp_look.h"

#define COPIES_TEXT_BYTES 32u

/** Formats the copy count as "2/2", "1/2", "1/2, 43% filled" during a resync, or "-" if the node is not replicated. */
const char *copies_format_count(const struct mcomp_copy_state *state, uint64_t segment_size,
                                char text[COPIES_TEXT_BYTES]);

/** Returns the resync progress in percent, as reported by the primary. */
uint32_t copies_resync_percent(const struct mcomp_copy_state *primary, uint64_t segment_size);

/** Returns the name of a role, such as "primary". */
const char *copies_role_name(enum mcomp_copy_role role);

/** Returns "home" or "second", depending on which process reported the state. */
const char *copies_process_name(const struct mcomp_copy_state *state);

/** Returns the address of the process that reported the state. */
const char *copies_address(const struct config *config, uint32_t node, const struct mcomp_copy_state *state);

/** Adds the replication state to a node's JSON object. Adds nothing if the node is not replicated. */
void copies_add_json(json_t *object, const struct mcomp_copy_state *state);

#endif
