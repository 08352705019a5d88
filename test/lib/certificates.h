/* SPDX-License-Identifier: Apache-2.0 */
/** Certificates for tests in C, made in the process. test/lib/certificates.py makes the same for others. */
#ifndef TEST_LIB_CERTIFICATES_H
#define TEST_LIB_CERTIFICATES_H

#include "net/tls/context.h"

/** What may be wrong with a certificate; zero for what is right. */
struct certificate_odd {
    const struct authority *issuer; /* another one */
    const char *uri;                /* another name; "" for none */
    int from_days, to_days;         /* from now; both 0: from yesterday to tomorrow */
};

struct authority;

/** Make a new authority. */
struct authority *authority_make(void);
void authority_free(struct authority *authority);

/** Write ca.crt, NAME.crt and NAME.key to the folder and say in *files where they are. uri: who it is for. */
void authority_issue(const struct authority *authority, const char *folder, const char *name, const char *uri, const struct certificate_odd *odd,
                     struct context_files *files);

#endif
