/* SPDX-License-Identifier: Apache-2.0 */
/* Every move sends at most half of the difference between two nodes, so the sum of the squares of all loads falls, and
 * nothing goes back and forth. Several nodes may send at once: a running migration already counts for its target. */
#include "server/migration/balance.h"

#include <stdlib.h>

#include "server/migration/split.h"
#include "server/migration/update.h"

#define GROUP_MAX 3u /* a dictionary, a queue and a log */

/** Parts of this node that move together. A transaction on structures with the same name then stays on one node. */
struct group {
    uint64_t bytes, address; /* the sum of the lengths, and the lowest address */
    uint32_t count;
    char name[GROUP_MAX][MCOMP_REGION_NAME_BYTES];
};

struct loads {
    uint32_t nodes;
    uint64_t average;
    uint64_t bytes[GRID_NODES_MAX]; /* per node, the total length of its structures' regions */
};

static bool is_structure(const struct region_entry *entry)
{
    return entry->state == REGION_IN_USE && !entry->info.type[0] && region_is_structure_name(entry->info.name);
}

static void sum_loads(const struct migration_context *context, struct loads *loads)
{
    const struct region_directory *directory = &context->directory;
    uint64_t total = 0;
    *loads = (struct loads){.nodes = context->node->config->nodes + directory->added_nodes};
    for (const struct region_entry *entry = directory->entries; entry < directory->entries + directory->count;
         entry++) {
        if (is_structure(entry) || (entry->state == REGION_IN_USE && migration_is_target(entry)))
            loads->bytes[entry->info.address / directory->segment_bytes] += entry->info.bytes;
        total += is_structure(entry) ? entry->info.bytes : 0;
    }
    loads->average = total / loads->nodes;
}

/** Returns the added node with the least load if that is under three quarters of the average, or MCOMP_NO_NODE. Marks
 *  it as tried. */
static uint32_t next_receiver(const struct loads *loads, uint32_t first_added, bool *tried)
{
    uint32_t best = MCOMP_NO_NODE;
    for (uint32_t node = first_added; node < loads->nodes; node++)
        if (!tried[node] && loads->bytes[node] < loads->average / 4 * 3 &&
            (best == MCOMP_NO_NODE || loads->bytes[node] < loads->bytes[best]))
            best = node;
    if (best != MCOMP_NO_NODE)
        tried[best] = true;
    return best;
}

/* ---- groups ---- */

static bool have_same_name(const char *a, const char *b)
{
    return !region_parse_part_name(a, NULL) && !region_parse_part_name(b, NULL) &&
           strcmp(strchr(a, '/'), strchr(b, '/')) == 0;
}

/* Among equals the lowest go first, which leaves one gap instead of many. */
static int compare_largest_first(const void *a, const void *b)
{
    const struct group *left = a, *right = b;
    return left->bytes != right->bytes      ? (left->bytes < right->bytes ? 1 : -1)
           : left->address < right->address ? -1
                                            : left->address > right->address;
}

/** Lists the groups of this node, and returns their number. `groups` is zeroed, and has space for all entries of the
 *  directory. */
static size_t list_groups(struct migration_context *context, struct group *groups)
{
    const struct region_directory *directory = &context->directory;
    struct name_index *index = name_index_create(directory->count);
    size_t count = 0;
    for (const struct region_entry *entry = directory->entries; entry < directory->entries + directory->count;
         entry++) {
        struct migration_part part;
        if (!is_structure(entry) || migration_read_part(context, entry, &part) != MCOMP_OK)
            continue;
        size_t i = name_index_first(index, count, entry->info.name);
        while (i < count && (groups[i].count == GROUP_MAX || !have_same_name(groups[i].name[0], entry->info.name)))
            i = name_index_next(index, count, i);
        if (i >= count) {
            name_index_append(index, entry->info.name);
            i = count++;
        }
        struct group *group = &groups[i];
        group->address = group->count ? group->address : entry->info.address;
        memcpy(group->name[group->count++], entry->info.name, sizeof entry->info.name);
        group->bytes += entry->info.bytes;
    }
    free(index);
    qsort(groups, count, sizeof *groups, compare_largest_first);
    return count;
}

/* ---- sending ---- */

static enum mcomp_status send_part(struct migration_context *context, const char *name, uint32_t node)
{
    const struct region_entry *entry = region_find(&context->directory, name);
    struct migration_plan plan = {0};
    struct migration_part part;
    if (!entry)
        return migration_fail(context, MCOMP_NOT_FOUND, "region %s was dropped", name);
    enum mcomp_status status = migration_read_part(context, entry, &part);
    if (status == MCOMP_OK && split_needs_ranges(&part)) {
        status = split_assign_ranges(context, &part);
        return status == MCOMP_OK ? migration_fail(context, MCOMP_ABORTED, "its parts have just got their ranges")
                                  : status;
    }
    if (status == MCOMP_OK)
        status = migration_find_target(context, &part, node, entry->info.bytes, &plan);
    return status == MCOMP_OK ? migration_run(context, &part, &plan) : status;
}

/** Sends the parts one after the other. Errors: RESOURCE_EXHAUSTED if the first cannot go there. */
static enum mcomp_status send_group(struct migration_context *context, const struct group *group, uint32_t node)
{
    enum mcomp_status status = send_part(context, group->name[0], node);
    if (status != MCOMP_OK)
        return status;
    for (uint32_t i = 1; i < group->count; i++) {
        uint32_t attempts = 0;
        do { /* Other nodes are changing the directory too, and may take the same gap. */
            status = migration_clean_up(context);
            if (status == MCOMP_OK)
                status = send_part(context, group->name[i], node);
        } while (status == MCOMP_ABORTED && ++attempts < MIGRATION_PLANS_MAX);
    }
    return MCOMP_OK;
}

/** Sends the largest group that the node can take. Errors: NOT_FOUND if there is none. */
static enum mcomp_status send_to_node(struct migration_context *context, const struct group *groups, size_t count,
                                      uint32_t node, uint64_t max_bytes)
{
    uint64_t free_bytes = region_free_bytes(&context->directory, node);
    for (const struct group *group = groups; group < groups + count; group++) {
        if (group->bytes > max_bytes || group->bytes > free_bytes)
            continue;
        context->has_raw_data = false;
        enum mcomp_status status = send_group(context, group, node);
        if (status != MCOMP_RESOURCE_EXHAUSTED || context->has_raw_data)
            return status;
    }
    return migration_fail(context, MCOMP_NOT_FOUND, "no structure fits");
}

enum mcomp_status balance_send(struct migration_context *context)
{
    bool tried[GRID_NODES_MAX] = {false};
    struct loads loads;
    sum_loads(context, &loads);
    uint64_t own = loads.bytes[context->node->number];
    uint32_t first_added = context->node->config->nodes,
             node = own > loads.average ? next_receiver(&loads, first_added, tried) : MCOMP_NO_NODE;
    if (node == MCOMP_NO_NODE)
        return migration_fail(context, MCOMP_NOT_FOUND, "the nodes are balanced");
    struct group *groups = calloc(context->directory.count, sizeof *groups);
    if (!groups)
        return migration_fail(context, MCOMP_UNAVAILABLE, "the node is out of memory");
    size_t count = list_groups(context, groups);
    enum mcomp_status status;
    do { /* A node that is down or has raw data must not keep the others empty. */
        status = send_to_node(context, groups, count, node, (own - loads.bytes[node]) / 2);
        node = next_receiver(&loads, first_added, tried);
    } while (status != MCOMP_OK && status != MCOMP_ABORTED && node != MCOMP_NO_NODE && !context->needs_clean_up);
    free(groups);
    return status;
}
