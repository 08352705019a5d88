/* SPDX-License-Identifier: Apache-2.0 */
/** Which file goes to which node, outcome by outcome. */
/* clang-format off: cmocka.h needs these before it */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <cmocka.h>
/* clang-format on */

#include <stdio.h>
#include <string.h>

#include "storage/snapshot/copies.h"

static struct copies copies;
static uint64_t now = 1000;

/** Files with the numbers first, first-1 … last. */
static void see(uint32_t first, uint32_t last)
{
    static struct snapshot_entry entries[2 * COPIES_FILES_MAX];
    size_t count = 0;
    for (uint32_t number = first; number >= last; number--) {
        entries[count] = (struct snapshot_entry){.sound = true};
        snprintf(entries[count++].name, SNAPSHOT_NAME_BYTES, "file-%04u", number);
    }
    copies_see(&copies, entries, count, now);
}

/** The next copy is of this file, to this node; that is what becomes of it. */
static void expect(uint32_t number, uint32_t node, enum copies_outcome outcome)
{
    char name[SNAPSHOT_NAME_BYTES];
    uint32_t file, to;
    assert_true(copies_next(&copies, now, &file, &to));
    snprintf(name, sizeof name, "file-%04u", number);
    assert_string_equal(copies.file[file].name, name);
    assert_int_equal(to, node);
    copies_on_end(&copies, file, to, outcome, now);
}

static void expect_none(void)
{
    uint32_t file, node;
    assert_false(copies_next(&copies, now, &file, &node));
}

static void newest_goes_first_to_the_next_node(void **state)
{
    (void)state;
    copies_init(&copies, 0, 3, 2);
    expect_none();
    see(3, 1);
    assert_int_equal(copies_missing(&copies), 3);
    expect(3, 1, COPIES_KEPT);
    expect(2, 1, COPIES_KEPT);
    see(4, 2);
    expect(4, 1, COPIES_KEPT);
    expect_none();
    assert_int_equal(copies_missing(&copies), 0);
    assert_int_equal(copies_next_ns(&copies, now), UINT64_MAX);
}

static void last_node_goes_on_with_the_first(void **state)
{
    (void)state;
    copies_init(&copies, 2, 3, 3);
    see(1, 1);
    expect(1, 0, COPIES_KEPT);
    expect(1, 1, COPIES_KEPT);
    expect_none();
}

static void one_file_in_all_or_one_node_is_never_copied(void **state)
{
    (void)state;
    copies_init(&copies, 0, 3, 1);
    see(3, 1);
    expect_none();
    copies_init(&copies, 0, 1, 2);
    see(3, 1);
    expect_none();
    assert_int_equal(copies_missing(&copies), 0);
    assert_int_equal(copies_next_ns(&copies, now), UINT64_MAX);
}

static void node_that_fails_is_passed_over_and_asked_again(void **state)
{
    (void)state;
    copies_init(&copies, 0, 3, 2);
    see(1, 1);
    expect(1, 1, COPIES_FAILED);
    expect(1, 2, COPIES_FAILED);
    expect_none();
    assert_int_equal(copies_missing(&copies), 1);
    assert_int_equal(copies_next_ns(&copies, now), now + COPIES_REST_FIRST_NS);
    now += COPIES_REST_FIRST_NS;
    expect(1, 1, COPIES_FAILED);
    expect(1, 2, COPIES_KEPT);
    see(2, 1);
    expect(2, 2, COPIES_KEPT);
    expect_none();
    now += 2 * COPIES_REST_FIRST_NS;
    see(3, 1);
    expect(3, 1, COPIES_KEPT);
    for (uint64_t rest = COPIES_REST_FIRST_NS, longest = 0; longest < 3; rest = 2 * rest < COPIES_REST_LAST_NS ? 2 * rest : COPIES_REST_LAST_NS) {
        copies_on_end(&copies, 0, 1, COPIES_FAILED, now);
        assert_int_equal(copies.node[1].until_ns, now + rest);
        longest += rest == COPIES_REST_LAST_NS;
    }
}

static void nodes_that_are_of_no_use_are_left_alone(void **state)
{
    (void)state;
    copies_init(&copies, 0, 4, 2);
    see(5, 1);
    expect(5, 1, COPIES_SHARED);
    expect(5, 2, COPIES_UNABLE);
    assert_int_equal(copies_missing(&copies), 5);
    expect(5, 3, COPIES_SHARED);
    expect_none();
    assert_int_equal(copies_missing(&copies), 0); /* there is no other folder that could have them */
    assert_int_equal(copies_next_ns(&copies, now), now + COPIES_TRUST_NS);
    now += COPIES_TRUST_NS; /* it was upgraded, or has a disk of its own now */
    expect(5, 1, COPIES_KEPT);
    assert_int_equal(copies_missing(&copies), 4);
}

static void what_a_node_does_not_want_goes_to_another(void **state)
{
    (void)state;
    copies_init(&copies, 0, 3, 2);
    see(2, 1);
    expect(2, 1, COPIES_KEPT);
    expect(1, 1, COPIES_UNWANTED);
    expect(1, 2, COPIES_UNWANTED);
    expect_none();
    assert_int_equal(copies_missing(&copies), 0);
}

static void file_that_is_gone_is_not_asked_for(void **state)
{
    (void)state;
    copies_init(&copies, 0, 3, 2);
    see(2, 1);
    expect(2, 1, COPIES_GONE);
    expect(1, 1, COPIES_KEPT);
    expect_none();
}

static void copies_are_looked_for_again_after_a_while(void **state)
{
    (void)state;
    copies_init(&copies, 0, 2, 2);
    see(1, 1);
    expect(1, 1, COPIES_KEPT);
    now += COPIES_TRUST_NS;
    see(1, 1);
    expect(1, 1, COPIES_KEPT); /* or it has lost its disk, and gets them anew */
}

static void more_files_than_are_looked_after(void **state)
{
    (void)state;
    copies_init(&copies, 0, 2, 2);
    see(2 * COPIES_FILES_MAX, 1);
    assert_int_equal(copies_missing(&copies), COPIES_FILES_MAX);
    expect(2 * COPIES_FILES_MAX, 1, COPIES_KEPT);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(newest_goes_first_to_the_next_node),
        cmocka_unit_test(last_node_goes_on_with_the_first),
        cmocka_unit_test(one_file_in_all_or_one_node_is_never_copied),
        cmocka_unit_test(node_that_fails_is_passed_over_and_asked_again),
        cmocka_unit_test(nodes_that_are_of_no_use_are_left_alone),
        cmocka_unit_test(what_a_node_does_not_want_goes_to_another),
        cmocka_unit_test(file_that_is_gone_is_not_asked_for),
        cmocka_unit_test(copies_are_looked_for_again_after_a_while),
        cmocka_unit_test(more_files_than_are_looked_after),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
