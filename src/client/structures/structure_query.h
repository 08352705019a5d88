/* SPDX-License-Identifier: Apache-2.0 */
/** Read-only requests to one part of a structure. */
#ifndef CLIENT_STRUCTURES_STRUCTURE_QUERY_H
#define CLIENT_STRUCTURES_STRUCTURE_QUERY_H

#include "client/engine.h"
#include "client/structures/open.h"

struct structure_query {
    enum wire_op kind;
    void *message;         /* the protobuf message for `kind` */
    Mcomp__V1__Part *part; /* the message's part, which is set when it is sent */
    uint32_t hash;         /* selects the part of a dictionary */
    query_taker *take;     /* receives the response */
    void *arg;
};

/** Sends the query and waits for its response. If the structure has moved, looks it up and sends the query again. */
MUST_CHECK enum mcomp_status structure_query(struct mcomp_dict *dict, const struct structure_query *query, uint32_t timeout_ms, struct mcomp_error *error);

#endif
