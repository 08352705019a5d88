/* SPDX-License-Identifier: Apache-2.0 */
/** Tests the throttles of multi-node transactions. */
#include <jansson.h>
#include <poll.h>
#include <string.h>

#include "client/txn/txn_internal.h"
#include "client/txn/txn_steps.h"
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

/* ---- throttle.json ---- */

#define PLAY_ENTRIES_MAX 600

/** The transactions of one case, by their numbers. One that has left has no ticket. */
struct play {
    struct entry entry[PLAY_ENTRIES_MAX];
    uint32_t conflicts[PLAY_ENTRIES_MAX];
    int count;
};

struct holders {
    int count, first, last; /* `first` and `last` are -1 if there is no holder */
};

static struct holders find_holders(const struct play *play)
{
    struct holders found = {.first = -1, .last = -1};
    for (int i = 0; i < play->count; i++) {
        if (!play->entry[i].ticket || !play->entry[i].ticket->is_granted)
            continue;
        if (found.count++ == 0)
            found.first = i;
        found.last = i;
    }
    return found;
}

static void enter_with_steps(struct entry *entry, bool is_retry)
{
    struct txn_steps steps = {};
    const struct mcomp_txn txn = {.steps = &steps};
    entry->op = (struct op){.queue = queue, .deadline_ns = NEVER};
    entry->ticket = txn_throttle_enter(throttles, &txn, &entry->op, is_retry);
    assert_non_null(entry->ticket);
}

/** Calls the throttle as txn_run.c does for the event. */
static void apply_event(struct play *play, const char *event)
{
    if (strcmp(event, "start") == 0) {
        assert_true(play->count < PLAY_ENTRIES_MAX);
        enter_with_steps(&play->entry[play->count++], false);
        return;
    }
    const bool is_conflict = strcmp(event, "conflict") == 0;
    const int number = is_conflict ? find_holders(play).last : find_holders(play).first;
    struct entry *entry = &play->entry[number];
    bool must_queue = false;
    if (is_conflict) {
        const bool is_exempt = ++play->conflicts[number] == THROTTLE_CONFLICTS_MAX;
        must_queue = txn_throttle_record_conflict(throttles, entry->ticket) && !is_exempt;
        if (!must_queue && !is_exempt)
            return;
    } else if (strcmp(event, "succeed") == 0) {
        assert_false(txn_throttle_record_success(throttles, entry->ticket));
    }
    leave(entry);
    entry->ticket = NULL;
    if (must_queue)
        enter_with_steps(entry, true);
}

static void play_case(const json_t *one)
{
    struct play *play = calloc(1, sizeof *play);
    assert_non_null(play);
    size_t index;
    json_t *step;
    json_array_foreach (json_object_get(one, "steps"), index, step) {
        const char *event;
        int times, count, last;
        assert_int_equal(json_unpack(step, "{s:s, s:i, s:i, s:i}", "event", &event, "times", &times, "holders", &count,
                                     "last", &last),
                         0);
        while (times-- > 0)
            apply_event(play, event);
        const struct holders found = find_holders(play);
        if (found.count != count || found.last != last)
            fail_msg("%s, step %zu: %d holders up to %d", json_string_value(json_object_get(one, "name")), index,
                     found.count, found.last);
    }
    for (int i = 0; i < play->count; i++)
        if (play->entry[i].ticket)
            leave(&play->entry[i]);
    free(play);
}

static void vectors_hold(void **)
{
    json_t *file = json_load_file(THROTTLE_VECTORS, 0, NULL);
    const json_t *cases = json_object_get(file, "cases");
    assert_true(json_array_size(cases) > 0);
    for (size_t i = 0; i < json_array_size(cases); i++)
        play_case(json_array_get(cases, i));
    json_decref(file);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(conflicts_lower_the_limit_until_the_throttle_is_idle, setup, teardown),
        cmocka_unit_test_setup_teardown(other_nodes_are_not_held_up, setup, teardown),
        cmocka_unit_test_setup_teardown(another_queue_is_woken, setup, teardown),
        cmocka_unit_test_setup_teardown(vectors_hold, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
