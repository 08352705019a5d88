/* SPDX-License-Identifier: Apache-2.0 */
/** Which entry the council leader proposes, and when. sim_copies checks that these rules are safe over long runs. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "core/council/incarnation.h"
#include "core/council/leader.h"

#define MS 1000000ull
#define TIMEOUT_TICKS 10u /* ticks without a message until a process counts as unresponsive */

struct council {
    struct council_table table;
    struct council_leader *council_leader;
    uint64_t numbers;
    uint64_t start[2];
};

static void start_leader(struct council *council)
{
    council_leader_free(council->council_leader);
    council->council_leader = council_leader_create(2, 100 * MS, TIMEOUT_TICKS * 100 * MS, ++council->numbers << 32);
    assert_non_null(council->council_leader);
}

/** Builds a message with the leader's newest token, which proves that it was sent after all earlier events. */
static struct council_poll_request build_message(struct council *council, enum council_side side,
                                                 enum council_kind wish)
{
    return (struct council_poll_request){.node = 1,
                                         .side = side,
                                         .seen_entry = council->table.row[1].entry,
                                         .proposal = wish,
                                         .start_id = council->start[side],
                                         .has_copy = true,
                                         .token = council_leader_next_token(council->council_leader)};
}

static void deliver(struct council *council, enum council_side side, enum council_kind wish)
{
    struct council_poll_request message = build_message(council, side, wish);
    assert_true(council_leader_record_poll(council->council_leader, &council->table, &message));
}

/** Applies and returns the entry that the leader proposes now. Its kind is COUNCIL_NOTHING if there is none. */
static struct council_entry apply_next(struct council *council)
{
    struct council_entry entry, other;
    if (!council_leader_next_entry(council->council_leader, &council->table, ++council->numbers, &entry))
        return (struct council_entry){.kind = COUNCIL_NOTHING};
    assert_int_equal(entry.node, 1);
    /* only one proposal at a time */
    assert_false(council_leader_next_entry(council->council_leader, &council->table, ++council->numbers, &other));
    assert_true(council_table_apply(&council->table, &entry));
    return entry;
}

static void assert_next(struct council *council, enum council_kind kind, enum council_side side)
{
    struct council_entry entry = apply_next(council);
    assert_int_equal(entry.kind, kind);
    assert_int_equal(entry.side, side);
}

static void assert_nothing(struct council *council)
{
    assert_int_equal(apply_next(council).kind, COUNCIL_NOTHING);
}

static void report_start(struct council *council, enum council_side side, bool has_copy)
{
    council->start[side] = ++council->numbers;
    struct council_poll_request message = build_message(council, side, COUNCIL_START);
    message.has_copy = has_copy;
    assert_true(council_leader_record_poll(council->council_leader, &council->table, &message));
}

/** Returns a council in which the home process is the primary and the second process is its backup. */
static struct council create_paired(void)
{
    struct council council = {0};
    assert_true(council_table_open(&council.table, 2));
    start_leader(&council);
    report_start(&council, COUNCIL_HOME, true);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    report_start(&council, COUNCIL_SECOND, false);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    deliver(&council, COUNCIL_HOME, COUNCIL_BACKUP);
    assert_next(&council, COUNCIL_BACKUP, COUNCIL_HOME);
    deliver(&council, COUNCIL_HOME, COUNCIL_NOTHING);
    deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_nothing(&council);
    return council;
}

static void close_council(struct council *council)
{
    council_leader_free(council->council_leader);
    council_table_close(&council->table);
}

static void tick(struct council *council, unsigned ticks)
{
    while (ticks-- > 0)
        council_leader_tick(council->council_leader);
}

/* ---- both processes have a journal ---- */

#define WAIT_TICKS 300u /* ticks for which a process that has replayed its journal waits for its partner */

static void deliver_replayed(struct council *council, enum council_side side, uint64_t lsn)
{
    struct council_poll_request message = build_message(council, side, COUNCIL_START);
    message.replayed = true;
    message.lsn = lsn;
    assert_true(council_leader_record_poll(council->council_leader, &council->table, &message));
}

static void deliver_loading(struct council *council, enum council_side side, uint64_t progress)
{
    struct council_poll_request message = build_message(council, side, COUNCIL_NOTHING);
    message.loading = progress;
    assert_true(council_leader_record_poll(council->council_leader, &council->table, &message));
}

/** Returns a council whose node had a backup until both processes lost power. */
static struct council create_after_power_cut(void)
{
    struct council council = create_paired();
    start_leader(&council);
    council.start[COUNCIL_HOME] = ++council.numbers;
    council.start[COUNCIL_SECOND] = ++council.numbers;
    return council;
}

static void longer_journal_gets_the_node_in_either_order(void **state UNUSED)
{
    for (uint64_t second_lsn = 99; second_lsn <= 101; second_lsn++) {
        for (enum council_side first = COUNCIL_HOME; first <= COUNCIL_SECOND; first++) {
            const uint64_t lsn[2] = {100, second_lsn};
            struct council council = create_after_power_cut();
            for (unsigned i = 0; i < 4 && council.table.row[1].has_backup; i++) {
                enum council_side side = (first + i) % 2;
                deliver_replayed(&council, side, lsn[side]);
                (void)apply_next(&council);
            }
            assert_false(council.table.row[1].has_backup);
            assert_int_equal(council.table.row[1].side, second_lsn > 100 ? COUNCIL_SECOND : COUNCIL_HOME);
            close_council(&council);
        }
    }
}

/** Lets both processes propose START until the leader has nothing left to decide. */
static void start_both(struct council *council, const struct council_poll_request copy[2])
{
    for (unsigned i = 0; i < 8; i++) {
        struct council_poll_request message = build_message(council, i % 2, COUNCIL_START);
        message.history = copy[i % 2].history;
        message.predecessor = copy[i % 2].predecessor;
        message.lsn = copy[i % 2].lsn;
        message.generation = 2 + message.lsn;
        message.replayed = message.history != 0;
        assert_true(council_leader_record_poll(council->council_leader, &council->table, &message));
        (void)apply_next(council);
    }
}

static void later_history_beats_a_longer_journal(void **state UNUSED)
{
    const struct council_poll_request old = {.history = 7, .lsn = 1000},
                                      later[] = {{.history = 3, .predecessor = 7, .lsn = 10}, {.history = 0}};
    for (unsigned i = 0; i < 4; i++) {
        enum council_side side = i % 2;
        struct council_poll_request copy[2] = {old, old};
        struct council council = create_after_power_cut();
        copy[side] = later[i / 2];
        start_both(&council, copy);
        assert_false(council.table.row[1].has_backup);
        assert_int_equal(council.table.row[1].side, side);
        close_council(&council);
    }
}

static void unrelated_copies_wait_for_a_reset(void **state UNUSED)
{
    const struct council_poll_request copy[2] = {{.history = 7, .lsn = 1000}, {.history = 3, .lsn = 10}};
    for (int is_new_council = 0; is_new_council <= 1; is_new_council++) {
        struct council council = create_after_power_cut();
        struct council_row *row = &council.table.row[1];
        if (is_new_council)
            *row = (struct council_row){0};
        uint64_t epoch = row->primary_epoch;
        start_both(&council, copy);
        tick(&council, 2 * WAIT_TICKS);
        start_both(&council, copy);
        assert_int_equal(row->primary_epoch, epoch);
        assert_int_equal(council_leader_get_obstacle(council.council_leader, 1, row), COUNCIL_UNRELATED_COPIES);
        report_start(&council, COUNCIL_HOME, false);
        assert_int_equal(council_leader_get_obstacle(council.council_leader, 1, row), COUNCIL_NO_OBSTACLE);
        close_council(&council);
    }
}

static void deliver_stopping(struct council *council, enum council_side side, enum council_kind proposal)
{
    struct council_poll_request message = build_message(council, side, proposal);
    message.stopping = true;
    assert_true(council_leader_record_poll(council->council_leader, &council->table, &message));
}

static void stopping_processes_stay_in_sync(void **state UNUSED)
{
    struct council council = create_paired();
    council.start[COUNCIL_SECOND] = ++council.numbers;
    for (unsigned ticks = 0; ticks < 3 * TIMEOUT_TICKS; ticks++) {
        deliver_stopping(&council, COUNCIL_HOME, COUNCIL_SWITCH);
        if (ticks < TIMEOUT_TICKS) /* it exits first */
            deliver_stopping(&council, COUNCIL_SECOND, COUNCIL_START);
        assert_nothing(&council);
        tick(&council, 1);
    }
    assert_int_equal(council_leader_get_obstacle(council.council_leader, 1, &council.table.row[1]),
                     COUNCIL_BOTH_STOPPING);
    council.start[COUNCIL_HOME] = ++council.numbers;
    for (unsigned i = 0; i < 2; i++) { /* it waits for its partner, as after a power cut */
        deliver_replayed(&council, COUNCIL_HOME, 100);
        assert_nothing(&council);
    }
    close_council(&council);
}

static void replayed_process_waits_while_its_partner_advances(void **state UNUSED)
{
    struct council council = create_after_power_cut();
    for (unsigned ticks = 0; ticks < 3 * WAIT_TICKS; ticks++) {
        deliver_loading(&council, COUNCIL_HOME, 1 + (ticks < 2 * WAIT_TICKS ? ticks : 2 * WAIT_TICKS));
        deliver_replayed(&council, COUNCIL_SECOND, 100);
        assert_nothing(&council);
        assert_false(council_leader_is_waiting_for(council.council_leader, 1, COUNCIL_HOME));
        tick(&council, 1);
    }
    assert_nothing(&council);
    deliver_replayed(&council, COUNCIL_SECOND, 100);
    assert_next(&council, COUNCIL_OUT, COUNCIL_HOME);
    close_council(&council);
}

static void serving_process_does_not_wait_for_a_replay(void **state UNUSED)
{
    struct council council = create_paired();
    for (unsigned ticks = 0; ticks < TIMEOUT_TICKS; ticks++) {
        deliver_loading(&council, COUNCIL_HOME, 1 + ticks);
        deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
        tick(&council, 1);
    }
    assert_nothing(&council);
    deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_next(&council, COUNCIL_OUT, COUNCIL_HOME);
    close_council(&council);
}

/* ---- all voters have lost their state ---- */

static struct council create_empty(void)
{
    struct council council = {0};
    assert_true(council_table_open(&council.table, 2));
    start_leader(&council);
    council.start[COUNCIL_HOME] = ++council.numbers;
    council.start[COUNCIL_SECOND] = ++council.numbers;
    return council;
}

/** Reports that a process has started with a copy of the given generation. */
static void report_copy(struct council *council, enum council_side side, uint64_t generation)
{
    struct council_poll_request message = build_message(council, side, COUNCIL_START);
    message.has_copy = generation != COUNCIL_GENERATION_NONE;
    message.generation = generation;
    assert_true(council_leader_record_poll(council->council_leader, &council->table, &message));
}

static void new_council_picks_newer_copy(void **state)
{
    (void)state;
    static const struct {
        uint64_t home, second;
        enum council_side primary;
    } rows[] = {{3, COUNCIL_GENERATION_NONE, COUNCIL_HOME},
                {4, 3, COUNCIL_HOME},
                {3, 4, COUNCIL_SECOND},
                {COUNCIL_GENERATION_NONE, 4, COUNCIL_SECOND}};
    for (unsigned i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct council council = create_empty();
        enum council_side primary = rows[i].primary;
        uint64_t generation = primary == COUNCIL_HOME ? rows[i].home : rows[i].second;
        report_copy(&council, COUNCIL_SECOND, rows[i].second);
        assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
        report_copy(&council, COUNCIL_HOME, rows[i].home);
        assert_nothing(&council); /* the process may have died since */
        assert_true(council_leader_is_waiting_for(council.council_leader, 1, primary));
        report_copy(&council, primary, generation);
        assert_next(&council, COUNCIL_FOUND, primary);
        assert_next(&council, COUNCIL_START, COUNCIL_HOME);
        assert_int_equal(council.table.row[1].side, primary);
        /* ensures that a node that lost its data is never mistaken for a new one */
        assert_true(council.table.row[1].had_backup);
        close_council(&council);
    }
}

static void new_council_waits_for_possibly_newer_copy(void **state)
{
    (void)state;
    struct council council = create_empty();
    report_copy(&council, COUNCIL_HOME, 3);
    assert_nothing(&council);
    tick(&council, 2 * TIMEOUT_TICKS);
    report_copy(&council, COUNCIL_HOME, 3);
    assert_nothing(&council);
    report_copy(&council, COUNCIL_SECOND, COUNCIL_GENERATION_NONE); /* a replacement process, without a copy */
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    report_copy(&council, COUNCIL_HOME, 3);
    assert_nothing(&council);
    report_copy(&council, COUNCIL_HOME, 3);
    assert_next(&council, COUNCIL_FOUND, COUNCIL_HOME);
    close_council(&council);
}

/** The grid looks new, but the second process may be about to start with a copy. */
static void empty_home_process_waits_for_timeout(void **state)
{
    (void)state;
    struct council council = create_empty();
    report_copy(&council, COUNCIL_HOME, COUNCIL_GENERATION_NONE);
    assert_nothing(&council);
    tick(&council, TIMEOUT_TICKS - 1);
    report_copy(&council, COUNCIL_HOME, COUNCIL_GENERATION_NONE);
    assert_nothing(&council);
    tick(&council, 1);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    close_council(&council);
}

static void only_copy_starts_immediately(void **state)
{
    (void)state;
    static const uint64_t generations[] = {0, COUNCIL_GENERATION_ONLY}; /* 0 means unknown */
    for (unsigned i = 0; i < 2; i++) {
        struct council council = create_empty();
        report_copy(&council, COUNCIL_HOME, generations[i]);
        assert_next(&council, COUNCIL_START, COUNCIL_HOME);
        close_council(&council);
    }
}

/* ---- removing processes ---- */

static void unresponsive_process_is_removed(void **state)
{
    (void)state;
    for (unsigned side = 0; side < 2; side++) {
        struct council council = create_paired();
        enum council_side dead = (enum council_side)side, alive = (enum council_side)(1 - side);
        tick(&council, TIMEOUT_TICKS - 1);
        deliver(&council, alive, COUNCIL_NOTHING);
        assert_nothing(&council);
        tick(&council, 1);
        assert_nothing(&council); /* the other process may have just died too */
        assert_true(council_leader_is_waiting_for(council.council_leader, 1, alive));
        assert_false(council_leader_is_waiting_for(council.council_leader, 1, dead));
        deliver(&council, alive, COUNCIL_NOTHING);
        assert_next(&council, COUNCIL_OUT, dead);
        assert_int_equal(council.table.row[1].side, alive);
        tick(&council, 5 * TIMEOUT_TICKS);
        deliver(&council, alive, COUNCIL_NOTHING);
        assert_nothing(&council);
        close_council(&council);
    }
}

/** The sender may have died after sending the message. */
static void delayed_message_does_not_prove_liveness(void **state)
{
    (void)state;
    struct council council = create_paired();
    struct council_poll_request late = build_message(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    report_start(&council, COUNCIL_HOME, true);
    assert_nothing(&council);
    assert_true(council_leader_record_poll(council.council_leader, &council.table, &late));
    assert_nothing(&council);
    deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_SECOND);
    late.proposal = COUNCIL_START; /* from an earlier instance of the process */
    late.start_id = 77;
    assert_false(council_leader_record_poll(council.council_leader, &council.table, &late));
    assert_nothing(&council);
    close_council(&council);
}

static void new_leader_requires_fresh_messages(void **state)
{
    (void)state;
    struct council council = create_paired();
    struct council_poll_request old = build_message(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    start_leader(&council);
    report_start(&council, COUNCIL_HOME, true);
    assert_nothing(&council);
    /* the token is from the previous leader */
    assert_false(council_leader_record_poll(council.council_leader, &council.table, &old));
    assert_nothing(&council);
    deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    close_council(&council);
}

static void restart_without_copy_fails_over_immediately(void **state)
{
    (void)state;
    struct council council = create_paired();
    report_start(&council, COUNCIL_HOME, false);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_SECOND);
    close_council(&council);
}

/** A process that has lost its memory cannot become primary, even if it is responsive. */
static void process_without_copy_is_never_promoted(void **state)
{
    (void)state;
    struct council council = create_paired();
    tick(&council, TIMEOUT_TICKS - 1);
    report_start(&council, COUNCIL_SECOND, false);
    tick(&council, 1); /* the home process is now unresponsive */
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    assert_int_equal(council.table.row[1].side, COUNCIL_HOME);
    close_council(&council);
}

static void primary_is_kept_when_both_restart(void **state)
{
    (void)state;
    struct council council = create_paired();
    report_start(&council, COUNCIL_HOME, true);
    report_start(&council, COUNCIL_SECOND, true);
    assert_nothing(&council);
    uint64_t second = council.start[COUNCIL_SECOND];
    deliver(&council, COUNCIL_HOME, COUNCIL_START);
    deliver(&council, COUNCIL_SECOND, COUNCIL_START);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].start_id[COUNCIL_SECOND], second);
    close_council(&council);
}

static void dead_backup_does_not_block_restart(void **state)
{
    (void)state;
    struct council council = create_paired();
    report_start(&council, COUNCIL_HOME, true);
    tick(&council, TIMEOUT_TICKS - 1);
    deliver(&council, COUNCIL_HOME, COUNCIL_START);
    assert_nothing(&council);
    tick(&council, 1);
    assert_nothing(&council);
    deliver(&council, COUNCIL_HOME, COUNCIL_START);
    assert_next(&council, COUNCIL_OUT, COUNCIL_SECOND);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_HOME);
    close_council(&council);
}

static void latest_start_supersedes_earlier_ones(void **state)
{
    (void)state;
    struct council council = create_paired();
    report_start(&council, COUNCIL_HOME, true);
    assert_nothing(&council);
    report_start(&council, COUNCIL_HOME, true);
    deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_int_equal(apply_next(&council).start_id, council.start[COUNCIL_HOME]);
    deliver(&council, COUNCIL_HOME, COUNCIL_START); /* the process has not seen the entry yet */
    assert_nothing(&council);
    close_council(&council);
}

static void only_primary_can_request_removal(void **state)
{
    (void)state;
    struct council council = create_paired();
    deliver(&council, COUNCIL_SECOND, COUNCIL_OUT);
    deliver(&council, COUNCIL_HOME, COUNCIL_NOTHING);
    deliver(&council, COUNCIL_SECOND, COUNCIL_OUT);
    assert_nothing(&council);
    deliver(&council, COUNCIL_HOME, COUNCIL_OUT);
    assert_nothing(&council);
    deliver(&council, COUNCIL_HOME, COUNCIL_NOTHING); /* the two processes can reach each other again */
    assert_nothing(&council);
    deliver(&council, COUNCIL_HOME, COUNCIL_OUT);
    assert_nothing(&council);
    deliver(&council, COUNCIL_HOME, COUNCIL_OUT);
    assert_next(&council, COUNCIL_OUT, COUNCIL_SECOND);
    close_council(&council);
}

static void switchover_requires_responsive_backup(void **state)
{
    (void)state;
    struct council council = create_paired();
    deliver(&council, COUNCIL_SECOND, COUNCIL_SWITCH);
    assert_nothing(&council);
    deliver(&council, COUNCIL_HOME, COUNCIL_SWITCH);
    assert_nothing(&council);
    deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_next(&council, COUNCIL_SWITCH, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_SECOND);
    assert_true(council.table.row[1].has_backup);
    close_council(&council);
}

static void proposal_based_on_stale_row_is_ignored(void **state)
{
    (void)state;
    struct council council = create_paired();
    struct council_poll_request wish = build_message(&council, COUNCIL_HOME, COUNCIL_BACKUP);
    report_start(&council, COUNCIL_SECOND, true);
    assert_nothing(&council);
    deliver(&council, COUNCIL_HOME, COUNCIL_NOTHING);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    wish.token = council_leader_next_token(council.council_leader);
    assert_true(council_leader_record_poll(council.council_leader, &council.table, &wish));
    assert_nothing(&council);
    wish.seen_entry = council.table.row[1].entry;
    wish.token = council_leader_next_token(council.council_leader);
    assert_true(council_leader_record_poll(council.council_leader, &council.table, &wish));
    assert_next(&council, COUNCIL_BACKUP, COUNCIL_HOME);
    close_council(&council);
}

/** The leader is not told whether a proposal was committed. */
static void lost_proposal_is_retried(void **state)
{
    (void)state;
    struct council council = create_paired();
    struct council_entry entry;
    report_start(&council, COUNCIL_HOME, false);
    assert_true(council_leader_next_entry(council.council_leader, &council.table, 1, &entry));
    assert_false(council_leader_next_entry(council.council_leader, &council.table, 1, &entry));
    council_leader_cancel_entry(council.council_leader, 1);
    assert_true(council_leader_next_entry(council.council_leader, &council.table, 1, &entry));
    tick(&council, TIMEOUT_TICKS);
    assert_false(council_leader_next_entry(council.council_leader, &council.table, 1, &entry));
    tick(&council, 1);
    assert_true(council_leader_next_entry(council.council_leader, &council.table, 1, &entry));
    entry.seen_entry--; /* as if another entry had been committed first */
    assert_false(council_table_apply(&council.table, &entry));
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    close_council(&council);
}

/** The leader itself may have been partitioned, so when the first process returns, the timeout for the other one
 *  restarts. */
static void timeout_restarts_after_both_were_unreachable(void **state)
{
    (void)state;
    struct council council = create_paired();
    tick(&council, 3 * TIMEOUT_TICKS);
    assert_nothing(&council);
    deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_nothing(&council);
    tick(&council, TIMEOUT_TICKS - 1);
    deliver(&council, COUNCIL_HOME, COUNCIL_NOTHING);
    deliver(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    tick(&council, 1);
    assert_nothing(&council);
    close_council(&council);
}

static void unknown_node_is_ignored(void **state)
{
    (void)state;
    struct council council = create_paired();
    struct council_poll_request message = build_message(&council, COUNCIL_HOME, COUNCIL_START);
    message.node = 2;
    council_leader_record_poll(council.council_leader, &council.table, &message);
    assert_nothing(&council);
    close_council(&council);
}

static void report_closed_port(struct council *council, enum council_side side, uint64_t seen_entry)
{
    struct council_poll_request message = build_message(council, side, COUNCIL_NOTHING);
    message.partner_unreachable = true;
    message.seen_entry = seen_entry;
    for (int i = 0; i < 2; i++) { /* a takeover needs a poll after its cause */
        assert_nothing(council);
        message.token = council_leader_next_token(council->council_leader);
        assert_true(council_leader_record_poll(council->council_leader, &council->table, &message));
    }
}

static void unreachable_primary_is_removed(void **state)
{
    struct council council = create_paired();
    uint64_t entry = council.table.row[1].entry;
    (void)state;
    report_closed_port(&council, COUNCIL_HOME, entry);
    report_closed_port(&council, COUNCIL_SECOND, entry - 1);
    report_closed_port(&council, COUNCIL_SECOND, entry);
    assert_next(&council, COUNCIL_OUT, COUNCIL_HOME);
    close_council(&council);
}

/** The table says that the home process is alone, but the second one has served since. */
static void distrusted_table_yields_to_the_newer_copy(void **state)
{
    struct council council = create_paired();
    (void)state;
    report_start(&council, COUNCIL_SECOND, false);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    start_leader(&council);
    council_leader_distrust_table(council.council_leader);
    for (enum council_side side = COUNCIL_HOME; side <= COUNCIL_SECOND; side++) {
        assert_nothing(&council);
        council.start[side] = ++council.numbers;
        struct council_poll_request message = build_message(&council, side, COUNCIL_START);
        message.generation = side == COUNCIL_HOME ? 5 : 8;
        assert_true(council_leader_record_poll(council.council_leader, &council.table, &message));
    }
    assert_next(&council, COUNCIL_BACKUP, COUNCIL_HOME);
    assert_next(&council, COUNCIL_OUT, COUNCIL_HOME);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    assert_int_equal(council.table.row[1].side, COUNCIL_SECOND);
    close_council(&council);
}

/** Returns a recovered council whose table says that the home process is alone. */
static struct council create_distrusted(void)
{
    struct council council = create_paired();
    report_start(&council, COUNCIL_SECOND, false);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    start_leader(&council);
    council_leader_distrust_table(council.council_leader);
    return council;
}

/** Delivers the poll of a process that has restarted, or else has seen `lost_entries` that the table lacks. */
static void report_data(struct council *council, enum council_side side, uint64_t generation, bool has_restarted,
                        uint64_t lost_entries)
{
    council->start[side] = has_restarted ? ++council->numbers : council->start[side];
    struct council_poll_request message = build_message(council, side, has_restarted ? COUNCIL_START : COUNCIL_NOTHING);
    message.seen_entry = has_restarted ? 0 : message.seen_entry + lost_entries;
    message.generation = generation;
    message.has_copy = generation != COUNCIL_GENERATION_NONE;
    assert_true(council_leader_record_poll(council->council_leader, &council->table, &message));
}

static void distrusted_table_promotes_no_copy_that_may_be_stale(void **state)
{
    static const struct {
        uint64_t home, second, lost_entries;
        bool second_has_restarted;
        enum council_side primary;
    } cases[] = {
        {6, 8, 0, true, COUNCIL_SECOND},
        {COUNCIL_GENERATION_NONE, 8, 0, true, COUNCIL_HOME},
        {COUNCIL_GENERATION_NONE, 8, 1, false, COUNCIL_HOME},
        {COUNCIL_GENERATION_NONE, 8, 0, false, COUNCIL_HOME},
        {8, COUNCIL_GENERATION_NONE, 0, true, COUNCIL_HOME},
        {COUNCIL_GENERATION_NONE, COUNCIL_GENERATION_NONE, 0, true, COUNCIL_HOME},
        {0, 8, 0, true, COUNCIL_HOME}, /* an unknown generation may be the higher one */
    };
    (void)state;
    for (size_t i = 0; i < sizeof cases / sizeof *cases; i++) {
        struct council council = create_distrusted();
        report_data(&council, COUNCIL_HOME, cases[i].home, true, 0);
        report_data(&council, COUNCIL_SECOND, cases[i].second, cases[i].second_has_restarted, cases[i].lost_entries);
        for (int entries = 0; apply_next(&council).kind != COUNCIL_NOTHING; entries++)
            assert_true(entries < 4);
        assert_int_equal(council.table.row[1].side, cases[i].primary);
        assert_false(council.table.row[1].has_backup);
        close_council(&council);
    }
}

static void distrusted_table_reports_a_missing_process(void **state)
{
    struct council council = create_distrusted();
    const struct council_row *row = &council.table.row[1];
    (void)state;
    tick(&council, TIMEOUT_TICKS - 1);
    report_data(&council, COUNCIL_HOME, 8, true, 0);
    tick(&council, 1);
    assert_nothing(&council);
    assert_int_equal(council_leader_get_obstacle(council.council_leader, 1, row), COUNCIL_PARTNER_MISSING);
    report_data(&council, COUNCIL_SECOND, COUNCIL_GENERATION_NONE, true, 0);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_int_equal(council_leader_get_obstacle(council.council_leader, 1, row), COUNCIL_NO_OBSTACLE);
    close_council(&council);
}

static void superseded_process_cannot_start(void **state UNUSED)
{
    struct council council = create_paired();
    uint8_t bytes[COUNCIL_TABLE_BYTES_MAX];
    for (unsigned i = 0; i < 300; i++) { /* the numbers wrap around */
        const uint64_t old_id = council.start[COUNCIL_SECOND];
        const uint64_t new_id = incarnation_build_start_id(incarnation_get_next(old_id), i);
        struct council_entry entry;
        council.start[COUNCIL_SECOND] = new_id;
        deliver(&council, COUNCIL_SECOND, COUNCIL_START);
        if (i == 0) { /* removes the backup */
            assert_nothing(&council);
            deliver(&council, COUNCIL_HOME, COUNCIL_NOTHING);
            assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
            continue;
        }
        /* The old process polls while its replacement's START is in flight. */
        assert_true(council_leader_next_entry(council.council_leader, &council.table, 1, &entry));
        council.start[COUNCIL_SECOND] = old_id + 1;
        deliver(&council, COUNCIL_SECOND, COUNCIL_START);
        assert_true(council_table_apply(&council.table, &entry));
        assert_nothing(&council);

        /* A new leader has only the compacted table. */
        council_table_encode(&council.table, bytes);
        assert_true(council_table_decode(&council.table, bytes, council_table_bytes(&council.table)));
        start_leader(&council);
        deliver(&council, COUNCIL_SECOND, COUNCIL_START);
        assert_nothing(&council);

        council.start[COUNCIL_SECOND] = new_id + 1000; /* the replacement restarts */
        deliver(&council, COUNCIL_SECOND, COUNCIL_START);
        assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    }
    report_start(&council, COUNCIL_SECOND, true); /* as version 0.9 does, without a number */
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    close_council(&council);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(longer_journal_gets_the_node_in_either_order),
        cmocka_unit_test(later_history_beats_a_longer_journal),
        cmocka_unit_test(unrelated_copies_wait_for_a_reset),
        cmocka_unit_test(stopping_processes_stay_in_sync),
        cmocka_unit_test(replayed_process_waits_while_its_partner_advances),
        cmocka_unit_test(serving_process_does_not_wait_for_a_replay),
        cmocka_unit_test(new_council_picks_newer_copy),
        cmocka_unit_test(new_council_waits_for_possibly_newer_copy),
        cmocka_unit_test(empty_home_process_waits_for_timeout),
        cmocka_unit_test(only_copy_starts_immediately),
        cmocka_unit_test(unresponsive_process_is_removed),
        cmocka_unit_test(delayed_message_does_not_prove_liveness),
        cmocka_unit_test(new_leader_requires_fresh_messages),
        cmocka_unit_test(restart_without_copy_fails_over_immediately),
        cmocka_unit_test(process_without_copy_is_never_promoted),
        cmocka_unit_test(primary_is_kept_when_both_restart),
        cmocka_unit_test(dead_backup_does_not_block_restart),
        cmocka_unit_test(latest_start_supersedes_earlier_ones),
        cmocka_unit_test(only_primary_can_request_removal),
        cmocka_unit_test(switchover_requires_responsive_backup),
        cmocka_unit_test(proposal_based_on_stale_row_is_ignored),
        cmocka_unit_test(lost_proposal_is_retried),
        cmocka_unit_test(timeout_restarts_after_both_were_unreachable),
        cmocka_unit_test(unknown_node_is_ignored),
        cmocka_unit_test(superseded_process_cannot_start),
        cmocka_unit_test(unreachable_primary_is_removed),
        cmocka_unit_test(distrusted_table_yields_to_the_newer_copy),
        cmocka_unit_test(distrusted_table_promotes_no_copy_that_may_be_stale),
        cmocka_unit_test(distrusted_table_reports_a_missing_process),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
