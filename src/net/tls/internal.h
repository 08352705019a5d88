/* SPDX-License-Identifier: Apache-2.0 */
/** Declarations private to this directory, which contains all code that uses OpenSSL. */
#ifndef NET_TLS_INTERNAL_H
#define NET_TLS_INTERNAL_H

#include <openssl/ssl.h>

#include "net/tls/context.h"

/* ---- context.c ---- */

/** Size of OpenSSL's read buffer: two full records. Kept small because OpenSSL moves the remaining data to the front
 *  before each record. */
#define SESSION_READ_BYTES (2u * 16406u + 16u)

/** Creates a session with the current certificates, and stores our identity in *self. Returns NULL if out of memory. */
SSL *tls_context_new_session(struct tls_context *context, struct identity *self);

/** Checks the peer's certificate against security.revoked. Errors: UNAUTHENTICATED if it is listed. */
MUST_CHECK enum mcomp_status tls_context_check_revoked(struct tls_context *context, const struct identity *peer,
                                                       struct err *err);

/** The certificates that a peer sent in the handshake, and the state of the context that last accepted them. */
struct peer_chain {
    uint8_t *der; /* owned; the peer's own certificate comes first */
    size_t bytes;
    uint32_t version; /* 0 before the first tls_context_recheck_peer() */
    uint64_t ca_hash;
};

/** Implements channel_recheck_peer(). */
MUST_CHECK enum mcomp_status tls_context_recheck_peer(struct tls_context *context, const struct identity *peer,
                                                      struct peer_chain *chain, struct err *err);

/* ---- channel.c ---- */

/** Callback for SSL_CTX_set_keylog_callback(): stores the traffic secrets in the session's channel. */
void channel_keylog_cb(const SSL *session, const char *line);

/** Callback for SSL_CTX_set_alpn_select_cb(): chooses h2 if the session's channel offers it, and otherwise no
 *  protocol. */
int channel_alpn_cb(SSL *session, const unsigned char **chosen, unsigned char *chosen_bytes, const unsigned char *list,
                    unsigned bytes, void *arg);

/* ---- certificate.c ---- */

#define CERTIFICATE_ANY_PEER UINT32_MAX /* the peer need not be a node */

/** What a peer's certificate must match. */
struct peer_policy {
    struct identity self; /* our own identity; the peer must be in the same grid */
    uint32_t node;        /* node that the peer must be, CHANNEL_ANY_NODE, or CERTIFICATE_ANY_PEER */
};

/** Extracts the identity from a certificate. Errors: UNAUTHENTICATED unless it has exactly one valid mcomp:// URI. */
MUST_CHECK enum mcomp_status certificate_identity(struct identity *identity, const X509 *cert, struct err *err);

/** Checks that the identity belongs to the expected grid and node. Errors: UNAUTHENTICATED. */
MUST_CHECK enum mcomp_status certificate_check_identity(const struct peer_policy *policy,
                                                        const struct identity *identity, struct err *err);

/** Turns an OpenSSL verification error (X509_V_ERR_…) into a readable message. `peer_cert` is the peer's certificate,
 *  and `cert` the one that failed, which may be a CA's. Either may be NULL. */
void certificate_describe_error(const struct peer_policy *policy, const X509 *peer_cert, const X509 *cert,
                                int verify_error, struct err *err);

/** Formats the serial number as in struct identity. */
void certificate_serial(const X509 *cert, char out[2 * IDENTITY_SERIAL_BYTES_MAX + 1]);

/** Converts an ASN.1 time to seconds since 1970. Returns 0 if it is invalid. */
int64_t certificate_time_to_unix(const ASN1_TIME *at);

/** Checks that the current time is within the certificate's validity period. Errors: UNAUTHENTICATED. */
MUST_CHECK enum mcomp_status certificate_check_dates(const struct peer_policy *policy, const X509 *cert,
                                                     struct err *err);

/* ---- issue.c ---- */

/** Opens a file as a BIO. Owns: on OK the caller calls BIO_free(). Errors: those of open(2). */
MUST_CHECK enum mcomp_status certificate_open_file(const char *path, BIO **out, struct err *err);

/** Reads the first certificate of a PEM file, and the remaining ones into *others unless that is NULL. Owns: the caller
 *  frees both, even on failure; they may be NULL.
 *  Errors: those of open(2); INVALID_ARGUMENT if the file has no certificate. */
MUST_CHECK enum mcomp_status certificate_read(const char *path, X509 **out, STACK_OF(X509) * *others, struct err *err);

#endif
