/* SPDX-License-Identifier: Apache-2.0 */
#include "core/regions/move.h"

#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "core/regions/lock_table.h"
#include "core/regions/place.h"

/** Returns the slot count of the new directory. It grows to the default for a new grid only if that overwrites no data
 *  of the old grid. */
static uint32_t choose_slot_count(const struct region_directory *old, const struct region_directory *moved)
{
    struct region_directory usual = *moved;
    uint64_t fit =
        moved->segment_bytes < REGION_PAGE_BYTES ? 0 : (moved->segment_bytes - REGION_PAGE_BYTES) / REGION_ENTRY_BYTES;
    uint32_t slots = old->header.slots;
    usual.header.slots = region_default_slots(moved->segment_bytes);
    if (usual.header.slots > slots && region_directory_start(&usual) >= region_directory_start(old))
        slots = usual.header.slots;
    return (uint32_t)MIN(slots, fit);
}

/* ---- regions that must be on a single node ---- */

/* one segment stripe; the block layout of a dictionary, queue or log depends on this alignment */
#define SHIFT_ALIGNMENT ((uint64_t)64 << 10)

static uint64_t align_up(uint64_t address, const struct region_entry *entry)
{
    uint64_t alignment = region_is_structure_name(entry->info.name) ? SHIFT_ALIGNMENT : entry->info.alignment;
    if (alignment == 0 || alignment > INT64_MAX) /* decoding does not check it */
        alignment = SHIFT_ALIGNMENT;
    return (address + alignment - 1) / alignment * alignment;
}

static uint64_t region_end(const struct region_entry *entry)
{
    return entry->info.address + entry->info.bytes;
}

/** Determines whether a region holds a dictionary, job queue or event log, or is still empty and named like one. The
 *  name alone is not enough, since an application may use it for its own data. */
static enum mcomp_status detect_structure(const struct region_source *old, const struct region_entry *entry,
                                          bool *result, struct err *err)
{
    static const uint8_t zeros[8];
    uint8_t magic[sizeof zeros];
    *result = false;
    if (!region_is_structure_name(entry->info.name) || entry->state != REGION_IN_USE ||
        entry->info.bytes < sizeof magic)
        return MCOMP_OK;
    enum mcomp_status status = old->read(old->self, entry->info.address, magic, sizeof magic, err);
    *result = status == MCOMP_OK && (memcmp(magic, "mcomp", 5) == 0 || memcmp(magic, zeros, sizeof zeros) == 0);
    return status;
}

/** Finds the first nonzero byte in [from, to), ignoring the ranges vacated by moved regions. */
static enum mcomp_status find_used(const struct region_move *move, const struct region_source *old, uint64_t from,
                                   uint64_t to, uint64_t *at, struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (*at = from; status == MCOMP_OK && *at < to;) {
        status = old->find_used(old->self, *at, to, at, err);
        size_t i = 0;
        while (i < move->relocation_count &&
               (*at < move->relocations[i].from || *at >= move->relocations[i].from + move->relocations[i].bytes))
            i++;
        if (i == move->relocation_count)
            break;
        *at = move->relocations[i].from + move->relocations[i].bytes;
    }
    *at = MIN(*at, to);
    return status;
}

/** Finds a new address on `node` for the relocation that was added last, treating its old range as free. Sets *found to
 *  false if there is no space. */
static enum mcomp_status find_space_on_node(const struct region_move *move, const struct region_source *old,
                                            const struct region_directory *moved, uint32_t node,
                                            const struct region_entry *self, bool *found, struct err *err)
{
    struct region_relocation *shift = &move->relocations[move->relocation_count - 1];
    const struct region_span area = region_node_area(moved, node);
    uint64_t at = align_up(area.from, self), end = area.to;
    *found = false;
    while (!*found && at < end && end - at >= shift->bytes) {
        const struct region_entry *other = region_find_overlap(moved, at, at + shift->bytes, self);
        uint64_t used = other ? region_end(other) - 1 : 0;
        enum mcomp_status status = other ? MCOMP_OK : find_used(move, old, at, at + shift->bytes, &used, err);
        if (status != MCOMP_OK)
            return status;
        *found = !other && used == at + shift->bytes;
        shift->to = at;
        at = align_up(used + 1, self);
        /* The entries are mostly sorted, so one pass skips most of them. */
        for (; other && other < moved->entries + moved->count; other++)
            if (other != self && other->info.address < at + shift->bytes && region_end(other) > at)
                at = align_up(region_end(other), self);
    }
    return MCOMP_OK;
}

/** Plans the move of one region, preferring the nodes that it would straddle. */
static enum mcomp_status relocate_region(struct region_move *move, const struct region_source *old,
                                         const struct region_directory *moved, struct region_entry *entry,
                                         struct err *err)
{
    uint32_t nodes = (uint32_t)(moved->grid_bytes / moved->segment_bytes) + moved->added_nodes,
             first = (uint32_t)(entry->info.address / moved->segment_bytes);
    enum mcomp_status status = MCOMP_OK;
    bool found = false;
    move->relocations[move->relocation_count++] =
        (struct region_relocation){.from = entry->info.address, .bytes = entry->info.bytes};
    for (uint32_t i = 0; i < nodes && !found && status == MCOMP_OK; i++)
        status = find_space_on_node(move, old, moved, (first + i) % nodes, entry, &found, err);
    if (found) {
        entry->info.address = move->relocations[move->relocation_count - 1].to;
        entry->info.in_place = false; /* so that dropping the region zeroes its memory */
    } else {
        move->relocation_count--;
        memcpy(move->unplaced_name, entry->info.name, sizeof move->unplaced_name);
    }
    return status;
}

static bool overlaps_directory(const struct region_directory *directory, const struct region_entry *entry)
{
    return entry->info.address < directory->grid_bytes && region_end(entry) > region_directory_start(directory);
}

/** Relocates the structures that would straddle two nodes, or overlap the directory. */
static enum mcomp_status relocate_structures(struct region_move *move, const struct region_source *old,
                                             struct region_directory *moved, struct err *err)
{
    uint64_t segment = moved->segment_bytes;
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < moved->count && status == MCOMP_OK; i++) {
        struct region_entry *entry = &moved->entries[i];
        bool result = false;
        if (entry->info.address / segment != (region_end(entry) - 1) / segment || overlaps_directory(moved, entry))
            status = detect_structure(old, entry, &result, err);
        if (status == MCOMP_OK && result)
            status = relocate_region(move, old, moved, entry, err);
    }
    return status;
}

/* ---- a smaller grid ---- */

static uint64_t total_bytes(const struct region_directory *directory)
{
    return directory->grid_bytes + directory->added_nodes * directory->segment_bytes;
}

/** Checks that all data in [from, to) belongs to a region or to the directory, which may be NULL. */
static enum mcomp_status check_all_named(const struct region_source *old, const struct region_directory *directory,
                                         uint64_t from, uint64_t to, struct err *err)
{
    while (from < to) {
        enum mcomp_status status = old->find_used(old->self, from, to, &from, err);
        if (status != MCOMP_OK || from >= to)
            return status;
        const struct region_entry *owner = directory ? region_find_overlap(directory, from, from + 1, NULL) : NULL;
        if (owner)
            from = region_end(owner);
        else if (directory && from >= region_directory_start(directory) && from < directory->grid_bytes)
            from = directory->grid_bytes;
        else
            return err_set(err, MCOMP_OUT_OF_RANGE, "the data at 0x%llx is in no region, and cannot move",
                           (unsigned long long)from);
    }
    return MCOMP_OK;
}

/** Returns the longest region whose memory the new grid lacks or needs for its directory, or NULL. */
static struct region_entry *find_displaced(struct region_directory *moved)
{
    struct region_entry *longest = NULL;
    for (struct region_entry *entry = moved->entries; entry < moved->entries + moved->count; entry++)
        if ((region_end(entry) > total_bytes(moved) || overlaps_directory(moved, entry)) &&
            (!longest || entry->info.bytes > longest->info.bytes))
            longest = entry;
    return longest;
}

/** Returns true if the region holds no data: it is being dropped, or is the lock table or scratch space of a migration.
 */
static bool is_disposable(const struct region_entry *entry)
{
    static const char prefix[] = "migration/";
    return entry->state != REGION_IN_USE || region_is_lock_table(&entry->info) ||
           (entry->is_protected && strncmp(entry->info.name, prefix, sizeof prefix - 1) == 0);
}

static enum mcomp_status relocate_displaced(struct region_move *move, const struct region_source *old,
                                            struct region_directory *moved, struct err *err)
{
    for (struct region_entry *entry; (entry = find_displaced(moved));) {
        bool is_structure;
        if (entry == region_find_placeholder(moved) ||
            (is_disposable(entry) && entry->info.address >= total_bytes(moved))) {
            *entry = moved->entries[--moved->count];
            continue;
        }
        if (detect_structure(old, entry, &is_structure, err) != MCOMP_OK)
            return err->code;
        if (entry->info.in_place && !is_structure)
            return err_set(err, MCOMP_OUT_OF_RANGE, "the region %s has a fixed address", entry->info.name);
        if (relocate_region(move, old, moved, entry, err) != MCOMP_OK)
            return err->code;
        if (move->unplaced_name[0])
            break;
        move->plain_count += !is_structure;
    }
    return MCOMP_OK;
}

/* ---- regions on added nodes ---- */

uint64_t region_newest_creation_ns(const struct region_directory *directory)
{
    uint64_t newest_ns = 0;
    for (size_t i = 0; i < directory->count; i++)
        newest_ns = MAX(directory->entries[i].info.created_ns, newest_ns);
    return newest_ns;
}

/** Finds zeroed memory for the placeholder on the directory's node. Errors: ALREADY_EXISTS if there is none; those of
 *  `old`. */
static enum mcomp_status place_placeholder(const struct region_move *move, const struct region_source *old,
                                           const struct region_directory *moved, uint64_t *address, struct err *err)
{
    uint64_t end = region_directory_start(moved);
    for (*address = moved->grid_bytes - moved->segment_bytes; *address + REGION_PLACEHOLDER_BYTES <= end;) {
        uint64_t to = *address + REGION_PLACEHOLDER_BYTES;
        const struct region_entry *other = region_find_overlap(moved, *address, to, NULL);
        uint64_t used = other ? region_end(other) - 1 : to;
        enum mcomp_status status = other || !old->find_used ? MCOMP_OK : find_used(move, old, *address, to, &used, err);
        if (status != MCOMP_OK || (!other && used == to))
            return status;
        *address = (used / REGION_PLACEHOLDER_BYTES + 1) * REGION_PLACEHOLDER_BYTES;
    }
    return err_set(err, MCOMP_ALREADY_EXISTS,
                   "node %u has no space for the region %s, which regions on added nodes need",
                   (unsigned)(moved->grid_bytes / moved->segment_bytes - 1), REGION_PLACEHOLDER_NAME);
}

/** Replaces the placeholder with one on the directory's new node, if any region needs it, and makes exactly the entries
 *  after the directory extended. */
static enum mcomp_status update_extended_entries(const struct region_move *move, const struct region_source *old,
                                                 struct region_directory *moved, struct err *err)
{
    const struct region_entry *previous = region_find_placeholder(moved);
    if (previous)
        moved->entries[previous - moved->entries] = moved->entries[--moved->count];
    if (region_find_overlap(moved, moved->grid_bytes, UINT64_MAX, NULL)) {
        struct region_entry placeholder = region_placeholder_entry(moved->header.next_id++);
        placeholder.info.created_ns = region_newest_creation_ns(moved);
        placeholder.slot = region_find_migration_slot(moved);
        if (placeholder.slot == moved->header.slots || region_find(moved, REGION_PLACEHOLDER_NAME))
            return err_set(err, MCOMP_ALREADY_EXISTS,
                           "the region directory cannot take the region %s, which regions on added nodes need",
                           REGION_PLACEHOLDER_NAME);
        enum mcomp_status status = place_placeholder(move, old, moved, &placeholder.info.address, err);
        if (status != MCOMP_OK)
            return status;
        moved->entries[moved->count++] = placeholder;
        moved->header.used = placeholder.slot < moved->header.used ? moved->header.used : placeholder.slot + 1;
    }
    for (size_t i = 0; i < moved->count; i++) {
        bool has_placeholder = region_set_address(moved, &moved->entries[i], moved->entries[i].info.address);
        MC_ASSERT(has_placeholder);
    }
    return MCOMP_OK;
}

/* ---- the plan ---- */

static enum mcomp_status build_plan(struct region_move *move, const struct region_source *source,
                                    const struct region_directory *old, struct region_directory *moved, bool is_smaller,
                                    struct err *err)
{
    moved->header.generation++;
    moved->header.slots = choose_slot_count(old, moved);
    if (moved->header.slots < old->header.used)
        return err_set(err, MCOMP_FAILED_PRECONDITION,
                       "the region directory has %u entries, and a node of this grid has space for only %u",
                       (unsigned)old->header.used, (unsigned)moved->header.slots);
    move->relocations = calloc(moved->count + 1, sizeof *move->relocations);
    if (!move->relocations)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    enum mcomp_status status = is_smaller ? relocate_displaced(move, source, moved, err) : MCOMP_OK;
    if (status == MCOMP_OK && source->find_used)
        status = relocate_structures(move, source, moved, err);
    if (status == MCOMP_OK && is_smaller && move->unplaced_name[0])
        return err_set(err, MCOMP_OUT_OF_RANGE, "no node has space for the region %s", move->unplaced_name);
    if (status != MCOMP_OK || (!is_smaller && moved->grid_bytes == source->grid_bytes &&
                               moved->header.slots == old->header.slots && move->relocation_count == 0 &&
                               (moved->segment_bytes == source->segment_bytes || !region_find_placeholder(moved))))
        return status;
    status = update_extended_entries(move, source, moved, err);
    if (status != MCOMP_OK)
        return status;
    const struct region_entry *obstacle =
        region_find_overlap(moved, region_directory_start(moved), moved->grid_bytes, NULL);
    if (obstacle)
        return err_set(err, MCOMP_ALREADY_EXISTS,
                       "the region %s is at the end of node %u, where the region directory belongs",
                       obstacle->info.name, (unsigned)(moved->grid_bytes / moved->segment_bytes - 1));
    move->old_begin = region_directory_start(old);
    move->old_end = source->grid_bytes;
    move->begin = region_directory_start(moved);
    move->end = moved->grid_bytes;
    move->bytes = region_directory_encode(moved);
    return move->bytes ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
}

/** Plans the move. `old_total_bytes` is 0 unless the new grid is smaller. */
static enum mcomp_status read_and_plan(struct region_move *move, const struct region_source *source,
                                       uint64_t old_total_bytes, uint64_t grid_bytes, uint64_t segment_bytes,
                                       uint32_t added_nodes, struct err *err)
{
    struct region_directory old;
    *move = (struct region_move){0};
    uint64_t end = grid_bytes + added_nodes * segment_bytes;
    enum mcomp_status status = region_directory_read(&old, source, err);
    if (status == MCOMP_NOT_FOUND && check_all_named(source, NULL, end, old_total_bytes, err) != MCOMP_OK)
        return err->code;
    if (status != MCOMP_OK)
        return status;
    struct region_directory moved = old;
    moved.grid_bytes = grid_bytes;
    moved.segment_bytes = segment_bytes;
    moved.added_nodes = added_nodes;
    status = check_all_named(source, &old, end, old_total_bytes, err);
    if (status == MCOMP_OK)
        status = build_plan(move, source, &old, &moved, old_total_bytes != 0, err);
    region_directory_free(&old);
    if (status != MCOMP_OK)
        region_move_free(move);
    return status;
}

enum mcomp_status region_move_plan(struct region_move *move, const struct region_source *old, uint64_t grid_bytes,
                                   uint64_t segment_bytes, uint32_t added_nodes, struct err *err)
{
    return read_and_plan(move, old, 0, grid_bytes, segment_bytes, added_nodes, err);
}

enum mcomp_status region_move_plan_smaller(struct region_move *move, const struct region_source *old,
                                           uint64_t old_total_bytes, uint64_t grid_bytes, uint64_t segment_bytes,
                                           uint32_t added_nodes, struct err *err)
{
    enum mcomp_status status = read_and_plan(move, old, old_total_bytes, grid_bytes, segment_bytes, added_nodes, err);
    if (status == MCOMP_OK && (status = region_move_check_target(move, old, err)) != MCOMP_OK)
        region_move_free(move);
    if (status != MCOMP_OUT_OF_RANGE && status != MCOMP_ALREADY_EXISTS)
        return status;
    const struct err cause = *err;
    uint64_t new_total_bytes = grid_bytes + added_nodes * segment_bytes;
    return err_set(
        err, MCOMP_OUT_OF_RANGE,
        "its array of %llu bytes does not fit into this grid of %llu, because %s: raise segment_size or nodes in mcomp.cfg, or add nodes",
        (unsigned long long)old_total_bytes, (unsigned long long)new_total_bytes, cause.text);
}

enum mcomp_status region_move_check_target(const struct region_move *move, const struct region_source *old,
                                           struct err *err)
{
    const struct region_span before = {move->begin, MIN(move->end, move->old_begin)};
    const struct region_span after = {MAX(move->begin, move->old_end), move->end};
    const struct region_span spans[] = {before, after};
    for (size_t i = 0; i < sizeof spans / sizeof *spans; i++) {
        uint64_t used;
        enum mcomp_status status = find_used(move, old, spans[i].from, spans[i].to, &used, err);
        if (status != MCOMP_OK)
            return status;
        if (used < spans[i].to)
            return err_set(err, MCOMP_ALREADY_EXISTS,
                           "the byte at 0x%llx, where the region directory belongs, is not zero",
                           (unsigned long long)used);
    }
    return MCOMP_OK;
}

void region_move_free(struct region_move *move)
{
    free(move->bytes);
    free(move->relocations);
    *move = (struct region_move){0};
}

/* ---- applying the plan ---- */

/** Clips [*from, *to) to [address, address + length). Returns false if the result is empty. */
static bool clip_range(uint64_t address, uint64_t length, uint64_t *from, uint64_t *to)
{
    *from = MAX(*from, address);
    *to = MIN(*to, address + length);
    return *from < *to;
}

enum mcomp_status region_move_apply(const struct region_move *move, const struct region_source *old, uint64_t address,
                                    uint64_t length, uint8_t *bytes, struct err *err)
{
    uint64_t from = move->old_begin, to = move->old_end;
    enum mcomp_status status = MCOMP_OK;
    if (clip_range(address, length, &from, &to))
        memset(bytes + (from - address), 0, to - from);
    for (size_t i = 0; i < move->relocation_count; i++) {
        from = move->relocations[i].from;
        to = from + move->relocations[i].bytes;
        if (clip_range(address, length, &from, &to))
            memset(bytes + (from - address), 0, to - from);
    }
    for (size_t i = 0; i < move->relocation_count && status == MCOMP_OK; i++) {
        from = move->relocations[i].to;
        to = from + move->relocations[i].bytes;
        if (clip_range(address, length, &from, &to))
            status = old->read(old->self, move->relocations[i].from + (from - move->relocations[i].to),
                               bytes + (from - address), to - from, err);
    }
    from = move->begin;
    to = move->end;
    if (clip_range(address, length, &from, &to))
        memcpy(bytes + (from - address), move->bytes + (from - move->begin), to - from);
    return status;
}

/** Rounds [from, to) to whole pages, and cuts off the part before `address`. Replaces [*begin, *end) with the result if
 *  that starts earlier. */
static void keep_earliest_range(uint64_t address, uint64_t from, uint64_t to, uint64_t *begin, uint64_t *end)
{
    from = from / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
    to = (to + REGION_PAGE_BYTES - 1) / REGION_PAGE_BYTES * REGION_PAGE_BYTES;
    from = MAX(from, address);
    if (from >= to || from >= *begin)
        return;
    *begin = from;
    *end = to;
}

uint64_t region_move_next_range(const struct region_move *move, uint64_t address, uint64_t *end)
{
    uint64_t begin = UINT64_MAX;
    *end = UINT64_MAX;
    keep_earliest_range(address, move->old_begin, move->old_end, &begin, end);
    keep_earliest_range(address, move->begin, move->end, &begin, end);
    for (size_t i = 0; i < move->relocation_count; i++) {
        keep_earliest_range(address, move->relocations[i].from, move->relocations[i].from + move->relocations[i].bytes,
                            &begin, end);
        keep_earliest_range(address, move->relocations[i].to, move->relocations[i].to + move->relocations[i].bytes,
                            &begin, end);
    }
    return begin;
}
