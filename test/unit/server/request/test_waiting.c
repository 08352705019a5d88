/* SPDX-License-Identifier: Apache-2.0 */
/** Requests that wait: woken by the change that they wait for, and by no other; never missed; with a share of the memory for each user. */
#include "fixture.h"
#include "txn.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "server/request/node.h"
#include "server/request/request.h"

#define PATIENCE_NS UINT64_C(300000000000)
#define BYTES_MAX (UINT64_C(1) << 40)
#define LINE_BYTES 64u
#define PAGE (2 * PAGE_BYTES)

struct world {
    struct fixture *fixture;
    struct node node;
    struct workers *workers;
    struct waiting waiting;
    struct share share;
};

static struct world *world; /* of the test that runs */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t woken;

/** A request, and whether a worker has it. Those of the tests are static, since some wait until the teardown. */
struct asked {
    struct kept kept; /* first */
    bool is_woken;
};

static void run(struct task *task, const struct executor *with)
{
    (void)with;
    pthread_mutex_lock(&lock);
    ((struct asked *)task)->is_woken = true;
    pthread_cond_broadcast(&woken);
    pthread_mutex_unlock(&lock);
}

static bool is_woken(const struct asked *asked)
{
    pthread_mutex_lock(&lock);
    bool is = asked->is_woken;
    pthread_mutex_unlock(&lock);
    return is;
}

static void expect_woken(const struct asked *asked)
{
    uint64_t end_ns = clock_mono_ns() + PATIENCE_NS;
    const struct timespec until = {.tv_sec = (time_t)(end_ns / 1000000000u)};
    pthread_mutex_lock(&lock);
    while (!asked->is_woken && clock_mono_ns() < end_ns)
        (void)pthread_cond_timedwait(&woken, &lock, &until);
    pthread_mutex_unlock(&lock);
    if (!is_woken(asked))
        fail_msg("the request still waits");
}

static int setup_with(void **state, uint64_t bytes_max)
{
    static struct world made;
    struct err err;
    if (fixture_setup_open(state) != 0)
        return -1;
    clock_cond_init(&woken);
    made = (struct world){.fixture = *state};
    world = &made;
    if (workers_start(&made.workers, &made.node, 2, 0, &err) != MCOMP_OK ||
        waiting_start(&made.waiting, made.fixture->segment, made.workers, bytes_max, &err) != MCOMP_OK)
        return -1;
    return 0;
}

static int setup(void **state)
{
    return setup_with(state, BYTES_MAX);
}

static int teardown(void **state)
{
    waiting_refuse_all(&world->waiting);
    waiting_stop(&world->waiting);
    workers_stop(world->workers);
    return fixture_teardown(state);
}

static void put(struct asked *asked, struct wait_for wait, struct share *share)
{
    asked->kept.task.run = run;
    asked->kept.waiter.wait = wait;
    asked->kept.waiter.share = share;
    waiting_put(&world->waiting, &asked->kept);
}

/** How many wait for a line or the end of a freeze, or for a page. */
static uint32_t count_lines(void)
{
    return atomic_load(&world->waiting.count[WAIT_LINE]) + atomic_load(&world->waiting.count[WAIT_THAW]);
}

static uint32_t count_pages(void)
{
    return atomic_load(&world->waiting.count[WAIT_PAGE]);
}

static struct wait_for for_line(uint64_t line, bool writes)
{
    return (struct wait_for){.kind = WAIT_LINE, .place = line, .writes = writes};
}

/** For any change of the page that comes after this call. */
static struct wait_for for_page(uint64_t place)
{
    return (struct wait_for){.kind = WAIT_PAGE, .place = place, .seen = segment_page_writes(world->fixture->segment, place)};
}

static void write_word(uint64_t offset, uint64_t value)
{
    DONE(segment_write(world->fixture->segment, 0, offset, sizeof value, &value, true));
    waiting_changed(&world->waiting);
}

/* ---- what wakes a request ---- */

static void a_line_that_is_unlocked(void **state)
{
    struct segment *segment = world->fixture->segment;
    static struct asked writer, reader, other;
    struct lane_id first = txn_open(segment, 1), second = txn_open(segment, 2);
    uint8_t data[LINE_BYTES] = {1};
    (void)state;
    segment_set_unlocked(segment, waiting_unlocked, &world->waiting);
    txn_prepare_write(segment, &first, LINE_BYTES, LINE_BYTES, data, LANE_REASON_NONE);
    txn_prepare_read(segment, &second, 7 * LINE_BYTES, LINE_BYTES, LANE_REASON_NONE);
    put(&writer, for_line(1, true), &world->share);
    put(&reader, for_line(1, false), &world->share);
    put(&other, for_line(7, true), &world->share);
    assert_int_equal(count_lines(), 3);
    txn_decide(segment, 0, &first, true);
    expect_woken(&writer);
    expect_woken(&reader);
    assert_false(is_woken(&other));
    txn_decide(segment, 0, &second, false);
    expect_woken(&other);
}

static void a_page_that_changes(void **state)
{
    static struct asked page, other;
    (void)state;
    put(&other, for_page(0), &world->share); /* looked at last */
    put(&page, for_page(PAGE), &world->share);
    write_word(PAGE + 800, 1);
    expect_woken(&page);
    assert_false(is_woken(&other));
    write_word(0, 1);
    expect_woken(&other);
}

static void the_bytes_that_it_wants(void **state)
{
    static struct asked any, wanting;
    struct wait_for wait = for_page(PAGE);
    (void)state;
    wait.bytes = 2;
    wait.wanted[0] = 5;
    put(&any, for_page(PAGE), &world->share); /* looked at last, so the other one was looked at when it is woken */
    put(&wanting, wait, &world->share);
    write_word(PAGE, 4);
    expect_woken(&any);
    assert_false(is_woken(&wanting));
    write_word(PAGE, 5);
    expect_woken(&wanting);
}

static void its_region_may_be_gone(void **state)
{
    static struct asked of_region, of_any;
    struct wait_for wait = for_page(PAGE);
    (void)state;
    put(&of_any, wait, &world->share);
    wait.region_epoch = segment_region_epoch(world->fixture->segment);
    put(&of_region, wait, &world->share);
    assert_int_equal(count_pages(), 2);
    segment_renew_region_epoch(world->fixture->segment);
    expect_woken(&of_region);
    assert_false(is_woken(&of_any));
    wait.region_epoch = segment_region_epoch(world->fixture->segment) + 1; /* it was renewed before the request came here */
    static struct asked late;
    put(&late, wait, &world->share);
    expect_woken(&late);
}

static void its_deadline_or_the_end_of_its_patience(void **state)
{
    static struct asked late, impatient, patient;
    struct wait_for wait = for_page(PAGE);
    (void)state;
    late.kept.deadline_ns = clock_mono_ns() + 2000000;
    put(&patient, wait, &world->share);
    put(&late, wait, &world->share);
    wait.until_ns = clock_mono_ns() + 2000000;
    put(&impatient, wait, &world->share);
    expect_woken(&late);
    expect_woken(&impatient);
    assert_int_equal(late.kept.refusal | impatient.kept.refusal, MCOMP_OK); /* execute() decides */
    assert_false(is_woken(&patient));
}

/* ---- the change comes between the look and the entry ---- */

static void a_change_is_not_missed(void **state)
{
    struct segment *segment = world->fixture->segment;
    static struct asked thaw, line, page, bytes;
    struct wait_for wait = for_page(PAGE), wanted = for_page(PAGE);
    (void)state;
    wanted.bytes = 1;
    wanted.wanted[0] = 1;
    DONE(segment_write(segment, 0, PAGE, 1, "\1", true)); /* and nothing tells of it */
    put(&page, wait, &world->share);
    put(&bytes, wanted, &world->share);
    put(&line, for_line(3, true), &world->share);
    put(&thaw, (struct wait_for){.kind = WAIT_THAW}, &world->share);
    assert_int_equal(count_lines() + count_pages(), 0);
    expect_woken(&thaw);
    expect_woken(&line);
    expect_woken(&page);
    expect_woken(&bytes);
}

static void a_freeze_ends(void **state)
{
    struct segment *segment = world->fixture->segment;
    static struct asked thaw, line;
    struct lane_id id = txn_open(segment, 1);
    (void)state;
    txn_prepare_write(segment, &id, 0, 1, "", LANE_REASON_NONE);
    put(&line, for_line(0, true), &world->share);
    segment_freeze(segment);
    put(&thaw, (struct wait_for){.kind = WAIT_THAW}, &world->share);
    assert_int_equal(count_lines(), 2);
    segment_thaw(segment);
    waiting_thawed(&world->waiting);
    expect_woken(&thaw);
    assert_false(is_woken(&line));
    txn_decide(segment, 0, &id, false);
    waiting_unlocked_all(&world->waiting);
    expect_woken(&line);
}

/* ---- shares ---- */

static int setup_small(void **state)
{
    return setup_with(state, 1200);
}

/** Lock a line that none of the test's threads unlocks, and let requests of 100 bytes wait for it. */
static void let_wait(struct asked *asked, uint32_t count, struct share *share)
{
    for (uint32_t i = 0; i < count; i++) {
        asked[i].kept.bytes = 100;
        put(&asked[i], for_line(0, true), share);
    }
}

static void no_user_takes_the_room_of_others(void **state)
{
    struct segment *segment = world->fixture->segment;
    static struct asked greedy[9], modest[2], large = {.kept.bytes = 5000};
    static struct share second, third;
    struct lane_id id = txn_open(segment, 1);
    (void)state;
    txn_prepare_write(segment, &id, 0, 1, "", LANE_REASON_NONE);
    let_wait(greedy, 6, &world->share); /* half of the room */
    assert_int_equal(count_lines(), 6);
    let_wait(greedy + 6, 3, &world->share);
    for (uint32_t i = 0; i < 3; i++) { /* the user's own oldest made room */
        expect_woken(&greedy[i]);
        assert_int_equal(greedy[i].kept.refusal, MCOMP_RESOURCE_EXHAUSTED);
    }
    assert_int_equal(count_lines(), 6);
    let_wait(modest, 2, &second);
    assert_int_equal(count_lines(), 8);
    put(&large, for_line(0, true), &third); /* a single one could never wait otherwise */
    assert_int_equal(count_lines(), 9);
    assert_int_equal(second.bytes, 200);
}

static void whoever_waits_for_a_change_is_answered_early(void **state)
{
    static struct asked asked[7];
    (void)state;
    for (uint32_t i = 0; i < 7; i++) {
        asked[i].kept.bytes = 100;
        put(&asked[i], for_page(PAGE), &world->share);
    }
    expect_woken(&asked[0]);
    assert_int_equal(asked[0].kept.refusal, MCOMP_OK);
    assert_int_equal(asked[0].kept.waiter.wait.until_ns, 1);
    assert_int_equal(count_pages(), 6);
}

/** Those that wait for locks have a place in the order, so the new one is refused. */
static void requests_for_locks_keep_their_place(void **state)
{
    static struct asked locks[7], page;
    static struct share other;
    (void)state;
    for (uint32_t i = 0; i < 7; i++) {
        locks[i].kept.bytes = 100;
        locks[i].kept.waiter.share = &world->share;
        assert_int_equal(waiting_hold(&world->waiting, &locks[i].kept), i < 6);
    }
    page.kept.bytes = 100;
    put(&page, for_page(PAGE), &other);
    assert_int_equal(count_pages(), 1);
    put(&locks[6], for_page(PAGE), &world->share); /* the only one of this user that can make room */
    expect_woken(&locks[6]);
    waiting_refuse_all(&world->waiting);
    for (uint32_t i = 0; i < 6; i++) {
        assert_false(is_woken(&locks[i]));
        waiting_release(&world->waiting, &locks[i].kept);
    }
    assert_int_equal(world->share.bytes, 0);
}

/* ---- the alarm ---- */

static struct alarm ringing;
static uint32_t rings;

static void count_ring(struct task *task, const struct executor *with)
{
    (void)task;
    (void)with;
    pthread_mutex_lock(&lock);
    rings++;
    pthread_cond_broadcast(&woken);
    pthread_mutex_unlock(&lock);
}

static void expect_rings(uint32_t count)
{
    pthread_mutex_lock(&lock);
    while (rings < count)
        pthread_cond_wait(&woken, &lock);
    assert_int_equal(rings, count);
    pthread_mutex_unlock(&lock);
}

static void an_alarm_rings_once_until_its_task_has_run(void **state)
{
    static struct asked late;
    (void)state;
    ringing.task.run = count_ring;
    waiting_set_alarm(&world->waiting, &ringing, clock_mono_ns() + PATIENCE_NS);
    waiting_set_alarm(&world->waiting, &ringing, 1);
    expect_rings(1);
    waiting_set_alarm(&world->waiting, &ringing, 1);
    late.kept.deadline_ns = 2;
    put(&late, for_page(PAGE), &world->share); /* comes after the alarm, if that rings */
    expect_woken(&late);
    expect_rings(1);
    atomic_store(&ringing.rang, false);
    waiting_set_alarm(&world->waiting, &ringing, 1);
    expect_rings(2);
    atomic_store(&ringing.rang, false);
    waiting_set_alarm(&world->waiting, &ringing, clock_mono_ns() + PATIENCE_NS);
    waiting_set_alarm(&world->waiting, &ringing, UINT64_MAX);
}

/* ---- ends ---- */

static void what_a_closed_connection_wants_to_wait_for(void **state)
{
    struct segment *segment = world->fixture->segment;
    struct conn *closed = (struct conn *)&lock, *open = (struct conn *)&woken; /* only compared */
    static struct asked page, line, other, last;
    struct lane_id id = txn_open(segment, 1);
    (void)state;
    page.kept.conn = line.kept.conn = closed;
    other.kept.conn = open;
    txn_prepare_write(segment, &id, 0, 1, "", LANE_REASON_NONE);
    put(&page, for_page(PAGE), &world->share);
    put(&line, for_line(0, true), &world->share);
    put(&other, for_page(PAGE), &world->share);
    waiting_end(&world->waiting, closed, &world->share);
    expect_woken(&page);
    assert_int_equal(page.kept.refusal, MCOMP_UNAVAILABLE);
    assert_int_equal(count_lines(), 1);
    assert_int_equal(count_pages(), 1);
    waiting_refuse_all(&world->waiting);
    expect_woken(&line);
    expect_woken(&other);
    put(&last, for_line(0, true), &world->share);
    expect_woken(&last);
    assert_int_equal(last.kept.refusal, MCOMP_UNAVAILABLE);
}

/** More than a look takes at once, and more than there are lines in a decision. */
static void thousands_at_one_page(void **state)
{
    enum { COUNT = 5000 };
    struct asked *asked = calloc(COUNT, sizeof *asked);
    (void)state;
    assert_non_null(asked);
    for (uint32_t i = 0; i < COUNT; i++) {
        struct wait_for wait = for_page(PAGE);
        wait.bytes = 2;
        wait.wanted[0] = (uint8_t)(i % 256);
        wait.wanted[1] = (uint8_t)(i / 256 + 1);
        put(&asked[i], wait, &world->share);
    }
    for (uint32_t i = 0; i < COUNT; i += 499) {
        write_word(PAGE, i + 256);
        expect_woken(&asked[i]);
    }
    assert_int_equal(count_pages(), COUNT - 11);
    waiting_refuse_all(&world->waiting);
    for (uint32_t i = 0; i < COUNT; i++)
        expect_woken(&asked[i]);
    free(asked);
}

/* ---- jobs ---- */

/** For a job of the queue whose head is there. */
static struct wait_for for_job(uint64_t place, uint64_t due_ns)
{
    struct wait_for wait = for_page(place);
    wait.kind = WAIT_JOB;
    wait.due_ns = due_ns;
    return wait;
}

/** Its answer is there: what is known of the queue has not changed since it was looked at, or seen says an older state. */
static void end_turn(struct asked *asked, bool knows_all)
{
    asked->kept.waiter.wait.seen = segment_page_writes(world->fixture->segment, asked->kept.waiter.wait.place) - !knows_all;
    asked->kept.waiter.wait.due_ns = 0;
    waiting_end_turn(&world->waiting, &asked->kept);
}

static void one_job_wakes_one(void **state)
{
    static struct asked first, second, third, elsewhere;
    (void)state;
    put(&first, for_job(PAGE, 0), &world->share);
    put(&second, for_job(PAGE, 0), &world->share);
    put(&elsewhere, for_job(PAGE + PAGE_BYTES, 0), &world->share);
    put(&third, for_job(PAGE, 0), &world->share);
    assert_true(waiting_has_row(&world->waiting, PAGE) && !waiting_has_row(&world->waiting, PAGE + 2 * PAGE_BYTES));
    write_word(PAGE, 1);
    expect_woken(&first);
    write_word(PAGE, 2); /* the first still has the turn */
    assert_int_equal(atomic_load(&world->waiting.count[WAIT_JOB]), 3);
    first.is_woken = false;
    put(&first, for_job(PAGE, 0), &world->share); /* another client got the job: it is in front again */
    write_word(PAGE, 3);
    expect_woken(&first);
    end_turn(&first, true);
    write_word(PAGE + PAGE_BYTES, 1);
    expect_woken(&elsewhere); /* by then, the thread has looked at all */
    end_turn(&elsewhere, true);
    assert_false(is_woken(&second));
    write_word(PAGE, 4);
    expect_woken(&second);
    end_turn(&second, false); /* a job came after it had looked */
    expect_woken(&third);
    end_turn(&third, true);
    assert_false(waiting_has_row(&world->waiting, PAGE));
}

static void a_job_that_came_after_the_look_is_not_missed(void **state)
{
    static struct asked asked;
    const struct wait_for looked = for_job(PAGE, 0);
    (void)state;
    DONE(segment_write(world->fixture->segment, 0, PAGE, 1, "x", true)); /* nothing else calls for a look */
    put(&asked, looked, &world->share);
    assert_int_equal(atomic_load(&world->waiting.count[WAIT_JOB]), 0);
    expect_woken(&asked);
    end_turn(&asked, true);
}

static void a_job_that_is_due_wakes_one(void **state)
{
    static struct asked first, second;
    (void)state;
    put(&first, for_job(PAGE, clock_mono_ns() + 1000000), &world->share);
    put(&second, for_job(PAGE, 1), &world->share);
    expect_woken(&first);
    assert_int_equal(atomic_load(&world->waiting.count[WAIT_JOB]), 1);
    first.kept.waiter.wait.due_ns = clock_mono_ns() + 1000000;
    waiting_end_turn(&world->waiting, &first.kept);
    expect_woken(&second);
    end_turn(&second, true);
}

static void who_waited_long_enough_leaves_the_row(void **state)
{
    static struct asked first, second;
    struct wait_for wait = for_job(PAGE, 0);
    (void)state;
    wait.until_ns = clock_mono_ns() + 1000000;
    put(&first, wait, &world->share);
    put(&second, for_job(PAGE, 0), &world->share);
    expect_woken(&first);
    assert_null(first.kept.waiter.row);
    write_word(PAGE, 1);
    expect_woken(&second);
    end_turn(&second, true);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_line_that_is_unlocked, setup, teardown),
        cmocka_unit_test_setup_teardown(a_page_that_changes, setup, teardown),
        cmocka_unit_test_setup_teardown(the_bytes_that_it_wants, setup, teardown),
        cmocka_unit_test_setup_teardown(its_region_may_be_gone, setup, teardown),
        cmocka_unit_test_setup_teardown(its_deadline_or_the_end_of_its_patience, setup, teardown),
        cmocka_unit_test_setup_teardown(a_change_is_not_missed, setup, teardown),
        cmocka_unit_test_setup_teardown(a_freeze_ends, setup, teardown),
        cmocka_unit_test_setup_teardown(no_user_takes_the_room_of_others, setup_small, teardown),
        cmocka_unit_test_setup_teardown(whoever_waits_for_a_change_is_answered_early, setup_small, teardown),
        cmocka_unit_test_setup_teardown(requests_for_locks_keep_their_place, setup_small, teardown),
        cmocka_unit_test_setup_teardown(an_alarm_rings_once_until_its_task_has_run, setup, teardown),
        cmocka_unit_test_setup_teardown(what_a_closed_connection_wants_to_wait_for, setup, teardown),
        cmocka_unit_test_setup_teardown(thousands_at_one_page, setup, teardown),
        cmocka_unit_test_setup_teardown(one_job_wakes_one, setup, teardown),
        cmocka_unit_test_setup_teardown(a_job_that_came_after_the_look_is_not_missed, setup, teardown),
        cmocka_unit_test_setup_teardown(a_job_that_is_due_wakes_one, setup, teardown),
        cmocka_unit_test_setup_teardown(who_waited_long_enough_leaves_the_row, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
