/* SPDX-License-Identifier: Apache-2.0 */
/** Operations on all entries of a dictionary: scanning and clearing. Both go through the hash ranges in order, so they
 *  survive splits and migrations. */
#include "client/structures/dict_scan.h"

#include <stdlib.h>

#include "client/call.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/dict_operation.h"
#include "client/submit.h"

/* ---- pages ---- */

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
        struct mcomp_dict_entry *to = &(*page)->entries[i].entry;
        (*page)->entries[i].version = entry->version;
        *to = (struct mcomp_dict_entry){.key = dict_append_bytes(&at, entry->key.data, entry->key.len),
                                        .key_bytes = entry->key.len,
                                        .left_ms = entry->left_ms};
        dict_copy_value_to_buffer(&to->value, &value, &at);
    }
    return true;
}

/* ---- scanning ---- */

void dict_scan_init(struct dict_scan *scan, struct mcomp_key prefix, bool only_keys)
{
    struct err err;
    scan->prefix = prefix;
    scan->only_keys = only_keys;
    /* otherwise no key is that long */
    scan->count = prefix.bytes == 0 || dict_check_key_length(prefix.bytes, &err) == MCOMP_OK;
    scan->ranges[0] = (struct scan_range){.range = {0, UINT32_MAX}};
}

/** Cuts the top range at the end of the part that owns its first hash, and builds the request for that part. */
static enum mcomp_status prepare_request(struct mcomp_dict *dict, struct dict_scan *scan, struct submission *submission,
                                         struct mcomp_error *error)
{
    struct scan_range *top = &scan->ranges[scan->count - 1];
    scan->part = location_find_part(&dict->location, top->range.first);
    if (scan->part.range.last < top->range.last) {
        if (scan->count == SCAN_RANGES_MAX)
            return error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE,
                             "the dictionary was replaced again and again during the scan: start over");
        scan->ranges[scan->count++] = (struct scan_range){{top->range.first, scan->part.range.last}, top->from};
        top->range.first = scan->part.range.last + 1;
    }
    scan->part_message = dict_part_to_message(&scan->part.part);
    scan->message = (Mcomp__V1__DictScan)MCOMP__V1__DICT_SCAN__INIT;
    scan->message.part = &scan->part_message;
    scan->message.from = top->from;
    scan->message.only_keys = scan->only_keys;
    scan->message.prefix = (ProtobufCBinaryData){scan->prefix.bytes, (uint8_t *)(uintptr_t)scan->prefix.data};
    scan->page = NULL;
    scan->query = query_create(WIRE_OP_DICT_SCAN, &scan->message, handle_page, &scan->page);
    *submission = (struct submission){.kind = WIRE_OP_DICT_SCAN,
                                      .node = split_node(&dict->grid->segment, scan->part.part.address),
                                      .query = &scan->query};
    return MCOMP_OK;
}

enum mcomp_status dict_scan_submit(struct mcomp_queue *queue, struct mcomp_dict *dict, struct dict_scan *scan,
                                   uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct submission submission;
    enum mcomp_status status = prepare_request(dict, scan, &submission, error);
    return status == MCOMP_OK ? submit_async(queue, &submission, timeout_ms, callback, arg, error) : status;
}

struct dict_page *dict_scan_take_page(struct mcomp_dict *dict, struct dict_scan *scan, enum mcomp_status status)
{
    struct dict_page *page = scan->page;
    if (status == MCOMP_NOT_FOUND)
        location_mark_stale(&dict->location, &scan->part.part, false);
    if (!page)
        return NULL;
    struct scan_range *top = &scan->ranges[scan->count - 1];
    bool is_whole_part = hash_range_equals(scan->part.range, top->range); /* After a restore, the part may be wider. */
    size_t count = 0;
    for (size_t i = 0; i < page->count; i++) {
        const struct mcomp_dict_entry *entry = &page->entries[i].entry;
        if (is_whole_part || hash_range_contains(top->range, location_hash_key(entry->key, entry->key_bytes)))
            page->entries[count++] = page->entries[i];
    }
    page->count = count;
    top->from = page->next;
    scan->count -= page->next == 0;
    return page;
}

uint64_t dict_scan_seed(const struct dict_scan *scan)
{
    return scan->part.is_ranged ? hash_range_toggle_id(scan->part.range, scan->part.part.id) : scan->part.part.id;
}

/** Reads the next page, following the dictionary if it has moved or was split. On OK, the caller frees *page. */
static enum mcomp_status read_page(struct mcomp_dict *dict, struct dict_scan *scan, struct dict_page **page,
                                   uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    struct open_part_args args = {0};
    for (;;) {
        struct submission submission;
        enum mcomp_status status = prepare_request(dict, scan, &submission, error);
        if (status != MCOMP_OK)
            return status;
        status = call_sync(dict->grid, &submission, region_io_remaining_ms(deadline_ns), NULL, error);
        *page = dict_scan_take_page(dict, scan, status);
        if (status != MCOMP_NOT_FOUND)
            return status == MCOMP_OK && !*page ? error_memory(error) : status;
        status = region_io_check_retry(deadline_ns, STRUCTURE_KEPT_MOVING, error);
        if (status == MCOMP_OK)
            status = structure_locate(dict, &args, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_OK)
            return status;
    }
}

enum mcomp_status mcomp_dict_scan_prefix(struct mcomp_dict *dict, const void *prefix, size_t prefix_bytes,
                                         int only_keys, mcomp_dict_visitor visitor, void *arg, uint32_t timeout_ms,
                                         struct mcomp_error *error)
{
    struct dict_scan scan;
    dict_scan_init(&scan, (struct mcomp_key){prefix, prefix_bytes}, only_keys);
    for (bool stop = false; scan.count > 0 && !stop;) {
        struct dict_page *page;
        enum mcomp_status status = read_page(dict, &scan, &page, timeout_ms, error);
        if (status != MCOMP_OK)
            return structure_lacks_space(dict, status, timeout_ms) ? MCOMP_OK : status;
        for (size_t i = 0; i < page->count && !stop; i++)
            stop = visitor(arg, &page->entries[i].entry) != 0;
        free(page);
    }
    return MCOMP_OK;
}

enum mcomp_status mcomp_dict_scan(struct mcomp_dict *dict, int only_keys, mcomp_dict_visitor visitor, void *arg,
                                  uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_scan_prefix(dict, NULL, 0, only_keys, visitor, arg, timeout_ms, error);
}

/* ---- clearing ---- */

enum mcomp_status mcomp_dict_clear(struct mcomp_dict *dict, uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    enum mcomp_status status = MCOMP_OK;
    for (uint64_t hash = 0; hash <= UINT32_MAX && status == MCOMP_OK;) {
        const struct part_location part = location_find_part(&dict->location, (uint32_t)hash);
        struct wire_step step = {.kind = WIRE_STEP_CLEAR, .part = part.part};
        status = dict_execute_sync(dict->grid, &dict->location, &step, &(struct dict_outputs){0},
                                   region_io_remaining_ms(deadline_ns), error);
        if (status == MCOMP_OK)
            hash = (uint64_t)part.range.last + 1;
        else if (status == MCOMP_ABORTED && dict_has_moved(dict, &part.part))
            status = structure_prepare_retry(dict, deadline_ns, error);
    }
    return status;
}
