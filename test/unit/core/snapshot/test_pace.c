/* SPDX-License-Identifier: Apache-2.0 */
/** When the writes that wait for a snapshot run, at chosen instants. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/err.h"
#include "core/snapshot/pace.h"

#define MS UINT64_C(1000000)
#define START (5000 * MS)
#define ROUND 256u
#define BYTES 100u /* of each request */
#define REQUESTS 8u

static struct pace pace;
static struct pace_request requests[REQUESTS];
static struct pace_effects effects;
static uint32_t progress;

static int setup(void **state UNUSED)
{
    pace = (struct pace){.bytes_max = (uint64_t)4 * BYTES};
    progress = UINT32_MAX - 3; /* The counter wraps. */
    pace_set_round(&pace, ROUND, progress, START);
    return 0;
}

static void add(unsigned i, uint32_t slots, uint64_t due_ns, bool is_migration)
{
    requests[i] = (struct pace_request){.bytes = BYTES, .slots = slots, .due_ns = due_ns, .is_migration = is_migration};
    pace_add(&pace, &requests[i], START);
}

/** Reports a live capture that has advanced by this many windows. */
static void observe(uint32_t windows, bool has_migration_waiters, uint64_t now_ns)
{
    progress += windows;
    pace_observe(&pace, &(struct pace_observation){ROUND, progress, has_migration_waiters}, now_ns);
}

/** Returns the numbers of the released requests, in order, as digits. */
static const char *release(int64_t slots_left, uint64_t now_ns)
{
    static char digits[REQUESTS + 1];
    size_t count = 0;
    effects = pace_release(&pace, slots_left, now_ns);
    for (const struct pace_request *request = effects.released; request; request = request->next)
        digits[count++] = (char)('0' + (request - requests));
    digits[count] = 0;
    return digits;
}

static void requests_run_in_order_and_leave_half_of_the_budget(void **state UNUSED)
{
    add(0, 10, UINT64_MAX, false);
    add(1, 1, UINT64_MAX, false);
    add(2, 1, UINT64_MAX, false);
    add(3, 0, UINT64_MAX, false);
    assert_string_equal(release(9, START), "");
    assert_string_equal(release(20, START), "01");
    assert_int_equal(requests[1].reason, PACE_AFFORDABLE);
    assert_string_equal(release(1, START), "23");
    assert_int_equal(effects.warnings, 0);
    assert_int_equal(pace.bytes, 0);
}

static void due_request_passes_the_others(void **state UNUSED)
{
    add(0, 1, START + 9 * MS, false);
    add(1, 1, START + 2 * MS, false);
    assert_string_equal(release(0, START + 2 * MS - 1), "");
    assert_string_equal(release(0, START + 2 * MS), "1");
    assert_int_equal(effects.warnings, 1u << PACE_DUE);
    assert_string_equal(release(PACE_NO_SLOTS, START + 9 * MS), "0");
    assert_int_equal(requests[0].reason, PACE_DUE);
    assert_int_equal(effects.warnings, 0);
    assert_string_equal(release(0, START + 20 * MS), "");
    assert_int_equal(pace.delay_ns, 9 * MS);
}

static void request_waits_for_a_quarter_of_its_time(void **state UNUSED)
{
    assert_int_equal(pace_find_due_time(NULL, START + 400 * MS, PACE_WAIT_MAX_NS, START), START + 100 * MS);
    assert_int_equal(pace_find_due_time(NULL, START + 400 * MS, 30 * MS, START), START + 30 * MS);
    assert_int_equal(pace_find_due_time(NULL, 0, PACE_WAIT_MAX_NS, START), START + PACE_WAIT_MAX_NS);
    assert_int_equal(pace_find_due_time(NULL, START - 1, PACE_WAIT_MAX_NS, START), START);
}

static void long_requests_with_one_deadline_share_that_quarter(void **state UNUSED)
{
    struct pace_call call = {0};
    assert_int_equal(pace_find_due_time(&call, START + 4000 * MS, PACE_WAIT_MAX_NS, START), START + 1000 * MS);
    assert_int_equal(pace_find_due_time(&call, START + 4010 * MS, PACE_WAIT_MAX_NS, START + 800 * MS),
                     START + 1000 * MS);
    /* A concurrent call does not displace the first one. */
    assert_int_equal(pace_find_due_time(&call, START + 8900 * MS, PACE_WAIT_MAX_NS, START + 900 * MS),
                     START + 2900 * MS);
    assert_int_equal(call.first_ns, START);
    assert_int_equal(pace_find_due_time(&call, START + 6000 * MS, PACE_WAIT_MAX_NS, START + 2000 * MS),
                     START + 3000 * MS);
    assert_int_equal(call.first_ns, START + 2000 * MS);
}

static void oldest_requests_run_when_memory_is_short(void **state UNUSED)
{
    for (unsigned i = 0; i < 6; i++)
        add(i, 1, UINT64_MAX, false);
    assert_string_equal(release(PACE_NO_SLOTS, START), "01");
    assert_int_equal(effects.warnings, 1u << PACE_OVERFLOW);
}

static void stall_suspends_pacing_until_the_capture_advances(void **state UNUSED)
{
    add(0, 1, UINT64_MAX, false);
    observe(PACE_STALL_WINDOWS - 1, false, START + PACE_STALL_NS - 1);
    assert_string_equal(release(0, START + PACE_STALL_NS - 1), "");
    observe(0, false, START + PACE_STALL_NS);
    assert_int_equal(pace_get_round(&pace), 0);
    assert_string_equal(release(0, START + PACE_STALL_NS), "0");
    assert_int_equal(effects.warnings, 1u << PACE_STALLED);
    observe(1, false, START + 2 * PACE_STALL_NS);
    assert_int_equal(pace_get_round(&pace), ROUND);
}

static void end_of_the_capture_releases_all_without_a_warning(void **state UNUSED)
{
    add(0, 1, UINT64_MAX, false);
    add(1, 1, UINT64_MAX, false);
    pace_observe(&pace, &(struct pace_observation){0}, START + 2 * PACE_STALL_NS);
    assert_string_equal(release(0, START + 2 * PACE_STALL_NS), "01");
    assert_int_equal(requests[0].reason, PACE_ENDED);
    assert_int_equal(effects.warnings, 0);
}

static void late_call_exempts_only_the_migration_and_only_while_it_waits(void **state UNUSED)
{
    add(0, 1, UINT64_MAX, false);
    add(1, 1, UINT64_MAX, true);
    pace_report_migration_wait(&pace, START, 0);
    pace_report_migration_wait(&pace, START, START + 90 * MS);
    observe(0, true, START + 30 * MS - 1);
    assert_string_equal(release(0, START + 30 * MS - 1), "");
    observe(0, true, START + 30 * MS);
    assert_string_equal(release(0, START + 30 * MS), "1");
    assert_int_equal(effects.warnings, 1u << PACE_MIGRATION);
    assert_int_equal(pace_get_round(&pace), ROUND);
    add(2, 1, UINT64_MAX, true);
    assert_string_equal(release(PACE_NO_SLOTS, START + 31 * MS), "2");
    observe(0, false, START + 32 * MS);
    add(3, 1, UINT64_MAX, true);
    assert_string_equal(release(0, START + 32 * MS), "");
}

static void call_without_a_deadline_also_exempts_the_migration(void **state UNUSED)
{
    pace_report_migration_wait(&pace, START, 0);
    observe(PACE_STALL_WINDOWS, true, START + PACE_MIGRATION_WAIT_MAX_NS - 1);
    assert_false(pace.exempts_migration);
    observe(0, true, START + PACE_MIGRATION_WAIT_MAX_NS);
    assert_true(pace.exempts_migration);
}

static void blocked_request_is_recounted_at_intervals(void **state UNUSED)
{
    add(0, 5, UINT64_MAX, false);
    add(1, 5, UINT64_MAX, false);
    assert_null(pace_choose_recount(&pace, 5, START));
    assert_null(pace_choose_recount(&pace, -1, START));
    assert_ptr_equal(pace_choose_recount(&pace, 0, START), &requests[0]);
    assert_null(pace_choose_recount(&pace, 0, START + PACE_RECOUNT_NS - 1));
    assert_ptr_equal(pace_choose_recount(&pace, 0, START + PACE_RECOUNT_NS), &requests[0]);
    requests[0].slots = 0;
    assert_string_equal(release(0, START + PACE_RECOUNT_NS), "0");
    assert_ptr_equal(pace_choose_recount(&pace, 0, START + PACE_RECOUNT_NS), &requests[1]);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(requests_run_in_order_and_leave_half_of_the_budget, setup),
        cmocka_unit_test_setup(due_request_passes_the_others, setup),
        cmocka_unit_test_setup(request_waits_for_a_quarter_of_its_time, setup),
        cmocka_unit_test_setup(long_requests_with_one_deadline_share_that_quarter, setup),
        cmocka_unit_test_setup(oldest_requests_run_when_memory_is_short, setup),
        cmocka_unit_test_setup(stall_suspends_pacing_until_the_capture_advances, setup),
        cmocka_unit_test_setup(end_of_the_capture_releases_all_without_a_warning, setup),
        cmocka_unit_test_setup(late_call_exempts_only_the_migration_and_only_while_it_waits, setup),
        cmocka_unit_test_setup(call_without_a_deadline_also_exempts_the_migration, setup),
        cmocka_unit_test_setup(blocked_request_is_recounted_at_intervals, setup),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
