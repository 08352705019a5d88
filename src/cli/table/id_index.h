/* SPDX-License-Identifier: Apache-2.0 */
/** Parses an index into a table: an id or a range of ids, and after a comma the columns, as index_parse() takes them.
 *
 *  A range is FIRST:END of integers, where either may be missing, or ":". A text id is a JSON string, or is in single
 *  quotes without escapes, or ends at the first comma. */
#ifndef CLI_TABLE_ID_INDEX_H
#define CLI_TABLE_ID_INDEX_H

#include "cli/array/index.h"
#include "cli/table/table_rows.h"

struct id_index {
    bool is_range;
    struct id_bound {
        uint8_t data[TABLE_TEXT_BYTES_MAX];
        uint32_t bytes; /* 0 if it is missing */
    } first, end;       /* `first` is the id, unless this is a range */
    struct slice columns;
};

/** Errors: INVALID_ARGUMENT. */
MUST_CHECK enum mcomp_status id_index_parse(const struct table_format *format, const char *text, struct id_index *index,
                                            struct err *err);

static inline struct table_id id_bound_get(const struct id_bound *bound)
{
    return (struct table_id){bound->data, bound->bytes};
}

#endif
