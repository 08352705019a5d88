/* SPDX-License-Identifier: Apache-2.0 */
/** SIGKILL at every instruction that changes the shared memory while records of changes are applied: the next server finds all of them or none, and goes on. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "follower.h"
#include "storage/segment/internal.h"
#include "stepper.h"
#include "txn.h"

#define PLACE (STRIPE_BYTES - 10)

struct view {
    struct follower *follower;
    const uint8_t *records;
    size_t bytes;
};

static void act_apply(void *arg)
{
    struct view *view = arg;
    struct err err;
    if (segment_apply(view->follower->copy, FOLLOWER_REIGN, view->follower->applied, view->records, view->bytes, &err) != MCOMP_OK)
        _exit(1);
}

static void open_copy(struct follower *follower)
{
    struct err err;
    segment_close(follower->copy);
    assert_int_equal(segment_open(&follower->copy, &follower->options, &err), MCOMP_OK);
}

/* The fixed part of the copy as it was, and nothing in its redo record that will come there again. */
static void rewind_copy(struct follower *follower, const uint8_t *saved, size_t saved_bytes, const struct lane_id *id)
{
    open_copy(follower);
    struct segment *copy = follower->copy;
    memcpy(copy->object.base + offsetof(struct layout_header, copy), saved + offsetof(struct layout_header, copy), sizeof copy->header->copy);
    memcpy(copy->object.base + LAYOUT_HEADER_BYTES, saved + LAYOUT_HEADER_BYTES, saved_bytes - LAYOUT_HEADER_BYTES);
    memset(copy->redo, 0, 4096);
    stepper_forget();
    stepper_watch(&copy->header->copy, sizeof copy->header->copy);
    stepper_watch(copy->redo, 1024);
    stepper_watch(copy->bytes + PLACE, 100);
    stepper_watch(copy->bytes + 3000, 16);
    stepper_watch(&copy->preserve.writes[PLACE / PAGE_BYTES], 2 * sizeof(struct layout_writes));
    stepper_watch(&copy->sessions.table[id->session].lane[id->lane], sizeof(struct layout_lane));
}

/* Of what is fixed, the bytes that records change. */
static bool is_same(const struct segment *copy, const uint8_t *saved, size_t saved_bytes)
{
    const struct layout_fixed *fixed = &copy->header->fixed;
    static const enum layout_kind kinds[] = {LAYOUT_DATA, LAYOUT_WRITES, LAYOUT_TRANSACTIONS};
    bool same = true;
    for (size_t i = 0; i < sizeof kinds / sizeof kinds[0]; i++) {
        const struct layout_section *section = layout_section(fixed->section, fixed->section_count, kinds[i]);
        MC_ASSERT(section->offset + section->bytes <= saved_bytes);
        same &= memcmp(copy->object.base + section->offset, saved + section->offset, section->bytes) == 0;
    }
    return same;
}

static void records_are_whole_wherever_it_is_killed(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct lane_id id = txn_open(segment, 1);
    struct lane_view view;
    uint8_t answer[100];
    struct txn_item list[] = {READ(0, 90), WRITE(PLACE, 60, "sixty bytes that lie on both sides of the border of a stripe"), WRITE(3000, 13, "thirteenbytes")};
    struct segment_items items = ITEMS(list, answer);
    DONE(segment_write(segment, 0, 0, 10, "0123456789", true));
    follower_take_all(follower);
    size_t fixed_bytes = (size_t)(follower->copy->redo - follower->copy->object.base);
    uint8_t *before = malloc(fixed_bytes);
    assert_non_null(before);
    memcpy(before, follower->copy->object.base, fixed_bytes);
    DONE(txn_execute(segment, 0, &id, &items, &view));
    DONE(segment_write(segment, 0, 3002, 5, "later", true));

    struct view what = {.follower = follower};
    what.bytes = segment_changes_get(segment, follower->applied, 1 << 20, &what.records);
    int absent = 0, there = 0, changes = 1;
    for (enum step_end end = STEP_CHANGES_REACHED; end == STEP_CHANGES_REACHED; changes++) {
        uint64_t reign;
        rewind_copy(follower, before, fixed_bytes, &id);
        end = stepper_run_and_kill(stepper_fork(act_apply, &what), changes, NULL, NULL);
        assert_int_not_equal(end, STEP_BROKEN);
        open_copy(follower);
        bool is_there = segment_applied(follower->copy, &reign) != follower->applied;
        if (!is_there && (there || !is_same(follower->copy, before, fixed_bytes)))
            fail_msg("there in part when killed at change %d", changes);
        absent += !is_there;
        there += is_there;
        act_apply(&what); /* what is there already is skipped */
        uint64_t applied = follower->applied;
        follower->applied += what.bytes;
        follower_assert_equal(follower);
        follower->applied = applied;
    }
    print_message("killed at %d points: %d times absent, %d times there\n", changes - 2, absent, there - 1);
    assert_true(absent > 5 && there > 10);
    free(before);
}

/* Checksums change no bytes, but stand in the same records. */
static void checksums_are_whole_wherever_it_is_killed(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct view what = {.follower = follower};
    struct err err;
    int changes = 1;
    follower_take_all(follower);
    assert_int_equal(segment_fill_compare(segment, 1, 0, segment_stripes(segment), &err), MCOMP_OK);
    what.bytes = segment_changes_get(segment, follower->applied, 1 << 20, &what.records);
    assert_true(what.bytes > 0);
    for (enum step_end end = STEP_CHANGES_REACHED; end == STEP_CHANGES_REACHED; changes++) {
        uint64_t reign;
        atomic_store(&follower->copy->header->copy.record, follower->applied);
        memset(follower->copy->redo, 0, 4096);
        stepper_forget();
        stepper_watch(&follower->copy->header->copy, sizeof follower->copy->header->copy);
        stepper_watch(follower->copy->redo, 1024);
        end = stepper_run_and_kill(stepper_fork(act_apply, &what), changes, NULL, NULL);
        assert_int_not_equal(end, STEP_BROKEN);
        open_copy(follower);
        uint64_t applied = segment_applied(follower->copy, &reign);
        assert_true(applied == follower->applied || applied == follower->applied + what.bytes);
    }
    assert_true(changes > 5);
}

static int setup(void **state)
{
    return stepper_setup() == 0 ? follower_setup(state) : -1;
}

static int teardown(void **state)
{
    stepper_teardown();
    return follower_teardown(state);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test_setup_teardown(records_are_whole_wherever_it_is_killed, setup, teardown),
                                       cmocka_unit_test_setup_teardown(checksums_are_whole_wherever_it_is_killed, setup, teardown)};
    return cmocka_run_group_tests_name("segment-changes-steps", tests, NULL, NULL);
}
