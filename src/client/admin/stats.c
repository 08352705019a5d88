/* SPDX-License-Identifier: Apache-2.0 */
/** How long requests take: a node's histograms, and what one does with them. */
#include <string.h>

#include "base/text.h"
#include "client/call.h"
#include "mcomp_look.h"

struct answer {
    struct mcomp_operation_stats *list; /* caller's */
    size_t capacity, count;
};

static bool take_operation(struct mcomp_operation_stats *to, const Mcomp__V1__OperationStats *from)
{
    *to = (struct mcomp_operation_stats){.latency.sum_ns = from->latency_sum_ns, .latency.buckets = (uint32_t)from->n_latency_count};
    if (from->n_latency_count != from->n_latency_below_ns || from->n_latency_count > MCOMP_LATENCY_BUCKETS_MAX)
        return false;
    text_escape(to->operation, sizeof to->operation, from->operation, strlen(from->operation));
    if (from->count)
        to->count = (struct mcomp_operation_count){from->count->count, from->count->errors, from->count->bytes};
    for (uint32_t i = 0; i < to->latency.buckets; i++) {
        to->latency.below_ns[i] = from->latency_below_ns[i];
        to->latency.count[i] = from->latency_count[i];
        if (i > 0 && to->latency.below_ns[i] <= to->latency.below_ns[i - 1])
            return false;
    }
    return true;
}

static bool take(const struct query *query, const Mcomp__V1__Response *response)
{
    struct answer *answer = query->arg;
    const Mcomp__V1__StatsResult *stats = response->stats;
    for (size_t i = 0; i < stats->n_operations && i < answer->capacity; i++)
        if (!take_operation(&answer->list[i], stats->operations[i]))
            return false;
    answer->count = stats->n_operations < answer->capacity ? stats->n_operations : answer->capacity;
    return true;
}

enum mcomp_status mcomp_node_stats(struct mcomp *grid, uint32_t node, struct mcomp_operation_stats *list, size_t capacity, size_t *count,
                                   uint32_t timeout_ms, struct mcomp_error *error)
{
    struct answer answer = {.list = list, .capacity = capacity};
    Mcomp__V1__StatsQuery wanted = MCOMP__V1__STATS_QUERY__INIT;
    enum mcomp_status status = call_node(grid, WIRE_OP_STATS, node, &wanted, take, &answer, timeout_ms, error);
    *count = status == MCOMP_OK ? answer.count : 0;
    return status;
}

static bool take_delay(const struct query *query, const Mcomp__V1__Response *response)
{
    *(uint64_t *)query->arg = response->node_status->delay_ns;
    return true;
}

enum mcomp_status mcomp_node_delay(struct mcomp *grid, uint32_t node, uint64_t *delay_ns, uint32_t timeout_ms, struct mcomp_error *error)
{
    return node_status_query(grid, node, take_delay, delay_ns, timeout_ms, error);
}

/* ---- histograms ---- */

/** Add or take away the counts of another histogram; bounds are merged in order. false: there are fewer than are to be taken away. */
static bool combine(struct mcomp_latency *into, const struct mcomp_latency *other, bool add)
{
    struct mcomp_latency sum = {.sum_ns = add ? into->sum_ns + other->sum_ns : into->sum_ns - other->sum_ns};
    for (uint32_t a = 0, b = 0; a < into->buckets || b < other->buckets;) {
        uint64_t left = a < into->buckets ? into->below_ns[a] : UINT64_MAX, right = b < other->buckets ? other->below_ns[b] : UINT64_MAX;
        uint64_t bound = left < right ? left : right, have = left == bound ? into->count[a++] : 0, more = right == bound ? other->count[b++] : 0;
        if (!add && more > have)
            return false;
        uint64_t count = add ? have + more : have - more;
        /* With bounds of other versions there may be too many: then the last ones share a bucket. */
        uint32_t at = sum.buckets < MCOMP_LATENCY_BUCKETS_MAX ? sum.buckets : MCOMP_LATENCY_BUCKETS_MAX - 1;
        if (count == 0)
            continue;
        sum.below_ns[at] = bound;
        sum.count[at] += count;
        sum.buckets = at + 1;
    }
    *into = sum;
    return true;
}

void mcomp_latency_add(struct mcomp_latency *into, const struct mcomp_latency *from)
{
    (void)combine(into, from, true);
}

void mcomp_latency_since(struct mcomp_latency *now, const struct mcomp_latency *before)
{
    (void)combine(now, before, false);
}

uint64_t mcomp_latency_percentile(const struct mcomp_latency *latency, double percent)
{
    uint64_t total = 0, seen = 0;
    for (uint32_t i = 0; i < latency->buckets; i++)
        total += latency->count[i];
    for (uint32_t i = 0; i < latency->buckets; i++) {
        seen += latency->count[i];
        if ((double)seen >= (double)total * (percent / 100) * (1 - 1e-12))
            return latency->below_ns[i];
    }
    return 0;
}
