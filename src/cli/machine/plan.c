/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/plan.h"

#include <string.h>

#include "cli/admin/init_plan.h"
#include "config/endpoint.h"

#define MACHINES_MIN 3u
#define NO_SERVER UINT32_MAX

uint32_t plan_council_size(const struct config *config)
{
    return config->copies < 2 || config->nodes < 3 ? 0 : config->nodes < 5 ? 3 : 5;
}

uint32_t plan_count_servers(const struct machines *machines, uint32_t machine)
{
    uint32_t count = 0;
    for (uint32_t server = 0; server < 2 * machines->nodes; server++)
        count += plan_machine_of(machines, server) == machine;
    return count;
}

bool plan_has_moves(const struct machine_plan *plan)
{
    for (uint32_t server = 0; server < SERVERS_MAX; server++)
        if (plan_moves(plan, server))
            return true;
    return false;
}

void plan_init(struct machine_plan *plan, const struct config *config)
{
    memset(plan, 0, sizeof *plan);
    plan->config = config;
    plan->departing = plan->postponed = NO_MACHINE;
    machines_from_config(&plan->before, config);
    plan->after = plan->before;
}

void plan_compare(struct machine_plan *plan, const struct config *config, const struct config *after)
{
    plan_init(plan, config);
    for (uint32_t node = 0; node < plan->before.nodes && node < config_listed_nodes(after); node++) {
        plan->after.of[node][0] = machines_find(&plan->before, after->node[node].address.host);
        plan->after.of[node][1] = machines_find(&plan->before, after->node[node].second_address.host);
    }
    for (uint32_t machine = 0; machine < plan->before.count; machine++)
        if (!plan_count_servers(&plan->after, machine))
            plan->departing = machine;
}

/* ---- hosts ---- */

static enum mcomp_status find_machine(const struct machine_plan *plan, const char *text, uint32_t *machine,
                                      struct err *err)
{
    struct config_endpoint address;
    enum mcomp_status code = init_parse_host(&address, text, err);
    if (code != MCOMP_OK)
        return code;
    if (address.port)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "%s names a process: omit the port to name its machine",
                       address.text);
    *machine = machines_find(&plan->before, address.host);
    if (*machine != NO_MACHINE)
        return MCOMP_OK;
    (void)err_set(err, MCOMP_NOT_FOUND, "%s has no machine %s: choose one of", plan->config->path, address.host);
    for (uint32_t i = 0; i < plan->before.count; i++) {
        err_append(err, i ? ", " : " ");
        err_append(err, plan->before.host[i]);
    }
    return MCOMP_NOT_FOUND;
}

/** Finds the machine, or appends it to plan->after. */
static enum mcomp_status enter_machine(struct machine_plan *plan, const char *text, uint32_t *machine, struct err *err)
{
    const struct config_endpoint *first = &plan->config->node[0].address;
    struct config_endpoint address;
    enum mcomp_status code = init_parse_host(&address, text, err);
    if (code != MCOMP_OK)
        return code;
    if (endpoint_is_loopback(&address) != endpoint_is_loopback(first))
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "other machines cannot reach %s: use either network addresses or loopback addresses for all machines",
            endpoint_is_loopback(first) ? first->host : address.host);
    *machine = machines_find(&plan->after, address.host);
    if (*machine == NO_MACHINE) {
        if (plan->after.count == MACHINES_MAX)
            return err_set(err, MCOMP_FAILED_PRECONDITION, "a grid has at most %u machines: remove one first",
                           MACHINES_MAX);
        *machine = plan->after.count++;
        memcpy(plan->after.host[*machine], address.host, sizeof address.host);
    }
    plan->port[*machine] = address.port;
    return MCOMP_OK;
}

/* ---- placement ---- */

/** Counts a machine's home processes among the first `nodes` nodes. */
static uint32_t count_homes(const struct machine_plan *plan, uint32_t machine, uint32_t nodes)
{
    uint32_t count = 0;
    for (uint32_t node = 0; node < nodes; node++)
        count += plan->after.of[node][0] == machine;
    return count;
}

static bool has_council_seat(const struct machine_plan *plan, uint32_t machine)
{
    uint32_t council = plan_council_size(plan->config);
    return count_homes(plan, machine, council) < council / 2;
}

/** Returns true if the server can move there, and the grid would survive the loss of that machine. */
static bool is_allowed(const struct machine_plan *plan, uint32_t server, uint32_t machine)
{
    bool is_voter = server % 2 == 0 && server / 2 < plan_council_size(plan->config);
    return machine != plan->departing && machine != plan_machine_of(&plan->after, server) &&
           machine != plan_machine_of(&plan->after, server ^ 1u) && (!is_voter || has_council_seat(plan, machine));
}

/** Returns true if a second process there could block a later removal. In a council of three, only machines without a
 *  member can take one, and never next to its partner. */
static bool blocks_voter(const struct machine_plan *plan, uint32_t server, uint32_t machine)
{
    return plan_council_size(plan->config) == 3 && server % 2 && server / 2 < 3 && has_council_seat(plan, machine);
}

/** Moves a server to the allowed machine with the fewest servers, and of those with the fewest of its kind. Returns
 *  false if there is none. */
static bool place_server(struct machine_plan *plan, uint32_t server)
{
    uint32_t best = NO_MACHINE, lowest = UINT32_MAX, partner = plan_machine_of(&plan->after, server ^ 1u);
    for (uint32_t step = 1; step <= plan->after.count; step++) {
        uint32_t machine = (partner + step) % plan->after.count;
        uint32_t servers = plan_count_servers(&plan->after, machine),
                 homes = count_homes(plan, machine, plan->after.nodes);
        bool is_blocking = plan->after.count <= 5 && blocks_voter(plan, server, machine);
        uint32_t cost =
            ((is_blocking ? SERVERS_MAX : 0) + servers) * SERVERS_MAX + (server % 2 ? servers - homes : homes);
        if (cost < lowest && is_allowed(plan, server, machine)) {
            best = machine;
            lowest = cost;
        }
    }
    if (best != NO_MACHINE)
        plan->after.of[server / 2][server % 2] = best;
    return best != NO_MACHINE;
}

/** Returns true if the server can stop along with those that already move: its node and the council must go on. */
static bool can_stop(const struct machine_plan *plan, uint32_t server)
{
    uint32_t council = plan_council_size(plan->config), moving = 0;
    for (uint32_t node = 0; node < council; node++)
        moving += plan_moves(plan, 2 * node) || 2 * node == server;
    return !plan_moves(plan, server) && !plan_moves(plan, server ^ 1u) && moving <= council / 2;
}

/** Moves a home or second process from the fullest machine to `machine`. Returns false if that evens out nothing. */
static bool take_server(struct machine_plan *plan, uint32_t machine, bool second)
{
    uint32_t best = NO_SERVER, most = plan_count_servers(&plan->after, machine) + 2;
    for (uint32_t server = second; server < 2 * plan->before.nodes; server += 2) {
        uint32_t donor = plan_machine_of(&plan->after, server), servers = plan_count_servers(&plan->after, donor);
        if (servers >= most && (second || count_homes(plan, donor, plan->after.nodes) > 1) && can_stop(plan, server) &&
            is_allowed(plan, server, machine)) {
            best = server; /* the last one, so that members of the council rarely move */
            most = servers;
        }
    }
    if (best != NO_SERVER)
        plan->after.of[best / 2][second] = machine;
    return best != NO_SERVER;
}

/** Gives an empty machine a share of the others' servers. Returns false if there are enough machines for all nodes. */
static bool take_share(struct machine_plan *plan, uint32_t machine)
{
    if (plan->config->copies < 2 || plan->after.count > plan->after.nodes)
        return false;
    uint32_t taken = 0;
    while (taken < 2 * plan->after.nodes / plan->after.count &&
           (take_server(plan, machine, taken % 2) || take_server(plan, machine, !(taken % 2))))
        taken++;
    return taken > 0;
}

/* ---- the changes ---- */

enum mcomp_status plan_add(struct machine_plan *plan, char *const *hosts, size_t count, bool wants_nodes,
                           struct err *err)
{
    struct machines *after = &plan->after;
    for (size_t i = 0; i < count; i++) {
        uint32_t machine = 0;
        enum mcomp_status code = enter_machine(plan, hosts[i], &machine, err);
        if (code != MCOMP_OK)
            return code;
        if (!wants_nodes && plan_count_servers(after, machine))
            return err_set(
                err, MCOMP_ALREADY_EXISTS,
                "%s is already in the file: if it has not joined yet, finish the steps in %s.steps. To give it another node, use --new-node",
                after->host[machine], plan->config->path);
        if (!wants_nodes && take_share(plan, machine))
            continue;
        if (!wants_nodes && plan_has_moves(plan))
            return err_set(err, MCOMP_FAILED_PRECONDITION,
                           "%s takes over running processes: add %s once that is done, or use --new-node",
                           after->host[plan->before.count], after->host[machine]);
        if (after->nodes == GRID_NODES_MAX)
            return err_set(err, MCOMP_FAILED_PRECONDITION, "a grid has at most %u nodes: use a larger segment_size",
                           GRID_NODES_MAX);
        after->of[after->nodes][0] = machine;
        after->of[after->nodes++][1] = NO_MACHINE;
    }
    for (uint32_t node = plan->before.nodes; plan->config->copies > 1 && node < after->nodes; node++)
        if (!place_server(plan, 2 * node + 1))
            return err_set(err, MCOMP_FAILED_PRECONDITION,
                           "both copies of node %u would be on %s: name another machine", node, after->host[0]);
    return MCOMP_OK;
}

enum mcomp_status plan_replace(struct machine_plan *plan, const char *old_host, const char *new_host, struct err *err)
{
    uint32_t machine = 0;
    enum mcomp_status code = find_machine(plan, old_host, &plan->departing, err);
    if (code == MCOMP_OK)
        code = enter_machine(plan, new_host, &machine, err);
    if (code != MCOMP_OK)
        return code;
    if (machine != plan->departing && machine < plan->before.count)
        return err_set(err, MCOMP_ALREADY_EXISTS,
                       "%s is already in the grid: name a new machine, or use 'mcomp machine remove'",
                       plan->after.host[machine]);
    for (uint32_t server = 0; server < SERVERS_MAX; server++)
        if (plan_moves(plan, server))
            plan->after.of[server / 2][server % 2] = machine;
    return MCOMP_OK;
}

/** Replaces the plan by one that moves a member's partner off the only machine that could take the member. */
static enum mcomp_status free_council_seat(struct machine_plan *plan, uint32_t node, struct err *err)
{
    bool has_seat = plan->before.of[node][1] != plan->departing && has_council_seat(plan, plan->after.of[node][1]);
    plan->after = plan->before;
    if (!has_seat || !place_server(plan, 2 * node + 1))
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "one machine would have a majority of the council, or both copies of node %u: use 'mcomp machine replace'",
            node);
    plan->postponed = plan->departing;
    plan->departing = NO_MACHINE;
    return MCOMP_OK;
}

enum mcomp_status plan_remove(struct machine_plan *plan, const char *host, struct err *err)
{
    enum mcomp_status code = find_machine(plan, host, &plan->departing, err);
    if (code != MCOMP_OK)
        return code;
    if (plan->config->copies < 2)
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "%s has the only copy of its data: switch the grid to two copies first, or use 'mcomp machine replace'",
            plan->before.host[plan->departing]);
    if (plan->before.count <= MACHINES_MIN)
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "three machines must remain, or one would have a majority of the council: use 'mcomp machine replace'");
    for (uint32_t second = 0; second < 2; second++) /* home processes have fewer choices */
        for (uint32_t node = 0; node < plan->before.nodes; node++)
            if (plan->before.of[node][second] == plan->departing && !place_server(plan, 2 * node + second))
                return free_council_seat(plan, node, err);
    return MCOMP_OK;
}
