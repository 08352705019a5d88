/* SPDX-License-Identifier: Apache-2.0 */
/** A follower's journal, fed with the records of a scripted primary. Wherever the power fails, it must replay to a
 *  state that the node really had. */
#include <errno.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "base/clock.h"
#include "server/journal/comparison.h"
#include "server/journal/follower.h"
#include "server/recovery/node_state.h"
#include "server/replication/backup_journal.h"
#include "server/request/feed.h"
#include "storage/segment/changes/journaled.h"
#include "storage/segment/changes/notes.h"
#include "storage/segment/changes/record_ranges.h"
#include "storage/segment/internal.h"

#include "actor.h"
#include "txn.h"

#define STRIPES (FIXTURE_STRIPES + 1)
#define EPOCH 7u
#define HISTORY 0x4849u
#define START_LSN 1000000u
#define SPARE_BYTES (UINT64_C(4) << 20) /* journal space that can be used before the follower wants a checkpoint */
#define TIMEOUT_NS UINT64_C(240000000000)
#define LONG_BYTES (150u << 10) /* a transaction of this size is stored in the overflow area */

#define CHECK(call)                                   \
    do {                                              \
        if ((call) != MCOMP_OK)                       \
            fail_msg("%s: %s", #call, env->err.text); \
    } while (0)

struct env {
    struct fixture *fixture;
    struct segment *primary, *copy;
    struct segment_options options; /* of the copy */
    struct config config;
    struct persistent_state state;
    struct backup_journal journal;
    char directory[64];
    sem_t changed;
    struct err err;
    uint64_t sent; /* the primary's records before this position were delivered or dropped */
    bool is_linked;
    bool differs[STRIPES];
    uint8_t image[FIXTURE_BYTES]; /* result of the last replay() */
    uint8_t old[FIXTURE_BYTES];   /* what the journal gave before the resync */
};

static struct changes_ring ring;

/* ---- the disk: syncs take no time, and can fail ---- */

static _Atomic bool syncs_fail;

int __wrap_fdatasync(int fd);
int __wrap_fsync(int fd);

int __wrap_fdatasync(int fd UNUSED)
{
    errno = EIO;
    return atomic_load(&syncs_fail) ? -1 : 0;
}

int __wrap_fsync(int fd UNUSED)
{
    return 0;
}

/* ---- the follower ---- */

static void changed_cb(void *arg)
{
    sem_post(arg);
}

static struct journal_follower_status status_of(const struct env *env)
{
    return journal_follower_get_status(env->journal.node.writer);
}

/** Waits until the journal has all records, or fails. */
static void wait_for_sync(struct env *env)
{
    uint64_t until_ns = clock_mono_ns() + TIMEOUT_NS;
    journal_follower_wake(env->journal.node.writer);
    while (status_of(env).unsynced_bytes > 0 && !journal_writer_refuses_changes(env->journal.node.writer)) {
        const struct timespec until = {.tv_sec = time(NULL) + 1};
        assert_true(clock_mono_ns() < until_ns);
        (void)sem_timedwait(&env->changed, &until);
    }
}

/** Starts the follower's process, which replays its journal if it must. */
static void start_follower(struct env *env, bool is_equal)
{
    struct journal_replay_progress progress = {0};
    struct node_journal loaded = {.replay = &progress};
    comparison_init(&env->config, 1, true, NULL, NULL);
    node_state_open(&env->state, &env->config, 1 | STATE_FILE_SECOND);
    CHECK(node_journal_load(&loaded, &env->config, &env->options, &env->state, &env->err));
    CHECK(backup_journal_prepare(&env->journal, &env->options, &env->err));
    CHECK(segment_open(&env->copy, &env->options, &env->err));
    CHECK(backup_journal_start(&env->journal, env->copy, is_equal, &env->err));
}

static void stop_follower(struct env *env)
{
    env->is_linked = false;
    backup_journal_close(&env->journal);
    node_state_close(&env->state);
    segment_close(env->copy);
    env->copy = NULL;
    atomic_store(&syncs_fail, false);
}

static void cut_power(struct env *env)
{
    stop_follower(env);
    CHECK(segment_remove(env->fixture->grid, 1 | SEGMENT_SECOND, &env->err));
    start_follower(env, false);
}

/** Replaces the follower's journal with a new one, as after 'mcompd --salvage-journal'. Its memory stays. */
static void lose_journal(struct env *env)
{
    stop_follower(env);
    CHECK(node_journal_remove(&env->config, 1 | JOURNAL_SECOND, &env->err));
    CHECK(node_state_replace_journal(&env->state, 0, &env->err));
    start_follower(env, false);
}

/* ---- the link ---- */

/** Delivers the primary's new records if the link is up, and drops them. */
static void deliver(struct env *env)
{
    Mcomp__Copies__V1__Records message = MCOMP__COPIES__V1__RECORDS__INIT;
    const uint8_t *records;
    uint32_t stripe;
    message.reign = EPOCH;
    message.records.len = segment_changes_get(env->primary, env->sent, SIZE_MAX, &records);
    message.committed = START_LSN + env->sent;
    if (env->is_linked && message.records.len > 0) {
        CHECK(backup_journal_receive(&env->journal, &message, &env->err));
        CHECK(segment_apply(env->copy, EPOCH, env->sent, records, message.records.len, &env->err));
        while (segment_pop_mismatches(env->copy, &stripe, 1) == 1)
            env->differs[stripe] = true;
        wait_for_sync(env);
    }
    env->sent += message.records.len;
    segment_changes_drop(env->primary, env->sent);
}

static void shake_hands(struct env *env, uint64_t start_lsn)
{
    Mcomp__Copies__V1__Records message = MCOMP__COPIES__V1__RECORDS__INIT;
    Mcomp__Copies__V1__JournalStart start = MCOMP__COPIES__V1__JOURNAL_START__INIT;
    start.history = HISTORY;
    start.start_lsn = start_lsn;
    message.reign = EPOCH;
    message.journal = &start;
    /* as the backup, so that earlier disk errors do not count */
    CHECK(backup_journal_connect(&env->journal, &message, true, &env->err));
}

static void connect_anew(struct env *env)
{
    Mcomp__Copies__V1__Records message = MCOMP__COPIES__V1__RECORDS__INIT;
    shake_hands(env, START_LSN);
    message.reign = EPOCH;
    message.anew = true;
    message.first = segment_changes_start(env->primary, false);
    assert_int_equal(message.first, env->sent);
    segment_follow(env->copy, EPOCH, message.first);
    CHECK(backup_journal_receive(&env->journal, &message, &env->err));
    wait_for_sync(env);
    memset(env->differs, 0, sizeof env->differs);
    env->is_linked = true;
}

/* ---- the primary ---- */

static void write_word(struct env *env, uint32_t stripe, uint64_t word)
{
    DONE(segment_write(env->primary, 0, (uint64_t)stripe * STRIPE_BYTES + word % 16 * 8, sizeof word, &word, true));
    deliver(env);
}

/** Undoes all writes to a stripe without a record, as if the node had a new primary that never got them. */
static void forget_stripe(struct env *env, uint32_t stripe)
{
    memset(env->primary->bytes + (uint64_t)stripe * STRIPE_BYTES, 0, PAGE_BYTES);
    memset(&env->primary->preserve.writes[stripe * (STRIPE_BYTES / PAGE_BYTES)], 0, sizeof(struct layout_writes));
}

#define CHECKPOINT_STEPS (STRIPES + 2)

static void checkpoint_step(struct env *env, uint32_t step)
{
    if (step == 0) {
        segment_note_record(env->primary, SEGMENT_NOTE_CHECKPOINT_START, 0);
    } else if (step <= STRIPES) {
        (void)segment_journal_record_base_stripe(env->primary, step - 1);
        segment_note_record(env->primary, SEGMENT_NOTE_CHECKPOINT_PROGRESS, step);
    } else {
        segment_record_sessions(env->primary);
        segment_journal_record_header(env->primary);
        segment_note_record(env->primary, SEGMENT_NOTE_CHECKPOINT_END, 0);
    }
    deliver(env);
}

#define RESYNC_STEPS (STRIPES + 2)

static void resync_step(struct env *env, uint32_t step)
{
    if (step == 0) {
        segment_resync_begin(env->primary);
        CHECK(segment_resync_checksums(env->primary, 99, 0, STRIPES, &env->err));
    } else if (step <= STRIPES && env->differs[step - 1]) {
        segment_resync_stripe(env->primary, step - 1);
    } else if (step > STRIPES) {
        segment_record_sessions(env->primary);
        segment_resync_end(env->primary);
    }
    deliver(env);
}

static void run_steps(struct env *env, void (*step)(struct env *env, uint32_t step), uint32_t first, uint32_t end)
{
    while (first < end)
        step(env, first++);
}

static void resync(struct env *env)
{
    connect_anew(env);
    if (!status_of(env).has_checkpoint)
        run_steps(env, checkpoint_step, 0, CHECKPOINT_STEPS);
    run_steps(env, resync_step, 0, RESYNC_STEPS);
}

/* ---- what a power cut would leave ---- */

static void store_cb(void *arg, const struct change_range *range, const uint8_t *data,
                     const struct logged_update *update UNUSED)
{
    struct env *env = arg;
    uint64_t offset = range->offset - env->primary->recorder->data_offset;
    if (offset < FIXTURE_BYTES)
        memcpy(env->image + offset, data, range->length);
}

/** Replays the journal into env->image. Returns false if it has no checkpoint. */
static bool replay(struct env *env)
{
    char name[JOURNAL_NAME_BYTES];
    struct journal *file;
    struct journal_block block;
    memset(env->image, 0, sizeof env->image);
    if (journal_open_at_time(&file, env->directory, journal_name(name, env->config.grid, 1 | JOURNAL_SECOND),
                             UINT64_MAX, &env->err) == MCOMP_NOT_FOUND)
        return false;
    assert_non_null(file);
    for (bool end = false; !end;) {
        CHECK(journal_read(file, &block, &end, &env->err));
        if (!end)
            CHECK(record_ranges_visit(block.records, block.bytes, store_cb, env, &env->err));
    }
    journal_close(file);
    return true;
}

static bool replays_to(struct env *env, const uint8_t *data)
{
    return replay(env) && memcmp(env->image, data, FIXTURE_BYTES) == 0;
}

static void assert_in_sync(struct env *env)
{
    const struct journal_stamp stamp = journal_writer_get_stamp(env->journal.node.writer);
    assert_true(memcmp(env->copy->bytes, env->primary->bytes, FIXTURE_BYTES) == 0);
    assert_true(replays_to(env, env->primary->bytes));
    assert_int_equal(stamp.history, HISTORY);
    assert_int_equal(stamp.lsn, START_LSN + env->sent);
}

/* ---- setup: the follower is in sync, and stripes 0 and 1 have data ---- */

static int setup(void **state)
{
    struct env *env = *state = calloc(1, sizeof *env);
    snprintf(env->directory, sizeof env->directory, "/var/tmp/mcomp-follower-XXXXXX"); /* /tmp may be in memory */
    if (fixture_setup_open((void **)&env->fixture) != 0 || !mkdtemp(env->directory))
        return -1;
    struct config *config = &env->config;
    *config = (struct config){
        .nodes = 3, .copies = 2, .segment_size = FIXTURE_BYTES, .server.max_message = FIXTURE_REDO_BYTES};
    config->journal.mode = CONFIG_JOURNAL_ALWAYS;
    config->journal.bytes = 2 * feed_capacity(config) + 3 * FIXTURE_BYTES + SPARE_BYTES;
    snprintf(config->grid, sizeof config->grid, "%s", env->fixture->grid);
    snprintf(config->state, sizeof config->state, "%s", env->directory);
    snprintf(config->journal.directory, sizeof config->journal.directory, "%s", env->directory);
    if (!ring.memory)
        CHECK(changes_ring_open(&ring, feed_capacity(config), &env->err));
    env->primary = env->fixture->segment;
    segment_set_time(env->primary, 1); /* so that a repeated write gives the same counters */
    CHECK(segment_changes_open(env->primary, UINT64_C(4) << 20, NULL, &env->err));
    segment_notes_enable(env->primary);
    segment_changes_record_all(env->primary, true);
    (void)segment_changes_start(env->primary, true);
    env->options = env->fixture->options;
    env->options.second = env->options.copies = env->options.follow = env->options.journal = true;
    env->options.record_bytes = changes_record_max(FIXTURE_REDO_BYTES);
    sem_init(&env->changed, 0, 0);
    env->journal = (struct backup_journal){
        .config = config, .state = &env->state, .ring = &ring, .changed = changed_cb, .arg = &env->changed};
    write_word(env, 0, 1);
    write_word(env, 1, 2);
    start_follower(env, false);
    resync(env);
    memcpy(env->old, env->primary->bytes, FIXTURE_BYTES);
    return 0;
}

static int teardown(void **state)
{
    struct env *env = *state;
    struct fixture *fixture = env->fixture;
    stop_follower(env);
    bool failed = segment_remove(fixture->grid, 1 | SEGMENT_SECOND, &env->err) != MCOMP_OK;
    failed |= node_journal_remove(&env->config, 1 | JOURNAL_SECOND, &env->err) != MCOMP_OK;
    failed |= state_file_remove(env->directory, fixture->grid, 1 | STATE_FILE_SECOND, &env->err) != MCOMP_OK ||
              rmdir(env->directory) != 0;
    sem_destroy(&env->changed);
    free(env);
    return failed | fixture_teardown((void **)&fixture);
}

/* ---- tests ---- */

static void restart_gets_only_the_stripes_that_changed(void **state)
{
    struct env *env = *state;
    assert_in_sync(env);
    cut_power(env);
    write_word(env, 1, 3);
    resync(env);
    for (uint32_t stripe = 0; stripe < STRIPES; stripe++)
        assert_int_equal(env->differs[stripe], stripe == 1);
    assert_in_sync(env);
}

static void old_data_stays_replayable_until_the_resync_ends(void **state)
{
    struct env *env = *state;
    env->is_linked = false;
    write_word(env, 0, 3);
    write_word(env, 2, 4);
    connect_anew(env);
    const struct journal_stamp stamp = journal_writer_get_stamp(env->journal.node.writer);
    run_steps(env, resync_step, 0, RESYNC_STEPS - 1); /* each step waits for a sync, as the primary's ring does */
    assert_true(replays_to(env, env->old));
    assert_int_equal(journal_writer_get_stamp(env->journal.node.writer).lsn, stamp.lsn);
    Mcomp__Copies__V1__JournalReport report;
    /* else a long resync would fill the ring */
    assert_int_equal(backup_journal_report(&env->journal, env->sent, false, &report)->synced, env->sent);

    stop_follower(env);
    start_follower(env, false);
    assert_false(segment_is_resyncing(env->copy)); /* the half-resynced memory was replaced by a replay */
    assert_true(memcmp(env->copy->bytes, env->old, FIXTURE_BYTES) == 0);
    resync(env);
    assert_in_sync(env);
}

static void stripe_that_only_the_memory_has_is_sent_again(void **state)
{
    struct env *env = *state;
    atomic_store(&syncs_fail, true);
    write_word(env, 1, 3);
    stop_follower(env);
    start_follower(env, false);
    connect_anew(env);
    write_word(env, 1, 4); /* this does not give the journal the rest of the stripe */
    run_steps(env, resync_step, 0, RESYNC_STEPS);
    assert_in_sync(env);
}

static void new_journal_lacks_all_that_the_memory_has(void **state)
{
    struct env *env = *state;
    write_word(env, 2, 3);
    forget_stripe(env, 2);
    lose_journal(env);
    connect_anew(env);
    assert_true(status_of(env).wants_checkpoint && !status_of(env).has_checkpoint);
    run_steps(env, checkpoint_step, 0, CHECKPOINT_STEPS);
    env->is_linked = false;
    write_word(env, 2, 3); /* the client repeats its write, so both memories are equal by chance */
    resync(env);
    assert_in_sync(env);
}

static void checkpoint_without_its_start_is_not_used(void **state)
{
    struct env *env = *state;
    lose_journal(env);
    run_steps(env, checkpoint_step, 0, 2);
    connect_anew(env);
    run_steps(env, checkpoint_step, 2, CHECKPOINT_STEPS);
    assert_false(replay(env));
    assert_true(status_of(env).wants_checkpoint);
    checkpoint_step(env, 0);
    assert_false(status_of(env).wants_checkpoint);
    run_steps(env, checkpoint_step, 1, CHECKPOINT_STEPS);
    assert_true(replays_to(env, env->primary->bytes));
}

static void checkpoint_inside_a_gap_waits_for_its_end(void **state)
{
    struct env *env = *state;
    env->is_linked = false;
    write_word(env, 0, 3);
    connect_anew(env);
    run_steps(env, checkpoint_step, 0, CHECKPOINT_STEPS);
    assert_true(replays_to(env, env->old));
    run_steps(env, resync_step, 0, RESYNC_STEPS);
    assert_in_sync(env);
}

static uint64_t base_position(struct env *env)
{
    char name[JOURNAL_NAME_BYTES];
    struct journal *file;
    CHECK(journal_open_at_time(&file, env->directory, journal_name(name, env->config.grid, 1 | JOURNAL_SECOND),
                               UINT64_MAX, &env->err));
    uint64_t position = journal_get_info(file)->base.position;
    journal_close(file);
    return position;
}

/** Interrupts a checkpoint after stripe 0 by a switch of roles, and resumes it at `stripe`. Returns true if the
 *  follower has used it. */
static bool resume_after_switch(struct env *env, uint32_t stripe)
{
    uint64_t before = base_position(env);
    run_steps(env, checkpoint_step, 0, 2);
    write_word(env, 3, stripe);
    stop_follower(env);
    start_follower(env, true);
    segment_follow_in_sync(env->copy, EPOCH);
    shake_hands(env, START_LSN + env->sent);
    wait_for_sync(env);
    atomic_store(&env->copy->header->copy.record, env->sent); /* the scripted primary does not restart its positions */
    env->is_linked = true;
    segment_note_record(env->primary, SEGMENT_NOTE_CHECKPOINT_START, stripe);
    run_steps(env, checkpoint_step, stripe + 1, CHECKPOINT_STEPS);
    assert_in_sync(env);
    return base_position(env) != before;
}

static void resumed_checkpoint_is_used_if_no_stripe_is_missing(void **state)
{
    assert_true(resume_after_switch(*state, 1));
    assert_false(resume_after_switch(*state, 2));
}

static void resync_keeps_prepared_transactions_in_the_journal(void **state)
{
    struct env *env = *state;
    struct lane_id id = txn_open(env->primary, 1);
    struct txn_item write[] = {WRITE(0, LONG_BYTES, actor_data)};
    struct segment_items items = ITEMS(write, NULL);
    struct lane_view view;
    DONE(txn_prepare(env->primary, 0, &id, &items, &view));
    deliver(env);
    lose_journal(env);
    connect_anew(env);
    run_steps(env, checkpoint_step, 0, CHECKPOINT_STEPS);
    resync_step(env, 0);
    cut_power(env);
    stop_follower(env);
    env->options.follow = false;
    CHECK(segment_open(&env->copy, &env->options, &env->err));
    assert_int_equal(txn_prepared(env->copy), 1);
}

/* Each block takes a page, so a follower that syncs more often than its primary runs out of space sooner. */
static void short_blocks_make_it_want_a_checkpoint(void **state)
{
    struct env *env = *state;
    for (uint64_t word = 0; !status_of(env).wants_checkpoint; word++) {
        assert_true(word <= SPARE_BYTES / PAGE_BYTES);
        write_word(env, 0, word);
    }
    run_steps(env, checkpoint_step, 0, CHECKPOINT_STEPS);
    assert_false(status_of(env).wants_checkpoint);
    assert_in_sync(env);
}

/** Ends the link in one of the ways that a follower can fail, and connects again. */
static void fail_and_reconnect(struct env *env, uint64_t *random)
{
    uint64_t how = fixture_random(random) % 5;
    uint32_t stripe = (uint32_t)(fixture_random(random) % STRIPES);
    if (how == 0) {
        atomic_store(&syncs_fail, true);
        write_word(env, stripe, 5);
        stop_follower(env);
        start_follower(env, false);
    } else if (how == 1) {
        cut_power(env);
    } else if (how == 2) {
        lose_journal(env);
    }
    env->is_linked = false;
    if (fixture_random(random) % 2)
        forget_stripe(env, stripe);
    write_word(env, (uint32_t)(fixture_random(random) % STRIPES), fixture_random(random) % 3);
    connect_anew(env);
}

static void journal_always_replays_to_a_state_of_the_node(void **state)
{
    struct env *env = *state;
    uint64_t random = 42;
    uint32_t checkpoint = 0, resynced = RESYNC_STEPS;
    bool is_incremental = false;
    /* a block whose sync has failed is replayed only until the next one overwrites it */
    static uint8_t synced[FIXTURE_BYTES];
    for (uint32_t round = fixture_rounds(1000); round > 0; round--) {
        uint64_t choice = fixture_random(&random) % 24;
        if (choice == 0) {
            (void)replay(env);
            memcpy(synced, env->image, sizeof synced);
            fail_and_reconnect(env, &random);
            is_incremental = status_of(env).has_checkpoint;
            resynced = 0;
        } else if (choice < 6) {
            write_word(env, (uint32_t)(fixture_random(&random) % STRIPES), fixture_random(&random) % 3);
        } else if (choice < 15 && resynced < RESYNC_STEPS && status_of(env).has_checkpoint) {
            resync_step(env, resynced++);
        } else {
            checkpoint_step(env, checkpoint);
            checkpoint = (checkpoint + 1) % CHECKPOINT_STEPS;
        }
        if (choice == 0 && replay(env))
            memcpy(env->old, env->image, FIXTURE_BYTES);
        if (resynced == RESYNC_STEPS)
            assert_in_sync(env);
        else if (status_of(env).has_checkpoint)
            assert_true(is_incremental ? replays_to(env, env->old) || replays_to(env, synced)
                                       : replays_to(env, env->primary->bytes));
    }
}

int main(int argc, char **argv)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(restart_gets_only_the_stripes_that_changed, setup, teardown),
        cmocka_unit_test_setup_teardown(old_data_stays_replayable_until_the_resync_ends, setup, teardown),
        cmocka_unit_test_setup_teardown(stripe_that_only_the_memory_has_is_sent_again, setup, teardown),
        cmocka_unit_test_setup_teardown(new_journal_lacks_all_that_the_memory_has, setup, teardown),
        cmocka_unit_test_setup_teardown(checkpoint_without_its_start_is_not_used, setup, teardown),
        cmocka_unit_test_setup_teardown(checkpoint_inside_a_gap_waits_for_its_end, setup, teardown),
        cmocka_unit_test_setup_teardown(resumed_checkpoint_is_used_if_no_stripe_is_missing, setup, teardown),
        cmocka_unit_test_setup_teardown(resync_keeps_prepared_transactions_in_the_journal, setup, teardown),
        cmocka_unit_test_setup_teardown(short_blocks_make_it_want_a_checkpoint, setup, teardown),
        cmocka_unit_test_setup_teardown(journal_always_replays_to_a_state_of_the_node, setup, teardown),
    };
    if (argc > 1)
        cmocka_set_test_filter(argv[1]);
    actor_init_data();
    int failed = cmocka_run_group_tests(tests, NULL, NULL);
    changes_ring_close(&ring);
    return failed;
}
