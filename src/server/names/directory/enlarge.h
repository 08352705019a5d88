/* SPDX-License-Identifier: Apache-2.0 */
/** Enlarges the region directory to max_regions, as a job of the region service. See "Enlarging it" in
 *  docs/internals/regions.md. */
#ifndef SERVER_NAMES_DIRECTORY_ENLARGE_H
#define SERVER_NAMES_DIRECTORY_ENLARGE_H

#include "server/names/region_change.h"
#include "server/request/node.h"

struct enlarge_options {
    const struct node *node;
    const struct config_endpoint *listen_at;
    bool is_second;
    bool is_new; /* Create the directory first, and do not wait for processes that are down. */
};

/** Returns true if the directory is smaller than max_regions or, with `is_new`, missing and would be. Blocks. */
bool enlarge_is_needed(const struct node *node, bool is_new);

/** Tries once to enlarge the directory. Blocks. Errors: FAILED_PRECONDITION, naming the obstacle and the remedy; those
 *  of requests. */
MUST_CHECK enum mcomp_status enlarge_directory(const struct region_runner *runner,
                                               const struct enlarge_options *options, struct mcomp_error *error);

#endif
