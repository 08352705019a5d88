/* SPDX-License-Identifier: Apache-2.0 */
/** The table of a grid with two copies: which process of each node serves it. A list of entries, in an order on which all agree, makes the table; nothing here
 *  does any I/O or knows the time. docs/council.md has the rules. */
#ifndef CORE_COUNCIL_TABLE_H
#define CORE_COUNCIL_TABLE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/err.h"

/** The two processes of a node: indices everywhere. */
enum council_side { COUNCIL_HOME = 0, COUNCIL_SECOND = 1 };

enum council_kind {
    COUNCIL_NOTHING = 0,
    COUNCIL_OUT = 1,    /* of the process `side`: its partner keeps the node. By the leader, when the process is silent; by a primary that cannot reach it */
    COUNCIL_START = 2,  /* the process `side` has just started. The same, but a last copy stays where it is, in a new reign */
    COUNCIL_BACKUP = 3, /* by the primary `side`, when alone: its partner has a whole copy, and is its backup from now on */
    COUNCIL_SWITCH = 4, /* by the primary `side`: primary and backup change places */
    COUNCIL_FOUND = 5   /* by the leader of a council that knows nothing of the node yet: the process `side` has the newest bytes, from a time before */
};

struct council_entry {
    enum council_kind kind;
    uint32_t node;
    enum council_side side;
    uint64_t seen;  /* the node's last entry that the request is based on; it is void if there is a newer one. A START is then requested again */
    uint64_t start; /* START: random, not 0, of the process. Once it has counted, a repeated one is void. Others: 0 */
    uint64_t reign; /* random, not 0: names the reign that the entry begins, if it begins one */
};

/** What the table says about one node. All zero: the council has not heard of it; it is alone at home. */
struct council_row {
    uint64_t entry;         /* number of the last entry that changed it, counted over all nodes from 1 */
    uint64_t reign;         /* the primary's. 0: it has never started with a council */
    enum council_side side; /* the primary */
    bool has_backup;        /* its partner */
    bool had_backup;        /* at any time: memory that is gone may have had bytes */
    uint64_t start[2];      /* last START of either process that has counted; 0: none */
    uint64_t last;          /* number of the last entry about it, void ones included: for the judge */
};

struct council_table {
    uint32_t nodes;
    uint64_t last;           /* number of the last entry, void ones included */
    struct council_row *row; /* owned; `nodes` elements */
};

MUST_CHECK bool table_open(struct council_table *table, uint32_t nodes);
void table_close(struct council_table *table);

/** Take the next entry. False: it is void, and says nothing about anybody. Entries that make no sense are void. */
bool table_apply(struct council_table *table, const struct council_entry *entry);

/** Would this entry count if it were the next one? */
bool table_takes(const struct council_table *table, const struct council_entry *entry);

/* Entries as bytes in the council's log, and the whole table as bytes, for logs that are cut short. Little endian, of fixed length, with a number of the
 * format in front. */
#define COUNCIL_ENTRY_BYTES 40u
void council_entry_put(uint8_t bytes[COUNCIL_ENTRY_BYTES], const struct council_entry *entry);
/** False: it is none. */
MUST_CHECK bool council_entry_get(struct council_entry *entry, const uint8_t *bytes, size_t count);

size_t table_bytes(const struct council_table *table);
void table_put(const struct council_table *table, uint8_t *bytes);
/** False: it is no table for so many nodes, and nothing has changed. */
MUST_CHECK bool table_get(struct council_table *table, const uint8_t *bytes, size_t count);

#endif
