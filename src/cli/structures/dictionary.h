/* SPDX-License-Identifier: Apache-2.0 */
/** What the commands about dictionaries have in common. */
#ifndef CLI_STRUCTURES_DICTIONARY_H
#define CLI_STRUCTURES_DICTIONARY_H

#include "cli/cli.h"
#include "mcomp_dict.h"

/** Open a dictionary, or a cache; make: there may be none yet. Tells what is wrong. Owns: on DONE, the caller closes *dict. */
enum cli_exit dictionary_open(const struct cli *cli, struct mcomp *grid, const char *name, bool make, struct mcomp_dict **dict);

/** How many entries it has, and how full it is, for people or as JSON. */
enum cli_exit dictionary_print_state(const struct cli *cli, struct mcomp_dict *dict);

#endif
