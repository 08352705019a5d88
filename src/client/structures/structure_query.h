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
MUST_CHECK enum mcomp_status structure_query(struct mcomp_dict *dict, const struct structure_query *query,
                                             uint32_t timeout_ms, struct mcomp_error *error);

/** Sends the query on a queue. The query, its message and `storage` must live until the callback. */
MUST_CHECK enum mcomp_status structure_query_submit(struct mcomp_queue *queue, struct mcomp_dict *dict,
                                                    const struct structure_query *query, struct query *storage,
                                                    uint32_t timeout_ms, mcomp_callback callback, void *arg,
                                                    struct mcomp_error *error);

/** Call with the status of a query that was sent. Returns true, and marks the structure as stale, if it must be
 *  refreshed and the query sent again. */
bool structure_query_is_stale(struct mcomp_dict *dict, const struct structure_query *query, enum mcomp_status status);

/* ---- queries on dictionaries and logs; these structs must not move once they are initialized ---- */

struct dict_peek_query {
    struct structure_query query;
    Mcomp__V1__DictPeek message;
    Mcomp__V1__DictAllow allow;
    Mcomp__V1__Part part;
};

/** Builds the query for what an ALLOW or ALLOW_STRICT step would decide, borrowing its key. `allowance` receives the
 *  decision, and may be NULL. */
void dict_peek_query_init(struct dict_peek_query *peek, const struct wire_step *step,
                          struct mcomp_allowance *allowance);

struct log_query {
    struct structure_query query;
    Mcomp__V1__LogRead message;
    Mcomp__V1__Part part;
    /* the result, which the caller frees; NULL after an error, or if there was no memory for it */
    struct log_page *page;
};

/** Builds the query for up to `max_entries` (0: as many as fit) after a position. If there are none, the node waits up
 *  to `wait_ms`, which the timeout must include. */
void log_query_init(struct log_query *read, struct log_position after, uint32_t max_entries, uint32_t wait_ms);

#endif
