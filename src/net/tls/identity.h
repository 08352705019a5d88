/* SPDX-License-Identifier: Apache-2.0 */
/** Who somebody is, as the certificate says in one URI: mcomp://GRID/node/I, mcomp://GRID/admin/NAME or mcomp://GRID/user/NAME. Knows nothing of TLS. */
#ifndef NET_TLS_IDENTITY_H
#define NET_TLS_IDENTITY_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "base/limits.h"

#define IDENTITY_NAME_BYTES_MAX 64u   /* of A-Z a-z 0-9 . _ -, not beginning with a dot */
#define IDENTITY_SERIAL_BYTES_MAX 20u /* of a certificate's number; X.509 allows no more */
#define IDENTITY_TEXT_BYTES (IDENTITY_NAME_BYTES_MAX + 8u)

enum identity_role {
    IDENTITY_NONE,  /* nobody has said: without TLS */
    IDENTITY_NODE,  /* a node's server or snapshot process */
    IDENTITY_ADMIN, /* may do all that a person may do */
    IDENTITY_USER   /* may do what its section `user` in mcomp.cfg says */
};

struct identity {
    enum identity_role role;
    uint32_t node;                                  /* NODE */
    char grid[GRID_NAME_BYTES_MAX + 1];
    char name[IDENTITY_NAME_BYTES_MAX + 1];         /* ADMIN, USER */
    char serial[2 * IDENTITY_SERIAL_BYTES_MAX + 1]; /* lower-case hex without leading zeros, "0" for 0 */
    int64_t not_after_s;                            /* when the certificate ends; seconds since 1970 */
};

/** Whether a URI is for mcomp at all. Other URIs may stand beside ours. */
bool identity_is_ours(const char *uri, size_t bytes);

/** Read role, grid and node or name; the rest of *identity is zero. uri: `bytes` bytes, any at all, no NUL needed.
 *  Errors: INVALID_ARGUMENT, with the URI and what would be right; then *identity is all zero. */
MUST_CHECK enum mcomp_status identity_parse(struct identity *identity, const char *uri, size_t bytes, struct err *err);

/** "node 2", "admin root", "user ana", or "" for nobody. Returns text. */
const char *identity_text(const struct identity *identity, char text[IDENTITY_TEXT_BYTES]);

/** revoked: serial numbers, each with a space behind it. Errors: UNAUTHENTICATED: the certificate's is one of them. */
MUST_CHECK enum mcomp_status identity_check_revoked(const struct identity *identity, const char *revoked, struct err *err);

#endif
