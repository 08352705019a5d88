/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/processes.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/parallel.h"
#include "base/text.h"
#include "cli/admin/council.h"
#include "cli/inspect/copies.h"
#include "cli/output/output.h"
#include "cli/reasons.h"
#include "client/call.h"
#include "client/conn/route.h"
#include "client/handle.h"
#include "config/addresses.h"
#include "config/endpoint.h"

#define DOWN_TIMEOUT_MS 1000u    /* Timeout for a process that is probably down. */
#define STANDBY_TIMEOUT_MS 5000u /* Upper limit for other standbys, which may have failed a moment ago. */
#define NS_PER_S UINT64_C(1000000000)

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

struct process_query {
    struct mcomp *grid; /* NULL to skip the query. */
    uint32_t node, timeout_ms;
    struct process_state state;
    bool is_second;
    struct process_survey *survey; /* Only for handle_serving(). */
};

static void set_links(struct process_state *state, const uint32_t *peers, size_t count, enum link_state link)
{
    for (size_t i = 0; i < count; i++)
        if (peers[i] < sizeof state->link)
            state->link[peers[i]] = (uint8_t)link;
}

static bool handle_status(const struct query *query, const Mcomp__V1__Response *response)
{
    struct process_query *result = query->arg;
    const Mcomp__V1__StatusResult *status = response->node_status;
    result->is_second = status->second_process;
    const char *slash = strchr(status->server, '/'), *version = slash ? slash + 1 : status->server;
    result->state = (struct process_state){
        .has_responded = true,
        .is_state_unsafe = status->state_unsafe,
        .role = (unsigned)status->copy_role <= MCOMP_COPY_ROLE_FILLING ? (enum mcomp_copy_role)status->copy_role
                                                                       : MCOMP_COPY_ROLE_WAITING,
        .certificate_end_s = status->certificate_end_s,
        .ca_end_s = status->ca_end_s,
        .council_members = status->council_members,
        .is_redacted = status->partial,
        .has_backup = status->copies > 1,
        .has_refused_growth = status->migration &&
                              reason_resolve(status->migration->reason, status->migration->problem) == REASON_GRID_FULL,
        .role_reason = reason_resolve(status->copy_reason, status->copy_text),
        .council_reason = reason_resolve(status->council_reason, status->council_problem),
        .journal_reason = reason_resolve(status->journal_reason, status->journal_text),
        .disk_reason = reason_resolve(status->disk_reason, status->disk_problem),
        .uses_added_nodes =
            status->migration && status->migration->mode == MCOMP__V1__MIGRATION_MODE__MIGRATION_MODE_FULL,
        .disk_bytes = status->disk_bytes,
        .disk_free_bytes = status->disk_free_bytes,
        .has_probes = status->has_probes,
        .disk_hangs = status->disk_hangs,
        .memory_deleted = status->memory_deleted,
        .slow_sync_ns = status->slow_sync_ns,
        .access_hash = status->access_hash,
        .file_access_hash = status->file_access_hash,
        .revocations = status->revocations,
        .access_age_ms = status->access_age_ms,
        .node_count = status->node_count,
        .restore_state = restore_state_from_wire(status->restore_state),
        .runner = runner_parse(status->runner),
    };
    struct process_state *state = &result->state;
    struct config_endpoint own;
    struct err ignored;
    if (status->location && endpoint_parse(&own, status->location->own_address, &ignored) == MCOMP_OK) {
        state->own_address = own;
        state->addresses_hash = status->location->addresses_hash;
    }
    text_show(state->version, sizeof state->version, version, strlen(version));
    text_show(state->disk_directory, sizeof state->disk_directory, status->disk_directory,
              strlen(status->disk_directory));
    text_show(state->disk_problem, sizeof state->disk_problem, status->disk_problem, strlen(status->disk_problem));
    text_show(state->config_problem, ERR_TEXT_BYTES, status->config_problem, strlen(status->config_problem));
    text_show(state->certificate_problem, ERR_TEXT_BYTES, status->certificate_problem,
              strlen(status->certificate_problem));
    set_links(state, status->stalled_peers, status->n_stalled_peers, LINK_STALLED);
    set_links(state, status->untrusted_peers, status->n_untrusted_peers, LINK_UNTRUSTED);
    set_links(state, status->unreachable_peers, status->n_unreachable_peers, LINK_UNREACHABLE);
    set_links(state, status->unresolved_peers, status->n_unresolved_peers, LINK_UNRESOLVED);
    if (status->journal_state == MCOMP__V1__JOURNAL_STATE__JOURNAL_STATE_FAILS)
        text_show(state->journal_error, sizeof state->journal_error, status->journal_text,
                  strlen(status->journal_text));
    text_show(result->state.council_problem, ERR_TEXT_BYTES, status->council_problem, strlen(status->council_problem));
    text_show(result->state.role_text, ERR_TEXT_BYTES, status->copy_text, strlen(status->copy_text));
    text_show(result->state.old_disk_marker, ERR_TEXT_BYTES, status->old_disk_marker, strlen(status->old_disk_marker));
    return true;
}

static void *query_process(void *arg)
{
    struct process_query *query = arg;
    struct mcomp_error error;
    Mcomp__V1__StatusQuery request = MCOMP__V1__STATUS_QUERY__INIT;
    request.locate_plus_one = query->node + 1;
    request.access = true;
    if (query->grid &&
        node_status_query(query->grid, query->node, handle_status, query, query->timeout_ms, &error) != MCOMP_OK)
        query->state =
            (struct process_state){.error = error, .error_reason = reason_of_error(query->grid, query->node, &error)};
    else if (query->grid) /* the first query checks who responds, but gets no addresses */
        (void)!call_node(query->grid, WIRE_OP_STATUS, query->node, &request, handle_status, query, query->timeout_ms,
                         &error);
    return NULL;
}

enum mcomp_status process_check_vote(struct mcomp *homes, uint32_t node, uint32_t timeout_ms, struct err *err)
{
    struct process_query query = {.grid = homes, .node = node, .timeout_ms = timeout_ms};
    (void)query_process(&query);
    if (!query.state.has_responded)
        return err_set(err, query.state.error.status, "%s", query.state.error.text);
    if (node < query.state.council_members && query.state.council_problem[0])
        return err_set(err, MCOMP_UNAVAILABLE, "node %" PRIu32 " cannot vote in the council: %s. See 'mcomp doctor'",
                       node, query.state.council_problem);
    return MCOMP_OK;
}

enum mcomp_status process_check_disks(struct mcomp *handle, uint32_t node, uint32_t timeout_ms, struct err *err)
{
    struct process_query query = {.grid = handle, .node = node, .timeout_ms = timeout_ms};
    (void)query_process(&query);
    if (!query.state.disk_problem[0])
        return MCOMP_OK;
    return err_set(err, MCOMP_UNAVAILABLE, "node %" PRIu32 " has a bad disk (%s). See 'mcomp doctor'", node,
                   query.state.disk_problem);
}

struct node_task {
    struct process_survey *survey;
    struct mcomp *grid; /* NULL if no process serves the node. */
    uint32_t node, timeout_ms;
};

/** Also follows the node's processes when they move. The addresses that are reported first are not used, because this
 *  client may reach the processes through others. */
static bool handle_serving(const struct query *query, const Mcomp__V1__Response *response)
{
    const struct process_query *serving = query->arg;
    const Mcomp__V1__NodeLocation *location = response->node_status->location;
    for (int second = 0; second < 2 && location && location->addresses && serving->survey->handle[second]; second++) {
        struct config_endpoint now, *last = &serving->survey->reported[serving->node][second];
        struct err ignored;
        if (endpoint_parse(&now, second ? location->addresses->second_address : location->addresses->address,
                           &ignored) != MCOMP_OK ||
            strcmp(now.text, last->text) == 0)
            continue;
        if (!last->port || route_set_address(serving->survey->handle[second], serving->node, CONFIG_HOME, &now))
            *last = now;
    }
    return handle_status(query, response);
}

static void query_serving(const struct node_task *task, struct process_query *serving)
{
    Mcomp__V1__StatusQuery request = MCOMP__V1__STATUS_QUERY__INIT;
    struct mcomp_error *outage = &task->survey->outage[task->node];
    request.locate_plus_one = task->node + 1;
    request.access = true;
    if (call_node(task->grid, WIRE_OP_STATUS, task->node, &request, handle_serving, serving, task->timeout_ms,
                  outage) == MCOMP_OK)
        *outage = (struct mcomp_error){0};
}

static void *query_node(void *arg)
{
    const struct node_task *task = arg;
    struct process_query serving = {.survey = task->survey, .node = task->node}, both[2];
    if (task->grid)
        query_serving(task, &serving);
    uint32_t limit_ms = serving.state.has_backup ? STANDBY_TIMEOUT_MS : DOWN_TIMEOUT_MS;
    for (int second = 0; second < 2; second++) /* a partial status does not say which process serves */
        both[second] = (struct process_query){.grid = serving.state.is_redacted ? NULL : task->survey->handle[second],
                                              .node = task->node,
                                              .timeout_ms = task->timeout_ms < limit_ms ? task->timeout_ms : limit_ms};
    serving.state.is_serving = true;
    if (serving.state.has_responded)
        both[serving.is_second] = (struct process_query){.state = serving.state};
    if (both[0].grid || both[1].grid)
        run_parallel(query_process, both, sizeof *both, 2);
    for (int second = 0; second < 2; second++)
        task->survey->state[task->node][second] = both[second].state;
    return NULL;
}

bool process_survey_open(struct process_survey *survey, const struct cli *cli, struct mcomp *grid,
                         const struct config *config)
{
    const struct mcomp_options options = {.max_sessions = GRID_NODES_MAX};
    *survey = (struct process_survey){.config = config,
                                      .grid = grid,
                                      .state = calloc(GRID_NODES_MAX, sizeof *survey->state),
                                      .reported = calloc(GRID_NODES_MAX, sizeof *survey->reported),
                                      .outage = calloc(GRID_NODES_MAX, sizeof *survey->outage),
                                      .runner = runner_parse(getenv("MCOMP_RUNNER"))};
    for (int second = 0; second < 2 && config->copies > 1; second++)
        (void)!mcomp_open_processes(&survey->handle[second], cli->config_path, second, &options, NULL);
    return survey->state && survey->outage && survey->reported;
}

void process_survey_run(struct process_survey *survey, uint32_t nodes, const struct mcomp_error *const *outages,
                        uint32_t timeout_ms)
{
    struct node_task tasks[GRID_NODES_MAX];
    survey->nodes = nodes;
    for (int second = 0; second < 2; second++)
        if (survey->handle[second])
            processes_add_nodes(survey->handle[second], survey->config);
    for (uint32_t i = 0; i < nodes; i++) {
        tasks[i] = (struct node_task){survey, survey->grid, i, timeout_ms};
        if (outages && outages[i]) {
            survey->outage[i] = *outages[i];
            tasks[i].grid = NULL;
        }
    }
    run_parallel(query_node, tasks, sizeof *tasks, nodes);
    for (uint32_t i = 0; i < nodes; i++)
        survey->outage_reason[i] = reason_of_error(survey->grid, i, &survey->outage[i]);
    for (uint32_t i = 0; i < 2 * nodes; i++)
        if (survey->state[i / 2][i % 2].runner != RUNNER_UNKNOWN)
            survey->runner = survey->state[i / 2][i % 2].runner;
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
    if (node >= survey->nodes || survey->state[node][0].has_responded == survey->state[node][1].has_responded)
        return false;
    bool second = survey->state[node][1].has_responded;
    const struct process_state *running = &survey->state[node][second];
    const char *reason = running->role == MCOMP_COPY_ROLE_PRIMARY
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
        missing.has[i] = !survey->state[i][0].has_responded || survey->state[i][0].council_problem[0];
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
        found |= certificate_check_expiry(findings, node, name, state->certificate_end_s, remedy);
    }
    return found;
}

/* ---- JSON ---- */

static json_t *process_json(const struct process_state *state, uint32_t node, bool second)
{
    json_t *object = json_pack("{s:s, s:s}", "process", second ? "second" : "home", "role",
                               state->has_responded ? copies_role_name(state->role) : "unreachable");
    if (!state->has_responded)
        json_object_set_new(object, "error", cli_error_json(&state->error));
    if (state->certificate_end_s)
        json_object_set_new(object, "certificate_end_s", output_json_number(state->certificate_end_s));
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
        bool is_redacted = survey->config->copies > 1 && state->role == MCOMP_COPY_ROLE_NONE;
        if (state->has_responded ? !is_redacted : state->error.status != MCOMP_OK)
            json_array_append_new(list, process_json(state, node, second));
    }
    json_object_set_new(object, "processes", list);
}
