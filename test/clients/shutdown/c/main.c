/* SPDX-License-Identifier: Apache-2.0 */
/* See test/clients/shutdown.py. */
#include <inttypes.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "mcomp_jobs.h"

#define T MCOMP_TIMEOUT_DEFAULT
#define DAY_MS 86400000u
#define QUEUES_MAX 200

static struct mcomp_error error;
static struct mcomp_worker *worker;

static void check(enum mcomp_status status)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "%s\n", error.text);
    exit(1);
}

static void on_signal(int number)
{
    (void)number;
    mcomp_worker_stop(worker);
}

static const char *handle(void *arg, const struct mcomp_job *job, size_t queue)
{
    (void)arg, (void)queue;
    printf("start %" PRId64 "\n", job->value.integer);
    (void)poll(NULL, 0, (int)(job->value.integer % 3));
    printf("end %" PRId64 "\n", job->value.integer);
    return NULL;
}

static void work(struct mcomp *grid, char **names, size_t count)
{
    struct mcomp_jobs *queues[QUEUES_MAX] = {0};
    for (size_t i = 0; i < count; i++)
        check(mcomp_jobs_open(grid, names[i], NULL, &queues[i], T, &error));
    check(mcomp_worker_open(queues, count, &(struct mcomp_worker_options){.lease_ms = DAY_MS, .grace_ms = DAY_MS},
                            &worker, &error));
    sigaction(SIGTERM, &(struct sigaction){.sa_handler = on_signal, .sa_flags = SA_RESTART}, NULL);
    check(mcomp_worker_run(worker, handle, NULL, &error));
    signal(SIGTERM, SIG_IGN);
    mcomp_worker_close(worker);
    for (size_t i = 0; i < count; i++)
        mcomp_jobs_close(queues[i]);
}

static void schedule(struct mcomp *grid, const char *value, uint64_t period_ms)
{
    struct mcomp_jobs *ticks;
    uint64_t next_ms;
    check(mcomp_jobs_open(grid, "ticks", NULL, &ticks, T, &error));
    for (;;) {
        check(mcomp_jobs_put_periodic(ticks, "tick", 4, mcomp_text(value), period_ms, NULL, NULL, &next_ms, T, &error));
        (void)poll(NULL, 0, (int)next_ms);
    }
}

int main(int argc, char **argv)
{
    struct mcomp *grid;
    if (argc < 3 || argc > 2 + QUEUES_MAX)
        return 2;
    setvbuf(stdout, NULL, _IOLBF, 0);
    check(mcomp_open(&grid, NULL, &(struct mcomp_options){.timeout_ms = 300000, .connect_timeout_ms = 300000}, &error));
    if (argc == 4 && strcmp(argv[1], "schedule") == 0)
        schedule(grid, argv[2], strtoull(argv[3], NULL, 10));
    else
        work(grid, argv + 2, (size_t)argc - 2);
    mcomp_close(grid);
    return 0;
}
