/* SPDX-License-Identifier: Apache-2.0 */
/** Kills a primary at each store of each kind of change, on its first and last writer, and then takes its memory
 *  through the later roles. The memory, the partner and the replayed journal must all match a model. */
#include <stdlib.h>

#include "change_kinds.h"
#include "follower.h"
#include "stepper.h"
#include "storage/segment/internal.h"
#include "storage/segment/redo.h"
#include "tape.h"

#define EPOCH_OF_FIRST_RESYNC UINT64_C(0x1d2c3b4a59687766)
/* Both copies stamp their pages alike, so that a resync can find a changed stripe equal. */
#define STAMP_S 1700000000

/** What the partner has done since the primary was killed. */
enum partner_state { PARTNER_IDLE, PARTNER_REPEATED, PARTNER_NEWER, PARTNER_STATES };

struct pair {
    struct tape *tape;       /* The process that is killed, with its journal. */
    struct fixture *partner; /* The other process. It is never killed. */
    const struct change_kind *kind;
    struct change_target target; /* The change in the process that is killed. */
    uint64_t journal_end;        /* End of that process's journal when it is killed. */
    uint64_t partner_position;   /* Start of the partner's records that it is applying then. */
    bool follower_is_old;        /* The killed process first restarts as release 0.9. */
    uint8_t before[FIXTURE_BYTES], after[FIXTURE_BYTES], partner_data[FIXTURE_BYTES];
};

/* ---- roles ---- */

/** Starts a new process on the memory. */
static void restart(struct pair *pair, bool follows)
{
    struct fixture *fixture = pair->tape->fixture;
    if (fixture->segment)
        tape_sync(pair->tape);
    fixture_close(fixture);
    fixture->options.follow = follows;
    (void)tape_open(pair->tape);
    segment_set_time(fixture->segment, STAMP_S);
    if (!follows)
        tape_fill_gap(pair->tape);
}

static void apply_records(struct follower *follower, uint64_t epoch)
{
    const uint8_t *records;
    struct err err;
    for (size_t bytes;
         (bytes = segment_changes_get(follower->fixture->segment, follower->applied, 1 << 20, &records));) {
        assert_int_equal(segment_apply(follower->copy, epoch, follower->applied, records, bytes, &err), MCOMP_OK);
        follower->applied += bytes;
        segment_changes_drop(follower->fixture->segment, follower->applied);
    }
}

static void resync(struct pair *pair, uint64_t epoch)
{
    struct segment *source = pair->partner->segment;
    struct follower follower = {.fixture = pair->partner,
                                .copy = pair->tape->fixture->segment,
                                .applied = segment_changes_end(source),
                                .was_corrupted = true};
    struct err err;
    segment_changes_drop(source, follower.applied);
    segment_follow(follower.copy, epoch, follower.applied);
    segment_resync_begin(source);
    assert_int_equal(segment_resync_checksums(source, 99, 0, segment_stripe_count(source), &err), MCOMP_OK);
    apply_records(&follower, epoch);
    for (uint32_t stripe; segment_pop_mismatches(follower.copy, &stripe, 1) == 1;)
        segment_resync_stripe(source, stripe);
    segment_record_sessions(source);
    segment_resync_end(source);
    apply_records(&follower, epoch);
    if (epoch == FOLLOWER_EPOCH)
        follower_assert_equal(&follower);
}

/* ---- the kill ---- */

static void write_ranges(struct segment *segment, uint32_t writer, const uint8_t *data)
{
    DONE(segment_write(segment, writer, CHANGE_NEAR, CHANGE_NEAR_BYTES, data + CHANGE_NEAR, true));
    DONE(segment_write(segment, writer, CHANGE_FAR, CHANGE_FAR_BYTES, data + CHANGE_FAR, true));
}

static void fill_ranges(uint8_t *data, int byte)
{
    memset(data + CHANGE_NEAR, byte, CHANGE_NEAR_BYTES);
    memset(data + CHANGE_FAR, byte, CHANGE_FAR_BYTES);
}

static struct change_target get_partner_target(const struct pair *pair)
{
    return (struct change_target){.segment = pair->partner->segment, .id = pair->target.id};
}

/** Makes both copies equal, with the process that will be killed as the primary. That process has been a follower
 *  before, so its memory has the traces of both roles. */
static void begin_change(struct pair *pair, const struct change_kind *kind, uint32_t writer)
{
    struct fixture *fixture = pair->tape->fixture;
    struct segment *partner = pair->partner->segment;
    if (txn_prepared(partner) > 0)
        txn_decide(partner, 0, &pair->target.id, false);
    const struct lane_id id = txn_open(partner, 1);
    fixture->options.writers = FIXTURE_WRITERS;
    restart(pair, true);
    resync(pair, EPOCH_OF_FIRST_RESYNC);
    restart(pair, false);

    pair->kind = kind;
    pair->target = (struct change_target){fixture->segment, writer, id};
    fill_ranges(pair->before, 'b');
    /* After a follower of 0.9, only a change by the first writer shows that the memory has served again. */
    write_ranges(fixture->segment, pair->follower_is_old ? 0 : writer, pair->before);
    write_ranges(partner, 0, pair->before);
    if (kind->begin) {
        const struct change_target partner_target = get_partner_target(pair);
        kind->begin(&pair->target);
        kind->begin(&partner_target);
    }
    memcpy(pair->partner_data, pair->before, FIXTURE_BYTES);
    memcpy(pair->after, pair->before, FIXTURE_BYTES);
    kind->model(pair->after);
    tape_compact(pair->tape);
    pair->journal_end = pair->tape->synced;
}

/** Watches all that the change stores in shared memory, at `base`. */
static void watch(const struct pair *pair, const uint8_t *base)
{
    const struct segment *segment = pair->tape->fixture->segment;
    const uint8_t *own = segment->object.base, *redo = (const uint8_t *)redo_of(segment, pair->target.writer);
    const struct lane_id *id = &pair->target.id;
    const struct {
        const void *start;
        size_t bytes;
    } windows[] = {{segment->stripes, FIXTURE_STRIPES * sizeof(struct stripe)},
                   {segment->bytes + CHANGE_NEAR, CHANGE_NEAR_BYTES / 2},
                   {segment->bytes + CHANGE_NEAR + CHANGE_NEAR_BYTES / 2, CHANGE_NEAR_BYTES / 2},
                   {segment->bytes + CHANGE_FAR, CHANGE_FAR_BYTES},
                   {segment->preserve.writes, FIXTURE_BYTES / PAGE_BYTES / 2 * sizeof(struct layout_writes)},
                   {&segment->preserve.writes[CHANGE_FAR / PAGE_BYTES], sizeof(struct layout_writes)},
                   {redo, 256},
                   {redo + segment->redo_stride - sizeof(struct redo_lane), sizeof(struct redo_lane)},
                   {&segment->sessions.table[id->session].lane[id->lane], sizeof(struct layout_lane)}};
    stepper_forget();
    for (size_t i = 0; i < sizeof windows / sizeof *windows; i++)
        stepper_watch(base + ((const uint8_t *)windows[i].start - own), windows[i].bytes);
}

static void act_change(void *arg)
{
    const struct pair *pair = arg;
    pair->kind->act(&pair->target);
}

/** Returns the number of states in which a kill can leave the memory. */
static size_t collect_kills(struct pair *pair)
{
    watch(pair, pair->target.segment->object.base);
    size_t count = stepper_collect(pair->tape->fixture, act_change, pair);
    assert_true(count > 5);
    return count;
}

/** Puts the memory and the journal back as a kill left them. */
static void put_back(struct pair *pair, size_t state)
{
    fixture_close(pair->tape->fixture);
    stepper_put_back(state);
    pair->tape->synced = pair->journal_end;
}

/** A short run checks only the last writer, and a share of the states. */
static bool is_full_run(void)
{
    return fixture_rounds(2) == 2;
}

static bool is_sampled(size_t state, size_t rotation)
{
    return is_full_run() || (state + 2 * rotation) % 11 == 0;
}

/* ---- the paths through the roles ---- */

static void assert_memory(const struct pair *pair, const uint8_t *model, size_t state)
{
    if (memcmp(pair->tape->fixture->segment->bytes, model, FIXTURE_BYTES) != 0)
        fail_msg("%s on writer %u, killed in state %zu: the memory differs from the model", pair->kind->name,
                 pair->target.writer, state);
}

/** Restarts the killed process as a follower, resyncs it if `resyncs`, and lets it take over. The variant selects
 *  another number of writers or, after a follower of 0.9, a further restart as a follower. */
static void follow_and_take_over(struct pair *pair, bool resyncs, bool is_variant)
{
    pair->tape->fixture->options.writers = FIXTURE_WRITERS - (is_variant && !pair->follower_is_old);
    if (pair->follower_is_old)
        setenv("MCOMP_TEST_DEFECT", "REDO_OUTLIVES_RESYNC", 1);
    restart(pair, true);
    if (resyncs)
        resync(pair, FOLLOWER_EPOCH);
    if (pair->follower_is_old)
        unsetenv("MCOMP_TEST_DEFECT");
    if (pair->follower_is_old && is_variant)
        restart(pair, true);
    restart(pair, false);
}

/** Checks a takeover without a resync. Returns true if the change has taken effect. */
static bool check_all_or_nothing(struct pair *pair, size_t state, bool is_variant)
{
    put_back(pair, state);
    follow_and_take_over(pair, false, is_variant);
    struct segment *segment = pair->tape->fixture->segment;
    const struct lane_id *id = &pair->target.id;
    if (txn_prepared(segment) > 0) {
        assert_memory(pair, pair->before, state);
        txn_decide(segment, 0, id, true);
    }
    const struct lane_view view = txn_view(segment, id);
    bool is_done = pair->kind->has_lane ? view.sequence == id->sequence && view.state == LANE_COMMITTED
                                        : memcmp(segment->bytes, pair->before, FIXTURE_BYTES) != 0;
    assert_memory(pair, is_done ? pair->after : pair->before, state);
    /* A follower of 0.9 has erased the marks that show what the journal lacks. */
    if (!pair->follower_is_old)
        tape_assert_replay(pair->tape);
    return is_done;
}

static void check_without_resync(struct pair *pair, size_t count)
{
    for (int variant = 0; variant < 2; variant++) {
        bool was_done = false;
        for (size_t state = 0; state < count; state++) {
            if (!is_sampled(state, (size_t)variant) && state != count - 1)
                continue;
            bool is_done = check_all_or_nothing(pair, state, variant);
            assert_true(is_done || !was_done);
            was_done = is_done;
        }
        assert_true(was_done);
    }
}

static void advance_partner(struct pair *pair, enum partner_state next)
{
    const struct change_target target = get_partner_target(pair);
    if (next == PARTNER_REPEATED) {
        pair->kind->act(&target);
        if (!pair->kind->only_prepares)
            memcpy(pair->partner_data, pair->after, FIXTURE_BYTES);
    } else if (next == PARTNER_NEWER) {
        if (pair->kind->only_prepares)
            txn_decide(target.segment, 0, &target.id, true);
        fill_ranges(pair->partner_data, 'n');
        write_ranges(target.segment, 0, pair->partner_data);
    }
    assert_memory_equal(target.segment->bytes, pair->partner_data, FIXTURE_BYTES);
}

static void check_with_resync(struct pair *pair, size_t count)
{
    for (enum partner_state partner = PARTNER_IDLE; partner < PARTNER_STATES; partner++) {
        advance_partner(pair, partner);
        for (size_t run = 0; run < 2 * count; run++) {
            size_t state = run / 2;
            if (!is_sampled(state, 2 * partner + run % 2))
                continue;
            put_back(pair, state);
            follow_and_take_over(pair, true, run % 2);
            assert_memory(pair, pair->partner_data, state);
            assert_int_equal(txn_prepared(pair->tape->fixture->segment), txn_prepared(pair->partner->segment));
            if (!pair->follower_is_old)
                tape_assert_replay(pair->tape);
        }
    }
}

static void kill_in_each_change(struct pair *pair, void (*check)(struct pair *pair, size_t count))
{
    size_t states = 0;
    for (size_t i = 0; i < 2 * change_kind_count; i += is_full_run() ? 1 : 2) {
        begin_change(pair, &change_kinds[i / 2], i % 2 ? 0 : FIXTURE_WRITERS - 1);
        size_t count = collect_kills(pair);
        check(pair, count);
        states += count;
    }
    print_message("killed in %zu states\n", states);
}

static void takeover_without_resync_has_all_or_nothing(void **state)
{
    kill_in_each_change(*state, check_without_resync);
}

static void takeover_after_resync_has_the_partners_data(void **state)
{
    kill_in_each_change(*state, check_with_resync);
}

static void check_both_paths(struct pair *pair, size_t count)
{
    check_without_resync(pair, count);
    check_with_resync(pair, count);
}

static void old_record_is_finished_only_without_resync(void **state)
{
    struct pair *pair = *state;
    pair->follower_is_old = true;
    kill_in_each_change(pair, check_both_paths);
}

/* ---- a kill in the middle of an update that the backup computes ---- */

#define ROW_BYTES 4096u
#define ROWS 3u

/** Adds 1 to three words in each of three rows, after a write to the first row. */
static void write_and_update(struct segment *segment, uint8_t *model)
{
    static const uint64_t one = 1, words[] = {ROWS, ROW_BYTES, 3, sizeof one};
    struct axes axes;
    assert_null(axes_parse(&axes, (const uint8_t *)words, 4, 0, sizeof one));
    const struct numeric_update update = {UPDATE_ADD, NUMBER_INT64, NUMBER_INT64, (const uint8_t *)&one,
                                          sizeof one, .axes = &axes};
    const struct txn_item row = {.address = CHANGE_NEAR, .length = axes.extent, .repeats = 1, .kind = TXN_ITEM_UPDATE};
    const struct lane_id id = txn_open(segment, 1);
    uint8_t answer[UPDATE_ANSWER_BYTES];
    struct segment_items items = {.items = &row, .count = 1, .answer = answer, .update = &update};
    struct lane_view view;
    DONE(segment_write(segment, 0, CHANGE_NEAR, 1, "w", true));
    segment_changes_allow_updates(segment, true);
    DONE(txn_execute(segment, 0, &id, &items, &view));
    assert_int_equal(segment_changes_updates_end(segment), segment_changes_end(segment));
    model[CHANGE_NEAR] = 'w';
    for (size_t i = 0; i < (size_t)3 * ROWS; i++)
        model[CHANGE_NEAR + i / 3 * ROW_BYTES + i % 3 * sizeof one]++;
}

static void act_apply(void *arg)
{
    const struct pair *pair = arg;
    const uint8_t *records;
    struct err err;
    size_t bytes = segment_changes_get(pair->partner->segment, pair->partner_position, 1 << 20, &records);
    MC_ASSERT(segment_apply(pair->tape->fixture->segment, FOLLOWER_EPOCH, pair->partner_position, records, bytes,
                            &err) == MCOMP_OK);
}

static void killed_backup_computes_an_update_once(void **state)
{
    struct pair *pair = *state;
    restart(pair, true);
    resync(pair, FOLLOWER_EPOCH);
    tape_sync(pair->tape);
    pair->journal_end = pair->tape->synced;
    pair->partner_position = segment_changes_end(pair->partner->segment);
    pair->kind = &(const struct change_kind){.name = "logged update"};
    write_and_update(pair->partner->segment, pair->after);
    const struct segment *copy = pair->tape->fixture->segment;
    stepper_forget();
    stepper_watch(&copy->header->copy, sizeof copy->header->copy);
    stepper_watch(copy->redo, sizeof(uint32_t));
    for (size_t row = 0; row < ROWS; row++)
        stepper_watch(copy->bytes + CHANGE_NEAR + row * ROW_BYTES, 3 * sizeof(uint64_t));
    size_t count = stepper_collect(pair->tape->fixture, act_apply, pair);
    assert_true(count > 2 * ROWS);
    for (size_t i = 0; i < count; i++) {
        put_back(pair, i);
        restart(pair, true);
        act_apply(pair);
        restart(pair, false);
        assert_memory(pair, pair->after, i);
        tape_assert_replay(pair->tape);
    }
}

/* ---- a kill in the middle of a write ---- */

/** Leaves the segment closed, with a valid redo record of the last writer whose write is half stored. */
static void kill_in_write(struct pair *pair)
{
    struct fixture *fixture = pair->tape->fixture;
    begin_change(pair, &change_kinds[2], FIXTURE_WRITERS - 1);
    size_t count = collect_kills(pair);
    fixture_map(fixture);
    watch(pair, fixture->map);
    for (size_t state = 0; memcmp(fixture_data(fixture), pair->before, FIXTURE_BYTES) == 0 || state == 0; state++) {
        assert_true(state < count);
        put_back(pair, state);
    }
    assert_memory_not_equal(fixture_data(fixture), pair->after, FIXTURE_BYTES);
}

static void act_follow(void *arg)
{
    const struct pair *pair = arg;
    pair->tape->fixture->options.follow = true;
    fixture_open(pair->tape->fixture);
}

static void follower_can_be_killed_while_it_recovers(void **state)
{
    struct pair *pair = *state;
    kill_in_write(pair);
    size_t count = stepper_collect(pair->tape->fixture, act_follow, pair);
    assert_true(count > 5);
    for (size_t i = 0; i < count; i++)
        assert_true(check_all_or_nothing(pair, i, i % 2));
}

static void damaged_follower_needs_a_resync(void **state)
{
    struct pair *pair = *state;
    struct fixture *fixture = pair->tape->fixture;
    kill_in_write(pair);
    fixture_record(fixture, FIXTURE_WRITERS - 1)->range[0].offset = UINT64_MAX;
    fixture_open_fails(fixture, MCOMP_DATA_LOSS, "redo record", "may be the last copy", NULL);
    restart(pair, true);
    assert_true(segment_is_resyncing(fixture->segment));
    advance_partner(pair, PARTNER_REPEATED);
    resync(pair, FOLLOWER_EPOCH);
    restart(pair, false);
    assert_memory(pair, pair->after, 0);
    tape_assert_replay(pair->tape);
}

static bool has_stale_redo(const struct fixture *fixture)
{
    struct segment_found found;
    struct err err;
    assert_int_equal(segment_find(fixture->grid, fixture->options.node, &found, &err), MCOMP_OK);
    return found.has_stale_redo;
}

static void record_of_an_old_follower_is_reported(void **state)
{
    struct pair *pair = *state;
    struct fixture *fixture = pair->tape->fixture;
    kill_in_write(pair);
    assert_false(has_stale_redo(fixture));
    setenv("MCOMP_TEST_DEFECT", "REDO_OUTLIVES_RESYNC", 1);
    restart(pair, true);
    resync(pair, FOLLOWER_EPOCH);
    unsetenv("MCOMP_TEST_DEFECT");
    assert_true(has_stale_redo(fixture));
    restart(pair, true);
    assert_false(has_stale_redo(fixture));
}

static void follower_frees_preserved_pages(void **state)
{
    struct pair *pair = *state;
    struct fixture *fixture = pair->tape->fixture;
    fixture_cut(fixture, 256);
    write_ranges(fixture->segment, 0, pair->before);
    assert_true(segment_preserved_bytes(fixture->segment) > 0);
    restart(pair, true);
    assert_int_equal(segment_preserved_bytes(fixture->segment), 0);
}

static int setup(void **state)
{
    struct pair *pair = *state = calloc(1, sizeof *pair);
    struct err err;
    if (!pair || stepper_setup() != 0 || tape_setup((void **)&pair->tape) != 0 ||
        fixture_setup_open((void **)&pair->partner) != 0 ||
        segment_changes_open(pair->partner->segment, FOLLOWER_RING_BYTES, NULL, &err) != MCOMP_OK)
        return -1;
    pair->tape->fixture->options.copies = true;
    segment_set_time(pair->partner->segment, STAMP_S);
    (void)segment_changes_start(pair->partner->segment, true);
    return 0;
}

static int teardown(void **state)
{
    struct pair *pair = *state;
    stepper_teardown();
    int status = tape_teardown((void **)&pair->tape) | fixture_teardown((void **)&pair->partner);
    free(pair);
    return status;
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(takeover_without_resync_has_all_or_nothing, setup, teardown),
        cmocka_unit_test_setup_teardown(takeover_after_resync_has_the_partners_data, setup, teardown),
        cmocka_unit_test_setup_teardown(old_record_is_finished_only_without_resync, setup, teardown),
        cmocka_unit_test_setup_teardown(killed_backup_computes_an_update_once, setup, teardown),
        cmocka_unit_test_setup_teardown(follower_can_be_killed_while_it_recovers, setup, teardown),
        cmocka_unit_test_setup_teardown(damaged_follower_needs_a_resync, setup, teardown),
        cmocka_unit_test_setup_teardown(record_of_an_old_follower_is_reported, setup, teardown),
        cmocka_unit_test_setup_teardown(follower_frees_preserved_pages, setup, teardown)};
    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    return cmocka_run_group_tests_name("segment-role-steps", tests, NULL, NULL);
}
