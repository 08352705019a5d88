/* SPDX-License-Identifier: Apache-2.0 */
/** Checks of requests that every program makes in the same words. Any thread. */
#ifndef NET_WIRE_CHECK_H
#define NET_WIRE_CHECK_H

#include "base/err.h"
#include "config/config.h"
#include "mcomp.pb-c.h"
#include "net/wire/txn.h"

/** Do the claims of a Hello agree with the configuration and the number of this node? Errors: FAILED_PRECONDITION, naming both values. */
MUST_CHECK enum mcomp_status wire_check_hello(const struct config *config, uint32_t node, const Mcomp__V1__Hello *hello, struct err *err);

/** Say why a range is refused that is not wholly this node's. Errors: OUT_OF_RANGE, WRONG_NODE; OK when it is this node's after all. */
MUST_CHECK enum mcomp_status wire_refuse_range(const struct config *config, uint32_t node, uint64_t address, uint64_t length, struct err *err);

/** Does the range lie on this node? Nothing lies anywhere in the grid and at its end. Errors: as of wire_refuse_range. */
MUST_CHECK static inline enum mcomp_status wire_check_range(const struct config *config, uint32_t node, uint64_t address, uint64_t length,
                                                            struct err *err)
{
    uint64_t offset = address - node * config->segment_size;
    if (offset < config->segment_size && length <= config->segment_size - offset)
        return MCOMP_OK;
    return wire_refuse_range(config, node, address, length, err);
}

/** No two items of a transaction change the same byte. Ends of ranges do not overflow. Errors: INVALID_ARGUMENT; RESOURCE_EXHAUSTED, if they have no order. */
MUST_CHECK enum mcomp_status wire_check_changes(const struct txn_item *items, uint32_t count, struct err *err);

#endif
