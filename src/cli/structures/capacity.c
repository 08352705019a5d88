/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/capacity.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/units.h"
#include "cli/inspect/findings.h"
#include "core/regions/place.h"
#include "core/regions/reserve.h"
#include "core/structures/dict_layout.h"

#define FREE_PERCENT_MIN 20u /* as in the alert McompGridNearlyFull */
#define SEARCH_STEP_BYTES (UINT64_C(64) << 20)
/* the web page runs these checks again and again, so they must not read whole nodes */
#define SEARCH_MAX_NS UINT64_C(500000000)

static uint32_t count_initial_nodes(const struct region_directory *directory)
{
    return (uint32_t)(directory->grid_bytes / directory->segment_bytes);
}

/** Returns the number of nodes that structures may migrate to. */
static uint32_t count_usable_nodes(const struct capacity *capacity)
{
    return count_initial_nodes(capacity->directory) +
           (capacity->mode == CONFIG_MIGRATION_FULL ? capacity->directory->added_nodes : 0);
}

/** Finds the first range in [gap->to, end) that belongs to no region, and stores it in *gap. Returns false if there is
 *  none. */
static bool next_gap(const struct region_directory *directory, uint64_t end, struct region_span *gap)
{
    *gap = (struct region_span){gap->to, end};
    for (size_t i = 0; i < directory->count && gap->to == end; i++) {
        const struct mcomp_region_info *region = &directory->entries[i].info;
        if (region->address > gap->from)
            gap->to = MIN(region->address, end);
        else if (region->address + region->bytes > gap->from)
            gap->from = region->address + region->bytes;
    }
    return gap->from < end;
}

/** Returns true if a byte that was found in a gap is raw data. Otherwise it belongs or belonged to a region that is
 *  newer than capacity->directory, and *next is where the search goes on. */
static bool confirm_raw_data(const struct capacity *capacity, uint64_t address, uint64_t *next)
{
    struct region_directory now;
    if (region_load_directory(capacity->call, &now) != MCOMP_OK)
        return false;
    const struct region_entry *owner = region_find_overlap(&now, address, address + 1, NULL);
    bool is_in_region = owner != NULL;
    if (is_in_region)
        *next = owner->info.address + owner->info.bytes;
    region_directory_free(&now);
    return !is_in_region && region_find_used(capacity->call, address, *next, next) == MCOMP_OK && *next == address;
}

/** Searches a node's gaps for a nonzero byte. After the first SEARCH_STEP_BYTES, gives up once all searches together
 *  have taken SEARCH_MAX_NS. */
static bool find_raw_data(struct capacity *capacity, uint32_t node, uint64_t *address)
{
    const struct region_span area = region_node_area(capacity->directory, node);
    uint64_t searched = 0;
    for (struct region_span gap = {.to = area.from}; next_gap(capacity->directory, area.to, &gap);) {
        if (searched >= SEARCH_STEP_BYTES && capacity->search_ns >= SEARCH_MAX_NS)
            return false;
        gap.to = gap.to - gap.from < SEARCH_STEP_BYTES ? gap.to : gap.from + SEARCH_STEP_BYTES;
        uint64_t start_ns = clock_mono_ns();
        if (region_find_used(capacity->call, gap.from, gap.to, address) != MCOMP_OK)
            return false;
        capacity->search_ns += clock_mono_ns() - start_ns;
        searched += gap.to - gap.from;
        if (*address < gap.to && confirm_raw_data(capacity, *address, &gap.to))
            return true;
    }
    return false;
}

static bool has_raw_data(struct capacity *capacity, uint32_t node)
{
    struct capacity_node *state = &capacity->node[node];
    if (!state->is_searched)
        state->has_raw_data = find_raw_data(capacity, node, &state->raw_address);
    state->is_searched = true;
    return state->has_raw_data;
}

bool capacity_has_target(struct capacity *capacity, uint64_t bytes, bool tolerates_raw_data)
{
    for (uint32_t node = 0; capacity->mode != CONFIG_MIGRATION_OFF && node < count_usable_nodes(capacity); node++) {
        const struct region_span area = region_node_area(capacity->directory, node);
        for (struct region_span gap = {.to = area.from}; next_gap(capacity->directory, area.to, &gap);)
            if (gap.to - gap.from >= bytes && (tolerates_raw_data || !has_raw_data(capacity, node)))
                return true;
    }
    return false;
}

bool capacity_allows_growth(const struct capacity *capacity, const struct region_entry *entry, uint64_t bytes)
{
    return capacity->mode != CONFIG_MIGRATION_FULL ||
           bytes <= region_growth_allowance(capacity->directory, entry, count_usable_nodes(capacity));
}

static uint64_t sum_free_bytes(const struct capacity *capacity)
{
    uint64_t free_bytes = 0;
    for (uint32_t node = 0; node < count_usable_nodes(capacity); node++)
        free_bytes += region_free_bytes(capacity->directory, node);
    return free_bytes;
}

bool capacity_is_short(const struct capacity *capacity)
{
    return sum_free_bytes(capacity) <
           count_usable_nodes(capacity) * capacity->directory->segment_bytes / 100 * FREE_PERCENT_MIN;
}

/** Returns the first added node that has no regions, or MCOMP_NO_NODE. Searches the empty ones for raw data if
 *  structures may migrate to them. */
static uint32_t find_empty_added_node(struct capacity *capacity)
{
    const struct region_directory *directory = capacity->directory;
    uint32_t first = MCOMP_NO_NODE;
    for (uint32_t node = count_initial_nodes(directory); node < count_initial_nodes(directory) + directory->added_nodes;
         node++) {
        const struct region_span area = region_node_area(directory, node);
        if (region_free_bytes(directory, node) < area.to - area.from)
            continue;
        first = MIN(first, node);
        if (capacity->mode == CONFIG_MIGRATION_FULL)
            (void)has_raw_data(capacity, node);
    }
    return first;
}

static void report_free_memory(const struct capacity *capacity, structure_report_fn *report, void *arg)
{
    char text[ERR_TEXT_BYTES], free_text[UNITS_TEXT_BYTES], total_text[UNITS_TEXT_BYTES];
    uint64_t free_bytes = sum_free_bytes(capacity),
             total_bytes = count_usable_nodes(capacity) * capacity->directory->segment_bytes;
    bool is_short = capacity_is_short(capacity);
    snprintf(
        text, sizeof text, "%s%s of %s is free for dictionaries and queues to grow into%s", is_short ? "only " : "",
        units_format_bytes(free_bytes, free_text), units_format_bytes(total_bytes, total_text),
        !is_short                                 ? ""
        : capacity->mode == CONFIG_MIGRATION_FULL ? REMEDY
            ": add a node with 'mcomp machine add --new-node HOST', or drop regions"
                                                  : REMEDY
            ": add a node with 'mcomp machine add --new-node HOST' and remove migration = \"off\", or drop regions");
    report(arg, is_short ? STRUCTURE_GRADE_HINT : STRUCTURE_GRADE_OK, "capacity", text);
}

/** Reports if added nodes are unusable because the directory's node has no gap for the placeholder. */
static void check_placeholder(const struct capacity *capacity, structure_report_fn *report, void *arg)
{
    const struct region_directory *directory = capacity->directory;
    const struct region_spec spec = {REGION_PLACEHOLDER_BYTES, REGION_PLACEHOLDER_BYTES,
                                     count_initial_nodes(directory) - 1};
    char text[ERR_TEXT_BYTES];
    uint64_t address;
    if (!directory->added_nodes || region_find_placeholder(directory) ||
        region_choose_address(directory, &spec, NULL, 0, &address))
        return;
    snprintf(text, sizeof text,
             "added nodes cannot be used until node %" PRIu32
             " has %u free bytes for the region %s: save one of that node's regions or "
             "dictionaries to a file, drop it, create it again on an added node, and load the file",
             spec.node, REGION_PLACEHOLDER_BYTES, REGION_PLACEHOLDER_NAME);
    report(arg, STRUCTURE_GRADE_HINT, "capacity", text);
}

/** Returns the length in use of a structure that starts in a gap at this address, or 0 if there is none. */
static uint64_t measure_unnamed_structure(const struct capacity *capacity, uint32_t node, uint64_t address)
{
    const struct region_call *call = capacity->call;
    struct region_span gap = {.to = address};
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct err ignored;
    if (!next_gap(capacity->directory, region_node_area(capacity->directory, node).to, &gap) ||
        gap.to - address < sizeof header ||
        mcomp_read(call->grid, address, header, sizeof header, call->timeout_ms, call->error) != MCOMP_OK ||
        dict_parse_header(header, gap.to - address, &dict, &ignored) != MCOMP_OK)
        return 0;
    return dict_block_offset(&dict, dict.used);
}

static void report_raw_data(const struct capacity *capacity, uint32_t node, structure_report_fn *report, void *arg)
{
    char text[ERR_TEXT_BYTES];
    uint64_t address = capacity->node[node].raw_address, bytes = measure_unnamed_structure(capacity, node, address);
    if (bytes)
        snprintf(text, sizeof text,
                 "only small structures can migrate to node %" PRIu32
                 ", because it has a dictionary, queue or log that lost its name: "
                 "name it with 'mcomp region create unnamed %" PRIu64 " --at 0x%" PRIx64
                 "', and free its memory with 'mcomp region drop --erase unnamed' "
                 "if nobody needs its data",
                 node, bytes, address);
    else
        snprintf(
            text, sizeof text,
            "only small structures can migrate to node %" PRIu32
            ", because it has data outside all regions, first at 0x%" PRIx64 ": "
            "name all memory that programs use by address, with 'mcomp region create NAME LENGTH --at ADDRESS'; 'mcomp region drop --erase NAME' "
            "then frees what nobody needs",
            node, address);
    report(arg, STRUCTURE_GRADE_HINT, "capacity", text);
}

void capacity_check(struct capacity *capacity, bool has_refused, structure_report_fn *report, void *arg)
{
    char text[ERR_TEXT_BYTES];
    report_free_memory(capacity, report, arg);
    check_placeholder(capacity, report, arg);
    uint32_t empty = find_empty_added_node(capacity);
    if (empty != MCOMP_NO_NODE && capacity->mode != CONFIG_MIGRATION_FULL) {
        snprintf(text, sizeof text,
                 "added node %" PRIu32 " is empty: to let dictionaries, queues and logs move there, remove "
                 "migration = \"off\" from mcomp.cfg, and restart the servers one at a time",
                 empty);
        report(arg, STRUCTURE_GRADE_HINT, "capacity", text);
    }
    for (uint32_t node = 0; node < count_usable_nodes(capacity); node++)
        if (has_refused ? has_raw_data(capacity, node) : capacity->node[node].has_raw_data)
            report_raw_data(capacity, node, report, arg);
}
