/* SPDX-License-Identifier: Apache-2.0 */
/** SIGKILL at every instruction that changes the shared memory of a segment with a journal: the next server records all that the journal lacks. It is killed,
 *  too, and the one after it still finds the same. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "storage/segment/internal.h"
#include "stepper.h"
#include "tape.h"
#include "txn.h"

#define PLACE (STRIPE_BYTES - 10) /* on both sides of the border of a stripe */
#define FAR (3u * STRIPE_BYTES + 3000)

static struct lane_id id;

static void nothing(struct segment *segment)
{
    (void)segment;
}

static void write_range(struct segment *segment)
{
    DONE(segment_write(segment, 1, PLACE, 60, "sixty bytes that lie on both sides of the border of a stripe", true));
}

static void write_word(struct segment *segment)
{
    const uint64_t word = 0x1111111111111111u;
    DONE(segment_write(segment, 1, FAR, sizeof word, &word, true));
}

static struct segment_items items_of(struct txn_item list[3], uint8_t *answer)
{
    list[0] = (struct txn_item)WRITE(PLACE, 13, "thirteenbytes");
    list[1] = (struct txn_item)WRITE(FAR, 3, "far");
    list[2] = (struct txn_item)READ(0, 90);
    return (struct segment_items){.items = list, .count = 3, .answer = answer};
}

static void execute(struct segment *segment)
{
    struct txn_item list[3];
    struct lane_view view;
    uint8_t answer[100];
    struct segment_items items = items_of(list, answer);
    DONE(txn_execute(segment, 1, &id, &items, &view));
}

static void prepare(struct segment *segment)
{
    struct txn_item list[3];
    struct lane_view view;
    uint8_t answer[100];
    struct segment_items items = items_of(list, answer);
    DONE(txn_prepare(segment, 1, &id, &items, &view));
}

static void commit(struct segment *segment)
{
    txn_decide(segment, 1, &id, true);
}

static const struct story {
    const char *name;
    void (*begin)(struct segment *segment);
    void (*act)(struct segment *segment);
} stories[] = {{"write", nothing, write_range}, {"write of a word", nothing, write_word}, {"execute", nothing, execute}, {"prepare", nothing, prepare},
               {"commit", prepare, commit}};

struct view {
    struct tape *tape;
    const struct story *story;
};

static void act_story(void *arg)
{
    struct view *view = arg;
    view->story->act(view->tape->fixture->segment);
}

static void watch(const struct segment *segment)
{
    stepper_forget();
    stepper_watch(&segment->header->copy, sizeof segment->header->copy);
    stepper_watch(segment->stripes, FIXTURE_STRIPES * sizeof(struct stripe));
    stepper_watch(segment->bytes + PLACE, 100);
    stepper_watch(segment->bytes + FAR, 16);
    stepper_watch(segment->redo + segment->redo_stride, 512);
    stepper_watch(&segment->sessions.table[id.session].lane[id.lane], sizeof(struct layout_lane));
}

/* The node as it is before the story, and a journal that has all of that. */
static void begin_story(struct tape *tape, const struct story *story)
{
    struct segment *segment = tape->fixture->segment;
    id = txn_open(segment, 1);
    DONE(segment_write(segment, 0, PLACE - 5, 10, "0123456789", true));
    DONE(segment_write(segment, 0, FAR, 10, "0123456789", true));
    story->begin(segment);
    tape_sync(tape);
    tape->end = tape->synced;
}

/* All is at rest again, and the segment is open. */
static void end_story(struct tape *tape)
{
    (void)tape_open(tape);
    tape_fill(tape);
    if (txn_prepared(tape->fixture->segment) > 0)
        txn_decide(tape->fixture->segment, 1, &id, true);
    tape_renew(tape);
}

/* As the next server does. */
static uint32_t open_and_compare(struct tape *tape)
{
    uint32_t lacking = tape_open(tape);
    tape_fill(tape);
    tape_assert_replay(tape);
    fixture_close(tape->fixture);
    return lacking;
}

static void journal_gets_all_wherever_the_server_is_killed(void **state)
{
    struct tape *tape = *state;
    for (size_t i = 0; i < sizeof stories / sizeof stories[0]; i++) {
        struct view view = {.tape = tape, .story = &stories[i]};
        uint32_t lacked = 0;
        begin_story(tape, view.story);
        watch(tape->fixture->segment);
        size_t count = stepper_collect(tape->fixture, act_story, &view);
        fixture_close(tape->fixture);
        for (size_t at = 0; at < count; at++) {
            stepper_put_back(at);
            uint32_t lacking = open_and_compare(tape);
            lacked += lacking > 0;
            assert_true(lacking <= 3);
        }
        print_message("%s: killed at %lu points, of which %u left stripes that the journal lacked\n", view.story->name, (unsigned long)count, lacked);
        assert_true(count > 5 && (lacked > 3 || view.story->act == prepare));
        end_story(tape);
    }
}

/* ---- the next server is killed, too ---- */

static void act_next_server(void *arg)
{
    struct view *view = arg;
    (void)tape_open(view->tape);
}

/* The same windows, in a mapping of our own: the segment is closed. */
static void watch_closed(const struct fixture *fixture, const struct layout_header *header)
{
    stepper_forget();
    stepper_watch(&header->copy, sizeof header->copy);
    stepper_watch(fixture_stripes(fixture), FIXTURE_STRIPES * sizeof(struct stripe));
    stepper_watch(fixture_data(fixture) + PLACE, 100);
    stepper_watch(fixture_data(fixture) + FAR, 16);
}

static void nothing_is_forgotten_when_the_next_server_is_killed(void **state)
{
    struct tape *tape = *state;
    static const struct story *const both[] = {&stories[0], &stories[4]}; /* stripes that are being written, and a decided transaction */
    for (size_t i = 0; i < 2; i++) {
        struct view view = {.tape = tape, .story = both[i]};
        size_t points = 0;
        enum step_end end = STEP_CHANGES_REACHED;
        for (int changes = 1; end == STEP_CHANGES_REACHED; changes += 3) {
            begin_story(tape, view.story);
            watch(tape->fixture->segment);
            end = stepper_run_and_kill(stepper_fork(act_story, &view), changes, NULL, NULL);
            assert_int_not_equal(end, STEP_BROKEN);
            struct layout_header *header = fixture_map(tape->fixture);
            uint8_t *killed = malloc(tape->fixture->map_bytes); /* to close it changes it */
            memcpy(killed, tape->fixture->map, tape->fixture->map_bytes);
            fixture_close(tape->fixture);
            memcpy(tape->fixture->map, killed, tape->fixture->map_bytes);
            free(killed);
            watch_closed(tape->fixture, header);
            size_t count = stepper_collect(tape->fixture, act_next_server, &view);
            fixture_unmap(tape->fixture);
            for (size_t at = 0; at < count; at++) {
                stepper_put_back(at);
                (void)open_and_compare(tape);
            }
            points += count;
            end_story(tape);
        }
        print_message("%s: killed again at %lu points\n", view.story->name, (unsigned long)points);
        assert_true(points > 10);
    }
}

static int setup(void **state)
{
    return stepper_setup() == 0 ? tape_setup(state) : -1;
}

static int teardown(void **state)
{
    stepper_teardown();
    return tape_teardown(state);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test_setup_teardown(journal_gets_all_wherever_the_server_is_killed, setup, teardown),
                                       cmocka_unit_test_setup_teardown(nothing_is_forgotten_when_the_next_server_is_killed, setup, teardown)};
    return cmocka_run_group_tests_name("segment-journaled-steps", tests, NULL, NULL);
}
