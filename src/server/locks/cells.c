/* SPDX-License-Identifier: Apache-2.0 */
#include "server/locks/cells.h"

#include <sched.h>
#include <stdlib.h>

#include "base/clock.h"
#include "base/le.h"
#include "base/limits.h"
#include "base/lock_guard.h"
#include "base/minmax.h"
#include "server/names/directory/cache.h"
#include "storage/segment/txn/transaction.h"

#define BUSY_ATTEMPTS 50u         /* Other requests hold a stripe for microseconds, and a client retries after 10 ms. */
#define ANNOUNCED_MAX 1024u       /* With this many announced names, all count as announced. */
#define RESERVE_DIVISOR 8u        /* The last cells, this fraction of all, are divided evenly among the users. */
#define RESERVE_ADMINISTRATORS 2u /* They have no sections in mcomp.cfg, so assume this many. */
#define COUNT_BITS 20u            /* Bits of lock_cells.location that have the number of cells. */

/** Cells are identified by their index. Cell 0 is never used, so that no alias has the table's address. */
struct cell {
    char name[MCOMP_REGION_NAME_BYTES];
    bool is_bound, has_alias, is_watch_only;
    bool is_covered; /* A directory entry, possibly a dropped one, has some of its bytes. */
    bool is_recent;  /* It was used since the clock hand last passed it. */
    uint16_t user;   /* The user for whose share it counts, or 0. */
    uint32_t next;   /* The next cell in the hash chain, or 0. */
};

struct share {
    uint32_t count;   /* Bound cells that count for the user. */
    bool has_adopted; /* adopt_cells() has run for the user. */
};

struct lock_cells {
    const struct node *node;
    struct lockmgr *manager;
    pthread_mutex_t *mutex;
    bool (*request_table)(const struct node *node);
    void (*report_conflict)(struct region_service *service, size_t entries);
    uint64_t seed;

    bool is_current; /* `directory` and the index were read under `header`. */
    uint8_t header[REGION_HEADER_BYTES];
    struct directory_image *image;     /* holds a reference, or is NULL */
    struct region_directory directory; /* borrows the entries of `image` */
    uint64_t announced[ANNOUNCED_MAX]; /* Hashes of names. */
    uint32_t announced_count;

    /* The table's first page in the segment, above `count`. UINT64_MAX before the first refresh. */
    _Atomic uint64_t location;
    struct mcomp_region_info table; /* All zero if there is none. */
    struct cell *cell;              /* owned */
    uint32_t *chains;               /* owned; the first cell of each of `count` hash chains */
    struct share *shares;           /* owned; indexed by user */
    uint32_t count, bound_count, hand;
    uint32_t disowned; /* The cell at which disown_idle_cell() last stopped. */
};

/* ---- the segment ---- */

static enum segment_outcome read_bytes(const struct node *node, uint64_t address, void *bytes, size_t length)
{
    for (unsigned attempt = 1;; attempt++) {
        enum segment_outcome outcome = segment_read(node->segment, address - node->base, length, bytes, false);
        if (outcome != SEGMENT_BUSY || attempt == BUSY_ATTEMPTS)
            return outcome;
        sched_yield();
    }
}

static uint64_t header_address(const struct lock_cells *cells)
{
    return region_header_address(cells->node->base + cells->node->size);
}

static struct txn_item write_item(uint64_t address, const uint8_t *data, size_t length)
{
    return (struct txn_item){.kind = TXN_ITEM_WRITE, .address = address, .length = length, .data = data};
}

/** Executes the items after the first, unless the directory has changed. The first is overwritten with that compare. */
static enum segment_outcome commit(const struct lock_cells *cells, uint32_t writer, struct txn_item *item,
                                   uint32_t count)
{
    item[0] = (struct txn_item){.kind = TXN_ITEM_COMPARE,
                                .address = header_address(cells),
                                .length = sizeof cells->header,
                                .data = cells->header};
    for (unsigned attempt = 1;; attempt++) {
        struct segment_items items = {.items = item, .count = count, .base = cells->node->base};
        struct lane_view view;
        enum segment_outcome outcome = segment_execute(cells->node->segment, writer, NULL, &items, &view, false);
        if (outcome != SEGMENT_BUSY || attempt == BUSY_ATTEMPTS)
            return outcome == SEGMENT_DONE && view.state != LANE_COMMITTED ? SEGMENT_BUSY : outcome;
        sched_yield();
    }
}

/* ---- the index ---- */

static uint64_t address_of(const struct lock_cells *cells, uint32_t index)
{
    return cells->table.address + (uint64_t)index * LOCK_CELL_BYTES;
}

static uint32_t index_of(const struct lock_cells *cells, uint64_t address)
{
    return (uint32_t)((address - cells->table.address) / LOCK_CELL_BYTES);
}

static uint64_t hash_name(const struct lock_cells *cells, const char *name)
{
    uint64_t hash = cells->seed;
    for (; *name; name++) {
        hash = (hash ^ (uint8_t)*name) * UINT64_C(0xd6e8feb86659fd93);
        hash ^= hash >> 32;
    }
    return hash;
}

/** Returns the link to the cell that is bound to the name, or else the 0 that ends its chain. */
static uint32_t *find_link(struct lock_cells *cells, const char *name)
{
    uint32_t *link = &cells->chains[hash_name(cells, name) % cells->count];
    while (*link && strcmp(cells->cell[*link].name, name) != 0)
        link = &cells->cell[*link].next;
    return link;
}

static void add_to_index(struct lock_cells *cells, uint32_t index, uint16_t user)
{
    struct cell *cell = &cells->cell[index];
    *find_link(cells, cell->name) = index;
    cell->next = 0;
    cell->is_bound = true;
    cell->user = user;
    cells->shares[user].count++;
    cells->bound_count++;
}

static void remove_from_index(struct lock_cells *cells, uint32_t index)
{
    struct cell *cell = &cells->cell[index];
    if (!cell->is_bound)
        return;
    *find_link(cells, cell->name) = cell->next;
    cell->is_bound = false;
    cells->shares[cell->user].count--;
    cells->bound_count--;
}

static void free_index(struct lock_cells *cells)
{
    free(cells->cell);
    free(cells->chains);
    free(cells->shares);
    cells->cell = NULL;
    cells->chains = NULL;
    cells->shares = NULL;
    cells->count = cells->bound_count = cells->hand = 0;
    cells->table = (struct mcomp_region_info){0};
}

/* ---- loading ---- */

/** Returns the highest lock word of a cell, which is that of its latest acquisition. */
static uint64_t highest_word(const uint8_t *stored)
{
    uint64_t highest = 0;
    for (unsigned at = 0; at < LOCK_REGION_BYTES; at += ATOMIC_WORD_BYTES)
        highest = MAX(le64_get(stored + at), highest);
    return highest;
}

static void index_cell(struct lock_cells *cells, uint32_t index, const uint8_t *table)
{
    const uint8_t *stored = table + (size_t)index * LOCK_CELL_BYTES;
    char *name = cells->cell[index].name;
    struct err ignored;
    if (lock_cell_get_name(stored, name) || !name[0] || region_check_name(name, &ignored) != MCOMP_OK)
        return;
    /* A name can be in two cells after an older server has created a region for it. The one used last is valid. */
    uint32_t other = *find_link(cells, name);
    if (other && highest_word(table + (size_t)other * LOCK_CELL_BYTES) > highest_word(stored))
        return;
    remove_from_index(cells, other);
    add_to_index(cells, index, 0);
}

static enum segment_outcome load_table(struct lock_cells *cells, const struct mcomp_region_info *table)
{
    uint8_t *stored = malloc(table->bytes);
    cells->table = *table;
    cells->count = (uint32_t)(table->bytes / LOCK_CELL_BYTES);
    cells->cell = calloc(cells->count, sizeof *cells->cell);
    cells->chains = calloc(cells->count, sizeof *cells->chains);
    cells->shares = calloc(UINT16_MAX + 1, sizeof *cells->shares);
    enum segment_outcome outcome =
        stored && cells->cell && cells->chains && cells->shares ? SEGMENT_DONE : SEGMENT_UNDONE;
    for (uint64_t at = 0; at < table->bytes && outcome == SEGMENT_DONE; at += PAGE_BYTES)
        outcome = read_bytes(cells->node, table->address + at, stored + at, PAGE_BYTES);
    for (uint32_t index = 1; index < cells->count && outcome == SEGMENT_DONE; index++)
        index_cell(cells, index, stored);
    free(stored);
    if (outcome != SEGMENT_DONE)
        free_index(cells);
    return outcome;
}

static enum segment_outcome acquire_image(const struct node *node, struct directory_image **image)
{
    for (unsigned attempt = 1;; attempt++) {
        enum segment_outcome outcome = directory_cache_acquire(node, false, image);
        if (outcome != SEGMENT_BUSY || attempt == BUSY_ATTEMPTS)
            return outcome;
        sched_yield();
    }
}

/** Returns the lock table, or NULL if this node has none that it can use. */
static const struct mcomp_region_info *find_table(const struct lock_cells *cells)
{
    const struct region_entry *entry = region_find(&cells->directory, LOCK_TABLE_NAME);
    if (!entry || !region_is_lock_table(&entry->info) || entry->is_extended ||
        entry->info.address < cells->node->base || (entry->info.address | entry->info.bytes) % PAGE_BYTES ||
        entry->info.bytes / LOCK_CELL_BYTES >> COUNT_BITS)
        return NULL;
    return &entry->info;
}

/** Marks the cells that have directory entries, and unbinds the names that have regions. */
static void apply_entries(struct lock_cells *cells)
{
    const struct region_directory *directory = &cells->directory;
    bool has_fewer_locks = cells->bound_count < directory->count; /* The names of the shorter list are looked up. */
    for (uint32_t index = 0; index < cells->count; index++) {
        struct cell *cell = &cells->cell[index];
        cell->is_covered = cell->has_alias = false;
        if (has_fewer_locks && cell->is_bound && region_find(directory, cell->name))
            remove_from_index(cells, index);
    }
    for (const struct region_entry *entry = directory->entries; entry < directory->entries + directory->count;
         entry++) {
        if (!has_fewer_locks && entry->state == REGION_IN_USE)
            remove_from_index(cells, *find_link(cells, entry->info.name));
        if (!region_is_alias_of(&entry->info, &cells->table))
            continue;
        uint32_t index = index_of(cells, entry->info.address);
        remove_from_index(cells, index);
        cells->cell[index].is_covered = true;
        cells->cell[index].has_alias = entry->state == REGION_IN_USE;
    }
}

static enum segment_outcome load(struct lock_cells *cells)
{
    const struct node *node = cells->node;
    struct directory_image *image;
    enum segment_outcome outcome = acquire_image(node, &image);
    if (outcome != SEGMENT_DONE)
        return outcome;
    enum mcomp_status status = image->damage.code;
    directory_image_release(cells->image);
    cells->image = image;
    cells->directory = image->directory;
    if (status != MCOMP_OK)
        cells->directory.count = 0;
    const struct mcomp_region_info *table = find_table(cells);
    if (!table || table->id != cells->table.id || table->created_ns != cells->table.created_ns ||
        table->address != cells->table.address || table->bytes != cells->table.bytes) {
        cells->location = UINT64_MAX;
        free_index(cells);
        outcome = table ? load_table(cells, table) : SEGMENT_DONE;
        if (outcome != SEGMENT_DONE)
            return outcome;
    }
    if (table)
        apply_entries(cells);
    cells->location = table ? (table->address - node->base) / PAGE_BYTES << COUNT_BITS | cells->count : 0;
    /* A damaged entry may be repaired without a change of the header. */
    cells->is_current = status == MCOMP_OK || status == MCOMP_NOT_FOUND;
    return SEGMENT_DONE;
}

enum segment_outcome cells_refresh(struct lock_cells *cells)
{
    uint8_t header[REGION_HEADER_BYTES];
    for (bool has_loaded = false;; has_loaded = true) {
        enum segment_outcome outcome = read_bytes(cells->node, header_address(cells), header, sizeof header);
        if (outcome != SEGMENT_DONE)
            return outcome;
        if (!cells_have_header(cells, header))
            cells->announced_count = 0;
        else if (cells->is_current || has_loaded)
            return SEGMENT_DONE;
        memcpy(cells->header, header, sizeof header);
        cells->is_current = false;
        outcome = load(cells);
        if (outcome != SEGMENT_DONE)
            return outcome;
    }
}

void cells_forget(struct lock_cells *cells)
{
    cells->location = UINT64_MAX;
    cells->is_current = false;
    free_index(cells);
}

/* ---- queries ---- */

bool cells_get_span(const struct lock_cells *cells, struct region_span *span)
{
    uint64_t location = cells->location, known = location == UINT64_MAX ? 0 : location;
    span->from = cells->node->base + (known >> COUNT_BITS) * PAGE_BYTES;
    span->to = span->from + known % (1u << COUNT_BITS) * LOCK_CELL_BYTES;
    return location != UINT64_MAX;
}

bool cells_find_span(struct lock_cells *cells, struct region_span *span)
{
    *span = (struct region_span){0};
    if (!cells || cells_get_span(cells, span))
        return true;
    LOCK_GUARD(cells->mutex);
    return cells_refresh(cells) == SEGMENT_DONE && cells_get_span(cells, span);
}

pthread_mutex_t *cells_get_mutex(const struct lock_cells *cells)
{
    return cells->mutex;
}

const struct region_directory *cells_get_directory(const struct lock_cells *cells)
{
    return &cells->directory;
}

bool cells_have_header(const struct lock_cells *cells, const uint8_t header[REGION_HEADER_BYTES])
{
    return memcmp(header, cells->header, sizeof cells->header) == 0;
}

bool cells_keep_all_names(const struct lock_cells *cells)
{
    /* The table may have been created for a smaller directory. */
    return !cells->count || (cells->bound_count <= cells->directory.header.slots &&
                             cells->bound_count <= REGION_SLOTS_DEFAULT && cells->bound_count < cells->count / 2);
}

bool cells_describe(const struct lock_cells *cells, uint64_t address, struct lock_cell_info *info)
{
    if (address - cells->table.address >= cells->table.bytes || address % LOCK_CELL_BYTES >= LOCK_REGION_BYTES)
        return false;
    const struct cell *cell = &cells->cell[index_of(cells, address)];
    *info = (struct lock_cell_info){cell->name, cell->is_bound && !cell->is_watch_only, cell->has_alias};
    return true;
}

bool cells_is_in_use(const struct lock_cells *cells, uint64_t address)
{
    for (unsigned at = 0; at < LOCK_REGION_BYTES; at += ATOMIC_WORD_BYTES) {
        if (lockmgr_is_in_use(cells->manager, address + at))
            return true;
    }
    return false;
}

enum segment_outcome cells_find(struct lock_cells *cells, const char *name, uint64_t *address)
{
    uint32_t index = cells->count ? *find_link(cells, name) : 0;
    char stored[MCOMP_REGION_NAME_BYTES] = "";
    *address = index && !cells->cell[index].is_watch_only ? address_of(cells, index) : 0;
    if (!*address)
        return SEGMENT_DONE;
    cells->cell[index].is_recent = true;
    enum segment_outcome outcome = read_bytes(cells->node, *address + LOCK_REGION_BYTES, stored, sizeof stored - 1);
    if (outcome != SEGMENT_DONE || strcmp(stored, name) == 0)
        return outcome;
    cells_forget(cells); /* A program has overwritten the table. */
    return SEGMENT_BUSY;
}

struct region_entry cells_get_entry(const struct lock_cells *cells, uint64_t address)
{
    struct region_entry entry = {.state = REGION_IN_USE,
                                 .info = {.address = address,
                                          .bytes = LOCK_REGION_BYTES,
                                          .alignment = LOCK_REGION_BYTES,
                                          .created_ns = cells->table.created_ns,
                                          .one_node = 1}};
    memcpy(entry.info.name, cells->cell[index_of(cells, address)].name, sizeof entry.info.name);
    return entry;
}

/* ---- shares ---- */

static void set_user(struct lock_cells *cells, struct cell *cell, uint16_t user)
{
    cells->shares[cell->user].count--;
    cells->shares[user].count++;
    cell->user = user;
}

static bool has_whole_share(const struct lock_cells *cells, const struct lock_binding *binding)
{
    return binding->user && !binding->rights->writes_all && cells->shares[binding->user].count >= cells->count / 2;
}

/** The table does not store users. So until they are reclaimed, the locks from before a restart count for the first
 *  user who binds a name, and whose `names` match theirs. */
static void adopt_cells(struct lock_cells *cells, const struct lock_binding *binding)
{
    if (!binding->user || cells->shares[binding->user].has_adopted)
        return;
    cells->shares[binding->user].has_adopted = true;
    for (uint32_t index = 1; index < cells->count && !has_whole_share(cells, binding); index++) {
        struct cell *cell = &cells->cell[index];
        if (cell->is_bound && !cell->user && rights_match_name(binding->rights, true, cell->name) &&
            cells_is_in_use(cells, address_of(cells, index)))
            set_user(cells, cell, binding->user);
    }
}

/** Returns the first cell that the user may not add to its share. */
static uint32_t find_limit(const struct lock_cells *cells, const struct lock_binding *binding)
{
    if (has_whole_share(cells, binding))
        return 0;
    if (!binding->user || !rights_use_patterns() || cells_keep_all_names(cells))
        return cells->count;
    uint32_t reserve = cells->count / RESERVE_DIVISOR, own = cells->shares[binding->user].count;
    bool may_use_reserve = own == 0 || own < reserve / (binding->rights->config->users + RESERVE_ADMINISTRATORS);
    return may_use_reserve ? cells->count : cells->count - reserve;
}

/** Removes an idle cell from the user's share. Returns false if it has none. */
static bool disown_idle_cell(struct lock_cells *cells, uint16_t user)
{
    for (uint32_t step = 0; step < cells->count; step++) {
        cells->disowned = (cells->disowned + 1) % cells->count;
        struct cell *cell = &cells->cell[cells->disowned];
        if (cell->is_bound && cell->user == user && !cells_is_in_use(cells, address_of(cells, cells->disowned))) {
            set_user(cells, cell, 0);
            return true;
        }
    }
    return false;
}

bool cells_charge(struct lock_cells *cells, const struct lock_binding *binding, uint64_t address)
{
    uint32_t index = index_of(cells, address);
    struct cell *cell = &cells->cell[index];
    if (cell->user == binding->user)
        return true;
    bool is_in_use = cells_is_in_use(cells, address_of(cells, index));
    if (is_in_use && binding->is_watch_only)
        return true;
    if (has_whole_share(cells, binding) && !disown_idle_cell(cells, binding->user))
        return is_in_use;
    set_user(cells, cell, binding->user);
    return true;
}

/* ---- changes ---- */

bool cells_request_table(const struct lock_cells *cells)
{
    return cells->request_table(cells->node);
}

void cells_report_conflict(const struct lock_cells *cells)
{
    cells->report_conflict(cells->node->regions, cells->directory.count);
}

static bool is_announced(const struct lock_cells *cells, const char *name)
{
    uint64_t hash = hash_name(cells, name);
    for (uint32_t i = 0; i < cells->announced_count; i++) {
        if (cells->announced[i] == hash)
            return true;
    }
    return cells->announced_count == ANNOUNCED_MAX;
}

void cells_announce(struct lock_cells *cells, const char *name)
{
    uint32_t watched = cells->count ? *find_link(cells, name) : 0;
    if (watched)
        lockmgr_reset_range(cells->manager, address_of(cells, watched), address_of(cells, watched + 1),
                            clock_mono_ns());
    if (!is_announced(cells, name))
        cells->announced[cells->announced_count++] = hash_name(cells, name);
}

/** Advances the clock hand, and returns true if its cell may get another name. From `limit` on, only the user's own
 *  cells qualify. */
static bool advance_hand(struct lock_cells *cells, uint16_t user, uint32_t limit)
{
    cells->hand = cells->hand + 1 < cells->count ? cells->hand + 1 : 1;
    struct cell *cell = &cells->cell[cells->hand];
    if (cell->is_covered || (cell->is_bound && cells_keep_all_names(cells)) ||
        (cells->hand >= limit && (!cell->is_bound || cell->user != user)))
        return false;
    bool was_recent = cell->is_recent;
    cell->is_recent = !was_recent && cells_is_in_use(cells, address_of(cells, cells->hand));
    return !was_recent && !cell->is_recent;
}

static enum segment_outcome write_cell(struct lock_cells *cells, uint32_t writer, uint32_t index,
                                       const struct lock_binding *binding)
{
    /* Zeroing the words makes the fences and claims of the previous name fail. */
    uint8_t stored[LOCK_CELL_BYTES + 1] = {0};
    size_t name_bytes = strlen(binding->name) + 1;
    if (!binding->is_watch_only)
        memcpy(stored + LOCK_REGION_BYTES, binding->name, name_bytes);
    struct txn_item items[] = {{0}, write_item(address_of(cells, index), stored, LOCK_CELL_BYTES)};
    enum segment_outcome outcome = commit(cells, writer, items, sizeof items / sizeof *items);
    if (outcome != SEGMENT_DONE)
        return outcome;
    remove_from_index(cells, index);
    cells->cell[index] = (struct cell){.is_recent = true, .is_watch_only = binding->is_watch_only};
    memcpy(cells->cell[index].name, binding->name, name_bytes);
    add_to_index(cells, index, binding->user);
    return SEGMENT_DONE;
}

enum bind_result cells_bind(struct lock_cells *cells, uint32_t writer, const struct lock_binding *binding,
                            uint64_t *address)
{
    if (is_announced(cells, binding->name))
        return BIND_ANNOUNCED;
    uint32_t watched = *find_link(cells, binding->name);
    adopt_cells(cells, binding);
    if (watched) {
        *address = address_of(cells, watched);
        if (!cells_charge(cells, binding, *address) ||
            (!binding->is_watch_only && cells->cell[watched].user != binding->user))
            return BIND_SHARE_FULL;
        return binding->is_watch_only || write_cell(cells, writer, watched, binding) == SEGMENT_DONE ? BIND_DONE
                                                                                                     : BIND_RETRY;
    }
    uint32_t limit = find_limit(cells, binding);
    enum bind_result result = limit ? BIND_TABLE_FULL : BIND_SHARE_FULL;
    for (uint32_t step = 0; step < 2 * cells->count; step++) {
        if (!advance_hand(cells, binding->user, limit))
            continue;
        *address = address_of(cells, cells->hand);
        enum segment_outcome outcome = write_cell(cells, writer, cells->hand, binding);
        result = outcome == SEGMENT_DONE ? BIND_DONE : BIND_RETRY;
        if (outcome != SEGMENT_LOCKED) /* Otherwise a prepared transaction has a fence in this cell. */
            break;
    }
    return result;
}

enum segment_outcome cells_create_alias(struct lock_cells *cells, uint32_t writer, uint64_t address, uint32_t slot,
                                        bool is_guest)
{
    struct region_header header = cells->directory.header;
    struct region_entry entry = cells_get_entry(cells, address);
    uint8_t header_bytes[REGION_HEADER_BYTES], entry_bytes[REGION_ENTRY_BYTES];
    const uint8_t marked = (uint8_t)entry.info.name[0] | LOCK_CELL_ALIASED;
    entry.info.id = header.next_id++;
    entry.info.created_ns = clock_utc_ns();
    if (is_guest)
        entry.info.alignment = LOCK_GUEST_ALIAS_ALIGNMENT;
    header.generation++;
    header.used = slot < header.used ? header.used : slot + 1;
    region_header_encode(&header, header_bytes);
    region_entry_encode(&entry, entry_bytes);
    struct txn_item items[] = {
        {0},
        write_item(address + LOCK_REGION_BYTES, &marked, sizeof marked),
        write_item(region_entry_address(cells->directory.grid_bytes, slot), entry_bytes, sizeof entry_bytes),
        write_item(header_address(cells), header_bytes, sizeof header_bytes)};
    enum segment_outcome outcome = commit(cells, writer, items, sizeof items / sizeof *items);
    if (outcome != SEGMENT_DONE)
        return outcome;
    remove_from_index(cells, index_of(cells, address));
    cells->cell[index_of(cells, address)].has_alias = true;
    return SEGMENT_DONE;
}

struct lock_cells *cells_create(const struct node *node, struct lockmgr *manager, pthread_mutex_t *mutex,
                                bool (*request_table)(const struct node *node),
                                void (*report_conflict)(struct region_service *service, size_t entries), uint64_t seed)
{
    struct lock_cells *cells = calloc(1, sizeof *cells);
    if (!cells)
        return NULL;
    cells->node = node;
    cells->manager = manager;
    cells->mutex = mutex;
    cells->request_table = request_table;
    cells->report_conflict = report_conflict;
    cells->seed = seed;
    cells->location = UINT64_MAX;
    return cells;
}

void cells_free(struct lock_cells *cells)
{
    if (!cells)
        return;
    free_index(cells);
    directory_image_release(cells->image);
    free(cells);
}
