/* SPDX-License-Identifier: Apache-2.0 */
/** Compares versions of mcomp.cfg that have different nodes. */
#ifndef CONFIG_FIRST_NODES_H
#define CONFIG_FIRST_NODES_H

#include "config/config.h"

/** Like config_load(), but ignores the added nodes from number `nodes` on, in the hashes too. */
MUST_CHECK enum mcomp_status config_load_first_nodes(struct config *config, const char *path, uint32_t nodes,
                                                     struct err *err);

/** Like config_print(), but omits the tables of nodes. */
void config_print_without_nodes(const struct config *config, FILE *out);

#endif
