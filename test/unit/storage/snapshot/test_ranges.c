/* SPDX-License-Identifier: Apache-2.0 */
/** Address range sets, checked against a model with one flag per address. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "storage/snapshot/ranges.h"

#define SIZE 4000u

static void add_random(struct snapshot_ranges *set, bool model[SIZE], unsigned *seed, unsigned longest)
{
    uint64_t start = (unsigned)rand_r(seed) % (SIZE - longest), length = (unsigned)rand_r(seed) % (longest + 1);
    snapshot_ranges_add(set, start, start + length);
    memset(model + start, true, length);
}

static void range_set_matches_model(void **state)
{
    (void)state;
    for (unsigned round = 0, seed = 1; round < 50; round++) {
        struct snapshot_ranges set = {0};
        bool model[SIZE] = {0};
        for (unsigned i = 0; i < round * 4; i++)
            add_random(&set, model, &seed, 40);
        uint64_t next = UINT64_MAX, run_end = 0;
        for (uint64_t at = SIZE; at-- > 0;) {
            run_end = model[at] && next != at + 1 ? at + 1 : run_end;
            next = model[at] ? at : next;
            assert_int_equal(snapshot_ranges_next(&set, at), next);
            assert_int_equal(snapshot_ranges_overlap(&set, at, at + 5), next < at + 5);
            assert_int_equal(snapshot_ranges_contain(&set, at, at + 5), model[at] && run_end >= at + 5);
        }
    }
}

static void merging_ranges_loses_no_address(void **state)
{
    struct snapshot_ranges set = {0}, part;
    bool model[SIZE] = {0};
    unsigned seed = 2;
    (void)state;
    for (unsigned i = 0; i < 4 * SNAPSHOT_RANGES_MAX; i++)
        add_random(&set, model, &seed, 1);
    snapshot_ranges_clip(&set, 1000, 3000, &part);
    assert_int_equal(part.count, SNAPSHOT_PULL_RANGES_MAX);
    assert_true(part.start[0] >= 1000 && part.end[part.count - 1] <= 3000);
    for (uint64_t at = 0; at < SIZE; at++)
        if (model[at])
            assert_true(snapshot_ranges_contain(at >= 1000 && at < 3000 ? &part : &set, at, at + 1));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(range_set_matches_model),
        cmocka_unit_test(merging_ranges_loses_no_address),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
