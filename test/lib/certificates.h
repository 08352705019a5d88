/* SPDX-License-Identifier: Apache-2.0 */
/** Creates certificates in process, for C tests. Other tests use test/lib/certificates.py. */
#ifndef TEST_LIB_CERTIFICATES_H
#define TEST_LIB_CERTIFICATES_H

#include "net/tls/context.h"

/** Deliberate defects of a certificate. A zeroed struct gives a valid one. */
struct certificate_defects {
    const struct authority *issuer; /* sign with this CA instead */
    const char *uri;                /* use this URI instead; "" for none */
    int from_days, to_days;         /* validity in days from now; both 0 for yesterday to tomorrow */
};

struct authority;

/** Creates a certificate authority. */
struct authority *authority_create(void);
void authority_free(struct authority *authority);

/** Issues a certificate for the identity `uri`. Writes ca.crt, NAME.crt and NAME.key to the directory, and stores their
 *  paths in *files. */
void authority_issue(const struct authority *authority, const char *directory, const char *name, const char *uri,
                     const struct certificate_defects *defects, struct tls_context_files *files);

#endif
