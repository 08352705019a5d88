/* SPDX-License-Identifier: Apache-2.0 */
/** Each step of decide(), from what nodes say. test_losses.c has whole grids. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/recovery/decide.h"

#define SERVED {.answered = true}
#define LOST(...) {.answered = true, .lost = true, .bytes = DECIDE_PART, __VA_ARGS__}
#define DONE(id) {.answered = true, .lost = true, .bytes = DECIDE_COMPLETE, .restore_id = (id)}

#define CHECK(self, wanted_step, wanted_node, ...)                                                                                                             \
    do {                                                                                                                                                       \
        const struct decide_node nodes[] = {__VA_ARGS__};                                                                                                      \
        struct decision decision = decide(nodes, sizeof nodes / sizeof *nodes, self);                                                                          \
        assert_int_equal(decision.step, wanted_step);                                                                                                          \
        assert_int_equal(decision.node, wanted_node);                                                                                                          \
    } while (0)

static void a_node_that_serves_rests(void **state)
{
    (void)state;
    CHECK(0, DECIDE_REST, 0, SERVED);
    CHECK(1, DECIDE_REST, 1, LOST(), SERVED, {0});
}

static void all_nodes_are_heard_first(void **state)
{
    (void)state;
    CHECK(0, DECIDE_WAIT, 2, LOST(.saved_round = 5), LOST(), {0});
    CHECK(0, DECIDE_WAIT, 0, {0}, LOST()); /* not even itself */
}

static void the_newest_snapshot_wins(void **state)
{
    (void)state;
    CHECK(1, DECIDE_RESTORE, 1, LOST(.saved_round = 5), LOST(.saved_round = 6), LOST());
    CHECK(0, DECIDE_WATCH, 1, LOST(.saved_round = 5), LOST(.saved_round = 6), LOST());
    CHECK(0, DECIDE_RESTORE, 0, LOST(.saved_round = 6), LOST(.saved_round = 6)); /* copies of the same: the first has it */
    CHECK(1, DECIDE_WATCH, 0, LOST(.saved_round = 6), LOST(.saved_round = 6));
    CHECK(1, DECIDE_RESTORE, 1, LOST(.saved_problem = true), LOST(.saved_round = 6));
}

/** With two copies: the other process of a node may be on the machine with the newest one. */
static void all_processes_are_heard_before_a_snapshot_is_chosen(void **state)
{
    (void)state;
    CHECK(0, DECIDE_MISSING, 1, LOST(.saved_round = 5), LOST(.misses_process = true));
    CHECK(0, DECIDE_MISSING, 0, LOST(.misses_process = true), LOST());
    CHECK(1, DECIDE_FINISH, 1, {.answered = true, .restore_id = 7, .misses_process = true}, DONE(7)); /* nothing is left to choose */
}

static void zeros_only_if_there_never_was_a_snapshot(void **state)
{
    (void)state;
    CHECK(0, DECIDE_ZEROS, 0, LOST(), LOST());
    CHECK(1, DECIDE_WATCH, 0, LOST(), LOST());
    CHECK(0, DECIDE_STUCK, 1, LOST(), LOST(.saved_problem = true));
}

static void a_person_chooses_between_two_moments(void **state)
{
    (void)state;
    CHECK(0, DECIDE_ASK, 1, LOST(.saved_round = 5), SERVED);
    CHECK(0, DECIDE_ASK, 1, DONE(7), {.answered = true, .restore_id = 8});
    CHECK(0, DECIDE_ASK, 1, {.answered = true, .lost = true, .bytes = DECIDE_COMPLETE}, SERVED); /* 0 is the number of no restore */
}

static void check_for_lost(const struct decide_node nodes[3], enum decide_step step, uint32_t node)
{
    struct decision decision = decide_for_lost(nodes, 3);
    assert_int_equal(decision.step, step);
    assert_int_equal(decision.node, node);
}

static void lost_nodes_get_no_zeros_while_somebody_may_have_a_snapshot(void **state)
{
    (void)state;
    check_for_lost((struct decide_node[]){SERVED, LOST(), SERVED}, DECIDE_ZEROS, 0);
    check_for_lost((struct decide_node[]){SERVED, LOST(), {0}}, DECIDE_WAIT, 2);
    check_for_lost((struct decide_node[]){{.answered = true, .saved_round = 5}, LOST(), {0}}, DECIDE_WAIT, 2); /* it may have a newer one */
    check_for_lost((struct decide_node[]){{.answered = true, .saved_round = 5}, LOST(), {.answered = true, .saved_round = 6}}, DECIDE_RESTORE, 2);
    check_for_lost((struct decide_node[]){SERVED, LOST(), {.answered = true, .saved_problem = true}}, DECIDE_STUCK, 2);
    check_for_lost((struct decide_node[]){{.answered = true, .saved_round = 5}, {.answered = true, .misses_process = true}, LOST()}, DECIDE_MISSING, 1);
}

static void check_unchanged(const struct decide_node nodes[3], bool unchanged, uint32_t holder)
{
    uint32_t found;
    assert_int_equal(decide_unchanged(nodes, 3, &found), unchanged);
    if (unchanged)
        assert_int_equal(found, holder);
}

#define SAME(round, ...) {.answered = true, .unchanged_since = (round), __VA_ARGS__}

static void nobody_is_asked_if_nothing_has_changed(void **state)
{
    (void)state;
    check_unchanged((struct decide_node[]){SAME(5), LOST(), SAME(5, .saved_round = 5)}, true, 2);
    check_unchanged((struct decide_node[]){LOST(.saved_round = 5), LOST(), SAME(5, .saved_round = 5)}, true, 0);
    check_unchanged((struct decide_node[]){SAME(5), LOST(), SERVED}, false, 0);                           /* no snapshot */
    check_unchanged((struct decide_node[]){SAME(5), LOST(), {.answered = true, .saved_round = 5}}, false, 0); /* changed, or it cannot tell */
    check_unchanged((struct decide_node[]){SAME(5, .saved_round = 4), LOST(), SAME(5)}, false, 0);        /* the snapshot with these bytes is gone */
    check_unchanged((struct decide_node[]){SAME(5, .saved_round = 5), LOST(.saved_round = 6), SAME(5)}, false, 0); /* there is a newer one */
    check_unchanged((struct decide_node[]){SAME(5, .saved_round = 5), LOST(), {0}}, false, 0);
    check_unchanged((struct decide_node[]){SAME(5, .saved_round = 5), LOST(), SAME(5, .restoring = true)}, false, 0);
    check_unchanged((struct decide_node[]){SAME(5, .saved_round = 5), LOST(), SAME(5, .misses_process = true)}, false, 0);
    check_unchanged((struct decide_node[]){SAME(5, .saved_round = 5), LOST(), {.answered = true, .bytes = DECIDE_PART}}, false, 0); /* restored by hand */
}

#define MARKS(...) {.answered = true, .lost = true, .bytes = DECIDE_PART, .has_journal = true, .mark_count = sizeof((struct decide_mark[]){__VA_ARGS__}) / \
                    sizeof(struct decide_mark), .mark = {__VA_ARGS__}}
#define S UINT64_C(1000000000)
#define YEARS(...) {.answered = true, .lost = true, .bytes = DECIDE_PART, .has_journal = true, .journal_ns = 1ull << 60, .mark_count = 1, .mark = {__VA_ARGS__}}

static uint64_t moment(const struct decide_node *nodes, uint32_t count, enum decide_step step, uint32_t node)
{
    struct decision decision = decide(nodes, count, node);
    assert_int_equal(decision.step, step);
    assert_int_equal(decision.node, node);
    return decision.time_ns;
}

static void all_go_back_to_the_newest_moment_that_all_have(void **state)
{
    (void)state;
    const struct decide_node grid[] = {MARKS({50, 50, 0}, {40, 40, 1}, {30, 30, 2}), MARKS({20, 45, 0}), MARKS({60, 60, 0}, {30, 40, 1})};
    assert_int_equal(moment(grid, 3, DECIDE_MARK, 0), 40); /* node 1 has not changed from 20 to 45, and 50 is not on its disk */
    CHECK(1, DECIDE_WATCH, 0, grid[0], grid[1], grid[2]);
    /* Node 0 is there, and node 1 was killed before it was: the same moment, whatever else the two others have in common. */
    const struct decide_node later[] = {DONE(30), grid[1], MARKS({45, 45, 0}, {30, 40, 1})};
    assert_int_equal(moment(later, 3, DECIDE_MARK, 1), 30);
    CHECK(1, DECIDE_FINISH, 1, {.answered = true, .restore_id = 30}, DONE(30), DONE(30));
    /* A clock was put back: marks are in the order of the journal. */
    const struct decide_node shifted[] = {MARKS({5, 5, 0}, {90, 90, 0}), MARKS({5, 5, 0}, {90, 90, 0})};
    assert_int_equal(moment(shifted, 2, DECIDE_MARK, 0), 5);
}

#define AT_MARK(before, last, saved)                                                                                                                           \
    {.answered = true, .lost = true, .bytes = DECIDE_COMPLETE, .restore_id = 50, .mark_round = (before), .journal_round = (last), .saved_round = (saved)}

static void newer_snapshot_wins_over_a_moment(void **state)
{
    (void)state;
    CHECK(0, DECIDE_MARK, 0, MARKS({50, 50, 0}), {.answered = true, .lost = true, .bytes = DECIDE_PART, .has_journal = true, .mark_count = 1,
                                                  .mark = {{50, 50, 0}}, .saved_round = 3}); /* the journals come first in any case */
    CHECK(1, DECIDE_RESTORE, 1, AT_MARK(2, 3, 2), AT_MARK(2, 3, 3));
    CHECK(0, DECIDE_WATCH, 1, AT_MARK(2, 3, 2), AT_MARK(2, 3, 3));
    CHECK(0, DECIDE_FINISH, 0, AT_MARK(3, 3, 3), AT_MARK(3, 3, 3)); /* taken before the mark */
    CHECK(0, DECIDE_FINISH, 0, AT_MARK(2, 3, 2), AT_MARK(2, 3, 2)); /* the round after the mark was not completed */
    CHECK(0, DECIDE_FINISH, 0, AT_MARK(2, 3, 9), AT_MARK(2, 3, 0)); /* left over from before a reset */
    CHECK(0, DECIDE_FINISH, 0, AT_MARK(2, 3, 3), {.answered = true, .restore_id = 50}); /* node 1 serves the mark already */
}

static void a_person_decides_if_journals_are_apart(void **state)
{
    (void)state;
    CHECK(0, DECIDE_APART, 0, YEARS({50, 50, 0}), MARKS({40, 40, 0}));
    CHECK(0, DECIDE_ZEROS, 0, MARKS({50, 50, 0}), MARKS({40, 40, 0})); /* they are new: there may not have been any mark */
    CHECK(0, DECIDE_APART, 1, LOST(.saved_round = 3), MARKS({40, 40, 0})); /* a journal is gone, and the others may have newer data than the snapshot */
    CHECK(0, DECIDE_APART, 0, MARKS({50, 50, 11 * S}), MARKS({50, 50, 0})); /* node 1 was down while node 0 went on */
    CHECK(0, DECIDE_MARK, 0, MARKS({50, 50, 9 * S}), MARKS({50, 50, 0}));
    CHECK(0, DECIDE_ASK, 1, MARKS({50, 50, 0}), SERVED);
}

static void a_restore_that_came_far_enough_is_finished(void **state)
{
    (void)state;
    CHECK(1, DECIDE_FINISH, 1, {.answered = true, .restore_id = 7}, DONE(7), DONE(7));
    CHECK(2, DECIDE_WATCH, 1, {.answered = true, .restore_id = 7}, DONE(7), DONE(7));
    CHECK(0, DECIDE_ZEROS, 0, DONE(7), LOST(.restore_id = 7));
}

static void what_is_under_way_is_left_alone(void **state)
{
    (void)state;
    CHECK(0, DECIDE_WATCH, 1, LOST(.saved_round = 5), LOST(.restoring = true));
    CHECK(0, DECIDE_WATCH, 1, LOST(), {.answered = true, .restoring = true});
    CHECK(0, DECIDE_BY_HAND, 0, {.answered = true, .bytes = DECIDE_PART, .restore_id = 3, .saved_round = 9}); /* nothing was lost */
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_node_that_serves_rests),
        cmocka_unit_test(all_nodes_are_heard_first),
        cmocka_unit_test(the_newest_snapshot_wins),
        cmocka_unit_test(all_processes_are_heard_before_a_snapshot_is_chosen),
        cmocka_unit_test(zeros_only_if_there_never_was_a_snapshot),
        cmocka_unit_test(a_person_chooses_between_two_moments),
        cmocka_unit_test(lost_nodes_get_no_zeros_while_somebody_may_have_a_snapshot),
        cmocka_unit_test(nobody_is_asked_if_nothing_has_changed),
        cmocka_unit_test(all_go_back_to_the_newest_moment_that_all_have),
        cmocka_unit_test(newer_snapshot_wins_over_a_moment),
        cmocka_unit_test(a_person_decides_if_journals_are_apart),
        cmocka_unit_test(a_restore_that_came_far_enough_is_finished),
        cmocka_unit_test(what_is_under_way_is_left_alone),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
