/* SPDX-License-Identifier: Apache-2.0 */
/** Per-client traffic counters. Each counter has one writer at a time, so no locked instructions are needed. The I/O
 *  thread counts in the connection. A worker counts in its request, and the I/O thread adds that when the request
 *  returns. */
#ifndef SERVER_MONITOR_TRAFFIC_H
#define SERVER_MONITOR_TRAFFIC_H

#include <stdint.h>

#include "net/wire/wire.h"
#include "server/monitor/stats.h"

enum traffic_kind { TRAFFIC_READS, TRAFFIC_READ_BYTES, TRAFFIC_WRITES, TRAFFIC_WRITTEN_BYTES, TRAFFIC_OTHERS };
#define TRAFFIC_KINDS 5u

/** Counters indexed by enum traffic_kind. Readable by any thread. */
struct traffic {
    stat_counter count[TRAFFIC_KINDS];
};

/** Counts `count` reads or writes that transferred `bytes` in total. */
static inline void traffic_count(struct traffic *traffic, enum traffic_kind kind, uint32_t count, uint64_t bytes)
{
    stat_add(&traffic->count[kind], count);
    stat_add(&traffic->count[kind + 1], bytes);
}

/** Counts a request that has no transaction items. */
void traffic_count_simple_request(struct traffic *traffic, const struct wire_request *request, uint64_t bytes);

/** Counts an answered request. Its `payload` bytes, as defined for the statistics, count only if it succeeded
 *  (`done`). */
static inline void traffic_count_request(struct traffic *traffic, const struct wire_request *request, bool done,
                                         uint64_t payload)
{
    const struct wire_txn *txn = request->txn;
    if (!txn) {
        traffic_count_simple_request(traffic, request, done ? payload : 0);
        return;
    }
    bool changes = txn->of_kind[TXN_ITEM_WRITE] + txn->of_kind[TXN_ITEM_ADD] > 0;
    stat_add(&traffic->count[changes ? TRAFFIC_WRITES : txn->item_count ? TRAFFIC_READS : TRAFFIC_OTHERS], 1);
    if (!done)
        return;
    if (txn->length[TXN_ITEM_READ])
        stat_add(&traffic->count[TRAFFIC_READ_BYTES], txn->length[TXN_ITEM_READ]);
    if (changes)
        stat_add(&traffic->count[TRAFFIC_WRITTEN_BYTES], txn->length[TXN_ITEM_WRITE] + txn->length[TXN_ITEM_ADD]);
}

/** Adds `from` to `into`. No thread may still be updating `from`. */
void traffic_add(struct traffic *into, const struct traffic *from);

/** Measures recent traffic rates. One thread updates it, and any may read `rate`. Zero-initialize it. */
struct traffic_meter {
    struct traffic rate; /* Average per second since the older sample. */
    struct traffic_mark {
        uint64_t at_ns;
        uint64_t count[TRAFFIC_KINDS];
    } older, newer;
};

/** Recomputes the rates. Call it periodically with the monotonic time. */
void traffic_update_rates(struct traffic_meter *meter, const struct traffic *total, uint64_t now_ns);

#endif
