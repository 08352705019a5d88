/* SPDX-License-Identifier: Apache-2.0 */
/** The k best rows so far for each query of a search. Nodes collect rows in it, and clients the nodes' results. */
#ifndef CORE_STRUCTURES_TABLE_BEST_H
#define CORE_STRUCTURES_TABLE_BEST_H

#include "core/structures/table.h"

#define TABLE_BEST_PADDING 32u      /* `floor` may be read up to a multiple of this many queries. */
#define TABLE_FILTER_IDS_MAX 65536u /* Ids in the `exclude` or `among` of one request. */

/** The score of TABLE_EUCLIDEAN is the negated distance, so that a greater score is always better. */
enum table_metric { TABLE_DOT, TABLE_COSINE, TABLE_EUCLIDEAN };

struct table_match {
    float score;
    uint32_t id_bytes;
    uint8_t *id;
};

struct table_best {
    uint32_t queries, k;
    enum table_id_type id_type;
    uint32_t *count;           /* For each query, the number of its matches. */
    struct table_match *match; /* For each query, k places: a heap with the worst match first. */
    float *floor;              /* For each query, a lower bound of the scores that can still be added. */
    uint8_t *ids;
};

/** Returns false if memory runs out. Call table_best_free() in any case. */
MUST_CHECK bool table_best_init(struct table_best *best, const struct table_format *format, uint32_t queries,
                                uint32_t k);
void table_best_free(struct table_best *best);

/** Removes all matches. */
void table_best_clear(struct table_best *best);

/** Copies a valid id if its score is among the query's best. Of equal scores, the lower id is better: integers are
 *  ordered by value, and texts by their bytes. NaN counts as minus infinity. */
void table_best_add(struct table_best *best, uint32_t query, float score, struct table_id id);

/** Sorts the matches of each query, the best first. Nothing may be added afterwards. */
void table_best_sort(struct table_best *best);

#endif
