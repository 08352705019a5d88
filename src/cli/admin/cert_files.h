/* SPDX-License-Identifier: Apache-2.0 */
/** Where certificates and keys lie, and how they get there. */
#ifndef CLI_ADMIN_CERT_FILES_H
#define CLI_ADMIN_CERT_FILES_H

#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "net/tls/issue.h"

/** Two files that belong together. */
struct cert_paths {
    char cert[CONFIG_PATH_BYTES];
    char key[CONFIG_PATH_BYTES];
};

/** The authority's: where mcomp.cfg says, the key beside its certificate. Errors: INVALID_ARGUMENT: too long. */
MUST_CHECK enum mcomp_status cert_files_authority(const struct config *config, struct cert_paths *paths, struct err *err);

/** Those of a node, where mcomp.cfg says; of a person, beside the authority's: user-ana.crt. */
MUST_CHECK enum mcomp_status cert_files_of(const struct config *config, const struct identity *who, struct cert_paths *paths, struct err *err);

/** Where clients of this user on this machine look for theirs. Errors: FAILED_PRECONDITION: HOME is not set. */
MUST_CHECK enum mcomp_status cert_files_own(const char *grid, struct cert_paths *paths, struct err *err);

/** Put a certificate (readable by all) and its key (mode 0600) under their names, each whole and on disk or not at all; folders are made. key: NULL: only the
 *  certificate, the key stays. replace: whatever is there; its owner stays. owner: who is to have new files, if we are root; UINT32_MAX: nobody else.
 *  Errors: ALREADY_EXISTS one is there and replace is false: nothing was changed; those of the system calls. */
MUST_CHECK enum mcomp_status cert_files_write(const struct cert_paths *paths, const struct issue_pem *cert, const struct issue_pem *key, bool replace,
                                              uint32_t owner, struct err *err);

/** Who runs the node's daemons, as the owner of their state folder tells; UINT32_MAX: nobody knows, or root. */
uint32_t cert_files_daemon(const struct config *config);

/** A certificate that was found. */
struct cert_found {
    char path[CONFIG_PATH_BYTES];
    struct issue_facts facts;
};

/** All certificates beside the authority's, of nodes where mcomp.cfg says, and our own: the authority first, then nodes, administrators, users.
 *  Owns: the caller frees *found. Errors: RESOURCE_EXHAUSTED. What cannot be read is left out. */
MUST_CHECK enum mcomp_status cert_files_find(const struct config *config, struct cert_found **found, size_t *count, struct err *err);

#endif
