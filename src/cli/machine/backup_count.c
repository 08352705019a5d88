/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/machine/backup_count.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/time_units.h"
#include "config/keepers.h"
#include "snapclient/listing.h"
#include "storage/snapshot/retention.h"

/** The snapshots that are on too few machines. */
struct shortage {
    bool has_newest;
    uint32_t older;
};

static struct snapshot_entry make_entry(const ListedFile *file)
{
    struct snapshot_entry entry = {.sound = true, .round = file->header->round, .cut_utc_ns = file->header->cut_utc_ns};
    snprintf(entry.name, sizeof entry.name, "%s", file->name);
    snprintf(entry.base, sizeof entry.base, "%s", file->base_name);
    snprintf(entry.user, sizeof entry.user, "%s", file->requested ? SNAPSHOT_ANY_USER : "");
    return entry;
}

/** Applies the retention policy to the files of all machines together, since a former leader may have outdated ones.
 *  Damaged copies count, because they are reported as such. */
static struct shortage count_files(const struct config *config, const struct machines *machines,
                                   const struct file_copy *copies, size_t count, uint32_t target, uint32_t newest_round)
{
    const struct retention retention = {
        .keep = config->snapshot.keep, .hourly = config->snapshot.keep_hourly, .daily = config->snapshot.keep_daily};
    struct snapshot_entry *entries = calloc(count, sizeof *entries);
    uint32_t *holders = calloc(count, sizeof *holders), files = 0;
    struct shortage found = {0};
    uint8_t *reasons = malloc(count);
    bool *is_labeled = calloc(count, sizeof *is_labeled);
    for (size_t first = 0, end = 0; entries && holders && reasons && is_labeled && first < count; first = end) {
        bool has_file[MACHINES_MAX] = {false};
        is_labeled[files] = false;
        holders[files] = 0;
        for (; end < count && strcmp(copies[end].file->name, copies[first].file->name) == 0; end++) {
            const uint32_t machine = machines->of[copies[end].node][0];
            holders[files] += !has_file[machine];
            has_file[machine] = true;
            is_labeled[files] |= copies[end].file->n_label > 0;
        }
        if (copies[first].file->header)
            entries[files++] = make_entry(copies[first].file);
    }
    retention_choose(&retention, entries, files, reasons);
    for (uint32_t i = 0; i < files; i++) {
        found.has_newest |= entries[i].round == newest_round && holders[i] < target;
        found.older += entries[i].round < newest_round && (reasons[i] || is_labeled[i]) && holders[i] < target;
    }
    free(entries);
    free(holders);
    free(reasons);
    free(is_labeled);
    return found;
}

static struct shortage count_underreplicated(const struct config *config, const struct machines *machines,
                                             uint32_t newest_round, uint64_t timeout_ns)
{
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    const exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    const uint32_t nodes = config_node_count(config);
    struct shortage found = {0};
    if (config->snapshot.shared || config->snapshot.copies < 2 || machines->count < 2 || machines->nodes < nodes)
        return found;
    struct node_query *homes = calloc(nodes, sizeof *homes);
    if (!homes)
        return found;
    for (uint32_t node = 0; node < nodes; node++)
        homes[node].is_pinned = true;
    query_all_nodes(homes, config, NULL, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST, timeout_ns);
    bool is_listed[MACHINES_MAX] = {false}, is_complete = true;
    uint32_t target = 0;
    for (uint32_t node = 0; node < nodes; node++)
        is_listed[machines->of[node][0]] |= homes[node].response != NULL;
    for (uint32_t machine = 0; machine < machines->count; machine++) {
        if (!config_keeps_snapshots(config, machines->host[machine]))
            continue;
        is_complete &= is_listed[machine];
        target += target < config->snapshot.copies;
    }
    size_t count = 0;
    struct file_copy *copies = is_complete ? listing_merge(homes, nodes, &count) : NULL;
    if (copies && count)
        found = count_files(config, machines, copies, count, target, newest_round);
    free(copies);
    node_query_close(homes, nodes);
    free(homes);
    return found;
}

void backup_count_check(struct findings *findings, const struct machines *machines, uint32_t newest_round,
                        uint32_t timeout_ms)
{
    if (causes_find(findings->causes, CAUSED_BY_OUTAGE, MCOMP_NO_NODE))
        return;
    const struct shortage found =
        count_underreplicated(findings->config, machines, newest_round, timeout_ms * NS_PER_MS);
    if (found.has_newest)
        findings_add(findings, MCOMP_NO_NODE, GRADE_HINT, "snapshots",
                     "the newest one is on fewer machines than snapshot.copies asks for: run 'mcomp machine check'");
    if (found.older)
        findings_addf(findings, MCOMP_NO_NODE, GRADE_HINT, "snapshots",
                      "%" PRIu32 " older %s on fewer machines than snapshot.copies asks for: run 'mcomp machine check'",
                      found.older, found.older == 1 ? "one is" : "ones are");
}

bool backup_is_abandoned(const struct config *config, uint32_t round, uint32_t timeout_ms)
{
    Mcomp__Snapshot__V1__List list = MCOMP__SNAPSHOT__V1__LIST__INIT;
    const exchange_request request = exchange_request_of(MCOMP__SNAPSHOT__V1__REQUEST__OP_LIST, &list);
    const uint32_t nodes = config_node_count(config);
    struct node_query *queries = calloc(nodes, sizeof *queries);
    if (!queries)
        return false;
    query_all_nodes(queries, config, NULL, &request, MCOMP__SNAPSHOT__V1__RESPONSE__RESULT_LIST,
                    timeout_ms * NS_PER_MS);
    size_t count = 0;
    struct file_copy *copies = listing_merge(queries, nodes, &count);
    bool is_abandoned = false;
    for (size_t i = 0; copies && i < count; i++)
        is_abandoned |= copies[i].file->abandoned && copies[i].file->header && copies[i].file->header->round == round;
    free(copies);
    node_query_close(queries, nodes);
    free(queries);
    return is_abandoned;
}
