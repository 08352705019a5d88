/* SPDX-License-Identifier: Apache-2.0 */
#include "base/err.h"

#include <errno.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/resource.h>

#include "base/name.h"
#include "base/text.h"

static enum mcomp_status code_of_errno(int sys_errno)
{
    switch (sys_errno) {
    case ENOMEM:
    case ENOSPC:
    case EMFILE:
    case ENFILE:
    case ENOBUFS:
    case EDQUOT:
    case EFBIG:
        return MCOMP_RESOURCE_EXHAUSTED;
    case EACCES:
    case EPERM:
    case EROFS:
        return MCOMP_PERMISSION_DENIED;
    case ENOENT:
        return MCOMP_NOT_FOUND;
    case EEXIST:
    case EADDRINUSE:
        return MCOMP_ALREADY_EXISTS;
    case EINVAL:
    case EADDRNOTAVAIL:
    case ENAMETOOLONG:
        return MCOMP_INVALID_ARGUMENT;
    case ETIMEDOUT:
        return MCOMP_DEADLINE_EXCEEDED;
    case ECONNREFUSED:
    case ECONNRESET:
    case EPIPE:
    case EHOSTUNREACH:
    case ENETUNREACH:
        return MCOMP_UNAVAILABLE;
    default:
        return MCOMP_INTERNAL;
    }
}

enum reason reason_of_errno(int sys_errno)
{
    return sys_errno == ENOSPC || sys_errno == EDQUOT ? REASON_DISK_FULL : REASON_NONE;
}

enum mcomp_status err_with_reason(struct err *err, enum reason reason, enum mcomp_status code)
{
    if (err)
        err->reason = reason;
    return code;
}

void err_append(struct err *err, const char *text)
{
    if (!err)
        return;
    size_t used = strlen(err->text);
    size_t room = sizeof err->text - 1 - used;
    size_t bytes = strnlen(text, room);
    memcpy(err->text + used, text, bytes);
    err->text[text[bytes] ? text_whole(err->text, used + bytes) : used + bytes] = 0;
}

static void PRINTF_LIKE(2, 0) print(struct err *err, const char *format, va_list args)
{
    if (vsnprintf(err->text, sizeof err->text, format, args) >= (int)sizeof err->text)
        err->text[text_whole(err->text, sizeof err->text - 1)] = 0;
    name_show_in_message(err->text, sizeof err->text);
}

static bool is_limited(int resource)
{
    struct rlimit limit;
    return getrlimit(resource, &limit) == 0 && limit.rlim_cur != RLIM_INFINITY;
}

/** Which limit an error number stands for, and where it is set. "": none that we know of. */
static const char *limit_of_errno(int sys_errno)
{
    switch (sys_errno) {
    case EMFILE:
        return ", the limit of this process; raise it (ulimit -n, LimitNOFILE=)";
    case ENFILE:
        return ", the limit of this machine; raise it (sysctl fs.file-max)";
    case EFBIG:
        return is_limited(RLIMIT_FSIZE) ? ", by the limit of this process; raise it (ulimit -f, LimitFSIZE=)" : "";
    case ENOMEM:
        return is_limited(RLIMIT_AS) ? ", perhaps by the limit of this process's address space (ulimit -v, LimitAS=)" : "";
    default:
        return "";
    }
}

enum mcomp_status err_set(struct err *err, enum mcomp_status code, const char *format, ...)
{
    MC_ASSERT(code != MCOMP_OK);
    if (err) {
        va_list args;
        va_start(args, format);
        err->code = code;
        err->sys_errno = 0;
        err->reason = REASON_NONE;
        print(err, format, args);
        va_end(args);
    }
    return code;
}

enum mcomp_status err_sys(struct err *err, int sys_errno, const char *format, ...)
{
    enum mcomp_status code = code_of_errno(sys_errno);
    if (err) {
        va_list args;
        va_start(args, format);
        err->code = code;
        err->sys_errno = sys_errno;
        err->reason = reason_of_errno(sys_errno);
        print(err, format, args);
        va_end(args);
        err_append(err, ": ");
        err_append(err, strerror(sys_errno)); /* thread-safe in musl, and in glibc from 2.32 */
        err_append(err, limit_of_errno(sys_errno));
    }
    return code;
}

enum mcomp_status err_thread(struct err *err, int sys_errno, const char *format, ...)
{
    char what[ERR_TEXT_BYTES + 1]; /* by one too long, so that err_set() sees where it cuts */
    va_list args;
    va_start(args, format);
    vsnprintf(what, sizeof what, format, args);
    va_end(args);
    if (sys_errno != EAGAIN)
        return err_sys(err, sys_errno, "%s", what);
    return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "%s: as many threads run as are allowed; raise the limit (ulimit -u, TasksMax=, docker run --pids-limit)",
                   what);
}

enum mcomp_status err_wrap(struct err *err, enum mcomp_status code, const char *format, ...)
{
    MC_ASSERT(code != MCOMP_OK);
    if (err) {
        char inner[ERR_TEXT_BYTES];
        memcpy(inner, err->text, sizeof inner);
        va_list args;
        va_start(args, format);
        print(err, format, args);
        va_end(args);
        err_append(err, ": ");
        err_append(err, inner);
        err->code = code;
    }
    return code;
}

const char *status_name(enum mcomp_status code)
{
#define NAME(name, number, retry, text)                                                              \
    case MCOMP_##name:                                                                               \
        return #name;
    switch (code) { MCOMP_STATUS_LIST(NAME) }
#undef NAME
    return "UNKNOWN";
}

const char *status_text(enum mcomp_status code)
{
#define TEXT(name, number, retry, text)                                                              \
    case MCOMP_##name:                                                                               \
        return text;
    switch (code) { MCOMP_STATUS_LIST(TEXT) }
#undef TEXT
    return "unknown error";
}

void mc_assert_failed(const char *condition, const char *file, int line)
{
    fprintf(stderr, "mcomp: defect: %s:%d: assertion failed: %s\n", file, line, condition);
    abort();
}
