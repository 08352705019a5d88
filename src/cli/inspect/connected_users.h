/* SPDX-License-Identifier: Apache-2.0 */
/** How safe nodes are, and who is connected to them, for `mcomp status`. */
#ifndef CLI_INSPECT_CONNECTED_USERS_H
#define CLI_INSPECT_CONNECTED_USERS_H

#include <jansson.h>

#include "cli/cli.h"
#include "mcomp_look.h"

/** What nodes have said; those that did not answer are NULL. */
struct connected_users {
    const struct mcomp_security *const *nodes; /* borrowed */
    uint32_t count;
};

/** Who is connected, from where and how often, in one line for each; and what is not safe. Nothing of a grid that has no TLS and only local users. */
void connected_users_print(const struct cli *cli, const struct connected_users *people);

/** Add what a node says to its object. */
void connected_users_add_json(json_t *object, const struct mcomp_security *security);

#endif
