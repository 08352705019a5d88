/* SPDX-License-Identifier: Apache-2.0 */
/** Asks all server processes whether they refuse journals of different times, and makes them accept those. */
#ifndef CLI_ADMIN_JOURNAL_TIMES_H
#define CLI_ADMIN_JOURNAL_TIMES_H

#include "cli/cli.h"

/** Returns true if a process refuses to serve, and copies its reason into `refusal`. */
bool journal_times_find_refusal(const struct cli *cli, struct mcomp *grid, char refusal[ERR_TEXT_BYTES]);

/** Tells each process that responds to accept the journals as they are. */
void journal_times_accept(const struct cli *cli, struct mcomp *grid, uint32_t timeout_ms);

#endif
