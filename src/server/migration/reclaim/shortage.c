/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/reclaim/shortage.h"

#include "base/clock.h"
#include "base/time_units.h"
#include "client/regions/reclaim.h"
#include "server/migration/reclaim/gaps.h"
#include "server/migration/bounds.h"
#include "server/migration/peers.h"
#include "server/migration/policy.h"
#include "server/migration/update.h"
#include "storage/segment/segment.h"

#define POLL_NS (NS_PER_S / 200)
#define WAIT_NS NS_PER_S /* After this long, a waiting step makes do with what has been freed. */
#define WAIT_NS_MAX (30 * NS_PER_S)
#define EARLY_RECLAIM_NS (2 * NS_PER_S)
#define SCARCE_DIVISOR 4u /* Memory is scarce if less than this fraction of the grid is free. */

/** The search for memory for one demand. */
struct shortage {
    struct migration_context *context;
    struct shrinker *shrinker;
    const struct space_demand *demand;
    struct space_lack lack; /* from the last plan */
    struct reclaim reclaim;
};

static uint64_t count_free_bytes(const struct migration_context *context)
{
    uint64_t bytes = 0;
    for (uint32_t node = 0; node < context->node->config->nodes + context->directory.added_nodes; node++)
        bytes += region_free_bytes(&context->directory, node);
    return bytes;
}

/** Returns true if sparse parts should give up their memory now, before others are sized to fit into what is left. */
static bool is_memory_scarce(const struct migration_context *context)
{
    return count_free_bytes(context) < context->node_count * context->node->size / SCARCE_DIVISOR;
}

static void skip_silent_nodes(struct shortage *shortage)
{
    struct migration_context *context = shortage->context;
    for (uint32_t node = 0; node < context->node_count; node++)
        shortage->reclaim.is_skipped[node] = peers_probe(context, node * context->node->size) != MCOMP_OK;
}

/** After a part has grown, has sparse parts shrink in the background if the grid or a quota is running out. */
static void reclaim_early(struct shortage *shortage, struct shortage_history *history)
{
    const char *user = is_memory_scarce(shortage->context) ? NULL : shortage->lack.user_near_quota;
    /* A quota that is not yet reached is no reason to trim what the last snapshot needs. */
    if (clock_mono_ns() < history->early_reclaim_ns ||
        (user && (!user[0] || segment_max_round(shortage->context->node->segment) != 0)))
        return;
    history->early_reclaim_ns = clock_mono_ns() + EARLY_RECLAIM_NS;
    skip_silent_nodes(shortage);
    reclaim_start(&shortage->reclaim, (struct reclaim_options){.node = MCOMP_NO_NODE, .user = user});
}

static enum mcomp_status plan(struct shortage *shortage)
{
    enum mcomp_status status = MCOMP_ABORTED;
    shortage->lack = (struct space_lack){0};
    for (uint32_t i = 0; i < MIGRATION_PLANS_MAX && status == MCOMP_ABORTED; i++) {
        status = migration_clean_up(shortage->context);
        if (status == MCOMP_OK)
            status = policy_meet_demand(shortage->context, shortage->demand, &shortage->lack);
    }
    return status;
}

/** Sends Reclaim and waits, while this node does its own share. Returns false if the nodes have not finished. */
static bool reclaim_memory(struct shortage *shortage, struct reclaim_options options)
{
    struct migration_context *context = shortage->context;
    uint64_t started_ns = clock_mono_ns(), check_ns = started_ns + WAIT_NS, free_bytes = count_free_bytes(context);
    reclaim_start(&shortage->reclaim, options);
    while (!migration_is_stopping(context->shared) && clock_mono_ns() < started_ns + WAIT_NS_MAX) {
        bounds_serve_claims(context);
        if (shrinker_poll(shortage->shrinker))
            shrinker_continue(shortage->shrinker);
        else if (reclaim_poll(&shortage->reclaim))
            migration_pause(context->shared, POLL_NS);
        else
            return true;
        if (clock_mono_ns() < check_ns)
            continue;
        if (migration_load_directory(context) != MCOMP_OK || count_free_bytes(context) > free_bytes)
            break;
        check_ns = clock_mono_ns() + WAIT_NS / 4;
    }
    return false;
}

/** Plans again after a remedy. If that is unfinished, the step must wait instead of being refused. */
static enum mcomp_status plan_after(struct shortage *shortage, bool is_finished)
{
    enum mcomp_status status = plan(shortage);
    return status == MCOMP_RESOURCE_EXHAUSTED && !is_finished
               ? migration_fail(shortage->context, MCOMP_CANCELLED, "it waits for other structures to make way")
               : status;
}

/** Shrinks the structures whose memory could help, and plans again. Unwritten structures go first. */
static enum mcomp_status shrink_structures(struct shortage *shortage, bool is_tight)
{
    const struct migration_context *context = shortage->context;
    bool is_local = shortage->lack.fills_node && !shortage->lack.user[0] && !is_memory_scarce(context);
    const struct space_lack lack = shortage->lack;
    struct reclaim_options options = {.node = is_local ? context->node->number : MCOMP_NO_NODE,
                                      .drops_unwritten = true,
                                      .drops_awaited = true,
                                      .user = lack.user};
    enum mcomp_status status = plan_after(shortage, reclaim_memory(shortage, options));
    if (status != MCOMP_RESOURCE_EXHAUSTED)
        return status;
    options.drops_unwritten = false;
    options.is_tight = is_tight;
    return plan_after(shortage, reclaim_memory(shortage, options));
}

/** Frees the memory after the part, or else opens a gap to which it can move. */
static enum mcomp_status close_gaps(struct shortage *shortage)
{
    struct migration_context *context = shortage->context;
    const struct space_lack lack = shortage->lack;
    bool tried[GRID_NODES_MAX] = {false};
    enum mcomp_status status = MCOMP_RESOURCE_EXHAUSTED;
    if (lack.max_bytes == 0)
        return status;
    for (uint64_t bytes = lack.max_bytes; status == MCOMP_RESOURCE_EXHAUSTED && bytes > lack.min_bytes; bytes /= 2)
        status = gaps_open_after(context, lack.name, bytes);
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        status = gaps_open_after(context, lack.name, lack.min_bytes);
    status = plan_after(shortage, status != MCOMP_ABORTED);
    uint64_t bytes = lack.copy_bytes;
    if (lack.fills_node)
        return status;
    for (uint32_t i = 0;
         i < RECLAIM_GAP_NODES_MAX && status == MCOMP_RESOURCE_EXHAUSTED && bytes <= count_free_bytes(context); i++) {
        uint32_t node = region_emptiest_node(&context->directory, lack.usable_nodes, tried);
        if (node == MCOMP_NO_NODE)
            break;
        tried[node] = true;
        status =
            plan_after(shortage, reclaim_memory(shortage, (struct reclaim_options){.node = node, .gap_bytes = bytes}));
    }
    return status;
}

/** Returns true if all remedies have failed for this part within a second, and no memory has been freed since. */
static bool has_just_failed(const struct shortage *shortage, const struct shortage_history *history)
{
    return history->refused_offset == shortage->demand->offset && clock_mono_ns() < history->refused_ns + NS_PER_S &&
           count_free_bytes(shortage->context) <= history->refused_free_bytes;
}

/** Tries the remedies that concern the whole grid, after sparse structures have shrunk. */
static enum mcomp_status squeeze_structures(struct shortage *shortage, struct shortage_history *history)
{
    enum mcomp_status status = close_gaps(shortage);
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        status = shrink_structures(shortage, true);
    if (status == MCOMP_RESOURCE_EXHAUSTED)
        status = close_gaps(shortage);
    if (status == MCOMP_RESOURCE_EXHAUSTED) {
        history->refused_ns = clock_mono_ns();
        history->refused_offset = shortage->demand->offset;
        history->refused_free_bytes = count_free_bytes(shortage->context);
    }
    return status;
}

enum mcomp_status shortage_meet_demand(struct migration_context *context, struct shrinker *shrinker,
                                       struct shortage_history *history, const struct space_demand *demand)
{
    struct shortage shortage = {.context = context,
                                .shrinker = shrinker,
                                .demand = demand,
                                .reclaim = {.grid = context->call.grid, .nodes = context->node_count}};
    enum mcomp_status status = plan(&shortage);
    bool lacks_memory = status == MCOMP_RESOURCE_EXHAUSTED && shortage.lack.name[0];
    if (status == MCOMP_OK && context->has_grown && demand->need != SPACE_REQUESTED)
        reclaim_early(&shortage, history);
    if (lacks_memory && demand->need == SPACE_SHORT && shortage.lack.max_bytes > 0 && !shortage.lack.is_restricted &&
        shortage.lack.copy_bytes <= context->node->size)
        return migration_fail(context, MCOMP_CANCELLED, "other structures make way only for a part that is full");
    if (!lacks_memory || demand->need == SPACE_SHORT)
        return status;
    if (space_demand_is_for_append(demand))
        skip_silent_nodes(&shortage);
    if (shortage.lack.user[0])
        status = shrink_structures(&shortage, false);
    if (status != MCOMP_RESOURCE_EXHAUSTED || shortage.lack.user[0])
        return status;
    /* Without a quota, or with one that now allows more, it is the grid that lacks memory. */
    migration_report_shortage(context->shared, true);
    status = shrink_structures(&shortage, false);
    /* One user's quota or range is no reason to squeeze or move the structures of others. */
    if (status == MCOMP_RESOURCE_EXHAUSTED && !shortage.lack.is_restricted && !has_just_failed(&shortage, history))
        status = squeeze_structures(&shortage, history);
    migration_report_shortage(context->shared, false);
    return status;
}
