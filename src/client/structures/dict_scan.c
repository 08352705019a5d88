/* SPDX-License-Identifier: Apache-2.0 */
/** Operations on all entries of a dictionary: scanning and clearing. Both go through the hash ranges in order, so they survive splits and migrations. */
#include <stdlib.h>

#include "client/call.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/structures/open.h"

/* ---- pages ---- */

struct dict_page {
    uint64_t next;                     /* cursor for the next page, or 0 if this is the last */
    size_t count;
    struct mcomp_dict_entry entries[]; /* their keys and values follow the array, in the same allocation */
};

/** Copies a scan result into one allocation. Leaves *page NULL if out of memory. */
static bool handle_page(const struct query *query, const Mcomp__V1__Response *response)
{
    const Mcomp__V1__DictScanResult *result = response->dict_scan;
    struct dict_page **page = query->arg;
    size_t bytes = sizeof **page + result->n_entries * sizeof *(*page)->entries;
    for (size_t i = 0; i < result->n_entries; i++)
        bytes += result->entries[i]->key.len + 2 + dict_value_from_message(result->entries[i]->value).bytes;
    *page = malloc(bytes);
    if (!*page)
        return true;
    (*page)->next = result->next;
    (*page)->count = result->n_entries;
    char *at = (char *)&(*page)->entries[result->n_entries];
    for (size_t i = 0; i < result->n_entries; i++) {
        const Mcomp__V1__DictEntry *entry = result->entries[i];
        const struct wire_value value = dict_value_from_message(entry->value);
        struct mcomp_dict_entry *to = &(*page)->entries[i];
        *to = (struct mcomp_dict_entry){.key = dict_append_bytes(&at, entry->key.data, entry->key.len), .key_bytes = entry->key.len, .left_ms = entry->left_ms};
        dict_copy_value_to_buffer(&to->value, &value, &at);
    }
    return true;
}

/* ---- scanning ---- */

/** The keys that a scan has yet to visit in one hash range, starting at a cursor. */
struct scan_range {
    struct hash_range range;
    uint64_t from;
};

/** The ranges that remain, as a stack with the lowest hashes on top. The halves of a split part keep its slots, so both continue at its cursor. */
struct scan {
    struct mcomp_key prefix;
    bool only_keys;
    uint32_t count;
    struct scan_range ranges[2 * REGION_DICT_PARTS_MAX];
};

/** Cuts the top range at the end of the part that owns its first hash, and returns that part in *part. */
static enum mcomp_status select_part(struct mcomp_dict *dict, struct scan *scan, struct part_location *part, struct mcomp_error *error)
{
    struct scan_range *top = &scan->ranges[scan->count - 1];
    *part = location_find_part(&dict->location, top->range.first);
    if (part->range.last >= top->range.last)
        return MCOMP_OK;
    if (scan->count == sizeof scan->ranges / sizeof *scan->ranges)
        return error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE, "the dictionary was replaced again and again during the scan: start over");
    scan->ranges[scan->count++] = (struct scan_range){{top->range.first, part->range.last}, top->from};
    top->range.first = part->range.last + 1;
    return MCOMP_OK;
}

/** Reads the next page of the top range, following the dictionary if it has moved or was split. Sets *part to the part that the page is from. On OK, the
 *  caller frees *page. */
static enum mcomp_status read_page(struct mcomp_dict *dict, struct scan *scan, struct part_location *part, struct dict_page **page, uint32_t timeout_ms,
                                   struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    struct open_part_args args = {0};
    Mcomp__V1__DictScan request = MCOMP__V1__DICT_SCAN__INIT;
    Mcomp__V1__Part message;
    request.part = &message;
    request.only_keys = scan->only_keys;
    request.prefix = (ProtobufCBinaryData){scan->prefix.bytes, (uint8_t *)(uintptr_t)scan->prefix.data};
    *page = NULL;
    for (;;) {
        enum mcomp_status status = select_part(dict, scan, part, error);
        if (status != MCOMP_OK)
            return status;
        message = dict_part_to_message(&part->part);
        request.from = scan->ranges[scan->count - 1].from;
        status = call_node(dict->grid, WIRE_OP_DICT_SCAN, split_node(&dict->grid->segment, part->part.address), &request, handle_page, page,
                           region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_NOT_FOUND)
            return status == MCOMP_OK && !*page ? error_memory(error) : status;
        location_mark_stale(&dict->location, &part->part, false);
        status = structure_locate(dict, &args, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_OK)
            return status;
    }
}

/** Checks the prefix again, because servers of version 0.3 ignore it. */
static bool has_prefix(const struct mcomp_dict_entry *entry, const struct mcomp_key *prefix)
{
    return prefix->bytes == 0 || (entry->key_bytes >= prefix->bytes && memcmp(entry->key, prefix->data, prefix->bytes) == 0);
}

enum mcomp_status mcomp_dict_scan_prefix(struct mcomp_dict *dict, const void *prefix, size_t prefix_bytes, int only_keys, mcomp_dict_visitor visitor, void *arg,
                                         uint32_t timeout_ms, struct mcomp_error *error)
{
    struct scan scan = {.prefix = {prefix, prefix_bytes}, .only_keys = only_keys, .count = 1, .ranges = {{.range = {0, UINT32_MAX}}}};
    struct err err;
    bool stop = prefix_bytes > 0 && dict_check_key_length(prefix_bytes, &err) != MCOMP_OK; /* no key is that long */
    while (scan.count > 0 && !stop) {
        struct part_location part;
        struct dict_page *page;
        enum mcomp_status status = read_page(dict, &scan, &part, &page, timeout_ms, error);
        if (status != MCOMP_OK)
            return status;
        struct scan_range *top = &scan.ranges[scan.count - 1];
        bool is_whole_part = hash_range_equals(part.range, top->range); /* After a restore, the part may be wider. */
        for (const struct mcomp_dict_entry *entry = page->entries; entry < page->entries + page->count && !stop; entry++)
            if (has_prefix(entry, &scan.prefix) && (is_whole_part || hash_range_contains(top->range, location_hash_key(entry->key, entry->key_bytes))))
                stop = visitor(arg, entry) != 0;
        top->from = page->next;
        scan.count -= page->next == 0;
        free(page);
    }
    return MCOMP_OK;
}

enum mcomp_status mcomp_dict_scan(struct mcomp_dict *dict, int only_keys, mcomp_dict_visitor visitor, void *arg, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    return mcomp_dict_scan_prefix(dict, NULL, 0, only_keys, visitor, arg, timeout_ms, error);
}

/* ---- clearing ---- */

struct removal {
    struct mcomp_dict *dict;
    uint32_t timeout_ms;
    enum mcomp_status status;
    struct mcomp_error *error;
};

static int remove_entry(void *arg, const struct mcomp_dict_entry *entry)
{
    struct removal *removal = arg;
    enum mcomp_status status = mcomp_dict_remove(removal->dict, entry->key, entry->key_bytes, NULL, removal->timeout_ms, removal->error);
    removal->status = status == MCOMP_NOT_FOUND ? MCOMP_OK : status;
    return removal->status != MCOMP_OK;
}

static enum mcomp_status clear_key_by_key(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct removal removal = {dict, timeout_ms, MCOMP_OK, error};
    enum mcomp_status status = mcomp_dict_scan(dict, 1, remove_entry, &removal, timeout_ms, error);
    return status == MCOMP_OK ? removal.status : status;
}

enum mcomp_status mcomp_dict_clear(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t hash = 0; hash <= UINT32_MAX && status == MCOMP_OK;) {
        const struct part_location part = location_find_part(&dict->location, (uint32_t)hash);
        struct wire_step step = {.kind = WIRE_STEP_CLEAR, .part = part.part};
        status = dict_execute_sync(dict->grid, &dict->location, &step, &(struct dict_outputs){0}, region_io_remaining_ms(deadline_ns), error);
        if (status == MCOMP_OK)
            hash = (uint64_t)part.range.last + 1;
        else if (status == MCOMP_ABORTED && dict_has_moved(dict, &part.part))
            status = mcomp_dict_refresh(dict, region_io_remaining_ms(deadline_ns), error);
    }
    return status == MCOMP_UNIMPLEMENTED ? clear_key_by_key(dict, timeout_ms, error) : status;
}
