/* SPDX-License-Identifier: Apache-2.0 */
/* Tests the engine's state transitions against the diagram in engine.h, by comparing the queue's trace of short
 * scenarios line by line. */
#include "fixture.h"

#include <poll.h>
#include <stdio.h>
#include <string.h>

#include "client/engine.h"
#include "mcomp_txn.h"

static struct mcomp_queue *queue;
static struct record record;
static char trace[4096];
static uint8_t bytes[3 << 20];

static void append_trace(void *arg, const char *line)
{
    (void)arg;
    size_t used = strlen(trace);
    snprintf(trace + used, sizeof trace - used, "%s\n", line);
}

static int setup(void **state)
{
    if (fixture_setup(state) != 0)
        return -1;
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    queue->trace = append_trace;
    trace[0] = 0;
    record = (struct record){0};
    return 0;
}

static int teardown(void **state)
{
    queue->trace = NULL;
    mcomp_queue_close(queue);
    return fixture_teardown(state);
}

/** Asserts the trace recorded since the previous call. */
static void assert_trace(const char *expected)
{
    assert_string_equal(trace, expected);
    trace[0] = 0;
}

static void read_byte(uint32_t timeout_ms)
{
    ASSERT_OK(mcomp_queue_read(queue, 5, bytes, 1, timeout_ms, record_completion, &record, &fixture.error));
}

static void write_byte(void)
{
    ASSERT_OK(mcomp_queue_write(queue, 5, bytes, 1, 0, record_completion, &record, &fixture.error));
}

static void run_until(const char *what)
{
    struct pollfd poll_fd = {.fd = mcomp_queue_fd(queue), .events = POLLIN};
    mcomp_queue_flush(queue);
    while (!strstr(trace, what)) {
        assert_int_equal(poll(&poll_fd, 1, PATIENCE_MS), 1);
        mcomp_queue_run(queue, 0);
    }
}

static void a_read_is_answered(void **state)
{
    (void)state;
    read_byte(0);
    assert_trace("read 1 to node 0: waits\n");
    run_all(queue);
    assert_trace("node 0: connecting\n"
                 "read 1 to node 0: sent\n"
                 "read 1 to node 0: answered\n"
                 "read ends: OK\n");
}

static void early_completion_leaves_an_abandoned_request(void **state)
{
    (void)state;
    read_byte(0);
    run_all(queue);
    SCRIPT(0, {.action = FAKE_HOLD});
    trace[0] = 0;
    read_byte(0);
    mcomp_queue_flush(queue);
    mcomp_queue_cancel(queue);
    assert_trace("read 1 to node 0: waits\n"
                 "read 1 to node 0: sent\n"
                 "read 1 to node 0: a ghost\n"
                 "read ends: CANCELLED\n");
    assert_true(fake_server_wait_requests(fixture.fake.servers[0], 2));
    read_byte(0); /* the abandoned request keeps its slot */
    fake_server_release(fixture.fake.servers[0], false);
    run_all(queue);
    run_until("read 1 to node 0: answered\n");
    assert_non_null(strstr(trace, "read 2 to node 0: answered\nread ends: OK\n"));
}

static void on_a_lost_connection_reads_are_repeated_and_writes_are_not(void **state)
{
    (void)state;
    SCRIPT(0, {.action = FAKE_DROP});
    read_byte(0);
    run_all(queue);
    assert_trace("read 1 to node 0: waits\n"
                 "node 0: connecting\n"
                 "read 1 to node 0: sent\n"
                 "node 0: connection lost\n"
                 "read 1 to node 0: waits again\n"
                 "node 0: connecting\n"
                 "read 1 to node 0: sent\n"
                 "read 1 to node 0: answered\n"
                 "read ends: OK\n");
    SCRIPT(0, {.action = FAKE_DROP});
    write_byte();
    run_all(queue);
    assert_trace("write 1 to node 0: waits\n"
                 "write 1 to node 0: sent\n"
                 "node 0: connection lost\n"
                 "write ends: UNAVAILABLE\n");
}

static void busy_node_is_retried(void **state)
{
    (void)state;
    SCRIPT(0, {FAKE_STATUS, 1, MCOMP_RESOURCE_EXHAUSTED});
    write_byte();
    run_all(queue);
    assert_trace("write 1 to node 0: waits\n"
                 "node 0: connecting\n"
                 "write 1 to node 0: sent\n"
                 "write 1 to node 0: RESOURCE_EXHAUSTED\n"
                 "write 1 to node 0: waits again\n"
                 "write 1 to node 0: sent\n"
                 "write 1 to node 0: answered\n"
                 "write ends: OK\n");
}

static void a_read_is_planned_by_node_and_cut_when_it_is_sent(void **state)
{
    (void)state;
    ASSERT_OK(mcomp_queue_read(queue, K - 1, bytes, 2, 0, record_completion, &record, &fixture.error));
    assert_trace("read 1 to node 0: waits\n"
                 "read 2 to node 1: waits\n");
    mcomp_queue_cancel(queue);
    trace[0] = 0;
    ASSERT_OK(mcomp_queue_read(queue, K, bytes, MAX_MESSAGE + 1, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    assert_trace("read 2 to node 1: waits\n"
                 "node 1: connecting\n"
                 "read 1 to node 1: sent\n" /* the first part of the read */
                 "read 2 to node 1: sent\n"
                 "read 1 to node 1: answered\n"
                 "read 2 to node 1: answered\n"
                 "read ends: OK\n");
}

static void a_transaction_on_one_node_is_one_request(void **state)
{
    (void)state;
    ASSERT_OK(mcomp_queue_fetch_add(queue, 8, 1, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    assert_trace("open_session 1 to node 0: waits\n"
                 "transaction: waits for a session\n"
                 "node 0: connecting\n"
                 "open_session 1 to node 0: sent\n"
                 "open_session 1 to node 0: answered\n"
                 "execute 1 to node 0: waits\n"
                 "execute 1 to node 0: sent\n"
                 "execute 1 to node 0: answered\n"
                 "fetch_add ends: OK\n");
}

/** Removes piece numbers from the trace: they depend on the order of earlier replies. */
static void drop_numbers(void)
{
    for (char *at = trace; (at = strstr(at, " to node ")); at++)
        memmove(at - 2, at, strlen(at) + 1);
}

/* The caller gets the result before the nodes get the decision; the transaction finishes in the background. */
static void a_transaction_on_two_nodes_is_voted_on_and_decided(void **state)
{
    struct mcomp_txn *txn;
    (void)state;
    fixture_stop_clock(1, 1000); /* on a slow machine decisions would be sent twice */
    ASSERT_OK(mcomp_txn_begin(fixture.grid, &txn, &fixture.error));
    ASSERT_OK(mcomp_txn_write(txn, K - 1, bytes, 2, &fixture.error));
    ASSERT_OK(mcomp_queue_txn(queue, txn, 0, record_completion, &record, &fixture.error));
    run_all(queue);
    settle_all(queue);
    trace[0] = 0; /* discard the session setup */
    SCRIPT(1, {.action = FAKE_HOLD});
    unsigned before = fake_server_requests(fixture.fake.servers[1]);
    ASSERT_OK(mcomp_queue_txn(queue, txn, 0, record_completion, &record, &fixture.error));
    run_until(" to node 0: answered");
    assert_true(fake_server_wait_requests(fixture.fake.servers[1], before + 1));
    fake_server_release(fixture.fake.servers[1], false);
    run_all(queue);
    drop_numbers();
    assert_trace("prepare to node 0: waits\n"
                 "prepare to node 1: waits\n"
                 "prepare to node 1: sent\n"
                 "prepare to node 0: sent\n"
                 "prepare to node 0: answered\n"
                 "prepare to node 1: answered\n"
                 "decide to node 0: waits\n"
                 "decide to node 1: waits\n"
                 "execute ends: OK\n"
                 "decide to node 1: sent\n"
                 "decide to node 0: sent\n");
    mcomp_txn_end(txn);
    fixture_stop_clock(1, 0); /* restart the clock */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_read_is_answered, setup, teardown),
        cmocka_unit_test_setup_teardown(early_completion_leaves_an_abandoned_request, setup, teardown),
        cmocka_unit_test_setup_teardown(on_a_lost_connection_reads_are_repeated_and_writes_are_not, setup, teardown),
        cmocka_unit_test_setup_teardown(busy_node_is_retried, setup, teardown),
        cmocka_unit_test_setup_teardown(a_read_is_planned_by_node_and_cut_when_it_is_sent, setup, teardown),
        cmocka_unit_test_setup_teardown(a_transaction_on_one_node_is_one_request, setup, teardown),
        cmocka_unit_test_setup_teardown(a_transaction_on_two_nodes_is_voted_on_and_decided, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
