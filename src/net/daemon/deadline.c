/* SPDX-License-Identifier: Apache-2.0 */
#include "net/daemon/deadline.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/signalfd.h>
#include <unistd.h>

#include "base/log.h"
#include "base/minmax.h"
#include "base/signals.h"
#include "base/time_units.h"

#define TICKS_PER_S 10u
#define STALL_S 3u
#define EXIT_S 30u
#define LOOP_STALL_S 6u /* above the timeouts with which a stopping main loop waits for other processes */
#define LOG_TIMEOUT_S 2
#define MAIN_STAGE "starting or running the main loop"
#define TASK_FILE_BYTES 128u

static struct {
    int wake_fd, signal_fd;
    pthread_t thread;
    clockid_t main_clock; /* CPU time of the main thread */
    const char *_Atomic stage;
    _Atomic uint32_t stall_s;
    _Atomic uint32_t changes;  /* nesting depth of deadline_begin_change() */
    _Atomic uint64_t progress; /* counts stages and reports */
    _Atomic bool is_work, is_exiting, is_dispensable, is_stalled, is_over;
} deadline = {.wake_fd = -1};

/** State of the thread that watches the deadline. It counts ticks, because a clock would include a suspension. */
struct watch {
    uint64_t progress, disk_cpu_ns; /* at the last tick */
    uint32_t idle_ticks;
    char on_disk[128]; /* names of the threads that wait for a disk, each after a space */
};

/* ---- progress ---- */

/** Reads the start of a thread's file in /proc. The text is empty on failure. */
static const char *read_task_file(long thread, const char *name, char text[TASK_FILE_BYTES])
{
    snprintf(text, TASK_FILE_BYTES, "/proc/self/task/%ld/%s", thread, name);
    int fd = open(text, O_RDONLY | O_CLOEXEC);
    ssize_t bytes = fd < 0 ? 0 : read(fd, text, TASK_FILE_BYTES - 1);
    text[MAX(bytes, 0)] = '\0';
    if (fd >= 0)
        close(fd);
    return text;
}

/** Returns true if another thread is runnable, or if those that wait for a disk have run since the last call. */
static bool is_process_busy(struct watch *watch)
{
    DIR *tasks = opendir("/proc/self/task");
    uint64_t before_ns = watch->disk_cpu_ns;
    uint32_t runnable = 0;
    if (!tasks)
        return false;
    watch->disk_cpu_ns = 0;
    watch->on_disk[0] = '\0';
    for (const struct dirent *entry; (entry = readdir(tasks));) {
        char text[TASK_FILE_BYTES];
        long thread = strtol(entry->d_name, NULL, 10);
        const char *name = strchr(read_task_file(thread, "stat", text), '('), *end = strrchr(text, ')');
        if (!name || !end)
            continue;
        runnable += strncmp(end, ") R", 3) == 0;
        if (strncmp(end, ") D", 3) != 0)
            continue;
        size_t used = strlen(watch->on_disk);
        snprintf(watch->on_disk + used, sizeof watch->on_disk - used, " %.*s", (int)(end - name - 1), name + 1);
        watch->disk_cpu_ns += strtoull(read_task_file(thread, "schedstat", text), NULL, 10);
    }
    closedir(tasks);
    return runnable > 1 || watch->disk_cpu_ns != before_ns;
}

/** Returns a number that changes with any progress. */
static uint64_t read_progress(void)
{
    struct timespec cpu = {0};
    if (deadline.is_work)
        (void)clock_gettime(deadline.main_clock, &cpu);
    return deadline.progress + (uint64_t)cpu.tv_sec * NS_PER_S + (uint64_t)cpu.tv_nsec;
}

/* ---- the thread ---- */

static void *log_main(void *text)
{
    log_line(LOG_WARN, "main", "deadline", "", "%s", (char *)text);
    free(text);
    return NULL;
}

/** Logs on another thread, because the log may be on the disk that hangs. */
static void log_stage(const struct watch *watch, const char *consequence)
{
    char *text;
    pthread_t thread;
    struct timespec until;
    if (asprintf(&text, "no progress in %s%s%s: %s", atomic_load(&deadline.stage),
                 watch->on_disk[0] ? ", and a disk blocks the threads" : "", watch->on_disk, consequence) < 0)
        return;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_sec += LOG_TIMEOUT_S;
    if (pthread_create(&thread, NULL, log_main, text) != 0)
        free(text);
    else if (pthread_timedjoin_np(thread, NULL, &until) != 0)
        pthread_detach(thread);
}

static void check_stage(struct watch *watch)
{
    uint64_t progress = read_progress();
    if (progress != watch->progress) {
        *watch = (struct watch){.progress = progress};
        deadline.is_stalled = false;
        return;
    }
    if (is_process_busy(watch) || ++watch->idle_ticks < deadline.stall_s * TICKS_PER_S)
        return;
    if (!atomic_exchange(&deadline.is_stalled, true))
        log_stage(watch, "still waiting");
    bool has_signal = signals_stop_pending(), is_expired = watch->idle_ticks >= EXIT_S * TICKS_PER_S;
    if (deadline.is_exiting ? is_expired || has_signal : is_expired && (has_signal || deadline.is_dispensable)) {
        log_stage(watch, "the process ends, and the node's memory stays. Check this machine's disks");
        _exit(EXIT_FAILURE);
    }
    if (watch->idle_ticks == EXIT_S * TICKS_PER_S)
        log_stage(watch, "the process stays, since it may have the only current copy. Check this machine's disks");
}

static void *deadline_main(void *arg)
{
    struct pollfd fds[] = {{.fd = deadline.wake_fd, .events = POLLIN}, {.fd = deadline.signal_fd, .events = POLLIN}};
    (void)pthread_setname_np(pthread_self(), "deadline");
    for (struct watch watch = {0}; !deadline.is_over;) {
        if (deadline.changes > 0 || deadline.is_exiting || signals_stop_pending()) {
            check_stage(&watch);
            (void)poll(fds, 1, 1000 / TICKS_PER_S);
        } else {
            deadline.is_stalled = false;
            (void)poll(fds, 2, -1);
        }
        (void)eventfd_read(deadline.wake_fd, &(eventfd_t){0});
    }
    return arg;
}

static void stop_thread(void)
{
    deadline.is_over = true;
    (void)eventfd_write(deadline.wake_fd, 1);
    pthread_join(deadline.thread, NULL);
}

enum mcomp_status deadline_start(struct err *err)
{
    sigset_t stops;
    sigemptyset(&stops);
    sigaddset(&stops, SIGTERM);
    sigaddset(&stops, SIGINT);
    deadline.signal_fd = signalfd(-1, &stops, SFD_CLOEXEC); /* never read, so the main loop still gets the signals */
    deadline.wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (deadline.signal_fd < 0 || deadline.wake_fd < 0)
        return err_sys(err, errno, "create a descriptor for the shutdown deadline");
    deadline_enter_work(MAIN_STAGE);
    int rc = pthread_getcpuclockid(pthread_self(), &deadline.main_clock);
    if (rc == 0)
        rc = pthread_create(&deadline.thread, NULL, deadline_main, NULL);
    if (rc != 0)
        return err_thread(err, rc, "start the thread for the shutdown deadline");
    (void)atexit(stop_thread);
    return MCOMP_OK;
}

/* ---- stages ---- */

void deadline_begin_exit(void)
{
    deadline_enter_wait("finishing requests");
    deadline.is_exiting = true;
    (void)eventfd_write(deadline.wake_fd, 1);
}

void deadline_begin_change(void)
{
    deadline.changes++;
    (void)eventfd_write(deadline.wake_fd, 1);
}

void deadline_end_change(void)
{
    if (--deadline.changes == 0 && deadline.is_exiting) {
        deadline_enter_wait("leaving the node to its other process");
        deadline_set_stall_limit(LOOP_STALL_S);
    } else {
        deadline_enter_work(MAIN_STAGE);
    }
}

void deadline_enter_wait(const char *stage)
{
    deadline.progress++;
    deadline.stage = stage;
    deadline.stall_s = STALL_S;
    deadline.is_work = false;
}

void deadline_enter_work(const char *stage)
{
    deadline_enter_wait(stage);
    deadline.is_work = true;
}

void deadline_set_stall_limit(uint32_t seconds)
{
    deadline.stall_s = seconds;
}

void deadline_report_progress(void)
{
    deadline.progress++;
}

void deadline_set_dispensable(bool is_dispensable)
{
    deadline.is_dispensable = is_dispensable;
}

bool deadline_is_stalled(void)
{
    return deadline.is_stalled;
}
