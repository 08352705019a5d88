/* SPDX-License-Identifier: Apache-2.0 */
/** Tells from the command's configuration whether users have rights by name. For times when the directory's node, which
 *  knows for sure, does not serve. */
#ifndef CLI_FILE_PATTERNS_H
#define CLI_FILE_PATTERNS_H

#include "cli/cli.h"

enum file_patterns {
    FILE_PATTERNS_NONE,
    FILE_PATTERNS_PRESENT,
    /* the file is unreadable, or the configuration of a secured grid came from --connect, which omits the users */
    FILE_PATTERNS_UNKNOWN
};

/** Reads the configuration again. Call it after cli_open(). */
enum file_patterns file_patterns_check(const struct cli *cli);

#endif
