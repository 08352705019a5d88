/* SPDX-License-Identifier: Apache-2.0 */
/** Learns of added nodes without blocking. */
#ifndef CLIENT_GROWTH_H
#define CLIENT_GROWTH_H

#include "client/engine.h"

struct nodes_query {
    Mcomp__V1__StatusQuery request;
    struct query query;
};

/** Like mcomp_refresh_nodes(), on a queue, and asks only `node`. *state needs no initialization, and must stay valid
 *  until the callback. */
MUST_CHECK enum mcomp_status queue_refresh_nodes(struct mcomp_queue *queue, uint32_t node, struct nodes_query *state,
                                                 uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                 struct mcomp_error *error);

#endif
