/* SPDX-License-Identifier: Apache-2.0 */
/** Misusing the segment API fails an assertion immediately, instead of corrupting data. */
#include "storage/segment/contract.h"
#include "txn.h"

#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>
#include <sys/wait.h>
#include <unistd.h>

/* Runs `misuse` in a child process. Returns true if the child aborts. */
static bool misuse_aborts(void (*misuse)(struct segment *segment), struct segment *segment)
{
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        const struct rlimit none = {0, 0};
        (void)setrlimit(RLIMIT_CORE, &none);
        (void)signal(SIGABRT, SIG_DFL); /* cmocka installs its own handler */
        misuse(segment);
        _exit(0);
    }
    int status;
    assert_int_equal(waitpid(child, &status, 0), child);
    return WIFSIGNALED(status) && WTERMSIG(status) == SIGABRT;
}

static void read_past_end(struct segment *segment)
{
    uint8_t buf[2];
    (void)!segment_read(segment, FIXTURE_BYTES - 1, 2, buf, false);
}

static void write_past_end(struct segment *segment)
{
    (void)!segment_write(segment, 0, UINT64_MAX, 2, "ab", false);
}

static void write_with_a_record_in_use(struct segment *segment)
{
    (void)!gate_enter(&segment->gate, 1);
    (void)!segment_write(segment, 1, 0, 2, "ab", false);
}

static void deadlock_on_own_stripe(struct segment *segment)
{
    (void)!segment_hold_try(segment, 0, 1);
    (void)!segment_write(segment, 0, 0, 2, "ab", true);
}

static void execute_without_session_lock(struct segment *segment)
{
    struct lane_id id = txn_open(segment, 1);
    struct segment_items items = {.count = 0};
    struct lane_view view;
    (void)!segment_execute(segment, 0, &id, &items, &view, false);
}

static void misuse_fails_an_assertion(void **state)
{
    struct segment *segment = ((struct fixture *)*state)->segment;
    assert_true(misuse_aborts(read_past_end, segment));
    assert_true(misuse_aborts(write_past_end, segment));
    if (!MC_DEBUG)
        return;
    assert_true(misuse_aborts(write_with_a_record_in_use, segment));
    assert_true(misuse_aborts(deadlock_on_own_stripe, segment));
    assert_true(misuse_aborts(execute_without_session_lock, segment));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(misuse_fails_an_assertion, fixture_setup_open, fixture_teardown)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
