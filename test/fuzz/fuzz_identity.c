/* SPDX-License-Identifier: Apache-2.0 */
/* Fuzzes the URI of a certificate. An accepted identity must survive a round trip. */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "net/tls/identity.h"

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count);

int LLVMFuzzerTestOneInput(const uint8_t *bytes, size_t count)
{
    struct identity identity;
    struct err err;
    char again[256];
    if (identity_parse(&identity, (const char *)bytes, count, &err) != MCOMP_OK)
        return 0;
    if (identity.role == IDENTITY_NODE)
        snprintf(again, sizeof again, "mcomp://%s/node/%" PRIu32, identity.grid, identity.node);
    else
        snprintf(again, sizeof again, "mcomp://%s/%s/%s", identity.grid,
                 identity.role == IDENTITY_ADMIN ? "admin" : "user", identity.name);
    MC_ASSERT(strlen(again) == count && memcmp(again, bytes, count) == 0);
    return 0;
}
