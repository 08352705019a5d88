/* SPDX-License-Identifier: Apache-2.0 */
/** The query parameters of an API request. */
#ifndef CLI_WEB_QUERY_H
#define CLI_WEB_QUERY_H

#include "base/err.h"

struct web_query {
    /** Returns the value of a parameter, or NULL if it is absent. */
    const char *(*get_parameter)(void *arg, const char *name);
    void *arg;
    const char *snapshot; /* path of the file with the past state that is being read, or NULL */
};

/** Returns the value of a parameter, or NULL if it is absent. */
static inline const char *query_get(const struct web_query *query, const char *name)
{
    return query->get_parameter(query->arg, name);
}

/** Like query_get(), but sets `err` to INVALID_ARGUMENT if it returns NULL. */
static inline const char *query_require(const struct web_query *query, const char *name, struct err *err)
{
    const char *value = query_get(query, name);
    if (!value)
        (void)err_set(err, MCOMP_INVALID_ARGUMENT, "%s is missing, or is not a string", name);
    return value;
}

#endif
