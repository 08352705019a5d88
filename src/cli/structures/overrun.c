/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/structures/overrun.h"

#include <stdlib.h>

#include "client/regions/epochs.h"
#include "core/regions/entry_copy.h"
#include "core/structures/event_log.h"
#include "core/structures/stored_length.h"

/* The mark is the highest bit of the header's required features, which no server knows. */
#define MARK_AT (DICT_NEEDS_AT + 3)
#define MARK 0x80u

enum mcomp_status overrun_find(const struct region_call *call, const struct mcomp_region_info *region,
                               struct overrun *overrun)
{
    uint64_t segment = mcomp_segment_size(call->grid);
    struct err ignored;
    *overrun = (struct overrun){.region = *region};
    if (!region_is_structure_name(region->name) || region->type[0] || region->bytes < DICT_BLOCK_BYTES)
        return MCOMP_OK;
    enum mcomp_status status =
        mcomp_read(call->grid, region->address, overrun->header, DICT_HEADER_BYTES, call->timeout_ms, call->error);
    overrun->header[MARK_AT] &= (uint8_t)~MARK;
    if (status != MCOMP_OK ||
        dict_parse_header(overrun->header, segment - region->address % segment, &overrun->dict, &ignored) != MCOMP_OK)
        return status;
    uint64_t bytes = dict_block_offset(&overrun->dict, overrun->dict.used);
    if (bytes <= region->bytes || overrun->dict.first > region->bytes)
        return MCOMP_OK;
    /* The region may have grown since the caller read its entry. */
    struct region_entry current;
    status = region_read_entry(call, region->name, &current);
    if (status == MCOMP_OK && current.info.address == region->address && current.info.bytes == region->bytes)
        overrun->bytes = bytes;
    return status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
}

enum mcomp_status overrun_stop_clients(const struct region_call *call, struct overrun *overrun)
{
    const struct mcomp_region_info region = overrun->region;
    const uint8_t marked = overrun->header[MARK_AT] | MARK;
    enum mcomp_status status =
        mcomp_write(call->grid, region.address + MARK_AT, &marked, sizeof marked, call->timeout_ms, call->error);
    if (status == MCOMP_OK) /* waits for the requests that are executing */
        status = region_renew_epochs(call, region.address, region.bytes);
    return status == MCOMP_OK ? overrun_find(call, &region, overrun) : status;
}

/* ---- copying ---- */

struct copy {
    const struct region_call *call;
    const struct overrun *source;
    uint64_t target;
    bool *is_intact;
    struct region_directory directory;
    uint32_t number;                 /* index of `block` in the source */
    uint32_t own_keys, foreign_keys; /* keys in `block` that a lookup would and would not find */
    uint8_t block[DICT_BLOCK_BYTES];
    uint8_t start[]; /* all bytes before the first block */
};

static enum mcomp_status read_block(struct copy *copy, uint32_t number)
{
    copy->number = number;
    return mcomp_read(copy->call->grid, copy->source->region.address + dict_block_offset(&copy->source->dict, number),
                      copy->block, DICT_BLOCK_BYTES, copy->call->timeout_ms, copy->call->error);
}

static enum mcomp_status write_block(struct copy *copy, uint32_t number)
{
    return mcomp_write(copy->call->grid, copy->target + dict_block_offset(&copy->source->dict, number), copy->block,
                       DICT_BLOCK_BYTES, copy->call->timeout_ms, copy->call->error);
}

/** Returns true if the block starts in another region whose name has this prefix. */
static bool is_in_neighbour(const struct copy *copy, const char *prefix)
{
    uint64_t address = copy->source->region.address + dict_block_offset(&copy->source->dict, copy->number);
    const struct region_entry *entry = region_find_overlap(&copy->directory, address, address + 1, NULL);
    return entry && entry->info.address != copy->source->region.address &&
           strncmp(entry->info.name, prefix, strlen(prefix)) == 0;
}

/** Only a block that was written with the structure's seed has its keys in the right chains. */
static void check_key(void *arg, uint64_t hash, const struct dict_entry *entry)
{
    struct copy *copy = arg;
    const struct dict *dict = &copy->source->dict;
    uint32_t slot = dict_slot(dict, hash);
    struct dict_entry found;
    if (dict_block_of_slot(dict, slot, le32_get(copy->start + dict_slot_offset(slot))) == copy->number &&
        dict_get(copy->block, dict->generation, hash, entry->key, entry->key_bytes, 0, &found) == DICT_DONE)
        copy->own_keys++;
    else
        copy->foreign_keys++;
}

static bool is_intact_dict_block(struct copy *copy)
{
    static const uint8_t zeros[DICT_BLOCK_HEADER_BYTES]; /* A block that was taken never has this header. */
    const struct dict *dict = &copy->source->dict;
    if (dict_block_offset(dict, copy->number + 1) <= copy->source->region.bytes)
        return true;
    copy->own_keys = copy->foreign_keys = 0;
    if (memcmp(copy->block, zeros, sizeof zeros) == 0 ||
        dict_for_each(dict, copy->block, 0, check_key, copy) != DICT_DONE || copy->foreign_keys > 0)
        return false;
    /* Without a key, nothing shows whose long values the block holds. */
    return copy->own_keys > 0 || !(is_in_neighbour(copy, "dict") || is_in_neighbour(copy, REGION_JOBS_PREFIX));
}

/** Copies the blocks of a dictionary or queue. A lost block stays zero, which means empty. */
static enum mcomp_status copy_dict_blocks(struct copy *copy)
{
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < copy->source->dict.used && status == MCOMP_OK; i++) {
        status = read_block(copy, i);
        copy->is_intact[i] = status == MCOMP_OK && is_intact_dict_block(copy);
        if (copy->is_intact[i])
            status = write_block(copy, i);
    }
    return status;
}

/** Sets is_intact for a log, and counts the intact blocks. A block within another log cannot be told from that log's
 * own. */
static enum mcomp_status find_intact_log_blocks(struct copy *copy, uint32_t *count)
{
    const struct dict *dict = &copy->source->dict;
    enum mcomp_status status = MCOMP_OK;
    for (uint32_t i = 0; i < dict->used && status == MCOMP_OK; i++) {
        struct events_block_header header;
        struct events_range run;
        status = read_block(copy, i);
        copy->is_intact[i] = status == MCOMP_OK && !is_in_neighbour(copy, REGION_LOG_PREFIX) &&
                             events_parse_header(copy->block, &header) && (header.entries > 0 || header.first > 1) &&
                             !header.is_closed == (i == dict->current) &&
                             events_select(copy->block, 0, header.entries, DICT_BLOCK_BYTES, &run) &&
                             run.end == header.end;
        *count += copy->is_intact[i];
    }
    return status;
}

/** Copies the blocks of a log, newest first. Its numbers must be consecutive, so the entries before a lost block get
 *  higher ones. */
static enum mcomp_status copy_log_blocks(struct copy *copy)
{
    const struct dict *dict = &copy->source->dict;
    uint32_t remaining = 0;
    uint64_t next = 0; /* number of the oldest entry that was copied */
    enum mcomp_status status = find_intact_log_blocks(copy, &remaining);
    const struct events_ring ring = {.current = remaining ? remaining - 1 : 0, .used = remaining ? remaining : 1};
    memcpy(copy->start + EVENTS_RING_AT, &ring, sizeof ring);
    for (uint32_t i = dict->current; remaining > 0 && status == MCOMP_OK; i = (i ? i : dict->used) - 1) {
        struct events_block_header header;
        if (!copy->is_intact[i] || (status = read_block(copy, i)) != MCOMP_OK)
            continue;
        memcpy(&header, copy->block, sizeof header);
        header.is_closed = next != 0;
        header.first = next = next ? next - header.entries : header.first;
        memcpy(copy->block, &header, sizeof header);
        status = write_block(copy, --remaining);
    }
    return status;
}

enum mcomp_status overrun_copy(const struct region_call *call, const struct overrun *overrun, uint64_t target,
                               bool *is_intact)
{
    const struct dict *dict = &overrun->dict;
    const struct stored_length length = {target, overrun->bytes};
    struct copy *copy = malloc(sizeof *copy + dict->first);
    if (!copy)
        return region_set_error(call, &(struct err){.code = MCOMP_RESOURCE_EXHAUSTED, .text = "out of memory"});
    copy->call = call;
    copy->source = overrun;
    copy->target = target;
    copy->is_intact = is_intact;
    enum mcomp_status status = region_load_directory(call, &copy->directory);
    if (status != MCOMP_OK) {
        free(copy);
        return status;
    }
    status = mcomp_read(call->grid, overrun->region.address, copy->start, dict->first, call->timeout_ms, call->error);
    memcpy(copy->start, overrun->header, DICT_HEADER_BYTES);
    if (stored_length_fits(dict)) {
        memset(copy->start + REGION_ENTRY_COPY_AT, 0, REGION_ENTRY_BYTES);
        memcpy(copy->start + STORED_LENGTH_AT, &length, sizeof length);
    }
    if (status == MCOMP_OK)
        status = dict->is_log ? copy_log_blocks(copy) : copy_dict_blocks(copy);
    if (status == MCOMP_OK)
        status = mcomp_write(call->grid, target, copy->start, dict->first, call->timeout_ms, call->error);
    region_directory_free(&copy->directory);
    free(copy);
    return status;
}
