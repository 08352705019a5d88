/* SPDX-License-Identifier: Apache-2.0 */
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/spin.h"

#define BEGIN_NS UINT64_C(5000000000)

/** Replaces the C library's function. Time is simulated here, and on a busy machine each real yield would cost a time
 *  slice. */
int sched_yield(void)
{
    return 0;
}

/** Simulates a wait of `ns` in steps of a microsecond. Returns how long the thread spun. */
static uint64_t wait_for(struct spin *spin, uint64_t *now_ns, uint64_t ns)
{
    uint64_t begin_ns = *now_ns, end_ns = begin_ns + ns, spun_ns = 0;
    bool spins = spin_begin(spin, *now_ns);
    while (*now_ns < end_ns) {
        *now_ns += 1000;
        spins = spins && spin_continue(spin, *now_ns);
        if (spins)
            spun_ns = *now_ns - begin_ns;
    }
    spin_end(spin, *now_ns);
    return spun_ns;
}

static void first_wait_does_not_spin(void **state)
{
    (void)state;
    struct spin spin = {0};
    uint64_t now_ns = BEGIN_NS;
    spin_end(&spin, now_ns); /* no wait is in progress */
    assert_false(spin_begin(&spin, now_ns));
}

static void spins_while_waits_are_short(void **state)
{
    (void)state;
    struct spin spin = {0};
    uint64_t now_ns = BEGIN_NS;
    assert_int_equal(wait_for(&spin, &now_ns, 20000), 0);
    for (int i = 0; i < 10; i++)
        assert_int_equal(wait_for(&spin, &now_ns, 20000), 20000);
    assert_int_equal(wait_for(&spin, &now_ns, SPIN_NS), SPIN_NS);
}

static void wasted_spins_are_rare(void **state)
{
    (void)state;
    /* Every `shorts` short waits are followed by a long one. */
    for (int shorts = 1; shorts <= 3; shorts++) {
        struct spin spin = {0};
        uint64_t now_ns = BEGIN_NS, vain_ns = 0;
        while (now_ns < BEGIN_NS + UINT64_C(1000000000)) {
            for (int i = 0; i < shorts; i++)
                (void)wait_for(&spin, &now_ns, 5000);
            vain_ns += wait_for(&spin, &now_ns, 5 * SPIN_NS);
        }
        assert_in_range(vain_ns, SPIN_NS, UINT64_C(1000000000) / 10);
    }
}

static void backs_off_on_a_busy_core(void **state)
{
    (void)state;
    struct spin spin = {0};
    uint64_t now_ns = BEGIN_NS, spins = 0;
    while (now_ns < BEGIN_NS + UINT64_C(10000000000)) {
        bool looking = spin_begin(&spin, now_ns);
        if (looking && spin_continue(&spin, now_ns += 1000)) {
            spins++;
            assert_false(spin_continue(&spin, now_ns += 3000000)); /* other threads held the core for 3 ms */
        }
        spin_end(&spin, now_ns += 5000);
    }
    assert_in_range(spins, 10, 20);
    now_ns += SPIN_BACKOFF_MAX_NS; /* the competing threads have left */
    for (int i = 0; i < 20; i++)
        (void)wait_for(&spin, &now_ns, 5000);
    assert_int_equal(spin.backoff_ns, 0);
    assert_int_equal(wait_for(&spin, &now_ns, 5000), 5000);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(first_wait_does_not_spin),
        cmocka_unit_test(spins_while_waits_are_short),
        cmocka_unit_test(wasted_spins_are_rare),
        cmocka_unit_test(backs_off_on_a_busy_core),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
