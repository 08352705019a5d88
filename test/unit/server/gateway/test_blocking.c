/* SPDX-License-Identifier: Apache-2.0 */
#include <semaphore.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "server/gateway/blocking.h"

#define GROUPS 10u
#define TASKS 6u

/** A task that blocks until it is released. */
struct gated_task {
    struct blocking_task task;
    sem_t started, released;
    bool is_done;
};

static struct ev_loop *loop;
static struct blocking_pool pool;
static struct blocking_group groups[GROUPS];
static struct gated_task tasks[GROUPS][TASKS];

static void await_semaphore(sem_t *semaphore)
{
    while (sem_wait(semaphore) != 0) {
    }
}

static void run_gated(struct blocking_task *task)
{
    struct gated_task *gated = (struct gated_task *)task;
    sem_post(&gated->started);
    await_semaphore(&gated->released);
}

static void on_done(struct blocking_task *task)
{
    ((struct gated_task *)task)->is_done = true;
}

/** Returns true if the task has got a thread. */
static bool submit(unsigned group, unsigned index, enum blocking_speed speed)
{
    struct gated_task *gated = &tasks[group][index];
    *gated = (struct gated_task){.task = {.work = run_gated, .done = on_done, .speed = speed}};
    sem_init(&gated->started, 0, 0);
    sem_init(&gated->released, 0, 0);
    assert_int_equal(blocking_submit(&pool, &groups[group], &gated->task, NULL), MCOMP_OK);
    if (!gated->task.is_waiting)
        await_semaphore(&gated->started);
    return !gated->task.is_waiting;
}

static void finish(struct gated_task *gated)
{
    sem_post(&gated->released);
    while (!gated->is_done)
        ev_run(loop, EVRUN_ONCE);
}

static void finish_all(void)
{
    for (unsigned i = 0; i < GROUPS * TASKS; i++)
        if (tasks[i / TASKS][i % TASKS].task.is_waiting) {
            blocking_withdraw(&pool, &tasks[i / TASKS][i % TASKS].task);
            tasks[i / TASKS][i % TASKS].is_done = true;
        }
    for (unsigned i = 0; i < GROUPS * TASKS; i++)
        if (tasks[i / TASKS][i % TASKS].task.work)
            finish(&tasks[i / TASKS][i % TASKS]);
}

static void test_slow_tasks_leave_a_thread_for_quick_ones(void **state UNUSED)
{
    for (unsigned i = 0; i < 4; i++)
        assert_int_equal(submit(0, i, BLOCKING_SLOW), i < 3);
    assert_true(submit(0, 4, BLOCKING_QUICK));
    assert_false(submit(0, 5, BLOCKING_QUICK));
    assert_true(submit(1, 0, BLOCKING_SLOW));
    finish(&tasks[0][4]);
    assert_false(tasks[0][5].task.is_waiting);
    assert_true(tasks[0][3].task.is_waiting);
    finish_all();
}

static void test_groups_take_turns_when_all_threads_are_busy(void **state UNUSED)
{
    for (unsigned group = 0; group < GROUPS; group++)
        for (unsigned i = 0; i < 4; i++)
            assert_int_equal(submit(group, i, BLOCKING_QUICK), group < 8);
    finish(&tasks[0][0]);
    finish(&tasks[0][1]);
    assert_false(tasks[8][0].task.is_waiting);
    assert_false(tasks[9][0].task.is_waiting);
    assert_true(tasks[8][1].task.is_waiting);
    finish_all();
}

/** Runs last, and leaves its task blocked. */
static void test_stopping_does_not_wait(void **state UNUSED)
{
    assert_true(submit(0, 0, BLOCKING_SLOW));
    assert_false(blocking_pool_stop(&pool));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(test_slow_tasks_leave_a_thread_for_quick_ones),
        cmocka_unit_test(test_groups_take_turns_when_all_threads_are_busy),
        cmocka_unit_test(test_stopping_does_not_wait),
    };
    loop = ev_loop_new(EVFLAG_AUTO);
    blocking_pool_init(&pool, loop);
    for (unsigned group = 0; group < GROUPS; group++)
        blocking_group_init(&groups[group]);
    return cmocka_run_group_tests(tests, NULL, NULL);
}
