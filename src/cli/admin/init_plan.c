/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/init_plan.h"

#include <inttypes.h>
#include <string.h>

#include "base/minmax.h"
#include "config/endpoint.h"
#include "core/regions/format.h"

#define DATA_DIRECTORY "/var/lib/mcomp"
#define FIRST_PORT 7100u
#define SECOND_PORT_OFFSET 10u
#define SNAPSHOT_PORT_OFFSET 100u
#define METRICS_PORT_OFFSET 200u
#define METRICS_PORTS 40u /* Kept free from metrics_port on, since further servers of a machine take the next ones. */
#define PRESERVE_BYTES_MIN (UINT64_C(256) << 20) /* enough for a capture that stalls briefly */
#define TWO_COPIES_MACHINES_MIN 3u

bool init_is_first_on_machine(const struct init_plan *plan, uint32_t node)
{
    for (uint32_t i = 0; i < node; i++) {
        if (endpoint_is_same_machine(&plan->node[i].address, &plan->node[node].address))
            return false;
    }
    return true;
}

static uint32_t count_machines(const struct init_plan *plan)
{
    uint32_t machines = 0;
    for (uint32_t i = 0; i < plan->nodes; i++)
        machines += init_is_first_on_machine(plan, i);
    return machines;
}

/* ---- hosts ---- */

static bool is_durability_name(const char *text)
{
    for (const char *name = INIT_DURABILITY_NAMES; *name; name += *name == '|') {
        size_t length = strcspn(name, "|");
        if (strlen(text) == length && memcmp(text, name, length) == 0)
            return true;
        name += length;
    }
    return false;
}

enum mcomp_status init_parse_host(struct config_endpoint *endpoint, const char *text, struct err *err)
{
    if (is_durability_name(text))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s is a durability level: write --durability %s, or %s:%u for a host of that name", text, text,
                       text, FIRST_PORT);
    const char *colon = strchr(text, ':');
    bool is_bare_ipv6 = text[0] != '[' && colon && strchr(colon + 1, ':') && !strchr(text, '/');
    if (colon && !is_bare_ipv6 && text[strlen(text) - 1] != ']')
        return endpoint_parse(endpoint, text, err);
    char with_port[2 * CONFIG_HOST_BYTES];
    snprintf(with_port, sizeof with_port, is_bare_ipv6 ? "[%.*s]:%u" : "%.*s:%u", (int)CONFIG_HOST_BYTES, text,
             FIRST_PORT);
    enum mcomp_status status = endpoint_parse(endpoint, with_port, err);
    endpoint->port = 0;
    return status;
}

/** Returns true if two servers cannot listen on both endpoints. "localhost" may resolve to any loopback address. */
static bool is_same_socket(const struct config_endpoint *a, const struct config_endpoint *b)
{
    bool has_localhost = strcmp(a->host, "localhost") == 0 || strcmp(b->host, "localhost") == 0;
    return a->port != 0 && a->port == b->port &&
           (has_localhost ? endpoint_is_same_machine(a, b) : strcmp(a->host, b->host) == 0);
}

static enum mcomp_status check_hosts(const struct init_plan *plan, struct err *err)
{
    const struct config_endpoint *first = &plan->node[0].address;
    for (uint32_t i = 1; i < plan->nodes; i++) {
        const struct config_endpoint *address = &plan->node[i].address;
        if (endpoint_is_loopback(address) != endpoint_is_loopback(first))
            return err_set(err, MCOMP_INVALID_ARGUMENT,
                           "other machines cannot reach %s: give this machine's name or network address instead",
                           endpoint_is_loopback(first) ? first->host : address->host);
        for (uint32_t j = 0; j < i; j++) {
            if (is_same_socket(address, &plan->node[j].address))
                return err_set(err, MCOMP_INVALID_ARGUMENT,
                               "nodes %u and %u would both listen on %s: give different ports, or none", j, i,
                               address->text);
        }
    }
    if (init_plan_has_two_copies(plan) && (plan->nodes < TWO_COPIES_MACHINES_MIN || count_machines(plan) == 2))
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "two copies need at least three machines, because two cannot distinguish a dead partner from a broken network: add hosts, or use "
            "--durability journal-always");
    return MCOMP_OK;
}

/* ---- ports ---- */

static bool is_port_assigned(const struct init_plan *plan, const struct config_endpoint *machine, uint32_t port)
{
    for (uint32_t i = 0; i < plan->nodes; i++) {
        const struct config_node *node = &plan->node[i];
        const struct config_endpoint *endpoints[] = {&node->address, &node->snapshot_address, &node->second_address,
                                                     &node->second_snapshot_address};
        for (size_t j = 0; j < sizeof endpoints / sizeof(const struct config_endpoint *); j++) {
            if (endpoints[j]->port == port && endpoint_is_same_machine(endpoints[j], machine))
                return true;
        }
    }
    return false;
}

/** Sets the endpoint to the host of `machine` and its first unassigned port from `port` on. After port 65535, the
 *  search continues at FIRST_PORT. */
static void assign_endpoint(const struct init_plan *plan, struct config_endpoint *endpoint,
                            const struct config_endpoint *machine, uint32_t port)
{
    while (port > UINT16_MAX || is_port_assigned(plan, machine, port))
        port = port > UINT16_MAX ? FIRST_PORT : port + 1;
    struct config_endpoint assigned = *machine;
    assigned.port = (uint16_t)port;
    snprintf(assigned.text, sizeof assigned.text, strchr(machine->host, ':') ? "[%s]:%u" : "%s:%u", machine->host,
             assigned.port);
    *endpoint = assigned;
}

/** Returns the machine for a node's second process: of the other machines, the next one with the fewest second
 *  processes. If there is no other machine, returns the node's own. Loopback addresses count as machines here. */
static const struct config_endpoint *choose_second_machine(const struct init_plan *plan, uint32_t node)
{
    const struct config_endpoint *home = &plan->node[node].address, *best = home;
    uint32_t fewest = UINT32_MAX;
    for (uint32_t step = 1; step < plan->nodes; step++) {
        const struct config_endpoint *candidate = &plan->node[(node + step) % plan->nodes].address;
        uint32_t seconds = 0;
        for (uint32_t i = 0; i < node; i++)
            seconds += strcmp(plan->node[i].second_address.host, candidate->host) == 0;
        if (seconds < fewest && strcmp(candidate->host, home->host) != 0) {
            best = candidate;
            fewest = seconds;
        }
    }
    return best;
}

enum mcomp_status init_plan_assign_nodes(struct init_plan *plan, char *const *hosts, size_t count, struct err *err)
{
    if (count > GRID_NODES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a grid has at most %u nodes: give fewer hosts", GRID_NODES_MAX);
    plan->nodes = (uint32_t)count;
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; status == MCOMP_OK && i < plan->nodes; i++)
        status = init_parse_host(&plan->node[i].address, hosts[i], err);
    if (status == MCOMP_OK)
        status = check_hosts(plan, err);
    if (status != MCOMP_OK)
        return status;
    /* Servers come first, so that the ports that clients use are consecutive. */
    for (struct config_node *node = plan->node; node < plan->node + count; node++) {
        if (node->address.port == 0)
            assign_endpoint(plan, &node->address, &node->address, FIRST_PORT);
    }
    for (uint32_t i = 0; i < plan->nodes; i++) {
        struct config_node *node = &plan->node[i];
        assign_endpoint(plan, &node->snapshot_address, &node->address, node->address.port + SNAPSHOT_PORT_OFFSET);
        if (!init_plan_has_two_copies(plan))
            continue;
        assign_endpoint(plan, &node->second_address, choose_second_machine(plan, i),
                        node->address.port + SECOND_PORT_OFFSET);
        assign_endpoint(plan, &node->second_snapshot_address, &node->second_address,
                        node->second_address.port + SNAPSHOT_PORT_OFFSET);
    }
    return MCOMP_OK;
}

/* ---- mcomp.cfg ---- */

const char *init_plan_describe_durability(const struct init_plan *plan)
{
    switch (plan->durability) {
    case INIT_SNAPSHOTS:
        return "A reboot or power cut loses the changes since the last snapshot.";
    case INIT_JOURNAL_1S:
        return "A power cut loses the last second or two of changes, or more on a large or busy grid.";
    case INIT_JOURNAL_ALWAYS:
        return "A power cut loses no acknowledged change.";
    case INIT_TWO_COPIES:
    case INIT_TWO_COPIES_JOURNAL:
        break;
    }
    if (count_machines(plan) == 1)
        return "Both copies are on one machine, which is only good for a trial.";
    return plan->durability == INIT_TWO_COPIES
               ? "The grid survives the loss of a machine. If all lose power, it returns to the last snapshot."
               : "No acknowledged change is lost, even if all machines lose power and one never returns.";
}

/** Prints a size exactly, in the largest binary unit that divides it. */
static void print_size(uint64_t bytes, FILE *out)
{
    static const char *const units[] = {"", "KiB", "MiB", "GiB", "TiB"};
    size_t unit = 0;
    for (; bytes > 0 && bytes % 1024 == 0 && unit + 1 < sizeof units / sizeof *units; unit++)
        bytes /= 1024;
    fprintf(out, "\"%" PRIu64 "%s\"", bytes, units[unit]);
}

/** Snapshot settings by the size of the grid. Up to 1 TiB, a filled grid writes its full files at less than 13 MiB/s on
 *  average. */
static const struct snapshot_tier {
    uint64_t max_gib;
    const char *interval, *journaled_interval, *full_interval;
    bool is_large; /* disk space matters */
} snapshot_tiers[] = {
    {8, "60s", "10min", "1h", false},
    {64, "5min", "30min", "6h", true},
    {512, "30min", "2h", "24h", true},
    {UINT64_MAX, "2h", "6h", "24h", true},
};

static void print_snapshot_section(const struct init_plan *plan, FILE *out)
{
    const struct snapshot_tier *tier = snapshot_tiers;
    bool has_journal = plan->durability != INIT_SNAPSHOTS && plan->durability != INIT_TWO_COPIES;
    while (((plan->segment_size * plan->nodes - 1) >> 30) >= tier->max_gib)
        tier++;
    bool saves_space = tier->is_large || has_journal; /* a journal has the recent past, and takes most of the disk */
    fprintf(out,
            "\n# Between full files, snapshots store only the changes. Back up with: mcomp snapshot fetch newest DIR/\n"
            "snapshot { interval = \"%s\"  full_interval = \"%s\"  keep = %d  compression = \"%s\"",
            has_journal ? tier->journaled_interval : tier->interval, tier->full_interval, saves_space ? 2 : 5,
            saves_space ? "zstd" : "none");
    /* Where nothing but snapshots protects the data, the default lets them withstand more writes. */
    if (plan->durability != INIT_SNAPSHOTS && plan->segment_size / 2 > PRESERVE_BYTES_MIN) {
        uint64_t eighth = plan->segment_size / 8 / PAGE_BYTES * PAGE_BYTES;
        fputs("  preserve_limit = ", out);
        print_size(MAX(eighth, PRESERVE_BYTES_MIN), out);
    }
    if (plan->shared_snapshots)
        fprintf(out, "\n           directory = \"%s\"  shared = true", plan->shared_snapshots);
    else if (plan->is_production)
        fputs("\n           directory = \"" DATA_DIRECTORY "/snapshots\"", out);
    fputs(" }\n", out);
}

/** Returns the start of a range of ports that no process uses. It follows node 0's port, so that grids can share
 *  machines. */
static uint32_t choose_metrics_port(const struct init_plan *plan)
{
    uint32_t first = plan->node[0].address.port + METRICS_PORT_OFFSET;
    for (uint32_t port = first; port < first + METRICS_PORTS; port++) {
        if (port > UINT16_MAX)
            first = port = FIRST_PORT;
        for (uint32_t i = 0; i < plan->nodes; i++) {
            if (is_port_assigned(plan, &plan->node[i].address, port))
                first = port + 1;
        }
    }
    return first;
}

static void print_server_section(const struct init_plan *plan, FILE *out)
{
    fputs("\n# Each server chooses its number of I/O threads from its machine's CPUs.\n", out);
    if (!plan->is_production) {
        fputs("server { io_threads = \"auto\" }\n", out);
        return;
    }
    uint32_t port = choose_metrics_port(plan);
    fprintf(out,
            "# Prometheus reads /metrics with the certificate in users/prometheus.\n"
            "server { io_threads = \"auto\"  metrics_port = %u",
            port);
    if (init_plan_has_two_copies(plan))
        fprintf(out, "  second_metrics_port = %u", port + SECOND_PORT_OFFSET);
    fputs(" }\nuser \"prometheus\" { monitor = true }\n", out);
}

void init_plan_print(const struct init_plan *plan, FILE *out)
{
    static const char *const durability_settings[] = {
        [INIT_SNAPSHOTS] = "journal      = \"off\"\n",
        [INIT_JOURNAL_1S] =
            ("journal      = \"1s\"\n"
             "on_loss      = \"journal\"  # after a power cut, a node continues from its journal without waiting for an operator\n"),
        [INIT_JOURNAL_ALWAYS] = "journal      = \"always\"\n",
        [INIT_TWO_COPIES] = "copies       = 2\n",
        [INIT_TWO_COPIES_JOURNAL] = ("copies       = 2\n"
                                     "journal      = \"always\"\n"),
    };
    fprintf(
        out,
        "# Use this file on every machine of the grid. mcomp.cfg(5) describes all settings.\n# After editing it, run: mcomp config check\n");
    fprintf(out, "grid         = \"%s\"\nsegment_size = ", plan->grid);
    print_size(plan->segment_size, out);
    fprintf(
        out,
        "  # memory that each node contributes\nnodes        = %u  # do not change: further nodes get an added_node section\n",
        plan->nodes);
    bool has_large_directory = plan->segment_size >= REGION_LARGE_SEGMENT_BYTES;
    if (has_large_directory)
        fprintf(out, "max_regions  = %u  # each region, queue, log and part of a dictionary counts\n",
                REGION_SLOTS_MAX);
    if (plan->trusted_network)
        fputs("\n# There is no TLS: every machine that can reach the ports may read and change all data.\n"
              "trusted_network = true\n",
              out);
    fprintf(out, "\n# %s\n%s\n", init_plan_describe_durability(plan), durability_settings[plan->durability]);
    if (init_plan_has_two_copies(plan))
        fprintf(
            out,
            "# With a lease, reads need no round trip to the backup. They can be stale if a machine is paused and its clock stops.\n%sread_lease   = true\n\n",
            plan->read_lease ? "" : "# ");
    for (uint32_t i = 0; i < plan->nodes; i++) {
        const struct config_node *node = &plan->node[i];
        fprintf(out, "node %u { address = \"%s\"  snapshot_address = \"%s\"", i, node->address.text,
                node->snapshot_address.text);
        if (init_plan_has_two_copies(plan))
            fprintf(out, "\n         second_address = \"%s\"  second_snapshot_address = \"%s\"",
                    node->second_address.text, node->second_snapshot_address.text);
        fputs(" }\n", out);
    }
    print_snapshot_section(plan, out);
    if (plan->is_production)
        fprintf(out,
                "state             = \"" DATA_DIRECTORY "\"\n"
                "journal_directory = \"" DATA_DIRECTORY "/journal\"\n\n"
                "security { }\n"
                "# To keep several applications apart, give each its own user, names and quota.\n"
                "user \"app\" { names = \"*\"  quota = \"all\"  max_names = %u }\n",
                has_large_directory ? REGION_SLOTS_MAX : 1000);
    print_server_section(plan, out);
}
