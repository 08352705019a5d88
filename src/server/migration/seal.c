/* SPDX-License-Identifier: Apache-2.0 */
#include "server/migration/seal.h"

#include "base/clock.h"
#include "base/le.h"
#include "base/minmax.h"
#include "server/migration/shared.h"
#include "server/structures/dict_lookup.h"

enum segment_outcome seal_remove_if_stale(const struct executor *executor, const struct structure_ref *structure,
                                          uint64_t *retry_ns)
{
    static const uint8_t unsealed[DICT_SEAL_BYTES];
    const struct node *node = executor->node;
    uint8_t header[DICT_HEADER_BYTES];
    struct dict dict;
    struct err err;
    enum segment_outcome outcome =
        segment_read(node->segment, structure->offset, sizeof header, header, executor->may_sleep);
    if (outcome != SEGMENT_DONE)
        return outcome;
    if (dict_lookup_parse_header(structure, header, &dict, &err) != MCOMP_OK) { /* The next attempt reports this. */
        *retry_ns = 1;
        return SEGMENT_DONE;
    }
    if (!dict_is_sealed(header))
        return SEGMENT_DONE;
    uint64_t expiry_ns = migration_seal_expiry_ns(node->migration, le64_get(header + DICT_SEAL_AT));
    if (clock_mono_ns() < expiry_ns) {
        *retry_ns = MIN(expiry_ns, *retry_ns);
        return SEGMENT_DONE;
    }
    uint64_t address = node->base + structure->offset;
    const struct txn_item list[] = {
        {.address = address, .length = sizeof header, .data = header, .kind = TXN_ITEM_COMPARE},
        {.address = address + DICT_SEAL_AT, .length = sizeof unsealed, .data = unsealed, .kind = TXN_ITEM_WRITE}};
    struct segment_items items = {.items = list, .count = 2, .base = node->base};
    struct lane_view view;
    outcome = segment_execute(node->segment, executor->writer, NULL, &items, &view, executor->may_sleep);
    if (outcome == SEGMENT_DONE)
        waiting_notify_migration(node->waiting);
    return outcome;
}
