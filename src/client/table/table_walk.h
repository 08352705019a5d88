/* SPDX-License-Identifier: Apache-2.0 */
/** Sends requests for all parts of a table in a range of hashes. Each slice of that range has a cursor of its own, so
 *  no row is seen twice while parts move or split. */
#ifndef CLIENT_TABLE_TABLE_WALK_H
#define CLIENT_TABLE_TABLE_WALK_H

#include "client/engine.h"
#include "client/table/table.h"

struct walk_slice {
    struct hash_range range;
    uint64_t cursor;
    bool is_done;
};

/** The next request for a slice, which lies within one part. */
struct walk_request {
    struct query query;
    struct walk *walk;
    size_t index; /* Of the slice. */
    bool is_answered;
    struct wire_part location;
    Mcomp__V1__Part part;
    Mcomp__V1__TableSlice slice;
    union {
        Mcomp__V1__TableSearch search;
        Mcomp__V1__TableScan scan;
    };
    size_t first_id; /* For a search with `among`, the index of the request's first id in the caller's list. */
};

struct walk {
    struct mcomp_table *table;
    enum wire_op kind;
    /** Sets request->query, whose response handler must call walk_advance(). Returns false if the slice needs no
     *  request. */
    bool (*build_request)(struct walk_request *request);
    /** Runs after each round of requests. May be NULL. */
    enum mcomp_status (*finish_round)(struct walk *walk, struct mcomp_error *error);
    void *arg;
    /* The table's id, which is fixed once there is an answer. Both fields carry over to the next walk_run(). */
    uint64_t seed;
    bool has_answer;
    struct walk_slice *slices;
    size_t slice_count;
};

/** Runs until all slices of the range are done. Errors: ABORTED if the table was replaced after the first answer. */
MUST_CHECK enum mcomp_status walk_run(struct walk *walk, struct hash_range range, uint32_t timeout_ms,
                                      struct mcomp_error *error);

/** Records that a request was answered. `cursor` is that of the slice's next request, or 0 if the slice is done. */
void walk_advance(struct walk_request *request, uint64_t cursor);

#endif
