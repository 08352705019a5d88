/* SPDX-License-Identifier: Apache-2.0 */
#include "core/council/table.h"

#include <stdlib.h>
#include <string.h>

#include "base/le.h"

#define ENTRY_FORMAT 1u
#define TABLE_FORMAT 1u
#define TABLE_HEADER_BYTES 24u
#define ROW_BYTES 48u
_Static_assert(COUNCIL_TABLE_BYTES_MAX == TABLE_HEADER_BYTES + ROW_BYTES * GRID_NODES_MAX, "format");

/* Flags in the last word of a serialized row. */
#define ROW_SIDE 1u
#define ROW_HAS_BACKUP 2u
#define ROW_HAD_BACKUP 4u

bool council_table_open(struct council_table *table, uint32_t nodes)
{
    *table = (struct council_table){
        .initial_nodes = nodes, .nodes = nodes, .row = calloc(GRID_NODES_MAX, sizeof *table->row)};
    return table->row != NULL;
}

void council_table_close(struct council_table *table)
{
    free(table->row);
    *table = (struct council_table){0};
}

/* ---- entries ---- */

static enum council_side other_side(enum council_side side)
{
    return side == COUNCIL_HOME ? COUNCIL_SECOND : COUNCIL_HOME;
}

static bool is_valid_kind(uint64_t kind)
{
    return kind >= COUNCIL_OUT && kind <= COUNCIL_FOUND;
}

static bool is_valid_entry(const struct council_entry *entry)
{
    return is_valid_kind(entry->kind) && (entry->side == COUNCIL_HOME || entry->side == COUNCIL_SECOND) &&
           entry->primary_epoch != 0 && (entry->start_id != 0) == (entry->kind == COUNCIL_START);
}

static void start_epoch(struct council_row *row, enum council_side side, uint64_t primary_epoch)
{
    row->side = side;
    row->primary_epoch = primary_epoch;
}

/** Removes one of the node's two copies. The remaining copy serves the node. */
static void remove_copy(struct council_row *row, const struct council_entry *entry)
{
    row->has_backup = false;
    if (row->side == entry->side)
        start_epoch(row, other_side(entry->side), entry->primary_epoch);
}

/** Applies a log entry to a node's row. Returns false if the entry has no effect. */
static bool apply_to_row(struct council_row *row, const struct council_entry *entry)
{
    if (entry->seen_entry != row->entry)
        return false;
    bool is_primary = row->side == entry->side;
    switch (entry->kind) {
    case COUNCIL_OUT:
        if (!row->has_backup)
            return false;
        remove_copy(row, entry);
        return true;
    case COUNCIL_START: /* Updates the row even if nothing else changes, which invalidates all earlier proposals. */
        if (entry->start_id == row->start_id[entry->side])
            return false;
        row->start_id[entry->side] = entry->start_id;
        if (row->has_backup)
            remove_copy(row, entry);
        else if (is_primary)
            start_epoch(row, entry->side, entry->primary_epoch);
        return true;
    case COUNCIL_BACKUP:
        if (!is_primary || row->has_backup || row->primary_epoch == 0)
            return false;
        row->has_backup = row->had_backup = true;
        return true;
    case COUNCIL_SWITCH:
        if (!is_primary || !row->has_backup)
            return false;
        start_epoch(row, other_side(entry->side), entry->primary_epoch);
        return true;
    case COUNCIL_FOUND:
        if (row->primary_epoch != 0)
            return false;
        row->had_backup = true;
        start_epoch(row, entry->side, entry->primary_epoch);
        return true;
    case COUNCIL_NOTHING:
        break;
    }
    return false;
}

bool council_table_apply(struct council_table *table, const struct council_entry *entry)
{
    uint64_t number = ++table->last;
    if (!is_valid_entry(entry) || entry->node >= GRID_NODES_MAX)
        return false;
    struct council_row *row = &table->row[entry->node];
    table->nodes = entry->node < table->nodes ? table->nodes : entry->node + 1;
    row->last = number;
    if (!apply_to_row(row, entry))
        return false;
    row->entry = number;
    return true;
}

bool council_table_accepts(const struct council_table *table, const struct council_entry *entry)
{
    if (!is_valid_entry(entry) || entry->node >= GRID_NODES_MAX)
        return false;
    struct council_row row = table->row[entry->node];
    return apply_to_row(&row, entry);
}

/* ---- serialization ---- */

void council_entry_encode(uint8_t bytes[COUNCIL_ENTRY_BYTES], const struct council_entry *entry)
{
    le64_put(bytes, ENTRY_FORMAT | (uint64_t)entry->kind << 32 | (uint64_t)entry->side << 40);
    le64_put(bytes + 8, entry->node);
    le64_put(bytes + 16, entry->seen_entry);
    le64_put(bytes + 24, entry->start_id);
    le64_put(bytes + 32, entry->primary_epoch);
}

bool council_entry_decode(struct council_entry *entry, const uint8_t *bytes, size_t count)
{
    if (count != COUNCIL_ENTRY_BYTES)
        return false;
    uint64_t header = le64_get(bytes), kind = header >> 32 & 0xff, side = header >> 40;
    uint64_t node = le64_get(bytes + 8);
    if ((uint32_t)header != ENTRY_FORMAT || !is_valid_kind(kind) || side > COUNCIL_SECOND || node > UINT32_MAX)
        return false;
    struct council_entry read = {
        .kind = (enum council_kind)kind,
        .node = (uint32_t)node,
        .side = (enum council_side)side,
        .seen_entry = le64_get(bytes + 16),
        .start_id = le64_get(bytes + 24),
        .primary_epoch = le64_get(bytes + 32),
    };
    if (!is_valid_entry(&read))
        return false;
    *entry = read;
    return true;
}

size_t council_table_bytes(const struct council_table *table)
{
    return TABLE_HEADER_BYTES + (size_t)table->nodes * ROW_BYTES;
}

/** Returns the header word for a table of `nodes` rows. A grown table also has the initial count, in the upper half. */
static uint64_t encode_shape(const struct council_table *table, uint32_t nodes)
{
    return nodes | (nodes > table->initial_nodes ? (uint64_t)table->initial_nodes << 32 : 0);
}

void council_table_encode(const struct council_table *table, uint8_t *bytes)
{
    le64_put(bytes, TABLE_FORMAT);
    le64_put(bytes + 8, encode_shape(table, table->nodes));
    le64_put(bytes + 16, table->last);
    bytes += TABLE_HEADER_BYTES;
    for (uint32_t node = 0; node < table->nodes; node++, bytes += ROW_BYTES) {
        const struct council_row *row = &table->row[node];
        le64_put(bytes, row->entry);
        le64_put(bytes + 8, row->last);
        le64_put(bytes + 16, row->primary_epoch);
        le64_put(bytes + 24, row->start_id[COUNCIL_HOME]);
        le64_put(bytes + 32, row->start_id[COUNCIL_SECOND]);
        le64_put(bytes + 40, (row->side == COUNCIL_SECOND ? ROW_SIDE : 0u) | (row->has_backup ? ROW_HAS_BACKUP : 0u) |
                                 (row->had_backup ? ROW_HAD_BACKUP : 0u));
    }
}

/** Decodes a row. Returns false if no sequence of entries could have produced it. */
static bool decode_row(struct council_row *row, const uint8_t *bytes, uint64_t last)
{
    uint64_t bits = le64_get(bytes + 40);
    *row = (struct council_row){
        .entry = le64_get(bytes),
        .last = le64_get(bytes + 8),
        .primary_epoch = le64_get(bytes + 16),
        .start_id = {le64_get(bytes + 24), le64_get(bytes + 32)},
        .side = bits & ROW_SIDE ? COUNCIL_SECOND : COUNCIL_HOME,
        .has_backup = bits & ROW_HAS_BACKUP,
        .had_backup = bits & ROW_HAD_BACKUP,
    };
    /* the only possible state before the node's first (home) process has started */
    bool is_new = row->side == COUNCIL_HOME && !row->had_backup;
    return bits <= (ROW_SIDE | ROW_HAS_BACKUP | ROW_HAD_BACKUP) && row->entry <= row->last && row->last <= last &&
           (row->had_backup || !row->has_backup) && (row->primary_epoch != 0 || is_new) &&
           (row->entry != 0 || (row->primary_epoch == 0 && row->start_id[0] == 0 && row->start_id[1] == 0));
}

bool council_table_decode(struct council_table *table, const uint8_t *bytes, size_t count)
{
    uint32_t nodes = count >= TABLE_HEADER_BYTES ? le32_get(bytes + 8) : 0;
    if (nodes < table->initial_nodes || nodes > GRID_NODES_MAX ||
        count != TABLE_HEADER_BYTES + (size_t)nodes * ROW_BYTES || le64_get(bytes) != TABLE_FORMAT ||
        le64_get(bytes + 8) != encode_shape(table, nodes))
        return false;
    uint64_t last = le64_get(bytes + 16);
    const uint8_t *rows = bytes + TABLE_HEADER_BYTES;
    struct council_row row;
    for (uint32_t node = 0; node < nodes; node++)
        if (!decode_row(&row, rows + (size_t)node * ROW_BYTES, last))
            return false;
    memset(table->row, 0, table->nodes * sizeof *table->row);
    table->nodes = nodes;
    for (uint32_t node = 0; node < nodes; node++)
        (void)decode_row(&table->row[node], rows + (size_t)node * ROW_BYTES, last);
    table->last = last;
    return true;
}
