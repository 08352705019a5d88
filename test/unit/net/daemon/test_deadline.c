/* SPDX-License-Identifier: Apache-2.0 */
/* Each case runs in a child process, whose deadline ticks a hundred times faster. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <semaphore.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/signals.h"
#include "net/daemon/deadline.h"

#define EXIT_TICKS 300u
#define MANY_TICKS (2 * EXIT_TICKS)

static _Atomic uint32_t ticks, wake_at;
static sem_t woken;
static char logged[4096];

int fast_poll(struct pollfd *fds, nfds_t count, int timeout_ms) __asm__("__wrap_poll");
int fast_poll(struct pollfd *fds, nfds_t count, int timeout_ms)
{
    if (timeout_ms > 0 && ++ticks == wake_at)
        sem_post(&woken);
    return ppoll(fds, count, timeout_ms < 0 ? NULL : &(struct timespec){.tv_nsec = timeout_ms * 10000L}, NULL);
}

static void sleep_until(uint32_t tick)
{
    wake_at = tick;
    while (ticks < tick)
        sem_wait(&woken);
}

static void hang(void)
{
    sleep_until(UINT32_MAX);
}

/** Returns the exit status of a process that runs `body`, and stores its log in `logged`. */
static int run_child(void (*body)(void))
{
    int fds[2], status;
    struct err err;
    assert_int_equal(pipe(fds), 0);
    pid_t pid = fork();
    if (pid == 0) {
        signals_block(NULL);
        sem_init(&woken, 0, 0);
        dup2(fds[1], STDERR_FILENO);
        if (deadline_start(&err) != MCOMP_OK)
            abort();
        body();
        _exit(EXIT_SUCCESS);
    }
    close(fds[1]);
    assert_int_equal(waitpid(pid, &status, 0), pid);
    memset(logged, 0, sizeof logged);
    assert_true(read(fds[0], logged, sizeof logged - 1) >= 0);
    close(fds[0]);
    assert_true(WIFEXITED(status));
    return WEXITSTATUS(status);
}

static void begin_change(void)
{
    deadline_enter_wait("the stage");
    deadline_begin_change();
}

static void hang_as_only_copy(void)
{
    begin_change();
    while (!deadline_is_stalled())
        sleep_until(ticks + EXIT_TICKS);
    sleep_until(ticks + MANY_TICKS);
    deadline_end_change();
    while (deadline_is_stalled())
        sched_yield();
}

static void only_copy_gives_way_but_stays(void **state UNUSED)
{
    assert_int_equal(run_child(hang_as_only_copy), EXIT_SUCCESS);
    assert_non_null(strstr(logged, "no progress in the stage"));
}

static void hang_as_stale_copy(void)
{
    deadline_set_dispensable(true);
    begin_change();
    hang();
}

static void stale_copy_ends(void **state UNUSED)
{
    assert_int_equal(run_child(hang_as_stale_copy), EXIT_FAILURE);
    assert_non_null(strstr(logged, "no progress in the stage: the process ends"));
}

static void hang_with_unread_signal(void)
{
    kill(getpid(), SIGTERM);
    hang();
}

static void signal_ends_blocked_main_loop(void **state UNUSED)
{
    assert_int_equal(run_child(hang_with_unread_signal), EXIT_FAILURE);
}

static void hang_with_full_log(void)
{
    fcntl(STDERR_FILENO, F_SETFL, O_NONBLOCK);
    while (write(STDERR_FILENO, logged, sizeof logged) > 0)
        continue;
    fcntl(STDERR_FILENO, F_SETFL, 0);
    deadline_begin_exit();
    hang();
}

static void blocked_log_does_not_prevent_exit(void **state UNUSED)
{
    assert_int_equal(run_child(hang_with_full_log), EXIT_FAILURE);
}

static void *spin_main(void *arg)
{
    deadline_begin_exit();
    while (ticks < MANY_TICKS)
        sched_yield();
    return arg;
}

static void join_busy_thread(void)
{
    pthread_t thread;
    if (pthread_create(&thread, NULL, spin_main, NULL) != 0)
        abort();
    pthread_join(thread, NULL);
}

static void busy_process_does_not_end(void **state UNUSED)
{
    assert_int_equal(run_child(join_busy_thread), EXIT_SUCCESS);
}

static void work_slowly(void)
{
    deadline_begin_exit();
    deadline_enter_work("the stage");
    while (ticks < MANY_TICKS)
        sleep_until(ticks + EXIT_TICKS / 3);
}

static void progress_restarts_deadline(void **state UNUSED)
{
    assert_int_equal(run_child(work_slowly), EXIT_SUCCESS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_copy_gives_way_but_stays), cmocka_unit_test(stale_copy_ends),
        cmocka_unit_test(signal_ends_blocked_main_loop), cmocka_unit_test(blocked_log_does_not_prevent_exit),
        cmocka_unit_test(busy_process_does_not_end),     cmocka_unit_test(progress_restarts_deadline),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
