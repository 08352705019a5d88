/* SPDX-License-Identifier: Apache-2.0 */
#include "restore/placement.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/test_defects.h"
#include "core/regions/entry_copy.h"
#include "core/structures/shrink_record.h"
#include "core/structures/stored_length.h"
#include "restore/parts.h"
#include "restore/rearrange.h"
#include "restore/rebuild.h"
#include "restore/scrub.h"

/* ---- reading directories ---- */

/** Records the status of a source's reads, which tells a failed read from a damaged directory. */
struct checked_source {
    const struct region_source *source;
    enum mcomp_status status;
};

static enum mcomp_status read_checked(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    struct checked_source *checked = self;
    checked->status = checked->source->read(checked->source->self, address, bytes, length, err);
    return checked->status;
}

enum directory_state { DIRECTORY_VALID, DIRECTORY_ABSENT, DIRECTORY_UNUSABLE };

/** Reads a directory. Unless it is valid, yields an empty one. Owns: the caller calls region_directory_free(). */
static enum mcomp_status read_directory(const struct placement *placement, const struct region_source *source,
                                        struct region_directory *directory, enum directory_state *state,
                                        struct err *err)
{
    struct checked_source checked = {.source = source};
    struct region_source wrapper = *source;
    wrapper.read = read_checked;
    wrapper.self = &checked;
    enum mcomp_status status = region_directory_read(directory, &wrapper, err);
    if (status == MCOMP_OK)
        region_directory_index(directory);
    directory->added_nodes = placement->input->nodes - (uint32_t)(source->grid_bytes / source->segment_bytes);
    *state = status == MCOMP_OK ? DIRECTORY_VALID : status == MCOMP_NOT_FOUND ? DIRECTORY_ABSENT : DIRECTORY_UNUSABLE;
    if (status == MCOMP_OK || checked.status != MCOMP_OK || status == MCOMP_RESOURCE_EXHAUSTED ||
        status == MCOMP_ABORTED)
        return status;
    if (*state == DIRECTORY_UNUSABLE && placement->input->tables)
        return err_wrap(err, MCOMP_FAILED_PRECONDITION,
                        "users could get each other's data, so choose 'rewind' or 'empty'; in the %s",
                        source == &placement->input->live ? "grid" : "snapshot");
    directory->header = (struct region_header){.slots = region_default_slots(source->segment_bytes), .next_id = 1};
    if (*state == DIRECTORY_UNUSABLE)
        placement_report(placement, "structures that have migrated since the snapshot may lack data: %s", err->text);
    return MCOMP_OK;
}

static enum mcomp_status load_old_parts(struct placement *placement, struct err *err)
{
    struct part_list *parts = &placement->old_parts;
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < placement->old.count && status == MCOMP_OK; i++) {
        const struct region_entry *entry = &placement->old.entries[i];
        char base_name[MCOMP_REGION_NAME_BYTES];
        struct part part;
        bool found = false;
        if (part_get_base_name(entry, placement->old.segment_bytes, base_name))
            status = part_read(&placement->input->snapshot, &placement->old, entry->info.address, &part, &found, err);
        if (!found)
            continue;
        part.entry = *entry;
        memcpy(part.base_name, base_name, sizeof base_name);
        status = part_list_add(parts, &part, err);
    }
    part_list_set_keys(parts, NULL);
    return status;
}

/* ---- matching current parts with the snapshot's ---- */

/** Returns the snapshot's part that has all keys of the current entry, judging only by names and ranges. Returns NULL
 *  if there is none. */
static const struct part *find_source(const struct placement *placement, const struct region_entry *entry,
                                      const char *base_name)
{
    FOR_EACH_CANDIDATE (i, &placement->old_parts, base_name) {
        const struct part *old = &placement->old_parts.items[i];
        bool has_keys =
            hash_range_is_set(entry->range)
                ? old->keys.first <= entry->range.first && entry->range.last <= old->keys.last &&
                      dict_has_keys(&old->dict)
                : strcmp(old->entry.info.name, entry->info.name) == 0 && !hash_range_is_set(old->dict.range);
        if (has_keys && strcmp(old->base_name, base_name) == 0)
            return old;
    }
    return NULL;
}

/** Determines whether the snapshot's part `old` fits the other parts that the structure has now. It does not if a
 *  dictionary of several parts was dropped and created again, since all parts must have the same seed. */
static enum mcomp_status check_siblings(const struct placement *placement, const struct region_directory *current,
                                        const struct part *old, bool *fits, struct err *err)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    uint32_t parts = 0;
    *fits = !hash_range_is_set(old->keys); /* a region that is only named like a part */
    if (*fits)
        return MCOMP_OK;
    FOR_EACH_CANDIDATE (i, current, old->base_name) {
        const struct region_entry *entry = &current->entries[i];
        if (!part_get_base_name(entry, current->segment_bytes, base_name) || strcmp(base_name, old->base_name) != 0)
            continue;
        parts++;
        if (placement_is_lost(placement, entry->info.address))
            continue;
        struct part sibling;
        bool found;
        enum mcomp_status status =
            part_read(&placement->input->live, current, entry->info.address, &sibling, &found, err);
        *fits = found && sibling.dict.seed == old->dict.seed;
        if (status != MCOMP_OK || found)
            return status;
    }
    bool is_whole = parts == 1 && old->keys.first == 0 && old->keys.last == UINT32_MAX;
    *fits = is_whole ||
            entry_is_same_region(region_find(current, old->base_name), region_find(&placement->old, old->base_name));
    return MCOMP_OK;
}

/** What the snapshot has for a current region. */
struct match {
    char base_name[MCOMP_REGION_NAME_BYTES]; /* empty if the region cannot hold a part */
    const struct part *old;                  /* the part that has its keys, or NULL */
    bool is_usable;                          /* `old` fits the region's siblings */
    bool is_same_structure;                  /* the structure was not dropped and created again */
};

static enum mcomp_status match_region(const struct placement *placement, const struct region_directory *current,
                                      const struct region_entry *entry, struct match *match, struct err *err)
{
    *match = (struct match){0};
    if (!part_get_base_name(entry, current->segment_bytes, match->base_name)) {
        match->base_name[0] = 0;
        return MCOMP_OK;
    }
    const struct part *old = find_source(placement, entry, match->base_name);
    match->is_same_structure =
        entry_is_same_region(region_find(current, match->base_name), region_find(&placement->old, match->base_name));
    /* If it was dropped instead of trusted, its data may be another user's. */
    if (!old || (old->entry.is_suspect && !entry->is_suspect && !match->is_same_structure))
        return MCOMP_OK;
    match->old = old;
    return check_siblings(placement, current, old, &match->is_usable, err);
}

/** Rearranges the surviving directory if a part on a lost node has become too short for the snapshot's data. */
static enum mcomp_status make_space(const struct placement *placement, struct region_directory *current,
                                    struct err *err)
{
    const struct part **sources = calloc(current->count + 1, sizeof(const struct part *));
    if (!sources)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the list of structures");
    enum mcomp_status status = MCOMP_OK;
    bool needs_space = false;
    for (size_t i = 0; i < current->count && status == MCOMP_OK; i++) {
        const struct region_entry *entry = &current->entries[i];
        struct match match = {0};
        if (placement_is_lost(placement, entry->info.address))
            status = match_region(placement, current, entry, &match, err);
        if (!match.is_usable)
            continue;
        bool fits = part_fits(match.old, entry->info.bytes);
        sources[i] = fits || match.is_same_structure ? match.old : NULL;
        needs_space |= !fits && match.is_same_structure;
    }
    if (status == MCOMP_OK && needs_space)
        status = rearrange_parts(placement, current, sources, err);
    free(sources);
    return status;
}

/** Returns true if the recovery has chosen the region's address or length. */
static bool is_changed(const struct placement *placement, const struct region_entry *entry)
{
    const struct placement_changes *changes = placement->input->changes;
    for (size_t i = 0; i < changes->count; i++)
        if (changes->items[i].after.slot == entry->slot)
            return true;
    return false;
}

/* ---- patches ---- */

/** Gives the region of `entry` the data of the snapshot's part `old`, with its current hash range. */
static void fill_part(const struct part *old, const struct region_entry *entry, struct overlay *overlay)
{
    const struct mcomp_region_info *from = &old->entry.info, *to = &entry->info;
    uint64_t copied = MIN(from->bytes, to->bytes);
    bool has_moved = from->address != to->address, has_new_range = !hash_range_equals(old->dict.range, entry->range);
    bool is_shorter = to->bytes < from->bytes && shrink_record_applies(&old->dict);
    uint8_t header[DICT_HEADER_BYTES], copy[REGION_ENTRY_BYTES];
    if (has_moved && !DEFECT(NO_COPY))
        overlay_add_copy(overlay, to->address, copied, from->address);
    overlay_add_zeros(overlay, to->address + copied, to->bytes - copied);
    if (is_shorter && !has_moved)
        overlay_add_zeros(overlay, to->address + copied, from->bytes - copied);
    if (has_new_range && !DEFECT(NO_RANGE)) {
        memcpy(header, old->header, sizeof header);
        dict_set_range(header, entry->range, !hash_range_equals(old->keys, entry->range));
        overlay_add_data(overlay, to->address, sizeof header, header);
    }
    const struct stored_length length = {to->address, to->bytes};
    if (old->stored_bytes && (has_moved || old->stored_bytes > to->bytes))
        overlay_add_data(overlay, to->address + STORED_LENGTH_AT, sizeof length, (const uint8_t *)&length);
    uint64_t shortenings = old->shortenings + 1;
    if (is_shorter)
        overlay_add_data(overlay, to->address + SHRINK_RECORD_AT + offsetof(struct shrink_record, shortenings),
                         sizeof shortenings, (const uint8_t *)&shortenings);
    /* The next recovery may use the same snapshot, and lose the directory. */
    if ((has_moved || has_new_range || is_shorter || (old->has_copy && !entry_is_same_region(&old->entry, entry))) &&
        old->dict.first >= REGION_ENTRY_COPY_AT + sizeof copy) {
        region_entry_encode(entry, copy);
        overlay_add_data(overlay, to->address + REGION_ENTRY_COPY_AT, sizeof copy, copy);
    }
}

/** Reports that a part starts empty, if the snapshot may have some of its keys. */
static void report_unused_data(const struct placement *placement, const struct region_directory *current,
                               const struct region_entry *entry, const char *base_name, bool is_too_short)
{
    bool spans_old_parts =
        hash_range_is_set(entry->range) && part_list_find_structure(&placement->old_parts, base_name) &&
        entry_is_same_region(region_find(current, base_name), region_find(&placement->old, base_name));
    if (is_too_short || spans_old_parts)
        placement_report(placement,
                         "%s starts empty, because the snapshot has no part that fits it: restore %s by name",
                         entry->info.name, base_name);
}

/** Adds the patches for one region that has lost its data. Sets *source to the snapshot's part from which it gets
 *  its data, or to NULL. */
static enum mcomp_status restore_region(const struct placement *placement, const struct region_directory *current,
                                        const struct region_entry *entry, const struct part **source,
                                        struct overlay *overlay, struct err *err)
{
    struct match match;
    *source = NULL;
    enum mcomp_status status = match_region(placement, current, entry, &match, err);
    if (status != MCOMP_OK || !match.base_name[0])
        return status;
    if (match.is_usable && part_fits(match.old, entry->info.bytes)) {
        *source = match.old;
        fill_part(match.old, entry, overlay);
        return MCOMP_OK;
    }
    if (!match.old || match.is_usable)
        report_unused_data(placement, current, entry, match.base_name, match.is_usable);
    const struct region_entry *same_place =
        region_find_overlap(&placement->old, entry->info.address, entry->info.address + 1, NULL);
    /* Unless it holds an application's own data, the region was created or first opened after the snapshot. */
    if (!entry->info.in_place && (!entry_is_same_region(same_place, entry) || is_changed(placement, entry) ||
                                  part_list_find_address(&placement->old_parts, entry->info.address)))
        overlay_add_zeros(overlay, entry->info.address, entry->info.bytes);
    return MCOMP_OK;
}

/** Reports the tables that have replaced one of the snapshot, and may have had parts on lost nodes. */
static void report_replaced_tables(const struct placement *placement, const struct region_directory *current)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    for (const struct region_entry *entry = current->entries; entry < current->entries + current->count; entry++) {
        if (!(placement_has_lost_directory(placement) || placement_is_lost(placement, entry->info.address)) ||
            !part_get_base_name(entry, current->segment_bytes, base_name))
            continue;
        const struct part *old = part_list_find_structure(&placement->old_parts, base_name);
        if (old && dict_kind(&old->dict) == DICTIONARY_TABLE &&
            !entry_is_same_region(region_find(current, base_name), region_find(&placement->old, base_name)))
            placement_report(placement, "%s was replaced after the snapshot, so it may lack rows: restore it by name",
                             base_name);
    }
}

/** Fills the parts that `current` has on lost nodes, and zeroes the snapshot's parts that have left. Otherwise an idle
 *  client could write to the stale copy. */
static enum mcomp_status follow_directory(const struct placement *placement, const struct region_directory *current,
                                          struct overlay *overlay, struct err *err)
{
    const struct part_list *parts = &placement->old_parts;
    bool *stays = calloc(parts->count + 1, sizeof *stays);
    if (!stays)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the list of structures");
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < current->count && status == MCOMP_OK; i++) {
        const struct part *source = NULL;
        if (placement_is_lost(placement, current->entries[i].info.address) ||
            is_changed(placement, &current->entries[i]))
            status = restore_region(placement, current, &current->entries[i], &source, overlay, err);
        if (source && source->entry.info.address == current->entries[i].info.address)
            stays[source - parts->items] = true;
    }
    for (size_t i = 0; i < placement->old.count; i++) {
        const struct region_entry *old = &placement->old.entries[i];
        const struct part *part = part_list_find_address(parts, old->info.address);
        bool has_left = part ? !stays[part - parts->items] : part_is_migration_entry(old);
        if (has_left && !old->info.in_place && placement_is_lost(placement, old->info.address) && !DEFECT(NO_ZEROS))
            overlay_add_zeros(overlay, old->info.address, old->info.bytes);
    }
    if (placement->input->tables && !DEFECT(NO_SCRUB))
        scrub_reassigned_memory(placement, current, stays, overlay);
    free(stays);
    return status;
}

enum mcomp_status placement_adjust(const struct placement_input *input, struct overlay *overlay,
                                   char problem[ERR_TEXT_BYTES], struct err *err)
{
    struct placement placement = {.input = input, .problem = problem};
    struct region_directory current = {0};
    enum directory_state old_state, state = DIRECTORY_UNUSABLE;
    enum mcomp_status status = read_directory(&placement, &input->snapshot, &placement.old, &old_state, err);
    if (status == MCOMP_OK)
        status = load_old_parts(&placement, err);
    if (status == MCOMP_OK && old_state != DIRECTORY_UNUSABLE && placement.old.header.slots > 0) {
        state = DIRECTORY_VALID;
        status = placement_has_lost_directory(&placement)
                     ? rebuild_directory(&placement, &current, overlay, err)
                     : read_directory(&placement, &input->live, &current, &state, err);
    }
    if (status == MCOMP_OK && state == DIRECTORY_VALID && !placement_has_lost_directory(&placement))
        status = make_space(&placement, &current, err);
    if (status == MCOMP_OK && state == DIRECTORY_VALID) {
        report_replaced_tables(&placement, &current);
        status = follow_directory(&placement, &current, overlay, err);
    }
    region_directory_free(&current);
    region_directory_free(&placement.old);
    part_list_free(&placement.old_parts);
    return status == MCOMP_OK && overlay->out_of_memory
               ? err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the recovery")
               : status;
}
