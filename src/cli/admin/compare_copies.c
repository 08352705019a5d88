/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/admin/compare_copies.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/parallel.h"
#include "base/time_units.h"
#include "base/units.h"
#include "cli/output/output.h"
#include "client/call.h"

#define CHECK "comparison"
#define POLL_MAX_MS 100
#define KEEP_TIMEOUT_MS 30000u /* For each request, which may have to wait for a change of roles. */
#define KEEP_FORMAT "'mcomp copies --node %" PRIu32 " --keep %s'"

/* ---- requests ---- */

/** One node's comparison, from the request to the result. */
struct comparison_call {
    struct mcomp *grid;
    uint32_t node, timeout_ms;
    Mcomp__V1__CompareCopies__Keep keep;
    uint64_t ticket, repaired_bytes;
    enum mcomp_status status;
    struct mcomp_error error;
};

static bool handle_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct comparison_call *call = query->arg;
    call->ticket = response->compare_copies->ticket;
    call->repaired_bytes = response->compare_copies->repaired_bytes;
    return true;
}

/** Polls the node until its comparison is complete, or a request fails. */
static void *run_comparison(void *arg)
{
    struct comparison_call *call = arg;
    Mcomp__V1__CompareCopies request = MCOMP__V1__COMPARE_COPIES__INIT;
    request.keep = call->keep;
    for (int pause_ms = 1;; pause_ms = MIN(2 * pause_ms, POLL_MAX_MS)) {
        call->status = call_node(call->grid, WIRE_OP_COMPARE_COPIES, call->node, &request, handle_result, call,
                                 call->timeout_ms, &call->error);
        if (call->status == MCOMP_UNIMPLEMENTED)
            snprintf(call->error.text, sizeof call->error.text,
                     "node %" PRIu32 " runs a version that cannot compare copies: upgrade it", call->node);
        if (call->status != MCOMP_OK || call->ticket == 0)
            return NULL;
        request.ticket = call->ticket;
        (void)poll(NULL, 0, pause_ms);
    }
}

struct node_set compare_copies_now(struct findings *findings, struct mcomp *grid, uint32_t timeout_ms)
{
    struct node_set failed = {0};
    struct mcomp_error error;
    if (mcomp_refresh_nodes(grid, timeout_ms, &error) != MCOMP_OK)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_BAD, CHECK, "added nodes may not be compared: %s", error.text);
    const uint32_t count = mcomp_total_nodes(grid);
    struct comparison_call *calls = calloc(count, sizeof *calls);
    if (!calls) {
        findings->out_of_memory = true;
        return failed;
    }
    for (uint32_t node = 0; node < count; node++)
        calls[node] = (struct comparison_call){.grid = grid, .node = node, .timeout_ms = timeout_ms};
    run_parallel(run_comparison, calls, sizeof *calls, count);
    for (uint32_t node = 0; node < count; node++) {
        const enum mcomp_status status = calls[node].status;
        const bool is_impossible = status == MCOMP_UNIMPLEMENTED || status == MCOMP_FAILED_PRECONDITION;
        failed.has[node] = status != MCOMP_OK;
        if (failed.has[node])
            findings_addf(findings, node, is_impossible ? GRADE_HINT : GRADE_BAD, CHECK, "not compared: %s",
                          calls[node].error.text);
    }
    free(calls);
    return failed;
}

/* ---- the doctor's findings ---- */

static void report_difference(struct findings *findings, const struct process_survey *survey, uint32_t node,
                              const struct copy_comparison *difference)
{
    const struct process_state *serving = process_survey_get_serving(survey, node);
    const char *side = serving->copy.second ? "second" : "home";
    char size[UNITS_TEXT_BYTES], when[CLOCK_TEXT_BYTES], where[ERR_TEXT_BYTES];
    snprintf(where, sizeof where, "somewhere in %s of data, starting at address 0x%" PRIx64 " (found at %s)",
             units_format_bytes(difference->differing_bytes, size), difference->first_address,
             clock_format_utc(difference->found_ns, when));
    if (serving->comparison.state == COMPARISON_EQUAL)
        findings_addf(findings, node, GRADE_BAD, CHECK,
                      "the copies of node %" PRIu32 " differed %s. They have been overwritten since, and are equal but "
                      "may both be wrong: check that data, and then run " KEEP_FORMAT,
                      node, where, node, side);
    else
        findings_addf(findings, node, GRADE_BAD, CHECK,
                      "the copies of node %" PRIu32 " differ %s. Either may be wrong, and a restart overwrites one: "
                      "choose a copy with " KEEP_FORMAT " or " KEEP_FORMAT "; see \"Comparing the copies\" in "
                      "docs/run/two-copies.md",
                      node, where, node, "home", node, "second");
}

static uint32_t count_nodes(const struct node_set *set)
{
    uint32_t count = 0;
    for (uint32_t node = 0; node < GRID_NODES_MAX; node++)
        count += set->has[node];
    return count;
}

void compare_copies_check(struct findings *findings, const struct process_survey *survey, const struct node_set *failed)
{
    struct node_set equal = {0}, pending = {0}, unsupported = {0};
    char nodes[NODE_SET_TEXT_BYTES], age[UNITS_TEXT_BYTES];
    uint64_t oldest_ms = 0;
    for (uint32_t node = 0; node < survey->nodes; node++) {
        const struct process_state *serving = process_survey_get_serving(survey, node);
        const struct copy_comparison *last = &serving->comparison,
                                     *difference = process_survey_get_difference(survey, node);
        if (difference)
            report_difference(findings, survey, node, difference);
        if (difference || failed->has[node] || !process_has_backup(serving))
            continue;
        equal.has[node] = last->state == COMPARISON_EQUAL;
        pending.has[node] = last->state == COMPARISON_PENDING;
        unsupported.has[node] = last->state == COMPARISON_UNSUPPORTED || last->state == COMPARISON_UNREPORTED;
        oldest_ms = MAX(last->age_ms, oldest_ms);
    }
    if (count_nodes(&unsupported) > 0)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_HINT, CHECK,
                      "the copies of %s are not compared, because a process is too old: upgrade all servers",
                      node_set_format(&unsupported, nodes));
    if (count_nodes(&pending) > 0)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_OK, CHECK,
                      "the copies of %s are being compared; --compare waits for a result",
                      node_set_format(&pending, nodes));
    if (count_nodes(&equal) > 0)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_OK, CHECK, "the copies of %s were equal at most %s ago",
                      node_set_format(&equal, nodes), units_format_duration((oldest_ms + 1) * NS_PER_MS, age));
}

/* ---- choosing a copy ---- */

/** Runs the repair, unless it would overwrite a difference that nobody has seen, or take a change of roles that the
 *  council cannot confirm. */
static void keep_copy(struct comparison_call *call, bool second, struct process_state *serving)
{
    call->status = process_query(call->grid, call->node, serving, call->timeout_ms);
    call->error = serving->error;
    if (call->status != MCOMP_OK)
        return;
    const struct copy_comparison *last = &serving->comparison;
    if (last->differing_bytes == 0 && (last->state == COMPARISON_EQUAL || last->state == COMPARISON_PENDING)) {
        call->status = error_set(&call->error, MCOMP_FAILED_PRECONDITION, 0, call->node,
                                 "the copies of node %" PRIu32 " are not known to differ, so nothing was changed: "
                                 "'mcomp doctor --compare' names the nodes that need a choice",
                                 call->node);
        return;
    }
    if (serving->council_problem[0] && (serving->copy.second != 0) != second) {
        call->status = error_set(
            &call->error, MCOMP_FAILED_PRECONDITION, 0, call->node,
            "the backup of node %" PRIu32 " cannot take over without the council: see 'mcomp doctor'", call->node);
        return;
    }
    run_comparison(call);
    if (call->status != MCOMP_OK)
        return;
    call->status = process_query(call->grid, call->node, serving, call->timeout_ms);
    call->error = serving->error;
}

enum cli_exit compare_copies_keep(const struct cli *cli, uint32_t node, bool second)
{
    const char *side = second ? "second" : "home";
    struct comparison_call call = {.node = node,
                                   .timeout_ms = cli_other_timeout_ms(cli, KEEP_TIMEOUT_MS),
                                   .keep = second ? MCOMP__V1__COMPARE_COPIES__KEEP__KEEP_SECOND
                                                  : MCOMP__V1__COMPARE_COPIES__KEEP__KEEP_HOME};
    struct process_state serving;
    char size[UNITS_TEXT_BYTES];
    if (cli_open(cli, 0, &call.grid) != MCOMP_OK)
        return CLI_FAILED;
    if (node >= mcomp_total_nodes(call.grid))
        call.status = mcomp_refresh_nodes(call.grid, call.timeout_ms, &call.error);
    if (call.status == MCOMP_OK)
        keep_copy(&call, second, &serving);
    mcomp_close(call.grid);
    if (call.status != MCOMP_OK)
        return cli_fail(cli, &call.error, false);
    if (serving.comparison.differing_bytes > 0)
        return cli_quit(cli, CLI_FAILED,
                        "the copies of node %" PRIu32 " differ even after the repair: test the RAM of both machines",
                        node);
    if (cli->json)
        return cli_json_done(cli, output_json(json_pack("{s:i, s:s, s:o}", "node", (int)node, "kept", side,
                                                        "repaired_bytes", output_json_number(call.repaired_bytes))));
    printf("both copies of node %" PRIu32 " have the data of its %s process; %s were overwritten\n", node, side,
           units_format_bytes(call.repaired_bytes, size));
    return CLI_DONE;
}
