/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/changes.h"

#include <inttypes.h>

#include "client/structures/open.h"
#include "core/structures/dict.h"
#include "server/gateway/methods/values.h"

/* ---- requests ---- */

enum mcomp_status change_from_key(struct change *change, enum wire_step_kind kind, ProtobufCBinaryData dictionary,
                                  ProtobufCBinaryData text_key, ProtobufCBinaryData binary_key, struct err *err)
{
    ProtobufCBinaryData key = {0};
    enum mcomp_status status = key_from_fields(&key, "key", text_key, binary_key, err);
    *change = (struct change){
        .kind = RESOURCE_DICTIONARY, .name = dictionary, .step = {.kind = kind, .key = key.data, .key_bytes = key.len}};
    if (status != MCOMP_OK)
        return status;
    return key.len ? dict_check_key_length(key.len, err)
                   : err_set(err, MCOMP_INVALID_ARGUMENT, "the request has no key: set key or binary_key");
}

enum mcomp_status change_set_ttl(struct change *change, const char *field, int64_t ttl_ms, struct err *err)
{
    change->step.expire_ms = (uint64_t)ttl_ms;
    if (change->step.expire_ms <= DICT_EXPIRE_MS_MAX)
        return dict_check_duration(field, change->step.expire_ms, err);
    return err_set(err, MCOMP_INVALID_ARGUMENT,
                   "%s is %" PRId64 ", which is more than a hundred years: use 0 for a key that does not expire", field,
                   ttl_ms);
}

static enum mcomp_status set_value(struct change *change, const struct mcomp *grid,
                                   const Mcomp__Api__V1__Value *message, struct err *err)
{
    struct wire_value *value = &change->step.value;
    struct mcomp_value parsed;
    enum mcomp_status status = value_from_message(&parsed, message, err);
    if (status != MCOMP_OK)
        return status;
    *value = dict_value_to_wire(&parsed);
    status = change->kind == RESOURCE_LOG ? log_check_entry_size(value, err) : dict_check_value_size(grid, value, err);
    /* Text is known to be UTF-8. */
    return status == MCOMP_OK && value->type == WIRE_VALUE_JSON ? dict_check_value_syntax(value, err) : status;
}

enum mcomp_status change_from_put(struct change *change, const struct mcomp *grid,
                                  const Mcomp__Api__V1__PutRequest *request, struct err *err)
{
    struct wire_step *step = &change->step;
    enum mcomp_status status = change_from_key(change, request->keep_ttl ? WIRE_STEP_PUT_KEEP_EXPIRY : WIRE_STEP_PUT,
                                               request->dictionary, request->key, request->binary_key, err);
    if (status != MCOMP_OK)
        return status;
    step->if_absent = request->condition_case == MCOMP__API__V1__PUT_REQUEST__CONDITION_IF_ABSENT && request->if_absent;
    step->if_present =
        request->condition_case == MCOMP__API__V1__PUT_REQUEST__CONDITION_IF_PRESENT && request->if_present;
    step->has_version = request->condition_case == MCOMP__API__V1__PUT_REQUEST__CONDITION_IF_VERSION;
    step->version = step->has_version ? (uint64_t)request->if_version : 0;
    step->want_before = request->return_previous;
    change->creates = !step->if_present && step->version == 0;
    status = change_set_ttl(change, "ttl_ms", request->ttl_ms, err);
    return status == MCOMP_OK ? set_value(change, grid, request->value, err) : status;
}

enum mcomp_status change_from_delete(struct change *change, const Mcomp__Api__V1__DeleteRequest *request,
                                     struct err *err)
{
    bool has_version = request->condition_case == MCOMP__API__V1__DELETE_REQUEST__CONDITION_IF_VERSION;
    /* Nodes take a removal's version 0 to mean any version. Removing a key that must be absent is just a check. */
    enum wire_step_kind kind = has_version && request->if_version == 0 ? WIRE_STEP_CHECK : WIRE_STEP_REMOVE;
    enum mcomp_status status =
        change_from_key(change, kind, request->dictionary, request->key, request->binary_key, err);
    change->step.has_version = has_version;
    change->step.version = has_version ? (uint64_t)request->if_version : 0;
    change->step.want_before = request->return_previous;
    return status;
}

enum mcomp_status change_from_increment(struct change *change, const Mcomp__Api__V1__IncrementRequest *request,
                                        struct err *err)
{
    enum mcomp_status status = change_from_key(change, request->if_present ? WIRE_STEP_ADD_IF_PRESENT : WIRE_STEP_ADD,
                                               request->dictionary, request->key, request->binary_key, err);
    if (status != MCOMP_OK)
        return status;
    change->creates = !request->if_present;
    if (request->delta_case == MCOMP__API__V1__INCREMENT_REQUEST__DELTA_INTEGER)
        change->step.value = (struct wire_value){.type = WIRE_VALUE_INTEGER, .integer = request->integer};
    else if (request->delta_case == MCOMP__API__V1__INCREMENT_REQUEST__DELTA_REAL)
        change->step.value = (struct wire_value){.type = WIRE_VALUE_REAL, .real = request->real};
    else
        return err_set(err, MCOMP_INVALID_ARGUMENT, "the request has no delta: set integer or real");
    return change_set_ttl(change, "initial_ttl_ms", request->initial_ttl_ms, err);
}

enum mcomp_status change_from_check_key(struct change *change, const Mcomp__Api__V1__CheckKey *request, struct err *err)
{
    enum mcomp_status status =
        change_from_key(change, WIRE_STEP_CHECK, request->dictionary, request->key, request->binary_key, err);
    change->step.has_version = true;
    change->step.version = (uint64_t)request->version;
    return status;
}

enum mcomp_status change_from_append_log(struct change *change, const struct mcomp *grid,
                                         const Mcomp__Api__V1__AppendLogRequest *request, struct err *err)
{
    *change = (struct change){
        .kind = RESOURCE_LOG, .name = request->log, .creates = true, .step = {.kind = WIRE_STEP_APPEND}};
    return set_value(change, grid, request->value, err);
}

struct structure_location *change_location(const struct resource *resource)
{
    return &(resource->kind == RESOURCE_LOG ? log_structure(resource->log) : resource->dict)->location;
}

enum mcomp_status change_add_to_txn(struct change *change, struct mcomp_txn *txn, const struct resource *resource,
                                    struct mcomp_error *error)
{
    return dict_add_to_txn(txn, change_location(resource), &change->step,
                           &(struct dict_outputs){.result = &change->result}, error);
}

/* ---- responses ---- */

Mcomp__Api__V1__Value *change_result_value(const struct wire_dict_result *result, Mcomp__Api__V1__Value *message)
{
    const struct wire_value *value = &result->value;
    return value_to_message(message, &(struct mcomp_value){(enum mcomp_value_type)value->type, value->integer,
                                                           value->real, value->data, value->bytes, 0});
}

Mcomp__Api__V1__PutResponse *change_put_response(const struct change *change, struct change_response *storage)
{
    storage->put = (Mcomp__Api__V1__PutResponse)MCOMP__API__V1__PUT_RESPONSE__INIT;
    storage->put.stored = change->result.stored_version != 0;
    storage->put.version = (int64_t)change->result.stored_version;
    storage->put.previous = change_result_value(&change->result, &storage->value);
    return &storage->put;
}

Mcomp__Api__V1__DeleteResponse *change_delete_response(const struct change *change, struct change_response *storage)
{
    storage->delete = (Mcomp__Api__V1__DeleteResponse)MCOMP__API__V1__DELETE_RESPONSE__INIT;
    storage->delete.deleted = change->result.found;
    storage->delete.previous = change_result_value(&change->result, &storage->value);
    return &storage->delete;
}

Mcomp__Api__V1__IncrementResponse *change_increment_response(const struct change *change,
                                                             struct change_response *storage)
{
    storage->increment = (Mcomp__Api__V1__IncrementResponse)MCOMP__API__V1__INCREMENT_RESPONSE__INIT;
    storage->increment.value = change_result_value(&change->result, &storage->value);
    return &storage->increment;
}

Mcomp__Api__V1__AppendLogResponse *change_append_log_response(const struct change *change,
                                                              struct change_response *storage)
{
    storage->append_log = (Mcomp__Api__V1__AppendLogResponse)MCOMP__API__V1__APPEND_LOG_RESPONSE__INIT;
    storage->append_log.number = (int64_t)change->result.number;
    return &storage->append_log;
}
