/* SPDX-License-Identifier: Apache-2.0 */
#include "base/name.h"
#include "mcomp.h"

#include <stdarg.h>
#include <stdio.h>
#include <string.h>

#include "client/trace.h"

enum mcomp_status error_set(struct mcomp_error *error, enum mcomp_status status, int sys_errno, uint32_t node, const char *format, ...)
{
    MC_ASSERT(status != MCOMP_OK);
    if (!error)
        return status;
    error->status = status;
    error->sys_errno = sys_errno;
    error->node = node;
    error->span_count = 0;
    size_t length = (size_t)(strchrnul(format, '%') - format);
    if (format[length] == 0 && length < sizeof error->text) { /* some errors are frequent, such as a missing key, and formatting is slow */
        memcpy(error->text, format, length + 1);
        return status;
    }
    va_list args;
    va_start(args, format);
    vsnprintf(error->text, sizeof error->text, format, args);
    va_end(args);
    name_show_in_message(error->text, sizeof error->text);
    return status;
}

enum mcomp_status error_from(struct mcomp_error *error, uint32_t node, const struct err *err)
{
    return error_set(error, err->code, err->sys_errno, node, "%s", err->text);
}

enum mcomp_status error_null(struct mcomp_error *error, const char *argument)
{
    return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE, "%s is NULL; nothing was sent", argument);
}

enum mcomp_status error_memory(struct mcomp_error *error)
{
    return error_set(error, MCOMP_RESOURCE_EXHAUSTED, 0, MCOMP_NO_NODE, "out of memory; nothing was sent");
}

__attribute__((cold)) void trace_line(const struct mcomp_queue *queue, const char *format, ...)
{
    char line[256];
    va_list args;
    va_start(args, format);
    vsnprintf(line, sizeof line, format, args);
    va_end(args);
    queue->trace(queue->trace_arg, line);
}

const char *mcomp_status_name(enum mcomp_status status)
{
    return status_name(status);
}

const char *mcomp_status_text(enum mcomp_status status)
{
    return status_text(status);
}

const char *mcomp_version(void)
{
    return MCOMP_VERSION;
}
