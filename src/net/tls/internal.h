/* SPDX-License-Identifier: Apache-2.0 */
/** What the files of this folder share: the only ones that know OpenSSL. */
#ifndef NET_TLS_INTERNAL_H
#define NET_TLS_INTERNAL_H

#include <openssl/ssl.h>

#include "net/tls/context.h"

/* ---- context.c ---- */

/** What one recv(2) may bring: two whole records. Before each, OpenSSL moves all that is left to the front. */
#define SESSION_READ_BYTES (2u * 16406u + 16u)

/** A new session, with the certificates as they are now; grid and *self: whose. NULL: out of memory. */
SSL *context_session(struct context *context, struct identity *self);

/** Whether the other side's certificate counts. Errors: UNAUTHENTICATED: security.revoked names it. */
MUST_CHECK enum mcomp_status context_check_revoked(const SSL *session, const struct identity *who, struct err *err);

/* ---- channel.c ---- */

/** For SSL_CTX_set_keylog_callback(): the session's channel takes the keys. */
void channel_take_keys(const SSL *session, const char *line);

/* ---- certificate.c ---- */

#define CERTIFICATE_ANYBODY UINT32_MAX /* no node is meant */

/** Who judges a certificate. */
struct certificate_judge {
    struct identity self; /* whose grid it must be for */
    uint32_t node;        /* whose certificate it must be */
};

/** Read all of *identity from a certificate. Errors: UNAUTHENTICATED: it has not just one URI of ours, or a wrong one. */
MUST_CHECK enum mcomp_status certificate_identity(struct identity *identity, const X509 *cert, struct err *err);

/** Whether it is for the grid, and of the node that is meant. Errors: UNAUTHENTICATED. */
MUST_CHECK enum mcomp_status certificate_judge(const struct certificate_judge *judge, const struct identity *identity, struct err *err);

/** Say why OpenSSL (X509_V_ERR_…) does not accept the certificate that was shown. cert: that at which it found the fault, perhaps an authority's.
 *  Either may be NULL. */
void certificate_explain(const struct certificate_judge *judge, const X509 *shown, const X509 *cert, int fault, struct err *err);

/** Its number, as struct identity has it. */
void certificate_serial(const X509 *cert, char out[2 * IDENTITY_SERIAL_BYTES_MAX + 1]);

/** Seconds since 1970; 0 if it is no time. */
int64_t certificate_seconds(const ASN1_TIME *at);

/** Whether it is valid now. Errors: UNAUTHENTICATED. */
MUST_CHECK enum mcomp_status certificate_check_dates(const struct certificate_judge *judge, const X509 *cert, struct err *err);

/* ---- issue.c ---- */

/** Owns: on OK the caller calls BIO_free(). Errors: those of open(2). */
MUST_CHECK enum mcomp_status certificate_open_file(const char *path, BIO **out, struct err *err);

/** The first certificate of a file, and those behind it if others is not NULL. Owns: the caller frees both, also on failure; they may be NULL.
 *  Errors: those of open(2); INVALID_ARGUMENT: it has none. */
MUST_CHECK enum mcomp_status certificate_read(const char *path, X509 **out, STACK_OF(X509) **others, struct err *err);

#endif
