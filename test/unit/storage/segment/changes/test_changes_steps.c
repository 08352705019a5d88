/* SPDX-License-Identifier: Apache-2.0 */
/** Kills a backup at every store to shared memory while it applies change records. The next server must find all of
 *  them applied or none, and continue. */
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "follower.h"
#include "storage/segment/internal.h"
#include "stepper.h"
#include "txn.h"

#define OFFSET (STRIPE_BYTES - 10)

struct record_batch {
    struct follower *follower;
    const uint8_t *records;
    size_t bytes;
};

static void act_apply(void *arg)
{
    struct record_batch *batch = arg;
    struct err err;
    if (segment_apply(batch->follower->copy, FOLLOWER_EPOCH, batch->follower->applied, batch->records, batch->bytes,
                      &err) != MCOMP_OK)
        _exit(1);
}

static void open_copy(struct follower *follower)
{
    struct err err;
    segment_close(follower->copy);
    assert_int_equal(segment_open(&follower->copy, &follower->options, &err), MCOMP_OK);
}

/* Restores the copy from `saved`, and clears its redo record so that the stepper sees every store to it. */
static void rewind_copy(struct follower *follower, const uint8_t *saved, size_t saved_bytes, const struct lane_id *id)
{
    open_copy(follower);
    struct segment *copy = follower->copy;
    memcpy(copy->object.base + offsetof(struct layout_header, copy), saved + offsetof(struct layout_header, copy),
           sizeof copy->header->copy);
    memcpy(copy->object.base + LAYOUT_HEADER_BYTES, saved + LAYOUT_HEADER_BYTES, saved_bytes - LAYOUT_HEADER_BYTES);
    memset(copy->redo, 0, 4096);
    stepper_forget();
    stepper_watch(&copy->header->copy, sizeof copy->header->copy);
    stepper_watch(copy->redo, 1024);
    stepper_watch(copy->bytes + OFFSET, 100);
    stepper_watch(copy->bytes + 3000, 16);
    stepper_watch(&copy->preserve.writes[OFFSET / PAGE_BYTES], 2 * sizeof(struct layout_writes));
    stepper_watch(&copy->sessions.table[id->session].lane[id->lane], sizeof(struct layout_lane));
}

/* Returns true if the sections that records can change are equal to `saved`. */
static bool matches_saved(const struct segment *copy, const uint8_t *saved, size_t saved_bytes)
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

static void applying_records_is_crash_atomic(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct lane_id id = txn_open(segment, 1);
    struct lane_view view;
    uint8_t answer[100];
    struct txn_item list[] = {READ(0, 90),
                              WRITE(OFFSET, 60, "sixty bytes that lie on both sides of the border of a stripe"),
                              WRITE(3000, 13, "thirteenbytes")};
    struct segment_items items = ITEMS(list, answer);
    DONE(segment_write(segment, 0, 0, 10, "0123456789", true));
    follower_consume_all(follower);
    size_t fixed_bytes = (size_t)(follower->copy->redo - follower->copy->object.base);
    uint8_t *before = malloc(fixed_bytes);
    assert_non_null(before);
    memcpy(before, follower->copy->object.base, fixed_bytes);
    DONE(txn_execute(segment, 0, &id, &items, &view));
    DONE(segment_write(segment, 0, 3002, 5, "later", true));

    struct record_batch batch = {.follower = follower};
    batch.bytes = segment_changes_get(segment, follower->applied, 1 << 20, &batch.records);
    int absent = 0, present = 0, changes = 1;
    for (enum step_end end = STEP_CHANGES_REACHED; end == STEP_CHANGES_REACHED; changes++) {
        uint64_t reign;
        rewind_copy(follower, before, fixed_bytes, &id);
        end = stepper_run_and_kill(stepper_fork(act_apply, &batch), changes, NULL, NULL);
        assert_int_not_equal(end, STEP_BROKEN);
        open_copy(follower);
        bool is_present = segment_applied_position(follower->copy, &reign) != follower->applied;
        if (!is_present && (present || !matches_saved(follower->copy, before, fixed_bytes)))
            fail_msg("there in part when killed at change %d", changes);
        absent += !is_present;
        present += is_present;
        act_apply(&batch); /* records that were already applied are skipped */
        uint64_t applied = follower->applied;
        follower->applied += batch.bytes;
        follower_assert_equal(follower);
        follower->applied = applied;
    }
    print_message("killed at %d points: %d times absent, %d times there\n", changes - 2, absent, present - 1);
    assert_true(absent > 5 && present > 10);
    free(before);
}

/* Checksums change no data, but are carried in the same stream. */
static void applying_checksums_is_crash_atomic(void **state)
{
    struct follower *follower = *state;
    struct segment *segment = follower->fixture->segment;
    struct record_batch batch = {.follower = follower};
    struct err err;
    int changes = 1;
    follower_consume_all(follower);
    assert_int_equal(segment_resync_checksums(segment, 1, 0, segment_stripe_count(segment), &err), MCOMP_OK);
    batch.bytes = segment_changes_get(segment, follower->applied, 1 << 20, &batch.records);
    assert_true(batch.bytes > 0);
    for (enum step_end end = STEP_CHANGES_REACHED; end == STEP_CHANGES_REACHED; changes++) {
        uint64_t reign;
        atomic_store(&follower->copy->header->copy.record, follower->applied);
        memset(follower->copy->redo, 0, 4096);
        stepper_forget();
        stepper_watch(&follower->copy->header->copy, sizeof follower->copy->header->copy);
        stepper_watch(follower->copy->redo, 1024);
        end = stepper_run_and_kill(stepper_fork(act_apply, &batch), changes, NULL, NULL);
        assert_int_not_equal(end, STEP_BROKEN);
        open_copy(follower);
        uint64_t applied = segment_applied_position(follower->copy, &reign);
        assert_true(applied == follower->applied || applied == follower->applied + batch.bytes);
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
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(applying_records_is_crash_atomic, setup, teardown),
        cmocka_unit_test_setup_teardown(applying_checksums_is_crash_atomic, setup, teardown)};
    return cmocka_run_group_tests_name("segment-changes-steps", tests, NULL, NULL);
}
