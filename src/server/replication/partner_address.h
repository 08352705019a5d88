/* SPDX-License-Identifier: Apache-2.0 */
/** Detects that the node's other process has restarted with a new IP address, as a pod does.
 *
 *  The DNS caches of clients and other servers may hold the old address, or none, for longer than ours. A failback
 *  before they expire would send them to a process that they cannot reach. Used only on the main loop. */
#ifndef SERVER_REPLICATION_PARTNER_ADDRESS_H
#define SERVER_REPLICATION_PARTNER_ADDRESS_H

#include "config/config.h"
#include "core/council/table.h"

/** Time after the start of a process by which all caches have its address. Kubernetes caches names for 30 s. */
#define ADDRESS_SETTLE_S 35u

/** What a second process knows about the address of its home process. Zero-initialize before use. */
struct partner_address {
    uint64_t start_id;      /* The partner's last START in the council's table. */
    uint64_t settled_ns;    /* ADDRESS_SETTLE_S after that START; monotonic. */
    uint32_t settled_moves; /* resolver_count_moves() when the partner was last in sync with a settled address. */
};

enum address_state {
    ADDRESS_SETTLED,   /* Nothing changes before the next row. */
    ADDRESS_UNCHANGED, /* The partner is out of sync or has just started, and has its old address so far. */
    ADDRESS_NEW        /* Caches may lack the partner's address. */
};

/** Returns the state of the home process's address. Call it for each new row, and then regularly until it returns
 *  ADDRESS_SETTLED. Never blocks. */
enum address_state partner_address_check(struct partner_address *partner, const struct config_endpoint *home,
                                         const struct council_row *row, uint64_t now_ns);

#endif
