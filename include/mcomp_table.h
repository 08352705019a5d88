/* SPDX-License-Identifier: Apache-2.0 */
/** Tables: rows of weights by id. Python trains them, and these calls serve them.
 *
 *      struct mcomp_table *items;
 *      struct mcomp_match *best;
 *      size_t count;
 *      mcomp_table_open(grid, "items", &items, MCOMP_TIMEOUT_DEFAULT, &error);
 *      mcomp_table_top_k(items, user, 1, 10, MCOMP_METRIC_DOT, &best, &count, MCOMP_TIMEOUT_DEFAULT, &error);
 *      for (size_t i = 0; i < count; i++)
 *          printf("%lld: %g\n", (long long)best[i].id, best[i].score);
 *      free(best);
 *      mcomp_table_close(items);
 *
 *  The calls block, change nothing, and need only read access. A call may take many requests, and its timeout starts
 *  again whenever one succeeds. After a table was dropped, calls fail with NOT_FOUND. If one with another description
 *  has replaced it, they fail with FAILED_PRECONDITION: open it again.
 *  See docs/use/tables.md. */
#ifndef MCOMP_TABLE_H
#define MCOMP_TABLE_H

#include "mcomp.h"

#ifdef __cplusplus
extern "C" {
#endif

struct mcomp_table; /* thread-safe */

enum mcomp_id_type { MCOMP_ID_INT64 = 1, MCOMP_ID_UINT64, MCOMP_ID_TEXT };
enum mcomp_metric { MCOMP_METRIC_DOT, MCOMP_METRIC_COSINE, MCOMP_METRIC_EUCLIDEAN };

/** Ids in any order, which may repeat. Only the array of the table's kind of ids is used. */
struct mcomp_id_list {
    const int64_t *ids;
    const char *const *text_ids;
    size_t count;
};

/** A row that a search has found. */
struct mcomp_match {
    int64_t id;          /* cast it if the ids are unsigned; 0 if they are text */
    const char *text_id; /* NULL if the ids are integers */
    float score;         /* the dot product, cosine or distance */
};

/** Opens a table that exists.
 *  Owns:   on OK, the caller closes *table with mcomp_table_close(), before mcomp_close().
 *  Errors: INVALID_ARGUMENT     invalid name (see mcomp_dict_open())
 *          FAILED_PRECONDITION  the name is that of a dictionary or cache
 *          NOT_FOUND, PERMISSION_DENIED, and connection errors */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_table_open(mcomp_t *grid, const char *name,
                                                              struct mcomp_table **table, uint32_t timeout_ms,
                                                              struct mcomp_error *error);

/** Closes the handle. No call on it may be in progress. Accepts NULL. */
MCOMP_API void mcomp_table_close(struct mcomp_table *table);

/** Return the number of weights in a row, and the type of the ids. */
MCOMP_API uint32_t mcomp_table_width(const struct mcomp_table *table);
MCOMP_API enum mcomp_id_type mcomp_table_id_type(const struct mcomp_table *table);

/** Reads the rows of `count` ids, each atomically, into `count` times the width of floats. A missing row has its
 * initial weights. `found` may be NULL, and otherwise gets 1 for each id whose row is stored, and 0 for the others.
 *  Errors: INVALID_ARGUMENT  the table has the other kind of ids, or a text is not 1 to 1000 bytes of UTF-8 */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_table_get(struct mcomp_table *table, const int64_t *ids,
                                                             size_t count, float *rows, uint8_t *found,
                                                             uint32_t timeout_ms, struct mcomp_error *error);
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_table_get_text(struct mcomp_table *table, const char *const *ids,
                                                                  size_t count, float *rows, uint8_t *found,
                                                                  uint32_t timeout_ms, struct mcomp_error *error);

/** Finds the `k` best stored rows for each query, which is a row of floats: those with the greatest dot product or
 *  cosine, or the least distance. The search is exact, and starts again if the table is replaced meanwhile.
 *  *per_query becomes `k`, or the number of rows if that is less. *matches has that many for each query, with the best
 *  first, and equal scores in the order of their ids.
 *  Owns:   on OK, the caller frees *matches with free(). That also frees the texts.
 *  Errors: INVALID_ARGUMENT  `k` is not from 1 to 16384, or to 1000 with text ids; there are no queries or over 65536;
 *                            a number is not finite
 *          UNIMPLEMENTED     a server of 0.9 was asked for distances, or for over 1000 rows
 *          ABORTED           the table was replaced during each of eight attempts */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_table_top_k(struct mcomp_table *table, const float *queries,
                                                               size_t query_count, uint32_t k, enum mcomp_metric metric,
                                                               struct mcomp_match **matches, size_t *per_query,
                                                               uint32_t timeout_ms, struct mcomp_error *error);

/** Like mcomp_table_top_k(), but skips the rows in `exclude`, and considers only those in `among`. Either may be NULL,
 *  whereas an empty `among` finds nothing. The lists apply to all queries, and may have ids without a stored row.
 *  Errors: INVALID_ARGUMENT  also if an id is invalid or of the other kind, or `exclude` has over 1000000
 *          UNIMPLEMENTED     also if a server of 0.9 was given ids */
MCOMP_API MCOMP_MUST_CHECK enum mcomp_status mcomp_table_top_k_filtered(
    struct mcomp_table *table, const float *queries, size_t query_count, uint32_t k, enum mcomp_metric metric,
    const struct mcomp_id_list *exclude, const struct mcomp_id_list *among, struct mcomp_match **matches,
    size_t *per_query, uint32_t timeout_ms, struct mcomp_error *error);

#ifdef __cplusplus
}
#endif

#endif
