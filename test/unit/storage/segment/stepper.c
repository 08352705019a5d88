/* SPDX-License-Identifier: Apache-2.0 */
#include "stepper.h"

#include <fcntl.h>
#include <limits.h>
#include <sched.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/ptrace.h>
#include <sys/stat.h>
#include <sys/wait.h>
#include <unistd.h>

#include "fixture.h"
#include "storage/segment/object.h"

#define WINDOWS_MAX 24
#define WINDOW_BYTES_MAX 1024u

/* What is watched, and what it held at the last look. */
static struct {
    const uint8_t *start;
    size_t bytes;
    uint8_t last[WINDOW_BYTES_MAX];
} windows[WINDOWS_MAX];
static int window_count;
static _Atomic uint32_t *returned; /* shared with the child */
static cpu_set_t all_processors;

/* What stepper_collect keeps. */
#define STATES_MAX 200u
#define OBJECTS 3u

static struct state {
    uint8_t *bytes[OBJECTS]; /* owned; NULL: there was no such object */
    size_t length[OBJECTS];
    off_t object_bytes[OBJECTS]; /* includes a final hole, which is not saved */
} states[STATES_MAX];
static size_t state_count;
static char paths[OBJECTS][160];

static void drop_states(void)
{
    while (state_count > 0) {
        state_count--;
        for (size_t i = 0; i < OBJECTS; i++)
            free(states[state_count].bytes[i]);
        states[state_count] = (struct state){0};
    }
}

int stepper_setup(void)
{
    /* Parent and child take turns: on one processor that costs no wake-up of another. */
    cpu_set_t one;
    if (sched_getaffinity(0, sizeof all_processors, &all_processors) == 0) {
        CPU_ZERO(&one);
        CPU_SET(sched_getcpu(), &one);
        sched_setaffinity(0, sizeof one, &one);
    }
    returned = mmap(NULL, sizeof *returned, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    return returned == MAP_FAILED ? -1 : 0;
}

void stepper_teardown(void)
{
    drop_states();
    munmap(returned, sizeof *returned);
    sched_setaffinity(0, sizeof all_processors, &all_processors);
}

void stepper_forget(void)
{
    window_count = 0;
}

void stepper_watch(const void *start, size_t bytes)
{
    MC_ASSERT(window_count < WINDOWS_MAX && bytes <= WINDOW_BYTES_MAX);
    windows[window_count].start = start;
    windows[window_count].bytes = bytes;
    memcpy(windows[window_count++].last, start, bytes);
}

static bool changed(void)
{
    bool any = false;
    for (int i = 0; i < window_count; i++) {
        if (memcmp(windows[i].last, windows[i].start, windows[i].bytes) == 0)
            continue;
        memcpy(windows[i].last, windows[i].start, windows[i].bytes);
        any = true;
    }
    return any;
}

pid_t stepper_fork(void (*act)(void *), void *arg)
{
    atomic_store(returned, 0);
    pid_t child = fork();
    assert_true(child >= 0);
    if (child == 0) {
        if (ptrace(PTRACE_TRACEME, 0, NULL, NULL) != 0)
            _exit(77);
        raise(SIGSTOP);
        act(arg);
        atomic_store(returned, 1);
        _exit(0);
    }
    int status;
    assert_int_equal(waitpid(child, &status, 0), child);
    if (WIFEXITED(status) && WEXITSTATUS(status) == 77)
        skip(); /* tracing is forbidden here */
    assert_true(WIFSTOPPED(status));
    return child;
}

bool stepper_returned(void)
{
    return atomic_load(returned);
}

static bool kill_child(pid_t child)
{
    int status;
    kill(child, SIGKILL);
    return waitpid(child, &status, 0) == child && WIFSIGNALED(status);
}

enum step_end stepper_run(pid_t child, int changes, bool (*look)(void *), void *arg)
{
    int status;
    for (;;) {
        if (ptrace(PTRACE_SINGLESTEP, child, NULL, NULL) != 0 || waitpid(child, &status, 0) != child)
            return STEP_BROKEN;
        if (WIFEXITED(status))
            return WEXITSTATUS(status) == 0 ? STEP_EXITED : STEP_BROKEN;
        if (!WIFSTOPPED(status) || WSTOPSIG(status) != SIGTRAP)
            break;
        if (!changed())
            continue;
        if (look && !look(arg))
            break;
        if (--changes == 0)
            return STEP_CHANGES_REACHED;
    }
    kill_child(child);
    return STEP_BROKEN;
}

enum step_end stepper_run_and_kill(pid_t child, int changes, bool (*look)(void *), void *arg)
{
    enum step_end end = stepper_run(child, changes, look, arg);
    return end == STEP_CHANGES_REACHED && !kill_child(child) ? STEP_BROKEN : end;
}

bool stepper_finish(pid_t child)
{
    int status;
    if (ptrace(PTRACE_CONT, child, NULL, NULL) != 0 || waitpid(child, &status, 0) != child)
        return false;
    if (WIFEXITED(status))
        return WEXITSTATUS(status) == 0;
    kill_child(child);
    return false;
}

/* ---- all states of one act ---- */

static bool keep_state(void *arg)
{
    (void)arg;
    if (state_count == STATES_MAX)
        return false;
    struct state *state = &states[state_count++];
    for (size_t i = 0; i < OBJECTS; i++) {
        struct stat st;
        int fd = open(paths[i], O_RDONLY | O_CLOEXEC);
        if (fd < 0)
            continue;
        MC_ASSERT(fstat(fd, &st) == 0);
        off_t end = 0;
        for (off_t data; (data = lseek(fd, end, SEEK_DATA)) >= 0;)
            end = lseek(fd, data, SEEK_HOLE);
        state->object_bytes[i] = st.st_size;
        state->length[i] = (size_t)end;
        state->bytes[i] = malloc(state->length[i] + 1);
        MC_ASSERT(state->bytes[i] && pread(fd, state->bytes[i], state->length[i], 0) == end);
        close(fd);
    }
    return true;
}

size_t stepper_collect(const struct fixture *fixture, void (*act)(void *), void *arg)
{
    static const char *const ends[OBJECTS] = {"", OBJECT_PRESERVED, OBJECT_RECORDS};
    char path[128];
    drop_states();
    for (size_t i = 0; i < OBJECTS; i++)
        snprintf(paths[i], sizeof paths[i], "%s%s", fixture_path(fixture, fixture->options.node, path), ends[i]);
    (void)keep_state(NULL);
    assert_int_equal(stepper_run(stepper_fork(act, arg), INT_MAX, keep_state, NULL), STEP_EXITED);
    return state_count;
}

void stepper_put_back(size_t number)
{
    const struct state *state = &states[number];
    for (size_t i = 0; i < OBJECTS; i++) {
        if (!state->bytes[i]) {
            unlink(paths[i]);
            continue;
        }
        int fd = open(paths[i], O_RDWR | O_CREAT | O_CLOEXEC, 0600); /* the same object as before, which others know by its number */
        assert_true(fd >= 0);
        assert_int_equal(ftruncate(fd, (off_t)state->length[i]), 0);
        assert_int_equal(ftruncate(fd, state->object_bytes[i]), 0);
        assert_int_equal(pwrite(fd, state->bytes[i], state->length[i], 0), state->length[i]);
        close(fd);
    }
}
