/* SPDX-License-Identifier: Apache-2.0 */
/* A new region takes bytes that are zero, so creating one is a single transaction, and never costs anybody data: whatever has no name and is not zero is taken
 * to be in use. */
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/units.h"
#include "client/regions/epochs.h"
#include "client/regions/handle.h"

#define ALIGNMENT 64u

struct creation {
    struct region_call call;
    struct region_entry entry;    /* the new one */
    struct region_wish wish;
    bool or_open;
    const struct mcomp_region_info *first; /* which has to be there; NULL: none */
    struct region_span *used;     /* owned; in use without a name */
    size_t used_count;
    /* [from, to) was seen to be zero when next_id was this. to = 0: nothing was looked at. */
    struct region_span checked;
    uint64_t checked_next_id;
};

/* ---- what is wanted ---- */

static enum mcomp_status take_array(struct mcomp_region_info *info, const struct mcomp_region_options *options, struct err *err)
{
    uint64_t bytes;
    if (!options->type)
        return MCOMP_OK;
    const char *type = region_type_find(options->type, info->type) ? info->type : options->type;
    enum mcomp_status status = region_array_bytes(type, options->shape, options->dimensions, &bytes, err);
    if (status != MCOMP_OK)
        return status;
    if (info->bytes != 0 && info->bytes != bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the array takes %" PRIu64 " bytes, and the region would have %" PRIu64 ": leave out the size", bytes,
                       info->bytes);
    info->bytes = bytes;
    info->dimensions = options->dimensions;
    for (uint32_t i = 0; i < options->dimensions; i++)
        info->shape[i] = options->shape[i];
    return MCOMP_OK;
}

static enum mcomp_status take_options(struct creation *creation, const char *name, uint64_t bytes, const struct mcomp_region_options *options, struct err *err)
{
    struct mcomp_region_info *info = &creation->entry.info;
    struct mcomp *grid = creation->call.grid;
    enum mcomp_status status = region_check_name(name, err);
    if (status != MCOMP_OK)
        return status;
    snprintf(info->name, sizeof info->name, "%s", name);
    info->bytes = bytes;
    status = take_array(info, options, err);
    if (status != MCOMP_OK)
        return status;
    if (info->bytes == 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "a region needs a size: at least one byte");
    info->alignment = options->alignment ? options->alignment : options->in_place ? 1 : info->bytes >= REGION_PAGE_BYTES ? REGION_PAGE_BYTES : ALIGNMENT;
    if (info->alignment & (info->alignment - 1))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the alignment of %" PRIu64 " is not a power of 2", info->alignment);
    if (options->on_node && options->node >= mcomp_nodes(grid))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "there is no node %" PRIu32 ": the grid has %" PRIu32, options->node, mcomp_nodes(grid));
    if (options->in_place && options->at % info->alignment != 0)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "address 0x%" PRIx64 " is no multiple of the alignment, %" PRIu64, options->at, info->alignment);
    info->in_place = options->in_place != 0;
    info->one_node = options->on_node != 0;
    info->address = options->at;
    info->created_ns = clock_utc_ns();
    creation->entry.state = REGION_IN_USE;
    creation->or_open = options->or_open != 0;
    creation->wish = (struct region_wish){info->bytes, info->alignment, options->on_node ? options->node : MCOMP_NO_NODE};
    return MCOMP_OK;
}

/* ---- where ---- */

/** Has nobody had a part of the checked range since? Regions that came and went meanwhile are not to be seen. */
static bool is_still_zero(const struct creation *creation, const struct region_directory *directory, uint64_t address)
{
    uint64_t came = directory->header.next_id - creation->checked_next_id, there = 0;
    if (creation->checked.to == 0 || creation->checked.from != address)
        return false;
    for (size_t i = 0; i < directory->count; i++)
        there += directory->entries[i].info.id >= creation->checked_next_id;
    return came == there;
}

/** The byte at `at` is in use, and nobody has said by whom: avoid all up to the next page of zeros. */
static enum mcomp_status avoid(struct creation *creation, const struct region_directory *directory, uint64_t at)
{
    struct region_span span = {.from = at / REGION_PAGE_BYTES * REGION_PAGE_BYTES};
    enum mcomp_status status = region_find_unused(&creation->call, at + 1, region_directory_begin(directory), creation->entry.info.bytes, &span.to);
    if (status != MCOMP_OK)
        return status;
    struct region_span *used = reallocarray(creation->used, creation->used_count + 1, sizeof *used);
    if (!used) {
        struct err err;
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
        return region_fail(&creation->call, &err);
    }
    creation->used = used;
    used[creation->used_count++] = span;
    return MCOMP_OK;
}

/** Somewhere it fits and all is zero. *found: there is such a place. */
static enum mcomp_status choose(struct creation *creation, const struct region_directory *directory, bool *found)
{
    uint64_t *address = &creation->entry.info.address, bytes = creation->entry.info.bytes;
    while ((*found = region_place(directory, &creation->wish, creation->used, creation->used_count, address))) {
        uint64_t at;
        if (is_still_zero(creation, directory, *address))
            return MCOMP_OK;
        enum mcomp_status status = region_renew_epochs(&creation->call, *address, bytes);
        if (status == MCOMP_OK)
            status = region_find_used(&creation->call, *address, *address + bytes, &at);
        if (status == MCOMP_OK && at == *address + bytes) {
            creation->checked = (struct region_span){*address, at};
            creation->checked_next_id = directory->header.next_id;
            return MCOMP_OK;
        }
        if (status == MCOMP_OK)
            status = avoid(creation, directory, at);
        if (status != MCOMP_OK)
            return status;
    }
    return MCOMP_OK;
}

/** Are these bytes free to be named? */
static enum mcomp_status check_place(const struct creation *creation, const struct region_directory *directory, struct err *err)
{
    const struct mcomp_region_info *info = &creation->entry.info;
    uint64_t end = region_directory_begin(directory), segment = directory->segment_bytes;
    if (info->address >= end || info->bytes > end - info->address)
        return err_set(err, MCOMP_OUT_OF_RANGE, "a region may take the bytes up to 0x%" PRIx64 ": behind them is the directory, and the end of the grid", end);
    if (info->one_node && (info->address / segment != creation->wish.node || (info->address + info->bytes - 1) / segment != creation->wish.node))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the bytes from 0x%" PRIx64 " on are not all on node %" PRIu32, info->address, creation->wish.node);
    const struct region_entry *other = region_meets(directory, info->address, info->address + info->bytes, NULL);
    if (other && other->state == REGION_IN_USE)
        return err_set(err, MCOMP_ALREADY_EXISTS, "region %s has bytes of this range: it begins at 0x%" PRIx64 " and has %" PRIu64 " bytes", other->info.name,
                       other->info.address, other->info.bytes);
    return MCOMP_OK;
}

static enum mcomp_status fail_room(const struct creation *creation, bool is_full)
{
    const char *hint = creation->used_count ? " (bytes that are not zero count as in use, also where they have no name)" : "";
    char size[UNITS_TEXT_BYTES];
    struct err err;
    if (is_full)
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "the directory of regions is full: drop one that is not needed, or keep several things in one region");
    else if (creation->wish.node != MCOMP_NO_NODE)
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "node %" PRIu32 " has no %s in a row that are free%s: try another node, or drop a region",
                      creation->wish.node, units_format_bytes(creation->entry.info.bytes, size), hint);
    else
        (void)err_set(&err, MCOMP_RESOURCE_EXHAUSTED, "the grid has no %s in a row that are free%s: drop a region that is not needed",
                      units_format_bytes(creation->entry.info.bytes, size),
                      hint);
    return region_fail(&creation->call, &err);
}

/* ---- doing it ---- */

static bool is_same(const struct mcomp_region_info *a, const struct mcomp_region_info *b)
{
    return a->bytes == b->bytes && a->dimensions == b->dimensions && strcmp(a->type, b->type) == 0 && memcmp(a->shape, b->shape, sizeof a->shape) == 0;
}

static enum mcomp_status take_existing(const struct creation *creation, const struct region_entry *entry, struct mcomp_region **region)
{
    struct err err;
    if (creation->or_open && is_same(&entry->info, &creation->entry.info))
        return region_hand_out(&creation->call, entry, region);
    if (creation->or_open)
        (void)err_set(&err, MCOMP_FAILED_PRECONDITION, "region %s exists with another size, type or shape: it has %" PRIu64 " bytes%s%s", entry->info.name,
                      entry->info.bytes, entry->info.type[0] ? " of type " : "", entry->info.type);
    else
        (void)err_set(&err, MCOMP_ALREADY_EXISTS, "region %s exists already: open it, or choose another name", entry->info.name);
    return region_fail(&creation->call, &err);
}

/** One attempt with the directory as it is. *again: somebody changed it, or room was made. */
static enum mcomp_status attempt(struct creation *creation, const struct region_directory *directory, struct mcomp_region **region, bool *again)
{
    struct region_entry *entry = &creation->entry;
    const struct region_entry *existing = region_find(directory, entry->info.name);
    struct err err;
    enum mcomp_status status = MCOMP_OK;
    const struct region_entry *first = creation->first ? region_find(directory, creation->first->name) : NULL;
    if (creation->first && (!first || !region_is_same(&first->info, creation->first))) {
        (void)err_set(&err, MCOMP_ABORTED, "region %s was dropped", creation->first->name);
        return region_fail(&creation->call, &err);
    }
    if (existing)
        return take_existing(creation, existing, region);
    bool found = true, has_remains = false;
    for (size_t i = 0; i < directory->count; i++)
        has_remains |= directory->entries[i].state == REGION_DROPPED;
    entry->place = region_find_free_slot(directory);
    if (entry->info.in_place) {
        if (check_place(creation, directory, &err) != MCOMP_OK)
            return region_fail(&creation->call, &err);
        found = !region_meets(directory, entry->info.address, entry->info.address + entry->info.bytes, NULL);
    } else if (entry->place < directory->header.places) {
        status = choose(creation, directory, &found);
    }
    if (status == MCOMP_OK && found && entry->info.in_place)
        status = region_renew_epochs(&creation->call, entry->info.address, entry->info.bytes);
    if (status != MCOMP_OK)
        return status;
    if (!found || entry->place == directory->header.places) {
        *again = has_remains;
        return has_remains ? region_clear_dropped(&creation->call, directory, 0) : fail_room(creation, found);
    }
    entry->info.id = directory->header.next_id;
    status = region_store(&creation->call, directory, entry, again);
    return status == MCOMP_OK && !*again ? region_hand_out(&creation->call, entry, region) : status;
}

enum mcomp_status mcomp_region_create(struct mcomp *grid, const char *name, uint64_t bytes, const struct mcomp_region_options *options,
                                      struct mcomp_region **region, uint32_t timeout_ms, struct mcomp_error *error)
{
    return region_create_part(grid, name, bytes, options, NULL, region, timeout_ms, error);
}

enum mcomp_status region_create_part(struct mcomp *grid, const char *name, uint64_t bytes, const struct mcomp_region_options *options,
                                     const struct mcomp_region_info *first, struct mcomp_region **region, uint32_t timeout_ms, struct mcomp_error *error)
{
    static const struct mcomp_region_options defaults = {0};
    struct mcomp_error own;
    struct creation creation = {.call = {.grid = grid, .timeout_ms = timeout_ms, .error = error ? error : &own}, .first = first};
    struct err err;
    if (take_options(&creation, name, bytes, options ? options : &defaults, &err) != MCOMP_OK)
        return region_fail(&creation.call, &err);
    enum mcomp_status status = MCOMP_OK;
    for (bool again = true; again && status == MCOMP_OK;) {
        struct region_directory directory;
        again = false;
        status = region_load_or_make(&creation.call, &directory);
        if (status == MCOMP_OK) {
            status = attempt(&creation, &directory, region, &again);
            region_directory_free(&directory);
        }
    }
    free(creation.used);
    return status;
}
