/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp lock: runs a command while holding a lock. A single-threaded event loop drives the request queue and waits for
 *  the command. See guard.h for the supervising process. */
#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/le.h"
#include "base/name.h"
#include "base/time_units.h"
#include "cli/commands.h"
#include "cli/data/guard.h"
#include "cli/overwrite.h"
#include "client/locks/by_name.h"
#include "mcomp_lock.h"

#define NOT_GIVEN UINT64_MAX
#define NOT_FOUND_CODE 127 /* These three exit codes follow the shell convention. */
#define NOT_EXECUTABLE_CODE 126
#define SIGNAL_CODE 128
#define FENCE_BYTES 64u
#define KILL_GRACE_NS (2 * NS_PER_S) /* Time between SIGTERM and SIGKILL when the lock is lost. */
#define NAME_BYTES 96u

struct lock_settings {
    struct arg_place location; /* Its address is NOT_GIVEN if the operand is missing. */
    uint64_t at;
    bool shared;
    uint64_t wait_ns;
    uint64_t lease_ns;
    const char *name;
};

static const struct lock_settings defaults = {.location.address = NOT_GIVEN, .at = NOT_GIVEN, .wait_ns = NOT_GIVEN};

static const struct arg_spec options[] = {
    {.name = "at",
     .kind = ARG_BYTES,
     .value = "ADDR",
     .offset = offsetof(struct lock_settings, at),
     .help = "instead of PLACE: use the 8 bytes at this address as\nthe lock, which overwrites them"},
    {.name = "shared",
     .letter = 's',
     .kind = ARG_FLAG,
     .offset = offsetof(struct lock_settings, shared),
     .help = "share the lock with others that do the same"},
    {.name = "wait",
     .letter = 'w',
     .kind = ARG_DURATION,
     .value = "TIME",
     .offset = offsetof(struct lock_settings, wait_ns),
     .help = "wait at most this long; 0 = not at all; default: no\nlimit"},
    {.name = "lease",
     .kind = ARG_DURATION,
     .value = "TIME",
     .offset = offsetof(struct lock_settings, lease_ns),
     .help = "how long the node keeps the lock for a machine that\ndoes not answer: 1s to 30s; default 10s"},
    {.name = "name",
     .kind = ARG_TEXT,
     .value = "TEXT",
     .offset = offsetof(struct lock_settings, name),
     .help = "what 'mcomp lock list' shows; default: host name and\nprocess id"},
};

static const struct arg_spec operands[] = {
    {.name = "PLACE",
     .kind = ARG_LOCK,
     .optional = true,
     .words = "list",
     .offset = offsetof(struct lock_settings, location),
     .help = "name of the lock, or NAME+OFFSET of a region"},
};

struct lock_runner {
    const struct cli *cli;
    const struct lock_settings *settings;
    struct mcomp_queue *queue;
    const char *place; /* The name in the pending request, or NULL if that has an address. */
    bool needs_region; /* The node does not serve the lock by name. */
    struct mcomp_lock *lock;
    struct guard guard;
    bool pending, held, lost, has_started;
    bool replaced; /* The lock's memory was replaced, so look up its name again. */
    enum cli_exit failure;
    int signal;       /* Signal that interrupted the wait, or 0. */
    pid_t child;      /* The running command, or 0. */
    int status;       /* Wait status of the command once it has exited. */
    uint64_t kill_ns; /* When to kill the command if the lock is lost. */
    char name[NAME_BYTES];
};

/* ---- events ---- */

static void acquired_cb(void *arg, const struct mcomp_completion *completion)
{
    struct lock_runner *runner = arg;
    runner->pending = false;
    runner->held = completion->status == MCOMP_OK;
    runner->replaced = completion->status == MCOMP_NOT_FOUND && runner->settings->location.region;
    runner->needs_region = completion->status == MCOMP_INVALID_ARGUMENT && runner->place;
    if (completion->status != MCOMP_OK && completion->status != MCOMP_CANCELLED && !runner->replaced &&
        !runner->needs_region)
        runner->failure = cli_fail(runner->cli, completion->error, false);
}

static void lost_cb(void *arg, struct mcomp_lock *lock UNUSED)
{
    struct lock_runner *runner = arg;
    runner->lost = true;
    runner->kill_ns = clock_mono_ns() + KILL_GRACE_NS;
    cli_message(runner->cli, "the lock is lost: %s",
                runner->child         ? "the command is stopped"
                : runner->has_started ? "the command may have finished without it"
                                      : "the command was not started; try again");
    if (runner->child)
        (void)kill(runner->child, SIGTERM);
}

/** Kills the command and all its descendants, which must not run without the lock. */
static void kill_command(struct lock_runner *runner)
{
    guard_kill_descendants();
    if (runner->child)
        runner->status = SIGKILL;
    runner->child = 0;
}

/** Handles one signal. SIGCHLD reaps the command. Other signals are forwarded to the command, or cancel the wait if it
 *  has not started. */
static void handle_signal(struct lock_runner *runner)
{
    bool by_terminal;
    int number = guard_read_signal(&runner->guard, &by_terminal);
    if (number == SIGCHLD) {
        if (runner->child && waitpid(runner->child, &runner->status, WNOHANG) == runner->child)
            runner->child = 0;
    } else if (number && !runner->child) {
        runner->signal = number;
    } else if (number && !by_terminal) {
        /* Signals from the terminal already reach the command, so forward only the others. */
        (void)kill(runner->child, number);
    }
}

static void wait_for_event(struct lock_runner *runner)
{
    struct pollfd fds[] = {{.fd = mcomp_queue_fd(runner->queue), .events = POLLIN},
                           {.fd = runner->guard.signal_fd, .events = POLLIN},
                           {.fd = runner->guard.supervisor_fd, .events = POLLIN}};
    uint64_t now_ns = clock_mono_ns();
    mcomp_queue_flush(runner->queue);
    if (poll(fds, 3,
             !runner->lost              ? -1
             : now_ns < runner->kill_ns ? (int)((runner->kill_ns - now_ns) / NS_PER_MS) + 1
                                        : 0) < 0)
        return;
    if (fds[2].revents) {
        runner->signal = SIGKILL; /* The supervisor was killed. */
        kill_command(runner);
    }
    if (fds[1].revents)
        handle_signal(runner);
    if (fds[0].revents)
        (void)mcomp_queue_run(runner->queue, 0);
    if (runner->lost && runner->child && clock_mono_ns() >= runner->kill_ns)
        kill_command(runner);
}

/* ---- the command ---- */

/** Sets MCOMP_FENCE to an "mcomp txn" item that fails if the lock has been lost. */
static bool set_fence(const struct mcomp_lock *lock, bool shared)
{
    char text[FENCE_BYTES];
    uint8_t number[8];
    size_t at = (size_t)snprintf(text, sizeof text, "compare 0x%" PRIx64 " ", mcomp_lock_address(lock) + 2 * shared);
    le64_put(number, mcomp_lock_number(lock));
    for (size_t i = 0; i < 2 && !shared; i++)
        at += (size_t)snprintf(text + at, sizeof text - at, "ff");
    for (size_t i = 0; i < 6; i++)
        at += (size_t)snprintf(text + at, sizeof text - at, "%02x", number[i]);
    return setenv("MCOMP_FENCE", text, 1) == 0;
}

static enum cli_exit start_command(struct lock_runner *runner, char **line)
{
    int error =
        set_fence(runner->lock, runner->settings->shared) ? guard_spawn(&runner->guard, line, &runner->child) : ENOMEM;
    runner->has_started = error == 0;
    if (error == 0)
        return CLI_DONE;
    runner->child = 0;
    return cli_quit(runner->cli, (enum cli_exit)(error == ENOENT ? NOT_FOUND_CODE : NOT_EXECUTABLE_CODE),
                    "cannot run %s: %s", line[0], strerror(error));
}

/* ---- locking ---- */

static enum cli_exit run_locked(struct lock_runner *runner, char **line)
{
    enum cli_exit code = runner->lost ? CLI_FAILED : start_command(runner, line);
    while (runner->child)
        wait_for_event(runner);
    if (runner->lost || (code == CLI_DONE && WIFSIGNALED(runner->status)))
        guard_kill_descendants(); /* Kill any children that the command left behind. */
    if (code != CLI_DONE || runner->lost)
        return code != CLI_DONE ? code : CLI_FAILED;
    return (enum cli_exit)(WIFEXITED(runner->status) ? WEXITSTATUS(runner->status)
                                                     : SIGNAL_CODE + WTERMSIG(runner->status));
}

static uint32_t to_timeout_ms(uint64_t ns)
{
    return ns == NOT_GIVEN || ns / NS_PER_MS >= MCOMP_NO_TIMEOUT ? MCOMP_NO_TIMEOUT
                                                                 : (uint32_t)((ns + NS_PER_MS - 1) / NS_PER_MS);
}

/** Acquires the lock at runner->place, or else at `address`. `until_ns` is the deadline, or NOT_GIVEN to wait forever.
 */
static enum cli_exit acquire_lock(struct lock_runner *runner, uint64_t address, uint64_t until_ns)
{
    const struct lock_settings *settings = runner->settings;
    const struct mcomp_lock_options params = {.shared = settings->shared,
                                              .no_wait = settings->wait_ns == 0,
                                              .name = settings->name ? settings->name : runner->name,
                                              .lease_ms = to_timeout_ms(settings->lease_ns),
                                              .lost = lost_cb,
                                              .arg = runner};
    struct mcomp_error error;
    uint64_t now_ns = clock_mono_ns(), left_ns = until_ns == NOT_GIVEN ? NOT_GIVEN
                                                 : until_ns > now_ns   ? until_ns - now_ns
                                                                       : 0;
    uint32_t timeout_ms = settings->wait_ns == 0 ? cli_timeout_ms(runner->cli) : to_timeout_ms(left_ns);
    if (lock_queue_take(runner->queue, runner->place, address, &params, &runner->lock, timeout_ms, acquired_cb, runner,
                        &error) != MCOMP_OK)
        return cli_fail(runner->cli, &error, false);
    runner->pending = true;
    runner->replaced = false;
    while (runner->pending && !runner->signal)
        wait_for_event(runner);
    return runner->signal ? (enum cli_exit)(SIGNAL_CODE + runner->signal) : runner->failure;
}

/** Acquires the lock, resolving its name again if the lock is replaced during the wait. */
static enum cli_exit acquire_by_name(struct lock_runner *runner, struct mcomp *grid, uint64_t address)
{
    const struct lock_settings *settings = runner->settings;
    uint64_t until_ns = settings->wait_ns == NOT_GIVEN ? NOT_GIVEN : clock_mono_ns() + settings->wait_ns;
    struct mcomp_error error;
    enum cli_exit code;
    do {
        runner->place = runner->needs_region ? NULL : settings->location.region;
        if (runner->needs_region &&
            mcomp_lock_find(grid, settings->location.region, &address, cli_timeout_ms(runner->cli), &error) != MCOMP_OK)
            return cli_fail(runner->cli, &error, false);
        code = acquire_lock(runner, address, until_ns);
    } while (code == CLI_DONE && (runner->replaced || runner->needs_region));
    return code;
}

static enum cli_exit check_place(const struct cli *cli, const struct lock_settings *settings)
{
    const char *name = settings->location.region;
    const uint64_t number = settings->location.address;
    if ((number == NOT_GIVEN) == (settings->at == NOT_GIVEN))
        return cli_quit(cli, CLI_USAGE, "give either the name of the lock or --at ADDR");
    if (!name && number != NOT_GIVEN)
        return cli_quit(cli, CLI_USAGE,
                        "a number is not the name of a lock: add a prefix, as in order:%" PRIu64
                        ", or use --at %" PRIu64 " to overwrite the 8 bytes at that address",
                        number, number);
    if (name && name_has_prefix(name) && !strchr(name, '+'))
        return cli_quit(cli, CLI_USAGE,
                        "the name %s is reserved for a dictionary, queue or log: begin the lock's name differently",
                        name);
    return CLI_DONE;
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct lock_runner runner = {.cli = cli, .settings = opaque};
    struct mcomp_error error;
    int exit_code;
    if (check_place(cli, runner.settings) != CLI_DONE)
        return CLI_USAGE;
    if (!cli->line || !cli->line[0])
        return cli_quit(cli, CLI_USAGE, "no command given: add it after --, as in 'mcomp lock NAME -- COMMAND'");
    (void)gethostname(runner.name, sizeof runner.name - 24);
    size_t end = strlen(runner.name);
    snprintf(runner.name + end, sizeof runner.name - end, " %ld", (long)getpid());
    if (!overwrite_check_lock(cli, runner.settings->location.region))
        return CLI_FAILED;
    const char *name = runner.settings->location.region;
    if (!guard_fork_worker(&runner.guard, &exit_code))
        return (enum cli_exit)exit_code;
    /* The wait for the lock may be unlimited, but a grid that is down must be reported. */
    if (name && mcomp_lock_watch_named(grid, name, 0, 0, &(struct mcomp_lock_state){0}, NULL, 0, &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (mcomp_queue_open(grid, &runner.queue, &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    enum cli_exit code = acquire_by_name(&runner, grid, name ? runner.settings->location.address : runner.settings->at);
    if (runner.held)
        code = run_locked(&runner, cli->line);
    mcomp_queue_close(runner.queue); /* This releases the lock. */
    guard_close(&runner.guard);
    return code;
}

const struct command command_lock = {
    .name = "lock",
    .summary = "run a command while holding a lock",
    .description = "Take the lock PLACE, run COMMAND, and release the lock. Waiting clients get the\n"
                   "lock in the order in which they asked for it. COMMAND never continues without\n"
                   "the lock: if this process is killed, so is COMMAND. If the lock is lost, for\n"
                   "example with the network, COMMAND gets SIGTERM, and SIGKILL two seconds later.\n"
                   "$MCOMP_FENCE contains an item for COMMAND to use in 'mcomp txn', which makes the\n"
                   "transaction fail if the lock is lost. Exits as COMMAND does, or with 4 if the\n"
                   "lock was not free in time.",
    .examples = "  mcomp lock backup -- mcomp snapshot now\n"
                "  mcomp lock backup --wait 0 -- mcomp snapshot now   # unless one is running\n"
                "  mcomp lock jobs+64 -- sh -c 'mcomp txn \"$MCOMP_FENCE, add jobs 1\"'",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof(struct lock_settings),
    .run_on_grid = run,
    .takes_line = true,
};
