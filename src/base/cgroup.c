/* SPDX-License-Identifier: Apache-2.0 */
#include "base/cgroup.h"

#include <limits.h>
#include <stdio.h>
#include <string.h>

#include "base/minmax.h"

#define LINE_BYTES 1024u /* A longer line is cut, and then names no directory. */

/** Returns true if a list such as "cpu,cpuacct" has the controller. Destroys the list. */
static bool has_controller(char *list, const char *controller)
{
    while (list)
        if (strcmp(strsep(&list, ","), controller) == 0)
            return true;
    return false;
}

/** Reads the group at `path` and its ancestors, and destroys `path`. In a container, the first of them that exists is
 *  the container's own. */
static uint64_t read_ancestors(const char *root, const char *mount, char *path, unsigned version,
                               cgroup_limit_reader *read_limit)
{
    char directory[PATH_MAX];
    uint64_t lowest = UINT64_MAX;
    for (;;) {
        if (snprintf(directory, sizeof directory, "%s/%s%s", root, mount, path) < (int)sizeof directory) {
            uint64_t limit = read_limit(directory, version);
            lowest = MIN(lowest, limit);
        }
        char *slash = strrchr(path, '/');
        if (!slash)
            return lowest;
        *slash = 0;
    }
}

uint64_t cgroup_find_lowest(const char *proc, const char *root, const char *controller, cgroup_limit_reader *read_limit)
{
    char name[PATH_MAX], line[LINE_BYTES];
    uint64_t lowest = UINT64_MAX;
    FILE *file = snprintf(name, sizeof name, "%s/self/cgroup", proc) < (int)sizeof name ? fopen(name, "re") : NULL;
    if (!file)
        return lowest;
    while (fgets(line, sizeof line, file)) { /* "4:memory:/a/b", or in version 2 "0::/a/b" */
        *strchrnul(line, '\n') = 0;
        char *path = line;
        (void)strsep(&path, ":");
        char *controllers = strsep(&path, ":");
        if (!path)
            continue;
        unsigned version = controllers[0] ? 1 : 2;
        if (version == 1 && !has_controller(controllers, controller))
            continue;
        uint64_t limit = read_ancestors(root, version == 1 ? controller : "", path, version, read_limit);
        lowest = MIN(lowest, limit);
    }
    fclose(file);
    return lowest;
}
