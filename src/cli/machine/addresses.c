/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/addresses.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "cli/admin/init_plan.h"
#include "config/addresses.h"
#include "config/edit.h"
#include "config/endpoint.h"

#define WRAP_PORT 7100u /* where the search continues after the last port */
#define KEY_BYTES 40u

enum side { INSIDE, OUTSIDE, SIDES };

struct assignment {
    const struct machine_plan *plan;
    struct config_node old[GRID_NODES_MAX][SIDES], chosen[GRID_NODES_MAX][SIDES]; /* port 0 if there is none */
};

/** Returns true if one of a node's processes listens on the port on `machine`, or has `address`. */
static bool uses_port(const struct config *config, const struct config_node node[SIDES],
                      const struct config_endpoint *machine, const struct config_endpoint *address)
{
    uint32_t port = address->port, offset = config->outside_port_offset;
    for (enum config_process process = 0; process < CONFIG_PROCESSES; process++) {
        const struct config_endpoint *inside = config_endpoint_of(&node[INSIDE], process),
                                     *outside = config_endpoint_of(&node[OUTSIDE], process);
        if (outside->port == port && endpoint_is_same_machine(outside, address))
            return true;
        if (inside->port && endpoint_is_same_machine(inside, machine) &&
            (inside->port == port || inside->port == port + offset ||
             config_outside_port(config, inside->port, outside) == port))
            return true;
    }
    return false;
}

/** The ports of processes that move away count as used, since these may still be running. */
static bool is_used(const struct assignment *self, const struct config_endpoint *machine,
                    const struct config_endpoint *address)
{
    const struct config *config = self->plan->config;
    uint32_t home = config->server.metrics_port, second = config->server.second_metrics_port;
    uint32_t last = MAX(home, second), nodes = self->plan->after.nodes;
    if (address->port == home || address->port == second ||
        (last && address->port > last && address->port <= last + 2 * nodes))
        return true;
    for (uint32_t node = 0; node < nodes; node++)
        if (uses_port(config, self->old[node], machine, address) ||
            uses_port(config, self->chosen[node], machine, address))
            return true;
    return false;
}

/** Returns the lowest port that processes of this kind have, or 0 if there are none. */
static uint16_t find_usual_port(const struct assignment *self, enum side side, enum config_process process)
{
    uint16_t lowest = 0;
    for (uint32_t node = 0; node < self->plan->before.nodes; node++) {
        uint16_t port = config_endpoint_of(&self->old[node][side], process)->port;
        lowest = port && (!lowest || port < lowest) ? port : lowest;
    }
    return lowest;
}

/** Returns the host of a machine's outside addresses, or `fallback` if the machine is new. */
static const char *find_outside_host(const struct assignment *self, uint32_t machine, const char *fallback)
{
    for (uint32_t server = 0; server < SERVERS_MAX; server++)
        if (plan_machine_of(&self->plan->before, server) == machine)
            return config_endpoint_of(&self->old[server / 2][OUTSIDE], server % 2 ? CONFIG_SECOND : CONFIG_HOME)->host;
    return fallback;
}

/** Chooses one address of a process, unless it stays on its host or has no such address. */
static void choose_address(struct assignment *self, uint32_t node, enum config_process process, enum side side,
                           const char *outside_host)
{
    const struct machine_plan *plan = self->plan;
    uint32_t server = 2 * node + (process >= CONFIG_SECOND), target = plan_machine_of(&plan->after, server);
    struct config_endpoint machine = {0}, address = {.port = find_usual_port(self, side, process)};
    if (target == plan_machine_of(&plan->before, server) || !address.port ||
        (node < plan->before.nodes && !config_endpoint_of(&self->old[node][side], process)->port))
        return;
    if (side == INSIDE && process == CONFIG_HOME && plan->port[target])
        address.port = plan->port[target];
    memcpy(machine.host, plan->after.host[target], sizeof machine.host);
    snprintf(address.host, sizeof address.host, "%s",
             side == INSIDE ? machine.host : find_outside_host(self, target, outside_host));
    while (is_used(self, &machine, &address))
        address.port = address.port == UINT16_MAX ? WRAP_PORT : (uint16_t)(address.port + 1);
    struct config_endpoint *chosen = config_endpoint_of(&self->chosen[node][side], process);
    *chosen = address;
    snprintf(chosen->text, sizeof chosen->text, strchr(address.host, ':') ? "[%s]:%u" : "%s:%u", address.host,
             address.port);
}

static bool write_node(const struct assignment *self, uint32_t node, char **text)
{
    char key[KEY_BYTES], section[(2 * KEY_BYTES + CONFIG_HOST_BYTES) * SIDES * CONFIG_PROCESSES];
    int indent = snprintf(section, sizeof section, "added_node %u {", node), used = indent;
    bool is_new = node >= self->plan->before.nodes;
    for (uint32_t i = 0; i < (uint32_t)SIDES * CONFIG_PROCESSES; i++) {
        const struct config_endpoint *address =
            config_endpoint_of(&self->chosen[node][i / CONFIG_PROCESSES], i % CONFIG_PROCESSES);
        bool starts_line = i > 0 && i % 2 == 0;
        if (!address->port)
            continue;
        snprintf(key, sizeof key, "%s%s", i < CONFIG_PROCESSES ? "" : "outside_",
                 config_address_keys[i % CONFIG_PROCESSES]);
        if (is_new)
            used += snprintf(section + used, sizeof section - (size_t)used, "%s%*s %s = \"%s\"",
                             starts_line ? "\n" : "", starts_line ? indent : i > 0, "", key, address->text);
        else if (!config_edit_set(text, "node", node, key, address->text))
            return false;
    }
    snprintf(section + used, sizeof section - (size_t)used, " }");
    return !is_new || config_edit_add_node(text, section);
}

static enum mcomp_status parse_outside_host(const struct machine_plan *plan, const char *text,
                                            struct config_endpoint *outside, struct err *err)
{
    bool is_needed = config_outside_addresses(plan->config, 0) && plan->after.count > plan->before.count;
    if (is_needed != (text != NULL))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       is_needed ? "the grid has outside addresses: name the new machine's with --outside HOST"
                                 : "--outside is for a new machine in a grid with outside addresses: omit it");
    enum mcomp_status code = text ? init_parse_host(outside, text, err) : MCOMP_OK;
    return code == MCOMP_OK && outside->port
               ? err_set(err, MCOMP_INVALID_ARGUMENT, "--outside takes a host: omit the port")
               : code;
}

enum mcomp_status addresses_apply(const struct machine_plan *plan, const char *outside_host, char **text,
                                  struct err *err)
{
    struct config_endpoint outside = {0};
    enum mcomp_status code = parse_outside_host(plan, outside_host, &outside, err);
    if (code != MCOMP_OK)
        return code;
    struct assignment *self = calloc(1, sizeof *self);
    if (!self)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    self->plan = plan;
    for (uint32_t node = 0; node < plan->before.nodes; node++) {
        self->old[node][INSIDE] = plan->config->node[node];
        if (config_outside_addresses(plan->config, node))
            self->old[node][OUTSIDE] = *config_outside_addresses(plan->config, node);
    }
    for (uint32_t node = 0; code == MCOMP_OK && node < plan->after.nodes; node++) {
        for (uint32_t i = 0; i < (uint32_t)SIDES * CONFIG_PROCESSES; i++)
            choose_address(self, node, i % CONFIG_PROCESSES, i / CONFIG_PROCESSES, outside.host);
        if (!write_node(self, node, text))
            code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    }
    free(self);
    return code;
}
