/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/file_patterns.h"

#include "config/patterns.h"

enum file_patterns file_patterns_check(const struct cli *cli)
{
    struct config file;
    struct err ignored;
    if (config_load(&file, cli->config_path, NULL, &ignored) != MCOMP_OK)
        return FILE_PATTERNS_UNKNOWN;
    enum file_patterns result = FILE_PATTERNS_NONE;
    if (file.security.on && cli->connect)
        result = FILE_PATTERNS_UNKNOWN;
    else if (file.security.on && config_has_patterns(&file))
        result = FILE_PATTERNS_PRESENT;
    config_free(&file);
    return result;
}
