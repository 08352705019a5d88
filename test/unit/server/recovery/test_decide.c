/* SPDX-License-Identifier: Apache-2.0 */
/** The recovery step that decide() chooses for given node states. test_losses.c simulates entire grids. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/recovery/decide.h"

#define SERVED {.answered = true}
#define LOST(...) {.answered = true, .lost = true, .data_state = DECIDE_PARTIAL, __VA_ARGS__}
#define UNWRITTEN LOST(.unchanged_since = DECIDE_UNCHANGED_ALWAYS)
#define DONE(id) {.answered = true, .lost = true, .data_state = DECIDE_COMPLETE, .restore_id = (id)}

#define CHECK(self, expected_step, expected_node, ...)                                \
    do {                                                                              \
        const struct decide_node nodes[] = {__VA_ARGS__};                             \
        struct decision decision = decide(nodes, sizeof nodes / sizeof *nodes, self); \
        assert_int_equal(decision.step, expected_step);                               \
        assert_int_equal(decision.node, expected_node);                               \
    } while (0)

static void serving_node_takes_no_action(void **state)
{
    (void)state;
    CHECK(0, DECIDE_IDLE, 0, SERVED);
    CHECK(1, DECIDE_IDLE, 1, LOST(), SERVED, {0});
}

static void recovery_waits_for_all_nodes(void **state)
{
    (void)state;
    CHECK(0, DECIDE_WAIT, 2, LOST(.snapshot_round = 5), LOST(), {0});
    CHECK(0, DECIDE_WAIT, 0, {0}, LOST()); /* the node's own state is missing too */
}

static void the_newest_snapshot_wins(void **state)
{
    (void)state;
    CHECK(1, DECIDE_RESTORE, 1, LOST(.snapshot_round = 5), LOST(.snapshot_round = 6), LOST());
    CHECK(0, DECIDE_WATCH, 1, LOST(.snapshot_round = 5), LOST(.snapshot_round = 6), LOST());
    /* equal snapshots: the lowest node restores */
    CHECK(0, DECIDE_RESTORE, 0, LOST(.snapshot_round = 6), LOST(.snapshot_round = 6));
    CHECK(1, DECIDE_WATCH, 0, LOST(.snapshot_round = 6), LOST(.snapshot_round = 6));
    CHECK(1, DECIDE_RESTORE, 1, LOST(.has_snapshot_problem = true), LOST(.snapshot_round = 6));
}

/** With two copies, a node's other process may run on the machine that has the newest snapshot. */
static void snapshot_choice_waits_for_all_processes(void **state)
{
    (void)state;
    CHECK(0, DECIDE_MISSING, 1, LOST(.snapshot_round = 5), LOST(.other_process_down = true));
    CHECK(0, DECIDE_MISSING, 0, LOST(.other_process_down = true), LOST());
    /* the snapshot was already chosen */
    CHECK(1, DECIDE_FINISH, 1, {.answered = true, .restore_id = 7, .other_process_down = true}, DONE(7));
}

static void zeros_only_if_there_never_was_a_snapshot(void **state)
{
    (void)state;
    CHECK(0, DECIDE_START_EMPTY, 0, UNWRITTEN, UNWRITTEN);
    CHECK(1, DECIDE_WATCH, 0, UNWRITTEN, UNWRITTEN);
    CHECK(0, DECIDE_NO_SNAPSHOT, 1, UNWRITTEN, LOST());
    CHECK(1, DECIDE_NO_SNAPSHOT, 0, LOST(), LOST());
    assert_int_equal(decide_accept_loss((struct decision){.step = DECIDE_NO_SNAPSHOT}, 0).step, DECIDE_START_EMPTY);
    assert_int_equal(decide_accept_loss((struct decision){.step = DECIDE_NO_SNAPSHOT}, 1).step, DECIDE_WATCH);
    assert_int_equal(decide_accept_loss((struct decision){.step = DECIDE_STUCK}, 0).step, DECIDE_STUCK);
    CHECK(0, DECIDE_STUCK, 1, LOST(), LOST(.has_snapshot_problem = true));
}

static void operator_resolves_conflicting_states(void **state)
{
    (void)state;
    CHECK(0, DECIDE_ASK_OPERATOR, 1, LOST(.snapshot_round = 5), SERVED);
    CHECK(0, DECIDE_ASK_OPERATOR, 1, DONE(7), {.answered = true, .restore_id = 8});
    /* 0 is not a valid restore ID */
    CHECK(0, DECIDE_ASK_OPERATOR, 1, {.answered = true, .lost = true, .data_state = DECIDE_COMPLETE}, SERVED);
}

static void check_for_lost(const struct decide_node nodes[3], enum decide_step step, uint32_t node)
{
    struct decision decision = decide_for_lost_nodes(nodes, 3);
    assert_int_equal(decision.step, step);
    assert_int_equal(decision.node, node);
}

static void lost_nodes_are_not_zeroed_if_a_snapshot_may_exist(void **state)
{
    (void)state;
    check_for_lost((struct decide_node[]){SERVED, LOST(), SERVED}, DECIDE_START_EMPTY, 0);
    check_for_lost((struct decide_node[]){SERVED, LOST(), {0}}, DECIDE_WAIT, 2);
    /* node 2 may have a newer snapshot */
    check_for_lost((struct decide_node[]){{.answered = true, .snapshot_round = 5}, LOST(), {0}}, DECIDE_WAIT, 2);
    check_for_lost((struct decide_node[]){{.answered = true, .snapshot_round = 5},
                                          LOST(),
                                          {.answered = true, .snapshot_round = 6}},
                   DECIDE_RESTORE, 2);
    check_for_lost((struct decide_node[]){SERVED, LOST(), {.answered = true, .has_snapshot_problem = true}},
                   DECIDE_STUCK, 2);
    check_for_lost((struct decide_node[]){{.answered = true, .snapshot_round = 5},
                                          {.answered = true, .other_process_down = true},
                                          LOST()},
                   DECIDE_MISSING, 1);
}

static void check_unchanged(const struct decide_node nodes[3], bool unchanged, uint32_t holder)
{
    uint32_t found;
    assert_int_equal(decide_all_unchanged(nodes, 3, &found), unchanged);
    if (unchanged)
        assert_int_equal(found, holder);
}

#define UNCHANGED(round, ...) {.answered = true, .unchanged_since = (round), __VA_ARGS__}

static void unchanged_grid_recovers_without_operator(void **state)
{
    (void)state;
    check_unchanged((struct decide_node[]){UNCHANGED(5), LOST(), UNCHANGED(5, .snapshot_round = 5)}, true, 2);
    check_unchanged((struct decide_node[]){LOST(.snapshot_round = 5), LOST(), UNCHANGED(5, .snapshot_round = 5)}, true,
                    0);
    check_unchanged((struct decide_node[]){UNCHANGED(5), LOST(), SERVED}, false, 0); /* no snapshot */
    /* node 2 has changed, or does not know */
    check_unchanged((struct decide_node[]){UNCHANGED(5), LOST(), {.answered = true, .snapshot_round = 5}}, false, 0);
    /* the matching snapshot was deleted */
    check_unchanged((struct decide_node[]){UNCHANGED(5, .snapshot_round = 4), LOST(), UNCHANGED(5)}, false, 0);
    /* a newer snapshot exists */
    check_unchanged((struct decide_node[]){UNCHANGED(5, .snapshot_round = 5), LOST(.snapshot_round = 6), UNCHANGED(5)},
                    false, 0);
    check_unchanged((struct decide_node[]){UNCHANGED(5, .snapshot_round = 5), LOST(), {0}}, false, 0);
    check_unchanged((struct decide_node[]){UNCHANGED(5, .snapshot_round = 5), LOST(), UNCHANGED(5, .restoring = true)},
                    false, 0);
    check_unchanged(
        (struct decide_node[]){UNCHANGED(5, .snapshot_round = 5), LOST(), UNCHANGED(5, .other_process_down = true)},
        false, 0);
    /* a manual restore is in progress */
    check_unchanged((struct decide_node[]){UNCHANGED(5, .snapshot_round = 5),
                                           LOST(),
                                           {.answered = true, .data_state = DECIDE_PARTIAL}},
                    false, 0);
}

#define MARKS(...)                                                                                        \
    {                                                                                                     \
        .answered = true, .lost = true, .data_state = DECIDE_PARTIAL, .has_journal = true,                \
        .mark_count = sizeof((struct decide_mark[]){__VA_ARGS__}) / sizeof(struct decide_mark), .mark = { \
            __VA_ARGS__                                                                                   \
        }                                                                                                 \
    }
#define S UINT64_C(1000000000)
#define OLD_JOURNAL(...)                                                                                             \
    {                                                                                                                \
        .answered = true, .lost = true, .data_state = DECIDE_PARTIAL, .has_journal = true, .journal_ns = 1ull << 60, \
        .mark_count = 1, .mark = {                                                                                   \
            __VA_ARGS__                                                                                              \
        }                                                                                                            \
    }

static uint64_t decided_time_ns(const struct decide_node *nodes, uint32_t count, enum decide_step step, uint32_t node)
{
    struct decision decision = decide(nodes, count, node);
    assert_int_equal(decision.step, step);
    assert_int_equal(decision.node, node);
    return decision.time_ns;
}

static void nodes_roll_back_to_newest_common_mark(void **state)
{
    (void)state;
    const struct decide_node grid[] = {MARKS({50, 50, 0}, {40, 40, 1}, {30, 30, 2}), MARKS({20, 45, 0}),
                                       MARKS({60, 60, 0}, {30, 40, 1})};
    /* node 1 was unchanged from 20 to 45, and has no mark for 50 */
    assert_int_equal(decided_time_ns(grid, 3, DECIDE_ROLL_BACK, 0), 40);
    CHECK(1, DECIDE_WATCH, 0, grid[0], grid[1], grid[2]);
    /* Node 0 has already rolled back when node 1 is killed. Node 1 must use the same time, even if the others share a
     * newer one. */
    const struct decide_node later[] = {DONE(30), grid[1], MARKS({45, 45, 0}, {30, 40, 1})};
    assert_int_equal(decided_time_ns(later, 3, DECIDE_ROLL_BACK, 1), 30);
    CHECK(1, DECIDE_FINISH, 1, {.answered = true, .restore_id = 30}, DONE(30), DONE(30));
    /* After the clock was set back, journal order decides which mark is newest. */
    const struct decide_node shifted[] = {MARKS({5, 5, 0}, {90, 90, 0}), MARKS({5, 5, 0}, {90, 90, 0})};
    assert_int_equal(decided_time_ns(shifted, 2, DECIDE_ROLL_BACK, 0), 5);
}

#define AT_MARK(before, last, saved) \
    {.answered = true,               \
     .lost = true,                   \
     .data_state = DECIDE_COMPLETE,  \
     .restore_id = 50,               \
     .mark_round = (before),         \
     .journal_round = (last),        \
     .snapshot_round = (saved)}

static void newer_snapshot_wins_over_mark(void **state)
{
    (void)state;
    /* the journals are always replayed first */
    CHECK(0, DECIDE_ROLL_BACK, 0, MARKS({50, 50, 0}),
          {.answered = true,
           .lost = true,
           .data_state = DECIDE_PARTIAL,
           .has_journal = true,
           .mark_count = 1,
           .mark = {{50, 50, 0}},
           .snapshot_round = 3});
    CHECK(1, DECIDE_RESTORE, 1, AT_MARK(2, 3, 2), AT_MARK(2, 3, 3));
    CHECK(0, DECIDE_WATCH, 1, AT_MARK(2, 3, 2), AT_MARK(2, 3, 3));
    CHECK(0, DECIDE_FINISH, 0, AT_MARK(3, 3, 3), AT_MARK(3, 3, 3)); /* the snapshot predates the mark */
    CHECK(0, DECIDE_FINISH, 0, AT_MARK(2, 3, 2), AT_MARK(2, 3, 2)); /* the round after the mark was not completed */
    CHECK(0, DECIDE_FINISH, 0, AT_MARK(2, 3, 9), AT_MARK(2, 3, 0)); /* left over from before a reset */
    /* node 1 already serves the data of the mark */
    CHECK(0, DECIDE_FINISH, 0, AT_MARK(2, 3, 3), {.answered = true, .restore_id = 50});
}

static void operator_decides_if_journals_diverge(void **state)
{
    (void)state;
    CHECK(0, DECIDE_DIVERGED, 0, OLD_JOURNAL({50, 50, 0}), MARKS({40, 40, 0}));
    /* the journals are too new to have a common mark */
    CHECK(0, DECIDE_NO_SNAPSHOT, 0, MARKS({50, 50, 0}), MARKS({40, 40, 0}));
    /* one journal is lost, and the others may be newer than the snapshot */
    CHECK(0, DECIDE_DIVERGED, 1, LOST(.snapshot_round = 3), MARKS({40, 40, 0}));
    /* node 0 kept running while node 1 was down */
    CHECK(0, DECIDE_DIVERGED, 0, MARKS({50, 50, 11 * S}), MARKS({50, 50, 0}));
    CHECK(0, DECIDE_ROLL_BACK, 0, MARKS({50, 50, 9 * S}), MARKS({50, 50, 0}));
    CHECK(0, DECIDE_ASK_OPERATOR, 1, MARKS({50, 50, 0}), SERVED);
}

static void fully_loaded_restore_is_finished(void **state)
{
    (void)state;
    CHECK(1, DECIDE_FINISH, 1, {.answered = true, .restore_id = 7}, DONE(7), DONE(7));
    CHECK(2, DECIDE_WATCH, 1, {.answered = true, .restore_id = 7}, DONE(7), DONE(7));
    CHECK(0, DECIDE_NO_SNAPSHOT, 0, DONE(7), LOST(.restore_id = 7));
}

static void restore_in_progress_is_not_disturbed(void **state)
{
    (void)state;
    CHECK(0, DECIDE_WATCH, 1, LOST(.snapshot_round = 5), LOST(.restoring = true));
    CHECK(0, DECIDE_WATCH, 1, LOST(), {.answered = true, .restoring = true});
    /* nothing was lost */
    CHECK(0, DECIDE_MANUAL, 0, {.answered = true, .data_state = DECIDE_PARTIAL, .restore_id = 3, .snapshot_round = 9});
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(serving_node_takes_no_action),
        cmocka_unit_test(recovery_waits_for_all_nodes),
        cmocka_unit_test(the_newest_snapshot_wins),
        cmocka_unit_test(snapshot_choice_waits_for_all_processes),
        cmocka_unit_test(zeros_only_if_there_never_was_a_snapshot),
        cmocka_unit_test(operator_resolves_conflicting_states),
        cmocka_unit_test(lost_nodes_are_not_zeroed_if_a_snapshot_may_exist),
        cmocka_unit_test(unchanged_grid_recovers_without_operator),
        cmocka_unit_test(nodes_roll_back_to_newest_common_mark),
        cmocka_unit_test(newer_snapshot_wins_over_mark),
        cmocka_unit_test(operator_decides_if_journals_diverge),
        cmocka_unit_test(fully_loaded_restore_is_finished),
        cmocka_unit_test(restore_in_progress_is_not_disturbed),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
