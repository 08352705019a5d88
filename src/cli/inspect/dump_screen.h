/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp dump on the whole terminal. */
#ifndef CLI_INSPECT_DUMP_SCREEN_H
#define CLI_INSPECT_DUMP_SCREEN_H

#include "cli/inspect/byte_view.h"

/** Look at [address, address+length) of `left`, beside the same bytes of `right` if that is not NULL, until the user leaves. */
enum cli_exit dump_screen(const struct cli *cli, const struct byte_view *left, const struct byte_view *right, uint64_t address, uint64_t length);

#endif
