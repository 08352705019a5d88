/* SPDX-License-Identifier: Apache-2.0 */
#include "server/replication/partner_address.h"

#include "base/time_units.h"
#include "net/link/resolver.h"

enum address_state partner_address_check(struct partner_address *partner, const struct config_endpoint *home,
                                         const struct council_row *row, uint64_t now_ns)
{
    if (!resolver_may_move(home))
        return ADDRESS_SETTLED;
    uint32_t moves = resolver_count_moves(home);
    if (partner->start_id != row->start_id[COUNCIL_HOME]) {
        partner->start_id = row->start_id[COUNCIL_HOME];
        partner->settled_ns = now_ns + ADDRESS_SETTLE_S * NS_PER_S;
    }
    if (!row->has_backup || now_ns < partner->settled_ns)
        return moves == partner->settled_moves ? ADDRESS_UNCHANGED : ADDRESS_NEW;
    partner->settled_moves = moves;
    return ADDRESS_SETTLED;
}
