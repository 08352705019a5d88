/* SPDX-License-Identifier: Apache-2.0 */
/** How much one client reads and writes. Each counter has one writer at a time, so counting takes no locked instruction: the connection's thread counts in
 *  the connection, and a worker in the request that it has, which the connection's thread adds when the request is back. */
#ifndef SERVER_MONITOR_TRAFFIC_H
#define SERVER_MONITOR_TRAFFIC_H

#include <stdint.h>

#include "net/wire/wire.h"
#include "server/monitor/stats.h"

enum traffic_kind { TRAFFIC_READS, TRAFFIC_READ_BYTES, TRAFFIC_WRITES, TRAFFIC_WRITTEN_BYTES, TRAFFIC_OTHERS };
#define TRAFFIC_KINDS 5u

/** By enum traffic_kind. Any thread may read it. */
struct traffic {
    stat_counter count[TRAFFIC_KINDS];
};

/** `count` reads or writes, and the bytes that they moved. */
static inline void traffic_count(struct traffic *traffic, enum traffic_kind kind, uint32_t count, uint64_t bytes)
{
    stat_add(&traffic->count[kind], count);
    stat_add(&traffic->count[kind + 1], bytes);
}

/** traffic_count_request() for what has no items. */
void traffic_count_plain(struct traffic *traffic, const struct wire_request *request, uint64_t bytes);

/** Any answered request. done: it did what it was to do. payload: as in the statistics. */
static inline void traffic_count_request(struct traffic *traffic, const struct wire_request *request, bool done, uint64_t payload)
{
    const struct wire_txn *txn = request->txn;
    if (!txn) {
        traffic_count_plain(traffic, request, done ? payload : 0);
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

/** Add what was counted elsewhere, which no thread changes any more. */
void traffic_add(struct traffic *into, const struct traffic *from);

/** What was counted lately. Owner: one thread; `rate` is for any. Zeroed: nothing was yet. */
struct traffic_meter {
    struct traffic rate; /* per second, on average since the older mark */
    struct traffic_mark {
        uint64_t at_ns;
        uint64_t count[TRAFFIC_KINDS];
    } older, newer;
};

/** Work the rate out again, from time to time. now_ns: monotonic. */
void traffic_measure(struct traffic_meter *meter, const struct traffic *total, uint64_t now_ns);

#endif
