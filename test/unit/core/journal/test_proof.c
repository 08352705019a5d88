/* SPDX-License-Identifier: Apache-2.0 */
/** Which responses prove that a journal is old, round by round. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "base/err.h"
#include "core/journal/proof.h"

#define NODES 3u
#define END 100u /* Where each journal ends, unless a test changes that. */

enum behaviour { RESPONDS, IS_DOWN, CUTS_OFF };

static struct proof proof; /* It belongs to the home process of node 0. */
static struct process {
    struct proof_report report;
    enum behaviour behaviour;
    unsigned queries;
} grid[NODES][2];
static uint64_t now_ns;

static struct journal_point point_of(uint32_t node, uint64_t position)
{
    return (struct journal_point){.stream = 10 + node, .position = position};
}

/** Creates journals of one time. Each has seen the end of the next node's. */
static int setup(void **state UNUSED)
{
    for (uint32_t node = 0; node < NODES; node++)
        grid[node][0] = grid[node][1] =
            (struct process){.report = {.end = point_of(node, END), .seen = {point_of((node + 1) % NODES, END)}}};
    now_ns = 1000;
    proof_init(&proof, 0, 0, 1);
    proof_start(&proof, now_ns);
    return 0;
}

static void use_two_copies(void)
{
    proof_init(&proof, 0, 0, 2);
    proof_start(&proof, now_ns);
}

static enum proof_verdict run_round(void)
{
    proof_begin_round(&proof, NODES, &grid[0][0].report);
    for (uint32_t i = 0; i < 2 * NODES; i++) {
        struct process *process = &grid[i / 2][i % 2];
        if (!proof_must_query(&proof, i / 2, i % 2))
            continue;
        process->queries++;
        if (process->behaviour == RESPONDS)
            proof_add_report(&proof, i / 2, i % 2, &process->report);
        else if (process->behaviour == CUTS_OFF)
            proof_add_cut_off(&proof);
    }
    return proof_end_round(&proof, ++now_ns);
}

static enum proof_verdict run_rounds(void)
{
    enum proof_verdict verdict;
    while ((verdict = run_round()) == PROOF_CONTINUE) {
    }
    return verdict;
}

static enum proof_verdict recheck(void)
{
    proof_start_recheck(&proof, now_ns);
    return run_rounds();
}

static void journals_of_one_time_need_one_round(void **state UNUSED)
{
    assert_int_equal(run_round(), PROOF_NONE);
    assert_int_equal(grid[0][0].queries + grid[1][1].queries, 0);
    assert_int_equal(grid[1][0].queries + grid[2][0].queries, 2);
}

static void proof_takes_two_rounds_and_outlasts_a_stopped_process(void **state UNUSED)
{
    grid[2][0].report.end.position--;
    assert_int_equal(run_round(), PROOF_CONTINUE);
    assert_int_equal(proof.old_node, PROOF_NO_NODE);
    assert_int_equal(run_round(), PROOF_REFUSE);
    assert_int_equal(proof.old_node, 2);
    assert_int_equal(proof.deadline_ns, now_ns + PROOF_REPEAT_NS + PROOF_TIMEOUT_NS);
    grid[1][0].behaviour = grid[2][0].behaviour = IS_DOWN;
    assert_int_equal(run_round(), PROOF_REFUSE);
    grid[2][0].behaviour = RESPONDS;
    grid[2][0].report.end.position++; /* The right file is back. */
    assert_int_equal(run_round(), PROOF_NONE);
}

static void point_that_was_issued_after_the_response_proves_nothing(void **state UNUSED)
{
    grid[1][0].report.seen[0].position++;
    assert_int_equal(run_round(), PROOF_CONTINUE);
    grid[2][0].report.end = (struct journal_point){0}; /* It has taken part in a mark. */
    assert_int_equal(run_round(), PROOF_NONE);
}

static void only_the_points_of_the_first_response_count(void **state UNUSED)
{
    grid[2][0].behaviour = CUTS_OFF;
    assert_int_equal(run_round(), PROOF_CONTINUE);
    grid[2][0].behaviour = RESPONDS;
    grid[1][0].report.seen[0].position++;
    assert_int_equal(run_round(), PROOF_NONE);
}

static void suspect_that_stops_responding_is_not_proven(void **state UNUSED)
{
    grid[2][0].report.end.position--;
    assert_int_equal(run_round(), PROOF_CONTINUE);
    grid[2][0].behaviour = IS_DOWN;
    assert_int_equal(run_round(), PROOF_NONE);
}

static void another_stream_proves_nothing(void **state UNUSED)
{
    grid[2][0].report.end = (struct journal_point){.stream = 99, .position = 1};
    assert_int_equal(run_round(), PROOF_NONE);
}

static void both_copies_must_be_known_and_old(void **state UNUSED)
{
    grid[2][0].report.end.position--;
    use_two_copies();
    assert_int_equal(run_rounds(), PROOF_NONE);
    grid[2][1].behaviour = IS_DOWN;
    use_two_copies();
    assert_int_equal(run_rounds(), PROOF_NONE);
    grid[2][1] = grid[2][0];
    use_two_copies();
    assert_int_equal(run_rounds(), PROOF_REFUSE);
}

static void retries_are_limited_by_count_and_time(void **state UNUSED)
{
    grid[1][0].behaviour = CUTS_OFF;
    assert_int_equal(run_rounds(), PROOF_NONE);
    assert_int_equal(grid[1][0].queries, 1 + PROOF_RETRIES);
    proof_start(&proof, now_ns);
    now_ns += PROOF_TIMEOUT_NS;
    assert_int_equal(run_round(), PROOF_NONE);
}

static void recheck_finds_a_proof_that_starts_later(void **state UNUSED)
{
    grid[0][0].report.end.position--;
    grid[2][0].behaviour = IS_DOWN;
    assert_int_equal(run_rounds(), PROOF_NONE);
    assert_int_equal(recheck(), PROOF_NONE);
    grid[2][0].behaviour = RESPONDS;
    assert_int_equal(recheck(), PROOF_OWN_IS_OLD);
    assert_int_equal(grid[1][0].queries, 1);
}

static void recheck_is_repeated_until_the_partner_responds(void **state UNUSED)
{
    grid[0][0].report.end.position = grid[0][1].report.end.position = END - 1;
    grid[2][0].behaviour = grid[2][1].behaviour = IS_DOWN;
    use_two_copies();
    assert_int_equal(run_rounds(), PROOF_NONE);
    grid[2][0].behaviour = RESPONDS;
    grid[0][1].behaviour = IS_DOWN;
    assert_int_equal(recheck(), PROOF_NONE);
    grid[0][1].behaviour = RESPONDS;
    assert_int_equal(recheck(), PROOF_OWN_IS_OLD);
}

static void only_neighbours_are_queried_in_a_large_grid(void **state UNUSED)
{
    proof_begin_round(&proof, GRID_NODES_MAX, NULL);
    assert_true(proof_must_query(&proof, JOURNAL_POINTS, 0));
    assert_false(proof_must_query(&proof, JOURNAL_POINTS + 1, 0));
    assert_false(proof_must_query(&proof, GRID_NODES_MAX - JOURNAL_POINTS - 1, 0));
    assert_true(proof_must_query(&proof, GRID_NODES_MAX - JOURNAL_POINTS, 0));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup(journals_of_one_time_need_one_round, setup),
        cmocka_unit_test_setup(proof_takes_two_rounds_and_outlasts_a_stopped_process, setup),
        cmocka_unit_test_setup(point_that_was_issued_after_the_response_proves_nothing, setup),
        cmocka_unit_test_setup(only_the_points_of_the_first_response_count, setup),
        cmocka_unit_test_setup(suspect_that_stops_responding_is_not_proven, setup),
        cmocka_unit_test_setup(another_stream_proves_nothing, setup),
        cmocka_unit_test_setup(both_copies_must_be_known_and_old, setup),
        cmocka_unit_test_setup(retries_are_limited_by_count_and_time, setup),
        cmocka_unit_test_setup(recheck_finds_a_proof_that_starts_later, setup),
        cmocka_unit_test_setup(recheck_is_repeated_until_the_partner_responds, setup),
        cmocka_unit_test_setup(only_neighbours_are_queried_in_a_large_grid, setup),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
