/* SPDX-License-Identifier: Apache-2.0 */
/** mcomp jobs work: runs a command for each job. The library renews the job's lease meanwhile. */
#include <errno.h>
#include <inttypes.h>
#include <limits.h>
#include <math.h>
#include <poll.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/eventfd.h>
#include <sys/wait.h>
#include <sysexits.h>
#include <time.h>
#include <unistd.h>

#include "base/minmax.h"
#include "base/name.h"
#include "base/time_units.h"
#include "cli/commands.h"
#include "cli/output/out.h"
#include "cli/output/output.h"
#include "cli/structures/job_process.h"
#include "cli/structures/job_queue.h"
#include "cli/structures/value.h"
#include "client/structures/jobs.h"
#include "client/structures/wait.h"
#include "core/regions/format.h"

#define QUEUES_MAX 1024u
#define KILL_DELAY_MS 1000u /* Time between SIGTERM and SIGKILL for a command whose grace period is over. */
/* Time for giving the job back after that, without --timeout. With the default grace, all of it takes under 10 s. */
#define RETURN_MS 800u
/* Enough to empty the largest pipe. A background process that the command left behind may write forever. */
#define FINAL_READS 256u
#define RETRY_PAUSE_MS 200  /* Pause between requests to a node that is down. */
#define OPEN_MS 5000u       /* Time for opening one of several queues. After an outage, the others get a tenth of it. */
#define LEASE_CHECK_MS 200u /* How often a worker checks whether the renewal of its lease was refused. */
#define NOT_FOUND_CODE 127  /* These three exit codes follow the shell convention. */
#define NOT_EXECUTABLE_CODE 126
#define SIGNAL_CODE 128

struct work_settings {
    const char *names, *backoff;
    uint64_t count, attempts, wait_ns, grace_ns, lease_ns, pause_ns, max_pause_ns, postpone_ns;
};

static const struct work_settings defaults = {.backoff = "1",
                                              .wait_ns = ARG_NOT_GIVEN,
                                              .postpone_ns = ARG_NOT_GIVEN,
                                              .grace_ns = 8 * NS_PER_S,
                                              .lease_ns = 30 * NS_PER_S,
                                              .pause_ns = 10 * NS_PER_S,
                                              .max_pause_ns = NS_PER_HOUR};

#define TIME_OPTION(option, member, text)              \
    {.name = (option),                                 \
     .kind = ARG_DURATION,                             \
     .value = "TIME",                                  \
     .offset = offsetof(struct work_settings, member), \
     .help = (text)}

static const struct arg_spec options[] = {
    TIME_OPTION("pause", pause_ns, "before a job's second attempt; default 10s"),
    {.name = "backoff",
     .kind = ARG_TEXT,
     .value = "FACTOR",
     .offset = offsetof(struct work_settings, backoff),
     .help = "multiply the pause by this after each attempt, and\nshorten it at random by up to half; default 1: off"},
    TIME_OPTION("max-pause", max_pause_ns, "limit of the growing pause; default 1h"),
    TIME_OPTION("postpone", postpone_ns,
                "if COMMAND exits with 75, put the job off for this\nlong without using an attempt"),
    TIME_OPTION("grace", grace_ns, "that the running job gets after a signal; default 8s"),
    TIME_OPTION("lease", lease_ns, "until the job of a dead worker is available again;\ndefault 30s"),
    {.name = "wait",
     .letter = 'w',
     .kind = ARG_DURATION,
     .value = "TIME",
     .offset = offsetof(struct work_settings, wait_ns),
     .help = "exit after this long without a job; 0 = when none is\nready; default: never"},
    {.name = "count",
     .kind = ARG_COUNT,
     .value = "N",
     .min = 1,
     .max = INT64_MAX,
     .offset = offsetof(struct work_settings, count),
     .help = "exit after running COMMAND this many times"},
    JOB_QUEUE_ATTEMPTS_OPTION(work_settings),
};
static const struct arg_spec operands[] = {
    {.name = "NAME[,NAME...]",
     .kind = ARG_TEXT,
     .offset = offsetof(struct work_settings, names),
     .help = "the queues, the most urgent first"},
};

struct work {
    const struct cli *cli;
    const struct work_settings *settings;
    struct mcomp_worker_options options;
    char *name_list; /* A copy of the operand, into which `names` point. */
    const char *names[QUEUES_MAX];
    struct mcomp_jobs *queues[QUEUES_MAX];
    enum mcomp_status open_errors[QUEUES_MAX];
    size_t queue_count;
    struct mcomp_worker *worker;
    struct mcomp_job job; /* The running job, */
    size_t queue;         /* and the index of its queue. */
};

/* ---- signals ---- */

static _Atomic(struct mcomp_worker *) signalled_worker; /* NULL while the queues are being opened. */
/* An eventfd that becomes readable with each signal. It stays open until the process exits. */
static atomic_int wake_fd = -1;

/* After a stop, this timer raises SIGALRM to end a worker that is stuck, for example because its node does not respond.
 * Both variables are set before the handlers are installed. */
static timer_t exit_timer;
static uint32_t return_timeout_ms; /* Time allowed for giving the job back, or MCOMP_NO_TIMEOUT. */

static bool is_stderr_writable(void)
{
    return poll(&(struct pollfd){.fd = STDERR_FILENO, .events = POLLOUT}, 1, 0) > 0;
}

static void handle_exit_timer(int number UNUSED)
{
    static const char text[] =
        "mcomp: jobs work: could not stop in time; a job that it still had is available again when its lease expires\n";
    if (is_stderr_writable())
        (void)!write(STDERR_FILENO, text, sizeof text - 1);
    _exit(CLI_UNREACHABLE);
}

static void handle_signal(int number)
{
    const int saved_errno = errno;
    struct mcomp_worker *worker = signalled_worker;
    if (number != SIGCHLD && !worker)
        _exit(CLI_DONE);
    if (number != SIGCHLD)
        mcomp_worker_stop(worker);
    if (number != SIGCHLD && return_timeout_ms != MCOMP_NO_TIMEOUT) {
        const uint64_t left_ms = (uint64_t)mcomp_worker_time_left_ms(worker) + KILL_DELAY_MS + return_timeout_ms;
        (void)timer_settime(exit_timer, 0, &(struct itimerspec){.it_value = clock_timespec(left_ms * NS_PER_MS)}, NULL);
    }
    (void)!write(wake_fd, &(uint64_t){1}, sizeof(uint64_t));
    errno = saved_errno;
}

static void set_signal_handlers(void (*handler)(int))
{
    const struct sigaction action = {.sa_handler = handler, .sa_flags = SA_RESTART};
    (void)sigaction(SIGTERM, &action, NULL);
    (void)sigaction(SIGINT, &action, NULL);
    (void)sigaction(SIGCHLD, &action, NULL);
}

/** Waits for a signal, or until `fd` is ready for `events`. Returns true if it is. */
static bool wait_for_event(int fd, short events, uint32_t timeout_ms)
{
    struct pollfd fds[] = {{.fd = wake_fd, .events = POLLIN}, {.fd = fd, .events = events}};
    uint64_t signals;
    (void)poll(fds, 2, timeout_ms == MCOMP_NO_TIMEOUT ? -1 : (int)timeout_ms);
    if (fds[0].revents)
        (void)!read(wake_fd, &signals, sizeof signals);
    return fds[1].revents != 0;
}

/** Returns how long to wait before calling this again, or 0 if the command must stop: the grace period is over, or the
 *  worker has lost the job. */
static uint32_t next_check_ms(const struct work *work)
{
    const uint32_t left_ms = mcomp_worker_time_left_ms(work->worker);
    if (!lease_renewer_holds(&work->queues[work->queue]->renewer, &work->job))
        return 0;
    return MIN(left_ms, LEASE_CHECK_MS);
}

/** Copies a piece of the command's standard error to ours. If nobody reads ours, waits until the command must stop, and
 *  then discards the piece. Returns false if there was no output. */
static bool forward_stderr(const struct work *work, struct job_process *process)
{
    char data[PIPE_BUF]; /* A writable pipe accepts this much without blocking. */
    const size_t bytes = job_process_read_stderr(process, data, sizeof data);
    for (uint32_t left_ms = 1; bytes > 0 && left_ms > 0;) {
        left_ms = next_check_ms(work);
        if (wait_for_event(STDERR_FILENO, POLLOUT, left_ms)) {
            (void)fwrite(data, 1, bytes, stderr);
            break;
        }
    }
    return bytes > 0;
}

/** Forwards the command's standard error until it exits or the time is over. `until_ns` is a deadline, or 0 to wait
 *  until it must stop.
 *  Returns true if the command has exited. */
static bool wait_for_exit(const struct work *work, struct job_process *process, uint64_t until_ns)
{
    while (!job_process_has_exited(process)) {
        const uint32_t left_ms = until_ns ? long_wait_remaining_ms(until_ns) : next_check_ms(work);
        if (left_ms == 0)
            return false;
        if (wait_for_event(process->stderr_fd, POLLIN, left_ms))
            (void)forward_stderr(work, process);
    }
    return true;
}

/* ---- one job ---- */

enum job_outcome { OUTCOME_DONE, OUTCOME_ERROR, OUTCOME_INTERRUPTED, OUTCOME_LOST, OUTCOME_POSTPONED };

/** Waits until the command exits or must stop. A command that had to be terminated has not done its job, whatever its
 *  exit status. */
static enum job_outcome supervise(const struct work *work, struct job_process *process)
{
    const bool has_exited = wait_for_exit(work, process, 0);
    if (!has_exited) {
        job_process_signal(process, SIGTERM);
        (void)wait_for_exit(work, process, long_wait_deadline_ns(KILL_DELAY_MS));
        job_process_signal(process, SIGKILL);
    }
    for (unsigned i = 0; i < FINAL_READS && forward_stderr(work, process); i++)
        continue;
    job_process_finish(process);
    const int code =
        WIFEXITED(process->status) ? WEXITSTATUS(process->status) : SIGNAL_CODE + WTERMSIG(process->status);
    /* A service manager may signal the command together with the worker. That is not the job's fault. */
    const bool was_stopped_too = mcomp_worker_time_left_ms(work->worker) != MCOMP_NO_TIMEOUT &&
                                 (code == SIGNAL_CODE + SIGTERM || code == SIGNAL_CODE + SIGINT);
    if (has_exited && code == EX_TEMPFAIL && work->settings->postpone_ns != ARG_NOT_GIVEN)
        return OUTCOME_POSTPONED;
    return !has_exited || was_stopped_too ? OUTCOME_INTERRUPTED : code == 0 ? OUTCOME_DONE : OUTCOME_ERROR;
}

/** Completes or returns the job. If its node is down, keeps trying until the grace period ends. */
static enum mcomp_status settle_job(const struct work *work, struct mcomp_jobs *jobs, const struct mcomp_job *job,
                                    enum job_outcome outcome, const char *reason, struct mcomp_error *error)
{
    const uint64_t pause_ms = work->settings->pause_ns ? mcomp_backoff_ms(&work->options.backoff, job->attempts) : 0;
    const uint64_t delay_ms = outcome == OUTCOME_POSTPONED ? args_ceil_ms(work->settings->postpone_ns) : 0;
    const uint32_t timeout_ms = cli_timeout_ms(work->cli);
    for (bool is_repeated = false;; is_repeated = true) {
        enum mcomp_status status = outcome == OUTCOME_DONE ? mcomp_jobs_done(jobs, job, timeout_ms, error)
                                   : outcome == OUTCOME_ERROR
                                       ? mcomp_jobs_retry_with_error(jobs, job, pause_ms, reason, timeout_ms, error)
                                       : mcomp_jobs_postpone(jobs, job, delay_ms, timeout_ms, error);
        if (!long_wait_is_outage(status) || mcomp_worker_time_left_ms(work->worker) == 0)
            return status;
        if (!is_repeated)
            cli_message(work->cli, "job %" PRIu64 ": %s; trying again", job->number, error->text);
        (void)poll(NULL, 0, RETRY_PAUSE_MS);
    }
}

static enum cli_exit report_outcome(const struct cli *cli, const char *queue, const struct mcomp_job *job,
                                    enum job_outcome outcome, const char *reason)
{
    static const char *const names[] = {[OUTCOME_DONE] = "done",
                                        [OUTCOME_ERROR] = "error",
                                        [OUTCOME_INTERRUPTED] = "interrupted",
                                        [OUTCOME_LOST] = "lost",
                                        [OUTCOME_POSTPONED] = "postponed"};
    if (cli->json) {
        json_t *line = json_pack("{s:s, s:o, s:i, s:s, s:o}", "queue", queue, "number", output_json_number(job->number),
                                 "attempts", (int)job->attempts, "outcome", names[outcome], "error",
                                 reason[0] ? output_json_bytes(reason, strlen(reason)) : json_null());
        return cli_finish_output(cli, cli_json_done(cli, output_json_line(line, stdout)));
    }
    if (outcome == OUTCOME_ERROR) /* The command's standard error has been forwarded already. */
        cli_message(cli, "job %" PRIu64 " of %s, attempt %" PRIu32 ": %.*s", job->number, queue, job->attempts,
                    (int)strcspn(reason, ":"), reason);
    else if (outcome == OUTCOME_INTERRUPTED)
        cli_message(cli, "job %" PRIu64 " of %s was interrupted, and is back in its queue; the attempt does not count",
                    job->number, queue);
    else if (outcome == OUTCOME_LOST)
        cli_message(cli, "job %" PRIu64 " of %s no longer belongs to this worker, and may run again", job->number,
                    queue);
    return CLI_DONE;
}

static enum cli_exit run_job(const struct work *work)
{
    const struct cli *cli = work->cli;
    const struct mcomp_job *job = &work->job;
    const size_t queue = work->queue;
    struct job_process process;
    struct mcomp_error error;
    char reason[MCOMP_JOB_ERROR_MAX + 1] = "";
    const int stdout_fd = cli->json ? STDERR_FILENO : STDOUT_FILENO;
    const int start_error = job_process_start(&process, cli->line, work->names[queue], job, stdout_fd);
    enum job_outcome outcome = start_error ? OUTCOME_INTERRUPTED : supervise(work, &process);
    /* Every further job would fail in the same way. */
    const bool lacks_output = outcome == OUTCOME_ERROR && out_is_gone(stdout_fd);
    if (lacks_output)
        outcome = OUTCOME_INTERRUPTED;
    if (outcome == OUTCOME_ERROR)
        job_process_format_error(&process, reason);
    const enum mcomp_status status = settle_job(work, work->queues[queue], job, outcome, reason, &error);
    if (start_error)
        return cli_quit(cli, (enum cli_exit)(start_error == ENOENT ? NOT_FOUND_CODE : NOT_EXECUTABLE_CODE),
                        "cannot run %s: %s", cli->line[0], strerror(start_error));
    if (lacks_output && status == MCOMP_OK)
        return cli_quit(cli, CLI_FAILED, "the output is closed: job %" PRIu64 " of %s is back in its queue",
                        job->number, work->names[queue]);
    if (status == MCOMP_OK && !cli->json && mcomp_worker_time_left_ms(work->worker) == 0 && !is_stderr_writable())
        return CLI_DONE; /* A message would block the exit. */
    if (status == MCOMP_OK || status == MCOMP_NOT_FOUND)
        return report_outcome(cli, work->names[queue], job, status == MCOMP_OK ? outcome : OUTCOME_LOST, reason);
    cli_message(cli, "the result of job %" PRIu64 " of %s may not be recorded, so it may run again", job->number,
                work->names[queue]);
    return cli_fail(cli, &error, false);
}

/* ---- the worker ---- */

/** Returns the value of --wait for mcomp_worker_take(). */
static uint32_t idle_limit_ms(const struct work_settings *settings)
{
    return (uint32_t)MIN(args_ceil_ms(settings->wait_ns), MCOMP_NO_TIMEOUT);
}

static enum cli_exit run_jobs(struct work *work)
{
    struct mcomp_error error;
    enum cli_exit code = CLI_DONE;
    for (uint64_t runs = 0; code == CLI_DONE && (!work->settings->count || runs < work->settings->count); runs++) {
        const uint64_t until_ns = long_wait_deadline_ns(idle_limit_ms(work->settings));
        enum mcomp_status status;
        do
            status = mcomp_worker_take(work->worker, long_wait_remaining_ms(until_ns), &work->job, &work->queue,
                                       cli_timeout_ms(work->cli), &error);
        while (long_wait_is_outage(status) && long_wait_pause_for_retry(until_ns));
        if (status == MCOMP_CANCELLED || status == MCOMP_NOT_FOUND)
            break;
        code = status == MCOMP_OK ? run_job(work) : cli_fail(work->cli, &error, false);
    }
    mcomp_value_free(&work->job.value);
    return code;
}

/** Tries each queue once, and leaves those that lack space or whose node is down to the worker. Returns the error of an
 *  outage only if it has affected all queues, or if the worker's wait is limited. */
static enum mcomp_status try_queues(struct work *work, struct mcomp *grid, struct mcomp_error *error)
{
    const struct mcomp_jobs_options queue_options = {.attempts = (uint32_t)work->settings->attempts};
    const bool may_skip = work->queue_count > 1 && idle_limit_ms(work->settings) == MCOMP_NO_TIMEOUT;
    size_t down = 0;
    for (size_t i = 0; i < work->queue_count; i++) {
        mcomp_jobs_close(work->queues[i]);
        work->queues[i] = NULL;
        enum mcomp_status status = jobs_open(grid, work->names[i], &queue_options, JOBS_FOR_WORKER, &work->queues[i],
                                             !may_skip ? cli_timeout_ms(work->cli)
                                             : down    ? OPEN_MS / 10
                                                       : OPEN_MS,
                                             error);
        if (!work->queues[i] || (long_wait_is_outage(status) && (!may_skip || ++down == work->queue_count)))
            return status;
        work->open_errors[i] = status;
    }
    return MCOMP_OK;
}

/** Opens or creates the queues, waiting for their nodes as long as for a job. */
static enum cli_exit open_queues(struct work *work, struct mcomp *grid)
{
    const uint64_t until_ns = long_wait_deadline_ns(idle_limit_ms(work->settings));
    struct mcomp_error error;
    for (bool is_first = true; try_queues(work, grid, &error) != MCOMP_OK; is_first = false) {
        if (!long_wait_is_outage(error.status) || !long_wait_pause_for_retry(until_ns))
            return cli_fail(work->cli, &error, false);
        if (is_first)
            cli_message(work->cli, "%s; trying again", error.text);
    }
    for (size_t i = 0; i < work->queue_count; i++) {
        if (work->open_errors[i] != MCOMP_OK)
            cli_message(work->cli, "queue %s is skipped until %s", work->names[i],
                        long_wait_is_outage(work->open_errors[i]) ? "its node responds" : "there is space for it");
    }
    return mcomp_worker_open(work->queues, work->queue_count, &work->options, &work->worker, &error) == MCOMP_OK
               ? CLI_DONE
               : cli_fail(work->cli, &error, false);
}

/** Returns true if the text consists of plain names and commas. Any other text is the name of one queue. */
static bool is_name_list(const char *text)
{
    char region[MCOMP_REGION_NAME_BYTES + 1];
    for (size_t length; *text; text += length + (text[length] == ',')) {
        length = strcspn(text, ",");
        if (snprintf(region, sizeof region, REGION_JOBS_PREFIX "%.*s", (int)length, text) < 0 || !name_is_plain(region))
            return false;
    }
    return true;
}

static enum cli_exit split_names(struct work *work)
{
    char *rest = work->name_list = strdup(work->settings->names);
    if (!rest)
        return cli_quit(work->cli, CLI_FAILED, "out of memory");
    const char *separators = is_name_list(rest) ? "," : "";
    while (rest) {
        const char *name = strsep(&rest, separators);
        if (!name[0] || work->queue_count == QUEUES_MAX)
            return cli_quit(work->cli, CLI_USAGE, "give 1 to %u names of queues, separated by commas", QUEUES_MAX);
        for (size_t i = 0; i < work->queue_count; i++)
            if (region_names_are_equal(work->names[i], name))
                return cli_quit(work->cli, CLI_USAGE, "queue %s is given twice: give it once", name);
        work->names[work->queue_count++] = name;
    }
    return CLI_DONE;
}

static enum cli_exit check_settings(struct work *work)
{
    const struct work_settings *settings = work->settings;
    const struct cli *cli = work->cli;
    struct mcomp_backoff backoff = {.pause_ms = args_ceil_ms(settings->pause_ns),
                                    .max_pause_ms = args_ceil_ms(settings->max_pause_ns)};
    if (!cli->line || !cli->line[0])
        return cli_quit(cli, CLI_USAGE, "no command given: add it after --, as in 'mcomp jobs work NAME -- COMMAND'");
    if (!value_parse_real(settings->backoff, &backoff.factor) || !isfinite(backoff.factor) || backoff.factor < 1)
        return cli_quit(cli, CLI_USAGE, "--backoff %s: write a number of at least 1, such as 2 or 1.5",
                        settings->backoff);
    if (settings->max_pause_ns == 0)
        return cli_quit(cli, CLI_USAGE, "--max-pause must be longer than 0; for no pause, use --pause 0");
    if (settings->lease_ns < NS_PER_S || settings->lease_ns > NS_PER_DAY)
        return cli_quit(cli, CLI_USAGE, "--lease must be from 1s to 24h");
    if (settings->grace_ns > NS_PER_DAY)
        return cli_quit(cli, CLI_USAGE, "--grace must be at most 24h");
    /* 0 is the default. */
    work->options =
        (struct mcomp_worker_options){.lease_ms = (uint32_t)args_ceil_ms(settings->lease_ns),
                                      .backoff = backoff,
                                      .grace_ms = settings->grace_ns ? (uint32_t)args_ceil_ms(settings->grace_ns) : 1};
    return split_names(work);
}

static enum cli_exit run(const struct cli *cli, struct mcomp *grid, const void *opaque)
{
    struct work work = {.cli = cli, .settings = opaque};
    wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
    if (wake_fd < 0 || timer_create(CLOCK_MONOTONIC, NULL, &exit_timer) < 0)
        return cli_quit(cli, CLI_FAILED, "cannot prepare for signals: %s", strerror(errno));
    return_timeout_ms = cli_other_timeout_ms(cli, RETURN_MS);
    (void)signal(SIGALRM, handle_exit_timer);
    enum cli_exit code = check_settings(&work);
    if (code == CLI_DONE) {
        set_signal_handlers(handle_signal);
        code = open_queues(&work, grid);
    }
    signalled_worker = work.worker;
    if (code == CLI_DONE)
        code = run_jobs(&work);
    set_signal_handlers(SIG_IGN);
    mcomp_worker_close(work.worker);
    for (size_t i = 0; i < work.queue_count; i++)
        mcomp_jobs_close(work.queues[i]);
    free(work.name_list);
    return code;
}

const struct command command_jobs_work = {
    .name = "jobs work",
    .summary = "run a command for each job",
    .description = "Take one job after another, each from the first queue that has one, and run\n"
                   "COMMAND for it, without a shell. COMMAND gets the job's value on standard input,\n"
                   "and $MCOMP_JOB_QUEUE, $MCOMP_JOB_NUMBER, $MCOMP_JOB_ATTEMPT and $MCOMP_JOB_TYPE.\n"
                   "If it exits with 0, the job is done. Otherwise the job is retried, and when it\n"
                   "finally fails, it keeps the exit status and the end of standard error.\n"
                   "After SIGTERM or SIGINT, no more jobs are taken. A job that outlasts --grace or\n"
                   "a second signal is stopped and given back; that attempt does not count.",
    .examples = "  mcomp jobs work urgent,mails --backoff 2 -- sh -c 'echo \"mail to $(cat)\"'\n"
                "  mcomp jobs work mails --wait 0 -- cat",
    .options = ARG_TABLE(options),
    .operands = ARG_TABLE(operands),
    .defaults = &defaults,
    .settings_bytes = sizeof defaults,
    .run_on_grid = run,
    .takes_line = true,
};
