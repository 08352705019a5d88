/* SPDX-License-Identifier: Apache-2.0 */
#include "unit/restore/model_grid.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "core/regions/entry_copy.h"

#define PAGE REGION_PAGE_BYTES
#define INITIAL_BYTES (MODEL_INITIAL_NODES * MODEL_SEGMENT_BYTES)
#define PART_BYTES (UINT64_C(3) * DICT_BLOCK_BYTES)
#define MIGRATION_NAME "migration/0"

/* ---- memory ---- */

static bool is_touched(const struct model_grid *grid, uint64_t address)
{
    return grid->pages[address / PAGE / 64] >> (address / PAGE % 64) & 1;
}

void model_store(struct model_grid *grid, uint64_t address, const void *data, uint64_t bytes)
{
    memmove(grid->bytes + address, data, bytes);
    for (uint64_t page = address / PAGE; page * PAGE < address + bytes; page++)
        grid->pages[page / 64] |= UINT64_C(1) << page % 64;
}

/** Copies whole pages, or zeroes them if `from` is NULL. */
static void copy_pages(struct model_grid *to, uint64_t address, const struct model_grid *from, uint64_t from_address,
                       uint64_t bytes)
{
    for (uint64_t at = 0; at < bytes; at += PAGE) {
        if (from && is_touched(from, from_address + at)) {
            model_store(to, address + at, from->bytes + from_address + at, PAGE);
        } else if (is_touched(to, address + at)) {
            memset(to->bytes + address + at, 0, PAGE);
            to->pages[(address + at) / PAGE / 64] &= ~(UINT64_C(1) << (address + at) / PAGE % 64);
        }
    }
}

static enum mcomp_status read_bytes(void *self, uint64_t address, void *bytes, size_t length, struct err *err UNUSED)
{
    MC_ASSERT(address + length <= MODEL_BYTES);
    memcpy(bytes, ((const struct model_grid *)self)->bytes + address, length);
    return MCOMP_OK;
}

static uint64_t first_nonzero(const struct model_grid *grid, uint64_t from, uint64_t to)
{
    static const uint8_t zeros[PAGE];
    for (uint64_t end; from < to; from = end) {
        end = (from / PAGE + 1) * PAGE < to ? (from / PAGE + 1) * PAGE : to;
        if (!is_touched(grid, from) || memcmp(grid->bytes + from, zeros, end - from) == 0)
            continue;
        while (!grid->bytes[from])
            from++;
        return from;
    }
    return to;
}

static enum mcomp_status find_used(void *self, uint64_t from, uint64_t to, uint64_t *at, struct err *err UNUSED)
{
    *at = first_nonzero(self, from, to);
    return MCOMP_OK;
}

static struct region_source source_of(const struct model_grid *grid)
{
    return (struct region_source){.grid_bytes = INITIAL_BYTES,
                                  .segment_bytes = MODEL_SEGMENT_BYTES,
                                  .atomic_bytes = UINT64_MAX,
                                  .read = read_bytes,
                                  .find_used = find_used,
                                  .self = (void *)grid};
}

/* ---- the directory ---- */

static bool load_directory(struct model_grid *grid)
{
    const struct region_source source = source_of(grid);
    struct err err;
    region_directory_free(&grid->directory);
    bool is_valid = region_directory_read(&grid->directory, &source, &err) == MCOMP_OK;
    grid->directory.added_nodes = MODEL_NODES - MODEL_INITIAL_NODES;
    return is_valid;
}

static void store_header(struct model_grid *grid)
{
    uint8_t bytes[REGION_HEADER_BYTES];
    grid->directory.header.generation++;
    region_header_encode(&grid->directory.header, bytes);
    model_store(grid, region_header_address(INITIAL_BYTES), bytes, sizeof bytes);
    bool is_valid = load_directory(grid);
    MC_ASSERT(is_valid);
}

static void store_entry(struct model_grid *grid, struct region_entry entry, bool with_copy)
{
    uint8_t bytes[REGION_ENTRY_BYTES] = {0};
    if (entry.state != REGION_FREE)
        region_entry_encode(&entry, bytes);
    model_store(grid, region_entry_address(INITIAL_BYTES, entry.slot), bytes, sizeof bytes);
    if (with_copy)
        model_store(grid, entry.info.address + REGION_ENTRY_COPY_AT, bytes, sizeof bytes);
    grid->directory.header.used =
        entry.slot < grid->directory.header.used ? grid->directory.header.used : entry.slot + 1;
    store_header(grid);
}

static bool is_free(const struct model_grid *grid, uint64_t from, uint64_t to)
{
    return to <= region_node_area(&grid->directory, (uint32_t)(from / MODEL_SEGMENT_BYTES)).to &&
           !region_find_overlap(&grid->directory, from, to, NULL) && first_nonzero(grid, from, to) == to;
}

/** Adds a region at the lowest free address of the node. */
static bool add_region(struct model_grid *grid, struct region_entry *entry, uint32_t node)
{
    uint64_t address = node * MODEL_SEGMENT_BYTES, end = address + MODEL_SEGMENT_BYTES;
    while (address < end && !is_free(grid, address, address + entry->info.bytes))
        address += REGION_PART_ALIGNMENT;
    if (address == end || !region_set_address(&grid->directory, entry, address))
        return false;
    entry->slot = region_find_migration_slot(&grid->directory);
    entry->info.id = grid->directory.header.next_id++;
    store_entry(grid, *entry, false);
    return true;
}

static struct region_entry part_entry(uint64_t bytes, uint64_t created_ns)
{
    return (struct region_entry){
        .state = REGION_IN_USE,
        .info = {.bytes = bytes, .alignment = REGION_PART_ALIGNMENT, .one_node = 1, .created_ns = created_ns}};
}

void model_open(struct model_grid *grid)
{
    *grid = (struct model_grid){.bytes = calloc(1, MODEL_BYTES),
                                .directory.header = {.slots = region_default_slots(MODEL_SEGMENT_BYTES), .next_id = 1}};
    MC_ASSERT(grid->bytes);
    store_header(grid);
}

void model_close(struct model_grid *grid)
{
    region_directory_free(&grid->directory);
    free(grid->bytes);
}

void model_copy(struct model_grid *to, const struct model_grid *from)
{
    copy_pages(to, 0, from, 0, MODEL_BYTES);
    bool is_valid = load_directory(to);
    MC_ASSERT(is_valid);
}

/* ---- plain regions ---- */

bool model_create_region(struct model_grid *grid, const char *name, uint32_t node, uint64_t bytes, uint64_t created_ns)
{
    struct region_entry entry = part_entry(bytes, created_ns);
    model_drop(grid, name);
    snprintf(entry.info.name, sizeof entry.info.name, "%s", name);
    return add_region(grid, &entry, node);
}

bool model_extend(struct model_grid *grid, const struct region_entry *region, uint64_t bytes)
{
    struct region_entry entry = *region;
    uint64_t end = entry.info.address + entry.info.bytes;
    if (end % MODEL_SEGMENT_BYTES == 0 || !is_free(grid, end, end + bytes))
        return false;
    entry.info.bytes += bytes;
    store_entry(grid, entry, false);
    return true;
}

void model_store_entry(struct model_grid *grid, struct region_entry entry)
{
    store_entry(grid, entry, false);
}

/* ---- dictionaries ---- */

static void init_part(struct model_grid *grid, const struct region_entry *entry, uint64_t seed, uint32_t parts)
{
    uint8_t header[DICT_HEADER_BYTES];
    const struct dict_options options = {.parts = parts, .range = entry->range};
    bool fits = dict_init_header(header, entry->info.bytes, entry->info.address,
                                 hash_range_toggle_id(entry->range, seed), &options);
    MC_ASSERT(fits);
    model_store(grid, entry->info.address, header, sizeof header);
}

bool model_create(struct model_grid *grid, const char *name, uint32_t node, uint32_t parts, uint64_t seed)
{
    struct err err;
    model_drop(grid, name);
    for (uint32_t i = 0; i < parts; i++) {
        struct region_entry entry = part_entry(PART_BYTES, seed);
        if (region_format_part_name(name, i, entry.info.name, &err) != MCOMP_OK ||
            !add_region(grid, &entry, (node + i) % MODEL_INITIAL_NODES)) {
            model_drop(grid, name);
            return false;
        }
        init_part(grid, &entry, seed, i == 0 ? parts : 1);
    }
    return true;
}

void model_drop(struct model_grid *grid, const char *name)
{
    char base_name[MCOMP_REGION_NAME_BYTES];
    for (size_t i = grid->directory.count; i-- > 0;) {
        const struct region_entry *entry = &grid->directory.entries[i];
        if (strcmp(region_part_number(&entry->info, base_name) ? base_name : entry->info.name, name) != 0)
            continue;
        copy_pages(grid, entry->info.address, NULL, 0, entry->info.bytes);
        store_entry(grid, (struct region_entry){.slot = entry->slot}, false);
    }
}

bool model_parse(const struct model_grid *grid, const struct region_entry *part, struct dict *dict)
{
    struct err err;
    return dict_parse_header(grid->bytes + part->info.address, part->info.bytes, dict, &err) == MCOMP_OK;
}

static uint32_t key_hash(uint32_t key)
{
    return (uint32_t)(((uint64_t)key << 32) / MODEL_KEYS);
}

const struct region_entry *model_find_part(const struct model_grid *grid, const char *name, uint32_t key)
{
    struct region_parts parts;
    struct dict first;
    struct err err;
    if (region_list_parts(&grid->directory, name, &parts, &err) != MCOMP_OK ||
        !model_parse(grid, parts.entry[0], &first))
        return NULL;
    for (uint32_t i = 0; i < parts.count; i++) {
        const struct region_entry *entry = parts.entry[i];
        uint32_t number = region_parse_part_name(entry->info.name, NULL);
        if (hash_range_contains(parts.is_ranged ? entry->range : hash_range_of_equal_part(number, first.parts),
                                key_hash(key)))
            return entry;
    }
    return NULL;
}

static uint64_t value_address(const struct model_grid *grid, const struct region_entry *part, uint32_t key)
{
    struct dict dict;
    bool is_valid = model_parse(grid, part, &dict);
    MC_ASSERT(is_valid);
    return part->info.address + dict_block_offset(&dict, dict.used - 1) + key * sizeof(uint64_t);
}

uint64_t model_get(const struct model_grid *grid, const struct region_entry *part, uint32_t key)
{
    uint64_t value;
    memcpy(&value, grid->bytes + value_address(grid, part, key), sizeof value);
    return value;
}

void model_put(struct model_grid *grid, const struct region_entry *part, uint32_t key, uint64_t value)
{
    model_store(grid, value_address(grid, part, key), &value, sizeof value);
}

bool model_grow(struct model_grid *grid, const struct region_entry *part)
{
    struct region_entry entry = *part;
    struct dict dict;
    uint64_t end = entry.info.address + entry.info.bytes, values = value_address(grid, part, 0);
    if (end % MODEL_SEGMENT_BYTES == 0 || !is_free(grid, end, end + DICT_BLOCK_BYTES) ||
        !model_parse(grid, part, &dict))
        return false;
    entry.info.bytes += DICT_BLOCK_BYTES;
    store_entry(grid, entry, false);
    dict_set_used(grid->bytes + entry.info.address, dict.used);
    copy_pages(grid, value_address(grid, &entry, 0), grid, values, PAGE);
    return true;
}

/* ---- migrations ---- */

bool model_begin_migration(struct model_grid *grid, const struct region_entry *part, uint32_t node)
{
    struct region_entry target = part_entry(part->info.bytes, 1), placeholder = region_placeholder_entry(0);
    model_drop(grid, MIGRATION_NAME);
    if (node >= MODEL_INITIAL_NODES && !region_find_placeholder(&grid->directory) &&
        !add_region(grid, &placeholder, MODEL_DIRECTORY_NODE))
        return false;
    snprintf(target.info.name, sizeof target.info.name, MIGRATION_NAME);
    target.is_protected = true;
    if (!add_region(grid, &target, node))
        return false;
    model_store(grid, target.info.address, "a token", sizeof "a token");
    return true;
}

static void set_range(struct model_grid *grid, struct region_entry *entry, struct hash_range range)
{
    entry->range = range;
    entry->is_protected = true;
    dict_set_range(grid->bytes + entry->info.address, range, true);
}

/** Gives all parts of a dictionary their ranges, without entry copies. Returns false if a part is missing. */
static bool convert_to_ranges(struct model_grid *grid, const char *name)
{
    struct region_entry entries[MODEL_INITIAL_NODES];
    struct region_parts parts;
    struct dict first;
    struct err err;
    if (region_list_parts(&grid->directory, name, &parts, &err) != MCOMP_OK ||
        !model_parse(grid, parts.entry[0], &first))
        return false;
    if (parts.is_ranged || parts.count != first.parts)
        return parts.is_ranged;
    for (uint32_t i = 0; i < parts.count; i++)
        entries[i] = *parts.entry[i];
    for (uint32_t i = 0; i < parts.count; i++) {
        set_range(grid, &entries[i], hash_range_of_equal_part(i, parts.count));
        store_entry(grid, entries[i], false);
    }
    return true;
}

static void finish_split(struct model_grid *grid, const char *name, struct region_entry source,
                         struct region_entry target)
{
    struct err err;
    uint32_t middle = source.range.first + (source.range.last - source.range.first) / 2, number = 1;
    while (region_format_part_name(name, number, target.info.name, &err) == MCOMP_OK &&
           region_find(&grid->directory, target.info.name))
        number++;
    set_range(grid, &target, (struct hash_range){middle + 1, source.range.last});
    set_range(grid, &source, (struct hash_range){source.range.first, middle});
    store_entry(grid, source, true);
    store_entry(grid, target, true);
}

static void finish_move(struct model_grid *grid, struct region_entry source, struct region_entry target)
{
    uint64_t from = source.info.address;
    bool is_placed = region_set_address(&grid->directory, &source, target.info.address) &&
                     region_set_address(&grid->directory, &target, from);
    MC_ASSERT(is_placed);
    target.is_protected = true;
    model_store(grid, from, "a tombstone", sizeof "a tombstone");
    store_entry(grid, source, true);
    store_entry(grid, target, false);
}

bool model_cut_over(struct model_grid *grid, const char *name, uint32_t key, bool split)
{
    const struct region_entry *part = model_find_part(grid, name, key),
                              *target = region_find(&grid->directory, MIGRATION_NAME);
    struct dict first;
    if (!part || !target || part->info.bytes != target->info.bytes ||
        memcmp(grid->bytes + target->info.address, "a token", sizeof "a token") != 0 ||
        (split && hash_range_is_set(part->range) && part->range.last - part->range.first < key_hash(1)) ||
        !model_parse(grid, region_find(&grid->directory, name), &first) ||
        ((split || first.parts > 1) && !convert_to_ranges(grid, name)))
        return false;
    part = model_find_part(grid, name, key);
    target = region_find(&grid->directory, MIGRATION_NAME);
    copy_pages(grid, target->info.address, grid, part->info.address, part->info.bytes);
    if (split)
        finish_split(grid, name, *part, *target);
    else
        finish_move(grid, *part, *target);
    return true;
}

/* ---- recovery ---- */

/** The running grid during a recovery. */
struct live {
    struct model_grid *grid;
    const bool *lost;
};

static enum mcomp_status read_live(void *self, uint64_t address, void *bytes, size_t length, struct err *err)
{
    const struct live *live = self;
    if (live->lost[address / MODEL_SEGMENT_BYTES])
        return err_set(err, MCOMP_UNAVAILABLE, "the node has lost its memory");
    return read_bytes(live->grid, address, bytes, length, err);
}

static enum mcomp_status read_words(void *self, uint64_t address, uint64_t stride, size_t count, uint64_t *words,
                                    struct err *err)
{
    enum mcomp_status status = MCOMP_OK;
    for (size_t i = 0; i < count && status == MCOMP_OK; i++)
        status = read_live(self, address + i * stride, &words[i], sizeof *words, err);
    return status;
}

/** Applies the overlay to the pages that it says it changes. Returns false if one is on a surviving node. */
static bool apply_overlay(struct model_grid *grid, const struct overlay *overlay, const struct placement_input *input)
{
    static const uint8_t zeros[PAGE];
    uint8_t page[PAGE];
    struct err err;
    for (uint64_t at = 0, end; (at = overlay_next_range(overlay, at, &end)) != UINT64_MAX;) {
        for (; at < end; at += PAGE) {
            memcpy(page, is_touched(grid, at) ? grid->bytes + at : zeros, PAGE);
            if (!input->lost[at / MODEL_SEGMENT_BYTES] ||
                overlay_apply(overlay, &input->snapshot, at, PAGE, page, &err) != MCOMP_OK)
                return false;
            if (is_touched(grid, at) || memcmp(page, zeros, PAGE) != 0)
                model_store(grid, at, page, PAGE);
        }
    }
    return true;
}

static void init_empty_parts(struct model_grid *grid)
{
    static uint64_t next_seed = UINT64_C(1) << 40;
    char name[MCOMP_REGION_NAME_BYTES];
    struct region_parts parts;
    struct dict dict;
    struct err err;
    for (size_t i = 0; i < grid->directory.count; i++) {
        const struct region_entry *entry = &grid->directory.entries[i];
        uint64_t seed = next_seed++;
        if (!region_part_number(&entry->info, name))
            memcpy(name, entry->info.name, sizeof name);
        if (!region_is_structure_name(name) || grid->bytes[entry->info.address] ||
            region_list_parts(&grid->directory, name, &parts, &err) != MCOMP_OK)
            continue;
        for (uint32_t j = 0; j < parts.count; j++)
            seed = model_parse(grid, parts.entry[j], &dict) ? dict.seed : seed;
        init_part(grid, entry, seed, entry == parts.entry[0] ? parts.count : 1);
    }
}

static bool recover(struct model_grid *grid, const struct model_grid *snapshot, unsigned lost_mask,
                    const struct placement_rights *rights, const struct name_tables *tables,
                    char problem[ERR_TEXT_BYTES])
{
    bool lost[MODEL_NODES];
    struct live live = {grid, lost};
    struct placement_changes changes = {0};
    struct placement_input input = {.snapshot = source_of(snapshot),
                                    .live = source_of(grid),
                                    .read_words = read_words,
                                    .nodes = MODEL_NODES,
                                    .lost = lost,
                                    .rights = rights,
                                    .tables = tables,
                                    .changes = &changes};
    struct overlay overlay = {0};
    struct err err;
    input.live.read = read_live;
    input.live.find_used = NULL;
    input.live.self = &live;
    for (uint32_t node = 0; node < MODEL_NODES; node++) {
        lost[node] = lost_mask >> node & 1;
        if (lost[node])
            copy_pages(grid, node * MODEL_SEGMENT_BYTES, snapshot, node * MODEL_SEGMENT_BYTES, MODEL_SEGMENT_BYTES);
    }
    problem[0] = 0;
    bool is_done = placement_adjust(&input, &overlay, problem, &err) == MCOMP_OK && changes.count == 0 &&
                   apply_overlay(grid, &overlay, &input) && load_directory(grid);
    free(changes.items);
    overlay_free(&overlay);
    if (is_done)
        init_empty_parts(grid);
    return is_done;
}

bool model_recover(struct model_grid *grid, const struct model_grid *snapshot, unsigned lost,
                   const struct placement_rights *rights, char problem[ERR_TEXT_BYTES])
{
    return recover(grid, snapshot, lost, rights, NULL, problem);
}

bool model_recover_with_tables(struct model_grid *grid, const struct model_grid *snapshot, unsigned lost,
                               const struct name_tables *tables, char problem[ERR_TEXT_BYTES])
{
    return recover(grid, snapshot, lost, NULL, tables, problem);
}

void model_get_tables(const struct model_grid *grid, unsigned nodes, struct name_tables *tables)
{
    struct err err;
    for (uint32_t node = 0; node < MODEL_NODES; node++) {
        if (!(nodes >> node & 1))
            continue;
        tables->state[node] = TABLE_PRESENT;
        for (size_t i = 0; i < grid->directory.count; i++) {
            const struct region_entry *entry = &grid->directory.entries[i];
            bool is_on_node = entry->info.address < (node + 1) * MODEL_SEGMENT_BYTES &&
                              entry->info.address + entry->info.bytes > node * MODEL_SEGMENT_BYTES;
            enum mcomp_status status = is_on_node ? name_tables_add(tables, entry, &err) : MCOMP_OK;
            MC_ASSERT(status == MCOMP_OK);
        }
    }
}
