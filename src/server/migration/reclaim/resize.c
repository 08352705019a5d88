/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/reclaim/resize.h"

#include <inttypes.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/log.h"
#include "base/minmax.h"
#include "base/random.h"
#include "client/regions/epochs.h"
#include "core/regions/entry_copy.h"
#include "core/structures/dict_layout.h"
#include "server/migration/reclaim/pack.h"
#include "server/migration/shared.h"
#include "server/migration/update.h"
#include "server/recovery/restore_gate.h"
#include "server/request/waiting.h"
#include "server/structures/structure_table.h"

#define SEAL_NS_MIN UINT64_C(100000000)
#define SEAL_NS_MAX (32 * SEAL_NS_MIN)
#define OPEN_NS (SEAL_NS_MIN / 10) /* Time between two seals, in which the waiting requests run. */
#define TABLE_BLOCKS_MAX 128u      /* A longer table would keep the part sealed for too long. */

bool resize_is_allowed(const struct migration_part *part)
{
    const struct mcomp_region_info *info = &part->entry.info;
    /* A user who may write only the header must not make the node change blocks that the user may only read. */
    return shrink_record_applies(&part->dict) && !info->in_place &&
           (part->offset + part->dict.first) % DICT_BLOCK_BYTES == 0 &&
           migration_keeps_rights(part, info->address, info->bytes);
}

enum mcomp_status resize_reload_part(struct migration_context *context, struct migration_part *part)
{
    const struct mcomp_region_info *info = &part->entry.info;
    struct migration_part now;
    enum mcomp_status status = migration_clean_up(context);
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *entry = region_find(&context->directory, info->name);
    if (!entry || entry->info.id != info->id || entry->info.address != info->address ||
        migration_read_part(context, entry, &now) != MCOMP_OK || now.dict.id != part->dict.id ||
        now.dict.first != part->dict.first || !resize_is_allowed(&now))
        return migration_fail(context, MCOMP_ABORTED, "%s was dropped or changed", info->name);
    *part = now;
    return MCOMP_OK;
}

/** Builds the entry of a dropped region "migration/I", through which memory that a part gives up is zeroed. */
static enum mcomp_status describe_freed(struct migration_context *context, uint64_t address, uint64_t bytes,
                                        struct region_entry *entry)
{
    migration_init_target_entry(context, bytes, entry);
    entry->state = REGION_DROPPED;
    context->needs_clean_up = true;
    if (entry->slot == context->directory.header.slots || !region_set_address(&context->directory, entry, address))
        return migration_fail(context, MCOMP_FAILED_PRECONDITION, "the region directory is full: %s",
                              region_full_remedy(context->directory.header.slots));
    return MCOMP_OK;
}

/* ---- trimming ---- */

/* This needs no seal. The header is compared, and a step checks the stored length again when it takes a block. */
static enum mcomp_status commit_trim(struct migration_context *context, const struct migration_part *part,
                                     uint64_t bytes)
{
    const struct mcomp_region_info *info = &part->entry.info;
    const struct shrink_record record = {part->shrink.floor_bytes, part->shrink.shortenings + 1};
    struct region_entry entries[2] = {part->entry};
    struct update update;
    entries[0].info.bytes = bytes;
    enum mcomp_status status = describe_freed(context, info->address + bytes, info->bytes - bytes, &entries[1]);
    if (status != MCOMP_OK)
        return status;
    update_begin(&update, context);
    (void)update_compare(&update, info->address, part->header, sizeof part->header);
    (void)update_compare(&update, info->address + SHRINK_RECORD_AT, &part->shrink, sizeof part->shrink);
    (void)update_directory(&update, entries, 2);
    update_write(&update, info->address + SHRINK_RECORD_AT, &record, sizeof record);
    update_entry_copy(&update, entries, 0);
    status = update_commit(&update);
    /* The part may be back at a length from which a verdict says that it has grown. */
    migration_forget_demands(context->shared, part->dict.id);
    return status;
}

enum mcomp_status resize_trim(struct migration_context *context, struct migration_part *part, uint32_t blocks)
{
    uint64_t old_bytes = part->entry.info.bytes, old_floor = part->shrink.floor_bytes;
    for (uint32_t i = 0; i < MIGRATION_PLANS_MAX && part->entry.info.bytes == old_bytes; i++) {
        uint64_t bytes = dict_block_offset(&part->dict, MAX(blocks, part->dict.used));
        if (bytes >= old_bytes || part->shrink.floor_bytes != old_floor)
            return MCOMP_OK;
        enum mcomp_status status = commit_trim(context, part, bytes);
        if (status != MCOMP_OK && status != MCOMP_ABORTED)
            return status;
        bool is_done = status == MCOMP_OK;
        status = resize_reload_part(context, part);
        if (is_done || status != MCOMP_OK)
            return status;
    }
    return migration_fail(context, MCOMP_ABORTED, "%s keeps changing", part->entry.info.name);
}

/* ---- moving the header and the table ---- */

/** A change of the region's start. The blocks stay where they are, and get new numbers. */
struct rebase {
    struct migration_context *context;
    struct migration_part *part;
    uint64_t address; /* the new start */
    uint64_t restore_id;
    uint8_t sealed_header[DICT_HEADER_BYTES];
    uint8_t *front; /* owned; everything before the first block */
    bool is_done;
};

uint64_t resize_min_slide(const struct migration_context *context, const struct migration_part *part)
{
    uint64_t first = part->dict.first, blocks = first / DICT_BLOCK_BYTES;
    bool fits_transaction = blocks <= TABLE_BLOCKS_MAX &&
                            first + (blocks + 2) * DICT_EMPTY_BLOCK_BYTES <= mcomp_max_message(context->call.grid);
    return resize_is_allowed(part) && part->offset % DICT_BLOCK_BYTES == 0 && fits_transaction &&
                   migration_siblings_allow(context, part, context->node->number)
               ? first
               : 0;
}

static enum mcomp_status commit_rebase(struct rebase *rebase, const struct region_entry *entry)
{
    static const uint8_t empty_block[DICT_EMPTY_BLOCK_BYTES];
    struct migration_context *context = rebase->context;
    uint64_t old = entry->info.address, address = rebase->address, first = rebase->part->dict.first;
    uint8_t tombstone[DICT_EMPTY_BLOCK_BYTES];
    struct region_entry entries[2] = {*entry};
    struct update update;
    entries[0].info.bytes = old + entry->info.bytes - address;
    entries[0].info.alignment = REGION_PART_ALIGNMENT;
    if (!region_set_address(&context->directory, &entries[0], address) ||
        !migration_keeps_rights(rebase->part, address, entries[0].info.bytes) ||
        (address < old && region_find_overlap(&context->directory, address, old, NULL)))
        return migration_fail(context, MCOMP_RESOURCE_EXHAUSTED, "the bytes before %s are in use", entry->info.name);
    enum mcomp_status status = address > old ? describe_freed(context, old, address - old, &entries[1]) : MCOMP_OK;
    if (status != MCOMP_OK)
        return status;
    const struct stored_length length = {address, entries[0].info.bytes};
    memcpy(rebase->front + STORED_LENGTH_AT, &length, sizeof length);
    region_entry_encode(&entries[0], rebase->front + REGION_ENTRY_COPY_AT);
    dict_init_tombstone_block(tombstone);
    update_begin(&update, context);
    (void)update_compare(&update, old, rebase->sealed_header, sizeof rebase->sealed_header);
    (void)update_directory(&update, entries, address > old ? 2 : 1);
    update_write(&update, address, rebase->front, first);
    update_write(&update, old, tombstone, sizeof tombstone);
    for (uint64_t at = DICT_BLOCK_BYTES; address < old && at < first; at += DICT_BLOCK_BYTES)
        update_write(&update, old + at, empty_block, sizeof empty_block);
    status = update_commit(&update);
    rebase->is_done = status == MCOMP_OK;
    return status;
}

/** Errors: ABORTED if another seal may succeed. */
static enum mcomp_status rebase_sealed(struct rebase *rebase, uint64_t until_ns)
{
    struct migration_context *context = rebase->context;
    const struct migration_part *part = rebase->part;
    const struct node *node = context->node;
    int64_t added_blocks = (int64_t)(part->entry.info.address - rebase->address) / (int64_t)DICT_BLOCK_BYTES;
    if (!migration_drain_writers(context, part, until_ns) ||
        segment_read(node->segment, part->offset, part->dict.first, rebase->front, true) != SEGMENT_DONE ||
        memcmp(rebase->front, rebase->sealed_header, sizeof rebase->sealed_header) != 0)
        return migration_fail(context, MCOMP_ABORTED, "%s is busy", part->entry.info.name);
    const struct region_entry *entry = migration_find_unchanged(&context->directory, &part->entry);
    /* A restore can bring back a seal that was removed. */
    if (!entry || restore_gate_is_closed(node->gate) || migration_restore_id(node) != rebase->restore_id ||
        !dict_renumber_blocks(&part->dict, rebase->front, added_blocks))
        return migration_fail(context, MCOMP_FAILED_PRECONDITION, "%s has changed while it was moved",
                              part->entry.info.name);
    struct shrink_record record;
    memcpy(&record, rebase->front + SHRINK_RECORD_AT, sizeof record);
    record.shortenings++;
    memcpy(rebase->front + SHRINK_RECORD_AT, &record, sizeof record);
    memset(rebase->front + DICT_SEAL_AT, 0, DICT_SEAL_BYTES);
    return commit_rebase(rebase, entry);
}

static enum mcomp_status seal_and_rebase(struct rebase *rebase, uint64_t seal_ns)
{
    struct migration_context *context = rebase->context;
    const struct migration_part *part = rebase->part;
    uint64_t seal = random_nonzero(), now_ns = clock_mono_ns();
    struct update update;
    memcpy(rebase->sealed_header, part->header, sizeof rebase->sealed_header);
    le64_put(rebase->sealed_header + DICT_SEAL_AT, seal);
    migration_begin_seal(context->shared, seal, now_ns + seal_ns);
    update_begin(&update, context);
    (void)update_compare(&update, part->entry.info.address, part->header, DICT_SEAL_AT);
    update_write(&update, part->entry.info.address, rebase->sealed_header, sizeof rebase->sealed_header);
    enum mcomp_status status = update_commit(&update);
    if (status == MCOMP_OK)
        status = migration_load_directory(context);
    if (status == MCOMP_OK) {
        migration_exclude_readers(context->shared, part->offset);
        status = rebase_sealed(rebase, now_ns + seal_ns / 2);
        (void)migration_admit_readers(context->shared);
    }
    migration_end_seal(context->shared);
    return status;
}

static enum mcomp_status rebase_part(struct migration_context *context, struct migration_part *part, uint64_t address)
{
    const struct node *node = context->node;
    struct rebase rebase = {.context = context,
                            .part = part,
                            .address = address,
                            .restore_id = migration_restore_id(node),
                            .front = malloc(part->dict.first)};
    enum mcomp_status status = MCOMP_ABORTED;
    if (!rebase.front)
        return migration_fail(context, MCOMP_UNAVAILABLE, "the node is out of memory");
    for (uint64_t seal_ns = SEAL_NS_MIN; status == MCOMP_ABORTED && seal_ns <= SEAL_NS_MAX; seal_ns *= 2) {
        status = resize_reload_part(context, part);
        if (status == MCOMP_OK)
            status = seal_and_rebase(&rebase, seal_ns);
        if (status == MCOMP_ABORTED)
            migration_pause(context->shared, OPEN_NS);
    }
    free(rebase.front);
    /* Also after an error, since the outcome may be unknown. */
    restore_gate_renew_range(node->gate, part->offset, part->entry.info.bytes);
    waiting_request_scan(node->waiting);
    if (!rebase.is_done)
        return status;
    structure_table_forget(node->structures, part->dict.id, part->offset);
    /* The request makes the node refresh its name table, by which a recovery would look for the part. */
    (void)!region_renew_epochs(&context->call, address, part->dict.first);
    part->entry.info.address = address;
    return resize_reload_part(context, part);
}

/* ---- sliding ---- */

/** Prepends the memory from `address` on to the part, as empty blocks. */
static enum mcomp_status extend_downwards(struct migration_context *context, struct migration_part *part,
                                          uint64_t address)
{
    enum mcomp_status status = region_renew_epochs(&context->call, address, part->entry.info.address - address);
    if (status == MCOMP_OK)
        status = migration_check_no_raw_data(context, context->node->number);
    return status == MCOMP_OK ? rebase_part(context, part, address) : status;
}

/** Extends the part, empties its first blocks into the extension, and gives them up. */
static enum mcomp_status slide_up(struct migration_context *context, struct migration_part *part, uint64_t address)
{
    uint64_t distance = address - part->entry.info.address, bytes = part->entry.info.bytes + distance;
    bool ignored_quotas = context->ignores_quotas;
    context->ignores_quotas = true; /* The extension is temporary. */
    enum mcomp_status status = migration_extend(context, part, bytes, bytes);
    context->ignores_quotas = ignored_quotas;
    if (status == MCOMP_OK)
        status = resize_reload_part(context, part);
    if (status == MCOMP_OK)
        status = pack_run(context, part, (struct pack_options){.first_block = (uint32_t)(distance / DICT_BLOCK_BYTES)});
    return status == MCOMP_OK ? rebase_part(context, part, address) : status;
}

/** Gives up the blocks that a slide has added at either end. */
static enum mcomp_status restore_length(struct migration_context *context, struct migration_part *part, uint32_t blocks)
{
    enum mcomp_status status = resize_reload_part(context, part);
    if (status != MCOMP_OK || part->dict.blocks <= blocks)
        return status;
    status = pack_run(context, part, (struct pack_options){0});
    if (status == MCOMP_OK)
        status = resize_reload_part(context, part);
    return status == MCOMP_OK ? resize_trim(context, part, blocks) : status;
}

enum mcomp_status resize_slide(struct migration_context *context, struct migration_part *part, uint64_t address)
{
    uint64_t old = part->entry.info.address;
    uint32_t blocks = part->dict.blocks;
    char keys[256];
    migration_hold_blocks(context->shared, part->dict.id);
    enum mcomp_status status =
        address < old ? extend_downwards(context, part, address) : slide_up(context, part, address);
    const struct mcomp_error error = *context->call.error;
    enum mcomp_status length_status = restore_length(context, part, blocks);
    migration_hold_blocks(context->shared, 0);
    migration_forget_demands(context->shared, part->dict.id); /* The part may have seemed full on the way. */
    if (status != MCOMP_OK) {
        *context->call.error = error;
        return status;
    }
    snprintf(keys, sizeof keys, "region=%s from=%#" PRIx64 " to=%#" PRIx64, part->entry.info.name, old, address);
    log_line(LOG_INFO, "migration", "slide", keys, "%s has moved to close a gap", part->entry.info.name);
    return length_status;
}
