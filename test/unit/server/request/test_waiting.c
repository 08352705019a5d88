/* SPDX-License-Identifier: Apache-2.0 */
/** Waiting requests: each is woken by exactly the change that it waits for, no wakeup is lost, and each user has a
 *  share of the memory. */
#include "fixture.h"
#include "txn.h"

#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "server/request/node.h"
#include "server/request/request.h"

#define TIMEOUT_NS UINT64_C(300000000000)
#define BYTES_MAX (UINT64_C(1) << 40)
#define LINE_BYTES 64u
#define PAGE (2 * PAGE_BYTES)

struct env {
    struct fixture *fixture;
    struct node node;
    struct workers *workers;
    struct waiting waiting;
    struct waiting_share share;
};

static struct env *env; /* state of the running test */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t woken;

/** A request, and whether a worker has run it. Tests declare these static, because some still wait at teardown. */
struct test_request {
    struct retained_request retained; /* must be first: run() casts the task to this struct */
    bool is_woken;
};

static void run(struct task *task, const struct executor *with)
{
    (void)with;
    pthread_mutex_lock(&lock);
    ((struct test_request *)task)->is_woken = true;
    pthread_cond_broadcast(&woken);
    pthread_mutex_unlock(&lock);
}

static bool is_woken(const struct test_request *request)
{
    pthread_mutex_lock(&lock);
    bool is = request->is_woken;
    pthread_mutex_unlock(&lock);
    return is;
}

static void expect_woken(const struct test_request *request)
{
    uint64_t end_ns = clock_mono_ns() + TIMEOUT_NS;
    const struct timespec until = {.tv_sec = (time_t)(end_ns / 1000000000u)};
    pthread_mutex_lock(&lock);
    while (!request->is_woken && clock_mono_ns() < end_ns)
        (void)pthread_cond_timedwait(&woken, &lock, &until);
    pthread_mutex_unlock(&lock);
    if (!is_woken(request))
        fail_msg("the request still waits");
}

static int setup_with(void **state, uint64_t bytes_max)
{
    static struct env instance;
    struct err err;
    if (fixture_setup_open(state) != 0)
        return -1;
    clock_cond_init(&woken);
    instance = (struct env){.fixture = *state};
    env = &instance;
    if (workers_start(&instance.workers, &instance.node, 2, 0, &err) != MCOMP_OK ||
        waiting_start(&instance.waiting, instance.fixture->segment, instance.workers, bytes_max, &err) != MCOMP_OK)
        return -1;
    return 0;
}

static int setup(void **state)
{
    return setup_with(state, BYTES_MAX);
}

static int teardown(void **state)
{
    waiting_refuse_all(&env->waiting);
    waiting_stop(&env->waiting);
    workers_stop(env->workers);
    return fixture_teardown(state);
}

static void enqueue(struct test_request *request, struct wait_condition wait, struct waiting_share *share)
{
    request->retained.task.run = run;
    request->retained.waiter.wait = wait;
    request->retained.waiter.share = share;
    waiting_add(&env->waiting, &request->retained);
}

/** Returns the number of requests that wait for a line lock or a thaw. count_pages() counts those that wait for a
 *  page. */
static uint32_t count_lines(void)
{
    return atomic_load(&env->waiting.count[WAIT_LINE]) + atomic_load(&env->waiting.count[WAIT_THAW]);
}

static uint32_t count_pages(void)
{
    return atomic_load(&env->waiting.count[WAIT_PAGE]);
}

static struct wait_condition for_line(uint64_t line, bool writes)
{
    return (struct wait_condition){.kind = WAIT_LINE, .line = {line, writes}};
}

/** Returns a wait condition for any change to the page after this call. */
static struct wait_condition for_page(uint64_t place)
{
    return (struct wait_condition){
        .kind = WAIT_PAGE, .page = {.offset = place, .page_writes = segment_page_writes(env->fixture->segment, place)}};
}

static void write_word(uint64_t offset, uint64_t value)
{
    DONE(segment_write(env->fixture->segment, 0, offset, sizeof value, &value, true));
    waiting_notify_change(&env->waiting);
}

/* ---- wakeups ---- */

static void unlocking_a_line_wakes_its_waiters(void **state)
{
    struct segment *segment = env->fixture->segment;
    static struct test_request writer, reader, other;
    struct lane_id first = txn_open(segment, 1), second = txn_open(segment, 2);
    uint8_t data[LINE_BYTES] = {1};
    (void)state;
    segment_set_unlocked(segment, waiting_notify_unlock, &env->waiting);
    txn_prepare_write(segment, &first, LINE_BYTES, LINE_BYTES, data, LANE_REASON_NONE);
    txn_prepare_read(segment, &second, 7 * LINE_BYTES, LINE_BYTES, LANE_REASON_NONE);
    enqueue(&writer, for_line(1, true), &env->share);
    enqueue(&reader, for_line(1, false), &env->share);
    enqueue(&other, for_line(7, true), &env->share);
    assert_int_equal(count_lines(), 3);
    txn_decide(segment, 0, &first, true);
    expect_woken(&writer);
    expect_woken(&reader);
    assert_false(is_woken(&other));
    txn_decide(segment, 0, &second, false);
    expect_woken(&other);
}

static void page_change_wakes_its_waiters(void **state)
{
    static struct test_request page, other;
    (void)state;
    enqueue(&other, for_page(0), &env->share); /* checked last */
    enqueue(&page, for_page(PAGE), &env->share);
    write_word(PAGE + 800, 1);
    expect_woken(&page);
    assert_false(is_woken(&other));
    write_word(0, 1);
    expect_woken(&other);
}

static void value_waiter_wakes_only_on_match(void **state)
{
    static struct test_request any, wanting;
    struct wait_condition wait = for_page(PAGE);
    (void)state;
    wait.page.bytes = 2;
    wait.page.expected[0] = 5;
    enqueue(&any, for_page(PAGE), &env->share); /* checked last, so its wakeup proves that the other was checked */
    enqueue(&wanting, wait, &env->share);
    write_word(PAGE, 4);
    expect_woken(&any);
    assert_false(is_woken(&wanting));
    write_word(PAGE, 5);
    expect_woken(&wanting);
}

static void new_region_epoch_wakes_waiters(void **state)
{
    static struct test_request of_region, of_any;
    struct wait_condition wait = for_page(PAGE);
    (void)state;
    enqueue(&of_any, wait, &env->share);
    wait.page.region_epoch = segment_region_epoch(env->fixture->segment);
    enqueue(&of_region, wait, &env->share);
    assert_int_equal(count_pages(), 2);
    segment_renew_region_epoch(env->fixture->segment);
    expect_woken(&of_region);
    assert_false(is_woken(&of_any));
    /* the epoch changed before the request was queued */
    wait.page.region_epoch = segment_region_epoch(env->fixture->segment) + 1;
    static struct test_request late;
    enqueue(&late, wait, &env->share);
    expect_woken(&late);
}

static void deadline_or_timeout_wakes_waiter(void **state)
{
    static struct test_request late, impatient, patient;
    struct wait_condition wait = for_page(PAGE);
    (void)state;
    late.retained.deadline_ns = clock_mono_ns() + 2000000;
    enqueue(&patient, wait, &env->share);
    enqueue(&late, wait, &env->share);
    wait.until_ns = clock_mono_ns() + 2000000;
    enqueue(&impatient, wait, &env->share);
    expect_woken(&late);
    expect_woken(&impatient);
    assert_int_equal(late.retained.refusal | impatient.retained.refusal, MCOMP_OK); /* execute() chooses the status */
    assert_false(is_woken(&patient));
}

/* ---- changes between checking the condition and queuing the request ---- */

static void change_before_queuing_is_not_missed(void **state)
{
    struct segment *segment = env->fixture->segment;
    static struct test_request thaw, line, page, bytes;
    struct wait_condition wait = for_page(PAGE), wanted = for_page(PAGE);
    (void)state;
    wanted.page.bytes = 1;
    wanted.page.expected[0] = 1;
    DONE(segment_write(segment, 0, PAGE, 1, "\1", true)); /* without a notification */
    enqueue(&page, wait, &env->share);
    enqueue(&bytes, wanted, &env->share);
    enqueue(&line, for_line(3, true), &env->share);
    enqueue(&thaw, (struct wait_condition){.kind = WAIT_THAW}, &env->share);
    assert_int_equal(count_lines() + count_pages(), 0);
    expect_woken(&thaw);
    expect_woken(&line);
    expect_woken(&page);
    expect_woken(&bytes);
}

static void thaw_wakes_its_waiters(void **state)
{
    struct segment *segment = env->fixture->segment;
    static struct test_request thaw, line;
    struct lane_id id = txn_open(segment, 1);
    (void)state;
    txn_prepare_write(segment, &id, 0, 1, "", LANE_REASON_NONE);
    enqueue(&line, for_line(0, true), &env->share);
    segment_freeze(segment);
    enqueue(&thaw, (struct wait_condition){.kind = WAIT_THAW}, &env->share);
    assert_int_equal(count_lines(), 2);
    segment_thaw(segment);
    waiting_notify_thaw(&env->waiting);
    expect_woken(&thaw);
    assert_false(is_woken(&line));
    txn_decide(segment, 0, &id, false);
    waiting_notify_unlock_all(&env->waiting);
    expect_woken(&line);
}

static void page_scan_ignores_the_location_of_other_waiters(void **state)
{
    struct segment *segment = env->fixture->segment;
    static struct test_request page, thaw;
    (void)state;
    enqueue(&page, for_page(PAGE), &env->share);
    segment_freeze(segment);
    enqueue(&thaw, (struct wait_condition){.kind = WAIT_THAW, .page.offset = UINT64_MAX},
            &env->share); /* checked first */
    segment_thaw(segment);
    write_word(PAGE, 1);
    expect_woken(&page);
    waiting_notify_thaw(&env->waiting);
    expect_woken(&thaw);
}

/* ---- per-user memory shares ---- */

static int setup_small(void **state)
{
    return setup_with(state, 1200);
}

/** Queues `count` requests of 100 bytes that wait for line 0, which the caller has locked. */
static void enqueue_for_line(struct test_request *request, uint32_t count, struct waiting_share *share)
{
    for (uint32_t i = 0; i < count; i++) {
        request[i].retained.bytes = 100;
        enqueue(&request[i], for_line(0, true), share);
    }
}

static void user_cannot_evict_other_users(void **state)
{
    struct segment *segment = env->fixture->segment;
    static struct test_request greedy[9], modest[2], large = {.retained.bytes = 5000};
    static struct waiting_share second, third;
    struct lane_id id = txn_open(segment, 1);
    (void)state;
    txn_prepare_write(segment, &id, 0, 1, "", LANE_REASON_NONE);
    enqueue_for_line(greedy, 6, &env->share); /* half of the capacity */
    assert_int_equal(count_lines(), 6);
    enqueue_for_line(greedy + 6, 3, &env->share);
    for (uint32_t i = 0; i < 3; i++) { /* the same user's oldest requests were evicted */
        expect_woken(&greedy[i]);
        assert_int_equal(greedy[i].retained.refusal, MCOMP_RESOURCE_EXHAUSTED);
    }
    assert_int_equal(count_lines(), 6);
    enqueue_for_line(modest, 2, &second);
    assert_int_equal(count_lines(), 8);
    /* a user's only request may exceed the limit, or that user could never wait */
    enqueue(&large, for_line(0, true), &third);
    assert_int_equal(count_lines(), 9);
    assert_int_equal(second.bytes, 200);
}

static void evicted_page_waiter_times_out_early(void **state)
{
    static struct test_request request[7];
    (void)state;
    for (uint32_t i = 0; i < 7; i++) {
        request[i].retained.bytes = 100;
        enqueue(&request[i], for_page(PAGE), &env->share);
    }
    expect_woken(&request[0]);
    assert_int_equal(request[0].retained.refusal, MCOMP_OK);
    assert_int_equal(request[0].retained.waiter.wait.until_ns, 1);
    assert_int_equal(count_pages(), 6);
}

/** Lock requests must keep their queue position, so the new request is rejected instead. */
static void lock_requests_are_never_evicted(void **state)
{
    static struct test_request locks[7], page;
    static struct waiting_share other;
    (void)state;
    for (uint32_t i = 0; i < 7; i++) {
        locks[i].retained.bytes = 100;
        locks[i].retained.waiter.share = &env->share;
        assert_int_equal(waiting_add_lock_waiter(&env->waiting, &locks[i].retained), i < 6);
    }
    page.retained.bytes = 100;
    enqueue(&page, for_page(PAGE), &other);
    assert_int_equal(count_pages(), 1);
    enqueue(&locks[6], for_page(PAGE), &env->share); /* this user's only request that can be evicted */
    expect_woken(&locks[6]);
    waiting_refuse_all(&env->waiting);
    for (uint32_t i = 0; i < 6; i++) {
        assert_false(is_woken(&locks[i]));
        waiting_remove_lock_waiter(&env->waiting, &locks[i].retained);
    }
    assert_int_equal(env->share.bytes, 0);
}

/* ---- the alarm ---- */

static struct alarm test_alarm;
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

static void alarm_fires_once_until_its_task_has_run(void **state)
{
    static struct test_request late;
    (void)state;
    test_alarm.task.run = count_ring;
    waiting_set_alarm(&env->waiting, &test_alarm, clock_mono_ns() + TIMEOUT_NS);
    waiting_set_alarm(&env->waiting, &test_alarm, 1);
    expect_rings(1);
    waiting_set_alarm(&env->waiting, &test_alarm, 1);
    late.retained.deadline_ns = 2;
    enqueue(&late, for_page(PAGE), &env->share); /* would run after the alarm, if that fired again */
    expect_woken(&late);
    expect_rings(1);
    atomic_store(&test_alarm.fired, false);
    waiting_set_alarm(&env->waiting, &test_alarm, 1);
    expect_rings(2);
    atomic_store(&test_alarm.fired, false);
    waiting_set_alarm(&env->waiting, &test_alarm, clock_mono_ns() + TIMEOUT_NS);
    waiting_set_alarm(&env->waiting, &test_alarm, UINT64_MAX);
}

/* ---- disconnects and shutdown ---- */

static void closing_connection_cancels_its_page_waits(void **state)
{
    struct segment *segment = env->fixture->segment;
    struct conn *closed = (struct conn *)&lock, *open = (struct conn *)&woken; /* dummy pointers, only compared */
    static struct test_request page, line, other, last;
    struct lane_id id = txn_open(segment, 1);
    (void)state;
    page.retained.conn = line.retained.conn = closed;
    other.retained.conn = open;
    txn_prepare_write(segment, &id, 0, 1, "", LANE_REASON_NONE);
    enqueue(&page, for_page(PAGE), &env->share);
    enqueue(&line, for_line(0, true), &env->share);
    enqueue(&other, for_page(PAGE), &env->share);
    waiting_disconnect(&env->waiting, closed, &env->share);
    expect_woken(&page);
    assert_int_equal(page.retained.refusal, MCOMP_UNAVAILABLE);
    assert_int_equal(count_lines(), 1);
    assert_int_equal(count_pages(), 1);
    waiting_refuse_all(&env->waiting);
    expect_woken(&line);
    expect_woken(&other);
    enqueue(&last, for_line(0, true), &env->share);
    expect_woken(&last);
    assert_int_equal(last.retained.refusal, MCOMP_UNAVAILABLE);
}

/** Uses more requests than one scan handles at once, and more than a transaction has lines. */
static void thousands_can_wait_on_one_page(void **state)
{
    enum { COUNT = 5000 };
    struct test_request *request = calloc(COUNT, sizeof *request);
    (void)state;
    assert_non_null(request);
    for (uint32_t i = 0; i < COUNT; i++) {
        struct wait_condition wait = for_page(PAGE);
        wait.page.bytes = 2;
        wait.page.expected[0] = (uint8_t)(i % 256);
        wait.page.expected[1] = (uint8_t)(i / 256 + 1);
        enqueue(&request[i], wait, &env->share);
    }
    for (uint32_t i = 0; i < COUNT; i += 499) {
        write_word(PAGE, i + 256);
        expect_woken(&request[i]);
    }
    assert_int_equal(count_pages(), COUNT - 11);
    waiting_refuse_all(&env->waiting);
    for (uint32_t i = 0; i < COUNT; i++)
        expect_woken(&request[i]);
    free(request);
}

/* ---- jobs ---- */

/** Returns a wait condition for a job of the queue whose header is at `place`. */
static struct wait_condition for_job(uint64_t place, uint64_t due_ns)
{
    return (struct wait_condition){
        .kind = WAIT_JOB,
        .job = {.location = place, .page_writes = segment_page_writes(env->fixture->segment, place), .due_ns = due_ns}};
}

/** Completes a woken request. If `is_current` is false, the queue has changed since the request read it. */
static void complete_request(struct test_request *request, bool is_current)
{
    request->retained.waiter.wait.job.page_writes =
        segment_page_writes(env->fixture->segment, request->retained.waiter.wait.job.location) - !is_current;
    request->retained.waiter.wait.job.due_ns = 0;
    waiting_job_done(&env->waiting, &request->retained);
}

static void one_job_wakes_one_waiter(void **state)
{
    static struct test_request first, second, third, elsewhere;
    (void)state;
    enqueue(&first, for_job(PAGE, 0), &env->share);
    enqueue(&second, for_job(PAGE, 0), &env->share);
    enqueue(&elsewhere, for_job(PAGE + PAGE_BYTES, 0), &env->share);
    enqueue(&third, for_job(PAGE, 0), &env->share);
    assert_true(waiting_has_job_waiters(&env->waiting, PAGE) &&
                !waiting_has_job_waiters(&env->waiting, PAGE + 2 * PAGE_BYTES));
    write_word(PAGE, 1);
    expect_woken(&first);
    write_word(PAGE, 2); /* the first request is still being served */
    assert_int_equal(atomic_load(&env->waiting.count[WAIT_JOB]), 3);
    first.is_woken = false;
    /* another client got the job, so the request returns to the front */
    enqueue(&first, for_job(PAGE, 0), &env->share);
    write_word(PAGE, 3);
    expect_woken(&first);
    complete_request(&first, true);
    write_word(PAGE + PAGE_BYTES, 1);
    expect_woken(&elsewhere); /* by now the thread has checked all requests */
    complete_request(&elsewhere, true);
    assert_false(is_woken(&second));
    write_word(PAGE, 4);
    expect_woken(&second);
    complete_request(&second, false); /* a job arrived after the request read the queue */
    expect_woken(&third);
    complete_request(&third, true);
    assert_false(waiting_has_job_waiters(&env->waiting, PAGE));
}

static void job_added_before_queuing_is_not_missed(void **state)
{
    static struct test_request request;
    const struct wait_condition looked = for_job(PAGE, 0);
    (void)state;
    DONE(segment_write(env->fixture->segment, 0, PAGE, 1, "x", true)); /* nothing else triggers a check */
    enqueue(&request, looked, &env->share);
    assert_int_equal(atomic_load(&env->waiting.count[WAIT_JOB]), 0);
    expect_woken(&request);
    complete_request(&request, true);
}

static void due_job_wakes_one_waiter(void **state)
{
    static struct test_request first, second;
    (void)state;
    enqueue(&first, for_job(PAGE, clock_mono_ns() + 1000000), &env->share);
    enqueue(&second, for_job(PAGE, 1), &env->share);
    expect_woken(&first);
    assert_int_equal(atomic_load(&env->waiting.count[WAIT_JOB]), 1);
    first.retained.waiter.wait.job.due_ns = clock_mono_ns() + 1000000;
    waiting_job_done(&env->waiting, &first.retained);
    expect_woken(&second);
    complete_request(&second, true);
}

static void timed_out_waiter_leaves_the_queue(void **state)
{
    static struct test_request first, second;
    struct wait_condition wait = for_job(PAGE, 0);
    (void)state;
    wait.until_ns = clock_mono_ns() + 1000000;
    enqueue(&first, wait, &env->share);
    enqueue(&second, for_job(PAGE, 0), &env->share);
    expect_woken(&first);
    assert_null(first.retained.waiter.fifo);
    write_word(PAGE, 1);
    expect_woken(&second);
    complete_request(&second, true);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(unlocking_a_line_wakes_its_waiters, setup, teardown),
        cmocka_unit_test_setup_teardown(page_change_wakes_its_waiters, setup, teardown),
        cmocka_unit_test_setup_teardown(value_waiter_wakes_only_on_match, setup, teardown),
        cmocka_unit_test_setup_teardown(new_region_epoch_wakes_waiters, setup, teardown),
        cmocka_unit_test_setup_teardown(deadline_or_timeout_wakes_waiter, setup, teardown),
        cmocka_unit_test_setup_teardown(change_before_queuing_is_not_missed, setup, teardown),
        cmocka_unit_test_setup_teardown(thaw_wakes_its_waiters, setup, teardown),
        cmocka_unit_test_setup_teardown(page_scan_ignores_the_location_of_other_waiters, setup, teardown),
        cmocka_unit_test_setup_teardown(user_cannot_evict_other_users, setup_small, teardown),
        cmocka_unit_test_setup_teardown(evicted_page_waiter_times_out_early, setup_small, teardown),
        cmocka_unit_test_setup_teardown(lock_requests_are_never_evicted, setup_small, teardown),
        cmocka_unit_test_setup_teardown(alarm_fires_once_until_its_task_has_run, setup, teardown),
        cmocka_unit_test_setup_teardown(closing_connection_cancels_its_page_waits, setup, teardown),
        cmocka_unit_test_setup_teardown(thousands_can_wait_on_one_page, setup, teardown),
        cmocka_unit_test_setup_teardown(one_job_wakes_one_waiter, setup, teardown),
        cmocka_unit_test_setup_teardown(job_added_before_queuing_is_not_missed, setup, teardown),
        cmocka_unit_test_setup_teardown(due_job_wakes_one_waiter, setup, teardown),
        cmocka_unit_test_setup_teardown(timed_out_waiter_leaves_the_queue, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
