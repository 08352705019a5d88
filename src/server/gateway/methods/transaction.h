/* SPDX-License-Identifier: Apache-2.0 */
/** Applies a list of operations atomically. For idempotency keys, see transact.c. */
#ifndef SERVER_GATEWAY_METHODS_TRANSACTION_H
#define SERVER_GATEWAY_METHODS_TRANSACTION_H

#include "api.pb-c.h"
#include "server/gateway/rpc.h"

struct transaction_args {
    Mcomp__Api__V1__Operation *const *operations;
    size_t count;
    bool is_single; /* the only operation is the whole request, so errors do not give its index */

    /** An idempotency record to store with the operations, or NULL. It is a put with if_absent, in a dictionary that
     *  must not be a cache. It has no result. If its key exists, the failed condition has the index `count`. */
    const Mcomp__Api__V1__PutRequest *record;
    bool *is_opening_record; /* with `record`: true while its dictionary is being opened, created or grown */

    /* if the call is nested: the call that will send the results, and must reserve memory for them */
    struct rpc *responder;

    /** Receives the outcome, committed or not, and must finish the call. */
    void (*done)(struct rpc *rpc, const Mcomp__Api__V1__TransactResponse *response);
};

/** Validates and runs the operations, opening, following and growing their resources as needed. Calls args->done, or
 *  fails the call. Copies *args; what it points to must live as long as the call. */
void transaction_run(struct rpc *rpc, const struct transaction_args *args);

#endif
