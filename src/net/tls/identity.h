/* SPDX-License-Identifier: Apache-2.0 */
/** A peer's identity, encoded in its certificate as one URI: mcomp://GRID/node/I, mcomp://GRID/admin/NAME or
 *  mcomp://GRID/user/NAME.
 *  Independent of OpenSSL. */
#ifndef NET_TLS_IDENTITY_H
#define NET_TLS_IDENTITY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "base/limits.h"

#define IDENTITY_NAME_BYTES_MAX 64u   /* names use A-Z a-z 0-9 . _ - and do not start with a dot */
#define IDENTITY_SERIAL_BYTES_MAX 20u /* longest serial number that X.509 allows */
#define IDENTITY_TEXT_BYTES (IDENTITY_NAME_BYTES_MAX + 8u)

enum identity_role {
    IDENTITY_NONE,  /* unauthenticated: the connection has no TLS */
    IDENTITY_NODE,  /* a node's server or snapshot process */
    IDENTITY_ADMIN, /* has every right that a user can have */
    IDENTITY_USER   /* has the rights of its `user` section in mcomp.cfg */
};

struct identity {
    enum identity_role role;
    uint32_t node; /* only for IDENTITY_NODE */
    char grid[GRID_NAME_BYTES_MAX + 1];
    char name[IDENTITY_NAME_BYTES_MAX + 1];         /* only for IDENTITY_ADMIN and IDENTITY_USER */
    char serial[2 * IDENTITY_SERIAL_BYTES_MAX + 1]; /* lower-case hex without leading zeros, "0" for 0 */
    int64_t not_after_s;                            /* certificate expiry, in seconds since 1970 */
};

/** Returns true if the URI has the mcomp scheme. A certificate may contain other URIs as well. */
bool identity_is_mcomp_uri(const char *uri, size_t bytes);

/** Parses the role, the grid, and the node or name from a URI, and zeroes the other fields. `uri` may contain any bytes
 *  and need not be NUL-terminated.
 *  Errors: INVALID_ARGUMENT, with the URI and the expected format; *identity is then all zero. */
MUST_CHECK enum mcomp_status identity_parse(struct identity *identity, const char *uri, size_t bytes, struct err *err);

/** Formats an identity as "node 2", "admin root" or "user ana", or "" if unauthenticated. Returns `text`. */
const char *identity_text(const struct identity *identity, char text[IDENTITY_TEXT_BYTES]);

/** Checks the certificate against `revoked`, a list of serial numbers, each followed by a space. Errors:
 *  UNAUTHENTICATED if it is listed. */
MUST_CHECK enum mcomp_status identity_check_revoked(const struct identity *identity, const char *revoked,
                                                    struct err *err);

#endif
