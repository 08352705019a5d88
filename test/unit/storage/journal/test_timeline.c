/* SPDX-License-Identifier: Apache-2.0 */
/** Wall-clock times are either mapped exactly to steady time or rejected, however the clock was stepped. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "storage/journal/timeline.h"

#define S UINT64_C(1000000000)
#define T0 (UINT64_C(1700000000) * S)
#define REFUSED UINT64_MAX

static struct err err;

/** Resolves a wall-clock time to steady time. All times are seconds after T0. */
static uint64_t resolve(const struct timeline *timeline, int64_t utc_s, bool relative, int64_t now_s)
{
    const struct timeline_query query = {.utc_ns = T0 + (uint64_t)utc_s * S, .relative = relative};
    uint64_t steady_ns;
    return timeline_resolve(timeline, query, T0 + (uint64_t)now_s * S, &steady_ns, &err) == MCOMP_OK
               ? (steady_ns - T0) / S
               : REFUSED;
}

/** At steady time `now_s`, the wall clock is `ahead_s` ahead of the steady one. */
static bool observe(struct timeline *timeline, uint64_t last_s, uint64_t now_s, int64_t ahead_s, bool measured)
{
    return timeline_observe(timeline, T0 + last_s * S, T0 + now_s * S, (uint64_t)-ahead_s * S, measured);
}

static void ambiguous_time_is_rejected(void **state)
{
    struct timeline timeline = {0};
    (void)state;
    assert_true(observe(&timeline, 0, 0, 0, false));
    assert_false(observe(&timeline, 998, 999, 0, true));
    assert_true(observe(&timeline, 999, 1000, -100, true));
    assert_int_equal(resolve(&timeline, 800, false, 950), 800);
    assert_int_equal(resolve(&timeline, 980, false, 950), 980); /* the clock has not reached 980 a second time yet */
    assert_int_equal(resolve(&timeline, 920, false, 950), REFUSED);
    assert_non_null(strstr(err.text, "@-130s or @-30s"));
    assert_int_equal(resolve(&timeline, 950 - 130, true, 950), 920);
    assert_int_equal(resolve(&timeline, 950 - 30, true, 950), 1020);
    assert_int_equal(timeline_earliest_resolvable(&timeline, T0, T0 + 950 * S), 0);
    assert_int_equal(timeline_earliest_resolvable(&timeline, T0, T0 + 2000 * S), T0 + 1000 * S + 1);
    assert_int_equal(timeline_to_utc(&timeline, T0 + 1020 * S), T0 + 920 * S);
    assert_int_equal(timeline_to_utc(&timeline, T0 + 920 * S), T0 + 920 * S);
}

static void skipped_time_is_rejected(void **state)
{
    struct timeline timeline = {0};
    (void)state;
    observe(&timeline, 0, 0, 0, false);
    observe(&timeline, 999, 1000, 100, true);
    assert_int_equal(resolve(&timeline, 1050, false, 1200), REFUSED);
    assert_int_equal(resolve(&timeline, 1050, true, 1200), 950);
    assert_int_equal(resolve(&timeline, 1150, false, 1200), 1050);
    assert_int_equal(resolve(&timeline, 900, false, 1200), 900);
}

/** The step is shorter than the time between two observations, as when a virtual machine resumes. */
static void short_step_forward_makes_nothing_ambiguous(void **state)
{
    const uint64_t tick_ns = S / 10, step_ns = 4 * tick_ns, last_ns = T0 + 999 * S, next_ns = last_ns + S;
    struct timeline timeline = {0};
    (void)state;
    observe(&timeline, 0, 0, 0, false);
    timeline_observe(&timeline, last_ns, next_ns, -step_ns, true);
    for (uint64_t stepped_ns = last_ns + tick_ns; stepped_ns < next_ns; stepped_ns += tick_ns) {
        for (uint64_t ns = last_ns - S, found_ns; ns < next_ns + S; ns += tick_ns) {
            const struct timeline_query query = {.utc_ns = ns < stepped_ns ? ns : ns + step_ns};
            assert_int_equal(timeline_resolve(&timeline, query, T0 + 2000 * S, &found_ns, &err), MCOMP_OK);
            if (ns < stepped_ns || ns >= next_ns)
                assert_int_equal(found_ns, ns);
            else
                assert_true(stepped_ns <= found_ns && found_ns < next_ns);
        }
    }
}

static void short_step_back_gets_one_suggestion(void **state)
{
    struct timeline timeline = {0};
    (void)state;
    observe(&timeline, 0, 0, 0, false);
    timeline_observe(&timeline, T0 + 999 * S, T0 + 1001 * S, S / 10, true);
    assert_int_equal(resolve(&timeline, 1000, false, 1030), REFUSED);
    assert_non_null(strstr(err.text, "within a second: write @-30s"));
}

/** The clock appears to have run for the whole hour, but the server never observed those times. */
static void clock_that_boots_an_hour_ahead_makes_nothing_ambiguous(void **state)
{
    struct timeline timeline = {0};
    (void)state;
    observe(&timeline, 0, 0, 0, false);
    observe(&timeline, 1000, 4700, 0, false);
    observe(&timeline, 4709, 4710, -3600, true);
    assert_int_equal(resolve(&timeline, 1200, false, 1300), 4800);
    assert_int_equal(resolve(&timeline, 1050, false, 1300), 1050); /* while the machine was off */
    assert_int_equal(resolve(&timeline, 900, true, 1300), 900);
}

/** A time resolves only to the second at which the clock showed it, and every time since timeline_earliest_resolvable()
 *  does resolve. */
static void random_clock_steps_never_resolve_wrongly(void **state)
{
    enum { SECONDS = 600 };
    (void)state;
    for (unsigned run = 0, seed = 1; run < 200; run++) {
        struct timeline timeline = {0};
        int64_t wall_s[SECONDS], ahead_s = 0;
        for (uint64_t s = 0; s < SECONDS; s++) {
            ahead_s += (unsigned)rand_r(&seed) % (10 + run) == 0 ? rand_r(&seed) % 201 - 100 : 0;
            observe(&timeline, s ? s - 1 : 0, s, ahead_s, s > 0);
            wall_s[s] = (int64_t)s + ahead_s;
        }
        int64_t now_s = wall_s[SECONDS - 1];
        uint64_t since_ns = timeline_earliest_resolvable(&timeline, T0, T0 + (uint64_t)now_s * S);
        for (uint64_t s = timeline.span[TIMELINE_SPANS - 1].from_ns
                              ? (timeline.span[TIMELINE_SPANS - 1].from_ns - T0) / S + 1
                              : 0;
             s < SECONDS; s++) {
            uint64_t found = resolve(&timeline, wall_s[s], false, now_s);
            assert_true(found == s || found == REFUSED);
            assert_int_equal(resolve(&timeline, now_s - (SECONDS - 1 - (int64_t)s), true, now_s), s);
        }
        for (int64_t utc_s = now_s; since_ns && T0 + (uint64_t)utc_s * S >= since_ns; utc_s--)
            assert_int_equal(resolve(&timeline, utc_s, false, now_s), SECONDS - 1 - (now_s - utc_s));
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(ambiguous_time_is_rejected),
        cmocka_unit_test(skipped_time_is_rejected),
        cmocka_unit_test(short_step_forward_makes_nothing_ambiguous),
        cmocka_unit_test(short_step_back_gets_one_suggestion),
        cmocka_unit_test(clock_that_boots_an_hour_ahead_makes_nothing_ambiguous),
        cmocka_unit_test(random_clock_steps_never_resolve_wrongly),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
