/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/details.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/minmax.h"
#include "base/name.h"
#include "cli/web/contents/values.h"

#define TIMEOUT_MS 20000u
#define RANGE_BYTES 16u /* bytes shown for each changed range */
#define RANGE_GAP 8u    /* differences closer than this many bytes are merged into one range */

/* ---- bytes ---- */

static void format_hex(const uint8_t *bytes, size_t count, char text[2 * RANGE_BYTES + 1])
{
    const bool is_zero = bytes[0] == 0 && memcmp(bytes, bytes + 1, count - 1) == 0;
    count = is_zero ? 0 : MIN(count, RANGE_BYTES);
    text[0] = '\0';
    for (size_t i = 0; i < count; i++)
        snprintf(text + 2 * i, 3, "%02x", bytes[i]);
}

static void add_range(json_t *list, uint64_t address, const uint8_t *before, const uint8_t *after, size_t length)
{
    char text[24], old[2 * RANGE_BYTES + 1], now[2 * RANGE_BYTES + 1];
    snprintf(text, sizeof text, "%" PRIu64, address);
    format_hex(before, length, old);
    format_hex(after, length, now);
    json_array_append_new(list, json_pack("{s:s, s:I, s:s, s:s}", "address_str", text, "length", (json_int_t)length,
                                          "before", old, "after", now));
}

struct byte_diff {
    json_t *list;
    uint64_t address; /* The region's address. */
    uint64_t page, ranges;
};

/** Implements region_part_visitor: appends the ranges that differ, until one is beyond the requested page. */
static bool add_ranges(void *arg, uint64_t offset, const uint8_t *before, const uint8_t *after, size_t bytes)
{
    struct byte_diff *diff = arg;
    for (size_t i = 0; i < bytes;) {
        while (i < bytes && before[i] == after[i])
            i++;
        size_t first = i, end = i;
        for (; i < bytes && i < end + RANGE_GAP; i++)
            end = before[i] == after[i] ? end : i + 1;
        if (first < end && details_is_on_page(diff->ranges++, diff->page))
            add_range(diff->list, diff->address + offset + first, before + first, after + first, end - first);
    }
    return !details_has_more(diff->ranges, diff->page);
}

static const struct changed_region *find_region(const struct changed_regions *regions, const char *name)
{
    char buffer[MCOMP_REGION_NAME_BYTES];
    const char *stored = name_encode_if_valid(name, buffer);
    for (size_t i = 0; i < regions->count; i++)
        if (strcmp(regions->region[i].name, stored) == 0)
            return &regions->region[i];
    return NULL;
}

enum mcomp_status details_diff_bytes(const struct past_state_pair *moments, const struct diff_request *request,
                                     json_t **json, struct err *err)
{
    const struct changed_region *before = find_region(&moments->changes->before, request->name);
    const struct changed_region *after = find_region(&moments->changes->after, request->name);
    if (!before && !after)
        return err_set(err, MCOMP_NOT_FOUND, "there was no such region at either time");
    struct byte_diff diff = {.list = json_array(), .address = (after ? after : before)->from, .page = request->page};
    enum mcomp_status code = changes_visit_region(moments, before, after, add_ranges, &diff, err);
    *json = json_pack("{s:o, s:b}", "places", diff.list, "has_more", details_has_more(diff.ranges, diff.page));
    return code;
}

/* ---- entries ---- */

/** Hashes of a dictionary entry's key and value in the earlier state. */
struct entry_hash {
    uint64_t key, value;
    bool still_exists; /* the key also exists in the later state */
};

struct dict_diff {
    struct entry_hash *item; /* owned; entries of the earlier state, sorted by key hash */
    size_t count, capacity;
    bool out_of_memory;        /* an allocation failed */
    struct mcomp_dict *before; /* NULL if the earlier state lacks the dictionary */
    uint64_t page;
    json_t *changed, *added, *deleted; /* JSON arrays of entries */
    uint64_t changes, additions, deletions, same;
};

/** 64-bit FNV-1a. Among a billion entries, the chance of a collision is 1 in 37; at worst, it hides one change. */
static uint64_t fnv1a(uint64_t from, const void *data, size_t bytes)
{
    const uint8_t *at = data;
    for (size_t i = 0; i < bytes; i++)
        from = (from ^ at[i]) * UINT64_C(1099511628211);
    return from;
}

static uint64_t hash_key(const struct mcomp_dict_entry *entry)
{
    return fnv1a(UINT64_C(14695981039346656037), entry->key, entry->key_bytes);
}

static uint64_t hash_value(const struct mcomp_value *value)
{
    uint64_t from = fnv1a(UINT64_C(14695981039346656037), &value->type, sizeof value->type);
    if (value->type == MCOMP_VALUE_REAL)
        return fnv1a(from, &value->real, sizeof value->real);
    return value->type == MCOMP_VALUE_INTEGER || value->type == MCOMP_VALUE_LIMIT
               ? fnv1a(from, &value->integer, sizeof value->integer)
               : fnv1a(from, value->data, value->bytes);
}

static int compare_keys(const void *left, const void *right)
{
    const struct entry_hash *a = left, *b = right;
    return a->key < b->key ? -1 : a->key > b->key;
}

static int record_old_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct dict_diff *diff = arg;
    if (diff->count == diff->capacity) {
        size_t capacity = diff->capacity ? 2 * diff->capacity : 1024;
        struct entry_hash *larger = realloc(diff->item, capacity * sizeof *larger);
        diff->out_of_memory |= !larger;
        if (!larger)
            return 1;
        diff->item = larger;
        diff->capacity = capacity;
    }
    diff->item[diff->count++] = (struct entry_hash){.key = hash_key(entry), .value = hash_value(&entry->value)};
    return 0;
}

static struct entry_hash *find_entry_hash(const struct dict_diff *diff, const struct mcomp_dict_entry *entry)
{
    const struct entry_hash key = {.key = hash_key(entry)};
    return diff->count ? bsearch(&key, diff->item, diff->count, sizeof key, compare_keys) : NULL;
}

/** Adds a value, which may be NULL, and its type to an entry. */
static void set_value(json_t *entry, const char *member, const char *type_member, const struct mcomp_value *value)
{
    json_object_set_new(entry, member, value ? values_format(value, VALUES_PREVIEW_BYTES) : json_null());
    json_object_set_new(entry, type_member, value ? values_format_type(value) : json_null());
}

static void add_entry(json_t *list, const struct mcomp_dict_entry *entry, const struct mcomp_value *before,
                      const struct mcomp_value *after)
{
    json_t *json = json_pack("{s:o, s:o}", "id", values_to_json_hex(entry->key, entry->key_bytes), "key",
                             values_to_json_text(entry->key, entry->key_bytes, VALUES_PREVIEW_BYTES));
    set_value(json, "before", "before_type", before);
    set_value(json, "after", "after_type", after);
    json_array_append_new(list, json);
}

static int compare_new_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct dict_diff *diff = arg;
    struct entry_hash *item = find_entry_hash(diff, entry);
    if (item)
        item->still_exists = true;
    if (!item) {
        if (details_is_on_page(diff->additions++, diff->page))
            add_entry(diff->added, entry, NULL, &entry->value);
    } else if (item->value == hash_value(&entry->value)) {
        diff->same++;
    } else if (details_is_on_page(diff->changes++, diff->page)) {
        struct mcomp_value before = {0};
        bool is_read =
            mcomp_dict_get(diff->before, entry->key, entry->key_bytes, &before, TIMEOUT_MS, NULL) == MCOMP_OK;
        add_entry(diff->changed, entry, is_read ? &before : NULL, &entry->value);
        mcomp_value_free(&before);
    }
    return 0;
}

static int find_deleted_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct dict_diff *diff = arg;
    const struct entry_hash *item = find_entry_hash(diff, entry);
    if (item && !item->still_exists && details_is_on_page(diff->deletions++, diff->page))
        add_entry(diff->deleted, entry, &entry->value, NULL);
    return 0;
}

static enum mcomp_status diff_dicts(struct dict_diff *diff, struct mcomp_dict *after, struct mcomp_error *error)
{
    enum mcomp_status code =
        diff->before ? mcomp_dict_scan(diff->before, 0, record_old_entry, diff, TIMEOUT_MS, error) : MCOMP_OK;
    if (diff->count > 1)
        qsort(diff->item, diff->count, sizeof *diff->item, compare_keys);
    if (code == MCOMP_OK && after)
        code = mcomp_dict_scan(after, 0, compare_new_entry, diff, TIMEOUT_MS, error);
    if (code == MCOMP_OK && diff->same + diff->changes < diff->count)
        code = mcomp_dict_scan(diff->before, 0, find_deleted_entry, diff, TIMEOUT_MS, error);
    return code;
}

enum mcomp_status details_diff_keys(const struct past_state_pair *moments, const struct diff_request *request,
                                    json_t **json, struct err *err)
{
    struct dict_diff diff = {
        .page = request->page, .changed = json_array(), .added = json_array(), .deleted = json_array()};
    struct mcomp_dict *after = NULL;
    struct mcomp_error error;
    enum mcomp_status code = values_open_dict(moments->from->grid, request->name, &diff.before, TIMEOUT_MS, &error);
    if (code == MCOMP_OK || code == MCOMP_NOT_FOUND)
        code = values_open_dict(moments->to->grid, request->name, &after, TIMEOUT_MS, &error);
    if (code == MCOMP_OK || (code == MCOMP_NOT_FOUND && diff.before))
        code = diff_dicts(&diff, after, &error);
    mcomp_dict_close(after);
    mcomp_dict_close(diff.before);
    free(diff.item);
    if (code == MCOMP_OK && diff.out_of_memory)
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    else if (code != MCOMP_OK)
        err_set(err, code, "%s", error.text);
    json_array_extend(diff.changed, diff.deleted);
    json_array_extend(diff.changed, diff.added);
    json_decref(diff.deleted);
    json_decref(diff.added);
    const uint64_t longest = MAX(diff.changes, diff.deletions);
    const bool has_more = details_has_more(longest, diff.page) || details_has_more(diff.additions, diff.page);
    *json = json_pack("{s:o, s:b, s:I, s:I, s:I, s:I}", "entries", diff.changed, "has_more", has_more, "changed",
                      (json_int_t)diff.changes, "new", (json_int_t)diff.additions, "gone", (json_int_t)diff.deletions,
                      "same", (json_int_t)diff.same);
    return code;
}
