/* SPDX-License-Identifier: Apache-2.0 */
/** Executes a TableChange: one transaction that updates, adds or removes the first rows of a request. */
#ifndef SERVER_STRUCTURES_TABLE_TABLE_CHANGE_H
#define SERVER_STRUCTURES_TABLE_TABLE_CHANGE_H

#include "core/structures/table.h"
#include "server/structures/step.h"

/** The transaction's answer. */
struct table_answer {
    uint32_t done;  /* Ids that were processed. */
    uint32_t found; /* Rows among them that existed. */
};

/** About how many rows one transaction changes. Both numbers are at least 1. */
struct table_change_limits {
    uint32_t rows;     /* If all exist. */
    uint32_t new_rows; /* If all are new, or are removed. */
};

/** Returns the limits for a table of this format. Long text ids may lower them. */
struct table_change_limits table_change_get_limits(const struct node *node, const struct table_format *format);

/** Runs a checked message as `txn`, whose answer must be a struct table_answer. With SEGMENT_UNDONE, *err has the
 *  reason. Unless the transaction commits, no row has changed. */
MUST_CHECK enum segment_outcome table_change_execute(const struct executor *executor,
                                                     const Mcomp__V1__TableChange *message, struct step_txn *txn,
                                                     struct err *err);

#endif
