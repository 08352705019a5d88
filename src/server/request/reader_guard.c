/* SPDX-License-Identifier: Apache-2.0 */
#include "server/request/reader_guard.h"

#include <inttypes.h>

#include "base/minmax.h"
#include "core/structures/dict.h"
#include "server/names/name_fetcher.h"

/** Finds the first guarded region that overlaps [from, to). Returns an empty one if there is none. */
static struct name_access find_guarded(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to)
{
    const struct name_table *table = name_fetcher_get_table(node->names);
    for (size_t i = name_table_find_grant(table, from); table && i < table->grant_count && table->grant[i].from < to;
         i++) {
        const struct name_grant *grant = &table->grant[i];
        uint64_t start = MAX(from, grant->from), end = MIN(to, grant->to);
        if (!grant->is_structure || start >= end)
            continue;
        const struct name_access access = name_table_get_access(table, rights->user, start);
        if (access.only_entries && !rights_cover_range(rights, false, start, end))
            return access;
    }
    return (struct name_access){0};
}

bool reader_guard_applies(const struct node *node, const struct rights *rights, uint64_t from, uint64_t to)
{
    return find_guarded(node, rights, from, to).only_entries;
}

/** Returns true if the offsets [from, to) of the structure at `address` hold no keys or values. */
static bool is_metadata(const uint8_t header[DICT_HEADER_BYTES], uint64_t address, uint64_t from, uint64_t to)
{
    struct dict dict;
    struct err ignored;
    /* The entries of an unaligned log may start in its first page. */
    if (dict_parse_header(header, DICT_ANY_LENGTH, &dict, &ignored) != MCOMP_OK)
        return to <= (address % DICT_TABLE_AT ? DICT_HEADER_BYTES : DICT_TABLE_AT);
    if (from < dict.first)
        return to <= DICT_TABLE_AT && to <= dict.first;
    return (from - dict.first) % DICT_BLOCK_BYTES + (to - from) <= DICT_BLOCK_HEADER_BYTES;
}

static enum segment_outcome check_bytes(const struct executor *executor, const struct rights *rights, uint64_t from,
                                        uint64_t to, bool allows_metadata, struct err *err)
{
    const struct node *node = executor->node;
    for (struct name_access region; (region = find_guarded(node, rights, from, to)).only_entries; from = region.to) {
        uint64_t start = MAX(from, region.from), end = MIN(to, region.to);
        uint8_t header[DICT_HEADER_BYTES] = {0};
        char identity[IDENTITY_TEXT_BYTES];
        enum segment_outcome outcome = SEGMENT_DONE;
        if (region.from >= node->base && region.from - node->base + sizeof header <= node->size)
            outcome = segment_read(node->segment, region.from - node->base, sizeof header, header, executor->may_sleep);
        if (outcome != SEGMENT_DONE)
            return outcome;
        if (allows_metadata && is_metadata(header, region.from, start - region.from, end - region.from))
            continue;
        (void)err_set(err, MCOMP_PERMISSION_DENIED,
                      "%s may not read 0x%" PRIx64 "..0x%" PRIx64 " as bytes, because a dictionary, queue or log keeps "
                      "removed entries there: read its entries instead, or move its name from read_names to names",
                      identity_text(&rights->identity, identity), start, end);
        return SEGMENT_UNDONE;
    }
    return SEGMENT_DONE;
}

enum segment_outcome reader_guard_check(const struct executor *executor, const struct caller *caller,
                                        const struct wire_request *request, struct err *err)
{
    const struct rights *rights = caller->held_rights;
    const struct wire_txn *txn = request->txn;
    unsigned right = server_operations[request->op].right;
    enum segment_outcome outcome = SEGMENT_DONE;
    if (right == RIGHT_TO_READ || right == RIGHT_TO_READ_WRITE || request->op == WIRE_OP_WATCH)
        /* A watch outlives this check of the structure's layout. */
        return check_bytes(executor, rights, request->address, request->address + request->length,
                           request->op != WIRE_OP_WATCH, err);
    for (uint32_t i = 0; txn && i < txn->item_count && outcome == SEGMENT_DONE; i++) {
        const struct txn_item *item = &txn->items[i];
        if (item->kind != TXN_ITEM_WRITE)
            outcome = check_bytes(executor, rights, item->address, item->address + item->length, true, err);
    }
    return outcome;
}
