/* SPDX-License-Identifier: Apache-2.0 */
/** Placement of snapshot copies: which file is sent to which node after each outcome. */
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

static struct copy_scheduler copies;
static uint64_t now = 1000;

/** Reports a directory listing with the files numbered `first` down to `last`. */
static void list_files(uint32_t first, uint32_t last)
{
    static struct snapshot_entry entries[2 * COPIES_FILES_MAX];
    size_t count = 0;
    for (uint32_t number = first; number >= last; number--) {
        entries[count] = (struct snapshot_entry){.sound = true};
        snprintf(entries[count++].name, SNAPSHOT_NAME_BYTES, "file-%04u", number);
    }
    copy_scheduler_set_files(&copies, entries, count, now);
}

/** Asserts that file `number` is copied to `node` next, and completes that copy with `outcome`. */
static void expect_copy(uint32_t number, uint32_t node, enum copies_outcome outcome)
{
    char name[SNAPSHOT_NAME_BYTES];
    uint32_t file, to;
    assert_true(copy_scheduler_pick(&copies, now, &file, &to));
    snprintf(name, sizeof name, "file-%04u", number);
    assert_string_equal(copies.file[file].name, name);
    assert_int_equal(to, node);
    copy_scheduler_on_result(&copies, file, to, outcome, now);
}

static void expect_none(void)
{
    uint32_t file, node;
    assert_false(copy_scheduler_pick(&copies, now, &file, &node));
}

static void newest_goes_first_to_the_next_node(void **state)
{
    (void)state;
    copy_scheduler_init(&copies, 0, 3, 2);
    expect_none();
    list_files(3, 1);
    assert_int_equal(copy_scheduler_count_missing(&copies), 3);
    expect_copy(3, 1, COPIES_STORED);
    expect_copy(2, 1, COPIES_STORED);
    list_files(4, 2);
    expect_copy(4, 1, COPIES_STORED);
    expect_none();
    assert_int_equal(copy_scheduler_count_missing(&copies), 0);
    assert_int_equal(copy_scheduler_next_due_ns(&copies, now), UINT64_MAX);
}

static void last_node_wraps_around_to_first(void **state)
{
    (void)state;
    copy_scheduler_init(&copies, 2, 3, 3);
    list_files(1, 1);
    expect_copy(1, 0, COPIES_STORED);
    expect_copy(1, 1, COPIES_STORED);
    expect_none();
}

static void nothing_is_copied_with_one_copy_or_one_node(void **state)
{
    (void)state;
    copy_scheduler_init(&copies, 0, 3, 1);
    list_files(3, 1);
    expect_none();
    copy_scheduler_init(&copies, 0, 1, 2);
    list_files(3, 1);
    expect_none();
    assert_int_equal(copy_scheduler_count_missing(&copies), 0);
    assert_int_equal(copy_scheduler_next_due_ns(&copies, now), UINT64_MAX);
}

static void failed_node_is_skipped_and_retried(void **state)
{
    (void)state;
    copy_scheduler_init(&copies, 0, 3, 2);
    list_files(1, 1);
    expect_copy(1, 1, COPIES_FAILED);
    expect_copy(1, 2, COPIES_FAILED);
    expect_none();
    assert_int_equal(copy_scheduler_count_missing(&copies), 1);
    assert_int_equal(copy_scheduler_next_due_ns(&copies, now), now + COPIES_BACKOFF_MIN_NS);
    now += COPIES_BACKOFF_MIN_NS;
    expect_copy(1, 1, COPIES_FAILED);
    expect_copy(1, 2, COPIES_STORED);
    list_files(2, 1);
    expect_copy(2, 2, COPIES_STORED);
    expect_none();
    now += 2 * COPIES_BACKOFF_MIN_NS;
    list_files(3, 1);
    expect_copy(3, 1, COPIES_STORED);
    for (uint64_t backoff = COPIES_BACKOFF_MIN_NS, longest = 0; longest < 3;
         backoff = 2 * backoff < COPIES_BACKOFF_MAX_NS ? 2 * backoff : COPIES_BACKOFF_MAX_NS) {
        copy_scheduler_on_result(&copies, 0, 1, COPIES_FAILED, now);
        assert_int_equal(copies.node[1].until_ns, now + backoff);
        longest += backoff == COPIES_BACKOFF_MAX_NS;
    }
}

static void unsuitable_nodes_are_skipped(void **state)
{
    (void)state;
    copy_scheduler_init(&copies, 0, 4, 2);
    list_files(5, 1);
    expect_copy(5, 1, COPIES_SAME_DIRECTORY);
    expect_copy(5, 2, COPIES_SAME_DIRECTORY);
    assert_int_equal(copy_scheduler_count_missing(&copies), 5);
    expect_copy(5, 3, COPIES_SAME_DIRECTORY);
    expect_none();
    assert_int_equal(copy_scheduler_count_missing(&copies), 0); /* no other directory could hold the files */
    assert_int_equal(copy_scheduler_next_due_ns(&copies, now), now + COPIES_CACHE_NS);
    now += COPIES_CACHE_NS; /* the node may have been upgraded, or been given its own disk */
    expect_copy(5, 1, COPIES_STORED);
    assert_int_equal(copy_scheduler_count_missing(&copies), 4);
}

static void declined_file_is_offered_to_next_node(void **state)
{
    (void)state;
    copy_scheduler_init(&copies, 0, 3, 2);
    list_files(2, 1);
    expect_copy(2, 1, COPIES_STORED);
    expect_copy(1, 1, COPIES_UNWANTED);
    expect_copy(1, 2, COPIES_UNWANTED);
    expect_none();
    assert_int_equal(copy_scheduler_count_missing(&copies), 0);
}

static void deleted_file_is_not_retried(void **state)
{
    (void)state;
    copy_scheduler_init(&copies, 0, 3, 2);
    list_files(2, 1);
    expect_copy(2, 1, COPIES_SOURCE_MISSING);
    expect_copy(1, 1, COPIES_STORED);
    expect_none();
}

static void copies_are_rechecked_periodically(void **state)
{
    (void)state;
    copy_scheduler_init(&copies, 0, 2, 2);
    list_files(1, 1);
    expect_copy(1, 1, COPIES_STORED);
    now += COPIES_CACHE_NS;
    list_files(1, 1);
    expect_copy(1, 1, COPIES_STORED); /* if the node lost its disk, the file is copied again */
}

static void only_newest_files_are_tracked(void **state)
{
    (void)state;
    copy_scheduler_init(&copies, 0, 2, 2);
    list_files(2 * COPIES_FILES_MAX, 1);
    assert_int_equal(copy_scheduler_count_missing(&copies), COPIES_FILES_MAX);
    expect_copy(2 * COPIES_FILES_MAX, 1, COPIES_STORED);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(newest_goes_first_to_the_next_node),
        cmocka_unit_test(last_node_wraps_around_to_first),
        cmocka_unit_test(nothing_is_copied_with_one_copy_or_one_node),
        cmocka_unit_test(failed_node_is_skipped_and_retried),
        cmocka_unit_test(unsuitable_nodes_are_skipped),
        cmocka_unit_test(declined_file_is_offered_to_next_node),
        cmocka_unit_test(deleted_file_is_not_retried),
        cmocka_unit_test(copies_are_rechecked_periodically),
        cmocka_unit_test(only_newest_files_are_tracked),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
