/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/reclaim/unwritten.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/random.h"
#include "client/regions/epochs.h"
#include "client/regions/reclaim.h"
#include "config/patterns.h"
#include "core/structures/dict_layout.h"
#include "core/structures/jobs.h"
#include "net/daemon/rights.h"
#include "server/migration/peers.h"
#include "server/migration/quotas.h"
#include "server/migration/shared.h"
#include "server/migration/update.h"
#include "server/recovery/restore_gate.h"
#include "server/structures/structure_table.h"
#include "storage/segment/segment.h"

#define BATCH_MAX 48u      /* The first pages of a batch fit into the smallest max_message that structures allow. */
#define ATTEMPTS_MAX 32u   /* The other nodes change the directory at the same time. */
#define AWAITED_DIVISOR 4u /* Empty queues with workers may keep this fraction of the memory, a quota or the names. */
#define SEAL_NS UINT64_C(100000000)

static const uint8_t zeros[DICT_TABLE_AT];

struct batch {
    struct migration_context *context;
    uint32_t count;
    struct migration_part part[BATCH_MAX];
    struct region_entry changed[BATCH_MAX];
};

/* ---- which structures qualify ---- */

static bool has_word(const struct node *node, uint64_t offset, uint64_t expected)
{
    uint64_t word;
    return segment_read(node->segment, offset, sizeof word, &word, true) == SEGMENT_DONE && word == expected;
}

/** Returns true if a client that gives no options would create the same structure. Version 0.5 stored no floor for a
 *  given size of 1 MiB. */
static bool has_default_options(const struct node *node, const struct migration_part *part)
{
    const struct mcomp_region_info *info = &part->entry.info;
    if (info->in_place || part->dict.first < DICT_TABLE_AT)
        return false;
    if (dict_kind(&part->dict) != DICTIONARY_PLAIN)
        return has_word(node, part->offset + DISPOSABLE_LENGTH_AT, info->bytes);
    return strncmp(info->name, REGION_DICT_PREFIX, sizeof REGION_DICT_PREFIX - 1) == 0 && !part->dict.cache &&
           part->dict.parts == 1 && !hash_range_is_set(part->dict.range) &&
           part->shrink.floor_bytes == SHRINK_FLOOR_NONE && info->bytes != DICT_SMALL_BLOCK_BYTES;
}

static bool is_zero_after_first_page(struct migration_context *context, const struct mcomp_region_info *info)
{
    uint64_t end = info->address + info->bytes, used;
    return migration_find_used(context, info->address + sizeof zeros, end, &used) == MCOMP_OK && used == end;
}

/** A block's header keeps the highest version that was removed, or a log's entry count, so it never returns to zeros.
 */
static bool is_unwritten(const struct node *node, const struct migration_part *part)
{
    uint8_t header[DICT_BLOCK_HEADER_BYTES];
    for (uint32_t block = 0; block < part->dict.used; block++) {
        uint64_t offset = part->offset + dict_block_offset(&part->dict, block);
        if (segment_read(node->segment, offset, sizeof header, header, true) != SEGMENT_DONE ||
            memcmp(header, zeros, sizeof header) != 0)
            return false;
    }
    return !part->dict.attempts ||
           has_word(node, part->offset + JOBS_HEADER_AT + offsetof(struct jobs_header, last), 0);
}

/** Returns true if a range other than `all` contains the address. */
static bool is_in_partial_range(const struct config_ranges *ranges, uint64_t address, uint64_t total_bytes)
{
    for (size_t i = 0; i < ranges->count; i++) {
        const struct config_range *range = &ranges->item[i];
        if (range->from <= address && address < range->to)
            return range->to - range->from < total_bytes;
    }
    return false;
}

/** Returns true if the structure is meant for a user who may be unable to create it again. */
static bool has_dependent_user(const struct node *node, const struct mcomp_region_info *info)
{
    const struct config *config = rights_acquire_config();
    uint64_t total_bytes = config_total_bytes(node->config);
    bool found = false;
    for (size_t i = 0; config && i < config->users && !found; i++) {
        const struct config_user *user = &config->user[i];
        found = patterns_match(&user->read_names, info->name) ||
                is_in_partial_range(&user->read, info->address, total_bytes) ||
                is_in_partial_range(&user->write, info->address, total_bytes);
    }
    rights_release_config(config);
    return found;
}

/** Reads the entry's part. Returns true if it may be dropped. */
static bool read_candidate(struct migration_context *context, const struct region_entry *entry,
                           struct migration_part *part)
{
    return entry->info.address / context->node->size == context->node->number &&
           migration_read_part(context, entry, part) == MCOMP_OK && has_default_options(context->node, part) &&
           !migration_has_waiter(context->shared, part->offset, false) && is_unwritten(context->node, part) &&
           !has_dependent_user(context->node, &entry->info) &&
           !migration_expects_write(context->shared, entry->info.name) &&
           !migration_is_awaited(context->shared, part->dict.id, part->offset);
}

/** What the empty queues that workers wait for may keep on this node. */
struct allowance {
    uint64_t bytes, names;
};

static struct allowance get_allowance(const struct migration_context *context, const struct reclaim_request *request)
{
    if (!request->drops_awaited)
        return (struct allowance){UINT64_MAX, UINT64_MAX};
    const struct config *config = rights_acquire_config();
    const struct config_user *user = config && request->user[0] ? config_user_find(config, request->user) : NULL;
    uint64_t divisor = (uint64_t)AWAITED_DIVISOR * context->node_count;
    struct allowance allowance = {context->node->size / AWAITED_DIVISOR, context->node->config->max_regions / divisor};
    if (user && user->quota)
        allowance = (struct allowance){MIN(allowance.bytes, user->quota / divisor), user->max_names / divisor};
    rights_release_config(config);
    return allowance;
}

static enum mcomp_status select_batch(struct batch *batch, const struct reclaim_request *request,
                                      uint64_t *next_address)
{
    struct migration_context *context = batch->context;
    enum mcomp_status status = migration_load_directory(context);
    if (status != MCOMP_OK)
        return status;
    struct allowance left = get_allowance(context, request);
    bool displaces = false;
    batch->count = 0;
    for (size_t i = 0; i < context->directory.count && batch->count < BATCH_MAX; i++) {
        const struct region_entry *entry = &context->directory.entries[i];
        struct migration_part *part = &batch->part[batch->count];
        uint64_t offset = entry->info.address - context->node->base;
        bool is_awaited = offset < context->node->size && migration_has_waiter(context->shared, offset, true);
        if ((entry->info.address < *next_address && !is_awaited) || !read_candidate(context, entry, part) ||
            (request->user[0] && !migration_belongs_to_user(part, request->user)))
            continue;
        if (is_awaited && left.names > 0 && left.bytes >= entry->info.bytes) {
            left = (struct allowance){left.bytes - entry->info.bytes, left.names - 1};
        } else if (entry->info.address >= *next_address) {
            batch->count++;
            *next_address = entry->info.address + 1;
            displaces |= is_awaited;
        }
    }
    if (displaces)
        reclaim_start(&(struct reclaim){.grid = context->call.grid, .nodes = context->node_count},
                      (struct reclaim_options){.node = context->node->config->nodes - 1, .pauses_queues = true});
    return batch->count ? MCOMP_OK : MCOMP_NOT_FOUND;
}

/* ---- dropping ---- */

/** Seals the structures, and removes from the batch those that a writer has reached first. */
static enum mcomp_status seal_batch(struct batch *batch, uint64_t seal)
{
    struct migration_context *context = batch->context;
    struct update update;
    uint32_t count = 0;
    update_begin(&update, context);
    for (const struct migration_part *part = batch->part; part < batch->part + batch->count; part++) {
        (void)update_compare(&update, part->entry.info.address, part->header, DICT_SEAL_AT);
        update_write(&update, part->entry.info.address + DICT_SEAL_AT, &seal, sizeof seal);
    }
    enum mcomp_status status = update_commit(&update);
    uint64_t until_ns = clock_mono_ns() + SEAL_NS / 2;
    for (uint32_t i = 0; status == MCOMP_OK && i < batch->count; i++) {
        struct migration_part sealed;
        if (migration_drain_writers(context, &batch->part[i], until_ns) &&
            read_candidate(context, &batch->part[i].entry, &sealed) && le64_get(sealed.header + DICT_SEAL_AT) == seal)
            batch->part[count++] = sealed;
    }
    batch->count = count;
    return status;
}

/** Marks the entries as dropped and leaves tombstones, provided that no writer has removed a seal. */
static enum mcomp_status commit_drop(struct batch *batch, uint64_t restore_id)
{
    struct migration_context *context = batch->context;
    uint8_t tombstone[DICT_HEADER_BYTES];
    struct update update;
    if (restore_gate_is_closed(context->node->gate) || migration_restore_id(context->node) != restore_id)
        return migration_fail(context, MCOMP_CANCELLED, "the node is being restored");
    dict_init_tombstone(tombstone);
    update_begin(&update, context);
    for (uint32_t i = 0; i < batch->count; i++) {
        const struct migration_part *part = &batch->part[i];
        batch->changed[i] = part->entry;
        batch->changed[i].state = REGION_DROPPED;
        (void)update_compare(&update, part->entry.info.address, part->header, sizeof part->header);
        update_write(&update, part->entry.info.address, tombstone, sizeof tombstone);
    }
    (void)update_directory(&update, batch->changed, batch->count);
    return update_commit(&update);
}

static enum mcomp_status seal_and_drop(struct batch *batch)
{
    struct migration_context *context = batch->context;
    uint64_t seal = random_nonzero(), restore_id = migration_restore_id(context->node);
    migration_begin_seal(context->shared, seal, clock_mono_ns() + SEAL_NS);
    enum mcomp_status status = seal_batch(batch, seal);
    if (status == MCOMP_OK && batch->count > 0)
        status = commit_drop(batch, restore_id);
    for (uint32_t i = 0; status == MCOMP_OK && i < batch->count; i++)
        migration_record_drop(context->shared, batch->part[i].dict.id, batch->part[i].entry.info.name);
    migration_end_seal(context->shared);
    return status;
}

/** Zeroes the first pages and frees the entries, in one transaction. Any region that this skips is cleared like other
 *  dropped ones, when its memory is needed. */
static enum mcomp_status commit_free(struct batch *batch)
{
    struct migration_context *context = batch->context;
    struct update update;
    uint32_t count = 0;
    enum mcomp_status status = migration_load_directory(context);
    for (uint32_t i = 0; status == MCOMP_OK && i < batch->count; i++) {
        const struct mcomp_region_info *info = &batch->part[i].entry.info;
        const struct region_entry *entry =
            region_find_overlap(&context->directory, info->address, info->address + 1, NULL);
        if (entry && entry->state == REGION_DROPPED && entry->info.id == info->id &&
            is_zero_after_first_page(context, &entry->info)) {
            batch->changed[count] = *entry;
            batch->changed[count++].state = REGION_FREE;
        }
    }
    if (count == 0)
        return status;
    update_begin(&update, context);
    for (uint32_t i = 0; i < count; i++)
        update_write(&update, batch->changed[i].info.address, zeros, sizeof zeros);
    (void)update_directory(&update, batch->changed, count);
    return update_commit(&update);
}

static enum mcomp_status free_batch(struct batch *batch)
{
    struct migration_context *context = batch->context;
    log_line(LOG_INFO, "migration", "drop", "",
             "memory or names are short: dropped %s and %" PRIu32 " more structures that were never written",
             batch->part[0].entry.info.name, batch->count - 1);
    for (const struct migration_part *part = batch->part; part < batch->part + batch->count; part++) {
        const struct mcomp_region_info *info = &part->entry.info;
        /* A client that has looked the region up earlier must not create a structure in the zeros. */
        if (region_renew_epochs(&context->call, info->address, info->bytes) != MCOMP_OK)
            return context->call.error->status;
        structure_table_forget(context->node->structures, part->dict.id, part->offset);
        migration_report_reclaimed(context->shared, part->offset, info->bytes);
    }
    enum mcomp_status status = MCOMP_ABORTED;
    for (uint32_t i = 0; i < ATTEMPTS_MAX && status == MCOMP_ABORTED; i++)
        status = commit_free(batch);
    return status;
}

enum mcomp_status unwritten_drop_batch(struct migration_context *context, const struct reclaim_request *request,
                                       uint64_t *next_address)
{
    struct batch *batch = malloc(sizeof *batch);
    if (!batch)
        return migration_fail(context, MCOMP_UNAVAILABLE, "the node is out of memory");
    batch->context = context;
    uint64_t first_address = *next_address;
    enum mcomp_status status = MCOMP_ABORTED;
    for (uint32_t i = 0; i < ATTEMPTS_MAX && status == MCOMP_ABORTED; i++) {
        *next_address = first_address;
        status = select_batch(batch, request, next_address);
        if (status == MCOMP_OK)
            status = seal_and_drop(batch);
    }
    if (status == MCOMP_OK && batch->count > 0)
        status = free_batch(batch);
    free(batch);
    return status;
}
