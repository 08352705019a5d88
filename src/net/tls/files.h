/* SPDX-License-Identifier: Apache-2.0 */
/** Locates the certificate files of a node or client, from mcomp.cfg and the environment. */
#ifndef NET_TLS_FILES_H
#define NET_TLS_FILES_H

#include "config/url.h"
#include "net/tls/context.h"

/** Fills in the paths that mcomp.cfg specifies for a node. Errors: INVALID_ARGUMENT if a path is too long. */
MUST_CHECK enum mcomp_status tls_files_locate_node(struct tls_context_files *files, const struct config *config,
                                                   uint32_t node, struct err *err);

/** Opens the TLS context for a node's daemons. Returns OK with *context NULL if the grid has no `security` section.
 *  Errors: those of tls_context_open(); INVALID_ARGUMENT if the certificate is not this node's. */
MUST_CHECK enum mcomp_status tls_files_open_node(struct tls_context **context, const struct config *config,
                                                 uint32_t node, struct err *err);

/** Like tls_files_open_node(), for a client. Uses the files named in `url` (may be NULL), else MCOMP_CERT and
 *  MCOMP_KEY, else GRID.crt and GRID.key in $XDG_CONFIG_HOME/mcomp or ~/.config/mcomp. The CA file in `url`, or else
 *  MCOMP_CA, overrides security.ca. In a daemon, it reads no files, and shares the process-wide context.
 *  Errors: those of tls_context_open(); INVALID_ARGUMENT if only one of MCOMP_CERT and MCOMP_KEY is set. */
MUST_CHECK enum mcomp_status tls_files_open_client(struct tls_context **context, const struct config *config,
                                                   const struct url *url, struct err *err);

/** Fills in files->cert and files->key and returns true, or changes nothing. */
typedef bool tls_files_fallback_fn(const struct config *config, struct tls_context_files *files);

/** Sets where this process's clients get a certificate if none is named, and the default one does not exist. Call it
 *  before starting threads. Unlike MCOMP_CERT, it is not inherited by other programs. */
void tls_files_set_fallback(tls_files_fallback_fn *find);

#endif
