/* SPDX-License-Identifier: Apache-2.0 */
#include "cli/web/details.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "cli/web/values.h"

#define TIMEOUT_MS 20000u
#define PLACE_BYTES 16u  /* that are shown */
#define PLACE_GAP 8u     /* equal bytes between two differences that belong together, as those of one number do */

/* ---- bytes ---- */

static void put_hex(const uint8_t *bytes, size_t count, char text[2 * PLACE_BYTES + 1])
{
    count = count < PLACE_BYTES ? count : PLACE_BYTES;
    text[0] = '\0';
    for (size_t i = 0; i < count; i++)
        snprintf(text + 2 * i, 3, "%02x", bytes[i]);
}

static void add_place(json_t *list, uint64_t address, const uint8_t *before, const uint8_t *after, size_t length)
{
    char text[24], old[2 * PLACE_BYTES + 1], now[2 * PLACE_BYTES + 1];
    snprintf(text, sizeof text, "%" PRIu64, address);
    put_hex(before, length, old);
    put_hex(after, length, now);
    json_array_append_new(list, json_pack("{s:s, s:I, s:s, s:s}", "address_str", text, "length", (json_int_t)length, "before", old, "after", now));
}

/** Add what differs within these bytes, until the list is full. */
static void add_places(json_t *list, uint64_t address, const uint8_t *before, const uint8_t *after, size_t bytes)
{
    for (size_t i = 0; i < bytes && json_array_size(list) < DETAILS_MAX;) {
        while (i < bytes && before[i] == after[i])
            i++;
        size_t first = i, end = i;
        for (; i < bytes && i < end + PLACE_GAP; i++)
            end = before[i] == after[i] ? end : i + 1;
        if (first < end)
            add_place(list, address + first, before + first, after + first, end - first);
    }
}

static enum mcomp_status read_both(const struct two_moments *moments, uint64_t address, uint64_t bytes, uint8_t *before, uint8_t *after, struct err *err)
{
    struct mcomp_error error;
    if (mcomp_read(moments->from->grid, address, before, bytes, TIMEOUT_MS, &error) != MCOMP_OK ||
        mcomp_read(moments->to->grid, address, after, bytes, TIMEOUT_MS, &error) != MCOMP_OK)
        return err_set(err, error.status, "%s", error.text);
    return MCOMP_OK;
}

enum mcomp_status details_places(const struct two_moments *moments, uint64_t address, uint64_t length, json_t **json, struct err *err)
{
    uint8_t before[CHANGES_PAGE_BYTES], after[CHANGES_PAGE_BYTES];
    uint64_t end = address + length, all = mcomp_size(moments->from->grid), other = mcomp_size(moments->to->grid);
    size_t hint = 0;
    all = all < other ? all : other;
    if (end > all || end < address)
        return err_set(err, MCOMP_OUT_OF_RANGE, "address, length: both moments have only %" PRIu64 " bytes", all);
    json_t *list = json_array();
    enum mcomp_status code = MCOMP_OK;
    uint64_t page = changes_next(moments->changes, address, &hint);
    while (code == MCOMP_OK && page < end && json_array_size(list) < DETAILS_MAX) {
        uint64_t first = page > address ? page : address, last = page + CHANGES_PAGE_BYTES < end ? page + CHANGES_PAGE_BYTES : end;
        code = read_both(moments, first, last - first, before, after, err);
        if (code == MCOMP_OK)
            add_places(list, first, before, after, last - first);
        page = changes_next(moments->changes, page + CHANGES_PAGE_BYTES, &hint);
    }
    bool is_cut = json_array_size(list) >= DETAILS_MAX;
    *json = json_pack("{s:o, s:b}", "places", list, "is_cut", is_cut);
    return code;
}

/* ---- entries ---- */

/** An entry, as far as it has to be told from others. */
struct item {
    uint64_t key, value; /* hashes */
    bool is_there;       /* at the other moment, too */
};

struct looking {
    struct item *item; /* owned; of the moment before, sorted by key */
    size_t count, room;
    bool is_short;     /* of memory */
    struct mcomp_dict *before;
    json_t *changed, *fresh, *gone; /* lists */
    uint64_t changes, news, losses, same;
};

/** FNV-1a with 64 bits: two of a billion entries have the same with a chance of 1 to 37. Then one change may be missed, and nothing else happens. */
static uint64_t hash(uint64_t from, const void *data, size_t bytes)
{
    const uint8_t *at = data;
    for (size_t i = 0; i < bytes; i++)
        from = (from ^ at[i]) * UINT64_C(1099511628211);
    return from;
}

static uint64_t hash_key(const struct mcomp_dict_entry *entry)
{
    return hash(UINT64_C(14695981039346656037), entry->key, entry->key_bytes);
}

static uint64_t hash_value(const struct mcomp_value *value)
{
    uint64_t from = hash(UINT64_C(14695981039346656037), &value->type, sizeof value->type);
    if (value->type == MCOMP_VALUE_REAL)
        return hash(from, &value->real, sizeof value->real);
    return value->type == MCOMP_VALUE_INTEGER || value->type == MCOMP_VALUE_LIMIT ? hash(from, &value->integer, sizeof value->integer)
                                                                                  : hash(from, value->data, value->bytes);
}

static int by_key(const void *left, const void *right)
{
    const struct item *a = left, *b = right;
    return a->key < b->key ? -1 : a->key > b->key;
}

static int note_before(void *arg, const struct mcomp_dict_entry *entry)
{
    struct looking *looking = arg;
    if (looking->count == looking->room) {
        size_t room = looking->room ? 2 * looking->room : 1024;
        struct item *larger = realloc(looking->item, room * sizeof *larger);
        looking->is_short |= !larger;
        if (!larger)
            return 1;
        looking->item = larger;
        looking->room = room;
    }
    looking->item[looking->count++] = (struct item){.key = hash_key(entry), .value = hash_value(&entry->value)};
    return 0;
}

static struct item *find_item(const struct looking *looking, const struct mcomp_dict_entry *entry)
{
    const struct item wanted = {.key = hash_key(entry)};
    return looking->count ? bsearch(&wanted, looking->item, looking->count, sizeof wanted, by_key) : NULL;
}

static json_t *value_json(const struct mcomp_value *value)
{
    return values_format(value, VALUES_PREVIEW_BYTES);
}

static void add_entry(json_t *list, const struct mcomp_dict_entry *entry, json_t *before, json_t *after)
{
    json_array_append_new(list, json_pack("{s:o, s:o, s:o, s:o}", "id", values_hex(entry->key, entry->key_bytes), "key",
                                          values_text(entry->key, entry->key_bytes, VALUES_PREVIEW_BYTES), "before", before, "after", after));
}

static int look_after(void *arg, const struct mcomp_dict_entry *entry)
{
    struct looking *looking = arg;
    struct item *item = find_item(looking, entry);
    if (item)
        item->is_there = true;
    if (!item) {
        if (looking->news++ < DETAILS_MAX)
            add_entry(looking->fresh, entry, json_null(), value_json(&entry->value));
    } else if (item->value == hash_value(&entry->value)) {
        looking->same++;
    } else if (looking->changes++ < DETAILS_MAX) {
        struct mcomp_value before = {0};
        bool is_read = mcomp_dict_get(looking->before, entry->key, entry->key_bytes, &before, TIMEOUT_MS, NULL) == MCOMP_OK;
        add_entry(looking->changed, entry, is_read ? value_json(&before) : json_null(), value_json(&entry->value));
        mcomp_value_free(&before);
    }
    return 0;
}

static int look_for_lost(void *arg, const struct mcomp_dict_entry *entry)
{
    struct looking *looking = arg;
    const struct item *item = find_item(looking, entry);
    if (item && !item->is_there && looking->losses++ < DETAILS_MAX)
        add_entry(looking->gone, entry, value_json(&entry->value), json_null());
    return 0;
}

static enum mcomp_status look(struct looking *looking, struct mcomp_dict *after, struct mcomp_error *error)
{
    enum mcomp_status code = mcomp_dict_scan(looking->before, 0, note_before, looking, TIMEOUT_MS, error);
    if (looking->count > 1)
        qsort(looking->item, looking->count, sizeof *looking->item, by_key);
    if (code == MCOMP_OK)
        code = mcomp_dict_scan(after, 0, look_after, looking, TIMEOUT_MS, error);
    if (code == MCOMP_OK && looking->same + looking->changes < looking->count)
        code = mcomp_dict_scan(looking->before, 0, look_for_lost, looking, TIMEOUT_MS, error);
    return code;
}

enum mcomp_status details_keys(const struct two_moments *moments, const char *name, json_t **json, struct err *err)
{
    struct looking looking = {.changed = json_array(), .fresh = json_array(), .gone = json_array()};
    struct mcomp_dict *after = NULL;
    struct mcomp_error error;
    enum mcomp_status code = values_open_dict(moments->from->grid, name, &looking.before, TIMEOUT_MS, &error);
    if (code == MCOMP_OK)
        code = values_open_dict(moments->to->grid, name, &after, TIMEOUT_MS, &error);
    if (code == MCOMP_OK)
        code = look(&looking, after, &error);
    mcomp_dict_close(after);
    mcomp_dict_close(looking.before);
    free(looking.item);
    if (code == MCOMP_OK && looking.is_short)
        code = err_set(err, MCOMP_RESOURCE_EXHAUSTED, "out of memory");
    else if (code != MCOMP_OK)
        err_set(err, code, "%s", error.text);
    json_array_extend(looking.changed, looking.gone);
    json_array_extend(looking.changed, looking.fresh);
    json_decref(looking.gone);
    json_decref(looking.fresh);
    *json = json_pack("{s:o, s:I, s:I, s:I, s:I}", "entries", looking.changed, "changed", (json_int_t)looking.changes, "new", (json_int_t)looking.news, "gone",
                      (json_int_t)looking.losses, "same", (json_int_t)looking.same);
    return code;
}
