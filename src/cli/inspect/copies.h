/* SPDX-License-Identifier: Apache-2.0 */
/** What commands say about a node's two copies. */
#ifndef CLI_INSPECT_COPIES_H
#define CLI_INSPECT_COPIES_H

#include <jansson.h>

#include "config/config.h"
#include "mcomp_look.h"

#define COPIES_TEXT_BYTES 32u

/** "2/2"; "1/2"; "1/2, 43% filled" while the other copy is being filled; "-" if the node keeps one copy of each byte. */
const char *copies_text(const struct mcomp_copy_state *state, uint64_t segment_size, char text[COPIES_TEXT_BYTES]);

/** How much of the node's bytes the other copy has, as its primary says. */
uint32_t copies_percent(const struct mcomp_copy_state *primary, uint64_t segment_size);

/** "primary" and so on. */
const char *copies_role(enum mcomp_copy_role role);

/** "home" or "second": the process that has told this. */
const char *copies_side(const struct mcomp_copy_state *state);

/** The address of that process. */
const char *copies_address(const struct config *config, uint32_t node, const struct mcomp_copy_state *state);

/** Nothing is added for a node with one copy. */
void copies_add_json(json_t *object, const struct mcomp_copy_state *state);

#endif
