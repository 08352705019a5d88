/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp load --npy: copies a .npy file into a typed region. */
#ifndef CLI_DATA_NPY_LOAD_H
#define CLI_DATA_NPY_LOAD_H

#include "cli/data/source.h"

/** Loads the file into the region that `at` names, creating it if needed. An invalid file changes nothing. Reports the
 *  outcome and returns the exit code. */
enum cli_exit npy_load(const struct cli *cli, struct mcomp *grid, struct source *source, struct arg_place at);

#endif
