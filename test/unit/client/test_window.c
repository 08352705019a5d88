/* SPDX-License-Identifier: Apache-2.0 */
/** Bursts on a call queue: timeouts, outages and cancellation of the calls that wait behind others. */
#include "client/queue.h"
#include "fixture.h"

#define BURST (6 * WINDOW_CALLS)
#define LONG_READS 96u

/** The completions of a burst. */
struct tally {
    unsigned skip_every; /* a sixteenth of the timeout passes after this many successes; 0: never */
    unsigned succeeded, not_done, unknown;
    enum mcomp_status last_status;
};

static void count_completion(void *arg, const struct mcomp_completion *completion)
{
    struct tally *tally = arg;
    tally->last_status = completion->status;
    if (completion->error && completion->error->spans[0].outcome == MCOMP_NOT_DONE)
        tally->not_done++;
    else if (completion->error)
        tally->unknown++;
    else if (++tally->succeeded && tally->skip_every && tally->succeeded % tally->skip_every == 0)
        fixture_skip(PATIENCE_MS / 16);
}

static struct mcomp_queue *open_queue(void)
{
    struct mcomp_queue *queue;
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    return queue;
}

static void submit_adds(struct mcomp_queue *queue, uint32_t node, unsigned count, uint32_t timeout_ms,
                        struct tally *tally)
{
    for (unsigned i = 0; i < count; i++)
        ASSERT_OK(mcomp_queue_fetch_add(queue, node * K, 1, timeout_ms, count_completion, tally, &fixture.error));
}

/** Polls, because the kernel's timers do not follow fixture_skip(). */
static void run_until_pending(struct mcomp_queue *queue, size_t count)
{
    while (mcomp_queue_pending(queue) > count)
        mcomp_queue_run(queue, 1);
}

/** Runs a burst of adds that lasts one and a half timeouts. */
static struct tally run_slow_adds(uint32_t timeout_ms)
{
    struct mcomp_queue *queue = open_queue();
    struct tally tally = {.skip_every = BURST / 24};
    uint64_t sum;
    submit_adds(queue, 0, BURST, timeout_ms, &tally);
    run_until_pending(queue, 0);
    mcomp_queue_close(queue);
    fake_server_peek(fixture.fake.servers[0], 0, &sum, sizeof sum);
    assert_in_range(sum, tally.succeeded, tally.succeeded + tally.unknown);
    return tally;
}

static void test_default_timeout_restarts_in_the_backlog(void **state UNUSED)
{
    assert_int_equal(run_slow_adds(MCOMP_TIMEOUT_DEFAULT).succeeded, BURST);
}

static void test_own_timeout_runs_in_the_backlog(void **state UNUSED)
{
    assert_true(run_slow_adds(PATIENCE_MS).not_done > 0);
}

static void test_only_default_timeout_restarts_in_the_line(void **state UNUSED)
{
    static uint8_t buffer[MAX_MESSAGE];
    struct mcomp_queue *queue = open_queue();
    struct tally tally = {.skip_every = LONG_READS / 24}, own = {0};
    for (unsigned i = 0; i < LONG_READS; i++)
        ASSERT_OK(mcomp_queue_read(queue, 0, buffer, sizeof buffer, MCOMP_TIMEOUT_DEFAULT, count_completion, &tally,
                                   &fixture.error));
    ASSERT_OK(
        mcomp_queue_read(queue, 0, buffer, sizeof buffer, PATIENCE_MS / 2, count_completion, &own, &fixture.error));
    run_until_pending(queue, 0);
    assert_int_equal(tally.succeeded, LONG_READS);
    assert_int_equal(own.not_done, 1);
    mcomp_queue_close(queue);
}

static void test_node_that_is_down_fails_only_its_calls(void **state UNUSED)
{
    struct mcomp_queue *queue = open_queue();
    struct tally down = {0}, up = {0};
    fake_server_drop_all(fixture.fake.servers[1], true);
    submit_adds(queue, 1, BURST, MCOMP_TIMEOUT_DEFAULT, &down);
    submit_adds(queue, 0, 2 * WINDOW_CALLS, MCOMP_TIMEOUT_DEFAULT, &up);
    run_until_pending(queue, BURST);
    assert_int_equal(up.succeeded, 2 * WINDOW_CALLS);
    fixture_skip(PATIENCE_MS + 1000);
    mcomp_queue_run(queue, 0);
    assert_int_equal(down.not_done, BURST);
    assert_int_equal(down.last_status, MCOMP_UNAVAILABLE);
    mcomp_queue_close(queue);
}

static void test_backlog_is_interrupted_and_cancelled(void **state UNUSED)
{
    struct mcomp_queue *queue = open_queue();
    struct tally cancelled = {0}, interrupted = {0}, later = {0};
    fake_server_drop_all(fixture.fake.servers[1], true);
    submit_adds(queue, 1, BURST, MCOMP_NO_TIMEOUT, &cancelled);
    submit_adds(queue, 1, 1, MCOMP_NO_TIMEOUT, &interrupted);
    queue_interrupt_call(queue, &interrupted);
    run_until_pending(queue, BURST);
    assert_int_equal(interrupted.last_status, MCOMP_CANCELLED);
    mcomp_queue_cancel(queue);
    assert_int_equal(cancelled.not_done, BURST);
    fake_server_listen(fixture.fake.servers[1]);
    submit_adds(queue, 1, 1, MCOMP_NO_TIMEOUT, &later);
    run_all(queue);
    assert_int_equal(later.succeeded, 1);
    mcomp_queue_close(queue);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        FIXTURE_TEST(test_default_timeout_restarts_in_the_backlog),
        FIXTURE_TEST(test_own_timeout_runs_in_the_backlog),
        FIXTURE_TEST(test_only_default_timeout_restarts_in_the_line),
        FIXTURE_TEST(test_node_that_is_down_fails_only_its_calls),
        FIXTURE_TEST(test_backlog_is_interrupted_and_cancelled),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
