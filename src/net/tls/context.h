/* SPDX-License-Identifier: Apache-2.0 */
/** What a process needs to speak TLS: the authority that it trusts, its own certificate and its key, from three PEM files.
 *
 *  TLS 1.3 only, certificates on both sides, no resumption: whoever connects shows who he is each time. */
#ifndef NET_TLS_CONTEXT_H
#define NET_TLS_CONTEXT_H

#include "config/config.h"
#include "net/tls/identity.h"

struct context_files {
    char ca[CONFIG_PATH_BYTES];   /* one or more authorities */
    char cert[CONFIG_PATH_BYTES]; /* our certificate, perhaps with those between it and the authority behind it */
    char key[CONFIG_PATH_BYTES];
    char revoked[CONFIG_REVOKED_BYTES]; /* certificates of others that are refused; as in struct config */
    enum config_records records;
};

/** Any thread may use it at any time. */
struct context;

/** Read the files and check that they fit together and are for this grid. Blocks on file I/O. Owns: on OK the caller calls context_close(), at
 *  any time: channels that were made from it live on.
 *  Errors: those of open(2), INVALID_ARGUMENT, RESOURCE_EXHAUSTED; the text names the file and a remedy. */
MUST_CHECK enum mcomp_status context_open(struct context **context, const struct context_files *files, const char *grid, struct err *err);

/** Read these files, or the same again. Connections that exist go on; new ones take the new certificates. On failure all stays as it was.
 *  Errors: as context_open(); INVALID_ARGUMENT: it was a node's, and is not that node's any more. */
MUST_CHECK enum mcomp_status context_move(struct context *context, const struct context_files *files, struct err *err);

/** Read the files again if one of them is not the one that was read last: costs three stat(2) else. */
MUST_CHECK enum mcomp_status context_refresh(struct context *context, struct err *err);

/** The context of the whole process, which all of a daemon's connections use. Like the log, it is set before there are other threads. NULL, as at first:
 *  without TLS. */
void context_set_own(struct context *context);
struct context *context_own(void);

/** Safe with NULL. */
void context_close(struct context *context);

/** Those that it was made from last. */
void context_files(struct context *context, struct context_files *files);

/** Who we are by our own certificate. */
void context_self(struct context *context, struct identity *self);

/** Checks that the certificate of a connected peer has not been revoked since the handshake. `*version` starts at 0 and records which list was checked, so
 *  that further calls cost one load. Errors: UNAUTHENTICATED. */
MUST_CHECK enum mcomp_status context_recheck_peer(struct context *context, const struct identity *peer, uint32_t *version, struct err *err);

/** Whether our own certificate is valid today. Errors: UNAUTHENTICATED: it ended, or has not begun; the text has both times, since the clock may be wrong. */
MUST_CHECK enum mcomp_status context_check_dates(struct context *context, struct err *err);

#endif
