/* SPDX-License-Identifier: Apache-2.0 */
#include "server/gateway/methods/locks/lock_token.h"

#include <string.h>

#include "base/le.h"
#include "client/handle.h"
#include "client/regions/region_io.h"

_Static_assert(TOKEN_NAME_BYTES_MAX == LOCKMGR_NAME_BYTES_MAX, "the name of a token is that of the holder");

/** Positions in token.numbers. */
enum { AT_ADDRESS, AT_OWNER_LOW, AT_OWNER_HIGH, AT_VALUE, AT_MEMORY };

ProtobufCBinaryData lock_token_format(const struct lock_token *token, char text[TOKEN_TEXT_BYTES])
{
    struct token fields = {.kind = TOKEN_LOCK,
                           .numbers = {[AT_ADDRESS] = token->address,
                                       [AT_OWNER_LOW] = le64_get(token->owner),
                                       [AT_OWNER_HIGH] = le64_get(token->owner + 8),
                                       [AT_VALUE] = token->value,
                                       [AT_MEMORY] = token->memory}};
    memcpy(fields.name, token->holder, sizeof fields.name);
    return token_format(&fields, text);
}

enum mcomp_status lock_token_parse(struct lock_token *token, ProtobufCBinaryData text, struct mcomp_error *error)
{
    struct token fields;
    if (!token_parse(&fields, TOKEN_LOCK, text) || fields.numbers[AT_ADDRESS] % sizeof token->value ||
        !(fields.numbers[AT_VALUE] & LOCKMGR_EXCLUSIVE))
        return error_set(error, MCOMP_INVALID_ARGUMENT, 0, MCOMP_NO_NODE,
                         "lock_token is %s: pass the one that AcquireLock has returned",
                         text.len ? "not valid" : "empty");
    *token = (struct lock_token){
        .address = fields.numbers[AT_ADDRESS], .value = fields.numbers[AT_VALUE], .memory = fields.numbers[AT_MEMORY]};
    memcpy(token->holder, fields.name, sizeof token->holder);
    le64_put(token->owner, fields.numbers[AT_OWNER_LOW]);
    le64_put(token->owner + 8, fields.numbers[AT_OWNER_HIGH]);
    return MCOMP_OK;
}

enum mcomp_status lock_token_add_check(struct rpc *rpc, struct mcomp_txn *txn, ProtobufCBinaryData text,
                                       struct mcomp_error *error)
{
    struct lock_token token = {0};
    enum mcomp_status status = lock_token_parse(&token, text, error);
    if (status != MCOMP_OK)
        return status;
    uint8_t *word = rpc_alloc(rpc, sizeof token.value);
    if (!word)
        return error_memory(error);
    le64_put(word, token.value);
    /* the number of shared holders may change */
    size_t skip = lock_token_is_shared(&token) ? LOCKMGR_HOLDERS_BITS / 8 : 0;
    return txn_compare_address(txn, token.address + skip, word + skip, sizeof token.value - skip, error);
}
