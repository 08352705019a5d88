/* SPDX-License-Identifier: Apache-2.0 */
/* usage: queue_throughput mcomp PROCESSES SECONDS
 *        queue_throughput redis PORT PROCESSES SECONDS
 *
 * Each process repeatedly enqueues, fetches and acknowledges a job, waiting for each reply. mcomp uses the queue "jobs"
 * in the grid of $MCOMP_CONFIG. redis uses LPUSH, LMOVE to a per-worker list, and LREM from that list.
 * Prints one JSON object: jobs, jobs per second, and client CPU time per job in microseconds. */
#include <errno.h>
#include <mcomp_jobs.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <signal.h>
#include <stdatomic.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define PROCESSES_MAX 256u
#define LINE_BYTES 64u /* maximum size of a Redis reply */

static struct {
    _Atomic bool stopping;
    _Atomic uint64_t jobs; /* completed jobs */
} *shared;

static _Noreturn void fail(const char *what, const char *reason)
{
    fprintf(stderr, "queue_throughput: %s: %s\n", what, reason);
    _Exit(1);
}

/* ---- mcomp ---- */

static struct mcomp_error error;

static void check(enum mcomp_status status)
{
    if (status != MCOMP_OK)
        fail("mcomp", error.text);
}

static void use_mcomp(void)
{
    struct mcomp *grid;
    struct mcomp_jobs *jobs;
    struct mcomp_job job = {0};
    check(mcomp_open(&grid, NULL, NULL, &error));
    check(mcomp_jobs_open(grid, "jobs", NULL, &jobs, MCOMP_TIMEOUT_DEFAULT, &error));
    while (!atomic_load(&shared->stopping)) {
        check(mcomp_jobs_put(jobs, mcomp_text("1"), 0, NULL, MCOMP_TIMEOUT_DEFAULT, &error));
        /* a job is available, since each process fetches as many as it enqueues */
        check(mcomp_jobs_take(jobs, 0, 0, &job, MCOMP_TIMEOUT_DEFAULT, &error));
        check(mcomp_jobs_done(jobs, &job, MCOMP_TIMEOUT_DEFAULT, &error));
        atomic_fetch_add(&shared->jobs, 1);
    }
    mcomp_value_free(&job.value);
    mcomp_jobs_close(jobs);
    mcomp_close(grid);
}

/* ---- Redis ---- */

static int connect_to(uint16_t port)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (fd < 0 || connect(fd, (const struct sockaddr *)&address, sizeof address) != 0 ||
        setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) != 0)
        fail("connect", strerror(errno));
    return fd;
}

/** Sends a command and waits for the given number of reply lines. */
static void call_redis(int fd, FILE *in, const char *command, int lines)
{
    char line[LINE_BYTES];
    size_t length = strlen(command);
    if (send(fd, command, length, MSG_NOSIGNAL) != (ssize_t)length)
        fail("send", strerror(errno));
    for (int i = 0; i < lines; i++)
        if (!fgets(line, sizeof line, in) || line[0] == '-' || strcmp(line, "$-1\r\n") == 0 ||
            strcmp(line, ":0\r\n") == 0)
            fail("Redis", "that is not the expected answer");
}

static void use_redis(uint16_t port)
{
    static const char push[] = "*3\r\n$5\r\nLPUSH\r\n$4\r\njobs\r\n$1\r\n1\r\n";
    char move[128], removal[128];
    int fd = connect_to(port);
    FILE *in = fdopen(fd, "r");
    if (!in)
        fail("fdopen", strerror(errno));
    snprintf(move, sizeof move, "*5\r\n$5\r\nLMOVE\r\n$4\r\njobs\r\n$10\r\n%010d\r\n$5\r\nRIGHT\r\n$4\r\nLEFT\r\n",
             (int)getpid());
    snprintf(removal, sizeof removal, "*4\r\n$4\r\nLREM\r\n$10\r\n%010d\r\n$1\r\n1\r\n$1\r\n1\r\n", (int)getpid());
    while (!atomic_load(&shared->stopping)) {
        call_redis(fd, in, push, 1);
        call_redis(fd, in, move, 2);
        call_redis(fd, in, removal, 1);
        atomic_fetch_add(&shared->jobs, 1);
    }
    fclose(in);
}

/* ---- main ---- */

static double now_s(void)
{
    struct timespec now;
    clock_gettime(CLOCK_MONOTONIC, &now);
    return (double)now.tv_sec + (double)now.tv_nsec / 1e9;
}

int main(int argc, char **argv)
{
    bool redis = argc == 5 && strcmp(argv[1], "redis") == 0;
    unsigned long count = argc > 3 ? strtoul(argv[argc - 2], NULL, 10) : 0;
    double seconds = argc > 3 ? strtod(argv[argc - 1], NULL) : 0;
    if (!(redis || (argc == 4 && strcmp(argv[1], "mcomp") == 0)) || count < 1 || count > PROCESSES_MAX ||
        !(seconds > 0 && seconds < 3600)) {
        fprintf(stderr, "usage: queue_throughput mcomp PROCESSES SECONDS | redis PORT PROCESSES SECONDS\n");
        return 2;
    }
    shared = mmap(NULL, sizeof *shared, PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
    if (shared == MAP_FAILED)
        fail("mmap", strerror(errno));
    double begin_s = now_s();
    sigset_t none;
    sigemptyset(&none);
    for (unsigned long i = 0; i < count; i++) {
        pid_t child = fork();
        if (child < 0)
            fail("fork", strerror(errno));
        if (child > 0)
            continue;
        if (redis)
            use_redis((uint16_t)strtoul(argv[2], NULL, 10));
        else
            use_mcomp();
        return 0;
    }
    (void)sigtimedwait(&none, NULL,
                       &(struct timespec){(time_t)seconds, (long)((seconds - (double)(time_t)seconds) * 1e9)});
    atomic_store(&shared->stopping, true);
    for (int status; wait(&status) > 0;)
        if (status != 0)
            fail("a process", "it has failed");
    struct rusage used;
    getrusage(RUSAGE_CHILDREN, &used);
    double jobs = (double)shared->jobs, cpu_us = (double)(used.ru_utime.tv_sec + used.ru_stime.tv_sec) * 1e6;
    cpu_us += (double)(used.ru_utime.tv_usec + used.ru_stime.tv_usec);
    printf("{\"jobs\": %.0f, \"jobs_per_second\": %.1f, \"client_us\": %.3f}\n", jobs, jobs / (now_s() - begin_s),
           cpu_us / jobs);
    return 0;
}
