/* SPDX-License-Identifier: Apache-2.0 */
/** Reads the rows of a table in a snapshot. Errors: DATA_LOSS; those of snapshot_reader_read(). */
#ifndef RESTORE_TABLES_STORED_TABLE_H
#define RESTORE_TABLES_STORED_TABLE_H

#include "core/structures/table.h"
#include "storage/snapshot/file.h"

struct stored_table {
    struct snapshot_reader *reader; /* borrowed */
    struct table_format format;
    bool is_suspect; /* A recovery could not verify the name of a part. */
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

/** Returns true if any table in the snapshot has track_idle. Ignores the tables that it cannot read. */
bool stored_tables_track_idle(struct snapshot_reader *reader);

/** Reads the weights of a valid id. Errors: also NOT_FOUND if its row is not stored. */
MUST_CHECK enum mcomp_status stored_table_get(const struct stored_table *table, struct table_id id, float *weights,
                                              struct err *err);

/** Receives a row, which is valid until it returns. */
typedef void table_row_visitor(void *arg, struct table_id id, const float *weights);

struct stored_table_walk {
    struct hash_range range; /* Selects the rows by the CRC-32 of their ids. */
    uint32_t floats;         /* How much of each row to read: its width, table_row_floats(), or 0 to pass NULL. */
    table_row_visitor *visit;
    void *arg;
    const bool *is_stopped; /* Optional. The walk ends with OK soon after the visitor has set this. */
};

/** Visits rows. The parts take turns, since a growing table should get rows from all hash ranges evenly. Rows that span
 *  several entries take up to 16 passes, each of which holds its share of one part in memory. */
MUST_CHECK enum mcomp_status stored_table_walk(const struct stored_table *table, const struct stored_table_walk *walk,
                                               struct err *err);

/** Like stored_table_walk(), for the weights or only the ids. */
MUST_CHECK enum mcomp_status stored_table_visit(const struct stored_table *table, struct hash_range range,
                                                bool needs_weights, table_row_visitor *visit, void *arg,
                                                struct err *err);

#endif
