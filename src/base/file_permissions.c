/* SPDX-License-Identifier: Apache-2.0 */
#include "base/file_permissions.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <pwd.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/text.h"

#define SHOWN_PATH_BYTES 160u /* bytes */

const char *format_user(uid_t user, char text[FORMAT_USER_BYTES])
{
    struct passwd entry, *found = NULL;
    char names[1024];
    if (getpwuid_r(user, &entry, names, sizeof names, &found) == 0 && found)
        snprintf(text, FORMAT_USER_BYTES, "user %.40s (%u)", found->pw_name, (unsigned)user);
    else
        snprintf(text, FORMAT_USER_BYTES, "user %u", (unsigned)user);
    return text;
}

bool restrict_to_owner(int fd)
{
    struct stat st;
    return fstat(fd, &st) == 0 && ((st.st_mode & (S_IROTH | S_IWOTH)) == 0 || fchmod(fd, st.st_mode & S_IRWXU) == 0);
}

static bool can_access(const char *path, int mode)
{
    return faccessat(AT_FDCWD, path, mode, AT_EACCESS) == 0;
}

/** Removes the last component of the path. Returns false if there is none left. */
static bool strip_last_component(char path[PATH_MAX])
{
    char *slash = strrchr(path, '/');
    if (!slash && strcmp(path, ".") != 0)
        snprintf(path, PATH_MAX, ".");
    else if (slash && slash > path)
        *slash = 0;
    else if (slash && slash[1])
        slash[1] = 0;
    else
        return false;
    return true;
}

/** Truncates `path` to the component that denies access: the first directory we cannot enter, else the file itself,
 *  else its parent directory. Returns false if there is no such component. */
static bool find_denying_component(char path[PATH_MAX])
{
    for (char *slash = path[0] ? strchr(path + 1, '/') : NULL; slash; slash = strchr(slash + 1, '/')) {
        *slash = 0;
        if (!can_access(path, X_OK) && errno == EACCES)
            return true;
        *slash = '/';
    }
    while (can_access(path, F_OK) ? can_access(path, R_OK | W_OK) : errno == ENOENT)
        if (!strip_last_component(path))
            return false;
    return true;
}

static void explain_denied(const char *given, char *text, size_t capacity)
{
    char path[PATH_MAX], owner[FORMAT_USER_BYTES], self[FORMAT_USER_BYTES];
    struct stat st;
    snprintf(path, sizeof path, "%s", given);
    text[0] = 0;
    if (!find_denying_component(path) || stat(path, &st) != 0)
        return;
    const char *kind = S_ISDIR(st.st_mode) ? "folder" : "file";
    if (strlen(path) > SHOWN_PATH_BYTES)
        path[text_whole(path, SHOWN_PATH_BYTES)] = 0;
    if (st.st_uid == geteuid())
        snprintf(text, capacity, "; %s %.160s belongs to this user, but has the mode %04o: change it (chmod)", kind,
                 path, (unsigned)st.st_mode & 07777);
    else
        snprintf(
            text, capacity,
            "; %s %.160s belongs to %s, this process runs as %s: run it as that user, or give the %s to this one (chown)",
            kind, path, format_user(st.st_uid, owner), format_user(geteuid(), self), kind);
}

/** Describes the first missing directory in the path, if any. */
static void explain_missing(const char *given, char *text, size_t capacity)
{
    char path[PATH_MAX];
    snprintf(path, sizeof path, "%s", given);
    for (char *slash = path[0] ? strchr(path + 1, '/') : NULL; slash; slash = strchr(slash + 1, '/')) {
        *slash = 0;
        if (!can_access(path, F_OK) && errno == ENOENT) {
            if (strlen(path) > SHOWN_PATH_BYTES)
                path[text_whole(path, SHOWN_PATH_BYTES)] = 0;
            snprintf(text, capacity, "; there is no directory %.160s: create it, or correct the path", path);
            return;
        }
        *slash = '/';
    }
}

enum mcomp_status err_path(struct err *err, int sys_errno, const char *path, const char *format, ...)
{
    char message[ERR_TEXT_BYTES + 1], hint[ERR_TEXT_BYTES] = "";
    va_list args;
    va_start(args, format);
    vsnprintf(message, sizeof message, format, args);
    va_end(args);
    enum mcomp_status code = err_sys(err, sys_errno, "%s", message);
    if (sys_errno == EROFS)
        snprintf(hint, sizeof hint,
                 "; choose another directory, or allow access (systemd: ReadWritePaths=; a container: a volume)");
    else if (sys_errno == EACCES || sys_errno == EPERM)
        explain_denied(path, hint, sizeof hint);
    else if (sys_errno == ENOENT)
        explain_missing(path, hint, sizeof hint);
    err_append(err, hint);
    return code;
}

void err_add_cwd_hint(struct err *err, const char *path)
{
    char text[ERR_TEXT_BYTES] = "", cwd[PATH_MAX];
    if (!err || err->sys_errno != ENOENT)
        return;
    explain_missing(path, text, sizeof text);
    if (*text) /* err_path() has already reported the missing directory */
        return;
    if (*path == '/' || !getcwd(cwd, sizeof cwd))
        snprintf(text, sizeof text, "; correct the path");
    else
        snprintf(text, sizeof text, "; correct the path, which begins at %.160s", cwd);
    err_append(err, text);
}
