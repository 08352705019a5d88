/* SPDX-License-Identifier: Apache-2.0 */
/** The Impersonate request of a per-user client. */
#include "client/impersonation.h"

#include <stdio.h>
#include <stdlib.h>

struct impersonation *impersonation_create(const struct identity *user)
{
    struct impersonation *made = calloc(1, sizeof *made);
    if (!made || user->role == IDENTITY_NONE)
        return made;
    snprintf(made->identity, sizeof made->identity, "mcomp://%s/%s/%s", user->grid,
             user->role == IDENTITY_ADMIN ? "admin" : "user", user->name);
    snprintf(made->serial, sizeof made->serial, "%s", user->serial);
    made->expiry_s = (uint64_t)user->not_after_s;
    return made;
}
