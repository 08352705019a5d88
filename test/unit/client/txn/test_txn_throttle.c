/* SPDX-License-Identifier: Apache-2.0 */
/** Tests the throttles of multi-node transactions. */
#include <poll.h>

#include "client/txn/txn_internal.h"
#include "unit/client/fixture.h"

/** A transaction in a throttle, with an operation supplied by the test. */
struct entry {
    struct op op;
    struct txn_ticket *ticket;
};

static struct mcomp_queue *queue, *other_queue;
static struct txn_throttles *throttles;

static int setup(void **state)
{
    if (fixture_setup(state) != 0)
        return -1;
    throttles = &fixture.grid->throttles;
    ASSERT_OK(mcomp_queue_open(fixture.grid, &queue, &fixture.error));
    ASSERT_OK(mcomp_queue_open(fixture.grid, &other_queue, &fixture.error));
    return 0;
}

static int teardown(void **state)
{
    mcomp_queue_close(queue);
    mcomp_queue_close(other_queue);
    return fixture_teardown(state);
}

/** Enters a transaction on two nodes. Returns true if it is granted a slot at once. */
static bool enter_on(struct entry *entry, struct mcomp_queue *on, uint32_t first, uint32_t second, bool is_retry)
{
    struct mcomp_txn *txn;
    entry->op = (struct op){.queue = on, .deadline_ns = NEVER};
    ASSERT_OK(mcomp_txn_begin(fixture.grid, &txn, &fixture.error));
    ASSERT_OK(mcomp_txn_add(txn, first * K, 1, NULL, &fixture.error));
    ASSERT_OK(mcomp_txn_add(txn, second * K, 1, NULL, &fixture.error));
    entry->ticket = txn_throttle_enter(throttles, txn, &entry->op, is_retry);
    mcomp_txn_end(txn);
    return entry->ticket->is_granted;
}

static bool enter(struct entry *entry)
{
    return enter_on(entry, queue, 0, 1, false);
}

static void leave(const struct entry *entry)
{
    txn_throttle_leave(throttles, entry->ticket);
}

/** Enters the first transaction, and lowers the limit to 1. */
static void enter_and_conflict(struct entry *entry)
{
    assert_true(enter(entry));
    assert_false(txn_throttle_record_conflict(throttles, entry->ticket));
}

static void conflicts_lower_the_limit_until_the_throttle_is_idle(void **state UNUSED)
{
    struct entry entry[4];
    for (int round = 0; round < 2; round++) {
        for (int i = 0; i < 3; i++)
            assert_true(enter(&entry[i]));
        assert_true(txn_throttle_record_conflict(throttles, entry[2].ticket));
        leave(&entry[2]);
        assert_false(enter(&entry[3]));
        assert_false(enter_on(&entry[2], queue, 1, 0, true));
        leave(&entry[0]);
        assert_true(entry[2].ticket->is_granted && !entry[3].ticket->is_granted); /* The retry goes first. */
        assert_int_equal(entry[2].op.deadline_ns, 0);
        for (int i = 3; i > 0; i--)
            leave(&entry[i]);
    }
}

static void successes_raise_the_limit(void **state UNUSED)
{
    struct entry entry[40];
    int done = 0;
    enter_and_conflict(&entry[0]);
    for (int i = 1; i < 40; i++)
        assert_false(enter(&entry[i]));
    for (; !entry[done + 1].ticket->is_granted; done++) {
        assert_false(txn_throttle_record_success(throttles, entry[done].ticket));
        leave(&entry[done]);
        assert_true(entry[done + 1].ticket->is_granted);
    }
    assert_in_range(done, 16, 32);
    while (done < 40)
        leave(&entry[done++]);
}

static void other_nodes_are_not_held_up(void **state UNUSED)
{
    struct entry one, two;
    enter_and_conflict(&one);
    assert_true(enter_on(&two, queue, 0, 2, false));
    leave(&one);
    leave(&two);
}

static void another_queue_is_woken(void **state UNUSED)
{
    struct entry one, two;
    enter_and_conflict(&one);
    assert_false(enter_on(&two, other_queue, 0, 1, false));
    struct pollfd poll_fd = {.fd = mcomp_queue_fd(other_queue), .events = POLLIN};
    assert_true(txn_throttle_record_success(throttles, one.ticket));
    assert_int_equal(poll(&poll_fd, 1, 0), 0);
    leave(&one);
    assert_int_equal(poll(&poll_fd, 1, 0), 1);
    assert_true(two.ticket->is_granted);
    leave(&two);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(conflicts_lower_the_limit_until_the_throttle_is_idle, setup, teardown),
        cmocka_unit_test_setup_teardown(successes_raise_the_limit, setup, teardown),
        cmocka_unit_test_setup_teardown(other_nodes_are_not_held_up, setup, teardown),
        cmocka_unit_test_setup_teardown(another_queue_is_woken, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
