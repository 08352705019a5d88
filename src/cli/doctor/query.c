/* SPDX-License-Identifier: Apache-2.0 */
/** Collects from the servers and snapshot processes what mcomp doctor checks. */
#include <stdio.h>

#include "base/clock.h"
#include "base/parallel.h"
#include "cli/grid_nodes.h"
#include "cli/doctor/doctor.h"
#include "cli/reasons.h"
#include "client/admin/copies.h"
#include "client/admin/diagnose.h"
#include "client/admin/quotas.h"

#define SAMPLED_PEERS 8u /* The number of peers that each node probes, with more than ALL_LINKS_NODES nodes. */

/** Chooses the nodes that `node` probes, and returns their number, or 0 for all. They are evenly spaced, and include
 * the next node, so every partition of the network cuts at least one of these links. */
static uint32_t choose_peers(const struct doctor *doctor, uint32_t node, uint32_t peers[SAMPLED_PEERS])
{
    uint32_t nodes = config_node_count(doctor->config);
    if (doctor->all_links || nodes <= ALL_LINKS_NODES)
        return 0;
    for (uint32_t i = 0; i < SAMPLED_PEERS; i++)
        peers[i] = (node + 1 + i * (nodes - 1) / SAMPLED_PEERS) % nodes;
    return SAMPLED_PEERS;
}

static void query_diagnosis(struct checked_process *process, struct mcomp *grid, uint32_t timeout_ms)
{
    uint32_t peers[SAMPLED_PEERS], count = choose_peers(process->doctor, process->node, peers);
    process->request_ns = clock_utc_ns();
    process->status =
        diagnose_with_peers(grid, process->node, peers, count, &process->diagnosis, timeout_ms, &process->error);
    process->response_ns = clock_utc_ns();
    process->error_reason =
        process->status == MCOMP_OK ? REASON_NONE : reason_of_error(grid, process->node, &process->error);
}

static void query_delay_and_journal(struct checked_process *process, struct mcomp *grid, uint32_t timeout_ms)
{
    struct mcomp_error ignored;
    if (mcomp_node_delay(grid, process->node, &process->delay_ns, timeout_ms, &ignored) != MCOMP_OK)
        process->delay_ns = 0;
    if (mcomp_node_journal(grid, process->node, &process->journal, timeout_ms, &ignored) != MCOMP_OK)
        process->journal = (struct mcomp_journal){0};
    if (process->journal.state == MCOMP_JOURNAL_STATE_NONE ||
        mcomp_node_journal_warning(grid, process->node, process->journal_warning, timeout_ms, &ignored) != MCOMP_OK)
        process->journal_warning[0] = 0;
}

static void query_server(struct checked_process *process, uint32_t timeout_ms)
{
    const struct doctor *doctor = process->doctor;
    query_diagnosis(process, doctor->grid, timeout_ms);
    if (is_down(process))
        return; /* each further query would wait as long */
    struct mcomp_error ignored;
    process->has_recovery = mcomp_node_recovery(doctor->grid, process->node, 0, &process->recovery, timeout_ms,
                                                &process->recovery_error) == MCOMP_OK;
    if (mcomp_node_security(doctor->grid, process->node, &process->security, timeout_ms, &ignored) != MCOMP_OK)
        process->security = (struct mcomp_security){0};
    struct mcomp_node_status status;
    if (mcomp_node_status(doctor->grid, process->node, &status, timeout_ms, &ignored) == MCOMP_OK) {
        snprintf(process->server, sizeof process->server, "%s", status.server);
        process->oplog_dropped = status.oplog_dropped;
        process->restore_state = status.restore_state;
    }
    growth_query(doctor->grid, process->node, &doctor->growth[process->node], timeout_ms);
    query_delay_and_journal(process, doctor->grid, timeout_ms);
    uint32_t code = 0;
    if (doctor->config->copies < 2 ||
        copy_query(doctor->grid, process->node, &process->copy, &code, timeout_ms, &ignored) != MCOMP_OK)
        process->copy = (struct mcomp_copy_state){0};
    process->copy_reason = reason_resolve(code, process->copy.text);
    struct disks_report *report = &doctor->disks[process->node];
    if (process->copy.role &&
        mcomp_node_disks(doctor->grid, process->node, &report->disks, timeout_ms, &ignored) == MCOMP_OK)
        report->copy = process->copy;
}

static void query_node(void *arg, uint32_t node)
{
    const struct doctor *doctor = arg;
    struct checked_process *process = &doctor->processes[node];
    struct exchange exchange = {0};
    struct err err;
    uint32_t timeout_ms = cli_timeout_ms(doctor->cli);
    process->doctor = doctor;
    process->node = node;
    query_server(process, timeout_ms);
    process_format_name(node, process->copy.second, true, process->name);
    if (!doctor->config->node[process->node].snapshot_address.host[0])
        return;
    uint64_t deadline_ns = exchange_deadline((uint64_t)timeout_ms * 1000000u);
    if (exchange_open(&exchange, doctor->config, NULL, process->node, deadline_ns, &err) != MCOMP_OK ||
        exchange_ask_round(&exchange, true, deadline_ns, &process->round, &err) != MCOMP_OK) {
        snprintf(process->snapshot_problem, sizeof process->snapshot_problem, "%s", err.text);
        process->snapshot_reason = reason_resolve(err.reason, err.text);
        process->is_snapshot_denied = err.code == MCOMP_PERMISSION_DENIED;
    }
    exchange_close(&exchange);
}

static void *query_all_links(void *arg)
{
    struct checked_process *process = arg;
    const struct doctor *doctor = process->doctor;
    if (process->status == MCOMP_OK && process->diagnosis.peer_count + 1 < config_node_count(doctor->config))
        query_diagnosis(process, doctor->grid, cli_timeout_ms(doctor->cli));
    return NULL;
}

/** If a sample of the links has a broken one, probes all links, so that the finding names all nodes involved. */
static void widen_sample(struct doctor *doctor, struct checked_process *processes, uint32_t count)
{
    for (uint32_t i = 0; i < count; i++)
        for (uint32_t at = 0; processes[i].status == MCOMP_OK && at < processes[i].diagnosis.peer_count; at++)
            doctor->all_links |= is_broken_link(&processes[i].diagnosis.peers[at], processes, count);
    if (doctor->all_links)
        run_parallel(query_all_links, processes, sizeof *processes, count);
}

uint32_t doctor_query_nodes(struct doctor *doctor)
{
    uint32_t count =
        grid_nodes_query_all(doctor->grid, doctor->config, cli_timeout_ms(doctor->cli), query_node, doctor);
    widen_sample(doctor, doctor->processes, count);
    return count;
}

/** Checks that the snapshot process next to a standby responds. It refuses the request, since it does not act for the
 * node. */
static void query_standby_snapd(struct checked_process *process, uint32_t timeout_ms)
{
    const struct config *config = process->doctor->config;
    Mcomp__Snapshot__V1__RoundQuery query = MCOMP__SNAPSHOT__V1__ROUND_QUERY__INIT;
    exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_ROUND_QUERY, &query);
    exchange_response *response = NULL;
    struct exchange exchange = {0};
    struct err err;
    uint64_t deadline_ns = exchange_deadline((uint64_t)timeout_ms * 1000000u);
    if (exchange_open_process(&exchange, config, NULL, process->node, process->copy.second, deadline_ns, &err) !=
            MCOMP_OK ||
        exchange_send(&exchange, &request, deadline_ns, &err) != MCOMP_OK ||
        exchange_receive(&exchange, deadline_ns, &response, &err) != MCOMP_OK)
        snprintf(process->snapshot_problem, sizeof process->snapshot_problem, "%s", err.text);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    exchange_close(&exchange);
}

static void *query_standby(void *arg)
{
    struct checked_process *process = arg;
    const struct doctor *doctor = process->doctor;
    const struct process_state *state = &doctor->view->survey.state[process->node][process->copy.second];
    struct mcomp *grid = doctor->view->survey.handle[process->copy.second];
    uint32_t timeout_ms = cli_timeout_ms(doctor->cli);
    struct mcomp_node_status status;
    process_format_name(process->node, process->copy.second, false, process->name);
    process->security.secure = state->certificate_end_s != 0;
    process->status = mcomp_node_status(grid, process->node, &status, timeout_ms, &process->error);
    if (process->status != MCOMP_OK)
        return NULL;
    snprintf(process->server, sizeof process->server, "%s", status.server);
    query_delay_and_journal(process, grid, timeout_ms);
    if (state->council_members && state->role != MCOMP_COPY_ROLE_PRIMARY)
        query_diagnosis(process, grid, timeout_ms);
    else
        process->status = MCOMP_UNIMPLEMENTED;
    if (doctor->config->node[process->node].second_snapshot_address.host[0])
        query_standby_snapd(process, timeout_ms);
    return NULL;
}

uint32_t doctor_query_standbys(struct doctor *doctor, uint32_t count)
{
    const struct mcomp_error *outages[GRID_NODES_MAX] = {NULL};
    uint32_t total = count;
    for (uint32_t i = 0; i < count; i++)
        outages[i] = is_down(&doctor->processes[i]) ? &doctor->processes[i].error : NULL;
    grid_view_refresh_nodes(doctor->view, count, outages, cli_timeout_ms(doctor->cli));
    doctor->findings.causes = &doctor->view->causes;
    doctor->findings.runner = doctor->view->survey.runner;
    for (uint32_t i = 0; i < 2 * doctor->view->survey.nodes; i++) {
        const struct process_state *state = &doctor->view->survey.state[i / 2][i % 2];
        if (state->has_responded && !state->is_serving)
            doctor->processes[total++] =
                (struct checked_process){.doctor = doctor, .node = i / 2, .copy.second = i % 2 != 0};
    }
    if (total > count)
        run_parallel(query_standby, doctor->processes + count, sizeof *doctor->processes, total - count);
    return total;
}
