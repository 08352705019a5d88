/* SPDX-License-Identifier: Apache-2.0 */
/** Public dictionary API: operations on keys (blocking, on a queue, or in a transaction). */
#include <inttypes.h>
#include <stdlib.h>

#include "base/json_check.h"
#include "base/text.h"
#include "base/time_units.h"
#include "client/engine.h"
#include "client/regions/directory_access.h"
#include "client/regions/region_io.h"
#include "client/structures/backoff.h"
#include "client/structures/dict_operation.h"
#include "client/structures/structure_query.h"
#include "client/structures/wait.h"
#include "core/structures/dict_long.h"

#define KEY_BYTES_MAX 1024u
/* longest pause after an update's first conflict; it doubles with each further one */
#define UPDATE_PAUSE_FIRST_MS 2u
#define UPDATE_PAUSE_LAST_MS 64u
#define YEAR_MS (UINT64_C(365) * 24 * 3600 * 1000)

/* ---- values ---- */

struct wire_value dict_value_to_wire(const struct mcomp_value *value)
{
    bool has_bytes =
        value->type == MCOMP_VALUE_DATA || value->type == MCOMP_VALUE_TEXT || value->type == MCOMP_VALUE_JSON;
    return (struct wire_value){(enum wire_value_type)value->type, has_bytes ? value->data : NULL,
                               has_bytes ? value->bytes : 0, value->integer, value->real};
}

static ALWAYS_INLINE enum mcomp_status check_value_size(const struct mcomp *grid, const struct wire_value *value,
                                                        struct err *err)
{
    uint64_t max_message = grid->config.server.max_message;
    return value->bytes <= dict_long_max_bytes(max_message) ? MCOMP_OK
                                                            : dict_long_refuse(value->bytes, max_message, err);
}

enum mcomp_status dict_check_value_size(const struct mcomp *grid, const struct wire_value *value, struct err *err)
{
    return check_value_size(grid, value, err);
}

enum mcomp_status dict_check_value_syntax(const struct wire_value *value, struct err *err)
{
    const char *text = (const char *)value->data;
    size_t offset = value->type == WIRE_VALUE_TEXT ? text_utf8_prefix(text, value->bytes) : value->bytes;
    if (offset < value->bytes)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the text is not valid UTF-8 at byte %zu: convert it, or store it as bytes", offset);
    const char *problem = value->type == WIRE_VALUE_JSON ? json_check(text, value->bytes, &offset) : NULL;
    if (problem)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the value is not valid JSON at byte %zu (%s): correct it, or store it as text", offset,
                       problem);
    return MCOMP_OK;
}

static ALWAYS_INLINE enum mcomp_status check_value(const struct mcomp_dict *dict, const struct wire_value *value,
                                                   struct err *err)
{
    enum mcomp_status status = check_value_size(dict->grid, value, err);
    if (status == MCOMP_OK && (value->type < WIRE_VALUE_DATA || value->type > WIRE_VALUE_JSON))
        return err_set(
            err, MCOMP_INVALID_ARGUMENT,
            "the value has no type that can be stored: make it with mcomp_text() or mcomp_integer(), for example");
    bool has_syntax = value->type == WIRE_VALUE_TEXT || value->type == WIRE_VALUE_JSON;
    return status == MCOMP_OK && has_syntax && dict->grid->strict_values ? dict_check_value_syntax(value, err) : status;
}

enum mcomp_status dict_check_value(const struct mcomp_dict *dict, const struct wire_value *value, struct err *err)
{
    return check_value(dict, value, err);
}

static inline bool is_valid_key_length(size_t key_bytes)
{
    return key_bytes > 0 && key_bytes <= KEY_BYTES_MAX;
}

enum mcomp_status dict_check_key_length(size_t key_bytes, struct err *err)
{
    if (!is_valid_key_length(key_bytes))
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the key has %zu bytes: use 1 to %u", key_bytes, KEY_BYTES_MAX);
    return MCOMP_OK;
}

static inline bool is_unix_time(uint64_t ms)
{
    if (__builtin_expect(ms <= 10 * YEAR_MS, 1))
        return false;
    uint64_t now_ms = clock_utc_ns() / NS_PER_MS;
    return ms + YEAR_MS > now_ms && ms < now_ms + 5 * YEAR_MS;
}

enum mcomp_status dict_check_duration(const char *name, uint64_t ms, struct err *err)
{
    if (is_unix_time(ms))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "%s looks like a Unix time, but must be a duration: subtract the current time", name);
    return MCOMP_OK;
}

void mcomp_set_strict_values(struct mcomp *grid, int strict)
{
    grid->strict_values = strict;
}

/* ---- steps ---- */

static struct wire_step build_key_step(enum wire_step_kind kind, const void *key, size_t key_bytes)
{
    return (struct wire_step){.kind = kind, .key = key, .key_bytes = key_bytes};
}

static inline struct wire_step build_put_step(const void *key, size_t key_bytes, const struct mcomp_value *value,
                                              uint64_t expire_ms, enum mcomp_put_condition condition,
                                              const struct mcomp_value *before)
{
    return (struct wire_step){.kind = WIRE_STEP_PUT,
                              .key = key,
                              .key_bytes = key_bytes,
                              .value = dict_value_to_wire(value),
                              .expire_ms = expire_ms,
                              .if_absent = condition == MCOMP_PUT_IF_ABSENT,
                              .if_present = condition == MCOMP_PUT_IF_PRESENT,
                              .want_before = before};
}

static struct wire_step build_put_with_step(const void *key, size_t key_bytes, const struct mcomp_value *value,
                                            const struct mcomp_put_options *options, const struct mcomp_value *before)
{
    static const struct mcomp_put_options defaults = {0};
    options = options ? options : &defaults;
    struct wire_step step = build_put_step(key, key_bytes, value, options->expire_ms, options->condition, before);
    step.kind = options->keep_expiry ? WIRE_STEP_PUT_KEEP_EXPIRY : WIRE_STEP_PUT;
    step.has_version = options->check_version;
    step.version = options->check_version ? options->version : 0;
    return step;
}

/** Builds a REMOVE or CHECK that requires a version. Removing a key that must be absent is just a check. */
static struct wire_step build_version_step(enum wire_step_kind kind, const void *key, size_t key_bytes,
                                           uint64_t version)
{
    struct wire_step step = build_key_step(version == 0 ? WIRE_STEP_CHECK : kind, key, key_bytes);
    step.has_version = true;
    step.version = version;
    return step;
}

static struct wire_step build_add_if_present_step(const void *key, size_t key_bytes, const struct mcomp_value *delta)
{
    struct wire_step step = build_key_step(WIRE_STEP_ADD_IF_PRESENT, key, key_bytes);
    step.value = dict_value_to_wire(delta);
    return step;
}

static struct wire_step build_add_step(const void *key, size_t key_bytes, const struct mcomp_value *delta,
                                       uint64_t expire_ms)
{
    return (struct wire_step){.kind = WIRE_STEP_ADD,
                              .key = key,
                              .key_bytes = key_bytes,
                              .value = dict_value_to_wire(delta),
                              .expire_ms = expire_ms};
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

static struct wire_step build_allow_step(enum wire_step_kind kind, const void *key, size_t key_bytes,
                                         const struct mcomp_limit *limit)
{
    struct wire_step step = build_key_step(kind, key, key_bytes);
    step.count = limit->count;
    step.limit = limit->most;
    step.period_ms = limit->period_ms;
    return step;
}

static ALWAYS_INLINE enum mcomp_status check_arguments(const struct mcomp_dict *dict, const struct wire_step *step,
                                                       struct err *err)
{
    bool is_add = step->kind == WIRE_STEP_ADD || step->kind == WIRE_STEP_ADD_IF_PRESENT;
    bool is_put = step->kind == WIRE_STEP_PUT || step->kind == WIRE_STEP_PUT_KEEP_EXPIRY;
    if (is_add && step->value.type != WIRE_VALUE_INTEGER && step->value.type != WIRE_VALUE_REAL)
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "the increment is not a number: use mcomp_integer() or mcomp_real()");
    if (step->has_version && (step->if_absent || step->if_present))
        return err_set(err, MCOMP_INVALID_ARGUMENT,
                       "a put has both a version and another condition: use only one of them");
    if (is_unix_time(step->expire_ms) && dict->grid->strict_values)
        return dict_check_duration("expire_ms", step->expire_ms, err);
    return is_put ? check_value(dict, &step->value, err) : MCOMP_OK;
}

static __attribute__((noinline, cold)) enum mcomp_status reject_call(const struct err *reason,
                                                                     struct mcomp_error *error)
{
    struct mcomp_error local_error;
    const struct region_call call = {.error = error ? error : &local_error};
    return region_set_error(&call, reason);
}

static __attribute__((noinline, cold)) enum mcomp_status reject_key_length(size_t key_bytes, struct mcomp_error *error)
{
    struct err err;
    return dict_check_key_length(key_bytes, &err) == MCOMP_OK ? MCOMP_OK : reject_call(&err, error);
}

static ALWAYS_INLINE enum mcomp_status check_step(const struct mcomp_dict *dict, const struct wire_step *step,
                                                  struct mcomp_error *error)
{
    struct err err;
    if (!is_valid_key_length(step->key_bytes))
        return reject_key_length(step->key_bytes, error);
    return check_arguments(dict, step, &err) == MCOMP_OK ? MCOMP_OK : reject_call(&err, error);
}

/** Executes a step and waits for it. If the dictionary is full or has moved, refreshes its location and retries. */
static enum mcomp_status execute_sync(struct mcomp_dict *dict, struct wire_step step, struct dict_outputs outputs,
                                      uint32_t timeout_ms, struct mcomp_error *error)
{
    enum mcomp_status status = check_step(dict, &step, error);
    if (status != MCOMP_OK)
        return status;
    uint64_t deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms);
    for (;;) {
        status =
            dict_execute_sync(dict->grid, &dict->location, &step, &outputs, region_io_remaining_ms(deadline_ns), error);
        if (status != MCOMP_ABORTED || !dict_has_moved(dict, &step.part))
            return status;
        status = structure_prepare_retry(dict, deadline_ns, error);
        if (step.kind == WIRE_STEP_GET && structure_lacks_space(dict, status, timeout_ms))
            return error_set(error, MCOMP_NOT_FOUND, 0, MCOMP_NO_NODE, "there is no such key");
        if (status != MCOMP_OK)
            return status;
    }
}

static ALWAYS_INLINE enum mcomp_status execute_async(struct mcomp_queue *queue, struct mcomp_dict *dict,
                                                     struct wire_step *step, struct dict_outputs outputs,
                                                     uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                     struct mcomp_error *error)
{
    enum mcomp_status status = check_step(dict, step, error);
    return status == MCOMP_OK
               ? dict_execute_async(queue, &dict->location, step, &outputs, timeout_ms, callback, arg, error)
               : status;
}

/* ---- blocking calls ---- */

#define REQUIRED_VALUE(output) ((struct dict_outputs){.value = (output), .must_find = true})
#define OPTIONAL_VALUE(output) ((struct dict_outputs){.value = (output)})

enum mcomp_status mcomp_dict_get(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value *value,
                                 uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(dict, build_key_step(WIRE_STEP_GET, key, key_bytes), REQUIRED_VALUE(value), timeout_ms, error);
}

enum mcomp_status mcomp_dict_put(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value value,
                                 uint64_t expire_ms, enum mcomp_put_condition condition, struct mcomp_value *before,
                                 uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(dict, build_put_step(key, key_bytes, &value, expire_ms, condition, before),
                        OPTIONAL_VALUE(before), timeout_ms, error);
}

enum mcomp_status mcomp_dict_remove(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                    struct mcomp_value *before, uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(dict, build_remove_step(key, key_bytes, before), REQUIRED_VALUE(before), timeout_ms, error);
}

enum mcomp_status mcomp_dict_add(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_value delta,
                                 uint64_t expire_ms, struct mcomp_value *sum, uint32_t timeout_ms,
                                 struct mcomp_error *error)
{
    return execute_sync(dict, build_add_step(key, key_bytes, &delta, expire_ms), OPTIONAL_VALUE(sum), timeout_ms,
                        error);
}

enum mcomp_status mcomp_dict_renew(struct mcomp_dict *dict, const void *key, size_t key_bytes, uint64_t expire_ms,
                                   struct mcomp_value *value, uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(dict, build_renew_step(key, key_bytes, expire_ms), REQUIRED_VALUE(value), timeout_ms, error);
}

enum mcomp_status mcomp_dict_ttl(struct mcomp_dict *dict, const void *key, size_t key_bytes, uint64_t *left_ms,
                                 uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_get_entry(dict, key, key_bytes, NULL, NULL, left_ms, timeout_ms, error);
}

enum mcomp_status mcomp_dict_persist(struct mcomp_dict *dict, const void *key, size_t key_bytes, uint32_t timeout_ms,
                                     struct mcomp_error *error)
{
    return mcomp_dict_renew(dict, key, key_bytes, 0, NULL, timeout_ms, error);
}

enum mcomp_status mcomp_dict_add_if_present(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                            struct mcomp_value delta, struct mcomp_value *sum, uint32_t timeout_ms,
                                            struct mcomp_error *error)
{
    return execute_sync(dict, build_add_if_present_step(key, key_bytes, &delta), OPTIONAL_VALUE(sum), timeout_ms,
                        error);
}

/* ---- versions ---- */

enum mcomp_status mcomp_dict_get_entry(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                       struct mcomp_value *value, uint64_t *version, uint64_t *left_ms,
                                       uint32_t timeout_ms, struct mcomp_error *error)
{
    const struct dict_outputs outputs = {.value = value, .version = version, .left_ms = left_ms, .must_find = true};
    if (version)
        *version = 0;
    return execute_sync(dict, build_key_step(WIRE_STEP_GET, key, key_bytes), outputs, timeout_ms, error);
}

enum mcomp_status mcomp_dict_put_with(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                      struct mcomp_value value, const struct mcomp_put_options *options,
                                      struct mcomp_value *before, uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(dict, build_put_with_step(key, key_bytes, &value, options, before), OPTIONAL_VALUE(before),
                        timeout_ms, error);
}

enum mcomp_status mcomp_dict_remove_if_version(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                               uint64_t version, uint32_t timeout_ms, struct mcomp_error *error)
{
    return execute_sync(dict, build_version_step(WIRE_STEP_REMOVE, key, key_bytes, version), OPTIONAL_VALUE(NULL),
                        timeout_ms, error);
}

struct update {
    struct mcomp_dict *dict;
    struct mcomp_key key;
    mcomp_dict_updater updater;
    void *arg;
    uint64_t expire_ms, deadline_ns;
    struct mcomp_value current; /* owned */
    struct mcomp_value updated; /* borrowed from the updater */
    bool has_conflict;          /* in the last attempt, another client changed the key first */
};

static enum mcomp_status try_update(struct update *update, struct mcomp_error *error)
{
    struct mcomp_put_options options = {
        .expire_ms = update->expire_ms, .keep_expiry = update->expire_ms == 0, .check_version = 1};
    const struct mcomp_key *key = &update->key;
    update->has_conflict = false;
    enum mcomp_status status =
        mcomp_dict_get_entry(update->dict, key->data, key->bytes, &update->current, &options.version, NULL,
                             region_io_remaining_ms(update->deadline_ns), error);
    if (status == MCOMP_NOT_FOUND)
        mcomp_value_free(&update->current);
    else if (status != MCOMP_OK)
        return status;
    update->updated = (struct mcomp_value){0};
    status = update->updater(update->arg, &update->current, &update->updated);
    if (status != MCOMP_OK)
        return error_set(error, status, 0, MCOMP_NO_NODE,
                         "the update function cancelled the update; nothing was changed");
    status = mcomp_dict_put_with(update->dict, key->data, key->bytes, update->updated, &options, NULL,
                                 region_io_remaining_ms(update->deadline_ns), error);
    update->has_conflict = status == MCOMP_ABORTED;
    return status;
}

enum mcomp_status mcomp_dict_update(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                    mcomp_dict_updater updater, void *arg, uint64_t expire_ms,
                                    struct mcomp_value *result, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct update update = {.dict = dict,
                            .key = {key, key_bytes},
                            .updater = updater,
                            .arg = arg,
                            .expire_ms = expire_ms,
                            .deadline_ns = region_io_deadline_ns(dict->grid, timeout_ms)};
    enum mcomp_status status = try_update(&update, error);
    for (uint64_t pause_ms = UPDATE_PAUSE_FIRST_MS; update.has_conflict;
         pause_ms = earlier(2 * pause_ms, UPDATE_PAUSE_LAST_MS)) {
        /* leave time for a put, whose outcome would be unknown after a timeout */
        if (region_io_remaining_ms(update.deadline_ns) <= 2 * pause_ms) {
            status = error_set(error, MCOMP_ABORTED, 0, MCOMP_NO_NODE,
                               "other clients kept changing the key until the timeout; nothing was changed");
            break;
        }
        long_wait_pause((uint32_t)backoff_jitter(pause_ms));
        status = try_update(&update, error);
    }
    const struct wire_value stored = dict_value_to_wire(&update.updated);
    struct mcomp_value copy = {0}; /* the updater's value may point into *result */
    if (status == MCOMP_OK && result) {
        if (!dict_copy_value(&stored, &copy))
            status = error_set(error, MCOMP_RESOURCE_EXHAUSTED, 0, MCOMP_NO_NODE,
                               "the key was updated, but there is no memory for the value");
        mcomp_value_free(result);
        *result = copy;
    }
    mcomp_value_free(&update.current);
    return status;
}

/* ---- rate limiters ---- */

enum mcomp_status mcomp_dict_allow_bursts(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                          struct mcomp_limit limit, struct mcomp_allowance *allowance,
                                          uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_allowance ignored;
    return execute_sync(dict, build_allow_step(WIRE_STEP_ALLOW, key, key_bytes, &limit),
                        (struct dict_outputs){.allowance = allowance ? allowance : &ignored}, timeout_ms, error);
}

enum mcomp_status mcomp_dict_allow(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_limit limit,
                                   struct mcomp_allowance *allowance, uint32_t timeout_ms, struct mcomp_error *error)
{
    struct mcomp_allowance ignored;
    return execute_sync(dict, build_allow_step(WIRE_STEP_ALLOW_STRICT, key, key_bytes, &limit),
                        (struct dict_outputs){.allowance = allowance ? allowance : &ignored}, timeout_ms, error);
}

enum mcomp_status mcomp_dict_allow_strict(struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                          struct mcomp_limit limit, struct mcomp_allowance *allowance,
                                          uint32_t timeout_ms, struct mcomp_error *error)
{
    return mcomp_dict_allow(dict, key, key_bytes, limit, allowance, timeout_ms, error);
}

static bool handle_peek_result(const struct query *query, const Mcomp__V1__Response *response)
{
    struct mcomp_allowance *allowance = query->arg;
    if (allowance)
        *allowance = (struct mcomp_allowance){response->dict_peek->allowed, response->dict_peek->left,
                                              response->dict_peek->retry_after_ms};
    return true;
}

void dict_peek_query_init(struct dict_peek_query *peek, const struct wire_step *step, struct mcomp_allowance *allowance)
{
    *peek = (struct dict_peek_query){.query = {WIRE_OP_DICT_PEEK, &peek->message, &peek->part,
                                               location_hash_key(step->key, step->key_bytes), handle_peek_result,
                                               allowance},
                                     .message = MCOMP__V1__DICT_PEEK__INIT,
                                     .allow = MCOMP__V1__DICT_ALLOW__INIT};
    peek->allow.key = (ProtobufCBinaryData){step->key_bytes, (uint8_t *)(uintptr_t)step->key};
    peek->allow.count = step->count;
    peek->allow.limit = step->limit;
    peek->allow.period_ms = step->period_ms;
    peek->message.part = &peek->part;
    peek->message.allow = &peek->allow;
    peek->message.strict = step->kind == WIRE_STEP_ALLOW_STRICT;
}

enum mcomp_status mcomp_dict_peek(struct mcomp_dict *dict, const void *key, size_t key_bytes, struct mcomp_limit limit,
                                  int strict, struct mcomp_allowance *allowance, uint32_t timeout_ms,
                                  struct mcomp_error *error)
{
    const struct wire_step step =
        build_allow_step(strict ? WIRE_STEP_ALLOW_STRICT : WIRE_STEP_ALLOW, key, key_bytes, &limit);
    struct dict_peek_query peek;
    enum mcomp_status status = check_step(dict, &step, error);
    if (status != MCOMP_OK)
        return status;
    dict_peek_query_init(&peek, &step, allowance);
    status = structure_query(dict, &peek.query, timeout_ms, error);
    if (limit.count > limit.most || !structure_lacks_space(dict, status, timeout_ms))
        return status;
    if (allowance)
        *allowance = (struct mcomp_allowance){.allowed = 1, .left = limit.most};
    return MCOMP_OK;
}

/* ---- asynchronous calls ---- */

enum mcomp_status mcomp_queue_dict_get(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key,
                                       size_t key_bytes, struct mcomp_value *value, uint32_t timeout_ms,
                                       mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    if (!is_valid_key_length(key_bytes))
        return reject_key_length(key_bytes, error);
    return dict_get_async(queue, &dict->location, key, key_bytes, value, timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_put(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key,
                                       size_t key_bytes, struct mcomp_value value, uint64_t expire_ms,
                                       enum mcomp_put_condition condition, struct mcomp_value *before,
                                       uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                       struct mcomp_error *error)
{
    struct wire_step step = build_put_step(key, key_bytes, &value, expire_ms, condition, before);
    return execute_async(queue, dict, &step, OPTIONAL_VALUE(before), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_remove(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key,
                                          size_t key_bytes, struct mcomp_value *before, uint32_t timeout_ms,
                                          mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct wire_step step = build_remove_step(key, key_bytes, before);
    return execute_async(queue, dict, &step, REQUIRED_VALUE(before), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_add(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key,
                                       size_t key_bytes, struct mcomp_value delta, uint64_t expire_ms,
                                       struct mcomp_value *sum, uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                       struct mcomp_error *error)
{
    struct wire_step step = build_add_step(key, key_bytes, &delta, expire_ms);
    return execute_async(queue, dict, &step, OPTIONAL_VALUE(sum), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_renew(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key,
                                         size_t key_bytes, uint64_t expire_ms, struct mcomp_value *value,
                                         uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                         struct mcomp_error *error)
{
    struct wire_step step = build_renew_step(key, key_bytes, expire_ms);
    return execute_async(queue, dict, &step, REQUIRED_VALUE(value), timeout_ms, callback, arg, error);
}

enum mcomp_status mcomp_queue_dict_allow_bursts(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key,
                                                size_t key_bytes, struct mcomp_limit limit,
                                                struct mcomp_allowance *allowance, uint32_t timeout_ms,
                                                mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    struct wire_step step = build_allow_step(WIRE_STEP_ALLOW, key, key_bytes, &limit);
    return execute_async(queue, dict, &step, (struct dict_outputs){.allowance = allowance}, timeout_ms, callback, arg,
                         error);
}

enum mcomp_status mcomp_queue_dict_allow(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key,
                                         size_t key_bytes, struct mcomp_limit limit, struct mcomp_allowance *allowance,
                                         uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                         struct mcomp_error *error)
{
    struct wire_step step = build_allow_step(WIRE_STEP_ALLOW_STRICT, key, key_bytes, &limit);
    return execute_async(queue, dict, &step, (struct dict_outputs){.allowance = allowance}, timeout_ms, callback, arg,
                         error);
}

enum mcomp_status mcomp_queue_dict_allow_strict(struct mcomp_queue *queue, struct mcomp_dict *dict, const void *key,
                                                size_t key_bytes, struct mcomp_limit limit,
                                                struct mcomp_allowance *allowance, uint32_t timeout_ms,
                                                mcomp_callback callback, void *arg, struct mcomp_error *error)
{
    return mcomp_queue_dict_allow(queue, dict, key, key_bytes, limit, allowance, timeout_ms, callback, arg, error);
}

/* ---- calls within a transaction ---- */

static enum mcomp_status add_to_txn(struct mcomp_txn *txn, struct mcomp_dict *dict, struct wire_step step,
                                    struct mcomp_value *sum, struct mcomp_error *error)
{
    enum mcomp_status status = check_step(dict, &step, error);
    return status == MCOMP_OK ? dict_add_to_txn(txn, &dict->location, &step, &OPTIONAL_VALUE(sum), error) : status;
}

enum mcomp_status mcomp_txn_dict_put(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                     struct mcomp_value value, uint64_t expire_ms, enum mcomp_put_condition condition,
                                     struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_put_step(key, key_bytes, &value, expire_ms, condition, NULL), NULL, error);
}

enum mcomp_status mcomp_txn_dict_add(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key, size_t key_bytes,
                                     struct mcomp_value delta, uint64_t expire_ms, struct mcomp_value *sum,
                                     struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_add_step(key, key_bytes, &delta, expire_ms), sum, error);
}

enum mcomp_status mcomp_txn_dict_remove(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key,
                                        size_t key_bytes, struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_remove_step(key, key_bytes, NULL), NULL, error);
}

enum mcomp_status mcomp_txn_dict_put_with(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key,
                                          size_t key_bytes, struct mcomp_value value,
                                          const struct mcomp_put_options *options, struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_put_with_step(key, key_bytes, &value, options, NULL), NULL, error);
}

enum mcomp_status mcomp_txn_dict_add_if_present(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key,
                                                size_t key_bytes, struct mcomp_value delta, struct mcomp_value *sum,
                                                struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_add_if_present_step(key, key_bytes, &delta), sum, error);
}

enum mcomp_status mcomp_txn_dict_remove_if_version(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key,
                                                   size_t key_bytes, uint64_t version, struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_version_step(WIRE_STEP_REMOVE, key, key_bytes, version), NULL, error);
}

enum mcomp_status mcomp_txn_dict_check(struct mcomp_txn *txn, struct mcomp_dict *dict, const void *key,
                                       size_t key_bytes, uint64_t version, struct mcomp_error *error)
{
    return add_to_txn(txn, dict, build_version_step(WIRE_STEP_CHECK, key, key_bytes, version), NULL, error);
}
