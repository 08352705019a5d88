/* SPDX-License-Identifier: Apache-2.0 */
/** Asynchronous gets and steps on a connection that is in use, where they take the client's shortest path. Whatever
 *  happens to a step there, it must take effect exactly once or report its outcome. The fake server counts the steps
 *  that it commits, and answers a get with its key. */
#include "../fixture.h"

#include <poll.h>
#include <string.h>

#include "client/op.h"
#include "client/queue.h"
#include "client/structures/open.h"
#include "client/structures/refresher.h"
#include "core/txn/lane.h"

#define PART_BYTES 65536u
#define DEPTH 40u /* more than the lanes of two sessions */
#define CALLS 1000u

static struct mcomp_dict dict;
static struct mcomp_queue *queue;
static struct mcomp_value values[DEPTH];
static struct record records[DEPTH];

static uint64_t count_commits(void)
{
    uint64_t count;
    fake_server_peek(fixture.fake.servers[1], 0, &count, sizeof count);
    return count;
}

/** Returns the first step in flight that has not been promoted to a run, or NULL. */
static const struct op *find_single_step(void)
{
    const struct op *op;
    for (size_t i = 0; (op = op_at(queue, i)) && !(op->used && op->role == &role_step); i++)
        continue;
    return op;
}

static void submit_add(unsigned i, uint32_t timeout_ms, mcomp_callback callback)
{
    records[i] = (struct record){0};
    ASSERT_OK(mcomp_queue_dict_add(queue, &dict, "n", 1, mcomp_integer(1), 0, &values[i], timeout_ms, callback,
                                   &records[i], &fixture.error));
}

/** Opens a new queue, its connection and sessions, and allocates runs. Time then nearly stands still, so that the
 *  sessions stay recent. */
static void warm_up(void)
{
    mcomp_queue_close(queue);
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    fixture_slow_down(1000);
    for (unsigned i = 0; i < DEPTH; i++)
        submit_add(i, PATIENCE_MS, record_completion);
    run_all(queue);
    while (queue->internal > 0) { /* a late OpenSession would consume a step of the script */
        (void)poll(&(struct pollfd){.fd = mcomp_queue_fd(queue), .events = POLLIN}, 1, 10);
        mcomp_queue_run(queue, 0);
    }
    assert_true(fake_server_wait_open(fixture.fake.servers[1], 1)); /* so would a CloseSession of the previous queue */
}

/** Submits an add that starts without a run, and lets time pass again. */
static void start_single_step(uint32_t timeout_ms)
{
    warm_up();
    submit_add(0, timeout_ms, record_completion);
    assert_non_null(find_single_step());
    fixture_slow_down(1);
}

static void send_and_wait_for_server(void)
{
    unsigned requests = fake_server_requests(fixture.fake.servers[1]);
    mcomp_queue_flush(queue);
    assert_true(fake_server_wait_requests(fixture.fake.servers[1], requests + 1));
}

static int setup(void **state)
{
    if (fixture_setup(state) != 0)
        return -1;
    dict = (struct mcomp_dict){.grid = fixture.grid,
                               .location = {.grid = fixture.grid, .lock = PTHREAD_MUTEX_INITIALIZER}};
    location_update(&dict.location, &(struct part_location){.part = {K, PART_BYTES, 7}}, NULL, 0, 0);
    return 0;
}

static int teardown(void **state)
{
    mcomp_queue_close(queue);
    queue = NULL;
    for (unsigned i = 0; i < DEPTH; i++)
        mcomp_value_free(&values[i]);
    free(dict.location.later);
    return fixture_teardown(state);
}

/* ---- steps ---- */

static unsigned submitted;
static bool has_sum[DEPTH + CALLS + 1];

static void check_sum_and_resubmit(void *arg, const struct mcomp_completion *completion)
{
    unsigned i = (unsigned)((struct record *)arg - records);
    assert_int_equal(completion->status, MCOMP_OK);
    assert_in_range(values[i].integer, DEPTH + 1, DEPTH + CALLS);
    assert_false(has_sum[values[i].integer]);
    has_sum[values[i].integer] = true;
    if (submitted++ < CALLS)
        submit_add(i, PATIENCE_MS, check_sum_and_resubmit);
}

static void pipelined_adds_return_each_sum_once(void **state)
{
    (void)state;
    warm_up();
    for (submitted = 0; submitted < DEPTH; submitted++)
        submit_add(submitted, PATIENCE_MS, check_sum_and_resubmit);
    assert_int_equal(queue->spare_runs, 0);
    run_all(queue);
    assert_int_equal(count_commits(), DEPTH + CALLS);
    assert_int_equal(queue->spare_runs, DEPTH);
}

static void a_disturbed_step_takes_effect_once(void **state)
{
    (void)state;
    static const struct fake_step faults[] = {
        {.action = FAKE_DROP},    {.action = FAKE_DROP_AFTER},
        {.action = FAKE_HALF},    {.action = FAKE_BUSY},
        {.action = FAKE_GARBAGE}, {.action = FAKE_FROZEN},
        {.action = FAKE_FORGET},  {.action = FAKE_STATUS, .status = MCOMP_UNAVAILABLE}};
    for (size_t i = 0; i < sizeof faults / sizeof *faults; i++) {
        uint64_t before = count_commits() + DEPTH;
        start_single_step(PATIENCE_MS);
        fake_server_script(fixture.fake.servers[1], &faults[i], 1);
        run_all(queue);
        assert_int_equal(records[0].status, MCOMP_OK);
        assert_int_equal(values[0].integer, before + 1);
        assert_int_equal(count_commits(), before + 1);
    }
}

static enum mcomp_status deny_refresh(struct structure_location *location, uint32_t timeout_ms,
                                      struct mcomp_error *error)
{
    (void)location;
    (void)timeout_ms;
    return error_set(error, MCOMP_PERMISSION_DENIED, 0, MCOMP_NO_NODE, "denied");
}

static void a_missing_part_marks_the_location_stale(void **state)
{
    (void)state;
    start_single_step(PATIENCE_MS);
    SCRIPT(1, {.action = FAKE_STATUS, .status = MCOMP_NOT_FOUND});
    dict.location.refresh = deny_refresh;
    run_all(queue);
    refresher_close(&dict.location);
    assert_int_equal(records[0].status, MCOMP_PERMISSION_DENIED);
    assert_true(location_is_stale(&dict.location, NULL));
}

static void a_step_cancelled_before_sending_is_not_done(void **state)
{
    (void)state;
    start_single_step(PATIENCE_MS);
    mcomp_queue_cancel(queue);
    assert_int_equal(records[0].status, MCOMP_CANCELLED);
    assert_one_span(&records[0].error, K, PART_BYTES, MCOMP_NOT_DONE);
    settle_all(queue);
    assert_int_equal(count_commits(), DEPTH);
}

static void a_step_cancelled_in_flight_may_be_done(void **state)
{
    (void)state;
    start_single_step(MCOMP_NO_TIMEOUT);
    SCRIPT(1, {.action = FAKE_HOLD});
    send_and_wait_for_server();
    mcomp_queue_cancel(queue);
    assert_int_equal(records[0].status, MCOMP_CANCELLED);
    assert_one_span(&records[0].error, K, PART_BYTES, MCOMP_MAYBE);
}

static void an_interrupted_step_learns_its_outcome(void **state)
{
    (void)state;
    for (int only_one = 0; only_one <= 1; only_one++) {
        start_single_step(PATIENCE_MS);
        SCRIPT(1, {.action = FAKE_HOLD});
        send_and_wait_for_server();
        if (only_one)
            queue_interrupt_call(queue, &records[0]);
        else
            transact_interrupt(queue);
        assert_null(find_single_step());
        run_all(queue);
        assert_int_equal(records[0].status, MCOMP_OK);
        assert_int_equal(values[0].integer, count_commits());
    }
}

/** The Execute expires before the caller's deadline, which leaves time to ask for its outcome. */
static void an_unanswered_step_is_resolved_before_its_deadline(void **state)
{
    (void)state;
    bool is_resolved = false;
    GROWING_TIME_OUT(timeout_ms, is_resolved)
    {
        start_single_step(timeout_ms);
        SCRIPT(1, {.action = FAKE_HOLD});
        send_and_wait_for_server();
        run_all(queue);
        is_resolved = records[0].status == MCOMP_OK;
        settle_all(queue);
    }
    assert_true(is_resolved);
    assert_int_equal(values[0].integer, count_commits());
}

static uint64_t submitted_ns;

static void stall_and_resubmit(void *arg, const struct mcomp_completion *completion)
{
    assert_int_equal(completion->status, MCOMP_OK);
    if (arg != &records[0])
        return;
    fixture_skip(1000);
    submitted_ns = clock_mono_ns();
    submit_add(0, PATIENCE_MS, record_completion);
}

static void a_slow_callback_does_not_shorten_the_next_deadline(void **state)
{
    (void)state;
    warm_up();
    unsigned requests = fake_server_requests(fixture.fake.servers[1]);
    SCRIPT(1, {.action = FAKE_ANSWER, .times = LANES}, {.action = FAKE_IGNORE});
    for (unsigned i = 0; i < LANES; i++)
        submit_add(i, PATIENCE_MS, stall_and_resubmit);
    mcomp_queue_flush(queue);
    /* so that many responses arrive together, and share the clock */
    assert_true(fake_server_wait_requests(fixture.fake.servers[1], requests + LANES));
    while (mcomp_queue_pending(queue) > 1)
        mcomp_queue_run(queue, -1);
    const struct op *op = find_single_step();
    assert_non_null(op);
    assert_true(op->deadline_ns + op->margin_ns >= submitted_ns + PATIENCE_MS * UINT64_C(1000000));
}

/** A long step is sent from the request's memory, which cancelling frees. The server counts a damaged frame as a fault
 *  of the client. */
static void cancelling_a_partly_sent_step_keeps_the_stream_intact(void **state)
{
    (void)state;
    static uint8_t bytes[MAX_MESSAGE / 2];
    warm_up();
    fake_server_pause(fixture.fake.servers[1], true);
    for (unsigned i = 0; i < DEPTH; i++)
        ASSERT_OK(mcomp_queue_dict_put(queue, &dict, "k", 1, mcomp_bytes(MCOMP_VALUE_DATA, bytes, sizeof bytes), 0,
                                       MCOMP_PUT_ALWAYS, NULL, PATIENCE_MS, record_completion, &records[i],
                                       &fixture.error));
    mcomp_queue_flush(queue);
    mcomp_queue_cancel(queue);
    fixture_slow_down(1);
    fake_server_pause(fixture.fake.servers[1], false);
    settle_all(queue);
    submit_add(0, PATIENCE_MS, record_completion);
    run_all(queue);
    assert_int_equal(values[0].integer, count_commits());
    assert_int_equal(fake_server_connections(fixture.fake.servers[1]), 1);
}

/* ---- gets ---- */

static void pipelined_gets_return_their_own_values(void **state)
{
    (void)state;
    uint8_t key[1024];
    static const size_t lengths[] = {1, 81, 121, sizeof key - DEPTH + 1}; /* of the first key in each round */
    warm_up();
    fixture_fill(key, sizeof key, 1);
    for (size_t round = 0; round < sizeof lengths / sizeof *lengths; round++) {
        const size_t first = lengths[round];
        for (unsigned i = 0; i < DEPTH; i++)
            ASSERT_OK(mcomp_queue_dict_get(queue, &dict, key, first + i, &values[i], PATIENCE_MS, record_completion,
                                           &records[i], &fixture.error));
        run_all(queue);
        for (unsigned i = 0; i < DEPTH; i++) {
            assert_int_equal(records[i].status, MCOMP_OK);
            assert_int_equal(values[i].bytes, first + i);
            assert_memory_equal(values[i].data, key, first + i);
        }
    }
    ASSERT_OK(mcomp_queue_dict_get(queue, &dict, "-", 1, &values[0], PATIENCE_MS, record_completion, &records[0],
                                   &fixture.error));
    run_all(queue);
    assert_int_equal(records[0].status, MCOMP_NOT_FOUND);
    assert_string_equal(records[0].error.text, "there is no such key");
    assert_int_equal(mcomp_queue_dict_get(queue, &dict, key, 0, NULL, 0, record_completion, NULL, NULL),
                     MCOMP_INVALID_ARGUMENT);
}

/* ---- locations ---- */

#define MOVES 20000u

static void *move_part(void *arg)
{
    for (uint64_t i = 1; i <= MOVES; i++)
        location_update(arg, &(struct part_location){.part = {K + i, PART_BYTES + i, 7 + i}}, NULL, 0, 0);
    return NULL;
}

static void a_moving_part_is_read_atomically(void **state)
{
    (void)state;
    pthread_t thread;
    unsigned torn = 0;
    assert_int_equal(pthread_create(&thread, NULL, move_part, &dict.location), 0);
    for (unsigned i = 0; i < 50 * MOVES; i++) {
        const struct wire_part part = location_part_for_hash(&dict.location, 0);
        torn += part.address - K != part.id - 7 || part.length - PART_BYTES != part.id - 7;
    }
    assert_int_equal(pthread_join(thread, NULL), 0);
    assert_int_equal(torn, 0);

    struct part_location *second = malloc(sizeof *second);
    assert_non_null(second);
    *second = (struct part_location){.part = {2 * K, PART_BYTES, 8}, .range = hash_range_of_equal_part(1, 2)};
    location_update(&dict.location, &(struct part_location){.part = {K, PART_BYTES, 7}}, second, 1, 0);
    assert_int_equal(location_part_for_hash(&dict.location, UINT32_MAX).id, 8);
}

#define TEST(function) cmocka_unit_test_setup_teardown(function, setup, teardown)

int main(void)
{
    const struct CMUnitTest tests[] = {
        TEST(pipelined_adds_return_each_sum_once),
        TEST(a_disturbed_step_takes_effect_once),
        TEST(a_missing_part_marks_the_location_stale),
        TEST(a_step_cancelled_before_sending_is_not_done),
        TEST(a_step_cancelled_in_flight_may_be_done),
        TEST(an_interrupted_step_learns_its_outcome),
        TEST(an_unanswered_step_is_resolved_before_its_deadline),
        TEST(a_slow_callback_does_not_shorten_the_next_deadline),
        TEST(cancelling_a_partly_sent_step_keeps_the_stream_intact),
        TEST(pipelined_gets_return_their_own_values),
        TEST(a_moving_part_is_read_atomically),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
