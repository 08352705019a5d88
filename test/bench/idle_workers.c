/* SPDX-License-Identifier: Apache-2.0 */
/** idle_workers COUNT QUEUE...: runs workers, each with its own connections, until it is killed. Prints a line for each
 *  job that is done. */
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#include "mcomp_jobs.h"

#define QUEUES_MAX 8
#define STACK_BYTES ((size_t)1 << 20)

static struct mcomp_jobs *queues[QUEUES_MAX];
static size_t queue_count;

static void check(enum mcomp_status status, const struct mcomp_error *error)
{
    if (status == MCOMP_OK)
        return;
    fprintf(stderr, "idle_workers: %s\n", error->text);
    _exit(1);
}

static void *work(void *worker)
{
    struct mcomp_job job = {0};
    struct mcomp_error error;
    size_t queue;
    do {
        check(mcomp_worker_take(worker, MCOMP_NO_TIMEOUT, &job, &queue, MCOMP_TIMEOUT_DEFAULT, &error), &error);
        check(mcomp_jobs_done(queues[queue], &job, MCOMP_TIMEOUT_DEFAULT, &error), &error);
    } while (write(STDOUT_FILENO, "\n", 1) == 1);
    return NULL;
}

int main(int argc, char **argv)
{
    struct mcomp_error error;
    pthread_attr_t attributes;
    mcomp_t *grid;
    if (argc < 3 || argc > 2 + QUEUES_MAX) {
        fputs("usage: idle_workers COUNT QUEUE...\n", stderr);
        return 2;
    }
    check(mcomp_open(&grid, NULL, NULL, &error), &error);
    for (int i = 2; i < argc; i++)
        check(mcomp_jobs_open(grid, argv[i], NULL, &queues[queue_count++], MCOMP_TIMEOUT_DEFAULT, &error), &error);
    pthread_attr_init(&attributes);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    for (long left = strtol(argv[1], NULL, 10); left > 0; left--) {
        struct mcomp_worker *worker;
        pthread_t thread;
        check(mcomp_worker_open(queues, queue_count, NULL, &worker, &error), &error);
        if (pthread_create(&thread, &attributes, work, worker) != 0) {
            fputs("idle_workers: cannot start a thread: raise ulimit -u\n", stderr);
            return 1;
        }
    }
    return pause();
}
