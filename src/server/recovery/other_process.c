/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/other_process.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>

#include "config/addresses.h"
#include "server/recovery/survey.h"

#define CONTACT_TIMEOUT_MS 1000u
#define SCAN_TIMEOUT_MS 5000u /* allows for a slow disk */
#define FLAG_POLL_MS 50
#define FAILED_POLLS_MAX 10u /* consecutive polls that may fail during a restore */

void other_process_describe(const struct other_process *other, char *text, size_t bytes)
{
    const struct config_node *node = config_addresses(other->config, other->self);
    snprintf(text, bytes, "the %s process at %s", other->second ? "home" : "second",
             other->second ? node->address.text : node->second_address.text);
}

enum mcomp_status other_process_query(const struct other_process *other, const struct rollback *rollback,
                                      struct mcomp_recovery *report, struct mcomp_error *error)
{
    struct mcomp *grid;
    enum mcomp_status status = survey_connect_other(&grid, other->config, other->self, other->second, error);
    if (status == MCOMP_OK) /* quick liveness check */
        status = mcomp_node_recovery(grid, other->self, 0, report, CONTACT_TIMEOUT_MS, error);
    if (status == MCOMP_OK)
        status = mcomp_node_recovery_back(grid, other->self, rollback->file, (uint32_t)rollback->round, report,
                                          SCAN_TIMEOUT_MS, error);
    mcomp_close(grid);
    return status;
}

/** Polls until the other process has finished, or has failed to respond too often. */
static enum mcomp_status await_restore(struct mcomp *grid, uint32_t self,
                                       bool (*pause)(void *arg, const char *progress), void *arg,
                                       struct mcomp_error *error)
{
    struct mcomp_recovery report = {.working = 1};
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t failures = 0; report.working && failures < FAILED_POLLS_MAX;) {
        status = mcomp_node_recovery(grid, self, 0, &report, CONTACT_TIMEOUT_MS, error);
        failures = status == MCOMP_OK ? 0 : failures + 1;
        report.working = report.working || status != MCOMP_OK;
        if (!pause(arg, status == MCOMP_OK ? report.doing : "")) {
            *error = (struct mcomp_error){.status = MCOMP_CANCELLED, .node = MCOMP_NO_NODE, .text = "interrupted"};
            return MCOMP_CANCELLED;
        }
    }
    if (status != MCOMP_OK || !report.failure[0])
        return status;
    *error = (struct mcomp_error){.status = MCOMP_UNAVAILABLE, .node = self};
    snprintf(error->text, sizeof error->text, "%s", report.failure);
    return error->status;
}

enum mcomp_status other_process_restore(const struct other_process *other, enum mcomp_recover_choice choice,
                                        uint64_t snapshot_id, bool (*pause)(void *arg, const char *progress), void *arg,
                                        struct mcomp_error *error)
{
    struct mcomp *grid;
    enum mcomp_status status = survey_connect_other(&grid, other->config, other->self, other->second, error);
    if (status == MCOMP_OK)
        status = mcomp_node_recover(grid, other->self, choice, snapshot_id, SCAN_TIMEOUT_MS, error);
    if (status == MCOMP_OK)
        status = await_restore(grid, other->self, pause, arg, error);
    mcomp_close(grid);
    return status;
}

enum mcomp_status other_process_accept_copy(const struct other_process *other, struct mcomp_error *error)
{
    struct mcomp *grid;
    enum mcomp_status status = survey_connect_other(&grid, other->config, other->self, other->second, error);
    if (status != MCOMP_OK)
        return status;
    for (uint32_t waited_ms = 0;; waited_ms += FLAG_POLL_MS) {
        status = mcomp_node_recover(grid, other->self, MCOMP_RECOVER_JOURNAL, 0, SCAN_TIMEOUT_MS, error);
        if (status != MCOMP_ABORTED || waited_ms >= SCAN_TIMEOUT_MS) /* ABORTED: its disk is still writing */
            break;
        (void)poll(NULL, 0, FLAG_POLL_MS);
    }
    mcomp_close(grid);
    return status;
}

bool other_process_merge_snapshot(const struct mcomp_recovery *report, struct local_snapshot *snapshot)
{
    bool is_newer = report->saved_round > snapshot->round;
    struct local_snapshot oldest = *snapshot;
    if (!snapshot->history_ns || (report->history_round && report->history_round < snapshot->history_round))
        oldest = (struct local_snapshot){.history_ns = report->history_ns, .history_round = report->history_round};
    if (is_newer)
        *snapshot = (struct local_snapshot){
            .round = report->saved_round, .cut_ns = report->saved_cut_ns, .identity = report->saved_file};
    snapshot->history_ns = oldest.history_ns;
    snapshot->history_round = oldest.history_round;
    if (!snapshot->problem[0])
        snprintf(snapshot->problem, sizeof snapshot->problem, "%s", report->saved_problem);
    return is_newer;
}
