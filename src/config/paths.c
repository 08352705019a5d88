/* SPDX-License-Identifier: Apache-2.0 */
/* Resolves path settings relative to the configuration file. */
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "config/internal.h"

#define SYSTEM_CONFIG_DIR "/etc/"
#define SYSTEM_STATE "/var/lib/mcomp"

static bool starts_with(const char *text, const char *prefix)
{
    return strncmp(text, prefix, strlen(prefix)) == 0;
}

/** Returns the length of the directory part of `file`, including the slash. Returns 0 for pipes such as /dev/fd/63,
 *  which have no useful directory. */
static size_t directory_length(const char *file)
{
    const char *slash = strrchr(file, '/');
    return slash && !starts_with(file, "/dev/") && !starts_with(file, "/proc/") ? (size_t)(slash + 1 - file) : 0;
}

bool paths_resolve(const char *file, const char *value, char *out, size_t capacity)
{
    int directory = *value && *value != '/' ? (int)directory_length(file) : 0;
    int n = snprintf(out, capacity, "%.*s%s", directory, file, value);
    return n >= 0 && (size_t)n < capacity;
}

bool paths_make_absolute(char *path, size_t capacity)
{
    char directory[4096];
    if (*path == '/')
        return true;
    if (!getcwd(directory, sizeof directory))
        return false;
    size_t before = strlen(directory), bytes = strlen(path);
    if (before + 1 + bytes >= capacity)
        return false;
    memmove(path + before + 1, path, bytes + 1);
    memcpy(path, directory, before);
    path[before] = '/';
    return true;
}

/** Removes "//", "." and ".." from an absolute path, in place. */
static void normalize_path(char *path)
{
    char *end = path; /* end of the normalized prefix */
    for (const char *part = path; *part;) {
        part += strspn(part, "/");
        size_t bytes = strcspn(part, "/");
        if (bytes == 2 && starts_with(part, "..")) {
            while (end > path && *--end != '/')
                continue;
        } else if (bytes > 0 && !(bytes == 1 && *part == '.')) {
            *end++ = '/';
            memmove(end, part, bytes);
            end += bytes;
        }
        part += bytes;
    }
    *end = 0;
}

static bool is_system_file(const char *file)
{
    char path[8192];
    snprintf(path, sizeof path, "%s", file);
    if (!paths_make_absolute(path, sizeof path))
        return false;
    normalize_path(path);
    return starts_with(path, SYSTEM_CONFIG_DIR);
}

bool paths_default(const char *file, const char *initial, char *out, size_t capacity)
{
    struct stat st;
    bool fits = paths_resolve(file, initial, out, capacity), snapshots = strcmp(initial, "snapshots") == 0;
    bool state = strcmp(initial, "state") == 0;
    if ((!snapshots && !state && strcmp(initial, "journal") != 0) || !is_system_file(file))
        return fits;
    if (snapshots && fits && stat(out, &st) == 0 && S_ISDIR(st.st_mode))
        return true; /* keep the directory that an earlier version created */
    snprintf(out, capacity, state ? SYSTEM_STATE : SYSTEM_STATE "/%s", initial);
    return true;
}
