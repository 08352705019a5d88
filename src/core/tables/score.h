/* SPDX-License-Identifier: Apache-2.0 */
/** Scores rows of float32 weights against the queries of a search. The last bits of a score depend on the CPU and on
 *  the number of queries, but not on the row's position, so equal rows get equal scores. */
#ifndef CORE_TABLES_SCORE_H
#define CORE_TABLES_SCORE_H

#include "core/structures/table_best.h"

#define SCORER_ROWS 64u /* Rows of one call. */

struct scorer;
typedef uint64_t scorer_kernel(struct scorer *scorer, const uint8_t *const *rows, uint32_t count, uint32_t known,
                               const float *floor);

struct scorer {
    uint32_t width, query_count;
    enum table_metric metric;
    uint32_t panel;                   /* 0, or the queries are stored in transposed groups of this many. */
    uint32_t stride;                  /* Distance between the scores of two rows. */
    const table_float *given_queries; /* Borrowed. */
    float *queries;                   /* In the order and scale that the kernel needs. */
    /* The score of a row for a query is at [row * stride + query]. It is NaN if float32 lacks the range to compute it:
     * call scorer_compute_slowly() then. */
    float *scores;
    scorer_kernel *kernel;
};

/** The queries must outlive the scorer. Returns false if memory runs out. Call scorer_free() in any case. */
MUST_CHECK bool scorer_init(struct scorer *scorer, uint32_t width, const table_float *queries, uint32_t count,
                            enum table_metric metric);
void scorer_free(struct scorer *scorer);

/** Scores 1 to SCORER_ROWS rows. `rows` has `known` elements, of which the later ones are prefetched. Returns a bit for
 *  each row that may reach the floor of a query. */
static inline uint64_t scorer_run(struct scorer *scorer, const uint8_t *const *rows, uint32_t count, uint32_t known,
                                  const struct table_best *best)
{
    return scorer->kernel(scorer, rows, count, known, best->floor);
}

/** Returns the score of a row for a query, computed in double precision. */
float scorer_compute_slowly(const struct scorer *scorer, const uint8_t *row, uint32_t query);

#endif
