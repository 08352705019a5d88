/* SPDX-License-Identifier: Apache-2.0 */
/** Helpers shared by the "mcomp dict" commands. */
#ifndef CLI_STRUCTURES_DICTIONARY_H
#define CLI_STRUCTURES_DICTIONARY_H

#include "cli/cli.h"
#include "mcomp_dict.h"

/** Opens a dictionary or cache, creating a dictionary if `create` is set. Reports any error. On CLI_DONE, the caller must close *dict. */
enum cli_exit dictionary_open(const struct cli *cli, struct mcomp *grid, const char *name, bool create, struct mcomp_dict **dict);

/** Prints the dictionary's entry count and space usage, as text or JSON. */
enum cli_exit dictionary_print_state(const struct cli *cli, struct mcomp_dict *dict);

#endif
