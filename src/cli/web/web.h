/* SPDX-License-Identifier: Apache-2.0 */
/** The HTTP server of `mcomp web`: serves the page and its API.
 *
 *  The page's files are embedded in the executable. Every API request needs the token from the URL that the command
 *  prints, so other sites in the browser and other users of the machine have no access. */
#ifndef CLI_WEB_WEB_H
#define CLI_WEB_WEB_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "config/endpoint.h"
#include "mcomp.h"

#define WEB_TOKEN_TEXT_BYTES 33u /* hexadecimal digits and a NUL */

struct web;

/** Finds the oldest time that the journals of all nodes cover, in nanoseconds since 1970, or 0 if there is none.
 *  Blocks; thread-safe. Errors: those of the first snapshot process that does not respond. */
typedef enum mcomp_status web_find_journal_start(const void *arg, uint64_t *start_ns, struct err *err);

struct web_options {
    struct mcomp *grid;       /* borrowed; must allow several concurrent calls */
    const char *program;      /* path of the mcomp executable, for child processes */
    const char *grid_args[2]; /* arguments that select the grid: "--config" and a path, or "--connect" and addresses */
    const char *grid_name;
    struct config_endpoint listen;
    int socket_fd; /* listening socket to take over instead of opening `listen`, or 0. It may be public without TLS */
    const char *token;                       /* from web_generate_token(), or NULL for a new one */
    const char *certificate, *key;           /* PEM text for TLS, or NULL */
    const char *certificate_path, *key_path; /* their files, or NULL */
    const char *url;                         /* public URL behind a reverse proxy, or NULL */
    web_find_journal_start *find_journal_start;
    const void *journal_arg; /* for find_journal_start; borrowed */
    bool plain_http;         /* allow an address other than loopback without TLS */
    bool write;              /* allow requests that modify the grid */
};

void web_generate_token(char token[WEB_TOKEN_TEXT_BYTES]);

/** Starts the server. On success, the caller must call web_close(). Errors: INVALID_ARGUMENT if the URL is malformed;
 *  ALREADY_EXISTS if the port is in use; system errors. */
MUST_CHECK enum mcomp_status web_open(struct web **web, const struct web_options *options, struct err *err);

/** Serves new connections with another certificate and key, given as PEM text. Open connections last until the next
 *  call. Errors: INVALID_ARGUMENT; system errors. The previous certificate then stays in use. */
MUST_CHECK enum mcomp_status web_set_certificate(struct web *web, const char *certificate, const char *key,
                                                 struct err *err);

/** Returns the page's URL, including the token. */
const char *web_address(const struct web *web);

void web_close(struct web *web);

#endif
