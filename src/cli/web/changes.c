/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/changes.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/name.h"
#include "cli/web/regions.h"
#include "storage/snapshot/file.h"

#define TIMEOUT_MS 20000u
#define BLOCK_BYTES (UINT64_C(1) << 20)

/* ---- counting ---- */

static void mark_page(struct changes *changes, uint64_t page)
{
    uint64_t number = page / 64;
    if (changes->windows == 0 || changes->window[changes->windows - 1].number != number) {
        if (changes->windows == changes->capacity) {
            size_t capacity = changes->capacity ? 2 * changes->capacity : 1024;
            struct change_window *larger = realloc(changes->window, capacity * sizeof *larger);
            changes->out_of_memory |= !larger;
            if (!larger)
                return;
            changes->window = larger;
            changes->capacity = capacity;
        }
        changes->window[changes->windows++] = (struct change_window){.number = number};
    }
    changes->window[changes->windows - 1].pages |= UINT64_C(1) << page % 64;
}

/** Adds a changed range to the counters of the regions that it overlaps. Ranges must arrive in address order. */
static void count_in_regions(struct changed_regions *regions, uint64_t from, uint64_t to)
{
    while (regions->at < regions->count && regions->region[regions->at].to <= from)
        regions->at++;
    for (size_t i = regions->at; i < regions->count && regions->region[i].from < to; i++) {
        struct changed_region *region = &regions->region[i];
        uint64_t first = MAX(from, region->from), end = MIN(to, region->to);
        uint64_t page = first / CHANGES_PAGE_BYTES, end_page = (end - 1) / CHANGES_PAGE_BYTES + 1;
        page = MAX(page, region->next_page);
        region->bytes += end - first;
        region->pages += end_page > page ? end_page - page : 0;
        region->next_page = end_page;
    }
}

/** Returns how many bytes of the range are in no region of either state. Call count_in_regions() first. */
static uint64_t count_unnamed(const struct changes *changes, uint64_t from, uint64_t to)
{
    const struct changed_region *a = changes->before.region + changes->before.at,
                                *a_end = changes->before.region + changes->before.count;
    const struct changed_region *b = changes->after.region + changes->after.at,
                                *b_end = changes->after.region + changes->after.count;
    uint64_t unnamed = 0;
    while (from < to && (a < a_end || b < b_end)) {
        const struct changed_region *next = b == b_end || (a < a_end && a->from < b->from) ? a++ : b++;
        if (next->from > from)
            unnamed += MIN(next->from, to) - from;
        from = MAX(next->to, from);
    }
    return unnamed + (from < to ? to - from : 0);
}

/** snapshot_diff() callback: records one changed range. */
static void record_range(void *arg, uint64_t address, uint64_t length)
{
    struct changes *changes = arg;
    for (uint64_t page = address / CHANGES_PAGE_BYTES; page <= (address + length - 1) / CHANGES_PAGE_BYTES; page++)
        mark_page(changes, page);
    count_in_regions(&changes->before, address, address + length);
    count_in_regions(&changes->after, address, address + length);
    changes->unnamed_bytes += count_unnamed(changes, address, address + length);
}

/* ---- regions by name ---- */

struct region_ref {
    const struct changed_region *region; /* borrowed */
};

static int compare_names(const void *left, const void *right)
{
    const struct region_ref *a = left, *b = right;
    return strcmp(a->region->name, b->region->name);
}

/** Returns the regions sorted by name, or NULL if out of memory. The caller frees the array. */
static struct region_ref *sort_by_name(const struct changed_regions *regions)
{
    struct region_ref *sorted = calloc(regions->count + 1, sizeof *sorted);
    for (size_t i = 0; sorted && i < regions->count; i++)
        sorted[i].region = &regions->region[i];
    if (sorted)
        qsort(sorted, regions->count, sizeof *sorted, compare_names);
    return sorted;
}

/** Returns the element of `sorted` with the same name as `region`, or NULL. */
static const struct changed_region *find_region_by_name(const struct region_ref *sorted, size_t count,
                                                        const struct changed_region *region)
{
    const struct region_ref key = {region},
                            *found = sorted ? bsearch(&key, sorted, count, sizeof *sorted, compare_names) : NULL;
    return found ? found->region : NULL;
}

/** Sets the namesakes of `regions`. Returns false if out of memory. */
static bool link_namesakes(struct changed_regions *regions, const struct changed_regions *others)
{
    struct region_ref *sorted = sort_by_name(others);
    if (!sorted)
        return false;
    for (size_t i = 0; i < regions->count; i++)
        regions->region[i].namesake = find_region_by_name(sorted, others->count, &regions->region[i]);
    free(sorted);
    return true;
}

/** Returns the size of a region, or 0 for NULL. */
static uint64_t region_length(const struct changed_region *region)
{
    return region ? region->to - region->from : 0;
}

static bool is_in_place(const struct changed_region *before, const struct changed_region *after)
{
    return before && after && before->from == after->from && before->to == after->to;
}

/** Reads a part of a region that may be NULL, with zeros beyond its end. */
static enum mcomp_status read_region(const struct past_state *moment, const struct changed_region *region,
                                     uint64_t offset, uint64_t bytes, uint8_t *to, struct err *err)
{
    struct mcomp_error error;
    const uint64_t left = region_length(region) > offset ? region_length(region) - offset : 0;
    const uint64_t stored = MIN(left, bytes);
    memset(to + stored, 0, bytes - stored);
    if (stored && mcomp_read(moment->grid, region->from + offset, to, stored, TIMEOUT_MS, &error) != MCOMP_OK)
        return err_set(err, error.status, "%s", error.text);
    return MCOMP_OK;
}

enum mcomp_status changes_visit_region(const struct past_state_pair *moments, const struct changed_region *before,
                                       const struct changed_region *after, region_part_visitor *visit, void *arg,
                                       struct err *err)
{
    const uint64_t base = (after ? after : before)->from;
    const uint64_t length = MAX(region_length(before), region_length(after));
    uint8_t *old = malloc(2 * BLOCK_BYTES);
    size_t hint = 0;
    if (!old)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    enum mcomp_status code = MCOMP_OK;
    bool goes_on = true;
    for (uint64_t offset = 0, bytes; goes_on && code == MCOMP_OK; offset += bytes) {
        const uint64_t page =
            is_in_place(before, after) ? changes_next_page(moments->changes, base + offset, &hint) : 0;
        offset = page > base + offset ? page - base : offset;
        if (offset >= length)
            break;
        bytes = BLOCK_BYTES - (base + offset) % CHANGES_PAGE_BYTES;
        bytes = MIN(bytes, length - offset);
        code = read_region(moments->from, before, offset, bytes, old, err);
        if (code == MCOMP_OK)
            code = read_region(moments->to, after, offset, bytes, old + BLOCK_BYTES, err);
        for (uint64_t at = 0, part; at < bytes && goes_on && code == MCOMP_OK; at += part) {
            part = CHANGES_PAGE_BYTES - (base + offset + at) % CHANGES_PAGE_BYTES;
            part = MIN(part, bytes - at);
            if (memcmp(old + at, old + BLOCK_BYTES + at, part) != 0)
                goes_on = visit(arg, offset + at, old + at, old + BLOCK_BYTES + at, part);
        }
    }
    free(old);
    return code;
}

/** Implements region_part_visitor for a struct changed_region. */
static bool count_part(void *arg, uint64_t offset UNUSED, const uint8_t *before, const uint8_t *after, size_t bytes)
{
    struct changed_region *region = arg;
    region->pages++;
    for (size_t i = 0; i < bytes; i++)
        region->bytes += before[i] != after[i];
    return true;
}

/** Counts again for the regions that were created, dropped, moved or resized. The differences at their addresses are
 *  not theirs. */
static enum mcomp_status recount_moved_regions(const struct past_state *from, const struct past_state *to,
                                               struct changes *changes, struct err *err)
{
    const struct past_state_pair moments = {from, to, changes};
    enum mcomp_status code = MCOMP_OK;
    for (size_t i = 0; i < changes->after.count + changes->before.count && code == MCOMP_OK; i++) {
        const bool is_after = i < changes->after.count;
        struct changed_region *region =
            is_after ? &changes->after.region[i] : &changes->before.region[i - changes->after.count];
        if (is_after ? is_in_place(region->namesake, region) : region->namesake != NULL)
            continue;
        region->bytes = region->pages = 0;
        code = changes_visit_region(&moments, is_after ? region->namesake : region, is_after ? region : NULL,
                                    count_part, region, err);
    }
    return code;
}

/* ---- comparing snapshots ---- */

static enum mcomp_status list_regions(struct mcomp *grid, struct changed_regions *regions, struct err *err)
{
    struct mcomp_region_info *info;
    size_t count;
    enum mcomp_status code = regions_list_all(grid, &info, &count, err);
    if (code != MCOMP_OK)
        return code;
    regions->region = calloc(count + 1, sizeof *regions->region);
    regions->count = regions->region ? count : 0;
    for (size_t i = 0; i < regions->count; i++) {
        struct changed_region *region = &regions->region[i];
        region->id = info[i].id;
        region->from = info[i].address;
        region->to = info[i].address + info[i].bytes;
        snprintf(region->name, sizeof region->name, "%s", info[i].name);
    }
    free(info);
    return regions->region ? MCOMP_OK : err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
}

/** Records the nonzero bytes of a snapshot from `address` on: its data on nodes that the other snapshot lacks. */
static enum mcomp_status record_added_nodes(struct snapshot_reader *reader, uint64_t address, struct changes *changes,
                                            struct err *err)
{
    static const uint8_t zeros[CHANGES_PAGE_BYTES];
    uint8_t page[CHANGES_PAGE_BYTES];
    for (; address < snapshot_reader_grid_bytes(reader); address += sizeof page) {
        enum mcomp_status code = snapshot_reader_read(reader, address, sizeof page, page, err);
        if (code != MCOMP_OK)
            return code;
        if (memcmp(page, zeros, sizeof page) == 0)
            continue;
        for (size_t at = 0, end; at < sizeof page; at = end + 1) {
            end = at + strnlen((const char *)page + at, sizeof page - at);
            if (end > at)
                record_range(changes, address + at, end - at);
        }
    }
    return MCOMP_OK;
}

static enum mcomp_status compare_past_states(const struct past_state *from, const struct past_state *to,
                                             struct changes *changes, struct err *err)
{
    struct snapshot_reader *left = NULL, *right = NULL;
    enum mcomp_status code = list_regions(from->grid, &changes->before, err);
    if (code == MCOMP_OK)
        code = list_regions(to->grid, &changes->after, err);
    if (code == MCOMP_OK)
        code = snapshot_reader_open(&left, from->path, err);
    if (code == MCOMP_OK)
        code = snapshot_reader_open(&right, to->path, err);
    if (code == MCOMP_OK)
        code = snapshot_diff(left, right, record_range, changes, err);
    if (code == MCOMP_OK)
        code = record_added_nodes(right, snapshot_reader_grid_bytes(left), changes, err);
    if (code == MCOMP_OK)
        code = record_added_nodes(left, snapshot_reader_grid_bytes(right), changes, err);
    snapshot_reader_close(left);
    snapshot_reader_close(right);
    if (code == MCOMP_OK && (changes->out_of_memory || !link_namesakes(&changes->before, &changes->after) ||
                             !link_namesakes(&changes->after, &changes->before)))
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    return code == MCOMP_OK ? recount_moved_regions(from, to, changes, err) : code;
}

static void destroy_changes(void *object)
{
    struct changes *changes = object;
    free(changes->window);
    free(changes->before.region);
    free(changes->after.region);
    free(changes);
}

/** Cache callback: compares two past states of the grid. `key` is "FROM/TO". */
static enum mcomp_status create_changes(void *arg, const char *key, void **object, struct err *err)
{
    struct past_state_cache *moments = arg;
    struct past_state *from, *to;
    char name[PAST_STATE_NAME_BYTES];
    struct changes *changes = calloc(1, sizeof *changes);
    if (!changes)
        return err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    snprintf(name, sizeof name, "%.*s", (int)strcspn(key, "/"), key);
    enum mcomp_status code = past_state_acquire(moments, name, &from, err);
    if (code == MCOMP_OK) {
        code = past_state_acquire(moments, strchr(key, '/') + 1, &to, err);
        if (code == MCOMP_OK) {
            code = compare_past_states(from, to, changes, err);
            past_state_release(moments, to);
        }
        past_state_release(moments, from);
    }
    if (code == MCOMP_OK)
        *object = changes;
    else
        destroy_changes(changes);
    return code;
}

void comparison_cache_open(struct comparison_cache *comparisons, struct past_state_cache *moments)
{
    comparisons->moments = moments;
    object_cache_open(&comparisons->cache,
                      &(struct object_callbacks){.create = create_changes, .destroy = destroy_changes, .arg = moments});
}

void comparison_cache_close(struct comparison_cache *comparisons)
{
    object_cache_close(&comparisons->cache);
}

enum mcomp_status comparison_acquire(struct comparison_cache *comparisons, const char *from, const char *to,
                                     const struct changes **changes, struct err *err)
{
    char key[OBJECT_KEY_BYTES];
    void *object = NULL;
    *changes = NULL;
    if (past_state_check_name(from, err) != MCOMP_OK || past_state_check_name(to, err) != MCOMP_OK)
        return MCOMP_INVALID_ARGUMENT;
    snprintf(key, sizeof key, "%s/%s", from, to);
    enum mcomp_status code = object_cache_acquire(&comparisons->cache, key, &object, err);
    *changes = object;
    return code;
}

void comparison_release(struct comparison_cache *comparisons, const struct changes *changes)
{
    object_cache_release(&comparisons->cache, changes);
}

/* ---- queries ---- */

/** Returns the index of the first window whose number is at least `number`, searching from index `low`. */
static size_t find_window(const struct changes *changes, uint64_t number, size_t low)
{
    size_t high = changes->windows;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        if (changes->window[middle].number < number)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

uint64_t changes_count_pages(const struct changes *changes, uint64_t from, uint64_t to, size_t *hint)
{
    uint64_t first = from / CHANGES_PAGE_BYTES, end = to / CHANGES_PAGE_BYTES, pages = 0;
    *hint = find_window(changes, first / 64, *hint);
    for (size_t i = *hint; i < changes->windows && changes->window[i].number * 64 < end; i++) {
        uint64_t base = changes->window[i].number * 64, mask = changes->window[i].pages;
        if (base < first)
            mask &= UINT64_MAX << (first - base);
        if (base + 64 > end)
            mask &= UINT64_MAX >> (base + 64 - end);
        pages += (uint64_t)__builtin_popcountll(mask);
    }
    return pages;
}

uint64_t changes_next_page(const struct changes *changes, uint64_t from, size_t *hint)
{
    uint64_t first = from / CHANGES_PAGE_BYTES;
    *hint = find_window(changes, first / 64, *hint);
    for (size_t i = *hint; i < changes->windows; i++) {
        uint64_t base = changes->window[i].number * 64,
                 mask = changes->window[i].pages & (base < first ? UINT64_MAX << (first - base) : UINT64_MAX);
        if (mask)
            return (base + (uint64_t)__builtin_ctzll(mask)) * CHANGES_PAGE_BYTES;
    }
    return UINT64_MAX;
}

static json_t *region_to_json(const struct changed_region *region, const char *state,
                              const struct changed_region *baseline)
{
    const struct changed_region *other = region->namesake;
    const uint64_t length = MAX(region_length(other), region_length(region));
    const uint64_t pages = (region->from + length - 1) / CHANGES_PAGE_BYTES - region->from / CHANGES_PAGE_BYTES + 1;
    return json_pack("{s:s, s:s, s:I, s:I, s:I, s:I}", "name", NAME_SHOWN(region->name), "state", state, "bytes",
                     (json_int_t)region->bytes, "pages", (json_int_t)region->pages, "all_pages", (json_int_t)pages,
                     "usual_pages", baseline ? (json_int_t)baseline->pages : (json_int_t)-1);
}

json_t *changes_json(const struct changes *changes, const struct changes *baseline)
{
    struct region_ref *earlier = baseline ? sort_by_name(&baseline->after) : NULL;
    json_t *list = json_array();
    for (size_t i = 0; i < changes->after.count; i++) {
        const struct changed_region *region = &changes->after.region[i], *before = region->namesake;
        const bool is_same = before && before->id == region->id;
        if (region->bytes || !is_same || region_length(before) != region_length(region))
            json_array_append_new(
                list, region_to_json(region,
                                     is_same  ? "there"
                                     : before ? "replaced"
                                              : "new",
                                     earlier ? find_region_by_name(earlier, baseline->after.count, region) : NULL));
    }
    for (size_t i = 0; i < changes->before.count; i++)
        if (!changes->before.region[i].namesake)
            json_array_append_new(list, region_to_json(&changes->before.region[i], "gone", NULL));
    free(earlier);
    return json_pack("{s:o, s:I, s:b}", "regions", list, "unnamed_bytes", (json_int_t)changes->unnamed_bytes,
                     "has_usual", baseline != NULL);
}
