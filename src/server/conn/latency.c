/* SPDX-License-Identifier: Apache-2.0 */
#include "server/conn/latency.h"

#include <stdlib.h>

#include "server/conn/conn.h"
#include "server/conn/io_thread.h"

static __attribute__((noinline, cold)) bool grow_deferred(struct conn_latency *latency)
{
    uint32_t capacity = 2 * latency->capacity + 2;
    struct deferred_latency *larger = realloc(latency->deferred, capacity * sizeof *larger);
    if (!larger)
        return false;
    latency->deferred = larger;
    latency->capacity = capacity;
    return true;
}

void latency_defer(struct conn *conn, enum wire_op op, uint32_t count, uint64_t start_ns)
{
    struct conn_latency *latency = &conn->latency;
    if (!latency->is_off && (latency->count < latency->capacity || grow_deferred(latency)))
        latency->deferred[latency->count++] = (struct deferred_latency){start_ns, count, op};
}

void latency_defer_batch(struct conn *conn)
{
    struct stats *stats = &conn->io->stats;
    while (stats->batch_operations) {
        enum wire_op op = (enum wire_op)__builtin_ctzll(stats->batch_operations);
        latency_defer(conn, op, stats_take(stats, op), conn->latency.arrived_ns);
    }
}

void latency_record_deferred(struct conn *conn, uint64_t now_ns)
{
    while (conn->latency.count > 0) {
        const struct deferred_latency *deferred = &conn->latency.deferred[--conn->latency.count];
        stats_add_latency(&conn->io->stats, deferred->op, deferred->count, now_ns - deferred->start_ns);
    }
}
