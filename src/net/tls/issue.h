/* SPDX-License-Identifier: Apache-2.0 */
/** Makes certificates and looks at them: for `mcomp cert`. Texts are PEM. One thread at a time. */
#ifndef NET_TLS_ISSUE_H
#define NET_TLS_ISSUE_H

#include "net/tls/identity.h"

#define ISSUE_DAYS 365u            /* of people and nodes: long enough to renew once a year, short enough that a forgotten key ends by itself */
#define ISSUE_AUTHORITY_DAYS 3650u /* everybody has its certificate, so changing it is work for all */
#define ISSUE_DAYS_MAX 36500u
#define ISSUE_NAMES_BYTES 512u

/** Owned: issue_pem_free(), which leaves nothing of it in memory. */
struct issue_pem {
    char *text;
    size_t bytes;
};

void issue_pem_free(struct issue_pem *pem);

/** An authority with its key. */
struct issuer;

/** What a new certificate is to say. */
struct issue_wish {
    struct identity identity; /* role, grid, and node or name */
    const char *hosts;        /* names and IP addresses, separated by commas, for tools that look at those; may be NULL */
    uint32_t days;            /* it ends no later than the authority's */
};

/** A new authority for a grid. Owns: on OK the caller frees both. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status issue_authority(const char *grid, uint32_t days, struct issue_pem *cert, struct issue_pem *key, struct err *err);

/** Read an authority from its files. One whose key has a passphrase asks for it at the terminal. Owns: on OK the caller calls issuer_close().
 *  Errors: those of open(2); INVALID_ARGUMENT: no certificate of an authority, no key, or one that does not belong to it. */
MUST_CHECK enum mcomp_status issuer_open(struct issuer **issuer, const char *cert_path, const char *key_path, struct err *err);
void issuer_close(struct issuer *issuer); /* safe with NULL */

/** A new key and a certificate for it. Owns: as above. Errors: INVALID_ARGUMENT: hosts; FAILED_PRECONDITION: the
 *  authority has ended; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status issue_new(const struct issuer *issuer, const struct issue_wish *wish, struct issue_pem *cert, struct issue_pem *key,
                                       struct err *err);

/** A new certificate that says what the old one says, for the same key, which need not be here. The old one may be the authority's own.
 *  Errors: those of open(2); INVALID_ARGUMENT: it is none, or not from this authority; FAILED_PRECONDITION: as above, but not of the authority's own. */
MUST_CHECK enum mcomp_status issue_again(const struct issuer *issuer, const char *old_path, uint32_t days, struct issue_pem *cert, struct err *err);

struct issue_facts {
    struct identity identity;      /* role NONE: an authority, or nobody whom mcomp knows; then serial and not_after_s are set all the same */
    bool authority;
    int64_t not_before_s;
    char names[ISSUE_NAMES_BYTES]; /* "demo.mcomp, 10.0.0.1": those for other tools */
    char issuer[128];
    char key[32];                  /* "P-256", "RSA 2048" */
    char problem[ERR_TEXT_BYTES];  /* why the grid would refuse it today; empty: it would not */
};

/** What the first certificate of a file says, and whether `grid` takes it, whose authority is in ca_path.
 *  Errors: those of open(2); INVALID_ARGUMENT: the file has no certificate. */
MUST_CHECK enum mcomp_status issue_look(const char *path, const char *ca_path, const char *grid, struct issue_facts *facts, struct err *err);

#endif
