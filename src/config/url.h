/* SPDX-License-Identifier: Apache-2.0 */
/** Connection strings: mcomp://HOST:PORT,HOST:PORT/GRID?timeout=10s. docs/configuration.md describes them, test/compat/vectors/url.json has cases. */
#ifndef CONFIG_URL_H
#define CONFIG_URL_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"

#define URL_SCHEME "mcomp://"

/** What a connection string says. Zero: nothing. */
struct url {
    char *text;            /* owned: what the others point into; NULL: they are the caller's */
    const char *addresses; /* of nodes, with commas between them */
    const char *grid, *client_name, *ca, *cert, *key; /* NULL: not given */
    uint32_t timeout_ms, connect_timeout_ms;          /* 0: not given */
};

/** Returns true if the text is meant as a connection string, valid or not, rather than a path: its first slash is part of "://". */
bool url_is(const char *text);

/** $MCOMP_URL; NULL if it is not set or empty. Borrowed from the environment. */
const char *url_variable(void);

/** Parse a connection string. Errors never quote it, since it may have a password by mistake. name: where it comes from, for errors.
 *  Owns: on OK the caller calls url_free(). Errors: INVALID_ARGUMENT, RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status url_parse(struct url *url, const char *text, const char *name, struct err *err);
void url_free(struct url *url);

#endif
