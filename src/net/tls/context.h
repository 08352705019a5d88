/* SPDX-License-Identifier: Apache-2.0 */
/** TLS context: the trusted CA, and this process's certificate and key, loaded from three PEM files.
 *
 *  Only TLS 1.3 is allowed. Both sides present certificates, and sessions are never resumed, so every connection is
 *  authenticated afresh. */
#ifndef NET_TLS_CONTEXT_H
#define NET_TLS_CONTEXT_H

#include "config/config.h"
#include "net/tls/identity.h"

struct tls_context_files {
    char ca[CONFIG_PATH_BYTES];   /* one or more CA certificates */
    char cert[CONFIG_PATH_BYTES]; /* our certificate, optionally followed by intermediate CAs */
    char key[CONFIG_PATH_BYTES];
    char revoked[CONFIG_REVOKED_BYTES]; /* serial numbers of peer certificates to reject, as in struct config */
    enum config_records records;
};

/** A TLS context. Thread-safe. */
struct tls_context;

/** Loads the files, and checks that they match each other and `grid`. Blocks on file I/O.
 *  Owns: on OK the caller calls tls_context_close(), which it may do while channels created from the context are still
 *  open.
 *  Errors: those of open(2), INVALID_ARGUMENT, RESOURCE_EXHAUSTED; the message names the file and a remedy. */
MUST_CHECK enum mcomp_status tls_context_open(struct tls_context **context, const struct tls_context_files *files,
                                              const char *grid, struct err *err);

/** Reloads the context from `files`. New connections use the new certificates; for open ones, see
 *  channel_recheck_peer(). On failure the context is unchanged.
 *  Errors: those of tls_context_open(); INVALID_ARGUMENT if a node's certificate would be replaced with another
 *  identity's, if the certificate and the CA would no longer belong together, or if a valid certificate would be
 *  replaced with one that is outside its dates; UNAUTHENTICATED if it would be replaced with a revoked one. */
MUST_CHECK enum mcomp_status tls_context_reload(struct tls_context *context, const struct tls_context_files *files,
                                                struct err *err);

/** Reloads the files if any of them has changed. Otherwise costs three stat(2) calls. Fails instead of replacing a
 *  valid certificate by an invalid one. */
MUST_CHECK enum mcomp_status tls_context_refresh(struct tls_context *context, struct err *err);

/** Replaces the revocations, and keeps the certificates. */
void tls_context_set_revoked(struct tls_context *context, const char revoked[CONFIG_REVOKED_BYTES]);

/** Keeps OpenSSL from freeing its state at exit, when detached threads may still use it. Call it before anything else
 *  uses OpenSSL. */
void tls_context_disable_exit_handler(void);

/** Sets and gets the process-wide context, which all connections of a daemon use. Set it before starting other threads.
 *  NULL, the default, disables TLS. */
void tls_context_set_default(struct tls_context *context);
struct tls_context *tls_context_get_default(void);

/** Adds a reference, and returns its argument. */
struct tls_context *tls_context_hold(struct tls_context *context);

/** Releases a reference, and frees the context with the last one. Accepts NULL. */
void tls_context_close(struct tls_context *context);

/** Copies the paths and settings from which the context was last loaded. */
void tls_context_get_files(struct tls_context *context, struct tls_context_files *files);

/** Copies the identity in our own certificate. */
void tls_context_get_identity(struct tls_context *context, struct identity *self);

/** Returns when the first CA certificate in a node's own chain expires, in seconds since 1970. Returns 0 for a client's
 *  context, or if the issuer is unknown. */
uint64_t tls_context_get_ca_expiry(struct tls_context *context);

/** Returns a hash of the names and keys of the trusted CAs. */
uint64_t tls_context_get_ca_hash(struct tls_context *context);

/** Checks that a peer with the same CA file and revocations would accept our certificate now.
 *  Errors: INVALID_ARGUMENT; UNAUTHENTICATED if it is revoked. */
MUST_CHECK enum mcomp_status tls_context_check_usable(struct tls_context *context, struct err *err);

/** Checks our own certificate's validity period. Errors: UNAUTHENTICATED if it has expired or is not yet valid; the
 *  message includes the current time, since the clock may be wrong. */
MUST_CHECK enum mcomp_status tls_context_check_dates(struct tls_context *context, struct err *err);

#endif
