/* SPDX-License-Identifier: Apache-2.0 */
/** Locates and writes certificate and key files. */
#ifndef CLI_ADMIN_CERT_FILES_H
#define CLI_ADMIN_CERT_FILES_H

#include <stdbool.h>
#include <stdint.h>

#include "config/config.h"
#include "net/tls/context.h"
#include "net/tls/issue.h"

/** Paths of a certificate and its private key. */
struct cert_paths {
    char cert[CONFIG_PATH_BYTES];
    char key[CONFIG_PATH_BYTES];
};

/** Returns the paths of the CA certificate, from mcomp.cfg, and of its key in the same directory. Errors:
 *  INVALID_ARGUMENT if a path is too long. */
MUST_CHECK enum mcomp_status cert_files_ca_paths(const struct config *config, struct cert_paths *paths,
                                                 struct err *err);

/** Returns the paths for an identity. A node's come from mcomp.cfg. A user's are in the CA's directory, for example
 *  user-ana.crt. */
MUST_CHECK enum mcomp_status cert_files_identity_paths(const struct config *config, const struct identity *identity,
                                                       struct cert_paths *paths, struct err *err);

/** Returns the default paths where the current user's clients look for their certificate. Errors: FAILED_PRECONDITION
 *  if HOME is not set. */
MUST_CHECK enum mcomp_status cert_files_default_paths(const char *grid, struct cert_paths *paths, struct err *err);

/** A tls_files_fallback_fn that selects a node certificate whose key is readable, preferably a valid one. Selects none
 *  where the CA's key is, because users can issue their own there. */
bool cert_files_find_node_certificate(const struct config *config, struct tls_context_files *files);

/** Checks that creating a missing CA would not replace one. Errors: FAILED_PRECONDITION if the CA's certificate is
 *  missing, but a node's certificate or an exported copy shows that the grid has a CA. */
MUST_CHECK enum mcomp_status cert_files_check_lost_ca(const struct config *config, struct err *err);

/** Writes a certificate (mode 0644) and its key (mode 0600), each atomically and durably, creating directories as
 *  needed. If `key` is NULL, writes only the certificate. With `replace`, overwrites existing files and preserves their
 *  owner. When running as root, new files are owned by `owner` unless it is UINT32_MAX.
 *  Errors: ALREADY_EXISTS if a file exists and `replace` is false, in which case nothing is changed; system call
 *  errors. */
MUST_CHECK enum mcomp_status cert_files_write(const struct cert_paths *paths, const struct pem_buffer *cert,
                                              const struct pem_buffer *key, bool replace, uint32_t owner,
                                              struct err *err);

/** Returns the UID of the node's daemons, taken from the owner of the state directory, or UINT32_MAX if it is unknown
 *  or root. */
uint32_t cert_files_daemon_uid(const struct config *config);

/** A certificate file returned by cert_files_find(). */
struct cert_file {
    char path[CONFIG_PATH_BYTES];
    struct certificate_info info;
};

/** Lists the certificates in the CA's directory, those configured for nodes, and the current user's. The order is CA,
 *  nodes, administrators, users. Skips unreadable files. The caller frees *cert_file. Errors: RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status cert_files_find(const struct config *config, struct cert_file **cert_file, size_t *count,
                                             struct err *err);

/** Like certificate_inspect(), but also reports a certificate that the configuration revokes. */
MUST_CHECK enum mcomp_status cert_files_inspect(const struct config *config, const char *path,
                                                struct certificate_info *info, struct err *err);

#endif
