/* SPDX-License-Identifier: Apache-2.0 */
/** Kills a server at every store to a journaled segment. The next server must record everything that the journal is
 *  missing, even if it is killed too and a third one takes over. */
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "storage/segment/internal.h"
#include "storage/segment/txn/fast_step.h"
#include "stepper.h"
#include "tape.h"
#include "txn.h"

#define OFFSET (STRIPE_BYTES - 10) /* writes here cross a stripe boundary */
#define FAR (3u * STRIPE_BYTES + 3000)

static struct lane_id id;

static void no_setup(struct segment *segment)
{
    (void)segment;
}

static void write_range(struct segment *segment)
{
    DONE(segment_write(segment, 1, OFFSET, 60, "sixty bytes that lie on both sides of the border of a stripe", true));
}

static void write_word(struct segment *segment)
{
    const uint64_t word = 0x1111111111111111u;
    DONE(segment_write(segment, 1, FAR, sizeof word, &word, true));
}

static struct segment_items build_items(struct txn_item list[3], uint8_t *answer)
{
    list[0] = (struct txn_item)WRITE(OFFSET, 13, "thirteenbytes");
    list[1] = (struct txn_item)WRITE(FAR, 3, "far");
    list[2] = (struct txn_item)READ(0, 90);
    return (struct segment_items){.items = list, .count = 3, .answer = answer};
}

static void execute(struct segment *segment)
{
    struct txn_item list[3];
    struct lane_view view;
    uint8_t answer[100];
    struct segment_items items = build_items(list, answer);
    DONE(txn_execute(segment, 1, &id, &items, &view));
}

static void commit_fast_step(struct segment *segment, const struct lane_id *lane, const char *text)
{
    uint8_t reply[FAST_REPLY_BYTES] = {0};
    const struct step_store store = {FAR, strlen(text), text};
    struct fast_step step;
    memcpy(reply, store.data, store.length);
    segment_session_lock(segment, lane->session);
    MC_ASSERT(fast_step_begin(&step, segment, 1, FAR));
    fast_step_commit(&step, lane, &store, 1, reply);
    fast_step_end(&step);
    segment_session_unlock(segment, lane->session);
}

static void first_fast_step(struct segment *segment)
{
    commit_fast_step(segment, &id, "a longer reply");
    id.sequence++;
}

static void second_fast_step(struct segment *segment)
{
    commit_fast_step(segment, &id, "short");
}

static void prepare(struct segment *segment)
{
    struct txn_item list[3];
    struct lane_view view;
    uint8_t answer[100];
    struct segment_items items = build_items(list, answer);
    DONE(txn_prepare(segment, 1, &id, &items, &view));
}

static void commit(struct segment *segment)
{
    txn_decide(segment, 1, &id, true);
}

static const struct scenario {
    const char *name;
    void (*begin)(struct segment *segment);
    void (*act)(struct segment *segment);
} scenarios[] = {{"write", no_setup, write_range}, {"write of a word", no_setup, write_word},
                 {"execute", no_setup, execute},   {"prepare", no_setup, prepare},
                 {"commit", prepare, commit},      {"fast step", first_fast_step, second_fast_step}};

struct scenario_run {
    struct tape *tape;
    const struct scenario *scenario;
};

static void act_scenario(void *arg)
{
    struct scenario_run *run = arg;
    run->scenario->act(run->tape->fixture->segment);
}

static void watch(const struct segment *segment)
{
    stepper_forget();
    stepper_watch(&segment->header->copy, sizeof segment->header->copy);
    stepper_watch(segment->stripes, FIXTURE_STRIPES * sizeof(struct stripe));
    stepper_watch(segment->bytes + OFFSET, 100);
    stepper_watch(segment->bytes + FAR, 16);
    stepper_watch(segment->redo + segment->redo_stride, 512);
    stepper_watch(&segment->sessions.table[id.session].lane[id.lane], sizeof(struct layout_lane));
}

/* Sets up the scenario's initial state and syncs it to the journal. */
static void start_scenario(struct tape *tape, const struct scenario *scenario)
{
    struct segment *segment = tape->fixture->segment;
    id = txn_open(segment, 1);
    DONE(segment_write(segment, 0, OFFSET - 5, 10, "0123456789", true));
    DONE(segment_write(segment, 0, FAR, 10, "0123456789", true));
    scenario->begin(segment);
    tape_sync(tape);
    tape->end = tape->synced;
}

/* Reopens the segment, commits any prepared transaction and writes a new base. */
static void finish_scenario(struct tape *tape)
{
    (void)tape_open(tape);
    tape_fill_gap(tape);
    if (txn_prepared(tape->fixture->segment) > 0)
        txn_decide(tape->fixture->segment, 1, &id, true);
    tape_compact(tape);
}

/* Recovers as the next server would, and verifies the journal. Returns the number of stripes that were missing from
 * it. */
static uint32_t open_and_compare(struct tape *tape)
{
    uint32_t lacking = tape_open(tape);
    tape_fill_gap(tape);
    tape_assert_replay(tape);
    fixture_close(tape->fixture);
    return lacking;
}

static void journal_catches_up_after_kill_at_any_point(void **state)
{
    struct tape *tape = *state;
    for (size_t i = 0; i < sizeof scenarios / sizeof scenarios[0]; i++) {
        struct scenario_run run = {.tape = tape, .scenario = &scenarios[i]};
        uint32_t lacked = 0;
        start_scenario(tape, run.scenario);
        watch(tape->fixture->segment);
        size_t count = stepper_collect(tape->fixture, act_scenario, &run);
        fixture_close(tape->fixture);
        for (size_t at = 0; at < count; at++) {
            stepper_put_back(at);
            uint32_t lacking = open_and_compare(tape);
            lacked += lacking > 0;
            assert_true(lacking <= 3);
        }
        print_message("%s: killed at %lu points, of which %u left stripes that the journal lacked\n",
                      run.scenario->name, (unsigned long)count, lacked);
        assert_true(count > 5 && (lacked > 3 || run.scenario->act == prepare));
        finish_scenario(tape);
    }
}

/* ---- a second kill, during recovery ---- */

static void act_next_server(void *arg)
{
    struct scenario_run *run = arg;
    (void)tape_open(run->tape);
}

/* Watches the same ranges through the fixture's own mapping, because the segment is closed. */
static void watch_closed(const struct fixture *fixture, const struct layout_header *header)
{
    stepper_forget();
    stepper_watch(&header->copy, sizeof header->copy);
    stepper_watch(fixture_stripes(fixture), FIXTURE_STRIPES * sizeof(struct stripe));
    stepper_watch(fixture_data(fixture) + OFFSET, 100);
    stepper_watch(fixture_data(fixture) + FAR, 16);
}

static void journal_catches_up_after_kill_during_recovery(void **state)
{
    struct tape *tape = *state;
    /* an interrupted write, and an interrupted commit */
    static const struct scenario *const both[] = {&scenarios[0], &scenarios[4]};
    for (size_t i = 0; i < 2; i++) {
        struct scenario_run run = {.tape = tape, .scenario = both[i]};
        size_t points = 0;
        enum step_end end = STEP_CHANGES_REACHED;
        for (int changes = 1; end == STEP_CHANGES_REACHED; changes += 3) {
            start_scenario(tape, run.scenario);
            watch(tape->fixture->segment);
            end = stepper_run_and_kill(stepper_fork(act_scenario, &run), changes, NULL, NULL);
            assert_int_not_equal(end, STEP_BROKEN);
            struct layout_header *header = fixture_map(tape->fixture);
            uint8_t *killed = malloc(tape->fixture->map_bytes); /* saved because closing the segment modifies it */
            memcpy(killed, tape->fixture->map, tape->fixture->map_bytes);
            fixture_close(tape->fixture);
            memcpy(tape->fixture->map, killed, tape->fixture->map_bytes);
            free(killed);
            watch_closed(tape->fixture, header);
            size_t count = stepper_collect(tape->fixture, act_next_server, &run);
            fixture_unmap(tape->fixture);
            for (size_t at = 0; at < count; at++) {
                stepper_put_back(at);
                (void)open_and_compare(tape);
            }
            points += count;
            finish_scenario(tape);
        }
        print_message("%s: killed again at %lu points\n", run.scenario->name, (unsigned long)points);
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
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(journal_catches_up_after_kill_at_any_point, setup, teardown),
        cmocka_unit_test_setup_teardown(journal_catches_up_after_kill_during_recovery, setup, teardown)};
    return cmocka_run_group_tests_name("segment-journaled-steps", tests, NULL, NULL);
}
