/* SPDX-License-Identifier: Apache-2.0 */
/** Parser for connection strings: mcomp://HOST:PORT,HOST:PORT/GRID?timeout=10s. See docs/reference/configuration.md;
 *  test/compat/vectors/url.json has test cases. */
#ifndef CONFIG_URL_H
#define CONFIG_URL_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

#define URL_SCHEME "mcomp://"

/** A parsed connection string. Zero-initialize for an empty one. */
struct url {
    char *text;            /* owned buffer that the other strings point into, or NULL if the caller owns them */
    const char *addresses; /* comma-separated node addresses */
    const char *grid, *client_name, *ca, *cert, *key; /* NULL if not specified */
    uint32_t timeout_ms, connect_timeout_ms;          /* 0 if not specified */
};

/** Returns true if the text is meant as a connection string, valid or not, rather than a path: its first slash is part
 *  of "://". */
bool is_url(const char *text);

/** Returns $MCOMP_URL, or NULL if it is unset or empty. The string is borrowed from the environment. */
const char *url_from_env(void);

/** Parses a connection string. `name` identifies its origin in error messages. These never quote the string, which
 *  might contain a password by mistake.
 *  Owns: on OK the caller calls url_free(). Errors: INVALID_ARGUMENT, RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status url_parse(struct url *url, const char *text, const char *name, struct err *err);
void url_free(struct url *url);

#endif
