/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/view.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/minmax.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/machine/health.h"
#include "cli/machine/preflight.h"
#include "cli/output/output.h"
#include "cli/outside_advice.h"
#include "client/call.h"
#include "client/handle.h"
#include "config/addresses.h"
#include "snapclient/exchange.h"

#define LAYOUT_TIMEOUT_MS 5000u /* the request needs a worker, and all may be busy */
#define OUTAGE_TIMEOUT_MS 1000u
#define CONFIRM_MS 2500u /* by then, a server has repeated a failed probe */
#define SNAPD_TIMEOUT_MS 1000u
#define SNAPD_ATTEMPTS 2u /* node 0, and the leader that it names */

struct grid_view *grid_view_open(const struct cli *cli, struct mcomp *grid, const struct config *config)
{
    struct grid_view *view = calloc(1, sizeof *view);
    if (!view)
        return NULL;
    view->config = config;
    view->grid = grid;
    if (process_survey_open(&view->survey, cli, grid, config))
        return view;
    grid_view_close(view);
    return NULL;
}

void grid_view_close(struct grid_view *view)
{
    if (view)
        process_survey_free(&view->survey);
    free(view);
}

/* ---- querying ---- */

/** Finds the processes that lack this client's addresses, provided that others have them. */
static void compare_addresses(struct grid_view *view)
{
    const uint32_t nodes = view->survey.nodes, hash = preflight_hash_addresses(view->config, nodes);
    bool is_in_use = false;
    for (uint32_t i = 0; i < 2 * nodes; i++)
        is_in_use |= view->survey.state[i / 2][i % 2].addresses_hash == hash;
    for (uint32_t i = 0; i < 2 * nodes; i++) {
        const struct process_state *process = &view->survey.state[i / 2][i % 2];
        view->has_other_addresses[i] = is_in_use && process->growth.node_count == nodes && process->addresses_hash &&
                                       process->addresses_hash != hash;
    }
}

/** Finds the processes that were queried at the wrong host. That is unknown if hosts that respond differ too, as they
 * do behind forwarded ports. */
static void find_moved_processes(struct grid_view *view, const char *const *hosts)
{
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++) {
        const struct mcomp *handle = view->survey.handle[i % 2] || i % 2 ? view->survey.handle[i % 2] : view->grid;
        if (!handle || !hosts[i][0] || i / 2 >= config_listed_nodes(&handle->config) ||
            strcasecmp(config_addresses(&handle->config, i / 2)->address.host, hosts[i]) == 0)
            continue;
        if (view->survey.state[i / 2][i % 2].has_responded) {
            memset(view->is_elsewhere, 0, sizeof view->is_elsewhere);
            return;
        }
        view->is_elsewhere[i] = true;
    }
}

/** Takes the hosts from one server, and adds the nodes that only the file has yet. While the servers disagree, each
 * knows best where it runs itself. */
static void set_machines(struct grid_view *view, const Mcomp__V1__DiagnoseResult *layout)
{
    const char *hosts[MACHINES_MAX];
    const uint32_t known = (uint32_t)layout->n_hosts / 2, listed = config_listed_nodes(view->config);
    bool is_disputed = false;
    for (uint32_t i = 0; i < MACHINES_MAX; i++) {
        hosts[i] = i / 2 < known ? layout->hosts[i] : "";
        if (i / 2 >= known && i / 2 < listed)
            hosts[i] = config_endpoint_of(&view->config->node[i / 2], i % 2 ? CONFIG_SECOND : CONFIG_HOME)->host;
        is_disputed |= view->has_other_addresses[i];
    }
    for (uint32_t i = 0; is_disputed && i < 2 * view->survey.nodes; i++)
        if (view->survey.state[i / 2][i % 2].own_address.port)
            hosts[i] = view->survey.state[i / 2][i % 2].own_address.host;
    find_moved_processes(view, hosts);
    machines_from_hosts(&view->machines, hosts, MAX(known, listed));
    view->has_server_hosts = true;
}

static bool handle_layout(const struct query *query, const Mcomp__V1__Response *response)
{
    struct grid_view *view = query->arg;
    const Mcomp__V1__DiagnoseResult *layout = response->diagnose;
    if (response->result_case != MCOMP__V1__RESPONSE__RESULT_DIAGNOSE || layout->n_hosts / 2 > GRID_NODES_MAX)
        return false;
    for (size_t i = 0; i < layout->n_hosts; i += 2)
        if (!layout->hosts[i][0])
            return false;
    if (layout->n_hosts / 2 >= view->survey.nodes)
        set_machines(view, layout);
    view->has_memory = layout->n_free_bytes >= view->survey.nodes;
    if (view->has_memory)
        memcpy(view->free_bytes, layout->free_bytes, view->survey.nodes * sizeof *view->free_bytes);
    return true;
}

/** Asks for the servers' own host names, which forwarded ports hide, and for the free memory. Prefers the directory's
 *  node, because only that one knows the latter. */
static void query_layout(struct grid_view *view, uint32_t timeout_ms)
{
    view->has_memory = false;
    memset(view->is_elsewhere, 0, sizeof view->is_elsewhere);
    if (!view->has_server_hosts || view->machines.nodes < view->survey.nodes)
        machines_from_config(&view->machines, view->config);
    for (uint32_t i = 0; i < view->survey.nodes; i++) {
        uint32_t node = (view->config->nodes - 1 + i) % view->survey.nodes;
        Mcomp__V1__Diagnose request = MCOMP__V1__DIAGNOSE__INIT;
        struct mcomp_error ignored;
        if (view->survey.outage[node].status != MCOMP_OK ||
            process_survey_get_serving(&view->survey, node)->security.partial)
            continue;
        request.layout = true;
        (void)!call_node(view->grid, WIRE_OP_DIAGNOSE, node, &request, handle_layout, view, timeout_ms, &ignored);
        return;
    }
}

/** Asks the snapshot leader for its last error. A refused connection counts as one, but a slow response does not. */
static void query_snapshots(struct grid_view *view, uint32_t timeout_ms)
{
    const uint64_t deadline_ns = exchange_deadline(NS_PER_MS * MIN(timeout_ms, SNAPD_TIMEOUT_MS));
    view->snapshot_leader = MCOMP_NO_NODE;
    view->snapshot_error[0] = 0;
    view->snapshot_reason = REASON_NONE;
    for (uint32_t i = 0, node = 0; i < SNAPD_ATTEMPTS && node < view->survey.nodes; i++) {
        struct exchange exchange = {0};
        exchange_response *response = NULL;
        struct err err;
        if (view->survey.outage[node].status != MCOMP_OK || !view->config->node[node].snapshot_address.host[0])
            return;
        if (exchange_open(&exchange, view->config, NULL, node, deadline_ns, &err) != MCOMP_OK ||
            exchange_ask_round(&exchange, false, deadline_ns, &response, &err) != MCOMP_OK) {
            if (err.sys_errno == ECONNREFUSED)
                snprintf(view->snapshot_error, sizeof view->snapshot_error, "%s", err.text);
            node++;
        } else if (response->round_status->leader != node) {
            node = response->round_status->leader;
        } else {
            snprintf(view->snapshot_error, sizeof view->snapshot_error, "%s", response->round_status->last_error);
            view->snapshot_reason = (enum reason)response->round_status->last_error_reason;
            view->snapshot_leader = node;
            node = MCOMP_NO_NODE;
        }
        mcomp__snapshot__v1__response__free_unpacked(response, NULL);
        exchange_close(&exchange);
    }
}

/** Includes the added nodes that only standbys have reported, because no initial node serves. */
static void survey_added_nodes(struct grid_view *view, uint32_t timeout_ms)
{
    struct process_survey *survey = &view->survey;
    uint32_t nodes = survey->nodes;
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        const uint32_t joined = survey->state[i / 2][i % 2].growth.node_count;
        if (survey->outage[i / 2].status == MCOMP_OK)
            return;
        if (joined > nodes && joined <= config_listed_nodes(view->config))
            nodes = joined;
    }
    if (nodes > survey->nodes)
        process_survey_repeat(survey, nodes, MIN(timeout_ms, OUTAGE_TIMEOUT_MS));
}

static bool has_failed_probe(const struct grid_view *view)
{
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++)
        if (view->survey.state[i / 2][i % 2].disk_problem[0])
            return true;
    return causes_find(&view->causes, CAUSED_BY_NETWORK | CAUSED_BY_FILE, MCOMP_NO_NODE) != NULL;
}

/** Queries the processes again, because a failed probe may predate a repair, or the start of the peer. */
static void confirm_probes(struct grid_view *view, uint32_t timeout_ms)
{
    (void)poll(NULL, 0, (int)MIN(timeout_ms, CONFIRM_MS));
    process_survey_repeat(&view->survey, view->survey.nodes, timeout_ms);
    health_assess(view);
}

static void probe_outside_addresses(struct grid_view *view)
{
    bool has_response = false;
    for (uint32_t i = 0; i < 2 * view->survey.nodes; i++)
        has_response |= view->survey.state[i / 2][i % 2].has_responded;
    if (has_response || !outside_advice_find(view->config, view->outside_advice))
        view->outside_advice[0] = '\0';
}

void grid_view_refresh(struct grid_view *view, uint32_t timeout_ms)
{
    const bool is_confirmed =
        causes_find(&view->causes, CAUSED_BY_DISK | CAUSED_BY_NETWORK | CAUSED_BY_FILE, MCOMP_NO_NODE) != NULL;
    process_survey_run(&view->survey, timeout_ms);
    survey_added_nodes(view, timeout_ms);
    compare_addresses(view);
    probe_outside_addresses(view);
    query_layout(view, MIN(timeout_ms, LAYOUT_TIMEOUT_MS));
    query_snapshots(view, timeout_ms);
    health_assess(view);
    if (!is_confirmed && has_failed_probe(view))
        confirm_probes(view, timeout_ms);
}

/* ---- output ---- */

struct memory_use {
    bool is_known;
    uint64_t used_bytes, free_bytes;
};

/** Sums the memory of a machine's nodes, or of all nodes if `machine` is NULL. */
static struct memory_use sum_memory(const struct grid_view *view, const struct machine_state *machine)
{
    struct memory_use sum = {.is_known = view->has_memory && (!machine || machine->responding)};
    for (uint32_t node = 0; node < view->survey.nodes; node++) {
        if (machine && !machine->nodes.has[node])
            continue;
        sum.free_bytes += view->free_bytes[node];
        sum.used_bytes += view->config->segment_size - view->free_bytes[node];
    }
    return sum;
}

static const char *get_state_name(const struct grid_view *view, const struct machine_state *machine)
{
    if (!machine->processes)
        return "joining";
    if (machine_is_down(machine))
        return view->outside_advice[0] ? "unknown" : "down";
    return machine->problem ? "degraded" : machine->responding ? "up" : "unknown";
}

static json_t *bytes_json(bool is_known, uint64_t bytes)
{
    return is_known ? output_json_number(bytes) : json_null();
}

static json_t *text_json(const char *text)
{
    return text ? output_json_text(text) : json_null();
}

static json_t *nodes_json(const struct node_set *set)
{
    json_t *list = json_array();
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++)
        if (set->has[node])
            json_array_append_new(list, json_integer(node));
    return list;
}

static json_t *machine_json(const struct grid_view *view, uint32_t index)
{
    const struct machine_state *machine = &view->machine[index];
    const struct process_state *disk = machine->disk;
    const struct memory_use memory = sum_memory(view, machine);
    json_t *object =
        json_pack("{s:o, s:s}", "host", text_json(view->machines.host[index]), "state", get_state_name(view, machine));
    json_object_set_new(object, "problem", text_json(machine->problem));
    json_object_set_new(object, "nodes", nodes_json(&machine->nodes));
    json_object_set_new(object, "serves", nodes_json(&machine->serves));
    json_object_set_new(object, "copies", nodes_json(&machine->copies));
    json_object_set_new(object, "memory_used_bytes", bytes_json(memory.is_known, memory.used_bytes));
    json_object_set_new(object, "memory_free_bytes", bytes_json(memory.is_known, memory.free_bytes));
    json_object_set_new(object, "disk_bytes", disk ? output_json_number(disk->disk_bytes) : json_null());
    json_object_set_new(object, "disk_free_bytes", disk ? output_json_number(disk->disk_free_bytes) : json_null());
    json_object_set_new(object, "version", text_json(machine->version));
    return object;
}

static json_t *health_json(const struct grid_view *view)
{
    static const char *const names[] = {"healthy", "unknown", "warning", "degraded", "down"};
    json_t *causes = json_array();
    for (const struct cause *cause = view->causes.item; cause < view->causes.item + view->causes.count; cause++)
        json_array_append_new(causes,
                              json_pack("{s:s, s:o, s:o, s:o}", "kind", cause->name, "machine", text_json(cause->host),
                                        "text", text_json(cause->text), "remedy", text_json(cause->remedy)));
    return json_pack(
        "{s:s, s:o, s:o, s:o}", "state", names[view->health], "text", text_json(view->sentence), "can_lose_machine",
        view->is_redacted || view->is_untested ? json_null() : json_boolean(view->can_lose_machine), "causes", causes);
}

json_t *grid_view_json(const struct grid_view *view)
{
    const struct memory_use memory = sum_memory(view, NULL);
    json_t *machines = json_array();
    for (uint32_t i = 0; i < view->machines.count; i++)
        json_array_append_new(machines, machine_json(view, i));
    return json_pack("{s:o, s:o, s:o, s:o, s:o}", "health", health_json(view), "memory_bytes",
                     output_json_number(memory.used_bytes + memory.free_bytes), "memory_used_bytes",
                     bytes_json(memory.is_known, memory.used_bytes), "memory_free_bytes",
                     bytes_json(memory.is_known, memory.free_bytes), "machines", machines);
}

static void fill_text(struct table_cell *cell, const char *text)
{
    snprintf(cell->text, sizeof cell->text, "%.*s", (int)sizeof cell->text - 1, text ? text : "-");
}

static void fill_bytes(struct table_cell *cell, bool is_known, uint64_t bytes)
{
    char text[UNITS_TEXT_BYTES];
    fill_text(cell, is_known ? units_format_bytes(bytes, text) : NULL);
}

static void fill_nodes(struct table_cell *cell, const struct node_set *set)
{
    char text[NODE_SET_TEXT_BYTES];
    fill_text(cell, strchr(node_set_format(set, text), ' ') ? text : NULL);
}

bool grid_view_fill_table(const struct grid_view *view, struct table *table)
{
    static const struct table_column columns[] = {
        {"MACHINE", false, 0},    {"STATE", false, 0},      {"SERVES", false, 0},   {"COPIES", false, 1},
        {"MEMORY USED", true, 2}, {"MEMORY FREE", true, 0}, {"DISK FREE", true, 1}, {"VERSION", false, 3}};
    *table = (struct table){.columns = columns, .column_count = sizeof columns / sizeof *columns};
    for (uint32_t i = 0; i < view->machines.count; i++) {
        const struct machine_state *machine = &view->machine[i];
        const struct memory_use memory = sum_memory(view, machine);
        const bool is_down = machine_is_down(machine);
        struct table_cell *cell = table_row(table);
        if (!cell)
            return false;
        fill_text(cell++, view->machines.host[i]);
        cell->colour = is_down ? COLOUR_RED : machine->problem || !machine->responding ? COLOUR_YELLOW : COLOUR_GREEN;
        fill_text(cell++, machine->problem && !is_down ? machine->problem : get_state_name(view, machine));
        fill_nodes(cell++, &machine->serves);
        fill_nodes(cell++, &machine->copies);
        fill_bytes(cell++, memory.is_known, memory.used_bytes);
        fill_bytes(cell++, memory.is_known, memory.free_bytes);
        fill_bytes(cell++, machine->disk != NULL, machine->disk ? machine->disk->disk_free_bytes : 0);
        fill_text(cell, machine->version);
    }
    return true;
}
