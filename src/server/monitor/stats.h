/* SPDX-License-Identifier: Apache-2.0 */
/** What a memory server counts. */
#ifndef SERVER_MONITOR_STATS_H
#define SERVER_MONITOR_STATS_H

#include <stdatomic.h>
#include <stdint.h>

#include "net/wire/wire.h"

/** Written by one thread, read by any: no read-modify-write on the hot path, no torn values. */
typedef _Atomic uint64_t stat_counter;

static inline void stat_add(stat_counter *counter, uint64_t amount)
{
    atomic_store_explicit(counter, atomic_load_explicit(counter, memory_order_relaxed) + amount, memory_order_relaxed);
}

static inline void stat_set(stat_counter *counter, uint64_t value)
{
    atomic_store_explicit(counter, value, memory_order_relaxed);
}

static inline uint64_t stat_get(const stat_counter *counter)
{
    return atomic_load_explicit((stat_counter *)counter, memory_order_relaxed);
}

/* Latencies: as in base/histogram.h, but coarser, since each thread has one for each operation. */
#define STAT_SUB_BITS 3u
#define STAT_MAX_BITS 40u /* 18 minutes; what took longer counts as that */
#define STAT_BUCKETS ((STAT_MAX_BITS - STAT_SUB_BITS + 1u) << STAT_SUB_BITS)

struct stat_operation {
    stat_counter count, errors, bytes;
    stat_counter latency_sum_ns;
    stat_counter latency[STAT_BUCKETS];
};

/** Counters of one thread, on cache lines of their own. */
struct stats {
    _Alignas(64) struct stat_operation operation[WIRE_OP_COUNT]; /* by enum wire_op; NONE: requests not understood */
    stat_counter bytes_in, bytes_out;
    stat_counter connections_broken;
    stat_counter jobs;
    stat_counter leased_reads;
    /* The owner's alone: what was answered since stats_batch(). */
    uint32_t batch[WIRE_OP_COUNT];
    uint64_t batch_operations; /* bit i: there are some of operation i */
};
_Static_assert(WIRE_OP_COUNT <= 64, "a bit for each");

/** Count one answered request. Owner of stats only. */
static inline void stats_count(struct stats *stats, enum wire_op op, enum mcomp_status status, uint64_t payload_bytes)
{
    struct stat_operation *operation = &stats->operation[op];
    stat_add(&operation->count, 1);
    if (status == MCOMP_OK)
        stat_add(&operation->bytes, payload_bytes);
    else
        stat_add(&operation->errors, 1);
    stats->batch[op]++;
    stats->batch_operations |= UINT64_C(1) << op;
}

/** The same for one or several of a kind, all of them OK. */
static inline void stats_count_many(struct stats *stats, enum wire_op op, uint32_t count, uint64_t payload_bytes)
{
    stat_add(&stats->operation[op].count, count);
    stat_add(&stats->operation[op].bytes, payload_bytes);
    stats->batch[op] += count;
    stats->batch_operations |= UINT64_C(1) << op;
}

/** Removes the requests of one operation from the batch, and returns their number. Owner only. */
static inline uint32_t stats_take(struct stats *stats, enum wire_op op)
{
    uint32_t count = stats->batch[op];
    stats->batch[op] = 0;
    stats->batch_operations &= ~(UINT64_C(1) << op);
    return count;
}

/** Records the latency of `count` requests from stats_take(), which another thread may have counted. Owner only. */
void stats_add_latency(struct stats *stats, enum wire_op op, uint32_t count, uint64_t latency_ns);

/** All requests counted since the last call took so long. Owner only. */
void stats_batch(struct stats *stats, uint64_t latency_ns);

/** Add what a thread has counted to a sum that nobody else uses. */
void stats_merge(struct stats *into, const struct stats *from);

/** Bucket i has latencies below this, and not below stats_bucket_end(i - 1). */
uint64_t stats_bucket_end(uint32_t bucket);

#endif
