/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp map --live: the map on the whole terminal. */
#ifndef CLI_INSPECT_MAP_SCREEN_H
#define CLI_INSPECT_MAP_SCREEN_H

#include "cli/inspect/heat.h"

/** Show a range until the user leaves. Tells what keeps it from that. */
enum cli_exit map_screen(const struct cli *cli, struct mcomp *grid, uint64_t address, uint64_t length, enum heat_by by);

#endif
