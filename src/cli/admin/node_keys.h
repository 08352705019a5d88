/* SPDX-License-Identifier: Apache-2.0 */
/** Replaces the keys of nodes, and remembers which certificates must then be revoked.
 *
 *  The file `old-serials`, next to the CA, has a line "renewed|replaced NODE SERIAL EXPIRY" for each certificate that
 *  was overwritten. A renewal keeps the key, so replacing a key also retires the node's earlier lines. Users and
 *  administrators can have several keys, so their lines have "key-ID" in place of NODE, and "retired" in place of
 *  "replaced", which applies to all lines of that key. */
#ifndef CLI_ADMIN_NODE_KEYS_H
#define CLI_ADMIN_NODE_KEYS_H

#include "config/config.h"
#include "net/tls/issue.h"

#define NODE_KEYS_FILE "old-serials"

/** Durably records a certificate. Call this before overwriting it. */
MUST_CHECK enum mcomp_status node_keys_record(const struct config *config, const struct certificate_info *old,
                                              bool replaces_key, struct err *err);

/** Lists the serial numbers of a current certificate, and of the other recorded and unexpired ones with its key,
 *  separated by commas. The caller frees *serials, also after an error. */
MUST_CHECK enum mcomp_status node_keys_list_serials(const struct config *config, const struct certificate_info *current,
                                                    char **serials, struct err *err);

/** Issues a new key and certificate for a node's hosts in `after`. Keeps those names of the old certificate that are
 * not its hosts in `before`. */
MUST_CHECK enum mcomp_status node_keys_replace(const struct issuer *issuer, const struct config *before,
                                               const struct config *after, uint32_t node, struct err *err);

/** Records the key of a node that will not join as replaced, and deletes it and its certificate if they exist. */
MUST_CHECK enum mcomp_status node_keys_retire(const struct config *config, uint32_t node, struct err *err);

/** Returns true if the certificate is in security.revoked, or is recorded to have expired. */
bool node_keys_is_shut_out(const struct config *config, const char *serial);

/** Edits security.revoked in the allocated text of `config`: adds the certificates of the nodes' replaced keys, and
 * with `includes_users` those of users and administrators. Stores the number of additions in *added. If there are any,
 * it also removes recorded certificates that expired long ago. */
MUST_CHECK enum mcomp_status node_keys_revoke(const struct config *config, bool includes_users, char **text,
                                              uint32_t *added, struct err *err);

#endif
