/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/preflight.h"

#include <string.h>

#include "base/crc32c.h"
#include "base/minmax.h"
#include "base/parallel.h"
#include "cli/admin/node_keys.h"
#include "cli/reasons.h"
#include "client/call.h"
#include "client/handle.h"
#include "config/access_hash.h"
#include "mcomp_look.h"
#include "net/tls/context.h"

#define USE_CURRENT_FILE "use the grid's current file, or install this one on the running machines first"

struct server_query {
    const struct config *config;
    struct mcomp *grid; /* NULL to skip the query */
    uint32_t node, timeout_ms;
    struct server_report *report;
};

uint32_t preflight_hash_addresses(const struct config *config, uint32_t nodes)
{
    uint32_t hash = 0;
    for (uint32_t i = 0; i < nodes && i < config_listed_nodes(config); i++) {
        const char *home = config->node[i].address.text, *second = config->node[i].second_address.text;
        hash = crc32c(crc32c(hash, home, strlen(home) + 1), second, strlen(second) + 1);
    }
    return hash ? hash : 1;
}

static bool handle_status(const struct query *call, const Mcomp__V1__Response *response)
{
    const struct server_query *query = call->arg;
    const Mcomp__V1__StatusResult *status = response->node_status;
    enum mcomp_copy_role role = (enum mcomp_copy_role)status->copy_role;
    uint32_t joined = status->node_count ? status->node_count : status->nodes;
    bool is_same_grid = strcmp(status->grid, query->config->grid) == 0;
    *query->report = (struct server_report){
        .responds = true,
        .is_current = !status->lost_ns && (role == MCOMP_COPY_ROLE_PRIMARY || role == MCOMP_COPY_ROLE_BACKUP),
        .is_alone = role == MCOMP_COPY_ROLE_PRIMARY && status->copies < 2,
        .has_difference = status->comparison && status->comparison->differing_bytes > 0,
        .is_outdated = status->node != query->node || !is_same_grid ||
                       (!status->joining && status->location &&
                        status->location->addresses_hash != preflight_hash_addresses(query->config, joined)),
        .has_other_size = is_same_grid && (status->segment_size != query->config->segment_size ||
                                           status->nodes != query->config->nodes),
        .access_hash = is_same_grid ? status->access_hash : 0,
        .joined = is_same_grid ? joined : 0,
    };
    return true;
}

static void *query_server(void *arg)
{
    struct server_query *query = arg;
    Mcomp__V1__StatusQuery request = MCOMP__V1__STATUS_QUERY__INIT;
    struct mcomp_error error;
    request.locate_plus_one = 1;
    struct identity self = {0};
    if (!query->grid || call_node(query->grid, WIRE_OP_STATUS, query->node, &request, handle_status, query,
                                  query->timeout_ms, &error) == MCOMP_OK)
        return NULL;
    snprintf(query->report->problem, ERR_TEXT_BYTES, "%.*s", (int)ERR_TEXT_BYTES - 1, error.text);
    if (query->grid->security && reason_of_error(query->grid, query->node, &error) == REASON_IDENTITY_REFUSED)
        tls_context_get_identity(query->grid->security, &self);
    if (self.role != IDENTITY_USER) /* a user may merely be unknown */
        snprintf(query->report->revoked_serial, CONFIG_SERIAL_BYTES, "%s", self.serial);
    return NULL;
}

void preflight_query(struct preflight *state, const struct machine_plan *plan, uint32_t timeout_ms)
{
    const struct mcomp_options options = {.client_name = "mcomp/" MCOMP_VERSION, .remote_only = 1};
    struct server_query queries[SERVERS_MAX] = {0};
    struct mcomp *grid[2] = {0};
    memset(state, 0, sizeof *state);
    for (uint32_t second = 0; second < plan->config->copies; second++) {
        struct mcomp_error error;
        if (mcomp_open_processes(&grid[second], plan->config->path, (int)second, &options, &error) != MCOMP_OK) {
            snprintf(state->server[second].problem, ERR_TEXT_BYTES, "%.*s", (int)ERR_TEXT_BYTES - 1, error.text);
            continue;
        }
        for (uint32_t server = second; server < 2 * plan->before.nodes; server += 2)
            queries[server] =
                (struct server_query){plan->config, grid[second], server / 2, timeout_ms, &state->server[server]};
    }
    run_parallel(query_server, queries, sizeof *queries, (size_t)2 * plan->before.nodes);
    mcomp_close(grid[0]);
    mcomp_close(grid[1]);
}

bool preflight_is_up(const struct preflight *state, const struct machine_plan *plan, uint32_t machine)
{
    for (uint32_t server = 0; server < SERVERS_MAX; server++)
        if (state->server[server].responds && plan_machine_of(&plan->before, server) == machine)
            return true;
    return false;
}

enum mcomp_status preflight_check_file(const struct preflight *state, const struct machine_plan *plan, struct err *err)
{
    for (const struct server_report *report = state->server; report < state->server + SERVERS_MAX; report++) {
        if (report->has_other_size)
            return err_set(
                err, MCOMP_FAILED_PRECONDITION,
                "segment_size or nodes in %s differs from the running grid: undo that edit, or use the grid's current file",
                plan->config->path);
        if (report->joined > plan->before.nodes)
            return err_set(err, MCOMP_FAILED_PRECONDITION,
                           "%s is outdated, because it lists %u of the grid's %u nodes: use the grid's current file",
                           plan->config->path, plan->before.nodes, report->joined);
    }
    return MCOMP_OK;
}

/** Checks that the file has the rights and revocations of at least one server, if any reports them. */
static enum mcomp_status check_access(const struct preflight *state, const struct config *config, struct err *err)
{
    uint32_t hash = config_hash_access(config);
    bool is_known = false, is_same = false;
    for (const struct server_report *report = state->server; report < state->server + SERVERS_MAX; report++) {
        is_known |= report->access_hash != 0;
        is_same |= report->access_hash == hash;
    }
    if (!is_known || is_same)
        return MCOMP_OK;
    return err_set(err, MCOMP_FAILED_PRECONDITION,
                   "%s has other users, rights or revocations than the running grid: " USE_CURRENT_FILE, config->path);
}

/** A server that refuses our certificate reports no status, and only its error shows what the file lacks. */
static enum mcomp_status check_refusal(const char *serial, const struct config *config, struct err *err)
{
    if (serial[0] && !node_keys_is_shut_out(config, serial))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s lacks the running grid's revocation of the certificate %s: use the grid's current file",
                       config->path, serial);
    return MCOMP_OK;
}

enum mcomp_status preflight_check_install(const struct preflight *state, const struct machine_plan *plan,
                                          const struct config *installed, struct err *err)
{
    bool is_up = false, has_addresses = false;
    for (const struct server_report *report = state->server; report < state->server + SERVERS_MAX; report++) {
        if (check_refusal(report->revoked_serial, plan->config, err) != MCOMP_OK)
            return err->code;
        is_up |= report->joined > 0;
        has_addresses |= report->joined > 0 && !report->is_outdated;
    }
    if (preflight_check_file(state, plan, err) != MCOMP_OK)
        return err->code;
    if (installed && check_access(state, installed, err) == MCOMP_OK)
        return MCOMP_OK;
    if (is_up && !has_addresses)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s has other addresses than the running grid: " USE_CURRENT_FILE, plan->config->path);
    enum mcomp_status code = check_access(state, plan->config, err);
    if (code != MCOMP_OK && installed)
        err_append(err, ". If they already have it, reload them");
    return code;
}

static enum mcomp_status check_copy(const struct preflight *state, const struct machine_plan *plan, uint32_t server,
                                    struct err *err)
{
    const struct server_report *own = &state->server[server], *partner = &state->server[server ^ 1u];
    const char *host = plan->before.host[plan_machine_of(&plan->before, server)];
    /* An operator can choose a copy only while both servers are in sync, so only then is the change refused. */
    if (own->is_current && partner->is_current && (own->has_difference || partner->has_difference))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the copies of node %u were found to differ, and %s may have the right one: "
                       "run 'mcomp doctor', and choose a copy first",
                       server / 2, host);
    if (plan->config->copies < 2 ? own->responds
                                 : partner->is_current && !own->is_alone && !plan_moves(plan, server ^ 1u))
        return MCOMP_OK;
    if (plan_moves(plan, server ^ 1u))
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "%s has both copies of node %u: add a machine first, which takes one over", host, server / 2);
    if (plan->postponed != NO_MACHINE && !partner->responds)
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "%s would have both copies of node %u, or another machine a majority of the council: start %s first, or use 'mcomp machine replace'",
            host, server / 2, plan->before.host[plan->postponed]);
    if (own->responds)
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "%s has the only current copy of node %u: start or replace %s, and run 'mcomp copies --wait 1h' first",
            host, server / 2, plan->before.host[plan_machine_of(&plan->before, server ^ 1u)]);
    return err_set(
        err, MCOMP_FAILED_PRECONDITION,
        "%s is down, and may have the only current copy of node %u: start it, or start another machine with its disk. "
        "If the disk is lost, use --force",
        host, server / 2);
}

enum mcomp_status preflight_check_moves(const struct preflight *state, const struct machine_plan *plan, struct err *err)
{
    for (uint32_t server = 0; server < SERVERS_MAX; server++)
        if (state->server[server].is_outdated)
            return err_set(
                err, MCOMP_FAILED_PRECONDITION,
                "%s runs with other addresses than %s has: finish the previous change first, or use the grid's current file",
                plan->before.host[plan_machine_of(&plan->before, server)], plan->config->path);
    /* Otherwise mcomp-setup might refuse the file after the steps have stopped a machine. */
    if (plan_has_moves(plan) && check_access(state, plan->config, err) != MCOMP_OK)
        return err->code;
    return preflight_check_copies(state, plan, err);
}

enum mcomp_status preflight_check_copies(const struct preflight *state, const struct machine_plan *plan,
                                         struct err *err)
{
    const struct config *config = plan->config;
    uint32_t joined = 0, votes = 0, council = plan_council_size(config);
    for (uint32_t server = 0; server < SERVERS_MAX; server++) {
        const struct server_report *report = &state->server[server];
        joined = MAX(report->joined, joined);
        votes += server % 2 == 0 && server / 2 < council && report->responds && !plan_moves(plan, server);
    }
    if (!plan_has_moves(plan))
        return joined ? MCOMP_OK
                      : err_set(err, MCOMP_UNAVAILABLE,
                                "no server responds: make sure that %s is the grid's current file (%s)", config->path,
                                state->server[0].problem);
    if (!joined)
        return err_set(err, MCOMP_UNAVAILABLE,
                       "cannot check which copies are current: start the grid, or use --force (%s)",
                       state->server[0].problem);
    for (uint32_t server = 0; server / 2 < joined && server < SERVERS_MAX; server++)
        if (plan_moves(plan, server) && check_copy(state, plan, server, err) != MCOMP_OK)
            return err->code;
    if (council && votes <= council / 2)
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "only %u of the council's %u members would keep running, which is no majority: start the machines that are down. "
            "If their disks are lost, use --force",
            votes, council);
    /* The steps copy the snapshots before they stop a machine, but not if the new one has the same host. */
    if (council && config->snapshot.copies < 2 && !config->snapshot.shared && config->node[0].snapshot_address.port &&
        plan->departing == 0 && plan_count_servers(&plan->after, 0) && state->server[0].responds)
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "%s has the only copy of the snapshots: raise snapshot.copies, or fetch those that you need and use --force",
            plan->before.host[0]);
    return MCOMP_OK;
}
