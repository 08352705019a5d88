/* SPDX-License-Identifier: Apache-2.0 */
/** Collects from the servers and snapshot processes what mcomp doctor checks. */
#include <stdio.h>

#include "base/clock.h"
#include "base/parallel.h"
#include "base/time_units.h"
#include "cli/doctor/doctor.h"
#include "cli/reasons.h"
#include "client/admin/diagnose.h"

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

/** Queries the snapshot process that acts for the node. If that search fails at the node's other machine, queries the
 *  process next to this server, so that an error is about the one that snapshots need. */
static enum mcomp_status query_acting_snapd(struct checked_process *process, uint64_t timeout_ns, struct err *err)
{
    const struct config *config = process->doctor->config;
    struct exchange exchange;
    uint64_t deadline_ns = exchange_deadline(timeout_ns);
    enum mcomp_status status = exchange_open(&exchange, config, NULL, process->node, deadline_ns, err);
    if (status == MCOMP_OK)
        status = exchange_ask_round(&exchange, true, deadline_ns, &process->round, err);
    if (status != MCOMP_OK && process->state->has_responded && exchange.second != process->is_second &&
        config->node[process->node].second_snapshot_address.host[0]) {
        exchange_close(&exchange);
        deadline_ns = exchange_deadline(timeout_ns);
        status = exchange_open_process(&exchange, config, NULL, process->node, process->is_second, deadline_ns, err);
        if (status == MCOMP_OK)
            status = exchange_ask_round(&exchange, true, deadline_ns, &process->round, err);
    }
    exchange_close(&exchange);
    return status;
}

static void query_node(struct checked_process *process, uint32_t timeout_ms)
{
    const struct doctor *doctor = process->doctor;
    struct err err;
    if (process->state->has_responded) {
        query_diagnosis(process, doctor->grid, timeout_ms);
    } else {
        process->error = doctor->view->survey.outage[process->node];
        process->error_reason = doctor->view->survey.outage_reason[process->node];
        process->status = process->error.status;
    }
    if (process->state->has_responded && !is_down(process)) /* a further query would wait as long */
        process->has_recovery = mcomp_node_recovery(doctor->grid, process->node, 0, &process->recovery, timeout_ms,
                                                    &process->recovery_error) == MCOMP_OK;
    if (!doctor->config->node[process->node].snapshot_address.host[0])
        return;
    if (query_acting_snapd(process, (uint64_t)timeout_ms * NS_PER_MS, &err) != MCOMP_OK) {
        snprintf(process->snapshot_problem, sizeof process->snapshot_problem, "%s", err.text);
        process->snapshot_reason = err.reason;
        process->is_snapshot_denied = err.code == MCOMP_PERMISSION_DENIED;
    }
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
    uint64_t deadline_ns = exchange_deadline((uint64_t)timeout_ms * NS_PER_MS);
    if (exchange_open_process(&exchange, config, NULL, process->node, process->is_second, deadline_ns, &err) !=
            MCOMP_OK ||
        exchange_send(&exchange, &request, deadline_ns, &err) != MCOMP_OK ||
        exchange_receive(&exchange, deadline_ns, &response, &err) != MCOMP_OK)
        snprintf(process->snapshot_problem, sizeof process->snapshot_problem, "%s", err.text);
    mcomp__snapshot__v1__response__free_unpacked(response, NULL);
    exchange_close(&exchange);
}

static void query_standby(struct checked_process *process, uint32_t timeout_ms)
{
    const struct doctor *doctor = process->doctor;
    if (process->state->council_members && process->state->copy.role != MCOMP_COPY_ROLE_PRIMARY)
        query_diagnosis(process, doctor->view->survey.handle[process->is_second], timeout_ms);
    else
        process->status = MCOMP_UNIMPLEMENTED;
    if (doctor->config->node[process->node].second_snapshot_address.host[0])
        query_standby_snapd(process, timeout_ms);
}

static void *query_process(void *arg)
{
    struct checked_process *process = arg;
    const bool is_standby = process->state->has_responded && !process->state->is_serving;
    process_format_name(process->node, process->is_second, !is_standby, process->name);
    if (is_standby)
        query_standby(process, cli_timeout_ms(process->doctor->cli));
    else
        query_node(process, cli_timeout_ms(process->doctor->cli));
    return NULL;
}

uint32_t doctor_query(struct doctor *doctor, uint32_t *count)
{
    const struct process_survey *survey = &doctor->view->survey;
    grid_view_refresh(doctor->view, cli_timeout_ms(doctor->cli));
    doctor->findings.causes = &doctor->view->causes;
    doctor->findings.runner = survey->runner;
    uint32_t total = *count = config_node_count(doctor->config);
    for (uint32_t i = 0; i < total; i++)
        doctor->processes[i] = (struct checked_process){.doctor = doctor,
                                                        .state = process_survey_get_serving(survey, i),
                                                        .node = i,
                                                        .is_second = process_survey_get_copy(survey, i)->second};
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        const struct process_state *state = &survey->state[i / 2][i % 2];
        if (state->has_responded && !state->is_serving)
            doctor->processes[total++] =
                (struct checked_process){.doctor = doctor, .state = state, .node = i / 2, .is_second = i % 2};
    }
    run_parallel(query_process, doctor->processes, sizeof *doctor->processes, total);
    widen_sample(doctor, doctor->processes, *count);
    return total;
}
