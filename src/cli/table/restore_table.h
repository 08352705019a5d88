/* SPDX-License-Identifier: Apache-2.0 */
/** Restores a table from a snapshot, by removing the newer rows and storing the old ones with their state. */
#ifndef CLI_TABLE_RESTORE_TABLE_H
#define CLI_TABLE_RESTORE_TABLE_H

#include "cli/snapshot/restore_part.h"
#include "core/structures/dict.h"

/** A part of the table in the snapshot. */
struct old_table_part {
    uint64_t address;
    struct dict dict;
};

/** Restores the table, creating it if it was dropped, and prints the outcome. There must be a part. */
enum cli_exit restore_table(const struct cli *cli, const struct restore_part *request, const char *name,
                            const struct old_table_part *parts, uint32_t count);

#endif
