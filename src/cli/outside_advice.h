/* SPDX-License-Identifier: Apache-2.0 */
/** Detects a command that uses the servers' mcomp.cfg outside their network, as on the host of their containers. */
#ifndef CLI_OUTSIDE_ADVICE_H
#define CLI_OUTSIDE_ADVICE_H

#include "cli/cli.h"

/** Returns true if a node accepts connections at its outside address but not at its address, and then formats the
 *  remedy. If the configuration has outside addresses, this may block for two seconds. */
MUST_CHECK bool outside_advice_find(const struct config *config, char advice[ERR_TEXT_BYTES]);

/** Prints that remedy if it applies to the command's configuration file. */
void outside_advice_print(const struct cli *cli);

#endif
