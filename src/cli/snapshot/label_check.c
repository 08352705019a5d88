/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/snapshot/label_check.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/time_units.h"
#include "config/addresses.h"
#include "snapclient/listing.h"

#define CHECK "snapshots"
#define STANDBY_TIMEOUT_NS UINT64_C(2000000000) /* a standby that is down must not delay the report */

/** Returns true if every snapshot process has listed its files. */
static bool is_complete(const struct config *config, const struct node_query *listed, uint32_t nodes)
{
    for (uint32_t i = 0; i < nodes; i++)
        if (!listed[i].response ||
            (config_addresses(config, i)->second_snapshot_address.host[0] && !listed[nodes + i].response))
            return false;
    return true;
}

static void report_lost(struct findings *findings, const struct lost_label *lost, bool is_certain)
{
    if (!is_certain)
        findings_add_effect(findings, CAUSED_BY_OUTAGE, MCOMP_NO_NODE, GRADE_BAD, CHECK,
                            "the label %s has no intact file on the nodes that respond" REMEDY
                            ": start the other snapshot processes, which may have %s",
                            lost->label, lost->file);
    else if (lost->is_damaged)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_BAD, CHECK,
                      "the label %s has no intact file: all copies of %s are damaged. Keep them, since the nodes "
                      "combine their intact parts if they can; otherwise put a backup into the snapshot directory, or "
                      "run 'mcomp snapshot unlabel %s'",
                      lost->label, lost->file, lost->label);
    else
        findings_addf(findings, MCOMP_NO_NODE, GRADE_BAD, CHECK,
                      "the label %s has lost its file: no node has %s. Put a backup into the snapshot directory, or "
                      "run 'mcomp snapshot unlabel %s'",
                      lost->label, lost->file, lost->label);
}

void label_check_files(struct findings *findings, const bool *responds, uint32_t timeout_ms)
{
    const struct config *config = findings->config;
    const uint32_t nodes = config_node_count(config);
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    const exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    const exchange_request *requests[GRID_NODES_MAX] = {0};
    struct node_query *listed = calloc((size_t)2 * nodes, sizeof *listed);
    size_t count = 0;
    if (!listed) {
        findings->out_of_memory = true;
        return;
    }
    for (uint32_t i = 0; i < nodes; i++)
        requests[i] = responds[i] ? &request : NULL;
    query_each_node(listed, config, NULL, requests, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, timeout_ms * NS_PER_MS);
    struct lost_label *lost = listing_find_lost_labels(listed, nodes, &count);
    if (count > 0) {
        free(lost);
        query_other_processes(listed, listed + nodes, config, NULL, &request,
                              MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, STANDBY_TIMEOUT_NS);
        lost = listing_find_lost_labels(listed, 2 * nodes, &count);
    }
    findings->out_of_memory |= !lost;
    for (uint32_t i = 0; i < nodes; i++)
        if (listed[i].response && listed[i].response->list->label_problem[0])
            findings_addf(findings, MCOMP_NO_NODE, GRADE_BAD, CHECK,
                          "node %" PRIu32 " cannot read its labels, so none can change: %s", i,
                          listed[i].response->list->label_problem);
    for (size_t i = 0; lost && i < count; i++)
        report_lost(findings, &lost[i], is_complete(config, listed, nodes));
    free(lost);
    node_query_close(listed, 2 * nodes);
    free(listed);
}
