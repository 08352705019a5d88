/* SPDX-License-Identifier: Apache-2.0 */
/** Edits the text of a valid mcomp.cfg. Comments, layout, line ends and a byte order mark stay as they are.
 *
 *  `*text` is an allocated string, which each function replaces. They return false if out of memory. */
#ifndef CONFIG_EDIT_H
#define CONFIG_EDIT_H

#include "config/config.h"

/** Sets or adds a key in an existing section. `section` is a name such as "security"; "node" selects the node or
 *  added_node section with the number `node`. `value` must need no escapes. */
MUST_CHECK bool config_edit_set(char **text, const char *section, uint32_t node, const char *key, const char *value);

/** Inserts lines after the last node's section. They are separated, but not terminated, by '\n'. */
MUST_CHECK bool config_edit_add_node(char **text, const char *lines);

#endif
