/* SPDX-License-Identifier: Apache-2.0 */
/** Generates segment-v1: a segment of release 0.1 (commit 4b86369) whose server was killed in the middle of a write and
 *  of a commit. To regenerate it, run this in a built working tree of that commit:
 *
 *      gcc -std=gnu11 -D_GNU_SOURCE -Iinclude -Isrc -Itest/unit/storage/segment -o make segment_v1.c \
 *          test/unit/storage/segment/{fixture,stepper}.c \
 *          build/release/src/storage/libmcomp_segment.a build/release/src/base/libmcomp_base.a -lcmocka -lpthread &&
 *          ./make >segment-v1
 *
 *  The file holds the nonzero ranges of the shared memory object, each as offset (u64), length (u64) and data.
 *  test/unit/storage/segment/test_format.c checks its contents. */
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include "stepper.h"
#include "txn.h"

#define PART_BYTES 64u

static struct fixture *fixture;
static struct lane_id killed;

static void write_pattern(uint64_t offset, uint64_t length)
{
    uint8_t data[PAGE_BYTES];
    for (uint64_t i = 0; i < length; i++)
        data[i] = (uint8_t)((offset + i) * 7 + (offset + i) / 251);
    DONE(segment_write(fixture->segment, 0, offset, length, data));
}

static void write_and_die(void *arg)
{
    char data[300];
    (void)arg;
    memset(data, 'w', sizeof data);
    DONE(segment_write(fixture->segment, 1, 3 * STRIPE_BYTES - 100, sizeof data, data));
}

static void commit_and_die(void *arg)
{
    (void)arg;
    txn_decide(fixture->segment, 2, &killed, true);
}

/** Runs the action in a child process, and kills the child when the segment first changes at `offset`. */
static void kill_at(void (*act)(void *), uint64_t offset)
{
    stepper_forget();
    stepper_watch(fixture_data(fixture) + offset, 64);
    MC_ASSERT(stepper_run_and_kill(stepper_fork(act, NULL), 1, NULL, NULL) == STEP_CHANGES_REACHED);
}

static void fill(void)
{
    char data[200], found[16];
    uint64_t word;
    struct lane_view view;
    for (uint64_t page = 0; page < 2; page++)
        write_pattern(page * PAGE_BYTES, PAGE_BYTES);
    write_pattern(STRIPE_BYTES - 100, 200);
    write_pattern(FIXTURE_BYTES - 1000, 1000);
    for (int i = 0; i < 3; i++)
        DONE(segment_add(fixture->segment, 0, 12288, 5, &word));

    segment_set_max_round(fixture->segment, 77);
    fixture_cut(fixture, 77);
    segment_capture_end(fixture->segment, 77);

    struct lane_id executed = txn_open(fixture->segment, 1), prepared = txn_open(fixture->segment, 2),
                   aborted = txn_open(fixture->segment, 4);
    struct txn_item list[] = {READ(0, 16), WRITE(16384, 8, "executed")};
    struct segment_items items = ITEMS(list, found);
    DONE(txn_execute(fixture->segment, 0, &executed, &items, &view));
    memset(data, 'p', sizeof data);
    txn_prepare_write(fixture->segment, &prepared, 2 * STRIPE_BYTES - 50, 100, data, LANE_REASON_NONE);
    txn_prepare_write(fixture->segment, &aborted, 20480, 100, data, LANE_REASON_NONE);
    txn_decide(fixture->segment, 0, &aborted, false);
    killed = txn_open(fixture->segment, 3);
    memset(data, 'c', sizeof data);
    txn_prepare_write(fixture->segment, &killed, 24576, sizeof data, data, LANE_REASON_NONE);
}

static void print_parts(void)
{
    static const uint8_t zeros[PART_BYTES];
    for (uint64_t at = 0; at < fixture->map_bytes;) {
        uint64_t end = at;
        while (end < fixture->map_bytes && memcmp(fixture->map + end, zeros, PART_BYTES) != 0)
            end += PART_BYTES;
        const uint64_t part[2] = {at, end - at};
        if (end > at &&
            (fwrite(part, sizeof part, 1, stdout) != 1 || fwrite(fixture->map + at, end - at, 1, stdout) != 1))
            _exit(1);
        at = end > at ? end : at + PART_BYTES;
    }
}

int main(void)
{
    void *state;
    if (stepper_setup() != 0 || fixture_setup(&state) != 0)
        return 1;
    fixture = state;
    fixture->options.writers = 3;
    fixture->options.redo_bytes = PAGE_BYTES;
    fixture_open(fixture);
    fixture_map(fixture);
    fill();
    kill_at(write_and_die, 3 * STRIPE_BYTES - 100);
    kill_at(commit_and_die, 24576);
    print_parts();
    return fflush(stdout) == 0 ? fixture_teardown(&state) : 1;
}
