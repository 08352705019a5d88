/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/gaps.h"

#include "base/minmax.h"

/** Returns true if another region may overwrite the snapshot's bytes of this one, wherever they are in a gap. */
static bool is_reusable(const struct placement *placement, const struct region_entry *old)
{
    /* Only a surviving directory proves that a plain region was dropped. */
    return !old->info.in_place && (!placement_has_lost_directory(placement) || part_is_migration_entry(old) ||
                                   part_list_find_address(&placement->old_parts, old->info.address));
}

/** Finds the first byte in a lost node's range [from, to) that must keep the snapshot's data, or yields `to`. */
static enum mcomp_status find_used(const struct placement *placement, uint64_t from, uint64_t to, uint64_t *at,
                                   struct err *err)
{
    const struct region_source *snapshot = &placement->input->snapshot;
    for (*at = from; *at < to;) {
        enum mcomp_status status = snapshot->find_used(snapshot->self, *at, to, at, err);
        const struct region_entry *owner =
            status == MCOMP_OK && *at < to ? region_find_overlap(&placement->old, *at, *at + 1, NULL) : NULL;
        if (!owner || !is_reusable(placement, owner))
            return status;
        *at = entry_span(owner).to;
    }
    *at = to;
    return MCOMP_OK;
}

static const struct region_entry *find_owner(const struct gap_finder *finder, uint64_t from, uint64_t to)
{
    const struct name_tables *tables = finder->placement->input->tables;
    const struct region_entry *owner = region_find_overlap(finder->directory, from, to, NULL);
    if (owner || !tables || placement_is_lost(finder->placement, from))
        return owner;
    return name_tables_find_overlap(tables, from, to);
}

/** Returns true if a surviving node has only zeros outside regions. */
static bool has_clean_gaps(const struct gap_finder *finder, struct region_span area)
{
    const struct region_source *live = &finder->placement->input->live;
    struct err ignored;
    if (!live->find_used || placement_table_state(finder->placement, area.from) == TABLE_UNREACHABLE)
        return false;
    for (uint64_t at = area.from; at < area.to;) {
        if (live->find_used(live->self, at, area.to, &at, &ignored) != MCOMP_OK)
            return false;
        const struct region_entry *owner = at < area.to ? find_owner(finder, at, at + 1) : NULL;
        if (!owner)
            return at >= area.to;
        at = entry_span(owner).to;
    }
    return true;
}

static bool is_usable_survivor(struct gap_finder *finder, uint32_t node)
{
    if (finder->survivor[node] == SURVIVOR_UNCHECKED)
        finder->survivor[node] =
            has_clean_gaps(finder, region_node_area(finder->directory, node)) ? SURVIVOR_USABLE : SURVIVOR_UNUSABLE;
    return finder->survivor[node] == SURVIVOR_USABLE;
}

enum mcomp_status gap_find(struct gap_finder *finder, const struct region_spec *spec, uint64_t from,
                           const struct region_entry *like, uint64_t *address, struct err *err)
{
    const struct placement_input *input = finder->placement->input;
    const struct region_span area = region_node_area(finder->directory, spec->node);
    *address = GAP_NONE;
    for (from = MAX(from, area.from);;) {
        uint64_t at = region_first_fit(finder->directory, spec, NULL, 0, from, area.to), used = at;
        if (at == UINT64_MAX)
            return MCOMP_OK;
        const struct region_span span = {at, at + spec->bytes};
        const struct region_entry *other = find_owner(finder, span.from, span.to);
        if (other) {
            used = entry_span(other).to - 1;
        } else if (!input->rights || !like || input->rights->are_equal(entry_span(like), span)) {
            if (!input->lost[spec->node]) {
                *address = is_usable_survivor(finder, spec->node) ? at : GAP_NONE;
                return MCOMP_OK;
            }
            enum mcomp_status status = find_used(finder->placement, span.from, span.to, &used, err);
            *address = status == MCOMP_OK && used == span.to ? at : GAP_NONE;
            if (status != MCOMP_OK || used == span.to)
                return status;
        }
        from = used + 1;
    }
}
