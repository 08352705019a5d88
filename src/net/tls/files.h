/* SPDX-License-Identifier: Apache-2.0 */
/** Which files are whose, as mcomp.cfg and the environment say. */
#ifndef NET_TLS_FILES_H
#define NET_TLS_FILES_H

#include "config/url.h"
#include "net/tls/context.h"

/** Which files mcomp.cfg names for a node. Errors: INVALID_ARGUMENT: a path is too long. */
MUST_CHECK enum mcomp_status files_of_node(struct context_files *files, const struct config *config, uint32_t node, struct err *err);

/** The context of a node's daemons. *context is NULL, with OK, if the grid has no section security.
 *  Errors: as context_open(); INVALID_ARGUMENT if the certificate is not this node's. */
MUST_CHECK enum mcomp_status files_open_node(struct context **context, const struct config *config, uint32_t node, struct err *err);

/** The same of a person or program: the files that url names (NULL: none), else MCOMP_CERT and MCOMP_KEY, else GRID.crt and GRID.key below
 *  $XDG_CONFIG_HOME/mcomp or ~/.config/mcomp. The CA's file of url, or else MCOMP_CA, replaces security.ca.
 *  Errors: as context_open(); INVALID_ARGUMENT: only one of the two variables is set. */
MUST_CHECK enum mcomp_status files_open_client(struct context **context, const struct config *config, const struct url *url, struct err *err);

#endif
