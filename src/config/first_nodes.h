/* SPDX-License-Identifier: Apache-2.0 */
/** Reads mcomp.cfg as it was before its last added_node sections were appended. */
#ifndef CONFIG_FIRST_NODES_H
#define CONFIG_FIRST_NODES_H

#include "config/config.h"

/** Like config_load(), but ignores the added nodes from number `nodes` on, in the hashes too. */
MUST_CHECK enum mcomp_status config_load_first_nodes(struct config *config, const char *path, uint32_t nodes,
                                                     struct err *err);

#endif
