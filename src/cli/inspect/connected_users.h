/* SPDX-License-Identifier: Apache-2.0 */
/** Shows the nodes' security state and connected users for `mcomp status`. */
#ifndef CLI_INSPECT_CONNECTED_USERS_H
#define CLI_INSPECT_CONNECTED_USERS_H

#include <jansson.h>

#include "cli/cli.h"
#include "mcomp_look.h"

/** The nodes' security reports. An element is zero if its node did not respond. */
struct connected_users {
    const struct mcomp_security *const *nodes; /* Borrowed. */
    uint32_t count;
};

/** Prints the connection count per user and host, and warns about nodes that are exposed without TLS. Prints nothing
 *  for a grid that has no TLS and only local users. */
void connected_users_print(const struct cli *cli, const struct connected_users *users);

/** Adds a node's security state and users to its JSON object. */
void connected_users_add_json(json_t *object, const struct mcomp_security *security);

#endif
