/* SPDX-License-Identifier: Apache-2.0 */
/** Searches a table. The gateway calls this directly, because its texts do not end with a NUL. */
#ifndef CLIENT_TABLE_TABLE_SEARCH_H
#define CLIENT_TABLE_TABLE_SEARCH_H

#include "client/table/table.h"
#include "core/structures/table_best.h"

/** The arguments of mcomp_table_top_k_filtered(). The ids need not be valid. */
struct table_search {
    const float *queries;
    size_t query_count;
    uint32_t k;
    enum mcomp_metric metric;
    const struct table_id *exclude, *among;
    size_t exclude_count, among_count;
    bool has_among;
};

/** Like mcomp_table_top_k_filtered(). No argument may be NULL. */
MUST_CHECK enum mcomp_status table_search_run(struct mcomp_table *table, const struct table_search *search,
                                              struct mcomp_match **matches, size_t *per_query, uint32_t timeout_ms,
                                              struct mcomp_error *error);

#endif
