/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/live_grid.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define PLANS_MAX 8u /* attempts while clients keep taking the planned memory */

struct live_grid {
    const struct restore_plan *plan;
    enum mcomp_status status; /* error of the failed read, or MCOMP_OK */
    uint64_t node;            /* node on which that read failed */
};

static enum mcomp_status report_needed_node(uint64_t node, const struct mcomp_error *error, struct err *err)
{
    return err_set(
        err, error->status,
        "node %" PRIu64
        " must serve its data, or be recovered too, because it shows where dictionaries, queues and logs are "
        "now: %s",
        node, error->text);
}

static bool is_unreachable(enum mcomp_status status)
{
    return status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
}

static enum mcomp_status read_ranges(struct live_grid *live, const struct mcomp_range *ranges, size_t count,
                                     struct err *err)
{
    const struct restore_plan *plan = live->plan;
    struct mcomp_error error;
    if (plan->stopped(plan->arg))
        return err_set(err, MCOMP_CANCELLED, "interrupted");
    enum mcomp_status status = mcomp_multi(plan->grid, ranges, count, plan->timeout_ms, &error);
    if (status == MCOMP_OK)
        return status;
    live->status = status;
    live->node = ranges->address / mcomp_segment_size(plan->grid);
    return report_needed_node(live->node, &error, err);
}

static enum mcomp_status read_bytes(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    return read_ranges(self, &(struct mcomp_range){MCOMP_RANGE_READ, address, length, bytes}, 1, err);
}

static enum mcomp_status read_words(void *self, uint64_t address, uint64_t stride, size_t count, uint64_t *words,
                                    struct err *err)
{
    struct mcomp_range ranges[PLACEMENT_WORDS_MAX] = {0};
    for (size_t i = 0; i < count; i++)
        ranges[i] = (struct mcomp_range){MCOMP_RANGE_READ, address + i * stride, sizeof *words, &words[i]};
    return read_ranges(self, ranges, count, err);
}

static enum mcomp_status find_used(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err)
{
    const struct live_grid *live = self;
    return live->plan->relocator->find_used(live->plan, from, to, at, err);
}

/** Fetches a surviving node's name table, and records its state. */
static enum mcomp_status load_table(const struct restore_plan *plan, uint32_t node, struct name_tables *tables,
                                    struct err *err)
{
    struct mcomp_node_status report;
    struct mcomp_error error;
    if (plan->stopped(plan->arg))
        return err_set(err, MCOMP_CANCELLED, "interrupted");
    enum mcomp_status status = mcomp_node_status(plan->grid, node, &report, plan->timeout_ms, &error);
    if (plan->skips_silent_nodes &&
        (status == MCOMP_OK ? report.restore_state != MCOMP_RESTORE_STATE_NONE : is_unreachable(status))) {
        tables->state[node] = TABLE_UNREACHABLE;
        return MCOMP_OK;
    }
    if (status == MCOMP_OK)
        status = plan->load_table(plan, node, tables, &error);
    tables->state[node] = status == MCOMP_OK ? TABLE_PRESENT : TABLE_ABSENT;
    return status == MCOMP_OK || status == MCOMP_NOT_FOUND ? MCOMP_OK : report_needed_node(node, &error, err);
}

/** Adjusts the image for a grid with rights by name. It is never restored as it is: that could put one user's bytes
 *  into another's region. */
static enum mcomp_status adjust_with_tables(const struct restore_plan *plan, struct placement_input input,
                                            struct image *image, struct err *err)
{
    struct name_tables tables = {0};
    bool has_lost_directory = plan->only[mcomp_nodes(plan->grid) - 1];
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t node = 0; has_lost_directory && node < plan->nodes && status == MCOMP_OK; node++)
        if (!plan->only[node])
            status = load_table(plan, node, &tables, err);
    input.tables = &tables;
    if (status == MCOMP_OK)
        status = placement_adjust(&input, &image->overlay, image->problem, err);
    name_tables_free(&tables);
    return status;
}

static enum mcomp_status plan_placement(const struct restore_plan *plan, struct image *image,
                                        struct placement_changes *changes, struct err *err)
{
    struct live_grid live = {.plan = plan};
    const struct placement_input input = {
        .snapshot = image_source(image),
        .live = {.grid_bytes = mcomp_size(plan->grid),
                 .segment_bytes = mcomp_segment_size(plan->grid),
                 .atomic_bytes = mcomp_max_message(plan->grid),
                 .read = read_bytes,
                 .find_used = find_used,
                 .self = &live},
        .read_words = read_words,
        .nodes = plan->nodes,
        .lost = plan->only,
        .rights = plan->rights,
        .max_regions = plan->max_regions,
        .uses_added_nodes = plan->uses_added_nodes,
        .changes = changes,
    };
    if (plan->load_table)
        return adjust_with_tables(plan, input, image, err);
    enum mcomp_status status = placement_adjust(&input, &image->overlay, image->problem, err);
    if (!plan->skips_silent_nodes || !is_unreachable(live.status))
        return status;
    snprintf(image->problem, sizeof image->problem,
             "node %" PRIu64 " did not respond: if it comes back with its memory, restore by name the dictionaries, "
             "queues and logs that have migrated since the snapshot",
             live.node);
    overlay_free(&image->overlay);
    changes->count = 0;
    return MCOMP_OK;
}

enum mcomp_status live_grid_adjust_image(const struct restore_plan *plan, struct image *image, struct err *err)
{
    size_t reported = strlen(image->problem);
    bool has_reclaimed = false;
    for (uint32_t plans = 1;; plans++) {
        struct placement_changes changes = {0};
        plan->relocator->clean_up(plan);
        enum mcomp_status status = plan_placement(plan, image, &changes, err);
        /* A file that proves to be damaged must leave nothing on the surviving nodes. */
        if (status == MCOMP_OK && changes.count && plan->reader) {
            status = restore_verify(plan, err);
            image->file_is_damaged |= status == MCOMP_DATA_LOSS;
        }
        if (status == MCOMP_OK && changes.count)
            status = plan->relocator->apply(plan, image, &changes, err);
        free(changes.items);
        if (changes.missing_bytes && !has_reclaimed) {
            plan->relocator->reclaim(plan, changes.missing_bytes);
            has_reclaimed = true;
        } else if (status != MCOMP_ABORTED || plans >= PLANS_MAX) {
            return status;
        }
        overlay_free(&image->overlay);
        image->problem[reported] = 0;
    }
}
