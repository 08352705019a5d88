/* SPDX-License-Identifier: Apache-2.0 */
/** Public dictionary API: operations on keys (blocking, on a queue, or in a transaction), and scans. */
#include <inttypes.h>
#include <stdlib.h>

#include "base/json_check.h"
#include "base/text.h"
#include "client/engine.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/open.h"

#define KEY_BYTES_MAX 1024u
#define VALUE_BYTES_MAX (1u << 20)
#define MESSAGE_OVERHEAD_BYTES 4096u /* space that a message needs in addition to the value */

/* ---- values ---- */

struct wire_value dict_value_to_wire(const struct mcomp_value *value)
{
    bool has_bytes = value->type == MCOMP_VALUE_DATA || value->type == MCOMP_VALUE_TEXT || value->type == MCOMP_VALUE_JSON;
    return (struct wire_value){(enum wire_value_type)value->type, has_bytes ? value->data : NULL, has_bytes ? value->bytes : 0, value->integer, value->real};
}

static enum mcomp_status check_size_and_type(const struct mcomp *grid, const struct wire_value *value, struct err *err)
{
    if (value->bytes > VALUE_BYTES_MAX)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the value has %zu bytes: use up to %u, and store longer ones in parts, or in a region", value->bytes,
                       VALUE_BYTES_MAX);
    if (value->bytes + MESSAGE_OVERHEAD_BYTES > mcomp_max_message(grid))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the value has %zu bytes, for which server.max_message = %" PRIu64 " is too small: use 2MiB or more",
                       value->bytes, mcomp_max_message(grid));
    if (value->type < WIRE_VALUE_DATA || value->type > WIRE_VALUE_JSON)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the value has no type that can be stored: make it with mcomp_text() or mcomp_integer(), for example");
    return MCOMP_OK;
}

static enum mcomp_status check_syntax(const struct wire_value *value, struct err *err)
{
    const char *text = (const char *)value->data;
    size_t offset = value->type == WIRE_VALUE_TEXT ? text_utf8_prefix(text, value->bytes) : value->bytes;
    if (offset < value->bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the text is not valid UTF-8 at byte %zu: convert it, or store it as bytes", offset);
    const char *problem = value->type == WIRE_VALUE_JSON ? json_check(text, value->bytes, &offset) : NULL;
    if (problem)
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the value is not valid JSON at byte %zu (%s): correct it, or store it as text", offset, problem);
    return MCOMP_OK;
}

enum mcomp_status dict_check_value(const struct mcomp_dict *dict, const struct wire_value *value, struct err *err)
{
    enum mcomp_status status = check_size_and_type(dict->grid, value, err);
    return status == MCOMP_OK && !dict->allows_malformed ? check_syntax(value, err) : status;
}

void dict_allow_malformed(struct mcomp_dict *dict)
{
    dict->allows_malformed = true;
}

/* ---- steps ---- */

static struct wire_step build_key_step(enum wire_step_kind kind, const void *key, size_t key_bytes)
{
    return (struct wire_step){.kind = kind, .key = key, .key_bytes = key_bytes};
}

static struct wire_step build_put_step(const void *key, size_t key_bytes, const struct mcomp_value *value, uint64_t expire_ms,
                                       enum mcomp_put_condition condition,
                               const struct mcomp_value *before)
{
    struct wire_step step = build_key_step(WIRE_STEP_PUT, key, key_bytes);
    step.value = dict_value_to_wire(value);
    step.expire_ms = expire_ms;
    step.if_absent = condition == MCOMP_PUT_IF_ABSENT;
    step.if_present = condition == MCOMP_PUT_IF_PRESENT;
    step.want_before = before;
    return step;
}

static struct wire_step build_add_step(const void *key, size_t key_bytes, const struct mcomp_value *delta, uint64_t expire_ms)
{
    struct wire_step step = build_key_step(WIRE_STEP_ADD, key, key_bytes);
    step.value = dict_value_to_wire(delta);
    step.expire_ms = expire_ms;
    return step;
}

static struct wire_step build_remove_step(const void *key, size_t key_bytes, const struct mcomp_value *before)
{
    struct wire_step step = build_key_step(WIRE_STEP_REMOVE, key, key_bytes);
    step.want_before = before;
    return step;
}

static struct wire_step build_renew_step(const void *key, size_t key_bytes, uint64_t expire_ms)
{
    struct wire_step step = build_key_step(WIRE_STEP_RENEW, key, key_bytes);
    step.expire_ms = expire_ms;
    return step;
}

static struct wire_step build_allow_step(enum wire_step_kind kind, const void *key, size_t key_bytes, const struct mcomp_limit *limit)
{
    struct wire_step step = build_key_step(kind, key, key_bytes);
    step.count = limit->count;
    step.limit = limit->most;
    step.period_ms = limit->period_ms;
    return step;
}

static enum mcomp_status check_step(const struct mcomp_dict *dict, const struct wire_step *step, struct mcomp_error *error)
{
    struct mcomp_error local_error;
    const struct region_call call = {.error = error ? error : &local_error};
    const struct wire_value *value = &step->value;
    struct err err;
    bool number = value->type == WIRE_VALUE_INTEGER || value->type == WIRE_VALUE_REAL;
    if (step->key_bytes == 0 || step->key_bytes > KEY_BYTES_MAX)
        (void)err_set(&err, MCOMP_INVALID_ARGUMENT, "the key has %zu bytes: use 1 to %u", step->key_bytes, KEY_BYTES_MAX);
    else if (step->kind == WIRE_STEP_ADD && !number)
        (void)err_set(&err, MCOMP_INVALID_ARGUMENT, "the increment is not a number: use mcomp_integer() or mcomp_real()");
    else if (step->kind != WIRE_STEP_PUT || dict_check_value(dict, value, &err) == MCOMP_OK)
        return MCOMP_OK;
    return region_set_error(&call, &err);
}

/** Executes a step and waits for it. If the dictionary is full or has moved, refreshes its location and retries. */
static enum mcomp_status execute_sync(struct mcomp_dict *dict, struct wire_step step, struct dict_outputs outputs, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    enum mcomp_status status = check_step(dict, &step, error);
    if (status != MCOMP_OK)
        return status;
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    for (;;) {
        status = dict_execute_sync(dict->grid, &dict->location, &step, &outputs, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_ABORTED || !dict_has_moved(dict, &step.part))
            return status;
        status = mcomp_dict_refresh(dict, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_OK)
            return status;
    }
}

static enum mcomp_status execute_async(struct mcomp_queue *queue, struct mcomp_dict *dict, struct wire_step step, struct dict_outputs outputs,
                                       uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    enum mcomp_status status = check_step(dict, &step, error);
    return status == MCOMP_OK ? dict_execute_async(queue, &dict->location, &step, &outputs, timeout_ms, callback, arg, error) : status;
}

/* ---- blocking calls ---- */

#define REQUIRED_VALUE(output) ((struct dict_outputs){.value = (output), .must_find = true})
#define OPTIONAL_VALUE(output) ((struct dict_outputs){.value = (output)})

enum mcomp_status mcomp_dict_get(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value *value, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    return execute_sync(dict, build_key_step(WIRE_STEP_GET, key, key_bytes), REQUIRED_VALUE(value), timeout_ms, error);
}

enum mcomp_status mcomp_dict_put(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value value, uint64_t expire_ms,
                                 enum mcomp_put_condition condition, struct mcomp_value *before, uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(dict, build_put_step(key, key_bytes, &value, expire_ms, condition, before), OPTIONAL_VALUE(before), timeout_ms, error);
}

enum mcomp_status mcomp_dict_remove(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value *before, uint32_t timeout_ms,
                                    struct mcomp_error *error)
{
    return execute_sync(dict, build_remove_step(key, key_bytes, before), REQUIRED_VALUE(before), timeout_ms, error);
}

enum mcomp_status mcomp_dict_add(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value delta, uint64_t expire_ms,
                                 struct mcomp_value *sum, uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(dict, build_add_step(key, key_bytes, &delta, expire_ms), OPTIONAL_VALUE(sum), timeout_ms, error);
}

enum mcomp_status mcomp_dict_renew(struct mcomp_dict *dict, const void *key, size_t key_bytes, uint64_t expire_ms, struct mcomp_value *value,
                                   uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(dict, build_renew_step(key, key_bytes, expire_ms), REQUIRED_VALUE(value), timeout_ms, error);
}

enum mcomp_status mcomp_dict_allow(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_limit limit, struct mcomp_allowance *allowance,
                                   uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_allowance ignored;
    return execute_sync(dict, build_allow_step(WIRE_STEP_ALLOW, key, key_bytes, &limit), (struct dict_outputs){.allowance = allowance ? allowance : &ignored},
                        timeout_ms, error);
}

enum mcomp_status mcomp_dict_allow_strict(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_limit limit,
                                          struct mcomp_allowance *allowance, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_allowance ignored;
    return execute_sync(dict, build_allow_step(WIRE_STEP_ALLOW_STRICT, key, key_bytes, &limit), (struct dict_outputs){.allowance = allowance ? allowance :
                        &ignored}, timeout_ms, error);
}

/* ---- asynchronous calls ---- */

enum mcomp_status mcomp_queue_dict_get(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value *value,
                                       uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return execute_async(queue, dict, build_key_step(WIRE_STEP_GET, key, key_bytes), REQUIRED_VALUE(value), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_put(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value value,
                                       uint64_t expire_ms, enum mcomp_put_condition condition, struct mcomp_value *before, uint32_t timeout_ms,
                                       mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return execute_async(queue, dict, build_put_step(key, key_bytes, &value, expire_ms, condition, before), OPTIONAL_VALUE(before), timeout_ms, callback, arg,
                         error);
}

enum mcomp_status mcomp_queue_dict_remove(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value *before,
                                          uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return execute_async(queue, dict, build_remove_step(key, key_bytes, before), REQUIRED_VALUE(before), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_add(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value delta,
                                       uint64_t expire_ms, struct mcomp_value *sum, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                       struct mcomp_error *error)
{
    return execute_async(queue, dict, build_add_step(key, key_bytes, &delta, expire_ms), OPTIONAL_VALUE(sum), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_renew(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes, uint64_t expire_ms,
                                         struct mcomp_value *value, uint32_t timeout_ms, mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return execute_async(queue, dict, build_renew_step(key, key_bytes, expire_ms), REQUIRED_VALUE(value), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_allow(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_limit limit,
                                         struct mcomp_allowance *allowance, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                         struct mcomp_error *error)
{
    return execute_async(queue, dict, build_allow_step(WIRE_STEP_ALLOW, key, key_bytes, &limit), (struct dict_outputs){.allowance = allowance}, timeout_ms,
                         callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_allow_strict(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_limit limit,
                                                struct mcomp_allowance *allowance, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                struct mcomp_error *error)
{
    return execute_async(queue, dict, build_allow_step(WIRE_STEP_ALLOW_STRICT, key, key_bytes, &limit), (struct dict_outputs){.allowance = allowance},
                         timeout_ms, callback, arg, error);
}

/* ---- calls within a transaction ---- */

static enum mcomp_status add_to_txn(struct mcomp_txn *txn, struct mcomp_dict *dict, struct wire_step step, struct mcomp_value *sum, struct mcomp_error *error)
{
    enum mcomp_status status = check_step(dict, &step, error);
    return status == MCOMP_OK ? dict_add_to_txn(txn, &dict->location, &step, &OPTIONAL_VALUE(sum), error) : status;
}

enum mcomp_status mcomp_txn_dict_put(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value value,
                                     uint64_t expire_ms, enum mcomp_put_condition condition, struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_put_step(key, key_bytes, &value, expire_ms, condition, NULL), NULL, error);
}

enum mcomp_status mcomp_txn_dict_add(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value delta,
                                     uint64_t expire_ms, struct mcomp_value *sum, struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_add_step(key, key_bytes, &delta, expire_ms), sum, error);
}

enum mcomp_status mcomp_txn_dict_remove(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_remove_step(key, key_bytes, NULL), NULL, error);
}

/* ---- scanning ---- */

/** The keys that a scan has yet to visit in one hash range, starting at a cursor. */
struct scan_range {
    struct hash_range range;
    uint64_t from;
};

/** The ranges that remain, as a stack with the lowest hashes on top. The halves of a split part keep its slots, so both continue at its cursor. */
struct scan {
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

/** Reads the next page of the top range, following the dictionary if it has moved or was split. Sets *part to the part that the page is from. */
static enum mcomp_status read_page(struct mcomp_dict *dict, struct scan *scan, bool only_keys, struct part_location *part, struct dict_page **page,
                                   uint32_t timeout_ms, struct mcomp_error *error)
{
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    struct open_part_args args = {0};
    for (;;) {
        enum mcomp_status status = select_part(dict, scan, part, error);
        if (status == MCOMP_OK)
            status = dict_read_page(dict->grid, &part->part, scan->ranges[scan->count - 1].from, only_keys, page, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_NOT_FOUND)
            return status;
        location_mark_stale(&dict->location, &part->part, false);
        status = structure_locate(dict, &args, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_OK)
            return status;
    }
}

enum mcomp_status mcomp_dict_scan(struct mcomp_dict *dict, int only_keys, mcomp_dict_visitor visitor, void *arg, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    struct scan scan = {.count = 1, .ranges = {{.range = {0, UINT32_MAX}}}};
    bool stop = false;
    while (scan.count > 0 && !stop) {
        struct part_location part;
        struct dict_page *page;
        enum mcomp_status status = read_page(dict, &scan, only_keys, &part, &page, timeout_ms, error);
        if (status != MCOMP_OK)
            return status;
        struct scan_range *top = &scan.ranges[scan.count - 1];
        bool is_whole_part = hash_range_equals(part.range, top->range); /* After a restore, the part may be wider. */
        for (const struct mcomp_dict_entry *entry = page->entries; entry < page->entries + page->count && !stop; entry++)
            if (is_whole_part || hash_range_contains(top->range, location_hash_key(entry->key, entry->key_bytes)))
                stop = visitor(arg, entry) != 0;
        top->from = page->next;
        scan.count -= page->next == 0;
        free(page);
    }
    return MCOMP_OK;
}
