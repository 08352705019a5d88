/* SPDX-License-Identifier: Apache-2.0 */
/** Decides where a grid's servers run after a machine is added, replaced or removed. Does no I/O.
 *
 *  Servers are numbered 2 × node for a home process, and one more for a second process, so `server ^ 1` is the partner.
 *  A snapshot process moves with its server. */
#ifndef CLI_MACHINE_PLAN_H
#define CLI_MACHINE_PLAN_H

#include "cli/machine/machines.h"

#define SERVERS_MAX (2 * GRID_NODES_MAX)

struct machine_plan {
    const struct config *config;   /* borrowed; before the change */
    struct machines before, after; /* a machine has the same index in both, even if it has no server left */
    uint32_t departing;            /* the machine that is replaced or removed, or NO_MACHINE */
    uint32_t postponed;            /* the machine whose removal this plan only prepares, or NO_MACHINE */
    uint16_t port[MACHINES_MAX];   /* the requested port of a new machine's first home process, or 0 */
};

static inline uint32_t plan_machine_of(const struct machines *machines, uint32_t server)
{
    return server / 2 < machines->nodes ? machines->of[server / 2][server % 2] : NO_MACHINE;
}

/** Returns true if an existing server leaves its machine, even if the replacement has the same host. */
static inline bool plan_moves(const struct machine_plan *plan, uint32_t server)
{
    uint32_t from = plan_machine_of(&plan->before, server);
    return from != NO_MACHINE && (from == plan->departing || from != plan_machine_of(&plan->after, server));
}

/** Returns true if a server is new, or moves. */
static inline bool plan_starts(const struct machine_plan *plan, uint32_t server)
{
    return plan_moves(plan, server) || plan_machine_of(&plan->before, server) != plan_machine_of(&plan->after, server);
}

bool plan_has_moves(const struct machine_plan *plan);
uint32_t plan_count_servers(const struct machines *machines, uint32_t machine);

/** Returns the size of the council, which consists of the first nodes' home processes. It is 0 with one copy. */
uint32_t plan_council_size(const struct config *config);

/** Reconstructs the moves that turn `config` into `after`. Omits added nodes, and a new machine is NO_MACHINE. */
void plan_compare(struct machine_plan *plan, const struct config *config, const struct config *after);

/** Starts a plan without changes. Call one of the next three functions after this. Their hosts are as for `mcomp init`.
 *  Errors of all three: INVALID_ARGUMENT, NOT_FOUND and ALREADY_EXISTS for hosts; FAILED_PRECONDITION. */
void plan_init(struct machine_plan *plan, const struct config *config);

/** Each new machine takes servers from those that have several nodes. If there are none, or with `wants_nodes`, it gets
 *  a new node instead. */
MUST_CHECK enum mcomp_status plan_add(struct machine_plan *plan, char *const *hosts, size_t count, bool wants_nodes,
                                      struct err *err);
MUST_CHECK enum mcomp_status plan_replace(struct machine_plan *plan, const char *old_host, const char *new_host,
                                          struct err *err);
MUST_CHECK enum mcomp_status plan_remove(struct machine_plan *plan, const char *host, struct err *err);

#endif
