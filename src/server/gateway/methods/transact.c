/* SPDX-License-Identifier: Apache-2.0 */
/** Transact, and the idempotency keys that make it safe to retry. The first record that is stored under a key decides
 *  the outcome for all attempts:
 *
 *  - A transaction stores its record atomically with its changes, and only if the key is absent.
 *  - A failed condition is stored, again only if the key is absent, before it is reported. Otherwise a slow first
 *    attempt could commit after its retry was refused.
 *  - If the transaction does not commit, for whatever reason, an existing record is the answer. The conditions of a
 *    retry usually fail just because the first attempt has succeeded.
 *  - A record answers only the request that it belongs to, which it identifies by a fingerprint of the operations.
 *
 *  Each of these steps is a nested call, so that its errors come back here instead of going to the caller. */
#include <endian.h>
#include <openssl/evp.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>

#include "base/le.h"
#include "client/structures/open.h"
#include "core/structures/dict.h"
#include "server/gateway/methods/methods.h"
#include "server/gateway/methods/transaction.h"

#define TTL_MS_DEFAULT 600000
#define NO_SPACE_TEXT "idempotency_key: no space for the outcome: retry when older ones have expired, or lower ttl_ms: "

/* ---- the record ----
 *
 * Stored data, which all later releases must read. It is a value of type `data`; see "Transactions and batches" in
 * docs/internals/gateway.md. */

#define RECORD_MAGIC "mcomp-tx"
#define RECORD_VERSION 1u
#define RECORD_FINGERPRINT_BYTES 16u
#define RECORD_ACTUAL_BYTES_MAX 64u

enum record_offset {
    RECORD_VERSION_AT = sizeof RECORD_MAGIC - 1,
    RECORD_COMMITTED_AT, /* 1 or 0. If 1, the fields of FailedCondition are 0 */
    RECORD_REASON_AT,    /* FailedCondition.reason */
    RECORD_INDEX_AT,     /* FailedCondition.operation_index: 32 bits, little-endian */
    RECORD_FINGERPRINT_AT = RECORD_INDEX_AT + 4,
    /* FailedCondition.actual, up to the end of the value */
    RECORD_ACTUAL_AT = RECORD_FINGERPRINT_AT + RECORD_FINGERPRINT_BYTES,
};

struct digest_buffer {
    ProtobufCBuffer base; /* first, so that the two convert */
    EVP_MD_CTX *context;
    bool ok;
};

static void append_to_digest(ProtobufCBuffer *base, size_t bytes, const uint8_t *data)
{
    struct digest_buffer *buffer = (struct digest_buffer *)base;
    buffer->ok = buffer->ok && EVP_DigestUpdate(buffer->context, data, bytes);
}

/** Hashes the operations. They are encoded anew, since a retry may encode the same message differently. Returns false
 *  if there is no memory. */
static bool compute_fingerprint(uint8_t fingerprint[RECORD_FINGERPRINT_BYTES],
                                const Mcomp__Api__V1__TransactRequest *request)
{
    Mcomp__Api__V1__TransactRequest hashed = MCOMP__API__V1__TRANSACT_REQUEST__INIT;
    struct digest_buffer buffer = {.base.append = append_to_digest, .context = EVP_MD_CTX_new()};
    uint8_t digest[EVP_MAX_MD_SIZE];
    hashed.operations = request->operations;
    hashed.n_operations = request->n_operations;
    buffer.ok = buffer.context && EVP_DigestInit_ex(buffer.context, EVP_sha256(), NULL);
    protobuf_c_message_pack_to_buffer(&hashed.base, &buffer.base);
    bool ok = buffer.ok && EVP_DigestFinal_ex(buffer.context, digest, NULL);
    EVP_MD_CTX_free(buffer.context);
    if (ok)
        memcpy(fingerprint, digest, RECORD_FINGERPRINT_BYTES);
    return ok;
}

/** Encodes the record of a transaction that has failed this condition, or has committed if `failed` is NULL. Leaves the
 *  fingerprint as it is. Returns the length. */
static size_t encode_record(uint8_t record[RECORD_ACTUAL_AT + RECORD_ACTUAL_BYTES_MAX],
                            const Mcomp__Api__V1__FailedCondition *failed)
{
    size_t actual_bytes = failed ? failed->actual.len : 0;
    uint32_t index = htole32(failed ? (uint32_t)failed->operation_index : 0);
    MC_ASSERT(actual_bytes <= RECORD_ACTUAL_BYTES_MAX);
    memcpy(record, RECORD_MAGIC, RECORD_VERSION_AT);
    record[RECORD_VERSION_AT] = RECORD_VERSION;
    record[RECORD_COMMITTED_AT] = !failed;
    record[RECORD_REASON_AT] = failed ? (uint8_t)failed->reason : 0;
    memcpy(record + RECORD_INDEX_AT, &index, sizeof index);
    if (actual_bytes > 0)
        memcpy(record + RECORD_ACTUAL_AT, failed->actual.data, actual_bytes);
    return RECORD_ACTUAL_AT + actual_bytes;
}

/** Decodes a record into *response, which then points to *failed and into *value. Errors: FAILED_PRECONDITION if the
 *  value is no record; UNIMPLEMENTED. */
static enum mcomp_status decode_record(const Mcomp__Api__V1__Value *value, Mcomp__Api__V1__TransactResponse *response,
                                       Mcomp__Api__V1__FailedCondition *failed, struct err *err)
{
    const ProtobufCBinaryData record =
        value && value->kind_case == MCOMP__API__V1__VALUE__KIND_DATA ? value->data : (ProtobufCBinaryData){0};
    bool has_magic = record.len > RECORD_VERSION_AT && memcmp(record.data, RECORD_MAGIC, RECORD_VERSION_AT) == 0;
    if (has_magic && record.data[RECORD_VERSION_AT] > RECORD_VERSION)
        return err_set(
            err, MCOMP_UNIMPLEMENTED,
            "the outcome under idempotency_key was stored by a newer version of mcomp: upgrade the servers first");
    if (!has_magic || record.data[RECORD_VERSION_AT] != RECORD_VERSION || record.len < RECORD_ACTUAL_AT ||
        record.len > RECORD_ACTUAL_AT + RECORD_ACTUAL_BYTES_MAX || record.data[RECORD_COMMITTED_AT] > 1 ||
        le32_get(record.data + RECORD_INDEX_AT) > INT32_MAX)
        return err_set(
            err, MCOMP_FAILED_PRECONDITION,
            "the value under idempotency_key is not the outcome of a transaction: use a dictionary that holds only idempotency keys");
    *response = (Mcomp__Api__V1__TransactResponse)MCOMP__API__V1__TRANSACT_RESPONSE__INIT;
    *failed = (Mcomp__Api__V1__FailedCondition)MCOMP__API__V1__FAILED_CONDITION__INIT;
    failed->reason = (Mcomp__Api__V1__FailedCondition__Reason)record.data[RECORD_REASON_AT];
    failed->operation_index = (int32_t)le32_get(record.data + RECORD_INDEX_AT);
    failed->actual = (ProtobufCBinaryData){record.len - RECORD_ACTUAL_AT, record.data + RECORD_ACTUAL_AT};
    response->committed = record.data[RECORD_COMMITTED_AT];
    response->failed_condition = response->committed ? NULL : failed;
    return MCOMP_OK;
}

/* ---- calls with an idempotency key ---- */

struct keyed_call {
    struct rpc *rpc;
    const Mcomp__Api__V1__TransactRequest *request;
    /* arguments of the nested transaction: first the caller's, then perhaps one that only stores a failure */
    struct transaction_args args;
    Mcomp__Api__V1__PutRequest put;
    Mcomp__Api__V1__GetRequest get;
    Mcomp__Api__V1__Value value;
    uint8_t record[RECORD_ACTUAL_AT + RECORD_ACTUAL_BYTES_MAX];
    bool stores_failure;
    bool may_be_applied;
    bool is_opening_record; /* see transaction_args */
    /* the answer if there turns out to be no record; its status is OK if the key was found to exist */
    struct mcomp_error error;
};

static void respond(struct rpc *rpc, const Mcomp__Api__V1__TransactResponse *response)
{
    rpc_respond(rpc, &response->base);
}

static void set_error(struct keyed_call *call, enum mcomp_status status, const char *context, const char *message)
{
    call->error = (struct mcomp_error){.status = status, .node = MCOMP_NO_NODE};
    (void)snprintf(call->error.text, sizeof call->error.text, "%s%s", context, message);
}

static void fail(struct keyed_call *call)
{
    rpc_fail_with(call->rpc, &call->error, call->may_be_applied ? MCOMP_MAYBE : MCOMP_NOT_DONE);
}

/** Answers from a record. */
static void respond_with_record(struct keyed_call *call, const Mcomp__Api__V1__Value *value, bool duplicate)
{
    Mcomp__Api__V1__TransactResponse response;
    Mcomp__Api__V1__FailedCondition failed;
    struct err err;
    if (decode_record(value, &response, &failed, &err) != MCOMP_OK) {
        set_error(call, err.code, "", err.text);
        fail(call);
        return;
    }
    if (memcmp(value->data.data + RECORD_FINGERPRINT_AT, call->record + RECORD_FINGERPRINT_AT,
               RECORD_FINGERPRINT_BYTES) != 0) {
        set_error(
            call, MCOMP_FAILED_PRECONDITION, "",
            "idempotency_key was already used for a transaction with other operations: use a new key for each request, and retry a request unchanged");
        fail(call);
        return;
    }
    response.duplicate = duplicate;
    respond(call->rpc, &response);
}

static void start_transaction(struct keyed_call *call, const Mcomp__Api__V1__FailedCondition *failed);

static void on_record_read(void *arg, const struct rpc_result *result)
{
    struct keyed_call *call = arg;
    const Mcomp__Api__V1__GetResponse *response = (const Mcomp__Api__V1__GetResponse *)result->response;
    enum mcomp_status status = call->error.status;
    if (response && response->entry) {
        respond_with_record(call, response->entry->value, true);
    } else if (response && status == MCOMP_OK) { /* the record has just expired, or was deleted */
        start_transaction(call, NULL);
    } else {
        /* While the record is unknown, the caller must not get an error that looks final, such as NOT_FOUND. An earlier
         * attempt may have committed. */
        bool is_transient = call->may_be_applied || status == MCOMP_UNAVAILABLE || status == MCOMP_DEADLINE_EXCEEDED;
        if (!response && !is_transient && result->status != status)
            set_error(call, result->status, "idempotency_key: ", result->message);
        fail(call);
    }
}

static void on_transaction_done(void *arg, const struct rpc_result *result)
{
    struct keyed_call *call = arg;
    const Mcomp__Api__V1__TransactResponse *response = (const Mcomp__Api__V1__TransactResponse *)result->response;
    if (response && response->committed) {
        if (call->stores_failure)
            respond_with_record(call, &call->value, false);
        else
            respond(call->rpc, response);
        return;
    }
    if (response && (size_t)response->failed_condition->operation_index < call->args.count) {
        start_transaction(call, response->failed_condition);
        return;
    }
    bool lacks_space = !response && result->status == MCOMP_RESOURCE_EXHAUSTED && call->is_opening_record;
    set_error(call, response ? MCOMP_OK : result->status, lacks_space ? NO_SPACE_TEXT : "",
              response ? "" : result->message);
    call->may_be_applied = !response && !result->not_applied;
    if (rpc_start_nested(call->rpc, handle_get, &call->get.base, on_record_read, call))
        return;
    if (call->may_be_applied)
        fail(call);
    else
        rpc_fail_no_memory(call->rpc);
}

/** The request is keyed_call.put. */
static void handle_keyed_transaction(struct rpc *rpc, const ProtobufCMessage *request)
{
    const struct keyed_call *call = (const void *)((const char *)request - offsetof(struct keyed_call, put));
    transaction_run(rpc, &call->args);
}

/** Starts the caller's transaction with its record. If `failed` is set, stores only the record of that failure
 *  instead. */
static void start_transaction(struct keyed_call *call, const Mcomp__Api__V1__FailedCondition *failed)
{
    call->stores_failure = failed;
    call->value.data = (ProtobufCBinaryData){encode_record(call->record, failed), call->record};
    call->args = (struct transaction_args){.operations = call->request->operations,
                                           .count = failed ? 0 : call->request->n_operations,
                                           .record = &call->put,
                                           .is_opening_record = &call->is_opening_record,
                                           .responder = call->rpc,
                                           .done = respond};
    if (!rpc_start_nested(call->rpc, handle_keyed_transaction, &call->put.base, on_transaction_done, call))
        rpc_fail_no_memory(call->rpc);
}

static void start_keyed_call(struct rpc *rpc, const Mcomp__Api__V1__TransactRequest *request)
{
    const Mcomp__Api__V1__IdempotencyKey *key = request->idempotency_key;
    struct err err;
    if (key->dictionary.len == 0) {
        rpc_fail(
            rpc, MCOMP_INVALID_ARGUMENT,
            "idempotency_key.dictionary is required: name a dictionary for the outcomes, which is created if needed");
        return;
    }
    if (dict_check_key_length(key->key.len, &err) != MCOMP_OK) {
        rpc_fail(rpc, err.code, "idempotency_key: %s", err.text);
        return;
    }
    if ((uint64_t)key->ttl_ms > DICT_EXPIRE_MS_MAX) {
        rpc_fail(rpc, MCOMP_INVALID_ARGUMENT,
                 "idempotency_key.ttl_ms is more than a hundred years: use less, or 0 for 10 minutes");
        return;
    }
    struct keyed_call *call = rpc_alloc(rpc, sizeof *call);
    if (!call || !compute_fingerprint(call->record + RECORD_FINGERPRINT_AT, request)) {
        rpc_fail_no_memory(rpc);
        return;
    }
    call->rpc = rpc;
    call->request = request;
    mcomp__api__v1__put_request__init(&call->put);
    mcomp__api__v1__get_request__init(&call->get);
    mcomp__api__v1__value__init(&call->value);
    call->put.dictionary = call->get.dictionary = key->dictionary;
    call->put.key = call->get.key = key->key;
    call->put.value = &call->value;
    call->put.ttl_ms = key->ttl_ms ? key->ttl_ms : TTL_MS_DEFAULT;
    call->put.condition_case = MCOMP__API__V1__PUT_REQUEST__CONDITION_IF_ABSENT;
    call->put.if_absent = true;
    call->value.kind_case = MCOMP__API__V1__VALUE__KIND_DATA;
    start_transaction(call, NULL);
}

void handle_transact(struct rpc *rpc, const ProtobufCMessage *message)
{
    const Mcomp__Api__V1__TransactRequest *request = (const Mcomp__Api__V1__TransactRequest *)message;
    if (request->idempotency_key)
        start_keyed_call(rpc, request);
    else
        transaction_run(rpc, &(struct transaction_args){
                                 .operations = request->operations, .count = request->n_operations, .done = respond});
}
