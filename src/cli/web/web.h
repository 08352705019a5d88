/* SPDX-License-Identifier: Apache-2.0 */
/** `mcomp web`: a page for browsers that shows a grid, and what it asks for.
 *
 *  The page's files are in the program. Whatever they ask for needs a token, which is in the address that the command prints. So other pages of the same
 *  browser, and other users of the machine, get nothing. */
#ifndef CLI_WEB_WEB_H
#define CLI_WEB_WEB_H

#include <stdbool.h>
#include <stdint.h>

#include "base/err.h"
#include "config/endpoint.h"
#include "mcomp.h"

struct web;

/** Finds the oldest time that the journals of all nodes can show, in nanoseconds since 1970, or 0 if there is none. Blocks. Any thread.
 *  Errors: those of the first snapshot process that does not answer. */
typedef enum mcomp_status web_find_journal_start(const void *arg, uint64_t *start_ns, struct err *err);

struct web_options {
    struct mcomp *grid;          /* borrowed; has room for some calls at a time */
    const char *program;         /* mcomp itself, which prints the lists */
    const char *where[2];        /* how that finds the grid: "--config" and a path, or "--connect" and addresses */
    const char *grid_name;
    struct config_endpoint listen;
    const char *certificate, *key; /* PEM, for TLS; NULL: none */
    const char *url;             /* at which a proxy offers the page, or NULL */
    web_find_journal_start *find_journal_start;
    const void *journal_arg;     /* for find_journal_start; borrowed */
    bool write;                  /* pages may change something */
};

/** Serve pages from now on. Owns: on OK the caller calls web_close(). Errors: INVALID_ARGUMENT the URL is malformed, ALREADY_EXISTS the port is
 *  in use, those of the system. */
MUST_CHECK enum mcomp_status web_open(struct web **web, const struct web_options *options, struct err *err);

/** The address to open, with the token. */
const char *web_address(const struct web *web);

void web_close(struct web *web);

#endif
