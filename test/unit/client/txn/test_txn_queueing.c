/* SPDX-License-Identifier: Apache-2.0 */
/** Tests the queueing of transactions that touch the same words. */
#include <poll.h>
#include <string.h>

#include "client/txn/txn_internal.h"
#include "unit/client/fixture.h"

/** A queued transaction, with an operation supplied by the test. */
struct queued_txn {
    struct mcomp_txn *txn;
    struct op op;
    struct txn_turn *turn;
};

static struct mcomp_queue *queue, *other;

static int setup(void **state)
{
    if (fixture_setup(state) != 0)
        return -1;
    fixture_slow_down(1000); /* a conflict is forgotten after TURNS_HOT_NS */
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_queue_open(fixture.grid, &other, &fixture.error));
    return 0;
}

static int teardown(void **state)
{
    mcomp_queue_close(queue);
    mcomp_queue_close(other);
    return fixture_teardown(state);
}

/** Begins a transfer between accounts on different nodes, or a read of both if `amount` is 0. */
static void begin_transfer(struct queued_txn *waiting, struct mcomp_queue *of, uint64_t from, uint64_t to,
                           uint64_t amount)
{
    static uint64_t seen[2];
    *waiting = (struct queued_txn){.op = {.queue = of, .deadline_ns = NEVER}};
    ASSERT_OK(mcomp_txn_begin(fixture.grid, &waiting->txn, &fixture.error));
    if (amount == 0) {
        ASSERT_OK(mcomp_txn_read(waiting->txn, from, &seen[0], 8, &fixture.error));
        ASSERT_OK(mcomp_txn_read(waiting->txn, K + to, &seen[1], 8, &fixture.error));
        return;
    }
    ASSERT_OK(mcomp_txn_add(waiting->txn, from, (uint64_t)0 - amount, NULL, &fixture.error));
    ASSERT_OK(mcomp_txn_add(waiting->txn, K + to, amount, NULL, &fixture.error));
}

static void join_queue(struct queued_txn *waiting)
{
    waiting->turn = turn_enqueue(&fixture.grid->turns, waiting->txn, &waiting->op);
}

static void end_txn(struct queued_txn *waiting)
{
    if (waiting->turn)
        turn_end(&fixture.grid->turns, waiting->turn, waiting->op.queue);
    mcomp_txn_end(waiting->txn);
}

/** Records a conflict for the transaction on both nodes. */
static void record_conflict(const struct queued_txn *waiting)
{
    for (uint32_t node = 0; node < 2; node++)
        txn_queueing_record_conflict(&fixture.grid->turns, waiting->txn, node, clock_mono_ns());
}

static void no_queueing_without_conflict(void **state)
{
    (void)state;
    struct queued_txn one, two;
    begin_transfer(&one, queue, 0, 0, 5);
    begin_transfer(&two, queue, 640, 640, 5);
    assert_false(txn_queueing_is_active(&fixture.grid->turns, clock_mono_ns()));
    record_conflict(&one);
    assert_true(txn_queueing_is_active(&fixture.grid->turns, clock_mono_ns()));
    assert_false(txn_queueing_is_active(&fixture.grid->turns, clock_mono_ns() + 2 * (uint64_t)TURNS_HOT_NS));
    join_queue(&two); /* touches different words */
    assert_null(two.turn);
    end_txn(&one);
    end_txn(&two);
}

static void first_come_first_served(void **state)
{
    (void)state;
    struct queued_txn waiting[4];
    for (uint32_t i = 0; i < 4; i++)
        begin_transfer(&waiting[i], queue, 0, 64 * i, 5); /* all have the first word in common */
    for (uint32_t i = 0; i < 4; i++)
        record_conflict(&waiting[i]);
    for (uint32_t i = 0; i < 4; i++) {
        join_queue(&waiting[i]);
        assert_non_null(waiting[i].turn);
        assert_int_equal(waiting[i].turn->granted, i == 0);
    }
    for (uint32_t i = 0; i < 4; i++) {
        assert_true(waiting[i].turn->granted);
        assert_int_equal(waiting[i].op.deadline_ns, 0); /* the transaction is retried on the queue's next run */
        assert_true(i == 3 || !waiting[i + 1].turn->granted);
        end_txn(&waiting[i]);
    }
}

static void readers_run_concurrently(void **state)
{
    (void)state;
    struct queued_txn writer, reader[2], last;
    begin_transfer(&writer, queue, 0, 0, 5);
    begin_transfer(&reader[0], queue, 0, 0, 0);
    begin_transfer(&reader[1], queue, 0, 0, 0);
    begin_transfer(&last, queue, 0, 0, 5);
    record_conflict(&writer);
    join_queue(&writer);
    join_queue(&reader[0]);
    join_queue(&reader[1]);
    join_queue(&last);
    assert_false(reader[0].turn->granted);
    end_txn(&writer);
    assert_true(reader[0].turn->granted && reader[1].turn->granted);
    end_txn(&reader[1]);
    assert_false(last.turn->granted);
    end_txn(&reader[0]);
    assert_true(last.turn->granted);
    end_txn(&last);
}

static void another_queue_is_woken(void **state)
{
    (void)state;
    struct queued_txn one, two;
    begin_transfer(&one, queue, 0, 0, 5);
    begin_transfer(&two, other, 0, 0, 5);
    record_conflict(&one);
    join_queue(&one);
    join_queue(&two);
    struct pollfd poll_fd = {.fd = mcomp_queue_fd(other), .events = POLLIN};
    assert_int_equal(poll(&poll_fd, 1, 0), 0);
    end_txn(&one);
    assert_int_equal(poll(&poll_fd, 1, 0), 1);
    assert_true(two.turn->granted);
    end_txn(&two);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(no_queueing_without_conflict, setup, teardown),
        cmocka_unit_test_setup_teardown(first_come_first_served, setup, teardown),
        cmocka_unit_test_setup_teardown(readers_run_concurrently, setup, teardown),
        cmocka_unit_test_setup_teardown(another_queue_is_woken, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
