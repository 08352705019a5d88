/* SPDX-License-Identifier: Apache-2.0 */
/** Reads and writes of several ranges as one operation, without a transaction's name. Any thread. */
#ifndef TEST_SEGMENT_MULTI_H
#define TEST_SEGMENT_MULTI_H

#include "storage/segment/txn/transaction.h"

struct read_range {
    uint64_t offset, length;
};
struct write_range {
    uint64_t offset, length;
    const void *data;
};

/* Items of transactions, for initializers. */
#define COMPARE(at, bytes, with) {.kind = TXN_ITEM_COMPARE, .address = (at), .length = (bytes), .data = (const uint8_t *)(with)}
#define READ(at, bytes) {.kind = TXN_ITEM_READ, .address = (at), .length = (bytes)}
#define WRITE(at, bytes, from) {.kind = TXN_ITEM_WRITE, .address = (at), .length = (bytes), .data = (const uint8_t *)(from)}
#define ADD(at, by) {.kind = TXN_ITEM_ADD, .address = (at), .length = ATOMIC_WORD_BYTES, .delta = (by)}

/** All of an array, with the place of the answer. */
#define ITEMS(list, to) {.items = (list), .count = sizeof(list) / sizeof(list)[0], .answer = (to)}

/** Fills buf with the reads, one behind the other, and writes; `try` never waits. */
static inline enum segment_outcome multi_run(struct segment *segment, uint32_t writer, const struct read_range *reads, size_t read_count, void *buf,
                                             const struct write_range *writes, size_t write_count, bool try)
{
    struct txn_item list[MULTI_RANGES_MAX];
    struct segment_items items = {.items = list, .answer = buf};
    struct lane_view view;
    for (size_t i = 0; i < read_count; i++)
        list[items.count++] = (struct txn_item)READ(reads[i].offset, reads[i].length);
    for (size_t i = 0; i < write_count; i++)
        list[items.count++] = (struct txn_item)WRITE(writes[i].offset, writes[i].length, writes[i].data);
    return try ? segment_execute(segment, writer, NULL, &items, &view, false) : segment_execute(segment, writer, NULL, &items, &view, true);
}

static inline enum segment_outcome multi(struct segment *segment, uint32_t writer, const struct read_range *reads, size_t read_count, void *buf,
                                         const struct write_range *writes, size_t write_count)
{
    return multi_run(segment, writer, reads, read_count, buf, writes, write_count, false);
}

static inline enum segment_outcome multi_try(struct segment *segment, uint32_t writer, const struct read_range *reads, size_t read_count, void *buf,
                                             const struct write_range *writes, size_t write_count)
{
    return multi_run(segment, writer, reads, read_count, buf, writes, write_count, true);
}

#endif
