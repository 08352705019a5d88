/* SPDX-License-Identifier: Apache-2.0 */
/** The council's replicated state machine: a table that records which process serves each node of a grid with two
 *  copies. It is built by applying log entries in the agreed order. No I/O and no clock. See docs/internals/council.md
 *  for the rules. */
#ifndef CORE_COUNCIL_TABLE_H
#define CORE_COUNCIL_TABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"
#include "base/limits.h"

/** The two processes of a node. The values are used as array indices. */
enum council_side { COUNCIL_HOME = 0, COUNCIL_SECOND = 1 };

enum council_kind {
    COUNCIL_NOTHING = 0,
    /* Removes process `side`, and lets the other process serve the node. Follows a timeout, or a primary losing its
     * backup. */
    COUNCIL_OUT = 1,
    /* Process `side` has just started. Like OUT, except that a sole copy stays primary, in a new epoch. */
    COUNCIL_START = 2,
    /* Proposed by a primary without a backup: the other process is in sync, and becomes the backup. */
    COUNCIL_BACKUP = 3,
    COUNCIL_SWITCH = 4, /* Proposed by the primary: primary and backup swap roles. */
    /* Proposed by a leader with no record of the node: process `side` has the newest data from before this council was
     * formed. */
    COUNCIL_FOUND = 5
};

struct council_entry {
    enum council_kind kind;
    uint32_t node;
    enum council_side side;
    /* The node's last entry when this one was proposed. If there is a newer one, this one has no effect; a START is
     * then retried. */
    uint64_t seen_entry;
    /* For START, the process's random nonzero ID; a repeated START with the same ID has no effect. Otherwise 0. */
    uint64_t start_id;
    uint64_t primary_epoch; /* Random nonzero ID of the primary epoch that the entry starts, if it starts one. */
};

/** State of one node. All zero means that the council has no record of it, and it runs on its home process without a
 *  backup. */
struct council_row {
    uint64_t entry; /* Number of the last entry that changed the row. Entries are numbered from 1 across all nodes. */
    uint64_t primary_epoch; /* Primary epoch, or 0 if the node has never started under a council. */
    enum council_side side; /* Which process is the primary. */
    bool has_backup;        /* The primary's partner is its backup. */
    bool had_backup;        /* The node has had a backup at some time, so missing memory may have held data. */
    uint64_t start_id[2];   /* ID in each process's last applied START, or 0. */
    uint64_t last; /* Number of the last entry for this node, including those without effect. Used by the leader. */
};

struct council_table {
    uint32_t initial_nodes;
    uint32_t nodes;          /* rows in use; the first entry for an added node raises it, so all voters agree */
    uint64_t last;           /* number of the last log entry, including those without effect */
    struct council_row *row; /* owned; GRID_NODES_MAX elements */
};

MUST_CHECK bool council_table_open(struct council_table *table, uint32_t nodes);
void council_table_close(struct council_table *table);

/** Applies the next log entry. Returns false if the entry is stale or invalid, and so has no effect. */
bool council_table_apply(struct council_table *table, const struct council_entry *entry);

/** Returns true if the entry would take effect if it were applied next. */
bool council_table_accepts(const struct council_table *table, const struct council_entry *entry);

/* Serialization of log entries, and of the whole table for log compaction. Both are little endian, and start with a
 * format version. */
#define COUNCIL_ENTRY_BYTES 40u
void council_entry_encode(uint8_t bytes[COUNCIL_ENTRY_BYTES], const struct council_entry *entry);
/** Returns false if the bytes are not a valid entry. */
MUST_CHECK bool council_entry_decode(struct council_entry *entry, const uint8_t *bytes, size_t count);

#define COUNCIL_TABLE_BYTES_MAX (24u + 48u * GRID_NODES_MAX)
size_t council_table_bytes(const struct council_table *table);
void council_table_encode(const struct council_table *table, uint8_t *bytes);
/** Returns false, leaving the table unchanged, if the bytes are not a valid table with the same initial node count. */
MUST_CHECK bool council_table_decode(struct council_table *table, const uint8_t *bytes, size_t count);

#endif
