/* SPDX-License-Identifier: Apache-2.0 */
/** Latencies are counted where they belong, and added up without loss. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>

#include "server/monitor/stats.h"

static void each_latency_is_in_its_bucket(void **state)
{
    (void)state;
    for (uint64_t value = 0; value < UINT64_C(1) << 42; value += value / 5 + 1) {
        static struct stats stats;
        stats = (struct stats){0};
        stats_count(&stats, WIRE_OP_READ, MCOMP_OK, 1);
        stats_batch(&stats, value);
        uint32_t found = UINT32_MAX;
        for (uint32_t i = 0; i < STAT_BUCKETS; i++)
            if (stat_get(&stats.operation[WIRE_OP_READ].latency[i]))
                found = i;
        assert_true(found < STAT_BUCKETS);
        uint64_t counted = value < UINT64_C(1) << STAT_MAX_BITS ? value : (UINT64_C(1) << STAT_MAX_BITS) - 1;
        assert_true(counted < stats_bucket_end(found));
        assert_true(found == 0 || counted >= stats_bucket_end(found - 1));
        assert_true(stats_bucket_end(found) - counted <= counted / 8 + 1);
    }
}

static void a_batch_counts_for_each_request_once(void **state)
{
    (void)state;
    static struct stats one, two, sum;
    for (int i = 0; i < 5; i++)
        stats_count(&one, WIRE_OP_READ, MCOMP_OK, 10);
    stats_count(&one, WIRE_OP_WRITE, MCOMP_OUT_OF_RANGE, 0);
    stats_batch(&one, 1000);
    stats_batch(&one, 5); /* nothing was answered */
    stats_count(&one, WIRE_OP_READ, MCOMP_OK, 10);
    stats_batch(&one, 7);
    stats_count(&two, WIRE_OP_READ, MCOMP_OK, 1);
    stats_batch(&two, 1000);
    stats_merge(&sum, &one);
    stats_merge(&sum, &two);
    const struct stat_operation *reads = &sum.operation[WIRE_OP_READ], *writes = &sum.operation[WIRE_OP_WRITE];
    assert_int_equal(stat_get(&reads->count), 7);
    assert_int_equal(stat_get(&reads->bytes), 61);
    assert_int_equal(stat_get(&reads->latency_sum_ns), 6007);
    assert_int_equal(stat_get(&reads->latency[7]), 1);
    assert_int_equal(stat_get(&writes->errors), 1);
    uint64_t all = 0;
    for (uint32_t i = 0; i < STAT_BUCKETS; i++)
        all += stat_get(&reads->latency[i]) + stat_get(&writes->latency[i]);
    assert_int_equal(all, 8);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(each_latency_is_in_its_bucket), cmocka_unit_test(a_batch_counts_for_each_request_once)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
