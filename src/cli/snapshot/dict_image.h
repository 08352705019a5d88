/* SPDX-License-Identifier: Apache-2.0 */
/** Loads a dictionary that `mcomp save` wrote, after the live one has been split or has shrunk. */
#ifndef CLI_SNAPSHOT_DICT_IMAGE_H
#define CLI_SNAPSHOT_DICT_IMAGE_H

#include "cli/data/source.h"

/** Replaces the entries of the dictionary in the region `name` with those in the source, if that is a complete
 * dictionary whose bytes no longer fit there. Returns false if it is anything else, which is still to be loaded.
 * Otherwise reports the outcome, and stores the exit code in *code. */
bool dict_image_load(const struct cli *cli, struct mcomp *grid, struct source *source, const char *name,
                     enum cli_exit *code);

#endif
