/* SPDX-License-Identifier: Apache-2.0 */
/** Changes to dictionaries and logs, as single calls and Transact share them: validating the request, and building the
 *  response. */
#ifndef SERVER_GATEWAY_METHODS_CHANGES_H
#define SERVER_GATEWAY_METHODS_CHANGES_H

#include "api.pb-c.h"
#include "client/structures/dict_request.h"
#include "server/gateway/resources.h"

/** A validated change or check. It borrows from its request. */
struct change {
    enum resource_kind kind;  /* RESOURCE_DICTIONARY or RESOURCE_LOG */
    ProtobufCBinaryData name; /* name of the resource */
    bool creates;             /* it can add a key or an entry, so its resource must be created if needed */
    struct wire_step step;
    struct wire_dict_result result; /* set when the change has been applied */
};

/** These validate a request, and fill *change. `return_previous` sets step.want_before, which the caller must refuse in
 *  a transaction or batch. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status change_from_put(struct change *change, const struct mcomp *grid,
                                             const Mcomp__Api__V1__PutRequest *request, struct err *err);
MUST_CHECK enum mcomp_status change_from_delete(struct change *change, const Mcomp__Api__V1__DeleteRequest *request,
                                                struct err *err);
MUST_CHECK enum mcomp_status change_from_increment(struct change *change,
                                                   const Mcomp__Api__V1__IncrementRequest *request, struct err *err);
MUST_CHECK enum mcomp_status change_from_check_key(struct change *change, const Mcomp__Api__V1__CheckKey *request,
                                                   struct err *err);
MUST_CHECK enum mcomp_status change_from_append_log(struct change *change, const struct mcomp *grid,
                                                    const Mcomp__Api__V1__AppendLogRequest *request, struct err *err);

/** For other requests on a key: start a change that has only its kind, dictionary and key, and set its time to live
 *  from the named field.
 *  Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status change_from_key(struct change *change, enum wire_step_kind kind,
                                             ProtobufCBinaryData dictionary, ProtobufCBinaryData text_key,
                                             ProtobufCBinaryData binary_key, struct err *err);
MUST_CHECK enum mcomp_status change_set_ttl(struct change *change, const char *field, int64_t ttl_ms, struct err *err);

/** Returns the cached location of a dictionary or log. */
struct structure_location *change_location(const struct resource *resource);

/** Adds the change to a transaction, as one step in the numbering of mcomp_txn_refused(). The commit sets
 *  change->result, so *change must not move until then. Nothing needs to be freed. Errors: INVALID_ARGUMENT if the
 *  transaction has too many steps; RESOURCE_EXHAUSTED. */
MUST_CHECK enum mcomp_status change_add_to_txn(struct change *change, struct mcomp_txn *txn,
                                               const struct resource *resource, struct mcomp_error *error);

/** Storage for the response to a change. */
struct change_response {
    union {
        Mcomp__Api__V1__PutResponse put;
        Mcomp__Api__V1__DeleteResponse delete;
        Mcomp__Api__V1__IncrementResponse increment;
        Mcomp__Api__V1__AppendLogResponse append_log;
    };
    Mcomp__Api__V1__Value value;
};

/** These build the response from change->result, and return it. A result that is all zero stands for a failed
 *  condition. */
Mcomp__Api__V1__PutResponse *change_put_response(const struct change *change, struct change_response *storage);
Mcomp__Api__V1__DeleteResponse *change_delete_response(const struct change *change, struct change_response *storage);
Mcomp__Api__V1__IncrementResponse *change_increment_response(const struct change *change,
                                                             struct change_response *storage);
Mcomp__Api__V1__AppendLogResponse *change_append_log_response(const struct change *change,
                                                              struct change_response *storage);

/** Converts the value of a result, as value_to_message() does. */
Mcomp__Api__V1__Value *change_result_value(const struct wire_dict_result *result, Mcomp__Api__V1__Value *message);

#endif
