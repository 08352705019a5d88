/* SPDX-License-Identifier: Apache-2.0 */
/** Prepares the files that `mcomp init --production DIR` hands out:
 *
 *      DIR/mcomp.cfg, DIR/tls    the originals, including the keys of the CA and of an administrator
 *      DIR/machines/HOST         /etc/mcomp of one machine, with the keys of the nodes that run there
 *      DIR/users/NAME            ca.crt, user.crt and user.key of one user */
#ifndef CLI_ADMIN_INIT_EXPORT_H
#define CLI_ADMIN_INIT_EXPORT_H

#include "cli/cli.h"
#include "config/config.h"

#define INIT_ADMIN "root"
#define INIT_URL_BYTES 4096u

/** Checks that the hosts and certificate paths of `config` fit the layout above. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status init_check_layout(const char *directory, const struct config *config, struct err *err);

/** Checks that init_export() accepts `config` with the certificates in `directory`. Changes nothing. */
MUST_CHECK enum mcomp_status init_check_export(const char *directory, const struct config *config, struct err *err);

/** Issues the certificates that are missing, and updates the directories of all machines and users. Replaces no
 *  original. `config` is that of `directory`/mcomp.cfg; without a security section, only that file is copied.
 *  Errors: INVALID_ARGUMENT if the section has its own paths; those of the files. */
MUST_CHECK enum mcomp_status init_export(const char *directory, const struct config *config, struct err *err);

/** Deletes what init_export() has written for a machine. Other files stay, and errors are ignored. */
void init_remove_export(const char *directory, const char *host);

/** Formats a connection string with the first few nodes. A client learns the other addresses from these. */
void init_format_url(const struct config *config, char url[INIT_URL_BYTES]);

/** Warns of directories that `config` no longer needs, of node certificates that lack one of its hosts, and of user
 *  certificates that the grid will refuse. */
void init_warn_outdated(const struct cli *cli, const char *directory, const struct config *config);

/** Returns true if the current user has a default certificate that the grid accepts. Warns if the grid refuses it. */
bool init_check_own_certificate(const struct cli *cli, const struct config *config);

/** Copies the administrator's certificate to where the current user's programs look for one, unless one is there.
 *  Returns true if the grid accepts the one that is there afterwards, and warns if it refuses it. */
bool init_export_own_certificate(const struct cli *cli, const char *directory, const struct config *config);

/** Returns the grid's distinct hosts one by one, and then NULL. *cursor must start at 0. */
const char *init_next_host(const struct config *config, uint32_t *cursor);

/** Prints each machine's ports, memory and disk space. */
void init_print_needs(const struct config *config);

#endif
