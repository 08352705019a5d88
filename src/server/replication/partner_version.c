/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/partner_version.h"

static _Atomic enum { UNKNOWN, OUTDATED, CURRENT } version;

void partner_set_current(bool is_current)
{
    version = is_current ? CURRENT : OUTDATED;
}

bool partner_is_current(const struct config *config)
{
    return config->copies < 2 || version == CURRENT;
}

bool partner_is_outdated(void)
{
    return version == OUTDATED;
}
