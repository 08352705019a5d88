/* SPDX-License-Identifier: Apache-2.0 */
/** Issues and inspects certificates, for `mcomp cert`. All text is PEM. Not thread-safe. */
#ifndef NET_TLS_ISSUE_H
#define NET_TLS_ISSUE_H

#include "net/tls/identity.h"

/* default lifetime for users and nodes: renewed yearly, and a forgotten key expires by itself */
#define ISSUE_DAYS 365u
#define ISSUE_AUTHORITY_DAYS 3650u /* default lifetime of a CA; long, because replacing it affects every machine */
#define ISSUE_DAYS_MAX 36500u
#define ISSUE_NAMES_BYTES 512u

/** PEM text. Free it with pem_buffer_free(), which also wipes the memory. */
struct pem_buffer {
    char *text;
    size_t bytes;
};

void pem_buffer_free(struct pem_buffer *pem);

/** A certificate authority (CA): its certificate and private key. */
struct issuer;

/** Parameters of a new certificate. */
struct certificate_spec {
    struct identity identity; /* role, grid, and node or name */
    const char *hosts;        /* comma-separated host names and IP addresses, for tools that check them; may be NULL */
    uint32_t days;            /* lifetime, capped at the CA's expiry */
};

/** Creates a self-signed CA for a grid. Owns: on OK the caller frees `cert` and `key`. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status issue_ca_certificate(const char *grid, uint32_t days, struct pem_buffer *cert,
                                                  struct pem_buffer *key, struct err *err);

/** Loads a CA from its files, prompting on the terminal if the key has a passphrase. Owns: on OK the caller calls
 *  issuer_close().
 *  Errors: those of open(2); INVALID_ARGUMENT if there is no CA certificate, no key, or they do not match. */
MUST_CHECK enum mcomp_status issuer_open(struct issuer **issuer, const char *cert_path, const char *key_path,
                                         struct err *err);
void issuer_close(struct issuer *issuer); /* accepts NULL */

/** Generates a key and issues a certificate for it. Owns: on OK the caller frees `cert` and `key`.
 *  Errors: INVALID_ARGUMENT for invalid hosts; FAILED_PRECONDITION if the CA has expired; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status issue_certificate(const struct issuer *issuer, const struct certificate_spec *spec,
                                               struct pem_buffer *cert, struct pem_buffer *key, struct err *err);

/** Renews a certificate: same names and public key, new dates, and a new serial number unless `keeps_serial` is set.
 *  The private key is not needed. Also works for the CA's own certificate.
 *  Errors: those of open(2); INVALID_ARGUMENT if the file has no certificate from this CA; FAILED_PRECONDITION if the
 *  CA has expired, unless it is the one being renewed. */
MUST_CHECK enum mcomp_status issue_renewal(const struct issuer *issuer, const char *old_path, uint32_t days,
                                           bool keeps_serial, struct pem_buffer *cert, struct err *err);

struct certificate_info {
    /* the role is NONE for a CA or a foreign certificate; serial and not_after_s are always set */
    struct identity identity;
    bool authority;
    int64_t not_before_s;
    char names[ISSUE_NAMES_BYTES]; /* DNS names and IP addresses, e.g. "demo.mcomp,10.0.0.1" */
    char issuer[128];
    char key[32];                 /* "P-256", "RSA 2048" */
    uint64_t key_id;              /* a hash of the public key, which a renewal keeps */
    char problem[ERR_TEXT_BYTES]; /* reason why the grid would reject the certificate now, or empty */
};

/** Describes the first certificate in a file, and checks whether `grid`, with the CA in `ca_path`, would accept it.
 *  Errors: those of open(2); INVALID_ARGUMENT if the file has no certificate. */
MUST_CHECK enum mcomp_status certificate_inspect(const char *path, const char *ca_path, const char *grid,
                                                 struct certificate_info *info, struct err *err);

#endif
