/* SPDX-License-Identifier: Apache-2.0 */
#include "server/recovery/relocate.h"

#include <inttypes.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/crc32c.h"
#include "base/durable_file.h"
#include "base/log.h"
#include "base/minmax.h"
#include "client/regions/epochs.h"
#include "client/regions/reclaim.h"
#include "mcomp_txn.h"
#include "restore/image.h"
#include "restore/parts.h"

#define CHUNK_BYTES (UINT64_C(1) << 20)
#define RECLAIM_NS UINT64_C(20000000000)

struct relocation {
    const struct restore_plan *plan;
    struct image *image;
    struct region_call call;
    struct mcomp_error error;
};

static void init_relocation(struct relocation *work, const struct restore_plan *plan, struct image *image)
{
    *work = (struct relocation){.plan = plan, .image = image};
    work->call = (struct region_call){.grid = plan->grid, .timeout_ms = plan->timeout_ms, .error = &work->error};
}

static enum mcomp_status fail(struct relocation *work, enum mcomp_status status, const char *text)
{
    struct err err;
    (void)err_set(&err, status, "%s", text);
    return region_set_error(&work->call, &err);
}

static uint32_t get_node(const struct relocation *work, const struct region_entry *entry)
{
    return (uint32_t)(entry->info.address / mcomp_segment_size(work->plan->grid));
}

static bool is_on_survivor(const struct relocation *work, const struct region_entry *entry)
{
    return !work->plan->only[get_node(work, entry)];
}

/* ---- the directory ---- */

/** Returns false if an entry has changed since the plan was made, or if its new memory is taken. Removes the entries
 *  from this copy of the directory. */
static bool is_still_valid(struct region_directory *directory, const struct entry_change *changes, size_t count)
{
    for (const struct entry_change *change = changes; change < changes + count; change++) {
        uint8_t planned[REGION_ENTRY_BYTES], found[REGION_ENTRY_BYTES];
        size_t i = 0;
        while (i < directory->count && directory->entries[i].slot != change->before.slot)
            i++;
        if (i == directory->count)
            return false;
        region_entry_encode(&change->before, planned);
        region_entry_encode(&directory->entries[i], found);
        if (memcmp(planned, found, sizeof found) != 0)
            return false;
        directory->entries[i] = directory->entries[--directory->count];
    }
    for (const struct entry_change *change = changes; change < changes + count; change++) {
        const struct region_span span = entry_span(&change->after);
        if (change->after.state != REGION_FREE && region_find_overlap(directory, span.from, span.to, NULL))
            return false;
    }
    return true;
}

static enum mcomp_status commit_changes(struct relocation *work, struct region_directory *directory,
                                        const struct entry_change *changes, size_t count, const uint8_t *part_header,
                                        bool *raced)
{
    uint8_t before[REGION_HEADER_BYTES], after[REGION_HEADER_BYTES], *entries = calloc(count, REGION_ENTRY_BYTES);
    uint64_t header_address = region_header_address(directory->grid_bytes);
    struct mcomp_txn_result result = {0};
    struct mcomp_txn *txn = NULL;
    if (!entries)
        return fail(work, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory");
    region_header_encode(&directory->header, before);
    directory->header.generation++;
    region_header_encode(&directory->header, after);
    enum mcomp_status status = mcomp_txn_begin(work->call.grid, &txn, &work->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_compare(txn, header_address, before, sizeof before, &work->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, header_address, after, sizeof after, &work->error);
    for (size_t i = 0; i < count && status == MCOMP_OK; i++) {
        if (changes[i].after.state != REGION_FREE)
            region_entry_encode(&changes[i].after, entries + i * REGION_ENTRY_BYTES);
        status = mcomp_txn_write(txn, region_entry_address(directory->grid_bytes, changes[i].after.slot),
                                 entries + i * REGION_ENTRY_BYTES, REGION_ENTRY_BYTES, &work->error);
    }
    if (status == MCOMP_OK && part_header)
        status = mcomp_txn_write(txn, changes->after.info.address, part_header, DICT_HEADER_BYTES, &work->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, work->call.timeout_ms, &result, &work->error);
    *raced = result.outcome == MCOMP_TXN_COMPARE_FAILED;
    mcomp_txn_end(txn);
    free(entries);
    return status;
}

/** Changes the entries in one transaction, which also writes `part_header` to the first region, unless that is NULL. */
static enum mcomp_status store_changes(struct relocation *work, const struct entry_change *changes, size_t count,
                                       const uint8_t *part_header)
{
    enum mcomp_status status = MCOMP_OK;
    for (bool raced = count > 0; raced;) {
        struct region_directory directory;
        raced = false;
        status = region_load_directory(&work->call, &directory);
        if (status != MCOMP_OK)
            return status;
        status = is_still_valid(&directory, changes, count)
                     ? commit_changes(work, &directory, changes, count, part_header, &raced)
                     : fail(work, MCOMP_ABORTED, "the region directory keeps changing");
        region_directory_free(&directory);
    }
    return status;
}

/* ---- moving a part to a surviving node ---- */

/** Formats the name of the region that reserves a part's new memory. It borrows the name of the lost node's migration
 *  target: that node cannot migrate now, and once it serves, it drops any such region that a failed move has left. */
static void format_target_name(uint32_t lost_node, char name[MCOMP_REGION_NAME_BYTES])
{
    snprintf(name, MCOMP_REGION_NAME_BYTES, PART_MIGRATION_PREFIX "%" PRIu32, lost_node);
}

/** Drops the target of an interrupted migration or recovery, unless it holds a structure. */
static void drop_target(const struct restore_plan *plan, uint32_t lost_node)
{
    char name[MCOMP_REGION_NAME_BYTES];
    uint8_t header[DICT_HEADER_BYTES];
    struct region_directory directory;
    struct relocation work;
    struct dict dict;
    struct err ignored;
    init_relocation(&work, plan, NULL);
    format_target_name(lost_node, name);
    if (region_load_directory(&work.call, &directory) != MCOMP_OK)
        return;
    for (struct region_entry *entry = directory.entries; entry < directory.entries + directory.count; entry++) {
        if (!entry->is_protected || strcmp(entry->info.name, name) != 0 || !is_on_survivor(&work, entry) ||
            mcomp_read(plan->grid, entry->info.address, header, sizeof header, plan->timeout_ms, NULL) != MCOMP_OK ||
            dict_parse_header(header, entry->info.bytes, &dict, &ignored) == MCOMP_OK)
            continue;
        struct entry_change change = {*entry, *entry};
        change.after.state = entry->state = REGION_DROPPED;
        if (store_changes(&work, &change, 1, NULL) == MCOMP_OK)
            (void)!region_clear_dropped(&work.call, &directory, entry->info.id);
    }
    region_directory_free(&directory);
}

static enum mcomp_status check_unused(struct relocation *work, struct region_span span)
{
    uint64_t used = span.to;
    enum mcomp_status status = region_renew_epochs(&work->call, span.from, span.to - span.from);
    if (status == MCOMP_OK)
        status = region_find_used(&work->call, span.from, span.to, &used);
    return status == MCOMP_OK && used < span.to ? fail(work, MCOMP_ABORTED, "clients keep taking the free memory")
                                                : status;
}

static enum mcomp_status create_target(struct relocation *work, const struct entry_change *change,
                                       struct region_entry *target, bool *raced)
{
    const struct region_span span = entry_span(&change->after);
    struct region_directory directory;
    enum mcomp_status status = region_load_directory(&work->call, &directory);
    if (status != MCOMP_OK)
        return status;
    *target = change->after;
    target->range = (struct hash_range){0};
    target->is_protected = true;
    target->slot = region_find_migration_slot(&directory);
    target->info.id = directory.header.next_id;
    target->info.created_ns = clock_utc_ns();
    format_target_name(get_node(work, &change->before), target->info.name);
    if (target->slot == directory.header.slots)
        status =
            fail(work, MCOMP_FAILED_PRECONDITION, "the region directory is full: drop a region that is not needed");
    else if (region_find(&directory, target->info.name))
        status = fail(work, MCOMP_FAILED_PRECONDITION, "the lost node's region migration/NODE is in the way: drop it");
    else if (region_find_overlap(&directory, span.from, span.to, NULL))
        status = fail(work, MCOMP_ABORTED, "clients keep taking the free memory");
    else
        status = check_unused(work, span);
    if (status == MCOMP_OK)
        status = region_store_entry(&work->call, &directory, target, raced);
    region_directory_free(&directory);
    return status;
}

/** Writes to a surviving node, provided that the region `target` still exists. It may be NULL. */
static enum mcomp_status write_chunk(struct relocation *work, const struct region_entry *target, uint64_t address,
                                     const uint8_t *data, uint64_t bytes)
{
    uint8_t entry[REGION_ENTRY_BYTES];
    struct mcomp_txn *txn = NULL;
    enum mcomp_status status = mcomp_txn_begin(work->call.grid, &txn, &work->error);
    if (status == MCOMP_OK && target) {
        region_entry_encode(target, entry);
        status = mcomp_txn_compare(txn, region_entry_address(mcomp_size(work->call.grid), target->slot), entry,
                                   REGION_ID_BYTES, &work->error);
    }
    if (status == MCOMP_OK)
        status = mcomp_txn_write(txn, address, data, bytes, &work->error);
    if (status == MCOMP_OK)
        status = mcomp_txn_commit(txn, work->call.timeout_ms, NULL, &work->error);
    mcomp_txn_end(txn);
    return status;
}

static bool is_zero(const uint8_t *data, size_t bytes)
{
    return data[0] == 0 && memcmp(data, data + 1, bytes - 1) == 0;
}

static uint64_t get_chunk_bytes(const struct relocation *work)
{
    uint64_t chunk = mcomp_max_message(work->call.grid) / 2;
    return MIN(chunk, CHUNK_BYTES);
}

/** Copies a part from the image, except for its header, which it returns. Writing that makes the part valid. */
static enum mcomp_status copy_part(struct relocation *work, const struct region_entry *target, struct region_span span,
                                   uint8_t header[DICT_HEADER_BYTES])
{
    uint64_t chunk = get_chunk_bytes(work);
    struct err err;
    if (image_read(work->image, span.from, DICT_HEADER_BYTES, header, &err) != MCOMP_OK)
        return region_set_error(&work->call, &err);
    uint8_t *buffer = malloc(chunk);
    if (!buffer)
        return fail(work, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory");
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t at = span.from + DICT_HEADER_BYTES; at < span.to && status == MCOMP_OK; at += chunk) {
        uint64_t bytes = MIN(span.to - at, chunk);
        if (work->plan->stopped(work->plan->arg))
            status = fail(work, MCOMP_CANCELLED, "interrupted");
        else if (image_read(work->image, at, bytes, buffer, &err) != MCOMP_OK)
            status = region_set_error(&work->call, &err);
        else if (!is_zero(buffer, bytes))
            status = write_chunk(work, target, at, buffer, bytes);
    }
    free(buffer);
    return status;
}

static enum mcomp_status move_with_directory(struct relocation *work, const struct entry_change *change)
{
    uint8_t header[DICT_HEADER_BYTES];
    struct region_entry target = {0};
    enum mcomp_status status = MCOMP_OK;
    drop_target(work->plan, get_node(work, &change->before));
    for (bool raced = true; raced && status == MCOMP_OK;)
        status = create_target(work, change, &target, &raced);
    if (status == MCOMP_OK)
        status = copy_part(work, &target, entry_span(&target), header);
    struct entry_change cutover[] = {*change, {target, target}};
    cutover[1].after.state = REGION_FREE;
    if (status == MCOMP_OK)
        status = store_changes(work, cutover, 2, header);
    if (status == MCOMP_OK) /* The request makes the node refresh its name table. */
        return region_renew_epochs(&work->call, target.info.address, target.info.bytes);
    drop_target(work->plan, get_node(work, &change->before));
    return status;
}

/* ---- moving a part while the directory is lost ----
 *
 * No region can be created, so the memory needs no reservation. But an interrupted copy would be data without a name,
 * which bars the survivor from the next attempt. The move file lists what the copy writes, so that it can be erased. */

struct planned_chunk {
    uint64_t address;
    uint32_t bytes, crc;
};

static void format_move_path(const struct restore_plan *plan, char path[PATH_MAX])
{
    snprintf(path, PATH_MAX, "%s/%s", plan->state_directory, plan->move_file);
}

/** Writes the move file. The recovery can do without it, so a failure is only logged. */
static void record_move(struct relocation *work, struct region_span span)
{
    uint64_t chunk = get_chunk_bytes(work), count = 0;
    struct planned_chunk *chunks = calloc((span.to - span.from) / chunk + 1, sizeof *chunks);
    uint8_t *buffer = malloc(chunk);
    struct err err;
    enum mcomp_status status = err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory");
    for (uint64_t at = span.from + DICT_HEADER_BYTES; chunks && buffer && at < span.to; at += chunk) {
        uint32_t bytes = (uint32_t)MIN(span.to - at, chunk);
        status = image_read(work->image, at, bytes, buffer, &err);
        if (status != MCOMP_OK)
            break;
        chunks[count++] = (struct planned_chunk){at, bytes, crc32c(0, buffer, bytes)};
    }
    if (status == MCOMP_OK)
        status = durable_file_write(work->plan->state_directory, work->plan->move_file, chunks, count * sizeof *chunks,
                                    &err);
    if (status != MCOMP_OK)
        log_err(LOG_WARN, "recover", "move", "", &err);
    free(buffer);
    free(chunks);
}

/** Zeroes the chunks that still have the recorded content, unless the part has got its header. */
static enum mcomp_status erase_chunks(struct relocation *work, FILE *file, uint8_t *buffer)
{
    const struct restore_plan *plan = work->plan;
    struct planned_chunk chunk;
    if (fread(&chunk, sizeof chunk, 1, file) != 1)
        return MCOMP_OK;
    uint64_t node = chunk.address / mcomp_segment_size(plan->grid);
    if (node >= plan->nodes || plan->only[node])
        return MCOMP_OK;
    enum mcomp_status status =
        mcomp_read(plan->grid, chunk.address - DICT_HEADER_BYTES, buffer, DICT_HEADER_BYTES, plan->timeout_ms, NULL);
    bool has_more = status == MCOMP_OK && is_zero(buffer, DICT_HEADER_BYTES);
    while (has_more && chunk.bytes > 0 && chunk.bytes <= CHUNK_BYTES) {
        status = mcomp_read(plan->grid, chunk.address, buffer, chunk.bytes, plan->timeout_ms, NULL);
        if (status == MCOMP_OK && !is_zero(buffer, chunk.bytes) && crc32c(0, buffer, chunk.bytes) == chunk.crc)
            status = write_chunk(work, NULL, chunk.address, memset(buffer, 0, chunk.bytes), chunk.bytes);
        has_more = status == MCOMP_OK && fread(&chunk, sizeof chunk, 1, file) == 1;
    }
    return status;
}

static void erase_interrupted_move(const struct restore_plan *plan)
{
    char path[PATH_MAX];
    struct relocation work;
    format_move_path(plan, path);
    FILE *file = fopen(path, "re");
    if (!file)
        return;
    uint8_t *buffer = malloc(CHUNK_BYTES);
    init_relocation(&work, plan, NULL);
    if (buffer && erase_chunks(&work, file, buffer) == MCOMP_OK)
        (void)unlink(path);
    free(buffer);
    fclose(file);
}

static enum mcomp_status move_without_directory(struct relocation *work, struct region_span span)
{
    char path[PATH_MAX];
    uint8_t header[DICT_HEADER_BYTES];
    enum mcomp_status status = check_unused(work, span);
    if (status != MCOMP_OK)
        return status;
    record_move(work, span);
    status = copy_part(work, NULL, span, header);
    if (status == MCOMP_OK)
        status = write_chunk(work, NULL, span.from, header, sizeof header);
    format_move_path(work->plan, path);
    if (status == MCOMP_OK)
        (void)unlink(path);
    return status;
}

/* ---- callbacks ---- */

static enum mcomp_status find_used(const struct restore_plan *plan, uint64_t from, uint64_t to, uint64_t *at,
                                   struct err *err)
{
    struct relocation work;
    init_relocation(&work, plan, NULL);
    enum mcomp_status status = region_find_used(&work.call, from, to, at);
    return status == MCOMP_OK ? status : err_set(err, status, "%s", work.error.text);
}

static void reclaim_memory(const struct restore_plan *plan, uint64_t gap_bytes)
{
    struct reclaim reclaim = {.grid = plan->grid, .nodes = plan->nodes};
    for (uint32_t node = 0; node < plan->nodes; node++) {
        reclaim.is_skipped[node] = plan->only[node];
        if (plan->only[node])
            drop_target(plan, node);
    }
    reclaim_start(&reclaim, (struct reclaim_options){.node = MCOMP_NO_NODE, .is_tight = true, .gap_bytes = gap_bytes});
    (void)reclaim_wait(&reclaim, clock_mono_ns() + RECLAIM_NS);
}

static enum mcomp_status apply_changes(const struct restore_plan *plan, struct image *image,
                                       const struct placement_changes *changes, struct err *err)
{
    struct relocation work;
    /* The parts that stay on lost nodes may take each other's memory, so they change last, and together. */
    struct entry_change *staying = calloc(changes->count, sizeof *staying);
    size_t count = 0;
    enum mcomp_status status = MCOMP_OK;
    if (!staying)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "the node is out of memory");
    init_relocation(&work, plan, image);
    for (size_t i = 0; i < changes->count && status == MCOMP_OK; i++) {
        const struct entry_change *change = &changes->items[i];
        if (change->after.state == REGION_FREE) {
            status = store_changes(&work, change, 1, NULL);
            continue;
        }
        log_line(LOG_INFO, "recover", "move", "", "%s gets %" PRIu64 " bytes at %#" PRIx64 " on node %" PRIu32,
                 change->after.info.name, change->after.info.bytes, change->after.info.address,
                 get_node(&work, &change->after));
        if (!is_on_survivor(&work, &change->after))
            staying[count++] = *change;
        else if (plan->only[mcomp_nodes(plan->grid) - 1])
            status = move_without_directory(&work, entry_span(&change->after));
        else
            status = move_with_directory(&work, change);
    }
    if (status == MCOMP_OK)
        status = store_changes(&work, staying, count, NULL);
    free(staying);
    return status == MCOMP_OK ? status
                              : err_set(err, status, "cannot make space for the snapshot's data: %s", work.error.text);
}

const struct relocator live_relocator = {find_used, reclaim_memory, apply_changes, erase_interrupted_move};
