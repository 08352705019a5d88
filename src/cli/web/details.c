/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/details.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/web/values.h"

#define TIMEOUT_MS 20000u
#define RANGE_BYTES 16u /* bytes shown for each changed range */
#define RANGE_GAP 8u    /* differences closer than this many bytes are merged into one range */

/* ---- bytes ---- */

static void format_hex(const uint8_t *bytes, size_t count, char text[2 * RANGE_BYTES + 1])
{
    count = count < RANGE_BYTES ? count : RANGE_BYTES;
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

/** Appends the ranges in which `before` and `after` differ, until the list is full. */
static void add_ranges(json_t *list, uint64_t address, const uint8_t *before, const uint8_t *after, size_t bytes)
{
    for (size_t i = 0; i < bytes && json_array_size(list) < DETAILS_MAX;) {
        while (i < bytes && before[i] == after[i])
            i++;
        size_t first = i, end = i;
        for (; i < bytes && i < end + RANGE_GAP; i++)
            end = before[i] == after[i] ? end : i + 1;
        if (first < end)
            add_range(list, address + first, before + first, after + first, end - first);
    }
}

/** Reads bytes within one page of a past state. A node that had not joined yet reads as zeros. */
static enum mcomp_status read_past_state(const struct past_state *moment, uint64_t address, size_t bytes,
                                         uint8_t *buffer, struct err *err)
{
    struct mcomp_error error;
    if (address >= mcomp_total_size(moment->grid))
        memset(buffer, 0, bytes);
    else if (mcomp_read(moment->grid, address, buffer, bytes, TIMEOUT_MS, &error) != MCOMP_OK)
        return err_set(err, error.status, "%s", error.text);
    return MCOMP_OK;
}

enum mcomp_status details_diff_bytes(const struct past_state_pair *moments, uint64_t address, uint64_t length,
                                     json_t **json, struct err *err)
{
    uint8_t before[CHANGES_PAGE_BYTES], after[CHANGES_PAGE_BYTES];
    uint64_t end = address + length, all = mcomp_total_size(moments->from->grid),
             other = mcomp_total_size(moments->to->grid);
    size_t hint = 0;
    all = all > other ? all : other;
    if (end > all || end < address)
        return err_set(err, MCOMP_OUT_OF_RANGE, "address, length: the grid has only %" PRIu64 " bytes", all);
    json_t *list = json_array();
    enum mcomp_status code = MCOMP_OK;
    uint64_t page = changes_next_page(moments->changes, address, &hint);
    while (code == MCOMP_OK && page < end && json_array_size(list) < DETAILS_MAX) {
        uint64_t first = page > address ? page : address,
                 last = page + CHANGES_PAGE_BYTES < end ? page + CHANGES_PAGE_BYTES : end;
        code = read_past_state(moments->from, first, last - first, before, err);
        if (code == MCOMP_OK)
            code = read_past_state(moments->to, first, last - first, after, err);
        if (code == MCOMP_OK)
            add_ranges(list, first, before, after, last - first);
        page = changes_next_page(moments->changes, page + CHANGES_PAGE_BYTES, &hint);
    }
    bool is_truncated = json_array_size(list) >= DETAILS_MAX;
    *json = json_pack("{s:o, s:b}", "places", list, "is_cut", is_truncated);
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
    bool out_of_memory; /* an allocation failed */
    struct mcomp_dict *before;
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

static json_t *value_json(const struct mcomp_value *value)
{
    return values_format(value, VALUES_PREVIEW_BYTES);
}

static void add_entry(json_t *list, const struct mcomp_dict_entry *entry, json_t *before, json_t *after)
{
    json_array_append_new(list,
                          json_pack("{s:o, s:o, s:o, s:o}", "id", values_to_json_hex(entry->key, entry->key_bytes),
                                    "key", values_to_json_text(entry->key, entry->key_bytes, VALUES_PREVIEW_BYTES),
                                    "before", before, "after", after));
}

static int compare_new_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct dict_diff *diff = arg;
    struct entry_hash *item = find_entry_hash(diff, entry);
    if (item)
        item->still_exists = true;
    if (!item) {
        if (diff->additions++ < DETAILS_MAX)
            add_entry(diff->added, entry, json_null(), value_json(&entry->value));
    } else if (item->value == hash_value(&entry->value)) {
        diff->same++;
    } else if (diff->changes++ < DETAILS_MAX) {
        struct mcomp_value before = {0};
        bool is_read =
            mcomp_dict_get(diff->before, entry->key, entry->key_bytes, &before, TIMEOUT_MS, NULL) == MCOMP_OK;
        add_entry(diff->changed, entry, is_read ? value_json(&before) : json_null(), value_json(&entry->value));
        mcomp_value_free(&before);
    }
    return 0;
}

static int find_deleted_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct dict_diff *diff = arg;
    const struct entry_hash *item = find_entry_hash(diff, entry);
    if (item && !item->still_exists && diff->deletions++ < DETAILS_MAX)
        add_entry(diff->deleted, entry, value_json(&entry->value), json_null());
    return 0;
}

static enum mcomp_status diff_dicts(struct dict_diff *diff, struct mcomp_dict *after, struct mcomp_error *error)
{
    enum mcomp_status code = mcomp_dict_scan(diff->before, 0, record_old_entry, diff, TIMEOUT_MS, error);
    if (diff->count > 1)
        qsort(diff->item, diff->count, sizeof *diff->item, compare_keys);
    if (code == MCOMP_OK)
        code = mcomp_dict_scan(after, 0, compare_new_entry, diff, TIMEOUT_MS, error);
    if (code == MCOMP_OK && diff->same + diff->changes < diff->count)
        code = mcomp_dict_scan(diff->before, 0, find_deleted_entry, diff, TIMEOUT_MS, error);
    return code;
}

enum mcomp_status details_diff_keys(const struct past_state_pair *moments, const char *name, json_t **json,
                                    struct err *err)
{
    struct dict_diff diff = {.changed = json_array(), .added = json_array(), .deleted = json_array()};
    struct mcomp_dict *after = NULL;
    struct mcomp_error error;
    enum mcomp_status code = values_open_dict(moments->from->grid, name, &diff.before, TIMEOUT_MS, &error);
    if (code == MCOMP_OK)
        code = values_open_dict(moments->to->grid, name, &after, TIMEOUT_MS, &error);
    if (code == MCOMP_OK)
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
    *json = json_pack("{s:o, s:I, s:I, s:I, s:I}", "entries", diff.changed, "changed", (json_int_t)diff.changes, "new",
                      (json_int_t)diff.additions, "gone", (json_int_t)diff.deletions, "same", (json_int_t)diff.same);
    return code;
}
