/* SPDX-License-Identifier: Apache-2.0 */
/** The web page as a part of other commands. */
#ifndef CLI_WEB_CMD_WEB_H
#define CLI_WEB_CMD_WEB_H

#include "cli/cli.h"
#include "cli/web/web.h"

/** Runs `mcomp web` for the grid that `cli` selects, and returns its exit code. The caller sets only the options from
 *  `listen` to `url`, and `write`. */
enum cli_exit web_serve_until_stopped(const struct cli *cli, struct web_options *options);

#endif
