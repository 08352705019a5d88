/* SPDX-License-Identifier: Apache-2.0 */
/** Which entry the leader requests, and when. Whether that is safe in the long run is what sim_copies looks for. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "core/council/leader.h"

#define MS 1000000ull
#define TURNS 10u /* silence */

struct council {
    struct council_table table;
    struct council_leader *council_leader;
    uint64_t numbers;
    uint64_t start[2];
};

static void lead(struct council *council)
{
    council_leader_end(council->council_leader);
    council->council_leader = council_leader_begin(2, 100 * MS, TURNS * 100 * MS, ++council->numbers << 32);
    assert_non_null(council->council_leader);
}

/** Says the newest word, so it was sent after everything that has happened. */
static struct council_ask ask(struct council *council, enum council_side side, enum council_kind wish)
{
    return (struct council_ask){1, side, council->table.row[1].entry, wish, council->start[side], true, 0, council_leader_word(council->council_leader)};
}

static void hear(struct council *council, enum council_side side, enum council_kind wish)
{
    struct council_ask said = ask(council, side, wish);
    assert_true(council_leader_hear(council->council_leader, &council->table, &said));
}

/** What is requested now, and counts at once. */
static struct council_entry next(struct council *council)
{
    struct council_entry entry, other;
    if (!council_leader_next(council->council_leader, &council->table, ++council->numbers, &entry))
        return (struct council_entry){.kind = COUNCIL_NOTHING};
    assert_int_equal(entry.node, 1);
    assert_false(council_leader_next(council->council_leader, &council->table, ++council->numbers, &other)); /* one at a time */
    assert_true(table_apply(&council->table, &entry));
    return entry;
}

static void assert_next(struct council *council, enum council_kind kind, enum council_side side)
{
    struct council_entry entry = next(council);
    assert_int_equal(entry.kind, kind);
    assert_int_equal(entry.side, side);
}

static void assert_nothing(struct council *council)
{
    assert_int_equal(next(council).kind, COUNCIL_NOTHING);
}

static void start(struct council *council, enum council_side side, bool has_copy)
{
    council->start[side] = ++council->numbers;
    struct council_ask said = ask(council, side, COUNCIL_START);
    said.has_copy = has_copy;
    assert_true(council_leader_hear(council->council_leader, &council->table, &said));
}

/** Home is the primary, and the second process its backup. */
static struct council paired(void)
{
    struct council council = {0};
    assert_true(table_open(&council.table, 2));
    lead(&council);
    start(&council, COUNCIL_HOME, true);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    start(&council, COUNCIL_SECOND, false);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    hear(&council, COUNCIL_HOME, COUNCIL_BACKUP);
    assert_next(&council, COUNCIL_BACKUP, COUNCIL_HOME);
    hear(&council, COUNCIL_HOME, COUNCIL_NOTHING);
    hear(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_nothing(&council);
    return council;
}

static void end(struct council *council)
{
    council_leader_end(council->council_leader);
    table_close(&council->table);
}

static void turn(struct council *council, unsigned turns)
{
    while (turns-- > 0)
        council_leader_turn(council->council_leader);
}

/* ---- all voters have lost their folders ---- */

static struct council forgetful(void)
{
    struct council council = {0};
    assert_true(table_open(&council.table, 2));
    lead(&council);
    council.start[COUNCIL_HOME] = ++council.numbers;
    council.start[COUNCIL_SECOND] = ++council.numbers;
    return council;
}

/** It has started, and has this copy. */
static void say(struct council *council, enum council_side side, uint64_t generation)
{
    struct council_ask said = ask(council, side, COUNCIL_START);
    said.has_copy = generation != JUDGE_NONE;
    said.generation = generation;
    assert_true(council_leader_hear(council->council_leader, &council->table, &said));
}

static void new_council_gives_a_node_to_its_newer_copy(void **state)
{
    (void)state;
    static const struct {
        uint64_t home, second;
        enum council_side primary;
    } rows[] = {{3, JUDGE_NONE, COUNCIL_HOME}, {4, 3, COUNCIL_HOME}, {3, 4, COUNCIL_SECOND}, {JUDGE_NONE, 4, COUNCIL_SECOND}};
    for (unsigned i = 0; i < sizeof rows / sizeof *rows; i++) {
        struct council council = forgetful();
        enum council_side primary = rows[i].primary;
        uint64_t generation = primary == COUNCIL_HOME ? rows[i].home : rows[i].second;
        say(&council, COUNCIL_SECOND, rows[i].second);
        assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
        say(&council, COUNCIL_HOME, rows[i].home);
        assert_nothing(&council); /* it may have died since */
        assert_true(council_leader_is_waiting_for(council.council_leader, 1, primary));
        say(&council, primary, generation);
        assert_next(&council, COUNCIL_FOUND, primary);
        assert_next(&council, COUNCIL_START, COUNCIL_HOME);
        assert_int_equal(council.table.row[1].side, primary);
        assert_true(council.table.row[1].had_backup); /* lost bytes are never taken for those of a new grid */
        end(&council);
    }
}

static void new_council_waits_for_who_may_have_newer_bytes(void **state)
{
    (void)state;
    struct council council = forgetful();
    say(&council, COUNCIL_HOME, 3);
    assert_nothing(&council);
    turn(&council, 2 * TURNS);
    say(&council, COUNCIL_HOME, 3);
    assert_nothing(&council);
    say(&council, COUNCIL_SECOND, JUDGE_NONE); /* a new one, in its place */
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    say(&council, COUNCIL_HOME, 3);
    assert_nothing(&council);
    say(&council, COUNCIL_HOME, 3);
    assert_next(&council, COUNCIL_FOUND, COUNCIL_HOME);
    end(&council);
}

/** A new grid. But the second process may have started a moment later. */
static void home_process_without_memory_waits_for_a_while(void **state)
{
    (void)state;
    struct council council = forgetful();
    say(&council, COUNCIL_HOME, JUDGE_NONE);
    assert_nothing(&council);
    turn(&council, TURNS - 1);
    say(&council, COUNCIL_HOME, JUDGE_NONE);
    assert_nothing(&council);
    turn(&council, 1);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    end(&council);
}

static void last_copy_waits_for_nobody(void **state)
{
    (void)state;
    static const uint64_t generations[] = {0, JUDGE_ONLY}; /* 0: not known */
    for (unsigned i = 0; i < 2; i++) {
        struct council council = forgetful();
        say(&council, COUNCIL_HOME, generations[i]);
        assert_next(&council, COUNCIL_START, COUNCIL_HOME);
        end(&council);
    }
}

/* ---- who is taken out ---- */

static void who_is_silent_is_taken_out(void **state)
{
    (void)state;
    for (unsigned side = 0; side < 2; side++) {
        struct council council = paired();
        enum council_side dead = (enum council_side)side, alive = (enum council_side)(1 - side);
        turn(&council, TURNS - 1);
        hear(&council, alive, COUNCIL_NOTHING);
        assert_nothing(&council);
        turn(&council, 1);
        assert_nothing(&council); /* the partner may have died a moment ago */
        assert_true(council_leader_is_waiting_for(council.council_leader, 1, alive));
        assert_false(council_leader_is_waiting_for(council.council_leader, 1, dead));
        hear(&council, alive, COUNCIL_NOTHING);
        assert_next(&council, COUNCIL_OUT, dead);
        assert_int_equal(council.table.row[1].side, alive);
        turn(&council, 5 * TURNS);
        hear(&council, alive, COUNCIL_NOTHING);
        assert_nothing(&council);
        end(&council);
    }
}

/** It was sent before its sender died. */
static void a_late_message_is_no_sign_of_life(void **state)
{
    (void)state;
    struct council council = paired();
    struct council_ask late = ask(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    start(&council, COUNCIL_HOME, true);
    assert_nothing(&council);
    assert_true(council_leader_hear(council.council_leader, &council.table, &late));
    assert_nothing(&council);
    hear(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_SECOND);
    late.wish = COUNCIL_START; /* of a process before the one that runs */
    late.start = 77;
    assert_false(council_leader_hear(council.council_leader, &council.table, &late));
    assert_nothing(&council);
    end(&council);
}

static void a_new_leader_has_heard_nobody(void **state)
{
    (void)state;
    struct council council = paired();
    struct council_ask old = ask(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    lead(&council);
    start(&council, COUNCIL_HOME, true);
    assert_nothing(&council);
    assert_false(council_leader_hear(council.council_leader, &council.table, &old)); /* a word of the last leader */
    assert_nothing(&council);
    hear(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    end(&council);
}

static void who_starts_without_a_copy_does_not_wait(void **state)
{
    (void)state;
    struct council council = paired();
    start(&council, COUNCIL_HOME, false);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_SECOND);
    end(&council);
}

/** The partner has its memory no more, so it cannot be given the node, however often it is heard. */
static void who_starts_without_a_copy_gets_nothing(void **state)
{
    (void)state;
    struct council council = paired();
    turn(&council, TURNS - 1);
    start(&council, COUNCIL_SECOND, false);
    turn(&council, 1); /* home is silent, too */
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    assert_int_equal(council.table.row[1].side, COUNCIL_HOME);
    end(&council);
}

static void both_start_and_the_node_stays(void **state)
{
    (void)state;
    struct council council = paired();
    start(&council, COUNCIL_HOME, true);
    start(&council, COUNCIL_SECOND, true);
    assert_nothing(&council);
    uint64_t second = council.start[COUNCIL_SECOND];
    hear(&council, COUNCIL_HOME, COUNCIL_START);
    hear(&council, COUNCIL_SECOND, COUNCIL_START);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].start[COUNCIL_SECOND], second);
    end(&council);
}

static void a_dead_partner_does_not_keep_a_start_waiting(void **state)
{
    (void)state;
    struct council council = paired();
    start(&council, COUNCIL_HOME, true);
    turn(&council, TURNS - 1);
    hear(&council, COUNCIL_HOME, COUNCIL_START);
    assert_nothing(&council);
    turn(&council, 1);
    assert_nothing(&council);
    hear(&council, COUNCIL_HOME, COUNCIL_START);
    assert_next(&council, COUNCIL_OUT, COUNCIL_SECOND);
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_HOME);
    end(&council);
}

static void the_last_start_of_a_process_counts(void **state)
{
    (void)state;
    struct council council = paired();
    start(&council, COUNCIL_HOME, true);
    assert_nothing(&council);
    start(&council, COUNCIL_HOME, true);
    hear(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_int_equal(next(&council).start, council.start[COUNCIL_HOME]);
    hear(&council, COUNCIL_HOME, COUNCIL_START); /* it has not read that yet */
    assert_nothing(&council);
    end(&council);
}

static void only_a_primary_has_its_partner_taken_out(void **state)
{
    (void)state;
    struct council council = paired();
    hear(&council, COUNCIL_SECOND, COUNCIL_OUT);
    hear(&council, COUNCIL_HOME, COUNCIL_NOTHING);
    hear(&council, COUNCIL_SECOND, COUNCIL_OUT);
    assert_nothing(&council);
    hear(&council, COUNCIL_HOME, COUNCIL_OUT);
    assert_nothing(&council);
    hear(&council, COUNCIL_HOME, COUNCIL_NOTHING); /* they can reach each other again */
    assert_nothing(&council);
    hear(&council, COUNCIL_HOME, COUNCIL_OUT);
    assert_nothing(&council);
    hear(&council, COUNCIL_HOME, COUNCIL_OUT);
    assert_next(&council, COUNCIL_OUT, COUNCIL_SECOND);
    end(&council);
}

static void sides_change_when_the_backup_is_there(void **state)
{
    (void)state;
    struct council council = paired();
    hear(&council, COUNCIL_SECOND, COUNCIL_SWITCH);
    assert_nothing(&council);
    hear(&council, COUNCIL_HOME, COUNCIL_SWITCH);
    assert_nothing(&council);
    hear(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_next(&council, COUNCIL_SWITCH, COUNCIL_HOME);
    assert_int_equal(council.table.row[1].side, COUNCIL_SECOND);
    assert_true(council.table.row[1].has_backup);
    end(&council);
}

static void a_wish_about_an_older_row_is_not_requested(void **state)
{
    (void)state;
    struct council council = paired();
    struct council_ask wish = ask(&council, COUNCIL_HOME, COUNCIL_BACKUP);
    start(&council, COUNCIL_SECOND, true);
    assert_nothing(&council);
    hear(&council, COUNCIL_HOME, COUNCIL_NOTHING);
    assert_next(&council, COUNCIL_START, COUNCIL_SECOND);
    wish.word = council_leader_word(council.council_leader);
    assert_true(council_leader_hear(council.council_leader, &council.table, &wish));
    assert_nothing(&council);
    wish.seen = council.table.row[1].entry;
    wish.word = council_leader_word(council.council_leader);
    assert_true(council_leader_hear(council.council_leader, &council.table, &wish));
    assert_next(&council, COUNCIL_BACKUP, COUNCIL_HOME);
    end(&council);
}

/** Nobody says what became of a request. */
static void what_was_lost_is_requested_again(void **state)
{
    (void)state;
    struct council council = paired();
    struct council_entry entry;
    start(&council, COUNCIL_HOME, false);
    assert_true(council_leader_next(council.council_leader, &council.table, 1, &entry));
    assert_false(council_leader_next(council.council_leader, &council.table, 1, &entry));
    council_leader_forget(council.council_leader, 1);
    assert_true(council_leader_next(council.council_leader, &council.table, 1, &entry));
    turn(&council, TURNS);
    assert_false(council_leader_next(council.council_leader, &council.table, 1, &entry));
    turn(&council, 1);
    assert_true(council_leader_next(council.council_leader, &council.table, 1, &entry));
    entry.seen--; /* as if another one had come first */
    assert_false(table_apply(&council.table, &entry));
    assert_next(&council, COUNCIL_START, COUNCIL_HOME);
    end(&council);
}

/** The leader itself may have been cut off: who comes back first must not have the other one taken out. */
static void after_a_common_silence_both_have_time(void **state)
{
    (void)state;
    struct council council = paired();
    turn(&council, 3 * TURNS);
    assert_nothing(&council);
    hear(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    hear(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    assert_nothing(&council);
    turn(&council, TURNS - 1);
    hear(&council, COUNCIL_HOME, COUNCIL_NOTHING);
    hear(&council, COUNCIL_SECOND, COUNCIL_NOTHING);
    turn(&council, 1);
    assert_nothing(&council);
    end(&council);
}

static void strangers_are_no_concern(void **state)
{
    (void)state;
    struct council council = paired();
    struct council_ask said = ask(&council, COUNCIL_HOME, COUNCIL_START);
    said.node = 2;
    council_leader_hear(council.council_leader, &council.table, &said);
    assert_nothing(&council);
    end(&council);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(new_council_gives_a_node_to_its_newer_copy),
        cmocka_unit_test(new_council_waits_for_who_may_have_newer_bytes),
        cmocka_unit_test(home_process_without_memory_waits_for_a_while),
        cmocka_unit_test(last_copy_waits_for_nobody),
        cmocka_unit_test(who_is_silent_is_taken_out),
        cmocka_unit_test(a_late_message_is_no_sign_of_life),
        cmocka_unit_test(a_new_leader_has_heard_nobody),
        cmocka_unit_test(who_starts_without_a_copy_does_not_wait),
        cmocka_unit_test(who_starts_without_a_copy_gets_nothing),
        cmocka_unit_test(both_start_and_the_node_stays),
        cmocka_unit_test(a_dead_partner_does_not_keep_a_start_waiting),
        cmocka_unit_test(the_last_start_of_a_process_counts),
        cmocka_unit_test(only_a_primary_has_its_partner_taken_out),
        cmocka_unit_test(sides_change_when_the_backup_is_there),
        cmocka_unit_test(a_wish_about_an_older_row_is_not_requested),
        cmocka_unit_test(what_was_lost_is_requested_again),
        cmocka_unit_test(after_a_common_silence_both_have_time),
        cmocka_unit_test(strangers_are_no_concern),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
