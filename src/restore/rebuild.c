/* SPDX-License-Identifier: Apache-2.0 */
/* Entries are added in this order, and an entry is left out if it collides with an earlier one:
 *   1. the parts on surviving nodes;
 *   2. the snapshot's parts on lost nodes, at their old address, for keys that no survivor has;
 *   3. the snapshot's other regions;
 *   4. regions in gaps of lost nodes, or else of survivors, for the keys that are still missing.
 * With rights by name, the survivors' name tables replace the snapshot's entries for their memory. Their plain regions
 * are added before all these, and their regions that should hold a part but do not, after them.
 * Clients refuse a dictionary whose ranges have a hole. So if a surviving part's dictionary is left with one, the steps
 * are repeated, and structures without a surviving part, which may have been dropped, get only the space that is
 * left. */
#include "restore/rebuild.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/test_defects.h"
#include "core/regions/lock_table.h"
#include "core/regions/move.h"
#include "restore/gaps.h"
#include "restore/survivors.h"

#define NO_SLOT UINT32_MAX
#define ID_MAX (UINT64_C(1) << 62) /* higher ids in an entry copy are replaced, so that next_id cannot overflow */
#define EMPTY_PART_BYTES (UINT64_C(1) << 20) /* length of a part that starts empty */
#define LISTED_NODES_MAX 4u                  /* node numbers in one warning */
#define ALL_KEYS ((struct hash_range){0, UINT32_MAX})

/** Selects structures by whether they have a part on a surviving node. */
enum selection { WITH_SURVIVOR = 1, WITHOUT_SURVIVOR = 2, ALL_STRUCTURES = 3 };

struct rebuild {
    const struct placement *placement;
    struct part_list survivors;
    struct gap_finder gaps;
    struct region_directory *directory; /* its entries are not sorted; room for header.slots of them */
    bool is_full;                       /* an entry has found no slot */
};

/* ---- entries ---- */

static bool belongs_to(const struct rebuild *rebuild, const struct region_entry *entry, const char *base_name)
{
    char base_of_entry[MCOMP_REGION_NAME_BYTES];
    return part_get_base_name(entry, rebuild->directory->segment_bytes, base_of_entry) &&
           strcmp(base_of_entry, base_name) == 0;
}

/** Returns true if a surviving part of the dictionary has a hash range. Then all its parts need one. */
static bool has_ranged_survivor(const struct rebuild *rebuild, const char *base_name)
{
    FOR_EACH_CANDIDATE (i, &rebuild->survivors, base_name)
        if (hash_range_is_set(rebuild->survivors.items[i].dict.range) &&
            strcmp(rebuild->survivors.items[i].base_name, base_name) == 0)
            return true;
    return false;
}

/** Names a part with a hash range. The lowest keys are always in the first region. Others keep their number if it is
 *  free. Returns false if none is. */
static bool name_ranged_part(const struct rebuild *rebuild, const char *base_name, struct region_entry *entry)
{
    struct err ignored;
    uint32_t number = region_parse_part_name(entry->info.name, NULL);
    if (entry->range.first == 0)
        return region_format_part_name(base_name, 0, entry->info.name, &ignored) == MCOMP_OK;
    entry->info.one_node = true; /* as region_part_number() requires */
    entry->info.in_place = false;
    entry->info.alignment = MAX(entry->info.alignment, REGION_PART_ALIGNMENT);
    if (number > 0 && !region_find(rebuild->directory, entry->info.name))
        return true;
    for (number = 1; number < REGION_DICT_PARTS_MAX; number++) {
        if (region_format_part_name(base_name, number, entry->info.name, &ignored) != MCOMP_OK)
            return false;
        if (!region_find(rebuild->directory, entry->info.name) &&
            !region_find(&rebuild->placement->old, entry->info.name))
            return true;
    }
    return false;
}

/** Returns true if another region has some of this one's memory. The lock table and its aliases may share theirs. */
static bool is_memory_taken(const struct region_directory *directory, const struct mcomp_region_info *info)
{
    for (size_t i = 0; i < directory->count; i++) {
        const struct mcomp_region_info *other = &directory->entries[i].info;
        if (other->address < info->address + info->bytes && info->address < other->address + other->bytes &&
            !region_is_alias_of(info, other) && !region_is_alias_of(other, info))
            return true;
    }
    return false;
}

/** Adds an entry. Returns false if its name or memory is taken, or the directory is full. Ids and slots are made unique
 *  later. */
static bool add_entry(struct rebuild *rebuild, const struct region_entry *entry)
{
    struct region_directory *directory = rebuild->directory;
    bool overlaps = is_memory_taken(directory, &entry->info) && !DEFECT(NO_OVERLAP);
    if (overlaps || (entry->state == REGION_IN_USE && region_find(directory, entry->info.name)))
        return false;
    if (entry->info.address < directory->grid_bytes && entry_span(entry).to > region_directory_start(directory)) {
        if (entry->state == REGION_IN_USE && !entry->is_protected && !region_is_structure_name(entry->info.name) &&
            !region_is_lock_table(&entry->info))
            placement_report(rebuild->placement,
                             "the region %s is left out, because the enlarged region directory has its memory",
                             entry->info.name);
        return false;
    }
    if (directory->count == directory->header.slots) {
        rebuild->is_full = true;
        placement_report(rebuild->placement, "the region %s has lost its name, because the region directory is full",
                         entry->info.name);
        return false;
    }
    name_index_append(directory->index, entry->info.name);
    directory->entries[directory->count++] = *entry;
    return true;
}

static bool add_part(struct rebuild *rebuild, const char *base_name, struct region_entry entry)
{
    return (!hash_range_is_set(entry.range) || name_ranged_part(rebuild, base_name, &entry)) &&
           add_entry(rebuild, &entry);
}

static void add_survivors(struct rebuild *rebuild)
{
    for (size_t i = 0; i < rebuild->survivors.count; i++) {
        const struct part *part = &rebuild->survivors.items[i];
        struct region_entry entry = part->entry;
        if (has_ranged_survivor(rebuild, part->base_name))
            entry.range = part->keys;
        (void)add_part(rebuild, part->base_name, entry);
    }
}

/** Returns true if the snapshot's entry is superseded by the parts that are added separately. */
static bool is_superseded(const struct rebuild *rebuild, const struct region_entry *entry)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    const struct placement *placement = rebuild->placement;
    if (part_is_migration_entry(entry)) /* On a survivor it stays, so that the migration thread zeroes its memory. */
        return placement_is_lost(placement, entry->info.address);
    if (!part_get_base_name(entry, placement->old.segment_bytes, base_name))
        return false;
    return part_list_find_address(&placement->old_parts, entry->info.address) || hash_range_is_set(entry->range) ||
           has_ranged_survivor(rebuild, base_name);
}

/** Checks a snapshot's entry against the name tables. Returns false if a table replaces it. If a node of its memory has
 *  no table, makes it suspect. */
static bool verify_old_entry(const struct placement *placement, struct region_entry *entry)
{
    const uint64_t segment = placement->old.segment_bytes;
    for (uint64_t address = entry->info.address / segment * segment; address < entry_span(entry).to;
         address += segment) {
        if (placement_is_lost(placement, address))
            continue;
        /* The memory of a dropped region or of a migration would be zeroed unasked, although it may hold newer data. */
        if (placement_table_state(placement, address) == TABLE_PRESENT || entry->state != REGION_IN_USE ||
            part_is_migration_entry(entry))
            return false;
        entry->is_suspect = true;
    }
    return true;
}

static void add_other_regions(struct rebuild *rebuild)
{
    const struct placement *placement = rebuild->placement;
    for (size_t i = 0; i < placement->old.count; i++) {
        struct region_entry entry = placement->old.entries[i];
        if (!is_superseded(rebuild, &entry) &&
            (!placement->input->tables || DEFECT(NO_VERIFY) || verify_old_entry(placement, &entry)))
            (void)add_entry(rebuild, &entry);
    }
}

/** Adds the name tables' regions that cannot hold a part. */
static void add_listed_plain_regions(struct rebuild *rebuild)
{
    const struct name_tables *tables = rebuild->placement->input->tables;
    char base_name[MCOMP_REGION_NAME_BYTES];
    for (size_t i = 0; tables && i < tables->count && !DEFECT(NO_VERIFY); i++)
        if (!part_get_base_name(&tables->entries[i], rebuild->directory->segment_bytes, base_name) &&
            !part_is_migration_entry(&tables->entries[i]))
            (void)add_entry(rebuild, &tables->entries[i]);
}

/** Adds the name tables' remaining regions: those of migrations, and those of structures without a usable header,
 *  unless they would damage a dictionary. */
static void add_listed_remainder(struct rebuild *rebuild)
{
    const struct name_tables *tables = rebuild->placement->input->tables;
    char base_name[MCOMP_REGION_NAME_BYTES];
    for (size_t i = 0; tables && i < tables->count; i++) {
        const struct region_entry *entry = &tables->entries[i];
        bool fits = part_is_migration_entry(entry);
        if (part_get_base_name(entry, rebuild->directory->segment_bytes, base_name)) {
            const struct region_entry *first = region_find(rebuild->directory, base_name);
            fits = !hash_range_is_set(entry->range) &&
                   (first ? !hash_range_is_set(first->range) : strcmp(base_name, entry->info.name) == 0);
        }
        if (fits)
            (void)add_entry(rebuild, entry);
    }
}

/** Gives the survivors that have grown in place their unused blocks, up to the next region. */
static enum mcomp_status add_spare_blocks(struct rebuild *rebuild, struct err *err)
{
    struct region_directory *directory = rebuild->directory;
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < directory->count && status == MCOMP_OK; i++) {
        struct region_entry *entry = &directory->entries[i];
        const struct part *part = part_list_find_address(&rebuild->survivors, entry->info.address);
        if (!part || !part->has_outgrown)
            continue;
        uint64_t limit = region_node_area(directory, (uint32_t)(entry->info.address / directory->segment_bytes)).to;
        for (const struct region_entry *next;
             (next = region_find_overlap(directory, entry_span(entry).to, limit, entry));)
            limit = next->info.address;
        status = survivor_add_spare_blocks(rebuild->placement, part, limit, entry, err);
    }
    return status;
}

/* ---- gaps ---- */

/** Sets the address of `entry` to a gap of its length on the lowest lost node that has one, or to GAP_NONE. `like` is
 *  as in gap_find(). */
static enum mcomp_status find_gap(struct rebuild *rebuild, const struct region_entry *like, struct region_entry *entry,
                                  struct err *err)
{
    const struct placement_input *input = rebuild->placement->input;
    struct region_spec spec = {entry->info.bytes, REGION_PART_ALIGNMENT, 0};
    enum mcomp_status status = MCOMP_OK;
    entry->info.address = GAP_NONE;
    for (; spec.node < input->nodes && status == MCOMP_OK && entry->info.address == GAP_NONE; spec.node++)
        if (input->lost[spec.node])
            status = gap_find(&rebuild->gaps, &spec, 0, like, &entry->info.address, err);
    return status;
}

/** Looks for a gap on the surviving nodes, after find_gap() has found none for the snapshot's part `old`. */
static enum mcomp_status find_gap_on_survivor(struct rebuild *rebuild, const struct part *old,
                                              struct region_entry *entry, struct err *err)
{
    const struct placement_input *input = rebuild->placement->input;
    uint32_t nodes =
        input->nodes - (part_may_use_added_nodes(rebuild->placement, entry, old) ? 0 : rebuild->directory->added_nodes);
    struct region_spec spec = {entry->info.bytes, REGION_PART_ALIGNMENT, 0};
    enum mcomp_status status = MCOMP_OK;
    /* One of several parts without hash ranges never changes its node, so it was dropped. */
    if (!hash_range_is_set(entry->range) && !hash_range_equals(old->keys, ALL_KEYS))
        return MCOMP_OK;
    for (; spec.node < nodes && status == MCOMP_OK && entry->info.address == GAP_NONE; spec.node++)
        if (!input->lost[spec.node])
            status = gap_find(&rebuild->gaps, &spec, 0, &old->entry, &entry->info.address, err);
    return status;
}

/** Adds the placeholder, if there is none and a region is on an added node. Errors: RESOURCE_EXHAUSTED; those of the
 *  snapshot. */
static enum mcomp_status add_placeholder(struct rebuild *rebuild, struct err *err)
{
    const struct region_directory *directory = rebuild->directory;
    const struct region_spec spec = {REGION_PLACEHOLDER_BYTES, REGION_PLACEHOLDER_BYTES,
                                     (uint32_t)(directory->grid_bytes / directory->segment_bytes) - 1};
    struct region_entry entry = region_placeholder_entry(0);
    entry.info.created_ns = region_newest_creation_ns(directory);
    if (region_find_placeholder(directory) || !region_find_overlap(directory, directory->grid_bytes, UINT64_MAX, NULL))
        return MCOMP_OK;
    enum mcomp_status status = gap_find(&rebuild->gaps, &spec, 0, NULL, &entry.info.address, err);
    if (status != MCOMP_OK || (entry.info.address != GAP_NONE && add_entry(rebuild, &entry)))
        return status;
    return err_set(
        err, MCOMP_RESOURCE_EXHAUSTED,
        "the snapshot leaves no space for the region %s, which the regions on added nodes need: rewind all nodes",
        REGION_PLACEHOLDER_NAME);
}

static void report_no_space(const struct rebuild *rebuild, const char *base_name)
{
    placement_report(rebuild->placement,
                     "the grid has no space for %s, so it lacks data: restore it by name from the snapshot", base_name);
}

/** Adds a part in a gap, with the length of `entry` if possible. `old` has its data, or is NULL if it starts empty. */
static enum mcomp_status add_part_in_gap(struct rebuild *rebuild, const char *base_name, struct region_entry entry,
                                         const struct part *old, struct err *err)
{
    const struct region_entry like = entry;
    uint64_t least_bytes = old ? part_used_bytes(old) : PART_EMPTY_BYTES_MIN;
    enum mcomp_status status = find_gap(rebuild, &like, &entry, err);
    if (status == MCOMP_OK && entry.info.address == GAP_NONE && least_bytes < entry.info.bytes) {
        entry.info.bytes = least_bytes;
        status = find_gap(rebuild, &like, &entry, err);
    }
    if (status == MCOMP_OK && entry.info.address == GAP_NONE && old) {
        entry.info.bytes = part_least_bytes(old);
        status = find_gap_on_survivor(rebuild, old, &entry, err);
    }
    if (status != MCOMP_OK)
        return status;
    entry.info.alignment = REGION_PART_ALIGNMENT;
    entry.info.in_place = false;
    if (entry.info.address == GAP_NONE || !add_part(rebuild, base_name, entry))
        report_no_space(rebuild, base_name);
    else if (!placement_is_lost(rebuild->placement, entry.info.address))
        status = placement_add_change(rebuild->placement, &like, &entry, err);
    return status == MCOMP_OK ? add_placeholder(rebuild, err) : status;
}

/* ---- missing keys ---- */

/** Finds the first range within `keys`, from the hash *next on, that no entry of the dictionary covers. Advances *next.
 *  Returns false if there is none. */
static bool next_missing_range(const struct rebuild *rebuild, const char *base_name, struct hash_range keys,
                               uint64_t *next, struct hash_range *missing)
{
    const struct region_directory *directory = rebuild->directory;
    for (*next = MAX(*next, keys.first); *next <= keys.last;) {
        uint64_t first = *next, end = keys.last + UINT64_C(1);
        FOR_EACH_CANDIDATE (i, directory, base_name) {
            const struct region_entry *entry = &directory->entries[i];
            if (*next != first || !hash_range_is_set(entry->range) || entry->range.last < first ||
                !belongs_to(rebuild, entry, base_name))
                continue;
            if (entry->range.first <= first)
                *next = entry->range.last + UINT64_C(1);
            else if (entry->range.first < end)
                end = entry->range.first;
        }
        if (*next != first)
            continue;
        *next = end;
        *missing = (struct hash_range){(uint32_t)first, (uint32_t)(end - 1)};
        if (missing->first < missing->last)
            return true;
    }
    return false;
}

/** Finds the next entry that the snapshot's part needs for keys that are missing. `next` is a cursor that starts at 0.
 *  Returns false if there is none. */
static bool next_missing_entry(const struct rebuild *rebuild, const struct part *old, uint64_t *next,
                               struct region_entry *entry)
{
    const struct part *survivor = part_list_find_structure(&rebuild->survivors, old->base_name);
    *entry = old->entry;
    /* The structure was dropped, and another one has its name. */
    if (survivor && survivor->dict.seed != old->dict.seed)
        return false;
    if (!hash_range_is_set(old->dict.range) && !has_ranged_survivor(rebuild, old->base_name))
        return (*next)++ == 0 && !region_find(rebuild->directory, entry->info.name);
    if (!next_missing_range(rebuild, old->base_name, old->keys, next, &entry->range))
        return false;
    if (entry->range.first != old->keys.first) /* A split leaves the region's identity with the lower keys. */
        entry->info.id = 0;
    return true;
}

static bool is_selected(const struct rebuild *rebuild, const char *base_name, enum selection selection)
{
    return selection & (part_list_find_structure(&rebuild->survivors, base_name) ? WITH_SURVIVOR : WITHOUT_SURVIVOR);
}

static void add_parts_in_place(struct rebuild *rebuild, enum selection selection)
{
    const struct part_list *parts = &rebuild->placement->old_parts;
    for (size_t i = 0; i < parts->count; i++) {
        struct region_entry entry;
        uint64_t next = 0;
        if (is_selected(rebuild, parts->items[i].base_name, selection) &&
            placement_is_lost(rebuild->placement, parts->items[i].entry.info.address) &&
            next_missing_entry(rebuild, &parts->items[i], &next, &entry))
            (void)add_part(rebuild, parts->items[i].base_name, entry);
    }
}

static enum mcomp_status add_parts_in_gaps(struct rebuild *rebuild, enum selection selection, struct err *err)
{
    const struct part_list *parts = &rebuild->placement->old_parts;
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < parts->count; i++) {
        struct region_entry entry;
        if (!is_selected(rebuild, parts->items[i].base_name, selection) || DEFECT(NO_GAP))
            continue;
        for (uint64_t next = 0; status == MCOMP_OK && next_missing_entry(rebuild, &parts->items[i], &next, &entry);)
            status = add_part_in_gap(rebuild, parts->items[i].base_name, entry, &parts->items[i], err);
    }
    return status;
}

/** Adds empty regions for the keys of split dictionaries that the snapshot does not have either. Clients initialize
 *  them. */
static enum mcomp_status add_empty_parts(struct rebuild *rebuild, struct err *err)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0, count = rebuild->directory->count; i < count; i++) {
        struct region_entry entry = rebuild->directory->entries[i];
        if (!hash_range_is_set(entry.range) ||
            !part_get_base_name(&entry, rebuild->directory->segment_bytes, base_name))
            continue;
        entry.info.id = 0;
        entry.info.bytes = EMPTY_PART_BYTES;
        for (uint64_t next = 0;
             status == MCOMP_OK && next_missing_range(rebuild, base_name, ALL_KEYS, &next, &entry.range);)
            status = add_part_in_gap(rebuild, base_name, entry, NULL, err);
    }
    return status;
}

/** Finds a selected dictionary whose ranges have a hole. Returns false if there is none. */
static bool find_incomplete(const struct rebuild *rebuild, enum selection selection,
                            char base_name[MCOMP_REGION_NAME_BYTES])
{
    for (size_t i = 0; i < rebuild->directory->count; i++) {
        const struct region_entry *entry = &rebuild->directory->entries[i];
        struct hash_range missing;
        uint64_t next = 0;
        if (hash_range_is_set(entry->range) &&
            part_get_base_name(entry, rebuild->directory->segment_bytes, base_name) &&
            is_selected(rebuild, base_name, selection) &&
            next_missing_range(rebuild, base_name, ALL_KEYS, &next, &missing))
            return true;
    }
    return false;
}

/** Removes the dictionaries that have a hole and no surviving part. The snapshot still has all that they held. */
static void remove_incomplete(struct rebuild *rebuild)
{
    struct region_directory *directory = rebuild->directory;
    char base_name[MCOMP_REGION_NAME_BYTES];
    while (find_incomplete(rebuild, WITHOUT_SURVIVOR, base_name)) {
        report_no_space(rebuild, base_name);
        for (size_t i = directory->count; i-- > 0;)
            if (belongs_to(rebuild, &directory->entries[i], base_name))
                directory->entries[i] = directory->entries[--directory->count];
        region_directory_index(directory);
    }
}

static enum mcomp_status fill_gaps(struct rebuild *rebuild, enum selection selection, struct err *err)
{
    enum mcomp_status status = add_parts_in_gaps(rebuild, selection, err);
    return status == MCOMP_OK ? add_empty_parts(rebuild, err) : status;
}

/** Adds all entries to an empty directory. The snapshot's parts of the `preferred` structures get their space first. */
static enum mcomp_status add_all_entries(struct rebuild *rebuild, enum selection preferred, struct err *err)
{
    rebuild->directory->count = 0;
    region_directory_index(rebuild->directory);
    rebuild->placement->input->changes->count = 0;
    add_listed_plain_regions(rebuild);
    add_survivors(rebuild);
    add_parts_in_place(rebuild, preferred);
    add_other_regions(rebuild);
    enum mcomp_status status = add_spare_blocks(rebuild, err);
    if (status == MCOMP_OK)
        status = add_placeholder(rebuild, err);
    if (status == MCOMP_OK)
        status = fill_gaps(rebuild, preferred, err);
    if (status == MCOMP_OK && preferred != ALL_STRUCTURES) {
        add_parts_in_place(rebuild, WITHOUT_SURVIVOR);
        status = add_placeholder(rebuild, err);
        if (status == MCOMP_OK)
            status = fill_gaps(rebuild, WITHOUT_SURVIVOR, err);
    }
    remove_incomplete(rebuild);
    add_listed_remainder(rebuild);
    return status == MCOMP_OK ? add_placeholder(rebuild, err) : status;
}

/* ---- the result ---- */

/** Returns the snapshot's entry for the same region, or NULL. */
static const struct region_entry *find_same_region(const struct region_directory *old, const struct region_entry *entry)
{
    FOR_EACH_CANDIDATE (i, old, entry->info.name)
        if (old->entries[i].info.id == entry->info.id && strcmp(old->entries[i].info.name, entry->info.name) == 0)
            return &old->entries[i];
    return NULL;
}

static bool is_id_taken(const struct region_directory *directory, const struct region_entry *entry)
{
    for (size_t i = 0; i < directory->count; i++)
        if (directory->entries[i].slot != NO_SLOT && directory->entries[i].info.id == entry->info.id)
            return true;
    return false;
}

static bool is_slot_taken(const struct region_directory *directory, uint32_t slot)
{
    for (size_t i = 0; i < directory->count; i++)
        if (directory->entries[i].slot == slot)
            return true;
    return false;
}

/** Gives the entry the slot of `earlier`, which may be NULL, unless it has one, or that slot or its id is taken. */
static void keep_slot(const struct region_directory *directory, struct region_entry *entry,
                      const struct region_entry *earlier)
{
    if (earlier && entry->slot == NO_SLOT && earlier->slot < directory->header.slots &&
        !is_slot_taken(directory, earlier->slot) && !is_id_taken(directory, entry))
        entry->slot = earlier->slot;
}

/** Gives each entry a unique id and slot, and the placeholder's address. Regions of the name tables and of the snapshot
 *  keep theirs, so that clients' handles stay valid. */
static void number_entries(const struct placement *placement, struct region_directory *directory)
{
    const struct name_tables *tables = placement->input->tables;
    struct region_header *header = &directory->header;
    for (size_t i = 0; i < directory->count; i++)
        directory->entries[i].slot = NO_SLOT;
    for (size_t i = 0; tables && i < directory->count; i++) {
        struct region_entry *entry = &directory->entries[i];
        const struct region_entry *listed =
            name_tables_find_overlap(tables, entry->info.address, entry->info.address + 1);
        keep_slot(directory, entry, entry_is_same_region(listed, entry) && entry->info.id < ID_MAX ? listed : NULL);
    }
    for (size_t i = 0; i < directory->count; i++) {
        struct region_entry *entry = &directory->entries[i];
        keep_slot(directory, entry, find_same_region(&placement->old, entry));
        if (entry->info.id >= header->next_id && entry->info.id < ID_MAX)
            header->next_id = entry->info.id + 1;
    }
    for (size_t i = 0; i < directory->count; i++) {
        struct region_entry *entry = &directory->entries[i];
        if (entry->slot == NO_SLOT) {
            if (entry->info.id == 0 || entry->info.id >= ID_MAX || is_id_taken(directory, entry))
                entry->info.id = header->next_id++;
            entry->slot = region_find_migration_slot(directory);
        }
        header->used = entry->slot < header->used ? header->used : entry->slot + 1;
        bool has_placeholder = region_set_address(directory, entry, entry->info.address);
        MC_ASSERT(has_placeholder);
    }
}

/** Gives the changes their final entries, and removes those of dictionaries that were left out. */
static void update_changes(struct placement_changes *changes, const struct region_directory *directory)
{
    for (size_t i = changes->count; i-- > 0;) {
        uint64_t address = changes->items[i].after.info.address;
        const struct region_entry *entry = region_find_overlap(directory, address, address + 1, NULL);
        if (entry)
            changes->items[i].after = *entry;
        else
            changes->items[i] = changes->items[--changes->count];
    }
}

/** Reports the surviving nodes without a name table, since nothing else shows that regions are missing there. */
static void report_missing_tables(const struct placement *placement)
{
    const struct placement_input *input = placement->input;
    char list[64] = "";
    size_t length = 0, count = 0;
    for (uint32_t node = 0; input->tables && node < input->nodes; node++) {
        if (input->lost[node] || input->tables->state[node] == TABLE_PRESENT)
            continue;
        if (count < LISTED_NODES_MAX)
            length += (size_t)snprintf(list + length, sizeof list - length, "%s%" PRIu32, count ? ", " : "", node);
        count++;
    }
    if (count)
        placement_report(
            placement,
            "node%s %s%s could not report %s regions: any that are not suspect now have lost their names, but not their data",
            count > 1 ? "s" : "", list, count > LISTED_NODES_MAX ? " and more" : "", count > 1 ? "their" : "its");
}

static void report_suspects(const struct placement *placement, const struct region_directory *directory)
{
    size_t count = 0;
    for (size_t i = 0; i < directory->count; i++)
        count += directory->entries[i].is_suspect && directory->entries[i].state == REGION_IN_USE;
    if (count)
        placement_report(
            placement,
            "%zu region%s suspect, and closed to users with names: see 'mcomp region list', then run 'mcomp region trust NAME' or "
            "'mcomp region drop NAME'",
            count, count == 1 ? " is" : "s are");
}

static enum mcomp_status add_to_overlay(const struct region_directory *old, struct region_directory *directory,
                                        struct overlay *overlay, struct err *err)
{
    uint64_t start = region_directory_start(directory), length = directory->grid_bytes - start;
    uint8_t *before = region_directory_encode(old), *after = region_directory_encode(directory);
    bool has_memory = before && after;
    if (has_memory && (old->header.slots != directory->header.slots || memcmp(before, after, length) != 0)) {
        directory->header.generation++;
        region_header_encode(&directory->header, after + (region_header_address(directory->grid_bytes) - start));
        overlay_add_data(overlay, start, length, after);
    }
    free(before);
    free(after);
    return has_memory ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
}

enum mcomp_status rebuild_directory(const struct placement *placement, struct region_directory *directory,
                                    struct overlay *overlay, struct err *err)
{
    struct rebuild rebuild = {
        .placement = placement, .directory = directory, .gaps = {.placement = placement, .directory = directory}};
    char base_name[MCOMP_REGION_NAME_BYTES];
    *directory = placement->old;
    directory->count = 0;
    directory->index = NULL;
    uint32_t max_slots = region_configured_slots(directory->segment_bytes, placement->input->max_regions);
    if (max_slots <= REGION_SLOTS_DEFAULT || max_slots < directory->header.slots)
        max_slots = directory->header.slots;
    directory->entries = calloc(max_slots + 1, sizeof *directory->entries);
    if (!directory->entries)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory for the region directory");
    report_missing_tables(placement);
    enum mcomp_status status = survivors_find(placement, &rebuild.survivors, err);
    size_t reported = strlen(placement->problem);
    if (status == MCOMP_OK)
        status = add_all_entries(&rebuild, ALL_STRUCTURES, err);
    if (rebuild.is_full && directory->header.slots < max_slots) { /* It was enlarged after the snapshot. */
        placement->problem[reported] = 0;
        directory->header.slots = max_slots;
        status = add_all_entries(&rebuild, ALL_STRUCTURES, err);
    }
    if (status == MCOMP_OK && find_incomplete(&rebuild, WITH_SURVIVOR, base_name)) {
        placement->problem[reported] = 0;
        status = add_all_entries(&rebuild, WITH_SURVIVOR, err);
    }
    if (status == MCOMP_OK && find_incomplete(&rebuild, WITH_SURVIVOR, base_name))
        status = err_set(err, MCOMP_RESOURCE_EXHAUSTED,
                         "the snapshot leaves no space on the lost nodes for the missing parts of %s: rewind all nodes",
                         base_name);
    part_list_free(&rebuild.survivors);
    if (status != MCOMP_OK)
        return status;
    number_entries(placement, directory);
    update_changes(placement->input->changes, directory);
    report_suspects(placement, directory);
    return add_to_overlay(&placement->old, directory, overlay, err);
}
