/* SPDX-License-Identifier: Apache-2.0 */
/** Plans a grid for `mcomp init`: assigns hosts and ports to its processes, and formats the plan as mcomp.cfg. Resolves
 *  no host names. */
#ifndef CLI_ADMIN_INIT_PLAN_H
#define CLI_ADMIN_INIT_PLAN_H

#include "config/config.h"

/** The values of --durability, in the order of enum init_durability. */
#define INIT_DURABILITY_NAMES "snapshots|journal-1s|journal-always|two-copies|two-copies-journal"

enum init_durability { INIT_SNAPSHOTS, INIT_JOURNAL_1S, INIT_JOURNAL_ALWAYS, INIT_TWO_COPIES, INIT_TWO_COPIES_JOURNAL };

struct init_plan {
    const char *grid;             /* borrowed */
    const char *shared_snapshots; /* borrowed; a directory that all machines mount, or NULL */
    uint64_t segment_size;
    enum init_durability durability;
    bool is_production; /* with TLS, users, and the data paths of the packages */
    bool read_lease, trusted_network;
    uint32_t nodes;
    struct config_node node[GRID_NODES_MAX];
};

static inline bool init_plan_has_two_copies(const struct init_plan *plan)
{
    return plan->durability == INIT_TWO_COPIES || plan->durability == INIT_TWO_COPIES_JOURNAL;
}

/** Fills in the nodes of a zeroed plan whose other fields are set: one node for each of `count` hosts, written as HOST
 *  or HOST:PORT.
 *  Errors: INVALID_ARGUMENT if a host is malformed, or the hosts cannot form a grid with this durability. */
MUST_CHECK enum mcomp_status init_plan_assign_nodes(struct init_plan *plan, char *const *hosts, size_t count,
                                                    struct err *err);

/** Parses HOST or HOST:PORT. An IPv6 address without a port needs no brackets. Sets the port to 0 if there is none. */
MUST_CHECK enum mcomp_status init_parse_host(struct config_endpoint *endpoint, const char *text, struct err *err);

/** Writes the plan as a commented mcomp.cfg. */
void init_plan_print(const struct init_plan *plan, FILE *out);

/** Returns a sentence that states what a failure costs with the plan's durability. */
const char *init_plan_describe_durability(const struct init_plan *plan);

/** Returns true if no lower-numbered node has its server on the same machine as `node`. */
bool init_is_first_on_machine(const struct init_plan *plan, uint32_t node);

#endif
