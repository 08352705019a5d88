/* SPDX-License-Identifier: Apache-2.0 */
/** The queries that look up or list jobs. Send them with structure_query() or structure_query_submit(). */
#ifndef CLIENT_STRUCTURES_JOBS_SCAN_H
#define CLIENT_STRUCTURES_JOBS_SCAN_H

#include "client/structures/structure_query.h"

/** A compact form of struct mcomp_job_info, whose bytes are in the page. */
struct listed_job {
    struct mcomp_job job;
    uint64_t failed_at_ms;
    struct mcomp_key key, error; /* each is followed by a NUL */
};

struct jobs_page {
    uint64_t next; /* cursor for the next page, or 0 if this is the last */
    size_t count;
    struct listed_job jobs[]; /* their values, keys and errors follow the array, in the same allocation */
};

/** A query with storage for its message. It must not move once it is initialized. */
struct jobs_query {
    struct structure_query query;
    union {
        Mcomp__V1__JobGet get;
        Mcomp__V1__JobScan scan;
    };
    Mcomp__V1__Part part;
    /* the result, which the caller frees; NULL after an error, or if there was no memory for it */
    struct jobs_page *page;
};

/** Build the query for one job, borrowing the key. The page is empty if there is no such job. */
void jobs_query_by_number(struct jobs_query *query, uint64_t number);
void jobs_query_by_key(struct jobs_query *query, const void *key, size_t key_bytes);

/** Builds the query for the page at a cursor, with at most `limit` jobs (0: as many as fit). */
void jobs_query_page(struct jobs_query *query, uint64_t cursor, bool only_failed, uint32_t limit);

#endif
