/* SPDX-License-Identifier: Apache-2.0 */
/** Finds the memory that a part may get: after its end, or in a gap. */
#include <inttypes.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/minmax.h"
#include "base/test_defects.h"
#include "base/units.h"
#include "client/regions/epochs.h"
#include "net/daemon/rights.h"
#include "server/migration/peers.h"
#include "server/migration/quotas.h"
#include "server/migration/shared.h"
#include "server/migration/update.h"
#include "server/recovery/restore_gate.h"

#define HEADER_WAIT_NS UINT64_C(2000000000)
#define HEADER_POLL_NS UINT64_C(1000000)

enum mcomp_status migration_load_directory(struct migration_context *context)
{
    struct region_directory directory;
    enum mcomp_status status = region_load_directory(&context->call, &directory);
    if (status != MCOMP_OK)
        return status;
    region_directory_free(&context->directory);
    context->directory = directory;
    return MCOMP_OK;
}

/** Reads a part's header. Returns false if it stays locked. Waiting is necessary because a transaction across nodes,
 *  such as this thread's previous one, returns before all nodes have released its locks. */
static bool read_header(struct migration_context *context, uint64_t offset, uint8_t header[SHRINK_RECORD_END])
{
    uint64_t until_ns = clock_mono_ns() + HEADER_WAIT_NS;
    while (segment_read(context->node->segment, offset, SHRINK_RECORD_END, header, true) != SEGMENT_DONE) {
        if (clock_mono_ns() > until_ns || migration_is_stopping(context->shared))
            return false;
        migration_pause(context->shared, HEADER_POLL_NS);
    }
    return true;
}

enum mcomp_status migration_read_part(struct migration_context *context, const struct region_entry *entry,
                                      struct migration_part *part)
{
    const struct node *node = context->node;
    const struct mcomp_region_info *info = &entry->info;
    uint8_t header[SHRINK_RECORD_END];
    struct err err;
    *part = (struct migration_part){.entry = *entry, .offset = info->address - node->base};
    if (entry->state != REGION_IN_USE || !region_is_structure_name(info->name) || info->type[0] ||
        part->offset >= node->size || info->bytes > node->size - part->offset || info->bytes < sizeof header)
        return migration_fail(context, MCOMP_NOT_FOUND, "region %s is no dictionary, queue or log on node %" PRIu32,
                              info->name, node->number);
    if (entry->is_suspect)
        return migration_fail(context, MCOMP_FAILED_PRECONDITION, REGION_SUSPECT_FORMAT, info->name, info->name);
    if (!read_header(context, part->offset, header))
        return migration_fail(context, MCOMP_ABORTED, "a transaction has locked the header of region %s", info->name);
    if (dict_parse_header(header, info->bytes, &part->dict, &err) != MCOMP_OK)
        return migration_fail(context, MCOMP_NOT_FOUND, "region %s: %.300s", info->name, err.text);
    memcpy(part->header, header, sizeof part->header);
    memcpy(&part->shrink, header + SHRINK_RECORD_AT, sizeof part->shrink);
    return MCOMP_OK;
}

/* ---- data outside regions ---- */

/** Returns the offset of the first nonzero byte in a range of one stripe, or `to`. A byte that a transaction has locked
 *  counts as nonzero. */
static uint64_t find_used_in_stripe(struct segment *segment, uint64_t from, uint64_t to)
{
    uint8_t page[PAGE_BYTES];
    for (uint64_t at = from, length; at < to; at += length) {
        length = MIN(to - at, sizeof page);
        if (segment_read(segment, at, length, page, true) != SEGMENT_DONE)
            return at;
        if (page[0] == 0 && memcmp(page, page + 1, length - 1) == 0)
            continue;
        for (const uint8_t *byte = page; *byte == 0; byte++)
            at++;
        return at;
    }
    return to;
}

/** Like region_find_used(), on this node. Reads only the stripes that were written since they were last found to be
 *  zero. */
static uint64_t find_used_locally(struct migration_context *context, uint64_t from, uint64_t to)
{
    const struct node *node = context->node;
    for (uint64_t at = from - node->base, end; at < to - node->base; at = end) {
        uint64_t stripe = at / DICT_BLOCK_BYTES;
        struct segment_writes writes;
        end = MIN((stripe + 1) * DICT_BLOCK_BYTES, to - node->base);
        bool is_whole = end - at == DICT_BLOCK_BYTES;
        if (is_whole) {
            segment_get_writes(node->segment, at, DICT_BLOCK_BYTES, 0, &writes);
            if (writes.count == context->zero_writes[stripe])
                continue;
        }
        uint64_t used = find_used_in_stripe(node->segment, at, end);
        if (used < end)
            return node->base + used;
        if (is_whole)
            context->zero_writes[stripe] = writes.count;
    }
    return to;
}

enum mcomp_status migration_find_used(struct migration_context *context, uint64_t from, uint64_t to, uint64_t *at)
{
    if (from / context->node->size != context->node->number)
        return region_find_used(&context->call, from, to, at);
    *at = find_used_locally(context, from, to);
    return MCOMP_OK;
}

/** Explains a nonzero byte in a gap of context->directory. It may also belong to a region that was created since. */
static enum mcomp_status report_raw_data(struct migration_context *context, uint32_t node, uint64_t address)
{
    struct region_directory directory;
    uint64_t used = address + 1;
    enum mcomp_status status = region_load_directory(&context->call, &directory);
    if (status != MCOMP_OK)
        return status;
    if (!region_find_overlap(&directory, address, address + 1, NULL))
        status = migration_find_used(context, address, address + 1, &used);
    region_directory_free(&directory);
    if (status != MCOMP_OK || used != address)
        return status != MCOMP_OK ? status : migration_fail(context, MCOMP_ABORTED, "the region directory has changed");
    context->has_raw_data = true;
    return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED,
                          "node %" PRIu32 " has data outside regions, at %#" PRIx64
                          ", and the zeros around it may be in "
                          "use too: 'mcomp doctor' says how to name or erase it",
                          node, address);
}

enum mcomp_status migration_check_no_raw_data(struct migration_context *context, uint32_t node)
{
    const struct region_directory *directory = &context->directory;
    const struct region_span area = region_node_area(directory, node);
    uint64_t from = area.from;
    for (size_t i = 0; i <= directory->count && from < area.to && !DEFECT(IGNORES_RAW_DATA); i++) {
        const struct mcomp_region_info *next = i < directory->count ? &directory->entries[i].info : NULL;
        uint64_t to = next && next->address < area.to ? next->address : area.to, used = to;
        enum mcomp_status status = from < to ? migration_find_used(context, from, to, &used) : MCOMP_OK;
        if (status != MCOMP_OK || used < to)
            return status != MCOMP_OK ? status : report_raw_data(context, node, used);
        from = next && next->address + next->bytes > from ? next->address + next->bytes : from;
    }
    return MCOMP_OK;
}

/* ---- gaps ---- */

struct region_span migration_node_area(const struct region_directory *directory, uint32_t node)
{
    struct region_span area = region_node_area(directory, node);
    if (area.to == region_directory_start(directory) && area.to - area.from >= REGION_PAGE_BYTES)
        area.to -= REGION_PAGE_BYTES;
    return area;
}

static uint64_t align_up(uint64_t address)
{
    return (address + REGION_PART_ALIGNMENT - 1) / REGION_PART_ALIGNMENT * REGION_PART_ALIGNMENT;
}

/** Returns up to where memory must be free for a region that ends at `end`. With rights by name, users share no
 *  page. */
static uint64_t claimed_end(uint64_t end)
{
    return rights_use_patterns() ? quota_round_up(end) : end;
}

/** Like rights_find_difference(), for the part's range. */
static bool find_other_rights(const struct migration_part *part, uint64_t from, uint64_t to,
                              struct config_range *difference)
{
    const struct config_range source = {part->entry.info.address, part->entry.info.address + part->entry.info.bytes};
    return !DEFECT(IGNORES_RIGHTS) &&
           rights_find_difference(part->entry.info.name, source, (struct config_range){from, to}, difference);
}

bool migration_keeps_rights(const struct migration_part *part, uint64_t address, uint64_t bytes)
{
    struct config_range difference;
    return !find_other_rights(part, address, address + bytes, &difference);
}

uint32_t migration_count_usable_nodes(const struct migration_context *context, const struct migration_part *part)
{
    const struct config *config = context->node->config;
    bool may_use_added = config->migration == CONFIG_MIGRATION_FULL || part->entry.is_extended;
    return config->nodes + (may_use_added ? context->directory.added_nodes : 0);
}

bool migration_siblings_allow(const struct migration_context *context, const struct migration_part *part, uint32_t node)
{
    char base_name[MCOMP_REGION_NAME_BYTES], other_base[MCOMP_REGION_NAME_BYTES];
    const struct region_directory *directory = &context->directory;
    if (hash_range_is_set(part->dict.range))
        return true;
    if (region_part_number(&part->entry.info, base_name) == 0) {
        if (part->dict.parts <= 1)
            return true;
        memcpy(base_name, part->entry.info.name, sizeof base_name);
    }
    for (const struct region_entry *other = directory->entries; other < directory->entries + directory->count;
         other++) {
        const char *name = region_part_number(&other->info, other_base) ? other_base : other->info.name;
        if (other->info.id != part->entry.info.id && other->info.address / directory->segment_bytes == node &&
            strcmp(name, base_name) == 0)
            return false;
    }
    return node == context->node->number;
}

/** Leaves *address unchanged if `bytes` zeros start there. Otherwise advances it to the next place before `end` at
 *  which they may. */
static enum mcomp_status skip_raw_data(struct migration_context *context, uint64_t *address, uint64_t bytes,
                                       uint64_t end)
{
    uint64_t used, unused = end;
    enum mcomp_status status = migration_find_used(context, *address, *address + bytes, &used);
    if (status != MCOMP_OK || used == *address + bytes)
        return status;
    status = region_find_unused(&context->call, used + 1, end, bytes, &unused);
    *address = align_up(unused);
    return status;
}

enum mcomp_status migration_find_target(struct migration_context *context, const struct migration_part *part,
                                        uint32_t node, uint64_t bytes, struct migration_plan *plan)
{
    const struct region_span area = migration_node_area(&context->directory, node);
    const struct mcomp_region_info *info = &part->entry.info;
    char size[UNITS_TEXT_BYTES];
    if (info->in_place || info->address % PAGE_BYTES || part->dict.first % PAGE_BYTES ||
        part->dict.slots % (PAGE_BYTES / DICT_WORD_BYTES))
        return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED, "region %s was placed by hand, and stays where it is",
                              info->name);
    if (!migration_siblings_allow(context, part, node))
        return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED,
                              "the parts of a dictionary change nodes only with migration = \"full\"");
    for (uint64_t address = align_up(area.from); address < area.to && bytes <= area.to - address;) {
        const struct region_entry *other =
            region_find_overlap(&context->directory, address, claimed_end(address + bytes), NULL);
        struct config_range difference;
        if (other) {
            address = region_skip_occupied(&context->directory, address, claimed_end(bytes), REGION_PART_ALIGNMENT);
        } else if (address < plan->avoided.to && plan->avoided.from < address + bytes) {
            address = align_up(plan->avoided.to);
        } else if (find_other_rights(part, address, address + bytes, &difference)) {
            context->has_other_rights = true;
            address = difference.to < area.to ? align_up(difference.to) : area.to;
        } else {
            plan->address = address;
            plan->bytes = bytes;
            enum mcomp_status status = peers_probe(context, address);
            if (status != MCOMP_OK || !plan->tolerates_raw_data)
                return status == MCOMP_OK ? migration_check_no_raw_data(context, node) : status;
            status = skip_raw_data(context, &address, bytes, area.to);
            if (status != MCOMP_OK || address == plan->address)
                return status;
        }
    }
    return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED, "node %" PRIu32 " has no gap of %s", node,
                          units_format_bytes(bytes, size));
}

/* ---- extending in place ---- */

/** Returns the greatest length up to `max_bytes` that the part can have where it is. */
static uint64_t longest_extension(struct migration_context *context, const struct migration_part *part,
                                  uint64_t max_bytes)
{
    const struct mcomp_region_info *info = &part->entry.info;
    uint64_t end = info->address + info->bytes,
             limit = migration_node_area(&context->directory, context->node->number).to;
    struct config_range difference;
    if (limit <= end)
        return info->bytes;
    limit = max_bytes < limit - info->address ? info->address + max_bytes : limit;
    const struct region_entry *next = region_find_overlap(&context->directory, end, claimed_end(limit), NULL);
    limit = next ? next->info.address - (rights_use_patterns() ? next->info.address % PAGE_BYTES : 0) : limit;
    if (limit > end && find_other_rights(part, end, limit, &difference)) {
        context->has_other_rights = true;
        limit = difference.from;
    }
    return limit > end ? limit - info->address : info->bytes;
}

enum mcomp_status migration_extend(struct migration_context *context, const struct migration_part *part,
                                   uint64_t min_bytes, uint64_t max_bytes)
{
    const struct node *node = context->node;
    struct region_entry entry = part->entry;
    struct update update;
    entry.info.bytes = longest_extension(context, part, max_bytes);
    if (entry.info.bytes < min_bytes || entry.info.bytes == part->entry.info.bytes)
        return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED, "the bytes after region %s are in use",
                              entry.info.name);
    if (migration_check_quota(context, part, migration_get_cost(part, entry.info.bytes, false)) != MCOMP_OK)
        return migration_fail(context, MCOMP_ABORTED, "a quota has just been lowered");
    /* A new epoch makes the client repeat its demand, so an attempt that is bound to fail must not start one. */
    enum mcomp_status status = migration_check_no_raw_data(context, node->number);
    if (status != MCOMP_OK)
        return status;
    /* before the final check for zeros, so that no client of a dropped region writes there afterwards */
    restore_gate_renew_range(node->gate, part->offset, entry.info.bytes);
    status = migration_check_no_raw_data(context, node->number);
    if (status != MCOMP_OK)
        return status;
    update_begin(&update, context);
    (void)update_directory(&update, &entry, 1);
    if (stored_length_fits(&part->dict))
        update_entry_copy(&update, &entry, 0);
    status = update_commit(&update);
    /* A client that is opening the part looks its length up again, and so do the clients of a log. */
    restore_gate_renew_range(node->gate, part->offset, entry.info.bytes);
    return status;
}
