/* SPDX-License-Identifier: Apache-2.0 */
#include "server/journal/downgrade.h"

#include <limits.h>
#include <stdatomic.h>
#include <stdio.h>
#include <unistd.h>

static _Atomic bool is_requested;

void downgrade_check_file(const struct config *config)
{
    char path[PATH_MAX];
    bool fits = snprintf(path, sizeof path, "%s/" DOWNGRADE_FILE, config->state) < (int)sizeof path;
    atomic_store(&is_requested, fits && access(path, F_OK) == 0);
}

bool downgrade_is_requested(void)
{
    return atomic_load(&is_requested);
}

const char *downgrade_describe(bool has_updates)
{
    if (has_updates)
        return "it is still being prepared for a downgrade to 0.9: create the file '" DOWNGRADE_FILE
               "' on every machine, and wait for a checkpoint";
    return "it is ready for a downgrade to 0.9, which must be true of every node. To stay with this version instead, "
           "delete the file '" DOWNGRADE_FILE "', which slows array updates";
}
