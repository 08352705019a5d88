/* SPDX-License-Identifier: Apache-2.0 */
#include "server/monitor/stats.h"

#define SUB_BUCKETS (1u << STAT_SUB_BITS)
#define LATENCY_MAX ((UINT64_C(1) << STAT_MAX_BITS) - 1)

static uint32_t bucket_of(uint64_t value)
{
    if (value < SUB_BUCKETS)
        return (uint32_t)value;
    value = value < LATENCY_MAX ? value : LATENCY_MAX;
    uint32_t shift = 63u - (uint32_t)__builtin_clzll(value) - STAT_SUB_BITS;
    return (shift << STAT_SUB_BITS) + (uint32_t)(value >> shift);
}

uint64_t stats_bucket_end(uint32_t bucket)
{
    if (bucket < 2 * SUB_BUCKETS)
        return bucket + UINT64_C(1);
    uint32_t shift = (bucket >> STAT_SUB_BITS) - 1;
    return (uint64_t)(SUB_BUCKETS + (bucket & (SUB_BUCKETS - 1)) + 1) << shift;
}

void stats_add_latency(struct stats *stats, enum wire_op op, uint32_t count, uint64_t latency_ns)
{
    stat_add(&stats->operation[op].latency[bucket_of(latency_ns)], count);
    stat_add(&stats->operation[op].latency_sum_ns, latency_ns * count);
}

void stats_batch(struct stats *stats, uint64_t latency_ns)
{
    uint32_t bucket = bucket_of(latency_ns);
    for (uint64_t left = stats->batch_operations; left; left &= left - 1) {
        uint32_t op = (uint32_t)__builtin_ctzll(left), count = stats->batch[op];
        stat_add(&stats->operation[op].latency[bucket], count);
        stat_add(&stats->operation[op].latency_sum_ns, latency_ns * count);
        stats->batch[op] = 0;
    }
    stats->batch_operations = 0;
}

void stats_merge(struct stats *into, const struct stats *from)
{
    for (int op = 0; op < WIRE_OP_COUNT; op++) {
        struct stat_operation *to = &into->operation[op];
        const struct stat_operation *operation = &from->operation[op];
        if (stat_get(&operation->count) == 0 && stat_get(&operation->latency_sum_ns) == 0)
            continue;
        stat_add(&to->count, stat_get(&operation->count));
        stat_add(&to->errors, stat_get(&operation->errors));
        stat_add(&to->bytes, stat_get(&operation->bytes));
        stat_add(&to->latency_sum_ns, stat_get(&operation->latency_sum_ns));
        for (uint32_t i = 0; i < STAT_BUCKETS; i++)
            stat_add(&to->latency[i], stat_get(&operation->latency[i]));
    }
    stat_add(&into->bytes_in, stat_get(&from->bytes_in));
    stat_add(&into->bytes_out, stat_get(&from->bytes_out));
    stat_add(&into->connections_broken, stat_get(&from->connections_broken));
    stat_add(&into->jobs, stat_get(&from->jobs));
    stat_add(&into->leased_reads, stat_get(&from->leased_reads));
}
