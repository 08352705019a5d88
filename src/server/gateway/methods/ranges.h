/* SPDX-License-Identifier: Apache-2.0 */
/** Resolves the byte ranges of requests to grid addresses. */
#ifndef SERVER_GATEWAY_METHODS_RANGES_H
#define SERVER_GATEWAY_METHODS_RANGES_H

#include "base/limits.h"
#include "client/regions/region_io.h"
#include "server/gateway/resources.h"

/** The values of the oneof `base`, which are the same in all messages. */
enum range_base { RANGE_BASE_NONE, RANGE_BASE_REGION, RANGE_BASE_ADDRESS };

struct range {
    enum range_base base;
    ProtobufCBinaryData name; /* name of the region */
    uint64_t base_address, offset, length;

    /* Set by range_resolve(). */
    uint64_t address;
    struct resource *region; /* NULL if the base is an address */

    /* Private. */
    struct rpc *rpc;
    void (*ready)(void *arg);
    void *arg;
};

/** Builds a range from a message that has the oneof `base` and the field `offset`. */
#define RANGE_OF(message, bytes)                                                                               \
    ((struct range){                                                                                           \
        .base = (enum range_base)(message)->base_case,                                                         \
        .name = (int)(message)->base_case == RANGE_BASE_REGION ? (message)->region : (ProtobufCBinaryData){0}, \
        .base_address = (int)(message)->base_case == RANGE_BASE_ADDRESS ? (uint64_t)(message)->address : 0,    \
        .offset = (uint64_t)(message)->offset,                                                                 \
        .length = (uint64_t)(bytes)})

/** Returns the number of bytes that one call may read, and may write. */
uint32_t range_transfer_bytes_max(const struct rpc *rpc);

/** Checks what needs no lookup: that there is a base, and the length. Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status range_check(const struct range *range, const struct rpc *rpc, struct err *err);

/** Checks and resolves a range, and calls `ready`, possibly before it returns. On an error it fails the call as
 *  resource_open() does. The range must stay valid until then.
 *
 *  The region may have been dropped since it was cached, so each request must carry its epochs: see region_guard() and
 *  range_guard(). If a node then refuses with ABORTED and MCOMP_TXN_NOT_DONE, call this again: it looks the region up
 *  anew. */
void range_resolve(struct rpc *rpc, struct range *range, void (*ready)(void *arg), void *arg);

/** Makes the caller's handle learn of added nodes, and calls `callback`. If the query cannot be sent, fails the call
 *  instead. */
void range_refresh_nodes(struct rpc *rpc, mcomp_callback callback, void *arg);

/** The epochs for a transaction on several regions. Pass `epochs` to region_io_guard(). */
struct range_guards {
    struct region_epoch epochs[GRID_NODES_MAX];
};

/** Removes all guards. Call it before the first range_guard() of each attempt. */
void range_guards_reset(struct range_guards *guards);

/** Makes the nodes of a resolved range refuse the transaction unless its region still exists. Does nothing if its base
 *  is an address. */
void range_guard(struct range_guards *guards, const struct range *range);

#endif
