/* SPDX-License-Identifier: Apache-2.0 */
/* usage: job_latency SECONDS [PORT [together]]
 *
 * Fetches and acknowledges jobs one at a time, as a worker does: with mcomp_jobs_next() on the grid of $MCOMP_CONFIG,
 * or with blocking LMOVE and LREM calls to Redis on PORT. "together" pipelines the LREM of one job with the LMOVE of
 * the next. A new job is enqueued, untimed, before each fetch. Prints the median time per job in ns. */
#include <errno.h>
#include <inttypes.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/histogram.h"
#include "mcomp_jobs.h"

#define VALUE_BYTES 100u
#define REPLY_BYTES 512u
#define WARM 1000u /* warm-up jobs, which are not counted */
#define T 60000u   /* ms */

static char text[VALUE_BYTES + 1];
static struct mcomp *grid;
static struct mcomp_jobs *jobs;
static struct mcomp_job job;
static int redis = -1;

static _Noreturn void fail(const char *reason)
{
    fprintf(stderr, "job_latency: %s\n", reason);
    exit(1);
}

/* ---- mcomp ---- */

static struct mcomp_error error;

static void check(enum mcomp_status status)
{
    if (status != MCOMP_OK)
        fail(error.text);
}

static void put_job(void)
{
    check(mcomp_jobs_put(jobs, mcomp_text(text), 0, NULL, T, &error));
}

static void do_job(void)
{
    check(mcomp_jobs_next(jobs, 0, 0, &job, T, &error));
}

/* ---- Redis ---- */

static void connect_to(uint16_t port)
{
    struct sockaddr_in address = {
        .sin_family = AF_INET, .sin_port = htons(port), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
    redis = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
    if (redis < 0 || connect(redis, (const struct sockaddr *)&address, sizeof address) != 0 ||
        setsockopt(redis, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int)) != 0)
        fail(strerror(errno));
}

/** Sends a command and checks the prefix of the reply, which arrives in one piece. */
static void call_redis(const char *command, char kind)
{
    char reply[REPLY_BYTES];
    size_t bytes = strlen(command);
    if (send(redis, command, bytes, MSG_NOSIGNAL) != (ssize_t)bytes || recv(redis, reply, sizeof reply, 0) < 4 ||
        reply[0] != kind || reply[1] == '-')
        fail("that is not the answer that was expected of Redis");
}

static void redis_push(void)
{
    char command[REPLY_BYTES];
    snprintf(command, sizeof command, "*3\r\n$5\r\nLPUSH\r\n$4\r\njobs\r\n$%zu\r\n%s\r\n", strlen(text), text);
    call_redis(command, ':');
}

static void redis_move(void)
{
    char command[REPLY_BYTES];
    call_redis("*5\r\n$5\r\nLMOVE\r\n$4\r\njobs\r\n$4\r\nmine\r\n$5\r\nRIGHT\r\n$4\r\nLEFT\r\n", '$');
    snprintf(command, sizeof command, "*4\r\n$4\r\nLREM\r\n$4\r\nmine\r\n$1\r\n1\r\n$%zu\r\n%s\r\n", strlen(text),
             text);
    call_redis(command, ':');
}

/** Acknowledges the previous job and fetches the next. */
static void redis_move_pipelined(void)
{
    char command[REPLY_BYTES], reply[REPLY_BYTES];
    snprintf(command, sizeof command,
             "*4\r\n$4\r\nLREM\r\n$4\r\nmine\r\n$1\r\n1\r\n$%zu\r\n%s\r\n"
             "*5\r\n$5\r\nLMOVE\r\n$4\r\njobs\r\n$4\r\nmine\r\n$5\r\nRIGHT\r\n$4\r\nLEFT\r\n",
             strlen(text), text);
    size_t bytes = strlen(command), expected = strlen(text) + strlen(":1\r\n$100\r\n\r\n"), got = 0;
    if (send(redis, command, bytes, MSG_NOSIGNAL) != (ssize_t)bytes)
        fail("Redis does not take the commands");
    while (got < expected) {
        ssize_t more = recv(redis, reply + got, sizeof reply - got, 0);
        if (more <= 0)
            fail("Redis does not answer");
        got += (size_t)more;
    }
    if (reply[0] != ':' || reply[4] != '$')
        fail("that is not the answer that was expected of Redis");
}

int main(int argc, char **argv)
{
    static struct histogram latency;
    double seconds = argc > 1 ? strtod(argv[1], NULL) : 0;
    if (!(seconds > 0 && seconds < 3600)) {
        fprintf(stderr, "usage: job_latency SECONDS [PORT [together]]\n");
        return 2;
    }
    memset(text, 'x', VALUE_BYTES);
    if (argc > 2) {
        connect_to((uint16_t)strtoul(argv[2], NULL, 10));
    } else {
        check(mcomp_open(&grid, NULL, NULL, &error));
        check(mcomp_jobs_open(grid, "mails", NULL, &jobs, T, &error));
    }
    uint64_t end_ns = UINT64_MAX, now_ns = 0;
    for (uint32_t i = 0; now_ns < end_ns; i++) {
        (redis < 0 ? put_job : redis_push)();
        uint64_t start_ns = clock_mono_ns();
        (redis < 0 ? do_job : argc > 3 ? redis_move_pipelined : redis_move)();
        now_ns = clock_mono_ns();
        if (i == WARM)
            end_ns = now_ns + (uint64_t)(seconds * 1e9);
        if (i > WARM)
            histogram_record(&latency, now_ns - start_ns);
    }
    printf("%" PRIu64 "\n", histogram_percentile(&latency, 50));
    mcomp_value_free(&job.value);
    mcomp_jobs_close(jobs);
    mcomp_close(grid);
    return 0;
}
