/* SPDX-License-Identifier: Apache-2.0 */
/** StatsQuery: reports request counts and latencies. */
#include <string.h>

#include "server/conn/conn.h"
#include "server/conn/io_thread.h"

#define BUCKET_REPLY_BYTES 16u    /* Encoded size of one histogram bucket: a bound below 2^40 and a 64-bit count. */
#define OPERATION_REPLY_BYTES 96u /* Size per operation, excluding its buckets. */

/* worst case: every bucket of every operation is in use */
uint64_t stats_reply_size(const struct wire_request *request UNUSED)
{
    return WIRE_HEADER_BYTES + WIRE_OP_COUNT * (uint64_t)(STAT_BUCKETS * BUCKET_REPLY_BYTES + OPERATION_REPLY_BYTES);
}

/** The message for one operation, and the storage that it points to. */
struct stats_entry {
    Mcomp__V1__OperationStats stats;
    Mcomp__V1__OperationCount count;
    uint64_t below_ns[STAT_BUCKETS], counts[STAT_BUCKETS];
};

static void fill_entry(struct stats_entry *entry, enum wire_op op, const struct stat_operation *from)
{
    entry->stats = (Mcomp__V1__OperationStats)MCOMP__V1__OPERATION_STATS__INIT;
    entry->count = (Mcomp__V1__OperationCount)MCOMP__V1__OPERATION_COUNT__INIT;
    entry->count.count = stat_get(&from->count);
    entry->count.errors = stat_get(&from->errors);
    entry->count.bytes = stat_get(&from->bytes);
    entry->stats.operation = (char *)server_operations[op].name;
    entry->stats.count = &entry->count;
    entry->stats.latency_sum_ns = stat_get(&from->latency_sum_ns);
    entry->stats.latency_below_ns = entry->below_ns;
    entry->stats.latency_count = entry->counts;
    size_t used = 0;
    for (uint32_t i = 0; i < STAT_BUCKETS; i++) {
        uint64_t count = stat_get(&from->latency[i]);
        if (count == 0)
            continue;
        entry->below_ns[used] = stats_bucket_end(i);
        entry->counts[used++] = count;
    }
    entry->stats.n_latency_below_ns = entry->stats.n_latency_count = used;
}

enum execute_result run_stats(const struct executor *executor, const struct wire_request *request, struct reply *reply)
{
    const struct node *node = executor->node;
    struct stats *all = arena_alloc(executor->arena, sizeof *all + _Alignof(struct stats));
    struct stats_entry *entry = arena_alloc(executor->arena, WIRE_OP_COUNT * sizeof *entry);
    Mcomp__V1__OperationStats *list[WIRE_OP_COUNT];
    if (!all || !entry)
        return reply_fail_memory(node, request, reply);
    all = (struct stats *)(((uintptr_t)all + _Alignof(struct stats) - 1) / _Alignof(struct stats) *
                           _Alignof(struct stats));
    memset(all, 0, sizeof *all);
    server_collect_stats(reply->caller->conn->io->server, all);
    Mcomp__V1__StatsResult result = MCOMP__V1__STATS_RESULT__INIT;
    result.operations = list;
    for (int op = 0; op < WIRE_OP_COUNT; op++) {
        if (stat_get(&all->operation[op].count) == 0)
            continue;
        fill_entry(&entry[op], (enum wire_op)op, &all->operation[op]);
        list[result.n_operations++] = &entry[op].stats;
    }
    return reply_put(request, reply, MCOMP__V1__RESPONSE__RESULT_STATS, &result);
}
