/* SPDX-License-Identifier: Apache-2.0 */
/** The methods on one key of a dictionary: Get, Put, Delete, Increment and SetTtl. */
#include "server/gateway/methods/change_call.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/values.h"

/* ---- Get and SetTtl ---- */

struct entry_storage {
    Mcomp__Api__V1__Entry entry;
    Mcomp__Api__V1__Value value;
};

/** Returns the entry that the call has found, or NULL. */
static Mcomp__Api__V1__Entry *build_entry(const struct change_call *call, struct entry_storage *storage)
{
    const struct change *change = &call->change;
    Mcomp__Api__V1__Entry *entry = &storage->entry;
    if (!change->result.found)
        return NULL;
    *entry = (Mcomp__Api__V1__Entry)MCOMP__API__V1__ENTRY__INIT;
    key_to_fields(&entry->key, &entry->binary_key, change->step.key, change->step.key_bytes);
    entry->value = call->omit_value ? NULL : change_result_value(&change->result, &storage->value);
    entry->version = (int64_t)change->result.version;
    entry->ttl_ms = (int64_t)change->result.left_ms;
    return entry;
}

static void respond_to_get(const struct change_call *call)
{
    Mcomp__Api__V1__GetResponse response = MCOMP__API__V1__GET_RESPONSE__INIT;
    struct entry_storage storage;
    response.entry = build_entry(call, &storage);
    rpc_respond(call->rpc, &response.base);
}

void handle_get(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__GetRequest *request = (const void *)message;
    struct change_call *call = change_call_create(rpc, respond_to_get);
    struct err err;
    if (!call)
        return;
    call->omit_value = request->omit_value;
    change_call_run(
        call,
        change_from_key(&call->change, WIRE_STEP_GET, request->dictionary, request->key, request->binary_key, &err),
        &err);
}

static void respond_to_set_ttl(const struct change_call *call)
{
    Mcomp__Api__V1__SetTtlResponse response = MCOMP__API__V1__SET_TTL_RESPONSE__INIT;
    struct entry_storage storage;
    response.entry = build_entry(call, &storage);
    rpc_respond(call->rpc, &response.base);
}

void handle_set_ttl(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__SetTtlRequest *request = (const void *)message;
    struct change_call *call = change_call_create(rpc, respond_to_set_ttl);
    struct err err;
    if (!call)
        return;
    call->omit_value = request->omit_value;
    enum mcomp_status status =
        change_from_key(&call->change, WIRE_STEP_RENEW, request->dictionary, request->key, request->binary_key, &err);
    change_call_run(call, status == MCOMP_OK ? change_set_ttl(&call->change, "ttl_ms", request->ttl_ms, &err) : status,
                    &err);
}

/* ---- Put, Delete and Increment ---- */

static void respond_to_put(const struct change_call *call)
{
    struct change_response storage;
    rpc_respond(call->rpc, &change_put_response(&call->change, &storage)->base);
}

void handle_put(struct rpc *rpc, const ProtobufCMessage *message)
{
    struct change_call *call = change_call_create(rpc, respond_to_put);
    struct err err;
    if (call)
        change_call_run(call, change_from_put(&call->change, rpc_grid(rpc), (const void *)message, &err), &err);
}

static void respond_to_delete(const struct change_call *call)
{
    struct change_response storage;
    rpc_respond(call->rpc, &change_delete_response(&call->change, &storage)->base);
}

void handle_delete(struct rpc *rpc, const ProtobufCMessage *message)
{
    struct change_call *call = change_call_create(rpc, respond_to_delete);
    struct err err;
    if (call)
        change_call_run(call, change_from_delete(&call->change, (const void *)message, &err), &err);
}

static void respond_to_increment(const struct change_call *call)
{
    struct change_response storage;
    rpc_respond(call->rpc, &change_increment_response(&call->change, &storage)->base);
}

void handle_increment(struct rpc *rpc, const ProtobufCMessage *message)
{
    struct change_call *call = change_call_create(rpc, respond_to_increment);
    struct err err;
    if (call)
        change_call_run(call, change_from_increment(&call->change, (const void *)message, &err), &err);
}
