/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/processes.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/parallel.h"
#include "base/text.h"
#include "base/time_units.h"
#include "cli/admin/council.h"
#include "cli/grid_nodes.h"
#include "cli/inspect/copies.h"
#include "cli/output/output.h"
#include "cli/reasons.h"
#include "client/admin/status.h"
#include "client/conn/route.h"
#include "client/handle.h"
#include "config/addresses.h"
#include "config/endpoint.h"

#define DOWN_TIMEOUT_MS 1000u    /* Timeout for a process that is probably down. */
#define STANDBY_TIMEOUT_MS 5000u /* Upper limit for other standbys, which may have failed a moment ago. */
#define COPY_TEXT(array, text) text_show(array, sizeof(array), text, strlen(text))

void processes_add_nodes(struct mcomp *handle, const struct config *config)
{
    for (uint32_t i = config_listed_nodes(&handle->config); i < config_listed_nodes(config); i++) {
        struct config_node node = config->node[i];
        grid_select_process(handle, &node);
        config_set_added_node(&handle->config, i, &node);
    }
    config_raise_node_count(&handle->config, config_node_count(config));
}

const char *process_format_name(uint32_t node, bool second, bool is_serving, char name[PROCESS_NAME_BYTES])
{
    snprintf(name, PROCESS_NAME_BYTES, "node %" PRIu32 "%s", node,
             second       ? "'s second process"
             : is_serving ? ""
                          : "'s home process");
    return name;
}

/* ---- querying ---- */

static void set_links(struct process_state *state, const uint32_t *peers, size_t count, enum link_state link)
{
    for (size_t i = 0; i < count; i++)
        if (peers[i] < sizeof state->link)
            state->link[peers[i]] = (uint8_t)link;
}

static struct copy_comparison decode_comparison(const Mcomp__V1__CopyComparison *from)
{
    _Static_assert(COMPARISON_DIFFERENT ==
                       COMPARISON_NO_BACKUP + (int)MCOMP__V1__COPY_COMPARISON__STATE__STATE_DIFFERENT,
                   "the states have the same order");
    if (!from)
        return (struct copy_comparison){0};
    const bool is_known = (unsigned)from->state <= MCOMP__V1__COPY_COMPARISON__STATE__STATE_DIFFERENT;
    return (struct copy_comparison){.state =
                                        is_known ? COMPARISON_NO_BACKUP + (unsigned)from->state : COMPARISON_PENDING,
                                    .age_ms = from->age_ms,
                                    .differing_bytes = from->differing_bytes,
                                    .first_address = from->first_address,
                                    .found_ns = from->found_ns};
}

static void decode_status(struct process_state *state, const struct query *query, const Mcomp__V1__Response *response)
{
    const Mcomp__V1__StatusResult *status = response->node_status;
    *state = (struct process_state){
        .has_responded = true,
        .is_state_unsafe = status->state_unsafe,
        .ca_end_s = status->ca_end_s,
        .council_members = status->council_members,
        .role_reason = (enum reason)status->copy_reason,
        .council_reason = (enum reason)status->council_reason,
        .journal_reason = (enum reason)status->journal_reason,
        .disk_reason = (enum reason)status->disk_reason,
        .uses_added_nodes =
            status->migration && status->migration->mode == MCOMP__V1__MIGRATION_MODE__MIGRATION_MODE_FULL,
        .disk_bytes = status->disk_bytes,
        .disk_free_bytes = status->disk_free_bytes,
        .has_probes = status->has_probes,
        .refuses_connections = status->refuses_connections,
        .disk_hangs = status->disk_hangs,
        .memory_deleted = status->memory_deleted,
        .slow_sync_ns = status->slow_sync_ns,
        .delay_ns = status->delay_ns,
        .access_hash = status->access_hash,
        .file_access_hash = status->file_access_hash,
        .revocations = status->revocations,
        .access_age_ms = status->access_age_ms,
        .runner = runner_parse(status->runner),
        .comparison = decode_comparison(status->comparison),
    };
    node_status_decode(query, response, &state->status, &state->security, &state->journal, &state->disks);
    copy_state_from_wire(&state->copy, status);
    growth_decode(&state->growth, status);
    struct config_endpoint own;
    struct err ignored;
    if (status->location && endpoint_parse(&own, status->location->own_address, &ignored) == MCOMP_OK) {
        state->own_address = own;
        state->addresses_hash = status->location->addresses_hash;
    }
    COPY_TEXT(state->disk_directory, status->disk_directory);
    COPY_TEXT(state->disk_problem, status->disk_problem);
    COPY_TEXT(state->journal_warning, status->journal_warning);
    COPY_TEXT(state->config_problem, status->config_problem);
    COPY_TEXT(state->certificate_problem, status->certificate_problem);
    COPY_TEXT(state->council_problem, status->council_problem);
    COPY_TEXT(state->role_text, status->copy_text);
    COPY_TEXT(state->old_disk_marker, status->old_disk_marker);
    set_links(state, status->stalled_peers, status->n_stalled_peers, LINK_STALLED);
    set_links(state, status->untrusted_peers, status->n_untrusted_peers, LINK_UNTRUSTED);
    set_links(state, status->unreachable_peers, status->n_unreachable_peers, LINK_UNREACHABLE);
    set_links(state, status->unresolved_peers, status->n_unresolved_peers, LINK_UNRESOLVED);
    for (size_t i = 0; i < status->n_unreachable_snapshot_peers; i++)
        if (status->unreachable_snapshot_peers[i] < 2 * GRID_NODES_MAX)
            state->is_snapshot_peer_unreachable[status->unreachable_snapshot_peers[i]] = true;
}

static enum mcomp_status request_status(struct mcomp *grid, uint32_t node, query_taker *handler, void *arg,
                                        uint32_t timeout_ms, struct mcomp_error *error)
{
    Mcomp__V1__StatusQuery request = MCOMP__V1__STATUS_QUERY__INIT;
    request.locate_plus_one = node + 1;
    request.access = true;
    return node_status_request(grid, node, &request, handler, arg, timeout_ms, error);
}

static bool handle_status(const struct query *query, const Mcomp__V1__Response *response)
{
    decode_status(query->arg, query, response);
    return true;
}

enum mcomp_status process_query(struct mcomp *grid, uint32_t node, struct process_state *state, uint32_t timeout_ms)
{
    struct mcomp_error error;
    if (request_status(grid, node, handle_status, state, timeout_ms, &error) != MCOMP_OK)
        *state = (struct process_state){.error = error, .error_reason = reason_of_error(grid, node, &error)};
    return state->error.status;
}

enum mcomp_status process_check_vote(const struct process_state *home, uint32_t node, struct err *err)
{
    if (node < home->council_members && home->council_problem[0])
        return err_set(err, MCOMP_UNAVAILABLE, "node %" PRIu32 " cannot vote in the council: %s. See 'mcomp doctor'",
                       node, home->council_problem);
    return MCOMP_OK;
}

struct survey_task {
    struct process_survey *survey;
    uint32_t node, timeout_ms;
    bool is_second;
};

/** Also follows the node's processes when they move. The addresses that are reported first are not used, because this
 *  client may reach the processes through others. */
static bool handle_serving(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct survey_task *task = query->arg;
    struct process_survey *survey = task->survey;
    const Mcomp__V1__NodeLocation *location = response->node_status->location;
    for (int second = 0; second < 2 && location && location->addresses && survey->handle[second]; second++) {
        struct config_endpoint now, *last = &survey->reported[task->node][second];
        struct err ignored;
        if (endpoint_parse(&now, second ? location->addresses->second_address : location->addresses->address,
                           &ignored) != MCOMP_OK ||
            strcmp(now.text, last->text) == 0)
            continue;
        if (!last->port || route_set_address(survey->handle[second], task->node, CONFIG_HOME, &now))
            *last = now;
    }
    struct process_state *state = &survey->state[task->node][response->node_status->second_process != 0];
    decode_status(state, query, response);
    state->is_serving = true;
    return true;
}

void process_survey_query_node(struct process_survey *survey, uint32_t node, uint32_t timeout_ms)
{
    struct survey_task task = {.survey = survey, .node = node};
    struct mcomp_error *outage = &survey->outage[node];
    memset(survey->state[node], 0, sizeof survey->state[node]);
    if (request_status(survey->grid, node, handle_serving, &task, timeout_ms, outage) == MCOMP_OK)
        *outage = (struct mcomp_error){0};
    survey->outage_reason[node] = reason_of_error(survey->grid, node, outage);
}

static void query_joined_node(void *arg, uint32_t node)
{
    const struct survey_task *task = arg;
    process_survey_query_node(task->survey, node, task->timeout_ms);
}

static void *query_node_again(void *arg)
{
    const struct survey_task *task = arg;
    if (task->node >= task->survey->nodes || task->survey->outage[task->node].status == MCOMP_OK)
        query_joined_node(arg, task->node);
    return NULL;
}

static void *query_process(void *arg)
{
    const struct survey_task *task = arg;
    (void)process_query(task->survey->handle[task->is_second], task->node,
                        &task->survey->state[task->node][task->is_second], task->timeout_ms);
    return NULL;
}

/** Completes a survey of the serving processes with all others. */
static void query_standbys(struct process_survey *survey, uint32_t timeout_ms)
{
    struct survey_task tasks[2 * GRID_NODES_MAX];
    size_t count = 0;
    if (survey->config->copies > 1)
        (void)!process_survey_open_handles(survey, NULL);
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        const struct process_state *serving = process_survey_get_serving(survey, i / 2);
        const uint32_t limit_ms = process_has_backup(serving) ? STANDBY_TIMEOUT_MS : DOWN_TIMEOUT_MS;
        /* a partial status does not say which process serves */
        if (survey->handle[i % 2] && !survey->state[i / 2][i % 2].is_serving && !serving->security.partial)
            tasks[count++] = (struct survey_task){survey, i / 2, MIN(timeout_ms, limit_ms), i % 2};
    }
    if (count)
        run_parallel(query_process, tasks, sizeof *tasks, count);
    for (uint32_t i = 0; i < 2 * survey->nodes; i++)
        if (survey->state[i / 2][i % 2].runner != RUNNER_UNKNOWN)
            survey->runner = survey->state[i / 2][i % 2].runner;
}

bool process_survey_open(struct process_survey *survey, const struct cli *cli, struct mcomp *grid,
                         const struct config *config)
{
    *survey = (struct process_survey){.cli = cli,
                                      .config = config,
                                      .grid = grid,
                                      .state = calloc(GRID_NODES_MAX, sizeof *survey->state),
                                      .reported = calloc(GRID_NODES_MAX, sizeof *survey->reported),
                                      .outage = calloc(GRID_NODES_MAX, sizeof *survey->outage),
                                      .runner = runner_parse(getenv("MCOMP_RUNNER"))};
    return survey->state && survey->outage && survey->reported;
}

enum mcomp_status process_survey_open_handles(struct process_survey *survey, struct mcomp_error *error)
{
    const struct mcomp_options options = {.max_sessions = GRID_NODES_MAX};
    for (int second = 0; second < 2; second++) {
        struct mcomp **handle = &survey->handle[second];
        enum mcomp_status status =
            *handle ? MCOMP_OK : mcomp_open_processes(handle, survey->cli->config_path, second, &options, error);
        if (status != MCOMP_OK)
            return status;
        processes_add_nodes(*handle, survey->config);
    }
    return MCOMP_OK;
}

void process_survey_run(struct process_survey *survey, uint32_t timeout_ms)
{
    struct survey_task task = {.survey = survey, .timeout_ms = timeout_ms};
    if (survey->config->copies > 1) /* for handle_serving() */
        (void)!process_survey_open_handles(survey, NULL);
    survey->nodes = grid_nodes_query_all(survey->grid, survey->config, timeout_ms, query_joined_node, &task);
    query_standbys(survey, timeout_ms);
}

void process_survey_repeat(struct process_survey *survey, uint32_t nodes, uint32_t timeout_ms)
{
    struct survey_task tasks[GRID_NODES_MAX];
    for (uint32_t i = 0; i < nodes; i++)
        tasks[i] = (struct survey_task){survey, i, timeout_ms, false};
    run_parallel(query_node_again, tasks, sizeof *tasks, nodes);
    survey->nodes = nodes;
    query_standbys(survey, timeout_ms);
}

void process_survey_query_pairs(struct process_survey *survey, uint32_t nodes, uint32_t timeout_ms)
{
    struct survey_task tasks[2 * GRID_NODES_MAX];
    for (uint32_t i = 0; i < 2 * nodes; i++)
        tasks[i] = (struct survey_task){survey, i / 2, timeout_ms, i % 2};
    run_parallel(query_process, tasks, sizeof *tasks, (size_t)2 * nodes);
    survey->nodes = nodes;
}

void process_survey_free(struct process_survey *survey)
{
    mcomp_close(survey->handle[0]);
    mcomp_close(survey->handle[1]);
    free(survey->state);
    free(survey->outage);
    free(survey->reported);
}

bool process_survey_explain_outage(const struct process_survey *survey, uint32_t node, struct findings *findings)
{
    char name[PROCESS_NAME_BYTES];
    if (survey->config->copies < 2 || node >= survey->nodes ||
        survey->state[node][0].has_responded == survey->state[node][1].has_responded ||
        survey->outage_reason[node] == REASON_CONNECTIONS_FULL)
        return false;
    bool second = survey->state[node][1].has_responded;
    const struct process_state *running = &survey->state[node][second];
    const char *reason = running->copy.role == MCOMP_COPY_ROLE_PRIMARY
                             ? "it needs its backup, or the council's consent to serve alone"
                             : running->role_text;
    findings_add_effect(findings, CAUSED_BY_OUTAGE, node, GRADE_BAD, "servers",
                        "%s is running, but does not serve: %s" REMEDY ". Start the %s process: %s",
                        process_format_name(node, second, false, name), reason, second ? "home" : "second",
                        survey->state[node][!second].error.text);
    return true;
}

/* ---- the council ---- */

/** Reports the processes that a recovered council waits for. */
static void check_missing(const struct process_survey *survey, struct findings *findings)
{
    struct council_report report = {0};
    bool have_all_responded = true;
    for (uint32_t i = 0; i < 2 * survey->nodes; i++)
        have_all_responded &= survey->state[i / 2][i % 2].has_responded;
    if (!have_all_responded)
        council_query(survey->grid, DOWN_TIMEOUT_MS, &report);
    if (report.missing[0])
        findings_addf(findings, MCOMP_NO_NODE, GRADE_BAD, "council", COUNCIL_MISSING_FORMAT, report.missing);
}

/** Reports the members that are missing from a council that has a leader. */
static void check_members(const struct process_survey *survey, uint32_t members, struct findings *findings)
{
    struct node_set missing = {0};
    char nodes[NODE_SET_TEXT_BYTES];
    uint32_t present = 0;
    for (uint32_t i = 0; i < members && i < survey->nodes; i++) {
        const struct process_state *home = &survey->state[i][0];
        /* The council has connections of its own above max_connections. */
        missing.has[i] =
            (!home->has_responded && home->error_reason != REASON_CONNECTIONS_FULL) || home->council_problem[0];
        present += !missing.has[i];
    }
    if (present == members)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_OK, "council",
                      "it has a leader, and %" PRIu32 " of %" PRIu32 " members are present", present, members);
    else
        findings_add_effect(findings, CAUSED_BY_OUTAGE, MCOMP_NO_NODE, GRADE_BAD, "council",
                            "%" PRIu32 " of %" PRIu32
                            " council members are present, and a takeover needs %" PRIu32 REMEDY ": start or "
                            "reconnect the home process of %s, or replace its machine",
                            present, members, members / 2 + 1, node_set_format(&missing, nodes));
}

void process_survey_check_council(const struct process_survey *survey, struct findings *findings)
{
    const struct process_state *first = NULL; /* preferably a member, which knows the cause */
    char name[PROCESS_NAME_BYTES];
    bool has_leader = false;
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        const struct process_state *state = &survey->state[i % survey->nodes][i / survey->nodes];
        if (!state->council_members)
            continue;
        if (state->old_disk_marker[0])
            findings_addf(
                findings, i % survey->nodes, GRADE_BAD, "disks",
                "%s has started with an old disk, so writes that its machine acknowledged alone may be missing: "
                "check the data of that machine's nodes, then delete %s there",
                process_format_name(i % survey->nodes, i / survey->nodes, false, name), state->old_disk_marker);
        first = first ? first : state;
        has_leader |= !state->council_problem[0];
    }
    if (first && !has_leader && first->council_reason == REASON_NEEDS_RECOVER)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_BAD, "council",
                      "no process can take over until the council has a leader: %s", first->council_problem);
    else if (first && !has_leader)
        findings_add_effect(findings, CAUSED_BY_OUTAGE, MCOMP_NO_NODE, GRADE_BAD, "council",
                            "no process can take over until the council has a leader: %s" REMEDY
                            ". Start the home processes of "
                            "nodes 0-%" PRIu32 "; if most of them have lost their disks, run 'mcomp recover'",
                            first->council_problem, first->council_members - 1);
    if (!has_leader)
        return;
    check_missing(survey, findings);
    check_members(survey, first->council_members, findings);
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        const struct process_state *state = &survey->state[i / 2][i % 2];
        if (state->council_problem[0])
            findings_add_effect(findings, CAUSED_BY_OUTAGE, i / 2, GRADE_BAD, "council",
                                "%s has no contact with the council's leader: %s" REMEDY
                                ". Check its log and its network",
                                process_format_name(i / 2, i % 2, false, name), state->council_problem);
    }
}

/* ---- certificates ---- */

bool certificate_check_expiry(struct findings *findings, uint32_t node, const char *owner, uint64_t end_s,
                              const char *remedy)
{
    char when[CLOCK_TEXT_BYTES];
    uint64_t now_s = clock_utc_ns() / NS_PER_S;
    if (end_s == 0 || end_s > now_s + EXPIRY_WARNING_S)
        return false;
    findings_add_effect(findings, end_s <= now_s ? CAUSED_BY(CAUSE_CERTIFICATE_EXPIRED) : 0, node,
                        end_s <= now_s ? GRADE_BAD : GRADE_HINT, "security",
                        "the certificate of %s %s at %s" REMEDY ": %s", owner, end_s <= now_s ? "expired" : "expires",
                        clock_format_utc(end_s * NS_PER_S, when), remedy);
    return true;
}

bool process_survey_check_certificates(const struct process_survey *survey, struct findings *findings)
{
    bool found = false;
    for (uint32_t i = 0; i < 2 * survey->nodes; i++) {
        const uint32_t node = i / 2;
        const struct process_state *state = &survey->state[node][i % 2];
        char name[PROCESS_NAME_BYTES], ca[2 * PROCESS_NAME_BYTES], remedy[ERR_TEXT_BYTES];
        snprintf(ca, sizeof ca, "the CA, as %s has it,", process_format_name(node, i % 2, state->is_serving, name));
        snprintf(remedy, sizeof remedy,
                 "run 'mcomp cert renew node-%" PRIu32 "', copy the file %s, and send its servers SIGHUP", node,
                 survey->config->copies > 1 ? "to both machines of the node" : "there");
        if (survey->runner != RUNNER_UNKNOWN)
            runner_format_remedy(survey->runner, REMEDY_RENEW, config_addresses(survey->config, node)->address.host,
                                 remedy);
        found |= certificate_check_expiry(findings, node, ca, state->ca_end_s, RENEW_CA_TEXT);
        found |= certificate_check_expiry(findings, node, name, state->security.certificate_end_s, remedy);
    }
    return found;
}

/* ---- JSON ---- */

static json_t *process_json(const struct process_state *state, uint32_t node, bool second)
{
    json_t *object = json_pack("{s:s, s:s}", "process", second ? "second" : "home", "role",
                               state->has_responded ? copies_role_name(state->copy.role) : "unreachable");
    if (!state->has_responded)
        json_object_set_new(object, "error", cli_error_json(&state->error));
    if (state->security.certificate_end_s)
        json_object_set_new(object, "certificate_end_s", output_json_number(state->security.certificate_end_s));
    if (state->ca_end_s)
        json_object_set_new(object, "ca_end_s", output_json_number(state->ca_end_s));
    if (state->old_disk_marker[0])
        json_object_set_new(object, "old_disk_marker", output_json_text(state->old_disk_marker));
    if (state->disk_problem[0])
        json_object_set_new(object, "disk_problem", output_json_text(state->disk_problem));
    if (state->council_members)
        json_object_set_new(object, "council",
                            json_pack("{s:i, s:b, s:b, s:o}", "members", (int)state->council_members, "member",
                                      !second && node < state->council_members, "has_leader",
                                      !state->council_problem[0], "problem", output_json_text(state->council_problem)));
    return object;
}

void process_survey_add_json(const struct process_survey *survey, uint32_t node, json_t *object)
{
    if (node >= survey->nodes)
        return;
    json_t *list = json_array();
    for (int second = 0; second < 2; second++) {
        const struct process_state *state = &survey->state[node][second];
        bool is_redacted = survey->config->copies > 1 && state->copy.role == MCOMP_COPY_ROLE_NONE;
        if (state->has_responded ? !is_redacted : state->error.status != MCOMP_OK)
            json_array_append_new(list, process_json(state, node, second));
    }
    json_object_set_new(object, "processes", list);
}
