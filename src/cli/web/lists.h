/* SPDX-License-Identifier: Apache-2.0 */
/** API endpoints that are implemented by running an mcomp command. */
#ifndef CLI_WEB_LISTS_H
#define CLI_WEB_LISTS_H

#include <stdbool.h>

#include "cli/web/responses.h"

struct list_endpoint {
    const char *path;         /* URL path, such as "/api/jobs" */
    const char *word[2];      /* command and subcommand; the subcommand may be NULL */
    const char *option;       /* option that takes the second operand as its value, or NULL */
    const char *operand[2];   /* names of the required query parameters, in order; unused ones are NULL */
    uint32_t cache_ms;        /* how long a response is cached */
    uint32_t timeout_ms;      /* how long the command may run, or 0 for the default */
    bool modifies_grid;       /* modifies the grid, so requires POST and --write */
    const char *flag;         /* extra flag for the command, or NULL */
    bool has_lines;           /* prints one document per line, so truncated output is still usable */
    const char *kept_members; /* JSON members to retain in each item, as " NAME NAME ", or NULL for all */
};

/** Returns the endpoint with this URL path, or NULL. */
const struct list_endpoint *list_endpoint_find(const char *path);

/** The response cache, and how to invoke mcomp. */
struct list_context {
    struct response_cache *responses;
    /* path of mcomp, and the arguments that select the grid; see struct web_options */
    const char *program, *const *grid_args;
};

/** Runs the endpoint's command with the operands in `value`, or returns its cached response. The caller frees the
 *  response's text. */
struct web_response list_endpoint_run(const struct list_context *context, const struct list_endpoint *list,
                                      const char *const value[2]);

#endif
