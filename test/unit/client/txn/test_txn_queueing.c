/* SPDX-License-Identifier: Apache-2.0 */
/** Turns of transactions that touch the same words. */
#include <poll.h>
#include <string.h>

#include "client/txn/txn_internal.h"
#include "unit/client/fixture.h"

/** A transaction as it waits: here with an operation of the test. */
struct waiting {
    struct mcomp_txn *txn;
    struct op op;
    struct turn *turn;
};

static struct mcomp_queue *queue, *other;

static int setup(void **state)
{
    if (fixture_setup(state) != 0)
        return -1;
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

/** A transfer between two accounts on different nodes, or (amount 0) a look at both. */
static void begin(struct waiting *waiting, struct mcomp_queue *of, uint64_t from, uint64_t to, uint64_t amount)
{
    static uint64_t seen[2];
    *waiting = (struct waiting){.op = {.queue = of, .deadline_ns = NEVER}};
    ASSERT_OK(mcomp_txn_begin(fixture.grid, &waiting->txn, &fixture.error));
    if (amount == 0) {
        ASSERT_OK(mcomp_txn_read(waiting->txn, from, &seen[0], 8, &fixture.error));
        ASSERT_OK(mcomp_txn_read(waiting->txn, K + to, &seen[1], 8, &fixture.error));
        return;
    }
    ASSERT_OK(mcomp_txn_add(waiting->txn, from, (uint64_t)0 - amount, NULL, &fixture.error));
    ASSERT_OK(mcomp_txn_add(waiting->txn, K + to, amount, NULL, &fixture.error));
}

static void take(struct waiting *waiting)
{
    waiting->turn = turn_take(&fixture.grid->turns, waiting->txn, &waiting->op);
}

static void end(struct waiting *waiting)
{
    if (waiting->turn)
        turn_end(&fixture.grid->turns, waiting->turn, waiting->op.queue);
    mcomp_txn_end(waiting->txn);
}

/** They have met each other, at both nodes. */
static void meet(const struct waiting *waiting)
{
    for (uint32_t node = 0; node < 2; node++)
        txn_queueing_note(&fixture.grid->turns, waiting->txn, node, clock_mono_ns());
}

static void nobody_waits_where_there_was_no_conflict(void **state)
{
    (void)state;
    struct waiting one, two;
    begin(&one, queue, 0, 0, 5);
    begin(&two, queue, 640, 640, 5);
    assert_false(txn_queueing_are_taken(&fixture.grid->turns, clock_mono_ns()));
    meet(&one);
    assert_true(txn_queueing_are_taken(&fixture.grid->turns, clock_mono_ns()));
    assert_false(txn_queueing_are_taken(&fixture.grid->turns, clock_mono_ns() + 2 * (uint64_t)TURNS_HOT_NS));
    take(&two); /* of other words */
    assert_null(two.turn);
    end(&one);
    end(&two);
}

static void first_come_first_served(void **state)
{
    (void)state;
    struct waiting waiting[4];
    for (uint32_t i = 0; i < 4; i++)
        begin(&waiting[i], queue, 0, 64 * i, 5); /* all have the first word in common */
    for (uint32_t i = 0; i < 4; i++)
        meet(&waiting[i]);
    for (uint32_t i = 0; i < 4; i++) {
        take(&waiting[i]);
        assert_non_null(waiting[i].turn);
        assert_int_equal(waiting[i].turn->has_come, i == 0);
    }
    for (uint32_t i = 0; i < 4; i++) {
        assert_true(waiting[i].turn->has_come);
        assert_int_equal(waiting[i].op.deadline_ns, 0); /* the next run of the queue tries it */
        assert_true(i == 3 || !waiting[i + 1].turn->has_come);
        end(&waiting[i]);
    }
}

static void those_that_only_read_go_together(void **state)
{
    (void)state;
    struct waiting writer, reader[2], last;
    begin(&writer, queue, 0, 0, 5);
    begin(&reader[0], queue, 0, 0, 0);
    begin(&reader[1], queue, 0, 0, 0);
    begin(&last, queue, 0, 0, 5);
    meet(&writer);
    take(&writer);
    take(&reader[0]);
    take(&reader[1]);
    take(&last);
    assert_false(reader[0].turn->has_come);
    end(&writer);
    assert_true(reader[0].turn->has_come && reader[1].turn->has_come);
    end(&reader[1]);
    assert_false(last.turn->has_come);
    end(&reader[0]);
    assert_true(last.turn->has_come);
    end(&last);
}

static void another_queue_is_woken(void **state)
{
    (void)state;
    struct waiting one, two;
    begin(&one, queue, 0, 0, 5);
    begin(&two, other, 0, 0, 5);
    meet(&one);
    take(&one);
    take(&two);
    struct pollfd poll_fd = {.fd = mcomp_queue_fd(other), .events = POLLIN};
    assert_int_equal(poll(&poll_fd, 1, 0), 0);
    end(&one);
    assert_int_equal(poll(&poll_fd, 1, 0), 1);
    assert_true(two.turn->has_come);
    end(&two);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(nobody_waits_where_there_was_no_conflict, setup, teardown),
        cmocka_unit_test_setup_teardown(first_come_first_served, setup, teardown),
        cmocka_unit_test_setup_teardown(those_that_only_read_go_together, setup, teardown),
        cmocka_unit_test_setup_teardown(another_queue_is_woken, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
