/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/inspect/growth.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/name.h"
#include "base/parallel.h"
#include "base/text.h"
#include "base/units.h"
#include "cli/admin/processes.h"
#include "cli/output/output.h"
#include "client/call.h"
#include "core/regions/format.h"

#define PENDING_WAIT_MS 1000u
#define JOINING_NOW "it is joining now"

/* ---- reports ---- */

static void copy_migration(struct node_growth *growth, const Mcomp__V1__MigrationStatus *migration)
{
    growth->has_migration = true;
    bool is_off = migration->mode <= MCOMP__V1__MIGRATION_MODE__MIGRATION_MODE_OFF;
    growth->mode = is_off ? CONFIG_MIGRATION_OFF : CONFIG_MIGRATION_FULL;
    growth->mode_name = is_off                                                              ? "off"
                        : migration->mode == MCOMP__V1__MIGRATION_MODE__MIGRATION_MODE_FULL ? "full"
                                                                                            : "compatible";
    growth->target_node = migration->target_node;
    growth->copied_bytes = migration->copied_bytes;
    growth->total_bytes = migration->total_bytes;
    growth->is_split = migration->is_split;
    growth->completed = migration->completed;
    growth->failed = migration->failed;
    text_show(growth->region, sizeof growth->region, migration->region, strlen(migration->region));
    growth->problem_address = migration->problem_address;
    text_show(growth->problem, sizeof growth->problem, migration->problem, strlen(migration->problem));
    growth->reason = (enum reason)migration->reason;
}

void growth_decode(struct node_growth *growth, const Mcomp__V1__StatusResult *status)
{
    const char *reason = status->joining && !status->join_text[0] ? JOINING_NOW : status->join_text;
    *growth = (struct node_growth){.node_count = status->node_count, .is_joining = status->joining};
    text_show(growth->join_text, sizeof growth->join_text, reason, strlen(reason));
    if (status->migration)
        copy_migration(growth, status->migration);
}

static bool handle_status(const struct query *query, const Mcomp__V1__Response *response)
{
    growth_decode(query->arg, response->node_status);
    return true;
}

void growth_query(struct mcomp *grid, uint32_t node, struct node_growth *growth, uint32_t timeout_ms)
{
    struct mcomp_error ignored;
    if (node_status_query(grid, node, handle_status, growth, timeout_ms, &ignored) != MCOMP_OK)
        *growth = (struct node_growth){0};
}

bool growth_format_migration(const struct node_growth *growth, uint32_t node, char text[GROWTH_TEXT_BYTES])
{
    char name[MCOMP_REGION_NAME_BYTES], size[UNITS_TEXT_BYTES], target[32] = "within the node";
    if (!growth->region[0])
        return false;
    bool is_later_part = region_parse_part_name(growth->region, name) > 0;
    unsigned percent = growth->copied_bytes < growth->total_bytes
                           ? (unsigned)(100.0 * (double)growth->copied_bytes / (double)growth->total_bytes)
                           : 100;
    if (growth->target_node != node)
        snprintf(target, sizeof target, "to node %" PRIu32, growth->target_node);
    snprintf(text, GROWTH_TEXT_BYTES, "node %" PRIu32 " is migrating %s%s %s: %u %% of %s", node,
             is_later_part || growth->is_split ? "a part of " : "", OUTPUT_NAME(is_later_part ? name : growth->region),
             target, percent, units_format_bytes(growth->total_bytes, size));
    return true;
}

static json_t *running_migration_json(const struct node_growth *growth)
{
    if (!growth->region[0])
        return json_null();
    return json_pack("{s:o, s:i, s:b, s:o, s:o}", "region", output_json_text(NAME_SHOWN(growth->region)), "node",
                     (int)growth->target_node, "split", growth->is_split, "copied_bytes",
                     output_json_number(growth->copied_bytes), "total_bytes", output_json_number(growth->total_bytes));
}

void growth_add_json(json_t *object, const struct node_growth *growth)
{
    if (growth->node_count)
        json_object_set_new(object, "node_count", json_integer(growth->node_count));
    if (growth->node_count || growth->is_joining)
        json_object_set_new(object, "join_text", output_json_text(growth->join_text));
    if (growth->has_migration)
        json_object_set_new(
            object, "migration",
            json_pack("{s:s, s:o, s:o, s:o, s:o}", "mode", growth->mode_name, "running", running_migration_json(growth),
                      "completed", output_json_number(growth->completed), "failed", output_json_number(growth->failed),
                      "problem", output_json_text(growth->problem)));
}

/* ---- nodes that have not joined ---- */

struct pending_query {
    struct mcomp *grid;
    uint32_t timeout_ms;
    struct pending_node *pending;
    const char *host;
    enum runner runner;
};

/** Replaces the reason with the one that the node's own server gives, if it responds. */
static void *query_pending(void *arg)
{
    const struct pending_query *query = arg;
    struct pending_node *pending = query->pending;
    struct node_growth growth;
    struct mcomp_error error;
    enum mcomp_status status =
        node_status_query(query->grid, pending->node, handle_status, &growth, query->timeout_ms, &error);
    if (status == MCOMP_OK)
        snprintf(pending->reason, sizeof pending->reason, "%s", growth.is_joining ? growth.join_text : JOINING_NOW);
    else if (pending->reason[0])
        return NULL;
    else if (status != MCOMP_UNAVAILABLE && status != MCOMP_DEADLINE_EXCEEDED)
        text_show(pending->reason, sizeof pending->reason, error.text, strlen(error.text));
    else if (query->runner == RUNNER_UNKNOWN || query->runner == RUNNER_DEV)
        snprintf(pending->reason, sizeof pending->reason,
                 "its server does not respond: start 'mcompd --node %" PRIu32 "' at %s", pending->node,
                 pending->address);
    else
        snprintf(pending->reason, sizeof pending->reason, "its server does not respond: %s",
                 runner_format_remedy(query->runner,
                                      query->runner == RUNNER_SYSTEMD ? REMEDY_READ_LOG : REMEDY_START_MACHINE,
                                      query->host, (char[ERR_TEXT_BYTES]){0}));
    return NULL;
}

const char *growth_get_join_text(const struct process_survey *survey)
{
    const char *text = "";
    for (uint32_t i = 0; i < survey->nodes && !text[0]; i++)
        text = process_survey_get_serving(survey, i)->growth.join_text;
    return text;
}

struct pending_node *growth_find_pending(const struct process_survey *survey, uint32_t timeout_ms, uint32_t *found)
{
    struct pending_query queries[GRID_NODES_MAX];
    const struct config *config = survey->config;
    const char *join_text = growth_get_join_text(survey);
    const uint32_t count = survey->nodes, listed = config_listed_nodes(config) - count;
    *found = listed ? listed : join_text[0] != 0;
    struct pending_node *pending = *found ? calloc(*found, sizeof *pending) : NULL;
    if (!pending) {
        *found = 0;
        return NULL;
    }
    pending[0] = (struct pending_node){.node = count, .address = ""};
    snprintf(pending[0].reason, sizeof pending[0].reason, "%s", join_text);
    for (uint32_t i = 0; i < listed; i++) {
        pending[i].node = count + i;
        pending[i].address = config->node[count + i].address.text;
        queries[i] = (struct pending_query){survey->grid, MIN(timeout_ms, PENDING_WAIT_MS), &pending[i],
                                            config->node[count + i].address.host, survey->runner};
    }
    if (listed)
        run_parallel(query_pending, queries, sizeof *queries, listed);
    return pending;
}
