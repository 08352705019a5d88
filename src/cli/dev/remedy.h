/* SPDX-License-Identifier: Apache-2.0 */
/** Prints, on standard error, the commands that make a data directory usable again. They are indented, and quoted for a
 *  shell. */
#ifndef CLI_DEV_REMEDY_H
#define CLI_DEV_REMEDY_H

#include "cli/dev/local_grid.h"

/** Prints the command that runs mcompd for a node with an option, such as "--reset". */
void remedy_print_server_command(const struct local_grid *grid, uint32_t node, const char *option);

/** Prints the command that shows the choices for a node that has lost its data. */
void remedy_print_recover_command(const struct local_grid *grid);

/** Prints the command that starts the grid of a data directory. */
void remedy_print_start_command(const char *data_path);

#endif
