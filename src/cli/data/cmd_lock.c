/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp lock: run a command while holding a lock. One thread: the queue is run by the loop that also waits for the command. guard.h has the other process. */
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
#include "cli/commands.h"
#include "cli/data/guard.h"
#include "mcomp_lock.h"

#define NOT_GIVEN UINT64_MAX
#define NOT_FOUND_CODE 127 /* this and the next two as shells have them */
#define NOT_EXECUTABLE_CODE 126
#define SIGNAL_CODE 128
#define FENCE_BYTES 64u
#define LAST_NS (2 * 1000000000u) /* that a command has for its end when the lock is lost */
#define NAME_BYTES 96u

struct lock_settings {
    struct arg_place at;
    bool shared;
    uint64_t wait_ns;
    uint64_t lease_ns;
    const char *name;
};

static const struct lock_settings defaults = {.wait_ns = NOT_GIVEN};

static const struct arg_spec options[] = {
    {.name = "shared", .letter = 's', .kind = ARG_FLAG, .offset = offsetof(struct lock_settings, shared),
     .help = "share the lock with others that do the same"},
    {.name = "wait", .letter = 'w', .kind = ARG_DURATION, .value = "TIME", .offset = offsetof(struct lock_settings, wait_ns),
     .help = "wait at most this long; 0 = not at all; default: no\nlimit"},
    {.name = "lease", .kind = ARG_DURATION, .value = "TIME", .offset = offsetof(struct lock_settings, lease_ns),
     .help = "how long the node keeps the lock for a machine that\ndoes not answer: 1s to 30s; default 10s"},
    {.name = "name", .kind = ARG_TEXT, .value = "TEXT", .offset = offsetof(struct lock_settings, name),
     .help = "what 'mcomp lock list' shows; default: host name and\nprocess id"},
};

static const struct arg_spec operands[] = {
    {.name = "PLACE", .kind = ARG_PLACE, .words = "list", .offset = offsetof(struct lock_settings, at),
     .help = "name of the lock; or NAME+OFFSET of a region, or an\naddress"},
};

struct locking {
    const struct cli *cli;
    const struct lock_settings *settings;
    struct mcomp_queue *queue;
    struct mcomp_lock *lock;
    struct guard guard;
    bool asked, held, lost;
    bool replaced; /* the lock's bytes were, so its name is to be looked up again */
    enum cli_exit refused;
    int signal; /* that ended the waiting; 0: none */
    pid_t child; /* 0: none */
    int status;  /* of the child that has ended */
    uint64_t kill_ns; /* lost: when it is killed */
    char name[NAME_BYTES];
};

/* ---- events ---- */

static void taken_cb(void *arg, const struct mcomp_completion *completion)
{
    struct locking *locking = arg;
    locking->asked = false;
    locking->held = completion->status == MCOMP_OK;
    locking->replaced = completion->status == MCOMP_NOT_FOUND && locking->settings->at.region;
    if (completion->status != MCOMP_OK && completion->status != MCOMP_CANCELLED && !locking->replaced)
        locking->refused = cli_fail(locking->cli, completion->error, false);
}

static void lost_cb(void *arg, struct mcomp_lock *lock UNUSED)
{
    struct locking *locking = arg;
    locking->lost = true;
    locking->kill_ns = clock_mono_ns() + LAST_NS;
    if (!locking->child)
        return;
    cli_message(locking->cli, "the lock is lost: the command is stopped");
    (void)kill(locking->child, SIGTERM);
}

/** Nothing goes on without the lock: neither the command nor what it has started. */
static void kill_command(struct locking *locking)
{
    guard_kill_all();
    if (locking->child)
        locking->status = SIGKILL;
    locking->child = 0;
}

/** SIGCHLD tells that the command has ended; what else comes is for the command, or ends the waiting. */
static void take_signal(struct locking *locking)
{
    bool by_terminal;
    int number = guard_take_signal(&locking->guard, &by_terminal);
    if (number == SIGCHLD) {
        if (locking->child && waitpid(locking->child, &locking->status, WNOHANG) == locking->child)
            locking->child = 0;
    } else if (number && !locking->child) {
        locking->signal = number;
    } else if (number && !by_terminal) { /* which sends it to both */
        (void)kill(locking->child, number);
    }
}

static void wait_for_event(struct locking *locking)
{
    struct pollfd fds[] = {{.fd = mcomp_queue_fd(locking->queue), .events = POLLIN},
                           {.fd = locking->guard.signal_fd, .events = POLLIN},
                           {.fd = locking->guard.front_fd, .events = POLLIN}};
    uint64_t now_ns = clock_mono_ns();
    mcomp_queue_flush(locking->queue);
    if (poll(fds, 3, !locking->lost ? -1 : now_ns < locking->kill_ns ? (int)((locking->kill_ns - now_ns) / 1000000u) + 1 : 0) < 0)
        return;
    if (fds[2].revents) {
        locking->signal = SIGKILL; /* which the user has sent to the other process */
        kill_command(locking);
    }
    if (fds[1].revents)
        take_signal(locking);
    if (fds[0].revents)
        (void)mcomp_queue_run(locking->queue, 0);
    if (locking->lost && locking->child && clock_mono_ns() >= locking->kill_ns)
        kill_command(locking);
}

/* ---- the command ---- */

/** What a transaction of the command needs, in the words of mcomp txn. */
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

static enum cli_exit start(struct locking *locking, char **line)
{
    int error = set_fence(locking->lock, locking->settings->shared) ? guard_start(line, &locking->child) : ENOMEM;
    if (error == 0)
        return CLI_DONE;
    locking->child = 0;
    return cli_quit(locking->cli, (enum cli_exit)(error == ENOENT ? NOT_FOUND_CODE : NOT_EXECUTABLE_CODE), "cannot run %s: %s", line[0], strerror(error));
}

/* ---- locking ---- */

static enum cli_exit run_locked(struct locking *locking, char **line)
{
    enum cli_exit code = locking->lost ? CLI_FAILED : start(locking, line);
    while (locking->child)
        wait_for_event(locking);
    if (locking->lost || (code == CLI_DONE && WIFSIGNALED(locking->status)))
        guard_kill_all(); /* what the command would have waited for */
    if (code != CLI_DONE || locking->lost)
        return code != CLI_DONE ? code : CLI_FAILED;
    return (enum cli_exit)(WIFEXITED(locking->status) ? WEXITSTATUS(locking->status) : SIGNAL_CODE + WTERMSIG(locking->status));
}

static uint32_t milliseconds(uint64_t ns)
{
    return ns == NOT_GIVEN || ns / 1000000u >= MCOMP_NO_TIMEOUT ? MCOMP_NO_TIMEOUT : (uint32_t)((ns + 999999u) / 1000000u);
}

/** until_ns: NOT_GIVEN, or when to give up. */
static enum cli_exit take(struct locking *locking, uint64_t address, uint64_t until_ns)
{
    const struct lock_settings *settings = locking->settings;
    const struct mcomp_lock_options wanted = {.shared = settings->shared, .no_wait = settings->wait_ns == 0,
                                              .name = settings->name ? settings->name : locking->name,
                                              .lease_ms = milliseconds(settings->lease_ns), .lost = lost_cb, .arg = locking};
    struct mcomp_error error;
    uint64_t now_ns = clock_mono_ns(), left_ns = until_ns == NOT_GIVEN ? NOT_GIVEN : until_ns > now_ns ? until_ns - now_ns : 0;
    uint32_t timeout_ms = settings->wait_ns == 0 ? cli_timeout_ms(locking->cli) : milliseconds(left_ns);
    if (mcomp_queue_lock_take(locking->queue, address, &wanted, &locking->lock, timeout_ms, taken_cb, locking, &error) != MCOMP_OK)
        return cli_fail(locking->cli, &error, false);
    locking->asked = true;
    locking->replaced = false;
    while (locking->asked && !locking->signal)
        wait_for_event(locking);
    return locking->signal ? (enum cli_exit)(SIGNAL_CODE + locking->signal) : locking->refused;
}

/** Wait for the lock, wherever its name leads meanwhile. */
static enum cli_exit take_by_name(struct locking *locking, struct mcomp *grid, uint64_t address)
{
    const struct lock_settings *settings = locking->settings;
    uint64_t until_ns = settings->wait_ns == NOT_GIVEN ? NOT_GIVEN : clock_mono_ns() + settings->wait_ns;
    struct mcomp_error error;
    enum cli_exit code = take(locking, address, until_ns);
    while (locking->replaced && code == CLI_DONE) {
        if (mcomp_lock_find(grid, settings->at.region, &address, cli_timeout_ms(locking->cli), &error) != MCOMP_OK)
            return cli_fail(locking->cli, &error, false);
        code = take(locking, address, until_ns);
    }
    return code;
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct locking locking = {.cli = cli, .settings = opaque};
    uint64_t address = locking.settings->at.address;
    const char *name = locking.settings->at.region;
    struct mcomp_error error;
    int ended;
    if (!cli->line || !cli->line[0])
        return cli_quit(cli, CLI_USAGE, "no command given: add it after --, as in 'mcomp lock NAME -- COMMAND'");
    (void)gethostname(locking.name, sizeof locking.name - 24);
    size_t end = strlen(locking.name);
    snprintf(locking.name + end, sizeof locking.name - end, " %ld", (long)getpid());
    if (!guard_split(&locking.guard, &ended))
        return (enum cli_exit)ended;
    if (name && mcomp_lock_find(grid, name, &address, cli_timeout_ms(cli), &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    if (mcomp_queue_open(grid, &locking.queue, &error) != MCOMP_OK)
        return cli_fail(cli, &error, false);
    enum cli_exit code = take_by_name(&locking, grid, address);
    if (locking.held)
        code = run_locked(&locking, cli->line);
    mcomp_queue_close(locking.queue); /* which releases the lock */
    guard_end(&locking.guard);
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
