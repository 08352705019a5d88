/* SPDX-License-Identifier: Apache-2.0 */
/** Reads the weights of a table in a snapshot. Errors: DATA_LOSS; those of snapshot_reader_read(). */
#ifndef CLI_TABLE_STORED_TABLE_H
#define CLI_TABLE_STORED_TABLE_H

#include "core/structures/table.h"
#include "storage/snapshot/file.h"

struct stored_table {
    struct snapshot_reader *reader; /* borrowed */
    struct table_format format;
    uint32_t part_count;
    struct stored_table_part {
        uint64_t address;
        struct dict dict;
    } parts[DICT_PARTS_MAX];
};

/** Finds the table whose first region has this stored name.
 *  Errors: also NOT_FOUND; FAILED_PRECONDITION if the region holds something else. */
MUST_CHECK enum mcomp_status stored_table_open(struct stored_table *table, struct snapshot_reader *reader,
                                               const char *region, struct err *err);

/** Reads the weights of a valid id. Errors: also NOT_FOUND if its row is not stored. */
MUST_CHECK enum mcomp_status stored_table_get(const struct stored_table *table, struct table_id id, float *weights,
                                              struct err *err);

/** Receives a row, which is valid until it returns. */
typedef void table_row_visitor(void *arg, struct table_id id, const float *weights);

/** Visits the rows whose ids have their CRC-32 in `range`, in the order of the file. Unless `needs_weights` is set, the
 *  visitor gets NULL for them. */
MUST_CHECK enum mcomp_status stored_table_visit(const struct stored_table *table, struct hash_range range,
                                                bool needs_weights, table_row_visitor *visit, void *arg,
                                                struct err *err);

#endif
